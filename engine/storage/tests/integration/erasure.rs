//! The records of a deleted topic leave the journals and the shared-memory tail cache.

use model::{
    BatchBuilder, BrokerId, Compression, LeaderEpoch, LogSettings, Offset, PartitionIndex,
    RecordBatch, TopicId, TopicPartition,
};
use runtime::simulated::{Disk, Simulation};
use runtime::{Io, Runtime, fs, timer};
use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::directory::catalog::Catalog;
use storage::directory::data_dirs::{Place, Recovery, find};
use storage::directory::erasure::ERASURE_DELAY;
use storage::directory::log_manager::{JournalStep, LogManagerConfig, SharedDir};
use storage::{Log, LogManager, Reserve, TailCache, replay};

const DIR: &str = "/d";
const MARKER: &str = "/d/journal/erasure-due";
const SECRET: u8 = 0xd7;
const KEPT: TopicPartition = partition(1);
const FILE_BYTES: u64 = 256 << 10;
const TICK: Duration = Duration::from_secs(1);

const fn partition(topic: u8) -> TopicPartition {
    TopicPartition { topic_id: TopicId([topic; 16]), partition: PartitionIndex(0) }
}

/// Two shards, of which the first has the partition `KEPT`.
struct Node {
    shards: [LogManager; 2],
    kept: Rc<Log>,
}

impl Node {
    async fn start() -> Self {
        Self::start_with(FILE_BYTES, &TailCache::new(1 << 20)).await
    }

    async fn start_with(file_bytes: u64, cache: &Rc<TailCache>) -> Self {
        let path = Path::new(DIR);
        let kept_dir = path.join("partitions").join(KEPT.to_string());
        if fs::list(&kept_dir).is_err() {
            fs::create_dir_all(&kept_dir).unwrap();
            fs::sync_file_system(path).await.unwrap();
        }
        let (replays, places) = (vec![replay(path).await.unwrap()], [(KEPT, Place::In(0))].into());
        let found = Recovery { replays, places, ..Recovery::default() };
        let shards = [0, 1].map(|shard| manager(path, &found, (shard, file_bytes), cache));
        let kept = shards[0].open(vec![(KEPT, LogSettings::default())], &found).await.pop();
        assert!(shards[0].refusals().is_empty(), "{:?}", shards[0].refusals());
        for step in [JournalStep::Begin, JournalStep::Commit(vec![true])] {
            for shard in &shards {
                assert!(shard.step(&step, &[]).await[0].done);
            }
        }
        Self { shards, kept: kept.unwrap().log }
    }

    /// Creates a topic with `batches` secret batches in the journal of each shard.
    async fn secret_topic(&self, topic: u8, batches: usize) -> Rc<Log> {
        let [first, second] = &self.shards;
        first.prepare(&[partition(topic)], |_| false).await.unwrap();
        let log = first.create(partition(topic), LogSettings::default()).unwrap();
        append(&log, SECRET, batches).await;
        log.sync_for_handover().await.unwrap();
        while !log.can_be_handed_over() {
            timer::sleep(Duration::from_millis(1)).await;
        }
        let handover = first.hand_over(&log);
        first.forget_older(&handover).await.unwrap();
        let log = second.resume(handover);
        append(&log, SECRET, batches).await;
        log
    }

    async fn delete(&self, log: Rc<Log>) {
        self.shards[1].remove(&log).await.unwrap();
        self.shards[1].sync_removed().await.unwrap();
    }

    async fn tick(&self, pause: Duration) {
        self.shards.iter().for_each(LogManager::erase_removed);
        timer::sleep(pause).await;
    }

    async fn idle(&self) {
        for _ in 0..ERASURE_DELAY.as_secs() + 5 {
            self.tick(TICK).await;
        }
    }

    async fn stop(&self) {
        self.kept.close().await.unwrap();
        for shard in &self.shards {
            shard.homes()[0].journal().unwrap().close().await.unwrap();
        }
    }
}

