//! Forwards admin requests from clients to the active controller (KIP-590).

use crate::cluster::controllers;
use crate::network::request::Request;
use crate::shard::response::Outcome;
use crate::shard::shard::Shard;
use auth::ANONYMOUS;
use client::Connection;
use client::{ClientError, ErrorKind};
use config::logging::warning_of;
use controller::Requester;
use metadata::changes::{NewTopic, Refusal};
use model::ErrorCode;
use model::varint::put_unsigned;
use runtime::buffer::SharedBytes;
use runtime::clock;
use runtime::timer;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use wire::ApiKey;
use wire::frame::PREFIX_BYTES;
use wire::header::{begin_request, read_response_header};
use wire::messages::{
    CreatableTopic, CreatableTopicConfig, CreatableTopicResult, CreateTopicsRequest,
    CreateTopicsResponse, DescribeQuorumRequest, DescribeQuorumResponse, EnvelopeRequest,
    EnvelopeResponse, Message,
};

/// The time for which a request is retried, for example while no controller is active.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY: Duration = Duration::from_millis(50);
const IN_SYNC_MIN: &str = "min.insync.replicas";
/// The maximum wait until this broker has applied a change that the controller has committed.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which the broker checks whether it has applied a change that the controller has
/// committed. It is short because the metadata records are already in flight.
const APPLY_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Whether the API changes the cluster metadata.
fn changes_metadata(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::CreateTopics
            | ApiKey::DeleteTopics
            | ApiKey::CreatePartitions
            | ApiKey::AlterConfigs
            | ApiKey::IncrementalAlterConfigs
            | ApiKey::ElectLeaders
            | ApiKey::AlterPartitionReassignments
            | ApiKey::UnregisterBroker
            | ApiKey::UnregisterController
            | ApiKey::UpdateFeatures
            | ApiKey::CreateAcls
            | ApiKey::DeleteAcls
            | ApiKey::AlterClientQuotas
            | ApiKey::AlterUserScramCredentials
    )
}

/// Whether only a controller can serve the API.
fn is_for_controllers(key: ApiKey) -> bool {
    let is_other = matches!(
        key,
        ApiKey::ListPartitionReassignments
            | ApiKey::DescribeQuorum
            | ApiKey::AddRaftVoter
            | ApiKey::RemoveRaftVoter
    );
    changes_metadata(key) || is_other
}

/// Whether this broker forwards the API to the controller.
pub(crate) fn is_forwarded(shard: &Shard, key: ApiKey) -> bool {
    shard.node.is_in_cluster() && is_for_controllers(key)
}

/// Runs `send` on a connection to the active controller. After an error it finds the controller
/// again and retries, until the timeout or the shutdown.
async fn with_retries<T>(
    shard: &Rc<Shard>,
    send: impl AsyncFn(&mut Connection) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let until = clock::now() + FORWARD_TIMEOUT;
    loop {
        let result = match controllers::open(shard).await {
            Ok(mut connection) => send(&mut connection).await,
            Err(why) => Err(why),
        };
        match result {
            Err(why) if clock::now() >= until || shard.is_stopping() => return Err(why),
            Err(_) => {
                controllers::forget(shard);
                timer::sleep(RETRY).await;
            }
            result => return result,
        }
    }
}

/// Waits, for at most `APPLY_TIMEOUT`, until this broker has applied the metadata that is committed
/// now. A client then sees its own change on this broker.
async fn await_committed_metadata(shard: &Shard, connection: &mut Connection) {
    let until = clock::now() + APPLY_TIMEOUT;
    let request = DescribeQuorumRequest::of_metadata();
    let Ok(version) = connection.version(ApiKey::DescribeQuorum, 0) else { return };
    let result = connection.request_in_version(&request, version, APPLY_TIMEOUT).await;
    let Ok(response): Result<DescribeQuorumResponse, ClientError> = result else { return };
    let committed = response.metadata().map_or(0, |one| one.high_watermark);
    let is_behind = || shard.node.metadata_end.load(Ordering::Relaxed) < committed;
    while is_behind() && clock::now() < until && !shard.is_stopping() {
        timer::sleep(APPLY_POLL_INTERVAL).await;
    }
}

