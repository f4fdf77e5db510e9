//! A node of a cluster stays operable on a full disk, and preallocation does not fill one.

use crate::common::{
    BrokerExt, Mounted, batch, default_broker, fetch_all, serve, small_broker, temporary,
};
use crate::produce_consume::{Running, text};
use crate::tiered_broker::files;
use model::ErrorCode;
use runtime::reserve_file::ReserveFile;
use runtime::{Io, Runtime, fs};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use testkit::{eventually, free_port};

/// Fills all free space of the volume at `disk` with a ballast file, as another program on the
/// volume would.
fn fill(disk: &Path) {
    let ballast = std::fs::File::options().create(true).append(true).open(disk.join("ballast"));
    let mut ballast = ballast.unwrap();
    while ballast.write_all(&[1; 4096]).is_ok() {}
}

#[test]
#[ignore = "needs root to mount a tmpfs: cargo xtask check"]
fn a_combined_node_starts_deletes_a_topic_and_shortens_retention_on_a_full_disk() {
    let disk = Mounted::tmpfs(64 << 20);
    let (disk, port, controller) = (disk.0.path(), free_port(), free_port());
    let start = || {
        small_broker(&[
            "--process.roles=broker,controller",
            "--node.id=1",
            &format!("--controller.quorum.bootstrap.servers=127.0.0.1:{controller}"),
            &format!("--listeners=127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}"),
            &format!("--log.dirs={}/data", disk.display()),
            "--weir.shards=1",
            "--weir.journal.bytes=0",
            "--weir.tail.shared=none",
            "--log.retention.check.interval.ms=100",
        ])
        .start()
    };
    let mut node = start();
    let at = &node.address.clone();
    let records = format!("{}\n", "x".repeat(100_000)).repeat(100);
    for topic in ["small", "expired"] {
        text(at, &format!("topic create {topic} -p 1 -c segment.bytes=1MiB"), "");
    }
    text(at, "produce expired", &records);
    for is_clean in [true, false] {
        fill(disk);
        if is_clean {
            node.stop();
        } else {
            node.kill();
        }
        fill(disk);
        node = start();
    }
    text(at, "topic delete small", "");
    fill(disk);
    assert!(text(at, "consume expired --from-beginning -n 100", "") == records);
    text(at, "config set topic expired retention.ms=1", "");
    eventually("the node accepts records again", || {
        Running::start(at, "produce expired --timeout 2s").finish(b"new\n").status.success()
    });
}

#[test]
#[ignore = "needs root and mkfs.btrfs: cargo xtask check"]
fn reserve_lends_a_part_of_its_space_again_and_again_on_btrfs() {
    const BYTES: u64 = 4 << 20;
    let (disk, _image) = Mounted::image("mkfs.btrfs", &["-q", "-f"], 256 << 20);
    let (disk, reserve) = (disk.0.path(), ReserveFile::in_dir(disk.0.path()));
    let lend = async {
        assert!(reserve.fill(BYTES).await.unwrap());
        for number in 0..10 {
            fill(disk);
            let write = async || fs::replace(&disk.join(number.to_string()), &[1; 100_000]).await;
            reserve.lend(|| BYTES / 4, fs::is_full, write).await.unwrap();
        }
    };
    Runtime::new(Io::Host).unwrap().block_on(lend).unwrap();
    let left = reserve.path().metadata().unwrap().len();
    assert!((BYTES / 2..BYTES).contains(&left), "the reserve has {left} bytes");
}

#[test]
#[ignore = "needs root and mkfs.btrfs: cargo xtask check"]
fn concurrent_loans_leave_no_hole_in_the_reserve_on_btrfs() {
    const BYTES: u64 = 4 << 20;
    let (disk, _image) = Mounted::image("mkfs.btrfs", &["-q", "-f"], 256 << 20);
    let reserve = ReserveFile::in_dir(disk.0.path());
    let borrow = async |failures: u32| {
        let mut errors = 0..failures;
        let work = async || errors.next().map_or(Ok(()), Err);
        reserve.lend(|| 0, |_| true, work).await.unwrap();
    };
    let lend = async {
        assert!(reserve.fill(BYTES).await.unwrap());
        runtime::all((1..=4).map(&borrow).collect()).await;
    };
    Runtime::new(Io::Host).unwrap().block_on(lend).unwrap();
    let file = reserve.path().metadata().unwrap();
    assert_eq!((file.len(), file.blocks() * 512), (BYTES, BYTES));
}

