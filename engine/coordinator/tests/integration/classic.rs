//! Tests of the classic group protocol through the crate's public API, with a simulated clock.

use coordinator::{
    Client, ConsumerGroupConfig, CoordinatorConfig, DelayedResponse, GroupCoordinator, LogRecord,
    Now, ShareGroupConfig, StreamsGroupConfig, Ticket, read_record,
};
use model::{ErrorCode, TopicId};
use std::collections::BTreeMap;
use wire::messages::*;

const SESSION_MS: i32 = 10_000;
const REBALANCE_MS: i32 = 30_000;

struct Harness {
    coordinator: GroupCoordinator,
    ms: u64,
    next: u64,
    responses: BTreeMap<u64, DelayedResponse>,
    log: Vec<LogRecord>,
}

fn config() -> CoordinatorConfig {
    CoordinatorConfig {
        session_timeout_ms_min: 1_000,
        session_timeout_ms_max: 1_800_000,
        initial_rebalance_delay_ms: 0,
        groups_max: 1000,
        group_size_max: 3,
        offset_metadata_bytes_max: 100,
        offsets_retention_ms: 60_000,
        share: ShareGroupConfig::default(),
        streams: StreamsGroupConfig::default(),
        consumer: ConsumerGroupConfig::default(),
    }
}

fn topics() -> BTreeMap<String, (TopicId, i32)> {
    ["t", "u"].into_iter().map(|name| (name.to_owned(), (TopicId([1; 16]), 100))).collect()
}

impl Harness {
    fn new() -> Self {
        Self::with(config())
    }

    fn with(config: CoordinatorConfig) -> Self {
        let coordinator = GroupCoordinator::new(config, 1);
        Self { coordinator, ms: 1_000, next: 0, responses: BTreeMap::new(), log: Vec::new() }
    }

    fn now(&self) -> Now {
        Now { ms: self.ms, unix_ms: 1_700_000_000_000 + self.ms as i64 }
    }

    fn take(&mut self) {
        let effects = self.coordinator.take_effects();
        self.log.extend(effects.records);
        for (ticket, response) in effects.responses {
            assert!(
                self.responses.insert(ticket.0, response).is_none(),
                "each request gets one response"
            );
        }
    }

    /// Advances the clock, and runs the coordinator at each deadline on the way.
    fn wait(&mut self, ms: u64) {
        let until = self.ms + ms;
        while let Some(at) = self.coordinator.next_deadline().filter(|at| *at <= until) {
            self.ms = self.ms.max(at);
            self.coordinator.on_time(self.now(), &topics());
            self.take();
        }
        self.ms = until;
    }

    fn send_join(&mut self, request: JoinGroupRequest, version: i16) -> u64 {
        self.next += 1;
        let client = Client { id: "c".to_owned(), host: "/h".to_owned() };
        let ticket = Ticket(self.next);
        self.coordinator.join(self.now(), version, &request, &client, &topics(), ticket);
        self.take();
        self.next
    }

    /// Sends JoinGroup version 3, which admits a new member without the `MemberIdRequired` round
    /// trip.
    fn begin_join(&mut self, member_id: &str) -> u64 {
        self.send_join(join(member_id, None), 3)
    }

    fn joined(&mut self, ticket: u64) -> JoinGroupResponse {
        match self.responses.remove(&ticket) {
            Some(DelayedResponse::Join(response)) => response,
            other => panic!("expected a JoinGroup response: {other:?}"),
        }
    }

    fn waits(&self, ticket: u64) -> bool {
        !self.responses.contains_key(&ticket)
    }

    fn begin_sync(&mut self, member: &str, generation: i32, all: &[(&str, &str)]) -> u64 {
        self.next += 1;
        let given = |(member, what): &(&str, &str)| SyncGroupAssignment {
            member_id: (*member).to_owned(),
            assignment: what.as_bytes().to_vec(),
        };
        let request = SyncGroupRequest {
            group_id: "g".to_owned(),
            generation_id: generation,
            member_id: member.to_owned(),
            assignments: all.iter().map(given).collect(),
            ..Default::default()
        };
        self.coordinator.sync(self.now(), &request, &topics(), Ticket(self.next));
        self.take();
        self.next
    }

