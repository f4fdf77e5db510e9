//! ListOffsets 1-11: v2 isolation, v4 leader epochs, v7 largest timestamp, v8 and v9 tiered
//! offsets, v10 timeout, v11 earliest offset pending upload (KIP-1023), which Kafka's followers use
//! on their own initiative. A timestamp lookup finds the exact record within a batch.

use crate::api::context::{Partitions, Tiers};
use crate::metadata::named::repeated;
use crate::network::request::Request;
use crate::partitions::hosted_partition::HostedPartition;
use crate::shard::response::read;
use auth::acl::Operation;
use config::logging::warning_of;
use metadata::broker_settings::REMOTE_LOOKUP_TIMEOUT;
use model::{ErrorCode, Offset};
use remote_storage::failure::Failure;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use wire::WireError;
use wire::messages::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic, ListOffsetsTopicResponse,
};

/// The isolation level `read_committed`.
pub(crate) const READ_COMMITTED: i8 = 1;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;
/// The first version whose clients understand OFFSET_NOT_AVAILABLE (KIP-207).
const NOT_AVAILABLE_SINCE: i16 = 5;

pub(crate) async fn handle(
    held: Partitions<'_>,
    request: &Request,
) -> Result<ListOffsetsResponse, WireError> {
    let body = read::<ListOffsetsRequest>(request)?;
    let image = held.image();
    let dynamic = image
        .dynamic_value::<u64>(REMOTE_LOOKUP_TIMEOUT)
        .map(|ms| Duration::from_millis(ms.min(1 << 40)));
    let deadline = clock::now() + dynamic.unwrap_or(held.node().config.remote.list_offsets_timeout);
    let authorizer = held.authorizer(request);
    let may_replicate =
        || held.is_inter_broker(request) && authorizer.may_on_cluster(Operation::ClusterAction);
    let reader = (body.isolation_level == READ_COMMITTED, body.replica_id >= 0 && may_replicate());
    let asks_any_replica = body.replica_id == crate::cluster::peers::ANY_REPLICA;
    let numbers = topic_numbers(&body.topics);
    let named = body.topics.iter().zip(&numbers).flat_map(|(topic, number)| {
        topic.partitions.iter().map(|requested| (*number, requested.partition_index))
    });
    let (repeated, mut reported) = (repeated(named).await, BTreeSet::new());
    let mut topics = Vec::new();
    for (topic, number) in body.topics.into_iter().zip(numbers) {
        if let Err(error) = authorizer.topic(Operation::Describe, &topic.name) {
            topics.push(topic_refused(topic, error));
            continue;
        }
        let mut partitions = Vec::new();
        for requested in topic.partitions {
            let partition_index = requested.partition_index;
            let key = (number, partition_index);
            if repeated.contains(&key) {
                if reported.insert(key) {
                    let refused = refused(ErrorCode::InvalidRequest);
                    partitions.push(ListOffsetsPartitionResponse { partition_index, ..refused });
                }
                continue;
            }
            let known = image.topic(&topic.name).and_then(|t| t.partition(partition_index));
            let asks_log_end = asks_any_replica && requested.timestamp == LATEST;
            let mut response = match known {
                _ if requested.timestamp < oldest_sentinel(request.version) => {
                    refused(ErrorCode::UnsupportedVersion)
                }
                Some(id) if asks_any_replica && requested.timestamp == EARLIEST_LOCAL => {
                    held.inspect_replica(id, local_start).await.unwrap_or_else(refused)
                }
                Some(id) => {
                    let found = held.at_owner(id, move |tiers, hosted| async move {
                        look_up_until(&tiers, &hosted, requested, reader, deadline).await
                    });
                    match found.await {
                        Err(ErrorCode::NotLeaderOrFollower) if asks_log_end => {
                            held.inspect_replica(id, log_end).await.unwrap_or_else(refused)
                        }
                        found => found.unwrap_or_else(refused),
                    }
                }
                None => refused(ErrorCode::UnknownTopicOrPartition),
            };
            response.partition_index = partition_index;
            partitions.push(downgrade_error(request.version, response));
        }
        // A topic is omitted if it lists no partitions, or only duplicates that were already
        // reported.
        if !partitions.is_empty() {
            topics.push(ListOffsetsTopicResponse { name: topic.name, partitions });
        }
    }
    Ok(ListOffsetsResponse { topics, ..Default::default() })
}

/// Returns a number for each listed topic, which is equal for equal names. The search for duplicate
/// partitions uses the numbers, because a name may be long.
fn topic_numbers(topics: &[ListOffsetsTopic]) -> Vec<usize> {
    let mut known: BTreeMap<&str, usize> = BTreeMap::new();
    let numbers = topics.iter().map(|topic| {
        let next = known.len();
        *known.entry(&topic.name).or_insert(next)
    });
    numbers.collect()
}

fn local_start(hosted: &HostedPartition) -> ListOffsetsPartitionResponse {
    let start = hosted.log.log_start().max(hosted.log_start());
    let leader_epoch = hosted.log.epoch_of(start);
    ListOffsetsPartitionResponse { offset: start.0, leader_epoch, ..Default::default() }
}

