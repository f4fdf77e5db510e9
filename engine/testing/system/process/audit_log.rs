//! The audit log: its events, its rotation, and a destination that does not keep up.

use crate::common::{BrokerExt, Client, batch, fetch_all, refusal, serve, temporary};
use crate::produce_consume::text;
use model::ErrorCode;
use serde_json::Value;
use std::path::Path;
use testkit::{Broker, Command, eventually, free_port};
use wire::api_key::{APIS, Effect};
use wire::messages::*;

const SECURED: [&str; 7] = [
    "--listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
    "--sasl.enabled.mechanisms=PLAIN",
    "--sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_boss=\"hunter2\" user_intern=\"hunter2\";",
    "--authorizer.class.name=StandardAuthorizer",
    "--super.users=User:boss",
    "--connection.failed.authentication.delay.ms=1",
    "--weir.log.level=error",
];

fn command(dir: &Path, destination: &Path, more: &[&str]) -> Broker {
    let file = format!("--weir.audit.log.file={}", destination.display());
    serve(&dir.join("data"), &[&[&file, "--weir.shards=2"], more].concat())
}

fn client_of(broker: &Broker, user: &str) -> Client {
    let mut client = broker.client();
    assert_eq!(client.authenticate(user, "hunter2"), ErrorCode::None);
    client
}

/// The values of these fields, joined by spaces, for each event of one kind.
pub(crate) fn events(file: &Path, kind: &str, fields: &[&str]) -> Vec<String> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    assert!(!text.contains("hunter2"), "{text}");
    let whole = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let parsed = whole.map(|line| serde_json::from_str::<Value>(line).unwrap());
    let shown = |event: Value| {
        assert!(event["time"].is_string() && event["address"] == "127.0.0.1", "{event}");
        Vec::from_iter(fields.iter().map(|name| event[name].as_str().unwrap())).join(" ")
    };
    parsed.filter(|event| event["event"] == kind).map(shown).collect()
}

fn metric(broker: &Broker, name: &str) -> u64 {
    let page = broker.metrics();
    page.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().parse().unwrap()
}

#[test]
fn every_kind_of_audit_event_is_recorded_whatever_the_log_level() {
    let dir = temporary();
    let file = dir.path().join("audit.log");
    let mut broker = command(dir.path(), &file, &SECURED).start();
    client_of(&broker, "boss").create("t", 1);
    for _ in 0..6 {
        assert_eq!(client_of(&broker, "boss").produce("t", -1, &batch(1, 10)).unwrap().0, 0);
    }
    let mut intern = client_of(&broker, "intern");
    for _ in 0..30 {
        assert_eq!(intern.produce("t", -1, &batch(1, 10)).unwrap().0, 29);
    }
    let forged = "x\" event=denial\n\u{1b}";
    assert_ne!(broker.client().authenticate(forged, "hunter2"), ErrorCode::None);
    assert!(broker.terminate().unwrap().success());
    let access = ["principal", "operation", "resource"];
    assert_eq!(events(&file, "first_access", &access), ["User:boss Create t", "User:boss Write t"]);
    assert_eq!(events(&file, "denial", &access), ["User:intern Write t"; 30]);
    let changes = events(&file, "admin_change", &["message", "topic", "principal"]);
    assert_eq!(changes, ["Created a topic. t User:boss"]);
    assert_eq!(events(&file, "authentication", &["mechanism"]), ["PLAIN"; 8]);
    assert_eq!(events(&file, "failed_authentication", &["user"]), [forged]);
}

#[test]
fn audit_log_records_access_without_an_authorizer_and_is_recreated_after_a_rename() {
    let dir = temporary();
    let (file, rotated) = (dir.path().join("audit.log"), dir.path().join("audit.log.1"));
    let mut broker = command(dir.path(), &file, &[]).start();
    let (mut client, access) = (broker.client(), ["principal", "operation", "resource"]);
    client.create("t", 1);
    client.produce("t", -1, &batch(1, 10)).unwrap();
    eventually("the write is recorded", || events(&file, "first_access", &access).len() == 2);
    std::fs::rename(&file, &rotated).unwrap();
    fetch_all(&mut client, 0, 0);
    broker.stop();
    assert_eq!(
        events(&rotated, "first_access", &access),
        ["User:ANONYMOUS Create t", "User:ANONYMOUS Write t"]
    );
    assert_eq!(events(&file, "first_access", &access), ["User:ANONYMOUS Read t"]);
}

#[test]
fn the_controller_records_the_access_of_a_forwarded_request() {
    let (dir, [first, second]) = (temporary(), [free_port(), free_port()]);
    let listeners = format!(
        "--override=listeners=PLAINTEXT://127.0.0.1:{first},CONTROLLER://127.0.0.1:{second}"
    );
    let file = dir.path().join("audit.log");
    let flags = [&listeners, "--process.roles=broker,controller"];
    let mut node = command(dir.path(), &file, &flags).start();
    node.client().create("t", 1);
    node.stop();
    let accesses = events(&file, "first_access", &["api", "operation", "resource"]);
    assert!(accesses.contains(&"CreateTopics Create t".to_owned()), "{accesses:?}");
}

