//! Builds the workspace once, lists its tests, and sorts them into tiers and groups.
//!
//! A test that `cargo test` ignores names the command that runs it: `#[ignore = "REASON: COMMAND"]`.

use crate::check::jobs::{BUILD_HANG_LIMIT, Job};
use crate::check::mutants;
use crate::support::steps::{self, top};
use crate::tools::cargo_plugins;
use serde_json::Value;
use std::collections::BTreeMap;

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
const SEEDS: [(&str, u64); 12] = [
    ("quorum", 2),
    ("tiered", 2),
    ("bucket", 2),
    ("damage", 8),
    ("replicated", 4),
    ("cluster", 4),
    ("compaction", 2),
    ("storage", 40),
    ("node", 40),
    ("groups", 60),
    ("consumers", 60),
    ("loadgen", 4),
];

/// The packages that a check builds. The comparators need 42 more crates.
pub(crate) const PACKAGES: [&str; 2] = ["--workspace", "--exclude=comparators"];
/// The files that describe the build, so that nextest need not call cargo.
pub(crate) const BINARIES: &str = "target/check/binaries.json";
pub(crate) const METADATA: &str = "target/check/metadata.json";
/// The reason of the tests that need processor time when their timers expire.
const REAL_TIME: &str = "uses real time";
/// The reason of the tests whose first and recorded seeds also run in the gate.
const MANY_SEEDS: &str = "many seeds";

