//! Simulates a node's storage across several lives (process runs), with several log directories and
//! shards, topic changes, and crashes at any step.
//!
//! It runs the production code: `data_dirs::find_within`, `LogManager`, `begin_journals` and
//! `CatalogStore`. In some lives a directory is missing, the number of shards changes, the disk
//! fills up, or one operation fails on one path. The oracle has what was acknowledged: records, log
//! start offsets and topics. Nothing acknowledged may be lost or replaced by an empty log. A
//! partition that cannot be served must be offline, and come back later.

use model::{
    BrokerId, LeaderEpoch, LogSettings, Offset, PartitionIndex, RecordBatch, TopicId, TopicName,
    TopicPartition,
};
use runtime::notify::Notify;
use runtime::random::Random;
use runtime::simulated::{Disk, Simulation};
use runtime::{Io, Runtime, random, timer};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::directory::data_dir::DataDir;
use storage::directory::data_dirs::find_within;
use storage::directory::erasure::ERASURE_DELAY;
use storage::directory::log_manager::{
    LogManagerConfig, SharedDir, begin_journals, remove_stale_journals,
};
use storage::directory::topic_changes::{CatalogStore, NotChanged, TopicChange, TopicStep};
use storage::tools::repair::{Mode, Repair};
use storage::{Health, Log, LogManager, Reserve, StorageError, TailCache};

mod faults;
mod oracle;

pub use oracle::Outcome;
use oracle::{Batch, Expected, Fate, KnownTopic, Oracle, batch, read_all};

const LIVES: u64 = 7;
/// The number of tasks that append.
const WRITERS: u64 = 3;
const DIRS: [&str; 2] = ["/a", "/b"];

struct Machine {
    disk: Disk,
    oracle: RefCell<Oracle>,
    outcome: RefCell<Outcome>,
    incarnation: Cell<u32>,
    journal_bytes: u64,
    /// Whether the size of the journals, and the memory limit for reading them, change from one
    /// broker start to the next.
    is_resized: bool,
    segment_bytes: u32,
    names: Cell<u64>,
    /// Set once the simulated broker has completed a start with all log directories present.
    all_known: Cell<bool>,
}

/// The conditions of one run of the simulated broker process, from its start until it stops or
/// crashes.
#[derive(Clone)]
struct Life {
    machine: Rc<Machine>,
    seed: u64,
    /// The log directories that this run of the process uses. Those that turn out to be unusable
    /// are removed.
    dirs: Rc<RefCell<Vec<PathBuf>>>,
    shards: usize,
    /// Whether disk faults or a full disk are injected, in which case any partition may be offline
    /// and any operation may fail.
    has_faults: bool,
    /// Whether a file is corrupt during this run of the simulated process.
    is_corrupt: bool,
    /// The file that was corrupted, even if it has been restored since.
    corrupted_file: Option<PathBuf>,
    steps: u64,
    begun: Rc<Cell<bool>>,
}

struct Node {
    /// The directories, which stay locked while the node lives.
    _dirs: Vec<DataDir>,
    managers: Vec<LogManager>,
    store: CatalogStore,
    logs: RefCell<BTreeMap<TopicPartition, Rc<Log>>>,
    epoch: LeaderEpoch,
    settings: LogSettings,
}

fn shared_dir(dir: &DataDir, reserve: &Arc<Reserve>) -> SharedDir {
    let (path, reserve) = (dir.path().to_owned(), Arc::clone(reserve));
    let id = dir.superblock().directory_id;
    SharedDir { path, id, health: Arc::new(Health::default()), reserve, policy: Arc::default() }
}

/// Frees the space of deleted partitions, and refills the reserved disk space of each online log
/// directory.
async fn take_reserves(manager: &LogManager) {
    manager.sweep();
    for home in manager.homes() {
        if !home.health().is_offline() {
            let _ = home.reserve().take().await;
        }
    }
}

fn owner(id: TopicPartition, shards: usize) -> usize {
    (id.topic_id.0[3] as usize + id.partition.0 as usize) % shards
}

