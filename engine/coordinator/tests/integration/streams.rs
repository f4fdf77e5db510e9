//! Streams groups through the room's door: members as Kafka Streams' clients are.

use coordinator::{
    Client, ConsumerGroupConfig, CoordinatorConfig, GroupCoordinator, LogRecord, Now,
    ShareGroupConfig, StreamsGroupConfig, Ticket, read_record,
};
use model::{ErrorCode, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use wire::messages::*;

type Topics = BTreeMap<String, (TopicId, i32)>;
/// Tasks by role: 0 active, 1 standby, 2 warm-up.
type Tasks = BTreeSet<(usize, String, i32)>;

struct Room {
    coordinator: GroupCoordinator,
    ms: u64,
    topics: Topics,
    log: Vec<LogRecord>,
    config: CoordinatorConfig,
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
        share: ShareGroupConfig::default(),
        streams: StreamsGroupConfig {
            initial_rebalance_delay_ms: 0,
            size_max: 100,
            ..Default::default()
        },
    }
}

/// What a client keeps of its membership.
#[derive(Clone, Debug, Default)]
struct Member {
    id: String,
    process: String,
    epoch: i32,
    /// What it works on, and what it was told to work on.
    owned: Tasks,
    told: Tasks,
    /// It tells how far its copies are.
    tells: bool,
}

fn member(id: &str, process: &str) -> Member {
    Member { id: id.to_owned(), process: process.to_owned(), ..Default::default() }
}

/// Counts words: `0` writes the topic that `1` counts from.
fn topology() -> Topology {
    let internal = |name: &str| InternalTopic { name: name.to_owned(), ..Default::default() };
    let first = Subtopology {
        subtopology_id: "0".to_owned(),
        source_topics: vec!["words".to_owned()],
        repartition_sink_topics: vec!["by-word".to_owned()],
        ..Default::default()
    };
    let second = Subtopology {
        subtopology_id: "1".to_owned(),
        repartition_source_topics: vec![internal("by-word")],
        state_changelog_topics: vec![internal("counts")],
        ..Default::default()
    };
    Topology { epoch: 0, subtopologies: vec![first, second] }
}

fn named(tasks: &Tasks, role: usize) -> Vec<TaskIds> {
    let mut by_subtopology: BTreeMap<&String, Vec<i32>> = BTreeMap::new();
    for (_, id, partition) in tasks.iter().filter(|(of, ..)| *of == role) {
        by_subtopology.entry(id).or_default().push(*partition);
    }
    let one =
        |(id, partitions): (&String, Vec<i32>)| TaskIds { subtopology_id: id.clone(), partitions };
    by_subtopology.into_iter().map(one).collect()
}

fn read(role: usize, tasks: &[TaskIds]) -> impl Iterator<Item = (usize, String, i32)> {
    tasks.iter().flat_map(move |one| {
        one.partitions.iter().map(move |partition| (role, one.subtopology_id.clone(), *partition))
    })
}

impl Room {
    fn new() -> Self {
        let topics = Topics::from([("words".to_owned(), (TopicId([1; 16]), 4))]);
        let coordinator = GroupCoordinator::new(config(), 1);
        Self { coordinator, ms: 1, topics, log: Vec::new(), config: config() }
    }

    fn now(&self) -> Now {
        Now { ms: self.ms, unix_ms: self.ms as i64 }
    }

    fn take(&mut self) {
        self.log.extend(self.coordinator.take_effects().records);
    }

    /// A request of a member, whole as it is.
    fn ask(&mut self, asked: &StreamsGroupHeartbeatRequest) -> StreamsGroupHeartbeatResponse {
        let (now, client) = (self.now(), Client::default());
        let (answer, missing) =
            self.coordinator.streams_heartbeat(now, asked, &client, &self.topics);
        self.take();
        let is_new = !missing.is_empty();
        for topic in missing {
            let id = TopicId([self.topics.len() as u8 + 1; 16]);
            self.topics.insert(topic.name, (id, topic.partitions));
        }
        if is_new {
            self.coordinator.on_topics(&self.topics);
            self.take();
        }
        answer
    }

