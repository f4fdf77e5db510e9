//! Reads the log directories of a node at startup, and merges their contents.
//!
//! In: paths. Out: the catalog, the replayed journals, and the directory of each partition.
//! Recovery never creates a partition, and removes records only of topics that the catalog lists as
//! deleted. A partition that is in no directory stays offline, and a partition of an unknown topic
//! is kept.

use crate::StorageError;
use crate::directory::catalog::{Catalog, LoadedCatalog};
use crate::directory::data_dir::DataDir;
use crate::directory::high_watermarks::HighWatermarks;
use crate::directory::log_dir::remove_partition;
use crate::directory::moves;
use crate::directory::reserve::{Reserve, with_reserve};
use crate::directory::topic_changes::CatalogStore;
use crate::directory::upgrade::Upgrade;
use crate::journal::known::KnownJournals;
use crate::journal::replay::{PartitionNotes, Replay, replay_within};
use crate::log::examination::Examination;
use crate::log::left_tails::LeftTails;
use model::limits::PARTITIONS_PER_TOPIC_MAX;
use model::{BrokerId, DirectoryId, TopicId, TopicPartition};
use runtime::{fs, timer};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const TRIES: usize = 5;
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The location of a partition's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// In the log directory with this index.
    In(usize),
    /// In several log directories, each with records. The partition stays offline.
    InSeveral(Vec<PathBuf>),
}

/// One usable log directory.
pub struct FoundDir {
    /// The locked directory.
    pub dir: DataDir,
    /// The replayed contents of its journals.
    pub replay: Replay,
    /// The disk space that the directory reserves for recovery and deletions on a full disk.
    pub reserve: Arc<Reserve>,
}

/// The input that all shards need to open their logs. The vectors are indexed by log directory.
#[derive(Default)]
pub struct Recovery {
    /// The replayed journals of each directory.
    pub replays: Vec<Replay>,
    /// The location of each partition of the catalog that was found.
    pub places: BTreeMap<TopicPartition, Place>,
    /// The records that the previous process left in the shared-memory tail cache.
    pub left: Arc<LeftTails>,
    /// The high watermark checkpoint of each directory.
    pub committed: Vec<HighWatermarks>,
    /// The directories that get new partitions last, because they may be bare mount points.
    pub avoided: Vec<usize>,
    /// The topics that the catalog listed as deleted.
    pub deleted: Vec<TopicId>,
}

/// The result of reading the log directories at startup.
pub struct Found {
    /// The usable directories. There is at least one.
    pub dirs: Vec<FoundDir>,
    /// The unusable directories, with their errors.
    pub failed: Vec<(PathBuf, StorageError)>,
    /// The merged catalog.
    pub catalog: Catalog,
    /// The location of each partition of the catalog that was found.
    pub places: BTreeMap<TopicPartition, Place>,
    /// Log messages for the operator.
    pub warnings: Vec<String>,
    /// Whether every usable directory holds the current catalog.
    is_stored: bool,
    /// The topics that the catalog listed as deleted.
    deleted: Vec<TopicId>,
}

impl Found {
    /// Splits this result into the log directories, each with its reserved disk space, and the
    /// input for opening their logs.
    #[must_use]
    pub fn split(self) -> (Vec<(DataDir, Arc<Reserve>)>, Recovery) {
        let (mut dirs, mut replays) = (Vec::new(), Vec::new());
        for FoundDir { dir, replay, reserve } in self.dirs {
            dirs.push((dir, reserve));
            replays.push(replay);
        }
        (
            dirs,
            Recovery { replays, places: self.places, deleted: self.deleted, ..Recovery::default() },
        )
    }

    /// Creates the store through which all later catalog changes go.
    #[must_use]
    pub fn catalog_store(&self) -> CatalogStore {
        CatalogStore::new(self.catalog.clone(), self.is_complete(), self.is_stored)
    }

    /// The directories that may be the mount point of an absent volume: they have no partition,
    /// while a directory is missing and a partition was not found.
    #[must_use]
    pub fn bare_mount_points(&self) -> Vec<usize> {
        let lacks = !has_all_directories(&self.catalog, &self.dirs)
            && self.catalog.ids().any(|id| !self.places.contains_key(&id));
        let is_bare = |number: &usize| self.places.values().all(|at| *at != Place::In(*number));
        (0..self.dirs.len()).filter(|number| lacks && is_bare(number)).collect()
    }

