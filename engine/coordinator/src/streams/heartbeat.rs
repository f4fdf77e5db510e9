//! StreamsGroupHeartbeat: a thread of an application joins, says what it has, is led to its tasks, leaves (KIP-1071).

use super::config::StreamsGroupConfig;
use super::flow::sources;
use super::group::StreamsGroup;
use super::member::{StreamsMember, StreamsMemberMetadata};
use super::records;
use super::tasks::{HeldTasks, Role, Tasks, read, told};
use super::topology::{self, plan};
use crate::LogRecord;
use crate::consumer::admission::{
    Comer, JOINS, Known, LEAVES, LEAVES_FOR_NOW, Who, admit, check_leaving,
};
use crate::consumer::member::{CurrentAssignment, Goal};
use crate::consumer::partitions::are;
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

/// What can be said of a request without its group.
fn check(asked: &StreamsGroupHeartbeatRequest) -> Result<(), Refused> {
    let invalid = |why: &str| refuse(ErrorCode::InvalidRequest, why);
    let is_blank = |text: &Option<String>| text.as_ref().is_some_and(|text| text.trim().is_empty());
    if asked.member_id.trim().is_empty() {
        return invalid("the member id is empty; the client must generate one at startup");
    }
    if asked.group_id.trim().is_empty() {
        return invalid("the group id is empty");
    }
    if is_blank(&asked.instance_id) || is_blank(&asked.rack_id) {
        return invalid("the instance id or the rack id is empty; omit it or set a value");
    }
    if asked.member_epoch < LEAVES_FOR_NOW {
        return invalid("the member epoch is below -2");
    }
    if asked.member_epoch == LEAVES_FOR_NOW && asked.instance_id.is_none() {
        return invalid("a temporary leave (epoch -2) requires the instance id of a static member");
    }
    let by_role = [&asked.active_tasks, &asked.standby_tasks, &asked.warmup_tasks];
    let named = by_role.iter().filter(|tasks| tasks.is_some()).count();
    if named % by_role.len() != 0 {
        return invalid("active, standby and warm-up tasks must be sent together");
    }
    if asked.member_epoch != JOINS {
        return match asked.topology {
            Some(_) => invalid("only a joining member may send the topology"),
            None => Ok(()),
        };
    }
    if asked.rebalance_timeout_ms.is_none() {
        return invalid("a joining member must set its rebalance timeout");
    }
    if by_role.into_iter().flatten().any(|tasks| !tasks.is_empty()) {
        return invalid("a joining member must not own tasks");
    }
    match &asked.topology {
        Some(topology) => topology::check(topology),
        None => invalid("a joining member must send the topology"),
    }
}

fn owned(asked: &StreamsGroupHeartbeatRequest) -> Option<Tasks> {
    let by_role = [&asked.active_tasks, &asked.standby_tasks, &asked.warmup_tasks];
    read(by_role.map(|tasks| tasks.as_deref()))
}

impl StreamsMemberMetadata {
    /// With what the member says of itself now.
    fn updated(&self, asked: &StreamsGroupHeartbeatRequest, client: &Client) -> Self {
        let tags = asked.client_tags.as_ref();
        let tags = tags.map(|tags| tags.iter().map(|t| (t.key.clone(), t.value.clone())).collect());
        let epoch = asked.topology.as_ref().map(|topology| topology.epoch);
        Self {
            instance_id: asked.instance_id.clone().or_else(|| self.instance_id.clone()),
            rack_id: asked.rack_id.clone().or_else(|| self.rack_id.clone()),
            client_id: client.id.clone(),
            client_host: client.host.clone(),
            rebalance_timeout_ms: asked.rebalance_timeout_ms.unwrap_or(self.rebalance_timeout_ms),
            topology_epoch: epoch.unwrap_or(self.topology_epoch),
            process_id: asked.process_id.as_ref().unwrap_or(&self.process_id).clone(),
            user_endpoint: asked.user_endpoint.clone().or_else(|| self.user_endpoint.clone()),
            client_tags: tags.unwrap_or_else(|| self.client_tags.clone()),
        }
    }
}

