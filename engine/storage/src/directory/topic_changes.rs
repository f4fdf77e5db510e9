//! Applies a change of topics to the catalog and to every shard. Either nothing changes, or the
//! whole change is durable.
//!
//! The order is: partition directories, then the catalog, then the shards. A topic in the catalog
//! therefore has its directories. A deleted topic stays in the deleted list until no directory
//! holds any of its files.

use crate::StorageError;
use crate::directory::catalog::Catalog;
use crate::directory::catalog_append::{self, NotAppended};
use crate::directory::catalog_change::CatalogChange;
use crate::directory::log_dir::LogDir;
use crate::directory::reserve::with_reserve;
use crate::directory::small_files::{generation_of, is_corrupt};
use model::{Topic, TopicPartition};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

/// The catalog size from which changes are appended to its files. A smaller catalog takes at most
/// two blocks, and is replaced as a whole.
const APPEND_FROM_BYTES: u64 = 8 * 1024;
/// The catalog files are rewritten once their appended changes exceed both this size and twice the
/// size of the catalog itself.
const REWRITE_FROM_BYTES: u64 = 1024 * 1024;

/// The partition replicas that a topic change adds to and removes from this broker.
#[derive(Debug, Default)]
pub struct PartitionChanges {
    /// The partitions that did not exist before.
    pub new: BTreeSet<TopicPartition>,
    /// The partitions that no longer exist.
    pub gone: BTreeSet<TopicPartition>,
}

/// A change of the topics that is being applied to the catalog and the shards.
#[derive(Debug)]
pub struct TopicChange {
    /// The catalog after the change.
    pub catalog: Catalog,
    /// The partitions that the shards must create and remove for this change.
    pub partitions: Arc<PartitionChanges>,
}

/// The sizes of the catalog's files.
#[derive(Clone, Copy)]
struct Sizes {
    /// The size of each catalog file when it was last rewritten, before any appended changes.
    base: u64,
    now: u64,
}

/// A function that shortens the catalog's list of metadata records (ACLs, users, configuration) by
/// dropping those that later records undo. It is asynchronous so that a large catalog does not
/// block the shard.
pub type Condense = fn(Records) -> Pin<Box<dyn Future<Output = Records>>>;
type Records = Arc<Vec<Vec<u8>>>;

/// A step that each shard performs when topics are created, changed or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicStep {
    /// Creates the directories of the new partitions with `LogManager::prepare`.
    Prepare,
    /// Removes the directories of the new partitions with `LogManager::roll_back`, because the
    /// topic change failed.
    RollBack,
    /// Opens the new partitions and removes the deleted ones.
    Adopt,
}

/// The reason why the topics were not changed.
#[derive(Debug)]
pub enum NotChanged<E> {
    /// The caller's function rejected the change.
    Refused(E),
    /// A disk error. The topics are unchanged, and the directories that failed are offline.
    Disk(StorageError),
}

/// The catalog of a running node. The caller ensures that there is one change at a time.
pub struct CatalogStore {
    /// The catalog in memory, without the changes that are still in `appended`.
    catalog: RefCell<Catalog>,
    /// The changes that are already durable in the catalog files but not yet applied to `catalog`.
    /// They are applied when the whole catalog is next needed.
    appended: RefCell<Vec<CatalogChange>>,
    /// Whether all directories that may hold partitions were present at startup.
    is_complete: bool,
    /// Whether every online directory holds a copy of the catalog, which it must before it gets
    /// partitions.
    is_everywhere: Cell<bool>,
    /// Whether no log directory holds any files of the topics in the catalog's list of deleted
    /// topics, so that the next change may clear that list.
    is_swept: Cell<bool>,
    /// The sizes of the catalog files. They are `None` unless this process has stored the current
    /// catalog, so that all its files are known to be durable.
    sizes: Cell<Option<Sizes>>,
    /// A catalog of at least this size gets its changes appended.
    pub append_from_bytes: u64,
    /// The function that drops superseded metadata records from `Catalog::secured` before each
    /// rewrite of the catalog files.
    pub condense: Condense,
}

impl CatalogStore {
    /// Continues with the catalog that recovery loaded.
    pub(crate) fn new(catalog: Catalog, is_complete: bool, is_everywhere: bool) -> Self {
        Self {
            is_swept: Cell::new(catalog.deleted.is_empty()),
            catalog: RefCell::new(catalog),
            appended: RefCell::default(),
            is_complete,
            is_everywhere: Cell::new(is_everywhere),
            sizes: Cell::new(None),
            append_from_bytes: APPEND_FROM_BYTES,
            condense: |records| Box::pin(std::future::ready(records)),
        }
    }

    /// A copy of the current catalog.
    pub fn snapshot(&self) -> Catalog {
        let mut catalog = self.catalog.borrow_mut();
        catalog.apply(self.appended.take());
        catalog.clone()
    }

