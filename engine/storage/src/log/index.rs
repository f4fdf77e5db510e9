//! The sparse index of a segment. Each 24-byte entry has an offset, a position, a timestamp, and a
//! checksum of the batch headers since the previous entry.

use model::crc32c;
use model::limits::INDEX_INTERVAL_BYTES;
use model::{Offset, RecordBatch};
use std::collections::VecDeque;
use std::ops::Range;

const MAGIC: &[u8; 8] = b"WEIRIDX1";
const HEADER_BYTES: usize = 20;
const ENTRY_BYTES: usize = 24;
/// The first of several entries ends with this value if every batch of the segment has records.
const NO_EMPTY_BATCH: u32 = 1;
/// An index remembers the ends of this number of reads.
const READ_ENDS_MAX: usize = 32;

/// An index entry, which points at one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexEntry {
    /// The base offset of the batch, relative to that of the segment.
    pub relative_offset: u32,
    /// The byte position of the batch in the segment.
    pub position: u32,
    /// The largest timestamp of all earlier batches in the segment, in milliseconds since the Unix
    /// epoch, or -1.
    pub max_timestamp_before: i64,
    /// The CRC-32C of the batch headers from the previous entry up to, and excluding, this batch.
    pub header_chain: u32,
}

impl IndexEntry {
    /// Decodes one entry of an index file. Returns `None` for any other number of bytes.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; ENTRY_BYTES] = bytes.try_into().ok()?;
        Some(Self {
            relative_offset: u32::from_be_bytes(bytes[..4].try_into().expect("4 bytes")),
            position: u32::from_be_bytes(bytes[4..8].try_into().expect("4 bytes")),
            max_timestamp_before: i64::from_be_bytes(bytes[8..16].try_into().expect("8 bytes")),
            header_chain: u32::from_be_bytes(bytes[16..20].try_into().expect("4 bytes")),
        })
    }
}

/// The bytes of the last entry in an index file of this length. The range is empty without one.
pub(crate) fn last_entry_in(file_bytes: u32) -> Range<u32> {
    let end = file_bytes.saturating_sub(size_of::<u32>() as u32);
    if end < (HEADER_BYTES + ENTRY_BYTES) as u32 { 0..0 } else { end - ENTRY_BYTES as u32..end }
}

/// The index of one segment. Invariant: entries ascend in offset, position and timestamp.
#[derive(Clone, Default)]
pub struct SegmentIndex {
    entries: Vec<IndexEntry>,
    max_timestamp: i64,
    chain: crc32c::Digest,
    /// The length of the segment and the checksum of the headers from the last entry on, if the
    /// index file had that checksum.
    tail: Option<(u32, u32)>,
    /// Whether a batch has no records, or the index file does not rule that out.
    pub(crate) may_have_empty_batch: bool,
    /// The offsets and positions at which recent reads have ended, and the next ones will start.
    read_ends: VecDeque<(Offset, u32)>,
}

impl SegmentIndex {
    /// An empty index.
    #[must_use]
    pub fn new() -> Self {
        Self { max_timestamp: -1, ..Self::default() }
    }

    /// Adds the batch that starts at `position` and has this stored header.
    pub fn on_batch(
        &mut self,
        base: Offset,
        batch_base: Offset,
        position: u32,
        header: &[u8],
        max_timestamp: i64,
    ) {
        assert_eq!(
            header.len(),
            model::limits::BATCH_HEADER_BYTES,
            "the header has the length of a batch header"
        );
        let goes_on = self.entries.last().is_none_or(|last| last.position <= position);
        assert!(goes_on, "batches come in the order of their positions");
        let due = self.entries.last().is_none_or(|e| position - e.position >= INDEX_INTERVAL_BYTES);
        // Current segments roll before a relative offset overflows. In an older one, reads scan on
        // from the last entry.
        let relative = u32::try_from(batch_base.since(base)).ok();
        if let Some(relative_offset) = relative.filter(|_| due) {
            self.entries.push(IndexEntry {
                relative_offset,
                position,
                max_timestamp_before: self.max_timestamp,
                header_chain: self.chain.finish(),
            });
            self.chain = crc32c::Digest::default();
        }
        self.chain.update(header);
        self.may_have_empty_batch |= header.ends_with(&[0; 4]);
        self.max_timestamp = self.max_timestamp.max(max_timestamp);
    }

