//! Simulates the storage crate across several lives (process runs) of one machine: appends,
//! flushes, deletions, restarts, power losses at any step, disks that fail, fill up or return wrong
//! bytes, and corruption.
//!
//! The oracle has what was appended and what was acknowledged. After every start, each acknowledged
//! record must exist exactly once at its offset, and no record may exist that was not appended. A
//! log that lacks records must report that instead of opening.

use model::record_batch::BatchBuilder;
use model::write_rule::Threshold;
use model::{
    BrokerId, Compression, DirectoryId, LeaderEpoch, LogSettings, Offset, PartitionIndex,
    RecordBatch, TopicId, TopicPartition,
};
use runtime::notify::Notify;
use runtime::random::Random;
use runtime::simulated::{Disk, Simulation};
use runtime::{Io, Runtime, timer};
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::directory::data_dir::DataDir;
use storage::write_policy::SharedPolicy;
use storage::{
    Delivery, FetchBounds, Journal, LeftTails, Log, LogDir, Read, Replay, StorageError, TailCache,
    replay,
};

const DATA: &str = "/data";
const JOURNALS: &str = "/data/journal";
const LIVES: u64 = 6;

/// The event counts of a run, for reports and to show that it exercised each case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The number of power losses.
    pub power_cuts: u64,
    /// The number of process crashes without a power loss.
    pub kills: u64,
    /// The batches that were read back and compared.
    pub verified: u64,
    /// The bits that were flipped on disk.
    pub flips: u64,
    /// The number of times that opening or reading a log reported corruption.
    pub reported: u64,
    /// The reads that returned wrong bytes.
    pub lies: u64,
    /// The number of runs of the simulated process in which the disk failed.
    pub failures: u64,
    /// The records that were deleted.
    pub deleted: u64,
    /// The records that were truncated.
    pub truncated: u64,
    /// The journal frames that were written.
    pub frames: u64,
    /// The number of times that a grown journal shrank because its logs counted as idle.
    pub idle_shrinks: u64,
    /// A hash of every disk operation, which is equal for equal runs.
    pub trace: u64,
}

impl Outcome {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        self.power_cuts += other.power_cuts;
        self.kills += other.kills;
        self.verified += other.verified;
        self.flips += other.flips;
        self.reported += other.reported;
        self.lies += other.lies;
        self.failures += other.failures;
        self.deleted += other.deleted;
        self.truncated += other.truncated;
        self.frames += other.frames;
        self.idle_shrinks += other.idle_shrinks;
        self.trace ^= other.trace;
    }
}

struct Batch {
    base: i64,
    records: i64,
    epoch: LeaderEpoch,
    /// The batch without its first 16 bytes, which the log rewrites.
    bytes: Vec<u8>,
}

/// The batches that were appended to one partition, and the offsets that were acknowledged.
#[derive(Default)]
struct Expected {
    batches: Vec<Batch>,
    written: i64,
    durable: i64,
    /// The highest log start offset that was acknowledged.
    deleted: i64,
    /// The highest log start offset that was requested.
    deleting: i64,
    /// Whether a journal has recorded corruption of this partition, which no restart clears.
    lost: bool,
}

struct Machine {
    disk: Disk,
    expected: Vec<RefCell<Expected>>,
    outcome: RefCell<Outcome>,
    incarnation: Cell<u32>,
    failed: Cell<bool>,
    journal_bytes: u64,
    segment_bytes: u32,
    cache_bytes: usize,
    /// Whether the tail cache is in shared memory.
    has_shared_memory: bool,
    open_files: usize,
    unsynced_bytes: u64,
    /// The write policy, if the simulation keeps changing its threshold.
    policy: Option<Arc<SharedPolicy>>,
    /// Whether the logs sometimes count as idle, so that a grown journal shrinks.
    shrinks_journal: bool,
}

fn partition(number: usize) -> TopicPartition {
    let mut id = [7; 16];
    id[0] = number as u8;
    TopicPartition { topic_id: TopicId(id), partition: PartitionIndex(number as i32) }
}

