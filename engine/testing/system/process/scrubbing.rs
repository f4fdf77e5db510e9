//! Tests that the scrubber (the background check of stored data) finds a flipped bit that no client
//! reads, and repairs it from another replica or from the object store.

use crate::cluster_health::health;
use crate::common::WEIR;
use crate::monitoring::{page, sum};
use crate::produce_consume::{Running, text};
use crate::three_nodes::three_nodes;
use crate::tiered_broker::{LATEST_TIERED, TieredBroker, directory_store, files};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use testkit::eventually;

const OFTEN: &str = "weir.scrub.interval.ms=200";

/// A bit on the disk that the test has flipped.
pub(crate) struct Flipped {
    path: PathBuf,
    position: usize,
    intact: u8,
}

impl Flipped {
    /// Waits until a file with this extension contains the text, and flips one of its bits.
    fn within(dir: &Path, extension: &str, text: &str) -> Self {
        let find = |path: PathBuf| {
            let bytes = std::fs::read(&path).ok()?;
            let position = bytes.windows(text.len()).position(|one| one == text.as_bytes())?;
            Some(Self { path, position, intact: bytes[position] })
        };
        let mut found = None;
        eventually("the text is in a file", || {
            let is_candidate = |path: &PathBuf| path.extension().is_some_and(|e| e == extension);
            found = files(dir).into_iter().filter(is_candidate).find_map(find);
            found.is_some()
        });
        let flipped = found.unwrap();
        let file = std::fs::File::options().write(true).open(&flipped.path).unwrap();
        file.write_all_at(&[flipped.intact ^ 1], flipped.position as u64).unwrap();
        file.sync_all().unwrap();
        flipped
    }

    fn is_repaired(&self) -> bool {
        std::fs::read(&self.path).unwrap()[self.position] == self.intact
    }
}

