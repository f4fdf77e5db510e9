//! Tiered storage scenarios in which uploads are interrupted, or in which two leaders compete to
//! write a head object (a partition's manifest in the bucket).

use crate::scenarios::replicated::tiered::stage::{
    Stage, TOPIC, batch, is_data, is_head_swap, produce,
};
use fake_store::{FakeStore, Fault, Operation};
use model::BrokerId;
use remote_storage::{ObjectName, Owner};
use std::time::Duration;

/// The store holds a request for this time, so that the test can act before the response.
const HELD: Fault = Fault::Delay(Duration::from_millis(50));

#[test]
fn paused_leader_that_resumes_after_an_election_changes_nothing_in_the_bucket() {
    let mut stage = Stage::replicated();
    stage.write_and_upload(6);
    let held = stage.fail_once(HELD, |request| is_data(request, Operation::Put));
    stage.write(1);
    stage.until("an upload", |_| held.borrow().is_some());
    let (frozen, controller) = (stage.machine(1), stage.run.controller_machine);
    stage.run.world.pause(frozen, Duration::from_secs(4));
    let thaws_at = stage.run.world.now() + Duration::from_secs(4);
    stage.separate(1, controller, true);
    stage.run.wait("an election", |run| run.model().leader_of(TOPIC, 0) == Some(BrokerId(2)));
    stage.write_and_upload(6);
    stage.until_swept();
    let head = stage.head();
    assert!(stage.run.world.now() < thaws_at);
    stage.store.take_requests();
    stage.run.world.run_until(thaws_at + Duration::from_millis(600), |_| false);
    let requests = stage.store.take_requests();
    assert_eq!(requests.iter().filter(|request| is_head_swap(request)).count(), 1);
    assert!(requests.iter().all(|request| request.operation != Operation::Delete));
    assert_eq!((stage.head(), stage.stalled(1, "fenced")), (head, 1.0));
    stage.separate(1, controller, false);
    stage.run.wait_until_stable(Duration::from_millis(50));
    stage.check_records(0);
}

#[test]
fn manifest_update_whose_response_is_lost_adds_its_data_objects_only_once() {
    let mut stage = Stage::single();
    for _ in 0..4 {
        let lost = stage.fail_once(Fault::LoseResponse, is_head_swap);
        stage.write_and_upload(4);
        assert!(lost.borrow().is_some());
        // The orphan cleanup after the lost response must keep the objects that the manifest names.
        stage.pass(250);
    }
    stage.until_evicted(1);
    stage.check_records(0);
    assert_eq!(stage.orphans(), [""; 0]);
}

#[test]
fn delayed_manifest_update_fails_after_a_sweep_which_keeps_the_object_that_continues_the_log() {
    let mut stage = Stage::single();
    stage.write_and_upload(6);
    let (before, late) =
        (stage.head(), stage.fail_once(Fault::LandLate(Duration::from_secs(1)), is_head_swap));
    stage.write(1);
    stage.until("a swap", |_| late.borrow().is_some());
    let continuing = stage.orphans();
    assert_eq!(continuing.len(), 1);
    let directory = continuing[0].rsplit_once('/').unwrap().0;
    let superseded = ObjectName { random: 1, ..before.entries[0].name };
    stage.store.insert(&format!("{directory}/{superseded}"), b"left by a failed upload".to_vec());
    // Stop uploads, so only the orphan cleanup's manifest write can make the delayed update fail.
    stage.run.model().set(TOPIC, "remote.log.copy.disable", "true");
    stage.until("a sweep", |stage| stage.orphans() == continuing);
    assert_eq!(stage.head().entries, before.entries);
    stage.pass(1_200);
    assert_eq!(stage.head().entries, before.entries);
    stage.set("remote.log.copy.disable", "false");
    stage.write_and_upload(6);
    stage.until_swept();
    stage.check_records(0);
}

