//! A member of a share group, as its client library is.

use super::Client;
use wire::messages::*;

/// A member that fetches from one partition of a topic.
pub(crate) struct Sharer {
    pub(crate) client: Client,
    group: String,
    id: String,
    pub(crate) topic: model::TopicId,
    /// The one that it fetches from.
    pub(crate) partition: i32,
    epoch: i32,
    pub(crate) session_epoch: i32,
    /// Its requests say that it has lost the partition.
    pub(crate) forgets: bool,
}

pub(crate) fn given(first_offset: i64, last_offset: i64, delivery_count: i16) -> AcquiredRecords {
    AcquiredRecords { first_offset, last_offset, delivery_count }
}

/// Accepts (1), releases (2), rejects (3) or renews (4).
pub(crate) fn said(first_offset: i64, last_offset: i64, what: i8) -> AcknowledgementBatch {
    AcknowledgementBatch { first_offset, last_offset, acknowledge_types: vec![what] }
}

/// Sets something on a group; returns the error.
pub(crate) fn set_on_group(client: &mut Client, group: &str, name: &str, value: &str) -> i16 {
    set_on(client, (32, group), name, value)
}

/// Sets something on a topic; returns the error.
pub(crate) fn set_on_topic(client: &mut Client, topic: &str, name: &str, value: &str) -> i16 {
    set_on(client, (2, topic), name, value)
}

fn set_on(client: &mut Client, (kind, whose): (i8, &str), name: &str, value: &str) -> i16 {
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
    let answer: IncrementalAlterConfigsResponse = client.ask(&request, 1);
    answer.responses[0].error_code
}

impl Sharer {
    /// Joins a group that wants a topic.
    pub(crate) fn join(mut client: Client, group: &str, id: &str, topic: &str) -> Self {
        let request = ShareGroupHeartbeatRequest {
            group_id: group.to_owned(),
            member_id: id.to_owned(),
            subscribed_topic_names: Some(vec![topic.to_owned()]),
            ..Default::default()
        };
        let answer: ShareGroupHeartbeatResponse = client.ask(&request, 1);
        assert_eq!(answer.error_code, 0, "{answer:?}");
        let assigned = answer.assignment.expect("a member is told what it has");
        let topic = assigned.topic_partitions[0].topic_id;
        let (group, id, epoch) = (group.to_owned(), id.to_owned(), answer.member_epoch);
        Self { client, group, id, topic, partition: 0, epoch, session_epoch: 0, forgets: false }
    }

    /// A heartbeat; how many partitions the member is told to have, 0 if that is not news.
    pub(crate) fn beat(&mut self) -> usize {
        let request = ShareGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            ..Default::default()
        };
        let answer: ShareGroupHeartbeatResponse = self.client.ask(&request, 1);
        assert_eq!(answer.error_code, 0, "{answer:?}");
        self.epoch = answer.member_epoch;
        answer.assignment.map_or(0, |all| all.topic_partitions[0].partitions.len())
    }

    pub(crate) fn leave(mut self) {
        self.epoch = -1;
        self.beat();
    }

    pub(crate) fn ask(&mut self, said: Vec<AcknowledgementBatch>) -> ShareFetchResponse {
        let partition =
            ShareFetchPartition { partition_index: self.partition, acknowledgement_batches: said };
        let request = ShareFetchRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.session_epoch,
            max_records: 100,
            batch_size: 100,
            topics: vec![ShareFetchTopic { topic_id: self.topic, partitions: vec![partition] }],
            forgotten_topics_data: Vec::from_iter(self.forgets.then(|| TopicIdPartitions {
                topic_id: self.topic,
                partitions: vec![self.partition],
            })),
            ..Default::default()
        };
        self.client.ask(&request, 2)
    }

    /// What it is given, and the error of what it says of earlier records.
    pub(crate) fn fetch(&mut self, said: Vec<AcknowledgementBatch>) -> (Vec<AcquiredRecords>, i16) {
        let answer = self.ask(said);
        assert_eq!(answer.error_code, 0, "{answer:?}");
        self.session_epoch += 1;
        let partitions = answer.responses.into_iter().flat_map(|topic| topic.partitions);
        let Some(partition) = partitions.into_iter().next() else { return (Vec::new(), 0) };
        assert_eq!(partition.error_code, 0, "{partition:?}");
        assert_eq!(partition.records.is_empty(), partition.acquired_records.is_empty());
        (partition.acquired_records, partition.acknowledge_error_code)
    }
}
