//! Encodes and decodes a journal frame, the unit of one durable write: a checksummed header with a
//! table of entries, followed by the entries' bytes. It does no I/O.

use model::limits::DISK_BLOCK_BYTES;
use model::record_batch::CRC_COVERS_FROM;
use model::{Offset, PartitionIndex, RecordBatch, TopicId, TopicPartition, crc32c};
use runtime::buffer::SharedBytes;

const MAGIC: &[u8; 8] = b"WEIRJRNL";
/// The size of a journal frame's header, which precedes its table of entries.
pub const HEAD_BYTES: usize = 64;
/// The size of one entry in a journal frame's table of entries.
pub const ENTRY_BYTES: usize = model::io_sizes::JOURNAL_ENTRY_BYTES;
/// The largest size of a frame.
pub const FRAME_BYTES_MAX: usize = model::io_sizes::JOURNAL_FRAME_BYTES_MAX;

/// A batch boundary in a partition's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogPosition {
    /// The base offset of the segment.
    pub segment: Offset,
    /// The byte position in the segment.
    pub position: u32,
    /// The base offset of the batch that starts at this position.
    pub offset: Offset,
}

/// The meaning of a journal entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// The entry's bytes belong at this position of the segment.
    Append,
    /// The log below this position is fsynced in its segments.
    Synced,
    /// The records below this offset are deleted.
    LogStart,
    /// The older journal files are obsolete.
    PreviousDone,
    /// The records below this offset were once durable, but an earlier recovery could not open the
    /// log or did not find them all.
    Missed,
    /// A journal lost acknowledged bytes of the partition, and it is unknown which.
    Damaged,
    /// The snapshot of all partitions' state at the beginning of this journal file is complete. The
    /// entry's offset field holds the number of the broker start that wrote it.
    SnapshotWhole,
    /// The journal continues in the next file, which must therefore exist.
    Continued,
    /// The log is being truncated to this position.
    Truncating,
    /// The truncation of the log is complete. With an all-zero position, the entry instead voids
    /// all earlier entries of its partition in this journal (`Entry::is_reset`).
    Truncated,
}

/// One entry of a frame's table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The meaning of the entry.
    pub kind: EntryKind,
    /// The partition that it describes.
    pub partition: TopicPartition,
    /// The position in the partition's log. `LogStart` and `Missed` use only the offset. For
    /// `PreviousDone` and `SnapshotWhole`, the offset is the number of the broker start that wrote
    /// the entry, or 0. `Damaged` and `Continued` do not use the position.
    pub at: LogPosition,
    /// For `Append`: the offset after its last record.
    pub end: Offset,
    /// For `Append`: the number of bytes.
    pub len: u32,
    /// For `Append`: CRC-32C of the bytes.
    pub crc: u32,
}

impl EntryKind {
    const ALL: [Self; 10] = [
        Self::Append,
        Self::Synced,
        Self::LogStart,
        Self::PreviousDone,
        Self::Missed,
        Self::Damaged,
        Self::SnapshotWhole,
        Self::Continued,
        Self::Truncating,
        Self::Truncated,
    ];

    /// Whether the entry describes the journal itself, not a partition.
    #[must_use]
    pub fn is_of_journal(self) -> bool {
        matches!(self, Self::PreviousDone | Self::SnapshotWhole | Self::Continued)
    }

    fn number(self) -> u32 {
        Self::ALL.iter().position(|kind| *kind == self).expect("listed") as u32 + 1
    }
}

impl Entry {
    /// Creates an entry without bytes.
    #[must_use]
    pub fn note(kind: EntryKind, partition: TopicPartition, at: LogPosition) -> Self {
        Self { kind, partition, at, end: at.offset, len: 0, crc: 0 }
    }

    /// Creates an entry about the journal itself, not a partition. `start` is the number of the
    /// broker start that writes it, or 0.
    #[must_use]
    pub fn of_journal(kind: EntryKind, start: u32) -> Self {
        assert!(kind.is_of_journal(), "the kind describes the journal itself");
        let partition =
            TopicPartition { topic_id: TopicId::ZERO, partition: PartitionIndex::default() };
        let at = LogPosition { offset: Offset(i64::from(start)), ..LogPosition::default() };
        Self::note(kind, partition, at)
    }

