//! Metadata 0-13: v1 controller and null for all, v4 auto-create flag, v7 leader epochs, v10 topic
//! ids, v12 lookup by id, v13 top-level error.

use crate::api::authorizer::{Authorizer, operations_if_requested};
use crate::api::context::Topics;
use crate::api::request_log::admin_change;
use crate::metadata::named::distinct;
use crate::network::request::Request;
use crate::shard::advertised_brokers::AdvertisedBroker;
use crate::shard::node::Node;
use crate::shard::response::{ResponseSize, read};
use auth::acl::Operation;
use config::logging::event;
use metadata::changes::NewTopic;
use metadata::effective_config::SettingValues;
use metadata::image::{MetadataImage, NO_LEADER, PartitionImage, TopicImage};
use metadata::topic_settings::is_internal;
use model::limits::PARTITIONS_PER_REQUEST_MAX;
use model::{ErrorCode, PartitionIndex, TopicId, TopicName, TopicPartition, ids};
use std::sync::Arc;
use wire::WireError;
use wire::messages::{
    MetadataBroker, MetadataPartition, MetadataRequest, MetadataRequestTopic, MetadataResponse,
    MetadataTopic,
};

/// The first version that can look up a topic by ID.
const BY_ID_SINCE: i16 = 12;
const LISTENER_NOT_FOUND_SINCE: i16 = 6;

