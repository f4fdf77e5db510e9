//! Tests of the Prometheus metrics endpoint, including invalid HTTP requests, and of behavior that
//! is observed through metrics.

use crate::common::sharer::{ShareConsumer, acknowledgement};
use crate::common::{BrokerExt, Client, WEIR, batch, body, fetch_all_records, start_broker};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use testkit::{HANG_TIMEOUT, eventually};
use wire::ApiKey;
use wire::fetch::{FetchLimits, FetchPosition, put_request, read_response};
use wire::messages::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
    HeartbeatRequest, HeartbeatResponse, Message, OffsetCommitPartition, OffsetCommitRequest,
    OffsetCommitResponse, OffsetCommitTopic,
};

fn http_request(address: &str, request: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
    stream.write_all(request).unwrap();
    let mut response = Vec::new();
    // If the broker did not read the whole request, the connection may be reset after the response.
    let mut piece = [0; 4096];
    while let Ok(length @ 1..) = stream.read(&mut piece) {
        response.extend_from_slice(&piece[..length]);
    }
    String::from_utf8(response).unwrap()
}

fn value(metrics: &str, name: &str) -> f64 {
    let line = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("no {name} in {metrics}")).parse().unwrap()
}

/// Reads from the metrics the number of messages sent between shards, excluding the messages that
/// moved a connection to another shard.
fn hops_of_requests(address: &str) -> f64 {
    let metrics = http_request(address, b"GET /metrics HTTP/1.1\r\n\r\n");
    value(&metrics, "weir_shard_hops_total") - value(&metrics, "weir_connections_moved_total")
}