/// Flips a bit of the record at offset 45, which is in the batch of offsets 40 to 49.
pub(crate) fn flip_record(broker: &TieredBroker) -> Flipped {
    let value = String::from_utf8(broker.written[45].1.clone()).unwrap();
    Flipped::within(&broker.dir.path().join("data/partitions"), "log", &value)
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn standalone_broker_reports_corrupt_offsets_until_those_records_are_deleted() {
    let mut broker = TieredBroker::start(|_| OFTEN.to_owned());
    broker.create("t", "segment.bytes=8192").unwrap();
    broker.write(20);
    flip_record(&broker);
    eventually("the finding", || broker.metric("weir_scrub_corrupt_partitions") == 1.0);
    // The corruption is still reported after a restart, without another scrub pass.
    eventually("the finding is stored", || {
        let stored = std::fs::read_to_string(broker.dir.path().join("data/scrub"));
        stored.is_ok_and(|text| text.contains("corrupt"))
    });
    broker.restart(|_| String::new());
    let at = &broker.process.address;
    eventually("the state is loaded", || broker.metric("weir_scrub_corrupt_partitions") == 1.0);
    let report = Running::start(at, "cluster health").finish(b"");
    let table = String::from_utf8(report.stdout).unwrap();
    assert!(!report.status.success() && table.contains("t-0 offsets 40 to 49"), "{table}");
    text(at, "topic delete-records t -p 0 -o 60", "");
    eventually("the finding is gone", || health(at).0 == Some(0));
}

/// The exit code and the output of `weir repair` with these flags. The output omits `dir`, whose
/// random name can contain a partition's name, as in `weir-test-0a1b`.
fn repair(dir: &Path, flags: &[&str]) -> (Option<i32>, String) {
    let mut command = testkit::Command::new(WEIR);
    let output = command.arg("repair").arg(dir.join("data")).args(flags).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    (output.status.code(), text.replace(dir.to_str().unwrap(), ""))
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn repair_removes_only_the_batch_that_the_scrubber_reports() {
    let mut broker = TieredBroker::start(|_| OFTEN.to_owned());
    broker.create("t", "segment.bytes=8192").unwrap();
    broker.write(20);
    flip_record(&broker);
    eventually("the finding", || health(&broker.process.address).0 == Some(1));
    broker.process.stop();
    let (code, output) = repair(broker.dir.path(), &["--execute"]);
    assert!(code == Some(0) && output.contains("offsets 40 to 49 are lost"), "{output}");
    assert!(output.contains("the next offset is 200"), "{output}");
    broker.restart(|_| OFTEN.to_owned());
    eventually("the finding is gone", || health(&broker.process.address).0 == Some(0));
    let kept = broker.written.iter().enumerate().filter(|(offset, _)| !(40..50).contains(offset));
    let kept = Vec::from_iter(kept.map(|(_, record)| str::from_utf8(&record.1).unwrap()));
    let consumed = text(&broker.process.address, "consume t --from-beginning -n 190", "");
    assert_eq!(Vec::from_iter(consumed.lines()), kept);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn repair_ignores_corruption_in_deleted_records() {
    let mut broker = TieredBroker::start(|_| String::new());
    broker.create("t", "").unwrap();
    broker.write(20);
    broker.restart(|_| String::new());
    flip_record(&broker);
    text(&broker.process.address, "topic delete-records t -p 0 -o 50", "");
    broker.process.stop();
    let (code, output) = repair(broker.dir.path(), &["--truncate"]);
    assert!(code == Some(0) && !output.contains("t-0"), "{output}");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn repair_finds_a_flipped_leader_epoch_in_the_last_batch() {
    let mut broker = TieredBroker::start(|_| String::new());
    broker.create("t", "").unwrap();
    broker.write(5);
    broker.process.stop();
    let is_log = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "log");
    let path = files(&broker.dir.path().join("data/partitions")).into_iter().find(is_log).unwrap();
    let mut bytes = std::fs::read(&path).unwrap();
    let batch_bytes = model::RecordBatch::total_bytes(&bytes).unwrap();
    bytes[4 * batch_bytes + 14] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let (code, output) = repair(broker.dir.path(), &[]);
    assert!(code == Some(3) && output.contains("intact below offset 40"), "{output}");
    repair(broker.dir.path(), &["--truncate"]);
    assert_eq!(repair(broker.dir.path(), &[]).0, Some(0));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn scrubber_repairs_a_corrupt_local_segment_from_the_object_store() {
    let mut broker = TieredBroker::start(|dir| format!("{} {OFTEN}", directory_store(dir)));
    broker.create("t", "remote.storage.enable=true segment.bytes=8192").unwrap();
    broker.write(30);
    eventually("the upload", || broker.offset(LATEST_TIERED) >= 100);
    let flipped = flip_record(&broker);
    eventually("the repair", || flipped.is_repaired());
    eventually("the finding is gone", || broker.metric("weir_scrub_corrupt_partitions") == 0.0);
    assert_eq!(broker.metric("weir_scrub_corruptions_total"), 1.0);
    broker.assert_reads_from(0);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn scrub_pass_resumes_where_it_stopped_after_a_broker_restart() {
    let mut broker = TieredBroker::start(|_| "weir.scrub.interval.ms=0".to_owned());
    // Each start also reads the ends of the closed segments, which must be a small part of them.
    broker.create("t", "segment.bytes=600000").unwrap();
    broker.write(600);
    let stored = (broker.written.len() * 200) as f64;
    let state = broker.dir.path().join("data/scrub");
    broker.restart(|_| "weir.scrub.max.bytes.per.second=60000".to_owned());
    eventually("a third of the pass", || broker.metric("weir_scrub_bytes_total") > stored / 3.0);
    let earlier = std::fs::read(&state).ok();
    eventually("the progress is stored", || std::fs::read(&state).ok() != earlier);
    broker.restart(|_| String::new());
    eventually("the end of the pass", || broker.metric("weir_scrub_passes_total") == 1.0);
    let read = broker.metric("weir_scrub_bytes_total");
    assert!(read < stored * 0.8, "{read} of {stored} bytes were read again");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn each_of_three_nodes_repairs_its_replica_and_its_metadata_log() {
    let cluster = three_nodes(&[&format!("--{OFTEN}"), "--log.segment.bytes=1048576"]);
    let at = &cluster.nodes[0].address;
    let record = |number: usize| format!("record {number} {}\n", "x".repeat(100_000));
    let records: String = (0..30).map(record).collect();
    text(at, "produce t", &records);
    text(at, "topic create marked-topic -p 1 -r 1", "");
    for node in &cluster.nodes {
        let metric = |name| sum(&page(node, "/metrics"), name);
        let flipped = Flipped::within(&node.data().join("partitions"), "log", "record 3 ");
        eventually("the repair of the replica", || flipped.is_repaired());
        Flipped::within(&node.data().join("__cluster_metadata-0"), "log", "marked-topic");
        eventually("the repair of the metadata", || {
            metric("weir_scrub_metadata_repairs_total") > 0.0
        });
        eventually("the finding is gone", || metric("weir_scrub_corrupt_partitions") == 0.0);
        assert_eq!(metric("weir_scrub_corruptions_total"), 1.0);
    }
    eventually("the cluster is healthy", || health(at).0 == Some(0));
    assert!(text(at, "consume t --from-beginning -n 30", "") == records);
}
