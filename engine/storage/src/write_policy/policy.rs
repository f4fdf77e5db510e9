//! The state machine that chooses a log directory's write mode.
//!
//! No model predicts every disk, so the policy measures. While the disk is saturated, it tries
//! another mode for a few windows, and keeps the one with more throughput or, at equal throughput,
//! less latency. A mode that has lost waits in proportion to its loss, or until the load or the disk
//! changes, so trials take a small part of the time.

use super::defeat::{Defeat, RETRY_WINDOWS};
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
/// Even slowness for this time, or with a queue of this latency, starts a trial without a full measurement.
const URGENT_NS: u64 = 200_000_000;
const URGENT_LATENCY_NS: f64 = 6e6;
/// A trial needs this part of the records to change their path.
const MOVED_SHARE_MIN: f64 = 0.1;
/// Throughputs that differ by less than this factor count as equal.
const EQUAL: f64 = 1.04;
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
#[derive(Clone, Copy, Debug)]
struct Trial {
    before: Mode,
    baseline: Window,
    /// Unset during the first window, which completes the writes of the mode before.
    is_settled: bool,
    /// Set once the trial has waited for a new journal to be written through.
    has_warmed: bool,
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
    /// The first full measurement of the current mode on a saturated disk.
    reference: Option<Window>,
    /// The measurement of the current mode with the most bytes in flight.
    fullest: Window,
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
        let one = Window::of(write, self.last_write);
        self.disk.on_write(write, &one);
        self.decision.slow_flush_ns = self.disk.slow_flush_ns();
        self.window.add(&one);
        self.last_write = self.last_write.max(write.ended);
        let tick_ns = if self.decision.mode == Mode::Paced { self.decision.tick_ns } else { 0 };
        // A mode that is much slower must not prolong its own trial.
        let most_ns =
            self.trial.as_ref().map_or(f64::MAX, |trial| 2.0 * trial.baseline.latency_ns());
        let length_ns =
            WINDOW_LATENCIES * self.window.latency_ns().min(most_ns).max(tick_ns as f64);
        let least_ns = if self.window.latency_ns() > 0.0 { WINDOW_NS_MIN } else { REPORT_NS };
        if self.window.elapsed_ns >= (length_ns as u64).clamp(least_ns, REPORT_NS) {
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
            Some(trial) => self.judge(trial, window, recent),
            None if self.is_fixed => {}
            None => {
                self.detect_changes(recent);
                self.consider_trial(window, recent);
            }
        }
    }

    fn detect_changes(&mut self, recent: Window) {
        // Producers that have caught up with a backlog send less than they did meanwhile, and have
        // less in flight. A slower disk would lower only the throughput.
        let in_flight = |one: &Window| one.throughput() * one.latency_ns();
        if self.recent.len() >= MEASURED_WINDOWS / 2
            && in_flight(&recent) > in_flight(&self.fullest)
        {
            self.fullest = recent;
        }
        let has_caught_up = recent.throughput() < 0.94 * self.fullest.throughput()
            && in_flight(&recent) < 0.9 * in_flight(&self.fullest);
        let is_overloaded = recent.is_saturated() && !has_caught_up;
        for defeat in self.defeats.iter_mut().flatten() {
            defeat.on_window(&recent, is_overloaded);
            let refutes = |one: &&Window| defeat.is_refuted_by(one, self.windows);
            if self.recent.iter().rev().take_while(refutes).count() >= 2 {
                defeat.retry_at = self.windows;
                self.recent.drain(..self.recent.len() - 2);
            }
        }
        if self.recent.len() < MEASURED_WINDOWS || !recent.is_saturated() {
            return;
        }
        let before = *self.reference.get_or_insert(recent);
        let is_slower = |one: &Window| {
            one.throughput() < 0.7 * before.throughput()
                && one.latency_ns() > 1.4 * before.latency_ns()
        };
        if self.recent.iter().all(is_slower) {
            (self.disk, self.limited, self.reference) = Default::default();
        }
    }

    fn consider_trial(&mut self, window: Window, recent: Window) {
        let is_measured = self.recent.len() == MEASURED_WINDOWS;
        // A disk that keeps up has slow spells too, so saturation must last or recur. The first
        // windows of a load can still have a burst allowance.
        let is_slow = |one: &&Window| {
            one.is_saturated()
                && one.is_evenly_slow()
                && (is_measured || one.latency_ns() > window.latency_ns() / 2.0)
        };
        let slow = self.recent.iter().rev().take_while(is_slow).count();
        let stalled = self.recent.iter().filter(|one| one.is_saturated()).count();
        let baseline = if slow >= 2 { sum(self.recent.iter().rev().take(slow)) } else { recent };
        let is_urgent = slow >= 2
            && (baseline.elapsed_ns >= URGENT_NS
                || baseline.latency_ns() >= URGENT_LATENCY_NS && self.disk.is_queueing(&baseline));
        let is_saturated = is_urgent || stalled >= MEASURED_WINDOWS * 3 / 4;
        if window.is_saturated() {
            self.saturated_at = baseline.throughput();
        }
        if is_measured && stalled == 0 && recent.throughput() < self.saturated_at / 2.0 {
            self.reference = None;
            (self.decision, self.defeats, self.saturated_at, self.fullest) = Default::default();
        }
        if window.throughput() > 1.25 * baseline.throughput() {
            // The baseline may straddle a change.
            return;
        }
        let is_always = |is: fn(&Window) -> bool| is_measured && self.recent.iter().all(is);
        let is_due = |mode: &Mode| {
            let is_needed = match mode {
                Mode::Balanced => is_saturated || is_measured,
                Mode::Journal => is_saturated || is_always(Window::is_busy),
                Mode::Segment => {
                    // Without a queue, the journal may still be using a burst allowance.
                    let has_queue = self.disk.is_queueing(&baseline);
                    is_saturated && (is_measured || is_urgent && has_queue)
                        || is_always(Window::is_never_idle) && self.disk.is_queueing(&recent)
                }
                Mode::Paced => slow == MEASURED_WINDOWS,
            };
            is_needed
                && self.could_gain(*mode, &baseline)
                && (*mode != Mode::Journal || is_measured || self.could_gain(*mode, &window))
                && self.defeats[*mode as usize].is_none_or(|defeat| {
                    self.windows >= defeat.retry_at || *mode != Mode::Paced && defeat.is_outdated()
                })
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
                has_warmed: false,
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
            || lacks_bytes && self.recent.len() == MEASURED_WINDOWS && !load.is_cold()
            || self.defeats[mode as usize].is_some_and(|defeat| defeat.loss() < 0.25)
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
    fn judge(&mut self, trial: Trial, last: Window, tried: Window) {
        let (Trial { before, baseline, .. }, mode) = (trial, self.decision.mode);
        let gains = [Window::throughput, Window::sustained_throughput];
        let [gain, sustained] = gains.map(|of| of(&tried) / of(&baseline));
        // New journal space is slower. If the disk has bandwidth to spare, the trial outlasts it.
        let spare = match baseline.is_never_idle() {
            true if gain > 0.88 && sustained > 0.8 => 1.15,
            true if mode == Mode::Journal => 1.45,
            _ => 1.8,
        };
        if last.is_cold() && mode != Mode::Paced && tried.bandwidth() > spare * baseline.bandwidth()
        {
            self.trial = Some(Trial { is_settled: false, has_warmed: true, ..trial });
            return;
        }
        let delay = tried.latency_ns() / baseline.latency_ns();
        let doubt = if trial.is_settled { 0.3 / self.recent.len() as f64 } else { 0.6 };
        let is_much_slower = delay > 3.0 && gain < 1.0 && before != Mode::Paced;
        // A journal becomes warm just when a checkpoint starts, which is no typical moment.
        let is_hopeless = (gain.max(sustained) < 1.0 - doubt || is_much_slower && trial.is_settled)
            && (trial.is_settled || delay > 1.0 || mode == Mode::Paced)
            && (!trial.has_warmed || last.is_cold());
        if !is_hopeless && (self.recent.len() < MEASURED_WINDOWS || !trial.is_settled) {
            self.recent.retain(|_| trial.is_settled);
            self.trial = Some(Trial { is_settled: true, ..trial });
            return;
        }
        // A burst allowance can hide for most of a trial that a mode does not keep up.
        let is_falling_behind = last.is_saturated() && last.latency_ns() > 1.3 * tried.latency_ns();
        let wins_a_tie = match (before, mode) {
            // A trial in which the journal stayed unused says nothing about it.
            (Mode::Segment, _)
                if tried.is_saturated()
                    && tried.bandwidth() < 1.1 * tried.throughput()
                    && mode != Mode::Paced =>
            {
                false
            }
            (_, Mode::Paced) => true,
            (Mode::Paced, _) => !tried.is_saturated(),
            (_, Mode::Balanced) => (delay < 1.0 || !tried.is_saturated()) && !is_falling_behind,
            _ => delay < 0.7 && baseline.is_saturated(),
        };
        // Where bandwidth limits the journal, the write-behind that it has deferred is no gain.
        let journaled = if mode == Mode::Segment { &baseline } else { &tried };
        let lacks_bytes =
            journaled.is_saturated() && self.disk.limit_of(journaled) == Some(Limit::Bandwidth);
        let gain =
            if lacks_bytes && [before, mode].contains(&Mode::Segment) { sustained } else { gain };
        let has_won = !is_hopeless && gain > if wins_a_tie { 1.0 / EQUAL } else { EQUAL };
        let (defeated, loser, winner) =
            if has_won { (before, baseline, tried) } else { (mode, tried, baseline) };
        let slot = &mut self.defeats[defeated as usize];
        let defeat = slot.insert(Defeat::new(*slot, self.windows, loser, winner));
        if !has_won {
            self.decision.mode = before;
            return self.recent.clear();
        }
        self.reference = None;
        self.fullest = sum(self.recent.iter().take(MEASURED_WINDOWS / 2));
        if tried.bandwidth() > 1.15 * baseline.bandwidth() && mode != Mode::Paced {
            // The disk or the load may have changed during the trial.
            defeat.doubt(self.windows);
        }
    }
}
