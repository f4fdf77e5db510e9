//! Offsets committed in open transactions. They take effect when their transaction commits
//! (KIP-447).

use crate::offsets::Offsets;
use crate::records::OffsetCommitValue;
use model::ProducerId;
use std::collections::{BTreeMap, BTreeSet};

/// A group's pending transactional offsets, by producer and partition. The `u64` is the sequence
/// number of the commit, which keeps an older commit from overwriting a newer one.
#[derive(Debug, Default)]
pub(crate) struct PendingOffsets {
    by_producer: BTreeMap<ProducerId, BTreeMap<(String, i32), (u64, OffsetCommitValue)>>,
}

impl PendingOffsets {
    /// The pending offsets of all open transactions.
    pub(crate) fn values(&self) -> impl Iterator<Item = (&(String, i32), &OffsetCommitValue)> {
        self.by_producer.values().flatten().map(|(place, (_, value))| (place, value))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_producer.is_empty()
    }

    /// Whether an open transaction has a pending offset for this partition.
    pub(crate) fn has(&self, topic: &str, partition: i32) -> bool {
        let key = (topic.to_owned(), partition);
        self.by_producer.values().any(|offsets| offsets.contains_key(&key))
    }

    /// Discards the partition's pending offsets with a sequence number below `order`, because a
    /// later commit or deletion supersedes them.
    pub(crate) fn discard_before(&mut self, topic: &str, partition: i32, order: u64) {
        if self.by_producer.is_empty() {
            return;
        }
        let key = (topic.to_owned(), partition);
        self.by_producer.retain(|_, offsets| {
            if offsets.get(&key).is_some_and(|(at, _)| *at < order) {
                offsets.remove(&key);
            }
            !offsets.is_empty()
        });
    }

    /// The partitions that have a pending offset.
    pub(crate) fn partitions(&self) -> BTreeSet<(String, i32)> {
        self.by_producer.values().flat_map(|offsets| offsets.keys().cloned()).collect()
    }

    pub(crate) fn set(
        &mut self,
        id: ProducerId,
        key: (String, i32),
        order: u64,
        value: OffsetCommitValue,
    ) {
        let value = OffsetCommitValue { is_transactional: true, ..value };
        self.by_producer.entry(id).or_default().insert(key, (order, value));
    }

    /// Completes a producer's transaction. A commit moves its pending offsets to `offsets`, and an
    /// abort discards them.
    pub(crate) fn end(&mut self, id: ProducerId, commit: bool, offsets: &mut Offsets) {
        for ((topic, partition), (order, value)) in self.by_producer.remove(&id).unwrap_or_default()
        {
            if commit {
                self.discard_before(&topic, partition, order);
                offsets.set(&topic, partition, value);
            }
        }
    }
}
