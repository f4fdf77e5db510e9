//! Scripted scenarios on complete brokers, for situations that random seeds rarely reach.

use super::*;
use crate::clients::leaders::{GROUP_KEY, TRANSACTION_KEY};
use crate::clients::peer::{Peer, batch_of, one_record};
use model::{ErrorCode, LeaderEpoch, Producer, TopicId, TopicRef};
use wire::header::read_response_header;
use wire::messages::*;
use wire::{ApiKey, fetch, produce};

/// A topic whose partition `n` is initially led by broker `n + 1`.
pub(super) const WIDE: &str = TOPICS[0].0;

/// Starts three brokers without random faults.
pub(super) fn calm() -> Run {
    calmed(Run::new(0, false))
}

pub(super) fn calmed(mut run: Run) -> Run {
    run.shared.phase.set(Phase::Ending);
    run.set_up();
    run.wait_until_stable(Duration::from_millis(200));
    run
}

impl Run {
    pub(super) fn model(&self) -> std::cell::RefMut<'_, Controller> {
        let Controllers::Model(node) = &self.controllers else {
            panic!("this run has no controller model")
        };
        node.controller.borrow_mut()
    }

    pub(super) fn peer_of(&self, broker: i32) -> Peer {
        Peer::at(&self.shared, (address_of(broker), 9092).into())
    }

    /// Runs a client to completion, and calls `meanwhile` after starting it.
    pub(super) fn run_client_while<T: 'static>(
        &mut self,
        client: impl AsyncFnOnce(Leaders) -> T + 'static,
        meanwhile: impl FnOnce(&mut Self),
    ) -> T {
        let (shared, found) = (Rc::clone(&self.shared), Rc::new(Cell::new(None)));
        let into = Rc::clone(&found);
        let visit = async move || into.set(Some(client(Leaders::new(&shared)).await));
        self.world.start(self.client, visit);
        meanwhile(self);
        self.wait("a client", |run| !run.world.is_running(run.client));
        found.take().expect("the client has finished")
    }

    pub(super) fn run_client<T: 'static>(
        &mut self,
        client: impl AsyncFnOnce(Leaders) -> T + 'static,
    ) -> T {
        self.run_client_while(client, |_| ())
    }

    /// Cuts the power of broker 1, applies `change` to its disk and restarts it. Returns whether it
    /// registers with its previous broker epoch, which claims that it lost no records.
    pub(super) fn has_all_after_a_crash(&mut self, change: impl FnOnce(&Disk)) -> bool {
        let epoch = |run: &Self| run.model().cluster.brokers[&BrokerId(1)].epoch;
        let before = epoch(self);
        self.world.cut_power(self.members[0].machine);
        change(&self.members[0].disk);
        self.start(1);
        self.wait("a registration", |run| epoch(run) != before);
        self.model().previous_epoch == before
    }

    /// Shuts a broker down cleanly, applies `change` to its disk, restarts it and waits until it is
    /// in sync.
    pub(super) fn restart_with(&mut self, broker: i32, change: impl FnOnce(&Disk)) {
        let member = &self.members[broker as usize - 1];
        let (machine, disk) = (member.machine, member.disk.clone());
        member.stop.set(true);
        self.wait("a stop", |run| !run.world.is_running(machine));
        change(&disk);
        self.start(broker);
        self.wait_until_stable(Duration::from_millis(600));
    }
}

#[test]
fn corrupt_batch_is_repaired_and_readable_from_every_leader() {
    let mut run = calm();
    run.run_client(async |mut leaders| {
        for value in 0..500 {
            leaders.produce(WIDE, 0, -1, &one_record(value)).await.unwrap();
        }
    });
    let (before, began) = (run.read_all(), run.world.now());
    run.restart_with(1, |disk| {
        let mut files = disk.files();
        files.retain(|(path, _)| path.extension().is_some_and(|end| end == "log"));
        let (longest, _) = files.iter().max_by_key(|(_, bytes)| *bytes).unwrap();
        disk.flip_bit(longest, 3 * one_record(0).len() as u64 - 3, 0);
    });
    assert!(run.world.now() < began + Duration::from_secs(5), "the replica is repaired in place");
    for _ in 0..run.brokers {
        run.elect_others();
        run.wait_until_stable(Duration::from_millis(100));
        assert_eq!(run.read_all(), before);
    }
}

#[test]
fn corrupt_leader_exposes_no_aborted_record_and_recovers_after_repair() {
    // This topic has `min.insync.replicas=1`, so no other replica is eligible to lead.
    const TOPIC: &str = TOPICS[1].0;
    let mut run = calm();
    run.run_client(async |mut leaders| {
        let producer = producer_of(&mut leaders, "t").await;
        assert!(leaders.send_in("t", producer, 0, (TOPIC, 0), 0).await.1);
        leaders.produce(TOPIC, 0, -1, &one_record(u64::MAX)).await.unwrap();
        leaders.end("t", producer, false, 0).await.unwrap();
    });
    run.wait_until_stable(Duration::from_millis(600));
    let before = run.read_all();
    assert_eq!(before[&name_of(TOPIC, 0)], [(1, u64::MAX)]);
    run.world.kill(run.members[1].machine);
    run.world.run_for(Duration::from_secs(1));
    // In the second round, the broker starts from a producer snapshot that also records which
    // producer state is unknown because of the corrupt batch.
    for is_first in [true, false] {
        let Member { machine, disk, stop, .. } = &run.members[0];
        let (machine, disk) = (*machine, disk.clone());
        stop.set(true);
        run.wait("a stop", |run| !run.world.is_running(machine));
        let id = *run.model().cluster.topics.iter().find(|(_, one)| one.name == TOPIC).unwrap().0;
        let dir = Path::new("/data/partitions").join(format!("{id}-0"));
        if is_first {
            disk.lose(&dir.join("producers"));
            disk.flip_bit(
                &dir.join(format!("{:020}.log", 0)),
                2 * one_record(0).len() as u64 - 3,
                0,
            );
        }
        run.start(1);
        run.world.run_for(Duration::from_secs(12));
        let mut peer = run.peer_of(1);
        let got = run.run_client(async move |_| {
            loop {
                let got = peer.fetch(TOPIC, &[(0, 0)], true, 1).await.unwrap();
                if got[0].error != ErrorCode::NotLeaderOrFollower {
                    break got;
                }
                timer::sleep(Duration::from_millis(200)).await;
            }
        });
        assert_eq!((got[0].error, &got[0].records[..]), (ErrorCode::KafkaStorageError, &[][..]));
    }
    run.start(2);
    let mut peer = run.peer_of(1);
    let got = run.run_client(async move |_| {
        loop {
            match peer.fetch(TOPIC, &[(0, 0)], true, 1 << 20).await.unwrap().remove(0) {
                got if got.error == ErrorCode::None => break got,
                _ => timer::sleep(Duration::from_millis(200)).await,
            }
        }
    });
    assert_eq!(got.records, before[&name_of(TOPIC, 0)]);
}

