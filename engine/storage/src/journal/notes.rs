//! The state of the partitions that follows from their journal entries. It does no I/O.

use crate::StorageError;
use crate::journal::frame::{Entry, EntryKind, LogPosition};
use crate::journal::known::Carried;
use crate::log::left_tails::KeptSlab;
use model::{Offset, RecordBatch, TopicPartition};
use runtime::buffer::{ChunkWriter, SharedBytes};
use std::collections::BTreeMap;

/// Journaled bytes that belong in a segment, which may not have them yet.
#[derive(Clone)]
pub struct JournaledAppend {
    /// The position in the partition's log at which the journaled bytes belong.
    pub at: LogPosition,
    /// The offset after the last record in the journaled bytes.
    pub end: Offset,
    /// Whole record batches.
    pub bytes: SharedBytes,
}

/// The state of one partition that the journals record.
#[derive(Clone, Default)]
pub struct PartitionNotes {
    /// The log below this position is fsynced in its segments.
    pub synced: Option<LogPosition>,
    /// The log start offset. The records below it are deleted.
    pub log_start: Option<Offset>,
    /// The records below this offset were durable, according to an earlier start that could not
    /// open the log.
    pub missed_below: Option<Offset>,
    /// The journaled appends that are not known to be fsynced, in order.
    pub appends: Vec<JournaledAppend>,
    /// Set if the appends did not fit into memory, so that `Replay::reload` must read them.
    /// Meanwhile `missed_below` covers them, so the log cannot open without them.
    pub is_deferred: bool,
    /// The slabs that a crashed process left in the shared-memory tail cache. They do not come from
    /// a journal.
    pub kept: Vec<KeptSlab>,
    /// The position of a truncation that was started and not recorded as complete. Recovery must
    /// finish it.
    pub pending_truncation: Option<LogPosition>,
    /// Set if a journal may have lost acknowledged bytes of the partition, which then stays
    /// offline.
    pub corruption: Option<StorageError>,
    /// Set if journaled batches are corrupt. The partition opens only if its segment has them.
    pub corrupt_append: Option<StorageError>,
    /// Whether a clean shutdown closed the log.
    pub was_closed: bool,
}

/// The intact batches of an append whose bytes fail their checksum.
fn intact_batches(entry: &Entry, bytes: &SharedBytes) -> Vec<JournaledAppend> {
    assert_eq!(entry.kind, EntryKind::Append, "only appends have bytes");
    let (mut intact, mut end, mut due) = (Vec::new(), 0, entry.at.offset);
    for start in 0..bytes.len() {
        let Ok((batch, _)) = RecordBatch::split_first(&bytes[start..]) else { continue };
        let offset = batch.base_offset();
        let follows = start >= end && start.cmp(&end) == offset.cmp(&due);
        if follows && offset < entry.end && batch.crc_matches() {
            (end, due) = (start + batch.bytes().len(), batch.last_offset().plus(1).min(entry.end));
            let at = LogPosition { position: entry.at.position + start as u32, offset, ..entry.at };
            intact.push(JournaledAppend { at, end: due, bytes: bytes.slice(start..end) });
        }
    }
    // If all batches look intact, the corruption is in a leader epoch, which no CRC covers.
    if intact.iter().map(|one| one.bytes.len()).sum::<usize>() == bytes.len() {
        let epochs = Vec::from_iter(intact.iter().map(|one| one.bytes[12..16].to_vec()));
        intact.retain(|one| epochs.iter().filter(|epoch| **epoch == one.bytes[12..16]).count() > 1);
    }
    intact
}

impl PartitionNotes {
    /// Releases the memory of the appends, which must then be read again.
    pub(super) fn defer(&mut self) {
        (self.is_deferred, self.missed_below) = (true, Some(self.durable()));
        self.appends = Vec::new();
    }

    /// Whether the log is known to be whole, although no journal says where it ends.
    pub(crate) fn is_closed_without_journal(&self) -> bool {
        self.was_closed && self.synced.is_none() && self.appends.is_empty()
    }