/// Runs the node storage simulation with one random seed, and returns its event counts.
///
/// # Panics
/// If a guarantee is violated.
#[must_use]
pub fn run(seed: u64) -> Outcome {
    let mut random = Random::new(seed ^ 0x6e6f_6465);
    let machine = Rc::new(Machine {
        disk: Disk::default(),
        oracle: RefCell::default(),
        outcome: RefCell::default(),
        incarnation: Cell::new(0),
        // Each journal file gets a third of this.
        journal_bytes: if random.one_in(6) {
            0
        } else {
            [3, 6][random.below(2) as usize] * 64 * 1024
        },
        is_resized: seed >= 100 && seed.is_multiple_of(2),
        segment_bytes: 60_000 + random.below(300_000) as u32,
        names: Cell::new(0),
        all_known: Cell::new(false),
    });
    for life in 0..LIVES {
        machine.live_once(&mut random, life);
    }
    machine.outcome.borrow_mut().faults = machine.disk.clear_faults();
    machine.outcome.borrow().clone()
}

impl Machine {
    /// The size of the journals, and the memory limit for reading them, for the broker start that
    /// has this random seed.
    fn journal_sizes(&self, seed: u64) -> (u64, usize) {
        if !self.is_resized {
            return (self.journal_bytes, usize::MAX);
        }
        (self.journal_bytes * (1 + seed % 2), if seed % 4 < 2 { 0 } else { usize::MAX })
    }

    fn life(self: &Rc<Self>, random: &mut Random, dirs: Vec<PathBuf>, steps: u64) -> Life {
        Life {
            machine: Rc::clone(self),
            seed: random.next_u64(),
            dirs: Rc::new(RefCell::new(dirs)),
            shards: 1 + random.below(3) as usize,
            has_faults: false,
            is_corrupt: false,
            corrupted_file: None,
            steps,
            begun: Rc::default(),
        }
    }

    fn live_once(self: &Rc<Self>, random: &mut Random, number: u64) {
        let is_last = number + 1 == LIVES;
        let mut dirs: Vec<PathBuf> = DIRS.iter().map(PathBuf::from).collect();
        // Omit a directory only after a start has seen them all. One that was never present does
        // not count as missing.
        if self.all_known.get() && !is_last && random.one_in(5) {
            dirs.remove(random.below(DIRS.len() as u64) as usize);
            self.outcome.borrow_mut().missing += 1;
        }
        let steps = 1 + random.below(8);
        let mut life = self.life(random, dirs, steps);
        let mut simulation = Simulation::new(self.disk.clone(), random.next_u64());
        if random.one_in(4) {
            let days = random.below(4000) as i64 - 2000;
            simulation = simulation.with_wrong_clock(days * 86_400_000);
        }
        if !is_last && !random.one_in(3) {
            let steps = [40, 150, 600, 2000][random.below(4) as usize];
            simulation = simulation.stopping_at(3 + random.below(steps));
        }
        let mut is_unsure = false;
        if !is_last && random.one_in(3) {
            life.has_faults = true;
            is_unsure = self.inject_faults(random);
        }
        // The test harness shows this output if the seed fails.
        println!(
            "life {number}: {:?}, {} shards, troubled {}, unsure {is_unsure}",
            life.dirs(),
            life.shards,
            life.has_faults
        );
        let troubled = life.has_faults;
        let begun = Rc::clone(&life.begun);
        let runtime =
            Runtime::new(Io::Simulated(simulation)).expect("the simulated runtime always starts");
        let result = runtime.block_on(life.run());
        drop(runtime);
        if result.is_err() && !begun.get() {
            self.outcome.borrow_mut().stopped_starts += 1;
        }
        self.disk.set_capacity(None);
        self.outcome.borrow_mut().faults += self.disk.clear_faults();
        // After a failed write or fsync, the kernel may have dropped dirty pages, so only a power
        // loss is a fair model.
        if random.one_in(2) && !is_unsure {
            println!("    killed, ended {}", result.is_ok());
            self.disk.kill_torn(random.next_u64());
        } else {
            println!("    power cut, ended {}", result.is_ok());
            self.disk.power_cut(random.next_u64());
            for expected in self.oracle.borrow_mut().partitions.values_mut() {
                expected.written = expected.durable;
            }
        }
        if result.is_ok() && !troubled && !is_last && random.one_in(2) {
            self.corrupt_and_restore(random);
        }
    }
}

impl Life {
    fn random(&self, salt: u64) -> Random {
        Random::new(self.seed ^ salt.wrapping_mul(0x9e37_79b9))
    }

    fn dirs(&self) -> Vec<PathBuf> {
        self.dirs.borrow().clone()
    }

