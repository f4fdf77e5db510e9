//! Analyzes the times of produce acknowledgements to detect a growing queue, acknowledgements in
//! bursts, and connections that `--max-in-flight` blocks.

use runtime::clock::Nanos;

/// A queue that grows by less than this fraction of the rate is steady.
const GROWTH_MAX: f64 = 0.01;
/// The safety factor on the latency slope that is tolerated if acknowledgements arrive in bursts.
/// Bursts with a period P change the fitted slope of a run of length T by about (P / T)².
const BURST_MARGIN: f64 = 1.5;

/// A summary of one or several producers' acknowledgements.
#[derive(Clone, Copy, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Pace {
    /// The sums of 1, x, y, xy and x² over all records, where x is the scheduled time and y the
    /// latency, in seconds.
    sums: [f64; 5],
    /// The two longest waits for a response, the longer one first.
    waits_ns: [u64; 2],
    #[serde(skip)]
    last_response: Option<Nanos>,
    /// The shortest service time, which is that of a request without a queue at the broker.
    pub(crate) service_min_ns: Option<u64>,
    /// The longest total time for which one connection had a ready batch but already had
    /// `--max-in-flight` requests outstanding.
    pub(crate) window_full_ns: u64,
}

impl Pace {
    pub(super) fn on_response(&mut self, sent_at: Nanos, now: Nanos) {
        let since = self.last_response.replace(now).map_or(sent_at, |last| last.max(sent_at));
        let wait = now.since(since);
        let [longest, second] = self.waits_ns;
        self.waits_ns = [longest.max(wait), second.max(wait.min(longest))];
        let service = now.since(sent_at);
        self.service_min_ns = Some(self.service_min_ns.map_or(service, |min| min.min(service)));
    }

    /// Adds records that were scheduled at this second of the measurement.
    pub(super) fn on_acknowledged(&mut self, at_s: f64, latency_s: f64, records: u64) {
        let terms = [1.0, at_s, latency_s, at_s * latency_s, at_s * at_s];
        self.sums.iter_mut().zip(terms).for_each(|(sum, term)| *sum += term * records as f64);
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.sums.iter_mut().zip(other.sums).for_each(|(sum, more)| *sum += more);
        self.waits_ns = [0, 1].map(|at| self.waits_ns[at].max(other.waits_ns[at]));
        self.service_min_ns = self.service_min_ns.into_iter().chain(other.service_min_ns).min();
        self.window_full_ns = self.window_full_ns.max(other.window_full_ns);
    }

    /// The seconds between bursts, if the cluster acknowledges in bursts. It is the second-longest
    /// wait for a response, so that a single stall does not count as a period.
    pub(crate) fn burst_period_s(&self) -> f64 {
        self.waits_ns[1] as f64 / 1e9
    }

    /// The seconds of latency that are added per second of the schedule. A cluster that carries the
    /// fraction c of the rate has the slope 1/c − 1.
    pub(crate) fn slope(&self) -> Option<f64> {
        let [n, x, y, xy, xx] = self.sums;
        let variance = n * xx - x * x;
        (variance > 1e-9 * n * n).then(|| (n * xy - x * y) / variance)
    }

    /// Whether the latency stayed level, however high it is.
    pub(crate) fn is_steady(&self, seconds: f64) -> bool {
        // With fewer than four bursts, a level latency cannot be told from a rising one.
        let tilt = (self.burst_period_s() / seconds).min(0.25).powi(2);
        self.slope().is_some_and(|slope| slope <= GROWTH_MAX + BURST_MARGIN * tilt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A run of 10 s in which the record of each millisecond is acknowledged at the given time.
    fn is_steady(acknowledged_at: impl Fn(f64) -> f64) -> bool {
        let (mut pace, nanos) = (Pace::default(), |at_s: f64| Nanos((at_s * 1e9) as u64));
        for at_s in (0..10_000).map(|ms| f64::from(ms) / 1e3) {
            pace.on_response(nanos(at_s), nanos(acknowledged_at(at_s)));
            pace.on_acknowledged(at_s, acknowledged_at(at_s) - at_s, 1);
        }
        pace.is_steady(10.0)
    }

    #[test]
    fn latency_is_steady_with_a_fixed_delay_or_bursty_acks_but_not_with_a_growing_queue() {
        assert!(is_steady(|at| at + 0.8));
        for period in [0.25, 0.7, 1.3, 2.0] {
            for phase in [0.0, 0.3, 0.9] {
                let burst = |at: f64| ((at / period + phase).floor() + 1.0 - phase) * period;
                assert!(is_steady(burst), "{period} {phase}");
                assert!(!is_steady(|at| burst(at / 0.85)), "{period} {phase}");
            }
        }
        assert!(!is_steady(|at| at / 0.98));
        assert!(!is_steady(|at| if at > 9.0 { 10.2 } else { at }), "a stall at the end");
    }
}