    /// What a client says next: all when it joins, and what it has.
    fn request(member: &Member) -> StreamsGroupHeartbeatRequest {
        let joins = member.epoch == 0;
        let offsets = |offset| {
            let copies = member.owned.iter();
            let one = |(_, id, partition): &(usize, String, i32)| TaskOffset {
                subtopology_id: id.clone(),
                partition: *partition,
                offset,
            };
            member.tells.then(|| copies.map(one).collect())
        };
        StreamsGroupHeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: member.id.clone(),
            member_epoch: member.epoch,
            rebalance_timeout_ms: joins.then_some(60_000),
            topology: joins.then(topology),
            process_id: joins.then(|| member.process.clone()),
            active_tasks: Some(named(&member.owned, 0)),
            standby_tasks: Some(named(&member.owned, 1)),
            warmup_tasks: Some(named(&member.owned, 2)),
            task_offsets: offsets(90),
            task_end_offsets: offsets(100),
            ..Default::default()
        }
    }

    /// A heartbeat; the client gives up what it is not to have at once, and begins with the rest with its next one.
    fn beat(&mut self, member: &mut Member, is_heard: bool) -> StreamsGroupHeartbeatResponse {
        member.owned = member.told.clone();
        let answer = self.ask(&Self::request(member));
        match ErrorCode::from_code(answer.error_code) {
            _ if !is_heard => {}
            ErrorCode::None => {
                member.epoch = answer.member_epoch;
                if let Some(active) = &answer.active_tasks {
                    let copies = [&answer.standby_tasks, &answer.warmup_tasks];
                    let [standby, warmup] = copies.map(|tasks| tasks.as_deref().unwrap());
                    member.told =
                        read(0, active).chain(read(1, standby)).chain(read(2, warmup)).collect();
                    member.owned.retain(|task| member.told.contains(task));
                }
            }
            ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId => {
                (member.epoch, member.owned, member.told) = Default::default();
            }
            other => panic!("{other:?}: {answer:?}"),
        }
        answer
    }

    /// What a start makes of the log.
    fn restart(&mut self) {
        let before = self.shown();
        self.coordinator = GroupCoordinator::new(self.config.clone(), 2);
        for record in &self.log {
            let read = read_record(&record.key, record.value.as_deref()).unwrap();
            self.coordinator.replay(read, None);
        }
        self.coordinator.on_loaded(self.now(), &self.topics);
        assert_eq!(self.shown(), before);
    }

    /// The group but for what is not stored.
    fn shown(&self) -> DescribedStreamsGroup {
        let mut shown = self.coordinator.describe_streams_group("g");
        for member in &mut shown.members {
            (member.task_offsets, member.task_end_offsets) = Default::default();
        }
        shown
    }

    fn commit(&mut self, member: &str, epoch: i32, topic: &str, partition: i32) -> ErrorCode {
        let partition = OffsetCommitPartition {
            partition_index: partition,
            committed_offset: 5,
            ..Default::default()
        };
        let topic = OffsetCommitTopic {
            name: topic.to_owned(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: "g".to_owned(),
            generation_id: epoch,
            member_id: member.to_owned(),
            topics: vec![topic],
            ..Default::default()
        };
        let answer = self.coordinator.commit(self.now(), 9, &request, &self.topics);
        self.take();
        ErrorCode::from_code(answer.topics[0].partitions[0].error_code)
    }
}

/// Nobody works on what somebody else works on, and no process on a task twice.
fn check_apart(members: &[Member]) {
    for (at, one) in members.iter().enumerate() {
        for other in &members[at + 1..] {
            for (role, id, partition) in &one.owned {
                for other_role in 0..3 {
                    let has = other.owned.contains(&(other_role, id.clone(), *partition));
                    let are_active = *role == 0 && other_role == 0;
                    let are_together = one.process == other.process;
                    assert!(
                        !has || !are_active && !are_together,
                        "{id}_{partition}: {one:?}, {other:?}"
                    );
                }
            }
        }
    }
}

