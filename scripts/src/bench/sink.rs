//! Measures loadgen's own CPU per record against a stub broker, alone or against another build.

use crate::bench::comparison::fairness::order;
use crate::bench::measure::number;
use crate::bench::spread::Spread;
use crate::support::server_process::empty_home;
use crate::support::steps::{self, Done, program};
use std::path::Path;
use std::process::Stdio;
use testkit::Command;

/// The maximum-throughput cases of `loadgen selftest` that are compared: the record size in bytes,
/// and the case's index in the `ceilings` array of `selftest.json`.
const CEILINGS: [(u32, usize); 2] = [(100, 0), (1024, 2)];

pub(crate) fn run(rounds: usize, baseline: Option<&Path>) -> Done {
    let current = program("loadgen");
    let Some(baseline) = baseline else {
        let args = ["selftest", "--rounds", &rounds.to_string()];
        return steps::run(&current.to_string_lossy(), &args);
    };
    let mut costs: [Vec<Vec<f64>>; 2] = Default::default();
    for round in 0..rounds.max(1) {
        for side in order(round) {
            let found = selftest([baseline, &current][side])?;
            println!("  round {}, {}: {found:.1?}", round + 1, ["baseline", "current"][side]);
            costs[side].push(found);
        }
    }
    for (index, (record_bytes, _)) in CEILINGS.into_iter().enumerate() {
        let [before, after] = costs
            .each_ref()
            .map(|side| Spread::of(&side.iter().map(|round| round[index]).collect::<Vec<_>>()));
        println!(
            "{record_bytes}-byte records, CPU ns per record: baseline {before}, current {after}, \
             change {:+.1}%",
            (after.median / before.median - 1.0) * 100.0
        );
    }
    Ok(())
}

/// Runs one round, and returns the CPU nanoseconds per record for each of [`CEILINGS`].
fn selftest(loadgen: &Path) -> Result<Vec<f64>, String> {
    let output = empty_home()?.join("selftest");
    // Ignore the exit code: it reports loadgen's accuracy test, which does not affect CPU figures.
    Command::new(loadgen)
        .args(["selftest", "--rounds", "1", "--output"])
        .arg(&output)
        .stdout(Stdio::null())
        .status()
        .map_err(|error| format!("{}: {error}", loadgen.display()))?;
    let result = steps::read(&output.join("selftest.json"))?;
    let cost = |index| number(&result, &format!("/ceilings/{index}/cpu_s_per_million_records"));
    CEILINGS.iter().map(|(_, index)| Ok(cost(index)? * 1e3)).collect()
}