fn manager(path: &Path, found: &Recovery, of: (usize, u64), cache: &Rc<TailCache>) -> LogManager {
    let (health, reserve, policy) = (Arc::default(), Arc::new(Reserve::of(path)), Arc::default());
    let dirs = [SharedDir { path: path.into(), id: Default::default(), health, reserve, policy }];
    let (shard, journal_bytes) = (of.0, 3 * of.1);
    let config =
        LogManagerConfig { shard, journal_bytes, direct_io: true, open_files: 10, start: 0 };
    LogManager::new(&dirs, &found.replays, cache, &config)
}

async fn append(log: &Log, value: u8, batches: usize) {
    for _ in 0..batches {
        let mut builder = BatchBuilder::default();
        builder.begin(1);
        builder.push(1, None, Some(&[value; 30_000]), &[]);
        let batch = RecordBatch::validate_produced(builder.finish(Compression::None), 1 << 20);
        log.append(batch.unwrap(), log.log_end(), LeaderEpoch(1)).unwrap();
        while log.flush(true).await.unwrap().durable < log.log_end() {}
    }
}

fn has_secret(bytes: &[u8]) -> bool {
    bytes.chunks(32).any(|chunk| chunk == [SECRET; 32])
}

/// The number of journal files that have a part of a secret value.
async fn journals_with_secret() -> usize {
    let (dir, mut count) = (Path::new(DIR).join("journal"), 0);
    for name in fs::list(&dir).unwrap() {
        count += usize::from(has_secret(&fs::read(&dir.join(name)).await.unwrap()));
    }
    count
}

fn is_marked(disk: &Disk) -> bool {
    disk.files().iter().any(|(path, _)| path == Path::new(MARKER))
}

fn until_power_cut<T>(disk: &Disk, seed: u64, body: impl Future<Output = T>) -> T {
    let machine = Runtime::new(Io::Simulated(Simulation::new(disk.clone(), seed))).unwrap();
    let output = machine.block_on(body).unwrap();
    drop(machine);
    disk.power_cut(seed);
    output
}

#[test]
fn clean_stop_or_idle_broker_erases_a_deleted_topic_from_all_journal_files_on_a_full_disk() {
    for stops in [true, false] {
        let disk = Disk::default();
        until_power_cut(&disk, 1, async {
            let node = Node::start().await;
            append(&node.kept, 1, 2).await;
            let log = node.secret_topic(2, 20).await;
            assert_eq!(journals_with_secret().await, 6);
            node.kept.close().await.unwrap();
            disk.set_capacity(Some(1));
            node.delete(log).await;
            if stops { node.stop().await } else { node.idle().await }
        });
        assert_eq!(until_power_cut(&disk, 1, journals_with_secret()), 0);
        disk.set_capacity(None);
        assert_eq!(until_power_cut(&disk, 1, Node::start()).kept.log_end(), Offset(2));
    }
}

#[test]
fn power_cuts_during_an_erasure_lose_no_record_and_a_later_start_completes_it() {
    let mut interrupted = 0;
    for seed in 0..60 {
        let (disk, acknowledged) = (Disk::default(), Cell::new(Offset::ZERO));
        until_power_cut(&disk, seed, async {
            let node = Node::start().await;
            node.delete(node.secret_topic(2, 20).await).await;
            node.tick(ERASURE_DELAY).await;
            let produce = async {
                loop {
                    append(&node.kept, 1, 1).await;
                    acknowledged.set(node.kept.log_end());
                    node.tick(Duration::from_micros(seed % 3 * 200)).await;
                }
            };
            let stop = async {
                node.stop().await;
                std::future::pending::<()>().await
            };
            let time = Duration::from_micros(seed * seed * 10);
            match seed % 4 {
                0 => timer::within(time, stop).await,
                _ => timer::within(time, produce).await,
            };
        });
        let left = until_power_cut(&disk, seed, journals_with_secret());
        assert!(left == 0 || is_marked(&disk), "seed {seed}");
        interrupted += usize::from((1..6).contains(&left));
        // After these starts, no valid frame names the deleted topic.
        (0..3).for_each(|_| drop(until_power_cut(&disk, seed, Node::start())));
        until_power_cut(&disk, seed, async {
            let node = Node::start().await;
            assert!(node.kept.log_end() >= acknowledged.get(), "seed {seed}");
            node.idle().await;
            assert_eq!((journals_with_secret().await, is_marked(&disk)), (0, false), "seed {seed}");
        });
    }
    assert!(interrupted >= 10, "{interrupted} power cuts interrupted an erasure");
}

