//! Monitors a run from the main thread. It records the time series, the heat map, the histogram
//! logs and the resource usage at both ends of the measurement, and prints a progress line every
//! second.

mod timeline;

use crate::histogram::Latency;
use crate::load::Warmup;
use crate::load::schedule::Plan;
use crate::options::args::Args;
use crate::report::output::AppendFile;
use crate::run::accounting::Accounting;
use crate::run::broker_stages::StageCounts;
use crate::run::metrics_server::MetricsServer;
use crate::run::screen::{DashboardData, Screen};
use crate::run::target::Target;
use crate::run::warmup::{Second, has_settled, is_steady, overdue_s};
use crate::verdict::result::{Heat, LagPeak, Sample, StageFound};
use crate::workers::pool::Job;
use crate::workers::progress::{INTERVAL, Interval, Progress, Window};
use crate::workers::worker_thread::own_usage;
use runtime::clock::{self, Nanos};
use runtime::process::{self, Usage};
use std::collections::VecDeque;
use std::io::{IsTerminal, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::Receiver;
use std::time::Duration;
use timeline::{Period, Timeline};

/// The delay between the end of each second of the run and the completion of its sample, which lets
/// the workers' latency histograms arrive.
const COLLECTION_DELAY: Duration = Duration::from_millis(100);
/// The interval at which acknowledgements are counted in a run with faults, to time the recovery.
const OUTAGE_STEP: Duration = Duration::from_millis(10);
/// The time that workers and agents get at least to learn when the default warm-up ends.
const NOTICE: Duration = Duration::from_millis(500);

/// The CPU time and disk writes during the measurement, and the peak memory at its end.
#[derive(Clone, Copy, Default)]
pub(crate) struct UsageSpan {
    pub(crate) user_s: f64,
    pub(crate) system_s: f64,
    pub(crate) resident_peak_bytes: u64,
    pub(crate) disk_write_bytes: u64,
}

impl UsageSpan {
    fn between(before: Usage, after: Usage) -> Self {
        Self {
            user_s: (after.user_s - before.user_s).max(0.0),
            system_s: (after.system_s - before.system_s).max(0.0),
            resident_peak_bytes: after.resident_peak_bytes,
            disk_write_bytes: after.disk_write_bytes.saturating_sub(before.disk_write_bytes),
        }
    }

    pub(crate) fn cpu_s(&self) -> f64 {
        self.user_s + self.system_s
    }
}

type UsageSnapshot = (Usage, Option<Usage>, (u64, u64));

/// The sample of a one-second interval that has ended and still waits for the workers' reports.
struct Pending {
    sample: Sample,
    second: u64,
}

/// Collects the per-second samples and the resource usage of one run.
pub(crate) struct Monitor<'t> {
    args: Args,
    plan: Option<Arc<Plan>>,
    progress: Arc<Progress>,
    target: &'t Target,
    window: Window,
    next: Nanos,
    last: (Nanos, Usage, Option<Usage>),
    /// The time of the last tick. A thread that was suspended reports its events late, so a tick
    /// takes counts only up to the previous one.
    ticked_at: Nanos,
    pub(crate) accounting: Accounting,
    pub(crate) samples: Vec<Sample>,
    pending: VecDeque<Pending>,
    /// The last second of the run whose latencies were added to the heat map and the histogram
    /// logs.
    closed_second: u64,
    timeline: Timeline,
    /// The heat map, once `finish` was called.
    pub(crate) heat: Heat,
    /// The cumulative acknowledgements as (second, count) pairs. Recorded only in a run with
    /// faults.
    pub(crate) acked_at: Vec<(f64, u64)>,
    /// The measurements of each second of `--warmup auto` so far, which show when the run is
    /// stable.
    settling: Vec<Second>,
    /// The seconds of load that were pending after each second of the default warm-up.
    pending_s: Vec<f64>,
    /// The time that the warm-up took, once `close` was called.
    pub(crate) warmup_s: f64,
    /// The file `series.jsonl`. It grows every second, so that a killed loadgen leaves its samples
    /// behind.
    series_file: AppendFile,
    samples_written: usize,
    /// Serves the Prometheus metrics during the run.
    metrics_server: MetricsServer,
    opened: Option<UsageSnapshot>,
    closed: bool,
    pub(crate) own: UsageSpan,
    pub(crate) broker: Option<UsageSpan>,
    pub(crate) stolen: f64,
    stages: StageScrape,
    /// The latencies of the broker's request stages during the measurement.
    pub(crate) broker_stages: Vec<StageFound>,
    pub(crate) notes: Vec<String>,
    terminal: bool,
    screen: Option<Screen>,
}

