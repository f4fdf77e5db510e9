//! Generated consumers against the real cache, at the sizes of production. The chunks have no bytes.

use crate::admission::{ConsumerId, Fetch, Progress};
use crate::cache::{Availability, CachedChunk, Charge, ChunkCache, Key};
use crate::{Chunk, ObjectName};
use model::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use runtime::buffer::SharedBytes;
use runtime::clock::Nanos;
use runtime::random::Random;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

const MIB: usize = 1 << 20;
const CACHE_BYTES: usize = 256 * MIB;
const STEP: Duration = Duration::from_millis(10);

/// A cache whose downloads take a fixed time. Each offset has one byte, and each chunk 1 MiB.
struct Broker {
    cache: Arc<ChunkCache>,
    now: Nanos,
    latency: Duration,
    queued: VecDeque<Key>,
    running: VecDeque<(Key, Charge, Nanos)>,
    downloaded: usize,
}

struct Consumer {
    fetch: Fetch,
    positions: Vec<(TopicPartition, Offset)>,
    /// Whether it rotates its partitions by one, or else moves the served ones to the end.
    rotates: bool,
    bytes_per_s: usize,
    next_fetch_at: Nanos,
    consumed: usize,
}

impl Broker {
    fn new(latency: Duration) -> Self {
        let (cache, (queued, running)) = (ChunkCache::new(CACHE_BYTES), Default::default());
        Self { cache, now: Nanos(0), latency, queued, running, downloaded: 0 }
    }

    fn download(&mut self, id: TopicPartition, offset: Offset) {
        let base = Offset(offset.0 / MIB as i64 * MIB as i64);
        let (end, bytes) = (base.plus(MIB as i64), MIB as u32);
        let chunk = Chunk { base, end, position: 0, bytes, crc: 0, max_timestamp: 0 };
        let object = ObjectName { generation: 0, epoch: LeaderEpoch(0), base, random: 0 };
        self.queued.extend(self.cache.begin(id, object, &chunk));
    }

    fn step(&mut self) {
        while let Some(charge) =
            self.queued.front().and_then(|key| self.cache.reserve(*key, true, self.now))
        {
            self.running.push_back((self.queued.pop_front().unwrap(), charge, self.now));
            self.downloaded += MIB;
        }
        assert!(self.cache.used() <= CACHE_BYTES);
        self.now = self.now + STEP;
        while let Some((key, charge, began)) =
            self.running.pop_front_if(|(.., began)| self.now >= *began + self.latency)
        {
            let (bytes, downloaded) = (SharedBytes::copy_of(&[]), (began, self.now));
            let (end, aborted) = (key.1, Vec::new());
            let chunk = CachedChunk { bytes, end, aborted, window: 1, downloaded, _charge: charge };
            self.cache.end(key, Some(Arc::new(chunk)));
        }
        self.cache.trim(self.now);
    }

    fn run(&mut self, consumers: &mut [Consumer], seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            for consumer in consumers.iter_mut() {
                if self.now >= consumer.next_fetch_at {
                    consumer.fetch(self);
                }
            }
            self.step();
        }
    }
}

impl Consumer {
    fn new(number: u8, partitions: i32, limits: (usize, usize), bytes_per_s: usize) -> Self {
        let (consumer, topic_id) = (ConsumerId::of(&number), TopicId([number; 16]));
        let start =
            |index| (TopicPartition { topic_id, partition: PartitionIndex(index) }, Offset(0));
        Self {
            fetch: Fetch {
                consumer,
                number: 0,
                bytes_max: limits.0,
                partition_bytes_max: limits.1,
            },
            positions: (0..partitions).map(start).collect(),
            rotates: number.is_multiple_of(2),
            bytes_per_s,
            next_fetch_at: Nanos(0),
            consumed: 0,
        }
    }

    fn fetch(&mut self, broker: &mut Broker) {
        self.fetch.number += 1;
        let (mut total, mut served, now) = (0, Vec::new(), broker.now);
        for (id, offset) in &mut self.positions {
            match broker.cache.request(self.fetch, (*id, *offset), MIB, now) {
                Availability::Cached if total < self.fetch.bytes_max => {
                    let chunk = broker.cache.find(*id, *offset).unwrap();
                    let limit = self.fetch.partition_bytes_max.min(self.fetch.bytes_max - total);
                    let bytes = limit.min(chunk.end.since(*offset) as usize);
                    (*offset, total) = (offset.plus(bytes as i64), total + bytes);
                    let is_finished = *offset == chunk.end;
                    let read =
                        (bytes, if is_finished { Progress::Finished } else { Progress::Started });
                    broker.cache.on_read((self.fetch.consumer, *id), &chunk, read, now);
                    served.push(*id);
                }
                Availability::Download => broker.download(*id, *offset),
                Availability::Cached | Availability::Postponed(_) => {}
            }
        }
        if self.rotates {
            self.positions.rotate_left(1);
        } else {
            self.positions.sort_by_cached_key(|(id, _)| served.contains(id));
        }
        self.consumed += total;
        let busy = Duration::from_secs_f64(total as f64 / self.bytes_per_s as f64);
        self.next_fetch_at = now + busy.max(5 * STEP);
    }

