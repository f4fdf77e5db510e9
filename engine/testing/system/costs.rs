//! Checks that the cost of a request follows its response, and not the backlog or the number of
//! partitions.
//!
//! The broker runs in this process. The counters sit below all handlers, in the I/O back end, the
//! chunks, the allocator and the batch parser, so a new scan is counted without further work.

use crate::common::backlog::{self, Tls};
use crate::common::sharer::{ShareConsumer, set_group_config};
use crate::common::transactional::Transactional;
use crate::common::{Client, body, temporary};
use crate::{InProcessBroker, exclusive};
use model::{BatchBuilder, Compression, ErrorCode, LeaderEpoch, Producer, TopicId};
use std::io::Read;
use wire::ApiKey;
use wire::fetch::{self, FetchLimits, FetchPosition};
use wire::messages::*;

/// The smaller backlog, in batches of one record. It fills whole index intervals, so that a request
/// for the end of either backlog starts equally far from an index entry.
const BATCHES: i64 = 1024;
const BATCH_BYTES: usize = 256;
/// A batch of this number of records bypasses the journal.
const BULK_RECORDS: i32 = 400;
/// The partitions of topic `t`. Both have the backlog, and transactions surround it in the second.
const PLAIN: i32 = 0;
const TRANSACTIONAL: i32 = 1;

/// The name of each counter, its reader, and the growth that is tolerated beyond a quarter.
const COUNTERS: [(&str, fn() -> u64, u64); 4] = [
    ("bytes read", read_bytes, 4096),
    ("bytes copied", runtime::copied_bytes, 4096),
    ("bytes allocated", runtime::allocations::bytes, 4096),
    ("batches visited", model::visits::count, 16),
];

fn read_bytes() -> u64 {
    let io = runtime::process_io_counters();
    io.read_bytes + io.spliced_bytes
}

/// The counts of each kind of request, in the order of `COUNTERS`.
#[derive(Default)]
struct Costs(Vec<(String, [u64; 4])>);

impl Costs {
    /// Keeps the lowest counts of a few requests, which excludes warm-up and background work.
    fn measure(&mut self, name: &str, mut request: impl FnMut()) {
        let (read, mut lowest) = (|| COUNTERS.map(|(_, read, _)| read()), [u64::MAX; 4]);
        for _ in 0..5 {
            let before = read();
            request();
            let after = read();
            lowest = std::array::from_fn(|at| lowest[at].min(after[at] - before[at]));
        }
        self.0.push((name.to_owned(), lowest));
    }
}

/// Builds a batch. A transactional one has a producer and a sequence number.
fn batch(timestamp: i64, transaction: Option<(Producer, i32)>, records: i32) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    builder.begin(timestamp);
    if let Some((producer, sequence)) = transaction {
        builder.set_producer(producer, sequence, true);
    }
    (0..records).for_each(|_| builder.push(timestamp, None, Some(&[7; BATCH_BYTES - 70]), &[]));
    builder.finish(Compression::None).to_vec()
}

fn write(client: &mut Client, id: &str, producer: Producer, sequence: i32, records: i32) {
    let batch = batch(runtime::clock::unix_ms(), Some((producer, sequence)), records);
    testkit::eventually("the previous transaction is complete", || {
        client.write(12, id, TRANSACTIONAL, &batch).0 == ErrorCode::None
    });
}

fn end(client: &mut Client, id: &str, producer: &mut Producer, commit: bool) {
    let response = client.end(5, id, *producer, commit);
    assert_eq!(response.error_code, 0);
    producer.epoch = response.producer_epoch;
}

/// Starts a producer whose transactions outlast the test.
fn init(client: &mut Client, id: &str) -> Producer {
    client.init_with_timeout(Some(id), 900_000).unwrap()
}

/// Writes the backlog, whose timestamps count up from `first_ms`. One long transaction spans it.
fn fill(client: &mut Client, scale: i64, first_ms: i64) {
    client.create("t", 2);
    let (mut long, mut short) = (init(client, "long"), init(client, "short"));
    write(client, "long", long, 0, 1);
    (0..10).for_each(|number| write(client, "short", short, number * 50, 50));
    end(client, "short", &mut short, true);
    for first in (0..BATCHES * scale).step_by(128) {
        for offset in first..first + 128 {
            let batch = batch(first_ms + offset, None, 1);
            assert_eq!(batch.len(), BATCH_BYTES);
            let frame = client.produce_frame("t", 1, &[(PLAIN, &batch), (TRANSACTIONAL, &batch)]);
            client.send(&frame);
        }
        for _ in 0..128 {
            assert!(client.read_produce_response().unwrap().iter().all(|result| result.1 == 0));
        }
    }
    // The index covers only the batches in segment files. A bulk write puts all of them there, so
    // that the counts do not depend on the timing of earlier writes.
    assert_eq!(client.produce("t", -1, &batch(first_ms, None, BULK_RECORDS)).unwrap().0, 0);
    for _ in 0..10 * scale {
        write(client, "short", short, 0, 1);
        end(client, "short", &mut short, false);
    }
    end(client, "long", &mut long, false);
    testkit::eventually("all transactions have ended", || {
        client.end_offset(TRANSACTIONAL, true) == client.end_offset(TRANSACTIONAL, false)
    });
}