/// Connects to the active controller, and waits for at most `APPLY_TIMEOUT` until this broker has
/// applied the metadata that is committed now.
pub(crate) async fn catch_up(shard: &Shard) {
    if let Ok(mut connection) = controllers::open(shard).await {
        await_committed_metadata(shard, &mut connection).await;
    }
}

/// Wraps a request, so that the controller treats it as coming from this client.
fn envelope_of(request_data: Vec<u8>, principal: &str, ip: Option<IpAddr>) -> EnvelopeRequest {
    let client_host_address = match ip {
        Some(IpAddr::V4(ip)) => ip.octets().to_vec(),
        Some(IpAddr::V6(ip)) => ip.octets().to_vec(),
        None => vec![0; 4],
    };
    let request_principal = Some(encode_principal(principal));
    EnvelopeRequest { request_data, request_principal, client_host_address }
}

/// Forwards a request unchanged in an envelope, and returns the controller's response unchanged.
pub(crate) async fn forward(shard: &Rc<Shard>, key: ApiKey, request: &Request) -> Outcome {
    let principal =
        request.principal.as_ref().map_or(ANONYMOUS, |requester| &requester.identity.principal);
    let ip = request.peer.map(|peer| peer.ip());
    let envelope = envelope_of(request.payload.to_vec(), principal, ip);
    let send = async |connection: &mut Connection| {
        let version = connection.version(ApiKey::Envelope, 0)?;
        let answer: EnvelopeResponse =
            connection.request_in_version(&envelope, version, FORWARD_TIMEOUT).await?;
        if changes_metadata(key) {
            await_committed_metadata(shard, connection).await;
        }
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => Ok(Ok(answer
                .response_data
                .ok_or_else(|| ErrorKind::Malformed.with("the response is empty"))?)),
            error if error == ErrorCode::NotController || error.is_retriable() => Err(error.into()),
            error => Ok(Err(error)),
        }
    };
    match with_retries(shard, send).await {
        Ok(Err(error)) => Outcome::Close(format!(
            "the controller rejected the {} request that this broker forwarded: {}",
            key.api().name,
            error.name()
        )),
        Ok(Ok(response)) => {
            let mut frame = (response.len() as i32).to_be_bytes().to_vec();
            frame.extend_from_slice(&response);
            Outcome::Respond(vec![SharedBytes::copy_of(&frame)])
        }
        Err(why) => {
            warning_of!(
                request.peer,
                "Failed to forward a request to the controller.",
                error = why
            );
            Outcome::Close("no controller responded".to_owned())
        }
    }
}

/// Serializes a principal in Kafka's format.
fn encode_principal(known: &str) -> Vec<u8> {
    let (kind, name) = known.split_once(':').unwrap_or(("User", known));
    let mut principal = vec![0, 0];
    for text in [kind, name] {
        put_unsigned(&mut principal, text.len() as u64 + 1);
        principal.extend_from_slice(text.as_bytes());
    }
    // `tokenAuthenticated` is false, and there are no tagged fields.
    principal.extend_from_slice(&[0, 0]);
    principal
}

/// Creates topics that this broker needs through the controller. Returns one result per topic.
pub(crate) async fn create_topics(
    shard: &Rc<Shard>,
    new: &[NewTopic],
    client: Option<&Requester>,
) -> Vec<Result<(), Refusal>> {
    let member =
        shard.node.config.member.as_ref().expect("only a broker in a cluster contacts controllers");
    let set_here = shard.node.config.set.get("default.replication.factor");
    let set_here = set_here.and_then(|factor| factor.parse().ok());
    let topic = |new: &NewTopic| {
        let internal = member.internal_topics.get(&*new.name);
        let internal =
            internal.map(|internal| internal.replication_for(shard.image().brokers.len()));
        let in_sync_min = internal.and_then(|(_, in_sync_min)| in_sync_min);
        let set = new.settings.iter().map(|(name, value)| (name.clone(), value.clone()));
        let all = set.chain(in_sync_min.map(|min| (IN_SYNC_MIN.to_owned(), min.to_string())));
        CreatableTopic {
            name: new.name.to_string(),
            num_partitions: Some(new.partitions),
            // Without a value, the controller applies its default.
            replication_factor: internal.map(|(factor, _)| factor).or(set_here),
            assignments: Vec::new(),
            configs: all
                .map(|(name, value)| CreatableTopicConfig { name, value: Some(value) })
                .collect(),
        }
    };
    send_create_topics(shard, new.iter().map(topic).collect(), client).await
}

