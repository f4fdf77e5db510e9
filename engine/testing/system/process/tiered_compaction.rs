//! Compaction of tiered topics in a directory that serves as the bucket.

use crate::common::body;
use crate::common::transactional::Transactional;
use crate::tiered_broker::{EARLIEST_LOCAL, LATEST, LATEST_TIERED, TieredBroker, directory_store};
use model::{BatchBuilder, Compression, ErrorCode, Producer, RecordBatch, TopicId};
use std::collections::BTreeMap;
use std::path::Path;
use testkit::eventually;
use wire::ApiKey;
use wire::fetch::{self, FetchLimits, FetchPosition, Fetched};

/// The configs of a compacted, tiered topic. Local retention keeps everything, so only compaction
/// evicts local segments.
const COMPACTED: &str = "remote.storage.enable=true cleanup.policy=compact segment.bytes=8192 \
    retention.ms=-1 min.cleanable.dirty.ratio=0";
/// The key of filler records, which the tests write only to make segments roll.
const FILLER: u32 = u32::MAX;

/// A key, with a value unless the record is a tombstone.
type Pair = (u32, Option<u32>);

/// What a read_committed consumer receives from the whole partition.
#[derive(Default)]
struct Scan {
    /// The committed records by offset, without the filler records that only make segments roll.
    records: BTreeMap<i64, Pair>,
    /// The number of aborted records, which the consumer skips.
    skipped: i32,
    markers: usize,
    /// The producer ids of the batches without records.
    emptied: Vec<i64>,
    next: i64,
}

impl Scan {
    fn add(&mut self, part: &Fetched<'_>) {
        assert_eq!(part.error, ErrorCode::None);
        let mut aborted: Vec<_> = part.aborted.collect();
        let (mut rest, mut hidden, mut scratch) = (part.records, Vec::new(), Vec::new());
        while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
            assert!(batch.crc_matches() && batch.last_offset().0 >= self.next);
            (rest, self.next) = (tail, batch.last_offset().0 + 1);
            let begun = aborted.extract_if(.., |aborted| aborted.first_offset < self.next);
            hidden.extend(begun.map(|aborted| aborted.producer_id));
            if batch.is_control() {
                hidden.retain(|id| *id != batch.producer_id());
                self.markers += 1;
            } else if batch.record_count() == 0 {
                self.emptied.push(batch.producer_id());
            } else if batch.is_transactional() && hidden.contains(&batch.producer_id()) {
                self.skipped += batch.record_count();
            } else {
                for record in batch.records(&mut scratch).unwrap().map(Result::unwrap) {
                    let number = |bytes: &[u8]| u32::from_be_bytes(*bytes.first_chunk().unwrap());
                    let pair = (number(record.key.unwrap()), record.value.map(number));
                    let offset = batch.base_offset().0 + i64::from(record.offset_delta);
                    self.records.extend((pair.0 != FILLER).then_some((offset, pair)));
                }
            }
        }
    }

    fn pairs(&self) -> Vec<Pair> {
        self.records.values().copied().collect()
    }
}

/// The table that a consumer builds from records.
fn table(records: &BTreeMap<i64, Pair>) -> BTreeMap<u32, u32> {
    let newest: BTreeMap<u32, Option<u32>> = records.values().copied().collect();
    newest.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

fn batch(pairs: &[Pair], producer: Option<(Producer, i32, bool)>, codec: Compression) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    builder.begin(1_000);
    if let Some((producer, sequence, is_transactional)) = producer {
        builder.set_producer(producer, sequence, is_transactional);
    }
    for (key, value) in pairs {
        let value = value.map(|value| value.to_be_bytes().repeat(25));
        builder.push(1_000, Some(&key.to_be_bytes()), value.as_deref(), &[]);
    }
    builder.finish(codec).to_vec()
}

fn store_with(settings: &str) -> impl Fn(&Path) -> String {
    move |dir| {
        format!(
            "{} weir.journal.bytes=0 weir.remote.snapshot.interval.ms=100 {settings}",
            directory_store(dir)
        )
    }
}

/// Helpers that write, compact and read the compacted, tiered topic `t`.
impl TieredBroker {
    fn compacted(broker_settings: &str, topic_settings: &str) -> Self {
        let mut broker = Self::start(store_with(broker_settings));
        assert_eq!(broker.create("t", &format!("{COMPACTED} {topic_settings}")), Ok(()));
        broker
    }

    fn send(&mut self, batch: &[u8]) -> i64 {
        let (error, base) = self.client.produce("t", -1, batch).unwrap();
        assert_eq!(error, 0);
        base
    }

    fn put(&mut self, pairs: &[Pair]) -> i64 {
        self.send(&batch(pairs, None, Compression::None))
    }

    fn put_in_transaction(&mut self, producer: Producer, sequence: i32, pairs: &[Pair]) {
        let batch = batch(pairs, Some((producer, sequence, true)), Compression::None);
        assert_eq!(self.client.write(12, "x", 0, &batch).0, ErrorCode::None);
    }

