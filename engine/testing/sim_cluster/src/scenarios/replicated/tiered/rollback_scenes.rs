//! Scenarios in which a cluster's store, or the state of its brokers, has gone back in time.

use crate::clients::leaders::address_of;
use crate::scenarios::replicated::tiered::cluster::STORE;
use crate::scenarios::replicated::tiered::restored::standalone_config;
use crate::scenarios::replicated::tiered::stage::{Stage, batch, produce};
use crate::scenarios::replicated::tiered::standalone::{BROKER, Standalone};
use fake_store::{FakeStore, Fault, Operation};
use restore::{RestoreMode, RestoreOptions, restore};

impl Stage {
    fn is_cluster_paused(&mut self) -> bool {
        self.pass(500);
        self.is_paused((address_of(1), 9092).into())
    }

    fn head_key(&self) -> String {
        self.store.keys().into_iter().find(|key| key.ends_with("/0/head")).unwrap()
    }
}

#[test]
fn older_head_stops_only_its_partition_until_it_is_repaired() {
    bring_back_older_head(false);
}

#[test]
fn older_head_pauses_the_other_brokers_too_if_the_store_has_no_checkpoint() {
    bring_back_older_head(true);
}

fn bring_back_older_head(loses_checkpoint: bool) {
    let mut stage = Stage::new(0, 3, FakeStore::new(), &[]);
    stage.create_topic(2, 1);
    let write_other = async |mut leaders| produce(&mut leaders, 1, -1, &batch(0, None)).await;
    // The other leader claims its head now, so that only the pause prevents its next upload.
    stage.run.run_client(write_other);
    stage.write_and_upload(6);
    let older = stage.store.objects();
    stage.write_and_upload(9);
    stage.until_evicted(1);
    stage.pass(500);
    stage.bring_back(&older, &stage.head_key());
    if loses_checkpoint {
        let key = stage.store.keys().into_iter().find(|key| key.ends_with("/checkpoint")).unwrap();
        stage.store.remove(&key);
    }
    stage.write(3);
    assert!(stage.is_cluster_paused());
    let before = stage.data_keys();
    stage.run.run_client(write_other);
    stage.pass(500);
    let is_paused = [stage.data_keys() == before, stage.stalled(2, "mismatch") > 0.0];
    assert_eq!((is_paused, stage.stalled(1, "mismatch")), ([loses_checkpoint; 2], 1.0));
    assert!(stage.faults().iter().any(|fault| fault.problem.contains("lacks this object")));
    assert!(stage.repair(false).is_empty() && !stage.is_cluster_paused());
    stage.until_uploaded();
    stage.check_records(0);
}

#[test]
fn older_store_pauses_tiering_although_no_record_was_evicted() {
    let mut stage = Stage::replicated();
    stage.set("local.retention.bytes", "-2");
    stage.write_and_upload(6);
    let older = stage.store.objects();
    stage.write_and_upload(6);
    assert!(!stage.is_cluster_paused());
    stage.bring_back(&older, "");
    assert!(stage.is_cluster_paused() && stage.head().end.0 == 6);
    assert!(stage.repair(false).is_empty() && !stage.is_cluster_paused());
    stage.until_uploaded();
}

#[test]
fn skipping_the_offsets_that_an_older_store_lacks_keeps_the_records_before_and_after_them() {
    let mut stage = Stage::single();
    stage.write_and_upload(6);
    let older = stage.store.objects();
    stage.write_and_upload(9);
    stage.pass(500);
    stage.bring_back(&older, "");
    assert!(stage.is_cluster_paused() && !stage.repair(false).is_empty());
    let lost = 6..stage.local_start(1);
    assert!(stage.is_cluster_paused() && stage.repair(true).is_empty());
    stage.write_and_upload(6);
    stage.written.retain(|(offset, _)| !lost.contains(offset));
    stage.check_records(0);
}

#[test]
fn older_volume_replaces_no_snapshot_however_often_its_broker_restarts() {
    let mut site = Standalone::new(0);
    site.create("old");
    site.settle();
    let backup = site.back_up();
    site.create("new");
    site.settle();
    let snapshot = |site: &Standalone| {
        site.cluster.store.objects().into_iter().find(|(key, _)| key.ends_with("/state/metadata"))
    };
    let (before, current) = (snapshot(&site), std::mem::replace(&mut site.dir, backup));
    (0..3).for_each(|_| site.restart());
    assert!(site.cluster.is_paused(BROKER) && snapshot(&site) == before);
    site.dir = current;
    site.restart();
    assert!(!site.cluster.is_paused(BROKER));
    site.check_records("the return to the current volume");
}

