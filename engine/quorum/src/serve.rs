//! A controller's startup and shutdown, and the dispatch of its inbound requests.

use crate::bootstrap;
use crate::connections::InboundConnection;
use crate::error::QuorumError;
use crate::fetches::{self, METADATA_PARTITION, Told, check_cluster};
use crate::node::{Handle, Node, Settings, now_ms};
use crate::reports::Report;
use crate::requests::{Incoming, decide, is_of_clients};
use crate::voter_changes;
use crate::voter_registration;
use crate::voters::key;
use crate::{describe, disk, opening, peers};
use auth::acl::{CLUSTER, Kind, Operation};
use auth::{ANONYMOUS, Identity};
use controller::requests::dispatch;
use controller::{Event, EventKind, Requester};
use metadata::authorization::to_cluster;
use metadata::changes::deletion_disabled;
use metadata::features::{FEATURES, KRAFT_VERSION};
use model::limits::CONTROL_FRAME_BYTES_MAX;
use model::{ErrorCode, TopicId, log_event};
use raft::{LogEnd, NodeId, VoteRequest as Vote};
use runtime::buffer::SharedBytes;
use runtime::receive_buffer::{ReceiveBuffer, ReceivePool};
use runtime::socket::{Listener, Socket};
use runtime::{clock, race, spawn, timer};
use std::cell::RefCell;
use std::future::pending;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use transport::AdmissionError;
use transport::Stream;
use transport::authenticator::{Attempt, Login, Turn};
use wire::frame::{PREFIX_BYTES, response_frame_bytes};
use wire::header::{RequestHeader, begin_response, finish_frame};
use wire::messages::*;
use wire::primitives::Reader;
use wire::{ApiKey, WireError};

/// What controllers serve, and up to which version.
const SERVED: &[(ApiKey, i16)] = &[
    (ApiKey::Fetch, 17),
    (ApiKey::ApiVersions, 4),
    (ApiKey::CreateTopics, 7),
    (ApiKey::DeleteTopics, 6),
    (ApiKey::DescribeConfigs, 4),
    (ApiKey::AlterConfigs, 2),
    (ApiKey::CreatePartitions, 3),
    (ApiKey::ElectLeaders, 2),
    (ApiKey::IncrementalAlterConfigs, 1),
    (ApiKey::AlterPartitionReassignments, 1),
    (ApiKey::ListPartitionReassignments, 0),
    (ApiKey::Vote, 2),
    (ApiKey::BeginQuorumEpoch, 1),
    (ApiKey::EndQuorumEpoch, 1),
    (ApiKey::DescribeQuorum, 2),
    (ApiKey::AlterPartition, 3),
    (ApiKey::UpdateFeatures, 2),
    (ApiKey::Envelope, 0),
    (ApiKey::FetchSnapshot, 1),
    (ApiKey::DescribeCluster, 2),
    (ApiKey::BrokerRegistration, 4),
    (ApiKey::BrokerHeartbeat, 1),
    (ApiKey::UnregisterBroker, 0),
    (ApiKey::AllocateProducerIds, 0),
    (ApiKey::ControllerRegistration, 0),
    (ApiKey::AssignReplicasToDirs, 0),
    (ApiKey::AddRaftVoter, 0),
    (ApiKey::RemoveRaftVoter, 0),
    (ApiKey::UpdateRaftVoter, 0),
    (ApiKey::CreateAcls, 3),
    (ApiKey::DeleteAcls, 3),
    (ApiKey::AlterClientQuotas, 1),
    (ApiKey::AlterUserScramCredentials, 0),
    (ApiKey::SaslHandshake, 1),
    (ApiKey::SaslAuthenticate, 2),
];
/// The lowest version of Fetch that is read here.
const FETCH_MIN: i16 = 15;
/// A frame may hold another request, which has its own bound.
const FRAME_BYTES_MAX: usize = CONTROL_FRAME_BYTES_MAX + 64 * 1024;
/// Whether it is to stop, and what is due, is looked at so often.
const LOOK_EVERY: Duration = Duration::from_millis(50);
const REVOCATION_CHECK: Duration = Duration::from_secs(1);
/// The others hear of the end of a leader within so long, or notice it.
const RESIGNS_WITHIN: Duration = Duration::from_secs(1);

