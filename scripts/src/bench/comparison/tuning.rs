//! The producer settings from which each broker gets its best. This file does no I/O.

use crate::bench::comparison::fairness::{Metric, Window};
use std::fmt;

pub(crate) const BATCH_BYTES: [u64; 3] = [16_384, 131_072, 1_000_000];
pub(crate) const LINGER_MS: [u64; 4] = [0, 1, 5, 20];
pub(crate) const PRODUCERS: [u64; 3] = [1, 4, 16];
/// Other settings replace the current ones only if they lower the p99 by this factor, because short
/// windows differ by that much.
const GAIN_MIN: f64 = 1.1;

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

    /// Whether only one setting differs, and has the next higher or lower value.
    fn is_next_to(self, other: Self) -> bool {
        let steps = |values: &[u64], of: fn(Self) -> u64| {
            values.iter().filter(|value| (**value < of(self)) != (**value < of(other))).count()
        };
        steps(&BATCH_BYTES, |one| one.batch_bytes)
            + steps(&LINGER_MS, |one| one.linger_ms)
            + steps(&PRODUCERS, |one| one.producers)
            == 1
    }

    /// Changes one setting at a time, until no change lowers the p99. If the broker misses the rate,
    /// a change must raise its throughput instead.
    pub(crate) fn with_lowest_latency(
        self,
        mut run: impl FnMut(Self) -> Result<Window, String>,
    ) -> Result<Self, String> {
        let mut cost_of = |tuning| {
            let window = run(tuning)?;
            let p99_ms = window.value(Metric::P99).filter(|_| window.is_sustained);
            Ok::<_, String>((p99_ms.is_none(), p99_ms.unwrap_or(window.records_per_s.recip())))
        };
        let (mut best, mut untried) = ((self, cost_of(self)?), Self::all());
        untried.retain(|one| *one != self);
        loop {
            let (current, (misses, cost)) = best;
            for next in untried.extract_if(.., |one| one.is_next_to(current)) {
                let found = cost_of(next)?;
                if found < (misses, cost / GAIN_MIN) && found < best.1 {
                    best = (next, found);
                }
            }
            if best.0 == current {
                return Ok(current);
            }
        }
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

    #[test]
    fn search_reaches_the_lowest_p99_also_through_settings_that_miss_the_rate() {
        for (best, sustained_within) in Tuning::all().into_iter().zip([0, 1, 9].into_iter().cycle())
        {
            let mut tried = Vec::new();
            let found = Tuning::FOR_LATENCY.with_lowest_latency(|tuning| {
                assert!(!tried.contains(&tuning), "{tuning} ran twice");
                tried.push(tuning);
                let steps = distance(tuning, best);
                let is_sustained = steps <= sustained_within;
                // An overloaded window omits the records that are still waiting.
                let p99_ms = if is_sustained { 1.5_f64.powi(steps) } else { 0.1 };
                let (records_per_s, values) = (0.8_f64.powi(steps), vec![(Metric::P99, p99_ms)]);
                Ok(Window { is_sustained, records_per_s, values, busy: 0.0 })
            });
            assert_eq!(found, Ok(best));
        }
    }

    #[test]
    fn noise_does_not_change_the_settings() {
        let mut p99_ms = 1.0;
        let found = Tuning::FOR_LATENCY.with_lowest_latency(|_| {
            p99_ms -= 0.02;
            Ok(Window::sustained(0.0, vec![(Metric::P99, p99_ms)]))
        });
        assert_eq!(found, Ok(Tuning::FOR_LATENCY));
    }
}
