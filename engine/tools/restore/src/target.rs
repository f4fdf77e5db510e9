//! The data directory that a restore writes.
//!
//! The files are built in a subdirectory, and then moved up with the superblock last. A broker
//! refuses a directory that has this subdirectory and no superblock, so it never serves a partial
//! restore.

use broker::offline::{self, Claim, NOTE, REHEARSAL};
use config::Config;
use coordinator::LogRecord;
use model::{
    BatchBuilder, Compression, LeaderEpoch, LogSettings, RecordBatch, TopicId, TopicPartition,
};
use object_store::{Bucket, Store, StoreConfig};
use partition::Producers;
use remote_storage::Head;
use runtime::file::{File, OpenOptions};
use runtime::{clock, fs};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use storage::directory::catalog::Catalog;
use storage::directory::data_dir::{DataDir, RESTORE_STAGING};
use storage::directory::notes::{self, CLUSTER_ID};
use storage::{Log, LogDir, StorageError, TailCache};

const LOCK: &str = "lock";
/// The files that a restore moves from its staging subdirectory into the data directory, in this
/// order. The superblocks follow, and a broker can start from the directory once it has the first
/// of them.
const CONTENT: [&str; 6] = ["partitions", "catalog.0", "catalog.1", CLUSTER_ID, NOTE, REHEARSAL];
const SUPERBLOCKS: [&str; 2] = ["superblock.0", "superblock.1"];
const CACHE_BYTES: usize = 8 << 20;
const BATCH_BYTES: usize = 256 * 1024;

/// A locked directory with an unfinished restore.
pub(super) struct Target {
    path: PathBuf,
    staging: DataDir,
    logs: Rc<LogDir>,
    cluster_id: String,
    _lock: File,
}

fn failed(path: &Path, verb: &'static str) -> impl FnOnce(io::Error) -> StorageError {
    move |error| StorageError::of(path, verb, &error)
}

/// Checks that a directory is missing, empty, or holds only an interrupted restore.
fn check_directory(path: &Path) -> Result<(), StorageError> {
    let names = match fs::list(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        names => names.map_err(failed(path, "list"))?,
    };
    let is_interrupted = names.iter().any(|name| name == RESTORE_STAGING);
    let is_harmless = |name: &str| {
        name.starts_with('.')
            || [LOCK, "lost+found"].contains(&name)
            || is_interrupted && (name == RESTORE_STAGING || CONTENT.contains(&name))
    };
    match names.iter().find(|name| !is_harmless(name)) {
        Some(name) => Err(StorageError::Unusable(format!(
            "{}: the directory is not empty: it contains {name:?}; restore into a new or empty \
             directory with --log.dirs",
            path.display()
        ))),
        None => Ok(()),
    }
}

/// Checks that each data and metadata directory of the node is missing, is empty, or holds only an
/// interrupted restore. It changes nothing.
pub(super) fn check_empty(config: &Config) -> Result<(), StorageError> {
    let metadata_dir = config.controller.iter().map(|controller| &controller.dir);
    config.data_dirs.iter().chain(metadata_dir).try_for_each(|path| check_directory(path))
}

/// The configured cluster id of an interrupted restore into this node's directory.
pub(super) async fn interrupted_cluster_id(config: &Config) -> Option<String> {
    let path = config.data_dirs[0].as_path();
    notes::noted(&[path, &path.join(RESTORE_STAGING)], CLUSTER_ID).await.ok().flatten()
}

impl Target {
    /// Locks the first log directory, discards an interrupted restore, and chooses the cluster id.
    pub(super) async fn create(config: &Config) -> Result<Self, StorageError> {
        let path = config.data_dirs[0].clone();
        fs::create_dir_all(&path).map_err(failed(&path, "mkdir"))?;
        let options = OpenOptions { create: true, write: true, direct: false };
        let lock = File::open(&path.join(LOCK), options).map_err(failed(&path, "open"))?;
        if !lock.try_lock().map_err(failed(&path, "lock"))? {
            return Err(StorageError::Unusable(format!(
                "{}: a broker or another restore is using the directory; choose another --log.dirs",
                path.display()
            )));
        }
        check_directory(&path)?;
        // Remove the staging subdirectory last, because it marks the other files as incomplete.
        for name in CONTENT.into_iter().chain([RESTORE_STAGING]) {
            let old = path.join(name);
            let removed = match fs::list(&old) {
                Ok(_) => fs::remove_dir_all(&old),
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                Err(_) => fs::remove_file(&old),
            };
            removed.map_err(failed(&old, "remove"))?;
            fs::sync_dir(&path).await.map_err(failed(&path, "sync"))?;
        }
        let staging = DataDir::open(&path.join(RESTORE_STAGING), config.node_id).await?;
        if let Some(id) = &config.cluster_id {
            notes::put(&[staging.path()], CLUSTER_ID, id).await?;
        }
        let random_id = || staging.superblock().cluster_id.to_string();
        let cluster_id = config.cluster_id.clone().unwrap_or_else(random_id);
        let cache = TailCache::new(CACHE_BYTES);
        let logs = LogDir::new(staging.path(), false, &cache, None, Arc::default());
        Ok(Self { path, staging, logs, cluster_id, _lock: lock })
    }

