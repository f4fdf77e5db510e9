//! The ShareGroupDescribe handler, and access to the list of partitions for which a share group has
//! state.

use super::group::ShareGroup;
use super::member::NamedPartitions;
use crate::group::Kind;
use crate::group_coordinator::GroupCoordinator;
use crate::share::records;
use crate::step::Topics;
use model::{ErrorCode, TopicId};
use std::collections::BTreeSet;
use wire::messages::{
    DescribedAssignment, DescribedShareGroup, DescribedShareMember, DescribedTopicPartitions,
};

/// The name of the only share group assignor.
const ASSIGNOR: &str = "simple";

impl GroupCoordinator {
    fn share_group(&self, id: &str) -> Option<&ShareGroup> {
        match &self.groups.get(id)?.kind {
            Kind::Share(group) => Some(group),
            _ => None,
        }
    }

    /// Describes a share group and its members.
    #[must_use]
    pub fn describe_share_group(&self, id: &str, topics: &dyn Topics) -> DescribedShareGroup {
        let mut described = DescribedShareGroup::default();
        let Some(group) = self.share_group(id) else {
            described.error_code = ErrorCode::GroupIdNotFound.code();
            let is_there = self.groups.contains_key(id);
            let why = if is_there { "is not a share group" } else { "not found" };
            described.error_message = Some(format!("Group {id} {why}."));
            return described;
        };
        let topic = |(topic_id, partitions): (&TopicId, &BTreeSet<i32>)| DescribedTopicPartitions {
            topic_id: *topic_id,
            topic_name: topics.name_of(*topic_id).unwrap_or_default().to_owned(),
            partitions: partitions.iter().copied().collect(),
        };
        described.group_state = group.state().into();
        described.group_epoch = group.epoch;
        // An empty group has nothing to assign, so its assignment is never behind.
        described.assignment_epoch = match group.members.is_empty() {
            true => group.epoch,
            false => group.assignment_epoch,
        };
        described.assignor_name = ASSIGNOR.to_owned();
        let members = group.members.iter().map(|(member_id, member)| DescribedShareMember {
            member_id: member_id.clone(),
            rack_id: member.metadata.rack_id.clone(),
            member_epoch: member.epoch,
            client_id: member.metadata.client_id.clone(),
            client_host: member.metadata.client_host.clone(),
            subscribed_topic_names: member.metadata.topics.iter().cloned().collect(),
            assignment: DescribedAssignment {
                topic_partitions: member.assigned.iter().map(topic).collect(),
            },
        });
        described.members = members.collect();
        described
    }

    /// Whether the id belongs to a share group or to no group at all.
    #[must_use]
    pub fn may_be_share_group(&self, id: &str) -> bool {
        self.share_group(id).is_some() || !self.groups.contains_key(id)
    }

    /// The partitions for which the group has share-partition state, by topic, and whether the
    /// group has members. Returns `None` if the id is not a share group.
    #[must_use]
    pub fn share_states_of(&self, id: &str) -> Option<(Vec<(TopicId, Vec<i32>)>, bool)> {
        let group = self.share_group(id)?;
        let all = group.state_partitions.all.iter();
        let all =
            all.map(|(topic, (_, partitions))| (*topic, partitions.iter().copied().collect()));
        Some((all.collect(), !group.members.is_empty()))
    }

    /// Whether the group starts this partition at its first record, regardless of
    /// `share.auto.offset.reset`. That applies to a partition that was added to a topic that the
    /// group already consumed. Returns `None` if the group has no state for the partition.
    #[must_use]
    pub fn share_starts_at_earliest(&self, id: &str, topic: TopicId, index: i32) -> Option<bool> {
        let with_state = &self.share_group(id)?.state_partitions;
        let has =
            |all: &NamedPartitions| all.get(&topic).is_some_and(|(_, all)| all.contains(&index));
        has(&with_state.all).then(|| has(&with_state.added))
    }

    /// Updates and persists the list of partitions that have share-partition state. Removes the
    /// topics in `forgotten` if the group is empty, and adds the partitions in `new`.
    pub fn change_share_states(
        &mut self,
        id: &str,
        forgotten: &[TopicId],
        new: &[(TopicId, String, i32)],
    ) {
        let Some(Kind::Share(group)) = self.groups.get_mut(id).map(|group| &mut group.kind) else {
            return;
        };
        // A member that has joined in the meantime may fetch from these topics, so keep them.
        if group.members.is_empty() {
            group.state_partitions.retain(|topic| !forgotten.contains(topic));
        }
        for (topic, name, partition) in new {
            group.state_partitions.note(*topic, name, *partition, false);
        }
        self.effects.records.push(records::state_partitions(id, &group.state_partitions));
    }
}