    /// The appends that the segments with these base offsets may lack. Only the last segment can:
    /// a segment is sealed and fsynced before anything of the next is journaled.
    pub(crate) fn pending_appends<'a>(
        &'a self,
        bases: &[Offset],
    ) -> impl Iterator<Item = &'a JournaledAppend> + Clone + use<'a> {
        let synced = self.synced.unwrap_or_default();
        let last = bases.last().copied().unwrap_or_default().max(synced.segment);
        let last = self.appends.iter().map(|append| append.at.segment).fold(last, Offset::max);
        self.appends.iter().filter(move |one| one.end > synced.offset && one.at.segment == last)
    }

    /// The offset below which every record was durable before the broker stopped.
    #[must_use]
    pub fn durable(&self) -> Offset {
        let journaled = self.appends.last().map_or(Offset::ZERO, |append| append.end);
        let synced = self.synced.map_or(Offset::ZERO, |synced| synced.offset);
        synced.max(journaled).max(self.missed_below.unwrap_or_default())
    }

    /// The entries that the next journal must repeat while the partition is offline. They include
    /// the journaled bytes, because it is unknown how many of those reached the segment.
    #[must_use]
    pub fn carried(&self, partition: TopicPartition) -> Vec<Carried> {
        assert!(!self.is_deferred, "an offline partition's appends are loaded");
        let offset_note = |kind, offset| {
            let at = LogPosition { offset, ..LogPosition::default() };
            Carried { entry: Entry::note(kind, partition, at), bytes: None }
        };
        let mut out = Vec::new();
        if self.durable() > Offset::ZERO {
            out.push(offset_note(EntryKind::Missed, self.durable()));
        }
        let synced = self.synced.map(|at| Entry::note(EntryKind::Synced, partition, at));
        out.extend(synced.map(|entry| Carried { entry, bytes: None }));
        out.extend(self.log_start.map(|offset| offset_note(EntryKind::LogStart, offset)));
        let damaged = offset_note(EntryKind::Damaged, Offset::ZERO);
        out.extend(self.corruption.as_ref().map(|_| damaged));
        let synced = self.synced.map_or(Offset::ZERO, |at| at.offset);
        for append in self.appends.iter().filter(|append| append.end > synced) {
            let (kind, len) = (EntryKind::Append, append.bytes.len() as u32);
            let entry = Entry { kind, partition, at: append.at, end: append.end, len, crc: 0 };
            out.push(Carried { entry, bytes: Some(append.bytes.clone()) });
        }
        // `Truncating` comes last, because it limits the entries before it.
        let cut =
            self.pending_truncation.map(|at| Entry::note(EntryKind::Truncating, partition, at));
        out.extend(cut.map(|entry| Carried { entry, bytes: None }));
        out
    }

    /// Applies one journal entry. `bytes` is its data, as an error if the data is corrupt.
    fn on_entry(
        &mut self,
        entry: &Entry,
        bytes: Result<SharedBytes, SharedBytes>,
        data_lost: impl FnOnce() -> StorageError,
    ) {
        let offset = Some(entry.at.offset);
        match entry.kind {
            EntryKind::Append => match bytes {
                Ok(bytes) => {
                    self.appends.push(JournaledAppend { at: entry.at, end: entry.end, bytes });
                }
                Err(bytes) => {
                    self.corrupt_append = Some(data_lost());
                    self.appends.extend(intact_batches(entry, &bytes));
                    self.missed_below = self.missed_below.max(Some(entry.end));
                }
            },
            EntryKind::Synced => self.on_synced(entry.at),
            EntryKind::Truncating => self.on_truncating(entry.at),
            // `replay_shard` has already skipped the earlier entries that this one voids.
            EntryKind::Truncated if entry.is_reset() => self.on_synced(entry.at),
            EntryKind::Truncated => {
                self.on_truncating(entry.at);
                self.pending_truncation = None;
            }
            EntryKind::LogStart => self.log_start = self.log_start.max(offset),
            EntryKind::Missed => self.missed_below = self.missed_below.max(offset),
            EntryKind::Damaged => self.corruption = Some(data_lost()),
            EntryKind::PreviousDone | EntryKind::SnapshotWhole | EntryKind::Continued => {
                unreachable!("entries of the journal itself are not of a partition")
            }
        }
    }

    /// Applies a `Truncating` journal entry: discards the journaled appends beyond `to`, and lowers
    /// the fsynced and durable offsets to it.
    fn on_truncating(&mut self, to: LogPosition) {
        self.appends.retain(|append| append.at.offset < to.offset);
        for append in self.appends.iter_mut().filter(|append| append.end > to.offset) {
            // `to` is a batch boundary, so the part that remains is whole batches.
            let kept = to.position.saturating_sub(append.at.position) as usize;
            append.bytes = append.bytes.slice(0..kept.min(append.bytes.len()));
            append.end = to.offset;
        }
        self.pending_truncation = Some(to);
        self.on_synced(self.synced.unwrap_or(to));
        self.missed_below = self.missed_below.map(|below| below.min(to.offset));
    }

    /// Advances the synced position to `at`. During a truncation, it is capped at the truncation
    /// point.
    fn on_synced(&mut self, at: LogPosition) {
        let at = match self.pending_truncation {
            Some(cut) if at.offset > cut.offset => cut,
            _ => at,
        };
        let known = self
            .synced
            .filter(|known| self.pending_truncation.is_none_or(|cut| known.offset <= cut.offset));
        if known.is_none_or(|known| known.offset <= at.offset) {
            self.synced = Some(at);
        }
        let (synced, cut) =
            (self.synced.unwrap_or_default(), self.pending_truncation.unwrap_or(at));
        assert!(
            self.pending_truncation.is_none() || synced.offset <= cut.offset,
            "the synced position is not past the truncation point"
        );
    }
}

