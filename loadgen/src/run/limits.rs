//! Decides whether loadgen itself, rather than the cluster, limited a run.

use crate::run::measurements::{Consumed, Measurements};
use crate::verdict::result::{Lag, Latencies, LatencyFound, OwnLimit};
use crate::workers::producer::ProducerOutcome;

/// A latency percentile counts as dominated by loadgen's own delay if that delay exceeds both this
/// time and the fraction `DELAY_SHARE_MAX` of the percentile.
const DELAY_MS_MIN: f64 = 1.0;
const DELAY_SHARE_MAX: f64 = 0.5;
/// A p99 delay above this is a stall of loadgen, not the jitter of a small virtual machine.
const STALL_MS: f64 = 250.0;
/// A thread that is busy for this fraction of the time cannot go faster.
pub(super) const SATURATED: f64 = 0.9;
/// Requests wait at the broker if their mean service time is this many times the shortest one.
const QUEUED_RATIO: f64 = 1.8;
/// The path to the brokers has spare capacity if it was busy for less than this fraction of the time.
const PATH_BUSY_MAX: f64 = 0.5;
/// `--max-in-flight` is the bottleneck if it blocks a connection for more than this fraction of the
/// time. `--buffer-memory` is the bottleneck if it delays more than this fraction of the records.
pub(super) const FULL_SHARE: f64 = 0.5;

/// A limit of loadgen with its explanation.
pub(super) struct Limited {
    pub(super) limit: OwnLimit,
    pub(super) why: String,
    /// Whether this bottleneck in loadgen makes the run invalid. It is false if the load had no
    /// schedule to keep, and the report then only adds a note.
    pub(super) invalidates: bool,
}

/// The names of the percentiles of the latency `whole` that consist mostly of one of loadgen's own
/// `delays`.
fn spoiled(whole: &LatencyFound, delays: &[&LatencyFound]) -> Vec<String> {
    let is_spoiled = |(name, value): &(&str, Option<f64>)| {
        let same = |delay: &&LatencyFound| {
            let found = delay.named().find(|(other, _)| other == name);
            // If the delay has too few samples for this percentile, its maximum is used, because
            // the next lower percentile would miss a stall.
            found.and_then(|(_, ms)| ms).unwrap_or(delay.max_ms)
        };
        let own_ms = delays.iter().map(same).fold(0.0, f64::max);
        value.is_some_and(|ms| own_ms > (ms * DELAY_SHARE_MAX).max(DELAY_MS_MIN))
    };
    whole.named().filter(is_spoiled).map(|(name, _)| name.to_owned()).collect()
}

pub(super) fn mark_spoiled(latency: &mut Latencies) {
    let (producers, consumers) = (&latency.generator_lateness, &latency.consumer_lateness);
    latency.produce.spoiled = spoiled(&latency.produce, &[producers]);
    latency.end_to_end.spoiled = spoiled(&latency.end_to_end, &[producers, consumers]);
}

/// Returns the p99 of loadgen's own `delay` and of the latency `whole`, if the delay makes up most
/// of the median latency. It also returns them if the delay makes up most of the p99 and either the
/// run fell behind or the delay's p99 exceeds `STALL_MS`.
fn dominating(delay: &LatencyFound, whole: &LatencyFound, is_behind: bool) -> Option<(f64, f64)> {
    let names = spoiled(whole, &[delay]);
    let has = |name: &str| names.iter().any(|spoiled| spoiled == name);
    let (own_ms, whole_ms) = (delay.p99_ms?, whole.p99_ms?);
    (has("p50") || has("p99") && (is_behind || own_ms > STALL_MS)).then_some((own_ms, whole_ms))
}

/// The measurements of one run that show whether loadgen itself was the bottleneck.
pub(super) struct Evidence<'e, 'r> {
    pub(super) found: &'e Measurements<'r>,
    pub(super) produced: &'e ProducerOutcome,
    pub(super) consumed: &'e Consumed,
    pub(super) latency: &'e Latencies,
    pub(super) lag: &'e Lag,
    /// Whether fewer records were acknowledged than were scheduled.
    pub(super) is_behind: bool,
}

impl Evidence<'_, '_> {
    pub(super) fn limit(&self) -> Option<Limited> {
        if self.found.abort.is_some() {
            return None;
        }
        let all = [self.producer_cpu(), self.round_trips(), self.consumer_cpu()];
        all.into_iter().flatten().min_by_key(|limited| !limited.invalidates)
    }

    fn is_open_loop(&self) -> bool {
        self.found.args.plan().is_some()
    }

