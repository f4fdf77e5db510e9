//! Tests of the admin commands `weir topic | group | config | transaction | cluster`: table output,
//! JSON output and exit codes.

use crate::common::sharer::{ShareConsumer, acquired};
use crate::common::{BrokerExt, WEIR, batch, start_broker, temporary};
use serde_json::Value;
use std::process::Output;
use testkit::{Broker, Command};
use wire::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, OffsetCommitPartition,
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic,
};

fn weir(address: &str, args: &str) -> Output {
    Command::new(WEIR)
        .args(args.split_whitespace())
        .env("WEIR_BOOTSTRAP_SERVER", address)
        .output()
        .unwrap()
}

/// Runs an admin command that must succeed and returns its stdout.
fn run_ok(broker: &Broker, args: &str) -> String {
    let output = weir(&broker.address, args);
    let reported = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args}: {reported}");
    String::from_utf8(output.stdout).unwrap()
}

fn json(broker: &Broker, args: &str) -> Value {
    serde_json::from_str(&run_ok(broker, &format!("{args} --format json"))).unwrap()
}

/// Runs an admin command that must exit with code 1 and returns its stderr.
fn run_failing(broker: &Broker, args: &str) -> String {
    let output = weir(&broker.address, args);
    assert_eq!(output.status.code(), Some(1), "{args}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn topic_commands_create_describe_alter_and_delete() {
    let broker = start_broker(&[]);
    run_ok(&broker, "topic create t --partitions 2 --config retention.ms=1000 --dry-run");
    assert_eq!(json(&broker, "topic list"), serde_json::json!([]));
    run_ok(&broker, "topic create t --partitions 2 --config retention.ms=1000");
    assert!(run_failing(&broker, "topic create t").contains("TOPIC_ALREADY_EXISTS"));
    run_ok(&broker, "topic create t --if-not-exists");
    assert!(run_failing(&broker, "topic create a/b").contains("INVALID_TOPIC_EXCEPTION"));
    assert!(
        run_failing(&broker, "topic create u -c nope=1").contains("unknown topic setting nope")
    );
    let (error, _) = broker.client().produce("t", -1, &batch(7, 100)).unwrap();
    assert_eq!(error, 0);
    run_ok(&broker, "topic alter t --partitions 3");
    assert!(run_failing(&broker, "topic alter t --partitions 1").contains("INVALID_PARTITIONS"));
    let shown = json(&broker, "topic describe t");
    assert_eq!(shown[0]["settings"]["retention.ms"], "1000");
    let partitions = shown[0]["partitions"].as_array().unwrap();
    assert_eq!((partitions.len(), &partitions[0]["end"]), (3, &Value::from(7)));
    assert!(partitions[0]["bytes"].as_i64().unwrap() > 700);
    run_ok(&broker, "topic delete-records t --partition 0 --offset 5");
    let shown = json(&broker, "topic describe t");
    assert_eq!(shown[0]["partitions"][0]["start"], 5);
    let table = run_ok(&broker, "topic list");
    assert!(table.starts_with("TOPIC  PARTITIONS  REPLICAS  INTERNAL\n"), "{table}");
    run_ok(&broker, "topic delete t");
    assert!(run_failing(&broker, "topic delete t").contains("UNKNOWN_TOPIC_OR_PARTITION"));
    run_ok(&broker, "topic delete t --if-exists");
    assert!(run_failing(&broker, "topic describe t").contains("UNKNOWN_TOPIC_OR_PARTITION"));
}

#[test]
fn config_commands_show_sources_and_alter_configs() {
    let broker = start_broker(&["--log.retention.ms", "5000"]);
    run_ok(&broker, "topic create t");
    run_ok(&broker, "config set topic t compression.type=lz4 max.message.bytes=5000");
    let shown = json(&broker, "config describe topic t");
    let sources: Vec<_> = shown
        .as_array()
        .unwrap()
        .iter()
        .map(|row| (row["name"].as_str().unwrap(), row["source"].as_str().unwrap()))
        .collect();
    let expected =
        [("compression.type", "topic"), ("max.message.bytes", "topic"), ("retention.ms", "broker")];
    assert_eq!(sources, expected);
    run_ok(&broker, "config unset topic t compression.type");
    assert!(
        run_failing(&broker, "config set topic t retention.ms=soon").contains("INVALID_CONFIG")
    );
    assert!(run_failing(&broker, "config set broker 1 node.id=2").contains("restart"));
    let all = json(&broker, "config describe topic t --all --documentation");
    assert!(all.as_array().unwrap().len() > 15);
    assert!(
        all.as_array().unwrap().iter().all(|row| row["documentation"].as_str().unwrap().len() > 5)
    );
    let of_broker = json(&broker, "config describe broker 1");
    assert!(of_broker.to_string().contains("log.retention.ms"));
}

#[test]
fn group_commands_show_lag_and_reset_offsets_only_with_execute() {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 2);
    for _ in 0..3 {
        client.produce("t", -1, &batch(10, 50)).unwrap();
    }
    let partition = OffsetCommitPartition { committed_offset: 12, ..Default::default() };
    let request = OffsetCommitRequest {
        group_id: "g".to_owned(),
        topics: vec![OffsetCommitTopic {
            name: "t".to_owned(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    };
    let kept: OffsetCommitResponse = client.call(&request, 7);
    assert_eq!(kept.topics[0].partitions[0].error_code, 0);
    let lag = |broker: &Broker| {
        let shown = json(broker, "group describe g");
        let row = &shown[0];
        (row["current_offset"].as_i64(), row["log_end_offset"].as_i64(), row["lag"].as_i64())
    };
    assert_eq!(lag(&broker), (Some(12), Some(30), Some(18)));
    assert_eq!(json(&broker, "group list")[0]["state"], "Empty");
    // Without `--execute`, the command is a dry run.
    let looked = json(&broker, "group reset-offsets g --shift-by -2");
    assert_eq!(looked[0]["new_offset"], 10);
    assert_eq!(lag(&broker).0, Some(12));
    for (to, offset) in [
        ("--shift-by -2", 10),
        ("--to-earliest", 0),
        ("--to-latest", 30),
        ("--to-offset 99", 30),
        ("--to-datetime 2001-01-01", 30),
        ("--to-datetime 1970-01-01T00:00:01.003Z", 3),
    ] {
        run_ok(&broker, &format!("group reset-offsets g --topic t:0 {to} --execute"));
        assert_eq!(lag(&broker).0, Some(offset), "{to}");
    }
    assert!(
        run_failing(&broker, "group reset-offsets g --topic t:7 --to-latest")
            .contains("partition 7")
    );
    let output = weir(&broker.address, "group reset-offsets g --to-latest --to-earliest");
    assert_eq!(output.status.code(), Some(2), "reset targets are mutually exclusive");
    run_ok(&broker, "group delete-offsets g --topic t:0");
    run_ok(&broker, "group delete g");
    assert!(run_failing(&broker, "group describe g").contains("GROUP_ID_NOT_FOUND"));
    assert!(run_failing(&broker, "group delete g").contains("GROUP_ID_NOT_FOUND"));
    assert_eq!(json(&broker, "transaction list"), serde_json::json!([]));
    assert!(run_failing(&broker, "transaction describe x").contains("TRANSACTIONAL_ID_NOT_FOUND"));
}

#[test]
fn group_describe_shows_epochs_and_target_assignments_of_consumer_groups() {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 3);
    let join = |member_id: &str| ConsumerGroupHeartbeatRequest {
        group_id: "g".to_owned(),
        member_id: member_id.to_owned(),
        rebalance_timeout_ms: Some(10_000),
        subscribed_topic_regex: Some("t.*".to_owned()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let one: ConsumerGroupHeartbeatResponse = client.call(&join("one"), 1);
    assert_eq!((one.error_code, one.member_epoch), (0, 1), "{one:?}");
    assert_eq!(one.assignment.unwrap().topic_partitions[0].partitions, [0, 1, 2]);
    let _: ConsumerGroupHeartbeatResponse = client.call(&join("two"), 1);
    let members = json(&broker, "group describe g --members");
    let row = |id: &str| members.as_array().unwrap().iter().find(|row| row["consumer_id"] == id);
    assert_eq!(row("one").unwrap()["assignment"].as_array().unwrap().len(), 3);
    assert_eq!(row("one").unwrap()["target"].as_array().unwrap().len(), 2);
    assert_eq!(row("two").unwrap()["epoch"], 2);
    assert_eq!(row("two").unwrap()["state"], "Reconciling");
    assert_eq!(json(&broker, "group describe g")[0]["consumer_id"], "one");
    let listed = json(&broker, "group list");
    assert_eq!(
        (&listed[0]["type"], &listed[0]["protocol"]),
        (&"consumer".into(), &"consumer".into())
    );
    assert!(run_failing(&broker, "group delete g").contains("NON_EMPTY_GROUP"));
}

#[test]
fn unreachable_broker_error_includes_its_address() {
    let output = weir("127.0.0.1:1", "topic list");
    assert_eq!(output.status.code(), Some(1));
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(message.contains("cannot reach broker 127.0.0.1:1"), "{message}");
    let script = weir("", "completion bash");
    assert!(script.status.success() && script.stdout.len() > 10_000);
}

#[test]
fn help_of_each_command_starts_with_its_purpose() {
    for (command, reports) in [
        (&["--help"][..], "A Kafka-compatible broker"),
        (&["topic", "--help"], "Create, list, describe"),
        (&["group", "--help"], "List, describe and delete groups"),
        (&["config", "--help"], "Show and change the configuration"),
        (&["transaction", "--help"], "List, describe and abort transactions"),
    ] {
        let output = Command::new(WEIR).args(command).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.starts_with(reports), "{command:?}: {text}");
    }
}

#[test]
fn cluster_commands_show_standalone_broker_as_healthy_cluster() {
    let broker = start_broker(&[]);
    run_ok(&broker, "topic create t --partitions 3");
    let reported = json(&broker, "cluster describe");
    let value = |what: &str| {
        let rows = reported.as_array().unwrap();
        rows.iter().find(|row| row["name"] == what).map(|row| row["value"].clone()).unwrap()
    };
    assert_eq!((value("brokers"), value("partitions")), (Value::from(1), Value::from(3)));
    assert_eq!(value("under-replicated partitions"), 0);
    assert!(value("features").as_array().unwrap().contains(&Value::from("transaction.version=2")));
    let brokers = json(&broker, "cluster brokers");
    assert_eq!(
        (&brokers[0]["leaders"], &brokers[0]["state"]),
        (&Value::from(3), &"unfenced".into())
    );
    assert_eq!(json(&broker, "cluster partitions t").as_array().unwrap().len(), 3);
    assert_eq!(json(&broker, "cluster partitions --under-replicated"), serde_json::json!([]));
    assert_eq!(json(&broker, "cluster partitions --under-min-isr"), serde_json::json!([]));
    assert!(run_failing(&broker, "cluster partitions nope").contains("UNKNOWN_TOPIC_OR_PARTITION"));
    run_ok(&broker, "cluster elect-leaders");
    assert!(run_ok(&broker, "cluster restart-check 1").contains("node 1 may be restarted"));
    let plan: Value =
        serde_json::from_str(&run_ok(&broker, "cluster reassign plan --brokers 1")).unwrap();
    assert_eq!(plan, serde_json::json!({"version": 1, "partitions": []}), "no replica has to move");
    let why = run_failing(&broker, "cluster reassign plan --brokers 1,2");
    assert!(why.contains("broker 2 does not exist"), "{why}");
    let why = run_failing(&broker, "cluster reassign plan --brokers 1 --replication-factor 2");
    assert!(why.contains("replication factor 2 exceeds the 1 brokers"), "{why}");
    assert!(run_failing(&broker, "cluster unregister 1").contains("broker 1 is running"));
    assert!(run_failing(&broker, "cluster unregister 7").contains("BROKER_ID_NOT_REGISTERED"));
    run_ok(&broker, "cluster reassign verify");
    run_ok(&broker, "cluster reassign cancel");
    assert!(
        run_failing(&broker, "cluster reassign execute /nowhere").contains("cannot read /nowhere")
    );
}

#[test]
fn log_dir_is_drained_while_producer_keeps_writing() {
    let disks = temporary();
    let [old, new] = ["old", "new"].map(|name| disks.path().join(name).display().to_string());
    let dirs = |dirs: &str| format!("--override=log.dirs={dirs}");
    let mut broker = start_broker(&[&dirs(&old)]);
    run_ok(&broker, "topic create t --partitions 3 --config segment.bytes=1048576");
    for _ in 0..10 {
        assert_eq!(broker.client().produce("t", -1, &batch(1, 400_000)).unwrap().0, 0);
    }
    let oldest = |dir: &str| {
        let inside =
            |path: std::path::PathBuf| path.read_dir().unwrap().map(|one| one.unwrap().path());
        let files = inside(format!("{dir}/partitions").into()).flat_map(inside);
        let segments = files.filter(|file| file.extension().is_some_and(|end| end == "log"));
        segments.map(|file| runtime::fs::modified_ms(&file).unwrap()).min()
    };
    let written_ms = oldest(&old);
    let both = dirs(&format!("{old},{new}"));
    broker.kill_and_restart_with(&[&both, "--replica.alter.log.dirs.io.max.bytes.per.second=1"]);
    let each = |broker: &Broker, what: &str| {
        let rows = json(broker, "cluster directories");
        [0, 1].map(|dir| rows[dir][what].as_u64().unwrap())
    };
    assert!(run_failing(&broker, "cluster move 1 /nowhere --topic t").contains(&new));
    assert!(
        run_failing(&broker, &format!("cluster move 1 {new} --topic u"))
            .contains("no matching partition")
    );
    // The move is throttled, then cancelled, then started again just before the broker is killed.
    for (to, coming) in [(&new, 1), (&old, 0), (&new, 1)] {
        run_ok(&broker, &format!("cluster move 1 {to} --topic t --partitions 0"));
        assert_eq!(each(&broker, "future_replicas"), [0, coming]);
    }
    broker.kill_and_restart_with(&[&both]);
    assert_eq!(each(&broker, "partitions"), [3, 0]);
    let (mut producer, mut end) = (broker.client(), 10);
    std::thread::scope(|scope| {
        let moves =
            scope.spawn(|| run_ok(&broker, &format!("cluster move 1 {new} --from {old} --wait")));
        while !moves.is_finished() {
            let acks = if end % 3 == 0 { -1 } else { 1 };
            assert_eq!(producer.produce("t", acks, &batch(1, 100)), Some((0, end)));
            end += 1;
        }
    });
    broker.kill_and_restart_with(&[&dirs(&new)]);
    assert_eq!((oldest(&old), oldest(&new)), (None, written_ms), "the move preserves mtime");
    let (found, error) = crate::common::fetch_all(&mut broker.client(), 0, 0);
    assert_eq!((found.len() as i64, error), (end, model::ErrorCode::None));
}

#[test]
fn group_commands_describe_reset_and_delete_share_group() {
    let broker = start_broker(&[]);
    run_ok(&broker, "topic create t");
    assert_eq!(broker.client().produce("t", -1, &batch(10, 10)), Some((0, 0)));
    let mut sharer = ShareConsumer::join(broker.client(), "g", "a", "t");
    assert_eq!(sharer.fetch(vec![]).0, []);
    assert_eq!(json(&broker, "group members g").as_array().unwrap().len(), 1);
    let reset = "group reset-offsets g --topic t --to-offset 0 --execute";
    run_failing(&broker, reset);
    run_failing(&broker, "group delete g");
    sharer.leave();
    run_ok(&broker, reset);
    assert_eq!(json(&broker, "group describe g")[0]["lag"], 10);
    let mut sharer = ShareConsumer::join(broker.client(), "g", "b", "t");
    assert_eq!(sharer.fetch(vec![]).0, [acquired(0, 9, 1)]);
    sharer.leave();
    run_ok(&broker, "group delete g");
    assert_eq!(json(&broker, "group list"), serde_json::json!([]));
}