    /// Whether all directories that may hold partitions are present and usable.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.failed.is_empty() && has_all_directories(&self.catalog, &self.dirs)
    }
}

/// Locks and reads the directories, and completes or rolls back what the previous process left
/// unfinished.
///
/// # Errors
/// No directory is usable, or one belongs to another node or cluster. The text has the remedy.
pub async fn find(paths: &[PathBuf], node_id: BrokerId) -> Result<Found, StorageError> {
    find_within(paths, node_id, usize::MAX).await
}

/// Locks and reads the log directories at startup as `find` does, but keeps at most
/// `journal_bytes_max` of journaled appends in memory, also while `LogManager::open` reads more.
///
/// # Errors
/// No directory is usable, or one belongs to another node or cluster.
pub async fn find_within(
    paths: &[PathBuf],
    node_id: BrokerId,
    journal_bytes_max: usize,
) -> Result<Found, StorageError> {
    let bytes_max = journal_bytes_max / paths.len().max(1);
    let (opened, mut failed) = DataDir::open_all(paths, node_id).await?;
    let mut dirs: Vec<FoundDir> = Vec::new();
    let mut listed: Vec<Vec<TopicPartition>> = Vec::new();
    for dir in opened {
        match retry_transient(async || read_directory(&dir, bytes_max).await).await {
            Ok((replay, partitions)) => {
                let reserve = Arc::new(Reserve::of(dir.path()));
                dirs.push(FoundDir { dir, replay, reserve });
                listed.push(partitions);
            }
            Err(error) => failed.push((dir.path().to_owned(), error)),
        }
    }
    let LoadedCatalog { mut catalog, corrupt: damaged, renamed, needs_rewrite: mut is_behind } =
        load_catalog(&mut dirs, &mut listed, &mut failed).await?;
    recover_moves(&catalog, &mut dirs, &mut listed, &mut failed).await?;
    load_upgrade(&mut dirs, &listed).await;
    let mut warnings = Vec::new();
    for path in damaged {
        warnings.push(format!(
            "A copy of the catalog is corrupt; the broker uses another copy. path={}",
            path.display()
        ));
    }
    for (old, new) in renamed {
        warnings.push(format!(
            "Two topics were created with one name while different log directories were offline; \
             the topic from the older catalog was renamed. topic={old} new_name={new}"
        ));
    }
    let (none, places, deleted) = (Catalog::default(), BTreeMap::new(), catalog.deleted.clone());
    let mut found =
        Found { dirs, failed, catalog: none, places, warnings, is_stored: true, deleted };
    is_behind |= found.place_partitions(&mut catalog, &listed).await;
    let ids: Vec<_> = found.dirs.iter().map(|found| found.dir.superblock().directory_id).collect();
    let missing = warning_of_missing(&catalog, &ids);
    found.warnings.extend(missing.clone());
    let new: Vec<_> = ids.iter().filter(|id| !catalog.directories.contains(id)).copied().collect();
    is_behind |= !new.is_empty();
    catalog.directories.extend(new);
    if missing.is_none() && found.failed.is_empty() && !catalog.deleted.is_empty() && !is_behind {
        // Forget the deleted topics only when no directory holds them and no catalog file names
        // them. An outdated file could bring them back if the write below were interrupted.
        catalog.deleted.clear();
        is_behind = true;
    }
    if is_behind {
        catalog.generation += 1;
        found.store(&catalog).await?;
    }
    found.catalog = catalog;
    Ok(found)
}

/// The warning for the directories of the catalog that are not among `ids`.
fn warning_of_missing(catalog: &Catalog, ids: &[DirectoryId]) -> Option<String> {
    let missing = catalog.directories.iter().filter(|id| !ids.contains(id)).count();
    (missing > 0).then(|| {
        format!(
            "Log directories are missing; partitions that are in no other directory stay offline. \
             missing={missing}"
        )
    })
}

