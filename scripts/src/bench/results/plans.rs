//! Measures one broker software on three nodes, and derives capacity plans for three workloads.

use crate::bench::comparison::drivers::Drivers;
use crate::bench::comparison::suites::THREE_NODES;
use crate::bench::deployment::{Deployment, Software};
use crate::bench::results::pages::update_performance;
use crate::bench::results::store::Store;
use crate::bench::spread::figure;
use crate::support::steps::Done;
use serde_json::Value;
use std::fmt::Write as _;

const LOAD: &str = "--partitions 12 --producers 2 --consumers 2 --linger-ms 10 --batch-size 262144 \
                    --objective 100ms --drain-timeout 5s --zones 3";
const RATES: &str = "--rate 20k --duration 4s --warmup 1s";
const TRIAL_RATES: &str = "--rate 1k --max-rate 4k --duration 1s --warmup 500ms";

/// The name of each workload, and its inputs. The bandwidths are those that cloud instances
/// sustain.
const WORKLOADS: [(&str, &str); 3] = [
    (
        "small",
        "--target-rate 4MB..5MB..8MB --retention 3d --read-fanout 2 --consumer-parallelism 6 \
         --node-cores 2 --node-memory 8G --node-disk 4T --node-disk-rate 80M --node-network 90M \
         --node-disk-iops 3600 --target-producers 2",
    ),
    (
        "medium",
        "--target-rate 40MB..50MB..80MB --retention 24h --read-fanout 3 --consumer-parallelism 48 \
         --node-cores 8 --node-memory 32G --node-disk 4T --node-disk-rate 300M --node-network 390M \
         --node-disk-iops 12k --target-producers 20",
    ),
    (
        "large",
        "--target-rate 400MB..500MB..800MB --retention 12h --read-fanout 3 \
         --consumer-parallelism 200 --node-cores 16 --node-memory 64G --node-disk 8T \
         --node-disk-rate 600M --node-network 780M --node-disk-iops 16k --target-producers 200",
    ),
];

pub(crate) fn run(store: &Store, scenario: &str, software: Software) -> Done {
    let measured = format!("target/{scenario}");
    // Pass the medium workload's inputs, so that the layout that it needs is measured too.
    let (rates, medium) = (if store.is_trial { TRIAL_RATES } else { RATES }, WORKLOADS[1].1);
    let flags = format!("plan {LOAD} {rates} {medium}");
    measure(store, software, &flags, &measured)?;
    let mut table = "| Plan | Workload | Brokers | Partitions | Limit | Cost per month | Model |\n\
                     |---|---|---|---|---|---|---|"
        .to_owned();
    for (size, inputs) in WORKLOADS {
        let folder = format!("{scenario}-{size}");
        let derive = format!("plan --from {measured}/plan.json {inputs}");
        let plan = store.loadgen(&derive, &format!("results/{folder}"), "plan.json")?;
        let text = format!(
            "{} {}\n\nThe plan is in [report.md](report.md) and [report.html](report.html). The first \
             command below measured three nodes of {}, and the second derived this plan.\n\n\
             ```sh\nloadgen {flags}{}\nloadgen plan --from plan.json {inputs}\n```",
            text(&plan["recommendation"]),
            text(&plan["confidence"]),
            software.name(),
            if software == Software::Kafka {
                " --bootstrap-server SERVERS --broker-pid PIDS"
            } else {
                ""
            }
        );
        store.keep(&folder, scenario, &text)?;
        let _ = write!(table, "\n| [{size}](../results/{folder}/report.md) | {} |", cells(&plan));
    }
    if software == Software::Weir {
        tiered(store, scenario)?;
        bucket(store, scenario)?;
    }
    update_performance(store, scenario, &table)
}

/// Derives from the stored capacity plan of the medium workload a plan that compares the cluster
/// with and without tiered storage, and stores it.
fn tiered(store: &Store, scenario: &str) -> Done {
    let folder = format!("{scenario}-tiered");
    let derive = format!("plan --from results/{scenario}-medium/plan.json --local-retention 1h");
    let plan = store.loadgen(&derive, &format!("results/{folder}"), "plan.json")?;
    let text = format!(
        "{}\n\nThe comparison is in [report.md](report.md) and [report.html](report.html). This \
         command derives it from the [medium plan](../{scenario}-medium/README.md), whose \
         measurements used no tiering. The commit and the machine below are those of these \
         measurements.\n\n```sh\nloadgen {derive}\n```\n\n\
         The CPU model, the write amplification and the latency limits are measured. All prices \
         are assumed, and so are the CPU time of uploads, the share of cold reads and the length \
         of a store outage.",
        text(&plan["tiering"]["summary"])
    );
    store.keep(&folder, scenario, &text)
}

/// Derives from the stored capacity plan of the medium workload a plan whose latency objective allows
/// replication through the bucket, and stores it.
fn bucket(store: &Store, scenario: &str) -> Done {
    let folder = format!("{scenario}-bucket");
    let derive = format!("plan --from results/{scenario}-medium/plan.json --objective 2s");
    let plan = store.loadgen(&derive, &format!("results/{folder}"), "plan.json")?;
    let text = format!(
        "{}\n\nThe comparison is in [report.md](report.md) and [report.html](report.html). This \
         command derives it from the [medium plan](../{scenario}-medium/README.md), whose \
         measurements replicated directly. The commit and the machine below are those of these \
         measurements.\n\n```sh\nloadgen {derive}\n```\n\n\
         All prices and the latency of the store are assumed.",
        text(&plan["bucket_replication"]["summary"])
    );
    store.keep(&folder, scenario, &text)
}

/// Runs `loadgen` with `flags` against three nodes of `software`, with its reports in `output`.
/// loadgen starts Weir nodes itself. Kafka nodes are started here, and get the same JVM warm-up as
/// in `cargo xtask bench replicas`.
fn measure(store: &Store, software: Software, flags: &str, output: &str) -> Done {
    if software == Software::Weir {
        return store.loadgen(flags, output, "plan.json").map(drop);
    }
    let brokers = Deployment::start(software, 3)?;
    THREE_NODES.warm_up_jvm(&brokers, &mut Drivers::default(), store.is_trial)?;
    let (servers, pids) = (&brokers.servers, brokers.pids());
    let flags = format!("{flags} --bootstrap-server {servers} --broker-pid {pids}");
    store.loadgen(&flags, output, "plan.json").map(drop)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn cells(plan: &Value) -> String {
    let cost = plan["cost"]["per_month"].as_f64().map_or("not priced".to_owned(), |cost| {
        format!("{} {}", figure(cost), text(&plan["cost"]["currency"]))
    });
    let state = if plan["validated"] == true { "validated" } else { "**not validated**" };
    let miss = plan["check"]["miss"].as_f64();
    let miss = miss.map_or(String::new(), |miss| format!(", error {:+.0}%", miss * 100.0));
    let (workload, limit) = (text(&plan["workload"]), text(&plan["binding"]));
    let [brokers, partitions] =
        ["brokers", "partitions"].map(|key| plan[key].as_f64().unwrap_or(f64::NAN));
    format!("{workload} | {brokers} | {partitions} | {limit} | {cost} | {state}{miss}")
}
