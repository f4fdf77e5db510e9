//! Runs the criterion benchmarks, and stores their times.

use crate::bench::criterion::{self, Benchmark};
use crate::bench::results::store::{Store, component};
use crate::bench::spread::Spread;
use crate::support::steps::{self, Done};
use std::collections::BTreeMap;

const RUNTIMES: [&str; 4] = ["Weir", "glommio", "tokio-uring", "std"];

/// The median time of each benchmark in each round, in microseconds.
type Medians = BTreeMap<String, Vec<f64>>;

fn measure(store: &Store, package: &str) -> Result<Medians, String> {
    let mut args = vec!["bench", "--quiet", "--package", package, "--", "--noplot"];
    args.extend(store.is_trial.then_some("--quick"));
    let mut medians = Medians::new();
    for _ in 0..store.rounds {
        let home = testkit::temp_dir();
        steps::run_with_env("cargo", &args, &[("CRITERION_HOME", home.path())])?;
        for Benchmark { name, samples_ns } in criterion::read(home.path())? {
            medians.entry(name).or_default().push(Spread::of(&samples_ns).median / 1000.0);
        }
    }
    Ok(medians)
}

/// One row for each kind of write, and one column for each runtime.
fn runtimes_table(medians: &Medians) -> Result<String, String> {
    let mut table =
        format!("| µs per operation | {} |\n|---|---|---|---|---|", RUNTIMES.join(" | "));
    for write in medians.keys().filter_map(|name| name.strip_suffix("/Weir")) {
        table += &format!("\n| {write} |");
        for runtime in RUNTIMES {
            let times = medians.get(&format!("{write}/{runtime}"));
            table +=
                &format!(" {} |", Spread::of(times.ok_or(format!("{runtime} did not {write}"))?));
        }
    }
    Ok(table)
}

pub(crate) fn run(store: &Store) -> Done {
    let (steps, runtimes) = (measure(store, "benches")?, measure(store, "comparators")?);
    let row = |(name, times): (&String, &Vec<f64>)| {
        format!("\n| {} | {} |", name.replacen('/', " | ", 1), Spread::of(times))
    };
    let (rows, runtimes) = (steps.iter().map(row).collect::<String>(), runtimes_table(&runtimes)?);
    let page = format!(
        "The criterion benchmarks, and Weir's runtime beside glommio and tokio-uring.\n\n\
         Each figure is the median of {} runs' medians, with the lowest and the highest. \
         [Benchmarks](../../../docs/internals/benchmarks.md#criterion) describes the steps.\n\n\
         | Group | Step | µs per step |\n|---|---|---|{rows}\n\n\
         Each runtime writes to a preallocated file with direct I/O and one write in flight. On ext4 \
         and XFS, Weir makes the write itself durable with `RWF_DSYNC`, whereas the others call \
         `fdatasync` after it.\n\n{runtimes}",
        store.rounds
    );
    store.keep(&component("benches"), "benches", &page)
}
