//! `cargo xtask results`: runs the selected scenarios and regenerates the pages that show them.

use crate::bench::comparison::fairness::ROUNDS_MIN;
use crate::bench::comparison::suites::SUITES;
use crate::bench::results::store::{ROUNDS_DEFAULT, Store};
use crate::bench::results::{benches, comparisons, measurements, origin, pages, plan_model, plans};
use crate::support::steps::{self, Done, program};
use std::time::Instant;

/// The published scenarios that have a function of their own.
const MEASURED: [(&str, fn(&Store) -> Done); 7] = [
    ("benches", benches::run),
    ("default", measurements::headline),
    ("plans", plans::run),
    ("plan-model", plan_model::run),
    ("failover", measurements::failover),
    ("restart", measurements::restart),
    ("selftest", measurements::selftest),
];
/// The published scenarios of `cargo xtask bench` that print a table, and the subject of each.
const PRINTED: [(&str, &str); 5] = [
    ("latency", "The produce latency beside that of the disk alone."),
    ("reads", "The CPU time of each way to send a segment."),
    ("bucket", "Replication through the bucket beside direct replication."),
    ("bucket-topics", "Replication of many small topics through the bucket."),
    ("tiered", "The cost of uploads and of cold reads."),
];

type Scenario = (&'static str, Box<dyn Fn(&Store) -> Done>);

/// Every published scenario. Marker comments in `docs/performance.md` delimit its figures.
fn scenarios() -> Vec<Scenario> {
    let mut all: Vec<Scenario> = Vec::new();
    for (name, measure) in MEASURED {
        all.push((name, Box::new(measure)));
    }
    for suite in SUITES {
        all.push((suite.name, Box::new(move |store| comparisons::measure(store, suite))));
    }
    for (name, subject) in PRINTED {
        all.push((name, Box::new(move |store| measurements::printed(store, name, subject))));
    }
    all
}

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The scenarios to measure; pages only renders the stored comparisons again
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
    if options.selects("pages") {
        let stored = SUITES.iter().filter(|suite| store.dir(suite.name).exists());
        failures.extend(stored.filter_map(|suite| comparisons::render(&store, suite).err()));
    }
    let (loadgen, dir) = (program("loadgen"), store.root.join("results"));
    let indexed = pages::update_index(&store)
        .and_then(|()| if loadgen.exists() { Ok(()) } else { steps::build_released() })
        .and_then(|()| steps::run(&loadgen.to_string_lossy(), &["site", &dir.to_string_lossy()]));
    failures.extend(indexed.err());
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_has_markers_in_the_performance_page() {
        let page = steps::read(&steps::top().join("docs/performance.md")).unwrap();
        for (name, _) in scenarios() {
            assert!(page.contains(&format!("<!-- results {name} -->")), "{name}");
        }
    }
}
