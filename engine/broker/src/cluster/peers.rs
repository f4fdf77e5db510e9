//! The other brokers of the cluster, asked for what they lead.

use crate::cluster::controllers::settings_by;
use crate::shard::shard::Shard;
use client::{ClientError, ErrorKind};
use client::{Connection, within};
use metadata::image::NOBODY;
use model::{BrokerId, ErrorCode, Offset, TopicId, TopicName, TopicPartition, TopicRef};
use runtime::buffer::SharedBytes;
use runtime::clock;
use std::collections::BTreeSet;
use std::time::Duration;
use wire::fetch::{self, FetchAsk, FetchLimits, FetchPartition};
use wire::header::{finish_frame, read_response_header};
use wire::messages::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic, Message,
    MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use wire::{ApiKey, produce};

/// Connections to a broker that are kept while nobody uses them.
const SPARE_MAX: usize = 4;
/// One that has not answered by then is asked no more.
const PATIENCE: Duration = Duration::from_secs(3);
/// Asks for the end of a partition (ListOffsets).
const LATEST: i64 = -1;
const EARLIEST_LOCAL: i64 = -4;
/// The replica id of a consumer, and Kafka's id for debugging, which followers answer too.
const CONSUMER: i32 = -1;
pub(crate) const ANY_REPLICA: i32 = -2;
/// Versions that name topics, as every broker of a cluster speaks them.
const LIST_OFFSETS_VERSION: i16 = 8;
const PRODUCE_VERSION: i16 = 9;
/// What is there at once.
const FETCH_LIMITS: FetchLimits = FetchLimits {
    max_wait_ms: 0,
    min_bytes: 0,
    max_bytes: 1024 * 1024,
    partition_max_bytes: 1024 * 1024,
    read_committed: false,
};

/// Who leads a partition, if that is another broker; `NOBODY` if nobody does.
pub(crate) fn leader_elsewhere(shard: &Shard, id: TopicPartition) -> Option<BrokerId> {
    if !shard.node.is_member() {
        return None;
    }
    let image = shard.image();
    let placed = image.by_id.get(&id.topic_id).and_then(|topic| topic.placed(id.partition.0));
    let leader = placed.map_or(NOBODY, |placed| placed.leader);
    (leader != shard.node.id()).then_some(leader)
}

/// Asks a broker, in the newest version up to `version_max` that it speaks.
///
/// # Errors
/// It is not there, or does not answer.
pub(crate) async fn ask<Q: Message, A: Message>(
    shard: &Shard,
    broker: BrokerId,
    request: &Q,
    version_max: i16,
) -> Result<A, ClientError> {
    // Produces seldom come here, and each has the memory for all that it may have to do.
    Box::pin(ask_now(shard, broker, request, version_max)).await
}

async fn ask_now<Q: Message, A: Message>(
    shard: &Shard,
    broker: BrokerId,
    request: &Q,
    version_max: i16,
) -> Result<A, ClientError> {
    let address = address_of(shard, broker)?;
    let spare = shard.membership.peers.borrow_mut().get_mut(&broker).and_then(Vec::pop);
    // Another broker may be where this one was.
    if let Some(connection) = spare.filter(|(to, _)| *to == address) {
        let began = clock::now();
        match ask_on(shard, connection, broker, request, version_max).await {
            // It may have ended while nobody used it, and so may the others.
            Err(_) if clock::now() < began + PATIENCE => {
                shard.membership.peers.borrow_mut().remove(&broker);
            }
            answered => return answered,
        }
    }
    let connection = connect_to(shard, &address).await?;
    ask_on(shard, (address, connection), broker, request, version_max).await
}

fn address_of(shard: &Shard, broker: BrokerId) -> Result<String, ClientError> {
    let member = shard.node.config.member.as_ref().expect("only members have peers");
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
    let member = shard.node.config.member.as_ref().expect("only members have peers");
    let mut connection = Connection::open(address, &settings_by(shard, &member.to_brokers)).await?;
    // Markers name topics, not their ids: another cluster would write them into its own.
    topic_ids(&mut connection, shard.node.cluster_id(), &[]).await?;
    Ok(connection)
}

/// The ids that topics of these names have for the broker at the other end.
///
/// # Errors
/// It is of another cluster, or does not answer.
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
    let told: MetadataResponse = connection.ask(&request).await?;
    match told.cluster_id.unwrap_or_default() {
        there if there == cluster_id => Ok(told.topics.iter().map(|one| one.topic_id).collect()),
        there => Err(ErrorKind::WrongNode.with(format!(
            "the broker at this address belongs to cluster {there}, not to {cluster_id}"
        ))),
    }
}

