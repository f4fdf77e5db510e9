//! Serves the controller model on one simulated machine, over Kafka's controller protocol.

use crate::models::controller::Controller;
use model::ErrorCode;
use runtime::buffer::SharedBytes;
use runtime::notify::Notify;
use runtime::receive_buffer::{ReceiveBuffer, ReceivePool};
use runtime::socket::{Listener, Socket};
use runtime::{clock, spawn, timer};
use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;
use wire::ApiKey;
use wire::frame::response_frame_bytes;
use wire::header::{RequestHeader, begin_response, finish_frame};
use wire::messages::{
    AllocateProducerIdsResponse, ApiVersion, ApiVersionsResponse, CreatableTopic,
    CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse, CurrentLeader,
    DescribeClusterBroker, DescribeClusterResponse, LogFetchRequest, LogFetchResponse,
    LogFetchedPartition, LogFetchedTopic, Message,
};
use wire::primitives::Reader;

pub(crate) const CONTROLLER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 201));
pub(crate) const PORT: u16 = 9093;
const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";
const EPOCH: i32 = 1;
/// The supported APIs, each with its maximum version.
const SUPPORTED_APIS: [(ApiKey, i16); 9] = [
    (ApiKey::Fetch, 17),
    (ApiKey::ApiVersions, 4),
    (ApiKey::AlterPartition, 3),
    (ApiKey::DescribeCluster, 2),
    (ApiKey::BrokerRegistration, 4),
    (ApiKey::BrokerHeartbeat, 1),
    (ApiKey::AssignReplicasToDirs, 0),
    (ApiKey::AllocateProducerIds, 0),
    (ApiKey::CreateTopics, 7),
];

/// The controller model, and the notification for fetches that wait on its log.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) controller: Rc<RefCell<Controller>>,
    pub(crate) changed: Rc<Notify>,
}

pub(crate) fn now_ms() -> u64 {
    clock::now().0 / 1_000_000
}

/// Serves requests until the simulation ends.
pub(crate) async fn serve(node: Node) {
    let listener =
        Listener::bind(SocketAddr::new(CONTROLLER, PORT), false).expect("the port is free");
    let clock = node.clone();
    spawn(async move {
        loop {
            timer::sleep(Duration::from_millis(10)).await;
            clock.controller.borrow_mut().fence_expired(now_ms());
            clock.changed.notify();
        }
    });
    loop {
        if let Ok(socket) = listener.accept().await {
            spawn(serve_connection(node.clone(), socket));
        }
    }
}

async fn serve_connection(node: Node, socket: Socket) {
    let mut pool = ReceivePool::new(64 * 1024, 1);
    let mut buffer = ReceiveBuffer::new(&mut pool);
    loop {
        let wanted = response_frame_bytes(buffer.bytes()).expect("brokers send whole frames");
        if let Some(total) = wanted.filter(|total| buffer.bytes().len() >= *total) {
            let frame = buffer.take(total).slice(4..total);
            let out = handle_request(&node, &frame).await;
            if socket.send(&mut vec![SharedBytes::copy_of(&out)]).await.is_err() {
                return;
            }
            continue;
        }
        buffer.make_room(wanted.unwrap_or(0), &mut pool);
        if !socket.receive(&mut buffer, 0).await.is_ok_and(|received| received > 0) {
            return;
        }
    }
}

fn read<M: Message>(mut body: Reader<'_>, version: i16) -> M {
    M::decode(&mut body, version).expect("brokers send valid requests")
}

fn create(controller: &mut Controller, request: &CreateTopicsRequest) -> CreateTopicsResponse {
    let create = |topic: &CreatableTopic| {
        let copies = topic.replication_factor.unwrap_or(1).max(1) as usize;
        let in_sync_min = topic.configs.iter().find(|set| set.name == "min.insync.replicas");
        let in_sync_min = in_sync_min.and_then(|set| set.value.as_ref()?.parse().ok()).unwrap_or(1);
        let partitions = topic.num_partitions.unwrap_or(1);
        let error = if copies > controller.cluster.brokers.len() {
            ErrorCode::InvalidReplicationFactor
        } else if controller.create(&topic.name, partitions, copies, in_sync_min) {
            ErrorCode::None
        } else {
            ErrorCode::TopicAlreadyExists
        };
        let (name, error_code) = (topic.name.clone(), error.code());
        CreatableTopicResult { name, error_code, ..Default::default() }
    };
    CreateTopicsResponse {
        topics: request.topics.iter().map(create).collect(),
        ..Default::default()
    }
}