    fn end_transaction(&mut self, producer: &mut Producer, commit: bool) {
        let response = self.client.end(5, "x", *producer, commit);
        assert_eq!(response.error_code, 0);
        producer.epoch = response.producer_epoch;
    }

    /// Writes filler records until all earlier records are in closed segments, and returns the end
    /// offset from before the filler records.
    fn roll(&mut self) -> i64 {
        let end = self.offset(LATEST);
        (0..3).for_each(|_| _ = self.put(&[(FILLER, Some(0)); 40]));
        end
    }

    /// Waits until all records written so far are compacted in the object store, which also evicts
    /// them from the local disk.
    fn compact(&mut self) {
        let end = self.roll();
        eventually("the compaction", || self.offset(EARLIEST_LOCAL) >= end);
    }

    fn scan(&mut self) -> Scan {
        let limits = FetchLimits {
            max_wait_ms: 100,
            min_bytes: 1,
            max_bytes: 1 << 20,
            partition_max_bytes: 1 << 20,
            read_committed: true,
        };
        let (mut scan, end) = (Scan::default(), self.client.end_offset(0, true));
        eventually("the end of the partition", || {
            loop {
                let offset = scan.next;
                let frame = self.client.frame(ApiKey::Fetch, 12, |out| {
                    let requested = [FetchPosition { partition: 0, offset }];
                    fetch::put_request(out, 12, limits, "t", TopicId::ZERO, &requested);
                });
                self.client.send(&frame);
                let payload = self.client.receive().unwrap();
                let response = body(&payload, ApiKey::Fetch, 12);
                fetch::read_response(response, 12, |part| scan.add(&part)).unwrap();
                if scan.next >= end || scan.next == offset {
                    return scan.next >= end;
                }
            }
        });
        scan
    }

