//! The interface through which a shard's shared resources see a log: the tail cache, the journal
//! and the budget of open files.

use crate::StorageError;
use crate::journal::frame::Entry;
use model::{Offset, TopicPartition};
use runtime::buffer::ChunkWriter;
use std::cell::Cell;
use std::pin::Pin;
use std::rc::{Rc, Weak};

/// The flags that the journal, the open-file limit and the background fsync task keep about a log,
/// stored in the log itself.
#[derive(Default)]
pub(crate) struct TenantMarks {
    /// Set while the log is queued for a `Synced` entry in the journal.
    pub(crate) is_synced_entry_queued: Cell<bool>,
    /// The sequence number of the last journal file that got an append of this log.
    pub(crate) journaled_in: Cell<u64>,
    /// Set while the log is in the list of logs that keep files open.
    pub(crate) is_kept_open: Cell<bool>,
    /// Set while the log is in the list of logs that wrote without an fsync.
    pub(crate) wrote_unsynced: Cell<bool>,
}

impl TenantMarks {
    /// Resets all of these flags when the log starts to use the journal and the other shared
    /// resources of a log directory.
    pub(crate) fn clear(&self) {
        self.journaled_in.set(0);
        for mark in [&self.is_synced_entry_queued, &self.is_kept_open, &self.wrote_unsynced] {
            mark.set(false);
        }
    }
}

/// A log, as the resources that it shares with other logs see it.
pub(crate) trait Tenant {
    fn partition(&self) -> TopicPartition;
    fn marks(&self) -> &TenantMarks;
    fn weak_tenant(&self) -> Weak<dyn Tenant>;
    /// Evicts the log's oldest slab, if all of that is written to its segment.
    fn evict_oldest_slab(&self) -> Option<ChunkWriter>;
    /// Whether the log holds slabs, which may become evictable later.
    fn caches_slabs(&self) -> bool;
    /// Zeroes the unfilled part of the log's slabs.
    fn zero_unused_memory(&self);
    /// Whether the log has bytes that survive a crash only through the journal or the shared-memory
    /// tail cache, because they are not yet written to its segment.
    fn is_behind(&self) -> bool;
    /// Starts a background write to the segment of the bytes that are so far only in the journal or
    /// in the shared-memory tail cache.
    fn write_behind(self: Rc<Self>);
    /// Writes the same bytes as `write_behind`, at the pace of the disk's other background I/O.
    fn write_paced(self: Rc<Self>) -> Pin<Box<dyn Future<Output = Result<(), StorageError>>>>;
    /// The `Synced` journal entry with the position up to which the segments are fsynced.
    fn synced_entry(&self) -> Entry;
    /// Appends the log's entries for a journal snapshot to `out`.
    fn describe(&self, out: &mut Vec<Entry>);
    /// The bytes that are written to the segments but not fsynced, which recovery would have to
    /// read.
    fn unsynced_bytes(&self) -> u32;
    /// An offset that covers all that the log has journaled or written, and the bytes that it may
    /// still journal before its next write-behind.
    fn journaled(&self) -> (Offset, u32);
    /// Does the writes that `sync_segments` needs, which reports their errors.
    fn prepare_sync(self: Rc<Self>, end: Offset) -> Pin<Box<dyn Future<Output = ()>>>;
    /// Fsyncs the segments up to `end`, so that those journaled bytes are no longer needed and
    /// recovery need not scan them.
    fn sync_segments(
        self: Rc<Self>,
        end: Offset,
    ) -> Pin<Box<dyn Future<Output = Result<(), StorageError>>>>;
    /// Closes the log's idle files.
    fn close_files(&self);
}
