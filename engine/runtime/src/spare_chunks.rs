//! Reuses large chunks across threads, because faulting in fresh memory costs more than filling it.
//!
//! A chunk returns when its last reader drops it. The chunks in use and the spare ones together
//! never take more memory than those in use took at their peak.

use crate::buffer::{Chunk, ChunkWriter};
use crate::clock::Nanos;
use crossbeam::queue::SegQueue;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

/// The capacity of every reused chunk.
pub const SPARE_CHUNK_BYTES: usize = 1024 * 1024;
/// A spare chunk is freed if no caller has needed it for this time.
const UNUSED_MAX: Duration = Duration::from_secs(10);

/// A pool of 1 MiB chunks whose last reader has dropped them, and that any thread can reuse.
#[derive(Default)]
pub struct SpareChunks {
    chunks: Arc<SegQueue<Chunk>>,
    /// The smallest number of spare chunks since the last trim.
    unused: AtomicUsize,
    next_trim: AtomicU64,
}

impl SpareChunks {
    /// The memory that a chunk from `take(bytes)` occupies. A request for more than half of
    /// `SPARE_CHUNK_BYTES` is rounded up to at least that size.
    #[must_use]
    pub fn held_for(bytes: usize) -> usize {
        if bytes > SPARE_CHUNK_BYTES / 2 { bytes.max(SPARE_CHUNK_BYTES) } else { bytes }
    }

    /// Returns an empty chunk for at least `bytes`, which must be above zero.
    #[must_use]
    pub fn take(&self, bytes: usize) -> ChunkWriter {
        let writer = if Self::held_for(bytes) == SPARE_CHUNK_BYTES {
            let chunk = self.chunks.pop().unwrap_or_else(|| Chunk::new(SPARE_CHUNK_BYTES));
            ChunkWriter::returning(chunk, Arc::downgrade(&self.chunks))
        } else {
            // Free at least as much spare memory as this chunk of another size will allocate.
            self.free(bytes.div_ceil(SPARE_CHUNK_BYTES));
            ChunkWriter::to_fill(bytes)
        };
        self.unused.fetch_min(self.chunks.len(), Relaxed);
        writer
    }

    /// Frees the chunks that have been spare for a long time. Any thread may call it at any rate.
    pub fn trim(&self, now: Nanos) {
        let advance = |due| (now.0 >= due).then_some((now + UNUSED_MAX).0);
        if self.next_trim.try_update(Relaxed, Relaxed, advance).is_ok() {
            self.free(self.unused.load(Relaxed));
            self.unused.store(self.chunks.len(), Relaxed);
        }
    }

    fn free(&self, count: usize) {
        std::iter::from_fn(|| self.chunks.pop()).take(count).for_each(drop);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_spare(count: usize) -> SpareChunks {
        let spare = SpareChunks::default();
        drop((0..count).map(|_| spare.take(SPARE_CHUNK_BYTES)).collect::<Vec<_>>());
        spare
    }

    #[test]
    fn a_chunk_is_reused_after_its_last_reader_and_may_outlive_the_pool() {
        let spare = with_spare(0);
        let mut writer = spare.take(SPARE_CHUNK_BYTES - 1);
        writer.append(b"first");
        let shared = writer.share(0..5);
        let address = shared.as_ptr();
        drop(writer);
        let mut other = spare.take(SPARE_CHUNK_BYTES);
        other.append(b"other");
        assert_eq!(&*shared, b"first");
        drop(shared);
        let again = spare.take(SPARE_CHUNK_BYTES);
        assert_eq!((again.bytes().as_ptr(), again.filled()), (address, 0));
        drop(spare);
        assert_eq!(other.bytes(), b"other");
    }

    #[test]
    fn allocating_a_chunk_of_another_size_frees_spare_chunks() {
        let spare = with_spare(5);
        drop(spare.take(100));
        assert_eq!(spare.chunks.len(), 4);
        assert!(spare.take(2 * SPARE_CHUNK_BYTES + 1).capacity() > 2 * SPARE_CHUNK_BYTES);
        assert_eq!(spare.chunks.len(), 1);
    }

    #[test]
    fn trim_frees_only_the_spare_chunks_that_were_unused_for_a_whole_period() {
        let spare = with_spare(5);
        spare.trim(Nanos(0));
        drop([spare.take(SPARE_CHUNK_BYTES), spare.take(SPARE_CHUNK_BYTES)]);
        spare.trim(Nanos(1));
        assert_eq!(spare.chunks.len(), 5);
        spare.trim(Nanos(0) + UNUSED_MAX);
        assert_eq!(spare.chunks.len(), 2);
        spare.trim(Nanos(0) + 2 * UNUSED_MAX);
        assert_eq!(spare.chunks.len(), 0);
    }
}
