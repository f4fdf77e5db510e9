//! Records that are sent from the page cache, through a simulated socket, while their log changes.

use model::record_batch::BatchBuilder;
use model::{
    Compression, LeaderEpoch, LogSettings, Offset, PartitionIndex, RecordBatch, TopicId,
    TopicPartition,
};
use runtime::buffer::SharedBytes;
use runtime::page_cache::FileRange;
use runtime::receive_buffer::{ReceiveBuffer, ReceivePool};
use runtime::simulated::{Disk, Fault, Verb};
use runtime::socket::{Listener, Socket};
use runtime::world::World;
use runtime::{Io, Runtime, both, fs};
use std::cell::Cell;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::{Delivery, FetchBounds, Log, LogDir, PartitionNotes, TailCache};

const IP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const SETTINGS: LogSettings = LogSettings { segment_bytes: 500_000, segment_ms: i64::MAX };
const BATCHES: i64 = 80;
const FETCH_BYTES: usize = 200_000;
const ID: TopicPartition =
    TopicPartition { topic_id: TopicId([7; 16]), partition: PartitionIndex(0) };

/// Appends a batch of one record, whose value repeats the epoch.
fn append(log: &Log, epoch: u8) {
    let mut builder = BatchBuilder::default();
    builder.begin(0);
    builder.push(0, None, Some(&[epoch; 10_000]), &[]);
    let batch = RecordBatch::validate_produced(builder.finish(Compression::None), 1 << 20).unwrap();
    log.append(batch, log.log_end(), LeaderEpoch(epoch.into())).unwrap();
}

async fn flush(log: &Log) {
    while log.is_dirty(true) {
        log.flush(true).await.unwrap();
    }
}

/// A log of two segments, of which nothing is in the tail cache.
async fn reopened_log(dir: &Path, direct: bool) -> Rc<Log> {
    fs::create_dir_all(&dir.join("partitions")).unwrap();
    let home = LogDir::new(dir, direct, &TailCache::new(1 << 20), None, Arc::default());
    let log = Log::create(&home, ID, SETTINGS).unwrap();
    for number in 0..BATCHES {
        append(&log, if number < 30 { 1 } else { 2 });
        flush(&log).await;
    }
    log.close().await.unwrap();
    drop(log);
    Log::open(&home, ID, SETTINGS, &PartitionNotes::default()).await.unwrap().0
}

/// Runs a test on a simulated machine, with a reopened log of two segments of which nothing is in
/// the tail cache.
fn with_log(seed: u64, test: impl AsyncFnOnce(&Log, &Disk) + 'static) {
    let (mut world, disk, is_done) = (World::new(seed), Disk::default(), Rc::new(Cell::new(false)));
    let (machine, done) = (world.add_machine(IP.into(), disk.clone()), Rc::clone(&is_done));
    world.start(machine, move || async move {
        test(&*reopened_log(Path::new("/d"), true).await, &disk).await;
        done.set(true);
    });
    world.run_for(Duration::from_secs(60));
    assert!(is_done.get(), "seed {seed} did not finish");
}

/// Sends a file range over a simulated connection. Returns the bytes that the peer received, and
/// whether the send succeeded.
async fn sent(range: &FileRange) -> (Vec<u8>, bool) {
    sent_on(SocketAddr::new(IP.into(), 9092), range, async || ()).await
}

/// Sends a file range over a connection to a listener that it binds to `on`. Returns the bytes that
/// the peer received, and whether the send succeeded. `meanwhile` runs after the peer has received
/// its first bytes.
async fn sent_on(
    on: SocketAddr,
    range: &FileRange,
    meanwhile: impl AsyncFnOnce(),
) -> (Vec<u8>, bool) {
    let listener = Listener::bind(on, false).unwrap();
    let (address, mut meanwhile) = (listener.local_address().unwrap(), Some(meanwhile));
    let (server, client) = both(listener.accept(), Socket::connect(address)).await;
    let send = async move { server.unwrap().send_file(range).await.is_ok() };
    let receive = async {
        let (client, mut pool, mut all) = (client.unwrap(), ReceivePool::new(1 << 16, 4), vec![]);
        let mut buffer = ReceiveBuffer::new(&mut pool);
        loop {
            buffer.make_room(1, &mut pool);
            match client.receive(&mut buffer, 0).await {
                Ok(bytes @ 1..) => all.extend_from_slice(&buffer.take(bytes)),
                _ => return all,
            }
            if let Some(meanwhile) = meanwhile.take() {
                meanwhile().await;
            }
        }
    };
    both(receive, send).await
}

/// The offset and the epoch of each batch up to the first invalid one.
fn valid_batches(mut bytes: &[u8]) -> Vec<(i64, i32)> {
    let mut found = Vec::new();
    while let Some((batch, rest)) =
        RecordBatch::split_first(bytes).ok().filter(|b| b.0.crc_matches())
    {
        found.push((batch.base_offset().0, batch.leader_epoch().0));
        bytes = rest;
    }
    found
}

