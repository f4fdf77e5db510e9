//! The state of a streams group (KIP-1071): its topology, members, epochs, target assignment and
//! task ownership.

use super::assignor::{ReplicaConfig, Thread, assign};
use super::config::StreamsGroupConfig;
use super::flow::sources;
use super::member::{StreamsMember, StreamsMemberMetadata};
use super::records::{self, Key, Value};
use super::status::Status;
use super::tasks::{Role, TaskKey, Tasks};
use super::topology::{self, Plan};
use crate::classic::group::GROUP_BYTES_MAX;
use crate::consumer::admission::JOIN_EPOCH;
use crate::consumer::admission::change_instance;
use crate::consumer::group::ConsumerGroup;
use crate::consumer::member::CurrentAssignment;
use crate::log_record::LogRecord;
use crate::offsets::OffsetExpiry;
use crate::step::{Now, Topics};
use model::ErrorCode;
use std::collections::BTreeMap;
use wire::messages::{StreamsGroupStatus, Topology};

/// A streams group. A task is active on at most one member, and at most one member of a process has
/// it in any role.
#[derive(Debug, Default)]
pub(crate) struct StreamsGroup {
    /// The group epoch. It increases when the members, topology, topics or standby setting change,
    /// or when a caught-up task can move.
    pub(crate) epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub(crate) assignment_epoch: i32,
    /// A hash of the ids and partition counts of the topics that the topology requires, used to
    /// detect changes.
    pub(crate) topics_hash: i64,
    /// The topology epoch if all required topics exist with the right partition counts, and
    /// otherwise `None`.
    pub(crate) ready_epoch: Option<i32>,
    /// The assignment configs (`num.standby.replicas`) at the last heartbeat. A change bumps the
    /// group epoch.
    pub(crate) assignment_configs: BTreeMap<String, String>,
    topology: Option<Topology>,
    /// For each source topic, the ids of the subtopologies that read it.
    readers: BTreeMap<String, Vec<String>>,
    /// The topology resolved against the current topics. `None` means that it must be recomputed.
    pub(crate) plan: Option<Plan>,
    pub(crate) members: BTreeMap<String, StreamsMember>,
    /// Member ids by instance id.
    pub(crate) static_members: BTreeMap<String, String>,
    /// The target assignment by member id. A member with an empty target has no entry.
    target: BTreeMap<String, Tasks>,
    /// The members that own each task, with their roles, by subtopology and partition. It includes
    /// tasks pending revocation.
    holders: BTreeMap<String, BTreeMap<i32, Vec<(Role, String)>>>,
    /// The monotonic end of the initial rebalance delay. It is set when a member joins the empty
    /// group.
    pub(crate) waits_until: Option<u64>,
    /// The endpoint information epoch. It increases when the mapping from interactive query
    /// endpoints to partitions changes.
    pub(crate) endpoint_epoch: i32,
    /// The member that requested a shutdown of the application. It is cleared when the group
    /// becomes empty.
    pub(crate) shutdown_requested_by: Option<String>,
    /// When the last member left, in milliseconds since the Unix epoch. It is not persisted, so
    /// loading the group resets it.
    pub(crate) empty_since: i64,
}

impl StreamsGroup {
    /// Creates an empty group whose group epoch and assignment epoch are `epoch`.
    pub(crate) fn new(epoch: i32, unix_ms: i64) -> Self {
        Self { epoch, assignment_epoch: epoch, empty_since: unix_ms, ..Self::default() }
    }

    /// The name of the group's state, as Kafka reports it.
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

    /// The member's target assignment.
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

