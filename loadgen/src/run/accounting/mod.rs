//! The one accounting of a run's records, from which its timeline, its lag and its verdict derive.
//!
//! Producers and consumers report when records are sent, acknowledged, processed and committed. The
//! accounting applies these events in the order of their times, so all counts at a checkpoint refer
//! to the same instant, whichever thread or agent reported them. It sends no request.

pub(crate) mod keeping_up;
pub(crate) mod lag;
mod outstanding;
mod peaks;
pub(crate) mod waits;

use crate::verdict::result::GroupLag;
use crate::workers::events::{Event, Step, Stream};
use crate::workers::pool::Job;
use crate::workers::progress::{Progress, Window};
use crate::workers::verifier::Span;
use keeping_up::{Checkpoint, GroupWait, History};
use lag::LagSamples;
use outstanding::{Batch, Outstanding, Pending, Stage, Streams};
use peaks::{GroupSample, Peaks};
use runtime::clock::Nanos;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The number of checkpoints after which the accounting forgets committed records.
const SHRINK_EVERY: i64 = 16;
/// The length of a measurement that ended before it started.
const MEASUREMENT_MIN: Duration = Duration::from_millis(1);
const NEVER: Nanos = Nanos(u64::MAX);

/// The numbers of records that have completed each step.
#[derive(Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) sent: u64,
    pub(crate) acknowledged: u64,
    pub(crate) failed: u64,
    /// Summed over all groups.
    pub(crate) processed: u64,
}

pub(crate) struct Accounting {
    progress: Arc<Progress>,
    groups: usize,
    /// The events after the time up to which all workers have reported.
    waiting: Vec<Event>,
    counts: Counts,
    /// The processed records at the start of the measurement.
    processed_before: u64,
    /// The time and the counts at the last acknowledgement or failure.
    last_completion: Option<(Nanos, Counts)>,
    /// The counts at the end of each second of the run, from the first.
    seconds: Vec<Counts>,
    streams: Streams,
    /// Checkpoint n is at `origin` plus n times the lag interval divided by `per_sample`. Every
    /// checkpoint whose number is a multiple of `per_sample` is a lag sample.
    origin: Nanos,
    per_sample: i64,
    next_checkpoint: i64,
    /// The time of the last checkpoint.
    reached: Nanos,
    /// The value of `--num-records`. The measurement ends when all of them have completed.
    records_max: Option<u64>,
    /// The time at which the measurement ends before its planned end, or `NEVER`.
    early_end: Nanos,
    /// The same time until the accounting has reached it, and `NEVER` afterwards.
    early_end_due: Nanos,
    /// Whether a worker was lost, after which no lag is known.
    pub(crate) is_incomplete: bool,
    pub(crate) history: History,
    pub(crate) lag: LagSamples,
}

impl Accounting {
    /// Starts the accounting of a run whose schedule is set.
    pub(crate) fn new(job: &Job, dir: &Path) -> Self {
        let (args, origin) = (&job.args, job.progress.starts_at() + job.args.warmup.expected());
        let groups = if args.consumer_count() == 0 { 0 } else { args.groups as usize };
        let (history, lag) = (History::new(args, groups), LagSamples::new(job, groups, dir));
        let mut accounting = Self {
            progress: Arc::clone(&job.progress),
            groups,
            waiting: Vec::new(),
            counts: Counts::default(),
            processed_before: 0,
            last_completion: None,
            seconds: Vec::new(),
            streams: Streams::new(),
            origin,
            per_sample: lag.interval.div_duration_f64(history.step).ceil().max(1.0) as i64,
            next_checkpoint: 0,
            reached: Nanos(0),
            records_max: args.num_records,
            early_end: NEVER,
            early_end_due: NEVER,
            is_incomplete: false,
            history,
            lag,
        };
        accounting.align_to(origin);
        accounting
    }

    /// Aligns the remaining checkpoints and lag samples to the start of the measurement.
    pub(crate) fn align_to(&mut self, origin: Nanos) {
        (self.origin, self.next_checkpoint) = (origin, 0);
        while self.time_of(self.next_checkpoint) > self.progress.starts_at().max(self.reached) {
            self.next_checkpoint -= 1;
        }
        self.next_checkpoint += 1;
    }

    /// Ends the measurement of the peak lag at `at`, unless it ends earlier anyway.
    pub(crate) fn end_measurement(&mut self, at: Nanos) {
        let measurement = self.measurement();
        // An event that arrives late must not exclude a closed period from the measurement.
        let open_from = self.lag.peaks.closed_until() + Duration::from_nanos(1);
        let at = at.max(measurement.start() + MEASUREMENT_MIN).max(open_from);
        if at < measurement.end() {
            (self.early_end, self.early_end_due) = (at, at);
        }
    }

