//! Tests `weir cluster balance` with full disks, tiered topics, and moves that cannot finish.

use crate::cluster_health::health;
use crate::common::{BrokerExt, Mounted, batch, small_broker, temporary};
use crate::produce_consume::{Running, failure, rows, text};
use crate::tiered_broker::files;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::FileExt;
use testkit::{Cluster, eventually};

/// Starts a controller with broker 1, and further brokers that can fail without harm to the quorum.
fn brokers(count: i32, flags: impl Fn(i32) -> Vec<String>) -> Cluster {
    let mut cluster = Cluster::new(1..=count, |id| {
        let roles = if id == 1 { "broker,controller" } else { "broker" };
        small_broker(&[
            "--weir.shards=1",
            "--process.roles",
            roles,
            "--offsets.topic.num.partitions=1",
            "--offsets.topic.replication.factor=1",
        ])
        .args(flags(id))
    });
    cluster.start();
    eventually("all brokers are unfenced", || {
        let all = rows(&cluster.nodes[0].address, "cluster brokers");
        all.iter().filter(|row| row["state"] == "unfenced").count() == count as usize
    });
    cluster
}

/// Creates a topic with these replicas. Broker 1 stays the leader wherever it is a replica.
fn create(at: &str, topic: &str, flags: &str, replicas: &[&[i32]]) {
    text(at, &format!("topic create {topic} -p {} -r 1 {flags}", replicas.len()), "");
    let dir = temporary();
    let file = dir.path().join("plan.json");
    for replicas in [&vec![&[1][..]; replicas.len()], replicas] {
        let one = |(index, ids)| json!({"topic": topic, "partition": index, "replicas": ids});
        let partitions = Vec::from_iter(replicas.iter().enumerate().map(one));
        std::fs::write(&file, json!({"version": 1, "partitions": partitions}).to_string()).unwrap();
        text(at, &format!("cluster reassign execute {}", file.display()), "");
        text(at, &format!("cluster reassign verify {} --wait", file.display()), "");
    }
}

fn megabytes(count: usize) -> String {
    format!("{}\n", "x".repeat(9_999)).repeat(100 * count)
}

fn plan(at: &str, flags: &str) -> Value {
    serde_json::from_str(&text(at, &format!("cluster balance --format json {flags}"), "")).unwrap()
}

fn column(at: &str, command: &str, name: &str) -> Vec<Value> {
    rows(at, command).iter().map(|row| row[name].clone()).collect()
}

#[test]
#[ignore = "needs root to mount a tmpfs: cargo xtask check"]
fn full_broker_is_relieved_although_its_partitions_are_below_the_minimum_isr() {
    for mode in ["--execute", "--watch --interval 1s"] {
        let disk = Mounted::tmpfs(16 << 20);
        let cluster = brokers(3, |id| {
            let small = [
                format!("--log.dirs={}/data", disk.0.path().display()),
                "--weir.journal.bytes=0".to_owned(),
            ];
            small
                .into_iter()
                .filter(|_| id == 2)
                .chain(["--replica.lag.time.max.ms=2000".to_owned()])
                .collect()
        });
        let at = &cluster.nodes[0].address;
        create(at, "logs", "-c min.insync.replicas=2", &[&[1, 2][..]; 4]);
        for index in (0..4).cycle().take(20) {
            text(at, &format!("produce logs -p {index} --acks 1"), &megabytes(1));
        }
        let lagging = || rows(at, "cluster partitions logs --under-replicated").len();
        eventually("broker 2 has left every ISR", || lagging() == 4);
        let _balancer = Running::start(at, &format!("cluster balance {mode}"));
        eventually("every replica is in sync again", || lagging() == 0);
    }
}

