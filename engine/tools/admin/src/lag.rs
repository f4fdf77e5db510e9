//! Reads the lag of a group in each partition, and sums it for each topic.

use super::group_state::{GroupView, described, position};
use super::offsets::{EARLIEST, LATEST, Lookups, Partition};
use super::view::{View, remark};
use client::Cluster;
use client::lag::{Lag, Offsets, Total};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// A group's progress in one partition.
pub(super) struct PartitionLag {
    pub(super) partition: Partition,
    pub(super) offsets: Offsets,
    pub(super) lag: Lag,
    /// The index of a member to which the partition is assigned.
    pub(super) owner: Option<usize>,
}

/// Returns the group, and its lag in all partitions of the topics in which it has a committed offset
/// or a consumer. The partitions are sorted.
pub(super) async fn of_group(
    cluster: &mut Cluster,
    group: &str,
    lookups: &mut Lookups,
) -> Result<(GroupView, Vec<PartitionLag>), String> {
    let shown = described(cluster, group).await?;
    let position = position(cluster, group, shown.is_share).await?;
    // Several members of a share group may have a partition. One of them is shown.
    let mut owners = BTreeMap::new();
    for (owner, member) in shown.members.iter().enumerate() {
        for (topic, indexes) in member.assigned.iter().flatten() {
            owners.extend(indexes.iter().map(|index| ((topic.clone(), *index), owner)));
        }
    }
    let known = position.keys().chain(owners.keys()).cloned().collect();
    let partitions = with_rest_of_topics(cluster, known).await?;
    let ends = lookups.list(cluster, &partitions, LATEST).await?;
    let starts = lookups.list(cluster, &partitions, EARLIEST).await?;
    let lag = |partition: Partition| {
        let current = position.get(&partition);
        let offsets = Offsets {
            committed: current.map(|current| current.start),
            start: starts.get(&partition).copied(),
            end: ends.get(&partition).copied(),
            reported_lag: current.and_then(|current| current.lag),
        };
        PartitionLag {
            offsets,
            lag: Lag::of(offsets),
            owner: owners.get(&partition).copied(),
            partition,
        }
    };
    let lags: Vec<PartitionLag> = partitions.into_iter().map(lag).collect();
    warn_of_unread(group, Total::of(lags.iter().map(|one| one.lag)));
    Ok((shown, lags))
}

async fn with_rest_of_topics(
    cluster: &mut Cluster,
    mut partitions: BTreeSet<Partition>,
) -> Result<Vec<Partition>, String> {
    let mut topics = Vec::from_iter(partitions.iter().map(|(topic, _)| topic.clone()));
    topics.dedup();
    if !topics.is_empty() {
        for topic in cluster.metadata(Some(topics)).await?.topics {
            let name = topic.name.unwrap_or_default();
            partitions
                .extend(topic.partitions.iter().map(|one| (name.clone(), one.partition_index)));
        }
    }
    Ok(Vec::from_iter(partitions))
}

fn warn_of_unread(group: &str, total: Total) {
    if let Some(deleted @ 1..) = total.deleted {
        remark(&format!(
            "group {group}: {deleted} records were deleted before the group read them"
        ));
    }
    if total.is_ahead {
        remark(&format!(
            "group {group}: a committed offset is beyond the log end, so its consumer will reset it"
        ));
    }
    if let Some(records @ 1..) = total.uncommitted {
        remark(&format!(
            "group {group}: the lag omits {records} records in partitions without a committed offset"
        ));
    }
}

pub(super) fn view() -> View {
    View::new(&[
        "GROUP",
        "TOPIC",
        "STATE",
        "LAG",
        "MAX-LAG",
        "PARTITIONS",
        "UNASSIGNED",
        "UNCOMMITTED",
        "DELETED-UNREAD",
        "UNCOMMITTED-RECORDS",
    ])
}

/// Adds one row for each topic of `partitions`, which are sorted. Returns a failure for each topic
/// with an unavailable partition.
pub(super) fn add_rows(
    view: &mut View,
    group: &str,
    state: &str,
    partitions: &[PartitionLag],
) -> Vec<String> {
    let mut failures = Vec::new();
    for of_topic in partitions.chunk_by(|a, b| a.partition.0 == b.partition.0) {
        let (topic, lags) = (&of_topic[0].partition.0, of_topic.iter().map(|one| one.lag));
        failures.extend(of_topic.iter().find(|one| one.lag.is_unavailable()).map(|one| {
            let index = one.partition.1;
            format!("group {group}: the log end offset of {topic}-{index} is unavailable")
        }));
        let total = Total::of(lags.clone());
        view.row(vec![
            json!(group),
            json!(topic),
            json!(state),
            json!(total.records),
            json!(total.records.and(lags.clone().filter_map(|lag| lag.records).max())),
            json!(of_topic.len()),
            json!(of_topic.iter().filter(|one| one.owner.is_none()).count()),
            json!(lags.filter(|lag| !lag.is_committed).count()),
            json!(total.deleted),
            json!(total.uncommitted),
        ]);
    }
    failures
}
