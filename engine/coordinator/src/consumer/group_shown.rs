//! The ConsumerGroupDescribe handler.

use super::partitions::{Held, Partitions, to_wire};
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
        let mut described =
            DescribedConsumerGroup { group_id: id.to_owned(), ..Default::default() };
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
        let target = |target: &Partitions| DescribedAssignment {
            topic_partitions: target
                .iter()
                .map(|(topic, of_topic)| one(*topic, of_topic.iter().copied().collect()))
                .collect(),
        };
        let held = |held: &Held| DescribedAssignment {
            topic_partitions: to_wire(held)
                .into_iter()
                .map(|topic| one(topic.topic_id, topic.partitions))
                .collect(),
        };
        described.group_state = group.state().name().to_owned();
        described.group_epoch = group.epoch;
        described.assignment_epoch = group.assignment_epoch;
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
                    assignment: held(&member.current.assigned),
                    target_assignment: target(group.target_of(member_id)),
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