#[test]
#[ignore = "needs root to mount a tmpfs: cargo xtask check"]
fn standalone_broker_moves_replicas_out_of_a_full_log_directory() {
    let disks = [Mounted::tmpfs(16 << 20), Mounted::tmpfs(128 << 20)];
    let [small, large] = disks.each_ref().map(|disk| format!("{}/data", disk.0.path().display()));
    let broker = small_broker(&["--weir.shards=1", "--weir.journal.bytes=0"])
        .log_dirs(format!("{small},{large}"))
        .start();
    let (at, mut client) = (&broker.address, broker.client());
    let id = &rows(at, "cluster directories")[0]["broker"];
    text(at, "topic create t -p 1", "");
    text(at, &format!("cluster move {id} {small} --topic t --wait"), "");
    let mut is_accepted = || client.produce("t", -1, &batch(50, 10_000)).unwrap().0 == 0;
    while is_accepted() {}
    let planned = &plan(at, "")["directory_moves"][0];
    assert_eq!(
        (&planned["to_directory"], &planned["reason"]),
        (&json!(large), &json!("free-space"))
    );
    let throttle = format!("broker {id} replica.alter.log.dirs.io.max.bytes.per.second");
    text(at, &format!("config set {throttle}=1000"), "");
    let balancer = Running::start(at, "cluster balance --execute");
    eventually("the status shows the move", || {
        rows(at, "cluster balance --status")
            .iter()
            .any(|row| row["from_directory"] == small && row["bytes_left"].as_i64() > Some(0))
    });
    text(at, &format!("config unset {throttle}"), "");
    assert!(balancer.finish(b"").status.success() && is_accepted());
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn tiered_move_costs_what_is_not_uploaded_and_a_second_run_moves_nothing() {
    let bucket = temporary();
    let cluster = brokers(2, |_| {
        vec![format!("--weir.remote.storage.url=file://{}", bucket.path().display())]
    });
    let at = &cluster.nodes[0].address;
    create(at, "t", "-c remote.storage.enable=true -c segment.bytes=1MiB", &[&[1][..]; 4]);
    (0..4).for_each(|index| _ = text(at, &format!("produce t -p {index}"), &megabytes(5)));
    eventually("only the active segments count", || {
        plan(at, "")["bytes_to_copy"].as_i64().unwrap() < 3_000_000
    });
    text(at, "cluster balance --execute", "");
    assert_eq!(column(at, "cluster brokers", "replicas"), [2, 2]);
    eventually("the cluster counts as balanced", || plan(at, "")["changes"] == json!([]));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn plan_shows_and_elects_the_real_leaders_and_leaves_excluded_topics_alone() {
    let cluster = brokers(3, |_| Vec::new());
    let at = &cluster.nodes[0].address;
    create(at, "logs", "", &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]]);
    let shown = plan(at, "");
    let leaders = |when: &str| [0, 1, 2].map(|at| shown["brokers"][at][when]["leaders"].clone());
    assert_eq!([leaders("before"), leaders("after")], [[3, 0, 0], [1, 1, 1]]);
    text(at, "cluster balance --execute --exclude-topics lo*", "");
    assert!(
        failure(at, "cluster balance --execute --exclude-topics log", "")
            .contains("log matches no topic")
    );
    assert_eq!(column(at, "cluster partitions logs", "leader"), [1, 1, 1]);
    text(at, "cluster balance --execute", "");
    eventually("the leaders are elected", || {
        column(at, "cluster partitions logs", "leader") == [1, 2, 3]
    });
    create(at, "other", "", &[&[3]]);
    let error = failure(at, "cluster balance --execute --without 3 --exclude-topics logs", "");
    assert!(
        error.contains("the topic is excluded") && error.contains("still has 3 replicas"),
        "{error}"
    );
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn dead_target_is_named_and_replaced_and_a_moving_topic_may_be_deleted() {
    let mut cluster = brokers(3, |_| Vec::new());
    let at = &cluster.nodes[0].address.clone();
    create(at, "t", "", &[&[1]]);
    text(at, "produce t", &megabytes(10));
    let drain = |ids: &str| {
        Running::start(at, &format!("cluster balance --execute --throttle 1kB --without {ids}"))
    };
    let moves_to = |id: i32| {
        eventually("the move runs", || {
            column(at, "cluster reassign verify", "adding") == [json!([id])]
        })
    };
    let mut first = drain("1,3");
    moves_to(2);
    cluster.nodes[1].kill();
    eventually("broker 2 is fenced", || {
        let status = Running::start(at, "cluster balance --status").finish(b"");
        String::from_utf8_lossy(&status.stdout).contains("broker 2, is fenced")
    });
    let mut lines = BufReader::new(first.0.stderr.take().unwrap()).lines().take(30);
    assert!(lines.any(|line| line.unwrap().contains("broker 2, is fenced")));
    drop(first);
    let second = drain("1,2");
    moves_to(3);
    assert_eq!(
        column(at, "cluster balance --status", "removing"),
        [json!([1])],
        "a cancellation would keep broker 2"
    );
    text(at, "topic delete t", "");
    let output = second.finish(b"");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    eventually("no rate is left", || {
        !text(at, "config describe broker 1", "").contains("throttled")
    });
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn drain_refuses_a_corrupt_sole_replica_and_a_throttle_below_the_write_rate() {
    let data = temporary();
    let cluster = brokers(2, |id| {
        vec![
            format!("--log.dirs={}/{id}", data.path().display()),
            "--weir.scrub.interval.ms=1000".to_owned(),
        ]
    });
    let (at, mut client) = (&cluster.nodes[0].address, cluster.nodes[0].client());
    create(at, "corrupt", "-c segment.bytes=1MiB", &[&[1]]);
    text(at, "produce corrupt", &megabytes(4));
    eventually("the scrubber finds the corruption", || {
        for path in files(&data.path().join("1/partitions")) {
            let file = std::fs::File::options().write(true).open(path);
            let segment = file.ok().filter(|file| file.metadata().unwrap().len() > 500_000);
            segment.inspect(|file| file.write_all_at(b"?", 5_000).unwrap());
        }
        health(at).1.contains("corrupt-records=failed")
    });
    create(at, "busy", "", &[&[1]]);
    let mut drain = Running::start(at, "cluster balance --without 1 --throttle 1kB");
    eventually("the plan is made", || {
        client.produce("busy", 1, &batch(10, 10_000)).unwrap();
        drain.0.try_wait().unwrap().is_some()
    });
    let warnings = String::from_utf8(drain.finish(b"").stderr).unwrap();
    assert!(warnings.contains("busy-0 must move, but cannot: new writes"), "{warnings}");
    let error = failure(at, "cluster balance --without 1 --execute", "");
    assert!(
        error.contains("corrupt-0 must move, but cannot: every in-sync replica is corrupt"),
        "{error}"
    );
    assert_eq!(column(at, "cluster brokers", "replicas"), [1, 1]);
    text(at, "config set broker 1 cordoned.log.dirs=*", "");
    eventually("the plan does not call the drain complete", || {
        text(at, "cluster balance", "").contains("no partition can move")
    });
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn drain_keeps_waiting_while_every_broker_restarts() {
    let mut cluster = brokers(2, |_| Vec::new());
    let at = &cluster.nodes[0].address.clone();
    create(at, "t", "", &[&[1]]);
    text(at, "produce t", &megabytes(10));
    let mut drain = Running::start(at, "cluster balance --execute --throttle 1kB --without 1");
    let mut lines = BufReader::new(drain.0.stderr.take().unwrap()).lines();
    let mut prints = |part: &str| lines.any(|line| line.unwrap().contains(part));
    assert!(prints("are being reassigned"));
    cluster.nodes.iter_mut().for_each(testkit::Broker::kill);
    assert!(prints("retrying"));
    cluster.start();
    assert!(prints("are being reassigned"));
}

#[test]
#[ignore = "needs root to mount a tmpfs: cargo xtask check"]
fn move_to_a_dead_target_is_cancelled_if_its_source_has_no_room_for_a_second_replica() {
    let disk = Mounted::tmpfs(16 << 20);
    let small = format!("--log.dirs={}/data", disk.0.path().display());
    let mut cluster = brokers(2, |id| match id {
        1 => vec![small.clone(), "--weir.journal.bytes=0".to_owned()],
        _ => Vec::new(),
    });
    let at = &cluster.nodes[0].address.clone();
    create(at, "t", "", &[&[1]]);
    text(at, "produce t", &megabytes(9));
    let drain = Running::start(at, "cluster balance --execute --throttle 1kB --without 1");
    eventually("the move runs", || !rows(at, "cluster reassign verify").is_empty());
    drop(drain);
    cluster.nodes[1].kill();
    eventually("broker 2 is fenced", || {
        let status = Running::start(at, "cluster balance --status").finish(b"");
        String::from_utf8_lossy(&status.stdout).contains("broker 2, is fenced")
    });
    let mut remedy = Running::start(at, "cluster balance --execute --without 2");
    eventually("the command ends", || remedy.0.try_wait().unwrap().is_some());
    assert!(remedy.finish(b"").status.success());
    assert_eq!(column(at, "cluster partitions t", "replicas"), [json!([1])]);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn wait_for_a_directory_move_retries_and_names_the_error_if_its_broker_exits() {
    let home = temporary();
    let [first, second] = ["a", "b"].map(|name| format!("{}/{name}", home.path().display()));
    let mut broker =
        small_broker(&["--weir.shards=1"]).log_dirs(format!("{first},{second}")).start();
    let at = &broker.address.clone();
    let id = &rows(at, "cluster directories")[0]["broker"];
    text(at, "topic create t -p 1", "");
    text(at, &format!("cluster move {id} {first} --topic t --wait"), "");
    text(at, "produce t", &megabytes(10));
    text(
        at,
        &format!("config set broker {id} replica.alter.log.dirs.io.max.bytes.per.second=1000"),
        "",
    );
    let mut wait = Running::start(at, &format!("cluster move {id} {second} --topic t --wait"));
    let mut lines = BufReader::new(wait.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("0 of 1 partitions have moved")));
    broker.kill();
    assert!(lines.any(|line| line.contains("retrying") && line.contains(at)));
}
