//! Tests of batches whose records contradict their header. The broker must reject such a batch on
//! produce, or store it without harm. Also tests `weir repair` and recovery from the shared-memory
//! tail cache.

use crate::common::{BrokerExt, Client, WEIR, fetch_all, start_broker};
use model::varint::put_signed;
use model::{Compression, ErrorCode, crc32c};
use std::time::{SystemTime, UNIX_EPOCH};
use wire::messages::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};

const TRUSTING: &str = "--weir.record.validation=uncompressed";
const DAY_MS: i64 = 86_400_000;

fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64
}

/// Encodes a record with these fields, without validation.
fn rec(delta: i64, time: i64, key: Option<&[u8]>, value: &[u8]) -> Vec<u8> {
    let mut body = vec![0];
    put_signed(&mut body, time);
    put_signed(&mut body, delta);
    match key {
        None => put_signed(&mut body, -1),
        Some(key) => {
            put_signed(&mut body, key.len() as i64);
            body.extend_from_slice(key);
        }
    }
    put_signed(&mut body, value.len() as i64);
    body.extend_from_slice(value);
    put_signed(&mut body, 0);
    framed(&body)
}

fn framed(body: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    put_signed(&mut out, body.len() as i64);
    out.extend_from_slice(body);
    out
}

/// Encodes a batch with these header fields and a valid CRC, without other validation.
fn raw_batch(body: &[u8], count: i32, base_time: i64, max_time: i64, attributes: u16) -> Vec<u8> {
    let mut out = vec![0; 61];
    out[8..12].copy_from_slice(&(49 + body.len() as i32).to_be_bytes());
    out[16] = 2;
    out[21..23].copy_from_slice(&attributes.to_be_bytes());
    out[23..27].copy_from_slice(&(count - 1).to_be_bytes());
    out[27..35].copy_from_slice(&base_time.to_be_bytes());
    out[35..43].copy_from_slice(&max_time.to_be_bytes());
    out[43..57].copy_from_slice(&[0xff; 14]);
    out[57..61].copy_from_slice(&count.to_be_bytes());
    out.extend_from_slice(body);
    let crc = crc32c::checksum(&out[21..]);
    out[17..21].copy_from_slice(&crc.to_be_bytes());
    out
}

fn compressed(codec: Compression, body: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    codec.compress(body, &mut out);
    out
}

fn create(client: &mut Client, topic: &str, configs: &[(&str, &str)]) {
    let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
    };
    let new = CreatableTopic {
        name: topic.to_owned(),
        num_partitions: Some(1),
        configs: configs.iter().map(config).collect(),
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![new], ..Default::default() };
    let response: CreateTopicsResponse = client.call(&request, 7);
    assert_eq!(response.topics[0].error_code, 0, "{response:?}");
}

/// Returns the (error code, offset, timestamp) of the first record at or after `timestamp`, with -1
/// if there is none. A `timestamp` of -3 selects the record with the largest timestamp.
fn by_time(client: &mut Client, topic: &str, timestamp: i64) -> (i16, i64, i64) {
    let partition = ListOffsetsPartition { partition_index: 0, timestamp, ..Default::default() };
    let topic = ListOffsetsTopic { name: topic.to_owned(), partitions: vec![partition] };
    let request = ListOffsetsRequest { topics: vec![topic], replica_id: -1, ..Default::default() };
    let response: ListOffsetsResponse = client.call(&request, 7);
    let found = &response.topics[0].partitions[0];
    (found.error_code, found.offset, found.timestamp.unwrap_or(-1))
}

