//! Latencies by second: the heat map and the HdrHistogram interval logs.
//!
//! Workers label each histogram with the second in which its records completed, so an event stays
//! in its own second however late its histogram arrives within the collection delay.

use crate::histogram::Latency;
use crate::report::output::AppendFile;
use crate::verdict::result::Heat;
use crate::workers::progress::{Interval, Kind};
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::IntervalLogWriterBuilder;
use runtime::clock::{self, Nanos};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// The heat map's buckets span six decades from 0.05 ms.
const EDGES_PER_DECADE: u32 = 8;
const EDGE_FIRST_MS: f64 = 0.05;
const DECADES: u32 = 6;
const LEGEND: &str =
    "\"StartTimestamp\",\"Interval_Length\",\"Interval_Max\",\"Interval_Compressed_Histogram\"\n";

/// The time span that one heat map column and one histogram log entry cover.
#[derive(Clone, Copy)]
pub(super) struct Period {
    /// The start of the measurement. Times in the heat map and the histogram logs are relative to
    /// it.
    pub(super) origin: Nanos,
    pub(super) from: Nanos,
    pub(super) to: Nanos,
}

pub(super) struct Timeline {
    /// The workers' histograms that were not yet added to the heat map and the histogram logs.
    waiting: Vec<Interval>,
    logs: [IntervalLog; 2],
    pub(super) heat: Heat,
    /// The latencies of the measurement so far.
    pub(super) produce: Latency,
    pub(super) e2e: Latency,
    /// Error counts so far, by kind.
    pub(super) errors: BTreeMap<String, u64>,
}

impl Timeline {
    pub(super) fn new(dir: &Path) -> Self {
        let edge =
            |at: u32| EDGE_FIRST_MS * 10f64.powf(f64::from(at) / f64::from(EDGES_PER_DECADE));
        let edges_ms = (0..=EDGES_PER_DECADE * DECADES).map(edge).collect();
        Self {
            waiting: Vec::new(),
            logs: ["produce.hlog", "end_to_end.hlog"].map(|name| IntervalLog::new(dir.join(name))),
            heat: Heat { edges_ms, ..Heat::default() },
            produce: Latency::default(),
            e2e: Latency::default(),
            errors: BTreeMap::new(),
        }
    }

    pub(super) fn receive(&mut self, intervals: impl Iterator<Item = Interval>) {
        self.waiting.extend(intervals);
    }

    /// The earliest second of the run with histograms that were not yet added to the heat map and
    /// the histogram logs.
    pub(super) fn first_waiting(&self) -> Option<u64> {
        self.waiting.iter().map(|interval| interval.second).min()
    }

    /// Whether the highest end-to-end latency of the measurement is in a waiting histogram.
    pub(super) fn awaits_highest_end_to_end(&self) -> bool {
        let mut waiting = self.waiting.iter().filter(|interval| interval.kind == Kind::EndToEnd);
        waiting.any(|interval| interval.latency.max_ms() > self.e2e.max_ms())
    }

    /// Merges the waiting histograms up to `second` into one heat map column and one histogram log
    /// entry. Returns the merged produce and end-to-end latencies, including those of warm-up
    /// records.
    pub(super) fn close(&mut self, second: u64, period: Period) -> [Latency; 2] {
        let (mut measured, mut all): ([Latency; 2], [Latency; 2]) = Default::default();
        let mut delay = Latency::default();
        for interval in self.waiting.extract_if(.., |interval| interval.second <= second) {
            if interval.kind == Kind::PublishDelay {
                delay.add(&interval.latency);
                continue;
            }
            let kind = usize::from(interval.kind == Kind::EndToEnd);
            measured[kind].add(&interval.latency);
            all[kind].add(&interval.warmup);
            for (why, count) in interval.errors {
                *self.errors.entry(why).or_default() += count;
            }
        }
        let end_s = (period.to.since(period.origin) as f64 / 1e9).ceil();
        self.heat.periods.add(end_s as u64, [&measured[0], &delay, &measured[1]]);
        let columns = [&mut self.heat.produce, &mut self.heat.end_to_end];
        let totals = [&mut self.produce, &mut self.e2e];
        for (kind, latency) in measured.iter().enumerate().filter(|(_, one)| one.count() > 0) {
            self.logs[kind].write(latency, period);
            columns[kind].push((end_s, latency.counts_between(&self.heat.edges_ms)));
            totals[kind].add(latency);
            all[kind].add(latency);
        }
        all
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &AppendFile> {
        self.logs.iter().map(|log| &log.file)
    }
}

/// One histogram per second, in the format that HdrHistogram's tools read.
struct IntervalLog {
    file: AppendFile,
    has_header: bool,
}

impl IntervalLog {
    fn new(path: PathBuf) -> Self {
        Self { file: AppendFile::new(path), has_header: false }
    }