fn batch(random: &mut Random, large: bool) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    builder.begin(random.below(1_000_000) as i64);
    for _ in 0..1 + random.below(4) {
        let bytes = if large && random.one_in(4) { 150_000 } else { 3_000 };
        let mut value = vec![0; random.below(bytes) as usize];
        // Randomize only the start of the value, because filling all of it would dominate the run
        // time.
        let ends = value.len().min(64);
        random.fill(&mut value[..ends]);
        builder.push(random.below(1_000_000) as i64, None, Some(&value), &[]);
    }
    builder.finish(Compression::None).to_vec()
}

/// Runs the storage simulation with one random seed, and returns its event counts.
///
/// # Panics
/// If a guarantee is violated.
#[must_use]
pub fn run(seed: u64) -> Outcome {
    let mut random = Random::new(seed);
    let partitions = 1 + random.below(6) as usize;
    let machine = Rc::new(Machine {
        disk: Disk::default(),
        expected: (0..partitions).map(|_| RefCell::default()).collect(),
        outcome: RefCell::default(),
        incarnation: Cell::new(0),
        failed: Cell::new(false),
        journal_bytes: [64, 128, 512][random.below(3) as usize] * 1024,
        segment_bytes: 100_000 + random.below(500_000) as u32,
        cache_bytes: if random.one_in(3) { 0 } else { 4 << 20 },
        has_shared_memory: random.one_in(2),
        // Every other seed allows only two open files, usually fewer than there are logs.
        open_files: [2, 2000][seed as usize % 2],
        unsynced_bytes: [5_000, 1 << 30, 100_000, 1 << 30][seed as usize / 2 % 4],
        policy: (seed % 3 == 2).then(Arc::default),
        // Journals grow only with a policy.
        shrinks_journal: seed % 3 == 2 && seed % 9 != 2,
    });
    for life in 0..LIVES {
        machine.live_once(&mut random, seed.wrapping_mul(31) ^ life, life + 1 == LIVES);
    }
    let mut outcome = machine.outcome.borrow().clone();
    outcome.lies = machine.disk.set_lying_reads(0);
    outcome.trace = machine.disk.trace();
    outcome
}

impl Machine {
    fn live_once(self: &Rc<Self>, random: &mut Random, seed: u64, is_last: bool) {
        let mut simulation = Simulation::new(self.disk.clone(), random.next_u64());
        let stops = !is_last && !random.one_in(3);
        if stops {
            let steps = if random.one_in(4) { 30 } else { 400 };
            simulation = simulation.stopping_at(5 + random.below(steps));
        }
        self.disk.set_capacity(random.one_in(6).then_some(4_000_000));
        self.disk.set_lying_reads(0);
        let fails = !is_last && random.one_in(6);
        let lies = random.one_in(6);
        let appends = if is_last { 3 } else { 3 + random.below(25) };
        let runtime =
            Runtime::new(Io::Simulated(simulation)).expect("the simulated runtime always starts");
        let life = Life { machine: Rc::clone(self), seed: random.next_u64(), appends, fails, lies };
        let settled = runtime.block_on(life.run()) == Ok(true);
        drop(runtime);
        let failed = self.failed.replace(false);
        self.disk.set_failing(None);
        self.disk.set_lying_reads(0);
        self.outcome.borrow_mut().failures += u64::from(failed);
        // After a failed write or fsync, the kernel may have dropped dirty pages, so only a power
        // loss is a fair model.
        if random.one_in(3) && !failed {
            self.disk.kill();
            self.outcome.borrow_mut().kills += 1;
        } else {
            self.disk.power_cut(seed);
            self.outcome.borrow_mut().power_cuts += 1;
            for expected in &self.expected {
                let mut expected = expected.borrow_mut();
                expected.written = expected.durable;
            }
        }
        if settled && !is_last && random.one_in(3) {
            self.corrupt_and_restore(random);
        }
    }

