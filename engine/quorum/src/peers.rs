//! Outbound Raft requests to other controllers: votes, epoch announcements and fetches.

use crate::discovery::settings;
use crate::error::QuorumError;
use crate::fetches::{METADATA_PARTITION, RESPONSE_TIMEOUT, fetch_snapshot};
use crate::node::{Node, now_ms};
use crate::voters::{VoterAt, address_of};
use client::{Connection, is_refused};
use model::{DirectoryId, ErrorCode, LeaderEpoch};
use raft::{LogEnd, NodeId, OutboundRequest, VoteRequest as Vote, VoteResult, Voter};
use runtime::{clock, spawn, timer};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use wire::ApiKey;
use wire::messages::{
    BeginQuorumEpochPartition, BeginQuorumEpochRequest, BeginQuorumEpochResponse,
    BeginQuorumEpochTopic, ControllerListener, EndQuorumEpochPartition, EndQuorumEpochRequest,
    EndQuorumEpochResponse, EndQuorumEpochTopic, LogFetchPartition, LogFetchRequest,
    LogFetchResponse, LogFetchTopic, LogFetchedPartition, METADATA_TOPIC, METADATA_TOPIC_ID,
    PreferredCandidate, ReplicaState, VotePartition, VoteRequest, VoteResponse, VoteTopic,
};

/// The minimum interval between requests to one controller.
const PACE: Duration = Duration::from_millis(20);
/// The backoff after a failed request.
const RETRY: Duration = Duration::from_millis(100);
/// The delay before each probe of whether a broker process has exited.
const PROBE_DELAYS_MS: [u64; 4] = [0, 20, 100, 500];
/// The interval at which a sender checks for due requests without being notified.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const FETCH_BYTES_MAX: i32 = 8 * 1024 * 1024;

fn known(leader: i32) -> Option<NodeId> {
    (leader >= 0).then_some(NodeId(leader))
}

/// Runs one sender task for every other voter, until this controller stops.
pub(crate) async fn run_senders(node: Rc<Node>) {
    let requested = Rc::new(RefCell::new(BTreeSet::new()));
    while !node.is_stopping() {
        let is_new = |peer: &VoterAt| !requested.borrow().contains(peer);
        let new = || {
            let new: Vec<VoterAt> = node.peers().into_iter().filter(is_new).collect();
            (!new.is_empty() || node.is_stopping()).then_some(new)
        };
        for peer in node.changed.until(new).await {
            requested.borrow_mut().insert(peer.clone());
            let (node, requested) = (Rc::clone(&node), Rc::clone(&requested));
            spawn(async move {
                run_sender(node, &peer).await;
                requested.borrow_mut().remove(&peer);
            });
        }
    }
}

/// Sends the due Vote and BeginQuorumEpoch requests to one peer, while it is a voter at this
/// address.
async fn run_sender(node: Rc<Node>, peer: &VoterAt) {
    let mut connection = None;
    while !node.is_stopping() && node.peers().contains(peer) {
        let next = || {
            let voter = node.voter.borrow();
            let request = voter.as_ref()?.request_for(NodeId(peer.id), now_ms());
            request.map(Some).or_else(|| node.is_stopping().then_some(None))
        };
        let next =
            timer::before(Some(clock::now() + POLL_INTERVAL), node.changed.until(next)).await;
        let Some(Some(next)) = next else { continue };
        // A candidate's vote for itself must also be durable before the request is sent.
        if node.until_saved().await.is_err() {
            return;
        }
        let result = match next {
            OutboundRequest::Vote(asked) => {
                request_vote(&node, peer, &mut connection, &asked).await
            }
            OutboundRequest::BeginQuorumEpoch(epoch) => {
                begin_quorum_epoch(&node, peer, &mut connection, epoch).await
            }
        };
        if result.is_err() {
            connection = None;
            probe_combined_broker(&node, peer).await;
        }
        timer::sleep(if result.is_ok() { PACE } else { RETRY }).await;
    }
}

/// A broker's address and epoch, if this controller is active. A listener on the host of the
/// controller with the same id is preferred, because a proxy in front of other listeners may
/// respond in the broker's place.
fn broker_of(node: &Node, id: i32) -> Option<(String, i64)> {
    let host = node.peer(id).map(|peer| peer.host);
    let found = node.decide(|controller| {
        let broker = controller.state().brokers.get(&id)?;
        let beside = broker.end_points.iter().find(|at| Some(&at.host) == host.as_ref());
        let at = beside.or(broker.end_points.first())?;
        Some((address_of(&at.host, at.port), broker.broker_epoch))
    });
    found?.0
}

