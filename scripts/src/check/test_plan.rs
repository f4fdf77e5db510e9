//! Builds the workspace once, lists its tests, and turns them into jobs of one process per test.

use crate::check::jobs::Job;
use crate::check::mutants;
use crate::support::steps::top;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use testkit::Command;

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
/// every sixth test a second time in that mode. `check --long` repeats all of them.
const GATE_REPEATS_ONE_IN: usize = 6;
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
/// The name of the unit test that runs `cargo xtask tidy` under plain `cargo test`. `cargo xtask
/// check` leaves it out, because it runs tidy as a step of its own.
const TIDY_TEST: &str = "check::tidy::tests::the_checkout_is_tidy";
/// Exhaustive unit tests, which the quick check omits.
const SLOW_UNIT_TESTS: [&str; 2] = [
    "directories::crash_at_any_step_of_a_move_between_log_directories_loses_no_record",
    "record_walk::tests::valid_records_match_their_batch_header",
];
/// Modules that compare latencies or memory, and therefore run without other work beside them.
const TIMING_SENSITIVE: [&str; 4] = ["attacks", "memory_limit", "overload", "slices"];
/// The package and the binary whose ignored tests are `Group::Exclusive`.
const EXCLUSIVE: (&str, &str) = ("loadgen", "program");
/// The number of additional seeds that each simulation runs in one batch. Each is below the
/// simulation's default number of seeds; with at least the default, a simulation also asserts how
/// often every kind of fault occurred.
const SEEDS: [(&str, u64); 10] = [
    ("quorum", 2),
    ("tiered", 1),
    ("bucket", 2),
    ("replicated", 4),
    ("cluster", 4),
    ("compaction", 2),
    ("storage", 40),
    ("node", 40),
    ("groups", 60),
    ("consumers", 60),
];

/// What a test mostly does, which decides how many tests run beside it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Group {
    /// Unit tests and the criterion benches in test mode.
    Unit,
    /// Tests of the deterministic simulator: they use a whole core.
    Simulation,
    /// Tests that start real processes and mostly wait for them.
    Process,
    /// Tests that start real processes and compare timings.
    TimingSensitive,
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
    is_exclusive: bool,
}

impl Test {
    pub(crate) fn group(&self) -> Group {
        match (self.package.as_str(), self.target.as_str()) {
            ("sim" | "sim_cluster", _) => Group::Simulation,
            _ if self.is_exclusive => Group::Exclusive,
            ("loadgen", "integration") if self.module() == "outputs" => Group::Process,
            ("loadgen", "integration" | "program") => Group::TimingSensitive,
            _ if self.is_in(&TIMING_SENSITIVE) => Group::TimingSensitive,
            ("weir", "process" | "allocations") => Group::Process,
            _ => Group::Unit,
        }
    }

    fn module(&self) -> &str {
        self.name.split("::").next().unwrap_or_default()
    }

    fn is_in(&self, modules: &[&str]) -> bool {
        self.target == "process" && modules.contains(&self.module())
    }

    pub(crate) fn is_quick(&self) -> bool {
        self.group() == Group::Unit && !SLOW_UNIT_TESTS.contains(&&*self.name) || self.is_in(&QUICK)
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
        packages.contains(&self.package.as_str())
    }

    pub(crate) fn job(&self) -> Job {
        let name = format!("{}/{} {}", self.package, self.target, self.name);
        let args: &[&str] = match self.group() {
            Group::Exclusive => &["--exact", &self.name, "--nocapture", "--ignored"],
            _ if self.name.is_empty() => &[],
            _ => &["--exact", &self.name, "--nocapture"],
        };
        Job::new(name.trim_end(), &self.executable, args).in_dir(&self.dir)
    }

    pub(crate) fn job_as_cluster_of_one(&self) -> Option<Job> {
        let job = || self.job().env("WEIR_CLUSTER_OF_ONE", 1).labelled("cluster of one");
        self.is_in(&AS_CLUSTER_OF_ONE).then(job)
    }
}

