//! What a node that was alone brings into the cluster that begins with it: its topics, as they are on its disks.

use crate::coordinators::transactions::last_coordinator_epoch;
use crate::shard::producer_ids::first_of;
use crate::shard::shard::Shard;
use metadata::alterations::{RESOURCE_GROUP, RESOURCE_TOPIC};
use metadata::image::NOBODY;
use metadata::topic_settings::TRANSACTIONS_TOPIC;
use model::{LeaderEpoch, Topic};
use std::collections::BTreeMap;
use std::rc::Rc;
use storage::directory::catalog::Catalog;
use wire::metadata_records::{
    ConfigRecord, MetadataRecord, PartitionRecord, ProducerIdsRecord, TopicRecord, UNASSIGNED,
};

fn set_on(
    resource_type: i8,
    name: &str,
    settings: &BTreeMap<String, String>,
) -> impl Iterator<Item = MetadataRecord> {
    settings.iter().map(move |(setting, value)| {
        MetadataRecord::ConfigRecord(ConfigRecord {
            resource_type,
            resource_name: name.to_owned(),
            name: setting.clone(),
            value: Some(value.clone()),
        })
    })
}

/// The records that say so.
pub(crate) async fn records_of(shard: &Rc<Shard>, catalog: &Catalog) -> Vec<MetadataRecord> {
    let (me, begun_in) = (shard.node.id().0, shard.node.epoch);
    // Each is led in a later epoch than any that its log knows.
    let mut latest = begun_in;
    for to in 0..shard.mailbox.shards() {
        latest = latest.max(shard.call(to, |shard| async move { shard.latest_epoch() }).await);
    }
    // In a cluster the epoch of a coordinator is the leader's: with a smaller one than before its markers would be a zombie's.
    let epoch_of = |topic: &Topic| match &*topic.name {
        TRANSACTIONS_TOPIC => latest.0.max(last_coordinator_epoch(latest)),
        _ => latest.0,
    };
    let partition = |topic: &Topic, partition_id| {
        MetadataRecord::PartitionRecord(PartitionRecord {
            partition_id,
            topic_id: topic.id,
            replicas: vec![me],
            isr: vec![me],
            // Nobody before its broker is registered.
            leader: NOBODY.0,
            leader_epoch: epoch_of(topic),
            partition_epoch: 0,
            // Its broker tells it soon.
            directories: vec![UNASSIGNED],
            ..Default::default()
        })
    };
    let mut records = Vec::new();
    for topic in &catalog.topics {
        let name = topic.name.to_string();
        records.push(MetadataRecord::TopicRecord(TopicRecord { name, topic_id: topic.id }));
        records.extend((0..topic.partitions).map(|index| partition(topic, index)));
        records.extend(set_on(RESOURCE_TOPIC, &topic.name, &topic.settings));
    }
    for (group, settings) in &catalog.groups {
        records.extend(set_on(RESOURCE_GROUP, group, settings));
    }
    let secured = catalog.secured.iter().filter_map(|record| MetadataRecord::decode(record).ok());
    records.extend(secured);
    // All that it has given out so far are below those of the next start.
    records.push(MetadataRecord::ProducerIdsRecord(ProducerIdsRecord {
        broker_id: me,
        broker_epoch: -1,
        next_producer_id: first_of(LeaderEpoch(begun_in.0 + 1)),
    }));
    records
}
