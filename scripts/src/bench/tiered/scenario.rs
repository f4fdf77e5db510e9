//! Measures the CPU cost of uploads, cold reads and their effect on tail readers and on memory, and
//! the replacement of a broker. docs/internals/benchmarks.md describes the method.

use super::raw_consumer::RawConsumer;
use super::store::{LATENCY, Store};
use crate::bench::measure::{admin, cpu_s, loadgen_result, number, proc_field, series, start_weir};
use crate::bench::spread::{Spread, figure};
use crate::bench::weir_cluster::{start_stopped, start_three};
use crate::support::server_process::empty_home;
use crate::support::steps::Done;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};
use testkit::{Broker, try_eventually};

const MIB: u64 = 1 << 20;
const RECORD_BYTES: f64 = 1024.0;
const TIERED: &str = "--topic-config remote.storage.enable=true";
const BULK: &str = "--batch-size 262144 --linger-ms 10 --warmup 0s";
const FREQUENT_CHECKS: [&str; 2] =
    ["--remote.log.manager.task.interval.ms=500", "--log.retention.check.interval.ms=500"];
const METRICS: &str = "--weir.metrics.listen=127.0.0.1:0";
const COLD_TOPIC: &str = "cold";
const ROUNDS_MAX: usize = 3;

/// The sizes of the measurements.
struct Plan {
    records_per_s: u32,
    /// The length of each load.
    run_s: u32,
    /// After the write load has ended, the run that measures a consumer of tiered data continues
    /// for this many times `run_s`.
    cold_periods: u32,
    segment_bytes: u64,
    cache_bytes: u64,
    tail_records_per_s: u32,
    /// The limit on downloads from the object store, in bytes per second, under which the latency
    /// of consumers at the log end is measured a second time.
    limited_bytes_per_s: u64,
    cold_readers: usize,
}

const FULL: Plan = Plan {
    records_per_s: 100_000,
    run_s: 6,
    cold_periods: 3,
    segment_bytes: 64 * MIB,
    cache_bytes: 256 * MIB,
    tail_records_per_s: 5000,
    limited_bytes_per_s: 50_000_000,
    cold_readers: 1000,
};
const TRIAL: Plan = Plan {
    records_per_s: 3000,
    run_s: 4,
    cold_periods: 9,
    segment_bytes: 2 * MIB,
    cache_bytes: 8 * MIB,
    tail_records_per_s: 500,
    limited_bytes_per_s: 5_000_000,
    cold_readers: 50,
};

/// Empties the store, and starts a fresh broker that tiers to it.
fn start_tiered(store: &Store, more: &[&str]) -> Result<Broker, String> {
    store.clear();
    let own = store.flags();
    let mut flags = vec![METRICS, "--group.initial.rebalance.delay.ms=0"];
    flags.extend(own.iter().map(String::as_str).chain(more.iter().copied()));
    start_weir(&flags)
}

/// The sum of the series that start with `name`.
fn metric(broker: &Broker, name: &str) -> Result<f64, String> {
    let both = [series(broker, "/metrics", name)?, series(broker, "/metrics/groups", name)?];
    let sum = both.concat().into_iter().reduce(|a, b| a + b);
    sum.ok_or_else(|| format!("the broker does not export {name}"))
}

fn stored_bytes(store: &Store) -> f64 {
    store.data_objects().iter().map(|(_, bytes)| *bytes as f64).sum()
}

fn produced_bytes(result: &str) -> Result<f64, String> {
    Ok(number(result, "/throughput/acknowledged_records")? * RECORD_BYTES)
}

