//! The node simulation's model of topics, records and log start offsets, and the event counts of a
//! run.

use model::record_batch::BatchBuilder;
use model::{Compression, Offset, RecordBatch, TopicId, TopicPartition};
use runtime::random::Random;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use storage::{Log, Read, StorageError};

/// The event counts of a run, which show that it exercised each case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The number of broker starts that completed.
    pub starts: u64,
    /// The number of broker starts during which the machine crashed.
    pub stopped_starts: u64,
    /// The partitions that were offline after a start.
    pub refused: u64,
    /// The number of offline partitions that were opened later without a restart of the simulated
    /// process.
    pub reopened: u64,
    /// The batches that were read back and compared.
    pub verified: u64,
    /// The topics that were created, expanded or deleted.
    pub changes: u64,
    /// The topic changes that failed with a disk error.
    pub unchanged: u64,
    /// The injected faults that were hit.
    pub faults: u64,
    /// The number of runs of the simulated process in which a log directory was missing.
    pub missing: u64,
    /// The number of runs of the simulated process with limited disk space.
    pub full: u64,
    /// The files that were corrupted: by a flipped bit, an overwritten block, truncation or
    /// removal.
    pub corrupted: u64,
    /// The number of times that a corrupted file was detected, as an offline partition or a failed
    /// read.
    pub reported: u64,
    /// The logs that moved to another directory.
    pub moved: u64,
}

impl Outcome {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        self.starts += other.starts;
        self.stopped_starts += other.stopped_starts;
        self.refused += other.refused;
        self.reopened += other.reopened;
        self.verified += other.verified;
        self.changes += other.changes;
        self.unchanged += other.unchanged;
        self.faults += other.faults;
        self.missing += other.missing;
        self.full += other.full;
        self.corrupted += other.corrupted;
        self.reported += other.reported;
        self.moved += other.moved;
    }
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Batch {
    pub(super) base: i64,
    pub(super) records: i64,
    /// The batch without its first 16 bytes, which the log rewrites.
    pub(super) bytes: Vec<u8>,
}

/// The batches that were appended to one partition, and the offsets that were acknowledged.
#[derive(Clone, Default)]
pub(super) struct Expected {
    pub(super) batches: Vec<Batch>,
    /// The batches that the log discarded after a transient error in this run of the simulated
    /// process. It is unknown which of them reached the disk.
    pub(super) dropped: Vec<Batch>,
    pub(super) written: i64,
    pub(super) durable: i64,
    pub(super) deleted: i64,
    pub(super) deleting: i64,
    /// The directory in which the partition was last seen.
    pub(super) home: Option<PathBuf>,
    /// Set during a move of the partition between log directories, and after a move that took the
    /// log offline. The partition may then be in either directory.
    pub(super) moves: bool,
    /// Whether a journal has recorded that bytes of this partition are lost, so that the partition
    /// stays offline.
    pub(super) lost: bool,
    /// Whether one of the partition's files is corrupt and could not be restored.
    pub(super) is_corrupt: bool,
}

impl Expected {
    pub(super) fn sure_home(&self) -> Option<PathBuf> {
        self.home.clone().filter(|_| !self.moves)
    }

    /// Accepts rejected batches that recovery found at or above `promised`. As after any error,
    /// part of a rejected write may have reached the disk.
    pub(super) fn take_back_dropped(&mut self, found: &[Batch], promised: i64) {
        for batch in found.iter().filter(|batch| batch.base >= promised) {
            if let Some(at) = self.dropped.iter().position(|other| other == batch) {
                let batch = self.dropped.swap_remove(at);
                let from = self.batches.partition_point(|b| b.base < batch.base);
                match self.batches.get_mut(from) {
                    Some(lost) if lost.base == batch.base => *lost = batch,
                    _ => self.batches.insert(from, batch),
                }
            }
        }
        self.dropped.clear();
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Alive,
    /// It is unknown whether the topic's creation or deletion took effect, as after a crash.
    Unknown,
    Deleted,
}

#[derive(Clone)]
pub(super) struct KnownTopic {
    pub(super) fate: Fate,
    pub(super) partitions: i32,
    /// The highest partition count that was requested, which a crash may have left unacknowledged.
    pub(super) partitions_max: i32,
    /// The directories whose catalog lists the topic with its current partition count.
    pub(super) known_in: BTreeSet<PathBuf>,
}

#[derive(Default)]
pub(super) struct Oracle {
    pub(super) topics: BTreeMap<TopicId, KnownTopic>,
    pub(super) partitions: BTreeMap<TopicPartition, Expected>,
}

pub(super) fn batch(random: &mut Random, large: bool) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    builder.begin(random.below(1_000_000) as i64);
    for _ in 0..1 + random.below(3) {
        let bytes = if large && random.one_in(4) { 90_000 } else { 2_500 };
        let mut value = vec![0; random.below(bytes) as usize];
        let ends = value.len().min(64);
        random.fill(&mut value[..ends]);
        builder.push(random.below(1_000_000) as i64, None, Some(&value), &[]);
    }
    builder.finish(Compression::None).to_vec()
}

pub(super) async fn read_all(
    log: &Log,
    start: Offset,
    end: Offset,
) -> Result<Vec<Batch>, StorageError> {
    let (mut offset, mut batches, mut out) = (start, Vec::new(), Vec::new());
    while offset < end {
        out.clear();
        if log.read_cached(offset, 100_000, end, &mut out) == Read::Miss {
            log.read_disk(offset, 100_000, end, &mut out).await?;
        }
        let bytes = out.iter().map(|piece| &piece[..]).collect::<Vec<_>>().concat();
        let mut rest = &bytes[..];
        let before = offset;
        while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
            assert!(batch.crc_matches(), "a batch that is read has a valid CRC");
            assert!(batch.base_offset() <= offset && offset <= batch.last_offset(), "no gap");
            batches.push(Batch {
                base: batch.base_offset().0,
                records: i64::from(batch.record_count()),
                bytes: batch.bytes()[16..].to_vec(),
            });
            offset = batch.last_offset().plus(1);
            rest = tail;
        }
        assert!(before < offset, "every read makes progress");
    }
    Ok(batches)
}
