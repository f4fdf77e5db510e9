//! ShareGroupHeartbeat: a member joins, says that it is there, gets its assignment, leaves (KIP-932).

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

/// The epoch of who joins.
const JOINS: i32 = 0;
/// The epoch of who leaves.
const LEAVES: i32 = -1;
/// Bytes of topics' names that a member may want.
const TOPICS_BYTES_MAX: usize = 1024 * 1024;

/// What can be said of a request without its group.
fn check(asked: &ShareGroupHeartbeatRequest) -> Result<(), Refused> {
    let invalid = |why: &str| refuse(ErrorCode::InvalidRequest, why);
    if asked.member_id.trim().is_empty() {
        return invalid("the member id is empty; the client must generate one at startup");
    }
    if asked.group_id.trim().is_empty() {
        return invalid("the group id is empty");
    }
    if asked.rack_id.as_ref().is_some_and(|rack| rack.trim().is_empty()) {
        return invalid("the rack id is empty; omit it or set a value");
    }
    if asked.member_epoch < LEAVES {
        return invalid("the member epoch is below -1");
    }
    let topics = asked.subscribed_topic_names.as_deref();
    if asked.member_epoch == JOINS && topics.is_none_or(<[String]>::is_empty) {
        return invalid("a joining member must subscribe to topics");
    }
    let bytes: usize = topics.into_iter().flatten().map(|name| name.len() + 2).sum();
    if bytes > TOPICS_BYTES_MAX {
        return invalid("the subscribed topic names exceed 1 MiB");
    }
    Ok(())
}

/// Somebody may have asked for a place of the classic protocol and never taken it.
fn is_untaken(group: &Group) -> bool {
    !group.is_stored() && group.is_abandoned() && !group.has_offsets()
}

fn told(assigned: &Partitions) -> ShareGroupAssignment {
    let topic = |(topic_id, partitions): (_, &BTreeSet<i32>)| TopicIdPartitions {
        topic_id,
        partitions: partitions.iter().copied().collect(),
    };
    let topics = assigned.iter().filter(|(_, partitions)| !partitions.is_empty());
    ShareGroupAssignment { topic_partitions: topics.map(|(id, all)| topic((*id, all))).collect() }
}

impl ShareGroup {
    /// Whether a member may come with an epoch: its own, the one before, whose successor it may not have heard of, or
    /// 0 to begin anew.
    fn check_epoch(&self, member_id: &str, epoch: i32) -> Result<(), Refused> {
        let Some(member) = self.members.get(member_id) else {
            let why = format!("{member_id} is not a member; rejoin the group");
            return refuse(ErrorCode::UnknownMemberId, why);
        };
        if epoch == JOINS || epoch == member.epoch || epoch == member.previous_epoch {
            return Ok(());
        }
        let why =
            format!("the member epoch is {}, not {epoch}; the member must rejoin", member.epoch);
        refuse(ErrorCode::FencedMemberEpoch, why)
    }

    /// Whether a member may come, and say this of itself. True if it is new.
    fn admit(&self, asked: &ShareGroupHeartbeatRequest, size_max: usize) -> Result<bool, Refused> {
        let member_id = &asked.member_id;
        let is_new = asked.member_epoch == JOINS && !self.members.contains_key(member_id);
        if is_new && self.members.len() >= size_max {
            let why = format!("the group has reached its limit of {size_max} members");
            return refuse(ErrorCode::GroupMaxSizeReached, why);
        }
        if !is_new {
            self.check_epoch(member_id, asked.member_epoch)?;
        }
        if let Some(topics) = &asked.subscribed_topic_names {
            let others = self.members.iter().filter(|(id, _)| *id != member_id);
            let wanted = others.flat_map(|(_, member)| &member.metadata.topics).chain(topics);
            if wanted.map(|topic| 40 + topic.len()).sum::<usize>() > GROUP_BYTES_MAX {
                let why = "the metadata of the members exceeds the size limit of a group";
                return refuse(ErrorCode::GroupMaxSizeReached, why);
            }
        }
        Ok(is_new)
    }

    /// A change of members or topics: the next heartbeat makes a new target assignment.
    fn bump(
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

    /// Makes the target assignment, if members or topics changed since the last.
    fn renew_target(&mut self, id: &str, topics: &dyn Topics, records: &mut Vec<crate::LogRecord>) {
        if self.epoch <= self.assignment_epoch {
            return;
        }
        for changed in self.assign(topics) {
            records.push(records::target(id, &changed, self.target_of(&changed)));
        }
        records.push(records::assignment_epoch(id, self.assignment_epoch));
        if self.note_states(topics) {
            records.push(records::with_state(id, &self.with_state));
        }
    }
}

impl GroupCoordinator {
    /// A member of a share group says that it is there, and what changed.
    pub fn share_heartbeat(
        &mut self,
        now: Now,
        asked: &ShareGroupHeartbeatRequest,
        client: &Client,
        topics: &dyn Topics,
    ) -> ShareGroupHeartbeatResponse {
        let answer = check(asked).and_then(|()| match asked.member_epoch {
            LEAVES => self.leave_share_group(asked, topics),
            _ => self.share_beat(now, asked, client, topics),
        });
        if !self.effects.records.is_empty() {
            self.look_later(&asked.group_id);
        }
        answer.unwrap_or_else(|Refused(error, why)| ShareGroupHeartbeatResponse {
            error_code: error.code(),
            error_message: Some(why),
            ..Default::default()
        })
    }

