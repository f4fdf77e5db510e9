//! Builds a new copy of a log beside it, and replaces the log with that copy.
//!
//! The directories have the names of a move between log directories, so `moves::recover` discards
//! an unfinished copy, and brings the original back after a crash between the two renames.

use crate::directory::log_dir::{LogDir, remove_named};
use crate::directory::log_manager::{LogManager, Opened};
use crate::directory::moves::{MoveId, path_of, rename};
use crate::error::StorageError;
use crate::journal::replay::PartitionNotes;
use crate::log::log::Log;
use crate::log::tail_cache::TailCache;
use model::LogSettings;
use runtime::fs;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

const CACHE_BYTES: usize = 8 * 1024 * 1024;
/// A copy must leave this fraction of the disk free (1%).
const SPARED_PART: i64 = 100;

/// A log that no one reads and no journal covers. Dropping it discards its files.
pub struct StagedLog {
    /// The new copy. Its owner appends to it and flushes it.
    pub log: Rc<Log>,
    id: MoveId,
    data_dir: PathBuf,
    /// Set while the original has lost its name, which recovery restores only beside its copy.
    is_needed: bool,
}

impl StagedLog {
    /// Checks that the copy may grow.
    ///
    /// # Errors
    /// The disk is nearly full, and the other partitions need the rest.
    pub fn check_space(&self) -> Result<(), StorageError> {
        match fs::space(&self.data_dir) {
            Ok((all, free)) if free < all / SPARED_PART => {
                Err(StorageError::Full { path: self.data_dir.clone() })
            }
            _ => Ok(()),
        }
    }

    /// Gives the copy the name of the closed original.
    async fn take_name(&mut self, home: &LogDir) -> Result<(), StorageError> {
        let (name, original) = (self.log.id().to_string(), self.id.original());
        home.sync_names().await?;
        rename(&self.data_dir, &name, &original)?;
        self.is_needed = true;
        home.sync_names().await?;
        rename(&self.data_dir, &format!("{}/partitions/{name}", self.id.copy()), &name)?;
        home.sync_names().await?;
        self.log.home().sync_names().await?;
        self.is_needed = false;
        // If this fails, the next start removes the original.
        let _ = remove_named(&self.data_dir, &original);
        Ok(())
    }
}

impl Drop for StagedLog {
    fn drop(&mut self) {
        if !self.is_needed {
            // The next start removes what remains.
            let _ = remove_named(&self.data_dir, &self.id.copy());
        }
    }
}

impl LogManager {
    /// Creates an empty copy in the log directory of `original`.
    ///
    /// # Errors
    /// An I/O error.
    pub fn stage(&self, original: &Log, settings: LogSettings) -> Result<StagedLog, StorageError> {
        let (home, id) = (original.home(), MoveId::fresh(original.id()));
        let (root, cache) = (path_of(home.path(), &id.copy()), TailCache::new(CACHE_BYTES));
        // A failed write here concerns only the copy.
        let staging = LogDir::new(&root, home.direct, &cache, None, Arc::default());
        let log = Log::create(&staging, original.id(), settings)?;
        Ok(StagedLog { log, id, data_dir: home.path().to_owned(), is_needed: false })
    }

    /// Replaces a log with its copy, and opens that. Both must have been closed.
    ///
    /// # Errors
    /// An I/O error. The partition is then offline until the next start, which finds one of the two.
    pub async fn replace(
        &self,
        original: &Log,
        mut staged: StagedLog,
        settings: LogSettings,
    ) -> Result<Opened, StorageError> {
        let (id, number, notes) =
            (original.id(), self.dir_index_of(original), PartitionNotes::default());
        let home = &self.homes[number];
        original.forget();
        original.until_unused().await;
        let replaced = async {
            // The original's files are whole, so it needs its journal entries no longer.
            self.void_journal_entries([id].into_iter()).await?;
            staged.take_name(home).await?;
            let hold = |hold| home.journal().inspect(|journal| journal.hold_snapshots(hold));
            hold(true);
            let opened = self.open_one(number, id, settings, &notes).await;
            self.sync_opened().await;
            hold(false);
            opened
        };
        let replaced = replaced.await;
        drop(staged);
        self.sweep();
        replaced.map(|(log, recovered)| Opened { id, log, recovered }).map_err(|error| {
            let error = StorageError::Unusable(format!(
                "the log could not be replaced with its new copy: {error}; restart the broker"
            ));
            self.refuse(id, settings, Some(number), notes, error.clone());
            error
        })
    }
}
