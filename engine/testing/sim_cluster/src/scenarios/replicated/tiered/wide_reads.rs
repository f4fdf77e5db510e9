//! Generated consumers of more tiered partitions than the download cache has room for.

use crate::clients::peer::{FETCH_VERSION, Peer, batch_of, decode_fetched};
use crate::clients::sessions::{put_request, session_of};
use crate::scenarios::replicated::tiered::stage::{Stage, TOPIC, is_data};
use fake_store::{Fault, Operation};
use model::{ErrorCode, TopicRef};
use runtime::random::Random;
use runtime::{clock, timer};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use testkit::seeds::run_seeds;
use wire::fetch::{self, FINAL_EPOCH, FetchLimits};
use wire::header::read_response_header;
use wire::messages::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use wire::{ApiKey, produce};

const VALUE_BYTES: usize = 4000;
/// A chunk has four batches, and a partition three chunks.
const CHUNK_BYTES: i32 = 16 * 1024;
const BATCHES: i64 = 12;
/// The cache counts 64 KiB for a chunk, so it holds 15.
const CACHE_BYTES: usize = 1 << 20;

/// How a client lists its partitions in successive fetches.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Order {
    Fixed,
    /// As librdkafka, which starts each fetch one partition later.
    Rotating,
    /// As the Java consumer, which moves the partitions that had records to the end.
    ServedLast,
    /// As Java consumers before 4.0, which also omit the partitions whose records they still buffer.
    OmitsBuffered,
    /// The broker orders the partitions of a fetch session.
    Session,
}

#[derive(Clone, Debug)]
struct Consumer {
    partitions: Range<i32>,
    order: Order,
    limits: FetchLimits,
    /// The time in which the consumer processes a record.
    record_time: Duration,
    /// The consumer stops fetching after this number of records, and stays connected.
    records_max: i64,
}

impl Consumer {
    fn fast(partitions: Range<i32>) -> Self {
        let limits = FetchLimits {
            max_wait_ms: 300,
            min_bytes: 1,
            max_bytes: 50 * CHUNK_BYTES,
            partition_max_bytes: CHUNK_BYTES,
            read_committed: false,
        };
        let (order, record_time) = (Order::Rotating, Duration::ZERO);
        Self {
            records_max: BATCHES * partitions.len() as i64,
            partitions,
            order,
            limits,
            record_time,
        }
    }

    fn generate(random: &mut Random, order: Order, partitions: Range<i32>) -> Self {
        let mut any = |values: &[i32]| values[random.below(values.len() as u64) as usize];
        let mut consumer = Self { order, ..Self::fast(partitions) };
        consumer.limits.max_bytes = any(&[1, CHUNK_BYTES, 5 * CHUNK_BYTES / 2, 50 * CHUNK_BYTES]);
        consumer.limits.partition_max_bytes =
            any(&[CHUNK_BYTES / 4, 3 * CHUNK_BYTES / 4, CHUNK_BYTES, 10 * CHUNK_BYTES]);
        consumer.record_time = Duration::from_millis(any(&[0, 0, 2, 15]) as u64);
        consumer
    }

    /// Consumes, and returns the partition of each record in the order of arrival.
    async fn run(&self, peer: &mut Peer) -> Vec<i32> {
        let mut listed: Vec<(i32, i64)> = self.partitions.clone().map(|one| (one, 0)).collect();
        let mut session = (0, if self.order == Order::Session { 0 } else { FINAL_EPOCH });
        let (mut arrived, mut served) = (Vec::new(), BTreeSet::new());
        while (arrived.len() as i64) < self.records_max {
            let mut requested = listed.clone();
            requested.retain(|(partition, _)| match self.order {
                Order::Session => session.0 == 0 || served.contains(partition),
                Order::OmitsBuffered => !served.contains(partition),
                _ => true,
            });
            let body =
                |out: &mut Vec<u8>| put_request(out, self.limits, session, TOPIC, &requested);
            let frame = peer.exchange(ApiKey::Fetch, FETCH_VERSION, body).await.unwrap();
            let (_, body) = read_response_header(&frame, ApiKey::Fetch, FETCH_VERSION).unwrap();
            if self.order == Order::Session {
                session = (session_of(body), session.1 + 1);
            }
            let before = arrived.len();
            served.clear();
            let error = fetch::read_response(body, FETCH_VERSION, |part| {
                let (_, offset) =
                    listed.iter_mut().find(|(one, _)| *one == part.partition).unwrap();
                let got = decode_fetched(&part, *offset, false);
                assert_eq!(got.error, ErrorCode::None);
                assert!(got.records.iter().map(|(at, _)| *at).eq(*offset..got.next));
                if got.next > *offset {
                    arrived.extend(got.records.iter().map(|_| part.partition));
                    served.insert(part.partition);
                }
                *offset = got.next;
            });
            assert_eq!(error, Ok(ErrorCode::None));
            match self.order {
                Order::Fixed | Order::Session => {}
                Order::Rotating => listed.rotate_left(1),
                _ => listed.sort_by_key(|(partition, _)| served.contains(partition)),
            }
            timer::sleep(self.record_time * (arrived.len() - before) as u32).await;
        }
        arrived
    }
}

