//! Scripted scenarios on complete brokers, for the behavior that other brokers, clients and
//! operators rely on during faults.

use super::scenes::{WIDE, calm, calmed, commit_by_hand, fetch_as, producer_of};
use super::*;
use crate::clients::peer::{Peer, batch_of, one_record};
use admin::Outcome;
use client::Settings;
use model::{BatchBuilder, Compression, ErrorCode, Producer, ProducerId, TopicId};
use runtime::simulated::{Fault, Verb};
use wire::list_offsets::LATEST;
use wire::messages::*;

#[test]
fn distant_operator_sees_a_hanging_connection_between_brokers_and_no_unreachable_broker() {
    let mut run = calm();
    let machines = Vec::from_iter(run.members.iter().map(|member| member.machine));
    let delay = Duration::from_millis(200);
    let far = Link { delay: (delay, delay), ..Link::default() };
    for machine in &machines {
        run.world.set_link(run.client, *machine, far);
        run.world.set_link(*machine, run.client, far);
    }
    run.world.set_partitioned(machines[0], machines[2], true);
    let checks = run.run_client(async |_| {
        let (server, settings) = (format!("{}:9092", address_of(2)), Settings::plaintext("x"));
        let mut cluster = client::Cluster::open(&server, &settings).await.unwrap();
        admin::health_checks(&mut cluster, Duration::from_secs(3)).await.unwrap()
    });
    let outcome = |name| checks.iter().find(|check| check.name == name).map(|check| check.outcome);
    let outcomes = ["unreachable-brokers", "node-connections"].map(outcome);
    assert_eq!(outcomes, [Some(Outcome::Ok), Some(Outcome::Critical)], "{checks:#?}");
}

#[test]
fn a_replica_catches_up_over_a_slow_link() {
    let mut run = calm();
    let slow = Link { bytes_per_ms: 100, ..Link::default() };
    run.world.set_link(run.members[0].machine, run.members[1].machine, slow);
    let (batch, began) = (batch_of(&[7; 700_000], None), run.world.now());
    run.run_client(async move |mut leaders| leaders.produce(WIDE, 0, 1, &batch).await.unwrap());
    run.wait_until_stable(Duration::from_millis(600));
    assert!(run.world.now() > began + Duration::from_secs(7), "the transfer outlasts all timeouts");
}

#[test]
fn leadership_moves_when_a_single_replica_fails() {
    const EACCES: i32 = 13;
    let mut run = calm();
    let path = format!("{}-0", TopicId::from_random([1; 16]));
    let fault = Fault { verb: Verb::Open, path, after: 0, times: u64::MAX, errno: EACCES };
    run.model().set(WIDE, "segment.bytes", "1024");
    run.world.run_for(Duration::from_millis(50));
    run.members[0].disk.add_fault(fault);
    // Produce until the next segment file cannot be created.
    run.run_client(
        async |mut leaders| {
            while leaders.produce(WIDE, 0, -1, &one_record(0)).await.is_some() {}
        },
    );
    run.wait("another leader", |run| run.model().leader_of(WIDE, 0) == Some(BrokerId(2)));
    run.world.run_for(Duration::from_millis(50));
    run.run_client(async |mut leaders| leaders.produce(WIDE, 0, -1, &one_record(1)).await.unwrap());
    let before = run.read_all();
    run.restart_with(1, |disk| _ = disk.clear_faults());
    while run.model().leader_of(WIDE, 0) != Some(BrokerId(1)) {
        run.elect_others();
    }
    assert_eq!(run.read_all(), before);
}

#[test]
fn transaction_marker_is_rejected_immediately_while_the_isr_is_below_min_isr() {
    let mut run = calm();
    (1..3).for_each(|number| run.world.kill(run.members[number].machine));
    run.world.run_for(Duration::from_secs(1));
    let producer = Producer { id: ProducerId(7), epoch: 0 };
    let reported = run.run_client(async move |mut leaders| {
        while leaders.of(WIDE, 0).await.is_none() {}
        commit_by_hand(&mut leaders, producer, 0, 0).await
    });
    assert_eq!(reported, ErrorCode::NotEnoughReplicas);
}

#[test]
fn describe_topic_partitions_reports_offline_and_eligible_replicas() {
    let mut run = calmed(Run::new(0, true));
    run.create_topic(("strict", 1, 3, 3), TopicSettings::new());
    run.wait_for_admin();
    run.world.kill(run.members[2].machine);
    run.world.run_for(Duration::from_secs(2));
    let mut peer = run.peer_of(1);
    let request =
        DescribeTopicPartitionsRequest { response_partition_limit: 99, ..Default::default() };
    let response: DescribeTopicPartitionsResponse =
        run.run_client(async move |_| peer.request(&request, 0).await.unwrap());
    let strict = response.topics.iter().find(|one| one.name.as_deref() == Some("strict")).unwrap();
    assert_eq!(strict.partitions[0].offline_replicas, [3]);
    assert_eq!(strict.partitions[0].eligible_leader_replicas, Some(vec![3]));
}