fn bounds(below: Offset) -> FetchBounds {
    let (bytes_max, memory_bytes_max) = (FETCH_BYTES, Some(FETCH_BYTES));
    FetchBounds {
        below,
        bytes_max,
        memory_bytes_max,
        is_first: true,
        is_background: false,
        spans_segments: false,
        until: runtime::clock::Nanos(u64::MAX),
    }
}

async fn range_at(log: &Log, offset: i64) -> FileRange {
    let mut out = Vec::new();
    let read = log
        .read_for_fetch(Offset(offset), bounds(log.log_end()), Delivery::ZeroCopy, &mut out)
        .await;
    read.unwrap().files.remove(0).1
}

/// The offsets that a consumer gets until its first error. No response may have an invalid batch.
async fn consume(log: &Log, mut offset: i64, below: i64) -> Vec<i64> {
    let (mut offsets, mut has_failed) = (Vec::new(), false);
    while offset < below {
        let mut out: Vec<SharedBytes> = Vec::new();
        let read = log
            .read_for_fetch(Offset(offset), bounds(Offset(below)), Delivery::ZeroCopy, &mut out)
            .await;
        let Ok(read) = read else { break };
        let mut pieces = Vec::from_iter(out.iter().map(|piece| piece.to_vec()));
        let mut is_closed = false;
        for (at, range) in read.files.iter().rev() {
            let (bytes, is_sent) = sent(range).await;
            assert!(is_sent || bytes.len() < range.len());
            is_closed |= !is_sent;
            pieces.insert(*at, bytes);
        }
        if is_closed {
            // The consumer repeats the fetch.
            assert!(!std::mem::replace(&mut has_failed, true));
            continue;
        }
        let bytes = pieces.concat();
        let batches = valid_batches(&bytes);
        assert!(bytes.len() <= FETCH_BYTES && batches.len() == bytes.len() / 10_072, "at {offset}");
        offsets.extend(batches.iter().map(|(offset, _)| offset));
        offset = offsets.last().unwrap() + 1;
    }
    offsets
}

fn first_segment(log: &Log) -> PathBuf {
    log.home().partition_path(ID).join("00000000000000000000.log")
}

#[test]
fn zero_copy_reads_return_exactly_the_requested_offsets() {
    for seed in 0..12 {
        with_log(seed, async move |log, _| {
            let (from, below) = (seed as i64, BATCHES - seed as i64 * 2);
            assert_eq!(consume(log, from, below).await, Vec::from_iter(from..below));
        });
    }
}

#[test]
fn corruption_of_any_header_byte_or_a_record_after_a_first_read_is_never_served() {
    // Batch 13 lies in two pieces of a send, and batch 15 is the last of its range.
    let headers =
        [0, 13, 15].into_iter().flat_map(|batch| (0..61).map(move |at| batch * 10_072 + at));
    for position in headers.step_by(2).chain([100_000, 131_071, 131_072, 16 * 10_072 - 1]) {
        with_log(1, async move |log, disk| {
            let (intact, is_whole) = sent(&range_at(log, 0).await).await;
            assert!(is_whole && intact.len() == 16 * 10_072);
            disk.scribble(&first_segment(log), position, &[intact[position as usize] ^ 1]);
            let before = Vec::from_iter(0..position as i64 / 10_072);
            assert_eq!(consume(log, 0, BATCHES).await, before, "byte {position}");
            assert!(log.is_corrupt());
        });
    }
}

#[test]
fn read_error_during_a_send_costs_one_fetch() {
    with_log(1, async |log, disk| {
        let range = range_at(log, 0).await;
        disk.add_fault(Fault {
            verb: Verb::Read,
            path: ".log".into(),
            after: 1,
            times: 1,
            errno: 5,
        });
        assert!(!sent(&range).await.1);
        assert_eq!(consume(log, 0, BATCHES).await, Vec::from_iter(0..BATCHES));
    });
}

#[test]
fn file_range_read_before_a_truncation_never_sends_batches_appended_after_it() {
    with_log(1, async |log, _| {
        let range = range_at(log, 0).await;
        assert_eq!(log.truncate(Offset(14)).await.unwrap(), Offset(14));
        (0..30).for_each(|_| append(log, 3));
        flush(log).await;
        assert_eq!(fs::read(&first_segment(log)).await.unwrap().len(), 14 * 10_072);
        assert_eq!(sent(&range).await, (vec![], false));
        assert_eq!(consume(log, 0, 44).await, Vec::from_iter(0..44));
    });
}

#[test]
fn a_range_of_a_deleted_segment_is_still_sent_whole() {
    with_log(1, async |log, _| {
        let range = range_at(log, 0).await;
        assert_eq!(log.truncate(Offset(0)).await.unwrap(), Offset(0));
        (0..30).for_each(|_| append(log, 3));
        flush(log).await;
        assert!(range.is_deleted());
        let expected = Vec::from_iter((0..16).map(|offset| (offset, 1)));
        assert_eq!(valid_batches(&sent(&range).await.0), expected);
    });
}