impl StreamsGroup {
    /// Who this is, if it may come.
    fn admit(&self, asked: &StreamsGroupHeartbeatRequest, size_max: usize) -> Result<Who, Refused> {
        let (epoch, instance_id) = (asked.member_epoch, asked.instance_id.as_deref());
        let holder = instance_id.and_then(|instance| self.static_members.get(instance));
        let member_id = asked.member_id.clone();
        let comer = Comer { group_id: &asked.group_id, member_id, epoch, instance_id };
        let known = |member_id: &str| {
            let current = &self.members.get(member_id)?.current;
            let is_accepted = current.accepts(epoch, owned(asked).as_ref());
            Some(Known { epoch: current.epoch, is_classic: false, is_accepted })
        };
        admit(comer, holder, &known, (self.members.len(), size_max))
    }

    /// Puts a member in the place of another; the same instance has its tasks.
    fn replace(&mut self, id: &str, old_id: &str, new_id: &str, records: &mut Vec<LogRecord>) {
        let target = self.target_of(old_id).clone();
        let old = self.remove(old_id).expect("asked for by who has it");
        records.extend(records::ends_of_member(id, old_id));
        let current = CurrentAssignment { assigned: old.current.assigned, ..Default::default() };
        records.push(records::member(id, new_id, &old.metadata));
        records.push(records::target(id, new_id, &target));
        records.push(records::current(id, new_id, &current));
        self.set_metadata(new_id, old.metadata);
        self.set_target(new_id, target);
        self.set_current(new_id, current);
    }

