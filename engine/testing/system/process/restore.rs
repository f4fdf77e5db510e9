//! `weir remote restore` and `weir remote check`, with a directory as the object store.

use crate::common::transactional::Transactional;
use crate::common::{BrokerExt, WEIR, refusal, temporary};
use crate::tiered_broker::{
    EARLIEST, LATEST, LATEST_TIERED, TIERED, TieredBroker, command, directory_store, files,
};
use model::{BatchBuilder, Compression, ErrorCode, Producer, ProducerId};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use testkit::{Command, eventually};
use wire::messages::*;

const SNAPSHOTS: &str = "weir.remote.snapshot.interval.ms=50";
const AUTHORIZER: &str =
    "authorizer.class.name=StandardAuthorizer allow.everyone.if.no.acl.found=true";
const FENCED: &str = "weir_remote_partitions_stalled{reason=\"fenced\"}";

/// The exit code, the standard output and the standard error of `weir`.
pub(crate) fn weir(line: &str) -> (i32, String, String) {
    let output = Command::new(WEIR).args(line.split_whitespace()).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

#[track_caller]
pub(crate) fn admin(broker: &TieredBroker, line: &str) -> String {
    let (code, out, error) = weir(&format!("{line} -b {}", broker.process.address));
    assert_eq!(code, 0, "{line}: {error}");
    out
}

/// Runs `weir remote` with the bucket in `home`, for the directory `data` in `target`.
pub(crate) fn remote(line: &str, home: &Path, target: &Path) -> (i32, String, String) {
    let (home, target) = (home.display(), target.display());
    weir(&format!(
        "remote {line} --weir.remote.storage.url file://{home}/bucket --log.dirs {target}/data"
    ))
}

#[track_caller]
pub(crate) fn report(line: &str, home: &Path, target: &Path, expected_code: i32) -> Value {
    let (code, out, error) = remote(&format!("{line} --format json"), home, target);
    assert_eq!(code, expected_code, "{out}{error}");
    serde_json::from_str(&out).unwrap()
}

/// Runs `weir remote restore` with these flags, asserts that it fails with exit code 1 and a
/// one-line error, and returns that line.
#[track_caller]
pub(crate) fn refused(flags: &str, home: &Path, target: &Path) -> String {
    let (code, out, error) = remote(&format!("restore {flags}"), home, target);
    assert_eq!((code, &*out, error.lines().count()), (1, "", 1), "{error}");
    error
}

/// Returns the `names` of the element whose `kind` matches, in a list (such as `not_restored`) of
/// the JSON report of `weir remote restore`. Returns null if there is no such element.
pub(crate) fn names(report: &Value, list: &str, kind: &str) -> Value {
    let found = report[list].as_array().unwrap().iter().find(|loss| loss["kind"] == kind);
    found.map_or(Value::Null, |loss| loss["names"].clone())
}

pub(crate) fn end_offset(report: &Value, topic: &str) -> i64 {
    let partitions = report["partitions"].as_array().unwrap();
    partitions.iter().find(|one| one["topic"] == topic).unwrap()["end_offset"].as_i64().unwrap()
}

pub(crate) fn settings(home: &Path, more: &str) -> String {
    format!("{} {SNAPSHOTS} {more}", directory_store(home))
}

/// Starts a broker with the tiered topic `t`.
pub(crate) fn source(more: &str) -> TieredBroker {
    let mut broker = TieredBroker::start(|home| settings(home, more));
    assert_eq!(broker.create("t", TIERED), Ok(()));
    broker
}

/// Restores a new broker from the bucket in `home`, starts it, and returns it with the restore's
/// report. The new broker's expected records are those of `before` below the restored end offset.
pub(crate) fn restored(home: &Path, before: &TieredBroker, more: &str) -> (TieredBroker, Value) {
    let mut result = Value::Null;
    let mut broker = TieredBroker::start(|target| {
        result = report("restore --force", home, target, 0);
        settings(home, more)
    });
    let end = end_offset(&result, "t");
    assert_eq!(broker.offset(LATEST), end);
    broker.written = before.written.iter().filter(|(at, _)| *at < end).cloned().collect();
    (broker, result)
}

/// The files below the bucket in `home` with their content.
pub(crate) fn bucket(home: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let read = |path: PathBuf| Some((path.clone(), std::fs::read(path).ok()?));
    files(&home.join("bucket")).into_iter().filter_map(read).collect()
}

pub(crate) fn file_named(home: &Path, ending: &str) -> PathBuf {
    files(&home.join("bucket")).into_iter().find(|path| path.ends_with(ending)).unwrap()
}

fn snapshots(home: &Path) -> String {
    let is_snapshot = |path: &Path| {
        let is_hidden = path.file_name().unwrap().to_str().unwrap().starts_with('.');
        path.parent().unwrap().ends_with("state") && !is_hidden
    };
    let found = bucket(home).into_iter().filter(|(path, _)| is_snapshot(path));
    found.map(|(_, bytes)| String::from_utf8_lossy(&bytes).into_owned()).collect()
}

#[track_caller]
pub(crate) fn await_snapshot(home: &Path, text: &str) {
    eventually(&format!("a snapshot with {text}"), || snapshots(home).contains(text));
}

pub(crate) fn await_upload(broker: &mut TieredBroker, offset: i64) {
    eventually("the upload", || broker.offset(LATEST_TIERED) >= offset);
}

pub(crate) fn flip_bit(path: &Path, position: impl FnOnce(usize) -> usize) {
    let mut bytes = std::fs::read(path).unwrap();
    let at = position(bytes.len());
    bytes[at] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

fn commit(broker: &mut TieredBroker, group: &str, topic: &str, offset: i64) {
    let partitions = vec![OffsetCommitPartition { committed_offset: offset, ..Default::default() }];
    let topics =
        vec![OffsetCommitTopic { name: topic.to_owned(), partitions, ..Default::default() }];
    let group_id = group.to_owned();
    let request = OffsetCommitRequest { group_id, generation_id: -1, topics, ..Default::default() };
    eventually("the commit", || {
        let response: OffsetCommitResponse = broker.client.call(&request, 7);
        response.topics[0].partitions[0].error_code == 0
    });
}

fn committed(broker: &mut TieredBroker, group: &str) -> Option<i64> {
    let request = OffsetFetchRequest { group_id: group.to_owned(), ..Default::default() };
    let response = eventually("the coordinator has loaded", || {
        Some(broker.client.call::<_, OffsetFetchResponse>(&request, 7))
            .filter(|one| one.error_code == 0)
    });
    response.topics.first()?.partitions[0].committed_offset
}

/// Starts a transaction that does not time out during the test, and writes one record in it.
pub(crate) fn open_transaction(broker: &mut TieredBroker) -> Producer {
    let request = InitProducerIdRequest {
        transactional_id: Some("x".to_owned()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let response = eventually("a producer id", || {
        Some(broker.client.call::<_, InitProducerIdResponse>(&request, 5))
            .filter(|one| one.error_code == 0)
    });
    let producer =
        Producer { id: ProducerId(response.producer_id), epoch: response.producer_epoch };
    let now = runtime::clock::unix_ms();
    let mut builder = BatchBuilder::default();
    builder.begin(now);
    builder.set_producer(producer, 0, true);
    builder.push(now, None, Some(b"in a transaction"), &[]);
    let (error, _) = broker.client.write(12, "x", 0, builder.finish(Compression::None));
    assert_eq!(error, ErrorCode::None);
    producer
}

/// Returns the broker's cluster ID, and the leader epoch of partition 0 of topic `t`.
fn identity(broker: &mut TieredBroker) -> (String, i32) {
    let request = MetadataRequest { topics: None, ..Default::default() };
    let response: MetadataResponse = broker.client.call(&request, 12);
    let topic = response.topics.iter().find(|topic| topic.name.as_deref() == Some("t")).unwrap();
    let epoch = topic.partitions[0].leader_epoch;
    (response.cluster_id.unwrap(), epoch.map_or(-1, |epoch| epoch.0))
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_restore_fences_the_old_running_broker_and_the_restored_broker_takes_over() {
    let mut old = source(&format!("{AUTHORIZER} log.retention.ms=-1"));
    let home = &old.dir.path().to_owned();
    old.write(10);
    let producer = open_transaction(&mut old);
    old.write(10);
    // The transaction commits, but its marker stays in the active segment and is never uploaded.
    assert_eq!(old.client.end(5, "x", producer, true).error_code, 0);
    await_upload(&mut old, 150);
    admin(&old, "topic create local --partitions 2");
    admin(&old, "topic create secret");
    admin(&old, "acl deny User:* all --topic secret");
    admin(&old, "quota set --user etl producer_byte_rate=12345");
    assert_eq!(old.alter_resource((32, "g"), "share.auto.offset.reset=earliest"), Ok(()));
    commit(&mut old, "behind", "t", 42);
    commit(&mut old, "ahead", "t", 202);
    commit(&mut old, "of-local", "local", 7);
    assert_eq!(old.alter_resource((4, ""), "log.segment.bytes=7654321"), Ok(()));
    ["of-local", "7654321"].iter().for_each(|text| await_snapshot(home, text));

    assert!(refused("", home, &home.join("unused")).contains("is still running"));
    let (mut new, result) = restored(home, &old, AUTHORIZER);
    let end = end_offset(&result, "t");
    assert!((151..202).contains(&end), "{result:#}");
    assert_eq!(names(&result, "not_restored", "local_topics"), json!(["local", "secret"]));
    assert_eq!(names(&result, "not_restored", "open_transactions"), json!(["t-0"]));
    assert_eq!(
        names(&result, "changed", "pinned_settings"),
        json!(["local", "secret", "t"].map(|topic| format!("{topic}: retention.ms=-1")))
    );
    // The last offset is the abort marker.
    new.written.retain(|(at, _)| *at < end - 1);
    new.assert_reads_from(0);
    let offsets = ["behind", "ahead", "of-local"].map(|group| committed(&mut new, group));
    // The groups committed after records that the bucket lacks, which may have been their output.
    assert_eq!(offsets, [Some(0); 3]);
    let (before, after) = (identity(&mut old), identity(&mut new));
    assert!(result["source_cluster_id"] == before.0 && result["cluster_id"] == after.0);
    assert!(after.0 != before.0 && after.1 > before.1 && result["leader_epoch"] == after.1);
    assert!(new.client.init(None).unwrap().id > old.client.init(None).unwrap().id);
    let denied = new.client.produce("secret", -1, &crate::common::batch(1, 1)).unwrap();
    assert_eq!(ErrorCode::from_code(denied.0), ErrorCode::TopicAuthorizationFailed);
    assert_eq!(new.client.produce("local", -1, &crate::common::batch(1, 1)), Some((0, 0)));
    assert!(admin(&new, "quota list --format json").contains("12345"));
    assert!(admin(&new, "config describe topic local --all --format json").contains("7654321"));
    assert!(admin(&new, "config describe group g --format json").contains("earliest"));

    // The old broker is fenced, so it changes neither records nor state snapshots in the bucket.
    commit(&mut old, "zombie", "t", 1);
    admin(&old, "topic create zombie");
    old.write(10);
    eventually("the fencing", || old.metric(FENCED) == 1.0);
    new.write(10);
    new.await_eviction();
    new.restart(|_| settings(home, AUTHORIZER));
    new.assert_reads_from(0);
    assert!(!snapshots(home).contains("zombie"));
    let issued = new.client.init(None).unwrap().id;

    // The aborted transaction stays hidden through a second restore.
    commit(&mut new, "behind", "t", 77);
    await_snapshot(home, "\"offset\":77");
    new.process.kill();
    let (mut third, result) = restored(home, &new, AUTHORIZER);
    assert!(result["generation"] == 2 && result["source_cluster_id"] == after.0, "{result:#}");
    assert!(end_offset(&result, "t") > end && identity(&mut third).1 > after.1 + 1);
    let id = third.client.init(None).unwrap().id;
    assert!(
        id > issued && id.0 >= result["first_producer_id"].as_i64().unwrap(),
        "{id}: {result:#}"
    );
    third.assert_reads_from(0);
    let is_whole = end_offset(&result, "t") > new.written.last().unwrap().0;
    let offset = committed(&mut third, "behind");
    assert!(offset == Some(0) || is_whole && offset == Some(77), "{offset:?}: {result:#}");
    report("check --deep", home, home, 0);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn restored_kraft_cluster_omits_deleted_topics_and_can_run_in_kraft_mode_again() {
    const ROLES: &str = "process.roles=broker,controller \
        listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0";
    let mut old = source(ROLES);
    let home = &old.dir.path().to_owned();
    eventually("a leader", || old.list_offset(LATEST).error_code == 0);
    old.write(10);
    admin(&old, "topic delete-records t --partition 0 --offset 25");
    commit(&mut old, "g", "t", 3);
    assert_eq!(old.create("gone", &format!("{TIERED} local.retention.ms=1")), Ok(()));
    eventually("a record", || {
        old.client.produce("gone", -1, &crate::common::batch(1, 1)).unwrap().0 == 0
    });
    let count =
        |ending: &str| bucket(home).iter().filter(|(path, _)| path.ends_with(ending)).count();
    eventually("two heads", || count("head") == 2);
    ["\"gone\"", "\"offset\":3"].iter().for_each(|text| await_snapshot(home, text));
    let snapshot = file_named(home, "state/metadata");
    let outdated = std::fs::read(&snapshot).unwrap();
    admin(&old, "topic delete gone");
    let is_marker = |path: &PathBuf| path.parent().unwrap().ends_with("trash");
    eventually("the marker", || files(&home.join("bucket")).iter().any(is_marker));
    let dry_run = || report("restore --dry-run", home, &home.join("unused"), 0);
    eventually("the new log start offset", || dry_run()["partitions"][0]["start_offset"] == 25);
    let issued = old.client.init(None).unwrap().id;
    old.process.kill();
    std::fs::write(snapshot, outdated).unwrap();

    let (mut new, result) = restored(home, &old, "");
    assert_eq!(names(&result, "not_restored", "deleted_topics"), json!(["gone"]));
    assert!(!admin(&new, "topic list").contains("gone"));
    assert_eq!((new.offset(EARLIEST), committed(&mut new, "g")), (25, Some(25)));
    new.restart(|_| settings(home, ROLES));
    eventually("a leader", || new.list_offset(LATEST).error_code == 0);
    assert!(new.client.init(None).unwrap().id > issued);
    new.write(10);
    new.await_eviction();
    new.assert_reads_from(25);
    commit(&mut new, "g", "t", 99);
    admin(&new, "topic create later");
    ["\"later\"", "\"offset\":99"].iter().for_each(|text| await_snapshot(home, text));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_refused_restore_changes_nothing_and_no_broker_starts_on_an_interrupted_restore() {
    let mut old = source("weir.cluster.id=first");
    let (home, target) = (&old.dir.path().to_owned(), temporary());
    let (target, data) = (target.path(), target.path().join("data"));
    old.write(10);
    await_upload(&mut old, 80);
    await_snapshot(home, "\"t\"");
    old.process.kill();
    let before = bucket(home);
    assert!(refused("", home, home).contains("is not empty"));
    assert!(refused("--source-cluster other", home, target).contains("one of first"));
    assert!(refused("--weir.cluster.id first", home, target).contains("needs a new id"));
    assert!(refused("--skip-topic none", home, target).contains("no such topic"));
    assert_eq!(weir("remote restore").0, 2);
    let (code, text, _) = remote("restore --dry-run", home, target);
    assert!(code == 0 && text.contains("Nothing was changed"), "{text}");
    let head = file_named(home, "head");
    flip_bit(&head, |len| len / 2);
    assert!(refused("", home, target).contains("--skip-topic t"));
    assert_eq!(report("restore --dry-run --skip-topic t", home, target, 0)["topics"], 0);
    flip_bit(&head, |len| len / 2);
    // An empty manifest (`head`) in place of the lost one would orphan the partition's objects.
    std::fs::rename(&head, home.join("head")).unwrap();
    assert!(refused("", home, target).contains("the head of partition t-0 is missing"));
    std::fs::rename(home.join("head"), &head).unwrap();
    assert!(bucket(home) == before && !data.exists());

    // A file at the new cluster's bucket path fails the restore after the old cluster is fenced.
    std::fs::write(home.join("bucket/second"), "").unwrap();
    assert!(refused("--weir.cluster.id second", home, target).contains("run the restore again"));
    assert!(refusal(command(target, &settings(home, "")), &data).contains("has not finished"));
    std::fs::remove_file(home.join("bucket/second")).unwrap();
    assert_eq!(report("restore --weir.cluster.id second", home, target, 0)["generation"], 2);
    assert!(refused("", home, target).contains("is not empty"));
    old.process = command(target, &settings(home, "")).start();
    old.client = old.process.client();
    let end = old.offset(LATEST);
    old.written.retain(|(at, _)| *at < end);
    assert!(end > 80 && identity(&mut old).0 == "second");
    old.assert_reads_from(0);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_broker_that_lost_its_disk_does_not_overwrite_its_old_snapshots_in_the_bucket() {
    const SAME_ID: &str = "weir.cluster.id=fixed";
    let mut old = source(SAME_ID);
    let home = &old.dir.path().to_owned();
    old.write(10);
    await_upload(&mut old, 80);
    await_snapshot(home, "\"t\"");
    old.process.kill();
    let mut empty = TieredBroker::start(|_| settings(home, SAME_ID));
    assert_eq!(empty.create("t", ""), Ok(()));
    commit(&mut empty, "late", "t", 0);
    eventually("the warning", || empty.process.log().contains("run `weir remote restore`"));
    assert!(!snapshots(home).contains("late"));
    let (mut new, _) = restored(home, &old, "");
    assert!(new.written.len() > 80 && committed(&mut new, "late").is_none());
    new.assert_reads_from(0);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn credentials_are_backed_up_only_on_request_and_unchanged_metadata_is_not_uploaded_again() {
    const USER: &str = "weir.initial.scram.users=SCRAM-SHA-256=[name=alice,password=hunter2]";
    let mut old = source(USER);
    let (home, target) = (&old.dir.path().to_owned(), temporary());
    commit(&mut old, "g", "t", 0);
    ["alice", "__consumer_offsets", "\"g\""].iter().for_each(|text| await_snapshot(home, text));
    let before = std::fs::read(file_named(home, "state/metadata")).unwrap();
    for offset in 1..4 {
        commit(&mut old, "g", "t", offset);
        await_snapshot(home, &format!("{{\"partition\":0,\"offset\":{offset}"));
    }
    assert_eq!(std::fs::read(file_named(home, "state/metadata")).unwrap(), before);
    let without = report("restore --dry-run", home, target.path(), 0);
    assert_eq!(names(&without, "not_restored", "scram_credentials"), json!(["alice"]));
    assert_eq!(without["scram_credentials"], 0);
    old.restart(|home| settings(home, "weir.remote.snapshot.scram.credentials=true"));
    await_snapshot(home, "\"omitted_users\":[]");
    let (new, _) = restored(home, &old, "");
    assert!(admin(&new, "user list").contains("alice"));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn remote_check_names_each_corrupt_or_missing_object_and_only_warns_of_orphans() {
    let mut broker = source("");
    let home = &broker.dir.path().to_owned();
    while broker.objects().len() < 5 {
        broker.write(10);
        broker.await_eviction();
    }
    await_snapshot(home, "\"t\"");
    report("check --deep", home, home, 0);
    broker.process.kill();
    let key = |path: &Path| path.strip_prefix(home.join("bucket")).unwrap().display().to_string();
    let found = |flags: &str, code: i32, severity: &str| {
        let result = report(&format!("check {flags}"), home, home, code);
        let findings = result["findings"].as_array().unwrap().iter();
        let chosen = findings.filter(|finding| finding["severity"] == severity);
        Vec::from_iter(chosen.map(|finding| finding["key"].as_str().unwrap().to_owned()))
    };
    let objects: Vec<PathBuf> = broker.objects().into_iter().map(|(_, path)| path).collect();
    let orphan = objects[0].with_file_name(format!("0-1-{:020}-{:016x}.data", 5, 1));
    std::fs::write(&orphan, "left by a failed upload").unwrap();
    assert!(found("--deep", 0, "warning").contains(&key(&orphan)));

    flip_bit(&objects[0], |_| 100);
    assert!(found("", 0, "fault").is_empty());
    assert_eq!(found("--deep", 3, "fault"), [key(&objects[0])]);
    flip_bit(&objects[1], |len| len - 10);
    std::fs::remove_file(&objects[2]).unwrap();
    std::fs::write(&objects[3], "truncated").unwrap();
    let before = bucket(home);
    assert_eq!(found("", 3, "fault"), [1, 2, 3].map(|index| key(&objects[index])));
    let (_, text, _) = remote("check", home, home);
    assert!(text.contains(&format!("FAULT {}: the object is missing", key(&objects[2]))), "{text}");
    let unused = home.join("unused");
    let result = report("restore --dry-run --latest", home, &unused, 0);
    assert_eq!(names(&result, "not_restored", "unreadable_offsets").as_array().unwrap().len(), 2);
    let (code, _, errors) = remote("restore --latest --force", home, &unused);
    assert!(
        code == 1 && errors.contains("cannot get past") && errors.contains("add --yes"),
        "{errors}"
    );
    assert!(bucket(home) == before);

    let head = file_named(home, "head");
    let topic = head.parent().unwrap().parent().unwrap();
    let unknown = topic.with_file_name("AAAAAAAAAAAAAAAAAAAAAQ");
    std::fs::rename(topic, &unknown).unwrap();
    assert!(found("", 3, "warning").contains(&format!("{}/", key(&unknown))));
    let result = report("restore --dry-run --skip-topic t", home, &home.join("unused"), 0);
    let prefixes = names(&result, "not_restored", "unknown_prefixes");
    assert_eq!(prefixes, json!([format!("{}/", key(&unknown))]));
    for name in ["head", "state/metadata", "owner"] {
        flip_bit(&file_named(home, name), |len| len / 2);
        assert!(found("", 3, "fault").contains(&key(&file_named(home, name))), "{name}");
    }
}
