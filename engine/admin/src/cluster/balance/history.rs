//! Derives each partition's write rate and usual size from a series of observed sizes.

use crate::offsets::Partition;
use runtime::clock::Nanos;
use std::collections::BTreeMap;

/// The time constants, in seconds, with which old traffic and an old peak are forgotten.
const RATE_MEMORY_S: f64 = 600.0;
const PEAK_MEMORY_S: f64 = 3600.0;

#[derive(Default)]
struct Trend {
    bytes: i64,
    /// Retention deletes whole segments, so a size falls and rises. Leveling the peaks keeps the
    /// balancer from following that cycle.
    peak: f64,
    /// The growth and the length of the intervals in which the partition did not shrink.
    appended: f64,
    seconds: f64,
}

/// What earlier observations have shown. Losing it costs only precision.
#[derive(Default)]
pub(crate) struct History {
    observed_at: Option<Nanos>,
    trends: BTreeMap<Partition, Trend>,
}

impl History {
    pub(super) fn record<'p>(
        &mut self,
        now: Nanos,
        sizes: impl Iterator<Item = (&'p Partition, i64)>,
    ) {
        let seconds =
            self.observed_at.replace(now).map_or(0.0, |then| now.since(then) as f64 / 1e9);
        let [rate_kept, peak_kept] =
            [RATE_MEMORY_S, PEAK_MEMORY_S].map(|memory| (-seconds / memory).exp());
        let mut earlier = std::mem::take(&mut self.trends);
        for (id, bytes) in sizes {
            let (mut trend, size) = (Trend::default(), bytes as f64);
            if let Some(known) = earlier.remove(id) {
                trend = known;
                if bytes >= trend.bytes {
                    trend.appended = trend.appended * rate_kept + (bytes - trend.bytes) as f64;
                    trend.seconds = trend.seconds * rate_kept + seconds;
                }
            }
            // A partition that has lost most of its records was emptied, and starts again.
            let excess = if size * 3.0 < trend.peak { 0.0 } else { (trend.peak - size).max(0.0) };
            self.trends
                .insert(id.clone(), Trend { bytes, peak: size + excess * peak_kept, ..trend });
        }
    }

    /// Whether there have been two observations, which a rate needs.
    pub(super) fn has_rates(&self) -> bool {
        self.trends.is_empty() || self.trends.values().any(|trend| trend.seconds > 0.0)
    }

    /// A partition's bytes and bytes per second.
    pub(super) fn load(&self, id: &Partition) -> Option<(i64, i64)> {
        let trend = self.trends.get(id)?;
        let rate = if trend.seconds > 0.0 { trend.appended / trend.seconds } else { 0.0 };
        Some((trend.peak as i64, rate.round() as i64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_changes_neither_the_rate_nor_the_size_but_emptying_does() {
        let (id, mut history) = (("t".to_owned(), 0), History::default());
        let mut observe = |seconds: u64, bytes: i64| {
            history.record(Nanos(seconds * 1_000_000_000), [(&id, bytes)].into_iter());
            history.load(&id).unwrap()
        };
        assert_eq!(observe(0, 2_000), (2_000, 0));
        assert_eq!(observe(10, 3_000), (3_000, 100));
        assert_eq!(observe(20, 2_000), (2_997, 100));
        assert_eq!(observe(30, 0), (0, 100));
    }
}
