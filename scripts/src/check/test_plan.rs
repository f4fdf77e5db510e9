//! Builds the workspace once, lists its tests, and turns them into jobs of one process per test.
//!
//! A test that `cargo test` ignores names the command that runs it: `#[ignore = "REASON: COMMAND"]`.

use crate::check::jobs::{BUILD_HANG_LIMIT, Job};
use crate::check::mutants;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use testkit::seeds::FailedSeed;

/// Modules of the `process` test binary. The default `cargo xtask check` runs a sample of their
/// tests a second time, on the epoll back end.
const ON_EPOLL: [&str; 10] = [
    "answers",
    "cluster",
    "fetch",
    "groups",
    "power_cut",
    "records",
    "scaling",
    "share_groups",
    "storage",
    "transactions",
];
/// Modules that also run against a single-node KRaft cluster, which must respond as a standalone
/// broker does.
const AS_CLUSTER_OF_ONE: [&str; 6] =
    ["answers", "bad_input", "fetch", "groups", "share_groups", "transactions"];
/// For the modules in `ON_EPOLL` and `AS_CLUSTER_OF_ONE`, the default `cargo xtask check` runs
/// every twelfth test a second time in that mode. `check --long` repeats all of them.
const GATE_REPEATS_ONE_IN: usize = 12;
/// Modules that the quick check runs.
const QUICK: [&str; 8] = [
    "admin",
    "answers",
    "bad_input",
    "command_line",
    "fetch",
    "records",
    "reference",
    "transactions",
];
/// The number of additional seeds that each simulation runs in one batch. Each is below the
/// simulation's default number of seeds; with at least the default, a simulation also asserts how
/// often every kind of fault occurred.
const SEEDS: [(&str, u64); 13] = [
    ("quorum", 2),
    ("tiered", 1),
    ("bucket", 2),
    ("damage", 8),
    ("replicated", 4),
    ("cluster", 4),
    ("compaction", 2),
    ("disks", 2),
    ("storage", 40),
    ("node", 40),
    ("groups", 60),
    ("consumers", 60),
    ("loadgen", 4),
];

/// The arguments of cargo that build what `cargo test` builds, and the criterion benchmarks.
const BUILD: [&str; 7] = [
    "test",
    "--no-run",
    "--quiet",
    "--tests",
    "--bench",
    "*",
    "--message-format=json-render-diagnostics",
];
/// The reason of the tests that need processor time when their timers expire.
const REAL_TIME: &str = "uses real time";
/// The reason of the tests whose first and recorded seeds also run in the gate. The module of such a
/// test has the name of its simulation.
const MANY_SEEDS: &str = "many seeds";

/// The command that runs a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tier {
    /// `cargo test`, which the gate runs too.
    Plain,
    /// The gate.
    Gate,
    /// The part `timing` of the long check.
    Timing,
    /// The part `loadgen` of the long check.
    Loadgen,
    /// The part `simulations` of the long check.
    Simulations,
    /// The part `backends` of the long check. Each of these tests chooses its own back end.
    PowerCut,
    /// Another command, which sets up a peer for the test.
    Other,
}

impl Tier {
    /// Reads the text of an `ignore` attribute. A test that no command runs is an error.
    fn of_ignored(text: &str) -> Result<Self, String> {
        match text.rsplit_once(": ").map(|(_, command)| command) {
            Some("cargo xtask check") => Ok(Self::Gate),
            Some("cargo xtask check --long --parts timing") => Ok(Self::Timing),
            Some("cargo xtask check --long --parts loadgen") => Ok(Self::Loadgen),
            Some("cargo xtask check --long --parts simulations") => Ok(Self::Simulations),
            Some("cargo xtask check --long --parts backends") => Ok(Self::PowerCut),
            Some("cargo xtask differential" | "docs/operations/object-store.md") => Ok(Self::Other),
            _ => Err(format!(
                "no check runs it, because it is ignored with {text:?}; write \
                 #[ignore = \"REASON: cargo xtask check\"], or see docs/internals/checks.md"
            )),
        }
    }
}

