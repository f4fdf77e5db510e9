//! A journal with many active logs: its growth and shrinking, its paced checkpoints, and its recovery
//! in passes.

use model::{
    BatchBuilder, Compression, DirectoryId, LeaderEpoch, LogSettings, Offset, PartitionIndex,
    RecordBatch, TopicId, TopicPartition,
};
use runtime::file::File;
use runtime::simulated::{Disk, Simulation};
use runtime::{Io, Runtime, fs, timer};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::directory::data_dirs::{Place, Recovery};
use storage::directory::log_manager::{JournalStep, LogManagerConfig, SharedDir};
use storage::journal::replay::replay_within;
use storage::{CacheBudget, KnownJournals, Log, LogManager, Reserve, TailCache};

const LOGS: usize = 80;
const FILE_BYTES: u64 = 1 << 20;
const MEMORY_BYTES: usize = 400_000;

/// Recovers the logs with little memory. Also returns the number of logs that had to wait for it.
async fn recover(cache: &Rc<TailCache>) -> (LogManager, Vec<Rc<Log>>, usize) {
    let path = Path::new("/d");
    fs::create_dir_all(&path.join("partitions")).unwrap();
    fs::sync_file_system(path).await.unwrap();
    let replay = replay_within(path, &KnownJournals::default(), false, MEMORY_BYTES).await.unwrap();
    let loaded = Vec::from_iter(replay.partitions.values().filter(|one| !one.appends.is_empty()));
    let bytes = loaded.iter().flat_map(|notes| &notes.appends).map(|append| append.bytes.len());
    assert!(loaded.len() == 1 || bytes.sum::<usize>() <= MEMORY_BYTES);
    let deferred = replay.partitions.values().filter(|notes| notes.is_deferred).count();
    let ids = (0..LOGS as i32).map(|index| TopicPartition {
        topic_id: TopicId([1; 16]),
        partition: PartitionIndex(index),
    });
    let places = ids.clone().map(|id| (id, Place::In(0))).collect();
    let found = Recovery { replays: vec![replay], places, ..Recovery::default() };
    let (health, reserve, policy) = (Arc::default(), Arc::new(Reserve::of(path)), Arc::default());
    let dirs = [SharedDir { path: path.into(), id: DirectoryId([2; 16]), health, reserve, policy }];
    let config = LogManagerConfig {
        shard: 0,
        journal_bytes: 3 * FILE_BYTES,
        direct_io: true,
        open_files: 100,
        start: 0,
    };
    let manager = LogManager::new(&dirs, &found.replays, cache, &config);
    manager.resize_journals(3 * FILE_BYTES, 21 * FILE_BYTES);
    let mut opened =
        manager.open(ids.map(|id| (id, LogSettings::default())).collect(), &found).await;
    opened.sort_by_key(|one| one.id);
    (manager, opened.into_iter().map(|one| one.log).collect(), deferred)
}

async fn start_journal(manager: &LogManager) -> bool {
    let begun = manager.step(&JournalStep::Begin, &[]).await[0].done;
    manager.step(&JournalStep::Commit(vec![begun]), &[]).await[0].done
}

async fn start(cache: &Rc<TailCache>) -> (LogManager, Vec<Rc<Log>>, usize) {
    let (manager, logs, deferred) = recover(cache).await;
    assert!(manager.refusals().is_empty(), "{:?}", manager.refusals());
    assert!(start_journal(&manager).await);
    (manager, logs, deferred)
}

fn append(log: &Log) {
    let mut builder = BatchBuilder::default();
    builder.begin(1);
    builder.push(1, None, Some(&[7; 3_000]), &[]);
    let batch = RecordBatch::validate_produced(builder.finish(Compression::None), 1 << 20);
    log.append(batch.unwrap(), log.log_end(), LeaderEpoch(1)).unwrap();
}

fn simulate<T>(disk: &Disk, body: impl Future<Output = T>) -> T {
    let machine = Runtime::new(Io::Simulated(Simulation::new(disk.clone(), 1))).unwrap();
    machine.block_on(body).unwrap()
}

