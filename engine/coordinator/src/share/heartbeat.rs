//! The ShareGroupHeartbeat handler: members join, renew their sessions, receive their assignments,
//! and leave (KIP-932).

use super::group::ShareGroup;
use super::member::ShareMemberMetadata;
use super::records;
use super::state::SharePartitionKey;
use crate::classic::group::GROUP_BYTES_MAX;
use crate::consumer::partitions::Partitions;
use crate::consumer::refused::{Refused, refuse};
use crate::group::{Group, Kind};
use crate::group_coordinator::GroupCoordinator;
use crate::rebalance_event::{self as reasons, Cause, RebalanceEvent};
use crate::step::{Client, Now, Topics};
use model::{ErrorCode, GroupId};
use std::collections::BTreeSet;
use wire::messages::{
    ShareGroupAssignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    TopicIdPartitions,
};

/// The member epoch in a request to join the group.
const JOIN_EPOCH: i32 = 0;
/// The member epoch in a request to leave the group.
const LEAVE_EPOCH: i32 = -1;
/// The limit on the total size of the subscribed topic names in one request.
const TOPICS_BYTES_MAX: usize = 1024 * 1024;

/// Validates the parts of a request that do not depend on the group's state.
fn check(request: &ShareGroupHeartbeatRequest) -> Result<(), Refused> {
    let invalid = |why: &str| refuse(ErrorCode::InvalidRequest, why);
    if request.member_id.trim().is_empty() {
        return invalid("the member id is empty; the client must generate one at startup");
    }
    if request.group_id.trim().is_empty() {
        return invalid("the group id is empty");
    }
    if request.rack_id.as_ref().is_some_and(|rack| rack.trim().is_empty()) {
        return invalid("the rack id is empty; omit it or set a value");
    }
    if request.member_epoch < LEAVE_EPOCH {
        return invalid("the member epoch is below -1");
    }
    let topics = request.subscribed_topic_names.as_deref();
    if request.member_epoch == JOIN_EPOCH && topics.is_none_or(<[String]>::is_empty) {
        return invalid("a joining member must subscribe to topics");
    }
    let bytes: usize = topics.into_iter().flatten().map(|name| name.len() + 2).sum();
    if bytes > TOPICS_BYTES_MAX {
        return invalid("the subscribed topic names exceed 1 MiB");
    }
    Ok(())
}

/// Whether the group is an unpersisted placeholder without members or offsets, such as one left by
/// a classic member that never completed its join.
fn is_placeholder(group: &Group) -> bool {
    !group.is_stored() && group.is_abandoned() && !group.has_offsets()
}

fn to_wire(assigned: &Partitions) -> ShareGroupAssignment {
    let topic = |(topic_id, partitions): (_, &BTreeSet<i32>)| TopicIdPartitions {
        topic_id,
        partitions: partitions.iter().copied().collect(),
    };
    let topics = assigned.iter().filter(|(_, partitions)| !partitions.is_empty());
    ShareGroupAssignment { topic_partitions: topics.map(|(id, all)| topic((*id, all))).collect() }
}

impl ShareGroup {
    /// Validates a member epoch. It must be the current epoch, the previous epoch (the last
    /// response may have been lost), or 0 to rejoin.
    fn check_epoch(&self, member_id: &str, epoch: i32) -> Result<(), Refused> {
        let Some(member) = self.members.get(member_id) else {
            let why = format!("{member_id} is not a member; rejoin the group");
            return refuse(ErrorCode::UnknownMemberId, why);
        };
        if epoch == JOIN_EPOCH || epoch == member.epoch || epoch == member.previous_epoch {
            return Ok(());
        }
        let why =
            format!("the member epoch is {}, not {epoch}; the member must rejoin", member.epoch);
        refuse(ErrorCode::FencedMemberEpoch, why)
    }

    /// Validates the sender's epoch and the group's size limits. Returns true if the member is new.
    fn admit(
        &self,
        request: &ShareGroupHeartbeatRequest,
        size_max: usize,
    ) -> Result<bool, Refused> {
        let member_id = &request.member_id;
        let is_new = request.member_epoch == JOIN_EPOCH && !self.members.contains_key(member_id);
        if is_new && self.members.len() >= size_max {
            let why = format!("the group has reached its limit of {size_max} members");
            return refuse(ErrorCode::GroupMaxSizeReached, why);
        }
        if !is_new {
            self.check_epoch(member_id, request.member_epoch)?;
        }
        if let Some(topics) = &request.subscribed_topic_names {
            let others = self.members.iter().filter(|(id, _)| *id != member_id);
            let wanted = others.flat_map(|(_, member)| &member.metadata.topics).chain(topics);
            if wanted.map(|topic| 40 + topic.len()).sum::<usize>() > GROUP_BYTES_MAX {
                let why = "the metadata of the members exceeds the size limit of a group";
                return refuse(ErrorCode::GroupMaxSizeReached, why);
            }
        }
        Ok(is_new)
    }

