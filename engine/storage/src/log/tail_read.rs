//! Reads the newest batches of a log from the tail cache, without copying them.

use crate::log::log::{Log, LogState, Read, ReadEnd};
use crate::log::segment::Header;
use model::Offset;
use model::limits::BATCH_HEADER_BYTES;
use runtime::buffer::SharedBytes;
use std::ops::Range;

impl Log {
    /// Reads from the tail cache. Appends to `out` the batch that holds `offset` and those after
    /// it, below offset `below` and up to `bytes_max`. The first batch with records is returned
    /// whole even if it is larger, because some clients do not get past a response without records.
    ///
    /// # Panics
    /// If `below` is above the written offset.
    pub fn read_cached(
        &self,
        offset: Offset,
        bytes_max: usize,
        below: Offset,
        out: &mut Vec<SharedBytes>,
    ) -> Read {
        self.read_tail(offset, bytes_max, below, out).map_or(Read::Miss, |it| Read::Bytes(it.bytes))
    }

    /// Reads as `read_cached` does, and also returns the offset at which the read ended. Returns
    /// `None` if the batch is not cached.
    pub fn read_tail(
        &self,
        mut offset: Offset,
        bytes_max: usize,
        below: Offset,
        out: &mut Vec<SharedBytes>,
    ) -> Option<ReadEnd> {
        let state = self.state.borrow();
        assert!(below <= state.positions.safe().offset, "only written records are read");
        let (mut empty_bytes, pieces) = (0, out.len());
        while offset < below {
            let index = state.segment_of(offset);
            let found = state.locate_cached(index, offset).and_then(|(start, first)| {
                state.segments[index].last_found.set((first.base_offset, start));
                Some((start, first, state.end_cached(index, below)?))
            });
            let Some((start, first, end)) = found else {
                out.truncate(pieces);
                return None;
            };
            assert!(start <= end, "the range starts at or before its end");
            let is_empty = first.bytes as usize == BATCH_HEADER_BYTES && start < end;
            let left = if is_empty { 0 } else { bytes_max.saturating_sub(empty_bytes) };
            let wanted = left.max(first.bytes as usize).min((end - start) as usize);
            state.segments[index].share_cached(start, start + wanted as u32, out);
            if !is_empty {
                let limit = state.segments.get(index + 1).map_or(below, |it| it.base.min(below));
                let end = if start + wanted as u32 == end { limit } else { offset.plus(1) };
                return Some(ReadEnd { bytes: empty_bytes + wanted, end });
            }
            (empty_bytes, offset) = (empty_bytes + wanted, first.last_offset.plus(1));
        }
        Some(ReadEnd { bytes: empty_bytes, end: offset })
    }

    /// Appends to `out` the first cached batch that ends after `from`, and those that follow it in its
    /// segment, up to `bytes_max` in all. It returns only whole, written batches, and at least one.
    /// The result is their offsets, or `None` if the cache has no such batch.
    pub fn read_next_cached(
        &self,
        from: Offset,
        bytes_max: usize,
        out: &mut Vec<SharedBytes>,
    ) -> Option<Range<Offset>> {
        let state = self.state.borrow();
        let safe = state.positions.safe();
        if from >= safe.offset {
            return None;
        }
        (state.segment_of(from)..=safe.segment).find_map(|index| {
            let segment = &state.segments[index];
            let oldest = || Some((segment.boundary, segment.header_at(segment.boundary)?));
            let found = state.locate_cached(index, from.max(segment.base)).or_else(oldest);
            let (start, first) = found.filter(|(_, first)| first.last_offset >= from)?;
            let room = state.end_cached(index, safe.offset)?.checked_sub(start)? as usize;
            let room = room.min(bytes_max.max(first.bytes as usize));
            let (mut bytes, mut end) = (0, first.base_offset);
            while let Some(next) = segment.header_at(start + bytes)
                && bytes as usize + next.bytes as usize <= room
            {
                (bytes, end) = (bytes + next.bytes, next.last_offset.plus(1));
            }
            (bytes > 0).then(|| {
                segment.share_cached(start, start + bytes, out);
                first.base_offset..end
            })
        })
    }

    /// Whether a batch without records may be at or after this offset.
    #[must_use]
    pub fn may_have_empty_batch(&self, from: Offset) -> bool {
        self.empty_below.get().is_none_or(|end| from < end)
    }
}

impl LogState {
    /// The position and header of the batch that holds `offset`. It scans the cached headers from the
    /// preceding index entry, or from the first cached batch.
    fn locate_cached(&self, index: usize, offset: Offset) -> Option<(u32, Header)> {
        let segment = &self.segments[index];
        let floor = segment.index.as_ref().map_or(0, |i| i.floor(offset.since(segment.base)));
        let (last_offset, last_position) = segment.last_found.get();
        let mut position = if last_offset <= offset { floor.max(last_position) } else { floor };
        if position < segment.cached_from() {
            position = segment.boundary;
            if offset < segment.header_at(position)?.base_offset {
                return None;
            }
        }
        loop {
            let header = segment.header_at(position)?;
            if offset <= header.last_offset {
                return Some((position, header));
            }
            position += header.bytes;
        }
    }

    /// The position at which the batches below offset `below` end in a segment.
    fn end_cached(&self, index: usize, below: Offset) -> Option<u32> {
        let safe = self.positions.safe();
        assert!(index <= safe.segment, "only safe bytes are read");
        let (end, end_offset) = if index < safe.segment {
            (self.segments[index].end, self.segments[index + 1].base)
        } else {
            (safe.position, safe.offset)
        };
        if below >= end_offset {
            return Some(end);
        }
        Some(self.locate_cached(index, below)?.0)
    }
}
