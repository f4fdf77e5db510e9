//! What other brokers and operators need of a member when things are not well, played step by step on whole brokers.

use super::scenes::{WIDE, calm, calmed, commit_by_hand, fetch_as, producer_of};
use super::*;
use crate::clients::peer::{Peer, batch_of, one_record};
use model::{BatchBuilder, Compression, ErrorCode, Producer, ProducerId};
use runtime::simulated::{Fault, Verb};
use wire::messages::*;

#[test]
fn a_replica_catches_up_over_a_slow_link() {
    let mut run = calm();
    let slow = Link { bytes_per_ms: 100, ..Link::default() };
    run.world.set_link(run.members[0].machine, run.members[1].machine, slow);
    let (batch, began) = (batch_of(&[7; 700_000], None), run.world.now());
    run.visit(async move |mut leaders| leaders.produce(WIDE, 0, 1, &batch).await.unwrap());
    run.until_whole_for(Duration::from_millis(600));
    assert!(run.world.now() > began + Duration::from_secs(7), "longer than any silence may be");
}

#[test]
fn others_lead_a_partition_whose_replica_fails_alone() {
    const EACCES: i32 = 13;
    let mut run = calm();
    let path = format!("{}-0", TopicId::from_random([1; 16]));
    let fault = Fault { verb: Verb::Open, path, after: 0, times: u64::MAX, errno: EACCES };
    run.model().set(WIDE, "segment.bytes", "1024");
    run.world.run_for(Duration::from_millis(50));
    run.members[0].disk.add_fault(fault);
    // Until its next file cannot be made.
    run.visit(
        async |mut leaders| {
            while leaders.produce(WIDE, 0, -1, &one_record(0)).await.is_some() {}
        },
    );
    run.wait("another leader", |run| run.model().leader_of(WIDE, 0) == Some(BrokerId(2)));
    run.world.run_for(Duration::from_millis(50));
    run.visit(async |mut leaders| leaders.produce(WIDE, 0, -1, &one_record(1)).await.unwrap());
    let before = run.read_all();
    run.restart_with(1, |disk| _ = disk.clear_faults());
    while run.model().leader_of(WIDE, 0) != Some(BrokerId(1)) {
        run.elect_others();
    }
    assert_eq!(run.read_all(), before);
}

#[test]
fn a_marker_that_too_few_could_have_is_refused_at_once() {
    let mut run = calm();
    (1..3).for_each(|number| run.world.kill(run.members[number].machine));
    run.world.run_for(Duration::from_secs(1));
    let producer = Producer { id: ProducerId(7), epoch: 0 };
    let told = run.visit(async move |mut leaders| {
        while leaders.of(WIDE, 0).await.is_none() {}
        commit_by_hand(&mut leaders, producer, 0, 0).await
    });
    assert_eq!(told, ErrorCode::NotEnoughReplicas);
}

#[test]
fn operators_are_told_who_is_away_and_who_may_lead() {
    let mut run = calmed(Run::new(0, true));
    run.make(("strict", 1, 3, 3), TopicSettings::new());
    run.until_done();
    run.world.kill(run.members[2].machine);
    run.world.run_for(Duration::from_secs(2));
    let mut peer = run.peer_of(1);
    let asked =
        DescribeTopicPartitionsRequest { response_partition_limit: 99, ..Default::default() };
    let told: DescribeTopicPartitionsResponse =
        run.visit(async move |_| peer.ask(&asked, 0).await.unwrap());
    let strict = told.topics.iter().find(|one| one.name.as_deref() == Some("strict")).unwrap();
    assert_eq!(strict.partitions[0].offline_replicas, [3]);
    assert_eq!(strict.partitions[0].eligible_leader_replicas, Some(vec![3]));
}

