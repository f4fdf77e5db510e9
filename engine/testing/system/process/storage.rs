//! Storage tests of a broker process: SIGKILL under load, retention and deletion, and recovery from
//! a full disk.

use crate::common::sharer::set_topic_config;
use crate::common::{BrokerExt, Client, Mounted, batch, default_broker, single_node, temporary};
use model::record_batch::BatchBuilder;
use model::{Compression, crc32c};
use runtime::random::Random;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};
use testkit::{Broker, Command, eventually, unavailable};
use wire::messages::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};

fn start(dirs: &str, more: &[&str]) -> Broker {
    default_broker(&["--weir.tail.cache.bytes", "8388608"]).log_dirs(dirs).args(more).start()
}

fn create(client: &mut Client, topic: &str, partitions: i32, configs: &[(&str, &str)]) {
    let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
    };
    let new = CreatableTopic {
        name: topic.to_owned(),
        num_partitions: Some(partitions),
        configs: configs.iter().map(config).collect(),
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![new], ..Default::default() };
    let response: CreateTopicsResponse = client.call(&request, 7);
    assert_eq!(response.topics[0].error_code, 0, "{response:?}");
}

/// Fetches all batches of a partition from `offset`, and asserts that there is no error.
fn fetch_all(client: &mut Client, partition: i32, offset: i64) -> BTreeMap<i64, u32> {
    let (found, error) = crate::common::fetch_all(client, partition, offset);
    assert_eq!(error, model::ErrorCode::None, "partition {partition}");
    found
}

fn earliest(client: &mut Client, partition: i32) -> i64 {
    let requested =
        ListOffsetsPartition { partition_index: partition, timestamp: -2, ..Default::default() };
    let topic = ListOffsetsTopic { name: "t".to_owned(), partitions: vec![requested] };
    let request = ListOffsetsRequest { topics: vec![topic], ..Default::default() };
    let response: ListOffsetsResponse = client.call(&request, 5);
    response.topics[0].partitions[0].offset
}

const PARTITIONS: i32 = 12;
const WRITERS: i32 = 3;

/// The partition, base offset and checksum of an acknowledged batch.
type Acked = (i32, i64, u32);

/// Produces to the partitions of `writer` until the connection to the broker fails.
fn write(mut client: Client, writer: i32, seed: u64, acked: &std::sync::mpsc::Sender<Acked>) {
    let mut random = Random::new(seed);
    let mut builder = BatchBuilder::default();
    for number in 0i64.. {
        let mut batches = Vec::new();
        for partition in (0..PARTITIONS).filter(|partition| partition % WRITERS == writer) {
            if random.one_in(3) {
                continue;
            }
            builder.begin(number);
            let large = random.one_in(10);
            for _ in 0..=random.below(5) {
                let mut value = vec![0; random.below(if large { 90_000 } else { 2_000 }) as usize];
                let ends = value.len().min(32);
                random.fill(&mut value[..ends]);
                builder.push(number, None, Some(&value), &[]);
            }
            batches.push((partition, builder.finish(Compression::None).to_vec()));
        }
        let acks = if random.one_in(3) { 1 } else { -1 };
        let views: Vec<_> = batches.iter().map(|(p, bytes)| (*p, &bytes[..])).collect();
        let frame = client.produce_frame("t", acks, &views);
        if std::io::Write::write_all(&mut client.stream, &frame).is_err() {
            return;
        }
        let Some(results) = client.read_produce_response() else { return };
        for (partition, error, base) in results {
            assert_eq!(error, 0, "partition {partition}");
            let (_, bytes) = batches.iter().find(|(p, _)| *p == partition).expect("in the request");
            acked.send((partition, base, crc32c::checksum(&bytes[16..]))).unwrap();
        }
    }
}

