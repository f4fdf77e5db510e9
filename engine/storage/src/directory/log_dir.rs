//! One shard's view of a log directory: the path, tail cache, journal, open files and health that
//! its logs share.

use crate::StorageError;
use crate::directory::reserve::Reserve;
use crate::directory::sync_behind::SyncBehind;
use crate::directory::tenant::Tenant;
use crate::directory::upgrade::Upgrade;
use crate::journal::journal::Journal;
use crate::log::tail_cache::TailCache;
use crate::write_policy::{PolicyLink, SharedPolicy};
use model::limits::{DISK_BLOCK_BYTES, INDEX_INTERVAL_BYTES};
use model::{DirectoryId, Offset, TopicPartition};
use runtime::budget::{Budget, Held};
use runtime::buffer::{ChunkPool, DiskRange, SharedBytes};
use runtime::pacer::Pacer;
use runtime::turns::Turns;
use runtime::{Slice, fs};
use std::cell::{Cell, Ref, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// The default limit on the open files of one shard's logs in one directory.
const OPEN_FILES_MAX: usize = 2_000;
/// The smallest length at which `kept_open`, the list of logs with open files, is purged of dropped
/// logs.
const KEPT_OPEN_MAX: usize = 64;

/// The most bytes that one read copies from disk, unless the first batch is larger.
pub(crate) const DISK_READ_BYTES: usize = 1024 * 1024;
/// The size of a read buffer: `DISK_READ_BYTES`, plus the distance from the preceding index entry
/// and block alignment.
pub(crate) const WINDOW_BYTES: usize =
    DISK_READ_BYTES + INDEX_INTERVAL_BYTES as usize + DISK_BLOCK_BYTES;
const WINDOWS_KEPT: usize = 16;
/// A read of at least this size uses a pooled buffer, and ends at a batch boundary.
pub(crate) const LARGE_READ_BYTES: usize = 256 * 1024;

/// Whether a log directory is online. All shards share it.
pub struct Health {
    offline: AtomicBool,
    /// Whether the operator keeps new partitions out of the directory (KIP-1066).
    cordoned: AtomicBool,
    failure: OnceLock<StorageError>,
    on_failure: Box<dyn Fn(&StorageError) + Send + Sync>,
}

impl Default for Health {
    fn default() -> Self {
        Self::new(|_| ())
    }
}

impl fmt::Debug for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Health").field("failure", &self.failure).finish()
    }
}

impl Health {
    /// Starts online. The thread that hits the first failure calls `on_failure`, once.
    #[must_use]
    pub fn new(on_failure: impl Fn(&StorageError) + Send + Sync + 'static) -> Self {
        let offline = AtomicBool::default();
        Self {
            offline,
            cordoned: AtomicBool::default(),
            failure: OnceLock::new(),
            on_failure: Box::new(on_failure),
        }
    }

    /// Whether a write or fsync has failed in the directory.
    #[must_use]
    #[inline]
    pub fn is_offline(&self) -> bool {
        self.offline.load(Ordering::Relaxed)
    }

    /// Whether new partitions avoid the directory.
    #[must_use]
    pub fn is_cordoned(&self) -> bool {
        self.cordoned.load(Ordering::Relaxed)
    }

    /// Cordons the directory, or lifts the cordon.
    pub fn set_cordoned(&self, is_cordoned: bool) {
        self.cordoned.store(is_cordoned, Ordering::Relaxed);
    }

    /// The first failure, if there was one.
    #[must_use]
    pub fn failure(&self) -> Option<&StorageError> {
        self.failure.get()
    }

    /// Takes the directory offline until the next start, because its content is unknown after a
    /// failed write or fsync.
    pub fn set_offline(&self, failure: &StorageError) {
        if !self.offline.swap(true, Ordering::SeqCst) {
            let _ = self.failure.set(failure.clone());
            (self.on_failure)(failure);
        }
    }
}

/// Calls `Log::release_preallocated` for all logs of a directory, on every shard.
pub type SpaceReclaimer = Rc<dyn Fn() -> Pin<Box<dyn Future<Output = ()>>>>;

