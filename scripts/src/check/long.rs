//! `cargo xtask check --long`: the expensive tests, divided into parts that can be selected, and
//! a time budget after which no step starts.

use crate::check::gate::{self, CLUSTER_OF_ONE, cores, prebuilt, run_step};
use crate::check::jobs::{Job, LONG_HANG_LIMIT};
use crate::check::mutants;
use crate::check::nextest::{Profile, Run};
use crate::check::report::Report;
use crate::check::test_plan::{self, Built, Group, Test, Tier};
use crate::compat::operations::LAST_RELEASE;
use crate::support::steps::{self, Done, is_ci, works};
use std::time::{Duration, Instant, UNIX_EPOCH};

/// A part of the long check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    /// Every test that does I/O, on io_uring and on epoll, the real clients on epoll, the matrix of power cuts, and the tests of single responses against a cluster of one
    Backends,
    /// The tests that compare times, such as the delay that one client causes for others
    Timing,
    /// The tests of loadgen that need the whole machine: faults, stalls, overload, the comparison with librdkafka, and Kafka 3 with ZooKeeper
    Loadgen,
    /// `cargo install` and the release archive, each running the main job, and the container image, with its push to a local registry
    Install,
    /// A build for arm64 under QEMU: the tests of the record, wire and storage formats, and a verified load
    Arm64,
    /// Upgrades from the data of every release, and the commands in the manual of the last one
    Releases,
    /// The alert rules and the dashboard, with a real Prometheus
    Alerts,
    /// The balancer on real brokers under load
    Balancing,
    /// The Helm chart on a real Kubernetes
    Kubernetes,
    /// Tiered storage on a real S3 server, through crashes and a restore
    Tiered,
    /// Kills, power cuts, network partitions and disk faults under load, on real processes
    Chaos,
    /// Hostile and stalled clients, and the sizes that the manual states, on a release build
    Limits,
    /// An hour of mixed load, in which memory and open files must not grow
    Soak,
    /// Deliberate slow-downs, which the regression checks must detect
    SlowDowns,
    /// Criterion against the last release, and clippy on the comparators
    Criterion,
    /// Apache Kafka as a peer, its Java clients and its tools
    Java,
    /// Test suites that the authors of Kafka clients wrote, and the web console in Chromium
    Suites,
    /// Licences and security advisories of dependencies
    Audit,
    /// The fuzz tests, with a fresh seed and more inputs, and the coverage-guided targets
    Fuzz,
    /// A random sample of all mutants, or those that --mutants names
    Mutants,
    /// All fixed seeds of the simulations of whole brokers, in which each kind of fault must occur
    Simulations,
    /// The write policy and the model of `loadgen plan` on fresh seeds, of which a known share may miss
    Models,
    /// Fresh simulator seeds
    Seeds,
}

/// One unit of work in a part (a selectable group of tests) of `cargo xtask check --long`.
#[derive(Clone, Copy)]
enum Step {
    /// A subcommand of xtask, and the programs that it needs, or `ROOT`.
    Xtask(&'static [&'static str], &'static [&'static str]),
    Backends,
    PowerCut,
    Timing,
    Loadgen,
    Simulations,
    Models,
    Comparators,
    Fuzz,
    Mutants,
    Seeds,
}

/// The number of inputs that each fuzz test generates.
const FUZZ_RUNS: u32 = 200_000;
const JAVA: &[&str] = &["java", "mvn"];
const ROOT: &str = "root";

const JAVA_STEPS: [&[&str]; 16] = [
    &["compat", "java-groups"],
    &["compat", "mixed"],
    &["compat", "tiered"],
    &["compat", "secure"],
    &["compat", "oauth"],
    &["compat", "admission"],
    &["configurations", "--kafka"],
    &["differential"],
    &["balancing", "--kafka"],
    &["fidelity", "--java"],
    &["quotas"],
    &["compat", "controllers"],
    &["compat", "quorum"],
    &["compat", "shadow"],
    &["compat", "java-tools"],
    &["procedures", "--client", "java"],
];

impl Part {
    /// The name in `--parts`.
    fn name(self) -> String {
        let value = clap::ValueEnum::to_possible_value(&self);
        value.expect("no part is hidden").get_name().to_owned()
    }