    /// Starts the storage as a broker does.
    async fn start(&self) -> Result<Rc<Node>, StorageError> {
        let machine = &self.machine;
        let (journal_bytes, read_bytes_max) = machine.journal_sizes(self.seed);
        let mut found = find_within(&self.dirs(), BrokerId(1), read_bytes_max).await?;
        let (is_complete, mut store) = (found.is_complete(), found.catalog_store());
        store.append_from_bytes *= self.seed % 2;
        found.warnings.iter().for_each(|text| println!("    {text}"));
        let catalog = std::mem::take(&mut found.catalog);
        let (dirs, recovery) = found.split();
        let shared: Vec<SharedDir> =
            dirs.iter().map(|(dir, reserve)| shared_dir(dir, reserve)).collect();
        let mut dirs: Vec<DataDir> = dirs.into_iter().map(|(dir, _)| dir).collect();
        assert!(
            self.has_faults || dirs.len() == self.dirs().len(),
            "every directory is usable without faults"
        );
        *self.dirs.borrow_mut() = dirs.iter().map(|dir| dir.path().to_owned()).collect();
        let epoch = dirs[0].leader_epoch();
        let (start, has_all_dirs) =
            (dirs[0].superblock().incarnation, self.dirs().len() == DIRS.len());
        assert!(!has_all_dirs || machine.incarnation.get() < start, "epochs never repeat");
        machine.incarnation.set(machine.incarnation.get().max(start));
        let settings =
            LogSettings { segment_bytes: machine.segment_bytes, ..LogSettings::default() };
        let mut managers = Vec::new();
        let logs = RefCell::new(BTreeMap::new());
        for shard in 0..self.shards {
            let config = LogManagerConfig {
                shard,
                journal_bytes,
                direct_io: true,
                open_files: 64,
                start: epoch.0 as u32,
            };
            let cache = TailCache::new(2 << 20);
            managers.push(LogManager::new(&shared, &recovery.replays, &cache, &config));
        }
        for (shard, manager) in managers.iter().enumerate() {
            let ids = catalog.topics.iter().flat_map(model::Topic::ids);
            let own = ids.filter(|id| owner(*id, self.shards) == shard).map(|id| (id, settings));
            let opened = manager.open(own.collect(), &recovery).await;
            logs.borrow_mut().extend(opened.into_iter().map(|opened| (opened.id, opened.log)));
        }
        let all = || logs.borrow().values().cloned().collect::<Vec<Rc<Log>>>();
        let on_shard = async |shard: usize, step| {
            let own = all().into_iter().filter(|log| owner(log.id(), self.shards) == shard);
            managers[shard].step(&step, &own.collect::<Vec<_>>()).await
        };
        let on_failure =
            |number: usize, error: &StorageError| shared[number].health.set_offline(error);
        // Sometimes repeat `begin_journals`, as a broker does while a directory waits for space.
        for _ in 0..=self.seed % 3 {
            let states = begin_journals(&mut dirs, self.shards, on_shard, on_failure).await;
            for (number, state) in states.iter().enumerate() {
                let shards = if machine.journal_bytes == 0 { 0 } else { self.shards };
                if state.done && !state.keeps_old && !shared[number].health.is_offline() {
                    let replay = &recovery.replays[number];
                    let _ = remove_stale_journals(&shared[number].path, replay, shards).await;
                }
            }
        }
        take_reserves(&managers[0]).await;
        let node = Rc::new(Node { _dirs: dirs, managers, store, logs, epoch, settings });
        self.check_topics(&catalog.topics);
        self.begun.set(true);
        machine.all_known.set(machine.all_known.get() || is_complete && has_all_dirs);
        machine.outcome.borrow_mut().starts += 1;
        Ok(node)
    }

    /// Checks the recovered topics against the acknowledged changes.
    fn check_topics(&self, topics: &[model::Topic]) {
        let mut oracle = self.machine.oracle.borrow_mut();
        let Oracle { topics: known, partitions } = &mut *oracle;
        let found: BTreeMap<TopicId, &model::Topic> = topics.iter().map(|t| (t.id, t)).collect();
        let is_whole = self.dirs().len() == DIRS.len() && !self.has_faults;
        for (id, topic) in known.iter_mut() {
            let knows = self.dirs().iter().any(|dir| topic.known_in.contains(dir));
            match (topic.fate, found.get(id)) {
                (Fate::Alive, None) if knows && !self.has_faults => {
                    panic!("topic {id} was acknowledged, and is missing")
                }
                (Fate::Alive, Some(found)) if knows => {
                    assert!(
                        found.partitions >= topic.partitions || !is_whole,
                        "topic {id}: {} partitions, {} acknowledged",
                        found.partitions,
                        topic.partitions
                    );
                    assert!(
                        found.partitions <= topic.partitions_max,
                        "no partition exists that was not requested"
                    );
                    if is_whole {
                        topic.partitions = found.partitions;
                        topic.partitions_max = found.partitions;
                    }
                }
                (Fate::Deleted, Some(_)) if is_whole => {
                    panic!("topic {id} was deleted, and is back")
                }
                (Fate::Unknown, found) if is_whole => match found {
                    Some(found) => {
                        topic.fate = Fate::Alive;
                        topic.partitions = found.partitions;
                        topic.partitions_max = found.partitions;
                        topic.known_in = self.dirs().iter().cloned().collect();
                    }
                    None => topic.fate = Fate::Deleted,
                },
                _ => {}
            }
        }
        for id in found.keys() {
            assert!(known.contains_key(id), "topic {id} was never requested");
        }
        let is_deleted =
            |id: &TopicPartition| known.get(&id.topic_id).is_some_and(|t| t.fate == Fate::Deleted);
        partitions.retain(|id, _| !is_deleted(id));
    }