/// Repeatedly kills the broker under load. Every batch acknowledged with acks=1 or acks=all must be
/// at its offset, unchanged, after the restart.
#[test]
fn kill_9_loses_no_acknowledged_batch() {
    let cycles: u64 = std::env::var("WEIR_KILLS").ok().and_then(|n| n.parse().ok()).unwrap_or(8);
    let seed = std::env::var("WEIR_SEED").ok().and_then(|n| n.parse().ok()).unwrap_or(1u64);
    let dir = temporary();
    let dirs = format!("{0}/a,{0}/b", dir.path().display());
    let more = ["--weir.journal.bytes", "25165824", "--log.segment.bytes", "1048576"];
    let mut expected: Vec<BTreeMap<i64, u32>> = vec![BTreeMap::new(); PARTITIONS as usize];
    let mut random = Random::new(seed);
    let (mut checked, mut slowest) = (0, Duration::ZERO);
    for cycle in 0..=cycles {
        let began = Instant::now();
        let mut broker = start(&dirs, &more);
        slowest = slowest.max(began.elapsed());
        let mut client = broker.client();
        if cycle == 0 {
            create(&mut client, "t", PARTITIONS, &[]);
        }
        for (partition, acked) in expected.iter_mut().enumerate() {
            // The log grows with each cycle, so verify all of it only every tenth cycle and at the
            // end, and otherwise only its tail.
            let newest = acked.keys().next_back().copied().unwrap_or(0);
            let from = if cycle % 10 == 0 || cycle == cycles { 0 } else { (newest - 500).max(0) };
            let found = fetch_all(&mut client, partition as i32, from);
            for (base, crc) in acked.range(from..) {
                assert_eq!(
                    found.get(base),
                    Some(crc),
                    "seed {seed}, cycle {cycle}: acknowledged batch {base} of partition {partition}"
                );
                checked += 1;
            }
            acked.extend(found);
        }
        if cycle == cycles {
            println!(
                "{cycles} times killed, {checked} acknowledged batches found; seed {seed}; slowest start {slowest:?}"
            );
            broker.stop();
            return;
        }
        let (sender, receiver) = channel();
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| {
                let (client, sender) = (broker.client(), sender.clone());
                let seed = random.next_u64();
                std::thread::spawn(move || write(client, writer, seed, &sender))
            })
            .collect();
        std::thread::sleep(Duration::from_millis(20 + random.below(250)));
        drop(broker);
        drop(sender);
        for (partition, base, crc) in receiver {
            let before = expected[partition as usize].insert(base, crc);
            assert!(before.is_none(), "each offset is assigned once");
        }
        writers.into_iter().for_each(|writer| writer.join().expect("no writer fails"));
    }
}

/// A partition in a missing log directory is offline and is never recreated elsewhere. Other
/// partitions keep working.
#[test]
fn partitions_of_missing_log_dir_stay_offline_until_it_returns() {
    let dir = temporary();
    let (first, both) =
        (format!("{}/a", dir.path().display()), format!("{0}/a,{0}/b", dir.path().display()));
    let more = ["--weir.shards", "1", "--weir.journal.bytes", "25165824"];
    let mut broker = start(&both, &more);
    let mut client = broker.client();
    create(&mut client, "t", 4, &[]);
    let bytes = batch(2, 100);
    let produce = |client: &mut Client| -> Vec<i16> {
        let all: Vec<_> = (0..4).map(|partition| (partition, &bytes[..])).collect();
        let frame = client.produce_frame("t", -1, &all);
        client.send(&frame);
        let mut results = client.read_produce_response().expect("the broker responds");
        results.sort_unstable();
        results.into_iter().map(|(_, error, _)| error).collect()
    };
    assert_eq!(produce(&mut client), [0; 4]);
    broker.stop();
    let broker = start(&first, &more);
    let mut client = broker.client();
    let refused = model::ErrorCode::KafkaStorageError.code();
    let errors = produce(&mut client);
    assert_eq!(errors.iter().filter(|error| **error == refused).count(), 2, "{errors:?}");
    assert_eq!(errors.iter().filter(|error| **error == 0).count(), 2, "{errors:?}");
    // Use SIGKILL, so that the next start replays the journals.
    drop(broker);
    let mut broker = start(&both, &more);
    let mut client = broker.client();
    for (partition, error) in errors.iter().enumerate() {
        let found = fetch_all(&mut client, partition as i32, 0).len();
        assert_eq!(found, if *error == 0 { 2 } else { 1 }, "partition {partition}");
    }
    assert_eq!(produce(&mut client), [0; 4]);
    broker.stop();
}

