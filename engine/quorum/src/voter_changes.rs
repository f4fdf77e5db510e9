//! Adds and removes voters (KIP-853). Each change must be committed before the next one starts.

use crate::discovery::settings;
use crate::fetches::check_cluster;
use crate::node::{Node, now_ms};
use crate::voters::{VoterAt, key};
use client::{Connection, within};
use controller::Controller;
use model::{DirectoryId, ErrorCode};
use runtime::{clock, timer};
use std::time::Duration;
use wire::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, ControllerListener, QuorumLeader,
    RemoveRaftVoterRequest, RemoveRaftVoterResponse, UpdateRaftVoterRequest,
    UpdateRaftVoterResponse,
};

/// The timeout of a voter change if the request has none, and the limit if it has one.
const TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// A new voter must accept a connection within this timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

type Refusal = (ErrorCode, String);

fn not_leader() -> Refusal {
    (ErrorCode::NotLeaderOrFollower, "another controller is active".to_owned())
}

/// Appends a no-op record, and returns `result` once that record is committed, which proves that
/// this node is still the leader. It is for results that depend on the voter set but do not change
/// it.
async fn confirmed(node: &Node, result: Result<(), Refusal>) -> Result<(), Refusal> {
    match node.decide(Controller::confirm) {
        Some(((), end)) if node.until_committed(end).await => result,
        _ => Err(not_leader()),
    }
}

/// Replaces the voter set with the result of `update`. It waits until a change is allowed, and
/// returns once the new set is committed.
async fn change(
    node: &Node,
    until: clock::Nanos,
    update: impl FnOnce(Vec<VoterAt>) -> Result<Vec<VoterAt>, Refusal>,
) -> Result<(), Refusal> {
    change_with_ack(node, until, true, update).await
}

/// As `change`. Without `awaits_commit`, it returns once the new set is appended.
async fn change_with_ack(
    node: &Node,
    until: clock::Nanos,
    awaits_commit: bool,
    update: impl FnOnce(Vec<VoterAt>) -> Result<Vec<VoterAt>, Refusal>,
) -> Result<(), Refusal> {
    let may = || {
        let voter = node.voter.borrow();
        let voter = voter.as_ref().filter(|voter| voter.is_leader());
        let Some(voter) = voter.filter(|_| !node.is_stopping()) else { return Some(false) };
        voter.may_change_voters().then_some(true)
    };
    match timer::before(Some(until), node.changed.until(may)).await {
        Some(true) => {}
        Some(false) => return Err(not_leader()),
        None => {
            let why = "another voter change is not committed yet";
            return Err((ErrorCode::RequestTimedOut, why.to_owned()));
        }
    }
    let (_, voters) = node.voters();
    let new = match update(voters.clone()) {
        Ok(new) if new != voters => new,
        unchanged => return confirmed(node, unchanged.map(drop)).await,
    };
    if new.is_empty() {
        return Err((ErrorCode::InvalidRequest, "the last voter cannot be removed".to_owned()));
    }
    let ids: Vec<i32> = new.iter().map(|voter| voter.id).collect();
    node.info(&format!("The voter set changed. voters=\"{ids:?}\""));
    match node.append_voters(&new) {
        Ok(Some(end)) if !awaits_commit || node.until_committed(end).await => Ok(()),
        Ok(_) => Err(not_leader()),
        Err(why) => {
            node.fail(why.clone());
            Err((ErrorCode::UnknownServerError, why.into()))
        }
    }
}

fn error_fields(result: Result<(), Refusal>) -> (i16, Option<String>) {
    match result {
        Ok(()) => (ErrorCode::None.code(), None),
        Err((error, why)) => (error.code(), Some(why)),
    }
}

/// Builds a voter entry from a controller's advertised listeners.
fn voter_at(
    node: &Node,
    id: i32,
    directory_id: DirectoryId,
    listeners: &[ControllerListener],
) -> Result<VoterAt, Refusal> {
    let Some(voter) = VoterAt::of(id, directory_id, listeners) else {
        let why = format!("controller {id} advertises no listener");
        return Err((ErrorCode::InvalidRequest, why));
    };
    Ok(node.outbound(voter))
}

