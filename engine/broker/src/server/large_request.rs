//! Tracks how fast a request arrives that is larger than a receive chunk.
//!
//! Such a request holds memory that all connections share, so a slow sender must not keep it.

use crate::network::shared_budget::HeldBytes;
use crate::shard::shard::Shard;
use runtime::clock::{self, Nanos};
use std::time::Duration;

/// A large request that makes no progress for this time loses its connection and its memory.
pub(super) const LARGE_STALLS_MAX: Duration = Duration::from_secs(30);

/// The minimum bytes per second at which a large request must arrive while others wait for its
/// memory. It is checked every `LARGE_CHECK_INTERVAL`.
const LARGE_RATE_MIN: u64 = 256 * 1024;

pub(super) const LARGE_CHECK_INTERVAL: Duration = Duration::from_secs(4);

/// The progress of receiving a request that is larger than a receive chunk.
pub(super) struct Large {
    pub(super) held: HeldBytes,
    came_at: Nanos,
    /// The start of the current rate measurement, and the bytes received since then.
    measured_since: Nanos,
    bytes: u64,
}

impl Large {
    pub(super) fn begin(held: HeldBytes, bytes: usize) -> Self {
        let now = clock::now();
        Self { held, came_at: now, measured_since: now, bytes: bytes as u64 }
    }

    pub(super) fn on_bytes(&mut self, bytes: usize) {
        self.came_at = clock::now();
        self.bytes += bytes as u64;
    }

    /// Returns the reason for closing the connection, if the request arrives too slowly to keep its
    /// memory.
    pub(super) fn is_too_slow(&mut self, shard: &Shard) -> Option<String> {
        let now = clock::now();
        if now >= self.came_at + LARGE_STALLS_MAX {
            return Some(format!("no data for {} s", LARGE_STALLS_MAX.as_secs()));
        }
        if now < self.measured_since + LARGE_CHECK_INTERVAL {
            return None;
        }
        let ms = (now.0 - self.measured_since.0) / 1_000_000;
        let (bytes, least) = (self.bytes, LARGE_RATE_MIN * ms / 1000);
        (self.measured_since, self.bytes) = (now, 0);
        let is_slow = bytes < least && shard.budgets.requests.receiving.has_waiters();
        is_slow.then(|| {
            format!(
                "{bytes} bytes in {ms} ms, but at least {least} are required while other requests \
             wait for memory"
            )
        })
    }
}