/// Collects the state of partitions from a stream of entries. Invariant: their appends take at most
/// `bytes_max` of memory, unless they all belong to one partition.
#[derive(Default)]
pub(super) struct Collector {
    pub(super) partitions: BTreeMap<TopicPartition, PartitionNotes>,
    /// The number of `Append` entries so far.
    pub(super) appends: usize,
    /// For each partition, the memory of its appends and the buffer that takes the next one.
    buffers: BTreeMap<TopicPartition, (usize, Option<ChunkWriter>)>,
    held_bytes: usize,
    bytes_max: usize,
}

impl Collector {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// The result of a first pass, which outlives all later ones. If those are needed, it leaves
    /// them all the memory.
    pub(super) fn into_first_pass(mut self) -> BTreeMap<TopicPartition, PartitionNotes> {
        if self.partitions.values().any(|notes| notes.is_deferred) {
            let loaded = self.partitions.values_mut().filter(|notes| !notes.appends.is_empty());
            loaded.for_each(PartitionNotes::defer);
        }
        self.partitions
    }

    /// Applies one entry, and copies the bytes that recovery needs. `bytes` is an error if they are
    /// corrupt.
    pub(super) fn on_entry(
        &mut self,
        entry: &Entry,
        bytes: Result<SharedBytes, SharedBytes>,
        data_lost: impl FnOnce() -> StorageError,
    ) {
        // A buffer is an eighth of the appends before it, so little of it stays unused.
        let memory_of = |one: &JournaledAppend| one.bytes.len() * 9 / 8 + 2 * size_of_val(one);
        let notes = self.partitions.entry(entry.partition).or_default();
        let (held, buffer) = self.buffers.entry(entry.partition).or_default();
        let (others, known) = (self.held_bytes - *held, notes.appends.len());
        notes.on_entry(entry, bytes, data_lost);
        if entry.kind != EntryKind::Append {
            let synced = notes.synced.unwrap_or_default().offset;
            notes.appends.retain(|append| append.end > synced);
            *held = notes.appends.iter().map(memory_of).sum();
        } else if notes.is_deferred || others > 0 && self.held_bytes >= self.bytes_max {
            notes.defer();
            *held = 0;
        } else {
            for append in &mut notes.appends[known..] {
                let len = append.bytes.len();
                buffer.take_if(|buffer| buffer.remaining() < len);
                let new = || ChunkWriter::with_capacity((*held / 8).min(1 << 20).max(len).max(1));
                let buffer = buffer.get_or_insert_with(new);
                buffer.append(&append.bytes);
                append.bytes = buffer.share(buffer.filled() - len..buffer.filled());
                *held += memory_of(append);
            }
        }
        if notes.appends.is_empty() {
            (notes.appends, *buffer) = (Vec::new(), None);
        }
        self.appends += usize::from(entry.kind == EntryKind::Append);
        self.held_bytes = others + *held;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{PartitionIndex, TopicId};

    /// A `Synced` entry usually accompanies a truncation and voids all appends, but replay must not
    /// depend on that.
    #[test]
    fn truncation_keeps_only_the_journaled_bytes_before_it() {
        let partition = TopicPartition { topic_id: TopicId([9; 16]), partition: PartitionIndex(3) };
        let note = |kind, (segment, position, offset)| {
            let at = LogPosition { segment: Offset(segment), position, offset: Offset(offset) };
            Entry::note(kind, partition, at)
        };
        let append = |at, end| Entry { end: Offset(end), ..note(EntryKind::Append, at) };
        let mut notes = PartitionNotes::default();
        for entry in [
            note(EntryKind::Synced, (0, 100, 1)),
            append((0, 100, 1), 3),
            append((3, 0, 3), 5),
            note(EntryKind::Truncating, (0, 200, 2)),
        ] {
            notes.on_entry(&entry, Ok(SharedBytes::copy_of(&[7; 200])), || unreachable!());
        }
        let pending = notes.pending_appends(&[Offset::ZERO]);
        let pending = Vec::from_iter(pending.map(|one| (one.at.offset, one.end, one.bytes.len())));
        assert_eq!(pending, [(Offset(1), Offset(2), 100)]);
    }
}