/// A disk on which each log has made `rounds` batches durable.
fn disk_after(rounds: i64) -> Disk {
    let disk = Disk::default();
    simulate(&disk, async {
        let (_manager, logs, deferred) = start(&TailCache::new(32 << 20)).await;
        assert_eq!(deferred, 0);
        let produce = async |log: &Rc<Log>| {
            for round in 1..=rounds {
                append(log);
                assert_eq!(log.flush(true).await.unwrap().durable, Offset(round));
            }
        };
        runtime::all(logs.iter().map(&produce).collect()).await;
    });
    disk
}

#[test]
fn grown_journal_loses_nothing_in_a_power_cut_and_recovers_in_little_memory() {
    // The power fails before, during and after the first checkpoint, and during the second.
    for rounds in [3, 20, 33, 45] {
        let disk = disk_after(rounds);
        let largest = disk.files().into_iter().map(|(_, bytes)| bytes).max();
        assert_eq!(largest, Some(if rounds > 3 { 7 * FILE_BYTES } else { FILE_BYTES }));
        disk.power_cut(rounds as u64);
        simulate(&disk, async {
            let (_manager, logs, deferred) = start(&TailCache::new(0)).await;
            assert!(deferred > 0 && logs.iter().all(|log| log.log_end() == Offset(rounds)));
        });
    }
}

/// Does what a shard does once a second, for this number of seconds. The `busy` logs get appends.
async fn pass_seconds(
    seconds: usize,
    manager: &LogManager,
    cache: &Rc<TailCache>,
    busy: &[Rc<Log>],
) {
    for _ in 0..seconds {
        for log in busy {
            append(log);
            log.flush(true).await.unwrap();
        }
        manager.shrink_journals();
        cache.trim();
        timer::sleep(Duration::from_secs(1)).await;
    }
}

#[test]
fn grown_journal_stays_while_its_logs_are_active_and_shrinks_once_when_they_are_idle() {
    for busy in [0, 1] {
        let disk = disk_after(45);
        let ends = simulate(&disk, async {
            let cache = TailCache::new(32 << 20);
            let (manager, logs, _) = start(&cache).await;
            let grown = bytes_under(&disk, "/d/journal");
            pass_seconds(10, &manager, &cache, &[]).await;
            pass_seconds(25, &manager, &cache, &logs).await;
            assert!(grown > 3 * FILE_BYTES && bytes_under(&disk, "/d/journal") >= grown);
            pass_seconds(40, &manager, &cache, &logs[..busy]).await;
            assert_eq!(bytes_under(&disk, "/d/journal"), 3 * FILE_BYTES);
            let operations = disk.trace();
            let frames = logs[0].home().journal().unwrap().frames();
            pass_seconds(40, &manager, &cache, &[]).await;
            assert_eq!(logs[0].home().journal().unwrap().frames(), frames);
            assert_eq!(disk.trace(), operations, "an idle journal leaves the disk alone");
            Vec::from_iter(logs.iter().map(|log| log.log_end()))
        });
        disk.power_cut(busy as u64);
        simulate(&disk, async {
            let (_manager, logs, _) = start(&TailCache::new(0)).await;
            assert_eq!(Vec::from_iter(logs.iter().map(|log| log.log_end())), ends);
        });
    }
}

#[test]
fn grown_tail_cache_shrinks_when_its_logs_are_idle_although_only_the_journal_has_their_records() {
    simulate(&Disk::default(), async {
        let (cache, budget) = (TailCache::new(32 << 20), Arc::new(CacheBudget::default()));
        let resize = || {
            let grown = cache.wanted_bytes().max(TailCache::BYTES_MIN);
            cache.share(&budget, grown);
            cache.extend_budget(grown - TailCache::BYTES_MIN);
        };
        resize();
        let (manager, logs, _) = start(&cache).await;
        for log in &logs {
            append(log);
            log.flush(true).await.unwrap();
            resize();
        }
        let grown = cache.bytes_made();
        assert!(grown > 8 * TailCache::BYTES_MIN, "{grown} bytes");
        for second in 0..32 {
            assert!(second > 15 || cache.bytes_made() == grown, "the logs are still active");
            resize();
            pass_seconds(1, &manager, &cache, &[]).await;
        }
        assert!(cache.bytes_made() <= TailCache::BYTES_MIN, "{} bytes", cache.bytes_made());
        assert_eq!(budget.claimed(), 0);
        for log in &logs {
            let read = log.read_disk(Offset(0), 1, Offset(1), &mut Vec::new()).await;
            assert!(read.unwrap() > 3_000);
        }
    });
}

