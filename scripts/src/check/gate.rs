//! Runs `cargo xtask check --quick`, and the gate: the default `cargo xtask check`, which every
//! change must pass.

use crate::check::jobs::{BUILD_HANG_LIMIT, Job, run_all, run_shown};
use crate::check::report::{Budgets, Report};
use crate::check::test_plan::{self, Group, Test, Tier};
use crate::check::{javascript_lint, python_lint, tidy};
use crate::support::seccomp;
use crate::support::steps::{self, Done};
use std::time::Instant;

/// The time budget in seconds of each step of the default `cargo xtask check`, for a clean clone on
/// two cores. The simulations run beside the step before them.
const GATE_BUDGETS: Budgets = &[
    ("tools", 30),
    ("tidy", 25),
    ("fmt", 10),
    ("ruff and mypy", 5),
    ("eslint", 5),
    ("clippy", 270),
    ("cargo test", 580),
    ("build", 15),
    (PROCESSES, 280),
    (COMPUTING, 400),
    ("tests that use real time", 100),
    ("work counts", 40),
    ("total", 1500),
];
/// The time budget in seconds of each step of `cargo xtask check --quick`, after a change of one
/// line in the `broker` crate.
const QUICK_BUDGETS: Budgets = &[
    ("tools", 5),
    ("tidy", 25),
    ("fmt", 10),
    ("ruff and mypy", 10),
    ("eslint", 10),
    ("clippy", 45),
    ("build", 60),
    ("unit tests and main requests", 50),
    ("total", 120),
];
const PROCESSES: &str = "real clients and further process-level tests";
const COMPUTING: &str = "instruction counts, simulations and slow unit tests (in the background)";

/// The xtask subcommands with which the default `cargo xtask check` tests real Kafka clients.
pub(crate) const CLIENT_VERBS: [&[&str]; 3] = [&["compat"], &["procedures"], &["configurations"]];
/// The xtask subcommand that compares instruction counts with the last release.
pub(crate) const INSTRUCTIONS: &[&str] = &["bench", "--instructions"];
/// A commit in which clippy found nothing in `benches/comparators`.
const COMPARATORS_LINTED_AT: &str = "737e7f57";

pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Lints, unit tests and the process-level tests of the main requests.
pub(crate) fn run_quick() -> Done {
    let mut report = Report::of_check(QUICK_BUDGETS);
    // Run clippy beside the other lints: after a small change, each mostly uses only one core.
    let (started, clippy) = (Instant::now(), clippy(false));
    let tests = std::thread::scope(|scope| {
        let clippy = scope.spawn(|| (clippy.run(), started.elapsed()));
        lint_sources(&mut report);
        let (linted, elapsed) = clippy.join().expect("jobs do not panic");
        report.background_step("clippy", elapsed, vec![linted]);
        build_unless_failed(&mut report)
    });
    if let Some(tests) = tests {
        let jobs: Vec<Job> = tests.iter().filter(|test| test.is_quick()).map(Test::job).collect();
        run_step(&mut report, "unit tests and main requests", &jobs, 2 * cores());
        let others = tests.len() - jobs.len();
        report.skip(format!("{others} slower tests and the real clients: `cargo xtask check`"));
    }
    report.finish()
}

