//! The state machine that chooses a log directory's write mode.
//!
//! No model predicts every disk, so the policy measures. While the disk is saturated, it tries
//! another mode for a few windows, and keeps the one with more throughput or, at equal throughput,
//! less latency. A mode that has lost waits in proportion to its loss, or until the load or the disk
//! changes, so trials take a small part of the time.

use super::disk_profile::{DiskProfile, Limit};
use super::window::{FlushSize, Window, Write};
use runtime::clock::Nanos;
use std::collections::VecDeque;

/// A window lasts for this many write latencies, and at least `WINDOW_NS_MIN`.
const WINDOW_LATENCIES: f64 = 6.0;
const WINDOW_NS_MIN: u64 = 40_000_000;
/// After this time without a write, the next load starts from the default mode.
const IDLE_NS: u64 = 1_000_000_000;
/// A limit is reported if the disk was saturated for most of this time.
const REPORT_NS: u64 = 2_000_000_000;
/// The windows that measure a mode, before a trial and during it.
const MEASURED_WINDOWS: usize = 8;
/// A trial needs this part of the records to change their path.
const MOVED_SHARE_MIN: f64 = 0.1;
/// Throughputs that differ by less than this factor count as equal.
const EQUAL: f64 = 1.04;
/// The least and the most windows before a mode is tried again.
const RETRY_WINDOWS: (u64, u64) = (32, 1_500);
/// A change counts once it has lasted for this many windows, so that no measurement straddles it.
const CHANGE_WINDOWS: u64 = 14;
/// Paced journals take this fraction of the operations that saturate the disk.
const PACED_DIVISOR: u64 = 6;
const TICK_NS_MAX: u64 = 200_000_000;

/// A way to write. Every mode gives the same durability.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// Small batches share journal frames, and large ones are synced in their segments. This takes
    /// the least CPU.
    #[default]
    Balanced,
    /// Every flush that fits goes through the journal, which saves operations and device flushes.
    Journal,
    /// Only the smallest flushes go through the journal, which saves bandwidth.
    Segment,
    /// As `Balanced`, but the journals of all shards write at common ticks, which saves operations.
    Paced,
}

impl Mode {
    /// The modes, in the order in which they are tried.
    pub const ALL: [Self; 4] = [Self::Balanced, Self::Journal, Self::Segment, Self::Paced];

    /// Whether a flush of this size goes through the journal.
    pub(super) fn journals(self, size: FlushSize) -> bool {
        size <= match self {
            Self::Segment => FlushSize::Small,
            Self::Balanced | Self::Paced => FlushSize::Medium,
            Self::Journal => FlushSize::Large,
        }
    }
}

/// The output of the policy, which the shards follow.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Decision {
    pub(super) mode: Mode,
    /// The interval between the frames of each journal in `Mode::Paced`.
    pub(super) tick_ns: u64,
    /// Whether this load has exhausted the bandwidth, so that none is left to zero journal space.
    pub(super) lacks_bandwidth: bool,
    /// The time of a device flush, if it dominates a durable write.
    pub(super) slow_flush_ns: Option<u64>,
}

/// The mode before a trial, and its measurement.
#[derive(Debug)]
struct Trial {
    before: Mode,
    baseline: Window,
    /// Unset during the first window, which completes the writes of the mode before.
    is_settled: bool,
    /// Set while the trial waits for a new journal to be written through.
    is_warming: bool,
}

/// The last trial that a mode has lost.
#[derive(Clone, Copy, Debug)]
struct Defeat {
    /// The number of the window from which the mode is tried again even without a change.
    retry_at: u64,
    /// The number of trials that the mode has lost in quick succession before this one.
    count: u32,
    throughput: f64,
    winner: Window,
    /// The number of consecutive windows in which the load or the disk has differed from the trial's.
    changed_windows: u64,
}

impl Defeat {
    fn on_window(&mut self, recent: &Window) {
        let change = recent.throughput() / self.winner.throughput();
        let has_changed = !(0.7..1.3).contains(&change)
            || recent.throughput() < 0.9 * self.throughput
            || !(0.25..2.0).contains(&(recent.latency_ns() / self.winner.latency_ns()));
        self.changed_windows = if has_changed { self.changed_windows + 1 } else { 0 };
    }

    fn is_outdated(&self, windows: u64) -> bool {
        windows >= self.retry_at
            || self.changed_windows >= CHANGE_WINDOWS + 4 * u64::from(self.count)
    }
}

/// The write policy of one log directory.
#[derive(Debug, Default)]
pub(super) struct WritePolicy {
    pub(super) decision: Decision,
    /// Set if a simulation has chosen the mode.
    pub(super) is_fixed: bool,
    disk: DiskProfile,
    last_write: Nanos,
    window: Window,
    windows: u64,
    /// The last windows of the current mode.
    recent: VecDeque<Window>,
    trial: Option<Trial>,
    defeats: [Option<Defeat>; Mode::ALL.len()],
    /// The throughput at which the disk was last saturated.
    saturated_at: f64,
    /// For each `Limit`, the part of the recent time in which it applied.
    limited: [f64; Limit::ALL.len()],
    /// The same for the limits that are worth reporting.
    reported: [f64; Limit::ALL.len()],
}

