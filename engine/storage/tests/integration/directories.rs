//! Tests recovery of log directories on the simulated runtime: outdated catalogs, unknown
//! partitions, and moves between directories.

use model::record_batch::BatchBuilder;
use model::{
    BrokerId, Compression, LeaderEpoch, LogSettings, Offset, PartitionIndex, RecordBatch, Topic,
    TopicId, TopicName, TopicPartition,
};
use runtime::simulated::{Disk, Fault, Simulation, Verb};
use runtime::{Io, Runtime, fs};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use storage::directory::catalog::Catalog;
use storage::directory::data_dir::DataDir;
use storage::directory::data_dirs::{Found, Place, Recovery, find};
use storage::directory::log_manager::{LogManagerConfig, SharedDir, begin_journals};
use storage::{Log, LogManager, TailCache};

fn simulate<T>(disk: &Disk, body: impl Future<Output = T>) -> T {
    let machine = Runtime::new(Io::Simulated(Simulation::new(disk.clone(), 1))).unwrap();
    machine.block_on(body).unwrap()
}

fn id(topic: u8, partition: i32) -> TopicPartition {
    TopicPartition { topic_id: TopicId([topic; 16]), partition: PartitionIndex(partition) }
}

async fn create_partition(dir: &str, id: TopicPartition, has_records: bool) -> PathBuf {
    let path = Path::new(dir).join("partitions").join(id.to_string());
    fs::create_dir_all(&path).unwrap();
    if has_records {
        fs::replace(&path.join("00000000000000000000.log"), &[1; 4096]).await.unwrap();
    }
    path
}

#[test]
fn recovery_keeps_partitions_that_the_catalog_omits_only_if_they_have_records() {
    let disk = Disk::default();
    simulate(&disk, async {
        let paths = [PathBuf::from("/a"), PathBuf::from("/b")];
        drop(find(&paths, BrokerId(1)).await.unwrap());
        let topic = Topic {
            id: TopicId([1; 16]),
            name: TopicName::new("t").unwrap(),
            partitions: 1,
            settings: BTreeMap::new(),
        };
        let mut catalog = Catalog::load(&[&paths[0]]).await.unwrap();
        catalog.generation += 1;
        catalog.topics.push(topic);
        catalog.deleted.push(TopicId([3; 16]));
        assert!(catalog.store(&[&paths[0]]).await.unwrap().is_empty());
        create_partition("/a", id(1, 0), true).await;
        let grown = create_partition("/b", id(1, 1), true).await;
        let unused = create_partition("/b", id(1, 5), false).await;
        let unknown = create_partition("/a", id(2, 0), true).await;
        let never = create_partition("/a", id(2, 1), false).await;
        let deleted = create_partition("/b", id(3, 0), true).await;
        let found = find(&paths, BrokerId(1)).await.unwrap();
        let is_there = |path: &Path| fs::list(path).is_ok();
        assert!(is_there(&grown) && is_there(&unknown), "records are kept");
        assert!(!is_there(&unused) && !is_there(&never) && !is_there(&deleted));
        assert_eq!(found.catalog.topics[0].partitions, 2, "the partition count was raised");
        let places: Vec<_> = found.places.into_iter().collect();
        assert_eq!(places, [(id(1, 0), Place::In(0)), (id(1, 1), Place::In(1))]);
        let message = found.warnings.join("\n");
        assert!(message.contains(&TopicId([2; 16]).to_string()), "{message}");
        assert_eq!(found.catalog.deleted.len(), 1, "another copy may still list the deleted topic");
        // A partition with records in two directories has no usable location.
        drop(found.dirs);
        create_partition("/b", id(1, 0), true).await;
        let found = find(&paths, BrokerId(1)).await.unwrap();
        assert!(matches!(found.places[&id(1, 0)], Place::InSeveral(_)));
        assert!(found.catalog.deleted.is_empty(), "no directory holds the deleted topic");
    });
}

