//! Simulates a group whose members use the consumer protocol, the classic protocol, or both.
//! Members join, leave, freeze, and restart with the other protocol. Responses are lost and the
//! topic grows. The coordinator crashes and loses records that were not durable, and its log is
//! compacted.
//!
//! It checks that a member starts to consume a partition only when no other member of the group
//! consumes it, and that no committed offset is lost or decreases. Once the faults end, the group
//! must become stable and consume every partition.

use crate::coordinator_host::{CoordinatorHost, Next, ticket};
use coordinator::{Client, ConsumerGroupConfig, DelayedResponse};
use model::{ErrorCode, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use wire::consumer_protocol::{assignment, partitions_of, subscription};
use wire::messages::*;

const GROUP: &str = "g";
const TOPIC: &str = "t";
const ID: TopicId = TopicId([7; 16]);
/// The initial number of partitions.
const PARTITIONS: i32 = 5;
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
    pub begun: u64,
    pub commits: u64,
    pub fenced: u64,
    pub crashes: u64,
    pub lost_responses: u64,
    pub rewrites: u64,
    pub replaced: u64,
    pub upgrades: u64,
    pub downgrades: u64,
    pub grown: u64,
}

impl Outcome {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        self.begun += other.begun;
        self.commits += other.commits;
        self.fenced += other.fenced;
        self.crashes += other.crashes;
        self.lost_responses += other.lost_responses;
        self.rewrites += other.rewrites;
        self.replaced += other.replaced;
        self.upgrades += other.upgrades;
        self.downgrades += other.downgrades;
        self.grown += other.grown;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    Classic,
    Consumer,
}

/// A model of a consumer client.
#[derive(Clone, Debug)]
struct Member {
    protocol: Protocol,
    instance: Option<String>,
    id: String,
    /// The member epoch (consumer protocol) or the group generation (classic protocol). 0 means
    /// that the member must join.
    epoch: i32,
    /// The partitions that the coordinator has assigned to this member.
    assigned: BTreeSet<i32>,
    /// The partitions that this member consumes, with its position in each.
    positions: BTreeMap<i32, i64>,
    /// The time at which the member's rebalance listener finishes revoking partitions.
    revokes_until: u64,
    /// Whether the member's next heartbeat must have all fields, as on joining or after a lost
    /// response.
    sends_full_heartbeat: bool,
    is_away: bool,
    /// In the classic protocol, `Some` between the JoinGroup and SyncGroup responses. For the group
    /// leader, it lists the ids of the members to which it must assign partitions.
    to_sync: Option<Vec<String>>,
    waits_for: Option<u64>,
    steps_at: u64,
    beats_at: u64,
    arrives_at: u64,
    frozen_until: u64,
}

#[derive(Clone, Debug)]
enum Request {
    ConsumerHeartbeat(ConsumerGroupHeartbeatRequest),
    Join(JoinGroupRequest),
    Sync(SyncGroupRequest),
    ClassicHeartbeat(HeartbeatRequest),
    Commit(OffsetCommitRequest),
    Fetch(Vec<i32>),
}

#[derive(Clone, Debug)]
enum Response {
    ConsumerHeartbeat(ConsumerGroupHeartbeatResponse),
    Answer(DelayedResponse),
    ClassicHeartbeat(ErrorCode),
    Commit(BTreeMap<i32, i64>, ErrorCode),
    Fetch(BTreeMap<i32, i64>),
    Lost,
}

enum Event {
    Step(usize),
    Arrives { member: usize, request: u64, life: u64, what: Request },
    Returns { member: usize, request: u64, response: Response },
    Fault,
}

struct Simulator {
    host: CoordinatorHost<Event, Response>,
    partitions: i32,
    members: Vec<Member>,
    /// The highest acknowledged offset commit of each partition.
    acknowledged: BTreeMap<i32, i64>,
    /// The lowest offsets that each OffsetFetch in flight may return.
    floors: BTreeMap<u64, BTreeMap<i32, i64>>,
    was_consumer_group: bool,
    outcome: Outcome,
}