    /// Flips a bit in a file, starts the storage, and checks that the corruption is harmless or
    /// reported. Then flips the bit back, starts again, and checks that the start with the corrupt
    /// file made nothing worse.
    fn corrupt_and_restore(self: &Rc<Self>, random: &mut Random) {
        let files = self.disk.files();
        let is_data = |path: &Path| !path.to_string_lossy().ends_with(".tmp");
        let files: Vec<_> =
            files.into_iter().filter(|(path, len)| *len > 0 && is_data(path)).collect();
        if files.is_empty() {
            return;
        }
        // Often choose recently written bytes, because recovery reads those.
        let recent = self.disk.recent_writes();
        let recent = recent.into_iter().filter(|(path, ..)| is_data(path)).collect::<Vec<_>>();
        let (path, position) = if !recent.is_empty() && random.one_in(2) {
            let (path, at, len) = &recent[random.below(recent.len() as u64) as usize];
            (path.clone(), at + random.below((*len).max(1)))
        } else {
            let (path, len) = &files[random.below(files.len() as u64) as usize];
            // Prefer the start of the file, because the rest is often preallocated space.
            let used = if random.one_in(4) { *len } else { (*len).min(20_000) };
            (path.clone(), random.below(used))
        };
        if self.disk.byte_at(&path, position).is_none() {
            return;
        }
        let (path, bit) = (&path, random.below(8) as u8);
        self.disk.set_capacity(None);
        self.disk.flip_bit(path, position, bit);
        self.outcome.borrow_mut().flips += 1;
        let flipped = self.disk.byte_at(path, position);
        for may_be_corrupt in [true, false] {
            if !may_be_corrupt {
                // Restore the bit as from a backup, unless the broker has written there meanwhile.
                if self.disk.byte_at(path, position) != flipped {
                    return;
                }
                self.disk.flip_bit(path, position, bit);
            }
            let simulation = Simulation::new(self.disk.clone(), random.next_u64());
            let runtime = Runtime::new(Io::Simulated(simulation))
                .expect("the simulated runtime always starts");
            let life = Life {
                machine: Rc::clone(self),
                seed: random.next_u64(),
                appends: 0,
                fails: false,
                lies: false,
            };
            runtime.block_on(life.start_and_check(may_be_corrupt)).expect("not stopped");
            drop(runtime);
            self.disk.kill();
        }
    }
}

struct Life {
    machine: Rc<Machine>,
    seed: u64,
    appends: u64,
    fails: bool,
    lies: bool,
}

struct Opened {
    home: Rc<LogDir>,
    dir: DataDir,
    logs: Vec<Option<Rc<Log>>>,
}

impl Life {
    /// Chooses the threshold for the next flush, and returns whether that flush is durable.
    fn choose_flush(&self, random: &mut Random) -> bool {
        if let Some(policy) = &self.machine.policy {
            let bytes = 1 << random.below(22);
            let thresholds = [Threshold::exactly(bytes - 1), Threshold::around(bytes.into())];
            policy.pin(thresholds[random.below(2) as usize]);
        }
        !random.one_in(3)
    }

