//! Serves Fetch and FetchSnapshot for the metadata log to controllers and brokers (KIP-595,
//! KIP-630).

use crate::error::QuorumError;
use crate::files::check_snapshot;
use crate::log::Snapshot;
use crate::node::{Node, ReplicaProgress};
use crate::voters::{VoterAt, key};
use client::{Connection, Fetcher};
use model::{DirectoryId, ErrorCode};
use raft::LogEnd;
use runtime::clock;
use runtime::timer;
use std::cell::Cell;
use std::time::Duration;
use wire::messages::{
    CurrentLeader, DivergingEpoch, FetchSnapshotRequest, FetchSnapshotResponse,
    FetchedSnapshotPartition, FetchedSnapshotTopic, LogFetchPartition, LogFetchRequest,
    LogFetchResponse, LogFetchedPartition, LogFetchedTopic, METADATA_TOPIC, METADATA_TOPIC_ID,
    NodeEndpoint, SnapshotId,
};

/// The only partition of the metadata topic.
pub(crate) const METADATA_PARTITION: i32 = 0;
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The size limit of a fetch response, regardless of the request's limit.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// The leader forgets a replica that has not fetched for this time.
const SEEN_FOR_MS: i64 = 5 * 60 * 1000;

/// The fetch state of one connection: its peer, and what the last response reported.
#[derive(Default)]
pub(crate) struct ConnectionState {
    /// The index of the listener that accepted the connection.
    pub(crate) listener: usize,
    high_watermark: Cell<i64>,
    /// The id and epoch of the broker that sends heartbeats on this connection.
    pub(crate) broker: Cell<Option<(i32, i64)>>,
}

impl ConnectionState {
    pub(crate) fn on_listener(listener: usize) -> Self {
        Self { listener, ..Self::default() }
    }
}

/// Serves a Fetch request. The response waits for new records, a higher high watermark or the
/// timeout.
pub(crate) async fn fetch(
    node: &Node,
    state: &ConnectionState,
    request: &LogFetchRequest,
) -> LogFetchResponse {
    let refused =
        |error: ErrorCode| LogFetchResponse { error_code: error.code(), ..Default::default() };
    if let Err(error) = check_cluster(node, request.cluster_id.as_ref()) {
        return refused(error);
    }
    let topic = request.topics.first().filter(|topic| topic.topic_id == METADATA_TOPIC_ID);
    let Some(partition) = topic.and_then(|topic| topic.partitions.first()) else {
        return refused(ErrorCode::UnknownTopicId);
    };
    let found = match check(node, partition) {
        Ok(()) => read(node, state, request, partition).await,
        Err(error) => LogFetchedPartition { error_code: error.code(), ..Default::default() },
    };
    // Apache Kafka's brokers ignore a response that does not carry the leader epoch that they know.
    let (leader_id, leader_epoch) = node.leader();
    let current_leader = CurrentLeader { leader_id, leader_epoch };
    let found = LogFetchedPartition { current_leader, ..found };
    let topic = LogFetchedTopic { topic_id: METADATA_TOPIC_ID, partitions: vec![found] };
    LogFetchResponse {
        responses: vec![topic],
        node_endpoints: endpoints(node, node.listener_name(state.listener)),
        ..Default::default()
    }
}

/// Validates a request's cluster id. A controller that has no cluster yet returns
/// `LeaderNotAvailable`.
pub(crate) fn check_cluster(node: &Node, requested: Option<&String>) -> Result<(), ErrorCode> {
    let own = node.cluster_id();
    match requested {
        _ if own.is_empty() => Err(ErrorCode::LeaderNotAvailable),
        Some(asked) if *asked != own => Err(ErrorCode::InconsistentClusterId),
        _ => Ok(()),
    }
}

