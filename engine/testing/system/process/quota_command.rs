//! `weir quota`, and the other client commands while a broker throttles them.

use crate::common::{BrokerExt, Client, WEIR, start_broker};
use model::ErrorCode;
use serde_json::{Value, json};
use std::io::Write;
use std::net::TcpListener;
use std::process::Stdio;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};
use testkit::{Broker, Command, free_port};
use wire::ApiKey;
use wire::header::{RequestHeader, begin_response, finish_frame};
use wire::messages::{
    CreatableTopicResult, CreatePartitionsResponse, CreatePartitionsTopicResult,
    CreateTopicsResponse, DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse, Message,
};
use wire::primitives::Reader;

#[expect(clippy::disallowed_types, reason = "the threads of this test share its state")]
type Mutex<T> = std::sync::Mutex<T>;

const THROTTLE_MS: i32 = 300;
const HOUR_MS: i32 = 3_600_000;

/// Runs `weir`, checks its exit code, and returns standard output and standard error.
fn weir_with_input(address: &str, arguments: &str, input: &str, code: i32) -> (String, String) {
    let mut command = Command::new(WEIR);
    command.args(arguments.split(' ')).args(["-b", address]);
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let [out, errors] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    assert_eq!(output.status.code(), Some(code), "{arguments}: {out}{errors}");
    (out, errors)
}

fn weir(address: &str, arguments: &str, code: i32) -> String {
    let (out, errors) = weir_with_input(address, arguments, "", code);
    out + &errors
}

