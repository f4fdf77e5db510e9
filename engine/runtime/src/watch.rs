//! Counts the event loop turns of this process that delayed I/O for a long time.
//!
//! A turn lasts from one poll for I/O to the next, and events that arrive meanwhile wait. No work
//! should occupy a thread for more than a few time slices (`Slice`).

use crate::clock::{self, Nanos};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Event loop iterations of at least this duration are counted as long.
const LONG: Duration = Duration::from_millis(2);
/// The thresholds, in milliseconds, of the histogram of long event loop iterations. The first
/// equals `LONG`.
pub const LENGTHS_MS: [u64; 6] = [2, 10, 50, 200, 1000, 5000];

static LONGER: [AtomicU64; LENGTHS_MS.len()] = [const { AtomicU64::new(0) }; LENGTHS_MS.len()];

/// The number of event loop iterations whose duration reached each threshold of `LENGTHS_MS`, over
/// all threads since startup.
#[must_use]
pub fn long_turns() -> [u64; LENGTHS_MS.len()] {
    std::array::from_fn(|number| LONGER[number].load(Ordering::Relaxed))
}

/// The clock that measures event loop iterations. Debug builds use the thread's CPU time, at one
/// system call per iteration, because test machines often deschedule threads. Release builds use
/// elapsed time, which is what clients experience.
pub(crate) fn clock() -> Nanos {
    if cfg!(debug_assertions) { clock::thread_cpu() } else { clock::now() }
}

/// Counts an event loop iteration under each threshold of `LENGTHS_MS` that its duration reached.
pub(crate) fn on_turn(began: Nanos, ended: Nanos) {
    let ns = ended.since(began);
    if ns < LONG.as_nanos() as u64 {
        return;
    }
    for (length_ms, longer) in LENGTHS_MS.iter().zip(&LONGER) {
        if ns >= length_ms * 1_000_000 {
            longer.fetch_add(1, Ordering::Relaxed);
        }
    }
}
