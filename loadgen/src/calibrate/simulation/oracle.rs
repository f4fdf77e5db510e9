//! Compares the `result.json` of a run with the figures that follow from the stub's ledger.

use super::ledger::{Bounds, JITTER, Ledger, NEVER, Record, Steps, sum};
use super::scenario::{BatchFault, Scenario};
use serde_json::Value;
use std::collections::BTreeSet;

/// The simulated wall clock at second 0 of the monotonic clock.
const EPOCH_MS: f64 = 1.7e12;
const PERCENTILES: [(&str, f64); 6] = [
    ("p50_ms", 0.5),
    ("p90_ms", 0.9),
    ("p95_ms", 0.95),
    ("p99_ms", 0.99),
    ("p99.9_ms", 0.999),
    ("p99.99_ms", 0.9999),
];

/// The outcome of comparing one or several runs.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// The figures that were compared, named as on the reference page.
    pub(super) checked: BTreeSet<String>,
    pub(super) mismatches: Vec<String>,
}

pub(super) struct Oracle<'r> {
    pub(super) scenario: &'r Scenario,
    pub(super) ledger: &'r Ledger,
    pub(super) result: &'r Value,
    pub(super) steps: Vec<Steps>,
    /// The scheduled time of the first record.
    pub(super) start: f64,
    /// The start and end of the measurement.
    pub(super) window: (f64, f64),
    pub(super) report: Report,
}

/// A latency in seconds, and whether it belongs to the histogram.
pub(super) type Sample = (Bounds, Bounds);

/// The bounds of a quantile in milliseconds, whichever of the uncertain samples count.
pub(super) fn quantile(samples: &[Sample], share: f64) -> Bounds {
    let sorted = |of: fn(Bounds) -> f64| {
        let possible = samples.iter().filter(|(_, counts)| counts.1 > 0.0);
        let mut values: Vec<f64> = possible.map(|(value, _)| of(*value) * 1e3).collect();
        values.sort_by(f64::total_cmp);
        values
    };
    let (lows, highs) = (sorted(|value| value.0), sorted(|value| value.1));
    let certain = sum(samples.iter().map(|(_, counts)| *counts)).0;
    let rank = (certain * share - 1e-6).ceil().max(1.0);
    let beyond = (certain - rank).max(0.0) as usize;
    Bounds(lows[rank as usize - 1] * 0.999, highs[highs.len() - 1 - beyond] * 1.001)
}

impl<'r> Oracle<'r> {
    pub(super) fn new(scenario: &'r Scenario, ledger: &'r Ledger, result: &'r Value) -> Self {
        let start = ledger.start().expect("a record arrived");
        // Agents convert the schedule between clocks, which moves it by a few microseconds.
        let opens = start + scenario.warmup - 1e-4;
        Self {
            scenario,
            ledger,
            result,
            steps: ledger.steps(
                scenario.active_groups(),
                scenario.processing,
                scenario.acks != "0",
            ),
            start,
            window: (opens, opens + scenario.duration),
            report: Report::default(),
        }
    }

