//! Helpers for the process-level tests: a raw protocol client that does no version negotiation,
//! broker settings, and temporary file systems.
#![allow(dead_code, clippy::disallowed_methods)]

pub(crate) mod backlog;
mod brokers;
pub(crate) mod sharer;
pub(crate) mod transactional;

#[allow(unused_imports)]
pub(crate) use brokers::*;

use model::record_batch::BatchBuilder;
use model::{Compression, ErrorCode, RecordBatch, TopicRef, crc32c};
use runtime::fs::TemporaryDir;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;

use std::process::Stdio;
use std::time::Duration;
use testkit::{Command, HANG_TIMEOUT, unavailable};
use wire::ApiKey;
use wire::fetch::{self, FetchLimits, FetchPosition};
use wire::header::{begin_request, finish_frame, read_response_header};
use wire::messages::{
    CreatableTopic, CreateTopicsRequest, CreateTopicsResponse, Message, SaslAuthenticateRequest,
    SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use wire::primitives::Reader;
use wire::produce;

pub(crate) struct Client {
    pub(crate) stream: TcpStream,
    pub(crate) correlation_id: i32,
}

impl Client {
    pub(crate) fn connect(address: &str) -> Self {
        let stream = TcpStream::connect(address).expect("the broker listens");
        stream.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream, correlation_id: 0 }
    }

    /// Authenticates with SASL/PLAIN and returns the error code of the response.
    pub(crate) fn authenticate(&mut self, user: &str, password: &str) -> ErrorCode {
        let plain = SaslHandshakeRequest { mechanism: "PLAIN".to_owned() };
        let response: SaslHandshakeResponse = self.call(&plain, 1);
        assert_eq!(response.error_code, 0, "{:?}", response.mechanisms);
        let auth_bytes = format!("\0{user}\0{password}").into_bytes();
        let response: SaslAuthenticateResponse =
            self.call(&SaslAuthenticateRequest { auth_bytes }, 2);
        ErrorCode::from_code(response.error_code)
    }

    /// Builds a complete request frame with the next correlation ID and the given body.
    pub(crate) fn frame(
        &mut self,
        key: ApiKey,
        version: i16,
        body: impl FnOnce(&mut Vec<u8>),
    ) -> Vec<u8> {
        self.correlation_id += 1;
        let mut out = Vec::new();
        begin_request(&mut out, key, version, self.correlation_id, "test");
        body(&mut out);
        finish_frame(&mut out, 0, 0);
        out
    }

    /// Shortens the read timeout, for a test in which a request may get no response.
    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        self.stream.set_read_timeout(Some(timeout)).unwrap();
        self
    }

    /// Whether neither a byte nor the end of the stream arrives within `period`.
    pub(crate) fn is_silent_for(&self, period: Duration) -> bool {
        self.stream.set_read_timeout(Some(period)).unwrap();
        let is_silent = self.stream.peek(&mut [0]).is_err();
        self.stream.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
        is_silent
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).expect("the broker reads");
    }

    /// Reads the payload of the next response. Returns `None` if the broker closed the connection
    /// or the read timed out.
    pub(crate) fn receive(&mut self) -> Option<Vec<u8>> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length).ok()?;
        let mut payload = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut payload).ok()?;
        Some(payload)
    }

    pub(crate) fn call<Q: Message, A: Message>(&mut self, request: &Q, version: i16) -> A {
        let frame = self.frame(Q::KEY, version, |out| request.encode(out, version));
        self.send(&frame);
        let payload = self.receive().expect("the broker responds");
        let (id, mut body) = read_response_header(&payload, Q::KEY, version).unwrap();
        assert_eq!(id, self.correlation_id);
        A::decode(&mut body, version).unwrap()
    }

    pub(crate) fn create(&mut self, topic: &str, partitions: i32) {
        assert_eq!(self.try_create(topic, partitions), ErrorCode::None);
    }

    /// Creates a topic with the cluster's default replication factor and returns the error code.
    pub(crate) fn try_create(&mut self, topic: &str, partitions: i32) -> ErrorCode {
        let new = CreatableTopic {
            name: topic.to_owned(),
            num_partitions: Some(partitions),
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![new], ..Default::default() };
        let response: CreateTopicsResponse = self.call(&request, 7);
        ErrorCode::from_code(response.topics[0].error_code)
    }

    pub(crate) fn produce_frame(
        &mut self,
        topic: &str,
        acks: i16,
        batches: &[(i32, &[u8])],
    ) -> Vec<u8> {
        self.frame(ApiKey::Produce, 9, |out| {
            produce::put_request(
                out,
                9,
                acks,
                30_000,
                TopicRef::Name(topic),
                batches.iter().copied(),
            );
        })
    }

    /// Reads a Produce response and returns (partition, error code, base offset) for each
    /// partition, or `None` if the connection was closed.
    pub(crate) fn read_produce_response(&mut self) -> Option<Vec<(i32, i16, i64)>> {
        let payload = self.receive()?;
        let (_, body) = read_response_header(&payload, ApiKey::Produce, 9).unwrap();
        let mut results = Vec::new();
        produce::read_response(body, 9, |_, p, error, base| results.push((p, error.code(), base)))
            .unwrap();
        Some(results)
    }

    pub(crate) fn produce(&mut self, topic: &str, acks: i16, batch: &[u8]) -> Option<(i16, i64)> {
        let frame = self.produce_frame(topic, acks, &[(0, batch)]);
        self.send(&frame);
        self.read_produce_response().map(|results| (results[0].1, results[0].2))
    }
}