    /// The position of the last entry at or before a relative offset, or 0 if there is none.
    #[must_use]
    pub fn floor(&self, relative: i64) -> u32 {
        self.entry_before(relative).map_or(0, |entry| entry.position)
    }

    /// The last entry at or before a relative offset.
    #[must_use]
    pub fn entry_before(&self, relative: i64) -> Option<&IndexEntry> {
        let is_before = |entry: &IndexEntry| i64::from(entry.relative_offset) <= relative;
        // A consumer that keeps up needs one of the last entries.
        let recent = self.entries.iter().rev().take(4).find(|entry| is_before(entry));
        recent.or_else(|| self.entries[..self.entries.partition_point(is_before)].last())
    }

    /// Remembers the offset and the position after a verified batch.
    pub(crate) fn on_read(&mut self, next: Offset, position: u32) {
        if self.read_end_at(next).is_none() {
            self.read_ends.truncate(READ_ENDS_MAX - 1);
            self.read_ends.push_front((next, position));
        }
    }

    /// The position of the first batch at or after `offset`, if a recent read has ended there.
    pub(crate) fn read_end_at(&self, offset: Offset) -> Option<u32> {
        self.read_ends.iter().find(|(next, _)| *next == offset).map(|(_, position)| *position)
    }

    /// The entry from which to scan for the first batch that reaches `timestamp`.
    #[must_use]
    pub fn entry_before_timestamp(&self, timestamp: i64) -> Option<&IndexEntry> {
        let after = self.entries.partition_point(|e| e.max_timestamp_before < timestamp);
        after.checked_sub(1).map(|index| &self.entries[index])
    }

    /// The largest timestamp of the indexed batches, or -1 if there is none.
    #[must_use]
    pub fn max_timestamp(&self) -> i64 {
        self.max_timestamp
    }

    /// The entries, in ascending order.
    #[must_use]
    pub fn entries(&self) -> &[IndexEntry] {
        &self.entries
    }

    /// Completes the index of a compacted segment with the checksum of its last interval.
    pub(crate) fn seal(&mut self, log_bytes: u32) {
        self.tail = Some((log_bytes, self.chain.finish()));
    }

    /// The end of the interval that starts at `position`, and the checksum of its batch headers.
    pub(crate) fn interval_at(&self, position: u32) -> Option<(u32, u32)> {
        let at = self.entries.binary_search_by_key(&position, |entry| entry.position).ok()?;
        self.entries.get(at + 1).map(|next| (next.position, next.header_chain)).or(self.tail)
    }

    /// Whether these entries are a prefix of those of `whole`, another index of the same segment.
    #[must_use]
    pub fn agrees_with(&self, whole: &Self) -> bool {
        whole.entries.starts_with(&self.entries)
    }

    /// The last entry.
    #[must_use]
    pub fn last(&self) -> Option<IndexEntry> {
        self.entries.last().copied()
    }

