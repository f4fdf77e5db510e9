//! What the latencies of its writes say about a disk: whether they queue, and for what.

use super::window::{Window, Write, WriteKind};
use model::limits::DISK_BLOCK_BYTES;

/// Writes queue if they take this multiple of the fastest durable write. A write to a segment takes
/// about twice as long as a frame even on an idle disk, because it also commits metadata.
const QUEUE_FACTOR: f64 = 2.5;
/// A cache flush is slow if a durable write takes `SLOW_NS`, and this multiple of a plain write.
const SLOW_FLUSH_FACTOR: u64 = 2;
/// Faster writes are no reason to change a disk or the producers' settings.
const SLOW_NS: u64 = 2_000_000;
/// The same multiple for a disk that was faster before, where a queue could also explain a factor of 2.
const NEWLY_SLOW_FACTOR: u64 = 4;
/// The span of the recent latencies, and of the time for which a limit must mostly apply.
pub(super) const RECENT_NS: f64 = 1e9;
/// A limit is reported if the limits together have applied for this part of the recent time.
const LIMITED_SHARE: f64 = 0.6;
/// With this many writes in progress, a long latency is a queue even if no write was fast.
const DEEP_QUEUE_WRITES: f64 = 3.0;
/// Otherwise large writes must take this multiple of a small frame's time, or larger groups would cost nothing.
const LARGE_WRITE_FACTOR: f64 = 1.25;
/// The weight of the last large write in their mean latency.
const LARGE_WRITE_WEIGHT: f64 = 0.125;
/// Volumes are provisioned with about this bandwidth per operation, so smaller writes lack operations.
const BYTES_PER_OPERATION: f64 = 32.0 * 1024.0;
/// Group commit keeps a disk flushing under any load. That limits only groups of this size.
const FULL_GROUP_BYTES: f64 = 256.0 * 1024.0;
/// Journals are paced once their small frames have queued for this many windows.
const CROWDED_WINDOWS: u32 = 4;
/// Pacing hides whether it is still needed, so it ends after this multiple of those windows.
const PACED_FACTOR: f64 = 100.0;
/// Pacing also ends if a frame takes less than this part of a round.
const RECOVERED_LATENCY: f64 = 1.0 / 8.0;
/// A paced journal leaves out one round for every two journals, and at most this many.
const PACED_ROUNDS_MAX: u32 = 6;

/// The resource for which the writes of a saturated disk wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// Bytes per second.
    Bandwidth,
    /// Operations per second.
    Iops,
    /// The time that the device takes to make a write durable.
    Flushes,
}

impl Limit {
    /// Each limit with its metric label.
    pub const ALL: [(Self, &str); 3] =
        [(Self::Bandwidth, "bandwidth"), (Self::Iops, "iops"), (Self::Flushes, "flushes")];
}

/// How long the journals may hold their frames while those of many shards exhaust the operations.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pacing {
    /// The time in which the disk writes one frame of each journal.
    pub(crate) round_ns: u64,
    pub(crate) rounds: u32,
}

/// The conclusions about a disk.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskState {
    pub(super) has_queue: bool,
    /// The time of a cache flush, if it dominates a durable write.
    pub(super) slow_flush_ns: Option<u64>,
    pub(super) pacing: Option<Pacing>,
}

/// The latency and the size of the fastest durable write, and of the fastest other one.
#[derive(Clone, Copy, Debug, Default)]
struct Fastest {
    durable: Option<(u64, u64)>,
    /// A small and a large write, because one says little about the other.
    unsynced: [Option<(u64, u64)>; 2],
}

impl Fastest {
    fn on_write(&mut self, write: &Write) {
        let fastest = match write.kind {
            WriteKind::Frame | WriteKind::Synced => &mut self.durable,
            WriteKind::Unsynced => {
                &mut self.unsynced[usize::from(write.bytes as f64 > BYTES_PER_OPERATION)]
            }
        };
        let this = (write.ended.since(write.started), write.bytes.max(DISK_BLOCK_BYTES as u64));
        *fastest = Some(fastest.unwrap_or(this).min(this));
    }

    fn durable_ns(&self) -> f64 {
        self.durable.map_or(f64::MAX, |(ns, _)| ns as f64)
    }

    /// The time of a durable write, if that is `factor` times as long as writing as many bytes.
    fn slow_flush_ns(&self, factor: u64) -> Option<u64> {
        let (durable_ns, bytes) = self.durable?;
        let plain = self.unsynced.iter().flatten().map(|(ns, size)| ns * bytes.div_ceil(*size));
        (durable_ns > SLOW_NS.max(factor * plain.min()?)).then_some(durable_ns)
    }
}

