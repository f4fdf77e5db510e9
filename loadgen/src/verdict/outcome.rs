//! Classifies a run, so that a cluster that cannot keep up differs from a broken measurement.
//!
//! Both have exit code 4 and reasons in `invalid`, because scripts rely on that. The outcome is a
//! function of the other fields of a result, so results of earlier releases have one too.

use crate::exit::ExitStatus;
use crate::verdict::not_verified::NotVerified;
use crate::verdict::reason::{Cause, Reason};
use crate::verdict::result::{Outcome, RunResult, ThrottleFound};
use crate::verdict::watched_group::LagTrend;

/// A quota counts as the limit if its throttle times add up to this fraction of the measurement.
const THROTTLED_MIN: f64 = 0.05;

/// What keeps a valid run that met its objectives from passing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reservation {
    /// Records may be lost. This comes first, so that no lesser failure hides it.
    NotVerified,
    /// The consumers' simulated processing time was too long for the rate.
    SlowConsumers,
    WatchedGroupBehind,
    WatchedGroupUnknown,
}

impl RunResult {
    /// The first reservation that applies. An objective on a lag states how much of it is
    /// acceptable, and so replaces the rule that it must not grow.
    fn reservation(&self) -> Option<Reservation> {
        let limits = |lag: &str| self.objectives.iter().any(|one| one.objective.starts_with(lag));
        let watched = self.watched_group.as_ref().filter(|_| !limits("group.lag."));
        let watched = watched.map(|group| group.trend);
        let is_unverified = !self.lag.groups.is_empty() && !self.verification.complete;
        let all = [
            (Reservation::NotVerified, is_unverified),
            (Reservation::SlowConsumers, self.has_unexplained_lag() && !limits("lag.")),
            (Reservation::WatchedGroupBehind, watched == Some(LagTrend::Growing)),
            (Reservation::WatchedGroupUnknown, watched == Some(LagTrend::Unknown)),
        ];
        all.into_iter().find_map(|(reservation, applies)| applies.then_some(reservation))
    }

    /// Whether a lag grew at a set rate, although no option paused or scaled its group.
    fn has_unexplained_lag(&self) -> bool {
        let is_paused = self.backlog.is_some()
            || self.cold_reads.is_some()
            || self.option("scale-consumers") == "true";
        let late = self.option("late-groups").parse().unwrap_or(0);
        let mut punctual = self.lag.groups.iter().rev().skip(late);
        self.open_loop && !is_paused && punctual.any(|group| group.is_growing())
    }

    /// Takes the pass from a run that has a reservation. A stored result is judged in the same way,
    /// so that no page shows a pass without proof.
    pub(crate) fn apply_reservation(&mut self) {
        use ExitStatus::{Inconclusive, Invalid, Success};
        let status = match (ExitStatus::from_code(self.exit_code), self.reservation()) {
            (
                Success | Inconclusive,
                Some(Reservation::SlowConsumers | Reservation::WatchedGroupBehind),
            ) => Invalid,
            (Success, Some(_)) => Inconclusive,
            _ => return,
        };
        (self.exit_code, self.verdict) = (status as i32, status.verdict().to_owned());
        self.outcome = Some(self.outcome());
    }

    /// The verdict as reports word it. Unlike the field `verdict`, it names an overload, a quota
    /// and the evidence that is missing.
    pub(crate) fn headline(&self) -> &str {
        match (self.outcome(), self.reservation()) {
            (Outcome::Overloaded, _) if self.cluster_fell_behind() => "THE CLUSTER DID NOT KEEP UP",
            (Outcome::Overloaded, Some(Reservation::WatchedGroupBehind)) => {
                "THE WATCHED GROUP DID NOT KEEP UP"
            }
            (Outcome::Overloaded, _) => "THE CONSUMERS DID NOT KEEP UP",
            (Outcome::Throttled, _) if self.exit_code == 0 => {
                "fine, at the rate that a quota allows"
            }
            (Outcome::Throttled, _) => "A QUOTA LIMITED THE RUN",
            (Outcome::VerificationFailed, _) => "RECORDS LOST, DUPLICATED, REORDERED OR CORRUPT",
            (Outcome::Inconclusive, Some(Reservation::NotVerified)) => {
                "INCONCLUSIVE: RECORDS MAY BE LOST"
            }
            (Outcome::Inconclusive, Some(Reservation::WatchedGroupUnknown)) => {
                "INCONCLUSIVE: THE TREND OF THE WATCHED GROUP IS UNKNOWN"
            }
            (Outcome::Inconclusive, _) => "INCONCLUSIVE: AN OBJECTIVE CANNOT BE EVALUATED",
            _ => &self.verdict,
        }
    }