/// Probes a broker after its heartbeat connection closed, and fences it if the connection is
/// refused.
pub(crate) async fn probe_broker(node: &Node, id: i32, epoch: i64) {
    let Some((address, _)) = broker_of(node, id) else { return };
    // A killed process closes its sockets one by one, and the listener may be the last.
    for wait_ms in PROBE_DELAYS_MS {
        timer::sleep(Duration::from_millis(wait_ms)).await;
        if node.is_stopping() {
            return;
        }
        if is_refused(&address).await {
            node.decide(|controller| controller.on_broker_exited(id, epoch));
            return;
        }
    }
}

/// After a request to a controller failed, fences the broker with the same id if both refuse
/// connections. The broker is probed too, because it may run in a separate process.
async fn probe_combined_broker(node: &Node, peer: &VoterAt) {
    if let Some((address, epoch)) = broker_of(node, peer.id)
        && is_refused(&peer.address()).await
        && is_refused(&address).await
    {
        node.decide(|controller| controller.on_broker_exited(peer.id, epoch));
    }
}

async fn connect<'c>(
    node: &Node,
    peer: &VoterAt,
    connection: &'c mut Option<Connection>,
) -> Result<&'c mut Connection, QuorumError> {
    match connection {
        Some(connection) => Ok(connection),
        None => Ok(connection.insert(Connection::open(&peer.address(), &settings(node)).await?)),
    }
}

async fn request_vote(
    node: &Node,
    peer: &VoterAt,
    connection: &mut Option<Connection>,
    request: &Vote,
) -> Result<(), QuorumError> {
    let connection = connect(node, peer, connection).await?;
    let response = send_vote(node, connection, (peer.id, peer.directory_id), request).await?;
    node.with_raft(|voter, now| voter.on_vote_response(NodeId(peer.id), request, &response, now));
    Ok(())
}

/// Sends a Vote request that is addressed to the node id and directory id in `recipient`.
pub(crate) async fn send_vote(
    node: &Node,
    connection: &mut Connection,
    recipient: (i32, DirectoryId),
    asked: &Vote,
) -> Result<VoteResult, QuorumError> {
    let partition = VotePartition {
        partition_index: METADATA_PARTITION,
        replica_epoch: asked.epoch,
        replica_id: asked.candidate.id.0,
        replica_directory_id: node.directory_id(),
        voter_directory_id: recipient.1,
        last_offset_epoch: asked.log.epoch,
        last_offset: asked.log.offset,
        pre_vote: asked.is_pre_vote,
    };
    let topic_name = METADATA_TOPIC.to_owned();
    let request = VoteRequest {
        candidate_endpoints: node.endpoints(),
        cluster_id: Some(node.cluster_id()),
        voter_id: recipient.0,
        topics: vec![VoteTopic { topic_name, partitions: vec![partition] }],
    };
    let response: VoteResponse = connection.request(&request).await?;
    let reported = response.topics.iter().flat_map(|topic| &topic.partitions).next();
    let reported = reported.ok_or_else(|| ErrorCode::from_code(response.error_code))?;
    // The leader's address may be newer than the local log, and the leader announces it only to
    // voters.
    let (leader, epoch) = node.leader();
    let is_news = leader < 0 && reported.leader_epoch >= epoch;
    for at in response.node_endpoints {
        if is_news || node.peer(at.node_id).is_none() {
            let listener =
                ControllerListener { host: at.host, port: at.port, ..Default::default() };
            node.set_advertised_peer(at.node_id, &[listener]);
        }
    }
    Ok(VoteResult {
        is_granted: reported.vote_granted,
        epoch: reported.leader_epoch,
        leader: known(reported.leader_id),
    })
}

async fn begin_quorum_epoch(
    node: &Node,
    peer: &VoterAt,
    connection: &mut Option<Connection>,
    epoch: i32,
) -> Result<(), QuorumError> {
    let connection = connect(node, peer, connection).await?;
    let partition = BeginQuorumEpochPartition {
        partition_index: METADATA_PARTITION,
        voter_directory_id: peer.directory_id,
        leader_id: node.settings.node_id,
        leader_epoch: epoch,
    };
    let topic_name = METADATA_TOPIC.to_owned();
    let request = BeginQuorumEpochRequest {
        cluster_id: Some(node.cluster_id()),
        voter_id: peer.id,
        topics: vec![BeginQuorumEpochTopic { topic_name, partitions: vec![partition] }],
        leader_endpoints: node.endpoints(),
    };
    let response: BeginQuorumEpochResponse = connection.request(&request).await?;
    let reported = response.topics.iter().flat_map(|topic| &topic.partitions).next();
    let reported = reported.ok_or_else(|| ErrorCode::from_code(response.error_code))?;
    let (epoch, leader) = (reported.leader_epoch, known(reported.leader_id));
    node.with_raft(|voter, now| voter.on_peer_epoch(NodeId(peer.id), epoch, leader, now));
    Ok(())
}

