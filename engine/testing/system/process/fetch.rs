//! Tests of parked fetches over partitions on several shards. New records must reach every consumer
//! immediately and in order.

use crate::common::{BrokerExt, Client, batch, body, start_broker};
use model::RecordBatch;
use runtime::random::Random;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use testkit::{Broker, HANG_TIMEOUT};
use wire::ApiKey;
use wire::fetch::{self, FetchLimits, FetchPartition, FetchPosition, put_request, read_response};

const PARTITIONS: i32 = 6;
/// The `max_wait_ms` of the test's Fetch requests. It is much longer than a fetch that completes
/// immediately takes.
const MAX_WAIT_MS: i32 = 8_000;
const AT_ONCE: Duration = Duration::from_secs(4);

fn start() -> Broker {
    let broker = start_broker(&["--weir.shards", "3"]);
    broker.client().create("t", PARTITIONS);
    broker
}

/// Sends a Fetch request for these offsets, one per partition.
fn send_fetch(client: &mut Client, offsets: &[i64], min_bytes: i32) {
    let limits = FetchLimits {
        max_wait_ms: MAX_WAIT_MS,
        min_bytes,
        max_bytes: 1 << 20,
        partition_max_bytes: 1 << 16,
        read_committed: false,
    };
    let requests: Vec<_> = (0..)
        .zip(offsets)
        .map(|(partition, offset)| FetchPosition { partition, offset: *offset })
        .collect();
    let frame = client.frame(ApiKey::Fetch, 12, |out| {
        put_request(out, 12, limits, "t", model::TopicId::ZERO, &requests);
    });
    client.send(&frame);
}

/// Reads a Fetch response, advances `offsets` past its batches, and returns the record bytes of
/// each partition.
fn read_fetch(client: &mut Client, offsets: &mut [i64]) -> BTreeMap<i32, usize> {
    let payload = client.receive().expect("the broker responds");
    let mut bytes = BTreeMap::new();
    read_response(body(&payload, ApiKey::Fetch, 12), 12, |fetched| {
        let offset = &mut offsets[fetched.partition as usize];
        let mut rest = fetched.records;
        while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
            assert_eq!(batch.base_offset().0, *offset, "no gaps and no duplicates");
            *offset = batch.last_offset().0 + 1;
            rest = tail;
        }
        if !fetched.records.is_empty() {
            bytes.insert(fetched.partition, fetched.records.len());
        }
    })
    .unwrap();
    bytes
}