fn rows(broker: &Broker, arguments: &str) -> Vec<Value> {
    let arguments = format!("quota {arguments} --format json");
    serde_json::from_str(&weir(&broker.address, &arguments, 0)).unwrap()
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn quotas_are_set_listed_and_deleted() {
    let broker = start_broker(&[]);
    let quota = |arguments: &str, code| weir(&broker.address, &format!("quota {arguments}"), code);
    quota("set --user alice producer_byte_rate=10MiB request_percentage=12.5", 0);
    quota("alter --user alice --default-client-id consumer_byte_rate=2000", 0);
    quota("set --client-id <default>\n\u{1b} consumer_byte_rate=1", 0);
    quota("set --ip 0:0:0:0:0:0:0:1 connection_creation_rate=5000", 0);
    quota("set --ip ::1 connection_creation_rate=6000", 0);
    assert!(quota("set --default-user producer_byte_rate=1 --dry-run", 0).contains("(dry run)"));
    assert!(quota("set --user User:a producer_byte_rate=1 --dry-run", 0).contains("--user a?"));

    let table = quota("list", 0);
    let lines = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    let lines: Vec<String> = lines.collect();
    assert_eq!(lines[1], "user=alice,client-id=<default> consumer_byte_rate 2000 2.0 kB/s");
    assert_eq!(lines[2], "user=alice producer_byte_rate 10485760 10.5 MB/s");
    assert_eq!(lines[4], r#"client-id="<default>\n\u{1b}" consumer_byte_rate 1 1 B/s"#);
    assert!(lines[5].ends_with("6000 connections/s") && lines.len() == 6, "{table}");
    let expected = json!({
        "entity": "user=alice,client-id=<default>", "quota": "consumer_byte_rate", "value": 2000,
        "user": "alice", "client_id": null, "ip": null,
        "default_user": false, "default_client_id": true, "default_ip": false,
    });
    assert_eq!(rows(&broker, "describe --default-client-id"), [expected]);

    let partly_missing = "delete --user alice producer_byte_rate consumer_byte_rate";
    assert!(quota(partly_missing, 1).contains("no consumer_byte_rate is set"));
    assert!(quota("delete --user alcie", 1).contains("did you mean user=alice?"));
    quota("delete --user alice --dry-run", 0);
    assert_eq!(rows(&broker, "list --user alice").len(), 3);
    quota(&format!("{partly_missing} --if-exists"), 0);
    assert_eq!(quota("delete --user alice", 0), "user=alice: request_percentage deleted\n");
    assert!(quota("delete --user alice", 1).contains("no quota is set"));
    quota("delete --ip ::1", 0);
    assert_eq!(rows(&broker, "list").len(), 2);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn the_effective_quota_follows_the_precedence_of_kafka() {
    let broker = start_broker(&[]);
    let quota = |arguments: String| weir(&broker.address, &format!("quota {arguments}"), 0);
    let (user, client) = ("all client ids of this user", "this client id, of all users");
    let both = "this user with this client id";
    let levels = [
        ("--user u --client-id c", both),
        ("--user u --default-client-id", both),
        ("--user u", user),
        ("--default-user --client-id c", both),
        ("--default-user --default-client-id", both),
        ("--default-user", user),
        ("--client-id c", client),
        ("--default-client-id", client),
    ];
    for (rank, (entity, _)) in levels.iter().enumerate() {
        quota(format!("set {entity} producer_byte_rate={}", 100 + rank));
    }
    quota("set --user other producer_byte_rate=1".to_owned());
    quota("set --user u --client-id other producer_byte_rate=1".to_owned());
    quota("set --client-id c consumer_byte_rate=7".to_owned());
    for (rank, (entity, shared_by)) in levels.iter().enumerate() {
        let found = rows(&broker, "effective --user u --client-id c");
        assert_eq!(found[0]["value"], 100 + rank, "{entity}");
        assert_eq!(found[0]["shared_by"], *shared_by, "{entity}");
        assert_eq!(found[0]["overrides"].as_array().unwrap().len(), levels.len() - rank - 1);
        assert_eq!(found[1]["from"]["entity"], "client-id=c");
        quota(format!("delete {entity} producer_byte_rate"));
    }
    assert_eq!(rows(&broker, "effective --user u --client-id c")[0]["value"], Value::Null);

    quota("set --default-ip connection_creation_rate=9000".to_owned());
    quota("set --ip 192.0.2.7 connection_creation_rate=5".to_owned());
    assert_eq!(rows(&broker, "effective --ip 192.0.2.7")[0]["value"], 5);
    let table = quota("effective --user u --client-id c --ip 192.0.2.8".to_owned());
    assert!(table.contains("unlimited") && table.contains("9000 connections/s  ip=<default>"));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn invalid_quotas_are_rejected_before_any_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    for (arguments, expected) in [
        ("set --user a producer_byte_rate=-1", "producer_byte_rate must be a positive"),
        ("set --user a consumer_byte_rate=0", "consumer_byte_rate must be a positive"),
        ("set --user a request_percentage=half", "request_percentage must be a positive"),
        ("set --user a produce.byte.rate=1", "did you mean producer_byte_rate?"),
        ("delete --user a speed", "use one of producer_byte_rate, consumer_byte_rate"),
        ("set --user a producer_byte_rate", "expected KEY=VALUE"),
        ("set --user a request_percentage=1 request_percentage=2", "is given twice"),
        ("set --user a connection_creation_rate=1", "applies only to IP addresses"),
        ("set --default-ip producer_byte_rate=1", "applies only to users and client ids"),
        ("set --ip 192.0.2.0/24 connection_creation_rate=1", "expected one IP address"),
        ("set --user= producer_byte_rate=1", "must not be empty"),
        ("list --user a --default-ip", "cannot be used with"),
        ("list --ip 192.0.2.7 --default-ip", "cannot be used with"),
        ("delete", "select an entity"),
        ("effective --user a", "--client-id"),
    ] {
        let errors = weir(&address, &format!("quota {arguments}"), 2);
        assert!(errors.contains(expected), "{arguments}: {errors}");
    }
    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err());
}

/// A request that a proxy has received.
struct Intercepted<'a> {
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    payload: &'a [u8],
    body: Reader<'a>,
    broker: &'a mut Client,
}

impl Intercepted<'_> {
    /// Forwards the request to the broker, and returns the broker's response without its length
    /// prefix.
    fn forward(&mut self) -> Vec<u8> {
        self.broker.send(&[&(self.payload.len() as u32).to_be_bytes(), self.payload].concat());
        self.broker.receive().unwrap_or_default()
    }

    /// Builds a response in the proxy, without contacting the broker. The result has no length
    /// prefix.
    fn respond(&self, body: impl FnOnce(&mut Vec<u8>, i16)) -> Vec<u8> {
        let mut out = Vec::new();
        begin_response(&mut out, self.key, self.version, self.correlation_id);
        body(&mut out, self.version);
        out.split_off(4)
    }
}

