//! DescribeQuorum 0-2 (KIP-595, KIP-853): v1 last fetch times, v2 directory IDs and listeners. A
//! standalone broker reports itself as the leader and only voter.

use crate::network::request::Request;
use crate::shard::node::Node;
use crate::shard::response::{ResponseSize, read};
use model::ErrorCode;
use wire::WireError;
use wire::messages::{
    DescribeQuorumRequest, DescribeQuorumResponse, DescribedQuorumPartition, DescribedQuorumTopic,
    QuorumNode, QuorumReplica, QuorumTopic,
};

/// Kafka's metadata partition. A standalone broker keeps the equivalent data in its catalog.
const METADATA: (&str, i32) = ("__cluster_metadata", 0);

pub(crate) async fn handle(
    node: &Node,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<DescribeQuorumResponse, WireError> {
    let body = read::<DescribeQuorumRequest>(request)?;
    let is_metadata = |topic: &QuorumTopic| {
        topic.topic_name == METADATA.0
            && topic.partitions.iter().map(|requested| requested.partition_index).eq([METADATA.1])
    };
    // As in Kafka, every partition gets an error unless the request lists only the metadata
    // partition.
    let is_known = body.topics.len() == 1 && body.topics.iter().all(is_metadata);
    let one = |partition_index: i32| {
        if !is_known {
            let error_code = ErrorCode::UnknownTopicOrPartition.code();
            return DescribedQuorumPartition { partition_index, error_code, ..Default::default() };
        }
        let replica_id = node.id().0;
        DescribedQuorumPartition {
            partition_index,
            leader_id: replica_id,
            leader_epoch: node.epoch.0,
            current_voters: vec![QuorumReplica { replica_id, ..Default::default() }],
            ..Default::default()
        }
    };
    let mut topics = Vec::new();
    for topic in body.topics {
        let mut partitions = Vec::new();
        size.add(20 + topic.topic_name.len()).await?;
        for requested in topic.partitions {
            size.add(60).await?;
            partitions.push(one(requested.partition_index));
        }
        topics.push(DescribedQuorumTopic { topic_name: topic.topic_name, partitions });
    }
    let me = QuorumNode { node_id: node.id().0, listeners: Vec::new() };
    let nodes = is_known.then_some(me).into_iter().collect();
    Ok(DescribeQuorumResponse { topics, nodes, ..Default::default() })
}