/// The progress of the two scrapes of the broker's stage histograms.
enum StageScrape {
    NotYet,
    Once(String, StageCounts),
    Done,
}

impl<'t> Monitor<'t> {
    pub(crate) fn new(job: &Job, target: &'t Target, dir: &Path, exposed: MetricsServer) -> Self {
        let (args, progress, now) = (&*job.args, &job.progress, clock::now());
        let window = progress.window();
        Self {
            args: args.clone(),
            plan: args.plan(),
            progress: Arc::clone(progress),
            target,
            window,
            next: next_second(progress.starts_at(), window.start()),
            last: (now, own_usage(), target.usage()),
            ticked_at: now,
            accounting: Accounting::new(job, dir),
            samples: Vec::new(),
            pending: VecDeque::new(),
            closed_second: 0,
            heat: Heat::default(),
            timeline: Timeline::new(dir),
            acked_at: Vec::new(),
            settling: Vec::new(),
            pending_s: Vec::new(),
            warmup_s: 0.0,
            samples_written: 0,
            series_file: AppendFile::new(dir.join("series.jsonl")),
            metrics_server: exposed,
            opened: None,
            closed: false,
            own: UsageSpan::default(),
            broker: None,
            stolen: 0.0,
            stages: StageScrape::NotYet,
            broker_stages: Vec::new(),
            notes: Vec::new(),
            terminal: std::io::stderr().is_terminal(),
            screen: Screen::open(args),
        }
    }

    pub(crate) fn next_wake(&self) -> Nanos {
        let step = if self.args.fault.is_empty() { INTERVAL / 20 } else { OUTAGE_STEP };
        let mut at = self.next.min(clock::now() + step);
        if self.opened.is_none() {
            at = at.min(self.window.start());
        }
        at
    }

    fn take(&self) -> UsageSnapshot {
        let mut own = own_usage();
        let [user_s, system_s] =
            self.progress.agents_cpu_us.each_ref().map(|us| us.load(Relaxed) as f64 / 1e6);
        (own.user_s, own.system_s) = (own.user_s + user_s, own.system_s + system_s);
        (own, self.target.usage(), process::stolen_ticks())
    }

    /// Adds the latency histograms of one second of the run, which ends no later than `now`, to the
    /// heat map and the histogram logs. Returns its produce and end-to-end latencies.
    fn close_second(&mut self, second: u64, now: Nanos) -> [Latency; 2] {
        let from = self.progress.end_of(second.saturating_sub(1));
        let to = self.progress.end_of(second).min(now);
        self.timeline.close(second, Period { origin: self.window.start(), from, to })
    }

    /// Records the last sample and the remaining latency histograms after the workers have ended.
    pub(crate) fn finish(&mut self, received: &Receiver<Interval>) {
        self.tick(received, None);
        self.accounting.finish(clock::now());
        while let Some(pending) = self.pending.pop_front() {
            self.publish(pending, received);
        }
        self.timeline.receive(received.try_iter());
        self.publish_last_second(received);
        while let Some(second) = self.timeline.first_waiting() {
            let second = second.max(self.closed_second + 1);
            self.close_second(second, clock::now());
            self.closed_second = second;
        }
        self.heat = std::mem::take(&mut self.timeline.heat);
        self.write_series();
        self.accounting.lag.flush();
    }

    /// Adds a sample for the incomplete second in which the run ends, if the summary has a maximum
    /// that may lie in it.
    fn publish_last_second(&mut self, received: &Receiver<Interval>) {
        let (now, end) = (clock::now(), self.accounting.measurement().end());
        let is_measured = self.progress.end_of(self.closed_second) < end && end <= now;
        if is_measured || self.timeline.awaits_highest_end_to_end() {
            let second = self.progress.second_at(now).max(self.closed_second + 1);
            let sample = self.usage_sample(now);
            self.publish(Pending { sample, second }, received);
        }
    }