#[test]
fn threads_and_processes_share_the_tasks_and_a_restart_changes_nothing() {
    let mut room = Room::new();
    let mut members = [member("a1", "a"), member("a2", "a"), member("b", "b")];
    let first = room.beat(&mut members[0], true);
    let missing = &first.status.unwrap()[0];
    assert_eq!((missing.status_code, room.shown().group_state.as_str()), (3, "Assigning"));
    assert_eq!((room.topics["by-word"].1, room.topics["counts"].1), (4, 4));
    for _ in 0..8 {
        for at in 0..members.len() {
            room.beat(&mut members[at], true);
            check_apart(&members);
            room.restart();
        }
    }
    assert_eq!(room.shown().group_state, "Stable");
    let active = |member: &Member| member.owned.iter().filter(|(role, ..)| *role == 0).count();
    let mut counts = members.each_ref().map(active);
    counts.sort_unstable();
    assert_eq!(counts, [2, 3, 3]);
    // A beat that says nothing new writes nothing, and is told no tasks.
    let written = room.log.len();
    let answer = room.beat(&mut members[0], true);
    assert_eq!(
        (room.log.len(), answer.active_tasks, answer.status),
        (written, None, Some(Vec::new()))
    );
    // One leaves, one is silent: the last has all.
    let leaves = StreamsGroupHeartbeatRequest { member_epoch: -1, ..Room::request(&members[0]) };
    assert_eq!(room.ask(&leaves).member_epoch, -1);
    room.ms += 30_000;
    room.beat(&mut members[1], true);
    room.ms += 30_000;
    room.coordinator.on_time(room.now(), &room.topics);
    room.take();
    for _ in 0..3 {
        room.beat(&mut members[1], true);
    }
    assert_eq!(active(&members[1]), 8);
    assert_eq!(room.coordinator.delete_group("g"), ErrorCode::NonEmptyGroup);
    let leaves = StreamsGroupHeartbeatRequest { member_epoch: -1, ..Room::request(&members[1]) };
    room.ask(&leaves);
    room.restart();
    assert_eq!(room.coordinator.delete_group("g"), ErrorCode::None);
    room.take();
    let mut left: BTreeMap<Vec<u8>, Option<Vec<u8>>> = BTreeMap::new();
    left.extend(room.log.iter().map(|record| (record.key.clone(), record.value.clone())));
    assert!(left.values().all(Option::is_none), "nothing is left in the log");
}

#[test]
fn no_task_is_worked_on_twice_whatever_is_lost_and_whoever_comes_and_goes() {
    for seed in 0..300u64 {
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let mut below = |bound: u64| {
            state =
                state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963);
            (state >> 33) % bound
        };
        let mut room = Room::new();
        room.config.streams.standby_replicas = below(3) as usize;
        room.config.streams.warmup_replicas = below(3) as usize;
        room.coordinator = GroupCoordinator::new(room.config.clone(), 1);
        let mut members: Vec<Member> = Vec::new();
        for step in 0..150 {
            let at = below(members.len().max(1) as u64) as usize;
            match below(40) {
                0..3 if members.len() < 6 => {
                    let mut new = member(&format!("m{step}"), &format!("p{}", below(3)));
                    new.tells = below(2) == 0;
                    members.push(new);
                }
                // It is killed: the others hear of that when its session ends.
                3 if members.len() > 1 => drop(members.remove(at)),
                4 if members.len() > 1 => {
                    let leaving = members.remove(at);
                    if leaving.epoch > 0 {
                        let beat = Room::request(&leaving);
                        room.ask(&StreamsGroupHeartbeatRequest { member_epoch: -1, ..beat });
                    }
                }
                5 => room.restart(),
                6 => {
                    let grown = room.topics.get_mut("words").unwrap();
                    // Its internal topics do not grow along: the application stops, and goes on when they have.
                    grown.1 += 1;
                    let count = grown.1;
                    room.coordinator.on_topics(&room.topics);
                    for name in ["by-word", "counts"] {
                        room.topics.entry(name.to_owned()).and_modify(|topic| topic.1 = count);
                    }
                    room.coordinator.on_topics(&room.topics);
                    room.take();
                }
                _ if members.is_empty() => {}
                _ => drop(room.beat(&mut members[at], below(8) > 0)),
            }
            room.ms += 100;
            room.coordinator.on_time(room.now(), &room.topics);
            room.take();
            check_apart(&members);
        }
        if members.is_empty() {
            continue;
        }
        // Who was killed is out by now; the others settle.
        for _ in 0..80 {
            room.ms += 1_000;
            room.coordinator.on_time(room.now(), &room.topics);
            room.take();
            for at in 0..members.len() {
                room.beat(&mut members[at], true);
                check_apart(&members);
            }
        }
        assert_eq!(room.shown().group_state, "Stable", "seed {seed}");
        let active = members.iter().flat_map(|m| m.owned.iter().filter(|(role, ..)| *role == 0));
        assert_eq!(active.count() as i32, 2 * room.topics["words"].1, "seed {seed}");
        room.restart();
    }
}

