//! The StreamsGroupHeartbeat handler: stream threads join, report their tasks, reconcile with the
//! target assignment, and leave (KIP-1071).

use super::config::StreamsGroupConfig;
use super::flow::sources;
use super::group::StreamsGroup;
use super::member::{StreamsMember, StreamsMemberMetadata};
use super::records;
use super::tasks::{HeldTasks, Role, Tasks, read, to_wire};
use super::topology::{self, plan};
use crate::LogRecord;
use crate::consumer::admission::{
    Admission, JOIN_EPOCH, KnownMember, LEAVE_EPOCH, STATIC_LEAVE_EPOCH, Sender, admit,
    check_leaving,
};
use crate::consumer::member::{CurrentAssignment, Goal};
use crate::consumer::partitions::same_partitions;
use crate::consumer::refused::{Refused, refuse};
use crate::group::{Group, Kind};
use crate::group_coordinator::GroupCoordinator;
use crate::rebalance_event::{self as reasons, Cause, RebalanceEvent};
use crate::step::{Client, Now, Topics};
use model::{ErrorCode, GroupId};
use std::collections::BTreeMap;
use wire::messages::{
    EndpointToPartitions, InternalTopic, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse, TopicNamePartitions, Topology, UserEndpoint,
};

/// Validates the parts of a request that do not depend on the group's state.
fn check(request: &StreamsGroupHeartbeatRequest) -> Result<(), Refused> {
    let invalid = |why: &str| refuse(ErrorCode::InvalidRequest, why);
    let is_blank = |text: &Option<String>| text.as_ref().is_some_and(|text| text.trim().is_empty());
    if request.member_id.trim().is_empty() {
        return invalid("the member id is empty; the client must generate one at startup");
    }
    if request.group_id.trim().is_empty() {
        return invalid("the group id is empty");
    }
    if is_blank(&request.instance_id) || is_blank(&request.rack_id) {
        return invalid("the instance id or the rack id is empty; omit it or set a value");
    }
    if request.member_epoch < STATIC_LEAVE_EPOCH {
        return invalid("the member epoch is below -2");
    }
    if request.member_epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none() {
        return invalid("a temporary leave (epoch -2) requires the instance id of a static member");
    }
    let by_role = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    let named = by_role.iter().filter(|tasks| tasks.is_some()).count();
    if named % by_role.len() != 0 {
        return invalid("active, standby and warm-up tasks must be sent together");
    }
    if request.member_epoch != JOIN_EPOCH {
        return match request.topology {
            Some(_) => invalid("only a joining member may send the topology"),
            None => Ok(()),
        };
    }
    if request.rebalance_timeout_ms.is_none() {
        return invalid("a joining member must set its rebalance timeout");
    }
    if by_role.into_iter().flatten().any(|tasks| !tasks.is_empty()) {
        return invalid("a joining member must not own tasks");
    }
    match &request.topology {
        Some(topology) => topology::check(topology),
        None => invalid("a joining member must send the topology"),
    }
}

fn owned(request: &StreamsGroupHeartbeatRequest) -> Option<Tasks> {
    let by_role = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    read(by_role.map(|tasks| tasks.as_deref()))
}

impl StreamsMemberMetadata {
    /// This metadata, updated with the fields that the request sets.
    fn updated(&self, request: &StreamsGroupHeartbeatRequest, client: &Client) -> Self {
        let tags = request.client_tags.as_ref();
        let tags = tags.map(|tags| tags.iter().map(|t| (t.key.clone(), t.value.clone())).collect());
        let epoch = request.topology.as_ref().map(|topology| topology.epoch);
        Self {
            instance_id: request.instance_id.clone().or_else(|| self.instance_id.clone()),
            rack_id: request.rack_id.clone().or_else(|| self.rack_id.clone()),
            client_id: client.id.clone(),
            client_host: client.host.clone(),
            rebalance_timeout_ms: request.rebalance_timeout_ms.unwrap_or(self.rebalance_timeout_ms),
            topology_epoch: epoch.unwrap_or(self.topology_epoch),
            process_id: request.process_id.as_ref().unwrap_or(&self.process_id).clone(),
            user_endpoint: request.user_endpoint.clone().or_else(|| self.user_endpoint.clone()),
            client_tags: tags.unwrap_or_else(|| self.client_tags.clone()),
        }
    }
}

