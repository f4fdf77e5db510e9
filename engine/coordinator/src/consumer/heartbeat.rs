//! ConsumerGroupHeartbeat: a member joins, says what it has, is led to its assignment, leaves (KIP-848, KIP-1082).

use super::admission::{Comer, JOINS, Known, LEAVES, LEAVES_FOR_NOW, Who, admit, check_leaving};
use super::group::ConsumerGroup;
use super::member::{CurrentAssignment, Goal, Member, MemberMetadata};
use super::partitions::{Partitions, are, read, told};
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

/// From this version on members choose their own ids (KIP-1082).
const OWN_MEMBER_ID_SINCE: i16 = 1;
/// Topics that a member may name, and bytes that it may say of itself.
const METADATA_BYTES_MAX: usize = 1024 * 1024;
/// An assignment walks all members. From so many on it is not made for each who comes or goes, but for all who did within a
/// millisecond for each ten members.
const LARGE_GROUP: usize = 1024;

/// What can be said of a request without its group.
fn check(
    version: i16,
    asked: &ConsumerGroupHeartbeatRequest,
    assignors: &[Assignor],
) -> Result<(), Refused> {
    let invalid = |why: &str| refuse(ErrorCode::InvalidRequest, why);
    let joins = asked.member_epoch == JOINS;
    if asked.member_id.trim().is_empty() && (!joins || version >= OWN_MEMBER_ID_SINCE) {
        return invalid("the member id is empty; the client must generate one at startup");
    }
    if asked.group_id.trim().is_empty() {
        return invalid("the group id is empty");
    }
    let is_blank = |text: &Option<String>| text.as_ref().is_some_and(|text| text.trim().is_empty());
    if is_blank(&asked.instance_id) || is_blank(&asked.rack_id) {
        return invalid("the instance id or the rack id is empty; omit it or set a value");
    }
    if asked.member_epoch < LEAVES_FOR_NOW {
        return invalid("the member epoch is below -2");
    }
    if asked.member_epoch == LEAVES_FOR_NOW && asked.instance_id.is_none() {
        return invalid("a temporary leave (epoch -2) requires the instance id of a static member");
    }
    if joins {
        if asked.rebalance_timeout_ms.is_none() {
            return invalid("a joining member must set its rebalance timeout");
        }
        if asked.topic_partitions.as_ref().is_some_and(|owned| !owned.is_empty()) {
            return invalid("a joining member must not own partitions");
        }
        if asked.subscribed_topic_names.is_none() && asked.subscribed_topic_regex.is_none() {
            return invalid("a joining member must subscribe to topics or a regular expression");
        }
    }
    if let Some(name) = &asked.server_assignor
        && !Assignor::named(name).is_some_and(|assignor| assignors.contains(&assignor))
    {
        let known: Vec<_> = assignors.iter().map(|assignor| assignor.name()).collect();
        let why = format!("assignor {name} is not supported; use one of: {}", known.join(", "));
        return refuse(ErrorCode::UnsupportedAssignor, why);
    }
    let names = asked.subscribed_topic_names.iter().flatten().map(|name| name.len() + 2);
    if names.sum::<usize>() > METADATA_BYTES_MAX {
        return invalid("the subscribed topic names exceed 1 MiB");
    }
    Ok(())
}

/// What a member says that it has. Who joins has nothing, also if it does not say so: librdkafka 2.12 leaves it out when
/// subscriptions change quickly, and would take a refusal for the end.
fn owned_in(asked: &ConsumerGroupHeartbeatRequest) -> Option<Partitions> {
    let said = asked.topic_partitions.as_deref().map(read);
    said.or_else(|| (asked.member_epoch == JOINS).then(Partitions::new))
}

impl MemberMetadata {
    /// What the member says of itself now, if that is something else.
    fn changed_by(&self, asked: &ConsumerGroupHeartbeatRequest, client: &Client) -> Option<Self> {
        fn is_new<T: PartialEq>(asked: &Option<T>, known: &Option<T>) -> bool {
            asked.is_some() && asked != known
        }
        let topics = asked.subscribed_topic_names.as_ref();
        let topics_differ = topics.is_some_and(|names| {
            !names.iter().all(|name| self.topics.contains(name))
                || names.iter().collect::<BTreeSet<_>>().len() != self.topics.len()
        });
        let is_other = topics_differ
            || asked.subscribed_topic_regex.as_ref().is_some_and(|regex| *regex != self.pattern)
            || is_new(&asked.instance_id, &self.instance_id)
            || is_new(&asked.rack_id, &self.rack_id)
            || is_new(&asked.server_assignor, &self.assignor)
            || asked.rebalance_timeout_ms.is_some_and(|ms| ms != self.rebalance_timeout_ms)
            || client.id != self.client_id
            || client.host != self.client_host
            || self.classic.is_some();
        is_other.then(|| Self {
            instance_id: asked.instance_id.clone().or_else(|| self.instance_id.clone()),
            rack_id: asked.rack_id.clone().or_else(|| self.rack_id.clone()),
            client_id: client.id.clone(),
            client_host: client.host.clone(),
            topics: match topics {
                Some(names) => names.iter().cloned().collect(),
                None => self.topics.clone(),
            },
            pattern: asked.subscribed_topic_regex.as_ref().unwrap_or(&self.pattern).clone(),
            rebalance_timeout_ms: asked.rebalance_timeout_ms.unwrap_or(self.rebalance_timeout_ms),
            assignor: asked.server_assignor.clone().or_else(|| self.assignor.clone()),
            classic: None,
        })
    }
}