    pub(crate) fn outcome(&self) -> Outcome {
        match ExitStatus::from_code(self.exit_code) {
            ExitStatus::Success if !self.open_loop && self.is_limited_by(self.throttle.produce) => {
                Outcome::Throttled
            }
            ExitStatus::Success => Outcome::Passed,
            ExitStatus::ObjectiveMissed | ExitStatus::Regression => Outcome::ObjectiveMissed,
            ExitStatus::Inconclusive => Outcome::Inconclusive,
            ExitStatus::RecordsLostOrRepeated => Outcome::VerificationFailed,
            ExitStatus::Invalid | ExitStatus::BadUsage => self.outcome_of_exit_code_4(),
            ExitStatus::Unreachable => Outcome::Unreachable,
            ExitStatus::OwnFailure => Outcome::LoadgenFailed,
            ExitStatus::Interrupted => Outcome::Interrupted,
        }
    }

    fn outcome_of_exit_code_4(&self) -> Outcome {
        if self.measurement_errors().next().is_some() {
            Outcome::Invalid
        } else if self.is_limited_by_quota() {
            Outcome::Throttled
        } else if self.cluster_fell_behind()
            || self.invalid.is_empty() && self.reservation().is_some()
        {
            Outcome::Overloaded
        } else {
            Outcome::Invalid
        }
    }

    /// Whether the run's figures are a valid measurement of the cluster. This includes runs in
    /// which the cluster was overloaded or lost records.
    pub(crate) fn is_result(&self) -> bool {
        use Outcome::{Interrupted, Invalid, LoadgenFailed, Unreachable};
        !matches!(self.outcome(), Invalid | Unreachable | LoadgenFailed | Interrupted)
    }

    pub(crate) fn has_failed_verification(&self) -> bool {
        self.outcome() == Outcome::VerificationFailed
    }

    /// Whether records are gone, and no known setting of their topic explains that.
    pub(crate) fn may_have_lost_records(&self) -> bool {
        self.verification.not_verified.contains_key(&NotVerified::Unexplained)
    }

    /// Whether the cluster acknowledged less than the scheduled rate, or delivered less than it
    /// acknowledged, while loadgen kept its schedule.
    pub(crate) fn cluster_fell_behind(&self) -> bool {
        self.bottleneck.as_deref() == Some("cluster")
    }

    /// Whether the cluster kept up with the producers, but not with the consumers.
    pub(crate) fn only_consumers_fell_behind(&self) -> bool {
        let has = |cause| self.reason(cause).is_some();
        self.cluster_fell_behind()
            && has(Cause::ConsumersBehind)
            && !has(Cause::RateNotReached)
            && !has(Cause::RecordsFailed)
    }

    /// Whether throttling explains why producers or consumers were not faster.
    pub(crate) fn is_limited_by_quota(&self) -> bool {
        if self.only_consumers_fell_behind() {
            return self.is_limited_by(self.throttle.fetch);
        }
        let producers_were_limited = self.cluster_fell_behind() || !self.open_loop;
        producers_were_limited && self.is_limited_by(self.throttle.produce)
            || !self.cluster_fell_behind() && self.consumers_were_throttled_to_the_end()
    }

    /// Whether a quota delayed producers or consumers enough to explain a missed objective.
    pub(crate) fn was_throttled(&self) -> bool {
        self.is_limited_by(self.throttle.produce) || self.is_limited_by(self.throttle.fetch)
    }

    fn consumers_were_throttled_to_the_end(&self) -> bool {
        self.lag.drain_s.is_none() && self.is_limited_by(self.throttle.fetch)
    }

    fn is_limited_by(&self, throttle: ThrottleFound) -> bool {
        throttle.responses > 0 && throttle.total_ms as f64 >= self.measured_s * 1e3 * THROTTLED_MIN
    }

    /// The first reason in `invalid` that has this cause.
    pub(crate) fn reason(&self, cause: Cause) -> Option<&Reason> {
        self.invalid.iter().find(|reason| reason.cause == cause)
    }

