//! Opens, creates, moves and removes one shard's logs in all log directories.
//!
//! Recovery opens existing partitions and creates none. A partition that cannot be opened is
//! *refused*: it stays offline, the journal keeps all its entries, and no empty log takes its
//! place. Failures for lack of space or file descriptors are retried. Partitions are created in two
//! steps, so that the catalog never names a topic before its directories are durable.

use crate::directory::catalog::Catalog;
use crate::directory::data_dir::DataDir;
use crate::directory::data_dirs::{Place, Recovery, retry_transient};
use crate::directory::erasure::Removals;
use crate::directory::log_dir::{Health, LogDir, remove_partition, sweep_deleted};
use crate::directory::moves;
use crate::directory::reserve::{Reserve, Use, with_reserve, with_reserve_for};
use crate::error::{DUPLICATE_REMEDY, ErrorScope, StorageError};
use crate::journal::journal::Journal;
use crate::journal::known::{JOURNAL_FILES, KnownJournal, journal_path};
use crate::journal::replay::{PartitionNotes, Replay};
use crate::log::examination;
use crate::log::handover::LogHandover;
use crate::log::left_tails::LeftTails;
use crate::log::log::Log;
use crate::log::moving::{Copied, Move};
use crate::log::open::Recovered;
use crate::log::tail_cache::TailCache;
use crate::write_policy::SharedPolicy;
use model::{DirectoryId, LogSettings, Offset, TopicPartition};
use runtime::lasting::TailMemory;
use runtime::{fs, timer};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The number of partitions that are opened concurrently.
const OPEN_CONCURRENCY: usize = 32;
const SYNC_TRIES: usize = 20;
const RETRY_BACKOFF: Duration = Duration::from_millis(250);
/// The shard yields to its event loop after creating this many partition directories.
const CREATES_PER_YIELD: usize = 16;

/// The state of one log directory that all shards share.
pub struct SharedDir {
    /// The path of the directory.
    pub path: PathBuf,
    /// The directory id from the superblock.
    pub id: DirectoryId,
    /// Whether the directory is online.
    pub health: Arc<Health>,
    /// The disk space that is reserved for operations that free space.
    pub reserve: Arc<Reserve>,
    /// The policy that chooses how the shards write.
    pub policy: Arc<SharedPolicy>,
}

/// The storage settings of one shard.
pub struct LogManagerConfig {
    /// The index of the shard.
    pub shard: usize,
    /// The size of the shard's journal in each directory. 0 disables the journal.
    pub journal_bytes: u64,
    /// Whether to bypass the page cache where the file system allows it.
    pub direct_io: bool,
    /// The limit on the shard's open log files in each directory.
    pub open_files: usize,
    /// The number of this broker start, which increases with each start (the superblock's
    /// `incarnation`).
    pub start: u32,
}

/// A log that was opened successfully.
pub struct Opened {
    /// The partition of the log.
    pub id: TopicPartition,
    /// The open log.
    pub log: Rc<Log>,
    /// What recovery did to the log.
    pub recovered: Recovered,
}

/// A partition that is offline because its log could not be opened or created.
#[derive(Clone, Debug)]
pub struct Refusal {
    /// The offline partition.
    pub id: TopicPartition,
    /// The reason why it is offline.
    pub error: StorageError,
}

impl Refusal {
    /// Whether the partition was found in no log directory.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        matches!(self.error, StorageError::Missing)
    }
}

struct Refused {
    settings: LogSettings,
    /// The index of the partition's log directory, or `None` if it was found in none or in several.
    home: Option<usize>,
    notes: PartitionNotes,
    error: StorageError,
    end: Option<Offset>,
}

/// A phase of starting the journals. Every shard finishes one phase before any shard starts the
/// next.
#[derive(Clone, Debug)]
pub enum JournalStep {
    /// The first phase: each shard writes a snapshot of its partitions' state to a new journal file
    /// (`Journal::begin_start`).
    Begin,
    /// The second phase: each shard marks its older journal files as obsolete
    /// (`Journal::commit_start`). It runs only in the directories whose flag is set, where `Begin`
    /// succeeded on every shard.
    Commit(Vec<bool>),
}

/// The result of one phase of starting the journals (a `JournalStep`) in one log directory.
#[derive(Clone, Debug, Default)]
pub struct StepOutcome {
    /// Whether the step succeeded.
    pub done: bool,
    /// The journal's id and current file, for the superblock.
    pub known: Option<KnownJournal>,
    /// The transient error that prevented the step, if any.
    pub transient_error: Option<StorageError>,
    /// The journal is disabled, but older journals must stay because they alone describe an offline
    /// partition.
    pub keeps_old: bool,
}

