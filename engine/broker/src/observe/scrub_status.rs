//! What the scrubber reports to the metrics thread and to DescribeLogDirs.
// The lock is held only to copy the state, and no request of a producer or consumer takes it.
#![allow(clippy::disallowed_types)]

use crate::observe::metrics::put_metric;
use runtime::clock;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use storage::directory::scrub_state::ScrubState;

/// The scrubber's last published state and its counters.
#[derive(Default)]
pub(crate) struct ScrubStatus {
    state: Mutex<Option<ScrubState>>,
    pub(crate) passes: AtomicU64,
    pub(crate) bytes: AtomicU64,
    pub(crate) corruptions: AtomicU64,
}

/// The time since the last complete pass.
pub(crate) fn age_ms(state: &ScrubState) -> i64 {
    clock::unix_ms().saturating_sub(state.completed_ms).max(0)
}

impl ScrubStatus {
    pub(crate) fn publish(&self, state: &ScrubState) {
        *self.state.lock().expect("no holder panics") = Some(state.clone());
    }

    /// The scrubber's last published state. There is none before the broker serves, or if scrubbing
    /// is disabled.
    pub(crate) fn state(&self) -> Option<ScrubState> {
        self.state.lock().expect("no holder panics").clone()
    }

    pub(crate) fn put(&self, interval: Option<Duration>, out: &mut String) {
        let Some((state, interval)) = self.state().zip(interval) else { return };
        put_metric(out, "weir_scrub_interval_seconds", interval.as_secs_f64());
        put_metric(out, "weir_scrub_age_seconds", age_ms(&state) as f64 / 1000.0);
        put_metric(out, "weir_scrub_corrupt_partitions", state.corrupt.len());
        put_metric(out, "weir_scrub_passes_total", self.passes.load(Relaxed));
        put_metric(out, "weir_scrub_bytes_total", self.bytes.load(Relaxed));
        put_metric(out, "weir_scrub_corruptions_total", self.corruptions.load(Relaxed));
    }
}