/// What a test mostly does, which decides how many tests run beside it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Group {
    /// Unit tests and the criterion benches in test mode.
    Unit,
    /// Tests of the deterministic simulator: they use a whole core.
    Simulation,
    /// Tests that start real processes and mostly wait for them.
    Process,
    /// Tests that use real timers or compare times. No simulation runs beside them.
    RealTime,
    /// Tests that need the whole machine. The long check runs them one at a time.
    Exclusive,
}

/// One test of one test binary.
pub(crate) struct Test {
    package: String,
    target: String,
    /// The test's name, or empty if the whole binary runs as one job, as a criterion bench does.
    name: String,
    executable: PathBuf,
    dir: PathBuf,
    pub(crate) tier: Tier,
    /// The text of its `ignore` attribute, or empty.
    reason: String,
}

impl Test {
    pub(crate) fn group(&self) -> Group {
        match (self.package.as_str(), self.target.as_str()) {
            ("sim" | "sim_cluster", _) => Group::Simulation,
            _ if self.tier == Tier::Loadgen => Group::Exclusive,
            _ if self.tier == Tier::Timing || self.reason.starts_with(REAL_TIME) => Group::RealTime,
            ("weir", "process" | "allocations") | ("loadgen", "integration" | "program") => {
                Group::Process
            }
            _ => Group::Unit,
        }
    }

    fn module(&self) -> &str {
        self.name.split("::").next().unwrap_or_default()
    }

    fn is_in(&self, modules: &[&str]) -> bool {
        self.target == "process" && modules.contains(&self.module())
    }

    /// Whether the gate runs the test, by itself or through `cargo test`.
    fn is_in_gate(&self) -> bool {
        matches!(self.tier, Tier::Plain | Tier::Gate)
    }

    pub(crate) fn is_quick(&self) -> bool {
        self.tier == Tier::Plain && (self.group() == Group::Unit || self.is_in(&QUICK))
    }

    pub(crate) fn is_fuzz(&self) -> bool {
        self.group() == Group::Unit && self.name.contains("fuzz")
    }

    /// Whether the test can use real sockets or files, so that the back end matters.
    pub(crate) fn does_io(&self) -> bool {
        let packages = [
            "admin",
            "benches",
            "client",
            "http",
            "loadgen",
            "object_store",
            "runtime",
            "storage",
            "weir",
        ];
        self.tier != Tier::PowerCut && packages.contains(&self.package.as_str())
    }

    pub(crate) fn job(&self) -> Job {
        let name = format!("{}/{} {}", self.package, self.target, self.name);
        let (cargo, args) = match self.name.as_str() {
            "" => (format!("cargo test --bench {}", self.target), Vec::new()),
            test => {
                ("cargo test --tests --".to_owned(), vec!["--include-ignored", "--exact", test])
            }
        };
        let repeat = format!("{cargo} {}", args.join(" "));
        let job =
            Job::new(name.trim_end(), &self.executable, &[&args[..], &["--nocapture"]].concat());
        job.in_dir(&self.dir).repeated_by(repeat.trim_end())
    }

    pub(crate) fn job_as_cluster_of_one(&self) -> Option<Job> {
        let job = || self.job().env("WEIR_CLUSTER_OF_ONE", 1).labelled("cluster of one");
        self.is_in(&AS_CLUSTER_OF_ONE).then(job)
    }
}

/// The first test of each of `modules`, and every `GATE_REPEATS_ONE_IN`th after it.
fn sample<'t>(tests: &'t [Test], modules: &'t [&str]) -> impl Iterator<Item = &'t Test> {
    let of = |module| tests.iter().filter(move |test| test.is_in_gate() && test.is_in(&[module]));
    modules.iter().copied().flat_map(move |module| of(module).step_by(GATE_REPEATS_ONE_IN))
}