fn endpoints(node: &Node, listener: &str) -> Vec<NodeEndpoint> {
    let endpoint = |voter: VoterAt| NodeEndpoint {
        node_id: voter.id,
        host: voter.host,
        port: i32::from(voter.port),
        rack: None,
    };
    node.voters().1.into_iter().map(|voter| endpoint(voter.on_listener(listener))).collect()
}

/// Checks that this node is the leader in the request's epoch.
fn check(node: &Node, request: &LogFetchPartition) -> Result<(), ErrorCode> {
    check_epoch(node, request.current_leader_epoch.map_or(-1, |epoch| epoch.0))
}

fn check_epoch(node: &Node, requested: i32) -> Result<(), ErrorCode> {
    let (leader, epoch) = node.leader();
    match requested {
        requested if requested > epoch => Err(ErrorCode::UnknownLeaderEpoch),
        _ if leader != node.settings.node_id => Err(ErrorCode::NotLeaderOrFollower),
        // The leader is about to resign. Fetches no longer wait, so a successful response would
        // make the fetcher spin.
        _ if node.is_stopping() => Err(ErrorCode::NotLeaderOrFollower),
        requested if requested < epoch => Err(ErrorCode::FencedLeaderEpoch),
        _ => Ok(()),
    }
}

async fn read(
    node: &Node,
    state: &ConnectionState,
    request: &LogFetchRequest,
    partition: &LogFetchPartition,
) -> LogFetchedPartition {
    let end = LogEnd { epoch: partition.last_fetched_epoch.max(0), offset: partition.fetch_offset };
    {
        let log = node.log.borrow();
        let begin = log.start();
        if log.needs_snapshot(end) {
            let snapshot_id = SnapshotId { end_offset: begin.offset, epoch: begin.epoch };
            return LogFetchedPartition { snapshot_id, ..Default::default() };
        }
        if let Some(LogEnd { epoch, offset }) = log.diverging_epoch(end) {
            let diverging_epoch = DivergingEpoch { epoch, end_offset: offset };
            return LogFetchedPartition { diverging_epoch, ..Default::default() };
        }
    }
    record_fetch(node, request, partition);
    let epoch = node.leader().1;
    let wait = Duration::from_millis(request.max_wait_ms.max(0) as u64).min(WAIT_MAX);
    let is_news = || {
        let has_more = node.log.borrow().end().offset > end.offset;
        let is_over = node.leader() != (node.settings.node_id, epoch) || node.is_stopping();
        // A replica that already has the records still needs to learn that they are committed.
        let counts_more = node.high_watermark() > state.high_watermark.get();
        (has_more || counts_more || is_over).then_some(())
    };
    timer::before(Some(clock::now() + wait), node.changed.until(is_news)).await;
    // The election state must be durable before a response reveals the epoch.
    let saved = node.until_saved().await;
    if let Err(error) = check(node, partition).and(saved) {
        return LogFetchedPartition { error_code: error.code(), ..Default::default() };
    }
    let high_watermark = node.high_watermark();
    state.high_watermark.set(high_watermark);
    let bytes_max = usize::try_from(request.max_bytes).unwrap_or(0).min(BYTES_MAX);
    let log = node.log.borrow();
    let is_there = end.offset >= log.start().offset;
    let records = if is_there { log.read(end.offset, bytes_max) } else { &[] };
    LogFetchedPartition {
        high_watermark,
        log_start_offset: log.start().offset,
        records: Some(records.to_vec()),
        ..Default::default()
    }
}

/// Records a replica's fetch offset. For a voter, all records below that offset are fsynced.
fn record_fetch(node: &Node, request: &LogFetchRequest, partition: &LogFetchPartition) {
    let id = request.replica_state.replica_id;
    if id < 0 {
        return;
    }
    let directory_id = partition.replica_directory_id;
    let end = partition.fetch_offset;
    let at_unix_ms = clock::unix_ms();
    let is_whole = end >= node.log.borrow().end().offset;
    let mut seen = node.seen.borrow_mut();
    let before = seen.get(&(id, directory_id)).map_or(-1, |seen| seen.caught_up_unix_ms);
    let whole_unix_ms = if is_whole { at_unix_ms } else { before };
    seen.insert(
        (id, directory_id),
        ReplicaProgress { end, at_unix_ms, caught_up_unix_ms: whole_unix_ms },
    );
    seen.retain(|_, one| at_unix_ms - one.at_unix_ms < SEEN_FOR_MS);
    drop(seen);
    // A combined node's broker and controller share an id. Only the controller sends a directory
    // id.
    if directory_id != DirectoryId::ZERO {
        node.with_raft(|voter, now| voter.on_fetch(key(id, directory_id), end, now));
    }
}

