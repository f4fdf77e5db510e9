//! Sends requests to other brokers of the cluster, over the inter-broker listener.

use crate::cluster::controllers::settings_by;
use crate::shard::shard::Shard;
use client::{ClientError, ErrorKind};
use client::{Connection, within};
use metadata::image::NO_LEADER;
use model::{
    BrokerId, ErrorCode, Offset, RecordBatch, TopicId, TopicName, TopicPartition, TopicRef,
};
use runtime::buffer::SharedBytes;
use runtime::clock;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use wire::fetch::{self, FetchLimits, FetchPartition, FetchPosition};
use wire::header::{finish_frame, read_response_header};
use wire::list_offsets::{EARLIEST_LOCAL, LATEST};
use wire::messages::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic, Message,
    MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use wire::{ApiKey, produce};

/// The maximum number of idle connections that a shard keeps to each broker.
pub(crate) const SPARE_MAX: usize = 4;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The replica id of a consumer, and Kafka's id for debugging, which followers answer too.
const CONSUMER: i32 = -1;
pub(crate) const ANY_REPLICA: i32 = -2;
/// Versions that identify topics by name, and that every broker of a cluster supports.
const LIST_OFFSETS_VERSION: i16 = 8;
const PRODUCE_VERSION: i16 = 9;
/// Limits for a fetch that returns at once.
const FETCH_LIMITS: FetchLimits = FetchLimits {
    max_wait_ms: 0,
    min_bytes: 0,
    max_bytes: 1024 * 1024,
    partition_max_bytes: 1024 * 1024,
    read_committed: false,
};

/// The partition's leader, unless it is this broker. Returns `NO_LEADER` if the partition has no
/// leader.
pub(crate) fn remote_leader(shard: &Shard, id: TopicPartition) -> Option<BrokerId> {
    if !shard.node.is_in_cluster() {
        return None;
    }
    let image = shard.image();
    let placed = image.by_id.get(&id.topic_id).and_then(|topic| topic.placed(id.partition.0));
    let leader = placed.map_or(NO_LEADER, |placed| placed.leader);
    (leader != shard.node.id()).then_some(leader)
}

/// Sends a request to a broker, in the newest version up to `version_max` that the broker supports.
///
/// # Errors
/// The broker is unavailable or does not respond.
pub(crate) async fn send<Q: Message, A: Message>(
    shard: &Shard,
    broker: BrokerId,
    request: &Q,
    version_max: i16,
) -> Result<A, ClientError> {
    // The future is boxed, because it would otherwise enlarge the future of every Produce request.
    Box::pin(send_unboxed(shard, broker, request, version_max)).await
}

async fn send_unboxed<Q: Message, A: Message>(
    shard: &Shard,
    broker: BrokerId,
    request: &Q,
    version_max: i16,
) -> Result<A, ClientError> {
    let address = address_of(shard, broker)?;
    let spare = shard.membership.peers.borrow_mut().get_mut(&broker).and_then(Vec::pop);
    // The broker's address may have changed, and another broker may have the old one.
    if let Some(connection) = spare.filter(|(to, _)| *to == address) {
        let began = clock::now();
        match send_on(shard, connection, broker, request, version_max).await {
            // The connection may have closed while idle, and so may the other pooled ones.
            Err(_) if clock::now() < began + REQUEST_TIMEOUT => {
                shard.membership.peers.borrow_mut().remove(&broker);
            }
            answered => return answered,
        }
    }
    let connection = connect_to(shard, &address).await?;
    send_on(shard, (address, connection), broker, request, version_max).await
}

fn address_of(shard: &Shard, broker: BrokerId) -> Result<String, ClientError> {
    let member = shard.node.config.member.as_ref().expect("only a broker in a cluster has peers");
    let image = shard.image();
    let known = image.brokers.get(&broker).filter(|known| !known.is_fenced);
    let at = known.and_then(|known| known.endpoints.get(&member.listener));
    let (host, port) =
        at.ok_or_else(|| ErrorKind::Unavailable.with(format!("broker {broker} is not available")))?;
    Ok(format!("{host}:{port}"))
}

async fn connect(shard: &Shard, broker: BrokerId) -> Result<Connection, ClientError> {
    connect_to(shard, &address_of(shard, broker)?).await
}

async fn connect_to(shard: &Shard, address: &str) -> Result<Connection, ClientError> {
    let member = shard.node.config.member.as_ref().expect("only a broker in a cluster has peers");
    let mut connection = Connection::open(address, &settings_by(shard, &member.to_brokers)).await?;
    // This checks the cluster ID. Transaction markers identify topics by name, so another cluster
    // would write them into its own topics.
    topic_ids(&mut connection, shard.node.cluster_id(), &[]).await?;
    Ok(connection)
}