impl StreamsGroup {
    /// Validates the request's member id, instance id and member epoch.
    fn admit(
        &self,
        request: &StreamsGroupHeartbeatRequest,
        size_max: usize,
    ) -> Result<Admission, Refused> {
        let (epoch, instance_id) = (request.member_epoch, request.instance_id.as_deref());
        let holder = instance_id.and_then(|instance| self.static_members.get(instance));
        let member_id = request.member_id.clone();
        let sender = Sender { group_id: &request.group_id, member_id, epoch, instance_id };
        let known = |member_id: &str| {
            let current = &self.members.get(member_id)?.current;
            let is_accepted = current.accepts(epoch, owned(request).as_ref());
            Some(KnownMember { epoch: current.epoch, is_classic: false, is_accepted })
        };
        admit(sender, holder, &known, (self.members.len(), size_max))
    }

    /// Replaces a static member with its new member id. The new member inherits the metadata, the
    /// target assignment and the assigned tasks, and starts at epoch 0.
    fn replace(&mut self, id: &str, old_id: &str, new_id: &str, records: &mut Vec<LogRecord>) {
        let target = self.target_of(old_id).clone();
        let old = self.remove(old_id).expect("the caller has checked that it exists");
        records.extend(records::member_tombstones(id, old_id));
        let current = CurrentAssignment { assigned: old.current.assigned, ..Default::default() };
        records.push(records::member(id, new_id, &old.metadata));
        records.push(records::target(id, new_id, &target));
        records.push(records::current(id, new_id, &current));
        self.set_metadata(new_id, old.metadata);
        self.set_target(new_id, target);
        self.set_current(new_id, current);
    }

    /// Handles the topology of a joining member. A different topology replaces the group's only if
    /// there are no other members. Returns true if the group's topology changed.
    fn take_topology(&mut self, member_id: &str, brought: &Topology) -> Result<bool, Refused> {
        let Some(known) = self.topology().filter(|known| *known != brought) else {
            let is_new = self.topology().is_none();
            if is_new {
                self.set_topology(Some(brought.clone()));
            }
            return Ok(is_new);
        };
        if self.members.keys().any(|other| other != member_id) {
            // The member may join, and its response carries the `StaleTopology` status.
            if brought.epoch < known.epoch {
                return Ok(false);
            }
            let why = "the group uses another topology; stop all members before you start the new \
                 topology";
            return refuse(ErrorCode::InvalidRequest, why);
        }
        self.set_topology(Some(brought.clone()));
        Ok(true)
    }

