//! The writes that a log directory has completed, summed over a span of time.

use model::limits::DISK_BLOCK_BYTES;
use runtime::clock::Nanos;

/// A window lasts for this many write latencies, so that writes which complete together even out.
const WINDOW_LATENCIES: f64 = 10.0;
/// Many concurrent writes even out sooner: a window also ends after these latencies and writes.
const DEEP_WINDOW_LATENCIES: f64 = 4.0;
const DEEP_WINDOW_WRITES: f64 = 400.0;
/// A queue is deep with this many flushes in progress.
const DEEP_FLUSHES: f64 = 32.0;
/// A shorter window would mostly show the turns of the event loop.
const WINDOW_NS_MIN: f64 = 20e6;
/// After a change of the threshold, this part of a window completes the flushes that preceded it.
pub(super) const SETTLING: f64 = 0.3;
/// A disk is busy if it writes for this part of the time, and a write takes at least `PROMPT_NS`.
const BUSY_SHARE: f64 = 0.8;
/// No producer notices a shorter write.
pub(super) const PROMPT_NS: u64 = 1_000_000;

/// The purpose of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteKind {
    /// A journal frame, which is durable.
    Frame,
    /// A durable write to a segment.
    Synced,
    /// A write without an fsync, to a segment or to new journal space.
    Unsynced,
}

/// A completed write.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    pub(super) kind: WriteKind,
    pub(super) shard: usize,
    pub(super) bytes: u64,
    /// The bytes of records that have reached the disk for the first time.
    pub(super) record_bytes: u64,
    pub(super) started: Nanos,
    pub(super) ended: Nanos,
}

/// The bytes per nanosecond within a window. Writes complete in bunches, so it weighs each by its
/// distance from both ends of the window, where a bunch is included or left out by chance.
#[derive(Clone, Copy, Debug, Default)]
struct Rate {
    /// The sums of the bytes times their time in the window, and times the square of that time.
    moments: [f64; 2],
}

impl Rate {
    fn add(&mut self, bytes: u64, at_ns: f64) {
        self.moments[0] += bytes as f64 * at_ns;
        self.moments[1] += bytes as f64 * at_ns * at_ns;
    }

    /// The weight `t * (length - t)` has the integral `length³ / 6`.
    fn over(self, length_ns: f64) -> f64 {
        (length_ns * self.moments[0] - self.moments[1]) / (length_ns.powi(3) / 6.0)
    }
}

/// The sums of consecutive writes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Window {
    pub(super) elapsed_ns: f64,
    /// The time in which at least one write was in progress.
    busy_ns: f64,
    pub(super) writes: f64,
    pub(super) bytes: f64,
    /// The sum of each write's bytes times its latency.
    byte_ns: f64,
    /// The writes with new records, and the sum of their latencies.
    pub(super) flushes: f64,
    pub(super) flush_ns: f64,
    pub(super) frames: f64,
    /// A bit for each shard that has written a frame.
    pub(super) journals: u64,
    /// The bytes of new records that went to a journal, and directly to a segment.
    pub(super) journaled_bytes: f64,
    pub(super) direct_bytes: f64,
    bandwidth: Rate,
    direct_rate: Rate,
}

impl Window {
    /// Adds a write whose predecessor ended at `since`.
    pub(super) fn add(&mut self, write: &Write, since: Nanos) {
        let latency_ns = write.ended.since(write.started) as f64;
        self.elapsed_ns += write.ended.since(since) as f64;
        self.busy_ns += write.ended.since(since.max(write.started)) as f64;
        self.writes += 1.0;
        self.bytes += write.bytes as f64;
        self.bandwidth.add(write.bytes, self.elapsed_ns);
        self.byte_ns += write.bytes as f64 * latency_ns;
        if write.record_bytes == 0 {
            return;
        }
        self.flushes += 1.0;
        self.flush_ns += latency_ns;
        if write.kind == WriteKind::Frame {
            self.frames += 1.0;
            self.journals |= 1 << (write.shard % u64::BITS as usize);
            self.journaled_bytes += write.record_bytes as f64;
        } else {
            self.direct_bytes += write.record_bytes as f64;
            self.direct_rate.add(write.record_bytes, self.elapsed_ns);
        }
    }

    /// Whether the window has reached this part of its length.
    pub(super) fn has_reached(&self, part: f64) -> bool {
        let lasts = |latencies: f64| {
            self.elapsed_ns >= part * WINDOW_NS_MIN.max(latencies * self.latency_ns())
        };
        self.flushes > 0.0
            && (lasts(WINDOW_LATENCIES)
                || lasts(DEEP_WINDOW_LATENCIES) && self.writes >= part * DEEP_WINDOW_WRITES)
    }

    /// Whether many flushes were in progress at one time.
    pub(super) fn is_deep(&self) -> bool {
        self.flush_ns >= DEEP_FLUSHES * self.elapsed_ns
    }

    /// The mean latency of the writes with new records.
    pub(super) fn latency_ns(&self) -> f64 {
        self.flush_ns / self.flushes
    }

    /// The mean number of bytes that the disk was writing at one time.
    pub(super) fn bytes_in_flight(&self) -> f64 {
        self.byte_ns / self.elapsed_ns
    }

    /// Whether the disk was rarely idle, and records waited for it.
    pub(super) fn is_busy(&self) -> bool {
        self.busy_ns > BUSY_SHARE * self.elapsed_ns && self.latency_ns() >= PROMPT_NS as f64
    }

    /// The bytes that the disk wrote per nanosecond.
    pub(super) fn bandwidth(&self) -> f64 {
        self.bandwidth.over(self.elapsed_ns)
    }

    /// The same with the block that each direct flush writes again, or pads.
    pub(super) fn padded_bandwidth(&self) -> f64 {
        let blocks = self.flushes - self.frames;
        self.bandwidth() + blocks * DISK_BLOCK_BYTES as f64 / self.elapsed_ns
    }

    /// The bytes of records per nanosecond that went directly to a segment.
    pub(super) fn direct_rate(&self) -> f64 {
        self.direct_rate.over(self.elapsed_ns)
    }

    /// The part of the throughput that went directly to a segment.
    pub(super) fn direct_share(&self) -> f64 {
        self.direct_rate() / self.throughput()
    }

    /// The bytes of records per nanosecond that this bandwidth sustains. A journaled byte is written
    /// twice, but its second write may fall into a later window, so the records alone would mislead.
    pub(super) fn throughput(&self) -> f64 {
        self.bandwidth().midpoint(self.direct_rate())
    }
}