#[test]
fn a_stalled_or_full_destination_drops_and_counts_events_but_delays_no_request() {
    let dir = temporary();
    let pipe = dir.path().join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    for destination in [&pipe, Path::new("/dev/full")] {
        let home = temporary();
        let broker = command(home.path(), destination, &SECURED[..6]).start();
        let (mut intern, name) = (client_of(&broker, "intern"), "x".repeat(2000));
        eventually("events are dropped", || {
            assert!((0..500).all(|_| intern.produce(&name, -1, &batch(1, 10)).unwrap().0 == 29));
            metric(&broker, "weir_audit_events_dropped_total") > 0
        });
        let warnings = || broker.log().matches("The audit log cannot be written").count();
        eventually("the warning", || destination == pipe || warnings() > 0);
        assert_eq!(warnings(), usize::from(destination != pipe));
    }
}

#[test]
fn broker_refuses_to_start_if_the_audit_log_file_cannot_be_opened() {
    let dir = temporary();
    std::fs::create_dir(dir.path().join("data")).unwrap();
    let command = command(dir.path(), &dir.path().join("missing/audit.log"), &[]);
    assert!(refusal(command, &dir.path().join("data")).contains("weir.audit.log.file"));
}

#[test]
fn every_api_that_changes_something_for_an_administrator_is_audited() {
    let dir = temporary();
    let file = dir.path().join("audit.log");
    let mut broker = command(dir.path(), &file, &[]).start();
    for api in APIS {
        let mut client = broker.client();
        let frame = client.frame(api.key, api.version_min, |_| ());
        client.send(&frame);
        client.receive();
    }
    broker.stop();
    let audited = events(&file, "admin_request", &["api"]);
    for api in APIS {
        let verbs = ["Create", "Delete", "Alter", "Elect", "Unregister", "Voter", "Write"];
        let is_change = verbs.iter().any(|verb| api.name.contains(verb))
            || matches!(api.effect, Effect::Admin | Effect::Internal);
        assert_eq!(audited.iter().any(|name| name == api.name), is_change, "{}", api.name);
    }
}

#[test]
fn aborts_and_offset_resets_are_audited_although_applications_use_their_apis() {
    let dir = temporary();
    let file = dir.path().join("audit.log");
    let flags = ["--offsets.topic.num.partitions=1", "--transaction.state.log.num.partitions=1"];
    let mut broker = command(dir.path(), &file, &flags).start();
    let (at, mut client) = (&broker.address.clone(), broker.client());
    client.create("t", 1);
    for _ in 0..2 {
        text(at, "group reset-offsets g --topic t --to-earliest --execute", "");
    }
    let init = InitProducerIdRequest {
        transactional_id: Some("pay".into()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let mut producer = InitProducerIdResponse::default();
    eventually("the coordinator is loaded", || {
        producer = client.call(&init, 1);
        producer.error_code == 0
    });
    let InitProducerIdResponse { producer_id, producer_epoch, .. } = producer;
    let begin = AddOffsetsToTxnRequest {
        transactional_id: "pay".into(),
        producer_id,
        producer_epoch,
        group_id: "g".into(),
    };
    assert_eq!(client.call::<_, AddOffsetsToTxnResponse>(&begin, 1).error_code, 0);
    let topics = vec![WritableTxnMarkerTopic { name: "t".into(), partition_indexes: vec![0, 9] }];
    let markers =
        vec![WritableTxnMarker { producer_id, producer_epoch, topics, ..Default::default() }];
    client.call::<_, WriteTxnMarkersResponse>(&WriteTxnMarkersRequest { markers }, 1);
    text(at, "transaction abort pay", "");
    broker.stop();
    let reset = "Committed offsets from outside a group.";
    let fenced = "Fenced a producer and aborted its transaction.";
    assert_eq!(
        events(&file, "admin_change", &["message"]),
        [
            "Created a topic.",
            reset,
            reset,
            "Aborted a transaction.",
            fenced,
            "Fenced the earlier producers of an ID."
        ]
    );
}

#[test]
#[ignore = "needs root to mount a tmpfs: cargo xtask check"]
fn full_disk_leaves_no_partial_line_in_the_audit_log() {
    let (dir, disk) = (temporary(), crate::common::Mounted::tmpfs(64 * 1024));
    let file = disk.0.path().join("audit.log");
    let mut broker = command(dir.path(), &file, &SECURED).start();
    let mut intern = client_of(&broker, "intern");
    eventually("the disk is full", || {
        assert!((0..100).all(|_| intern.produce("t", -1, &batch(1, 10)).unwrap().0 == 29));
        metric(&broker, "weir_audit_events_dropped_total") > 0
    });
    assert!(broker.terminate().unwrap().success());
    assert!(events(&file, "denial", &["api"]).len() > 100);
    assert!(std::fs::read(&file).unwrap().ends_with(b"}\n"));
}
