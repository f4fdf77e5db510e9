//! Tests of an operator's mistakes with the object store of a standalone broker, and of the
//! commands that repair them.

use crate::common::temporary;
use crate::restore::{
    admin, await_snapshot, await_upload, bucket, end_offset, file_named, flip_bit, names, remote,
    report, settings, source, weir,
};
use crate::tiered_broker::{
    EARLIEST_LOCAL, LATEST, TIERED, TieredBroker, command, fake_store, files,
};
use fake_store::{FakeThread, Fault, Operation};
use serde_json::json;
use std::path::{Path, PathBuf};
use testkit::eventually;

const MISMATCH: &str = "weir_remote_partitions_stalled{reason=\"mismatch\"}";
const PAUSED: &str = "Tiered storage is paused";

/// Starts a broker and writes until the object store has at least four data objects, whose records
/// are evicted from the local disk. Returns the broker and its directory.
fn evicted(more: &str) -> (TieredBroker, PathBuf) {
    let mut broker = source(more);
    while broker.objects().len() < 4 {
        broker.write(10);
        broker.await_eviction();
    }
    let home = broker.dir.path().to_owned();
    await_snapshot(&home, "\"t\"");
    (broker, home)
}

fn remove_local(home: &Path, name: &str) {
    let found = files(&home.join("data")).into_iter().find(|path| path.ends_with(name));
    std::fs::remove_file(found.unwrap()).unwrap();
}

