//! Tests disk space and deletion on the simulated runtime: full disks, deletion of a log that is in
//! use, and large offset ranges.

use model::record_batch::BatchBuilder;
use model::{
    Compression, LeaderEpoch, LogSettings, Offset, PartitionIndex, RecordBatch, TopicId,
    TopicPartition,
};
use runtime::random::Random;
use runtime::simulated::{Disk, Fault, Simulation, Verb};
use runtime::{Io, Runtime, timer};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::{Journal, Log, LogDir, PartitionNotes, Read, Replay, TailCache, replay};

const SETTINGS: LogSettings = LogSettings { segment_bytes: 400_000, segment_ms: i64::MAX };
const ENOSPC: i32 = 28;
const EMFILE: i32 = 24;

pub(crate) fn partition(number: i32) -> TopicPartition {
    TopicPartition { topic_id: TopicId([7; 16]), partition: PartitionIndex(number) }
}

pub(crate) fn batch(value: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    builder.begin(1);
    builder.push(1, None, Some(value), &[]);
    builder.finish(Compression::None).to_vec()
}

pub(crate) fn append(log: &Log, bytes: &[u8]) {
    let view = RecordBatch::validate_produced(bytes, 1 << 21).unwrap();
    log.append(view, log.log_end(), LeaderEpoch(1)).unwrap();
}

pub(crate) async fn flush_all(log: &Log, durable: bool) {
    while log.is_dirty(durable) {
        log.flush(durable).await.unwrap();
    }
}

pub(crate) fn simulate<T>(disk: &Disk, body: impl Future<Output = T>) -> T {
    let machine = Runtime::new(Io::Simulated(Simulation::new(disk.clone(), 1))).unwrap();
    machine.block_on(body).unwrap()
}

pub(crate) async fn start(with_journal: bool) -> (Rc<LogDir>, Replay) {
    let data = Path::new("/d");
    runtime::fs::create_dir_all(&data.join("partitions")).unwrap();
    for dir in [Path::new("/"), data] {
        runtime::fs::sync_dir(dir).await.unwrap();
    }
    let found = replay(data).await.unwrap();
    let cache = TailCache::new(8 << 20);
    let journal = with_journal.then(|| Journal::new(data, 0, 1 << 20, true, found.start_of(0)));
    (LogDir::new(data, true, &cache, journal, Arc::default()), found)
}

/// Deletion is the only way to free space, so it must work when the disk and the journal are both
/// full. The deleted records must not return after a restart.
#[test]
fn records_are_deleted_when_disk_and_journal_are_full() {
    let disk = Disk::default();
    let (deleted, kept) = simulate(&disk, async {
        let (home, _) = start(true).await;
        let old = Log::create(&home, partition(0), SETTINGS).unwrap();
        let large = LogSettings { segment_bytes: 1 << 30, ..SETTINGS };
        let new = Log::create(&home, partition(1), large).unwrap();
        home.sync_names().await.unwrap();
        home.journal().unwrap().begin().await.unwrap();
        for _ in 0..20 {
            append(&old, &batch(&[1; 100_000]));
            flush_all(&old, true).await;
        }
        timer::sleep(Duration::from_millis(100)).await;
        disk.set_capacity(Some(1));
        // Append large batches and then small ones, until the journal's last block is used.
        for bytes in [20_000, 100] {
            while {
                append(&new, &batch(&vec![2; bytes]));
                new.flush(true).await.is_ok()
            } {}
        }
        for at in [4, 10] {
            old.delete_below(Offset(at)).await.unwrap();
        }
        // The log resumes by itself once there is space.
        disk.set_capacity(None);
        timer::sleep(Duration::from_secs(3)).await;
        append(&new, &batch(&[3; 100]));
        flush_all(&new, true).await;
        (old.log_start(), new.log_end())
    });
    assert!(deleted >= Offset(10));
    disk.power_cut(3);
    simulate(&disk, async {
        let (home, found) = start(true).await;
        for (number, start, end) in [(0, deleted, Offset(20)), (1, Offset(0), kept)] {
            let notes = found.notes_of(partition(number));
            let (log, _) = Log::open(&home, partition(number), SETTINGS, &notes).await.unwrap();
            assert_eq!((log.log_start(), log.log_end()), (start, end));
        }
    });
}

