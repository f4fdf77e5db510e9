//! The memory of fetch responses, from the read of their records until they are sent.
//!
//! All shards share one budget. No fetch waits for it: responses get smaller as it fills, so that
//! clients that do not read cannot stop those that do.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A fetch may read this much even if the budget is used up, so that every client makes progress.
const AVAILABLE_BYTES_MIN: usize = 64 * 1024;

/// The broker-wide memory budget for fetch responses. Shards that read at the same moment can
/// exceed it by what they read.
pub(crate) struct FetchMemory {
    bytes_max: usize,
    held: AtomicUsize,
}

/// A part of the budget, which is released on drop. It can move to another shard.
pub(crate) struct HeldFetch {
    memory: Arc<FetchMemory>,
    bytes: Cell<usize>,
}

impl FetchMemory {
    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, held: AtomicUsize::new(0) })
    }

    /// The number of bytes that one fetch may read now, which is half of the unused budget.
    pub(crate) fn available(&self) -> usize {
        (self.bytes_max.saturating_sub(self.held.load(Relaxed)) / 2).max(AVAILABLE_BYTES_MIN)
    }

    /// Reserves `wanted` bytes, or as many as are available.
    pub(crate) fn grant(self: &Arc<Self>, wanted: usize) -> HeldFetch {
        let granted = self.hold();
        granted.set(wanted.min(self.available()));
        granted
    }

    /// Returns an empty reservation of fetch memory, whose size can be set later.
    pub(crate) fn hold(self: &Arc<Self>) -> HeldFetch {
        HeldFetch { memory: Arc::clone(self), bytes: Cell::new(0) }
    }
}

impl HeldFetch {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    pub(crate) fn set(&self, bytes: usize) {
        // An unchanged amount does not write to the cache line that all shards read.
        let change = bytes.wrapping_sub(self.bytes.replace(bytes));
        if change != 0 {
            self.memory.held.fetch_add(change, Relaxed);
        }
    }
}

impl Drop for HeldFetch {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetch_memory_grants_shrink_to_a_minimum_as_the_budget_fills_and_recover_on_release() {
        let memory = FetchMemory::new(1 << 20);
        let held: Vec<HeldFetch> = (0..6).map(|_| memory.grant(50 << 20)).collect();
        let kib: Vec<usize> = held.iter().map(|granted| granted.bytes() / 1024).collect();
        assert_eq!(kib, [512, 256, 128, 64, 64, 64]);
        drop(held);
        assert_eq!(memory.grant(1000).bytes(), 1000);
        assert_eq!(memory.held.load(Relaxed), 0);
    }
}
