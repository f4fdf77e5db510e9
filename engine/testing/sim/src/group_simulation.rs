//! Simulates the coordinator of classic groups, with random consumers, timeouts, lost connections,
//! delayed durability, crashes that lose unsynced records, and log compaction.
//!
//! It checks that a partition has one owner in each generation, that no committed offset is lost or
//! decreases, and that every request gets a response or loses its connection. Once the faults end,
//! every live member must be in a stable group that covers all partitions.

use crate::coordinator_host::{CoordinatorHost, Next, ticket};
use coordinator::{Client, ConsumerGroupConfig, DelayedResponse, GroupState};
use model::{ErrorCode, TopicId};
use std::collections::BTreeMap;
use wire::messages::{
    HeartbeatRequest, JoinGroupProtocol, JoinGroupRequest, LeaveGroupRequest, LeavingMember,
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitTopic, OffsetFetchTopic,
    SyncGroupAssignment, SyncGroupRequest,
};

const PARTITIONS: i32 = 6;
const TOPIC: &str = "t";
const SESSION_MS: i32 = 6_000;
const REBALANCE_MS: i32 = 8_000;
const HEARTBEAT_MS: u64 = 1_500;
/// The duration of the phase with faults. A phase of `QUIET_MS` without faults follows.
const CHAOS_MS: u64 = 90_000;
const QUIET_MS: u64 = 60_000;

/// The event counts of a run, which are summed over all seeds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Outcome {
    pub assignments: u64,
    pub commits: u64,
    pub fetches: u64,
    pub fenced: u64,
    pub crashes: u64,
    pub lost_connections: u64,
    pub vanished: u64,
    pub rewrites: u64,
    pub replaced: u64,
    pub moved: u64,
}

impl Outcome {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        self.assignments += other.assignments;
        self.commits += other.commits;
        self.fetches += other.fetches;
        self.fenced += other.fenced;
        self.crashes += other.crashes;
        self.lost_connections += other.lost_connections;
        self.vanished += other.vanished;
        self.rewrites += other.rewrites;
        self.replaced += other.replaced;
        self.moved += other.moved;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The member's process is not running.
    Away,
    /// The member sends JoinGroup at its next step.
    Out,
    Joining,
    Syncing,
    Fetching,
    Owner,
}

/// A model of an ordinary consumer client.
struct Member {
    group: usize,
    instance: Option<String>,
    phase: Phase,
    member_id: String,
    generation: i32,
    assigned: Vec<i32>,
    positions: BTreeMap<i32, i64>,
    /// The request in flight.
    waits_for: Option<u64>,
    beats_at: u64,
    steps_at: u64,
    /// The time at which the member's last request reaches the coordinator, which keeps its
    /// requests in order. On two connections they could be reordered, with Kafka too, and an older
    /// commit could then win.
    arrives_at: u64,
    /// The member sends nothing until this time, as in a long garbage collection pause.
    frozen_until: u64,
}

#[derive(Clone, Debug)]
enum Request {
    Join(JoinGroupRequest),
    Sync(SyncGroupRequest),
    Heartbeat(HeartbeatRequest),
    Commit(OffsetCommitRequest),
    Fetch(Vec<i32>),
    Leave(LeaveGroupRequest),
}

#[derive(Clone, Debug)]
enum Response {
    Answer(DelayedResponse),
    Heartbeat(ErrorCode),
    Commit(Vec<(i32, i64)>, ErrorCode),
    /// An admin client has reset the offsets of an empty group.
    Moved(Vec<(i32, i64)>),
    Fetch(Vec<(i32, i64)>),
    Left,
    ConnectionLost,
}

enum Event {
    /// A member performs its next action.
    Step(usize),
    /// A member's request times out.
    TimesOut { member: usize, request: u64 },
    /// A request reaches the coordinator, unless the coordinator has crashed since the request was
    /// sent.
    Arrives { member: usize, request: u64, life: u64, what: Request },
    /// A response reaches its member.
    Returns { member: usize, request: u64, response: Response },
    /// A random fault is injected.
    Fault,
}

