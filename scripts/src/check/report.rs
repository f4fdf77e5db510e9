//! The summary of a check: the time of each step, the failures, and everything that was skipped.

use crate::check::jobs::{Finished, Status};
use crate::support::isolation;
use crate::support::steps::Done;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The failure of a part that checked nothing repeats at most this many reasons.
const REASONS_SHOWN: usize = 10;

/// The name of each step, and its time budget in seconds.
pub(crate) type Budgets = &'static [(&'static str, u64)];

/// Collects results while a check runs.
pub(crate) struct Report {
    started: Instant,
    steps: Vec<(String, Duration, bool)>,
    /// The seconds that a step may take before the summary names it.
    budgets: Budgets,
    passed: usize,
    /// The jobs that passed but skipped some of their work.
    partly_passed: usize,
    failures: Vec<String>,
    skipped: Vec<String>,
    parts: BTreeMap<String, PartResult>,
}

/// What the steps of one part of the long check have done.
#[derive(Default)]
struct PartResult {
    /// Whether anything has passed or failed.
    has_checked: bool,
    skipped: Vec<String>,
}

impl Report {
    fn new(budgets: Budgets) -> Self {
        let started = Instant::now();
        Self {
            started,
            budgets,
            steps: Vec::new(),
            passed: 0,
            partly_passed: 0,
            parts: BTreeMap::new(),
            failures: Vec::new(),
            skipped: Vec::new(),
        }
    }

    /// Creates the report of a check. Its first step is the time already spent on installing tools.
    /// If the check could not get its own network namespace, network isolation is listed as
    /// skipped.
    pub(crate) fn of_check(budgets: Budgets) -> Self {
        let (mut report, elapsed) = (Self::new(budgets), isolation::install_time());
        report.started -= elapsed;
        report.steps.push(("tools".to_owned(), elapsed, true));
        report.skipped.extend(isolation::denial().map(|why| format!("network isolation: {why}")));
        report
    }

    /// Runs and times a step. Returns its value, or `None` after recording its error.
    pub(crate) fn step<T>(
        &mut self,
        name: &str,
        body: impl FnOnce(&mut Self) -> Result<T, String>,
    ) -> Option<T> {
        println!("==> {name}");
        let (started, failures) = (Instant::now(), self.failures.len());
        let result = body(self).map_err(|error| self.failures.push(format!("{name}: {error}")));
        self.steps.push((name.to_owned(), started.elapsed(), self.failures.len() == failures));
        println!("    {name}: {:.1} s", started.elapsed().as_secs_f64());
        result.ok()
    }

    /// Runs `body`, and attributes what it records to `part`.
    pub(crate) fn in_part(&mut self, part: &str, body: impl FnOnce(&mut Self)) {
        let results = |report: &Self| report.passed + report.partly_passed + report.failures.len();
        let (before, skips) = (results(self), self.skipped.len());
        body(self);
        let has_checked = results(self) > before;
        let part = self.parts.entry(part.to_owned()).or_default();
        part.has_checked |= has_checked;
        part.skipped.extend_from_slice(&self.skipped[skips..]);
    }

    /// Lists each part that has checked nothing: as a failure in CI, and otherwise as a skip.
    pub(crate) fn record_unchecked_parts(&mut self, is_ci: bool) {
        for (name, part) in self.parts.iter().filter(|(_, part)| !part.has_checked) {
            let text = format!("the part {name} checked nothing");
            if !is_ci {
                self.skipped.push(text);
                continue;
            }
            let shown = part.skipped.iter().take(REASONS_SHOWN).map(|why| format!("\n    {why}"));
            let reasons = match part.skipped.len() {
                0 => " it has no test".to_owned(),
                _ => shown.collect(),
            };
            self.failures.push(format!("{text}:{reasons}"));
        }
    }

    /// Records a step that ran beside another one.
    pub(crate) fn background_step(&mut self, name: &str, elapsed: Duration, jobs: Vec<Finished>) {
        let failures = self.failures.len();
        self.record(jobs);
        self.steps.push((name.to_owned(), elapsed, self.failures.len() == failures));
    }

    /// Returns the time budget of a step, or `None` if this check has no budgets. Panics if the
    /// check has budgets but none for this step.
    fn budget(&self, step: &str) -> Option<Duration> {
        let budget = self.budgets.iter().find(|(name, _)| *name == step);
        assert!(budget.is_some() || self.budgets.is_empty(), "the step {step:?} has a budget");
        budget.map(|(_, seconds)| Duration::from_secs(*seconds))
    }

    /// Records the results of jobs. A job that skipped any part does not count as passed.
    pub(crate) fn record(&mut self, jobs: Vec<Finished>) {
        for job in jobs {
            let skips = job.skips();
            if let Some(why) = job.status.failure() {
                let (name, tail, repeat) = (&job.name, job.tail(), &job.repeat);
                self.failures.push(format!("{name}: {why}\n{tail}\nrepeat: {repeat}"));
            }
            match job.status {
                Status::Passed if skips.is_empty() => self.passed += 1,
                Status::Passed => self.partly_passed += 1,
                Status::Unavailable | Status::Failed(_) | Status::Hung(_) => {}
            }
            skips.iter().for_each(|reason| self.skip(format!("{}: {reason}", job.name)));
        }
    }