/// Handles AddRaftVoter.
pub(crate) async fn add(node: &Node, request: &AddRaftVoterRequest) -> AddRaftVoterResponse {
    let added = async {
        check_cluster(node, request.cluster_id.as_ref()).map_err(|error| (error, String::new()))?;
        let new = voter_at(node, request.voter_id, request.voter_directory_id, &request.listeners)?;
        if new.directory_id == DirectoryId::ZERO {
            let why = format!("the directory id of controller {} is required", new.id);
            return Err((ErrorCode::InvalidRequest, why));
        }
        add_voter(node, new, request).await
    };
    let (error_code, error_message) = error_fields(added.await);
    AddRaftVoterResponse { error_code, error_message, ..Default::default() }
}

/// Returns `voters` without the voter that has the node id of `new` but another directory id, as
/// after a disk replacement. Fails if `new` is already a voter, or if the old voter is still
/// reachable.
fn without_former(
    node: &Node,
    new: &VoterAt,
    mut voters: Vec<VoterAt>,
) -> Result<Vec<VoterAt>, Refusal> {
    if let Some(place) = voters.iter().position(|voter| voter.id == new.id) {
        let votes = voters.remove(place).key().matches(&new.key());
        if votes || node.is_reachable(new.id) {
            let what =
                if votes { "is already a voter" } else { "is running with another directory id" };
            return Err((ErrorCode::DuplicateVoter, format!("controller {} {what}", new.id)));
        }
    }
    Ok(voters)
}

async fn add_voter(
    node: &Node,
    new: VoterAt,
    request: &AddRaftVoterRequest,
) -> Result<(), Refusal> {
    let timeout = Duration::from_millis(request.timeout_ms.max(0) as u64).min(TIMEOUT_MAX);
    let until = clock::now() + timeout;
    let leader_at_start = node.leader();
    if leader_at_start.0 != node.settings.node_id {
        return Err(not_leader());
    }
    if let Err(refusal) = without_former(node, &new, node.voters().1) {
        return confirmed(node, Err(refusal)).await;
    }
    // The new voter must be reachable, or it could neither lead nor receive vote requests.
    let reached = within(CONNECT_TIMEOUT, Connection::open(&new.address(), &settings(node))).await;
    if reached.is_none_or(|reached| reached.is_err()) {
        let why = format!("controller {} is unreachable at {}", new.id, new.address());
        return Err((ErrorCode::RequestTimedOut, why));
    }
    // Adding a voter that lags or has failed could leave the quorum without a majority. Fetching a
    // new record proves that it is live and caught up.
    let ((), end) = node.decide(Controller::confirm).ok_or_else(not_leader)?;
    let has_all = || {
        if node.leader() != leader_at_start {
            return Some(Err(not_leader()));
        }
        let seen = node.seen.borrow();
        let seen = seen.get(&(new.id, new.directory_id));
        seen.is_some_and(|seen| seen.end >= end).then_some(Ok(()))
    };
    timer::before(Some(until), node.changed.until(has_all)).await.unwrap_or_else(|| {
        let why = format!(
            "controller {} did not catch up with the metadata log within {timeout:?}",
            new.id
        );
        Err((ErrorCode::RequestTimedOut, why))
    })?;
    if node.voters().1.iter().any(|voter| voter.id == new.id) {
        // Remove the voter that has this node id and an old directory id. This checks again that it
        // is not running, and that no other request has added the new voter.
        change(node, until, |voters| without_former(node, &new, voters)).await?;
    }
    let add = |mut voters: Vec<VoterAt>| {
        if voters.iter().any(|voter| voter.id == new.id) {
            return Err((
                ErrorCode::DuplicateVoter,
                format!("controller {} is already a voter", new.id),
            ));
        }
        voters.push(new.clone());
        voters.sort();
        Ok(voters)
    };
    // A Kafka controller that adds itself does not fetch until it has the response, and the commit
    // may need its fetch.
    change_with_ack(node, until, request.ack_when_committed, add).await?;
    // Forget the fetch offsets recorded for this controller under its earlier directory ids.
    let is_before = |(id, disk): &(i32, DirectoryId)| *id == new.id && *disk != new.directory_id;
    node.seen.borrow_mut().retain(|key, _| key.1 == DirectoryId::ZERO || !is_before(key));
    Ok(())
}