/// The logs of one shard.
pub struct LogManager {
    shard: usize,
    pub(super) homes: Vec<Rc<LogDir>>,
    pub(super) removals: Vec<Arc<Removals>>,
    /// The number of this shard's partitions in each directory.
    partition_counts: RefCell<Vec<usize>>,
    refused: RefCell<BTreeMap<TopicPartition, Refused>>,
    /// The partitions whose directories exist but whose topic is not in the catalog yet, with the
    /// index of their log directory.
    pending: RefCell<BTreeMap<TopicPartition, usize>>,
    /// The offline partition whose log `open_refused` is trying to open again now. `remove_refused`
    /// clears this field if the partition is deleted meanwhile.
    opening: Cell<Option<TopicPartition>>,
    sweeps: Rc<Cell<Sweep>>,
    /// The directories whose partitions a volume would hide once it is mounted.
    avoided: RefCell<Vec<usize>>,
    /// The previous process's shared-memory tail cache, kept while it has records of a partition
    /// whose log could not be opened.
    left: RefCell<Option<Arc<LeftTails>>>,
}

/// The state of the task that removes the files of deleted partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Sweep {
    #[default]
    Idle,
    Running,
    /// More partitions were deleted during this pass, so another must follow.
    RerunNeeded,
}

/// The size of each file of a journal of `bytes`.
fn journal_file_bytes(bytes: u64) -> u64 {
    bytes / JOURNAL_FILES / 4096 * 4096
}

impl LogManager {
    /// Creates the manager of a shard's logs in these directories. `replays` says where the journal
    /// of each directory continues.
    #[must_use]
    pub fn new(
        dirs: &[SharedDir],
        replays: &[Replay],
        cache: &Rc<TailCache>,
        config: &LogManagerConfig,
    ) -> Self {
        let home = |(dir, replay): (&SharedDir, &Replay)| {
            let file_bytes = journal_file_bytes(config.journal_bytes);
            let mut start = replay.start_of(config.shard);
            start.number = config.start;
            let (shard, direct) = (config.shard, config.direct_io);
            let journal =
                (file_bytes > 0).then(|| Journal::new(&dir.path, shard, file_bytes, direct, start));
            journal.iter().for_each(|journal| journal.follow(&replay.removals));
            let (health, reserve) = (Arc::clone(&dir.health), Arc::clone(&dir.reserve));
            let home = LogDir::with_reserve(&dir.path, direct, cache, journal, health, reserve);
            home.set_id(dir.id);
            home.share_policy(&dir.policy, shard);
            home.keep_open(config.open_files);
            home.set_unclean(replay.was_unclean);
            home.upgrade.replace(replay.upgrade.clone());
            home
        };
        assert_eq!(dirs.len(), replays.len(), "each directory has a replay");
        let homes: Vec<_> = dirs.iter().zip(replays).map(home).collect();
        Self {
            shard: config.shard,
            partition_counts: RefCell::new(vec![0; homes.len()]),
            homes,
            removals: replays.iter().map(|replay| Arc::clone(&replay.removals)).collect(),
            refused: RefCell::default(),
            pending: RefCell::default(),
            opening: Cell::new(None),
            sweeps: Rc::default(),
            avoided: RefCell::default(),
            left: RefCell::default(),
        }
    }

    /// Whether the tail cache is in shared memory, so that its records survive a process crash.
    #[must_use]
    pub fn has_shared_memory(&self) -> bool {
        self.homes.first().is_some_and(|home| home.cache.lasts())
    }

    /// The shared-memory file of the tail cache, which a clean shutdown removes.
    #[must_use]
    pub fn shared_memory(&self) -> Option<Arc<TailMemory>> {
        self.homes.first()?.cache.shared_memory()
    }

    /// The shard's view of each log directory.
    #[must_use]
    pub fn homes(&self) -> &[Rc<LogDir>] {
        &self.homes
    }

    /// The error that keeps a partition offline, if its log could not be opened or created.
    #[must_use]
    pub fn refusal(&self, id: TopicPartition) -> Option<StorageError> {
        self.refused.borrow().get(&id).map(|refused| refused.error.clone())
    }

    /// All partitions of this shard that are offline because their logs could not be opened or
    /// created.
    #[must_use]
    pub fn refusals(&self) -> Vec<Refusal> {
        let refused = self.refused.borrow();
        let refusal = |(id, refused): (&TopicPartition, &Refused)| Refusal {
            id: *id,
            error: refused.error.clone(),
        };
        refused.iter().map(refusal).collect()
    }

    /// If a partition is offline, the offset after the last record that it has or is known to have
    /// had, or -1 if that is unknown.
    #[must_use]
    pub fn end_of_refused(&self, id: TopicPartition) -> Option<Offset> {
        self.refused.borrow().get(&id).map(|refused| refused.end.unwrap_or(Offset(-1)))
    }

