//! Protocol-level tests of consumer groups, committed offsets, topic configs and fetch sessions in
//! a broker process, including the state that survives SIGKILL.

use crate::common::{BrokerExt, Client, Mounted, batch, single_node, start_broker};
use coordinator::{StoredRecord, read_record};
use model::{Compression, ErrorCode, LeaderEpoch, RecordBatch};
use std::collections::BTreeMap;
use std::io::Write;
use std::time::{Duration, Instant};
use testkit::eventually;
use wire::ApiKey;
use wire::fetch::{self, FetchLimits, FetchPosition};
use wire::header::read_response_header;
use wire::messages::*;

const NO_DELAY: [&str; 2] = ["--group.initial.rebalance.delay.ms", "0"];

fn join(group: &str, member_id: &str, metadata: &[u8]) -> JoinGroupRequest {
    let protocol = JoinGroupProtocol { name: "range".to_owned(), metadata: metadata.to_vec() };
    JoinGroupRequest {
        group_id: group.to_owned(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        member_id: member_id.to_owned(),
        protocol_type: "consumer".to_owned(),
        protocols: vec![protocol],
        ..Default::default()
    }
}

/// Joins an empty group with two JoinGroup requests and syncs an assignment. Returns the member ID
/// and the generation.
fn join_alone(client: &mut Client, group: &str) -> (String, i32) {
    let first: JoinGroupResponse = client.call(&join(group, "", b"garbage"), 5);
    assert_eq!(first.error_code, ErrorCode::MemberIdRequired.code());
    assert!(first.member_id.starts_with("test-"), "{first:?}");
    let joined: JoinGroupResponse = client.call(&join(group, &first.member_id, b"garbage"), 5);
    assert_eq!((joined.error_code, &joined.leader), (0, &first.member_id));
    assert_eq!(joined.members.len(), 1);
    let assignments =
        vec![SyncGroupAssignment { member_id: first.member_id.clone(), assignment: vec![7; 9] }];
    let request = SyncGroupRequest {
        group_id: group.to_owned(),
        generation_id: joined.generation_id,
        member_id: first.member_id.clone(),
        assignments,
        ..Default::default()
    };
    let synced: SyncGroupResponse = client.call(&request, 3);
    assert_eq!((synced.error_code, synced.assignment), (0, vec![7; 9]));
    (first.member_id, joined.generation_id)
}

fn heartbeat(client: &mut Client, group: &str, member: &str, generation: i32) -> ErrorCode {
    let request = HeartbeatRequest {
        group_id: group.to_owned(),
        generation_id: generation,
        member_id: member.to_owned(),
        ..Default::default()
    };
    let response: HeartbeatResponse = client.call(&request, 3);
    ErrorCode::from_code(response.error_code)
}

fn commit_of(group: &str, offsets: &[(&str, i32, i64)]) -> OffsetCommitRequest {
    let topic = |(name, partition_index, committed_offset): &(&str, i32, i64)| OffsetCommitTopic {
        name: (*name).to_owned(),
        partitions: vec![OffsetCommitPartition {
            partition_index: *partition_index,
            committed_offset: *committed_offset,
            committed_leader_epoch: Some(LeaderEpoch(3)),
            committed_metadata: Some(format!("note {committed_offset}")),
        }],
        ..Default::default()
    };
    OffsetCommitRequest {
        group_id: group.to_owned(),
        topics: offsets.iter().map(topic).collect(),
        ..Default::default()
    }
}

fn errors(response: &OffsetCommitResponse) -> Vec<ErrorCode> {
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| ErrorCode::from_code(partition.error_code)).collect()
}

/// Returns the committed offset, leader epoch and metadata of a partition.
fn committed(client: &mut Client, group: &str, topic: &str, index: i32) -> (i64, i32, String) {
    let topics = vec![OffsetFetchTopic {
        name: topic.to_owned(),
        partition_indexes: vec![index],
        ..Default::default()
    }];
    let requested =
        OffsetFetchGroup { group_id: group.to_owned(), topics: Some(topics), ..Default::default() };
    let request = OffsetFetchRequest { groups: vec![requested], ..Default::default() };
    // Like a real client, this retries while the coordinator loads the offsets after a restart.
    let mut group = eventually("the coordinator has loaded", || {
        let mut response: OffsetFetchResponse = client.call(&request, 9);
        let group = response.groups.remove(0);
        let is_loading = group.error_code == ErrorCode::CoordinatorLoadInProgress.code();
        (!is_loading).then_some(group)
    });
    assert_eq!(group.error_code, 0);
    let found = group.topics.remove(0).partitions.remove(0);
    let epoch = found.committed_leader_epoch.map_or(-1, |epoch| epoch.0);
    (found.committed_offset.unwrap_or(-1), epoch, found.metadata.unwrap())
}

