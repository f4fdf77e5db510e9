//! State shared by a run's threads: the measurement window, progress counters and stop signals.

use crate::histogram::Latency;
use crate::load::Warmup;
use crate::options::args::Args;
use crate::workers::events::{Event, Step};
use crossbeam::queue::SegQueue;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64};
use std::time::Duration;

/// The interval between samples in the time series and the histogram logs.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// The time that workers get to exit after they are stopped.
pub(crate) const STOP_WITHIN: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The measurement window of a run. A record belongs to it by its scheduled time, and an
/// acknowledgement or receipt by the time it occurred.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct Window {
    start_ns: u64,
    end_ns: u64,
}

impl Window {
    pub(crate) fn new(start: Nanos, end: Nanos) -> Self {
        Self { start_ns: start.0, end_ns: end.0 }
    }

    pub(crate) fn start(self) -> Nanos {
        Nanos(self.start_ns)
    }

    pub(crate) fn end(self) -> Nanos {
        Nanos(self.end_ns)
    }

    pub(crate) fn contains(self, at: Nanos) -> bool {
        self.start_ns <= at.0 && at.0 < self.end_ns
    }

    pub(crate) fn is_before_end(self, at: Nanos) -> bool {
        at.0 < self.end_ns
    }

    /// The seconds from the start of the window to `at`, which are negative before it.
    pub(crate) fn second_of(self, at: Nanos) -> f64 {
        at.0.wrapping_sub(self.start_ns) as i64 as f64 / 1e9
    }

    pub(crate) fn seconds(self) -> f64 {
        (self.end_ns - self.start_ns) as f64 / 1e9
    }
}

/// The kind of latency in an `Interval`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) enum Kind {
    Produce,
    EndToEnd,
    /// The time from a record's scheduled send time until it entered its batch.
    PublishDelay,
}

/// One worker's measurements for one second.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct Interval {
    pub(crate) kind: Kind,
    /// The second of the run in which the records completed (`Progress::second_at`).
    #[serde(default)]
    pub(crate) second: u64,
    /// The latencies of records scheduled during the measurement. `warmup` holds those of earlier
    /// records.
    pub(crate) latency: Latency,
    pub(crate) warmup: Latency,
    /// Error counts by kind.
    pub(crate) errors: BTreeMap<String, u64>,
}

impl Interval {
    /// Whether the interval has no samples and no errors.
    pub(crate) fn is_empty(&self) -> bool {
        self.latency.count() + self.warmup.count() == 0 && self.errors.is_empty()
    }
}

/// A group's position in a partition.
#[derive(Default)]
pub(crate) struct PartitionPlace {
    /// The offset after the last processed record.
    pub(crate) position: AtomicI64,
    /// The offset of the next fetch.
    pub(crate) fetched: AtomicI64,
}

/// Counters shared by all threads, used to display progress and to stop the run.
#[derive(Default)]
pub(crate) struct Progress {
    /// The events that the run's accounting has not yet taken.
    events: SegQueue<Event>,
    pub(crate) acked: AtomicU64,
    pub(crate) consumed: AtomicU64,
    /// The key and value bytes of the consumed records that are not from this run.
    pub(crate) foreign_bytes: AtomicU64,
    /// The CPU time of all agents, in user mode and in the kernel.
    pub(crate) agents_cpu_us: [AtomicU64; 2],
    /// The position of each group in each partition, indexed by the group's number times the run's
    /// partition count, plus the partition's index in the run.
    pub(crate) places: Vec<PartitionPlace>,
    /// For each partition, the offset at which the run's records start.
    pub(crate) starts: Vec<i64>,
    pub(crate) records_max: Option<u64>,
    /// The number of consumers that have an assignment.
    pub(crate) members_ready: AtomicU64,
    /// The start and end of the measurement in ns. Both move earlier if an automatic warm-up ends
    /// early.
    window_starts_at: AtomicU64,
    window_ends_at: AtomicU64,
    /// Whether an automatic warm-up is still in progress.
    is_settling: AtomicBool,
    /// Whether the consumers are paused to build a backlog.
    is_held: AtomicBool,
    /// The reason why the cluster rejects all of the load, if it does.
    refused: OnceLock<String>,
    starts_at: AtomicU64,
    stop: AtomicBool,
    stop_consumers: AtomicBool,
}

impl Progress {
    pub(crate) fn new(args: &Args, starts: Vec<i64>) -> Self {
        let place = |at: usize| PartitionPlace {
            position: AtomicI64::new(starts[at % starts.len()]),
            fetched: AtomicI64::new(starts[at % starts.len()]),
        };
        Self {
            places: (0..starts.len() * args.groups as usize).map(place).collect(),
            starts,
            records_max: args.num_records,
            window_starts_at: AtomicU64::new(u64::MAX),
            window_ends_at: AtomicU64::new(u64::MAX),
            is_settling: AtomicBool::new(!matches!(args.warmup, Warmup::Fixed(_))),
            ..Self::default()
        }
    }

