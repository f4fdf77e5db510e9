//! Tests log truncation (through a crash, during compaction, and to invalid offsets), and the
//! repair of corrupt batches from another replica.

use model::record_batch::BatchBuilder;
use model::{
    Compression, LeaderEpoch, LogSettings, Offset, PartitionIndex, RecordBatch, TopicId,
    TopicPartition,
};
use runtime::simulated::{Disk, Simulation};
use runtime::{Io, Runtime, fs, timer};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::{
    CompactionPlan, Journal, Log, LogDir, PartitionNotes, Read, Refilled, Replay, StorageError,
    TailCache, replay,
};

const SETTINGS: LogSettings = LogSettings { segment_bytes: 20_000, segment_ms: i64::MAX };
/// The number of records in each batch.
const RECORDS: i64 = 3;

fn id() -> TopicPartition {
    TopicPartition { topic_id: TopicId([7; 16]), partition: PartitionIndex(0) }
}

fn home() -> Rc<LogDir> {
    let data = Path::new("/d");
    fs::create_dir_all(&data.join("partitions")).unwrap();
    LogDir::new(data, true, &TailCache::new(1 << 20), None, Arc::default())
}

/// Appends a batch whose values are filled with `number`.
fn append(log: &Log, number: u8, epoch: i32) {
    let mut builder = BatchBuilder::default();
    builder.begin(0);
    for record in 0..RECORDS {
        builder.push(0, Some(&[record as u8]), Some(&[number; 900]), &[]);
    }
    let bytes = builder.finish(Compression::None).to_vec();
    let batch = RecordBatch::validate_produced(&bytes, 1 << 20).unwrap();
    log.append(batch, log.log_end(), LeaderEpoch(epoch)).unwrap();
}

async fn flush(log: &Log) {
    while log.is_dirty(true) {
        log.flush(true).await.unwrap();
    }
}

async fn filled(home: &Rc<LogDir>, batches: u8) -> Rc<Log> {
    let log = Log::create(home, id(), SETTINGS).unwrap();
    fs::sync_file_system(Path::new("/d")).await.unwrap();
    for number in 0..batches {
        append(&log, number, 1 + i32::from(number) / 10);
    }
    flush(&log).await;
    log
}

/// Reads the whole log. Returns the base offset, the byte that fills the record values, and the
/// leader epoch of each batch.
async fn read_all(log: &Log) -> Vec<(i64, u8, i32)> {
    let (mut found, mut at) = (Vec::new(), log.log_start());
    while at < log.log_end() {
        let mut out = Vec::new();
        if log.read_cached(at, 1, log.log_end(), &mut out) == Read::Miss {
            log.read_disk(at, 1, log.log_end(), &mut out).await.unwrap();
        }
        let bytes = out.iter().map(|piece| &piece[..]).collect::<Vec<_>>().concat();
        let (batch, _) = RecordBatch::split_first(&bytes).unwrap();
        let mut scratch = Vec::new();
        let record = batch.records(&mut scratch).unwrap().next();
        let number = record.map_or(255, |record| record.unwrap().value.unwrap()[0]);
        found.push((batch.base_offset().0, number, batch.leader_epoch().0));
        at = batch.last_offset().plus(1);
    }
    found
}

fn simulate<T>(disk: &Disk, body: impl Future<Output = T>) -> T {
    let machine = Runtime::new(Io::Simulated(Simulation::new(disk.clone(), 1))).unwrap();
    machine.block_on(body).unwrap()
}