    /// Finds the results of `end_of_refused`. It reads the unsynced part of each corrupt log.
    pub async fn examine_refused(&self) {
        for Refusal { id, .. } in
            self.refusals().into_iter().filter(|one| !one.error.is_transient())
        {
            let found = self.refused.borrow().get(&id).map(|one| (one.home, one.notes.clone()));
            let Some((Some(home), notes)) = found else { continue };
            let end = examination::log_end(&self.homes[home].partition_path(id), &notes).await.ok();
            self.refused.borrow_mut().entry(id).and_modify(|refused| refused.end = end);
        }
    }

    /// Opens the logs of these partitions, which the catalog listed at startup. A partition that is
    /// not returned stays offline, and `refusal` has its error. On return, everything that recovery
    /// wrote is durable, or its directory is offline.
    pub async fn open(
        &self,
        wanted: Vec<(TopicPartition, LogSettings)>,
        found: &Recovery,
    ) -> Vec<Opened> {
        let count = wanted.len();
        self.avoided.replace(found.avoided.clone());
        let before = self.refused.borrow().len();
        let (mut opened, mut left) = (Vec::new(), wanted);
        self.open_loaded(&mut left, found, &found.replays, &mut opened).await;
        let (deferred, mut at_once) = (left.len(), usize::MAX);
        let reloaded = left.iter().map(|(id, _)| *id).collect();
        while !left.is_empty() {
            let mut group = left.split_off(left.len().saturating_sub(at_once));
            let (ids, mut replays) = (group.iter().map(|(id, _)| *id).collect(), Vec::new());
            for (home, replay) in self.homes.iter().zip(&found.replays) {
                let reloaded = retry_transient(async || replay.reload(&ids, deferred).await).await;
                // An offline directory opens no log, and its journals stay as they are.
                let reloaded = reloaded.inspect_err(|error| home.health().set_offline(error));
                replays.push(reloaded.unwrap_or_default());
            }
            self.open_loaded(&mut group, found, &replays, &mut opened).await;
            // Two directories may each have deferred what the other has loaded.
            at_once = if group.len() == ids.len() { 1 } else { usize::MAX };
            left.append(&mut group);
        }
        found.replays.iter().for_each(|replay| replay.end_reloads(&reloaded));
        self.sync_opened().await;
        let is_needed =
            self.refused.borrow().values().any(|refused| !refused.notes.kept.is_empty());
        *self.left.borrow_mut() = is_needed.then(|| Arc::clone(&found.left));
        let refused = self.refused.borrow().len() - before;
        assert_eq!(opened.len() + refused, count, "each partition is opened or refused");
        opened
    }

    /// Opens or refuses the partitions whose appends `replays` hold, and takes them out of `wanted`.
    async fn open_loaded(
        &self,
        wanted: &mut Vec<(TopicPartition, LogSettings)>,
        found: &Recovery,
        replays: &[Replay],
        opened: &mut Vec<Opened>,
    ) {
        let loaded =
            wanted.extract_if(.., |(id, _)| !replays.iter().any(|one| one.is_deferred(*id)));
        let (queue, opened) = (RefCell::new(Vec::from_iter(loaded)), RefCell::new(opened));
        let opener = || async {
            loop {
                let next = queue.borrow_mut().pop();
                let Some((id, settings)) = next else { break };
                let (home, notes) = self.locate(id, found, replays);
                let result = match home {
                    Ok(number) => {
                        self.partition_counts.borrow_mut()[number] += 1;
                        self.open_one(number, id, settings, &notes).await
                    }
                    Err(ref error) => Err(error.clone()),
                };
                match result {
                    Ok((log, recovered)) => opened.borrow_mut().push(Opened { id, log, recovered }),
                    Err(error) => self.refuse(id, settings, home.ok(), notes, error),
                }
            }
        };
        // Open many logs concurrently, because opening is bound by disk latency.
        let openers = queue.borrow().len().min(OPEN_CONCURRENCY);
        runtime::all((0..openers).map(|_| opener()).collect()).await;
    }

