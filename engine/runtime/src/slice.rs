//! Time slices for long computations, which yield to the thread's other tasks between slices.

use crate::clock::{self, Nanos};
use crate::{random, timer};
use std::time::Duration;

/// The length of a time slice. Each task that works in slices delays the thread's other tasks by
/// this time.
const SLICE_MAX: Duration = Duration::from_micros(500);
/// Virtual time does not advance during a computation, so under simulation one in this many checks
/// ends the slice.
const SIMULATED_EXPIRY_ONE_IN: u64 = 8;
/// The number of brief steps between two readings of the clock, which costs as much as such a step.
const BRIEF_STEPS: u32 = 128;

/// The current time slice of a task.
pub struct Slice {
    until: Nanos,
    brief_steps: u32,
}

impl Slice {
    /// Starts a time slice now.
    #[must_use]
    pub fn begin() -> Self {
        Self::started_at(clock::now())
    }

    /// A time slice that started at `at`.
    #[must_use]
    pub fn started_at(at: Nanos) -> Self {
        Self { until: at + SLICE_MAX, brief_steps: 0 }
    }

    /// Whether the time slice is used up.
    #[must_use]
    pub fn is_over(&self) -> bool {
        if timer::is_simulated() {
            return random::seed().is_multiple_of(SIMULATED_EXPIRY_ONE_IN);
        }
        clock::now() >= self.until
    }

    /// Yields to other tasks and starts a new slice if this one is used up. Call this wherever the
    /// work can pause.
    pub async fn yield_if_over(&mut self) {
        if self.is_over() {
            timer::next_turn().await;
            *self = Self::begin();
        }
    }

    /// Like `yield_if_over`, after a step that takes at most a few microseconds.
    pub async fn after_brief_step(&mut self) {
        self.brief_steps = (self.brief_steps + 1) % BRIEF_STEPS;
        if self.brief_steps == 0 {
            self.yield_if_over().await;
        }
    }
}