#[test]
fn truncation_removes_whole_batches_and_new_appends_replace_them() {
    for cut in [1, 2, 3, 20, 58, 59, 60, 61, 90, 118, 119] {
        let disk = Disk::default();
        let kept = cut / RECORDS;
        let expected = simulate(&disk, async {
            let log = filled(&home(), 40).await;
            log.store_side_file("producers", b"of what goes").await.unwrap();
            let end = log.truncate(Offset(cut)).await.unwrap();
            assert_eq!(end, Offset(kept * RECORDS), "the batch that holds {cut} is removed");
            assert_eq!((log.log_end(), log.flushed().durable), (end, end));
            assert_eq!(log.load_side_file("producers").await.unwrap(), None);
            assert!(log.epoch_of(end).is_none_or(|epoch| epoch.0 < 9), "no epoch begins there");
            for number in 100..110 {
                append(&log, number, 9);
            }
            flush(&log).await;
            assert_eq!(log.end_of_epoch(LeaderEpoch(8)).1, end.max(Offset(0)));
            read_all(&log).await
        });
        let new = (0..10).map(|n| ((kept + n) * RECORDS, 100 + n as u8, 9));
        let old = (0..kept).map(|n| (n * RECORDS, n as u8, 1 + n as i32 / 10));
        assert_eq!(expected, old.chain(new).collect::<Vec<_>>(), "truncated at {cut}");
        disk.power_cut(cut as u64);
        let after = simulate(&disk, async {
            let notes = Replay::default().notes_of(id());
            let (log, _) = Log::open(&home(), id(), SETTINGS, &notes).await.unwrap();
            read_all(&log).await
        });
        assert_eq!(after, expected, "recovery finds the same batches");
    }
}

/// Without a journal, nothing records that a truncation was in progress, so a crash at any step
/// must leave a valid log.
#[test]
fn crash_during_truncation_without_a_journal_leaves_a_valid_log() {
    let notes = || Replay::default().notes_of(id());
    let open = async || Log::open(&home(), id(), SETTINGS, &notes()).await.unwrap().0;
    let (mut stopped, mut between) = (0, 0);
    for step in 0..60 {
        for seed in 0..8 {
            let disk = Disk::default();
            let before = simulate(&disk, async {
                let log = filled(&home(), 60).await;
                log.close().await.unwrap();
                log.store_side_file("producers", b"up to the end").await.unwrap();
                read_all(&log).await
            });
            let simulation = Simulation::new(disk.clone(), seed).stopping_at(step);
            let machine = Runtime::new(Io::Simulated(simulation)).unwrap();
            let ended = machine.block_on(async { open().await.truncate(Offset(31)).await });
            drop(machine);
            disk.power_cut(seed);
            let after = simulate(&disk, async {
                let log = open().await;
                let found = read_all(&log).await;
                if found.len() < 60 {
                    let derived = log.load_side_file("producers").await.unwrap();
                    assert_eq!(
                        derived, None,
                        "the producer snapshot covers truncated records (step {step}, seed {seed})"
                    );
                }
                found
            });
            assert!(after.len() >= 10, "step {step}, seed {seed}: {after:?}");
            assert_eq!(after, before[..after.len()], "step {step}, seed {seed}");
            assert!(ended.is_err() || after.len() == 10, "a completed truncation is durable");
            stopped += usize::from(ended.is_err());
            between += usize::from((11..60).contains(&after.len()));
        }
    }
    assert!(stopped > 50 && between > 10, "{stopped} stops, {between} during a truncation");
}

/// Opens the log as a start does, in a directory with a journal.
async fn open_with_journal() -> Rc<Log> {
    let data = Path::new("/d");
    fs::create_dir_all(&data.join("partitions")).unwrap();
    fs::sync_file_system(data).await.unwrap();
    let found = replay(data).await.unwrap();
    let journal = Journal::new(data, 0, 1 << 20, true, found.start_of(0));
    let home = LogDir::new(data, true, &TailCache::new(1 << 20), Some(journal), Arc::default());
    let notes = found.partitions.get(&id()).cloned().unwrap_or_default();
    let (log, _) = Log::open(&home, id(), SETTINGS, &notes).await.unwrap();
    home.sync_names().await.unwrap();
    home.sync_recovered().await.unwrap();
    home.journal().unwrap().begin().await.unwrap();
    log
}