    /// Records checks that passed without being jobs.
    pub(crate) fn pass(&mut self, count: usize) {
        self.passed += count;
    }

    /// Records something that this run did not check, with the reason.
    pub(crate) fn skip(&mut self, what: String) {
        self.skipped.push(what);
    }

    pub(crate) fn has_failures(&self) -> bool {
        !self.failures.is_empty()
    }

    /// Prints the summary.
    pub(crate) fn finish(self) -> Done {
        print!("{}", self.summary());
        match self.failures.len() {
            0 => Ok(()),
            count => Err(format!("the check failed; {count} failures are listed above")),
        }
    }

    fn summary(&self) -> String {
        let mut text = String::new();
        for failure in &self.failures {
            text += &format!("\nFAILED {failure}\n");
        }
        text += "\nTime of each step:\n";
        let (total, mut slow) = (("total".to_owned(), self.started.elapsed(), true), String::new());
        for (name, elapsed, is_fine) in self.steps.iter().chain([&total]) {
            let mark = if *is_fine { "" } else { " (FAILED)" };
            let (seconds, budget) = (elapsed.as_secs_f64(), self.budget(name));
            let of =
                budget.map_or_else(String::new, |budget| format!(" of {:>4} s", budget.as_secs()));
            text += &format!("{seconds:>8.1} s{of}  {name}{mark}\n");
            if let Some(budget) = budget.filter(|budget| elapsed > budget) {
                let budget = budget.as_secs();
                slow += &format!("Over its budget: {name} took {seconds:.1} s of {budget} s.\n");
            }
        }
        text += &format!("\n{slow}");
        text += if self.skipped.is_empty() { "Nothing was ignored.\n" } else { "Ignored:\n" };
        for skipped in &self.skipped {
            text += &format!("    {skipped}\n");
        }
        let (passed, failed, skipped) = (self.passed, self.failures.len(), self.skipped.len());
        text + &format!("\n{passed} passed, {failed} failed, {skipped} skipped\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(name: &str, status: Status, output: &str) -> Finished {
        let (name, output) = (name.to_owned(), output.to_owned());
        let (log, repeat) = ("log".into(), "again".to_owned());
        Finished { name, status, elapsed: Duration::ZERO, output, log, repeat }
    }

    fn report_of_parts(is_ci: bool) -> Report {
        let mut report = Report::new(&[]);
        for (part, jobs) in [
            ("audit", vec![job("audit", Status::Passed, "skipped: advisories")]),
            ("audit", Vec::new()),
            ("kubernetes", vec![job("chart", Status::Unavailable, "skipped: no root")]),
            ("kubernetes", vec![job("upgrade", Status::Unavailable, "skipped: no helm")]),
            ("timing", Vec::new()),
        ] {
            report.in_part(part, |report| report.record(jobs));
        }
        report.record_unchecked_parts(is_ci);
        report
    }

    #[test]
    fn part_that_checked_nothing_fails_in_ci_and_is_a_skip_elsewhere() {
        let kubernetes = "the part kubernetes checked nothing:\n    chart: no root\n    \
                          upgrade: no helm";
        let timing = "the part timing checked nothing: it has no test";
        assert_eq!(report_of_parts(true).failures, [kubernetes, timing]);
        let local = report_of_parts(false);
        assert!(local.summary().contains("    the part kubernetes checked nothing\n"));
        assert!(local.finish().is_ok());
    }

    #[test]
    fn hung_job_fails_the_check() {
        let mut report = Report::new(&[]);
        report.record(vec![job("loop", Status::Hung(Duration::from_secs(9)), "")]);
        assert!(report.summary().contains("FAILED loop: hung, and was killed after 9 s"));
        assert!(report.finish().is_err());
    }

    #[test]
    fn a_skipped_test_is_listed_and_does_not_count_as_passed() {
        let mut report = Report::new(&[]);
        report.record(vec![
            job("plain", Status::Passed, "ok"),
            job("xfs", Status::Unavailable, "test xfs ... skipped: mkfs.xfs is missing\nok"),
        ]);
        let summary = report.summary();
        assert!(summary.contains("xfs: mkfs.xfs is missing"), "{summary}");
        assert!(summary.ends_with("\n1 passed, 0 failed, 1 skipped\n"), "{summary}");
        assert!(report.finish().is_ok());
    }

    #[test]
    fn a_failed_job_fails_its_step_and_the_check() {
        let mut report = Report::new(&[]);
        report.step("tests", |report| {
            report.record(vec![job("bad", Status::Failed("exit 101".to_owned()), "left != right")]);
            Ok(())
        });
        let summary = report.summary();
        assert!(
            summary.contains("left != right\nfull output: log\nrepeat: again")
                && summary.contains("tests (FAILED)")
        );
        assert!(report.finish().is_err());
    }

    #[test]
    fn step_over_its_budget_is_named_but_does_not_fail_the_check() {
        let mut report = Report::new(&[("slow", 5), ("fast", 5), ("total", u64::MAX)]);
        report.background_step("slow", Duration::from_secs(6), Vec::new());
        report.background_step("fast", Duration::from_secs(5), Vec::new());
        let summary = report.summary();
        let named: Vec<&str> = summary.lines().filter(|line| line.starts_with("Over")).collect();
        assert_eq!(named, ["Over its budget: slow took 6.0 s of 5 s."]);
        assert!(report.finish().is_ok());
    }
}
