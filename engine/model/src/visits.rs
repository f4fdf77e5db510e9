//! Counts the batch headers and aborted transactions that the process examines, so that a test can
//! check that the cost of a request follows its response.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The count plus one, or 0 until a test first reads it. In a broker the shards therefore only load
/// this value, and never contend for it.
static VISITS: AtomicU64 = AtomicU64::new(0);

/// Counts one visit.
#[inline]
pub fn record() {
    if VISITS.load(Relaxed) != 0 {
        VISITS.fetch_add(1, Relaxed);
    }
}

/// The number of visits by all threads since the first call of this function.
#[must_use]
pub fn count() -> u64 {
    VISITS.fetch_max(1, Relaxed).saturating_sub(1)
}