fn fetch(client: &mut Client, partition: i32, offset: i64, bytes: i32) {
    let read_committed = partition == TRANSACTIONAL;
    let limits = FetchLimits {
        max_wait_ms: 0,
        min_bytes: 0,
        max_bytes: 50 << 20,
        partition_max_bytes: bytes,
        read_committed,
    };
    let position = [FetchPosition { partition, offset }];
    let frame = client.frame(ApiKey::Fetch, 12, |out| {
        fetch::put_request(out, 12, limits, "t", TopicId::ZERO, &position);
    });
    client.send(&frame);
    fetch::read_response(body(&client.receive().unwrap(), ApiKey::Fetch, 12), 12, |fetched| {
        assert!(!fetched.records.is_empty(), "{:?}", fetched.error);
        assert_eq!(fetched.aborted.count(), usize::from(read_committed));
    })
    .unwrap();
}

fn list_offset(client: &mut Client, timestamp: i64) -> i64 {
    let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: "t".to_owned(), partitions }];
    let response: ListOffsetsResponse =
        client.call(&ListOffsetsRequest { topics, ..Default::default() }, 7);
    response.topics[0].partitions[0].offset
}

fn measure_reads(costs: &mut Costs, address: &str, source: &str, end: i64, first_ms: i64) {
    let client = &mut Client::connect(address);
    for (name, partition, offset, bytes) in [
        ("the start", PLAIN, 10, 4096),
        ("128 KiB", PLAIN, 10, 128 << 10),
        ("the end", PLAIN, end - 10, 2048),
        ("committed records", TRANSACTIONAL, 0, 32 << 10),
    ] {
        let name = format!("Fetch of {name} from {source}");
        costs.measure(&name, || fetch(client, partition, offset, bytes));
    }
    for (name, timestamp, offset) in [
        ("the earliest offset", -2, 0),
        ("the latest offset", -1, end + i64::from(BULK_RECORDS)),
        ("the largest timestamp", -3, end - 1),
        ("an early timestamp", first_ms + 10, 10),
        ("a late timestamp", first_ms + end - 10, end - 10),
        ("a future timestamp", i64::MAX, -1),
    ] {
        let name = format!("ListOffsets of {name} from {source}");
        costs.measure(&name, || assert_eq!(list_offset(client, timestamp), offset));
    }
    for (partition, level) in [(PLAIN, "read_uncommitted"), (TRANSACTIONAL, "read_committed")] {
        let group = format!("{source}-{level}");
        assert_eq!(set_group_config(client, &group, "share.auto.offset.reset", "earliest"), 0);
        assert_eq!(set_group_config(client, &group, "share.isolation.level", level), 0);
        let mut consumer = ShareConsumer::join(Client::connect(address), &group, "member", "t");
        consumer.partition = partition;
        costs.measure(&format!("ShareFetch with {level} from {source}"), || {
            let acquired = consumer.fetch(Vec::new()).0;
            let records = acquired.iter().map(|one| one.last_offset - one.first_offset + 1);
            assert_eq!(records.sum::<i64>(), 100);
        });
    }
}

