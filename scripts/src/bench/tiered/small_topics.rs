//! `cargo xtask bench bucket-topics`: the share of 3.6 MB/s that three racks replicate through a store
//! with 50 ms of latency, if the load is spread over many topics or partitions.

use super::store::Store;
use crate::bench::measure::{loadgen_result, number};
use crate::bench::weir_cluster::start_three;
use crate::support::steps::{self, Done};
use crate::tools::python;
use std::thread::sleep;
use std::time::Duration;
use testkit::{Broker, Cluster, try_eventually};

const LOAD: &str = "--rate 3600KB --producers 1 --consumers 0 --linger-ms 100 --batch-size 1000000 \
                    --buffer-memory 134217728 --partitioner round-robin --enable-idempotence \
                    --warmup 10s --duration 30s --topic-config weir.remote.replication.enable=true";
const PRODUCER: &str = include_str!("librdkafka_producer.py");
/// The number of topics, and the partitions of each.
const SHAPES: [(u32, u32); 2] = [(60, 3), (1, 1000)];
/// The name of each librdkafka run, and its last arguments.
const VARIANTS: [(&str, &str); 4] = [
    ("librdkafka, keys", "1 keys"),
    ("librdkafka, keys, 12 producers", "12 keys"),
    ("librdkafka, no keys, sticky for 1 s", "1 none sticky.partitioning.linger.ms=1000"),
    ("librdkafka, keys, not idempotent", "1 keys enable.idempotence=false linger.ms=500"),
];

/// The bytes that followers have fetched through the bucket, and directly.
fn replicated(cluster: &Cluster) -> [f64; 2] {
    let pages: String = cluster.nodes.iter().map(Broker::metrics).collect();
    ["bucket", "direct"].map(|path| {
        let series = format!("weir_remote_replication_bytes_total{{path=\"{path}\"}} ");
        pages.lines().filter_map(|line| line.strip_prefix(&series)?.parse::<f64>().ok()).sum()
    })
}

/// Prints one row. `produce` returns the p50 and the p99 of the acknowledgement as two cells.
fn measure(name: &str, produce: impl FnOnce(&Broker) -> Result<String, String> + Send) -> Done {
    let store = Store::start()?;
    let own = ["--broker.rack={id}", "--weir.shards=1", "--weir.metrics.listen=127.0.0.1:0"];
    let cluster = start_three(&[store.flags(), own.map(str::to_owned).into()].concat())?;
    let (latency, before, after) = std::thread::scope(|scope| {
        let running = scope.spawn(|| produce(&cluster.nodes[0]));
        try_eventually("the load begins", || {
            running.is_finished() || replicated(&cluster)[1] > 0.0
        })?;
        sleep(Duration::from_secs(15));
        let before = replicated(&cluster);
        sleep(Duration::from_secs(20));
        let after = replicated(&cluster);
        Ok::<_, String>((running.join().expect("no thread panics")?, before, after))
    })?;
    let [bucket, direct] = [0, 1].map(|at| after[at] - before[at]);
    println!("| {name} | {:.0}% | {latency} |", 100.0 * bucket / (bucket + direct));
    Ok(())
}

pub(crate) fn run() -> Done {
    let python = python::CLIENTS.interpreter()?;
    println!(
        "| Topics × partitions | Producer | Through the bucket | Acknowledgement p50, ms | p99, ms |"
    );
    println!("|---|---|---:|---:|---:|");
    for (topics, partitions) in SHAPES {
        measure(&format!("{topics} × {partitions} | loadgen"), |broker| {
            let load = format!("{LOAD} --topics {topics} --partitions {partitions}");
            let result = loadgen_result(broker, &load)?;
            let ms = |percentile| number(&result, &format!("/latency/produce/{percentile}_ms"));
            Ok(format!("{:.0} | {:.0}", ms("p50")?, ms("p99")?))
        })?;
        for (name, more) in VARIANTS {
            measure(&format!("{topics} × {partitions} | {name}"), |broker| {
                let line = format!("{} 40 {topics} {partitions} {more}", broker.address);
                let args = Vec::from_iter(["-c", PRODUCER].into_iter().chain(line.split(' ')));
                Ok(steps::output(&python, &args)?.trim().replace(' ', " | "))
            })?;
        }
    }
    Ok(())
}
