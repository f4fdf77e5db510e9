//! Runs a simulation with its fixed seeds and with every seed that has failed, on all cores.

use std::any::Any;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread;

/// The file that records the seeds that have failed, relative to the top of the checkout.
pub const FAILED_SEEDS: &str = "engine/testing/failed_seeds.toml";

/// A seed of [`FAILED_SEEDS`].
#[derive(Debug)]
pub struct FailedSeed {
    /// The name that the simulation passes to [`run_seeds`].
    pub simulation: String,
    /// The seed.
    pub seed: u64,
    /// The fault, unless it is fixed.
    pub open: Option<OpenFault>,
}

/// A fault that a seed still finds.
#[derive(Debug)]
pub struct OpenFault {
    /// A part of the panic message, so that the seed cannot hide another fault.
    pub fails_with: String,
    /// A quotation from the known issues of the manual.
    pub known_issue: String,
}

/// Reads [`FAILED_SEEDS`].
///
/// # Errors
/// The file is unreadable or invalid.
pub fn failed_seeds() -> Result<Vec<FailedSeed>, String> {
    let text =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../failed_seeds.toml"));
    let seeds = text.map_err(|error| error.to_string()).and_then(|text| parse(&text));
    seeds.map_err(|error| format!("{FAILED_SEEDS}: {error}"))
}

fn parse(text: &str) -> Result<Vec<FailedSeed>, String> {
    let mut seeds: Vec<FailedSeed> = Vec::new();
    for (simulation, lists) in text.parse::<toml::Table>().map_err(|error| error.to_string())? {
        let invalid = || {
            format!(
                "[{simulation}] takes only `fixed`, a list of seeds, and `open`, a list of tables \
                 with `seed`, `fails_with` and `known_issue`"
            )
        };
        for (list, entries) in lists.as_table().ok_or_else(invalid)? {
            for entry in entries.as_array().ok_or_else(invalid)? {
                let (seed, open) = parse_entry(list, entry).ok_or_else(invalid)?;
                if seeds.iter().any(|old| old.simulation == simulation && old.seed == seed) {
                    return Err(format!("[{simulation}] lists seed {seed} twice"));
                }
                seeds.push(FailedSeed { simulation: simulation.clone(), seed, open });
            }
        }
    }
    Ok(seeds)
}

fn parse_entry(list: &str, entry: &toml::Value) -> Option<(u64, Option<OpenFault>)> {
    let number = |value: &toml::Value| u64::try_from(value.as_integer()?).ok();
    let text =
        |key| entry.get(key)?.as_str().filter(|text| !text.trim().is_empty()).map(str::to_owned);
    match list {
        "fixed" => Some((number(entry)?, None)),
        "open" if entry.as_table()?.len() == 3 => {
            let (fails_with, known_issue) = (text("fails_with")?, text("known_issue")?);
            Some((number(entry.get("seed")?)?, Some(OpenFault { fails_with, known_issue })))
        }
        _ => None,
    }
}

/// Calls `run` with the seeds `0..runs`, and then with the seeds that [`FAILED_SEEDS`] lists for
/// `simulation`. `WEIR_SEED`, or `WEIR_FROM` and `WEIR_RUNS`, select other seeds instead of both.
///
/// Returns the sum of the outcomes of the range, and whether the range was long enough to require
/// that each kind of event occurred.
///
/// # Panics
/// A seed fails, or an open seed does not fail as recorded. The message has the command that repeats
/// the failure.
pub fn run_seeds<O: Default + std::fmt::Debug + Send>(
    simulation: &str,
    runs: u64,
    run: impl Fn(u64) -> O + Sync,
    add: impl Fn(&mut O, &O),
) -> (O, bool) {
    let [only, from, wanted] = ["WEIR_SEED", "WEIR_FROM", "WEIR_RUNS"].map(number_from_environment);
    let (first, count) = only.map_or((from.unwrap_or(0), wanted.unwrap_or(runs)), |seed| (seed, 1));
    let mut recorded = failed_seeds().unwrap_or_else(|error| panic!("{error}"));
    let is_default = only.or(from).or(wanted).is_none();
    recorded.retain(|recorded| is_default && recorded.simulation == simulation);
    let end = first.checked_add(count).filter(|_| is_default || count > 0);
    let outcomes = run_all(first..end.expect("the variables select no seed"), &recorded, &run);
    let mut total = O::default();
    outcomes.unwrap_or_else(|error| panic!("{error}")).iter().for_each(|one| add(&mut total, one));
    println!("{total:?}");
    (total, only.is_none() && count >= runs)
}

fn number_from_environment(name: &str) -> Option<u64> {
    let text = std::env::var_os(name)?;
    let number = text.to_str().and_then(|text| text.parse().ok());
    Some(number.unwrap_or_else(|| panic!("{name}={}: expected a whole number", text.display())))
}