/// The journal still holds the truncated batches, which recovery must not restore.
#[test]
fn crash_during_truncation_with_a_journal_removes_all_truncated_batches_or_none() {
    const BATCHES: u8 = 20;
    let all = Vec::from_iter((0..BATCHES).map(|n| (i64::from(n) * RECORDS, n, 1)));
    for kept in [2, 7, 10, 18] {
        let mut finished_by_recovery = 0;
        for step in 0.. {
            let (disk, is_filled) = (Disk::default(), Cell::new(false));
            let simulation = Simulation::new(disk.clone(), 1).stopping_at(step);
            let machine = Runtime::new(Io::Simulated(simulation)).unwrap();
            let ended = machine.block_on(async {
                let log = open_with_journal().await;
                for number in 0..BATCHES {
                    append(&log, number, 1);
                    log.flush(true).await.unwrap();
                }
                flush(&log).await;
                is_filled.set(true);
                log.truncate(Offset(kept as i64 * RECORDS)).await.unwrap();
            });
            drop(machine);
            if !is_filled.get() {
                continue;
            }
            disk.power_cut(step);
            let after = simulate(&disk, async { read_all(&*open_with_journal().await).await });
            let is_truncated = after == all[..kept];
            assert!(is_truncated || ended.is_err() && after == all, "{kept}, {step}: {after:?}");
            if ended.is_ok() {
                break;
            }
            finished_by_recovery += usize::from(is_truncated);
        }
        assert!(finished_by_recovery > 2, "{kept}: {finished_by_recovery}");
    }
}

#[test]
fn truncation_below_the_log_start_offset_is_refused() {
    simulate(&Disk::default(), async {
        let log = filled(&home(), 30).await;
        log.delete_below(Offset(40)).await.unwrap();
        let refused = log.truncate(Offset(39)).await;
        assert!(matches!(refused, Err(StorageError::Unusable(_))), "{refused:?}");
        assert_eq!(log.log_end(), Offset(90));
        assert_eq!(
            log.truncate(Offset(90)).await.unwrap(),
            Offset(90),
            "truncating to the end is a no-op"
        );
        assert_eq!(log.truncate(Offset(42)).await.unwrap(), Offset(42));
        append(&log, 1, 1);
        flush(&log).await;
    });
}

/// A compaction plan that covers all closed segments. `rest` returns how long the compaction pauses
/// after each time slice.
fn plan_for<'p>(log: &Log, rest: &'p dyn Fn() -> Duration) -> CompactionPlan<'p> {
    CompactionPlan {
        below: log.log_end(),
        now_ms: 0,
        min_lag_ms: 0,
        delete_retention_ms: 0,
        grace_ms: 0,
        map_bytes: 1 << 20,
        last_batches: BTreeMap::new(),
        aborted: Default::default(),
        is_cancelled: &|| false,
        pause: rest,
    }
}

#[test]
fn compaction_gap_is_valid_but_an_offset_past_the_segment_is_corrupt() {
    let disk = Disk::default();
    simulate(&disk, async {
        let log = filled(&home(), 40).await;
        let plan = plan_for(&log, &|| Duration::ZERO);
        log.compact(&plan, async |_: &[Offset]| Ok(())).await.unwrap();
        let mut out = Vec::new();
        assert_eq!(log.read_disk(Offset(3), 1, Offset(6), &mut out).await.unwrap(), 0);
        assert!(!log.is_corrupt());
        let is_compacted =
            |path: &Path| path.file_name().unwrap().to_string_lossy().ends_with("-1.log");
        let (path, _) = disk.files().into_iter().find(|(path, _)| is_compacted(path)).unwrap();
        disk.flip_bit(&path, 3, 0);
        log.read_disk(Offset(3), 1, log.log_end(), &mut out).await.unwrap_err();
        assert!(log.is_corrupt() && out.is_empty());
    });
}

