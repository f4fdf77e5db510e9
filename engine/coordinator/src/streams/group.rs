//! A streams group: the application, its members, its epochs, who has which task.

use super::assignor::{Copies, Thread, assign};
use super::config::StreamsGroupConfig;
use super::flow::sources;
use super::member::{StreamsMember, StreamsMemberMetadata};
use super::records::{self, Key, Value};
use super::status::Status;
use super::tasks::{Role, Tasks, Work};
use super::topology::{self, Plan};
use crate::classic::group::GROUP_BYTES_MAX;
use crate::consumer::admission::change_instance;
use crate::consumer::group::ConsumerGroup;
use crate::consumer::member::CurrentAssignment;
use crate::log_record::LogRecord;
use crate::offsets::Unused;
use crate::step::{Now, Topics};
use model::ErrorCode;
use std::collections::BTreeMap;
use wire::messages::{StreamsGroupStatus, Topology};

/// A group.
#[derive(Debug, Default)]
pub(crate) struct StreamsGroup {
    /// Raised with every change of members, application or topics.
    pub(crate) epoch: i32,
    /// The epoch that the target assignment was made for.
    pub(crate) assignment_epoch: i32,
    /// Stands for the topics that the application needs, and how many partitions they have.
    pub(crate) topics_hash: i64,
    /// The application's epoch once all its topics are there.
    pub(crate) ready_epoch: Option<i32>,
    /// What was set for copies when tasks were assigned last.
    pub(crate) copies: BTreeMap<String, String>,
    topology: Option<Topology>,
    /// The subtopologies that read a topic.
    readers: BTreeMap<String, Vec<String>>,
    /// What it needs now; none: it is to be looked at.
    pub(crate) plan: Option<Plan>,
    pub(crate) members: BTreeMap<String, StreamsMember>,
    /// Member ids by instance id.
    pub(crate) static_members: BTreeMap<String, String>,
    /// What each member is to have.
    target: BTreeMap<String, Tasks>,
    /// Who has a task, or may still use it, by subtopology and partition.
    holders: BTreeMap<String, BTreeMap<i32, Vec<(Role, String)>>>,
    /// Until when more members are waited for.
    pub(crate) waits_until: Option<u64>,
    /// Raised with every change of where state can be asked for.
    pub(crate) endpoint_epoch: i32,
    /// Who asked that all of the application stops.
    pub(crate) stopped_by: Option<String>,
    /// Since when nobody is in it, as far as is known (milliseconds since the Unix epoch).
    pub(crate) empty_since: i64,
}

impl StreamsGroup {
    /// A group without members, all of it at this epoch.
    pub(crate) fn new(epoch: i32, unix_ms: i64) -> Self {
        Self { epoch, assignment_epoch: epoch, empty_since: unix_ms, ..Self::default() }
    }

