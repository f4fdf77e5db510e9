//! Repeats the writes that have no retries of their own, but only after a passing error.

use crate::error::Failure;
use runtime::timer;
use std::time::Duration;

/// The pauses after passing errors. Some stores accept one write a second for each key.
const PAUSES_MS: [u64; 3] = [100, 400, 1100];

/// Repeats a write while the store responds with a passing error.
pub(crate) async fn patiently<T>(
    write: impl AsyncFn() -> Result<T, Failure>,
) -> Result<T, Failure> {
    for pause_ms in PAUSES_MS {
        match write().await {
            Err(failure) if failure.is_passing => {
                timer::sleep(Duration::from_millis(pause_ms)).await
            }
            result => return result,
        }
    }
    write().await
}
