//! Writes a backlog, and reads it with given fetch sizes, in plaintext or over TLS.

use super::{Client, body};
use model::{BatchBuilder, Compression, ErrorCode, RecordBatch, TopicId};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use wire::ApiKey;
use wire::fetch::{FetchLimits, FetchPosition, put_request, read_response};
use wire::header::{begin_request, finish_frame};
use wire::messages::*;

/// Creates a topic that accepts large batches and keeps them, with further `NAME=VALUE` settings.
pub(crate) fn create(client: &mut Client, topic: &str, partitions: i32, settings: &str) {
    let settings = format!("max.message.bytes=9000000 retention.ms=-1 {settings}");
    let configs = settings.split_whitespace().filter_map(|pair| pair.split_once('='));
    let configs = configs
        .map(|(name, value)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) });
    let topics = vec![CreatableTopic {
        name: topic.to_owned(),
        num_partitions: Some(partitions),
        configs: configs.collect(),
        ..Default::default()
    }];
    let request = CreateTopicsRequest { topics, timeout_ms: 30_000, validate_only: false };
    let response: CreateTopicsResponse = client.call(&request, 7);
    assert_eq!(response.topics[0].error_code, 0);
}

/// Writes a batch with one value of `bytes` and this key, and returns the size of the batch.
pub(crate) fn write(client: &mut Client, to: (&str, i32), key: usize, bytes: usize) -> usize {
    let (mut builder, now) = (BatchBuilder::default(), runtime::clock::unix_ms());
    builder.begin(now);
    builder.push(now, Some(&key.to_be_bytes()), Some(&vec![7; bytes]), &[]);
    let batch = builder.finish(Compression::None);
    testkit::eventually("the partition has a leader", || {
        let frame = client.produce_frame(to.0, 1, &[(to.1, batch)]);
        client.send(&frame);
        client.read_produce_response().unwrap()[0].1 == 0
    });
    batch.len()
}

/// Fetches once, and advances the positions. Returns the bytes of whole batches for each of them.
pub(crate) fn fetch(
    stream: &mut (impl Read + Write),
    topic: &str,
    (max_bytes, partition_max_bytes): (i32, i32),
    positions: &mut [FetchPosition],
) -> Vec<usize> {
    let (max_wait_ms, min_bytes, read_committed) = (500, 1, false);
    let limits =
        FetchLimits { max_wait_ms, min_bytes, max_bytes, partition_max_bytes, read_committed };
    let (mut frame, mut length) = (Vec::new(), [0; 4]);
    begin_request(&mut frame, ApiKey::Fetch, 12, 1, "test");
    put_request(&mut frame, 12, limits, topic, TopicId::ZERO, positions);
    finish_frame(&mut frame, 0, 0);
    stream.write_all(&frame).unwrap();
    stream.read_exact(&mut length).unwrap();
    let mut payload = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut payload).unwrap();
    let mut sizes = vec![0; positions.len()];
    read_response(body(&payload, ApiKey::Fetch, 12), 12, |fetched| {
        assert_eq!(fetched.error, ErrorCode::None);
        let at = positions.iter().position(|it| it.partition == fetched.partition).unwrap();
        let mut rest = fetched.records;
        while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
            assert!(batch.crc_matches() && batch.last_offset().0 >= positions[at].offset);
            (positions[at].offset, rest) = (batch.last_offset().0 + 1, tail);
            sizes[at] += batch.bytes().len();
        }
    })
    .unwrap();
    sizes
}

/// Reads the partitions from offset 0 up to `end`, and returns the size of each response.
pub(crate) fn read_all(
    stream: &mut (impl Read + Write),
    (topic, partitions, end): (&str, i32, i64),
    limits: (i32, i32),
) -> Vec<usize> {
    let mut left =
        Vec::from_iter((0..partitions).map(|partition| FetchPosition { partition, offset: 0 }));
    let mut responses = Vec::new();
    while !left.is_empty() {
        responses.push(fetch(stream, topic, limits, &mut left).iter().sum());
        assert!(responses.iter().filter(|bytes| **bytes == 0).count() < 20, "no progress");
        left.retain(|position| position.offset < end);
    }
    responses
}

/// A self-signed certificate for a broker.
pub(crate) struct Tls {
    /// The path of the broker's keystore in the PEM format.
    pub(crate) keystore: String,
    config: Arc<ClientConfig>,
}

impl Tls {
    pub(crate) fn new(dir: &Path) -> Self {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let (keystore, mut roots) = (dir.join("keystore.pem"), RootCertStore::empty());
        std::fs::write(&keystore, made.signing_key.serialize_pem() + &made.cert.pem()).unwrap();
        roots.add(made.cert.der().clone()).unwrap();
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let config = ClientConfig::builder_with_provider(provider.into());
        let config = config.with_safe_default_protocol_versions().unwrap();
        let config = config.with_root_certificates(roots).with_no_client_auth().into();
        Self { keystore: keystore.display().to_string(), config }
    }

    pub(crate) fn connect(&self, address: &str) -> StreamOwned<ClientConnection, TcpStream> {
        let session =
            ClientConnection::new(Arc::clone(&self.config), "localhost".try_into().unwrap());
        StreamOwned::new(session.unwrap(), Client::connect(address).stream)
    }
}
