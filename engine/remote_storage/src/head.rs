//! A partition's head object: the manifest in the bucket that lists the partition's data objects,
//! and changes only by compare-and-swap.
//!
//! Brokers read a data object only while the head object lists it. A writer must claim
//! the head object, by storing its own identity in it, before any other change. That makes every
//! swap of an earlier writer fail, even one that is still in flight.

use crate::encoding::{Decoder, Encoder};
use crate::layout::ObjectName;
use model::{LeaderEpoch, Offset};
use partition::Aborted;
use std::ops::Range;

const MAGIC: &[u8; 8] = b"WEIRHEAD";

/// Identifies the partition leader that changes a head object (the partition's manifest in the
/// bucket).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Writer {
    /// The number of restores from the bucket that preceded the leader's cluster.
    pub generation: u32,
    /// Its leader epoch.
    pub epoch: LeaderEpoch,
    /// A random number of the leader's process, which distinguishes brokers with cloned disks.
    pub token: u64,
}

/// The reason why a leader may not take over a head object (the partition's manifest in the
/// bucket).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fenced {
    /// Another cluster has been restored from the bucket, and now owns the data.
    Restored,
    /// A leader with a higher epoch has taken over the partition's manifest in the bucket.
    Deposed,
    /// Another process has taken over the partition's manifest in the bucket in the same leader
    /// epoch.
    Cloned,
    /// The topic has been deleted.
    Deleted,
}

/// The description of one data object in a head object (the partition's manifest in the bucket).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its name, which includes its first offset.
    pub name: ObjectName,
    /// The offset after its last batch.
    pub end: Offset,
    /// The size of its chunks.
    pub data_bytes: u64,
    /// The size of the producer snapshot, which follows the chunks in the object and has the state
    /// as of `end`.
    pub snapshot_bytes: u32,
    /// The size of the footer, which follows the snapshot.
    pub footer_bytes: u32,
    /// The largest timestamp of its batches.
    pub max_timestamp: i64,
    /// The last write time of the local segment that held the object's last batch, in milliseconds
    /// since the Unix epoch.
    pub written_ms: i64,
}

/// A partition's manifest in the bucket. The data objects that it lists cover the offsets
/// `start..end` without gaps or overlaps, and only the first may begin before `start`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// The last leader that took over this manifest for writing.
    pub writer: Writer,
    /// A counter that increases with each compare-and-swap of this manifest, because a store gives
    /// equal bytes equal ETags. It is at least the time in milliseconds, so that it also exceeds
    /// the counter of a manifest that was lost or replaced by an older one.
    pub sequence: u64,
    /// Whether the topic has been deleted. The manifest object itself is never deleted.
    pub is_closed: bool,
    /// The log start offset.
    pub start: Offset,
    /// The offset at which the next object begins.
    pub end: Offset,
    /// The writer's local log start offset. A follower that ends below it starts from the bucket.
    pub local_start: Offset,
    /// The CRC of the header of the batch before `end`, as it was uploaded.
    pub last_header_crc: u32,
    /// Compaction has collected the keys below this offset.
    pub cleaned_to: Offset,
    /// The earliest delete horizon of a remaining tombstone or marker, or `i64::MAX`.
    pub horizon_ms: i64,
    /// The start offsets of the leader epochs that have records in `start..end`.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// Transactions that a restore aborted, which the footers do not list.
    pub aborted: Vec<Aborted>,
    /// The objects, in the order of their offsets.
    pub entries: Vec<Entry>,
}

impl Entry {
    /// The first offset of the object.
    #[must_use]
    pub fn base(&self) -> Offset {
        self.name.base
    }

    /// The offsets that the object covers.
    #[must_use]
    pub fn offsets(&self) -> Range<Offset> {
        self.base()..self.end
    }

    /// The size of the whole object.
    #[must_use]
    pub fn object_bytes(&self) -> u64 {
        self.data_bytes + u64::from(self.snapshot_bytes) + u64::from(self.footer_bytes)
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        Some(Self {
            name: ObjectName::decode(from)?,
            end: from.offset()?,
            data_bytes: u64::try_from(from.i64()?).ok().filter(|bytes| *bytes < 1 << 40)?,
            snapshot_bytes: from.u32()?,
            footer_bytes: from.u32()?,
            max_timestamp: from.i64()?,
            written_ms: from.i64()?,
        })
    }
}

