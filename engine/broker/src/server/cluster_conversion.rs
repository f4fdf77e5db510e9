//! The first metadata records of a cluster that a standalone broker forms from its own catalog.

use crate::coordinators::transactions::last_coordinator_epoch;
use crate::metadata::catalog_records;
use crate::shard::producer_ids::first_of;
use crate::shard::shard::Shard;
use metadata::image::NO_LEADER;
use metadata::topic_settings::TRANSACTIONS_TOPIC;
use model::{LeaderEpoch, Topic};
use std::rc::Rc;
use storage::directory::catalog::Catalog;
use wire::metadata_records::{MetadataRecord, ProducerIdsRecord};

/// Converts the catalog. The partitions have no leader until their broker has registered.
pub(crate) async fn records_of(shard: &Rc<Shard>, catalog: &Catalog) -> Vec<MetadataRecord> {
    let (me, begun_in) = (shard.node.id().0, shard.node.epoch);
    // Each partition's next leader epoch must exceed every epoch in its log.
    let mut latest = begun_in;
    for to in 0..shard.mailbox.shards() {
        latest = latest.max(shard.call(to, |shard| async move { shard.latest_epoch() }).await);
    }
    // In a cluster the coordinator epoch is the leader epoch. If it were below an earlier
    // coordinator epoch, partitions would fence the markers.
    let epoch_of = |topic: &Topic| match &*topic.name {
        TRANSACTIONS_TOPIC => latest.0.max(last_coordinator_epoch(latest)),
        _ => latest.0,
    };
    let mut records: Vec<_> = catalog_records::of(catalog, me, NO_LEADER.0, epoch_of).collect();
    // All producer IDs that this broker has issued are below the range of its next start.
    records.push(MetadataRecord::ProducerIdsRecord(ProducerIdsRecord {
        broker_id: me,
        broker_epoch: -1,
        next_producer_id: first_of(LeaderEpoch(begun_in.0 + 1)),
    }));
    records
}
