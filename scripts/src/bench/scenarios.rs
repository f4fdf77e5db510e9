//! Selects a benchmark of whole brokers by its name.

use crate::bench::comparison::suites::{Extent, ONE_NODE, Suite, THREE_NODES};
use crate::bench::{
    backends, failover, generator, produce_latency, quotas, restart, scale, sink, tiered,
};
use crate::support::steps::{self, Done};
use std::path::PathBuf;

pub(crate) const NAMES: [&str; 15] = [
    "kafka",
    "replicas",
    "latency",
    "reads",
    "failover",
    "restart",
    "quotas",
    "tiered",
    "bucket",
    "bucket-topics",
    "backends",
    "limits",
    "wide",
    "sink",
    "generator",
];

/// The options that only some scenarios accept.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// With kafka or replicas, run only this load, such as default or tls (repeatable)
    #[arg(long, value_name = "LOAD", requires = "scenario")]
    only: Vec<String>,
    /// With kafka, replicas, quotas or tiered, check the procedure at low rates; the figures mean nothing
    #[arg(long, requires = "scenario")]
    trial: bool,
    /// With sink, compare loadgen with this other build of it
    #[arg(long, value_name = "PROGRAM", requires = "scenario")]
    baseline: Option<PathBuf>,
}

fn compare(suite: &Suite, extent: Extent<'_>) -> Done {
    let comparison = suite.run(extent)?;
    println!("\n{}", comparison.markdown("##"));
    comparison.require_every_load()
}

pub(crate) fn run(scenario: &str, rounds: usize, options: &Options) -> Done {
    if !["kafka", "replicas"].contains(&scenario) && !options.only.is_empty() {
        return Err("--only applies only to bench kafka and bench replicas".to_owned());
    }
    if !["kafka", "replicas", "quotas", "tiered"].contains(&scenario) && options.trial {
        return Err("--trial applies only to bench kafka, replicas, quotas and tiered".to_owned());
    }
    if scenario != "sink" && options.baseline.is_some() {
        return Err("--baseline applies only to bench sink".to_owned());
    }
    steps::build_released()?;
    let extent = Extent { rounds, only: &options.only, is_trial: options.trial };
    match scenario {
        "kafka" => compare(&ONE_NODE, extent),
        "replicas" => compare(&THREE_NODES, extent),
        "latency" => produce_latency::run(rounds),
        "reads" => read_paths(rounds),
        "failover" => failover::run(rounds),
        "restart" => restart::run(rounds),
        "quotas" => quotas::run(rounds, options.trial),
        "tiered" => tiered::scenario::run(rounds, options.trial),
        "bucket" => tiered::replication::run(),
        "bucket-topics" => tiered::small_topics::run(),
        "backends" => backends::run(rounds),
        "limits" => scale::limits(),
        "wide" => scale::cluster(),
        "sink" => sink::run(rounds, options.baseline.as_deref()),
        "generator" => generator::run(rounds),
        _ => Err(format!("there is no benchmark named {scenario}")),
    }
}

fn read_paths(rounds: usize) -> Done {
    let args = ["read-paths", "target", &format!("--rounds={rounds}")];
    steps::run(&steps::program("benches").to_string_lossy(), &args)
}