    /// Returns the log directory of a partition, and its state in the journals.
    fn locate(
        &self,
        id: TopicPartition,
        found: &Recovery,
        replays: &[Replay],
    ) -> (Result<usize, StorageError>, PartitionNotes) {
        let noted = |number: usize| replays[number].notes_of(id);
        match found.places.get(&id) {
            Some(Place::In(number)) => {
                let mut notes = noted(*number);
                // The partition may have been moved here from another directory, whose journal has
                // a higher durable offset.
                for other in (0..replays.len()).filter(|other| other != number) {
                    let elsewhere = replays[other].partitions.get(&id);
                    if let Some(elsewhere) = elsewhere.filter(|e| e.durable() > notes.durable()) {
                        notes = elsewhere.clone();
                    }
                }
                notes.kept = found.left.of(id);
                (Ok(*number), notes)
            }
            Some(Place::InSeveral(paths)) => {
                let paths: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
                let error = StorageError::Unusable(format!(
                    "the partition has records in each of {}; {DUPLICATE_REMEDY}",
                    paths.join(", ")
                ));
                self.carry_everywhere(id, replays);
                (Err(error), PartitionNotes::default())
            }
            None => {
                self.carry_everywhere(id, replays);
                (Err(StorageError::Missing), PartitionNotes::default())
            }
        }
    }

    /// For a partition that is in no log directory or in several, carries its journal entries over
    /// to the new journal of every directory whose old journal has some.
    fn carry_everywhere(&self, id: TopicPartition, replays: &[Replay]) {
        for (home, replay) in self.homes.iter().zip(replays) {
            if replay.partitions.contains_key(&id) {
                home.carry(id, &replay.notes_of(id));
            }
        }
    }

    pub(super) async fn open_one(
        &self,
        number: usize,
        id: TopicPartition,
        settings: LogSettings,
        notes: &PartitionNotes,
    ) -> Result<(Rc<Log>, Recovered), StorageError> {
        let home = &self.homes[number];
        if home.health().is_offline() {
            return Err(StorageError::Offline);
        }
        let open = async || Log::open(home, id, settings, notes).await;
        let opened = with_reserve_for(home.reserve(), Use::Start, open).await;
        if let Err(error) = &opened
            && error.scope() == ErrorScope::Directory
        {
            home.health().set_offline(error);
        }
        opened
    }

    pub(super) fn refuse(
        &self,
        id: TopicPartition,
        settings: LogSettings,
        home: Option<usize>,
        notes: PartitionNotes,
        error: StorageError,
    ) {
        if let Some(number) = home {
            self.homes[number].carry(id, &notes);
        }
        self.refused.borrow_mut().insert(id, Refused { settings, home, notes, error, end: None });
    }

    /// Makes the results of recovery durable. The opened logs must not be used before that.
    pub(super) async fn sync_opened(&self) {
        for home in self.homes.iter().filter(|home| !home.health().is_offline()) {
            let sync = async || match home.sync_names().await {
                Ok(()) => home.sync_recovered().await,
                failed => failed,
            };
            // Retry transient errors such as too many open files. If the sync never succeeds, the
            // directory goes offline.
            let mut synced = sync().await;
            for _ in 1..SYNC_TRIES {
                if !synced.as_ref().is_err_and(StorageError::is_transient) {
                    break;
                }
                timer::sleep(RETRY_BACKOFF).await;
                synced = sync().await;
            }
            if let Err(error) = synced {
                home.health().set_offline(&error);
            }
            home.reserve().measure();
        }
    }

    /// Tries again to open the partitions that are offline because of a transient error, such as a
    /// full disk or too many open files.
    pub async fn open_refused(&self) -> Vec<Opened> {
        let retriable: Vec<TopicPartition> = {
            let refused = self.refused.borrow();
            let passes = |(_, refused): &(&TopicPartition, &Refused)| refused.error.is_transient();
            refused.iter().filter(passes).map(|(id, _)| *id).collect()
        };
        let mut opened = Vec::new();
        let hold = |hold| {
            self.homes
                .iter()
                .filter_map(|home| home.journal())
                .for_each(|j| j.hold_snapshots(hold));
        };
        hold(true);
        for id in retriable {
            let Some(refused) = self.refused.borrow_mut().remove(&id) else { continue };
            let Refused { settings, home, notes, .. } = refused;
            let number = home.expect("a partition with a transient error has a directory");
            assert!(self.opening.get().is_none(), "one refused partition is opened at a time");
            self.opening.set(Some(id));
            let result = self.open_one(number, id, settings, &notes).await;
            let is_deleted = self.opening.take().is_none();
            match result {
                Ok((log, recovered)) => opened.push(Opened { id, log, recovered }),
                // Its topic was deleted meanwhile. The next start removes its files.
                Err(_) if is_deleted => self.forget_removed(id).await,
                Err(error) => self.refuse(id, settings, home, notes, error),
            }
        }
        if !opened.is_empty() {
            self.sync_opened().await;
        }
        if let Some(left) = &*self.left.borrow() {
            // Errors are ignored: the next start then finds these slabs of the old tail cache
            // again, but skips them because they do not continue the log.
            let synced = opened.iter().filter(|one| !one.log.home().health().is_offline());
            synced.for_each(|opened| drop(left.forget(opened.id)));
        }
        hold(false);
        opened
    }