fn produce(client: &mut Client, acks: i16, partition: i32, records: &[u8]) {
    let frame = client.produce_frame("t", acks, &[(partition, records)]);
    client.send(&frame);
    assert_eq!(client.read_produce_response().unwrap()[0].1, 0);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn parked_fetch_completes_on_append_to_any_partition() {
    let broker = start();
    let (mut waiting, mut producer) = (broker.client(), broker.client());
    let (mut offsets, records) = ([0; PARTITIONS as usize], batch(3, 100));
    for round in 0..4 {
        for partition in 0..PARTITIONS {
            send_fetch(&mut waiting, &offsets, 1);
            std::thread::sleep(Duration::from_millis(20));
            let began = Instant::now();
            produce(&mut producer, [1, -1][round % 2], partition, &records);
            assert_eq!(read_fetch(&mut waiting, &mut offsets), [(partition, records.len())].into());
            assert!(began.elapsed() < AT_ONCE, "partition {partition}: {:?}", began.elapsed());
        }
    }
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn fetch_completes_as_soon_as_min_bytes_is_reached() {
    let broker = start();
    let (mut waiting, mut producer) = (broker.client(), broker.client());
    let (mut offsets, records) = ([0; PARTITIONS as usize], batch(3, 100));
    for order in [[0, 1, 2, 3], [3, 3, 3, 3], [5, 0, 5, 0], [2, 4, 4, 1]] {
        send_fetch(&mut waiting, &offsets, 4 * records.len() as i32);
        for (number, partition) in order.into_iter().enumerate() {
            std::thread::sleep(Duration::from_millis(20));
            if number == 3 {
                waiting.stream.set_nonblocking(true).unwrap();
                assert!(waiting.stream.peek(&mut [0]).is_err(), "three are not enough");
                waiting.stream.set_nonblocking(false).unwrap();
            }
            produce(&mut producer, 1, partition, &records);
        }
        let began = Instant::now();
        let bytes: usize = read_fetch(&mut waiting, &mut offsets).values().sum();
        assert_eq!(bytes, 4 * records.len(), "{order:?}");
        assert!(began.elapsed() < AT_ONCE, "{order:?}: {:?}", began.elapsed());
    }
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn consumers_with_random_min_bytes_read_all_records_during_produce() {
    let seed = 20_261_121;
    println!("seed {seed}");
    let broker = start();
    let readers = 3;
    let done = AtomicU64::new(0);
    let enough = 1_800;
    std::thread::scope(|scope| {
        for reader in 0..readers {
            let (mut client, done) = (broker.client(), &done);
            scope.spawn(move || {
                let mut random = Random::new(seed + reader);
                let mut offsets = [0; PARTITIONS as usize];
                while offsets.iter().sum::<i64>() < enough {
                    let wants = 1 + random.below(700) as i32;
                    send_fetch(&mut client, &offsets, wants);
                    let began = Instant::now();
                    let bytes: usize = read_fetch(&mut client, &mut offsets).values().sum();
                    assert!(bytes >= wants as usize, "{bytes} of {wants} in {:?}", began.elapsed());
                }
                done.fetch_add(1, Ordering::SeqCst);
            });
        }
        let (mut client, mut random) = (broker.client(), Random::new(seed));
        let (records, began) = (batch(3, 100), Instant::now());
        while done.load(Ordering::SeqCst) < readers && began.elapsed() < HANG_TIMEOUT {
            let partition = random.below(PARTITIONS as u64) as i32;
            produce(&mut client, [1, -1][random.below(2) as usize], partition, &records);
            if random.one_in(8) {
                std::thread::sleep(Duration::from_millis(random.below(8)));
            }
        }
    });
    assert_eq!(done.load(Ordering::SeqCst), readers);
}

/// Returns the bytes of each partition in one fetch of `partitions` partitions from their start.
fn fetch_from_start(client: &mut Client, partitions: i32, max_bytes: i32) -> Vec<usize> {
    let limits = FetchLimits {
        max_wait_ms: 0,
        min_bytes: 1,
        max_bytes,
        partition_max_bytes: 1 << 20,
        read_committed: false,
    };
    let requests: Vec<_> =
        (0..partitions).map(|partition| FetchPosition { partition, offset: 0 }).collect();
    let frame = client.frame(ApiKey::Fetch, 12, |out| {
        put_request(out, 12, limits, "t", model::TopicId::ZERO, &requests);
    });
    client.send(&frame);
    read_fetch(client, &mut vec![0; requests.len()]).into_values().collect()
}

#[test]
fn lagging_partitions_get_the_requested_bytes_at_any_number_of_shards() {
    const PARTITIONS: i32 = 64;
    let records = batch(1, 16_000);
    for shards in ["2", "8", "32"] {
        let small = ["--weir.journal.bytes", "0", "--weir.tail.shared", "none"];
        let mut broker = start_broker(&[&["--weir.shards", shards], &small[..]].concat());
        let mut producer = broker.client();
        producer.create("t", PARTITIONS);
        // Partitions 0 and 32 have the same shard, and partition 1 has another.
        for partition in [0, 1, 32] {
            (0..100).for_each(|_| produce(&mut producer, 1, partition, &records));
        }
        // The connections land on different shards. After the restart, the records come from disk.
        for connection in 0..12 {
            if connection == 6 {
                broker.kill_and_restart();
            }
            let mut consumer = broker.client();
            for max_bytes in [50 << 20, 3 << 20] {
                let bytes = fetch_from_start(&mut consumer, PARTITIONS, max_bytes);
                let is_full = bytes.len() == 3 && bytes.iter().all(|bytes| *bytes > 1_000_000);
                assert!(is_full, "{shards} shards, limit {max_bytes}: {bytes:?}");
            }
            let bytes = fetch_from_start(&mut consumer, PARTITIONS, 1_500_000);
            let total: usize = bytes.iter().sum();
            assert!((1_400_000..=1_500_000).contains(&total), "{shards} shards: {bytes:?}");
        }
    }
}

#[test]
fn large_session_gets_each_record_of_an_idle_partition_without_waiting_for_its_timeout() {
    const PARTITIONS: usize = 100;
    let broker = start_broker(&["--weir.shards", "3", "--weir.shards.active.min", "3"]);
    let (mut producer, mut consumer, mut random) =
        (broker.client(), broker.client(), Random::new(1));
    producer.create("t", PARTITIONS as i32);
    let (mut offsets, mut session, mut listed) =
        ([0; PARTITIONS], (0, 0), Vec::from_iter(0..PARTITIONS));
    for round in 0..300 {
        // A fetch that misses a record would outlast the client's timeout.
        let max_wait_ms = if round % 3 == 0 { 0 } else { i32::MAX };
        let limits = FetchLimits {
            max_wait_ms,
            min_bytes: 1,
            max_bytes: 1 << 20,
            partition_max_bytes: 1 << 16,
            read_committed: false,
        };
        let (session_id, session_epoch) = session;
        let role = fetch::Replica {
            id: -1,
            epoch: -1,
            session_id,
            session_epoch,
            forgotten: &[],
            offers_download: false,
        };
        let changed = listed.iter().map(|at| {
            let position = FetchPosition { partition: *at as i32, offset: offsets[*at] };
            FetchPartition::of_consumer(model::TopicRef::Name("t"), position, 1 << 16)
        });
        let frame = consumer.frame(ApiKey::Fetch, 12, |out| {
            fetch::put_partitions_request(out, 12, limits, Some(role), changed);
        });
        let written = (max_wait_ms > 0).then(|| random.below(PARTITIONS as u64) as usize);
        let mut write =
            || written.inspect(|at| produce(&mut producer, 1, *at as i32, &batch(1, 9)));
        match random.one_in(2) {
            true => _ = (write(), consumer.send(&frame)),
            false => _ = (consumer.send(&frame), write()),
        }
        let payload = consumer.receive().expect("the broker responds");
        listed.clear();
        read_response(body(&payload, ApiKey::Fetch, 12), 12, |fetched| {
            listed.extend((!fetched.records.is_empty()).then_some(fetched.partition as usize));
        })
        .unwrap();
        assert_eq!(listed, Vec::from_iter(written));
        listed.iter().for_each(|at| offsets[*at] += 1);
        session =
            (fetch::read_session_id(body(&payload, ApiKey::Fetch, 12), 12).unwrap(), round + 1);
        assert_ne!(session.0, 0);
    }
}
