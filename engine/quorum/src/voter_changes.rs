//! Adds and removes voters (KIP-853). Each change must be committed before the next one starts.

use crate::discovery::settings;
use crate::fetches::check_cluster;
use crate::node::{Node, now_ms};
use crate::voters::{VoterAt, key};
use client::{Connection, within};
use controller::Controller;
use model::{ErrorCode, TopicId};
use runtime::{clock, timer};
use std::time::Duration;
use wire::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, ControllerListener, QuorumLeader,
    RemoveRaftVoterRequest, RemoveRaftVoterResponse, UpdateRaftVoterRequest,
    UpdateRaftVoterResponse,
};

/// Where requests do not say how long it may take, or longer.
const WITHIN_MAX: Duration = Duration::from_secs(30);
/// A controller that is to vote answers within so long, or is not there.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

type Refusal = (ErrorCode, String);

fn not_leader() -> Refusal {
    (ErrorCode::NotLeaderOrFollower, "another controller is active".to_owned())
}

/// Gives an answer that rests on who votes and changes nothing, once it is certain that nobody else decides meanwhile.
async fn confirmed(node: &Node, answer: Result<(), Refusal>) -> Result<(), Refusal> {
    match node.decide(Controller::confirm) {
        Some(((), end)) if node.until_committed(end).await => answer,
        _ => Err(not_leader()),
    }
}

/// Has others vote, as `with` makes of those who do.
async fn change(
    node: &Node,
    until: clock::Nanos,
    with: impl FnOnce(Vec<VoterAt>) -> Result<Vec<VoterAt>, Refusal>,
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
    let new = match with(voters.clone()) {
        Ok(new) if new != voters => new,
        unchanged => return confirmed(node, unchanged.map(drop)).await,
    };
    if new.is_empty() {
        return Err((ErrorCode::InvalidRequest, "the last voter cannot be removed".to_owned()));
    }
    let ids: Vec<i32> = new.iter().map(|voter| voter.id).collect();
    node.info(&format!("The voter set changed. voters=\"{ids:?}\""));
    match node.say_voters(&new) {
        Ok(Some(end)) if node.until_committed(end).await => Ok(()),
        Ok(_) => Err(not_leader()),
        Err(why) => {
            node.fail(why.clone());
            Err((ErrorCode::UnknownServerError, why.into()))
        }
    }
}

fn told(result: Result<(), Refusal>) -> (i16, Option<String>) {
    match result {
        Ok(()) => (ErrorCode::None.code(), None),
        Err((error, why)) => (error.code(), Some(why)),
    }
}

/// Where a controller says that it is.
fn voter_at(
    node: &Node,
    id: i32,
    directory_id: TopicId,
    listeners: &[ControllerListener],
) -> Result<VoterAt, Refusal> {
    let own = listeners.iter().find(|one| one.name == node.settings.listener);
    let Some(at) = own.or(listeners.first()) else {
        let why = format!("controller {id} advertises no listener");
        return Err((ErrorCode::InvalidRequest, why));
    };
    Ok(VoterAt { id, directory_id, host: at.host.clone(), port: at.port })
}

/// Gives a controller a vote.
pub(crate) async fn add(node: &Node, asked: &AddRaftVoterRequest) -> AddRaftVoterResponse {
    let added = async {
        check_cluster(node, asked.cluster_id.as_ref()).map_err(|error| (error, String::new()))?;
        let new = voter_at(node, asked.voter_id, asked.voter_directory_id, &asked.listeners)?;
        if new.directory_id == TopicId::ZERO {
            let why = format!("the directory id of controller {} is required", new.id);
            return Err((ErrorCode::InvalidRequest, why));
        }
        add_voter(node, new, asked.timeout_ms).await
    };
    let (error_code, error_message) = told(added.await);
    AddRaftVoterResponse { error_code, error_message, ..Default::default() }
}

/// The voters without the disk that a controller had before, which must be gone.
fn without_former(
    node: &Node,
    new: &VoterAt,
    mut voters: Vec<VoterAt>,
) -> Result<Vec<VoterAt>, Refusal> {
    if let Some(place) = voters.iter().position(|voter| voter.id == new.id) {
        let votes = voters.remove(place).key().is(&new.key());
        if votes || node.hears(new.id) {
            let what =
                if votes { "is already a voter" } else { "is running with another directory id" };
            return Err((ErrorCode::DuplicateVoter, format!("controller {} {what}", new.id)));
        }
    }
    Ok(voters)
}