struct Simulator {
    host: CoordinatorHost<Event, Response>,
    members: Vec<Member>,
    groups: usize,
    /// The member that owns each partition, keyed by group, group generation, partition and the
    /// number of coordinator crashes so far.
    owners: BTreeMap<(usize, i32, i32, u64), String>,
    /// The highest acknowledged offset commit of each group and partition.
    acknowledged: BTreeMap<(usize, i32), i64>,
    /// The lowest offsets that each OffsetFetch in flight may return.
    floors: BTreeMap<u64, BTreeMap<i32, i64>>,
    outcome: Outcome,
}

fn topics() -> BTreeMap<String, (TopicId, i32)> {
    BTreeMap::from([(TOPIC.to_owned(), (TopicId([1; 16]), PARTITIONS))])
}

fn group_name(group: usize) -> String {
    format!("group-{group}")
}

/// Runs the classic group simulation with one random seed, and returns its event counts.
///
/// # Panics
/// If a guarantee is violated.
#[must_use]
pub fn run(seed: u64) -> Outcome {
    let mut sim = Simulator::new(seed);
    let mut faults = 0;
    while sim.host.now < CHAOS_MS {
        faults += 1;
        sim.host.at(sim.host.now, Event::Fault);
        let until = sim.host.now + 200 + sim.host.below(6_000);
        sim.run_until(until.min(CHAOS_MS), true);
    }
    assert!(faults > 0);
    for member in 0..sim.members.len() {
        sim.members[member].frozen_until = 0;
    }
    sim.run_until(CHAOS_MS + QUIET_MS, false);
    sim.check_settled();
    sim.outcome
}

impl Simulator {
    fn new(seed: u64) -> Self {
        let groups = 1 + (seed % 3) as usize;
        let config = ConsumerGroupConfig::default();
        let mut sim = Self {
            host: CoordinatorHost::new(seed, 0x5851_f42d_4c95_7f2d, config),
            members: Vec::new(),
            groups,
            owners: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            floors: BTreeMap::new(),
            outcome: Outcome::default(),
        };
        for group in 0..groups {
            for number in 0..1 + sim.host.below(5) {
                let is_static = sim.host.below(3) == 0;
                sim.members.push(Member {
                    group,
                    instance: is_static.then(|| format!("instance-{group}-{number}")),
                    phase: Phase::Out,
                    member_id: String::new(),
                    generation: -1,
                    assigned: Vec::new(),
                    positions: BTreeMap::new(),
                    waits_for: None,
                    beats_at: 0,
                    frozen_until: 0,
                    arrives_at: 0,
                    steps_at: 0,
                });
                let at = sim.host.below(3_000);
                sim.step_later(at, sim.members.len() - 1);
            }
        }
        sim
    }

    /// Schedules the member's next step, which cancels the one scheduled before.
    fn step_later(&mut self, at: u64, member: usize) {
        self.members[member].steps_at = at;
        self.host.at(at, Event::Step(member));
    }

    /// Processes all events and coordinator deadlines up to time `until`.
    fn run_until(&mut self, until: u64, chaos: bool) {
        while let Some(next) = self.host.advance(until, &topics()) {
            let Next::Event(event) = next else {
                if matches!(next, Next::Timer) {
                    self.take_effects(None)
                } else {
                    self.release()
                }
                continue;
            };
            match event {
                Event::Step(member) => {
                    if self.members[member].steps_at == self.host.now {
                        self.step(member, chaos);
                    }
                }
                Event::TimesOut { member, request } => {
                    self.on_response(member, request, Response::ConnectionLost);
                }
                Event::Arrives { member, request, life, what } => {
                    if life == self.host.life {
                        self.serve(member, request, what);
                    }
                }
                Event::Returns { member, request, response } => {
                    self.on_response(member, request, response);
                }
                Event::Fault => self.fault(),
            }
        }
    }

