//! JUnit XML for CI systems: one test suite per run, and one test case per `--assert`.
//!
//! Every suite also has the cases `run` and `verification`, so a run that exits with a code other
//! than 0 never looks green, whatever its objectives say.

use super::summary;
use crate::exit::{ExitStatus, Failure};
use crate::redaction;
use crate::verdict::result::{Objective, Outcome, RunResult};
use model::text::printable;
use std::fmt::Write as _;
use std::path::Path;

/// The state of a JUnit test case. `Failure` means that the run found a problem with the cluster,
/// and `Error` means that the run reached no conclusion.
#[derive(Clone, Copy, PartialEq)]
enum State {
    Passed,
    Failure,
    Error,
    Skipped,
}

#[derive(Clone)]
struct Case {
    name: String,
    state: State,
    message: String,
}

struct Suite {
    name: String,
    seconds: f64,
    properties: Vec<(&'static str, String)>,
    cases: Vec<Case>,
}

/// Writes one suite per run to `path`, and creates the file's directory if necessary.
pub(crate) fn write(path: &Path, runs: &[(impl AsRef<str>, &RunResult)]) -> Result<(), Failure> {
    let suites: Vec<_> = runs.iter().map(|(name, result)| suite(name.as_ref(), result)).collect();
    store(path, &suites)
}

/// Writes the error that ended the command, so that CI does not read the file of an earlier one.
pub(crate) fn write_error(path: &Path, failure: &Failure) -> Result<(), Failure> {
    let has_loss = failure.status == ExitStatus::RecordsLostOrRepeated;
    let state = if has_loss { State::Failure } else { State::Error };
    let why = redaction::message(&failure.message);
    let message = format!("{why} (exit code {})", failure.status as u8);
    let cases = vec![Case { name: "run".to_owned(), state, message }];
    store(path, &[Suite { name: "loadgen".to_owned(), seconds: 0.0, properties: vec![], cases }])
}

fn store(path: &Path, suites: &[Suite]) -> Result<(), Failure> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    (directory.map_or(Ok(()), runtime::fs::create_dir_all))
        .and_then(|()| std::fs::write(path, document(suites)))
        .map_err(|error| Failure::own(format!("--junit {}: {error}", path.display())))
}

fn document(suites: &[Suite]) -> String {
    let all: Vec<Case> = suites.iter().flat_map(|suite| suite.cases.clone()).collect();
    let suites: String = suites.iter().map(element).collect();
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites name=\"loadgen\" {}>\n{suites}\
         </testsuites>\n",
        counts(&all)
    )
}

fn counts(cases: &[Case]) -> String {
    let count = |state| cases.iter().filter(|case| case.state == state).count();
    format!(
        "tests=\"{}\" failures=\"{}\" errors=\"{}\" skipped=\"{}\"",
        cases.len(),
        count(State::Failure),
        count(State::Error),
        count(State::Skipped)
    )
}

fn suite(name: &str, result: &RunResult) -> Suite {
    let properties = vec![
        ("cluster", summary::cluster(result)),
        ("load", summary::load_line(result)),
        ("faults", summary::faults_in_brief(result).unwrap_or_else(|| "none".to_owned())),
        ("seed", result.seed.to_string()),
    ];
    Suite { name: name.to_owned(), seconds: result.measured_s, properties, cases: cases(result) }
}

fn element(Suite { name, seconds, properties, cases }: &Suite) -> String {
    let name = escape(name);
    let mut out = format!(
        "  <testsuite name=\"{name}\" {} time=\"{seconds:.3}\">\n    <properties>\n",
        counts(cases)
    );
    for (key, value) in properties {
        let _ = writeln!(out, "      <property name=\"{key}\" value=\"{}\"/>", escape(value));
    }
    out += "    </properties>\n";
    for case in cases {
        let message = escape(&case.message);
        let content = match case.state {
            State::Passed => format!("<system-out>{message}</system-out>"),
            State::Failure => format!("<failure message=\"{message}\">{message}</failure>"),
            State::Error => format!("<error message=\"{message}\">{message}</error>"),
            State::Skipped => format!("<skipped message=\"{message}\"/>"),
        };
        let _ = writeln!(
            out,
            "    <testcase classname=\"{name}\" name=\"{}\" time=\"0\">{content}</testcase>",
            escape(&case.name)
        );
    }
    out + "  </testsuite>\n"
}