#[test]
fn malformed_records_are_rejected() {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    create(&mut client, "plain", &[]);
    create(&mut client, "trusting", &[("weir.record.validation", "uncompressed")]);
    create(&mut client, "gzip", &[("compression.type", "gzip")]);
    create(&mut client, "compacted", &[("cleanup.policy", "compact")]);
    let now = now();
    let good = rec(0, 0, Some(b"k"), b"v");
    let two = [rec(0, 0, Some(b"k"), b"v"), rec(1, 0, Some(b"k"), b"v")].concat();
    let deltas = |a, b| [rec(a, 0, Some(b"k"), b"v"), rec(b, 0, Some(b"k"), b"v")].concat();
    let bodies: Vec<(&str, Vec<u8>, i32)> = vec![
        ("one byte", vec![0xff], 1),
        ("a count below the records", two.clone(), 1),
        ("a count above the records", two.clone(), 3),
        ("a byte behind the last", [good.clone(), vec![0]].concat(), 1),
        ("a length beyond the body", [vec![100], good[1..].to_vec()].concat(), 1),
        ("a null header key", framed(&[0, 0, 0, 1, 2, b'v', 2, 1, 1]), 1),
        ("a negative header count", framed(&[0, 0, 0, 1, 2, b'v', 1]), 1),
        ("a record longer than its fields", framed(&[0, 0, 0, 2, b'k', 2, b'v', 0, 9]), 1),
        ("deltas 0, 0", deltas(0, 0), 2),
        ("deltas 1, 0", deltas(1, 0), 2),
        ("deltas 0, 5", deltas(0, 5), 2),
    ];
    for (what, body, count) in &bodies {
        let bytes = raw_batch(body, *count, now, now, 0);
        for topic in ["plain", "trusting", "gzip", "compacted"] {
            assert_eq!(client.produce(topic, -1, &bytes), Some((87, -1)), "{topic}: {what}");
        }
        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
            let bytes = raw_batch(&compressed(codec, body), *count, now, now, codec as u16);
            for topic in ["plain", "compacted", "gzip"] {
                let result = client.produce(topic, -1, &bytes);
                assert_eq!(result, Some((87, -1)), "{topic}, {codec:?}: {what}");
            }
        }
    }
    let truncated = compressed(Compression::Zstd, &two);
    let not_packed: [(&[u8], u16); 2] = [(b"not gzip", 1), (&truncated[..truncated.len() - 3], 4)];
    for (body, attributes) in not_packed {
        let bytes = raw_batch(body, 1, now, now, attributes);
        for topic in ["plain", "compacted"] {
            assert_eq!(client.produce(topic, -1, &bytes), Some((87, -1)), "{topic}");
        }
    }
    // Every topic rejects a record count that no decompressed batch could hold.
    let many = raw_batch(&compressed(Compression::Gzip, &good), i32::MAX, now, now, 1);
    assert_eq!(client.produce("trusting", -1, &many), Some((87, -1)));
    for topic in ["plain", "trusting", "gzip", "compacted"] {
        let bytes = raw_batch(&two, 2, now, now, 0);
        assert_eq!(client.produce(topic, -1, &bytes), Some((0, 0)), "{topic}: nothing was stored");
    }
}

#[test]
fn batch_timestamps_are_derived_from_records() {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    create(&mut client, "t", &[("message.timestamp.before.max.ms", "3600000")]);
    let now = now();
    let one = rec(0, 0, None, b"a");
    // The header's max timestamp is lower than the record's, and the broker corrects it.
    assert_eq!(client.produce("t", -1, &raw_batch(&one, 1, now, -1, 0)), Some((0, 0)));
    assert_eq!(by_time(&mut client, "t", now), (0, 0, now));
    assert_eq!(by_time(&mut client, "t", -3).2, now);
    // A max timestamp that is too high is corrected too.
    assert_eq!(client.produce("t", -1, &raw_batch(&one, 1, now, now + 60_000, 0)), Some((0, 1)));
    assert_eq!(by_time(&mut client, "t", now + 1), (0, -1, -1));
    let (found, error) = fetch_all(&mut client, 0, 0);
    assert_eq!((found.len(), error), (2, ErrorCode::None), "the CRCs are valid");
    // The timestamp limits apply to the records, whatever the header claims.
    for delta in [10 * DAY_MS, -10 * DAY_MS] {
        let bytes = raw_batch(&rec(0, delta, None, b"a"), 1, now, now, 0);
        assert_eq!(client.produce("t", -1, &bytes), Some((32, -1)), "{delta}");
    }
    let honest = raw_batch(&rec(0, now, None, b"a"), 1, 0, now, 0);
    assert_eq!(client.produce("t", -1, &honest), Some((0, 2)), "base timestamp is not checked");
}

