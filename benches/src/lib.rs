//! Helpers that the benchmarks share: batches of a known shape, a log directory and a minimal
//! blocking client.
#![forbid(unsafe_code)]
#![allow(clippy::disallowed_methods)]

pub mod hot;
pub mod metadata_load;
pub mod partitions;

use model::record_batch::BatchBuilder;
use model::{Compression, ErrorCode, PartitionIndex, TopicId, TopicPartition};
use runtime::fs::TemporaryDir;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use storage::{Journal, LogDir, Replay, TailCache};
use testkit::{Broker, HANG_TIMEOUT, eventually};
use wire::ApiKey;
use wire::fetch::FetchLimits;
use wire::header::{begin_request, finish_frame, read_response_header};
use wire::messages::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest, CreateTopicsResponse, Message,
};

/// The fetch limits of a typical consumer.
pub const FETCH_LIMITS: FetchLimits = FetchLimits {
    max_wait_ms: 500,
    min_bytes: 1,
    max_bytes: 1 << 20,
    partition_max_bytes: 1 << 20,
    read_committed: false,
};

/// One step of a record's hot path. It returns a positive value that depends on its work.
pub type Step = Box<dyn FnMut() -> u64>;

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

/// Builds a batch of JSON records that have 16 KiB before compression, the default batch size of
/// clients. The codecs shrink it to between a fifth and two fifths.
#[must_use]
pub fn compressible_batch(codec: Compression) -> Vec<u8> {
    const STATES: [&str; 4] = ["created", "paid", "shipped", "returned"];
    let (mut builder, mut random) = (BatchBuilder::default(), runtime::random::Random::new(7));
    builder.begin(1_700_000_000_000);
    while builder.len() < 16 << 10 {
        let mut bytes = [0; 6];
        random.fill(&mut bytes);
        let [a, b, c, customer, cents, state] = bytes.map(usize::from);
        let value = format!(
            r#"{{"order":"{a:02x}{b:02x}{c:02x}","customer":"customer-{customer}","status":"{}","total_cents":{},"currency":"EUR","channel":"web"}}"#,
            STATES[state % STATES.len()],
            cents * 37,
        );
        builder.push(1_700_000_000_000, None, Some(value.as_bytes()), &[]);
    }
    builder.finish(codec).to_vec()
}

/// Creates a temporary directory in `parent`, and removes those that an interrupted run has left.
///
/// # Errors
/// `parent` is not writable.
pub fn scratch_in(parent: &Path) -> std::io::Result<TemporaryDir> {
    TemporaryDir::sweep(parent, "weir-bench", |_| ());
    TemporaryDir::new(parent, "weir-bench")
}

/// Creates a temporary directory in `TMPDIR`.
///
/// # Panics
/// If that directory is not writable, or cannot be a part of `log.dirs`.
#[must_use]
pub fn scratch() -> TemporaryDir {
    let parent = std::env::temp_dir();
    assert!(!parent.to_string_lossy().contains(','), "set TMPDIR to a path without a comma");
    scratch_in(&parent).expect("set TMPDIR to a writable directory")
}

/// A partition of the only topic in a `log_dir`.
#[must_use]
pub fn partition(index: usize) -> TopicPartition {
    TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(index as i32) }
}

/// Creates a log directory with direct I/O.
///
/// # Panics
/// If the directory is not writable.
pub async fn log_dir(path: &Path, with_journal: bool, cache: &Rc<TailCache>) -> Rc<LogDir> {
    runtime::fs::create_dir_all(&path.join("partitions")).expect("the directory is created");
    let journal =
        with_journal.then(|| Journal::new(path, 0, 32 << 20, true, Replay::default().start_of(0)));
    if let Some(journal) = &journal {
        journal.begin().await.expect("the journal starts");
    }
    LogDir::new(path, true, cache, journal, Arc::default())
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

    /// Connects to a broker process, for responses of up to 2 MiB.
    ///
    /// # Panics
    /// If the broker does not listen.
    #[must_use]
    pub fn to(broker: &Broker) -> Self {
        let stream = TcpStream::connect(&broker.address).expect("the broker listens");
        stream.set_read_timeout(Some(HANG_TIMEOUT)).expect("a socket");
        Self::new(stream, 2 << 20)
    }

    fn send(&mut self, frame: &[u8]) {
        self.stream.write_all(frame).expect("the broker reads");
    }

    /// Sends a request frame, and returns the response without its length prefix.
    ///
    /// # Panics
    /// If the connection closes, or the response exceeds the client's buffer.
    pub fn exchange(&mut self, frame: &[u8]) -> &[u8] {
        self.send(frame);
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
pub fn create_topic(client: &mut Client, name: &str, partition_count: i32) {
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: Some(partition_count),
        replication_factor: Some(1),
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    client.exchange(&frame(ApiKey::CreateTopics, 7, |out| request.encode(out, 7)));
}

/// Creates a topic with one partition for each list of brokers, as soon as they have registered.
pub fn create_assigned_topic(client: &mut Client, name: &str, replicas: &[&[i32]]) {
    let assignments = (0..).zip(replicas).map(|(partition_index, brokers)| {
        CreatableReplicaAssignment { partition_index, broker_ids: brokers.to_vec() }
    });
    let topic = CreatableTopic {
        name: name.to_owned(),
        assignments: assignments.collect(),
        ..Default::default()
    };
    let request =
        CreateTopicsRequest { topics: vec![topic], timeout_ms: 60_000, ..Default::default() };
    eventually("the topic is created", || {
        let response: CreateTopicsResponse = client.ask(&request, 7);
        match ErrorCode::from_code(response.topics[0].error_code) {
            ErrorCode::None | ErrorCode::TopicAlreadyExists => Ok(()),
            error => Err(error),
        }
    });
}