    /// Partitions that this heartbeat will give to somebody and of which the group has no state yet, each with where that
    /// begins: -1 leaves it to who leads the partition; one that a topic got later begins with its first record.
    #[must_use]
    pub fn share_states_to_begin(
        &self,
        asked: &ShareGroupHeartbeatRequest,
        topics: &dyn Topics,
    ) -> Vec<(SharePartitionKey, i64)> {
        if check(asked).is_err() || asked.member_epoch == LEAVES {
            return Vec::new();
        }
        let found = self.groups.get(asked.group_id.as_str());
        let may_begin = asked.member_epoch == JOINS && self.has_place_for(&asked.group_id);
        // Nothing would ever delete the states of who is refused.
        let group = match found.map(|group| &group.kind) {
            Some(Kind::Share(group)) if group.admit(asked, self.config.share.size_max).is_ok() => {
                Some(group)
            }
            _ if may_begin && found.is_none_or(is_untaken) => None,
            _ => return Vec::new(),
        };
        let mut names = group.map(|group| group.subscribed_topics()).unwrap_or_default();
        names.extend(asked.subscribed_topic_names.iter().flatten().cloned());
        let mut new = Vec::new();
        for (topic, count) in names.iter().filter_map(|name| topics.find(name)) {
            let known = group.and_then(|group| group.with_state.all.get(&topic));
            let start = if known.is_some() { 0 } else { -1 };
            let is_new = |index: &i32| known.is_none_or(|(_, known)| !known.contains(index));
            let key =
                |partition| SharePartitionKey { group: asked.group_id.clone(), topic, partition };
            new.extend((0..count).filter(is_new).map(|index| (key(index), start)));
        }
        new
    }

    /// Partitions of which the log says that their states are yet to be begun, each with where, as `share_states_to_begin`.
    /// Apache Kafka's coordinator would begin them anew, whatever the group has done there since.
    #[must_use]
    pub fn share_states_owed(
        &self,
        id: &str,
        topics: &dyn Topics,
    ) -> Vec<(SharePartitionKey, i64)> {
        let Some(Kind::Share(group)) = self.groups.get(id).map(|group| &group.kind) else {
            return Vec::new();
        };
        let mut owed = Vec::new();
        for (topic, (_, added)) in &group.with_state.added {
            let has_grown = group.with_state.all[topic].1.len() > added.len();
            let key =
                |&partition| SharePartitionKey { group: id.to_owned(), topic: *topic, partition };
            let there = added.iter().filter(|_| topics.name_of(*topic).is_some());
            owed.extend(there.map(|index| (key(index), if has_grown { 0 } else { -1 })));
        }
        owed
    }

    /// These of `share_states_owed` are begun.
    pub fn on_share_states_begun(&mut self, id: &str, begun: &[(SharePartitionKey, i64)]) {
        let Some(Kind::Share(group)) = self.groups.get_mut(id).map(|group| &mut group.kind) else {
            return;
        };
        for (key, _) in begun {
            group
                .with_state
                .added
                .entry(key.topic)
                .and_modify(|(_, added)| _ = added.remove(&key.partition));
        }
        group.with_state.added.retain(|_, (_, added)| !added.is_empty());
        self.effects.records.push(records::with_state(id, &group.with_state));
    }

    /// Makes sure that there is this share group, which may have no members.
    ///
    /// # Errors
    /// There is a group of another kind, or there are too many.
    pub fn make_share_group(&mut self, now: Now, id: &str) -> Result<(), ErrorCode> {
        let is_new = !self.groups.contains_key(id);
        let group = self.open_share_group(now, id, true).map_err(|Refused(error, _)| error)?;
        if is_new {
            let records = group.records(id);
            self.effects.records.extend(records);
        }
        Ok(())
    }

