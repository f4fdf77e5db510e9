//! Samples of consumer lag: the acknowledged records that a group has not processed, the age of the
//! oldest of them, and the records that it has not committed and would read again after a restart.

use super::keeping_up::History;
use super::outstanding::{Outstanding, Pending, Stage, Streams};
use super::peaks::{GroupSample, Peaks};
use crate::report::csv;
use crate::report::output::AppendFile;
use crate::statistics::theil_sen;
use crate::terminal::warn_once;
use crate::verdict::result::{GroupLag, PartitionFound, PlaceLag};
use crate::workers::events::Stream;
use crate::workers::layout::Layout;
use crate::workers::pool::Job;
use crate::workers::progress::{Progress, Window};
use runtime::clock::Nanos;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of (group, partition) pairs for which samples are written to `lag.csv`.
const PLACES_WRITTEN_MAX: usize = 2_000;
const INTERVAL_MIN: Duration = Duration::from_millis(1);
/// The number of partitions whose lag the report draws.
const PLACES_SHOWN: usize = 5;

/// The lag of all groups at one time.
pub(crate) struct LagSample {
    at: Nanos,
    pub(crate) groups: Vec<GroupSample>,
    /// The lag in records for each pair of group and partition. Empty unless the run writes
    /// `lag.csv`.
    places: Vec<i64>,
}

/// The lag samples of a run.
pub(crate) struct LagSamples {
    pub(crate) interval: Duration,
    groups: usize,
    layout: Arc<Layout>,
    progress: Arc<Progress>,
    samples: Vec<LagSample>,
    pub(super) peaks: Peaks,
    csv: Option<AppendFile>,
    /// The lines of `lag.csv` that still lack their time, by sample.
    unwritten: Vec<(Nanos, String)>,
}

impl LagSamples {
    pub(super) fn new(job: &Job, groups: usize, dir: &Path) -> Self {
        if job.args.lag_interval < INTERVAL_MIN && groups > 0 {
            warn_once("loadgen samples the lag at most every 1ms; raise --lag-interval to that");
        }
        let is_written = job.layout.slots() * job.args.groups as usize <= PLACES_WRITTEN_MAX;
        let mut csv = is_written.then(|| AppendFile::new(dir.join("lag.csv")));
        if let Some(csv) = &mut csv {
            csv.append(b"at_s,group,topic,partition,end_offset,position,committed\n");
        }
        Self {
            interval: job.args.lag_interval.max(INTERVAL_MIN),
            groups,
            layout: Arc::clone(&job.layout),
            progress: Arc::clone(&job.progress),
            samples: Vec::new(),
            peaks: Peaks::new(groups, job.layout.slots()),
            csv,
            unwritten: Vec::new(),
        }
    }

    pub(super) fn sample(&mut self, at: Nanos, streams: &Streams) {
        let (slots, groups) = (self.layout.slots(), vec![GroupSample::default(); self.groups]);
        let places = vec![0; if self.csv.is_some() { self.groups * slots } else { 0 }];
        let (mut sample, mut lines) = (LagSample { at, groups, places }, String::new());
        for slot in 0..slots {
            let mut unprocessed = vec![Pending::NONE; self.groups];
            let own = Stream(slot as u32, None)..=Stream(slot as u32, Some(u32::MAX));
            for (_, stream) in streams.range(own.clone()) {
                stream.visit_pending(Stage::Processed, |group, pending| {
                    unprocessed[group] = unprocessed[group].plus(pending);
                });
                stream.visit_pending(Stage::Committed, |group, pending| {
                    sample.groups[group].uncommitted += pending.records as i64;
                });
            }
            for (group, pending) in unprocessed.into_iter().enumerate() {
                let (total, records) = (&mut sample.groups[group], pending.records as i64);
                total.records += records;
                total.max_partition = total.max_partition.max(records);
                total.age_ms = total.age_ms.max(at.since(pending.scheduled) as f64 / 1e6);
                if let Some(place) = sample.places.get_mut(group * slots + slot) {
                    *place = records;
                    self.write_line(&mut lines, (group, slot), streams.range(own.clone()));
                }
            }
        }
        // The times count from the start of the measurement, which an automatic warm-up delays.
        self.unwritten.push((at, lines));
        if !self.progress.is_settling() {
            self.flush();
        }
        self.samples.push(sample);
    }

    /// Appends the unwritten samples to `lag.csv`.
    pub(crate) fn flush(&mut self) {
        for (at, lines) in self.unwritten.drain(..) {
            let time = format!("{:.3},", self.progress.window().second_of(at));
            let text: String = lines.lines().flat_map(|line| [time.as_str(), line, "\n"]).collect();
            self.csv.iter_mut().for_each(|csv| csv.append(text.as_bytes()));
        }
    }

