//! The ConsumerGroupHeartbeat handler: members join, report their partitions, reconcile with the
//! target assignment, and leave (KIP-848, KIP-1082).

use super::admission::{
    Admission, JOIN_EPOCH, KnownMember, LEAVE_EPOCH, STATIC_LEAVE_EPOCH, Sender, admit,
    check_leaving,
};
use super::group::ConsumerGroup;
use super::member::{CurrentAssignment, Goal, Member, MemberMetadata};
use super::partitions::{Partitions, read, same_partitions, to_wire};
use super::patterns::{Patterns, compile};
use super::refused::{Refused, refuse};
use super::{assignors::Assignor, records};
use crate::group_coordinator::{Effects, GroupCoordinator};
use crate::rebalance_event::{self as reasons, Cause, RebalanceEvent};
use crate::step::{Client, Now, Topics};
use model::ErrorCode;
use std::collections::BTreeSet;
use wire::messages::{
    ConsumerGroupAssignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};

/// From this version on, clients generate their own member ids (KIP-1082).
const OWN_MEMBER_ID_SINCE: i16 = 1;
/// The limit on the total size of the subscribed topic names in one request.
const METADATA_BYTES_MAX: usize = 1024 * 1024;
/// Computing an assignment visits all members. A group with at least this number of members
/// therefore batches membership changes: it waits 1 ms per ten members between assignments.
const LARGE_GROUP: usize = 1024;

/// Validates the parts of a request that do not depend on the group's state.
fn check(
    version: i16,
    request: &ConsumerGroupHeartbeatRequest,
    assignors: &[Assignor],
) -> Result<(), Refused> {
    let invalid = |why: &str| refuse(ErrorCode::InvalidRequest, why);
    let joins = request.member_epoch == JOIN_EPOCH;
    if request.member_id.trim().is_empty() && (!joins || version >= OWN_MEMBER_ID_SINCE) {
        return invalid("the member id is empty; the client must generate one at startup");
    }
    if request.group_id.trim().is_empty() {
        return invalid("the group id is empty");
    }
    let is_blank = |text: &Option<String>| text.as_ref().is_some_and(|text| text.trim().is_empty());
    if is_blank(&request.instance_id) || is_blank(&request.rack_id) {
        return invalid("the instance id or the rack id is empty; omit it or set a value");
    }
    if request.member_epoch < STATIC_LEAVE_EPOCH {
        return invalid("the member epoch is below -2");
    }
    if request.member_epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none() {
        return invalid("a temporary leave (epoch -2) requires the instance id of a static member");
    }
    if joins {
        if request.rebalance_timeout_ms.is_none() {
            return invalid("a joining member must set its rebalance timeout");
        }
        if request.topic_partitions.as_ref().is_some_and(|owned| !owned.is_empty()) {
            return invalid("a joining member must not own partitions");
        }
        if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() {
            return invalid("a joining member must subscribe to topics or a regular expression");
        }
    }
    if let Some(name) = &request.server_assignor
        && !Assignor::named(name).is_some_and(|assignor| assignors.contains(&assignor))
    {
        let known: Vec<_> = assignors.iter().map(|assignor| assignor.name()).collect();
        let why = format!("assignor {name} is not supported; use one of: {}", known.join(", "));
        return refuse(ErrorCode::UnsupportedAssignor, why);
    }
    let names = request.subscribed_topic_names.iter().flatten().map(|name| name.len() + 2);
    if names.sum::<usize>() > METADATA_BYTES_MAX {
        return invalid("the subscribed topic names exceed 1 MiB");
    }
    Ok(())
}

/// The partitions that the request reports as owned. A joining member owns none, even if it omits
/// the field: librdkafka 2.12 omits it when subscriptions change quickly, and would treat an error
/// as fatal.
fn owned_in(request: &ConsumerGroupHeartbeatRequest) -> Option<Partitions> {
    let reported = request.topic_partitions.as_deref().map(read);
    reported.or_else(|| (request.member_epoch == JOIN_EPOCH).then(Partitions::new))
}