    fn fault(&mut self) {
        let member = self.host.below(self.members.len() as u64) as usize;
        match self.host.below(10) {
            0 => self.crash(),
            1 => self.outcome.rewrites += u64::from(self.host.compact()),
            2 | 3 => {
                // The member crashes without leaving the group, and restarts later without its
                // member id.
                self.leave_a_zombie(member);
                let m = &mut self.members[member];
                m.phase = Phase::Away;
                m.waits_for = None;
                m.member_id.clear();
                m.assigned.clear();
                self.outcome.vanished += 1;
                let back = self.host.now + self.host.below(20_000);
                self.step_later(back, member);
            }
            4 | 5 => {
                let until = self.host.now + self.host.below(15_000);
                self.members[member].frozen_until = until;
            }
            6 => {
                // The member leaves with LeaveGroup.
                let m = &mut self.members[member];
                if m.phase == Phase::Owner && m.waits_for.is_none() {
                    let leaving = LeavingMember {
                        member_id: m.member_id.clone(),
                        group_instance_id: m.instance.clone(),
                        ..Default::default()
                    };
                    let request = LeaveGroupRequest {
                        group_id: group_name(m.group),
                        members: vec![leaving],
                        ..Default::default()
                    };
                    m.phase = Phase::Away;
                    m.member_id.clear();
                    m.assigned.clear();
                    self.send(member, Request::Leave(request), 5_000);
                    self.members[member].waits_for = None;
                    let back = self.host.now + self.host.below(20_000);
                    self.step_later(back, member);
                }
            }
            7 => {
                // An admin client outside the group resets an offset.
                let partition = OffsetCommitPartition {
                    partition_index: self.host.below(PARTITIONS as u64) as i32,
                    committed_offset: self.host.below(1000) as i64,
                    ..Default::default()
                };
                let request = OffsetCommitRequest {
                    group_id: group_name(self.members[member].group),
                    topics: vec![OffsetCommitTopic {
                        name: TOPIC.to_owned(),
                        topic_id: TopicId::ZERO,
                        partitions: vec![partition],
                    }],
                    ..Default::default()
                };
                let (number, life) = (self.host.number(), self.host.life);
                let what = Request::Commit(request);
                self.host
                    .at(self.host.now + 1, Event::Arrives { member, request: number, life, what });
            }
            _ => self.lose_connection(member),
        }
    }

    /// Delays offset commits of a member, so that they arrive when another member may own the
    /// partitions.
    fn leave_a_zombie(&mut self, member: usize) {
        let m = &self.members[member];
        if m.phase != Phase::Owner || m.assigned.is_empty() {
            return;
        }
        let commit = self.commit_of(member);
        for _ in 0..3 {
            let at = self.host.now + 1 + self.host.below(15_000);
            let (request, life) = (self.host.number(), self.host.life);
            let what = Request::Commit(commit.clone());
            self.host.at(at, Event::Arrives { member, request, life, what });
        }
    }

    fn commit_of(&self, member: usize) -> OffsetCommitRequest {
        let m = &self.members[member];
        let partitions = m.assigned.iter().map(|p| OffsetCommitPartition {
            partition_index: *p,
            committed_offset: m.positions[p],
            committed_metadata: None,
            ..Default::default()
        });
        OffsetCommitRequest {
            group_id: group_name(m.group),
            generation_id: m.generation,
            member_id: m.member_id.clone(),
            group_instance_id: m.instance.clone(),
            topics: vec![OffsetCommitTopic {
                name: TOPIC.to_owned(),
                topic_id: TopicId::ZERO,
                partitions: partitions.collect(),
            }],
            ..Default::default()
        }
    }

    /// Restarts the coordinator. Records that were not durable may be lost.
    fn crash(&mut self) {
        self.outcome.crashes += 1;
        self.host.crash(&topics());
        for member in 0..self.members.len() {
            self.lose_connection(member);
        }
    }

    fn lose_connection(&mut self, member: usize) {
        if let Some(request) = self.members[member].waits_for {
            self.outcome.lost_connections += 1;
            let response = Response::ConnectionLost;
            self.host.at(self.host.now + 1, Event::Returns { member, request, response });
        }
    }

