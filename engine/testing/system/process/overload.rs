//! Tests with clients that do not read their responses or do not finish their requests. The
//! broker's memory must stay within the configured limits, and other clients must be served.

use crate::common::{BrokerExt, Client, batch, body, fetch_all, start_broker};
use model::RecordBatch;
use std::io::ErrorKind::ConnectionReset;
use std::io::{Read, Write};
use std::time::Duration;
use testkit::{Broker, eventually};
use wire::ApiKey;
use wire::fetch::{FetchLimits, FetchPosition, put_request, read_response};

const MB: u64 = 1 << 20;
const PARTITIONS: i32 = 12;
/// The approximate size of each batch.
const BATCH_BYTES: usize = 100_000;
const BATCHES: usize = 20;

/// Starts a broker with a 4 MB tail cache per shard and 8 MB each for requests and responses, and
/// fills topic `t`.
fn start() -> Broker {
    let broker = start_broker(&[
        "--weir.shards",
        "2",
        "--queued.max.request.bytes",
        "8388608",
        "--weir.queued.max.answer.bytes",
        "8388608",
    ]);
    let mut client = broker.client();
    client.create("t", PARTITIONS);
    produce(&mut client, BATCHES);
    broker
}

/// Produces `count` batches to each partition.
fn produce(client: &mut Client, count: usize) {
    let records = batch(100, BATCH_BYTES / 100);
    let batches: Vec<_> = (0..PARTITIONS).map(|partition| (partition, &records[..])).collect();
    for _ in 0..count {
        // Use two requests, because producers send at most 1 MiB per request.
        for half in batches.chunks(6) {
            let frame = client.produce_frame("t", 1, half);
            client.send(&frame);
            assert!(
                client.read_produce_response().unwrap().iter().all(|(_, error, _)| *error == 0)
            );
        }
    }
}

/// The number of misbehaving clients: `WEIR_CONNECTIONS`, or 60 by default.
fn connections() -> usize {
    std::env::var("WEIR_CONNECTIONS").ok().and_then(|n| n.parse().ok()).unwrap_or(60)
}

/// Asserts that memory growth is bounded. The bound covers the configured limits, growing caches,
/// and the minimum that each connection may always use: one batch per shard and the data read
/// around it.
fn assert_bounded(what: &str, grown: u64, connection_bytes: usize) {
    let bound = 60 * MB + (connections() * connection_bytes) as u64;
    println!("{} {what}: grown by {} MB of {} MB", connections(), grown / MB, bound / MB);
    assert!(grown < bound);
}

/// Returns the peak growth of the broker's resident memory while `body` runs.
fn grown_by(broker: &Broker, body: impl FnOnce()) -> u64 {
    let usage = || runtime::process::usage(broker.pid()).unwrap();
    // Reset the peak, because reading the journals at startup may have raised it.
    std::fs::write(format!("/proc/{}/clear_refs", broker.pid()), "5").unwrap();
    let before = usage().resident_bytes;
    body();
    usage().resident_peak_bytes - before
}

/// Sends `times` Fetch requests for all partitions from `offset`, without reading the responses.
fn fetch_without_reading(client: &mut Client, offset: i64, partition_max_bytes: i32, times: usize) {
    let limits = FetchLimits {
        // The requested records may be produced only later, and the disk may be slow.
        max_wait_ms: 60_000,
        min_bytes: 1,
        max_bytes: 50 << 20,
        partition_max_bytes,
        read_committed: false,
    };
    let requests: Vec<_> =
        (0..PARTITIONS).map(|partition| FetchPosition { partition, offset }).collect();
    let mut frames = Vec::new();
    for _ in 0..times {
        frames.extend(client.frame(ApiKey::Fetch, 12, |out| {
            put_request(out, 12, limits, "t", model::TopicId::ZERO, &requests);
        }));
    }
    push(client, &frames);
}

/// Writes as much as the broker accepts within a 20 ms timeout.
fn push(client: &mut Client, bytes: &[u8]) {
    client.stream.set_write_timeout(Some(Duration::from_millis(20))).unwrap();
    let _ = client.stream.write_all(bytes);
}

