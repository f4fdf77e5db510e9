//! The latencies of a measurement in periods of ten seconds, as the OpenMessaging Benchmark reports
//! them. A period's percentiles cannot be derived from those of its seconds.

use crate::histogram::Latency;

/// The length of a period.
pub(crate) const PERIOD_S: u64 = 10;
/// The percentiles of a period, by the benchmark's names.
pub(crate) const PERCENTILES: [(&str, f64); 6] = [
    ("50pct", 50.0),
    ("75pct", 75.0),
    ("95pct", 95.0),
    ("99pct", 99.0),
    ("999pct", 99.9),
    ("9999pct", 99.99),
];

/// The mean, the `PERCENTILES` and the maximum in milliseconds, or `None` without a sample.
pub(crate) type Statistics = Option<[f64; 8]>;

/// The produce latency, the publish delay and the end-to-end latency of each period. Only the
/// current period keeps its histograms, so that a long run needs little memory.
#[derive(Clone, Default)]
pub(crate) struct Periods {
    closed: Vec<[Statistics; 3]>,
    current: [Latency; 3],
    /// The publish delay of the whole measurement.
    pub(crate) delay: Latency,
}

impl Periods {
    /// Adds the latencies of the second that ends `end_s` seconds into the measurement.
    pub(crate) fn add(&mut self, end_s: u64, latencies: [&Latency; 3]) {
        while (self.closed.len() as u64 + 1) * PERIOD_S < end_s {
            self.closed.push(std::mem::take(&mut self.current).each_ref().map(statistics));
        }
        self.current.iter_mut().zip(latencies).for_each(|(sum, latency)| sum.add(latency));
        self.delay.add(latencies[1]);
    }

    /// The statistics of the first `count` periods.
    pub(crate) fn first(&self, count: usize) -> Vec<[Statistics; 3]> {
        let mut all = self.closed.clone();
        all.push(self.current.each_ref().map(statistics));
        all.resize(count, [None; 3]);
        all
    }
}

impl std::fmt::Debug for Periods {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.closed.fmt(f)
    }
}

fn statistics(latency: &Latency) -> Statistics {
    let mut values = [latency.mean_ms()?; 8];
    values[1..7].copy_from_slice(&PERCENTILES.map(|(_, at)| latency.at_percentile(at)));
    values[7] = latency.max_ms();
    Some(values)
}