impl Head {
    /// The empty manifest that stands for a partition that has none in the bucket yet.
    #[must_use]
    pub fn absent() -> Self {
        Self {
            writer: Writer { generation: 0, epoch: LeaderEpoch(-1), token: 0 },
            sequence: 0,
            is_closed: false,
            start: Offset::ZERO,
            end: Offset::ZERO,
            local_start: Offset::ZERO,
            last_header_crc: 0,
            cleaned_to: Offset::ZERO,
            horizon_ms: i64::MAX,
            epochs: Vec::new(),
            aborted: Vec::new(),
            entries: Vec::new(),
        }
    }

    /// Checks that this leader may take over the head object (the partition's manifest) for
    /// writing.
    ///
    /// # Errors
    /// The writer has been superseded, or the topic has been deleted.
    pub fn admits(&self, writer: Writer) -> Result<(), Fenced> {
        let last = self.writer;
        if last.generation > writer.generation {
            return Err(Fenced::Restored);
        }
        if self.is_closed {
            return Err(Fenced::Deleted);
        }
        if last.generation < writer.generation {
            return Ok(());
        }
        if last.epoch > writer.epoch {
            return Err(Fenced::Deposed);
        }
        if last.epoch == writer.epoch && last.token != writer.token {
            return Err(Fenced::Cloned);
        }
        Ok(())
    }

    /// Whether no leader will list a data object again. This requires that the swap to this version
    /// of the head has succeeded, and that its writer has no upload in progress. Objects of later
    /// writers may be about to be listed.
    #[must_use]
    pub fn is_garbage(&self, name: ObjectName) -> bool {
        let is_named = self.names(name);
        let is_earlier =
            (name.generation, name.epoch) <= (self.writer.generation, self.writer.epoch);
        !is_named && is_earlier
    }

    /// Whether each of these offsets is below the log start offset, or in a listed object that is
    /// present and is no filler. An orphan with only such offsets has no record that the log needs.
    #[must_use]
    pub fn supersedes(&self, offsets: &Range<Offset>, is_present: impl Fn(&Entry) -> bool) -> bool {
        let later = self.entries_from(offsets.start).iter();
        let mut covering = later.take_while(|entry| entry.base().max(self.start) < offsets.end);
        offsets.end <= self.end && covering.all(|one| is_present(one) && !one.name.is_filler())
    }

    /// Whether this head lists the object.
    #[must_use]
    pub fn names(&self, name: ObjectName) -> bool {
        self.entry_at(name.base).is_some_and(|entry| entry.name == name)
    }

    /// The sequence number of the version that replaces this one.
    #[must_use]
    pub fn next_sequence(&self, now_ms: i64) -> u64 {
        (self.sequence + 1).max(now_ms.unsigned_abs())
    }

    /// The listed data object that covers an offset.
    #[must_use]
    pub fn entry_at(&self, offset: Offset) -> Option<&Entry> {
        self.entries_from(offset).first().filter(|entry| entry.base() <= offset)
    }