    pub(super) fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Creates the local object store that receives all writes of a restore rehearsal, so that the
    /// real bucket stays unchanged.
    pub(super) fn rehearsal_store(&self) -> Result<Rc<Bucket>, StorageError> {
        let path = self.staging.path().join(REHEARSAL);
        fs::create_dir_all(&path).map_err(failed(&path, "mkdir"))?;
        Ok(Bucket::new(Store::new(StoreConfig::of_directory(path))))
    }

    /// Records the identity of the store that the broker is to use.
    pub(super) async fn record_store(&self, id: TopicId) -> Result<(), StorageError> {
        notes::put(&[self.staging.path()], NOTE, &Claim::Confirmed(id).note(&self.cluster_id)).await
    }

    /// Creates a partition's local log, which continues at the end offset of its records in the
    /// bucket, and aborts the transactions that are open there.
    pub(super) async fn install(
        &self,
        id: TopicPartition,
        (head, producers): (&Head, &Producers),
        epoch: LeaderEpoch,
    ) -> Result<(), StorageError> {
        let log = Log::create(&self.logs, id, LogSettings::default())?;
        offline::install(&log, head, producers, Some(epoch)).await?;
        log.close().await
    }

    /// Creates the log of a `__consumer_offsets` partition, and writes `records` to it.
    pub(super) async fn write_log(
        &self,
        id: TopicPartition,
        records: &[LogRecord],
        epoch: LeaderEpoch,
    ) -> Result<(), StorageError> {
        let log = Log::create(&self.logs, id, LogSettings::default())?;
        let (mut builder, now_ms) = (BatchBuilder::default(), clock::unix_ms());
        let mut records = records.iter().peekable();
        while records.peek().is_some() {
            builder.begin(now_ms);
            while let Some(record) = records.next_if(|_| builder.len() < BATCH_BYTES) {
                builder.push(now_ms, Some(&record.key), record.value.as_deref(), &[]);
            }
            let bytes = builder.finish(Compression::None);
            let (batch, _) = RecordBatch::split_first(bytes).expect("the builder's batch is whole");
            log.append(batch, log.log_end(), epoch)?;
            log.flush(false).await?;
        }
        log.close().await
    }

    /// Creates the remaining partitions empty, stores the catalog, and moves the restored files
    /// from the staging subdirectory into the data directory, so that a broker can start from it.
    pub(super) async fn finish(
        self,
        mut catalog: Catalog,
        epoch: LeaderEpoch,
    ) -> Result<(), StorageError> {
        let Self { path, mut staging, logs, _lock, .. } = self;
        let from = staging.path().to_owned();
        for id in catalog.ids() {
            let partition = logs.partition_path(id);
            fs::create_dir_all(&partition).map_err(failed(&partition, "mkdir"))?;
        }
        (catalog.generation, catalog.directories) = (1, vec![staging.superblock().directory_id]);
        if let Some((_, error)) = catalog.store(&[&from]).await?.pop() {
            return Err(error);
        }
        staging.raise_incarnation(epoch.0.unsigned_abs()).await?;
        staging.close_clean().await?;
        fs::sync_file_system(&from).await.map_err(failed(&from, "syncfs"))?;
        let names = fs::list(&from).map_err(failed(&from, "list"))?;
        for group in [&CONTENT[..], &SUPERBLOCKS[..]] {
            for name in group.iter().filter(|name| names.iter().any(|one| one == *name)) {
                fs::rename(&from.join(name), &path.join(name)).map_err(failed(&path, "rename"))?;
            }
            fs::sync_dir(&path).await.map_err(failed(&path, "sync"))?;
        }
        fs::remove_dir_all(&from).map_err(failed(&from, "remove"))
    }
}
