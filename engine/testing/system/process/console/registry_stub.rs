//! A stub of a schema registry, and topics with records in its wire format.

use super::fixture::produce;
use crate::common::{BrokerExt, start_broker};
use crate::produce_consume::Running;
use model::Compression;
use model::record_batch::BatchBuilder;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};
use testkit::Broker;

/// Returns the registry's URL, and the paths that it is asked for.
pub(super) fn registry(schema_at: fn(&str) -> Option<Value>) -> (String, Receiver<String>) {
    let (listener, (requested, paths)) = (TcpListener::bind("127.0.0.1:0").unwrap(), channel());
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let path = head[0].split(' ').nth(1).unwrap();
            let _ = requested.send(path.to_owned());
            let (status, body) = schema_at(path).map_or((404, json!({})), |body| (200, body));
            let _ = write!(stream, "HTTP/1.1 {status} -\r\nConnection: close\r\n\r\n{body}");
        }
    });
    (url, paths)
}

pub(super) fn framed(id: u8, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, 0, 0, id], payload].concat()
}

/// Starts a broker whose topic `t` has one batch of these values, each with the same key.
pub(super) fn broker_with_values(key: Option<&[u8]>, values: &[Vec<u8>]) -> Broker {
    let broker = start_broker(&[]);
    let client = &mut broker.client();
    client.create("t", 1);
    let (mut builder, now) = (BatchBuilder::default(), runtime::clock::unix_ms());
    builder.begin(now);
    for value in values {
        builder.push(now, key, Some(value), &[]);
    }
    produce(client, "t", 0, builder.finish(Compression::Gzip));
    broker
}

/// The records of topic `t`, as `weir consume --format json` prints them.
pub(super) fn consume_rows(broker: &Broker, url: &str) -> Vec<Value> {
    let consume = format!("consume t --schema-registry {url} --format json");
    let output = Running::start(&broker.address, &consume).finish(b"");
    let lines = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.success(), !lines.contains("_error\":"), "{lines}");
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}