    /// The reasons in `invalid` that neither a slow cluster nor a quota explains.
    pub(crate) fn measurement_errors(&self) -> impl Iterator<Item = &Reason> {
        self.invalid.iter().filter(|reason| {
            let is_overload = self.cluster_fell_behind() && reason.cause.follows_from_overload();
            let is_quota =
                reason.cause == Cause::NotDrained && self.consumers_were_throttled_to_the_end();
            !is_overload && !is_quota
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::result::Objective;

    const THROTTLED: ThrottleFound = ThrottleFound { responses: 9, total_ms: 4000, max_ms: 600 };

    fn invalid(bottleneck: Option<&str>, causes: &[Cause]) -> RunResult {
        RunResult {
            exit_code: ExitStatus::Invalid as i32,
            bottleneck: bottleneck.map(str::to_owned),
            invalid: causes.iter().map(|cause| cause.with(": details")).collect(),
            ..RunResult::example()
        }
    }

    #[test]
    fn slow_cluster_has_the_outcome_overloaded_unless_the_measurement_is_also_invalid() {
        let symptoms = [Cause::RateNotReached, Cause::NoSteadyState, Cause::NotDrained];
        assert_eq!(invalid(Some("cluster"), &symptoms).outcome(), Outcome::Overloaded);
        assert_eq!(invalid(Some("generator"), &symptoms).outcome(), Outcome::Invalid);
        assert_eq!(invalid(None, &[Cause::NoSteadyState]).outcome(), Outcome::Invalid);
        let broken = invalid(Some("cluster"), &[Cause::RateNotReached, Cause::Other]);
        assert_eq!((broken.outcome(), broken.measurement_errors().count()), (Outcome::Invalid, 1));
    }

    #[test]
    fn growing_lag_fails_a_run_unless_an_option_pauses_the_group_or_an_objective_allows_it() {
        let headline = |change: fn(&mut RunResult)| {
            let mut run = RunResult::example();
            run.lag.groups[0].trend = "growing".to_owned();
            change(&mut run);
            run.apply_reservation();
            (run.exit_code, run.headline().to_owned())
        };
        assert_eq!(headline(|_| {}), (4, "THE CONSUMERS DID NOT KEEP UP".to_owned()));
        let explained: [fn(&mut RunResult); 4] = [
            |run| run.open_loop = false,
            |run| run.backlog = Some(Default::default()),
            |run| drop(run.options.insert("late-groups".into(), 1.into())),
            |run| run.objectives.push(objective("lag.max<1G")),
        ];
        assert_eq!(explained.map(|change| headline(change).0), [0; 4]);
    }

    fn objective(text: &str) -> Objective {
        Objective { objective: text.to_owned(), found: Some(0.0), outcome: "PASS".to_owned() }
    }

    #[test]
    fn run_with_a_watched_group_passes_only_if_the_group_is_known_to_keep_up() {
        use LagTrend::{Draining, Growing, Stable, Unknown};
        let exit_codes = |objectives: &[Objective]| {
            [Stable, Draining, Growing, Unknown].map(|trend| {
                let mut run = RunResult { objectives: objectives.to_vec(), ..RunResult::example() };
                run.watched_group.get_or_insert_default().trend = trend;
                run.apply_reservation();
                run.exit_code
            })
        };
        assert_eq!(exit_codes(&[]), [0, 0, 4, 7]);
        assert_eq!(exit_codes(&[objective("group.lag.end==0")]), [0; 4]);
    }

    #[test]
    fn text_that_looks_like_a_reason_does_not_change_the_outcome() {
        let mut result = invalid(Some("cluster"), &[]);
        result.invalid = vec![Cause::Other.with("records failed: 1 of 2")];
        assert_eq!(result.outcome(), Outcome::Invalid);
        result.invalid = vec![Cause::RecordsFailed.with(": the generator was the bottleneck")];
        assert_eq!(result.outcome(), Outcome::Overloaded);
        crate::redaction::register(&["--sasl-password=records failed".into()]);
        assert_eq!(result.redacted().outcome(), Outcome::Overloaded);
    }

    #[test]
    fn stored_result_keeps_its_messages_and_its_outcome() {
        let stored = [
            ("the rate was not reached: 50.0 % of the scheduled records", Outcome::Overloaded),
            ("no steady state: 9 warm-up records were pending", Outcome::Overloaded),
            ("consumers did not catch up within --drain-timeout", Outcome::Overloaded),
            ("no record was sent during the measurement", Outcome::Overloaded),
            ("records failed: 1 of 2", Outcome::Overloaded),
            ("the generator was the bottleneck: a thread was late", Outcome::Invalid),
            ("fault exec@1s=echo records failed: no steady state", Outcome::Invalid),
        ];
        for (message, outcome) in stored {
            let mut json = serde_json::to_value(invalid(Some("cluster"), &[])).unwrap();
            json["invalid"] = serde_json::json!([message]);
            let result: RunResult = serde_json::from_value(json.clone()).unwrap();
            assert_eq!(result.outcome(), outcome, "{message}");
            assert_eq!(serde_json::to_value(result).unwrap()["invalid"], json["invalid"]);
        }
    }

    #[test]
    fn a_quota_is_the_limit_only_if_it_throttled_the_side_that_fell_behind() {
        let mut result = invalid(Some("cluster"), &[Cause::RateNotReached]);
        result.throttle.produce = ThrottleFound { responses: 1, total_ms: 3, max_ms: 3 };
        result.throttle.fetch = THROTTLED;
        assert_eq!(result.outcome(), Outcome::Overloaded);
        result.throttle.produce = THROTTLED;
        assert_eq!(result.outcome(), Outcome::Throttled);

        let mut result = invalid(None, &[Cause::NotDrained]);
        result.lag.drain_s = None;
        assert_eq!(result.outcome(), Outcome::Invalid);
        result.throttle.fetch = THROTTLED;
        assert_eq!(result.outcome(), Outcome::Throttled);

        let mut result = RunResult::example();
        result.throttle.produce = THROTTLED;
        assert_eq!(result.outcome(), Outcome::Passed, "the scheduled rate was reached");
        result.open_loop = false;
        assert_eq!(result.outcome(), Outcome::Throttled);
    }
}