    fn send(&mut self, member: usize, what: Request, timeout_ms: u64) {
        let request = self.host.number();
        if let Request::Fetch(partitions) = &what {
            let group = self.members[member].group;
            let floor = |p: &i32| self.acknowledged.get(&(group, *p)).map(|floor| (*p, *floor));
            self.floors.insert(request, partitions.iter().filter_map(floor).collect());
        }
        self.members[member].waits_for = Some(request);
        let at = (self.host.now + 1 + self.host.below(20)).max(self.members[member].arrives_at + 1);
        self.members[member].arrives_at = at;
        let life = self.host.life;
        self.host.at(at, Event::Arrives { member, request, life, what });
        self.host.at(self.host.now + timeout_ms, Event::TimesOut { member, request });
    }

    /// Performs a member's next action.
    fn step(&mut self, number: usize, chaos: bool) {
        let now = self.host.now;
        let commits = self.host.below(3) == 0;
        let moved = self.host.below(50) as i64;
        let m = &mut self.members[number];
        if m.waits_for.is_some() {
            return;
        }
        if m.frozen_until > now {
            let at = m.frozen_until;
            self.step_later(at, number);
            return;
        }
        match m.phase {
            Phase::Away | Phase::Out => {
                m.phase = Phase::Joining;
                let metadata = vec![number as u8];
                let request = JoinGroupRequest {
                    group_id: group_name(m.group),
                    session_timeout_ms: SESSION_MS,
                    rebalance_timeout_ms: REBALANCE_MS,
                    member_id: m.member_id.clone(),
                    group_instance_id: m.instance.clone(),
                    protocol_type: "consumer".to_owned(),
                    protocols: vec![JoinGroupProtocol { name: "range".to_owned(), metadata }],
                    ..Default::default()
                };
                self.send(number, Request::Join(request), 20_000);
            }
            Phase::Owner => {
                for position in m.positions.values_mut() {
                    *position += moved;
                }
                if commits && !m.assigned.is_empty() {
                    let request = self.commit_of(number);
                    self.send(number, Request::Commit(request), 5_000);
                } else if m.beats_at <= now {
                    m.beats_at = now + HEARTBEAT_MS;
                    let request = HeartbeatRequest {
                        group_id: group_name(m.group),
                        generation_id: m.generation,
                        member_id: m.member_id.clone(),
                        group_instance_id: m.instance.clone(),
                    };
                    self.send(number, Request::Heartbeat(request), 5_000);
                } else {
                    let pause = if chaos { 700 } else { 300 };
                    let at = now + 1 + self.host.below(pause);
                    self.step_later(at, number);
                }
            }
            // A member that waits for JoinGroup, SyncGroup or OffsetFetch does nothing.
            Phase::Joining | Phase::Syncing | Phase::Fetching => {}
        }
    }

    /// Has the coordinator handle a request.
    fn serve(&mut self, member: usize, request: u64, what: Request) {
        let now = self.host.time();
        let group = group_name(self.members[member].group);
        let response = match what {
            Request::Join(join) => {
                let client = Client { id: "c".to_owned(), host: "/h".to_owned() };
                self.host.coordinator.join(
                    now,
                    9,
                    &join,
                    &client,
                    &topics(),
                    ticket(member, request),
                );
                None
            }
            Request::Sync(sync) => {
                self.host.coordinator.sync(now, &sync, &topics(), ticket(member, request));
                None
            }
            Request::Heartbeat(beat) => {
                Some(Response::Heartbeat(self.host.coordinator.heartbeat(now, &beat)))
            }
            Request::Commit(commit) => {
                let shown = self.host.coordinator.describe(5, &group).group_state;
                let is_empty = ["Empty", "Dead"].contains(&&*shown);
                let response = self.host.coordinator.commit(now, 9, &commit, &topics());
                let error = ErrorCode::from_code(response.topics[0].partitions[0].error_code);
                self.outcome.replaced += u64::from(error == ErrorCode::FencedInstanceId);
                let requested = &commit.topics[0].partitions;
                let offsets = requested.iter().map(|p| (p.partition_index, p.committed_offset));
                if commit.generation_id >= 0 {
                    Some(Response::Commit(offsets.collect(), error))
                } else {
                    let went_through = error == ErrorCode::None;
                    assert_eq!(went_through, is_empty, "only an empty group's offsets are moved");
                    went_through.then(|| Response::Moved(offsets.collect()))
                }
            }
            Request::Fetch(partitions) => {
                let topics = [OffsetFetchTopic {
                    name: TOPIC.to_owned(),
                    topic_id: TopicId::ZERO,
                    partition_indexes: partitions,
                }];
                let found = self.host.coordinator.fetch(&group, Some(&topics), false);
                let offsets = found[0].partitions.iter();
                Some(Response::Fetch(
                    offsets
                        .map(|p| (p.partition_index, p.committed_offset.unwrap_or(-1)))
                        .collect(),
                ))
            }
            Request::Leave(leave) => {
                let _ = self.host.coordinator.leave(now, 4, &leave, &topics());
                Some(Response::Left)
            }
        };
        self.take_effects(response.map(|response| (member, request, response)));
    }