    fn write(&mut self, latency: &Latency, Period { origin, from, to }: Period) {
        let (mut entry, mut serializer) = (Vec::new(), V2DeflateSerializer::new());
        if !std::mem::replace(&mut self.has_header, true) {
            let ago_ms = clock::now().since(origin) / 1_000_000;
            let unix_ms = u64::try_from(clock::unix_ms()).unwrap_or(0).saturating_sub(ago_ms);
            let mut header = IntervalLogWriterBuilder::new();
            header
                .add_comment("[Histogram log format version 1.3]")
                .with_start_time(SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms));
            let _ = header.begin_log_with(&mut entry, &mut serializer).map(drop);
            entry.extend_from_slice(LEGEND.as_bytes());
        }
        let mut writer = IntervalLogWriterBuilder::new();
        // Values are in nanoseconds, but HdrHistogram's tools expect the maxima in milliseconds.
        writer.with_max_value_divisor(1e6);
        if let Ok(mut log) = writer.begin_log_with(&mut entry, &mut serializer) {
            let [at, length] = [from.since(origin), to.since(from)].map(Duration::from_nanos);
            let _ = log.write_histogram(&latency.inner(), at, length, None);
        }
        self.file.append(&entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};
    use runtime::fs::TemporaryDir;

    fn interval(second: u64, ms: u64) -> Interval {
        let (mut latency, warmup, errors) = (Latency::default(), Latency::default(), [].into());
        latency.record(ms * 1_000_000, 3);
        Interval { kind: Kind::Produce, second, latency, warmup, errors }
    }

    #[test]
    fn a_histogram_stays_in_its_own_second_in_the_heat_map_and_the_log() {
        let dir = TemporaryDir::new(&std::env::temp_dir(), "hlog").unwrap();
        let (mut timeline, origin) = (Timeline::new(dir.path()), clock::now());
        timeline.receive([interval(3, 400), interval(1, 5), interval(4, 7)].into_iter());
        for second in 1..=4 {
            let [from, to] = [second - 1, second].map(|at| origin + Duration::from_secs(at));
            timeline.close(second, Period { origin, from, to });
        }
        let ends: Vec<f64> = timeline.heat.produce.iter().map(|(end_s, _)| *end_s).collect();
        assert_eq!(ends, [1.0, 3.0, 4.0]);
        let text = std::fs::read_to_string(dir.path().join("produce.hlog")).unwrap();
        assert!(text.starts_with("#[Histogram log format") && text.contains(LEGEND), "{text}");
        assert!(text.contains("[StartTime: "), "{text}");
        let without_legend = text.replace(LEGEND, "");
        let entry = |entry| match entry {
            Ok(LogEntry::Interval(one)) if one.tag().is_none() => {
                Some((one.start_timestamp().as_secs(), one.duration().as_secs(), one.max().round()))
            }
            _ => None,
        };
        let entries: Vec<_> =
            IntervalLogIterator::new(without_legend.as_bytes()).filter_map(entry).collect();
        assert_eq!(entries, [(0, 1, 5.0), (2, 1, 400.0), (3, 1, 7.0)]);
    }
}
