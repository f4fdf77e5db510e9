//! ReadShareGroupState 0 (KIP-932), which a partition leader sends.

use crate::api::context::Shares;
use crate::network::request::Request;
use crate::shard::response::{ResponseSize, read};
use coordinator::{DeliveryBatch, ShareState};
use model::ErrorCode;
use wire::WireError;
use wire::messages::{
    ReadShareGroupStateRequest, ReadShareGroupStateResponse, ReadStatePartitionResult,
    ReadStateTopicResult, ShareStateBatch,
};

pub(crate) async fn handle(
    shares: Shares<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<ReadShareGroupStateResponse, WireError> {
    let body = read::<ReadShareGroupStateRequest>(request)?;
    let mut results = Vec::new();
    for topic in body.topics {
        let mut partitions = Vec::new();
        for one in topic.partitions {
            let key = Shares::key(&body.group_id, topic.topic_id, one.partition);
            let found = shares
                .step(key, move |states, key, now| {
                    states.read_and_fence(now, key, one.leader_epoch)
                })
                .await;
            let shown = shown(one.partition, found);
            size.add(40 + 20 * shown.state_batches.len()).await?;
            partitions.push(shown);
        }
        results.push(ReadStateTopicResult { topic_id: topic.topic_id, partitions });
    }
    Ok(ReadShareGroupStateResponse { results })
}

fn shown(partition: i32, found: Result<Option<ShareState>, ErrorCode>) -> ReadStatePartitionResult {
    let nothing = ReadStatePartitionResult { partition, start_offset: -1, ..Default::default() };
    let batch = |batch: &DeliveryBatch| ShareStateBatch {
        first_offset: batch.first_offset,
        last_offset: batch.last_offset,
        delivery_state: batch.delivery_state,
        delivery_count: batch.delivery_count,
    };
    match found {
        Ok(Some(state)) => ReadStatePartitionResult {
            state_epoch: state.state_epoch,
            start_offset: state.start_offset,
            state_batches: state.batches.iter().map(batch).collect(),
            ..nothing
        },
        Ok(None) => ReadStatePartitionResult {
            error_code: ErrorCode::InvalidRequest.code(),
            error_message: Some("The share partition has not been initialized.".to_owned()),
            ..nothing
        },
        Err(error) => ReadStatePartitionResult {
            error_code: error.code(),
            error_message: Some(error.meaning().to_owned()),
            ..nothing
        },
    }
}