    /// Appends the coordinator's records to the log, and holds its responses until those are
    /// durable.
    fn take_effects(&mut self, direct: Option<(usize, u64, Response)>) {
        self.host.take_effects(Response::Answer, direct);
        self.release();
    }

    fn release(&mut self) {
        while let Some((member, request, response)) = self.host.release() {
            if let Response::Commit(offsets, ErrorCode::None) = &response {
                // The commit counts as acknowledged from here on, even if the response is lost.
                let group = self.members[member].group;
                for (partition, offset) in offsets {
                    let promised = self.acknowledged.entry((group, *partition)).or_insert(-1);
                    assert!(
                        *offset >= *promised,
                        "group {group} partition {partition}: a commit of {offset} went through \
                         after {promised}: its sender should have been fenced"
                    );
                    *promised = *offset;
                }
                self.outcome.commits += 1;
            }
            if let Response::Moved(offsets) = &response {
                let group = self.members[member].group;
                let moved = offsets.iter().map(|(partition, to)| ((group, *partition), *to));
                self.acknowledged.extend(moved);
                self.outcome.moved += 1;
            }
            let at = self.host.now + 1 + self.host.below(20);
            self.host.at(at, Event::Returns { member, request, response });
        }
    }

    fn on_response(&mut self, number: usize, request: u64, response: Response) {
        let floors = self.floors.remove(&request);
        if self.members[number].waits_for != Some(request) {
            return;
        }
        self.members[number].waits_for = None;
        let mut at = self.host.now + 1;
        match response {
            Response::ConnectionLost => {
                // The outcome of the request is unknown. A member with an assignment continues, and
                // any other joins again.
                let m = &mut self.members[number];
                if m.phase != Phase::Owner {
                    m.phase = Phase::Out;
                }
            }
            Response::Answer(DelayedResponse::Join(joined)) => {
                match ErrorCode::from_code(joined.error_code) {
                    ErrorCode::None => {
                        self.on_joined(number, joined);
                        return;
                    }
                    ErrorCode::MemberIdRequired => {
                        self.members[number].member_id = joined.member_id;
                        self.members[number].phase = Phase::Out;
                    }
                    error => self.on_error(number, error),
                }
            }
            Response::Answer(DelayedResponse::Sync(synced)) => {
                match ErrorCode::from_code(synced.error_code) {
                    ErrorCode::None => {
                        self.on_assigned(number, &synced.assignment);
                        return;
                    }
                    error => self.on_error(number, error),
                }
            }
            Response::Fetch(offsets) => {
                self.outcome.fetches += 1;
                for (partition, floor) in floors.unwrap_or_default() {
                    let found = offsets.iter().find(|(p, _)| *p == partition).map(|(_, o)| *o);
                    assert!(
                        found.is_some_and(|found| found >= floor),
                        "partition {partition}: {floor} was committed, {found:?} is fetched"
                    );
                }
                let m = &mut self.members[number];
                m.positions = offsets.into_iter().map(|(p, offset)| (p, offset.max(0))).collect();
                m.phase = Phase::Owner;
            }
            Response::Commit(_, error) | Response::Heartbeat(error) => match error {
                ErrorCode::None => at += self.host.below(400),
                error => self.on_error(number, error),
            },
            Response::Left | Response::Moved(_) => {}
        }
        self.step_later(at, number);
    }