pub(super) async fn producer_of(leaders: &mut Leaders, id: &str) -> Producer {
    loop {
        if let Some(producer) = leaders.init(id).await {
            return producer;
        }
    }
}

#[test]
fn leader_change_during_transaction_verification_returns_retriable_errors() {
    const VERSION: i16 = 12;
    let mut run = calm();
    let (producer, at) = run.run_client(async |mut leaders| {
        let producer = producer_of(&mut leaders, "t").await;
        (producer, leaders.coordinator_of(TRANSACTION_KEY, "t").await.unwrap().address().ip())
    });
    let coordinator = (1..=3).find(|id| address_of(*id) == at).unwrap();
    let (away, target) = (run.members[coordinator as usize - 1].machine, coordinator % 3 + 1);
    let mut peer = run.peer_of(target);
    run.world.pause(away, Duration::from_millis(100));
    let to_all = async move |_| {
        let batch = batch_of(&1u64.to_be_bytes(), Some((producer, 0, true)));
        let (topic, parts) = (TopicRef::Name(WIDE), (0..3).map(|index| (index, &batch[..])));
        let body = |out: &mut Vec<u8>| {
            produce::put_transactional_request(out, VERSION, "t", 1000, topic, parts);
        };
        let frame = peer.exchange(ApiKey::Produce, VERSION, body).await.unwrap();
        let (_, body) = read_response_header(&frame, ApiKey::Produce, VERSION).unwrap();
        let mut errors = Vec::new();
        produce::read_response(body, VERSION, |_, _, error, _| errors.push(error)).unwrap();
        errors
    };
    let errors = run.run_client_while(to_all, |run| {
        run.world.run_for(Duration::from_millis(20));
        run.elect_others();
    });
    assert!(errors.iter().copied().all(ErrorCode::is_retriable), "{errors:?}");
}

/// Sends a commit marker for partition 0, as a coordinator on another broker would.
pub(super) async fn commit_by_hand(
    leaders: &mut Leaders,
    producer: Producer,
    coordinator_epoch: i32,
    transaction_version: i8,
) -> ErrorCode {
    let marker = WritableTxnMarker {
        decided_ms: -1,
        producer_id: producer.id.0,
        producer_epoch: producer.epoch,
        transaction_result: true,
        topics: vec![WritableTxnMarkerTopic { name: WIDE.to_owned(), partition_indexes: vec![0] }],
        coordinator_epoch,
        transaction_version,
    };
    let request = WriteTxnMarkersRequest { markers: vec![marker] };
    let leader = leaders.of(WIDE, 0).await.unwrap();
    let response: WriteTxnMarkersResponse = leader.request(&request, 2).await.unwrap();
    ErrorCode::from_code(response.markers[0].topics[0].partitions[0].error_code)
}

#[test]
fn late_duplicate_commit_marker_does_not_end_the_producers_next_transaction() {
    let mut run = calm();
    let committed = run.run_client(async |mut leaders| {
        let first = producer_of(&mut leaders, "t").await;
        let (committed, _) = leaders.send_in("t", first, 0, (WIDE, 0), 0).await;
        let next = leaders.end("t", first, true, 0).await.unwrap();
        for (sequence, expected) in [(0, ErrorCode::None), (1, ErrorCode::InvalidProducerEpoch)] {
            assert_eq!(commit_by_hand(&mut leaders, next, 0, 2).await, expected);
            assert!(leaders.send_in("t", next, sequence, (WIDE, 0), 0).await.1);
        }
        leaders.end("t", next, false, 0).await.unwrap();
        committed.value
    });
    assert_eq!(run.read_all()[&name_of(WIDE, 0)], [(0, committed)]);
}

#[test]
fn fsync_due_on_failed_disk_does_not_block_its_shard() {
    const EIO: i32 = 5;
    let (ended, ends) = std::sync::mpsc::channel();
    // A real-time timeout is needed, because a shard that never yields also stops the simulated
    // clock.
    runtime::thread::spawn("world", None, move || {
        let mut run = Run::new(0, false);
        run.extra_faults = ExtraFaults::DiskErrors;
        let mut run = calmed(run);
        run.model().set(WIDE, "flush.ms", "5");
        run.world.run_for(Duration::from_millis(50));
        run.run_client(async |mut leaders| {
            leaders.produce(WIDE, 0, -1, &one_record(0)).await.unwrap()
        });
        run.members[0].disk.set_failing(Some(EIO));
        run.run_client(async |mut leaders| leaders.produce(WIDE, 0, -1, &one_record(1)).await);
        run.world.run_for(Duration::from_millis(100));
        ended.send(()).unwrap();
    })
    .unwrap();
    ends.recv_timeout(Duration::from_secs(30)).unwrap();
}