/// Handles RemoveRaftVoter.
pub(crate) async fn remove(
    node: &Node,
    request: &RemoveRaftVoterRequest,
) -> RemoveRaftVoterResponse {
    let gone = key(request.voter_id, request.voter_directory_id);
    let remove = |mut voters: Vec<VoterAt>| {
        let place = voters.iter().position(|voter| voter.key().matches(&gone));
        let Some(place) = place else {
            let why =
                format!("controller {} with this directory id is not a voter", request.voter_id);
            return Err((ErrorCode::VoterNotFound, why));
        };
        if voters.len() == 1 {
            let why = format!("controller {} is the only voter", request.voter_id);
            return Err((ErrorCode::InvalidRequest, why));
        }
        voters.remove(place);
        // The change takes effect when it is appended. Without a live majority of the remaining
        // voters, it could never be reverted.
        let away: Vec<i32> =
            voters.iter().filter(|one| !node.is_following(one)).map(|one| one.id).collect();
        if 2 * away.len() >= voters.len() {
            let why = format!(
                "removing controller {} would leave no majority, because {away:?} do not respond; \
                 start or remove them first",
                request.voter_id
            );
            return Err((ErrorCode::InvalidRequest, why));
        }
        Ok(voters)
    };
    let removed = match check_cluster(node, request.cluster_id.as_ref()) {
        Ok(()) => change(node, clock::now() + TIMEOUT_MAX, remove).await,
        Err(error) => Err((error, String::new())),
    };
    let (error_code, error_message) = error_fields(removed);
    RemoveRaftVoterResponse { error_code, error_message, ..Default::default() }
}

/// Updates a voter's address.
pub(crate) async fn move_to(node: &Node, new: VoterAt) -> Result<(), Refusal> {
    let update = |mut voters: Vec<VoterAt>| {
        let known = voters.iter_mut().find(|voter| voter.key().matches(&new.key()));
        let Some(known) = known else {
            let why = format!("controller {} with this directory id is not a voter", new.id);
            return Err((ErrorCode::VoterNotFound, why));
        };
        *known = new;
        Ok(voters)
    };
    change(node, clock::now() + TIMEOUT_MAX, update).await
}

/// Handles UpdateRaftVoter.
pub(crate) async fn update(
    node: &Node,
    listener: &str,
    request: &UpdateRaftVoterRequest,
) -> UpdateRaftVoterResponse {
    let moved = async {
        check_cluster(node, request.cluster_id.as_ref()).map_err(|error| (error, String::new()))?;
        let new = voter_at(node, request.voter_id, request.voter_directory_id, &request.listeners)?;
        move_to(node, new).await
    };
    let (error_code, _) = error_fields(moved.await);
    let (leader_id, leader_epoch) = node.leader();
    let leader = node.peer(leader_id).unwrap_or_else(|| node.me()).on_listener(listener);
    let (host, port) = (leader.host, i32::from(leader.port));
    let current_leader = QuorumLeader { leader_id, leader_epoch, host, port };
    UpdateRaftVoterResponse { error_code, current_leader, ..Default::default() }
}

impl Node {
    /// Whether `voter` is this leader, or is reachable and has fetched from this leader.
    /// Reachability alone is not enough, because all voters count as reachable just after an
    /// election.
    fn is_following(&self, voter: &VoterAt) -> bool {
        let is_it = |&(id, disk): &(i32, DirectoryId)| {
            disk != DirectoryId::ZERO && voter.key().matches(&key(id, disk))
        };
        let has_fetched = voter.id == self.settings.node_id || self.seen.borrow().keys().any(is_it);
        has_fetched && self.is_reachable(voter.id)
    }

    /// Whether this node is the leader and voter `id` has fetched within the check-quorum timeout.
    fn is_reachable(&self, id: i32) -> bool {
        let voter = self.voter.borrow();
        voter.as_ref().is_some_and(|voter| voter.is_reachable(raft::NodeId(id), now_ms()))
    }
}