async fn handle_request(node: &Node, frame: &[u8]) -> Vec<u8> {
    let (key, header, body) = RequestHeader::read_at_controller(frame).expect("a known request");
    let (version, controller) = (header.version, &node.controller);
    let mut out = Vec::new();
    begin_response(&mut out, key, version, header.correlation_id);
    match key {
        ApiKey::ApiVersions => {
            let api = |(key, max_version): &(ApiKey, i16)| ApiVersion {
                api_key: *key as i16,
                min_version: key.api().version_min,
                max_version: *max_version,
            };
            let api_keys = SUPPORTED_APIS.iter().map(api).collect();
            ApiVersionsResponse { api_keys, ..Default::default() }.encode(&mut out, version);
        }
        ApiKey::DescribeCluster => {
            let me = DescribeClusterBroker {
                broker_id: 100,
                host: CONTROLLER.to_string(),
                port: i32::from(PORT),
                ..Default::default()
            };
            let response = DescribeClusterResponse {
                endpoint_type: 2,
                cluster_id: CLUSTER_ID.to_owned(),
                controller_id: 100,
                brokers: vec![me],
                ..Default::default()
            };
            response.encode(&mut out, version);
        }
        ApiKey::BrokerRegistration => {
            let request = read(body, version);
            controller.borrow_mut().register(&request, now_ms()).encode(&mut out, version);
        }
        ApiKey::BrokerHeartbeat => {
            let requested = read(body, version);
            controller.borrow_mut().heartbeat(&requested, now_ms()).encode(&mut out, version);
        }
        ApiKey::AlterPartition => {
            let request = read(body, version);
            controller.borrow_mut().alter(&request).encode(&mut out, version);
        }
        ApiKey::AssignReplicasToDirs => {
            let request = read(body, version);
            controller.borrow_mut().assign(&request).encode(&mut out, version);
        }
        ApiKey::AllocateProducerIds => {
            let producer_id_start = controller.borrow_mut().producer_ids();
            let response = AllocateProducerIdsResponse {
                producer_id_start,
                producer_id_len: 1000,
                ..Default::default()
            };
            response.encode(&mut out, version);
        }
        ApiKey::CreateTopics => {
            let request: CreateTopicsRequest = read(body, version);
            create(&mut controller.borrow_mut(), &request).encode(&mut out, version);
        }
        ApiKey::Fetch => fetch(node, &read(body, version)).await.encode(&mut out, version),
        other => panic!("{other:?} is not for this controller"),
    }
    node.changed.notify();
    finish_frame(&mut out, 0, 0);
    out
}

async fn fetch(node: &Node, request: &LogFetchRequest) -> LogFetchResponse {
    let topic = &request.topics[0];
    let partition = &topic.partitions[0];
    let epoch = partition.current_leader_epoch.map_or(-1, |epoch| epoch.0);
    let mut fetched = LogFetchedPartition::default();
    if epoch < EPOCH {
        fetched.error_code = ErrorCode::FencedLeaderEpoch.code();
        fetched.current_leader = CurrentLeader { leader_id: 100, leader_epoch: EPOCH };
    } else {
        let from = partition.fetch_offset;
        let until = clock::now() + Duration::from_millis(request.max_wait_ms as u64);
        let is_more = || (node.controller.borrow().end() > from).then_some(());
        timer::before(Some(until), node.changed.until(is_more)).await;
        let controller = node.controller.borrow();
        let behind = controller.log.iter().filter(|(end, _)| *end > from);
        fetched.records = Some(behind.flat_map(|(_, bytes)| bytes.clone()).collect());
        fetched.high_watermark = controller.end();
    }
    let topic = LogFetchedTopic { topic_id: topic.topic_id, partitions: vec![fetched] };
    LogFetchResponse { responses: vec![topic], ..Default::default() }
}