#[test]
fn journal_that_switches_files_during_an_erasure_keeps_its_new_frames() {
    // The current file is differently full when the erasure starts, and needs two steps.
    for seed in 0..20 {
        let disk = Disk::default();
        let end = until_power_cut(&disk, seed, async {
            let node = Node::start_with(5 * FILE_BYTES, &TailCache::new(1 << 20)).await;
            node.delete(node.secret_topic(2, 3 * 39).await).await;
            append(&node.kept, 1, 2 * seed as usize).await;
            node.tick(ERASURE_DELAY).await;
            while is_marked(&disk) {
                node.tick(Duration::ZERO).await;
                append(&node.kept, 1, 1).await;
            }
            node.kept.log_end()
        });
        assert_eq!(until_power_cut(&disk, seed, journals_with_secret()), 0);
        assert_eq!(until_power_cut(&disk, seed, Node::start()).kept.log_end(), end);
    }
}

#[test]
fn start_that_completes_a_deletion_makes_an_erasure_due() {
    let disk = Disk::default();
    until_power_cut(&disk, 1, async {
        let dirs = [DIR.into()];
        let mut catalog: Catalog = find(&dirs, BrokerId(1)).await.unwrap().catalog;
        let node = Node::start().await;
        let _log = node.secret_topic(2, 1).await;
        catalog.deleted.push(partition(2).topic_id);
        catalog.generation += 1;
        catalog.store(&[Path::new(DIR)]).await.unwrap();
        assert!(!is_marked(&disk));
        let (_, recovery) = find(&dirs, BrokerId(1)).await.unwrap().split();
        assert_eq!(recovery.deleted, catalog.deleted);
    });
    assert!(is_marked(&disk));
}

#[test]
fn journal_is_erased_once_for_many_deletions_and_never_without_one() {
    let switches = |deletions: u8| {
        until_power_cut(&Disk::default(), 1, async {
            let node = Node::start().await;
            append(&node.kept, SECRET, 1).await;
            for topic in 0..deletions {
                node.delete(node.secret_topic(2 + topic, 0).await).await;
                node.tick(TICK).await;
            }
            node.idle().await;
            node.idle().await;
            node.stop().await;
            let sequence = node.shards[0].homes()[0].journal().unwrap().known().unwrap().sequence;
            (sequence - 1, journals_with_secret().await)
        })
    };
    assert_eq!(switches(0), (1, 1), "only the stop switches files, and old frames stay");
    assert_eq!([switches(1), switches(20)], [(3, 0); 2]);
}

#[test]
fn deleted_records_leave_free_and_reused_slabs_of_the_shared_memory() {
    let memory = fs::TemporaryDir::new(Path::new("/dev/shm"), "erasure").unwrap();
    let cache = TailCache::lasting(1 << 20, memory.path(), Path::new(DIR), None).unwrap();
    let file = memory.path().join(&fs::list(memory.path()).unwrap()[0]);
    until_power_cut(&Disk::default(), 1, async {
        let node = Node::start_with(FILE_BYTES, &cache).await;
        node.delete(node.secret_topic(2, 12).await).await;
        append(&node.kept, 1, 1).await;
        let has_secret = || has_secret(&std::fs::read(&file).unwrap());
        assert!(has_secret());
        node.idle().await;
        assert!(!has_secret());
        let mut read = Vec::new();
        node.kept.flush(false).await.unwrap();
        node.kept.read_disk(Offset(0), 1, Offset(1), &mut read).await.unwrap();
        assert!(RecordBatch::split_first(&read[0]).unwrap().0.crc_matches());
    });
}