    /// Adds a member or updates its metadata, together with its topology. Returns the member id,
    /// and the reason for a rebalance if there is one. A rejected heartbeat changes nothing.
    fn update_member(
        &mut self,
        request: &StreamsGroupHeartbeatRequest,
        client: &Client,
        size_max: usize,
        records: &mut Vec<LogRecord>,
    ) -> Result<(String, Option<&'static str>), Refused> {
        let id = request.group_id.as_str();
        let admission = self.admit(request, size_max)?;
        let (Admission::Member(known)
        | Admission::New(known)
        | Admission::Replaces { old: known, .. }) = &admission;
        let before = self.members.get(known).map(|m| m.metadata.clone()).unwrap_or_default();
        let metadata = before.updated(request, client);
        if metadata != before && !self.has_capacity_for(known, &metadata) {
            let why = "the metadata of the members exceeds the size limit of a group";
            return refuse(ErrorCode::GroupMaxSizeReached, why);
        }
        let changes_topology = match &request.topology {
            Some(topology) => self.take_topology(known, topology)?,
            None => false,
        };
        if changes_topology {
            records.extend(self.topology().map(|topology| records::topology(id, topology)));
        }
        let is_new = matches!(admission, Admission::New(_));
        let member_id = match admission {
            Admission::Member(id) | Admission::New(id) => id,
            Admission::Replaces { old, new } => {
                self.replace(id, &old, &new, records);
                new
            }
        };
        let is_elsewhere = metadata.process_id != before.process_id;
        if is_new || metadata != before {
            let moves = i32::from(metadata.user_endpoint != before.user_endpoint);
            self.endpoint_epoch = self.endpoint_epoch.wrapping_add(moves);
            records.push(records::member(id, &member_id, &metadata));
            self.set_metadata(&member_id, metadata);
        }
        let changed = (changes_topology || is_elsewhere).then_some(reasons::TOPOLOGY_CHANGED);
        Ok((member_id, is_new.then_some(reasons::JOINED).or(changed)))
    }

    /// Recomputes the plan if it was invalidated. Returns true if `ready_epoch` changed.
    fn refresh_plan(&mut self, topics: &dyn Topics) -> bool {
        let Some(topology) = self.topology().filter(|_| self.plan.is_none()) else {
            return false;
        };
        let plan = plan(topology, topics);
        let ready_epoch = plan.problem.is_none().then_some(topology.epoch);
        let is_other = ready_epoch != self.ready_epoch;
        (self.ready_epoch, self.plan) = (ready_epoch, Some(plan));
        is_other
    }

    /// Increments the group epoch, so that a new target assignment is computed.
    fn bump_epoch(
        &mut self,
        id: &str,
        cause: Cause<'_>,
        topics: &dyn Topics,
        records: &mut Vec<LogRecord>,
    ) -> RebalanceEvent {
        self.epoch = self.epoch.saturating_add(1);
        self.topics_hash = self.hash_now(topics);
        records.push(self.epoch_record(id));
        RebalanceEvent::new("streams", id, self.epoch, cause)
    }

    /// Computes and persists a new target assignment if the group epoch is ahead of the assignment
    /// epoch and the initial rebalance delay is over.
    fn update_target_assignment(
        &mut self,
        id: &str,
        config: &StreamsGroupConfig,
        is_waiting: bool,
        records: &mut Vec<LogRecord>,
    ) {
        if self.epoch <= self.assignment_epoch || is_waiting {
            return;
        }
        for (member_id, target) in self.changed_targets(config) {
            records.push(records::target(id, &member_id, &target));
            self.set_target(&member_id, target);
        }
        self.assignment_epoch = self.epoch;
        records.push(records::assignment_epoch(id, self.epoch));
    }

    /// Moves the member toward its target assignment as far as is possible now, and persists the
    /// result. Returns true if its assigned tasks changed.
    fn reconcile(
        &mut self,
        now: Now,
        (id, member_id): (&str, &str),
        request_epoch: i32,
        owned: Option<&Tasks>,
        records: &mut Vec<LogRecord>,
    ) -> bool {
        let goal = Goal {
            // Never assign epoch 0, which means that the member is joining.
            epoch: self.assignment_epoch.max(1),
            target: self.target_of(member_id),
            is_free: &|work, index| self.is_free(member_id, work, index),
        };
        let current = &self.members[member_id].current;
        let Some(next) = current.next(&goal, request_epoch, owned) else { return false };
        let has = |held: &HeldTasks| Role::ALL.map(|role| to_wire(held, role));
        let assignment_changed = has(&next.assigned) != has(&current.assigned);
        records.push(records::current(id, member_id, &next));
        self.set_current(member_id, next);
        self.members.get_mut(member_id).expect("the member exists").reset_rebalance_deadline(now);
        assignment_changed
    }

