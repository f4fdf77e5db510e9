//! DescribeShareGroupOffsets 0-1 (KIP-932): v1 lag (KIP-1226).

use crate::api::authorizer::Authorizer;
use crate::api::context::{Groups, Partitions, Shares, StatesOfGroup};
use crate::network::request::Request;
use crate::shard::response::{Allowance, ResponseSize, read};
use auth::acl::Operation;
use metadata::image::MetadataImage;
use model::{ErrorCode, TopicId, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;
use wire::WireError;
use wire::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, ShareOffsetsGroup,
    ShareOffsetsGroupResponse, ShareOffsetsPartition, ShareOffsetsTopicResponse,
};

/// A group's share partition, and its entry in the response.
type Entry<'a> = (Arc<str>, TopicPartition, &'a mut ShareOffsetsPartition);

pub(crate) async fn handle(
    groups: Groups<'_>,
    shares: Shares<'_>,
    partitions: Partitions<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<DescribeShareGroupOffsetsResponse, WireError> {
    let body = read::<DescribeShareGroupOffsetsRequest>(request)?;
    let (authorizer, image, mut wanted) = (groups.authorizer(request), groups.image(), Vec::new());
    for ShareOffsetsGroup { group_id, .. } in &body.groups {
        size.add(40 + group_id.len()).await?;
        wanted
            .push(authorizer.group(Operation::Describe, group_id).map(|()| (group_id.clone(), ())));
    }
    let list_states = async |allowance: Allowance| {
        let found = groups.step_each(wanted.clone(), move |_, coordinator, id, ()| {
            let states = || coordinator.share_states_of(&id).map(|(states, _)| states);
            let bytes_of = |states: &Option<StatesOfGroup>| {
                states.iter().flatten().map(|(_, indexes)| 4 * indexes.len()).sum()
            };
            allowance.spend(states, bytes_of)?.ok_or(ErrorCode::GroupIdNotFound)
        });
        found.await
    };
    let (mut response, mut with_state) = (DescribeShareGroupOffsetsResponse::default(), Vec::new());
    for (group, states) in body.groups.into_iter().zip(size.add_built(list_states).await?) {
        response.groups.push(match states {
            Ok(states) => {
                outline(&image, &authorizer, group, states, &mut with_state, size).await?
            }
            Err(error) => ShareOffsetsGroupResponse {
                group_id: group.group_id,
                error_code: error.code(),
                error_message: Some(error.meaning().to_owned()),
                ..Default::default()
            },
        });
    }
    let all = response.groups.iter_mut().flat_map(|group| {
        let id = Arc::<str>::from(group.group_id.as_str());
        group
            .topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
            .map(move |it| (Arc::clone(&id), it))
    });
    let entries = all.zip(with_state).filter_map(|((group, entry), id)| Some((group, id?, entry)));
    let entries = add_offsets(shares, partitions, entries.collect()).await;
    if body.with_counts {
        add_counts(shares, entries).await;
    }
    Ok(response)
}

/// Creates a group's entry without any offsets. For each of its partitions, it appends the
/// partition's ID to `with_state` if the group has state there, and otherwise `None`.
async fn outline(
    image: &MetadataImage,
    authorizer: &Authorizer,
    ShareOffsetsGroup { group_id, topics }: ShareOffsetsGroup,
    known: StatesOfGroup,
    with_state: &mut Vec<Option<TopicPartition>>,
    size: &mut ResponseSize,
) -> Result<ShareOffsetsGroupResponse, WireError> {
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
        let (topic, known) = (image.by_id.get(&topic_id), known.get(&topic_id));
        with_state.extend(indexes.iter().map(|index| {
            known?.binary_search(index).ok()?;
            topic?.partition(*index)
        }));
        // As in Kafka, a nonexistent partition gets no error, only an unknown offset.
        let partitions = indexes.into_iter().map(|partition_index| match may {
            Ok(()) => ShareOffsetsPartition { partition_index, ..Default::default() },
            Err(error) => refused(partition_index, error),
        });
        let partitions = partitions.collect();
        shown.topics.push(ShareOffsetsTopicResponse { topic_name, topic_id, partitions });
    }
    Ok(shown)
}

fn refused(partition_index: i32, error: ErrorCode) -> ShareOffsetsPartition {
    ShareOffsetsPartition {
        partition_index,
        error_code: error.code(),
        error_message: Some(error.meaning().to_owned()),
        ..Default::default()
    }
}

/// Fills in the start offsets and the lags. Returns the entries that have a start offset.
async fn add_offsets<'a>(
    shares: Shares<'_>,
    partitions: Partitions<'_>,
    entries: Vec<Entry<'a>>,
) -> Vec<Entry<'a>> {
    let keys = entries.iter().map(|(group, id, _)| Shares::key(group, id.topic_id, id.partition.0));
    let states = shares.summaries(keys).await;
    let ends = partitions.high_watermarks(entries.iter().map(|(_, id, _)| *id).collect()).await;
    let mut started = Vec::new();
    for ((group, id, entry), state) in entries.into_iter().zip(states) {
        match state.map(|state| state.filter(|state| state.start_offset >= 0)) {
            Ok(Some(state)) => {
                entry.lag = match ends[&id] {
                    Ok(end) if state.completed >= 0 => {
                        let done = state.start_offset.saturating_add(i64::from(state.completed));
                        end.saturating_sub(done).max(0)
                    }
                    _ => -1,
                };
                // As in Kafka, a state that no leader has written yet has epoch 0.
                (entry.start_offset, entry.leader_epoch) =
                    (state.start_offset, state.leader_epoch.max(0));
                started.push((group, id, entry));
            }
            Ok(None) => {}
            Err(error) => *entry = refused(id.partition.0, error),
        }
    }
    started
}

async fn add_counts(shares: Shares<'_>, entries: Vec<Entry<'_>>) {
    let wanted = entries.iter().map(|(group, id, _)| Ok((*id, Arc::clone(group))));
    let counts = shares.counts(wanted.collect()).await;
    for ((.., entry), counts) in entries.into_iter().zip(counts) {
        if let Ok((in_flight, counts)) = counts {
            entry.in_flight = in_flight;
            (entry.delivered, entry.rejected) = (counts.delivered, counts.rejected);
        }
    }
}