#[test]
fn cluster_wide_default_is_described_for_brokers_and_topics() {
    const TOPIC: i8 = 2;
    const BROKER: i8 = 4;
    const OF_ALL_BROKERS: i8 = 3;
    let mut run = calmed(Run::new(0, true));
    let mut peer = run.peer_of(1);
    let response: DescribeConfigsResponse = run.run_client(async move |_| {
        let mut set = IncrementalAlterConfigsRequest::default();
        set.resources.push(Default::default());
        set.resources[0].resource_type = BROKER;
        set.resources[0].configs.push(Default::default());
        let one = &mut set.resources[0].configs[0];
        (one.name, one.value) = ("log.retention.ms".to_owned(), Some("123456789".to_owned()));
        peer.request::<_, IncrementalAlterConfigsResponse>(&set, 1).await.unwrap();
        let of = |(resource_type, name, key): (i8, &str, &str)| DescribeConfigsResource {
            resource_type,
            resource_name: name.to_owned(),
            configuration_keys: Some(vec![key.to_owned()]),
        };
        let resources = [(TOPIC, WIDE, "retention.ms"), (BROKER, "", "log.retention.ms")].map(of);
        let request = DescribeConfigsRequest { resources: resources.into(), ..Default::default() };
        peer.request(&request, 4).await.unwrap()
    });
    let entries = response.results.iter().flat_map(|result| &result.configs);
    let entries: Vec<_> = entries.map(|one| (one.value.as_deref(), one.config_source)).collect();
    assert_eq!(entries, [(Some("123456789"), OF_ALL_BROKERS); 2]);
}

#[test]
fn list_offsets_returns_log_end_to_follower_and_high_watermark_to_consumer() {
    let mut run = calm();
    run.world.pause(run.members[1].machine, Duration::from_millis(200));
    let mut leader = run.peer_of(1);
    let ends = run.run_client(async move |_| {
        leader.produce(9, None, 1, (WIDE, 0), &one_record(7)).await.unwrap();
        let mut ends = Vec::new();
        for replica_id in [2, -1] {
            let partitions = vec![ListOffsetsPartition { timestamp: LATEST, ..Default::default() }];
            let topics = vec![ListOffsetsTopic { name: WIDE.to_owned(), partitions }];
            let request = ListOffsetsRequest { replica_id, topics, ..Default::default() };
            let response: ListOffsetsResponse = leader.request(&request, 7).await.unwrap();
            ends.push(response.topics[0].partitions[0].offset);
        }
        ends
    });
    assert_eq!(ends, [1, 0]);
}

