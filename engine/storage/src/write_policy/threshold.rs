//! Moves the threshold of the rule to the size at which both ways to flush cost the disk the same.
//!
//! While writes queue, the policy now and then shifts a part of the flushes for a short time. This
//! probe shows how much bandwidth the disk gives up for a direct flush. If that is less than the
//! flush's bytes, which the journal would write again, the threshold falls. Otherwise it rises.

use super::disk::DiskState;
use super::window::Window;
use model::write_rule::{Flush, JOURNALED_BYTES_MAX, Need, Threshold, journaled_share};
use std::collections::VecDeque;

/// The policy finds the threshold for a share from the sizes of recent flushes. With many partitions,
/// the sizes rise and fall in rounds, so the sample covers several windows within these bounds.
const SAMPLED_WINDOWS: usize = 4;
pub(super) const SAMPLED_FLUSHES: usize = 256;
const SAMPLED_FLUSHES_MAX: usize = 1024;
/// A share that is this near to none or to all counts as that. A few flushes that take the other way
/// gain little, but delay the others.
const NEGLIGIBLE_SHARE: f64 = 0.08;
/// The part of the flushes that a probe shifts if all take one way, and if both ways are in use.
const PROBE_SHARE: f64 = 0.5;
const MIXED_PROBE_SHARE: f64 = 0.3;
/// A probe that has shifted no records yet lasts for at most this number of further windows. The
/// flushes that preceded it may still fill the queue, or the sampled sizes may have been outdated.
const PROBE_EXTENSIONS: u32 = 3;
/// A probe must gain this part of the throughput, because a smaller gain may be noise.
const GAIN_MIN: f64 = 0.02;
/// After this gain, the next probe goes the same way. Otherwise it goes the other way.
const CLEAR_GAIN: f64 = 0.05;
/// The share moves by this multiple of a probe's gain, and at most by this multiple of its shift.
const STEP_PER_GAIN: f64 = 5.0;
const STEP_PER_SHIFT: f64 = 1.2;
/// After a probe that lost throughput, the share moves the other way by this part of such a step.
const STEP_BACK: f64 = 0.4;
/// Probes may cost this part of the throughput while all flushes take one way.
const PROBE_BUDGET: f64 = 0.005;
/// The most windows between two such probes. The limit starts at the first number and grows by the
/// factor, so that one inexact probe cannot stop the search for long.
const FIRST_INTERVAL: f64 = 12.0;
const INTERVAL_GROWTH: f64 = 4.0;
const INTERVAL_MAX: f64 = 100.0;
/// While both ways are in use, a better share may be near, and probes follow after this many windows.
const MIXED_INTERVAL: f64 = 4.0;
/// If the throughput changes by this factor, the load or the disk has changed, and a probe is due.
const CHANGE: f64 = 1.65;
/// With fewer bytes in flight, a queue does not come from a lack of bandwidth.
const QUEUE_BYTES_MIN: f64 = 200.0 * 1024.0;
/// A disk that keeps up has slow spells too, so a queue counts only after this time.
const SPELL_NS: f64 = 200e6;
/// In a deep queue, the journal takes the flushes that fill this part of the bandwidth. Each window
/// moves the share by this multiple of the difference.
const FULL_BANDWIDTH: f64 = 0.95;
const STEP_PER_BANDWIDTH: f64 = 0.9;
/// A disk has operations to spare below this part of the rate that it has reached in a deep queue.
const SPARE_OPERATIONS: f64 = 0.65;
/// The weight of the last window in the estimates.
const SMOOTHING: f64 = 0.3;
/// The lead with which direct flushes start. They need a few slow windows to fall behind.
const FIRST_LEAD: f64 = 0.07;
/// A window counts with at most this lead or lag, so that a change of the load shows soon.
const LEAD_MAX: f64 = 0.3;
/// Where bandwidth is the limit, a direct flush costs only its padding: at most this part of its bytes.
const PADDED_COST: f64 = 0.6;
/// Without a queue, bytes are free and a direct flush only adds latency. It then counts as costing
/// at least this multiple of its bytes.
const UNQUEUED_COST: f64 = 1.3;
/// Without a queue, each window takes the threshold this part of the way to its default.
const RELAXATION: f64 = 0.01;
/// The same for a disk that is not even busy.
const IDLE_RELAXATION: f64 = 0.05;
/// The bisection of a threshold takes this many steps, which leave an error of 0.2%.
const BISECTIONS: u32 = 12;

/// What the two ways to flush cost on a saturated disk, by the last estimate.
#[derive(Clone, Copy, Debug, Default)]
pub struct Costs {
    /// The disk's time for one byte, which a journaled byte costs twice.
    pub byte_ns: f64,
    /// The disk's further time for one direct flush.
    pub direct_flush_ns: f64,
}

