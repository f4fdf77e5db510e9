//! Logs that change shards, and journals that change their size, with power cuts in the simulator.

use model::record_batch::BatchBuilder;
use model::{
    Compression, DirectoryId, LeaderEpoch, LogSettings, Offset, PartitionIndex, RecordBatch,
    TopicId, TopicPartition,
};
use runtime::simulated::{Disk, Simulation};
use runtime::{Io, Runtime, fs, timer};
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::directory::log_manager::{JournalStep, LogManagerConfig, SharedDir};
use storage::journal::known::journal_path;
use storage::{Log, LogDir, LogManager, Replay, TailCache, replay};

const DIR: &str = "/d";
const ID: TopicPartition =
    TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };

/// Runs `body`, and then cuts the power.
fn until_power_cut<T>(disk: &Disk, seed: u64, body: impl Future<Output = T>) -> T {
    let machine = Runtime::new(Io::Simulated(Simulation::new(disk.clone(), seed))).unwrap();
    let output = machine.block_on(body).unwrap();
    drop(machine);
    disk.power_cut(seed);
    output
}

async fn shard(shard: usize) -> LogManager {
    fs::create_dir_all(&Path::new(DIR).join("partitions")).unwrap();
    fs::sync_file_system(Path::new(DIR)).await.unwrap();
    let (health, reserve) = (Arc::default(), Arc::default());
    let dirs = [SharedDir {
        path: DIR.into(),
        id: DirectoryId([2; 16]),
        health,
        reserve,
        policy: Arc::default(),
    }];
    let config = LogManagerConfig {
        shard,
        journal_bytes: 3 << 20,
        direct_io: true,
        open_files: 10,
        start: 1,
    };
    let manager = LogManager::new(&dirs, &[Replay::default()], &TailCache::new(1 << 20), &config);
    for step in [JournalStep::Begin, JournalStep::Commit(vec![true])] {
        assert!(manager.step(&step, &[]).await[0].done);
    }
    manager
}

async fn create(shard: &LogManager) -> Rc<Log> {
    shard.prepare(&[ID], |_| false).await.unwrap();
    shard.create(ID, LogSettings::default()).unwrap()
}

async fn append(log: &Log, records: usize) {
    for _ in 0..records {
        let mut builder = BatchBuilder::default();
        builder.begin(1);
        builder.push(1, None, Some(&[7; 3000]), &[]);
        let bytes = builder.finish(Compression::None).to_vec();
        let batch = RecordBatch::validate_produced(&bytes, 1 << 20).unwrap();
        log.append(batch, log.log_end(), LeaderEpoch(1)).unwrap();
        while log.flush(true).await.unwrap().durable < log.log_end() {}
    }
}

async fn hand_over(log: Rc<Log>, from: &LogManager, to: &LogManager) -> Rc<Log> {
    log.sync_for_handover().await.unwrap();
    let handover = from.hand_over(&log);
    from.forget_older(&handover).await.unwrap();
    to.resume(handover)
}

/// The start and end of the log after recovery. Every record in between must be readable.
async fn recovered() -> (i64, i64) {
    let notes = replay(Path::new(DIR)).await.unwrap().notes_of(ID);
    let home = LogDir::new(Path::new(DIR), true, &TailCache::new(0), None, Arc::default());
    let (log, _) = Log::open(&home, ID, LogSettings::default(), &notes).await.unwrap();
    for offset in log.log_start().0..log.log_end().0 {
        let read = log.read_disk(Offset(offset), 1, log.log_end(), &mut Vec::new()).await;
        assert!(read.unwrap() > 3000, "offset {offset}");
    }
    (log.log_start().0, log.log_end().0)
}

#[test]
fn power_cut_after_moves_between_shards_loses_no_record_and_restores_no_removed_one() {
    for seed in 0..24 {
        let (disk, first, hops) = (Disk::default(), seed as usize % 2, 1 + seed as usize / 2 % 3);
        let is_truncated = seed >= 12;
        let expected = until_power_cut(&disk, seed, async {
            let shards = [shard(0).await, shard(1).await];
            let mut log = create(&shards[first]).await;
            append(&log, 5).await;
            log.delete_below(Offset(2)).await.unwrap();
            for hop in first..first + hops {
                append(&log, 5).await;
                log = hand_over(log, &shards[hop % 2], &shards[(hop + 1) % 2]).await;
            }
            if is_truncated {
                log.truncate(Offset(4)).await.unwrap();
            }
            append(&log, 3).await;
            (2, log.log_end().0)
        });
        assert_eq!(until_power_cut(&disk, seed, recovered()), expected, "seed {seed}");
    }
}

#[test]
fn power_cut_while_a_journal_file_shrinks_reports_no_lost_records() {
    let mut shrunk_counts = BTreeSet::new();
    for seed in 0..300 {
        let (disk, switches, step) = (Disk::default(), seed % 3, seed / 3);
        until_power_cut(&disk, seed, async {
            let shard = shard(0).await;
            let log = create(&shard).await;
            append(&log, 5).await;
            shard.resize_journals(3 << 17, 0);
            // Each switch shrinks one file, whose frames may record its old length.
            for switch in 0..=switches {
                shard.shrink_journals();
                let wait = if switch < switches { 1_000_000 } else { step * step };
                timer::sleep(Duration::from_micros(wait)).await;
            }
        });
        shrunk_counts.insert(disk.files().iter().filter(|file| file.1 == 128 << 10).count());
        let lost = until_power_cut(&disk, seed, replay(Path::new(DIR))).unwrap().lost;
        assert!(lost.is_none(), "seed {seed}: {lost:?}");
        assert_eq!(until_power_cut(&disk, seed, recovered()), (0, 5), "seed {seed}");
    }
    assert_eq!(shrunk_counts, BTreeSet::from([0, 1, 2, 3]), "the power cuts cover every switch");
}

#[test]
fn a_journal_shrinks_while_idle_and_grows_when_there_is_space() {
    for seed in 0..8 {
        let disk = Disk::default();
        let lengths = || {
            let length = |path| disk.files().into_iter().find(|file| file.0 == path).unwrap().1;
            [0, 1, 2].map(|file| length(journal_path(Path::new(DIR), 0, file)) >> 10)
        };
        let end = until_power_cut(&disk, seed, async {
            let shard = shard(0).await;
            let log = create(&shard).await;
            append(&log, 5).await;
            shard.resize_journals(3 << 17, 0);
            for _ in 0..4 {
                shard.shrink_journals();
                timer::sleep(Duration::from_secs(1)).await;
            }
            assert_eq!(lengths(), [128; 3]);
            shard.resize_journals(3 << 22, 0);
            disk.set_capacity(Some(3 << 20));
            let frames = || shard.homes()[0].journal().unwrap().frames();
            let before = frames();
            append(&log, 100).await;
            assert!(frames() - before > 90, "the journal works at its old size on a full disk");
            disk.set_capacity(None);
            append(&log, 30 + seed as usize).await;
            assert!(lengths().contains(&4096), "{:?}", lengths());
            log.log_end().0
        });
        assert_eq!(until_power_cut(&disk, seed, recovered()), (0, end), "seed {seed}");
    }
}