#[test]
fn kills_between_an_upload_and_its_manifest_update_leave_no_gap_and_no_orphan_object() {
    let mut stage = Stage::single();
    for _ in 0..10 {
        let held = stage.fail_once(HELD, |request| is_data(request, Operation::Put));
        stage.write(1);
        stage.until("an upload", |_| held.borrow().is_some());
        stage.kill(1);
        assert!(stage.orphans().contains(&held.take().unwrap()));
        stage.heal_store();
        stage.rejoin(1);
        stage.write_and_upload(2);
    }
    stage.until_swept();
    stage.until_evicted(1);
    stage.check_records(0);
}

#[test]
fn offsets_uploaded_to_the_bucket_are_not_reused_after_a_power_failure() {
    let mut stage = Stage::single();
    for _ in 0..4 {
        let value = stage.run.shared.next_value();
        let send = async move |mut leaders| produce(&mut leaders, 0, 1, &batch(value, None)).await;
        let offset = stage.run.run_client(send);
        stage.written.push((offset, value));
        stage.until_uploaded();
        let machine = stage.machine(1);
        stage.run.world.cut_power(machine);
        stage.kill(1);
        stage.rejoin(1);
        assert_eq!(stage.offsets().1, offset + 1);
    }
    stage.check_records(0);
}

/// Two simulated clusters have the same ids and epochs, as clones of the same disks would.
#[test]
fn of_two_cloned_clusters_only_the_first_to_write_the_manifest_uploads_and_evicts() {
    let store = FakeStore::new();
    let mut first = Stage::new(0, 1, store.clone(), &[]).with_topic(1);
    let mut clone = Stage::new(8, 1, store, &[]).with_topic(1);
    first.write_and_upload(6);
    let head = first.head();
    clone.run.shared.next_value();
    clone.write(12);
    clone.pass(500);
    assert_eq!((first.head(), first.orphans()), (head, Vec::new()));
    assert_eq!((clone.stalled(1, "fenced"), clone.local_start(1)), (1.0, 0));
    clone.check_records(0);
    first.write_and_upload(6);
    first.until_evicted(1);
    first.check_records(0);
}

#[test]
fn replicas_whose_records_differ_from_the_bucket_neither_write_to_it_nor_evict_segments() {
    let store = FakeStore::new();
    let mut first = Stage::new(0, 1, store.clone(), &[]).with_topic(1);
    first.write_and_upload(6);
    let head = first.head();
    let mut other = Stage::new(8, 3, store, &[]).with_topic(1);
    other.run.shared.next_value();
    // The records differ although their leader epoch is the same.
    other.write(12);
    other.elect(2);
    other.pass(500);
    for broker in 1..=3 {
        assert_eq!((other.stalled(broker, "mismatch"), other.local_start(broker)), (1.0, 0));
    }
    assert_eq!((first.head(), first.orphans()), (head, Vec::new()));
}

#[test]
fn unclean_leader_that_reaches_the_bucket_after_its_successor_is_fenced() {
    let mut stage = Stage::replicated();
    stage.write_and_upload(3);
    let (store, controller) = (stage.store_machine, stage.run.controller_machine);
    stage.separate(2, store, true);
    stage.run.model().elect_uncleanly(stage.id.topic_id, BrokerId(2));
    stage.pass(50);
    stage.separate(2, controller, true);
    stage.run.model().elect_uncleanly(stage.id.topic_id, BrokerId(3));
    stage.write_and_upload(3);
    let head = stage.head();
    stage.separate(2, store, false);
    stage.pass(3_000);
    assert_eq!((stage.head(), stage.stalled(2, "fenced")), (head, 1.0));
}

#[test]
fn cluster_whose_bucket_prefix_is_owned_by_another_cluster_reads_but_uploads_nothing() {
    let mut stage = Stage::single();
    stage.write_and_upload(6);
    stage.until_evicted(1);
    stage.kill(1);
    let key = stage.store.keys().into_iter().find(|key| key.ends_with("/owner")).unwrap();
    let owner = Owner::decode(&stage.store.get(&key).unwrap()).unwrap();
    let successor = Owner { cluster_id: "successor".to_owned(), generation: 1, ..owner };
    stage.store.insert(&key, successor.encode());
    let head = stage.head();
    stage.rejoin(1);
    stage.write(6);
    stage.pass(300);
    assert_eq!((stage.head(), stage.stalled(1, "fenced")), (head, 1.0));
    stage.check_records(0);
}
