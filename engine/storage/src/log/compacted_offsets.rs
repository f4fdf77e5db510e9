//! Verifies the base offsets that a read finds in a compacted segment.
//!
//! No CRC covers a base offset, and compaction leaves gaps, so a wrong one can look valid. Each index
//! entry has a checksum of the batch headers since the previous entry, which reveals it.

use crate::log::index::{IndexEntry, header_of};
use crate::log::log::Log;
use crate::log::segment::LogSegment;
use model::{RecordBatch, crc32c};

fn batches(mut bytes: &[u8]) -> impl Iterator<Item = RecordBatch<'_>> {
    std::iter::from_fn(move || {
        let (batch, rest) = RecordBatch::split_first(bytes).ok()?;
        bytes = rest;
        Some(batch)
    })
}

/// The index entries at or after `position`, if the segment is compacted.
fn entries_from(segment: &LogSegment, position: u32) -> Option<&[IndexEntry]> {
    assert!(position <= segment.end, "the position is in the segment");
    let entries = segment.compacted.and(segment.index.as_ref())?.entries();
    Some(&entries[entries.partition_point(|entry| entry.position < position)..])
}

impl Log {
    /// Extends a read of `bytes` at `start` of a compacted segment to the next index entry, or to
    /// the segment's end.
    pub(super) fn to_whole_intervals(&self, index: usize, start: u32, bytes: usize) -> usize {
        let segment = &self.state.borrow().segments[index];
        let Some(entries) = entries_from(segment, start + bytes as u32) else { return bytes };
        let end = entries.first().map(|entry| entry.position).or(segment.corrupt_at);
        bytes.max(end.unwrap_or(segment.end).saturating_sub(start) as usize)
    }

    /// The length of `bytes`, which begin at the index entry at `start`, up to the first index
    /// interval with a corrupt base offset. Corruption that a batch shows by itself is left to the
    /// caller, which can locate it exactly.
    pub(super) fn bytes_with_intact_offsets(
        &self,
        index: usize,
        start: u32,
        bytes: &[u8],
    ) -> usize {
        let state = self.state.borrow();
        let segment = &state.segments[index];
        let Some(known) = segment.compacted.and(segment.index.as_ref()) else {
            return bytes.len();
        };
        let end_offset = state.segments.get(index + 1).map_or(state.log_end, |next| next.base);
        let looks_valid = |batch: &RecordBatch<'_>| {
            let base = batch.base_offset();
            batch.crc_matches() && base < end_offset && self.belongs_at(*batch, base, true)
        };
        let mut from = 0;
        while let Some((end, expected)) = known.interval_at(start + from as u32) {
            let Some(interval) = bytes.get(from..(end - start) as usize) else { break };
            let mut chain = crc32c::Digest::default();
            batches(interval).for_each(|batch| chain.update(header_of(batch)));
            let valid = batches(interval).take_while(looks_valid).map(|batch| batch.bytes().len());
            if chain.finish() != expected && valid.sum::<usize>() == interval.len() {
                return from;
            }
            from += interval.len();
        }
        // An older index has no checksum of the last interval. Of two batches that overlap, either may be corrupt.
        let rest = &bytes[from..];
        for (batch, next) in batches(rest).zip(batches(rest).skip(1)) {
            if batch.base_offset() < end_offset && next.base_offset() <= batch.last_offset() {
                return from;
            }
            from += batch.bytes().len();
        }
        bytes.len()
    }
}
