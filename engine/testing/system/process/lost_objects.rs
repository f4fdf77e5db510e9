//! Tests `weir remote check`, `repair` and `restore` on a tiered storage bucket that has lost
//! metadata objects, as opposed to objects with records.

use crate::common::temporary;
use crate::common::transactional::Transactional;
use crate::restore::{
    admin, await_snapshot, await_upload, end_offset, file_named, open_transaction, refused, report,
    restored, source,
};
use crate::tiered_broker::{LATEST, TieredBroker, files};
use std::path::Path;
use testkit::eventually;
use wire::messages::*;

const OFTEN: &str = "weir.remote.upload.interval.ms=50 offsets.topic.num.partitions=1";

fn has_text(home: &Path, name: &str, text: &str) -> bool {
    let found = files(&home.join("bucket")).into_iter().find(|path| path.ends_with(name));
    found.and_then(|path| std::fs::read_to_string(path).ok()).is_some_and(|all| all.contains(text))
}

/// Commits a record and an offset in one transaction, and returns the offset of its marker.
fn transact(broker: &mut TieredBroker) -> i64 {
    let producer = open_transaction(broker);
    let partitions = vec![TxnOffsetCommitPartition { committed_offset: 1, ..Default::default() }];
    let request = TxnOffsetCommitRequest {
        transactional_id: "x".to_owned(),
        group_id: "g".to_owned(),
        producer_id: producer.id.0,
        producer_epoch: producer.epoch,
        topics: vec![TxnOffsetCommitTopic {
            name: "t".to_owned(),
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    };
    let find = FindCoordinatorRequest { key: "g".to_owned(), ..Default::default() };
    eventually("the commit", || {
        let _: FindCoordinatorResponse = broker.client.call(&find, 2);
        let response: TxnOffsetCommitResponse = broker.client.call(&request, 5);
        response.topics[0].partitions[0].error_code == 0
    });
    let marker = broker.offset(LATEST);
    assert_eq!(broker.client.end(5, "x", producer, true).error_code, 0);
    await_upload(broker, marker);
    marker
}

fn await_cut(home: &Path) {
    let dry_run = || report("restore --dry-run", home, &home.join("unused"), 0);
    eventually("the cut", || dry_run()["partitions"][0]["offsets_after_cut"] == 0);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn remote_check_reports_each_metadata_object_that_is_missing_from_the_bucket() {
    let mut broker = source(OFTEN);
    let (home, target) = (&broker.dir.path().to_owned(), temporary());
    let marker = transact(&mut broker);
    await_snapshot(home, "\"offset\":1");
    eventually("the progress", || has_text(home, "cut/broker-1", "\"has_history\":true"));
    await_cut(home);
    broker.process.kill();
    report("check", home, home, 0);
    let (time, head) = (file_named(home, "cut/time"), file_named(home, "head"));
    let is_history = |path: &&std::path::PathBuf| path.to_str().unwrap().contains("cut/offsets-");
    let history = files(&home.join("bucket")).iter().find(is_history).unwrap().clone();
    let partition = head.parent().unwrap();
    for (path, remedy) in [
        (&*history, "--latest"),
        (&time, "--latest"),
        (time.parent().unwrap(), "--latest"),
        (&time.with_file_name("broker-1"), "--latest"),
        (&file_named(home, "owner"), "recover an earlier version"),
        (&file_named(home, "identity"), ""),
        (partition, "weir remote repair"),
    ] {
        std::fs::rename(path, home.join("away")).unwrap();
        report("check", home, home, 3);
        assert!(remedy.is_empty() || refused("", home, target.path()).contains(remedy), "{path:?}");
        std::fs::rename(home.join("away"), path).unwrap();
    }
    std::fs::remove_dir_all(partition).unwrap();
    assert_eq!(report("repair --execute", home, home, 3)["steps"][0]["refused"], true);
    report("repair --execute --skip-lost", home, home, 0);
    assert_eq!(end_offset(&report("restore --force", home, target.path(), 0), "t"), marker + 1);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_rebuilt_partition_manifest_keeps_its_start_offset_and_its_restored_end_offset() {
    let mut old = source(&format!("{OFTEN} weir.remote.delete.delay.ms=600000"));
    let (home, unused) = (&old.dir.path().to_owned(), temporary());
    let dry_run = || report("restore --dry-run", home, unused.path(), 0);
    old.write(10);
    await_upload(&mut old, 99);
    admin(&old, "topic delete-records t --partition 0 --offset 25");
    eventually("the start", || dry_run()["partitions"][0]["start_offset"] == 25);
    transact(&mut old);
    await_cut(home);
    // The current restore point is put back later, so the restore drops the next transactions.
    old.process.kill();
    let cut = Vec::from_iter(
        files(&home.join("bucket"))
            .into_iter()
            .filter(|path| path.parent().unwrap().ends_with("cut")),
    );
    let cut = Vec::from_iter(cut.into_iter().map(|path| (std::fs::read(&path).unwrap(), path)));
    old.restart(|home| {
        crate::restore::settings(home, &format!("{OFTEN} weir.remote.delete.delay.ms=600000"))
    });
    let last = [transact(&mut old), transact(&mut old)][1];
    old.process.kill();
    cut.iter().for_each(|(bytes, path)| std::fs::write(path, bytes).unwrap());
    let head = file_named(home, "head");
    let before_restore = std::fs::read(&head).unwrap();
    let (mut new, result) = restored(home, &old, "weir.remote.delete.delay.ms=600000");
    let end = end_offset(&result, "t");
    assert!(end < last, "{result:#}");
    new.process.kill();
    // The manifest from before the restore still lists the dropped objects.
    for older in [None, Some(before_restore)] {
        std::fs::remove_file(&head).unwrap();
        older.inspect(|bytes| std::fs::write(&head, bytes).unwrap());
        report("repair --execute", home, home, 0);
        let result = dry_run();
        assert!(
            result["partitions"][0]["start_offset"] == 25 && end_offset(&result, "t") == end,
            "{result:#}"
        );
        assert_eq!(result["partitions"][0]["offsets_after_cut"], 0);
    }
}