    /// Starts as a broker does: replays the journals, opens every log, and then starts a new
    /// journal file.
    async fn open(&self, may_be_corrupt: bool) -> Result<Opened, StorageError> {
        let machine = &self.machine;
        let path = Path::new(DATA);
        let dir = DataDir::open(path, BrokerId(1)).await?;
        assert!(machine.incarnation.get() < dir.superblock().incarnation, "epochs never repeat");
        machine.incarnation.set(dir.superblock().incarnation);
        let Replay { partitions, shards, .. } = replay(path).await?;
        let memory = Path::new("/memory");
        let left =
            LeftTails::find(&[(path.to_owned(), DirectoryId::default())], Some(memory)).await;
        let cache = match machine.has_shared_memory {
            true => {
                TailCache::lasting(machine.cache_bytes, memory, path, None).expect("there is room")
            }
            false => TailCache::new(machine.cache_bytes),
        };
        let start = shards.get(&0).cloned().unwrap_or_else(|| Replay::default().start_of(0));
        let journal = Journal::new(path, 0, machine.journal_bytes, true, start);
        let home = LogDir::new(path, true, &cache, Some(Rc::clone(&journal)), Arc::default());
        home.set_unclean(!dir.was_clean());
        home.keep_open(machine.open_files);
        if let Some(policy) = &machine.policy {
            home.share_policy(policy, 0);
            journal.resize(machine.journal_bytes, 2 * machine.journal_bytes);
        }
        home.set_unsynced_bytes_max(machine.unsynced_bytes);
        home.sync_names().await?;
        let mut logs = Vec::new();
        for number in 0..machine.expected.len() {
            let id = partition(number);
            let mut notes = partitions.get(&id).cloned().unwrap_or_default();
            notes.kept = left.of(id);
            let settings =
                LogSettings { segment_bytes: machine.segment_bytes, ..LogSettings::default() };
            match Log::open(&home, id, settings, &notes).await {
                Ok((log, _)) => logs.push(Some(log)),
                Err(error @ StorageError::Corrupt { .. }) => {
                    let known = machine.expected[number].borrow().lost;
                    assert!(
                        may_be_corrupt || known,
                        "corruption was reported but not injected: {error}"
                    );
                    machine.outcome.borrow_mut().reported += 1;
                    journal.carry(id, notes.carried(id));
                    machine.expected[number].borrow_mut().lost |=
                        notes.corruption.or(notes.corrupt_append).is_some();
                    logs.push(None);
                }
                Err(error) => return Err(error),
            }
        }
        home.sync_names().await?;
        home.sync_recovered().await?;
        let is_refused = |id| (0..logs.len()).any(|n| logs[n].is_none() && partition(n) == id);
        left.forget_all_but(is_refused).expect("simulated shared memory does not fail");
        journal.begin().await?;
        Ok(Opened { home, dir, logs })
    }

    /// Reads a whole log and compares it with the appended batches.
    async fn check(&self, number: usize, log: &Log, may_be_corrupt: bool, is_start: bool) {
        let promised = {
            let expected = self.machine.expected[number].borrow();
            expected.durable.max(expected.written)
        };
        let (start, end) = (log.log_start(), Offset(log.flushed().written.0));
        assert!(
            promised <= end.0,
            "partition {number}: acknowledged up to {promised}, found {}..{}",
            start.0,
            end.0
        );
        let found = match read_all(log, start, end).await {
            Ok(found) => found,
            Err(error @ StorageError::Corrupt { .. }) => {
                assert!(
                    may_be_corrupt || self.lies,
                    "corruption was reported but not injected: {error}"
                );
                self.machine.outcome.borrow_mut().reported += 1;
                return;
            }
            Err(error) => panic!("{error}"),
        };
        let mut expected = self.machine.expected[number].borrow_mut();
        assert!(expected.deleted <= start.0, "deleted records stay deleted");
        assert!(start.0 <= expected.deleting, "only requested deletions happen");
        let appended = expected.batches.iter().filter(|b| b.base + b.records > start.0);
        let mut appended = appended.take_while(|b| b.base < end.0);
        for batch in &found {
            let wanted = appended.next().expect("nothing appears that was not appended");
            assert!(
                (batch.base, batch.records, batch.epoch)
                    == (wanted.base, wanted.records, wanted.epoch)
                    && batch.bytes == wanted.bytes,
                "partition {number}, offset {}: the batch differs from the appended one",
                wanted.base
            );
            let epoch = log.epoch_of(Offset(wanted.base));
            assert_eq!(epoch, Some(wanted.epoch), "partition {number}, offset {}", wanted.base);
        }
        assert!(appended.next().is_none(), "everything up to the end is there");
        drop(appended);
        self.machine.outcome.borrow_mut().verified += found.len() as u64;
        if is_start {
            expected.batches.retain(|b| b.base < end.0);
            expected.written = end.0;
            // Recovery makes everything that it found durable.
            expected.durable = end.0;
        }
    }

    /// Opens the storage as a starting broker does, and checks the logs without appending to them.
    async fn start_and_check(&self, may_be_corrupt: bool) {
        let opened = match self.open(may_be_corrupt).await {
            Ok(opened) => opened,
            // Refusing the whole directory also counts as reporting the corruption.
            Err(StorageError::Corrupt { .. } | StorageError::Unusable(_)) if may_be_corrupt => {
                return;
            }
            Err(error) => panic!("{error}"),
        };
        for (number, log) in opened.logs.iter().enumerate() {
            if let Some(log) = log {
                self.check(number, log, may_be_corrupt, true).await;
            }
        }
    }

