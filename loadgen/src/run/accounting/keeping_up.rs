//! Decides from counts whether the cluster kept up with the schedule, and each group with the
//! acknowledgements.
//!
//! Records that are pending at the end of the measurement are a shortfall. The one exception is a
//! level wait (see `waits`).

use super::waits::{BRIEF_STALL_S, Waits};
use crate::options::args::{Args, Isolation};
use crate::workers::progress::Window;
use runtime::clock::Nanos;
use std::time::Duration;

/// The fraction of its input that a side must complete during the measurement.
pub(crate) const ACHIEVED_MIN: f64 = 0.99;
/// The time between checkpoints is this fraction of the measurement, within `STEP_S`.
const STEP_SHARE: f64 = 0.005;
const STEP_S: (f64, f64) = (0.005, 0.1);
/// The number of checkpoints times the number of groups, beyond which checkpoints are sparser.
const WAITS_MAX: f64 = 4e6;

/// The acknowledged records that a group has not processed, and the longest time since the
/// acknowledgement of one of them.
#[derive(Clone, Copy, Default)]
pub(super) struct GroupWait {
    pub(super) records: u64,
    pub(super) waited_ns: u64,
}

/// The counts at one instant of the measurement.
pub(super) struct Checkpoint {
    at: Nanos,
    acknowledged: u64,
    groups: Vec<GroupWait>,
    /// The earliest scheduled time of the records that were acknowledged between this checkpoint
    /// and the next.
    next_scheduled: Nanos,
}

impl Checkpoint {
    pub(super) fn new(at: Nanos, acknowledged: u64, groups: Vec<GroupWait>) -> Self {
        Self { at, acknowledged, groups, next_scheduled: Nanos(u64::MAX) }
    }
}

/// How a group's lag developed during the measurement.
pub(crate) struct Trend {
    pub(crate) name: &'static str,
    pub(crate) growth_per_s: Option<f64>,
}

/// The checkpoints of the measurement, and the times of the last steps.
pub(crate) struct History {
    pub(super) step: Duration,
    /// The length of the schedule after the warm-up, if `--num-records` ends it.
    schedule_s: Option<f64>,
    /// The time for which the settings of the run withhold records from consumers.
    pub(super) withheld_s: f64,
    linger_s: f64,
    checkpoints: Vec<Checkpoint>,
    last_acknowledged: Nanos,
    last_processed: Vec<Nanos>,
}

/// The seconds after the warm-up in which a run schedules its `--num-records`.
fn schedule_seconds(args: &Args) -> Option<f64> {
    let (plan, records) = (args.plan()?, args.num_records? as f64);
    let (mut low, mut high) = (0.0f64, 1e6);
    while high - low > 1e-6 {
        let middle = low.midpoint(high);
        *if plan.records(middle) < records { &mut low } else { &mut high } = middle;
    }
    Some((high - args.warmup.longest().as_secs_f64()).max(0.0))
}

fn seconds(from: Nanos, to: Nanos) -> f64 {
    to.since(from) as f64 / 1e9
}

impl History {
    pub(super) fn new(args: &Args, groups: usize) -> Self {
        let schedule_s = schedule_seconds(args);
        let length = schedule_s.unwrap_or(args.duration.as_secs_f64());
        let step = (length * STEP_SHARE).clamp(STEP_S.0, STEP_S.1);
        let is_isolated = args.isolation_level == Isolation::ReadCommitted;
        let transaction_ms = if is_isolated { args.transaction_duration_ms as f64 } else { 0.0 };
        let fetch_ms = if args.fetch_min_bytes > 1 { args.fetch_max_wait_ms } else { 0 };
        Self {
            step: Duration::from_secs_f64(step.max(length * groups as f64 / WAITS_MAX)),
            schedule_s,
            withheld_s: (transaction_ms + f64::from(fetch_ms)) / 1e3,
            linger_s: args.linger_ms / 1e3,
            checkpoints: Vec::new(),
            last_acknowledged: Nanos(0),
            last_processed: vec![Nanos(0); groups],
        }
    }

    pub(super) fn push(&mut self, checkpoint: Checkpoint) {
        self.checkpoints.push(checkpoint);
    }

    pub(super) fn on_acknowledged(&mut self, at: Nanos, scheduled: Nanos) {
        self.last_acknowledged = self.last_acknowledged.max(at);
        if let Some(last) = self.checkpoints.last_mut() {
            last.next_scheduled = last.next_scheduled.min(scheduled);
        }
    }

    pub(super) fn on_processed(&mut self, at: Nanos, group: usize) {
        if let Some(last) = self.last_processed.get_mut(group) {
            *last = at.max(*last);
        }
    }

    /// The seconds from the last acknowledgement until the last record was processed.
    pub(crate) fn drain_s(&self) -> f64 {
        self.last_processed
            .iter()
            .map(|at| seconds(self.last_acknowledged, *at))
            .fold(0.0, f64::max)
    }

    /// The part of the measurement in which records were scheduled.
    pub(crate) fn scheduled_part(&self, window: Window) -> Window {
        let end = self.schedule_s.map(|length| window.start() + Duration::from_secs_f64(length));
        Window::new(window.start(), end.map_or(window.end(), |end| end.min(window.end())))
    }

    fn last_by(&self, at: Nanos) -> Option<&Checkpoint> {
        self.checkpoints[..self.checkpoints.partition_point(|one| one.at <= at)].last()
    }

