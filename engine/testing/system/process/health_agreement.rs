//! Puts the same faults before `weir cluster health`, the console, `weir doctor` and the metrics,
//! which must agree.

use crate::console::fixture::Console;
use crate::monitoring::{page, sum};
use crate::produce_consume::{Running, text};
use crate::scrubbing::flip_record;
use crate::three_nodes::three_nodes;
use crate::tiered_broker::{TIERED, TieredBroker, directory_store};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use testkit::{Broker, eventually};

/// A change to the site, followed by the check that must find it, that check's status in `health`,
/// its severity in the console, its line in `doctor`, and a gauge that must be above 0.
type Case<Site> = (fn(&mut Site), [&'static str; 5]);

/// No check but `low-disk-space`, which depends on the test machine, may find anything.
const NO_FAULT: [&str; 5] = ["", "", "", "", "weir_ready"];
/// The gauges that are 0 without a fault.
const GAUGES: [&str; 4] = [
    "weir_partitions_under_replicated",
    "weir_partitions_under_min_in_sync",
    "weir_scrub_corrupt_partitions",
    "weir_remote_partitions_stalled",
];

/// The short timeouts limit the wait for a hung broker. A stalled machine only causes a retry.
fn start_console(address: &str) -> Console {
    Console::start_with(address, &["--timeout", "2s"])
}

fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn compare(nodes: &[&Broker], console: &Console, expected: [&str; 5]) -> Result<(), String> {
    let [check, status, severity, line, gauge] = expected;
    let [health, doctor] = ["cluster health --timeout 6s", "doctor --timeout 4s"]
        .map(|command| Running::start(&nodes[0].address, &format!("{command} --format json")))
        .map(|running| {
            serde_json::from_slice::<Value>(&running.finish(b"").stdout).unwrap_or_default()
        });
    let shown = console.json("/api/cluster");
    let metrics: String = nodes.iter().map(|node| page(node, "/metrics")).collect();
    let [rows, lines, problems] = [&health, &doctor["checks"], &shown["problems"]]
        .map(|list| list.as_array().map_or(&[][..], Vec::as_slice));
    let check_of =
        |line: &Value| string(&line["value"]).split([':', ' ']).next().unwrap().to_owned();
    let is_ok = |row: &&Value| row["status"] == "ok";
    let by_health =
        rows.iter().filter(|row| !is_ok(row)).map(|row| string(&row["check"]).to_owned());
    let by_health = BTreeSet::from_iter(by_health);
    let by_doctor = lines.iter().filter(|line| !is_ok(line) && line["check"] != "cluster.settings");
    let by_console = problems.iter().filter_map(|one| Some(one["check"].as_str()?.to_owned()));
    let agree = by_health == by_doctor.map(check_of).collect() && by_health == by_console.collect();
    let is_expected = if check.is_empty() {
        !rows.is_empty()
            && by_health.iter().all(|name| name == "low-disk-space")
            && (shown["health"] == "ok") == by_health.is_empty()
            && GAUGES.iter().all(|gauge| sum(&metrics, gauge) == 0.0)
    } else {
        let line_of = |one: &Value| format!("{} {}", string(&one["status"]), string(&one["check"]));
        rows.iter().any(|row| row["check"] == check && row["status"] == status)
            && problems.iter().any(|one| one["check"] == check && one["severity"] == severity)
            && shown["health"] != "ok"
            && lines.iter().any(|one| check_of(one) == check && line_of(one) == line)
    };
    let has_gauge = gauge.is_empty() || sum(&metrics, gauge) > 0.0;
    let report =
        || format!("{expected:?}\n{health}\n{doctor}\n{}\ngauge: {has_gauge}", shown["problems"]);
    (agree && is_expected && has_gauge).then_some(()).ok_or_else(report)
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn health_console_doctor_and_metrics_agree_on_the_faults_of_a_broker() {
    fn settings(home: &Path) -> String {
        directory_store(home)
            + " weir.scrub.interval.ms=200 authorizer.class.name=StandardAuthorizer \
               allow.everyone.if.no.acl.found=true"
    }
    let cases: [Case<TieredBroker>; 5] = [
        (|_| (), NO_FAULT),
        (
            |site| _ = flip_record(site),
            ["corrupt-records", "failed", "critical", "fail cluster.health", GAUGES[2]],
        ),
        (
            |site| {
                site.alter(TIERED).unwrap();
                site.restart(|home| settings(home).replace("/bucket", "/unmounted"));
                site.write(10);
            },
            ["tiered-storage", "failed", "warning", "fail cluster.health", GAUGES[3]],
        ),
        (
            |site| _ = text(&site.process.address, "acl allow User:other read --topic t", ""),
            ["hidden-topics", "failed", "warning", "fail cluster.partitions", ""],
        ),
        (
            |site| _ = text(&site.process.address, "acl allow User:other describe --cluster", ""),
            ["log-directories", "unknown", "warning", "fail cluster.disk", ""],
        ),
    ];
    let mut site = TieredBroker::start(settings);
    site.create("tiered", TIERED).unwrap();
    text(&site.process.address, "produce tiered", "record\n");
    site.create("t", "segment.bytes=8192").unwrap();
    site.write(20);
    for (change, expected) in cases {
        change(&mut site);
        let console = start_console(&site.process.address);
        eventually("all agree", || compare(&[&site.process], &console, expected));
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn health_console_doctor_and_metrics_agree_on_the_faults_of_a_cluster() {
    let cases: [Case<Vec<Broker>>; 6] = [
        (|_| (), NO_FAULT),
        (
            |nodes| nodes[2].process().signal("STOP").unwrap(),
            ["unreachable-brokers", "failed", "critical", "fail cluster.broker", ""],
        ),
        (
            |nodes| {
                nodes[2].process().signal("CONT").unwrap();
                nodes[2].stop();
            },
            ["fenced-brokers", "failed", "warning", "fail cluster.broker", ""],
        ),
        (
            |_| (),
            [
                "under-replicated-partitions",
                "failed",
                "warning",
                "fail cluster.partitions",
                GAUGES[0],
            ],
        ),
        (
            |nodes| _ = text(&nodes[0].address, "config set topic t min.insync.replicas=3", ""),
            [
                "under-min-isr-partitions",
                "failed",
                "critical",
                "fail cluster.partitions",
                GAUGES[1],
            ],
        ),
        (|nodes| nodes[1].kill(), ["controller", "failed", "critical", "fail cluster.quorum", ""]),
    ];
    let mut nodes = three_nodes(&["--broker.session.timeout.ms=600000"]).nodes;
    let console = start_console(&nodes[0].address);
    for (change, expected) in cases {
        change(&mut nodes);
        let responding = if nodes[1].is_running() { 2 } else { 1 };
        eventually("all agree", || {
            compare(&Vec::from_iter(&nodes[..responding]), &console, expected)
        });
    }
}
