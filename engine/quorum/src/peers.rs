//! Outbound Raft requests to other controllers: votes, epoch announcements and fetches.

use crate::discovery::settings;
use crate::error::QuorumError;
use crate::fetches::{ANSWER_WITHIN, METADATA_PARTITION, fetch_snapshot};
use crate::node::{Node, now_ms};
use crate::voters::{VoterAt, address_of};
use client::{Connection, is_refused};
use model::{ErrorCode, LeaderEpoch, TopicId};
use raft::{Ask, LogEnd, NodeId, VoteRequest as Vote, VoteResult, Voter};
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

/// Another controller is asked so often at most.
const PACE: Duration = Duration::from_millis(20);
/// One that does not answer is asked again after so long.
const RETRY: Duration = Duration::from_millis(100);
/// Whether a process has ended is looked for so often, with these pauses before.
const LOOKS_AFTER_MS: [u64; 4] = [0, 20, 100, 500];
/// Who was silent is looked for so often.
const LOOK_EVERY: Duration = Duration::from_millis(500);
const FETCH_BYTES_MAX: i32 = 8 * 1024 * 1024;

fn known(leader: i32) -> Option<NodeId> {
    (leader >= 0).then_some(NodeId(leader))
}

/// Asks every other voter for what is due, until this controller ends.
pub(crate) async fn ask_all(node: Rc<Node>) {
    let asked = Rc::new(RefCell::new(BTreeSet::new()));
    while !node.is_stopping() {
        let is_new = |peer: &VoterAt| !asked.borrow().contains(peer);
        let new = || {
            let new: Vec<VoterAt> = node.peers().into_iter().filter(is_new).collect();
            (!new.is_empty() || node.is_stopping()).then_some(new)
        };
        for peer in node.changed.until(new).await {
            asked.borrow_mut().insert(peer.clone());
            let (node, asked) = (Rc::clone(&node), Rc::clone(&asked));
            spawn(async move {
                ask(node, &peer).await;
                asked.borrow_mut().remove(&peer);
            });
        }
    }
}

/// Asks one other controller, as long as it votes and is there.
async fn ask(node: Rc<Node>, peer: &VoterAt) {
    let mut connection = None;
    while !node.is_stopping() && node.peers().contains(peer) {
        let next = || {
            let voter = node.voter.borrow();
            let ask = voter.as_ref()?.ask_of(NodeId(peer.id), now_ms());
            ask.map(Some).or_else(|| node.is_stopping().then_some(None))
        };
        let next = timer::before(Some(clock::now() + LOOK_EVERY), node.changed.until(next)).await;
        let Some(Some(next)) = next else { continue };
        // A vote for itself is a promise, too.
        if node.until_saved().await.is_err() {
            return;
        }
        let told = match next {
            Ask::Vote(asked) => ask_for_vote(&node, peer, &mut connection, &asked).await,
            Ask::Follow(epoch) => ask_to_follow(&node, peer, &mut connection, epoch).await,
        };
        if told.is_err() {
            connection = None;
            look_for_beside(&node, peer).await;
        }
        timer::sleep(if told.is_ok() { PACE } else { RETRY }).await;
    }
}

/// Where a broker listens, and its epoch, if this controller is active. A listener on the host of the controller of its id is
/// preferred: what stands before others may answer for it.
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

/// Looks whether a broker's process is there, after the connection ended on which it said that it lives.
pub(crate) async fn look_for(node: &Node, id: i32, epoch: i64) {
    let Some((address, _)) = broker_of(node, id) else { return };
    // A process that is killed closes one thing after the other, and where it listens may be the last.
    for wait_ms in LOOKS_AFTER_MS {
        timer::sleep(Duration::from_millis(wait_ms)).await;
        if node.is_stopping() {
            return;
        }
        if is_refused(&address).await {
            node.decide(|controller| controller.lose(id, epoch));
            return;
        }
    }
}

