//! Compares the times of the hot steps in two builds, with criterion.

use super::source_tree::SourceTree;
use crate::bench::criterion::{self, Benchmark};
use crate::support::steps::{self, Done, capture};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use testkit::Command;

/// A step is clearly slower from this multiple of the other build's time. The placement of the same
/// code in memory can change its time by several percent.
const RATIO_LIMIT: f64 = 1.15;
/// The number of pairs of runs in each round. Short runs see the same state of the machine.
const PAIRS_PER_ROUND: usize = 4;

/// Fails if a hot step of the checkout is clearly slower than in `commit`.
pub(crate) fn compare_with(commit: &str, rounds: usize) -> Done {
    let base = SourceTree::of_commit(commit)?.with_accepted_slow_downs()?.hot_steps()?;
    let checkout = program_of_checkout()?;
    let mut found = regressions(&base, &checkout, rounds)?;
    if !found.is_empty() {
        // A regression repeats, and a disturbance does not.
        found = regressions(&base, &checkout, rounds)?;
    }
    if found.is_empty() {
        Ok(())
    } else {
        Err(format!("slower than {commit}: {}", found.join("; ")))
    }
}

pub(super) fn program_of_checkout() -> Result<PathBuf, String> {
    SourceTree::of_checkout("unchanged", &[])?.hot_steps()
}

/// Times each step in alternating runs of two builds of `hot_steps`. Describes each step that is
/// clearly slower, starting with its name.
pub(super) fn regressions(
    before: &Path,
    after: &Path,
    rounds: usize,
) -> Result<Vec<String>, String> {
    let mut ratios: BTreeMap<String, Vec<f64>> = BTreeMap::new();
    for pair in 0..rounds.max(3) * PAIRS_PER_ROUND {
        let mut times = [BTreeMap::new(), BTreeMap::new()];
        for side in [pair % 2, 1 - pair % 2] {
            times[side] = times_ns([before, after][side])?;
        }
        for (step, after) in &times[1] {
            let ratio = times[0].get(step).map(|before| after / before);
            ratios.entry(step.clone()).or_default().extend(ratio);
        }
    }
    if ratios.values().all(Vec::is_empty) {
        return Err("the two builds have no step in common".to_owned());
    }
    println!("    time after over time before: median (quartiles)");
    let mut found = Vec::new();
    for (step, ratios) in ratios {
        if ratios.is_empty() {
            println!("    skipped: {step}: the other commit has no such step");
            continue;
        }
        let [low, median, high] = quartiles(ratios);
        println!("    {median:.3} ({low:.3} to {high:.3})  {step}");
        if is_clearly_slower([low, median, high]) {
            found.push(format!("{step}: {median:.2} times as long"));
        }
    }
    Ok(found)
}

/// Returns the time of each step in the fastest sample of a short criterion run, because other
/// processes can only add time. The files are in memory and all processes share one processor, so
/// that the time is that of the code, and not that of the disk or of waking another core.
fn times_ns(program: &Path) -> Result<BTreeMap<String, f64>, String> {
    let home = testkit::temp_dir_in(Path::new("/dev/shm"));
    let mut run = Command::new("taskset");
    run.args(["--cpu-list", &first_processor()?]).arg(program);
    run.args(["--bench", "--noplot", "--nresamples=1001", "--sample-size=12"]);
    run.args(["--warm-up-time=0.02", "--measurement-time=0.04"]);
    capture(run.env("CRITERION_HOME", home.path()).env("TMPDIR", home.path()))?;
    let fastest = |one: Benchmark| (one.name, one.samples_ns.into_iter().fold(f64::MAX, f64::min));
    Ok(criterion::read(home.path())?.into_iter().map(fastest).collect())
}

/// The first processor on which this process may run.
fn first_processor() -> Result<String, String> {
    let status = steps::read(Path::new("/proc/self/status"))?;
    let allowed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    let first = allowed.and_then(|list| list.trim().split(['-', ',']).next());
    Ok(first.unwrap_or("0").to_owned())
}

fn quartiles(mut ratios: Vec<f64>) -> [f64; 3] {
    ratios.sort_by(f64::total_cmp);
    [1, 2, 3].map(|quarter| ratios[(ratios.len() - 1) * quarter / 4])
}

/// Noise can raise the median, but rarely makes the same build lose three quarters of the pairs.
fn is_clearly_slower([low, median, _]: [f64; 3]) -> bool {
    median >= RATIO_LIMIT && low > 1.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn step_fails_only_if_it_is_much_slower_and_most_pairs_agree() {
        let fails = |ratios: [f64; 5]| is_clearly_slower(quartiles(ratios.to_vec()));
        assert!(fails([1.2, 0.6, 1.2, 1.1, 1.3]));
        assert!(!fails([1.1, 1.1, 1.1, 1.1, 3.0]));
        assert!(!fails([0.8, 0.9, 1.2, 1.3, 1.4]));
    }
}