/// What a start would find in the log directories.
pub struct Examined {
    /// The usable directories. There is at least one.
    pub dirs: Vec<PathBuf>,
    /// The cluster id in their superblocks, unless all of them are new.
    pub cluster_id: Option<TopicId>,
    /// The merged catalog.
    pub catalog: Catalog,
    /// The warning that the start would log about missing directories.
    pub warning: Option<String>,
    /// The partitions of the catalog that no usable directory has.
    pub absent: Vec<TopicPartition>,
    /// The partitions of the catalog that have files in several directories.
    pub duplicated: Vec<TopicPartition>,
}

/// Applies the checks of `find` without a lock or a write, and without replaying the journals.
///
/// # Errors
/// The reason for which `find` would fail.
pub async fn examine(paths: &[PathBuf], node_id: BrokerId) -> Result<Examined, StorageError> {
    let (mut usable, mut failed) = (Vec::new(), Vec::new());
    for path in paths {
        match DataDir::examine(path, node_id).await {
            Ok(stored) => usable.push((path.as_path(), stored)),
            Err(error @ StorageError::Unusable(_)) => return Err(error),
            Err(error) => failed.push((path.clone(), error)),
        }
    }
    let stored = usable.iter().filter_map(|(path, stored)| Some((*path, stored.as_ref()?)));
    let cluster_id = DataDir::shared_cluster_id(stored)?;
    let dirs: Vec<&Path> = usable.iter().map(|(path, _)| *path).collect();
    let mut names = Vec::new();
    for root in dirs.iter().map(|dir| dir.join("partitions")) {
        let is_file = |error: std::io::Error| error.kind() == std::io::ErrorKind::NotADirectory;
        let listed = fs::list(&root).into_iter().flatten();
        names.extend(listed.filter(|name| !fs::list(&root.join(name)).is_err_and(is_file)));
    }
    let has_partitions = names.iter().any(|name| TopicPartition::parse(name).is_some());
    let catalog = merge_catalogs(&dirs, has_partitions, &failed).await?.catalog;
    let ids = usable.iter().filter_map(|(_, stored)| Some(stored.as_ref()?.directory_id));
    let warning = warning_of_missing(&catalog, &Vec::from_iter(ids));
    // A start gives a partition its name back after an interrupted move.
    let present = names.iter().filter_map(|name| TopicPartition::parse(name.split('.').next()?));
    let present = BTreeSet::from_iter(present);
    let absent = catalog.ids().filter(|id| !present.contains(id)).collect();
    let is_duplicated = |id: &TopicPartition| {
        let files = |dir: &&Path| fs::list(&dir.join("partitions").join(id.to_string())).ok();
        dirs.iter().filter_map(files).filter(|names| !names.is_empty()).count() > 1
    };
    let duplicated = catalog.ids().filter(|id| dirs.len() > 1 && is_duplicated(id)).collect();
    let dirs = dirs.into_iter().map(Path::to_owned).collect();
    Ok(Examined { dirs, cluster_id, catalog, warning, absent, duplicated })
}

/// Replays the journals of a directory as `find` does, and discards the result. It takes no lock
/// and changes no file, so the result is reliable only while no broker uses the directory.
///
/// # Errors
/// The reason for which a start would take partitions of the directory offline.
pub async fn examine_journals(path: &Path, known: &KnownJournals) -> Result<(), StorageError> {
    let replay = replay_within(path, known, false, 0).await?;
    replay.lost.map_or(Ok(()), Err)?;
    for (id, notes) in &replay.partitions {
        let path = path.join("partitions").join(id.to_string());
        // The journal's records may create a segment. `examine` reports a missing directory.
        if !notes.is_deferred && notes.appends.is_empty() && fs::list(&path).is_ok() {
            Examination::of(&path, notes).await?.missing.map_or(Ok(()), Err)?;
        }
    }
    Ok(())
}

