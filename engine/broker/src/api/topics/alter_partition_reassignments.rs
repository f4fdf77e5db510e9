//! AlterPartitionReassignments 0-1 (KIP-455, KIP-860): on one node every partition is where it can only be.

use crate::api::context::Topics;
use crate::network::request::Request;
use crate::shard::response::read;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignablePartitionResponse, ReassignableTopic, ReassignableTopicResponse,
};

pub(crate) async fn handle(
    topics: Topics<'_>,
    request: &Request,
) -> Result<AlterPartitionReassignmentsResponse, WireError> {
    let asked = read::<AlterPartitionReassignmentsRequest>(request)?;
    let image = topics.image();
    let node = topics.node().id().0;
    let topic = |topic: ReassignableTopic| {
        let one = |asked: &ReassignablePartition| {
            let (error, why) = match &asked.replicas {
                _ if !image.has(&topic.name, asked.partition_index) => {
                    (ErrorCode::UnknownTopicOrPartition, None)
                }
                None => (ErrorCode::NoReassignmentInProgress, None),
                Some(replicas) if *replicas == [node] => (ErrorCode::None, None),
                Some(_) => (
                    ErrorCode::InvalidReplicaAssignment,
                    Some(format!("broker {node} is the only one")),
                ),
            };
            let meaning = (error != ErrorCode::None).then(|| error.meaning().to_owned());
            ReassignablePartitionResponse {
                partition_index: asked.partition_index,
                error_code: error.code(),
                error_message: why.or(meaning),
            }
        };
        let partitions = topic.partitions.iter().map(one).collect();
        ReassignableTopicResponse { name: topic.name, partitions }
    };
    let allow_replication_factor_change = asked.allow_replication_factor_change;
    let responses = asked.topics.into_iter().map(topic).collect();
    let response = AlterPartitionReassignmentsResponse {
        allow_replication_factor_change,
        responses,
        ..Default::default()
    };
    Ok(response)
}
