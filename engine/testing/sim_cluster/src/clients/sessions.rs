//! Consumers that use incremental fetch sessions (KIP-227). Requests and responses carry only
//! changes, and no record may be missed.

use crate::clients::peer::{FETCH_VERSION, FetchedRecords, Peer, REQUEST_TIMEOUT, decode_fetched};
use crate::clients::readers::seen;
use crate::shared::{Phase, Shared, is_transient_error, tick};
use model::ErrorCode;
use sim::history::{Operation, Outcome as Ended, Step};
use std::collections::BTreeMap;
use std::rc::Rc;
use wire::ApiKey;
use wire::fetch::{self, FetchLimits};
use wire::header::read_response_header;
use wire::list_offsets::LATEST;
use wire::messages::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use wire::primitives::{Reader, put_count, put_no_tags, put_string};

/// The client's side of a fetch session.
#[derive(Default)]
struct Session {
    id: i32,
    epoch: i32,
    /// The fetch offsets that the broker's session holds.
    sent_offsets: BTreeMap<i32, i64>,
}

/// Consumes all partitions of a topic in fetch sessions from offset 0, until the producers have
/// stopped and it reaches the end.
pub(crate) async fn read_in_sessions(shared: Rc<Shared>, process: u64, topic: (&str, i32)) {
    let mut peer = Peer::new(&shared);
    let mut session = Session::default();
    let mut positions: BTreeMap<i32, i64> = (0..topic.1).map(|partition| (partition, 0)).collect();
    loop {
        let phase = shared.phase.get();
        shared.set_activity(process, format!("reads {} in a session from {positions:?}", topic.0));
        if phase == Phase::Faults && shared.one_in(100) {
            session = Session::default();
        }
        match fetch_next(&shared, &mut peer, &mut session, topic.0, &positions).await {
            Some(got) => keep(&shared, process, topic.0, &mut positions, &got),
            None => {
                session = Session::default();
                shared.sleep_up_to(20).await;
            }
        }
        if phase == Phase::Reading {
            let ends = ends_of(&mut peer, topic).await;
            if ends.is_some_and(|ends| ends == positions) {
                return;
            }
        }
        shared.sleep_up_to(10).await;
    }
}

fn keep(
    shared: &Shared,
    process: u64,
    topic: &str,
    positions: &mut BTreeMap<i32, i64>,
    got: &[FetchedRecords],
) {
    for got in got {
        if got.error != ErrorCode::None {
            assert!(is_transient_error(got.error), "{topic}: {:?}", got.error);
            continue;
        }
        positions.insert(got.partition, got.next);
        let records = seen(topic, got);
        if records.is_empty() {
            continue;
        }
        shared.count(|outcome| outcome.polled += records.len() as u64);
        let poll = Operation::Poll { records, uncommitted: false, at: Some(tick()) };
        let operations = vec![poll];
        shared.record_step(Step {
            process,
            outcome: Ended::Committed,
            operations,
            ..Step::default()
        });
    }
}

/// Sends the session's next fetch. Returns `None` if the session has ended.
async fn fetch_next(
    shared: &Shared,
    peer: &mut Peer,
    session: &mut Session,
    topic: &str,
    positions: &BTreeMap<i32, i64>,
) -> Option<Vec<FetchedRecords>> {
    let is_new = |(partition, at): &(&i32, &i64)| session.sent_offsets.get(partition) != Some(at);
    let changed: Vec<(i32, i64)> =
        positions.iter().filter(is_new).map(|(partition, at)| (*partition, *at)).collect();
    let limits = FetchLimits {
        max_wait_ms: shared.below(60) as i32,
        min_bytes: 1,
        max_bytes: 1 << 20,
        partition_max_bytes: 1 << 20,
        read_committed: true,
    };
    let (id, epoch) = (session.id, session.epoch);
    let body = |out: &mut Vec<u8>| put_request(out, limits, (id, epoch), topic, &changed);
    if !peer.send(ApiKey::Fetch, FETCH_VERSION, body).await {
        return None;
    }
    let number = peer.last_correlation_id();
    let frame = peer.receive(REQUEST_TIMEOUT, ApiKey::Fetch, FETCH_VERSION, number).await?;
    let (_, body) = read_response_header(&frame, ApiKey::Fetch, FETCH_VERSION).expect("as sent");
    let session_id = session_of(body);
    let mut got = Vec::new();
    let error = fetch::read_response(body, FETCH_VERSION, |part| {
        let position = positions.get(&part.partition).expect("a partition of the session");
        got.push(decode_fetched(&part, *position, true));
    });
    match error.expect("well formed") {
        ErrorCode::None => {}
        ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch => return None,
        error => panic!("a session's fetch is refused: {error:?}"),
    }
    assert!(session.id == 0 || session_id == session.id, "the response is for this session");
    session.id = session_id;
    session.sent_offsets.extend(changed);
    session.epoch += 1;
    if session_id == 0 {
        // The broker created no session, so the next request is a full fetch.
        *session = Session::default();
    }
    Some(got)
}

/// Reads the session ID, which follows the throttle time and the error code.
pub(crate) fn session_of(mut body: Reader<'_>) -> i32 {
    let number = (|| {
        body.i32()?;
        body.i16()?;
        body.i32()
    })();
    number.expect("well formed")
}

/// Writes a consumer's Fetch request with this session ID and epoch.
pub(crate) fn put_request(
    out: &mut Vec<u8>,
    limits: FetchLimits,
    (id, epoch): (i32, i32),
    topic: &str,
    changed: &[(i32, i64)],
) {
    out.extend_from_slice(&(-1i32).to_be_bytes());
    for number in [limits.max_wait_ms, limits.min_bytes, limits.max_bytes] {
        out.extend_from_slice(&number.to_be_bytes());
    }
    out.push(limits.read_committed.into());
    out.extend_from_slice(&id.to_be_bytes());
    out.extend_from_slice(&epoch.to_be_bytes());
    put_count(out, Some(usize::from(!changed.is_empty())), true);
    if !changed.is_empty() {
        put_string(out, Some(topic), true);
        put_count(out, Some(changed.len()), true);
        for (partition, at) in changed {
            out.extend_from_slice(&partition.to_be_bytes());
            out.extend_from_slice(&(-1i32).to_be_bytes());
            out.extend_from_slice(&at.to_be_bytes());
            out.extend_from_slice(&(-1i32).to_be_bytes());
            out.extend_from_slice(&(-1i64).to_be_bytes());
            out.extend_from_slice(&limits.partition_max_bytes.to_be_bytes());
            put_no_tags(out, true);
        }
        put_no_tags(out, true);
    }
    put_count(out, Some(0), true);
    put_string(out, Some(""), true);
    put_no_tags(out, true);
}

/// The last stable offset of each partition.
pub(crate) async fn ends_of(
    peer: &mut Peer,
    (topic, partitions): (&str, i32),
) -> Option<BTreeMap<i32, i64>> {
    let requested = |partition_index| ListOffsetsPartition {
        partition_index,
        timestamp: LATEST,
        ..Default::default()
    };
    let partitions = (0..partitions).map(requested).collect();
    let topics = vec![ListOffsetsTopic { name: topic.to_owned(), partitions }];
    let request = ListOffsetsRequest { isolation_level: 1, topics, ..Default::default() };
    let response: ListOffsetsResponse = peer.request(&request, 5).await?;
    let found = response.topics[0].partitions.iter();
    found.map(|p| (p.error_code == 0).then_some((p.partition_index, p.offset))).collect()
}
