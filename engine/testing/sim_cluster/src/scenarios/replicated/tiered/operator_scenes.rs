//! Scenarios in which an operator turns tiering off, loses a file, or names the wrong store.

use crate::scenarios::replicated::Run;
use crate::scenarios::replicated::tiered::restored::read_all;
use crate::scenarios::replicated::tiered::stage::{Stage, TOPIC, batch, is_data};
use fake_store::{FakeStore, Fault, Operation};
use model::{BatchBuilder, Compression};
use std::time::Duration;

impl Stage {
    fn keys_ending(&self, ending: &str) -> Vec<String> {
        self.store.keys().into_iter().filter(|key| key.ends_with(ending)).collect()
    }

    /// Commits a transaction with one record in each of these partitions.
    fn commit_in(&mut self, partitions: &'static [i32]) {
        self.run.run_client(async move |mut leaders| {
            let producer = loop {
                if let Some(producer) = leaders.init("x").await {
                    break producer;
                }
            };
            let batch = batch(0, Some((producer, 0, true)));
            for partition in partitions {
                leaders.send_batch_in("x", (TOPIC, *partition), &batch, 0).await.unwrap();
            }
            leaders.end("x", producer, true, 0).await.unwrap();
        });
    }

    fn restart_with_prefix(&mut self, broker: i32, prefix: &str) {
        self.run
            .settings
            .push(("weir.remote.storage.url", format!("s3://{}/{prefix}", fake_store::BUCKET)));
        self.rejoin(broker);
    }
}

#[test]
fn disabling_tiering_keeps_the_records_that_only_a_follower_has_locally() {
    let mut stage = Stage::replicated();
    stage.set("local.retention.bytes", "-2");
    stage.write_and_upload(12);
    stage.wipe(2);
    stage.rejoin(2);
    stage.elect(2);
    stage.set("remote.log.delete.on.disable", "true");
    stage.set("remote.storage.enable", "false");
    stage.pass(500);
    assert_eq!((stage.local_start(2), stage.head().start.0), (12, 0));
    stage.check_records(0);
    stage.kill(2);
    stage.rejoin(2);
    stage.until("the deletion", |stage| stage.keys_ending(".data").is_empty());
    stage.elect(2);
    stage.check_records(0);
}

#[test]
fn wiped_broker_with_a_wrong_bucket_prefix_reports_a_mismatch_and_writes_nothing_there() {
    let mut stage = Stage::replicated();
    stage.set("local.retention.bytes", "-2");
    stage.wipe(1);
    stage.restart_with_prefix(1, "wrong");
    stage.elect(1);
    stage.write(9);
    stage.pass(1_500);
    assert_eq!(stage.stalled(1, "mismatch"), 1.0);
    assert!(stage.store.keys().iter().all(|key| !key.starts_with("wrong/")));
    stage.kill(1);
    stage.restart_with_prefix(1, "");
    stage.until_uploaded();
    stage.check_records(0);
}

#[test]
fn cluster_recognizes_the_store_id_whose_creator_loses_its_disk_at_once() {
    let mut stage = Stage::new(0, 3, FakeStore::new(), &[]);
    // Start again from nothing, and delay the store id until all brokers are unfenced.
    (1..=3).for_each(|broker| stage.wipe(broker));
    stage.store.keys().iter().for_each(|key| _ = stage.store.remove(key));
    stage.set_faults(|_| Some(Fault::Denied));
    (1..=3).for_each(|broker| stage.start(broker));
    stage.run.wait("all brokers", Run::all_brokers_active);
    stage.heal_store();
    for _ in 0..100_000 {
        if !stage.keys_ending("/identity").is_empty() {
            break;
        }
        stage.run.world.run_for(Duration::from_micros(50));
    }
    assert_eq!(stage.keys_ending("/identity").len(), 1);
    stage.wipe(1);
    stage.start(1);
    stage.run.wait("all brokers", Run::all_brokers_active);
    let mut stage = stage.with_topic(1);
    stage.write_and_upload(9);
    stage.check_records(0);
}

