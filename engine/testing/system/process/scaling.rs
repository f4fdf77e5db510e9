//! Tests that the broker spreads a saturating load over its shards, and that its limit on request
//! memory holds across all shards.

use crate::common::{BrokerExt, Client, batch, body, start_broker, visit_all};
use model::{ErrorCode, RecordBatch, TopicId};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use testkit::{eventually, free_address, try_eventually};
use wire::ApiKey;
use wire::fetch::{FetchLimits, FetchPosition, put_request, read_response};
use wire::messages::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};

const PRODUCERS: i32 = 8;
const PARTITIONS: i32 = 2 * PRODUCERS;

fn metric(address: &str, name: &str) -> f64 {
    let (mut stream, mut page) = (TcpStream::connect(address).unwrap(), String::new());
    stream.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").unwrap();
    stream.read_to_string(&mut page).unwrap();
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap().parse().unwrap()
}

fn fetch_frame(client: &mut Client, requests: &[FetchPosition], max_wait_ms: i32) -> Vec<u8> {
    let limits = FetchLimits {
        max_wait_ms,
        min_bytes: 1,
        max_bytes: 1 << 20,
        partition_max_bytes: 1 << 16,
        read_committed: false,
    };
    client
        .frame(ApiKey::Fetch, 12, |out| put_request(out, 12, limits, "t", TopicId::ZERO, requests))
}

/// Pipelines requests for two partitions, and returns their end offset. The batches differ in
/// size, so that a reordering shows in the offsets.
fn produce_until(mut client: Client, first: i32, is_done: &AtomicBool) -> i64 {
    let sizes = || (0..29).map(|number| 1 + number % 4);
    let mut window = Vec::new();
    for (number, records) in sizes().enumerate() {
        let (records, acks) = (batch(records, 10), if number == 7 { -1 } else { 1 });
        window.extend(client.produce_frame("t", acks, &[(first, &records), (first + 1, &records)]));
    }
    let (mut end, mut windows) = (0, 0);
    while windows > 0 || !is_done.load(Relaxed) {
        while windows < 3 && !is_done.load(Relaxed) {
            client.send(&window);
            windows += 1;
        }
        for records in sizes().filter(|_| windows > 0) {
            assert_eq!(
                client.read_produce_response().unwrap(),
                [(first, 0, end), (first + 1, 0, end)]
            );
            end += i64::from(records);
        }
        windows -= windows.min(1);
    }
    end
}

fn consume_until(mut client: Client, is_done: &AtomicBool) {
    let mut requests: Vec<_> =
        (0..PARTITIONS).map(|partition| FetchPosition { partition, offset: 0 }).collect();
    while !is_done.load(Relaxed) {
        let frame = fetch_frame(&mut client, &requests, 500);
        client.send(&frame);
        let payload = client.receive().unwrap();
        let read = read_response(body(&payload, ApiKey::Fetch, 12), 12, |fetched| {
            assert_eq!(fetched.error, ErrorCode::None);
            let (request, mut rest) = (&mut requests[fetched.partition as usize], fetched.records);
            while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
                assert_eq!(batch.base_offset().0, request.offset);
                (request.offset, rest) = (batch.last_offset().0 + 1, tail);
            }
        });
        read.unwrap();
    }
}

#[test]
#[ignore = "compares times: cargo xtask check --long --parts timing"]
fn a_saturating_load_spreads_over_all_shards_without_an_error_a_reordering_or_a_loss() {
    let metrics = free_address();
    let shards = ["--weir.shards", "4", "--weir.shards.active.min", "1"];
    let mut broker = start_broker(&[&shards[..], &["--weir.metrics.listen", &metrics]].concat());
    broker.client().create("t", PARTITIONS);
    let (is_done, client) = (&AtomicBool::new(false), || broker.client());
    // The active shards double twice, and each time half of the partitions move to a new shard.
    let is_spread = || {
        metric(&metrics, "weir_shards_active") == 4.0
            && metric(&metrics, "weir_partition_handovers_total") >= f64::from(PARTITIONS * 3 / 4)
    };
    let ends: Vec<i64> = std::thread::scope(|scope| {
        let produce = |number| scope.spawn(move || produce_until(client(), 2 * number, is_done));
        let producers: Vec<_> = (0..PRODUCERS).map(produce).collect();
        scope.spawn(move || consume_until(client(), is_done));
        // A panic here would leave the threads running.
        let _ = try_eventually("the load is spread", is_spread);
        std::thread::sleep(Duration::from_millis(200));
        is_done.store(true, Relaxed);
        producers.into_iter().map(|producer| producer.join().unwrap()).collect()
    });
    assert!(is_spread());
    broker.kill_and_restart();
    for partition in 0..PARTITIONS {
        let (mut end, request) = (0, FetchPosition { partition, offset: 0 });
        let error = visit_all(&mut broker.client(), "t", request, |batch, offset| {
            assert_eq!(batch.base_offset().0, offset);
            end = batch.last_offset().0 + 1;
        });
        assert_eq!((error, end), (ErrorCode::None, ends[partition as usize / 2]));
    }
}