    /// The interactive query metadata: for each user endpoint, the source partitions of its active
    /// and standby tasks.
    fn endpoints(&self, topics: &dyn Topics) -> Vec<EndpointToPartitions> {
        let mut found: BTreeMap<(&str, u16), EndpointToPartitions> = BTreeMap::new();
        let subtopologies =
            self.topology().into_iter().flat_map(|topology| &topology.subtopologies);
        let subtopologies: BTreeMap<&str, _> =
            subtopologies.map(|one| (one.subtopology_id.as_str(), one)).collect();
        for StreamsMember { metadata, current, .. } in self.members.values() {
            let Some(UserEndpoint { host, port }) = &metadata.user_endpoint else { continue };
            let at = found.entry((host, *port)).or_default();
            at.user_endpoint = UserEndpoint { host: host.clone(), port: *port };
            for ((role, subtopology), held) in &current.assigned {
                let place = match role {
                    Role::Active => &mut at.active_partitions,
                    Role::Standby => &mut at.standby_partitions,
                    Role::Warmup => continue,
                };
                let read = subtopologies.get(subtopology.as_str()).copied();
                for topic in read.into_iter().flat_map(sources) {
                    let count = topics.find(topic).map_or(0, |(_, count)| count);
                    let partitions = held.range(..count).map(|(one, _)| *one).collect();
                    place.push(TopicNamePartitions { topic: topic.to_owned(), partitions });
                }
            }
        }
        found.into_values().collect()
    }
}

impl GroupCoordinator {
    /// Handles StreamsGroupHeartbeat. Returns the response and the internal topics that the caller
    /// must create.
    pub fn streams_heartbeat(
        &mut self,
        now: Now,
        request: &StreamsGroupHeartbeatRequest,
        client: &Client,
        topics: &dyn Topics,
    ) -> (StreamsGroupHeartbeatResponse, Vec<InternalTopic>) {
        let answer = check(request).and_then(|()| match request.member_epoch {
            LEAVE_EPOCH | STATIC_LEAVE_EPOCH => {
                Ok((self.leave_streams_group(now, request, topics)?, Vec::new()))
            }
            _ => self.handle_streams_heartbeat(now, request, client, topics),
        });
        if !self.effects.records.is_empty() {
            self.schedule_check(&request.group_id);
        }
        answer.unwrap_or_else(|Refused(error, why)| {
            let response = StreamsGroupHeartbeatResponse {
                error_code: error.code(),
                error_message: Some(why),
                status: Some(Vec::new()),
                ..Default::default()
            };
            (response, Vec::new())
        })
    }

    /// Ensures that the group is a streams group, by creating it or by converting an empty classic
    /// group. Committed offsets are kept.
    fn open_streams_group(&mut self, now: Now, id: &str) -> Result<(), Refused> {
        if !self.has_capacity_for(id) {
            let why =
                "this partition of __consumer_offsets has reached weir.groups.per.partition.max";
            return refuse(ErrorCode::GroupMaxSizeReached, why);
        }
        let group = self.groups.entry(GroupId::new(id)).or_insert_with(|| Group::new(now.unix_ms));
        let epoch = match &group.kind {
            Kind::Streams(_) => return Ok(()),
            Kind::Classic(classic) if group.is_empty() => classic.generation,
            _ => {
                let why = format!("group {id} is not a streams group");
                return refuse(ErrorCode::GroupIdNotFound, why);
            }
        };
        self.effects.records.extend(group.tombstones(id));
        group.kind = Kind::Streams(Box::new(StreamsGroup::new(epoch.max(1), now.unix_ms)));
        self.topic_index.assigned.insert(GroupId::new(id));
        Ok(())
    }

    fn streams_group_mut(&mut self, id: &str) -> Result<&mut StreamsGroup, Refused> {
        match self.groups.get_mut(id).map(|group| &mut group.kind) {
            Some(Kind::Streams(group)) => Ok(group),
            _ => refuse(ErrorCode::GroupIdNotFound, format!("streams group {id} does not exist")),
        }
    }

