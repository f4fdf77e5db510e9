//! A minimal share consumer (KIP-932) for the process-level tests.

use super::Client;
use wire::messages::*;

/// A share group member that fetches from one partition of a topic.
pub(crate) struct ShareConsumer {
    pub(crate) client: Client,
    group: String,
    id: String,
    pub(crate) topic: model::TopicId,
    /// The partition to fetch from.
    pub(crate) partition: i32,
    epoch: i32,
    pub(crate) session_epoch: i32,
    /// Whether ShareFetch requests also list the partition in `forgotten_topics_data`.
    pub(crate) forgets_partition: bool,
}

pub(crate) fn acquired(
    first_offset: i64,
    last_offset: i64,
    delivery_count: i16,
) -> AcquiredRecords {
    AcquiredRecords { first_offset, last_offset, delivery_count }
}

/// Builds an acknowledgement of an offset range. The type is accept (1), release (2), reject (3) or
/// renew (4).
pub(crate) fn acknowledgement(
    first_offset: i64,
    last_offset: i64,
    acknowledge_type: i8,
) -> AcknowledgementBatch {
    AcknowledgementBatch { first_offset, last_offset, acknowledge_types: vec![acknowledge_type] }
}

/// Sets a group config and returns the error code.
pub(crate) fn set_group_config(client: &mut Client, group: &str, name: &str, value: &str) -> i16 {
    set_config(client, (32, group), name, value)
}

/// Sets a topic config and returns the error code.
pub(crate) fn set_topic_config(client: &mut Client, topic: &str, name: &str, value: &str) -> i16 {
    set_config(client, (2, topic), name, value)
}

fn set_config(client: &mut Client, (kind, whose): (i8, &str), name: &str, value: &str) -> i16 {
    let config = IncrementalConfig {
        name: name.to_owned(),
        config_operation: 0,
        value: Some(value.to_owned()),
    };
    let resource = IncrementalConfigsResource {
        resource_type: kind,
        resource_name: whose.to_owned(),
        configs: vec![config],
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let response: IncrementalAlterConfigsResponse = client.call(&request, 1);
    response.responses[0].error_code
}

impl ShareConsumer {
    /// Joins `group` with a subscription to `topic`.
    pub(crate) fn join(mut client: Client, group: &str, id: &str, topic: &str) -> Self {
        let request = ShareGroupHeartbeatRequest {
            group_id: group.to_owned(),
            member_id: id.to_owned(),
            subscribed_topic_names: Some(vec![topic.to_owned()]),
            ..Default::default()
        };
        let response: ShareGroupHeartbeatResponse = client.call(&request, 1);
        assert_eq!(response.error_code, 0, "{response:?}");
        let assigned = response.assignment.expect("the join response has an assignment");
        let topic = assigned.topic_partitions[0].topic_id;
        let (group, id, epoch) = (group.to_owned(), id.to_owned(), response.member_epoch);
        Self {
            client,
            group,
            id,
            topic,
            partition: 0,
            epoch,
            session_epoch: 0,
            forgets_partition: false,
        }
    }

    /// Sends a heartbeat. Returns the number of assigned partitions, or 0 if the response has no
    /// new assignment.
    pub(crate) fn heartbeat(&mut self) -> usize {
        let request = ShareGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            ..Default::default()
        };
        let response: ShareGroupHeartbeatResponse = self.client.call(&request, 1);
        assert_eq!(response.error_code, 0, "{response:?}");
        self.epoch = response.member_epoch;
        response.assignment.map_or(0, |all| all.topic_partitions[0].partitions.len())
    }

    pub(crate) fn leave(mut self) {
        self.epoch = -1;
        self.heartbeat();
    }

    pub(crate) fn share_fetch(&mut self, acks: Vec<AcknowledgementBatch>) -> ShareFetchResponse {
        let partition =
            ShareFetchPartition { partition_index: self.partition, acknowledgement_batches: acks };
        let request = ShareFetchRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.session_epoch,
            max_records: 100,
            batch_size: 100,
            topics: vec![ShareFetchTopic { topic_id: self.topic, partitions: vec![partition] }],
            forgotten_topics_data: Vec::from_iter(self.forgets_partition.then(|| {
                TopicIdPartitions { topic_id: self.topic, partitions: vec![self.partition] }
            })),
            ..Default::default()
        };
        self.client.call(&request, 2)
    }

    /// Sends a ShareFetch request with these acknowledgements. Returns the acquired records and the
    /// acknowledgement error code.
    pub(crate) fn fetch(&mut self, acks: Vec<AcknowledgementBatch>) -> (Vec<AcquiredRecords>, i16) {
        let response = self.share_fetch(acks);
        assert_eq!(response.error_code, 0, "{response:?}");
        self.session_epoch += 1;
        let partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
        let Some(partition) = partitions.into_iter().next() else { return (Vec::new(), 0) };
        assert_eq!(partition.error_code, 0, "{partition:?}");
        assert_eq!(partition.records.is_empty(), partition.acquired_records.is_empty());
        (partition.acquired_records, partition.acknowledge_error_code)
    }
}