/// Sends CreateTopics in an envelope, so that it counts against the quota of the client.
async fn create_as(
    client: &Requester,
    connection: &mut Connection,
    request: &CreateTopicsRequest,
    version: i16,
) -> Result<CreateTopicsResponse, ClientError> {
    let (Requester { identity, client_id, .. }, mut frame) = (client, Vec::new());
    begin_request(&mut frame, ApiKey::CreateTopics, version, 0, client_id);
    request.encode(&mut frame, version);
    let envelope =
        envelope_of(frame.split_off(PREFIX_BYTES), &identity.principal, identity.host.parse().ok());
    let envelope_version = connection.version(ApiKey::Envelope, 0)?;
    let response: EnvelopeResponse =
        connection.request_in_version(&envelope, envelope_version, FORWARD_TIMEOUT).await?;
    if response.error_code != 0 {
        return Err(ErrorCode::from_code(response.error_code).into());
    }
    read_response_header(&response.response_data.unwrap_or_default(), ApiKey::CreateTopics, version)
        .and_then(|(_, mut body)| CreateTopicsResponse::decode(&mut body, version))
        .map_err(|error| ErrorKind::Malformed.with(error.to_string()))
}

/// Sends CreateTopics to the controller, and waits until this broker has applied the result.
/// Returns one result per topic; an existing topic counts as a success.
pub(crate) async fn send_create_topics(
    shard: &Rc<Shard>,
    topics: Vec<CreatableTopic>,
    client: Option<&Requester>,
) -> Vec<Result<(), Refusal>> {
    // This broker has authorized the client, so the controller needs to know it only for quotas.
    let client = client.filter(|_| !shard.image().secured.quotas.is_empty());
    let request = CreateTopicsRequest { topics, timeout_ms: 10_000, validate_only: false };
    let send = async |connection: &mut Connection| -> Result<CreateTopicsResponse, ClientError> {
        let version = connection.version(ApiKey::CreateTopics, 7)?;
        let response: CreateTopicsResponse = match client {
            Some(client) => create_as(client, connection, &request, version).await?,
            None => connection.request_in_version(&request, version, FORWARD_TIMEOUT).await?,
        };
        // An inactive controller returns NOT_CONTROLLER for each topic.
        let is_active =
            |topic: &CreatableTopicResult| topic.error_code != ErrorCode::NotController.code();
        if !response.topics.iter().all(is_active) {
            return Err(ErrorKind::Broker(ErrorCode::NotController)
                .with("the controller is no longer active"));
        }
        await_committed_metadata(shard, connection).await;
        Ok(response)
    };
    let response = match with_retries(shard, send).await {
        Ok(response) => response,
        Err(why) => {
            return vec![Err((ErrorCode::RequestTimedOut, why.into())); request.topics.len()];
        }
    };
    let result = |new: &CreatableTopic| {
        let reported = response.topics.iter().find(|reported| new.name == reported.name);
        let reported = reported.ok_or_else(|| (ErrorCode::UnknownServerError, String::new()))?;
        match ErrorCode::from_code(reported.error_code) {
            ErrorCode::None | ErrorCode::TopicAlreadyExists => Ok(()),
            error => Err((error, reported.error_message.clone().unwrap_or_default())),
        }
    };
    request.topics.iter().map(result).collect()
}
