//! The best that a disk has recently done, from which follows what limits it when it is saturated.

use super::window::{FlushSize, PROMPT_NS, Window, Write};
use model::limits::DISK_BLOCK_BYTES;

/// Volumes are provisioned with about this bandwidth per operation. It decides between the two
/// limits only if the peaks that the disk has reached do not.
const BYTES_PER_OPERATION: f64 = 32_768.0;
/// A rate is the limit if it is nearer to its peak than the other rate, by this part of the peak.
const CLEAR_LEAD: f64 = 0.2;
/// A smaller difference between the mean changes of the rates is no evidence.
const CLEAR_CHANGE: f64 = 0.06;
const LARGE_GROUP_BYTES: u64 = 256 * 1024;
/// A slow spell is judged from this number of durable writes on, and starts again after this time.
const SPELL_WRITES: u64 = 6;
const SPELL_NS: u64 = 1_000_000_000;
/// The part of a peak that remains after each window, because a disk can become slower.
const PEAK_DECAY: f64 = 0.999;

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

/// The latency and the size of the fastest durable write, and of the fastest other ones.
#[derive(Clone, Copy, Debug, Default)]
struct Fastest {
    durable: Option<(u64, u64)>,
    /// One write for each `FlushSize`, because a small write says little about a large one.
    unsynced: [Option<(u64, u64)>; FlushSize::Huge as usize + 1],
}

impl Fastest {
    fn on_write(&mut self, write: &Write) {
        let size = FlushSize::of(write.bytes.try_into().unwrap_or(u32::MAX)) as usize;
        let fastest = if write.is_durable() { &mut self.durable } else { &mut self.unsynced[size] };
        let this = (write.latency_ns(), write.bytes.max(DISK_BLOCK_BYTES as u64));
        *fastest = Some(fastest.unwrap_or(this).min(this));
    }

    /// The time in which the disk can write this number of bytes without an fsync.
    fn writing_ns(&self, bytes: u64) -> Option<u64> {
        self.unsynced.iter().flatten().map(|(ns, size)| ns * bytes.div_ceil(*size)).min()
    }

    /// The time of a durable write, if that is `factor` times as long as writing as many bytes.
    fn slow_flush_ns(&self, factor: u64) -> Option<u64> {
        let (durable_ns, bytes) = self.durable?;
        (durable_ns > PROMPT_NS.max(factor * self.writing_ns(bytes)?)).then_some(durable_ns)
    }
}

/// The lowest latencies and the highest rates since the disk was last idle, or became slower.
#[derive(Debug, Default)]
pub(super) struct DiskProfile {
    fastest: Fastest,
    /// The recent writes, while no durable one has been nearly as fast as the fastest.
    slow_spell: (Fastest, Window),
    /// The highest bytes and operations per second.
    peaks: [f64; 2],
    /// For the same rates, the last value, and the mean relative change when the size of the
    /// operations changed.
    changes: [(f64, f64); 2],
    /// The mean latency and size of the recent large writes.
    large_write: Option<(u64, u64)>,
}

/// The bytes and the operations per second. A durable segment write also commits metadata.
fn rates(window: &Window) -> [f64; 2] {
    [window.bytes, window.writes + window.synced_writes].map(|count| window.per_s(count))
}

impl DiskProfile {
    /// Records a write and its window. Writes that a queue does not explain replace the fastest ones.
    pub(super) fn on_write(&mut self, write: &Write, window: &Window) {
        self.fastest.on_write(write);
        if write.bytes >= LARGE_GROUP_BYTES / 2 {
            let (ns, bytes) = self.large_write.unwrap_or((write.latency_ns(), write.bytes));
            self.large_write = Some((ns.midpoint(write.latency_ns()), bytes.midpoint(write.bytes)));
        }
        if write.is_durable() && write.latency_ns() <= PROMPT_NS.max(2 * self.durable_ns()) {
            self.slow_spell = Default::default();
            return;
        }
        let (fastest, spell) = &mut self.slow_spell;
        if !write.is_durable() && spell.writes == 0 {
            return;
        }
        fastest.on_write(write);
        spell.add(window);
        if spell.frames + spell.synced_writes < SPELL_WRITES {
            return;
        }
        let is_over = spell.elapsed_ns >= SPELL_NS;
        let has_bandwidth =
            fastest.writing_ns(spell.bytes).is_some_and(|ns| ns < spell.elapsed_ns / 4);
        if has_bandwidth && fastest.slow_flush_ns(4).is_some() || is_over && spell.is_light() {
            *self = Self { fastest: *fastest, ..Self::default() };
        } else if is_over {
            self.slow_spell = Default::default();
        }
    }

    fn durable_ns(&self) -> u64 {
        self.fastest.durable.unwrap_or_default().0
    }