    fn on_error(&mut self, number: usize, error: ErrorCode) {
        let m = &mut self.members[number];
        m.assigned.clear();
        m.phase = Phase::Out;
        match error {
            ErrorCode::RebalanceInProgress => {}
            ErrorCode::IllegalGeneration => self.outcome.fenced += 1,
            ErrorCode::UnknownMemberId => {
                m.member_id.clear();
                self.outcome.fenced += 1;
            }
            ErrorCode::FencedInstanceId => {
                // Another instance has this id. A real client would stop here; this one joins as a
                // new member.
                m.member_id.clear();
                self.outcome.replaced += 1;
            }
            other => panic!("member {number} got the unexpected error {}", other.name()),
        }
    }

    fn on_joined(&mut self, number: usize, joined: wire::messages::JoinGroupResponse) {
        let mut assignments = Vec::new();
        let leads = joined.leader == joined.member_id;
        if leads && !joined.skip_assignment {
            let mut ids: Vec<_> = joined.members.iter().map(|m| m.member_id.clone()).collect();
            assert!(
                ids.contains(&joined.member_id),
                "the leader's member list includes the leader"
            );
            ids.sort();
            for (seat, member_id) in ids.iter().enumerate() {
                let theirs = (0..PARTITIONS).filter(|p| *p as usize % ids.len() == seat);
                assignments.push(SyncGroupAssignment {
                    member_id: member_id.clone(),
                    assignment: theirs.map(|p| p as u8).collect(),
                });
            }
        }
        let m = &mut self.members[number];
        (m.member_id, m.generation, m.phase) =
            (joined.member_id, joined.generation_id, Phase::Syncing);
        let request = SyncGroupRequest {
            group_id: group_name(m.group),
            generation_id: m.generation,
            member_id: m.member_id.clone(),
            group_instance_id: m.instance.clone(),
            assignments,
            ..Default::default()
        };
        self.send(number, Request::Sync(request), 20_000);
    }

    fn on_assigned(&mut self, number: usize, assignment: &[u8]) {
        self.outcome.assignments += 1;
        let life = self.host.life;
        let m = &mut self.members[number];
        m.assigned = assignment.iter().map(|p| i32::from(*p)).collect();
        for partition in &m.assigned {
            // A crash may lose a generation that was not durable, so its number may be used again.
            let key = (m.group, m.generation, *partition, life);
            let seat = m.instance.clone().unwrap_or_else(|| m.member_id.clone());
            let owner = self.owners.entry(key).or_insert_with(|| seat.clone());
            assert_eq!(
                *owner, seat,
                "group {} generation {} partition {partition} has two owners",
                m.group, m.generation
            );
        }
        m.beats_at = self.host.now + HEARTBEAT_MS;
        if m.assigned.is_empty() {
            m.positions.clear();
            m.phase = Phase::Owner;
            let at = self.host.now + 1;
            self.step_later(at, number);
            return;
        }
        m.phase = Phase::Fetching;
        let partitions = m.assigned.clone();
        self.send(number, Request::Fetch(partitions), 5_000);
    }

    fn check_settled(&self) {
        for group in 0..self.groups {
            let shown = self.host.coordinator.describe(6, &group_name(group));
            let living: Vec<_> = self.members.iter().filter(|m| m.group == group).collect();
            assert!(
                living.iter().all(|m| m.phase == Phase::Owner),
                "group {group}: every member has an assignment"
            );
            assert_eq!(shown.group_state, GroupState::Stable.name(), "group {group}");
            assert_eq!(
                shown.members.len(),
                living.len(),
                "group {group}: there are no other members"
            );
            let mut covered: Vec<i32> = living.iter().flat_map(|m| m.assigned.clone()).collect();
            covered.sort_unstable();
            assert_eq!(covered, (0..PARTITIONS).collect::<Vec<_>>(), "group {group}");
            let generations: Vec<_> = living.iter().map(|m| m.generation).collect();
            assert!(generations.windows(2).all(|pair| pair[0] == pair[1]), "{generations:?}");
        }
    }
}
