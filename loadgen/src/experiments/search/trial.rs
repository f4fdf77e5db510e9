//! One trial of a search, and the decision whether it passed.

use crate::verdict::reason::Cause;
use crate::verdict::result::RunResult;

/// The fraction of the schedule that a trial must achieve for its rate to count as reached.
const RATE_MET: f64 = 0.99;

/// The outcome of a trial at one rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub(crate) enum TrialOutcome {
    Pass,
    Fail,
    /// The trial says nothing about the cluster: the generator could not offer the rate, or the
    /// measurement was disturbed.
    Invalid,
    /// There were too few records to evaluate the objective, so a retry would not help.
    TooFew,
}

/// One run of the search at a fixed rate.
#[derive(Clone, Debug, serde::Serialize)]
pub(super) struct Trial {
    pub(super) number: usize,
    pub(super) phase: &'static str,
    pub(super) rate: f64,
    pub(super) said: TrialOutcome,
    pub(super) why: String,
    pub(super) achieved_per_s: f64,
    pub(super) produce_p99_ms: Option<f64>,
    pub(super) end_to_end_p99_ms: Option<f64>,
    pub(super) max_lag_records: Option<i64>,
    pub(super) broker_cpu_s_per_million_records: Option<f64>,
}

/// Decides whether a run met its objectives, and returns the reason if it did not.
pub(crate) fn evaluate_trial(result: &RunResult) -> (TrialOutcome, String) {
    let verified = &result.verification;
    if verified.lost + verified.duplicated + verified.out_of_order + verified.damaged > 0
        || result.has_failed_verification()
    {
        return (TrialOutcome::Fail, "records lost, duplicated, reordered or corrupt".to_owned());
    }
    let with_outcome = |name: &str| result.objectives.iter().find(|one| one.outcome == name);
    let missed = with_outcome("FAIL").or_else(|| with_outcome("INCONCLUSIVE"));
    let growing = result.lag.groups.iter().find(|group| group.trend == "growing");
    let is_lag_known = result.lag.groups.iter().all(|group| group.trend != "unknown");
    let own = result.bottleneck.as_deref() == Some("generator");
    // Generator delay only increases latencies, so a trial that passes with the delay would also
    // pass without it.
    let is_complete = result.throughput.schedule_met >= RATE_MET && result.failed_records == 0;
    let has_kept_up = is_lag_known && growing.is_none() && result.lag.drain_s.is_some();
    if own && missed.is_none() && is_complete && has_kept_up {
        return (TrialOutcome::Pass, "passed despite generator delay".to_owned());
    }
    if own {
        let details = result.reason(Cause::OwnLimit).map_or("", |reason| &reason.details);
        return (TrialOutcome::Invalid, format!("{}{details}", Cause::OwnLimit));
    }
    if let Some(why) = result.invalid.first() {
        let reported = if !is_complete || growing.is_some() || result.is_result() {
            TrialOutcome::Fail
        } else {
            TrialOutcome::Invalid
        };
        return (reported, why.to_string());
    }
    if let Some(group) = growing {
        return (TrialOutcome::Fail, format!("the lag of group {} grew", group.group));
    }
    if let Some(missed) = missed {
        if missed.outcome == "INCONCLUSIVE" && missed.found.is_some() {
            let why = format!("{}: possibly missed because of generator delay", missed.objective);
            return (TrialOutcome::Invalid, why);
        }
        if missed.outcome == "INCONCLUSIVE" {
            let why = format!(
                "{} is inconclusive: there were too few records in {:.1} s; raise --duration or \
                 --from, or use a lower percentile",
                missed.objective, result.measured_s
            );
            return (TrialOutcome::TooFew, why);
        }
        let found = missed.found.map_or("nothing".to_owned(), |value| format!("{value:.3}"));
        return (
            TrialOutcome::Fail,
            format!("{}: {} (found {found})", missed.objective, missed.outcome),
        );
    }
    match is_lag_known {
        false => (TrialOutcome::Invalid, "the lag is unknown".to_owned()),
        true => (TrialOutcome::Pass, String::new()),
    }
}