/// The tests that the default `cargo xtask check` runs a second time on the epoll back end.
pub(crate) fn on_epoll_in_gate(tests: &[Test]) -> impl Iterator<Item = &Test> {
    let is_of_runtime = |test: &&Test| {
        test.is_in_gate() && (&*test.package, test.module()) == ("runtime", "runtime")
    };
    sample(tests, &ON_EPOLL).chain(tests.iter().filter(is_of_runtime))
}

/// The tests that the default `cargo xtask check` runs a second time against a one-node KRaft
/// cluster.
pub(crate) fn gate_jobs_as_cluster_of_one(tests: &[Test]) -> impl Iterator<Item = Job> {
    sample(tests, &AS_CLUSTER_OF_ONE).filter_map(Test::job_as_cluster_of_one)
}

/// The first and the recorded seeds of the simulations whose other seeds are in the long check.
pub(crate) fn gate_seed_jobs(tests: &[Test], failed: &[FailedSeed]) -> Vec<Job> {
    let jobs_of = |test: &Test| {
        let simulation = test.name.rsplit("::").nth(1).unwrap_or_default();
        let recorded = || failed.iter().filter(|failed| failed.simulation == simulation);
        // Only the whole test expects an open seed to fail.
        if recorded().any(|failed| failed.open.is_some()) {
            return vec![test.job()];
        }
        let job = |seed| test.job().env("WEIR_SEED", seed).labelled(&format!("seed {seed}"));
        [0].into_iter().chain(recorded().map(|failed| failed.seed)).map(job).collect()
    };
    tests.iter().filter(|test| test.reason.starts_with(MANY_SEEDS)).flat_map(jobs_of).collect()
}

/// One batch of seeds for every simulation, starting at the seed `from`.
pub(crate) fn seed_jobs(tests: &[Test], from: u64) -> Result<Vec<Job>, String> {
    let job = |(simulation, runs): (&str, u64)| {
        let is_main = |test: &&Test| test.name == mutants::main_test(simulation);
        let test = tests
            .iter()
            .find(is_main)
            .ok_or(format!("no test runs the {simulation} simulation"))?;
        let job = test.job().env("WEIR_FROM", from).env("WEIR_RUNS", runs);
        Ok(job.labelled(&format!("seeds {from}..{}", from + runs)))
    };
    SEEDS.into_iter().map(job).collect()
}

/// The number of seeds in one batch of `seed_jobs`.
pub(crate) fn seeds_per_batch() -> u64 {
    SEEDS.iter().map(|(_, runs)| runs).sum()
}

/// Builds every test binary and every program of the default members with one cargo command, and
/// lists the tests that a check can run.
pub(crate) fn build() -> Result<Vec<Test>, String> {
    let built = Job::new("test build", "cargo", &BUILD).hang_limit(BUILD_HANG_LIMIT).run_quietly();
    let (messages, diagnostics): (Vec<_>, Vec<_>) =
        built.output.lines().partition(|line| line.starts_with("{\""));
    diagnostics.iter().for_each(|line| eprintln!("{line}"));
    if let Some(why) = built.status.failure() {
        return Err(format!("the tests do not compile: {why}"));
    }
    let mut tests = Vec::new();
    for line in messages {
        let message: serde_json::Value = serde_json::from_str(line).unwrap_or_default();
        let (Some(executable), Some(manifest), Some(target), Some(true)) = (
            message["executable"].as_str(),
            message["manifest_path"].as_str(),
            message["target"]["name"].as_str(),
            message["profile"]["test"].as_bool(),
        ) else {
            continue;
        };
        let dir = Path::new(manifest).parent().ok_or("a manifest is in a directory")?;
        // The benches of one binary share their set-up and their assertions, so they are one job.
        let is_bench = message["target"]["kind"][0] == "bench";
        let package = dir.file_name().unwrap_or_default().to_string_lossy();
        let names = match is_bench {
            true => {
                BTreeMap::from([(String::new(), Some("cargo bench: cargo xtask check".into()))])
            }
            false => names_in(executable, dir)?,
        };
        for (name, ignored) in names {
            let tier = ignored.as_deref().map_or(Ok(Tier::Plain), Tier::of_ignored);
            tests.push(Test {
                tier: tier.map_err(|why| format!("{package}/{target} {name}: {why}"))?,
                reason: ignored.unwrap_or_default(),
                package: package.to_string(),
                target: target.to_owned(),
                name,
                executable: executable.into(),
                dir: dir.to_owned(),
            });
        }
    }
    tests.retain(|test| test.tier != Tier::Other);
    tests.sort_by_key(|test| (test.package.clone(), test.target.clone()));
    let modules = [&ON_EPOLL[..], &AS_CLUSTER_OF_ONE, &QUICK].concat();
    match modules.iter().find(|module| !tests.iter().any(|test| test.is_in(&[module]))) {
        Some(module) => Err(format!("the test plan names {module}, which has no tests")),
        None => Ok(tests),
    }
}

