//! The controllers of a cluster: who votes, and how far each is; a vote given and taken (KIP-853).

use super::known::{now_ms, registered, tell};
use crate::failures::refused;
use crate::view::{Format, View, print_line};
use client::Cluster;
use model::{ErrorCode, TopicId};
use serde_json::{Value, json};
use wire::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, DescribeClusterRequest, DescribeClusterResponse,
    DescribeQuorumRequest, DescribeQuorumResponse, DescribedQuorumPartition, QuorumNode,
    QuorumReplica, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};

/// Asks for controllers, not for brokers.
const CONTROLLERS: i8 = 2;

async fn known(
    cluster: &mut Cluster,
) -> Result<(DescribedQuorumPartition, Vec<QuorumNode>), String> {
    let request = DescribeQuorumRequest::of_metadata();
    let told: DescribeQuorumResponse = cluster.ask_through(&request).await?;
    if told.error_code != 0 {
        return Err(refused("the controllers", told.error_code, None));
    }
    let quorum = told.metadata().cloned().ok_or("the controllers returned no result")?;
    match quorum.error_code {
        0 => Ok((quorum, told.nodes)),
        error => Err(refused("the controllers", error, quorum.error_message.as_deref())),
    }
}

pub(super) async fn list(cluster: &mut Cluster, format: Format) -> Result<(), String> {
    let (quorum, nodes) = known(cluster).await?;
    let address = |id: i32| {
        let node = nodes.iter().find(|node| node.node_id == id);
        node.and_then(|node| node.listeners.first()).map(|at| format!("{}:{}", at.host, at.port))
    };
    let end = quorum.current_voters.iter().map(|one| one.log_end_offset).max().unwrap_or_default();
    let mut view =
        View::new(&["CONTROLLER", "ADDRESS", "ROLE", "LAG", "LAST-FETCH-AGE-MS", "DIRECTORY"])
            .legacy_key("LAG", "behind")
            .legacy_key("LAST-FETCH-AGE-MS", "silent_ms")
            .term("ROLE", "active", "leader")
            .term("ROLE", "votes", "follower")
            .term("ROLE", "no vote", "observer");
    let mut row = |one: &QuorumReplica, role: &str| {
        let behind = (one.log_end_offset >= 0).then_some(end - one.log_end_offset);
        let heard_ms = one.last_fetch_timestamp.max(one.last_caught_up_timestamp);
        let silent_ms = (heard_ms >= 0).then(|| (now_ms(&quorum) - heard_ms).max(0));
        let directory = Some(one.replica_directory_id).filter(|id| *id != TopicId::ZERO);
        view.row(vec![
            json!(one.replica_id),
            json!(address(one.replica_id)),
            json!(role),
            json!(behind),
            json!(silent_ms),
            directory.map_or(Value::Null, |id| json!(id.to_string())),
        ]);
    };
    for voter in &quorum.current_voters {
        row(voter, if voter.replica_id == quorum.leader_id { "active" } else { "votes" });
    }
    // Brokers copy the log, too; only controllers say which disk it is on.
    for one in quorum.observers.iter().filter(|one| one.replica_directory_id != TopicId::ZERO) {
        row(one, "no vote");
    }
    view.show(format);
    Ok(())
}

/// Less than a broker waits for the controller's answer: no vote is given after the command has failed.
const COPIES_WITHIN_MS: i32 = 15_000;