    /// Simulates one run of the process, from recovery through appends to its end. Returns true if
    /// all records are durable at the end, and the journal has recorded that.
    async fn run(self) -> bool {
        let opened = match self.open(false).await {
            Ok(opened) => opened,
            Err(StorageError::Full { .. }) => return false,
            Err(error) => panic!("{error}"),
        };
        for (number, log) in opened.logs.iter().enumerate() {
            if let Some(log) = log {
                self.check(number, log, false, true).await;
            }
        }
        if self.lies {
            self.machine.disk.set_lying_reads(3);
        }
        let epoch = opened.dir.leader_epoch();
        let life = Rc::new(self);
        let (running, done) = (Rc::new(Cell::new(0)), Rc::new(Notify::default()));
        for (number, log) in opened.logs.iter().enumerate() {
            let Some(log) = log.clone() else { continue };
            running.set(running.get() + 1);
            let (life, running, done) = (Rc::clone(&life), Rc::clone(&running), Rc::clone(&done));
            runtime::spawn(async move {
                life.use_log(number, &log, epoch).await;
                running.set(running.get() - 1);
                done.notify();
            });
        }
        if life.machine.shrinks_journal {
            running.set(running.get() + 1);
            let (life, running, done) = (Rc::clone(&life), Rc::clone(&running), Rc::clone(&done));
            let journal = Rc::clone(opened.home.journal().expect("the directory has a journal"));
            runtime::spawn(async move {
                life.shrink_journal(&journal).await;
                running.set(running.get() - 1);
                done.notify();
            });
        }
        if life.fails {
            let mut random = Random::new(life.seed ^ 99);
            timer::sleep(Duration::from_micros(random.below(20_000))).await;
            life.machine.disk.set_failing(Some(5));
            life.machine.failed.set(true);
            // The disk may work again later, without reporting what it lost meanwhile.
            timer::sleep(Duration::from_micros(random.below(5_000))).await;
            life.machine.disk.set_failing(None);
        }
        done.until(|| (running.get() == 0).then_some(())).await;
        life.machine.disk.set_lying_reads(0);
        if life.fails || opened.home.health().is_offline() {
            return false;
        }
        life.end(opened).await
    }

    /// Lets the journal grow and shrink in turn, during the appends and after them.
    async fn shrink_journal(&self, journal: &Journal) {
        let (mut random, machine) = (Random::new(self.seed ^ 11), &self.machine);
        let bytes = || -> u64 {
            let files = machine.disk.files().into_iter();
            files.filter(|(path, _)| path.starts_with(JOURNALS)).map(|(_, len)| len).sum()
        };
        for _ in 0..self.appends {
            let (is_idle, before) = (random.one_in(2), bytes());
            journal.shrink(if is_idle { 0 } else { usize::MAX });
            timer::sleep(Duration::from_micros(random.below(20_000))).await;
            machine.outcome.borrow_mut().idle_shrinks += u64::from(is_idle && bytes() < before);
        }
    }

    async fn end(&self, opened: Opened) -> bool {
        let mut random = Random::new(self.seed ^ 7);
        let journal = opened.home.journal().expect("the directory has a journal");
        if random.one_in(3) {
            for (number, log) in opened.logs.iter().enumerate() {
                let Some(log) = log else { continue };
                match log.close().await {
                    Ok(()) => {
                        let mut expected = self.machine.expected[number].borrow_mut();
                        (expected.written, expected.durable) = (log.log_end().0, log.log_end().0);
                    }
                    Err(_) => return false,
                }
            }
            if journal.close().await.is_err() {
                return false;
            }
            self.machine.outcome.borrow_mut().frames += journal.frames();
            return opened.dir.close_clean().await.is_ok();
        }
        // Wait until the journal has written the entries that it delays. If the disk has been full,
        // its checkpoint and its rotation may each have to retry after a second.
        let may_have_been_full = self.machine.disk.is_full_for(1 << 30);
        timer::sleep(Duration::from_millis(if may_have_been_full { 2_500 } else { 200 })).await;
        self.machine.outcome.borrow_mut().frames += journal.frames();
        // On a full disk, the journal may still be waiting for room for its `Synced` entries.
        !opened.home.health().is_offline()
            && !self.machine.disk.is_full_for(1 << 20)
            && self.everything_is_durable(&opened)
    }

