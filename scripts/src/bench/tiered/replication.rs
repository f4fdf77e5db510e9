//! `cargo xtask bench bucket`: three racks replicate 20 MB/s directly, through a store with 50 ms of
//! latency, and while that store hangs.

use super::store::Store;
use crate::bench::measure::{cpu_s, loadgen_result, number};
use crate::bench::weir_cluster::start_three;
use crate::support::steps::{self, Done};
use std::thread::sleep;
use std::time::{Duration, Instant};
use testkit::{Cluster, try_eventually};

const LOAD: &str = "--rate 20MB --partitions 12 --producers 2 --consumers 2 --linger-ms 100 \
                    --batch-size 1000000 --enable-idempotence --warmup 5s --duration 30s";
/// The counts are taken over this time, well inside the measurement.
const WINDOW: Duration = Duration::from_secs(20);
/// The plan's requests per second for this load: each broker uploads four objects, and each has two
/// followers.
const PLANNED: [f64; 2] = [12.0, 24.0];

/// The bytes that the brokers have received on the connections that they opened to each other.
fn bytes_between(cluster: &Cluster) -> Result<f64, String> {
    let (sockets, mut total) = (steps::output("ss", &["-tinpHO"])?, 0.0);
    for line in sockets.lines() {
        let peer = line.split_whitespace().nth(4).unwrap_or_default();
        let is_of_broker =
            cluster.nodes.iter().any(|node| line.contains(&format!("pid={},", node.pid())));
        if is_of_broker && cluster.nodes.iter().any(|node| node.address == peer) {
            let counts = line.split_whitespace().filter_map(|word| {
                word.strip_prefix("bytes_received:")
                    .or(word.strip_prefix("bytes_sent:"))?
                    .parse::<f64>()
                    .ok()
            });
            total += counts.sum::<f64>();
        }
    }
    Ok(total)
}

/// Prints one row. Returns the bytes between brokers, the PUTs and the GETs, per second.
fn measure(name: &str, through_bucket: bool, hangs: bool) -> Result<[f64; 3], String> {
    let store = Store::start()?;
    let flags =
        [store.flags(), vec!["--broker.rack={id}".to_owned(), "--weir.shards=1".to_owned()]];
    let cluster = start_three(&flags.concat())?;
    let load = format!("{LOAD} --topic-config weir.remote.replication.enable={through_bucket}");
    let sample = || -> Result<(Instant, [f64; 4]), String> {
        let [puts, gets] = store.requests();
        let cpu = cluster.nodes.iter().map(|node| cpu_s(node.pid())).sum::<Result<_, _>>()?;
        Ok((Instant::now(), [bytes_between(&cluster)?, puts, gets, cpu]))
    };
    let (result, samples) = std::thread::scope(|scope| {
        let running = scope.spawn(|| loadgen_result(&cluster.nodes[0], &load));
        // The first records always travel directly, which shows when the warm-up has begun.
        let began = try_eventually("the load begins", || {
            running.is_finished() || !bytes_between(&cluster).is_ok_and(|bytes| bytes < 2e6)
        });
        sleep(Duration::from_secs(8));
        let first = began.and_then(|()| sample());
        if hangs {
            store.hang();
        }
        sleep(WINDOW);
        let samples = [first, sample()];
        (running.join().expect("no thread panics"), samples)
    });
    let (result, [first, last]) = (result?, samples);
    let ((began, before), (ended, after)) = (first?, last?);
    let [bytes, puts, gets, cpu] =
        std::array::from_fn(|at| (after[at] - before[at]) / (ended - began).as_secs_f64());
    let figure = |pointer: &str| number(&result, pointer);
    println!(
        "| {name} | {:.1} | {:.2} | {puts:.1} | {gets:.1} | {:.0} | {:.0} | {:.0} | {cpu:.2} |",
        figure("/throughput/acknowledged_per_s")? * 1024e-6,
        bytes / 1e6,
        figure("/latency/end_to_end/p50_ms")?,
        figure("/latency/end_to_end/p99_ms")?,
        figure("/latency/produce/max_ms")?,
    );
    match figure("/verification/lost")? + figure("/failed_records")? {
        0.0 => Ok([bytes, puts, gets]),
        records => Err(format!("{name}: {records} records were lost or failed")),
    }
}

pub(crate) fn run() -> Done {
    println!(
        "| Replication | Acknowledged MB/s | Between brokers, MB/s | PUT/s | GET/s | End-to-end p50, ms | p99, ms | Longest produce, ms | Broker cores |"
    );
    println!("|---|---:|---:|---:|---:|---:|---:|---:|---:|");
    let [direct, ..] = measure("Direct", false, false)?;
    let [bytes, puts, gets] = measure("Through the bucket", true, false)?;
    measure("The store hangs", true, true)?;
    println!(
        "\nThe bucket leaves {:.2}% of the direct bytes, with {:.0}% of the planned PUTs and {:.0}% of the planned GETs.",
        100.0 * bytes / direct,
        100.0 * puts / PLANNED[0],
        100.0 * gets / PLANNED[1],
    );
    Ok(())
}