#[test]
fn what_is_set_on_all_brokers_is_told_of_them_and_of_their_topics() {
    const TOPIC: i8 = 2;
    const BROKER: i8 = 4;
    const OF_ALL_BROKERS: i8 = 3;
    let mut run = calmed(Run::new(0, true));
    let mut peer = run.peer_of(1);
    let told: DescribeConfigsResponse = run.visit(async move |_| {
        let mut set = IncrementalAlterConfigsRequest::default();
        set.resources.push(Default::default());
        set.resources[0].resource_type = BROKER;
        set.resources[0].configs.push(Default::default());
        let one = &mut set.resources[0].configs[0];
        (one.name, one.value) = ("log.retention.ms".to_owned(), Some("123456789".to_owned()));
        peer.ask::<_, IncrementalAlterConfigsResponse>(&set, 1).await.unwrap();
        let of = |(resource_type, name, key): (i8, &str, &str)| DescribeConfigsResource {
            resource_type,
            resource_name: name.to_owned(),
            configuration_keys: Some(vec![key.to_owned()]),
        };
        let resources = [(TOPIC, WIDE, "retention.ms"), (BROKER, "", "log.retention.ms")].map(of);
        let asked = DescribeConfigsRequest { resources: resources.into(), ..Default::default() };
        peer.ask(&asked, 4).await.unwrap()
    });
    let entries = told.results.iter().flat_map(|result| &result.configs);
    let entries: Vec<_> = entries.map(|one| (one.value.as_deref(), one.config_source)).collect();
    assert_eq!(entries, [(Some("123456789"), OF_ALL_BROKERS); 2]);
}

#[test]
fn a_follower_is_told_the_end_of_the_log_and_a_consumer_what_is_committed() {
    const LATEST: i64 = -1;
    let mut run = calm();
    run.world.pause(run.members[1].machine, Duration::from_millis(200));
    let mut leader = run.peer_of(1);
    let ends = run.visit(async move |_| {
        leader.produce(9, None, 1, (WIDE, 0), &one_record(7)).await.unwrap();
        let mut ends = Vec::new();
        for replica_id in [2, -1] {
            let partitions = vec![ListOffsetsPartition { timestamp: LATEST, ..Default::default() }];
            let topics = vec![ListOffsetsTopic { name: WIDE.to_owned(), partitions }];
            let asked = ListOffsetsRequest { replica_id, topics, ..Default::default() };
            let told: ListOffsetsResponse = leader.ask(&asked, 7).await.unwrap();
            ends.push(told.topics[0].partitions[0].offset);
        }
        ends
    });
    assert_eq!(ends, [1, 0]);
}

