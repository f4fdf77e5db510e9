//! `cargo xtask results`: runs the selected scenarios and regenerates the pages that show them.

use crate::bench::comparison::fairness::ROUNDS_MIN;
use crate::bench::comparison::suites::SUITES;
use crate::bench::results::store::{ROUNDS_DEFAULT, Store};
use crate::bench::results::sweeps::{self, SWEEPS};
use crate::bench::results::{benches, comparisons, measurements, origin, pages, plan_model, plans};
use crate::support::steps::{self, Done, program};
use std::time::Instant;

/// The published scenarios that have a function of their own.
const MEASURED: [(&str, fn(&Store) -> Done); 8] = [
    ("benches", benches::run),
    ("default", measurements::headline),
    ("plans", plans::run),
    ("plan-model", plan_model::run),
    ("features", measurements::features),
    ("failover", measurements::failover),
    ("restart", measurements::restart),
    ("selftest", measurements::selftest),
];
/// The published scenarios of `cargo xtask bench` that print a table, and the text before each table.
const PRINTED: [(&str, &str); 5] = [
    (
        "latency",
        "The produce latency beside that of the disk alone.\n\n\
         The README's load alternates with a minimal program that fsyncs the same bytes under a \
         similar CPU load, without a network. Weir's percentiles include loadgen's own delay.",
    ),
    (
        "reads",
        "The CPU time of each way to send a segment.\n\n\
         A minimal program sends the segment, without a broker. Weir checks the CRC and splices, \
         and Kafka only splices.",
    ),
    (
        "bucket",
        "Replication through the bucket beside direct replication.\n\n\
         loadgen sends 20 MB/s with `acks=all` and `linger.ms=100` to three brokers in three racks. \
         The store is in memory, and adds 50 ms to each request. The plan prices 12 PUTs and 24 GETs \
         a second for this load. Brokers upload less often when a follower needs more than one \
         interval for a response.",
    ),
    (
        "bucket-topics",
        "Replication of many small topics through the bucket.\n\n\
         The producers spread 3.6 MB/s over many topics or partitions, with the brokers and the store \
         of [bucket](../bucket/README.md). They are idempotent, with `linger.ms=100` and \
         `batch.size=1000000`; the one that is not has `linger.ms=500`. Each of the 12 producers has \
         its own partitions. Each row is one run.",
    ),
    (
        "tiered",
        "The cost of uploads and of cold reads.\n\n\
         [Benchmarks](../../../docs/internals/benchmarks.md#tiered-storage) has the method. An upload \
         costs a copy, two checksums and a send. A cold consumer competes with tail readers for the \
         cores, so set `remote.log.manager.fetch.max.bytes.per.second` where tail latency matters.",
    ),
];

type Scenario = (&'static str, Box<dyn Fn(&Store) -> Done>);

/// Every published scenario.
fn scenarios() -> Vec<Scenario> {
    let mut all: Vec<Scenario> = Vec::new();
    for sweep in &SWEEPS {
        all.push((sweep.name, Box::new(move |store| sweeps::measure(store, sweep))));
    }
    for (name, measure) in MEASURED {
        all.push((name, Box::new(measure)));
    }
    for suite in SUITES {
        all.push((suite.name, Box::new(move |store| comparisons::measure(store, suite))));
    }
    for (name, text) in PRINTED {
        all.push((name, Box::new(move |store| measurements::printed(store, name, text))));
    }
    all
}

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The scenarios to measure; pages only renders the stored results again
    #[arg(required = true, value_parser = names())]
    names: Vec<String>,
    /// The number of rounds of the scenarios that have rounds; at least 3
    #[arg(long, default_value_t = ROUNDS_DEFAULT)]
    rounds: usize,
    /// Check the procedure at low rates, and write to target/results-trial instead
    #[arg(long)]
    trial: bool,
    /// With plans, measure only this plan and keep the others (repeatable)
    #[arg(long, value_name = "NAME", value_parser = plans::names())]
    plan: Vec<String>,
}

impl Options {
    /// Whether a chosen scenario runs Apache Kafka.
    pub(crate) fn needs_kafka(&self) -> bool {
        self.selects("plans")
            || self.selects("plan-model")
            || SUITES.iter().any(|suite| self.selects(suite.name))
    }

    pub(crate) fn selects(&self, name: &str) -> bool {
        self.names.iter().any(|given| given == name || given == "all")
    }
}

fn names() -> Vec<&'static str> {
    ["all", "pages"].into_iter().chain(scenarios().into_iter().map(|(name, _)| name)).collect()
}

/// Measures the selected benchmark scenarios, and regenerates the index pages of `results/`. A
/// scenario that fails does not stop the others.
pub(crate) fn run(options: &Options) -> Done {
    if options.rounds < ROUNDS_MIN {
        return Err(format!("published results need --rounds {ROUNDS_MIN} or more"));
    }
    if !options.plan.is_empty() && !options.selects("plans") {
        return Err("--plan applies only to results plans".to_owned());
    }
    if !options.trial && options.names != ["pages"] {
        origin::require_committed_sources()?;
    }
    let store = Store::open(options.rounds, options.trial, options.plan.clone())?;
    if options.names != ["benches"] {
        steps::build_released()?;
    }
    let mut failures = Vec::new();
    for (name, measure) in scenarios().into_iter().filter(|(name, _)| options.selects(name)) {
        println!("==> results {name}");
        let started = Instant::now();
        let measured = steps::output("sync", &[]).and_then(|_| measure(&store));
        println!("==> results {name} took {} s", started.elapsed().as_secs());
        if let Err(reason) = measured {
            println!("==> results {name} failed: {reason}");
            failures.push(format!("{name}: {reason}"));
        }
    }
    failures.extend(comparisons::render(&store).err());
    failures.extend(SWEEPS.iter().filter_map(|sweep| sweeps::render(&store, sweep).err()));
    let (loadgen, dir) = (program("loadgen"), store.root.join("results"));
    let indexed = pages::index(&dir)
        .and_then(|index| steps::write(&dir.join("README.md"), &index))
        .and_then(|()| if loadgen.exists() { Ok(()) } else { steps::build_released() })
        .and_then(|()| steps::run(&loadgen.to_string_lossy(), &["site", &dir.to_string_lossy()]));
    failures.extend(indexed.err());
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}