/// Returns the outcomes of `range`, or describes the first seed that does not end as expected.
fn run_all<O: Send>(
    range: Range<u64>,
    recorded: &[FailedSeed],
    run: &(impl Fn(u64) -> O + Sync),
) -> Result<Vec<O>, String> {
    // The test harness names a test's thread after the test.
    let test = thread::current().name().unwrap_or_default().to_owned();
    let repeat = format!("cargo test --tests -- --include-ignored --exact {test}");
    let count = range.clone().count();
    let (next, has_failed) = (AtomicUsize::new(0), AtomicBool::new(false));
    let work = || {
        let mut results = Vec::new();
        while !has_failed.load(Relaxed) {
            let index = next.fetch_add(1, Relaxed);
            let (seed, open) = match index.checked_sub(count).map(|index| recorded.get(index)) {
                None => (range.start + index as u64, None),
                Some(Some(recorded)) => (recorded.seed, recorded.open.as_ref()),
                Some(None) => break,
            };
            // A new thread has no state of earlier seeds, so the seed behaves as it does alone.
            let ended = thread::scope(|scope| scope.spawn(|| run(seed)).join());
            let result = check(seed, ended.map_err(|panic| message_of(&*panic)), open, &repeat);
            has_failed.fetch_or(result.is_err(), Relaxed);
            results.push((index, result.map(|outcome| outcome.filter(|_| index < count))));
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
    results.into_iter().filter_map(|(_, result)| result.transpose()).collect()
}

fn check<O>(
    seed: u64,
    ended: Result<O, String>,
    open: Option<&OpenFault>,
    repeat: &str,
) -> Result<Option<O>, String> {
    match (ended, open) {
        (Ok(outcome), None) => Ok(Some(outcome)),
        (Err(message), Some(open)) if message.contains(&open.fails_with) => Ok(None),
        (Err(_), Some(OpenFault { fails_with, .. })) => Err(format!(
            "seed {seed} failed with another fault than {fails_with:?}, which {FAILED_SEEDS} \
             records\nrepeat: WEIR_SEED={seed} {repeat}"
        )),
        (Err(_), None) => Err(format!(
            "seed {seed} failed; if it is new, record it in {FAILED_SEEDS}\n\
             repeat: WEIR_SEED={seed} {repeat}"
        )),
        (Ok(_), Some(OpenFault { known_issue, .. })) => Err(format!(
            "the open seed {seed} passes. If its fault is fixed, move it to `fixed` in \
             {FAILED_SEEDS} and delete the known issue {known_issue:?}. Otherwise find a seed that \
             still shows the fault.\nrepeat: {repeat}"
        )),
    }
}

fn message_of(panic: &(dyn Any + Send)) -> String {
    let literal = || panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    panic.downcast_ref::<String>().cloned().or_else(literal).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str =
        "[a]\nfixed = [70]\nopen = [{ seed = 80, fails_with = 'lost', known_issue = 'k' }]";

    fn run_failing(failing: &[(u64, &str)]) -> Result<Vec<u64>, String> {
        run_all(0..3, &parse(FILE).unwrap(), &|seed| {
            failing.iter().for_each(|(bad, message)| assert!(*bad != seed, "{message}"));
            seed
        })
    }

    #[test]
    fn recorded_seeds_must_end_as_recorded_and_add_no_outcome() {
        assert_eq!(run_failing(&[(80, "a record was lost")]), Ok(vec![0, 1, 2]));
        assert!(run_failing(&[]).unwrap_err().starts_with("the open seed 80 passes"));
        assert!(run_failing(&[(80, "another fault")]).unwrap_err().starts_with("seed 80 failed"));
        assert!(run_failing(&[(70, ""), (80, "lost")]).unwrap_err().starts_with("seed 70 failed"));
    }

    #[test]
    fn failure_names_the_lowest_seed_and_its_test() {
        let error = run_failing(&[(1, ""), (2, "")]).unwrap_err();
        let repeat = "WEIR_SEED=1 cargo test --tests -- --include-ignored --exact \
                      seeds::tests::failure_names_the_lowest_seed_and_its_test";
        assert!(error.ends_with(repeat), "{error}");
    }

    #[test]
    fn entry_that_would_not_be_replayed_is_refused() {
        let open = "[[a.open]]\nseed = 1\nfails_with = 'x'";
        let unnamed = format!("{open}\nknown_issue = ''");
        for text in [
            "[a]\nfixd = [1]",
            "[a]\nfixed = [-1]",
            "[a]\nfixed = 1",
            "a = 1",
            "[a]\nfixed = [1, 1]",
            open,
            &unnamed,
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