#[test]
fn size_limits_are_checked_again_after_recompression() {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    let limits = [("compression.type", "uncompressed"), ("max.message.bytes", "100000")];
    create(&mut client, "t", &limits);
    create(&mut client, "u", &[("segment.bytes", "1024"), ("max.message.bytes", "5000000")]);
    let now = now();
    let body = rec(0, 0, None, &vec![0; 5_000_000]);
    let bytes = raw_batch(&compressed(Compression::Zstd, &body), 1, now, now, 4);
    assert_eq!(client.produce("t", -1, &bytes), Some((10, -1)), "too large when decompressed");
    let body = rec(0, 0, None, &vec![0; 80_000_000]);
    let bytes = raw_batch(&compressed(Compression::Zstd, &body), 1, now, now, 4);
    assert_eq!(client.produce("t", -1, &bytes), Some((10, -1)), "over the decompression limit");
    let bytes = raw_batch(&rec(0, 0, None, &vec![0; 2_000_000]), 1, now, now, 0);
    assert_eq!(client.produce("u", -1, &bytes), Some((18, -1)), "larger than a segment");
    let small = raw_batch(&rec(0, 0, None, b"v"), 1, now, now, 0);
    assert_eq!(client.produce("t", -1, &small), Some((0, 0)));
    assert_eq!(client.produce("u", -1, &small), Some((0, 0)));
}

/// Sarama leaves the maximum timestamp of its batches unset.
#[test]
fn compressed_batches_are_found_by_the_timestamps_of_their_records() {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    let now = now();
    for codec in &Compression::ALL[1..] {
        create(&mut client, codec.name(), &[]);
        let body = compressed(*codec, &rec(0, 0, None, b"a"));
        let bytes = raw_batch(&body, 1, now, -1, *codec as u16);
        assert_eq!(client.produce(codec.name(), -1, &bytes), Some((0, 0)));
        assert_eq!(by_time(&mut client, codec.name(), now - 1), (0, 0, now));
    }
}

/// A malformed compressed batch is stored if the broker trusts its header. Later readers must get
/// past it.
#[test]
fn unreadable_batch_does_not_hide_later_batches_and_repair_empties_it() {
    let mut broker = start_broker(&["--log.retention.check.interval.ms", "200", TRUSTING]);
    let mut client = broker.client();
    let settings = [("segment.bytes", "1024"), ("segment.ms", "500")];
    create(&mut client, "t", &settings);
    let now = now();
    let nonsense = raw_batch(b"not gzip", 1, now - 5_000, now - 5_000, 1);
    assert_eq!(client.produce("t", -1, &nonsense), Some((0, 0)), "stored unchanged");
    let good = raw_batch(&rec(0, 0, Some(b"k"), &[7; 500]), 1, now, now, 0);
    for offset in 1..6 {
        assert_eq!(client.produce("t", -1, &good), Some((0, offset)));
    }
    assert_eq!(by_time(&mut client, "t", now), (0, 1, now), "the lookup skips the bad batch");
    assert_eq!(by_time(&mut client, "t", now - 6_000), (0, 0, now - 5_000), "from the header");
    assert_eq!(fetch_all(&mut client, 0, 0).0.len(), 6);
    // `weir repair` reports the unreadable batch and can empty it, in both closed and active
    // segments.
    create(&mut client, "u", &[]);
    assert_eq!(client.produce("u", -1, &nonsense), Some((0, 0)));
    assert_eq!(client.produce("u", -1, &good), Some((0, 1)));
    broker.kill();
    let dir = broker.data().to_owned();
    let repair = |args: &[&str]| {
        let repaired =
            testkit::Command::new(WEIR).arg("repair").args(args).arg(&dir).output().unwrap();
        assert!(repaired.status.success(), "{}", String::from_utf8_lossy(&repaired.stderr));
        String::from_utf8_lossy(&repaired.stdout).into_owned()
    };
    let message = repair(&[]);
    assert!(message.contains("t-0: no corruption, but 1 batches"), "{message}");
    assert!(message.contains("--empty-unreadable") && !message.contains("quarantine"), "{message}");
    let message = repair(&["--empty-unreadable", "--partition", "t-0"]);
    assert!(
        message.contains("t-0: 1 batches are empty now") && message.contains("quarantine"),
        "{message}"
    );
    assert!(!message.contains("u-0: 1 batches are empty now"), "{message}");
    let message = repair(&["--empty-unreadable"]);
    assert!(message.contains("\nu-0: 1 batches are empty now"), "{message}");
    assert!(!message.contains("\nt-0: "), "{message}");
    let message = repair(&[]);
    assert!(!message.contains("cannot be read"), "{message}");
    broker.kill_and_restart();
    let mut client = broker.client();
    // All other batches keep their offsets.
    assert_eq!(fetch_all(&mut client, 0, 0).0.len(), 6);
    assert_eq!(client.produce("t", -1, &good), Some((0, 6)));
    assert_eq!(client.produce("u", -1, &good), Some((0, 2)));
}

