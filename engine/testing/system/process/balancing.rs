//! Tests `weir cluster balance` on three nodes. `cargo xtask balancing` has the scenarios with
//! racks, load and a lost broker.

use crate::cluster_health::health;
use crate::common::{BrokerExt, start_broker};
use crate::produce_consume::{Running, failure, rows, text};
use crate::three_nodes::three_nodes;
use serde_json::{Value, json};
use testkit::eventually;

fn replicas(at: &str, topic: &str) -> Vec<Value> {
    let all = rows(at, &format!("cluster partitions {topic}"));
    all.iter().map(|row| row["replicas"].clone()).collect()
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn balance_shows_and_moves_the_large_replica_and_keeps_foreign_throttles() {
    let cluster = three_nodes(&[]);
    let at = &cluster.nodes[0].address;
    text(at, "topic create big -p 2 -r 1", "");
    let on_first = |partition| json!({"topic": "big", "partition": partition, "replicas": [1]});
    let file = cluster.nodes[0].home().join("plan.json");
    std::fs::write(
        &file,
        json!({"version": 1, "partitions": [on_first(0), on_first(1)]}).to_string(),
    )
    .unwrap();
    text(at, &format!("cluster reassign execute {}", file.display()), "");
    text(at, &format!("cluster reassign verify {} --wait", file.display()), "");
    let records = format!("{}\n", "x".repeat(9_999)).repeat(100);
    (0..2).for_each(|index| _ = text(at, &format!("produce big --partition {index}"), &records));
    eventually("health warns, and still exits with 0", || {
        let (code, checks) = health(at);
        code == Some(0) && checks.contains("imbalanced-brokers=warning")
    });
    let plan: Value = serde_json::from_str(&text(at, "cluster balance --format json", "")).unwrap();
    let moved: Vec<_> =
        plan["changes"].as_array().unwrap().iter().filter(|one| one["topic"] == "big").collect();
    assert_eq!(
        (moved.len(), &moved[0]["removed"], &moved[0]["reason"]),
        (1, &json!([1]), &json!("bytes"))
    );
    assert_eq!(plan["bytes_to_copy"], moved[0]["bytes"]);
    let throttle = "leader.replication.throttled";
    text(at, &format!("config set topic big {throttle}.replicas=0:1,1:1"), "");
    text(at, &format!("config set broker 1 {throttle}.rate=7000000"), "");
    assert!(failure(at, "cluster balance --execute --throttle 500kB", "").contains("may exceed"));
    text(at, "cluster balance --execute --throttle 5MB", "");
    assert_eq!(replicas(at, "big").iter().filter(|ids| **ids == json!([1])).count(), 1);
    eventually("only the operator's throttles are left", || {
        let resources = ["topic big", "broker 1", "broker 2", "broker 3"];
        let mut all: Vec<Value> =
            resources.iter().flat_map(|one| rows(at, &format!("config describe {one}"))).collect();
        all.retain(|row| row["name"].as_str().unwrap().contains("throttled"));
        all.iter().map(|row| &row["value"]).eq(["0:1,1:1", "7000000"])
    });
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn internal_topics_lose_replicas_only_on_request_and_a_watcher_drains_a_cordoned_broker() {
    let cluster = three_nodes(&["--offsets.topic.num.partitions=3"]);
    let at = &cluster.nodes[0].address;
    text(at, "group reset-offsets g -t t --to-earliest --execute", "");
    let factors = |topic| {
        replicas(at, topic).iter().map(|ids| ids.as_array().unwrap().len()).collect::<Vec<_>>()
    };
    text(at, "cluster balance --replication-factor 2 --execute", "");
    assert_eq!((factors("t"), factors("__consumer_offsets")), (vec![2], vec![3; 3]));
    // Two brokers cannot hold three replicas, so this plan would lower the internal topics as well.
    let drain = "cluster balance --replication-factor 2 --without 3 --execute";
    assert!(failure(at, drain, "").contains("add --lower-internal"));
    assert_eq!(factors("__consumer_offsets"), [3; 3]);
    text(at, "cluster balance --replication-factor 2 --lower-internal --execute", "");
    assert_eq!(factors("__consumer_offsets"), [2; 3]);
    let _watcher = Running::start(at, "cluster balance --watch --interval 1s");
    eventually("the watcher has joined its group", || {
        rows(at, "group list").iter().any(|group| group["state"] == "Stable")
    });
    assert!(failure(at, drain, "").contains("would fill broker 3 again"));
    text(at, "config set broker 3 cordoned.log.dirs=*", "");
    eventually("broker 3 is drained", || rows(at, "cluster brokers")[2]["replicas"] == 0);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn watcher_cancels_its_own_move_to_a_cordoned_broker_and_leaves_no_rate_behind() {
    let cluster = three_nodes(&["--offsets.topic.num.partitions=1"]);
    let at = &cluster.nodes[0].address;
    text(at, "topic create big -p 1 -r 1", "");
    text(at, "produce big", &format!("{}\n", "x".repeat(9_999)).repeat(500));
    let holder = replicas(at, "big")[0][0].clone();
    let _watcher = Running::start(
        at,
        &format!("cluster balance --watch --interval 1s --throttle 1kB --without {holder}"),
    );
    let target = || rows(at, "cluster reassign verify").first().map(|row| row["adding"][0].clone());
    eventually("the slow move has started", || target().is_some());
    let first = target().unwrap();
    text(at, &format!("config set broker {first} cordoned.log.dirs=*"), "");
    eventually("the move has another target", || target().is_some_and(|now| now != first));
    text(at, "topic delete big", "");
    eventually("no rate is left", || {
        (1..=3)
            .all(|id| !text(at, &format!("config describe broker {id}"), "").contains("throttled"))
    });
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn produce_that_waits_while_its_topic_is_deleted_gets_no_storage_error() {
    let cluster = three_nodes(&["--broker.session.timeout.ms=60000"]);
    let at = &cluster.bootstrap_servers();
    let leader = rows(at, "cluster partitions t")[0]["leader"].as_u64().unwrap() as usize - 1;
    let active =
        rows(at, "cluster describe").into_iter().find(|row| row["name"] == "active controller");
    let controller = active.unwrap()["value"].as_u64().unwrap() as usize - 1;
    let mut client = cluster.nodes[leader].client();
    let follower = (0..3).find(|index| ![leader, controller].contains(index)).unwrap();
    runtime::process::pause(cluster.nodes[follower].pid());
    let frame = client.produce_frame("t", -1, &[(0, &crate::common::batch(1, 10))]);
    client.send(&frame);
    let page = || crate::monitoring::page(&cluster.nodes[leader], "/metrics/groups");
    eventually("the record is appended", || {
        crate::monitoring::sum(&page(), "weir_partition_bytes{topic=\"t\"") > 0.0
    });
    text(&cluster.nodes[controller].address, "topic delete t", "");
    let error = client.read_produce_response().unwrap()[0].1;
    assert_eq!(error, model::ErrorCode::NotLeaderOrFollower as i16);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn watcher_rewrites_its_heartbeat_file_between_rounds_and_refuses_an_unwritable_one() {
    let broker = start_broker(&[]);
    let file = broker.home().join("heartbeat");
    let watch =
        format!("cluster balance --watch --interval 1h --heartbeat-file {}", file.display());
    assert!(failure(&broker.address, &format!("{watch}/file"), "").contains("heartbeat file"));
    let _watcher = Running::start(&broker.address, &watch);
    for _ in 0..2 {
        eventually("the file is written", || std::fs::remove_file(&file).is_ok());
    }
}