    /// The leader epoch of an offset.
    #[must_use]
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        let found = self.epochs.iter().rfind(|(_, start)| *start <= offset);
        found.or(self.epochs.first()).map(|(epoch, _)| *epoch)
    }

    /// The listed data objects that end after an offset.
    #[must_use]
    pub fn entries_from(&self, offset: Offset) -> &[Entry] {
        &self.entries[self.entries.partition_point(|entry| entry.end <= offset)..]
    }

    /// Estimates the size of the records from an offset on. The object that holds the offset counts
    /// in proportion to its offsets.
    #[must_use]
    pub fn bytes_from(&self, offset: Offset) -> u64 {
        let bytes = |entry: &Entry| {
            let share = entry.end.since(offset) as f64 / entry.end.since(entry.base()) as f64;
            (entry.data_bytes as f64 * share.min(1.0)) as u64
        };
        self.entries_from(offset).iter().map(bytes).sum()
    }

    /// The leader epoch of the last batch.
    #[must_use]
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.last().map(|(epoch, _)| *epoch)
    }

    /// Raises the manifest's log start offset to `start`, and drops the objects that end at or
    /// below it. If the manifest lists no objects, its start offset can also move backwards.
    pub fn start_at(&mut self, start: Offset) {
        if !self.entries.is_empty() && start <= self.start {
            return;
        }
        self.start = start;
        self.entries.retain(|entry| entry.end > start);
        self.aborted.retain(|aborted| aborted.last >= start);
        let expired = self.epochs.partition_point(|(_, first)| *first <= start).saturating_sub(1);
        self.epochs.drain(..expired);
        if self.entries.is_empty() {
            (self.end, self.cleaned_to, self.horizon_ms) = (start, Offset::ZERO, i64::MAX);
            self.epochs.clear();
            self.aborted.clear();
        }
    }

    /// Removes the data objects that end after `end` from this manifest, together with their leader
    /// epochs and aborted transactions.
    pub fn truncate(&mut self, end: Offset) {
        if end >= self.end {
            return;
        }
        self.entries.retain(|entry| entry.end <= end);
        let Some(end) = self.entries.last().map(|last| last.end) else {
            return self.start_at(self.start);
        };
        (self.end, self.last_header_crc, self.cleaned_to) = (end, 0, self.cleaned_to.min(end));
        self.epochs.retain(|(_, start)| *start < end);
        self.aborted.retain(|aborted| aborted.first < end);
    }

    /// Adds a data object at the end of this manifest, with the leader epochs of its batches.
    ///
    /// # Panics
    /// The object does not begin at the manifest's end offset.
    pub fn append(&mut self, entry: Entry, epochs: &[(LeaderEpoch, Offset)], last_header_crc: u32) {
        assert!(entry.base() == self.end && entry.end > self.end, "objects follow each other");
        for &(epoch, start) in epochs {
            if self.epochs.last().is_none_or(|last| last.0 < epoch && last.1 < start) {
                self.epochs.push((epoch, start));
            }
        }
        (self.end, self.last_header_crc) = (entry.end, last_header_crc);
        self.entries.push(entry);
    }

    /// The log start offset after retention. `unuploaded_bytes` are the local bytes above `end`, so
    /// that a record in both tiers counts once. As with segments, an object is deleted by size only
    /// if the rest still reaches `bytes_max`. `is_expired` gets an object's maximum timestamp and its
    /// write time.
    #[must_use]
    pub fn retained(
        &self,
        start: Offset,
        bytes_max: Option<u64>,
        unuploaded_bytes: u64,
        is_expired: impl Fn(i64, i64) -> bool,
    ) -> Offset {
        let entries = self.entries_from(start);
        let mut left = unuploaded_bytes + entries.iter().map(|entry| entry.data_bytes).sum::<u64>();
        let deleted = entries.iter().take_while(|entry| {
            left -= entry.data_bytes;
            bytes_max.is_some_and(|limit| left >= limit)
                || is_expired(entry.max_timestamp, entry.written_ms)
        });
        deleted.last().map_or(start, |entry| entry.end)
    }

    /// Whether the listed data objects cover exactly this manifest's offsets `start..end`, without
    /// gaps or overlaps.
    #[must_use]
    pub fn is_consistent(&self) -> bool {
        let (Some(first), Some(last)) = (self.entries.first(), self.entries.last()) else {
            return self.start == self.end;
        };
        self.entries.iter().all(|entry| entry.base() < entry.end)
            && self.entries.is_sorted_by(|before, entry| before.end == entry.base())
            && (first.base()..first.end).contains(&self.start)
            && last.end == self.end
            && self.epochs.last().is_some_and(|(_, start)| *start < self.end)
    }

    /// Encodes this manifest as it is stored in the bucket.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (mut out, Writer { generation, epoch, token }) = (Encoder::new(MAGIC), self.writer);
        out.u32(generation).u32(epoch.0 as u32).i64(token as i64);
        out.i64(self.sequence as i64).u32(self.is_closed.into());
        out.i64(self.start.0).i64(self.end.0).i64(self.local_start.0).u32(self.last_header_crc);
        out.i64(self.cleaned_to.0).i64(self.horizon_ms).epochs(&self.epochs).aborted(&self.aborted);
        out.count(self.entries.len());
        for entry in &self.entries {
            entry.name.encode(&mut out);
            out.i64(entry.end.0).i64(entry.data_bytes as i64);
            out.u32(entry.snapshot_bytes).u32(entry.footer_bytes);
            out.i64(entry.max_timestamp).i64(entry.written_ms);
        }
        out.finish()
    }

    /// Decodes a partition's manifest. Returns `None` if the bytes are corrupt.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut from = Decoder::new(MAGIC, bytes)?;
        let (generation, epoch) = (from.u32()?, LeaderEpoch(from.u32()? as i32));
        let head = Self {
            writer: Writer { generation, epoch, token: from.i64()? as u64 },
            sequence: u64::try_from(from.i64()?).ok()?,
            is_closed: from.u32()? != 0,
            start: from.offset()?,
            end: from.offset()?,
            local_start: from.offset()?,
            last_header_crc: from.u32()?,
            cleaned_to: from.offset()?,
            horizon_ms: from.i64()?,
            epochs: from.epochs()?,
            aborted: from.aborted()?,
            entries: from.list(Entry::decode)?,
        };
        from.finish(head).filter(Self::is_consistent)
    }
}
