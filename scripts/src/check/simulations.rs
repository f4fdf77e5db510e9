//! Long runs of one simulation or one process-level test, on a release build.

use crate::check::mutants;
use crate::support::steps::{self, Done};

/// A simulated rig: one seed again, or so many.
pub(crate) fn sim(rig: &str, seed: Option<u64>, runs: u64) -> Done {
    let budget = match seed {
        Some(seed) => format!("WEIR_SEED={seed}"),
        None => format!("WEIR_RUNS={runs}"),
    };
    let main = mutants::main_test(rig);
    let rig = [
        "test",
        "--release",
        "--quiet",
        "-p",
        mutants::package_of(rig),
        "--test",
        "integration",
        "--",
    ];
    let args = [&[budget.as_str(), "cargo"], &rig[..], &[&main, "--nocapture"]];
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