/// Starts a broker whose partitions have all their records only in the bucket.
fn cold_stage(shards: usize, partitions: i32, cache_bytes: usize, latency: Duration) -> Stage {
    let settings = [
        ("weir.remote.object.bytes", &*(4 * CHUNK_BYTES).to_string()),
        ("weir.remote.cache.bytes", &*cache_bytes.to_string()),
        ("weir.shards.active.min", &*shards.to_string()),
        ("weir.remote.upload.interval.ms", "3600000"),
        ("remote.log.manager.task.interval.ms", "500"),
        ("log.retention.check.interval.ms", "500"),
        ("log.segment.bytes", "1000000"),
    ];
    let mut stage = Stage::with_shards(0, shards, &settings);
    // The checker would read the whole store before each upload.
    stage.store.clear_faults();
    stage.create_topic_with(partitions, 1, vec![("remote.storage.enable", "true".to_owned())]);
    stage.pass(500);
    let mut peer = stage.run.peer_of(1);
    stage.run.run_client(async move |_| {
        let batch = batch_of(&[0; VALUE_BYTES], None);
        for _ in 0..BATCHES {
            let batches = (0..partitions).map(|partition| (partition, &batch[..]));
            let body = |out: &mut Vec<u8>| {
                produce::put_request(out, 9, -1, 1000, TopicRef::Name(TOPIC), batches);
            };
            peer.exchange(ApiKey::Produce, 9, body).await.unwrap();
        }
    });
    stage.set("local.retention.ms", "1");
    stage.pass(4_000);
    assert_eq!(stage.local_start(1), BATCHES, "the records are only in the bucket");
    let delay = Fault::Delay(latency);
    stage.store.set_faults(move |request| is_data(request, Operation::Get).then_some(delay));
    stage.store.take_requests();
    stage
}

/// The bytes of data objects that the broker has requested since the last call.
fn downloaded(stage: &Stage) -> u64 {
    let requests = stage.store.take_requests();
    let gets = requests.iter().filter(|request| is_data(request, Operation::Get));
    gets.filter_map(|get| get.range.clone()).map(|range| range.end - range.start).sum()
}

/// Runs the consumers at the same time, and returns the result of each.
fn consume(stage: &mut Stage, consumers: &[Consumer]) -> Vec<Vec<i32>> {
    let results = Rc::new(RefCell::new(BTreeMap::new()));
    for (number, consumer) in consumers.iter().cloned().enumerate() {
        let (mut peer, results, machine) =
            (stage.run.peer_of(1), Rc::clone(&results), stage.machine(2));
        stage.run.world.start(machine, async move || {
            let arrived = consumer.run(&mut peer).await;
            results.borrow_mut().insert(number, arrived);
            std::future::pending::<()>().await;
        });
    }
    let deadline = stage.run.world.now() + Duration::from_secs(100);
    while results.borrow().len() < consumers.len() {
        assert!(stage.run.world.now() < deadline, "a consumer starves: {consumers:?}");
        stage.pass(100);
    }
    results.take().into_values().collect()
}