pub(crate) fn run(rounds: usize, is_trial: bool) -> Done {
    let (plan, rounds) = if is_trial { (&TRIAL, 1) } else { (&FULL, rounds.clamp(1, ROUNDS_MAX)) };
    let store = Store::start()?;
    println!("the store adds {} ms to every request", LATENCY.as_millis());
    println!("| Figure | Value |\n|---|---|");
    upload_cost(plan, &store, rounds)?;
    let cache = format!("--weir.remote.cache.bytes={}", plan.cache_bytes);
    let broker = start_tiered(&store, &[&FREQUENT_CHECKS[..], &[&cache]].concat())?;
    let cold_end = cold_consumer(plan, &store, &broker)?;
    tail_readers(plan, &broker, cold_end, rounds, "at full speed")?;
    many_cold_readers(plan, &broker, cold_end)?;
    let limit =
        format!("remote.log.manager.fetch.max.bytes.per.second={}", plan.limited_bytes_per_s);
    admin(&broker.address, &format!("config set cluster {limit}"))?;
    let speed = format!("limited to {} MB/s", plan.limited_bytes_per_s / 1_000_000);
    tail_readers(plan, &broker, cold_end, rounds, &speed)?;
    drop(broker);
    small_objects(plan, &store)?;
    replaced_broker(plan, &store)
}

/// Measures how many small objects per second one consumer reads from the object store. A low-rate
/// partition is first uploaded as one object for every few records.
fn small_objects(plan: &Plan, store: &Store) -> Done {
    let flags = ["--remote.log.manager.task.interval.ms=1", "--weir.remote.upload.interval.ms=1"];
    let broker = start_tiered(store, &flags)?;
    let load = format!(
        "--topic {COLD_TOPIC} --keep-topic --partitions 1 --consumers 0 --rate 40 --warmup 0s \
         --duration {}s {TIERED} --topic-config local.retention.ms=1000",
        5 * plan.run_s
    );
    let end = number(&loadgen_result(&broker, &load)?, "/throughput/acknowledged_records")? as i64;
    let local = || metric(&broker, "weir_partition_bytes{topic=\"cold\"");
    try_eventually("all records are evicted", || local().is_ok_and(|bytes| bytes == 0.0))?;
    let (objects, started) = (store.data_objects().len(), Instant::now());
    let read = || {
        let mut consumer = RawConsumer::connect(&broker.address, COLD_TOPIC, 0)?;
        while consumer.offset < end {
            consumer.fetch()?;
        }
        std::io::Result::Ok(())
    };
    read().map_err(|error| format!("the reader of small objects failed: {error}"))?;
    let per_s = figure(objects as f64 / started.elapsed().as_secs_f64());
    println!("| One consumer of {objects} small objects, objects/s | {per_s} |");
    Ok(())
}

/// Measures the broker's CPU seconds per GB without tiering, and with uploads that use CRC-32C or
/// MD5. The CPU time of a tiered run counts until its last record is in the object store.
fn upload_cost(plan: &Plan, store: &Store, rounds: usize) -> Done {
    let (rate, run_s) = (plan.records_per_s, plan.run_s);
    let load = format!("--rate {rate} --partitions 4 --duration {run_s}s {BULK} --keep-topic");
    println!("broker CPU seconds per GB without uploads, with CRC-32C and with MD5; {load}");
    let mut costs = [Vec::new(), Vec::new(), Vec::new()];
    for round in 0..rounds {
        for variant in (round..round + costs.len()).map(|turn| turn % 3) {
            let is_tiered = variant > 0;
            store.set_ignores_crc32c(variant == 2);
            let flags = [&FREQUENT_CHECKS[..], &["--weir.remote.upload.interval.ms=3000"]].concat();
            let broker = start_tiered(store, &flags)?;
            let before = cpu_s(broker.pid())?;
            let topic = if is_tiered { TIERED } else { "" };
            let bytes = produced_bytes(&loadgen_result(&broker, &format!("{load} {topic}"))?)?;
            try_eventually("all records are uploaded", || {
                !is_tiered || stored_bytes(store) >= bytes
            })?;
            costs[variant].push((cpu_s(broker.pid())? - before) / (bytes / 1e9));
        }
        let [without, crc32c, md5] = costs.each_ref().map(|costs| costs[round]);
        println!("  round {}: {without:.3}, {crc32c:.3}, {md5:.3}", round + 1);
    }
    store.set_ignores_crc32c(false);
    let [without, crc32c, md5] = costs.map(|costs| Spread::of(&costs));
    println!("| Broker CPU without uploads, s per GB | {without} |");
    for (name, with) in [("CRC-32C", crc32c), ("MD5", md5)] {
        let ratio = with.median / without.median;
        println!("| The same with uploads that use {name} | {with}, or {ratio:.1} times |");
    }
    Ok(())
}