    /// The difference between its furthest and its least advanced partition.
    fn spread(&self) -> usize {
        let offsets = || self.positions.iter().map(|(_, offset)| offset.0 as usize);
        offsets().max().unwrap() - offsets().min().unwrap()
    }
}

#[test]
fn downloads_exceed_what_generated_consumers_read_only_by_a_tenth_and_their_first_window() {
    for seed in 0..8 {
        let mut random = Random::new(seed);
        let mut any = |values: &[usize]| values[random.below(values.len() as u64) as usize];
        let mut broker = Broker::new(Duration::from_millis(any(&[10, 100]) as u64));
        let count = any(&[1, 1, 3]);
        let generate = |number| {
            let limits = (any(&[MIB, 50 * MIB]), any(&[MIB / 16, 3 * MIB / 4, MIB]));
            let (partitions, rate) = (any(&[300, 1000]) / count, any(&[5, 25, 100]) * MIB);
            Consumer::new(seed as u8 + number as u8, partitions as i32, limits, rate)
        };
        let mut consumers: Vec<_> = (0..count).map(generate).collect();
        broker.run(&mut consumers, 15);
        let consumed: usize = consumers.iter().map(|consumer| consumer.consumed).sum();
        let (downloaded, allowed) = (broker.downloaded, consumed * 11 / 10 + count * 32 * MIB);
        assert!(downloaded <= allowed, "seed {seed}: {downloaded} bytes for {consumed}");
        for consumer in &consumers {
            assert!(consumer.consumed > 50 * MIB, "seed {seed}: {} bytes", consumer.consumed);
            assert!(consumer.spread() <= 2 * MIB, "seed {seed}: {} bytes", consumer.spread());
        }
    }
}

#[test]
fn window_of_a_fast_consumer_grows_to_its_share_and_leaves_room_for_another_consumer() {
    let mut broker = Broker::new(Duration::from_millis(500));
    let fast = |number| Consumer::new(number, 300, (500 * MIB, MIB), usize::MAX);
    let mut consumers = vec![fast(0)];
    broker.run(&mut consumers, 5);
    assert!(consumers[0].consumed > 1000 * MIB, "{}", consumers[0].consumed);
    consumers.push(fast(1));
    broker.run(&mut consumers, 5);
    assert!(consumers[1].consumed > 400 * MIB, "{}", consumers[1].consumed);
}

#[test]
fn slow_consumer_keeps_its_chunks_while_a_fast_one_replaces_the_rest_of_the_cache() {
    let mut broker = Broker::new(STEP);
    let slow = Consumer::new(0, 300, (50 * MIB, MIB / 4), MIB / 2);
    let mut consumers = [slow, Consumer::new(1, 100, (50 * MIB, MIB), usize::MAX)];
    let mut started = 0;
    for _ in 0..25 {
        broker.run(&mut consumers, 1);
        for (id, offset) in consumers[0].positions.iter().filter(|(_, at)| at.0 % MIB as i64 > 0) {
            assert!(broker.cache.find(*id, *offset).is_some());
            started += 1;
        }
    }
    let [slow, fast] = consumers.each_ref().map(|consumer| consumer.consumed);
    assert!(started > 0 && slow >= 12 * MIB && fast > 10 * CACHE_BYTES, "{slow} and {fast}");
}

#[test]
fn failing_partitions_do_not_stop_the_other_partitions_of_their_consumer() {
    let (broker, consumer) = (Broker::new(STEP), Consumer::new(0, 17, (MIB, MIB), MIB));
    let request = |position: &_| broker.cache.request(consumer.fetch, *position, MIB, broker.now);
    let (last, others) = consumer.positions.split_last().unwrap();
    assert!(others.iter().all(|position| request(position) == Availability::Download));
    assert!(matches!(request(last), Availability::Postponed(_)));
    broker.cache.on_failure(consumer.fetch.consumer, others[0].0);
    assert_eq!(request(last), Availability::Download);
}