#[test]
fn repair_does_not_shorten_segment_that_continues_in_tail_cache() {
    let mut broker = start_broker(&["--weir.tail.shared", "/dev/shm", TRUSTING]);
    let mut client = broker.client();
    create(&mut client, "t", &[]);
    let now = now();
    // The batch is too large for the journal, so it is written to the segment.
    let nonsense = raw_batch(&[7; 70_000], 1, now, now, 1);
    assert_eq!(client.produce("t", -1, &nonsense), Some((0, 0)));
    let good = raw_batch(&rec(0, 0, Some(b"k"), &[7; 500]), 1, now, now, 0);
    assert_eq!(client.produce("t", 1, &good), Some((0, 1)));
    broker.kill();
    let mut repair = testkit::Command::new(WEIR);
    repair.args(["repair", "--empty-unreadable"]).arg(broker.data()).output().unwrap();
    broker.kill_and_restart();
    assert_eq!(broker.client().produce("t", -1, &good), Some((0, 2)));
}

#[test]
fn repair_truncation_reports_and_quarantines_tail_cache_data() {
    let mut broker = start_broker(&["--weir.tail.shared", "/dev/shm"]);
    let mut client = broker.client();
    create(&mut client, "t", &[]);
    let good = raw_batch(&rec(0, 0, Some(b"k"), &[7; 500]), 1, now(), now(), 0);
    for offset in 0..20 {
        assert_eq!(client.produce("t", -1, &good), Some((0, offset)));
    }
    broker.stop();
    let dir = broker.data().to_owned();
    let repair = |flags: &[&str]| {
        let mut repair = testkit::Command::new(WEIR);
        String::from_utf8(repair.arg("repair").args(flags).arg(&dir).output().unwrap().stdout)
            .unwrap()
    };
    // The batch stays only in the tail cache for half a second, so retry if the kill comes too
    // late.
    let is_in_memory = (0..10).any(|_| {
        broker.kill_and_restart();
        assert_eq!(broker.client().produce("t", 1, &good).unwrap().0, 0);
        broker.kill();
        repair(&[]).contains("bytes are in the shared-memory tail cache")
    });
    assert!(is_in_memory);
    let inside = |dir| std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let log = inside(dir.join("partitions")).next().unwrap().join("00000000000000000000.log");
    let mut bytes = std::fs::read(&log).unwrap();
    bytes[2 * good.len() + 100] ^= 0xff;
    std::fs::write(&log, &bytes).unwrap();
    let message = repair(&["--truncate"]);
    assert!(message.contains("a copy is in"), "{message}");
    let mut kept = inside(dir.join("quarantine")).flat_map(inside);
    let copy = kept.find(|path| path.extension().is_some_and(|end| end == "memory")).unwrap();
    assert!(std::fs::read(copy).unwrap().ends_with(&good[16..]));
    broker.kill_and_restart();
    assert_eq!(broker.client().produce("t", -1, &good), Some((0, 2)));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn copied_log_dir_neither_uses_nor_destroys_tail_cache_of_original() {
    let args = ["--weir.tail.shared", "/dev/shm"];
    let (mut original, mut copy) = (start_broker(&args), start_broker(&args));
    let good = raw_batch(&rec(0, 0, Some(b"k"), &[7; 500]), 1, now(), now(), 0);
    create(&mut original.client(), "t", &[]);
    assert_eq!(original.client().produce("t", -1, &good), Some((0, 0)));
    for broker in [&mut original, &mut copy] {
        broker.stop();
    }
    std::fs::remove_dir_all(copy.data()).unwrap();
    let mut cp = testkit::Command::new("cp");
    assert!(cp.arg("-a").args([original.data(), copy.data()]).status().unwrap().success());
    original.kill_and_restart();
    let mut client = original.client();
    (1..4).for_each(|offset| assert_eq!(client.produce("t", 1, &good), Some((0, offset))));
    original.kill();
    for (broker, end) in [(&mut copy, 1), (&mut original, 4)] {
        broker.kill_and_restart();
        assert_eq!(broker.client().produce("t", -1, &good), Some((0, end)));
    }
}

#[test]
fn tail_cache_is_recovered_when_memory_runs_file_is_unreadable() {
    let mut broker = start_broker(&["--weir.tail.shared", "/dev/shm"]);
    let (mut client, good) =
        (broker.client(), raw_batch(&rec(0, 0, Some(b"k"), &[7; 500]), 1, now(), now(), 0));
    create(&mut client, "t", &[]);
    let runs = broker.data().join("memory-runs");
    std::fs::remove_file(&runs).unwrap();
    std::fs::create_dir(&runs).unwrap();
    (0..3).for_each(|offset| assert_eq!(client.produce("t", 1, &good), Some((0, offset))));
    broker.kill_and_restart();
    assert_eq!(broker.client().produce("t", -1, &good), Some((0, 3)));
}

#[test]
fn broker_without_usable_shared_memory_starts_and_loses_nothing() {
    // The directory is unset, missing, not a tmpfs, or not writable.
    for dir in ["", "/dev/shm/weir-has-no-such-directory", ".", "/proc"] {
        let mut broker = start_broker(&["--weir.tail.shared", dir]);
        create(&mut broker.client(), "t", &[]);
        let good = raw_batch(&rec(0, 0, Some(b"k"), &[7; 500]), 1, now(), now(), 0);
        assert_eq!(broker.client().produce("t", 1, &good), Some((0, 0)));
        broker.kill_and_restart();
        assert_eq!(broker.client().produce("t", 1, &good), Some((0, 1)), "{dir:?}");
    }
}

/// `repair --truncate` keeps the truncated part of the active segment in quarantine. The repair also
/// completes on a directory with an older format version.
#[test]
fn repair_keeps_truncated_data_in_quarantine() {
    let mut broker = start_broker(&[]);
    let mut client = broker.client();
    create(&mut client, "t", &[]);
    let now = now();
    let good = raw_batch(&rec(0, 0, Some(b"k"), &[7; 5_000]), 1, now, now, 0);
    for offset in 0..20 {
        assert_eq!(client.produce("t", -1, &good), Some((0, offset)));
    }
    broker.stop();
    let dir = broker.data().to_owned();
    let partition = std::fs::read_dir(dir.join("partitions")).unwrap().next().unwrap().unwrap();
    let log = partition.path().join("00000000000000000000.log");
    let mut bytes = std::fs::read(&log).unwrap();
    let half = bytes.len() / 2;
    bytes[half] ^= 0xff;
    std::fs::write(&log, &bytes).unwrap();
    for copy in ["superblock.0", "superblock.1"].map(|name| dir.join(name)) {
        let mut block = std::fs::read(&copy).unwrap();
        block[8..12].copy_from_slice(&4u32.to_be_bytes());
        let body = block.len() - 4;
        let crc = crc32c::checksum(&block[..body]);
        block[body..].copy_from_slice(&crc.to_be_bytes());
        std::fs::write(&copy, &block).unwrap();
    }
    let repaired =
        testkit::Command::new(WEIR).args(["repair", "--truncate"]).arg(&dir).output().unwrap();
    let message = String::from_utf8_lossy(&repaired.stdout).into_owned();
    assert!(repaired.status.success(), "{message}{}", String::from_utf8_lossy(&repaired.stderr));
    assert!(
        message.contains("t-0: truncated at offset 10") && message.contains("quarantine"),
        "{message}"
    );
    let quarantined = std::fs::read_dir(dir.join("quarantine")).unwrap().next().unwrap().unwrap();
    let kept = std::fs::read(quarantined.path().join("00000000000000000000.log")).unwrap();
    assert_eq!(kept, bytes, "the whole segment is kept");
    broker.kill_and_restart();
    let mut client = broker.client();
    assert_eq!(fetch_all(&mut client, 0, 0).0.len(), 10);
    assert_eq!(client.produce("t", -1, &good), Some((0, 10)));
}