/// Draws the conclusions about one disk.
#[derive(Debug, Default)]
pub(super) struct DiskMonitor {
    pub(super) state: DiskState,
    /// The fastest writes since the disk was last idle, and those of a recent span with its length.
    ever: Fastest,
    recent: (Fastest, f64),
    /// The mean latency of the large writes without an fsync.
    large_write_ns: f64,
    /// The number and the time of the consecutive windows in which small frames queued.
    crowded: (u32, f64),
    paced_ns_left: f64,
    /// For each `Limit`, the part of the recent time in which it applied.
    limited: [f64; Limit::ALL.len()],
}

impl DiskMonitor {
    pub(super) fn on_write(&mut self, write: &Write) {
        self.ever.on_write(write);
        self.recent.0.on_write(write);
        if write.kind == WriteKind::Unsynced && write.bytes as f64 > BYTES_PER_OPERATION {
            let latency_ns = write.ended.since(write.started) as f64;
            self.large_write_ns += LARGE_WRITE_WEIGHT * (latency_ns - self.large_write_ns);
        }
        self.state.slow_flush_ns = self.ever.slow_flush_ns(SLOW_FLUSH_FACTOR);
    }

    /// `lacks_bandwidth` is the threshold's estimate, if it has one.
    pub(super) fn on_window(&mut self, window: &Window, lacks_bandwidth: Option<bool>) {
        self.recent.1 += window.elapsed_ns;
        if self.recent.1 >= RECENT_NS / 2.0 {
            let (recent, _) = std::mem::take(&mut self.recent);
            if self.state.slow_flush_ns.is_none()
                && window.frames > window.flushes / 2.0
                && recent.slow_flush_ns(NEWLY_SLOW_FACTOR).is_some()
            {
                self.ever = recent;
            }
        }
        self.state.has_queue =
            window.is_busy() && window.latency_ns() > QUEUE_FACTOR * self.ever.durable_ns();
        self.pace(window);
        let kept = (-window.elapsed_ns / RECENT_NS).exp();
        self.limited = self.limited.map(|share| share * kept);
        if let Some(limit) = self.limit_in(window, lacks_bandwidth) {
            self.limited[limit as usize] += 1.0 - kept;
        }
    }

    /// What has limited the disk for most of the recent time.
    pub(super) fn limit(&self) -> Option<Limit> {
        let share = |limit: &Limit| self.limited[*limit as usize];
        let most = Limit::ALL.iter().map(|one| one.0).max_by(|a, b| share(a).total_cmp(&share(b)));
        most.filter(|_| self.limited.iter().sum::<f64>() > LIMITED_SHARE)
    }

    fn limit_in(&self, window: &Window, lacks_bandwidth: Option<bool>) -> Option<Limit> {
        let is_journaled = window.journaled_bytes > window.direct_bytes;
        if self.state.pacing.is_some() {
            return Some(Limit::Iops);
        } else if !window.is_busy() || window.latency_ns() < SLOW_NS as f64 {
            return None;
        } else if self.state.slow_flush_ns.is_some() && is_journaled {
            let is_full = window.journaled_bytes > FULL_GROUP_BYTES * window.frames;
            return (self.state.has_queue || is_full).then_some(Limit::Flushes);
        }
        // A disk whose latency has grown has no queue: more requests in flight would get more.
        let is_queue = window.flush_ns > DEEP_QUEUE_WRITES * window.elapsed_ns
            || window.bytes_in_flight() > FULL_GROUP_BYTES
            || self.large_write_ns > LARGE_WRITE_FACTOR * window.latency_ns();
        let is_large = window.bytes >= BYTES_PER_OPERATION * window.writes;
        let is_bandwidth = lacks_bandwidth.unwrap_or(is_large);
        let limit = if is_bandwidth { Limit::Bandwidth } else { Limit::Iops };
        (self.state.has_queue && is_queue).then_some(limit)
    }

    fn pace(&mut self, window: &Window) {
        if let Some(Pacing { round_ns, .. }) = self.state.pacing {
            self.paced_ns_left -= window.elapsed_ns;
            let has_recovered = window.latency_ns() < RECOVERED_LATENCY * round_ns as f64;
            self.state.pacing.take_if(|_| self.paced_ns_left <= 0.0 || has_recovered);
            return;
        }
        let journals = window.journals.count_ones();
        let rounds = (journals / 2).min(PACED_ROUNDS_MAX);
        let is_crowded = self.state.has_queue
            && rounds > 1
            && window.frames > window.writes / 2.0
            && window.journaled_bytes < BYTES_PER_OPERATION * window.frames;
        let (windows, ns) = self.crowded;
        self.crowded = if is_crowded { (windows + 1, ns + window.elapsed_ns) } else { (0, 0.0) };
        if self.crowded.0 == CROWDED_WINDOWS {
            let round_ns = (f64::from(journals) * window.elapsed_ns / window.writes) as u64;
            self.state.pacing = Some(Pacing { round_ns, rounds });
            self.paced_ns_left = PACED_FACTOR * std::mem::take(&mut self.crowded).1;
        }
    }
}
