//! Leadership and replication metrics of a broker in a KRaft cluster.

use crate::observe::metrics::put_metric;
use metadata::image::{MetadataImage, PartitionImage};
use model::BrokerId;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A node's replication metrics. The gauges are recomputed from each metadata image.
#[derive(Default)]
pub(crate) struct ClusterCounts {
    led: AtomicUsize,
    under_replicated: AtomicUsize,
    under_min: AtomicUsize,
    leaderless: AtomicUsize,
    unsynced_copies: AtomicUsize,
    pub(crate) refilled_bytes: AtomicUsize,
    pub(crate) given_up_records: AtomicUsize,
}

impl ClusterCounts {
    /// What the cluster's metadata says now.
    pub(crate) fn see(&self, image: &MetadataImage, me: BrokerId) {
        let topics = image.by_id.values();
        let all =
            topics.flat_map(|topic| topic.partitions.iter().map(|one| (topic.in_sync_min, one)));
        let all: Vec<(usize, &PartitionImage)> = all.collect();
        let count = |is_one: &dyn Fn(usize, &PartitionImage) -> bool| {
            all.iter().filter(|(min, one)| is_one(*min, one)).count()
        };
        let led = count(&|_, one| one.leader == me);
        let under_replicated =
            count(&|_, one| one.leader == me && one.in_sync.len() < one.replicas.len());
        let under_min =
            count(&|min, one| one.leader == me && one.in_sync.len() < min.min(one.replicas.len()));
        let leaderless = count(&|_, one| one.leader.0 < 0 && one.replicas.contains(&me));
        let syncs =
            |id: &BrokerId| image.brokers.get(id).is_some_and(|broker| broker.speaks_of_durable);
        let unsynced_copies = count(&|_, one| one.leader == me && !one.in_sync.iter().all(syncs));
        for (counter, value) in [
            (&self.unsynced_copies, unsynced_copies),
            (&self.led, led),
            (&self.under_replicated, under_replicated),
            (&self.under_min, under_min),
            (&self.leaderless, leaderless),
        ] {
            counter.store(value, Ordering::Relaxed);
        }
    }

    /// As Prometheus has them.
    pub(crate) fn put(&self, out: &mut String) {
        for (name, value) in [
            ("weir_partitions_led", &self.led),
            ("weir_partitions_under_replicated", &self.under_replicated),
            ("weir_partitions_under_min_in_sync", &self.under_min),
            ("weir_partitions_with_unsynced_copies", &self.unsynced_copies),
            ("weir_partitions_leaderless", &self.leaderless),
            ("weir_refilled_bytes_total", &self.refilled_bytes),
            ("weir_given_up_records_total", &self.given_up_records),
        ] {
            let value = value.load(Ordering::Relaxed);
            put_metric(out, name, value);
        }
    }
}