#[test]
fn empty_duplicate_of_a_partition_is_not_served_once_the_real_log_directory_is_missing() {
    for (real, other) in [("/a", "/b"), ("/b", "/a")] {
        let disk = Disk::default();
        simulate(&disk, async {
            let paths = [PathBuf::from("/a"), PathBuf::from("/b")];
            drop(find(&paths, BrokerId(1)).await.unwrap());
            store_t(&mut Catalog::load(&[&paths[0]]).await.unwrap()).await;
            create_partition(real, id_of_t(), true).await;
            create_partition(other, id_of_t(), false).await;
            assert!(find(&paths, BrokerId(1)).await.unwrap().places.contains_key(&id_of_t()));
        });
        disk.power_cut(1);
        let found = simulate(&disk, async {
            let found = find(&[PathBuf::from(other)], BrokerId(1)).await.unwrap();
            (found.catalog.topics.len(), found.places.len())
        });
        assert_eq!(found, (1, 0), "the records are in {real}");
    }
}

#[test]
fn new_log_directory_starts_no_second_cluster_while_the_used_one_has_failed() {
    let paths = [PathBuf::from("/a"), PathBuf::from("/b")];
    let start = |disk: &Disk, failures: &[(Verb, &str)]| {
        for (verb, path) in failures {
            let (verb, path) = (*verb, (*path).to_owned());
            disk.add_fault(Fault { verb, path, after: 0, times: 1_000_000, errno: 5 });
        }
        let opened = simulate(disk, async {
            let (dirs, _) = DataDir::open_all(&paths, BrokerId(1)).await?;
            let ids = dirs.iter().map(|dir| dir.superblock().cluster_id);
            Ok::<Vec<_>, storage::StorageError>(ids.collect())
        });
        disk.clear_faults();
        opened
    };
    for failures in [&[(Verb::Open, "/a")][..], &[(Verb::Read, "/a"), (Verb::List, "/a")]] {
        let disk = Disk::default();
        let first = start(&disk, &[(Verb::Open, "/b")]).unwrap();
        assert_eq!(first.len(), 1, "a failed directory that is new does not stop the first start");
        let refusal = start(&disk, failures).unwrap_err().to_string();
        assert!(refusal.contains("/a: the directory has failed"), "{refusal}");
        assert_eq!(start(&disk, &[]).unwrap(), [first[0]; 2]);
    }
}

#[test]
fn catalog_keeps_its_list_of_deleted_topics_while_a_log_directory_is_missing() {
    let disk = Disk::default();
    simulate(&disk, async {
        let paths = [PathBuf::from("/a"), PathBuf::from("/b")];
        drop(find(&paths, BrokerId(1)).await.unwrap());
        let mut catalog = Catalog::load(&[&paths[0]]).await.unwrap();
        catalog.generation += 1;
        catalog.deleted.push(TopicId([3; 16]));
        assert!(catalog.store(&[&paths[0]]).await.unwrap().is_empty());
        let deleted = create_partition("/b", id(3, 0), true).await;
        let unused = create_partition("/a", id(9, 0), false).await;
        let alone = find(&paths[..1], BrokerId(1)).await.unwrap();
        assert_eq!(alone.catalog.deleted, [TopicId([3; 16])]);
        assert!(fs::list(&unused).is_ok(), "the missing directory's catalog may list the topic");
        assert!(!alone.is_complete());
        drop(alone);
        find(&paths, BrokerId(1)).await.unwrap();
        assert!(fs::list(&deleted).is_err() && fs::list(&unused).is_err());
    });
}

/// If recovery cannot sync what it replayed, the old journal must stay valid and keep those
/// records.
#[test]
fn directory_that_fails_during_recovery_keeps_its_journal() {
    (0..8).for_each(check_failed_recovery_sync);
}

