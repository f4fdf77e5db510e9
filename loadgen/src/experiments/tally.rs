//! Counts how the runs of the two sides of a comparison ended, including the excluded ones.

use crate::exit::ExitStatus;
use crate::verdict::gate::Verdict;
use crate::verdict::result::{Outcome, RunResult};

const SIGNIFICANT: f64 = 0.05;

/// The number of runs with each outcome, for the configurations A and B of `loadgen compare`.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub(super) struct Tally {
    /// The number of runs whose result depends on the cluster and not on loadgen, for A and for B.
    measured: [u32; 2],
    /// Runs in which it did not keep up, was throttled or stopped responding.
    fell_behind: [u32; 2],
    failed_verification: [u32; 2],
    /// Runs whose measurement was broken.
    invalid: [u32; 2],
}

/// Fisher's one-sided exact test: the probability that configuration B has at least `b` of the `a +
/// b` failed runs if A and B fail equally often.
fn fisher([a, b]: [u32; 2], [runs_a, runs_b]: [u32; 2]) -> f64 {
    let choose = |n: u32, k: u32| -> f64 {
        (0..k).map(|at| f64::from(n.saturating_sub(at)) / f64::from(at + 1)).product()
    };
    let ways: f64 =
        (b..=a + b).map(|of_b| choose(runs_b, of_b) * choose(runs_a, a + b - of_b)).sum();
    ways / choose(runs_a + runs_b, a + b)
}

impl Tally {
    pub(super) fn count(&mut self, side: usize, run: &RunResult) {
        let is_gone = run.outcome() == Outcome::Unreachable;
        if !run.is_result() && !is_gone {
            self.invalid[side] += 1;
            return;
        }
        self.measured[side] += 1;
        self.fell_behind[side] += u32::from(is_gone || Verdict::of_run(run).is_shortfall());
        self.failed_verification[side] += u32::from(run.has_failed_verification());
    }

    pub(super) fn invalid_runs(&self) -> u32 {
        self.invalid.iter().sum()
    }

    /// The verdict that the outcomes force whatever the latencies are, if any: a run failed its
    /// verification, or B did not always keep up. A may fall behind, because B can be the remedy.
    pub(super) fn verdict(&self) -> Option<Verdict> {
        let [(a, runs_a), (b, runs_b)] = [0, 1].map(|at| (self.fell_behind[at], self.measured[at]));
        Some(if self.failed_verification != [0, 0] {
            let reason = "Records were lost, duplicated, reordered or corrupt.";
            Verdict::new(ExitStatus::RecordsLostOrRepeated, reason)
        } else if b == 0 {
            return None;
        } else if b * runs_a > a * runs_b && fisher(self.fell_behind, self.measured) < SIGNIFICANT {
            Verdict::new(
                ExitStatus::Regression,
                "B is a regression: it fell behind more often than A.",
            )
        } else if b == runs_b {
            Verdict::shortfall("B did not keep up in any run.")
        } else {
            let reason = "The comparison is inconclusive, because B did not keep up in some runs.";
            Verdict::new(ExitStatus::Inconclusive, reason)
        })
    }

    /// One sentence for each side and kind of failure.
    pub(super) fn findings(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (counts, what) in [
            (self.failed_verification, "LOST, DUPLICATED, REORDERED OR CORRUPTED RECORDS"),
            (self.fell_behind, "DID NOT KEEP UP"),
            (self.invalid, "had an invalid measurement"),
        ] {
            for (at, side) in ["A", "B"].into_iter().enumerate().filter(|(at, _)| counts[*at] > 0) {
                let runs = self.measured[at] + self.invalid[at];
                lines.push(format!("{side} {what} in {} of {runs} runs.", counts[at]));
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::watched_group::LagTrend;

    fn ending(failures: [u32; 2], status: ExitStatus) -> Option<ExitStatus> {
        let mut tally = Tally::default();
        let bottleneck = Some("cluster".to_owned());
        let failed = RunResult { exit_code: status as i32, bottleneck, ..RunResult::example() };
        for (side, round) in (0..2).flat_map(|side| (0..6).map(move |round| (side, round))) {
            let run = if round < failures[side] { failed.clone() } else { RunResult::example() };
            tally.count(side, &run);
        }
        tally.verdict().map(|verdict| verdict.status())
    }

    #[test]
    fn lag_of_a_watched_group_counts_but_that_of_a_late_group_does_not() {
        let (mut tally, mut run) = (Tally::default(), RunResult::example());
        run.lag.groups[0].trend = "growing".into();
        run.options.insert("late-groups".into(), 1.into());
        run.apply_reservation();
        tally.count(0, &run);
        run.watched_group.get_or_insert_default().trend = LagTrend::Growing;
        run.apply_reservation();
        tally.count(1, &run);
        assert_eq!(tally.fell_behind, [0, 1]);
    }

    #[test]
    fn compare_reports_regression_if_side_b_is_often_overloaded_and_fails_on_any_record_loss() {
        let overloaded = |failures| ending(failures, ExitStatus::Invalid);
        assert_eq!(overloaded([0, 4]), Some(ExitStatus::Regression));
        assert_eq!(overloaded([0, 2]), Some(ExitStatus::Inconclusive));
        assert_eq!(overloaded([2, 2]), Some(ExitStatus::Inconclusive));
        assert_eq!(overloaded([6, 6]), Some(ExitStatus::Invalid));
        assert_eq!([[0, 0], [4, 0]].map(overloaded), [None; 2]);
        let lost = ExitStatus::RecordsLostOrRepeated;
        assert_eq!(ending([1, 0], lost), Some(lost));
    }
}
