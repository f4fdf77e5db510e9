//! Share groups through the room's door: members as their clients are.

use coordinator::{
    Client, ConsumerGroupConfig, CoordinatorConfig, GroupCoordinator, LogRecord, Now,
    ShareGroupConfig, StreamsGroupConfig, Ticket, read_record,
};
use model::{ErrorCode, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use wire::messages::*;

type Topics = BTreeMap<String, (TopicId, i32)>;

struct Room {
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

impl Room {
    fn new() -> Self {
        let topics = Topics::from([("t".to_owned(), topic(1, 4)), ("u".to_owned(), topic(2, 1))]);
        Self { coordinator: GroupCoordinator::new(config(), 1), ms: 1, topics, log: Vec::new() }
    }

    fn now(&self) -> Now {
        Now { ms: self.ms, unix_ms: self.ms as i64 }
    }

    fn beat(
        &mut self,
        id: &str,
        epoch: i32,
        topics: Option<&[&str]>,
    ) -> ShareGroupHeartbeatResponse {
        let asked = ShareGroupHeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: id.to_owned(),
            member_epoch: epoch,
            rack_id: None,
            subscribed_topic_names: topics
                .map(|names| names.iter().map(|name| (*name).to_owned()).collect()),
        };
        let client = Client::default();
        let answer = self.coordinator.share_heartbeat(self.now(), &asked, &client, &self.topics);
        self.log.extend(self.coordinator.take_effects().records);
        answer
    }

    /// What a start makes of the log.
    fn restart(&mut self) {
        let before = self.shown();
        self.coordinator = GroupCoordinator::new(config(), 2);
        for record in &self.log {
            let read = read_record(&record.key, record.value.as_deref()).unwrap();
            self.coordinator.replay(read, None);
        }
        self.coordinator.on_loaded(self.now(), &self.topics);
        assert_eq!(self.shown(), before);
    }

    fn shown(&self) -> DescribedShareGroup {
        self.coordinator.describe_share_group("g", &self.topics)
    }
}

fn has(answer: &ShareGroupHeartbeatResponse) -> BTreeSet<(TopicId, i32)> {
    let assigned = answer.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
    assigned.flat_map(|t| t.partitions.iter().map(|p| (t.topic_id, *p))).collect()
}

#[test]
fn members_share_the_partitions_and_take_over_from_who_leaves() {
    let mut room = Room::new();
    let a = room.beat("a", 0, Some(&["t"]));
    assert_eq!((a.error_code, a.member_epoch, has(&a).len()), (0, 1, 4));
    let b = room.beat("b", 0, Some(&["t", "u"]));
    assert_eq!(b.member_epoch, 2);
    // Nobody waits for anybody: the first hears of its smaller part when it comes.
    let a = room.beat("a", 1, None);
    assert_eq!(a.member_epoch, 2);
    assert!(!has(&a).is_empty() && has(&a).union(&has(&b)).count() == 5);
    assert!(room.beat("a", 2, None).assignment.is_none(), "nothing new");
    // The answer was lost: it comes with the epoch before.
    assert_eq!(has(&room.beat("a", 1, None)), has(&a));
    assert_eq!(room.beat("a", 7, None).error_code, ErrorCode::FencedMemberEpoch.code());
    room.restart();
    assert_eq!(room.beat("b", -1, None).member_epoch, -1);
    let a = room.beat("a", 2, None);
    assert_eq!(has(&a).len(), 4);
    assert_eq!(room.beat("b", 2, None).error_code, ErrorCode::UnknownMemberId.code());
    let (states, has_members) = room.coordinator.share_states_of("g").unwrap();
    assert_eq!((states.len(), has_members), (2, true));
}

#[test]
fn who_is_silent_is_out_and_topics_that_grow_are_assigned() {
    let mut room = Room::new();
    room.beat("a", 0, Some(&["t"]));
    room.ms += 30_000;
    let b = room.beat("b", 0, Some(&["t"]));
    room.ms = room.coordinator.next_deadline().unwrap();
    room.coordinator.on_time(room.now(), &room.topics);
    room.topics.insert("t".to_owned(), topic(1, 6));
    room.coordinator.on_topics(&room.topics);
    room.log.extend(room.coordinator.take_effects().records);
    let b = room.beat("b", b.member_epoch, None);
    assert_eq!(has(&b).len(), 6);
    assert_eq!(room.shown().members.len(), 1);
    room.topics.remove("t");
    room.coordinator.on_topics(&room.topics);
    room.log.extend(room.coordinator.take_effects().records);
    room.restart();
    let b = room.beat("b", b.member_epoch, None);
    assert!(b.assignment.is_some() && has(&b).is_empty());
    assert!(room.coordinator.share_states_of("g").unwrap().0.is_empty());
}

#[test]
fn what_cannot_be_is_refused_and_changes_nothing() {
    let mut room = Room::new();
    for (id, epoch, topics, error) in [
        ("", 0, Some(&["t"][..]), ErrorCode::InvalidRequest),
        ("a", 0, None, ErrorCode::InvalidRequest),
        ("a", 0, Some(&[]), ErrorCode::InvalidRequest),
        ("a", -2, None, ErrorCode::InvalidRequest),
        ("a", 3, None, ErrorCode::GroupIdNotFound),
        ("a", -1, None, ErrorCode::GroupIdNotFound),
    ] {
        assert_eq!(room.beat(id, epoch, topics).error_code, error.code(), "{id} {epoch}");
    }
    assert!(room.log.is_empty());
    for member in ["a", "b", "c"] {
        assert_eq!(room.beat(member, 0, Some(&["t"])).error_code, 0);
    }
    assert_eq!(room.beat("d", 0, Some(&["t"])).error_code, ErrorCode::GroupMaxSizeReached.code());
    assert_eq!(room.shown().members.len(), 3);
}

/// Somebody may say where a group is to begin before it has any members.
#[test]
fn a_group_may_be_there_before_its_members() {
    let mut room = Room::new();
    let new = [(TopicId([1; 16]), "t".to_owned(), 0)];
    let now = room.now();
    room.coordinator.make_share_group(now, "g").unwrap();
    room.coordinator.change_share_states("g", &[], &new);
    room.log.extend(room.coordinator.take_effects().records);
    room.restart();
    assert_eq!(
        room.coordinator.share_states_of("g").unwrap(),
        (vec![(TopicId([1; 16]), vec![0])], false)
    );
    let joined = room.beat("a", 0, Some(&["t"]));
    assert_eq!((joined.error_code, has(&joined).len()), (0, 4));
    // Whoever saw it without members and has it forget a topic comes too late.
    room.coordinator.change_share_states("g", &[TopicId([1; 16])], &[]);
    assert_eq!(room.coordinator.share_states_of("g").unwrap().0[0].1.len(), 4);
}

/// No other protocol gets into a share group, nor a share group into theirs.
#[test]
fn a_group_is_of_one_kind() {
    let mut room = Room::new();
    room.beat("a", 0, Some(&["t"]));
    let join = JoinGroupRequest {
        group_id: "g".to_owned(),
        session_timeout_ms: 10_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupProtocol { name: "range".to_owned(), metadata: Vec::new() }],
        ..Default::default()
    };
    let client = Client::default();
    room.coordinator.join(room.now(), 9, &join, &client, &room.topics, Ticket(1));
    let said = format!("{:?}", room.coordinator.take_effects().answers);
    assert!(said.contains(&format!("error_code: {}", ErrorCode::InconsistentGroupProtocol.code())));
    let beat = ConsumerGroupHeartbeatRequest {
        group_id: "g".to_owned(),
        member_id: "m".to_owned(),
        rebalance_timeout_ms: Some(1_000),
        subscribed_topic_names: Some(vec!["t".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let now = room.now();
    let answer = room.coordinator.consumer_heartbeat(now, 1, &beat, &client, &room.topics);
    assert_eq!(answer.error_code, ErrorCode::GroupIdNotFound.code());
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
    let answer = room.coordinator.commit(now, 9, &commit, &room.topics);
    let error = answer.topics[0].partitions[0].error_code;
    assert_eq!(error, ErrorCode::GroupIdNotFound.code());
    room.coordinator.consumer_heartbeat(
        now,
        1,
        &ConsumerGroupHeartbeatRequest { group_id: "other".to_owned(), ..beat },
        &client,
        &room.topics,
    );
    let asked = ShareGroupHeartbeatRequest {
        group_id: "other".to_owned(),
        member_id: "a".to_owned(),
        subscribed_topic_names: Some(vec!["t".to_owned()]),
        ..Default::default()
    };
    let answer = room.coordinator.share_heartbeat(now, &asked, &client, &room.topics);
    assert_eq!(answer.error_code, ErrorCode::GroupIdNotFound.code());
    assert_eq!(room.shown().members.len(), 1);
}

#[test]
fn no_state_is_begun_for_who_is_refused() {
    let mut room = Room::new();
    let to_begin = |room: &Room, member_id: &str, member_epoch| {
        let asked = ShareGroupHeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: member_id.to_owned(),
            member_epoch,
            rack_id: None,
            subscribed_topic_names: Some(vec!["u".to_owned()]),
        };
        room.coordinator.share_states_to_begin(&asked, &room.topics).len()
    };
    assert_eq!([0, 5].map(|epoch| to_begin(&room, "a", epoch)), [1, 0], "there is no such group");
    ["a", "b", "c"].iter().for_each(|id| _ = room.beat(id, 0, Some(&["t"])));
    assert_eq!([0, 99].map(|epoch| to_begin(&room, "a", epoch)), [1, 0], "it is fenced");
    assert_eq!(to_begin(&room, "d", 0), 0, "the group is full");
}

#[test]
fn members_want_no_more_than_a_group_may_hold() {
    let mut room = Room::new();
    let names: Vec<String> = (0..140_000).map(|number| format!("{number:05x}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let told = ["a", "b", "c"].map(|id| room.beat(id, 0, Some(&names)).error_code);
    assert_eq!(told, [0, 0, ErrorCode::GroupMaxSizeReached.code()]);
}

#[test]
fn a_partition_that_came_later_is_owed_its_state_until_that_is_begun() {
    let mut room = Room::new();
    let owed = |room: &Room| room.coordinator.share_states_owed("g", &room.topics);
    let epoch = room.beat("a", 0, Some(&["u"])).member_epoch;
    assert!(owed(&room).is_empty());
    room.topics.insert("u".to_owned(), topic(2, 2));
    room.coordinator.on_topics(&room.topics);
    room.beat("a", epoch, None);
    room.restart();
    let later = owed(&room);
    assert_eq!(
        later.iter().map(|(key, start)| (key.partition, *start)).collect::<Vec<_>>(),
        [(1, 0)]
    );
    room.coordinator.on_share_states_begun("g", &later);
    room.log.extend(room.coordinator.take_effects().records);
    room.restart();
    assert!(owed(&room).is_empty(), "another coordinator would begin it anew");
}