impl MemberMetadata {
    /// The metadata updated from the request, or `None` if nothing changed.
    fn changed_by(&self, request: &ConsumerGroupHeartbeatRequest, client: &Client) -> Option<Self> {
        fn is_new<T: PartialEq>(requested: &Option<T>, known: &Option<T>) -> bool {
            requested.is_some() && requested != known
        }
        let topics = request.subscribed_topic_names.as_ref();
        let topics_differ = topics.is_some_and(|names| {
            !names.iter().all(|name| self.topics.contains(name))
                || names.iter().collect::<BTreeSet<_>>().len() != self.topics.len()
        });
        let is_other = topics_differ
            || request.subscribed_topic_regex.as_ref().is_some_and(|regex| *regex != self.pattern)
            || is_new(&request.instance_id, &self.instance_id)
            || is_new(&request.rack_id, &self.rack_id)
            || is_new(&request.server_assignor, &self.assignor)
            || request.rebalance_timeout_ms.is_some_and(|ms| ms != self.rebalance_timeout_ms)
            || client.id != self.client_id
            || client.host != self.client_host
            || self.classic.is_some();
        is_other.then(|| Self {
            instance_id: request.instance_id.clone().or_else(|| self.instance_id.clone()),
            rack_id: request.rack_id.clone().or_else(|| self.rack_id.clone()),
            client_id: client.id.clone(),
            client_host: client.host.clone(),
            topics: match topics {
                Some(names) => names.iter().cloned().collect(),
                None => self.topics.clone(),
            },
            pattern: request.subscribed_topic_regex.as_ref().unwrap_or(&self.pattern).clone(),
            rebalance_timeout_ms: request.rebalance_timeout_ms.unwrap_or(self.rebalance_timeout_ms),
            assignor: request.server_assignor.clone().or_else(|| self.assignor.clone()),
            classic: None,
        })
    }
}

impl Member {
    /// Builds the heartbeat response. `assignment_changed` says whether this heartbeat changed the
    /// member's assigned partitions.
    fn heartbeat_response(
        &self,
        request: &ConsumerGroupHeartbeatRequest,
        member_id: String,
        assignment_changed: bool,
        heartbeat_interval_ms: i32,
    ) -> ConsumerGroupHeartbeatResponse {
        // A full request means that the member has lost or never received its last assignment.
        let is_full_request = request.rebalance_timeout_ms.is_some()
            && (request.subscribed_topic_names.is_some()
                || request.subscribed_topic_regex.is_some())
            && request.topic_partitions.is_some();
        let owned_differs =
            owned_in(request).is_some_and(|owned| !same_partitions(&self.current.assigned, &owned));
        let sends_assignment = assignment_changed
            || is_full_request
            || owned_differs
            || request.member_epoch != self.current.epoch;
        let assignment =
            || ConsumerGroupAssignment { topic_partitions: to_wire(&self.current.assigned) };
        ConsumerGroupHeartbeatResponse {
            member_id: Some(member_id),
            member_epoch: self.current.epoch,
            heartbeat_interval_ms,
            assignment: sends_assignment.then(assignment),
            ..Default::default()
        }
    }
}

impl ConsumerGroup {
    /// Validates the request's member id, instance id and member epoch.
    fn admit(
        &self,
        request: &ConsumerGroupHeartbeatRequest,
        member_id: String,
        size_max: usize,
    ) -> Result<Admission, Refused> {
        let (epoch, instance_id) = (request.member_epoch, request.instance_id.as_deref());
        let holder = instance_id.and_then(|instance| self.static_members.get(instance));
        let sender = Sender { group_id: &request.group_id, member_id, epoch, instance_id };
        let known = |member_id: &str| {
            let member = self.members.get(member_id)?;
            let owned = owned_in(request);
            Some(KnownMember {
                epoch: member.current.epoch,
                is_classic: member.metadata.classic.is_some(),
                is_accepted: member.current.accepts(epoch, owned.as_ref()),
            })
        };
        admit(sender, holder, &known, (self.members.len(), size_max))
    }

