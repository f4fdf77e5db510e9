//! JUnit XML for CI systems: one test suite per run with a test case per `--assert`, and a last
//! suite with the verdict of the command.
//!
//! The verdict decides the state of the file. It has no failure and no error after a pass, a
//! failure after a failure, and errors but no failure after an inconclusive command.

use super::summary;
use crate::exit::{ExitStatus, Failure};
use crate::verdict::gate::Verdict;
use crate::verdict::result::{Gate, Objective, Outcome, RunResult};
use model::text::printable;
use quick_xml::events::Event;
use std::fmt::Write as _;
use std::io::{BufReader, Read as _};
use std::path::{Path, PathBuf};

/// The root element of an earlier report must start within this number of bytes.
const PROLOG_BYTES_MAX: u64 = 65_536;

/// The state of a JUnit test case. `Failure` means that the run found a problem with the cluster,
/// and `Error` means that the run reached no conclusion.
#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Passed,
    Failure,
    Error,
    Skipped,
}

impl From<Gate> for State {
    fn from(gate: Gate) -> Self {
        match gate {
            Gate::Pass => Self::Passed,
            Gate::Failure => Self::Failure,
            Gate::Inconclusive => Self::Error,
        }
    }
}

#[derive(Clone, Debug)]
struct Case {
    name: String,
    state: State,
    message: String,
}

/// The test cases of one run.
#[derive(Clone, Debug)]
pub(crate) struct Suite {
    name: String,
    seconds: f64,
    properties: Vec<(&'static str, String)>,
    cases: Vec<Case>,
}

impl Suite {
    pub(crate) fn of_run(name: &str, result: &RunResult) -> Self {
        let properties = vec![
            ("cluster", summary::cluster(result)),
            ("load", summary::load_line(result)),
            ("faults", summary::faults_in_brief(result).unwrap_or_else(|| "none".to_owned())),
            ("seed", result.seed.to_string()),
        ];
        Self { name: name.to_owned(), seconds: result.measured_s, properties, cases: cases(result) }
    }

    fn of_verdict(verdict: &Verdict) -> Self {
        let (state, message) = (verdict.gate().into(), verdict.to_string());
        let cases = vec![Case { name: "verdict".to_owned(), state, message }];
        Self { name: "command".to_owned(), seconds: 0.0, properties: Vec::new(), cases }
    }

    /// The suite as part of a command with this verdict. A command can pass although a run did
    /// not, such as one that `durability` expects to lose records, and an invalid run proves no
    /// missed objective.
    fn under(mut self, gate: Gate) -> Self {
        for case in &mut self.cases {
            case.state = match (gate, case.state) {
                (Gate::Pass, State::Failure | State::Error) => State::Skipped,
                (Gate::Inconclusive, State::Failure) => State::Error,
                (_, state) => state,
            };
        }
        self
    }
}

/// The file of `--junit`, which holds no verdict of an earlier command.
pub(crate) struct JunitFile {
    path: PathBuf,
}

impl JunitFile {
    /// Replaces an earlier report by one of a command that has not ended. Any other file with
    /// content is refused, and a pipe or a device gets only the final report.
    pub(crate) fn claim(path: PathBuf) -> Result<Self, Failure> {
        let file = Self { path };
        match std::fs::metadata(&file.path) {
            Ok(found) if !found.is_file() && !found.is_dir() => return Ok(file),
            Ok(found) if found.len() > 0 && !is_report(&file.path) => {
                return Err(Failure::usage(format!(
                    "--junit {}: the file exists and is not a JUnit report; choose another",
                    file.path.display()
                )));
            }
            _ => {}
        }
        let unfinished = "loadgen is still running, or was killed before it reached a verdict.";
        file.write(&Verdict::new(ExitStatus::OwnFailure, unfinished), &[])?;
        Ok(file)
    }