#[test]
fn records_of_a_lost_remote_object_are_uploaded_again_before_local_eviction() {
    let mut stage = Stage::single();
    stage.set("local.retention.bytes", "-2");
    stage.write_and_upload(9);
    // The checker would report the object that the test removes.
    stage.store.clear_faults();
    let lost = stage.keys_ending(".data").remove(1);
    stage.store.remove(&lost);
    stage.set("local.retention.bytes", "1");
    stage.until("eviction", |stage| stage.local_start(1) >= 8);
    stage.check_records(0);
}

#[test]
fn leader_elections_do_not_restart_the_upload_interval() {
    let interval = [("weir.remote.upload.interval.ms", "1000")];
    let mut stage = Stage::new(0, 3, FakeStore::new(), &interval).with_topic(1);
    stage.run.run_client(async |mut leaders| {
        let (mut builder, now_ms) = (BatchBuilder::default(), runtime::clock::unix_ms());
        builder.begin(now_ms);
        builder.push(now_ms, None, Some(&[0; 8]), &[]);
        leaders.produce(TOPIC, 0, -1, builder.finish(Compression::None)).await.unwrap();
    });
    for broker in [2, 3, 1] {
        assert_eq!(stage.head().end.0, 0);
        stage.pass(300);
        stage.elect(broker);
    }
    stage.pass(200);
    assert_eq!(stage.head().end.0, 1);
}

#[test]
fn first_upload_of_a_compacted_log_becomes_visible_in_one_manifest_update() {
    let mut stage = Stage::single();
    stage.set("remote.storage.enable", "false");
    stage.write(30);
    stage.run.model().set(TOPIC, "min.compaction.lag.ms", "1000000");
    stage.run.model().set(TOPIC, "cleanup.policy", "compact");
    // Another replica may have removed a tombstone within this lag.
    stage.run.model().set(TOPIC, "remote.copy.lag.ms", "9000000000000");
    stage.run.model().set(TOPIC, "remote.copy.lag.bytes", "500");
    stage.set("remote.storage.enable", "true");
    stage.until("the first head", |stage| stage.head().end.0 > 0);
    assert_eq!(stage.head().end.0, 30);
    assert_eq!(
        stage
            .store
            .take_requests()
            .iter()
            .filter(|one| one.operation == Operation::Swap && one.key.ends_with("/head"))
            .count(),
        2
    );
}

#[test]
fn unclean_leader_that_bootstrapped_from_the_bucket_inside_a_transaction_keeps_its_commit() {
    let rare = [("weir.remote.upload.interval.ms", "1000000")];
    let mut stage = Stage::new(0, 3, FakeStore::new(), &rare).with_topic(1);
    stage.write(1);
    stage.run.run_client(async |mut leaders| {
        let producer = loop {
            if let Some(producer) = leaders.init("x").await {
                break producer;
            }
        };
        for sequence in 0..4 {
            let batch = batch(0, Some((producer, sequence, true)));
            leaders.send_batch_in("x", (TOPIC, 0), &batch, 0).await.unwrap();
        }
        leaders.end("x", producer, true, 0).await.unwrap();
    });
    stage.until("an upload", |stage| stage.head().end.0 == 5);
    stage.wipe(2);
    let leader = stage.machine(1);
    stage.separate(2, leader, true);
    stage.start(2);
    stage.until("the start from the bucket", |stage| stage.local_start(2) == 5);
    [3, 1].into_iter().for_each(|broker| stage.kill(broker));
    stage.run.model().elect_uncleanly(stage.id.topic_id, model::BrokerId(2));
    stage.written.extend((1..5).map(|offset| (offset, 0)));
    stage.write(2);
    stage.check_records(0);
}

