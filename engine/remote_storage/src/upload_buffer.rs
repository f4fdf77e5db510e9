//! A leader's copy of the batches that await their upload, so that the upload reads no disk.
//!
//! The log has every record too, so a buffer may lack any of them. When memory is short, it keeps
//! the oldest batches, which are uploaded first, and nothing is copied in vain.

use crate::pieces::{Batches, slices};
use crate::upload_memory::{CHUNK_BYTES, UploadMemory};
use model::Offset;
use runtime::buffer::{ChunkWriter, SharedBytes};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// The size up to which batches are added, read and dropped together. Copying it takes a small part
/// of a time slice.
pub const RUN_BYTES: usize = 512 * 1024;
/// An empty buffer starts with at least this size, so that thousands of quiet partitions do not hold a
/// chunk each.
const FIRST_BYTES_MIN: usize = CHUNK_BYTES / 8;

/// Consecutive whole batches, and their position in the sequence of all bytes of the buffer.
struct Run {
    offsets: Range<Offset>,
    bytes: Range<usize>,
}

/// The buffered batches of one partition. Invariant: the runs ascend and their bytes are adjacent,
/// and every chunk but the last is full.
pub struct UploadBuffer {
    memory: Arc<UploadMemory>,
    runs: VecDeque<Run>,
    chunks: VecDeque<ChunkWriter>,
    /// The position of the first chunk's first byte.
    start: usize,
    end: Offset,
}

impl UploadBuffer {
    /// Creates an empty buffer, which holds no memory.
    #[must_use]
    pub fn new(memory: &Arc<UploadMemory>) -> Self {
        let (runs, chunks) = (VecDeque::new(), VecDeque::new());
        Self { memory: Arc::clone(memory), runs, chunks, start: 0, end: Offset::ZERO }
    }

    /// The offset from which the buffer wants records.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.end
    }

    /// Whether there is memory for more batches.
    #[must_use]
    pub fn may_grow(&self) -> bool {
        self.memory.has_room()
    }

    /// Whether these bytes justify the memory that they would take.
    #[must_use]
    pub fn is_worthwhile(&self, pieces: &[SharedBytes]) -> bool {
        !self.runs.is_empty() || bytes_of(pieces) >= FIRST_BYTES_MIN
    }

    /// Appends a copy of the whole batches with these offsets. Returns false, without any change, if
    /// they do not fit into the memory or do not follow the buffered ones.
    pub fn push(&mut self, offsets: Range<Offset>, pieces: &[SharedBytes]) -> bool {
        let last = self.runs.back();
        if offsets.end <= self.end || last.is_some_and(|last| offsets.start < last.offsets.end) {
            return false;
        }
        let from = last.map_or(self.start, |last| last.bytes.end);
        let (to, count) = (from + bytes_of(pieces), self.chunks.len());
        while self.start + self.chunks.len() * CHUNK_BYTES < to {
            let Some(chunk) = self.memory.take() else {
                self.chunks.drain(count..).for_each(|chunk| self.memory.give_back(chunk));
                return false;
            };
            self.chunks.push_back(chunk);
        }
        let mut index = (from - self.start) / CHUNK_BYTES;
        for mut rest in pieces.iter().map(|piece| &piece[..]) {
            while !rest.is_empty() {
                rest = &rest[self.chunks[index].append(rest)..];
                index += usize::from(self.chunks[index].remaining() == 0);
            }
        }
        self.end = offsets.end;
        match self.runs.back_mut() {
            Some(last)
                if last.offsets.end == offsets.start && to - last.bytes.start <= RUN_BYTES =>
            {
                (last.offsets.end, last.bytes.end) = (offsets.end, to);
            }
            _ => self.runs.push_back(Run { offsets, bytes: from..to }),
        }
        true
    }

    /// Fills the empty `out` with the batch that holds `offset` and some that follow it, without a
    /// copy. Returns the base offset that the first must have, or `None` if the buffer lacks it. The
    /// caller verifies the batches.
    pub fn read(&self, offset: Offset, out: &mut Vec<SharedBytes>) -> Option<Offset> {
        assert!(out.is_empty(), "a read starts without pieces");
        let run = self.runs.get(self.runs.partition_point(|run| run.offsets.end <= offset));
        let Run { offsets, bytes } = run.filter(|run| run.offsets.start <= offset)?;
        let (mut from, to) = (bytes.start - self.start, bytes.end - self.start);
        while from < to {
            let (chunk, at) = (&self.chunks[from / CHUNK_BYTES], from % CHUNK_BYTES);
            let len = (to - from).min(CHUNK_BYTES - at);
            out.push(chunk.share(at..at + len));
            from += len;
        }
        let (mut base, mut skipped_bytes, mut joined) = (offsets.start, 0, Vec::new());
        let mut batches = Batches::new(out, &mut joined);
        while base < offset
            && let Some(batch) = batches.next_batch().filter(|batch| batch.last_offset() < offset)
        {
            (base, skipped_bytes) =
                (batch.last_offset().plus(1), skipped_bytes + batch.bytes().len());
        }
        if skipped_bytes > 0 {
            *out = slices(out, skipped_bytes..bytes.len()).collect();
        }
        Some(base)
    }

    /// Drops the runs that end at or before `offset`, and wants no records below it any more.
    pub fn drop_below(&mut self, offset: Offset) {
        self.end = self.end.max(offset);
        self.runs.drain(..self.runs.partition_point(|run| run.offsets.end <= offset));
        let count = match self.runs.front() {
            Some(first) => (first.bytes.start - self.start) / CHUNK_BYTES,
            None => self.chunks.len(),
        };
        self.chunks.drain(..count).for_each(|chunk| self.memory.give_back(chunk));
        self.start += count * CHUNK_BYTES;
    }

    /// Drops all batches. Their upload reads them from the log.
    pub fn clear(&mut self) {
        self.drop_below(self.end);
    }
}