fn measure_others(costs: &mut Costs, broker: &InProcessBroker, end: i64, first_ms: i64) {
    let (client, name) = (&mut Client::connect(&broker.address), || "t".to_owned());
    costs.measure("OffsetForLeaderEpoch", || {
        let leader_epoch = Some(LeaderEpoch(0));
        let partitions = vec![OffsetForLeaderPartition { leader_epoch, ..Default::default() }];
        let topics = vec![OffsetForLeaderTopic { topic: name(), partitions }];
        let response: OffsetForLeaderEpochResponse =
            client.call(&OffsetForLeaderEpochRequest { topics, ..Default::default() }, 4);
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
    });
    costs.measure("DescribeProducers", || {
        let topic = DescribeProducersTopic { name: name(), partition_indexes: vec![TRANSACTIONAL] };
        let response: DescribeProducersResponse =
            client.call(&DescribeProducersRequest { topics: vec![topic] }, 0);
        assert_eq!(response.topics[0].partitions[0].active_producers.len(), 2);
    });
    costs.measure("DescribeLogDirs", || {
        let topics = Some(vec![DescribableLogDirTopic { topic: name(), partitions: vec![PLAIN] }]);
        let response: DescribeLogDirsResponse =
            client.call(&DescribeLogDirsRequest { topics, ..Default::default() }, 4);
        assert_eq!(response.results[0].topics[0].partitions.len(), 1);
    });
    let mut page = String::new();
    costs.measure("/metrics", || {
        let mut scraper = Client::connect(broker.metrics_address.as_ref().unwrap());
        scraper.send(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        page.clear();
        scraper.stream.read_to_string(&mut page).unwrap();
        assert!(page.contains("weir_connections"), "{page}");
    });
    let mut offset = end - 200;
    costs.measure("DeleteRecords", || {
        offset += 1;
        let partitions = vec![DeleteRecordsPartition { partition_index: PLAIN, offset }];
        let topics = vec![DeleteRecordsTopic { name: name(), partitions }];
        let response: DeleteRecordsResponse =
            client.call(&DeleteRecordsRequest { topics, timeout_ms: 60_000 }, 2);
        assert_eq!(response.topics[0].partitions[0].low_watermark, offset);
    });
    costs.measure("ListOffsets of a deleted timestamp", || {
        assert_eq!(list_offset(client, first_ms), offset);
    });
    for acks in [-1, 1] {
        costs.measure(&format!("Produce with acks={acks}"), || {
            assert_eq!(client.produce("t", acks, &batch(first_ms, None, 1)).unwrap().0, 0);
        });
    }
}

const SETTINGS: [(&str, &str); 5] = [
    ("weir.shards", "1"),
    ("weir.metrics.listen", "127.0.0.1:0"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
];

fn costs_at(scale: i64) -> Costs {
    let (dir, mut costs) = (temporary(), Costs::default());
    let (end, first_ms) = (BATCHES * scale, runtime::clock::unix_ms() - 60_000);
    let broker = InProcessBroker::start(dir.path(), &SETTINGS);
    fill(&mut Client::connect(&broker.address), scale, first_ms);
    measure_reads(&mut costs, &broker.address, "cache", end, first_ms);
    drop(broker);
    let broker = InProcessBroker::start(dir.path(), &SETTINGS);
    Client::connect(&broker.address).create("other", 100 * scale as i32);
    measure_reads(&mut costs, &broker.address, "disk", end, first_ms);
    measure_others(&mut costs, &broker, end, first_ms);
    costs
}

#[test]
fn same_response_costs_no_more_with_ten_times_the_backlog() {
    let _exclusive = exclusive();
    let mut grown = Vec::new();
    for ((request, small), (_, large)) in costs_at(1).0.into_iter().zip(costs_at(10).0) {
        println!("{request}: {small:?}, then {large:?}");
        for (at, (counter, _, tolerance)) in COUNTERS.into_iter().enumerate() {
            if large[at] > small[at] + small[at] / 4 + tolerance {
                grown.push(format!("{request}: {} {counter}, then {}", small[at], large[at]));
            }
        }
    }
    assert!(grown.is_empty(), "{grown:#?}");
}

/// The fetches in which `batches` of `bytes` in each partition arrive, by the rules of KIP-74.
fn fewest_fetches(partitions: i32, batches: usize, bytes: usize, limits: (i32, i32)) -> usize {
    let (mut left, mut fetches) = (vec![batches; partitions as usize], 0);
    while left.iter().any(|count| *count > 0) {
        let mut used = 0;
        for count in &mut left {
            let room = (limits.0 as usize).saturating_sub(used).min(limits.1 as usize);
            let taken = (room / bytes).max(usize::from(used == 0)).min(*count);
            (*count, used) = (*count - taken, used + taken * bytes);
        }
        fetches += 1;
    }
    fetches
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn backlog_takes_the_fewest_fetches_and_is_read_once_at_any_batch_and_fetch_size() {
    let (_exclusive, dir, keys) = (exclusive(), temporary(), temporary());
    let (tls, tls_address) = (Tls::new(keys.path()), testkit::free_address());
    let listeners = format!("PLAINTEXT://127.0.0.1:0,SSL://{tls_address}");
    let start = |direct: &str| {
        let own = [
            ("listeners", &*listeners),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", &tls.keystore),
            ("weir.scrub.interval.ms", "0"),
            ("weir.direct.io", direct),
        ];
        InProcessBroker::start(dir.path(), &[&SETTINGS[..], &own].concat())
    };
    let (broker, mut topics) = (start("true"), Vec::new());
    let client = &mut Client::connect(&broker.address);
    for value_bytes in [3_000, 16_000, 100_000, 600_000, 2_000_000] {
        for partitions in [1, 6] {
            let (name, mut bytes) = (format!("t-{value_bytes}-{partitions}"), 0);
            let batches = (12_000_000 / value_bytes / partitions as usize).max(2);
            backlog::create(client, &name, partitions, "");
            for (partition, key) in (0..partitions).flat_map(|p| (0..batches).map(move |k| (p, k)))
            {
                bytes = backlog::write(client, (&name, partition), key, value_bytes);
            }
            topics.push((name, partitions, batches, bytes));
        }
    }
    drop(broker);
    let mut wrong = Vec::new();
    for path in ["zero-copy", "TLS", "copy"] {
        let broker = start(if path == "copy" { "false" } else { "true" });
        let mut plain = Client::connect(&broker.address).stream;
        let mut encrypted = tls.connect(&tls_address);
        for (name, partitions, batches, bytes) in &topics {
            for limits in [(50 << 20, 90_000), (50 << 20, 1 << 20), (5 << 20, 10 << 20)] {
                let (topic, before) = ((&**name, *partitions, *batches as i64), read_bytes());
                let responses = match path {
                    "TLS" => backlog::read_all(&mut encrypted, topic, limits),
                    _ => backlog::read_all(&mut plain, topic, limits),
                };
                let (read, returned) = (read_bytes() - before, responses.iter().sum::<usize>());
                let (fetches, fewest) =
                    (responses.len(), fewest_fetches(*partitions, *batches, *bytes, limits));
                assert_eq!(returned, *partitions as usize * batches * bytes);
                if fetches < fewest
                    || fetches * 10 > fewest * 11 + 9
                    || read * 10 > returned as u64 * 11
                {
                    wrong.push(format!(
                        "{path}, {name}, {limits:?}: {fetches} fetches for {fewest}, {read} bytes for {returned}"
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn compacted_backlog_takes_few_fetches_and_is_read_once() {
    let (_exclusive, dir) = (exclusive(), temporary());
    let own = [("log.cleaner.backoff.ms", "50"), ("weir.tail.cache.bytes", "1048576")];
    let broker = InProcessBroker::start(dir.path(), &[&SETTINGS[..], &own].concat());
    let client = &mut Client::connect(&broker.address);
    for value_bytes in [16_000, 600_000] {
        let (name, batches) = (format!("t-{value_bytes}"), 12_000_000 / value_bytes);
        backlog::create(client, &name, 1, "cleanup.policy=compact segment.bytes=16000000");
        // Every second batch is removed, and the last one starts a new segment.
        (0..batches).for_each(|at| _ = backlog::write(client, (&name, 0), at / 2, value_bytes));
        backlog::write(client, (&name, 0), batches, 5_000_000);
        let topic = (&*name, 1, batches as i64);
        testkit::eventually("the log is compacted", || {
            backlog::read_all(&mut client.stream, topic, (50 << 20, 10 << 20)) < vec![7_000_000]
        });
        for (limit, fewest) in [(10 << 20, 1), (2 << 20, 4)] {
            let before = read_bytes();
            let responses = backlog::read_all(&mut client.stream, topic, (50 << 20, limit));
            let (read, returned) = (read_bytes() - before, responses.iter().sum::<usize>() as u64);
            assert!(
                responses.len() <= fewest && read * 10 <= returned * 11,
                "{read} {responses:?}"
            );
        }
    }
}

/// The fsyncs are for the added partition, the record, the outcome and the marker. An offset commit
/// adds a partition and a record.
#[test]
fn consecutive_transactions_need_no_fsync_for_their_completion() {
    let (_exclusive, dir) = (exclusive(), temporary());
    let broker = InProcessBroker::start(dir.path(), &SETTINGS);
    let client = &mut Client::connect(&broker.address);
    client.create("t", 2);
    let mut producer = init(client, "x");
    let mut fsyncs = |commits_offset: bool| {
        let before = runtime::process_io_counters().syncs;
        write(client, "x", producer, 0, 1);
        if commits_offset {
            let (name, partitions) = ("t".to_owned(), vec![TxnOffsetCommitPartition::default()]);
            let request = TxnOffsetCommitRequest {
                transactional_id: "x".to_owned(),
                group_id: "g".to_owned(),
                producer_id: producer.id.0,
                producer_epoch: producer.epoch,
                topics: vec![TxnOffsetCommitTopic { name, partitions, ..Default::default() }],
                ..Default::default()
            };
            let response: TxnOffsetCommitResponse = client.call(&request, 5);
            assert_eq!(response.topics[0].partitions[0].error_code, 0);
        }
        end(client, "x", &mut producer, true);
        runtime::process_io_counters().syncs - before
    };
    let medians = [false, true].map(|commits_offset| {
        let mut counts: Vec<u64> = (0..21).map(|_| fsyncs(commits_offset)).collect();
        counts.sort_unstable();
        counts[counts.len() / 2]
    });
    assert_eq!(medians, [4, 6]);
}
