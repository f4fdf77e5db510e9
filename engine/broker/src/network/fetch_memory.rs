//! The memory of fetch responses, from the read of their records until they are sent.
//!
//! All shards share one budget. No fetch waits for it: responses get smaller as it fills, so that
//! clients that do not read cannot stop those that do. Ranges of files hold no memory, and the tail
//! cache has its own budget, so neither counts. Followers have a share that consumers cannot take.

use runtime::clock::Nanos;
use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use wire::fetch::FetchRequest;

/// A fetch may read this much even if the budget is used up, so that every client makes progress.
const AVAILABLE_BYTES_MIN: usize = 64 * 1024;

/// The budget is used up for a fetch that can get less than this fraction of it.
const USED_UP_DIVISOR: usize = 16;
/// A demand for memory lasts until every shard has checked its connections once.
const DEMAND_LASTS: Duration = Duration::from_millis(1500);

/// A number of bytes that a client has recently lacked.
#[derive(Default)]
struct Demand {
    bytes: AtomicUsize,
    until: AtomicU64,
}

impl Demand {
    fn raise(&self, bytes: usize, now: Nanos) {
        if bytes >= self.bytes(now) {
            self.bytes.store(bytes, Relaxed);
            self.until.store((now + DEMAND_LASTS).0, Relaxed);
        }
    }

    fn bytes(&self, now: Nanos) -> usize {
        if now.0 < self.until.load(Relaxed) { self.bytes.load(Relaxed) } else { 0 }
    }
}

/// The kind of client for which a fetch holds memory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fetcher {
    Consumer,
    Follower,
}

impl Fetcher {
    pub(crate) fn of(fetch: &FetchRequest<'_>) -> Self {
        if fetch.replica_id < 0 { Self::Consumer } else { Self::Follower }
    }
}

/// The broker-wide memory budget for fetch responses. Shards that read at the same moment can
/// exceed it by what they read.
pub(crate) struct FetchMemory {
    bytes_max: usize,
    /// The bytes that each kind of `Fetcher` holds.
    held: [AtomicUsize; 2],
    /// The memory that a fetch wanted when the budget was used up.
    wanted: Demand,
    /// The evicted slabs that a tail cache needs back from responses.
    wanted_slabs: Demand,
}

/// A part of the budget, which is released on drop. It can move to another shard.
pub(crate) struct HeldFetch {
    memory: Arc<FetchMemory>,
    fetcher: Cell<Fetcher>,
    bytes: Cell<usize>,
}

impl FetchMemory {
    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        let (held, wanted, wanted_slabs) = Default::default();
        Arc::new(Self { bytes_max, held, wanted, wanted_slabs })
    }

    /// The number of bytes that one fetch may read now, which is half of the unused budget.
    pub(crate) fn available(&self, fetcher: Fetcher) -> usize {
        let [mut consumers, followers] = self.held.each_ref().map(|held| held.load(Relaxed));
        if fetcher == Fetcher::Follower {
            consumers = consumers.min(self.bytes_max / 4 * 3);
        }
        (self.bytes_max.saturating_sub(consumers + followers) / 2).max(AVAILABLE_BYTES_MIN)
    }

    /// Records that a fetch had records for `wanted` bytes, but got only the `available` memory.
    pub(crate) fn on_shrunk(&self, available: usize, wanted: usize, now: Nanos) {
        if available <= (self.bytes_max / USED_UP_DIVISOR).max(AVAILABLE_BYTES_MIN) {
            self.wanted.raise(wanted.min(self.bytes_max / 4), now);
        }
    }

    /// Whether a recent fetch would still lack memory.
    pub(crate) fn is_wanted(&self, now: Nanos) -> bool {
        self.wanted.bytes(now) > self.available(Fetcher::Consumer)
    }

    /// Records that a tail cache needs `bytes` of evicted slabs back.
    pub(crate) fn want_slabs(&self, bytes: usize, now: Nanos) {
        self.wanted_slabs.raise(bytes, now);
    }

    /// Returns whether a tail cache needs slabs back. If so, `bytes` of them count as released.
    pub(crate) fn release_wanted_slabs(&self, bytes: usize, now: Nanos) -> bool {
        let wanted = self.wanted_slabs.bytes(now);
        self.wanted_slabs.bytes.store(wanted.saturating_sub(bytes), Relaxed);
        wanted > 0
    }

    /// Reserves `wanted` bytes for a consumer, or as many as are available.
    pub(crate) fn grant(self: &Arc<Self>, wanted: usize) -> HeldFetch {
        let granted = self.hold();
        granted.set(wanted.min(self.available(Fetcher::Consumer)));
        granted
    }

    /// Returns an empty reservation for a consumer, whose size can be set later.
    pub(crate) fn hold(self: &Arc<Self>) -> HeldFetch {
        let fetcher = Cell::new(Fetcher::Consumer);
        HeldFetch { memory: Arc::clone(self), fetcher, bytes: Cell::new(0) }
    }
}

impl HeldFetch {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Sets the size, and counts it and later sizes for `fetcher`.
    pub(crate) fn set_for(&self, fetcher: Fetcher, bytes: usize) {
        if self.fetcher.get() != fetcher {
            self.set(0);
            self.fetcher.set(fetcher);
        }
        self.set(bytes);
    }

    pub(crate) fn set(&self, bytes: usize) {
        // An unchanged amount does not write to the cache line that all shards read.
        let change = bytes.wrapping_sub(self.bytes.replace(bytes));
        if change != 0 {
            self.memory.held[self.fetcher.get() as usize].fetch_add(change, Relaxed);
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
        assert_eq!(memory.available(Fetcher::Consumer), 1 << 19);
    }

    #[test]
    fn memory_is_wanted_only_while_a_recent_fetch_lacks_it() {
        let (memory, now) = (FetchMemory::new(128 << 20), Nanos(1));
        let stalled = memory.hold();
        stalled.set(100 << 20);
        memory.on_shrunk(memory.available(Fetcher::Consumer), 50 << 20, now);
        assert!(!memory.is_wanted(now), "the fetch has got a large response");
        stalled.set(127 << 20);
        assert!(!memory.is_wanted(now), "no client fetches");
        memory.on_shrunk(memory.available(Fetcher::Consumer), 12 << 20, now);
        assert!(memory.is_wanted(now) && !memory.is_wanted(now + DEMAND_LASTS));
        stalled.set(104 << 20);
        assert!(!memory.is_wanted(now), "enough is free");
        memory.want_slabs(15, now);
        assert_eq!(
            [10; 3].map(|bytes| memory.release_wanted_slabs(bytes, now)),
            [true, true, false]
        );
    }

    #[test]
    fn followers_keep_their_share_when_consumers_hold_the_whole_budget() {
        let memory = FetchMemory::new(128 << 20);
        let (consumers, follower) = (memory.hold(), memory.hold());
        consumers.set(200 << 20);
        assert_eq!(memory.available(Fetcher::Consumer), AVAILABLE_BYTES_MIN);
        assert_eq!(memory.available(Fetcher::Follower), 16 << 20);
        follower.set_for(Fetcher::Follower, 16 << 20);
        assert_eq!(memory.available(Fetcher::Follower), 8 << 20);
    }
}
