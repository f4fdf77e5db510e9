//! A client connection that sends real Kafka frames over a simulated socket, and reconnects after
//! each failure.

use crate::shared::{ADDRESS, Shared};
use client::{Stream, receive_frame, within};
use model::{BatchBuilder, Compression, ErrorCode, LeaderEpoch, Producer, RecordBatch, TopicRef};
use runtime::buffer::SharedBytes;
use runtime::receive_buffer::{ReceiveBuffer, ReceivePool};
use runtime::socket::Socket;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use wire::ApiKey;
use wire::fetch::{self, FetchLimits, FetchPartition, FetchPosition};
use wire::header::{begin_request, finish_frame, read_response_header};
use wire::messages::{
    Message, OffsetCommitPartition, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic,
    OffsetFetchRequest, OffsetFetchResponse, OffsetFetchTopic,
};
use wire::produce;

/// The request timeout of simulated clients.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_millis(400);
const CHUNK_BYTES: usize = 64 * 1024;
/// The last Fetch version that identifies topics by name.
pub(crate) const FETCH_VERSION: i16 = 12;

struct Open {
    socket: Stream,
    buffer: ReceiveBuffer,
    pool: ReceivePool,
}

/// A client connection over a simulated socket, which reconnects after each failure.
pub(crate) struct Peer {
    shared: Rc<Shared>,
    address: SocketAddr,
    open: Option<Open>,
    correlation_id: i32,
}

/// The result of a fetch for one partition.
#[derive(Debug)]
pub(crate) struct FetchedRecords {
    pub(crate) partition: i32,
    pub(crate) error: ErrorCode,
    /// The offsets and values of the records from the fetch position on.
    pub(crate) records: Vec<(i64, u64)>,
    /// The records with a key, including tombstones: offset, first byte of the key, and value.
    pub(crate) keyed: Vec<(i64, u8, Option<u64>)>,
    /// The next fetch offset.
    pub(crate) next: i64,
    pub(crate) high_watermark: i64,
    pub(crate) last_stable: i64,
}

impl Peer {
    pub(crate) fn new(shared: &Rc<Shared>) -> Self {
        Self::at(shared, ADDRESS)
    }

    /// Like `new`, for the broker at `address`.
    pub(crate) fn at(shared: &Rc<Shared>, address: SocketAddr) -> Self {
        Self { shared: Rc::clone(shared), address, open: None, correlation_id: 0 }
    }

    /// The broker's address.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes the connection if it is open.
    pub(crate) fn close(&mut self) {
        self.open = None;
    }

    async fn connect(&mut self) -> Option<()> {
        if self.open.is_none() {
            let socket = within(REQUEST_TIMEOUT, Socket::connect(self.address)).await?.ok()?;
            let mut pool = ReceivePool::new(CHUNK_BYTES, 2);
            let buffer = ReceiveBuffer::new(&mut pool);
            let socket = Stream::plain(Rc::new(socket));
            self.open = Some(Open { socket, buffer, pool });
        }
        Some(())
    }

    /// Sends a request without waiting for the response. Returns false if the connection failed.
    pub(crate) async fn send(
        &mut self,
        key: ApiKey,
        version: i16,
        body: impl FnOnce(&mut Vec<u8>),
    ) -> bool {
        if self.connect().await.is_none() {
            return false;
        }
        self.correlation_id += 1;
        let mut out = Vec::new();
        begin_request(&mut out, key, version, self.correlation_id, "sim");
        body(&mut out);
        finish_frame(&mut out, 0, 0);
        let open = self.open.as_mut().expect("connected above");
        let sent =
            within(REQUEST_TIMEOUT, open.socket.send(&mut vec![SharedBytes::copy_of(&out)])).await;
        let is_sent = matches!(sent, Some(Ok(())));
        if !is_sent {
            self.close();
        }
        is_sent
    }

    /// Sends a request and returns the response frame, or `None` after a connection failure or
    /// timeout.
    pub(crate) async fn exchange(
        &mut self,
        key: ApiKey,
        version: i16,
        body: impl FnOnce(&mut Vec<u8>),
    ) -> Option<SharedBytes> {
        // Sometimes the client times out almost immediately, while its request may stay in flight
        // for long.
        let impatient = self.shared.in_fault_phase() && self.shared.one_in(40);
        let timeout = match impatient {
            true => Duration::from_micros(self.shared.below(3_000)),
            false => REQUEST_TIMEOUT,
        };
        if !self.send(key, version, body).await {
            self.shared.count(|outcome| outcome.lost_answers += 1);
            return None;
        }
        let number = self.correlation_id;
        self.receive(timeout, key, version, number).await
    }