/// Runs a timing-sensitive check up to three times, and panics with all errors if every attempt
/// fails. A broker bug fails every attempt, whereas a stall of the machine does not. The closure
/// receives the attempt number.
pub(crate) fn retry_up_to_three_times(mut attempt: impl FnMut(usize) -> Result<(), String>) {
    let mut wrong = Vec::new();
    for number in 0..3 {
        match attempt(number) {
            Ok(()) => return,
            Err(what) => wrong.push(what),
        }
    }
    panic!("all three attempts failed: {wrong:#?}");
}

pub(crate) fn batch(records: u8, value_bytes: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    builder.begin(1_000);
    for record in 0..records {
        builder.push(1_000 + i64::from(record), None, Some(&vec![record; value_bytes]), &[]);
    }
    builder.finish(Compression::None).to_vec()
}

pub(crate) fn body(payload: &[u8], key: ApiKey, version: i16) -> Reader<'_> {
    read_response_header(payload, key, version).unwrap().1
}

/// Fetches all batches of a partition of topic `t`, starting at `offset`. Returns a map from base
/// offset to a checksum of the bytes that the producer controls, and the error code of the last
/// fetch.
pub(crate) fn fetch_all(
    client: &mut Client,
    partition: i32,
    offset: i64,
) -> (BTreeMap<i64, u32>, ErrorCode) {
    let mut found = BTreeMap::new();
    let error = visit_all(client, "t", FetchPosition { partition, offset }, |batch, offset| {
        assert!(batch.crc_matches());
        assert!(batch.base_offset().0 <= offset && offset <= batch.last_offset().0);
        found.insert(batch.base_offset().0, crc32c::checksum(&batch.bytes()[16..]));
    });
    (found, error)
}

