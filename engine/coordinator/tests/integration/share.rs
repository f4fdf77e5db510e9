//! Tests of share groups through the crate's public API, with members that behave like real
//! clients.

use coordinator::{
    Client, ConsumerGroupConfig, CoordinatorConfig, GroupCoordinator, LogRecord, Now,
    ShareGroupConfig, StreamsGroupConfig, Ticket, read_record,
};
use model::{ErrorCode, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use wire::messages::*;

type Topics = BTreeMap<String, (TopicId, i32)>;

struct Harness {
    coordinator: GroupCoordinator,
    ms: u64,
    topics: Topics,
    log: Vec<LogRecord>,
}

fn config() -> CoordinatorConfig {
    CoordinatorConfig {
        session_timeout_ms_min: 1_000,
        session_timeout_ms_max: 1_800_000,
        initial_rebalance_delay_ms: 0,
        groups_max: 10,
        group_size_max: 10,
        offset_metadata_bytes_max: 100,
        offsets_retention_ms: 60_000,
        consumer: ConsumerGroupConfig::default(),
        share: ShareGroupConfig { size_max: 3, ..Default::default() },
        streams: StreamsGroupConfig::default(),
    }
}

fn topic(number: u8, partitions: i32) -> (TopicId, i32) {
    (TopicId([number; 16]), partitions)
}

impl Harness {
    fn new() -> Self {
        let topics = Topics::from([("t".to_owned(), topic(1, 4)), ("u".to_owned(), topic(2, 1))]);
        Self { coordinator: GroupCoordinator::new(config(), 1), ms: 1, topics, log: Vec::new() }
    }

    fn now(&self) -> Now {
        Now { ms: self.ms, unix_ms: self.ms as i64 }
    }

    fn heartbeat(
        &mut self,
        id: &str,
        epoch: i32,
        topics: Option<&[&str]>,
    ) -> ShareGroupHeartbeatResponse {
        let request = ShareGroupHeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: id.to_owned(),
            member_epoch: epoch,
            rack_id: None,
            subscribed_topic_names: topics
                .map(|names| names.iter().map(|name| (*name).to_owned()).collect()),
        };
        let client = Client::default();
        let response =
            self.coordinator.share_heartbeat(self.now(), &request, &client, &self.topics);
        self.log.extend(self.coordinator.take_effects().records);
        response
    }

    /// Reloads the coordinator from the log, and checks that the group is unchanged.
    fn restart(&mut self) {
        let before = self.describe();
        self.coordinator = GroupCoordinator::new(config(), 2);
        for record in &self.log {
            let read = read_record(&record.key, record.value.as_deref()).unwrap();
            self.coordinator.replay(read, None);
        }
        self.coordinator.on_loaded(self.now(), &self.topics);
        assert_eq!(self.describe(), before);
    }

    fn describe(&self) -> DescribedShareGroup {
        self.coordinator.describe_share_group("g", &self.topics)
    }
}

fn has(response: &ShareGroupHeartbeatResponse) -> BTreeSet<(TopicId, i32)> {
    let assigned = response.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
    assigned.flat_map(|t| t.partitions.iter().map(|p| (t.topic_id, *p))).collect()
}

#[test]
fn members_share_partitions_and_take_over_from_a_leaving_member() {
    let mut harness = Harness::new();
    let a = harness.heartbeat("a", 0, Some(&["t"]));
    assert_eq!((a.error_code, a.member_epoch, has(&a).len()), (0, 1, 4));
    let b = harness.heartbeat("b", 0, Some(&["t", "u"]));
    assert_eq!(b.member_epoch, 2);
    // There is no revocation phase. The first member gets its smaller assignment with its next
    // heartbeat.
    let a = harness.heartbeat("a", 1, None);
    assert_eq!(a.member_epoch, 2);
    assert!(!has(&a).is_empty() && has(&a).union(&has(&b)).count() == 5);
    assert!(
        harness.heartbeat("a", 2, None).assignment.is_none(),
        "an unchanged assignment is not resent"
    );
    // After a lost response, the member retries with its previous epoch.
    assert_eq!(has(&harness.heartbeat("a", 1, None)), has(&a));
    assert_eq!(harness.heartbeat("a", 7, None).error_code, ErrorCode::FencedMemberEpoch.code());
    harness.restart();
    assert_eq!(harness.heartbeat("b", -1, None).member_epoch, -1);
    let a = harness.heartbeat("a", 2, None);
    assert_eq!(has(&a).len(), 4);
    assert_eq!(harness.heartbeat("b", 2, None).error_code, ErrorCode::UnknownMemberId.code());
    let (states, has_members) = harness.coordinator.share_states_of("g").unwrap();
    assert_eq!((states.len(), has_members), (2, true));
}

