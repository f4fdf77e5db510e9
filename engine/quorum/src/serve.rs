//! A controller's startup and shutdown, and the dispatch of its inbound requests.

use crate::bootstrap;
use crate::connections::InboundConnection;
use crate::error::QuorumError;
use crate::fetches::{self, ConnectionState, METADATA_PARTITION, check_cluster};
use crate::node::{Handle, Node, Settings, now_ms};
use crate::reports::Report;
use crate::requests::{Incoming, decide, is_client_api};
use crate::second_cluster::{self, Claim};
use crate::voter_changes;
use crate::voter_registration;
use crate::voters::key;
use crate::{describe, disk, node_probe, opening, peers};
use auth::acl::{CLUSTER, Kind, Operation};
use auth::{ANONYMOUS, Identity};
use controller::requests::dispatch;
use controller::{Event, EventKind, Requester};
use metadata::authorization::to_cluster;
use metadata::changes::deletion_disabled;
use metadata::features::{FEATURES, KRAFT_VERSION};
use model::limits::CONTROL_FRAME_BYTES_MAX;
use model::{DirectoryId, ErrorCode, log_event};
use raft::{LogEnd, NodeId, VoteRequest as Vote};
use runtime::buffer::SharedBytes;
use runtime::receive_buffer::{ReceiveBuffer, ReceivePool};
use runtime::socket::{Listener, Socket};
use runtime::{clock, race, spawn, timer};
use std::cell::RefCell;
use std::future::pending;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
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

/// The APIs that a controller serves, each with its highest version.
pub const SERVED: &[(ApiKey, i16)] = &[
    (ApiKey::Fetch, 18),
    (ApiKey::ApiVersions, 5),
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
    (ApiKey::BrokerHeartbeat, 2),
    (ApiKey::UnregisterBroker, 0),
    (ApiKey::AllocateProducerIds, 0),
    (ApiKey::ControllerRegistration, 0),
    (ApiKey::AssignReplicasToDirs, 0),
    (ApiKey::AddRaftVoter, 1),
    (ApiKey::RemoveRaftVoter, 0),
    (ApiKey::UpdateRaftVoter, 0),
    (ApiKey::CreateAcls, 3),
    (ApiKey::DeleteAcls, 3),
    (ApiKey::AlterClientQuotas, 1),
    (ApiKey::AlterUserScramCredentials, 0),
    (ApiKey::DescribeAcls, 3),
    (ApiKey::DescribeUserScramCredentials, 0),
    (ApiKey::UnregisterController, 0),
    (ApiKey::CreateDelegationToken, 3),
    (ApiKey::RenewDelegationToken, 2),
    (ApiKey::ExpireDelegationToken, 2),
    (ApiKey::DescribeDelegationToken, 3),
    (ApiKey::SaslHandshake, 1),
    (ApiKey::SaslAuthenticate, 2),
];
/// The lowest supported version of Fetch.
const FETCH_MIN: i16 = 15;
/// The frame size limit. It leaves space for an envelope around a request of the maximum size.
const FRAME_BYTES_MAX: usize = CONTROL_FRAME_BYTES_MAX + 64 * 1024;
/// The interval at which the controller checks its stop flag and its timers.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const REVOCATION_CHECK: Duration = Duration::from_secs(1);
/// The time that shutdown allows for sending EndQuorumEpoch. Voters that miss it time out instead.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs a controller on the calling thread until it is stopped or fails. `sockets` has one entry for
/// each of the listeners in `settings`.
///
/// The future is boxed so that this crate compiles it. An `async fn` is compiled by its caller,
/// and `broker` optimizes much longer.
#[inline(never)]
pub fn run(
    settings: Settings,
    sockets: Vec<Listener>,
    handle: Arc<Handle>,
) -> Pin<Box<dyn Future<Output = ()>>> {
    Box::pin(async move {
        if let Err(why) = serve(settings, sockets, &handle).await {
            let _ = handle.failure.set(why.into());
        }
    })
}