/// All records of a log are deleted while the journal has room for nothing else. Recovery must not
/// look for the deleted segments.
#[test]
fn fully_deleted_log_opens_after_a_power_loss() {
    // Delete in one call, or in enough calls to use up the journal's reserved blocks too. Only some
    // seeds make deleted files reappear after the power loss.
    for seed in 0..6 {
        check_deletion_in_steps(1, seed);
    }
    check_deletion_in_steps(30, 0);
}

fn check_deletion_in_steps(steps: i64, seed: u64) {
    let disk = Disk::default();
    simulate(&disk, async {
        let (home, _) = start(true).await;
        let old = Log::create(&home, partition(0), SETTINGS).unwrap();
        let large = LogSettings { segment_bytes: 1 << 30, ..SETTINGS };
        let new = Log::create(&home, partition(1), large).unwrap();
        home.sync_names().await.unwrap();
        home.journal().unwrap().begin().await.unwrap();
        append(&old, &batch(&[1; 100_000]));
        flush_all(&old, true).await;
        for _ in 1..steps.max(2) {
            append(&old, &batch(&[1; 100]));
        }
        let end = old.log_end();
        flush_all(&old, true).await;
        timer::sleep(Duration::from_millis(100)).await;
        disk.set_capacity(Some(1));
        for bytes in [20_000, 100] {
            while {
                append(&new, &batch(&vec![2; bytes]));
                new.flush(true).await.is_ok()
            } {}
        }
        // There is space again, but the journal backs off for another second.
        disk.set_capacity(None);
        for at in end.0 + 1 - steps.min(end.0)..=end.0 {
            old.delete_below(Offset(at)).await.unwrap();
        }
    });
    let end = Offset(steps.max(2));
    disk.power_cut(seed);
    simulate(&disk, async {
        let (home, found) = start(true).await;
        let notes = found.notes_of(partition(0));
        let (log, _) = Log::open(&home, partition(0), SETTINGS, &notes).await.unwrap();
        assert_eq!((log.log_start(), log.log_end()), (end, end));
    });
}

/// A process is killed while it journals a log start offset, the next one recovers, and then the
/// power fails. If recovery removed segments, the new log start offset must be durable.
#[test]
fn recovery_acts_on_the_journal_only_after_syncing_it() {
    for (step, seed) in (0..40).flat_map(|step| (0..2).map(move |seed| (step, seed))) {
        let disk = Disk::default();
        let filled = async {
            let (home, _) = start(true).await;
            let log = Log::create(&home, partition(0), SETTINGS).unwrap();
            home.sync_names().await.unwrap();
            home.journal().unwrap().begin().await.unwrap();
            for _ in 0..12 {
                append(&log, &batch(&[1; 70_000]));
                flush_all(&log, true).await;
            }
            timer::sleep(Duration::from_millis(100)).await;
            log.close().await.unwrap();
        };
        simulate(&disk, filled);
        disk.kill();
        let simulation = Simulation::new(disk.clone(), 1).stopping_at(60 + step);
        let machine = Runtime::new(Io::Simulated(simulation)).unwrap();
        let _ = machine.block_on(async {
            let (home, found) = start(true).await;
            let notes = found.notes_of(partition(0));
            let (log, _) = Log::open(&home, partition(0), SETTINGS, &notes).await.unwrap();
            home.sync_recovered().await.unwrap();
            home.journal().unwrap().begin().await.unwrap();
            timer::sleep(Duration::from_millis(100)).await;
            let _ = log.delete_below(Offset(8)).await;
        });
        drop(machine);
        disk.kill();
        simulate(&disk, async {
            let (home, found) = start(true).await;
            let notes = found.notes_of(partition(0));
            drop(Log::open(&home, partition(0), SETTINGS, &notes).await.unwrap());
        });
        disk.power_cut(seed);
        simulate(&disk, async {
            let (home, found) = start(true).await;
            let notes = found.notes_of(partition(0));
            let opened = Log::open(&home, partition(0), SETTINGS, &notes).await;
            let (log, _) = opened.unwrap_or_else(|error| panic!("step {step}: {error}"));
            assert!([Offset(0), Offset(8)].contains(&log.log_start()), "{}", log.log_start());
            assert_eq!(log.log_end(), Offset(12));
        });
    }
}