fn still_serves(broker: &Broker, batches: usize) {
    let mut client = broker.client();
    for partition in 0..PARTITIONS {
        let (found, error) = fetch_all(&mut client, partition, 0);
        assert_eq!((found.len(), error), (batches, model::ErrorCode::None));
    }
    produce(&mut client, 1);
}

/// Asserts that clients that finally read get complete and valid responses, wherever the broker
/// kept the data in the meantime. Only a shortage of memory may have ended their connections.
fn assert_responses_intact(broker: &Broker, stuck: &mut [Client]) {
    let mut responses = 0;
    for client in stuck {
        for _ in 0..8 {
            let Some(response) = client.receive() else {
                broker.wait_for_log(&["did not read its response while others waited"]);
                break;
            };
            responses += 1;
            let mut batches = 0;
            read_response(body(&response, ApiKey::Fetch, 12), 12, |fetched| {
                let mut rest = fetched.records;
                while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
                    assert!(batch.crc_matches());
                    (rest, batches) = (tail, batches + 1);
                }
            })
            .unwrap();
            assert!(batches > 0);
        }
    }
    assert!(responses > 0);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn memory_of_unread_responses_from_disk_is_bounded() {
    let broker = start();
    let mut stuck: Vec<Client> = (0..connections()).map(|_| broker.client()).collect();
    let grown = grown_by(&broker, || {
        stuck.iter_mut().for_each(|client| fetch_without_reading(client, 0, 1 << 20, 40));
        std::thread::sleep(Duration::from_millis(500));
        still_serves(&broker, BATCHES);
    });
    assert_bounded("clients that do not read what is old", grown, 7 * BATCH_BYTES);
    assert_responses_intact(&broker, &mut stuck);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn memory_of_unread_responses_from_tail_cache_is_bounded() {
    let broker = start();
    let mut producer = broker.client();
    let mut stuck: Vec<Client> = (0..connections()).map(|_| broker.client()).collect();
    let grown = grown_by(&broker, || {
        for (number, client) in stuck.iter_mut().enumerate() {
            let offset = 100 * (BATCHES + number) as i64;
            fetch_without_reading(client, offset, 1 << 20, 40);
            produce(&mut producer, 1);
        }
        still_serves(&broker, BATCHES + connections());
    });
    assert_bounded("clients that do not read what is new", grown, 7 * BATCH_BYTES);
    assert_responses_intact(&broker, &mut stuck);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn idle_connection_releases_its_buffer_and_stays_usable() {
    const CLIENTS: usize = 100;
    let broker = start();
    let mut clients: Vec<Client> = (0..CLIENTS).map(|_| broker.client()).collect();
    // This is less than half of a receive chunk, so the next request is appended to the same chunk.
    let large = batch(100, 5_000);
    let small = batch(1, 100);
    let mut end = 100 * BATCHES as i64;
    let mut produce = |client: &mut Client, batch: &[u8], records: i64| {
        assert_eq!(client.produce("t", 1, batch), Some((0, end)));
        end += records;
    };
    std::thread::sleep(Duration::from_secs(3));
    let before = broker.allocated_bytes();
    clients.iter_mut().for_each(|client| produce(client, &large, 100));
    // Half of the clients send a request just when the broker is about to treat them as idle.
    for round in 0..5u64 {
        let (speaks, silent) = clients.split_at_mut(CLIENTS / 2);
        for (number, client) in speaks.iter_mut().enumerate() {
            produce(client, &small, 1);
            std::thread::sleep(Duration::from_micros(20_000 + 150 * (number as u64 + round)));
        }
        assert!(silent.iter_mut().all(|client| !is_readable(client)));
    }
    std::thread::sleep(Duration::from_secs(3));
    let left = broker.allocated_bytes().saturating_sub(before);
    println!("{CLIENTS} silent connections: {} MB", left / MB);
    assert!(left < 25 * MB, "{left} bytes: only some chunks are kept for reuse");
    // Spare chunks that are unused for ten seconds are freed too.
    eventually("spare chunks are freed", || {
        match broker.allocated_bytes().saturating_sub(before) {
            left if left < 8 * MB => Ok(()),
            left => Err(format!("{left} more resident bytes than before the requests")),
        }
    });
    for _ in 0..3 {
        clients.iter_mut().for_each(|client| produce(client, &large, 100));
    }
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn memory_of_a_burst_that_outran_the_disk_is_freed() {
    let broker = start_broker(&["--weir.shards", "1"]);
    let mut client = broker.client();
    client.create("t", 1);
    let (before, large) = (broker.allocated_bytes(), batch(100, 9_000));
    std::thread::scope(|scope| {
        for _ in 0..16 {
            scope.spawn(|| {
                let mut client = broker.client();
                let frame = client.produce_frame("t", 1, &[(0, &large[..])]);
                (0..10).for_each(|_| client.send(&frame));
                for _ in 0..10 {
                    assert_eq!(client.read_produce_response().unwrap()[0].1, 0);
                }
            });
        }
    });
    // The broker must free the memory even while light traffic continues.
    eventually("the memory of the burst is freed", || {
        assert_eq!(client.produce("t", 1, &batch(1, 100)).unwrap().0, 0);
        match broker.allocated_bytes().saturating_sub(before) {
            left if left < 40 * MB => Ok(()),
            left => Err(format!("{left} more resident bytes than before the burst")),
        }
    });
}

/// Whether the broker has sent unsolicited data or closed the connection.
fn is_readable(client: &Client) -> bool {
    client.stream.set_nonblocking(true).unwrap();
    let received = client.stream.peek(&mut [0]).is_ok();
    client.stream.set_nonblocking(false).unwrap();
    received
}

/// Returns the first 8 MB of a 20 MB frame that has a Produce request header.
fn incomplete_large_request() -> Vec<u8> {
    let mut frame = (20u32 << 20).to_be_bytes().to_vec();
    frame.resize(8 << 20, 0);
    frame[7] = 9;
    frame
}

#[test]
#[ignore = "compares times: cargo xtask check --long --parts timing"]
fn stalled_large_request_times_out_despite_periodic_idle_checks() {
    let broker = start();
    let mut client = broker.client();
    client.send(&incomplete_large_request());

    let ended = client.stream.read(&mut [0]);
    assert!(
        matches!(&ended, Ok(0))
            || ended.as_ref().is_err_and(|error| error.kind() == ConnectionReset),
        "{ended:?}"
    );
    // The memory of the stalled request has been released.
    assert_serves_large_request(&broker);
}

/// Asserts that a complete large request is served.
fn assert_serves_large_request(broker: &Broker) {
    let mut client = broker.client();
    let records = batch(100, BATCH_BYTES / 100);
    let batches: Vec<_> = (0..3 * PARTITIONS).map(|n| (n % PARTITIONS, &records[..])).collect();
    let frame = client.produce_frame("t", 1, &batches);
    assert!(frame.len() > 3_000_000);
    client.send(&frame);
    assert!(client.read_produce_response().is_some());
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn incomplete_large_requests_are_bounded_and_do_not_block_small_ones() {
    let broker = start();
    let mut stuck: Vec<Client> = (0..connections()).map(|_| broker.client()).collect();
    let frame = incomplete_large_request();
    let grown = grown_by(&broker, || {
        stuck.iter_mut().for_each(|client| push(client, &frame));
        still_serves(&broker, BATCHES);
    });
    // Each connection holds one receive chunk, and a few of the chunks grow.
    assert_bounded("clients that do not end a large request", grown, 1_200_000);
    // Closing the connections releases their memory.
    drop(stuck);
    assert_serves_large_request(&broker);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn many_small_disk_reads_do_not_retain_surrounding_data() {
    let mut broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 1);
    for bytes in [1, 10_000, 10_000, 10_000, 900_000] {
        assert_eq!(client.produce("t", -1, &batch(1, bytes)).unwrap().0, 0);
    }
    broker.kill_and_restart();
    let mut client = broker.client();
    let limits = FetchLimits {
        max_wait_ms: 0,
        min_bytes: 1,
        max_bytes: 4 << 20,
        partition_max_bytes: 100,
        read_committed: false,
    };
    let requests = vec![FetchPosition { partition: 0, offset: 0 }; 10_000];
    let frame = client.frame(ApiKey::Fetch, 12, |out| {
        put_request(out, 12, limits, "t", model::TopicId::ZERO, &requests);
    });
    let grown = grown_by(&broker, || {
        client.send(&frame);
        assert!(client.receive().is_some());
    });
    assert_bounded("small reads", grown, 0);
}
