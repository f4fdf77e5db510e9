//! The one verdict of a command: a pass, a failure or inconclusive.
//!
//! The exit code, the JUnit file, the JSON and the colour of the page all come from one `Verdict`,
//! and none of them decides anything itself.

use crate::exit::{ExitStatus, Failure};
use crate::redaction;
use crate::verdict::result::{Gate, Outcome, RunResult};
use serde_json::Value;
use std::fmt;

/// What a command has proved. `gate` is `Pass` exactly if `status` is `Success`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    status: ExitStatus,
    gate: Gate,
    reason: String,
}

impl Verdict {
    /// The verdict with this exit status. Exit code 4 stands for a broken measurement here.
    pub(crate) fn new(status: ExitStatus, reason: impl Into<String>) -> Self {
        use ExitStatus::{ObjectiveMissed, RecordsLostOrRepeated, Regression, Success};
        let gate = match status {
            Success => Gate::Pass,
            ObjectiveMissed | RecordsLostOrRepeated | Regression => Gate::Failure,
            _ => Gate::Inconclusive,
        };
        Self { status, gate, reason: reason.into() }
    }

    /// The failure with exit code 4: a sound measurement falls short of what it had to show.
    pub(crate) fn shortfall(reason: impl Into<String>) -> Self {
        Self { status: ExitStatus::Invalid, gate: Gate::Failure, reason: reason.into() }
    }

    pub(crate) fn interrupted() -> Self {
        Self::new(ExitStatus::Interrupted, "A signal interrupted the command.")
    }

    pub(crate) fn of_run(run: &RunResult) -> Self {
        match (ExitStatus::from_code(run.exit_code), run.outcome()) {
            (ExitStatus::Invalid, Outcome::Overloaded | Outcome::Throttled) => {
                Self::shortfall(run.headline())
            }
            (status, _) => Self::new(status, run.headline()),
        }
    }

    /// The verdict of a command that an error ended.
    pub(crate) fn of_error(error: &Failure) -> Self {
        Self::new(error.status, redaction::message(error.message.trim_end()))
    }

    /// The same verdict, with the name of its run in front of the reason.
    pub(crate) fn named(self, name: &str) -> Self {
        Self { reason: format!("{name}: {}", self.reason), ..self }
    }

    /// The first of the most severe verdicts, unless all are passes.
    pub(crate) fn worst(all: impl IntoIterator<Item = Self>) -> Option<Self> {
        all.into_iter().filter(|one| one.gate != Gate::Pass).min_by_key(Self::rank)
    }

    /// The place among the verdicts, from the most severe. A loss outranks every error, because a
    /// script must not retry it, and a proved failure outranks a doubt.
    fn rank(&self) -> u8 {
        match (self.status, self.gate) {
            (ExitStatus::Interrupted, _) => 0,
            (ExitStatus::RecordsLostOrRepeated, _) => 1,
            (ExitStatus::OwnFailure | ExitStatus::BadUsage, _) => 2,
            (ExitStatus::Unreachable, _) => 3,
            (ExitStatus::Regression, _) => 4,
            (ExitStatus::Invalid, Gate::Failure) => 5,
            (ExitStatus::ObjectiveMissed, _) => 6,
            (ExitStatus::Invalid, _) => 7,
            (ExitStatus::Inconclusive, _) => 8,
            (ExitStatus::Success, _) => 9,
        }
    }

    pub(crate) fn is_shortfall(&self) -> bool {
        (self.status, self.gate) == (ExitStatus::Invalid, Gate::Failure)
    }

    pub(crate) fn status(&self) -> ExitStatus {
        self.status
    }

    pub(crate) fn gate(&self) -> Gate {
        self.gate
    }

    pub(crate) fn reason(&self) -> &str {
        &self.reason
    }

    /// The gate and the exit code, such as "failure (exit code 2)".
    pub(crate) fn label(&self) -> String {
        let gate = match self.gate {
            Gate::Pass => "pass",
            Gate::Failure => "failure",
            Gate::Inconclusive => "inconclusive",
        };
        format!("{gate} (exit code {})", self.status as u8)
    }

    /// Adds the fields in which `result.json` has the verdict to the JSON of another command.
    pub(crate) fn add_to(&self, mut json: Value) -> Value {
        json["gate"] = serde_json::json!(self.gate);
        json["exit_code"] = (self.status as u8).into();
        json["verdict"] = self.reason.as_str().into();
        json
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Verdict: {}. {}", self.label(), self.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_exit_code_0_is_a_pass() {
        for status in ExitStatus::ALL {
            let run = RunResult { exit_code: status as i32, ..RunResult::example() };
            for verdict in [Verdict::new(status, ""), Verdict::of_run(&run)] {
                assert_eq!(verdict.status(), status);
                assert_eq!(verdict.gate() == Gate::Pass, status == ExitStatus::Success);
            }
        }
    }

    #[test]
    fn loss_outranks_an_error_and_a_failure_outranks_a_doubt() {
        use ExitStatus::{
            Inconclusive, Invalid, ObjectiveMissed, OwnFailure, RecordsLostOrRepeated,
        };
        let of = |status| Verdict::new(status, "");
        let rising = [
            of(Inconclusive),
            of(Invalid),
            of(ObjectiveMissed),
            Verdict::shortfall(""),
            of(OwnFailure),
            of(RecordsLostOrRepeated),
            Verdict::interrupted(),
        ];
        for pair in rising.windows(2) {
            assert_eq!(Verdict::worst(pair.to_vec()).as_ref(), Some(&pair[1]));
        }
        assert_eq!(Verdict::worst([of(ExitStatus::Success)]), None);
    }
}