fn check_failed_recovery_sync(seed: u64) {
    let disk = Disk::default();
    let life = async |fails: bool| {
        let mut found = find(&[PathBuf::from("/a")], BrokerId(1)).await.unwrap();
        if found.catalog.topics.is_empty() {
            store_t(&mut found.catalog).await;
            create_partition("/a", id_of_t(), false).await;
            fs::sync_dir(Path::new("/a/partitions")).await.unwrap();
            found.places.insert(id_of_t(), Place::In(0));
        }
        let TestNode { mut dirs, shared, recovery, manager } = begin(found);
        if fails {
            let (verb, path, errno) = (Verb::Sync, "/a".to_owned(), 5);
            disk.add_fault(Fault { verb, path, after: 0, times: 1, errno });
        }
        let opened = manager.open(vec![(id_of_t(), LogSettings::default())], &recovery).await;
        let on_shard = async |_, step| manager.step(&step, &[]).await;
        let on_failure = |_: usize, error: &storage::StorageError| panic!("{error}");
        begin_journals(&mut dirs, 1, on_shard, on_failure).await;
        assert_eq!(shared[0].health.is_offline(), fails);
        let log = Rc::clone(&opened[0].log);
        if !fails && log.log_end() == Offset::ZERO {
            append(&log, b"journaled").await;
            // A broker repeats this call while another directory waits for space. A running journal
            // must be unaffected.
            let on_failure = |_: usize, error: &storage::StorageError| panic!("{error}");
            begin_journals(&mut dirs, 1, on_shard, on_failure).await;
        }
        let end = log.log_end();
        drop((opened, log));
        end
    };
    assert_eq!(simulate(&disk, life(false)), Offset(1));
    disk.kill();
    simulate(&disk, life(true));
    disk.clear_faults();
    disk.power_cut(seed);
    assert_eq!(simulate(&disk, life(false)), Offset(1), "the acknowledged record survives");
}

fn id_of_t() -> TopicPartition {
    id(1, 0)
}

async fn store_t(catalog: &mut Catalog) {
    let (name, settings) = (TopicName::new("t").unwrap(), BTreeMap::new());
    catalog.topics.push(Topic { id: id_of_t().topic_id, name, partitions: 1, settings });
    catalog.generation += 1;
    assert!(catalog.store(&[Path::new("/a")]).await.unwrap().is_empty());
}

struct TestNode {
    dirs: Vec<DataDir>,
    shared: Vec<SharedDir>,
    recovery: Recovery,
    manager: LogManager,
}

/// Builds a node with one shard from the directories that were found.
fn begin(found: Found) -> TestNode {
    let (dirs, recovery) = found.split();
    let shared = |(dir, reserve): &(DataDir, Arc<_>)| SharedDir {
        path: dir.path().to_owned(),
        id: dir.superblock().directory_id,
        health: Arc::default(),
        reserve: Arc::clone(reserve),
        policy: Arc::default(),
    };
    let shared: Vec<SharedDir> = dirs.iter().map(shared).collect();
    let dirs: Vec<_> = dirs.into_iter().map(|(dir, _)| dir).collect();
    let config = LogManagerConfig {
        shard: 0,
        journal_bytes: 3 << 20,
        direct_io: true,
        open_files: 10,
        start: dirs[0].superblock().incarnation,
    };
    let cache = TailCache::new(1 << 20);
    let manager = LogManager::new(&shared, &recovery.replays, &cache, &config);
    TestNode { dirs, shared, recovery, manager }
}

/// Appends a record and makes it durable.
async fn append(log: &Log, value: &[u8]) {
    let mut builder = BatchBuilder::default();
    builder.begin(1);
    builder.push(1, None, Some(value), &[]);
    let bytes = builder.finish(Compression::None).to_vec();
    let view = RecordBatch::validate_produced(&bytes, 1 << 20).unwrap();
    log.append(view, log.log_end(), LeaderEpoch(1)).unwrap();
    while log.flush(true).await.unwrap().durable < log.log_end() {}
}