    /// Replaces a static member with its new member id. The new member inherits the metadata, the
    /// target assignment and the assigned partitions, and starts at epoch 0.
    pub(crate) fn replace(&mut self, id: &str, old_id: &str, new_id: &str, effects: &mut Effects) {
        let target = self.target_of(old_id).clone();
        let old = self.remove(old_id).expect("the caller has checked that it exists");
        effects.records.extend(records::member_tombstones(id, old_id));
        let current = CurrentAssignment { assigned: old.current.assigned, ..Default::default() };
        effects.records.push(records::member(id, new_id, &old.metadata));
        effects.records.push(records::target(id, new_id, &target));
        effects.records.push(records::current(id, new_id, &current));
        self.set_metadata(new_id, old.metadata);
        self.set_target(new_id, target);
        self.set_current(new_id, current);
    }

    /// Increments the group epoch, so that a later heartbeat computes a new target assignment.
    pub(crate) fn bump_epoch(&mut self, id: &str, cause: Cause<'_>, effects: &mut Effects) {
        self.epoch = self.epoch.saturating_add(1);
        effects.rebalances.push(RebalanceEvent::new("consumer", id, self.epoch, cause));
        effects.records.push(records::epoch(id, self.epoch, self.topics_hash));
    }

    /// Makes the members rejoin. Returns those with the classic protocol, which it cannot fence.
    pub(crate) fn fence_members(
        &mut self,
        now: Now,
        id: &str,
        reason: &'static str,
        effects: &mut Effects,
    ) -> Vec<String> {
        let (classic, others): (Vec<_>, _) = self
            .members
            .keys()
            .cloned()
            .partition(|it| self.members[it].metadata.classic.is_some());
        for member_id in &others {
            let Some(next) = self.members[member_id].current.fenced() else { continue };
            effects.records.push(records::current(id, member_id, &next));
            self.set_current(member_id, next);
            self.members.get_mut(member_id).expect("it exists").reset_rebalance_deadline(now);
        }
        // A member must not get its old epoch back, in which a delayed commit would be valid.
        self.bump_epoch(id, (reason, None), effects);
        self.next_assignment_at = 0;
        classic
    }

    /// Adds the member or updates its metadata from the request. Bumps the group epoch if the
    /// member is new or its subscription changed.
    fn update_member(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
        client: &Client,
        (member_id, is_new): (&str, bool),
        effects: &mut Effects,
    ) -> Result<(), Refused> {
        let id = request.group_id.as_str();
        let known = self.members.get(member_id).map(|member| &member.metadata);
        let nothing = MemberMetadata::default();
        let before = known.unwrap_or(&nothing);
        let changed = before.changed_by(request, client);
        if let Some(metadata) = changed.or_else(|| is_new.then(MemberMetadata::default)) {
            let subscription_changed =
                metadata.topics != before.topics || metadata.pattern != before.pattern;
            if !self.has_capacity_for(member_id, &metadata) {
                let why = "the metadata of the members exceeds the size limit of a group";
                return refuse(ErrorCode::GroupMaxSizeReached, why);
            }
            effects.records.push(records::member(id, member_id, &metadata));
            self.set_metadata(member_id, metadata);
            if is_new || subscription_changed {
                let reason = if is_new { reasons::JOINED } else { reasons::SUBSCRIPTION_CHANGED };
                self.bump_epoch(id, (reason, Some(member_id)), effects);
            }
            if subscription_changed && !is_new {
                // The member's target may contain topics that it no longer subscribes to, so do not
                // delay the next assignment.
                self.next_assignment_at = 0;
            }
        }
        Ok(())
    }

    /// Whether a new target assignment is due and the rate limit allows it. In a large group, a
    /// true result starts the next delay.
    fn may_assign(&mut self, now: Now) -> bool {
        let members = self.members.len();
        let may = self.epoch > self.assignment_epoch && now.ms >= self.next_assignment_at;
        if may && members >= LARGE_GROUP {
            self.next_assignment_at = now.ms + members as u64 / 10;
        }
        may
    }