    /// Takes in the application that a member brings. True if it is another one now.
    fn take_topology(&mut self, member_id: &str, brought: &Topology) -> Result<bool, Refused> {
        let Some(known) = self.topology().filter(|known| *known != brought) else {
            let is_new = self.topology().is_none();
            if is_new {
                self.set_topology(Some(brought.clone()));
            }
            return Ok(is_new);
        };
        if self.members.keys().any(|other| other != member_id) {
            // It is told that it is behind.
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
    fn take_in(
        &mut self,
        asked: &StreamsGroupHeartbeatRequest,
        client: &Client,
        size_max: usize,
        records: &mut Vec<LogRecord>,
    ) -> Result<(String, Option<&'static str>), Refused> {
        let id = asked.group_id.as_str();
        let who = self.admit(asked, size_max)?;
        let (Who::Member(known) | Who::New(known) | Who::Replaces { old: known, .. }) = &who;
        let before = self.members.get(known).map(|m| m.metadata.clone()).unwrap_or_default();
        let metadata = before.updated(asked, client);
        if metadata != before && !self.has_place_for(known, &metadata) {
            let why = "the metadata of the members exceeds the size limit of a group";
            return refuse(ErrorCode::GroupMaxSizeReached, why);
        }
        let changes_topology = match &asked.topology {
            Some(topology) => self.take_topology(known, topology)?,
            None => false,
        };
        if changes_topology {
            records.extend(self.topology().map(|topology| records::topology(id, topology)));
        }
        let is_new = matches!(who, Who::New(_));
        let member_id = match who {
            Who::Member(id) | Who::New(id) => id,
            Who::Replaces { old, new } => {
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

    /// Looks at what the application needs, if that is not known. True if it can work now and could not before, or the
    /// other way round.
    fn look_at_topics(&mut self, topics: &dyn Topics) -> bool {
        let Some(topology) = self.topology().filter(|_| self.plan.is_none()) else {
            return false;
        };
        let plan = plan(topology, topics);
        let ready_epoch = plan.problem.is_none().then_some(topology.epoch);
        let is_other = ready_epoch != self.ready_epoch;
        (self.ready_epoch, self.plan) = (ready_epoch, Some(plan));
        is_other
    }

    /// A change of members, application, topics or settings: the next heartbeat makes a new target assignment.
    fn bump(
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

    /// Makes the target assignment, if something changed since the last and nobody is waited for.
    fn renew_target(
        &mut self,
        id: &str,
        config: &StreamsGroupConfig,
        is_waiting: bool,
        records: &mut Vec<LogRecord>,
    ) {
        if self.epoch <= self.assignment_epoch || is_waiting {
            return;
        }
        for (member_id, target) in self.other_targets(config) {
            records.push(records::target(id, &member_id, &target));
            self.set_target(&member_id, target);
        }
        self.assignment_epoch = self.epoch;
        records.push(records::assignment_epoch(id, self.epoch));
    }

    /// Leads a member to its target, as far as it can go now. True if what it may use is something else then.
    fn lead(
        &mut self,
        now: Now,
        (id, member_id): (&str, &str),
        came_with: i32,
        owned: Option<&Tasks>,
        records: &mut Vec<LogRecord>,
    ) -> bool {
        let goal = Goal {
            // 0 is the epoch of who is not in yet.
            epoch: self.assignment_epoch.max(1),
            target: self.target_of(member_id),
            is_free: &|work, index| self.is_free(member_id, work, index),
        };
        let current = &self.members[member_id].current;
        let Some(next) = current.next(&goal, came_with, owned) else { return false };
        let has = |held: &HeldTasks| Role::ALL.map(|role| told(held, role));
        let is_other = has(&next.assigned) != has(&current.assigned);
        records.push(records::current(id, member_id, &next));
        self.set_current(member_id, next);
        self.members.get_mut(member_id).expect("it is there").await_step(now);
        is_other
    }

    /// Which state can be asked for where: of each process that says where, all partitions that its tasks read.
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
    /// A member of a streams group says that it is there, and what changed. Returns with the answer which topics are to be
    /// made for the application.
    pub fn streams_heartbeat(
        &mut self,
        now: Now,
        asked: &StreamsGroupHeartbeatRequest,
        client: &Client,
        topics: &dyn Topics,
    ) -> (StreamsGroupHeartbeatResponse, Vec<InternalTopic>) {
        let answer = check(asked).and_then(|()| match asked.member_epoch {
            LEAVES | LEAVES_FOR_NOW => {
                Ok((self.leave_streams_group(now, asked, topics)?, Vec::new()))
            }
            _ => self.streams_beat(now, asked, client, topics),
        });
        if !self.effects.records.is_empty() {
            self.look_later(&asked.group_id);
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

    /// Makes sure that this is a streams group: a new one, or one of another protocol that nobody is in. Its offsets stay.
    fn open_streams_group(&mut self, now: Now, id: &str) -> Result<(), Refused> {
        if !self.has_place_for(id) {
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

    fn streams_beat(
        &mut self,
        now: Now,
        asked: &StreamsGroupHeartbeatRequest,
        client: &Client,
        topics: &dyn Topics,
    ) -> Result<(StreamsGroupHeartbeatResponse, Vec<InternalTopic>), Refused> {
        let id = asked.group_id.as_str();
        let config = self.config.streams.of_group(id, topics);
        if asked.member_epoch == JOINS {
            self.open_streams_group(now, id)?;
        }
        let (mut records, mut rebalances) = (Vec::new(), Vec::new());
        let group = self.streams_group_mut(id)?;
        if group.members.is_empty() && config.initial_rebalance_delay_ms > 0 {
            group.waits_until = Some(now.ms + config.initial_rebalance_delay_ms);
        }
        let (member_id, of_member) = group.take_in(asked, client, config.size_max, &mut records)?;
        let of_topics = group.look_at_topics(topics).then_some((reasons::TOPICS_CHANGED, None));
        let copies = BTreeMap::from([(
            "num.standby.replicas".to_owned(),
            config.standby_replicas.to_string(),
        )]);
        let of_settings = (group.copies != copies).then_some((reasons::STANDBYS_CHANGED, None));
        group.copies = copies;
        let of_member = of_member.map(|reason| (reason, Some(member_id.as_str())));
        if let Some(cause) = of_member.or(of_topics).or(of_settings) {
            rebalances.push(group.bump(id, cause, topics, &mut records));
        }
        if asked.shutdown_application {
            group.stopped_by.get_or_insert_with(|| member_id.clone());
        }
        let member = group.members.get_mut(&member_id).expect("put in above");
        member.expires_at = now.ms + config.session_timeout_ms;
        if member.tell(asked, config.acceptable_recovery_lag)
            && group.epoch == group.assignment_epoch
            && !group.other_targets(&config).is_empty()
        {
            // A copy is far enough to take over.
            let cause = (reasons::WARMED_UP, Some(member_id.as_str()));
            rebalances.push(group.bump(id, cause, topics, &mut records));
        }
        let waits_ms = group.waits_until.map_or(0, |until| until.saturating_sub(now.ms));
        group.renew_target(id, &config, waits_ms > 0, &mut records);
        let has = owned(asked);
        // Who joins again has nothing.
        let has = has.or_else(|| (asked.member_epoch == JOINS).then(Tasks::new));
        let names = (id, member_id.as_str());
        let has_other = group.lead(now, names, asked.member_epoch, has.as_ref(), &mut records);
        if has_other && group.members[&member_id].metadata.user_endpoint.is_some() {
            group.endpoint_epoch = group.endpoint_epoch.wrapping_add(1);
        }
        let answer = group.answer(asked, &member_id, has_other, waits_ms, &config, topics);
        let to_create = group.plan.iter().flat_map(|plan| plan.to_create.clone()).collect();
        self.effects.records.extend(records);
        self.effects.rebalances.extend(rebalances);
        Ok((answer, to_create))
    }

    fn leave_streams_group(
        &mut self,
        now: Now,
        asked: &StreamsGroupHeartbeatRequest,
        topics: &dyn Topics,
    ) -> Result<StreamsGroupHeartbeatResponse, Refused> {
        let (id, member_id) = (asked.group_id.as_str(), asked.member_id.as_str());
        let group = self.streams_group_mut(id)?;
        let holder = asked.instance_id.as_ref().map(|instance| group.static_members.get(instance));
        check_leaving(id, member_id, holder, group.members.contains_key(member_id))?;
        if asked.shutdown_application {
            group.stopped_by.get_or_insert_with(|| member_id.to_owned());
        }
        if asked.member_epoch == LEAVES_FOR_NOW {
            // It keeps what it has until its session ends.
            let assigned = group.members[member_id].current.assigned.clone();
            let current =
                CurrentAssignment { epoch: LEAVES_FOR_NOW, assigned, ..Default::default() };
            let record = records::current(id, member_id, &current);
            group.set_current(member_id, current);
            group.members.get_mut(member_id).expect("looked at above").step_by = None;
            self.effects.records.push(record);
        } else {
            self.remove_streams_members(now, id, &[member_id.to_owned()], reasons::LEFT, topics);
        }
        Ok(StreamsGroupHeartbeatResponse {
            member_id: member_id.to_owned(),
            member_epoch: asked.member_epoch,
            ..Default::default()
        })
    }

    /// Members are gone; the others share what they had with their next heartbeats.
    fn remove_streams_members(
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
            let was_asked =
                group.remove(member_id).is_some_and(|m| m.metadata.user_endpoint.is_some());
            group.endpoint_epoch = group.endpoint_epoch.wrapping_add(i32::from(was_asked));
            records.extend(records::ends_of_member(id, member_id));
        }
        if group.members.is_empty() {
            group.empty_since = now.unix_ms;
        }
        if let Some(first) = gone.first() {
            let rebalance = group.bump(id, (reason, Some(first)), topics, &mut records);
            self.effects.rebalances.push(rebalance);
        }
        self.effects.records.extend(records);
    }

    /// Members that were silent for too long, or do not do what they were asked, are out.
    pub(crate) fn look_at_streams_group(&mut self, now: Now, id: &str, topics: &dyn Topics) {
        let Ok(group) = self.streams_group_mut(id) else { return };
        let late = group.members.iter().filter(|(_, member)| {
            member.expires_at <= now.ms || member.step_by.is_some_and(|by| by <= now.ms)
        });
        let first = late.clone().next();
        let reason = reasons::timeout_reason(first.map_or(0, |(_, one)| one.expires_at), now.ms);
        let late: Vec<String> = late.map(|(member_id, _)| member_id.clone()).collect();
        self.remove_streams_members(now, id, &late, reason, topics);
    }

    /// Topics came, went or grew: applications that need them are to be looked at again.
    pub(crate) fn streams_groups_follow(&mut self, topics: &dyn Topics) {
        for id in &self.topic_index.assigned {
            let Some(group) = self.groups.get_mut(id) else { continue };
            let Kind::Streams(group) = &mut group.kind else { continue };
            if group.hash_now(topics) == group.topics_hash {
                continue;
            }
            group.plan = None;
            if !group.members.is_empty() {
                group.look_at_topics(topics);
                let cause = (reasons::TOPICS_CHANGED, None);
                let rebalance = group.bump(id, cause, topics, &mut self.effects.records);
                self.effects.rebalances.push(rebalance);
            }
        }
    }

    /// A classic member wants to join a streams group that nobody is in: it is classic from now on, and its offsets stay.
    pub(crate) fn close_streams_group(&mut self, now: Now, id: &str) {
        let Some(group) = self.groups.get_mut(id) else { return };
        if matches!(group.kind, Kind::Streams(_)) && group.is_empty() {
            self.effects.records.extend(group.tombstones(id));
            group.kind = Group::new(now.unix_ms).kind;
        }
    }
}

impl StreamsMember {
    /// Takes in how far its copies are. True if one has come near enough to take over.
    fn tell(&mut self, asked: &StreamsGroupHeartbeatRequest, lag: i64) -> bool {
        if asked.task_offsets.is_none() && asked.task_end_offsets.is_none() {
            return false;
        }
        let before = self.progress.clone();
        self.progress.tell(asked.task_offsets.as_deref(), asked.task_end_offsets.as_deref());
        let copies = self.current.assigned.iter().filter(|((role, _), _)| *role != Role::Active);
        let mut tasks = copies.flat_map(|((_, subtopology), held)| {
            held.keys().map(|partition| (subtopology.clone(), *partition))
        });
        tasks.any(|task| self.progress.is_near(&task, lag) && !before.is_near(&task, lag))
    }
}

impl StreamsGroup {
    /// What a member hears; `has_other` says that it may use something else than before.
    fn answer(
        &self,
        asked: &StreamsGroupHeartbeatRequest,
        member_id: &str,
        has_other: bool,
        waits_ms: u64,
        config: &StreamsGroupConfig,
        topics: &dyn Topics,
    ) -> StreamsGroupHeartbeatResponse {
        let StreamsMember { metadata, current, .. } = &self.members[member_id];
        // Who has something else did not hear what it was told: it may be to give up tasks in the epoch that it has.
        let has_wrong = owned(asked).is_some_and(|owned| !are(&current.assigned, &owned));
        let is_told = has_other || has_wrong || asked.member_epoch != current.epoch;
        let tasks = |role| is_told.then(|| told(&current.assigned, role));
        let wants_endpoints = asked.endpoint_information_epoch != self.endpoint_epoch;
        let interval_ms = config.heartbeat_interval_ms;
        let lag = config.acceptable_recovery_lag;
        StreamsGroupHeartbeatResponse {
            member_id: member_id.to_owned(),
            member_epoch: current.epoch,
            // Who is early comes again when the others are there.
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