#[test]
fn truncation_removes_whole_compacted_segments_and_cancels_compaction() {
    simulate(&Disk::default(), async {
        let log = filled(&home(), 40).await;
        let is_cutting = Rc::new(Cell::new(false));
        let plan = |rest| plan_for(&log, rest);
        let no_rest = || Duration::ZERO;
        let done = log.compact(&plan(&no_rest), async |_: &[Offset]| Ok(())).await.unwrap();
        assert!(!done.stopped && done.bytes_after < done.bytes_before);
        for number in 40..80 {
            append(&log, number, 5);
        }
        flush(&log).await;
        let end = log.truncate(Offset(50)).await.unwrap();
        assert_eq!(end, Offset(0), "one compacted segment covers all these offsets");
        assert!(read_all(&log).await.is_empty());
        for number in 0..40 {
            append(&log, number, 6);
        }
        flush(&log).await;
        // A truncation that is requested during a compaction does not wait for all of it.
        let (cutting, cut) = (Rc::clone(&is_cutting), Rc::clone(&log));
        let rest = || {
            if !is_cutting.replace(true) {
                let (cutting, cut) = (Rc::clone(&cutting), Rc::clone(&cut));
                runtime::spawn(async move {
                    assert_eq!(cut.truncate(Offset(60)).await.unwrap(), Offset(60));
                    cutting.set(false);
                });
            }
            Duration::from_millis(1)
        };
        let done = log.compact(&plan(&rest), async |_: &[Offset]| Ok(())).await.unwrap();
        assert!(done.stopped, "the truncation cancels the compaction");
        timer::sleep(Duration::from_secs(1)).await;
        assert!(!is_cutting.get());
        let left = read_all(&log).await;
        assert_eq!(left.last(), Some(&(57, 19, 6)));
        assert_eq!(left.len(), 20);
        // No compaction starts during a truncation, and a refused compaction blocks no later one.
        for number in 20..40 {
            append(&log, number, 7);
        }
        flush(&log).await;
        let (end, no_plan) = (log.log_end(), plan(&no_rest));
        let cut = log.truncate(Offset(end.0 - 1));
        let compacted = log.compact(&no_plan, async |_: &[Offset]| Ok(()));
        let (cut, compacted) = runtime::both(cut, compacted).await;
        assert!(cut.unwrap() < end && compacted.unwrap().stopped);
        let done = log.compact(&plan(&no_rest), async |_: &[Offset]| Ok(())).await.unwrap();
        assert!(!done.stopped, "compaction runs again after the truncation");
    });
}

#[test]
fn truncation_and_deletion_of_records_exclude_each_other() {
    simulate(&Disk::default(), async {
        let log = filled(&home(), 40).await;
        let (start, end) = (Offset(30), log.log_end());
        let (deleted, cut) = runtime::both(log.delete_below(start), log.truncate(Offset(20))).await;
        assert!(deleted.is_ok() && cut.is_err(), "{deleted:?} {cut:?}");
        assert_eq!((log.log_start(), log.log_end()), (start, end));
        // If the truncation starts first, the offset that `delete_below` is given no longer exists.
        let (cut, deleted) = runtime::both(log.truncate(Offset(40)), log.delete_below(end)).await;
        assert!(cut.is_ok() && deleted.is_err(), "{cut:?} {deleted:?}");
        assert_eq!(log.log_start(), start);
        append(&log, 1, 1);
        flush(&log).await;
    });
}

/// Simulates a backup that was copied over newer files, so that two segments hold the same offsets.
/// Opening the log must report corruption.
#[test]
fn overlapping_segments_are_reported_as_corrupt() {
    simulate(&Disk::default(), async {
        let home = home();
        let log = filled(&home, 20).await;
        log.close().await.unwrap();
        drop(log);
        let dir = home.partition_path(id());
        let first = fs::read(&dir.join(format!("{:020}.log", 0))).await.unwrap();
        let (batch, rest) = RecordBatch::split_first(&first).unwrap();
        let base = batch.last_offset().0 + 1;
        fs::replace(&dir.join(format!("{base:020}.log")), rest).await.unwrap();
        fs::remove_file(&dir.join("epochs")).unwrap();
        let opened = Log::open(&home, id(), SETTINGS, &PartitionNotes::default()).await;
        assert!(matches!(opened, Err(StorageError::Corrupt { .. })), "{:?}", opened.err());
    });
}

