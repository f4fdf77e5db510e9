//! The stub's log of one partition, with a high watermark, transactions, retention and compaction.

use super::ledger::{Ledger, now};
use super::scenario::Cleanup;
use model::{BatchBuilder, BatchFilter, Compression, Filtered, Marker, RecordBatch};
use std::collections::{BTreeMap, BTreeSet};
use wire::fetch::AbortedTransaction;

/// The seconds after its replication for which neither retention nor compaction removes a batch.
const RETAINED_S: f64 = 0.5;

struct Batch {
    offsets: (i64, i64),
    replicated_at: f64,
    bytes: Vec<u8>,
    /// The offset and the index in the ledger of each record of the run.
    records: Vec<(i64, usize)>,
}

#[derive(Default)]
pub(super) struct Log {
    batches: Vec<Batch>,
    pub(super) start: i64,
    pub(super) end: i64,
    /// The first offset of each open transaction, by producer ID.
    open: BTreeMap<i64, i64>,
    /// The aborted transactions, each with the offset of its marker.
    aborted: Vec<(AbortedTransaction, i64)>,
}

/// The part of a fetch response for one partition.
#[derive(Default)]
pub(super) struct Read {
    pub(super) bytes: Vec<u8>,
    pub(super) records: Vec<usize>,
    pub(super) aborted: Vec<AbortedTransaction>,
}

impl Log {
    /// Appends a batch, which holds these records of the ledger.
    pub(super) fn append(&mut self, bytes: &[u8], records: &[usize], replicated_at: f64) {
        let (batch, base) = (RecordBatch::split_first(bytes).unwrap().0, self.end);
        if batch.is_transactional() && !batch.is_control() {
            self.open.entry(batch.producer_id()).or_insert(base);
        }
        self.end += i64::from(batch.record_count());
        self.batches.push(Batch {
            offsets: (base, self.end),
            replicated_at,
            bytes: [&base.to_be_bytes(), &bytes[8..]].concat(),
            records: (base..).zip(records.iter().copied()).collect(),
        });
    }

    pub(super) fn newest_first(&self) -> impl Iterator<Item = RecordBatch<'_>> {
        self.batches.iter().rev().map(|batch| RecordBatch::split_first(&batch.bytes).unwrap().0)
    }

    pub(super) fn append_foreign(&mut self, replicated_at: f64) {
        let mut builder = BatchBuilder::default();
        builder.begin(0);
        builder.push(0, Some(b"foreign"), Some(b"value"), &[]);
        self.append(builder.finish(Compression::None), &[], replicated_at);
    }

    pub(super) fn end_transaction(&mut self, marker: Marker, replicated_at: f64) {
        let producer_id = marker.producer.id.0;
        let Some(first_offset) = self.open.remove(&producer_id) else { return };
        if !marker.commit {
            self.aborted.push((AbortedTransaction { producer_id, first_offset }, self.end));
        }
        self.append(marker.put(&mut BatchBuilder::default(), 0).bytes(), &[], replicated_at);
    }

    /// The number of batches that were replicated by `at`.
    fn replicated(&self, at: f64) -> usize {
        self.batches.partition_point(|batch| batch.replicated_at <= at)
    }

    /// The high watermark or, for `read_committed`, the last stable offset.
    pub(super) fn readable_end(&self, read_committed: bool) -> i64 {
        let waiting = self.batches.get(self.replicated(now())).map(|batch| batch.offsets.0);
        let open = self.open.values().copied().filter(|_| read_committed);
        open.chain(waiting).fold(self.end, i64::min)
    }

    pub(super) fn read(&self, from: i64, bytes_max: usize, read_committed: bool) -> Read {
        let (mut read, end) = (Read::default(), self.readable_end(read_committed));
        let first = self.batches.partition_point(|batch| batch.offsets.1 <= from);
        for batch in self.batches[first..].iter().take_while(|batch| batch.offsets.1 <= end) {
            if !read.bytes.is_empty() && read.bytes.len() + batch.bytes.len() > bytes_max {
                break;
            }
            read.bytes.extend_from_slice(&batch.bytes);
            let wanted = batch.records.iter().filter(|(offset, _)| *offset >= from);
            read.records.extend(wanted.map(|(_, index)| index));
        }
        let aborted = self.aborted.iter().filter(|(_, marker)| read_committed && *marker >= from);
        read.aborted.extend(aborted.map(|(transaction, _)| *transaction));
        read
    }

    /// Loses the records above the high watermark, as the election of a follower does.
    pub(super) fn truncate(&mut self, ledger: &mut Ledger) {
        self.end = self.readable_end(false);
        for batch in self.batches.split_off(self.replicated(now())) {
            batch.records.iter().for_each(|(_, index)| ledger.records[*index].offset = None);
        }
    }

    /// Removes old records. As in Kafka, the last batch and open transactions remain.
    pub(super) fn clean(&mut self, cleanup: Cleanup, ledger: &mut Ledger) {
        let stable = self.readable_end(true);
        let stable = self.batches.partition_point(|batch| batch.offsets.1 < stable);
        let old = self.replicated(now() - RETAINED_S).min(stable);
        if cleanup == Cleanup::Compact {
            return self.compact(old, ledger);
        }
        for batch in self.batches.drain(..old) {
            self.start = batch.offsets.1;
            ledger.removed_offsets += batch.offsets.1.abs_diff(batch.offsets.0);
            batch.records.iter().for_each(|(_, index)| ledger.records[*index].is_removed = true);
        }
    }

    /// Keeps only the last record of each key among the first `old` batches.
    fn compact(&mut self, old: usize, ledger: &mut Ledger) {
        let (mut keys, mut filter) = (BTreeSet::new(), BatchFilter::default());
        for Batch { offsets, bytes, records, .. } in self.batches[..old].iter_mut().rev() {
            let (batch, mut scratch) = (RecordBatch::split_first(bytes).unwrap().0, Vec::new());
            let all: Vec<_> = batch.records(&mut scratch).unwrap().flatten().collect();
            let is_superseded = |record: &&model::Record<'_>| {
                !batch.is_control() && !keys.insert(record.key.unwrap().to_vec())
            };
            let offset = |record: &model::Record<'_>| offsets.0 + i64::from(record.offset_delta);
            let removed: BTreeSet<_> = all.iter().rev().filter(is_superseded).map(offset).collect();
            ledger.removed_offsets += removed.len() as u64;
            for (_, index) in records.extract_if(.., |(offset, _)| removed.contains(offset)) {
                ledger.records[index].is_removed = true;
            }
            match filter.filter(batch, 0, |record| !removed.contains(&offset(&record))).unwrap() {
                Filtered::Whole => {}
                Filtered::Part(part) => *bytes = part.bytes().to_vec(),
                Filtered::Nothing => bytes.clear(),
            }
        }
        self.batches.retain(|batch| !batch.bytes.is_empty());
    }
}