/// Asks on this connection, and keeps it for others.
async fn ask_on<Q: Message, A: Message>(
    shard: &Shard,
    (address, mut connection): (String, Connection),
    broker: BrokerId,
    request: &Q,
    version_max: i16,
) -> Result<A, ClientError> {
    let version = connection.version(Q::KEY, version_max)?;
    let answer = connection.ask_within(request, version, PATIENCE).await?;
    let mut peers = shard.membership.peers.borrow_mut();
    let spare = peers.entry(broker).or_default();
    if spare.len() < SPARE_MAX {
        spare.push((address, connection));
    }
    Ok(answer)
}

/// Where a partition ends for consumers, as the broker says that leads it.
///
/// # Errors
/// It does not lead it, or does not answer.
pub(crate) async fn end_of(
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

async fn list_offset(
    shard: &Shard,
    broker: BrokerId,
    id: TopicPartition,
    (replica_id, timestamp): (i32, i64),
) -> Result<i64, ErrorCode> {
    let image = shard.image();
    let topic = image.by_id.get(&id.topic_id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let latest =
        ListOffsetsPartition { partition_index: id.partition.0, timestamp, ..Default::default() };
    let topics = vec![ListOffsetsTopic { name: topic.name.to_string(), partitions: vec![latest] }];
    let request = ListOffsetsRequest { replica_id, topics, ..Default::default() };
    let answer: Result<ListOffsetsResponse, _> =
        ask(shard, broker, &request, LIST_OFFSETS_VERSION).await;
    let answer = answer.map_err(|_| ErrorCode::LeaderNotAvailable)?;
    let told = answer.topics.into_iter().flat_map(|topic| topic.partitions).next();
    let told = told.ok_or(ErrorCode::UnknownServerError)?;
    match ErrorCode::from_code(told.error_code) {
        ErrorCode::None => Ok(told.offset),
        error => Err(error),
    }
}

/// Appends a batch to a partition that a broker leads, as a producer does that waits for all who are in sync.
///
/// # Errors
/// It does not take it, or does not answer: then the batch may be there.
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
    let (acks, timeout_ms) = (-1, PATIENCE.as_millis() as i32);
    produce::put_request(&mut frame, version, acks, timeout_ms, TopicRef::Name(&topic.name), part);
    let answer = exchange(&mut connection, frame).await?;
    let malformed = |_| ErrorCode::UnknownServerError;
    let (_, body) = read_response_header(&answer, ApiKey::Produce, version).map_err(malformed)?;
    let mut told = ErrorCode::UnknownServerError;
    produce::read_response(body, version, |_, _, error, _| told = error).map_err(malformed)?;
    if told == ErrorCode::None { Ok(()) } else { Err(told) }
}

/// Committed batches of a replica from an offset on, as a consumer gets them, also of a follower.
///
/// # Errors
/// It refuses, or does not answer.
pub(crate) async fn fetch(
    shard: &Shard,
    broker: BrokerId,
    id: TopicPartition,
    from: Offset,
) -> Result<Vec<u8>, ErrorCode> {
    let mut connection = connect(shard, broker).await.map_err(|_| ErrorCode::BrokerNotAvailable)?;
    let (version, mut frame) = (fetch::BY_ID, Vec::new());
    connection.begin(&mut frame, ApiKey::Fetch, version);
    let ask = FetchAsk { partition: id.partition.0, offset: from.0 };
    let part = FetchPartition::of_consumer(TopicRef::Id(id.topic_id), ask, FETCH_LIMITS.max_bytes);
    fetch::put_partitions_request(&mut frame, version, FETCH_LIMITS, None, [part].into_iter());
    let answer = exchange(&mut connection, frame).await?;
    let malformed = |_| ErrorCode::UnknownServerError;
    let (_, body) = read_response_header(&answer, ApiKey::Fetch, version).map_err(malformed)?;
    let mut told = (ErrorCode::UnknownServerError, Vec::new());
    fetch::read_response(body, version, |part| told = (part.error, part.records.to_vec()))
        .map_err(malformed)?;
    if told.0 == ErrorCode::None { Ok(told.1) } else { Err(told.0) }
}

/// Sends a frame that was begun; its answer.
async fn exchange(
    connection: &mut Connection,
    mut frame: Vec<u8>,
) -> Result<SharedBytes, ErrorCode> {
    finish_frame(&mut frame, 0, 0);
    let sent = connection.socket.send(&mut vec![SharedBytes::copy_of(&frame)]).await;
    sent.map_err(|_| ErrorCode::NotLeaderOrFollower)?;
    let answer = within(PATIENCE * 2, connection.receive()).await;
    answer.ok_or(ErrorCode::RequestTimedOut)?.map_err(|_| ErrorCode::NotLeaderOrFollower)
}