/// A reassignment removes a partition and later returns it, while the journal still has entries of
/// the old log.
#[test]
fn recreated_partition_ignores_the_journal_entries_of_its_predecessor() {
    let disk = Disk::default();
    let settings = LogSettings::default();
    simulate(&disk, async {
        let mut found = find(&[PathBuf::from("/a")], BrokerId(1)).await.unwrap();
        store_t(&mut found.catalog).await;
        let TestNode { mut dirs, manager, .. } = begin(found);
        let on_shard = async |_, step| manager.step(&step, &[]).await;
        begin_journals(&mut dirs, 1, on_shard, |_, error| panic!("{error}")).await;
        // A reader may still hold the old log.
        let mut held = Vec::new();
        for (lives, records) in [(1, 9), (2, 2)] {
            manager.prepare(&[id_of_t()], |_| lives > 1).await.unwrap();
            let log = manager.create(id_of_t(), settings).unwrap();
            for _ in 0..records {
                append(&log, format!("of log {lives}").as_bytes()).await;
            }
            if lives == 1 {
                log.delete_below(Offset(5)).await.unwrap();
                // This append bypasses the journal, so its `Synced` entry is still queued when the
                // log is removed.
                append(&log, &[b'x'; 300_000]).await;
                manager.remove(&log).await.unwrap();
                manager.sync_removed().await.unwrap();
            }
            held.push(log);
        }
    });
    disk.power_cut(1);
    simulate(&disk, async {
        let found = find(&[PathBuf::from("/a")], BrokerId(1)).await.unwrap();
        let TestNode { recovery, manager, .. } = begin(found);
        let opened = manager.open(vec![(id_of_t(), settings)], &recovery).await;
        assert!(manager.refusals().is_empty(), "{:?}", manager.refusals()[0].error);
        let log = &opened[0].log;
        assert_eq!((log.log_start(), log.log_end()), (Offset(0), Offset(2)));
        let mut read = Vec::new();
        log.read_disk(Offset(0), 1 << 20, Offset(2), &mut read).await.unwrap();
        let bytes = read.iter().flat_map(|piece| piece.to_vec()).collect::<Vec<u8>>();
        assert!(
            !bytes.windows(8).any(|at| at == b"of log 1"),
            "no record of the removed log appears"
        );
    });
}

/// Starts a node with these directories. Also returns the log of its one partition, unless that is
/// offline.
async fn start_with(dirs: &[&str]) -> (TestNode, Option<Rc<Log>>) {
    let paths: Vec<PathBuf> = dirs.iter().map(PathBuf::from).collect();
    let mut begun = begin(find(&paths, BrokerId(1)).await.unwrap());
    let settings = LogSettings { segment_bytes: 8_000, ..LogSettings::default() };
    let opened = begun.manager.open(vec![(id_of_t(), settings)], &begun.recovery).await;
    let on_shard = async |_, step| begun.manager.step(&step, &[]).await;
    begin_journals(&mut begun.dirs, 1, on_shard, |_, error| panic!("{error}")).await;
    (begun, opened.into_iter().next().map(|opened| opened.log))
}

const BOTH: [&str; 2] = ["/a", "/b"];

/// Creates a disk with the partition in `/a`, holding the records 0 to 5.
fn with_six_records() -> Disk {
    let disk = Disk::default();
    simulate(&disk, async {
        store_t(&mut find(&BOTH.map(PathBuf::from), BrokerId(1)).await.unwrap().catalog).await;
        create_partition("/a", id_of_t(), false).await;
        let (_node, log) = start_with(&BOTH).await;
        for mark in 0..6 {
            append(log.as_ref().unwrap(), &[mark; 3_000]).await;
        }
    });
    disk.kill();
    disk
}

/// The byte with which each record of a log is filled.
async fn marks_of(log: &Log) -> Vec<u8> {
    let mut marks = Vec::new();
    for offset in (log.log_start().0..log.log_end().0).map(Offset) {
        let mut read = Vec::new();
        log.read_disk(offset, 1 << 20, offset.plus(1), &mut read).await.unwrap();
        marks.push(read.iter().flat_map(|piece| piece.to_vec()).nth(1_000).unwrap());
    }
    marks
}

fn move_leftovers() -> Vec<String> {
    let names = BOTH.iter().flat_map(|dir| fs::list(&Path::new(dir).join("partitions")).unwrap());
    names.filter(|name| name.contains('.')).collect()
}

