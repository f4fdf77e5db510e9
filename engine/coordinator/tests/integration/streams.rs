//! Tests of streams groups through the crate's public API, with members that behave like Kafka
//! Streams clients.

use coordinator::{
    Client, ConsumerGroupConfig, CoordinatorConfig, GroupCoordinator, LogRecord, Now,
    ShareGroupConfig, StreamsGroupConfig, Ticket, read_record,
};
use model::{ErrorCode, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use wire::messages::*;

type Topics = BTreeMap<String, (TopicId, i32)>;
/// A set of (role, subtopology, partition). Role 0 is active, 1 is standby, and 2 is warm-up.
type Tasks = BTreeSet<(usize, String, i32)>;

struct Harness {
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

/// The client-side state of a member.
#[derive(Clone, Debug, Default)]
struct Member {
    id: String,
    process: String,
    epoch: i32,
    /// The tasks that the member runs, followed by the last assignment that it received.
    owned: Tasks,
    assigned: Tasks,
    /// Whether the member reports task offsets.
    reports_offsets: bool,
}

fn member(id: &str, process: &str) -> Member {
    Member { id: id.to_owned(), process: process.to_owned(), ..Default::default() }
}

/// A word count topology: subtopology `0` writes the repartition topic that subtopology `1` reads.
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

impl Harness {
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

    /// Sends a heartbeat request as given, and creates the internal topics that it needs.
    fn send(&mut self, request: &StreamsGroupHeartbeatRequest) -> StreamsGroupHeartbeatResponse {
        let (now, client) = (self.now(), Client::default());
        let (response, missing) =
            self.coordinator.streams_heartbeat(now, request, &client, &self.topics);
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
        response
    }

    /// The member's next request. It always reports the owned tasks, and includes all other fields
    /// when joining.
    fn request(member: &Member) -> StreamsGroupHeartbeatRequest {
        let joins = member.epoch == 0;
        let offsets = |offset| {
            let copies = member.owned.iter();
            let one = |(_, id, partition): &(usize, String, i32)| TaskOffset {
                subtopology_id: id.clone(),
                partition: *partition,
                offset,
            };
            member.reports_offsets.then(|| copies.map(one).collect())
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

    /// Sends a heartbeat. The client revokes tasks immediately, and starts new ones with its next
    /// heartbeat. If `is_received` is false, the response is lost.
    fn heartbeat(
        &mut self,
        member: &mut Member,
        is_received: bool,
    ) -> StreamsGroupHeartbeatResponse {
        member.owned = member.assigned.clone();
        let response = self.send(&Self::request(member));
        match ErrorCode::from_code(response.error_code) {
            _ if !is_received => {}
            ErrorCode::None => {
                member.epoch = response.member_epoch;
                if let Some(active) = &response.active_tasks {
                    let copies = [&response.standby_tasks, &response.warmup_tasks];
                    let [standby, warmup] = copies.map(|tasks| tasks.as_deref().unwrap());
                    member.assigned =
                        read(0, active).chain(read(1, standby)).chain(read(2, warmup)).collect();
                    member.owned.retain(|task| member.assigned.contains(task));
                }
            }
            ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId => {
                (member.epoch, member.owned, member.assigned) = Default::default();
            }
            other => panic!("{other:?}: {response:?}"),
        }
        response
    }

    /// Reloads the coordinator from the log, and checks that the group is unchanged.
    fn restart(&mut self) {
        let before = self.describe();
        self.coordinator = GroupCoordinator::new(self.config.clone(), 2);
        for record in &self.log {
            let read = read_record(&record.key, record.value.as_deref()).unwrap();
            self.coordinator.replay(read, None);
        }
        self.coordinator.on_loaded(self.now(), &self.topics);
        assert_eq!(self.describe(), before);
    }

    /// The group's description, without the task offsets, which are not persisted.
    fn describe(&self) -> DescribedStreamsGroup {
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
        let response = self.coordinator.commit(self.now(), 9, &request, &self.topics);
        self.take();
        ErrorCode::from_code(response.topics[0].partitions[0].error_code)
    }
}

/// Asserts that no task is active on two members, and that no process has a task twice.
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
    let mut harness = Harness::new();
    let mut members = [member("a1", "a"), member("a2", "a"), member("b", "b")];
    let first = harness.heartbeat(&mut members[0], true);
    let missing = &first.status.unwrap()[0];
    assert_eq!((missing.status_code, &*harness.describe().group_state), (3, "Assigning"));
    assert_eq!((harness.topics["by-word"].1, harness.topics["counts"].1), (4, 4));
    for _ in 0..8 {
        for at in 0..members.len() {
            harness.heartbeat(&mut members[at], true);
            check_apart(&members);
            harness.restart();
        }
    }
    assert_eq!(harness.describe().group_state, "Stable");
    let active = |member: &Member| member.owned.iter().filter(|(role, ..)| *role == 0).count();
    let mut counts = members.each_ref().map(active);
    counts.sort_unstable();
    assert_eq!(counts, [2, 3, 3]);
    // A heartbeat without changes writes no record and returns no tasks.
    let written = harness.log.len();
    let response = harness.heartbeat(&mut members[0], true);
    assert_eq!(
        (harness.log.len(), response.active_tasks, response.status),
        (written, None, Some(Vec::new()))
    );
    // One member leaves and another times out, so the last one gets all tasks.
    let leaves = StreamsGroupHeartbeatRequest { member_epoch: -1, ..Harness::request(&members[0]) };
    assert_eq!(harness.send(&leaves).member_epoch, -1);
    harness.ms += 30_000;
    harness.heartbeat(&mut members[1], true);
    harness.ms += 30_000;
    harness.coordinator.on_time(harness.now(), &harness.topics);
    harness.take();
    for _ in 0..3 {
        harness.heartbeat(&mut members[1], true);
    }
    assert_eq!(active(&members[1]), 8);
    assert_eq!(harness.coordinator.delete_group("g"), ErrorCode::NonEmptyGroup);
    let leaves = StreamsGroupHeartbeatRequest { member_epoch: -1, ..Harness::request(&members[1]) };
    harness.send(&leaves);
    harness.restart();
    assert_eq!(harness.coordinator.delete_group("g"), ErrorCode::None);
    harness.take();
    let mut left: BTreeMap<Vec<u8>, Option<Vec<u8>>> = BTreeMap::new();
    left.extend(harness.log.iter().map(|record| (record.key.clone(), record.value.clone())));
    assert!(left.values().all(Option::is_none), "nothing is left in the log");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn task_ownership_stays_exclusive_under_churn_and_lost_responses() {
    for seed in 0..300u64 {
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let mut below = |bound: u64| {
            state =
                state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963);
            (state >> 33) % bound
        };
        let mut harness = Harness::new();
        harness.config.streams.standby_replicas = below(3) as usize;
        harness.config.streams.warmup_replicas = below(3) as usize;
        harness.coordinator = GroupCoordinator::new(harness.config.clone(), 1);
        let mut members: Vec<Member> = Vec::new();
        for step in 0..150 {
            let at = below(members.len().max(1) as u64) as usize;
            match below(40) {
                0..3 if members.len() < 6 => {
                    let mut new = member(&format!("m{step}"), &format!("p{}", below(3)));
                    new.reports_offsets = below(2) == 0;
                    members.push(new);
                }
                // The member is killed, and the coordinator notices when its session expires.
                3 if members.len() > 1 => drop(members.remove(at)),
                4 if members.len() > 1 => {
                    let leaving = members.remove(at);
                    if leaving.epoch > 0 {
                        let beat = Harness::request(&leaving);
                        harness.send(&StreamsGroupHeartbeatRequest { member_epoch: -1, ..beat });
                    }
                }
                5 => harness.restart(),
                6 => {
                    let grown = harness.topics.get_mut("words").unwrap();
                    // The internal topics are not expanded with the source, so the group is not
                    // ready until they are.
                    grown.1 += 1;
                    let count = grown.1;
                    harness.coordinator.on_topics(&harness.topics);
                    for name in ["by-word", "counts"] {
                        harness.topics.entry(name.to_owned()).and_modify(|topic| topic.1 = count);
                    }
                    harness.coordinator.on_topics(&harness.topics);
                    harness.take();
                }
                _ if members.is_empty() => {}
                _ => drop(harness.heartbeat(&mut members[at], below(8) > 0)),
            }
            harness.ms += 100;
            harness.coordinator.on_time(harness.now(), &harness.topics);
            harness.take();
            check_apart(&members);
        }
        if members.is_empty() {
            continue;
        }
        // Let the sessions of killed members expire and the remaining members converge.
        for _ in 0..80 {
            harness.ms += 1_000;
            harness.coordinator.on_time(harness.now(), &harness.topics);
            harness.take();
            for at in 0..members.len() {
                harness.heartbeat(&mut members[at], true);
                check_apart(&members);
            }
        }
        assert_eq!(harness.describe().group_state, "Stable", "seed {seed}");
        let active = members.iter().flat_map(|m| m.owned.iter().filter(|(role, ..)| *role == 0));
        assert_eq!(active.count() as i32, 2 * harness.topics["words"].1, "seed {seed}");
        harness.restart();
    }
}

#[test]
fn revocation_is_resent_after_a_lost_response() {
    let mut harness = Harness::new();
    let (mut a, mut b) = (member("a", "a"), member("b", "b"));
    for _ in 0..4 {
        harness.heartbeat(&mut a, true);
    }
    harness.heartbeat(&mut b, true);
    let (lost, again) = (harness.heartbeat(&mut a, false), harness.heartbeat(&mut a, true));
    assert_eq!((lost.member_epoch, again.member_epoch), (a.epoch, a.epoch));
    assert!(again.active_tasks.is_some() && again.active_tasks == lost.active_tasks, "{again:?}");
    for _ in 0..3 {
        harness.heartbeat(&mut a, true);
        harness.heartbeat(&mut b, true);
    }
    assert_eq!((a.owned.len(), b.owned.len()), (4, 4));
}

#[test]
fn caught_up_warmup_task_becomes_active_after_a_heartbeat() {
    let mut harness = Harness::new();
    let (mut a, mut b) = (member("a", "a"), member("b", "b"));
    (a.reports_offsets, b.reports_offsets) = (true, true);
    for _ in 0..4 {
        harness.heartbeat(&mut a, true);
    }
    let of = |member: &Member, role| member.owned.iter().filter(|(of, ..)| *of == role).count();
    let mut copied = 0;
    for _ in 0..12 {
        harness.heartbeat(&mut b, true);
        copied = copied.max(b.assigned.iter().filter(|(role, ..)| *role == 2).count());
        harness.heartbeat(&mut a, true);
    }
    assert_eq!((copied, of(&a, 0), of(&b, 0)), (2, 4, 4), "two warm-ups at a time, until balanced");
}

#[test]
fn commit_with_older_epoch_requires_continuous_task_ownership() {
    let mut harness = Harness::new();
    let (mut a, mut b) = (member("a", "a"), member("b", "b"));
    for _ in 0..3 {
        harness.heartbeat(&mut a, true);
    }
    let old = a.epoch;
    for _ in 0..6 {
        harness.heartbeat(&mut b, true);
        harness.heartbeat(&mut a, true);
    }
    assert!(a.epoch > old);
    let reads = |member: &Member, partition| member.owned.contains(&(0, "0".to_owned(), partition));
    let of_a = (0..4).find(|partition| reads(&a, *partition)).unwrap();
    let of_b = (0..4).find(|partition| reads(&b, *partition)).unwrap();
    assert_eq!(harness.commit("a", a.epoch, "words", of_a), ErrorCode::None);
    assert_eq!(harness.commit("a", old, "words", of_a), ErrorCode::None, "it has kept the task");
    assert_eq!(harness.commit("a", old, "words", of_b), ErrorCode::StaleMemberEpoch);
    assert_eq!(harness.commit("a", a.epoch + 1, "words", of_a), ErrorCode::StaleMemberEpoch);
    assert_eq!(harness.commit("nobody", a.epoch, "words", of_a), ErrorCode::UnknownMemberId);
    assert_eq!(harness.commit("", -1, "words", of_a), ErrorCode::UnknownMemberId);
}

#[test]
fn empty_group_changes_type_and_keeps_its_offsets() {
    let mut harness = Harness::new();
    // The application used the classic protocol before.
    assert_eq!(harness.commit("", -1, "words", 1), ErrorCode::None);
    let committed = |harness: &Harness| harness.coordinator.fetch("g", None, false).len();
    let mut a = member("a", "a");
    harness.heartbeat(&mut a, true);
    assert_eq!((committed(&harness), a.epoch > 0), (1, true));
    let join = JoinGroupRequest {
        group_id: "g".to_owned(),
        session_timeout_ms: 10_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupProtocol { name: "range".to_owned(), metadata: Vec::new() }],
        ..Default::default()
    };
    let client = Client::default();
    let join = |harness: &mut Harness| {
        harness.coordinator.join(harness.now(), 1, &join, &client, &harness.topics, Ticket(1));
        let effects = harness.coordinator.take_effects();
        harness.log.extend(effects.records);
    };
    join(&mut harness);
    assert_eq!(harness.describe().members.len(), 1, "a group with members keeps its type");
    harness.send(&StreamsGroupHeartbeatRequest { member_epoch: -1, ..Harness::request(&a) });
    join(&mut harness);
    assert_eq!(harness.describe().error_code, ErrorCode::GroupIdNotFound.code());
    assert_eq!(committed(&harness), 1);
    harness.restart();
    assert_eq!(committed(&harness), 1);
}

#[test]
fn static_member_gets_its_tasks_back_on_rejoin() {
    let mut harness = Harness::new();
    let (mut a, mut b) = (member("a", "a"), member("b", "b"));
    let beat = |harness: &mut Harness, member: &mut Member, epoch| {
        let instance_id = Some(member.process.clone());
        let response = harness.send(&StreamsGroupHeartbeatRequest {
            member_epoch: epoch,
            instance_id,
            ..Harness::request(&Member { epoch, ..member.clone() })
        });
        if response.error_code == 0 {
            member.epoch = response.member_epoch;
        }
        response
    };
    for _ in 0..4 {
        for one in [&mut a, &mut b] {
            let epoch = one.epoch;
            let response = beat(&mut harness, one, epoch);
            if let Some(active) = response.active_tasks {
                one.owned = read(0, &active).collect();
            }
        }
    }
    let before = a.owned.clone();
    assert_eq!((before.len(), &*harness.describe().group_state), (4, "Stable"));
    let mut again = member("a-again", "a");
    assert_eq!(
        ErrorCode::from_code(beat(&mut harness, &mut again, 0).error_code),
        ErrorCode::UnreleasedInstanceId
    );
    beat(&mut harness, &mut a, -2);
    let response = beat(&mut harness, &mut again, 0);
    assert_eq!(read(0, &response.active_tasks.unwrap()).collect::<Tasks>(), before);
    assert_eq!(harness.describe().members.len(), 2);
    harness.restart();
}

#[test]
fn topology_can_change_only_without_other_members() {
    let mut harness = Harness::new();
    let at_epoch = |mut request: StreamsGroupHeartbeatRequest, epoch| {
        request.topology.as_mut().unwrap().epoch = epoch;
        request
    };
    let first = at_epoch(Harness::request(&member("a", "a")), 1);
    assert_eq!(harness.send(&first).error_code, 0);
    let mut other = at_epoch(Harness::request(&member("b", "b")), 1);
    other.topology.as_mut().unwrap().subtopologies[0].subtopology_id = "x".to_owned();
    assert_eq!(harness.send(&other).error_code, ErrorCode::InvalidRequest.code());
    assert_eq!(harness.describe().members.len(), 1);
    let none = at_epoch(other.clone(), -1);
    assert_eq!(harness.send(&none).error_code, ErrorCode::StreamsInvalidTopology.code());
    let stale = harness.send(&at_epoch(other.clone(), 0));
    assert_eq!((stale.error_code, stale.status.unwrap()[0].status_code), (0, 0), "stale topology");
    for member_id in ["a", "b"] {
        let leaves = StreamsGroupHeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: member_id.to_owned(),
            member_epoch: -1,
            ..Default::default()
        };
        assert_eq!(harness.send(&leaves).error_code, 0);
    }
    other = at_epoch(other, 2);
    assert_eq!(harness.send(&other).error_code, 0);
    let shown = harness.describe().topology.unwrap();
    assert_eq!((shown.epoch, shown.subtopologies.unwrap()[0].subtopology_id.as_str()), (2, "x"));
    // A shutdown request is reported in every response until the group is empty.
    let stops = StreamsGroupHeartbeatRequest { shutdown_application: true, ..other.clone() };
    assert_eq!(harness.send(&stops).status.unwrap().last().unwrap().status_code, 4);
    assert_eq!(harness.send(&other).status.unwrap().last().unwrap().status_code, 4);
}

#[test]
fn first_assignment_waits_for_the_initial_rebalance_delay() {
    let mut harness = Harness::new();
    harness.config.streams.initial_rebalance_delay_ms = 3_000;
    harness.coordinator = GroupCoordinator::new(harness.config.clone(), 1);
    let (mut a, mut b) = (member("a", "a"), member("b", "b"));
    let response = harness.heartbeat(&mut a, true);
    assert_eq!((response.heartbeat_interval_ms, a.epoch, a.assigned.len()), (3_000, 1, 0));
    harness.ms += 2_000;
    assert_eq!(harness.heartbeat(&mut b, true).heartbeat_interval_ms, 1_000);
    harness.ms += 1_000;
    for member in [&mut a, &mut b] {
        assert_eq!(harness.heartbeat(member, true).heartbeat_interval_ms, 5_000);
        assert_eq!(member.assigned.len(), 4, "no task had to be revoked");
    }
}

#[test]
fn endpoints_are_sent_only_for_a_stale_endpoint_epoch() {
    let mut harness = Harness::new();
    let mut a = member("a", "a");
    let endpoint = Some(UserEndpoint { host: "h".to_owned(), port: 7 });
    let joins = StreamsGroupHeartbeatRequest { user_endpoint: endpoint, ..Harness::request(&a) };
    a.epoch = harness.send(&joins).member_epoch;
    harness.heartbeat(&mut a, true);
    let response = harness.heartbeat(&mut a, true);
    let reported = response.partitions_by_user_endpoint.unwrap();
    assert_eq!((reported.len(), reported[0].user_endpoint.port), (1, 7));
    let topics: Vec<_> =
        reported[0].active_partitions.iter().map(|t| (&*t.topic, t.partitions.len())).collect();
    assert_eq!(topics, [("words", 4), ("by-word", 4)]);
    let epoch = response.endpoint_information_epoch;
    let knows =
        StreamsGroupHeartbeatRequest { endpoint_information_epoch: epoch, ..Harness::request(&a) };
    assert_eq!(harness.send(&knows).partitions_by_user_endpoint, None);
    // The endpoints are sent again after tasks move, and after a coordinator restart.
    let mut b = member("b", "b");
    for _ in 0..4 {
        harness.heartbeat(&mut b, true);
        harness.heartbeat(&mut a, true);
    }
    let told =
        harness.send(&StreamsGroupHeartbeatRequest { member_epoch: a.epoch, ..knows.clone() });
    let active = &told.partitions_by_user_endpoint.unwrap()[0].active_partitions;
    assert_eq!(active.iter().map(|topic| topic.partitions.len()).sum::<usize>(), 4);
    let endpoint_information_epoch = told.endpoint_information_epoch;
    harness.ms += 1;
    harness.restart();
    let knows =
        StreamsGroupHeartbeatRequest { member_epoch: a.epoch, endpoint_information_epoch, ..knows };
    assert!(harness.send(&knows).partitions_by_user_endpoint.is_some());
}

#[test]
fn invalid_heartbeats_are_rejected_and_change_nothing() {
    let mut harness = Harness::new();
    let mut a = member("a", "a");
    harness.heartbeat(&mut a, true);
    let (before, good) = (harness.describe(), Harness::request(&member("b", "b")));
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
        let response = harness.send(&with(change));
        assert_eq!(response.error_code, ErrorCode::InvalidRequest.code(), "{response:?}");
        assert!(response.error_message.is_some());
    }
    let no_topology = |r: &mut StreamsGroupHeartbeatRequest| r.topology = None;
    for (epoch, id, error) in [
        (5, "nobody", ErrorCode::UnknownMemberId),
        (-1, "nobody", ErrorCode::UnknownMemberId),
        (99, "a", ErrorCode::FencedMemberEpoch),
    ] {
        let mut request = with(&no_topology);
        (request.member_epoch, request.member_id) = (epoch, id.to_owned());
        assert_eq!(harness.send(&request).error_code, error.code());
    }
    assert_eq!(harness.describe(), before);
    let elsewhere = StreamsGroupHeartbeatRequest {
        group_id: "x".to_owned(),
        member_epoch: 1,
        ..with(&no_topology)
    };
    assert_eq!(harness.send(&elsewhere).error_code, ErrorCode::GroupIdNotFound.code());
}