    /// Durably creates the directories of new partitions. `create` then opens their logs, or
    /// `roll_back` removes the directories. `were_here` selects the partitions that this broker may
    /// have had before; their old journal entries are voided.
    ///
    /// # Errors
    /// An I/O error. No directory was created.
    pub async fn prepare(
        &self,
        ids: &[TopicPartition],
        were_here: impl Fn(TopicPartition) -> bool,
    ) -> Result<(), StorageError> {
        let mut made_now = Vec::new();
        let mut created = self.create_dirs(ids, &mut made_now).await;
        if created.is_ok() {
            let again = made_now.iter().copied().filter(|id| were_here(*id));
            created = self.void_journal_entries(again).await;
        }
        if created.is_err() {
            self.roll_back(&made_now);
        }
        created
    }

    /// Durably voids this shard's journal entries for partitions that are about to be created
    /// again, on this shard or on another.
    ///
    /// # Errors
    /// An I/O error, or a journal is full.
    pub async fn void_journal_entries(
        &self,
        ids: impl Iterator<Item = TopicPartition>,
    ) -> Result<(), StorageError> {
        let failure = RefCell::new(None);
        let note = async |id| {
            // Reset the journals of all directories. Recovery considers each of them, because a
            // partition may have been moved by hand.
            for home in self.homes.iter().filter(|home| !home.health().is_offline()) {
                let Some(journal) = home.journal() else { continue };
                if let Err(error) = journal.forget_older(id).await {
                    failure.borrow_mut().get_or_insert(error);
                }
            }
        };
        runtime::all(ids.map(note).collect()).await;
        failure.into_inner().map_or(Ok(()), Err)
    }

    async fn create_dirs(
        &self,
        ids: &[TopicPartition],
        made_now: &mut Vec<TopicPartition>,
    ) -> Result<(), StorageError> {
        for (count, &id) in ids.iter().enumerate() {
            if count % CREATES_PER_YIELD == CREATES_PER_YIELD - 1 {
                timer::next_turn().await;
            }
            let number = self.least_used_dir()?;
            let home = &self.homes[number];
            with_reserve(home.reserve(), async || home.create_partition_dir(id)).await?;
            self.partition_counts.borrow_mut()[number] += 1;
            let twice = self.pending.borrow_mut().insert(id, number);
            assert!(twice.is_none(), "a partition's directory is created once");
            made_now.push(id);
        }
        for home in self.homes.iter().filter(|home| !home.health().is_offline()) {
            if let Err(error) = with_reserve(home.reserve(), async || home.sync_names().await).await
            {
                if error.scope() == ErrorScope::Directory {
                    home.health().set_offline(&error);
                }
                return Err(error);
            }
        }
        Ok(())
    }

    /// Removes the directories that `prepare` created, because the catalog change failed. The next
    /// start removes any that a crash leaves.
    pub fn roll_back(&self, ids: &[TopicPartition]) {
        for id in ids {
            if let Some(number) = self.pending.borrow_mut().remove(id) {
                self.decrement_count(number);
                let _ = fs::remove_dir(&self.homes[number].partition_path(*id));
            }
        }
    }

    /// Creates the log of a new partition, after the catalog with its topic was stored.
    ///
    /// # Errors
    /// An I/O error. The partition then stays offline.
    pub fn create(
        &self,
        id: TopicPartition,
        settings: LogSettings,
    ) -> Result<Rc<Log>, StorageError> {
        let number = self.pending.borrow_mut().remove(&id);
        let created = match number {
            Some(number) => Log::create(&self.homes[number], id, settings),
            None => Err(StorageError::Unusable("the partition directory was not created".into())),
        };
        if let Err(error) = &created {
            self.refuse(id, settings, number, PartitionNotes::default(), error.clone());
        }
        created
    }

    /// Removes a deleted partition, whose log must get no more appends. The removal is durable
    /// after `sync_removed`.
    ///
    /// # Errors
    /// An I/O error. The next start then removes the partition.
    pub async fn remove(&self, log: &Rc<Log>) -> Result<(), StorageError> {
        log.forget();
        log.until_unused().await;
        self.count_removal().await;
        self.decrement_count(self.dir_index_of(log));
        remove_partition(log.home().path(), log.id()).await?;
        if log.has_failed() { self.remove_move_leftovers(&[log.id()]) } else { Ok(()) }
    }

    /// Removes the leftovers of interrupted moves of these partitions. `ids` must be sorted.
    fn remove_move_leftovers(&self, ids: &[TopicPartition]) -> Result<(), StorageError> {
        assert!(ids.is_sorted(), "the ids are sorted for binary search");
        let mut homes =
            self.homes.iter().filter(|home| !ids.is_empty() && !home.health().is_offline());
        homes.try_for_each(|home| {
            moves::remove_leftovers(home.path(), |id| ids.binary_search(&id).is_ok())
        })
    }