fn sum<'a>(windows: impl IntoIterator<Item = &'a Window>) -> Window {
    let mut all = Window::default();
    windows.into_iter().for_each(|window| all.add(window));
    all
}

impl WritePolicy {
    /// What has limited the disk for most of the last seconds.
    pub(super) fn limit(&self, now: Nanos) -> Option<Limit> {
        let share = |limit: &Limit| self.reported[*limit as usize];
        let most = Limit::ALL.iter().map(|one| one.0).max_by(|a, b| share(a).total_cmp(&share(b)));
        let is_current = now.since(self.last_write) < REPORT_NS;
        most.filter(|_| is_current && self.reported.iter().sum::<f64>() > 0.6)
    }

    pub(super) fn on_write(&mut self, write: &Write) {
        if write.started.since(self.last_write) >= IDLE_NS && !self.is_fixed {
            self.recent.clear();
            let recent = std::mem::take(&mut self.recent);
            *self = Self { last_write: write.started, recent, ..Self::default() };
        }
        self.disk.on_write(write);
        self.decision.slow_flush_ns = self.disk.slow_flush_ns();
        self.window.add(&Window::of(write, self.last_write));
        self.last_write = self.last_write.max(write.ended);
        let tick_ns = if self.decision.mode == Mode::Paced { self.decision.tick_ns } else { 0 };
        // A mode that is much slower must not prolong its own trial.
        let most_ns =
            self.trial.as_ref().map_or(f64::MAX, |trial| 2.0 * trial.baseline.latency_ns());
        let length_ns =
            WINDOW_LATENCIES * self.window.latency_ns().min(most_ns).max(tick_ns as f64);
        if self.window.elapsed_ns >= (length_ns as u64).clamp(WINDOW_NS_MIN, REPORT_NS) {
            let window = std::mem::take(&mut self.window);
            self.on_window(window);
        }
    }

    fn on_window(&mut self, window: Window) {
        let limit = window.is_saturated().then(|| {
            self.disk.on_saturated(&window);
            self.disk.limit_of(&window)
        });
        let limit = limit.flatten().or((self.decision.mode == Mode::Paced).then_some(Limit::Iops));
        let kept = (-(window.elapsed_ns as f64) / REPORT_NS as f64).exp();
        let reported = match self.decision.mode {
            Mode::Paced => limit,
            _ => limit.and_then(|limit| self.disk.reported(limit, &window)),
        };
        for (shares, limit) in [(&mut self.limited, limit), (&mut self.reported, reported)] {
            shares.iter_mut().for_each(|share| *share *= kept);
            limit.into_iter().for_each(|limit| shares[limit as usize] += 1.0 - kept);
        }
        self.decision.lacks_bandwidth |= limit == Some(Limit::Bandwidth);
        self.windows += 1;
        if self.recent.len() == MEASURED_WINDOWS {
            self.recent.pop_front();
        }
        self.recent.push_back(window);
        let recent = sum(&self.recent);
        match self.trial.take() {
            Some(trial) => self.judge(trial, recent),
            None if self.is_fixed => {}
            None => self.consider_trial(window, recent),
        }
    }

    fn consider_trial(&mut self, window: Window, recent: Window) {
        self.defeats.iter_mut().flatten().for_each(|defeat| defeat.on_window(&recent));
        // Even slowness shows after two windows. A stall could be over, so it must recur.
        let is_slow = |one: &&Window| one.is_saturated() && one.is_evenly_slow();
        let slow = self.recent.iter().rev().take_while(is_slow).count();
        let is_measured = self.recent.len() == MEASURED_WINDOWS;
        let stalled = self.recent.iter().filter(|one| one.is_saturated()).count();
        let is_saturated = slow >= 2 || stalled > MEASURED_WINDOWS / 2;
        let baseline = if slow >= 2 { sum(self.recent.iter().rev().take(slow)) } else { recent };
        if window.is_saturated() {
            self.saturated_at = baseline.throughput();
        }
        if is_measured && stalled == 0 && recent.throughput() < self.saturated_at / 2.0 {
            (self.decision, self.defeats, self.saturated_at) = Default::default();
        }
        let is_due = |mode: &Mode| {
            let is_needed = match mode {
                Mode::Balanced => is_saturated || is_measured,
                Mode::Journal => {
                    is_saturated || is_measured && self.recent.iter().all(Window::is_busy)
                }
                Mode::Segment => is_saturated,
                Mode::Paced => slow == MEASURED_WINDOWS,
            };
            is_needed
                && self.could_gain(*mode, &baseline)
                && self.defeats[*mode as usize]
                    .is_none_or(|defeat| defeat.is_outdated(self.windows))
        };
        if let Some(mode) = Mode::ALL.into_iter().find(is_due) {
            if mode == Mode::Paced {
                let per_write_ns = baseline.elapsed_ns / baseline.writes;
                self.decision.tick_ns =
                    TICK_NS_MAX.min(PACED_DIVISOR * baseline.journals() * per_write_ns);
            }
            self.trial = Some(Trial {
                before: self.decision.mode,
                baseline,
                is_settled: false,
                is_warming: false,
            });
            self.decision.mode = mode;
            self.recent.clear();
        }
    }

