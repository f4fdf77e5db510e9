//! OffsetFetch 1-10: v2 null for all topics, v6 flexible, v7 require_stable, v8 several groups
//! (KIP-709), v9 member epochs, v10 topic ids.

use crate::api::authorizer::Authorizer;
use crate::api::context::Groups;
use crate::api::groups::offset_commit::TOPIC_IDS_SINCE;
use crate::metadata::named::{distinct_by, distinct_partitions};
use crate::network::request::Request;
use crate::shard::response::{Allowance, ResponseSize, read};
use auth::acl::Operation;
use model::{ErrorCode, TopicId};
use runtime::Slice;
use std::sync::Arc;
use wire::WireError;
use wire::messages::{
    OffsetFetchGroup, OffsetFetchGroupResponse, OffsetFetchPartitionResponse, OffsetFetchRequest,
    OffsetFetchResponse, OffsetFetchTopic, OffsetFetchTopicResponse,
};

/// The first version with a group-level error code. In earlier versions, every partition carries
/// the error.
const GROUP_ERROR_SINCE: i16 = 2;
/// The size of a group's entry in the response, without the group's ID and offsets.
const ENTRY_BYTES: usize = 60;

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<OffsetFetchResponse, WireError> {
    let body = read::<OffsetFetchRequest>(request)?;
    let authorizer = groups.authorizer(request);
    if request.version >= 8 {
        let by_id = request.version >= TOPIC_IDS_SINCE;
        let mut requested = distinct_by(body.groups, |group| &group.group_id).await;
        let unknown = requested.iter_mut().filter(|_| by_id).map(|it| name_topics(groups, it));
        let unknown = Vec::from_iter(unknown);
        let mut fetched = fetch(groups, &authorizer, requested, body.require_stable, size).await?;
        let image = groups.image();
        for (found, unknown) in fetched.iter_mut().zip(unknown) {
            for topic in &mut found.topics {
                topic.topic_id = image.topic(&topic.name).map_or(TopicId::ZERO, |known| known.id);
            }
            // A request for all topics omits those without an ID, which have been deleted.
            found.topics.retain(|topic| topic.topic_id != TopicId::ZERO);
            size.add(bytes_of(&unknown)).await?;
            if found.error_code == 0 {
                found.topics.extend(unknown);
            }
        }
        return Ok(OffsetFetchResponse { groups: fetched, ..Default::default() });
    }
    let topics = body.topics.clone();
    let group =
        OffsetFetchGroup { group_id: body.group_id, topics: body.topics, ..Default::default() };
    let mut found =
        fetch(groups, &authorizer, vec![group], body.require_stable, size).await?.remove(0);
    if found.error_code != 0 && request.version < GROUP_ERROR_SINCE {
        found.topics = refused(topics.unwrap_or_default(), found.error_code);
    }
    let response = OffsetFetchResponse {
        topics: found.topics,
        error_code: found.error_code,
        ..Default::default()
    };
    Ok(response)
}

/// Resolves topic IDs to names. Removes the unknown topics from `group`, and returns their error
/// responses.
fn name_topics(groups: Groups<'_>, group: &mut OffsetFetchGroup) -> Vec<OffsetFetchTopicResponse> {
    let (image, mut unknown) = (groups.image(), Vec::new());
    let Some(topics) = &mut group.topics else { return unknown };
    topics.retain_mut(|topic| match image.by_id.get(&topic.topic_id) {
        Some(known) => {
            topic.name = known.name.to_string();
            true
        }
        None => {
            let error = ErrorCode::UnknownTopicId.code();
            unknown.extend(refused(vec![topic.clone()], error));
            false
        }
    });
    unknown
}

/// The approximate size of a group's offsets in the response.
fn bytes_of(topics: &[OffsetFetchTopicResponse]) -> usize {
    let partition = |partition: &OffsetFetchPartitionResponse| {
        24 + partition.metadata.as_ref().map_or(0, String::len)
    };
    let topic = |topic: &OffsetFetchTopicResponse| {
        10 + topic.name.len() + topic.partitions.iter().map(partition).sum::<usize>()
    };
    topics.iter().map(topic).sum()
}

