//! Consumers that lag: they never wait for `fetch.min.bytes`, get no corrupt records, and hold
//! resources only for a bounded time if they stop reading.

use crate::common::{BrokerExt, Client, batch, body, start_broker};
use crate::produce_consume::text;
use crate::tiered_broker::files;
use model::{ErrorCode, RecordBatch, TopicId};
use std::os::unix::fs::FileExt;
use std::time::Duration;
use testkit::{Broker, eventually};
use wire::ApiKey;
use wire::fetch::{FetchLimits, FetchPosition, put_request, read_response};

const MIB: usize = 1 << 20;
/// A fetch that waits with these limits outlasts the client's timeout.
const LIMITS: FetchLimits = FetchLimits {
    max_wait_ms: i32::MAX,
    min_bytes: 1,
    max_bytes: 50 << 20,
    partition_max_bytes: 1 << 20,
    read_committed: false,
};

/// A broker with `batches` of one record of `bytes` in each partition of topic `t`.
fn filled(args: &str, partitions: i32, batches: i64, bytes: usize) -> Broker {
    let args = format!("--weir.scrub.interval.ms=0 --log.retention.ms=-1 {args}");
    let broker = start_broker(&Vec::from_iter(args.split_whitespace()));
    let (mut client, one) = (broker.client(), batch(1, bytes));
    client.create("t", partitions);
    for _ in 0..batches {
        let frame =
            client.produce_frame("t", 1, &Vec::from_iter((0..partitions).map(|p| (p, &*one))));
        client.send(&frame);
        assert!(client.read_produce_response().unwrap().iter().all(|result| result.1 == 0));
    }
    broker
}

fn empty_tail_cache(broker: &mut Broker) {
    broker.stop();
    broker.kill_and_restart();
}

fn send_fetch(client: &mut Client, limits: FetchLimits, offsets: &[i64]) {
    let positions =
        (0..).zip(offsets).map(|(partition, at)| FetchPosition { partition, offset: *at });
    let frame = client.frame(ApiKey::Fetch, 12, |out| {
        put_request(out, 12, limits, "t", TopicId::ZERO, &Vec::from_iter(positions));
    });
    client.send(&frame);
}

/// Fetches once, and advances `offsets`. Returns the bytes of records and the last partition's
/// error, or `None` if there is no response.
fn fetch(
    client: &mut Client,
    limits: FetchLimits,
    offsets: &mut [i64],
) -> Option<(usize, ErrorCode)> {
    send_fetch(client, limits, offsets);
    let mut result = (0, ErrorCode::None);
    read_response(body(&client.receive()?, ApiKey::Fetch, 12), 12, |fetched| {
        let mut rest = fetched.records;
        result = (result.0 + rest.len(), fetched.error);
        while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
            (offsets[fetched.partition as usize], rest) = (batch.last_offset().0 + 1, tail);
        }
    })
    .unwrap();
    Some(result)
}

/// A consumer whose response has started to arrive, and which does not read it.
fn stalled(broker: &Broker, partitions: usize) -> Client {
    let mut client = broker.client();
    send_fetch(&mut client, LIMITS, &vec![0; partitions]);
    client.stream.peek(&mut [0]).unwrap();
    client
}

fn open_deleted_segments(broker: &Broker) -> usize {
    let descriptors = std::fs::read_dir(format!("/proc/{}/fd", broker.pid())).unwrap().flatten();
    let paths = descriptors.filter_map(|entry| std::fs::read_link(entry.path()).ok());
    paths.filter(|path| path.to_string_lossy().ends_with(".log (deleted)")).count()
}

#[test]
fn fetch_waits_for_min_bytes_only_if_it_has_read_to_the_end() {
    const BATCHES: i64 = 30;
    for (args, bytes) in [
        ("--weir.shards 2", 50_000),
        ("--weir.shards 1 --weir.direct.io=false", 50_000),
        ("--weir.shards 2 --weir.queued.max.answer.bytes=1048576", 50_000),
        ("--weir.shards 1 --log.segment.bytes=1048576", 50_000),
    ] {
        let mut broker = filled(args, 2, BATCHES, bytes);
        for is_cached in [true, false] {
            if !is_cached {
                empty_tail_cache(&mut broker);
            }
            let mut client = broker.client();
            for (max_bytes, partition_max_bytes) in
                [(9, 9), (120_000, 9 << 20), (9 << 20, 300_000), (9 << 20, 9 << 20)]
            {
                let eager = FetchLimits { max_bytes, partition_max_bytes, ..LIMITS };
                let (patient, mut offsets) = (FetchLimits { min_bytes: 20 << 20, ..eager }, [0, 1]);
                loop {
                    let mut after = offsets;
                    fetch(&mut client, eager, &mut after).unwrap();
                    if after == [BATCHES; 2] {
                        break;
                    }
                    let fetched = fetch(&mut client, patient, &mut offsets);
                    assert!(fetched.is_some(), "{args}: cached {is_cached}, at {offsets:?}");
                }
            }
            send_fetch(
                &mut client,
                FetchLimits { min_bytes: 1 << 20, ..LIMITS },
                &[BATCHES - 1; 2],
            );
            assert!(client.is_silent_for(Duration::from_millis(100)), "{args}: cached {is_cached}");
        }
    }
}

