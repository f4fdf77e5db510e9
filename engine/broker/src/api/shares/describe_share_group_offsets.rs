//! DescribeShareGroupOffsets 0-1 (KIP-932): v1 lag (KIP-1226).

use crate::api::authorizer::Authorizer;
use crate::api::context::{Groups, Partitions, Shares};
use crate::network::request::Request;
use crate::shard::response::{ResponseSize, read};
use auth::acl::Operation;
use model::{ErrorCode, PartitionIndex, TopicId, TopicPartition};
use std::collections::BTreeMap;
use wire::WireError;
use wire::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, ShareOffsetsGroup,
    ShareOffsetsGroupResponse, ShareOffsetsPartition, ShareOffsetsTopicResponse,
};

pub(crate) async fn handle(
    groups: Groups<'_>,
    shares: Shares<'_>,
    partitions: Partitions<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<DescribeShareGroupOffsetsResponse, WireError> {
    let body = read::<DescribeShareGroupOffsetsRequest>(request)?;
    let mut response = DescribeShareGroupOffsetsResponse::default();
    let authorizer = groups.authorizer(request);
    for group in body.groups {
        let id = group.group_id.clone();
        let mut described = match authorizer.group(Operation::Describe, &id) {
            Ok(()) => describe(groups, shares, partitions, &authorizer, group, size).await?,
            Err(error) => Err(error),
        };
        if body.with_counts
            && let Ok(group) = &mut described
        {
            add_counts(shares, group).await;
        }
        response.groups.push(described.unwrap_or_else(|error| ShareOffsetsGroupResponse {
            group_id: id,
            error_code: error.code(),
            error_message: Some(error.meaning().to_owned()),
            ..Default::default()
        }));
    }
    Ok(response)
}

async fn add_counts(shares: Shares<'_>, group: &mut ShareOffsetsGroupResponse) {
    for ShareOffsetsTopicResponse { topic_id, partitions, .. } in &mut group.topics {
        for result in partitions.iter_mut().filter(|reported| reported.start_offset >= 0) {
            let partition = PartitionIndex(result.partition_index);
            let id = TopicPartition { topic_id: *topic_id, partition };
            if let Some((in_flight, counts)) = shares.counts(&group.group_id, id).await {
                result.in_flight = in_flight;
                (result.delivered, result.rejected) = (counts.delivered, counts.rejected);
            }
        }
    }
}

async fn describe(
    groups: Groups<'_>,
    shares: Shares<'_>,
    partitions: Partitions<'_>,
    authorizer: &Authorizer,
    ShareOffsetsGroup { group_id, topics }: ShareOffsetsGroup,
    size: &mut ResponseSize,
) -> Result<Result<ShareOffsetsGroupResponse, ErrorCode>, WireError> {
    let image = groups.image();
    let known = match shares.states_of(&group_id).await {
        Ok((known, _)) => known,
        Err(error) => return Ok(Err(error)),
    };
    // Explicitly requested topics are reported even if the group has no state for them.
    let wanted: Vec<(String, TopicId, Vec<i32>)> = match topics {
        Some(topics) => topics
            .into_iter()
            .map(|topic| {
                let id = image.topic(&topic.topic_name).map_or(TopicId::ZERO, |known| known.id);
                (topic.topic_name, id, topic.partitions)
            })
            .collect(),
        None => known
            .iter()
            .filter_map(|(id, all)| Some((image.by_id.get(id)?.name.to_string(), *id, all.clone())))
            .filter(|(name, ..)| authorizer.may_describe_topic(name))
            .collect(),
    };
    let known: BTreeMap<TopicId, Vec<i32>> = known.into_iter().collect();
    let mut shown = ShareOffsetsGroupResponse { group_id, ..Default::default() };
    for (topic_name, topic_id, indexes) in wanted {
        let may = authorizer.topic(Operation::Describe, &topic_name);
        let topic_id = may.map_or(TopicId::ZERO, |()| topic_id);
        size.add(40 + topic_name.len() + 40 * indexes.len()).await?;
        let mut results = Vec::new();
        for index in indexes {
            let place = image.by_id.get(&topic_id).and_then(|topic| topic.partition(index));
            let is_known = known.get(&topic_id).is_some_and(|known| known.contains(&index));
            // As in Kafka, a nonexistent partition gets no error, only an unknown offset.
            results.push(match place.filter(|_| is_known) {
                _ if may.is_err() => refused(index, may.unwrap_err()),
                Some(place) => offsets(shares, partitions, &shown.group_id, place).await,
                None => ShareOffsetsPartition { partition_index: index, ..Default::default() },
            });
        }
        shown.topics.push(ShareOffsetsTopicResponse { topic_name, topic_id, partitions: results });
    }
    Ok(Ok(shown))
}

fn refused(partition_index: i32, error: ErrorCode) -> ShareOffsetsPartition {
    ShareOffsetsPartition {
        partition_index,
        error_code: error.code(),
        error_message: Some(error.meaning().to_owned()),
        ..Default::default()
    }
}

async fn offsets(
    shares: Shares<'_>,
    partitions: Partitions<'_>,
    group: &str,
    place: TopicPartition,
) -> ShareOffsetsPartition {
    let index = place.partition.0;
    let state = match shares.read(group, place).await {
        Ok(state) => state,
        Err(error) => return refused(index, error),
    };
    let nothing = ShareOffsetsPartition { partition_index: index, ..Default::default() };
    let Some(state) = state.filter(|state| state.start_offset >= 0) else { return nothing };
    let lag = match partitions.high_watermark(place).await {
        Ok(end) if state.completed >= 0 => {
            let done = state.start_offset.saturating_add(i64::from(state.completed));
            end.saturating_sub(done).max(0)
        }
        _ => -1,
    };
    // As in Kafka, a state that no leader has written yet has epoch 0.
    let (start_offset, leader_epoch) = (state.start_offset, state.leader_epoch.max(0));
    ShareOffsetsPartition { start_offset, leader_epoch, lag, ..nothing }
}