fn cases(result: &RunResult) -> Vec<Case> {
    let objectives = result.objectives.iter().map(objective);
    [run(result), verification(result)].into_iter().chain(objectives).collect()
}

/// Builds the JUnit case `run`, which reports whether the measurement is valid and the cluster kept
/// up with the load.
fn run(result: &RunResult) -> Case {
    let state = match result.outcome() {
        _ if result.exit_code == ExitStatus::Success as i32 => State::Passed,
        Outcome::Passed | Outcome::ObjectiveMissed | Outcome::Inconclusive => State::Passed,
        Outcome::VerificationFailed if result.invalid.is_empty() => State::Passed,
        Outcome::VerificationFailed | Outcome::Overloaded | Outcome::Throttled => State::Failure,
        Outcome::Invalid | Outcome::Unreachable | Outcome::LoadgenFailed | Outcome::Interrupted => {
            State::Error
        }
    };
    let findings = summary::findings(result).into_iter().map(|finding| finding.text);
    let verdict = format!("{} (exit code {}).", summary::verdict(result), result.exit_code);
    let message = std::iter::once(verdict).chain(findings).collect::<Vec<_>>().join(" ");
    Case { name: "run".to_owned(), state, message }
}

fn verification(result: &RunResult) -> Case {
    let (state, message) = match summary::verification_failure(result) {
        Some(failure) => (State::Failure, failure),
        None if result.lag.groups.is_empty() => {
            (State::Skipped, "The run had no consumers.".to_owned())
        }
        None if !result.verification.complete => {
            (State::Error, "Some records were not read, so loss is unknown.".to_owned())
        }
        None if !result.verification.not_verified.is_empty() => {
            (State::Passed, summary::not_verified(result).collect::<Vec<_>>().join(" "))
        }
        None => (State::Passed, "No record was lost, duplicated, reordered or corrupt.".to_owned()),
    };
    Case { name: "verification".to_owned(), state, message }
}

fn objective(objective: &Objective) -> Case {
    let state = match objective.outcome.as_str() {
        "PASS" => State::Passed,
        "FAIL" => State::Failure,
        _ => State::Error,
    };
    Case { name: objective.objective.clone(), state, message: summary::objective_line(objective) }
}

/// Escapes text for XML. Control characters and the noncharacters U+FFFE and U+FFFF are replaced,
/// because XML 1.0 forbids them even as character references.
fn escape(text: &str) -> String {
    quick_xml::escape::escape(printable(text)).replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_objectives(outcomes: &[&str]) -> RunResult {
        let objective = |outcome: &&str| Objective {
            objective: "e2e.p99<=5ms".to_owned(),
            found: Some(1.5),
            outcome: (*outcome).to_owned(),
        };
        RunResult { objectives: outcomes.iter().map(objective).collect(), ..RunResult::example() }
    }

    #[test]
    fn each_objective_becomes_a_junit_test_case_and_names_are_xml_escaped() {
        let result = with_objectives(&["PASS", "FAIL", "INCONCLUSIVE"]);
        let xml = document(&[suite("a\"<b>&\x1b\u{ffff}", &result), suite("second", &result)]);
        assert!(xml.contains("name=\"loadgen\" tests=\"10\" failures=\"2\" errors=\"2\""), "{xml}");
        assert!(xml.contains("name=\"a&quot;&lt;b&gt;&amp;\\u{1b}\u{fffd}\" tests=\"5\""), "{xml}");
        assert!(xml.contains("<failure message=\"e2e.p99&lt;=5ms: FAIL (measured 1.500)\""));
    }

    #[test]
    fn a_failed_run_is_not_green_although_its_objectives_pass() {
        let is_green =
            |result: &RunResult| counts(&cases(result)).contains("failures=\"0\" errors=\"0\"");
        assert!(is_green(&with_objectives(&["PASS"])));
        for exit_code in [3, 4, 5, 8, 130] {
            let mut result = RunResult { exit_code, ..with_objectives(&["PASS"]) };
            result.verification.lost = u64::from(exit_code == 3);
            assert!(!is_green(&result), "exit code {exit_code}");
        }
    }
}