#[test]
#[ignore = "needs root and mkfs.btrfs: cargo xtask check"]
fn recovery_on_full_btrfs_needs_no_space_for_records_that_their_segment_has() {
    let (disk, _image) = Mounted::image("mkfs.btrfs", &["-q", "-f"], 256 << 20);
    let (disk, data) = (disk.0.path(), disk.0.path().join("data"));
    let start = || serve(&data, &["--weir.shards=1", "--weir.journal.bytes=25165824"]).start();
    let broker = start();
    let mut client = broker.client();
    client.create("t", 1);
    for offset in 0..100 {
        assert_eq!(client.produce("t", -1, &batch(1, 50_000)), Some((0, offset)));
    }
    drop(broker);
    fill(disk);
    let (found, error) = fetch_all(&mut start().client(), 0, 0);
    assert_eq!((found.len(), error), (100, ErrorCode::None));
    let left = data.join("reserve").metadata().unwrap().len();
    assert!(left > 3 << 20, "the reserve has {left} of 4 MiB");
}

#[test]
#[ignore = "needs root and mkfs.btrfs: cargo xtask check"]
fn restarts_on_full_btrfs_keep_the_reserve_for_deletions() {
    let (disk, _image) = Mounted::image("mkfs.btrfs", &["-q", "-f"], 256 << 20);
    let (disk, data) = (disk.0.path(), disk.0.path().join("data"));
    let start = || serve(&data, &["--weir.shards=1"]).start();
    let reserve_bytes = || data.join("reserve").metadata().unwrap().len();
    let mut broker = start();
    let mut client = broker.client();
    for topic in ["a", "b", "c", "d"] {
        client.create(topic, 1);
        assert_eq!(client.produce(topic, -1, &batch(1, 3_000)), Some((0, 0)));
    }
    let mut sizes = vec![reserve_bytes()];
    for _ in 0..4 {
        fill(disk);
        broker.terminate().unwrap();
        fill(disk);
        broker = start();
        sizes.push(reserve_bytes());
    }
    // The first restart writes the journaled records to their segments.
    assert!(sizes[1] > sizes[0] / 8 * 7 && sizes[4] + 16_384 >= sizes[2], "{sizes:?}");
    fill(disk);
    text(&broker.address, "topic delete a", "");
}

#[test]
fn many_small_partitions_take_little_more_space_than_their_records() {
    let (dir, partitions) = (temporary(), 200);
    // With a journal, many of these partitions would have no segment yet.
    let broker = serve(dir.path(), &["--weir.shards=1", "--weir.journal.bytes=0"]).start();
    let mut client = broker.client();
    client.create("t", partitions);
    let records = batch(1, 20_000);
    let batches: Vec<(i32, &[u8])> = (0..partitions).map(|index| (index, &records[..])).collect();
    let frame = client.produce_frame("t", 1, &batches);
    client.send(&frame);
    assert!(client.read_produce_response().unwrap().iter().all(|(_, error, _)| *error == 0));
    let sizes = || {
        let all = files(&dir.path().join("partitions")).into_iter();
        all.filter_map(|path| path.metadata().ok()).map(|file| file.blocks() * 512).sum::<u64>()
    };
    let written = 20_000 * partitions as u64;
    eventually("the records are in their segments", || sizes() >= written);
    assert!(sizes() <= 3 * written, "{} bytes hold {written} bytes of records", sizes());
    assert!(broker.metrics().contains("weir_directory_preallocated_bytes{"));
}

#[test]
#[ignore = "needs root and mkfs.ext4: cargo xtask check"]
fn shutdown_that_only_one_shard_fails_to_complete_is_not_reported_as_a_loss() {
    let (disk, _image) = Mounted::image("mkfs.ext4", &["-q", "-m0"], 64 << 20);
    let flags = ["--weir.shards=2", "--weir.tail.shared=/dev/shm"];
    let mut broker = default_broker(&flags).log_dirs(disk.0.path().join("data")).start();
    let mut client = broker.client();
    client.create("t", 1);
    assert_eq!(client.produce("t", -1, &batch(1, 100)), Some((0, 0)));
    fill(disk.0.path());
    broker.terminate().unwrap();
    assert!(broker.log().contains("The shutdown was unclean"), "{}", broker.log());
    std::fs::remove_file(disk.0.path().join("ballast")).unwrap();
    // Another broker on the machine must leave the empty tail caches too.
    default_broker(&flags).start().stop();
    broker.restart();
    let log = broker.stop();
    assert!(!log.contains("may be lost"), "{log}");
}