/// Checks the peer's cluster ID, and returns the IDs that it has for these topic names.
///
/// # Errors
/// The peer belongs to another cluster, or does not respond.
pub(crate) async fn topic_ids(
    connection: &mut Connection,
    cluster_id: &str,
    names: &[&TopicName],
) -> Result<BTreeSet<TopicId>, ClientError> {
    let named = |name: &&TopicName| MetadataRequestTopic {
        name: Some(name.to_string()),
        ..Default::default()
    };
    let request = MetadataRequest {
        topics: Some(names.iter().map(named).collect()),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    let response: MetadataResponse = connection.request(&request).await?;
    match response.cluster_id.unwrap_or_default() {
        there if there == cluster_id => {
            Ok(response.topics.iter().map(|one| one.topic_id).collect())
        }
        there => Err(ErrorKind::WrongNode.with(format!(
            "the broker at this address belongs to cluster {there}, not to {cluster_id}"
        ))),
    }
}

/// Sends a request on this connection, and returns the connection to the pool after a response.
async fn send_on<Q: Message, A: Message>(
    shard: &Shard,
    (address, mut connection): (String, Connection),
    broker: BrokerId,
    request: &Q,
    version_max: i16,
) -> Result<A, ClientError> {
    let version = connection.version(Q::KEY, version_max)?;
    let response = connection.request_in_version(request, version, REQUEST_TIMEOUT).await?;
    let mut peers = shard.membership.peers.borrow_mut();
    let spare = peers.entry(broker).or_default();
    if spare.len() < SPARE_MAX {
        spare.push((address, connection));
    }
    Ok(response)
}

/// Gets the high watermarks of distinct partitions from their leader, with one request.
pub(crate) async fn high_watermarks_of(
    shard: &Shard,
    broker: BrokerId,
    ids: &[TopicPartition],
) -> Vec<Result<i64, ErrorCode>> {
    list_offsets(shard, broker, ids, (CONSUMER, LATEST)).await
}

/// Gets a partition's high watermark from its leader.
///
/// # Errors
/// The broker is not the leader, or does not respond.
async fn high_watermark_of(
    shard: &Shard,
    broker: BrokerId,
    id: TopicPartition,
) -> Result<i64, ErrorCode> {
    list_offset(shard, broker, id, (CONSUMER, LATEST)).await
}

/// The local log start offset of a broker's replica, which may be a follower.
///
/// # Errors
/// It has no replica, or does not answer.
pub(crate) async fn local_start_of(
    shard: &Shard,
    broker: BrokerId,
    id: TopicPartition,
) -> Result<i64, ErrorCode> {
    list_offset(shard, broker, id, (ANY_REPLICA, EARLIEST_LOCAL)).await
}

/// The log end offset of a replica that does not lead.
///
/// # Errors
/// The broker has no replica, or does not respond.
pub(crate) async fn follower_end_of(
    shard: &Shard,
    broker: BrokerId,
    id: TopicPartition,
) -> Result<i64, ErrorCode> {
    list_offset(shard, broker, id, (ANY_REPLICA, LATEST)).await
}

async fn list_offset(
    shard: &Shard,
    broker: BrokerId,
    id: TopicPartition,
    wanted: (i32, i64),
) -> Result<i64, ErrorCode> {
    list_offsets(shard, broker, &[id], wanted).await[0]
}

async fn list_offsets(
    shard: &Shard,
    broker: BrokerId,
    ids: &[TopicPartition],
    (replica_id, timestamp): (i32, i64),
) -> Vec<Result<i64, ErrorCode>> {
    let image = shard.image();
    let name_of = |id: &TopicPartition| image.by_id.get(&id.topic_id).map(|topic| &*topic.name);
    let topic = |same: &[TopicPartition]| {
        let partition = |id: &TopicPartition| ListOffsetsPartition {
            partition_index: id.partition.0,
            timestamp,
            ..Default::default()
        };
        let partitions = same.iter().map(partition).collect();
        Some(ListOffsetsTopic { name: name_of(&same[0])?.to_owned(), partitions })
    };
    let topics = ids.chunk_by(|a, b| a.topic_id == b.topic_id).filter_map(topic).collect();
    let request = ListOffsetsRequest { replica_id, topics, ..Default::default() };
    let response: Result<ListOffsetsResponse, _> =
        send(shard, broker, &request, LIST_OFFSETS_VERSION).await;
    let Ok(response) = response else { return vec![Err(ErrorCode::LeaderNotAvailable); ids.len()] };
    let mut reported = BTreeMap::new();
    for topic in &response.topics {
        reported.extend(topic.partitions.iter().map(|it| ((&*topic.name, it.partition_index), it)));
    }
    let offset_of = |id: &TopicPartition| {
        let name = name_of(id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let result = reported.get(&(name, id.partition.0)).ok_or(ErrorCode::UnknownServerError)?;
        match ErrorCode::from_code(result.error_code) {
            ErrorCode::None => Ok(result.offset),
            error => Err(error),
        }
    };
    ids.iter().map(offset_of).collect()
}

/// Produces a batch to the partition's leader with `acks=all`.
///
/// # Errors
/// The leader rejects the batch or does not respond. The batch may still have been appended.
pub(crate) async fn produce(
    shard: &Shard,
    broker: BrokerId,
    id: TopicPartition,
    batch: &[u8],
) -> Result<(), ErrorCode> {
    let unreachable = |_| ErrorCode::NotLeaderOrFollower;
    let image = shard.image();
    let topic = image.by_id.get(&id.topic_id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let mut connection = connect(shard, broker).await.map_err(unreachable)?;
    let version = connection.version(ApiKey::Produce, PRODUCE_VERSION).map_err(unreachable)?;
    let mut frame = Vec::new();
    connection.begin(&mut frame, ApiKey::Produce, version);
    let part = [(id.partition.0, batch)].into_iter();
    let (acks, timeout_ms) = (-1, REQUEST_TIMEOUT.as_millis() as i32);
    produce::put_request(&mut frame, version, acks, timeout_ms, TopicRef::Name(&topic.name), part);
    let response = exchange(&mut connection, frame).await?;
    let malformed = |_| ErrorCode::UnknownServerError;
    let (_, body) = read_response_header(&response, ApiKey::Produce, version).map_err(malformed)?;
    let mut code = ErrorCode::UnknownServerError;
    produce::read_response(body, version, |_, _, error, _| code = error).map_err(malformed)?;
    if code == ErrorCode::None { Ok(()) } else { Err(code) }
}

/// Fetches committed batches from a leader or follower, as a consumer does.
///
/// # Errors
/// The broker rejects the fetch or does not respond.
pub(crate) async fn fetch(
    shard: &Shard,
    broker: BrokerId,
    id: TopicPartition,
    from: Offset,
) -> Result<Vec<u8>, ErrorCode> {
    let mut connection = connect(shard, broker).await.map_err(|_| ErrorCode::BrokerNotAvailable)?;
    fetch_on(&mut connection, id, from).await
}

/// Reads a leader's committed local records from `next` on, and advances `next` past them.
///
/// # Errors
/// The leader does not serve the records at `next`.
pub(crate) async fn read_all(
    shard: &Shard,
    leader: BrokerId,
    id: TopicPartition,
    next: &mut Offset,
) -> Result<(), ErrorCode> {
    next.0 = next.0.max(list_offset(shard, leader, id, (ANY_REPLICA, EARLIEST_LOCAL)).await?);
    // A new leader does not report its high watermark yet.
    let end = high_watermark_of(shard, leader, id).await.unwrap_or(i64::MAX);
    let mut connection = connect(shard, leader).await.map_err(|_| ErrorCode::BrokerNotAvailable)?;
    let mut before = None;
    while next.0 < end && before.replace(*next) != Some(*next) {
        let batches = match fetch_on(&mut connection, id, *next).await {
            Err(ErrorCode::OffsetNotAvailable) => break,
            fetched => fetched?,
        };
        let mut rest = &batches[..];
        while let Ok((batch, behind)) = RecordBatch::split_first(rest) {
            if !batch.crc_matches() {
                return Err(ErrorCode::CorruptMessage);
            }
            (*next, rest) = (batch.last_offset().plus(1).max(*next), behind);
        }
    }
    Ok(())
}

async fn fetch_on(
    connection: &mut Connection,
    id: TopicPartition,
    from: Offset,
) -> Result<Vec<u8>, ErrorCode> {
    let (version, mut frame) = (fetch::BY_ID, Vec::new());
    connection.begin(&mut frame, ApiKey::Fetch, version);
    let request = FetchPosition { partition: id.partition.0, offset: from.0 };
    let part =
        FetchPartition::of_consumer(TopicRef::Id(id.topic_id), request, FETCH_LIMITS.max_bytes);
    let sender = fetch::Replica {
        id: ANY_REPLICA,
        epoch: -1,
        session_id: 0,
        session_epoch: -1,
        forgotten: &[],
        offers_download: false,
    };
    fetch::put_partitions_request(
        &mut frame,
        version,
        FETCH_LIMITS,
        Some(sender),
        [part].into_iter(),
    );
    let response = exchange(connection, frame).await?;
    let malformed = |_| ErrorCode::UnknownServerError;
    let (_, body) = read_response_header(&response, ApiKey::Fetch, version).map_err(malformed)?;
    let mut result = (ErrorCode::UnknownServerError, Vec::new());
    fetch::read_response(body, version, |part| result = (part.error, part.records.to_vec()))
        .map_err(malformed)?;
    if result.0 == ErrorCode::None { Ok(result.1) } else { Err(result.0) }
}

/// Finishes and sends a request frame, and returns the response frame.
async fn exchange(
    connection: &mut Connection,
    mut frame: Vec<u8>,
) -> Result<SharedBytes, ErrorCode> {
    finish_frame(&mut frame, 0, 0);
    let sent = connection.socket.send(&mut vec![SharedBytes::copy_of(&frame)]).await;
    sent.map_err(|_| ErrorCode::NotLeaderOrFollower)?;
    let response = within(REQUEST_TIMEOUT * 2, connection.receive()).await;
    response.ok_or(ErrorCode::RequestTimedOut)?.map_err(|_| ErrorCode::NotLeaderOrFollower)
}