/// Without a journal, the `start` file records the log start offset.
#[test]
fn log_start_offset_is_durable_without_a_journal() {
    for at in [5, 3] {
        let disk = Disk::default();
        simulate(&disk, async {
            let (home, _) = start(false).await;
            let log = Log::create(&home, partition(0), SETTINGS).unwrap();
            home.sync_names().await.unwrap();
            for _ in 0..5 {
                append(&log, &batch(&[5; 1000]));
            }
            flush_all(&log, true).await;
            log.delete_below(Offset(at)).await.unwrap();
        });
        disk.power_cut(at as u64);
        simulate(&disk, async {
            let (home, _) = start(false).await;
            let none = PartitionNotes::default();
            let (log, _) = Log::open(&home, partition(0), SETTINGS, &none).await.unwrap();
            assert_eq!((log.log_start(), log.log_end()), (Offset(at), Offset(5)));
        });
    }
}

/// After all records were deleted, a power loss brings back only some of the segments. The log must
/// still continue at its old end offset.
#[test]
fn deleted_segments_that_reappear_do_not_lower_the_log_end_offset() {
    for seed in 0..16 {
        let disk = Disk::default();
        simulate(&disk, async {
            let (home, _) = start(false).await;
            let log = Log::create(&home, partition(0), SETTINGS).unwrap();
            home.sync_names().await.unwrap();
            for _ in 0..12 {
                append(&log, &batch(&[5; 150_000]));
                flush_all(&log, true).await;
            }
            log.delete_below(Offset(12)).await.unwrap();
        });
        disk.power_cut(seed);
        simulate(&disk, async {
            let (home, _) = start(false).await;
            let none = PartitionNotes::default();
            let (log, _) = Log::open(&home, partition(0), SETTINGS, &none).await.unwrap();
            assert_eq!((log.log_start(), log.log_end()), (Offset(12), Offset(12)), "seed {seed}");
        });
    }
}

/// A segment rolls before an offset relative to its base needs more than 31 bits.
#[test]
fn segment_rolls_before_relative_offsets_overflow() {
    let disk = Disk::default();
    simulate(&disk, async {
        let (home, _) = start(true).await;
        let settings = LogSettings { segment_bytes: 1 << 30, segment_ms: i64::MAX };
        let log = Log::create(&home, partition(0), settings).unwrap();
        home.journal().unwrap().begin().await.unwrap();
        let mut bases = Vec::new();
        for number in 0..400u64 {
            let mut value = vec![0; 1_000];
            Random::new(number).fill(&mut value);
            let mut builder = BatchBuilder::default();
            builder.begin(1);
            builder.push(1, None, Some(&value), &[]);
            let mut bytes = builder.finish(Compression::Gzip).to_vec();
            // The most records that a compressed batch may claim.
            let count = (model::limits::DECOMPRESSED_BYTES_MAX / 7) as i32;
            bytes[23..27].copy_from_slice(&(count - 1).to_be_bytes());
            bytes[57..61].copy_from_slice(&count.to_be_bytes());
            let crc = model::crc32c::checksum(&bytes[21..]);
            bytes[17..21].copy_from_slice(&crc.to_be_bytes());
            bases.push(log.log_end());
            append(&log, &bytes);
            flush_all(&log, false).await;
        }
        for base in bases {
            let (mut out, below) = (Vec::new(), log.log_end());
            if log.read_cached(base, 1, below, &mut out) == Read::Miss {
                log.read_disk(base, 1, below, &mut out).await.unwrap();
            }
            let bytes = out.iter().map(|piece| &piece[..]).collect::<Vec<_>>().concat();
            let (found, _) = RecordBatch::split_first(&bytes).unwrap();
            assert_eq!(found.base_offset(), base);
        }
    });
    let files = disk.files();
    let stems = files.iter().filter(|(path, _)| path.extension().is_some_and(|e| e == "log"));
    let stem = |path: &Path| path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
    let bases: Vec<i64> = stems.filter_map(|(path, _)| stem(path)).collect();
    assert!(bases.len() > 1 && bases.windows(2).all(|pair| pair[1] - pair[0] <= 1 << 31));
}

