//! A partition's producers, kept across starts: a snapshot beside its log, and the batches behind it.
//!
//! A snapshot is written only once all it speaks of is durable: it never knows more than the log.

use crate::partitions::log_walk::{walk, walk_while};
use config::logging::warning;
use model::{Offset, RecordBatch};
use partition::Producers;
use runtime::clock;
use runtime::notify::Notify;
use std::cell::{Cell, Ref, RefCell, RefMut};
use storage::{Log, StorageError};

/// The file's name.
const FILE: &str = "producers";
/// A start reads no more than about so much of a log, and what was appended while it was synced.
const SNAPSHOT_EVERY_BYTES: u64 = 64 * 1024 * 1024;
/// What is not worth a snapshot when the broker stops, if no producer wrote any of it.
const UNWORTHY_BYTES: u64 = 4 * 1024 * 1024;

/// A snapshot: not to be written before all it speaks of is durable.
pub(crate) struct Snapshot {
    pub(crate) end: Offset,
    bytes: Vec<u8>,
    changes: u64,
}

/// What a partition knows of its producers, and how much of that is on the disk.
#[derive(Default)]
pub(crate) struct ProducerState {
    producers: RefCell<Producers>,
    /// Batches that it follows from have rotted.
    pub(crate) in_doubt: Cell<bool>,
    unsaved_bytes: Cell<u64>,
    /// Up to where the snapshot on the disk goes.
    saved_to: Cell<Offset>,
    saved_changes: Cell<u64>,
    due: RefCell<Option<Snapshot>>,
    saving: Cell<bool>,
    saved: Notify,
}

impl ProducerState {
    /// Takes the whole state, for another shard.
    pub(crate) fn hand_over(&self) -> Self {
        assert!(!self.saving.get(), "a task that saves holds the partition");
        Self {
            producers: self.producers.take().into(),
            in_doubt: self.in_doubt.clone(),
            unsaved_bytes: self.unsaved_bytes.clone(),
            saved_to: self.saved_to.clone(),
            saved_changes: self.saved_changes.clone(),
            due: self.due.take().into(),
            saving: Cell::new(false),
            saved: Notify::default(),
        }
    }