/// Runs the consumer group simulation with one random seed, and returns its event counts.
///
/// # Panics
/// If a guarantee is violated.
#[must_use]
pub fn run(seed: u64) -> Outcome {
    let mut sim = Simulator::new(seed);
    while sim.host.now < CHAOS_MS {
        sim.host.at(sim.host.now, Event::Fault);
        let until = sim.host.now + 200 + sim.host.below(6_000);
        sim.run_until(until.min(CHAOS_MS));
    }
    for member in 0..sim.members.len() {
        sim.members[member].frozen_until = 0;
        sim.members[member].is_away = false;
        sim.step_later(sim.host.now + 1, member);
    }
    sim.run_until(CHAOS_MS + QUIET_MS);
    sim.check_settled();
    sim.outcome
}

impl Simulator {
    fn new(seed: u64) -> Self {
        let config = ConsumerGroupConfig {
            session_timeout_ms: SESSION_MS as u64,
            heartbeat_interval_ms: HEARTBEAT_MS as i32,
            ..Default::default()
        };
        let mut sim = Self {
            host: CoordinatorHost::new(seed, 0x2545_f491_4f6c_dd1d, config),
            partitions: PARTITIONS,
            members: Vec::new(),
            acknowledged: BTreeMap::new(),
            floors: BTreeMap::new(),
            was_consumer_group: false,
            outcome: Outcome::default(),
        };
        for number in 0..2 + sim.host.below(4) {
            let is_static = sim.host.below(3) == 0;
            // A third of the runs use only the consumer protocol.
            let protocol = match (seed % 3, sim.host.below(2)) {
                (0, _) | (_, 0) => Protocol::Consumer,
                _ => Protocol::Classic,
            };
            sim.members.push(Member {
                protocol,
                instance: is_static.then(|| format!("instance-{number}")),
                id: String::new(),
                epoch: 0,
                assigned: BTreeSet::new(),
                positions: BTreeMap::new(),
                revokes_until: 0,
                sends_full_heartbeat: false,
                is_away: false,
                to_sync: None,
                waits_for: None,
                steps_at: 0,
                beats_at: 0,
                arrives_at: 0,
                frozen_until: 0,
            });
            sim.restart_member(sim.members.len() - 1);
            let at = sim.host.below(3_000);
            sim.step_later(at, sim.members.len() - 1);
        }
        sim
    }

    fn step_later(&mut self, at: u64, member: usize) {
        self.members[member].steps_at = at;
        self.host.at(at, Event::Step(member));
    }

    fn topics(&self) -> BTreeMap<String, (TopicId, i32)> {
        BTreeMap::from([(TOPIC.to_owned(), (ID, self.partitions))])
    }

    fn run_until(&mut self, until: u64) {
        while let Some(next) = self.host.advance(until, &self.topics()) {
            let Next::Event(event) = next else {
                if matches!(next, Next::Timer) {
                    self.take_effects(None)
                } else {
                    self.release()
                }
                continue;
            };
            match event {
                Event::Step(member) if self.members[member].steps_at == self.host.now => {
                    self.step(member);
                }
                Event::Arrives { member, request, life, what } if life == self.host.life => {
                    self.serve(member, request, what);
                }
                Event::Returns { member, request, response } => {
                    self.on_response(member, request, response);
                }
                Event::Fault => self.fault(),
                Event::Step(_) | Event::Arrives { .. } => {}
            }
        }
    }

    fn fault(&mut self) {
        let member = self.host.below(self.members.len() as u64) as usize;
        match self.host.below(12) {
            0 => self.crash(),
            1 => self.outcome.rewrites += u64::from(self.host.compact()),
            2 | 3 => {
                // The member's process crashes. It restarts later, possibly with the other
                // protocol.
                self.leave_a_zombie(member);
                if self.host.below(3) == 0 {
                    let m = &mut self.members[member];
                    m.protocol = match m.protocol {
                        Protocol::Classic => Protocol::Consumer,
                        Protocol::Consumer => Protocol::Classic,
                    };
                }
                self.restart_member(member);
                self.come_back_later(member);
            }
            4 | 5 => {
                let until = self.host.now + self.host.below(15_000);
                self.members[member].frozen_until = until;
            }
            6 | 7 => self.leave(member),
            8 => {
                self.partitions += 1;
                self.outcome.grown += 1;
                let topics = self.topics();
                self.host.coordinator.on_topics(&topics);
                self.take_effects(None);
            }
            _ => self.lose_response(member),
        }
    }