    fn handle_streams_heartbeat(
        &mut self,
        now: Now,
        request: &StreamsGroupHeartbeatRequest,
        client: &Client,
        topics: &dyn Topics,
    ) -> Result<(StreamsGroupHeartbeatResponse, Vec<InternalTopic>), Refused> {
        let id = request.group_id.as_str();
        let config = self.config.streams.of_group(id, topics);
        if request.member_epoch == JOIN_EPOCH {
            self.open_streams_group(now, id)?;
        }
        let (mut records, mut rebalances) = (Vec::new(), Vec::new());
        let group = self.streams_group_mut(id)?;
        if group.members.is_empty() && config.initial_rebalance_delay_ms > 0 {
            group.waits_until = Some(now.ms + config.initial_rebalance_delay_ms);
        }
        let (member_id, of_member) =
            group.update_member(request, client, config.size_max, &mut records)?;
        let of_topics = group.refresh_plan(topics).then_some((reasons::TOPICS_CHANGED, None));
        let configs = BTreeMap::from([(
            "num.standby.replicas".to_owned(),
            config.standby_replicas.to_string(),
        )]);
        let of_settings =
            (group.assignment_configs != configs).then_some((reasons::STANDBYS_CHANGED, None));
        group.assignment_configs = configs;
        let of_member = of_member.map(|reason| (reason, Some(member_id.as_str())));
        if let Some(cause) = of_member.or(of_topics).or(of_settings) {
            rebalances.push(group.bump_epoch(id, cause, topics, &mut records));
        }
        if request.shutdown_application {
            group.shutdown_requested_by.get_or_insert_with(|| member_id.clone());
        }
        let member = group.members.get_mut(&member_id).expect("inserted above");
        member.expires_at = now.ms + config.session_timeout_ms;
        if member.update_progress(request, config.acceptable_recovery_lag)
            && group.epoch == group.assignment_epoch
            && !group.changed_targets(&config).is_empty()
        {
            // A standby or warm-up task has caught up and can become active.
            let cause = (reasons::WARMED_UP, Some(member_id.as_str()));
            rebalances.push(group.bump_epoch(id, cause, topics, &mut records));
        }
        let waits_ms = group.waits_until.map_or(0, |until| until.saturating_sub(now.ms));
        group.update_target_assignment(id, &config, waits_ms > 0, &mut records);
        let has = owned(request);
        // A joining member owns no tasks.
        let has = has.or_else(|| (request.member_epoch == JOIN_EPOCH).then(Tasks::new));
        let names = (id, member_id.as_str());
        let assignment_changed =
            group.reconcile(now, names, request.member_epoch, has.as_ref(), &mut records);
        if assignment_changed && group.members[&member_id].metadata.user_endpoint.is_some() {
            group.endpoint_epoch = group.endpoint_epoch.wrapping_add(1);
        }
        let response = group.heartbeat_response(
            request,
            &member_id,
            assignment_changed,
            waits_ms,
            &config,
            topics,
        );
        let to_create = group.plan.iter().flat_map(|plan| plan.to_create.clone()).collect();
        self.effects.records.extend(records);
        self.effects.rebalances.extend(rebalances);
        Ok((response, to_create))
    }