#[test]
fn members_and_offsets_survive_sigkill() {
    let mut broker = start_broker(&NO_DELAY);
    let mut client = broker.client();
    client.create("t", 2);
    let (member, generation) = join_alone(&mut client, "g");
    assert_eq!(heartbeat(&mut client, "g", &member, generation), ErrorCode::None);
    assert_eq!(heartbeat(&mut client, "g", &member, generation + 1), ErrorCode::IllegalGeneration);
    assert_eq!(heartbeat(&mut client, "g", "who", generation), ErrorCode::UnknownMemberId);
    let mut request = commit_of("g", &[("t", 0, 10), ("t", 1, 20), ("nope", 0, 1)]);
    // A commit without a member ID is rejected while the group has members.
    let refused: OffsetCommitResponse = client.call(&request, 7);
    let expected = [
        ErrorCode::UnknownMemberId,
        ErrorCode::UnknownMemberId,
        ErrorCode::UnknownTopicOrPartition,
    ];
    assert_eq!(errors(&refused), expected);
    (request.member_id, request.generation_id) = (member.clone(), generation);
    request.topics[1].partitions[0].committed_metadata = Some("x".repeat(5000));
    let mixed: OffsetCommitResponse = client.call(&request, 7);
    let expected =
        [ErrorCode::None, ErrorCode::OffsetMetadataTooLarge, ErrorCode::UnknownTopicOrPartition];
    assert_eq!(errors(&mixed), expected);
    assert_eq!(committed(&mut client, "g", "t", 0), (10, 3, "note 10".to_owned()));
    assert_eq!(committed(&mut client, "g", "t", 1), (-1, -1, String::new()));
    // This group has offsets but no members.
    let kept: OffsetCommitResponse = client.call(&commit_of("keeper", &[("t", 1, 5)]), 2);
    assert_eq!(errors(&kept), [ErrorCode::None]);

    broker.kill_and_restart();
    let mut client = broker.client();
    assert_eq!(committed(&mut client, "g", "t", 0), (10, 3, "note 10".to_owned()));
    assert_eq!(committed(&mut client, "keeper", "t", 1).0, 5);
    // The member is still valid after the restart.
    assert_eq!(heartbeat(&mut client, "g", &member, generation), ErrorCode::None);
    let described: DescribeGroupsResponse = client.call(
        &DescribeGroupsRequest {
            groups: vec!["g".to_owned(), "dead".to_owned()],
            ..Default::default()
        },
        5,
    );
    let group = &described.groups[0];
    assert_eq!((&*group.group_state, group.protocol_data.as_str()), ("Stable", "range"));
    assert_eq!(group.members[0].client_id, "test");
    assert_eq!(group.members[0].client_host, "/127.0.0.1");
    assert_eq!(group.members[0].member_assignment, vec![7; 9]);
    assert_eq!(described.groups[1].group_state, "Dead");
    let delete =
        DeleteGroupsRequest { groups_names: ["g", "keeper", "dead"].map(str::to_owned).into() };
    let deleted: DeleteGroupsResponse = client.call(&delete, 2);
    let codes: Vec<_> =
        deleted.results.iter().map(|r| ErrorCode::from_code(r.error_code)).collect();
    let expected = [ErrorCode::NonEmptyGroup, ErrorCode::None, ErrorCode::GroupIdNotFound];
    assert_eq!(codes, expected);
    let request = LeaveGroupRequest {
        group_id: "g".to_owned(),
        member_id: member.clone(),
        ..Default::default()
    };
    let left: LeaveGroupResponse = client.call(&request, 1);
    assert_eq!(left.error_code, 0);
    assert_eq!(heartbeat(&mut client, "g", &member, generation), ErrorCode::UnknownMemberId);

    broker.kill_and_restart();
    let mut client = broker.client();
    let listed: ListGroupsResponse = client.call(&ListGroupsRequest::default(), 5);
    let shown: Vec<_> =
        listed.groups.iter().map(|g| (g.group_id.as_str(), &*g.group_state)).collect();
    assert_eq!(shown, [("g", "Empty")]);
}

