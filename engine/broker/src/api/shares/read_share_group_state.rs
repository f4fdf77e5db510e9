//! ReadShareGroupState 0 (KIP-932), which a partition leader sends.

use crate::api::context::Shares;
use crate::network::request::Request;
use crate::shard::response::{Allowance, ResponseSize, read};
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
    let group = body.group_id.as_str().into();
    size.add(body.topics.iter().map(|topic| 40 * topic.partitions.len()).sum()).await?;
    let read = async |allowance: Allowance| {
        let keyed = body.topics.iter().flat_map(|topic| {
            let key = |partition| Shares::key(&group, topic.topic_id, partition);
            topic.partitions.iter().map(move |one| (key(one.partition), one.leader_epoch))
        });
        let found = shares.step_each(keyed, move |states, key, now, leader_epoch| {
            let bytes_of =
                |state: &Option<ShareState>| state.as_ref().map_or(0, |it| 20 * it.batches.len());
            allowance.spend(|| states.read_and_fence(now, key, leader_epoch), bytes_of)
        });
        found.await
    };
    let mut found = size.add_built(read).await?.into_iter();
    let results = body.topics.iter().map(|topic| {
        let found = topic.partitions.iter().zip(&mut found);
        let partitions = found.map(|(one, found)| shown(one.partition, found)).collect();
        ReadStateTopicResult { topic_id: topic.topic_id, partitions }
    });
    Ok(ReadShareGroupStateResponse { results: results.collect() })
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
