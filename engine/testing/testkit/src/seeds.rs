//! Runs a simulation with a range of seeds on all cores, as environment variables specify.

use std::panic::{RefUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

/// Calls `run` with the seed in `WEIR_SEED`, or else with `WEIR_RUNS` seeds (default `runs`) from
/// `WEIR_FROM` on. Each run stays on one thread. Returns the sum of the outcomes, and whether there
/// were enough runs to require that each kind of event occurred.
///
/// # Panics
/// If a seed fails. The message names the seed, and the command that repeats it in the test module
/// that the first argument names.
pub fn run_seeds<O: Default + std::fmt::Debug + Send>(
    simulation: &str,
    runs: u64,
    run: impl Fn(u64) -> O + RefUnwindSafe + Sync,
    add: impl Fn(&mut O, &O) + Sync,
) -> (O, bool) {
    let env_number = |name: &str| std::env::var(name).ok().and_then(|number| number.parse().ok());
    let only: Option<u64> = env_number("WEIR_SEED");
    let wanted = env_number("WEIR_RUNS").unwrap_or(runs);
    let from = env_number("WEIR_FROM").unwrap_or(0);
    let seeds = only.map_or(from..from + wanted, |seed| seed..seed + 1);
    let (next, failed) = (AtomicU64::new(seeds.start), AtomicU64::new(u64::MAX));
    let work = || {
        let mut total = O::default();
        while failed.load(Ordering::Relaxed) == u64::MAX {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                break;
            }
            match catch_unwind(|| run(seed)) {
                Ok(outcome) => add(&mut total, &outcome),
                Err(_) => drop(failed.fetch_min(seed, Ordering::Relaxed)),
            }
        }
        total
    };
    let threads = thread::available_parallelism().map_or(1, usize::from).min(wanted as usize);
    let total = thread::scope(|scope| {
        let others: Vec<_> = (1..threads).map(|_| scope.spawn(work)).collect();
        let mut total = work();
        for other in others {
            add(&mut total, &other.join().expect("the panics of runs are caught"));
        }
        total
    });
    let failed = failed.into_inner();
    assert!(
        failed == u64::MAX,
        "seed {failed} failed; repeat: WEIR_SEED={failed} cargo test --workspace --test integration {simulation}::"
    );
    println!("{total:?}");
    (total, only.is_none() && wanted >= runs)
}