    /// The index of the directory that holds a log.
    ///
    /// # Panics
    /// If the log belongs to another shard.
    #[must_use]
    pub fn dir_index_of(&self, log: &Log) -> usize {
        let number = self.homes.iter().position(|home| Rc::ptr_eq(home, &log.home()));
        number.expect("a log is in one of its shard's directories")
    }

    /// Moves a log to the directory with index `to` while it is in use. A log has at most one move
    /// at a time. `pace` is called with the size of each copied piece, and may delay the next.
    /// Returns false if the move was cancelled or the log was deleted.
    ///
    /// # Errors
    /// An I/O error in either directory. The log is in its old directory, or offline until the next
    /// start.
    pub async fn move_log(
        &self,
        log: &Rc<Log>,
        to: usize,
        is_wanted: &dyn Fn() -> bool,
        pace: impl AsyncFn(usize, Copied),
    ) -> Result<bool, StorageError> {
        let from = self.dir_index_of(log);
        if from == to {
            return Ok(true);
        }
        // Recovery rejects a directory that has partitions but no catalog, so the target must have
        // a catalog with this topic.
        let path = self.homes[to].path();
        let mut loaded = Catalog::load(&[path]).await;
        if loaded.is_err() {
            // An append on another shard may have been writing each copy while it was read.
            loaded = Catalog::load(&[path]).await;
        }
        let (catalog, topic_id) = (loaded?, log.id().topic_id);
        if catalog.deleted.contains(&topic_id) {
            return Ok(false);
        }
        if !catalog.topics.iter().any(|one| one.id == topic_id) {
            return Err(StorageError::Unusable(format!(
                "{}: there was no space for the catalog; free disk space, and restart the broker",
                path.display()
            )));
        }
        let moved = Move::run(log, &self.homes[to], is_wanted, &pace).await;
        if self.dir_index_of(log) == to {
            self.decrement_count(from);
            self.partition_counts.borrow_mut()[to] += 1;
        }
        self.sweep();
        moved
    }

    /// Takes a log out of this shard, to move it to another shard. `forget_older`, which voids this
    /// shard's journal entries for the log, must succeed before another shard resumes it. This
    /// shard may resume it in any case.
    ///
    /// # Panics
    /// Unless `Log::can_be_handed_over`.
    #[must_use]
    pub fn hand_over(&self, log: &Rc<Log>) -> LogHandover {
        assert!(self.opening.get() != Some(log.id()), "a log that is being opened stays");
        let number = self.dir_index_of(log);
        self.decrement_count(number);
        log.hand_over(number)
    }

    /// Durably voids this shard's journal entries for a log that it has released for a move to
    /// another shard.
    ///
    /// # Errors
    /// An I/O error, or the journal is full.
    pub async fn forget_older(&self, log: &LogHandover) -> Result<(), StorageError> {
        let home = &self.homes[log.dir];
        let Some(journal) = home.journal() else { return Ok(()) };
        let forgotten = journal.forget_older(log.id).await;
        forgotten.inspect_err(|error| {
            if !error.is_transient() {
                home.health().set_offline(error);
            }
        })
    }

    /// Reopens on this shard a log that `hand_over` released for a move between shards.
    #[must_use]
    pub fn resume(&self, log: LogHandover) -> Rc<Log> {
        assert!(self.refusal(log.id).is_none(), "an offline partition stays with its shard");
        self.partition_counts.borrow_mut()[log.dir] += 1;
        let home = &self.homes[log.dir];
        log.resume(home)
    }

    /// Sets the space of this shard's journal in each directory, and the space to which it may
    /// grow with the active partitions. `shrink_journals` releases space.
    pub fn resize_journals(&self, bytes: u64, bytes_max: u64) {
        let journals = self.homes.iter().filter_map(|home| home.journal());
        journals.for_each(|journal| {
            journal.resize(journal_file_bytes(bytes), journal_file_bytes(bytes_max))
        });
    }

    /// Takes one step towards shrinking this shard's journal files to the size that its active
    /// partitions need (`Journal::shrink`), in each log directory that is online and not full.
    pub fn shrink_journals(&self) {
        let is_usable =
            |home: &&Rc<LogDir>| !home.health().is_offline() && !home.reserve().is_disk_full();
        for home in self.homes.iter().filter(is_usable) {
            home.journal().inspect(|journal| journal.shrink(home.cache.active_logs.count_max()));
        }
    }

