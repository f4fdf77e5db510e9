//! Opens the files of one journal and gives them their configured size.

use crate::StorageError;
use crate::journal::known::{JOURNAL_FILES, journal_path};
use runtime::file::{File, OpenOptions};
use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The `JOURNAL_FILES` files that a journal writes in rotation.
pub(crate) struct JournalFiles {
    data_dir: PathBuf,
    shard: usize,
    file_bytes: u64,
    direct: bool,
    /// How far the space of each file was written before; all of one found at the start.
    pub(crate) zeroed: [Cell<u64>; JOURNAL_FILES as usize],
    /// A file was shrunk, and its new length is not durable yet.
    owes_sync: Cell<bool>,
}

impl JournalFiles {
    pub(crate) fn new(data_dir: &Path, shard: usize, file_bytes: u64, direct: bool) -> Self {
        assert!(file_bytes > 0, "a journal without space is not created");
        let zeroed = [const { Cell::new(u64::MAX) }; JOURNAL_FILES as usize];
        let (data_dir, owes_sync) = (data_dir.to_owned(), Cell::new(false));
        Self { data_dir, shard, file_bytes, direct, zeroed, owes_sync }
    }

    /// Opens a file with at least the configured size. Also returns how far it was written before.
    pub(crate) async fn open(&self, sequence: u64) -> Result<(Rc<File>, u64), StorageError> {
        self.open_sized(sequence, false).await
    }

    /// As `open`, for a file whose frames are no longer needed. If an earlier start made it larger,
    /// it shrinks, so that the journal reaches its new size as its files rotate.
    pub(crate) async fn open_to_overwrite(
        &self,
        sequence: u64,
    ) -> Result<(Rc<File>, u64), StorageError> {
        let (file, zeroed) = self.open_sized(sequence, true).await?;
        if self.owes_sync.get() {
            // A frame makes itself durable, but not the length that recovery compares with it.
            let synced = file.sync(false).await;
            synced.map_err(|error| StorageError::of(&self.path(sequence), "fsync", &error))?;
            self.owes_sync.set(false);
        }
        assert!(!self.owes_sync.get(), "frames are written only to a file of durable length");
        Ok((file, zeroed))
    }

    fn path(&self, sequence: u64) -> PathBuf {
        journal_path(&self.data_dir, self.shard, sequence)
    }

    async fn open_sized(
        &self,
        sequence: u64,
        may_shrink: bool,
    ) -> Result<(Rc<File>, u64), StorageError> {
        let path = self.path(sequence);
        let failed = |what| {
            let path = &path;
            move |error| StorageError::of(path, what, &error)
        };
        let zeroed = &self.zeroed[(sequence % JOURNAL_FILES) as usize];
        let options = OpenOptions { create: true, write: true, direct: self.direct };
        let file = Rc::new(File::open(&path, options).map_err(failed("open"))?);
        let mut len = file.len().map_err(failed("stat"))?;
        if may_shrink && len > self.file_bytes {
            // Old frames record the old length. If any stayed in a shorter file, recovery would
            // report acknowledged records as lost, so the file is emptied durably first.
            self.owes_sync.set(true);
            len = 0;
            file.truncate(len).await.map_err(failed("truncate"))?;
            file.sync(false).await.map_err(failed("fsync"))?;
        }
        if len < self.file_bytes {
            file.allocate(len, self.file_bytes - len).await.map_err(failed("fallocate"))?;
            zeroed.set(0);
        }
        Ok((file, zeroed.get()))
    }
}