/// Gives the controller that listens there a vote.
pub(super) async fn add(cluster: &mut Cluster, address: &str) -> Result<(), String> {
    // A broker would hand the next question on to the controllers.
    let asked = DescribeClusterRequest { endpoint_type: CONTROLLERS, ..Default::default() };
    let told: DescribeClusterResponse = cluster.ask_at(address, &asked).await?;
    if told.error_code != 0 {
        return Err(format!(
            "{address} is not a controller; use the address of a controller listener \
             (controller.listener.names)"
        ));
    }
    let (own, _) = registered(cluster).await?;
    if told.cluster_id.is_empty() {
        return Err(format!(
            "the controller at {address} has not found its cluster yet; wait, or list this \
             cluster's controllers in its controller.quorum.bootstrap.servers"
        ));
    }
    if told.cluster_id != own {
        return Err(format!(
            "the controller at {address} belongs to cluster {}, not {own}; start it with an empty \
             directory, and with controllers of this cluster in \
             controller.quorum.bootstrap.servers",
            told.cluster_id
        ));
    }
    let request = DescribeQuorumRequest::of_metadata();
    let told: DescribeQuorumResponse = cluster.ask_at(address, &request).await?;
    let quorum = told.metadata().ok_or_else(|| format!("{address} is not a controller"))?;
    // One that does not lead knows of itself alone how far it is. Whether it votes is for the active one to say.
    let mut all = quorum.observers.iter().chain(&quorum.current_voters);
    let itself = all.find(|one| one.log_end_offset >= 0).filter(|_| quorum.error_code != 0);
    let Some(itself) = itself else {
        print_line(&format!("the controller at {address} is already a voter"));
        return Ok(());
    };
    let votes_in = |quorum: &DescribedQuorumPartition| {
        let mut voters = quorum.current_voters.iter();
        voters.any(|one| one.replica_directory_id == itself.replica_directory_id)
    };
    let id = itself.replica_id;
    if votes_in(&known(cluster).await?.0) {
        print_line(&format!("controller {id} is already a voter"));
        return Ok(());
    }
    let node = told.nodes.iter().find(|node| node.node_id == id);
    let request = AddRaftVoterRequest {
        cluster_id: None,
        timeout_ms: COPIES_WITHIN_MS,
        voter_id: id,
        voter_directory_id: itself.replica_directory_id,
        listeners: node.map(|node| node.listeners.clone()).unwrap_or_default(),
    };
    let told: AddRaftVoterResponse = cluster.ask_controller(&request).await?;
    let refusal = || refused("add-controller", told.error_code, told.error_message.as_deref());
    // A broker asks the next active controller again, which may find it done.
    let may_be_done = told.error_code == ErrorCode::DuplicateVoter.code();
    if told.error_code != 0 && !may_be_done {
        return Err(refusal());
    }
    let (quorum, _) = known(cluster).await?;
    if may_be_done && !votes_in(&quorum) {
        return Err(refusal());
    }
    print_line(&format!("controller {id} is now a voter, one of {}", quorum.current_voters.len()));
    advise(&quorum);
    Ok(())
}

/// Takes the vote of a controller that is gone, or is to go.
pub(super) async fn remove(cluster: &mut Cluster, id: i32) -> Result<(), String> {
    let (quorum, _) = known(cluster).await?;
    let Some(voter) = quorum.current_voters.iter().find(|one| one.replica_id == id) else {
        let voters: Vec<i32> = quorum.current_voters.iter().map(|one| one.replica_id).collect();
        return Err(format!("controller {id} is not a voter; the voters are {voters:?}"));
    };
    let request = RemoveRaftVoterRequest {
        cluster_id: None,
        voter_id: id,
        voter_directory_id: voter.replica_directory_id,
    };
    let told: RemoveRaftVoterResponse = cluster.ask_controller(&request).await?;
    // As above: the next active controller may find it done.
    let is_done = told.error_code == ErrorCode::VoterNotFound.code()
        && known(cluster).await?.0.current_voters.iter().all(|one| one.replica_id != id);
    if told.error_code != 0 && !is_done {
        return Err(refused("remove-controller", told.error_code, told.error_message.as_deref()));
    }
    print_line(&format!("controller {id} is no longer a voter"));
    Ok(())
}

fn advise(quorum: &DescribedQuorumPartition) {
    let voters = quorum.current_voters.len();
    if voters.is_multiple_of(2) {
        let may_fail = (voters - 1) / 2;
        tell(&format!(
            "{voters} voters tolerate {may_fail} failures, the same as {}; add one more voter",
            voters - 1
        ));
    }
}