/// A shift of the journal's share, which usually lasts for one window.
#[derive(Clone, Copy, Debug)]
struct Probe {
    shift: f64,
    /// The window before the shift, with its threshold and whether it had a queue.
    before: Window,
    threshold: Threshold,
    had_queue: bool,
    extensions: u32,
}

impl Probe {
    /// Whether the share of the direct flushes in this window has moved as intended.
    fn has_shifted(&self, probed: &Window) -> bool {
        (self.before.direct_share() - probed.direct_share()) * self.shift.signum()
            > NEGLIGIBLE_SHARE
    }
}

/// The threshold of one log directory, and the estimates from which it follows.
#[derive(Debug, Default)]
pub(super) struct ThresholdControl {
    /// The size around which the threshold lies, or `None` while it is the disk's default.
    bytes: Option<f64>,
    pub(super) costs: Costs,
    /// The mean of the bytes of bandwidth that each byte of the direct flushes has cost.
    direct_cost: Option<f64>,
    /// The sizes of recent flushes that could take either way, and the number in the current window.
    sizes: VecDeque<u32>,
    new_sizes: usize,
    /// By how much the recent time with a queue exceeds that without one.
    queued_ns: f64,
    /// The bytes per nanosecond that the saturated disk writes if the journal takes all flushes.
    bandwidth: Option<f64>,
    /// The most writes per nanosecond in a deep queue since the journal alone was last faster.
    operations: f64,
    /// By which part the recent throughput exceeds that of the journal alone.
    lead: f64,
    probe: Option<Probe>,
    /// Whether the next probe raises the share, if it can go either way.
    rises: bool,
    /// The windows between the last probe and the next, and how many of them have passed.
    interval: f64,
    waited: f64,
    /// The throughput in the first window after the last probe.
    throughput: Option<f64>,
}

fn is_mixed(share: f64) -> bool {
    (NEGLIGIBLE_SHARE..=1.0 - NEGLIGIBLE_SHARE).contains(&share)
}

/// Where a cache flush is slow, each direct flush costs more than the bytes of any journal frame.
fn default_of(disk: &DiskState) -> Threshold {
    disk.slow_flush_ns.map_or(Threshold::DEFAULT, |_| Threshold::exactly(JOURNALED_BYTES_MAX))
}

impl ThresholdControl {
    pub(super) fn threshold(&self, disk: &DiskState) -> Threshold {
        self.bytes.map_or_else(|| default_of(disk), Threshold::around)
    }

    /// Whether bandwidth and not operations limits the disk, if that is known.
    pub(super) fn lacks_bandwidth(&self) -> Option<bool> {
        self.direct_cost.map(|cost| cost < PADDED_COST)
    }

    /// Samples the size of a flush that could take either way.
    pub(super) fn on_flush(&mut self, bytes: u32) {
        self.sizes.reserve(SAMPLED_FLUSHES_MAX - self.sizes.len());
        if self.sizes.len() == SAMPLED_FLUSHES_MAX {
            self.sizes.pop_front();
        }
        self.sizes.push_back(bytes);
        self.new_sizes += 1;
    }

    /// Drops the oldest sizes at the end of a window. Returns whether the window has added any.
    fn trim_sizes(&mut self) -> bool {
        let added = std::mem::take(&mut self.new_sizes);
        let kept = (SAMPLED_WINDOWS * added).max(SAMPLED_FLUSHES);
        self.sizes.drain(..self.sizes.len().saturating_sub(kept));
        added > 0
    }

    /// Takes the next window into account. Returns true if the share has jumped.
    pub(super) fn on_window(&mut self, window: &Window, disk: &DiskState) -> bool {
        let has_choice = self.trim_sizes() && window.is_busy();
        let has_queue = self.has_lasting_queue(window, disk);
        self.estimate_bandwidth(window, has_queue);
        let probe = self.probe.take();
        if let Some(bandwidth) = self.bandwidth
            && has_choice
            && has_queue
            && self.follows_bandwidth(window, bandwidth, probe, disk)
        {
            self.fill_bandwidth(window, bandwidth, self.threshold(disk));
            return false;
        }
        if let Some(probe) = probe {
            return self.continue_probe(probe, window, has_queue);
        }
        self.relax(window, has_queue, default_of(disk).bytes());
        let change = window.throughput() / *self.throughput.get_or_insert(window.throughput());
        if !(CHANGE.recip()..CHANGE).contains(&change) {
            self.interval = 0.0;
        }
        if !has_choice {
            return false;
        }
        let (threshold, before) = (self.threshold(disk), *window);
        let share = self.share_at(threshold);
        // Small probes can miss that the journal alone is faster, because a mixture may be slower
        // than either way.
        if self.lead < 0.0 && share < 1.0 {
            self.move_to(share + MIXED_PROBE_SHARE);
            (self.interval, self.waited) = (self.interval.min(MIXED_INTERVAL), 0.0);
            return true;
        }
        self.waited += 1.0;
        let Some(shift) = self.due_shift(share, has_queue, disk) else { return false };
        self.probe = Some(Probe { shift, before, threshold, had_queue: has_queue, extensions: 0 });
        self.move_to(share + shift);
        true
    }