    /// The planned measurement, up to its early end if it has one.
    pub(crate) fn measurement(&self) -> Window {
        let planned = self.progress.window();
        Window::new(planned.start(), planned.end().min(self.early_end))
    }

    fn time_of(&self, checkpoint: i64) -> Nanos {
        let after = self.lag.interval.as_nanos() as i128 * i128::from(checkpoint);
        Nanos(self.origin.0.saturating_add_signed((after / i128::from(self.per_sample)) as i64))
    }

    /// Applies the events up to `until`, by which all workers have reported theirs.
    pub(crate) fn advance(&mut self, until: Nanos) {
        let mut events = std::mem::take(&mut self.waiting);
        events.extend(self.progress.take_events());
        events.sort_by_key(Event::at);
        let mut due = self.next_due();
        for event in events.drain(..events.partition_point(|event| event.at() <= until)) {
            if due.min(self.early_end_due) < event.at() {
                due = self.reach(Nanos(event.0 - 1));
            }
            self.apply(event);
        }
        self.reach(until);
        self.waiting = events;
    }

    /// Applies the remaining events after the workers have ended.
    pub(crate) fn finish(&mut self, now: Nanos) {
        self.end_measurement(now);
        self.advance(now);
        std::mem::take(&mut self.waiting).into_iter().for_each(|event| self.apply(event));
        if self.is_lag_known() {
            self.close_period(now);
        }
    }

    fn next_second_end(&self) -> Nanos {
        self.progress.end_of(self.seconds.len() as u64 + 1)
    }

    /// Both ends of the measurement are checkpoints too.
    fn next_checkpoint_time(&self) -> Nanos {
        let window = self.progress.window();
        let ends = [window.start(), window.end()].into_iter().filter(|at| *at > self.reached);
        ends.fold(self.time_of(self.next_checkpoint), Nanos::min)
    }

    fn next_due(&self) -> Nanos {
        self.next_checkpoint_time().min(self.next_second_end()).min(self.early_end_due)
    }

    /// Takes the counts of the seconds and checkpoints up to `until`. Returns when the next is due.
    fn reach(&mut self, until: Nanos) -> Nanos {
        while self.next_due() <= until {
            let (at, measurement) = (self.next_due(), self.measurement());
            let is_second_end = at == self.next_second_end();
            let is_sample = at == self.time_of(self.next_checkpoint)
                && self.next_checkpoint % self.per_sample == 0;
            let is_row = is_sample || at == measurement.end();
            if self.is_lag_known() && (is_second_end || is_row || at == measurement.start()) {
                self.close_period(at);
                if is_sample {
                    self.lag.sample(at, &self.streams);
                }
                if is_row {
                    self.lag.add_row(at, &self.streams);
                }
            }
            if is_second_end {
                self.seconds.push(self.counts);
            }
            if at == self.next_checkpoint_time() {
                self.take_checkpoint(at);
            }
            if at == self.early_end_due {
                self.early_end_due = NEVER;
            }
        }
        self.next_due()
    }

    fn close_period(&mut self, at: Nanos) {
        let unprocessed = self.unprocessed();
        self.lag.peaks.close_period(at, unprocessed);
    }

    fn take_checkpoint(&mut self, at: Nanos) {
        let window = self.progress.window();
        if (window.start()..=window.end()).contains(&at) && !self.is_incomplete {
            let wait = |pending: Pending| GroupWait {
                records: pending.records,
                waited_ns: at.since(pending.acknowledged),
            };
            let groups = self.unprocessed().into_iter().map(wait).collect();
            self.history.push(Checkpoint::new(at, self.counts.acknowledged, groups));
        }
        if at == window.start() {
            self.processed_before = self.counts.processed;
        }
        self.reached = at;
        if at == self.time_of(self.next_checkpoint) {
            if self.next_checkpoint % SHRINK_EVERY == 0 {
                self.streams.values_mut().for_each(|stream| stream.shrink(at));
            }
            self.next_checkpoint += 1;
        }
    }