#[test]
fn transaction_coordinator_reloads_when_its_leadership_left_and_returned_unnoticed() {
    let mut run = calm();
    let producer = run.run_client(async |mut leaders| producer_of(&mut leaders, "t").await);
    // Six elections restore the original leader, whether two or three replicas take turns.
    (0..6).for_each(|_| run.elect_others());
    run.wait_until_stable(Duration::from_millis(100));
    let committed = run.run_client(async move |mut leaders| {
        assert_eq!(commit_by_hand(&mut leaders, producer, 1, 0).await, ErrorCode::None);
        let (committed, _) = leaders.send_in("t", producer, 0, (WIDE, 0), 0).await;
        leaders.end("t", producer, true, 0).await.unwrap();
        committed.value
    });
    assert_eq!(run.read_all()[&name_of(WIDE, 0)], [(1, committed)]);
}

#[test]
fn pending_join_gets_retriable_error_when_coordinator_moves() {
    let mut run = calm();
    assert!(run.model().create_on(&[1], "__consumer_offsets", 1, 1, 1));
    run.wait_until_stable(Duration::from_millis(100));
    let joins = async |mut leaders: Leaders| {
        let request = JoinGroupRequest {
            group_id: "g".to_owned(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 10_000,
            protocol_type: "consumer".to_owned(),
            protocols: vec![JoinGroupProtocol { name: "range".to_owned(), ..Default::default() }],
            ..Default::default()
        };
        let coordinator = leaders.coordinator_of(GROUP_KEY, "g").await.unwrap();
        coordinator
            .request::<_, JoinGroupResponse>(&request, 3)
            .await
            .expect("a response")
            .error_code
    };
    let reported = run.run_client_while(joins, |run| {
        run.world.run_for(Duration::from_millis(20));
        run.model().begin_move("__consumer_offsets", 0, &[BrokerId(2)]);
    });
    assert!(ErrorCode::from_code(reported).is_retriable(), "{reported}");
}

/// The number of record ranges that a new share group member acquires from a partition.
async fn acquired_by(leaders: &mut Leaders, member: &str, topic_id: TopicId, index: i32) -> usize {
    let partitions = vec![ShareFetchPartition { partition_index: index, ..Default::default() }];
    let request = ShareFetchRequest {
        group_id: Some("g".to_owned()),
        member_id: Some(member.to_owned()),
        max_bytes: 1000,
        max_records: 10,
        topics: vec![ShareFetchTopic { topic_id, partitions }],
        ..Default::default()
    };
    let leader = leaders.of(WIDE, index).await.unwrap();
    let response: ShareFetchResponse = leader.request(&request, 2).await.unwrap();
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|one| one.acquired_records.len()).sum()
}

/// A fault-free cluster with the internal topics that share groups need.
fn calm_with_share_groups() -> Run {
    let mut run = calm();
    for topic in ["__consumer_offsets", "__share_group_state"] {
        assert!(run.model().create(topic, 1, 3, 2));
    }
    run.wait_until_stable(Duration::from_millis(600));
    run
}

#[test]
fn share_group_offset_reset_applies_on_every_leader() {
    let mut run = calm_with_share_groups();
    run.run_client(async |mut leaders| {
        for index in 0..3 {
            leaders.produce(WIDE, index, -1, &one_record(0)).await.unwrap();
        }
        let first =
            |partition_index| AlterShareOffsetsPartition { partition_index, start_offset: 0 };
        let partitions = (0..3).map(first).collect();
        let topics = vec![AlterShareOffsetsTopic { topic_name: WIDE.to_owned(), partitions }];
        let reset = AlterShareGroupOffsetsRequest { group_id: "g".to_owned(), topics };
        for (member, beside) in [("a", "b"), ("c", "d")] {
            let coordinator = leaders.coordinator_of(GROUP_KEY, "g").await.unwrap();
            let response: AlterShareGroupOffsetsResponse =
                coordinator.request(&reset, 0).await.unwrap();
            let topic = response.responses[0].topic_id;
            for index in 0..3 {
                assert_eq!(acquired_by(&mut leaders, member, topic, index).await, 1, "{member}");
                assert_eq!(acquired_by(&mut leaders, beside, topic, index).await, 0, "{beside}");
            }
        }
    });
}

#[test]
fn share_fetch_by_non_member_writes_no_share_state() {
    let mut run = calm_with_share_groups();
    run.run_client(async |mut leaders| {
        for index in 0..3 {
            acquired_by(&mut leaders, "a", TopicId::from_random([1; 16]), index).await;
        }
        assert_eq!(leaders.end_of("__share_group_state", 0).await, 0);
    });
}

#[test]
fn share_fetch_of_unsubscribed_topic_writes_no_share_state() {
    let mut run = calm_with_share_groups();
    run.run_client(async |mut leaders| {
        let join = ShareGroupHeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: "a".to_owned(),
            subscribed_topic_names: Some(vec!["absent".to_owned()]),
            ..Default::default()
        };
        let coordinator = leaders.coordinator_of(GROUP_KEY, "g").await.unwrap();
        let response: ShareGroupHeartbeatResponse = coordinator.request(&join, 1).await.unwrap();
        assert_eq!(response.error_code, 0);
        for index in 0..3 {
            acquired_by(&mut leaders, "a", TopicId::from_random([1; 16]), index).await;
        }
        assert_eq!(leaders.end_of("__share_group_state", 0).await, 0);
    });
}

