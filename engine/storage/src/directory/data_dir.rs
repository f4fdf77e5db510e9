//! Opens and locks a log directory, and maintains its superblock: the owner, the clean-shutdown
//! flag and the list of journals.

use crate::StorageError;
use crate::directory::reserve::{Reserve, with_reserve};
use crate::directory::superblock::{JOURNAL_VERSION, Superblock, Versions};
use crate::directory::upgrade::Upgrade;
use crate::journal::known::{KnownJournal, KnownJournals};
use model::{BrokerId, DirectoryId, LeaderEpoch, TopicId, TopicPartition};
use runtime::file::{File, OpenOptions};
use runtime::{fs, random};
use std::io;
use std::path::{Path, PathBuf};

/// The file that Apache Kafka keeps in each of its log directories.
const KAFKA_MARKER: &str = "meta.properties";
/// The subdirectory in which a restore builds a data directory. A start refuses a directory that
/// has it and no superblock.
pub const RESTORE_STAGING: &str = "restore-incomplete";

/// An open log directory. It stays locked until this value is dropped.
pub struct DataDir {
    path: PathBuf,
    superblock: Superblock,
    was_clean: bool,
    is_new: bool,
    _lock: File,
}

impl DataDir {
    /// Opens or creates one directory, as `open_all` does.
    ///
    /// # Errors
    /// As `open_all`.
    pub async fn open(path: &Path, node_id: BrokerId) -> Result<Self, StorageError> {
        let (mut opened, mut failed) = Self::open_all(&[path.to_owned()], node_id).await?;
        opened.pop().ok_or_else(|| failed.pop().expect("the directory was opened or has failed").1)
    }

    /// Opens or creates the log directories of a node and locks them. Durably marks each as in use,
    /// with an incarnation (the count of broker starts) higher than any of them had. Directories
    /// with disk errors are returned separately.
    ///
    /// # Errors
    /// A directory is in use by another process, belongs to another node or cluster, or has an
    /// unsupported format version, or the only directories that open are new. The error message has
    /// the remedy.
    pub async fn open_all(
        paths: &[PathBuf],
        node_id: BrokerId,
    ) -> Result<(Vec<Self>, Vec<(PathBuf, StorageError)>), StorageError> {
        paths.iter().try_for_each(|path| Self::check_not_foreign(path))?;
        let (mut locked, mut failed) = (Vec::new(), Vec::new());
        for path in paths {
            match Self::lock(path, node_id).await {
                Ok(opened) => locked.push((path, opened)),
                Err(error @ StorageError::Unusable(_)) => return Err(error),
                Err(error) => failed.push((path.clone(), error)),
            }
        }
        let known = || locked.iter().filter_map(|(_, (_, stored, _))| stored.as_ref());
        if !locked.is_empty() && known().next().is_none() {
            Self::check_failed_are_new(&failed)?;
        }
        let stored =
            locked.iter().filter_map(|(path, (_, stored, _))| Some((&***path, stored.as_ref()?)));
        let cluster_id = Self::shared_cluster_id(stored)?.unwrap_or_else(random_id);
        let incarnation = known().map(|superblock| superblock.incarnation).max().unwrap_or(0) + 1;
        let upgraded_ms = Upgrade::time_ms(&Vec::from_iter(known().map(|one| one.upgraded_ms)));
        let mut opened = Vec::new();
        for (path, (lock, stored, has_bad_copy)) in locked {
            let versions = stored.as_ref().map_or(Versions::CURRENT, |stored| stored.versions);
            let is_upgrade =
                stored.as_ref().is_some_and(|stored| stored.format_version < versions.format());
            let was_clean = stored.as_ref().is_some_and(|stored| stored.clean);
            let is_new = stored.is_none();
            let known_id = stored.as_ref().map(|stored| stored.directory_id);
            let directory_id = known_id.unwrap_or_else(|| DirectoryId(random_id().0));
            let superblock = Superblock {
                format_version: versions.format(),
                versions,
                generation: stored.as_ref().map_or(0, |stored| stored.generation),
                cluster_id,
                node_id,
                directory_id,
                incarnation,
                clean: false,
                journals: stored.map(|stored| stored.journals).unwrap_or_default(),
                upgraded_ms,
            };
            let mut dir = Self { path: path.clone(), superblock, was_clean, is_new, _lock: lock };
            match dir.begin(has_bad_copy || is_upgrade || is_new).await {
                Ok(()) => opened.push(dir),
                Err(error) => failed.push((path.clone(), error)),
            }
        }
        assert_eq!(
            opened.len() + failed.len(),
            paths.len(),
            "each directory was opened or has failed"
        );
        Ok((opened, failed))
    }

