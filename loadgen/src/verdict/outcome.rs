//! Classifies a run, so that a cluster that cannot keep up differs from a broken measurement.
//!
//! Both have exit code 4 and reasons in `invalid`, because scripts rely on that. The outcome is a
//! function of the other fields of a result, so results of earlier releases have one too.

use crate::exit::ExitStatus;
use crate::verdict::reason::{Cause, Reason};
use crate::verdict::result::{Outcome, RunResult, ThrottleFound};

/// A quota counts as the limit if its throttle times add up to this fraction of the measurement.
const THROTTLED_MIN: f64 = 0.05;

impl RunResult {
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
        } else if self.cluster_fell_behind() {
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
