//! Persists a partition's producer state. Recovery loads a snapshot and replays the batches after
//! it.
//!
//! A snapshot is written only once the log is durable up to its offset, so it is never ahead of the
//! log. A snapshot is in the partition's own file, or in the checkpoint of its log directory, which
//! is replaced more often.

use crate::partitions::checkpointed_state::CheckpointedState;
use crate::partitions::doubts::Doubts;
use crate::partitions::idle_producers::IdleProducers;
use crate::partitions::log_walk::{walk, walk_while};
use crate::partitions::restored_state::{Restored, crc_of};
use config::logging::warning;
use model::{Offset, ProducerId, RecordBatch};
use partition::{Aborted, Producers};
use runtime::clock;
use runtime::notify::Notify;
use std::cell::{Cell, Ref, RefCell, RefMut};
use storage::directory::producer_checkpoint::Entry;
use storage::tools::repair::KnownTransactions;
use storage::{AbortedSpan, Log, StorageError};

/// The name of the snapshot file in the partition's directory.
const FILE: &str = storage::log::side_files::PRODUCERS_FILE;
/// The number of appended bytes between two snapshots in the partition's own file. Without the
/// directory's checkpoint, recovery replays about this much.
const SNAPSHOT_EVERY_BYTES: u64 = 64 * 1024 * 1024;
/// A shutdown leaves the snapshot to the directory's checkpoint if the producer state is unchanged
/// and fewer bytes were appended since the last one.
const CLOSE_SNAPSHOT_BYTES_MIN: u64 = 4 * 1024 * 1024;

/// Decodes a producer snapshot for `weir repair`, if it has the outcome of every transaction.
#[must_use]
pub fn read_snapshot(bytes: &[u8]) -> Option<KnownTransactions> {
    let (known, end) = Producers::decode(bytes)?;
    let span = |Aborted { producer, first, last }| AbortedSpan { producer, first, last };
    known.uncertain_range().is_none().then(|| KnownTransactions {
        end,
        aborted: known.aborted(Offset::ZERO, end).map(span).collect(),
        open: known.iter().filter_map(|one| Some((one.producer.id, one.open_since?))).collect(),
    })
}

/// The encoded producer state as of `end`. It must not be written before the log is durable up to
/// `end`.
pub(crate) struct Snapshot {
    pub(crate) end: Offset,
    bytes: Vec<u8>,
    changes: u64,
}

/// A partition's producer state, and the progress of its snapshots.
#[derive(Default)]
pub(crate) struct ProducerState {
    producers: RefCell<Producers>,
    /// Set if corrupt batches kept this state from being rebuilt, or a truncation failed on a
    /// corrupt log. In a cluster the replica then neither leads nor fetches, until `repair`
    /// resolves it.
    pub(crate) in_doubt: Cell<bool>,
    pub(crate) doubts: Doubts,
    idle: RefCell<IdleProducers>,
    unsaved_bytes: Cell<u64>,
    /// The log offset that the snapshot on disk covers.
    saved_to: Cell<Offset>,
    saved_changes: Cell<u64>,
    /// The CRC of the snapshot on disk, or 0 without one.
    saved_crc: Cell<u32>,
    checkpointed: RefCell<CheckpointedState>,
    due: RefCell<Option<Snapshot>>,
    saving: Cell<bool>,
    saved: Notify,
}

impl ProducerState {
    /// Takes the whole producer state, for a move of the partition to another shard.
    pub(crate) fn hand_over(&self) -> Self {
        assert!(!self.saving.get(), "a task that saves holds the partition");
        Self {
            producers: self.producers.take().into(),
            in_doubt: self.in_doubt.clone(),
            doubts: self.doubts.clone(),
            idle: self.idle.take().into(),
            unsaved_bytes: self.unsaved_bytes.clone(),
            saved_to: self.saved_to.clone(),
            saved_changes: self.saved_changes.clone(),
            saved_crc: self.saved_crc.clone(),
            checkpointed: self.checkpointed.take().into(),
            due: self.due.take().into(),
            saving: Cell::new(false),
            saved: Notify::default(),
        }
    }

