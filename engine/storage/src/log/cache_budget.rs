//! The memory budget that the tail caches of all shards share.
//!
//! A cache claims memory as its logs need it, beyond its fair share if the others leave room. It
//! returns the excess when a cache below its share finds no room, or when the limit falls.

use runtime::clock::{self, Nanos};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

/// After a shard's tail cache has failed to get memory within its fair share, the other tail caches
/// stay within their shares for this duration.
const CONTENDED_FOR: Duration = Duration::from_secs(5);

/// The memory budget that the tail caches of all shards share. Invariant: a claim never raises
/// `claimed` above `limit` plus `extra`.
#[derive(Debug, Default)]
pub struct CacheBudget {
    limit: AtomicUsize,
    extra: AtomicUsize,
    claimed: AtomicUsize,
    contended_until_ns: AtomicU64,
}

impl CacheBudget {
    /// Sets the number of bytes that all caches may claim together.
    pub fn set_limit(&self, bytes: usize) {
        self.limit.store(bytes, Relaxed);
    }

    /// Replaces one cache's extension of the limit.
    pub(crate) fn extend(&self, old_bytes: usize, new_bytes: usize) {
        self.extra.fetch_add(new_bytes.wrapping_sub(old_bytes), Relaxed);
    }

    fn limit(&self) -> usize {
        self.limit.load(Relaxed) + self.extra.load(Relaxed)
    }

    /// The number of bytes that the caches have claimed.
    #[must_use]
    pub fn claimed(&self) -> usize {
        self.claimed.load(Relaxed)
    }

    /// Claims `bytes` for a cache, if there is room for it.
    pub(crate) fn claim(&self, bytes: usize, is_within_share: bool) -> bool {
        assert!(bytes > 0, "a claim is for at least one slab");
        if !is_within_share && self.is_contended() {
            return false;
        }
        let limit = self.limit();
        let more = |claimed: usize| Some(claimed + bytes).filter(|all| *all <= limit);
        let is_claimed = self.claimed.try_update(Relaxed, Relaxed, more).is_ok();
        if !is_claimed && is_within_share {
            self.contended_until_ns.store((clock::now() + CONTENDED_FOR).0, Relaxed);
        }
        is_claimed
    }

    pub(crate) fn release(&self, bytes: usize) {
        let before = self.claimed.fetch_sub(bytes, Relaxed);
        assert!(bytes <= before, "a cache releases only what it has claimed");
    }

    /// Whether tail caches must return the memory that they hold beyond their fair shares, because
    /// the limit is exceeded or another cache recently found no room.
    pub(crate) fn is_contended(&self) -> bool {
        self.claimed() > self.limit() || clock::now() < Nanos(self.contended_until_ns.load(Relaxed))
    }
}
