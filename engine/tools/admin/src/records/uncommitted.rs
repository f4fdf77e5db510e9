//! Finds out whether printed records belong to aborted or open transactions.
//!
//! JSON does not mark such records, so `weir produce` would restore them as committed. A
//! `read_uncommitted` fetch lists no aborted transactions, so the outcome comes from the markers.

use crate::view::warn;
use client::{ConsumedRecord, OffsetSpec, PartitionRecords, TopicReader, TransactionEvent};
use std::collections::BTreeMap;

/// The search for the marker of a printed record ends after this number of fetches of a partition.
const FETCHES_MAX: usize = 64;

/// The transactions of one topic that have printed records.
pub(super) struct Uncommitted {
    topic: String,
    partitions: BTreeMap<i32, Pending>,
    has_warned_of_abort: bool,
}

#[derive(Default)]
struct Pending {
    /// The first printed offset of each producer whose transaction has no known outcome.
    first_offsets: BTreeMap<i64, i64>,
    /// The markers before this offset have been applied.
    next_offset: i64,
}

impl Uncommitted {
    pub(super) fn new(topic: &str) -> Self {
        Self { topic: topic.to_owned(), partitions: BTreeMap::new(), has_warned_of_abort: false }
    }

    /// Forgets the transactions of a partition whose markers a move to `offset` skips.
    pub(super) fn on_seek(&mut self, partition: i32, offset: i64) {
        if self.partitions.get(&partition).is_some_and(|pending| pending.next_offset < offset) {
            self.partitions.remove(&partition);
        }
    }

    /// Applies a fetch, of whose records `printed` were written.
    pub(super) fn observe(&mut self, fetched: &PartitionRecords, printed: &[ConsumedRecord]) {
        let pending = self.partitions.entry(fetched.partition).or_default();
        pending.next_offset = fetched.next_offset;
        let mut aborted = None;
        for event in &fetched.transactions {
            match event {
                TransactionEvent::Records { producer_id, offsets } => {
                    let at = printed.partition_point(|record| record.offset < offsets.start);
                    if let Some(first) = printed.get(at).filter(|one| one.offset < offsets.end) {
                        pending.first_offsets.entry(*producer_id).or_insert(first.offset);
                    }
                }
                TransactionEvent::End { producer_id, is_committed } => {
                    let first = pending.first_offsets.remove(producer_id);
                    aborted = aborted.or(first.filter(|_| !is_committed));
                }
            }
        }
        if let Some(offset) = aborted.filter(|_| !self.has_warned_of_abort) {
            self.has_warned_of_abort = true;
            self.warn_of("an aborted transaction", fetched.partition, offset);
        }
    }

    /// Reads on to the markers of the printed records, and warns of those that have none. It moves
    /// the positions of the reader.
    pub(super) async fn finish(&mut self, reader: &mut TopicReader) {
        reader.positions().into_keys().for_each(|partition| reader.unassign(partition));
        for partition in Vec::from_iter(self.partitions.keys().copied()) {
            let is_at_end = self.search(reader, partition).await;
            reader.unassign(partition);
            if let Some(offset) = self.first_pending(partition) {
                let what = match is_at_end {
                    Ok(true) => "a transaction that is still open",
                    _ => "a transaction whose outcome is unknown",
                };
                return self.warn_of(what, partition, offset);
            }
        }
    }

    fn first_pending(&self, partition: i32) -> Option<i64> {
        self.partitions[&partition].first_offsets.values().min().copied()
    }

    /// Returns whether the search has reached the end of the partition.
    async fn search(&mut self, reader: &mut TopicReader, partition: i32) -> Result<bool, String> {
        if self.first_pending(partition).is_none() {
            return Ok(false);
        }
        let end = reader.offsets(&[partition], OffsetSpec::Latest).await?[&partition];
        reader.seek(partition, self.partitions[&partition].next_offset);
        for _ in 0..FETCHES_MAX {
            let Some(&position) = reader.positions().get(&partition) else { break };
            if position >= end || self.first_pending(partition).is_none() {
                return Ok(position >= end);
            }
            reader.poll().await?.iter().for_each(|fetched| self.observe(fetched, &[]));
        }
        Ok(false)
    }

    fn warn_of(&self, what: &str, partition: i32, offset: i64) {
        warn(&format!(
            "the output has records of {what}, as at offset {offset} of {}-{partition}; `weir \
             produce` would restore them as committed, so add --read-committed for a backup",
            self.topic
        ));
    }
}