/// The resources that one shard's logs in one log directory share.
pub struct LogDir {
    path: PathBuf,
    /// The directory id from the superblock.
    id: Cell<DirectoryId>,
    pub(crate) direct: bool,
    pub(crate) cache: Rc<TailCache>,
    pub(crate) journal: Option<Rc<Journal>>,
    pub(crate) policy: Rc<PolicyLink>,
    /// The number of logs that have been opened here.
    pub(crate) logs_opened: Cell<u32>,
    pub(crate) health: Arc<Health>,
    reserve: Arc<Reserve>,
    space_reclaimer: RefCell<Option<SpaceReclaimer>>,
    /// A pool of block-sized buffers. A segment's partial last block is copied into one and written
    /// from there, because appends continue during the write.
    pub(crate) blocks: RefCell<ChunkPool>,
    /// Reused buffers for large reads, because mapping a buffer costs more than the read. They are
    /// in huge pages, which a direct read pins in less than half the CPU time.
    pub(crate) windows: RefCell<ChunkPool>,
    /// The maximum number of unused read buffers that the `windows` pool keeps for reuse.
    pub(crate) windows_kept: Cell<usize>,
    /// Reusable vectors for segment writes and for journal appends. A pool needs only as many as
    /// are in use at once, instead of some in each of thousands of logs.
    pub(crate) piece_lists: RefCell<Vec<Vec<DiskRange>>>,
    pub(crate) shared_lists: RefCell<Vec<Vec<SharedBytes>>>,
    /// Where a read of each partition last hit corruption: the segment's base offset, and a range
    /// of positions in it.
    pub(crate) corruptions: RefCell<BTreeMap<TopicPartition, (Offset, RangeInclusive<u32>)>>,
    /// Limits the bytes that this shard's logs in the directory have written without an fsync.
    pub(crate) sync_behind: Rc<SyncBehind>,
    pacer: RefCell<Arc<Pacer>>,
    /// The queue of the logs that write in the background.
    pub(crate) background_writes: Rc<Turns<()>>,
    /// Its reference count is the number of flushes without an fsync in progress, plus one.
    pub(crate) writing: Rc<()>,
    /// The same for the flushes that fsync their segment.
    pub(crate) syncing: Rc<()>,
    /// Set when recovery of a log leaves data that may not be durable. `sync_recovered` clears it.
    pub(crate) needs_sync: Cell<bool>,
    /// Whether the last shutdown was unclean.
    pub(crate) was_unclean: Cell<bool>,
    /// The segments that an older release wrote, if one has used the node's directories.
    pub(crate) upgrade: RefCell<Option<Arc<Upgrade>>>,
    /// The permits that limit how many files this shard's logs in the directory have open.
    files: Rc<Budget>,
    /// The logs that keep files open, each once, oldest first. It may include dropped logs.
    kept_open: RefCell<VecDeque<Weak<dyn Tenant>>>,
    /// The length at which `kept_open` is next purged of dropped logs.
    kept_open_max: Cell<usize>,
    /// Its reference count is the number of segment files that fetch responses hold for
    /// zero-copy sends, plus one.
    loans: Arc<()>,
    loans_max: Cell<usize>,
}

impl LogDir {
    /// Creates the shared state for the logs in `partitions` under `path`. `direct` bypasses the
    /// page cache where the file system allows it.
    #[must_use]
    pub fn new(
        path: &Path,
        direct: bool,
        cache: &Rc<TailCache>,
        journal: Option<Rc<Journal>>,
        health: Arc<Health>,
    ) -> Rc<Self> {
        Self::with_reserve(path, direct, cache, journal, health, Arc::default())
    }

    /// Limits the buffers of large reads, about 1 MiB each, that are kept for reuse.
    pub fn keep_read_buffers(&self, count: usize) {
        assert!(count > 0, "large reads reuse at least one buffer");
        self.windows_kept.set(count);
        self.windows.replace(ChunkPool::of_huge_pages(WINDOW_BYTES, count, 0));
    }

