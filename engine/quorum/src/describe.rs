//! Describes the controller quorum to clients and peers, even before the cluster has bootstrapped.

use crate::discovery::CONTROLLERS;
use crate::fetches::METADATA_PARTITION;
use crate::node::{Node, ReplicaProgress};
use crate::voters::VoterAt;
use model::{DirectoryId, ErrorCode};
use runtime::clock;
use std::collections::BTreeMap;
use wire::messages::*;

/// The voter set, or only this node before it has a cluster.
fn voters(node: &Node) -> Vec<VoterAt> {
    if node.cluster_id().is_empty() { vec![node.me()] } else { node.voters().1 }
}

/// Serves DescribeCluster, with the addresses of the listener on which the request arrived.
pub(crate) fn cluster(
    node: &Node,
    listener: &str,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    if request.endpoint_type != CONTROLLERS {
        return DescribeClusterResponse {
            error_code: ErrorCode::MismatchedEndpointType.code(),
            error_message: Some("this is a controller listener, not a broker listener".to_owned()),
            ..Default::default()
        };
    }
    let mut all = voters(node);
    let leader = node.leader().0;
    // The local log may not yet list the leader or its current address.
    if let Some(known) = node.peer(leader) {
        all.retain(|one| one.id != leader);
        all.push(known);
    }
    let broker = |voter: VoterAt| DescribeClusterBroker {
        broker_id: voter.id,
        host: voter.host,
        port: i32::from(voter.port),
        ..Default::default()
    };
    DescribeClusterResponse {
        endpoint_type: CONTROLLERS,
        cluster_id: node.cluster_id(),
        controller_id: leader,
        brokers: all.into_iter().map(|voter| broker(voter.on_listener(listener))).collect(),
        ..Default::default()
    }
}

fn replica(id: i32, directory_id: DirectoryId, seen: Option<&ReplicaProgress>) -> QuorumReplica {
    QuorumReplica {
        replica_id: id,
        replica_directory_id: directory_id,
        log_end_offset: seen.map_or(-1, |seen| seen.end),
        last_fetch_timestamp: seen.map_or(-1, |seen| seen.at_unix_ms),
        last_caught_up_timestamp: seen.map_or(-1, |seen| seen.caught_up_unix_ms),
    }
}

/// Returns an error response unless the request names exactly the metadata partition. As in Kafka,
/// any other partition fails the whole request.
fn unknown(request: &DescribeQuorumRequest) -> Option<DescribeQuorumResponse> {
    let is_metadata = |topic: &QuorumTopic| {
        topic.topic_name == METADATA_TOPIC
            && topic.partitions.iter().map(|one| one.partition_index).eq([METADATA_PARTITION])
    };
    if matches!(&request.topics[..], [topic] if is_metadata(topic)) {
        return None;
    }
    let partition = |one: &QuorumPartition| DescribedQuorumPartition {
        partition_index: one.partition_index,
        error_code: ErrorCode::UnknownTopicOrPartition.code(),
        ..Default::default()
    };
    let topic = |topic: &QuorumTopic| DescribedQuorumTopic {
        topic_name: topic.topic_name.clone(),
        partitions: topic.partitions.iter().map(partition).collect(),
    };
    let topics = request.topics.iter().map(topic).collect();
    Some(DescribeQuorumResponse { topics, ..Default::default() })
}

/// Serves DescribeQuorum. A non-leader lists the voters but reports only its own progress. A node
/// without a cluster lists the controllers that it has discovered as observers.
pub(crate) fn quorum(node: &Node, request: &DescribeQuorumRequest) -> DescribeQuorumResponse {
    if let Some(unknown) = unknown(request) {
        return unknown;
    }
    let (leader_id, leader_epoch) = node.leader();
    let (me, mut voters) = (node.me(), voters(node));
    let is_leader = leader_id == me.id;
    let now = clock::unix_ms();
    let end = node.log.borrow().end().offset;
    // Only the leader knows the progress of other replicas.
    let mut seen = if is_leader { node.seen.borrow().clone() } else { BTreeMap::new() };
    seen.insert(
        (me.id, me.directory_id),
        ReplicaProgress { end, at_unix_ms: now, caught_up_unix_ms: now },
    );
    let voter = |voter: &VoterAt| {
        let (id, directory_id) = (voter.id, voter.directory_id);
        replica(id, directory_id, seen.get(&(id, directory_id)))
    };
    let votes = |id: i32, directory_id: DirectoryId| {
        voters.iter().any(|voter| (voter.id, voter.directory_id) == (id, directory_id))
    };
    let current_voters = voters.iter().map(voter).collect();
    // As in Kafka, the broker of a combined node is not listed beside its voter.
    let is_combined = |id: i32, directory_id: DirectoryId| {
        directory_id == DirectoryId::ZERO && voters.iter().any(|voter| voter.id == id)
    };
    let observers =
        seen.iter().filter(|((id, disk), _)| !votes(*id, *disk) && !is_combined(*id, *disk));
    let observers = match node.cluster_id().is_empty() {
        true => node
            .initial_voters
            .borrow()
            .iter()
            .map(|id| replica(*id, DirectoryId::ZERO, None))
            .collect(),
        false => observers.map(|((id, disk), seen)| replica(*id, *disk, Some(seen))).collect(),
    };
    let error = if is_leader { ErrorCode::None } else { ErrorCode::NotLeaderOrFollower };
    let partition = DescribedQuorumPartition {
        partition_index: METADATA_PARTITION,
        error_code: error.code(),
        error_message: None,
        leader_id,
        leader_epoch,
        high_watermark: node.high_watermark(),
        current_voters,
        observers,
    };
    // The log may still record an old address of this controller.
    match voters.iter_mut().find(|voter| voter.id == me.id) {
        Some(logged) => *logged = me,
        None => voters.push(me),
    }
    let listens = |voter: VoterAt| QuorumNode {
        node_id: voter.id,
        listeners: voter.endpoints(node.listener_name(0)),
    };
    let topic_name = METADATA_TOPIC.to_owned();
    DescribeQuorumResponse {
        topics: vec![DescribedQuorumTopic { topic_name, partitions: vec![partition] }],
        nodes: voters.into_iter().map(listens).collect(),
        ..Default::default()
    }
}