/// Runs a controller on the calling thread until it is told to stop, or cannot go on.
pub async fn run(settings: Settings, listener: Listener, handle: Arc<Handle>) {
    if let Err(why) = serve(settings, listener, &handle).await {
        let _ = handle.failure.set(why.into());
    }
}

async fn serve(
    settings: Settings,
    listener: Listener,
    handle: &Arc<Handle>,
) -> Result<(), QuorumError> {
    let Some((identity, files, log)) = opening::open(&settings, handle).await? else {
        return Ok(());
    };
    let node = Rc::new(Node::new(settings, Arc::clone(handle), identity, log));
    let listener = Rc::new(listener);
    spawn(accept(Rc::clone(&node), Rc::clone(&listener)));
    spawn(stop_when_asked(Rc::clone(&node)));
    while node.waits_for_brought() {
        timer::sleep(LOOK_EVERY).await;
    }
    node.check_brought()?;
    bootstrap::form(&node).await?;
    spawn(disk::write_log(Rc::clone(&node), files));
    spawn(disk::keep_promises(Rc::clone(&node)));
    spawn(peers::ask_all(Rc::clone(&node)));
    spawn(peers::follow(Rc::clone(&node)));
    spawn(voter_registration::look_for_leader(Rc::clone(&node)));
    spawn(bootstrap::look_for_strangers(Rc::clone(&node)));
    spawn(voter_registration::keep(Rc::clone(&node)));
    while !node.is_stopping() {
        let now = now_ms();
        if now >= node.next_ms() {
            node.vote(|voter, now| voter.on_time(now));
            node.decide(|_| ());
        }
        node.publish();
        let next = Duration::from_millis(node.next_ms().saturating_sub(now_ms()).max(1));
        timer::sleep(next.min(LOOK_EVERY)).await;
        if node.leads_for_others() {
            // Whoever has asked for that hears of it first.
            timer::sleep(LOOK_EVERY).await;
            peers::resign(&node).await;
        }
    }
    timer::before(Some(clock::now() + RESIGNS_WITHIN), peers::resign(&node)).await;
    node.publish();
    node.log_decisions_in_doubt();
    listener.shutdown();
    Ok(())
}

/// Wakes whoever waits once the controller is to stop.
async fn stop_when_asked(node: Rc<Node>) {
    while !node.handle.stop.load(Ordering::Relaxed) {
        timer::sleep(LOOK_EVERY).await;
    }
    node.changed.notify();
}