    fn apply(&mut self, Event(at, step): Event) {
        match step {
            Step::Sent(records) => self.counts.sent += records,
            Step::Failed(records) => self.counts.failed += records,
            Step::Acknowledged(stream, span, scheduled) => {
                self.counts.acknowledged += span.1.saturating_sub(span.0);
                self.history.on_acknowledged(Nanos(at), Nanos(scheduled.0));
                self.acknowledge(stream, Batch { span, scheduled, acknowledged: at });
            }
            Step::Processed(group, stream, span, records) => {
                self.counts.processed += records;
                if records > 0 {
                    self.history.on_processed(Nanos(at), group as usize);
                }
                self.pass(Stage::Processed, group as usize, (stream, span), Nanos(at));
            }
            Step::Committed(group, stream, span) => {
                self.pass(Stage::Committed, group as usize, (stream, span), Nanos(at));
            }
        }
        if matches!(step, Step::Acknowledged(..) | Step::Failed(_)) {
            self.last_completion = Some((Nanos(at), self.counts));
            if self.records_max == Some(self.counts.acknowledged + self.counts.failed) {
                self.end_measurement(Nanos(at));
            }
        }
    }

    fn acknowledge(&mut self, stream: Stream, batch: Batch) {
        let groups = if self.is_incomplete { 0 } else { self.groups };
        let Some((outstanding, peaks)) = self.stream(stream) else { return };
        outstanding.acknowledge(batch);
        for group in 0..groups {
            peaks.add((group, stream.slot()), outstanding.pending_in(&batch, group));
        }
    }

    fn pass(&mut self, stage: Stage, group: usize, (stream, span): (Stream, Span), at: Nanos) {
        let Some((outstanding, peaks)) = self.stream(stream) else { return };
        let passed = outstanding.pass(stage, group, span);
        peaks.remove((group, stream.slot()), (stage, passed), at);
    }

    /// The stream's outstanding records and the peaks, if the run has consumers and this partition.
    fn stream(&mut self, stream: Stream) -> Option<(&mut Outstanding, &mut Peaks)> {
        let offset = *self.progress.starts.get(stream.slot()).filter(|_| self.groups > 0)?;
        let start = if stream.1.is_some() { 0 } else { u64::try_from(offset).unwrap_or(0) };
        let new = || Outstanding::new(self.groups, start);
        Some((self.streams.entry(stream).or_insert_with(new), &mut self.lag.peaks))
    }

    /// The acknowledged records that each group has not processed.
    fn unprocessed(&self) -> Vec<Pending> {
        let mut groups = vec![Pending::NONE; self.groups];
        for stream in self.streams.values() {
            stream.visit_pending(Stage::Processed, |group, pending| {
                groups[group] = groups[group].plus(pending);
            });
        }
        groups
    }

    /// The current lag of the slowest group in seconds of load, beyond what its settings explain.
    pub(crate) fn excess_lag_s(&self, rate: f64) -> f64 {
        let records = self.unprocessed().iter().map(|pending| pending.records).max().unwrap_or(0);
        records.saturating_sub(1) as f64 / rate - self.history.withheld_s
    }

    /// The current lag, summed over all groups, if it is known.
    pub(crate) fn total_lag(&self) -> Option<i64> {
        let records = self.unprocessed().iter().map(|pending| pending.records as i64).sum();
        self.is_lag_known().then_some(records)
    }

    fn is_lag_known(&self) -> bool {
        self.groups > 0 && !self.is_incomplete
    }

    /// Summarizes each group's lag during `window`, which is the measurement that the result has.
    pub(crate) fn groups(&self, window: Window) -> Vec<GroupLag> {
        let peaks = self.peaks(window.start(), self.measurement().end());
        self.lag.groups(window, &peaks, &self.history)
    }

    /// The highest lag of each group from `from` to `to`. If the measurement
    /// covers a part of that time, only this part counts.
    pub(crate) fn peaks(&self, from: Nanos, to: Nanos) -> Vec<GroupSample> {
        let measurement = self.measurement();
        let (start, end) = (from.max(measurement.start()), to.min(measurement.end()));
        let (from, to) = if start < end { (start, end) } else { (from, to) };
        self.lag.peaks.between(from, to)
    }

    /// The time of the last acknowledgement or failure, which ends a run with `--num-records`, and the
    /// records that were processed from the start of the measurement until then.
    pub(crate) fn last_completion(&self) -> Option<(Nanos, u64)> {
        self.last_completion
            .map(|(at, counts)| (at, counts.processed.saturating_sub(self.processed_before)))
    }

    /// The counts at the end of a second of the run that the accounting has reached.
    pub(crate) fn counts_at(&self, second: u64) -> Counts {
        let Some(index) = (second as usize).checked_sub(1) else { return Counts::default() };
        self.seconds.get(index).copied().unwrap_or(self.counts)
    }
}