fn read_wide_topic(seed: u64) {
    use Order::{Fixed, OmitsBuffered, Rotating, ServedLast, Session};
    let orders = [Rotating, Session, OmitsBuffered, ServedLast, Fixed];
    let mut random = Random::new(seed);
    let (shards, count) = (1 + random.below(3) as usize, 1 + random.below(3) as i32);
    let (each, is_one_group) = (24 + random.below(24) as i32, random.one_in(2));
    let latency = Duration::from_millis([0, 5, 40][random.below(3) as usize]);
    let consumers = (0..count).map(|number| {
        let first = if is_one_group { number * each } else { 0 };
        let order = orders[(seed as usize + number as usize) % orders.len()];
        Consumer::generate(&mut random, order, first..first + each)
    });
    let consumers: Vec<_> = consumers.collect();
    let partitions = if is_one_group { count * each } else { each };
    let mut stage = cold_stage(shards, partitions, CACHE_BYTES, latency);
    let results = consume(&mut stage, &consumers);
    let consumed = results.iter().map(Vec::len).sum::<usize>() * VALUE_BYTES;
    let ratio = downloaded(&stage) as f64 / consumed as f64;
    assert!(ratio <= 1.2, "{ratio:.2} bytes per byte with {shards} shards: {consumers:?}");
    assert!(stage.metric(1, "weir_remote_cache_bytes") <= CACHE_BYTES as f64);
    // As in Kafka, a client that never changes its order must accept that the last partitions wait.
    // A consumer also advances faster in the partitions that another one has downloaded.
    let is_even = |consumer: &Consumer| consumer.order != Fixed && (is_one_group || count == 1);
    for (consumer, arrived) in consumers.iter().zip(results).filter(|(it, _)| is_even(it)) {
        let started: BTreeSet<_> = arrived[..arrived.len() * 2 / 3].iter().collect();
        assert_eq!(started.len(), each as usize, "a partition starves: {consumer:?}");
    }
}

#[test]
fn consumers_of_many_partitions_download_each_record_about_once() {
    run_seeds("wide_reads", 5, read_wide_topic, |(), ()| ());
}

/// Consumers that have taken one record of a chunk each, and together hold the whole cache.
fn stopping_consumers(count: i32) -> Vec<Consumer> {
    let stopping = |partition| {
        let mut consumer = Consumer { records_max: 1, ..Consumer::fast(partition..partition + 1) };
        consumer.limits.max_bytes = 1;
        consumer
    };
    (0..count).map(stopping).collect()
}

#[test]
fn consumers_that_stop_fetching_do_not_pin_the_cache() {
    let mut stage = cold_stage(2, 20, CACHE_BYTES, Duration::ZERO);
    consume(&mut stage, &stopping_consumers(15));
    let began = stage.run.world.now();
    consume(&mut stage, &[Consumer::fast(15..20)]);
    let waited = Duration::from_nanos(stage.run.world.now().since(began));
    assert!(waited < Duration::from_secs(3), "{waited:?}");
}

#[test]
fn paused_partitions_do_not_stop_the_other_partitions_of_their_consumer() {
    let mut stage = cold_stage(1, 30, CACHE_BYTES, Duration::ZERO);
    let mut peer = stage.run.peer_of(1);
    let finished = stage.run.run_client(async move |_| {
        let mut finished = 0;
        for consumer in stopping_consumers(30) {
            finished += consumer.run(&mut peer).await.len();
        }
        finished
    });
    assert_eq!(finished, 30);
}

#[test]
fn timestamp_lookups_overlap_and_leave_the_chunks_of_consumers_in_the_cache() {
    const LOOKUPS: i32 = 32;
    const LATENCY: Duration = Duration::from_millis(50);
    // The cache has room for 45 chunks, so the second round of lookups must evict.
    let mut stage = cold_stage(1, 2 * LOOKUPS + 1, 3 * CACHE_BYTES, LATENCY);
    let mut peers: Vec<_> = (0..LOOKUPS).map(|_| stage.run.peer_of(1)).collect();
    let (mut reader, store) = (stage.run.peer_of(1), stage.store.clone());
    stage.run.run_client(async move |_| {
        let mut read = async |offset| {
            let got = reader.fetch_within(TOPIC, &[(2 * LOOKUPS, offset)], false, 1, 300).await;
            assert_eq!(got.unwrap()[0].next, offset + 1);
        };
        read(0).await;
        for first in [0, LOOKUPS] {
            let (began, found) = (clock::now(), Cell::new(0));
            let look_up = async |(peer, partition_index): (&mut Peer, i32)| {
                let partition =
                    ListOffsetsPartition { partition_index, timestamp: 0, ..Default::default() };
                let topic =
                    ListOffsetsTopic { name: TOPIC.to_owned(), partitions: vec![partition] };
                let request = ListOffsetsRequest {
                    replica_id: -1,
                    topics: vec![topic],
                    ..Default::default()
                };
                let response: ListOffsetsResponse = peer.request(&request, 5).await.unwrap();
                found.update(|count| {
                    count + i32::from(response.topics[0].partitions[0].offset == 0)
                });
            };
            runtime::all(peers.iter_mut().zip(first..).map(look_up).collect()).await;
            // A lookup reads a footer, and then a chunk.
            let took = Duration::from_nanos(clock::now().since(began));
            assert!(found.get() == LOOKUPS && took < 3 * LATENCY, "{found:?} in {took:?}");
        }
        store.take_requests();
        read(1).await;
    });
    assert_eq!(downloaded(&stage), 0);
}