/// Determines which segments an older release wrote, before recovery or an append changes them.
async fn load_upgrade(dirs: &mut [FoundDir], listed: &[Vec<TopicPartition>]) {
    assert_eq!(dirs.len(), listed.len(), "each directory was listed");
    let at_ms = dirs.first().map_or(-1, |found| found.dir.superblock().upgraded_ms);
    let contents = dirs.iter().zip(listed).map(|(found, ids)| {
        let durable = |id| found.replay.partitions.get(id).map(PartitionNotes::durable);
        (found.dir.path(), ids.iter().map(|id| (*id, durable(id).unwrap_or_default())).collect())
    });
    let upgrade = Upgrade::load(at_ms, contents).await;
    for found in dirs {
        found.replay.upgrade = upgrade.clone();
    }
}

/// Retries transient errors a few times. A lack of file descriptors or memory must not take a
/// directory offline.
pub(super) async fn retry_transient<T>(
    work: impl AsyncFn() -> Result<T, StorageError>,
) -> Result<T, StorageError> {
    for _ in 1..TRIES {
        match work().await {
            Err(error) if error.is_transient() => timer::sleep(RETRY_BACKOFF).await,
            other => return other,
        }
    }
    work().await
}

/// Replays the journals of a directory, sets their doubtful ends aside, and lists its partitions.
async fn read_directory(
    dir: &DataDir,
    bytes_max: usize,
) -> Result<(Replay, Vec<TopicPartition>), StorageError> {
    let partitions = dir.partitions()?;
    let mut replay =
        replay_within(dir.path(), &dir.superblock().journals, dir.was_clean(), bytes_max).await?;
    replay.set_clean(dir.was_clean());
    replay.quarantine(dir.path()).await?;
    Ok((replay, partitions))
}

/// Loads the merged catalog. A log directory whose catalog files cannot be read is moved from
/// `dirs` to `failed`.
async fn load_catalog(
    dirs: &mut Vec<FoundDir>,
    listed: &mut Vec<Vec<TopicPartition>>,
    failed: &mut Vec<(PathBuf, StorageError)>,
) -> Result<LoadedCatalog, StorageError> {
    let mut at = 0;
    while at < dirs.len() {
        let load = async || Catalog::load_all(&[dirs[at].dir.path()]).await;
        match retry_transient(load).await {
            Err(error) if !matches!(error, StorageError::Corrupt { .. }) => {
                failed.push((dirs.remove(at).dir.path().to_owned(), error));
                listed.remove(at);
            }
            _ => at += 1,
        }
    }
    let paths: Vec<&Path> = dirs.iter().map(|found| found.dir.path()).collect();
    merge_catalogs(&paths, listed.iter().any(|partitions| !partitions.is_empty()), failed).await
}

/// Loads the catalog of the usable log directories, and checks that it accounts for their data.
async fn merge_catalogs(
    paths: &[&Path],
    has_partitions: bool,
    failed: &[(PathBuf, StorageError)],
) -> Result<LoadedCatalog, StorageError> {
    if paths.is_empty() {
        return Err(failed.first().expect("there is at least one directory").1.clone());
    }
    let loaded = Catalog::load_all(paths).await?;
    if loaded.catalog.generation == 0 {
        DataDir::check_failed_are_new(failed)?;
    }
    if loaded.catalog.generation == 0 && has_partitions {
        return Err(StorageError::Unusable(format!(
            "{}: the directory holds partitions, but no copy of the catalog is readable; restore \
             catalog.0 from a backup",
            paths[0].display()
        )));
    }
    Ok(loaded)
}

/// Recovers from interrupted moves between directories. A directory in which that fails is moved to
/// `failed`.
async fn recover_moves(
    catalog: &Catalog,
    dirs: &mut Vec<FoundDir>,
    listed: &mut Vec<Vec<TopicPartition>>,
    failed: &mut Vec<(PathBuf, StorageError)>,
) -> Result<(), StorageError> {
    let mut tries = 1;
    while catalog.directories.len() > 1 || dirs.len() > 1 {
        let are_all = has_all_directories(catalog, dirs) && failed.is_empty();
        let paths: Vec<&Path> = dirs.iter().map(|found| found.dir.path()).collect();
        let Err((number, error)) = moves::recover(&paths, listed, are_all).await else { break };
        if error.is_transient() && tries < TRIES {
            tries += 1;
            timer::sleep(RETRY_BACKOFF).await;
        } else if dirs.len() == 1 {
            return Err(error);
        } else {
            failed.push((dirs.remove(number).dir.path().to_owned(), error));
            listed.remove(number);
        }
    }
    Ok(())
}