    pub(crate) fn acknowledged_in(&self, window: Window) -> u64 {
        let by = |at| self.last_by(at).map_or(0, |checkpoint| checkpoint.acknowledged);
        by(window.end()) - by(window.start())
    }

    /// The waits at the checkpoints, which `seconds` gives in their order.
    fn waits(&self, window: Window, seconds: impl Iterator<Item = f64>) -> Waits {
        let times = self.checkpoints.iter().map(|one| window.second_of(one.at));
        Waits {
            points: times.zip(seconds).collect(),
            length: window.seconds(),
            step: self.step.as_secs_f64(),
            gap: window.seconds() / self.acknowledged_in(window).max(1) as f64,
        }
    }

    /// The age of the oldest unacknowledged record.
    fn acknowledgement_waits(&self, window: Window) -> Waits {
        let mut oldest = Nanos(u64::MAX);
        let age = |checkpoint: &Checkpoint| {
            oldest = oldest.min(checkpoint.next_scheduled);
            seconds(oldest, checkpoint.at)
        };
        let ages: Vec<f64> = self.checkpoints.iter().rev().map(age).collect();
        self.waits(window, ages.into_iter().rev())
    }

    pub(crate) fn are_acknowledgements_level(&self, window: Window) -> bool {
        let overrun_s = seconds(window.end(), self.last_acknowledged);
        self.acknowledgement_waits(window).is_level(overrun_s, self.linger_s)
    }

    /// The seconds by which the oldest unacknowledged record at the start of the measurement had
    /// waited longer than records did afterwards.
    pub(crate) fn initial_excess_s(&self, window: Window) -> f64 {
        self.acknowledgement_waits(window).initial_excess()
    }

    pub(crate) fn trend(&self, group: usize, window: Window) -> Trend {
        let is_recent = |last: &&Checkpoint| last.at + self.step >= window.end();
        let (Some(last), input @ 1..) =
            (self.last_by(window.end()).filter(is_recent), self.acknowledged_in(window))
        else {
            return Trend { name: "unknown", growth_per_s: None };
        };
        let first =
            self.last_by(window.start()).map(|first| first.groups[group]).unwrap_or_default();
        let (last, waited) = (last.groups[group], |wait: GroupWait| wait.waited_ns as f64 / 1e9);
        let growth = last.records as f64 - first.records as f64;
        let is_significant = growth.abs() > (1.0 - ACHIEVED_MIN) * input as f64;
        let waits = self.checkpoints.iter().map(|one| waited(one.groups[group]));
        let overrun_s = match self.last_processed[group] {
            Nanos(0) => f64::INFINITY,
            at => seconds(self.last_acknowledged, at),
        };
        let name = if growth > 0.0 {
            let is_level = || self.waits(window, waits).is_level(overrun_s, self.withheld_s);
            if is_significant && !is_level() { "growing" } else { "stable" }
        } else if is_significant && waited(first) > waited(last) + self.withheld_s + BRIEF_STALL_S {
            "draining"
        } else {
            "stable"
        };
        Trend { name, growth_per_s: Some(growth / window.seconds()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::flags::parse_run;

    /// A run in which the record of each millisecond is acknowledged at the given time.
    fn is_level_for(length: f64, acknowledged_at: impl Fn(f64) -> f64) -> bool {
        let args = parse_run([format!("--duration={length}s").into()]).unwrap();
        let (mut history, nanos) = (History::new(&args, 0), |at_s: f64| Nanos((at_s * 1e9) as u64));
        let (window, mut next) = (Window::new(Nanos(0), nanos(length)), Nanos(0));
        for at_s in (0..(length * 1e3) as u32).map(|ms| f64::from(ms) / 1e3) {
            while next < nanos(acknowledged_at(at_s)) && next <= window.end() {
                history.push(Checkpoint::new(next, (at_s * 1e3) as u64, Vec::new()));
                next = next + history.step;
            }
            history.on_acknowledged(nanos(acknowledged_at(at_s)), nanos(at_s));
        }
        history.are_acknowledgements_level(window)
    }

    #[test]
    fn a_wait_is_level_with_a_fixed_delay_or_bursts_but_not_with_a_growing_queue_or_an_outage() {
        let is_level = |acknowledged_at: &dyn Fn(f64) -> f64| is_level_for(10.0, acknowledged_at);
        assert!(is_level(&|at| at + 0.8));
        for period in [0.25, 0.7, 1.3, 2.0] {
            for phase in [0.0, 0.3, 0.9] {
                let burst = |at: f64| ((at / period + phase).floor() + 1.0 - phase) * period;
                assert!(is_level(&burst), "{period} {phase}");
                assert!(!is_level(&|at| burst(at / 0.85)), "{period} {phase}");
            }
        }
        assert!(!is_level(&|at| at / 0.98));
        for from in [0.0, 1.0, 9.0] {
            for until in [10.2, 40.0] {
                assert!(!is_level(&|at| if at >= from { until } else { at }), "{from} {until}");
            }
        }
        assert!(is_level_for(0.5, |at| at.max(0.6)) && !is_level_for(0.5, |_| 5.0));
        assert!(
            is_level_for(1.0, |at| at + 0.3)
                && is_level_for(1.0, |at| if at > 0.6 { 1.1 } else { at })
        );
        assert!(!is_level_for(1.0, |at| at / 0.7) && !is_level_for(0.2, |at| at / 0.2));
    }
}
