//! Reads the newest batches of a log from the tail cache, without copying them.

use crate::log::log::{Log, LogState, Read, ReadEnd};
use crate::log::segment::Header;
use model::Offset;
use runtime::buffer::SharedBytes;

impl Log {
    /// Reads from the tail cache. Appends to `out` the batch that holds `offset` and those after
    /// it, below offset `below` and up to `bytes_max`. The first batch is returned whole even if it
    /// is larger.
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
        offset: Offset,
        bytes_max: usize,
        below: Offset,
        out: &mut Vec<SharedBytes>,
    ) -> Option<ReadEnd> {
        let state = self.state.borrow();
        assert!(below <= state.safe().offset, "only written records are read");
        if offset >= below {
            return Some(ReadEnd { bytes: 0, end: offset });
        }
        let index = state.segment_of(offset);
        let (start, first) = state.locate_cached(index, offset)?;
        state.segments[index].last_found.set((first.base_offset, start));
        let end = state.end_cached(index, below)?;
        assert!(start <= end, "the range starts at or before its end");
        let wanted = bytes_max.max(first.bytes as usize).min((end - start) as usize);
        let segment = &state.segments[index];
        segment.share_cached(start, start + wanted as u32, out);
        let is_whole = start + wanted as u32 == end;
        let limit = state.segments.get(index + 1).map_or(below, |next| next.base.min(below));
        Some(ReadEnd { bytes: wanted, end: if is_whole { limit } else { offset.plus(1) } })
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
        let safe = self.safe();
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