/// Fills a tiered topic and measures one consumer that reads it from the object store. Returns an
/// offset below which no record is on the broker's disk.
fn cold_consumer(plan: &Plan, store: &Store, broker: &Broker) -> Result<i64, String> {
    // The write rate drops to 20 records/s before the backlog is evicted from the local disk.
    let backlog = 0.8 * f64::from(plan.records_per_s * plan.run_s) * RECORD_BYTES;
    let result = loadgen_result(
        broker,
        &format!(
            "--topic {COLD_TOPIC} --keep-topic --rate-profile steps:{}{} --duration {}s {BULK} \
         --cold-backlog {backlog} --producers 1 {TIERED} --topic-config local.retention.ms=3000 \
         --topic-config segment.bytes={}",
            plan.records_per_s,
            ",20".repeat(plan.cold_periods as usize),
            (1 + plan.cold_periods) * plan.run_s,
            plan.segment_bytes
        ),
    )?;
    let cold = number(&result, "/cold_reads/bytes_per_s").map_err(|_| {
        let result: serde_json::Value = serde_json::from_str(&result).unwrap_or_default();
        format!("loadgen measured no cold reads: {}", result["cold_reads"])
    })?;
    for kind in ["lost", "duplicated", "out_of_order", "damaged"] {
        if number(&result, &format!("/verification/{kind}"))? > 0.0 {
            return Err(format!("the cold consumer's verification failed: {kind}"));
        }
    }
    let megabytes = figure(number(&result, "/cold_reads/bytes")? / 1e6);
    println!("| One cold consumer of {megabytes} MB, MB/s | {} |", figure(cold / 1e6));
    for connections in [4, 10] {
        let parallel = store.download(connections, 8 * MIB as usize)?;
        println!(
            "| {connections} parallel GETs of 8 MiB without a broker, MB/s | {} |",
            figure(parallel / 1e6)
        );
    }
    Ok(number(&result, "/cold_reads/records")? as i64)
}

/// Runs `body` while consumers, spread evenly over the offsets below `end`, read those offsets
/// repeatedly. Also returns the bytes that each consumer read.
fn beside_cold_readers<T>(
    broker: &Broker,
    (readers, end): (usize, i64),
    body: impl FnOnce() -> Result<T, String>,
) -> Result<(T, Vec<usize>), String> {
    let is_over = AtomicBool::new(false);
    let read = |number: usize| -> std::io::Result<usize> {
        let first = end * number as i64 / readers as i64;
        let (mut consumer, mut bytes) =
            (RawConsumer::connect(&broker.address, COLD_TOPIC, first)?, 0);
        while !is_over.load(Relaxed) {
            bytes += consumer.fetch()?;
            consumer.offset %= end;
        }
        Ok(bytes)
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> =
            (0..readers).map(|number| scope.spawn(move || read(number))).collect();
        let found = body();
        is_over.store(true, Relaxed);
        let bytes = threads.into_iter().map(|thread| thread.join().expect("no reader panics"));
        let bytes = bytes.collect::<Result<_, _>>();
        Ok((found?, bytes.map_err(|error| format!("a cold reader failed: {error}"))?))
    })
}

fn tail_readers(plan: &Plan, broker: &Broker, cold_end: i64, rounds: usize, speed: &str) -> Done {
    let (rate, run_s) = (plan.tail_records_per_s, plan.run_s - 1);
    let load = format!("--rate {rate} --partitions 4 --warmup 1s --duration {run_s}s");
    println!("end-to-end p99 (ms) of tail readers, alone and beside a cold consumer; {load}");
    let downloaded = || metric(broker, "weir_remote_bytes_total{operation=\"get\"");
    let mut p99 = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        let mut cold_per_s = 0.0;
        for readers in [round % 2, 1 - round % 2] {
            let (before, started) = (downloaded()?, Instant::now());
            let (result, _) =
                beside_cold_readers(broker, (readers, cold_end), || loadgen_result(broker, &load))?;
            p99[readers].push(number(&result, "/latency/end_to_end/p99_ms")?);
            if readers > 0 {
                cold_per_s = (downloaded()? - before) / started.elapsed().as_secs_f64();
            }
        }
        let (alone, beside, cold) = (p99[0][round], p99[1][round], figure(cold_per_s / 1e6));
        println!("  round {}: {alone:.2}, {beside:.2} at {cold} MB/s from the store", round + 1);
    }
    let [alone, beside] = p99.map(|p99| Spread::of(&p99));
    println!(
        "| End-to-end p99 of tail readers, alone and beside a cold consumer {speed}, ms | {alone} and {beside} |"
    );
    Ok(())
}

