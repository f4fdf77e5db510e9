//! Clients that pipeline many requests on one connection, and clients that never read their
//! responses.

use crate::clients::peer::{Peer, REQUEST_TIMEOUT, one_record};
use crate::shared::{IN, PLAIN, Shared, TOPICS, is_transient_error, name_of, tick};
use model::{ErrorCode, TopicRef};
use sim::history::{Operation, Outcome as Ended, Send, Step};
use std::collections::VecDeque;
use std::rc::Rc;
use wire::ApiKey;
use wire::fetch::{self, FetchLimits, FetchPosition};
use wire::header::read_response_header;
use wire::messages::{Message, MetadataRequest, MetadataResponse};
use wire::produce;

const VERSION: i16 = 9;
const METADATA_VERSION: i16 = 9;
const IN_FLIGHT_MAX: usize = 6;

/// A request in flight: a Produce with one value for each partition, or an interleaved Metadata
/// request.
enum InFlight {
    Produce { number: i32, values: Vec<(i32, u64)> },
    Metadata { number: i32 },
}

/// Pipelines Produce requests for all partitions of a topic, interleaved with Metadata requests.
pub(crate) async fn send_ahead(shared: Rc<Shared>, process: u64, acks: i16) {
    let mut peer = Peer::new(&shared);
    let mut in_flight: VecDeque<InFlight> = VecDeque::new();
    while shared.in_fault_phase() || !in_flight.is_empty() {
        shared.set_activity(process, "sends ahead");
        let has_room = in_flight.len() < IN_FLIGHT_MAX && shared.in_fault_phase();
        let is_there = if has_room && !shared.one_in(3) {
            send_next(&shared, &mut peer, &mut in_flight, acks).await
        } else if let Some(oldest) = in_flight.pop_front() {
            take(&shared, &mut peer, process, oldest).await
        } else {
            true
        };
        if !is_there {
            // The connection failed, so the outcome of the requests in flight is unknown.
            for lost in in_flight.drain(..) {
                keep(&shared, process, &lost, |_| None);
            }
            shared.sleep_up_to(10).await;
        }
        if in_flight.is_empty() || shared.one_in(4) {
            shared.sleep_up_to(8).await;
        }
    }
}

/// Sends one request. Returns false if the connection failed, which loses all requests in flight.
async fn send_next(
    shared: &Shared,
    peer: &mut Peer,
    in_flight: &mut VecDeque<InFlight>,
    acks: i16,
) -> bool {
    if shared.one_in(5) {
        let request = MetadataRequest { topics: None, ..Default::default() };
        let body = |out: &mut Vec<u8>| request.encode(out, METADATA_VERSION);
        let is_sent = peer.send(ApiKey::Metadata, METADATA_VERSION, body).await;
        in_flight.push_back(InFlight::Metadata { number: peer.last_correlation_id() });
        return is_sent;
    }
    let mut values = Vec::new();
    let mut batches = Vec::new();
    for partition in 0..TOPICS[2].1 {
        let value = shared.next_value();
        batches.push((partition, one_record(value)));
        values.push((partition, value));
    }
    shared.count(|outcome| outcome.sent += values.len() as u64);
    let parts = batches.iter().map(|(partition, batch)| (*partition, &batch[..]));
    let body = |out: &mut Vec<u8>| {
        produce::put_request(out, VERSION, acks, 1000, TopicRef::Name(PLAIN), parts);
    };
    let is_sent = peer.send(ApiKey::Produce, VERSION, body).await;
    in_flight.push_back(InFlight::Produce { number: peer.last_correlation_id(), values });
    is_sent
}

async fn take(shared: &Shared, peer: &mut Peer, process: u64, oldest: InFlight) -> bool {
    match &oldest {
        InFlight::Metadata { number } => {
            let frame =
                peer.receive(REQUEST_TIMEOUT, ApiKey::Metadata, METADATA_VERSION, *number).await;
            let Some(frame) = frame else { return false };
            let header = read_response_header(&frame, ApiKey::Metadata, METADATA_VERSION);
            let (_, mut body) = header.expect("well formed");
            let response =
                MetadataResponse::decode(&mut body, METADATA_VERSION).expect("well formed");
            let is_ours = |name: &str| TOPICS.iter().any(|(topic, _)| *topic == name);
            let ours = response.topics.iter().filter(|t| t.name.as_deref().is_some_and(is_ours));
            assert_eq!(ours.count(), TOPICS.len(), "the initial topics exist");
            true
        }
        InFlight::Produce { number, .. } => {
            let frame = peer.receive(REQUEST_TIMEOUT, ApiKey::Produce, VERSION, *number).await;
            let mut results = Vec::new();
            if let Some(frame) = &frame {
                let header = read_response_header(frame, ApiKey::Produce, VERSION);
                let (_, body) = header.expect("well formed");
                produce::read_response(body, VERSION, |_, partition, error, base| {
                    assert!(error == ErrorCode::None || is_transient_error(error), "{error:?}");
                    results.push((partition, (error == ErrorCode::None).then_some(base)));
                })
                .expect("well formed");
                assert_eq!(results.len(), TOPICS[2].1 as usize, "each partition has a result");
            }
            keep(shared, process, &oldest, |partition| {
                results.iter().find(|(of, _)| *of == partition)?.1
            });
            frame.is_some()
        }
    }
}

/// Adds the records of a Produce request to the client operations that the final checker examines.
/// `base_of` returns a partition's acknowledged offset, if there is one.
fn keep(shared: &Shared, process: u64, requested: &InFlight, base_of: impl Fn(i32) -> Option<i64>) {
    let InFlight::Produce { values, .. } = requested else { return };
    let mut operations = Vec::new();
    for (partition, value) in values {
        let offset = base_of(*partition);
        shared.count(|outcome| outcome.acknowledged += u64::from(offset.is_some()));
        operations.push(Operation::Send(Send {
            partition: name_of(PLAIN, *partition),
            value: *value,
            offset,
            acknowledged: offset.is_some(),
            input: None,
        }));
    }
    let end = Some(tick());
    shared.record_step(Step {
        process,
        outcome: Ended::Unknown,
        operations,
        end,
        ..Step::default()
    });
}

/// Sends many requests, reads no responses, and disconnects. This must not affect other clients.
pub(crate) async fn send_without_reading(shared: Rc<Shared>, process: u64) {
    let mut peer = Peer::new(&shared);
    while shared.in_fault_phase() {
        shared.set_activity(process, "does not read");
        for _ in 0..shared.below(40) {
            let requests: Vec<FetchPosition> =
                (0..TOPICS[0].1).map(|partition| FetchPosition { partition, offset: 0 }).collect();
            let limits = FetchLimits {
                max_wait_ms: shared.below(100) as i32,
                min_bytes: 1 << shared.below(20),
                max_bytes: 1 << 20,
                partition_max_bytes: 1 << 20,
                read_committed: true,
            };
            let id = model::TopicId::ZERO;
            let body = |out: &mut Vec<u8>| fetch::put_request(out, 12, limits, IN, id, &requests);
            let is_sent = match shared.one_in(3) {
                true => {
                    let request = MetadataRequest { topics: None, ..Default::default() };
                    let body = |out: &mut Vec<u8>| request.encode(out, METADATA_VERSION);
                    peer.send(ApiKey::Metadata, METADATA_VERSION, body).await
                }
                false => peer.send(ApiKey::Fetch, 12, body).await,
            };
            if !is_sent {
                break;
            }
        }
        shared.sleep_up_to(120).await;
        peer.close();
    }
}