#[test]
fn unread_responses_hold_a_bounded_number_of_files() {
    with_log(1, async |log, _| {
        log.home().keep_open(16);
        // The ranges of one segment share a permit.
        let held = [range_at(log, 49).await, range_at(log, 53).await];
        let mut out = Vec::new();
        let read = log
            .read_for_fetch(Offset(0), bounds(log.log_end()), Delivery::ZeroCopy, &mut out)
            .await;
        assert!(read.unwrap().files.is_empty() && valid_batches(&out[0]).len() == 16);
        drop(held);
        range_at(log, 0).await;
    });
}

/// Runs a test with a log on the real file system of the build directory.
fn with_real_log(direct: bool, test: impl AsyncFnOnce(&Log)) {
    with_log_under(env!("CARGO_TARGET_TMPDIR"), direct, test);
}

fn with_log_under(parent: &str, direct: bool, test: impl AsyncFnOnce(&Log)) {
    let dir = fs::TemporaryDir::new(Path::new(parent), "zero-copy").unwrap();
    let body = async { test(&*reopened_log(dir.path(), direct).await).await };
    Runtime::new(Io::Epoll).unwrap().block_on(body).unwrap();
}

#[test]
#[ignore = "needs a build directory on a disk: cargo xtask check"]
fn a_truncation_does_not_change_the_pages_that_a_socket_references() {
    let stat = ["-f", "-c", "%T", env!("CARGO_TARGET_TMPDIR")];
    let kind = testkit::Command::new("stat").args(stat).output().unwrap().stdout;
    if !matches!(kind.trim_ascii(), b"ext2/ext3" | b"xfs" | b"overlayfs") {
        testkit::unavailable("fetches copy on the file system of the build directory");
    }
    with_real_log(true, async |log| {
        let range = range_at(log, 0).await;
        let expected = range.read().await.unwrap();
        let truncate = async || assert_eq!(log.truncate(Offset(14)).await.unwrap(), Offset(14));
        let (bytes, _) = sent_on((Ipv4Addr::LOCALHOST, 0).into(), &range, truncate).await;
        assert!(bytes.len() >= 14 * 10_072 && expected.starts_with(&bytes));
    });
}

async fn assert_fetches_copy(log: &Log) {
    for _ in 0..2 {
        let (bounds, mut out) = (bounds(log.log_end()), Vec::new());
        let read = log.read_for_fetch(Offset(0), bounds, Delivery::ZeroCopy, &mut out).await;
        assert!(read.unwrap().files.is_empty() && valid_batches(&out[0]).len() == 16);
    }
}

#[test]
fn without_direct_io_every_fetch_copies_its_records() {
    with_real_log(false, assert_fetches_copy);
}

/// A tmpfs accepts O_DIRECT, but a truncation zeroes the pages that a socket references.
#[test]
fn on_a_tmpfs_every_fetch_copies_its_records() {
    with_log_under("/dev/shm", true, assert_fetches_copy);
}

#[test]
fn segment_that_has_lost_its_end_serves_the_batches_before_it() {
    with_real_log(false, async |log| {
        assert_eq!(consume(log, 0, 1).await, [0]);
        let file = std::fs::File::options().write(true).open(first_segment(log)).unwrap();
        file.set_len(55_000).unwrap();
        assert_eq!(consume(log, 0, BATCHES).await, [0, 1, 2, 3, 4]);
    });
}

#[test]
fn read_continues_past_filler_with_whole_batches_and_never_sends_it_unseen() {
    with_log(0, async |log, _| {
        let mut builder = BatchBuilder::default();
        for _ in 0..2 {
            let (filler, _) = RecordBatch::split_first(builder.gap(5)).unwrap();
            log.append(filler, log.log_end(), LeaderEpoch(2)).unwrap();
        }
        (0..40).for_each(|_| append(log, 2));
        flush(log).await;
        let check = async |log: &Log| {
            for bytes_max in [1, 100, 150, 5000] {
                let mut out = Vec::new();
                log.read_disk(Offset(BATCHES), bytes_max, log.log_end(), &mut out).await.unwrap();
                let bytes = Vec::from_iter(out.iter().flat_map(|piece| piece.to_vec()));
                assert_eq!(valid_batches(&bytes), [0, 5, 10].map(|at| (BATCHES + at, 2)));
            }
            for offset in (BATCHES - 10..BATCHES).map(Offset) {
                let (bounds, mut out) = (bounds(log.log_end()), Vec::new());
                let read = log.read_for_fetch(offset, bounds, Delivery::ZeroCopy, &mut out).await;
                assert!(read.unwrap().files.is_empty() && log.may_have_empty_batch(offset));
            }
            range_at(log, 0).await;
        };
        check(log).await;
        assert!(!log.may_have_empty_batch(Offset(BATCHES + 10)));
        log.close().await.unwrap();
        let reopened = Log::open(&log.home(), ID, SETTINGS, &PartitionNotes::default()).await;
        check(&reopened.unwrap().0).await;
    });
}