    fn come_back_later(&mut self, member: usize) {
        self.members[member].is_away = true;
        let back = self.host.now + self.host.below(20_000);
        self.step_later(back, member);
    }

    /// Restarts a member's process, which keeps only its instance id.
    fn restart_member(&mut self, member: usize) {
        let number = self.host.number();
        let m = &mut self.members[member];
        m.id = match m.protocol {
            Protocol::Consumer => format!("m{member}-{number}"),
            Protocol::Classic => String::new(),
        };
        m.reset_membership();
        m.waits_for = None;
    }

    /// Shuts a member down. With the consumer protocol it sends a leave heartbeat, with epoch -2 if
    /// it is static.
    fn leave(&mut self, member: usize) {
        let m = self.members[member].clone();
        if m.epoch <= 0 || m.waits_for.is_some() || m.is_away {
            return;
        }
        if m.protocol == Protocol::Consumer {
            let member_epoch = if m.instance.is_some() { -2 } else { -1 };
            let request = ConsumerGroupHeartbeatRequest {
                group_id: GROUP.to_owned(),
                member_id: m.id.clone(),
                member_epoch,
                instance_id: m.instance.clone(),
                ..Default::default()
            };
            self.send(member, Request::ConsumerHeartbeat(request));
        }
        self.restart_member(member);
        self.come_back_later(member);
    }

    /// Delays an offset commit of a member, so that it arrives when another member may own the
    /// partitions.
    fn leave_a_zombie(&mut self, member: usize) {
        let late = self.host.below(15_000);
        let m = &self.members[member];
        if m.epoch <= 0 || m.positions.is_empty() {
            return;
        }
        let commit = commit_of(m);
        let at = m.arrives_at.max(self.host.now) + 1 + late;
        let (request, life) = (self.host.number(), self.host.life);
        let what = Request::Commit(commit);
        self.host.at(at, Event::Arrives { member, request, life, what });
    }

    /// Restarts the coordinator. Records that were not durable may be lost.
    fn crash(&mut self) {
        self.outcome.crashes += 1;
        self.host.crash(&self.topics());
        let topics = self.topics();
        self.host.coordinator.on_topics(&topics);
        self.take_effects(None);
        (0..self.members.len()).for_each(|member| self.lose_response(member));
    }

    fn lose_response(&mut self, member: usize) {
        if let Some(request) = self.members[member].waits_for {
            self.outcome.lost_responses += 1;
            self.host.at(
                self.host.now + 1,
                Event::Returns { member, request, response: Response::Lost },
            );
        }
    }

    fn send(&mut self, member: usize, what: Request) {
        let request = self.host.number();
        if let Request::Fetch(partitions) = &what {
            let floor = |p: &i32| self.acknowledged.get(p).map(|floor| (*p, *floor));
            self.floors.insert(request, partitions.iter().filter_map(floor).collect());
        }
        let is_join = matches!(what, Request::Join(_) | Request::Sync(_));
        let timeout_ms = if is_join { 20_000 } else { 5_000 };
        self.members[member].waits_for = Some(request);
        let at = (self.host.now + 1 + self.host.below(20)).max(self.members[member].arrives_at + 1);
        self.members[member].arrives_at = at;
        let life = self.host.life;
        self.host.at(at, Event::Arrives { member, request, life, what });
        let response = Response::Lost;
        self.host.at(self.host.now + timeout_ms, Event::Returns { member, request, response });
    }

    fn step(&mut self, number: usize) {
        let (now, moved) = (self.host.now, self.host.below(50) as i64);
        let commits = self.host.below(3) == 0;
        let m = &mut self.members[number];
        if m.waits_for.is_some() {
            return;
        }
        if m.frozen_until > now {
            let at = m.frozen_until;
            return self.step_later(at, number);
        }
        m.is_away = false;
        if m.epoch <= 0 || m.to_sync.is_some() {
            let request = m.join_request();
            return self.send(number, request);
        }
        m.positions.values_mut().for_each(|position| *position += moved);
        let is_leaving = m.positions.keys().any(|partition| !m.assigned.contains(partition));
        if is_leaving && m.revokes_until <= now {
            let assigned = &m.assigned;
            m.positions.retain(|partition, _| assigned.contains(partition));
            m.beats_at = now;
        }
        let new =
            m.assigned.iter().filter(|p| !m.positions.contains_key(p)).copied().collect::<Vec<_>>();
        if commits && !m.positions.is_empty() {
            let request = Request::Commit(commit_of(m));
            self.send(number, request);
        } else if m.beats_at <= now {
            m.beats_at = now + HEARTBEAT_MS;
            let request = m.heartbeat_request();
            self.send(number, request);
        } else if !is_leaving && !new.is_empty() {
            self.send(number, Request::Fetch(new));
        } else {
            let at = now + 1 + self.host.below(500);
            self.step_later(at, number);
        }
    }

