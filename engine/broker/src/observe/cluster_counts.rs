//! What a member of a cluster leads, and where copies are missing.

use metadata::image::{MetadataImage, PartitionImage};
use model::BrokerId;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicUsize, Ordering};

/// See the file's first line.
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
        for (name, about, value) in [
            ("led", "Partitions that this broker leads.", &self.led),
            ("under_replicated", "Of these: not all copies are in sync.", &self.under_replicated),
            (
                "under_min_in_sync",
                "Of these: too few copies are in sync for acks=all.",
                &self.under_min,
            ),
            (
                "with_unsynced_copies",
                "Of these: a copy in sync is Apache Kafka's, which counts with its page cache.",
                &self.unsynced_copies,
            ),
            ("leaderless", "Partitions with a copy here that nobody leads.", &self.leaderless),
        ] {
            let (name, value) = (format!("weir_partitions_{name}"), value.load(Ordering::Relaxed));
            let _ = writeln!(out, "# HELP {name} {about}\n# TYPE {name} gauge\n{name} {value}");
        }
        for (name, about, value) in [
            (
                "weir_refilled_bytes_total",
                "Bytes that had rotted here, and were taken from another replica.",
                &self.refilled_bytes,
            ),
            (
                "weir_given_up_records_total",
                "Committed records that were cut off here, because their leader lacks them.",
                &self.given_up_records,
            ),
        ] {
            let value = value.load(Ordering::Relaxed);
            let _ = writeln!(out, "# HELP {name} {about}\n# TYPE {name} counter\n{name} {value}");
        }
    }
}
