//! ReadShareGroupStateSummary 0-1 (KIP-932), which a group coordinator sends: v1 delivery complete
//! count (KIP-1226).

use crate::api::context::Shares;
use crate::network::request::Request;
use crate::shard::response::read;
use wire::WireError;
use wire::messages::{
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse, StateSummaryPartition,
    StateSummaryTopic,
};

pub(crate) async fn handle(
    shares: Shares<'_>,
    request: &Request,
) -> Result<ReadShareGroupStateSummaryResponse, WireError> {
    let body = read::<ReadShareGroupStateSummaryRequest>(request)?;
    let group = body.group_id.as_str().into();
    let keyed = body.topics.iter().flat_map(|topic| {
        let key = |partition| Shares::key(&group, topic.topic_id, partition);
        topic.partitions.iter().map(move |one| (key(one.partition), ()))
    });
    let found = shares.step_each(keyed, |states, key, _, ()| {
        Ok(states.read(key).map(|state| StateSummaryPartition {
            state_epoch: state.state_epoch,
            leader_epoch: state.leader_epoch,
            start_offset: state.start_offset,
            delivery_complete_count: state.completed,
            ..Default::default()
        }))
    });
    let mut found = found.await.into_iter();
    let results = body.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut found).map(|(one, found)| {
            let nothing = StateSummaryPartition { start_offset: -1, ..Default::default() };
            let summary = match found {
                Ok(found) => found.unwrap_or(nothing),
                Err(error) => StateSummaryPartition {
                    error_code: error.code(),
                    error_message: Some(error.meaning().to_owned()),
                    ..nothing
                },
            };
            StateSummaryPartition { partition: one.partition, ..summary }
        });
        StateSummaryTopic { topic_id: topic.topic_id, partitions: partitions.collect() }
    });
    Ok(ReadShareGroupStateSummaryResponse { results: results.collect() })
}
