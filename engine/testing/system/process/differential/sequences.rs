//! Sequences of requests on a fresh topic and group, for behaviour that only shows after several
//! steps.

use super::requests::{Generator, NOT_UTF8, TestRequest, placeholder};
use wire::messages::*;

impl Generator {
    /// Generates a multi-request scenario that creates a topic, commits an offset, removes the
    /// offset by deleting it, its topic or its group, and then examines the group.
    pub(crate) fn sequence(&mut self, number: u64) -> Vec<TestRequest> {
        let topic = format!("sequence-{number}");
        let group = format!("{topic}{}", self.pick(&["", NOT_UTF8]));
        let new =
            CreatableTopic { name: topic.clone(), num_partitions: Some(1), ..Default::default() };
        let create =
            CreateTopicsRequest { topics: vec![new], timeout_ms: 10_000, validate_only: false };
        let mut steps = vec![self.plain::<_, CreateTopicsResponse>(create, true)];
        for is_last in [false, false, true] {
            steps.extend(self.change_a_list(&topic, is_last));
        }
        steps.push(self.commit_to(&topic, &group));
        let invalid = TopicPartitionsTopic { name: NOT_UTF8.to_owned() };
        let describe =
            DescribeTopicPartitionsRequest { topics: vec![invalid], ..Default::default() };
        steps.push(self.plain::<_, DescribeTopicPartitionsResponse>(describe, false));
        let transactional_id = Some(format!("{topic}{NOT_UTF8}"));
        let init = InitProducerIdRequest {
            transactional_id,
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        steps.push(self.plain::<_, InitProducerIdResponse>(init, true));
        let partitions = vec![OffsetDeletePartition { partition_index: 0 }];
        let topics = vec![OffsetDeleteTopic { name: topic.clone(), partitions }];
        let delete_offset = OffsetDeleteRequest { group_id: group.clone(), topics };
        let delete_group = DeleteGroupsRequest { groups_names: vec![group.clone()] };
        let topics = vec![DeleteTopicState { name: Some(topic.clone()), ..Default::default() }];
        let delete_topic =
            DeleteTopicsRequest { topics, topic_names: vec![topic], timeout_ms: 10_000 };
        steps.push(match self.below(3) {
            0 => self.plain::<_, OffsetDeleteResponse>(delete_offset.clone(), true),
            1 => self.plain::<_, DeleteTopicsResponse>(delete_topic.clone(), true),
            _ => self.plain::<_, DeleteGroupsResponse>(delete_group.clone(), true),
        });
        let describe = DescribeGroupsRequest { groups: vec![group], ..Default::default() };
        steps.push(self.plain::<_, DescribeGroupsResponse>(describe, false));
        steps.push(self.plain::<_, OffsetDeleteResponse>(delete_offset, true));
        steps.push(self.plain::<_, DeleteGroupsResponse>(delete_group.clone(), true));
        steps.push(self.plain::<_, DeleteGroupsResponse>(delete_group, true));
        steps.push(self.plain::<_, DeleteTopicsResponse>(delete_topic, true));
        steps
    }

    fn commit_to(&mut self, topic: &str, group: &str) -> TestRequest {
        let committed_metadata = Some(self.pick(&["", NOT_UTF8]).to_owned());
        let partitions = vec![OffsetCommitPartition { committed_metadata, ..Default::default() }];
        let topic =
            OffsetCommitTopic { name: topic.to_owned(), topic_id: placeholder(topic), partitions };
        let commit = OffsetCommitRequest {
            group_id: group.to_owned(),
            topics: vec![topic],
            ..Default::default()
        };
        self.plain::<_, OffsetCommitResponse>(commit, true)
    }

    /// Sets, appends to or subtracts from a list-valued setting, and reads the result.
    fn change_a_list(&mut self, topic: &str, is_last: bool) -> [TestRequest; 2] {
        let policies = ["compact", "delete", "compact,delete", "delete, compact", "delete,delete"];
        let replicas = ["0:1", "0:1,1:1", "*", "0", "1:1, 0:1", "0:1,0:1"];
        let (name, values) = self.pick(&[
            ("cleanup.policy", &policies[..]),
            ("leader.replication.throttled.replicas", &replicas),
        ]);
        // The last two values have a space or repeat an element. Kafka hides both but stores them,
        // which affects appending and subtracting, so they are only set, and only as the last step.
        let config_operation = self.pick(&[0, 2, 3]);
        let values = &values[..values.len() - if is_last && config_operation == 0 { 0 } else { 2 }];
        let (name, value) = (name.to_owned(), Some(self.pick(values).to_owned()));
        let change = IncrementalConfig { name: name.clone(), config_operation, value };
        let resource_name = topic.to_owned();
        let resource = IncrementalConfigsResource {
            resource_type: 2,
            resource_name: resource_name.clone(),
            configs: vec![change],
        };
        let alter =
            IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        let resource = DescribeConfigsResource {
            resource_type: 2,
            resource_name,
            configuration_keys: Some(vec![name]),
        };
        let describe = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        [
            self.plain::<_, IncrementalAlterConfigsResponse>(alter, true),
            self.plain::<_, DescribeConfigsResponse>(describe, false),
        ]
    }
}