async fn accept(node: Rc<Node>, listener: Rc<Listener>) {
    while !node.is_stopping() {
        match listener.accept().await {
            Ok(socket) => spawn(answer_all(Rc::clone(&node), socket)),
            Err(_) if node.is_stopping() => return,
            Err(error) => {
                node.warn(&format!("The controller cannot accept a connection: {error}."));
                timer::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn answer_all(node: Rc<Node>, socket: Socket) {
    let told = Told::default();
    let (peer, socket) = (socket.peer_address(), Rc::new(socket));
    let visitor = node.visitors.admit(Rc::clone(&socket), clock::now());
    let pool = Rc::new(RefCell::new(ReceivePool::new(64 * 1024, 1)));
    match node.settings.listener_security.open(socket, &pool).await {
        Ok((stream, login)) => {
            if login.is_by_certificate {
                report_authenticated(&node, &login, Attempt::TLS.mechanism);
            }
            let certificate = login.certificate.clone();
            let who = Arc::clone(login.who());
            let revoked = async {
                let Some(certificate) = certificate else { return pending().await };
                while !certificate.is_revoked() {
                    timer::sleep(REVOCATION_CHECK).await;
                }
                (node.settings.report)(Report::Revoked { who: &who, peer });
                // The request in progress still ends, so that no decision is cancelled halfway.
                stream.shutdown();
                pending().await
            };
            race(answer_each(&node, &visitor, &stream, peer, login, &told), revoked).await;
        }
        Err(AdmissionError::Closed) => {}
        Err(why) => node.on_login_failed(peer, Attempt::TLS, &why.to_string()),
    }
    node.visitors.forget(&visitor);
    drop(visitor);
    if let Some((broker, epoch)) = told.broker.get() {
        peers::look_for(&node, broker, epoch).await;
    }
}

fn report_authenticated(node: &Node, login: &Login, mechanism: &'static str) {
    let (listener, who) = (&node.settings.listener, login.who());
    (node.settings.report)(Report::Authenticated { listener, who, mechanism });
}

async fn answer_each(
    node: &Rc<Node>,
    visitor: &InboundConnection,
    stream: &Stream,
    peer: Option<SocketAddr>,
    mut login: Login,
    told: &Told,
) {
    let mut pool = ReceivePool::new(64 * 1024, 1);
    let mut buffer = ReceiveBuffer::new(&mut pool);
    loop {
        let wanted = match login.is_known() {
            true => response_frame_bytes(buffer.bytes()).ok(),
            false => login.frame_bytes(buffer.bytes(), FRAME_BYTES_MAX).ok(),
        };
        let Some(wanted) = wanted.filter(|wanted| wanted.unwrap_or(0) <= FRAME_BYTES_MAX) else {
            return node.on_connection_closed(peer, "the peer did not send a valid Kafka request");
        };
        if let Some(total) = wanted.filter(|total| buffer.bytes().len() >= *total) {
            visitor.spoke(clock::now());
            let frame = buffer.take(total).slice(PREFIX_BYTES..total);
            if let Some(pause) = login.pause_before(&frame) {
                pause.await;
            }
            let (out, ends) = answer_one(node, &mut login, told, &frame).await;
            if let (Some(why), None) = (login.rejection(), &ends) {
                node.on_login_failed(peer, login.attempt(), why);
            }
            let is_sent =
                out.is_empty() || stream.send(&mut vec![SharedBytes::copy_of(&out)]).await.is_ok();
            if let Some(why) = ends {
                return match login.has_failed() {
                    // The first step of the rejection has been reported.
                    true if login.rejection().is_some() => {}
                    true => node.on_login_failed(peer, login.attempt(), &why),
                    false => node.on_connection_closed(peer, &why),
                };
            }
            if !is_sent {
                return;
            }
            continue;
        }
        node.visitors.receives(visitor, wanted.unwrap_or(0), clock::now());
        buffer.make_room(wanted.unwrap_or(0), &mut pool);
        let received = timer::before(login.deadline(), stream.receive(&mut buffer, 0)).await;
        if !matches!(received, Some(Ok(1..))) {
            return;
        }
    }
}

/// What to send for a frame; beside it why the connection is to end then, if it is.
async fn answer_one(
    node: &Rc<Node>,
    login: &mut Login,
    told: &Told,
    frame: &[u8],
) -> (Vec<u8>, Option<String>) {
    // Only those are known here that the settings name.
    let credential =
        |hash, user: &str| node.settings.listener_users.credential(hash, user).cloned();
    let was_authenticating = login.is_authenticating();
    let close = |why: String| (Vec::new(), Some(why));
    match login.on_frame(frame, credential) {
        Err(error) => close(error.to_string()),
        Ok(Turn::Passes) => {
            let (code, who) = (frame.first_chunk::<2>(), login.who());
            let key = code.and_then(|code| ApiKey::of_controllers(i16::from_be_bytes(*code)));
            let mut of_nodes = key.into_iter().filter(|key| !is_of_clients(*key));
            if of_nodes.any(|key| !require(node, who, key, Operation::ClusterAction)) {
                let who = &who.principal;
                return close(format!(
                    "{who} lacks ClusterAction; if it is a node, add it to super.users"
                ));
            }
            let answered = answer(node, login.who(), told, frame).await;
            answered.map_or_else(|error| close(error.to_string()), |out| (out, None))
        }
        Ok(Turn::Answered(out)) => {
            if was_authenticating && !login.is_authenticating() {
                report_authenticated(node, login, login.attempt().mechanism);
            }
            (out, None)
        }
        Ok(Turn::Refused(out, why)) => {
            timer::sleep(node.settings.listener_security.refuses_after).await;
            (out, Some(why))
        }
    }
}

/// Whether somebody is a node of the cluster, and may ask what only those ask.
fn is_node(node: &Node, who: &Identity) -> bool {
    is_allowed(node, who, Operation::ClusterAction)
}

/// Authorizes an operation on the cluster. Only the active controller has the ACLs, so the others
/// allow super users alone.
fn is_allowed(node: &Node, who: &Identity, operation: Operation) -> bool {
    let Some(guard) = &node.settings.guard else { return true };
    let by_acls = || {
        node.decide(|active| guard.allows_on_cluster(&active.state().secured.acls, who, operation))
    };
    guard.super_users.contains(&who.principal) || by_acls().is_some_and(|(allows, _)| allows)
}

/// Like `is_allowed`, and reports a denial.
fn require(node: &Node, who: &Identity, key: ApiKey, operation: Operation) -> bool {
    let is_allowed = is_allowed(node, who, operation);
    let resource = (Kind::Cluster, CLUSTER);
    match is_allowed {
        true => (node.settings.report)(Report::Allowed { who, key, operation, resource }),
        false => node.on_denied((who, key), operation, resource, true),
    }
    is_allowed
}

fn read<M: Message>(mut body: Reader<'_>, version: i16) -> Result<M, WireError> {
    M::decode_untrusted(&mut body, version)
}

/// The whole frame of an answer.
async fn answer(
    node: &Rc<Node>,
    who: &Identity,
    told: &Told,
    frame: &[u8],
) -> Result<Vec<u8>, WireError> {
    let (key, header, body) = RequestHeader::read_at_controller(frame)?;
    let served = SERVED.iter().find(|(served, _)| *served == key);
    let (_, version_max) = served.ok_or(WireError::UnknownApi(key as i16))?;
    let version = header.version;
    let mut out = Vec::new();
    if key == ApiKey::ApiVersions {
        let is_known = version <= *version_max;
        // One from the future is answered in the oldest version (KIP-511).
        let version = if is_known { version } else { 0 };
        begin_response(&mut out, key, version, header.correlation_id);
        api_versions(node, is_known).encode(&mut out, version);
        finish_frame(&mut out, 0, 0);
        return Ok(out);
    }
    if version > *version_max || (key == ApiKey::Fetch && version < FETCH_MIN) {
        return Err(WireError::UnsupportedVersion(key as i16, version));
    }
    begin_response(&mut out, key, version, header.correlation_id);
    match key {
        ApiKey::Fetch => {
            fetches::fetch(node, told, &read(body, version)?).await.encode(&mut out, version);
        }
        ApiKey::FetchSnapshot => {
            fetches::snapshot(node, &read(body, version)?).encode(&mut out, version);
        }
        ApiKey::Vote => vote(node, &read(body, version)?).await.encode(&mut out, version),
        ApiKey::BeginQuorumEpoch => {
            begin_epoch(node, &read(body, version)?).await.encode(&mut out, version);
        }
        ApiKey::UpdateRaftVoter => {
            voter_changes::update(node, &read(body, version)?).await.encode(&mut out, version);
        }
        ApiKey::EndQuorumEpoch => end_epoch(node, &read(body, version)?).encode(&mut out, version),
        ApiKey::DescribeCluster => {
            describe_cluster(node, who, &read(body, version)?).encode(&mut out, version);
        }
        ApiKey::DescribeConfigs => {
            crate::configs::describe(node, who, &read(body, version)?).encode(&mut out, version);
        }
        ApiKey::BrokerHeartbeat => {
            let asked: BrokerHeartbeatRequest = read(body, version)?;
            told.broker.set(Some((asked.broker_id, asked.broker_epoch)));
            decide(node, &asked).await.encode(&mut out, version);
        }
        ApiKey::Envelope => {
            let asked: EnvelopeRequest = read(body, version)?;
            envelope(node, &asked).await.encode(&mut out, version);
        }
        _ => decide_any(node, who, key, &header, body, &mut out).await?,
    }
    finish_frame(&mut out, 0, 0);
    Ok(out)
}

/// Kafka requires Alter here. ClusterAction also suffices, because brokers find the active
/// controller with this request.
fn describe_cluster(
    node: &Node,
    who: &Identity,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    if is_node(node, who) || require(node, who, ApiKey::DescribeCluster, Operation::Alter) {
        return describe::cluster(node, request);
    }
    let why =
        format!("{} is not authorized; if it is a node, add it to super.users", who.principal);
    let error_code = ErrorCode::ClusterAuthorizationFailed.code();
    DescribeClusterResponse { error_code, error_message: Some(why), ..Default::default() }
}

/// Answers what clients may ask, too, by way of their brokers.
async fn decide_any(
    node: &Rc<Node>,
    who: &Identity,
    key: ApiKey,
    header: &RequestHeader<'_>,
    body: Reader<'_>,
    out: &mut Vec<u8>,
) -> Result<(), WireError> {
    let version = header.version;
    let may = || to_cluster(key).is_none_or(|operation| require(node, who, key, operation));
    let log_change = |sentence: &str, id: i32, error_code: i16| {
        if error_code == 0 {
            let text = log_event!(
                sentence,
                controller = id,
                principal = who.principal,
                address = who.host
            );
            let event = Event { kind: EventKind::Change, text, is_requested: true };
            (node.settings.report)(Report::Decisions(&[event]));
        }
    };
    let error_code = ErrorCode::ClusterAuthorizationFailed.code();
    match key {
        ApiKey::DescribeQuorum if !may() => {
            DescribeQuorumResponse { error_code, ..Default::default() }.encode(out, version);
        }
        ApiKey::AddRaftVoter if !may() => {
            AddRaftVoterResponse { error_code, ..Default::default() }.encode(out, version);
        }
        ApiKey::RemoveRaftVoter if !may() => {
            RemoveRaftVoterResponse { error_code, ..Default::default() }.encode(out, version);
        }
        ApiKey::DescribeQuorum => {
            describe::quorum(node, &read(body, version)?).encode(out, version);
        }
        ApiKey::AddRaftVoter => {
            let request: AddRaftVoterRequest = read(body, version)?;
            let response = voter_changes::add(node, &request).await;
            log_change("Added a voter.", request.voter_id, response.error_code);
            response.encode(out, version);
        }
        ApiKey::RemoveRaftVoter => {
            let request: RemoveRaftVoterRequest = read(body, version)?;
            let response = voter_changes::remove(node, &request).await;
            log_change("Removed a voter.", request.voter_id, response.error_code);
            response.encode(out, version);
        }
        ApiKey::DeleteTopics if !node.settings.deletes_topics => {
            deletion_disabled(&read(body, version)?, version).encode(out, version);
        }
        // A heartbeat belongs to its broker's own connection, never to an envelope.
        ApiKey::BrokerHeartbeat => return Err(WireError::UnknownApi(key as i16)),
        _ => {
            let client_id = String::from_utf8_lossy(header.client_id.unwrap_or_default());
            let requester = Requester::new(who.clone(), client_id.into_owned(), key, version);
            let served = dispatch(key, Incoming { node, requester, version, body, out }).await;
            served.ok_or(WireError::UnknownApi(key as i16))??;
        }
    }
    Ok(())
}

/// Answers what a client has asked a broker (KIP-590).
async fn envelope(node: &Rc<Node>, asked: &EnvelopeRequest) -> EnvelopeResponse {
    let refused =
        |error: ErrorCode| EnvelopeResponse { error_code: error.code(), ..Default::default() };
    let leader = node.leader();
    if leader.0 != node.settings.node_id {
        return refused(ErrorCode::NotController);
    }
    let Some(who) = sender_of(asked) else { return refused(ErrorCode::InvalidRequest) };
    match enclosed(node, &who, &asked.request_data).await {
        // The broker asks the next one; what is inside would reach the client as an error.
        _ if node.leader() != leader || node.is_stopping() => refused(ErrorCode::NotController),
        Ok(response_data) => {
            EnvelopeResponse { response_data: Some(response_data), ..Default::default() }
        }
        // A broker that has just met this controller lets clients ask in versions of its own. It closes their connection
        // then, and they look again; were this one closed, it would send the same for ever.
        Err(_) => refused(ErrorCode::UnsupportedVersion),
    }
}

/// Who asked the broker, as it says.
fn sender_of(asked: &EnvelopeRequest) -> Option<Identity> {
    let address = match asked.client_host_address.len() {
        4 => Some(IpAddr::from(*asked.client_host_address.first_chunk::<4>()?)),
        16 => Some(IpAddr::from(*asked.client_host_address.first_chunk::<16>()?).to_canonical()),
        _ => None,
    };
    let host = address.map(|address| address.to_string()).unwrap_or_default();
    let Some(principal) = &asked.request_principal else {
        return Some(Identity { principal: ANONYMOUS.to_owned(), host });
    };
    // A version, the type, the name.
    let mut reader = Reader::new(principal.get(2..)?);
    let kind = reader.string(true).ok()??;
    let name = reader.string(true).ok()??;
    Some(Identity { principal: format!("{kind}:{name}"), host })
}

async fn enclosed(node: &Rc<Node>, who: &Identity, request: &[u8]) -> Result<Vec<u8>, WireError> {
    let (key, header, body) = RequestHeader::read_at_controller(request)?;
    let mut out = Vec::new();
    begin_response(&mut out, key, header.version, header.correlation_id);
    decide_any(node, who, key, &header, body, &mut out).await?;
    Ok(out.split_off(PREFIX_BYTES))
}

fn api_versions(node: &Node, is_known: bool) -> ApiVersionsResponse {
    let range = |(key, max_version): &(ApiKey, i16)| ApiVersion {
        api_key: *key as i16,
        min_version: if *key == ApiKey::Fetch { FETCH_MIN } else { key.api().advertised_min },
        max_version: *max_version,
    };
    let error = if is_known { ErrorCode::None } else { ErrorCode::UnsupportedVersion };
    // Kafka's tools ask the active one for levels; the others know none but that of their own log.
    let (levels, _) = node.decide(|active| active.state().features.clone()).unwrap_or_default();
    let feature = |&(name, min_level, max_level): &(&str, i16, i16)| {
        let level = levels.get(name).copied().unwrap_or(i16::from(name == KRAFT_VERSION));
        Feature { name: name.to_owned(), min_level, max_level, level }
    };
    ApiVersionsResponse {
        error_code: error.code(),
        features: FEATURES.iter().map(feature).collect(),
        features_epoch: node.high_watermark().max(0),
        api_keys: SERVED.iter().map(range).collect(),
        ..Default::default()
    }
}

async fn vote(node: &Node, asked: &VoteRequest) -> VoteResponse {
    let refused =
        |error: ErrorCode| VoteResponse { error_code: error.code(), ..Default::default() };
    if let Err(error) = check_cluster(node, asked.cluster_id.as_ref()) {
        return refused(error);
    }
    if asked.voter_id >= 0 && asked.voter_id != node.settings.node_id {
        return refused(ErrorCode::InvalidVoterKey);
    }
    let Some(partition) = asked.topics.iter().flat_map(|topic| &topic.partitions).next() else {
        return refused(ErrorCode::InvalidRequest);
    };
    let asks_for = partition.voter_directory_id;
    if asks_for != TopicId::ZERO && asks_for != node.directory_id() {
        return refused(ErrorCode::InvalidVoterKey);
    }
    let wanted = Vote {
        candidate: key(partition.replica_id, partition.replica_directory_id),
        epoch: partition.replica_epoch,
        log: LogEnd { epoch: partition.last_offset_epoch, offset: partition.last_offset },
        is_pre_vote: partition.pre_vote,
    };
    let Some(answer) = node.vote(|voter, now| voter.on_vote(&wanted, now)) else {
        return refused(ErrorCode::LeaderNotAvailable);
    };
    if let Err(error) = node.until_saved().await {
        return refused(error);
    }
    let partition = VotedPartition {
        partition_index: METADATA_PARTITION,
        error_code: 0,
        leader_id: answer.leader.map_or(-1, |id| id.0),
        leader_epoch: answer.epoch,
        vote_granted: answer.is_granted,
    };
    let topic_name = METADATA_TOPIC.to_owned();
    let topics = vec![VotedTopic { topic_name, partitions: vec![partition] }];
    let (id, me) = (node.leader().0, node.me());
    let leader = if id == me.id { Some(me) } else { node.peer(id) };
    let leader = leader.map(|leader| ControllerEndpoint {
        node_id: leader.id,
        host: leader.host,
        port: leader.port,
    });
    VoteResponse { topics, node_endpoints: leader.into_iter().collect(), ..Default::default() }
}

fn epoch_known(node: &Node) -> Vec<QuorumEpochTopic> {
    let (leader_id, leader_epoch) = node.leader();
    let partition_index = METADATA_PARTITION;
    let partition =
        QuorumEpochPartition { partition_index, error_code: 0, leader_id, leader_epoch };
    let topic_name = METADATA_TOPIC.to_owned();
    vec![QuorumEpochTopic { topic_name, partitions: vec![partition] }]
}

async fn begin_epoch(node: &Node, asked: &BeginQuorumEpochRequest) -> BeginQuorumEpochResponse {
    if let Err(error) = check_cluster(node, asked.cluster_id.as_ref()) {
        return BeginQuorumEpochResponse { error_code: error.code(), ..Default::default() };
    }
    if asked.voter_id >= 0 && asked.voter_id != node.settings.node_id {
        // This controller has taken over the address of another voter.
        let error_code = ErrorCode::InvalidVoterKey.code();
        return BeginQuorumEpochResponse { error_code, ..Default::default() };
    }
    if let Some(told) = asked.topics.iter().flat_map(|topic| &topic.partitions).next() {
        let (leader, epoch) = (NodeId(told.leader_id), told.leader_epoch);
        if let Some(at) = asked.leader_endpoints.first().filter(|_| epoch >= node.leader().1) {
            node.hear_at(told.leader_id, at.host.clone(), at.port);
        }
        node.vote(|voter, now| voter.on_leader(leader, epoch, now));
        if let Err(error) = node.until_saved().await {
            return BeginQuorumEpochResponse { error_code: error.code(), ..Default::default() };
        }
    }
    BeginQuorumEpochResponse { topics: epoch_known(node), ..Default::default() }
}

fn end_epoch(node: &Node, asked: &EndQuorumEpochRequest) -> EndQuorumEpochResponse {
    if let Err(error) = check_cluster(node, asked.cluster_id.as_ref()) {
        return EndQuorumEpochResponse { error_code: error.code(), ..Default::default() };
    }
    if let Some(told) = asked.topics.iter().flat_map(|topic| &topic.partitions).next() {
        let named = told.preferred_candidates.iter().map(|one| one.candidate_id);
        let successors: Vec<NodeId> =
            named.chain(told.preferred_successors.iter().copied()).map(NodeId).collect();
        let (leader, epoch) = (NodeId(told.leader_id), told.leader_epoch);
        node.vote(|voter, now| voter.on_resigned(leader, epoch, &successors, now));
    }
    EndQuorumEpochResponse { topics: epoch_known(node), ..Default::default() }
}
