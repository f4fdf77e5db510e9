//! Selects a benchmark of whole brokers by its name.

use crate::bench::comparison::suites::{Extent, Suite};
use crate::bench::comparison::{self, tables};
use crate::bench::spread::Spread;
use crate::bench::{
    backends, disks, failover, features, generator, produce_latency, restart, scale, tiered,
};
use crate::support::steps::{self, Done};

pub(crate) const NAMES: [&str; 20] = [
    "kafka",
    "highest-rate",
    "gp3",
    "rates",
    "synchronous",
    "loads",
    "replicas",
    "disks",
    "features",
    "latency",
    "reads",
    "failover",
    "restart",
    "tiered",
    "bucket",
    "bucket-topics",
    "backends",
    "limits",
    "wide",
    "generator",
];

/// The options that only some scenarios accept.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// In a comparison with Kafka, disks or features, run only this load, such as tls or gp3 (repeatable)
    #[arg(long, value_name = "LOAD", requires = "scenario")]
    only: Vec<String>,
    /// With a comparison, features or tiered, check the procedure at low rates; the figures mean nothing
    #[arg(long, requires = "scenario")]
    trial: bool,
    /// With disks or features, do not run Apache Kafka
    #[arg(long, requires = "scenario")]
    pub(crate) no_kafka: bool,
    /// With disks, slow every disk and load down by this factor [default: 1 to 5, by load]
    #[arg(long, value_name = "FACTOR", requires = "scenario")]
    #[arg(value_parser = clap::value_parser!(u8).range(1..))]
    time_scale: Option<u8>,
    #[command(flatten)]
    features: features::Options,
}

fn compare(suite: &Suite, extent: Extent<'_>) -> Done {
    let comparison = comparison::run::run(suite, extent)?;
    println!("\n{}", tables::report(&comparison));
    comparison.require_every_load()
}

pub(crate) fn run(scenario: &str, rounds: usize, options: &Options) -> Done {
    if scenario != "disks" && options.time_scale.is_some() {
        return Err("--time-scale applies only to bench disks".to_owned());
    }
    if scenario == "features" {
        return features::run(&options.only, !options.no_kafka, options.trial, &options.features);
    }
    if options.features.is_any_set() {
        return Err("--scale and --warm-up apply only to bench features".to_owned());
    }
    let suite = Suite::named(scenario);
    if suite.is_none() && scenario != "disks" && !options.only.is_empty() {
        return Err(
            "--only applies only to the comparisons with Kafka, disks and features".to_owned()
        );
    }
    if suite.is_none() && scenario != "tiered" && options.trial {
        return Err("--trial applies only to the comparisons, features and tiered".to_owned());
    }
    if scenario == "disks" {
        return disks::run(&options.only, !options.no_kafka, options.time_scale);
    }
    if options.no_kafka {
        return Err("--no-kafka applies only to disks and features".to_owned());
    }
    steps::build_released()?;
    if let Some(suite) = suite {
        return compare(suite, Extent { rounds, only: &options.only, is_trial: options.trial });
    }
    match scenario {
        "latency" => produce_latency::run(rounds),
        "reads" => read_paths(rounds),
        "failover" => failover::run(rounds),
        "restart" => restart::run(rounds),
        "tiered" => tiered::scenario::run(rounds, options.trial),
        "bucket" => tiered::replication::run(),
        "bucket-topics" => tiered::small_topics::run(),
        "backends" => backends::run(rounds),
        "limits" => scale::limits(),
        "wide" => scale::cluster(),
        "generator" => generator::run(rounds),
        _ => Err(format!("there is no benchmark named {scenario}")),
    }
}

fn read_paths(rounds: usize) -> Done {
    let args = ["read-paths", "target", &format!("--rounds={rounds}")];
    let output = steps::output(&steps::program("benches").to_string_lossy(), &args)?;
    println!("{output}\n| Read path | CPU s per GiB |\n|---|---|");
    let lines: Vec<_> =
        output.lines().filter_map(|line| line.split_once(" CPU s per GiB  ")).collect();
    for (_, way) in &lines[..lines.len() / rounds.max(1)] {
        let costs = lines.iter().filter(|line| line.1 == *way).map(|line| line.0.trim().parse());
        let costs: Vec<f64> =
            costs.collect::<Result<_, _>>().map_err(|why| format!("{way}: {why}"))?;
        println!("| {way} | {} |", Spread::of(&costs));
    }
    Ok(())
}