/// Returns a free port on a loopback address that no other test uses. On 127.0.0.1, another test's
/// broker could take the port first.
fn free_on(address: &str) -> String {
    TcpListener::bind((address, 0)).unwrap().local_addr().unwrap().to_string()
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn metrics_report_latency_of_every_request_stage() {
    let free = free_on("127.0.0.2");
    let broker = start_broker(&["--weir.metrics.listen", &free, "--weir.shards", "2"]);
    let mut client = broker.client();
    client.create("t", 5);
    crate::common::announce_unsynced(&mut client, broker.data(), "t", 4);
    let records = batch(3, 300);
    let batches: Vec<_> = (0..4).map(|partition| (partition, &records[..])).collect();
    for acks in [1, -1] {
        for _ in 0..10 {
            let frame = client.produce_frame("t", acks, &batches);
            client.send(&frame);
            assert!(client.receive().is_some());
        }
    }
    // The next append completes a fetch that is parked on all partitions.
    let mut waiting = broker.client();
    let limits = FetchLimits {
        max_wait_ms: 150_000,
        min_bytes: 1,
        max_bytes: 1 << 20,
        partition_max_bytes: 1 << 20,
        read_committed: false,
    };
    let requests = [0, 1, 2, 3].map(|partition| FetchPosition { partition, offset: 60 });
    let frame = waiting.frame(ApiKey::Fetch, 12, |out| {
        put_request(out, 12, limits, "t", model::TopicId::ZERO, &requests);
    });
    waiting.send(&frame);
    eventually("the fetch has arrived", || {
        http_request(&free, b"GET /metrics HTTP/1.1\r\n\r\n")
            .contains("weir_requests_total{api=\"Fetch\"} 1\n")
    });
    // No metric shows that the fetch is also parked on the other shards.
    std::thread::sleep(Duration::from_secs(1));
    let began = Instant::now();
    let frame = client.produce_frame("t", -1, &batches);
    client.send(&frame);
    assert!(client.receive().is_some() && waiting.receive().is_some());
    assert!(began.elapsed() < Duration::from_secs(120));
    // A send is counted only after the client may already have received it, so poll.
    let response = eventually("all sends are counted", || {
        let response = http_request(&free, b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n");
        let sends = value(&response, "weir_stage_seconds_count{stage=\"send\"}");
        (sends >= 23.0).then_some(response).ok_or(sends)
    });
    let (head, metrics) = response.split_once("\r\n\r\n").unwrap();
    assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
    let count = |stage: &str| {
        let (count, sum) = ["count", "sum"]
            .map(|what| value(metrics, &format!("weir_stage_seconds_{what}{{stage=\"{stage}\"}}")))
            .into();
        assert!(sum > 0.0 && sum < 60.0 * count, "{stage}: {sum} s in {count}");
        let all = format!("weir_stage_seconds_bucket{{stage=\"{stage}\",le=\"+Inf\"}}");
        assert_eq!(value(metrics, &all), count);
        count
    };
    assert_eq!(count("produce"), 22.0);
    assert!(count("append") >= 21.0 && count("shard_queue") >= 21.0);
    // An append that needs no fsync is written before its response only if its segment has no
    // allocated space yet.
    assert!(count("write") >= 4.0 && count("sync") >= 11.0 && count("send") >= 23.0);
    assert_eq!(count("fetch_wake_up"), 1.0);
    assert!(value(metrics, "weir_io_syncs_total") >= 11.0);
    assert!(value(metrics, "process_resident_memory_bytes") > 1e6);
    assert_eq!(value(metrics, "weir_requests_total{api=\"Produce\"}"), 22.0);
    assert_eq!(value(metrics, "weir_requests_total{api=\"Fetch\"}"), 1.0);
    assert_eq!(value(metrics, "weir_connections"), 2.0);
    assert!(value(metrics, "weir_connections_max") > 2.0);
    assert!(value(metrics, "process_open_fds") > 4.0);
    assert!(value(metrics, "process_max_fds") > value(metrics, "process_open_fds"));
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    let age = now.as_secs_f64() - value(metrics, "process_start_time_seconds");
    assert!((0.0..600.0).contains(&age), "{age}");
    let dir = broker.data().display();
    assert_eq!(value(metrics, &format!("weir_directory_offline{{dir=\"{dir}\"}}")), 0.0);
    let bytes =
        |what: &str| value(metrics, &format!("weir_directory_{what}_bytes{{dir=\"{dir}\"}}"));
    assert!(bytes("free") > 0.0 && bytes("free") <= bytes("total"));
}

#[test]
fn invalid_http_requests_get_errors_and_do_not_affect_broker() {
    let free = free_on("127.0.0.3");
    let broker = start_broker(&["--weir.metrics.listen", &free]);
    // Open more idle connections than the endpoint serves at once, then close them.
    let silent: Vec<_> = (0..20).map(|_| TcpStream::connect(&free).unwrap()).collect();
    drop(silent);
    for (request, status) in [
        (&b"GET / HTTP/1.1\r\n\r\n"[..], "404"),
        (b"POST /metrics HTTP/1.1\r\n\r\n", "400"),
        (b"\xff\xfe\x00\r\n\r\n", "400"),
        (&[b'x'; 20_000], "400"),
        (b"GET /metrics HTTP/1.0\r\n\r\n", "200"),
        (b"GET /metrics?name=x HTTP/1.1\r\n\r\n", "200"),
        (b"GET http://somewhere:9/metrics HTTP/1.1\r\n\r\n", "200"),
        (b"GET http://somewhere HTTP/1.1\r\n\r\n", "404"),
        (b"GET /metricsx HTTP/1.1\r\n\r\n", "404"),
    ] {
        let response = http_request(&free, request);
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{response:.80}");
    }
    let head = http_request(&free, b"HEAD /metrics HTTP/1.1\r\n\r\n");
    assert!(head.starts_with("HTTP/1.1 200 ") && head.ends_with("\r\n\r\n"), "{head}");
    broker.client().create("t", 1);
}

#[test]
fn group_metrics_report_lag_and_share_delivery_counts() {
    let free = free_on("127.0.0.9");
    let broker = start_broker(&["--weir.metrics.listen", &free, "--weir.shards", "2"]);
    let mut client = broker.client();
    client.create("t", 1);
    let mut sharer = ShareConsumer::join(broker.client(), "s", "m", "t");
    sharer.fetch(Vec::new());
    client.produce("t", -1, &batch(10, 10));
    sharer.fetch(Vec::new());
    // The released record is redelivered immediately.
    sharer.fetch(vec![
        acknowledgement(0, 3, 1),
        acknowledgement(4, 5, 3),
        acknowledgement(6, 6, 2),
    ]);
    let partitions = vec![OffsetCommitPartition { committed_offset: 3, ..Default::default() }];
    let topics = vec![OffsetCommitTopic { name: "t".to_owned(), partitions, ..Default::default() }];
    let commit = OffsetCommitRequest { group_id: "a\"b".to_owned(), topics, ..Default::default() };
    let _: OffsetCommitResponse = client.call(&commit, 8);
    let page = http_request(&free, b"GET /metrics/groups HTTP/1.1\r\n\r\n");
    for (name, group, wanted) in [
        ("group_offset", r#"a\"b"#, 3.0),
        ("group_lag_records", r#"a\"b"#, 7.0),
        ("group_offset", "s", 6.0),
        ("share_in_flight_records", "s", 4.0),
        ("share_delivered_total", "s", 11.0),
        ("share_accepted_total", "s", 4.0),
        ("share_rejected_total", "s", 2.0),
        ("share_released_total", "s", 1.0),
    ] {
        let name = format!(r#"weir_{name}{{group="{group}",topic="t",partition="0"}}"#);
        assert_eq!(value(&page, &name), wanted, "{name}");
    }
    assert_eq!(value(&page, r#"weir_partition_end_offset{topic="t",partition="0"}"#), 10.0);
    assert_eq!(value(&page, r#"weir_group_members{group="s",type="share",state="Stable"}"#), 1.0);
    let mut describe = testkit::Command::new(WEIR);
    describe.args(["group", "describe", "s", "--deliveries", "-b", &broker.address]);
    let shown = String::from_utf8(describe.output().unwrap().stdout).unwrap();
    let row: Vec<&str> = shown.lines().last().unwrap().split_whitespace().collect();
    assert_eq!(row, ["s", "t", "0", "6", "4", "4", "11", "2"], "{shown}");
}

#[test]
fn group_metrics_report_records_that_were_deleted_unread() {
    let broker = start_broker(&["--weir.metrics.listen", "127.0.0.1:0"]);
    let mut client = broker.client();
    client.create("t", 1);
    let mut sharer = ShareConsumer::join(broker.client(), "s", "m", "t");
    sharer.fetch(Vec::new());
    client.produce("t", -1, &batch(10, 10));
    for (group, committed_offset) in [("slow", 3), ("fast", 8)] {
        let partitions = vec![OffsetCommitPartition { committed_offset, ..Default::default() }];
        let topics = vec![OffsetCommitTopic { name: "t".into(), partitions, ..Default::default() }];
        let commit = OffsetCommitRequest { group_id: group.into(), topics, ..Default::default() };
        let _: OffsetCommitResponse = client.call(&commit, 8);
    }
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 8 }];
    let topics = vec![DeleteRecordsTopic { name: "t".to_owned(), partitions }];
    let _: DeleteRecordsResponse =
        client.call(&DeleteRecordsRequest { topics, timeout_ms: 60_000 }, 2);
    sharer.fetch(Vec::new());
    assert_eq!(fetch_all_records(&mut client).1, model::ErrorCode::OffsetOutOfRange);
    let page = broker.get("/metrics/groups").unwrap();
    let of = |series: &str| value(&page, &format!(r#"weir_{series}topic="t",partition="0"}}"#));
    assert_eq!(of(r#"group_deleted_unread_records{group="slow","#), 5.0);
    assert_eq!(page.matches("weir_group_deleted_unread_records{").count(), 1);
    assert_eq!(of(r#"share_deleted_unread_total{group="s","#), 8.0);
    assert_eq!(of("partition_fetches_below_start_total{"), 1.0);
}

/// Fetches from these offsets, advances them, and returns the number of batches received.
fn fetch_next(client: &mut Client, offsets: &mut [i64; 4], partition_max_bytes: i32) -> usize {
    let limits = FetchLimits {
        max_wait_ms: 8_000,
        min_bytes: 1,
        max_bytes: 1 << 20,
        partition_max_bytes,
        read_committed: false,
    };
    let requests =
        (0..).zip(*offsets).map(|(partition, offset)| FetchPosition { partition, offset });
    let requests: Vec<_> = requests.collect();
    let frame = client.frame(ApiKey::Fetch, 12, |out| {
        put_request(out, 12, limits, "t", model::TopicId::ZERO, &requests)
    });
    client.send(&frame);
    let (payload, mut batches) = (client.receive().unwrap(), 0);
    read_response(body(&payload, ApiKey::Fetch, 12), 12, |fetched| {
        let (offset, mut rest) = (&mut offsets[fetched.partition as usize], fetched.records);
        while let Ok((batch, behind)) = model::RecordBatch::split_first(rest) {
            assert_eq!(batch.base_offset().0, *offset, "no gaps and no duplicates");
            (*offset, rest) = (batch.last_offset().0 + 1, behind);
            batches += 1;
        }
    })
    .unwrap();
    batches
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn fetch_linger_delays_only_a_consumer_that_keeps_up_with_busy_partitions() {
    let free = free_on("127.0.0.13");
    let broker = start_broker(&[
        "--weir.metrics.listen",
        &free,
        "--weir.shards",
        "2",
        "--weir.fetch.linger.ms",
        "100",
    ]);
    let lingered = || {
        value(&http_request(&free, b"GET /metrics HTTP/1.1\r\n\r\n"), "weir_fetches_lingered_total")
    };
    let (mut producer, records) = (broker.client(), batch(1, 100));
    producer.create("t", 4);
    let mut produce = |number: i32| {
        let frame = producer.produce_frame("t", 1, &[(number % 4, &records[..])]);
        producer.send(&frame);
        assert_eq!(producer.read_produce_response().unwrap()[0].1, 0);
    };
    // The producer waits for this consumer, so delaying fetches (`weir.fetch.linger.ms`) gains
    // nothing. The broker tries the delay only after 4, 16 and 64 quick responses.
    let (mut reader, mut offsets) = (broker.client(), [0; 4]);
    for number in 0..80 {
        produce(number);
        assert_eq!(fetch_next(&mut reader, &mut offsets, 1 << 16), 1);
    }
    let tries = lingered();
    assert!(tries <= 3.0, "{tries}");
    // A lagging consumer does not linger, even while records are produced.
    let (mut reader, mut behind) = (broker.client(), [0; 4]);
    for number in 0..8 {
        produce(number);
        assert_eq!(fetch_next(&mut reader, &mut behind, 2 * records.len() as i32), 8);
    }
    assert_eq!(lingered(), tries);
    // This consumer keeps up with a producer that does not wait for it, so its fetches linger.
    let (mut reader, is_done) = (broker.client(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for number in (0..60_000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                produce(number);
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        let batches: usize = (0..20).map(|_| fetch_next(&mut reader, &mut offsets, 1 << 16)).sum();
        is_done.store(true, Ordering::Relaxed);
        assert!(lingered() - tries >= 5.0 && batches > 40, "{} {batches}", lingered());
    });
}

#[test]
fn immediately_completed_fetch_causes_no_later_wakeup() {
    let free = free_on("127.0.0.14");
    let broker = start_broker(&["--weir.metrics.listen", &free, "--weir.shards", "2"]);
    let hops = || hops_of_requests(&free);
    let (mut client, records, mut offsets) = (broker.client(), batch(1, 100), [0; 4]);
    client.create("t", 5);
    crate::common::announce_unsynced(&mut client, broker.data(), "t", 4);
    let before = hops();
    for partition in [0, 1, 2, 3, 3, 1, 2, 0] {
        let frame = client.produce_frame("t", 1, &[(partition, &records[..])]);
        client.send(&frame);
        assert!(client.receive().is_some());
        assert_eq!(fetch_next(&mut client, &mut offsets, 1 << 16), 1);
    }
    // Each fetch, and half of the produce requests, make one round trip to the other shard.
    assert_eq!(hops() - before, 2.0 * (8.0 + 4.0));
}

#[test]
fn produce_makes_one_round_trip_to_another_shard() {
    let free = free_on("127.0.0.11");
    let broker = start_broker(&["--weir.metrics.listen", &free, "--weir.shards", "2"]);
    let hops = || hops_of_requests(&free);
    let (mut client, records) = (broker.client(), batch(3, 300));
    client.create("t", 4);
    let batches = [0, 1, 2, 3].map(|partition| (partition, &records[..]));
    // With acks=1, the other shard's two writes may complete in different event loop iterations.
    for (acks, hops_max) in [(-1, 2.0), (1, 3.0), (-1, 2.0)] {
        let (frame, before) = (client.produce_frame("t", acks, &batches), hops());
        client.send(&frame);
        assert!(client.receive().is_some());
        let hops = hops() - before;
        assert!((2.0..=hops_max).contains(&hops), "acks={acks}: {hops}");
    }
}

#[test]
fn member_connections_move_once_to_coordinator_shard() {
    const CLIENTS: usize = 40;
    let free = free_on("127.0.0.10");
    let broker = start_broker(&["--weir.metrics.listen", &free, "--weir.shards", "2"]);
    let now = |name| value(&http_request(&free, b"GET /metrics HTTP/1.1\r\n\r\n"), name);
    let beat = |client: &mut Client, group: &str| {
        let request = HeartbeatRequest { group_id: group.to_owned(), ..Default::default() };
        let response: HeartbeatResponse = client.call(&request, 4);
        assert_eq!(response.error_code, model::ErrorCode::UnknownMemberId.code());
    };
    // The first heartbeat creates the offsets topic.
    beat(&mut broker.client(), "a");
    let mut clients: Vec<_> = (0..CLIENTS).map(|_| broker.client()).collect();
    clients.iter_mut().for_each(|client| beat(client, "a"));
    let (moved, hops) = (now("weir_connections_moved_total"), now("weir_shard_hops_total"));
    assert!(0.0 < moved && moved < CLIENTS as f64, "{moved}");
    clients.iter_mut().for_each(|client| beat(client, "a"));
    assert_eq!(now("weir_shard_hops_total"), hops);
    // Group "b" maps to the next offsets partition, which is on the other shard.
    clients.iter_mut().for_each(|client| beat(client, "b"));
    assert_eq!(now("weir_shard_hops_total"), hops + 2.0 * CLIENTS as f64);
    assert_eq!(now("weir_connections_moved_total"), moved);
}

#[test]
fn connection_move_between_shards_loses_no_request_or_response() {
    let broker = start_broker(&["--weir.shards", "2"]);
    let beat = HeartbeatRequest { group_id: "a".to_owned(), ..Default::default() };
    let _: HeartbeatResponse = broker.client().call(&beat, 0);
    for round in 0..40 {
        // Send all requests in one write. In every other round, a slower request comes first.
        let (mut client, mut frames) = (broker.client(), Vec::new());
        for number in round % 2..300 {
            let (start, key) =
                (frames.len(), if number == 0 { ApiKey::ListGroups } else { ApiKey::Heartbeat });
            wire::header::begin_request(&mut frames, key, 0, number, "test");
            if number > 0 {
                beat.encode(&mut frames, 0);
            }
            wire::header::finish_frame(&mut frames, start, 0);
        }
        client.send(&frames);
        for number in round % 2..300 {
            assert_eq!(client.receive().unwrap()[..4], number.to_be_bytes());
        }
    }
}