/// A proxy hook that returns a response and its throttle time in milliseconds, or `None` to forward
/// the request to the broker. Its `usize` argument is the number of earlier requests of the same
/// API.
type Throttler = fn(&mut Intercepted<'_>, usize) -> Option<(Vec<u8>, i32)>;

/// A broker that advertises a proxy, so that a test chooses exactly which responses are throttled.
struct Proxied {
    broker: Broker,
    address: String,
    /// The API of each request that arrived on a connection before its throttle time had passed.
    early: Receiver<ApiKey>,
}

fn proxied(throttler: Throttler) -> Proxied {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let own = format!("PLAINTEXT://127.0.0.1:{}", free_port());
    let advertised = format!("PLAINTEXT://{address}");
    let broker = start_broker(&["--listeners", &own, "--advertised.listeners", &advertised]);
    let upstream = own.replace("PLAINTEXT://", "");
    let (report_early, early) = mpsc::channel();
    let seen = std::sync::Arc::new(Mutex::new(Vec::new()));
    let serve = move |mut client: Client| {
        let (mut broker, mut muted_until) = (Client::connect(&upstream), Instant::now());
        while let Some(payload) = client.receive() {
            let (key, header, body) = RequestHeader::read(&payload).unwrap();
            if Instant::now() < muted_until {
                report_early.send(key).unwrap();
            }
            let number = seen.lock().unwrap().iter().filter(|earlier| **earlier == key).count();
            seen.lock().unwrap().push(key);
            let (version, correlation_id) = (header.version, header.correlation_id);
            let (payload, broker) = (&payload[..], &mut broker);
            let mut request = Intercepted { key, version, correlation_id, payload, body, broker };
            let throttled = throttler(&mut request, number);
            let (response, ms) = throttled.unwrap_or_else(|| (request.forward(), 0));
            muted_until = Instant::now() + Duration::from_millis(ms as u64);
            let mut frame = [&[0; 4], &response[..]].concat();
            finish_frame(&mut frame, 0, 0);
            let _ = client.stream.write_all(&frame);
        }
    };
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let serve = serve.clone();
            std::thread::spawn(move || serve(Client { stream, correlation_id: 0 }));
        }
    });
    Proxied { broker, address, early }
}