/// Another controller does not answer. If its process has ended, the broker of its id may have been in it, or be elsewhere.
async fn look_for_beside(node: &Node, peer: &VoterAt) {
    if let Some((address, epoch)) = broker_of(node, peer.id)
        && is_refused(&peer.address()).await
        && is_refused(&address).await
    {
        node.decide(|controller| controller.lose(peer.id, epoch));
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

async fn ask_for_vote(
    node: &Node,
    peer: &VoterAt,
    connection: &mut Option<Connection>,
    asked: &Vote,
) -> Result<(), QuorumError> {
    let connection = connect(node, peer, connection).await?;
    let answer = vote_of(node, connection, (peer.id, peer.directory_id), asked).await?;
    node.vote(|voter, now| voter.on_vote_answer(NodeId(peer.id), asked, &answer, now));
    Ok(())
}

/// Asks whoever is at the other end for a vote, if it is `whom`.
pub(crate) async fn vote_of(
    node: &Node,
    connection: &mut Connection,
    whom: (i32, TopicId),
    asked: &Vote,
) -> Result<VoteResult, QuorumError> {
    let partition = VotePartition {
        partition_index: METADATA_PARTITION,
        replica_epoch: asked.epoch,
        replica_id: asked.candidate.id.0,
        replica_directory_id: node.directory_id(),
        voter_directory_id: whom.1,
        last_offset_epoch: asked.log.epoch,
        last_offset: asked.log.offset,
        pre_vote: asked.is_pre_vote,
    };
    let topic_name = METADATA_TOPIC.to_owned();
    let request = VoteRequest {
        cluster_id: Some(node.cluster_id()),
        voter_id: whom.0,
        topics: vec![VoteTopic { topic_name, partitions: vec![partition] }],
    };
    let answer: VoteResponse = connection.ask(&request).await?;
    let told = answer.topics.iter().flat_map(|topic| &topic.partitions).next();
    let told = told.ok_or_else(|| ErrorCode::from_code(answer.error_code))?;
    // The leader may have moved since this log was copied, and tells that only to voters.
    let (leader, epoch) = node.leader();
    let is_news = leader < 0 && told.leader_epoch >= epoch;
    for at in answer.node_endpoints {
        if is_news || node.peer(at.node_id).is_none() {
            node.hear_at(at.node_id, at.host, at.port);
        }
    }
    Ok(VoteResult {
        is_granted: told.vote_granted,
        epoch: told.leader_epoch,
        leader: known(told.leader_id),
    })
}

async fn ask_to_follow(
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
    let me = node.me();
    let request = BeginQuorumEpochRequest {
        cluster_id: Some(node.cluster_id()),
        voter_id: peer.id,
        topics: vec![BeginQuorumEpochTopic { topic_name, partitions: vec![partition] }],
        leader_endpoints: vec![ControllerListener {
            name: node.settings.listener.clone(),
            host: me.host,
            port: me.port,
        }],
    };
    let answer: BeginQuorumEpochResponse = connection.ask(&request).await?;
    let told = answer.topics.iter().flat_map(|topic| &topic.partitions).next();
    let told = told.ok_or_else(|| ErrorCode::from_code(answer.error_code))?;
    let (epoch, leader) = (told.leader_epoch, known(told.leader_id));
    node.vote(|voter, now| voter.on_told(NodeId(peer.id), epoch, leader, now));
    Ok(())
}

/// Tells the others that this node leads no more, so that they need not wait.
pub(crate) async fn resign(node: &Node) {
    let (leader, epoch) = node.leader();
    if leader != node.settings.node_id {
        return;
    }
    node.vote(Voter::resign);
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
            let _: Result<EndQuorumEpochResponse, _> = connection.ask(&request).await;
        }
    }
}

/// Copies the log of whoever leads, until this controller ends.
pub(crate) async fn follow(node: Rc<Node>) {
    while !node.is_stopping() {
        let leader = || {
            let peer = node.peer(node.leader().0).filter(|peer| peer.id != node.settings.node_id);
            peer.map(Some).or_else(|| node.is_stopping().then_some(None))
        };
        let Some(leader) = node.changed.until(leader).await else { return };
        let (address, settings) = (leader.address(), settings(&node));
        match while_it_leads(&node, Connection::open(&address, &settings)).await {
            Some(Ok(mut connection)) => {
                while fetch(&node, &leader, &mut connection).await.is_ok() {}
            }
            None => {}
            Some(Err(_)) => {
                node.vote(|voter, now| voter.on_gone(NodeId(leader.id), now));
            }
        }
        timer::sleep(PACE).await;
    }
}

