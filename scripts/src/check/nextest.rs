//! Runs a selection of the built tests with cargo-nextest, which schedules them and ends those that hang.

use crate::check::jobs::{self, Finished, Status};
use crate::check::test_plan::{BINARIES, METADATA, Test};
use crate::support::seccomp;
use crate::support::steps::{self, Done, top};
use crate::tools::cargo_plugins;
use serde::Deserialize;
use std::process::Stdio;
use std::time::Duration;
use testkit::Command;

/// A profile of `.config/nextest.toml`. Two runs at the same time need different ones.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Profile {
    Default,
    Background,
    Long,
}

/// One invocation of nextest.
pub(crate) struct Run<'t> {
    tests: Vec<&'t Test>,
    threads: usize,
    profile: Profile,
    niceness: u8,
    env: Vec<(&'static str, String)>,
    denies_io_uring: bool,
}

impl<'t> Run<'t> {
    pub(crate) fn of(tests: impl IntoIterator<Item = &'t Test>, threads: usize) -> Self {
        let tests = tests.into_iter().collect();
        let (profile, env) = (Profile::Default, Vec::new());
        Self { tests, threads, profile, niceness: 0, env, denies_io_uring: false }
    }

    pub(crate) fn profile(self, profile: Profile) -> Self {
        Self { profile, ..self }
    }

    /// Lets the tests use only the processor time that others leave.
    pub(crate) fn at_low_priority(self) -> Self {
        Self { niceness: 19, ..self }
    }

    pub(crate) fn env(mut self, name: &'static str, value: impl ToString) -> Self {
        self.env.push((name, value.to_string()));
        self
    }

    /// Runs the tests under a seccomp filter that denies io_uring.
    pub(crate) fn without_io_uring(self) -> Self {
        Self { denies_io_uring: true, ..self }
    }

    /// Returns the result of each test. A test without one has failed.
    pub(crate) fn run(&self) -> Vec<Finished> {
        if self.tests.is_empty() {
            return Vec::new();
        }
        let profile = format!("{:?}", self.profile).to_lowercase();
        let path = top().join("target/nextest").join(&profile).join("junit.xml");
        let _ = std::fs::remove_file(&path);
        let cases = self.execute(&profile).and_then(|()| parse(&steps::read(&path)?));
        let finished = |test: &&Test| {
            let is_own = |case: &&Case| case.classname == test.binary_id && case.name == test.name;
            let case = cases.as_ref().map_err(|why| format!("nextest did not run it: {why}"));
            let case = case.and_then(|all| all.iter().find(is_own).ok_or("it did not run".into()));
            self.finished(test, case)
        };
        self.tests.iter().map(finished).collect()
    }

    fn execute(&self, profile: &str) -> Done {
        let mut command = Command::new("nice");
        command.args(["-n", &self.niceness.to_string()]).arg(cargo_plugins::nextest()?);
        command.args([
            "nextest",
            "run",
            "--run-ignored=all",
            "--user-config-file=none",
            "--show-progress=none",
        ]);
        command.args(["--binaries-metadata", BINARIES, "--cargo-metadata", METADATA]);
        command.args(["--profile", profile, "--test-threads", &self.threads.to_string()]);
        for Test { binary_id, name, .. } in &self.tests {
            command.arg(format!("--filterset=binary_id(={binary_id}) & test(={name})"));
        }
        command.envs(self.env.iter().cloned()).current_dir(top()).stdin(Stdio::null());
        let child = match self.denies_io_uring {
            true => seccomp::spawn_without_io_uring(&mut command),
            false => command.spawn().map_err(|error| error.to_string()),
        };
        // The report decides, because nextest also fails for a test that lacks a tool.
        child?.wait().map(drop).map_err(|error| error.to_string())
    }

    fn finished(&self, test: &Test, case: Result<&Case, String>) -> Finished {
        let variables: String =
            self.env.iter().map(|(name, value)| format!("{name}={value} ")).collect();
        let filter = if self.denies_io_uring { "cargo xtask deny-io-uring " } else { "" };
        let backend = if self.denies_io_uring { " [epoll]" } else { "" };
        let name = format!("{variables}{} {}{backend}", test.binary_id, test.name);
        let repeat = format!(
            "{variables}{filter}cargo xtask isolated cargo test-all -- --include-ignored --exact {}",
            test.name
        );
        let (status, seconds, output) = match case {
            Ok(case) => (case.status(), case.time, case.output()),
            Err(why) => (Status::Failed(why), 0.0, String::new()),
        };
        let log = jobs::log_of(&name);
        if status.failure().is_some() {
            let _ = steps::write(&log, &output);
        }
        Finished { name, status, elapsed: Duration::from_secs_f64(seconds), output, log, repeat }
    }
}

/// A test in nextest's JUnit report.
#[derive(Deserialize)]
struct Case {
    #[serde(rename = "@classname")]
    classname: String,
    #[serde(rename = "@name")]
    name: String,
    #[serde(rename = "@time")]
    time: f64,
    #[serde(alias = "error")]
    failure: Option<Failure>,
    #[serde(default, rename = "system-out")]
    stdout: String,
    #[serde(default, rename = "system-err")]
    stderr: String,
}

#[derive(Deserialize)]
struct Failure {
    #[serde(rename = "@type")]
    kind: String,
}

impl Case {
    fn output(&self) -> String {
        format!("{}\n{}", self.stdout, self.stderr)
    }

    fn status(&self) -> Status {
        match &self.failure {
            None => Status::Passed,
            Some(_) if jobs::is_unavailable(&self.output()) => Status::Unavailable,
            Some(failure) => Status::Failed(failure.kind.clone()),
        }
    }
}

fn parse(report: &str) -> Result<Vec<Case>, String> {
    #[derive(Deserialize)]
    struct Suites {
        #[serde(default)]
        testsuite: Vec<Suite>,
    }
    #[derive(Deserialize)]
    struct Suite {
        #[serde(default)]
        testcase: Vec<Case>,
    }
    let suites: Suites = quick_xml::de::from_str(report).map_err(|error| error.to_string())?;
    Ok(suites.testsuite.into_iter().flat_map(|suite| suite.testcase).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_that_lacks_a_tool_is_unavailable_but_a_failure_after_a_skip_and_a_hang_are_failures() {
        let case = |failure: &str, stderr: &str| {
            format!(
                "<testcase name='t' classname='c' time='1'>{failure}<system-out>skipped: no tool\
                 </system-out><system-err>{stderr}</system-err></testcase>"
            )
        };
        let cases = [
            case("", ""),
            case("<failure type='exit'/>", &format!("t panicked at x: {}", testkit::UNAVAILABLE)),
            case("<failure type='exit'>text</failure>", "t panicked at x: 1 &lt; 0"),
            case("<error type='timeout'/>", ""),
        ];
        let report = format!("<testsuites><testsuite>{}</testsuite></testsuites>", cases.concat());
        let statuses: Vec<_> = parse(&report).unwrap().iter().map(Case::status).collect();
        let failed = |kind: &str| Status::Failed(kind.to_owned());
        assert_eq!(
            statuses,
            [Status::Passed, Status::Unavailable, failed("exit"), failed("timeout")]
        );
    }
}