    /// Creates the state that a shard's logs in one log directory share, as `new` does, with
    /// `reserve` as the disk space that is set aside for deletions on a full disk.
    #[must_use]
    pub fn with_reserve(
        path: &Path,
        direct: bool,
        cache: &Rc<TailCache>,
        journal: Option<Rc<Journal>>,
        health: Arc<Health>,
        reserve: Arc<Reserve>,
    ) -> Rc<Self> {
        Rc::new(Self {
            path: path.to_owned(),
            id: Cell::default(),
            direct,
            cache: Rc::clone(cache),
            policy: journal.as_ref().map(|journal| Rc::clone(&journal.policy)).unwrap_or_default(),
            logs_opened: Cell::new(0),
            journal,
            health,
            reserve,
            space_reclaimer: RefCell::default(),
            blocks: RefCell::new(ChunkPool::new(DISK_BLOCK_BYTES, 64, 0)),
            windows: RefCell::new(ChunkPool::of_huge_pages(WINDOW_BYTES, WINDOWS_KEPT, 0)),
            windows_kept: Cell::new(WINDOWS_KEPT),
            piece_lists: RefCell::default(),
            shared_lists: RefCell::default(),
            corruptions: RefCell::default(),
            sync_behind: SyncBehind::new(),
            pacer: RefCell::default(),
            background_writes: Rc::default(),
            writing: Rc::default(),
            syncing: Rc::default(),
            needs_sync: Cell::new(false),
            was_unclean: Cell::new(false),
            upgrade: RefCell::default(),
            files: Budget::new(OPEN_FILES_MAX),
            kept_open: RefCell::default(),
            kept_open_max: Cell::new(KEPT_OPEN_MAX),
            loans: Arc::default(),
            loans_max: Cell::new(OPEN_FILES_MAX / 4),
        })
    }

    /// Makes this shard follow the write policy, the pacer and the limit on unsynced bytes that all
    /// shards of the directory share.
    pub fn share_policy(&self, policy: &Arc<SharedPolicy>, shard: usize) {
        self.policy.join(policy, shard);
        self.pacer.replace(Arc::clone(&policy.pacer));
        self.sync_behind.join(&policy.unsynced);
    }

    /// The path of the log directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory id.
    #[must_use]
    pub fn id(&self) -> DirectoryId {
        self.id.get()
    }

    /// Sets the directory id. It must be called before any append.
    pub fn set_id(&self, id: DirectoryId) {
        self.id.set(id);
    }

    /// Sets whether the last shutdown was unclean. It must be called before any log is opened.
    pub fn set_unclean(&self, was_unclean: bool) {
        self.was_unclean.set(was_unclean);
    }

    /// Whether the last shutdown was unclean.
    #[must_use]
    pub fn was_unclean(&self) -> bool {
        self.was_unclean.get()
    }

    /// This shard's journal in the directory, unless the journal is disabled.
    #[must_use]
    pub fn journal(&self) -> Option<&Rc<Journal>> {
        self.journal.as_ref()
    }

