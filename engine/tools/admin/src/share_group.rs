//! The requests that `weir group` uses for share groups (KIP-932), whose members do not commit
//! offsets.

use super::backoff::Backoff;
use super::failures::{format_error, join_failures};
use super::offsets::{Offsets, Partition};
use super::view::{Format, View};
use client::Cluster;
use model::ErrorCode;
use serde_json::json;
use std::collections::BTreeMap;
use wire::ApiKey;
use wire::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlterShareOffsetsPartition,
    AlterShareOffsetsTopic, DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
    DeleteShareOffsetsTopic, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
    DescribedShareGroup, ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareOffsetsGroup,
};

/// The progress of a share group in one partition.
#[derive(Clone, Copy)]
pub(super) struct ShareOffset {
    /// The share-partition start offset. All earlier records are acknowledged or archived.
    pub(super) start: i64,
    /// The number of unfinished records, or `None` if the broker does not report it.
    pub(super) lag: Option<i64>,
    /// The counts of in-flight, delivered and rejected records, or `None` if the broker does not
    /// report them.
    pub(super) counts: Option<[i64; 3]>,
}

/// Describes the group, or returns `None` if it is not a share group.
pub(super) async fn described(
    cluster: &mut Cluster,
    address: &str,
    group: &str,
) -> Result<Option<DescribedShareGroup>, String> {
    if !cluster.supports(ApiKey::ShareGroupDescribe).await? {
        return Ok(None);
    }
    let group_ids = vec![group.to_owned()];
    let request = ShareGroupDescribeRequest { group_ids, ..Default::default() };
    let mut backoff = Backoff::for_elections(cluster);
    loop {
        let response: ShareGroupDescribeResponse = cluster.request_at(address, &request).await?;
        let found = response.groups.into_iter().next();
        let code = found.as_ref().map(|found| found.error_code);
        if code != Some(ErrorCode::CoordinatorLoadInProgress.code()) || !backoff.wait().await {
            return Ok(is_of_type(group, code)?.then_some(found).flatten());
        }
    }
}

/// Whether the error code of a response that describes one type of group shows that type. Only a
/// definite answer shows that the group is of another type, or does not exist.
pub(super) fn is_of_type(group: &str, code: Option<i16>) -> Result<bool, String> {
    let code = code.ok_or("the broker returned no result for the group")?;
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(true),
        ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion => Ok(false),
        _ => Err(format_error(group, code, None)),
    }
}

/// Returns the progress of a share group in each of its initialized partitions.
pub(super) async fn offsets(
    cluster: &mut Cluster,
    group: &str,
) -> Result<BTreeMap<Partition, ShareOffset>, String> {
    let requested = ShareOffsetsGroup { group_id: group.to_owned(), topics: None };
    let request = DescribeShareGroupOffsetsRequest { groups: vec![requested], with_counts: true };
    let address = cluster.coordinator_of(group).await?;
    let response: DescribeShareGroupOffsetsResponse =
        cluster.request_at(&address, &request).await?;
    let found = response.groups.into_iter().next();
    let found = found.ok_or("the broker returned no result for the group")?;
    if found.error_code != 0 {
        return Err(format_error(group, found.error_code, found.error_message.as_deref()));
    }
    let mut offsets = BTreeMap::new();
    for topic in found.topics {
        if let Some(failed) = topic.partitions.iter().find(|one| one.error_code != 0) {
            let what = format!("{group}: {}-{}", topic.topic_name, failed.partition_index);
            return Err(format_error(&what, failed.error_code, failed.error_message.as_deref()));
        }
        for partition in topic.partitions.iter().filter(|one| one.start_offset >= 0) {
            let lag = Some(partition.lag).filter(|lag| *lag >= 0);
            let counts = [partition.in_flight, partition.delivered, partition.rejected];
            let counts = (partition.in_flight >= 0).then_some(counts);
            let offset = ShareOffset { start: partition.start_offset, lag, counts };
            offsets.insert((topic.topic_name.clone(), partition.partition_index), offset);
        }
    }
    Ok(offsets)
}