/// Removes duplicates and the topics that the principal may not describe from a group's request.
/// Returns the error responses of those topics.
async fn authorize(
    authorizer: &Authorizer,
    group: &mut OffsetFetchGroup,
) -> Result<Vec<OffsetFetchTopicResponse>, ErrorCode> {
    authorizer.group(Operation::Describe, &group.group_id)?;
    let Some(mut topics) = group.topics.take() else { return Ok(Vec::new()) };
    let hidden = authorizer.remove_denied(&mut topics, |authorizer, topic| {
        authorizer.topic(Operation::Describe, &topic.name)
    });
    let topics = topics.into_iter().map(|topic| (topic.name, topic.partition_indexes));
    let topic = |(name, partition_indexes)| OffsetFetchTopic {
        name,
        partition_indexes,
        ..Default::default()
    };
    group.topics =
        Some(distinct_partitions(topics.collect()).await.into_iter().map(topic).collect());
    Ok(hidden.into_iter().flat_map(|(topic, error)| refused(vec![topic], error.code())).collect())
}

async fn fetch(
    groups: Groups<'_>,
    authorizer: &Authorizer,
    mut requested: Vec<OffsetFetchGroup>,
    require_stable: bool,
    size: &mut ResponseSize,
) -> Result<Vec<OffsetFetchGroupResponse>, WireError> {
    let mut hidden = Vec::with_capacity(requested.len());
    for group in &mut requested {
        let refused = authorize(authorizer, group).await;
        size.add(ENTRY_BYTES + group.group_id.len() + refused.as_deref().map_or(0, bytes_of))
            .await?;
        hidden.push(refused);
    }
    let requested = Arc::new(requested);
    let look_up = async |allowance: Allowance| {
        let wanted = requested.iter().zip(&hidden).enumerate().map(|(index, (group, may))| {
            may.as_ref().map(|_| (group.group_id.clone(), index)).map_err(|error| *error)
        });
        let requested = Arc::clone(&requested);
        let found = groups.step_each(wanted.collect(), move |_, coordinator, id, index: usize| {
            let group = &requested[index];
            coordinator.check_fetch(&id, group.member_id.as_deref(), group.member_epoch)?;
            let fetch = || coordinator.fetch(&id, group.topics.as_deref(), require_stable);
            allowance.spend(fetch, |topics| bytes_of(topics))
        });
        found.await
    };
    let found = size.add_built(look_up).await?;
    let (mut responses, mut slice) = (Vec::with_capacity(found.len()), Slice::begin());
    for ((group, found), hidden) in requested.iter().zip(found).zip(hidden) {
        let group_id = group.group_id.clone();
        responses.push(match found {
            Ok(mut topics) => {
                // A request for all topics gets only those that the principal may describe.
                topics.retain(|topic| authorizer.may_describe_topic(&topic.name));
                topics.extend(hidden.into_iter().flatten());
                OffsetFetchGroupResponse { group_id, topics, error_code: 0 }
            }
            Err(error) => {
                OffsetFetchGroupResponse { group_id, topics: Vec::new(), error_code: error.code() }
            }
        });
        slice.yield_if_over().await;
    }
    Ok(responses)
}

fn refused(topics: Vec<OffsetFetchTopic>, error_code: i16) -> Vec<OffsetFetchTopicResponse> {
    let partition = |index: &i32| OffsetFetchPartitionResponse {
        partition_index: *index,
        metadata: Some(String::new()),
        error_code,
        ..Default::default()
    };
    let topic = |topic: OffsetFetchTopic| OffsetFetchTopicResponse {
        partitions: topic.partition_indexes.iter().map(partition).collect(),
        name: topic.name,
        topic_id: topic.topic_id,
    };
    topics.into_iter().map(topic).collect()
}