/// Waits for something of who leads now; `None`: it leads no more. The next one resigns unless it is followed soon, and one that
/// is silent keeps others waiting for longer.
async fn while_it_leads<T>(node: &Node, asked: impl Future<Output = T>) -> Option<T> {
    let leader = node.leader();
    let replaced = node.changed.until(|| (node.leader() != leader).then_some(None));
    runtime::race(async { Some(asked.await) }, replaced).await
}

/// Waits until the disk has the whole log; false: this controller ends.
async fn until_synced(node: &Node) -> bool {
    let is_synced = || {
        let end = node.log.borrow().end();
        (node.synced.get() == end).then_some(true).or_else(|| node.is_stopping().then_some(false))
    };
    node.changed.until(is_synced).await
}

/// One fetch; its offset says what is here for good. Fails once another node may lead.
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
        log_start_offset: node.log.borrow().begin().offset,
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
    let patience = Duration::from_millis(node.settings.fetch_timeout_ms).min(ANSWER_WITHIN);
    let answer = while_it_leads(node, connection.ask_within(&request, version, patience)).await;
    let answer: LogFetchResponse = answer.ok_or_else(QuorumError::leader_changed)??;
    let told = answer.responses.into_iter().flat_map(|topic| topic.partitions).next();
    let told = told.ok_or_else(|| ErrorCode::from_code(answer.error_code))?;
    if node.leader() != (leads, epoch) {
        return Err(QuorumError::leader_changed());
    }
    take(node, leader, connection, epoch, told).await
}

async fn take(
    node: &Node,
    leader: &VoterAt,
    connection: &mut Connection,
    epoch: i32,
    told: LogFetchedPartition,
) -> Result<(), QuorumError> {
    let from = NodeId(leader.id);
    if told.error_code != 0 {
        let now = told.current_leader;
        let leads_no_more = now.leader_id != leader.id && now.leader_epoch <= epoch;
        node.vote(|voter, at| {
            voter.on_told(from, now.leader_epoch, known(now.leader_id), at);
            if leads_no_more {
                // It was killed and is back already: its process is another one.
                voter.on_gone(from, at);
            }
        });
        return Err(ErrorCode::from_code(told.error_code).into());
    }
    let committed = told.high_watermark;
    if told.snapshot_id.end_offset >= 0 {
        let snapshot = fetch_snapshot(node, connection, epoch, &told.snapshot_id).await?;
        if node.leader() != (leader.id, epoch) {
            return Err(QuorumError::leader_changed());
        }
        // After a start no leader has told yet what is committed.
        let noted = node.identity.borrow().synced_to.max(node.log.borrow().begin().offset);
        check_committed(node, told.snapshot_id.end_offset, noted)?;
        node.vote(|voter, at| voter.on_fetched(from, epoch, -1, at));
        node.log.borrow_mut().replace_before(snapshot);
        node.log_changed();
        return Ok(());
    }
    if told.diverging_epoch.epoch >= 0 {
        let theirs = told.diverging_epoch;
        let other = LogEnd { epoch: theirs.epoch, offset: theirs.end_offset };
        cut(node, other)?;
        node.vote(|voter, at| voter.on_fetched(from, epoch, -1, at));
        return Ok(());
    }
    node.append(&told.records.unwrap_or_default())?;
    node.is_behind.set(committed < 0 || node.log.borrow().end().offset < committed);
    node.vote(|voter, at| voter.on_fetched(from, epoch, committed, at));
    if until_synced(node).await && node.leader() == (leader.id, epoch) {
        node.vote(|voter, at| voter.on_fetched(from, epoch, committed, at));
    }
    Ok(())
}

/// This controller ends rather than give up what it knows to be committed from an offset on: at least all below `noted` is.
fn check_committed(node: &Node, common: i64, noted: i64) -> Result<(), QuorumError> {
    let committed = node.high_watermark().max(noted);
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

/// The leader's log parts from this one: what both have stays.
fn cut(node: &Node, theirs: LogEnd) -> Result<(), QuorumError> {
    let common = {
        let log = node.log.borrow();
        let own = log.parts_from(theirs).unwrap_or(theirs);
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
    node.vote(|voter, _| voter.on_log(end));
    Ok(())
}