#[test]
fn two_writes_to_one_share_partition_in_one_request_both_fail_if_one_is_fenced() {
    let mut run = calm_with_share_groups();
    let by = |leader_epoch| WriteStatePartition { leader_epoch, ..Default::default() };
    let (topic_id, partitions) = (TopicId::from_random([1; 16]), vec![by(5), by(4)]);
    let topics = vec![WriteStateTopic { topic_id, partitions }];
    let write = WriteShareGroupStateRequest { group_id: "g".to_owned(), topics };
    let response: WriteShareGroupStateResponse = run.run_client(async move |mut leaders| {
        leaders.of("__share_group_state", 0).await.unwrap().request(&write, 1).await.unwrap()
    });
    assert_eq!(response.results[0].partitions[0].error_code, ErrorCode::FencedLeaderEpoch.code());
}

#[test]
fn uncompacted_share_group_state_topic_is_pruned_and_keeps_the_latest_state() {
    const STATES: &str = "__share_group_state";
    let mut run = Run::new(0, false);
    run.settings = vec![("share.coordinator.state.topic.prune.interval.ms", "500".to_owned())];
    let (mut run, topic_id) = (calmed(run), TopicId::from_random([1; 16]));
    assert!(run.model().create(STATES, 1, 3, 2));
    run.wait_until_stable(Duration::from_millis(600));
    run.run_client(async move |mut leaders| {
        for start_offset in 1..=9 {
            let partitions = vec![WriteStatePartition { start_offset, ..Default::default() }];
            let topics = vec![WriteStateTopic { topic_id, partitions }];
            let write = WriteShareGroupStateRequest { group_id: "g".to_owned(), topics };
            let coordinator = leaders.of(STATES, 0).await.unwrap();
            coordinator.request::<_, WriteShareGroupStateResponse>(&write, 1).await.unwrap();
        }
    });
    run.world.run_for(Duration::from_secs(2));
    let before = run.model().leader_of(STATES, 0);
    while run.model().leader_of(STATES, 0) == before {
        run.elect_others();
    }
    run.wait_until_stable(Duration::from_millis(200));
    run.run_client(async move |mut leaders| {
        assert!(leaders.end_of(STATES, 0).await - leaders.start_of(STATES, 0).await <= 2);
        let topics = vec![ReadStateTopic { topic_id, partitions: vec![Default::default()] }];
        let read = ReadShareGroupStateRequest { group_id: "g".to_owned(), topics };
        let coordinator = leaders.of(STATES, 0).await.unwrap();
        let response: ReadShareGroupStateResponse = coordinator.request(&read, 0).await.unwrap();
        assert_eq!(response.results[0].partitions[0].start_offset, 9);
    });
}

#[test]
fn two_of_three_nodes_recover_after_all_lose_power() {
    let mut run = calmed(Run::new(0, true));
    run.run_client(async |mut leaders| {
        for index in 0..3 {
            leaders.produce(WIDE, index, -1, &one_record(7)).await.unwrap();
        }
    });
    // Node 3 leaves the ISR, so only nodes 1 and 2 count as complete, whichever is fenced first.
    run.world.cut_power(run.members[2].machine);
    run.world.run_for(Duration::from_secs(2));
    (0..2).for_each(|number| run.world.cut_power(run.members[number].machine));
    run.start(2);
    run.start(3);
    let read = run.read(&TOPICS[..1], Records::new());
    assert!(read.values().all(|records| records[..] == [(0, 7)]), "{read:?}");
}

#[test]
fn broker_that_may_have_lost_records_registers_as_unclean() {
    let mut run = calm();
    run.run_client(async |mut leaders| leaders.produce(WIDE, 0, -1, &one_record(7)).await.unwrap());
    let has_all_after = |run: &mut Run, change: &dyn Fn(&Disk)| {
        run.wait_until_stable(Duration::from_millis(600));
        run.has_all_after_a_crash(change)
    };
    assert!(has_all_after(&mut run, &|_| ()));
    let lost = format!("/data/partitions/{}-0", TopicId::from_random([1; 16]));
    assert!(!has_all_after(&mut run, &|disk| disk.lose(Path::new(&lost))));
    assert!(has_all_after(&mut run, &|_| ()));
    run.model().set(WIDE, "weir.durability", "os");
    assert!(!has_all_after(&mut run, &|_| ()));
}

#[test]
fn consumed_acks_1_record_survives_a_power_cut_of_its_leader() {
    // Several seeds are needed, because a power cut may keep unsynced data.
    for seed in 0..6 {
        let mut run = calmed(Run::new(seed, true));
        run.run_client(async |mut leaders| {
            for value in 0..60 {
                leaders.produce(WIDE, value % 3, 1, &one_record(value as u64)).await.unwrap();
            }
        });
        run.world.run_for(Duration::from_millis(100));
        let before = run.read_all();
        run.read_after_a_power_cut(&before);
    }
}

#[test]
fn group_is_assigned_new_topic_hosted_only_on_other_brokers() {
    let mut run = calm();
    for topic in ["__consumer_offsets", "__share_group_state"] {
        assert!(run.model().create_on(&[1], topic, 1, 1, 1));
    }
    let beat = |run: &mut Run, member_epoch| {
        run.wait_until_stable(Duration::from_millis(100));
        let request = ShareGroupHeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: "a".to_owned(),
            member_epoch,
            subscribed_topic_names: (member_epoch == 0).then(|| vec!["late".to_owned()]),
            ..Default::default()
        };
        run.run_client(async move |mut leaders| {
            let coordinator = leaders.coordinator_of(GROUP_KEY, "g").await.unwrap();
            coordinator.request::<_, ShareGroupHeartbeatResponse>(&request, 1).await.unwrap()
        })
    };
    let epoch = beat(&mut run, 0).member_epoch;
    assert!(run.model().create_on(&[2], "late", 1, 1, 1));
    assert_eq!(beat(&mut run, epoch).assignment.unwrap().topic_partitions.len(), 1);
}