fn bytes_under(dir: &Path) -> u64 {
    let mut total = 0;
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let Ok(meta) = entry.metadata() else { continue };
        total += if meta.is_dir() { bytes_under(&entry.path()) } else { meta.len() };
    }
    total
}

#[test]
fn retention_and_delete_records_persist_across_restarts() {
    let dir = temporary();
    let path = dir.path().display().to_string();
    let more = ["--log.retention.check.interval.ms", "100", "--weir.journal.bytes", "25165824"];
    let broker = start(&path, &more);
    let mut client = broker.client();
    let settings =
        [("segment.bytes", "1048576"), ("retention.bytes", "3145728"), ("retention.ms", "-1")];
    create(&mut client, "t", 1, &settings);
    let bytes = batch(10, 10_000);
    for _ in 0..100 {
        assert_eq!(client.produce("t", -1, &bytes).unwrap().0, 0);
    }
    let partitions = dir.path().join("partitions");
    eventually("retention deletes segments", || bytes_under(&partitions) <= 6 << 20);
    let kept = earliest(&mut client, 0);
    assert!(kept > 0 && kept < 1000, "{kept}");
    let delete = |client: &mut Client, offset| {
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![DeleteRecordsTopic { name: "t".to_owned(), partitions }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 60_000 };
        let response: DeleteRecordsResponse = client.call(&request, 2);
        let result = &response.topics[0].partitions[0];
        (result.error_code, result.low_watermark)
    };
    assert_eq!(delete(&mut client, 905), (0, 905));
    assert_eq!(delete(&mut client, 1001).0, model::ErrorCode::OffsetOutOfRange.code());
    assert_eq!(earliest(&mut client, 0), 905);
    drop(broker);
    let mut broker = start(&path, &more);
    let mut client = broker.client();
    assert_eq!(earliest(&mut client, 0), 905, "also after kill -9");
    let found = fetch_all(&mut client, 0, 905);
    assert_eq!(found.keys().next(), Some(&900), "the batch that holds the first record");
    assert_eq!(delete(&mut client, -1), (0, 1000), "up to the high watermark");
    assert!(fetch_all(&mut client, 0, 1000).is_empty());
    assert_eq!(client.produce("t", -1, &bytes), Some((0, 1000)));
    broker.stop();
    let mut broker = start(&path, &more);
    assert_eq!(earliest(&mut broker.client(), 0), 1000, "also after a clean stop");
    broker.stop();
}

#[test]
fn acks_0_batch_is_fsynced_with_disk_durability() {
    // With acks=0, no response waits for the fsync. Consumers do, because they see only fsynced
    // records on this topic.
    let dir = temporary();
    let mut broker = start(&dir.path().display().to_string(), &[]);
    let mut client = broker.client();
    create(&mut client, "t", 1, &[("weir.durability", "disk")]);
    let bytes = batch(10, 100);
    let frame = client.produce_frame("t", 0, &[(0, &bytes)]);
    client.send(&frame);
    eventually("the records are visible", || !fetch_all(&mut client, 0, 0).is_empty());
    broker.stop();
}

#[test]
#[ignore = "needs root to mount a tmpfs: cargo xtask check"]
fn full_disk_rejects_produce_serves_fetch_and_recovers_automatically() {
    let disk = Mounted::tmpfs(64 << 20);
    let ballast = disk.0.path().join("ballast");
    std::fs::write(&ballast, vec![1; 16 << 20]).unwrap();
    let path = disk.0.path().join("data");
    let more = ["--weir.shards", "1", "--weir.journal.bytes", "25165824"];
    let mut broker = start(&path.display().to_string(), &more);
    let mut client = broker.client();
    create(&mut client, "t", 2, &[("segment.bytes", "1048576")]);
    let bytes = batch(10, 50_000);
    let mut accepted = 0;
    let refused = model::ErrorCode::KafkaStorageError.code();
    loop {
        let (error, _) = client.produce("t", -1, &bytes).expect("the broker responds");
        if error == refused {
            break;
        }
        assert_eq!(error, 0);
        accepted += 1;
        assert!(accepted < 200, "the disk fills up");
    }
    assert_eq!(fetch_all(&mut client, 0, 0).len(), accepted, "fetches still work");
    std::fs::remove_file(ballast).unwrap();
    eventually("the broker recovers without a restart", || {
        client.produce("t", -1, &bytes).expect("a response").0 == 0
    });
    assert_eq!(fetch_all(&mut client, 0, 0).len(), accepted + 1);
    broker.stop();
    let mut broker = start(&path.display().to_string(), &more);
    assert_eq!(fetch_all(&mut broker.client(), 0, 0).len(), accepted + 1);
    broker.stop();
}