    /// Increments the group epoch, so that a new target assignment is computed.
    fn bump_epoch(
        &mut self,
        id: &str,
        cause: Cause<'_>,
        topics: &dyn Topics,
        records: &mut Vec<crate::LogRecord>,
    ) -> RebalanceEvent {
        self.epoch = self.epoch.saturating_add(1);
        self.topics_hash = self.hash_now(topics);
        records.push(records::epoch(id, self.epoch, self.topics_hash));
        RebalanceEvent::new("share", id, self.epoch, cause)
    }

    /// Computes and persists a new target assignment if the group epoch is ahead of the assignment
    /// epoch.
    fn update_target_assignment(
        &mut self,
        id: &str,
        topics: &dyn Topics,
        records: &mut Vec<crate::LogRecord>,
    ) {
        if self.epoch <= self.assignment_epoch {
            return;
        }
        for changed in self.assign(topics) {
            records.push(records::target(id, &changed, self.target_of(&changed)));
        }
        records.push(records::assignment_epoch(id, self.assignment_epoch));
        if self.note_states(topics) {
            records.push(records::state_partitions(id, &self.state_partitions));
        }
    }
}

impl GroupCoordinator {
    /// Handles ShareGroupHeartbeat.
    pub fn share_heartbeat(
        &mut self,
        now: Now,
        request: &ShareGroupHeartbeatRequest,
        client: &Client,
        topics: &dyn Topics,
    ) -> ShareGroupHeartbeatResponse {
        let response = check(request).and_then(|()| match request.member_epoch {
            LEAVE_EPOCH => self.leave_share_group(request, topics),
            _ => self.handle_share_heartbeat(now, request, client, topics),
        });
        if !self.effects.records.is_empty() {
            self.schedule_check(&request.group_id);
        }
        response.unwrap_or_else(|Refused(error, why)| ShareGroupHeartbeatResponse {
            error_code: error.code(),
            error_message: Some(why),
            ..Default::default()
        })
    }

    /// The subscribed partitions whose share-partition state must be initialized for this
    /// heartbeat, each with its start offset. A new topic gets -1, which leaves the choice to the
    /// partition leader. A partition that was added to a known topic gets 0, so that the group
    /// starts at its first record.
    #[must_use]
    pub fn share_states_to_initialize(
        &self,
        request: &ShareGroupHeartbeatRequest,
        topics: &dyn Topics,
    ) -> Vec<(SharePartitionKey, i64)> {
        if check(request).is_err() || request.member_epoch == LEAVE_EPOCH {
            return Vec::new();
        }
        let found = self.groups.get(request.group_id.as_str());
        let may_begin =
            request.member_epoch == JOIN_EPOCH && self.has_capacity_for(&request.group_id);
        // Initialize nothing for a heartbeat that will be rejected, because that state would never
        // be deleted.
        let group = match found.map(|group| &group.kind) {
            Some(Kind::Share(group))
                if group.admit(request, self.config.share.size_max).is_ok() =>
            {
                Some(group)
            }
            _ if may_begin && found.is_none_or(is_placeholder) => None,
            _ => return Vec::new(),
        };
        let mut names = group.map(|group| group.subscribed_topics()).unwrap_or_default();
        names.extend(request.subscribed_topic_names.iter().flatten().cloned());
        let mut new = Vec::new();
        for (topic, count) in names.iter().filter_map(|name| topics.find(name)) {
            let known = group.and_then(|group| group.state_partitions.all.get(&topic));
            let start = if known.is_some() { 0 } else { -1 };
            let is_new = |index: &i32| known.is_none_or(|(_, known)| !known.contains(index));
            let key = |partition| SharePartitionKey {
                group: request.group_id.as_str().into(),
                topic,
                partition,
            };
            new.extend((0..count).filter(is_new).map(|index| (key(index), start)));
        }
        new
    }

