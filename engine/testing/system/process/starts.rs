//! Startup tests of a broker process with missing or corrupt directories, full disks, and missing
//! or stale journals and catalogs. A partition with acknowledged data is never recreated empty, and
//! an offline partition is not served until it is repaired.

use crate::common::{
    BrokerExt, Client, Mounted, batch, default_broker, failure_log, fetch_all, temporary,
};
use model::ErrorCode;
use runtime::fs::TemporaryDir;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;
use testkit::{Broker, Command, eventually};
use wire::messages::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
    DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};

fn broker_on(dirs: &str, shards: &str) -> Broker {
    let sizes = ["--weir.tail.cache.bytes", "4194304", "--weir.journal.bytes", "25165824"];
    default_broker(&sizes).log_dirs(dirs).args(["--weir.shards", shards])
}

fn start(dirs: &str) -> Broker {
    broker_on(dirs, "1").start()
}

/// The value of `log.dirs` for these directories under `place`.
fn log_dirs(place: &TemporaryDir, names: &[&str]) -> String {
    let paths = names.iter().map(|name| place.path().join(name).display().to_string());
    paths.collect::<Vec<_>>().join(",")
}

fn segments(data: &Path) -> Vec<PathBuf> {
    let partitions = std::fs::read_dir(data.join("partitions")).unwrap().flatten();
    let files = partitions.flat_map(|dir| std::fs::read_dir(dir.path()).unwrap().flatten());
    let mut paths: Vec<_> = files.map(|file| file.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    paths
}

fn flip(path: &Path, at: usize) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[at] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

/// Produces a batch to each partition of a topic and returns the (error code, base offset) of each.
fn produce_all(client: &mut Client, topic: &str, count: i32, bytes: &[u8]) -> Vec<(i16, i64)> {
    let all: Vec<_> = (0..count).map(|partition| (partition, bytes)).collect();
    let frame = client.produce_frame(topic, -1, &all);
    client.send(&frame);
    let mut results = client.read_produce_response().expect("the broker responds");
    results.sort_unstable();
    results.into_iter().map(|(_, error, base)| (error, base)).collect()
}

fn delete_topic(client: &mut Client, topic: &str) -> i16 {
    let state = DeleteTopicState { name: Some(topic.to_owned()), ..Default::default() };
    let request = DeleteTopicsRequest { topics: vec![state], ..Default::default() };
    let response: DeleteTopicsResponse = client.call(&request, 6);
    response.responses[0].error_code
}

fn delete_records(client: &mut Client, topic: &str, partitions: i32) -> Vec<(i16, i64)> {
    let partition = |index| DeleteRecordsPartition { partition_index: index, offset: -1 };
    let partitions = (0..partitions).map(partition).collect();
    let topic = DeleteRecordsTopic { name: topic.to_owned(), partitions };
    let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: 60_000 };
    let response: DeleteRecordsResponse = client.call(&request, 2);
    response.topics[0].partitions.iter().map(|p| (p.error_code, p.low_watermark)).collect()
}

/// Fills a file system except for `left` bytes, and returns the path of the filler file.
fn fill(dir: &Path, left: u64) -> PathBuf {
    let path = dir.join("ballast");
    // There may be no space even for the directory entry.
    let Ok(mut file) = std::fs::File::create(&path) else { return path };
    let piece = vec![1u8; 4096];
    let mut bytes = 0;
    while file.write_all(&piece).is_ok() {
        bytes += 4096;
    }
    file.set_len(bytes - left).unwrap();
    path
}

/// The error code KAFKA_STORAGE_ERROR.
const STORAGE_ERROR: i16 = 56;