    /// Writes filler records and waits for their upload, three times. Each run of the broker's
    /// upload task also compacts the topic, if compaction is due.
    fn await_rounds(&mut self) {
        for _ in 0..3 {
            let end = self.roll();
            eventually("the upload", || self.offset(LATEST_TIERED) >= end);
        }
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_local_tombstone_deletes_a_remote_value_and_then_expires_without_writes() {
    let mut broker = TieredBroker::compacted("", "delete.retention.ms=0");
    broker.put(&[(1, Some(10)), (2, Some(20)), (2, Some(21))]);
    broker.compact();
    broker.put(&[(1, None)]);
    assert_eq!(broker.scan().pairs(), [(1, Some(10)), (2, Some(21)), (1, None)]);
    broker.restart(store_with(""));
    broker.roll();
    eventually("the removal of the tombstone", || {
        let scan = broker.scan();
        assert_eq!(scan.records[&2], (2, Some(21)));
        scan.records.len() == 1
    });
    broker.restart(store_with(""));
    assert_eq!(broker.scan().pairs(), [(2, Some(21))]);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn tombstone_stays_until_delete_retention_ends_and_compaction_merges_small_objects() {
    let mut broker = TieredBroker::compacted("", "");
    broker.put(&[(1, Some(10))]);
    for _ in 0..4 {
        broker.put(&[(1, None)]);
        broker.compact();
    }
    broker.compact();
    assert_eq!(broker.scan().pairs(), [(1, None)]);
    eventually("the merge", || broker.objects().len() <= 2);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn compaction_does_not_rewrite_a_remote_object_that_loses_no_record() {
    let mut broker = TieredBroker::compacted("", "");
    for first in (0..600).step_by(30) {
        broker.put(&Vec::from_iter((first..first + 30).map(|key| (key, Some(key)))));
    }
    broker.compact();
    broker.compact();
    broker.compact();
    let first = broker.objects().remove(0);
    broker.put(&[(599, Some(0))]);
    broker.compact();
    assert_eq!(broker.scan().records.len(), 600);
    assert_eq!(broker.objects()[0], first);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn aborted_records_replace_no_value_and_txn_markers_stay_while_their_records_do() {
    let mut broker = TieredBroker::compacted("", "delete.retention.ms=0");
    let mut producer = broker.client.init(Some("x")).unwrap();
    // Each transaction spans several objects, which are too large to merge.
    for (keys, commit) in [(0..300, true), (0..300, false), (300..301, true)] {
        let pairs = Vec::from_iter(keys.map(|key| (key, Some(u32::from(commit)))));
        for (sequence, pairs) in (0..).step_by(30).zip(pairs.chunks(30)) {
            broker.put_in_transaction(producer, sequence, pairs);
        }
        broker.end_transaction(&mut producer, commit);
    }
    let committed = Vec::from_iter((0..301).map(|key| (key, Some(1))));
    eventually("the removal of the abort marker", || {
        broker.compact();
        let scan = broker.scan();
        assert_eq!((scan.pairs(), scan.skipped), (committed.clone(), 0));
        scan.markers <= 2
    });
    broker.compact();
    broker.compact();
    broker.restart(store_with(""));
    let scan = broker.scan();
    assert_eq!((scan.pairs(), scan.markers), (committed, 2));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_marker_of_a_commit_survives_compaction_while_its_records_are_in_an_earlier_object() {
    let mut broker = TieredBroker::compacted("", "delete.retention.ms=0");
    let mut producer = broker.client.init(Some("x")).unwrap();
    broker.put_in_transaction(producer, 0, &[(0, Some(0))]);
    for first in (1..400).step_by(30) {
        broker.put(&Vec::from_iter((first..first + 30).map(|key| (key, Some(key)))));
    }
    broker.end_transaction(&mut producer, true);
    (0..4).for_each(|_| broker.compact());
    assert_eq!(broker.scan().markers, 1);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn the_last_batch_of_a_producer_survives_compaction_as_an_empty_batch_to_detect_retries() {
    let mut broker = TieredBroker::compacted("", "");
    let producer = broker.client.init(None).unwrap();
    let sent =
        |sequence| batch(&[(1, Some(0))], Some((producer, sequence, false)), Compression::Lz4);
    assert_eq!((broker.send(&sent(0)), broker.send(&sent(1))), (0, 1));
    broker.put(&[(1, Some(1))]);
    broker.compact();
    broker.restart(store_with(""));
    let scan = broker.scan();
    assert_eq!(scan.pairs(), [(1, Some(1))]);
    assert_eq!(scan.emptied.iter().filter(|id| **id == producer.id.0).count(), 1);
    assert_eq!(broker.send(&sent(1)), 1, "the retry is a duplicate");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn nothing_is_compacted_without_the_cleaner_or_within_the_minimum_lag() {
    let mut broker = TieredBroker::compacted("log.cleaner.enable=false", "");
    let both = [(1, Some(10)), (1, Some(11))];
    broker.put(&both);
    broker.await_rounds();
    assert_eq!(broker.alter("min.compaction.lag.ms=86400000"), Ok(()));
    broker.restart(store_with(""));
    broker.await_rounds();
    assert_eq!((broker.scan().pairs(), broker.offset(EARLIEST_LOCAL)), (both.to_vec(), 0));
    assert_eq!(broker.alter("min.compaction.lag.ms=0"), Ok(()));
    eventually("the compaction", || broker.scan().pairs() == both[1..]);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_corrupt_object_stops_compaction_but_not_uploads() {
    let mut broker = TieredBroker::compacted("log.cleaner.enable=false", "");
    broker.put(&[(1, Some(10)), (1, Some(11))]);
    broker.await_rounds();
    let (_, path) = broker.objects().remove(0);
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    broker.restart(store_with(""));
    eventually("the report", || broker.metric("weir_remote_corrupt_objects_total") > 0.0);
    broker.await_rounds();
    assert_eq!((broker.scan().records.len(), broker.offset(EARLIEST_LOCAL)), (2, 0));
}

/// The cleaner's deduplication map holds only 126 of the 400 keys, so most compaction passes end in
/// the middle of a remote object.
#[test]
#[ignore = "slow: cargo xtask check"]
fn random_writes_and_kills_leave_each_key_of_a_compacted_topic_with_its_latest_value() {
    const SMALL_MAP: &str = "log.cleaner.dedupe.buffer.size=4096";
    let (mut random, _) = runtime::random::for_fuzzing();
    let mut broker = TieredBroker::compacted(SMALL_MAP, "delete.retention.ms=0");
    let (mut model, mut value) = (BTreeMap::new(), 0);
    let mut producer = broker.client.init(Some("x")).unwrap();
    for _ in 0..5 {
        for _ in 0..30 {
            let mut pair = |_| {
                value += 1;
                (random.below(400) as u32, (!random.one_in(4)).then_some(value))
            };
            let pairs: Vec<Pair> = (0..20).map(&mut pair).collect();
            let (base, kind) = (broker.offset(LATEST), random.below(6));
            if kind < 2 {
                broker.put_in_transaction(producer, 0, &pairs);
                broker.end_transaction(&mut producer, kind == 1);
            } else {
                let codec = if kind == 2 { Compression::Zstd } else { Compression::None };
                broker.send(&batch(&pairs, None, codec));
            }
            if kind != 0 {
                model.extend((base..).zip(pairs));
            }
        }
        std::thread::sleep(std::time::Duration::from_millis(random.below(300)));
        // Without the cleaner, no tombstone can expire while the scan runs.
        broker.restart(store_with("log.cleaner.enable=false"));
        let scan = broker.scan();
        assert!(scan.records.iter().all(|(offset, pair)| model.get(offset) == Some(pair)));
        assert_eq!(table(&scan.records), table(&model));
        broker.restart(store_with(SMALL_MAP));
        producer = broker.client.init(Some("x")).unwrap();
    }
    broker.compact();
    let expected = table(&model);
    eventually("the removal of all tombstones", || broker.scan().records.len() == expected.len());
    assert_eq!(table(&broker.scan().records), expected);
}
