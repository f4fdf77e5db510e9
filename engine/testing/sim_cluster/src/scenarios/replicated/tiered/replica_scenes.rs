//! Tiered storage scenarios in which replicas delete uploaded local segments, become leader or
//! follower, or initialize their log from the bucket.

use crate::scenarios::replicated::scenes::producer_of;
use crate::scenarios::replicated::tiered::stage::{Stage, TOPIC, batch, is_data, produce};
use fake_store::{FakeStore, Fault, Operation};
use model::{ErrorCode, Producer, ProducerId};
use runtime::simulated::Link;
use std::time::Duration;

#[test]
fn leaders_whose_segments_roll_at_different_offsets_continue_each_others_uploads() {
    let mut stage = Stage::new(0, 3, FakeStore::new(), &[]);
    for (broker, bytes) in [(2, "1200"), (3, "1900")] {
        stage.run.settings.push(("log.segment.bytes", bytes.to_owned()));
        stage.kill(broker);
        stage.rejoin(broker);
    }
    let mut stage = stage.with_topic(1);
    for broker in [2, 3, 1, 3, 2, 1] {
        stage.write(5);
        stage.elect(broker);
    }
    stage.write_and_upload(1);
    stage.pass(200);
    let starts = [1, 2, 3].map(|broker| stage.local_start(broker));
    assert!(starts.iter().all(|start| *start > 15), "{starts:?}");
    let epochs: Vec<_> = stage.head().entries.iter().map(|entry| entry.name.epoch).collect();
    assert!(epochs.chunk_by(|a, b| a == b).count() > 3, "{epochs:?}");
    stage.check_records(0);
}

#[test]
fn evicting_local_segments_does_not_move_the_log_start_offset_even_after_restarts() {
    let mut stage = Stage::replicated();
    stage.write_and_upload(12);
    (1..=3).for_each(|broker| stage.until_evicted(broker));
    for restarts in [false, true] {
        if restarts {
            for broker in 1..=3 {
                let machine = stage.machine(broker);
                stage.run.world.cut_power(machine);
                stage.kill(broker);
                stage.rejoin(broker);
            }
        }
        for broker in [2, 3, 1] {
            stage.elect(broker);
            stage.check_records(0);
        }
    }
}

#[test]
fn a_wiped_replica_copies_only_what_the_bucket_lacks() {
    let mut stage = Stage::replicated();
    stage.set("local.retention.bytes", "-1");
    stage.write_and_upload(30);
    // The upload hangs, because the leader would read from the bucket to retry a rejected one.
    let hang = Fault::Delay(Duration::from_secs(60));
    stage.set_faults(move |request| is_data(request, Operation::Put).then_some(hang));
    stage.write(3);
    stage.wipe(3);
    stage.store.take_requests();
    stage.rejoin(3);
    // Nothing is evicted here, so the replica still has all that it has copied.
    assert_eq!([1, 3].map(|broker| stage.local_start(broker)), [0, 30]);
    let requests = stage.store.take_requests();
    assert!(requests.iter().filter(|request| is_data(request, Operation::Get)).count() <= 2);
    assert_eq!(stage.metric(3, "weir_remote_bootstraps_total"), 1.0);
    stage.elect(3);
    stage.check_records(0);
}

#[test]
fn a_follower_that_is_behind_the_leaders_local_log_skips_to_the_bucket() {
    let mut stage = Stage::replicated();
    stage.write(4);
    stage.kill(3);
    stage.write_and_upload(12);
    stage.until_evicted(1);
    stage.write_and_upload(1);
    stage.set("local.retention.bytes", "-1");
    stage.rejoin(3);
    assert_eq!(stage.local_start(3), 17);
    stage.elect(3);
    stage.write_and_upload(1);
    stage.check_records(0);
}

/// Both the replica fetcher and the tiered storage maintenance task want to discard a follower's
/// log that ends below the leader's log start offset. The fetcher has a slow link, so its decision
/// arrives before, during or after the follower initializes its log from the bucket.
#[test]
#[ignore = "slow: cargo xtask check --long --parts simulations"]
fn a_follower_behind_the_log_start_offset_starts_from_the_bucket_once() {
    let mut stage = Stage::replicated();
    let (leader, follower) = (stage.machine(1), stage.machine(3));
    let latency = Duration::from_millis(20);
    let slow = Link { delay: (latency, latency), ..Link::default() };
    stage.run.members[2].disk.set_slowness(3);
    for round in 0..48 {
        stage.set("local.retention.bytes", "1");
        stage.write(1);
        stage.kill(3);
        stage.write_and_upload(8);
        stage.until_evicted(1);
        stage.write_and_upload(1);
        let end = stage.head().end.0;
        stage.delete_below(end - 7);
        stage.set("local.retention.bytes", "-1");
        stage.run.world.set_link(leader, follower, slow);
        stage.fail_once(Fault::Delay(Duration::from_micros(80_000 + 500 * round)), |request| {
            is_data(request, Operation::Get)
        });
        stage.rejoin(3);
        stage.heal_store();
        stage.run.world.set_link(leader, follower, Link::default());
        assert_eq!(stage.local_start(3), end, "round {round}");
        assert!(!stage.run.world.has_logged("the replica cannot be recreated"), "round {round}");
        assert_eq!(stage.metric(3, "weir_remote_bootstraps_total"), 1.0);
    }
    stage.elect(3);
    let start = stage.head().end.0 - 7;
    stage.check_records(start);
}

