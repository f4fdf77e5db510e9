//! The ConsumerGroupDescribe handler.

use super::member::CurrentAssignment;
use super::partitions::{Partitions, each};
use crate::group_coordinator::GroupCoordinator;
use crate::step::Topics;
use model::{ErrorCode, TopicId};
use wire::messages::{
    DescribedAssignment, DescribedConsumer, DescribedConsumerGroup, DescribedTopicPartitions,
};

/// The `member_type` values of the response (KIP-1099).
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

impl GroupCoordinator {
    /// Describes a consumer group, with the current and target assignment of each member.
    #[must_use]
    pub fn describe_consumer_group(&self, id: &str, topics: &dyn Topics) -> DescribedConsumerGroup {
        let mut described = DescribedConsumerGroup::default();
        let known = self.groups.get(id);
        let Some(group) = known.and_then(|group| group.consumer()) else {
            described.error_code = ErrorCode::GroupIdNotFound.code();
            let why = if known.is_some() { "is not a consumer group" } else { "not found" };
            described.error_message = Some(format!("Group {id} {why}."));
            return described;
        };
        let one = |topic_id: TopicId, partitions: Vec<i32>| DescribedTopicPartitions {
            topic_id,
            topic_name: topics.name_of(topic_id).unwrap_or_default().to_owned(),
            partitions,
        };
        let shown = |partitions: &Partitions| DescribedAssignment {
            topic_partitions: partitions
                .iter()
                .map(|(topic, of_topic)| one(*topic, of_topic.iter().copied().collect()))
                .collect(),
        };
        // A member owns a partition until it has confirmed the revocation.
        let owned = |current: &CurrentAssignment| {
            let mut owned = Partitions::new();
            for (topic, partition) in each(&current.assigned).chain(each(&current.revoking)) {
                owned.entry(topic).or_default().insert(partition);
            }
            shown(&owned)
        };
        described.group_state = group.state().name().into();
        described.group_epoch = group.epoch;
        // An empty group has nothing to assign, so its assignment is never behind.
        described.assignment_epoch = match group.members.is_empty() {
            true => group.epoch,
            false => group.assignment_epoch,
        };
        described.assignor_name =
            group.assignor(self.config.consumer.assignors[0]).name().to_owned();
        described.members = group
            .members
            .iter()
            .map(|(member_id, member)| {
                let metadata = &member.metadata;
                DescribedConsumer {
                    member_id: member_id.clone(),
                    instance_id: metadata.instance_id.clone(),
                    rack_id: metadata.rack_id.clone(),
                    member_epoch: member.current.epoch,
                    client_id: metadata.client_id.clone(),
                    client_host: metadata.client_host.clone(),
                    subscribed_topic_names: metadata.topics.iter().cloned().collect(),
                    subscribed_topic_regex: Some(metadata.pattern.clone()),
                    assignment: owned(&member.current),
                    target_assignment: shown(group.target_of(member_id)),
                    member_type: match metadata.classic {
                        Some(_) => CLASSIC_MEMBER,
                        None => CONSUMER_MEMBER,
                    },
                }
            })
            .collect();
        described
    }
}