    pub(super) fn on_saturated(&mut self, window: &Window) {
        let now = [window.bytes, window.operations].map(|count| window.per_s(count).max(1.0));
        let is_queueing = self.is_queueing(window);
        let [(bytes, _), (operations, _)] = self.changes;
        let is_resized = is_queueing
            && bytes > 0.0
            && !(0.8..1.25).contains(&(now[0] / now[1] * operations / bytes));
        for ((last, change), rate) in self.changes.iter_mut().zip(now) {
            if is_resized {
                *change += ((rate - *last).abs() / rate.max(*last) - *change) / 8.0;
            }
            *last = if is_queueing { rate } else { 0.0 };
        }
        for (peak, rate) in self.peaks.iter_mut().zip(rates(window)) {
            // One window can be faster than the disk, while a burst allowance lasts.
            *peak = (*peak * PEAK_DECAY).max(peak.midpoint(rate));
        }
    }

    /// Whether durable writes took much longer than on an idle disk.
    pub(super) fn is_queueing(&self, window: &Window) -> bool {
        window.durable_ns() > self.durable_ns() * 5 / 2
    }

    /// What limited the disk during a window in which it was saturated. Nothing did if its writes
    /// only took their usual latency.
    pub(super) fn limit_of(&self, window: &Window) -> Option<Limit> {
        let [bytes, operations] = rates(window);
        let lead = bytes / self.peaks[0] - operations / self.peaks[1];
        let is_bandwidth = match lead.abs() > CLEAR_LEAD {
            true => lead > 0.0,
            false => bytes >= operations * BYTES_PER_OPERATION,
        };
        let (flush_ns, flush_bytes) = self.fastest.durable.unwrap_or_default();
        let is_queueing = self.is_queueing(window);
        let flushing_ns = (window.frames + window.synced_writes) * flush_ns;
        let waits_for_flushes = match self.slow_flush_ns().is_some() {
            true => !is_queueing || flushing_ns > window.elapsed_ns / 2,
            false => !is_queueing && flush_bytes as f64 <= BYTES_PER_OPERATION,
        };
        let has_unsynced = self.fastest.unsynced.iter().any(Option::is_some);
        match waits_for_flushes && flushing_ns > window.elapsed_ns / 5 {
            true if has_unsynced && self.slow_flush_ns().is_none() => None,
            true => Some(Limit::Flushes),
            false if is_bandwidth => Some(Limit::Bandwidth),
            false => Some(Limit::Iops),
        }
    }

    /// The limit that an operator should hear of, given the one that `limit_of` has found.
    pub(super) fn reported(&self, limit: Limit, window: &Window) -> Option<Limit> {
        let [(_, bytes), (_, operations)] = self.changes;
        let is_queueing = window.durable_ns() > 3 * self.durable_ns();
        let group_bytes = window.flushed_bytes() / (window.frames + window.synced_writes).max(1);
        let [bytes_per_s, per_s] = rates(window);
        // If small groups are written one by one, the large writes show what larger ones would cost.
        let can_grow = window.is_serial() && group_bytes < LARGE_GROUP_BYTES / 2;
        let large = self.large_write.filter(|_| can_grow);
        let is_capped =
            |(ns, bytes): (u64, u64)| bytes as f64 * 1e9 < 1.2 * bytes_per_s * ns as f64;
        match limit {
            // Group commit keeps the disk flushing under any load, but small groups can still grow.
            Limit::Flushes => (is_queueing || group_bytes > LARGE_GROUP_BYTES).then_some(limit),
            _ if large.is_some_and(|(ns, _)| ns < window.durable_ns() / 4 * 5) => None,
            _ if large.is_some_and(is_capped) => Some(Limit::Bandwidth),
            // The rate that the disk caps is the steadier one. A burst can have raised the peaks.
            _ if 1.5 * operations + CLEAR_CHANGE < bytes => Some(Limit::Iops),
            _ if bytes_per_s >= 1.2 * BYTES_PER_OPERATION * per_s => Some(Limit::Bandwidth),
            _ => Some(limit),
        }
    }

    /// The time of a durable write, if that is much longer than writing as many bytes.
    pub(super) fn slow_flush_ns(&self) -> Option<u64> {
        self.fastest.slow_flush_ns(2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::write_policy::WriteKind;
    use runtime::clock::Nanos;

    #[test]
    fn write_of_any_size_neither_hides_nor_invents_slow_flushes() {
        for (flush_ns, frame_bytes) in
            [(0, 4096), (0, 1 << 20), (5_000_000, 4096), (5_000_000, 1 << 20)]
        {
            for other_bytes in [70, 900, 4096, 20_000, 64 << 20] {
                let mut fastest = Fastest::default();
                for (kind, bytes, extra_ns) in [
                    (WriteKind::Frame, frame_bytes, flush_ns),
                    (WriteKind::Unsynced, 200_000, 0),
                    (WriteKind::Unsynced, other_bytes, 0),
                ] {
                    fastest.on_write(&Write {
                        kind,
                        is_cold: false,
                        shard: 0,
                        bytes,
                        waiting_bytes: 0,
                        started: Nanos(0),
                        ended: Nanos(200_000 + 2 * bytes + extra_ns),
                        flushed: [0; 4],
                        flushes: 0,
                    });
                }
                assert_eq!(fastest.slow_flush_ns(2).is_some(), flush_ns > 0, "{fastest:?}");
            }
        }
    }
}
