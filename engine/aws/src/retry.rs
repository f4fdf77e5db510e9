//! Repeats a request after a passing failure, with exponential backoff and jitter.

use runtime::{random, timer};
use std::time::Duration;

/// The longest pause before each retry. The actual pause is between half of it and all of it.
const BACKOFF_MS: [u64; 3] = [50, 250, 1000];

/// Counts the retries of one request.
#[derive(Default)]
pub struct Backoff {
    retries: usize,
}

impl Backoff {
    /// Whether the request has not been repeated yet.
    #[must_use]
    pub fn is_first_attempt(&self) -> bool {
        self.retries == 0
    }

    /// Waits before the next attempt. Returns `false` at once if the attempts are used up.
    pub async fn pause(&mut self) -> bool {
        let Some(&longest_ms) = BACKOFF_MS.get(self.retries) else { return false };
        timer::sleep(Duration::from_millis(longest_ms - random::seed() % (longest_ms / 2))).await;
        self.retries += 1;
        true
    }
}