    fn synced(&mut self, ticket: u64) -> SyncGroupResponse {
        match self.responses.remove(&ticket) {
            Some(DelayedResponse::Sync(response)) => response,
            other => panic!("expected a SyncGroup response: {other:?}"),
        }
    }

    fn heartbeat(&mut self, member: &str, generation: i32) -> ErrorCode {
        let request = HeartbeatRequest {
            group_id: "g".to_owned(),
            generation_id: generation,
            member_id: member.to_owned(),
            group_instance_id: None,
        };
        self.coordinator.heartbeat(self.now(), &request)
    }

    fn state(&self) -> String {
        self.coordinator.describe(5, "g").group_state.into()
    }

    /// Forms a stable group with one member, and returns its member id and generation.
    fn settle_one(&mut self) -> (String, i32) {
        let ticket = self.begin_join("");
        let joined = self.joined(ticket);
        let (member, generation) = (joined.member_id, joined.generation_id);
        let ticket = self.begin_sync(&member, generation, &[(&member, "all")]);
        assert_eq!(self.synced(ticket).assignment, b"all");
        assert_eq!(self.state(), "Stable");
        (member, generation)
    }

    /// A new coordinator that has loaded this coordinator's log.
    fn restarted(&self) -> Self {
        let mut harness = Self::new();
        for record in &self.log {
            let read = read_record(&record.key, record.value.as_deref()).unwrap();
            harness.coordinator.replay(read, None);
        }
        harness.ms = self.ms;
        harness.next = 1_000;
        harness.log = self.log.clone();
        harness.coordinator.on_loaded(harness.now(), &topics());
        harness
    }
}

fn join(member_id: &str, instance: Option<&str>) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id: "g".to_owned(),
        session_timeout_ms: SESSION_MS,
        rebalance_timeout_ms: REBALANCE_MS,
        member_id: member_id.to_owned(),
        group_instance_id: instance.map(str::to_owned),
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupProtocol { name: "range".to_owned(), metadata: b"m".to_vec() }],
        reason: None,
    }
}

fn code(error: ErrorCode) -> i16 {
    error.code()
}

#[test]
fn member_that_does_not_rejoin_in_time_is_removed() {
    let mut harness = Harness::new();
    let (one, generation) = harness.settle_one();
    let second = harness.begin_join("");
    // The first member keeps its session alive with heartbeats, but never rejoins.
    for _ in 0..6 {
        harness.wait(4_900);
        assert_eq!(harness.heartbeat(&one, generation), ErrorCode::RebalanceInProgress);
    }
    assert!(harness.waits(second));
    harness.wait(1_000);
    let joined = harness.joined(second);
    assert_eq!((joined.generation_id, joined.members.len()), (generation + 1, 1));
    assert_eq!(harness.heartbeat(&one, generation), ErrorCode::UnknownMemberId);
}

#[test]
fn new_member_expires_after_the_join_timeout() {
    let mut harness = Harness::new();
    let mut request = join("", None);
    (request.session_timeout_ms, request.rebalance_timeout_ms) = (1_800_000, 1_800_000);
    let ticket = harness.send_join(request, 3);
    let joined = harness.joined(ticket);
    let (one, generation) = (joined.member_id, joined.generation_id);
    let ticket = harness.begin_sync(&one, generation, &[]);
    harness.synced(ticket);
    let gone = harness.begin_join("");
    harness.wait(299_000);
    assert!(harness.waits(gone), "a new member has five minutes to join");
    harness.wait(2_000);
    assert_eq!(harness.joined(gone).error_code, code(ErrorCode::UnknownMemberId));
    // The first member rejoins and is the only member.
    let ticket = harness.begin_join(&one);
    assert_eq!(harness.joined(ticket).members.len(), 1);
}

