//! The lag of groups, summed for each topic.

use super::offsets::Partition;
use super::view::{View, warn};
use client::Cluster;
use serde_json::json;
use std::collections::BTreeSet;

/// A group's progress in one partition.
pub(super) struct PartitionLag {
    pub(super) partition: Partition,
    pub(super) committed: Option<i64>,
    pub(super) end: Option<i64>,
    /// The offsets from `committed` to `end`, as in Kafka. It is unknown without one of them.
    pub(super) lag: Option<i64>,
    /// The part of the lag below the log start offset, which the group can never read.
    pub(super) deleted: Option<i64>,
    /// The index of a member to which the partition is assigned.
    pub(super) owner: Option<usize>,
}

/// Adds the partitions of the same topics that have neither a committed offset nor a consumer.
pub(super) async fn with_unread(
    cluster: &mut Cluster,
    mut lags: Vec<PartitionLag>,
) -> Result<Vec<PartitionLag>, String> {
    let known: BTreeSet<Partition> = lags.iter().map(|one| one.partition.clone()).collect();
    let topics: BTreeSet<String> = known.iter().map(|(topic, _)| topic.clone()).collect();
    if topics.is_empty() {
        return Ok(lags);
    }
    for topic in cluster.metadata(Some(topics.into_iter().collect())).await?.topics {
        let name = topic.name.unwrap_or_default();
        let all = topic.partitions.iter().map(|one| (name.clone(), one.partition_index));
        lags.extend(all.filter(|partition| !known.contains(partition)).map(|partition| {
            PartitionLag {
                partition,
                committed: None,
                end: None,
                lag: None,
                deleted: None,
                owner: None,
            }
        }));
    }
    lags.sort_by(|a, b| a.partition.cmp(&b.partition));
    Ok(lags)
}

/// Warns if retention or DeleteRecords has overtaken the group.
pub(super) fn warn_of_deleted(group: &str, partitions: &[PartitionLag]) {
    let deleted = partitions.iter().filter_map(|one| one.deleted).fold(0, i64::saturating_add);
    if deleted > 0 {
        warn(&format!("group {group}: {deleted} records were deleted before the group read them"));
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
    ])
}

/// Adds one row for each topic of `partitions`, which are sorted. Returns a failure for each topic
/// whose lag is unknown because a leader is unavailable: a partial sum would look like progress.
pub(super) fn add_rows(
    view: &mut View,
    group: &str,
    state: &str,
    partitions: &[PartitionLag],
) -> Vec<String> {
    let mut failures = Vec::new();
    for of_topic in partitions.chunk_by(|a, b| a.partition.0 == b.partition.0) {
        let topic = &of_topic[0].partition.0;
        let unavailable = of_topic.iter().find(|one| one.committed.is_some() && one.lag.is_none());
        failures.extend(unavailable.map(|one| {
            let index = one.partition.1;
            format!("group {group}: the log end offset of {topic}-{index} is unavailable")
        }));
        let lags = || of_topic.iter().filter_map(|one| one.lag).filter(|_| unavailable.is_none());
        view.row(vec![
            json!(group),
            json!(topic),
            json!(state),
            json!(lags().reduce(i64::saturating_add)),
            json!(lags().max()),
            json!(of_topic.len()),
            json!(of_topic.iter().filter(|one| one.owner.is_none()).count()),
            json!(of_topic.iter().filter(|one| one.committed.is_none()).count()),
            json!(of_topic.iter().filter_map(|one| one.deleted).reduce(i64::saturating_add)),
        ]);
    }
    failures
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unavailable_partition_makes_the_sum_unknown_and_an_uncommitted_one_does_not() {
        let one = |topic: &str, index, committed, lag| PartitionLag {
            partition: (topic.to_owned(), index),
            committed,
            end: None,
            lag,
            deleted: None,
            owner: None,
        };
        let partitions = [
            one("a", 0, Some(1), Some(5)),
            one("a", 1, Some(1), Some(2)),
            one("a", 2, None, None),
            one("b", 0, Some(1), Some(5)),
            one("b", 1, Some(1), None),
        ];
        let mut view = view();
        let failures = add_rows(&mut view, "g", "Empty", &partitions);
        assert_eq!(failures, ["group g: the log end offset of b-1 is unavailable"]);
        let rows = view.json();
        assert_eq!([&rows[0]["lag"], &rows[0]["max_lag"], &rows[0]["uncommitted"]], [7, 5, 1]);
        assert!(rows[1]["lag"].is_null());
    }
}