    /// Whether the member may take the task in this role. No other member of its process may have
    /// the task in any role, and an active task must not be active elsewhere.
    pub(crate) fn is_free(
        &self,
        member_id: &str,
        (role, subtopology): &TaskKey,
        index: i32,
    ) -> bool {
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

    /// Whether the group stays within `GROUP_BYTES_MAX` if this member has this metadata.
    pub(crate) fn has_capacity_for(
        &self,
        member_id: &str,
        metadata: &StreamsMemberMetadata,
    ) -> bool {
        let others = self.members.iter().filter(|(id, _)| *id != member_id);
        let taken: usize = others.map(|(_, member)| member.metadata.bytes()).sum();
        taken + metadata.bytes() <= GROUP_BYTES_MAX
    }

    /// Adds a member, or replaces its metadata.
    pub(crate) fn set_metadata(&mut self, member_id: &str, metadata: StreamsMemberMetadata) {
        let member = self.members.entry(member_id.to_owned()).or_default();
        let before = std::mem::replace(&mut member.metadata, metadata).instance_id;
        let now = member.metadata.instance_id.as_ref();
        change_instance(&mut self.static_members, member_id, before.as_ref(), now);
    }

    /// Adds the member's tasks to `holders` if `is_held` is true, and otherwise removes them.
    fn note_holdings(&mut self, member_id: &str, is_held: bool) {
        let Some(member) = self.members.get(member_id) else { return };
        for (role, subtopology, index) in member.holdings() {
            if !self.holders.contains_key(subtopology) {
                self.holders.insert(subtopology.to_owned(), BTreeMap::new());
            }
            let tasks = self.holders.get_mut(subtopology).expect("inserted above");
            let of_task = tasks.entry(index).or_default();
            of_task.retain(|(held, other)| *held != role || other != member_id);
            if is_held {
                of_task.push((role, member_id.to_owned()));
            } else if of_task.is_empty() {
                tasks.remove(&index);
            }
        }
    }

    /// Replaces the member's current assignment and updates task ownership.
    pub(crate) fn set_current(&mut self, member_id: &str, current: CurrentAssignment<TaskKey>) {
        self.note_holdings(member_id, false);
        self.members.get_mut(member_id).expect("the caller has checked that it exists").current =
            current;
        self.note_holdings(member_id, true);
    }

    /// Removes a member and releases its tasks.
    pub(crate) fn remove(&mut self, member_id: &str) -> Option<StreamsMember> {
        self.note_holdings(member_id, false);
        let member = self.members.remove(member_id)?;
        self.target.remove(member_id);
        let instance = member.metadata.instance_id.as_ref();
        change_instance(&mut self.static_members, member_id, instance, None);
        if self.members.is_empty() {
            (self.shutdown_requested_by, self.waits_until) = (None, None);
        }
        Some(member)
    }

    /// Applies a record from the log. Task ownership is rebuilt afterwards, in `on_loaded`.
    pub(crate) fn replay(&mut self, key: Key, value: Option<Value>) {
        match (key, value) {
            (
                _,
                Some(Value::Epoch { epoch, topics_hash, ready_epoch, assignment_configs: copies }),
            ) => {
                (self.epoch, self.topics_hash) = (epoch, topics_hash);
                (self.ready_epoch, self.assignment_configs) = (ready_epoch, copies);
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
            // These tombstones are written only when the whole group is deleted, which the caller
            // handles.
            (Key::Epoch | Key::AssignmentEpoch, None) => {}
            (_, Some(_)) => unreachable!("the value type matches the key type"),
        }
    }

    /// Completes loading: rebuilds task ownership, and starts the members' session and revocation
    /// timeouts.
    pub(crate) fn on_loaded(&mut self, now: Now, session_timeout_ms: u64) {
        self.holders.clear();
        for member_id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.note_holdings(&member_id, true);
        }
        for (id, member) in &mut self.members {
            // A member with warm-up tasks is known to report offsets. Without this flag, those
            // tasks would become active on it before they have caught up.
            let warms_up = |tasks: &Tasks| tasks.keys().any(|(role, _)| *role == Role::Warmup);
            member.progress.reports_offsets = self.target.get(id).is_some_and(warms_up);
            member.expires_at = now.ms + session_timeout_ms;
            member.reset_rebalance_deadline(now);
        }
        self.empty_since = now.unix_ms;
        // The endpoint epoch is not persisted. Derive it from the clock, so that it is unlikely to
        // equal an epoch that a member still has.
        self.endpoint_epoch = now.unix_ms as i32;
    }

    /// The hash of the current ids and partition counts of the topics that the topology requires.
    pub(crate) fn hash_now(&self, topics: &dyn Topics) -> i64 {
        let required = self.topology.as_ref().map(topology::required).unwrap_or_default();
        ConsumerGroup::hash_of(&required, topics)
    }

    /// The group's topology, if a member has supplied one.
    pub(crate) fn topology(&self) -> Option<&Topology> {
        self.topology.as_ref()
    }

    /// Replaces the topology, rebuilds `readers`, and invalidates the plan.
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

    /// Whether the topology reads the topic.
    pub(crate) fn is_subscribed(&self, topic: &str) -> bool {
        self.readers.contains_key(topic)
    }

    pub(crate) fn source_topics(&self) -> impl Iterator<Item = &String> {
        self.readers.keys()
    }

    /// Which committed offsets may expire, and from when their retention counts.
    pub(crate) fn unused_offsets(&self) -> OffsetExpiry {
        if self.members.is_empty() {
            return OffsetExpiry::Since(self.empty_since);
        }
        OffsetExpiry::ExceptTopics(self.readers.keys().cloned().collect())
    }

    /// Validates the member epoch of an offset request. Returns `Some(epoch)` if it is older than
    /// the member's current epoch; the caller must then reject it or check each partition
    /// (KIP-1251).
    pub(crate) fn check_epoch(
        &self,
        member_id: &str,
        epoch: i32,
    ) -> Result<Option<i32>, ErrorCode> {
        let member = self.members.get(member_id).ok_or(ErrorCode::UnknownMemberId)?;
        match member.current.epoch {
            JOIN_EPOCH => Err(ErrorCode::UnknownMemberId),
            current if epoch > current => Err(ErrorCode::StaleMemberEpoch),
            current => Ok((epoch < current).then_some(epoch)),
        }
    }

    /// Whether the member has owned an active task that reads this partition continuously since
    /// `epoch`.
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

    /// The status entries for this member's heartbeat response.
    pub(crate) fn statuses(
        &self,
        member: &StreamsMemberMetadata,
        is_waiting: bool,
    ) -> Vec<StreamsGroupStatus> {
        let mut statuses = Vec::new();
        let epoch = self.topology.as_ref().map_or(0, |topology| topology.epoch);
        if member.topology_epoch < epoch {
            let own = member.topology_epoch;
            let why = format!("The member's topology epoch {own} is behind the group's, {epoch}.");
            statuses.push(Status::StaleTopology.with_detail(why));
        }
        if is_waiting {
            statuses.push(
                Status::AssignmentDelayed
                    .with_detail("The coordinator is waiting for more members."),
            );
        }
        if let Some((status_code, why)) = self.plan.as_ref().and_then(|plan| plan.problem.clone()) {
            statuses.push(StreamsGroupStatus { status_code, status_detail: why });
        }
        if let Some(by) = &self.shutdown_requested_by {
            let why = format!("Member {by} requested a shutdown of the application.");
            statuses.push(Status::ShutdownApplication.with_detail(why));
        }
        statuses
    }

    /// Runs the assignor, and returns the new target of each member whose target would change.
    pub(crate) fn changed_targets(&self, config: &StreamsGroupConfig) -> Vec<(String, Tasks)> {
        let threads = self.members.iter().map(|(member_id, member)| Thread {
            process: &member.metadata.process_id,
            before: self.target_of(member_id),
            progress: &member.progress,
        });
        let threads: Vec<_> = threads.collect();
        let replicas = ReplicaConfig {
            standby: config.standby_replicas,
            warmup: config.warmup_replicas,
            lag: config.acceptable_recovery_lag,
        };
        let nothing = BTreeMap::new();
        let jobs = self.plan.as_ref().map_or(&nothing, |plan| &plan.jobs);
        let assigned = assign(&threads, jobs, replicas);
        let members = self.members.keys().zip(&threads).zip(assigned);
        let others = members.filter(|((_, thread), now)| thread.before != now);
        others.map(|((member_id, _), now)| (member_id.clone(), now)).collect()
    }

    /// The StreamsGroupMetadata record with the current group epoch.
    pub(crate) fn epoch_record(&self, id: &str) -> LogRecord {
        records::epoch(
            id,
            (self.epoch, self.topics_hash),
            self.ready_epoch,
            &self.assignment_configs,
        )
    }

    /// The records that restore the group's current state.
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

    /// The tombstones that delete the group's records, except its offsets.
    pub(crate) fn tombstones(&self, id: &str) -> Vec<LogRecord> {
        let members = self.members.keys().flat_map(|member| records::member_tombstones(id, member));
        let own = [Key::AssignmentEpoch, Key::Topology, Key::Epoch];
        members.chain(own.map(|key| records::tombstone(id, &key))).collect()
    }

    /// The earliest session or rebalance deadline of any member.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        let deadlines = self
            .members
            .values()
            .map(|m| m.expires_at.min(m.rebalance_deadline.unwrap_or(u64::MAX)));
        deadlines.min()
    }
}