    /// Ends an automatic warm-up that has stabilized or reached its time limit, and returns the
    /// final measurement window.
    pub(crate) fn settled(&mut self) -> Option<Window> {
        if !self.progress.is_settling() {
            return None;
        }
        let is_over = clock::now() + INTERVAL >= self.window.start();
        let (is_ready, notice) = match self.args.warmup {
            Warmup::UntilSteady => (is_steady(&self.pending_s), NOTICE),
            _ => (has_settled(&self.settling), INTERVAL),
        };
        if !is_over && !is_ready {
            return None;
        }
        if is_over {
            self.notes.push(format!(
                "throughput and latency did not stabilize within {} s of warm-up; the results may \
                 not represent a steady state",
                self.args.warmup.longest().as_secs()
            ));
        } else {
            // Start at a whole second that is late enough that none of its records was counted yet.
            let start = next_second(clock::now() + notice, self.window.start());
            let by_s = self.window.start().since(start) as f64 / 1e9;
            let end = start + Duration::from_secs_f64(self.window.seconds());
            self.window = Window::new(start, end);
            self.samples.iter_mut().for_each(|sample| sample.at_s += by_s);
            self.acked_at.iter_mut().for_each(|(at_s, _)| *at_s += by_s);
        }
        self.progress.settle(self.window);
        self.accounting.align_to(self.window.start());
        Some(self.window)
    }

    /// Ends the measurement after `--duration` from now, and returns the final window.
    pub(crate) fn start_duration(&mut self) -> Window {
        if !self.closed {
            let end = clock::now() + self.args.duration.max(NOTICE);
            self.window = Window::new(self.window.start(), end);
            self.progress.settle(self.window);
        }
        self.window
    }

    /// Records one second of the warm-up for the stability check.
    fn take_second(&mut self, sample: &Sample) {
        const KEPT_UP: f64 = 0.95;
        if let (Warmup::UntilSteady, Some(rate)) = (self.args.warmup, self.args.records_per_s()) {
            let counts = self.accounting.counts_at(self.closed_second);
            let completed = counts.acknowledged + counts.failed;
            let overdue_s = overdue_s(&self.args, rate, self.closed_second as f64, completed);
            self.pending_s.push(overdue_s.max(self.accounting.excess_lag_s(rate)));
            return;
        }
        let groups = match self.args.consumer_count() {
            0 => 0,
            _ => self.args.groups - self.args.late_groups,
        };
        let planned = sample.planned_per_s.unwrap_or(sample.acked_per_s);
        self.settling.push(Second {
            kept_up: sample.acked_per_s >= planned * KEPT_UP
                && sample.consumed_per_s >= planned * f64::from(groups) * KEPT_UP,
            p50_ms: sample.produce_p50_ms,
            p99_ms: sample.produce_p99_ms,
        });
    }

    /// Polls the run's progress, and adds a sample to the series once a second. Agents have
    /// reported their events up to `agents_until`.
    pub(crate) fn tick(&mut self, received: &Receiver<Interval>, agents_until: Option<Nanos>) {
        let now = clock::now();
        if self.opened.is_none() && now >= self.window.start() {
            self.opened = Some(self.take());
        }
        if now >= self.window.end() {
            self.close();
        }
        if !self.args.fault.is_empty() {
            self.acked_at.push((self.window.second_of(now), self.progress.acked.load(Relaxed)));
        }
        if now >= self.next {
            self.end_second(now);
        }
        let ticked_at = std::mem::replace(&mut self.ticked_at, now);
        let reported = agents_until.map_or(ticked_at, |until| until.min(now));
        self.accounting.advance(reported);
        let progress = Arc::clone(&self.progress);
        let is_complete =
            |pending: &Pending| progress.end_of(pending.second) + COLLECTION_DELAY <= reported;
        while self.pending.front().is_some_and(is_complete) {
            let pending = self.pending.pop_front().expect("it was just seen");
            self.publish(pending, received);
        }
    }

    /// Takes the resource usage of the second that has just ended.
    fn end_second(&mut self, now: Nanos) {
        self.next = next_second(now, self.window.start());
        let (sample, second) = (self.usage_sample(now), self.progress.second_at(now));
        self.pending.push_back(Pending { sample, second: second.saturating_sub(1) });
    }