    /// Receives the next response, which must have the correlation ID `number`. Returns `None`
    /// after a connection failure or timeout.
    pub(crate) async fn receive(
        &mut self,
        timeout: Duration,
        key: ApiKey,
        version: i16,
        number: i32,
    ) -> Option<SharedBytes> {
        let Open { socket, buffer, pool } = self.open.as_mut()?;
        let received = within(timeout, receive_frame(socket, buffer, pool)).await;
        let Some(frame) = received.and_then(Result::ok) else {
            self.close();
            self.shared.count(|outcome| outcome.lost_answers += 1);
            return None;
        };
        let (id, _) = read_response_header(&frame, key, version).expect("well formed");
        assert_eq!(id, number, "responses arrive in request order");
        Some(frame)
    }

    /// The correlation ID of the last request.
    pub(crate) fn last_correlation_id(&self) -> i32 {
        self.correlation_id
    }

    pub(crate) async fn request<Q: Message, A: Message>(
        &mut self,
        request: &Q,
        version: i16,
    ) -> Option<A> {
        let frame = self.exchange(Q::KEY, version, |out| request.encode(out, version)).await?;
        let (_, mut body) = read_response_header(&frame, Q::KEY, version).expect("well formed");
        Some(A::decode(&mut body, version).expect("well formed"))
    }

    /// Fetches a group's committed offset for a partition, with `require_stable`.
    pub(crate) async fn committed(
        &mut self,
        group: &str,
        topic: &str,
        partition: i32,
    ) -> Option<(ErrorCode, i64)> {
        let topic = OffsetFetchTopic {
            name: topic.to_owned(),
            partition_indexes: vec![partition],
            ..Default::default()
        };
        let request = OffsetFetchRequest {
            group_id: group.to_owned(),
            topics: Some(vec![topic]),
            require_stable: true,
            ..Default::default()
        };
        let response: OffsetFetchResponse = self.request(&request, 7).await?;
        if response.error_code != 0 {
            return Some((ErrorCode::from_code(response.error_code), 0));
        }
        let found = &response.topics[0].partitions[0];
        Some((ErrorCode::from_code(found.error_code), found.committed_offset.unwrap_or(0)))
    }