impl Member {
    /// What a member hears; `is_other` says that it may use something else than before.
    fn answer(
        &self,
        asked: &ConsumerGroupHeartbeatRequest,
        member_id: String,
        is_other: bool,
        heartbeat_interval_ms: i32,
    ) -> ConsumerGroupHeartbeatResponse {
        // Who says everything has forgotten, or did not hear, what it was told last.
        let says_all = asked.rebalance_timeout_ms.is_some()
            && (asked.subscribed_topic_names.is_some() || asked.subscribed_topic_regex.is_some())
            && asked.topic_partitions.is_some();
        let has_other = owned_in(asked).is_some_and(|owned| !are(&self.current.assigned, &owned));
        let is_told = is_other || says_all || has_other || asked.member_epoch != self.current.epoch;
        let assignment =
            || ConsumerGroupAssignment { topic_partitions: told(&self.current.assigned) };
        ConsumerGroupHeartbeatResponse {
            member_id: Some(member_id),
            member_epoch: self.current.epoch,
            heartbeat_interval_ms,
            assignment: is_told.then(assignment),
            ..Default::default()
        }
    }
}

impl ConsumerGroup {
    /// Who this is, if it may come.
    fn admit(
        &self,
        asked: &ConsumerGroupHeartbeatRequest,
        member_id: String,
        size_max: usize,
    ) -> Result<Who, Refused> {
        let (epoch, instance_id) = (asked.member_epoch, asked.instance_id.as_deref());
        let holder = instance_id.and_then(|instance| self.static_members.get(instance));
        let comer = Comer { group_id: &asked.group_id, member_id, epoch, instance_id };
        let known = |member_id: &str| {
            let member = self.members.get(member_id)?;
            let owned = owned_in(asked);
            Some(Known {
                epoch: member.current.epoch,
                is_classic: member.metadata.classic.is_some(),
                is_accepted: member.current.accepts(epoch, owned.as_ref()),
            })
        };
        admit(comer, holder, &known, (self.members.len(), size_max))
    }

    /// Puts a member in the place of another; the same instance has its partitions.
    pub(crate) fn replace(&mut self, id: &str, old_id: &str, new_id: &str, effects: &mut Effects) {
        let target = self.target_of(old_id).clone();
        let old = self.remove(old_id).expect("asked for by who has it");
        effects.records.extend(records::ends_of_member(id, old_id));
        let current = CurrentAssignment { assigned: old.current.assigned, ..Default::default() };
        effects.records.push(records::member(id, new_id, &old.metadata));
        effects.records.push(records::target(id, new_id, &target));
        effects.records.push(records::current(id, new_id, &current));
        self.set_metadata(new_id, old.metadata);
        self.set_target(new_id, target);
        self.set_current(new_id, current);
    }

    /// A change of members or topics: the next heartbeat makes a new target assignment.
    pub(crate) fn bump(&mut self, id: &str, cause: Cause<'_>, effects: &mut Effects) {
        self.epoch = self.epoch.saturating_add(1);
        effects.rebalances.push(RebalanceEvent::new("consumer", id, self.epoch, cause));
        effects.records.push(records::epoch(id, self.epoch, self.topics_hash));
    }