#[test]
fn a_follower_that_started_below_the_log_start_offset_starts_again_once_the_bucket_has_grown() {
    let mut stage = Stage::replicated();
    stage.set("local.retention.bytes", "-1");
    stage.write_and_upload(4);
    stage.wipe(3);
    stage.set_faults(|request| (request.operation != Operation::Get).then_some(Fault::Denied));
    stage.write(12);
    stage.delete_below(8);
    let leader = stage.machine(1);
    stage.separate(3, leader, true);
    stage.start(3);
    stage.until("the first start", |stage| stage.run.world.has_logged("starts from the bucket"));
    assert_eq!(stage.local_start(3), 4);
    stage.heal_store();
    stage.until_uploaded();
    stage.separate(3, leader, false);
    stage.until("a full ISR", |stage| stage.run.is_fully_replicated());
    assert_eq!((stage.local_start(3), stage.metric(3, "weir_remote_bootstraps_total")), (16, 2.0));
    stage.elect(3);
    stage.check_records(8);
}

#[test]
fn unclean_leader_whose_log_ends_before_the_uploaded_records_continues_from_the_bucket() {
    let mut stage = Stage::replicated();
    stage.write(4);
    stage.kill(3);
    stage.write_and_upload(8);
    (1..=2).for_each(|broker| stage.kill(broker));
    // The unclean leader accepts no produce request until it has reached the bucket.
    stage.set_faults(|_| Some(Fault::Unavailable));
    stage.start_as_unclean_leader(3);
    stage.pass(300);
    let mut peer = stage.run.peer_of(3);
    let send = async move |_| peer.produce(9, None, 1, (TOPIC, 0), &batch(0, None)).await;
    assert!(stage.run.run_client(send).unwrap().0.is_retriable());
    stage.heal_store();
    stage.write_and_upload(4);
    assert_eq!(stage.written[12].0, 12);
    stage.check_records(0);
    stage.start(2);
    stage.rejoin(1);
    stage.elect(1);
    stage.check_records(0);
}

/// Compaction changes batches, so only the leader epoch shows that the logs have diverged.
#[test]
fn an_unclean_leader_of_a_compacted_topic_notices_records_of_another_epoch() {
    let mut stage = Stage::replicated();
    stage.elect(3);
    stage.write(2);
    let others = [1, 2].map(|broker| stage.machine(broker));
    others.into_iter().for_each(|other| stage.separate(3, other, true));
    let mut peer = stage.run.peer_of(3);
    stage.run.run_client(async move |_| {
        for _ in 0..6 {
            let response = peer.produce(9, None, 1, (TOPIC, 0), &batch(0, None)).await;
            assert_eq!(response.unwrap().0, ErrorCode::None);
        }
    });
    stage.pass(50);
    stage.kill(3);
    others.into_iter().for_each(|other| stage.separate(3, other, false));
    stage.write_and_upload(4);
    let end = stage.head().end.0;
    (1..=2).for_each(|broker| stage.kill(broker));
    stage.set("cleanup.policy", "compact");
    stage.start_as_unclean_leader(3);
    assert_eq!(stage.offsets(), (0, end));
    assert_eq!(stage.metric(3, "weir_remote_bootstraps_total"), 1.0);
}

impl Stage {
    /// Turns uploads off, and writes 14 records in a transaction.
    fn send_transaction(&mut self) -> Producer {
        self.set("remote.log.copy.disable", "true");
        self.run.run_client(async |mut leaders| {
            let producer = producer_of(&mut leaders, "t").await;
            for sequence in 0..14 {
                let batch = batch(0, Some((producer, sequence, true)));
                leaders.send_batch_in("t", (TOPIC, 0), &batch, 0).await.unwrap();
            }
            producer
        })
    }

    /// Ends that transaction, and lets only 12 of its records be uploaded, in one update of the head.
    fn end_and_upload_partly(&mut self, producer: Producer, commits: bool) {
        let mut uploads = 0;
        self.run.run_client(async move |mut to| to.end("t", producer, commits, 0).await.unwrap());
        self.write(1);
        self.pass(100);
        let end = self.head().end;
        self.set_faults(move |request| {
            uploads += u32::from(is_data(request, Operation::Put));
            (uploads > 4 && is_data(request, Operation::Put)).then_some(Fault::Denied)
        });
        self.set("remote.log.copy.disable", "false");
        self.until("an upload", |stage| stage.head().end > end);
    }
}