    /// Computes and persists a new target assignment if the group epoch is ahead of the assignment
    /// epoch.
    pub(crate) fn update_target_assignment(
        &mut self,
        id: &str,
        default: Assignor,
        (patterns, topics): (&mut Patterns, &dyn Topics),
        effects: &mut Effects,
    ) {
        if self.epoch <= self.assignment_epoch {
            return;
        }
        let wanted = self.subscribed_topics(patterns, topics);
        let hash = Self::hash_of(&wanted, topics);
        if hash != self.topics_hash {
            self.topics_hash = hash;
            effects.records.push(records::epoch(id, self.epoch, hash));
        }
        self.write_resolved_patterns(id, patterns, &mut effects.records);
        for member_id in self.assign(default, patterns, topics) {
            effects.records.push(records::target(id, &member_id, self.target_of(&member_id)));
        }
        effects.records.push(records::assignment_epoch(id, self.assignment_epoch));
    }

    /// Moves the member toward its target assignment as far as is possible now, and persists the
    /// result. Returns true if its assigned partitions changed.
    pub(crate) fn reconcile(
        &mut self,
        now: Now,
        (id, member_id): (&str, &str),
        request_epoch: i32,
        owned: Option<&Partitions>,
        effects: &mut Effects,
    ) -> bool {
        let goal = Goal {
            epoch: self.assignment_epoch,
            target: self.target_of(member_id),
            is_free: &|topic, partition| self.is_free(*topic, partition),
        };
        let current = &self.members[member_id].current;
        let Some(next) = current.next(&goal, request_epoch, owned) else { return false };
        let assignment_changed = to_wire(&next.assigned) != to_wire(&current.assigned);
        effects.records.push(records::current(id, member_id, &next));
        self.set_current(member_id, next);
        self.members.get_mut(member_id).expect("the member exists").reset_rebalance_deadline(now);
        assignment_changed
    }
}

impl GroupCoordinator {
    /// Handles ConsumerGroupHeartbeat.
    pub fn consumer_heartbeat(
        &mut self,
        now: Now,
        version: i16,
        request: &ConsumerGroupHeartbeatRequest,
        client: &Client,
        topics: &dyn Topics,
    ) -> ConsumerGroupHeartbeatResponse {
        let checked = check(version, request, &self.config.consumer.assignors);
        let is_known =
            self.groups.get(&*request.group_id).is_some_and(|one| one.consumer().is_some());
        let response = checked.and_then(|()| match request.member_epoch {
            LEAVE_EPOCH | STATIC_LEAVE_EPOCH => self.leave_consumer_group(now, request, topics),
            _ => self.handle_consumer_heartbeat(now, request, client, topics),
        });
        if !self.effects.records.is_empty() {
            // A heartbeat that writes no record cannot move a deadline earlier. In a group that
            // already was a consumer group, only the sender can have a new deadline.
            let group = self.groups.get(&*request.group_id).and_then(|group| group.consumer());
            match group.filter(|_| is_known) {
                None => self.schedule_check(&request.group_id),
                Some(group) => {
                    let reported = response.as_ref().ok().and_then(|told| told.member_id.as_ref());
                    let member = group.members.get(reported.unwrap_or(&request.member_id));
                    if let Some(at) = member.map(Member::deadline) {
                        self.schedule_check_by(&request.group_id, at);
                    }
                }
            }
        }
        response.unwrap_or_else(|Refused(error, why)| ConsumerGroupHeartbeatResponse {
            error_code: error.code(),
            error_message: Some(why),
            ..Default::default()
        })
    }

    /// Checks that a pattern compiles and fits in the pattern cache. A cached pattern is accepted
    /// without a check.
    fn check_pattern(&mut self, pattern: &str) -> Result<(), Refused> {
        if self.patterns.matched(pattern).is_some() {
            return Ok(());
        }
        if let Err(error) = compile(pattern) {
            let why = format!("{pattern} is not a supported regular expression: {error}");
            return refuse(ErrorCode::InvalidRegularExpression, why);
        }
        if self.patterns.is_full() {
            let in_use = self.patterns_in_use();
            self.patterns.keep(&in_use);
        }
        if self.patterns.is_full() {
            let why = "the coordinator has reached its limit of distinct regular expressions";
            return refuse(ErrorCode::GroupMaxSizeReached, why);
        }
        Ok(())
    }

