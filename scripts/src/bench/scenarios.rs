//! Selects a whole-system benchmark, and implements those that compare Weir with a bare server on
//! the same runtime. Rounds are interleaved in one run, and the results are ratios of CPU time.

use crate::bench::audit_cost;
use crate::bench::backends;
use crate::bench::comparison::suites::{Extent, ONE_NODE, Suite, THREE_NODES};
use crate::bench::disk_stall;
use crate::bench::fetch_cost;
use crate::bench::group_protocols;
use crate::bench::idle_replicas;
use crate::bench::loadgen_runs;
use crate::bench::measure::{WEIR_ARGS, loadgen_result, median, number, with_weir};
use crate::bench::partition_count;
use crate::bench::produce_latency;
use crate::bench::quotas;
use crate::bench::rdkafka_performance;
use crate::bench::replication;
use crate::bench::restart;
use crate::bench::scale;
use crate::bench::scrape_cost;
use crate::bench::scrub_cost;
use crate::bench::shards;
use crate::bench::sink;
use crate::bench::small_batches;
use crate::bench::tansu_comparison;
use crate::bench::tiered;
use crate::support::steps::{self, Done, top};
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use testkit::Command;

/// One side of a comparison, and the command that starts its server.
struct Side {
    name: &'static str,
    program: &'static str,
    args: &'static [&'static str],
}

const WEIR: Side = Side { name: "weir", program: "weir", args: &WEIR_ARGS };
const AS_BROKERS: Side = Side {
    name: "weir, cores as brokers",
    args: &[WEIR_ARGS[0], WEIR_ARGS[1], WEIR_ARGS[2], "--weir.shards.as.brokers", "true"],
    ..WEIR
};
const FLOOR: Side = Side { name: "floor", program: "floor", args: &[] };

const RATE: [&str; 2] = ["--rate", "300k"];

/// The load is 1 KiB records in batches of at least 64 KiB, without consumers.
const LOAD: &[&str] = &[
    "--partitions",
    "12",
    "--producers",
    "2",
    "--consumers",
    "0",
    "--batch-size",
    "131072",
    "--linger-ms",
    "20",
    "--warmup",
    "2s",
    "--duration",
    "8s",
    "--quiet",
];

const OWN_NAMES: &str = "floor backends small stall tail cores sink groups protocols idle copies \
                         failover restart compaction many metrics quotas librdkafka kafka replicas \
                         tansu tiered scrub latency reads changes limits wide audit balance bucket";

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

pub(crate) fn names() -> Vec<&'static str> {
    OWN_NAMES.split(' ').chain(loadgen_runs::RUNS.map(|(name, _)| name)).collect()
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
        "sink" => sink::run(rounds, options.baseline.as_deref()),
        "librdkafka" => rdkafka_performance::run(rounds).map(drop),
        "kafka" => compare(&ONE_NODE, extent),
        "replicas" => compare(&THREE_NODES, extent),
        "tansu" => tansu_comparison::run(rounds),
        "backends" => backends::run(rounds),
        "many" => partition_count::run(rounds),
        "metrics" => scrape_cost::run(rounds),
        "scrub" => scrub_cost::run(rounds),
        "latency" => produce_latency::run(rounds),
        "balance" => steps::run(&steps::program("balance").to_string_lossy(), &[]),
        "bucket" => tiered::replication::run(),
        "reads" => read_paths(rounds),
        "audit" => audit_cost::run(rounds),
        "quotas" => quotas::run(rounds, options.trial),
        "tiered" => tiered::scenario::run(rounds, options.trial),
        "tail" => fetch_cost::run(rounds),
        "cores" => shards::run(rounds),
        "groups" => groups(rounds),
        "protocols" => group_protocols::run(rounds),
        "changes" => scale::changes(),
        "limits" => scale::limits(),
        "wide" => scale::cluster(),
        "idle" => idle_replicas::run(),
        "copies" => replication::run(rounds),
        "failover" => replication::failover(rounds),
        "restart" => restart::run(rounds),
        "small" => small_batches::run(rounds),
        "stall" => disk_stall::run(),
        "compaction" => compaction(rounds),
        "floor" => floor(rounds),
        _ => loadgen_runs::run(scenario),
    }
}

fn read_paths(rounds: usize) -> Done {
    let [program, dir] = [steps::program("read_paths"), top().join("target")];
    steps::run(&program.to_string_lossy(), &[&dir.to_string_lossy(), &format!("--rounds={rounds}")])
}

