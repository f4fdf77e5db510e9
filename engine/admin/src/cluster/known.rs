//! What a cluster says of its brokers and partitions.

use crate::config;
use crate::failures;
use crate::failures::refused;
use crate::offsets::Partition;
use crate::view::warn;
use client::Cluster;
use model::ErrorCode;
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
    let parse = |(topic, min): (String, String)| match min.parse() {
        Ok(min) => Ok((topic, min)),
        Err(_) => Err(format!("{topic}: the broker reports min.insync.replicas={min:?}")),
    };
    told.into_iter().map(parse).collect()
}

/// How many are to be in sync for `acks=all`: nobody needs more than there are.
pub(super) fn needed(
    min: &BTreeMap<String, usize>,
    id: &Partition,
    one: &MetadataPartition,
) -> usize {
    min.get(&id.0).copied().unwrap_or(1).min(one.replica_nodes.len())
}

/// The active controller's description of the quorum, or the error that came in its place. There is
/// neither if the cluster has no controllers of its own.
pub(super) async fn describe_quorum(
    cluster: &mut Cluster,
) -> Result<Option<Result<DescribedQuorumPartition, ErrorCode>>, String> {
    if !cluster.speaks(ApiKey::DescribeQuorum).await? {
        return Ok(None);
    }
    let response: DescribeQuorumResponse =
        cluster.ask_through(&DescribeQuorumRequest::of_metadata()).await?;
    let quorum = response.metadata().filter(|_| response.error_code == 0);
    let error = ErrorCode::from_code(quorum.map_or(response.error_code, |one| one.error_code));
    Ok(Some(quorum.filter(|one| one.error_code == 0).cloned().ok_or(error)))
}

/// As `describe_quorum`, for a command that can do without the permission to describe it.
pub(super) async fn quorum(
    cluster: &mut Cluster,
) -> Result<Option<DescribedQuorumPartition>, String> {
    let failure = |error: ErrorCode| refused("cannot describe the quorum", error.code(), None);
    match describe_quorum(cluster).await?.transpose() {
        Err(error @ ErrorCode::ClusterAuthorizationFailed) => {
            warn(&failure(error));
            Ok(None)
        }
        other => other.map_err(failure),
    }
}

/// The time of the active controller, which has all of its own log; negative: it does not say.
pub(super) fn now_ms(quorum: &DescribedQuorumPartition) -> i64 {
    quorum.current_voters.iter().map(|one| one.last_caught_up_timestamp).max().unwrap_or(-1)
}