    /// Takes in what a member, which may be new, says of itself.
    fn hear(
        &mut self,
        asked: &ConsumerGroupHeartbeatRequest,
        client: &Client,
        (member_id, is_new): (&str, bool),
        effects: &mut Effects,
    ) -> Result<(), Refused> {
        let id = asked.group_id.as_str();
        let known = self.members.get(member_id).map(|member| &member.metadata);
        let nothing = MemberMetadata::default();
        let before = known.unwrap_or(&nothing);
        let changed = before.changed_by(asked, client);
        if let Some(metadata) = changed.or_else(|| is_new.then(MemberMetadata::default)) {
            let wants_other =
                metadata.topics != before.topics || metadata.pattern != before.pattern;
            if !self.has_place_for(member_id, &metadata) {
                let why = "the metadata of the members exceeds the size limit of a group";
                return refuse(ErrorCode::GroupMaxSizeReached, why);
            }
            effects.records.push(records::member(id, member_id, &metadata));
            self.set_metadata(member_id, metadata);
            if is_new || wants_other {
                let reason = if is_new { reasons::JOINED } else { reasons::SUBSCRIPTION_CHANGED };
                self.bump(id, (reason, Some(member_id)), effects);
            }
            if wants_other && !is_new {
                // Its target has what it does not want any more.
                self.assigns_at = 0;
            }
        }
        Ok(())
    }

    /// Whether a target assignment is owed, and this heartbeat is to have it made.
    fn may_assign(&mut self, now: Now) -> bool {
        let members = self.members.len();
        let may = self.epoch > self.assignment_epoch && now.ms >= self.assigns_at;
        if may && members >= LARGE_GROUP {
            self.assigns_at = now.ms + members as u64 / 10;
        }
        may
    }

    /// Makes the target assignment, if members or topics changed since the last.
    pub(crate) fn renew_target(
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
        self.tell_patterns(id, patterns, &mut effects.records);
        for member_id in self.assign(default, patterns, topics) {
            effects.records.push(records::target(id, &member_id, self.target_of(&member_id)));
        }
        effects.records.push(records::assignment_epoch(id, self.assignment_epoch));
    }

    /// Leads a member to its target, as far as it can go now. True if what it may use is something else then.
    pub(crate) fn lead(
        &mut self,
        now: Now,
        (id, member_id): (&str, &str),
        came_with: i32,
        owned: Option<&Partitions>,
        effects: &mut Effects,
    ) -> bool {
        let goal = Goal {
            epoch: self.assignment_epoch,
            target: self.target_of(member_id),
            is_free: &|topic, partition| self.is_free(*topic, partition),
        };
        let current = &self.members[member_id].current;
        let Some(next) = current.next(&goal, came_with, owned) else { return false };
        let is_other = told(&next.assigned) != told(&current.assigned);
        effects.records.push(records::current(id, member_id, &next));
        self.set_current(member_id, next);
        self.members.get_mut(member_id).expect("it is there").await_step(now);
        is_other
    }
}

impl GroupCoordinator {
    /// A member of a consumer group says that it is there, and what changed.
    pub fn consumer_heartbeat(
        &mut self,
        now: Now,
        version: i16,
        asked: &ConsumerGroupHeartbeatRequest,
        client: &Client,
        topics: &dyn Topics,
    ) -> ConsumerGroupHeartbeatResponse {
        let checked = check(version, asked, &self.config.consumer.assignors);
        let is_known =
            self.groups.get(&*asked.group_id).is_some_and(|one| one.consumer().is_some());
        let answer = checked.and_then(|()| match asked.member_epoch {
            LEAVES | LEAVES_FOR_NOW => self.leave_consumer_group(now, asked, topics),
            _ => self.beat(now, asked, client, topics),
        });
        if !self.effects.records.is_empty() {
            // Who only says that it is there has no earlier deadline than before; and a group that was one of consumers
            // has no new deadline but that of who has come.
            let group = self.groups.get(&*asked.group_id).and_then(|group| group.consumer());
            match group.filter(|_| is_known) {
                None => self.look_later(&asked.group_id),
                Some(group) => {
                    let told = answer.as_ref().ok().and_then(|told| told.member_id.as_ref());
                    let member = group.members.get(told.unwrap_or(&asked.member_id));
                    if let Some(at) = member.map(Member::deadline) {
                        self.look_by(&asked.group_id, at);
                    }
                }
            }
        }
        answer.unwrap_or_else(|Refused(error, why)| ConsumerGroupHeartbeatResponse {
            error_code: error.code(),
            error_message: Some(why),
            ..Default::default()
        })
    }

    /// Whether a pattern can be used. One that is in use was looked at before.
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