    /// What the snapshot and the log say, after a start. Batches that cannot be read cost what is known of
    /// producers up to them, and readers of committed records are refused there (`Producers::unsure`).
    pub(crate) async fn recover(log: &Log, name: &str, limit: usize) -> Self {
        let (start, end) = (log.log_start(), log.log_end());
        let stored = match log.load_beside(FILE).await {
            Ok(stored) => stored,
            Err(error) => {
                warning!(
                    "Ignored an unreadable producer snapshot.",
                    partition = name,
                    error = error
                );
                None
            }
        };
        let snapshot = stored.and_then(|bytes| Producers::decode(&bytes));
        // A repair may have cut the log: then the snapshot knows too much.
        let (mut producers, from) =
            snapshot.filter(|(_, to)| *to <= end).unwrap_or_else(|| (Producers::default(), start));
        let (saved_changes, was_unsure) = (producers.changes(), producers.unsure().is_some());
        producers.set_limit(limit);
        if from < start {
            producers.on_log_start_unread(start);
        }
        let now_ms = clock::unix_ms();
        let mut read = 0;
        let mut count_in = |producers: &mut Producers, batch: RecordBatch<'_>| {
            producers.on_batch(batch, batch.base_offset(), now_ms);
            producers.on_written(batch.base_offset());
            read += batch.bytes().len() as u64;
        };
        let shown =
            log.show_while_indexing(from.max(start), |batch| count_in(&mut producers, batch));
        let (mut next, mut in_doubt) = (shown.await, false);
        while next < end {
            let walked = walk(log, next, end, |batch| {
                count_in(&mut producers, batch);
                next = batch.last_offset().plus(1);
                Ok(())
            });
            let Err(error) = walked.await else { break };
            let behind = log.behind_damage(next).await;
            warning!(
                "Part of the log is unreadable, so the producer state before this offset is lost. \
                 Retries of those batches are not deduplicated, and read_committed consumers can \
                 read only from this offset on.",
                partition = name,
                offset = behind,
                error = error
            );
            producers.on_damaged(next..behind);
            (next, in_doubt) = (behind, log.is_rotten());
        }
        producers.on_written(end);
        producers.on_high_watermark(end);
        producers.on_log_start(start);
        let state = Self {
            producers: RefCell::new(producers),
            in_doubt: Cell::new(in_doubt),
            unsaved_bytes: Cell::new(read),
            saved_to: Cell::new(from),
            saved_changes: Cell::new(saved_changes),
            ..Self::default()
        };
        if was_unsure {
            // It may have been repaired since.
            state.read_again(log, end, || true).await;
            state.in_doubt.set(state.borrow().unsure().is_some() && log.is_rotten());
        }
        state
    }

    /// Learns what was aborted where batches could not be read, if they can be by now. All below `committed` stays as
    /// long as the log `is_served`.
    pub(crate) async fn read_again(
        &self,
        log: &Log,
        committed: Offset,
        is_served: impl Fn() -> bool,
    ) {
        let Some(unsure) = self.borrow().unsure() else { return };
        let mut again = Producers::default();
        let goes_on = || is_served() && self.borrow().unsure().is_some();
        let count_in = |batch: RecordBatch<'_>| {
            let next = batch.last_offset().plus(1);
            again.on_batch(batch, batch.base_offset(), 0);
            again.on_written(next);
            again.on_high_watermark(next);
            self.borrow_mut().on_read_again(&again, next);
            Ok(())
        };
        // If it fails it stays unsure, and rot is noted in the log.
        let _ =
            walk_while(log, unsure.start.max(log.log_start()), committed, goes_on, count_in).await;
    }

    pub(crate) fn borrow(&self) -> Ref<'_, Producers> {
        self.producers.borrow()
    }

    pub(crate) fn borrow_mut(&self) -> RefMut<'_, Producers> {
        self.producers.borrow_mut()
    }

    /// A batch was appended; the log ends at `end` now. Returns up to where the log is to be made
    /// durable for a snapshot that is due.
    pub(crate) fn on_appended(
        &self,
        batch: RecordBatch<'_>,
        base: Offset,
        end: Offset,
    ) -> Option<Offset> {
        if batch.producer_id() >= 0 {
            self.borrow_mut().on_batch(batch, base, clock::unix_ms());
        }
        let unsaved = self.unsaved_bytes.get() + batch.bytes().len() as u64;
        self.unsaved_bytes.set(unsaved);
        if unsaved < SNAPSHOT_EVERY_BYTES || self.saving.get() || self.due.borrow().is_some() {
            return None;
        }
        *self.due.borrow_mut() = Some(self.take(end));
        Some(end)
    }

    /// What is known now, when the log ends at `end`.
    pub(crate) fn take(&self, end: Offset) -> Snapshot {
        self.unsaved_bytes.set(0);
        let producers = self.borrow();
        Snapshot { end, bytes: producers.encode(end), changes: producers.changes() }
    }

    /// The log's end was cut back to `end`.
    pub(crate) fn on_dropped(&self, end: Offset) {
        self.borrow_mut().on_dropped(end);
        self.due.borrow_mut().take_if(|due| due.end > end);
    }

    /// Whether the log must not begin at `start` before there is another snapshot: what is deleted
    /// says something that the one on the disk does not.
    pub(crate) fn is_stale_at(&self, start: Offset) -> bool {
        self.saved_to.get() < start && self.borrow().changes() != self.saved_changes.get()
    }

    /// Whether a snapshot may be written, now that the log is durable up to this.
    pub(crate) fn is_due(&self, durable: Offset) -> bool {
        !self.saving.get() && self.due.borrow().as_ref().is_some_and(|due| due.end <= durable)
    }

    /// Writes the snapshot that is due.
    pub(crate) async fn save_due(&self, log: &Log) -> Result<(), StorageError> {
        let due = self.due.borrow_mut().take();
        match due {
            Some(due) => self.save(log, due).await,
            None => Ok(()),
        }
    }

    /// Writes a snapshot. One at a time: an older one never comes after.
    pub(crate) async fn save(&self, log: &Log, snapshot: Snapshot) -> Result<(), StorageError> {
        self.saved.until(|| (!self.saving.replace(true)).then_some(())).await;
        self.due.borrow_mut().take_if(|due| due.end <= snapshot.end);
        let stored = log.store_beside(FILE, &snapshot.bytes).await;
        self.saving.set(false);
        self.saved.notify();
        if stored.is_ok() {
            self.saved_changes.set(snapshot.changes);
            self.saved_to.set(snapshot.end);
        }
        stored
    }

    /// As `Log::truncate`, which removes the snapshot. One that still holds is put back: without it all of the log is read,
    /// and producers whose records are deleted are forgotten.
    pub(crate) async fn truncate(
        &self,
        log: &Log,
        name: &str,
        to: Offset,
    ) -> Result<Offset, StorageError> {
        self.saved.until(|| (!self.saving.get()).then_some(())).await;
        let stored = log.load_beside(FILE).await.ok().flatten().filter(|_| !self.in_doubt.get());
        let end = log.truncate(to).await?;
        let holds = |bytes: &Vec<u8>| Producers::decode(bytes).is_some_and(|(_, to)| to <= end);
        if let Some(bytes) = stored.filter(holds)
            && let Err(error) = log.store_beside(FILE, &bytes).await
        {
            warning!("Failed to write the producer snapshot.", partition = name, error = error);
        }
        Ok(end)
    }

    /// The log is closed at `end`, all of it durable: a start need not read it.
    pub(crate) async fn close(&self, log: &Log, end: Offset) -> Result<(), StorageError> {
        let changed = self.borrow().changes() != self.saved_changes.get();
        if !changed && self.unsaved_bytes.get() < UNWORTHY_BYTES {
            return Ok(());
        }
        self.save(log, self.take(end)).await
    }
}