    /// Checks that every partition is either online with all acknowledged records, or offline for a
    /// valid reason.
    async fn check_logs(&self, node: &Node, is_start: bool) {
        if self
            .corrupted_file
            .as_ref()
            .is_some_and(|path| path.to_string_lossy().contains("journal"))
        {
            for refusal in node.managers.iter().flat_map(LogManager::refusals) {
                self.with(refusal.id, |expected| expected.lost = true);
            }
        }
        let alive: Vec<(TopicPartition, Option<PathBuf>)> = {
            let oracle = self.machine.oracle.borrow();
            let mut alive = Vec::new();
            for (id, topic) in &oracle.topics {
                let knows = self.dirs().iter().any(|dir| topic.known_in.contains(dir));
                // Even a topic whose creation has an unknown outcome must keep its acknowledged
                // records.
                let is_served = |id: TopicPartition| node.logs.borrow().contains_key(&id);
                let is_due = topic.fate == Fate::Alive && knows;
                if topic.fate != Fate::Deleted {
                    for index in 0..topic.partitions_max {
                        let partition = PartitionIndex(index);
                        let id = TopicPartition { topic_id: *id, partition };
                        let home = oracle.partitions.get(&id).and_then(Expected::sure_home);
                        if is_due && index < topic.partitions || is_served(id) {
                            alive.push((id, home));
                        }
                    }
                }
            }
            alive
        };
        for (id, home) in alive {
            let log = node.logs.borrow().get(&id).cloned();
            let Some(log) = log else {
                let refusal = node.managers.iter().find_map(|manager| manager.refusal(id));
                let is_missing = home.as_ref().is_none_or(|home| !self.dirs().contains(home));
                let mut oracle = self.machine.oracle.borrow_mut();
                let expected = oracle.partitions.entry(id).or_default();
                if let Some(path) = &self.corrupted_file {
                    let of_journal = path.to_string_lossy().contains("journal");
                    assert!(
                        self.is_corrupt || of_journal || expected.lost,
                        "{id} stays refused: {refusal:?}"
                    );
                    expected.lost |= of_journal;
                }
                let is_lost = expected.lost || expected.is_corrupt;
                drop(oracle);
                if is_start {
                    self.machine.outcome.borrow_mut().refused += 1;
                }
                assert!(
                    self.has_faults || is_lost || is_missing && self.dirs().len() < DIRS.len(),
                    "partition {id}, last seen in {home:?}, is refused without a reason: {refusal:?}"
                );
                if self.is_corrupt {
                    self.machine.outcome.borrow_mut().reported += 1;
                }
                continue;
            };
            let path = log.home().path().to_owned();
            if let Some(home) = home {
                assert_eq!(home, path, "partition {id} was recreated in another directory");
            }
            if !log.is_offline() {
                self.check_log(id, &log, is_start).await;
            }
        }
    }