#[test]
fn second_member_joins_and_leads_after_first_leaves() {
    let broker = start_broker(&NO_DELAY);
    let (mut one, mut two) = (broker.client(), broker.client());
    let (first, generation) = join_alone(&mut one, "g");
    let given: JoinGroupResponse = two.call(&join("g", "", b"2"), 5);
    let frame =
        two.frame(ApiKey::JoinGroup, 5, |out| join("g", &given.member_id, b"2").encode(out, 5));
    two.send(&frame);
    // The first member learns of the rebalance, rejoins and stays the leader.
    eventually("the rebalance starts", || {
        heartbeat(&mut one, "g", &first, generation) == ErrorCode::RebalanceInProgress
    });
    let again: JoinGroupResponse = one.call(&join("g", &first, b"1"), 5);
    assert_eq!((again.generation_id, again.leader.as_str()), (generation + 1, first.as_str()));
    assert_eq!(again.members.len(), 2);
    let payload = two.receive().unwrap();
    let (_, mut rest) = read_response_header(&payload, ApiKey::JoinGroup, 5).unwrap();
    let joined = JoinGroupResponse::decode(&mut rest, 5).unwrap();
    assert_eq!((joined.generation_id, joined.members.len()), (generation + 1, 0));
    // The follower sends SyncGroup first and waits for the leader's assignment.
    let sync = |member: &str, assignments| SyncGroupRequest {
        group_id: "g".to_owned(),
        generation_id: generation + 1,
        member_id: member.to_owned(),
        assignments,
        ..Default::default()
    };
    let request = sync(&given.member_id, Vec::new());
    let frame = two.frame(ApiKey::SyncGroup, 3, |out| request.encode(out, 3));
    two.send(&frame);
    let assignments = vec![SyncGroupAssignment {
        member_id: given.member_id.clone(),
        assignment: b"yours".to_vec(),
    }];
    let synced: SyncGroupResponse = one.call(&sync(&first, assignments), 3);
    assert_eq!((synced.error_code, synced.assignment.len()), (0, 0));
    let payload = two.receive().unwrap();
    let (_, mut rest) = read_response_header(&payload, ApiKey::SyncGroup, 3).unwrap();
    assert_eq!(SyncGroupResponse::decode(&mut rest, 3).unwrap().assignment, b"yours");
    // After the first member leaves, the second must rejoin and becomes the leader.
    let leave = LeaveGroupRequest {
        group_id: "g".to_owned(),
        members: vec![LeavingMember { member_id: first, ..Default::default() }],
        ..Default::default()
    };
    let left: LeaveGroupResponse = one.call(&leave, 4);
    assert_eq!(left.members[0].error_code, 0);
    let beat = heartbeat(&mut two, "g", &given.member_id, generation + 1);
    assert_eq!(beat, ErrorCode::RebalanceInProgress);
    let alone: JoinGroupResponse = two.call(&join("g", &given.member_id, b"2"), 5);
    assert_eq!((alone.generation_id, alone.leader), (generation + 2, given.member_id));
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn member_without_heartbeats_is_removed_after_session_timeout() {
    let args = [&NO_DELAY[..], &["--group.min.session.timeout.ms", "100"]].concat();
    let broker = start_broker(&args);
    let mut client = broker.client();
    let mut request = join("g", "", b"");
    // The session starts before the group's record is fsynced, so the timeout must outlast a disk
    // stall.
    request.session_timeout_ms = 3_000;
    let given: JoinGroupResponse = client.call(&request, 5);
    request.member_id = given.member_id.clone();
    let joined: JoinGroupResponse = client.call(&request, 5);
    let sync = SyncGroupRequest {
        group_id: "g".to_owned(),
        generation_id: joined.generation_id,
        member_id: given.member_id.clone(),
        ..Default::default()
    };
    let synced: SyncGroupResponse = client.call(&sync, 3);
    assert_eq!(synced.error_code, 0);
    for _ in 0..4 {
        std::thread::sleep(Duration::from_millis(1_200));
        let beat = heartbeat(&mut client, "g", &given.member_id, joined.generation_id);
        assert_eq!(beat, ErrorCode::None, "heartbeats keep the member in the group");
    }
    eventually("the group is empty", || {
        let listed: ListGroupsResponse = client.call(&ListGroupsRequest::default(), 4);
        (listed.groups[0].group_state == "Empty").then_some(()).ok_or(listed)
    });
    let beat = heartbeat(&mut client, "g", &given.member_id, joined.generation_id);
    assert_eq!(beat, ErrorCode::UnknownMemberId);
    request.session_timeout_ms = 50;
    let refused: JoinGroupResponse = client.call(&request, 5);
    assert_eq!(refused.error_code, ErrorCode::InvalidSessionTimeout.code());
}

fn fetch_records(client: &mut Client, topic: &str, partition: i32) -> (i64, Vec<u8>) {
    let limits = FetchLimits {
        max_wait_ms: 100,
        min_bytes: 0,
        max_bytes: 50 << 20,
        partition_max_bytes: 50 << 20,
        read_committed: false,
    };
    let id = model::TopicId::ZERO;
    let mut at = 0;
    let mut records = Vec::new();
    loop {
        let requests = [FetchPosition { partition, offset: at }];
        let frame = client.frame(ApiKey::Fetch, 12, |out| {
            fetch::put_request(out, 12, limits, topic, id, &requests)
        });
        client.send(&frame);
        let payload = client.receive().unwrap();
        let (_, rest) = read_response_header(&payload, ApiKey::Fetch, 12).unwrap();
        let (mut got, mut end, mut error) = (Vec::new(), 0, ErrorCode::None);
        fetch::read_response(rest, 12, |part| {
            got = part.records.to_vec();
            (end, error) = (part.high_watermark, part.error);
        })
        .unwrap();
        assert_eq!(error, ErrorCode::None);
        let mut rest = &got[..];
        while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
            at = batch.last_offset().0 + 1;
            rest = tail;
        }
        records.extend_from_slice(&got[..got.len() - rest.len()]);
        if at >= end {
            return (end, records);
        }
    }
}

