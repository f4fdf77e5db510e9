//! Decides whether the wait of the oldest pending record was level during a measurement.
//!
//! A wait is level if it ends no higher than it was in each of the first three quarters, as behind a
//! long link or with responses in bursts.

/// In a measurement shorter than this number of seconds, one brief stall is a large part of the
/// records. A wait may then grow by `BRIEF_STALL_S`, unless it grows steadily.
pub(crate) const SHORT_S: f64 = 2.0;
/// A stall that begins this shortly before the end does not end a level wait.
pub(crate) const BRIEF_STALL_S: f64 = 0.5;
/// A level wait may grow by this fraction of the measurement.
const GROWTH_MAX: f64 = 0.0025;
/// In a short measurement, a wait grows steadily if each quarter adds this fraction of its length
/// and this many seconds.
const STEADY_RISE: (f64, f64) = (0.2, 0.025);

/// The wait of one side of a run. All times are in seconds.
pub(super) struct Waits {
    /// Pairs of a time in the measurement and the wait at that time.
    pub(super) points: Vec<(f64, f64)>,
    pub(super) length: f64,
    /// The time between two points.
    pub(super) step: f64,
    /// The mean time between two records.
    pub(super) gap: f64,
}

impl Waits {
    fn between(&self, from: f64, to: f64) -> &[(f64, f64)] {
        let after = |time: f64| self.points.partition_point(|(at, _)| *at <= time);
        &self.points[after(from)..after(to)]
    }

    fn quarter(&self, number: u8) -> &[(f64, f64)] {
        let [from, to] = [number, number + 1].map(|end| f64::from(end) * self.length / 4.0);
        self.between(from, to)
    }

    fn peak(&self, quarter: u8) -> f64 {
        self.quarter(quarter).iter().map(|(_, wait)| *wait).fold(0.0, f64::max)
    }

    fn lowest(&self, quarter: u8) -> f64 {
        self.quarter(quarter).iter().map(|(_, wait)| *wait).fold(f64::MAX, f64::min)
    }

    /// Whether the wait rose from quarter to quarter although records kept completing, as they do
    /// under overload but not in a stall.
    fn grows_steadily(&self) -> bool {
        let rise = (STEADY_RISE.0 * self.length / 4.0).max(STEADY_RISE.1);
        let completes = |pair: &[(f64, f64)]| pair[1].1 - pair[0].1 < pair[1].0 - pair[0].0 - 1e-4;
        (1..4).all(|quarter| {
            self.lowest(quarter) > self.lowest(quarter - 1) + rise
                && self.quarter(quarter).windows(2).any(completes)
        })
    }

    /// `overrun` is the time that the side needed after its last input, and `allowed` is a wait that
    /// the settings of the run explain.
    pub(super) fn is_level(&self, overrun: f64, allowed: f64) -> bool {
        let Self { length, step, gap, .. } = *self;
        let margin = step + GROWTH_MAX * length + allowed;
        let limit = (0..3).map(|quarter| self.peak(quarter)).fold(length / 4.0, f64::min) + margin;
        let closing = self.between(length - BRIEF_STALL_S.min(length / 8.0).max(step), length);
        if length < SHORT_S {
            // No wait within so short a measurement can show an outage, but the time after it can.
            return overrun <= limit + 2.0 * BRIEF_STALL_S
                && closing.last().is_none_or(|(_, wait)| *wait <= limit + BRIEF_STALL_S)
                && !self.grows_steadily();
        }
        // With responses in bursts, a queue shows in the lowest wait. That varies by a few gaps.
        closing.iter().any(|(_, wait)| *wait <= limit)
            && self.lowest(3) <= self.lowest(1) + margin + step + 5.0 * gap
    }

    /// The time by which the first wait exceeds the peak of one of the last three quarters.
    pub(super) fn initial_excess(&self) -> f64 {
        let first = self.points.first().map_or(0.0, |(_, wait)| *wait);
        (1..4).map(|quarter| first - self.peak(quarter)).fold(0.0, f64::max)
    }
}
