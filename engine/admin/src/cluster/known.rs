//! What a cluster says of its brokers and partitions.

use crate::config;
use crate::failures;
use crate::failures::refused;
use crate::offsets::Partition;
use client::Cluster;
use model::text::printable;
use std::collections::BTreeMap;
use std::io::Write;
use wire::ApiKey;
use wire::messages::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse, DescribeQuorumRequest,
    DescribeQuorumResponse, DescribedQuorumPartition, MetadataPartition,
};

/// How long controllers have for what they are asked.
pub(super) const TIMEOUT_MS: i32 = 30_000;

/// The brokers that are registered, also those that are away where the cluster tells of them.
pub(super) async fn registered(
    cluster: &mut Cluster,
) -> Result<(String, Vec<DescribeClusterBroker>), String> {
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    let mut told: DescribeClusterResponse = cluster.ask(&request).await?;
    if told.error_code != 0 {
        return Err(refused("the cluster", told.error_code, told.error_message.as_deref()));
    }
    told.brokers.sort_by_key(|broker| broker.broker_id);
    Ok((told.cluster_id, told.brokers))
}

/// The partitions of these topics, or of all.
pub(super) async fn all_partitions(
    cluster: &mut Cluster,
    topics: Vec<String>,
) -> Result<BTreeMap<Partition, MetadataPartition>, String> {
    let metadata = cluster.metadata((!topics.is_empty()).then_some(topics)).await?;
    let mut found = BTreeMap::new();
    for topic in metadata.topics {
        let name = topic.name.unwrap_or_default();
        if topic.error_code != 0 {
            return Err(refused(&name, topic.error_code, None));
        }
        let own = topic.partitions.into_iter();
        found.extend(own.map(|one| ((name.clone(), one.partition_index), one)));
    }
    Ok(found)
}

/// For people who read along; standard output is the plan's.
pub(super) fn tell(text: &str) {
    for line in failures::split(text) {
        let _ = writeln!(std::io::stderr(), "{}", printable(line));
    }
}

pub(super) fn lacks(partition: &MetadataPartition) -> Vec<i32> {
    let missing = |id: &&i32| !partition.isr_nodes.contains(id);
    partition.replica_nodes.iter().filter(missing).copied().collect()
}

/// `min.insync.replicas` of the topics of these partitions, as far as it is known.
pub(super) async fn in_sync_min<'p>(
    cluster: &mut Cluster,
    partitions: impl Iterator<Item = &'p Partition>,
) -> Result<BTreeMap<String, usize>, String> {
    let topics = partitions.map(|(topic, _)| topic.clone()).collect();
    let told = config::of_topics(cluster, topics, "min.insync.replicas").await?;
    Ok(told.into_iter().map(|(topic, min)| (topic, min.parse().unwrap_or(1))).collect())
}

/// How many are to be in sync for `acks=all`: nobody needs more than there are.
pub(super) fn needed(
    min: &BTreeMap<String, usize>,
    id: &Partition,
    one: &MetadataPartition,
) -> usize {
    min.get(&id.0).copied().unwrap_or(1).min(one.replica_nodes.len())
}

/// What the active controller says of all of them, if the cluster has controllers of its own.
pub(super) async fn quorum(
    cluster: &mut Cluster,
) -> Result<Option<DescribedQuorumPartition>, String> {
    if !cluster.speaks(ApiKey::DescribeQuorum).await? {
        return Ok(None);
    }
    let request = DescribeQuorumRequest::of_metadata();
    let told: DescribeQuorumResponse = cluster.ask_through(&request).await?;
    Ok(told.metadata().filter(|partition| partition.error_code == 0).cloned())
}

/// The time of the active controller, which has all of its own log; negative: it does not say.
pub(super) fn now_ms(quorum: &DescribedQuorumPartition) -> i64 {
    quorum.current_voters.iter().map(|one| one.last_caught_up_timestamp).max().unwrap_or(-1)
}