/// Runs the default `cargo xtask check`, which decides whether a change is accepted: the lints,
/// `cargo test`, the tests that it leaves to the gate and, unless `without_compat`, the real clients.
pub(crate) fn run(without_compat: bool) -> Done {
    let mut report = Report::of_check(GATE_BUDGETS);
    lint_sources(&mut report);
    if !report.has_failures() {
        run_step(&mut report, "clippy", &[clippy(have_comparators_changed())], 1);
    }
    if !report.has_failures() {
        report.step("cargo test", |_| run_shown("cargo", &["test"], BUILD_HANG_LIMIT));
    }
    let Some(tests) = build_unless_failed(&mut report) else { return report.finish() };
    let jobs_of = |group: Group| {
        tests
            .iter()
            .filter(move |test| (test.tier, test.group()) == (Tier::Gate, group))
            .map(Test::job)
    };
    let seeds = test_plan::gate_seed_jobs(&tests, &testkit::seeds::failed_seeds()?);
    let computing = jobs_of(Group::Simulation).chain(seeds).map(Job::at_low_priority);
    // This job is the longest, so it comes first. It lowers the priority of its build itself.
    let computing = [prebuilt(INSTRUCTIONS)].into_iter().chain(computing);
    // Some unit tests use real timers, so they keep their priority, and come last.
    let computing: Vec<Job> = computing.chain(jobs_of(Group::Unit)).collect();
    let mut processes = Vec::new();
    match without_compat {
        true => report.skip("real clients: --without-compat was given".to_owned()),
        false => processes.extend(CLIENT_VERBS.map(prebuilt)),
    }
    processes.extend(jobs_of(Group::Process));
    processes.extend(test_plan::gate_jobs_as_cluster_of_one(&tests));
    processes.extend(epoll_jobs(&mut report, test_plan::on_epoll_in_gate(&tests)));
    let real_time: Vec<Job> = jobs_of(Group::RealTime).collect();
    // The tests that start processes mostly wait, so the other jobs get the idle processor time.
    std::thread::scope(|scope| {
        let started = Instant::now();
        let computed = scope.spawn(move || (run_all(&computing, cores()), started.elapsed()));
        run_step(&mut report, PROCESSES, &processes, 2 * cores() + 1);
        let (jobs, elapsed) = computed.join().expect("jobs do not panic");
        report.background_step(COMPUTING, elapsed, jobs);
    });
    run_step(&mut report, "tests that use real time", &real_time, 2 * cores() + 1);
    run_step(&mut report, "work counts", &[prebuilt(&["bench", "--counts"])], 1);
    report.finish()
}

/// The `comparators` benchmark adds 42 crates and changes the features of others, so the gate lints
/// it only after a change. `check --long` always does.
fn have_comparators_changed() -> bool {
    !steps::works("git", &["diff", "--quiet", COMPARATORS_LINTED_AT, "--", "benches/comparators"])
}

pub(crate) fn clippy(with_comparators: bool) -> Job {
    let packages = if with_comparators { "--workspace" } else { "" };
    let line = format!("clippy {packages} --all-targets --quiet -- -D warnings");
    Job::new("clippy", "cargo", &line.split_whitespace().collect::<Vec<_>>())
}

/// Returns a job that runs an xtask subcommand with the binaries that the test build has already
/// produced.
pub(crate) fn prebuilt(args: &[&str]) -> Job {
    Job::xtask(args).env(steps::PROGRAMS_ARE_BUILT, 1)
}

/// Returns jobs that run `tests` with io_uring denied by a seccomp filter, so that they use epoll.
/// If the filter is not supported, it reports a skip and returns no jobs.
pub(crate) fn epoll_jobs<'t>(
    report: &mut Report,
    tests: impl Iterator<Item = &'t Test>,
) -> Vec<Job> {
    if let Err(why) = seccomp::check_support() {
        report.skip(format!("tests under a filter that denies io_uring: {why}"));
        return Vec::new();
    }
    tests.map(|test| test.job().without_io_uring()).collect()
}

pub(crate) fn run_step(report: &mut Report, name: &str, jobs: &[Job], width: usize) {
    report.step(name, |report| {
        report.record(run_all(jobs, width));
        Ok(())
    });
}

fn lint_sources(report: &mut Report) {
    report.step("tidy", |_| tidy::run());
    report.step("fmt", |_| steps::run("cargo", &["fmt", "--all", "--check"]));
    report.step("ruff and mypy", python_lint::run);
    report.step("eslint", javascript_lint::run);
}

pub(crate) fn build_unless_failed(report: &mut Report) -> Option<Vec<Test>> {
    if report.has_failures() {
        report.skip("the remaining steps, because an earlier step failed".to_owned());
        return None;
    }
    report.step("build", |_| test_plan::build())
}