/// The server and the `acks` value of each row of `bench floor`. Every row is compared with the
/// first: the bare server (a minimal server without broker logic) at acks=1. With shards advertised
/// as brokers, no batch crosses shards, as in the bare server.
const FLOOR_ROWS: [(&Side, &str); 5] =
    [(&FLOOR, "1"), (&WEIR, "1"), (&WEIR, "all"), (&AS_BROKERS, "1"), (&AS_BROKERS, "all")];

fn floor(rounds: usize) -> Done {
    let mut costs: [Vec<f64>; FLOOR_ROWS.len()] = Default::default();
    println!("broker CPU seconds per GB; {} {} --acks 1 or all", RATE.join(" "), LOAD.join(" "));
    for round in 0..rounds.max(1) {
        // Alternate the order, so that drift of the machine affects all rows equally.
        let mut order: Vec<usize> = (0..FLOOR_ROWS.len()).collect();
        if round % 2 == 1 {
            order.reverse();
        }
        for row in order {
            let (side, acks) = FLOOR_ROWS[row];
            costs[row].push(measure(side, acks, "/resources/broker/cpu_s_per_gb")?);
        }
        let shown = costs.each_ref().map(|costs| format!("{:.3}", costs[round]));
        println!("  round {}: {}", round + 1, shown.join(", "));
    }
    let costs = costs.map(median);
    for ((side, acks), cost) in FLOOR_ROWS.into_iter().zip(costs) {
        println!("median: {}, acks={acks} {cost:.3}, ratio {:.2}", side.name, cost / costs[0]);
    }
    Ok(())
}

/// Measures the cost of groups: heartbeats, a large rebalance, and the effect of offset commits on
/// produce latency.
fn groups(rounds: usize) -> Done {
    let release = steps::program("");
    for (mode, delay, args) in [
        ("heartbeats", "5", &["--groups", "1000", "--members", "4"][..]),
        ("consumer-heartbeats", "5", &["--groups", "1000", "--members", "4"]),
        ("join", "5", &["--members", "1000"]),
        ("rebalance", "500", &["--members", "100"]),
    ] {
        with_weir(&["--group.initial.rebalance.delay.ms", delay], |address, pid, _| {
            let status = Command::new(release.join("groups"))
                .args(["--mode", mode, "--bootstrap-server", address, "--broker-pid"])
                .arg(pid.to_string())
                .args(args)
                .status();
            let status = status.map_err(|error| error.to_string())?;
            if status.success() { Ok(()) } else { Err(format!("groups: {status}")) }
        })?;
    }
    let mut p99 = [Vec::new(), Vec::new()];
    let load = "--rate 20000 --partitions 12 --consumers 0 --warmup 1s --duration 5s --quiet";
    println!("produce p99 (ms), alone and beside 1,000 commits/s; {load}");
    for round in 0..rounds.max(1) {
        for with_commits in if round % 2 == 0 { [0, 1] } else { [1, 0] } {
            with_weir(&[], |address, pid, home| {
                let mut beside = (with_commits == 1).then(|| {
                    Command::new(release.join("groups"))
                        .args([
                            "--mode",
                            "commits",
                            "--seconds",
                            "8",
                            "--bootstrap-server",
                            address,
                        ])
                        .args(["--broker-pid", &pid.to_string()])
                        .stdout(Stdio::null())
                        .spawn()
                });
                let output = home.join("result");
                let status = Command::new(release.join("loadgen"))
                    .args(load.split(' '))
                    .args(["--bootstrap-server", address, "--output"])
                    .arg(&output)
                    .stdout(Stdio::null())
                    .status()
                    .map_err(|error| error.to_string())?;
                if let Some(Ok(child)) = &mut beside {
                    let _ = child.kill();
                    let _ = child.wait();
                }
                let result = std::fs::read_to_string(output.join("result.json"));
                let result = result.map_err(|_| format!("loadgen left no result: {status}"))?;
                p99[with_commits].push(number(&result, "/latency/produce/p99_ms")?);
                Ok(())
            })?;
        }
        println!("  round {}: {:.3}, {:.3}", round + 1, p99[0][round], p99[1][round]);
    }
    let [alone, beside] = p99.map(median);
    println!("median: {alone:.3}, {beside:.3}, ratio {:.2}", beside / alone);
    Ok(())
}

