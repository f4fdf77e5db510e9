//! Converts between a standalone broker's catalog and the metadata records of the controller.

use metadata::alterations::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use metadata::changes::Refusal;
use metadata::standalone::{StoredRecords, apply_config, config_records};
use model::{ErrorCode, Topic, TopicId, TopicName};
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
        R::ConfigRecord(config) => config.resource_type != RESOURCE_BROKER,
        _ => matches!(record, R::TopicRecord(_) | R::PartitionRecord(_) | R::RemoveTopicRecord(_)),
    }
}

/// The topics that the records create, if they change nothing else.
pub(super) fn only_new_topics(records: &[R]) -> Option<Vec<Topic>> {
    let is_of_topic = |record: &R| match record {
        R::ConfigRecord(config) => config.resource_type == RESOURCE_TOPIC,
        _ => matches!(record, R::TopicRecord(_) | R::PartitionRecord(_)),
    };
    let mut created = Catalog::default();
    records.iter().all(is_of_topic).then(|| apply_to_sections(&mut created, records))??;
    Some(created.topics)
}

/// Applies the controller's records. Those about leaders and feature levels change nothing, because
/// a standalone broker leads every partition and has fixed levels.
pub(super) fn apply(catalog: &mut Catalog, records: &[R]) -> Result<(), Refusal> {
    let invalid = |why| (ErrorCode::UnknownServerError, why);
    apply_to_sections(catalog, records)
        .ok_or_else(|| invalid("the catalog lacks a changed topic".to_owned()))?;
    let mut others = records.iter().filter(|record| !is_of_topic_or_group(record)).peekable();
    if others.peek().is_some() {
        let mut stored = StoredRecords::decode(&catalog.secured).map_err(invalid)?;
        others.try_for_each(|record| stored.apply(record)).map_err(invalid)?;
        catalog.secured = stored.encode().into();
    }
    Ok(())
}

/// Returns `None` if a record refers to a topic that the catalog does not have.
fn apply_to_sections(catalog: &mut Catalog, records: &[R]) -> Option<()> {
    let Catalog { topics, groups, .. } = catalog;
    let mut by_id: BTreeMap<TopicId, usize> = topics.iter().map(|one| one.id).zip(0..).collect();
    let mut by_name: BTreeMap<TopicName, usize> =
        topics.iter().map(|one| one.name.clone()).zip(0..).collect();
    for record in records {
        match record {
            R::TopicRecord(TopicRecord { name, topic_id }) => {
                let name = TopicName::new(name)?;
                by_id.insert(*topic_id, topics.len());
                by_name.insert(name.clone(), topics.len());
                topics.push(Topic {
                    id: *topic_id,
                    name,
                    partitions: 0,
                    settings: BTreeMap::new(),
                });
            }
            R::PartitionRecord(partition) => {
                let count = &mut topics[*by_id.get(&partition.topic_id)?].partitions;
                *count = (*count).max(partition.partition_id + 1);
            }
            R::RemoveTopicRecord(removed) => {
                by_id.remove(&removed.topic_id)?;
            }
            R::ConfigRecord(config) if config.resource_type == RESOURCE_TOPIC => {
                apply_config(&mut topics[*by_name.get(&*config.resource_name)?].settings, config);
            }
            R::ConfigRecord(config) if config.resource_type == RESOURCE_GROUP => {
                apply_config(groups.entry(config.resource_name.clone()).or_default(), config);
            }
            _ => {}
        }
    }
    topics.retain(|topic| by_id.contains_key(&topic.id));
    groups.retain(|_, settings| !settings.is_empty());
    Some(())
}