#[test]
fn compaction_ignores_records_above_high_watermark() {
    let mut run = calm();
    let compacted =
        [("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
    compacted.iter().for_each(|(name, value)| run.model().set(WIDE, name, value));
    let mut leader = run.peer_of(1);
    for value in 0..4u64 {
        let mut peer = run.peer_of(1);
        run.run_client(async move |_| {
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
    // Wait out `log.cleaner.backoff.ms`.
    run.world.run_for(Duration::from_secs(32));
    let got =
        run.run_client(async move |_| leader.fetch(WIDE, &[(0, 0)], false, 1 << 20).await.unwrap());
    assert_eq!(got[0].keyed, [(0, b'k', Some(0))]);
}

#[test]
fn returning_follower_adopts_leader_log_start_offset() {
    let mut run = calm();
    run.world.kill(run.members[1].machine);
    run.world.run_for(Duration::from_secs(1));
    let mut leader = run.peer_of(1);
    run.run_client(async move |mut leaders| {
        while leaders.of(WIDE, 0).await.is_none() {}
        for value in 0..6 {
            leaders.produce(WIDE, 0, -1, &one_record(value)).await.unwrap();
        }
        leaders.delete_records(WIDE, 3).await;
        // A leader repeats its log start offset only a few times, and the follower never sees these
        // responses.
        for _ in 0..5 {
            fetch_as(&mut leader, 2, TopicId::from_random([1; 16]), (3, None)).await.unwrap();
        }
    });
    // Any metadata change would make the leader send everything again.
    run.settings = vec![("weir.replica.mode", "shadow".to_owned())];
    run.start(2);
    run.world.run_for(Duration::from_secs(2));
    let mut follower = run.peer_of(2);
    let got = run.run_client(async move |_| {
        follower.fetch_with_epoch(WIDE, None, &[(0, 0)], false, 100, 0).await
    });
    assert_eq!(got.unwrap()[0].error, ErrorCode::OffsetOutOfRange);
}

#[test]
fn broker_with_duplicate_id_exits_after_retrying() {
    let mut run = calm();
    run.world.kill(run.members[2].machine);
    run.settings = vec![("node.id", "1".to_owned())];
    run.members[2].disk = Disk::default();
    run.members[2].machine = run.world.add_machine(address_of(9), run.members[2].disk.clone());
    run.settings.push(("listeners", format!("{}:9092", address_of(9))));
    run.start(3);
    run.world.run_for(Duration::from_secs(55));
    assert_eq!(*run.members[2].ended.borrow(), None, "the broker is still retrying");
    run.world.run_for(Duration::from_secs(10));
    assert!(run.members[2].ended.take().unwrap().unwrap_err().contains("choose another ID"));
}

#[test]
fn describe_configs_reports_remote_storage_enable() {
    const TIERED: &str = "remote.storage.enable";
    let mut run = calm();
    run.model().set(WIDE, TIERED, "true");
    run.world.run_for(Duration::from_millis(200));
    let (resource_name, configuration_keys) = (WIDE.to_owned(), Some(vec![TIERED.to_owned()]));
    let resources =
        vec![DescribeConfigsResource { resource_type: 2, resource_name, configuration_keys }];
    let (mut peer, request) =
        (run.peer_of(1), DescribeConfigsRequest { resources, ..Default::default() });
    let response: DescribeConfigsResponse =
        run.run_client(async move |_| peer.request(&request, 4).await.unwrap());
    assert_eq!(response.results[0].configs[0].value.as_deref(), Some("true"));
}

#[test]
fn broker_advertises_kraft_version() {
    let mut run = calmed(Run::new(0, true));
    let mut peer = run.peer_of(1);
    let response: ApiVersionsResponse = run
        .run_client(async move |_| peer.request(&ApiVersionsRequest::default(), 4).await.unwrap());
    assert!(response.features.iter().any(|one| one.name == "kraft.version" && one.level == 1));
}

#[test]
fn write_txn_markers_response_merges_the_markers_of_one_producer_into_one_result() {
    let marker = |index| WritableTxnMarker {
        producer_id: 7,
        topics: vec![WritableTxnMarkerTopic {
            name: WIDE.to_owned(),
            partition_indexes: vec![index],
        }],
        ..Default::default()
    };
    let (mut run, request) =
        (calm(), WriteTxnMarkersRequest { markers: vec![marker(1), marker(0)] });
    let mut peer = run.peer_of(1);
    let response: WriteTxnMarkersResponse =
        run.run_client(async move |_| peer.request(&request, 1).await.unwrap());
    let [only] = &response.markers[..] else { panic!("{response:?}") };
    let errors: Vec<_> = only.topics.iter().map(|topic| topic.partitions[0].error_code).collect();
    assert_eq!(errors, [ErrorCode::NotLeaderOrFollower.code(), 0]);
}

#[test]
fn batched_add_partitions_to_txn_are_processed_concurrently() {
    const STATES: &str = "__transaction_state";
    let mut run = calm();
    assert!(run.model().create(STATES, 1, 3, 2));
    run.wait_until_stable(Duration::from_millis(200));
    let (alone, twelve) = run.run_client(async |mut leaders| {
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
            let request = AddPartitionsToTxnRequest { transactions, ..Default::default() };
            let began = runtime::clock::now();
            let response: AddPartitionsToTxnResponse =
                coordinator.request(&request, 4).await.unwrap();
            assert!(
                response.transactions.iter().all(|one| one.topics[0].partitions[0].error_code == 0)
            );
            runtime::clock::now().since(began)
        };
        (time_of(transactions.split_off(12)).await, time_of(transactions).await)
    });
    assert!(twelve < 4 * alone, "{twelve} ns against {alone}");
}

#[test]
fn slowly_loading_coordinator_returns_load_in_progress() {
    const OFFSETS: &str = "__consumer_offsets";
    let mut run = calm();
    assert!(run.model().create(OFFSETS, 1, 3, 2));
    run.wait_until_stable(Duration::from_millis(200));
    let mut peer = run.peer_of(1);
    run.run_client(async move |_| peer.commit(("g", "", -1), (WIDE, 0), 5, 8).await.unwrap());
    // The restart removes the log from the broker's memory.
    run.restart_with(2, |_| ());
    run.wait_until_stable(Duration::from_millis(200));
    run.members[1].disk.set_slowness(20_000);
    run.world.kill(run.members[0].machine);
    run.wait("another leader", |run| run.model().leader_of(OFFSETS, 0) == Some(BrokerId(2)));
    let mut peer = run.peer_of(2);
    run.run_client(async move |_| {
        let group_id = "g".to_owned();
        let leave = LeaveGroupRequest { group_id: group_id.clone(), ..Default::default() };
        loop {
            let response: LeaveGroupResponse = peer.request(&leave, 0).await.unwrap();
            match ErrorCode::from_code(response.error_code) {
                ErrorCode::CoordinatorLoadInProgress => break,
                other => assert_eq!(other, ErrorCode::NotCoordinator),
            }
        }
        let beat = HeartbeatRequest { group_id, ..Default::default() };
        let response: HeartbeatResponse = peer.request(&beat, 0).await.unwrap();
        assert_eq!(response.error_code, 0, "classic heartbeats never get this error");
    });
}

/// A disk slowness at which each operation takes from a second to minutes.
const HANGS: u64 = 1_000_000;

/// A fault-free cluster in which broker 1 also detects slow disks.
fn calm_with_slow_disk_detection(seed: u64, lag_ms: u64) -> Run {
    let mut run = Run::new(seed, false);
    run.settings = vec![
        ("weir.replica.slow.ms", "80".to_owned()),
        ("replica.lag.time.max.ms", lag_ms.to_string()),
    ];
    calmed(run)
}

#[test]
fn leadership_moves_when_leader_disk_hangs() {
    // Followers get records from a leader with a hung disk only if the segment file exists and the
    // tail cache is in shared memory.
    for (seed, before) in [(0, 0), (0, 8), (1, 8), (2, 8), (3, 8)] {
        let mut run = calm_with_slow_disk_detection(seed, 250);
        run.run_client(async move |mut leaders| {
            for value in 0..before {
                leaders.produce(WIDE, 0, -1, &one_record(value)).await.unwrap();
                timer::sleep(Duration::from_millis(30)).await;
            }
        });
        run.members[0].disk.set_slowness(HANGS);
        let offset = run.run_client(async |mut leaders| {
            loop {
                if let Some(offset) = leaders.produce(WIDE, 0, -1, &one_record(99)).await {
                    break offset;
                }
            }
        });
        assert_eq!(run.model().leader_of(WIDE, 0), Some(BrokerId(2)), "seed {seed}");
        // Operations in flight would stay slow even after the disk is healed.
        run.world.cut_power(run.members[0].machine);
        run.heal(0);
        run.start(1);
        run.wait_until_stable(Duration::from_millis(600));
        let all = run.read_all();
        assert!(all[&name_of(WIDE, 0)].contains(&(offset, 99)), "{all:?}");
        run.elect_others();
        assert_eq!(run.model().leader_of(WIDE, 0), Some(BrokerId(1)), "the broker can lead again");
        assert_eq!(run.read_all(), all);
    }
}

#[test]
fn resigned_leader_rejects_produce_while_its_catalog_write_hangs() {
    let mut run = calm_with_slow_disk_detection(0, 250);
    run.run_client(async |mut leaders| leaders.produce(WIDE, 0, -1, &one_record(1)).await.unwrap());
    run.members[0].disk.set_slowness(HANGS);
    // This topic config change makes the broker write its catalog to the hung disk.
    run.model().set(WIDE, "retention.ms", "999999999");
    run.run_client(
        async |mut leaders| {
            while leaders.produce(WIDE, 0, -1, &one_record(2)).await.is_none() {}
        },
    );
    assert_eq!(run.model().leader_of(WIDE, 0), Some(BrokerId(2)));
    let mut old = run.peer_of(1);
    let reported =
        run.run_client(async move |_| old.produce(9, None, 1, (WIDE, 0), &one_record(3)).await);
    assert_eq!(reported.map(|(error, _)| error), Some(ErrorCode::NotLeaderOrFollower));
}

#[test]
fn leader_with_hung_disk_at_min_isr_keeps_leadership_and_isr() {
    let mut run = calm_with_slow_disk_detection(0, 250);
    run.model().set(WIDE, "min.insync.replicas", "3");
    run.world.run_for(Duration::from_millis(50));
    run.members[0].disk.set_slowness(HANGS);
    let reported =
        run.run_client(async |mut leaders| leaders.produce(WIDE, 0, -1, &one_record(7)).await);
    assert_eq!(reported, None);
    for _ in 0..40 {
        run.world.run_for(Duration::from_millis(50));
        assert_eq!(run.model().leader_of(WIDE, 0), Some(BrokerId(1)));
        assert!(run.is_fully_replicated(), "{}", run.describe());
    }
}

#[test]
fn leadership_does_not_rotate_while_all_disks_are_slow() {
    let mut run = calm_with_slow_disk_detection(0, 30_000);
    run.members.iter().for_each(|member| member.disk.set_slowness(1_000));
    run.run_client(async |mut leaders| {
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
fn deposed_coordinator_serves_no_stale_state() {
    const GROUP: (&str, &str, i32) = ("g", "", -1);
    let mut run = calm();
    for topic in ["__consumer_offsets", "__transaction_state"] {
        assert!(run.model().create(topic, 1, 3, 2));
    }
    run.wait_until_stable(Duration::from_millis(600));
    let begin = async |mut peer: Peer, offset| {
        peer.commit(GROUP, (WIDE, 0), offset, 8).await.unwrap();
        let request = InitProducerIdRequest {
            transactional_id: Some("t".to_owned()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let response: InitProducerIdResponse = peer.request(&request, 4).await.unwrap();
        assert_eq!(response.error_code, 0);
        Producer { id: ProducerId(response.producer_id), epoch: response.producer_epoch }
    };
    let old = run.peer_of(1);
    run.run_client(async move |_| begin(old, 5).await);
    // Clients can still reach the old coordinator.
    for other in [run.members[1].machine, run.members[2].machine, run.controller_machine] {
        run.world.set_partitioned(run.members[0].machine, other, true);
        run.world.set_partitioned(other, run.members[0].machine, true);
    }
    run.world.run_for(Duration::from_secs(2));
    let new = run.model().leader_of("__transaction_state", 0).unwrap();
    let (new, mut old) = (run.peer_of(new.0), run.peer_of(1));
    let response = run.run_client(async move |_| {
        let producer = begin(new, 9).await;
        let batch = batch_of(&[0; 8], Some((producer, 0, true)));
        let sent = old.produce(11, Some("t"), -1, (WIDE, 0), &batch).await;
        // Use a new connection, because the produce request may still be pending.
        old.close();
        [sent, old.committed("g", WIDE, 0).await]
    });
    // The old coordinator must report neither that the producer is fenced nor the stale offset 5.
    assert!(response.iter().flatten().all(|(error, _)| error.is_retriable()), "{response:?}");
}

#[test]
fn coordinator_responds_without_controller_while_followers_fetch() {
    let mut run = calm();
    assert!(run.model().create("__consumer_offsets", 1, 3, 2));
    run.wait_until_stable(Duration::from_millis(600));
    run.world.pause(run.controller_machine, Duration::from_secs(3));
    run.world.run_for(Duration::from_secs(1));
    let mut peer = run.peer_of(1);
    run.run_client(async move |mut leaders| {
        peer.commit(("g", "", -1), (WIDE, 0), 5, 8).await.unwrap();
        assert_eq!(peer.committed("g", WIDE, 0).await, Some((ErrorCode::None, 5)));
        assert_eq!(leaders.end_of("__consumer_offsets", 0).await, 2, "only the read adds a record");
    });
    run.world.run_for(Duration::from_secs(3));
    run.wait_until_stable(Duration::from_millis(600));
    while run.model().leader_of("__consumer_offsets", 0) == Some(BrokerId(1)) {
        run.elect_others();
    }
    run.wait_until_stable(Duration::from_millis(100));
    let next = run.model().leader_of("__consumer_offsets", 0).unwrap();
    let mut peer = run.peer_of(next.0);
    run.run_client(async move |mut leaders| {
        assert_eq!(peer.committed("g", WIDE, 0).await, Some((ErrorCode::None, 5)));
        assert_eq!(leaders.end_of("__consumer_offsets", 0).await, 2, "this read adds no record");
    });
}

/// The path of the first segment of partition 0.
fn first_file() -> std::path::PathBuf {
    format!("/data/partitions/{}-0/{:020}.log", TopicId::from_random([1; 16]), 0).into()
}

/// Makes broker 1 lead a partition with a truncated closed segment. Also returns the original
/// records.
fn with_truncated_segment() -> (Run, Records) {
    let mut run = Run::new(0, false);
    // The scrubber would repair the segment after the start, before a read finds it.
    run.settings.push(("weir.scrub.interval.ms", "0".to_owned()));
    let mut run = calmed(run);
    run.model().set(WIDE, "segment.bytes", "1024");
    run.world.run_for(Duration::from_millis(50));
    run.run_client(async |mut leaders| {
        for value in 0..60 {
            leaders.produce(WIDE, 0, -1, &one_record(value)).await.unwrap();
        }
    });
    // An idempotent producer causes a producer snapshot, so a restart reads no closed segment.
    assert_eq!(send_numbered(&mut run, 1, 5, 0), ErrorCode::None);
    let before = run.read_all();
    // After this restart, the journal no longer holds a copy of the closed segment's bytes.
    run.restart_with(1, |_| ());
    run.restart_with(1, |disk| disk.truncate(&first_file(), 3 * one_record(0).len() as u64));
    while run.model().leader_of(WIDE, 0) != Some(BrokerId(1)) {
        run.elect_others();
    }
    run.wait_until_stable(Duration::from_millis(100));
    (run, before)
}

/// Fetches partition 0 from broker 1 at this offset, and returns the error code.
fn read_from_first(run: &mut Run, from: i64) -> ErrorCode {
    let mut peer = run.peer_of(1);
    run.run_client(async move |_| {
        peer.fetch(WIDE, &[(0, from)], false, 1 << 20).await.unwrap()[0].error
    })
}

#[test]
fn unrepairable_replica_is_replicated_from_scratch() {
    let (mut run, before) = with_truncated_segment();
    run.members[0].disk.make_unreadable(&first_file(), 0);
    assert_eq!(read_from_first(&mut run, 4), ErrorCode::KafkaStorageError);
    run.wait("another leader", |run| run.model().leader_of(WIDE, 0) != Some(BrokerId(1)));
    run.wait_until_stable(Duration::from_millis(600));
    while run.model().leader_of(WIDE, 0) != Some(BrokerId(1)) {
        run.elect_others();
    }
    run.wait_until_stable(Duration::from_millis(100));
    assert_eq!(read_from_first(&mut run, 4), ErrorCode::None);
    assert_eq!(run.read_all(), before);
}

#[test]
fn unrepairable_replica_needed_for_min_isr_only_resigns_leadership() {
    let (mut run, _) = with_truncated_segment();
    run.members[0].disk.make_unreadable(&first_file(), 0);
    run.world.kill(run.members[2].machine);
    assert_eq!(read_from_first(&mut run, 4), ErrorCode::KafkaStorageError);
    run.wait("another leader", |run| run.model().leader_of(WIDE, 0) == Some(BrokerId(2)));
    run.world.run_for(Duration::from_secs(2));
    // This produce needs two in-sync replicas.
    assert_eq!(send_numbered(&mut run, 2, 1, 0), ErrorCode::None);
    run.world.run_for(Duration::from_secs(25));
    assert_eq!(
        read_from_first(&mut run, 4),
        ErrorCode::KafkaStorageError,
        "the replica was not discarded"
    );
}

#[test]
fn unrepairable_replica_is_kept_if_no_other_replica_has_more() {
    let (mut run, _) = with_truncated_segment();
    for broker in [2, 3] {
        run.restart_with(broker, |_| ());
        run.restart_with(broker, |disk| disk.truncate(&first_file(), one_record(0).len() as u64));
    }
    assert_eq!(read_from_first(&mut run, 4), ErrorCode::KafkaStorageError);
    for _ in 0..450 {
        run.world.run_for(Duration::from_millis(100));
        assert_eq!(run.model().leader_of(WIDE, 0), Some(BrokerId(1)));
    }
    assert!(run.members[0].disk.byte_at(&first_file(), 2 * one_record(0).len() as u64).is_some());
}

/// Sends an idempotent producer's batch with this sequence number to partition 0, and returns the
/// error code.
fn send_numbered(run: &mut Run, broker: i32, id: i64, sequence: i32) -> ErrorCode {
    let mut peer = run.peer_of(broker);
    let producer = Producer { id: ProducerId(id), epoch: 0 };
    let batch = batch_of(&[0; 8], Some((producer, sequence, false)));
    run.run_client(async move |_| peer.produce(9, None, -1, (WIDE, 0), &batch).await.unwrap().0)
}

/// Checks that a producer's later batches get the error `refused` until its rejected batch is sent
/// again, so that they cannot overtake it. The caller has had producer 1's second batch rejected,
/// producer 2's first batch is missing too, and the broker would accept both now.
fn check_nothing_overtakes(run: &mut Run, broker: i32, refused: ErrorCode) {
    assert_eq!(send_numbered(run, broker, 1, 2), refused, "no sequence gap is reported");
    assert_eq!(send_numbered(run, broker, 2, 1), refused, "a new producer cannot skip a batch");
    for (id, sequence) in [(1, 0), (1, 1), (1, 2), (2, 0), (2, 1)] {
        assert_eq!(send_numbered(run, broker, id, sequence), ErrorCode::None);
    }
    run.world.run_for(Duration::from_secs(1));
    assert_eq!(send_numbered(run, broker, 1, 9), ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(send_numbered(run, broker, 3, 9), ErrorCode::None, "its state may have expired");
}

#[test]
fn batches_after_one_rejected_as_not_leader_get_the_same_error() {
    let mut run = calm();
    assert_eq!(send_numbered(&mut run, 1, 1, 0), ErrorCode::None);
    assert_eq!(send_numbered(&mut run, 2, 1, 1), ErrorCode::NotLeaderOrFollower);
    run.world.run_for(Duration::from_secs(1));
    run.elect_others();
    run.wait_until_stable(Duration::from_millis(100));
    check_nothing_overtakes(&mut run, 2, ErrorCode::NotLeaderOrFollower);
}

#[test]
fn batches_after_one_rejected_below_min_isr_get_the_same_error() {
    let mut run = calm();
    assert_eq!(send_numbered(&mut run, 1, 1, 0), ErrorCode::None);
    (1..3).for_each(|number| run.world.pause(run.members[number].machine, Duration::from_secs(2)));
    run.world.run_for(Duration::from_millis(1_900));
    assert_eq!(send_numbered(&mut run, 1, 1, 1), ErrorCode::NotEnoughReplicas);
    run.wait_until_stable(Duration::from_millis(50));
    check_nothing_overtakes(&mut run, 1, ErrorCode::NotEnoughReplicas);
}

#[test]
fn batches_after_one_dropped_by_full_disk_get_the_same_error() {
    let mut run = calm();
    assert!(run.model().create_on(&[1], "alone", 1, 1, 1));
    run.world.run_for(Duration::from_secs(2));
    let mut send = |sequence, capacity| {
        run.members[0].disk.set_capacity(capacity);
        run.world.run_for(Duration::from_millis(200));
        let (mut peer, producer) = (run.peer_of(1), Producer { id: ProducerId(1), epoch: 0 });
        let batch = batch_of(&[0; 600_000], Some((producer, sequence, false)));
        run.run_client(async move |_| {
            peer.produce(9, None, -1, ("alone", 0), &batch).await.unwrap().0
        })
    };
    let reported = [send(0, Some(0)), send(1, None), send(0, None), send(1, None)];
    let full = ErrorCode::KafkaStorageError;
    assert_eq!(reported, [full, full, ErrorCode::None, ErrorCode::None]);
}

#[test]
fn follower_joins_a_leader_whose_full_disk_dropped_appends_from_before_its_election() {
    // The election must fall between the follower's append and the failure of its flush.
    for elected_after_ms in [0, 10, 20, 40, 80, 160] {
        let mut run = calm();
        run.world.kill(run.members[2].machine);
        run.world.run_for(Duration::from_secs(2));
        let disk = run.members[1].disk.clone();
        disk.set_slowness(400);
        disk.set_capacity(Some(0));
        let batch = batch_of(&[0; 100_000], None);
        run.run_client(async move |mut leaders| leaders.produce(WIDE, 0, 1, &batch).await.unwrap());
        run.world.run_for(Duration::from_millis(elected_after_ms));
        run.model().elect(TopicId::from_random([1; 16]), BrokerId(2));
        run.world.run_for(Duration::from_secs(2));
        disk.set_slowness(0);
        disk.set_capacity(None);
        run.world.run_for(Duration::from_secs(15));
        run.start(3);
        run.wait("a full ISR", |run| run.is_fully_replicated());
    }
}

#[test]
fn consumer_without_leader_epoch_leaves_a_follower_outside_the_isr() {
    let mut run = calm();
    let errors = |run: &mut Run| {
        [0, 1].map(|from| {
            let mut follower = run.peer_of(2);
            run.run_client(async move |_| {
                follower.fetch_with_epoch(WIDE, None, &[(0, from)], false, 100, 0).await.unwrap()[0]
                    .error
            })
        })
    };
    assert_eq!(send_numbered(&mut run, 1, 1, 0), ErrorCode::None);
    run.wait_until_stable(Duration::from_millis(600));
    assert_eq!(errors(&mut run), [ErrorCode::None; 2]);
    run.world.set_partitioned(run.members[0].machine, run.members[1].machine, true);
    run.run_client(async |mut leaders| leaders.produce(WIDE, 0, 1, &one_record(7)).await.unwrap());
    run.world.run_for(Duration::from_secs(3));
    assert_eq!(errors(&mut run), [ErrorCode::None, ErrorCode::NotLeaderOrFollower]);
}

/// A topic with `min.insync.replicas=1`, so that no replica outside the ISR is eligible.
const NO_ELR: &str = TOPICS[1].0;

/// Leaves broker 1 as the last ISR member of a partition while its replica is reported as lost, and
/// restarts the first `brokers`. Returns the partition's leader.
fn leader_after_last_replica_was_lost(
    mut run: Run,
    brokers: i32,
    change: impl FnOnce(&Disk),
) -> Option<BrokerId> {
    for broker in [1, 2] {
        run.world.kill(run.members[broker].machine);
    }
    run.world.run_for(Duration::from_secs(2));
    run.world.kill(run.members[0].machine);
    let partitions = vec![AssignedPartition { partition_index: 0 }];
    let topics = vec![AssignedTopic { topic_id: TopicId::from_random([2; 16]), partitions }];
    let directories = vec![AssignedDirectory { id: wire::metadata_records::LOST, topics }];
    let broker_epoch = run.model().cluster.brokers[&BrokerId(1)].epoch;
    run.model().assign(&AssignReplicasToDirsRequest { broker_id: 1, broker_epoch, directories });
    run.world.run_for(Duration::from_secs(2));
    change(&run.members[0].disk);
    (1..=brokers).for_each(|broker| run.start(broker));
    run.world.run_for(Duration::from_secs(15));
    assert_eq!(run.all_brokers_active(), brokers == 3);
    run.model().leader_of(NO_ELR, 0).filter(|leader| leader.0 >= 0)
}

#[test]
fn lost_replica_of_an_empty_partition_leads_again() {
    assert_eq!(leader_after_last_replica_was_lost(calm(), 3, |_| ()), Some(BrokerId(1)));
    // With ELR, its place in the ISR proves that its disk was not replaced.
    let run = calm();
    run.model().set_feature(metadata::features::ELIGIBLE_LEADERS, 1);
    assert_eq!(leader_after_last_replica_was_lost(run, 1, |_| ()), Some(BrokerId(1)));
}

#[test]
fn lost_replica_on_a_new_disk_does_not_lead_replicas_with_records() {
    let mut run = calm();
    run.run_client(async |mut leaders| {
        leaders.produce(NO_ELR, 0, -1, &one_record(7)).await.unwrap()
    });
    assert_eq!(
        leader_after_last_replica_was_lost(run, 3, |disk| disk.lose(Path::new("/data"))),
        None
    );
}

#[test]
fn batches_after_one_rejected_without_coordinator_get_the_same_error() {
    let mut run = calm();
    assert!(run.model().create_on(&[3], "__transaction_state", 1, 1, 1));
    run.world.run_for(Duration::from_secs(2));
    let producer = run.run_client(async |mut leaders| producer_of(&mut leaders, "t").await);
    let send = |run: &mut Run, sequence| {
        let (mut peer, batch) =
            (run.peer_of(1), batch_of(&[0; 8], Some((producer, sequence, true))));
        run.run_client(async move |_| {
            peer.produce(12, Some("t"), -1, (WIDE, 0), &batch).await.unwrap().0
        })
    };
    run.world.kill(run.members[2].machine);
    run.world.run_for(Duration::from_secs(1));
    let refused = send(&mut run, 0);
    assert!(refused.is_retriable(), "{refused:?}");
    run.start(3);
    run.wait_until_stable(Duration::from_millis(100));
    assert_eq!(send(&mut run, 1), refused);
    assert_eq!(send_numbered(&mut run, 1, 77_000, 9), ErrorCode::None, "others are not affected");
    assert_eq!([send(&mut run, 0), send(&mut run, 1)], [ErrorCode::None; 2]);
}

/// Partitions broker 1 from the controller until other brokers take over its leaderships. Clients
/// and brokers can still reach it.
fn replace_first(run: &mut Run) {
    run.world.set_partitioned(run.members[0].machine, run.controller_machine, true);
    run.world.set_partitioned(run.controller_machine, run.members[0].machine, true);
    run.world.run_for(Duration::from_secs(2));
    assert_eq!(run.model().leader_of(WIDE, 0), Some(BrokerId(2)));
}

#[test]
fn deposed_leader_does_not_make_consumer_reset_its_offset() {
    let mut run = calm();
    replace_first(&mut run);
    assert_eq!(send_numbered(&mut run, 2, 1, 0), ErrorCode::None);
    assert_eq!(read_from_first(&mut run, 1), ErrorCode::NotLeaderOrFollower);
    let leader_epoch = Some(model::LeaderEpoch(1));
    let partitions = vec![OffsetForLeaderPartition { leader_epoch, ..Default::default() }];
    let topics = vec![OffsetForLeaderTopic { topic: WIDE.to_owned(), partitions }];
    let (mut old, request) =
        (run.peer_of(1), OffsetForLeaderEpochRequest { topics, ..Default::default() });
    let response: OffsetForLeaderEpochResponse =
        run.run_client(async move |_| old.request(&request, 3).await.unwrap());
    assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::NotLeaderOrFollower.code());
}

#[test]
fn deposed_leader_that_missed_marker_returns_retriable_error() {
    let mut run = calm();
    assert!(run.model().create_on(&[3], "__transaction_state", 1, 1, 1));
    run.wait_until_stable(Duration::from_millis(600));
    let (mut old, mut coordinator) = (run.peer_of(1), run.peer_of(3));
    let first = run.run_client(async move |mut leaders| {
        let request = InitProducerIdRequest {
            transactional_id: Some("t".to_owned()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let response: InitProducerIdResponse = coordinator.request(&request, 4).await.unwrap();
        let first =
            Producer { id: ProducerId(response.producer_id), epoch: response.producer_epoch };
        assert!(leaders.send_in("t", first, 0, (WIDE, 0), 0).await.1);
        first
    });
    // In this setup an idle fetch waits longer than a follower may lag, so the first record can
    // briefly remove a follower from the ISR.
    run.wait_until_stable(Duration::from_millis(100));
    replace_first(&mut run);
    let response = run.run_client(async move |mut leaders| {
        let next = leaders.end("t", first, true, 0).await.unwrap();
        old.produce(12, Some("t"), -1, (WIDE, 0), &batch_of(&[0; 8], Some((next, 0, true)))).await
    });
    assert_eq!(response.map(|(error, _)| error), Some(ErrorCode::NotEnoughReplicas));
}
