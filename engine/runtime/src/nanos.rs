//! A moment, in nanoseconds.

use std::ops::Add;
use std::time::Duration;

/// Nanoseconds of the machine's monotonic clock (`CLOCK_MONOTONIC`): comparable between threads
/// and processes of one machine, not between machines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Nanos(pub u64);

/// When a wait must end, and how much time is left until then.
#[derive(Clone, Copy)]
pub(crate) struct Deadline {
    pub(crate) at: Nanos,
    pub(crate) left_ns: u64,
}

impl Nanos {
    /// Nanoseconds from `earlier` to here; 0 if it is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Duration> for Nanos {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        let ns = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(ns))
    }
}