    /// Encodes the index file for a segment of `log_bytes`.
    #[must_use]
    pub fn encode(&self, log_bytes: u64) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEADER_BYTES + self.entries.len() * ENTRY_BYTES + 12);
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&(self.entries.len() as u32).to_be_bytes());
        out.extend_from_slice(&log_bytes.to_be_bytes());
        for entry in &self.entries {
            out.extend_from_slice(&entry.relative_offset.to_be_bytes());
            out.extend_from_slice(&entry.position.to_be_bytes());
            out.extend_from_slice(&entry.max_timestamp_before.to_be_bytes());
            out.extend_from_slice(&entry.header_chain.to_be_bytes());
            let extra = match Some(entry) {
                it if it == self.entries.last() => self.tail.map_or(0, |(_, chain)| chain),
                it if it == self.entries.first() && !self.may_have_empty_batch => NO_EMPTY_BATCH,
                _ => 0,
            };
            out.extend_from_slice(&extra.to_be_bytes());
        }
        assert_eq!(
            out.len(),
            HEADER_BYTES + self.entries.len() * ENTRY_BYTES,
            "the encoded length matches the format"
        );
        let ends = self.entries.last().is_none_or(|last| u64::from(last.position) < log_bytes);
        assert!(ends, "entries point into the log");
        let crc = crc32c::checksum(&out);
        out.extend_from_slice(&crc.to_be_bytes());
        out
    }

    /// Decodes an index file. Returns `None` unless it is intact and covers at most `log_bytes`.
    /// The caller completes the index by replaying the batches from the last entry on.
    #[must_use]
    pub fn decode(bytes: &[u8], log_bytes: u64) -> Option<Self> {
        let (body, crc) = bytes.split_last_chunk::<4>()?;
        let entries = body.strip_prefix(MAGIC)?.get(12..)?;
        let count = u32::from_be_bytes(body[8..12].try_into().ok()?) as usize;
        let length = u64::from_be_bytes(body[12..20].try_into().ok()?);
        let whole = u32::from_be_bytes(*crc) == crc32c::checksum(body);
        if !whole || length > log_bytes || entries.len() != count.checked_mul(ENTRY_BYTES)? {
            return None;
        }
        let may_have_empty_batch = count > 1 && entries[20..24] != NO_EMPTY_BATCH.to_be_bytes();
        let entries: Vec<_> = entries
            .as_chunks::<ENTRY_BYTES>()
            .0
            .iter()
            .filter_map(|entry| IndexEntry::decode(entry))
            .collect();
        // Even with a valid checksum, reject entries that do not ascend or that point past the log.
        let ascend = |pair: &[IndexEntry]| {
            pair[0].position < pair[1].position && pair[0].relative_offset < pair[1].relative_offset
        };
        let fits = entries.last().is_none_or(|last| u64::from(last.position) < length);
        if !fits || !entries.windows(2).all(ascend) {
            return None;
        }
        let max_timestamp = entries.last().map_or(-1, |last| last.max_timestamp_before);
        let chain = u32::from_be_bytes(*body.last_chunk()?);
        let tail = (count > 0 && chain != 0).then_some((length as u32, chain));
        Some(Self { entries, max_timestamp, tail, may_have_empty_batch, ..Self::default() })
    }
}

/// The header bytes of a batch, over which the index computes the checksum
/// `IndexEntry::header_chain`.
#[must_use]
pub fn header_of<'a>(batch: RecordBatch<'a>) -> &'a [u8] {
    &batch.bytes()[..model::limits::BATCH_HEADER_BYTES]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sparse_index_finds_offsets_and_timestamps_round_trips_and_rejects_a_corrupt_file() {
        let mut index = SegmentIndex::new();
        for batch in 0..100u32 {
            let base = Offset(1000 + i64::from(batch) * 10);
            index.on_batch(
                Offset(1000),
                base,
                batch * 10_000,
                &[batch as u8; 61],
                i64::from(batch),
            );
        }
        assert_eq!(index.entries.len(), 25);
        assert_eq!(index.floor(0), 0);
        assert_eq!(index.floor(45), 40_000);
        assert_eq!(index.floor(i64::MAX), 960_000);
        assert_eq!(index.entry_before_timestamp(0).unwrap().position, 0);
        assert_eq!(index.entry_before_timestamp(5).unwrap().position, 40_000);
        let bytes = index.encode(1_000_000);
        let back = SegmentIndex::decode(&bytes, 1_000_000).unwrap();
        assert_eq!(back.entries, index.entries);
        assert!(SegmentIndex::decode(&bytes, 999).is_none(), "another log's length");
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 4;
            assert!(SegmentIndex::decode(&damaged, 1_000_000).is_none(), "byte {at}");
        }
    }
}
