//! Measures the cost of 10,000 idle replicas per node, alone and beside a few busy partitions.

use crate::bench::measure::number;
use crate::bench::weir_cluster::ThreeNodeCluster;
use crate::support::steps::Done;
use std::thread::sleep;
use std::time::Duration;

const LOAD: &str = "--rate 200 --partitions 3 --replication-factor 3 --acks all --consumers 0 --warmup 2s --duration 10s \
                    --topic busy --keep-topic";
const PARTITIONS: &str = "10000";
/// The idle measurement period. It covers two of each follower's periodic fetches of all
/// partitions.
const WATCHED: Duration = Duration::from_secs(15);

pub(crate) fn run() -> Done {
    let three = ThreeNodeCluster::start()?;
    let cpu = || three.cpu_s().map(|each| each.iter().sum::<f64>());
    let measure = |idle: &str| {
        let before = cpu()?;
        sleep(WATCHED);
        let rested = cpu()?;
        let result = three.load(&format!("beside-{idle}"), LOAD)?;
        println!(
            "figure: beside {idle} idle replicas a node takes {:.2} % of a core at rest, and {:.0} MB; the load takes {:.1} \
             CPU s of all three, produce p50 {:.1} ms",
            (rested - before) / 3.0 / WATCHED.as_secs_f64() * 100.0,
            number(&result, "/resources/broker/resident_peak_bytes")? / 1e6,
            cpu()? - rested,
            number(&result, "/latency/produce/p50_ms")?
        );
        Ok::<_, String>(())
    };
    println!("{LOAD}");
    measure("0")?;
    three.weir(&format!("topic create idle --partitions {PARTITIONS}"))?;
    sleep(WATCHED);
    three.weir("cluster restart-check 0 --wait")?;
    measure(PARTITIONS)
}