/// Responds to CreateTopics, CreatePartitions and DeleteTopics with THROTTLING_QUOTA_EXCEEDED for
/// topic `a`. In a DeleteTopics response it reports the other topics as deleted, without deleting
/// them.
fn over_quota(request: &mut Intercepted<'_>, throttle_time_ms: i32) -> Option<(Vec<u8>, i32)> {
    let (name, error_code) = ("a".to_owned(), ErrorCode::ThrottlingQuotaExceeded.code());
    let response = match request.key {
        ApiKey::CreateTopics => request.respond(|out, version| {
            let topics = vec![CreatableTopicResult { name, error_code, ..Default::default() }];
            CreateTopicsResponse { throttle_time_ms, topics }.encode(out, version);
        }),
        ApiKey::CreatePartitions => request.respond(|out, version| {
            let result = CreatePartitionsTopicResult { name, error_code, ..Default::default() };
            let results = vec![result];
            CreatePartitionsResponse { throttle_time_ms, results }.encode(out, version);
        }),
        ApiKey::DeleteTopics => {
            let deletion = DeleteTopicsRequest::decode(&mut request.body, request.version).unwrap();
            let responses = deletion.topics.into_iter().map(|topic| DeletableTopicResult {
                error_code: if topic.name.as_ref() == Some(&name) { error_code } else { 0 },
                name: topic.name,
                ..Default::default()
            });
            let response =
                DeleteTopicsResponse { throttle_time_ms, responses: responses.collect() };
            request.respond(|out, version| response.encode(out, version))
        }
        _ => return None,
    };
    Some((response, throttle_time_ms))
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn topic_commands_wait_and_retry_only_the_throttled_topics() {
    let proxy =
        proxied(|request, number| (number < 2).then(|| over_quota(request, THROTTLE_MS))?);
    proxy.broker.client().create("b", 1);
    for (arguments, expected) in [
        ("create a", "a: created\n"),
        ("alter a --partitions 3", "a: 3 partitions\n"),
        ("delete a b", "b: deleted\na: deleted\n"),
    ] {
        let started = Instant::now();
        let (out, errors) = weir_with_input(&proxy.address, &format!("topic {arguments}"), "", 0);
        assert_eq!((&*out, errors.matches("retrying in").count()), (expected, 2));
        assert!(started.elapsed() >= Duration::from_millis(2 * THROTTLE_MS as u64));
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_throttle_time_beyond_the_timeout_fails_with_advice() {
    let proxy = proxied(|request, _| over_quota(request, HOUR_MS));
    for arguments in ["create a", "alter a --partitions 3", "delete a"] {
        let errors = weir(&proxy.address, &format!("topic {arguments}"), 1);
        assert!(errors.starts_with("weir: a: THROTTLING_QUOTA_EXCEEDED"), "{errors}");
        assert!(errors.contains("try again in 1h0m, or raise --timeout"), "{errors}");
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn topic_create_exits_without_waiting_for_the_throttle_time_of_a_successful_response() {
    let proxy = proxied(|request, _| {
        let mut response = (request.key == ApiKey::CreateTopics).then(|| request.forward())?;
        // The throttle time follows the correlation id and the empty tagged fields.
        response[5..9].copy_from_slice(&HOUR_MS.to_be_bytes());
        Some((response, HOUR_MS))
    });
    assert_eq!(weir(&proxy.address, "topic create a", 0), "a: created\n");
    assert_eq!(proxy.early.try_recv().ok(), None);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn produce_and_consume_wait_for_the_throttle_time_and_lose_nothing() {
    let proxy = proxied(|request, number| match request.key {
        ApiKey::Produce => {
            let mut response = request.forward();
            // Only the empty tagged fields follow the throttle time.
            let at = response.len() - 5;
            response[at..at + 4].copy_from_slice(&THROTTLE_MS.to_be_bytes());
            Some((response, THROTTLE_MS))
        }
        ApiKey::Fetch if number % 2 == 0 => {
            // No error, no fetch session, no topics and no tagged fields.
            let body = [&THROTTLE_MS.to_be_bytes()[..], &[0, 0, 0, 0, 0, 0, 1, 0]].concat();
            Some((request.respond(|out, _| out.extend(body)), THROTTLE_MS))
        }
        _ => None,
    });
    proxy.broker.client().create("a", 1);
    let input: String =
        (0..25).map(|line| format!("{}\n", format!("{line:04}").repeat(25_000))).collect();
    let (_, errors) = weir_with_input(&proxy.address, "produce a", &input, 0);
    assert_eq!(errors.matches("is throttling this client").count(), 1, "{errors}");
    let (out, errors) = weir_with_input(&proxy.address, "consume a", "", 0);
    assert_eq!(errors.matches("is throttling this client").count(), 1, "{errors}");
    assert!(out == input, "the records differ");
    assert_eq!(proxy.early.try_recv().ok(), None);
}