    /// Whether every open log is durable up to its log end offset. Otherwise a flipped bit may
    /// silently lose records that are only written, because nothing records them as durable.
    fn everything_is_durable(&self, opened: &Opened) -> bool {
        let logs = opened.logs.iter().flatten();
        logs.into_iter().all(|log| log.flushed().durable == log.log_end())
    }

    async fn use_log(&self, number: usize, log: &Rc<Log>, epoch: LeaderEpoch) {
        let mut random = Random::new(self.seed ^ (number as u64 * 7919));
        let expected = &self.machine.expected[number];
        let large = random.one_in(3);
        for _ in 0..self.appends {
            for _ in 0..=random.below(3) {
                let bytes = batch(&mut random, large);
                let view = RecordBatch::validate_produced(&bytes, 1 << 21).expect("well-formed");
                let base = log.log_end();
                if log.append(view, base, epoch).is_err() {
                    return;
                }
                let records = i64::from(view.record_count());
                let bytes = bytes[16..].to_vec();
                let appended = Batch { base: base.0, records, epoch, bytes };
                expected.borrow_mut().batches.push(appended);
            }
            if random.one_in(3) {
                let _ = log.mark_written_in_shared_memory();
                let mut expected = expected.borrow_mut();
                expected.written = expected.written.max(log.flushed().written.0);
            }
            if random.one_in(4) {
                continue;
            }
            let durable = self.choose_flush(&mut random);
            match log.flush(durable).await {
                Ok(flushed) => {
                    let mut expected = expected.borrow_mut();
                    assert!(expected.written <= flushed.written.0, "written never decreases");
                    (expected.written, expected.durable) = (flushed.written.0, flushed.durable.0);
                    assert!(flushed.durable <= flushed.written);
                }
                Err(StorageError::Full { .. }) => {
                    let mut expected = expected.borrow_mut();
                    let end = log.log_end().0;
                    assert!(expected.written <= end, "acknowledged records are not discarded");
                    expected.batches.retain(|b| b.base < end);
                }
                Err(_) => {
                    assert!(self.fails && log.is_offline(), "a flush fails only on a failing disk");
                    return;
                }
            }
            if random.one_in(8) {
                self.delete(number, log, &mut random).await;
            }
            if random.one_in(12) && !self.truncate(number, log, &mut random).await {
                return;
            }
            if random.one_in(4) {
                self.check(number, log, false, false).await;
            }
            if random.one_in(6) {
                timer::sleep(Duration::from_micros(random.below(50_000))).await;
            }
        }
        if random.one_in(2) {
            while log.is_dirty(true) {
                if log.flush(true).await.is_err() {
                    let end = log.log_end().0;
                    expected.borrow_mut().batches.retain(|b| b.base < end);
                    return;
                }
            }
            let flushed = log.flushed();
            let mut expected = expected.borrow_mut();
            (expected.written, expected.durable) = (flushed.written.0, flushed.durable.0);
        }
    }

