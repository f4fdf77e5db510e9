//! Decides when an automatic warm-up ends. The default one waits until no backlog is left, and
//! `--warmup auto` until the cluster keeps up with the load and latency has stopped falling.

use crate::load::schedule::Arrivals;
use crate::options::args::Args;
use crate::statistics::median;

/// The number of recent seconds that are compared with the same number of seconds before them.
const SPAN: usize = 5;
/// Latency is still falling if it is below this fraction of its earlier value, for example while
/// caches fill, code is compiled or groups form.
const FALLING: f64 = 0.8;
/// Pending records are no backlog up to this many seconds of load. It is well below the queue that
/// makes a run invalid.
const PENDING_MAX_S: f64 = 0.1;
/// A long link keeps up to this many seconds of load pending, which then vary by `LEVEL_RANGE_S`.
const LEVEL_MAX_S: f64 = 0.5;
const LEVEL_RANGE_S: f64 = 0.03;

/// The seconds of a constant load that are overdue `elapsed_s` after its start, if `completed`
/// records were acknowledged or failed. It excludes what linger time and random arrivals explain.
pub(super) fn overdue_s(args: &Args, rate: f64, elapsed_s: f64, completed: u64) -> f64 {
    let due = rate * (elapsed_s - args.linger_ms / 1e3).max(0.0);
    let deviation = if args.arrivals == Arrivals::Poisson { 3.0 * due.sqrt() } else { 0.0 };
    (due - deviation - 1.0 - completed as f64).max(0.0) / rate
}

/// Whether no backlog is left, given the seconds of load that were pending after each second. The
/// decision takes four seconds, so the measurement starts after five at the earliest.
pub(super) fn is_steady(pending_s: &[f64]) -> bool {
    let Some(recent) = pending_s.last_chunk::<4>() else { return false };
    let highest = recent.iter().copied().fold(0.0, f64::max);
    recent[2..].iter().all(|pending| *pending <= PENDING_MAX_S)
        || highest <= LEVEL_MAX_S && recent.iter().all(|pending| highest - pending <= LEVEL_RANGE_S)
}

/// The measurements of one second of the warm-up.
#[derive(Clone, Copy, Debug)]
pub(super) struct Second {
    /// Whether the acknowledged and consumed rates were close to the scheduled rate.
    pub(super) kept_up: bool,
    pub(super) p50_ms: Option<f64>,
    pub(super) p99_ms: Option<f64>,
}

/// Whether the run has reached a steady state, so that the measurement can start.
pub(super) fn has_settled(seconds: &[Second]) -> bool {
    let Some(at) = seconds.len().checked_sub(2 * SPAN) else { return false };
    let (before, now) = seconds[at..].split_at(SPAN);
    let fell = |of: fn(&Second) -> Option<f64>| {
        let middle = |part: &[Second]| {
            let values: Vec<f64> = part.iter().filter_map(of).collect();
            (!values.is_empty()).then(|| median(&values))
        };
        matches!((middle(before), middle(now)), (Some(before), Some(now)) if now < before * FALLING)
    };
    now.iter().all(|second| second.kept_up) && !fell(|s| s.p50_ms) && !fell(|s| s.p99_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settled_after(second: impl Fn(usize) -> Second) -> Option<usize> {
        let mut seconds = Vec::new();
        (1..60).find(|at| {
            seconds.push(second(*at));
            has_settled(&seconds)
        })
    }

    #[test]
    fn warmup_ends_when_the_cluster_keeps_up_and_latency_stops_falling() {
        let second =
            |kept_up, p50: f64, p99: f64| Second { kept_up, p50_ms: Some(p50), p99_ms: Some(p99) };
        assert_eq!(settled_after(|_| second(true, 2.0, 9.0)), Some(2 * SPAN));
        // Noise does not count as falling latency.
        assert_eq!(
            settled_after(|at| second(true, 2.0 + (at % 3) as f64 * 0.2, 9.0)),
            Some(2 * SPAN)
        );
        // The cluster needs 12 s to catch up.
        assert_eq!(settled_after(|at| second(at > 12, 2.0, 9.0)), Some(12 + SPAN));
        // Latency falls by 10 % per second for 20 s.
        let falling = |at: usize| 100.0 * 0.9f64.powi(at.min(20) as i32);
        let found = settled_after(|at| second(true, 2.0, falling(at))).unwrap();
        assert!((20..=26).contains(&found), "{found}");
        assert_eq!(settled_after(|_| second(false, 2.0, 9.0)), None);
    }
}
