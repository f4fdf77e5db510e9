//! Scenarios in which uploads are interrupted, or in which two writers compete for a head.

use crate::scenarios::replicated::tiered::stage::{
    Stage, TOPIC, batch, is_data, is_head_swap, produce,
};
use model::BrokerId;
use object_store::fake::{FakeStore, Fault, Operation};
use remote_storage::Owner;
use std::time::Duration;

/// The store holds a request for this time, so that the test can act before the response.
const HELD: Fault = Fault::Delay(Duration::from_millis(50));

#[test]
fn a_leader_that_thaws_after_an_election_changes_and_deletes_nothing() {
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
fn a_swap_whose_response_is_lost_adds_its_objects_once() {
    let mut stage = Stage::single();
    for _ in 0..4 {
        let lost = stage.fail_once(Fault::LoseResponse, is_head_swap);
        stage.write_and_upload(4);
        assert!(lost.borrow().is_some());
        // The sweep after the failure must not take the committed objects for orphans.
        stage.pass(250);
    }
    stage.until_evicted(1);
    stage.check_records(0);
    assert_eq!(stage.orphans(), [""; 0]);
}

#[test]
fn a_swap_that_arrives_after_a_sweep_fails() {
    let mut stage = Stage::single();
    stage.write_and_upload(6);
    let (before, late) =
        (stage.head(), stage.fail_once(Fault::LandLate(Duration::from_secs(1)), is_head_swap));
    stage.write(1);
    stage.until("a swap", |_| late.borrow().is_some());
    assert_eq!(stage.orphans().len(), 1);
    // With no further upload, only the sweep's own claim can make the late swap fail.
    stage.run.model().set(TOPIC, "remote.log.copy.disable", "true");
    stage.until_swept();
    assert_eq!(stage.head().entries, before.entries);
    stage.pass(1_200);
    assert_eq!(stage.head().entries, before.entries);
    stage.set("remote.log.copy.disable", "false");
    stage.write_and_upload(6);
    stage.check_records(0);
}

#[test]
fn kills_between_the_upload_and_the_swap_leave_no_gap_and_no_orphan() {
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
fn a_power_failure_frees_no_offset_that_the_bucket_has() {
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
fn of_two_clones_only_the_first_to_claim_uploads_and_evicts() {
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
fn replicas_with_other_records_than_the_bucket_neither_claim_nor_evict() {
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
fn an_unclean_leader_that_reaches_the_store_after_its_successor_does_not_claim() {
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
fn a_cluster_whose_directory_has_a_new_owner_still_reads_but_uploads_nothing() {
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
