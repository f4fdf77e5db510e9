//! The memory that the upload buffers of all shards share.
//!
//! It is allocated as records arrive, and returns to the system when it is no longer needed or the
//! machine runs short.
// A buffer moves between shards with its partition. Only background tasks take the lock, for one
// chunk at a time and never across an await.
#![allow(clippy::disallowed_types)]

use runtime::buffer::{ChunkPool, ChunkWriter};
use runtime::clock::Nanos;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The unit of allocation. Each partition has one partly filled chunk, and an upload sends each chunk
/// separately.
pub(crate) const CHUNK_BYTES: usize = 128 * 1024;
/// A spare chunk is freed if no buffer has needed it for this time, which is longer than the usual
/// pause between two rounds of uploads.
const UNUSED_MAX: Duration = Duration::from_secs(10);
/// While the buffers fill, the spare chunks that they would take in this number of further periods
/// stay. Partitions with equal loads upload together, and fresh pages cost more than the copy.
const GROWTH_PERIODS: usize = 6;
/// The buffers leave this fraction of the machine's memory available, whatever else uses it.
const MACHINE_RESERVE_DIVISOR: usize = 4;

/// A pool of chunks for upload buffers. Invariant: it never allocates beyond its limit.
pub struct UploadMemory {
    bytes_max: usize,
    state: Mutex<State>,
}

struct State {
    pool: ChunkPool,
    /// The limit in force, which is below `bytes_max` while the machine is short of memory.
    limit_bytes: usize,
    /// The number of spare chunks at the start of the current period, the smallest one since, and
    /// the end of that period.
    spare_at_start: usize,
    unused: usize,
    period_end: Nanos,
    /// The number of chunks that were spare throughout the previous period and are not freed yet.
    unneeded: usize,
}

impl State {
    /// The number of chunks that buffers can still take.
    fn room(&self) -> usize {
        self.limit_bytes.saturating_sub(self.used_bytes()) / CHUNK_BYTES
    }

    fn used_bytes(&self) -> usize {
        self.pool.allocated_bytes() - self.pool.spare() * CHUNK_BYTES
    }
}

impl UploadMemory {
    /// Creates an empty pool that may grow to `bytes_max`.
    #[must_use]
    pub fn new(bytes_max: usize) -> Arc<Self> {
        let pool = ChunkPool::of_huge_pages(CHUNK_BYTES, usize::MAX, 0);
        let state = State {
            pool,
            limit_bytes: bytes_max,
            spare_at_start: 0,
            unused: 0,
            period_end: Nanos(0),
            unneeded: 0,
        };
        Arc::new(Self { bytes_max, state: Mutex::new(state) })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The size of all chunks, whether buffers use them or not.
    #[must_use]
    pub fn allocated_bytes(&self) -> usize {
        self.state().pool.allocated_bytes()
    }

    /// Sets the limit to what a machine can spare that has `available` of its `total` bytes left.
    pub fn fit_machine(&self, available: usize, total: usize) {
        let mut state = self.state();
        let bytes = state.pool.allocated_bytes() + available;
        state.limit_bytes =
            bytes.saturating_sub(total / MACHINE_RESERVE_DIVISOR).min(self.bytes_max);
    }

    /// Whether buffers must drop records, because the limit has fallen.
    #[must_use]
    pub fn is_over_limit(&self) -> bool {
        let state = self.state();
        state.used_bytes() > state.limit_bytes
    }

    pub(crate) fn has_room(&self) -> bool {
        self.state().room() > 0
    }

    /// Takes an empty chunk, unless the limit is reached.
    pub(crate) fn take(&self) -> Option<ChunkWriter> {
        let state = &mut *self.state();
        let may_allocate = state.pool.allocated_bytes() + CHUNK_BYTES <= state.limit_bytes;
        let spare = (state.room() > 0).then(|| state.pool.take_retired())?;
        let chunk = spare.or_else(|| may_allocate.then(|| state.pool.allocate()));
        state.unused = state.unused.min(state.pool.spare());
        chunk
    }

    /// Takes a chunk back. It is reused once no upload refers to it.
    pub(crate) fn give_back(&self, chunk: ChunkWriter) {
        self.state().pool.retire(chunk);
    }

    /// Frees one spare chunk that is beyond the limit or was unused for a whole period. Returns
    /// whether it did. Any shard may call it at any rate.
    pub fn release_unneeded(&self, now: Nanos) -> bool {
        let state = &mut *self.state();
        if now >= state.period_end {
            let spare = state.pool.spare();
            let growth = state.spare_at_start.saturating_sub(spare);
            state.unneeded = state.unused.saturating_sub(GROWTH_PERIODS * growth);
            (state.spare_at_start, state.unused) = (spare, spare);
            state.period_end = now + UNUSED_MAX;
        }
        let is_due = state.unneeded > 0 || state.pool.allocated_bytes() > state.limit_bytes;
        let is_released = is_due && state.pool.release_one();
        state.unneeded = if is_released { state.unneeded.saturating_sub(1) } else { 0 };
        state.unused = state.unused.min(state.pool.spare());
        state.spare_at_start = state.spare_at_start.saturating_sub(is_released.into());
        is_released
    }
}
