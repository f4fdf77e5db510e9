//! The producer settings from which each broker gets its best. This file does no I/O.

use crate::bench::comparison::fairness::{Metric, Window};
use std::cmp::Ordering;
use std::fmt;

pub(crate) const BATCH_BYTES: [u64; 3] = [16_384, 131_072, 1_000_000];
pub(crate) const LINGER_MS: [u64; 4] = [0, 1, 5, 20];
pub(crate) const PRODUCERS: [u64; 3] = [1, 4, 16];
/// This number of the settings with the lowest p99 gets two more windows, and the median decides,
/// because the p99 of one short window varies severalfold.
const FINALISTS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tuning {
    pub(crate) batch_bytes: u64,
    pub(crate) linger_ms: u64,
    pub(crate) producers: u64,
}

impl Tuning {
    /// The first settings to try for a low latency. Without a linger, a batch grows only while the
    /// broker delays the producer.
    pub(crate) const FOR_LATENCY: Self =
        Self { batch_bytes: 1_000_000, linger_ms: 0, producers: 1 };
    /// The first settings to try for a high rate.
    pub(crate) const FOR_RATE: Self = Self { batch_bytes: 1_000_000, linger_ms: 20, producers: 4 };

    /// Every combination of the settings.
    pub(crate) fn all() -> Vec<Self> {
        let with = |batch_bytes, linger_ms| {
            PRODUCERS.map(|producers| Self { batch_bytes, linger_ms, producers })
        };
        let of_size = |bytes| LINGER_MS.into_iter().flat_map(move |ms| with(bytes, ms));
        BATCH_BYTES.into_iter().flat_map(of_size).collect()
    }

    /// Returns the settings with the lowest p99. Each setting in turn gets all of its values, because
    /// the p99 can be flat between two of them and fall at a third. The search is repeated while the
    /// broker misses the rate and its throughput rises.
    pub(crate) fn with_lowest_latency(
        self,
        mut run: impl FnMut(Self) -> Result<Window, String>,
    ) -> Result<Self, String> {
        let variants: [fn(Self) -> Vec<Self>; 3] = [
            |best| LINGER_MS.map(|linger_ms| Self { linger_ms, ..best }).into(),
            |best| PRODUCERS.map(|producers| Self { producers, ..best }).into(),
            |best| BATCH_BYTES.map(|batch_bytes| Self { batch_bytes, ..best }).into(),
        ];
        let mut cost_of = |tuning| run(tuning).map(|window| Cost::of(&window));
        let mut ranked = vec![(self, cost_of(self)?)];
        loop {
            let before = ranked[0].0;
            for variants_of in variants {
                for next in variants_of(ranked[0].0) {
                    if ranked.iter().all(|(tried, _)| *tried != next) {
                        ranked.push((next, cost_of(next)?));
                    }
                }
                ranked.sort_by(|a, b| a.1.compare(&b.1));
            }
            if !ranked[0].1.misses_rate || ranked[0].0 == before {
                break;
            }
        }
        ranked.truncate(FINALISTS);
        for (tuning, cost) in &mut ranked {
            let mut costs = [*cost, cost_of(*tuning)?, cost_of(*tuning)?];
            costs.sort_by(Cost::compare);
            *cost = costs[1];
        }
        ranked.sort_by(|a, b| a.1.compare(&b.1));
        Ok(ranked[0].0)
    }
}

/// Ranks a window by its p99. One that missed the rate ranks below all others, by its throughput,
/// because its p99 omits the records that are still waiting.
#[derive(Clone, Copy)]
struct Cost {
    misses_rate: bool,
    value: f64,
}

impl Cost {
    fn of(window: &Window) -> Self {
        let p99_ms = window.value(Metric::P99).filter(|_| window.is_sustained);
        Self { misses_rate: p99_ms.is_none(), value: p99_ms.unwrap_or(-window.records_per_s) }
    }

    fn compare(&self, other: &Self) -> Ordering {
        self.misses_rate.cmp(&other.misses_rate).then(self.value.total_cmp(&other.value))
    }
}

impl fmt::Display for Tuning {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { batch_bytes, linger_ms, producers } = self;
        let plural = if *producers == 1 { "" } else { "s" };
        write!(
            out,
            "{producers} producer{plural} with `batch.size={batch_bytes}` and `linger.ms={linger_ms}`"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of single steps between two combinations.
    fn distance(one: Tuning, other: Tuning) -> i32 {
        let place = |values: &[u64], value| values.iter().position(|own| *own == value).unwrap();
        let steps = |values, a, b| place(values, a).abs_diff(place(values, b)) as i32;
        steps(&BATCH_BYTES, one.batch_bytes, other.batch_bytes)
            + steps(&LINGER_MS, one.linger_ms, other.linger_ms)
            + steps(&PRODUCERS, one.producers, other.producers)
    }

    fn with_p99(p99_ms: f64) -> Result<Window, String> {
        Ok(Window::sustained(0.0, vec![(Metric::P99, p99_ms)]))
    }

    #[test]
    fn search_reaches_the_lowest_p99_also_through_settings_that_miss_the_rate() {
        for (best, sustained_within) in Tuning::all().into_iter().zip([0, 1, 9].into_iter().cycle())
        {
            let mut windows = 0;
            let found = Tuning::FOR_LATENCY.with_lowest_latency(|tuning| {
                windows += 1;
                let steps = distance(tuning, best);
                let is_sustained = steps <= sustained_within;
                // An overloaded window omits the records that are still waiting.
                let p99_ms = if is_sustained { 1.5_f64.powi(steps) } else { 0.1 };
                let (records_per_s, values) = (0.8_f64.powi(steps), vec![(Metric::P99, p99_ms)]);
                Ok(Window { is_sustained, records_per_s, values, busy: 0.0 })
            });
            assert_eq!((found, windows), (Ok(best), 14));
        }
    }

    /// A broker that fsyncs each request queues them until the linger exceeds the time of an fsync.
    #[test]
    fn search_crosses_values_that_change_nothing() {
        let found = Tuning::FOR_LATENCY
            .with_lowest_latency(|one| with_p99(if one.linger_ms < 20 { 40.0 } else { 27.0 }));
        assert_eq!(found.unwrap().linger_ms, 20);
    }

    #[test]
    fn search_is_repeated_if_one_setting_helps_only_after_another() {
        let found = Tuning::FOR_LATENCY.with_lowest_latency(|one| {
            let records_per_s = match (one.producers, one.linger_ms) {
                (4, 5) => return with_p99(9.0),
                (4, _) => 2.0,
                _ => 1.0,
            };
            Ok(Window { is_sustained: false, records_per_s, values: Vec::new(), busy: 0.0 })
        });
        assert_eq!(found.map(|one| (one.producers, one.linger_ms)), Ok((4, 5)));
    }

    #[test]
    fn one_lucky_or_stalled_window_does_not_decide_among_the_finalists() {
        let best = Tuning { linger_ms: 1, ..Tuning::FOR_LATENCY };
        for (disturbed, its_window, p99_ms) in [(Tuning::FOR_LATENCY, 1, 2.0), (best, 2, 90.0)] {
            let mut count = 0;
            let found = Tuning::FOR_LATENCY.with_lowest_latency(|tuning| {
                count += usize::from(tuning == disturbed);
                let is_disturbed = tuning == disturbed && count == its_window;
                with_p99(if is_disturbed { p99_ms } else { f64::from(4 + distance(tuning, best)) })
            });
            assert_eq!(found, Ok(best));
        }
    }
}