/// Gives the directory a reserve of `bytes`, and leaves no other space free.
async fn fill_with_reserve(disk: &Disk, bytes: u64) {
    disk.set_capacity(Some(64 * bytes));
    assert!(Reserve::of(Path::new("/d")).take().await.unwrap());
    let free = fs::space(Path::new("/d")).unwrap().1 as u64;
    let ballast = File::create(Path::new("/d/ballast"), false).await.unwrap();
    ballast.allocate(0, free).await.unwrap();
    fs::sync_file_system(Path::new("/d")).await.unwrap();
}

fn bytes_under(disk: &Disk, prefix: &str) -> u64 {
    disk.files().iter().filter(|(path, _)| path.starts_with(prefix)).map(|(_, bytes)| bytes).sum()
}

#[test]
fn deleting_records_brings_all_logs_online_after_a_power_cut_on_a_full_disk() {
    let mut postponed = 0;
    for rounds in [8, 14, 20, 26, 33] {
        let disk = disk_after(rounds);
        disk.power_cut(rounds as u64);
        simulate(&disk, async {
            fill_with_reserve(&disk, FILE_BYTES / 2).await;
            let (manager, mut logs, _) = recover(&TailCache::new(0)).await;
            let (mut deleted, journal) = (0, logs[0].home().journal().unwrap().clone());
            while deleted < logs.len() {
                let before = (bytes_under(&disk, "/d/journal"), journal.frames());
                if !start_journal(&manager).await {
                    postponed += 1;
                    assert_eq!(bytes_under(&disk, "/d/journal"), before.0, "{rounds} rounds");
                    assert_eq!(journal.frames(), before.1, "a snapshot that cannot fit was begun");
                }
                for log in &logs[deleted..] {
                    assert_eq!(log.log_end(), Offset(rounds));
                    log.delete_below(Offset(rounds)).await.unwrap();
                }
                deleted = logs.len();
                logs.extend(manager.open_refused().await.into_iter().map(|one| one.log));
            }
            assert_eq!(deleted, LOGS, "{rounds} rounds");
            assert!(start_journal(&manager).await);
        });
    }
    assert!(postponed > 0, "the offline logs' records always fitted into the journal");
}

/// Appends durably until the log rejects a batch, and returns its log end offset.
async fn append_until_rejected(log: &Log) -> Offset {
    loop {
        append(log);
        if let Err(error) = log.flush(true).await {
            assert!(error.is_full(), "{error}");
            return log.log_end();
        }
    }
}

/// Records of an offline partition cannot be deleted, and the busy partitions hold the most.
#[test]
fn logs_that_filled_the_disk_open_within_the_reserve_after_a_power_cut() {
    // Other logs may release a little space meanwhile.
    for (busy, released) in [(1, 0), (2, 0), (3, 0), (1, 400_000), (2, 400_000)] {
        let disk = Disk::default();
        let ends = simulate(&disk, async {
            let (_manager, logs, _) = start(&TailCache::new(32 << 20)).await;
            fill_with_reserve(&disk, FILE_BYTES).await;
            let mut ends = Vec::new();
            for log in &logs[..busy] {
                append_until_rejected(log).await;
                let ballast = File::create(Path::new("/d/ballast"), false).await.unwrap();
                ballast.set_len(ballast.len().unwrap() - released).unwrap();
                let end = append_until_rejected(log).await;
                let write_behind = model::io_sizes::WRITE_BEHIND_BYTES.1 as u64 * 9 / 8;
                assert!(end.0 as u64 * 3_000 <= released + write_behind, "{end}, {released}");
                ends.push(end);
            }
            fs::sync_file_system(Path::new("/d")).await.unwrap();
            ends
        });
        disk.power_cut(busy as u64);
        simulate(&disk, async {
            let (manager, logs, _) = recover(&TailCache::new(0)).await;
            assert!(manager.refusals().is_empty(), "{busy} logs: {:?}", manager.refusals());
            for (log, end) in logs.iter().zip(ends) {
                assert_eq!(log.log_end(), end);
                log.delete_below(end).await.unwrap();
            }
        });
    }
}