#[test]
fn page_that_becomes_corrupt_after_a_fetch_is_served_only_without_crc_checks() {
    for checks in [true, false] {
        let mut broker = filled(&format!("--weir.fetch.check.crcs={checks}"), 1, 30, 50_000);
        empty_tail_cache(&mut broker);
        let first = fetch(&mut broker.client(), LIMITS, &mut [0]);
        let is_segment = |path: &std::path::PathBuf| {
            path.to_string_lossy().contains("partitions")
                && path.ends_with("00000000000000000000.log")
        };
        let segment = files(broker.data()).into_iter().find(is_segment).unwrap();
        std::fs::File::options()
            .write(true)
            .open(segment)
            .unwrap()
            .write_all_at(b"x", 270_000)
            .unwrap();
        let mut offsets = [0];
        let mut fetch = || fetch(&mut broker.client(), LIMITS, &mut offsets);
        if checks {
            assert_eq!(fetch().or_else(&mut fetch).unwrap().0, 5 * batch(1, 50_000).len());
            assert_eq!(fetch(), Some((0, ErrorCode::KafkaStorageError)));
        } else {
            assert_eq!(fetch(), first);
        }
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn two_hundred_stalled_consumers_neither_shrink_fetches_nor_keep_a_deleted_topic() {
    let mut broker =
        filled("--weir.shards 1 --weir.queued.max.answer.bytes=8388608", 16, 12, 100_000);
    empty_tail_cache(&mut broker);
    let healthy = || fetch(&mut broker.client(), LIMITS, &mut [0; 16]).unwrap().0;
    let (alone, memory) = (healthy(), broker.allocated_bytes());
    let _stalled = Vec::from_iter((0..200).map(|_| stalled(&broker, 16)));
    assert!(alone > 15 * MIB && healthy() == alone);
    assert!(broker.allocated_bytes() < memory + 64 * MIB as u64);
    text(&broker.address, "topic delete t", "");
    eventually("the segments are deleted", || open_deleted_segments(&broker) > 0);
    eventually("the segments are released", || open_deleted_segments(&broker) == 0);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn stalled_consumers_lose_the_memory_that_others_need() {
    let args = "--weir.shards 1 --weir.direct.io=false --weir.queued.max.answer.bytes=67108864";
    let mut broker = filled(args, 16, 12, 100_000);
    empty_tail_cache(&mut broker);
    let healthy = || fetch(&mut broker.client(), LIMITS, &mut [0; 16]).unwrap().0;
    let alone = healthy();
    let closed = || broker.log().matches("did not read its response").count();
    let mut consumers = Vec::from_iter((0..8).map(|_| stalled(&broker, 16)));
    std::thread::sleep(Duration::from_secs(8));
    assert_eq!(closed(), 0, "no other client fetches");
    eventually("fetches have their full size", || healthy() == alone);
    let served = consumers.iter_mut().filter_map(Client::receive).count();
    assert!(closed() > 0 && (5..8).contains(&served), "{served} of 8 got their response");
}

#[test]
fn stalled_consumers_of_the_tail_cache_do_not_shrink_other_fetches() {
    let args = "--weir.tail.cache.bytes=33554432 --weir.queued.max.answer.bytes=8388608";
    let broker = filled(&format!("--weir.shards 1 {args}"), 16, 8, 100_000);
    let healthy = || fetch(&mut broker.client(), LIMITS, &mut [0; 16]).unwrap().0;
    let _stalled = Vec::from_iter((0..8).map(|_| stalled(&broker, 16)));
    assert!(healthy() > 12 * MIB);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn stalled_consumer_loses_its_connection_only_if_it_pins_most_of_the_tail_cache() {
    for (partitions, is_closed) in [(12, false), (28, true)] {
        let broker =
            filled("--weir.shards 1 --weir.tail.cache.bytes=33554432", partitions, 10, 100_000);
        let mut consumer = stalled(&broker, partitions as usize);
        let (mut producer, records) = (broker.client(), batch(1, 500_000));
        (0..100).for_each(|_| assert_eq!(producer.produce("t", -1, &records).unwrap().0, 0));
        match is_closed {
            true => broker.wait_for_log(&["did not read its response"]),
            false => std::thread::sleep(Duration::from_secs(8)),
        }
        assert_eq!(consumer.receive().is_none(), is_closed);
    }
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn connection_that_does_not_read_is_idle() {
    let mut broker = filled("--connections.max.idle.ms=5000", 16, 12, 100_000);
    empty_tail_cache(&mut broker);
    let mut client = stalled(&broker, 16);
    // A connection that the broker has closed resets when it gets more bytes.
    eventually("the connection is closed", || {
        std::io::Write::write(&mut client.stream, &[0]).is_err()
    });
}