/// Deletes all records of partition 0.
async fn delete_all(leaders: &mut Leaders) -> ErrorCode {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: -1 }];
    let topics = vec![DeleteRecordsTopic { name: WIDE.to_owned(), partitions }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 50 };
    let leader = leaders.of(WIDE, 0).await.unwrap();
    let response: DeleteRecordsResponse = leader.request(&request, 1).await.unwrap();
    ErrorCode::from_code(response.topics[0].partitions[0].error_code)
}

/// Runs a scenario in which a follower has a transaction's record, is down when the transaction
/// aborts, and later becomes leader. Checks that the transaction is not open on that new leader.
/// `meanwhile` runs while the follower is down.
fn one_misses_a_marker(meanwhile: impl FnOnce(&mut Run)) {
    let mut run = calm();
    run.run_client(async |mut leaders| {
        let producer = producer_of(&mut leaders, "t").await;
        assert!(leaders.send_in("t", producer, 0, (WIDE, 0), 0).await.1);
    });
    run.world.kill(run.members[1].machine);
    run.world.run_for(Duration::from_secs(5));
    meanwhile(&mut run);
    run.start(2);
    run.wait_until_stable(Duration::from_millis(600));
    run.elect_others();
    assert_eq!(run.model().leader_of(WIDE, 0), Some(BrokerId(2)));
    run.wait_until_stable(Duration::from_millis(600));
    let got = run.run_client(async |mut leaders| {
        let leader = leaders.of(WIDE, 0).await.unwrap();
        leader.fetch_with_epoch(WIDE, None, &[(0, 2)], true, 1 << 16, 0).await.unwrap().remove(0)
    });
    assert!(got.high_watermark > 2 && got.last_stable == got.high_watermark, "{got:?}");
}

#[test]
fn transaction_does_not_stay_open_on_a_follower_that_missed_its_deleted_abort_marker() {
    one_misses_a_marker(|run| {
        run.run_client(async |mut leaders| {
            while leaders.of(WIDE, 0).await.is_none() {}
            assert_eq!(delete_all(&mut leaders).await, ErrorCode::None);
            leaders.produce(WIDE, 0, -1, &one_record(7)).await.unwrap();
        });
    });
}

#[test]
fn compaction_keeps_a_transaction_marker_that_an_offline_follower_has_not_fetched() {
    one_misses_a_marker(write_and_compact);
}

#[test]
fn follower_fetching_inside_a_compacted_offset_gap_gets_an_empty_batch_for_the_rest() {
    let mut run = calm();
    run.world.kill(run.members[1].machine);
    run.world.run_for(Duration::from_secs(1));
    write_and_compact(&mut run);
    run.start(2);
    run.wait_until_stable(Duration::from_millis(600));
    run.elect_others();
    run.wait_until_stable(Duration::from_millis(600));
    let mut peer = run.peer_of(2);
    run.run_client(async move |_| {
        for offset in [0, 1] {
            let reported =
                fetch_as(&mut peer, 3, TopicId::from_random([1; 16]), (offset, None)).await;
            let (_, records) = reported.unwrap();
            let (gap, _) = model::RecordBatch::split_first(&records).unwrap();
            assert!(gap.crc_matches() && gap.last_offset().0 > 1, "{records:?}");
            assert_eq!((gap.base_offset().0, gap.record_count()), (offset, 0));
        }
    });
}

/// Writes one key six times to partition 0, which is compacted meanwhile.
fn write_and_compact(run: &mut Run) {
    for (name, value) in [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("delete.retention.ms", "0"),
        ("min.cleanable.dirty.ratio", "0"),
    ] {
        run.model().set(WIDE, name, value);
    }
    for _ in 0..6 {
        run.run_client(async |mut leaders| {
            let (mut builder, now) = (model::BatchBuilder::default(), runtime::clock::unix_ms());
            builder.begin(now);
            builder.push(now, Some(b"k"), Some(&[0; 8]), &[]);
            let batch = builder.finish(model::Compression::None);
            while leaders.of(WIDE, 0).await.is_none() {}
            leaders.produce(WIDE, 0, -1, batch).await.unwrap();
        });
        // Wait out `log.cleaner.backoff.ms`.
        run.world.run_for(Duration::from_secs(16));
    }
}

#[test]
fn committed_offsets_of_a_deleted_topic_do_not_apply_to_a_new_topic_of_that_name() {
    let mut run = calm();
    assert!(run.model().create_on(&[1], "__consumer_offsets", 1, 1, 1));
    run.wait_until_stable(Duration::from_millis(100));
    run.run_client(async |mut leaders| {
        let coordinator = leaders.coordinator_of(GROUP_KEY, "g").await.unwrap();
        coordinator.commit(("g", "", -1), (WIDE, 0), 5, 8).await.unwrap();
    });
    let committed = async |mut leaders: Leaders| {
        leaders.coordinator_of(GROUP_KEY, "g").await.unwrap().committed("g", WIDE, 0).await
    };
    run.restart_with(1, |_| ());
    assert_eq!(run.run_client(committed), Some((ErrorCode::None, 5)));
    run.model().delete(TopicId::from_random([1; 16]));
    assert!(run.model().create(WIDE, 1, 3, 2));
    run.wait_until_stable(Duration::from_millis(100));
    assert_eq!(run.run_client(committed), Some((ErrorCode::None, 0)));
}

