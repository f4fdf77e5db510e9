//! Metadata 0-13: v1 controller and null for all, v4 auto-create flag, v7 leader epochs, v10 topic
//! ids, v12 lookup by id, v13 top-level error.

use crate::api::authorizer::{Authorizer, if_asked};
use crate::api::context::Topics;
use crate::api::request_log::admin_change;
use crate::metadata::named::each_once;
use crate::network::request::Request;
use crate::shard::advertised_brokers::AdvertisedBroker;
use crate::shard::node::Node;
use crate::shard::response::{ResponseSize, read};
use auth::acl::Operation;
use config::logging::event;
use metadata::changes::NewTopic;
use metadata::effective_config::SettingValues;
use metadata::image::{MetadataImage, NOBODY, PartitionImage, TopicImage};
use metadata::topic_settings::is_internal;
use model::limits::PARTITIONS_PER_REQUEST_MAX;
use model::{ErrorCode, PartitionIndex, TopicId, TopicName, TopicPartition, ids};
use std::sync::Arc;
use wire::WireError;
use wire::messages::{
    MetadataBroker, MetadataPartition, MetadataRequest, MetadataRequestTopic, MetadataResponse,
    MetadataTopic,
};

/// From here on a topic may be named by its id.
const BY_ID_SINCE: i16 = 12;

pub(crate) async fn handle(
    topics: Topics<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<MetadataResponse, WireError> {
    let asked = read::<MetadataRequest>(request)?;
    let (node, authorizer) = (topics.node(), topics.authorizer(request));
    let may_see = |name: &str| authorizer.topic(Operation::Describe, name);
    // Version 0 has no null: an empty list asks for all.
    let named = asked.topics.filter(|topics| request.version > 0 || !topics.is_empty());
    let mut found = match named {
        None => all(node, &topics.image(), &authorizer, size).await?,
        Some(named) if request.version < BY_ID_SINCE && named.iter().any(names_by_id) => {
            named.into_iter().map(refused).collect()
        }
        // As soon as one has an id, ids count alone: Java's admin sends an empty name beside it.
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
            let names = each_once(named.into_iter().map(|topic| topic.name)).await;
            let creates = asked.allow_auto_topic_creation && node.config.auto_create_topics;
            by_name_or_made(topics, request, &authorizer, names, creates, size).await?
        }
    };
    for topic in &mut found {
        // Also of one that is not there, if whoever asks might see it.
        let is_named = topic.error_code != ErrorCode::InvalidRequest.code();
        let name =
            topic.name.as_deref().filter(|name| is_named && authorizer.may_describe_topic(name));
        if let Some(name) = name {
            topic.topic_authorized_operations =
                if_asked(asked.include_topic_authorized_operations, || authorizer.to_topic(name));
        }
        if request.version < BY_ID_SINCE {
            // Only from there on may a topic be without name.
            topic.name.get_or_insert_default();
        }
    }
    let broker = |told: AdvertisedBroker<'_>| MetadataBroker {
        node_id: told.id,
        host: told.host.to_owned(),
        port: i32::from(told.port),
        rack: told.rack.map(str::to_owned),
    };
    let image = topics.image();
    let there = node.advertised_brokers(request, &image).filter(|told| !told.is_fenced);
    let mut brokers: Vec<MetadataBroker> = there.map(broker).collect();
    // Never none, as when all have just started: librdkafka would drop all brokers that it knows, for good (its issue 5301).
    if brokers.is_empty() {
        brokers.push(broker(node.told(request, 0)));
    }
    Ok(MetadataResponse {
        brokers,
        cluster_id: Some(node.cluster_id().to_owned()),
        controller_id: node.id().0,
        topics: found,
        cluster_authorized_operations: if_asked(
            asked.include_cluster_authorized_operations,
            || authorizer.to_cluster(),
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
    // Who may not see one is not told of it.
    let seen = |topic: &&Arc<TopicImage>| authorizer.may_describe_topic(&topic.name);
    for topic in image.by_name.values().filter(seen) {
        found.push(describe(node, image, topic, size).await?);
    }
    Ok(found)
}

/// Those of these names; what is not there is made first, if that is wanted.
async fn by_name_or_made(
    topics: Topics<'_>,
    request: &Request,
    authorizer: &Authorizer,
    mut names: Vec<Option<String>>,
    creates: bool,
    size: &mut ResponseSize,
) -> Result<Vec<MetadataTopic>, WireError> {
    let image = topics.image();
    let refused = authorizer.take_out(&mut names, |authorizer, name| {
        let Some(name) = name else { return Ok(()) };
        authorizer.topic(Operation::Describe, name)?;
        let is_new = creates && image.topic(name).is_none();
        if is_new { authorizer.create_topic(name) } else { Ok(()) }
    });
    if creates {
        create_missing(topics, request, &names).await;
    }
    let mut found = by_name(topics.node(), &topics.image(), names, size).await?;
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
    for id in each_once(ids).await {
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

/// Makes those of these topics that are not there; who asks for more at once than can be made asks again.
async fn create_missing(topics: Topics<'_>, request: &Request, names: &[Option<String>]) {
    let (node, image) = (topics.node(), topics.image());
    let new = |name: &String| {
        // Internal topics are made by what uses them.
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

/// Whether a topic is named by its id, or by nothing.
fn names_by_id(topic: &MetadataRequestTopic) -> bool {
    topic.name.is_none() || topic.topic_id != TopicId::ZERO
}

/// What a partition takes in the answer, in the version in which it takes most.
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
        let has_leader = placed.leader != NOBODY;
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