#[test]
fn member_that_sends_no_sync_group_is_removed() {
    let mut harness = Harness::new();
    let (one, generation) = harness.settle_one();
    let second = harness.begin_join("");
    let first = harness.begin_join(&one);
    let (leader, follower) = (harness.joined(first), harness.joined(second));
    assert_eq!((leader.members.len(), leader.generation_id), (2, generation + 1));
    let follows = harness.begin_sync(&follower.member_id, generation + 1, &[]);
    for _ in 0..6 {
        // The leader sends heartbeats but no assignment.
        harness.wait(4_900);
        assert_eq!(harness.heartbeat(&one, generation + 1), ErrorCode::None);
        assert!(harness.waits(follows));
    }
    harness.wait(1_000);
    assert_eq!(harness.synced(follows).error_code, code(ErrorCode::RebalanceInProgress));
    assert_eq!(harness.heartbeat(&one, generation + 1), ErrorCode::UnknownMemberId);
    let ticket = harness.begin_join(&follower.member_id);
    assert_eq!(harness.joined(ticket).leader, follower.member_id);
}

#[test]
fn new_rebalance_fails_waiting_sync_group_requests() {
    let mut harness = Harness::new();
    let (one, generation) = harness.settle_one();
    let second = harness.begin_join("");
    let first = harness.begin_join(&one);
    harness.joined(first);
    let follower = harness.joined(second);
    let follows = harness.begin_sync(&follower.member_id, generation + 1, &[]);
    assert!(harness.waits(follows));
    let third = harness.begin_join("");
    let sent_back = harness.synced(follows);
    // The response must be an error and not an empty assignment, which breaks clients.
    assert_eq!(sent_back.error_code, code(ErrorCode::RebalanceInProgress));
    assert!(harness.waits(third));
}

#[test]
fn session_timeouts_restart_after_loading() {
    let mut harness = Harness::new();
    let (one, generation) = harness.settle_one();
    harness.wait(SESSION_MS as u64 - 1);
    let mut harness = harness.restarted();
    harness.wait(SESSION_MS as u64 - 1);
    assert_eq!(harness.state(), "Stable");
    assert_eq!(harness.heartbeat(&one, generation), ErrorCode::None);
    harness.wait(SESSION_MS as u64);
    assert_eq!(harness.state(), "Empty");
    assert_eq!(harness.heartbeat(&one, generation), ErrorCode::UnknownMemberId);
}

#[test]
fn initial_rebalance_delay_is_extended_while_members_join() {
    let mut harness =
        Harness::with(CoordinatorConfig { initial_rebalance_delay_ms: 3_000, ..config() });
    let first = harness.begin_join("");
    harness.wait(2_000);
    let second = harness.begin_join("");
    harness.wait(1_500);
    // A member joined during the delay, so the delay is extended.
    assert!(harness.waits(first) && harness.waits(second));
    harness.wait(3_000);
    assert_eq!(harness.joined(first).members.len(), 2);
    assert_eq!(harness.joined(second).generation_id, 1);
}

#[test]
fn static_member_rejoins_without_a_rebalance() {
    let mut harness = Harness::new();
    let ticket = harness.send_join(join("", Some("i")), 5);
    let joined = harness.joined(ticket);
    let (old, generation) = (joined.member_id, joined.generation_id);
    let ticket = harness.begin_sync(&old, generation, &[(&old, "mine")]);
    harness.synced(ticket);
    let ticket = harness.send_join(join("", Some("i")), 5);
    let back = harness.joined(ticket);
    assert_eq!((back.error_code, back.generation_id), (0, generation));
    assert_ne!(back.member_id, old);
    assert_eq!(
        (back.leader.as_str(), back.members.len()),
        (old.as_str(), 0),
        "it is not the leader"
    );
    assert_eq!(harness.state(), "Stable");
    let ticket = harness.begin_sync(&back.member_id, generation, &[]);
    assert_eq!(harness.synced(ticket).assignment, b"mine");
    // The old member id is fenced, also after a restart.
    for mut harness in [harness.restarted(), harness] {
        let beat = HeartbeatRequest {
            group_id: "g".to_owned(),
            generation_id: generation,
            member_id: old.clone(),
            group_instance_id: Some("i".to_owned()),
        };
        let now = harness.now();
        assert_eq!(harness.coordinator.heartbeat(now, &beat), ErrorCode::FencedInstanceId);
        // From version 9 on, the response makes the leader skip the assignment.
        let ticket = harness.send_join(join("", Some("i")), 9);
        let newest = harness.joined(ticket);
        assert!(newest.skip_assignment && newest.leader == newest.member_id);
        // An administrator removes the member by its instance id.
        let leaving =
            LeavingMember { group_instance_id: Some("i".to_owned()), ..Default::default() };
        let request = LeaveGroupRequest {
            group_id: "g".to_owned(),
            members: vec![leaving],
            ..Default::default()
        };
        let now = harness.now();
        let left = harness.coordinator.leave(now, 4, &request, &topics());
        harness.take();
        assert_eq!(left.members[0].error_code, 0);
        assert_eq!(harness.state(), "Empty");
    }
}