    /// Whether this entry voids all earlier entries of its partition in the same journal. Such an
    /// entry is a `Truncated` with an all-zero position.
    #[must_use]
    pub fn is_reset(&self) -> bool {
        self.kind == EntryKind::Truncated && self.at == LogPosition::default()
    }

    /// Creates the entry that marks the older files as obsolete.
    #[must_use]
    pub fn previous_done() -> Self {
        Self::of_journal(EntryKind::PreviousDone, 0)
    }

    fn encode(&self) -> [u8; ENTRY_BYTES] {
        assert!(self.len == 0 || self.kind == EntryKind::Append, "only appends have bytes");
        let mut out = [0; ENTRY_BYTES];
        out[..4].copy_from_slice(&self.kind.number().to_be_bytes());
        out[4..8].copy_from_slice(&self.partition.partition.0.to_be_bytes());
        out[8..24].copy_from_slice(&self.partition.topic_id.0);
        out[24..32].copy_from_slice(&self.at.segment.0.to_be_bytes());
        out[32..36].copy_from_slice(&self.at.position.to_be_bytes());
        out[36..40].copy_from_slice(&self.len.to_be_bytes());
        out[40..48].copy_from_slice(&self.at.offset.0.to_be_bytes());
        out[48..56].copy_from_slice(&self.end.0.to_be_bytes());
        out[56..60].copy_from_slice(&self.crc.to_be_bytes());
        out
    }

    fn decode(bytes: &[u8; ENTRY_BYTES]) -> Option<Self> {
        let kind = u32_at(bytes, 0).checked_sub(1)?;
        // An offset is never below the base offset of its segment.
        let (segment, offset) = (u64_at(bytes, 24) as i64, u64_at(bytes, 40) as i64);
        (0 <= segment && segment <= offset).then_some(())?;
        Some(Self {
            kind: *EntryKind::ALL.get(kind as usize)?,
            partition: TopicPartition {
                topic_id: TopicId(bytes[8..24].try_into().expect("16 bytes")),
                partition: PartitionIndex(u32_at(bytes, 4) as i32),
            },
            at: LogPosition {
                segment: Offset(u64_at(bytes, 24) as i64),
                position: u32_at(bytes, 32),
                offset: Offset(u64_at(bytes, 40) as i64),
            },
            end: Offset(u64_at(bytes, 48) as i64),
            len: u32_at(bytes, 36),
            crc: u32_at(bytes, 56),
        })
    }
}