async fn add_voter(node: &Node, new: VoterAt, timeout_ms: i32) -> Result<(), Refusal> {
    let patience = Duration::from_millis(timeout_ms.max(0) as u64).min(WITHIN_MAX);
    let until = clock::now() + patience;
    let asked_under = node.leader();
    if asked_under.0 != node.settings.node_id {
        return Err(not_leader());
    }
    if let Err(refusal) = without_former(node, &new, node.voters().1) {
        return confirmed(node, Err(refusal)).await;
    }
    // Others are to reach it, or it could never lead, and its vote would count for nothing.
    let reached = within(ANSWERS_WITHIN, Connection::open(&new.address(), &settings(node))).await;
    if reached.is_none_or(|reached| reached.is_err()) {
        let why = format!("controller {} is unreachable at {}", new.id, new.address());
        return Err((ErrorCode::RequestTimedOut, why));
    }
    // With a vote of one who has nothing yet, or is gone, a majority may be nobody. Only who fetches now has a new record.
    let ((), end) = node.decide(Controller::confirm).ok_or_else(not_leader)?;
    let has_all = || {
        if node.leader() != asked_under {
            return Some(Err(not_leader()));
        }
        let seen = node.seen.borrow();
        let seen = seen.get(&(new.id, new.directory_id));
        seen.is_some_and(|seen| seen.end >= end).then_some(Ok(()))
    };
    timer::before(Some(until), node.changed.until(has_all)).await.unwrap_or_else(|| {
        let why = format!(
            "controller {} did not catch up with the metadata log within {patience:?}",
            new.id
        );
        Err((ErrorCode::RequestTimedOut, why))
    })?;
    if node.voters().1.iter().any(|voter| voter.id == new.id) {
        // Meanwhile the former disk may be back, or another request may have given the vote.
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
    change(node, until, add).await?;
    // Nobody hears of the disk that it had before.
    let is_before = |(id, disk): &(i32, TopicId)| *id == new.id && *disk != new.directory_id;
    node.seen.borrow_mut().retain(|key, _| key.1 == TopicId::ZERO || !is_before(key));
    Ok(())
}

/// Takes a controller's vote.
pub(crate) async fn remove(node: &Node, asked: &RemoveRaftVoterRequest) -> RemoveRaftVoterResponse {
    let gone = key(asked.voter_id, asked.voter_directory_id);
    let remove = |mut voters: Vec<VoterAt>| {
        let place = voters.iter().position(|voter| voter.key().is(&gone));
        let Some(place) = place else {
            let why =
                format!("controller {} with this directory id is not a voter", asked.voter_id);
            return Err((ErrorCode::VoterNotFound, why));
        };
        if voters.len() == 1 {
            let why = format!("controller {} is the only voter", asked.voter_id);
            return Err((ErrorCode::InvalidRequest, why));
        }
        voters.remove(place);
        // It counts once it is written: without a majority of those who are left it could never be taken back.
        let away: Vec<i32> =
            voters.iter().filter(|one| !node.is_there(one)).map(|one| one.id).collect();
        if 2 * away.len() >= voters.len() {
            let why = format!(
                "removing controller {} would leave no majority, because {away:?} do not respond; \
                 start or remove them first",
                asked.voter_id
            );
            return Err((ErrorCode::InvalidRequest, why));
        }
        Ok(voters)
    };
    let removed = match check_cluster(node, asked.cluster_id.as_ref()) {
        Ok(()) => change(node, clock::now() + WITHIN_MAX, remove).await,
        Err(error) => Err((error, String::new())),
    };
    let (error_code, error_message) = told(removed);
    RemoveRaftVoterResponse { error_code, error_message, ..Default::default() }
}

/// A voter is somewhere else now.
pub(crate) async fn move_to(node: &Node, new: VoterAt) -> Result<(), Refusal> {
    let update = |mut voters: Vec<VoterAt>| {
        let known = voters.iter_mut().find(|voter| voter.key().is(&new.key()));
        let Some(known) = known else {
            let why = format!("controller {} with this directory id is not a voter", new.id);
            return Err((ErrorCode::VoterNotFound, why));
        };
        *known = new;
        Ok(voters)
    };
    change(node, clock::now() + WITHIN_MAX, update).await
}

/// Takes over where a voter says that it is.
pub(crate) async fn update(node: &Node, asked: &UpdateRaftVoterRequest) -> UpdateRaftVoterResponse {
    let moved = async {
        check_cluster(node, asked.cluster_id.as_ref()).map_err(|error| (error, String::new()))?;
        let new = voter_at(node, asked.voter_id, asked.voter_directory_id, &asked.listeners)?;
        move_to(node, new).await
    };
    let (error_code, _) = told(moved.await);
    let (leader_id, leader_epoch) = node.leader();
    let (host, port) = match node.peer(leader_id) {
        Some(leader) => (leader.host, i32::from(leader.port)),
        None => (node.settings.host.clone(), i32::from(node.settings.port)),
    };
    let current_leader = QuorumLeader { leader_id, leader_epoch, host, port };
    UpdateRaftVoterResponse { error_code, current_leader, ..Default::default() }
}

impl Node {
    /// Whether a voter follows this leader. Just after an election all count as heard, so it must have asked, too.
    fn is_there(&self, voter: &VoterAt) -> bool {
        let is_it =
            |&(id, disk): &(i32, TopicId)| disk != TopicId::ZERO && voter.key().is(&key(id, disk));
        let has_asked = voter.id == self.settings.node_id || self.seen.borrow().keys().any(is_it);
        has_asked && self.hears(voter.id)
    }

    /// Whether this leader hears of a voter.
    fn hears(&self, id: i32) -> bool {
        let voter = self.voter.borrow();
        voter.as_ref().is_some_and(|voter| voter.hears(raft::NodeId(id), now_ms()))
    }
}
