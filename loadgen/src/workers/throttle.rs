//! Quota enforcement as a client sees it (KIP-219): a response carries a throttle time, and the
//! client sends nothing more to that broker until it has passed.

use crate::workers::progress::Window;
use runtime::clock::Nanos;
use std::time::Duration;

/// The first Produce version in which a throttling broker responds at once and leaves the waiting
/// to the client. The next constant is the first such Fetch version.
pub(super) const PRODUCE_WAITS_FROM: i16 = 6;
pub(super) const FETCH_WAITS_FROM: i16 = 8;

/// Throttling during the measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Throttled {
    /// The number of responses with a throttle time.
    pub(crate) responses: u64,
    /// The time for which connections were throttled, summed over connections.
    pub(crate) total_ms: u64,
    /// The longest throttle time in a response.
    pub(crate) max_ms: u64,
}

impl Throttled {
    pub(crate) fn add(&mut self, other: &Self) {
        self.responses += other.responses;
        self.total_ms += other.total_ms;
        self.max_ms = self.max_ms.max(other.max_ms);
    }

    /// Counts a response with a throttle time of `ms` that arrives at `now` on a connection that is
    /// throttled until `until`. Returns the new end of the throttling. Overlapping throttle times
    /// of pipelined responses count once.
    pub(super) fn record(&mut self, ms: i32, now: Nanos, until: Nanos, window: Window) -> Nanos {
        let Ok(ms @ 1..) = u64::try_from(ms) else { return until };
        let end = now + Duration::from_millis(ms);
        if end > window.start() && now < window.end() {
            let from = now.max(until).max(window.start());
            let total_ms = end.min(window.end()).since(from) / 1_000_000;
            self.add(&Self { responses: 1, total_ms, max_ms: ms });
        }
        end.max(until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_throttle_times_count_once_and_only_within_the_measurement() {
        let at = |ms: u64| Nanos(ms * 1_000_000);
        let (window, mut throttled) = (Window::new(at(1000), at(2000)), Throttled::default());
        let mut until = Nanos(0);
        for (now, ms) in [(100, 50), (900, 200), (950, 250), (1500, 0), (1600, -1), (1900, 500)] {
            until = throttled.record(ms, at(now), until, window);
        }
        assert_eq!(until, at(2400));
        assert_eq!(throttled, Throttled { responses: 3, total_ms: 300, max_ms: 500 });
    }
}