    /// Rebuilds the state from the newest valid snapshot and the log. Unreadable batches discard the producer
    /// state before them, and `read_committed` consumers get an error in the affected range
    /// (`Producers::uncertain_range`).
    pub(crate) async fn recover(log: &Log, name: &str, limit: usize, entry: Option<Entry>) -> Self {
        let (start, end) = (log.log_start(), log.log_end());
        let Restored { mut producers, from, entry, saved } = Restored::load(log, name, entry).await;
        let was_unsure = producers.uncertain_range().is_some();
        producers.set_limit(limit);
        if from < start {
            producers.on_log_start_unread(start);
        }
        let now_ms = clock::unix_ms();
        let mut read = 0;
        let mut replay = |producers: &mut Producers, batch: RecordBatch<'_>| {
            producers.on_batch(batch, batch.base_offset(), now_ms);
            producers.on_written(batch.base_offset());
            read += batch.bytes().len() as u64;
        };
        let (from, show) =
            (from.max(start), |batch: RecordBatch<'_>| replay(&mut producers, batch));
        let mut next = match entry.as_ref().filter(|entry| entry.bookmark.at.offset <= from) {
            Some(entry) => log.visit_after(entry.bookmark, from, show).await,
            None => log.visit_while_indexing(from, show).await,
        };
        let mut in_doubt = false;
        while next < end {
            let walked = walk(log, next, end, |batch| {
                replay(&mut producers, batch);
                next = batch.last_offset().plus(1);
                Ok(())
            });
            let Err(error) = walked.await else { break };
            let behind = log.offset_after_corruption(next).await;
            warning!(
                "Part of the log is unreadable, so the producer state before this offset is lost. \
                 Retries of those batches are not deduplicated, and read_committed consumers can \
                 read only from this offset on.",
                partition = name,
                offset = behind,
                error = error
            );
            producers.on_corrupt_range(next..behind);
            (next, in_doubt) = (behind, log.is_corrupt());
        }
        producers.on_written(end);
        producers.on_high_watermark(end);
        producers.on_log_start(start);
        let entry = entry.filter(|entry| entry.bookmark.at.offset == from);
        // Without a bookmark at the snapshot, a replay after a crash would also read earlier batches.
        let lag_bytes = if entry.is_some() { read } else { log.size_bytes() };
        let state = Self {
            producers: RefCell::new(producers),
            in_doubt: Cell::new(in_doubt),
            unsaved_bytes: Cell::new(saved.unsaved_bytes + read),
            saved_to: Cell::new(saved.to),
            saved_changes: Cell::new(saved.changes),
            saved_crc: Cell::new(saved.crc),
            checkpointed: CheckpointedState::recovered(entry, lag_bytes).into(),
            ..Self::default()
        };
        if was_unsure {
            // The log may have been repaired since the snapshot was taken.
            state.read_again(log, end, || true).await;
            state.in_doubt.set(state.borrow().uncertain_range().is_some() && log.is_corrupt());
        }
        state
    }

