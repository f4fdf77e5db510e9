//! Runs a simulation with its fixed seeds and with every seed that has failed, on all cores.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread;

/// The file that records the seeds that have failed, relative to the top of the checkout.
pub const FAILED_SEEDS: &str = "engine/testing/failed_seeds.toml";
/// With this variable, a simulation runs only the seed 0 and its recorded seeds.
pub const RECORDED_ONLY: &str = "WEIR_RECORDED_SEEDS";

/// Reads [`FAILED_SEEDS`]. The key is the name that a simulation passes to [`run_seeds`].
///
/// # Errors
/// The file is unreadable or invalid.
pub fn failed_seeds() -> Result<BTreeMap<String, BTreeSet<u64>>, String> {
    let text =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../failed_seeds.toml"));
    let seeds = text.map_err(|error| error.to_string()).and_then(|text| parse(&text));
    seeds.map_err(|error| format!("{FAILED_SEEDS}: {error}"))
}

fn parse(text: &str) -> Result<BTreeMap<String, BTreeSet<u64>>, String> {
    let tables: BTreeMap<String, BTreeMap<String, BTreeSet<u64>>> =
        toml::from_str(text).map_err(|error| error.to_string())?;
    let fixed = |(simulation, mut lists): (String, BTreeMap<_, _>)| match lists.remove("fixed") {
        Some(seeds) if lists.is_empty() => Ok((simulation, seeds)),
        _ => Err(format!("[{simulation}] must have only the list `fixed`")),
    };
    tables.into_iter().map(fixed).collect()
}

/// Calls `run` with the seeds `0..runs`, and then with the seeds that [`FAILED_SEEDS`] lists for
/// `simulation`. `WEIR_SEED`, or `WEIR_FROM` and `WEIR_RUNS`, select other seeds instead of both.
///
/// Returns the sum of the outcomes of the range, and whether the range was long enough to require
/// that each kind of event occurred.
///
/// # Panics
/// A seed fails. The message has the command that repeats the failure.
pub fn run_seeds<O: Default + std::fmt::Debug + Send>(
    simulation: &str,
    runs: u64,
    run: impl Fn(u64) -> O + Sync,
    add: impl Fn(&mut O, &O),
) -> (O, bool) {
    let [only, from, wanted] = ["WEIR_SEED", "WEIR_FROM", "WEIR_RUNS"].map(number_from_environment);
    let is_brief = std::env::var_os(RECORDED_ONLY).is_some();
    let count = if only.is_some() || is_brief { 1 } else { wanted.unwrap_or(runs) };
    let (first, is_default) = (only.or(from).unwrap_or(0), only.or(from).or(wanted).is_none());
    let end = first.checked_add(count).filter(|_| is_default || count > 0);
    let mut recorded = failed_seeds().unwrap_or_else(|error| panic!("{error}"));
    let recorded = recorded.remove(simulation).filter(|_| is_default).unwrap_or_default();
    let seeds: Vec<u64> =
        (first..end.expect("the variables select no seed")).chain(recorded).collect();
    let outcomes = run_all(&seeds, &run).unwrap_or_else(|error| panic!("{error}"));
    let mut total = O::default();
    outcomes.iter().take(count as usize).for_each(|one| add(&mut total, one));
    println!("{total:?}");
    (total, only.is_none() && !is_brief && count >= runs)
}

/// Tests a model that is known to miss its bounds for a share `miss_rate` of all seeds. `run` returns
/// how a seed misses them, and panics on any other fault.
///
/// # Panics
/// A seed panics, or more seeds miss than chance explains.
pub fn run_distribution(runs: u64, miss_rate: f64, run: impl Fn(u64) -> Option<String> + Sync) {
    let one = |seed| (1, Vec::from_iter(run(seed).map(|miss| format!("seed {seed}: {miss}"))));
    let add = |all: &mut (u32, Vec<String>), one: &(u32, Vec<String>)| {
        all.0 += one.0;
        all.1.extend_from_slice(&one.1);
    };
    let ((count, misses), _) = run_seeds("", runs, one, add);
    let allowed = misses_allowed(count, miss_rate);
    assert!(
        misses.len() <= allowed,
        "more than {allowed} of {count} seeds miss:\n{}",
        misses.join("\n")
    );
}

/// The number of misses that chance exceeds in at most one of 1,000 runs (binomial distribution).
fn misses_allowed(count: u32, rate: f64) -> usize {
    let (count, mut misses) = (f64::from(count), 0.0);
    let mut log_probability = count * (1.0 - rate).ln();
    let mut sum = log_probability.exp();
    while sum < 0.999 {
        log_probability += ((count - misses) / (misses + 1.0) * rate / (1.0 - rate)).ln();
        (misses, sum) = (misses + 1.0, sum + log_probability.exp());
    }
    misses as usize
}

fn number_from_environment(name: &str) -> Option<u64> {
    let text = std::env::var_os(name)?;
    let number = text.to_str().and_then(|text| text.parse().ok());
    Some(number.unwrap_or_else(|| panic!("{name}={}: expected a whole number", text.display())))
}

/// Returns the outcome of each seed, or describes the first one that fails.
fn run_all<O: Send>(seeds: &[u64], run: &(impl Fn(u64) -> O + Sync)) -> Result<Vec<O>, String> {
    // The test harness names a test's thread after the test.
    let test = thread::current().name().unwrap_or_default().to_owned();
    let (next, has_failed) = (AtomicUsize::new(0), AtomicBool::new(false));
    let work = || {
        let mut results = Vec::new();
        while !has_failed.load(Relaxed) {
            let index = next.fetch_add(1, Relaxed);
            let Some(&seed) = seeds.get(index) else { break };
            // A new thread has no state of earlier seeds, so the seed behaves as it does alone.
            let ended = thread::scope(|scope| scope.spawn(|| run(seed)).join());
            has_failed.fetch_or(ended.is_err(), Relaxed);
            results.push((index, ended.map_err(|_| seed)));
        }
        results
    };
    let mut results: Vec<_> = thread::scope(|scope| {
        let threads = thread::available_parallelism().map_or(1, usize::from);
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().expect("workers do not panic"))
            .collect()
    });
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect::<Result<_, u64>>().map_err(|seed| {
        format!(
            "seed {seed} failed; if it is new, record it in {FAILED_SEEDS}\n\
             repeat: WEIR_SEED={seed} cargo test-all -- --include-ignored --exact {test}"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_names_the_first_seed_and_its_test() {
        assert_eq!(run_all(&[0, 7], &|seed| seed), Ok(vec![0, 7]));
        let error = run_all(&[0, 1, 2], &|seed| assert_eq!(seed, 0)).unwrap_err();
        let repeat = "WEIR_SEED=1 cargo test-all -- --include-ignored --exact \
                      seeds::tests::failure_names_the_first_seed_and_its_test";
        assert!(error.ends_with(repeat), "{error}");
    }

    #[test]
    fn entry_that_would_not_be_replayed_is_refused() {
        assert_eq!(parse("a.fixed = [70]").unwrap()["a"], [70].into());
        for text in ["a.fixed = [-1]", "a = [1]", "[a]\nfixed = []\nopen = [1]"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn distribution_passes_at_its_rate_and_fails_well_above_it() {
        assert_eq!(misses_allowed(100, 0.08), 17);
        let passes = |every: u64| {
            let miss = move |seed: u64| seed.is_multiple_of(every).then(String::new);
            thread::spawn(move || run_distribution(100, 0.08, miss)).join().is_ok()
        };
        assert_eq!([12, 4].map(passes), [true, false]);
    }
}