    async fn check_log(&self, id: TopicPartition, log: &Log, is_start: bool) {
        let (promised, epoch) = {
            let mut oracle = self.machine.oracle.borrow_mut();
            let expected = oracle.partitions.entry(id).or_default();
            expected.home = Some(log.home().path().to_owned());
            // Once the broker has served the partition, its log directory is no longer uncertain.
            expected.moves = false;
            (expected.durable.max(expected.written), log.latest_epoch())
        };
        assert!(epoch.is_none_or(|epoch| epoch.0 < i32::MAX));
        let (start, end) = (log.log_start(), log.flushed().written);
        // Corruption may lose records that were only written, because nothing recorded them as
        // durable.
        let least = if self.is_corrupt {
            self.machine.oracle.borrow().partitions[&id].durable
        } else {
            promised
        };
        assert!(least <= end.0, "{id}: acknowledged up to {least}, found {}..{}", start.0, end.0);
        if is_start && !self.is_corrupt {
            // Unacknowledged batches may be lost. (After corruption, they may return once the file
            // is restored.)
            self.with(id, |expected| expected.batches.retain(|b| b.base < end.0));
        }
        let found = match read_all(log, start, end).await {
            Ok(found) => found,
            Err(error) => {
                let stays_corrupt = self.machine.oracle.borrow().partitions[&id].is_corrupt;
                assert!(self.has_faults || self.is_corrupt || stays_corrupt, "{id}: {error}");
                self.machine.outcome.borrow_mut().reported += u64::from(self.is_corrupt);
                return;
            }
        };
        let mut oracle = self.machine.oracle.borrow_mut();
        let expected = oracle.partitions.get_mut(&id).expect("the entry was inserted above");
        assert!(
            expected.deleted <= start.0 || self.is_corrupt,
            "{id}: deleted records stay deleted: {} and {}",
            expected.deleted,
            start.0
        );
        assert!(
            start.0 <= expected.deleting.max(expected.deleted),
            "{id}: only requested deletions happen"
        );
        if is_start {
            expected.take_back_dropped(&found, promised);
        }
        let appended = expected.batches.iter().filter(|b| b.base + b.records > start.0);
        let mut appended = appended.take_while(|b| b.base < end.0);
        for batch in &found {
            let wanted = appended.next().expect("nothing appears that was not appended");
            let same = (batch.base, batch.records) == (wanted.base, wanted.records);
            assert!(
                same && batch.bytes == wanted.bytes,
                "{id}: the batch differs from the one appended at {}",
                wanted.base
            );
        }
        assert!(
            appended.next().is_none() || self.is_corrupt,
            "{id}: everything up to the end is there"
        );
        drop(appended);
        self.machine.outcome.borrow_mut().verified += found.len() as u64;
        if is_start && !self.has_faults && !self.is_corrupt {
            // Recovery makes everything that it found durable.
            (expected.written, expected.durable) = (end.0, end.0);
        }
    }

    async fn run(self) {
        let node = match self.start().await {
            Ok(node) => node,
            Err(_) if self.has_faults => return,
            Err(error) => {
                // After a power cut, the code runs on until it waits, and its errors mean nothing.
                timer::sleep(Duration::from_millis(1)).await;
                panic!("a start failed without faults: {error}");
            }
        };
        self.check_logs(&node, true).await;
        let life = Rc::new(self);
        let (running, done) = (Rc::new(Cell::new(0)), Rc::new(Notify::default()));
        let changer = {
            let (life, node) = (Rc::clone(&life), Rc::clone(&node));
            let (running, done) = (Rc::clone(&running), Rc::clone(&done));
            running.set(running.get() + 1);
            async move {
                life.change_topics(&node).await;
                running.set(running.get() - 1);
                done.notify();
            }
        };
        runtime::spawn(changer);
        for number in 0..=WRITERS {
            let (life, node) = (Rc::clone(&life), Rc::clone(&node));
            let (running, done) = (Rc::clone(&running), Rc::clone(&done));
            running.set(running.get() + 1);
            runtime::spawn(async move {
                match number {
                    WRITERS => life.move_logs(&node).await,
                    _ => life.use_logs(&node, number).await,
                }
                running.set(running.get() - 1);
                done.notify();
            });
        }
        done.until(|| (running.get() == 0).then_some(())).await;
        life.end(&node).await;
    }

    /// Starts the simulated broker's storage, changes topics and checks the logs, without any
    /// appends.
    async fn start_and_check(self) {
        let node = match self.start().await {
            Ok(node) => node,
            Err(error) => panic!("one corrupt file keeps the node from starting: {error}"),
        };
        self.check_logs(&node, true).await;
        self.change_topics(&node).await;
        self.check_logs(&node, false).await;
        let check = Repair {
            aborts_undecided: false,
            mode: Mode::Check,
            only: &[],
            print: &|_| (),
            is_hidden: &|_, _| false,
            read_snapshot: |_| None,
            read_state_record: |_, _| None,
        };
        if let Err(error) = check.run(&self.dirs()).await {
            assert!(matches!(error, StorageError::Io { .. }), "{error}");
        }
    }