#[test]
fn replica_bootstrapped_from_the_bucket_mid_transaction_knows_the_abort_and_producer_state() {
    let mut stage = Stage::replicated();
    let first = batch(u64::MAX, Some((Producer { id: ProducerId(77_000), epoch: 0 }, 0, false)));
    let resent = first.clone();
    stage.run.run_client(async move |mut leaders| produce(&mut leaders, 0, -1, &first).await);
    stage.written.push((0, u64::MAX));
    stage.write_and_upload(2);
    let producer = stage.send_transaction();
    stage.end_and_upload_partly(producer, false);
    // The power fails at later and later moments after the download of the producer snapshot.
    for step in 0..8 {
        stage.wipe(3);
        stage.store.take_requests();
        stage.start(3);
        let (store, machine) = (stage.store.clone(), stage.machine(3));
        let deadline = stage.run.world.now() + Duration::from_secs(20);
        let is_download = |request: &_| is_data(request, Operation::Get);
        stage.run.world.run_until(deadline, |_| store.take_requests().iter().any(is_download));
        stage.run.world.run_for(Duration::from_micros(500 + 1_500 * step));
        stage.run.world.cut_power(machine);
        stage.kill(3);
        stage.rejoin(3);
        assert_eq!(stage.local_start(3), stage.head().end.0);
        stage.elect(3);
        let resent = resent.clone();
        let send = async move |mut leaders| produce(&mut leaders, 0, -1, &resent).await;
        assert_eq!(stage.run.run_client(send), 0, "the batch is a duplicate");
        stage.check_records(0);
        stage.elect(1);
    }
    stage.elect(3);
    stage.heal_store();
    stage.write_and_upload(6);
    stage.until_evicted(3);
    stage.check_records(0);
}

#[test]
fn unclean_leader_takes_the_outcome_of_a_partly_uploaded_transaction_from_the_bucket() {
    for (commits, loses_snapshot) in [(false, false), (true, false), (false, true)] {
        let mut stage = Stage::replicated();
        stage.write_and_upload(3);
        let producer = stage.send_transaction();
        stage.end_and_upload_partly(producer, commits);
        let end = stage.head().end.0;
        stage.written.retain(|(offset, _)| *offset < end);
        stage.written.extend((3..end).filter(|_| commits).map(|offset| (offset, 0)));
        stage.wipe(3);
        if loses_snapshot {
            let leader = stage.machine(1);
            stage.separate(3, leader, true);
            stage.start(3);
            stage.until("a start from the bucket", |stage| stage.local_start(3) == end);
            stage.pass(200);
            stage.kill(3);
            let snapshot = format!("/data/partitions/{}/producers", stage.id);
            stage.run.members[2].disk.lose(snapshot.as_ref());
        }
        (1..=2).for_each(|broker| stage.kill(broker));
        stage.heal_store();
        stage.start_as_unclean_leader(3);
        stage.write_and_upload(6);
        assert_eq!(stage.head().end.0, end + 7);
        stage.until_evicted(3);
        stage.check_records(0);
    }
}

#[test]
fn unclean_leader_with_records_beyond_the_bucket_ends_their_transaction_as_it_was_decided() {
    for commits in [false, true] {
        let mut stage = Stage::replicated();
        let producer = stage.send_transaction();
        let follower = stage.machine(3);
        stage.run.world.kill(follower);
        stage.end_and_upload_partly(producer, commits);
        stage.written = (0..14).filter(|_| commits).map(|offset| (offset, 0)).collect();
        (1..=3).for_each(|broker| stage.kill(broker));
        stage.start_as_unclean_leader(3);
        stage.write(1);
        stage.check_records(0);
    }
}

#[test]
fn records_of_an_open_transaction_are_not_uploaded_and_stay_hidden_after_it_aborts() {
    let mut stage = Stage::replicated();
    stage.write_and_upload(3);
    let producer = stage.run.run_client(async |mut leaders| {
        let producer = producer_of(&mut leaders, "t").await;
        for sequence in 0..6 {
            let batch = batch(0, Some((producer, sequence, true)));
            leaders.send_batch_in("t", (TOPIC, 0), &batch, 0).await.unwrap();
        }
        producer
    });
    stage.pass(150);
    assert_eq!(stage.head().end.0, 3);
    stage.run.run_client(async move |mut leaders| leaders.end("t", producer, false, 0).await);
    stage.write_and_upload(6);
    stage.until_evicted(1);
    stage.check_records(0);
}