    /// Has the coordinator handle a request.
    fn serve(&mut self, member: usize, request: u64, what: Request) {
        let (now, topics) = (self.host.time(), self.topics());
        let client = Client { id: "c".to_owned(), host: "/h".to_owned() };
        let ticket = ticket(member, request);
        let c = &mut self.host.coordinator;
        let response = match what {
            Request::ConsumerHeartbeat(beat) => Some(Response::ConsumerHeartbeat(
                c.consumer_heartbeat(now, 1, &beat, &client, &topics),
            )),
            Request::Join(join) => {
                c.join(now, 9, &join, &client, &topics, ticket);
                None
            }
            Request::Sync(sync) => {
                c.sync(now, &sync, &topics, ticket);
                None
            }
            Request::ClassicHeartbeat(beat) => {
                Some(Response::ClassicHeartbeat(c.heartbeat(now, &beat)))
            }
            Request::Commit(commit) => {
                let response = c.commit(now, 9, &commit, &topics);
                let told = &response.topics[0].partitions;
                let mut done = BTreeMap::new();
                for (requested, told) in commit.topics[0].partitions.iter().zip(told) {
                    if told.error_code == 0 {
                        done.insert(requested.partition_index, requested.committed_offset);
                    }
                }
                let errors = told.iter().map(|one| ErrorCode::from_code(one.error_code));
                let error = errors.max_by_key(|error| error.code()).unwrap_or(ErrorCode::None);
                Some(Response::Commit(done, error))
            }
            Request::Fetch(partitions) => {
                let requested = OffsetFetchTopic {
                    name: TOPIC.to_owned(),
                    topic_id: ID,
                    partition_indexes: partitions,
                };
                let found = c.fetch(GROUP, Some(&[requested]), false);
                let found = found[0].partitions.iter();
                let found = found.map(|p| (p.partition_index, p.committed_offset.unwrap_or(-1)));
                Some(Response::Fetch(found.collect()))
            }
        };
        self.take_effects(response.map(|response| (member, request, response)));
    }

    /// Appends the coordinator's records to the log, and holds its responses until those are
    /// durable.
    fn take_effects(&mut self, direct: Option<(usize, u64, Response)>) {
        let shown = self.host.coordinator.describe_consumer_group(GROUP, &self.topics());
        let is_consumer_group = shown.error_code == 0;
        if is_consumer_group != self.was_consumer_group {
            self.was_consumer_group = is_consumer_group;
            self.outcome.upgrades += u64::from(is_consumer_group);
            self.outcome.downgrades += u64::from(!is_consumer_group);
        }
        self.host.take_effects(Response::Answer, direct);
        self.release();
    }

