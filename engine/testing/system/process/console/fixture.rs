//! A running console, and a broker with records and groups for it to show.

use crate::common::{BrokerExt, Client, WEIR, start_broker};
use model::Compression;
use model::record_batch::BatchBuilder;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Stdio;
use testkit::{Broker, Command, HANG_TIMEOUT, Process, eventually, free_port};
use wire::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, OffsetCommitPartition,
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic,
};

/// Test text that the console must escape: HTML markup, a terminal escape code and a right-to-left
/// override.
pub(super) const MARKUP: &str =
    "<img src=x onerror=\"document.title='run'\">\u{1b}[31m\u{202e}&lt;";
/// The text that the console's page must display for `MARKUP`, with the control characters escaped.
pub(super) const AS_TEXT: &str =
    r#"<img src=x onerror="document.title='run'">\u{1b}[31m\u{202e}&lt;"#;
/// The smallest integer that a JavaScript number cannot hold.
pub(super) const LARGE: i64 = (1 << 53) + 1;
pub(super) const BINARY_BYTES: usize = 1024 * 1024;
pub(super) const EXPLANATION: &str = "billing is 3 h behind: 2 records are in partitions without a \
    committed offset, 0/s in, 0/s out, 3 of 5 partitions have no consumer";

pub(crate) struct Console {
    pub(super) child: Process,
    pub(super) address: String,
    /// The address that the console has printed.
    pub(super) url: String,
    /// The token that the console has printed or read from its file.
    pub(super) token: String,
}

impl Console {
    pub(crate) fn start(bootstrap: &str) -> Self {
        Self::start_with(bootstrap, &[])
    }

    pub(crate) fn start_with(bootstrap: &str, flags: &[&str]) -> Self {
        let mut command = Command::new(WEIR);
        command
            .args(["ui", "--interval", "200ms", "-b", bootstrap])
            .args((!flags.contains(&"--listen")).then_some("--listen=127.0.0.1:0"))
            .args(flags)
            .stdout(Stdio::piped());
        let mut child = Process::spawn(&mut command).unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let [url, printed] = [(); 2].map(|()| {
            let line = lines.next().expect("the console prints two lines").unwrap();
            line.rsplit(' ').next().unwrap().to_owned()
        });
        let address = url.split('/').nth(2).expect("the console prints its URL").to_owned();
        let file = flags.iter().skip_while(|flag| **flag != "--token-file").nth(1);
        let token = file.map_or(printed, |file| std::fs::read_to_string(file).unwrap());
        Self { child, address, url, token: token.trim_start_matches('\u{feff}').trim().to_owned() }
    }

    /// Sends a request head, and returns the status, the head and the body of the response.
    pub(super) fn exchange(&self, head: &str) -> (u16, String, String) {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
        stream.write_all(format!("{head}\r\n\r\n").as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head[9..12].parse().unwrap(), head.to_owned(), body.to_owned())
    }

    pub(super) fn get(&self, path: &str) -> (u16, String, String) {
        let Self { address, token, .. } = self;
        self.exchange(&format!(
            "GET {path} HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {token}"
        ))
    }

    pub(crate) fn json(&self, path: &str) -> Value {
        serde_json::from_str(&self.get(path).2).unwrap()
    }

    /// Polls `path` until its JSON response satisfies `condition`, and returns that response.
    pub(super) fn until(&self, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
        eventually(path, || {
            let body = self.json(path);
            if condition(&body) { Ok(body) } else { Err(body.to_string()) }
        })
    }
}

/// The timestamp of the first test record: three hours before the first call, in Unix milliseconds.
pub(super) fn first_timestamp() -> i64 {
    static FIRST: std::sync::OnceLock<i64> = std::sync::OnceLock::new();
    *FIRST.get_or_init(|| runtime::clock::unix_ms() - 3 * 3_600_000)
}

/// Produces one test record to the topic `orders`. Its key, value, timestamp and partition are
/// derived from `number`.
pub(super) fn produce_order(client: &mut Client, number: i32) {
    let (key, value) = (format!("key-{number}"), format!(r#"{{"order":{number},"id":{LARGE}}}"#));
    let (timestamp, trace) = (first_timestamp() + i64::from(number), format!("Trace-{number}"));
    let mut builder = BatchBuilder::default();
    builder.begin(timestamp);
    let headers = [("trace", Some(trace.as_bytes()))];
    builder.push(timestamp, Some(key.as_bytes()), Some(value.as_bytes()), &headers);
    produce(client, "orders", number % 3, builder.finish(Compression::None));
}

pub(super) fn produce(client: &mut Client, topic: &str, partition: i32, batch: &[u8]) {
    let frame = client.produce_frame(topic, 1, &[(partition, batch)]);
    client.send(&frame);
    assert_eq!(client.read_produce_response().unwrap()[0].1, 0);
}

fn commit(client: &mut Client, group: &str, topic: &str, offsets: &[i64]) {
    let partitions = (0..).zip(offsets).map(|(partition_index, &committed_offset)| {
        OffsetCommitPartition { partition_index, committed_offset, ..Default::default() }
    });
    let (name, partitions) = (topic.to_owned(), partitions.collect());
    let request = OffsetCommitRequest {
        group_id: group.to_owned(),
        topics: vec![OffsetCommitTopic { name, partitions, ..Default::default() }],
        ..Default::default()
    };
    let response: OffsetCommitResponse = client.call(&request, 7);
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

/// Starts a broker with test data, which keeps its port across restarts. The topic `orders` has 30
/// records in 3 partitions, and the topic `odd` has a record of HTML markup and a large binary
/// record. The group `billing` lags on `orders`, and its only member subscribes to `odd` alone. A
/// second group has HTML markup as its name.
pub(super) fn broker_with_data() -> Broker {
    let listeners = format!("PLAINTEXT://127.0.0.1:{}", free_port());
    let broker = start_broker(&["--listeners", &listeners, "--message.max.bytes", "2097152"]);
    let client = &mut broker.client();
    client.create("orders", 3);
    client.create("odd", 2);
    (0..30).for_each(|number| produce_order(client, number));
    let (markup, mut builder) = (Some(MARKUP.as_bytes()), BatchBuilder::default());
    builder.begin(first_timestamp());
    builder.push(first_timestamp(), markup, markup, &[(MARKUP, markup)]);
    builder.push(first_timestamp(), None, Some(&vec![0xfe; BINARY_BYTES]), &[]);
    produce(client, "odd", 0, builder.finish(Compression::None));
    commit(client, "billing", "orders", &[4, 4, 4]);
    commit(client, MARKUP, "odd", &[LARGE]);
    let join = ConsumerGroupHeartbeatRequest {
        group_id: "billing".to_owned(),
        member_id: "one".to_owned(),
        rebalance_timeout_ms: Some(60_000),
        subscribed_topic_names: Some(vec!["odd".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let joined: ConsumerGroupHeartbeatResponse = client.call(&join, 1);
    assert_eq!(joined.error_code, 0);
    broker
}
