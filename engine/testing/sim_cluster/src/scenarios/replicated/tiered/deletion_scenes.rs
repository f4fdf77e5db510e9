//! Scenarios of retention, DeleteRecords and topic deletion in the bucket.

use crate::scenarios::replicated::tiered::stage::{Stage, TOPIC, batch, is_data};
use fake_store::{FakeStore, Fault, Operation};
use std::time::Duration;
use wire::messages::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
};

#[test]
fn retention_on_a_new_leader_counts_records_that_are_both_local_and_remote_once() {
    let mut stage = Stage::replicated();
    stage.set("local.retention.bytes", "-2");
    stage.set("retention.bytes", &(20 * batch(0, None).len()).to_string());
    stage.write_and_upload(18);
    stage.elect(2);
    stage.pass(300);
    assert_eq!((stage.head().start.0, stage.local_start(2)), (0, 0));
    stage.check_records(0);
    stage.write_and_upload(12);
    // The followers may learn the new log start offset only when their fetches expire.
    stage.pass(800);
    let start = stage.head().start.0;
    assert!((8..=10).contains(&start), "20 of 30 records stay, in whole objects: {start}");
    stage.until_swept();
    stage.check_records(start);
}

#[test]
fn a_retention_that_is_raised_while_the_store_is_slow_deletes_nothing() {
    for (setting, unlimited) in [("retention.bytes", "-1"), ("local.retention.bytes", "-2")] {
        // Only the rounds of tiered storage apply retention.
        let interval = [("log.retention.check.interval.ms", "3600000")];
        let mut stage = Stage::new(0, 1, FakeStore::new(), &interval).with_topic(1);
        stage.set("local.retention.bytes", "-2");
        stage.write_and_upload(15);
        // After a failed write of the manifest, each round begins by reading it.
        stage.set_faults(|request| request.key.ends_with("/head").then_some(Fault::Denied));
        stage.write(3);
        stage.pass(2_000);
        stage.set(setting, "1");
        let late = Fault::Delay(Duration::from_millis(80));
        let held = stage.fail_once(late, |request| request.key.ends_with("/head"));
        stage.until("a round", |_| held.borrow().is_some());
        stage.set(setting, unlimited);
        stage.pass(3_000);
        assert_eq!(stage.local_start(1), 0, "{setting}");
        stage.check_records(0);
        stage.set(setting, "1");
        stage.until_evicted(1);
    }
}

#[test]
fn compaction_that_is_turned_off_while_the_store_is_slow_commits_nothing() {
    let mut stage = Stage::single();
    stage.write_and_upload(6);
    stage.until_evicted(1);
    let late = Fault::Delay(Duration::from_millis(80));
    // Each attempt lasts longer, so one of them ends during the step that commits.
    stage.set_faults(move |request| is_data(request, Operation::Get).then_some(late));
    let is_compacted = (0..60).any(|attempt| {
        stage.set("cleanup.policy", "compact");
        stage.pass(attempt * 20);
        stage.set("cleanup.policy", "delete");
        let cleaned_to = stage.head().cleaned_to;
        stage.pass(1_000);
        assert_eq!(stage.head().cleaned_to, cleaned_to);
        cleaned_to.0 > 0
    });
    assert!(is_compacted);
}

#[test]
fn tiering_that_is_enabled_again_while_a_follower_is_slow_deletes_nothing() {
    let mut stage = Stage::replicated();
    stage.write_and_upload(12);
    (1..=3).for_each(|broker| stage.until_evicted(broker));
    let follower = stage.machine(3);
    stage.separate(1, follower, true);
    stage.set("remote.log.delete.on.disable", "true");
    stage.set("remote.storage.enable", "false");
    stage.set("remote.storage.enable", "true");
    stage.separate(1, follower, false);
    stage.pass(3_000);
    stage.check_records(0);
}

#[test]
fn delete_records_inside_a_remote_object_holds_after_a_replica_is_wiped_and_elected() {
    let mut stage = Stage::replicated();
    stage.write_and_upload(15);
    (1..=3).for_each(|broker| stage.until_evicted(broker));
    let entries = stage.head().entries;
    let inside = entries[1..].iter().find(|entry| entry.end.since(entry.base()) > 1).unwrap();
    let start = inside.base().0 + 1;
    // The bucket's manifest keeps the old start offset, which a new replica must not bring back.
    stage.set_faults(|request| (request.operation == Operation::Swap).then_some(Fault::Denied));
    stage.delete_below(start);
    stage.wipe(3);
    stage.rejoin(3);
    stage.kill(1);
    for broker in [2, 3] {
        stage.elect(broker);
        stage.check_records(start);
    }
    assert_eq!(stage.head().start.0, 0);
    stage.heal_store();
    stage.until("the new start", |stage| stage.head().start.0 == start);
    stage.until_swept();
    assert_eq!(stage.head().entries[0], *inside);
    stage.rejoin(1);
    stage.elect(1);
    stage.check_records(start);
}