#[test]
fn changing_the_instance_id_releases_the_old_one() {
    let mut harness = Harness::new();
    let joins = |id: &str, instance: &str| StreamsGroupHeartbeatRequest {
        instance_id: Some(instance.to_owned()),
        ..Harness::request(&member(id, id))
    };
    assert_eq!(harness.send(&joins("a", "i")).error_code, 0);
    assert_eq!(harness.send(&joins("a", "j")).error_code, 0);
    let leaves = StreamsGroupHeartbeatRequest {
        group_id: "g".to_owned(),
        member_id: "a".to_owned(),
        member_epoch: -1,
        ..Default::default()
    };
    assert_eq!(harness.send(&leaves).error_code, 0);
    assert_eq!(harness.send(&joins("b", "i")).error_code, 0);
}

#[test]
fn coordinator_restart_does_not_move_tasks_before_warmup() {
    let mut harness = Harness::new();
    let [mut a, mut b, mut c] =
        ["a", "b", "c"].map(|id| Member { reports_offsets: true, ..member(id, id) });
    (0..4).for_each(|_| drop(harness.heartbeat(&mut a, true)));
    harness.heartbeat(&mut b, true);
    harness.restart();
    harness.heartbeat(&mut c, true);
    harness.heartbeat(&mut a, true);
    assert_eq!(a.assigned.iter().filter(|(role, id, _)| *role == 0 && id == "1").count(), 4);
}

/// Metadata without topics, in which every group overrides its session timeout to five minutes.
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

    fn group_config(&self, _: &str, setting: &str) -> Option<i64> {
        (setting == "streams.session.timeout.ms").then_some(300_000)
    }
}

#[test]
fn sessions_after_loading_use_the_group_session_timeout() {
    let mut harness = Harness::new();
    harness.heartbeat(&mut member("a", "a"), true);
    harness.coordinator.on_loaded(harness.now(), &LongSessions);
    for (ms, members) in [(299_000, 1), (301_000, 0)] {
        harness.ms = ms;
        harness.coordinator.on_time(harness.now(), &harness.topics);
        assert_eq!(harness.describe().members.len(), members);
    }
}
