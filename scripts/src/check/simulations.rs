//! Long runs of one simulation or one process-level test, on a release build.

use crate::check::mutants;
use crate::support::steps::{self, Done};

/// Runs a simulation, either with one given seed or with `runs` seeds.
pub(crate) fn sim(simulation: &str, seed: Option<u64>, runs: u64) -> Done {
    let budget = match seed {
        Some(seed) => format!("WEIR_SEED={seed}"),
        None => format!("WEIR_RUNS={runs}"),
    };
    let main = mutants::main_test(simulation);
    let simulation = [
        "test",
        "--release",
        "--quiet",
        "-p",
        mutants::package_of(simulation),
        "--test",
        "integration",
        "--",
    ];
    let args = [
        &[budget.as_str(), "cargo"],
        &simulation[..],
        &[&main, "--include-ignored", "--nocapture"],
    ];
    steps::run("env", &args.concat())
}

/// Runs the process-level tests that limit memory, CPU time relative to a smaller request, and the
/// longest event loop turn.
pub(crate) fn attack() -> Done {
    let cargo = ["test", "--release", "--quiet", "-p", "weir", "--test", "process", "--"];
    let modules = ["attacks::", "slices::", "overload::", "bad_input::"];
    steps::run(
        "cargo",
        &[&cargo[..], &modules, &["--include-ignored", "--nocapture", "--test-threads=1"]].concat(),
    )
}

/// Runs the process-level tests that match `test`, with the environment variable `name` set to
/// `budget`.
pub(crate) fn long_process_test(test: &str, name: &str, budget: u64, seed: u64) -> Done {
    let (budget, seed) = (format!("{name}={budget}"), format!("WEIR_SEED={seed}"));
    let cargo = ["cargo", "test", "--release", "--quiet", "-p", "weir", "--test", "process"];
    let args =
        [&[budget.as_str(), &seed], &cargo[..], &["--", test, "--include-ignored", "--nocapture"]];
    steps::run("env", &args.concat())
}