async fn serve(
    settings: Settings,
    sockets: Vec<Listener>,
    handle: &Arc<Handle>,
) -> Result<(), QuorumError> {
    second_cluster::check(&settings).await?;
    let Some((identity, files, log)) = opening::open(&settings, handle).await? else {
        return Ok(());
    };
    let node = Rc::new(Node::new(settings, Arc::clone(handle), identity, log));
    let sockets = Vec::from_iter(sockets.into_iter().map(Rc::new));
    for (index, socket) in sockets.iter().enumerate() {
        spawn(accept(Rc::clone(&node), index, Rc::clone(socket)));
    }
    spawn(watch_stop_flag(Rc::clone(&node)));
    while node.awaits_initial_records() {
        timer::sleep(POLL_INTERVAL).await;
    }
    node.check_initial_records()?;
    bootstrap::form(&node).await?;
    spawn(disk::write_log(Rc::clone(&node), files));
    spawn(disk::persist_election_state(Rc::clone(&node)));
    spawn(peers::run_senders(Rc::clone(&node)));
    spawn(peers::follow(Rc::clone(&node)));
    spawn(voter_registration::discover_leader(Rc::clone(&node)));
    spawn(bootstrap::detect_cluster_id_mismatch(Rc::clone(&node)));
    spawn(voter_registration::maintain(Rc::clone(&node)));
    while !node.is_stopping() {
        let now = now_ms();
        if now >= node.next_ms() {
            node.with_raft(|voter, now| voter.on_time(now));
            node.decide(|_| ());
        }
        node.publish();
        let next = Duration::from_millis(node.next_ms().saturating_sub(now_ms()).max(1));
        timer::sleep(next.min(POLL_INTERVAL)).await;
        if node.is_removed_leader() {
            // Let the response to the removal request go out first.
            timer::sleep(POLL_INTERVAL).await;
            peers::resign(&node).await;
        }
    }
    timer::before(Some(clock::now() + RESIGN_TIMEOUT), peers::resign(&node)).await;
    node.publish();
    node.log_decisions_in_doubt();
    sockets.iter().for_each(|socket| socket.shutdown());
    Ok(())
}

/// Wakes all waiting tasks once the stop flag is set.
async fn watch_stop_flag(node: Rc<Node>) {
    while !node.handle.stop.load(Ordering::Relaxed) {
        timer::sleep(POLL_INTERVAL).await;
    }
    node.changed.notify();
}