    fn steps(self) -> Vec<Step> {
        use Step::Xtask;
        match self {
            Self::Backends => vec![Step::Backends, Step::PowerCut],
            Self::Timing => vec![Step::Timing],
            Self::Loadgen => {
                vec![Step::Loadgen, Xtask(&["fidelity"], &["python3"]), Xtask(&["zookeeper"], JAVA)]
            }
            Self::Simulations => vec![Step::Simulations],
            Self::Install => vec![
                Xtask(&["install-test"], &["git"]),
                Xtask(&["image-test"], &["python3", "kcat", "ip", "openssl", "keytool"]),
            ],
            Self::Arm64 => vec![Xtask(&["arm64"], &[])],
            Self::Releases => vec![Xtask(&["releases"], &["git", "python3"])],
            Self::Alerts => vec![Xtask(&["alerts"], &["python3"])],
            Self::Balancing => vec![Xtask(&["balancing"], &["python3"])],
            Self::Kubernetes => vec![Xtask(&["kubernetes"], &["git", "python3", "ip", "openssl"])],
            Self::Tiered => vec![Xtask(&["tiered"], &["python3"])],
            Self::Chaos => vec![
                Xtask(&["chaos"], &[ROOT, "python3", "ip"]),
                Xtask(&["kill"], &[]),
                Xtask(&["exactly-once"], &["python3"]),
                Xtask(&["power-cut"], &[ROOT]),
                Xtask(&["mixed", "--kills", "100"], JAVA),
            ],
            Self::Limits => vec![
                Xtask(&["attack"], &[]),
                Xtask(&["overload"], &[]),
                Xtask(&["bench", "limits"], &[]),
                Xtask(&["bench", "wide"], &[]),
            ],
            Self::Soak => vec![Xtask(&["soak"], &[])],
            Self::SlowDowns => vec![
                Xtask(&["bench", "--prove", "counts"], &["git"]),
                Xtask(&["bench", "--prove", "instructions"], &["git"]),
                Xtask(&["bench", "--prove", "times"], &["git"]),
            ],
            Self::Criterion => {
                vec![Xtask(&["bench", "--compare", LAST_RELEASE], &["git"]), Step::Comparators]
            }
            Self::Java => JAVA_STEPS.map(|args| Xtask(args, JAVA)).to_vec(),
            Self::Suites => vec![
                Xtask(&["compat", "librdkafka"], &["make"]),
                Xtask(&["compat", "librdkafka-consumer"], &["make"]),
                Xtask(&["compat", "kafka-python"], &["python3"]),
                Xtask(&["compat", "serializers"], &["python3"]),
                Xtask(&["compat", "rdkafka"], &["make"]),
                Xtask(&["compat", "rskafka"], &[]),
                Xtask(&["compat", "kgo"], &["go"]),
                Xtask(&["compat", "replicas"], &["python3", "go", "node"]),
                Xtask(&["procedures", "--client", "go"], &["go"]),
                Xtask(&["compat", "streams-smoke"], JAVA),
                Xtask(&["compat", "log-compaction-tester"], JAVA),
                Xtask(&["compat", "connect"], JAVA),
                Xtask(&["compat", "console"], &["java", "mvn", "chromium", "openssl"]),
            ],
            Self::Audit => vec![Xtask(&["audit"], &[])],
            Self::Fuzz => vec![Step::Fuzz, Xtask(&["fuzz"], &["c++", "openssl"])],
            Self::Mutants => vec![Step::Mutants],
            Self::Models => vec![Step::Models],
            Self::Seeds => vec![Step::Seeds],
        }
    }
}

/// Reads a budget such as `90s`, `30m` or `2h`.
pub(crate) fn parse_budget(text: &str) -> Result<Duration, String> {
    let seconds = [("s", 1), ("m", 60), ("h", 3600)].into_iter().find_map(|(unit, seconds)| {
        let count: u32 = text.strip_suffix(unit)?.parse().ok()?;
        (count > 0).then(|| u64::from(count) * seconds)
    });
    seconds.map(Duration::from_secs).ok_or_else(|| "expected a time such as 90s, 30m or 2h".into())
}

/// The steps of all parts, one of each part in turn, so that a short budget still reaches every
/// part. Each part starts at a step that depends on `seed`, so repeated runs reach every step.
fn schedule(parts: &[Part], seed: u64) -> Vec<(Part, Step)> {
    let mut steps = Vec::new();
    for part in parts {
        let mut own = part.steps();
        let first = seed as usize % own.len();
        own.rotate_left(first);
        steps.extend(own.into_iter().map(|step| (*part, step)).enumerate());
    }
    steps.sort_by_key(|(round, _)| *round);
    steps.into_iter().map(|(_, step)| step).collect()
}

/// Returns the xtask subcommands, with their arguments, that these parts of the long check run. A
/// subcommand is left out if `has` is false for one of its needs.
pub(crate) fn verbs(parts: &[Part], has: fn(&str) -> bool) -> Vec<&'static [&'static str]> {
    let verb = |step| match step {
        Step::Xtask(args, needs) => needs.iter().all(|need| has(need)).then_some(args),
        Step::Backends => Some(&["compat"][..]),
        Step::PowerCut
        | Step::Timing
        | Step::Loadgen
        | Step::Simulations
        | Step::Models
        | Step::Comparators
        | Step::Fuzz
        | Step::Mutants
        | Step::Seeds => None,
    };
    parts.iter().flat_map(|part| part.steps()).filter_map(verb).collect()
}