#[test]
fn who_did_not_hear_what_to_give_up_is_told_again() {
    let mut room = Room::new();
    let (mut a, mut b) = (member("a", "a"), member("b", "b"));
    for _ in 0..4 {
        room.beat(&mut a, true);
    }
    room.beat(&mut b, true);
    let (lost, again) = (room.beat(&mut a, false), room.beat(&mut a, true));
    assert_eq!((lost.member_epoch, again.member_epoch), (a.epoch, a.epoch));
    assert!(again.active_tasks.is_some() && again.active_tasks == lost.active_tasks, "{again:?}");
    for _ in 0..3 {
        room.beat(&mut a, true);
        room.beat(&mut b, true);
    }
    assert_eq!((a.owned.len(), b.owned.len()), (4, 4));
}

#[test]
fn a_copy_that_is_near_takes_over_with_a_heartbeat() {
    let mut room = Room::new();
    let (mut a, mut b) = (member("a", "a"), member("b", "b"));
    (a.tells, b.tells) = (true, true);
    for _ in 0..4 {
        room.beat(&mut a, true);
    }
    let of = |member: &Member, role| member.owned.iter().filter(|(of, ..)| *of == role).count();
    let mut copied = 0;
    for _ in 0..12 {
        room.beat(&mut b, true);
        copied = copied.max(b.told.iter().filter(|(role, ..)| *role == 2).count());
        room.beat(&mut a, true);
    }
    assert_eq!((copied, of(&a, 0), of(&b, 0)), (2, 4, 4), "two at a time, until it is even");
}

#[test]
fn offsets_are_committed_by_who_has_had_the_task_since_then() {
    let mut room = Room::new();
    let (mut a, mut b) = (member("a", "a"), member("b", "b"));
    for _ in 0..3 {
        room.beat(&mut a, true);
    }
    let old = a.epoch;
    for _ in 0..6 {
        room.beat(&mut b, true);
        room.beat(&mut a, true);
    }
    assert!(a.epoch > old);
    let reads = |member: &Member, partition| member.owned.contains(&(0, "0".to_owned(), partition));
    let of_a = (0..4).find(|partition| reads(&a, *partition)).unwrap();
    let of_b = (0..4).find(|partition| reads(&b, *partition)).unwrap();
    assert_eq!(room.commit("a", a.epoch, "words", of_a), ErrorCode::None);
    assert_eq!(room.commit("a", old, "words", of_a), ErrorCode::None, "it has had it since then");
    assert_eq!(room.commit("a", old, "words", of_b), ErrorCode::StaleMemberEpoch);
    assert_eq!(room.commit("a", a.epoch + 1, "words", of_a), ErrorCode::StaleMemberEpoch);
    assert_eq!(room.commit("nobody", a.epoch, "words", of_a), ErrorCode::UnknownMemberId);
    assert_eq!(room.commit("", -1, "words", of_a), ErrorCode::UnknownMemberId);
}

