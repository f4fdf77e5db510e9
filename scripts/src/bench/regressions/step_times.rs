//! Compares the times of the hot steps in two builds, with criterion.

use super::source_tree::SourceTree;
use crate::support::steps::{Done, capture};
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
    let base = SourceTree::of_commit(commit)?.hot_steps()?;
    let found = regressions(&base, &program_of_checkout()?, rounds)?;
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
        for (step, before) in &times[0] {
            ratios
                .entry(step.clone())
                .or_default()
                .extend(times[1].get(step).map(|after| after / before));
        }
    }
    println!("    time after over time before: median (quartiles)");
    let mut found = Vec::new();
    for (step, ratios) in ratios {
        if ratios.is_empty() {
            println!("    skipped: {step}: the checkout has no such step");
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
/// processes can only add time.
fn times_ns(program: &Path) -> Result<BTreeMap<String, f64>, String> {
    let home = testkit::TempDir::default();
    let mut criterion = Command::new(program);
    criterion.args(["--bench", "--noplot", "--nresamples=1001", "--sample-size=20"]);
    criterion.args(["--warm-up-time=0.01", "--measurement-time=0.04"]);
    capture(criterion.env("CRITERION_HOME", home.path()))?;
    let step = |entry: std::fs::DirEntry| {
        let json = |name: &str| -> Option<serde_json::Value> {
            serde_json::from_slice(&std::fs::read(entry.path().join("new").join(name)).ok()?).ok()
        };
        let (bench, samples) = (json("benchmark.json")?, json("sample.json")?);
        let samples = samples["times"].as_array()?.iter().zip(samples["iters"].as_array()?);
        let times = samples.filter_map(|(time, runs)| Some(time.as_f64()? / runs.as_f64()?));
        Some((bench["full_id"].as_str()?.to_owned(), times.min_by(f64::total_cmp)?))
    };
    let entries = std::fs::read_dir(home.path()).map_err(|error| error.to_string())?;
    let times: BTreeMap<_, _> = entries.flatten().filter_map(step).collect();
    if times.is_empty() { Err("criterion left no times".to_owned()) } else { Ok(times) }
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
