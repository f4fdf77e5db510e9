//! Compares the CPU time that `loadgen plan` predicts with that of real brokers, on seeded loads to
//! which its costs were not fitted.

use crate::bench::deployment::{Deployment, Software};
use crate::bench::results::store::{Store, component};
use crate::bench::spread::Spread;
use crate::support::steps::Done;
use serde_json::Value;
use testkit::SampleLoad;

const NAME: &str = "plan-model";
/// The costs were fitted to the seeds from 1,000 on.
const SEEDS: std::ops::Range<u64> = 0..12;
/// Three Kafka nodes and loadgen carry these bytes and requests per second on two cores.
const MOVED_BYTES_MAX: f64 = 200e6;
const REQUESTS_MAX: f64 = 6000.0;
/// These flags plan exactly the load and the cluster of a run.
const AS_RUN: &str = "--peak-factor 1 --failures 0 --exact-replicas --retention 10m --tiering=false \
                      --objective 60s --instance-type i3en.6xlarge";
const FACTOR_MAX: f64 = 1.5;

/// The cores of all brokers.
#[derive(Clone, Copy)]
struct Cores {
    predicted: f64,
    measured: f64,
}

impl Cores {
    fn ratio(self) -> f64 {
        self.measured / self.predicted
    }
}

fn number(json: &Value, pointer: &str) -> Result<f64, String> {
    json.pointer(pointer)
        .and_then(Value::as_f64)
        .ok_or_else(|| format!("loadgen wrote no {pointer}"))
}

fn run_on(store: &Store, nodes: &Deployment, load: &str, seconds: u64) -> Result<Value, String> {
    let (servers, pids, seconds) =
        (&nodes.servers, nodes.pids(), if store.is_trial { 1 } else { seconds });
    let flags = format!(
        "-b {servers} --broker-pid {pids} {load} --warmup 2s --duration {seconds}s --quiet"
    );
    store.loadgen(&flags, "target/plans/run", "result.json")
}

fn predict(store: &Store, software: Software, load: &SampleLoad) -> Result<f64, String> {
    let SampleLoad { rate, brokers, .. } = load;
    let flags = format!(
        "plan --software {software:?} --target-rate {rate} --target-brokers {brokers} {} {AS_RUN}",
        load.flags()
    );
    let plan = store.loadgen(&flags, "target/plans/prediction", "plan.json")?;
    let cpu = plan["needs"].as_array().into_iter().flatten().find(|need| need["resource"] == "CPU");
    number(cpu.ok_or("the plan has no CPU")?, "/amount")
}

/// Measures each load that has this number of brokers, and returns it with its seed's index.
fn measure(
    store: &Store,
    software: Software,
    brokers: u32,
    loads: &[SampleLoad],
) -> Result<Vec<(usize, Cores)>, String> {
    let nodes = Deployment::start(software, brokers as usize)?;
    let own = || loads.iter().enumerate().filter(|(_, load)| load.brokers == brokers);
    let flags = |load: &SampleLoad| format!("--rate {} {}", load.rate, load.flags());
    match software {
        // A new journal zeroes its space once.
        Software::Weir => drop(run_on(store, &nodes, "--rate 40k --partitions 12", 6)?),
        // A JVM compiles a method after many calls, and again when a load takes another branch.
        Software::Kafka => {
            run_on(store, &nodes, "--rate 4k --linger-ms 0 --partitions 12 --producers 4", 50)?;
            own().try_for_each(|(_, load)| run_on(store, &nodes, &flags(load), 8).map(drop))?;
        }
    }
    let one = |(at, load)| {
        let result = run_on(store, &nodes, &flags(load), 6)?;
        let measured =
            number(&result, "/resources/broker/cpu_s")? / number(&result, "/measured_s")?;
        Ok((at, Cores { predicted: predict(store, software, load)?, measured }))
    };
    own().map(one).collect()
}

pub(crate) fn run(store: &Store) -> Done {
    let loads: Vec<_> =
        SEEDS.map(|seed| SampleLoad::of_seed(seed, MOVED_BYTES_MAX, REQUESTS_MAX)).collect();
    let describe = |load: &SampleLoad| {
        format!("| {} | `--rate {} {}` |", load.brokers, load.rate, load.flags())
    };
    let mut rows: Vec<String> = loads.iter().map(describe).collect();
    let mut summary = format!(
        "| Broker | Measured CPU over predicted CPU | Loads within a factor of {FACTOR_MAX} |\n|---|---|---|"
    );
    for software in [Software::Weir, Software::Kafka] {
        let all =
            [measure(store, software, 1, &loads)?, measure(store, software, 3, &loads)?].concat();
        for (at, cores) in &all {
            rows[*at] += &format!(
                " {:.3} | {:.3} | {:.2} |",
                cores.predicted,
                cores.measured,
                cores.ratio()
            );
        }
        let ratios: Vec<f64> = all.iter().map(|(_, cores)| cores.ratio()).collect();
        let within = ratios.iter().filter(|ratio| ratio.max(ratio.recip()) <= FACTOR_MAX).count();
        summary += &format!(
            "\n| {} | {} | {within} of {} |",
            software.name(),
            Spread::of(&ratios),
            ratios.len()
        );
    }
    let page = format!(
        "The CPU time that `loadgen plan` predicts, beside that of real brokers.\n\n{summary}\n\n\
         The figures are the cores of all brokers, in one run of each load.\n\n\
         | Brokers | Load | Weir, predicted | measured | ratio | Kafka, predicted | measured | ratio |\n\
         |---|---|---|---|---|---|---|---|\n{}",
        rows.join("\n")
    );
    store.keep(&component(NAME), NAME, &page)
}
