//! Online migration of a group from the classic protocol to the consumer protocol and back
//! (KIP-848).

use super::group::{ConsumerGroup, held_since};
use super::member::{ClassicMember, CurrentAssignment, Member, MemberMetadata};
use super::partitions::{Held, Partitions};
use super::refused::Refused;
use crate::classic::group::{CONSUMER, ClassicGroup, GroupState, Member as OldMember};
use crate::group::{Group, Kind};
use crate::group_coordinator::GroupCoordinator;
use crate::rebalance_event as reasons;
use crate::step::{Now, Topics};
use model::{ErrorCode, GroupId, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use wire::consumer_protocol::{assignment, partitions_of, read_subscription};

impl GroupCoordinator {
    /// Ensures that the group is a consumer group, by creating it or by upgrading a classic group.
    pub(super) fn create_or_upgrade_consumer_group(
        &mut self,
        now: Now,
        id: &str,
        topics: &dyn Topics,
    ) -> Result<(), Refused> {
        if !self.has_capacity_for(id) {
            let why =
                "this partition of __consumer_offsets has reached weir.groups.per.partition.max";
            return Err(Refused(ErrorCode::GroupMaxSizeReached, why.to_owned()));
        }
        self.close_streams_group(now, id);
        let group = self.groups.entry(GroupId::new(id)).or_insert_with(|| Group::new(now.unix_ms));
        let classic = match &mut group.kind {
            Kind::Classic(classic) => classic,
            Kind::Consumer(_) => return Ok(()),
            Kind::Share(_) | Kind::Streams(_) => {
                let why = format!("group {id} is not a consumer group");
                return Err(Refused(ErrorCode::GroupIdNotFound, why));
            }
        };
        self.topic_index.assigned.insert(GroupId::new(id));
        let opened = if classic.is(GroupState::Empty) {
            ConsumerGroup::new(classic.generation.max(0), now.unix_ms)
        } else {
            let refused = |why: &str| {
                let why =
                    format!("group {id} uses the classic protocol and cannot be migrated: {why}");
                Err(Refused(ErrorCode::GroupIdNotFound, why))
            };
            if !self.config.consumer.migration.upgrade {
                return refused("group.consumer.migration.policy does not allow it");
            }
            if classic.members.len() >= self.config.consumer.size_max {
                return refused("the group has too many members");
            }
            match upgraded(now, classic, topics) {
                Some(opened) => opened,
                None => {
                    return refused(
                        "its members do not use the standard consumer subscription format",
                    );
                }
            }
        };
        let tombstones = group.tombstones(id);
        let waiting = match std::mem::replace(&mut group.kind, Kind::Consumer(Box::new(opened))) {
            Kind::Classic(classic) => classic.members,
            _ => unreachable!("the group was classic before the upgrade"),
        };
        self.effects.records.extend(tombstones);
        let group = self.groups[id].consumer().expect("created above");
        if !group.members.is_empty() {
            self.effects.records.extend(group.records(id));
        }
        for (member_id, member) in waiting {
            self.force_rejoin(&member_id, &member);
        }
        Ok(())
    }

    /// Converts a consumer group that has no consumer-protocol member to a classic group, and makes
    /// the remaining members rejoin. Returns false if the migration policy or the size limit
    /// forbids it. An empty group is always converted.
    pub(crate) fn downgrade_consumer_group(
        &mut self,
        now: Now,
        id: &str,
        topics: &dyn Topics,
    ) -> bool {
        let group = self.groups.get_mut(id).expect("the caller has checked that it exists");
        let Kind::Consumer(consumer) = &group.kind else { return false };
        let is_small = consumer.members.len() <= self.config.group_size_max;
        let may_go = self.config.consumer.migration.downgrade && is_small;
        if !consumer.members.is_empty() && !may_go {
            return false;
        }
        let classic = downgraded(now, consumer, topics);
        self.effects.records.extend(group.tombstones(id));
        group.kind = Kind::Classic(Box::new(classic));
        self.store(id);
        if !self.classic(id).members.is_empty() {
            self.prepare_rebalance(now, id, (reasons::DOWNGRADED, None));
        }
        true
    }
}

/// Converts a classic group to a consumer group in which every member keeps its partitions. Returns
/// `None` if the members do not use the standard consumer protocol format.
fn upgraded(now: Now, classic: &ClassicGroup, topics: &dyn Topics) -> Option<ConsumerGroup> {
    if classic.protocol_type.as_deref() != Some(CONSUMER) {
        return None;
    }
    let epoch = classic.generation.max(1);
    let mut group = ConsumerGroup::new(epoch, now.unix_ms);
    for (member_id, old) in &classic.members {
        let (_, metadata) = old.protocols.first()?;
        let subscription = read_subscription(metadata)?;
        let metadata = MemberMetadata {
            instance_id: old.instance_id.clone(),
            rack_id: subscription.rack_id,
            client_id: old.client_id.clone(),
            client_host: old.client_host.clone(),
            topics: subscription.topics.into_iter().collect(),
            rebalance_timeout_ms: i32::try_from(old.rebalance_timeout_ms).unwrap_or(i32::MAX),
            classic: Some(ClassicMember {
                session_timeout_ms: i32::try_from(old.session_timeout_ms).unwrap_or(i32::MAX),
                protocols: old.protocols.clone(),
            }),
            ..Default::default()
        };
        // During a rebalance the assignment is empty, but a cooperative member still consumes the
        // partitions that it reported as owned.
        let assigned =
            Some(partitions_of(&old.assignment)?).filter(|assigned| !assigned.is_empty());
        let mut target = by_id(&assigned.unwrap_or(subscription.owned), topics);
        // If the leader assigned a partition to two members, only the first keeps it.
        target.retain(|topic, of_topic| {
            of_topic.retain(|partition| group.is_free(*topic, *partition));
            !of_topic.is_empty()
        });
        let assigned = held_since(&target, epoch);
        group.set_metadata(member_id, metadata);
        let current =
            CurrentAssignment { epoch, previous_epoch: epoch, assigned, ..Default::default() };
        group.set_current(member_id, current);
        group.set_target(member_id, target);
        let member = group.members.get_mut(member_id).expect("inserted above");
        member.expires_at = now.ms + old.session_timeout_ms;
    }
    // Force a new target assignment. Topics may have grown since the leader's assignment, and only
    // the coordinator tracks them from now on.
    group.epoch = epoch.saturating_add(1);
    Some(group)
}

/// Converts topic names to topic ids, and omits topics and partitions that do not exist.
pub(super) fn by_id(partitions: &BTreeMap<String, Vec<i32>>, topics: &dyn Topics) -> Partitions {
    let mut found = Partitions::new();
    for (name, indexes) in partitions {
        if let Some((id, count)) = topics.find(name) {
            let there: BTreeSet<i32> =
                indexes.iter().copied().filter(|index| (0..count).contains(index)).collect();
            if !there.is_empty() {
                found.insert(id, there);
            }
        }
    }
    found
}

/// Converts topic ids to topic names, and omits topics that do not exist.
pub(super) fn by_name(held: &Held, topics: &dyn Topics) -> BTreeMap<String, Vec<i32>> {
    let named = |(topic, held): (&TopicId, &BTreeMap<i32, i32>)| {
        Some((topics.name_of(*topic)?.to_owned(), held.keys().copied().collect()))
    };
    held.iter().filter_map(named).collect()
}

/// Builds a classic group from the classic-protocol members of a consumer group.
fn downgraded(now: Now, group: &ConsumerGroup, topics: &dyn Topics) -> ClassicGroup {
    let mut classic = ClassicGroup::new(now.unix_ms);
    let speaks = |member: &Member| member.metadata.classic.clone();
    for (member_id, member) in &group.members {
        let Some(ClassicMember { session_timeout_ms, protocols }) = speaks(member) else {
            continue;
        };
        let old = OldMember {
            instance_id: member.metadata.instance_id.clone(),
            client_id: member.metadata.client_id.clone(),
            client_host: member.metadata.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms(),
            session_timeout_ms: u64::try_from(session_timeout_ms).unwrap_or(0),
            protocols,
            // The member consumes these partitions until it rejoins.
            assignment: assignment(&by_name(&member.current.assigned, topics)),
            expires_at: member.expires_at,
            ..OldMember::default()
        };
        classic.add(member_id, CONSUMER, old);
    }
    classic.generation = group.epoch;
    classic.protocol = classic.elect_protocol();
    if classic.members.is_empty() {
        // Offset retention counts from the time at which the last member left.
        classic.protocol_type = Some(CONSUMER.to_owned());
        classic.set_state(GroupState::Empty, group.empty_since);
    } else {
        classic.set_state(GroupState::Stable, now.unix_ms);
    }
    classic
}
