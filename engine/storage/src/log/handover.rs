//! Hands an open log over to another shard. Its files stay where they are.
//!
//! The segments are fsynced first, so that they alone hold the log. The old shard's journal then
//! durably voids its entries, before the new shard's journal gets any.

use crate::StorageError;
use crate::directory::log_dir::LogDir;
use crate::log::index::SegmentIndex;
use crate::log::leader_epochs::LeaderEpochs;
use crate::log::log::Log;
use crate::log::segment::LogSegment;
use crate::log::segment_files::Compacted;
use model::{LogSettings, Offset, TopicPartition};
use runtime::page_cache::Revocation;
use std::rc::Rc;

/// The state of a log while it moves from one shard to another. It holds neither open files nor
/// cached records, and all its records are fsynced.
pub struct LogHandover {
    pub(crate) id: TopicPartition,
    /// The index of the log's directory in the broker's list of log directories.
    pub(crate) dir: usize,
    settings: LogSettings,
    segments: Vec<ClosedSegment>,
    log_start: Offset,
    log_end: Offset,
    epochs: LeaderEpochs,
    epochs_stored: bool,
    names_synced: bool,
    cleaned_to: Option<Offset>,
}

/// The fields of a `LogSegment` that can move to another thread.
struct ClosedSegment {
    base: Offset,
    compacted: Option<Compacted>,
    end: u32,
    allocated: u64,
    index: Option<SegmentIndex>,
    last_block: Vec<u8>,
    began_ms: i64,
    first_timestamp: Option<i64>,
    appended_ms: Option<i64>,
    index_length: Option<u32>,
    damaged_at: Option<u32>,
    page_cache_end: u32,
    sends: Revocation,
    max_timestamp: Option<i64>,
}

impl ClosedSegment {
    fn take(segment: &mut LogSegment) -> Self {
        assert!(segment.slabs.is_empty(), "the slabs stay with their shard's cache");
        segment.close_files();
        Self {
            base: segment.base,
            compacted: segment.compacted,
            end: segment.end,
            allocated: segment.allocated,
            index: segment.index.take(),
            last_block: segment.last_block.clone(),
            began_ms: segment.began_ms,
            first_timestamp: segment.first_timestamp,
            appended_ms: segment.appended_ms,
            index_length: segment.index_length,
            damaged_at: segment.corrupt_at,
            page_cache_end: segment.page_cache_end,
            sends: segment.sends.clone(),
            max_timestamp: segment.max_timestamp,
        }
    }

    fn open(self) -> LogSegment {
        assert!(self.last_block.len() <= self.end as usize, "the last block is in the segment");
        LogSegment {
            base: self.base,
            compacted: self.compacted,
            end: self.end,
            file: None,
            cached_file: None,
            page_cache_end: self.page_cache_end,
            sends: self.sends,
            allocated: self.allocated,
            index: self.index,
            slabs: Default::default(),
            lasting_from: None,
            last_block: self.last_block,
            boundary: self.end,
            last_found: (self.base, 0).into(),
            began_ms: self.began_ms,
            first_timestamp: self.first_timestamp,
            appended_ms: self.appended_ms,
            index_length: self.index_length,
            corrupt_at: self.damaged_at,
            max_timestamp: self.max_timestamp,
        }
    }
}

impl Log {
    /// Whether the log cannot move to another shard for some time, because it is being compacted,
    /// is moving to another log directory, is offline, or has unrepaired corruption.
    #[must_use]
    pub fn is_tied_to_shard(&self) -> bool {
        let is_corrupt = self.home().corruptions.borrow().contains_key(&self.id);
        self.compacting.get() || self.is_moving.get() || self.is_offline() || is_corrupt
    }

    /// Whether the files alone hold all records and the log start offset.
    fn is_synced_for_handover(&self) -> bool {
        let state = self.state.borrow();
        let is_synced = state.positions.synced().offset == state.log_end;
        is_synced && state.is_segment_caught_up() && self.stored_start.get() == state.log_start
    }

    /// Prepares the log for a move to another shard: fsyncs the records that were appended so far,
    /// and stores the log start offset. Appends may continue meanwhile.
    ///
    /// # Errors
    /// An I/O error. No record is dropped.
    pub async fn sync_for_handover(&self) -> Result<(), StorageError> {
        let start = self.log_start();
        if self.stored_start.get() != start {
            self.store_start(start).await?;
            self.stored_start.set(start);
        }
        self.sync_segments_to(self.log_end()).await
    }

    /// Whether the log can move to another shard now without losing or interrupting anything. It
    /// must be fully fsynced and the caller must hold the only reference, so that no read,
    /// compaction, deletion or move between directories is in progress.
    #[must_use]
    pub fn can_be_handed_over(self: &Rc<Self>) -> bool {
        let is_idle = {
            let state = self.state.borrow();
            state.flush_serving == state.flush_next
                && state.readers == 0
                && self.side_file_users.get() == 0
        };
        Rc::strong_count(self) == 1
            && is_idle
            && !self.is_tied_to_shard()
            && self.is_synced_for_handover()
    }

    /// Takes the state out of this log so that another shard can continue it. This `Log` object
    /// counts as deleted from then on.
    pub(crate) fn hand_over(self: &Rc<Self>, dir: usize) -> LogHandover {
        assert!(
            self.truncations.get() + self.deletes.get() == 0,
            "no truncation or deletion is in progress"
        );
        assert!(self.can_be_handed_over(), "a log is handed over when it is idle and fsynced");
        let home = self.home();
        while let Some(slab) = self.evict_oldest_slab() {
            home.cache.retire(slab);
        }
        assert!(
            !self.is_behind(),
            "neither the journal nor shared memory holds more than the files"
        );
        home.journal().inspect(|journal| journal.unregister(&**self));
        self.forget();
        let mut state = self.state.borrow_mut();
        assert_eq!(state.removing, 0, "no segment is being removed");
        assert_eq!(
            state.positions.synced(),
            state.positions.written(),
            "the new owner takes all of the log as fsynced"
        );
        LogHandover {
            id: self.id,
            dir,
            settings: self.settings(),
            segments: state.segments.iter_mut().map(ClosedSegment::take).collect(),
            log_start: state.log_start,
            log_end: state.log_end,
            epochs: state.epochs.clone(),
            epochs_stored: state.epochs_stored,
            names_synced: state.names_synced,
            cleaned_to: self.cleaned_to.get(),
        }
    }
}

impl LogHandover {
    /// Rebuilds the log on the receiving shard. `home` is that shard's view of the log's directory.
    pub(crate) fn resume(self, home: &Rc<LogDir>) -> Rc<Log> {
        let Self { id, settings, log_start, log_end, .. } = self;
        let segments = self.segments.into_iter().map(ClosedSegment::open).collect();
        let log =
            Log::new(home, id, settings, segments, log_start, log_end, LeaderEpochs::default());
        {
            let mut state = log.state.borrow_mut();
            state.epochs = self.epochs;
            (state.epochs_stored, state.names_synced) = (self.epochs_stored, self.names_synced);
        }
        assert_eq!(log.flushed().durable, log_end, "a resumed log is durable");
        assert!(!log.caches_slabs(), "its cache starts empty");
        log.cleaned_to.set(self.cleaned_to);
        log.stored_start.set(log_start);
        home.journal().inspect(|journal| journal.queue_synced_entry(&*log));
        log
    }
}
