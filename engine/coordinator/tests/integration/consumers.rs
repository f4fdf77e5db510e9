//! The consumer protocol through the room's door: members that behave as clients do.

use coordinator::{
    Answer, Client, ConsumerGroupConfig, CoordinatorConfig, GroupCoordinator, LogRecord,
    MigrationPolicy, Now, ShareGroupConfig, StreamsGroupConfig, Ticket, read_record,
};
use model::{ErrorCode, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use wire::consumer_protocol::{partitions_of, subscription};
use wire::messages::*;

type Topics = BTreeMap<String, (TopicId, i32)>;

struct Room {
    coordinator: GroupCoordinator,
    ms: u64,
    topics: Topics,
    answers: BTreeMap<u64, Answer>,
    tickets: u64,
    /// The instance id of classic members, if they have one.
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

/// A member as a client library has it.
#[derive(Clone, Debug, Default)]
struct Member {
    id: String,
    instance_id: Option<String>,
    epoch: i32,
    owned: BTreeSet<i32>,
    /// What it was told to have; it gives up the rest with its next heartbeat.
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

impl Room {
    fn with(consumer: ConsumerGroupConfig) -> Self {
        let coordinator =
            GroupCoordinator::new(CoordinatorConfig { consumer, ..config(BOTH_WAYS) }, 1);
        Self { coordinator, ..Self::new(BOTH_WAYS) }
    }

    fn new(migration: MigrationPolicy) -> Self {
        let topics = Topics::from([("t".to_owned(), (topic_id(1), 6))]);
        let coordinator = GroupCoordinator::new(config(migration), 1);
        let (answers, log) = (BTreeMap::new(), Vec::new());
        Self { coordinator, ms: 1_000, topics, answers, tickets: 0, classic_instance: None, log }
    }

    fn now(&self) -> Now {
        Now { ms: self.ms, unix_ms: 1_700_000_000_000 + self.ms as i64 }
    }

    fn take(&mut self) {
        let effects = self.coordinator.take_effects();
        self.log.extend(effects.records);
        self.answers.extend(effects.answers.into_iter().map(|(ticket, answer)| (ticket.0, answer)));
    }

    /// The coordinator starts again from its log.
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

    fn ask(&mut self, asked: &ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse {
        let client = Client { id: "c".to_owned(), host: "/h".to_owned() };
        let now = self.now();
        let answer = self.coordinator.consumer_heartbeat(now, 1, asked, &client, &self.topics);
        self.take();
        answer
    }

    fn join(&mut self, id: &str, instance: Option<&str>) -> Member {
        let asked = joining(id, instance);
        let answer = self.ask(&asked);
        assert_eq!(answer.error_code, 0, "{answer:?}");
        let mut member = Member {
            id: id.to_owned(),
            instance_id: instance.map(str::to_owned),
            ..Default::default()
        };
        member.hear(answer);
        member
    }

    /// One heartbeat, as a client sends it.
    fn beat(&mut self, member: &mut Member) {
        // What it is not to have any more it has given up since.
        member.owned = member.assigned.clone();
        let answer = self.ask(&beating(member));
        assert_eq!(answer.error_code, 0, "{member:?}: {answer:?}");
        member.hear(answer);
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
        let ticket = self.ask_classic_join(id);
        match self.answers.remove(&ticket) {
            Some(Answer::Join(joined)) => joined,
            other => panic!("{other:?}"),
        }
    }

    /// The answer may come later.
    fn ask_classic_join(&mut self, id: &str) -> u64 {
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

    /// Asks for a classic member's partitions.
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
        match self.answers.remove(&ticket) {
            Some(Answer::Sync(synced)) if synced.error_code == 0 => {
                Ok(partitions_of(&synced.assignment).unwrap().remove("t").unwrap_or_default())
            }
            Some(Answer::Sync(synced)) => Err(ErrorCode::from_code(synced.error_code)),
            other => panic!("{other:?}"),
        }
    }

    fn classic_beat(&mut self, joined: &JoinGroupResponse) -> ErrorCode {
        let request = HeartbeatRequest {
            group_id: "g".to_owned(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            ..Default::default()
        };
        let now = self.now();
        let answer = self.coordinator.heartbeat(now, &request);
        self.take();
        answer
    }
}

fn joining(id: &str, instance: Option<&str>) -> ConsumerGroupHeartbeatRequest {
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

fn beating(member: &Member) -> ConsumerGroupHeartbeatRequest {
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
    fn hear(&mut self, answer: ConsumerGroupHeartbeatResponse) {
        self.epoch = answer.member_epoch;
        if let Some(assignment) = answer.assignment {
            let all = assignment.topic_partitions.into_iter().flat_map(|topic| topic.partitions);
            self.assigned = all.collect();
        }
    }
}

#[test]
fn a_new_member_gets_its_part_once_others_have_given_it_up() {
    let mut room = Room::new(BOTH_WAYS);
    let mut one = room.join("one", None);
    assert_eq!((one.epoch, one.assigned.len()), (1, 6));
    room.beat(&mut one);
    let mut two = room.join("two", None);
    assert_eq!((two.epoch, two.assigned.len()), (2, 0), "all is taken still");
    assert_eq!(room.describe().group_state, "Reconciling");
    // Told to give up three; it has them until it says that it has not. Who says nothing of it has what it had.
    let silent = ConsumerGroupHeartbeatRequest { topic_partitions: None, ..beating(&one) };
    one.hear(room.ask(&silent));
    assert_eq!((one.epoch, one.assigned.len()), (1, 3));
    room.beat(&mut two);
    assert_eq!(two.assigned.len(), 0);
    room.beat(&mut one);
    assert_eq!((one.epoch, one.assigned.len()), (2, 3));
    room.beat(&mut two);
    assert_eq!((two.epoch, two.assigned.len()), (2, 3));
    assert!(one.assigned.is_disjoint(&two.assigned));
    room.beat(&mut two);
    assert_eq!(room.describe().group_state, "Stable");
    // A heartbeat that changes nothing writes nothing, also after a start.
    let written = room.log.len();
    room.beat(&mut one);
    assert_eq!(room.log.len(), written);
    room.restart();
    room.beat(&mut one);
    room.beat(&mut two);
    assert_eq!(room.log.len(), written);
    assert_eq!((one.epoch, two.epoch), (2, 2));
    // Who leaves gives all it has.
    room.ask(&ConsumerGroupHeartbeatRequest { member_epoch: -1, ..beating(&two) });
    room.beat(&mut one);
    assert_eq!((one.epoch, one.assigned.len()), (3, 6));
}

#[test]
fn who_is_silent_or_does_not_give_up_is_out() {
    let mut room = Room::new(BOTH_WAYS);
    let mut one = room.join("one", None);
    let mut two = room.join("two", None);
    room.beat(&mut one);
    // It beats, but keeps what it is to give up.
    for _ in 0..7 {
        room.wait(5_000);
        let keeps: BTreeSet<i32> = (0..6).collect();
        let answer = room.ask(&beating(&Member { owned: keeps, ..one.clone() }));
        room.beat(&mut two);
        if answer.error_code != 0 {
            assert_eq!(answer.error_code, ErrorCode::UnknownMemberId.code());
            assert_eq!(two.assigned.len(), 6);
            room.wait(46_000);
            assert_eq!(room.describe().group_state, "Empty");
            return;
        }
    }
    panic!("it kept what it was to give up, for ever");
}

#[test]
fn a_lost_answer_is_given_again_and_other_epochs_are_fenced() {
    let mut room = Room::new(BOTH_WAYS);
    let one = room.join("one", None);
    let mut two = room.join("two", None);
    // The answer to its heartbeat is lost: it comes with the epoch before, and hears all of it.
    let lost = room.ask(&beating(&Member { owned: BTreeSet::from([0, 1, 2]), ..one.clone() }));
    assert_eq!(lost.member_epoch, 2);
    let again = room.ask(&beating(&Member { owned: BTreeSet::from([0, 1, 2]), ..one.clone() }));
    assert_eq!((again.member_epoch, again.error_code), (2, 0));
    assert!(again.assignment.is_some());
    // With partitions that are not its own it is not believed.
    let all = Member { owned: (0..6).collect(), ..one.clone() };
    assert_eq!(room.ask(&beating(&all)).error_code, ErrorCode::FencedMemberEpoch.code());
    for epoch in [7, 0] {
        let other = ConsumerGroupHeartbeatRequest { member_epoch: epoch, ..beating(&one) };
        let error = ErrorCode::from_code(room.ask(&other).error_code);
        assert!([ErrorCode::FencedMemberEpoch, ErrorCode::InvalidRequest].contains(&error));
    }
    room.beat(&mut two);
    assert_eq!(two.assigned.len(), 3);
}

/// Clients that are fenced, or were away for long, join again under the id that they have.
#[test]
fn who_did_not_hear_what_to_give_up_is_told_again() {
    let mut room = Room::new(BOTH_WAYS);
    let mut a = room.join("a", None);
    room.beat(&mut a);
    room.join("b", None);
    // It says what it has, and no more than that.
    let lost = room.ask(&beating(&a));
    let again = room.ask(&beating(&a));
    assert_eq!((lost.member_epoch, again.member_epoch), (a.epoch, a.epoch));
    assert!(again.assignment.is_some() && again.assignment == lost.assignment, "{again:?}");
}

#[test]
fn a_known_member_that_joins_again_has_all_its_partitions() {
    let mut room = Room::new(BOTH_WAYS);
    let mut first = room.join("a", None);
    let mut second = room.join("b", None);
    for _ in 0..4 {
        room.beat(&mut first);
        room.beat(&mut second);
    }
    assert!(first.epoch >= 2 && first.owned.len() == 3, "{first:?}");
    let fenced = ConsumerGroupHeartbeatRequest { member_epoch: 99, ..beating(&first) };
    assert_eq!(room.ask(&fenced).error_code, ErrorCode::FencedMemberEpoch.code());
    let again = room.join("a", None);
    assert_eq!((again.epoch, &again.assigned), (first.epoch, &first.owned));
    let silent = ConsumerGroupHeartbeatRequest { topic_partitions: None, ..joining("a", None) };
    let told = room.ask(&silent);
    assert_eq!((told.error_code, told.assignment.is_some()), (0, true), "it has nothing");
    room.beat(&mut second);
    assert_eq!(second.owned.len(), 3, "the other goes on as before");
}

#[test]
fn a_static_member_comes_back_to_its_partitions() {
    let mut room = Room::new(BOTH_WAYS);
    let mut one = room.join("one", Some("i"));
    let mut two = room.join("two", None);
    for _ in 0..2 {
        room.beat(&mut one);
        room.beat(&mut two);
    }
    let refused = room.ask(&joining("other", Some("i")));
    assert_eq!(refused.error_code, ErrorCode::UnreleasedInstanceId.code());
    room.ask(&ConsumerGroupHeartbeatRequest { member_epoch: -2, ..beating(&one) });
    room.beat(&mut two);
    assert_eq!(two.assigned.len(), 3, "nothing moves meanwhile");
    let back = room.join("other", Some("i"));
    assert_eq!((back.epoch, &back.assigned), (2, &one.assigned));
    let fenced = room.ask(&beating(&one));
    assert_eq!(fenced.error_code, ErrorCode::FencedInstanceId.code());
    // If it does not come back its partitions are shared in the end.
    room.ask(&ConsumerGroupHeartbeatRequest { member_epoch: -2, ..beating(&back) });
    for _ in 0..10 {
        room.wait(5_000);
        room.beat(&mut two);
    }
    assert_eq!(two.assigned.len(), 6);
}

#[test]
fn topics_are_followed_by_name_and_by_pattern() {
    let mut room = Room::new(BOTH_WAYS);
    let by_pattern = ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some("t|u.*".to_owned()),
        ..joining("one", None)
    };
    let answer = room.ask(&by_pattern);
    let of = |answer: ConsumerGroupHeartbeatResponse| -> Vec<(TopicId, usize)> {
        let topics = answer.assignment.unwrap().topic_partitions;
        topics.iter().map(|topic| (topic.topic_id, topic.partitions.len())).collect()
    };
    let mut one = Member { id: "one".to_owned(), epoch: answer.member_epoch, ..Default::default() };
    assert_eq!(of(answer), [(topic_id(1), 6)]);
    one.owned = (0..6).collect();
    room.topics.insert("other".to_owned(), (topic_id(3), 1));
    let written = room.log.len();
    room.coordinator.on_topics(&room.topics.clone());
    room.take();
    assert_eq!(room.log.len(), written, "nobody wants it");
    room.topics.insert("u1".to_owned(), (topic_id(2), 2));
    room.topics.insert("t".to_owned(), (topic_id(1), 7));
    room.coordinator.on_topics(&room.topics.clone());
    let answer = room.ask(&beating(&one));
    one.epoch = answer.member_epoch;
    assert_eq!(of(answer), [(topic_id(1), 7), (topic_id(2), 2)]);
    let bad = ConsumerGroupHeartbeatRequest {
        subscribed_topic_regex: Some("(".to_owned()),
        ..beating(&one)
    };
    let refused = room.ask(&bad);
    assert_eq!(refused.error_code, ErrorCode::InvalidRegularExpression.code());
}

#[test]
fn the_log_says_what_a_pattern_matches_while_somebody_has_it() {
    let mut room = Room::new(BOTH_WAYS);
    let asked = ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some("t.*".to_owned()),
        ..joining("one", None)
    };
    room.ask(&asked);
    let is_it = |record: &&LogRecord| record.key == b"\0\x10\0\x01g\0\x03t.*";
    let last = |room: &Room| room.log.iter().rfind(is_it).unwrap().value.clone();
    assert_eq!(last(&room), Some([&b"\0\0\x02\x02t"[..], &[0; 17]].concat()));
    room.restart();
    room.ask(&ConsumerGroupHeartbeatRequest { member_epoch: -1, ..asked });
    assert_eq!(last(&room), None);
}

#[test]
fn offsets_are_committed_by_whoever_has_the_partition() {
    let mut room = Room::new(BOTH_WAYS);
    let mut one = room.join("one", None);
    assert_eq!(room.commit("one", 1, 5), ErrorCode::None);
    let mut two = room.join("two", None);
    room.beat(&mut one);
    room.beat(&mut one);
    room.beat(&mut two);
    assert_eq!((one.epoch, two.epoch), (2, 2));
    let (kept, given) = (*one.assigned.first().unwrap(), *two.assigned.first().unwrap());
    // A commit that was under way when the epoch changed: it has had this partition since.
    assert_eq!(room.commit("one", 1, kept), ErrorCode::None);
    assert_eq!(room.commit("one", 1, given), ErrorCode::StaleMemberEpoch);
    assert_eq!(room.commit("two", 2, given), ErrorCode::None);
    assert_eq!(room.commit("two", 3, given), ErrorCode::StaleMemberEpoch);
    assert_eq!(room.commit("", -1, given), ErrorCode::UnknownMemberId);
    assert_eq!(room.coordinator.check_fetch("g", Some("two"), 2), Ok(()));
    let stale = Err(ErrorCode::StaleMemberEpoch);
    assert_eq!(room.coordinator.check_fetch("g", Some("two"), 1), stale);
    assert_eq!(room.coordinator.check_fetch("g", None, -1), Ok(()));
}

#[test]
fn a_group_goes_to_the_consumer_protocol_and_back_while_its_members_read() {
    let mut room = Room::new(BOTH_WAYS);
    let id = room.classic_join("").member_id;
    let old = room.classic_join(&id);
    assert_eq!(room.classic_sync(&old, &[(&id, &[0, 1, 2, 3, 4, 5])]).unwrap().len(), 6);
    assert_eq!(room.commit(&id, old.generation_id, 0), ErrorCode::None);
    let mut new = room.join("new", None);
    assert_eq!(new.assigned.len(), 0, "the old member has all still");
    room.restart();
    assert_eq!(room.classic_beat(&old), ErrorCode::RebalanceInProgress);
    let old = room.classic_join(&id);
    assert_eq!(room.classic_sync(&old, &[]).unwrap().len(), 3);
    assert_eq!(room.classic_beat(&old), ErrorCode::None);
    room.beat(&mut new);
    assert_eq!(new.assigned.len(), 3);
    let shown = room.describe();
    let types: Vec<i8> = shown.members.iter().map(|member| member.member_type).collect();
    assert_eq!((shown.group_state.as_str(), types.len()), ("Stable", 2));
    assert!(types.contains(&0) && types.contains(&1));
    // The last one of the new protocol leaves: the other is asked to join as ever.
    room.ask(&ConsumerGroupHeartbeatRequest { member_epoch: -1, ..beating(&new) });
    assert_eq!(room.describe().error_code, ErrorCode::GroupIdNotFound.code());
    assert_eq!(room.classic_beat(&old), ErrorCode::RebalanceInProgress);
    let old = room.classic_join(&id);
    assert_eq!(old.leader, id);
    assert_eq!(room.classic_sync(&old, &[(&id, &[0, 1])]).unwrap(), [0, 1]);
    let topics = [OffsetFetchTopic {
        name: "t".to_owned(),
        topic_id: TopicId::ZERO,
        partition_indexes: vec![0],
    }];
    let kept = room.coordinator.fetch("g", Some(&topics), false);
    assert_eq!(kept[0].partitions[0].committed_offset, Some(5), "offsets outlive all of it");
    room.restart();
    assert_eq!(room.classic_beat(&old), ErrorCode::None);
}

#[test]
fn who_waits_in_the_classic_protocol_is_sent_to_join_again() {
    let mut room = Room::new(BOTH_WAYS);
    let id = room.classic_join("").member_id;
    let old = room.classic_join(&id);
    room.classic_sync(&old, &[(&id, &[0, 1, 2, 3, 4, 5])]).unwrap();
    let other = room.classic_join("").member_id;
    let ticket = room.ask_classic_join(&other);
    assert!(!room.answers.contains_key(&ticket), "it waits for the first to come again");
    room.join("new", None);
    match room.answers.remove(&ticket) {
        Some(Answer::Join(sent)) => {
            assert_eq!(sent.error_code, ErrorCode::RebalanceInProgress.code());
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_a_join_takes_an_empty_group_back_and_its_offsets_are_kept_as_long() {
    let mut room = Room::new(BOTH_WAYS);
    let mut one = room.join("one", None);
    assert_eq!(room.commit("one", 1, 0), ErrorCode::None);
    for _ in 0..10 {
        room.wait(5_000);
        room.beat(&mut one);
    }
    room.ask(&ConsumerGroupHeartbeatRequest { member_epoch: -1, ..beating(&one) });
    let written = room.log.len();
    let stray = JoinGroupResponse { member_id: "old".to_owned(), ..Default::default() };
    assert_eq!(room.classic_beat(&stray), ErrorCode::UnknownMemberId);
    assert_eq!(room.classic_sync(&stray, &[]), Err(ErrorCode::UnknownMemberId));
    assert_eq!(room.log.len(), written, "who is no member changes nothing");
    // It asks for an id and never comes: the offset is older than they are kept, the group not so long empty.
    room.classic_join("");
    room.wait(20_000);
    room.restart();
    let now = room.now();
    room.coordinator.expire_offsets(now);
    let kept = room.coordinator.fetch("g", None, false);
    assert_eq!(kept[0].partitions[0].committed_offset, Some(5));
}

#[test]
fn what_a_leader_assigned_is_not_the_target_of_a_group_that_comes_over() {
    let mut room = Room::new(BOTH_WAYS);
    room.classic_instance = Some("i".to_owned());
    let old = room.classic_join("");
    room.classic_sync(&old, &[(&old.member_id, &[0, 1, 2])]).unwrap();
    // The same instance, wanting the same topics, with the new protocol.
    let new = room.join("new", Some("i"));
    assert_eq!(new.assigned, (0..6).collect());
}

#[test]
fn a_group_stays_where_its_policy_keeps_it() {
    let mut room = Room::new(MigrationPolicy { upgrade: false, downgrade: false });
    let id = room.classic_join("").member_id;
    let old = room.classic_join(&id);
    room.classic_sync(&old, &[(&id, &[0])]).unwrap();
    let refused = room.ask(&joining("new", None));
    assert_eq!(refused.error_code, ErrorCode::GroupIdNotFound.code());
    assert!(refused.error_message.unwrap().contains("group.consumer.migration.policy"));
    assert_eq!(room.classic_beat(&old), ErrorCode::None);
}

#[test]
fn requests_that_cannot_be_are_refused_and_change_nothing() {
    let mut room = Room::new(BOTH_WAYS);
    let join = joining("one", None);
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
        let refused = room.ask(&request);
        assert_eq!(refused.error_code, ErrorCode::InvalidRequest.code(), "{request:?}");
        assert!(refused.error_message.is_some_and(|why| !why.is_empty()));
    }
    let other =
        ConsumerGroupHeartbeatRequest { server_assignor: Some("best".to_owned()), ..join.clone() };
    assert_eq!(room.ask(&other).error_code, ErrorCode::UnsupportedAssignor.code());
    for epoch in [1, -1] {
        let unknown = ConsumerGroupHeartbeatRequest { member_epoch: epoch, ..join.clone() };
        assert_eq!(room.ask(&unknown).error_code, ErrorCode::GroupIdNotFound.code());
    }
    assert!(room.log.is_empty());
    for number in 0..4 {
        room.join(&format!("m{number}"), None);
    }
    let refused = room.ask(&join);
    assert_eq!(refused.error_code, ErrorCode::GroupMaxSizeReached.code());
    let unknown = ConsumerGroupHeartbeatRequest { member_epoch: 4, ..join };
    assert_eq!(room.ask(&unknown).error_code, ErrorCode::UnknownMemberId.code());
}

#[test]
fn what_members_say_is_bounded() {
    let mut room = Room::new(BOTH_WAYS);
    let mut say = |id: &str| {
        let names = (0..110_000).map(|topic| format!("{id}{topic:06}"));
        let asked = ConsumerGroupHeartbeatRequest {
            subscribed_topic_names: Some(names.collect()),
            ..joining(id, None)
        };
        ErrorCode::from_code(room.ask(&asked).error_code)
    };
    assert_eq!([say("a"), say("b"), say("c")], [ErrorCode::None; 3]);
    assert_eq!(say("d"), ErrorCode::GroupMaxSizeReached);
    let mut room = Room::new(BOTH_WAYS);
    // One regular expression after the other: what nobody uses any more makes room.
    let mut one = room.join("one", None);
    for number in 0..3_000 {
        let asked = ConsumerGroupHeartbeatRequest {
            subscribed_topic_regex: Some(format!("t{number}")),
            ..beating(&one)
        };
        let answer = room.ask(&asked);
        assert_eq!(answer.error_code, 0, "{answer:?}");
        one.owned.clear();
        one.hear(answer);
    }
}

#[test]
fn a_group_that_ends_leaves_nothing_in_the_log() {
    let mut room = Room::new(BOTH_WAYS);
    let mut one = room.join("one", Some("i"));
    room.beat(&mut one);
    room.commit("one", 1, 0);
    assert_eq!(room.coordinator.delete_group("g"), ErrorCode::NonEmptyGroup);
    room.ask(&ConsumerGroupHeartbeatRequest { member_epoch: -1, ..beating(&one) });
    assert_eq!(room.coordinator.delete_group("g"), ErrorCode::None);
    room.take();
    let mut kept = BTreeMap::new();
    for record in room.log.drain(..) {
        kept.insert(record.key, record.value);
    }
    assert!(kept.values().all(Option::is_none), "{kept:?}");
}

#[test]
fn five_hundred_members_share_five_thousand_partitions() {
    let mut room = Room::with(ConsumerGroupConfig::default());
    room.topics.insert("t".to_owned(), (topic_id(1), 5_000));
    let mut members: Vec<Member> =
        (0..500).map(|number| room.join(&format!("m{number}"), None)).collect();
    // What was taken is given up, then what is free is taken.
    for _ in 0..3 {
        members.iter_mut().for_each(|member| room.beat(member));
    }
    assert!(members.iter().all(|member| member.assigned.len() == 10));
    let written = room.log.len();
    members.iter_mut().for_each(|member| room.beat(member));
    assert_eq!(room.log.len(), written, "a heartbeat that changes nothing writes nothing");
    // One more takes its part of ten others; the rest keep all they have.
    let before: Vec<_> = members.iter().map(|member| member.assigned.clone()).collect();
    members.push(room.join("one more", None));
    for _ in 0..3 {
        members.iter_mut().for_each(|member| room.beat(member));
    }
    let changed = before.iter().zip(&members).filter(|(before, now)| **before != now.assigned);
    assert!(changed.count() <= 10);
    assert!(members[500].assigned.len() >= 9);
}

#[test]
fn ten_thousand_members_come_with_few_assignments_and_all_get_their_part() {
    let mut room = Room::with(ConsumerGroupConfig::default());
    room.topics.insert("t".to_owned(), (topic_id(1), 1));
    let join = |number| {
        room.ms += 1;
        room.join(&format!("m{number}"), None)
    };
    let mut members: Vec<Member> = (0..10_000).map(join).collect();
    let epochs: BTreeSet<i32> = members[2_000..].iter().map(|member| member.epoch).collect();
    assert!(epochs.len() < 30, "{} assignments", epochs.len());
    room.topics.insert("t".to_owned(), (topic_id(1), 20_000));
    room.coordinator.on_topics(&room.topics);
    for _ in 0..3 {
        room.wait(5_000);
        members.iter_mut().for_each(|member| room.beat(member));
    }
    assert!(members.iter().all(|member| member.assigned.len() == 2));
    room.wait(45_000);
    assert!(room.describe().members.is_empty(), "each has its deadline");
}

#[test]
fn who_changes_its_instance_id_leaves_none_behind() {
    let mut room = Room::new(BOTH_WAYS);
    assert_eq!(room.ask(&joining("a", Some("i"))).error_code, 0);
    assert_eq!(room.ask(&joining("a", Some("j"))).error_code, 0);
    let leaves = ConsumerGroupHeartbeatRequest {
        group_id: "g".to_owned(),
        member_id: "a".to_owned(),
        member_epoch: -1,
        ..Default::default()
    };
    assert_eq!(room.ask(&leaves).error_code, 0);
    assert_eq!(room.ask(&joining("b", Some("i"))).error_code, 0);
}

/// The topics, to somebody who may not know of all.
struct InSight<'a>(&'a Topics, &'a dyn Fn(&str) -> bool);

impl coordinator::Topics for InSight<'_> {
    fn find(&self, name: &str) -> Option<(TopicId, i32)> {
        self.0.find(name)
    }

    fn name_of(&self, id: TopicId) -> Option<&str> {
        self.0.name_of(id)
    }

    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        self.0.names()
    }

    fn sight(&self) -> Option<&dyn Fn(&str) -> bool> {
        Some(self.1)
    }
}

#[test]
fn a_pattern_gives_each_member_only_what_it_may_see() {
    let mut room = Room::new(BOTH_WAYS);
    let mut members = ["one", "two"].map(|id| ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some(".*".to_owned()),
        ..joining(id, None)
    });
    // The group's epoch, and how many partitions of the secret each has.
    let mut settle = |room: &mut Room, may: [bool; 2]| {
        let mut has = [0; 2];
        for at in [0, 1].repeat(6) {
            let sees = |name: &str| name != "secret" || may[at];
            let (now, topics, asked) = (room.now(), InSight(&room.topics, &sees), &mut members[at]);
            let told =
                room.coordinator.consumer_heartbeat(now, 1, asked, &Client::default(), &topics);
            let owned = told.assignment.unwrap().topic_partitions;
            has[at] = owned
                .iter()
                .filter(|one| one.topic_id == topic_id(2))
                .map(|one| one.partitions.len())
                .sum();
            assert!(may[at] || has[at] == 0);
            (asked.member_epoch, asked.topic_partitions) = (told.member_epoch, Some(owned));
            room.take();
        }
        (members[0].member_epoch, has)
    };
    let (epoch, _) = settle(&mut room, [false, false]);
    room.topics.insert("secret".to_owned(), (topic_id(2), 2));
    room.coordinator.on_topics(&room.topics.clone());
    assert_eq!(settle(&mut room, [false, false]), (epoch + 1, [0, 0]));
    room.restart();
    assert_eq!(settle(&mut room, [false, false]), (epoch + 1, [0, 0]));
    room.wait(10_000);
    assert_eq!(settle(&mut room, [false, true]).1, [0, 2]);
    room.wait(10_000);
    assert_eq!(settle(&mut room, [false, false]).1, [0, 0]);
    room.restart();
    let settled = settle(&mut room, [true, false]);
    room.wait(10_000);
    assert_eq!(settle(&mut room, [true, false]), (settled.0, [2, 0]));
}