fn many_cold_readers(plan: &Plan, broker: &Broker, cold_end: i64) -> Done {
    let resident = || proc_field(broker.pid(), "status", "VmRSS:").map(|kib| kib * 1024.0);
    let cached = || metric(broker, "weir_remote_cache_bytes");
    let (resident_before, cached_before) = (resident()?, cached()?);
    let sample = || {
        let (started, mut peaks) = (Instant::now(), [0.0f64; 2]);
        while started.elapsed().as_secs() < u64::from(2 * plan.run_s) {
            peaks = [peaks[0].max(cached()?), peaks[1].max(resident()?)];
            sleep(Duration::from_millis(100));
        }
        Ok(peaks)
    };
    let ([cache_peak, resident_peak], bytes) =
        beside_cold_readers(broker, (plan.cold_readers, cold_end), sample)?;
    let mib = |bytes: f64| figure(bytes / MIB as f64);
    println!(
        "| {} cold readers | {} MiB in {} s; {} readers received nothing |\n\
         | The cache during their reads, MiB | {} before and at most {}, with a limit of {} |\n\
         | Resident memory during their reads, MiB | {} before and at most {} |",
        plan.cold_readers,
        mib(bytes.iter().sum::<usize>() as f64),
        2 * plan.run_s,
        bytes.iter().filter(|bytes| **bytes == 0).count(),
        mib(cached_before),
        mib(cache_peak),
        plan.cache_bytes / MIB,
        mib(resident_before),
        mib(resident_peak)
    );
    Ok(())
}

/// Replaces a broker of a tiered cluster with an empty one, and prints how much data it replicates.
/// The new broker never checks retention, so the size of its replica is all that it copied.
fn replaced_broker(plan: &Plan, store: &Store) -> Done {
    store.clear();
    let mut three =
        start_three(&[store.flags(), FREQUENT_CHECKS.map(str::to_owned).into()].concat())?;
    let (segment, retention) = (plan.segment_bytes / 4, plan.segment_bytes);
    let load = format!(
        "--topic history --keep-topic --rate {} --duration {}s {BULK} --consumers 0 {TIERED} \
         --topic-config segment.bytes={segment} --topic-config local.retention.bytes={retention}",
        plan.records_per_s / 2,
        2 * plan.run_s
    );
    let history = produced_bytes(&loadgen_result(&three.nodes[0], &load)?)?;
    try_eventually("the closed segments are uploaded", || {
        stored_bytes(store) >= history - segment as f64
    })?;
    three.kill(2);
    let replaced = &mut three.nodes[2];
    let _ = std::fs::remove_dir_all(replaced.data());
    replaced.args.retain(|flag| !FREQUENT_CHECKS.contains(&flag.as_str()));
    replaced.args.extend(FREQUENT_CHECKS.map(|flag| flag.replace("=500", "=3600000")));
    replaced.args.push(METRICS.to_owned());
    start_stopped(&mut three)?;
    let size = || metric(&three.nodes[2], "weir_partition_bytes{topic=\"history\"");
    try_eventually("the new replica is in the ISR", || {
        let lagging = admin(
            &three.bootstrap_servers(),
            "cluster partitions --under-replicated --format json",
        );
        lagging.is_ok_and(|json| json == "[]") && size().is_ok()
    })?;
    let [copied, history, retention] =
        [size()?, history, retention as f64].map(|bytes| figure(bytes / MIB as f64));
    println!(
        "| Data that a replaced broker replicates, with a local retention of {retention} MiB | \
         {copied} of {history} MiB |"
    );
    drop(three);
    empty_home().map(drop)
}