    /// A probe of a deep queue takes seconds, and still is inexact. But such a disk overlaps its
    /// writes, so the bandwidth that it leaves unused shows whether it lacks operations.
    fn follows_bandwidth(
        &self,
        window: &Window,
        bandwidth: f64,
        probe: Option<Probe>,
        disk: &DiskState,
    ) -> bool {
        let has_lost = 2.0 * window.throughput() < (1.0 - LEAD_MAX) * bandwidth;
        // A disk that was overloaded from its first write on may only seem to flush slowly.
        let overlaps = disk.slow_flush_ns.is_none() || self.lead > 0.0;
        // A probe that has clearly lost must end as one, or the next would follow at once.
        let may_stay = |probe: Probe| probe.shift < 0.0 && !has_lost;
        window.is_deep() && overlaps && probe.map_or(self.waited < INTERVAL_MAX, may_stay)
    }

    /// Whether writes queue in a way that another threshold may change.
    fn has_lasting_queue(&mut self, window: &Window, disk: &DiskState) -> bool {
        let has_queue =
            disk.has_queue && disk.pacing.is_none() && window.bytes_in_flight() >= QUEUE_BYTES_MIN;
        let change = if has_queue { window.elapsed_ns } else { -window.elapsed_ns };
        self.queued_ns = (self.queued_ns + change).clamp(0.0, 2.0 * SPELL_NS);
        has_queue && self.queued_ns >= SPELL_NS
    }

    fn estimate_bandwidth(&mut self, window: &Window, has_queue: bool) {
        let is_journaled = window.direct_bytes < NEGLIGIBLE_SHARE * window.journaled_bytes;
        self.bandwidth.take_if(|bandwidth| has_queue && window.bandwidth() > CHANGE * *bandwidth);
        if has_queue && (is_journaled || self.bandwidth.is_some()) {
            // Direct flushes can only lower the bandwidth.
            let mean = self.bandwidth.get_or_insert(window.bandwidth());
            let seen =
                if is_journaled { window.bandwidth() } else { window.bandwidth().max(*mean) };
            *mean += if seen < *mean / CHANGE { seen - *mean } else { SMOOTHING * (seen - *mean) };
        }
        self.lead = match self.bandwidth.filter(|_| !is_journaled) {
            Some(bandwidth) => {
                let lead = 2.0 * window.throughput() / bandwidth - 1.0 + GAIN_MIN;
                self.lead + SMOOTHING * (lead.clamp(-LEAD_MAX, LEAD_MAX) - self.lead)
            }
            None => FIRST_LEAD,
        };
    }

    /// Gives the journal the share at which the disk's bandwidth is just used up.
    fn fill_bandwidth(&mut self, window: &Window, bandwidth: f64, threshold: Threshold) {
        let unused = FULL_BANDWIDTH - window.padded_bandwidth() / bandwidth;
        // Burst credit can inflate the estimate of the bandwidth, but spare operations show that.
        let operations = window.writes / window.elapsed_ns;
        self.operations = operations.max(if self.lead > 0.0 { self.operations } else { 0.0 });
        let unused = unused.min(operations / self.operations - SPARE_OPERATIONS);
        self.move_to(self.share_at(threshold) + STEP_PER_BANDWIDTH * unused);
        if window.direct_rate() > 0.0 {
            self.estimate_costs(window, (bandwidth - window.bandwidth()) / window.direct_rate());
        }
        self.interval = self.interval.max(MIXED_INTERVAL);
        self.waited += 1.0;
    }

    /// Takes the threshold back to its default while the disk keeps up.
    fn relax(&mut self, window: &Window, has_queue: bool, default: f64) {
        if let Some(bytes) = self.bytes
            && (!window.is_busy() || !has_queue && bytes < default)
        {
            let part = if window.is_busy() { RELAXATION } else { IDLE_RELAXATION };
            let bytes = bytes * (default / bytes).powf(part);
            self.bytes = ((bytes / default).ln().abs() > NEGLIGIBLE_SHARE).then_some(bytes);
        }
    }