    /// Removes the files and journal entries of the offline partitions that `is_deleted` selects.
    ///
    /// # Errors
    /// An I/O error. The next start then removes the partition.
    pub async fn remove_refused(
        &self,
        is_deleted: impl Fn(TopicPartition) -> bool,
    ) -> Result<(), StorageError> {
        let ids: Vec<TopicPartition> =
            self.refused.borrow().keys().copied().filter(|id| is_deleted(*id)).collect();
        let mut result = self.remove_move_leftovers(&ids);
        if self.opening.get().is_some_and(&is_deleted) {
            // Signal the deletion to `open_refused`. The error keeps the topic in the catalog's
            // deleted list.
            self.opening.set(None);
            result = Err(StorageError::Unusable("a partition of the topic is being opened".into()));
        }
        for id in ids {
            let Some(refused) = self.refused.borrow_mut().remove(&id) else { continue };
            if let Some(number) = refused.home {
                self.decrement_count(number);
            }
            if let Some(left) = &*self.left.borrow() {
                // The partition may be created here again, and must then be empty.
                drop(left.forget(id));
            }
            self.forget_removed(id).await;
            for home in &self.homes {
                if !home.health().is_offline()
                    && let Err(error) = remove_partition(home.path(), id).await
                {
                    result = Err(error);
                }
            }
        }
        result
    }

    /// Makes the removal of partitions durable, and starts deleting their files.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn sync_removed(&self) -> Result<(), StorageError> {
        let mut result = Ok(());
        for home in self.homes.iter().filter(|home| !home.health().is_offline()) {
            if let Err(error) = home.sync_names().await {
                result = Err(error);
            }
        }
        self.sweep();
        result
    }

    /// Frees the space of deleted partitions in a background task.
    pub fn sweep(&self) {
        let paths: Vec<PathBuf> = self.homes.iter().map(|home| home.path().to_owned()).collect();
        if self.sweeps.get() != Sweep::Idle {
            self.sweeps.set(Sweep::RerunNeeded);
            return;
        }
        self.sweeps.set(Sweep::Running);
        let sweeps = Rc::clone(&self.sweeps);
        runtime::spawn(async move {
            loop {
                for path in &paths {
                    sweep_deleted(path).await;
                }
                if sweeps.replace(Sweep::Running) == Sweep::Running {
                    break;
                }
            }
            sweeps.set(Sweep::Idle);
        });
    }

    /// Decrements the partition count of a directory.
    fn decrement_count(&self, number: usize) {
        let mut homed = self.partition_counts.borrow_mut();
        assert!(homed[number] > 0, "the directory's partition count is positive");
        homed[number] -= 1;
    }

    /// The online directory with the fewest partitions of this shard.
    fn least_used_dir(&self) -> Result<usize, StorageError> {
        let homed = self.partition_counts.borrow();
        let online = (0..self.homes.len()).filter(|n| !self.homes[*n].health().is_offline());
        // Each shard breaks ties from a different directory, so that even a few partitions are
        // spread.
        let count = self.homes.len();
        let turn = |number: usize| (number + count - self.shard % count) % count;
        // A replica that is already assigned to this broker must go somewhere, so a cordoned
        // directory is a late choice, and a full one, which takes no records, the last.
        let is_full = |home: &LogDir| count > 1 && home.reserve().is_full_now();
        let avoided = |home: &LogDir| (is_full(home), home.health().is_cordoned());
        online
            .min_by_key(|n| {
                (avoided(&self.homes[*n]), self.avoided.borrow().contains(n), homed[*n], turn(*n))
            })
            .ok_or(StorageError::Offline)
    }

    /// Performs one phase of starting the journals, and returns the outcome in each directory.
    /// `logs` are the shard's open logs: if the journal is disabled, their log start offsets are
    /// written to `start` files.
    pub async fn step(&self, step: &JournalStep, logs: &[Rc<Log>]) -> Vec<StepOutcome> {
        let mut states = Vec::new();
        for (number, home) in self.homes.iter().enumerate() {
            let result = match (step, home.journal()) {
                // Recovery failed part-way, so the older journal files must stay valid.
                _ if home.health().is_offline() => Err(StorageError::Offline),
                (JournalStep::Begin, None) => store_starts(home, logs).await,
                (JournalStep::Begin, Some(journal)) => {
                    let begin = async || journal.begin_start().await;
                    with_reserve_for(home.reserve(), Use::Start, begin).await
                }
                (JournalStep::Commit(begun), _) if !begun[number] => Err(StorageError::Offline),
                (JournalStep::Commit(_), None) => Ok(()),
                (JournalStep::Commit(_), Some(journal)) => journal.commit_start().await,
            };
            let mut state = StepOutcome { done: result.is_ok(), ..StepOutcome::default() };
            state.known = home.journal().and_then(|journal| journal.known());
            state.keeps_old = home.journal().is_none() && self.refuses_in(number);
            match result {
                Ok(()) | Err(StorageError::Offline) => {}
                Err(error) if error.is_transient() => state.transient_error = Some(error),
                Err(error) => home.health().set_offline(&error),
            }
            states.push(state);
        }
        states
    }

    /// Whether a partition whose log could not be opened is, or may be, in the log directory with
    /// this index. Its journal entries must then be kept.
    #[must_use]
    pub fn refuses_in(&self, number: usize) -> bool {
        self.refused.borrow().values().any(|refused| refused.home.is_none_or(|home| home == number))
    }
}