/// Builds the tests and runs the selected parts of `cargo xtask check --long`. The time budget
/// starts after the build.
pub(crate) fn run(parts: &[Part], budget: Duration, mutants: Option<&str>) -> Done {
    let mut report = Report::of_check(&[]);
    let Some(built) = gate::build_unless_failed(&mut report) else { return report.finish() };
    let tests = &built.tests;
    let of_tier = |tier, threads| Run::of(tests.iter().filter(|test| test.tier == tier), threads);
    let seed = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let deadline = Instant::now() + budget;
    for (part, step) in schedule(parts, seed) {
        let left = deadline.saturating_duration_since(Instant::now());
        // Mutation tests and simulator seeds could run forever, so each gets an equal time share.
        let share = left.min(budget / parts.len() as u32);
        report.in_part(&part.name(), |report| match step {
            Step::Xtask(args, needs) => match needs.iter().find(|need| !is_available(need)) {
                Some(need) => report.skip(format!("{}: it needs {need}", args.join(" "))),
                None => run_long_job(report, prebuilt(args), deadline),
            },
            Step::Backends => run_on_both_backends(report, &built, deadline),
            Step::PowerCut => run_tests(
                report,
                "power cuts",
                of_tier(Tier::PowerCut, cores()).profile(Profile::Long),
                deadline,
            ),
            Step::Timing => run_tests(report, "timing", of_tier(Tier::Timing, cores()), deadline),
            Step::Loadgen => run_tests(report, "loadgen", of_tier(Tier::Loadgen, 1), deadline),
            Step::Simulations => run_tests(
                report,
                "simulations",
                of_tier(Tier::Simulations, cores()).profile(Profile::Long),
                deadline,
            ),
            Step::Models => run_tests(
                report,
                "models",
                of_tier(Tier::Models, 1).profile(Profile::Long).env("WEIR_FROM", seed),
                deadline,
            ),
            Step::Comparators => run_long_job(report, gate::clippy(true), deadline),
            Step::Fuzz => {
                let run = Run::of(tests.iter().filter(|test| test.is_fuzz()), cores())
                    .profile(Profile::Long);
                run_tests(
                    report,
                    "fuzz tests",
                    run.env("WEIR_SEED", seed).env("WEIR_FUZZ_RUNS", FUZZ_RUNS),
                    deadline,
                );
            }
            Step::Mutants => run_mutants(report, mutants.unwrap_or_default(), share),
            Step::Seeds => run_seeds(report, tests, seed, share),
        });
    }
    report.record_unchecked_parts(is_ci());
    report.finish()
}

/// Whether this machine has a program or, for `ROOT`, whether the check runs as root.
pub(crate) fn is_available(need: &str) -> bool {
    match need {
        ROOT => steps::output("id", &["-u"]).is_ok_and(|id| id == "0"),
        program => works("sh", &["-c", &format!("command -v {program}")]),
    }
}

fn run_long_job(report: &mut Report, job: Job, deadline: Instant) {
    let name = job.name.clone();
    if Instant::now() >= deadline {
        return report.skip(format!("{name}: the time budget ran out"));
    }
    run_step(report, &name, || [job.hang_limit(LONG_HANG_LIMIT).run()]);
}

fn run_tests(report: &mut Report, name: &str, run: Run<'_>, deadline: Instant) {
    if Instant::now() >= deadline {
        return report.skip(format!("{name}: the time budget ran out"));
    }
    run_step(report, name, || run.run());
}

/// The mutants run in this process, because each of their commands has its own hang limit.
fn run_mutants(report: &mut Report, only: &str, share: Duration) {
    if share.is_zero() {
        return report.skip("mutants: the time budget ran out".to_owned());
    }
    report.step("mutants", |report| {
        let tally = mutants::check(only, mutants::RUNS, false, Some(share))?;
        report.pass(tally.caught);
        tally.skip_reason().into_iter().for_each(|reason| report.skip(reason));
        tally.result()
    });
}