    fn patterns_in_use(&self) -> BTreeSet<String> {
        let groups =
            self.topic_index.assigned.iter().filter_map(|id| self.groups.get(id)?.consumer());
        let members = groups.flat_map(|group| group.members.values());
        let patterns = members.map(|member| &member.metadata.pattern);
        patterns.filter(|pattern| !pattern.is_empty()).cloned().collect()
    }

    fn handle_consumer_heartbeat(
        &mut self,
        now: Now,
        request: &ConsumerGroupHeartbeatRequest,
        client: &Client,
        topics: &dyn Topics,
    ) -> Result<ConsumerGroupHeartbeatResponse, Refused> {
        let id = request.group_id.as_str();
        if let Some(pattern) = request.subscribed_topic_regex.as_deref().filter(|p| !p.is_empty()) {
            self.check_pattern(pattern)?;
        }
        if request.member_epoch == JOIN_EPOCH {
            self.create_or_upgrade_consumer_group(now, id, topics)?;
        }
        let member_id = match request.member_id.is_empty() {
            true => self.new_member_id("")[1..].to_owned(),
            false => request.member_id.clone(),
        };
        let config = &self.config.consumer;
        let group = self.groups.get_mut(id).and_then(|group| group.consumer_mut());
        let Some(group) = group else {
            let why = format!("consumer group {id} does not exist");
            return refuse(ErrorCode::GroupIdNotFound, why);
        };
        let (effects, patterns) = (&mut self.effects, &mut self.patterns);
        let admission = group.admit(request, member_id, config.size_max)?;
        let is_new = matches!(admission, Admission::New(_));
        let member_id = match admission {
            Admission::Member(id) | Admission::New(id) => id,
            Admission::Replaces { old, new } => {
                group.replace(id, &old, &new, effects);
                new
            }
        };
        group.update_member(request, client, (&member_id, is_new), effects)?;
        if group.check_pattern_acls(now, &member_id, patterns, topics) {
            group.bump_epoch(id, (reasons::ACLS_CHANGED, Some(&member_id)), effects);
        }
        if group.may_assign(now) {
            group.update_target_assignment(id, config.assignors[0], (patterns, topics), effects);
        }
        let owned = owned_in(request);
        let assignment_changed =
            group.reconcile(now, (id, &member_id), request.member_epoch, owned.as_ref(), effects);
        let member = group.members.get_mut(&member_id).expect("inserted above");
        let on_group = |name, unless_set| topics.group_config(id, name).unwrap_or(unless_set);
        let session_ms = on_group("consumer.session.timeout.ms", config.session_timeout_ms as i64);
        member.expires_at = now.ms + session_ms as u64;
        let interval_ms = i64::from(config.heartbeat_interval_ms);
        let interval_ms = on_group("consumer.heartbeat.interval.ms", interval_ms) as i32;
        Ok(member.heartbeat_response(request, member_id, assignment_changed, interval_ms))
    }