impl LogDir {
    /// Keeps the entries of an offline partition in the journal.
    fn carry(&self, id: TopicPartition, notes: &PartitionNotes) {
        if let Some(journal) = self.journal() {
            journal.carry(id, notes.carried(id));
        }
    }
}

/// Writes the `start` file of each log whose segments do not imply its log start offset.
async fn store_starts(home: &Rc<LogDir>, logs: &[Rc<Log>]) -> Result<(), StorageError> {
    for log in
        logs.iter().filter(|log| Rc::ptr_eq(&log.home(), home) && !log.segments_imply_start())
    {
        with_reserve(home.reserve(), async || log.store_start(log.log_start()).await).await?;
    }
    Ok(())
}

/// Starts the journals of all shards atomically, after every shard has opened its logs and before
/// any append. `on_shard` performs one phase on one shard. `on_failure` gets the index of a
/// directory whose superblock cannot be written.
///
/// Returns the outcome in each directory. In a directory whose journals did not start, partitions
/// fsync their own segments, and the call may be repeated.
pub async fn begin_journals(
    dirs: &mut [DataDir],
    shards: usize,
    on_shard: impl AsyncFn(usize, JournalStep) -> Vec<StepOutcome>,
    on_failure: impl Fn(usize, &StorageError),
) -> Vec<StepOutcome> {
    let mut states = vec![StepOutcome { done: true, ..StepOutcome::default() }; dirs.len()];
    let mut known: Vec<Vec<KnownJournal>> = vec![Vec::new(); dirs.len()];
    let mut merge = |states: &mut Vec<StepOutcome>, of_shard: Vec<StepOutcome>, last: bool| {
        for (number, state) in of_shard.into_iter().enumerate() {
            states[number].done &= state.done;
            states[number].keeps_old |= state.keeps_old;
            if states[number].transient_error.is_none() {
                states[number].transient_error = state.transient_error;
            }
            known[number].extend(state.known.filter(|_| last));
        }
    };
    for shard in 0..shards {
        merge(&mut states, on_shard(shard, JournalStep::Begin).await, false);
    }
    let on_error = |number: usize, state: &mut StepOutcome, error: StorageError| {
        state.done = false;
        match error.is_transient() {
            true => state.transient_error = Some(error),
            false => on_failure(number, &error),
        }
    };
    // Raise the journal version only now, so an older release can run after an earlier failure.
    for (number, (dir, state)) in dirs.iter_mut().zip(&mut states).enumerate() {
        if let Err(error) = dir.mark_journal_version().await {
            on_error(number, state, error);
        }
    }
    let begun: Vec<bool> = states.iter().map(|state| state.done).collect();
    assert_eq!(begun.len(), dirs.len(), "a state for each directory");
    for shard in 0..shards {
        merge(&mut states, on_shard(shard, JournalStep::Commit(begun.clone())).await, true);
    }
    for (number, dir) in dirs.iter_mut().enumerate() {
        let state = &mut states[number];
        if !state.done || state.keeps_old {
            continue;
        }
        if let Err(error) = dir.record_journals(std::mem::take(&mut known[number])).await {
            on_error(number, state, error);
        }
    }
    states
}

/// Removes the journals of the shards from index `shards` on, which are all journals if it is 0.
/// `begin_journals` must have succeeded in the directory, and no offline partition may depend on
/// these journals.
///
/// # Errors
/// An I/O error.
pub async fn remove_stale_journals(
    data_dir: &std::path::Path,
    replay: &Replay,
    shards: usize,
) -> Result<(), StorageError> {
    let mut removed = false;
    for shard in replay.shards.keys().filter(|shard| **shard >= shards) {
        for file in 0..JOURNAL_FILES {
            removed |= fs::remove_file(&journal_path(data_dir, *shard, file)).is_ok();
        }
    }
    if removed {
        let dir = data_dir.join("journal");
        fs::sync_dir(&dir).await.map_err(|error| StorageError::of(&dir, "sync", &error))?;
    }
    Ok(())
}