/// Resigns and sends EndQuorumEpoch, so that the other voters need not wait for a timeout. The most
/// up-to-date voter is the preferred successor.
pub(crate) async fn resign(node: &Node) {
    let (leader, epoch) = node.leader();
    if leader != node.settings.node_id {
        return;
    }
    node.with_raft(Voter::resign);
    let mut peers = node.peers();
    let end_of = |peer: &VoterAt| {
        let seen = node.seen.borrow();
        seen.get(&(peer.id, peer.directory_id)).map_or(-1, |seen| seen.end)
    };
    peers.sort_by_key(|peer| -end_of(peer));
    let candidate = |peer: &VoterAt| PreferredCandidate {
        candidate_id: peer.id,
        candidate_directory_id: peer.directory_id,
    };
    let partition = EndQuorumEpochPartition {
        partition_index: METADATA_PARTITION,
        leader_id: leader,
        leader_epoch: epoch,
        preferred_successors: peers.iter().map(|peer| peer.id).collect(),
        preferred_candidates: peers.iter().map(candidate).collect(),
    };
    let topic_name = METADATA_TOPIC.to_owned();
    let request = EndQuorumEpochRequest {
        cluster_id: Some(node.cluster_id()),
        topics: vec![EndQuorumEpochTopic { topic_name, partitions: vec![partition] }],
        ..Default::default()
    };
    for peer in &peers {
        if let Ok(mut connection) = Connection::open(&peer.address(), &settings(node)).await {
            let _: Result<EndQuorumEpochResponse, _> = connection.request(&request).await;
        }
    }
}

/// Replicates the log from the current leader, until this controller stops.
pub(crate) async fn follow(node: Rc<Node>) {
    while !node.is_stopping() {
        let leader = || {
            let peer = node.peer(node.leader().0).filter(|peer| peer.id != node.settings.node_id);
            peer.map(Some).or_else(|| node.is_stopping().then_some(None))
        };
        let Some(leader) = node.changed.until(leader).await else { return };
        let (address, settings) = (leader.address(), settings(&node));
        match unless_leader_changes(&node, Connection::open(&address, &settings)).await {
            Some(Ok(mut connection)) => {
                while fetch(&node, &leader, &mut connection).await.is_ok() {}
            }
            None => {}
            Some(Err(_)) => {
                node.with_raft(|voter, now| voter.on_peer_exited(NodeId(leader.id), now));
            }
        }
        timer::sleep(PACE).await;
    }
}

/// Awaits `request`, or returns `None` as soon as the leader changes. A new leader steps down
/// unless followers fetch from it soon, and waiting for an unresponsive old leader would take
/// longer than that.
async fn unless_leader_changes<T>(node: &Node, request: impl Future<Output = T>) -> Option<T> {
    let leader = node.leader();
    let replaced = node.changed.until(|| (node.leader() != leader).then_some(None));
    runtime::race(async { Some(request.await) }, replaced).await
}

/// Waits until the whole log is fsynced. Returns false if the controller stops first.
async fn until_synced(node: &Node) -> bool {
    let is_synced = || {
        let end = node.log.borrow().end();
        (node.synced.get() == end).then_some(true).or_else(|| node.is_stopping().then_some(false))
    };
    node.changed.until(is_synced).await
}

