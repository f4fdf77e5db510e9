//! Reads the metadata of a shadow's source cluster, as a client does.

use crate::replication::source::{Source, SourcePartition, SourceTopic};
use client::Cluster;
use client::{ClientError, ErrorKind};
use model::{PartitionIndex, TopicId, TopicName, TopicPartition};
use std::collections::BTreeMap;

/// Returns the source's metadata, and whether it is complete. Topics with an error are omitted.
pub(super) async fn fetch_metadata(cluster: &mut Cluster) -> Result<(Source, bool), ClientError> {
    let response = cluster.metadata(None).await?;
    let is_all = response.topics.iter().all(|topic| topic.error_code == 0);
    let mut topics = BTreeMap::new();
    // A later refresh picks up the topics that have an error now.
    let mut all = Vec::new();
    for topic in response.topics.into_iter().filter(|topic| topic.error_code == 0) {
        let name = topic.name.unwrap_or_default();
        if topic.topic_id == TopicId::ZERO {
            return Err(ErrorKind::UnsupportedVersion.with(format!(
                "topic {name} has no id: the source is older than Kafka 2.8, or its inter.broker.protocol.version \
                 is; upgrade it first"
            )));
        }
        let Some(name) = TopicName::new(&name) else {
            return Err(ErrorKind::Malformed
                .with(format!("the source reports the invalid topic name {name:?}")));
        };
        let mut partitions = vec![
            SourcePartition {
                topic: name.clone(),
                leader: 0,
                leader_epoch: None,
                fetcher_number: 0
            };
            topic.partitions.len()
        ];
        for reported in topic.partitions {
            let index = usize::try_from(reported.partition_index).ok();
            let Some(place) = index.and_then(|index| partitions.get_mut(index)) else {
                return Err(ErrorKind::Unavailable.with(format!(
                    "the source does not report all partitions 0 to {} of {name}",
                    reported.partition_index
                )));
            };
            let leader_epoch = reported.leader_epoch.filter(|epoch| epoch.0 >= 0);
            (place.leader, place.leader_epoch) = (reported.leader_id, leader_epoch);
        }
        topics.insert(topic.topic_id, SourceTopic { name, partitions: partitions.len() as i32 });
        let id =
            |index| TopicPartition { topic_id: topic.topic_id, partition: PartitionIndex(index) };
        all.extend((0..).map(id).zip(partitions));
    }
    let at = |node: &client::Node| (node.id, node.address.clone());
    let brokers = cluster.nodes().iter().map(at).collect();
    Ok((
        Source {
            fetchers: BTreeMap::new(),
            cluster_id: response.cluster_id.unwrap_or_default(),
            brokers,
            topics,
            partitions: all.into_iter().collect(),
        },
        is_all,
    ))
}
