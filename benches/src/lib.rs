//! Helpers that the benchmarks share: batches of a known shape and a minimal blocking client.
#![forbid(unsafe_code)]
#![allow(clippy::disallowed_methods)]

pub mod metadata_load;

use model::record_batch::BatchBuilder;
use model::{Compression, ErrorCode};
use std::io::{Read, Write};
use std::net::TcpStream;
use wire::ApiKey;
use wire::fetch::{FetchLimits, FetchResult};
use wire::header::{begin_request, finish_frame, read_response_header};
use wire::messages::{CreatableTopic, CreateTopicsRequest, Message};

/// The fetch limits of a typical consumer.
pub const FETCH_LIMITS: FetchLimits = FetchLimits {
    max_wait_ms: 500,
    min_bytes: 1,
    max_bytes: 1 << 20,
    partition_max_bytes: 1 << 20,
    read_committed: false,
};

/// The fetch result for a partition that has 1 KiB of records.
#[must_use]
pub fn fetched() -> FetchResult {
    FetchResult {
        error: ErrorCode::None,
        last_stable_offset: 0,
        high_watermark: 9,
        log_start_offset: 0,
        diverging: None,
        preferred_read_replica: None,
        records_bytes: 1024,
    }
}

/// Builds a batch of `records` incompressible values of `value_bytes` each.
#[must_use]
pub fn batch(records: u32, value_bytes: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    let mut random = runtime::random::Random::new(7);
    let mut value = vec![0; value_bytes];
    builder.begin(1_700_000_000_000);
    for record in 0..records {
        random.fill(&mut value);
        builder.push(1_700_000_000_000 + i64::from(record), None, Some(&value), &[]);
    }
    builder.finish(Compression::None).to_vec()
}

/// A blocking client whose `exchange` does not allocate, so that it does not affect allocation
/// counts.
pub struct Client {
    stream: TcpStream,
    memory: Vec<u8>,
}

impl Client {
    /// Creates a client for responses of up to `response_bytes_max`.
    ///
    /// # Panics
    /// If the socket is already closed.
    #[must_use]
    pub fn new(stream: TcpStream, response_bytes_max: usize) -> Self {
        stream.set_nodelay(true).expect("a socket");
        Self { stream, memory: vec![0; response_bytes_max] }
    }

    /// Sends a request frame, and returns the response without its length prefix.
    ///
    /// # Panics
    /// If the connection closes, or the response exceeds the client's buffer.
    pub fn exchange(&mut self, frame: &[u8]) -> &[u8] {
        self.stream.write_all(frame).expect("the broker reads");
        self.stream.read_exact(&mut self.memory[..4]).expect("a response");
        let length = u32::from_be_bytes(self.memory[..4].try_into().expect("4 bytes")) as usize;
        self.stream.read_exact(&mut self.memory[..length]).expect("a response");
        &self.memory[..length]
    }

    /// Sends a request, and decodes its response.
    ///
    /// # Panics
    /// The server goes away, or the response is malformed.
    pub fn ask<Q: Message, A: Message>(&mut self, request: &Q, version: i16) -> A {
        let payload = self.exchange(&frame(Q::KEY, version, |out| request.encode(out, version)));
        let (_, mut body) = read_response_header(payload, Q::KEY, version).expect("a header");
        A::decode(&mut body, version).expect("a response")
    }
}

/// Encodes a complete request frame.
pub fn frame(key: ApiKey, version: i16, body: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    begin_request(&mut out, key, version, 1, "benches");
    body(&mut out);
    finish_frame(&mut out, 0, 0);
    out
}

/// Creates a topic with replication factor 1.
pub fn create_topic(client: &mut Client, name: &str, partitions: i32) {
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: Some(partitions),
        replication_factor: Some(1),
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    client.exchange(&frame(ApiKey::CreateTopics, 7, |out| request.encode(out, 7)));
}
