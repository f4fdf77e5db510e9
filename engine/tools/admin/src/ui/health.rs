//! Puts the checks of `weir cluster health`, and the gaps of the last sample, into sentences.

use super::state::Console;
use crate::cluster::check::{Check, Outcome};
use std::cmp::Reverse;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    /// Clients still work, with less redundancy or space, or something is unknown.
    Warning,
    /// The console has no current sample.
    Unknown,
    /// Some requests of clients fail.
    Critical,
}

impl Severity {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Unknown => "unknown",
            Self::Critical => "critical",
        }
    }
}

/// One reason why the console does not call the cluster healthy.
pub(super) struct Problem {
    pub(super) severity: Severity,
    /// The name of the health check that found it.
    pub(super) check: Option<&'static str>,
    pub(super) text: String,
}

fn of_check(check: &Check) -> Option<Problem> {
    let (severity, predicate) = match check.outcome {
        Outcome::Ok | Outcome::Skipped => return None,
        Outcome::Unknown => (Severity::Warning, "is incomplete"),
        Outcome::Warning => (Severity::Warning, "warns"),
        Outcome::Blocked | Outcome::Degraded => (Severity::Warning, "fails"),
        Outcome::Critical => (Severity::Critical, "fails"),
    };
    let text = format!("The check {} {predicate}: {}.", check.name, check.detail());
    Some(Problem { severity, check: Some(check.name), text })
}

/// The problems, with the critical ones first.
pub(super) fn problems(console: &Console) -> Vec<Problem> {
    let problem = |severity, text| Problem { severity, check: None, text };
    if let Some(why) = &*console.error.borrow() {
        return vec![problem(Severity::Critical, format!("The cluster is unreachable: {why}."))];
    }
    let Some(snapshot) = console.snapshot.borrow().clone() else {
        return vec![problem(Severity::Unknown, "The cluster has not responded yet.".to_owned())];
    };
    if console.is_outdated() {
        let overdue = "The next sample is overdue, so the current state is unknown.";
        return vec![problem(Severity::Unknown, overdue.to_owned())];
    }
    let mut problems = Vec::from_iter(snapshot.checks.iter().filter_map(of_check));
    let unknown = snapshot.health_error.iter();
    problems.extend(
        unknown.map(|why| problem(Severity::Critical, format!("The health checks failed: {why}."))),
    );
    problems.extend(snapshot.warnings.iter().map(|text| problem(Severity::Warning, text.clone())));
    problems.sort_by_key(|problem| Reverse(problem.severity));
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ui::snapshot::Snapshot;
    use client::Settings;
    use runtime::clock;
    use std::rc::Rc;
    use std::time::Duration;

    #[test]
    fn only_a_current_sample_whose_checks_pass_or_do_not_apply_has_no_problem() {
        let worst = |outcome, age_ms: i64| {
            let (finding, interval) = (String::new(), Duration::from_secs(600));
            let checks = vec![Check { name: "new", outcome, affected: 0, finding, remedy: None }];
            let (time_ms, taken_at) = (clock::unix_ms() - age_ms, clock::now());
            let sample = Snapshot { checks, time_ms, taken_at, ..Snapshot::default() };
            let console = Console::new(String::new(), Settings::default(), interval, Vec::new());
            console.snapshot.replace(Some(Rc::new(sample)));
            problems(&console).first().map(|problem| problem.severity)
        };
        assert_eq!([worst(Outcome::Ok, 600_000), worst(Outcome::Skipped, 0)], [None; 2]);
        assert_eq!(worst(Outcome::Ok, 3_600_000), Some(Severity::Unknown));
        assert_eq!(worst(Outcome::Unknown, 0), Some(Severity::Warning));
        assert_eq!(worst(Outcome::Critical, 0), Some(Severity::Critical));
    }
}