#[test]
fn a_group_without_members_goes_over_with_its_offsets() {
    let mut room = Room::new();
    // The application ran with the classic protocol before.
    assert_eq!(room.commit("", -1, "words", 1), ErrorCode::None);
    let committed = |room: &Room| room.coordinator.fetch("g", None, false).len();
    let mut a = member("a", "a");
    room.beat(&mut a, true);
    assert_eq!((committed(&room), a.epoch > 0), (1, true));
    let join = JoinGroupRequest {
        group_id: "g".to_owned(),
        session_timeout_ms: 10_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupProtocol { name: "range".to_owned(), metadata: Vec::new() }],
        ..Default::default()
    };
    let client = Client::default();
    let join = |room: &mut Room| {
        room.coordinator.join(room.now(), 1, &join, &client, &room.topics, Ticket(1));
        let effects = room.coordinator.take_effects();
        room.log.extend(effects.records);
    };
    join(&mut room);
    assert_eq!(room.shown().members.len(), 1, "it has members, and stays");
    room.ask(&StreamsGroupHeartbeatRequest { member_epoch: -1, ..Room::request(&a) });
    join(&mut room);
    assert_eq!(room.shown().error_code, ErrorCode::GroupIdNotFound.code());
    assert_eq!(committed(&room), 1);
    room.restart();
    assert_eq!(committed(&room), 1);
}

#[test]
fn static_members_come_back_to_their_tasks() {
    let mut room = Room::new();
    let (mut a, mut b) = (member("a", "a"), member("b", "b"));
    let beat = |room: &mut Room, member: &mut Member, epoch| {
        let instance_id = Some(member.process.clone());
        let answer = room.ask(&StreamsGroupHeartbeatRequest {
            member_epoch: epoch,
            instance_id,
            ..Room::request(&Member { epoch, ..member.clone() })
        });
        if answer.error_code == 0 {
            member.epoch = answer.member_epoch;
        }
        answer
    };
    for _ in 0..4 {
        for one in [&mut a, &mut b] {
            let epoch = one.epoch;
            let answer = beat(&mut room, one, epoch);
            if let Some(active) = answer.active_tasks {
                one.owned = read(0, &active).collect();
            }
        }
    }
    let before = a.owned.clone();
    assert_eq!((before.len(), room.shown().group_state.as_str()), (4, "Stable"));
    let mut again = member("a-again", "a");
    assert_eq!(
        ErrorCode::from_code(beat(&mut room, &mut again, 0).error_code),
        ErrorCode::UnreleasedInstanceId
    );
    beat(&mut room, &mut a, -2);
    let answer = beat(&mut room, &mut again, 0);
    assert_eq!(read(0, &answer.active_tasks.unwrap()).collect::<Tasks>(), before);
    assert_eq!(room.shown().members.len(), 2);
    room.restart();
}

#[test]
fn the_application_is_one_and_may_change_when_nobody_works_on_it() {
    let mut room = Room::new();
    let at_epoch = |mut request: StreamsGroupHeartbeatRequest, epoch| {
        request.topology.as_mut().unwrap().epoch = epoch;
        request
    };
    let first = at_epoch(Room::request(&member("a", "a")), 1);
    assert_eq!(room.ask(&first).error_code, 0);
    let mut other = at_epoch(Room::request(&member("b", "b")), 1);
    other.topology.as_mut().unwrap().subtopologies[0].subtopology_id = "x".to_owned();
    assert_eq!(room.ask(&other).error_code, ErrorCode::InvalidRequest.code());
    assert_eq!(room.shown().members.len(), 1);
    let none = at_epoch(other.clone(), -1);
    assert_eq!(room.ask(&none).error_code, ErrorCode::StreamsInvalidTopology.code());
    let stale = room.ask(&at_epoch(other.clone(), 0));
    assert_eq!((stale.error_code, stale.status.unwrap()[0].status_code), (0, 0), "it is behind");
    for member_id in ["a", "b"] {
        let leaves = StreamsGroupHeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: member_id.to_owned(),
            member_epoch: -1,
            ..Default::default()
        };
        assert_eq!(room.ask(&leaves).error_code, 0);
    }
    other = at_epoch(other, 2);
    assert_eq!(room.ask(&other).error_code, 0);
    let shown = room.shown().topology.unwrap();
    assert_eq!((shown.epoch, shown.subtopologies.unwrap()[0].subtopology_id.as_str()), (2, "x"));
    // Who asks that all stops is heard by all, until nobody is left.
    let stops = StreamsGroupHeartbeatRequest { shutdown_application: true, ..other.clone() };
    assert_eq!(room.ask(&stops).status.unwrap().last().unwrap().status_code, 4);
    assert_eq!(room.ask(&other).status.unwrap().last().unwrap().status_code, 4);
}