    /// The partitions that the log still lists as initializing, with start offsets as in
    /// `share_states_to_initialize`. While they are listed, Apache Kafka's coordinator would
    /// initialize them again and discard the group's progress.
    #[must_use]
    pub fn initializing_share_states(
        &self,
        id: &str,
        topics: &dyn Topics,
    ) -> Vec<(SharePartitionKey, i64)> {
        let Some(Kind::Share(group)) = self.groups.get(id).map(|group| &group.kind) else {
            return Vec::new();
        };
        let mut initializing = Vec::new();
        for (topic, (_, added)) in &group.state_partitions.added {
            let has_grown = group.state_partitions.all[topic].1.len() > added.len();
            let key = |&partition| SharePartitionKey { group: id.into(), topic: *topic, partition };
            let there = added.iter().filter(|_| topics.name_of(*topic).is_some());
            initializing.extend(there.map(|index| (key(index), if has_grown { 0 } else { -1 })));
        }
        initializing
    }

    /// Persists that these partitions from `initializing_share_states` are now initialized.
    pub fn on_share_states_initialized(&mut self, id: &str, begun: &[(SharePartitionKey, i64)]) {
        let Some(Kind::Share(group)) = self.groups.get_mut(id).map(|group| &mut group.kind) else {
            return;
        };
        for (key, _) in begun {
            group
                .state_partitions
                .added
                .entry(key.topic)
                .and_modify(|(_, added)| _ = added.remove(&key.partition));
        }
        group.state_partitions.added.retain(|_, (_, added)| !added.is_empty());
        self.effects.records.push(records::state_partitions(id, &group.state_partitions));
    }

    /// Creates an empty share group if the id is unused.
    ///
    /// # Errors
    /// The id belongs to a group of another type, or the coordinator has reached its limit of
    /// groups.
    pub fn ensure_share_group(&mut self, now: Now, id: &str) -> Result<(), ErrorCode> {
        let is_new = !self.groups.contains_key(id);
        let group = self.open_share_group(now, id, true).map_err(|Refused(error, _)| error)?;
        if is_new {
            let records = group.records(id);
            self.effects.records.extend(records);
        }
        Ok(())
    }

    /// Returns the share group with this id. If `joins` is true, a missing group is created.
    fn open_share_group(
        &mut self,
        now: Now,
        id: &str,
        joins: bool,
    ) -> Result<&mut ShareGroup, Refused> {
        if joins {
            if !self.has_capacity_for(id) {
                let why = "this partition of __consumer_offsets has reached weir.groups.per.partition.max";
                return refuse(ErrorCode::GroupMaxSizeReached, why);
            }
            let place = self.groups.entry(GroupId::new(id));
            let group = place.or_insert_with(|| Group::new(now.unix_ms));
            if is_placeholder(group) {
                group.kind = Kind::Share(Box::default());
                self.topic_index.assigned.insert(GroupId::new(id));
            }
        }
        match self.groups.get_mut(id).map(|group| &mut group.kind) {
            Some(Kind::Share(group)) => Ok(group),
            Some(_) => {
                refuse(ErrorCode::GroupIdNotFound, format!("group {id} is not a share group"))
            }
            None => refuse(ErrorCode::GroupIdNotFound, format!("share group {id} does not exist")),
        }
    }