/// Measures the effect of compaction on produce latency. Two loads run together, and the second
/// load's topic is either compacted continuously or not at all.
fn compaction(rounds: usize) -> Done {
    let loadgen = steps::program("loadgen");
    let beside = "--topic kept --keep-topic --rate 10000 --partitions 2 --consumers 0 --producers 1 --key uniform:100000 \
                  --warmup 0s --duration 20s --quiet";
    let load = "--rate 20000 --partitions 12 --consumers 0 --warmup 6s --duration 8s";
    println!("produce p99 (ms) of: {load}\nbeside: {beside}");
    let mut p99 = [Vec::new(), Vec::new()];
    for round in 0..rounds.max(1) {
        let mut passes = 0;
        for compacts in if round % 2 == 0 { [0, 1] } else { [1, 0] } {
            let policy = ["cleanup.policy=delete", "cleanup.policy=compact"][compacts];
            with_weir(&["--log.cleaner.backoff.ms", "1"], |address, pid, home| {
                let mut filler = Command::new(&loadgen)
                    .args(beside.split_whitespace())
                    .args(["--bootstrap-server", address, "--topic-config", policy])
                    .args(["--topic-config", "segment.bytes=16777216"])
                    .args(["--topic-config", "min.cleanable.dirty.ratio=0.01", "--output"])
                    .arg(home.join("beside"))
                    .stdout(Stdio::null())
                    .spawn()
                    .map_err(|error| error.to_string())?;
                let result = loadgen_result(load, address, pid, &home.join("result"));
                let _ = filler.kill();
                let _ = filler.wait();
                p99[compacts].push(number(&result?, "/latency/produce/p99_ms")?);
                passes += compacted_segments(&home.join("data/partitions"));
                Ok(())
            })?;
        }
        println!(
            "  round {}: {:.3}, {:.3} ({passes} compacted segments at the end)",
            round + 1,
            p99[0][round],
            p99[1][round]
        );
        if passes == 0 {
            return Err("nothing was compacted".into());
        }
    }
    let [alone, beside] = p99.map(median);
    println!("median: {alone:.3}, {beside:.3}, ratio {:.2}", beside / alone);
    Ok(())
}

/// Counts the compacted segment files of all partitions. Only they have two hyphens in their name:
/// `{base}-{end}-{generation}.log`.
fn compacted_segments(partitions: &std::path::Path) -> usize {
    let dirs = std::fs::read_dir(partitions).into_iter().flatten().flatten();
    let names = dirs.flat_map(|dir| std::fs::read_dir(dir.path()).into_iter().flatten().flatten());
    let is_compacted = |name: &str| name.ends_with(".log") && name.matches('-').count() == 2;
    names.filter(|entry| is_compacted(&entry.file_name().to_string_lossy())).count()
}

fn measure(side: &Side, acks: &str, pointer: &str) -> Result<f64, String> {
    number(&measure_all(side, acks)?, pointer)
}

fn measure_all(side: &Side, acks: &str) -> Result<String, String> {
    let home = top().join("target/bench");
    let _ = std::fs::remove_dir_all(&home);
    std::fs::create_dir_all(&home).map_err(|error| error.to_string())?;
    let release = steps::program("");
    let mut server = Command::new(release.join(side.program))
        .args(side.args)
        .arg("--data-dir")
        .arg(home.join("data"))
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .map_err(|error| format!("{}: {error}", side.name))?;
    let result = drive(&mut server, acks, &home, &release);
    let _ = server.kill();
    let _ = server.wait();
    let _ = std::fs::remove_dir_all(home.join("data"));
    result
}

fn drive(
    server: &mut Child,
    acks: &str,
    home: &std::path::Path,
    release: &std::path::Path,
) -> Result<String, String> {
    let mut line = String::new();
    let stdout = server.stdout.take().expect("piped");
    BufReader::new(stdout).read_line(&mut line).map_err(|error| error.to_string())?;
    let address = line.trim().strip_prefix("listening on ").ok_or("the server did not start")?;
    let output = home.join("result");
    let status = Command::new(release.join("loadgen"))
        .args(RATE)
        .args(LOAD)
        .args(["--acks", acks])
        .args(["--bootstrap-server", address, "--broker-pid", &server.id().to_string()])
        .args(["--topic", "bench", "--keep-topic", "--output"])
        .arg(&output)
        .stdout(Stdio::null())
        .stderr(Stdio::inherit())
        .status()
        .map_err(|error| error.to_string())?;
    let read = std::fs::read_to_string(output.join("result.json"));
    read.map_err(|_| format!("loadgen left no result: {status}"))
}