#[test]
#[ignore = "compares times: cargo xtask check --long --parts timing"]
fn partitions_move_between_shards_despite_slow_requests_and_an_offline_partition() {
    let metrics = free_address();
    let shards = ["--weir.shards", "4", "--weir.shards.active.min", "1"];
    let mut broker = start_broker(&[&shards[..], &["--weir.metrics.listen", &metrics]].concat());
    broker.client().create("broken", 4);
    std::fs::remove_dir_all(broker.data().join("partitions")).unwrap();
    broker.kill_and_restart();
    let config =
        CreatableTopicConfig { name: "compression.type".into(), value: Some("gzip".into()) };
    let topic = CreatableTopic {
        name: "t".into(),
        num_partitions: Some(PRODUCERS),
        configs: vec![config],
        ..Default::default()
    };
    let _: CreateTopicsResponse =
        broker.client().call(&CreateTopicsRequest { topics: vec![topic], ..Default::default() }, 7);
    let mut value = vec![0; 900_000];
    runtime::random::Random::new(1).fill(&mut value);
    let mut builder = model::BatchBuilder::default();
    builder.begin(0);
    builder.push(0, None, Some(&value), &[]);
    let (records, is_done) = (builder.finish(model::Compression::None), &AtomicBool::new(false));
    // With four active shards, at least 3/4 of the partitions of `t` have moved to another shard.
    let is_spread = || {
        metric(&metrics, "weir_shards_active") == 4.0
            && metric(&metrics, "weir_partition_handovers_total") >= f64::from(PRODUCERS * 3 / 4)
    };
    std::thread::scope(|scope| {
        for partition in 0..PRODUCERS {
            let mut client = broker.client();
            scope.spawn(move || {
                let frame = client.produce_frame("t", 1, &[(partition, records)]);
                (0..4).for_each(|_| client.send(&frame));
                for offset in (0..).take_while(|_| !is_done.load(Relaxed)) {
                    client.send(&frame);
                    assert_eq!(client.read_produce_response().unwrap(), [(partition, 0, offset)]);
                }
            });
        }
        // A panic here would leave the threads running.
        let _ = try_eventually("the load is spread", is_spread);
        is_done.store(true, Relaxed);
    });
    assert!(is_spread() && metric(&metrics, "weir_partition_handover_failures_total") >= 2.0);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn large_waiting_fetch_requests_stay_within_the_request_memory_limits() {
    const FETCHES: usize = 100;
    let metrics = free_address();
    let budget = ["--queued.max.request.bytes", "67108864"];
    let broker = start_broker(&[&budget[..], &["--weir.metrics.listen", &metrics]].concat());
    broker.client().create("t", 1);
    let resident_mib = || metric(&metrics, "process_resident_memory_bytes") as usize >> 20;
    let (idle, requests) =
        (resident_mib(), vec![FetchPosition { partition: 0, offset: 0 }; 18_000]);
    let wait = |_| {
        let mut client = broker.client();
        let frame = fetch_frame(&mut client, &requests, 300_000);
        client.send(&frame);
        client
    };
    let (_clients, mut peak): (Vec<Client>, _) = ((0..FETCHES).map(wait).collect(), 0);
    eventually("all fetches have arrived", || {
        peak = peak.max(resident_mib());
        metric(&metrics, "weir_requests_total{api=\"Fetch\"}") >= FETCHES as f64
    });
    // Growth is at most twice `queued.max.request.bytes`, plus each connection's receive buffer.
    let grown = peak.max(resident_mib()) - idle;
    assert!(grown <= 2 * 64 + FETCHES * 6 / 10, "{grown} MiB");
}