    /// The group, if it is a share group; made for who joins.
    fn open_share_group(
        &mut self,
        now: Now,
        id: &str,
        joins: bool,
    ) -> Result<&mut ShareGroup, Refused> {
        if joins {
            if !self.has_place_for(id) {
                let why = "this partition of __consumer_offsets has reached weir.groups.per.partition.max";
                return refuse(ErrorCode::GroupMaxSizeReached, why);
            }
            let place = self.groups.entry(GroupId::new(id));
            let group = place.or_insert_with(|| Group::new(now.unix_ms));
            if is_untaken(group) {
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

    fn share_beat(
        &mut self,
        now: Now,
        asked: &ShareGroupHeartbeatRequest,
        client: &Client,
        topics: &dyn Topics,
    ) -> Result<ShareGroupHeartbeatResponse, Refused> {
        let (id, member_id) = (asked.group_id.as_str(), asked.member_id.as_str());
        let config = self.config.share.clone();
        let on_group = |name, unless_set| topics.set_on_group(id, name).unwrap_or(unless_set);
        let interval_ms =
            on_group("share.heartbeat.interval.ms", i64::from(config.heartbeat_interval_ms));
        let session_ms =
            on_group("share.session.timeout.ms", config.session_timeout_ms as i64) as u64;
        let mut records = Vec::new();
        let joins = asked.member_epoch == JOINS;
        let group = self.open_share_group(now, id, joins)?;
        let is_new = group.admit(asked, config.size_max)?;
        let member = group.members.entry(member_id.to_owned()).or_default();
        let before = &member.metadata;
        let wanted = asked.subscribed_topic_names.as_ref().map(|all| all.iter().cloned().collect());
        let metadata = ShareMemberMetadata {
            rack_id: asked.rack_id.clone().or_else(|| before.rack_id.clone()),
            client_id: client.id.clone(),
            client_host: client.host.clone(),
            topics: wanted.unwrap_or_else(|| before.topics.clone()),
        };
        let wants_other = metadata.topics != before.topics;
        if is_new || metadata != *before {
            records.push(records::member(id, member_id, &metadata));
            member.metadata = metadata;
        }
        let cause =
            (if is_new { reasons::JOINED } else { reasons::SUBSCRIPTION_CHANGED }, Some(member_id));
        let rebalance =
            (is_new || wants_other).then(|| group.bump(id, cause, topics, &mut records));
        group.renew_target(id, topics, &mut records);
        let (epoch, target) = (group.assignment_epoch, group.target_of(member_id).clone());
        let member = group.members.get_mut(member_id).expect("put in above");
        let is_other = member.assigned != target;
        if member.epoch != epoch || is_other {
            (member.previous_epoch, member.epoch) = (member.epoch, epoch);
            member.assigned = target;
            records.push(records::current(id, member_id, member));
        }
        member.expires_at = now.ms + session_ms;
        let is_told = is_other || asked.member_epoch != epoch;
        let answer = ShareGroupHeartbeatResponse {
            member_id: Some(member_id.to_owned()),
            member_epoch: epoch,
            heartbeat_interval_ms: interval_ms as i32,
            assignment: is_told.then(|| told(&member.assigned)),
            ..Default::default()
        };
        self.effects.records.extend(records);
        self.effects.rebalances.extend(rebalance);
        Ok(answer)
    }

    fn leave_share_group(
        &mut self,
        asked: &ShareGroupHeartbeatRequest,
        topics: &dyn Topics,
    ) -> Result<ShareGroupHeartbeatResponse, Refused> {
        let (id, member_id) = (asked.group_id.as_str(), asked.member_id.as_str());
        let now = Now { ms: 0, unix_ms: 0 };
        let group = self.open_share_group(now, id, false)?;
        group.check_epoch(member_id, JOINS)?;
        self.remove_share_members(id, &[member_id.to_owned()], reasons::LEFT, topics);
        Ok(ShareGroupHeartbeatResponse {
            member_id: Some(member_id.to_owned()),
            member_epoch: LEAVES,
            ..Default::default()
        })
    }

    /// Members are gone; the others share what they had with their next heartbeats.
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
            self.effects.records.extend(records::ends_of_member(id, member_id));
        }
        if let Some(first) = gone.first() {
            let rebalance =
                group.bump(id, (reason, Some(first)), topics, &mut self.effects.records);
            self.effects.rebalances.push(rebalance);
        }
    }

    /// Members that were silent for too long are out.
    pub(crate) fn look_at_share_group(&mut self, now: Now, id: &str, topics: &dyn Topics) {
        let Some(Kind::Share(group)) = self.groups.get(id).map(|group| &group.kind) else { return };
        let silent = group.members.iter().filter(|(_, member)| member.expires_at <= now.ms);
        let silent: Vec<String> = silent.map(|(member_id, _)| member_id.clone()).collect();
        self.remove_share_members(id, &silent, reasons::SESSION_EXPIRED, topics);
    }

    /// Topics came, went or grew: groups that want them are to assign anew, and know of no state of those that went.
    pub(crate) fn share_groups_follow(&mut self, topics: &dyn Topics) {
        for id in &self.topic_index.assigned {
            let Some(group) = self.groups.get_mut(id) else { continue };
            let Kind::Share(group) = &mut group.kind else { continue };
            let before = group.with_state.all.len();
            group.with_state.retain(|topic| topics.name_of(*topic).is_some());
            if group.with_state.all.len() != before {
                self.effects.records.push(records::with_state(id, &group.with_state));
            }
            if !group.members.is_empty() && group.hash_now(topics) != group.topics_hash {
                let cause = (reasons::TOPICS_CHANGED, None);
                let rebalance = group.bump(id, cause, topics, &mut self.effects.records);
                self.effects.rebalances.push(rebalance);
            }
        }
    }
}
