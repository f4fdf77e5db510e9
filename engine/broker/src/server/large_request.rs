//! Tracks how fast a request arrives that is larger than a receive chunk.
//!
//! Such a request holds memory that all connections share, so a slow sender must not keep it.

use crate::network::shared_budget::HeldBytes;
use crate::shard::shard::Shard;
use runtime::clock::{self, Nanos};
use std::time::Duration;

/// A large request of which nothing comes for so long keeps no memory from others.
pub(super) const LARGE_STALLS_MAX: Duration = Duration::from_secs(30);

/// While others wait for its memory a large request is to come with so many bytes a second at least, looked at each
/// `LARGE_LOOK`.
const LARGE_RATE_MIN: u64 = 256 * 1024;

pub(super) const LARGE_LOOK: Duration = Duration::from_secs(4);

/// The progress of receiving a request that is larger than a receive chunk.
pub(super) struct Large {
    pub(super) held: HeldBytes,
    came_at: Nanos,
    /// Since it was last looked at.
    looked_at: Nanos,
    bytes: u64,
}

impl Large {
    pub(super) fn begin(held: HeldBytes, bytes: usize) -> Self {
        let now = clock::now();
        Self { held, came_at: now, looked_at: now, bytes: bytes as u64 }
    }

    pub(super) fn on_bytes(&mut self, bytes: usize) {
        self.came_at = clock::now();
        self.bytes += bytes as u64;
    }

    /// Why its memory is not kept for it any longer, if it is not.
    pub(super) fn is_too_slow(&mut self, shard: &Shard) -> Option<String> {
        let now = clock::now();
        if now >= self.came_at + LARGE_STALLS_MAX {
            return Some(format!("no data for {} s", LARGE_STALLS_MAX.as_secs()));
        }
        if now < self.looked_at + LARGE_LOOK {
            return None;
        }
        let ms = (now.0 - self.looked_at.0) / 1_000_000;
        let (bytes, least) = (self.bytes, LARGE_RATE_MIN * ms / 1000);
        (self.looked_at, self.bytes) = (now, 0);
        let is_slow = bytes < least && shard.request_memory.receiving.has_waiters();
        is_slow.then(|| {
            format!(
                "{bytes} bytes in {ms} ms, but at least {least} are required while other requests \
             wait for memory"
            )
        })
    }
}
