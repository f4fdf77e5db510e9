//! Measures the CPU time of a scrape with 10,000 partitions, and what scrapes add to the default
//! load.

use crate::bench::measure::{loadgen_result, median, number, with_weir};
use crate::support::steps::{self, Done, program};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use testkit::free_address;

const PARTITIONS: usize = 10_000;
const SCRAPES: u32 = 20;
const LOAD: &str = "--rate 100000 --partitions 12 --warmup 2s --duration 8s";

pub(crate) fn run(rounds: usize) -> Done {
    many_partitions()?;
    println!("broker CPU s per million records, without and with a scrape each second; {LOAD}");
    let mut costs = [Vec::new(), Vec::new()];
    for round in 0..rounds.max(1) {
        for is_scraped in [round % 2 == 1, round % 2 == 0] {
            costs[usize::from(is_scraped)].push(cost(is_scraped)?);
        }
        println!("  round {}: {:.3}, {:.3}", round + 1, costs[0][round], costs[1][round]);
    }
    let [without, with] = costs.map(median);
    println!("median: {without:.3}, {with:.3}, ratio {:.3}", with / without);
    Ok(())
}

/// Requests `/metrics` and `/metrics/groups` from a broker, and returns both responses as one text.
pub(crate) fn scrape(address: &str) -> Result<String, String> {
    let mut pages = String::new();
    for path in ["/metrics", "/metrics/groups"] {
        let read = TcpStream::connect(address).and_then(|mut stream| {
            write!(stream, "GET {path} HTTP/1.1\r\n\r\n")?;
            stream.read_to_string(&mut pages)
        });
        read.map_err(|error| format!("{address}{path}: {error}"))?;
    }
    Ok(pages)
}

/// The CPU time in ms of the metrics thread, and of all other threads.
fn cpu_ms(pid: u32) -> Result<[f64; 2], String> {
    let tasks =
        std::fs::read_dir(format!("/proc/{pid}/task")).map_err(|error| error.to_string())?;
    let mut sums = [0.0; 2];
    for task in tasks.flatten() {
        let read = |file| steps::read(&task.path().join(file)).unwrap_or_default();
        let ns = read("schedstat").split(' ').next().and_then(|ns| ns.parse::<f64>().ok());
        sums[usize::from(read("comm").trim() != "weir-metrics")] += ns.unwrap_or(0.0) / 1e6;
    }
    Ok(sums)
}

fn many_partitions() -> Done {
    let metrics = free_address();
    with_weir(&["--weir.metrics.listen", &metrics], |address, pid, _| {
        for command in [
            format!("topic create many --partitions {PARTITIONS} -b {address}"),
            format!("group reset-offsets g --topic many --to-earliest --execute -b {address}"),
        ] {
            let args: Vec<&str> = command.split(' ').collect();
            steps::output(&program("weir").to_string_lossy(), &args)?;
        }
        let pages = scrape(&metrics)?;
        if pages.matches("\nweir_group_lag_seconds{").count() != PARTITIONS {
            return Err("the scrape lacks the lag of some partitions".to_owned());
        }
        let before = cpu_ms(pid)?;
        (0..SCRAPES).try_for_each(|_| scrape(&metrics).map(drop))?;
        let after = cpu_ms(pid)?;
        let [own, shards] = [0, 1].map(|at| (after[at] - before[at]) / f64::from(SCRAPES));
        println!(
            "{PARTITIONS} partitions and one group, {} kB: {:.1} ms of CPU per scrape, {shards:.1} \
             ms of it on shards",
            pages.len() / 1000,
            own + shards
        );
        Ok(())
    })
}

fn cost(is_scraped: bool) -> Result<f64, String> {
    let (metrics, mut found) = (free_address(), 0.0);
    let settings = ["--weir.metrics.listen", &metrics];
    with_weir(if is_scraped { &settings } else { &[] }, |address, pid, home| {
        let is_over = AtomicBool::new(!is_scraped);
        let result = std::thread::scope(|scope| {
            let scraper = scope.spawn(|| -> Done {
                while !is_over.load(Relaxed) {
                    scrape(&metrics)?;
                    std::thread::sleep(Duration::from_secs(1));
                }
                Ok(())
            });
            let result = loadgen_result(LOAD, address, pid, &home.join("result"));
            is_over.store(true, Relaxed);
            scraper.join().expect("the scraper does not panic").and(result)
        });
        found = number(&result?, "/resources/broker/cpu_s_per_million_records")?;
        Ok(())
    })?;
    Ok(found)
}
