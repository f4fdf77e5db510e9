//! Counts the bytes copied into chunks, for tests that check the cost of a request.

use std::sync::atomic::{AtomicU64, Ordering};

/// The bytes copied into chunks plus one, or 0 until a test first reads the count. In a broker the
/// shards therefore only load this value, and never contend for it.
static COPIED_BYTES: AtomicU64 = AtomicU64::new(0);

#[inline]
pub(crate) fn record_copy(bytes: usize) {
    if COPIED_BYTES.load(Ordering::Relaxed) != 0 {
        COPIED_BYTES.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

/// The bytes that all threads have copied into chunks since the first call of this function.
#[must_use]
pub fn copied_bytes() -> u64 {
    COPIED_BYTES.fetch_max(1, Ordering::Relaxed).saturating_sub(1)
}
