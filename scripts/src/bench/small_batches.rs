//! Measures the cost of small batches, which wake-ups dominate: a bare server, Weir, and Weir with
//! each shard advertised as a broker, with and without consumers.

use crate::bench::measure::{loadgen_result, median, number, with_server, with_weir};
use crate::support::steps::{Done, program, top};
use std::io::{Read, Write};
use std::net::TcpStream;
use testkit::free_address;

/// This load produces batches of about 15 records.
const LOAD: &str =
    "--rate 100k --partitions 12 --warmup 1s --duration 6s --topic bench --keep-topic";
/// The events that are counted per batch: thread wake-ups, interrupts, disk requests (doorbells),
/// calls of `io_uring_enter` or `epoll_wait` (enters), and messages between shards (hops).
/// Interrupts and disk requests are machine-wide, and only Weir reports the last two.
const COUNTED: [&str; 5] = ["wake-ups", "interrupts", "doorbells", "enters", "hops"];

const AS_BROKERS: &[&str] = &["--weir.shards.as.brokers", "true"];

const ONE_SHARD: &[&str] = &["--weir.shards", "1"];
const UNREAD: &str = "--consumers 0";
const READ: &str = "--consumers 1 --group-protocol consumer";
const BARE: &str = "bare server";

/// The name, server arguments and load of each row. A row is compared with the nearest bare server
/// row above it. The bare server can serve a consumer only in single-threaded mode.
const ROWS: [(&str, &[&str], &str); 7] = [
    (BARE, &[], UNREAD),
    ("weir", &[], UNREAD),
    ("weir, cores as brokers", AS_BROKERS, UNREAD),
    (BARE, &["--one-thread"], READ),
    ("weir, one shard", ONE_SHARD, READ),
    ("weir", &[], READ),
    ("weir, cores as brokers", AS_BROKERS, READ),
];

pub(crate) fn run(rounds: usize) -> Done {
    println!("{LOAD}; medians of {} rounds", rounds.max(1));
    println!(
        "  CPU s per million records | beside the bare server | a batch's {}",
        COUNTED.join(", ")
    );
    ["1", "all"].into_iter().try_for_each(|acks| run_with(acks, rounds))
}

fn run_with(acks: &str, rounds: usize) -> Done {
    let mut costs: [Vec<f64>; ROWS.len()] = Default::default();
    let mut counts: [[Vec<f64>; COUNTED.len()]; ROWS.len()] = Default::default();
    let metrics = free_address();
    for round in 0..rounds.max(1) {
        let mut order: Vec<usize> = (0..ROWS.len()).collect();
        if round % 2 == 1 {
            order.reverse();
        }
        for row in order {
            let (name, settings, load) = ROWS[row];
            let mut measured = |address: &str, pid: u32, home: &std::path::Path| {
                let load = format!("{LOAD} --acks {acks} {load}");
                let before = counts_of(pid, &metrics)?;
                let result = loadgen_result(&load, address, pid, &home.join("result"))?;
                if load.ends_with(READ) && number(&result, "/verification/lost")? > 0.0 {
                    return Err(format!("{name}: its reader did not get all"));
                }
                costs[row].push(number(&result, "/resources/broker/cpu_s_per_million_records")?);
                let (after, batches) =
                    (counts_of(pid, &metrics)?, number(&result, "/batches/count")?);
                for (at, rounds) in counts[row].iter_mut().enumerate() {
                    rounds.push((after[at] - before[at]) / batches);
                }
                Ok(())
            };
            if name == BARE {
                let data = top().join("target/bench/data");
                let data = data.to_str().ok_or("the checkout's name is no text")?;
                let floor = program("floor");
                with_server(
                    &floor,
                    "bench",
                    &[&["--data-dir", data], settings].concat(),
                    measured,
                )?;
            } else {
                with_weir(
                    &[settings, &["--weir.metrics.listen", &metrics]].concat(),
                    &mut measured,
                )?;
            }
        }
    }
    let (costs, mut bare) = (costs.map(median), 0.0);
    for (((name, _, load), cost), counts) in ROWS.into_iter().zip(costs).zip(counts) {
        if name == BARE {
            bare = cost;
        }
        let counts = counts.map(|rounds| format!("{:6.2}", median(rounds))).join("");
        println!("  {cost:6.3} {:6.2} {counts}  {name}: --acks {acks} {load}", cost / bare);
    }
    let (unread, read) = (costs[1] / costs[0], costs[4] / costs[3]);
    println!(
        "median: acks={acks} costs {unread:.2} times the bare server; with a reader, each on one thread, {read:.2}"
    );
    Ok(())
}

/// Returns the current value of each counter in `COUNTED`.
fn counts_of(pid: u32, metrics: &str) -> Result<[f64; COUNTED.len()], String> {
    let read = |path| std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"));
    let (stat, mut message) = (read("/proc/stat")?, String::new());
    if let Ok(mut stream) = TcpStream::connect(metrics) {
        let requested = stream.write_all(b"GET /metrics HTTP/1.1\r\n\r\n");
        requested
            .and_then(|()| stream.read_to_string(&mut message))
            .map_err(|error| error.to_string())?;
    }
    let value = |text: &str, name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name));
        line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0.0)
    };
    // Count the writes and flushes of the busiest device (see the kernel's iostats.rst). The other
    // devices are its partitions, or are idle.
    let requests = |line: &str| -> f64 {
        let fields: Vec<&str> = line.split_whitespace().collect();
        [7, 18].iter().filter_map(|at| fields.get(*at)?.parse::<f64>().ok()).sum()
    };
    let doorbells = read("/proc/diskstats")?.lines().map(requests).fold(0.0, f64::max);
    let [enters, hops] =
        ["weir_io_enters_total ", "weir_shard_hops_total "].map(|name| value(&message, name));
    Ok([sleeps_of(pid)?, value(&stat, "intr "), doorbells, enters, hops])
}

/// Returns the total voluntary context switches of a process's threads.
fn sleeps_of(pid: u32) -> Result<f64, String> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).map_err(|e| e.to_string())?;
    let mut sleeps = 0.0;
    for thread in threads.flatten() {
        let status = std::fs::read_to_string(thread.path().join("status")).unwrap_or_default();
        let reported =
            status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
        sleeps += reported.and_then(|count| count.trim().parse().ok()).unwrap_or(0.0);
    }
    Ok(sleeps)
}