    async fn end(&self, node: &Rc<Node>) {
        let mut random = self.random(7);
        if self.has_faults {
            // Once space and file descriptors are available again, the offline partitions must open
            // without a restart.
            self.machine.disk.set_capacity(None);
            self.machine.outcome.borrow_mut().faults += self.machine.disk.clear_faults();
            for manager in &node.managers {
                for opened in manager.open_refused().await {
                    self.machine.outcome.borrow_mut().reopened += 1;
                    self.check_log(opened.id, &opened.log, false).await;
                    node.logs.borrow_mut().insert(opened.id, opened.log);
                }
            }
        }
        if self.seed.is_multiple_of(2) {
            // The journals erase the records of deleted topics, which the end may interrupt.
            for pause in [ERASURE_DELAY].into_iter().chain([Duration::from_millis(3); 8]) {
                node.managers.iter().for_each(LogManager::erase_removed);
                timer::sleep(pause).await;
            }
        }
        if !random.one_in(3) {
            timer::sleep(Duration::from_millis(100)).await;
            return;
        }
        let logs: Vec<_> =
            node.logs.borrow().iter().map(|(id, log)| (*id, Rc::clone(log))).collect();
        for (id, log) in &logs {
            if log.close().await.is_err() {
                return;
            }
            let mut oracle = self.machine.oracle.borrow_mut();
            if let Some(expected) = oracle.partitions.get_mut(id) {
                expected.written = log.log_end().0;
            }
        }
        for home in node.managers.iter().flat_map(LogManager::homes) {
            if let Some(journal) = home.journal()
                && journal.close().await.is_err()
            {
                return;
            }
        }
        // Only now does the journal record how far the segments are synced.
        for (id, log) in logs {
            let mut oracle = self.machine.oracle.borrow_mut();
            if let Some(expected) = oracle.partitions.get_mut(&id) {
                expected.durable = log.log_end().0;
            }
        }
        node.logs.borrow_mut().clear();
    }

    async fn change_topics(&self, node: &Rc<Node>) {
        let mut random = self.random(11);
        for _ in 0..self.steps {
            timer::sleep(Duration::from_micros(random.below(30_000))).await;
            if node.managers[0].homes().iter().all(|home| home.health().is_offline()) {
                // A broker exits when all its directories are offline.
                return;
            }
            let known: Vec<(TopicId, i32)> = {
                let oracle = self.machine.oracle.borrow();
                let usable = |t: &KnownTopic| {
                    t.fate == Fate::Alive && self.dirs().iter().any(|dir| t.known_in.contains(dir))
                };
                let usable = oracle.topics.iter().filter(|(_, t)| usable(t));
                usable.map(|(id, t)| (*id, t.partitions)).collect()
            };
            let chosen = known.get(random.below(known.len().max(1) as u64) as usize).copied();
            match chosen {
                Some((id, _)) if known.len() > 2 && random.one_in(3) => self.delete(node, id).await,
                Some((id, count)) if count < 6 && random.one_in(4) => {
                    self.grow(node, id, count + 1).await
                }
                _ => self.create(node, 1 + random.below(3) as i32).await,
            }
        }
    }

    async fn change(
        &self,
        node: &Rc<Node>,
        change: impl FnOnce(&mut storage::directory::catalog::Catalog),
    ) -> Result<(), NotChanged<()>> {
        let on_shard = async |shard: usize, step: TopicStep, change: &Arc<TopicChange>| {
            let manager = &node.managers[shard];
            let own = |id: &&TopicPartition| owner(**id, self.shards) == shard;
            let new: Vec<TopicPartition> =
                change.partitions.new.iter().filter(own).copied().collect();
            match step {
                TopicStep::Prepare => manager.prepare(&new, |_| false).await,
                TopicStep::RollBack => {
                    manager.roll_back(&new);
                    Ok(())
                }
                TopicStep::Adopt => self.adopt(node, shard, &new, change).await,
            }
        };
        let homes = node.managers[0].homes();
        let change = |catalog: &mut storage::directory::catalog::Catalog| {
            change(catalog);
            Ok(())
        };
        node.store.change(change, homes, self.shards, on_shard).await.map(drop)
    }