fn continues(broker: &mut TieredBroker) {
    broker.write(10);
    broker.await_eviction();
    broker.assert_reads_from(0);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn wrong_or_missing_object_store_location_pauses_tiering_with_one_warning() {
    let (mut broker, home) = evicted("");
    std::fs::create_dir(home.join("empty")).unwrap();
    for location in ["empty", "unmounted"] {
        let local_start = broker.offset(EARLIEST_LOCAL);
        broker.restart(|home| settings(home, "").replace("/bucket", &format!("/{location}")));
        broker.write(10);
        eventually("the stall", || broker.metric(MISMATCH) == 1.0);
        assert!(
            broker.offset(EARLIEST_LOCAL) <= local_start + 30
                && files(&home.join(location)).is_empty()
        );
        eventually("the message", || broker.process.log().contains(PAUSED));
        let log = broker.process.log();
        let warnings = Vec::from_iter(
            log.lines().filter(|line| line.contains("WARN") && line.contains("remote")),
        );
        assert!(warnings.len() == 1 && warnings[0].contains(PAUSED), "{log}");
    }
    broker.restart(|home| settings(home, ""));
    continues(&mut broker);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn emptied_object_store_is_used_again_only_after_the_repair_command_from_the_log() {
    let mut broker = source("");
    let home = &broker.dir.path().to_owned();
    await_snapshot(home, "\"t\"");
    std::fs::rename(home.join("bucket"), home.join("lost")).unwrap();
    broker.restart(|home| settings(home, ""));
    broker.write(10);
    eventually("the message", || broker.process.log().contains(PAUSED));
    let log = broker.process.log();
    let repair = log.split("`weir remote ").nth(1).unwrap().split('`').next().unwrap();
    assert!(remote(repair, home, home).0 == 3 && !home.join("bucket").exists());
    assert_eq!(remote(&format!("{repair} --execute"), home, home).0, 0);
    continues(&mut broker);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_bucket_without_its_id_object_and_a_log_dir_without_tiering_state_lose_no_record() {
    let (mut broker, home) = evicted("");
    for has_identity in [true, false] {
        broker.process.kill();
        ["remote", "remote-store"].iter().for_each(|name| remove_local(&home, name));
        if !has_identity {
            let identity = file_named(&home, "identity");
            std::fs::remove_dir_all(identity.with_file_name("cut")).unwrap();
            std::fs::remove_file(identity).unwrap();
        }
        broker.restart(|home| settings(home, ""));
        continues(&mut broker);
        eventually("the message", || broker.process.log().contains("`remote` is missing"));
    }
}

/// Stops the broker, copies its log directory to a new temporary directory, and starts the broker
/// again. Returns the directory with the copy.
fn copy_of(broker: &mut TieredBroker, more: &str) -> runtime::fs::TemporaryDir {
    let (home, copy) = (broker.dir.path().to_owned(), temporary());
    broker.process.stop();
    let copied =
        testkit::Command::new("cp").arg("-a").arg(home.join("data")).arg(copy.path()).status();
    assert!(copied.unwrap().success());
    broker.restart(|home| settings(home, more));
    copy
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn fenced_broker_on_a_cloned_log_dir_marks_no_topic_as_deleted_in_the_bucket() {
    const AT_ONCE: &str = "weir.remote.deleted.topic.retention.ms=0";
    let (mut broker, home) = evicted(AT_ONCE);
    let copy = copy_of(&mut broker, AT_ONCE);
    continues(&mut broker);
    let clone = command(copy.path(), &settings(&home, AT_ONCE)).start();
    eventually("the fencing", || clone.log().contains("cloned log directory"));
    assert_eq!(weir(&format!("topic delete t -b {}", clone.address)).0, 0);
    continues(&mut broker);
    assert!(
        !home.join("bucket").read_dir().unwrap().any(|one| one
            .unwrap()
            .path()
            .join("trash")
            .exists())
    );
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_clone_with_shorter_retention_deletes_no_remote_object_of_the_idle_original_broker() {
    let (mut broker, home) = evicted("");
    let copy = copy_of(&mut broker, "remote.log.manager.task.interval.ms=500");
    broker.assert_reads_from(0);
    let clone = command(copy.path(), &settings(&home, "log.retention.ms=1")).start();
    eventually("the fencing", || clone.log().contains("cloned log directory"));
    eventually("the warning", || {
        broker.process.log().contains("Another process uses the object store")
    });
    continues(&mut broker);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn unmounted_store_volume_gets_no_objects_and_metadata_backup_resumes_on_remount() {
    let (mut broker, home) = evicted("");
    let (volume, away) = (home.join("bucket"), home.join("away"));
    std::fs::rename(&volume, &away).unwrap();
    std::fs::create_dir(&volume).unwrap();
    admin(&broker, "topic create meanwhile");
    broker.write(10);
    eventually("the message", || broker.process.log().contains(PAUSED));
    eventually("the stall", || broker.metric(MISMATCH) == 1.0);
    let log = broker.process.log();
    assert_eq!(files(&volume), [] as [PathBuf; 0], "{log}");
    assert!(!log.contains("discard"), "{log}");
    std::fs::remove_dir_all(&volume).unwrap();
    std::fs::rename(&away, &volume).unwrap();
    await_snapshot(&home, "meanwhile");
    continues(&mut broker);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn restore_rehearsal_recovers_a_deleted_topic_without_changing_the_bucket() {
    let (mut old, home) = evicted("weir.remote.upload.interval.ms=100");
    let last = old.offset(LATEST) - 1;
    await_upload(&mut old, last);
    admin(&old, "topic delete t");
    let dry_run = || report("restore --dry-run", &home, &home.join("unused"), 0);
    eventually("the marker", || {
        names(&dry_run(), "not_restored", "restorable_topics") != json!(null)
    });
    old.process.kill();
    let before = bucket(&home);
    let mut new = TieredBroker::start(|target| {
        let result = report("restore --rehearse --undelete-topic t", &home, target, 0);
        assert!(result["rehearsal"] == true && end_offset(&result, "t") == last + 1, "{result:#}");
        settings(&home, "weir.remote.deleted.topic.retention.ms=0")
    });
    new.written = old.written.clone();
    continues(&mut new);
    admin(&new, "topic delete t");
    eventually("the purge", || new.process.log().contains("Removed the objects"));
    assert!(bucket(&home) == before);
    old.restart(|home| settings(home, ""));
    assert_eq!(old.create("t", TIERED), Ok(()));
    old.written.clear();
    continues(&mut old);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn remote_repair_rebuilds_a_lost_manifest_and_skips_lost_offsets_only_on_request() {
    let (mut broker, home) = evicted("");
    let repair =
        |flags: &str, code| report(&format!("repair {flags}"), &home, &home, code)["steps"].clone();
    assert_eq!(repair("--deep", 0), json!([]));
    std::fs::remove_file(file_named(&home, "head")).unwrap();
    broker.restart(|home| settings(home, ""));
    eventually("the stall", || broker.metric(MISMATCH) == 1.0);
    assert_eq!(repair("", 3)[0]["kind"], "rebuild_head");
    repair("--execute", 0);
    continues(&mut broker);

    let objects = broker.objects();
    let (lost, corrupt) = (objects[1].0..objects[2].0, objects[2].0);
    std::fs::remove_file(&objects[1].1).unwrap();
    flip_bit(&objects[2].1, |_| 100);
    broker.restart(|home| settings(home, ""));
    assert_eq!(repair("--execute", 3)[0]["refused"], true);
    assert_eq!(repair("--execute --skip-lost --deep --topic t", 0).as_array().unwrap().len(), 2);
    report("check --deep", &home, &home, 0);
    // Each chunk of an object holds one batch, so only the corrupt object's first batch is lost.
    broker.written.retain(|(at, _)| !lost.contains(at) && !(corrupt..corrupt + 10).contains(at));
    let read = admin(&broker, "consume t --from-beginning");
    assert!(read.lines().map(str::as_bytes).eq(broker.written.iter().map(|(_, value)| &value[..])));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn remote_repair_plans_again_after_a_conflict_and_gives_up_on_endless_conflicts() {
    let fake = FakeThread::start();
    let mut broker = TieredBroker::start(|_| fake_store(&fake));
    assert_eq!(broker.create("t", TIERED), Ok(()));
    broker.write(20);
    broker.await_eviction();
    broker.process.kill();
    let flags = fake.settings("tests").into_iter().map(|(key, value)| format!("--{key}={value}"));
    let line = format!("remote repair --execute {}", Vec::from_iter(flags).join(" "));
    for (mut conflicts, expected) in [(2, 0), (u32::MAX, 1)] {
        fake.with(move |store| {
            let head = store.keys().into_iter().find(|key| key.ends_with("/0/head")).unwrap();
            store.remove(&head);
            store.set_faults(move |request| {
                (request.operation == Operation::Swap && request.key == head && conflicts > 0).then(
                    || {
                        conflicts -= 1;
                        Fault::Error(412, "PreconditionFailed")
                    },
                )
            });
        });
        let (code, out, error) = weir(&line);
        assert_eq!(code, expected, "{out}{error}");
        assert_eq!(error.contains("run the repair again"), expected == 1, "{error}");
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn log_truncated_by_repair_continues_at_the_end_offset_of_its_uploaded_records() {
    let mut broker = source("weir.remote.upload.interval.ms=100");
    let home = &broker.dir.path().to_owned();
    assert_eq!(broker.alter("local.retention.bytes=-2"), Ok(()));
    broker.write(10);
    await_upload(&mut broker, 99);
    broker.process.stop();
    let is_segment = |path: &PathBuf| path.ends_with(format!("{:020}.log", 30));
    flip_bit(&files(&home.join("data")).into_iter().find(is_segment).unwrap(), |_| 3000);
    let (code, out, error) = weir(&format!("repair {}/data --truncate", home.display()));
    assert_eq!(code, 0, "{out}{error}");
    broker.restart(|home| settings(home, ""));
    eventually("a leader", || broker.list_offset(LATEST).error_code == 0);
    assert_eq!(broker.offset(LATEST), 100);
    broker.write(10);
    await_upload(&mut broker, 150);
    broker.assert_reads_from(0);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn records_that_a_repair_has_removed_are_served_from_the_bucket() {
    for (lost, flag) in [(0, "--execute"), (30, "--execute"), (90, "--execute"), (0, "--truncate")]
    {
        let mut broker = source("weir.remote.upload.interval.ms=100");
        let home = &broker.dir.path().to_owned();
        assert_eq!(broker.alter("local.retention.bytes=-2"), Ok(()));
        broker.write(10);
        await_upload(&mut broker, 99);
        broker.process.stop();
        let is_segment = |path: &PathBuf| path.ends_with(format!("{lost:020}.log"));
        std::fs::remove_file(files(&home.join("data")).into_iter().find(is_segment).unwrap())
            .unwrap();
        let (code, out, error) = weir(&format!("repair {}/data {flag}", home.display()));
        assert_eq!(code, 0, "{out}{error}");
        broker.restart(|home| settings(home, ""));
        eventually("a leader", || broker.list_offset(LATEST).error_code == 0);
        broker.assert_reads_from(0);
        broker.write(10);
        await_upload(&mut broker, 150);
        broker.assert_reads_from(0);
    }
}
