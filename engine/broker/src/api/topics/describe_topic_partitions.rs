//! DescribeTopicPartitions 0 (KIP-966): describes topics in name order, in pages with a limited
//! number of partitions.

use crate::api::authorizer::Authorizer;
use crate::api::context::Topics;
use crate::network::request::Request;
use crate::shard::node::Node;
use crate::shard::response::read;
use auth::acl::Operation;
use metadata::image::{MetadataImage, NO_LEADER, PartitionImage};
use model::{ErrorCode, TopicPartition, ids};
use std::collections::BTreeSet;
use wire::WireError;
use wire::messages::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicPartitionsCursor,
    TopicPartitionsPartition, TopicPartitionsTopicResponse,
};

pub(crate) async fn handle(
    topics: Topics<'_>,
    request: &Request,
) -> Result<DescribeTopicPartitionsResponse, WireError> {
    let body = read::<DescribeTopicPartitionsRequest>(request)?;
    let (node, image, authorizer) = (topics.node(), topics.image(), topics.authorizer(request));
    let mut names: BTreeSet<&str> = body.topics.iter().map(|topic| topic.name.as_str()).collect();
    if names.is_empty() {
        let all = image.by_name.keys().map(|name| &**name);
        names = all.filter(|name| authorizer.may_describe_topic(name)).collect();
    }
    let is_invalid = |cursor: &TopicPartitionsCursor| {
        cursor.partition_index < 0
            || !body.topics.is_empty() && !names.contains(&*cursor.topic_name)
    };
    if body.cursor.as_ref().is_some_and(is_invalid) {
        let refused = |name: &str| bare_topic(&authorizer, name, ErrorCode::InvalidRequest);
        let topics = body.topics.iter().map(|topic| refused(&topic.name)).collect();
        let response = DescribeTopicPartitionsResponse { topics, ..Default::default() };
        return Ok(response);
    }
    let from = body.cursor.as_ref().map(|c| (c.topic_name.as_str(), c.partition_index.max(0)));
    let mut left =
        body.response_partition_limit.clamp(1, topics.node().config.described_partitions_max);
    let unreachable = node.brokers_without_listener(request, &image);
    let mut response = DescribeTopicPartitionsResponse::default();
    names.retain(|name| from.is_none_or(|(first, _)| *name >= first));
    // As in Kafka, each page reports every denied topic that is left, and no cursor points to one.
    let denied = remove_denied(&authorizer, &mut names);
    for name in names {
        let cursor = |partition_index| {
            Some(TopicPartitionsCursor { topic_name: name.to_owned(), partition_index })
        };
        if left == 0 {
            response.next_cursor = cursor(0);
            break;
        }
        let absent = match ids::topic_name_is_valid(name) {
            true => ErrorCode::UnknownTopicOrPartition,
            false => ErrorCode::InvalidTopicException,
        };
        let Some(topic) = image.topic(name) else {
            response.topics.push(bare_topic(&authorizer, name, absent));
            continue;
        };
        let mut shown = bare_topic(&authorizer, name, ErrorCode::None);
        (shown.topic_id, shown.is_internal) = (topic.id, topic.is_internal());
        let first = from.filter(|(first, _)| *first == name).map_or(0, |(_, index)| index);
        let last = topic.count().min(first.saturating_add(left));
        let partition = |index| {
            Some(describe_partition(
                node,
                &image,
                topic.partition(index)?,
                topic.placed(index)?,
                &unreachable,
            ))
        };
        shown.partitions = (first..last).filter_map(partition).collect();
        left -= shown.partitions.len() as i32;
        response.topics.push(shown);
        if last < topic.count() {
            response.next_cursor = cursor(last);
            break;
        }
    }
    response.topics.extend(denied);
    Ok(response)
}

/// Removes the topics that the client may not describe, and returns their entries.
fn remove_denied(
    authorizer: &Authorizer,
    names: &mut BTreeSet<&str>,
) -> Vec<TopicPartitionsTopicResponse> {
    let mut denied = Vec::new();
    names.retain(|name| {
        let may = authorizer.topic(Operation::Describe, name);
        denied.extend(may.err().map(|error| bare_topic(authorizer, name, error)));
        may.is_ok()
    });
    denied
}

/// A topic entry with only its name, error code and authorized operations.
fn bare_topic(
    authorizer: &Authorizer,
    name: &str,
    error: ErrorCode,
) -> TopicPartitionsTopicResponse {
    let mut unknown = TopicPartitionsTopicResponse {
        error_code: error.code(),
        name: Some(name.to_owned()),
        ..Default::default()
    };
    if authorizer.may_describe_topic(name) && error != ErrorCode::InvalidRequest {
        unknown.topic_authorized_operations = authorizer.topic_operations(name);
    }
    unknown
}

/// Describes a partition. The brokers in `unreachable` lack the client's listener.
fn describe_partition(
    node: &Node,
    image: &MetadataImage,
    id: TopicPartition,
    placed: &PartitionImage,
    unreachable: &[i32],
) -> TopicPartitionsPartition {
    let leader = if unreachable.contains(&placed.leader.0) { NO_LEADER } else { placed.leader };
    let offline = image.offline(placed);
    let is_offline = |id: &i32| offline.contains(id) || unreachable.contains(id);
    TopicPartitionsPartition {
        partition_index: id.partition.0,
        leader_id: node.advertised_id_of(id, leader),
        leader_epoch: Some(placed.leader_epoch),
        replica_nodes: node.advertised_ids(id, &placed.replicas),
        isr_nodes: node.advertised_ids(id, &placed.in_sync),
        eligible_leader_replicas: Some(node.advertised_ids(id, &placed.eligible)),
        last_known_elr: Some(node.advertised_ids(id, &placed.last_eligible)),
        offline_replicas: placed.replicas.iter().map(|id| id.0).filter(is_offline).collect(),
        ..Default::default()
    }
}