    /// Writes the report, and creates the file's directory if necessary.
    pub(crate) fn write(&self, verdict: &Verdict, runs: &[Suite]) -> Result<(), Failure> {
        let directory = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        (directory.map_or(Ok(()), runtime::fs::create_dir_all))
            .and_then(|()| std::fs::write(&self.path, document(verdict, runs)))
            .map_err(|error| Failure::own(format!("--junit {}: {error}", self.path.display())))
    }
}

/// Whether the root element of a file is that of a JUnit report.
fn is_report(path: &Path) -> bool {
    let Ok(file) = std::fs::OpenOptions::new().read(true).open(path) else { return false };
    let mut reader = quick_xml::Reader::from_reader(BufReader::new(file.take(PROLOG_BYTES_MAX)));
    loop {
        match reader.read_event_into(&mut Vec::new()) {
            Ok(Event::Start(root) | Event::Empty(root)) => {
                return root.name().as_ref().starts_with("testsuite");
            }
            Ok(Event::Text(text)) if !text.trim().is_empty() => return false,
            Ok(Event::Eof) | Err(_) => return false,
            Ok(_) => {}
        }
    }
}

fn document(verdict: &Verdict, runs: &[Suite]) -> String {
    let runs = runs.iter().map(|run| run.clone().under(verdict.gate()));
    let suites: Vec<Suite> = runs.chain([Suite::of_verdict(verdict)]).collect();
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
        // The other cases report these outcomes.
        Outcome::ObjectiveMissed | Outcome::Inconclusive => State::Passed,
        Outcome::VerificationFailed if result.invalid.is_empty() => State::Passed,
        _ => Verdict::of_run(result).gate().into(),
    };
    let findings = summary::findings(result).into_iter().map(|finding| finding.text);
    let verdict = format!("{} (exit code {}).", result.headline(), result.exit_code);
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
    let state = objective.gate().into();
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
        let suites = ["a\"<b>&\x1b\u{ffff}", "second"].map(|name| Suite::of_run(name, &result));
        let xml = document(&Verdict::new(ExitStatus::ObjectiveMissed, ""), &suites);
        assert!(xml.contains("name=\"loadgen\" tests=\"11\" failures=\"3\" errors=\"2\""), "{xml}");
        assert!(xml.contains("name=\"a&quot;&lt;b&gt;&amp;\\u{1b}\u{fffd}\" tests=\"5\""), "{xml}");
        assert!(xml.contains("<failure message=\"e2e.p99&lt;=5ms: FAIL (measured 1.500)\""));
    }

    #[test]
    fn state_of_the_file_follows_the_verdict_whatever_its_runs_say() {
        for (status, outcome) in ExitStatus::ALL
            .into_iter()
            .flat_map(|status| ["PASS", "FAIL", "INCONCLUSIVE"].map(|outcome| (status, outcome)))
        {
            let verdict = Verdict::new(status, "");
            let xml = document(&verdict, &[Suite::of_run("a", &with_objectives(&[outcome]))]);
            let shown = match ["<failure", "<error"].map(|element| xml.contains(element)) {
                [true, _] => Gate::Failure,
                [false, true] => Gate::Inconclusive,
                [false, false] => Gate::Pass,
            };
            assert_eq!(shown, verdict.gate(), "{xml}");
        }
    }

    #[test]
    fn claim_replaces_only_a_junit_report_or_an_empty_file() {
        let dir = runtime::fs::TemporaryDir::new(&std::env::temp_dir(), "junit").unwrap();
        let path = dir.path().join("junit.xml");
        for (content, is_replaced) in [
            (&*document(&Verdict::new(ExitStatus::Success, ""), &[]), true),
            ("\u{feff}<?xml version='1.0'?>\r\n<!-- a -->\r\n<testsuite tests='1'/>", true),
            ("", true),
            ("<project><testsuites/></project>", false),
            ("notes on <testsuites>", false),
        ] {
            std::fs::write(&path, content).unwrap();
            assert_eq!(JunitFile::claim(path.clone()).is_ok(), is_replaced, "{content}");
            let after = std::fs::read_to_string(&path).unwrap();
            assert!(
                if is_replaced { after.contains("<error") } else { after == content },
                "{after}"
            );
        }
    }
}