    /// The cluster id that all of these superblocks have, or `None` if there is none.
    pub(super) fn shared_cluster_id<'d>(
        mut stored: impl Iterator<Item = (&'d Path, &'d Superblock)>,
    ) -> Result<Option<TopicId>, StorageError> {
        let first = stored.next().map(|(_, superblock)| superblock.cluster_id);
        match stored.find(|(_, superblock)| Some(superblock.cluster_id) != first) {
            None => Ok(first),
            Some((path, _)) => Err(StorageError::Unusable(format!(
                "{}: the directory belongs to another cluster than the first one; list only \
                 directories of one cluster in log.dirs",
                path.display()
            ))),
        }
    }

    /// Checks that no directory in `failed` can have a superblock. Otherwise the new directories
    /// would start an empty cluster with another id, which the failed directory could never rejoin.
    pub(super) fn check_failed_are_new(
        failed: &[(PathBuf, StorageError)],
    ) -> Result<(), StorageError> {
        let is_new = |path: &Path| match fs::list(path) {
            Ok(names) => {
                !names.iter().any(|name| name.starts_with("superblock."))
                    && Self::check_new(path).is_ok()
            }
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        let Some((path, error)) = failed.iter().find(|(path, _)| !is_new(path)) else {
            return Ok(());
        };
        Err(StorageError::Unusable(format!(
            "{}: the directory has failed, and every usable log directory is new ({error}); repair \
             the directory, or remove it from log.dirs to start without its data",
            path.display()
        )))
    }

    /// Locks an existing directory for an offline tool, without recording a start.
    ///
    /// # Errors
    /// The directory is in use, unreadable, or not a Weir log directory.
    pub async fn hold(path: &Path) -> Result<(File, Superblock), StorageError> {
        let unusable = |why: String| StorageError::Unusable(format!("{}: {why}", path.display()));
        let (Some(superblock), _) = Self::read_superblock(path).await? else {
            return Err(unusable(
                "the path is not a Weir data directory: it has no superblock".into(),
            ));
        };
        let options = OpenOptions { create: true, write: true, direct: false };
        let lock = File::open(&path.join("lock"), options);
        let lock = lock.map_err(|error| StorageError::of(path, "open", &error))?;
        if !lock.try_lock().map_err(|error| StorageError::of(path, "lock", &error))? {
            return Err(unusable(
                "the directory is in use by a running broker; stop it first".into(),
            ));
        }
        Ok((lock, superblock))
    }

    /// Records in the superblock that `journals` are the directory's only journals after `weir
    /// repair`. The caller has locked the directory with `hold`.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn record_repair(
        path: &Path,
        journals: Vec<KnownJournal>,
    ) -> Result<(), StorageError> {
        let (Some(mut superblock), _) = Self::read_superblock(path).await? else { return Ok(()) };
        // A repair counts as a start, so that recovery ignores what is left of the other journals.
        superblock.incarnation += 1;
        superblock.journals = KnownJournals { start: superblock.incarnation, journals };
        // The repair wrote the journal in this release's version, so older releases must refuse the
        // directory.
        superblock.versions.journal = JOURNAL_VERSION;
        for _ in 0..2 {
            Self::store_superblock(path, &mut superblock).await?;
        }
        Ok(())
    }

    async fn begin(&mut self, both_copies: bool) -> Result<(), StorageError> {
        self.write_superblock().await?;
        if both_copies {
            // Write both superblock files, so that they differ by at most one start and have the
            // same format. An older release then accepts neither of them.
            self.write_superblock().await?;
        }
        // Sync at every start, because a crash may have come between creating these directory
        // entries and syncing them.
        let path = self.path.clone();
        for created in [Some(&*path), path.parent().filter(|p| !p.as_os_str().is_empty())] {
            let Some(created) = created else { continue };
            fs::sync_dir(created)
                .await
                .map_err(|error| StorageError::of(created, "sync", &error))?;
        }
        Ok(())
    }

    async fn lock(
        path: &Path,
        node_id: BrokerId,
    ) -> Result<(File, Option<Superblock>, bool), StorageError> {
        let unusable = |why: String| StorageError::Unusable(format!("{}: {why}", path.display()));
        let refused = |error: &io::Error, why: &str| {
            match error.raw_os_error() {
                // EIO and EROFS are disk failures. Other errors are configuration mistakes.
                Some(5 | 30) => StorageError::of(path, "open", error),
                _ if error.kind() == io::ErrorKind::AlreadyExists => unusable(
                    "the path is a file or a dangling link, not a directory; choose another \
                 --log.dirs or remove it"
                        .to_owned(),
                ),
                _ => unusable(format!(
                    "the directory cannot be {why}: {error}; choose another --log.dirs or fix its \
                 owner and mode"
                )),
            }
        };
        Self::check_entry_types(path)?;
        let partitions = path.join("partitions");
        fs::create_dir_all(&partitions).map_err(|error| refused(&error, "created"))?;
        let options = OpenOptions { create: true, write: true, direct: false };
        let lock = File::open(&path.join("lock"), options);
        let lock = lock.map_err(|error| refused(&error, "written"))?;
        if !lock.try_lock().map_err(|error| StorageError::of(path, "lock", &error))? {
            return Err(unusable(
                "the directory is in use by another running broker; stop that broker, or choose \
                 another --log.dirs"
                    .into(),
            ));
        }
        let (stored, has_bad_copy) = Self::read_superblock(path).await?;
        if stored.is_none() {
            Self::check_new(path)?;
        }
        Self::check_node(path, stored.as_ref(), node_id)?;
        Ok((lock, stored, has_bad_copy))
    }

    /// Checks, without a lock or a write, that this node may use a directory. Returns its
    /// superblock, or `None` if the directory is new.
    ///
    /// # Errors
    /// The reason for which a start would refuse the directory, with the remedy.
    pub async fn examine(
        path: &Path,
        node_id: BrokerId,
    ) -> Result<Option<Superblock>, StorageError> {
        Self::check_not_foreign(path)?;
        Self::check_entry_types(path)?;
        let (stored, _) = Self::read_superblock(path).await?;
        if stored.is_none() {
            Self::check_new(path)?;
        }
        Self::check_node(path, stored.as_ref(), node_id)?;
        Ok(stored)
    }

    /// Checks that `partitions` is no file and that `lock` is no directory.
    fn check_entry_types(path: &Path) -> Result<(), StorageError> {
        let is_file = |error: io::Error| error.kind() == io::ErrorKind::NotADirectory;
        let why = if fs::list(&path.join("lock")).is_ok() {
            "its entry `lock` is a directory instead of a file; remove it"
        } else if fs::list(path).is_ok() && fs::list(&path.join("partitions")).is_err_and(is_file) {
            "its entry `partitions` is a file instead of a directory; restore the directory from a \
             backup, or remove the file if the node had no partitions"
        } else {
            return Ok(());
        };
        Err(StorageError::Unusable(format!("{}: {why}", path.display())))
    }

    fn check_node(
        path: &Path,
        stored: Option<&Superblock>,
        node_id: BrokerId,
    ) -> Result<(), StorageError> {
        match stored.map(|stored| stored.node_id) {
            Some(owner) if owner != node_id && !Self::never_joined(path) => {
                Err(StorageError::Unusable(format!(
                    "{}: the directory belongs to node {owner}, and this is node {node_id}; start \
                     with --node.id {owner} or choose another --log.dirs",
                    path.display()
                )))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a directory is missing, empty or Weir's. It changes nothing.
    ///
    /// # Errors
    /// The directory has files of another program. The text has the remedy.
    pub fn check_not_foreign(path: &Path) -> Result<(), StorageError> {
        assert!(!path.as_os_str().is_empty(), "a data directory has a path");
        let Some(name) = Self::foreign_file(path) else { return Ok(()) };
        if fs::list(path).is_ok_and(|names| names.iter().any(|one| one == RESTORE_STAGING)) {
            return Err(StorageError::Unusable(format!(
                "{}: a restore into this directory has not finished; run `weir remote restore` again",
                path.display()
            )));
        }
        let is_of_kafka =
            fs::list(path).is_ok_and(|names| names.iter().any(|one| one == KAFKA_MARKER));
        let why = match is_of_kafka {
            true => format!(
                "the directory holds data of Apache Kafka ({KAFKA_MARKER}), whose file format Weir \
                 does not read; choose a new or empty directory or volume for --log.dirs, and copy \
                 the topics as docs/operations/migrate-from-kafka.md describes"
            ),
            false => format!(
                "the directory is not empty and is not a Weir data directory: it contains \
                 {name:?}; choose a new or empty directory for --log.dirs"
            ),
        };
        Err(StorageError::Unusable(format!("{}: {why}", path.display())))
    }

    /// Whether a node that is both broker and controller created the directory and stopped before
    /// it joined a cluster. The node id may then still change.
    fn never_joined(path: &Path) -> bool {
        let names = fs::list(path).unwrap_or_default();
        let has = |prefix: &str| names.iter().any(|name| name.starts_with(prefix));
        let is_empty = fs::list(&path.join("partitions")).is_ok_and(|names| names.is_empty());
        has("__cluster_metadata-0") && !has(crate::directory::notes::MEMBER_OF) && is_empty
    }

    /// Whether an entry of a log directory with this name holds the broker's data.
    #[must_use]
    pub fn is_own_file(name: &str) -> bool {
        let own = [
            "partitions",
            "journal",
            "deleted",
            "quarantine",
            "lock",
            "memory",
            "memory-before",
            "memory-runs",
        ];
        own.contains(&name)
            || ["superblock.", "catalog.", "reserve"].iter().any(|own| name.starts_with(own))
    }

    /// The name of another program's file in a directory that has no superblock. Weir must not mix
    /// its data with such files. A directory that cannot be listed is reported later, when it is
    /// opened.
    fn foreign_file(path: &Path) -> Option<String> {
        let names = fs::list(path).ok()?;
        if names.iter().any(|name| name.starts_with("superblock.")) {
            return None;
        }
        // A log directory that has lost only its superblocks goes offline as corrupt.
        let has = |prefix: &str| names.iter().any(|name| name.starts_with(prefix));
        if has("catalog.") && has("lock") && !has(RESTORE_STAGING) && Self::check_new(path).is_err()
        {
            return None;
        }
        // `lost+found` and hidden files do not count as data.
        let is_nothing = |name: &str| name == "lost+found" || name.starts_with('.');
        names.into_iter().find(|name| !Self::is_own_file(name) && !is_nothing(name))
    }

    /// Checks that a directory without a superblock is really new: it has no partitions and no
    /// journals.
    fn check_new(path: &Path) -> Result<(), StorageError> {
        let partitions = path.join("partitions");
        for dir in [&partitions, &path.join("journal")] {
            let names = match fs::list(dir) {
                Ok(names) => names,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(StorageError::of(dir, "list", &error)),
            };
            if !names.is_empty() {
                return Err(StorageError::Corrupt {
                    path: path.join("superblock.0"),
                    position: 0,
                    what: "both copies of the superblock are missing, and the directory holds partitions or journals; \
                           restore one of them from a backup",
                });
            }
        }
        Ok(())
    }

    /// Returns the newer valid one of the directory's two superblock files, and whether the other
    /// file is corrupt or missing.
    async fn read_superblock(path: &Path) -> Result<(Option<Superblock>, bool), StorageError> {
        let (mut best, mut damaged): (Option<Superblock>, _) = (None, None);
        let (mut is_missing, mut unreadable) = (false, None);
        for copy in 0..2 {
            let file = path.join(format!("superblock.{copy}"));
            match fs::read(&file).await {
                Ok(bytes) => match Superblock::decode(&bytes) {
                    Ok(read) if best.as_ref().is_none_or(|b| b.generation < read.generation) => {
                        best = Some(read);
                    }
                    Ok(_) => {}
                    Err(why) if Superblock::is_newer(&bytes) => {
                        return Err(StorageError::Unusable(format!("{}: {why}", file.display())));
                    }
                    Err(why) => {
                        let is_other = Superblock::is_intact(&bytes);
                        damaged = Some((file, why, is_other));
                    }
                },
                Err(error) if error.kind() == io::ErrorKind::NotFound => is_missing = true,
                Err(error) if fs::is_unreadable(&error) => {
                    (is_missing, unreadable) =
                        (true, Some(StorageError::of(&file, "read", &error)));
                }
                Err(error) => return Err(StorageError::of(&file, "read", &error)),
            }
        }
        if let Some(error) = unreadable.filter(|_| best.is_none()) {
            return Err(error);
        }
        match (best, damaged) {
            // Another format version, or not a Weir directory at all: the start is refused.
            // Corruption takes only this directory offline.
            (None, Some((file, why, is_other))) if is_other || Self::check_new(path).is_ok() => {
                Err(StorageError::Unusable(format!("{}: {why}", file.display())))
            }
            (None, Some((path, ..))) => Err(StorageError::Corrupt {
                path,
                position: 0,
                what: "the superblock is corrupt and its other copy is missing or corrupt too; \
                     restore one of them from a backup",
            }),
            (Some(mut best), damaged) if damaged.is_some() || is_missing => {
                // The lost superblock file may have been the newer one, with a start count one
                // higher. The next write replaces that file.
                best.incarnation += 1;
                best.generation += 2;
                best.clean = false;
                Ok((Some(best), true))
            }
            (best, _) => Ok((best, false)),
        }
    }

    async fn write_superblock(&mut self) -> Result<(), StorageError> {
        Self::store_superblock(&self.path, &mut self.superblock).await
    }

    async fn store_superblock(
        path: &Path,
        superblock: &mut Superblock,
    ) -> Result<(), StorageError> {
        superblock.generation += 1;
        superblock.format_version = superblock.versions.format();
        assert!(superblock.versions.journal <= JOURNAL_VERSION, "a newer journal is refused");
        let file = path.join(format!("superblock.{}", superblock.generation % 2));
        let bytes = superblock.encode();
        let found = File::open(&file, OpenOptions::default());
        // Overwrite an existing superblock file in place, because startup must not need free space.
        // The other superblock file covers a torn write.
        let is_there = found.is_ok_and(|found| {
            found.len().is_ok_and(|len| len >= bytes.len() as u64) && !found.is_copy_on_write()
        });
        let write = async || {
            let written = if is_there {
                fs::overwrite(&file, &bytes).await
            } else {
                fs::replace_for_overwrites(&file, &bytes).await
            };
            written.map_err(|error| StorageError::of(&file, "replace", &error))
        };
        // An overwrite needs space on ZFS, and after a snapshot of the file system.
        with_reserve(&Reserve::of(path), write).await
    }

    /// Records the journals that this start has opened, before any write in them is acknowledged.
    /// From then on, recovery treats a missing journal as data loss.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn record_journals(
        &mut self,
        journals: Vec<KnownJournal>,
    ) -> Result<(), StorageError> {
        let names = |journals: &[KnownJournal]| -> Vec<(u32, u64)> {
            journals.iter().map(|journal| (journal.shard, journal.id)).collect()
        };
        let known = &self.superblock.journals;
        assert!(known.start <= self.superblock.incarnation, "no journal is of a later start");
        if known.start == self.superblock.incarnation && known.journals == journals {
            return Ok(());
        }
        // If the set of journals has changed, write both superblock files. The unused journals are
        // about to be removed, and neither file may still list them.
        let are_others = names(&self.superblock.journals.journals) != names(&journals);
        let journals = KnownJournals { start: self.superblock.incarnation, journals };
        let before = std::mem::replace(&mut self.superblock.journals, journals);
        let mut written = self.write_superblock().await;
        if are_others && written.is_ok() {
            written = self.write_superblock().await;
        }
        if written.is_err() {
            // The list may not be durable, so the next attempt must write it again.
            self.superblock.journals = before;
        }
        written
    }

    /// Records in the superblock whether every group id and transactional ID is stored in the
    /// partition of its internal topic that Apache Kafka would choose.
    ///
    /// # Errors
    /// A write failed.
    pub async fn set_keys_placed(&mut self, keys_are_placed: bool) -> Result<(), StorageError> {
        self.set_versions(Versions { keys_are_placed, ..self.superblock.versions }).await
    }

    /// Records in the superblock the journal format version of this release. It must be durable
    /// before the first journal entry that an older release would misread.
    ///
    /// # Errors
    /// A write failed.
    pub async fn mark_journal_version(&mut self) -> Result<(), StorageError> {
        self.set_versions(Versions { journal: JOURNAL_VERSION, ..self.superblock.versions }).await
    }

    /// Stores `versions` in both superblock files if they changed, so that an older release accepts
    /// neither file.
    async fn set_versions(&mut self, versions: Versions) -> Result<(), StorageError> {
        assert!(versions.journal >= self.superblock.versions.journal, "old entries may remain");
        let before = std::mem::replace(&mut self.superblock.versions, versions);
        for _ in (0..2).filter(|_| before != versions) {
            if let Err(error) = self.write_superblock().await {
                // The next attempt must write both copies again.
                self.superblock.versions = before;
                return Err(error);
            }
        }
        Ok(())
    }

    /// Raises the directory's count of broker starts to `incarnation`, in both superblock files. A
    /// standalone broker derives its leader epochs and producer ids from that number.
    ///
    /// # Errors
    /// A write failed.
    pub async fn raise_incarnation(&mut self, incarnation: u32) -> Result<(), StorageError> {
        assert!(incarnation >= self.superblock.incarnation, "an incarnation is never used twice");
        self.superblock.incarnation = incarnation;
        self.write_superblock().await?;
        self.write_superblock().await
    }

    /// The path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory's identity and state.
    #[must_use]
    pub fn superblock(&self) -> &Superblock {
        &self.superblock
    }

    /// The leader epoch of this start, which no earlier start in this directory has used.
    #[must_use]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(i32::try_from(self.superblock.incarnation).expect("starts stay below 2^31"))
    }

    /// Whether the last shutdown was clean.
    #[must_use]
    pub fn was_clean(&self) -> bool {
        self.was_clean
    }

    /// Whether this start created the directory.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// The partitions that have a subdirectory here.
    ///
    /// # Errors
    /// An I/O error.
    pub fn partitions(&self) -> Result<Vec<TopicPartition>, StorageError> {
        let root = self.path.join("partitions");
        let names = fs::list(&root).map_err(|error| StorageError::of(&root, "list", &error))?;
        Ok(names.iter().filter_map(|name| TopicPartition::parse(name)).collect())
    }

    /// Whether a partition's directory has no files, as after a topic creation that did not
    /// complete.
    ///
    /// # Errors
    /// An I/O error.
    pub fn is_empty(&self, partition: TopicPartition) -> Result<bool, StorageError> {
        let dir = self.path.join("partitions").join(partition.to_string());
        let names = fs::list(&dir).map_err(|error| StorageError::of(&dir, "list", &error))?;
        Ok(names.is_empty())
    }

    /// Records a clean shutdown. Every log must be closed.
    ///
    /// # Errors
    /// An I/O error. The next start then treats the shutdown as unclean.
    pub async fn close_clean(mut self) -> Result<(), StorageError> {
        assert!(!self.superblock.clean, "an open directory is not marked clean");
        self.superblock.clean = true;
        self.write_superblock().await
    }
}

fn random_id() -> TopicId {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&random::seed().to_be_bytes());
    bytes[8..].copy_from_slice(&random::seed().to_be_bytes());
    TopicId::from_random(bytes)
}
