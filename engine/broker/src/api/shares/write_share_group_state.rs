//! WriteShareGroupState 0-1 (KIP-932), which a partition leader sends: v1 delivery complete count
//! (KIP-1226).

use crate::api::context::Shares;
use crate::network::request::Request;
use crate::shard::response::read;
use coordinator::{DeliveryBatch, ShareStateUpdate};
use model::ErrorCode;
use std::collections::BTreeMap;
use wire::WireError;
use wire::messages::{
    ShareStatePartitionResult, ShareStateTopicResult, WriteShareGroupStateRequest,
    WriteShareGroupStateResponse,
};

pub(crate) async fn handle(
    shares: Shares<'_>,
    request: &Request,
) -> Result<WriteShareGroupStateResponse, WireError> {
    let body = read::<WriteShareGroupStateRequest>(request)?;
    let mut results = Vec::new();
    for topic in body.topics {
        let mut failed = BTreeMap::new();
        for one in &topic.partitions {
            let key = Shares::key(&body.group_id, topic.topic_id, one.partition);
            let batches = one.state_batches.iter().map(|batch| DeliveryBatch {
                first_offset: batch.first_offset,
                last_offset: batch.last_offset,
                delivery_state: batch.delivery_state,
                delivery_count: batch.delivery_count,
            });
            let update = ShareStateUpdate {
                state_epoch: one.state_epoch,
                leader_epoch: one.leader_epoch,
                start_offset: one.start_offset,
                completed: one.delivery_complete_count,
                batches: batches.collect(),
            };
            let step =
                shares.write_step(key, move |states, key, now| states.write(now, key, &update));
            failed.extend(step.await.flatten().err().map(|error| (one.partition, error)));
        }
        // Kafka's leaders list a partition once per change, and apply its first result to all
        // changes. Every entry therefore reports any failure of its partition.
        let result = |partition| {
            let error = failed.get(&partition);
            ShareStatePartitionResult {
                partition,
                error_code: error.unwrap_or(&ErrorCode::None).code(),
                error_message: error.map(|error| error.meaning().to_owned()),
            }
        };
        let partitions = topic.partitions.iter().map(|one| one.partition).map(result).collect();
        results.push(ShareStateTopicResult { topic_id: topic.topic_id, partitions });
    }
    Ok(WriteShareGroupStateResponse { results })
}
