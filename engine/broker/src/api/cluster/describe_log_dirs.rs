//! DescribeLogDirs 1-5: v2 flexible, v3 top-level error, v4 size of the file system (KIP-827), v5
//! cordoned directories (KIP-1066).

use crate::api::context::Partitions;
use crate::network::request::Request;
use crate::observe::scrub_status;
use crate::shard::moves::ReplicaUsage;
use crate::shard::node::Node;
use crate::shard::response::{ResponseSize, read};
use metadata::image::MetadataImage;
use model::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use wire::WireError;
use wire::messages::{
    CorruptOffsets, DescribableLogDirTopic, DescribeLogDirsPartition, DescribeLogDirsRequest,
    DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic, HiddenTopic,
};

pub(crate) async fn handle(
    held: Partitions<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<DescribeLogDirsResponse, WireError> {
    let body = read::<DescribeLogDirsRequest>(request)?;
    let image = held.image();
    let wanted = body.topics.map(|topics| {
        let mut ids = BTreeSet::new();
        for requested in topics {
            let Some(topic) = image.topic(&requested.topic) else { continue };
            ids.extend(requested.partitions.iter().filter_map(|index| topic.partition(*index)));
        }
        Vec::from_iter(ids)
    });
    let sizes = held.sizes(wanted, body.with_health).await;
    let mut results = Vec::new();
    for (number, dir) in held.node().dirs.iter().enumerate() {
        let mut topics: BTreeMap<&str, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
        for usage in sizes.iter().filter(|one| one.dir == number) {
            let Some(topic) = image.by_id.get(&usage.id.topic_id) else { continue };
            size.add(if usage.tiered.is_some() { 52 } else { 30 }).await?;
            topics.entry(&topic.name).or_default().push(describe(usage));
        }
        let is_offline = dir.health.is_offline();
        let error = if is_offline { ErrorCode::KafkaStorageError } else { ErrorCode::None };
        let (total, free) = runtime::fs::space(&dir.path).unwrap_or((-1, -1));
        let topic = |(name, mut partitions): (&str, Vec<DescribeLogDirsPartition>)| {
            partitions.sort_by_key(|partition| partition.partition_index);
            DescribeLogDirsTopic { name: name.to_owned(), partitions }
        };
        results.push(DescribeLogDirsResult {
            error_code: error.code(),
            log_dir: absolute(&dir.path),
            topics: topics.into_iter().map(topic).collect(),
            total_bytes: total,
            usable_bytes: free,
            is_cordoned: dir.health.is_cordoned(),
            is_full: body.with_health && dir.reserve.is_disk_full(),
        });
    }
    results.extend(failed_at_startup(held.node()));
    let mut response = DescribeLogDirsResponse { results, ..Default::default() };
    if body.with_health {
        add_health(held, &image, &mut response).await;
        // The permission for this API already reveals the names of all topics.
        let (authorizer, mut slice) = (held.authorizer(request), runtime::Slice::begin());
        for topic in image.by_name.values().take_while(|_| authorizer.is_enforcing()) {
            if !authorizer.may_describe_topic(&topic.name) {
                let replicas = topic.partitions.iter().flat_map(|one| one.replicas.iter());
                let brokers = Vec::from_iter(BTreeSet::from_iter(replicas.map(|id| id.0)));
                size.add(topic.name.len() + 4 * brokers.len()).await?;
                response.hidden.push(HiddenTopic { name: topic.name.to_string(), brokers });
            }
            slice.yield_if_over().await;
        }
        response.reports_hidden = true;
    }
    if let Some(limit) = client::probe_limit(body.probe_ms) {
        let age_max = Duration::from_millis(body.probe_age_ms.max(0).unsigned_abs().into());
        response.connections = held.node_connections(limit, age_max).await;
        let mut all = held.node().config.tls_files().into_iter();
        response.tls_failure = all.find_map(|(_, files)| files.failure()).unwrap_or_default();
    }
    Ok(response)
}

fn describe(usage: &ReplicaUsage) -> DescribeLogDirsPartition {
    DescribeLogDirsPartition {
        partition_index: usage.id.partition.0,
        partition_size: usage.bytes as i64,
        offset_lag: usage.offset_lag.unwrap_or(0),
        is_future_key: usage.offset_lag.is_some(),
        remote_bytes: usage.tiered.map_or(-1, |(remote, _)| remote as i64),
        pending_upload_bytes: usage.tiered.map_or(-1, |(_, pending)| pending as i64),
    }
}

/// The results of the configured log directories that could not be opened, which `node.dirs` omits.
fn failed_at_startup(node: &Node) -> impl Iterator<Item = DescribeLogDirsResult> {
    let configured = node.config.data_dirs.iter();
    let failed = configured.filter(|path| node.dirs.iter().all(|dir| dir.path != **path));
    failed.map(|path| DescribeLogDirsResult {
        error_code: ErrorCode::KafkaStorageError.code(),
        log_dir: absolute(path),
        total_bytes: -1,
        usable_bytes: -1,
        ..Default::default()
    })
}

async fn add_health(
    held: Partitions<'_>,
    image: &MetadataImage,
    response: &mut DescribeLogDirsResponse,
) {
    let member = held.node().config.member.as_ref().filter(|_| image.brokers.len() > 1);
    if let Some((hash, user)) = member.and_then(|member| member.to_brokers.scram_user()) {
        (response.scram_mechanism, response.scram_user) = (hash.number(), user);
    }
    if held.node().is_in_cluster() {
        response.broker_id = held.node().id().0;
    }
    response.has_store = held.node().tiers();
    response.tiering_pause = held.tiering_stalls().await;
    response.undecided_transactions = held.undecided_transactions().await;
    response.conflicting_defaults = held.node().conflicting_defaults(image);
    let scrubbed = held.node().scrub.state();
    if let Some(interval) = held.node().config.scrub_interval {
        response.scrub_age_ms = scrubbed.as_ref().map_or(-1, scrub_status::age_ms);
        response.scrub_interval_ms = interval.as_millis() as i64;
    }
    let mut state = scrubbed.unwrap_or_default();
    for (id, offsets) in held.faults().await {
        match (offsets, image.by_id.get(&id.topic_id)) {
            (Some(offsets), _) => _ = state.add_corrupt(id, offsets),
            (None, topic) => response.offline.extend(topic.map(|topic| DescribableLogDirTopic {
                topic: topic.name.to_string(),
                partitions: vec![id.partition.0],
            })),
        }
    }
    for (id, ranges) in &state.corrupt {
        let Some(topic) = image.by_id.get(&id.topic_id) else { continue };
        response.corrupt.extend(ranges.iter().map(|range| CorruptOffsets {
            topic: topic.name.to_string(),
            partition_index: id.partition.0,
            first_offset: range.start.0,
            last_offset: range.end.0 - 1,
        }));
    }
}

/// The absolute path by which clients identify a log directory.
pub(super) fn absolute(path: &std::path::Path) -> String {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string()
}