    fn leave_streams_group(
        &mut self,
        now: Now,
        request: &StreamsGroupHeartbeatRequest,
        topics: &dyn Topics,
    ) -> Result<StreamsGroupHeartbeatResponse, Refused> {
        let (id, member_id) = (request.group_id.as_str(), request.member_id.as_str());
        let group = self.streams_group_mut(id)?;
        let holder =
            request.instance_id.as_ref().map(|instance| group.static_members.get(instance));
        check_leaving(id, member_id, holder, group.members.contains_key(member_id))?;
        if request.shutdown_application {
            group.shutdown_requested_by.get_or_insert_with(|| member_id.to_owned());
        }
        if request.member_epoch == STATIC_LEAVE_EPOCH {
            // The static member keeps its assigned tasks until its session expires.
            let assigned = group.members[member_id].current.assigned.clone();
            let current =
                CurrentAssignment { epoch: STATIC_LEAVE_EPOCH, assigned, ..Default::default() };
            let record = records::current(id, member_id, &current);
            group.set_current(member_id, current);
            group.members.get_mut(member_id).expect("checked above").rebalance_deadline = None;
            self.effects.records.push(record);
        } else {
            self.remove_streams_members(now, id, &[member_id.to_owned()], reasons::LEFT, topics);
        }
        Ok(StreamsGroupHeartbeatResponse {
            member_id: member_id.to_owned(),
            member_epoch: request.member_epoch,
            status: Some(Vec::new()),
            ..Default::default()
        })
    }

    /// Makes the members rejoin, in a new epoch.
    pub(crate) fn fence_streams_members(
        &mut self,
        now: Now,
        id: &str,
        reason: &'static str,
        topics: &dyn Topics,
    ) {
        let Ok(group) = self.streams_group_mut(id) else { return };
        let mut records = Vec::new();
        for member_id in Vec::from_iter(group.members.keys().cloned()) {
            let Some(next) = group.members[&member_id].current.fenced() else { continue };
            records.push(records::current(id, &member_id, &next));
            group.set_current(&member_id, next);
            group.members.get_mut(&member_id).expect("it exists").reset_rebalance_deadline(now);
        }
        let rebalance = group.bump_epoch(id, (reason, None), topics, &mut records);
        self.effects.rebalances.push(rebalance);
        self.effects.records.extend(records);
    }

    /// Removes members and bumps the group epoch, so that later heartbeats reassign their tasks.
    pub(crate) fn remove_streams_members(
        &mut self,
        now: Now,
        id: &str,
        gone: &[String],
        reason: &'static str,
        topics: &dyn Topics,
    ) {
        let Ok(group) = self.streams_group_mut(id) else { return };
        let mut records = Vec::new();
        for member_id in gone {
            let had_endpoint =
                group.remove(member_id).is_some_and(|m| m.metadata.user_endpoint.is_some());
            group.endpoint_epoch = group.endpoint_epoch.wrapping_add(i32::from(had_endpoint));
            records.extend(records::member_tombstones(id, member_id));
        }
        if group.members.is_empty() {
            group.empty_since = now.unix_ms;
        }
        if let Some(first) = gone.first() {
            let rebalance = group.bump_epoch(id, (reason, Some(first)), topics, &mut records);
            self.effects.rebalances.push(rebalance);
        }
        self.effects.records.extend(records);
    }

    /// Removes the members whose session timeout or rebalance timeout has expired.
    pub(crate) fn check_streams_timeouts(&mut self, now: Now, id: &str, topics: &dyn Topics) {
        let Ok(group) = self.streams_group_mut(id) else { return };
        let late = group.members.iter().filter(|(_, member)| {
            member.expires_at <= now.ms || member.rebalance_deadline.is_some_and(|by| by <= now.ms)
        });
        let first = late.clone().next();
        let reason = reasons::timeout_reason(first.map_or(0, |(_, one)| one.expires_at), now.ms);
        let late: Vec<String> = late.map(|(member_id, _)| member_id.clone()).collect();
        self.remove_streams_members(now, id, &late, reason, topics);
    }

    /// Handles topic changes for streams groups. A group whose required topics changed gets its
    /// plan invalidated and, if it has members, its epoch bumped.
    pub(crate) fn update_streams_groups_for_topics(&mut self, topics: &dyn Topics) {
        for id in &self.topic_index.assigned {
            let Some(group) = self.groups.get_mut(id) else { continue };
            let Kind::Streams(group) = &mut group.kind else { continue };
            if group.hash_now(topics) == group.topics_hash {
                continue;
            }
            group.plan = None;
            if !group.members.is_empty() {
                group.refresh_plan(topics);
                let cause = (reasons::TOPICS_CHANGED, None);
                let rebalance = group.bump_epoch(id, cause, topics, &mut self.effects.records);
                self.effects.rebalances.push(rebalance);
            }
        }
    }