    fn leave_consumer_group(
        &mut self,
        now: Now,
        request: &ConsumerGroupHeartbeatRequest,
        topics: &dyn Topics,
    ) -> Result<ConsumerGroupHeartbeatResponse, Refused> {
        let (id, member_id) = (request.group_id.as_str(), request.member_id.as_str());
        let group = self.groups.get_mut(id).and_then(|group| group.consumer_mut());
        let Some(group) = group else {
            return refuse(
                ErrorCode::GroupIdNotFound,
                format!("consumer group {id} does not exist"),
            );
        };
        let holder =
            request.instance_id.as_ref().map(|instance| group.static_members.get(instance));
        check_leaving(id, member_id, holder, group.members.contains_key(member_id))?;
        if request.member_epoch == STATIC_LEAVE_EPOCH {
            // The static member keeps its assigned partitions until its session expires.
            let assigned = group.members[member_id].current.assigned.clone();
            let current =
                CurrentAssignment { epoch: STATIC_LEAVE_EPOCH, assigned, ..Default::default() };
            self.effects.records.push(records::current(id, member_id, &current));
            group.set_current(member_id, current);
            group.members.get_mut(member_id).expect("checked above").rebalance_deadline = None;
        } else {
            self.remove_consumers(now, id, &[member_id.to_owned()], reasons::LEFT, topics);
        }
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(member_id.to_owned()),
            member_epoch: request.member_epoch,
            ..Default::default()
        })
    }

    /// Removes members and bumps the group epoch, so that later heartbeats reassign their
    /// partitions. Downgrades the group if only classic-protocol members remain and the policy
    /// allows it.
    pub(crate) fn remove_consumers(
        &mut self,
        now: Now,
        id: &str,
        gone: &[String],
        reason: &'static str,
        topics: &dyn Topics,
    ) {
        let group = self.groups.get_mut(id).and_then(|group| group.consumer_mut());
        let Some(group) = group.filter(|_| !gone.is_empty()) else { return };
        for member_id in gone {
            group.remove(member_id);
            self.effects.records.extend(records::member_tombstones(id, member_id));
        }
        group.delete_unused_patterns(id, &mut self.effects.records);
        if group.members.is_empty() {
            group.empty_since = now.unix_ms;
        } else if group.is_classic() && self.downgrade_consumer_group(now, id, topics) {
            // The group epoch became the classic generation, and the downgrade has already started
            // a rebalance.
            return;
        }
        let group = self.groups.get_mut(id).and_then(|group| group.consumer_mut());
        group.expect("the group was not downgraded").bump_epoch(
            id,
            (reason, Some(&gone[0])),
            &mut self.effects,
        );
    }

    /// Bumps the epoch of each consumer group whose subscribed topics were created, deleted or
    /// expanded. `changed` is the sorted list of changed topic names, or `None` to check all
    /// topics.
    pub(crate) fn follow_topics(&mut self, changed: Option<&[&str]>, topics: &dyn Topics) {
        let in_use = self.patterns_in_use();
        self.patterns.keep(&in_use);
        match changed {
            Some(names) => self.patterns.on_changed_topics(names, topics),
            None => self.patterns.on_topics(topics),
        }
        for id in &self.topic_index.assigned {
            let Some(group) = self.groups.get_mut(id) else { continue };
            let Some(group) = group.consumer_mut().filter(|group| !group.members.is_empty()) else {
                continue;
            };
            let mut members = group.members.values().map(|member| &member.metadata);
            let may_differ = changed.is_none_or(|names| {
                members.any(|one| {
                    !one.pattern.is_empty()
                        || one.topics.iter().any(|topic| names.binary_search(&&**topic).is_ok())
                })
            });
            if !may_differ {
                continue;
            }
            let wanted = group.subscribed_topics(&mut self.patterns, topics);
            let hash = ConsumerGroup::hash_of(&wanted, topics);
            if hash != group.topics_hash {
                group.topics_hash = hash;
                group.bump_epoch(id, (reasons::TOPICS_CHANGED, None), &mut self.effects);
            }
        }
    }

    /// Removes the members whose session timeout or rebalance timeout has expired.
    pub(crate) fn check_consumer_timeouts(&mut self, now: Now, id: &str, topics: &dyn Topics) {
        let group = self.groups.get(id).and_then(|group| group.consumer());
        let members = group.into_iter().flat_map(|group| &group.members);
        let late = members.filter(|(_, member)| {
            member.expires_at <= now.ms || member.rebalance_deadline.is_some_and(|by| by <= now.ms)
        });
        let Some((_, first)) = late.clone().next() else { return };
        let reason = reasons::timeout_reason(first.expires_at, now.ms);
        let late: Vec<String> = late.map(|(member_id, _)| member_id.clone()).collect();
        self.remove_consumers(now, id, &late, reason, topics);
    }
}