/// Fetches from a partition until a response has no records or has an error. Calls `visit` with
/// each batch and the offset that was expected next. Returns the error code of the last fetch.
pub(crate) fn visit_all(
    client: &mut Client,
    topic: &str,
    mut request: FetchPosition,
    mut visit: impl FnMut(RecordBatch<'_>, i64),
) -> ErrorCode {
    let limits = FetchLimits {
        max_wait_ms: 0,
        min_bytes: 0,
        max_bytes: 8 << 20,
        partition_max_bytes: 4 << 20,
        read_committed: false,
    };
    loop {
        let frame = client.frame(ApiKey::Fetch, 12, |out| {
            fetch::put_request(out, 12, limits, topic, model::TopicId::ZERO, &[request]);
        });
        client.send(&frame);
        let payload = client.receive().expect("the broker responds");
        let (before, mut error) = (request.offset, ErrorCode::None);
        fetch::read_response(body(&payload, ApiKey::Fetch, 12), 12, |fetched| {
            error = fetched.error;
            let mut rest = fetched.records;
            while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
                visit(batch, request.offset);
                request.offset = batch.last_offset().0 + 1;
                rest = tail;
            }
        })
        .unwrap();
        if request.offset == before || error != ErrorCode::None {
            return error;
        }
    }
}

pub(crate) fn temporary() -> TemporaryDir {
    TemporaryDir::new(&std::env::temp_dir(), "weir-test").unwrap()
}

/// A temporary file system, which is unmounted on drop. The constructors end the test as
/// [`unavailable`] if this machine does not permit mounting.
pub(crate) struct Mounted(pub(crate) TemporaryDir);

impl Mounted {
    pub(crate) fn tmpfs(bytes: u64) -> Self {
        let (dir, size) = (temporary(), format!("size={bytes}"));
        require(Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(dir.path()));
        Self(dir)
    }

    /// Formats an image file with the program `mkfs` and mounts it.
    pub(crate) fn image(mkfs: &str, mkfs_args: &[&str], bytes: u64) -> (Self, TemporaryDir) {
        let (outside, dir) = (temporary(), temporary());
        let image = outside.path().join("image");
        std::fs::File::create(&image).unwrap().set_len(bytes).unwrap();
        require(Command::new(mkfs).args(mkfs_args).arg(&image));
        require(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(dir.path()));
        (Self(dir), outside)
    }
}

/// Runs a command that needs a tool or a privilege, and ends the test as [`unavailable`] if it fails.
pub(crate) fn require(command: &mut Command) {
    let status = command.stdout(Stdio::null()).stderr(Stdio::null()).status();
    if !status.is_ok_and(|status| status.success()) {
        unavailable(format!("{} does not work here", command.get_program().display()));
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0.path()).status();
    }
}

/// The offset, key and value of a record.
pub(crate) type FetchedRecord = (i64, Vec<u8>, Vec<u8>);

/// Fetches all records of partition 0 of topic `t`. Also returns the error code of the last fetch.
pub(crate) fn fetch_all_records(client: &mut Client) -> (Vec<FetchedRecord>, ErrorCode) {
    let (mut found, mut scratch) = (Vec::new(), Vec::new());
    let error =
        visit_all(client, "t", FetchPosition { partition: 0, offset: 0 }, |batch, offset| {
            for record in batch.records(&mut scratch).unwrap() {
                let record = record.unwrap();
                let at = batch.base_offset().0 + i64::from(record.offset_delta);
                if at >= offset {
                    let owned = |bytes: Option<&[u8]>| bytes.unwrap_or_default().to_vec();
                    found.push((at, owned(record.key), owned(record.value)));
                }
            }
        });
    (found, error)
}

/// Produces one record with `acks=1`. The broker fsyncs such records until it has stored that their
/// topic has unsynced ones, so this waits for that.
pub(crate) fn announce_unsynced(
    client: &mut Client,
    data: &std::path::Path,
    topic: &str,
    partition: i32,
) {
    let frame = client.produce_frame(topic, 1, &[(partition, &batch(1, 100))]);
    client.send(&frame);
    assert!(client.receive().is_some());
    let is_stored =
        || std::fs::read_to_string(data.join("losses")).is_ok_and(|it| it.contains("unsynced"));
    testkit::eventually("the topic is announced", is_stored);
    // A creation fsyncs the same directory, and so ends after the fsync of that file's name.
    client.create("after-the-announcement", 1);
}
