//! What a summary must repeat from a run's own report: short labels, and the sentences behind them.

use crate::report::summary;
use crate::verdict::result::{Outcome, RunResult};
use crate::verdict::watched_group::LagTrend;

/// A reason to read a run's figures with care, from the most to the least severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Caveat {
    VerificationFailed,
    Invalid,
    Overloaded,
    ConsumersFellBehind,
    WatchedGroupFellBehind,
    WatchedGroupUnknown,
    Throttled,
    ObjectiveMissed,
    ObjectiveUnknown,
    LimitedByLoadgen,
    NotVerified,
    /// With acks=0, the throughput and the produce latency describe only the sending.
    NotAcknowledged,
}

impl Caveat {
    pub(crate) fn all_of(run: &RunResult) -> Vec<Self> {
        let has_objective = |outcome: &str| run.objectives.iter().any(|one| one.outcome == outcome);
        let is_overloaded = run.outcome() == Outcome::Overloaded && run.cluster_fell_behind();
        let watched = run.watched_group.as_ref().map(|group| group.trend);
        let is_verified = run.verification.complete && run.verification.not_verified.is_empty();
        let all = [
            (Self::VerificationFailed, run.has_failed_verification()),
            (Self::Invalid, !run.is_result()),
            (Self::Overloaded, is_overloaded && !run.only_consumers_fell_behind()),
            (Self::ConsumersFellBehind, run.has_growing_lag()),
            (Self::WatchedGroupFellBehind, watched == Some(LagTrend::Growing)),
            (Self::WatchedGroupUnknown, watched == Some(LagTrend::Unknown)),
            (Self::Throttled, run.was_throttled()),
            (Self::ObjectiveMissed, has_objective("FAIL")),
            (Self::ObjectiveUnknown, has_objective("INCONCLUSIVE")),
            (Self::LimitedByLoadgen, run.own_limit.is_some()),
            (Self::NotVerified, run.lag.groups.is_empty() || !is_verified),
            (Self::NotAcknowledged, run.option("acks") == "0"),
        ];
        all.into_iter().filter_map(|(caveat, applies)| applies.then_some(caveat)).collect()
    }

    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::VerificationFailed => "failed verification",
            Self::Invalid => "invalid",
            Self::Overloaded => "overloaded",
            Self::ConsumersFellBehind => "consumers fell behind",
            Self::WatchedGroupFellBehind => "watched group fell behind",
            Self::WatchedGroupUnknown => "trend of the watched group is unknown",
            Self::Throttled => "throttled by a quota",
            Self::ObjectiveMissed => "objective missed",
            Self::ObjectiveUnknown => "objective not evaluated",
            Self::LimitedByLoadgen => "limited by loadgen",
            Self::NotVerified => "not verified",
            Self::NotAcknowledged => "sent without acknowledgements",
        }
    }

    /// Whether the run did not carry its load as requested.
    pub(crate) fn is_failure(self) -> bool {
        self <= Self::ObjectiveMissed
    }
}

/// A run's verdict, followed by the labels of the caveats that the verdict does not name.
pub(crate) fn verdict(run: &RunResult) -> String {
    let verdict = run.headline();
    let mut labels: Vec<_> = Caveat::all_of(run).into_iter().map(Caveat::label).collect();
    labels.retain(|label| !verdict.to_lowercase().contains(label));
    if labels.is_empty() {
        verdict.to_owned()
    } else {
        format!("{verdict} ({})", labels.join(", "))
    }
}

/// The findings, the unmet objectives and the notes of a run's own report.
pub(crate) fn notes(run: &RunResult) -> Vec<String> {
    let findings = summary::findings(run).into_iter().map(|finding| finding.text);
    let unmet = run.objectives.iter().filter(|one| one.outcome != "PASS");
    let first: Vec<String> = findings.chain(unmet.map(summary::objective_line)).collect();
    let notes = run.notes.iter().filter(|note| !first.contains(&format!("{note}.")));
    first.iter().chain(notes).cloned().collect()
}

/// The notes of several named runs. Notes that differ only in their numbers share one line, which
/// names all their runs and quotes the first.
pub(crate) fn grouped_notes(runs: &[(String, &RunResult)]) -> Vec<String> {
    let mut groups: Vec<(String, Vec<(&str, String)>)> = Vec::new();
    for (name, run) in runs {
        for note in notes(run) {
            // The marks in the tables already show which percentiles such a note lists.
            let start = note.split("(<=)").next().unwrap_or_default();
            let words: String = start.chars().filter(|letter| letter.is_alphabetic()).collect();
            let joins = |(known, group): &&mut (String, Vec<(&str, String)>)| {
                *known == words && group.iter().all(|(other, _)| other != name)
            };
            match groups.iter_mut().find(joins) {
                Some((_, group)) => group.push((name, note)),
                None => groups.push((words, vec![(name, note)])),
            }
        }
    }
    let line = |(_, group): &(String, Vec<(&str, String)>)| {
        let (first, note) = &group[0];
        let names: Vec<&str> = group.iter().map(|(name, _)| *name).collect();
        match (group.len() == runs.len(), group.iter().all(|(_, other)| other == note)) {
            (true, true) => format!("Every run: {note}"),
            (false, true) => format!("{}: {note}", names.join(", ")),
            (true, false) => format!("{first}: {note} (Every other run has a similar note.)"),
            (false, false) => format!("{first}: {note} (Similar: {}.)", names[1..].join(", ")),
        }
    };
    groups.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_keeps_up_only_if_its_watched_group_does() {
        let mut run = RunResult::example();
        let fails = [LagTrend::Stable, LagTrend::Growing, LagTrend::Unknown].map(|trend| {
            run.watched_group.get_or_insert_default().trend = trend;
            Caveat::all_of(&run).into_iter().any(Caveat::is_failure)
        });
        assert_eq!(fails, [false, true, true]);
    }

    #[test]
    fn verdict_of_a_passed_run_names_throttling_and_missing_verification() {
        let mut run = RunResult::example();
        assert_eq!(verdict(&run), "fine");
        (run.throttle.fetch.responses, run.lag.groups) = (1, Vec::new());
        assert_eq!(verdict(&run), "fine (not verified)", "a brief throttle is only a note");
        run.throttle.fetch.total_ms = 4000;
        assert_eq!(verdict(&run), "fine (throttled by a quota, not verified)");
    }

    #[test]
    fn similar_notes_share_a_line_that_names_their_runs() {
        let run = |note: &str| RunResult {
            notes: vec!["loopback".to_owned(), note.to_owned()],
            ..RunResult::example()
        };
        let runs = [run("steal 3 %"), run("skew"), run("steal 12.5 %")];
        let named: Vec<_> = ["a", "b", "c"].map(str::to_owned).into_iter().zip(&runs).collect();
        assert_eq!(
            grouped_notes(&named),
            ["Every run: loopback", "a: steal 3 % (Similar: c.)", "b: skew"]
        );
    }
}
