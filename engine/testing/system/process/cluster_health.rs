//! Tests the client commands, such as `weir cluster health`, while a cluster loses one node and
//! then its quorum.

use crate::common::start_broker;
use crate::console::fixture::Console;
use crate::monitoring::get;
use crate::produce_consume::{Running, numbers, text};
use crate::three_nodes::three_nodes;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use testkit::{Cluster, eventually};

/// Runs `weir cluster health`, and returns its exit code and each check as `name=status`. It omits
/// `low-disk-space`, which depends on the test machine.
pub(crate) fn health(address: &str) -> (Option<i32>, String) {
    let output = Running::start(address, "cluster health --format json").finish(b"");
    let rows: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let check = |row: &Value| format!("{}={} ", row["check"], row["status"]).replace('"', "");
    (
        output.status.code(),
        rows.iter().filter(|row| row["check"] != "low-disk-space").map(check).collect(),
    )
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_standalone_broker_is_healthy() {
    let broker = start_broker(&[]);
    let (code, checks) = health(&broker.address);
    assert_eq!((code, checks.matches("=ok").count()), (Some(0), 11), "{checks}");
    let listing = Running::start(&broker.address, "cluster brokers").finish(b"");
    assert!(listing.status.success() && listing.stderr.is_empty(), "{listing:?}");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn records_survive_a_failover_and_health_names_each_fault() {
    let mut cluster = three_nodes(&[]);
    let brokers: Vec<_> = cluster.nodes.iter().map(|node| node.address.clone()).collect();
    let all = cluster.bootstrap_servers();
    eventually("the new cluster is healthy", || brokers.iter().all(|one| health(one).0 == Some(0)));
    let partitions: Value =
        serde_json::from_str(&text(&all, "cluster partitions t --format json", "")).unwrap();
    let leader = partitions[0]["leader"].as_u64().unwrap() as usize - 1;

    let mut producer = Running::start(&brokers[leader], "produce t --timeout 2m");
    let mut consumer = Running::start(&brokers[leader], "consume t -f -n 200 --timeout 2m");
    let mut consumed = BufReader::new(consumer.0.stdout.take().unwrap()).lines();
    producer.0.stdin.as_mut().unwrap().write_all(numbers(0..100).as_bytes()).unwrap();
    let mut lines: Vec<String> = consumed.by_ref().take(100).map(Result::unwrap).collect();
    cluster.kill(leader);
    let produced = producer.finish(numbers(100..200).as_bytes());
    assert!(produced.status.success(), "{produced:?}");
    lines.extend(consumed.map(Result::unwrap));
    assert_eq!(lines.join("\n") + "\n", numbers(0..200));

    let survivor = &brokers[(leader + 1) % 3];
    let one_down = "controller=ok fenced-brokers=failed unreachable-brokers=ok \
                    offline-partitions=ok under-min-isr-partitions=ok \
                    under-replicated-partitions=failed log-directories=ok corrupt-records=ok \
                    overdue-scrubs=ok rack-violations=ok imbalanced-brokers=ok ";
    eventually(one_down, || {
        let (code, checks) = health(survivor);
        code == Some(1) && checks.starts_with(one_down)
    });

    cluster.kill((leader + 2) % 3);
    eventually("the lost quorum is reported", || {
        let (code, checks) = health(survivor);
        code == Some(1) && checks.starts_with("controller=failed")
    });
    let listing = Running::start(survivor, "cluster partitions --format json").finish(b"");
    assert!(String::from_utf8_lossy(&listing.stderr).contains("may be stale"), "{listing:?}");
    assert_eq!(listing.status.code(), Some(1));
    assert_eq!(serde_json::from_slice::<Value>(&listing.stdout).unwrap()[0]["topic"], "t");
    let output = |command: &str| {
        String::from_utf8(Running::start(survivor, command).finish(b"").stdout).unwrap()
    };
    assert!(output("topic describe t").contains("ISR"));
    let doctor = output("doctor");
    let line = doctor.lines().find(|line| line.contains("cluster.partitions")).expect(&doctor);
    assert!(!line.starts_with("ok"), "{doctor}");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_slow_reassignment_shows_progress_and_is_not_unhealthy() {
    let cluster = three_nodes(&[]);
    let at = &cluster.nodes[0].address;
    text(at, "topic create moved -p 1 -r 1", "");
    text(at, "produce moved", &format!("{}\n", "x".repeat(100_000)).repeat(100));
    let partitions: Value =
        serde_json::from_str(&text(at, "cluster partitions moved --format json", "")).unwrap();
    let target = partitions[0]["leader"].as_u64().unwrap() % 3 + 1;
    let plan = cluster.nodes[0].home().join("plan.json");
    let moves = json!({"partitions": [{"topic": "moved", "partition": 0, "replicas": [target]}]});
    std::fs::write(&plan, moves.to_string()).unwrap();
    text(at, &format!("cluster reassign execute {} --throttle 1KiB", plan.display()), "");

    let mut waiting = Running::start(at, "cluster reassign verify --wait");
    let lines = BufReader::new(waiting.0.stderr.take().unwrap()).lines();
    assert!(lines.map(Result::unwrap).take(20).any(|line| line.contains("MB left to copy")));
    eventually("a reassignment is no fault", || health(at).0 == Some(0));
    let console = Console::start(at);
    eventually("the console agrees", || {
        let shown = console.json("/api/cluster");
        shown["topic_count"].as_u64() > Some(1) && shown["partitions"]["under_replicated"] == 0
    });
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn insyncz_fails_while_a_restarted_broker_is_ready_but_outside_the_isr() {
    let mut cluster = three_nodes(&[]);
    let at = cluster.nodes[0].address.clone();
    let status = |cluster: &Cluster, route| get(&cluster.nodes[2], route).map(|(status, _)| status);
    eventually("the new node is in sync", || status(&cluster, "/insyncz") == Some(200));
    cluster.kill(2);
    text(&at, "produce t --timeout 2m", &format!("{}\n", "x".repeat(100_000)).repeat(100));
    text(&at, "config set topic t follower.replication.throttled.replicas=*", "");
    text(&at, "config set broker 3 follower.replication.throttled.rate=1024", "");
    cluster.nodes[2].restart();
    eventually("the restarted node is ready", || status(&cluster, "/readyz") == Some(200));
    let (code, reason) = get(&cluster.nodes[2], "/insyncz").unwrap();
    assert!(code == 503 && reason.contains("1 replicas are outside the ISR"), "{reason}");
    text(&at, "config unset topic t follower.replication.throttled.replicas", "");
    eventually("the node has caught up", || status(&cluster, "/insyncz") == Some(200));
    let behind =
        text(&cluster.nodes[2].address, "cluster partitions --under-replicated --format json", "");
    assert_eq!(behind.trim(), "[]");
}