    pub(crate) fn report(&self, at: Nanos, step: Step) {
        self.events.push(Event(at.0, step));
    }

    pub(crate) fn take_events(&self) -> impl Iterator<Item = Event> {
        (0..self.events.len()).map_while(|_| self.events.pop())
    }

    /// Sets the time of the first record and the measurement window. An automatic warm-up may still
    /// move the window.
    pub(crate) fn begin(&self, start: Nanos, window: Window) {
        self.set_window(window);
        self.starts_at.store(start.0, Release);
    }

    /// Ends an automatic warm-up and sets the final window. The window must start in the future, so
    /// that none of its records was already counted as warm-up.
    pub(crate) fn settle(&self, window: Window) {
        self.set_window(window);
        self.is_settling.store(false, Relaxed);
    }

    /// Sets the measurement window. It stores the end first, so that a concurrent reader may see a
    /// start that is too late, but never one that is too early.
    fn set_window(&self, window: Window) {
        self.window_ends_at.store(window.end_ns, Release);
        self.window_starts_at.store(window.start_ns, Release);
    }

    /// Whether an automatic warm-up may still move the measurement window.
    pub(crate) fn is_settling(&self) -> bool {
        self.is_settling.load(Relaxed)
    }

    /// Pauses or resumes the consumers.
    pub(crate) fn hold_consumers(&self, is_held: bool) {
        self.is_held.store(is_held, Relaxed);
    }

    pub(crate) fn consumers_are_held(&self) -> bool {
        self.is_held.load(Relaxed)
    }

    /// Reports a non-retriable error. The error aborts the run only if no record was acknowledged
    /// or consumed yet.
    pub(crate) fn refuse(&self, why: impl FnOnce() -> String) {
        if self.acked.load(Relaxed) + self.consumed.load(Relaxed) == 0 {
            self.refused.get_or_init(why);
        }
    }

    pub(crate) fn refused(&self) -> Option<&String> {
        self.refused.get()
    }

    /// Completes `STOP_WITHIN` after the consumers were stopped. A consumer that is still running
    /// then is waiting for an unresponsive broker.
    pub(crate) async fn until_consumer_stop_timeout(&self) {
        while !self.consumers_stopping() {
            timer::sleep(POLL_INTERVAL).await;
        }
        timer::sleep(STOP_WITHIN).await;
    }

    /// Ends the schedule early, and makes producers stop waiting for responses.
    pub(crate) fn stop(&self) {
        self.stop.store(true, Relaxed);
    }

    pub(crate) fn stop_consumers(&self) {
        self.stop_consumers.store(true, Relaxed);
    }

    pub(crate) fn stopping(&self) -> bool {
        self.stop.load(Relaxed)
    }

    pub(crate) fn consumers_stopping(&self) -> bool {
        self.stop_consumers.load(Relaxed)
    }

    /// The measurement window. It is empty until `begin` is called.
    pub(crate) fn window(&self) -> Window {
        let start_ns = self.window_starts_at.load(Acquire);
        Window { start_ns, end_ns: self.window_ends_at.load(Acquire) }
    }

    /// Whether the time of the first record is set.
    pub(crate) fn has_begun(&self) -> bool {
        self.starts_at.load(Acquire) > 0
    }

    /// The end of a second of the run. Seconds are aligned to the start of the measurement, which
    /// moves only by whole seconds, and second 0 ends at or before the first record.
    pub(crate) fn end_of(&self, second: u64) -> Nanos {
        let (start, length) = (self.starts_at(), INTERVAL.as_nanos() as u64);
        let warmup = self.window().start().since(start);
        Nanos((start.0 + warmup + second * length).saturating_sub(warmup.next_multiple_of(length)))
    }

    /// The second of the run that contains `at`. It is the same on every agent.
    pub(crate) fn second_at(&self, at: Nanos) -> u64 {
        match self.has_begun() {
            true => at.since(self.end_of(0)) / INTERVAL.as_nanos() as u64 + 1,
            false => 0,
        }
    }

    /// Waits for the end of the current second of the run, and returns that second.
    pub(crate) async fn until_second_ends(&self) -> u64 {
        while !self.has_begun() {
            timer::sleep(POLL_INTERVAL).await;
        }
        let second = self.second_at(clock::now());
        timer::sleep_until(self.end_of(second)).await;
        second
    }

    /// The scheduled time of the first record.
    pub(crate) fn starts_at(&self) -> Nanos {
        Nanos(self.starts_at.load(Relaxed))
    }
}