    /// Rewrites the catalog files if one is corrupt, missing or outdated. Returns that file, with
    /// the result of the rewrite.
    pub async fn scrub(&self, homes: &[Rc<LogDir>]) -> Option<(PathBuf, Result<(), StorageError>)> {
        let generation = self.catalog.borrow().generation + self.appended.borrow().len() as u64;
        let online =
            homes.iter().filter(|home| !home.health().is_offline() && self.is_everywhere.get());
        for path in Catalog::paths(&Vec::from_iter(online.map(|home| home.path()))) {
            if is_corrupt(&path, |bytes| generation_of(&bytes) == Some(generation)).await {
                return Some((path, self.rewrite(self.snapshot(), homes, &Cell::new(false)).await));
            }
        }
        None
    }

    /// Stores a catalog change and applies it on all shards, at a cost that does not depend on the
    /// size of the catalog. `homes` are the log directories, and `on_shard` performs a step on a
    /// shard. The inner error means that the change is durable, but that a shard could not apply
    /// all of it.
    ///
    /// # Errors
    /// Nothing was changed.
    pub async fn apply(
        &self,
        (mut change, partitions): (CatalogChange, &PartitionChanges),
        homes: &[Rc<LogDir>],
        shards: usize,
        on_shard: impl AsyncFn(usize, TopicStep) -> Result<(), StorageError>,
    ) -> Result<Result<(), StorageError>, StorageError> {
        assert!(!change.forgets_deleted, "only the store knows what the directories hold");
        assert_ne!(change, CatalogChange::default(), "each generation changes something");
        change.forgets_deleted = self.is_swept.get();
        let store = async |is_stored: &Cell<bool>| {
            if self.append(&change, homes, is_stored).await {
                self.appended.borrow_mut().push(change);
                return Ok(());
            }
            let mut catalog = self.snapshot();
            catalog.apply(vec![change]);
            self.rewrite(catalog, homes, is_stored).await
        };
        self.commit((store, partitions), homes, shards, on_shard).await
    }

    /// Lets `change` edit a copy of the whole catalog, stores the result, and creates or removes
    /// partitions on all shards to match it, as `apply` does.
    ///
    /// # Errors
    /// Nothing was changed.
    pub async fn change<E>(
        &self,
        change: impl FnOnce(&mut Catalog) -> Result<(), E>,
        homes: &[Rc<LogDir>],
        shards: usize,
        on_shard: impl AsyncFn(usize, TopicStep, &Arc<TopicChange>) -> Result<(), StorageError>,
    ) -> Result<Result<(), StorageError>, NotChanged<E>> {
        let before = self.snapshot();
        let mut catalog = before.clone();
        change(&mut catalog).map_err(NotChanged::Refused)?;
        if catalog == before {
            return Ok(Ok(()));
        }
        catalog.generation += 1;
        if self.is_swept.get() {
            catalog.deleted.clear();
        }
        let ids: BTreeSet<_> = catalog.topics.iter().map(|topic| topic.id).collect();
        let gone = before.topics.iter().map(|topic| topic.id).filter(|id| !ids.contains(id));
        catalog.deleted.extend(gone);
        catalog.deleted.sort_unstable();
        catalog.deleted.dedup();
        catalog.prune_placement();
        let (known, now): (BTreeSet<_>, BTreeSet<_>) =
            (before.ids().collect(), catalog.ids().collect());
        let partitions = Arc::new(PartitionChanges { new: &now - &known, gone: &known - &now });
        assert_eq!(catalog.generation, before.generation + 1, "each change is one generation");
        let is_deleted = |topic: &Topic| catalog.deleted.binary_search(&topic.id).is_ok();
        assert!(!catalog.topics.iter().any(is_deleted), "no existing topic is listed as deleted");
        let change = Arc::new(TopicChange { catalog, partitions });
        let store = async |is_stored: &Cell<bool>| {
            let catalog = change.catalog.clone();
            if let Some(delta) = before.change_to(&catalog)
                && self.append(&delta, homes, is_stored).await
            {
                self.catalog.replace(catalog);
                return Ok(());
            }
            self.rewrite(catalog, homes, is_stored).await
        };
        let on_shard = async |to, step| on_shard(to, step, &change).await;
        let committed = self.commit((store, &change.partitions), homes, shards, on_shard).await;
        committed.map_err(NotChanged::Disk)
    }