/// Whether every directory that may hold partitions is present.
fn has_all_directories(catalog: &Catalog, dirs: &[FoundDir]) -> bool {
    let is_there =
        |id: &DirectoryId| dirs.iter().any(|found| found.dir.superblock().directory_id == *id);
    catalog.directories.iter().all(is_there)
}

/// Removes a leftover partition of a deleted topic. Returns the log message.
async fn remove_deleted(dirs: &[FoundDir], data_dir: &Path, id: TopicPartition) -> String {
    for found in dirs {
        found.replay.removals.add().await;
    }
    match remove_partition(data_dir, id).await {
        Ok(()) => format!(
            "Removed a partition of a deleted topic. dir={} partition_id={id}",
            data_dir.display()
        ),
        Err(error) => {
            format!("Could not remove a partition of a deleted topic: {error}. partition_id={id}")
        }
    }
}

/// Whether the catalog lists a partition that was found on disk as one of this broker's replicas.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Listed {
    Yes,
    /// The catalog did not list the partition, because it was being added or removed, but it has
    /// records. It is listed again, and the controller decides whether it stays.
    Again,
    /// The catalog does not list the partition, because it was being added or removed, and it has
    /// no records.
    Unused,
}

/// Checks whether `here`, the catalog's list of this broker's replicas, has a partition that was
/// found on disk. An unlisted partition with records is added to `here`.
fn is_listed(
    here: &mut BTreeMap<TopicId, BTreeSet<i32>>,
    id: TopicPartition,
    is_empty: impl Fn() -> bool,
) -> Listed {
    assert!(id.partition.0 >= 0, "a parsed partition index is not negative");
    match here.get_mut(&id.topic_id) {
        Some(listed) if !listed.contains(&id.partition.0) => {
            if is_empty() {
                return Listed::Unused;
            }
            listed.insert(id.partition.0);
            Listed::Again
        }
        _ => Listed::Yes,
    }
}

/// Removes the empty directory of a partition whose creation did not complete, unless a log
/// directory is missing.
fn remove_unused(data_dir: &Path, id: TopicPartition, is_complete: bool) {
    if is_complete {
        let _ = fs::remove_dir(&data_dir.join("partitions").join(id.to_string()));
    }
}

impl Found {
    /// Finds the log directory of each partition. Returns true if it had to add a partition to the
    /// catalog, because the partition has records on disk but was not listed.
    async fn place_partitions(
        &mut self,
        catalog: &mut Catalog,
        listed: &[Vec<TopicPartition>],
    ) -> bool {
        // While a directory is missing, its catalog may list topics that no other catalog has.
        let is_complete = self.failed.is_empty() && has_all_directories(catalog, &self.dirs);
        let mut topics: BTreeMap<_, _> =
            catalog.topics.iter_mut().map(|topic| (topic.id, topic)).collect();
        let mut grew = false;
        let mut unknown: BTreeMap<_, usize> = BTreeMap::new();
        for (number, partitions) in listed.iter().enumerate() {
            let path = self.dirs[number].dir.path().to_owned();
            for &id in partitions {
                let is_empty = || self.dirs[number].dir.is_empty(id).unwrap_or(false);
                if catalog.deleted.binary_search(&id.topic_id).is_ok() {
                    self.warnings.push(remove_deleted(&self.dirs, &path, id).await);
                    continue;
                }
                let topic = topics.get_mut(&id.topic_id);
                let may_be = (0..PARTITIONS_PER_TOPIC_MAX).contains(&id.partition.0);
                let Some(topic) = topic.filter(|_| may_be) else {
                    if is_empty() {
                        remove_unused(&path, id, is_complete);
                    } else {
                        *unknown.entry((number, id.topic_id)).or_default() += 1;
                    }
                    continue;
                };
                if id.partition.0 >= topic.partitions {
                    if is_empty() {
                        remove_unused(&path, id, is_complete);
                        continue;
                    }
                    topic.partitions = id.partition.0 + 1;
                    grew = true;
                    self.warnings.push(format!(
                        "Found records of a partition that the catalog did not list, and raised \
                         the partition count. dir={0} partition={2}-{1} partitions={3}",
                        path.display(),
                        id.partition,
                        topic.name,
                        topic.partitions
                    ));
                }
                let was_to_be = is_listed(&mut catalog.local_partitions, id, is_empty);
                if was_to_be == Listed::Unused {
                    remove_unused(&path, id, is_complete);
                    continue;
                }
                grew |= was_to_be == Listed::Again;
                let place = match self.places.remove(&id) {
                    None => Place::In(number),
                    Some(known) => self.also_in(id, known, number).await,
                };
                self.places.insert(id, place);
            }
        }
        for ((number, topic), count) in unknown {
            self.warnings.push(format!(
                "Partitions of a topic that is not in the catalog are kept and not served; \
                 restore the catalog that lists the topic, or remove their directories. dir={} \
                 topic_id={topic} partitions={count}",
                self.dirs[number].dir.path().display()
            ));
        }
        grew
    }