    /// Applies a topic change to the logs as a broker's shard does, without the layers above them.
    async fn adopt(
        &self,
        node: &Rc<Node>,
        shard: usize,
        new: &[TopicPartition],
        change: &TopicChange,
    ) -> Result<(), StorageError> {
        let manager = &node.managers[shard];
        let mut result = Ok(());
        for id in new {
            match manager.create(*id, node.settings) {
                Ok(log) => drop(node.logs.borrow_mut().insert(*id, log)),
                Err(error) => result = Err(error),
            }
        }
        let ids: BTreeSet<TopicId> = change.catalog.topics.iter().map(|topic| topic.id).collect();
        let is_gone = |id: TopicPartition| !ids.contains(&id.topic_id);
        let gone: Vec<Rc<Log>> = {
            let logs = node.logs.borrow();
            let own = logs.iter().filter(|(id, _)| owner(**id, self.shards) == shard);
            own.filter(|(id, _)| is_gone(**id)).map(|(_, log)| Rc::clone(log)).collect()
        };
        for log in gone {
            node.logs.borrow_mut().remove(&log.id());
            result = manager.remove(&log).await.and(result);
        }
        result = manager.remove_refused(is_gone).await.and(result);
        manager.sync_removed().await.and(result)
    }

    /// Updates the oracle with the reported result of a topic change.
    fn on_changed(
        &self,
        node: &Node,
        id: TopicId,
        result: &Result<(), NotChanged<()>>,
        then: impl FnOnce(&mut KnownTopic),
    ) {
        let online = node.managers[0].homes().iter().filter(|home| !home.health().is_offline());
        let online: BTreeSet<PathBuf> = online.map(|home| home.path().to_owned()).collect();
        let mut oracle = self.machine.oracle.borrow_mut();
        let topic = oracle.topics.get_mut(&id).expect("the topic was requested");
        match result {
            Ok(()) => {
                self.machine.outcome.borrow_mut().changes += 1;
                // A directory that has failed keeps an older catalog.
                topic.known_in = topic.known_in.intersection(&online).cloned().collect();
                then(topic);
            }
            Err(_) => {
                self.machine.outcome.borrow_mut().unchanged += 1;
                assert!(self.has_faults, "a change failed without faults: {result:?}");
            }
        }
    }