    fn release(&mut self) {
        while let Some((member, request, response)) = self.host.release() {
            if let Response::Commit(offsets, _) = &response {
                for (partition, offset) in offsets {
                    let promised = self.acknowledged.entry(*partition).or_insert(-1);
                    assert!(
                        *offset >= *promised,
                        "partition {partition}: a commit of {offset} went through after {promised}: its sender \
                         should have been fenced"
                    );
                    *promised = *offset;
                }
                self.outcome.commits += 1;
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
        let (now, takes_ms) = (self.host.now, self.host.below(3_000));
        let m = &mut self.members[number];
        match response {
            Response::Lost => {
                m.sends_full_heartbeat = true;
                m.beats_at = now;
                if m.protocol == Protocol::Classic && m.to_sync.take().is_some() {
                    m.epoch = 0;
                }
            }
            Response::ConsumerHeartbeat(beat) if beat.error_code == 0 => {
                m.epoch = beat.member_epoch;
                m.sends_full_heartbeat = false;
                if let Some(reported) = beat.assignment {
                    let reported = reported.topic_partitions.iter().flat_map(|one| &one.partitions);
                    m.assigned = reported.copied().collect();
                    m.revokes_until = now + takes_ms;
                }
            }
            Response::ConsumerHeartbeat(beat) => {
                self.on_error(number, ErrorCode::from_code(beat.error_code))
            }
            Response::Answer(DelayedResponse::Join(joined)) => {
                match ErrorCode::from_code(joined.error_code) {
                    ErrorCode::None => {
                        let leads = joined.leader == joined.member_id && !joined.skip_assignment;
                        let others = joined.members.into_iter().map(|m| m.member_id);
                        m.to_sync = Some(if leads { others.collect() } else { Vec::new() });
                        (m.id, m.epoch) = (joined.member_id, joined.generation_id);
                    }
                    ErrorCode::MemberIdRequired => m.id = joined.member_id,
                    error => self.on_error(number, error),
                }
            }
            Response::Answer(DelayedResponse::Sync(synced)) => {
                m.to_sync = None;
                match ErrorCode::from_code(synced.error_code) {
                    ErrorCode::None => {
                        let reported = partitions_of(&synced.assignment).expect("well formed");
                        m.assigned = reported.into_values().flatten().collect();
                        m.beats_at = now + HEARTBEAT_MS;
                    }
                    error => self.on_error(number, error),
                }
            }
            Response::Fetch(offsets) => {
                for (partition, floor) in floors.unwrap_or_default() {
                    let found = offsets[&partition];
                    assert!(found >= floor, "{TOPIC}-{partition}: {floor} committed, {found} read");
                }
                self.start_consuming(number, &offsets);
            }
            Response::ClassicHeartbeat(ErrorCode::None) | Response::Commit(_, ErrorCode::None) => {}
            // The commit had a stale epoch. The next heartbeat returns the new one.
            Response::Commit(_, ErrorCode::StaleMemberEpoch) => m.beats_at = now,
            Response::ClassicHeartbeat(error) | Response::Commit(_, error) => {
                self.on_error(number, error);
            }
        }
        let at = now + 1 + self.host.below(300);
        self.step_later(at, number);
    }

    /// Lets a member start consuming partitions, and checks that no other member of the group
    /// consumes them.
    fn start_consuming(&mut self, number: usize, offsets: &BTreeMap<i32, i64>) {
        let shown = self.host.coordinator.describe_consumer_group(GROUP, &self.topics());
        // A crash can keep the first records of an expired member's removal and lose the rest. Such a
        // member has no epoch, and is fenced by its next request.
        let members = shown.members.into_iter().filter(|member| member.member_epoch > 0);
        let mut in_group: BTreeSet<String> = members.map(|member| member.member_id).collect();
        let shown = self.host.coordinator.describe(6, GROUP);
        in_group.extend(shown.members.into_iter().map(|member| member.member_id));
        for (partition, offset) in offsets {
            if !self.members[number].assigned.contains(partition) {
                continue;
            }
            for (other, m) in self.members.iter().enumerate() {
                let reads = other != number && !m.is_away && m.positions.contains_key(partition);
                assert!(
                    !(reads && in_group.contains(&m.id)),
                    "partition {partition} is read by {} and {}, at {} ms",
                    m.id,
                    self.members[number].id,
                    self.host.now
                );
            }
            self.members[number].positions.insert(*partition, (*offset).max(0));
            self.outcome.begun += 1;
        }
    }

    fn on_error(&mut self, number: usize, error: ErrorCode) {
        let m = &mut self.members[number];
        m.reset_membership();
        match error {
            ErrorCode::RebalanceInProgress => return,
            // The group is changing its protocol, or the member's previous instance has not left
            // yet.
            ErrorCode::GroupIdNotFound | ErrorCode::UnreleasedInstanceId => {}
            ErrorCode::IllegalGeneration | ErrorCode::FencedMemberEpoch => {}
            ErrorCode::UnknownMemberId if m.protocol == Protocol::Classic => m.id.clear(),
            ErrorCode::UnknownMemberId => {}
            ErrorCode::FencedInstanceId => {
                self.outcome.replaced += 1;
                self.restart_member(number);
            }
            other => panic!("member {number} got the unexpected error {}", other.name()),
        }
        self.outcome.fenced += 1;
    }

    fn check_settled(&self) {
        let old = self.host.coordinator.describe(6, GROUP);
        let new = self.host.coordinator.describe_consumer_group(GROUP, &self.topics());
        let state = if new.error_code == 0 { new.group_state } else { old.group_state };
        assert_eq!(state, "Stable", "{:#?}", self.members);
        let mut read: Vec<i32> =
            self.members.iter().flat_map(|m| m.positions.keys().copied()).collect();
        read.sort_unstable();
        let wanted = if new.error_code == 0 { self.partitions } else { PARTITIONS };
        // The simulated classic leader does not assign added partitions.
        read.retain(|partition| new.error_code == 0 || *partition < PARTITIONS);
        assert_eq!(read, (0..wanted).collect::<Vec<_>>(), "{:#?}", self.members);
        let all_consumer = self.members.iter().all(|m| m.protocol == Protocol::Consumer);
        if all_consumer {
            let loads = self.members.iter().map(|m| m.positions.len());
            let (most, least) = (loads.clone().max(), loads.min());
            assert!(
                most <= least.map(|least| least + 1),
                "unbalanced assignment: {:#?}",
                self.members
            );
        }
    }
}

impl Member {
    fn reset_membership(&mut self) {
        self.epoch = 0;
        self.assigned.clear();
        self.positions.clear();
        self.to_sync = None;
        self.sends_full_heartbeat = false;
    }

    fn join_request(&mut self) -> Request {
        if self.protocol == Protocol::Consumer {
            self.sends_full_heartbeat = true;
            return self.heartbeat_request();
        }
        if let Some(members) = &self.to_sync {
            let one = |(seat, id): (usize, &String)| {
                let theirs =
                    (0..PARTITIONS).filter(|p| *p as usize % members.len() == seat).collect();
                SyncGroupAssignment {
                    member_id: id.clone(),
                    assignment: assignment(&BTreeMap::from([(TOPIC.to_owned(), theirs)])),
                }
            };
            return Request::Sync(SyncGroupRequest {
                group_id: GROUP.to_owned(),
                generation_id: self.epoch,
                member_id: self.id.clone(),
                group_instance_id: self.instance.clone(),
                assignments: members.iter().enumerate().map(one).collect(),
                ..Default::default()
            });
        }
        let metadata = subscription(&[TOPIC]);
        Request::Join(JoinGroupRequest {
            group_id: GROUP.to_owned(),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: REBALANCE_MS,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: "consumer".to_owned(),
            protocols: vec![JoinGroupProtocol { name: "range".to_owned(), metadata }],
            ..Default::default()
        })
    }

    fn heartbeat_request(&self) -> Request {
        if self.protocol == Protocol::Classic {
            return Request::ClassicHeartbeat(HeartbeatRequest {
                group_id: GROUP.to_owned(),
                generation_id: self.epoch,
                member_id: self.id.clone(),
                group_instance_id: self.instance.clone(),
            });
        }
        let partitions: Vec<i32> = self.positions.keys().copied().collect();
        let owned = TopicIdPartitions { topic_id: ID, partitions };
        let owned = if self.positions.is_empty() { Vec::new() } else { vec![owned] };
        Request::ConsumerHeartbeat(ConsumerGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            instance_id: self.instance.clone(),
            rebalance_timeout_ms: self.sends_full_heartbeat.then_some(REBALANCE_MS),
            subscribed_topic_names: self.sends_full_heartbeat.then(|| vec![TOPIC.to_owned()]),
            topic_partitions: Some(owned),
            ..Default::default()
        })
    }
}

fn commit_of(member: &Member) -> OffsetCommitRequest {
    let partitions = member.positions.iter().map(|(partition, position)| OffsetCommitPartition {
        partition_index: *partition,
        committed_offset: *position,
        ..Default::default()
    });
    OffsetCommitRequest {
        group_id: GROUP.to_owned(),
        generation_id: member.epoch,
        member_id: member.id.clone(),
        group_instance_id: member.instance.clone(),
        topics: vec![OffsetCommitTopic {
            name: TOPIC.to_owned(),
            topic_id: ID,
            partitions: partitions.collect(),
        }],
        ..Default::default()
    }
}