#[test]
fn partition_in_missing_log_dir_stays_offline_when_topics_change() {
    let place = temporary();
    let (first, both) = (log_dirs(&place, &["a"]), log_dirs(&place, &["a", "b"]));
    let bytes = batch(2, 100);
    let mut broker = start(&both);
    let mut client = broker.client();
    client.create("t", 4);
    assert_eq!(produce_all(&mut client, "t", 4, &bytes), [(0, 0); 4]);
    broker.stop();
    let mut broker = start(&first);
    let mut client = broker.client();
    let before = produce_all(&mut client, "t", 4, &bytes);
    assert_eq!(before.iter().filter(|(error, _)| *error == STORAGE_ERROR).count(), 2, "{before:?}");
    client.create("other", 1);
    let after = produce_all(&mut client, "t", 4, &bytes);
    for (before, after) in before.iter().zip(&after) {
        assert_eq!(before.0, after.0, "refused or served as before: {after:?}");
    }
    broker.stop();
    let broker = start(&both);
    let ends: Vec<i64> = produce_all(&mut broker.client(), "t", 4, &bytes)
        .into_iter()
        .map(|(_, base)| base)
        .collect();
    let expected = before.iter().map(|(error, _)| if *error == 0 { 6 } else { 2 });
    assert_eq!(ends, expected.collect::<Vec<_>>(), "no acknowledged batch is lost");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn partition_with_corrupt_journal_entry_is_not_overwritten() {
    let place = temporary();
    let (data, dirs) = (place.path().join("d"), log_dirs(&place, &["d"]));
    let broker = start(&dirs);
    let mut client = broker.client();
    client.create("t", 1);
    for _ in 0..20 {
        // Large batches bypass the journal and are written to the segment.
        assert_eq!(client.produce("t", -1, &batch(2, 70_000)).unwrap().0, 0);
    }
    let small = batch(2, 1000);
    assert_eq!(client.produce("t", -1, &small).unwrap().0, 0);
    std::thread::sleep(Duration::from_millis(100));
    drop(broker);
    // The small batch is only in the journal.
    let journal = data.join("journal/0.1");
    let bytes = std::fs::read(&journal).unwrap();
    let is_value = |window: &[u8]| window.iter().all(|byte| *byte == 1);
    flip(&journal, bytes.windows(200).position(is_value).unwrap());
    let segment = segments(&data).pop().unwrap();
    let whole = std::fs::read(&segment).unwrap();
    let mut broker = start(&dirs);
    let mut client = broker.client();
    assert_eq!(client.produce("t", -1, &small).unwrap().0, STORAGE_ERROR);
    client.create("other", 1);
    assert_eq!(
        client.produce("t", -1, &batch(9, 70_000)).unwrap().0,
        STORAGE_ERROR,
        "still refused"
    );
    assert_eq!(client.produce("other", -1, &small).unwrap(), (0, 0), "other topics work");
    broker.stop();
    let now = std::fs::read(&segment).unwrap();
    let same = whole.iter().zip(&now).take_while(|(a, b)| a == b).count();
    assert!(same > 2_000_000, "the segment is as it was: {same} bytes");
}

#[test]
#[ignore = "needs root to mount a tmpfs: cargo xtask check"]
fn start_on_full_disk_keeps_journaled_batches() {
    for left in [0, 20 * 1024] {
        let disk = Mounted::tmpfs(64 << 20);
        let dirs = disk.0.path().join("data").display().to_string();
        let broker = start(&dirs);
        let mut client = broker.client();
        client.create("t", 1);
        client.create("gone", 1);
        assert_eq!(client.produce("t", -1, &batch(1, 40_000)), Some((0, 0)));
        assert_eq!(client.produce("gone", -1, &batch(1, 900_000)), Some((0, 0)));
        let ballast = fill(disk.0.path(), left);
        drop(broker);
        let mut broker = start(&dirs);
        let mut client = broker.client();
        let (found, error) = fetch_all(&mut client, 0, 0);
        assert_eq!((found.len(), error), (1, ErrorCode::None), "{left} left");
        // Deleting a topic recovers from the full disk.
        assert_eq!(delete_topic(&mut client, "gone"), 0);
        eventually("the broker accepts records", || {
            client.produce("t", -1, &batch(1, 100_000)).unwrap().0 == 0
        });
        assert!(broker.terminate().unwrap().success());
        std::fs::remove_file(ballast).unwrap();
        let broker = start(&dirs);
        let (found, error) = fetch_all(&mut broker.client(), 0, 0);
        assert_eq!((found.len(), error), (2, ErrorCode::None));
    }
}

#[test]
#[ignore = "needs root to mount a tmpfs: cargo xtask check"]
fn delete_records_frees_full_disk_and_rejected_writes_leak_no_memory() {
    let disk = Mounted::tmpfs(64 << 20);
    let dirs = disk.0.path().join("data").display().to_string();
    let broker = start(&dirs);
    let mut client = broker.client();
    client.create("t", 1);
    let bytes = batch(1, 500_000);
    while client.produce("t", -1, &bytes).unwrap().0 == 0 {}
    let small = batch(1, 2_000);
    while client.produce("t", 1, &small).unwrap().0 == 0 {}
    fill(disk.0.path(), 0);
    let before = broker.allocated_bytes() / 1024;
    for _ in 0..3_000 {
        assert_eq!(client.produce("t", 1, &small).unwrap().0, STORAGE_ERROR);
    }
    let after = broker.allocated_bytes() / 1024;
    assert!(after < before + 10_000, "resident {before} KiB, then {after} KiB");
    // Delete up to the log end offset, which needs a new segment.
    let deleted = delete_records(&mut client, "t", 1);
    assert!(deleted[0].0 == 0 && deleted[0].1 > 10, "{deleted:?}");
    assert_eq!(client.produce("t", -1, &bytes), Some((0, deleted[0].1)));
}

/// Checks that a broker on a completely full file system can restart and delete records, and that
/// it then accepts writes again without intervention.
fn assert_deletion_recovers_full_disk(mkfs: &str, mkfs_args: &[&str]) {
    let (disk, _image) = Mounted::image(mkfs, mkfs_args, 320 << 20);
    let dirs = disk.0.path().join("data").display().to_string();
    let mut broker = start(&dirs);
    let mut client = broker.client();
    client.create("t", 1);
    client.create("large", 1);
    assert_eq!(client.produce("t", -1, &batch(1, 2_000)), Some((0, 0)));
    let bytes = batch(1, 900_000);
    let mut acknowledged = 0;
    while client.produce("large", -1, &bytes).unwrap().0 == 0 {
        acknowledged += 1;
    }
    while client.produce("t", -1, &batch(1, 60_000)).unwrap().0 == 0 {}
    fill(disk.0.path(), 0);
    let (kept, _) = fetch_all(&mut client, 0, 0);
    // On a full disk, the broker cannot close its logs cleanly.
    assert!(broker.terminate().unwrap().success());
    drop(start(&dirs));
    let broker = start(&dirs);
    let mut client = broker.client();
    let deleted = delete_records(&mut client, "large", 1);
    assert_eq!(deleted, [(0, acknowledged)]);
    eventually("the broker accepts records", || {
        let response = client.produce("large", -1, &bytes).unwrap();
        assert!(response == (0, acknowledged) || response.0 == STORAGE_ERROR, "{response:?}");
        response.0 == 0
    });
    // Batches that could not be written to their segments for lack of space become readable again.
    eventually("all batches are readable", || {
        let (found, error) = fetch_all(&mut client, 0, 0);
        let has_all = kept.iter().all(|(base, crc)| found.get(base) == Some(crc));
        has_all.then_some(()).ok_or((found.len(), kept.len(), error))
    });
    assert_eq!(delete_topic(&mut client, "large"), 0);
    client.create("more", 3);
}

#[test]
#[ignore = "needs root and mkfs.ext4: cargo xtask check"]
fn deletion_recovers_full_disk_on_ext4() {
    assert_deletion_recovers_full_disk("mkfs.ext4", &["-q", "-F"]);
}

#[test]
#[ignore = "needs root and mkfs.xfs: cargo xtask check"]
fn deletion_recovers_full_disk_on_xfs() {
    assert_deletion_recovers_full_disk("mkfs.xfs", &["-q", "-f"]);
}

#[test]
#[ignore = "needs root and mkfs.btrfs: cargo xtask check"]
fn deletion_recovers_full_disk_on_btrfs() {
    assert_deletion_recovers_full_disk("mkfs.btrfs", &["-q", "-f"]);
}

#[test]
fn unopenable_segment_takes_only_its_partition_offline() {
    let place = temporary();
    let both = log_dirs(&place, &["a", "b"]);
    let broker = start(&both);
    let mut client = broker.client();
    client.create("t", 4);
    let bytes = batch(1, 1_000);
    assert_eq!(produce_all(&mut client, "t", 4, &bytes), [(0, 0); 4]);
    drop(broker);
    // The batches are in the journal but not yet in a segment. Put a directory at one segment's
    // path.
    let partition =
        std::fs::read_dir(place.path().join("b").join("partitions")).unwrap().next().unwrap();
    let obstacle = partition.unwrap().path().join("00000000000000000000.log");
    std::fs::create_dir(&obstacle).unwrap();
    let mut broker = start(&both);
    let mut client = broker.client();
    client.create("other", 1);
    let results = produce_all(&mut client, "t", 4, &bytes);
    let refused = results.iter().filter(|(error, _)| *error == STORAGE_ERROR).count();
    assert_eq!(refused, 1, "the directory's other partitions work: {results:?}");
    broker.stop();
    std::fs::remove_dir(&obstacle).unwrap();
    let broker = start(&both);
    let mut client = broker.client();
    for (partition, (error, _)) in results.iter().enumerate() {
        let (found, reported) = fetch_all(&mut client, partition as i32, 0);
        let expected = if *error == 0 { 2 } else { 1 };
        assert_eq!((found.len(), reported), (expected, ErrorCode::None), "partition {partition}");
    }
}

/// The shard count grows, and startup fails to create one shard's journal. The state of partitions
/// that move between shards must survive.
#[test]
fn failed_start_after_adding_shard_loses_no_state() {
    let place = temporary();
    let (data, dirs) = (place.path().join("d"), log_dirs(&place, &["d"]));
    let mut broker = start(&dirs);
    let mut client = broker.client();
    client.create("t", 2);
    let bytes = batch(7, 100);
    assert_eq!(produce_all(&mut client, "t", 2, &bytes), [(0, 0); 2]);
    assert_eq!(delete_records(&mut client, "t", 2), [(0, 7); 2]);
    broker.stop();
    // A directory at the journal's path makes opening the journal fail.
    let obstacle = data.join("journal/1.1");
    std::fs::create_dir(&obstacle).unwrap();
    assert!(broker_on(&dirs, "2").try_start().is_err(), "the start must fail");
    std::fs::remove_dir(&obstacle).unwrap();
    let broker = broker_on(&dirs, "2").start();
    assert_eq!(produce_all(&mut broker.client(), "t", 2, &bytes), [(0, 7); 2]);
}

#[test]
fn corruption_found_while_rebuilding_producer_state_keeps_log_online() {
    let place = temporary();
    let (data, dirs) = (place.path().join("d"), log_dirs(&place, &["d"]));
    let mut broker = start(&dirs);
    let mut client = broker.client();
    client.create("t", 1);
    for _ in 0..5 {
        assert_eq!(client.produce("t", -1, &batch(3, 1000)).unwrap().0, 0);
    }
    client.create("u", 1);
    assert_eq!(client.produce("u", -1, &batch(3, 1)).unwrap().0, 0);
    broker.stop();
    let length = |path: &PathBuf| std::fs::metadata(path).unwrap().len();
    flip(&segments(&data).into_iter().max_by_key(length).unwrap(), 500);
    // Without the checkpoint, the start replays the log.
    std::fs::remove_file(data.join("producer-checkpoint")).unwrap();
    let mut broker = start(&dirs);
    let mut client = broker.client();
    assert_eq!(client.produce("u", -1, &batch(3, 1)).unwrap(), (0, 3));
    assert_eq!(client.produce("t", -1, &batch(3, 1)).unwrap(), (0, 15), "appends still work");
    let (_, error) = fetch_all(&mut client, 0, 0);
    assert_ne!(error, ErrorCode::None, "fetching the corrupt batch fails");
    // A thread of its own writes the log, which is complete only after the stop.
    let log = broker.stop();
    assert!(log.contains("producer state before this offset is lost"), "{log}");
}

#[test]
fn missing_or_truncated_journal_after_sigkill_takes_partitions_offline() {
    let place = temporary();
    let (data, dirs) = (place.path().join("d"), log_dirs(&place, &["d"]));
    let broker = start(&dirs);
    let mut client = broker.client();
    client.create("t", 1);
    for _ in 0..20 {
        assert_eq!(client.produce("t", -1, &batch(1, 100)).unwrap().0, 0);
    }
    drop(broker);
    let kept = place.path().join("kept");
    for cut_short in [false, true] {
        let file = data.join("journal/0.1");
        let whole = std::fs::read(&file).unwrap();
        std::fs::write(&kept, &whole).unwrap();
        if cut_short {
            std::fs::write(&file, &whole[..8192]).unwrap();
        } else {
            std::fs::remove_file(&file).unwrap();
        }
        let copy = place.path().join("copy");
        let _ = std::fs::remove_dir_all(&copy);
        assert!(Command::new("cp").arg("-a").arg(&data).arg(&copy).status().unwrap().success());
        let broker = start(&copy.display().to_string());
        let mut client = broker.client();
        assert_eq!(
            client.produce("t", -1, &batch(1, 100)).unwrap().0,
            STORAGE_ERROR,
            "{cut_short}"
        );
        client.create("other", 1);
        assert_eq!(client.produce("t", -1, &batch(1, 100)).unwrap().0, STORAGE_ERROR, "still");
        drop(broker);
        std::fs::write(&file, &whole).unwrap();
    }
    let broker = start(&dirs);
    assert_eq!(fetch_all(&mut broker.client(), 0, 0).0.len(), 20, "the journal has all batches");
}

/// The broker runs with each of two log directories in turn and creates topics, then runs with
/// both.
#[test]
fn alternating_log_dirs_lose_no_topic() {
    let place = temporary();
    let (a, b, both) =
        (log_dirs(&place, &["a"]), log_dirs(&place, &["b"]), log_dirs(&place, &["a", "b"]));
    let bytes = batch(1, 100);
    let mut broker = start(&both);
    broker.client().create("t", 2);
    broker.stop();
    let mut broker = start(&a);
    let mut client = broker.client();
    client.create("x", 1);
    for base in 0..50 {
        assert_eq!(client.produce("x", -1, &bytes), Some((0, base)));
    }
    broker.stop();
    let mut broker = start(&b);
    let mut client = broker.client();
    for topic in ["y1", "y2", "y3"] {
        client.create(topic, 1);
        assert_eq!(client.produce(topic, -1, &bytes), Some((0, 0)));
    }
    broker.stop();
    let mut broker = start(&both);
    let mut client = broker.client();
    assert_eq!(client.produce("x", -1, &bytes), Some((0, 50)));
    for topic in ["y1", "y2", "y3"] {
        assert_eq!(client.produce(topic, -1, &bytes), Some((0, 1)));
    }
    // A topic that is deleted while directory b is missing stays deleted when b returns.
    broker.stop();
    let mut broker = start(&a);
    assert_eq!(delete_topic(&mut broker.client(), "t"), 0);
    broker.stop();
    let broker = start(&both);
    let found = delete_topic(&mut broker.client(), "t");
    assert_eq!(found, ErrorCode::UnknownTopicOrPartition.code());
    let left = std::fs::read_dir(place.path().join("b").join("partitions")).unwrap().count();
    assert!(left <= 4, "{left} partitions are left in b");
}

#[test]
fn oversized_config_value_is_rejected_and_catalog_stays_readable() {
    let place = temporary();
    let dirs = log_dirs(&place, &["d"]);
    let mut broker = start(&dirs);
    let mut client = broker.client();
    client.create("t", 1);
    assert_eq!(client.produce("t", -1, &batch(3, 1000)).unwrap().0, 0);
    for length in [70_000, 40_000, 5_000] {
        let value = "0".repeat(length) + "1000000";
        let config = CreatableTopicConfig { name: "retention.ms".to_owned(), value: Some(value) };
        let new = CreatableTopic {
            name: "long".to_owned(),
            num_partitions: Some(1),
            configs: vec![config],
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![new], ..Default::default() };
        let frame = client.frame(wire::ApiKey::CreateTopics, 7, |out| {
            wire::messages::Message::encode(&request, out, 7);
        });
        client.send(&frame);
        // The broker either returns an error or closes the connection.
        if let Some(payload) = client.receive() {
            let mut body = crate::common::body(&payload, wire::ApiKey::CreateTopics, 7);
            let response: CreateTopicsResponse =
                wire::messages::Message::decode(&mut body, 7).unwrap();
            assert_ne!(response.topics[0].error_code, 0, "{length}");
        }
        client = broker.client();
    }
    broker.stop();
    let broker = start(&dirs);
    assert_eq!(fetch_all(&mut broker.client(), 0, 0).0.len(), 1);
}

/// A start that fails to bind changes nothing on disk, so the next start still finds a clean
/// shutdown.
#[test]
fn bind_failure_leaves_log_dir_unchanged() {
    let place = temporary();
    let dirs = log_dirs(&place, &["d"]);
    let mut broker = start(&dirs);
    broker.client().create("t", 1);
    broker.stop();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let log = failure_log(broker_on(&dirs, "1").args(["--listeners", &address]));
    assert!(log.contains("cannot listen"), "{log}");
    let log = start(&dirs).stop();
    assert!(!log.contains("after an unclean shutdown"), "{log}");
}