    fn producer_cpu(&self) -> Option<Limited> {
        let (latency, busy) = (self.latency, self.produced.thread.busy_share);
        let late = dominating(&latency.generator_lateness, &latency.produce, self.is_behind);
        let why = match late.filter(|_| self.is_open_loop()) {
            Some((own, whole)) => {
                format!("its p99 scheduling delay is {own:.3} ms of a produce p99 of {whole:.3} ms")
            }
            None if busy >= SATURATED && (self.is_behind || !self.is_open_loop()) => format!(
                "a producer thread was busy {:.0} % of the time; use more cores or --agents",
                busy.min(1.0) * 100.0
            ),
            None => return None,
        };
        Some(Limited { limit: OwnLimit::ProducerCpu, why, invalidates: self.is_open_loop() })
    }

    /// Detects that `--max-in-flight` or `--buffer-memory` limited the throughput: the producers
    /// waited for responses although the path to the brokers provably had spare capacity.
    fn round_trips(&self) -> Option<Limited> {
        let (args, produced) = (self.found.args, self.produced);
        let (at_limit, seconds) = (&produced.pace.service_at_limit, self.found.window.seconds());
        let (service_ms, shortest_ms) =
            (at_limit.mean_ms()?, produced.pace.service_min_ns? as f64 / 1e6);
        // A request occupies the narrowest part of the path for at most the time by which its
        // service exceeds the shortest one. A low percentile leaves out random delays.
        let occupied_ms = at_limit.percentile_ms(10.0)? - shortest_ms;
        let is_busy = at_limit.count() as f64 * occupied_ms / 1e3 >= PATH_BUSY_MAX * seconds;
        let is_queued = service_ms > QUEUED_RATIO * shortest_ms;
        let is_disturbed = produced.throttle.responses + produced.retries + produced.failed > 0;
        if is_busy || is_queued || is_disturbed || self.is_open_loop() && !self.is_behind {
            return None;
        }
        let full_s = produced.pace.window_full_ns as f64 / 1e9;
        let (limit, what) = if full_s > FULL_SHARE * seconds {
            let (requests, bytes) = (args.max_in_flight, args.batch_size);
            let what = format!("--max-in-flight {requests} and --batch-size {bytes}");
            (OwnLimit::InFlightRequests, what)
        } else if produced.held_back.count() as f64 > FULL_SHARE * produced.sent as f64 {
            (OwnLimit::BufferMemory, format!("--buffer-memory {}", args.buffer_memory))
        } else {
            return None;
        };
        let why = format!(
            "{what} limited the records per round trip, while the service time stayed at \
             {service_ms:.1} ms; raise that, --producers or --partitions"
        );
        Some(Limited { limit, why, invalidates: self.is_open_loop() })
    }

    fn consumer_cpu(&self) -> Option<Limited> {
        let (args, latency) = (self.found.args, self.latency);
        let busy = self.consumed.total.thread.busy_share;
        let is_growing = self.lag.groups.iter().any(|group| group.trend == "growing");
        let is_behind = is_growing || !self.found.drain.is_complete;
        let catches_up = args.backlog + args.cold_backlog > 0.0 || args.late_groups > 0;
        let why = match dominating(&latency.consumer_lateness, &latency.end_to_end, false) {
            Some((own, whole)) => format!(
                "its consumers' p99 delay is {own:.3} ms of an end-to-end p99 of {whole:.3} ms"
            ),
            None if busy >= SATURATED && (is_behind || catches_up) => format!(
                "a consumer thread was busy {:.0} % of the time; use more cores or --agents",
                busy.min(1.0) * 100.0
            ),
            None => return None,
        };
        let invalidates = self.is_open_loop() && !catches_up;
        Some(Limited { limit: OwnLimit::ConsumerCpu, why, invalidates })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn latency([p50, p90, p99, max_ms]: [f64; 4]) -> LatencyFound {
        let (p50_ms, p90_ms, p99_ms) = (Some(p50), Some(p90), Some(p99));
        LatencyFound { p50_ms, p90_ms, p99_ms, max_ms, count: 2000, ..LatencyFound::default() }
    }

    #[test]
    fn loadgen_delay_marks_p99_but_invalidates_only_if_behind_stalled_or_in_the_median() {
        let (mut whole, jitter) =
            (latency([2.0, 3.0, 30.0, 900.0]), latency([0.1, 0.9, 25.0, 40.0]));
        whole.spoiled = spoiled(&whole, &[&jitter]);
        assert_eq!(whole.spoiled, ["p99"]);
        assert_eq!([whole.p90_ms, whole.p99_ms].map(|ms| whole.show(ms)), ["3.000", "<=30.000"]);
        assert_eq!(dominating(&jitter, &whole, false), None);
        assert_eq!(dominating(&jitter, &whole, true), Some((25.0, 30.0)));
        assert!(dominating(&latency([1.5, 2.0, 9.0, 9.0]), &whole, false).is_some());
        let stall = latency([0.1, 0.9, 2900.0, 3000.0]);
        assert!(dominating(&stall, &latency([2.0, 3.0, 2930.0, 3010.0]), false).is_some());
    }
}