/// A file system that can be frozen with `fsfreeze`, and that is thawed on drop.
struct Frozen<'a>(&'a Path);

impl Frozen<'_> {
    fn set(&self, option: &str) -> bool {
        let done = Command::new("fsfreeze").arg(option).arg(self.0).status();
        done.is_ok_and(|status| status.success())
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        self.set("--unfreeze");
    }
}

#[test]
#[ignore = "needs root, mkfs.ext4 and fsfreeze: cargo xtask check"]
fn blocked_file_creation_does_not_block_other_partitions() {
    let (disk, _image) = Mounted::image("mkfs.ext4", &["-q"], 256 << 20);
    let broker = single_node(&["--weir.shards", "1"]).log_dirs(disk.0.path().join("data")).start();
    let (mut writer, mut reader) = (broker.client(), broker.client());
    writer.create("t", 1);
    writer.create("new", 1);
    assert_eq!(writer.produce("t", 1, &batch(1, 10)), Some((0, 0)));
    let frozen = Frozen(disk.0.path());
    if !frozen.set("--freeze") {
        unavailable("no file system can be frozen");
    }
    std::thread::scope(|scope| {
        let first = scope.spawn(|| writer.produce("new", 1, &batch(1, 10)));
        let _frozen = frozen;
        std::thread::sleep(Duration::from_millis(200));
        assert_eq!(crate::common::fetch_all(&mut reader, 0, 0).0.len(), 1);
        assert!(!first.is_finished(), "the file system is frozen");
    });
}

#[test]
#[ignore = "needs root, mkfs.ext4 and fsfreeze: cargo xtask check"]
fn acks_1_records_survive_kill_9_while_the_file_system_is_frozen() {
    let (disk, _image) = Mounted::image("mkfs.ext4", &["-q"], 256 << 20);
    let data = disk.0.path().join("data");
    let mut broker = start(data.to_str().unwrap(), &["--weir.tail.shared", "/dev/shm"]);
    let mut client = broker.client();
    client.create("t", 1);
    crate::common::announce_unsynced(&mut client, &data, "t", 0);
    // This record creates the segment, which a frozen file system would block.
    assert_eq!(client.produce("t", 1, &batch(1, 100)), Some((0, 1)));
    let frozen = Frozen(disk.0.path());
    if !frozen.set("--freeze") {
        unavailable("no file system can be frozen");
    }
    for offset in 2..100 {
        assert_eq!(client.produce("t", 1, &batch(1, 100)), Some((0, offset)));
    }
    // The process cannot exit before its blocked writes return.
    broker.process().signal("KILL").unwrap();
    drop(frozen);
    broker.restart();
    assert_eq!(fetch_all(&mut broker.client(), 0, 0).len(), 100);
    broker.stop();
}

#[test]
fn single_record_in_tail_cache_is_eventually_written_to_segment() {
    let dir = temporary();
    let mut broker = start(dir.path().to_str().unwrap(), &["--weir.tail.shared", "/dev/shm"]);
    let mut client = broker.client();
    client.create("t", 1);
    let mut produce = |value: &[u8; 8]| {
        let mut builder = BatchBuilder::default();
        builder.begin(0);
        builder.push(0, None, Some(value), &[]);
        assert_eq!(client.produce("t", 1, builder.finish(Compression::None)).unwrap().0, 0);
    };
    let is_in_segment = |value: &[u8; 8]| {
        let inside = |dir| std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        let has_it = |path| {
            std::fs::read(path).is_ok_and(|all| all.windows(8).take(65536).any(|at| at == value))
        };
        inside(dir.path().join("partitions")).flat_map(inside).any(has_it)
    };
    // Records go to the journal until the broker has noted that the topic has unsynced ones.
    eventually("the segment is written", || {
        produce(b"record 0");
        is_in_segment(b"record 0")
    });
    for value in [b"record 1", b"record 2", b"record 3"] {
        produce(value);
        eventually("the record is in a segment", || is_in_segment(value));
    }
    broker.stop();
}

