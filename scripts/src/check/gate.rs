//! Runs `cargo xtask check --quick`, and the gate: the default `cargo xtask check`, which every
//! change must pass.

use crate::check::jobs::{BUILD_HANG_LIMIT, Finished, Job, run_shown};
use crate::check::nextest::{Profile, Run};
use crate::check::report::{Budgets, Report};
use crate::check::test_plan::{self, Built, Group, PACKAGES};
use crate::check::{javascript_lint, python_lint, tidy};
use crate::support::seccomp;
use crate::support::steps::{self, Done};
use std::time::Instant;
use testkit::seeds::RECORDED_ONLY;

/// The time budget in seconds of each step of the default `cargo xtask check`, for a clean clone on
/// two cores. The simulations run beside the step before them.
const GATE_BUDGETS: Budgets = &[
    ("tools", 30),
    ("tidy", 25),
    ("fmt", 10),
    ("ruff and mypy", 5),
    ("eslint", 5),
    ("clippy", 270),
    ("cargo test", 440),
    ("build", 130),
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
/// With this variable, the tests start each broker as a KRaft cluster of one node.
pub(crate) const CLUSTER_OF_ONE: &str = "WEIR_CLUSTER_OF_ONE";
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
    let built = std::thread::scope(|scope| {
        let clippy = scope.spawn(|| (clippy.run(), started.elapsed()));
        lint_sources(&mut report);
        let (linted, elapsed) = clippy.join().expect("jobs do not panic");
        report.background_step("clippy", elapsed, vec![linted]);
        build_unless_failed(&mut report)
    });
    if let Some(Built { tests, .. }) = built {
        let quick: Vec<_> = tests.iter().filter(|test| test.is_quick()).collect();
        let others = tests.len() - quick.len();
        run_step(&mut report, "unit tests and main requests", || Run::of(quick, 2 * cores()).run());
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
        run_step(&mut report, "clippy", || [clippy(have_comparators_changed()).run()]);
    }
    if !report.has_failures() {
        report.step("cargo test", |_| run_shown("cargo", &["test"], BUILD_HANG_LIMIT));
    }
    let Some(built) = build_unless_failed(&mut report) else { return report.finish() };
    let verbs = if without_compat { &[][..] } else { &CLIENT_VERBS };
    if without_compat {
        report.skip("real clients: --without-compat was given".to_owned());
    }
    let can_deny = can_deny_io_uring(&mut report);
    // The tests that start processes mostly wait, so the others get the idle processor time.
    std::thread::scope(|scope| {
        let started = Instant::now();
        // This job compiles the last release at the lowest priority, so it can last as long as all
        // the tests beside it.
        let counted = scope.spawn(|| prebuilt(INSTRUCTIONS).hang_limit(BUILD_HANG_LIMIT).run());
        let computed = scope.spawn(|| compute(&built));
        let clients = scope.spawn(|| Vec::from_iter(verbs.iter().map(|verb| prebuilt(verb).run())));
        let joined = "jobs do not panic";
        run_step(&mut report, PROCESSES, || {
            run_processes(&built, can_deny).into_iter().chain(clients.join().expect(joined))
        });
        let mut jobs = computed.join().expect(joined);
        jobs.push(counted.join().expect(joined));
        report.background_step(COMPUTING, started.elapsed(), jobs);
    });
    run_step(&mut report, "tests that use real time", || {
        left(&built, Group::RealTime, 2 * cores() + 1).run()
    });
    run_step(&mut report, "work counts", || [prebuilt(&["bench", "--counts"]).run()]);
    report.finish()
}

/// The tests of a group that `cargo test` leaves to the gate.
fn left(built: &Built, group: Group, threads: usize) -> Run<'_> {
    Run::of(
        built.tests.iter().filter(|test| test.is_left_to_gate() && test.group() == group),
        threads,
    )
}

fn compute(built: &Built) -> Vec<Finished> {
    let seeded = built.tests.iter().filter(|test| test.has_many_seeds());
    let runs = [
        left(built, Group::Simulation, cores()).at_low_priority(),
        Run::of(seeded, cores()).env(RECORDED_ONLY, 1).at_low_priority(),
        // Some unit tests use real timers, so they keep their priority, and come last.
        left(built, Group::Unit, cores()),
    ];
    let tests = runs.into_iter().flat_map(|run| run.profile(Profile::Background).run());
    tests.chain(built.benchmark_jobs().map(|job| job.run())).collect()
}

fn run_processes(built: &Built, can_deny_io_uring: bool) -> Vec<Finished> {
    let threads = 2 * cores();
    let on_epoll = test_plan::on_epoll_in_gate(&built.tests).filter(|_| can_deny_io_uring);
    let runs = [
        left(built, Group::Process, threads),
        Run::of(test_plan::as_cluster_of_one_in_gate(&built.tests), threads).env(CLUSTER_OF_ONE, 1),
        Run::of(on_epoll, threads).without_io_uring(),
    ];
    runs.iter().flat_map(Run::run).collect()
}

/// The `comparators` benchmark adds 42 crates and changes the features of others, so the gate lints
/// it only after a change. `check --long` always does.
fn have_comparators_changed() -> bool {
    !steps::works("git", &["diff", "--quiet", COMPARATORS_LINTED_AT, "--", "benches/comparators"])
}

pub(crate) fn clippy(with_comparators: bool) -> Job {
    let packages = if with_comparators { "--workspace".to_owned() } else { PACKAGES.join(" ") };
    let line = format!("clippy {packages} --all-targets --quiet -- -D warnings");
    Job::new("clippy", "cargo", &line.split_whitespace().collect::<Vec<_>>())
}

/// Returns a job that runs an xtask subcommand with the binaries that the test build has already
/// produced.
pub(crate) fn prebuilt(args: &[&str]) -> Job {
    Job::xtask(args).env(steps::PROGRAMS_ARE_BUILT, 1)
}

/// Whether a seccomp filter can make tests use epoll. If not, it reports a skip.
pub(crate) fn can_deny_io_uring(report: &mut Report) -> bool {
    let skip = |why| report.skip(format!("tests under a filter that denies io_uring: {why}"));
    seccomp::check_support().map_err(skip).is_ok()
}

pub(crate) fn run_step<I: IntoIterator<Item = Finished>>(
    report: &mut Report,
    name: &str,
    run: impl FnOnce() -> I,
) {
    report.step(name, |report| {
        report.record(run().into_iter().collect());
        Ok(())
    });
}

fn lint_sources(report: &mut Report) {
    report.step("tidy", |_| tidy::run());
    report.step("fmt", |_| steps::run("cargo", &["fmt", "--all", "--check"]));
    report.step("ruff and mypy", python_lint::run);
    report.step("eslint", javascript_lint::run);
}

pub(crate) fn build_unless_failed(report: &mut Report) -> Option<Built> {
    if report.has_failures() {
        report.skip("the remaining steps, because an earlier step failed".to_owned());
        return None;
    }
    report.step("build", |_| test_plan::build())
}