    /// The location of a partition that was also found in directory `number`. An empty partition
    /// directory gives way to the other.
    async fn also_in(&self, id: TopicPartition, known: Place, number: usize) -> Place {
        let path = |number: usize| self.dirs[number].dir.path().to_owned();
        let is_empty = |number: usize| self.dirs[number].dir.is_empty(id);
        match known {
            Place::In(other) => match (is_empty(number).unwrap_or(false), is_empty(other)) {
                (true, _) => {
                    self.remove_duplicate(id, number).await;
                    Place::In(other)
                }
                (false, Ok(true)) => {
                    self.remove_duplicate(id, other).await;
                    Place::In(number)
                }
                (false, _) => Place::InSeveral(vec![path(other), path(number)]),
            },
            Place::InSeveral(mut places) => {
                places.push(path(number));
                Place::InSeveral(places)
            }
        }
    }

    /// Durably removes the empty directory that an incomplete creation left in log directory
    /// `number`. A start without the partition's real log directory would serve it as an empty log.
    /// If the removal fails, the next start retries.
    async fn remove_duplicate(&self, id: TopicPartition, number: usize) {
        let FoundDir { dir, replay, .. } = &self.dirs[number];
        let root = dir.path().join("partitions");
        if !replay.partitions.contains_key(&id)
            && fs::remove_dir(&root.join(id.to_string())).is_ok()
        {
            let _ = fs::sync_dir(&root).await;
        }
    }

    /// Stores the catalog in all directories. If a disk is full, the next catalog change stores it.
    async fn store(&mut self, catalog: &Catalog) -> Result<(), StorageError> {
        let store = async || {
            let paths: Vec<&Path> = self.dirs.iter().map(|found| found.dir.path()).collect();
            catalog.store(&paths).await
        };
        let mut stored = store().await;
        for found in &self.dirs {
            if stored.as_ref().is_err_and(StorageError::is_full) {
                stored = with_reserve(&found.reserve, store).await;
            }
        }
        self.is_stored = stored.is_ok();
        match stored {
            Ok(failed) => {
                self.failed.extend(failed.iter().cloned());
                let mut kept = Vec::new();
                let mut numbers = Vec::new();
                for (number, found) in std::mem::take(&mut self.dirs).into_iter().enumerate() {
                    if failed.iter().all(|(path, _)| path != found.dir.path()) {
                        numbers.push(number);
                        kept.push(found);
                    }
                }
                self.dirs = kept;
                // The partitions of a directory that has just failed no longer have a location.
                let place = |place: Place| match place {
                    Place::In(number) => {
                        numbers.iter().position(|kept| *kept == number).map(Place::In)
                    }
                    several @ Place::InSeveral(_) => Some(several),
                };
                let places = std::mem::take(&mut self.places).into_iter();
                self.places = places.filter_map(|(id, at)| Some((id, place(at)?))).collect();
                match self.dirs.is_empty() {
                    true => {
                        Err(failed.into_iter().next().expect("at least one directory failed").1)
                    }
                    false => Ok(()),
                }
            }
            Err(error) if error.is_transient() => {
                self.warnings.push(format!("Could not rewrite the catalog: {error}."));
                Ok(())
            }
            Err(error) => Err(error),
        }
    }
}