#[test]
fn offsets_topic_is_readable_but_not_writable_by_clients() {
    let broker = start_broker(&["--offsets.topic.num.partitions", "1"]);
    let mut client = broker.client();
    client.create("t", 1);
    let kept: OffsetCommitResponse = client.call(&commit_of("g", &[("t", 0, 42)]), 7);
    assert_eq!(errors(&kept), [ErrorCode::None]);
    let (_, bytes) = fetch_records(&mut client, "__consumer_offsets", 0);
    let (batch_read, _) = RecordBatch::split_first(&bytes).unwrap();
    let mut scratch = Vec::new();
    let record = batch_read.records(&mut scratch).unwrap().next().unwrap().unwrap();
    let read = read_record(record.key.unwrap(), record.value).unwrap();
    let StoredRecord::Offset { group, topic, partition: 0, value: Some(value) } = read else {
        panic!("{read:?}")
    };
    assert_eq!((group.as_str(), topic.as_str(), value.offset), ("g", "t", 42));
    // Clients cannot write to or delete the offsets topic. Other topics in the same request are
    // unaffected.
    let (error, _) = client.produce("__consumer_offsets", 1, &batch(3, 10)).unwrap();
    assert_eq!(error, ErrorCode::InvalidTopicException.code());
    let delete = DeleteTopicsRequest {
        topic_names: vec!["__consumer_offsets".to_owned(), "t".to_owned()],
        ..Default::default()
    };
    let deleted: DeleteTopicsResponse = client.call(&delete, 5);
    assert_eq!(deleted.responses[0].error_code, ErrorCode::InvalidTopicException.code());
    assert_eq!(deleted.responses[1].error_code, 0);
    let metadata: MetadataResponse = client.call(&MetadataRequest::default(), 9);
    let internal = metadata.topics.iter().find(|t| t.is_internal).unwrap();
    assert_eq!(internal.name.as_deref(), Some("__consumer_offsets"));
    // Deleting a topic deletes its committed offsets, whichever shards own the topic and the group.
    for topic in ["t0", "t1", "t2", "t3", "t4", "t5"] {
        client.create(topic, 1);
        let kept: OffsetCommitResponse = client.call(&commit_of("g", &[(topic, 0, 42)]), 7);
        assert_eq!(errors(&kept), [ErrorCode::None]);
        let delete =
            DeleteTopicsRequest { topic_names: vec![topic.to_owned()], ..Default::default() };
        let deleted: DeleteTopicsResponse = client.call(&delete, 5);
        assert_eq!(deleted.responses[0].error_code, 0);
        eventually("the offset is deleted", || committed(&mut client, "g", topic, 0).0 == -1);
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn offsets_topic_is_compacted_as_it_grows() {
    let args = ["--offsets.topic.num.partitions", "1", "--log.cleaner.backoff.ms", "100"];
    let mut broker = start_broker(&args);
    let mut client = broker.client();
    client.create("t", 500);
    let offsets = |round: i64| (0..500).map(move |p| ("t", p, round * 1000 + i64::from(p)));
    let size = |client: &mut Client| {
        let request = DescribeLogDirsRequest::default();
        let response: DescribeLogDirsResponse = client.call(&request, 4);
        let topics = response.results.into_iter().flat_map(|dir| dir.topics);
        let own = topics.filter(|topic| topic.name == "__consumer_offsets");
        own.flat_map(|topic| topic.partitions).map(|p| p.partition_size).sum::<i64>()
    };
    // 1,200 rounds of 500 offsets are more than 35 MB of records, of which 40 KB are live.
    let (mut largest, mut smallest_since) = (0, i64::MAX);
    for round in 0..1_200 {
        let request = commit_of("g", &offsets(round).collect::<Vec<_>>());
        let kept: OffsetCommitResponse = client.call(&request, 7);
        assert!(errors(&kept).iter().all(|error| *error == ErrorCode::None));
        if largest <= 16 << 20 {
            largest = largest.max(size(&mut client));
        }
    }
    eventually("the offsets topic is compacted", || {
        smallest_since = smallest_since.min(size(&mut client));
        (smallest_since <= 17 << 20).then_some(()).ok_or(smallest_since)
    });
    assert!(largest > 16 << 20, "nothing was there to compact: {largest}");
    broker.kill_and_restart();
    let mut client = broker.client();
    for index in [0, 77, 499] {
        assert_eq!(committed(&mut client, "g", "t", index).0, 1_199_000 + i64::from(index));
    }
}

#[test]
fn acknowledged_commit_survives_immediate_sigkill() {
    let mut broker = start_broker(&[]);
    broker.client().create("t", 1);
    let mut offset = 0;
    for cycle in 0..8 {
        let mut client = broker.client();
        let until = Instant::now() + Duration::from_millis(20 + 13 * cycle);
        while Instant::now() < until {
            offset += 1;
            let kept: OffsetCommitResponse = client.call(&commit_of("g", &[("t", 0, offset)]), 7);
            assert_eq!(errors(&kept), [ErrorCode::None]);
        }
        broker.kill_and_restart();
        assert_eq!(committed(&mut broker.client(), "g", "t", 0).0, offset, "cycle {cycle}");
    }
}

#[test]
#[ignore = "needs root to mount a tmpfs: cargo xtask check"]
fn offset_commits_fail_on_a_full_disk_and_no_acknowledged_commit_is_lost() {
    let disk = Mounted::tmpfs(64 << 20);
    let args = "--weir.shards 1 --weir.journal.bytes 0 --offsets.topic.num.partitions 1";
    let args: Vec<_> = args.split(' ').collect();
    let mut broker = single_node(&args).log_dirs(disk.0.path().join("data")).start();
    let mut client = broker.client();
    client.create("t", 500);
    let commit = |client: &mut Client, round: i64| {
        let offsets: Vec<_> = (0..500).map(|p| ("t", p, round)).collect();
        let response: OffsetCommitResponse = client.call(&commit_of("g", &offsets), 7);
        let errors = errors(&response);
        assert!(errors.iter().all(|error| *error == errors[0]), "all or nothing");
        errors[0]
    };
    assert_eq!(commit(&mut client, 1), ErrorCode::None);
    let ballast = disk.0.path().join("ballast");
    let mut file = std::fs::File::create(&ballast).unwrap();
    while file.write_all(&[1; 1 << 20]).is_ok() {}
    drop(file);
    let mut round = 1;
    let error = loop {
        match commit(&mut client, round + 1) {
            ErrorCode::None => round += 1,
            error => break error,
        }
        assert!(round < 5_000, "the disk fills up");
    };
    assert_eq!(error, ErrorCode::CoordinatorNotAvailable);
    for _ in 0..3 {
        // The commit is rejected as a whole, and the earlier offsets remain readable.
        assert_eq!(commit(&mut client, round + 1), ErrorCode::CoordinatorNotAvailable);
        assert_eq!(committed(&mut client, "g", "t", 499).0, round);
    }
    std::fs::remove_file(&ballast).unwrap();
    eventually("the coordinator recovers without a restart", || {
        commit(&mut client, round + 1) == ErrorCode::None
    });
    broker.kill_and_restart();
    for partition in [0, 250, 499] {
        assert_eq!(committed(&mut broker.client(), "g", "t", partition).0, round + 1);
    }
}

#[test]
fn disconnect_during_create_topics_does_not_block_later_requests() {
    let broker = start_broker(&[]);
    for round in 0..30 {
        let mut client = broker.client();
        let new = CreatableTopic {
            name: format!("hangup-{round}"),
            num_partitions: Some(60),
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![new], ..Default::default() };
        let frame = client.frame(ApiKey::CreateTopics, 7, |out| request.encode(out, 7));
        client.send(&frame);
        std::thread::sleep(Duration::from_micros(300 * round));
        drop(client);
    }
    // Later requests succeed, whether or not the disconnected clients' CreateTopics requests did.
    let mut client = broker.client();
    client.create("after", 3);
    let kept: OffsetCommitResponse = client.call(&commit_of("g", &[("after", 0, 1)]), 7);
    assert_eq!(errors(&kept), [ErrorCode::None]);
}

fn set(client: &mut Client, topic: &str, name: &str, value: Option<&str>) -> i16 {
    let config = IncrementalConfig {
        name: name.to_owned(),
        config_operation: i8::from(value.is_none()),
        value: value.map(str::to_owned),
    };
    let resource = IncrementalConfigsResource {
        resource_type: 2,
        resource_name: topic.to_owned(),
        configs: vec![config],
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let response: IncrementalAlterConfigsResponse = client.call(&request, 1);
    response.responses[0].error_code
}

#[test]
fn topic_settings_take_effect_at_once() {
    let mut broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 1);
    let produce = |client: &mut Client| {
        ErrorCode::from_code(client.produce("t", -1, &batch(20, 100)).unwrap().0)
    };
    assert_eq!(produce(&mut client), ErrorCode::None);
    for (name, value) in [("max.message.bytes", "-1"), ("nope", "1"), ("cleanup.policy", "burn")] {
        let code = set(&mut client, "t", name, Some(value));
        assert_eq!(code, ErrorCode::InvalidConfig.code(), "{name}={value}");
    }
    assert_eq!(set(&mut client, "none", "retention.ms", Some("1")), 3);
    assert_eq!(set(&mut client, "t", "max.message.bytes", Some("100")), 0);
    assert_eq!(produce(&mut client), ErrorCode::MessageTooLarge);
    assert_eq!(set(&mut client, "t", "max.message.bytes", None), 0);
    assert_eq!(set(&mut client, "t", "min.insync.replicas", Some("2")), 0);
    // As in Kafka, the effective `min.insync.replicas` is capped at the replica count, so configs
    // copied from a larger cluster do not block writes.
    assert_eq!(produce(&mut client), ErrorCode::None);
    assert_eq!(set(&mut client, "t", "min.insync.replicas", None), 0);
    assert_eq!(set(&mut client, "t", "compression.type", Some("zstd")), 0);
    assert_eq!(produce(&mut client), ErrorCode::None);
    assert_eq!(set(&mut client, "t", "message.timestamp.type", Some("LogAppendTime")), 0);
    assert_eq!(produce(&mut client), ErrorCode::None);
    let (_, bytes) = fetch_records(&mut client, "t", 0);
    let mut rest = &bytes[..];
    let mut seen = Vec::new();
    while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
        assert!(batch.crc_matches());
        seen.push((batch.compression().unwrap(), batch.is_log_append_time()));
        let mut scratch = Vec::new();
        assert_eq!(batch.records(&mut scratch).unwrap().count(), 20);
        rest = tail;
    }
    let zstd = Compression::Zstd;
    let none = (Compression::None, false);
    assert_eq!(seen, [none, none, (zstd, false), (zstd, true)]);
    // The configs survive a restart.
    broker.kill_and_restart();
    let mut client = broker.client();
    let resource = DescribeConfigsResource {
        resource_type: 2,
        resource_name: "t".to_owned(),
        configuration_keys: Some(vec!["compression.type".to_owned()]),
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        ..Default::default()
    };
    let described: DescribeConfigsResponse = client.call(&request, 4);
    let entry = &described.results[0].configs[0];
    assert_eq!((entry.value.as_deref(), entry.config_source), (Some("zstd"), 1));
    assert_eq!(entry.synonyms.len(), 2);
}

/// Sends a Fetch request in a session. Returns the error code, the session ID, and the error, high
/// watermark and record bytes of each returned partition.
fn session_fetch(
    client: &mut Client,
    id: i32,
    epoch: i32,
    requests: &[FetchPosition],
) -> (ErrorCode, i32, BTreeMap<i32, (ErrorCode, i64, usize)>) {
    let limits = FetchLimits {
        max_wait_ms: 50,
        min_bytes: 1,
        max_bytes: 1 << 20,
        partition_max_bytes: 1 << 20,
        read_committed: false,
    };
    let topic_id = model::TopicId::ZERO;
    let frame = client.frame(ApiKey::Fetch, 11, |out| {
        let at = out.len();
        fetch::put_request(out, 11, limits, "t", topic_id, requests);
        // The session ID and epoch follow the replica ID, max wait, min bytes, max bytes and
        // isolation level.
        out[at + 17..at + 21].copy_from_slice(&id.to_be_bytes());
        out[at + 21..at + 25].copy_from_slice(&epoch.to_be_bytes());
        if requests.is_empty() {
            // `put_request` wrote one topic without partitions. Replace it with an empty topic
            // list.
            out.truncate(at + 25);
            out.extend_from_slice(&[0; 8]);
            out.extend_from_slice(&[0, 0]);
        }
    });
    client.send(&frame);
    let payload = client.receive().unwrap();
    let (_, rest) = read_response_header(&payload, ApiKey::Fetch, 11).unwrap();
    let session = i32::from_be_bytes(rest.rest()[6..10].try_into().unwrap());
    let mut reported = BTreeMap::new();
    let error = fetch::read_response(rest, 11, |part| {
        reported.insert(part.partition, (part.error, part.high_watermark, part.records.len()));
    })
    .unwrap();
    (error, session, reported)
}

#[test]
fn incremental_fetch_returns_only_changed_partitions() {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 30);
    let requests: Vec<_> =
        (0..30).map(|partition| FetchPosition { partition, offset: 0 }).collect();
    let (error, id, reported) = session_fetch(&mut client, 0, 0, &requests);
    assert_eq!((error, reported.len()), (ErrorCode::None, 30));
    assert!(id > 0);
    // No partition has changed.
    let (_, same, reported) = session_fetch(&mut client, id, 1, &[]);
    assert_eq!((same, reported.len()), (id, 0));
    let mut producer = broker.client();
    let frame = producer.produce_frame("t", -1, &[(7, &batch(5, 9)), (20, &batch(2, 9))]);
    producer.send(&frame);
    assert_eq!(producer.read_produce_response().unwrap().len(), 2);
    let (_, _, reported) = session_fetch(&mut client, id, 2, &[]);
    let shown: Vec<_> = reported.iter().map(|(index, (_, end, _))| (*index, *end)).collect();
    assert_eq!(shown, [(7, 5), (20, 2)]);
    // The client advances its fetch offset in partition 7. Partition 20 still has unread records.
    let moved = [FetchPosition { partition: 7, offset: 5 }];
    let (_, _, reported) = session_fetch(&mut client, id, 3, &moved);
    assert_eq!(reported.keys().copied().collect::<Vec<_>>(), [20]);
    // A wrong epoch and an unknown session ID are rejected.
    let (error, _, _) = session_fetch(&mut client, id, 3, &[]);
    assert_eq!(error, ErrorCode::InvalidFetchSessionEpoch);
    let (error, _, _) = session_fetch(&mut client, id ^ 0x100, 1, &[]);
    assert_eq!(error, ErrorCode::FetchSessionIdNotFound);
    // OFFSET_OUT_OF_RANGE is repeated until the client changes the offset.
    let wrong = [FetchPosition { partition: 3, offset: 99 }];
    let (_, _, reported) = session_fetch(&mut client, id, 4, &wrong);
    assert_eq!(reported[&3].0, ErrorCode::OffsetOutOfRange);
    let (_, _, reported) = session_fetch(&mut client, id, 5, &[]);
    assert_eq!(reported[&3].0, ErrorCode::OffsetOutOfRange);
    // Epoch -1 closes the session.
    let (_, none, reported) = session_fetch(&mut client, id, -1, &requests);
    assert_eq!((none, reported.len()), (0, 30));
    let (error, _, _) = session_fetch(&mut client, id, 6, &[]);
    assert_eq!(error, ErrorCode::FetchSessionIdNotFound);
}

