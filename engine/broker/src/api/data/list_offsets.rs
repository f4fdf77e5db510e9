//! ListOffsets 1-11: v2 isolation, v4 leader epochs, v7 largest timestamp, v8 and v9 tiered
//! offsets, v10 timeout, v11 earliest offset pending upload (KIP-1023), which Kafka's followers use
//! on their own initiative. A timestamp lookup finds the exact record within a batch.

use crate::api::context::{Owner, Partitions};
use crate::metadata::named::repeated;
use crate::network::request::Request;
use crate::partitions::hosted_partition::HostedPartition;
use crate::shard::response::read;
use auth::acl::Operation;
use config::logging::warning_of;
use metadata::broker_settings::REMOTE_LOOKUP_TIMEOUT;
use model::{ErrorCode, Offset, TopicPartition};
use remote_storage::failure::Failure;
use runtime::clock::{self, Nanos};
use runtime::{Slice, timer};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use wire::WireError;
use wire::list_offsets::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED, MAX_TIMESTAMP,
};
use wire::messages::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic, ListOffsetsTopicResponse,
};

/// The isolation level `read_committed`.
pub(crate) const READ_COMMITTED: i8 = 1;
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
    let (mut topics, mut lookups, mut slice) = (body.topics, Vec::new(), Slice::begin());
    let mut authorized = Vec::new();
    for (topic, number) in topics.iter_mut().zip(numbers) {
        let (may, known) =
            (authorizer.topic(Operation::Describe, &topic.name), image.topic(&topic.name));
        let is_repeated = |index| may.is_ok() && repeated.contains(&(number, index));
        // A repeated partition gets one error, at its first position.
        topic.partitions.retain(|it| {
            !is_repeated(it.partition_index) || reported.insert((number, it.partition_index))
        });
        lookups.extend(topic.partitions.iter().map(|requested| {
            may?;
            match known.and_then(|topic| topic.partition(requested.partition_index)) {
                _ if is_repeated(requested.partition_index) => Err(ErrorCode::InvalidRequest),
                _ if requested.timestamp < oldest_sentinel(request.version) => {
                    Err(ErrorCode::UnsupportedVersion)
                }
                Some(id) => Ok((id, requested.clone())),
                None => Err(ErrorCode::UnknownTopicOrPartition),
            }
        }));
        authorized.push(may.is_ok());
        slice.yield_if_over().await;
    }
    let found = held.look_up_each(lookups, async move |owner, id, requested| {
        look_up_in(owner, id, requested, reader, asks_any_replica, deadline).await
    });
    let mut found = found.await.into_iter();
    let topic = |(topic, is_authorized): (ListOffsetsTopic, bool)| {
        let partitions = topic.partitions.iter().zip(&mut found).map(|(requested, found)| {
            let response = downgrade_error(request.version, found.unwrap_or_else(refused));
            ListOffsetsPartitionResponse { partition_index: requested.partition_index, ..response }
        });
        let partitions = Vec::from_iter(partitions);
        // A topic is omitted if it lists no partitions, or only duplicates that were already
        // reported.
        (!is_authorized || !partitions.is_empty())
            .then_some(ListOffsetsTopicResponse { name: topic.name, partitions })
    };
    let topics = topics.into_iter().zip(authorized).filter_map(topic).collect();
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
async fn look_up_in(
    owner: Owner<'_>,
    id: TopicPartition,
    requested: ListOffsetsPartition,
    reader: (bool, bool),
    asks_any_replica: bool,
    deadline: Nanos,
) -> Result<ListOffsetsPartitionResponse, ErrorCode> {
    let hosted = match (owner.leader(id), requested.timestamp) {
        (_, EARLIEST_LOCAL) if asks_any_replica => return Ok(local_start(&*owner.replica(id)?)),
        (Err(ErrorCode::NotLeaderOrFollower), LATEST) if asks_any_replica => {
            return Ok(log_end(&*owner.replica(id)?));
        }
        (hosted, _) => hosted?,
    };
    hosted
        .leader
        .borrow()
        .check_epoch(requested.current_leader_epoch)
        .map_err(|it| it.error_code())?;
    if let Some(offset) = known_offset(owner, &hosted, &requested, reader)? {
        return Ok(found_at(&hosted, offset, None));
    }
    let may_wait = hosted.tier.start().is_some() || owner.is_tiered(&hosted);
    // Without the box, every lookup would copy the large future of a search.
    let found = Box::pin(search(owner, &hosted, requested.timestamp, reader.0));
    let found = timer::before(may_wait.then_some(deadline), found).await;
    found.ok_or(ErrorCode::RequestTimedOut)?.map_err(|error| failed(&hosted.name, &error))
}

/// The requested offset, or `None` if it needs a search of the log or the object store.
fn known_offset(
    owner: Owner<'_>,
    hosted: &HostedPartition,
    requested: &ListOffsetsPartition,
    (read_committed, is_replica): (bool, bool),
) -> Result<Option<Offset>, ErrorCode> {
    if is_replica && requested.timestamp == LATEST {
        // A follower sends this after OFFSET_OUT_OF_RANGE. It must get a result even from a new
        // leader, whose high watermark may be waiting for that follower.
        return Ok(Some(hosted.leader.borrow().written()));
    }
    if hosted.is_catching_up() && requested.timestamp != EARLIEST {
        // The previous leader may have returned a higher offset, and offsets must not go backwards
        // (KIP-207).
        return Err(ErrorCode::OffsetNotAvailable);
    }
    let log_start = hosted.leader.borrow().log_start();
    Ok(match requested.timestamp {
        LATEST => Some(hosted.visible_end(read_committed)),
        EARLIEST => Some(log_start),
        // A Kafka follower would look for the earlier records in its own remote storage.
        EARLIEST_LOCAL | EARLIEST_PENDING_UPLOAD if is_replica && owner.is_tiered(hosted) => {
            Some(log_start)
        }
        EARLIEST_LOCAL => Some(hosted.log.log_start().max(log_start)),
        _ => None,
    })
}

async fn search(
    owner: Owner<'_>,
    hosted: &HostedPartition,
    timestamp: i64,
    read_committed: bool,
) -> Result<ListOffsetsPartitionResponse, Failure> {
    let visible_end = hosted.visible_end(read_committed);
    let wanted = match timestamp {
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => {
            let at = |end: Offset| end.plus(-i64::from(timestamp == LATEST_TIERED));
            let end = owner.tiered_end(hosted).await?;
            return Ok(end.map(|end| found_at(hosted, at(end), None)).unwrap_or_default());
        }
        MAX_TIMESTAMP => owner.max_timestamp(hosted).await?,
        timestamp => timestamp,
    };
    let found =
        if wanted < 0 { None } else { owner.find_timestamp(hosted, wanted, visible_end).await? };
    Ok(found.map(|it| found_at(hosted, it.offset, Some(it.timestamp))).unwrap_or_default())
}

fn found_at(
    hosted: &HostedPartition,
    offset: Offset,
    timestamp: Option<i64>,
) -> ListOffsetsPartitionResponse {
    // This is the epoch of the record at this offset, or the current leader epoch at the log end.
    let epoch = hosted.log.epoch_of(offset).unwrap_or_else(|| hosted.leader.borrow().epoch());
    let (offset, leader_epoch) = (offset.0, Some(epoch));
    ListOffsetsPartitionResponse { offset, timestamp, leader_epoch, ..Default::default() }
}

fn failed(name: &str, error: &Failure) -> ErrorCode {
    warning_of!(None, "Failed to look up an offset by timestamp.", partition = name, error = error);
    ErrorCode::KafkaStorageError
}