    async fn create(&self, node: &Rc<Node>, partitions: i32) {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&random::seed().to_be_bytes());
        bytes[8..].copy_from_slice(&random::seed().to_be_bytes());
        let id = TopicId::from_random(bytes);
        self.machine.names.set(self.machine.names.get() + 1);
        let name = format!("topic-{}", self.machine.names.get());
        let name = TopicName::new(&name).expect("a valid name");
        let known_in = self.dirs().iter().cloned().collect();
        let topic =
            KnownTopic { fate: Fate::Unknown, partitions, partitions_max: partitions, known_in };
        self.machine.oracle.borrow_mut().topics.insert(id, topic);
        let settings = BTreeMap::new();
        let result = self
            .change(node, |catalog| {
                catalog.topics.push(model::Topic { id, name, partitions, settings });
            })
            .await;
        self.on_changed(node, id, &result, |topic| topic.fate = Fate::Alive);
        if let Err(NotChanged::Disk(error)) = &result
            && !node.managers[0].homes().iter().any(|home| home.health().is_offline())
        {
            // A rejected creation has no effect, unless a directory failed during it.
            let _ = error;
            self.machine
                .oracle
                .borrow_mut()
                .topics
                .get_mut(&id)
                .expect("the topic was inserted above")
                .fate = Fate::Deleted;
        }
    }

    async fn grow(&self, node: &Rc<Node>, id: TopicId, count: i32) {
        self.machine.oracle.borrow_mut().topics.get_mut(&id).expect("known").partitions_max = count;
        let result = self
            .change(node, |catalog| {
                for topic in catalog.topics.iter_mut().filter(|topic| topic.id == id) {
                    topic.partitions = count;
                }
            })
            .await;
        self.on_changed(node, id, &result, |topic| topic.partitions = count);
    }

    async fn delete(&self, node: &Rc<Node>, id: TopicId) {
        let before = {
            let mut oracle = self.machine.oracle.borrow_mut();
            let topic = oracle.topics.get_mut(&id).expect("known");
            let before = topic.clone();
            topic.fate = Fate::Unknown;
            before
        };
        let result =
            self.change(node, |catalog| catalog.topics.retain(|topic| topic.id != id)).await;
        self.on_changed(node, id, &result, |topic| topic.fate = Fate::Deleted);
        if let Err(NotChanged::Disk(_)) = &result
            && !node.managers[0].homes().iter().any(|home| home.health().is_offline())
        {
            *self.machine.oracle.borrow_mut().topics.get_mut(&id).expect("known") = before;
        }
    }

    async fn use_logs(&self, node: &Rc<Node>, number: u64) {
        let mut random = self.random(100 + number);
        let large = random.one_in(3);
        for _ in 0..4 + random.below(30) {
            if random.one_in(5) {
                timer::sleep(Duration::from_micros(random.below(20_000))).await;
            }
            // Each task has its own partitions, so that the oracle knows the order of the appends.
            let chosen = {
                let logs = node.logs.borrow();
                let own: Vec<_> = logs
                    .iter()
                    .filter(|(id, _)| {
                        (id.partition.0 as u64 + u64::from(id.topic_id.0[7])) % WRITERS == number
                    })
                    .collect();
                let at = random.below(own.len().max(1) as u64) as usize;
                own.get(at).map(|(id, log)| (**id, Rc::clone(log)))
            };
            let Some((id, log)) = chosen else { continue };
            if log.is_offline() {
                continue;
            }
            self.machine.oracle.borrow_mut().partitions.entry(id).or_default().home =
                Some(log.home().path().to_owned());
            let mut appended = Vec::new();
            for _ in 0..=random.below(3) {
                let bytes = batch(&mut random, large);
                let view = RecordBatch::validate_produced(&bytes, 1 << 21).expect("well-formed");
                let base = log.log_end();
                let latest = log.latest_epoch().map_or(0, |epoch| epoch.0);
                let epoch = LeaderEpoch(node.epoch.0.max(latest));
                if log.append(view, base, epoch).is_err() {
                    break;
                }
                let records = i64::from(view.record_count());
                appended.push(Batch { base: base.0, records, bytes: bytes[16..].to_vec() });
            }
            self.with(id, |expected| expected.batches.extend(appended));
            let durable = !random.one_in(3);
            match log.flush(durable).await {
                Ok(flushed) => self.with(id, |expected| {
                    assert!(
                        expected.written <= flushed.written.0 || log.is_offline(),
                        "the written offset never decreases"
                    );
                    (expected.written, expected.durable) = (flushed.written.0, flushed.durable.0);
                }),
                Err(error) if error.is_transient() => self.with(id, |expected| {
                    let end = log.log_end().0;
                    assert!(expected.written <= end, "acknowledged records are not discarded");
                    let at = expected.batches.partition_point(|b| b.base < end);
                    let dropped = expected.batches.split_off(at);
                    expected.dropped.extend(dropped);
                }),
                Err(_) => continue,
            }
            if random.one_in(6) {
                self.delete_records(id, &log, &mut random).await;
            }
        }
    }

    /// Moves logs to the other directory while they are in use, and cancels some of the moves.
    async fn move_logs(&self, node: &Rc<Node>) {
        let mut random = self.random(13);
        for _ in 0..random.below(4) * u64::from(self.dirs().len() > 1) {
            timer::sleep(Duration::from_micros(random.below(20_000))).await;
            let at = random.below(node.logs.borrow().len().max(1) as u64) as usize;
            let Some(log) = node.logs.borrow().values().nth(at).cloned() else { continue };
            let (id, manager) = (log.id(), &node.managers[owner(log.id(), self.shards)]);
            let timeout = Cell::new(random.below(30) as i64);
            let is_wanted = || timeout.replace(timeout.get() - 1) > 0;
            let rest = Duration::from_micros(random.below(3_000));
            let pace = async |_, _| timer::sleep(rest).await;
            self.with(id, |expected| expected.moves = true);
            let moved =
                manager.move_log(&log, 1 - manager.dir_index_of(&log), &is_wanted, pace).await;
            println!("    move of {id}: {moved:?}");
            self.with(id, |expected| {
                let may_fail = self.has_faults || expected.is_corrupt || log.is_offline();
                let is_fine = moved.as_ref().err().is_none_or(StorageError::is_full);
                assert!(is_fine || may_fail, "a move failed without faults: {moved:?}");
                expected.home = Some(log.home().path().to_owned());
                expected.moves = log.is_offline();
            });
            self.machine.outcome.borrow_mut().moved += u64::from(moved.unwrap_or(false));
        }
    }

    fn with(&self, id: TopicPartition, change: impl FnOnce(&mut Expected)) {
        change(self.machine.oracle.borrow_mut().partitions.entry(id).or_default());
    }

    async fn delete_records(&self, id: TopicPartition, log: &Rc<Log>, random: &mut Random) {
        let (start, end) = (log.log_start().0, log.flushed().durable.0);
        if end <= start {
            return;
        }
        let at = if random.one_in(3) {
            end
        } else {
            start + 1 + random.below((end - start) as u64) as i64
        };
        self.with(id, |expected| expected.deleting = expected.deleting.max(at));
        if log.delete_below(Offset(at)).await.is_ok() {
            self.with(id, |expected| expected.deleted = expected.deleted.max(at));
        }
    }
}