#[test]
fn small_objects_are_read_in_parallel_with_one_request_each() {
    let large = [("weir.remote.object.bytes", "1048576"), ("weir.remote.cache.bytes", "67108864")];
    let mut stage = Stage::new(0, 1, FakeStore::new(), &large).with_topic(1);
    (0..150).for_each(|_| stage.write_and_upload(1));
    stage.until_evicted(1);
    stage.pass(200);
    stage.set_faults(|_| Some(Fault::Delay(Duration::from_millis(50))));
    stage.store.take_requests();
    let began = stage.run.world.now();
    stage.check_records(0);
    let seconds = stage.run.world.now().since(began) as f64 / 1e9;
    let requests =
        stage.store.take_requests().iter().filter(|one| is_data(one, Operation::Get)).count();
    assert!(
        150.0 / seconds > 160.0 && requests <= 150,
        "{requests} requests in {seconds} simulated seconds"
    );
}

#[test]
fn a_deleted_topic_keeps_its_objects_for_the_retention() {
    let retention = [("weir.remote.deleted.topic.retention.ms", "3000")];
    let mut stage = Stage::new(0, 3, FakeStore::new(), &retention).with_topic(1);
    stage.write_and_upload(6);
    let keys = stage.keys_ending(".data");
    stage.run.model().delete(stage.id.topic_id);
    stage.pass(2_900);
    assert_eq!((stage.keys_ending(".data"), stage.head().is_closed), (keys, false));
    stage.until("the purge", |stage| {
        stage.store.keys().iter().all(|key| !key.ends_with(".data") && !key.contains("/trash/"))
    });
}

#[test]
fn cluster_that_still_has_a_topic_stops_a_cloned_cluster_from_purging_its_objects() {
    let (store, retention) =
        (FakeStore::new(), [("weir.remote.deleted.topic.retention.ms", "8000")]);
    let mut first = Stage::new(0, 1, store.clone(), &retention).with_topic(1);
    // The clone recognizes the store only once the store has the topic.
    first.pass(1_500);
    let mut clone = Stage::new(8, 1, store, &retention).with_topic(1);
    clone.pass(1_500);
    first.write_and_upload(6);
    clone.run.model().delete(clone.id.topic_id);
    let trash = format!("/trash/{}", clone.id.topic_id);
    clone.until("the marker", |clone| !clone.keys_ending(&trash).is_empty());
    first.until("the cancellation", |first| first.keys_ending(&trash).is_empty());
    clone.pass(12_000);
    first.until_evicted(1);
    first.check_records(0);
}

#[test]
fn deleted_records_stay_in_the_bucket_until_the_restore_point_has_passed_the_deletion() {
    let rare = [("weir.remote.upload.interval.ms", "3000")];
    let mut stage = Stage::new(0, 3, FakeStore::new(), &rare).with_topic(2);
    stage.set("local.retention.bytes", "-2");
    // Until partition 1 uploads this commit, the time to which a restore recovers cannot advance.
    stage.commit_in(&[1]);
    stage.set_faults(|request| request.key.ends_with("/1/head").then_some(Fault::Unavailable));
    stage.write(1);
    stage.delete_below(1);
    assert_eq!((stage.head().start.0, stage.head().end.0), (0, 1));
    stage.pass(5_000);
    assert_eq!((stage.offsets().0, stage.head().start.0), (1, 0));
    stage.heal_store();
    stage.until("the deletion", |stage| stage.head().start.0 == 1);
}

#[test]
fn restore_omits_a_transaction_until_all_of_its_partitions_are_uploaded() {
    let restored = |stage: &mut Stage, number| {
        stage.pass(5_000);
        stage.with_restored(number, async |mut peer| {
            [read_all(&mut peer, TOPIC, 0).await, read_all(&mut peer, TOPIC, 1).await]
                .map(|fetches| fetches.iter().map(|got| got.records.len()).sum::<usize>())
        })
    };
    let mut stage = Stage::new(0, 3, FakeStore::new(), &[]).with_topic(2);
    stage.commit_in(&[0, 1]);
    assert_eq!(restored(&mut stage, 0), [1, 1]);
    stage.set_faults(|request| {
        (is_data(request, Operation::Put) && request.key.contains("/1/"))
            .then_some(Fault::Unavailable)
    });
    stage.commit_in(&[0, 1]);
    assert_eq!(restored(&mut stage, 1), [1, 1]);
    stage.heal_store();
    assert_eq!(restored(&mut stage, 2), [2, 2]);
}
