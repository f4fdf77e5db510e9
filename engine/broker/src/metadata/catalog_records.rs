//! Converts between a standalone broker's catalog and the metadata records of the controller.

use metadata::alterations::{
    RESOURCE_BROKER, RESOURCE_CLIENT_METRICS, RESOURCE_GROUP, RESOURCE_TOPIC,
};
use metadata::image::MetadataImage;
use metadata::image_updates::Edits;
use metadata::standalone::{apply_config, config_records};
use model::{Topic, TopicId, TopicName};
use std::collections::BTreeMap;
use storage::directory::catalog::Catalog;
use wire::metadata_records::{MetadataRecord as R, PartitionRecord, TopicRecord, UNASSIGNED};

/// The records that describe a catalog whose partitions are all on the broker `replica`.
pub(crate) fn of(
    catalog: &Catalog,
    replica: i32,
    leader: i32,
    leader_epoch: impl Fn(&Topic) -> i32,
) -> impl Iterator<Item = R> {
    let topics = catalog.topics.iter().flat_map(move |topic| {
        let (topic_id, leader_epoch) = (topic.id, leader_epoch(topic));
        let partitions = (0..topic.partitions).map(move |partition_id| {
            R::PartitionRecord(PartitionRecord {
                partition_id,
                topic_id,
                replicas: vec![replica],
                isr: vec![replica],
                leader,
                leader_epoch,
                partition_epoch: 0,
                directories: vec![UNASSIGNED],
                ..Default::default()
            })
        });
        let first = R::TopicRecord(TopicRecord { name: topic.name.to_string(), topic_id });
        let configs = config_records(RESOURCE_TOPIC, &topic.name, &topic.settings);
        [first].into_iter().chain(partitions).chain(configs)
    });
    let groups =
        catalog.groups.iter().flat_map(|(id, set)| config_records(RESOURCE_GROUP, id, set));
    topics.chain(groups).chain(catalog.secured.iter().filter_map(|record| R::decode(record).ok()))
}

/// Whether a record belongs in the catalog's sections for topics and groups.
pub(super) fn is_of_topic_or_group(record: &R) -> bool {
    match record {
        R::ConfigRecord(config) => matches!(config.resource_type, RESOURCE_TOPIC | RESOURCE_GROUP),
        _ => matches!(record, R::TopicRecord(_) | R::PartitionRecord(_) | R::RemoveTopicRecord(_)),
    }
}

/// What the controller's records change of the topics and groups in an image. Returns `None` if one
/// refers to an unknown topic. Records about leaders change nothing, because a standalone broker
/// leads every partition.
pub(super) fn edits(image: &MetadataImage, records: &[R]) -> Option<Edits> {
    fn topic<'e>(
        edits: &'e mut Edits,
        image: &MetadataImage,
        id: TopicId,
    ) -> &'e mut Option<Topic> {
        edits.topics.entry(id).or_insert_with(|| image.by_id.get(&id).map(|known| known.stored()))
    }
    let (mut edits, mut created) = (Edits::default(), BTreeMap::new());
    for record in records {
        match record {
            R::TopicRecord(TopicRecord { name, topic_id }) => {
                created.insert(name, *topic_id);
                let (name, settings) = (TopicName::new(name)?, BTreeMap::new());
                edits.topics.insert(
                    *topic_id,
                    Some(Topic { id: *topic_id, name, partitions: 0, settings }),
                );
            }
            R::PartitionRecord(partition) => {
                let count = &mut topic(&mut edits, image, partition.topic_id).as_mut()?.partitions;
                *count = (*count).max(partition.partition_id + 1);
            }
            R::RemoveTopicRecord(removed) => {
                _ = topic(&mut edits, image, removed.topic_id).take()?
            }
            R::ConfigRecord(config) if config.resource_type == RESOURCE_TOPIC => {
                let name = &config.resource_name;
                let id = created.get(name).copied().or_else(|| Some(image.topic(name)?.id))?;
                apply_config(&mut topic(&mut edits, image, id).as_mut()?.settings, config);
            }
            R::ConfigRecord(config) if config.resource_type == RESOURCE_GROUP => {
                let known = || image.on_group(&config.resource_name).clone();
                apply_config(
                    edits.groups.entry(config.resource_name.clone()).or_insert_with(known),
                    config,
                );
            }
            _ => {}
        }
    }
    Some(edits)
}

/// Whether a record belongs in the catalog's section for ACLs, users, quotas and broker settings.
pub(super) fn is_stored_as_record(record: &R) -> bool {
    match record {
        R::ConfigRecord(config) => {
            matches!(config.resource_type, RESOURCE_BROKER | RESOURCE_CLIENT_METRICS)
        }
        R::AccessControlEntryRecord(_)
        | R::RemoveAccessControlEntryRecord(_)
        | R::ClientQuotaRecord(_)
        | R::UserScramCredentialRecord(_)
        | R::RemoveUserScramCredentialRecord(_) => true,
        _ => false,
    }
}
