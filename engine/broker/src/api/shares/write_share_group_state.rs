//! WriteShareGroupState 0-1 (KIP-932), of who leads a partition: v1 how much is done with (KIP-1226).

use crate::api::rooms::Shares;
use crate::network::answer::read;
use crate::network::request::Request;
use coordinator::{DeliveryBatch, ShareStateUpdate};
use model::ErrorCode;
use wire::WireError;
use wire::messages::{
    ShareStatePartitionResult, ShareStateTopicResult, WriteShareGroupStateRequest,
    WriteShareGroupStateResponse,
};

pub(crate) async fn handle(
    shares: Shares<'_>,
    request: &Request,
) -> Result<WriteShareGroupStateResponse, WireError> {
    let asked = read::<WriteShareGroupStateRequest>(request)?;
    let mut results = Vec::new();
    for topic in asked.topics {
        let mut partitions = Vec::new();
        for one in topic.partitions {
            let key = Shares::key(&asked.group_id, topic.topic_id, one.partition);
            let partition = one.partition;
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
            let step = shares.keep(key, move |states, key, now| states.write(now, key, &update));
            let done = step.await.flatten();
            let error = done.err();
            partitions.push(ShareStatePartitionResult {
                partition,
                error_code: error.unwrap_or(ErrorCode::None).code(),
                error_message: error.map(|error| error.meaning().to_owned()),
            });
        }
        results.push(ShareStateTopicResult { topic_id: topic.topic_id, partitions });
    }
    Ok(WriteShareGroupStateResponse { results })
}