/// The command that runs a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tier {
    /// A test without `ignore`. `cargo test` runs those of the default members, and the gate all.
    Plain,
    /// The gate.
    Gate,
    /// The part `timing` of the long check.
    Timing,
    /// The part `loadgen` of the long check.
    Loadgen,
    /// The part `simulations` of the long check.
    Simulations,
    /// The part `models` of the long check.
    Models,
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
            Some("cargo xtask check --long --parts models") => Ok(Self::Models),
            Some("cargo xtask check --long --parts backends") => Ok(Self::PowerCut),
            Some(
                "cargo xtask differential"
                | "cargo xtask compat console"
                | "docs/operations/object-store.md",
            ) => Ok(Self::Other),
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
    /// Unit tests.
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
    /// The name by which nextest knows the binary.
    pub(crate) binary_id: String,
    pub(crate) name: String,
    /// Whether `cargo test` builds its binary.
    is_in_cargo_test: bool,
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

    /// Whether the gate runs the test after `cargo test`, which does not.
    pub(crate) fn is_left_to_gate(&self) -> bool {
        self.tier == Tier::Gate || self.tier == Tier::Plain && !self.is_in_cargo_test
    }

    /// Whether the gate runs the first and the recorded seeds, and the long check the others.
    pub(crate) fn has_many_seeds(&self) -> bool {
        self.reason.starts_with(MANY_SEEDS)
    }

    pub(crate) fn is_quick(&self) -> bool {
        self.tier == Tier::Plain && (self.group() == Group::Unit || self.is_in(&QUICK))
    }

    pub(crate) fn is_fuzz(&self) -> bool {
        self.group() == Group::Unit && self.name.contains("fuzz")
    }

    /// Whether the test can use real sockets or files, so that the back end matters.
    pub(crate) fn does_io(&self) -> bool {
        let packages =
            ["admin", "client", "http", "loadgen", "object_store", "runtime", "storage", "weir"];
        ![Tier::PowerCut, Tier::Models].contains(&self.tier)
            && packages.contains(&self.package.as_str())
    }

    pub(crate) fn suits_cluster_of_one(&self) -> bool {
        self.is_in(&AS_CLUSTER_OF_ONE)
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
pub(crate) fn as_cluster_of_one_in_gate(tests: &[Test]) -> impl Iterator<Item = &Test> {
    sample(tests, &AS_CLUSTER_OF_ONE)
}

/// The test of each simulation that gets fresh seeds, and its number of seeds in one batch.
pub(crate) fn with_fresh_seeds(tests: &[Test]) -> Result<Vec<(&Test, u64)>, String> {
    let find = |(simulation, runs): (&str, u64)| {
        let test = tests.iter().find(|test| test.name == mutants::main_test(simulation));
        Ok((test.ok_or(format!("no test runs the {simulation} simulation"))?, runs))
    };
    SEEDS.into_iter().map(find).collect()
}

/// The tests and the criterion benchmarks of a build.
pub(crate) struct Built {
    pub(crate) tests: Vec<Test>,
    /// The name and the path of each benchmark's program.
    benchmarks: Vec<(String, String)>,
}

impl Built {
    /// Runs the steps of each benchmark once. They share their set-up and their assertions.
    pub(crate) fn benchmark_jobs(&self) -> impl Iterator<Item = Job> {
        self.benchmarks
            .iter()
            .map(|(name, path)| Job::new(name, path, &[]).in_dir(&top().join("benches")))
    }
}

/// Runs a command that prints JSON, and stores that in `file`.
fn stored_json(job: Job, file: &str) -> Result<Value, String> {
    let ended = job.hang_limit(BUILD_HANG_LIMIT).run_quietly();
    let (json, diagnostics): (Vec<_>, Vec<_>) =
        ended.output.lines().partition(|line| line.starts_with("{\""));
    diagnostics.iter().for_each(|line| eprintln!("{line}"));
    if let Some(why) = ended.status.failure() {
        return Err(format!("the {} failed: {why}", ended.name));
    }
    steps::write(&top().join(file), &json.concat())?;
    json.concat().parse().map_err(|error| format!("{file}: {error}"))
}

/// Builds every test binary and every program, and lists the tests that a check can run.
pub(crate) fn build() -> Result<Built, String> {
    let list = "nextest list --cargo-quiet --list-type=binaries-only --message-format=json --lib --bin=scripts --examples --test=* --bench=*";
    let list: Vec<_> = list.split(' ').chain(PACKAGES).collect();
    let binaries = stored_json(Job::new("test build", cargo_plugins::nextest()?, &list), BINARIES)?;
    let metadata = Job::new("list of packages", "cargo", &["metadata", "--format-version=1"]);
    let metadata = stored_json(metadata, METADATA)?;
    if let Some(target) = unbuilt_target(&binaries, &metadata) {
        return Err(format!("the test build omits {target}, so its tests would not run"));
    }
    let (mut tests, mut benchmarks) = (Vec::new(), Vec::new());
    for (binary_id, binary) in binaries["rust-binaries"].as_object().into_iter().flatten() {
        let text = |key: &str| binary[key].as_str().unwrap_or_default().to_owned();
        if binary["kind"] == "bench" {
            benchmarks.push((binary_id.clone(), text("binary-path")));
            continue;
        }
        for (name, ignored) in names_in(&text("binary-path"))? {
            let tier = ignored.as_deref().map_or(Ok(Tier::Plain), Tier::of_ignored);
            tests.push(Test {
                tier: tier.map_err(|why| format!("{binary_id} {name}: {why}"))?,
                reason: ignored.unwrap_or_default(),
                package: binary_id.split("::").next().unwrap_or_default().to_owned(),
                target: text("binary-name"),
                binary_id: binary_id.clone(),
                name,
                is_in_cargo_test: is_in_cargo_test(binary, &metadata),
            });
        }
    }
    tests.retain(|test| test.tier != Tier::Other);
    tests.sort_by_key(|test| (test.package.clone(), test.target.clone()));
    let modules = [&ON_EPOLL[..], &AS_CLUSTER_OF_ONE, &QUICK].concat();
    match modules.iter().find(|module| !tests.iter().any(|test| test.is_in(&[module]))) {
        Some(module) => Err(format!("the test plan names {module}, which has no tests")),
        None => Ok(Built { tests, benchmarks }),
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Names a target of the workspace that has tests, but no test binary.
fn unbuilt_target(binaries: &Value, metadata: &Value) -> Option<String> {
    let built = || binaries["rust-binaries"].as_object().into_iter().flat_map(|all| all.values());
    let is_member =
        |package: &&Value| items(&metadata["workspace_members"]).any(|id| *id == package["id"]);
    items(&metadata["packages"]).filter(is_member).find_map(|package| {
        let has_tests = |target: &&Value| target["test"] == true || target["kind"][0] == "test";
        let is_unbuilt = |target: &&Value| {
            !built().any(|one| {
                one["package-id"] == package["id"] && one["binary-name"] == target["name"]
            })
        };
        let target = items(&package["targets"]).filter(has_tests).find(is_unbuilt)?;
        Some(format!("the target {} of {}", target["name"], package["name"]))
    })
}

/// Whether a binary belongs to a default member, and its target does not have `test = false`.
fn is_in_cargo_test(binary: &Value, metadata: &Value) -> bool {
    let id = &binary["package-id"];
    let package = items(&metadata["packages"]).filter(|package| package["id"] == *id);
    let mut targets = package.flat_map(|package| items(&package["targets"]));
    items(&metadata["workspace_default_members"]).any(|member| member == id)
        && targets.any(|target| target["name"] == binary["binary-name"] && target["test"] == true)
}

/// The name of each test in a binary and, if it is ignored, the text of its attribute.
fn names_in(executable: &str) -> Result<BTreeMap<String, Option<String>>, String> {
    let run = |args: &[&str]| {
        let listed = Job::new("test list", executable, args).run_quietly();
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
    use serde_json::json;

    #[test]
    fn ignored_test_must_name_a_command_that_runs_it() {
        let report = "test a::b ... ignored\ntest a::bc ... ignored, slow: cargo xtask check\n\
                      test d ... ignored, slow: cargo xtask check --long\ntest e ... ignored, flaky";
        let tier = |test| Tier::of_ignored(&ignore_text(report, test));
        assert_eq!(tier("a::bc"), Ok(Tier::Gate));
        assert!(["a::b", "d", "e"].into_iter().all(|test| tier(test).is_err()));
    }

    #[test]
    fn build_must_include_a_test_target_that_cargo_test_leaves_out() {
        let target = json!({ "name": "integration", "kind": ["test"], "test": false });
        let package = json!({ "id": "s", "name": "storage", "targets": [target] });
        let metadata = json!({ "workspace_members": ["s"], "packages": [package] });
        let unbuilt = |package: &str| {
            let binary = json!({ "package-id": package, "binary-name": "integration" });
            unbuilt_target(&json!({ "rust-binaries": { "one": binary } }), &metadata)
        };
        assert!(unbuilt("s").is_none() && unbuilt("other").is_some());
    }

    #[test]
    fn every_simulation_gets_fresh_seeds_except_the_model_that_may_miss() {
        let has_seeds = |simulation: &&str| SEEDS.iter().any(|(name, _)| name == simulation);
        let without: Vec<_> =
            mutants::SIMULATIONS.into_iter().filter(|one| !has_seeds(one)).collect();
        assert_eq!(without, ["disks"]);
    }
}
