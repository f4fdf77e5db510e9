//! Plans six workloads, and measures each one's Weir design and Kafka design on three nodes.

use crate::bench::deployment::{Deployment, Software};
use crate::bench::results::store::{Store, is_expected};
use crate::bench::spread::thousands;
use crate::support::steps::{self, Done};
use serde_json::Value;
use std::path::Path;

const TUNED: &str = " --zones 3 --linger-ms 50 --batch-size 1000000";
const TRIAL_RUNS: &str = "--validate --max-rate 4k --duration 4s --warmup 2s";

/// The name of each workload, its own inputs, and those that it shares.
const WORKLOADS: [(&str, &str, &str); 6] = [
    ("default", "--target-rate 100000 --partitions 12 --objective 500ms", ""),
    ("bucket", "--target-rate 100000 --partitions 12 --objective 2s", TUNED),
    ("mixed", "--scenario benches/scenarios/shop.toml --zones 3 --objective 500ms", ""),
    (
        "small",
        "--target-rate 5MB --retention 3d --read-fanout 2 --consumers 6 --producers 12 --objective 500ms",
        TUNED,
    ),
    (
        "medium",
        "--target-rate 50MB --retention 24h --read-fanout 3 --consumers 48 --producers 20 --objective 500ms",
        TUNED,
    ),
    (
        "large",
        "--target-rate 500MB --retention 7d --read-fanout 3 --consumers 200 --producers 200 --objective 2s",
        TUNED,
    ),
];

/// The flags of the runs. With small batches, three nodes of Kafka would saturate two cores at Weir's
/// rate.
fn runs(store: &Store, software: Software, workload: &str) -> String {
    let rate = match (software, workload) {
        _ if store.is_trial => return TRIAL_RUNS.to_owned(),
        (Software::Kafka, "default") => "3k",
        (Software::Kafka, "mixed") => "15k",
        _ => "30k",
    };
    format!("--validate --max-rate {rate} --duration 15s --warmup 3s")
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Starts Kafka, and sends it small requests so that its JVMs compile the request path.
fn warm_kafka(store: &Store) -> Result<Deployment, String> {
    let kafka = Deployment::start(Software::Kafka, 3)?;
    let (servers, seconds) = (&kafka.servers, if store.is_trial { 5 } else { 120 });
    let flags = format!(
        "--bootstrap-server {servers} --rate 5k --partitions 6 --linger-ms 5 --duration {seconds}s --quiet"
    );
    store.loadgen(&flags, "target/plans/warm-up", "result.json").map(|_| kafka)
}

/// The design, the bill and the verdict under this name in a plan.json.
fn described(plan: &Value, name: &str) -> String {
    format!("{} {}", text(&plan[name]["summary"]), text(&plan[name]["confidence"]))
        .trim()
        .to_owned()
}

/// Measures the plans that `--plan` names, or else all of them.
pub(crate) fn run(store: &Store) -> Done {
    let only = &store.plans;
    let first = |size: &str, inputs: &str, shared: &str| {
        format!("plan {inputs}{shared} {}", runs(store, Software::Weir, size))
    };
    let chosen = || {
        WORKLOADS.into_iter().filter(|one| only.is_empty() || only.iter().any(|name| name == one.0))
    };
    for (size, inputs, shared) in chosen() {
        store.loadgen(
            &first(size, inputs, shared),
            &format!("target/plans/{size}"),
            "plan.json",
        )?;
    }
    let kafka = warm_kafka(store)?;
    for (size, inputs, shared) in chosen() {
        let runs = runs(store, Software::Kafka, size);
        let second = |from: &str, servers: &str, pids: &str| {
            format!(
                "plan --from {from} {runs} --warmup-runs 0 --bootstrap-server {servers} --broker-pid {pids}"
            )
        };
        let flags = second(&format!("target/plans/{size}"), &kafka.servers, &kafka.pids());
        let plan = store.loadgen(&flags, &format!("results/plan-{size}"), "plan.json")?;
        let page = format!(
            "Weir needs {} {}\n\nThe plan is in [report.md](report.md) and [report.html](report.html). \
             The first command measures Weir, and the second measures three warmed-up nodes of {}.\n\n\
             ```sh\nloadgen {} --output weir\nloadgen {}\n```",
            described(&plan, "recommended"),
            text(&plan["comparison"]),
            Software::Kafka.name(),
            first(size, inputs, shared),
            second("weir", "SERVERS", "PIDS")
        );
        store.keep(&format!("plan-{size}"), "plans", &page)?;
    }
    Ok(())
}

/// The table of the stored plans. The runs must validate or calibrate each Weir and Kafka design.
pub(crate) fn table(results: &Path) -> Result<String, String> {
    let mut table =
        "| Plan | Inputs | Weir | Apache Kafka | Amazon MSK |\n|---|---|---|---|---|".to_owned();
    for (size, inputs, _) in
        WORKLOADS.into_iter().filter(|one| is_expected(results, &format!("plan-{}", one.0)))
    {
        let json = steps::read(&results.join(format!("plan-{size}/plan.json")))?;
        let plan: Value =
            serde_json::from_str(&json).map_err(|why| format!("plan-{size}: {why}"))?;
        let agrees = |one: &Value| one["validated"] == true || one["proof"] == "calibrated";
        if !agrees(&plan["recommended"]) || !agrees(&plan["peer"]) {
            return Err(format!(
                "plan-{size} is not calibrated; run `cargo xtask results plans --plan {size}`"
            ));
        }
        let designs = ["recommended", "peer", "msk"].map(|name| {
            let number = |field: &str| plan[name][field].as_f64().unwrap_or_default().round();
            let (cost, instance) = (number("per_month") as u64, text(&plan[name]["instance_type"]));
            let marks = [
                (plan[name]["bucket_replication"] == true, ", through the bucket"),
                (plan[name]["proof"] == "validated", ", validated"),
            ];
            let marks = String::from_iter(marks.into_iter().filter(|one| one.0).map(|one| one.1));
            format!("**{} USD**, {} × {instance}{marks}", thousands(cost), number("brokers"))
        });
        table += &format!(
            "\n| [{size}](plan-{size}/README.md) | `{inputs}` | {} |",
            designs.join(" | ")
        );
    }
    Ok(table)
}

pub(crate) fn names() -> [&'static str; 6] {
    WORKLOADS.map(|one| one.0)
}
