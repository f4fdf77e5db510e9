//! Tests of requests and client behavior that could exhaust a broker's memory or block its threads.
//! Each test checks that a well-behaved client is still served. Memory is checked against fixed
//! limits, and CPU time relative to a smaller request.

use crate::common::{
    BrokerExt, Client, batch, retry_up_to_three_times, small_broker, start_broker,
};
use model::{BatchBuilder, Compression, TopicId};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::process::Stdio;
use std::time::{Duration, Instant};
use testkit::{Broker, Process};
use wire::ApiKey;
use wire::messages::{
    ApiVersionsRequest, ApiVersionsResponse, CreatableTopic, CreatableTopicConfig,
    CreateTopicsRequest, CreateTopicsResponse, DescribeConfigsRequest, DescribeConfigsResource,
    DescribeConfigsResponse, DescribeGroupsRequest, HeartbeatRequest,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, IncrementalConfigsResource,
    JoinGroupProtocol, JoinGroupRequest, JoinGroupResponse, ListOffsetsPartition,
    ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic, Message, MetadataRequest,
    MetadataRequestTopic, MetadataResponse, OffsetCommitPartition, OffsetCommitRequest,
    OffsetCommitResponse, OffsetCommitTopic,
};

const MB: u64 = 1 << 20;

fn resident(broker: &Broker) -> u64 {
    runtime::process::usage(broker.pid()).unwrap().resident_peak_bytes
}

/// Returns the CPU seconds that the broker uses while `attack` runs.
fn cpu_seconds_during(broker: &Broker, attack: impl FnOnce()) -> f64 {
    let cpu = || {
        let usage = runtime::process::usage(broker.pid()).unwrap();
        usage.user_s + usage.system_s
    };
    let before = cpu();
    attack();
    cpu() - before
}

/// Asserts that the broker responds to an ApiVersions request on a new connection.
fn assert_responsive(broker: &Broker) {
    let mut client = broker.client();
    let response: ApiVersionsResponse = client.call(&ApiVersionsRequest::default(), 3);
    assert_eq!(response.error_code, 0);
}

fn named(name: &str, count: usize) -> MetadataRequest {
    let topic = || MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() };
    MetadataRequest { topics: Some((0..count).map(|_| topic()).collect()), ..Default::default() }
}