#[test]
fn a_deposed_leader_removes_nothing_from_the_bucket() {
    let mut stage = Stage::replicated();
    stage.write_and_upload(15);
    (1..=3).for_each(|broker| stage.until_evicted(broker));
    let controller = stage.run.controller_machine;
    stage.separate(1, controller, true);
    stage.pass(1_000);
    // The new leader has not claimed the bucket's manifest, so the old one could still replace it.
    let (head, mut peer) = (stage.head(), stage.run.peer_of(1));
    assert_eq!(head.writer.epoch.0, 0);
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 9 }];
    let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 0 };
    stage
        .run
        .run_client(async move |_| peer.request::<_, DeleteRecordsResponse>(&request, 2).await);
    stage.pass(500);
    assert_eq!(stage.head(), head);
    stage.kill(1);
    stage.check_records(0);
}

#[test]
fn uploads_resume_at_the_log_start_offset_if_it_passed_the_uploaded_end_during_an_outage() {
    let mut stage = Stage::replicated();
    stage.set("retention.bytes", &(9 * batch(0, None).len()).to_string());
    stage.write_and_upload(6);
    let old = stage.data_keys();
    stage.set_faults(|_| Some(Fault::Unavailable));
    stage.write(12);
    stage.delete_below(11);
    stage.pass(300);
    assert_eq!(stage.head().end.0, 6);
    stage.heal_store();
    stage.until_uploaded();
    stage.until_swept();
    assert_eq!((stage.head().start.0, stage.head().entries[0].base().0), (11, 11));
    assert!(old.iter().all(|key| !stage.store.contains(key)));
    stage.until_evicted(1);
    stage.check_records(11);
}

#[test]
fn expired_objects_stay_for_the_delete_delay() {
    let delay = [("weir.remote.delete.delay.ms", "2000")];
    let mut stage = Stage::new(0, 1, FakeStore::new(), &delay).with_topic(1);
    stage.write_and_upload(9);
    let keys = stage.data_keys();
    stage.pass(1_000);
    stage.delete_below(9);
    // The leader's first scan for unreferenced objects happens during this wait.
    stage.pass(1_500);
    assert_eq!((stage.head().entries.len(), stage.data_keys()), (0, keys));
    stage.until_swept();
}

#[test]
fn deleting_a_topic_during_an_upload_removes_only_the_objects_of_its_id() {
    let mut stage = Stage::replicated();
    stage.write_and_upload(6);
    stage.kill(3);
    let late = Fault::Delay(Duration::from_millis(80));
    let held = stage.fail_once(late, |request| is_data(request, Operation::Put));
    stage.write(1);
    stage.until("an upload", |_| held.borrow().is_some());
    let old = stage.id;
    stage.run.model().delete(old.topic_id);
    stage.create_topic(1, 2);
    stage.write_and_upload(9);
    stage.rejoin(3);
    let prefix = format!("/{}/", old.topic_id);
    stage.until("the purge", |stage| stage.data_keys().iter().all(|key| !key.contains(&prefix)));
    stage.pass(400);
    assert_eq!(stage.orphans(), [""; 0]);
    assert!(stage.checker.borrow().partitions[&old].head.is_closed);
    stage.until_evicted(1);
    stage.check_records(0);
}

#[test]
fn a_cluster_that_has_lost_its_metadata_deletes_nothing_from_the_bucket() {
    let store = FakeStore::new();
    let mut stage = Stage::new(0, 1, store.clone(), &[]).with_topic(1);
    stage.write_and_upload(6);
    let (head, keys) = (stage.head(), stage.data_keys());
    // A second cluster on the same bucket has the same cluster id, but does not know the topic.
    Stage::new(8, 1, store, &[]).pass(600);
    assert_eq!((stage.head(), stage.data_keys()), (head, keys));
}

#[test]
fn data_objects_are_not_deleted_as_orphans_when_the_partitions_manifest_is_missing() {
    let mut stage = Stage::single();
    stage.set("local.retention.bytes", "-1");
    stage.write_and_upload(6);
    stage.set("remote.log.copy.disable", "true");
    stage.kill(1);
    let keys = stage.data_keys();
    let head = stage.store.keys().into_iter().find(|key| key.ends_with("/head")).unwrap();
    stage.store.remove(&head);
    stage.rejoin(1);
    stage.pass(500);
    assert_eq!((stage.stalled(1, "mismatch"), stage.data_keys()), (1.0, keys));
}

#[test]
fn disabling_tiering_removes_objects_only_once_the_isr_has_the_new_log_start() {
    let mut stage = Stage::replicated();
    stage.write_and_upload(12);
    (1..=3).for_each(|broker| stage.until_evicted(broker));
    let followers = [2, 3].map(|broker| stage.machine(broker));
    followers.into_iter().for_each(|follower| stage.separate(1, follower, true));
    stage.set("remote.log.delete.on.disable", "true");
    stage.set("remote.storage.enable", "false");
    stage.pass(300);
    assert_eq!(stage.head().start.0, 0);
    followers.into_iter().for_each(|follower| stage.separate(1, follower, false));
    stage.until("the deletion", |stage| stage.data_keys().is_empty());
}