    fn handle_share_heartbeat(
        &mut self,
        now: Now,
        request: &ShareGroupHeartbeatRequest,
        client: &Client,
        topics: &dyn Topics,
    ) -> Result<ShareGroupHeartbeatResponse, Refused> {
        let (id, member_id) = (request.group_id.as_str(), request.member_id.as_str());
        let config = self.config.share.clone();
        let on_group = |name, unless_set| topics.group_config(id, name).unwrap_or(unless_set);
        let interval_ms =
            on_group("share.heartbeat.interval.ms", i64::from(config.heartbeat_interval_ms));
        let session_ms =
            on_group("share.session.timeout.ms", config.session_timeout_ms as i64) as u64;
        let mut records = Vec::new();
        let joins = request.member_epoch == JOIN_EPOCH;
        let group = self.open_share_group(now, id, joins)?;
        let is_new = group.admit(request, config.size_max)?;
        let member = group.members.entry(member_id.to_owned()).or_default();
        let before = &member.metadata;
        let wanted =
            request.subscribed_topic_names.as_ref().map(|all| all.iter().cloned().collect());
        let metadata = ShareMemberMetadata {
            rack_id: request.rack_id.clone().or_else(|| before.rack_id.clone()),
            client_id: client.id.clone(),
            client_host: client.host.clone(),
            topics: wanted.unwrap_or_else(|| before.topics.clone()),
        };
        let subscription_changed = metadata.topics != before.topics;
        if is_new || metadata != *before {
            records.push(records::member(id, member_id, &metadata));
            member.metadata = metadata;
        }
        let cause =
            (if is_new { reasons::JOINED } else { reasons::SUBSCRIPTION_CHANGED }, Some(member_id));
        let rebalance = (is_new || subscription_changed)
            .then(|| group.bump_epoch(id, cause, topics, &mut records));
        group.update_target_assignment(id, topics, &mut records);
        let (epoch, target) = (group.assignment_epoch, group.target_of(member_id).clone());
        let member = group.members.get_mut(member_id).expect("inserted above");
        let assignment_changed = member.assigned != target;
        if member.epoch != epoch || assignment_changed {
            (member.previous_epoch, member.epoch) = (member.epoch, epoch);
            member.assigned = target;
            records.push(records::current(id, member_id, member));
        }
        member.expires_at = now.ms + session_ms;
        let sends_assignment = assignment_changed || request.member_epoch != epoch;
        let response = ShareGroupHeartbeatResponse {
            member_id: Some(member_id.to_owned()),
            member_epoch: epoch,
            heartbeat_interval_ms: interval_ms as i32,
            assignment: sends_assignment.then(|| to_wire(&member.assigned)),
            ..Default::default()
        };
        self.effects.records.extend(records);
        self.effects.rebalances.extend(rebalance);
        Ok(response)
    }

    fn leave_share_group(
        &mut self,
        request: &ShareGroupHeartbeatRequest,
        topics: &dyn Topics,
    ) -> Result<ShareGroupHeartbeatResponse, Refused> {
        let (id, member_id) = (request.group_id.as_str(), request.member_id.as_str());
        let now = Now { ms: 0, unix_ms: 0 };
        let group = self.open_share_group(now, id, false)?;
        group.check_epoch(member_id, JOIN_EPOCH)?;
        self.remove_share_members(id, &[member_id.to_owned()], reasons::LEFT, topics);
        Ok(ShareGroupHeartbeatResponse {
            member_id: Some(member_id.to_owned()),
            member_epoch: LEAVE_EPOCH,
            ..Default::default()
        })
    }

    /// Removes members and bumps the group epoch, so that later heartbeats reassign their
    /// partitions.
    fn remove_share_members(
        &mut self,
        id: &str,
        gone: &[String],
        reason: &'static str,
        topics: &dyn Topics,
    ) {
        let Some(Kind::Share(group)) = self.groups.get_mut(id).map(|group| &mut group.kind) else {
            return;
        };
        for member_id in gone {
            group.remove(member_id);
            self.effects.records.extend(records::member_tombstones(id, member_id));
        }
        if let Some(first) = gone.first() {
            let rebalance =
                group.bump_epoch(id, (reason, Some(first)), topics, &mut self.effects.records);
            self.effects.rebalances.push(rebalance);
        }
    }

    /// Removes the members whose session has expired.
    pub(crate) fn check_share_timeouts(&mut self, now: Now, id: &str, topics: &dyn Topics) {
        let Some(Kind::Share(group)) = self.groups.get(id).map(|group| &group.kind) else { return };
        let silent = group.members.iter().filter(|(_, member)| member.expires_at <= now.ms);
        let silent: Vec<String> = silent.map(|(member_id, _)| member_id.clone()).collect();
        self.remove_share_members(id, &silent, reasons::SESSION_EXPIRED, topics);
    }

    /// Handles topic changes for share groups: drops deleted topics from the lists of state
    /// partitions, and bumps the epoch of each group whose subscribed topics changed.
    pub(crate) fn update_share_groups_for_topics(&mut self, topics: &dyn Topics) {
        for id in &self.topic_index.assigned {
            let Some(group) = self.groups.get_mut(id) else { continue };
            let Kind::Share(group) = &mut group.kind else { continue };
            let before = group.state_partitions.all.len();
            group.state_partitions.retain(|topic| topics.name_of(*topic).is_some());
            if group.state_partitions.all.len() != before {
                self.effects.records.push(records::state_partitions(id, &group.state_partitions));
            }
            if !group.members.is_empty() && group.hash_now(topics) != group.topics_hash {
                let cause = (reasons::TOPICS_CHANGED, None);
                let rebalance = group.bump_epoch(id, cause, topics, &mut self.effects.records);
                self.effects.rebalances.push(rebalance);
            }
        }
    }
}