    /// A sample with the resource usage since the previous one.
    fn usage_sample(&mut self, now: Nanos) -> Sample {
        let (seconds, (own, broker, _)) = (now.since(self.last.0).max(1) as f64 / 1e9, self.take());
        let cores = |before: &Usage, after: &Usage| {
            ((after.user_s + after.system_s) - (before.user_s + before.system_s)).max(0.0) / seconds
        };
        let sample = Sample {
            broker_cores: self.last.2.as_ref().zip(broker.as_ref()).map(|(a, b)| cores(a, b)),
            broker_resident_bytes: broker.map(|used| used.resident_bytes),
            loadgen_cores: cores(&self.last.1, &own),
            ..Sample::default()
        };
        self.last = (now, own, broker);
        sample
    }

    /// Adds the rates of a second, its peak lag and the lag at its end to its sample.
    fn add_counts(&self, sample: &mut Sample, second: u64) {
        let from = self.progress.end_of(self.closed_second).max(self.progress.starts_at());
        let end = self.progress.end_of(second);
        let seconds = end.since(from).max(1) as f64 / 1e9;
        let [before, after] = [self.closed_second, second].map(|at| self.accounting.counts_at(at));
        sample.at_s = self.window.second_of(end);
        sample.planned_per_s =
            self.plan.as_ref().map(|plan| plan.rate_at(sample.at_s - seconds / 2.0));
        sample.sent_per_s = (after.sent - before.sent) as f64 / seconds;
        sample.acked_per_s = (after.acknowledged - before.acknowledged) as f64 / seconds;
        sample.consumed_per_s = (after.processed - before.processed) as f64 / seconds;
        sample.failed = after.failed;
        let groups = self.accounting.lag.at(end).map_or(&[][..], |lag| &lag.groups).iter();
        sample.lag_records = groups.clone().map(|lag| lag.records).collect();
        sample.lag_committed_records = groups.clone().map(|lag| Some(lag.uncommitted)).collect();
        sample.lag_time_max_ms = groups.map(|lag| lag.age_ms).reduce(f64::max);
        let peaks = self.accounting.peaks(from, end).into_iter().map(|peak| LagPeak {
            records: peak.records,
            committed_records: peak.uncommitted,
            time_ms: peak.age_ms,
        });
        sample.lag_peaks = peaks.collect();
    }

    /// Completes the sample of a second, and appends it to the time series.
    fn publish(&mut self, Pending { mut sample, second }: Pending, received: &Receiver<Interval>) {
        self.add_counts(&mut sample, second);
        self.timeline.receive(received.try_iter());
        let [produce, e2e] = self.close_second(second, clock::now());
        self.closed_second = second;
        sample.produce_p50_ms = produce.percentile_ms(50.0);
        sample.produce_p99_ms = produce.percentile_ms(99.0);
        sample.e2e_p50_ms = e2e.percentile_ms(50.0);
        sample.e2e_p99_ms = e2e.percentile_ms(99.0);
        sample.e2e_max_ms = (e2e.count() > 0).then(|| e2e.max_ms());
        if self.progress.is_settling() {
            self.take_second(&sample);
        }
        if !self.args.quiet {
            self.show(&sample);
        }
        self.keep(sample);
    }

    /// Adds a sample to the metrics server, `series.jsonl` and the series.
    fn keep(&mut self, sample: Sample) {
        let counts = self.accounting.counts_at(self.closed_second);
        let counts = [counts.sent, counts.acknowledged, counts.processed, counts.failed];
        self.metrics_server.update(&sample, counts, &self.timeline.produce, &self.timeline.e2e);
        self.samples.push(sample);
        // The times of the samples are final only once the start of the measurement is.
        if self.args.warmup != Warmup::UntilSteady || !self.progress.is_settling() {
            self.write_series();
        }
    }

    fn write_series(&mut self) {
        for sample in &self.samples[self.samples_written..] {
            let mut line = serde_json::to_vec(sample).expect("samples are serializable");
            line.push(b'\n');
            self.series_file.append(&line);
        }
        self.samples_written = self.samples.len();
    }

