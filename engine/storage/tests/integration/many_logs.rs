//! A journal with many active logs: its growth, its paced checkpoints, and its recovery in passes.

use model::{
    BatchBuilder, Compression, DirectoryId, LeaderEpoch, LogSettings, Offset, PartitionIndex,
    RecordBatch, TopicId, TopicPartition,
};
use runtime::simulated::{Disk, Simulation};
use runtime::{Io, Runtime, fs};
use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use storage::directory::data_dirs::{Place, Recovery};
use storage::directory::log_manager::{JournalStep, LogManagerConfig, SharedDir};
use storage::journal::replay::replay_within;
use storage::{KnownJournals, Log, LogManager, TailCache};

const LOGS: usize = 80;
const FILE_BYTES: u64 = 1 << 20;
const MEMORY_BYTES: usize = 400_000;

/// Recovers the logs with little memory. Also returns the number of logs that had to wait for it.
async fn start(cache: &Rc<TailCache>) -> (LogManager, Vec<Rc<Log>>, usize) {
    let path = Path::new("/d");
    fs::create_dir_all(&path.join("partitions")).unwrap();
    fs::sync_file_system(path).await.unwrap();
    let replay = replay_within(path, &KnownJournals::default(), MEMORY_BYTES).await.unwrap();
    let appends = replay.partitions.values().flat_map(|notes| &notes.appends);
    assert!(appends.map(|append| append.bytes.len()).sum::<usize>() <= MEMORY_BYTES);
    let deferred = replay.partitions.values().filter(|notes| notes.is_deferred).count();
    let ids = (0..LOGS as i32).map(|index| TopicPartition {
        topic_id: TopicId([1; 16]),
        partition: PartitionIndex(index),
    });
    let places = ids.clone().map(|id| (id, Place::In(0))).collect();
    let found = Recovery { replays: vec![replay], places, ..Recovery::default() };
    let (health, reserve, policy) = (Arc::default(), Arc::default(), Arc::default());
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
    assert!(manager.refusals().is_empty(), "{:?}", manager.refusals());
    opened.sort_by_key(|one| one.id);
    for step in [JournalStep::Begin, JournalStep::Commit(vec![true])] {
        assert!(manager.step(&step, &[]).await[0].done);
    }
    (manager, opened.into_iter().map(|one| one.log).collect(), deferred)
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

#[test]
fn grown_journal_loses_nothing_in_a_power_cut_and_recovers_in_little_memory() {
    // The power fails before, during and after the first checkpoint, and during the second.
    for rounds in [3, 20, 33, 45] {
        let (disk, durable) = (Disk::default(), RefCell::new([Offset::ZERO; LOGS]));
        simulate(&disk, async {
            let (_manager, logs, deferred) = start(&TailCache::new(32 << 20)).await;
            assert_eq!(deferred, 0);
            let produce = async |(index, log): (usize, &Rc<Log>)| {
                for _ in 0..rounds {
                    append(log);
                    let flushed = log.flush(true).await.unwrap();
                    durable.borrow_mut()[index] = flushed.durable;
                }
            };
            runtime::all(logs.iter().enumerate().map(&produce).collect()).await;
        });
        assert_eq!(*durable.borrow(), [Offset(rounds); LOGS]);
        let largest = disk.files().into_iter().map(|(_, bytes)| bytes).max();
        assert_eq!(largest, Some(if rounds > 3 { 7 * FILE_BYTES } else { FILE_BYTES }));
        disk.power_cut(rounds as u64);
        simulate(&disk, async {
            let (_manager, logs, deferred) = start(&TailCache::new(0)).await;
            assert!(deferred > 0 && logs.iter().all(|log| log.log_end() == Offset(rounds)));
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