    /// The change of the journal's share for a probe, if one is due.
    fn due_shift(&self, share: f64, has_queue: bool, disk: &DiskState) -> Option<f64> {
        if !has_queue {
            // Only the latency limits the producers, and a frame takes less time than an fsync. A
            // lowered threshold, however, is the reason that the queue has gone.
            let is_lowered = self.bytes.is_some_and(|bytes| bytes < Threshold::DEFAULT.bytes());
            let is_due = self.queued_ns == 0.0 && self.waited >= self.interval.max(FIRST_INTERVAL);
            return (is_due && !is_lowered && share < 1.0 - NEGLIGIBLE_SHARE)
                .then_some(1.0 - share);
        }
        let (size, rises) = match is_mixed(share) {
            true => (MIXED_PROBE_SHARE, self.rises),
            false => (PROBE_SHARE, share < PROBE_SHARE),
        };
        let shift = match disk.slow_flush_ns {
            _ if !rises => -size,
            // Slow cache flushes stall the journal until the last direct flush has gone.
            Some(_) => 1.0 - share,
            None => size,
        };
        (self.waited >= self.interval).then_some(shift)
    }

    /// Extends or ends a probe after one of its windows. Returns whether it has ended.
    fn continue_probe(&mut self, probe: Probe, window: &Window, has_queue: bool) -> bool {
        if has_queue && !probe.has_shifted(window) && probe.extensions < PROBE_EXTENSIONS {
            self.move_to(self.share_at(probe.threshold) + probe.shift);
            self.probe = Some(Probe { extensions: probe.extensions + 1, ..probe });
            return false;
        }
        self.end_probe(probe, window, has_queue);
        true
    }

    fn end_probe(&mut self, probe: Probe, probed: &Window, has_queue: bool) {
        let Probe { shift, before, threshold, had_queue, .. } = probe;
        let moved = probed.direct_rate() - before.direct_rate();
        // The share stays if the probe has moved no records, for instance because the load changed.
        let mut gain = 0.0;
        if moved * shift < 0.0 {
            let cost = (before.bandwidth() - probed.bandwidth()) / moved;
            let cost = if has_queue || had_queue { cost } else { cost.max(UNQUEUED_COST) };
            self.estimate_costs(&before, cost);
            gain = moved * (1.0 - cost) / 2.0 / before.throughput() - GAIN_MIN;
        } else if has_queue && probe.has_shifted(probed) {
            // A disk without spare operations completes as many direct flushes at any share.
            gain = probed.throughput() / before.throughput() - 1.0 - GAIN_MIN;
        }
        let step = (STEP_PER_GAIN * gain.abs()).min(STEP_PER_SHIFT * shift.abs());
        let step = step * shift.signum() * if gain > 0.0 { 1.0 } else { -STEP_BACK };
        let share = self.share_at(threshold) + step;
        self.move_to(share);
        self.rises = (gain > CLEAR_GAIN) == (shift > 0.0);
        let most = match is_mixed(share) {
            true if gain > 0.0 => 0.0,
            true => MIXED_INTERVAL,
            false => (self.interval * INTERVAL_GROWTH).clamp(FIRST_INTERVAL, INTERVAL_MAX),
        };
        // A probe that loses no throughput still delays requests, so the interval also doubles.
        self.interval = (gain.abs() / PROBE_BUDGET).max(2.0 * self.interval).min(most);
        (self.waited, self.throughput) = (0.0, None);
    }

    /// Derives the costs from the bytes of bandwidth that each byte of the direct flushes has cost.
    fn estimate_costs(&mut self, window: &Window, cost: f64) {
        let bytes = self.sizes.iter().map(|bytes| f64::from(*bytes));
        let mean = self.direct_cost.get_or_insert(cost.max(0.0));
        *mean += SMOOTHING * (cost.max(0.0) - *mean);
        let (cost, flush_bytes) = (*mean, bytes.sum::<f64>() / self.sizes.len() as f64);
        let byte_ns = (window.bandwidth() + cost * window.direct_rate()).recip();
        self.costs = Costs { byte_ns, direct_flush_ns: cost * flush_bytes * byte_ns };
    }

    /// The part of the sampled flushes' bytes that the journal takes with this threshold.
    fn share_at(&self, threshold: Threshold) -> f64 {
        let (mut journaled, mut all) = (0.0, 0.0);
        for &bytes in &self.sizes {
            let flush = Flush { bytes, need: Need::Fsync { unsynced_bytes: 0 } };
            journaled += f64::from(bytes) * journaled_share(flush, threshold);
            all += f64::from(bytes);
        }
        journaled / all
    }

    /// Sets the threshold at which the journal takes this share of the sampled flushes.
    fn move_to(&mut self, share: f64) {
        let (mut low, mut high) = Threshold::AROUND_BYTES;
        for _ in 0..BISECTIONS {
            let middle = (low * high).sqrt();
            let is_low = share > 1.0 - NEGLIGIBLE_SHARE
                || is_mixed(share) && self.share_at(Threshold::around(middle)) < share;
            *(if is_low { &mut low } else { &mut high }) = middle;
        }
        self.bytes = Some(high);
    }
}
