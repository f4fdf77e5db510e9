//! Replication counters, and the state of a broker's contact with the active controller.

use crate::observe::metrics::{put_header, put_metric};
use metadata::image::{MetadataImage, NO_LEADER};
use model::BrokerId;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, AtomicUsize, Ordering::Relaxed};

/// What shard 0 and the replica fetchers report to the metrics thread.
#[derive(Default)]
pub(crate) struct ClusterCounts {
    /// The last heartbeat response said that the broker is not fenced.
    pub(crate) is_unfenced: AtomicBool,
    /// The broker has applied all metadata that was committed at this time; 0 before the first.
    pub(crate) metadata_as_of_ns: AtomicU64,
    /// The controller epoch of the last metadata record that the broker has applied.
    pub(crate) metadata_epoch: AtomicI32,
    /// All replicas of this broker were in their ISR at some time since it was last fenced.
    has_caught_up: AtomicBool,
    /// The number of this broker's replicas outside their ISR. It is updated only until the broker
    /// has caught up (`has_caught_up`).
    replicas_behind: AtomicUsize,
    isr_shrinks: AtomicUsize,
    isr_expands: AtomicUsize,
    pub(crate) refilled_bytes: AtomicUsize,
    pub(crate) given_up_records: AtomicUsize,
}

impl ClusterCounts {
    /// The number of this broker's replicas that have yet to join their ISR since its start or its
    /// last fencing. It is `None` once all have joined.
    pub(crate) fn catching_up(&self) -> Option<usize> {
        (!self.has_caught_up.load(Relaxed)).then(|| self.replicas_behind.load(Relaxed))
    }

    /// Tracks whether all replicas of this broker have joined their ISR since it was last fenced,
    /// which the endpoint `/insyncz` reports. A later lag does not count: under overload, it would
    /// take all brokers out of service at once. Nor does a partition without a leader, which no
    /// replica can fetch.
    fn follow_catch_up(&self, image: &MetadataImage, me: BrokerId) {
        let is_fenced = image.brokers.get(&me).is_none_or(|broker| broker.is_fenced);
        if is_fenced || !self.has_caught_up.load(Relaxed) {
            let partitions = image.by_id.values().flat_map(|topic| topic.partitions.iter());
            let own =
                partitions.filter(|one| one.leader != NO_LEADER && one.replicas.contains(&me));
            let behind = own.filter(|one| !one.in_sync.contains(&me)).count();
            self.replicas_behind.store(behind, Relaxed);
            self.has_caught_up.store(!is_fenced && behind == 0, Relaxed);
        }
    }

    /// Counts the ISR changes of the partitions that this broker leads in `after`.
    pub(crate) fn on_image(&self, before: &MetadataImage, after: &MetadataImage, me: BrokerId) {
        self.follow_catch_up(after, me);
        for (old, new) in after.changed_topics(before) {
            let Some((old, new)) = old.zip(new) else { continue };
            let changed = new.partitions.differences(&old.partitions);
            for (old, new) in changed.filter_map(|index| old.placed(index).zip(new.placed(index))) {
                // Before its first metadata, a broker has placeholders with a negative epoch.
                if new.leader == me && old.partition_epoch >= 0 {
                    let lacks = |of: &[BrokerId], any: &[BrokerId]| {
                        usize::from(any.iter().any(|replica| !of.contains(replica)))
                    };
                    self.isr_shrinks.fetch_add(lacks(&new.in_sync, &old.in_sync), Relaxed);
                    self.isr_expands.fetch_add(lacks(&old.in_sync, &new.in_sync), Relaxed);
                }
            }
        }
    }

    pub(crate) fn put(&self, out: &mut String) {
        let name = "weir_in_sync_changes_total";
        put_header(out, name);
        for (direction, count) in [("shrink", &self.isr_shrinks), ("expand", &self.isr_expands)] {
            let _ = writeln!(out, "{name}{{direction=\"{direction}\"}} {}", count.load(Relaxed));
        }
        put_metric(out, "weir_refilled_bytes_total", self.refilled_bytes.load(Relaxed));
        put_metric(out, "weir_given_up_records_total", self.given_up_records.load(Relaxed));
    }
}