    fn beat(
        &mut self,
        now: Now,
        asked: &ConsumerGroupHeartbeatRequest,
        client: &Client,
        topics: &dyn Topics,
    ) -> Result<ConsumerGroupHeartbeatResponse, Refused> {
        let id = asked.group_id.as_str();
        if let Some(pattern) = asked.subscribed_topic_regex.as_deref().filter(|p| !p.is_empty()) {
            self.check_pattern(pattern)?;
        }
        if asked.member_epoch == JOINS {
            self.open_consumer_group(now, id, topics)?;
        }
        let member_id = match asked.member_id.is_empty() {
            true => self.new_member_id("")[1..].to_owned(),
            false => asked.member_id.clone(),
        };
        let config = &self.config.consumer;
        let group = self.groups.get_mut(id).and_then(|group| group.consumer_mut());
        let Some(group) = group else {
            let why = format!("consumer group {id} does not exist");
            return refuse(ErrorCode::GroupIdNotFound, why);
        };
        let (effects, patterns) = (&mut self.effects, &mut self.patterns);
        let who = group.admit(asked, member_id, config.size_max)?;
        let is_new = matches!(who, Who::New(_));
        let member_id = match who {
            Who::Member(id) | Who::New(id) => id,
            Who::Replaces { old, new } => {
                group.replace(id, &old, &new, effects);
                new
            }
        };
        group.hear(asked, client, (&member_id, is_new), effects)?;
        if group.look_at_rights(now, &member_id, patterns, topics) {
            group.bump(id, (reasons::ACLS_CHANGED, Some(&member_id)), effects);
        }
        if group.may_assign(now) {
            group.renew_target(id, config.assignors[0], (patterns, topics), effects);
        }
        let owned = owned_in(asked);
        let is_other =
            group.lead(now, (id, &member_id), asked.member_epoch, owned.as_ref(), effects);
        let member = group.members.get_mut(&member_id).expect("put in above");
        let on_group = |name, unless_set| topics.set_on_group(id, name).unwrap_or(unless_set);
        let session_ms = on_group("consumer.session.timeout.ms", config.session_timeout_ms as i64);
        member.expires_at = now.ms + session_ms as u64;
        let interval_ms = i64::from(config.heartbeat_interval_ms);
        let interval_ms = on_group("consumer.heartbeat.interval.ms", interval_ms) as i32;
        Ok(member.answer(asked, member_id, is_other, interval_ms))
    }

    fn leave_consumer_group(
        &mut self,
        now: Now,
        asked: &ConsumerGroupHeartbeatRequest,
        topics: &dyn Topics,
    ) -> Result<ConsumerGroupHeartbeatResponse, Refused> {
        let (id, member_id) = (asked.group_id.as_str(), asked.member_id.as_str());
        let group = self.groups.get_mut(id).and_then(|group| group.consumer_mut());
        let Some(group) = group else {
            return refuse(
                ErrorCode::GroupIdNotFound,
                format!("consumer group {id} does not exist"),
            );
        };
        let holder = asked.instance_id.as_ref().map(|instance| group.static_members.get(instance));
        check_leaving(id, member_id, holder, group.members.contains_key(member_id))?;
        if asked.member_epoch == LEAVES_FOR_NOW {
            // It keeps what it has until its session ends.
            let assigned = group.members[member_id].current.assigned.clone();
            let current =
                CurrentAssignment { epoch: LEAVES_FOR_NOW, assigned, ..Default::default() };
            self.effects.records.push(records::current(id, member_id, &current));
            group.set_current(member_id, current);
            group.members.get_mut(member_id).expect("looked at above").step_by = None;
        } else {
            self.remove_consumers(now, id, &[member_id.to_owned()], reasons::LEFT, topics);
        }
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(member_id.to_owned()),
            member_epoch: asked.member_epoch,
            ..Default::default()
        })
    }

    /// Members are gone; the others share what they had with their next heartbeats.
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
            self.effects.records.extend(records::ends_of_member(id, member_id));
        }
        group.end_unused_patterns(id, &mut self.effects.records);
        if group.members.is_empty() {
            group.empty_since = now.unix_ms;
        } else if group.is_classic() && self.close_consumer_group(now, id, topics) {
            // Its members are in the epoch that is their generation now: they hear that they are to join again.
            return;
        }
        let group = self.groups.get_mut(id).and_then(|group| group.consumer_mut());
        group.expect("it did not go back").bump(id, (reason, Some(&gone[0])), &mut self.effects);
    }

    /// Groups that want topics which came, went or grew are to assign anew.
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
                group.bump(id, (reasons::TOPICS_CHANGED, None), &mut self.effects);
            }
        }
    }

    /// Members that were silent for too long, or do not do what they were asked, are out.
    pub(crate) fn look_at_consumers(&mut self, now: Now, id: &str, topics: &dyn Topics) {
        let group = self.groups.get(id).and_then(|group| group.consumer());
        let members = group.into_iter().flat_map(|group| &group.members);
        let late = members.filter(|(_, member)| {
            member.expires_at <= now.ms || member.step_by.is_some_and(|by| by <= now.ms)
        });
        let Some((_, first)) = late.clone().next() else { return };
        let reason = reasons::timeout_reason(first.expires_at, now.ms);
        let late: Vec<String> = late.map(|(member_id, _)| member_id.clone()).collect();
        self.remove_consumers(now, id, &late, reason, topics);
    }
}
