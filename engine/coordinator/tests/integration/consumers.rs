//! Tests of the consumer group protocol through the crate's public API, with members that behave
//! like real clients.

use coordinator::{
    Client, ConsumerGroupConfig, CoordinatorConfig, DelayedResponse, GroupCoordinator, LogRecord,
    MigrationPolicy, Now, ShareGroupConfig, StreamsGroupConfig, Ticket, read_record,
};
use model::{ErrorCode, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use wire::consumer_protocol::{partitions_of, subscription};
use wire::messages::*;

type Topics = BTreeMap<String, (TopicId, i32)>;

struct Harness {
    coordinator: GroupCoordinator,
    ms: u64,
    topics: Topics,
    responses: BTreeMap<u64, DelayedResponse>,
    tickets: u64,
    /// The instance id that classic members send, if any.
    classic_instance: Option<String>,
    log: Vec<LogRecord>,
}

fn config(migration: MigrationPolicy) -> CoordinatorConfig {
    CoordinatorConfig {
        session_timeout_ms_min: 1_000,
        session_timeout_ms_max: 1_800_000,
        initial_rebalance_delay_ms: 0,
        groups_max: 1000,
        group_size_max: 10,
        offset_metadata_bytes_max: 100,
        offsets_retention_ms: 60_000,
        share: ShareGroupConfig::default(),
        streams: StreamsGroupConfig::default(),
        consumer: ConsumerGroupConfig { size_max: 4, migration, ..Default::default() },
    }
}

const BOTH_WAYS: MigrationPolicy = MigrationPolicy { upgrade: true, downgrade: true };

/// The client-side state of a member.
#[derive(Clone, Debug, Default)]
struct Member {
    id: String,
    instance_id: Option<String>,
    epoch: i32,
    owned: BTreeSet<i32>,
    /// The last assignment received. The member revokes all other partitions with its next
    /// heartbeat.
    assigned: BTreeSet<i32>,
}

fn topic_id(number: u8) -> TopicId {
    TopicId([number; 16])
}

fn in_wire(owned: &BTreeSet<i32>) -> Vec<TopicIdPartitions> {
    let partitions = owned.iter().copied().collect();
    if owned.is_empty() {
        return Vec::new();
    }
    vec![TopicIdPartitions { topic_id: topic_id(1), partitions }]
}

impl Harness {
    fn with(consumer: ConsumerGroupConfig) -> Self {
        let coordinator =
            GroupCoordinator::new(CoordinatorConfig { consumer, ..config(BOTH_WAYS) }, 1);
        Self { coordinator, ..Self::new(BOTH_WAYS) }
    }

    fn new(migration: MigrationPolicy) -> Self {
        let topics = Topics::from([("t".to_owned(), (topic_id(1), 6))]);
        let coordinator = GroupCoordinator::new(config(migration), 1);
        let (answers, log) = (BTreeMap::new(), Vec::new());
        Self {
            coordinator,
            ms: 1_000,
            topics,
            responses: answers,
            tickets: 0,
            classic_instance: None,
            log,
        }
    }

    fn now(&self) -> Now {
        Now { ms: self.ms, unix_ms: 1_700_000_000_000 + self.ms as i64 }
    }

    fn take(&mut self) {
        let effects = self.coordinator.take_effects();
        self.log.extend(effects.records);
        self.responses
            .extend(effects.responses.into_iter().map(|(ticket, response)| (ticket.0, response)));
    }

    /// Replaces the coordinator with one that loads the log.
    fn restart(&mut self) {
        self.coordinator = GroupCoordinator::new(config(BOTH_WAYS), 2);
        for record in &self.log {
            let read = read_record(&record.key, record.value.as_deref()).unwrap();
            self.coordinator.replay(read, None);
        }
        self.coordinator.on_loaded(self.now(), &self.topics);
        self.coordinator.on_topics(&self.topics);
        self.take();
    }

    fn wait(&mut self, ms: u64) {
        let until = self.ms + ms;
        while let Some(at) = self.coordinator.next_deadline().filter(|at| *at <= until) {
            self.ms = self.ms.max(at);
            self.coordinator.on_time(self.now(), &self.topics);
        }
        self.ms = until;
        self.take();
    }

    fn send(&mut self, request: &ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse {
        let client = Client { id: "c".to_owned(), host: "/h".to_owned() };
        let now = self.now();
        let response = self.coordinator.consumer_heartbeat(now, 1, request, &client, &self.topics);
        self.take();
        response
    }

    fn join(&mut self, id: &str, instance: Option<&str>) -> Member {
        let request = join_request(id, instance);
        let response = self.send(&request);
        assert_eq!(response.error_code, 0, "{response:?}");
        let mut member = Member {
            id: id.to_owned(),
            instance_id: instance.map(str::to_owned),
            ..Default::default()
        };
        member.apply_response(response);
        member
    }

    /// Sends one heartbeat as a client would, and applies the response.
    fn heartbeat(&mut self, member: &mut Member) {
        // The member has reconciled with its last assignment since the previous heartbeat.
        member.owned = member.assigned.clone();
        let response = self.send(&heartbeat_request(member));
        assert_eq!(response.error_code, 0, "{member:?}: {response:?}");
        member.apply_response(response);
    }

    fn describe(&self) -> DescribedConsumerGroup {
        self.coordinator.describe_consumer_group("g", &self.topics)
    }

    fn commit(&mut self, member: &str, epoch: i32, partition: i32) -> ErrorCode {
        let partition = OffsetCommitPartition {
            partition_index: partition,
            committed_offset: 5,
            ..Default::default()
        };
        let topic = OffsetCommitTopic {
            name: "t".to_owned(),
            topic_id: topic_id(1),
            partitions: vec![partition],
        };
        let request = OffsetCommitRequest {
            group_id: "g".to_owned(),
            generation_id: epoch,
            member_id: member.to_owned(),
            topics: vec![topic],
            ..Default::default()
        };
        let now = self.now();
        let done = self.coordinator.commit(now, 9, &request, &self.topics);
        self.take();
        ErrorCode::from_code(done.topics[0].partitions[0].error_code)
    }

    fn classic_join(&mut self, id: &str) -> JoinGroupResponse {
        let ticket = self.send_classic_join(id);
        match self.responses.remove(&ticket) {
            Some(DelayedResponse::Join(joined)) => joined,
            other => panic!("{other:?}"),
        }
    }

    /// Sends JoinGroup and returns its ticket, because the response may be delayed.
    fn send_classic_join(&mut self, id: &str) -> u64 {
        let protocol =
            JoinGroupProtocol { name: "range".to_owned(), metadata: subscription(&["t"]) };
        let request = JoinGroupRequest {
            group_id: "g".to_owned(),
            member_id: id.to_owned(),
            group_instance_id: self.classic_instance.clone(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 20_000,
            protocol_type: "consumer".to_owned(),
            protocols: vec![protocol],
            ..Default::default()
        };
        let client = Client { id: "old".to_owned(), host: "/h".to_owned() };
        self.tickets += 1;
        let (now, ticket) = (self.now(), self.tickets);
        self.coordinator.join(now, 9, &request, &client, &self.topics, Ticket(ticket));
        self.take();
        ticket
    }

    /// Sends SyncGroup for a classic member, and returns its assigned partitions.
    fn classic_sync(
        &mut self,
        joined: &JoinGroupResponse,
        assigns: &[(&str, &[i32])],
    ) -> Result<Vec<i32>, ErrorCode> {
        let one = |(member, partitions): &(&str, &[i32])| SyncGroupAssignment {
            member_id: (*member).to_owned(),
            assignment: wire::consumer_protocol::assignment(&BTreeMap::from([(
                "t".to_owned(),
                partitions.to_vec(),
            )])),
        };
        let request = SyncGroupRequest {
            group_id: "g".to_owned(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            assignments: assigns.iter().map(one).collect(),
            ..Default::default()
        };
        self.tickets += 1;
        let (now, ticket) = (self.now(), self.tickets);
        self.coordinator.sync(now, &request, &self.topics, Ticket(ticket));
        self.take();
        match self.responses.remove(&ticket) {
            Some(DelayedResponse::Sync(synced)) if synced.error_code == 0 => {
                Ok(partitions_of(&synced.assignment).unwrap().remove("t").unwrap_or_default())
            }
            Some(DelayedResponse::Sync(synced)) => Err(ErrorCode::from_code(synced.error_code)),
            other => panic!("{other:?}"),
        }
    }

    fn classic_heartbeat(&mut self, joined: &JoinGroupResponse) -> ErrorCode {
        let request = HeartbeatRequest {
            group_id: "g".to_owned(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            ..Default::default()
        };
        let now = self.now();
        let response = self.coordinator.heartbeat(now, &request);
        self.take();
        response
    }
}

fn join_request(id: &str, instance: Option<&str>) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: "g".to_owned(),
        member_id: id.to_owned(),
        instance_id: instance.map(str::to_owned),
        rebalance_timeout_ms: Some(30_000),
        subscribed_topic_names: Some(vec!["t".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

fn heartbeat_request(member: &Member) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: "g".to_owned(),
        member_id: member.id.clone(),
        instance_id: member.instance_id.clone(),
        member_epoch: member.epoch,
        topic_partitions: Some(in_wire(&member.owned)),
        ..Default::default()
    }
}

impl Member {
    fn apply_response(&mut self, response: ConsumerGroupHeartbeatResponse) {
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let all = assignment.topic_partitions.into_iter().flat_map(|topic| topic.partitions);
            self.assigned = all.collect();
        }
    }
}

#[test]
fn new_member_gets_partitions_only_after_they_are_revoked() {
    let mut harness = Harness::new(BOTH_WAYS);
    let mut one = harness.join("one", None);
    assert_eq!((one.epoch, one.assigned.len()), (1, 6));
    harness.heartbeat(&mut one);
    let mut two = harness.join("two", None);
    assert_eq!((two.epoch, two.assigned.len()), (2, 0), "all partitions are still owned");
    assert_eq!(harness.describe().group_state, "Reconciling");
    // The member must revoke three partitions, and owns them until it reports otherwise. Omitting
    // the field means no change.
    let silent =
        ConsumerGroupHeartbeatRequest { topic_partitions: None, ..heartbeat_request(&one) };
    one.apply_response(harness.send(&silent));
    assert_eq!((one.epoch, one.assigned.len()), (1, 3));
    harness.heartbeat(&mut two);
    assert_eq!(two.assigned.len(), 0);
    harness.heartbeat(&mut one);
    assert_eq!((one.epoch, one.assigned.len()), (2, 3));
    harness.heartbeat(&mut two);
    assert_eq!((two.epoch, two.assigned.len()), (2, 3));
    assert!(one.assigned.is_disjoint(&two.assigned));
    harness.heartbeat(&mut two);
    assert_eq!(harness.describe().group_state, "Stable");
    // A heartbeat that changes nothing writes no record, even after a restart.
    let written = harness.log.len();
    harness.heartbeat(&mut one);
    assert_eq!(harness.log.len(), written);
    harness.restart();
    harness.heartbeat(&mut one);
    harness.heartbeat(&mut two);
    assert_eq!(harness.log.len(), written);
    assert_eq!((one.epoch, two.epoch), (2, 2));
    // A member that leaves releases all its partitions.
    harness.send(&ConsumerGroupHeartbeatRequest { member_epoch: -1, ..heartbeat_request(&two) });
    harness.heartbeat(&mut one);
    assert_eq!((one.epoch, one.assigned.len()), (3, 6));
}

#[test]
fn member_is_removed_after_rebalance_or_session_timeout() {
    let mut harness = Harness::new(BOTH_WAYS);
    let mut one = harness.join("one", None);
    let mut two = harness.join("two", None);
    harness.heartbeat(&mut one);
    // The member sends heartbeats, but never revokes its partitions.
    for _ in 0..7 {
        harness.wait(5_000);
        let keeps: BTreeSet<i32> = (0..6).collect();
        let response = harness.send(&heartbeat_request(&Member { owned: keeps, ..one.clone() }));
        harness.heartbeat(&mut two);
        if response.error_code != 0 {
            assert_eq!(response.error_code, ErrorCode::UnknownMemberId.code());
            assert_eq!(two.assigned.len(), 6);
            harness.wait(46_000);
            assert_eq!(harness.describe().group_state, "Empty");
            return;
        }
    }
    panic!("the member that never revoked was not removed");
}

#[test]
fn previous_epoch_is_accepted_after_lost_response_and_others_are_fenced() {
    let mut harness = Harness::new(BOTH_WAYS);
    let one = harness.join("one", None);
    let mut two = harness.join("two", None);
    // The response is lost. The member retries with its previous epoch and gets the full
    // assignment.
    let lost = harness
        .send(&heartbeat_request(&Member { owned: BTreeSet::from([0, 1, 2]), ..one.clone() }));
    assert_eq!(lost.member_epoch, 2);
    let again = harness
        .send(&heartbeat_request(&Member { owned: BTreeSet::from([0, 1, 2]), ..one.clone() }));
    assert_eq!((again.member_epoch, again.error_code), (2, 0));
    assert!(again.assignment.is_some());
    // The previous epoch is fenced if the member claims partitions that are not assigned to it.
    let all = Member { owned: (0..6).collect(), ..one.clone() };
    assert_eq!(
        harness.send(&heartbeat_request(&all)).error_code,
        ErrorCode::FencedMemberEpoch.code()
    );
    for epoch in [7, 0] {
        let other =
            ConsumerGroupHeartbeatRequest { member_epoch: epoch, ..heartbeat_request(&one) };
        let error = ErrorCode::from_code(harness.send(&other).error_code);
        assert!([ErrorCode::FencedMemberEpoch, ErrorCode::InvalidRequest].contains(&error));
    }
    harness.heartbeat(&mut two);
    assert_eq!(two.assigned.len(), 3);
}

/// If a response that revokes partitions is lost, the next response repeats the assignment,
/// although the epoch is unchanged.
#[test]
fn revocation_is_resent_after_a_lost_response() {
    let mut harness = Harness::new(BOTH_WAYS);
    let mut a = harness.join("a", None);
    harness.heartbeat(&mut a);
    harness.join("b", None);
    // The heartbeats report only the owned partitions, so they are not full requests.
    let lost = harness.send(&heartbeat_request(&a));
    let again = harness.send(&heartbeat_request(&a));
    assert_eq!((lost.member_epoch, again.member_epoch), (a.epoch, a.epoch));
    assert!(again.assignment.is_some() && again.assignment == lost.assignment, "{again:?}");
}

#[test]
fn member_that_rejoins_with_its_id_gets_its_partitions_back() {
    let mut harness = Harness::new(BOTH_WAYS);
    let mut first = harness.join("a", None);
    let mut second = harness.join("b", None);
    for _ in 0..4 {
        harness.heartbeat(&mut first);
        harness.heartbeat(&mut second);
    }
    assert!(first.epoch >= 2 && first.owned.len() == 3, "{first:?}");
    let fenced = ConsumerGroupHeartbeatRequest { member_epoch: 99, ..heartbeat_request(&first) };
    assert_eq!(harness.send(&fenced).error_code, ErrorCode::FencedMemberEpoch.code());
    let again = harness.join("a", None);
    assert_eq!((again.epoch, &again.assigned), (first.epoch, &first.owned));
    let silent =
        ConsumerGroupHeartbeatRequest { topic_partitions: None, ..join_request("a", None) };
    let response = harness.send(&silent);
    assert_eq!(
        (response.error_code, response.assignment.is_some()),
        (0, true),
        "a joining member owns nothing"
    );
    harness.heartbeat(&mut second);
    assert_eq!(second.owned.len(), 3, "the other member keeps its partitions");
}

#[test]
fn static_member_gets_its_partitions_back_on_rejoin() {
    let mut harness = Harness::new(BOTH_WAYS);
    let mut one = harness.join("one", Some("i"));
    let mut two = harness.join("two", None);
    for _ in 0..2 {
        harness.heartbeat(&mut one);
        harness.heartbeat(&mut two);
    }
    let refused = harness.send(&join_request("other", Some("i")));
    assert_eq!(refused.error_code, ErrorCode::UnreleasedInstanceId.code());
    harness.send(&ConsumerGroupHeartbeatRequest { member_epoch: -2, ..heartbeat_request(&one) });
    harness.heartbeat(&mut two);
    assert_eq!(two.assigned.len(), 3, "nothing moves meanwhile");
    let back = harness.join("other", Some("i"));
    assert_eq!((back.epoch, &back.assigned), (2, &one.assigned));
    let fenced = harness.send(&heartbeat_request(&one));
    assert_eq!(fenced.error_code, ErrorCode::FencedInstanceId.code());
    // If the static member does not return, its partitions are reassigned when its session expires.
    harness.send(&ConsumerGroupHeartbeatRequest { member_epoch: -2, ..heartbeat_request(&back) });
    for _ in 0..10 {
        harness.wait(5_000);
        harness.heartbeat(&mut two);
    }
    assert_eq!(two.assigned.len(), 6);
}

#[test]
fn pattern_subscription_tracks_created_and_expanded_topics() {
    let mut harness = Harness::new(BOTH_WAYS);
    let by_pattern = ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some("t|u.*".to_owned()),
        ..join_request("one", None)
    };
    let response = harness.send(&by_pattern);
    let of = |response: ConsumerGroupHeartbeatResponse| -> Vec<(TopicId, usize)> {
        let topics = response.assignment.unwrap().topic_partitions;
        topics.iter().map(|topic| (topic.topic_id, topic.partitions.len())).collect()
    };
    let mut one =
        Member { id: "one".to_owned(), epoch: response.member_epoch, ..Default::default() };
    assert_eq!(of(response), [(topic_id(1), 6)]);
    one.owned = (0..6).collect();
    harness.topics.insert("other".to_owned(), (topic_id(3), 1));
    let written = harness.log.len();
    harness.coordinator.on_topics(&harness.topics.clone());
    harness.take();
    assert_eq!(harness.log.len(), written, "no member subscribes to the new topic");
    harness.topics.insert("u1".to_owned(), (topic_id(2), 2));
    harness.topics.insert("t".to_owned(), (topic_id(1), 7));
    harness.coordinator.on_topics(&harness.topics.clone());
    let response = harness.send(&heartbeat_request(&one));
    one.epoch = response.member_epoch;
    assert_eq!(of(response), [(topic_id(1), 7), (topic_id(2), 2)]);
    let bad = ConsumerGroupHeartbeatRequest {
        subscribed_topic_regex: Some("(".to_owned()),
        ..heartbeat_request(&one)
    };
    let refused = harness.send(&bad);
    assert_eq!(refused.error_code, ErrorCode::InvalidRegularExpression.code());
}

#[test]
fn resolved_pattern_is_persisted_while_a_member_uses_it() {
    let mut harness = Harness::new(BOTH_WAYS);
    let request = ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some("t.*".to_owned()),
        ..join_request("one", None)
    };
    harness.send(&request);
    let is_it = |record: &&LogRecord| record.key == b"\0\x10\0\x01g\0\x03t.*";
    let last = |harness: &Harness| harness.log.iter().rfind(is_it).unwrap().value.clone();
    assert_eq!(last(&harness), Some([&b"\0\0\x02\x02t"[..], &[0; 17]].concat()));
    harness.restart();
    harness.send(&ConsumerGroupHeartbeatRequest { member_epoch: -1, ..request });
    assert_eq!(last(&harness), None);
}

#[test]
fn commit_with_older_epoch_requires_continuous_ownership() {
    let mut harness = Harness::new(BOTH_WAYS);
    let mut one = harness.join("one", None);
    assert_eq!(harness.commit("one", 1, 5), ErrorCode::None);
    let mut two = harness.join("two", None);
    harness.heartbeat(&mut one);
    harness.heartbeat(&mut one);
    harness.heartbeat(&mut two);
    assert_eq!((one.epoch, two.epoch), (2, 2));
    let (kept, given) = (*one.assigned.first().unwrap(), *two.assigned.first().unwrap());
    // A commit that was in flight during the epoch change succeeds if the member has kept the
    // partition.
    assert_eq!(harness.commit("one", 1, kept), ErrorCode::None);
    assert_eq!(harness.commit("one", 1, given), ErrorCode::StaleMemberEpoch);
    assert_eq!(harness.commit("two", 2, given), ErrorCode::None);
    assert_eq!(harness.commit("two", 3, given), ErrorCode::StaleMemberEpoch);
    assert_eq!(harness.commit("", -1, given), ErrorCode::UnknownMemberId);
    assert_eq!(harness.coordinator.check_fetch("g", Some("two"), 2), Ok(()));
    let stale = Err(ErrorCode::StaleMemberEpoch);
    assert_eq!(harness.coordinator.check_fetch("g", Some("two"), 1), stale);
    assert_eq!(harness.coordinator.check_fetch("g", None, -1), Ok(()));
}

#[test]
fn group_upgrades_and_downgrades_online() {
    let mut harness = Harness::new(BOTH_WAYS);
    let id = harness.classic_join("").member_id;
    let old = harness.classic_join(&id);
    assert_eq!(harness.classic_sync(&old, &[(&id, &[0, 1, 2, 3, 4, 5])]).unwrap().len(), 6);
    assert_eq!(harness.commit(&id, old.generation_id, 0), ErrorCode::None);
    let mut new = harness.join("new", None);
    assert_eq!(new.assigned.len(), 0, "the classic member still owns all partitions");
    harness.restart();
    assert_eq!(harness.classic_heartbeat(&old), ErrorCode::RebalanceInProgress);
    let old = harness.classic_join(&id);
    assert_eq!(harness.classic_sync(&old, &[]).unwrap().len(), 3);
    assert_eq!(harness.classic_heartbeat(&old), ErrorCode::None);
    harness.heartbeat(&mut new);
    assert_eq!(new.assigned.len(), 3);
    let shown = harness.describe();
    let types: Vec<i8> = shown.members.iter().map(|member| member.member_type).collect();
    assert_eq!((&*shown.group_state, types.len()), ("Stable", 2));
    assert!(types.contains(&0) && types.contains(&1));
    // The last consumer-protocol member leaves, so the group is downgraded and the other member
    // must rejoin.
    harness.send(&ConsumerGroupHeartbeatRequest { member_epoch: -1, ..heartbeat_request(&new) });
    assert_eq!(harness.describe().error_code, ErrorCode::GroupIdNotFound.code());
    assert_eq!(harness.classic_heartbeat(&old), ErrorCode::RebalanceInProgress);
    let old = harness.classic_join(&id);
    assert_eq!(old.leader, id);
    assert_eq!(harness.classic_sync(&old, &[(&id, &[0, 1])]).unwrap(), [0, 1]);
    let topics = [OffsetFetchTopic {
        name: "t".to_owned(),
        topic_id: TopicId::ZERO,
        partition_indexes: vec![0],
    }];
    let kept = harness.coordinator.fetch("g", Some(&topics), false);
    assert_eq!(kept[0].partitions[0].committed_offset, Some(5), "offsets survive migration");
    harness.restart();
    assert_eq!(harness.classic_heartbeat(&old), ErrorCode::None);
}

#[test]
fn classic_member_commits_its_retained_partitions_with_an_older_generation() {
    let mut harness = Harness::new(BOTH_WAYS);
    let id = harness.classic_join("").member_id;
    let before = harness.classic_join(&id);
    harness.classic_sync(&before, &[(&id, &[0])]).unwrap();
    harness.join("new", None);
    let after = harness.classic_join(&id);
    let (old, current) = (before.generation_id, after.generation_id);
    let owned = harness.classic_sync(&after, &[]).unwrap();
    assert!(old < current && owned.len() == 3 && owned.contains(&0), "{owned:?}");
    assert_eq!(harness.commit(&id, old, 0), ErrorCode::None);
    for partition in 1..6 {
        assert_eq!(harness.commit(&id, old, partition), ErrorCode::IllegalGeneration);
    }
    assert_eq!(harness.commit(&id, current + 1, 0), ErrorCode::IllegalGeneration);
    let fetched = harness.coordinator.check_fetch("g", Some(&id), old);
    assert_eq!(fetched, Err(ErrorCode::IllegalGeneration));
}

#[test]
fn upgrade_makes_waiting_classic_members_rejoin() {
    let mut harness = Harness::new(BOTH_WAYS);
    let id = harness.classic_join("").member_id;
    let old = harness.classic_join(&id);
    harness.classic_sync(&old, &[(&id, &[0, 1, 2, 3, 4, 5])]).unwrap();
    let other = harness.classic_join("").member_id;
    let ticket = harness.send_classic_join(&other);
    assert!(!harness.responses.contains_key(&ticket), "it waits for the first member to rejoin");
    harness.join("new", None);
    match harness.responses.remove(&ticket) {
        Some(DelayedResponse::Join(sent)) => {
            assert_eq!(sent.error_code, ErrorCode::RebalanceInProgress.code());
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn empty_group_is_downgraded_only_by_join_and_keeps_offset_retention() {
    let mut harness = Harness::new(BOTH_WAYS);
    let mut one = harness.join("one", None);
    assert_eq!(harness.commit("one", 1, 0), ErrorCode::None);
    for _ in 0..10 {
        harness.wait(5_000);
        harness.heartbeat(&mut one);
    }
    harness.send(&ConsumerGroupHeartbeatRequest { member_epoch: -1, ..heartbeat_request(&one) });
    let written = harness.log.len();
    let stray = JoinGroupResponse { member_id: "old".to_owned(), ..Default::default() };
    assert_eq!(harness.classic_heartbeat(&stray), ErrorCode::UnknownMemberId);
    assert_eq!(harness.classic_sync(&stray, &[]), Err(ErrorCode::UnknownMemberId));
    assert_eq!(harness.log.len(), written, "a non-member's request writes nothing");
    // A classic member gets an id but never joins. The commit is older than the retention, but the
    // group has been empty for less than that.
    harness.classic_join("");
    harness.wait(20_000);
    harness.restart();
    let now = harness.now();
    harness.coordinator.expire_offsets(now);
    let kept = harness.coordinator.fetch("g", None, false);
    assert_eq!(kept[0].partitions[0].committed_offset, Some(5));
}

#[test]
fn upgrade_computes_a_new_target_assignment() {
    let mut harness = Harness::new(BOTH_WAYS);
    harness.classic_instance = Some("i".to_owned());
    let old = harness.classic_join("");
    harness.classic_sync(&old, &[(&old.member_id, &[0, 1, 2])]).unwrap();
    // The same instance rejoins with the same subscription, using the consumer protocol.
    let new = harness.join("new", Some("i"));
    assert_eq!(new.assigned, (0..6).collect());
}

#[test]
fn disabled_migration_policy_rejects_the_upgrade() {
    let mut harness = Harness::new(MigrationPolicy { upgrade: false, downgrade: false });
    let id = harness.classic_join("").member_id;
    let old = harness.classic_join(&id);
    harness.classic_sync(&old, &[(&id, &[0])]).unwrap();
    let refused = harness.send(&join_request("new", None));
    assert_eq!(refused.error_code, ErrorCode::GroupIdNotFound.code());
    assert!(refused.error_message.unwrap().contains("group.consumer.migration.policy"));
    assert_eq!(harness.classic_heartbeat(&old), ErrorCode::None);
}

#[test]
fn invalid_heartbeats_are_rejected_and_change_nothing() {
    let mut harness = Harness::new(BOTH_WAYS);
    let join = join_request("one", None);
    let bad = [
        ConsumerGroupHeartbeatRequest { member_id: String::new(), ..join.clone() },
        ConsumerGroupHeartbeatRequest { group_id: String::new(), ..join.clone() },
        ConsumerGroupHeartbeatRequest { instance_id: Some(String::new()), ..join.clone() },
        ConsumerGroupHeartbeatRequest { member_epoch: -3, ..join.clone() },
        ConsumerGroupHeartbeatRequest { member_epoch: -2, ..join.clone() },
        ConsumerGroupHeartbeatRequest { rebalance_timeout_ms: None, ..join.clone() },
        ConsumerGroupHeartbeatRequest { subscribed_topic_names: None, ..join.clone() },
    ];
    for request in bad {
        let refused = harness.send(&request);
        assert_eq!(refused.error_code, ErrorCode::InvalidRequest.code(), "{request:?}");
        assert!(refused.error_message.is_some_and(|why| !why.is_empty()));
    }
    let other =
        ConsumerGroupHeartbeatRequest { server_assignor: Some("best".to_owned()), ..join.clone() };
    assert_eq!(harness.send(&other).error_code, ErrorCode::UnsupportedAssignor.code());
    for epoch in [1, -1] {
        let unknown = ConsumerGroupHeartbeatRequest { member_epoch: epoch, ..join.clone() };
        assert_eq!(harness.send(&unknown).error_code, ErrorCode::GroupIdNotFound.code());
    }
    assert!(harness.log.is_empty());
    for number in 0..4 {
        harness.join(&format!("m{number}"), None);
    }
    let refused = harness.send(&join);
    assert_eq!(refused.error_code, ErrorCode::GroupMaxSizeReached.code());
    let unknown = ConsumerGroupHeartbeatRequest { member_epoch: 4, ..join };
    assert_eq!(harness.send(&unknown).error_code, ErrorCode::UnknownMemberId.code());
}

#[test]
fn member_metadata_and_pattern_cache_are_bounded() {
    let mut harness = Harness::new(BOTH_WAYS);
    let mut say = |id: &str| {
        let names = (0..110_000).map(|topic| format!("{id}{topic:06}"));
        let request = ConsumerGroupHeartbeatRequest {
            subscribed_topic_names: Some(names.collect()),
            ..join_request(id, None)
        };
        ErrorCode::from_code(harness.send(&request).error_code)
    };
    assert_eq!([say("a"), say("b"), say("c")], [ErrorCode::None; 3]);
    assert_eq!(say("d"), ErrorCode::GroupMaxSizeReached);
    let mut harness = Harness::new(BOTH_WAYS);
    // The member keeps changing its pattern. Unused patterns are evicted, so the cache limit never
    // rejects it.
    let mut one = harness.join("one", None);
    for number in 0..3_000 {
        let request = ConsumerGroupHeartbeatRequest {
            subscribed_topic_regex: Some(format!("t{number}")),
            ..heartbeat_request(&one)
        };
        let response = harness.send(&request);
        assert_eq!(response.error_code, 0, "{response:?}");
        one.owned.clear();
        one.apply_response(response);
    }
}

#[test]
fn deleted_group_has_a_tombstone_for_every_key() {
    let mut harness = Harness::new(BOTH_WAYS);
    let mut one = harness.join("one", Some("i"));
    harness.heartbeat(&mut one);
    harness.commit("one", 1, 0);
    assert_eq!(harness.coordinator.delete_group("g"), ErrorCode::NonEmptyGroup);
    harness.send(&ConsumerGroupHeartbeatRequest { member_epoch: -1, ..heartbeat_request(&one) });
    assert_eq!(harness.coordinator.delete_group("g"), ErrorCode::None);
    harness.take();
    let mut kept = BTreeMap::new();
    for record in harness.log.drain(..) {
        kept.insert(record.key, record.value);
    }
    assert!(kept.values().all(Option::is_none), "{kept:?}");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn five_hundred_members_share_five_thousand_partitions() {
    let mut harness = Harness::with(ConsumerGroupConfig::default());
    harness.topics.insert("t".to_owned(), (topic_id(1), 5_000));
    let mut members: Vec<Member> =
        (0..500).map(|number| harness.join(&format!("m{number}"), None)).collect();
    // The members first revoke partitions, and then receive the released ones.
    for _ in 0..3 {
        members.iter_mut().for_each(|member| harness.heartbeat(member));
    }
    assert!(members.iter().all(|member| member.assigned.len() == 10));
    let written = harness.log.len();
    members.iter_mut().for_each(|member| harness.heartbeat(member));
    assert_eq!(harness.log.len(), written, "a heartbeat that changes nothing writes nothing");
    // A new member takes partitions from at most ten members, and the rest keep their assignments.
    let before: Vec<_> = members.iter().map(|member| member.assigned.clone()).collect();
    members.push(harness.join("one more", None));
    for _ in 0..3 {
        members.iter_mut().for_each(|member| harness.heartbeat(member));
    }
    let changed = before.iter().zip(&members).filter(|(before, now)| **before != now.assigned);
    assert!(changed.count() <= 10);
    assert!(members[500].assigned.len() >= 9);
}

#[test]
fn ten_thousand_joins_cause_few_assignments_and_all_get_partitions() {
    let mut harness = Harness::with(ConsumerGroupConfig::default());
    harness.topics.insert("t".to_owned(), (topic_id(1), 1));
    let join = |number| {
        harness.ms += 1;
        harness.join(&format!("m{number}"), None)
    };
    let mut members: Vec<Member> = (0..10_000).map(join).collect();
    let epochs: BTreeSet<i32> = members[2_000..].iter().map(|member| member.epoch).collect();
    assert!(epochs.len() < 30, "{} assignments", epochs.len());
    harness.topics.insert("t".to_owned(), (topic_id(1), 20_000));
    harness.coordinator.on_topics(&harness.topics);
    for _ in 0..3 {
        harness.wait(5_000);
        members.iter_mut().for_each(|member| harness.heartbeat(member));
    }
    assert!(members.iter().all(|member| member.assigned.len() == 2));
    harness.wait(45_000);
    assert!(harness.describe().members.is_empty(), "every session expires");
}

#[test]
fn changing_the_instance_id_releases_the_old_one() {
    let mut harness = Harness::new(BOTH_WAYS);
    assert_eq!(harness.send(&join_request("a", Some("i"))).error_code, 0);
    assert_eq!(harness.send(&join_request("a", Some("j"))).error_code, 0);
    let leaves = ConsumerGroupHeartbeatRequest {
        group_id: "g".to_owned(),
        member_id: "a".to_owned(),
        member_epoch: -1,
        ..Default::default()
    };
    assert_eq!(harness.send(&leaves).error_code, 0);
    assert_eq!(harness.send(&join_request("b", Some("i"))).error_code, 0);
}

/// The topics as seen by a client that is authorized for only some of them.
struct AuthorizedTopics<'a>(&'a Topics, &'a dyn Fn(&str) -> bool);

impl coordinator::Topics for AuthorizedTopics<'_> {
    fn find(&self, name: &str) -> Option<(TopicId, i32)> {
        self.0.find(name)
    }

    fn name_of(&self, id: TopicId) -> Option<&str> {
        self.0.name_of(id)
    }

    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        self.0.names()
    }

    fn describe_authorizer(&self) -> Option<&dyn Fn(&str) -> bool> {
        Some(self.1)
    }
}

#[test]
fn pattern_assigns_each_member_only_authorized_topics() {
    let mut harness = Harness::new(BOTH_WAYS);
    let mut members = ["one", "two"].map(|id| ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some(".*".to_owned()),
        ..join_request(id, None)
    });
    // Returns the first member's epoch, and the number of partitions of `secret` that each member
    // has.
    let mut settle = |harness: &mut Harness, may: [bool; 2]| {
        let mut has = [0; 2];
        for at in [0, 1].repeat(6) {
            let sees = |name: &str| name != "secret" || may[at];
            let (now, topics, request) =
                (harness.now(), AuthorizedTopics(&harness.topics, &sees), &mut members[at]);
            let response = harness.coordinator.consumer_heartbeat(
                now,
                1,
                request,
                &Client::default(),
                &topics,
            );
            let owned = response.assignment.unwrap().topic_partitions;
            has[at] = owned
                .iter()
                .filter(|one| one.topic_id == topic_id(2))
                .map(|one| one.partitions.len())
                .sum();
            assert!(may[at] || has[at] == 0);
            (request.member_epoch, request.topic_partitions) = (response.member_epoch, Some(owned));
            harness.take();
        }
        (members[0].member_epoch, has)
    };
    let (epoch, _) = settle(&mut harness, [false, false]);
    harness.topics.insert("secret".to_owned(), (topic_id(2), 2));
    harness.coordinator.on_topics(&harness.topics.clone());
    assert_eq!(settle(&mut harness, [false, false]), (epoch + 1, [0, 0]));
    harness.restart();
    assert_eq!(settle(&mut harness, [false, false]), (epoch + 1, [0, 0]));
    harness.wait(10_000);
    assert_eq!(settle(&mut harness, [false, true]).1, [0, 2]);
    harness.wait(10_000);
    assert_eq!(settle(&mut harness, [false, false]).1, [0, 0]);
    harness.restart();
    let settled = settle(&mut harness, [true, false]);
    harness.wait(10_000);
    assert_eq!(settle(&mut harness, [true, false]), (settled.0, [2, 0]));
}