#[test]
fn expired_member_is_removed_and_new_partitions_are_assigned() {
    let mut harness = Harness::new();
    harness.heartbeat("a", 0, Some(&["t"]));
    harness.ms += 30_000;
    let b = harness.heartbeat("b", 0, Some(&["t"]));
    harness.ms = harness.coordinator.next_deadline().unwrap();
    harness.coordinator.on_time(harness.now(), &harness.topics);
    harness.topics.insert("t".to_owned(), topic(1, 6));
    harness.coordinator.on_topics(&harness.topics);
    harness.log.extend(harness.coordinator.take_effects().records);
    let b = harness.heartbeat("b", b.member_epoch, None);
    assert_eq!(has(&b).len(), 6);
    assert_eq!(harness.describe().members.len(), 1);
    harness.topics.remove("t");
    harness.coordinator.on_topics(&harness.topics);
    harness.log.extend(harness.coordinator.take_effects().records);
    harness.restart();
    let b = harness.heartbeat("b", b.member_epoch, None);
    assert!(b.assignment.is_some() && has(&b).is_empty());
    assert!(harness.coordinator.share_states_of("g").unwrap().0.is_empty());
}

#[test]
fn invalid_heartbeats_are_rejected_and_change_nothing() {
    let mut harness = Harness::new();
    for (id, epoch, topics, error) in [
        ("", 0, Some(&["t"][..]), ErrorCode::InvalidRequest),
        ("a", 0, None, ErrorCode::InvalidRequest),
        ("a", 0, Some(&[]), ErrorCode::InvalidRequest),
        ("a", -2, None, ErrorCode::InvalidRequest),
        ("a", 3, None, ErrorCode::GroupIdNotFound),
        ("a", -1, None, ErrorCode::GroupIdNotFound),
    ] {
        assert_eq!(harness.heartbeat(id, epoch, topics).error_code, error.code(), "{id} {epoch}");
    }
    assert!(harness.log.is_empty());
    for member in ["a", "b", "c"] {
        assert_eq!(harness.heartbeat(member, 0, Some(&["t"])).error_code, 0);
    }
    assert_eq!(
        harness.heartbeat("d", 0, Some(&["t"])).error_code,
        ErrorCode::GroupMaxSizeReached.code()
    );
    assert_eq!(harness.describe().members.len(), 3);
}

/// An administrator may set a group's start offsets before it has any members.
#[test]
fn share_group_can_have_state_before_its_first_member() {
    let mut harness = Harness::new();
    let new = [(TopicId([1; 16]), "t".to_owned(), 0)];
    let now = harness.now();
    harness.coordinator.ensure_share_group(now, "g").unwrap();
    harness.coordinator.change_share_states("g", &[], &new);
    harness.log.extend(harness.coordinator.take_effects().records);
    harness.restart();
    assert_eq!(
        harness.coordinator.share_states_of("g").unwrap(),
        (vec![(TopicId([1; 16]), vec![0])], false)
    );
    let joined = harness.heartbeat("a", 0, Some(&["t"]));
    assert_eq!((joined.error_code, has(&joined).len()), (0, 4));
    // A request to delete a topic's state is ignored if a member has joined in the meantime.
    harness.coordinator.change_share_states("g", &[TopicId([1; 16])], &[]);
    assert_eq!(harness.coordinator.share_states_of("g").unwrap().0[0].1.len(), 4);
}

