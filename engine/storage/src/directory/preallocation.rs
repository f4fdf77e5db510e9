//! The budget for space that the segments of one log directory have allocated ahead of their
//! records.

use model::limits::DISK_BLOCK_BYTES;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The budget is at most this fraction of the volume: 5%.
const VOLUME_DIVISOR: u64 = 20;
/// One log gets at most this fraction of the unused budget, so that some is left for the next.
const GRANT_DIVISOR: u64 = 4;

/// The preallocated bytes of a directory and their limit. All shards share it.
#[derive(Debug)]
pub struct Preallocation {
    bytes: AtomicU64,
    limit: AtomicU64,
}

impl Default for Preallocation {
    fn default() -> Self {
        Self { bytes: AtomicU64::new(0), limit: AtomicU64::new(u64::MAX) }
    }
}

impl Preallocation {
    /// The bytes that are allocated and hold no records, as of each log's last flush.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Whether the logs should release their preallocated disk space, because the limit has dropped
    /// below the amount in use.
    #[must_use]
    pub fn is_over_limit(&self) -> bool {
        self.bytes() > self.limit.load(Relaxed)
    }

    /// Derives the limit from the volume. It leaves other writers half of the unused space.
    pub fn fit_to(&self, total_bytes: u64, free_bytes: u64) {
        let unused = free_bytes.saturating_add(self.bytes());
        self.limit.store((total_bytes / VOLUME_DIVISOR).min(unused / 2), Relaxed);
    }

    /// Stops all preallocation until `fit_to` next recomputes the limit, because a write has found
    /// the disk full.
    pub(crate) fn suspend(&self) {
        self.limit.store(0, Relaxed);
    }
}

/// One log's part of `Preallocation::bytes`, which it returns when it is dropped.
pub(crate) struct Charge {
    budget: Arc<Preallocation>,
    bytes: u64,
}

impl Charge {
    pub(crate) fn new(budget: &Arc<Preallocation>) -> Self {
        Self { budget: Arc::clone(budget), bytes: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Whether more than half of the budget is unused.
    pub(crate) fn is_plentiful(&self) -> bool {
        self.budget.bytes() < self.budget.limit.load(Relaxed) / 2
    }

    pub(crate) fn set(&mut self, bytes: u64) {
        if bytes != self.bytes {
            let before = self.budget.bytes.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
            assert!(before >= self.bytes, "the total includes this charge");
            self.bytes = bytes;
        }
    }

    /// Takes at most `wanted` more bytes from the directory's preallocation budget for this log, in
    /// whole blocks. Returns the number of bytes granted.
    pub(crate) fn grow(&mut self, wanted: u64) -> u64 {
        let (limit, block) = (self.budget.limit.load(Relaxed), DISK_BLOCK_BYTES as u64);
        let mut granted = 0;
        let grant = |total: u64| {
            granted = wanted.min(limit.saturating_sub(total) / GRANT_DIVISOR) / block * block;
            Some(total + granted)
        };
        let _ = self.budget.bytes.try_update(Relaxed, Relaxed, grant);
        self.bytes += granted;
        granted
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