/// Otherwise no partition would be left whose records can be deleted.
#[test]
fn logs_that_have_spent_the_reserve_stay_online_in_further_restarts_on_the_full_disk() {
    let disk = disk_after(4);
    disk.power_cut(0);
    simulate(&disk, fill_with_reserve(&disk, FILE_BYTES / 4));
    let online = [1, 2, 3].map(|restart| {
        let online = simulate(&disk, async {
            let (manager, logs, _) = recover(&TailCache::new(32 << 20)).await;
            assert!(start_journal(&manager).await);
            for log in &logs {
                append_until_rejected(log).await;
            }
            fs::sync_file_system(Path::new("/d")).await.unwrap();
            logs.len()
        });
        disk.power_cut(restart);
        online
    });
    assert!((1..LOGS).contains(&online[0]) && online.is_sorted(), "{online:?}");
}

#[test]
fn busy_log_on_a_full_disk_leaves_the_journal_to_others_and_uses_it_again_once_there_is_space() {
    let disk = Disk::default();
    simulate(&disk, async {
        let (_manager, logs, _) = start(&TailCache::new(32 << 20)).await;
        fill_with_reserve(&disk, 16 * FILE_BYTES).await;
        append_until_rejected(&logs[0]).await;
        for _ in 0..80 {
            append(&logs[1]);
            logs[1].flush(true).await.unwrap();
        }
        fs::remove_file(Path::new("/d/ballast")).unwrap();
        timer::sleep(Duration::from_secs(2)).await;
        // On this smaller volume, a log that is still limited would often miss the journal.
        disk.set_capacity(Some(16 * FILE_BYTES));
        fs::remove_file(Path::new("/d/reserve")).unwrap();
        let journal = logs[0].home().journal().unwrap().clone();
        let before = journal.frames();
        for _ in 0..300 {
            append(&logs[0]);
            logs[0].flush(true).await.unwrap();
        }
        assert!(journal.frames() >= before + 290, "{before}, then {}", journal.frames());
    });
}

#[test]
fn new_journal_on_a_full_disk_leaves_a_quarter_of_the_reserve_for_deletions() {
    for files in 1..=5 {
        let disk = Disk::default();
        simulate(&disk, async {
            let (manager, _logs, _) = recover(&TailCache::new(0)).await;
            fill_with_reserve(&disk, files * FILE_BYTES).await;
            assert_eq!(start_journal(&manager).await, files > 4);
            assert!(bytes_under(&disk, "/d/reserve") >= files * FILE_BYTES / 4);
        });
    }
}

#[test]
fn journal_does_not_grow_on_a_volume_with_little_free_space() {
    let disk = Disk::default();
    disk.set_capacity(Some(18 * FILE_BYTES));
    simulate(&disk, async {
        let (_manager, logs, _) = start(&TailCache::new(32 << 20)).await;
        for log in logs.iter().cycle().take(8 * LOGS) {
            append(log);
            log.flush(true).await.unwrap();
        }
    });
    assert_eq!(disk.files().into_iter().map(|(_, bytes)| bytes).max(), Some(FILE_BYTES));
}

#[test]
fn restarted_journal_knows_which_of_its_space_was_never_written() {
    simulate(&Disk::default(), async {
        let _running = start(&TailCache::new(0)).await;
        let written = storage::replay(Path::new("/d")).await.unwrap().start_of(0).written;
        assert!(matches!(written, [0, 1..FILE_BYTES, 0]), "{written:?}");
    });
}

/// Followers can fetch only written records, so they would otherwise wait for the leader's fsync.
#[test]
fn new_log_that_only_journals_soon_counts_its_appends_as_written_in_shared_memory() {
    simulate(&Disk::default(), async {
        let cache = TailCache::lasting(8 << 20, Path::new("/memory"), Path::new("/d"), None);
        let (_manager, logs, _) = start(&cache.unwrap()).await;
        for number in 0..200 {
            append(&logs[0]);
            assert_eq!(logs[0].mark_written_in_shared_memory(), number >= 2, "{number}");
            logs[0].flush(true).await.unwrap();
        }
    });
}
