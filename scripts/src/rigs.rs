//! The gate: what CI runs, in the order that finds most soonest.

use crate::steps::{self, Done};
use crate::{compat, java_groups, kafka, mixed, mutants, regressions, tidy};

pub(crate) fn run_all_tests() -> Done {
    // Without examples in documentation: there are none, and looking for them takes a minute.
    // Nor the runtimes that ours is compared with: clippy looks at those.
    let what = ["--workspace", "--exclude", "comparators", "--quiet", "--lib", "--bins", "--tests"];
    // All that fails is told at once: a second run is long.
    steps::run("cargo", &[&["test", "--no-fail-fast"], &what[..]].concat())
}

/// What clients ask a node of its own they can ask a cluster of one, and hear the same.
fn run_as_cluster_of_one() -> Done {
    let modules = ["answers::", "bad_input::", "fetch::", "groups::", "transactions::"];
    let tests = ["--test", "process", "--"].into_iter().chain(modules);
    let cargo = ["WEIR_CLUSTER_OF_ONE=1", "cargo", "test", "--no-fail-fast", "--quiet"];
    // Of the same packages as before: for fewer cargo chooses other features, and builds the broker again.
    let packages = ["--workspace", "--exclude", "comparators"];
    steps::run("env", &cargo.into_iter().chain(packages).chain(tests).collect::<Vec<_>>())
}

pub(crate) fn run(without_compat: bool) -> Done {
    tidy::run()?;
    fmt()?;
    run_clippy()?;
    run_all_tests()?;
    run_as_cluster_of_one()?;
    steps::keep_programs();
    regressions::check_counts()?;
    mutants::run_some()?;
    if without_compat { Ok(()) } else { compat::run().and_then(|()| run_beside_kafka()) }
}

/// Apache Kafka's own consumers, and a cluster with its broker, where there is Java.
fn run_beside_kafka() -> Done {
    if let Err(why) = kafka::libs_of(kafka::NEWEST) {
        println!("    SKIPPED Apache Kafka's consumers, and a cluster with its broker: {why}");
        return Ok(());
    }
    java_groups::run()?;
    mixed::run(1)
}

fn fmt() -> Done {
    steps::run("cargo", &["fmt", "--all", "--check"])
}

fn run_clippy() -> Done {
    steps::run(
        "cargo",
        &["clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"],
    )
}

/// A simulated rig: one seed again, or so many.
pub(crate) fn sim(rig: &str, seed: Option<u64>, runs: u64) -> Done {
    let budget = match seed {
        Some(seed) => format!("WEIR_SEED={seed}"),
        None => format!("WEIR_RUNS={runs}"),
    };
    let rig = ["test", "--release", "--quiet", "-p", mutants::package_of(rig), "--test", rig, "--"];
    let args = [&[budget.as_str(), "cargo"], &rig[..], &["guarantees", "--nocapture"]];
    steps::run("env", &args.concat())
}

/// The attacks: bounds of memory, of time beside a smaller attack, and of the longest turn.
pub(crate) fn attack() -> Done {
    let cargo = ["test", "--release", "--quiet", "-p", "weir", "--test", "process", "--"];
    let modules = ["attacks::", "slices::", "overload::", "bad_input::"];
    steps::run("cargo", &[&cargo[..], &modules, &["--nocapture", "--test-threads=1"]].concat())
}

/// A long run of one of the broker's rigs.
pub(crate) fn rig(test: &str, name: &str, budget: u64, seed: u64) -> Done {
    let (budget, seed) = (format!("{name}={budget}"), format!("WEIR_SEED={seed}"));
    let cargo = ["cargo", "test", "--release", "--quiet", "-p", "weir", "--test", "process"];
    let args = [&[budget.as_str(), &seed], &cargo[..], &["--", test, "--nocapture"]];
    steps::run("env", &args.concat())
}