/// Moves the log during appends, crashes at `step`, and checks recovery. Returns true if the move
/// finished before that step.
fn crash_during_move(step: u64, seed: u64) -> bool {
    let disk = with_six_records();
    let (start, end, noted) = (Cell::new(0), Cell::new(6), Cell::new(0));
    let simulation = Simulation::new(disk.clone(), seed).stopping_at(step);
    let ended = Runtime::new(Io::Simulated(simulation)).unwrap().block_on(async {
        let (node, log) = start_with(&BOTH).await;
        let log = log.unwrap();
        log.delete_below(Offset(3)).await.unwrap();
        start.set(3);
        let is_there = || node.manager.dir_index_of(&log) == 1;
        let writes = async {
            while !is_there() {
                append(&log, &[end.get(); 3_000]).await;
                end.set(end.get() + 1);
            }
        };
        let notes = async {
            while !is_there() {
                log.store_side_file("note", &[noted.get() + 1]).await.unwrap();
                noted.set(noted.get() + 1);
            }
        };
        let moves =
            async { node.manager.move_log(&log, 1, &|| true, async |_, _| ()).await.unwrap() };
        runtime::both(moves, runtime::both(writes, notes)).await;
    });
    if seed.is_multiple_of(2) {
        disk.power_cut(step + seed)
    } else {
        disk.kill()
    }
    // A start with only one of the directories must not lose what a start with both could recover.
    for dirs in [&BOTH[..1], &BOTH[1..], &BOTH].into_iter().skip(seed as usize / 2) {
        simulate(&disk, async {
            let (_node, log) = start_with(dirs).await;
            assert!(log.is_some() || dirs != BOTH, "step {step}, seed {seed}");
            let Some(log) = log else { return };
            let (first, last) = (log.log_start().0 as u8, log.log_end().0 as u8);
            assert!((start.get()..=3).contains(&first) && last >= end.get(), "step {step}");
            assert_eq!(marks_of(&log).await, (first..last).collect::<Vec<_>>());
            let note = log.load_side_file("note").await.unwrap().map_or(0, |note| note[0]);
            assert!(note >= noted.get(), "step {step}, seed {seed}");
            assert!(dirs != BOTH || move_leftovers().is_empty(), "{:?}", move_leftovers());
            append(&log, &[last; 3_000]).await;
            end.set(last + 1);
        });
        disk.power_cut(step);
    }
    ended.is_ok()
}

#[test]
#[ignore = "slow: cargo xtask check --long --parts simulations"]
fn crash_at_any_step_of_a_move_between_log_directories_loses_no_record() {
    for seed in [0, 1, 4] {
        let steps = (1..).find(|step| crash_during_move(*step, seed)).unwrap();
        assert!(steps > 100, "{steps}");
    }
}

#[test]
fn records_truncated_or_deleted_during_or_after_a_move_do_not_reappear() {
    let disk = with_six_records();
    simulate(&disk, async {
        let (node, log) = start_with(&BOTH).await;
        let (log, progress) = (log.unwrap(), RefCell::new(Vec::new()));
        let meanwhile = async |_, copied: storage::Copied| {
            progress.borrow_mut().push(copied.below.0);
            if progress.borrow().len() == 3 {
                log.truncate(Offset(3)).await.unwrap();
                for mark in [13, 14, 15] {
                    append(&log, &[mark; 3_000]).await;
                }
                log.delete_below(Offset(2)).await.unwrap();
            }
        };
        assert!(node.manager.move_log(&log, 1, &|| true, meanwhile).await.unwrap());
        assert_eq!(*progress.borrow(), [0, 2, 4]);
        log.truncate(Offset(5)).await.unwrap();
        assert!(!node.manager.move_log(&log, 0, &|| false, async |_, _| ()).await.unwrap());
        assert!(move_leftovers().is_empty());
    });
    disk.power_cut(1);
    simulate(&disk, async {
        let (node, log) = start_with(&BOTH).await;
        let log = log.unwrap();
        assert_eq!((node.manager.dir_index_of(&log), marks_of(&log).await), (1, vec![2, 13, 14]));
    });
}