fn run_on_both_backends(report: &mut Report, built: &Built, deadline: Instant) {
    let (tests, can_deny) = (&built.tests, gate::can_deny_io_uring(report));
    for (name, group, width) in [
        ("unit tests", Group::Unit, cores()),
        ("process-level tests", Group::Process, 2 * cores()),
        ("tests that use real time", Group::RealTime, cores() + 1),
        ("loadgen as a program", Group::Exclusive, 1),
    ] {
        let chosen = || tests.iter().filter(|test| test.group() == group && test.does_io());
        let on_epoll = Run::of(chosen().filter(|_| can_deny), width).without_io_uring();
        run_tests(report, &format!("{name} on epoll"), on_epoll, deadline);
        run_tests(report, name, Run::of(chosen(), width), deadline);
    }
    let as_cluster = Run::of(tests.iter().filter(|test| test.suits_cluster_of_one()), 2 * cores());
    run_tests(report, "responses of a cluster of one", as_cluster.env(CLUSTER_OF_ONE, 1), deadline);
    let on_epoll = built.benchmark_jobs().chain([prebuilt(&["compat"])]).filter(|_| can_deny);
    on_epoll.for_each(|job| run_long_job(report, job.without_io_uring(), deadline));
}

fn run_seeds(report: &mut Report, tests: &[Test], seed: u64, share: Duration) {
    if share.is_zero() {
        return report.skip("fresh seeds: the time budget ran out".to_owned());
    }
    report.step("fresh seeds", |report| {
        let (until, mut seeds) = (Instant::now() + share, 0);
        while Instant::now() < until {
            for (test, runs) in test_plan::with_fresh_seeds(tests)? {
                // A simulation spreads its seeds over the cores.
                let run = Run::of([test], 1).env("WEIR_FROM", seed + seeds);
                report.record(run.env("WEIR_RUNS", runs).run());
                seeds += runs;
            }
        }
        println!("    ran {seeds} seeds");
        Ok(())
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_budget_parses_only_as_a_positive_integer_with_a_unit() {
        assert_eq!(parse_budget("30m"), Ok(Duration::from_secs(1800)));
        assert_eq!(parse_budget("2h"), Ok(Duration::from_secs(7200)));
        assert!(
            ["30", "0s", "-1m", "m", "1.5h", ""].iter().all(|text| parse_budget(text).is_err())
        );
    }

    #[test]
    fn long_check_schedules_one_step_of_every_part_before_any_second_step() {
        for seed in 0..10 {
            let steps = schedule(&[Part::Java, Part::Suites, Part::Seeds], seed);
            assert!(matches!(steps[2], (Part::Seeds, Step::Seeds)));
            assert_eq!(steps.len(), Part::Java.steps().len() + Part::Suites.steps().len() + 1);
        }
    }

    #[test]
    fn every_client_test_suite_is_run_by_some_part_of_the_long_check() {
        let steps = schedule(<Part as clap::ValueEnum>::value_variants(), 0);
        for suite in crate::compat::suites::SUITES {
            let runs_it =
                |step: &Step| matches!(step, Step::Xtask(["compat", name], _) if *name == suite);
            assert!(steps.iter().map(|(_, step)| step).any(runs_it), "{suite}");
        }
    }

    fn workflow(name: &str) -> String {
        steps::read(&steps::top().join(".github/workflows").join(name)).unwrap()
    }

    /// The text after `key` in each line that has it, up to `end`.
    fn values<'t>(text: &'t str, key: &str, end: char) -> Vec<&'t str> {
        text.lines().filter_map(|line| line.split_once(key)?.1.split(end).next()).collect()
    }

    #[test]
    fn nightly_workflow_runs_every_part_once() {
        let workflow = workflow("check.yml");
        let entries = values(&workflow, "{parts: \"", '"');
        let mut nightly: Vec<&str> = entries.iter().flat_map(|entry| entry.split(',')).collect();
        let parts = <Part as clap::ValueEnum>::value_variants();
        let mut parts: Vec<String> = parts.iter().map(|part| part.name()).collect();
        nightly.sort_unstable();
        parts.sort_unstable();
        assert_eq!(nightly, parts);
    }

    #[test]
    fn nightly_timeout_outlasts_a_hang_at_the_end_of_the_budget() {
        let workflow = workflow("check.yml");
        let long = workflow.split_once("\n  long:\n").unwrap().1;
        let timeout = parse_budget(&format!("{}m", values(long, "timeout-minutes: ", ' ')[0]));
        let budgets = values(long, "budget: ", '}').into_iter();
        let budget = budgets.map(|budget| parse_budget(budget).unwrap()).max().unwrap();
        let build = crate::check::jobs::BUILD_HANG_LIMIT;
        assert!(build + budget + LONG_HANG_LIMIT <= timeout.unwrap());
    }

    #[test]
    fn workflows_pin_the_same_rust_version() {
        let (check, release) = (workflow("check.yml"), workflow("release.yml"));
        let pinned = values(&check, "RUSTUP_TOOLCHAIN: ", ' ');
        assert!(matches!(pinned[..], [version] if version.split('.').count() == 3), "{pinned:?}");
        assert_eq!(values(&release, "image: rust:", '-'), pinned);
    }
}
