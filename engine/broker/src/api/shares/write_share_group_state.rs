//! WriteShareGroupState 0-1 (KIP-932), which a partition leader sends: v1 delivery complete count
//! (KIP-1226).

use crate::api::context::Shares;
use crate::api::shares::state_results::topic_result;
use crate::network::request::Request;
use crate::shard::response::read;
use coordinator::{DeliveryBatch, ShareStateUpdate};
use std::collections::BTreeMap;
use wire::WireError;
use wire::messages::{
    WriteShareGroupStateRequest, WriteShareGroupStateResponse, WriteStatePartition,
};

pub(crate) async fn handle(
    shares: Shares<'_>,
    request: &Request,
) -> Result<WriteShareGroupStateResponse, WireError> {
    let body = read::<WriteShareGroupStateRequest>(request)?;
    let group = body.group_id.as_str().into();
    let keyed = body.topics.iter().flat_map(|topic| {
        let key = |partition| Shares::key(&group, topic.topic_id, partition);
        topic.partitions.iter().map(move |one| (key(one.partition), update_of(one)))
    });
    let done = shares.write_each(keyed, |states, key, now, update| states.write(now, key, &update));
    let mut done = done.await.into_iter();
    let results = body.topics.iter().map(|topic| {
        let indexes = topic.partitions.iter().map(|one| one.partition);
        // Kafka's leaders list a partition once per change, and apply its first result to all
        // changes. Every entry therefore reports any failure of its partition.
        let failed: BTreeMap<_, _> =
            indexes.clone().zip(&mut done).filter(|(_, result)| result.is_err()).collect();
        let result = |index| (index, failed.get(&index).copied().unwrap_or(Ok(())));
        topic_result(topic.topic_id, indexes.map(result))
    });
    Ok(WriteShareGroupStateResponse { results: results.collect() })
}

fn update_of(requested: &WriteStatePartition) -> ShareStateUpdate {
    let batches = requested.state_batches.iter().map(|batch| DeliveryBatch {
        first_offset: batch.first_offset,
        last_offset: batch.last_offset,
        delivery_state: batch.delivery_state,
        delivery_count: batch.delivery_count,
    });
    ShareStateUpdate {
        state_epoch: requested.state_epoch,
        leader_epoch: requested.leader_epoch,
        start_offset: requested.start_offset,
        completed: requested.delivery_complete_count,
        batches: batches.collect(),
    }
}