/// A share group rejects requests of other group protocols, and a consumer group rejects share
/// heartbeats.
#[test]
fn group_rejects_requests_of_another_group_type() {
    let mut harness = Harness::new();
    harness.heartbeat("a", 0, Some(&["t"]));
    let join = JoinGroupRequest {
        group_id: "g".to_owned(),
        session_timeout_ms: 10_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupProtocol { name: "range".to_owned(), metadata: Vec::new() }],
        ..Default::default()
    };
    let client = Client::default();
    harness.coordinator.join(harness.now(), 9, &join, &client, &harness.topics, Ticket(1));
    let message = format!("{:?}", harness.coordinator.take_effects().responses);
    assert!(
        message.contains(&format!("error_code: {}", ErrorCode::InconsistentGroupProtocol.code()))
    );
    let beat = ConsumerGroupHeartbeatRequest {
        group_id: "g".to_owned(),
        member_id: "m".to_owned(),
        rebalance_timeout_ms: Some(1_000),
        subscribed_topic_names: Some(vec!["t".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let now = harness.now();
    let response = harness.coordinator.consumer_heartbeat(now, 1, &beat, &client, &harness.topics);
    assert_eq!(response.error_code, ErrorCode::GroupIdNotFound.code());
    let commit = OffsetCommitRequest {
        group_id: "g".to_owned(),
        generation_id: -1,
        topics: vec![OffsetCommitTopic {
            name: "t".to_owned(),
            partitions: vec![OffsetCommitPartition::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = harness.coordinator.commit(now, 9, &commit, &harness.topics);
    let error = response.topics[0].partitions[0].error_code;
    assert_eq!(error, ErrorCode::GroupIdNotFound.code());
    harness.coordinator.consumer_heartbeat(
        now,
        1,
        &ConsumerGroupHeartbeatRequest { group_id: "other".to_owned(), ..beat },
        &client,
        &harness.topics,
    );
    let request = ShareGroupHeartbeatRequest {
        group_id: "other".to_owned(),
        member_id: "a".to_owned(),
        subscribed_topic_names: Some(vec!["t".to_owned()]),
        ..Default::default()
    };
    let response = harness.coordinator.share_heartbeat(now, &request, &client, &harness.topics);
    assert_eq!(response.error_code, ErrorCode::GroupIdNotFound.code());
    assert_eq!(harness.describe().members.len(), 1);
}

#[test]
fn no_state_is_initialized_for_a_rejected_heartbeat() {
    let mut harness = Harness::new();
    let to_begin = |harness: &Harness, member_id: &str, member_epoch| {
        let request = ShareGroupHeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: member_id.to_owned(),
            member_epoch,
            rack_id: None,
            subscribed_topic_names: Some(vec!["u".to_owned()]),
        };
        harness.coordinator.share_states_to_initialize(&request, &harness.topics).len()
    };
    assert_eq!(
        [0, 5].map(|epoch| to_begin(&harness, "a", epoch)),
        [1, 0],
        "there is no such group"
    );
    ["a", "b", "c"].iter().for_each(|id| _ = harness.heartbeat(id, 0, Some(&["t"])));
    assert_eq!([0, 99].map(|epoch| to_begin(&harness, "a", epoch)), [1, 0], "it is fenced");
    assert_eq!(to_begin(&harness, "d", 0), 0, "the group is full");
}

#[test]
fn subscriptions_beyond_the_group_size_limit_are_rejected() {
    let mut harness = Harness::new();
    let names: Vec<String> = (0..140_000).map(|number| format!("{number:05x}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let error_codes = ["a", "b", "c"].map(|id| harness.heartbeat(id, 0, Some(&names)).error_code);
    assert_eq!(error_codes, [0, 0, ErrorCode::GroupMaxSizeReached.code()]);
}

#[test]
fn added_partition_is_listed_as_initializing_until_initialized() {
    let mut harness = Harness::new();
    let initializing =
        |harness: &Harness| harness.coordinator.initializing_share_states("g", &harness.topics);
    let epoch = harness.heartbeat("a", 0, Some(&["u"])).member_epoch;
    assert!(initializing(&harness).is_empty());
    harness.topics.insert("u".to_owned(), topic(2, 2));
    harness.coordinator.on_topics(&harness.topics);
    harness.heartbeat("a", epoch, None);
    harness.restart();
    let later = initializing(&harness);
    assert_eq!(
        later.iter().map(|(key, start)| (key.partition, *start)).collect::<Vec<_>>(),
        [(1, 0)]
    );
    harness.coordinator.on_share_states_initialized("g", &later);
    harness.log.extend(harness.coordinator.take_effects().records);
    harness.restart();
    assert!(initializing(&harness).is_empty(), "the initialization is persisted");
}
