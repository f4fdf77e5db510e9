//! The timing of produce responses, which shows acknowledgements in bursts and connections that a
//! setting of loadgen limits.

use crate::histogram::Latency;
use runtime::clock::Nanos;

/// A summary of one or several producers' responses.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Pace {
    /// The two longest waits for a response, the longer one first.
    waits_ns: [u64; 2],
    #[serde(skip)]
    last_response: Option<Nanos>,
    /// The shortest service time, which is that of a request without a queue at the broker.
    pub(crate) service_min_ns: Option<u64>,
    /// The service time of each request of the measurement whose response found its producer at
    /// `--max-in-flight` or `--buffer-memory`.
    pub(crate) service_at_limit: Latency,
    /// The longest total time for which one connection had a ready batch but already had
    /// `--max-in-flight` requests outstanding.
    pub(crate) window_full_ns: u64,
}

impl Pace {
    pub(super) fn on_response(&mut self, sent_at: Nanos, now: Nanos, is_at_limit: bool) {
        let since = self.last_response.replace(now).map_or(sent_at, |last| last.max(sent_at));
        let wait = now.since(since);
        let [longest, second] = self.waits_ns;
        self.waits_ns = [longest.max(wait), second.max(wait.min(longest))];
        let service = now.since(sent_at);
        self.service_min_ns = Some(self.service_min_ns.map_or(service, |min| min.min(service)));
        if is_at_limit {
            self.service_at_limit.record(service, 1);
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.waits_ns = [0, 1].map(|at| self.waits_ns[at].max(other.waits_ns[at]));
        self.service_min_ns = self.service_min_ns.into_iter().chain(other.service_min_ns).min();
        self.service_at_limit.add(&other.service_at_limit);
        self.window_full_ns = self.window_full_ns.max(other.window_full_ns);
    }

    /// The seconds between bursts, if the cluster acknowledges in bursts. It is the second-longest
    /// wait for a response, so that a single stall does not count as a period.
    pub(crate) fn burst_period_s(&self) -> f64 {
        self.waits_ns[1] as f64 / 1e9
    }
}