#[test]
fn invalid_requests_get_kafka_error_codes() {
    let mut harness = Harness::new();
    let refusal = |harness: &mut Harness, edit: fn(&mut JoinGroupRequest)| {
        let mut request = join("", None);
        edit(&mut request);
        let ticket = harness.send_join(request, 3);
        ErrorCode::from_code(harness.joined(ticket).error_code)
    };
    let cases: [(fn(&mut JoinGroupRequest), ErrorCode); 6] = [
        (|r| r.group_id.clear(), ErrorCode::InvalidGroupId),
        (|r| r.session_timeout_ms = 5, ErrorCode::InvalidSessionTimeout),
        (|r| r.session_timeout_ms = i32::MAX, ErrorCode::InvalidSessionTimeout),
        (|r| r.protocols.clear(), ErrorCode::InconsistentGroupProtocol),
        (|r| r.protocol_type.clear(), ErrorCode::InconsistentGroupProtocol),
        (|r| r.member_id = "who".to_owned(), ErrorCode::UnknownMemberId),
    ];
    for (edit, expected) in cases {
        assert_eq!(refusal(&mut harness, edit), expected);
    }
    assert!(harness.log.is_empty(), "nothing was written");
    let (one, generation) = harness.settle_one();
    let error = refusal(&mut harness, |r| r.protocols[0].name = "other".to_owned());
    assert_eq!(error, ErrorCode::InconsistentGroupProtocol);
    let error = refusal(&mut harness, |r| r.protocol_type = "connect".to_owned());
    assert_eq!(error, ErrorCode::InconsistentGroupProtocol);
    let ticket = harness.begin_sync(&one, generation + 1, &[]);
    assert_eq!(harness.synced(ticket).error_code, code(ErrorCode::IllegalGeneration));
    // A new member gets its id first, and the id expires if the member does not join with it.
    let ticket = harness.send_join(join("", None), 4);
    let given = harness.joined(ticket);
    assert_eq!(given.error_code, code(ErrorCode::MemberIdRequired));
    assert_eq!(harness.state(), "Stable", "a pending member starts no rebalance");
    harness.wait(5_000);
    assert_eq!(harness.heartbeat(&one, generation), ErrorCode::None);
    harness.wait(5_001);
    let ticket = harness.send_join(join(&given.member_id, None), 4);
    assert_eq!(harness.joined(ticket).error_code, code(ErrorCode::UnknownMemberId));
    // A group whose only pending member expires is deleted.
    let mut stranger = join("", None);
    stranger.group_id = "elsewhere".to_owned();
    let ticket = harness.send_join(stranger, 4);
    harness.joined(ticket);
    assert_eq!(harness.coordinator.group_ids().count(), 2);
    harness.heartbeat(&one, generation);
    harness.wait(5_000);
    harness.heartbeat(&one, generation);
    harness.wait(5_001);
    harness.heartbeat(&one, generation);
    assert_eq!(harness.coordinator.group_ids().collect::<Vec<_>>(), ["g"]);
    // The group accepts three members and rejects the fourth.
    for _ in 0..2 {
        harness.begin_join("");
    }
    assert_eq!(refusal(&mut harness, |_| {}), ErrorCode::GroupMaxSizeReached);
}