/// The checksum of an `Append` entry of validated batches. It follows from the CRCs of the leading
/// large batches, whose records it does not read again.
pub(crate) fn checksum_of_batches(pieces: &[SharedBytes]) -> u32 {
    /// A smaller batch is cheaper to read.
    const DERIVED_BYTES_MIN: usize = 1024;
    let (mut digest, mut known_bytes, mut derives) = (crc32c::Digest::default(), 0, true);
    for piece in pieces {
        while let Some(rest) = piece.get(known_bytes..).filter(|rest| !rest.is_empty()) {
            let total = RecordBatch::total_bytes(rest).unwrap_or(0);
            derives &= total >= DERIVED_BYTES_MIN && rest.len() >= CRC_COVERS_FROM;
            if derives {
                digest.update(&rest[..CRC_COVERS_FROM]);
                digest.update_known(
                    u32_at(rest, CRC_COVERS_FROM - 4),
                    (total - CRC_COVERS_FROM) as u32,
                );
            } else {
                digest.update(rest);
            }
            known_bytes += if derives { total } else { rest.len() };
        }
        known_bytes -= piece.len();
    }
    digest.finish()
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(bytes[at..at + 4].try_into().expect("4 bytes"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_be_bytes(bytes[at..at + 8].try_into().expect("8 bytes"))
}

/// Identifies a frame, and links it to its predecessor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FrameId {
    /// The journal id. It is random, so that another journal's file is never mistaken for this
    /// one's.
    pub journal: u64,
    /// The sequence number of the journal file, which increases with each new file.
    pub sequence: u64,
    /// The index of the frame in its file.
    pub number: u32,
    /// The checksum of the preceding frame's header, also across files. It is 0 in the first frame
    /// after a broker start.
    pub previous: u32,
    /// The length of the journal file when this frame was written, or 0 if unknown. If recovery
    /// finds the file shorter, it was truncated.
    pub file_bytes: u64,
}

/// The size on disk of a frame with this number of entries and data bytes.
#[must_use]
pub fn frame_bytes(entries: usize, data: usize) -> usize {
    (HEAD_BYTES + entries * ENTRY_BYTES + data).next_multiple_of(DISK_BLOCK_BYTES)
}

/// Encodes the header and the table of entries of a journal frame into `out`. Returns their
/// checksum, which the next frame records.
pub fn encode_head(id: FrameId, entries: &[Entry], out: &mut Vec<u8>) -> u32 {
    let data: usize = entries.iter().map(|entry| entry.len as usize).sum();
    let total = frame_bytes(entries.len(), data);
    assert!(total <= FRAME_BYTES_MAX, "a frame of {total} bytes");
    out.clear();
    out.extend_from_slice(MAGIC);
    out.extend_from_slice(&id.journal.to_be_bytes());
    out.extend_from_slice(&id.sequence.to_be_bytes());
    out.extend_from_slice(&id.number.to_be_bytes());
    out.extend_from_slice(&id.previous.to_be_bytes());
    out.extend_from_slice(&(entries.len() as u32).to_be_bytes());
    out.extend_from_slice(&(data as u32).to_be_bytes());
    out.extend_from_slice(&id.file_bytes.to_be_bytes());
    out.resize(HEAD_BYTES, 0);
    entries.iter().for_each(|entry| out.extend_from_slice(&entry.encode()));
    let crc = crc32c::checksum(out);
    out[HEAD_BYTES - 4..HEAD_BYTES].copy_from_slice(&crc.to_be_bytes());
    crc
}

/// A decoded journal frame whose header and table of entries are valid. The bytes of its entries
/// may still be corrupt.
#[derive(Debug)]
pub struct Frame {
    /// The identity of the frame.
    pub id: FrameId,
    /// The checksum of the frame's header and table of entries, which the next frame records.
    pub crc: u32,
    /// Its entries, each with the position of its bytes in the frame.
    pub entries: Vec<(Entry, usize)>,
    /// Its size on disk.
    pub bytes: usize,
}

impl Frame {
    /// The size that the header at the start of `bytes` claims for its frame, unless it is clearly
    /// no header.
    pub(super) fn claimed_bytes(bytes: &[u8]) -> Option<usize> {
        let head: &[u8; HEAD_BYTES] = bytes.first_chunk().filter(|it| it.starts_with(MAGIC))?;
        let (count, data) = (u32_at(head, 32) as usize, u32_at(head, 36) as usize);
        let is_plausible = count <= FRAME_BYTES_MAX / ENTRY_BYTES && data <= FRAME_BYTES_MAX;
        is_plausible.then(|| frame_bytes(count, data))
    }

    /// Decodes the journal frame at the start of `bytes`. Returns `None` unless its header and
    /// table of entries are valid and the whole frame lies within `bytes`.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let total = Self::claimed_bytes(bytes)?;
        let head: &[u8; HEAD_BYTES] = bytes.first_chunk()?;
        let (count, data) = (u32_at(head, 32) as usize, u32_at(head, 36) as usize);
        let table = bytes.get(..total)?.get(HEAD_BYTES..HEAD_BYTES + count * ENTRY_BYTES)?;
        let mut digest = crc32c::Digest::default();
        digest.update(&head[..HEAD_BYTES - 4]);
        digest.update(&[0; 4]);
        digest.update(table);
        let crc = digest.finish();
        if crc != u32_at(head, HEAD_BYTES - 4) {
            return None;
        }
        let mut at = HEAD_BYTES + table.len();
        let mut entries = Vec::with_capacity(count);
        for entry in table.as_chunks::<ENTRY_BYTES>().0 {
            let entry = Entry::decode(entry)?;
            entries.push((entry, at));
            at = at.checked_add(entry.len as usize)?;
        }
        if at != HEAD_BYTES + table.len() + data {
            return None;
        }
        let id = FrameId {
            journal: u64_at(head, 8),
            sequence: u64_at(head, 16),
            number: u32_at(head, 24),
            previous: u32_at(head, 28),
            file_bytes: u64_at(head, 40),
        };
        Some(Self { id, crc, entries, bytes: total })
    }

    /// Whether the data of entry `index` matches its CRC. `bytes` is the frame.
    #[must_use]
    pub fn is_intact(&self, index: usize, bytes: &[u8]) -> bool {
        let (entry, at) = &self.entries[index];
        let data = bytes.get(*at..*at + entry.len as usize);
        data.is_some_and(|data| entry.len == 0 || crc32c::checksum(data) == entry.crc)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derived_checksum_equals_that_of_the_bytes_however_they_are_split() {
        let batch = |bytes| {
            let mut builder = model::BatchBuilder::default();
            builder.begin(0);
            builder.push(0, None, Some(&vec![7; bytes]), &[]);
            builder.finish(model::Compression::None).to_vec()
        };
        let bytes = SharedBytes::copy_of(&[1_000, 1_500, 10, 1_000].map(batch).concat());
        for size in 1..=bytes.len() {
            let piece = |at| bytes.slice(at..bytes.len().min(at + size));
            let pieces = Vec::from_iter((0..bytes.len()).step_by(size).map(piece));
            assert_eq!(checksum_of_batches(&pieces), crc32c::checksum(&bytes), "{size}");
        }
    }
    use model::limits::DISK_BLOCK_BYTES;

    fn frame(data: &[&[u8]]) -> Vec<u8> {
        let partition = TopicPartition { topic_id: TopicId([9; 16]), partition: PartitionIndex(3) };
        let entry = |bytes: &&[u8]| Entry {
            kind: EntryKind::Append,
            partition,
            at: LogPosition { segment: Offset(5), position: 77, offset: Offset(6) },
            end: Offset(8),
            len: bytes.len() as u32,
            crc: crc32c::checksum(bytes),
        };
        let mut entries: Vec<_> = data.iter().map(entry).collect();
        entries.push(Entry::previous_done());
        let mut out = Vec::new();
        let id = FrameId { journal: 1, sequence: 2, number: 3, previous: 4, file_bytes: 5 };
        encode_head(id, &entries, &mut out);
        data.iter().for_each(|bytes| out.extend_from_slice(bytes));
        out.resize(out.len().next_multiple_of(DISK_BLOCK_BYTES), 0);
        out
    }

    #[test]
    fn journal_frame_with_an_entry_offset_below_its_segment_base_offset_is_rejected() {
        let of = |segment, offset| {
            let partition =
                TopicPartition { topic_id: TopicId([9; 16]), partition: PartitionIndex(3) };
            let at = LogPosition { segment: Offset(segment), position: 0, offset: Offset(offset) };
            let entry = Entry::note(EntryKind::Synced, partition, at);
            let mut out = Vec::new();
            encode_head(FrameId::default(), &[entry], &mut out);
            out.resize(out.len().next_multiple_of(DISK_BLOCK_BYTES), 0);
            Frame::decode(&out).is_some()
        };
        assert!(of(5, 5) && of(0, 0));
        assert!(!of(5, 4) && !of(-1, 4));
    }

    #[test]
    fn frame_round_trips_and_every_flipped_bit_is_detected_and_located() {
        let bytes = frame(&[b"first", b"", &[7; 5000]]);
        let read = Frame::decode(&bytes).unwrap();
        assert_eq!((read.bytes, read.entries.len()), (bytes.len(), 4));
        assert!((0..4).all(|index| read.is_intact(index, &bytes)));
        assert_eq!(
            read.id,
            FrameId { journal: 1, sequence: 2, number: 3, previous: 4, file_bytes: 5 }
        );
        let head = HEAD_BYTES + 4 * ENTRY_BYTES;
        for at in 0..head + 5 + 5000 {
            let mut damaged = bytes.clone();
            damaged[at] ^= 16;
            match Frame::decode(&damaged) {
                None => assert!(at < head, "byte {at}"),
                Some(read) => {
                    let broken: Vec<_> = (0..4).filter(|i| !read.is_intact(*i, &damaged)).collect();
                    assert_eq!(broken, [if at < head + 5 { 0 } else { 2 }], "byte {at}");
                }
            }
        }
        for len in 0..bytes.len() {
            assert!(Frame::decode(&bytes[..len]).is_none());
        }
    }
}