async fn accept(node: Rc<Node>, index: usize, listener: Rc<Listener>) {
    while !node.is_stopping() {
        match listener.accept().await {
            Ok(socket) => spawn(serve_connection(Rc::clone(&node), index, socket)),
            Err(_) if node.is_stopping() => return,
            Err(error) => {
                node.warn(&format!("The controller cannot accept a connection: {error}."));
                timer::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn serve_connection(node: Rc<Node>, listener: usize, socket: Socket) {
    let state = ConnectionState::on_listener(listener);
    let (peer, socket) = (socket.peer_address(), Rc::new(socket));
    let connection = node.connections.admit(Rc::clone(&socket), clock::now());
    let pool = Rc::new(RefCell::new(ReceivePool::new(64 * 1024, 1)));
    match node.settings.listeners[listener].security.open(socket, &pool).await {
        Ok((stream, login)) => {
            if login.is_by_certificate {
                report_authenticated(&node, listener, &login, Attempt::TLS.mechanism);
            }
            let certificate = login.certificate.clone();
            let who = Arc::clone(login.identity());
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
            race(serve_requests(&node, &connection, &stream, peer, login, &state), revoked).await;
        }
        Err(AdmissionError::Closed) => {}
        Err(why) => {
            node.on_login_failed((listener, peer), Attempt::of_handshake(&why), &why.to_string())
        }
    }
    node.connections.forget(&connection);
    drop(connection);
    if let Some((broker, epoch)) = state.broker.get() {
        peers::probe_broker(&node, broker, epoch).await;
    }
}

fn report_authenticated(node: &Node, listener: usize, login: &Login, mechanism: &'static str) {
    let (listener, who) = (node.listener_name(listener), login.identity());
    (node.settings.report)(Report::Authenticated { listener, who, mechanism });
}

async fn serve_requests(
    node: &Rc<Node>,
    connection: &InboundConnection,
    stream: &Stream,
    peer: Option<SocketAddr>,
    mut login: Login,
    state: &ConnectionState,
) {
    let mut pool = ReceivePool::new(64 * 1024, 1);
    let mut buffer = ReceiveBuffer::new(&mut pool);
    loop {
        let wanted = match login.is_authenticated() {
            true => response_frame_bytes(buffer.bytes()).ok(),
            false => login.frame_bytes(buffer.bytes(), FRAME_BYTES_MAX).ok(),
        };
        let Some(wanted) = wanted.filter(|wanted| wanted.unwrap_or(0) <= FRAME_BYTES_MAX) else {
            return node.on_connection_closed(peer, "the peer did not send a valid Kafka request");
        };
        if let Some(total) = wanted.filter(|total| buffer.bytes().len() >= *total) {
            connection.on_request(clock::now());
            let frame = buffer.take(total).slice(PREFIX_BYTES..total);
            if let Some(pause) = login.pause_before(&frame) {
                pause.await;
            }
            let (out, ends) = handle_frame(node, &mut login, state, &frame).await;
            if let (Some(why), None) = (login.rejection(), &ends) {
                node.on_login_failed((state.listener, peer), login.attempt(), why);
            }
            let is_sent =
                out.is_empty() || stream.send(&mut vec![SharedBytes::copy_of(&out)]).await.is_ok();
            if let Some(why) = ends {
                return match login.has_failed() {
                    // This failure was already reported at its first rejected SASL step.
                    true if login.rejection().is_some() => {}
                    true => node.on_login_failed((state.listener, peer), login.attempt(), &why),
                    false => node.on_connection_closed(peer, &why),
                };
            }
            if !is_sent {
                return;
            }
            continue;
        }
        node.connections.on_partial_request(connection, wanted.unwrap_or(0), clock::now());
        buffer.make_room(wanted.unwrap_or(0), &mut pool);
        let received = timer::before(login.deadline(), stream.receive(&mut buffer, 0)).await;
        if !matches!(received, Some(Ok(1..))) {
            return;
        }
    }
}

/// Handles one frame. Returns the bytes to send and, if the connection must then close, the reason.
async fn handle_frame(
    node: &Rc<Node>,
    login: &mut Login,
    state: &ConnectionState,
    frame: &[u8],
) -> (Vec<u8>, Option<String>) {
    // The controller listener authenticates only the SCRAM users from the static configuration.
    let listener = &node.settings.listeners[state.listener];
    let credential = |hash, user: &str| listener.users.credential(hash, user).cloned();
    let was_authenticating = login.is_authenticating();
    let close = |why: String| (Vec::new(), Some(why));
    match login.on_frame(frame, credential) {
        Err(error) => close(error.to_string()),
        Ok(Turn::Passes) => {
            let (code, who) = (frame.first_chunk::<2>(), login.identity());
            let key = code.and_then(|code| ApiKey::of_controllers(i16::from_be_bytes(*code)));
            let mut of_nodes = key.into_iter().filter(|key| !is_client_api(*key));
            if of_nodes.any(|key| !require(node, who, key, Operation::ClusterAction)) {
                let who = &who.principal;
                return close(format!(
                    "{who} lacks ClusterAction; if it is a node, add it to super.users"
                ));
            }
            let answered = handle_request(node, login.identity(), state, frame).await;
            answered.map_or_else(|error| close(error.to_string()), |out| (out, None))
        }
        Ok(Turn::Answered(out)) => {
            if was_authenticating && !login.is_authenticating() {
                report_authenticated(node, state.listener, login, login.attempt().mechanism);
            }
            (out, None)
        }
        Ok(Turn::Refused(out, why)) => {
            timer::sleep(listener.security.failed_authentication_delay).await;
            (out, Some(why))
        }
    }
}

/// Whether the principal has ClusterAction, which requests between nodes require.
fn is_node(node: &Node, who: &Identity) -> bool {
    is_allowed(node, who, Operation::ClusterAction)
}

/// Authorizes an operation on the cluster. Only the active controller has the ACLs, so the others
/// allow super users alone.
fn is_allowed(node: &Node, who: &Identity, operation: Operation) -> bool {
    let Some(guard) = &node.settings.authorizer else { return true };
    let by_acls = || {
        node.decide(|active| guard.allows_on_cluster(&active.state().secured.acls, who, operation))
    };
    guard.super_users.contains(&who.principal) || by_acls().is_some_and(|(allows, _)| allows)
}

/// Authorizes an operation on the cluster as `is_allowed` does, and reports the result to the log,
/// whether it is allowed or denied.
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

/// Dispatches a request and returns the complete response frame.
async fn handle_request(
    node: &Rc<Node>,
    who: &Identity,
    state: &ConnectionState,
    frame: &[u8],
) -> Result<Vec<u8>, WireError> {
    let (key, header, body) = RequestHeader::read_at_controller(frame)?;
    let served = SERVED.iter().find(|(served, _)| *served == key);
    let (_, version_max) = served.ok_or(WireError::UnknownApi(key as i16))?;
    let version = header.version;
    let mut out = Vec::new();
    if key == ApiKey::ApiVersions {
        let is_known = version <= *version_max;
        // An unsupported version gets a version 0 response (KIP-511).
        let version = if is_known { version } else { 0 };
        begin_response(&mut out, key, version, header.correlation_id);
        api_versions(node, is_known).encode(&mut out, version);
        finish_frame(&mut out, 0, 0);
        return Ok(out);
    }
    if version > *version_max || (key == ApiKey::Fetch && version < FETCH_MIN) {
        return Err(WireError::UnsupportedVersion(key as i16, version));
    }
    if key.api().effect == wire::api_key::Effect::Admin {
        let client_id = &String::from_utf8_lossy(header.client_id.unwrap_or_default());
        (node.settings.report)(Report::AdminRequest { who, key, client_id });
    }
    begin_response(&mut out, key, version, header.correlation_id);
    let listener = node.listener_name(state.listener);
    match key {
        ApiKey::Fetch => {
            fetches::fetch(node, state, &read(body, version)?).await.encode(&mut out, version);
        }
        ApiKey::FetchSnapshot => {
            fetches::snapshot(node, &read(body, version)?).encode(&mut out, version);
        }
        ApiKey::Vote => vote(node, listener, &read(body, version)?).await.encode(&mut out, version),
        ApiKey::BeginQuorumEpoch => {
            begin_epoch(node, &read(body, version)?).await.encode(&mut out, version);
        }
        ApiKey::UpdateRaftVoter => {
            voter_changes::update(node, listener, &read(body, version)?)
                .await
                .encode(&mut out, version);
        }
        ApiKey::EndQuorumEpoch => end_epoch(node, &read(body, version)?).encode(&mut out, version),
        ApiKey::DescribeCluster => {
            let request = read(body, version)?;
            describe_cluster(node, who, listener, &request).await.encode(&mut out, version);
        }
        ApiKey::DescribeConfigs => {
            crate::configs::describe(node, who, &read(body, version)?).encode(&mut out, version);
        }
        ApiKey::BrokerHeartbeat => {
            let request: BrokerHeartbeatRequest = read(body, version)?;
            state.broker.set(Some((request.broker_id, request.broker_epoch)));
            decide(node, &request).await.encode(&mut out, version);
        }
        ApiKey::Envelope => {
            let request: EnvelopeRequest = read(body, version)?;
            envelope(node, &request).await.encode(&mut out, version);
        }
        _ => decide_any(node, who, key, &header, body, &mut out).await?,
    }
    finish_frame(&mut out, 0, 0);
    Ok(out)
}

/// Serves DescribeCluster on the controller listener. Kafka requires the Alter permission on the
/// cluster for it. ClusterAction also suffices here, because brokers find the active controller
/// with this request.
async fn describe_cluster(
    node: &Node,
    who: &Identity,
    listener: &str,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let mut response = DescribeClusterResponse::default();
    let guard = node.settings.authorizer.as_ref().filter(|_| request.from_node);
    if guard.is_some_and(|guard| !guard.super_users.contains(&who.principal)) {
        (response.acl_principal, response.acl_host) = (who.principal.clone(), who.host.clone());
        // Only the active controller has the ACLs, and only it serves brokers.
        if node.leader().0 != node.settings.node_id {
            return response;
        }
    }
    if is_node(node, who)
        || !request.from_node && require(node, who, ApiKey::DescribeCluster, Operation::Alter)
    {
        let (acl_principal, acl_host) = (response.acl_principal, response.acl_host);
        response = DescribeClusterResponse {
            acl_principal,
            acl_host,
            ..describe::cluster(node, listener, request)
        };
        if request.from_node {
            response.connections = node_probe::test_connections(node, request.probe_ms).await;
            response.tls_failure = node_probe::tls_failure(node);
            response.names_no_controller = second_cluster::is_at_risk(node).await;
        }
        return response;
    }
    let why =
        format!("{} is not authorized; if it is a node, add it to super.users", who.principal);
    let error_code = ErrorCode::ClusterAuthorizationFailed.code();
    DescribeClusterResponse { error_code, error_message: Some(why), ..Default::default() }
}

/// Handles the requests that may arrive either directly or in an envelope.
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
            log_voter_change(node, who, "Added a voter.", request.voter_id, response.error_code);
            response.encode(out, version);
        }
        ApiKey::RemoveRaftVoter => {
            let request: RemoveRaftVoterRequest = read(body, version)?;
            let response = voter_changes::remove(node, &request).await;
            log_voter_change(node, who, "Removed a voter.", request.voter_id, response.error_code);
            response.encode(out, version);
        }
        ApiKey::CreateDelegationToken => {
            reject_token::<CreateDelegationTokenRequest>(who, body, version, out)?
        }
        ApiKey::RenewDelegationToken => {
            reject_token::<RenewDelegationTokenRequest>(who, body, version, out)?
        }
        ApiKey::ExpireDelegationToken => {
            reject_token::<ExpireDelegationTokenRequest>(who, body, version, out)?
        }
        ApiKey::DescribeDelegationToken => {
            reject_token::<DescribeDelegationTokenRequest>(who, body, version, out)?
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

/// Handles a client request that a broker has forwarded (KIP-590).
async fn envelope(node: &Rc<Node>, request: &EnvelopeRequest) -> EnvelopeResponse {
    let refused =
        |error: ErrorCode| EnvelopeResponse { error_code: error.code(), ..Default::default() };
    let leader = node.leader();
    if leader.0 != node.settings.node_id {
        return refused(ErrorCode::NotController);
    }
    let Some(who) = sender_of(request) else { return refused(ErrorCode::InvalidRequest) };
    match enclosed(node, &who, &request.request_data).await {
        // The broker retries at the next controller, whereas an error inside the envelope would
        // reach the client.
        _ if node.leader() != leader || node.is_stopping() => refused(ErrorCode::NotController),
        Ok(response_data) => {
            EnvelopeResponse { response_data: Some(response_data), ..Default::default() }
        }
        // A broker that has just connected may still advertise versions that this controller lacks.
        // On this error it closes the client's connection, and the client negotiates again. Closing
        // the broker's connection would make it resend the request indefinitely.
        Err(_) => refused(ErrorCode::UnsupportedVersion),
    }
}

/// The original client's identity, as reported by the forwarding broker.
fn sender_of(request: &EnvelopeRequest) -> Option<Identity> {
    let address = match request.client_host_address.len() {
        4 => Some(IpAddr::from(*request.client_host_address.first_chunk::<4>()?)),
        16 => Some(IpAddr::from(*request.client_host_address.first_chunk::<16>()?).to_canonical()),
        _ => None,
    };
    let host = address.map(|address| address.to_string()).unwrap_or_default();
    let Some(principal) = &request.request_principal else {
        return Some(Identity { principal: ANONYMOUS.to_owned(), host });
    };
    // The encoding is a version, the principal type and the name.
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
    // Kafka's tools request feature levels from the active controller. The others report only
    // `kraft.version`.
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

/// Checks that a Raft request is for this cluster, and not for an earlier disk of this node.
async fn check_addressee(node: &Node, claim: Claim<'_>) -> Result<(), ErrorCode> {
    let cluster_id = claim.cluster_id;
    let is_former = second_cluster::is_for_former_disk(node, claim).await;
    check_cluster(node, cluster_id)?;
    if is_former { Err(ErrorCode::InvalidVoterKey) } else { Ok(()) }
}

async fn vote(node: &Node, listener: &str, request: &VoteRequest) -> VoteResponse {
    let refused =
        |error: ErrorCode| VoteResponse { error_code: error.code(), ..Default::default() };
    let asked = request.topics.iter().flat_map(|topic| &topic.partitions).next();
    let voter = (request.voter_id, asked.map_or(DirectoryId::ZERO, |it| it.voter_directory_id));
    let claim = Claim {
        cluster_id: request.cluster_id.as_ref(),
        voter,
        sender: &request.candidate_endpoints,
    };
    if let Err(error) = check_addressee(node, claim).await {
        return refused(error);
    }
    if request.voter_id >= 0 && request.voter_id != node.settings.node_id {
        return refused(ErrorCode::InvalidVoterKey);
    }
    let Some(partition) = request.topics.iter().flat_map(|topic| &topic.partitions).next() else {
        return refused(ErrorCode::InvalidRequest);
    };
    let asks_for = partition.voter_directory_id;
    if asks_for != DirectoryId::ZERO && asks_for != node.directory_id() {
        return refused(ErrorCode::InvalidVoterKey);
    }
    let wanted = Vote {
        candidate: key(partition.replica_id, partition.replica_directory_id),
        epoch: partition.replica_epoch,
        log: LogEnd { epoch: partition.last_offset_epoch, offset: partition.last_offset },
        is_pre_vote: partition.pre_vote,
    };
    let Some(result) = node.with_raft(|voter, now| voter.on_vote(&wanted, now)) else {
        return refused(ErrorCode::LeaderNotAvailable);
    };
    if let Err(error) = node.until_saved().await {
        return refused(error);
    }
    let partition = VotedPartition {
        partition_index: METADATA_PARTITION,
        error_code: 0,
        leader_id: result.leader.map_or(-1, |id| id.0),
        leader_epoch: result.epoch,
        vote_granted: result.is_granted,
    };
    let topic_name = METADATA_TOPIC.to_owned();
    let topics = vec![VotedTopic { topic_name, partitions: vec![partition] }];
    let (id, me) = (node.leader().0, node.me());
    let leader = if id == me.id { Some(me) } else { node.peer(id) };
    let leader = leader.map(|leader| leader.on_listener(listener)).map(|leader| {
        ControllerEndpoint { node_id: leader.id, host: leader.host, port: leader.port }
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

async fn begin_epoch(node: &Node, request: &BeginQuorumEpochRequest) -> BeginQuorumEpochResponse {
    let asked = request.topics.iter().flat_map(|topic| &topic.partitions).next();
    let voter = (request.voter_id, asked.map_or(DirectoryId::ZERO, |it| it.voter_directory_id));
    let claim =
        Claim { cluster_id: request.cluster_id.as_ref(), voter, sender: &request.leader_endpoints };
    if let Err(error) = check_addressee(node, claim).await {
        return BeginQuorumEpochResponse { error_code: error.code(), ..Default::default() };
    }
    if request.voter_id >= 0 && request.voter_id != node.settings.node_id {
        // This controller has taken over the address of another voter.
        let error_code = ErrorCode::InvalidVoterKey.code();
        return BeginQuorumEpochResponse { error_code, ..Default::default() };
    }
    if let Some(partition) = request.topics.iter().flat_map(|topic| &topic.partitions).next() {
        let (leader, epoch) = (NodeId(partition.leader_id), partition.leader_epoch);
        if epoch >= node.leader().1 {
            node.set_advertised_peer(partition.leader_id, &request.leader_endpoints);
        }
        node.with_raft(|voter, now| voter.on_leader(leader, epoch, now));
        if let Err(error) = node.until_saved().await {
            return BeginQuorumEpochResponse { error_code: error.code(), ..Default::default() };
        }
    }
    BeginQuorumEpochResponse { topics: epoch_known(node), ..Default::default() }
}

fn end_epoch(node: &Node, request: &EndQuorumEpochRequest) -> EndQuorumEpochResponse {
    if let Err(error) = check_cluster(node, request.cluster_id.as_ref()) {
        return EndQuorumEpochResponse { error_code: error.code(), ..Default::default() };
    }
    if let Some(partition) = request.topics.iter().flat_map(|topic| &topic.partitions).next() {
        let named = partition.preferred_candidates.iter().map(|one| one.candidate_id);
        let successors: Vec<NodeId> =
            named.chain(partition.preferred_successors.iter().copied()).map(NodeId).collect();
        let (leader, epoch) = (NodeId(partition.leader_id), partition.leader_epoch);
        node.with_raft(|voter, now| voter.on_resigned(leader, epoch, &successors, now));
    }
    EndQuorumEpochResponse { topics: epoch_known(node), ..Default::default() }
}

/// Logs the addition or removal of a voter, unless it has failed.
fn log_voter_change(node: &Node, who: &Identity, sentence: &str, id: i32, error_code: i16) {
    if error_code == 0 {
        let text =
            log_event!(sentence, controller = id, principal = who.principal, address = who.host);
        let event = Event { kind: EventKind::Change, text, is_requested: true };
        (node.settings.report)(Report::Decisions(&[event]));
    }
}

fn reject_token<R: TokenRequest>(
    who: &Identity,
    body: Reader<'_>,
    version: i16,
    out: &mut Vec<u8>,
) -> Result<(), WireError> {
    read::<R>(body, version)?.disabled(&who.principal).encode(out, version);
    Ok(())
}