#[test]
fn what_is_not_committed_replaces_no_record_of_its_key() {
    let mut run = calm();
    let compacted =
        [("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
    compacted.iter().for_each(|(name, value)| run.model().set(WIDE, name, value));
    let mut leader = run.peer_of(1);
    for value in 0..4u64 {
        let mut peer = run.peer_of(1);
        run.visit(async move |_| {
            let (mut builder, now) = (BatchBuilder::default(), runtime::clock::unix_ms());
            builder.begin(now);
            builder.push(now, Some(b"k"), Some(&value.to_be_bytes()), &[]);
            let batch = builder.finish(Compression::None);
            assert_eq!(
                peer.produce(9, None, 1, (WIDE, 0), batch).await.unwrap().0,
                ErrorCode::None
            );
        });
        run.world.run_for(Duration::from_secs(3));
        (1..3).for_each(|number| run.world.kill(run.members[number].machine));
    }
    // log.cleaner.backoff.ms
    run.world.run_for(Duration::from_secs(32));
    let got =
        run.visit(async move |_| leader.fetch(WIDE, &[(0, 0)], false, 1 << 20).await.unwrap());
    assert_eq!(got[0].keyed, [(0, b'k', Some(0))]);
}

#[test]
fn a_follower_that_was_away_begins_where_its_leader_does() {
    let mut run = calm();
    run.world.kill(run.members[1].machine);
    run.world.run_for(Duration::from_secs(1));
    let mut leader = run.peer_of(1);
    run.visit(async move |mut leaders| {
        while leaders.of(WIDE, 0).await.is_none() {}
        for value in 0..6 {
            leaders.produce(WIDE, 0, -1, &one_record(value)).await.unwrap();
        }
        leaders.delete_records(WIDE, 3).await;
        // A leader repeats its start a few times only, and these answers get lost.
        for _ in 0..5 {
            fetch_as(&mut leader, 2, TopicId::from_random([1; 16]), (3, None)).await.unwrap();
        }
    });
    // With any change of the metadata it would be told all again.
    run.settings = vec![("weir.replica.mode", "shadow".to_owned())];
    run.start(2);
    run.world.run_for(Duration::from_secs(2));
    let mut follower = run.peer_of(2);
    let got =
        run.visit(async move |_| follower.fetch_led(WIDE, None, &[(0, 0)], false, 100, 0).await);
    assert_eq!(got.unwrap()[0].error, ErrorCode::OffsetOutOfRange);
}

#[test]
fn a_second_broker_of_an_id_gives_up() {
    let mut run = calm();
    run.world.kill(run.members[2].machine);
    run.settings = vec![("node.id", "1".to_owned())];
    run.members[2].disk = Disk::default();
    run.members[2].machine = run.world.add_machine(address_of(9), run.members[2].disk.clone());
    run.settings.push(("listeners", format!("{}:9092", address_of(9))));
    run.start(3);
    run.world.run_for(Duration::from_secs(55));
    assert_eq!(*run.members[2].ended.borrow(), None, "the first may be just gone");
    run.world.run_for(Duration::from_secs(10));
    assert!(run.members[2].ended.take().unwrap().unwrap_err().contains("choose another ID"));
}

#[test]
fn a_tiered_topic_is_told_as_one() {
    const TIERED: &str = "remote.storage.enable";
    let mut run = calm();
    run.model().set(WIDE, TIERED, "true");
    run.world.run_for(Duration::from_millis(200));
    let (resource_name, configuration_keys) = (WIDE.to_owned(), Some(vec![TIERED.to_owned()]));
    let resources =
        vec![DescribeConfigsResource { resource_type: 2, resource_name, configuration_keys }];
    let (mut peer, asked) =
        (run.peer_of(1), DescribeConfigsRequest { resources, ..Default::default() });
    let told: DescribeConfigsResponse =
        run.visit(async move |_| peer.ask(&asked, 4).await.unwrap());
    assert_eq!(told.results[0].configs[0].value.as_deref(), Some("true"));
}

#[test]
fn a_broker_tells_how_the_controllers_know_their_voters() {
    let mut run = calmed(Run::new(0, true));
    let mut peer = run.peer_of(1);
    let told: ApiVersionsResponse =
        run.visit(async move |_| peer.ask(&ApiVersionsRequest::default(), 4).await.unwrap());
    assert!(told.features.iter().any(|one| one.name == "kraft.version" && one.level == 1));
}

#[test]
fn markers_of_one_producer_have_one_result() {
    let marker = |index| WritableTxnMarker {
        producer_id: 7,
        topics: vec![WritableTxnMarkerTopic {
            name: WIDE.to_owned(),
            partition_indexes: vec![index],
        }],
        ..Default::default()
    };
    let (mut run, asked) = (calm(), WriteTxnMarkersRequest { markers: vec![marker(1), marker(0)] });
    let mut peer = run.peer_of(1);
    let told: WriteTxnMarkersResponse =
        run.visit(async move |_| peer.ask(&asked, 1).await.unwrap());
    let [only] = &told.markers[..] else { panic!("{told:?}") };
    let errors: Vec<_> = only.topics.iter().map(|topic| topic.partitions[0].error_code).collect();
    assert_eq!(errors, [ErrorCode::NotLeaderOrFollower.code(), 0]);
}

#[test]
fn transactions_that_a_leader_asks_for_wait_together() {
    const STATES: &str = "__transaction_state";
    let mut run = calm();
    assert!(run.model().create(STATES, 1, 3, 2));
    run.until_whole_for(Duration::from_millis(200));
    let (alone, twelve) = run.visit(async |mut leaders| {
        let mut transactions = Vec::new();
        for number in 0..13 {
            let transactional_id = format!("t{number}");
            let producer = loop {
                if let Some(producer) = leaders.init(&transactional_id).await {
                    break producer;
                }
            };
            transactions.push(AddPartitionsToTxnTransaction {
                transactional_id,
                producer_id: producer.id.0,
                producer_epoch: producer.epoch,
                verify_only: false,
                topics: vec![AddPartitionsToTxnTopic {
                    name: WIDE.to_owned(),
                    partitions: vec![0],
                }],
            });
        }
        let coordinator = leaders.of(STATES, 0).await.unwrap();
        let mut time_of = async |transactions| {
            let asked = AddPartitionsToTxnRequest { transactions, ..Default::default() };
            let began = runtime::clock::now();
            let told: AddPartitionsToTxnResponse = coordinator.ask(&asked, 4).await.unwrap();
            assert!(
                told.transactions.iter().all(|one| one.topics[0].partitions[0].error_code == 0)
            );
            runtime::clock::now().since(began)
        };
        (time_of(transactions.split_off(12)).await, time_of(transactions).await)
    });
    assert!(twelve < 4 * alone, "{twelve} ns against {alone}");
}

#[test]
fn a_coordinator_that_reads_its_log_for_long_says_so() {
    const OFFSETS: &str = "__consumer_offsets";
    let mut run = calm();
    assert!(run.model().create(OFFSETS, 1, 3, 2));
    run.until_whole_for(Duration::from_millis(200));
    let mut peer = run.peer_of(1);
    run.visit(async move |_| peer.commit(("g", "", -1), (WIDE, 0), 5, 8).await.unwrap());
    // So that the log is not in its memory.
    run.restart_with(2, |_| ());
    run.until_whole_for(Duration::from_millis(200));
    run.members[1].disk.set_slowness(20_000);
    run.world.kill(run.members[0].machine);
    run.wait("another leader", |run| run.model().leader_of(OFFSETS, 0) == Some(BrokerId(2)));
    let mut peer = run.peer_of(2);
    run.visit(async move |_| {
        let group_id = "g".to_owned();
        let leave = LeaveGroupRequest { group_id: group_id.clone(), ..Default::default() };
        loop {
            let told: LeaveGroupResponse = peer.ask(&leave, 0).await.unwrap();
            match ErrorCode::from_code(told.error_code) {
                ErrorCode::CoordinatorLoadInProgress => break,
                other => assert_eq!(other, ErrorCode::NotCoordinator),
            }
        }
        let beat = HeartbeatRequest { group_id, ..Default::default() };
        let told: HeartbeatResponse = peer.ask(&beat, 0).await.unwrap();
        assert_eq!(told.error_code, 0, "classic members know no such answer");
    });
}

/// Each operation takes from a second to minutes.
const HANGS: u64 = 1_000_000;

/// The first broker, too, looks for slow disks.
fn calm_and_watchful(seed: u64, lag_ms: u64) -> Run {
    let mut run = Run::new(seed, false);
    run.settings = vec![
        ("weir.replica.slow.ms", "80".to_owned()),
        ("replica.lag.time.max.ms", lag_ms.to_string()),
    ];
    calmed(run)
}

#[test]
fn others_lead_a_partition_whose_leaders_disk_hangs() {
    // Followers get records from a disk that hangs only where there is a file, and memory that lasts.
    for (seed, before) in [(0, 0), (0, 8), (1, 8), (2, 8), (3, 8)] {
        let mut run = calm_and_watchful(seed, 250);
        run.visit(async move |mut leaders| {
            for value in 0..before {
                leaders.produce(WIDE, 0, -1, &one_record(value)).await.unwrap();
                timer::sleep(Duration::from_millis(30)).await;
            }
        });
        run.members[0].disk.set_slowness(HANGS);
        let offset = run.visit(async |mut leaders| {
            loop {
                if let Some(offset) = leaders.produce(WIDE, 0, -1, &one_record(99)).await {
                    break offset;
                }
            }
        });
        assert_eq!(run.model().leader_of(WIDE, 0), Some(BrokerId(2)), "seed {seed}");
        // What is under way would take its time on a disk that is well again.
        run.world.cut_power(run.members[0].machine);
        run.heal(0);
        run.start(1);
        run.until_whole_for(Duration::from_millis(600));
        let all = run.read_all();
        assert!(all[&name_of(WIDE, 0)].contains(&(offset, 99)), "{all:?}");
        run.elect_others();
        assert_eq!(run.model().leader_of(WIDE, 0), Some(BrokerId(1)), "it is told as back");
        assert_eq!(run.read_all(), all);
    }
}

#[test]
fn a_leader_that_has_given_way_takes_nothing_though_its_metadata_hangs() {
    let mut run = calm_and_watchful(0, 250);
    run.visit(async |mut leaders| leaders.produce(WIDE, 0, -1, &one_record(1)).await.unwrap());
    run.members[0].disk.set_slowness(HANGS);
    // Its catalogue is to be written.
    run.model().set(WIDE, "retention.ms", "999999999");
    run.visit(
        async |mut leaders| {
            while leaders.produce(WIDE, 0, -1, &one_record(2)).await.is_none() {}
        },
    );
    assert_eq!(run.model().leader_of(WIDE, 0), Some(BrokerId(2)));
    let mut old = run.peer_of(1);
    let told = run.visit(async move |_| old.produce(9, None, 1, (WIDE, 0), &one_record(3)).await);
    assert_eq!(told.map(|(error, _)| error), Some(ErrorCode::NotLeaderOrFollower));
}

#[test]
fn a_leader_whose_disk_hangs_stays_where_it_is_needed_and_blames_nobody() {
    let mut run = calm_and_watchful(0, 250);
    run.model().set(WIDE, "min.insync.replicas", "3");
    run.world.run_for(Duration::from_millis(50));
    run.members[0].disk.set_slowness(HANGS);
    let told = run.visit(async |mut leaders| leaders.produce(WIDE, 0, -1, &one_record(7)).await);
    assert_eq!(told, None);
    for _ in 0..40 {
        run.world.run_for(Duration::from_millis(50));
        assert_eq!(run.model().leader_of(WIDE, 0), Some(BrokerId(1)));
        assert!(run.is_whole(), "{}", run.tell());
    }
}

#[test]
fn leadership_does_not_go_round_while_all_disks_are_slow() {
    let mut run = calm_and_watchful(0, 30_000);
    run.members.iter().for_each(|member| member.disk.set_slowness(1_000));
    run.visit(async |mut leaders| {
        for value in 0..30 {
            leaders.produce(WIDE, 0, -1, &one_record(value)).await;
        }
    });
    let wide = TopicId::from_random([1; 16]);
    let epoch = run.model().cluster.topics[&wide]
        .partitions
        .get(0)
        .expect("the partition exists")
        .leader_epoch;
    assert!(epoch.0 <= 1, "{epoch:?}");
}

#[test]
fn a_coordinator_that_was_replaced_tells_nothing_of_how_it_was() {
    const GROUP: (&str, &str, i32) = ("g", "", -1);
    let mut run = calm();
    for topic in ["__consumer_offsets", "__transaction_state"] {
        assert!(run.model().create(topic, 1, 3, 2));
    }
    run.until_whole_for(Duration::from_millis(600));
    let begin = async |mut peer: Peer, offset| {
        peer.commit(GROUP, (WIDE, 0), offset, 8).await.unwrap();
        let request = InitProducerIdRequest {
            transactional_id: Some("t".to_owned()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let told: InitProducerIdResponse = peer.ask(&request, 4).await.unwrap();
        assert_eq!(told.error_code, 0);
        Producer { id: ProducerId(told.producer_id), epoch: told.producer_epoch }
    };
    let old = run.peer_of(1);
    run.visit(async move |_| begin(old, 5).await);
    // Clients still reach it.
    for other in [run.members[1].machine, run.members[2].machine, run.controller_machine] {
        run.world.cut_link(run.members[0].machine, other, true);
        run.world.cut_link(other, run.members[0].machine, true);
    }
    run.world.run_for(Duration::from_secs(2));
    let new = run.model().leader_of("__transaction_state", 0).unwrap();
    let (new, mut old) = (run.peer_of(new.0), run.peer_of(1));
    let told = run.visit(async move |_| {
        let producer = begin(new, 9).await;
        let batch = batch_of(&[0; 8], Some((producer, 0, true)));
        let sent = old.produce(11, Some("t"), -1, (WIDE, 0), &batch).await;
        // Another connection: that one may wait still.
        old.close();
        [sent, old.committed("g", WIDE, 0).await]
    });
    // Neither that the producer is fenced, nor that the group is at 5.
    assert!(told.iter().flatten().all(|(error, _)| error.is_retriable()), "{told:?}");
}

#[test]
fn a_coordinator_answers_without_controllers_while_its_followers_are_there() {
    let mut run = calm();
    assert!(run.model().create("__consumer_offsets", 1, 3, 2));
    run.until_whole_for(Duration::from_millis(600));
    run.world.pause(run.controller_machine, Duration::from_secs(3));
    run.world.run_for(Duration::from_secs(1));
    let mut peer = run.peer_of(1);
    run.visit(async move |mut leaders| {
        peer.commit(("g", "", -1), (WIDE, 0), 5, 8).await.unwrap();
        assert_eq!(peer.committed("g", WIDE, 0).await, Some((ErrorCode::None, 5)));
        assert_eq!(leaders.end_of("__consumer_offsets", 0).await, 2, "only who read has added one");
    });
    run.world.run_for(Duration::from_secs(3));
    run.until_whole_for(Duration::from_millis(600));
    while run.model().leader_of("__consumer_offsets", 0) == Some(BrokerId(1)) {
        run.elect_others();
    }
    run.until_whole_for(Duration::from_millis(100));
    let next = run.model().leader_of("__consumer_offsets", 0).unwrap();
    let mut peer = run.peer_of(next.0);
    run.visit(async move |mut leaders| {
        assert_eq!(peer.committed("g", WIDE, 0).await, Some((ErrorCode::None, 5)));
        assert_eq!(leaders.end_of("__consumer_offsets", 0).await, 2, "who is heard adds none");
    });
}

/// Of the first partition.
fn first_file() -> std::path::PathBuf {
    format!("/data/partitions/{}-0/{:020}.log", TopicId::from_random([1; 16]), 0).into()
}

/// The first broker leads a partition of which a closed file has lost its end; what was there before.
fn with_a_short_file() -> (Run, Records) {
    let mut run = calm();
    run.model().set(WIDE, "segment.bytes", "1024");
    run.world.run_for(Duration::from_millis(50));
    run.visit(async |mut leaders| {
        for value in 0..60 {
            leaders.produce(WIDE, 0, -1, &one_record(value)).await.unwrap();
        }
    });
    // With a producer there is a snapshot of producers, and a start reads no closed file.
    assert_eq!(send_numbered(&mut run, 1, 5, 0), ErrorCode::None);
    let before = run.read_all();
    // The journal has forgotten those bytes after that.
    run.restart_with(1, |_| ());
    run.restart_with(1, |disk| disk.cut(&first_file(), 3 * one_record(0).len() as u64));
    while run.model().leader_of(WIDE, 0) != Some(BrokerId(1)) {
        run.elect_others();
    }
    run.until_whole_for(Duration::from_millis(100));
    (run, before)
}

/// What the first broker says to who reads the first partition from there.
fn read_from_first(run: &mut Run, from: i64) -> ErrorCode {
    let mut peer = run.peer_of(1);
    run.visit(async move |_| peer.fetch(WIDE, &[(0, from)], false, 1 << 20).await.unwrap()[0].error)
}

#[test]
fn a_replica_that_cannot_be_mended_is_copied_anew() {
    let (mut run, before) = with_a_short_file();
    assert_eq!(read_from_first(&mut run, 4), ErrorCode::KafkaStorageError);
    run.wait("another leader", |run| run.model().leader_of(WIDE, 0) != Some(BrokerId(1)));
    run.until_whole_for(Duration::from_millis(600));
    while run.model().leader_of(WIDE, 0) != Some(BrokerId(1)) {
        run.elect_others();
    }
    run.until_whole_for(Duration::from_millis(100));
    assert_eq!(read_from_first(&mut run, 4), ErrorCode::None);
    assert_eq!(run.read_all(), before);
}

#[test]
fn a_replica_that_cannot_be_mended_and_is_needed_only_gives_up_the_lead() {
    let (mut run, _) = with_a_short_file();
    run.world.kill(run.members[2].machine);
    assert_eq!(read_from_first(&mut run, 4), ErrorCode::KafkaStorageError);
    run.wait("another leader", |run| run.model().leader_of(WIDE, 0) == Some(BrokerId(2)));
    run.world.run_for(Duration::from_secs(2));
    // Two must be in sync for that.
    assert_eq!(send_numbered(&mut run, 2, 1, 0), ErrorCode::None);
    run.world.run_for(Duration::from_secs(25));
    assert_eq!(
        read_from_first(&mut run, 4),
        ErrorCode::KafkaStorageError,
        "it has kept what it has"
    );
}

#[test]
fn a_replica_that_cannot_be_mended_is_kept_where_nobody_has_more() {
    let (mut run, _) = with_a_short_file();
    for broker in [2, 3] {
        run.restart_with(broker, |_| ());
        run.restart_with(broker, |disk| disk.cut(&first_file(), one_record(0).len() as u64));
    }
    assert_eq!(read_from_first(&mut run, 4), ErrorCode::KafkaStorageError);
    for _ in 0..450 {
        run.world.run_for(Duration::from_millis(100));
        assert_eq!(run.model().leader_of(WIDE, 0), Some(BrokerId(1)));
    }
    assert!(run.members[0].disk.byte_at(&first_file(), 2 * one_record(0).len() as u64).is_some());
}

/// What a broker says to the batch of this number of an idempotent producer, for the first partition.
fn send_numbered(run: &mut Run, broker: i32, id: i64, sequence: i32) -> ErrorCode {
    let mut peer = run.peer_of(broker);
    let producer = Producer { id: ProducerId(id), epoch: 0 };
    let batch = batch_of(&[0; 8], Some((producer, sequence, false)));
    run.visit(async move |_| peer.produce(9, None, -1, (WIDE, 0), &batch).await.unwrap().0)
}

/// The first producer's second batch and the second one's first were refused by a broker that would take them now.
fn check_nothing_overtakes(run: &mut Run, broker: i32, refused: ErrorCode) {
    assert_eq!(send_numbered(run, broker, 1, 2), refused, "no gap is told");
    assert_eq!(send_numbered(run, broker, 2, 1), refused, "who is not known does not begin midway");
    for (id, sequence) in [(1, 0), (1, 1), (1, 2), (2, 0), (2, 1)] {
        assert_eq!(send_numbered(run, broker, id, sequence), ErrorCode::None);
    }
    run.world.run_for(Duration::from_secs(1));
    assert_eq!(send_numbered(run, broker, 1, 9), ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(send_numbered(run, broker, 3, 9), ErrorCode::None, "it may have been forgotten");
}

#[test]
fn what_was_sent_behind_a_batch_that_came_before_its_leader_is_refused_alike() {
    let mut run = calm();
    assert_eq!(send_numbered(&mut run, 1, 1, 0), ErrorCode::None);
    assert_eq!(send_numbered(&mut run, 2, 1, 1), ErrorCode::NotLeaderOrFollower);
    run.world.run_for(Duration::from_secs(1));
    run.elect_others();
    run.until_whole_for(Duration::from_millis(100));
    check_nothing_overtakes(&mut run, 2, ErrorCode::NotLeaderOrFollower);
}

#[test]
fn what_was_sent_behind_a_batch_that_too_few_could_have_is_refused_alike() {
    let mut run = calm();
    assert_eq!(send_numbered(&mut run, 1, 1, 0), ErrorCode::None);
    (1..3).for_each(|number| run.world.pause(run.members[number].machine, Duration::from_secs(2)));
    run.world.run_for(Duration::from_millis(1_900));
    assert_eq!(send_numbered(&mut run, 1, 1, 1), ErrorCode::NotEnoughReplicas);
    run.until_whole_for(Duration::from_millis(50));
    check_nothing_overtakes(&mut run, 1, ErrorCode::NotEnoughReplicas);
}

#[test]
fn what_was_sent_behind_a_batch_that_a_full_disk_has_dropped_is_refused_alike() {
    let mut run = calm();
    assert!(run.model().create_on(&[1], "alone", 1, 1, 1));
    run.world.run_for(Duration::from_secs(2));
    let mut send = |sequence, capacity| {
        run.members[0].disk.set_capacity(capacity);
        run.world.run_for(Duration::from_millis(200));
        let (mut peer, producer) = (run.peer_of(1), Producer { id: ProducerId(1), epoch: 0 });
        let batch = batch_of(&[0; 600_000], Some((producer, sequence, false)));
        run.visit(async move |_| peer.produce(9, None, -1, ("alone", 0), &batch).await.unwrap().0)
    };
    let told = [send(0, Some(0)), send(1, None), send(0, None), send(1, None)];
    let full = ErrorCode::KafkaStorageError;
    assert_eq!(told, [full, full, ErrorCode::None, ErrorCode::None]);
}

#[test]
fn what_was_sent_behind_a_batch_whose_coordinator_was_away_is_refused_alike() {
    let mut run = calm();
    assert!(run.model().create_on(&[3], "__transaction_state", 1, 1, 1));
    run.world.run_for(Duration::from_secs(2));
    let producer = run.visit(async |mut leaders| producer_of(&mut leaders, "t").await);
    let send = |run: &mut Run, sequence| {
        let (mut peer, batch) =
            (run.peer_of(1), batch_of(&[0; 8], Some((producer, sequence, true))));
        run.visit(async move |_| {
            peer.produce(12, Some("t"), -1, (WIDE, 0), &batch).await.unwrap().0
        })
    };
    run.world.kill(run.members[2].machine);
    run.world.run_for(Duration::from_secs(1));
    let refused = send(&mut run, 0);
    assert!(refused.is_retriable(), "{refused:?}");
    run.start(3);
    run.until_whole_for(Duration::from_millis(100));
    assert_eq!(send(&mut run, 1), refused);
    assert_eq!(send_numbered(&mut run, 1, 77_000, 9), ErrorCode::None, "others are not concerned");
    assert_eq!([send(&mut run, 0), send(&mut run, 1)], [ErrorCode::None; 2]);
}

/// The first broker hears no controller, until others lead in its place. Clients and brokers still reach it.
fn replace_first(run: &mut Run) {
    run.world.cut_link(run.members[0].machine, run.controller_machine, true);
    run.world.cut_link(run.controller_machine, run.members[0].machine, true);
    run.world.run_for(Duration::from_secs(2));
    assert_eq!(run.model().leader_of(WIDE, 0), Some(BrokerId(2)));
}

#[test]
fn a_leader_that_was_replaced_has_no_consumer_give_up_its_offset() {
    let mut run = calm();
    replace_first(&mut run);
    assert_eq!(send_numbered(&mut run, 2, 1, 0), ErrorCode::None);
    assert_eq!(read_from_first(&mut run, 1), ErrorCode::NotLeaderOrFollower);
    let leader_epoch = Some(model::LeaderEpoch(1));
    let partitions = vec![OffsetForLeaderPartition { leader_epoch, ..Default::default() }];
    let topics = vec![OffsetForLeaderTopic { topic: WIDE.to_owned(), partitions }];
    let (mut old, request) =
        (run.peer_of(1), OffsetForLeaderEpochRequest { topics, ..Default::default() });
    let told: OffsetForLeaderEpochResponse =
        run.visit(async move |_| old.ask(&request, 3).await.unwrap());
    assert_eq!(told.topics[0].partitions[0].error_code, ErrorCode::NotLeaderOrFollower.code());
}

#[test]
fn a_leader_that_has_missed_a_marker_spoils_no_transaction() {
    let mut run = calm();
    assert!(run.model().create_on(&[3], "__transaction_state", 1, 1, 1));
    run.until_whole_for(Duration::from_millis(600));
    let (mut old, mut coordinator) = (run.peer_of(1), run.peer_of(3));
    let first = run.visit(async move |mut leaders| {
        let request = InitProducerIdRequest {
            transactional_id: Some("t".to_owned()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let told: InitProducerIdResponse = coordinator.ask(&request, 4).await.unwrap();
        let first = Producer { id: ProducerId(told.producer_id), epoch: told.producer_epoch };
        assert!(leaders.send_in("t", first, 0, (WIDE, 0), 0).await.1);
        first
    });
    // Here a quiet fetch waits for longer than a follower may lag: the first record can put it out of sync for a moment.
    run.until_whole_for(Duration::from_millis(100));
    replace_first(&mut run);
    let told = run.visit(async move |mut leaders| {
        let next = leaders.end("t", first, true, 0).await.unwrap();
        old.produce(12, Some("t"), -1, (WIDE, 0), &batch_of(&[0; 8], Some((next, 0, true)))).await
    });
    assert_eq!(told.map(|(error, _)| error), Some(ErrorCode::NotEnoughReplicas));
}
