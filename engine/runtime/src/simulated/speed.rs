//! The time that a simulated disk takes: its latency, operations, bandwidth and cache flushes.

use crate::generator::Random;
use crate::nanos::Nanos;
use std::collections::BTreeMap;
use std::ops::Range;

/// A larger transfer counts as several operations, as on a cloud volume.
const OPERATION_BYTES: u64 = 256 * 1024;
const BLOCK_BYTES: u64 = 4096;
/// The most requests that share one cache flush.
const FLUSH_GROUP: u64 = 4;
/// One request in this number has an outlier's jitter, which is `OUTLIER_FACTOR` times the usual one.
const OUTLIER_REQUESTS: u64 = 100;
const OUTLIER_FACTOR: u64 = 10;

/// The limits of a disk. Requests overlap, but share the operations and the bandwidth.
#[derive(Clone, Copy, Debug)]
pub struct Speed {
    /// The time of one request to an idle disk.
    pub latency_ns: u64,
    /// The operations per second.
    pub iops: u64,
    /// The bandwidth.
    pub bytes_per_s: u64,
    /// The time for which a cache flush occupies the disk, or 0 without a volatile cache.
    pub flush_ns: u64,
    /// For how long unused operations and bandwidth are saved up as burst credit.
    pub burst_ns: u64,
    /// By how much each time of a request varies at random, in percent of its mean. It is at most 100.
    pub jitter_percent: u64,
}

/// The queues of a disk, and the state of its file system that decides what an fsync costs.
#[derive(Default)]
pub(super) struct Device {
    pub(super) speed: Option<Speed>,
    pub(super) operations: u64,
    /// The bytes of writes and file system commits, and the part of them that only zeroed space.
    pub(super) written_bytes: u64,
    pub(super) zeroed_bytes: u64,
    operations_free: u64,
    bytes_free: u64,
    /// The file, the end and the size of the last transfer. A single block merges with its successor.
    run: (usize, u64, u64),
    /// When the last cache flush starts, and the number of requests that share it.
    flush: (u64, u64),
    /// For each file, the end of its written blocks, and the commit that makes its extents durable.
    extents: BTreeMap<usize, (u64, u64)>,
    commits: u64,
    /// The source of the jitter, which does not draw from the simulation's seed.
    random: Option<Random>,
}

impl Device {
    pub(super) fn restart(&mut self) {
        (self.operations_free, self.bytes_free, self.flush) = Default::default();
    }

    /// Varies a time of one request.
    fn jittered(&mut self, ns: u64) -> u64 {
        let spread = ns * self.speed.map_or(0, |speed| speed.jitter_percent) / 100;
        let random = self.random.get_or_insert_with(|| Random::new(ns));
        let factor = if random.one_in(OUTLIER_REQUESTS) { OUTLIER_FACTOR } else { 1 };
        ns - spread + factor * random.below(2 * spread + 1)
    }

    /// Queues a read or a write, and returns when it completes.
    pub(super) fn transfer(&mut self, now: Nanos, file: usize, range: Range<u64>) -> Option<Nanos> {
        let (speed, bytes) = (self.speed?, range.end - range.start);
        let joined = if self.run == (file, range.start, BLOCK_BYTES) { BLOCK_BYTES } else { 0 };
        self.run = (file, range.end, joined + bytes);
        let operations = self.run.2.div_ceil(OPERATION_BYTES) - joined.div_ceil(OPERATION_BYTES);
        self.operations += operations;
        let [operations_ns, bytes_ns, latency_ns] = [
            operations * 1_000_000_000 / speed.iops,
            bytes * 1_000_000_000 / speed.bytes_per_s,
            speed.latency_ns,
        ]
        .map(|ns| self.jittered(ns));
        let take = |free: &mut u64, ns: u64| {
            *free = now.0.saturating_sub(speed.burst_ns).max(*free) + ns;
            *free
        };
        let admitted = take(&mut self.operations_free, operations_ns)
            .max(take(&mut self.bytes_free, bytes_ns));
        Some(Nanos(admitted.max(now.0) + latency_ns))
    }

    /// Queues a write, which changes the file's extents unless it only overwrites.
    pub(super) fn write(&mut self, now: Nanos, file: usize, range: Range<u64>) -> Option<Nanos> {
        let done = self.transfer(now, file, range.clone())?;
        self.written_bytes += range.end - range.start;
        let extents = self.extents.entry(file).or_default();
        if range.end > extents.0 {
            *extents = (range.end, self.commits + 1);
        }
        Some(done)
    }

    /// Makes a file durable from the time `written` on, and returns when that completes.
    pub(super) fn sync(&mut self, now: Nanos, file: usize, written: Nanos) -> Option<Nanos> {
        let (speed, mut done) = (self.speed?, written.0);
        let flush_ns = self.jittered(speed.flush_ns);
        if self.extents.get(&file).is_some_and(|(_, commit)| *commit > self.commits) {
            self.commits += 1;
            self.written_bytes += BLOCK_BYTES;
            self.transfer(now, usize::MAX, 0..BLOCK_BYTES);
            done += self.jittered(speed.latency_ns) + flush_ns;
        }
        if speed.flush_ns > 0 && (self.flush.0 < now.0 || self.flush.1 >= FLUSH_GROUP) {
            self.flush = (self.bytes_free.max(now.0), 0);
            self.bytes_free = self.flush.0 + flush_ns;
        }
        (self.flush.1, self.run) = (self.flush.1 + 1, (usize::MAX, u64::MAX, 0));
        Some(Nanos(done.max(self.flush.0) + flush_ns))
    }
}