#[test]
fn offsets_expire_after_the_group_becomes_empty() {
    let mut harness = Harness::new();
    let commit =
        |harness: &mut Harness, group: &str, member: &str, generation: i32, topic: &str| {
            let request = OffsetCommitRequest {
                group_id: group.to_owned(),
                member_id: member.to_owned(),
                generation_id: generation,
                topics: vec![OffsetCommitTopic {
                    name: topic.to_owned(),
                    topic_id: TopicId::ZERO,
                    partitions: vec![OffsetCommitPartition {
                        committed_offset: 7,
                        ..Default::default()
                    }],
                }],
                ..Default::default()
            };
            let now = harness.now();
            let response = harness.coordinator.commit(now, 9, &request, &topics());
            harness.take();
            assert_eq!(response.topics[0].partitions[0].error_code, 0);
        };
    let kept = |harness: &Harness, group: &str| harness.coordinator.fetch(group, None, false).len();
    let (one, generation) = harness.settle_one();
    commit(&mut harness, "g", &one, generation, "t");
    commit(&mut harness, "alone", "", -1, "t");
    for _ in 0..10 {
        harness.wait(9_000);
        harness.heartbeat(&one, generation);
    }
    let now = harness.now();
    harness.coordinator.expire_offsets(now);
    harness.take();
    // The member's subscription cannot be parsed, so all offsets of its group count as in use.
    assert_eq!((kept(&harness, "g"), kept(&harness, "alone")), (1, 0));
    // The member's session expires, and retention counts from that time.
    harness.wait(11_000);
    assert_eq!(harness.state(), "Empty");
    harness.wait(50_000);
    let now = harness.now();
    harness.coordinator.expire_offsets(now);
    harness.take();
    assert_eq!(kept(&harness, "g"), 1, "a minute from when it became empty");
    harness.wait(11_000);
    let now = harness.now();
    harness.coordinator.expire_offsets(now);
    harness.take();
    assert_eq!(kept(&harness, "g"), 0);
    assert_eq!(harness.state(), "Dead");
    // The groups stay deleted after a restart.
    assert_eq!(harness.restarted().coordinator.group_ids().count(), 0);
}

#[test]
fn a_subscribed_topics_offsets_are_not_deleted() {
    let mut harness = Harness::new();
    let mut request = join("", None);
    // Version 0, one topic "t".
    request.protocols[0].metadata = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff".to_vec();
    let ticket = harness.send_join(request, 3);
    let joined = harness.joined(ticket);
    let ticket = harness.begin_sync(&joined.member_id, joined.generation_id, &[]);
    harness.synced(ticket);
    let topic = |name: &str| OffsetDeleteTopic {
        name: name.to_owned(),
        partitions: vec![OffsetDeletePartition { partition_index: 0 }],
    };
    let request =
        OffsetDeleteRequest { group_id: "g".to_owned(), topics: vec![topic("t"), topic("u")] };
    let response = harness.coordinator.delete_offsets(&request, |_, _| true);
    let codes: Vec<_> = response.topics.iter().map(|t| t.partitions[0].error_code).collect();
    assert_eq!(codes, [code(ErrorCode::GroupSubscribedToTopic), 0]);
}

#[test]
fn join_of_a_new_group_is_rejected_at_the_group_limit() {
    let mut harness = Harness::with(CoordinatorConfig { groups_max: 1, ..config() });
    let ticket = harness.begin_join("");
    assert_eq!(harness.joined(ticket).error_code, 0);
    for version in [3, 4] {
        let other = JoinGroupRequest { group_id: "other".to_owned(), ..join("", None) };
        let ticket = harness.send_join(other, version);
        assert_eq!(harness.joined(ticket).error_code, code(ErrorCode::GroupMaxSizeReached));
    }
    // Members can still join the existing group.
    let ticket = harness.send_join(join("", None), 4);
    assert_eq!(harness.joined(ticket).error_code, code(ErrorCode::MemberIdRequired));
    assert_eq!(harness.coordinator.group_ids().collect::<Vec<_>>(), ["g"]);
}

#[test]
fn static_member_replaced_during_rebalance_is_known_after_restart() {
    let (mut harness, instance) = (Harness::new(), "i".repeat(i16::MAX as usize));
    let ticket = harness.send_join(join("", Some(&instance)), 5);
    let first = harness.joined(ticket);
    harness.begin_sync(&first.member_id, first.generation_id, &[]);
    harness.begin_join("");
    let ticket = harness.send_join(join("", Some(&instance)), 5);
    let again = harness.joined(ticket).member_id;
    let mut harness = harness.restarted();
    let ticket = harness.send_join(join(&again, Some(&instance)), 5);
    assert_eq!(harness.joined(ticket).error_code, 0);
}