    /// The write errors of the files that are incomplete.
    pub(crate) fn write_errors(&self) -> impl Iterator<Item = &String> {
        let files = self.timeline.files().chain([&self.series_file]);
        files.filter_map(AppendFile::error).chain(self.accounting.lag.write_error())
    }

    /// Shows the progress. In a terminal, each line overwrites the previous one.
    fn show(&mut self, sample: &Sample) {
        let phase = match sample.at_s {
            at if at < 0.0 => "warm-up",
            at if at > self.window.seconds() => "drain",
            _ => "measure",
        };
        let left_s = if phase == "drain" { 0.0 } else { self.window.seconds() - sample.at_s };
        let is_open =
            self.args.waits_for_backlog() && left_s > self.args.duration.as_secs_f64() + 1.0;
        let seen = DashboardData {
            phase,
            left_s: (!self.progress.is_settling() && !is_open).then_some(left_s),
            sample,
            earlier: &self.samples,
            produce: &self.timeline.produce,
            end_to_end: &self.timeline.e2e,
            errors: &self.timeline.errors,
        };
        match &mut self.screen {
            Some(screen) => screen.show(&seen),
            None => seen.print_line(self.terminal),
        }
    }

    /// Scrapes the broker's stage histograms once at the start and once at the end of the
    /// measurement.
    pub(crate) async fn scrape_stages(&mut self) {
        let Some(address) = self.target.metrics() else { return };
        let is_due = match self.stages {
            StageScrape::NotYet => self.opened.is_some(),
            StageScrape::Once(..) => self.closed,
            StageScrape::Done => false,
        };
        if !is_due {
            return;
        }
        let scraped = StageCounts::read(&address).await;
        let before = std::mem::replace(&mut self.stages, StageScrape::Done);
        match (scraped, before) {
            (Ok(first), StageScrape::NotYet) => self.stages = StageScrape::Once(address, first),
            (Ok(last), StageScrape::Once(then, first)) => match last.since(&first) {
                Some(found) if then == address => self.broker_stages = found,
                _ => self.notes.push(
                    "broker stage latencies are unavailable because the broker restarted".into(),
                ),
            },
            (Ok(_), StageScrape::Done) => {}
            (Err(why), _) => {
                self.notes.push(format!("broker stage latencies are unavailable: {why}"))
            }
        }
    }

    /// Records the resource usage at the end of the measurement. Later calls have no effect.
    pub(crate) fn close(&mut self) {
        if std::mem::replace(&mut self.closed, true) {
            return;
        }
        let warmup_end = self.window.start().min(clock::now());
        self.warmup_s = warmup_end.since(self.progress.starts_at()) as f64 / 1e9;
        let (own, broker, stolen) = self.take();
        let (own_before, broker_before, stolen_before) =
            self.opened.unwrap_or((own, broker, stolen));
        self.own = UsageSpan::between(own_before, own);
        self.broker = broker.zip(broker_before).map(|(a, b)| UsageSpan::between(b, a));
        let total = stolen.1.saturating_sub(stolen_before.1).max(1);
        self.stolen = stolen.0.saturating_sub(stolen_before.0) as f64 / total as f64;
    }
}

impl Drop for Monitor<'_> {
    fn drop(&mut self) {
        if self.terminal && self.screen.is_none() && !self.args.quiet {
            let _ = writeln!(std::io::stderr());
        }
    }
}

/// The first whole second after `now`, counted from the start of the measurement. Per-second
/// samples are aligned to these times.
fn next_second(now: Nanos, start: Nanos) -> Nanos {
    let interval = INTERVAL.as_nanos() as i128;
    let passed = (i128::from(now.0) - i128::from(start.0)).div_euclid(interval);
    Nanos((i128::from(start.0) + (passed + 1) * interval) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_second_is_aligned_to_the_measurement_start() {
        let second = 1_000_000_000;
        for (now, start, next) in [
            (0, 5 * second + 7, second / second * 7),
            (5 * second + 7, 5 * second + 7, 6 * second + 7),
            (5 * second + 8, 5 * second + 7, 6 * second + 7),
            (5 * second + 6, 5 * second + 7, 5 * second + 7),
        ] {
            assert_eq!(next_second(Nanos(now), Nanos(start)), Nanos(next), "{now}");
        }
    }
}