#[test]
fn delete_records_waits_for_whole_isr() {
    let mut run = calm();
    for (is_cut, expected) in [(false, ErrorCode::None), (true, ErrorCode::RequestTimedOut)] {
        run.run_client(async |mut leaders| {
            leaders.produce(WIDE, 0, -1, &one_record(7)).await.unwrap()
        });
        run.world.run_for(Duration::from_millis(2_100));
        run.world.set_partitioned(run.members[0].machine, run.members[2].machine, is_cut);
        assert_eq!(run.run_client(async |mut leaders| delete_all(&mut leaders).await), expected);
    }
}

#[test]
fn replica_keeps_producer_state_after_truncation() {
    let mut run = calm();
    let once = async |mut leaders: Leaders| {
        let mut builder = model::BatchBuilder::default();
        builder.begin(0);
        builder.set_producer(Producer { id: model::ProducerId(0), epoch: 0 }, 0, false);
        builder.push(0, None, Some(&[0; 8]), &[]);
        leaders.produce(WIDE, 0, -1, builder.finish(model::Compression::None)).await
    };
    assert_eq!(run.run_client(once), Some(0));
    run.run_client(async |mut leaders| {
        assert_eq!(delete_all(&mut leaders).await, ErrorCode::None);
        leaders.produce(WIDE, 0, -1, &one_record(1)).await.unwrap();
    });
    (1..3).for_each(|to| {
        run.world.set_partitioned(run.members[0].machine, run.members[to].machine, true)
    });
    run.run_client(async |mut leaders| leaders.produce(WIDE, 0, 1, &one_record(2)).await.unwrap());
    for _ in 0..2 {
        run.elect_others();
        run.world.run_for(Duration::from_millis(100));
        run.heal(0);
        run.wait_until_stable(Duration::from_secs(2));
    }
    assert_eq!(run.model().leader_of(WIDE, 0), Some(BrokerId(1)));
    assert_eq!(run.run_client(once), Some(0));
}

#[test]
fn transactions_continue_without_controllers() {
    let mut run = calm();
    let mut producer = run.run_client(async |mut leaders| producer_of(&mut leaders, "t").await);
    run.world.pause(run.controller_machine, Duration::from_secs(600));
    run.run_client(async move |mut leaders| {
        // 2,100 transactions are more than the producer IDs that a shard holds in reserve.
        for _ in 0..2_100 {
            producer = leaders.end("t", producer, false, 0).await.unwrap();
        }
    });
}

#[test]
fn new_leader_reports_no_latest_offset_below_acknowledged_records() {
    // Several seeds are needed, because some brokers are configured to send followers the high
    // watermark immediately.
    for seed in 0..4 {
        let mut run = calmed(Run::new(seed, false));
        run.run_client(async |mut leaders| {
            for value in 0..5 {
                leaders.produce(WIDE, 0, -1, &one_record(value)).await.unwrap();
            }
        });
        // The next leader has the records, but not the high watermark that covers them.
        run.world.kill(run.members[0].machine);
        run.elect_others();
        assert_eq!(run.run_client(async |mut leaders| leaders.end_of(WIDE, 0).await), 5);
    }
}

#[test]
fn replica_reassigned_away_and_back_does_not_count_as_data_loss() {
    let (mut run, topic) = (calm(), TOPICS[1].0);
    run.run_client(async |mut leaders| {
        leaders.produce(topic, 0, -1, &one_record(7)).await.unwrap()
    });
    run.restart_with(1, |_| ());
    run.model().begin_move(topic, 0, &[BrokerId(2)]);
    run.wait_until_stable(Duration::from_millis(100));
    run.world.set_partitioned(run.members[0].machine, run.members[1].machine, true);
    run.model().begin_move(topic, 0, &[BrokerId(2), BrokerId(1)]);
    run.world.run_for(Duration::from_millis(100));
    assert!(run.has_all_after_a_crash(|_| ()));
}

#[test]
fn metadata_fetch_resumes_soon_after_controller_power_cut() {
    let mut run = calm();
    let Controllers::Model(node) = run.controllers.clone() else { unreachable!() };
    run.world.cut_power(run.controller_machine);
    let node = Node { changed: Rc::default(), ..node };
    run.world.start(run.controller_machine, move || controller_node::serve(node));
    assert!(run.model().create("new", 1, 3, 2));
    run.world.run_for(Duration::from_secs(2));
    assert!(run.run_client(async |mut leaders| leaders.of("new", 0).await.is_some()));
}

#[test]
fn coordinator_below_min_isr_returns_coordinator_not_available() {
    let mut run = calm();
    assert!(run.model().create("__consumer_offsets", 1, 3, 2));
    run.wait_until_stable(Duration::from_millis(100));
    (1..3).for_each(|number| run.world.kill(run.members[number].machine));
    let mut peer = run.peer_of(1);
    let reported = run.run_client(async move |_| {
        assert_eq!(peer.commit(("g", "", -1), (WIDE, 0), 5, 8).await, None);
        let beat = HeartbeatRequest { group_id: "g".to_owned(), ..Default::default() };
        assert!(peer.send(ApiKey::Heartbeat, 0, |out| beat.encode(out, 0)).await);
        peer.receive(Duration::from_secs(6), ApiKey::Heartbeat, 0, peer.last_correlation_id()).await
    });
    assert!(reported.unwrap().ends_with(&ErrorCode::CoordinatorNotAvailable.code().to_be_bytes()));
}