#[test]
fn the_first_members_wait_for_others() {
    let mut room = Room::new();
    room.config.streams.initial_rebalance_delay_ms = 3_000;
    room.coordinator = GroupCoordinator::new(room.config.clone(), 1);
    let (mut a, mut b) = (member("a", "a"), member("b", "b"));
    let answer = room.beat(&mut a, true);
    assert_eq!((answer.heartbeat_interval_ms, a.epoch, a.told.len()), (3_000, 1, 0));
    room.ms += 2_000;
    assert_eq!(room.beat(&mut b, true).heartbeat_interval_ms, 1_000);
    room.ms += 1_000;
    for member in [&mut a, &mut b] {
        assert_eq!(room.beat(member, true).heartbeat_interval_ms, 5_000);
        assert_eq!(member.told.len(), 4, "nobody had to give anything up");
    }
}

#[test]
fn who_answers_for_state_is_told_to_those_who_do_not_know() {
    let mut room = Room::new();
    let mut a = member("a", "a");
    let endpoint = Some(UserEndpoint { host: "h".to_owned(), port: 7 });
    let joins = StreamsGroupHeartbeatRequest { user_endpoint: endpoint, ..Room::request(&a) };
    a.epoch = room.ask(&joins).member_epoch;
    room.beat(&mut a, true);
    let answer = room.beat(&mut a, true);
    let told = answer.partitions_by_user_endpoint.unwrap();
    assert_eq!((told.len(), told[0].user_endpoint.port), (1, 7));
    let topics: Vec<_> =
        told[0].active_partitions.iter().map(|t| (&*t.topic, t.partitions.len())).collect();
    assert_eq!(topics, [("words", 4), ("by-word", 4)]);
    let epoch = answer.endpoint_information_epoch;
    let knows =
        StreamsGroupHeartbeatRequest { endpoint_information_epoch: epoch, ..Room::request(&a) };
    assert_eq!(room.ask(&knows).partitions_by_user_endpoint, None);
    // Tasks move: who knew is told anew, also by a broker that was started meanwhile.
    let mut b = member("b", "b");
    for _ in 0..4 {
        room.beat(&mut b, true);
        room.beat(&mut a, true);
    }
    let told = room.ask(&StreamsGroupHeartbeatRequest { member_epoch: a.epoch, ..knows.clone() });
    let active = &told.partitions_by_user_endpoint.unwrap()[0].active_partitions;
    assert_eq!(active.iter().map(|topic| topic.partitions.len()).sum::<usize>(), 4);
    let endpoint_information_epoch = told.endpoint_information_epoch;
    room.ms += 1;
    room.restart();
    let knows =
        StreamsGroupHeartbeatRequest { member_epoch: a.epoch, endpoint_information_epoch, ..knows };
    assert!(room.ask(&knows).partitions_by_user_endpoint.is_some());
}