/// The first test of each of `modules`, and every `GATE_REPEATS_ONE_IN`th after it.
fn sample<'t>(tests: &'t [Test], modules: &'t [&str]) -> impl Iterator<Item = &'t Test> {
    let of = |module| tests.iter().filter(move |test| test.is_in(&[module]));
    modules.iter().copied().flat_map(move |module| of(module).step_by(GATE_REPEATS_ONE_IN))
}

/// The tests that the default `cargo xtask check` runs a second time on the epoll back end.
pub(crate) fn on_epoll_in_gate(tests: &[Test]) -> impl Iterator<Item = &Test> {
    let is_of_runtime = |test: &&Test| (&*test.package, test.module()) == ("runtime", "runtime");
    sample(tests, &ON_EPOLL).chain(tests.iter().filter(is_of_runtime))
}

/// The tests that the default `cargo xtask check` runs a second time against a one-node KRaft
/// cluster.
pub(crate) fn gate_jobs_as_cluster_of_one(tests: &[Test]) -> impl Iterator<Item = Job> {
    sample(tests, &AS_CLUSTER_OF_ONE).filter_map(Test::job_as_cluster_of_one)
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

/// Builds every test binary and every program with one cargo command, and lists the tests. The
/// `comparators` crate, which benchmarks other async runtimes, is left to clippy; the workspace has
/// no doctests.
pub(crate) fn build() -> Result<Vec<Test>, String> {
    let output = Command::new("cargo")
        .args(["test", "--no-run", "--quiet", "--workspace", "--exclude", "comparators"])
        .args(["--tests", "--message-format", "json-render-diagnostics"])
        .current_dir(top())
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| format!("cargo: {error}"))?;
    if !output.status.success() {
        return Err("the tests do not compile".to_owned());
    }
    let mut tests = Vec::new();
    for line in String::from_utf8_lossy(&output.stdout).lines() {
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
            true => vec![(String::new(), false)],
            false => names_in(executable, dir)?,
        };
        let runs =
            |(_, is_ignored): &(String, bool)| !is_ignored || (&*package, target) == EXCLUSIVE;
        tests.extend(names.into_iter().filter(runs).map(|(name, is_exclusive)| Test {
            is_exclusive,
            package: package.to_string(),
            target: target.to_owned(),
            name,
            executable: executable.into(),
            dir: dir.to_owned(),
        }));
    }
    tests.retain(|test| test.name != TIDY_TEST);
    tests.sort_by_key(|test| (test.package.clone(), test.target.clone()));
    if let Some(name) =
        SLOW_UNIT_TESTS.iter().find(|name| tests.iter().all(|test| test.name != **name))
    {
        return Err(format!("the test plan names {name}, which does not exist"));
    }
    let modules = [&ON_EPOLL[..], &AS_CLUSTER_OF_ONE, &QUICK, &TIMING_SENSITIVE].concat();
    match modules.iter().find(|module| !tests.iter().any(|test| test.is_in(&[module]))) {
        Some(module) => Err(format!("the test plan names {module}, which has no tests")),
        None => Ok(tests),
    }
}

/// The name of each test in a binary, and whether it is ignored.
fn names_in(executable: &str, dir: &Path) -> Result<Vec<(String, bool)>, String> {
    let ignored = list(executable, dir, &["--ignored"])?;
    let marked = |name: String| (name.clone(), ignored.contains(&name));
    Ok(list(executable, dir, &[])?.into_iter().map(marked).collect())
}

fn list(executable: &str, dir: &Path, flags: &[&str]) -> Result<Vec<String>, String> {
    let mut command = Command::new(executable);
    command.args(["--list", "--format", "terse"]).args(flags).current_dir(dir);
    let output = command.output().map_err(|error| format!("{executable}: {error}"))?;
    if !output.status.success() {
        let reported = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{executable} cannot list its tests: {}\n{reported}", output.status));
    }
    let name = |line: &str| line.strip_suffix(": test").map(str::to_owned);
    Ok(String::from_utf8_lossy(&output.stdout).lines().filter_map(name).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_simulation_is_listed_in_the_table_of_additional_seed_counts() {
        assert!(
            mutants::SIMULATIONS
                .iter()
                .all(|simulation| SEEDS.iter().any(|(name, _)| name == simulation))
        );
    }
}
