//! The size of a follower's fetches through the bucket, which follows the load.
//!
//! A follower has one response in transit at a time, so that response must hold all records that
//! arrive during a round trip. But a response that is too large for the network would miss its time
//! limit, and its records would travel directly. The window therefore approaches the size that takes a
//! target time. The requests of a response run in parallel, so the time usually grows much less than
//! the size. But no step is so large that it would miss the limit if both grew in proportion.

use super::limits::Limits;
use std::time::Duration;

/// The first and the least limits of a response and of one partition in it.
const RESPONSE_BYTES_MIN: usize = 32 * 1024 * 1024;
const PARTITION_BYTES_MIN: usize = 16 * 1024 * 1024;
/// A limit is at most this multiple of a recent size, because a fetch reserves memory for its limit.
const GROWTH_MAX: f64 = 4.0;
/// The share of the round trip's time limit that a full response should take.
const TARGET_SHARE: f64 = 0.75;
/// The share of that limit that a response may take after the window has grown.
const STEP_SHARE_MAX: f64 = 0.95;
/// The share of a limit that remains after a response that did not need it.
const DECAY: f64 = 0.75;

/// Sizes of records in one fetch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Window {
    /// The bytes of all partitions.
    pub(crate) response: usize,
    /// The bytes of the largest partition. A lower limit lets the leader read several from its disk at
    /// once.
    pub(crate) partition: usize,
}

impl Window {
    /// The limits at the start, and after a failure.
    pub(crate) const MIN: Self =
        Self { response: RESPONSE_BYTES_MIN, partition: PARTITION_BYTES_MIN };

    /// The limits after a response with the sizes `got`, whose upload and download took this time.
    pub(crate) fn after(self, got: Self, took: Duration, limits: Limits) -> Self {
        let headroom = limits.round_trip.div_duration_f64(took);
        let to_target = TARGET_SHARE * headroom;
        // The square reaches the target in fewer round trips, which matters when a load jumps.
        let step = (to_target * to_target).min(STEP_SHARE_MAX * headroom);
        let factor = step.max(to_target).min(GROWTH_MAX);
        let kept = if factor < 1.0 { 0.0 } else { DECAY };
        let next =
            |limit: usize, got: usize| (got as f64 * factor).max(limit as f64 * kept) as usize;
        Self {
            response: next(self.response, got.response).max(RESPONSE_BYTES_MIN),
            partition: next(self.partition, got.partition).max(PARTITION_BYTES_MIN),
        }
    }

    /// Whether a smaller response may still cure a slow round trip.
    pub(crate) fn can_shrink(self) -> bool {
        self.response > RESPONSE_BYTES_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits {
        interval: Duration::from_millis(250),
        upload: Duration::from_millis(800),
        round_trip: Duration::from_millis(1000),
        bytes_min: 0,
    };

    /// Fetches the backlog of one partition over a network with this rate. The requests alone take
    /// 435 ms, as with 20 MB/s each and 50 ms of latency.
    fn fetch_backlog(window: &mut Window, bytes_per_s: f64) -> Duration {
        let bytes = window.response.min(window.partition);
        let took = Duration::from_secs_f64(0.435 + bytes as f64 / bytes_per_s);
        *window = window.after(Window { response: bytes, partition: bytes }, took, LIMITS);
        took
    }

    #[test]
    fn window_grows_to_what_the_network_carries_and_never_misses_the_time_limit() {
        for (bytes_per_s, carried_min) in [(1e8, 3e7), (1e9, 2.5e8), (1e10, 1e9)] {
            let mut window = Window::MIN;
            let times = [(); 7].map(|()| fetch_backlog(&mut window, bytes_per_s));
            assert!(times.iter().all(|took| *took < LIMITS.upload), "{times:?}");
            let carried = window.partition as f64 / times[6].as_secs_f64();
            assert!(carried > carried_min, "{carried} of {bytes_per_s}");
        }
    }

    #[test]
    fn window_shrinks_at_once_after_a_slow_response_and_gradually_without_load() {
        let (large, nothing) = (
            Window { response: 400 << 20, partition: 80 << 20 },
            Window { response: 0, partition: 0 },
        );
        let slower = large.after(large, Duration::from_millis(1500), LIMITS);
        assert_eq!(slower, Window { response: 200 << 20, partition: 40 << 20 });
        let idle = |window: Window| window.after(nothing, Duration::ZERO, LIMITS);
        assert_eq!(idle(large), Window { response: 300 << 20, partition: 60 << 20 });
        assert_eq!((0..10).fold(large, |window, _| idle(window)), Window::MIN);
    }
}