/// Members are assigned new partitions of their subscribed topics without rejoining.
#[test]
fn consumer_and_share_groups_assign_new_topics_and_partitions() {
    let broker = start_broker(&["--group.consumer.heartbeat.interval.ms", "100"]);
    let mut client = broker.client();
    client.create("t", 1);
    let (mut consumer_epoch, mut share_epoch) = (0, 0);
    let names = || Some(vec!["t".to_owned(), "later".to_owned()]);
    let count = |assigned: Option<Vec<TopicIdPartitions>>, before: usize| {
        assigned.map_or(before, |all| all.iter().map(|topic| topic.partitions.len()).sum())
    };
    let mut has = (0, 0);
    let mut owned = Vec::new();
    for expected in [1, 3, 5] {
        match expected {
            3 => {
                let topic =
                    CreatePartitionsTopic { name: "t".to_owned(), count: 3, assignments: None };
                let request = CreatePartitionsRequest { topics: vec![topic], ..Default::default() };
                let grown: CreatePartitionsResponse = client.call(&request, 3);
                assert_eq!(grown.results[0].error_code, 0);
            }
            5 => client.create("later", 2),
            _ => {}
        }
        eventually(&format!("both members have {expected} partitions"), || {
            let joins = consumer_epoch == 0;
            let beat = ConsumerGroupHeartbeatRequest {
                group_id: "g".to_owned(),
                member_id: "m".to_owned(),
                member_epoch: consumer_epoch,
                rebalance_timeout_ms: joins.then_some(10_000),
                subscribed_topic_names: if joins { names() } else { None },
                topic_partitions: Some(owned.clone()),
                ..Default::default()
            };
            let response: ConsumerGroupHeartbeatResponse = client.call(&beat, 1);
            assert_eq!(response.error_code, 0, "{response:?}");
            consumer_epoch = response.member_epoch;
            let assigned = response.assignment.map(|assignment| assignment.topic_partitions);
            owned = assigned.clone().unwrap_or(std::mem::take(&mut owned));
            has.0 = count(assigned, has.0);
            let beat = ShareGroupHeartbeatRequest {
                group_id: "s".to_owned(),
                member_id: "m".to_owned(),
                member_epoch: share_epoch,
                subscribed_topic_names: if share_epoch == 0 { names() } else { None },
                ..Default::default()
            };
            let response: ShareGroupHeartbeatResponse = client.call(&beat, 1);
            assert_eq!(response.error_code, 0, "{response:?}");
            share_epoch = response.member_epoch;
            has.1 = count(response.assignment.map(|a| a.topic_partitions), has.1);
            (has == (expected, expected)).then_some(()).ok_or(has)
        });
    }
}

