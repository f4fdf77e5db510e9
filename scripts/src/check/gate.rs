//! The quick check and the gate.

use crate::check::jobs::{self, Job, run_all};
use crate::check::report::Report;
use crate::check::test_plan::{self, Group, Test};
use crate::check::{python_lint, tidy};
use crate::support::seccomp;
use crate::support::steps::{self, Done};

const CLIPPY: [&str; 7] =
    ["clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"];
/// The verbs of the gate that use real clients.
pub(crate) const CLIENT_VERBS: [&[&str]; 3] = [&["compat"], &["procedures"], &["configurations"]];
/// Seeds below this one are the fixed seeds of the simulations, or noted for mutants.
pub(crate) const DERIVED_SEEDS_FROM: u64 = 1_000_000;

pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Lints, unit tests and the process-level tests of the main requests.
pub(crate) fn run_quick() -> Done {
    let mut report = Report::of_check();
    lint_sources(&mut report);
    report.step("clippy", |_| steps::run("cargo", &CLIPPY));
    if let Some(tests) = build_unless_failed(&mut report) {
        let jobs: Vec<Job> = tests.iter().filter(|test| test.is_quick()).map(Test::job).collect();
        run_step(&mut report, "unit tests and main requests", &jobs, 2 * cores());
        let others = tests.len() - jobs.len();
        report.skip(format!("{others} slower tests and the real clients: `cargo xtask check`"));
    }
    report.finish()
}

/// Everything that decides whether a change is accepted.
pub(crate) fn run(without_compat: bool) -> Done {
    let mut report = Report::of_check();
    lint_sources(&mut report);
    let Some(tests) = build_unless_failed(&mut report) else { return report.finish() };
    let jobs_of = |group: Group| -> Vec<Job> {
        tests.iter().filter(|test| test.group() == group).map(Test::job).collect()
    };
    run_step(&mut report, "unit tests and criterion benches", &jobs_of(Group::Unit), cores() + 1);
    let derived = report.step("derive seeds from the commit", |report| {
        test_plan::seed_jobs(&tests, seed_of_commit(report))
    });
    let simulations: Vec<Job> =
        derived.into_iter().flatten().chain(jobs_of(Group::Simulation)).collect();
    run_step(&mut report, "simulations", &simulations, cores());
    let mut processes = Vec::new();
    match without_compat {
        true => report.skip("real clients: --without-compat was given".to_owned()),
        // The longest jobs start first.
        false => processes.extend(CLIENT_VERBS.map(prebuilt)),
    }
    processes.extend(jobs_of(Group::Process));
    processes.extend(tests.iter().filter_map(Test::job_as_cluster_of_one));
    processes.extend(epoll_jobs(&mut report, tests.iter().filter(|t| t.runs_on_epoll_in_gate())));
    // These jobs mostly wait, so clippy gets the idle processor time.
    let clippy = Job::new("clippy", "nice", &[&["-n", "19", "cargo"], &CLIPPY[..]].concat());
    let clippy = std::thread::scope(|scope| {
        let clippy = scope.spawn(|| clippy.run());
        run_step(&mut report, "real clients and process-level tests", &processes, 2 * cores() + 1);
        clippy.join().expect("jobs do not panic")
    });
    report.background_step(clippy);
    let sensitive = jobs_of(Group::TimingSensitive);
    run_step(&mut report, "timing-sensitive tests", &sensitive, cores() + 1);
    run_step(&mut report, "loadgen as a program", &jobs_of(Group::Exclusive), 1);
    if !without_compat {
        run_step(&mut report, "loadgen against librdkafka", &[prebuilt(&["fidelity"])], 1);
    }
    run_step(&mut report, "work counts", &[prebuilt(&["bench", "--counts"])], 1);
    report.finish()
}

/// A subcommand that uses the programs which the test build has produced.
pub(crate) fn prebuilt(args: &[&str]) -> Job {
    Job::xtask(args).env(steps::PROGRAMS_ARE_BUILT, 1)
}

/// These tests again, with io_uring denied.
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
}

pub(crate) fn build_unless_failed(report: &mut Report) -> Option<Vec<Test>> {
    if report.has_failures() {
        report.skip("the build and all tests, because an earlier step failed".to_owned());
        return None;
    }
    let _ = std::fs::remove_dir_all(jobs::logs());
    report.step("build", |_| test_plan::build())
}

/// Each commit tries other seeds, and a second run of the same commit repeats them.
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