/// Sends `frame` and asserts that the broker closes the connection without a response.
fn assert_closed_after(mut client: Client, frame: &[u8]) {
    // The broker may close the connection before the whole frame is written.
    let _ = client.stream.write_all(frame);
    let mut byte = [0];
    let ended = client.stream.read(&mut byte);
    assert!(!matches!(ended, Ok(1..)), "the broker sends no response");
    let timed_out = |error: &std::io::Error| error.kind() == std::io::ErrorKind::WouldBlock;
    assert!(!ended.as_ref().is_err_and(timed_out), "the broker closes the connection");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn repeated_resource_in_request_is_described_once() {
    let broker = start_broker(&["--weir.shards", "1"]);
    let mut client = broker.client();
    client.create("many", 5_000);
    let once: MetadataResponse = client.call(&named("many", 1), 8);
    let before = resident(&broker);
    let response: MetadataResponse = client.call(&named("many", 9_000), 8);
    assert_eq!(response.topics, once.topics);
    let resource = || DescribeConfigsResource {
        resource_type: 2,
        resource_name: "many".to_owned(),
        ..Default::default()
    };
    let configs = DescribeConfigsRequest {
        resources: (0..10_000).map(|_| resource()).collect(),
        include_documentation: true,
        ..Default::default()
    };
    let response: DescribeConfigsResponse = client.call(&configs, 3);
    assert_eq!(response.results.len(), 1);
    // DescribeGroups also removes duplicates.
    let groups =
        DescribeGroupsRequest { groups: vec!["g".to_owned(); 20_000], ..Default::default() };
    let response: wire::messages::DescribeGroupsResponse = client.call(&groups, 5);
    assert_eq!(response.groups.len(), 1);
    let grown = resident(&broker) - before;
    assert!(grown < 60 * MB, "{} MB", grown / MB);
    assert_responsive(&broker);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn large_non_produce_frame_is_rejected_before_it_is_received() {
    let broker = start_broker(&[]);
    let before = resident(&broker);
    for key in [ApiKey::Metadata, ApiKey::Fetch, ApiKey::JoinGroup, ApiKey::CreateTopics] {
        let mut frame = (50u32 << 20).to_be_bytes().to_vec();
        frame.extend_from_slice(&(key as i16).to_be_bytes());
        frame.resize(1 << 20, 0);
        assert_closed_after(broker.client(), &frame);
    }
    // Decoded, these one-byte elements would take many times their size on the wire.
    let mut client = broker.client();
    let names =
        DescribeGroupsRequest { groups: vec![String::new(); 3 << 20], ..Default::default() };
    let frame = client.frame(ApiKey::DescribeGroups, 5, |out| names.encode(out, 5));
    assert_closed_after(client, &frame);
    let grown = resident(&broker) - before;
    assert!(grown < 60 * MB, "{} MB", grown / MB);
    assert_responsive(&broker);
}

#[test]
#[ignore = "compares times: cargo xtask check --long --parts timing"]
fn cpu_time_is_not_quadratic_in_request_size() {
    let broker = start_broker(&["--weir.shards", "1"]);
    let mut client = broker.client();
    client.create("t", 1);
    let mut create = |count: usize| {
        // The names are invalid, so that no topic is created.
        let topic = |n| CreatableTopic {
            name: format!("no/such/{n}"),
            num_partitions: Some(1),
            ..Default::default()
        };
        let topics = (0..count).map(topic).collect();
        let request = CreateTopicsRequest { topics, ..Default::default() };
        cpu_seconds_during(&broker, || {
            let response: CreateTopicsResponse = client.call(&request, 5);
            assert!(response.topics.len() == count && response.topics[0].error_code == 17);
        })
    };
    let (few, many) = (create(10_000).max(0.05), create(40_000));
    assert!(many < 12.0 * few, "{few} s for 10,000 topics, {many} s for 40,000");
    let mut client = broker.client();
    let mut change = |count: usize| {
        let resource = || IncrementalConfigsResource {
            resource_type: 2,
            resource_name: "t".to_owned(),
            ..Default::default()
        };
        let request = IncrementalAlterConfigsRequest {
            resources: (0..count).map(|_| resource()).collect(),
            ..Default::default()
        };
        cpu_seconds_during(&broker, || {
            let response: IncrementalAlterConfigsResponse = client.call(&request, 1);
            assert_eq!(response.responses.len(), 1);
            assert_eq!(response.responses[0].error_code, 42, "duplicates are rejected");
        })
    };
    let (few, many) = (change(2_000).max(0.02), change(16_000));
    assert!(many < 25.0 * few, "{few} s for 2,000 resources, {many} s for 16,000");
    assert_responsive(&broker);
}

/// Builds a Fetch request with `partitions` entries and a `min_bytes` that can never be reached.
fn long_fetch(client: &mut Client, partitions: usize, max_wait_ms: i32) -> Vec<u8> {
    let limits = wire::fetch::FetchLimits {
        max_wait_ms,
        min_bytes: i32::MAX,
        max_bytes: 1 << 20,
        partition_max_bytes: 1 << 20,
        read_committed: false,
    };
    let send = |_| wire::fetch::FetchPosition { partition: 0, offset: 0 };
    let requests: Vec<_> = (0..partitions).map(send).collect();
    client.frame(ApiKey::Fetch, 4, |out| {
        wire::fetch::put_request(out, 4, limits, "t", TopicId::ZERO, &requests);
    })
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn parked_fetches_do_not_block_other_clients() {
    let broker = start_broker(&["--weir.shards", "2", "--queued.max.request.bytes", "16777216"]);
    broker.client().create("t", 1);
    // 160 requests of 960 KB are about ten times `queued.max.request.bytes`, and each waits for
    // five minutes.
    let mut waiting = Vec::new();
    for _ in 0..160 {
        let mut client = broker.client();
        client.stream.set_write_timeout(Some(Duration::from_secs(20))).unwrap();
        let frame = long_fetch(&mut client, 60_000, 300_000);
        assert!((900_000..4 << 20).contains(&frame.len()), "{}", frame.len());
        let _ = client.stream.write_all(&frame);
        waiting.push(client);
        if waiting.len() % 20 == 0 {
            assert_responsive(&broker);
        }
    }
    let mut client = broker.client();
    let bytes = batch(10, 50_000);
    assert_eq!(client.produce("t", -1, &bytes).map(|(error, _)| error), Some(0));
    assert_responsive(&broker);
}

#[test]
#[ignore = "compares times: cargo xtask check --long --parts timing"]
fn slow_senders_do_not_starve_others_of_request_memory() {
    let broker = start_broker(&["--weir.shards", "1", "--queued.max.request.bytes", "16777216"]);
    broker.client().create("t", 1);
    let drips = |_| {
        let mut client = broker.client();
        let mut frame = (15u32 << 20).to_be_bytes().to_vec();
        frame.extend_from_slice(&[0, 0, 0, 9]);
        client.send(&frame);
        client
    };
    let mut dripping: Vec<Client> = (0..8).map(drips).collect();
    let stop = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let stopped = std::sync::Arc::clone(&stop);
    let dripper = runtime::thread::spawn("drip", None, move || {
        while !stopped.load(std::sync::atomic::Ordering::Relaxed) {
            for client in &mut dripping {
                let _ = client.stream.write_all(&[0; 100]);
            }
            std::thread::sleep(Duration::from_millis(500));
        }
    })
    .unwrap();
    let mut client = broker.client();
    client.stream.set_write_timeout(Some(Duration::from_secs(120))).unwrap();
    // This request is larger than a receive chunk, so it needs the request memory that the slow
    // senders hold.
    let batches: Vec<Vec<u8>> = (0..3).map(|_| batch(20, 50_000)).collect();
    let batches: Vec<(i32, &[u8])> =
        batches.iter().enumerate().map(|(n, bytes)| (n as i32, &bytes[..])).collect();
    let frame = client.produce_frame("t", 1, &batches);
    client.send(&frame);
    let results = client.read_produce_response().expect("the broker responds");
    assert_eq!((results[0].0, results[0].1), (0, 0));
    stop.store(true, std::sync::atomic::Ordering::Relaxed);
    dripper.join().unwrap();
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn unread_stderr_pipe_does_not_block_broker() {
    let broker = small_broker(&[]);
    let (mut child, address) =
        Process::listening(broker.command().unwrap().stderr(Stdio::piped())).unwrap();
    // If each of these connections were logged, the lines would far exceed the capacity of a pipe.
    for _ in 0..3_000 {
        let mut client = Client::connect(&address);
        let _ = client.stream.write_all(b"GET / HTTP/1.1\r\n\r\n");
        let _ = client.stream.read(&mut [0]);
    }
    let mut client = Client::connect(&address);
    client.create("t", 1);
    // Rejected batches must not flood the log either.
    let mut corrupt = batch(1, 100);
    *corrupt.last_mut().unwrap() ^= 1;
    for _ in 0..3_000 {
        assert_eq!(client.produce("t", 1, &corrupt).map(|(error, _)| error), Some(2));
    }
    assert_eq!(client.produce("t", 1, &batch(1, 100)), Some((0, 0)));
    child.signal("TERM").unwrap();
    let ended = child.exit_status().unwrap();
    assert!(ended.success(), "{ended}");
    let mut message = String::new();
    child.stderr.take().unwrap().read_to_string(&mut message).unwrap();
    assert!(message.contains("HTTP"), "{message}");
    assert!(message.lines().count() < 200, "{} lines", message.lines().count());
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn idle_connections_and_those_over_per_ip_limit_are_closed() {
    let broker = start_broker(&[
        "--weir.shards",
        "1",
        "--connections.max.idle.ms",
        "2000",
        "--max.connections.per.ip",
        "5",
    ]);
    let mut waits = broker.client();
    waits.create("t", 1);
    // This fetch waits longer than the idle timeout, but a connection with a pending request is not
    // idle.
    let frame = long_fetch(&mut waits, 1, 8_000);
    waits.send(&frame);
    let mut silent: Vec<Client> = (0..3).map(|_| broker.client()).collect();
    // A connection that stalls in the middle of a frame counts as idle.
    silent[0].send(&[0, 0, 0, 50, 0]);
    let before_last = broker.client();
    let mut over = broker.client();
    assert!(over.receive().is_none(), "the sixth connection is closed");
    for mut client in silent {
        assert_eq!(client.stream.read(&mut [0]).unwrap(), 0, "closed");
    }
    drop(before_last);
    assert!(waits.receive().is_some(), "the waiting fetch gets its response");
    assert_responsive(&broker);
}

fn bomb() -> Vec<u8> {
    // One record of 16 MiB of zeros compresses to a few hundred bytes.
    let mut builder = BatchBuilder::default();
    builder.begin(1_000);
    builder.push(1_000, Some(b"k"), Some(&vec![0; 16 << 20]), &[]);
    builder.finish(Compression::Zstd).to_vec()
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn decompressed_size_is_limited_per_produce_request() {
    let broker = start_broker(&["--weir.shards", "1"]);
    let mut client = broker.client();
    let config = |name: &str, value: &str| CreatableTopicConfig {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    let topic = CreatableTopic {
        name: "t".to_owned(),
        num_partitions: Some(100),
        configs: vec![
            config("cleanup.policy", "compact"),
            config("message.timestamp.before.max.ms", "9223372036854775807"),
        ],
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let response: CreateTopicsResponse = client.call(&request, 5);
    assert_eq!(response.topics[0].error_code, 0, "{response:?}");
    let bomb = bomb();
    assert!(bomb.len() < 10_000, "{}", bomb.len());
    let batches: Vec<(i32, &[u8])> = (0..100).map(|partition| (partition, &bomb[..])).collect();
    let before = resident(&broker);
    let frame = client.produce_frame("t", 1, &batches);
    client.send(&frame);
    let results = client.read_produce_response().unwrap();
    let mut codes: BTreeMap<i16, usize> = BTreeMap::new();
    results.iter().for_each(|(_, error, _)| *codes.entry(*error).or_default() += 1);
    // A request may expand by 64 MiB beyond the ordinary, which is slightly more than four of these
    // batches.
    assert_eq!(codes, BTreeMap::from([(0, 4), (10, 96)]));
    let grown = resident(&broker) - before;
    assert!(grown < 200 * MB, "{} MB", grown / MB);
    assert_responsive(&broker);
}

/// A group's total member metadata is limited, because it is stored in one record and sent to the
/// group leader in one response.
#[test]
#[ignore = "uses real time: cargo xtask check"]
fn join_group_fails_when_member_metadata_exceeds_group_limit() {
    let broker = start_broker(&["--weir.shards", "1", "--group.initial.rebalance.delay.ms", "0"]);
    let join = |member: &str, bytes: usize| JoinGroupRequest {
        group_id: "g".to_owned(),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 60_000,
        member_id: member.to_owned(),
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupProtocol { name: "range".to_owned(), metadata: vec![7; bytes] }],
        ..Default::default()
    };
    let mut members = Vec::new();
    let mut refused = 0;
    for _ in 0..12 {
        let mut client = broker.client();
        let frame = client.frame(ApiKey::JoinGroup, 2, |out| join("", 3 << 20).encode(out, 2));
        client.stream.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
        client.send(&frame);
        // An accepted member gets no response yet, because it waits for the rebalance.
        if let Some(payload) = client.receive() {
            let mut body = crate::common::body(&payload, ApiKey::JoinGroup, 2);
            let response = JoinGroupResponse::decode(&mut body, 2).unwrap();
            refused += usize::from(response.error_code == 81);
        }
        members.push(client);
    }
    assert!(refused >= 6, "GROUP_MAX_SIZE_REACHED: {refused}");
    assert_responsive(&broker);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn long_topic_or_group_name_in_a_request_is_not_copied_in_memory_for_each_partition() {
    let broker = start_broker(&["--weir.shards", "1"]);
    let mut client = broker.client();
    client.create("t", 1);
    let before = resident(&broker);
    let long = "n".repeat(32_000);
    let partition = |partition_index| ListOffsetsPartition {
        partition_index,
        timestamp: -1,
        ..Default::default()
    };
    // The request also has duplicate partitions, followed by topics without partitions.
    let of = |name: &str, indexes: Vec<i32>| ListOffsetsTopic {
        name: name.to_owned(),
        partitions: indexes.into_iter().map(partition).collect(),
    };
    let twice = (0..50_000).chain(0..50_000).collect();
    let mut topics = vec![of(&long, (0..100_000).collect()), of("a", twice)];
    topics.extend((0..10_000).map(|_| of("b", Vec::new())));
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let response: ListOffsetsResponse = client.call(&request, 1);
    // As in Kafka, topics without partitions are omitted from the response.
    assert_eq!(response.topics.len(), 2);
    let limits = wire::fetch::FetchLimits {
        max_wait_ms: 0,
        min_bytes: 0,
        max_bytes: 1 << 20,
        partition_max_bytes: 1 << 20,
        read_committed: false,
    };
    let requests: Vec<_> =
        (0..50_000).map(|partition| wire::fetch::FetchPosition { partition, offset: 0 }).collect();
    let frame = client.frame(ApiKey::Fetch, 7, |out| {
        wire::fetch::put_request(out, 7, limits, &long, TopicId::ZERO, &requests);
    });
    client.send(&frame);
    assert!(client.receive().is_some());
    let partition = |_| OffsetCommitPartition { partition_index: 0, ..Default::default() };
    let commit = OffsetCommitRequest {
        group_id: long.clone(),
        generation_id: -1,
        topics: vec![OffsetCommitTopic {
            name: "t".to_owned(),
            partitions: (0..50_000).map(partition).collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let response: OffsetCommitResponse = client.call(&commit, 2);
    assert_eq!(response.topics[0].partitions[0].error_code, 28, "INVALID_COMMIT_OFFSET_SIZE");
    let grown = resident(&broker) - before;
    assert!(grown < 150 * MB, "{} MB", grown / MB);
    assert_responsive(&broker);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn produces_behind_parked_fetch_do_not_exhaust_request_memory() {
    let broker = start_broker(&["--weir.shards", "1", "--queued.max.request.bytes", "16777216"]);
    broker.client().create("t", 1);
    let bytes = batch(10, 90_000);
    let mut waiting = Vec::new();
    for _ in 0..3 {
        let mut client = broker.client();
        let fetch = long_fetch(&mut client, 1, 300_000);
        client.send(&fetch);
        // Write until the socket buffers are full.
        client.stream.set_write_timeout(Some(Duration::from_millis(300))).unwrap();
        for _ in 0..16 {
            let frame = client.produce_frame("t", -1, &[(0, &bytes)]);
            if client.stream.write_all(&frame).is_err() {
                break;
            }
        }
        waiting.push(client);
    }
    let mut client = broker.client();
    client.stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    for _ in 0..5 {
        assert_eq!(client.produce("t", -1, &bytes).map(|(error, _)| error), Some(0));
    }
    assert_responsive(&broker);
}

/// Runs `work` while another client sends ApiVersions requests. Returns an error if that client's
/// highest latency is a third of the duration of `work` or more.
fn check_responsive_during(what: &str, broker: &Broker, work: impl FnOnce()) -> Result<(), String> {
    let stop = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let stopped = std::sync::Arc::clone(&stop);
    let mut innocent = broker.client();
    let watcher = runtime::thread::spawn("innocent", None, move || {
        let mut longest = Duration::ZERO;
        while !stopped.load(std::sync::atomic::Ordering::Relaxed) {
            let began = Instant::now();
            let _: ApiVersionsResponse = innocent.call(&ApiVersionsRequest::default(), 3);
            longest = longest.max(began.elapsed());
            std::thread::sleep(Duration::from_millis(2));
        }
        longest
    })
    .unwrap();
    let began = Instant::now();
    work();
    let took = began.elapsed();
    stop.store(true, std::sync::atomic::Ordering::Relaxed);
    let longest = watcher.join().unwrap();
    let message = format!("{what}: {took:?}, the longest wait beside it {longest:?}");
    println!("{message}");
    if longest < took / 3 { Ok(()) } else { Err(message) }
}

#[test]
#[ignore = "compares times: cargo xtask check --long --parts timing"]
fn broker_stays_responsive_while_creating_and_deleting_many_partitions() {
    let broker = start_broker(&["--weir.shards", "1"]);
    let mut client = broker.client();
    retry_up_to_three_times(|_| {
        let created = ["a", "b"]
            .map(|name| check_responsive_during("made", &broker, || client.create(name, 10_000)));
        let topic_names = vec!["a".to_owned(), "b".to_owned()];
        let request = wire::messages::DeleteTopicsRequest { topic_names, ..Default::default() };
        let deleted = check_responsive_during("deleted", &broker, || {
            let response: wire::messages::DeleteTopicsResponse = client.call(&request, 4);
            assert!(response.responses.iter().all(|result| result.error_code == 0));
        });
        created.into_iter().chain([deleted]).collect()
    });
}

/// Sends `requests` Metadata requests for all topics on a new connection, and reads no response.
fn send_without_reading(broker: &Broker, requests: usize) -> Client {
    let mut client = broker.client();
    let all = MetadataRequest { topics: None, ..Default::default() };
    for _ in 0..requests {
        let frame = client.frame(ApiKey::Metadata, 8, |out| all.encode(out, 8));
        client.send(&frame);
    }
    client
}

#[test]
#[ignore = "compares times: cargo xtask check --long --parts timing"]
fn clients_that_do_not_read_do_not_block_responses_to_others() {
    let args = ["--weir.shards", "1", "--weir.queued.max.answer.bytes", "8388608"];
    let broker = start_broker(&args);
    let mut client = broker.client();
    client.stream.set_read_timeout(Some(Duration::from_secs(40))).unwrap();
    for topic in ["a", "b", "c", "d"] {
        client.create(topic, 5_000);
    }
    let before = resident(&broker);
    let silent: Vec<Client> = (0..16).map(|_| send_without_reading(&broker, 30)).collect();
    std::thread::sleep(Duration::from_secs(1));
    // This client is served, possibly only after some of the stalled connections are closed. A
    // single stalled client must not take all the memory that this frees, because closing them one
    // at a time would take minutes.
    let all = MetadataRequest { topics: None, ..Default::default() };
    for _ in 0..3 {
        let response: MetadataResponse = client.call(&all, 8);
        assert_eq!(response.topics.len(), 4);
    }
    let grown = resident(&broker) - before;
    println!("{} clients that do not read: {} MB", silent.len(), grown / MB);
    assert!(grown < 60 * MB, "{} MB", grown / MB);
    assert_responsive(&broker);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn produces_behind_unread_responses_do_not_exhaust_request_memory() {
    let broker = start_broker(&["--weir.shards", "1", "--queued.max.request.bytes", "8388608"]);
    let mut client = broker.client();
    client.stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    client.create("t", 1);
    client.create("large", 10_000);
    let bytes = batch(10, 90_000);
    let all = MetadataRequest { topics: None, ..Default::default() };
    let mut silent = Vec::new();
    for _ in 0..12 {
        let mut client = broker.client();
        // Write until the socket buffers are full, so that a Produce request is queued behind a
        // partly sent response.
        client.stream.set_write_timeout(Some(Duration::from_millis(300))).unwrap();
        for _ in 0..40 {
            let mut frames = client.frame(ApiKey::Metadata, 8, |out| all.encode(out, 8));
            frames.extend(client.produce_frame("t", -1, &[(0, &bytes)]));
            if client.stream.write_all(&frames).is_err() {
                break;
            }
        }
        silent.push(client);
    }
    for _ in 0..5 {
        assert_eq!(client.produce("t", -1, &bytes).map(|(error, _)| error), Some(0));
    }
    assert_responsive(&broker);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn metadata_requests_behind_parked_fetch_do_not_block_other_clients() {
    let broker = start_broker(&["--weir.shards", "1"]);
    let mut client = broker.client();
    client.stream.set_read_timeout(Some(Duration::from_secs(40))).unwrap();
    client.create("t", 1);
    client.create("large", 10_000);
    let all = MetadataRequest { topics: None, ..Default::default() };
    let waiting = [(); 4].map(|()| {
        let mut client = broker.client();
        let mut frames = long_fetch(&mut client, 1, 300_000);
        frames.extend(client.frame(ApiKey::Metadata, 8, |out| all.encode(out, 8)));
        client.send(&frames);
        client
    });
    std::thread::sleep(Duration::from_millis(500));
    let response: MetadataResponse = client.call(&all, 8);
    assert_eq!(response.topics.len(), 2);
    drop(waiting);
}

/// Opens a connection and sends a fetch that waits for five minutes, followed by `times` frames
/// built by `behind`.
fn pipeline_behind_parked_fetch(
    broker: &Broker,
    times: usize,
    behind: impl Fn(&mut Client) -> Vec<u8>,
) -> Client {
    let mut client = broker.client();
    client.stream.set_write_timeout(Some(Duration::from_millis(300))).unwrap();
    let mut frames = long_fetch(&mut client, 1, 300_000);
    for _ in 0..times {
        frames.extend(behind(&mut client));
    }
    // The write may time out when the socket buffers are full.
    let _ = client.stream.write_all(&frames);
    client
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn small_requests_behind_parked_fetch_do_not_block_other_clients() {
    let broker = start_broker(&["--weir.shards", "1", "--queued.max.request.bytes", "16777216"]);
    broker.client().create("t", 1);
    let heartbeat = |client: &mut Client| {
        let request = HeartbeatRequest { group_id: "g".repeat(15_000), ..Default::default() };
        client.frame(ApiKey::Heartbeat, 3, |out| request.encode(out, 3))
    };
    let waiting: Vec<Client> =
        (0..40).map(|_| pipeline_behind_parked_fetch(&broker, 31, heartbeat)).collect();
    assert_responsive(&broker);
    drop(waiting);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn responses_behind_parked_fetch_do_not_exhaust_response_memory() {
    let args = ["--weir.shards", "1", "--weir.queued.max.answer.bytes", "8388608"];
    let broker = start_broker(&args);
    let mut client = broker.client();
    client.stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    client.create("t", 1);
    client.create("large", 8_000);
    let all = MetadataRequest { topics: None, ..Default::default() };
    let metadata =
        |client: &mut Client| client.frame(ApiKey::Metadata, 8, |out| all.encode(out, 8));
    let waiting: Vec<Client> =
        (0..30).map(|_| pipeline_behind_parked_fetch(&broker, 8, metadata)).collect();
    for _ in 0..3 {
        let response: MetadataResponse = client.call(&all, 8);
        assert_eq!(response.topics.len(), 2);
    }
    drop(waiting);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn disconnect_frees_connection_slot_despite_parked_fetch() {
    let broker = start_broker(&["--weir.shards", "1", "--max.connections", "40"]);
    broker.client().create("t", 1);
    let bytes = batch(1, 100);
    for _ in 0..3 {
        let produce = |client: &mut Client| client.produce_frame("t", -1, &[(0, &bytes)]);
        let waiting: Vec<Client> =
            (0..35).map(|_| pipeline_behind_parked_fetch(&broker, 1, produce)).collect();
        std::thread::sleep(Duration::from_millis(300));
        drop(waiting);
    }
    // The connection slots were freed. Connections are accepted in arrival order, so all earlier
    // ones were accepted too.
    assert_responsive(&broker);
}

#[test]
#[ignore = "compares times: cargo xtask check --long --parts timing"]
fn slow_reader_is_not_disconnected_under_response_memory_pressure() {
    let args = ["--weir.shards", "1", "--weir.queued.max.answer.bytes", "16777216"];
    let broker = start_broker(&args);
    let mut client = broker.client();
    client.create("t", 8);
    let bytes = batch(10, 90_000);
    for partition in 0..8 {
        let frame = client.produce_frame("t", 1, &[(partition, &bytes)]);
        client.send(&frame);
        assert!(client.read_produce_response().is_some_and(|results| results[0].1 == 0));
    }
    for topic in ["a", "b", "c"] {
        client.create(topic, 5_000);
    }
    let mut slow = broker.client();
    let limits = wire::fetch::FetchLimits {
        max_wait_ms: 1000,
        min_bytes: 1,
        max_bytes: 7 << 20,
        partition_max_bytes: 7 << 20,
        read_committed: false,
    };
    let requests: Vec<_> =
        (0..8).map(|partition| wire::fetch::FetchPosition { partition, offset: 0 }).collect();
    let frame = slow.frame(ApiKey::Fetch, 4, |out| {
        wire::fetch::put_request(out, 4, limits, "t", TopicId::ZERO, &requests);
    });
    slow.send(&frame);
    let mut length = [0; 4];
    slow.stream.read_exact(&mut length).unwrap();
    let mut left = u32::from_be_bytes(length) as usize;
    assert!(left > 6 << 20, "{left}");
    // These clients keep the response memory exhausted during the slow read.
    let silent: Vec<Client> = (0..16).map(|_| send_without_reading(&broker, 30)).collect();
    let mut piece = vec![0; 20_000];
    while left > 0 {
        let wanted = piece.len().min(left);
        slow.stream.read_exact(&mut piece[..wanted]).expect("the connection stays open");
        left -= wanted;
        std::thread::sleep(Duration::from_millis(60));
    }
    drop(silent);
}
