//! Points in time on the monotonic clock.

use std::ops::Add;
use std::time::Duration;

/// A time in nanoseconds on `CLOCK_MONOTONIC`. Values are comparable between the threads and
/// processes of one machine, but not between machines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Nanos(pub u64);

/// When a wait must end, and how much time is left until then.
#[derive(Clone, Copy)]
pub(crate) struct Deadline {
    pub(crate) at: Nanos,
    pub(crate) left_ns: u64,
}

impl Nanos {
    /// The nanoseconds from `earlier` to `self`, or 0 if `earlier` is later.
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