/// Builds a word-count topology with a repartition topic and a changelog topic.
pub(crate) fn word_count_topology(partitions_max: i32) -> Topology {
    let internal = |name: &str, partitions| InternalTopic {
        name: name.to_owned(),
        partitions,
        topic_configs: vec![KeyValue {
            key: "cleanup.policy".to_owned(),
            value: "compact".to_owned(),
        }],
        ..Default::default()
    };
    let counts = Subtopology {
        subtopology_id: "0".to_owned(),
        source_topics: vec!["words".to_owned()],
        repartition_source_topics: vec![internal("app-by-word", partitions_max)],
        state_changelog_topics: vec![internal("app-counts", 0)],
        ..Default::default()
    };
    Topology { epoch: 0, subtopologies: vec![counts] }
}

#[test]
fn streams_group_gets_internal_topics_and_tasks_that_survive_sigkill() {
    let no_delay = ["--group.streams.initial.rebalance.delay.ms", "0"];
    let mut broker = start_broker(&no_delay);
    let mut client = broker.client();
    client.create("words", 3);
    let mut joins = StreamsGroupHeartbeatRequest {
        group_id: "app".to_owned(),
        member_id: "m".to_owned(),
        rebalance_timeout_ms: Some(10_000),
        topology: Some(word_count_topology(-1)),
        process_id: Some("p".to_owned()),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    };
    let refused: StreamsGroupHeartbeatResponse = client.call(&joins, 1);
    assert_eq!(refused.error_code, ErrorCode::StreamsInvalidTopology.code(), "{refused:?}");
    // The topology needs more partitions than can be created at once. The status explains why the
    // member has no tasks.
    (joins.topology, joins.group_id) = (Some(word_count_topology(20_000)), "large".to_owned());
    let waits: StreamsGroupHeartbeatResponse = client.call(&joins, 1);
    let status = &waits.status.unwrap()[0];
    assert!(status.status_code == 3 && status.status_detail.contains("at most"), "{status:?}");
    (joins.topology, joins.group_id) = (Some(word_count_topology(5)), "app".to_owned());
    let mut response: StreamsGroupHeartbeatResponse = client.call(&joins, 1);
    assert_eq!((response.error_code, response.status.as_ref().unwrap()[0].status_code), (0, 3));
    let beat = |epoch| StreamsGroupHeartbeatRequest {
        group_id: "app".to_owned(),
        member_id: "m".to_owned(),
        member_epoch: epoch,
        ..Default::default()
    };
    eventually("the member has tasks", || {
        let has_tasks = response.active_tasks.as_ref().is_some_and(|tasks| !tasks.is_empty());
        if !has_tasks {
            assert_eq!(response.error_code, 0, "{response:?}");
            response = client.call(&beat(response.member_epoch), 1);
        }
        has_tasks
    });
    let tasks = TaskIds { subtopology_id: "0".to_owned(), partitions: (0..5).collect() };
    assert_eq!(response.active_tasks, Some(vec![tasks.clone()]));
    let named = ["app-by-word", "app-counts"]
        .map(|name| MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() });
    let created = MetadataRequest {
        topics: Some(named.into()),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    let created: MetadataResponse = client.call(&created, 9);
    let counts: Vec<usize> = created.topics.iter().map(|topic| topic.partitions.len()).collect();
    assert_eq!(counts, [5, 5]);
    broker.kill_and_restart();
    let mut client = broker.client();
    let response: StreamsGroupHeartbeatResponse = client.call(&beat(response.member_epoch), 1);
    assert_eq!((response.error_code, response.active_tasks), (0, None), "no new assignment");
    let describe =
        StreamsGroupDescribeRequest { group_ids: vec!["app".to_owned()], ..Default::default() };
    let shown: StreamsGroupDescribeResponse = client.call(&describe, 0);
    let group = &shown.groups[0];
    assert_eq!((&*group.group_state, group.members.len()), ("Stable", 1));
    assert_eq!(group.members[0].assignment.active_tasks, [tasks]);
}