#[test]
fn follower_serves_describe_producers() {
    let mut run = calm();
    let mut follower = run.peer_of(2);
    let response: DescribeProducersResponse = run.run_client(async move |mut leaders| {
        let producer = producer_of(&mut leaders, "t").await;
        assert!(leaders.send_in("t", producer, 0, (WIDE, 0), 0).await.1);
        let mut request = DescribeProducersRequest { topics: vec![Default::default()] };
        (request.topics[0].name, request.topics[0].partition_indexes) = (WIDE.to_owned(), vec![0]);
        follower.request(&request, 0).await.unwrap()
    });
    assert_eq!(response.topics[0].partitions[0].active_producers.len(), 1);
}

/// Fetches as broker 2 with an empty log. Returns the error code, or `None` if the leader closes
/// the connection.
async fn fetch_as_follower(peer: &mut Peer, topic: TopicId) -> Option<ErrorCode> {
    fetch_as(peer, 2, topic, (0, None)).await.map(|(error, _)| error)
}

/// Like `fetch_as_follower`, for any broker and log end. Also returns the records.
pub(super) async fn fetch_as(
    peer: &mut Peer,
    id: i32,
    topic: TopicId,
    (offset, last_fetched_epoch): (i64, Option<LeaderEpoch>),
) -> Option<(ErrorCode, Vec<u8>)> {
    const VERSION: i16 = 15;
    let from = fetch::FetchPosition { partition: 0, offset };
    let requested = fetch::FetchPartition::of_consumer(TopicRef::Id(topic), from, 100);
    let requested = [fetch::FetchPartition { last_fetched_epoch, ..requested }].into_iter();
    let epoch = i64::MAX;
    let replica = fetch::Replica {
        id,
        epoch,
        session_id: 0,
        session_epoch: -1,
        forgotten: &[],
        offers_download: false,
    };
    let limits = fetch::FetchLimits { max_wait_ms: 0, ..kafka_follower::LIMITS };
    let put =
        |out: &mut _| fetch::put_partitions_request(out, VERSION, limits, Some(replica), requested);
    let frame = peer.exchange(ApiKey::Fetch, VERSION, put).await?;
    let (_, body) = read_response_header(&frame, ApiKey::Fetch, VERSION).unwrap();
    let mut result = None;
    let take = |part: fetch::Fetched<'_>| result = Some((part.error, part.records.to_vec()));
    fetch::read_response(body, VERSION, take).unwrap();
    result
}

#[test]
fn follower_fetch_on_client_listener_closes_connection() {
    let (mut run, at) = (calm(), address_of(1));
    run.settings = vec![
        ("listeners", format!("PLAINTEXT://{at}:9092,CLIENTS://{at}:9094")),
        ("listener.security.protocol.map", "CLIENTS:PLAINTEXT".to_owned()),
    ];
    run.restart_with(1, |_| ());
    for (port, is_answered) in [(9092, true), (9094, false)] {
        let mut peer = Peer::at(&run.shared, (at, port).into());
        let reported = run.run_client(async move |_| {
            peer.request::<_, ApiVersionsResponse>(&ApiVersionsRequest::default(), 0)
                .await
                .unwrap();
            fetch_as_follower(&mut peer, TopicId::from_random([1; 16])).await
        });
        assert_eq!(reported.is_some(), is_answered);
    }
}

#[test]
fn fetch_with_old_id_of_recreated_topic_gets_unknown_topic_id() {
    let (mut run, old) = (calm(), TopicId::from_random([1; 16]));
    run.model().delete(old);
    assert!(run.model().create(WIDE, 1, 3, 2));
    run.wait_until_stable(Duration::from_millis(100));
    let mut peer = run.peer_of(1);
    let reported = run.run_client(async move |_| fetch_as_follower(&mut peer, old).await);
    assert_eq!(reported, Some(ErrorCode::UnknownTopicId));
}

#[test]
fn follower_discards_late_response_from_previous_leader() {
    let mut run = calm();
    run.run_client(async |mut leaders| leaders.produce(WIDE, 0, -1, &one_record(0)).await.unwrap());
    let [old, new, follower] = [0, 1, 2].map(|number| run.members[number].machine);
    let slow = Duration::from_millis(60);
    run.world.run_for(slow);
    // The follower's next fetch arrives before responses become slow. The new leader is
    // unreachable, so it cannot make the follower truncate.
    run.world.set_link(old, follower, Link { delay: (slow, slow * 2), ..Link::default() });
    run.world.set_partitioned(new, follower, true);
    run.run_client(async |mut leaders| leaders.produce(WIDE, 0, 1, &one_record(1)).await.unwrap());
    // Only this partition changes leader, because adding partitions to a fetcher cancels its fetch
    // anyway.
    run.model().begin_move(WIDE, 0, &[2, 3].map(BrokerId));
    run.world.run_for(slow * 3);
    let mut peer = run.peer_of(3);
    let all = DescribeLogDirsRequest::default();
    let response: DescribeLogDirsResponse =
        run.run_client(async move |_| peer.request(&all, 2).await.unwrap());
    let partitions = response.results[0].topics.iter().flat_map(|topic| &topic.partitions);
    assert_eq!(partitions.map(|one| one.partition_size).sum::<i64>(), one_record(0).len() as i64);
}

#[test]
fn consumer_share_and_streams_groups_are_served_only_while_their_feature_is_enabled() {
    let mut run = calm();
    for level in [0, 1] {
        for name in ["group.version", "share.version", "streams.version"] {
            run.model().set_feature(name, level);
        }
        run.wait_until_stable(Duration::from_millis(100));
        let mut peer = run.peer_of(1);
        let reported = run.run_client(async move |_| {
            let consumer: ConsumerGroupHeartbeatResponse =
                peer.request(&ConsumerGroupHeartbeatRequest::default(), 1).await.unwrap();
            let share: ShareGroupHeartbeatResponse =
                peer.request(&ShareGroupHeartbeatRequest::default(), 1).await.unwrap();
            let streams: StreamsGroupHeartbeatResponse =
                peer.request(&StreamsGroupHeartbeatRequest::default(), 0).await.unwrap();
            let fetch: ShareFetchResponse =
                peer.request(&ShareFetchRequest::default(), 2).await.unwrap();
            [consumer.error_code, share.error_code, streams.error_code, fetch.error_code]
        });
        assert_eq!(
            reported.map(|code| code == ErrorCode::UnsupportedVersion.code()),
            [level == 0; 4]
        );
    }
}

