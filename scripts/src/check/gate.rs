//! Runs `cargo xtask check --quick`, and the gate: the default `cargo xtask check`, which every
//! change must pass.

use crate::check::jobs::{self, Job, run_all};
use crate::check::report::{Budgets, Report};
use crate::check::test_plan::{self, Group, Test};
use crate::check::{javascript_lint, python_lint, tidy};
use crate::support::seccomp;
use crate::support::steps::{self, Done};
use std::time::Instant;

/// The time budget in seconds of each step of the default `cargo xtask check`, for a clean clone on
/// two cores.
const GATE_BUDGETS: Budgets = &[
    ("tools", 75),
    ("tidy", 25),
    ("fmt", 10),
    ("ruff and mypy", 10),
    ("eslint", 10),
    ("build", 570),
    ("derive seeds from the commit", 1),
    (PROCESSES, 270),
    (COMPUTING, 420),
    ("clippy", 570),
    ("timing-sensitive tests", 150),
    ("loadgen against librdkafka", 30),
    ("work counts", 20),
    ("total", 1200),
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
const PROCESSES: &str = "real clients and process-level tests";
const COMPUTING: &str = "simulations, unit tests and criterion benches (in the background)";

/// The xtask subcommands with which the default `cargo xtask check` tests real Kafka clients.
pub(crate) const CLIENT_VERBS: [&[&str]; 3] = [&["compat"], &["procedures"], &["configurations"]];
/// The lowest simulation seed that is derived from a commit or the clock. Lower seeds are the
/// simulations' fixed seeds, or are recorded in `mutants.toml` for catching a planted bug.
pub(crate) const DERIVED_SEEDS_FROM: u64 = 1_000_000;

pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Lints, unit tests and the process-level tests of the main requests.
pub(crate) fn run_quick() -> Done {
    let mut report = Report::of_check(QUICK_BUDGETS);
    // Run clippy beside the other lints: after a small change, each mostly uses only one core.
    let (started, clippy) = (Instant::now(), clippy_job());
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

/// Runs the default `cargo xtask check`, which decides whether a change is accepted: the lints, the
/// build, the tests and simulations and, unless `without_compat`, the real clients.
pub(crate) fn run(without_compat: bool) -> Done {
    let mut report = Report::of_check(GATE_BUDGETS);
    lint_sources(&mut report);
    let Some(tests) = build_unless_failed(&mut report) else { return report.finish() };
    let jobs_of =
        |group: Group| tests.iter().filter(move |test| test.group() == group).map(Test::job);
    let derived = report.step("derive seeds from the commit", |report| {
        test_plan::seed_jobs(&tests, seed_of_commit(report))
    });
    // The longest jobs start first.
    let computing = derived.into_iter().flatten().chain(jobs_of(Group::Simulation));
    let computing = computing.map(Job::at_low_priority);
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
    let sensitive: Vec<Job> = jobs_of(Group::TimingSensitive).collect();
    // The tests that start processes mostly wait, so the other jobs get the idle processor time.
    std::thread::scope(|scope| {
        let started = Instant::now();
        let computed = scope.spawn(move || (run_all(&computing, cores()), started.elapsed()));
        run_step(&mut report, PROCESSES, &processes, 2 * cores() + 1);
        let (jobs, elapsed) = computed.join().expect("jobs do not panic");
        report.background_step(COMPUTING, elapsed, jobs);
        run_step(&mut report, "timing-sensitive tests", &sensitive, cores() + 2);
    });
    // Beside the tests, clippy would get so little processor time that it would appear hung.
    run_step(&mut report, "clippy", &[clippy_job()], 1);
    if !without_compat {
        run_step(&mut report, "loadgen against librdkafka", &[prebuilt(&["fidelity"])], 1);
    }
    run_step(&mut report, "work counts", &[prebuilt(&["bench", "--counts"])], 1);
    report.finish()
}

/// Returns the job that runs clippy on the workspace. The `comparators` benchmark crate adds 42
/// crates and changes the features of others, so it is linted only for the 100 commits after a
/// change to it, and by `check --long`.
fn clippy_job() -> Job {
    let are_unchanged =
        steps::works("git", &["diff", "--quiet", "HEAD~100", "--", "benches/comparators"]);
    clippy(!are_unchanged)
}

pub(crate) fn clippy(with_comparators: bool) -> Job {
    let exclusion = if with_comparators { "" } else { "--exclude comparators" };
    let line = format!("clippy --workspace {exclusion} --all-targets --quiet -- -D warnings");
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
        report.skip("the build and all tests, because an earlier step failed".to_owned());
        return None;
    }
    let _ = std::fs::remove_dir_all(jobs::logs());
    report.step("build", |_| test_plan::build())
}

/// Derives the first simulation seed from the hash of HEAD, so that each commit tries other seeds
/// and a second run of the same commit repeats them.
fn seed_of_commit(report: &mut Report) -> u64 {
    let commit = steps::output("git", &["rev-parse", "HEAD"]);
    let number = commit.ok().and_then(|commit| u32::from_str_radix(commit.get(..8)?, 16).ok());
    if number.is_none() {
        report.skip("seeds derived from the commit: git does not name one".to_owned());
    }
    let seed = DERIVED_SEEDS_FROM + u64::from(number.unwrap_or(0));
    println!("    first seed: {seed}");
    seed
}