/// Operations that are running when a partition is deleted find its files missing. That is not a
/// disk failure.
#[test]
fn deleting_a_log_during_a_flush_takes_nothing_offline() {
    for after_us in (0..3_000).step_by(50) {
        let disk = Disk::default();
        simulate(&disk, async {
            let (home, _) = start(true).await;
            let log = Log::create(&home, partition(0), SETTINGS).unwrap();
            home.journal().unwrap().begin().await.unwrap();
            append(&log, &batch(b"journaled"));
            log.flush(true).await.unwrap();
            let working = Rc::clone(&log);
            runtime::spawn(async move {
                let large = batch(&[9; 90_000]);
                let view = RecordBatch::validate_produced(&large, 1 << 21).unwrap();
                let _ = working.append(view, working.log_end(), LeaderEpoch(1));
                while working.flush(true).await.is_ok() && working.is_dirty(true) {}
                let _ = working.delete_below(Offset(1)).await;
                let _ = working.close().await;
            });
            timer::sleep(Duration::from_micros(after_us)).await;
            log.forget();
            runtime::fs::remove_dir_all(&home.partition_path(partition(0))).unwrap();
            log.until_unused().await;
            timer::sleep(Duration::from_millis(20)).await;
            assert!(!home.health().is_offline(), "deleted after {after_us} us");
        });
    }
}

/// A lack of space or file descriptors while journaled bytes move to their segment rejects no
/// append.
#[test]
fn journaled_records_are_durable_while_their_segment_cannot_be_written() {
    for errno in [ENOSPC, EMFILE] {
        let disk = Disk::default();
        simulate(&disk, async {
            let (home, _) = start(true).await;
            let log = Log::create(&home, partition(0), SETTINGS).unwrap();
            home.sync_names().await.unwrap();
            home.journal().unwrap().begin().await.unwrap();
            for verb in [Verb::Open, Verb::Allocate, Verb::Write] {
                let path = ".log".to_owned();
                disk.add_fault(Fault { verb, path, after: 0, times: u64::MAX, errno });
            }
            for number in 1..40 {
                append(&log, &batch(&[1; 5_000]));
                let flushed = log.flush(true).await.unwrap();
                assert_eq!(flushed.durable, Offset(number), "errno {errno}");
                timer::sleep(Duration::from_millis(30)).await;
            }
            // With no new appends, the flush does not report that the segment write failed.
            timer::sleep(Duration::from_secs(2)).await;
            assert!(log.flush(false).await.is_ok());
            assert!(!log.is_offline());
            disk.clear_faults();
            timer::sleep(Duration::from_secs(2)).await;
            append(&log, &batch(&[1; 5_000]));
            flush_all(&log, true).await;
        });
        disk.power_cut(errno as u64);
        simulate(&disk, async {
            let (home, found) = start(true).await;
            let notes = found.notes_of(partition(0));
            let (log, _) = Log::open(&home, partition(0), SETTINGS, &notes).await.unwrap();
            assert_eq!(log.log_end(), Offset(40));
        });
    }
}

fn fill(disk: &Disk) {
    disk.set_capacity(Some(1 << 40));
    let (total, free) = runtime::fs::space(Path::new("/d")).unwrap();
    disk.set_capacity(Some((total - free) as u64));
}

#[test]
fn reserved_disk_space_lets_500_file_rewrites_succeed_on_a_disk_that_others_keep_full() {
    let disk = Disk::default();
    simulate(&disk, async {
        start(false).await;
        disk.set_capacity(Some(4 << 20));
        let (reserve, path) = (storage::Reserve::of(Path::new("/d")), Path::new("/d/state"));
        assert!(reserve.take().await.unwrap());
        for number in 0..500 {
            fill(&disk);
            let write = async || {
                let written = runtime::fs::replace(path, &[number as u8; 20_000]).await;
                written.map_err(|error| storage::StorageError::of(path, "replace", &error))
            };
            storage::directory::reserve::with_reserve(&reserve, write).await.unwrap();
        }
    });
}

#[test]
fn small_state_file_is_overwritten_on_a_full_disk_if_the_new_text_fits_its_length() {
    use storage::directory::notes;
    let disk = Disk::default();
    simulate(&disk, async {
        start(false).await;
        let dirs = [Path::new("/d")];
        notes::put(&dirs, notes::STOPPED_IN_EPOCH, "99").await.unwrap();
        fill(&disk);
        for text in ["99", "100", "-1"] {
            notes::put(&dirs, notes::STOPPED_IN_EPOCH, text).await.unwrap();
            let noted = notes::noted(&dirs, notes::STOPPED_IN_EPOCH).await.unwrap();
            assert_eq!(noted.as_deref(), Some(text));
        }
        assert!(notes::put(&dirs, notes::STOPPED_IN_EPOCH, "1000").await.unwrap_err().is_full());
    });
}