    /// The pacer of the directory's background I/O.
    #[must_use]
    pub fn pacer(&self) -> Ref<'_, Arc<Pacer>> {
        self.pacer.borrow()
    }

    /// Runs a background operation on about `bytes`, and then pauses if producers need the disk.
    pub async fn paced<T>(&self, bytes: usize, operation: impl Future<Output = T>) -> T {
        let pacer = Arc::clone(&self.pacer());
        pacer.paced(bytes, operation).await
    }

    /// Whether the directory is online.
    #[must_use]
    pub fn health(&self) -> &Arc<Health> {
        &self.health
    }

    /// The partitions in which a read hit corruption that is not repaired yet. Some may have been
    /// deleted since.
    #[must_use]
    pub fn corrupt_partitions(&self) -> Vec<TopicPartition> {
        self.corruptions.borrow().keys().copied().collect()
    }

    /// The disk space that is reserved for operations that free space.
    #[must_use]
    pub fn reserve(&self) -> &Reserve {
        &self.reserve
    }

    /// Sets the callback that frees preallocated space. A log flush runs it before failing for lack
    /// of disk space.
    pub fn set_space_reclaimer(&self, reclaimer: SpaceReclaimer) {
        let before = self.space_reclaimer.replace(Some(reclaimer));
        assert!(before.is_none(), "a directory has one reclaimer on each shard");
    }

    pub(crate) fn space_reclaimer(&self) -> Option<SpaceReclaimer> {
        self.space_reclaimer.borrow().clone()
    }

    /// Creates the directory of a new partition. It is durable after `sync_names`.
    ///
    /// # Errors
    /// An I/O error, or the directory exists and is not empty.
    pub fn create_partition_dir(&self, partition: TopicPartition) -> Result<(), StorageError> {
        let dir = self.partition_path(partition);
        match fs::create_dir(&dir) {
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
                let names =
                    fs::list(&dir).map_err(|error| StorageError::of(&dir, "list", &error))?;
                if names.is_empty() { Ok(()) } else { Err(StorageError::of(&dir, "mkdir", &error)) }
            }
            created => created.map_err(|error| StorageError::of(&dir, "mkdir", &error)),
        }
    }

    /// Whether this shard's tail cache exceeds its memory budget.
    #[must_use]
    pub fn cache_is_over_budget(&self) -> bool {
        self.cache.is_over_budget()
    }

    /// The directory of a partition.
    #[must_use]
    pub fn partition_path(&self, partition: TopicPartition) -> PathBuf {
        self.path.join("partitions").join(partition.to_string())
    }

    /// Makes everything that recovery found or wrote durable, with one syncfs. Call it after
    /// `Log::open` of all logs, before any of them is used and before the journal starts.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn sync_recovered(&self) -> Result<(), StorageError> {
        if !self.needs_sync.get() {
            return Ok(());
        }
        let synced = fs::sync_file_system(&self.path).await;
        synced.map_err(|error| StorageError::of(&self.path, "syncfs", &error))?;
        // Cleared only on success, so that a retry syncs again.
        self.needs_sync.set(false);
        Ok(())
    }

    /// Limits the number of files that this shard's logs in the directory have open; the default is
    /// 2,000. With fewer files than active logs, each write opens one file and closes another. With
    /// fewer than concurrent writes, the writes wait.
    pub fn keep_open(&self, files: usize) {
        assert!(files > 0, "the limit on open files is positive");
        self.files.set_max(files);
        self.loans_max.set(files / 16);
        while self.files.held() > files && self.close_oldest() {}
    }

    /// Returns a permit for fetch responses to hold ranges of one more segment, or `None` at the
    /// limit. A range keeps the file open after its log has closed it, so consumers that do not
    /// read could otherwise use up the file descriptors.
    pub(crate) fn loan(&self) -> Option<Arc<()>> {
        (Arc::strong_count(&self.loans) <= self.loans_max.get()).then(|| Arc::clone(&self.loans))
    }

    /// Closes the files of the log that has kept its files open longest, if there is one.
    fn close_oldest(&self) -> bool {
        let Some(oldest) = self.kept_open.borrow_mut().pop_front() else { return false };
        if let Some(oldest) = oldest.upgrade() {
            oldest.marks().is_kept_open.set(false);
            oldest.close_files();
        }
        true
    }

    /// Sets how many bytes may be written without an fsync, approximately; the default is 64 MiB.
    /// Recovery must read these bytes.
    pub fn set_unsynced_bytes_max(&self, bytes: u64) {
        self.sync_behind.set_bytes_max(bytes);
    }

    /// Waits for a permit to open one more file. If none is free, `log` closes its own idle files
    /// first, so that it never waits for a permit that it holds. Then other logs close theirs,
    /// oldest first. The caller must not be using another file.
    pub(crate) async fn acquire_file_permit(&self, log: &impl Tenant) -> Held {
        if !self.files.has_room(1) {
            log.close_files();
        }
        while !self.files.has_room(1) && self.close_oldest() {}
        self.files.take(1).await
    }

    /// Whether a log may keep a file open after use. It may not while other logs wait for a permit,
    /// because those have already closed all idle files and would not close this one.
    pub(crate) fn may_keep_open(&self, log: &impl Tenant) -> bool {
        if self.files.has_waiters() {
            return false;
        }
        if !log.marks().is_kept_open.replace(true) {
            let mut kept = self.kept_open.borrow_mut();
            if kept.len() >= self.kept_open_max.get() {
                kept.retain(|log| log.strong_count() > 0);
                self.kept_open_max.set(KEPT_OPEN_MAX.max(2 * kept.len()));
            }
            kept.push_back(log.weak_tenant());
        }
        true
    }

    /// Fsyncs the `partitions` directory, which makes its entries durable. Call it after
    /// `Log::create`, before the log is used.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn sync_names(&self) -> Result<(), StorageError> {
        let partitions = self.path.join("partitions");
        let synced = fs::sync_dir(&partitions).await;
        synced.map_err(|error| StorageError::of(&partitions, "sync", &error))
    }
}