#[test]
fn sweep_deletes_nothing_while_its_listing_fails_or_is_cut_short() {
    let mut stage = Stage::single();
    stage.write_and_upload(9);
    let name = remote_storage::ObjectName { random: 1, ..stage.head().entries[0].name };
    stage.kill(1);
    stage.store.insert(&stage.head_key().replace("/head", &format!("/{name}")), vec![0]);
    let before = stage.data_keys();
    stage.start(1);
    for fault in [Fault::CutBody, Fault::Unavailable, Fault::Denied] {
        stage.set_faults(move |request| (request.operation == Operation::List).then_some(fault));
        stage.pass(1_500);
        assert_eq!(stage.data_keys(), before);
    }
    stage.heal_store();
    stage.until_swept();
}

#[test]
fn uploaded_object_costs_at_most_one_request_for_the_checkpoint() {
    let mut stage = Stage::replicated();
    stage.pass(1_500);
    stage.store.take_requests();
    (0..20).for_each(|_| stage.write_and_upload(1));
    let requests = stage.store.take_requests();
    let writes = |ending: &str| {
        requests
            .iter()
            .filter(|one| one.operation != Operation::Get && one.key.ends_with(ending))
            .count()
    };
    assert!((1..=writes(".data")).contains(&writes("/checkpoint")) && writes("/topic") == 0);
}

#[test]
fn objects_in_transit_are_deleted_after_a_start_although_no_topic_uses_the_bucket() {
    let mut stage = Stage::single();
    stage.write_and_upload(1);
    stage.kill(1);
    let home = stage.head_key().split_once('/').unwrap().0.to_owned();
    let keys = [1, 2].map(|broker| remote_storage::Layout::of(&home).transit(broker, 0, (1, 1)));
    keys.iter().for_each(|key| stage.store.insert(key, vec![0]));
    stage.rejoin(1);
    stage.until("the cleanup", |stage| keys.iter().all(|key| !stage.store.contains(key)));
}

#[test]
fn unclean_leader_continues_after_the_objects_that_an_older_or_lost_head_lacks() {
    for is_lost in [false, true] {
        let mut stage = Stage::replicated();
        stage.write_and_upload(3);
        stage.kill(2);
        let older = if is_lost { Default::default() } else { stage.store.objects() };
        stage.write_and_upload(9);
        [3, 1].into_iter().for_each(|broker| stage.kill(broker));
        stage.bring_back(&older, &stage.head_key());
        stage.start_as_unclean_leader(2);
        stage.write_and_upload(12);
        stage.check_records(0);
    }
}

#[test]
fn every_attempt_of_a_restore_names_the_partitions_whose_uploads_are_off() {
    let mut stage = Stage::replicated();
    stage.write_and_upload(3);
    stage.set("remote.log.copy.disable", "true");
    stage.run.run_client(async |mut leaders| while leaders.init("x").await.is_none() {});
    stage.pass(2_500);
    (1..=3).for_each(|broker| stage.kill(broker));
    stage.store.clear_faults();
    for dir in ["/first", "/second"] {
        let options = RestoreOptions { mode: RestoreMode::Force, ..Default::default() };
        let config = standalone_config(STORE, BROKER, dir);
        let report = stage.run.run_client(async move |_| restore(&config, &options).await).unwrap();
        let behind = report.not_restored.iter().find(|loss| loss.kind == "behind_cut");
        assert_eq!(behind.unwrap().names, ["tiered-0"]);
    }
}

#[test]
fn skipping_a_whole_partition_keeps_the_records_that_its_leader_has_locally() {
    let mut stage = Stage::single();
    stage.write_and_upload(6);
    stage.until_evicted(1);
    stage.set("local.retention.bytes", "-2");
    stage.write_and_upload(9);
    stage.pass(500);
    stage.kill(1);
    let local_start = stage.local_start(1);
    stage.bring_back(&Default::default(), stage.head_key().strip_suffix("head").unwrap());
    assert!(!stage.repair(false).is_empty() && stage.repair(true).is_empty());
    stage.rejoin(1);
    stage.set("local.retention.bytes", "1");
    stage.until("eviction", |stage| stage.local_start(1) >= 12);
    stage.written.retain(|(offset, _)| *offset >= local_start);
    stage.check_records(0);
}
