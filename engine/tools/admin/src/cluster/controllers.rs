//! Commands for the controller quorum: list the voters and their lag, and add or remove a voter
//! (KIP-853).

use super::known::{now_ms, print_note, registered};
use crate::failures::format_error;
use crate::view::{Format, View, print_line};
use client::Cluster;
use model::{DirectoryId, ErrorCode};
use serde_json::{Value, json};
use wire::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, DescribeClusterRequest, DescribeClusterResponse,
    DescribeQuorumRequest, DescribeQuorumResponse, DescribedQuorumPartition, QuorumNode,
    QuorumReplica, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};

/// The DescribeCluster endpoint type that selects controllers instead of brokers.
const CONTROLLERS: i8 = 2;

async fn quorum_and_nodes(
    cluster: &mut Cluster,
) -> Result<(DescribedQuorumPartition, Vec<QuorumNode>), String> {
    let request = DescribeQuorumRequest::of_metadata();
    let response: DescribeQuorumResponse = cluster.request_forwarded(&request).await?;
    if response.error_code != 0 {
        return Err(format_error("the controllers", response.error_code, None));
    }
    let quorum = response.metadata().cloned().ok_or("the controllers returned no result")?;
    match quorum.error_code {
        0 => Ok((quorum, response.nodes)),
        error => Err(format_error("the controllers", error, quorum.error_message.as_deref())),
    }
}

pub(super) async fn list(cluster: &mut Cluster, format: Format) -> Result<(), String> {
    let (quorum, nodes) = quorum_and_nodes(cluster).await?;
    let address = |id: i32| {
        let node = nodes.iter().find(|node| node.node_id == id);
        node.and_then(|node| node.listeners.first()).map(|at| format!("{}:{}", at.host, at.port))
    };
    let end = quorum.current_voters.iter().map(|one| one.log_end_offset).max().unwrap_or_default();
    let mut view =
        View::new(&["CONTROLLER", "ADDRESS", "ROLE", "LAG", "LAST-FETCH-AGE-MS", "DIRECTORY"]);
    let mut row = |one: &QuorumReplica, role: &str| {
        let lag = (one.log_end_offset >= 0).then_some(end - one.log_end_offset);
        let heard_ms = one.last_fetch_timestamp.max(one.last_caught_up_timestamp);
        let last_fetch_age_ms = (heard_ms >= 0).then(|| (now_ms(&quorum) - heard_ms).max(0));
        let directory = Some(one.replica_directory_id).filter(|id| *id != DirectoryId::ZERO);
        view.row(vec![
            json!(one.replica_id),
            json!(address(one.replica_id)),
            json!(role),
            json!(lag),
            json!(last_fetch_age_ms),
            directory.map_or(Value::Null, |id| json!(id.to_string())),
        ]);
    };
    for voter in &quorum.current_voters {
        row(voter, if voter.replica_id == quorum.leader_id { "leader" } else { "follower" });
    }
    // Brokers are observers of the metadata log too, but only controllers report a directory ID.
    for one in quorum.observers.iter().filter(|one| one.replica_directory_id != DirectoryId::ZERO) {
        row(one, "observer");
    }
    view.show(format);
    Ok(())
}

/// The AddRaftVoter timeout. It is shorter than the broker's timeout for forwarded requests, so
/// that no voter is added after the command has failed.
const ADD_VOTER_TIMEOUT_MS: i32 = 15_000;