/// The directory that holds deleted partitions until their files are removed.
fn deleted_path(data_dir: &Path) -> PathBuf {
    data_dir.join("deleted")
}

/// Removes a partition from a log directory with one rename, whatever its size. The removal is
/// durable after `LogDir::sync_names`, and `sweep_deleted` frees the space. A missing partition is
/// not an error.
///
/// # Errors
/// An I/O error.
pub(crate) async fn remove_partition(
    data_dir: &Path,
    partition: TopicPartition,
) -> Result<(), StorageError> {
    remove_named(data_dir, &partition.to_string())
}

/// Removes the subdirectory `name` of `partitions` by renaming it into `deleted`, where
/// `sweep_deleted` frees its space. A missing subdirectory is not an error.
pub(crate) fn remove_named(data_dir: &Path, name: &str) -> Result<(), StorageError> {
    let from = data_dir.join("partitions").join(name);
    let deleted = deleted_path(data_dir);
    let is_gone = |error: &std::io::Error| error.kind() == std::io::ErrorKind::NotFound;
    // On a full disk the rename may fail for lack of space. The directory is then removed
    // immediately.
    let moved = fs::create_dir_all(&deleted).and_then(|()| fs::rename(&from, &deleted.join(name)));
    match moved {
        Err(error) if !is_gone(&error) => match fs::remove_dir_all(&from) {
            Err(error) if !is_gone(&error) => Err(StorageError::of(&from, "unlink", &error)),
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}

/// Removes the files of deleted partitions one at a time, without blocking the shard. Files that
/// cannot be removed are left for the next start.
pub async fn sweep_deleted(data_dir: &Path) {
    let deleted = deleted_path(data_dir);
    let mut slice = Slice::begin();
    for name in fs::list(&deleted).unwrap_or_default() {
        slice.yield_if_over().await;
        let dir = deleted.join(name);
        for file in fs::list(&dir).unwrap_or_default() {
            let _ = fs::remove_large_file(&dir.join(file)).await;
        }
        // A staged copy has a further level of directories.
        let _ = fs::remove_dir(&dir).or_else(|_| fs::remove_dir_all(&dir));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Log;
    use model::record_batch::BatchBuilder;
    use model::{Compression, LeaderEpoch, LogSettings, PartitionIndex, RecordBatch, TopicId};
    use runtime::simulated::{Disk, Simulation};
    use runtime::{Io, Runtime};

    #[test]
    fn dropped_logs_stop_counting_against_the_open_file_limit_and_leave_the_open_log_list() {
        let machine = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        let body = async {
            let data = Path::new("/d");
            fs::create_dir_all(&data.join("partitions")).unwrap();
            let home = LogDir::new(data, true, &TailCache::new(0), None, Arc::default());
            let mut builder = BatchBuilder::default();
            builder.begin(0);
            builder.push(0, None, Some(b"a record"), &[]);
            let bytes = builder.finish(Compression::None).to_vec();
            let batch = RecordBatch::validate_produced(&bytes, 1 << 20).unwrap();
            for number in 0..1000 {
                let partition = TopicPartition {
                    topic_id: TopicId([1; 16]),
                    partition: PartitionIndex(number),
                };
                let log = Log::create(&home, partition, LogSettings::default()).unwrap();
                for _ in 0..3 {
                    log.append(batch, log.log_end(), LeaderEpoch(1)).unwrap();
                    log.flush(false).await.unwrap();
                    log.close_files();
                }
            }
            assert!(home.kept_open.borrow().len() <= KEPT_OPEN_MAX);
            assert!(home.files.has_room(OPEN_FILES_MAX / 2), "the file permits were released");
        };
        machine.block_on(body).unwrap();
    }
}