/// The name of each test in a binary and, if it is ignored, the text of its attribute.
fn names_in(executable: &str, dir: &Path) -> Result<BTreeMap<String, Option<String>>, String> {
    let run = |args: &[&str]| {
        let listed = Job::new("test list", executable, args).in_dir(dir).run_quietly();
        match listed.status.failure() {
            Some(why) => {
                Err(format!("{executable} cannot list its tests: {why}\n{}", listed.tail()))
            }
            None => Ok(listed.output),
        }
    };
    let listed = |text: &str| -> Vec<String> {
        text.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect()
    };
    let mut names: BTreeMap<_, _> =
        listed(&run(&["--list"])?).into_iter().map(|name| (name, None)).collect();
    let ignored = listed(&run(&["--list", "--ignored"])?);
    if !ignored.is_empty() {
        // The test harness prints the text only when it passes over the test in a run.
        let args =
            ["--exact", "--format=pretty"].into_iter().chain(ignored.iter().map(String::as_str));
        let report = run(&args.collect::<Vec<_>>())?;
        names.extend(ignored.iter().map(|name| (name.clone(), Some(ignore_text(&report, name)))));
    }
    Ok(names)
}

fn ignore_text(report: &str, test: &str) -> String {
    let own = report.lines().find(|line| line.starts_with(&format!("test {test} ")));
    own.and_then(|line| line.split_once("... ignored, ")).unwrap_or_default().1.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_test_must_name_a_command_that_runs_it() {
        let report = "test a::b ... ignored\ntest a::bc ... ignored, slow: cargo xtask check\n\
                      test d ... ignored, slow: cargo xtask check --long\ntest e ... ignored, flaky";
        let tier = |test| Tier::of_ignored(&ignore_text(report, test));
        assert_eq!(tier("a::bc"), Ok(Tier::Gate));
        assert!(["a::b", "d", "e"].into_iter().all(|test| tier(test).is_err()));
    }

    #[test]
    fn gate_runs_the_first_and_the_recorded_seeds_of_a_long_simulation() {
        let test = Test {
            package: "p".into(),
            target: "t".into(),
            name: "a::b::holds".into(),
            executable: PathBuf::new(),
            dir: PathBuf::new(),
            tier: Tier::Simulations,
            reason: MANY_SEEDS.into(),
        };
        let failed = [("a", 5), ("b", 7)].map(|(name, seed)| FailedSeed {
            simulation: name.into(),
            seed,
            open: None,
        });
        let names: Vec<_> =
            gate_seed_jobs(&[test], &failed).into_iter().map(|job| job.name).collect();
        assert_eq!(names, ["p/t a::b::holds [seed 0]", "p/t a::b::holds [seed 7]"]);
    }

    #[test]
    fn every_simulation_is_listed_in_the_table_of_additional_seed_counts() {
        assert!(
            mutants::SIMULATIONS
                .iter()
                .all(|simulation| SEEDS.iter().any(|(name, _)| name == simulation))
        );
    }
}