fn log_end(hosted: &HostedPartition) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse { offset: hosted.log.log_end().0, ..Default::default() }
}

/// Replaces an error code that clients of this version do not understand.
fn downgrade_error(
    version: i16,
    mut response: ListOffsetsPartitionResponse,
) -> ListOffsetsPartitionResponse {
    if response.error_code == ErrorCode::OffsetNotAvailable.code() && version < NOT_AVAILABLE_SINCE
    {
        response.error_code = ErrorCode::LeaderNotAvailable.code();
    }
    response
}

/// A response with the same error for every requested partition of a topic.
fn topic_refused(topic: ListOffsetsTopic, error: ErrorCode) -> ListOffsetsTopicResponse {
    let partition = |requested: &ListOffsetsPartition| ListOffsetsPartitionResponse {
        partition_index: requested.partition_index,
        ..refused(error)
    };
    let partitions = topic.partitions.iter().map(partition).collect();
    ListOffsetsTopicResponse { name: topic.name, partitions }
}

/// The lowest special timestamp that a version defines.
fn oldest_sentinel(version: i16) -> i64 {
    match version {
        ..7 => EARLIEST,
        7 => MAX_TIMESTAMP,
        8 => EARLIEST_LOCAL,
        9 | 10 => LATEST_TIERED,
        _ => EARLIEST_PENDING_UPLOAD,
    }
}

fn refused(error: ErrorCode) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse { error_code: error.code(), ..Default::default() }
}

/// Looks up the requested offset of one partition. If the lookup may wait for the object store, it
/// fails with REQUEST_TIMED_OUT at `deadline`.
async fn look_up_until(
    tiers: &Tiers,
    hosted: &HostedPartition,
    requested: ListOffsetsPartition,
    reader: (bool, bool),
    deadline: Nanos,
) -> ListOffsetsPartitionResponse {
    let may_wait = hosted.tier.start().is_some() || tiers.is_tiered(hosted);
    let found =
        timer::before(may_wait.then_some(deadline), look_up(tiers, hosted, requested, reader));
    found.await.unwrap_or_else(|| refused(ErrorCode::RequestTimedOut))
}

async fn look_up(
    tiers: &Tiers,
    hosted: &HostedPartition,
    requested: ListOffsetsPartition,
    (read_committed, is_replica): (bool, bool),
) -> ListOffsetsPartitionResponse {
    if let Err(error) = hosted.leader.borrow().check_epoch(requested.current_leader_epoch) {
        return refused(error.error_code());
    }
    let (log_start, epoch) = {
        let leader = hosted.leader.borrow();
        (leader.log_start(), leader.epoch())
    };
    let visible_end = hosted.visible_end(read_committed);
    let at = |offset: Offset, timestamp: Option<i64>| ListOffsetsPartitionResponse {
        offset: offset.0,
        timestamp,
        // The epoch of the record at this offset, or the current leader epoch at the log end.
        leader_epoch: Some(hosted.log.epoch_of(offset).unwrap_or(epoch)),
        ..Default::default()
    };
    if is_replica && requested.timestamp == LATEST {
        // A follower sends this after OFFSET_OUT_OF_RANGE. It must get a result even from a new
        // leader, whose high watermark may be waiting for that follower.
        return at(hosted.leader.borrow().written(), None);
    }
    if hosted.is_catching_up() && requested.timestamp != EARLIEST {
        // The previous leader may have returned a higher offset, and offsets must not go backwards
        // (KIP-207).
        return refused(ErrorCode::OffsetNotAvailable);
    }
    let wanted = match requested.timestamp {
        LATEST => return at(visible_end, None),
        EARLIEST => return at(log_start, None),
        // A Kafka follower would look for the earlier records in its own remote storage.
        EARLIEST_LOCAL | EARLIEST_PENDING_UPLOAD if is_replica && tiers.is_tiered(hosted) => {
            return at(log_start, None);
        }
        EARLIEST_LOCAL => return at(hosted.log.log_start().max(log_start), None),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => {
            return match tiers.tiered_end(hosted).await {
                Ok(Some(end)) => {
                    at(end.plus(-i64::from(requested.timestamp == LATEST_TIERED)), None)
                }
                Ok(None) => ListOffsetsPartitionResponse::default(),
                Err(error) => failed(&hosted.name, &error),
            };
        }
        MAX_TIMESTAMP => match tiers.max_timestamp(hosted).await {
            Ok(timestamp) if timestamp >= 0 => timestamp,
            Ok(_) => return ListOffsetsPartitionResponse::default(),
            Err(error) => return failed(&hosted.name, &error),
        },
        timestamp if timestamp >= 0 => timestamp,
        _ => return refused(ErrorCode::UnsupportedVersion),
    };
    match tiers.find_timestamp(hosted, wanted, visible_end).await {
        Ok(Some(found)) => at(found.offset, Some(found.timestamp)),
        Ok(None) => ListOffsetsPartitionResponse::default(),
        Err(error) => failed(&hosted.name, &error),
    }
}

fn failed(name: &str, error: &Failure) -> ListOffsetsPartitionResponse {
    warning_of!(None, "Failed to look up an offset by timestamp.", partition = name, error = error);
    refused(ErrorCode::KafkaStorageError)
}