#[test]
fn requests_that_make_no_sense_are_refused_and_change_nothing() {
    let mut room = Room::new();
    let mut a = member("a", "a");
    room.beat(&mut a, true);
    let (before, good) = (room.shown(), Room::request(&member("b", "b")));
    let with = |change: &dyn Fn(&mut StreamsGroupHeartbeatRequest)| {
        let mut request = good.clone();
        change(&mut request);
        request
    };
    let invalid: [&dyn Fn(&mut StreamsGroupHeartbeatRequest); 9] = [
        &|r| r.member_id = String::new(),
        &|r| r.group_id = " ".to_owned(),
        &|r| r.rack_id = Some(String::new()),
        &|r| r.member_epoch = -3,
        &|r| r.member_epoch = -2,
        &|r| r.member_epoch = 3,
        &|r| r.rebalance_timeout_ms = None,
        &|r| r.topology = None,
        &|r| r.warmup_tasks = None,
    ];
    for change in invalid {
        let answer = room.ask(&with(change));
        assert_eq!(answer.error_code, ErrorCode::InvalidRequest.code(), "{answer:?}");
        assert!(answer.error_message.is_some());
    }
    let no_topology = |r: &mut StreamsGroupHeartbeatRequest| r.topology = None;
    for (epoch, id, error) in [
        (5, "nobody", ErrorCode::UnknownMemberId),
        (-1, "nobody", ErrorCode::UnknownMemberId),
        (99, "a", ErrorCode::FencedMemberEpoch),
    ] {
        let mut request = with(&no_topology);
        (request.member_epoch, request.member_id) = (epoch, id.to_owned());
        assert_eq!(room.ask(&request).error_code, error.code());
    }
    assert_eq!(room.shown(), before);
    let elsewhere = StreamsGroupHeartbeatRequest {
        group_id: "x".to_owned(),
        member_epoch: 1,
        ..with(&no_topology)
    };
    assert_eq!(room.ask(&elsewhere).error_code, ErrorCode::GroupIdNotFound.code());
}

#[test]
fn who_changes_its_instance_id_leaves_none_behind() {
    let mut room = Room::new();
    let joins = |id: &str, instance: &str| StreamsGroupHeartbeatRequest {
        instance_id: Some(instance.to_owned()),
        ..Room::request(&member(id, id))
    };
    assert_eq!(room.ask(&joins("a", "i")).error_code, 0);
    assert_eq!(room.ask(&joins("a", "j")).error_code, 0);
    let leaves = StreamsGroupHeartbeatRequest {
        group_id: "g".to_owned(),
        member_id: "a".to_owned(),
        member_epoch: -1,
        ..Default::default()
    };
    assert_eq!(room.ask(&leaves).error_code, 0);
    assert_eq!(room.ask(&joins("b", "i")).error_code, 0);
}

#[test]
fn no_task_moves_cold_because_the_coordinator_began_anew() {
    let mut room = Room::new();
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|id| Member { tells: true, ..member(id, id) });
    (0..4).for_each(|_| drop(room.beat(&mut a, true)));
    room.beat(&mut b, true);
    room.restart();
    room.beat(&mut c, true);
    room.beat(&mut a, true);
    assert_eq!(a.told.iter().filter(|(role, id, _)| *role == 0 && id == "1").count(), 4);
}

/// No topics, and groups whose sessions are long.
struct LongSessions;

impl coordinator::Topics for LongSessions {
    fn find(&self, _: &str) -> Option<(TopicId, i32)> {
        None
    }

    fn name_of(&self, _: TopicId) -> Option<&str> {
        None
    }

    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        Box::new(std::iter::empty())
    }

    fn set_on_group(&self, _: &str, setting: &str) -> Option<i64> {
        (setting == "streams.session.timeout.ms").then_some(300_000)
    }
}

#[test]
fn sessions_that_begin_with_a_coordinator_are_as_long_as_their_group_says() {
    let mut room = Room::new();
    room.beat(&mut member("a", "a"), true);
    room.coordinator.on_loaded(room.now(), &LongSessions);
    for (ms, members) in [(299_000, 1), (301_000, 0)] {
        room.ms = ms;
        room.coordinator.on_time(room.now(), &room.topics);
        assert_eq!(room.shown().members.len(), members);
    }
}