pub(crate) async fn handle(
    topics: Topics<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<MetadataResponse, WireError> {
    let body = read::<MetadataRequest>(request)?;
    let (node, authorizer) = (topics.node(), topics.authorizer(request));
    let may_see = |name: &str| authorizer.topic(Operation::Describe, name);
    // Version 0 has no null, so an empty list requests all topics.
    let named = body.topics.filter(|topics| request.version > 0 || !topics.is_empty());
    let mut found = match named {
        None => all(node, &topics.image(), &authorizer, size).await?,
        Some(named) if request.version < BY_ID_SINCE && named.iter().any(names_by_id) => {
            named.into_iter().map(refused).collect()
        }
        // If any topic has an ID, all names are ignored. The Java admin client sends an empty name
        // with an ID.
        Some(named) if named.iter().any(|topic| topic.topic_id != TopicId::ZERO) => {
            let mut found = by_id(node, &topics.image(), named, size).await?;
            for topic in &mut found {
                if let Some(Err(error)) = topic.name.as_deref().map(may_see) {
                    *topic = unknown(None, topic.topic_id, error);
                }
            }
            found
        }
        Some(named) => {
            let names = distinct(named.into_iter().map(|topic| topic.name)).await;
            let creates = body.allow_auto_topic_creation && node.config.auto_create_topics;
            by_name_with_auto_create(topics, request, &authorizer, names, creates, size).await?
        }
    };
    for topic in &mut found {
        // An unknown topic also gets its authorized operations, if the principal may describe it.
        let is_named = topic.error_code != ErrorCode::InvalidRequest.code();
        let name =
            topic.name.as_deref().filter(|name| is_named && authorizer.may_describe_topic(name));
        if let Some(name) = name {
            topic.topic_authorized_operations =
                operations_if_requested(body.include_topic_authorized_operations, || {
                    authorizer.topic_operations(name)
                });
        }
        if request.version < BY_ID_SINCE {
            // The topic name is not nullable in earlier versions.
            topic.name.get_or_insert_default();
        }
    }
    hide_unreachable_replicas(node, request, &topics.image(), &mut found);
    Ok(MetadataResponse {
        brokers: brokers_of(node, request, &topics.image()),
        cluster_id: Some(node.cluster_id().to_owned()),
        controller_id: node.id().0,
        topics: found,
        cluster_authorized_operations: operations_if_requested(
            body.include_cluster_authorized_operations,
            || authorizer.cluster_operations(),
        ),
        ..Default::default()
    })
}

async fn all(
    node: &Node,
    image: &MetadataImage,
    authorizer: &Authorizer,
    size: &mut ResponseSize,
) -> Result<Vec<MetadataTopic>, WireError> {
    let mut found = Vec::new();
    // Topics that the principal may not describe are omitted.
    let seen = |topic: &&Arc<TopicImage>| authorizer.may_describe_topic(&topic.name);
    for topic in image.by_name.values().filter(seen) {
        found.push(describe(node, image, topic, size).await?);
    }
    Ok(found)
}

/// Describes topics by name. With `creates`, it first creates the missing ones.
async fn by_name_with_auto_create(
    topics: Topics<'_>,
    request: &Request,
    authorizer: &Authorizer,
    mut names: Vec<Option<String>>,
    creates: bool,
    size: &mut ResponseSize,
) -> Result<Vec<MetadataTopic>, WireError> {
    let image = topics.image();
    let refused = authorizer.remove_denied(&mut names, |authorizer, name| {
        let Some(name) = name else { return Ok(()) };
        authorizer.topic(Operation::Describe, name)?;
        let is_new = creates && image.topic(name).is_none();
        if is_new { authorizer.create_topic(name) } else { Ok(()) }
    });
    if creates {
        create_missing(topics, request, &names).await;
    }
    // In a cluster, the leader of a new topic may not know of it yet. As in Kafka, the creating
    // request therefore reports the topic as unknown, and the client backs off.
    let image = if image.has_peers() { image } else { topics.image() };
    let mut found = by_name(topics.node(), &image, names, size).await?;
    let refused = refused.into_iter();
    found.extend(refused.map(|(name, error)| unknown(name, TopicId::ZERO, error)));
    Ok(found)
}

async fn by_id(
    node: &Node,
    image: &MetadataImage,
    named: Vec<MetadataRequestTopic>,
    size: &mut ResponseSize,
) -> Result<Vec<MetadataTopic>, WireError> {
    let ids = named.iter().map(|topic| topic.topic_id).filter(|id| *id != TopicId::ZERO);
    let mut found = Vec::new();
    for id in distinct(ids).await {
        found.push(match image.by_id.get(&id) {
            Some(topic) => describe(node, image, topic, size).await?,
            None => unknown(None, id, ErrorCode::UnknownTopicId),
        });
    }
    Ok(found)
}

async fn by_name(
    node: &Node,
    image: &MetadataImage,
    names: Vec<Option<String>>,
    size: &mut ResponseSize,
) -> Result<Vec<MetadataTopic>, WireError> {
    let mut found = Vec::new();
    for name in names {
        if let Some(topic) = name.as_ref().and_then(|name| image.topic(name)) {
            found.push(describe(node, image, topic, size).await?);
            continue;
        }
        let error = match &name {
            Some(name) if ids::topic_name_is_valid(name) => ErrorCode::UnknownTopicOrPartition,
            Some(_) => ErrorCode::InvalidTopicException,
            None => ErrorCode::UnknownTopicId,
        };
        size.add(name.as_ref().map_or(0, String::len) + 40).await?;
        found.push(unknown(name, TopicId::ZERO, error));
    }
    Ok(found)
}

/// Auto-creates the missing topics, up to the partition limit of one request. The client's retry
/// creates the rest.
async fn create_missing(topics: Topics<'_>, request: &Request, names: &[Option<String>]) {
    let (node, image) = (topics.node(), topics.image());
    let new = |name: &String| {
        // Only the coordinators create internal topics.
        (image.topic(name).is_none() && !is_internal(name)).then_some(())?;
        Some(NewTopic {
            name: TopicName::new(name)?,
            partitions: node.config.num_partitions,
            settings: SettingValues::new(),
        })
    };
    let most = PARTITIONS_PER_REQUEST_MAX / i64::from(node.config.num_partitions);
    let missing = names.iter().flatten().filter_map(new).take((most as usize).max(1));
    let missing: Vec<_> = missing.collect();
    if !missing.is_empty() {
        drop(image);
        let names: Vec<_> = missing.iter().map(|new| new.name.clone()).collect();
        let results = names.into_iter().zip(topics.auto_create(missing, request).await);
        for (name, _) in results.filter(|(_, result)| result.is_ok()) {
            admin_change(
                request,
                event!("A client caused automatic topic creation.", topic = name),
            );
        }
    }
}

fn refused(topic: MetadataRequestTopic) -> MetadataTopic {
    unknown(Some(topic.name.unwrap_or_default()), topic.topic_id, ErrorCode::InvalidRequest)
}

/// Whether a topic entry has an ID or lacks a name.
fn names_by_id(topic: &MetadataRequestTopic) -> bool {
    topic.name.is_none() || topic.topic_id != TopicId::ZERO
}

/// The estimated size of a partition in the largest response version.
const PARTITION_BYTES: usize = 34;

async fn describe(
    node: &Node,
    image: &MetadataImage,
    topic: &TopicImage,
    size: &mut ResponseSize,
) -> Result<MetadataTopic, WireError> {
    size.add(topic.partitions.len() * PARTITION_BYTES + topic.name.len() + 40).await?;
    let partition = |(index, placed): (usize, &PartitionImage)| {
        let id = TopicPartition { topic_id: topic.id, partition: PartitionIndex(index as i32) };
        let has_leader = placed.leader != NO_LEADER;
        let error = if has_leader { ErrorCode::None } else { ErrorCode::LeaderNotAvailable };
        MetadataPartition {
            error_code: error.code(),
            partition_index: index as i32,
            leader_id: node.advertised_id_of(id, placed.leader),
            leader_epoch: Some(placed.leader_epoch),
            replica_nodes: node.advertised_ids(id, &placed.replicas),
            isr_nodes: node.advertised_ids(id, &placed.in_sync),
            offline_replicas: image.offline(placed),
        }
    };
    Ok(MetadataTopic {
        name: Some(topic.name.to_string()),
        topic_id: topic.id,
        is_internal: topic.is_internal(),
        partitions: topic.partitions.iter().enumerate().map(partition).collect(),
        ..Default::default()
    })
}

fn unknown(name: Option<String>, topic_id: TopicId, error: ErrorCode) -> MetadataTopic {
    MetadataTopic { error_code: error.code(), name, topic_id, ..Default::default() }
}

fn brokers_of(node: &Node, request: &Request, image: &MetadataImage) -> Vec<MetadataBroker> {
    let broker = |advertised: AdvertisedBroker<'_>| MetadataBroker {
        node_id: advertised.id,
        host: advertised.host.to_owned(),
        port: i32::from(advertised.port),
        rack: advertised.rack.map(str::to_owned),
    };
    let there = node.advertised_brokers(request, image).filter(|advertised| !advertised.is_fenced);
    let mut brokers: Vec<MetadataBroker> = there.map(broker).collect();
    // The list must never be empty, as it would be just after a cluster restart. librdkafka would
    // permanently drop all known brokers (librdkafka issue 5301).
    if brokers.is_empty() {
        brokers.push(broker(node.advertised_shard(request, 0)));
    }
    brokers
}

/// Reports the replicas on brokers that lack the request's listener as offline, and their
/// partitions as leaderless.
fn hide_unreachable_replicas(
    node: &Node,
    request: &Request,
    image: &MetadataImage,
    topics: &mut [MetadataTopic],
) {
    let unreachable = node.brokers_without_listener(request, image);
    if unreachable.is_empty() {
        return;
    }
    let error = match request.version >= LISTENER_NOT_FOUND_SINCE {
        true => ErrorCode::ListenerNotFound,
        false => ErrorCode::LeaderNotAvailable,
    };
    for partition in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        let is_offline =
            |id: &i32| unreachable.contains(id) || partition.offline_replicas.contains(id);
        partition.offline_replicas =
            partition.replica_nodes.iter().copied().filter(is_offline).collect();
        if unreachable.contains(&partition.leader_id) {
            (partition.leader_id, partition.error_code) = (NO_LEADER.0, error.code());
        }
    }
}