/// Sends one fetch and applies the response. The log is fsynced first, because the leader counts
/// the fetch offset as durable. Fails if the leader has changed.
async fn fetch(
    node: &Node,
    leader: &VoterAt,
    connection: &mut Connection,
) -> Result<(), QuorumError> {
    if !until_synced(node).await || node.until_saved().await.is_err() {
        return Err(QuorumError::Interrupted("the controller is stopping".to_owned()));
    }
    let (leads, epoch) = node.leader();
    if leads != leader.id {
        return Err(QuorumError::leader_changed());
    }
    let LogEnd { epoch: last_fetched_epoch, offset: fetch_offset } = node.log.borrow().end();
    let partition = LogFetchPartition {
        partition: METADATA_PARTITION,
        current_leader_epoch: Some(LeaderEpoch(epoch)),
        fetch_offset,
        last_fetched_epoch,
        log_start_offset: node.log.borrow().start().offset,
        partition_max_bytes: FETCH_BYTES_MAX,
        replica_directory_id: node.directory_id(),
    };
    let request = LogFetchRequest {
        max_wait_ms: (node.settings.fetch_timeout_ms / 4) as i32,
        max_bytes: FETCH_BYTES_MAX,
        topics: vec![LogFetchTopic { topic_id: METADATA_TOPIC_ID, partitions: vec![partition] }],
        cluster_id: Some(node.cluster_id()),
        replica_state: ReplicaState { replica_id: node.settings.node_id, replica_epoch: -1 },
        ..Default::default()
    };
    let version = connection.version(ApiKey::Fetch, 17)?;
    let timeout = Duration::from_millis(node.settings.fetch_timeout_ms).min(RESPONSE_TIMEOUT);
    let response =
        unless_leader_changes(node, connection.request_in_version(&request, version, timeout))
            .await;
    let response: LogFetchResponse = response.ok_or_else(QuorumError::leader_changed)??;
    let reported = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
    let reported = reported.ok_or_else(|| ErrorCode::from_code(response.error_code))?;
    if node.leader() != (leads, epoch) {
        return Err(QuorumError::leader_changed());
    }
    apply_fetch_response(node, leader, connection, epoch, reported).await
}

async fn apply_fetch_response(
    node: &Node,
    leader: &VoterAt,
    connection: &mut Connection,
    epoch: i32,
    response: LogFetchedPartition,
) -> Result<(), QuorumError> {
    let from = NodeId(leader.id);
    if response.error_code != 0 {
        let now = response.current_leader;
        let leads_no_more = now.leader_id != leader.id && now.leader_epoch <= epoch;
        node.with_raft(|voter, at| {
            voter.on_peer_epoch(from, now.leader_epoch, known(now.leader_id), at);
            if leads_no_more {
                // The node no longer leads this epoch, for example because its process restarted.
                voter.on_peer_exited(from, at);
            }
        });
        return Err(ErrorCode::from_code(response.error_code).into());
    }
    let committed = response.high_watermark;
    if response.snapshot_id.end_offset >= 0 {
        let snapshot = fetch_snapshot(node, connection, epoch, &response.snapshot_id).await?;
        if node.leader() != (leader.id, epoch) {
            return Err(QuorumError::leader_changed());
        }
        // Just after startup the high watermark is unknown, so use the checkpoint and the local
        // snapshot.
        let checkpointed = node.identity.borrow().synced_to.max(node.log.borrow().start().offset);
        check_committed(node, response.snapshot_id.end_offset, checkpointed)?;
        node.with_raft(|voter, at| voter.on_fetched(from, epoch, -1, at));
        node.log.borrow_mut().install_snapshot(snapshot);
        node.log_changed();
        return Ok(());
    }
    if response.diverging_epoch.epoch >= 0 {
        let theirs = response.diverging_epoch;
        let other = LogEnd { epoch: theirs.epoch, offset: theirs.end_offset };
        truncate_diverging(node, other)?;
        node.with_raft(|voter, at| voter.on_fetched(from, epoch, -1, at));
        return Ok(());
    }
    node.append(&response.records.unwrap_or_default())?;
    node.is_behind.set(committed < 0 || node.log.borrow().end().offset < committed);
    node.with_raft(|voter, at| voter.on_fetched(from, epoch, committed, at));
    if until_synced(node).await && node.leader() == (leader.id, epoch) {
        node.with_raft(|voter, at| voter.on_fetched(from, epoch, committed, at));
    }
    Ok(())
}

/// Stops the controller if keeping only the records below `common` would discard committed ones.
/// Records below the high watermark or `checkpointed` are committed.
fn check_committed(node: &Node, common: i64, checkpointed: i64) -> Result<(), QuorumError> {
    let committed = node.high_watermark().max(checkpointed);
    if common < committed {
        let why = format!(
            "the controllers lost metadata from offset {common}, although it was committed up to \
             {committed}"
        );
        node.fail(why.clone());
        return Err(QuorumError::Corrupt(why));
    }
    Ok(())
}

/// Truncates the log to its common prefix with the leader, given the leader's diverging epoch.
fn truncate_diverging(node: &Node, theirs: LogEnd) -> Result<(), QuorumError> {
    let common = {
        let log = node.log.borrow();
        let own = log.diverging_epoch(theirs).unwrap_or(theirs);
        own.offset.min(theirs.offset)
    };
    check_committed(node, common, 0)?;
    let end = {
        let mut log = node.log.borrow_mut();
        log.truncate(common);
        log.end()
    };
    node.synced.set(end);
    node.log_changed();
    node.with_raft(|voter, _| voter.on_log(end));
    Ok(())
}