#[test]
fn last_isr_member_that_lost_partition_recovers_from_eligible_replica() {
    let mut run = calm();
    run.run_client(async |mut leaders| leaders.produce(WIDE, 0, -1, &one_record(7)).await.unwrap());
    for number in [2, 1, 0] {
        run.world.kill(run.members[number].machine);
        run.world.run_for(Duration::from_secs(1));
    }
    let lost = format!("/data/partitions/{}-0", TopicId::from_random([1; 16]));
    run.members[0].disk.lose(Path::new(&lost));
    (1..=3).for_each(|broker| run.start(broker));
    run.wait_until_stable(Duration::from_millis(600));
    assert_eq!(run.read_all()[&name_of(WIDE, 0)], [(0, 7)]);
}

#[test]
fn diverged_follower_does_not_advance_high_watermark() {
    let mut run = calm();
    run.world.pause(run.members[1].machine, Duration::from_millis(200));
    let mut leader = run.peer_of(1);
    let end = run.run_client(async move |_| {
        leader.produce(9, None, 1, (WIDE, 0), &one_record(7)).await.unwrap();
        // The follower also has one record, but from a different leader epoch.
        let (topic, has) = (TopicId::from_random([1; 16]), (1, Some(LeaderEpoch(5))));
        assert_eq!(fetch_as(&mut leader, 2, topic, has).await, Some((ErrorCode::None, Vec::new())));
        timer::sleep(Duration::from_millis(50)).await;
        let got = leader.fetch_with_epoch(WIDE, None, &[(0, 0)], false, 100, 0).await.unwrap();
        got[0].high_watermark
    });
    assert_eq!(end, 0);
}

#[test]
fn consumer_ahead_of_follower_gets_offset_not_available() {
    let mut run = calm();
    let mut follower = run.peer_of(2);
    let got = run.run_client(async move |_| {
        follower.fetch_with_epoch(WIDE, None, &[(0, 5)], false, 100, 0).await
    });
    assert_eq!(got.unwrap()[0].error, ErrorCode::OffsetNotAvailable);
}

#[test]
fn replica_discarded_on_full_disk_is_replicated_once_space_is_free() {
    let mut run = calm();
    run.run_client(async |mut leaders| leaders.produce(WIDE, 0, -1, &one_record(7)).await.unwrap());
    run.wait_until_stable(Duration::from_millis(1_200));
    run.world.kill(run.members[2].machine);
    run.world.run_for(Duration::from_millis(600));
    let disk = run.members[2].disk.clone();
    disk.lose(Path::new(&format!("/data/partitions/{}-0", TopicId::from_random([1; 16]))));
    // The disk fills after the broker has registered, but before it receives the metadata.
    let epoch = |run: &Run| run.model().cluster.brokers[&BrokerId(3)].epoch;
    let (before, slow) = (epoch(&run), Duration::from_millis(20));
    run.world.set_link(
        run.controller_machine,
        run.members[2].machine,
        Link { delay: (slow, slow), ..Link::default() },
    );
    run.start(3);
    run.wait("a registration", |run| epoch(run) != before);
    run.world.run_for(slow * 2);
    disk.set_capacity(Some(0));
    run.world.run_for(Duration::from_secs(2));
    assert!(!run.is_fully_replicated());
    disk.set_capacity(None);
    run.heal(2);
    run.wait_until_stable(Duration::from_millis(100));
}

#[test]
fn produce_response_waits_for_follower_disk() {
    let mut run = calm();
    let produce_ns = |run: &mut Run| {
        run.run_client(async |mut leaders| {
            leaders.of(WIDE, 0).await.unwrap();
            let began = runtime::clock::now();
            leaders.produce(WIDE, 0, -1, &one_record(7)).await.unwrap();
            runtime::clock::now().since(began)
        })
    };
    // The first produce creates files, so it is not measured.
    let [_, quick] = [(); 2].map(|()| produce_ns(&mut run));
    run.world.run_for(Duration::from_millis(100));
    run.members[1].disk.set_slowness(300);
    let slow = produce_ns(&mut run);
    assert!(slow > 4 * quick, "{slow} ns beside {quick} ns");
}

#[test]
fn metadata_lists_one_broker_when_all_are_fenced() {
    // A heartbeat can unfence a broker before the client has seen the fencing.
    let mut run = calm();
    assert_eq!((0..5).map(|_| fewest_brokers_after_fencing(&mut run)).min(), Some(1));
}

fn fewest_brokers_after_fencing(run: &mut Run) -> usize {
    run.wait_until_stable(Duration::from_millis(130));
    let mut peer = run.peer_of(1);
    let look = async move |_| {
        let (all, mut fewest) =
            (MetadataRequest { topics: None, ..Default::default() }, usize::MAX);
        for _ in 0..50 {
            let response: MetadataResponse = peer.request(&all, 9).await.unwrap();
            if response.topics[0].partitions.iter().all(|one| one.leader_id < 0) {
                fewest = fewest.min(response.brokers.len());
            }
            timer::sleep(Duration::from_millis(1)).await;
        }
        fewest
    };
    run.run_client_while(look, |run| run.model().fence_expired(u64::MAX))
}