    /// How far it is, in Kafka's words.
    pub(crate) fn state(&self) -> &'static str {
        let epoch = self.topology.as_ref().map(|topology| topology.epoch);
        if self.members.is_empty() {
            "Empty"
        } else if epoch.is_none() || self.ready_epoch != epoch {
            "NotReady"
        } else if self.epoch > self.assignment_epoch {
            "Assigning"
        } else if self.members.values().all(|m| m.current.is_at(self.assignment_epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// What a member is to have.
    pub(crate) fn target_of(&self, member_id: &str) -> &Tasks {
        static NONE: Tasks = Tasks::new();
        self.target.get(member_id).unwrap_or(&NONE)
    }

    pub(crate) fn set_target(&mut self, member_id: &str, target: Tasks) {
        if target.is_empty() {
            self.target.remove(member_id);
        } else {
            self.target.insert(member_id.to_owned(), target);
        }
    }

    /// Whether a member may take a task: nobody else has it active, and no other thread of its process has it at all.
    pub(crate) fn is_free(&self, member_id: &str, (role, subtopology): &Work, index: i32) -> bool {
        let holders = self.holders.get(subtopology).and_then(|tasks| tasks.get(&index));
        let process = |member_id: &str| self.members.get(member_id).map(|m| &m.metadata.process_id);
        let own = process(member_id);
        holders.into_iter().flatten().filter(|(_, other)| other != member_id).all(
            |(held, other)| {
                let are_both_active = *role == Role::Active && *held == Role::Active;
                !are_both_active && process(other) != own
            },
        )
    }

    /// Whether a member that says this of itself fits in beside the others.
    pub(crate) fn has_place_for(&self, member_id: &str, metadata: &StreamsMemberMetadata) -> bool {
        let others = self.members.iter().filter(|(id, _)| *id != member_id);
        let taken: usize = others.map(|(_, member)| member.metadata.bytes()).sum();
        taken + metadata.bytes() <= GROUP_BYTES_MAX
    }

    /// Puts a member in, or what it says of itself anew.
    pub(crate) fn set_metadata(&mut self, member_id: &str, metadata: StreamsMemberMetadata) {
        let member = self.members.entry(member_id.to_owned()).or_default();
        let before = std::mem::replace(&mut member.metadata, metadata).instance_id;
        let now = member.metadata.instance_id.as_ref();
        change_instance(&mut self.static_members, member_id, before.as_ref(), now);
    }

    /// Notes who has what (`is_held`), or had it.
    fn note_holdings(&mut self, member_id: &str, is_held: bool) {
        let Some(member) = self.members.get(member_id) else { return };
        for (role, subtopology, index) in member.holdings() {
            if !self.holders.contains_key(subtopology) {
                self.holders.insert(subtopology.to_owned(), BTreeMap::new());
            }
            let tasks = self.holders.get_mut(subtopology).expect("put in above");
            let of_task = tasks.entry(index).or_default();
            of_task.retain(|(held, other)| *held != role || other != member_id);
            if is_held {
                of_task.push((role, member_id.to_owned()));
            } else if of_task.is_empty() {
                tasks.remove(&index);
            }
        }
    }

    /// A member has taken a step.
    pub(crate) fn set_current(&mut self, member_id: &str, current: CurrentAssignment<Work>) {
        self.note_holdings(member_id, false);
        self.members.get_mut(member_id).expect("asked for by who has it").current = current;
        self.note_holdings(member_id, true);
    }

    /// Takes a member out; what it had is free.
    pub(crate) fn remove(&mut self, member_id: &str) -> Option<StreamsMember> {
        self.note_holdings(member_id, false);
        let member = self.members.remove(member_id)?;
        self.target.remove(member_id);
        let instance = member.metadata.instance_id.as_ref();
        change_instance(&mut self.static_members, member_id, instance, None);
        if self.members.is_empty() {
            (self.stopped_by, self.waits_until) = (None, None);
        }
        Some(member)
    }

    /// Takes in a record; who has what is known when all are read.
    pub(crate) fn replay(&mut self, key: Key, value: Option<Value>) {
        match (key, value) {
            (_, Some(Value::Epoch { epoch, topics_hash, ready_epoch, copies })) => {
                (self.epoch, self.topics_hash) = (epoch, topics_hash);
                (self.ready_epoch, self.copies) = (ready_epoch, copies);
            }
            (_, Some(Value::AssignmentEpoch(epoch))) => self.assignment_epoch = epoch,
            (_, Some(Value::Topology(topology))) => self.set_topology(Some(topology)),
            (Key::Topology, None) => self.set_topology(None),
            (Key::Member(id), Some(Value::Member(metadata))) => self.set_metadata(&id, metadata),
            (Key::Member(id), None) => drop(self.remove(&id)),
            (Key::Target(id), Some(Value::Target(target))) => self.set_target(&id, target),
            (Key::Target(id), None) => self.set_target(&id, Tasks::new()),
            (Key::Current(id), Some(Value::Current(current))) => {
                self.members.entry(id).or_default().current = current;
            }
            (Key::Current(id), None) => {
                if let Some(member) = self.members.get_mut(&id) {
                    member.current = CurrentAssignment::default();
                }
            }
            // Their ends come with the group's.
            (Key::Epoch | Key::AssignmentEpoch, None) => {}
            (_, Some(_)) => unreachable!("a value is read as its key says"),
        }
    }

    /// The log has been read: who has what is known, sessions begin.
    pub(crate) fn on_loaded(&mut self, now: Now, session_timeout_ms: u64) {
        self.holders.clear();
        for member_id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.note_holdings(&member_id, true);
        }
        for (id, member) in &mut self.members {
            // Else the tasks that wait for its copies would come to it cold.
            let warms_up = |tasks: &Tasks| tasks.keys().any(|(role, _)| *role == Role::Warmup);
            member.progress.is_told = self.target.get(id).is_some_and(warms_up);
            member.expires_at = now.ms + session_timeout_ms;
            member.await_step(now);
        }
        self.empty_since = now.unix_ms;
        // What members were told before may be of any epoch up to now.
        self.endpoint_epoch = now.unix_ms as i32;
    }

    /// What stands for the topics that the application needs, as they are now.
    pub(crate) fn hash_now(&self, topics: &dyn Topics) -> i64 {
        let required = self.topology.as_ref().map(topology::required).unwrap_or_default();
        ConsumerGroup::hash_of(&required, topics)
    }

    /// The application.
    pub(crate) fn topology(&self) -> Option<&Topology> {
        self.topology.as_ref()
    }

    /// This is the application now.
    pub(crate) fn set_topology(&mut self, topology: Option<Topology>) {
        self.readers.clear();
        for part in topology.iter().flat_map(|topology| &topology.subtopologies) {
            for topic in sources(part) {
                let readers = self.readers.entry(topic.to_owned()).or_default();
                readers.push(part.subtopology_id.clone());
            }
        }
        (self.topology, self.plan) = (topology, None);
    }

    /// Whether it reads a topic.
    pub(crate) fn is_subscribed(&self, topic: &str) -> bool {
        self.readers.contains_key(topic)
    }

    /// Which of its offsets nobody uses.
    pub(crate) fn unused_offsets(&self) -> Unused {
        if self.members.is_empty() {
            return Unused::Since(self.empty_since);
        }
        Unused::Beside(self.readers.keys().cloned().collect())
    }

    /// Whether a member may speak for this epoch. Returns it if the member is in a later one by now.
    pub(crate) fn check_epoch(
        &self,
        member_id: &str,
        epoch: i32,
    ) -> Result<Option<i32>, ErrorCode> {
        let member = self.members.get(member_id).ok_or(ErrorCode::UnknownMemberId)?;
        match member.current.epoch {
            current if epoch > current => Err(ErrorCode::StaleMemberEpoch),
            current => Ok((epoch < current).then_some(epoch)),
        }
    }

    /// Whether a member has had the task that reads this partition since an epoch.
    pub(crate) fn held_since(
        &self,
        member_id: &str,
        epoch: i32,
        topic: &str,
        partition: i32,
    ) -> bool {
        let readers = self.readers.get(topic).into_iter().flatten();
        let mut keys = readers.map(|subtopology| (Role::Active, subtopology.clone()));
        let Some(member) = self.members.get(member_id) else { return false };
        keys.any(|key| member.current.may_commit(epoch, Some(&key), partition))
    }

    /// What is to be told of the group as a whole.
    pub(crate) fn statuses(
        &self,
        member: &StreamsMemberMetadata,
        is_waiting: bool,
    ) -> Vec<StreamsGroupStatus> {
        let mut told = Vec::new();
        let epoch = self.topology.as_ref().map_or(0, |topology| topology.epoch);
        if member.topology_epoch < epoch {
            let own = member.topology_epoch;
            let why = format!("The member's topology epoch {own} is behind the group's, {epoch}.");
            told.push(Status::StaleTopology.told(why));
        }
        if is_waiting {
            told.push(
                Status::AssignmentDelayed.told("The coordinator is waiting for more members."),
            );
        }
        if let Some((status_code, why)) = self.plan.as_ref().and_then(|plan| plan.problem.clone()) {
            told.push(StreamsGroupStatus { status_code, status_detail: why });
        }
        if let Some(by) = &self.stopped_by {
            let why = format!("Member {by} requested a shutdown of the application.");
            told.push(Status::ShutdownApplication.told(why));
        }
        told
    }

    /// The targets for the group as it is now, by member; only those that are not what they were.
    pub(crate) fn other_targets(&self, config: &StreamsGroupConfig) -> Vec<(String, Tasks)> {
        let threads = self.members.iter().map(|(member_id, member)| Thread {
            process: &member.metadata.process_id,
            before: self.target_of(member_id),
            progress: &member.progress,
        });
        let threads: Vec<_> = threads.collect();
        let copies = Copies {
            standby: config.standby_replicas,
            warmup: config.warmup_replicas,
            lag: config.acceptable_recovery_lag,
        };
        let nothing = BTreeMap::new();
        let jobs = self.plan.as_ref().map_or(&nothing, |plan| &plan.jobs);
        let assigned = assign(&threads, jobs, copies);
        let members = self.members.keys().zip(&threads).zip(assigned);
        let others = members.filter(|((_, thread), now)| thread.before != now);
        others.map(|((member_id, _), now)| (member_id.clone(), now)).collect()
    }

    /// What the log is to say of the group's epoch.
    pub(crate) fn epoch_record(&self, id: &str) -> LogRecord {
        records::epoch(id, (self.epoch, self.topics_hash), self.ready_epoch, &self.copies)
    }

    /// What the log must say to bring it back.
    pub(crate) fn records(&self, id: &str) -> Vec<LogRecord> {
        let members = || self.members.iter();
        let metadata = members().map(|(member, m)| records::member(id, member, &m.metadata));
        let topology = self.topology.iter().map(|topology| records::topology(id, topology));
        let targets =
            members().map(|(member, _)| records::target(id, member, self.target_of(member)));
        let current = members().map(|(member, m)| records::current(id, member, &m.current));
        metadata
            .chain([self.epoch_record(id)])
            .chain(topology)
            .chain(targets)
            .chain([records::assignment_epoch(id, self.assignment_epoch)])
            .chain(current)
            .collect()
    }

    /// What ends its records.
    pub(crate) fn tombstones(&self, id: &str) -> Vec<LogRecord> {
        let members = self.members.keys().flat_map(|member| records::ends_of_member(id, member));
        let own = [Key::AssignmentEpoch, Key::Topology, Key::Epoch];
        members.chain(own.map(|key| records::end(id, &key))).collect()
    }

    /// When something is due next.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        let deadlines =
            self.members.values().map(|m| m.expires_at.min(m.step_by.unwrap_or(u64::MAX)));
        deadlines.min()
    }
}