    /// Whether `mode` would write this load differently, in a way that can help.
    fn could_gain(&self, mode: Mode, load: &Window) -> bool {
        let limit = self.disk.limit_of(load);
        let has = |size| load.share_of(size) >= MOVED_SHARE_MIN;
        // Leaving the journal saves only bytes, and a trial of that is dear where flushes are slow.
        // The diagnosis can be wrong, so it is still checked, but late.
        let lacks_bytes =
            self.limited[Limit::Bandwidth as usize] > self.limited[Limit::Flushes as usize];
        let may_leave = self.decision.slow_flush_ns.is_none()
            || lacks_bytes && self.recent.len() == MEASURED_WINDOWS
            || self.windows >= RETRY_WINDOWS.1;
        match (self.decision.mode, mode) {
            (current, _) if current == mode => false,
            (Mode::Paced, _) => mode == Mode::Balanced,
            (_, Mode::Paced) => {
                limit == Some(Limit::Iops) && load.journals() > 2 && load.frames > load.writes / 2
            }
            // With small batches, this would only repeat the trial of `Balanced`.
            (Mode::Segment, Mode::Journal) => load.share_of(FlushSize::Large) > 0.5,
            (_, Mode::Journal) => has(FlushSize::Large),
            (Mode::Segment, _) => has(FlushSize::Medium),
            (_, Mode::Balanced) => has(FlushSize::Large) && may_leave,
            (_, Mode::Segment) => has(FlushSize::Medium) && may_leave,
        }
    }

    /// Continues a trial, or ends it. A clearly worse mode loses early.
    fn judge(&mut self, trial: Trial, tried: Window) {
        let (Trial { before, baseline, is_settled, is_warming }, mode) =
            (trial, self.decision.mode);
        let gains = [Window::throughput, Window::sustained_throughput];
        let [gain, sustained] = gains.map(|of| of(&tried) / of(&baseline));
        let wrote_more = tried.per_s(tried.bytes) > 1.15 * baseline.per_s(baseline.bytes);
        // New journal space is slower. If the disk has bandwidth to spare, the trial outlasts it.
        let is_warming = mode == Mode::Journal && tried.is_cold() && (is_warming || wrote_more);
        let is_settled = is_settled && !is_warming;
        let delay = tried.latency_ns() / baseline.latency_ns();
        let doubt = if is_settled { 0.3 / self.recent.len() as f64 } else { 0.6 };
        let is_hopeless = gain.max(sustained) < 1.0 - doubt;
        if !is_hopeless && self.recent.len() < MEASURED_WINDOWS {
            self.recent.retain(|_| is_settled);
            self.trial = Some(Trial { before, baseline, is_settled: true, is_warming });
            return;
        }
        let wins_a_tie = match (before, mode) {
            (_, Mode::Paced) => true,
            (Mode::Paced, _) => !tried.is_saturated(),
            (_, Mode::Balanced) => delay < 1.0 || !tried.is_saturated(),
            _ => delay < 0.7 && baseline.is_saturated(),
        };
        // Where bandwidth limits the journal, the write-behind that it has deferred is no gain.
        let journaled = if mode == Mode::Segment { &baseline } else { &tried };
        let lacks_bytes =
            journaled.is_saturated() && self.disk.limit_of(journaled) == Some(Limit::Bandwidth);
        let gain =
            if lacks_bytes && [before, mode].contains(&Mode::Segment) { sustained } else { gain };
        if !is_hopeless && gain > if wins_a_tie { 1.0 / EQUAL } else { EQUAL } {
            // If the disk wrote more than before, it or the load may have changed during the trial.
            self.on_defeat(before, baseline, tried, !wrote_more || mode == Mode::Paced);
        } else {
            self.decision.mode = before;
            self.on_defeat(mode, tried, baseline, true);
            self.recent.clear();
        }
    }

    fn on_defeat(&mut self, mode: Mode, loser: Window, winner: Window, is_explained: bool) {
        let (least, most) = RETRY_WINDOWS;
        let last = self.defeats[mode as usize].filter(|last| self.windows < last.retry_at + most);
        let count = last.map_or(0, |last| (last.count + 1).min(6));
        let loss = (1.0 - loser.throughput() / winner.throughput())
            .max((1.0 - winner.latency_ns() / loser.latency_ns()) / 2.0);
        // A mode that was measured during stalls may have lost by chance.
        let is_certain = is_explained && loser.is_evenly_slow();
        let by_loss = if is_certain { 4.0 * loss * loss.abs() * most as f64 } else { 0.0 };
        let retry_at = self.windows + (by_loss as u64).max(least << (2 * count)).min(most);
        let (throughput, changed_windows) = (loser.throughput(), 0);
        self.defeats[mode as usize] =
            Some(Defeat { retry_at, count, throughput, winner, changed_windows });
    }
}