    /// The value at a path such as `lag/groups/0/trend`.
    pub(super) fn reported(&self, path: &str) -> &'r Value {
        self.result.pointer(&format!("/{path}")).unwrap_or(&Value::Null)
    }

    pub(super) fn require(&mut self, path: &str, is_right: bool, expected: impl std::fmt::Debug) {
        let names: Vec<_> = path.split('/').filter(|name| name.parse::<u32>().is_err()).collect();
        self.report.checked.insert(names.join("."));
        if !is_right {
            let mismatch = format!("{path} is {}, expected {expected:?}", self.reported(path));
            self.report.mismatches.push(mismatch);
        }
    }

    pub(super) fn within(&mut self, path: &str, bounds: Bounds) {
        let allowed = bounds.0 - 1e-6..=bounds.1 + 1e-6;
        let is_right = self.reported(path).as_f64().is_some_and(|value| allowed.contains(&value));
        self.require(path, is_right, bounds);
    }

    pub(super) fn equal(&mut self, path: &str, value: impl Into<Value>) {
        let (value, reported) = (value.into(), self.reported(path));
        let is_right =
            *reported == value || value.is_number() && reported.as_f64() == value.as_f64();
        self.require(path, is_right, value);
    }

    /// Requires null, which does not count as a check of the figure.
    fn absent(&mut self, path: &str) {
        if !self.reported(path).is_null() {
            self.require(path, false, "null");
        }
    }

    pub(super) fn records(&self) -> impl Iterator<Item = (&'r Record, &Steps)> {
        self.ledger.records.iter().zip(&self.steps)
    }

    pub(super) fn is_measured(&self, record: &Record) -> bool {
        (self.window.0..self.window.1).contains(&record.scheduled)
    }

    pub(super) fn count_measured(&self, counts: impl Fn(&Record) -> bool) -> f64 {
        self.ledger.records.iter().filter(|one| self.is_measured(one) && counts(one)).count() as f64
    }

    pub(super) fn offered(&self) -> f64 {
        (self.scenario.rate * self.scenario.duration).round()
    }

    pub(super) fn unsent(&self) -> f64 {
        self.offered() - self.count_measured(|_| true)
    }

    pub(super) fn acknowledged_in(&self, period: (f64, f64)) -> Bounds {
        sum(self.steps.iter().map(|steps| steps.acknowledged.is_in(period)))
    }

    fn sent_in(&self, period: (f64, f64)) -> Bounds {
        sum(self.steps.iter().map(|steps| steps.sent.is_in(period)))
    }

    fn processed_in(&self, period: (f64, f64)) -> Bounds {
        sum(self.steps.iter().flat_map(|steps| &steps.processed).map(|at| at.is_in(period)))
    }

    /// Whether the consumers had time to process every record.
    pub(super) fn has_drained(&self) -> bool {
        self.reported("lag/drain_s").is_number()
    }

    /// The produce latencies of the selected records.
    pub(super) fn produce(&self, counts: impl Fn(&Record, Bounds) -> Bounds) -> Vec<Sample> {
        let of = |(record, steps): (&Record, &Steps)| {
            (steps.answered.map(|at| at - record.scheduled), counts(record, steps.answered))
        };
        self.records().map(of).collect()
    }

    /// The end-to-end latencies of the selected records, for every group.
    fn end_to_end(&self, counts: impl Fn(&Record, Bounds) -> Bounds) -> Vec<Sample> {
        let mut samples = Vec::new();
        for (record, steps) in self.records() {
            let processed = steps.processed.iter().filter(|at| at.0 < NEVER);
            samples.extend(
                processed.map(|at| (at.map(|at| at - record.scheduled), counts(record, *at))),
            );
        }
        samples
    }

    pub(super) fn compare(mut self) -> Report {
        self.check_verification();
        // The ledger has no times for the offsets that a consumer passes without a record.
        if self.scenario.cluster.cleanup.is_some() || self.scenario.isolation.is_some() {
            self.require("lag/drain_s", self.has_drained(), "a complete drain");
            return self.report;
        }
        (0..self.scenario.active_groups()).for_each(|group| self.check_peaks(group));
        // The other figures need a constant rate.
        if self.scenario.has_bursts {
            self.check_drain();
            return self.report;
        }
        self.check_schedule();
        self.check_throughput();
        self.check_batches();
        self.check_latencies();
        self.check_own_delay();
        self.check_series();
        self.check_errors();
        self.check_commits();
        self.check_lag();
        self.check_verdict();
        self.report
    }

    fn check_schedule(&mut self) {
        let Scenario { rate, duration, topics, partitions, agents, .. } = *self.scenario;
        let step = |record: &Record| (record.scheduled - self.start) * rate;
        let is_on_grid = |record: &Record| (step(record) - step(record).round()).abs() < 0.1;
        assert!(self.ledger.records.iter().all(is_on_grid), "a record is not on the schedule");
        self.equal("measured_s", duration);
        self.equal("warmup_s", self.scenario.warmup);
        self.equal("options/warmup", format!("{}s", self.scenario.warmup));
        self.within("started_unix_ms", Bounds::around(EPOCH_MS + self.start * 1e3, 2.0));
        self.equal("cluster/brokers", self.scenario.cluster.brokers);
        self.equal("cluster/replication_factor", self.scenario.cluster.replicas());
        for agent in 0..agents {
            self.within(&format!("agents/{agent}/clock_error_ms"), Bounds(0.0, 1.0));
        }
        for index in 0..topics * partitions {
            let is_own = |record: &&Record| record.partition == index && !record.is_rejected;
            let acknowledged = self.ledger.records.iter().filter(is_own).count();
            self.equal(&format!("partitions/{index}/partition"), index % partitions);
            self.equal(&format!("partitions/{index}/acknowledged_records"), acknowledged);
        }
    }

    fn check_throughput(&mut self) {
        let (offered, seconds) = (self.offered(), self.scenario.duration);
        // With agents, the first record after the measurement can fall into it.
        let margin = if self.scenario.agents > 0 { 1.0 } else { 0.0 };
        let stored = self.count_measured(|record| record.offset.is_some());
        let failed = self.count_measured(|record| record.is_rejected);
        for (path, records) in [
            ("throughput/offered_records", offered),
            ("throughput/sent_records", offered - self.unsent()),
            ("throughput/acknowledged_records", offered - self.unsent() - failed),
            ("failed_records", failed),
            ("unsent_records", self.unsent()),
        ] {
            self.within(path, Bounds::around(records, margin));
        }
        if self.has_drained() {
            let groups = self.scenario.active_groups() as f64;
            let consumed = Bounds::around(stored, margin).map(|records| records * groups);
            self.within("throughput/consumed_records", consumed);
        }
        let acknowledged = match self.delivery_delay() {
            Some(_) => {
                let met = self.reported("throughput/schedule_met").as_f64().unwrap();
                let acknowledged = self.acknowledged_in(self.window);
                Bounds(acknowledged.0.min(offered * met - 2.0), offered * met + 1.0)
            }
            None => self.acknowledged_in(self.window),
        };
        for (path, records) in [
            ("throughput/sent_per_s", self.sent_in(self.window)),
            ("throughput/consumed_per_s", self.processed_in(self.window)),
            (
                "throughput/acknowledged_per_s",
                Bounds(acknowledged.0.min(offered - margin), acknowledged.1.min(offered + margin)),
            ),
        ] {
            self.within(path, records.map(|records| records / seconds));
        }
        self.equal("throughput/record_bytes", self.scenario.record_bytes);
    }

    fn check_batches(&mut self) {
        let Ledger { records, requests, batches, batch_bytes, retries, .. } = self.ledger;
        self.equal("batches/count", *batches);
        self.equal("batches/records", records.len());
        self.equal("batches/bytes", *batch_bytes);
        self.equal("batches/requests", *requests);
        self.equal("batches/retries", *retries);
        let ratio = (records.len() * self.scenario.record_bytes) as f64 / *batch_bytes as f64;
        self.within("batches/compression_ratio", Bounds::exactly(ratio));
        // Each assignment ends with at most one response on its way from each broker.
        let assignments = &self.ledger.assignments;
        let fetches: usize = assignments.iter().map(|one| one.responses.len()).sum();
        let unread = assignments.len() * self.scenario.cluster.brokers;
        self.within("batches/fetches", Bounds(fetches as f64 - unread as f64, fetches as f64));
    }

    fn check_latencies(&mut self) {
        let (from, to) = self.window;
        // With agents, the record at the very start or end of the measurement can be on either side.
        let margin = if self.scenario.agents > 0 { 2e-4 } else { 0.0 };
        let during = |period| {
            move |record: &Record, _| Bounds::around(record.scheduled, margin).is_in(period)
        };
        let (measured, warmup) = (during((from, to)), during((0.0, from)));
        let acknowledged =
            |record: &Record, counts: Bounds| counts.map(|n| n * f64::from(!record.is_rejected));
        if self.unsent() <= 0.0 {
            self.check_histogram("produce", &self.produce(measured));
        }
        let open = self.unsent() + self.count_measured(|record| record.is_rejected);
        self.within("latency/produce/open", Bounds::around(open, f64::from(margin > 0.0)));
        let groups = self.scenario.active_groups() as f64;
        if self.has_drained() {
            let unsent = Bounds::around(self.unsent(), f64::from(margin > 0.0));
            self.within("latency/end_to_end/open", unsent.map(|records| records * groups));
        }
        let has_bound = self.reported("latency/produce/at_least_from_ms").is_number();
        let has_open = self.reported("latency/produce/open") != 0;
        self.require("latency/produce/at_least_from_ms", has_bound == has_open, has_open);
        self.check_histogram(
            "warmup_produce",
            &self.produce(|record, at| acknowledged(record, warmup(record, at))),
        );
        if self.has_drained() {
            self.check_histogram("end_to_end", &self.end_to_end(measured));
            self.check_histogram("warmup_end_to_end", &self.end_to_end(warmup));
        }
        let (mut service, mut queue) = (Vec::new(), Vec::new());
        let is_punctual = self.is_punctual();
        for (record, steps) in self.records() {
            let counts = acknowledged(record, measured(record, steps.answered));
            let has_acks = self.scenario.acks != "0";
            let took =
                if has_acks { self.ledger.service(record) } else { steps.sent.minus(steps.sent) };
            let waited = steps.answered.minus(took).map(|at| at - record.batch_scheduled);
            service.push((took, counts));
            queue.push((Bounds(if is_punctual { waited.0 } else { 0.0 }, waited.1), counts));
        }
        self.check_histogram("service", &service);
        self.check_histogram("client_queue", &queue);
    }

    /// Whether nothing keeps a record from entering its batch on time.
    fn is_punctual(&self) -> bool {
        let Scenario { pause, buffer_memory, cluster, .. } = self.scenario;
        let starts_in_time = cluster.longest_round_trip() + cluster.startup_delay < 0.11;
        pause.is_none() && buffer_memory.is_none() && starts_in_time
    }

    fn check_histogram(&mut self, name: &str, samples: &[Sample]) {
        let (path, count) = (format!("latency/{name}"), sum(samples.iter().map(|one| one.1)));
        self.within(&format!("{path}/count"), count);
        for (field, share) in PERCENTILES {
            self.check_percentile(&format!("{path}/{field}"), samples, share);
        }
        if count.1 == 0.0 {
            return self.equal(&format!("{path}/mean_ms"), Value::Null);
        }
        if count.0 == 0.0 {
            return;
        }
        self.within(&format!("{path}/max_ms"), quantile(samples, 1.0));
        let total =
            sum(samples.iter().map(|(ms, counts)| Bounds(ms.0 * counts.0, ms.1 * counts.1)));
        let mean = Bounds(total.0.max(0.0) / count.1 * 999.0, total.1 / count.0 * 1001.0);
        self.within(&format!("{path}/mean_ms"), mean);
        let curve = self.reported(&format!("{path}/curve")).as_array().unwrap();
        for (at, point) in curve.iter().enumerate().step_by(8) {
            let share = point[0].as_f64().unwrap() / 100.0;
            self.within(&format!("{path}/curve/{at}/1"), quantile(samples, share));
        }
    }

    /// A percentile above the median needs ten samples beyond it, and is absent otherwise.
    fn check_percentile(&mut self, path: &str, samples: &[Sample], share: f64) {
        let count = sum(samples.iter().map(|one| one.1));
        let needed = if share == 0.5 || share == 1.0 { 1.0 } else { 10.0 / (1.0 - share) };
        if count.1 < needed - 0.5 {
            self.absent(path);
        } else if count.0 > needed + 0.5 {
            self.within(path, quantile(samples, share));
        }
    }

    /// loadgen's own delay is that of its pauses, and never includes a wait for the cluster.
    fn check_own_delay(&mut self) {
        let (from, to) = self.window;
        let longest = |margin: f64| {
            let pauses = self.ledger.pauses.iter();
            let inside = pauses.filter(|pause| pause.1 > from - margin && pause.0 < to + margin);
            inside
                .map(|pause| pause.1 - if margin < 0.0 { pause.0.max(from) } else { pause.0 })
                .fold(0.0, f64::max)
        };
        let slack =
            self.scenario.linger + self.scenario.producers as f64 / self.scenario.rate + 0.02;
        let delay = Bounds(longest(-slack) - slack, longest(slack) + 2.0 * JITTER).map(|s| s * 1e3);
        let may_be_held = self.scenario.buffer_memory.is_some() || self.unsent() > 0.0;
        let generator = Bounds(if may_be_held { 0.0 } else { delay.0 }, delay.1);
        if self.unsent() <= 0.0 || self.scenario.pause.is_none() {
            self.within("latency/generator_lateness/max_ms", generator);
        }
        if self.scenario.consumers > 0 {
            self.within("latency/consumer_lateness/max_ms", delay);
        }
        let own = self.reported("latency/generator_lateness/count").as_f64().unwrap();
        let held = if self.is_punctual() { 0.0 } else { self.offered() - own };
        self.within(
            "latency/held_back/count",
            Bounds::around(held, f64::from(self.scenario.agents > 0)),
        );
    }

    fn check_series(&mut self) {
        let series = self.reported("series").as_array().unwrap();
        let mut previous = -self.scenario.warmup;
        for (index, sample) in series.iter().enumerate() {
            let (path, at_s) = (format!("series/{index}"), sample["at_s"].as_f64().unwrap());
            self.within(&format!("{path}/at_s"), Bounds::around(at_s.round(), 0.01));
            let (seconds, period) = (at_s.round() - previous, (previous, at_s.round()));
            let period = (self.window.0 + period.0, self.window.0 + period.1);
            previous = at_s.round();
            if seconds <= 0.0 {
                continue;
            }
            for (name, records) in [
                ("sent_per_s", self.sent_in(period)),
                ("acked_per_s", self.acknowledged_in(period)),
                ("consumed_per_s", self.processed_in(period)),
            ] {
                self.within(&format!("{path}/{name}"), records.map(|records| records / seconds));
            }
            if at_s < self.scenario.duration + 0.5 {
                self.equal(&format!("{path}/planned_per_s"), self.scenario.rate);
            }
            let rejected = self.records().filter(|(record, _)| record.is_rejected);
            let failed = sum(rejected.map(|(_, steps)| steps.answered.is_in((0.0, period.1))));
            self.within(&format!("{path}/failed"), failed);
            self.check_second(&path, period);
        }
        let seconds = self.scenario.warmup + self.scenario.duration;
        let has_all = series.len() as f64 >= seconds || self.scenario.pause.is_some();
        self.require("measured_s", has_all, "a sample for every second");
        for name in ["produce", "end_to_end"] {
            let columns = self.reported(&format!("heat/{name}")).as_array().unwrap();
            let cells = columns.iter().flat_map(|column| column[1].as_array().unwrap());
            let total: u64 = cells.map(|count| count.as_u64().unwrap()).sum();
            let count = self.reported(&format!("latency/{name}/count"));
            self.require(&format!("heat/{name}"), *count == total, count);
        }
    }

    /// The latencies of the records that completed in one second of the timeline.
    fn check_second(&mut self, path: &str, period: (f64, f64)) {
        // A suspended thread closes its second late, and unsent records count when they are dropped.
        let is_disturbed =
            |pause: &(f64, f64)| pause.0 < period.1 + 0.5 && pause.1 > period.0 - 0.1;
        let has_open =
            self.unsent() > 0.0 || self.scenario.cluster.batch_fault == Some(BatchFault::Reject);
        if self.ledger.pauses.iter().any(is_disturbed) {
            return;
        }
        let during = |_: &Record, at: Bounds| Bounds(at.0 - JITTER, at.1 + JITTER).is_in(period);
        let (produce, end_to_end) = (self.produce(during), self.end_to_end(during));
        for (name, samples, share) in [
            ("produce_p50_ms", &produce, 0.5),
            ("produce_p99_ms", &produce, 0.99),
            ("e2e_p50_ms", &end_to_end, 0.5),
            ("e2e_p99_ms", &end_to_end, 0.99),
            ("e2e_max_ms", &end_to_end, 1.0),
        ] {
            if !(has_open && name.starts_with("produce")) {
                self.check_percentile(&format!("{path}/{name}"), samples, share);
            }
        }
    }

    /// The index among the run's partitions of the one that an object names.
    pub(super) fn partition_of(&self, object: &Value) -> usize {
        let topic = object["topic"].as_str().unwrap().split('-').nth(2);
        let first = topic.map_or(0, |number| number.parse().unwrap()) * self.scenario.partitions;
        first + object["partition"].as_u64().unwrap() as usize
    }

    fn check_errors(&mut self) {
        let rejected =
            self.ledger.records.iter().filter(|record| record.is_rejected).count() as u64;
        for path in ["errors", "error_codes"] {
            let counts = self.reported(path).as_object().unwrap().values();
            let total: u64 = counts.map(|count| count.as_u64().unwrap()).sum();
            let expected = rejected + self.ledger.retried_records;
            self.require(path, total == expected, expected);
        }
    }
}