    /// Converts an empty streams group to a classic group, so that a member of another protocol can
    /// join. Committed offsets are kept.
    pub(crate) fn close_streams_group(&mut self, now: Now, id: &str) {
        let Some(group) = self.groups.get_mut(id) else { return };
        if matches!(group.kind, Kind::Streams(_)) && group.is_empty() {
            self.effects.records.extend(group.tombstones(id));
            group.kind = Group::new(now.unix_ms).kind;
        }
    }
}

impl StreamsMember {
    /// Stores the changelog offsets in the request. Returns true if a standby or warm-up task has
    /// just come within `lag` records of the end.
    fn update_progress(&mut self, request: &StreamsGroupHeartbeatRequest, lag: i64) -> bool {
        if request.task_offsets.is_none() && request.task_end_offsets.is_none() {
            return false;
        }
        let before = self.progress.clone();
        self.progress.update(request.task_offsets.as_deref(), request.task_end_offsets.as_deref());
        let copies = self.current.assigned.iter().filter(|((role, _), _)| *role != Role::Active);
        let mut tasks = copies.flat_map(|((_, subtopology), held)| {
            held.keys().map(|partition| (subtopology.clone(), *partition))
        });
        tasks.any(|task| self.progress.is_caught_up(&task, lag) && !before.is_caught_up(&task, lag))
    }
}

impl StreamsGroup {
    /// Builds the heartbeat response. `assignment_changed` says whether this heartbeat changed the
    /// member's assigned tasks.
    fn heartbeat_response(
        &self,
        request: &StreamsGroupHeartbeatRequest,
        member_id: &str,
        assignment_changed: bool,
        waits_ms: u64,
        config: &StreamsGroupConfig,
        topics: &dyn Topics,
    ) -> StreamsGroupHeartbeatResponse {
        let StreamsMember { metadata, current, .. } = &self.members[member_id];
        // Resend the assignment if the member owns other tasks. It may have missed a revocation,
        // which does not change its epoch.
        let has_wrong =
            owned(request).is_some_and(|owned| !same_partitions(&current.assigned, &owned));
        let sends_assignment =
            assignment_changed || has_wrong || request.member_epoch != current.epoch;
        let tasks = |role| sends_assignment.then(|| to_wire(&current.assigned, role));
        let wants_endpoints = request.endpoint_information_epoch != self.endpoint_epoch;
        let interval_ms = config.heartbeat_interval_ms;
        let lag = config.acceptable_recovery_lag;
        StreamsGroupHeartbeatResponse {
            member_id: member_id.to_owned(),
            member_epoch: current.epoch,
            // During the initial rebalance delay, make the member send its next heartbeat when the
            // delay ends.
            heartbeat_interval_ms: match i32::try_from(waits_ms) {
                Ok(waits_ms @ 1..) => interval_ms.min(waits_ms),
                _ => interval_ms,
            },
            acceptable_recovery_lag_of_v0: i32::try_from(lag).unwrap_or(i32::MAX),
            acceptable_recovery_lag: lag,
            task_offset_interval_ms: config.task_offset_interval_ms,
            status: Some(self.statuses(metadata, waits_ms > 0)),
            active_tasks: tasks(Role::Active),
            standby_tasks: tasks(Role::Standby),
            warmup_tasks: tasks(Role::Warmup),
            endpoint_information_epoch: self.endpoint_epoch,
            partitions_by_user_endpoint: wants_endpoints.then(|| self.endpoints(topics)),
            ..Default::default()
        }
    }
}