/// Formats the error of a request that alters or deletes share group offsets.
fn not_changed(group: &str, error_code: i16, message: Option<&str>) -> String {
    if error_code == ErrorCode::NonEmptyGroup.code() {
        return format!("group {group} has members: stop them first");
    }
    format_error(group, error_code, message)
}

/// Sets start offsets. Returns the error code of each partition.
pub(super) async fn alter_start_offsets(
    cluster: &mut Cluster,
    group: &str,
    offsets: &Offsets,
) -> Result<BTreeMap<Partition, i16>, String> {
    let mut by_topic: BTreeMap<String, Vec<AlterShareOffsetsPartition>> = BTreeMap::new();
    for ((topic, partition_index), start_offset) in offsets.clone() {
        let partition = AlterShareOffsetsPartition { partition_index, start_offset };
        by_topic.entry(topic).or_default().push(partition);
    }
    let topic = |(topic_name, partitions)| AlterShareOffsetsTopic { topic_name, partitions };
    let topics = by_topic.into_iter().map(topic).collect();
    let request = AlterShareGroupOffsetsRequest { group_id: group.to_owned(), topics };
    let address = cluster.coordinator_of(group).await?;
    let response: AlterShareGroupOffsetsResponse = cluster.request_at(&address, &request).await?;
    if response.error_code != 0 {
        return Err(not_changed(group, response.error_code, response.error_message.as_deref()));
    }
    let mut codes = BTreeMap::new();
    for topic in &response.responses {
        let key = |index| (topic.topic_name.clone(), index);
        codes.extend(topic.partitions.iter().map(|one| (key(one.partition_index), one.error_code)));
    }
    Ok(codes)
}

/// Deletes a share group's offsets for these topics. Returns the topic name or an error for each.
pub(super) async fn delete_start_offsets(
    cluster: &mut Cluster,
    group: &str,
    topics: Vec<String>,
) -> Result<Vec<Result<String, String>>, String> {
    let topics = topics.into_iter().map(|topic_name| DeleteShareOffsetsTopic { topic_name });
    let request =
        DeleteShareGroupOffsetsRequest { group_id: group.to_owned(), topics: topics.collect() };
    let address = cluster.coordinator_of(group).await?;
    let response: DeleteShareGroupOffsetsResponse = cluster.request_at(&address, &request).await?;
    if response.error_code != 0 {
        return Err(not_changed(group, response.error_code, response.error_message.as_deref()));
    }
    let reported = response.responses.into_iter().map(|topic| match topic.error_code {
        0 => Ok(topic.topic_name),
        code => Err(format_error(&topic.topic_name, code, topic.error_message.as_deref())),
    });
    Ok(reported.collect())
}

/// Prints the start offset, lag and delivery counts of share groups for each partition.
pub(super) async fn deliveries(
    cluster: &mut Cluster,
    groups: Vec<String>,
    format: Format,
) -> Result<(), String> {
    let mut view = View::new(&[
        "GROUP",
        "TOPIC",
        "PARTITION",
        "START-OFFSET",
        "LAG",
        "IN-FLIGHT",
        "DELIVERED",
        "REJECTED",
    ]);
    let mut failures = Vec::new();
    for group in groups {
        let address = cluster.coordinator_of(&group).await?;
        if described(cluster, &address, &group).await?.is_none() {
            failures.push(format!(
                "{group} is not a share group; `weir group list` shows each group's type"
            ));
            continue;
        }
        for ((topic, index), at) in offsets(cluster, &group).await? {
            let place = [json!(group), json!(topic), json!(index), json!(at.start), json!(at.lag)];
            let counts = [0, 1, 2].map(|which| json!(at.counts.map(|counts| counts[which])));
            view.row(place.into_iter().chain(counts).collect());
        }
    }
    view.show(format);
    join_failures(failures)
}