    /// Creates the directories of new partitions, calls `store` to make the catalog change durable,
    /// and then has every shard open and remove its partitions. `store` sets its argument once a
    /// catalog file may contain the change.
    async fn commit(
        &self,
        (store, change): (
            impl AsyncFnOnce(&Cell<bool>) -> Result<(), StorageError>,
            &PartitionChanges,
        ),
        homes: &[Rc<LogDir>],
        shards: usize,
        on_shard: impl AsyncFn(usize, TopicStep) -> Result<(), StorageError>,
    ) -> Result<Result<(), StorageError>, StorageError> {
        assert!(change.new.is_disjoint(&change.gone), "no partition is both added and removed");
        let is_stored = Cell::new(false);
        let created = async {
            if !change.new.is_empty() {
                // Recovery rejects a directory that has partitions but no catalog, and the catalog
                // could not be stored at startup.
                if !self.is_everywhere.get() {
                    self.rewrite(self.snapshot(), homes, &Cell::new(false)).await?;
                }
                for shard in 0..shards {
                    on_shard(shard, TopicStep::Prepare).await?;
                }
            }
            store(&is_stored).await
        };
        if let Err(error) = created.await {
            // If any copy of the catalog may have the change, the next start may list the topics.
            // Their directories must stay, and the broker must not go on as if nothing had changed.
            if is_stored.get() {
                homes.iter().for_each(|home| home.health().set_offline(&error));
            } else if !change.new.is_empty() {
                for shard in 0..shards {
                    let _ = on_shard(shard, TopicStep::RollBack).await;
                }
            }
            return Err(error);
        }
        self.is_swept.set(false);
        let mut result = Ok(());
        for shard in 0..shards {
            result = on_shard(shard, TopicStep::Adopt).await.and(result);
        }
        let all_there = self.is_complete && homes.iter().all(|home| !home.health().is_offline());
        self.is_swept.set(result.is_ok() && all_there);
        Ok(result)
    }

    /// Appends `change` to the catalog files in all online directories. Returns false if the
    /// catalog must be rewritten instead. The rewrite also repairs a truncated file, and takes a
    /// failed directory offline.
    async fn append(
        &self,
        change: &CatalogChange,
        homes: &[Rc<LogDir>],
        is_stored: &Cell<bool>,
    ) -> bool {
        let online = homes.iter().filter(|home| !home.health().is_offline());
        let dirs: Vec<&Path> = online.map(|home| home.path()).collect();
        let generation = self.catalog.borrow().generation + self.appended.borrow().len() as u64 + 1;
        let Some((Sizes { base, now }, bytes)) = self.sizes.get().zip(change.encode(generation))
        else {
            return false;
        };
        assert!(
            base <= now && self.is_everywhere.get(),
            "every copy is a rewrite with its appends"
        );
        let next = now + bytes.len() as u64;
        if dirs.is_empty()
            || base < self.append_from_bytes
            || next - base > REWRITE_FROM_BYTES.max(2 * base)
        {
            return false;
        }
        let appended = catalog_append::append(&dirs, now, &bytes).await;
        self.sizes.set(appended.is_ok().then_some(Sizes { base, now: next }));
        is_stored.set(appended != Err(NotAppended::Unchanged));
        appended.is_ok()
    }

    async fn rewrite(
        &self,
        mut catalog: Catalog,
        homes: &[Rc<LogDir>],
        is_stored: &Cell<bool>,
    ) -> Result<(), StorageError> {
        assert!(self.appended.borrow().is_empty(), "the catalog has all appended changes");
        assert!(catalog.generation >= self.catalog.borrow().generation, "generations only grow");
        self.sizes.set(None);
        catalog.secured = (self.condense)(catalog.secured).await;
        store_everywhere(&catalog, homes, is_stored).await?;
        let bytes = catalog.encode().map(|bytes| bytes.len() as u64);
        self.sizes.set(bytes.map(|bytes| Sizes { base: bytes, now: bytes }));
        self.is_everywhere.set(true);
        self.catalog.replace(catalog);
        Ok(())
    }
}

/// Stores the catalog in all online directories. One success is enough: a directory that fails
/// keeps an older catalog and goes offline. `is_stored` is set once a catalog file may have been
/// replaced.
async fn store_everywhere(
    catalog: &Catalog,
    homes: &[Rc<LogDir>],
    is_stored: &Cell<bool>,
) -> Result<(), StorageError> {
    let online: Vec<&Rc<LogDir>> =
        homes.iter().filter(|home| !home.health().is_offline()).collect();
    if online.is_empty() {
        return Err(StorageError::Offline);
    }
    let paths: Vec<&Path> = online.iter().map(|home| home.path()).collect();
    let store = async || catalog.store(&paths).await;
    let mut stored = store().await;
    for home in &online {
        if stored.as_ref().is_err_and(StorageError::is_full) {
            stored = with_reserve(home.reserve(), store).await;
        }
    }
    if stored.as_ref().is_err_and(StorageError::is_full) {
        // The reserved disk space is used up, and this change may be the deletion that frees space.
        stored = catalog.overwrite(&paths).await.map_or(stored, Ok);
    }
    let failed = stored?;
    is_stored.set(true);
    for (path, error) in &failed {
        let home = online
            .iter()
            .find(|home| home.path() == path)
            .expect("the failed directory was online");
        home.health().set_offline(error);
    }
    match failed.into_iter().next() {
        Some((_, error)) if online.iter().all(|home| home.health().is_offline()) => Err(error),
        _ => Ok(()),
    }
}