    /// Truncates the log at or inside a random batch. Returns false if the log went offline.
    async fn truncate(&self, number: usize, log: &Rc<Log>, random: &mut Random) -> bool {
        let expected = &self.machine.expected[number];
        let (to, base) = {
            let mut expected = expected.borrow_mut();
            let (start, end) = (log.log_start().0, log.log_end().0);
            let left = expected.batches.iter().filter(|b| start <= b.base && b.base < end);
            let left: Vec<(i64, i64)> = left.map(|batch| (batch.base, batch.records)).collect();
            if left.is_empty() {
                return true;
            }
            // Usually truncate near the end, as a replica does after a short divergence from the
            // leader.
            let near = if random.one_in(3) { left.len() } else { left.len().min(6) };
            let (base, records) = left[left.len() - 1 - random.below(near as u64) as usize];
            // From now on, the records from `base` on are no longer guaranteed.
            expected.written = expected.written.min(base);
            expected.durable = expected.durable.min(base);
            (base + random.below(records as u64) as i64, base)
        };
        match log.truncate(Offset(to)).await {
            Ok(end) => {
                assert_eq!(end.0, base, "the log ends before the truncated batch");
                assert_eq!(
                    (log.log_end(), log.flushed().durable),
                    (end, end),
                    "the truncation is durable"
                );
                let mut expected = expected.borrow_mut();
                let gone = expected.batches.iter().filter(|b| b.base >= base);
                self.machine.outcome.borrow_mut().truncated +=
                    gone.map(|b| b.records as u64).sum::<u64>();
                expected.batches.retain(|b| b.base < base);
                (expected.written, expected.durable) = (base, base);
                true
            }
            Err(StorageError::Full { .. }) => {
                assert!(log.log_end().0 >= base, "nothing was truncated");
                true
            }
            Err(StorageError::Corrupt { .. }) if self.lies => {
                assert!(log.log_end().0 > base, "nothing was truncated");
                true
            }
            // The journal had no space for its `Truncated` entry; recovery finishes truncating.
            Err(StorageError::Offline) if log.is_offline() => false,
            Err(error) => {
                assert!(
                    self.fails && log.is_offline(),
                    "a truncation fails only on a failing disk: {error}"
                );
                false
            }
        }
    }

    async fn delete(&self, number: usize, log: &Rc<Log>, random: &mut Random) {
        let expected = &self.machine.expected[number];
        let (start, end) = (log.log_start().0, log.flushed().durable.0);
        if end <= start {
            return;
        }
        let at = start + 1 + random.below((end - start) as u64) as i64;
        let requested = expected.borrow().deleting.max(at);
        expected.borrow_mut().deleting = requested;
        if log.delete_below(Offset(at)).await.is_ok() {
            let mut expected = expected.borrow_mut();
            self.machine.outcome.borrow_mut().deleted += (at - start) as u64;
            expected.deleted = expected.deleted.max(at);
        }
    }
}

async fn read_all(log: &Log, start: Offset, end: Offset) -> Result<Vec<Batch>, StorageError> {
    let (mut offset, mut batches, mut out) = (start, Vec::new(), Vec::new());
    while offset < end {
        out.clear();
        if log.read_cached(offset, 100_000, end, &mut out) == Read::Miss {
            let bounds = FetchBounds {
                below: end,
                bytes_max: 100_000,
                memory_bytes_max: Some(100_000),
                is_first: true,
                is_background: false,
                spans_segments: false,
                until: runtime::clock::Nanos(u64::MAX),
            };
            let read = log.read_for_fetch(offset, bounds, Delivery::ZeroCopy, &mut out).await?;
            for (at, range) in read.files.into_iter().rev() {
                let Ok(bytes) = range.read().await else {
                    // `read_disk` repeats the read, and reports the error.
                    out.clear();
                    log.read_disk(offset, 100_000, end, &mut out).await?;
                    break;
                };
                out.insert(at, bytes);
            }
        }
        let bytes = out.iter().map(|piece| &piece[..]).collect::<Vec<_>>().concat();
        let mut rest = &bytes[..];
        let before = offset;
        while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
            assert!(batch.crc_matches(), "a batch that is read has a valid CRC");
            let holds = batch.base_offset() <= offset && offset <= batch.last_offset();
            assert!(holds, "no gap, no repetition");
            batches.push(Batch {
                base: batch.base_offset().0,
                records: i64::from(batch.record_count()),
                epoch: batch.leader_epoch(),
                bytes: batch.bytes()[16..].to_vec(),
            });
            offset = batch.last_offset().plus(1);
            rest = tail;
        }
        assert!(before < offset, "every read makes progress");
    }
    Ok(batches)
}