#[test]
fn quiet_partitions_with_acks_1_share_their_disk_writes() {
    const PARTITIONS: i32 = 50;
    const ROUNDS: usize = 4;
    for shared in ["auto", "none"] {
        let mut broker = single_node(&[
            "--weir.shards",
            "1",
            "--weir.tail.shared",
            shared,
            "--weir.metrics.listen=127.0.0.1:0",
        ])
        .start();
        let (mut client, one) = (broker.client(), batch(1, 100));
        client.create("t", PARTITIONS);
        let writes = || crate::monitoring::sum(&broker.metrics(), "weir_io_writes_total");
        let mut round = || {
            let (before, all) = (writes(), Vec::from_iter((0..PARTITIONS).map(|p| (p, &*one))));
            let frame = client.produce_frame("t", 1, &all);
            client.send(&frame);
            assert!(client.read_produce_response().unwrap().iter().all(|result| result.1 == 0));
            eventually("the records reach the disk", || writes() > before);
        };
        // The first records create the segments.
        round();
        let before = writes();
        (0..ROUNDS).for_each(|_| round());
        let per_record = (writes() - before) / f64::from(PARTITIONS) / ROUNDS as f64;
        assert!(per_record < 0.5, "weir.tail.shared={shared}: {per_record} writes per record");
        broker.kill_and_restart();
        assert_eq!(
            crate::common::fetch_all(&mut broker.client(), PARTITIONS - 1, 0).0.len(),
            ROUNDS + 1
        );
    }
}

/// Clears the time of the upgrade in the superblocks, as a start of 0.2.0 or an older release does.
fn mark_as_used_by_older_release(dir: &Path) {
    for path in ["superblock.0", "superblock.1"].map(|name| dir.join(name)) {
        let mut bytes = std::fs::read(&path).unwrap();
        let (body, crc) = bytes.split_last_chunk_mut().unwrap();
        let journals_end = 69 + 20 * usize::from(body[64]);
        body[journals_end..].fill(0);
        *crc = crc32c::checksum(body).to_be_bytes();
        std::fs::write(path, bytes).unwrap();
    }
}

#[test]
fn upgrade_keeps_imported_records_of_old_segments_only() {
    let dir = temporary();
    let start = |interval_ms| {
        let flags = ["--weir.shards", "1", "--log.retention.check.interval.ms", interval_ms];
        start(dir.path().to_str().unwrap(), &flags)
    };
    let import = |client: &mut Client, partition| {
        let frame = client.produce_frame("t", -1, &[(partition, &batch(10, 10))]);
        client.send(&frame);
        client.read_produce_response().unwrap()[0].2 + 10
    };
    let mut old = start("3600000");
    create(&mut old.client(), "t", 4, &[("retention.ms", "86400000")]);
    import(&mut old.client(), 0);
    old.kill();
    mark_as_used_by_older_release(dir.path());
    for (step, new) in [("upgrade", 1), ("restart", 2), ("corrupt file", 3)] {
        for file in std::fs::read_dir(dir.path()).unwrap().map(Result::unwrap) {
            if new == 3 && file.file_name().to_string_lossy().starts_with("upgrade-") {
                std::fs::write(file.path(), "corrupt").unwrap();
            }
        }
        let mut broker = start("50");
        let mut client = broker.client();
        import(&mut client, 0);
        // A whole retention check lies between the first and the last deletion.
        for _ in 0..3 {
            let end = import(&mut client, new);
            eventually("a new segment expires", || earliest(&mut client, new) == end);
        }
        assert_eq!(earliest(&mut client, 0), 0, "{step}");
        broker.stop();
    }
    let broker = start("50");
    let mut client = broker.client();
    assert_eq!(set_topic_config(&mut client, "t", "retention.ms", "1"), 0);
    eventually("the old segment expires", || earliest(&mut client, 0) == 40);
}
