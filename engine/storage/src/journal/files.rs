//! Opens the files of one journal and gives them their configured size.

use crate::StorageError;
use crate::journal::known::{FILE_BYTES_MIN, JOURNAL_FILES, journal_path};
use model::limits::DISK_BLOCK_BYTES;
use runtime::file::{File, OpenOptions};
use runtime::fs;
use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The `JOURNAL_FILES` files that a journal writes in rotation.
pub(crate) struct JournalFiles {
    data_dir: PathBuf,
    shard: usize,
    wanted_bytes: Cell<u64>,
    /// The size to which a file may grow beyond `wanted_bytes`.
    pub(crate) bytes_max: Cell<u64>,
    /// An upper bound for the number of active logs, which limits that growth.
    pub(crate) active_logs_max: Cell<usize>,
    /// The length of each file when it was last opened.
    lengths: [Cell<u64>; JOURNAL_FILES as usize],
    direct: bool,
    /// For each journal file, the byte position up to which it has been written before, and so
    /// needs no zeroing.
    pub(crate) zeroed: [Cell<u64>; JOURNAL_FILES as usize],
    /// For each file, a block boundary after which it has only zeroes. Remains of old frames can lie
    /// beyond `zeroed`.
    pub(crate) used: [Cell<u64>; JOURNAL_FILES as usize],
    /// A file was resized, and its new length is not durable yet.
    needs_sync: Cell<bool>,
}

impl JournalFiles {
    pub(crate) fn new(
        data_dir: &Path,
        shard: usize,
        file_bytes: u64,
        direct: bool,
        written: [u64; JOURNAL_FILES as usize],
    ) -> Self {
        let files = Self {
            data_dir: data_dir.to_owned(),
            shard,
            wanted_bytes: Cell::default(),
            bytes_max: Cell::default(),
            active_logs_max: Cell::new(usize::MAX),
            lengths: Default::default(),
            direct,
            zeroed: written.map(Cell::new),
            used: [u64::MAX; JOURNAL_FILES as usize].map(Cell::new),
            needs_sync: Cell::new(false),
        };
        files.set_wanted_bytes(file_bytes);
        files
    }

    pub(crate) fn set_wanted_bytes(&self, bytes: u64) {
        assert!(bytes >= FILE_BYTES_MIN && bytes.is_multiple_of(DISK_BLOCK_BYTES as u64));
        self.wanted_bytes.set(bytes);
    }

    pub(crate) fn wanted_bytes(&self) -> u64 {
        self.wanted_bytes.get()
    }

    pub(crate) fn bytes_of(&self, sequence: u64) -> u64 {
        self.lengths[(sequence % JOURNAL_FILES) as usize].get()
    }

    pub(crate) fn largest_bytes(&self) -> u64 {
        self.lengths.iter().map(Cell::get).fold(0, u64::max)
    }

    /// Opens a file, and grows it to the wanted size if it is new or there is space.
    pub(crate) async fn open(&self, sequence: u64) -> Result<Rc<File>, StorageError> {
        let opened = self.open_sized(sequence, self.wanted_bytes(), false).await;
        opened.map(|(file, ..)| file)
    }

    /// Opens a journal file whose content is no longer needed, and resizes it to `wanted`. If there
    /// is no space to grow, it keeps its size. Also returns the position up to which the file needs
    /// no zeroing, and its size.
    pub(crate) async fn open_to_overwrite(
        &self,
        sequence: u64,
        wanted: u64,
    ) -> Result<(Rc<File>, u64, u64), StorageError> {
        let (file, zeroed, bytes) = self.open_sized(sequence, wanted, true).await?;
        if self.needs_sync.get() {
            // A dsync write does not make the file length durable, and recovery checks the length.
            let synced = file.sync(false).await;
            synced.map_err(|error| StorageError::of(&self.path(sequence), "fsync", &error))?;
            self.needs_sync.set(false);
        }
        assert!(bytes <= wanted, "a file that is overwritten has shrunk");
        Ok((file, zeroed, bytes))
    }

    /// Opens a file for writing, without changing its size.
    pub(crate) fn open_as_it_is(&self, sequence: u64) -> Result<File, StorageError> {
        let path = self.path(sequence);
        let options = OpenOptions { create: true, write: true, direct: self.direct };
        File::open(&path, options).map_err(|error| StorageError::of(&path, "open", &error))
    }

    fn path(&self, sequence: u64) -> PathBuf {
        journal_path(&self.data_dir, self.shard, sequence)
    }

    /// Whether to empty a file so that copy-on-write can be disabled. Other writers may take the
    /// space that this frees, so plenty must be free.
    fn is_convertible(&self, file: &File, wanted: u64) -> bool {
        let has_room = |(_, free): (i64, i64)| free.max(0) as u64 >= 2 * wanted;
        file.is_copy_on_write() && fs::space(&self.data_dir).is_ok_and(has_room)
    }

    async fn open_sized(
        &self,
        sequence: u64,
        wanted: u64,
        may_shrink: bool,
    ) -> Result<(Rc<File>, u64, u64), StorageError> {
        let path = self.path(sequence);
        let failed = |what| {
            let path = &path;
            move |error| StorageError::of(path, what, &error)
        };
        let zeroed = &self.zeroed[(sequence % JOURNAL_FILES) as usize];
        let file = Rc::new(self.open_as_it_is(sequence)?);
        let mut len = file.len().map_err(failed("stat"))?;
        if may_shrink && (len > wanted || self.is_convertible(&file, wanted)) {
            // Old frames record the old length. If any stayed in a shorter file, recovery would
            // report acknowledged records as lost, so the file is emptied durably first.
            len = 0;
            file.truncate(len).await.map_err(failed("truncate"))?;
            file.sync(false).await.map_err(failed("fsync"))?;
        }
        let used = &self.used[(sequence % JOURNAL_FILES) as usize];
        used.set(used.get().min(len.next_multiple_of(DISK_BLOCK_BYTES as u64)));
        if len == 0 {
            // Otherwise each start on a full btrfs volume would take space from the reserve.
            file.disable_copy_on_write();
        }
        if len < wanted {
            self.needs_sync.set(self.needs_sync.get() || may_shrink);
            let is_usable = len >= FILE_BYTES_MIN;
            let allocated = file.allocate(len, wanted - len).await.map_err(failed("fallocate"));
            if allocated.is_err() {
                // A failed call keeps the blocks that it got, and they may be the last of the disk.
                let _ = file.truncate(len).await;
            }
            match allocated {
                Ok(()) => {
                    zeroed.set(zeroed.get().min(len - len % DISK_BLOCK_BYTES as u64));
                    len = wanted;
                }
                // Deletions need a working journal most when the disk is full.
                Err(error) if error.is_full() && is_usable => len -= len % DISK_BLOCK_BYTES as u64,
                Err(error) => return Err(error),
            }
        }
        assert!(len >= FILE_BYTES_MIN, "a file in use has at least the minimum size");
        self.lengths[(sequence % JOURNAL_FILES) as usize].set(len);
        Ok((file, zeroed.get(), len))
    }
}