/// Serves FetchSnapshot with a part of the snapshot file.
pub(crate) fn snapshot(node: &Node, request: &FetchSnapshotRequest) -> FetchSnapshotResponse {
    if let Err(error) = check_cluster(node, request.cluster_id.as_ref()) {
        return FetchSnapshotResponse { error_code: error.code(), ..Default::default() };
    }
    let topic = request.topics.first().filter(|topic| topic.name == METADATA_TOPIC);
    let Some(partition) = topic.and_then(|topic| topic.partitions.first()) else {
        let error_code = ErrorCode::UnknownTopicOrPartition.code();
        return FetchSnapshotResponse { error_code, ..Default::default() };
    };
    let (leader_id, leader_epoch) = node.leader();
    let refused = |error: ErrorCode| FetchedSnapshotPartition {
        error_code: error.code(),
        current_leader: CurrentLeader { leader_id, leader_epoch },
        ..Default::default()
    };
    let log = node.log.borrow();
    let is_asked = |snapshot: &&std::rc::Rc<Snapshot>| {
        (snapshot.end.offset, snapshot.end.epoch)
            == (partition.snapshot_id.end_offset, partition.snapshot_id.epoch)
    };
    let found = match check_epoch(node, partition.current_leader_epoch) {
        Err(error) => refused(error),
        Ok(()) => match log.snapshot.as_ref().filter(is_asked) {
            None => refused(ErrorCode::SnapshotNotFound),
            Some(snapshot) => match part_of(&snapshot.bytes, partition.position, request.max_bytes)
            {
                None => refused(ErrorCode::PositionOutOfRange),
                Some(part) => FetchedSnapshotPartition {
                    snapshot_id: partition.snapshot_id.clone(),
                    size: snapshot.bytes.len() as i64,
                    position: partition.position,
                    unaligned_records: part.to_vec(),
                    ..Default::default()
                },
            },
        },
    };
    let topic = FetchedSnapshotTopic { name: METADATA_TOPIC.to_owned(), partitions: vec![found] };
    FetchSnapshotResponse { topics: vec![topic], ..Default::default() }
}

fn part_of(bytes: &[u8], position: i64, bytes_max: i32) -> Option<&[u8]> {
    let rest = bytes.get(usize::try_from(position).ok()?..)?;
    let part = usize::try_from(bytes_max).unwrap_or(0).clamp(1, BYTES_MAX);
    Some(&rest[..part.min(rest.len())])
}

/// Fetches a complete snapshot from the leader and verifies it.
///
/// # Errors
/// The fetch failed, the leader no longer has the snapshot, or the snapshot is corrupt.
pub(crate) async fn fetch_snapshot(
    node: &Node,
    connection: &mut Connection,
    leader_epoch: i32,
    id: &SnapshotId,
) -> Result<Snapshot, QuorumError> {
    let cluster_id = node.cluster_id();
    let fetcher = Fetcher {
        replica_id: node.settings.node_id,
        directory_id: node.directory_id(),
        cluster_id: &cluster_id,
        leader_epoch,
    };
    let bytes = client::fetch_snapshot(connection, fetcher, id).await?;
    check_snapshot(&bytes).map_err(QuorumError::Corrupt)?;
    Snapshot::new(LogEnd { epoch: id.epoch, offset: id.end_offset }, bytes)
}