/// Creates and closes a log of 25 batches in four segments. Returns the bytes of each batch.
async fn closed() -> Vec<Vec<u8>> {
    let log = filled(&home(), 25).await;
    let bytes_of = |number: i64| {
        let mut out = Vec::new();
        log.read_cached(Offset(number * RECORDS), 1, log.log_end(), &mut out);
        out.iter().map(|piece| &piece[..]).collect::<Vec<_>>().concat()
    };
    let batches = (0..25).map(bytes_of).collect();
    log.close().await.unwrap();
    batches
}

async fn opened() -> Rc<Log> {
    Log::open(&home(), id(), SETTINGS, &PartitionNotes::default()).await.unwrap().0
}

/// Opens the log, overwrites `bytes` bytes at position `at` of `batch` on the disk, and reads the
/// batch so that the log detects the corruption.
async fn corrupted(disk: &Disk, batch: &[u8], at: u64, bytes: usize) -> Rc<Log> {
    let log = opened().await;
    let base = RecordBatch::split_first(batch).unwrap().0.base_offset();
    let (segment, within) = (base.0 / RECORDS / 7, (base.0 / RECORDS % 7) as u64);
    let mut files = disk.files();
    files.retain(|(path, _)| path.extension().is_some_and(|end| end == "log"));
    disk.scribble(&files[segment as usize].0, within * batch.len() as u64 + at, &vec![0x55; bytes]);
    assert!(log.read_disk(base, 1, log.log_end(), &mut Vec::new()).await.is_err());
    assert_eq!(log.corrupt_from().await.unwrap(), Some(base));
    log
}

#[test]
fn corrupt_batches_are_repaired_durably() {
    // Corrupt the base offset, the length, the leader epoch, the last offset delta, a record, and
    // several consecutive batches.
    let places = [(7, 1), (11, 1), (15, 1), (26, 1), (2_000, 1), (0, 6_000)];
    for (number, (at, bytes)) in [0, 3, 6, 22, 24].into_iter().flat_map(|n| places.map(|p| (n, p)))
    {
        let disk = Disk::default();
        let machine = || Runtime::new(Io::Simulated(Simulation::new(disk.clone(), at))).unwrap();
        let body = async {
            let batches = closed().await;
            let before = read_all(&*opened().await).await;
            let log = corrupted(&disk, &batches[number], at, bytes).await;
            for last in number.. {
                match log.refill(&batches[number..=last].concat()).await.unwrap() {
                    Refilled::NeedsMore(next) => assert_eq!(next.0, (last as i64 + 1) * RECORDS),
                    Refilled::Bytes(_) => break,
                    other => panic!("batch {number} at {at}: {other:?}"),
                }
            }
            assert_eq!((log.corrupt_from().await.unwrap(), log.is_corrupt()), (None, false));
            assert_eq!(read_all(&log).await, before);
            before
        };
        let before = machine().block_on(body).unwrap();
        disk.power_cut(at);
        assert_eq!(machine().block_on(async { read_all(&*opened().await).await }).unwrap(), before);
    }
}

#[test]
fn repair_rejects_batches_that_do_not_match_the_log() {
    let disk = Disk::default();
    let body = async {
        let batches = closed().await;
        let log = corrupted(&disk, &batches[3], 2_000, 1).await;
        let changed = |at: usize| {
            let mut bytes = batches[3..].concat();
            bytes[at] ^= 2;
            bytes
        };
        let mut compacted = BatchBuilder::default().gap(RECORDS as i32).to_vec();
        compacted[..8].copy_from_slice(&batches[3][..8]);
        compacted[12..16].copy_from_slice(&batches[3][12..16]);
        compacted.extend(batches[4..].concat());
        // Each of these replacements for the corrupt batch must be rejected: it has another offset,
        // another leader epoch, corrupt bytes, or a shorter length.
        for other in [batches[4..].concat(), changed(15), changed(500), compacted] {
            assert_eq!(log.refill(&other).await.unwrap(), Refilled::Mismatch);
        }
        assert_eq!(log.corrupt_from().await.unwrap(), Some(Offset(3 * RECORDS)));
    };
    Runtime::new(Io::Simulated(Simulation::new(disk.clone(), 1))).unwrap().block_on(body).unwrap();
}