impl Drop for UploadBuffer {
    fn drop(&mut self) {
        self.clear();
    }
}

fn bytes_of(pieces: &[SharedBytes]) -> usize {
    pieces.iter().map(|piece| piece.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{BatchBuilder, Compression};
    use runtime::clock::Nanos;

    /// A batch of one record, whose size depends on its offset.
    fn batch(offset: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::default();
        builder.begin(0);
        let bytes = [10, 50_000, 131_000, 300_000, 4_000][offset as usize % 5];
        builder.push(0, None, Some(&vec![offset as u8; bytes]), &[]);
        [&offset.to_be_bytes(), &builder.finish(Compression::None)[8..]].concat()
    }

    fn push(buffer: &mut UploadBuffer, offset: i64) -> bool {
        let bytes = batch(offset);
        let pieces = [&bytes[..5], &bytes[5..]].map(SharedBytes::copy_of);
        buffer.push(Offset(offset)..Offset(offset + 1), &pieces)
    }

    /// The offsets below 40 that the buffer has, after a check of their bytes.
    fn offsets(buffer: &UploadBuffer) -> Vec<i64> {
        let has = |offset: &i64| {
            let (mut pieces, mut joined) = (Vec::new(), Vec::new());
            let Some(base) = buffer.read(Offset(*offset), &mut pieces) else { return false };
            assert_eq!(base, Offset(*offset));
            let (mut batches, mut next) = (Batches::new(&pieces, &mut joined), *offset);
            while let Some(found) = batches.next_batch() {
                assert!(found.bytes() == batch(next), "offset {next}");
                next += 1;
            }
            next > *offset
        };
        (0..40).filter(has).collect()
    }

    #[test]
    fn full_buffer_keeps_its_oldest_batches_and_continues_after_a_gap() {
        let memory = UploadMemory::new(8 * CHUNK_BYTES);
        let mut buffer = UploadBuffer::new(&memory);
        assert_eq!((0..20).take_while(|offset| push(&mut buffer, *offset)).count(), 12);
        assert_eq!(offsets(&buffer), Vec::from_iter(0..12));
        buffer.drop_below(Offset(7));
        assert!(push(&mut buffer, 21) && push(&mut buffer, 22) && !push(&mut buffer, 22));
        assert_eq!(offsets(&buffer), [6, 7, 8, 9, 10, 11, 21, 22]);
        buffer.clear();
        assert!(push(&mut buffer, 31));
        assert_eq!((offsets(&buffer), memory.allocated_bytes()), (vec![31], 8 * CHUNK_BYTES));
    }

    #[test]
    fn spare_memory_stays_while_a_buffer_fills_again() {
        let memory = UploadMemory::new(usize::MAX);
        let mut buffer = UploadBuffer::new(&memory);
        assert!((0..20).all(|offset| push(&mut buffer, offset)));
        buffer.clear();
        let bytes = memory.allocated_bytes();
        for period in 0..4 {
            assert!(!memory.release_unneeded(Nanos(period as u64 * 10_000_000_000)));
            assert!((0..5).all(|index| push(&mut buffer, 20 + 5 * period + index)));
        }
        assert_eq!(memory.allocated_bytes(), bytes);
    }

    #[test]
    fn memory_returns_to_the_system_when_it_is_unused_or_the_machine_is_short() {
        let memory = UploadMemory::new(usize::MAX);
        let chunks_at = |seconds: u64| {
            while memory.release_unneeded(Nanos(seconds * 1_000_000_000)) {}
            memory.allocated_bytes() / CHUNK_BYTES
        };
        let (mut first, mut second) = (UploadBuffer::new(&memory), UploadBuffer::new(&memory));
        assert!(push(&mut first, 3) && push(&mut second, 3));
        drop(first);
        assert_eq!([0, 9, 10, 100].map(chunks_at), [6, 6, 3, 3]);
        memory.fit_machine(1 << 30, 4 << 30);
        assert!(!memory.is_over_limit() && !push(&mut second, 8));
        memory.fit_machine(1 << 29, 4 << 30);
        assert!(memory.is_over_limit());
        second.clear();
        assert_eq!(chunks_at(100), 0);
        memory.fit_machine(2 << 30, 4 << 30);
        assert!(push(&mut second, 8));
    }
}
