//! OffsetFetch 1-10: v2 null for all topics, v6 flexible, v7 require_stable, v8 several groups
//! (KIP-709), v9 member epochs, v10 topic ids.

use crate::api::authorizer::Authorizer;
use crate::api::context::Groups;
use crate::api::groups::offset_commit::TOPIC_IDS_SINCE;
use crate::metadata::named::{distinct, distinct_partitions};
use crate::network::request::Request;
use crate::shard::response::{ResponseSize, read};
use auth::acl::Operation;
use model::{ErrorCode, TopicId};
use std::collections::BTreeMap;
use wire::WireError;
use wire::messages::{
    OffsetFetchGroup, OffsetFetchGroupResponse, OffsetFetchPartitionResponse, OffsetFetchRequest,
    OffsetFetchResponse, OffsetFetchTopic, OffsetFetchTopicResponse,
};

/// The first version with a group-level error code. In earlier versions, every partition carries
/// the error.
const GROUP_ERROR_SINCE: i16 = 2;

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<OffsetFetchResponse, WireError> {
    let body = read::<OffsetFetchRequest>(request)?;
    let authorizer = groups.authorizer(request);
    if request.version >= 8 {
        let mut fetched = Vec::new();
        let order = distinct(body.groups.iter().map(|group| group.group_id.clone())).await;
        let mut by_id: BTreeMap<String, OffsetFetchGroup> = BTreeMap::new();
        for group in body.groups {
            by_id.entry(group.group_id.clone()).or_insert(group);
        }
        for mut group in order.iter().filter_map(|id| by_id.remove(id)) {
            let by_id = request.version >= TOPIC_IDS_SINCE;
            let unknown = if by_id { name_topics(groups, &mut group) } else { Vec::new() };
            let mut found = fetch(groups, &authorizer, group, body.require_stable).await;
            if by_id {
                let image = groups.image();
                for topic in &mut found.topics {
                    topic.topic_id =
                        image.topic(&topic.name).map_or(TopicId::ZERO, |known| known.id);
                }
                // A request for all topics omits those without an ID, which have been deleted.
                found.topics.retain(|topic| topic.topic_id != TopicId::ZERO);
                if found.error_code == 0 {
                    found.topics.extend(unknown);
                }
            }
            size.add(bytes_of(&found)).await?;
            fetched.push(found);
        }
        return Ok(OffsetFetchResponse { groups: fetched, ..Default::default() });
    }
    let topics = body.topics.clone();
    let group =
        OffsetFetchGroup { group_id: body.group_id, topics: body.topics, ..Default::default() };
    let mut found = fetch(groups, &authorizer, group, body.require_stable).await;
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
fn bytes_of(group: &OffsetFetchGroupResponse) -> usize {
    let partition = |partition: &OffsetFetchPartitionResponse| {
        24 + partition.metadata.as_ref().map_or(0, String::len)
    };
    let topic = |topic: &OffsetFetchTopicResponse| {
        10 + topic.name.len() + topic.partitions.iter().map(partition).sum::<usize>()
    };
    20 + group.group_id.len() + group.topics.iter().map(topic).sum::<usize>()
}

async fn fetch(
    groups: Groups<'_>,
    authorizer: &Authorizer,
    mut group: OffsetFetchGroup,
    require_stable: bool,
) -> OffsetFetchGroupResponse {
    let group_id = group.group_id.clone();
    if let Err(error) = authorizer.group(Operation::Describe, &group_id) {
        let error_code = error.code();
        return OffsetFetchGroupResponse { group_id, topics: Vec::new(), error_code };
    }
    let sees = |authorizer: &Authorizer, name: &str| authorizer.topic(Operation::Describe, name);
    let wants_all = group.topics.is_none();
    let topics = group.topics.get_or_insert_default();
    let hidden =
        authorizer.remove_denied(topics, |authorizer, topic| sees(authorizer, &topic.name));
    group.topics = group.topics.filter(|_| !wants_all);
    if let Some(topics) = group.topics {
        let topics = topics.into_iter().map(|topic| (topic.name, topic.partition_indexes));
        let topic = |(name, partition_indexes)| OffsetFetchTopic {
            name,
            partition_indexes,
            ..Default::default()
        };
        let once = distinct_partitions(topics.collect()).await;
        group.topics = Some(once.into_iter().map(topic).collect());
    }
    let found = groups
        .step(&group_id, move |_, coordinator, _| {
            let member_id = group.member_id.as_deref();
            coordinator.check_fetch(&group.group_id, member_id, group.member_epoch)?;
            Ok(coordinator.fetch(&group.group_id, group.topics.as_deref(), require_stable))
        })
        .await
        .flatten();
    match found {
        Ok(mut topics) => {
            // A request for all topics gets only those that the principal may describe.
            topics.retain(|topic| authorizer.may_describe_topic(&topic.name));
            for (topic, error) in hidden {
                topics.extend(refused(vec![topic], error.code()));
            }
            OffsetFetchGroupResponse { group_id, topics, error_code: 0 }
        }
        Err(error) => {
            OffsetFetchGroupResponse { group_id, topics: Vec::new(), error_code: error.code() }
        }
    }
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