    /// Replays the range that was unreadable, to recover its aborted transactions. The records
    /// below `committed` do not change while `is_served` returns true.
    pub(crate) async fn read_again(
        &self,
        log: &Log,
        committed: Offset,
        is_served: impl Fn() -> bool,
    ) {
        let Some(unsure) = self.borrow().uncertain_range() else { return };
        let mut again = Producers::default();
        let goes_on = || is_served() && self.borrow().uncertain_range().is_some();
        let replay = |batch: RecordBatch<'_>| {
            let next = batch.last_offset().plus(1);
            again.on_batch(batch, batch.base_offset(), 0);
            again.on_written(next);
            again.on_high_watermark(next);
            self.borrow_mut().on_rescan(&again, next);
            Ok(())
        };
        // After an error the range stays unknown, and the log records any corruption itself.
        let _ =
            walk_while(log, unsure.start.max(log.log_start()), committed, goes_on, replay).await;
    }

    pub(crate) fn borrow(&self) -> Ref<'_, Producers> {
        self.producers.borrow()
    }

    pub(crate) fn borrow_mut(&self) -> RefMut<'_, Producers> {
        self.producers.borrow_mut()
    }

    /// Expires the producers that have been idle for this time.
    pub(crate) fn expire(&self, expiration_ms: i64) {
        self.idle.borrow_mut().expire(&mut self.borrow_mut(), clock::now(), expiration_ms);
    }

    /// Applies an appended batch, after which the log ends at `end`. If a snapshot becomes due, it
    /// returns the offset up to which the log must be fsynced first.
    pub(crate) fn on_appended(
        &self,
        batch: RecordBatch<'_>,
        base: Offset,
        end: Offset,
    ) -> Option<Offset> {
        if batch.producer_id() >= 0 {
            self.borrow_mut().on_batch(batch, base, clock::unix_ms());
            if batch.is_transactional() {
                self.doubts.end(ProducerId(batch.producer_id()));
            }
        }
        self.checkpointed.borrow_mut().lag_bytes += batch.bytes().len() as u64;
        let unsaved = self.unsaved_bytes.get() + batch.bytes().len() as u64;
        self.unsaved_bytes.set(unsaved);
        if unsaved < SNAPSHOT_EVERY_BYTES || self.saving.get() || self.due.borrow().is_some() {
            return None;
        }
        *self.due.borrow_mut() = Some(self.take(end));
        Some(end)
    }

    /// Takes a snapshot of the current state. `end` must be the log end offset.
    pub(crate) fn take(&self, end: Offset) -> Snapshot {
        self.unsaved_bytes.set(0);
        let producers = self.borrow();
        Snapshot { end, bytes: producers.encode(end), changes: producers.changes() }
    }

    /// The partition's entry in the checkpoint of its log directory.
    pub(crate) fn checkpointed(&self) -> Ref<'_, CheckpointedState> {
        self.checkpointed.borrow()
    }

    /// Adopts the pending entry for the directory's checkpoint if its records are durable. With
    /// `renews`, it then takes a new entry if the log has grown. Returns by how many bytes the
    /// replay has become shorter.
    pub(crate) fn advance_checkpoint(&self, log: &Log, renews: bool) -> u64 {
        let (mut state, durable) = (self.checkpointed.borrow_mut(), log.flushed().durable);
        let gained = state.on_durable(durable);
        if renews && state.durable().is_none_or(|it| it.bookmark.at.offset < log.log_end()) {
            state.begin(|| {
                let is_saved = self.saved_crc.get() != 0 && self.saved_to.get() == log.log_end();
                let snapshot =
                    if is_saved { Vec::new() } else { self.borrow().encode(log.log_end()) };
                Some(Entry {
                    bookmark: log.bookmark()?,
                    own_file_crc: self.saved_crc.get(),
                    unsaved_bytes: self.unsaved_bytes.get(),
                    snapshot: snapshot.into(),
                })
            });
        }
        gained + state.on_durable(durable)
    }

    /// Rolls the state back after a failed flush has dropped the records from `end` on.
    pub(crate) fn on_dropped(&self, end: Offset) {
        self.borrow_mut().on_dropped(end);
        self.checkpointed.borrow_mut().on_dropped(end);
        self.due.borrow_mut().take_if(|due| due.end > end);
    }

    /// Whether a new snapshot is needed before the log start offset moves to `start`. Otherwise the
    /// deletion could remove producer state that the snapshot on disk lacks.
    pub(crate) fn is_stale_at(&self, start: Offset) -> bool {
        self.saved_to.get() < start && self.borrow().changes() != self.saved_changes.get()
    }

    /// Whether a pending snapshot may be written, now that the log is durable up to `durable`.
    pub(crate) fn is_due(&self, durable: Offset) -> bool {
        !self.saving.get() && self.due.borrow().as_ref().is_some_and(|due| due.end <= durable)
    }

    /// Writes the pending snapshot, if there is one.
    pub(crate) async fn save_due(&self, log: &Log) -> Result<(), StorageError> {
        let due = self.due.borrow_mut().take();
        match due {
            Some(due) => self.save(log, due).await,
            None => Ok(()),
        }
    }

    /// Writes a snapshot. Writes are serialized, and a pending older snapshot is dropped, so that
    /// it cannot overwrite this one.
    pub(crate) async fn save(&self, log: &Log, snapshot: Snapshot) -> Result<(), StorageError> {
        self.saved.until(|| (!self.saving.replace(true)).then_some(())).await;
        self.due.borrow_mut().take_if(|due| due.end <= snapshot.end);
        let stored = log.store_side_file(FILE, &snapshot.bytes).await;
        self.saving.set(false);
        self.saved.notify();
        if stored.is_ok() {
            self.saved_changes.set(snapshot.changes);
            self.saved_to.set(snapshot.end);
            self.saved_crc.set(crc_of(&snapshot.bytes));
        }
        stored
    }

    /// Runs `Log::truncate`, which removes the snapshot, and restores the snapshot if it is still
    /// valid. Without it, recovery would replay the whole log and forget the producers whose
    /// records were deleted.
    pub(crate) async fn truncate(
        &self,
        log: &Log,
        name: &str,
        to: Offset,
    ) -> Result<Offset, StorageError> {
        self.saved.until(|| (!self.saving.get()).then_some(())).await;
        let stored = log.load_side_file(FILE).await.ok().flatten().filter(|_| !self.in_doubt.get());
        let end = log.truncate(to).await?;
        let holds = |bytes: &Vec<u8>| Producers::decode(bytes).is_some_and(|(_, to)| to <= end);
        if let Some(bytes) = stored.filter(holds)
            && let Err(error) = log.store_side_file(FILE, &bytes).await
        {
            warning!("Failed to write the producer snapshot.", partition = name, error = error);
        }
        Ok(end)
    }

    /// Writes a final snapshot if one is due, and takes a final entry for the directory's
    /// checkpoint. The log must be closed and durable at `end`.
    pub(crate) async fn close(&self, log: &Log, end: Offset) -> Result<(), StorageError> {
        let changed = self.borrow().changes() != self.saved_changes.get();
        let is_due = changed || self.unsaved_bytes.get() >= CLOSE_SNAPSHOT_BYTES_MIN;
        let saved = if is_due { self.save(log, self.take(end)).await } else { Ok(()) };
        // A snapshot that was saved since the last entry has made that entry void.
        self.checkpointed.take();
        self.advance_checkpoint(log, true);
        saved
    }
}