/// Adds the controller that listens at `address` as a voter.
pub(super) async fn add(cluster: &mut Cluster, address: &str) -> Result<(), String> {
    // Check that the address is a controller, because a broker would forward the DescribeQuorum
    // request below.
    let asked = DescribeClusterRequest { endpoint_type: CONTROLLERS, ..Default::default() };
    let response: DescribeClusterResponse = cluster.request_at(address, &asked).await?;
    if response.error_code != 0 {
        return Err(format!(
            "{address} is not a controller; use the address of a controller listener \
             (controller.listener.names)"
        ));
    }
    let (own, _) = registered(cluster).await?;
    if response.cluster_id.is_empty() {
        return Err(format!(
            "the controller at {address} has not found its cluster yet; wait, or list this \
             cluster's controllers in its controller.quorum.bootstrap.servers"
        ));
    }
    if response.cluster_id != own {
        return Err(format!(
            "the controller at {address} belongs to cluster {}, not {own}; start it with an empty \
             directory, and with controllers of this cluster in \
             controller.quorum.bootstrap.servers",
            response.cluster_id
        ));
    }
    let request = DescribeQuorumRequest::of_metadata();
    let response: DescribeQuorumResponse = cluster.request_at(address, &request).await?;
    let quorum = response.metadata().ok_or_else(|| format!("{address} is not a controller"))?;
    // A controller that is not the leader reports a log end offset only for itself. Only the active
    // controller can say whether it is a voter.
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
    if votes_in(&quorum_and_nodes(cluster).await?.0) {
        print_line(&format!("controller {id} is already a voter"));
        return Ok(());
    }
    let node = response.nodes.iter().find(|node| node.node_id == id);
    let request = AddRaftVoterRequest {
        timeout_ms: ADD_VOTER_TIMEOUT_MS,
        voter_id: id,
        voter_directory_id: itself.replica_directory_id,
        listeners: node.map(|node| node.listeners.clone()).unwrap_or_default(),
        ..Default::default()
    };
    let response: AddRaftVoterResponse = cluster.request_controller(&request).await?;
    let refusal =
        || format_error("add-controller", response.error_code, response.error_message.as_deref());
    // After a failover the broker retries, and the new controller may already have the voter.
    let may_be_done = response.error_code == ErrorCode::DuplicateVoter.code();
    if response.error_code != 0 && !may_be_done {
        return Err(refusal());
    }
    let (quorum, _) = quorum_and_nodes(cluster).await?;
    if may_be_done && !votes_in(&quorum) {
        return Err(refusal());
    }
    print_line(&format!("controller {id} is now a voter, one of {}", quorum.current_voters.len()));
    advise(&quorum);
    Ok(())
}

/// Removes a controller from the voter set, whether or not it is running.
pub(super) async fn remove(cluster: &mut Cluster, id: i32) -> Result<(), String> {
    let (quorum, _) = quorum_and_nodes(cluster).await?;
    let Some(voter) = quorum.current_voters.iter().find(|one| one.replica_id == id) else {
        let voters: Vec<i32> = quorum.current_voters.iter().map(|one| one.replica_id).collect();
        return Err(format!("controller {id} is not a voter; the voters are {voters:?}"));
    };
    super::restart::check_voter_removal(cluster, id, &quorum).await?;
    let request = RemoveRaftVoterRequest {
        cluster_id: None,
        voter_id: id,
        voter_directory_id: voter.replica_directory_id,
    };
    let response: RemoveRaftVoterResponse = cluster.request_controller(&request).await?;
    // After a failover, the new active controller may have already removed the voter.
    let is_done = response.error_code == ErrorCode::VoterNotFound.code()
        && quorum_and_nodes(cluster).await?.0.current_voters.iter().all(|one| one.replica_id != id);
    if response.error_code != 0 && !is_done {
        return Err(format_error(
            "remove-controller",
            response.error_code,
            response.error_message.as_deref(),
        ));
    }
    print_line(&format!("controller {id} is no longer a voter"));
    Ok(())
}

fn advise(quorum: &DescribedQuorumPartition) {
    let voters = quorum.current_voters.len();
    if voters.is_multiple_of(2) {
        let may_fail = (voters - 1) / 2;
        print_note(&format!(
            "{voters} voters tolerate {may_fail} failures, the same as {}; add one more voter",
            voters - 1
        ));
    }
}
