//! Decides when a write mode that has lost a trial is tried again.

use super::window::Window;

/// The least and the most windows before a mode is tried again.
pub(super) const RETRY_WINDOWS: (u64, u64) = (32, 1_500);
/// A change counts once it has lasted for this many windows, so that no measurement straddles it.
const CHANGE_WINDOWS: u64 = 14;

/// The last trial that a mode has lost.
#[derive(Clone, Copy, Debug)]
pub(super) struct Defeat {
    /// The number of the window from which the mode is tried again even without a change.
    pub(super) retry_at: u64,
    /// The number of trials that the mode has lost in quick succession before this one.
    count: u32,
    /// The number of the window in which the trial ended.
    at: u64,
    throughput: f64,
    winner: Window,
    /// For about how many windows the load or the disk has differed from the trial's.
    changed_windows: u64,
    /// For about how many windows the producers have been waiting for the winner.
    overloaded_windows: u64,
}

impl Defeat {
    /// Records a defeat in window number `now`. The mode waits in proportion to its loss.
    pub(super) fn new(last: Option<Self>, now: u64, loser: Window, winner: Window) -> Self {
        let (least, most) = RETRY_WINDOWS;
        let last = last.filter(|last| now < last.retry_at + most);
        let count = last.map_or(0, |last| (last.count + 1).min(6));
        let loss = (1.0 - loser.throughput() / winner.throughput())
            .max((1.0 - winner.latency_ns() / loser.latency_ns()) / 2.0);
        // A mode that was measured during stalls may have lost by chance.
        let is_certain = loser.is_evenly_slow() || loss > 0.5;
        let by_loss = if is_certain { 4.0 * loss * loss.abs() * most as f64 } else { 0.0 };
        let retry_at = now + (by_loss as u64).max(least << (2 * count)).min(most);
        let throughput = loser.throughput();
        Self {
            retry_at,
            count,
            at: now,
            throughput,
            winner,
            changed_windows: 0,
            overloaded_windows: 0,
        }
    }

    /// The part of the winner's throughput that the mode has lost.
    pub(super) fn loss(&self) -> f64 {
        1.0 - self.throughput / self.winner.throughput()
    }

    /// Repeats the trial soon, whatever the loss was. The first repetition starts at once.
    pub(super) fn doubt(&mut self, now: u64) {
        let wait = self.count.checked_sub(1).map_or(0, |count| RETRY_WINDOWS.0 << (2 * count));
        self.retry_at = self.retry_at.min(now + wait);
    }

    /// Whether the winner of a first trial is much slower right afterwards. A burst allowance must
    /// then have ended during the trial.
    pub(super) fn is_refuted_by(&self, window: &Window, now: u64) -> bool {
        self.count == 0
            && now <= self.at + CHANGE_WINDOWS
            && window.latency_ns() > 4.0 * self.winner.latency_ns()
            && window.throughput() < 0.9 * self.winner.throughput()
    }

    pub(super) fn on_window(&mut self, recent: &Window, is_overloaded: bool) {
        let change = |of: fn(&Window) -> f64| of(recent) / of(&self.winner);
        let is_slower = change(Window::throughput) < 0.9 && change(Window::latency_ns) > 1.1;
        let tally =
            |count: u64, holds: bool| count.saturating_add_signed(if holds { 1 } else { -2 });
        self.overloaded_windows = tally(self.overloaded_windows, is_overloaded || is_slower);
        // A smaller change can reverse a narrower defeat.
        let lead = self.winner.throughput() / self.throughput;
        let margin = lead.sqrt().clamp(1.2, 2.0);
        let has_changed = !(margin.recip().max(0.78)..margin).contains(&change(Window::throughput))
            || recent.throughput() < 0.9 * self.throughput
            || !(0.25..lead.clamp(1.25, 2.0)).contains(&change(Window::latency_ns))
            || !(0.25..2.0).contains(&change(Window::bytes_per_flush));
        self.changed_windows = tally(self.changed_windows, has_changed);
    }

    /// Whether the load or the disk may have changed since the trial. Nothing shows that only the
    /// loser's limit was lifted, so an overloaded disk spends a few percent of its time on trials.
    pub(super) fn is_outdated(&self) -> bool {
        self.changed_windows >= CHANGE_WINDOWS + 4 * u64::from(self.count)
            || self.overloaded_windows as f64 >= 26.0 + 90.0 * self.loss().powi(2)
    }
}