    /// Commits a member's offset for a partition. Returns `None` if the commit failed or its
    /// outcome is unknown.
    pub(crate) async fn commit(
        &mut self,
        (group, member_id, generation_id): (&str, &str, i32),
        (topic, partition): (&str, i32),
        offset: i64,
        version: i16,
    ) -> Option<()> {
        let of = OffsetCommitPartition {
            partition_index: partition,
            committed_offset: offset,
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: group.to_owned(),
            generation_id,
            member_id: member_id.to_owned(),
            topics: vec![OffsetCommitTopic {
                name: topic.to_owned(),
                partitions: vec![of],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response: OffsetCommitResponse = self.request(&request, version).await?;
        (response.topics[0].partitions[0].error_code == 0).then_some(())
    }

    /// Produces a batch, and returns the error code and the base offset.
    pub(crate) async fn produce(
        &mut self,
        version: i16,
        transactional_id: Option<&str>,
        acks: i16,
        (topic, partition): (&str, i32),
        batch: &[u8],
    ) -> Option<(ErrorCode, i64)> {
        let parts = std::iter::once((partition, batch));
        let topic = TopicRef::Name(topic);
        let body = |out: &mut Vec<u8>| match transactional_id {
            Some(id) => {
                produce::put_transactional_request(out, version, id, 1000, topic, parts);
            }
            None => produce::put_request(out, version, acks, 1000, topic, parts),
        };
        let frame = self.exchange(ApiKey::Produce, version, body).await?;
        let (_, body) = read_response_header(&frame, ApiKey::Produce, version).expect("as sent");
        let mut result = None;
        produce::read_response(body, version, |_, index, error, base| {
            assert_eq!(index, partition);
            result = Some((error, base));
        })
        .expect("well formed");
        result
    }

    /// Fetches partitions of a topic from these offsets. `committed` selects `read_committed`
    /// isolation.
    pub(crate) async fn fetch(
        &mut self,
        topic: &str,
        from: &[(i32, i64)],
        committed: bool,
        bytes: i32,
    ) -> Option<Vec<FetchedRecords>> {
        let wait_ms = self.shared.below(60) as i32;
        self.fetch_within(topic, from, committed, bytes, wait_ms).await
    }

    /// Like `fetch`, with an explicit `max_wait_ms`.
    pub(crate) async fn fetch_within(
        &mut self,
        topic: &str,
        from: &[(i32, i64)],
        committed: bool,
        bytes: i32,
        max_wait_ms: i32,
    ) -> Option<Vec<FetchedRecords>> {
        self.fetch_with_epoch(topic, None, from, committed, bytes, max_wait_ms).await
    }

    /// Like `fetch_within`, with the current leader epoch. A broker in another epoch must return an
    /// error (KIP-320).
    pub(crate) async fn fetch_with_epoch(
        &mut self,
        topic: &str,
        current_leader_epoch: Option<LeaderEpoch>,
        from: &[(i32, i64)],
        committed: bool,
        bytes: i32,
        max_wait_ms: i32,
    ) -> Option<Vec<FetchedRecords>> {
        let requests = from.iter().map(|(partition, offset)| {
            let request = FetchPosition { partition: *partition, offset: *offset };
            let of_consumer = FetchPartition::of_consumer(TopicRef::Name(topic), request, bytes);
            FetchPartition { current_leader_epoch, ..of_consumer }
        });
        let limits = FetchLimits {
            max_wait_ms,
            min_bytes: 1,
            max_bytes: bytes,
            partition_max_bytes: bytes,
            read_committed: committed,
        };
        let body = |out: &mut Vec<u8>| {
            fetch::put_partitions_request(out, FETCH_VERSION, limits, None, requests);
        };
        let frame = match max_wait_ms as u128 > REQUEST_TIMEOUT.as_millis() {
            false => self.exchange(ApiKey::Fetch, FETCH_VERSION, body).await?,
            // A long poll extends the request timeout.
            true => {
                if !self.send(ApiKey::Fetch, FETCH_VERSION, body).await {
                    return None;
                }
                let timeout = Duration::from_millis(max_wait_ms as u64) + REQUEST_TIMEOUT;
                let number = self.correlation_id;
                self.receive(timeout, ApiKey::Fetch, FETCH_VERSION, number).await?
            }
        };
        let (_, body) =
            read_response_header(&frame, ApiKey::Fetch, FETCH_VERSION).expect("as sent");
        let mut got = Vec::new();
        let error = fetch::read_response(body, FETCH_VERSION, |part| {
            let position = from.iter().find(|(partition, _)| *partition == part.partition);
            got.push(decode_fetched(
                &part,
                position.expect("the partition was requested").1,
                committed,
            ));
        });
        assert_eq!(error.expect("well formed"), ErrorCode::None);
        Some(got)
    }
}

/// A batch of one record without a producer ID.
pub(crate) fn one_record(value: u64) -> Vec<u8> {
    batch_of(&value.to_be_bytes(), None)
}

/// A batch of one record. `of` is the producer, its sequence number and whether the batch is
/// transactional.
pub(crate) fn batch_of(value: &[u8], of: Option<(Producer, i32, bool)>) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    builder.begin(0);
    if let Some((producer, sequence, is_transactional)) = of {
        builder.set_producer(producer, sequence, is_transactional);
    }
    builder.push(0, None, Some(value), &[]);
    builder.finish(Compression::None).to_vec()
}

/// Decodes one partition of a Fetch response as a consumer would.
pub(crate) fn decode_fetched(
    part: &fetch::Fetched<'_>,
    position: i64,
    committed: bool,
) -> FetchedRecords {
    let mut got = FetchedRecords {
        partition: part.partition,
        error: part.error,
        records: Vec::new(),
        keyed: Vec::new(),
        next: position,
        high_watermark: part.high_watermark,
        last_stable: part.last_stable_offset,
    };
    let mut aborted: Vec<_> = part.aborted.collect();
    aborted.sort_by_key(|transaction| transaction.first_offset);
    let mut hidden = std::collections::BTreeSet::new();
    let mut scratch = Vec::new();
    let mut rest = part.records;
    while let Ok((batch, behind)) = RecordBatch::split_first(rest) {
        rest = behind;
        assert!(batch.crc_matches(), "a fetched batch has a valid CRC");
        let last = batch.last_offset().0;
        // As in the Java client, a producer's batches are hidden from the first offset of its
        // aborted transaction until the marker.
        while let Some(transaction) = aborted.first().filter(|a| a.first_offset <= last) {
            hidden.insert(transaction.producer_id);
            aborted.remove(0);
        }
        if last < position {
            continue;
        }
        got.next = last + 1;
        if batch.is_control() {
            hidden.remove(&batch.producer_id());
            continue;
        }
        if committed && batch.is_transactional() && hidden.contains(&batch.producer_id()) {
            continue;
        }
        for record in batch.records(&mut scratch).expect("as it was sent") {
            let record = record.expect("as it was sent");
            let offset = batch.base_offset().0 + i64::from(record.offset_delta);
            let number = |value: &[u8]| *value.first_chunk().expect("8 bytes at least");
            let value = record.value.map(number).map(u64::from_be_bytes);
            if offset >= position {
                assert!(value.is_some() || record.key.is_some(), "a tombstone has a key");
                got.records.extend(value.map(|value| (offset, value)));
                got.keyed.extend(record.key.map(|key| (offset, key[0], value)));
            }
        }
    }
    got
}