    /// Appends the line of `lag.csv` for a group and a partition with these streams.
    fn write_line<'s>(
        &self,
        lines: &mut String,
        (group, slot): (usize, usize),
        streams: impl Iterator<Item = (&'s Stream, &'s Outstanding)>,
    ) {
        let start = u64::try_from(self.progress.starts[slot]).unwrap_or(0);
        let mut offsets = [start; 3];
        for (Stream(_, producer), stream) in streams {
            let [position, committed] =
                [Stage::Processed, Stage::Committed].map(|stage| stream.position(stage, group));
            // Sequence numbers count from 0, and offsets from the run's start offset.
            let first = if producer.is_some() { 0 } else { start };
            for (offset, number) in
                offsets.iter_mut().zip([stream.end.max(position), position, committed])
            {
                *offset += number - first;
            }
        }
        let ([end, position, committed], (topic, partition)) = (offsets, self.layout.place(slot));
        let committed = if committed > start { committed.to_string() } else { String::new() };
        let topic = csv::cell(topic);
        let _ = writeln!(lines, "{group},{topic},{partition},{end},{position},{committed}");
    }

    pub(crate) fn count(&self) -> usize {
        self.samples.len()
    }

    fn until(&self, at: Nanos) -> &[LagSample] {
        &self.samples[..self.samples.partition_point(|sample| sample.at <= at)]
    }

    /// The last sample at or before `at`, unless a later one is missing.
    pub(crate) fn at(&self, at: Nanos) -> Option<&LagSample> {
        self.until(at).last().filter(|sample| sample.at + self.interval > at)
    }

    /// The samples after the start of the measurement, up to and including its end.
    pub(crate) fn measured(&self, window: Window) -> &[LagSample] {
        &self.until(window.end())[self.until(window.start()).len()..]
    }

    /// Summarizes each group's lag during the measurement.
    pub(crate) fn groups(&self, window: Window, history: &History) -> Vec<GroupLag> {
        let of = |group: usize| {
            let samples =
                || self.measured(window).iter().map(|sample| (sample.at, sample.groups[group]));
            let peak = self.peaks.of(group, window.end() < self.progress.window().end());
            let max =
                |of: fn(GroupSample) -> i64| samples().map(|(_, lag)| of(lag).max(of(peak))).max();
            let points: Vec<(f64, f64)> =
                samples().map(|(at, lag)| (window.second_of(at), lag.records as f64)).collect();
            let total = points.iter().map(|(_, lag)| *lag).reduce(|sum, lag| sum + lag);
            let trend = history.trend(group, history.scheduled_part(window));
            GroupLag {
                group,
                max_records: max(|lag| lag.records),
                mean_records: total.map(|total| total / points.len() as f64),
                max_partition_records: max(|lag| lag.max_partition),
                max_committed_records: max(|lag| lag.uncommitted),
                max_time_ms: samples().map(|(_, lag)| lag.age_ms.max(peak.age_ms)).reduce(f64::max),
                growth_per_s: trend.growth_per_s,
                slope_per_s: theil_sen(&points),
                trend: trend.name.to_owned(),
            }
        };
        (0..self.groups).map(of).collect()
    }

    /// The lag series of the partitions with the highest peak lag.
    pub(crate) fn worst(&self) -> Vec<PlaceLag> {
        let (slots, window) = (self.layout.slots(), self.progress.window());
        let places = self.samples.first().map_or(0, |sample| sample.places.len());
        let largest =
            |place: usize| self.samples.iter().map(|s| s.places[place]).max().unwrap_or(0);
        let mut ranked: Vec<(i64, usize)> = (0..places)
            .map(|place| (largest(place), place))
            .filter(|(most, _)| *most > 0)
            .collect();
        ranked.sort_by_key(|(most, place)| (-most, *place));
        let of = |&(_, place): &(i64, usize)| {
            let (topic, partition) = self.layout.place(place % slots);
            let point =
                |sample: &LagSample| (window.second_of(sample.at), sample.places[place] as f64);
            PlaceLag {
                group: place / slots,
                topic: topic.to_owned(),
                partition,
                points: self.samples.iter().map(point).collect(),
            }
        };
        ranked.iter().take(PLACES_SHOWN).map(of).collect()
    }

    pub(crate) fn partitions(&self, acked: &[u64]) -> Vec<PartitionFound> {
        let of = |slot: usize| {
            let (topic, partition) = self.layout.place(slot);
            PartitionFound {
                topic: topic.to_owned(),
                partition,
                leader: self.layout.leaders[slot].clone(),
                acknowledged_records: acked.get(slot).copied().unwrap_or(0),
                max_lag_records: self.samples.first().map(|_| self.peaks.by_partition[slot]),
            }
        };
        (0..self.layout.slots()).map(of).collect()
    }

    /// The write error that left `lag.csv` incomplete, if any.
    pub(crate) fn write_error(&self) -> Option<&String> {
        self.csv.as_ref().and_then(AppendFile::error)
    }
}
