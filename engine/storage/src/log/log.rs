//! A partition's log, which appends to memory, flushes to disk, and reads from either.
//!
//! An append costs one copy of the batch and no system call. A flush makes everything appended so
//! far as durable as requested: small amounts through the shard's journal, large ones in the
//! segment. Appends that arrive meanwhile wait for the next flush. Callers see only the written and
//! the durable offset.
//!
//! A record is *safe* once it survives a process crash, and *durable* once it survives a power
//! loss.

use crate::StorageError;
use crate::directory::log_dir::LogDir;
use crate::directory::preallocation::Charge;
use crate::directory::tenant::{Tenant, TenantMarks};
use crate::journal::frame::{Entry, EntryKind, LogPosition};
use crate::log::active_logs::CountedIn;
use crate::log::leader_epochs::LeaderEpochs;
use crate::log::left_tails::label;
use crate::log::positions::{Reached, WritePositions};
use crate::log::segment::{LogSegment, Slab};
use model::io_sizes::{WRITE_BEHIND_BYTES, WRITE_FACTOR_MAX, WRITTEN_AFTER, WRITTEN_BYTES};
use model::limits::DISK_BLOCK_BYTES;
use model::record_batch::stored_prefix;
use model::{LeaderEpoch, LogSettings, Offset, RecordBatch, TopicPartition};
use runtime::buffer::ChunkWriter;
use runtime::clock::{self, Nanos};
use runtime::file::{File, OpenOptions};
use runtime::fs;
use runtime::notify::Notify;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicU64, Ordering};

/// The deadlines of writes from shared memory fall on ticks, so that quiet logs share one journal write. Each
/// group of logs has its own ticks, so that thousands of logs do not write at once.
const WRITE_TICK_NS: u64 = 250_000_000;
const LOGS_PER_TICK: u32 = 64;

/// The offsets up to which a log's records survive a process crash and a power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flushed {
    /// Every record below this offset survives a process crash.
    pub written: Offset,
    /// Every record below this offset survives a power loss. It is never above `written`.
    pub durable: Offset,
}

/// The result of a read from the tail cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Read {
    /// This many bytes of batches were read. The last batch may be partial.
    Bytes(usize),
    /// The batch is not cached, so use `read_disk`.
    Miss,
}

/// How far a read has come.
#[derive(Clone, Copy, Debug)]
pub struct ReadEnd {
    /// The number of bytes that were read. The last batch may be partial.
    pub bytes: usize,
    /// The read has returned all requested records below this offset. Unless this is the requested
    /// end, the log has more.
    pub end: Offset,
}

/// The result of a search by timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampOffset {
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp, ms since the Unix epoch.
    pub timestamp: i64,
}

/// The state of the one background fsync that a log may have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum BackgroundSync {
    #[default]
    Idle,
    Running,
    /// The background fsync has failed, and the log is about to go offline.
    Failed,
}

/// One partition's log. It belongs to one shard, where appends, reads and flushes share it.
pub struct Log {
    pub(super) id: TopicPartition,
    /// The log directory that holds this log. A move between log directories changes it, but only
    /// while no flush, disk read, compaction or deletion is running.
    pub(super) home: RefCell<Rc<LogDir>>,
    settings: Cell<LogSettings>,
    /// The number of logs that were opened before this one, which staggers their writes.
    pub(super) number: u32,
    me: Weak<Self>,
    pub(super) state: RefCell<LogState>,
    /// Wakes the tasks that wait for the flush lock, or for one of the counters and flags of this
    /// log.
    pub(super) idle: Notify,
    /// The state that the journal and the other shared resources keep about this log.
    pub(super) marks: TenantMarks,
    pub(super) writes_behind: Cell<bool>,
    pub(super) background_sync: Cell<BackgroundSync>,
    holds_slabs: Cell<bool>,
    counted_in: CountedIn,
    /// Every batch from this offset on has records. It is unknown before the first append.
    pub(super) empty_below: Cell<Option<Offset>>,
    /// The offset up to which the log is compacted. It is loaded on first use, and reset by a
    /// truncation.
    pub(super) cleaned_to: Cell<Option<Offset>>,
    /// The log start offset that was last written to the `start` file before a move between shards.
    pub(super) stored_start: Cell<Offset>,
    /// Set when the partition is deleted. Operations that are still running may then fail without
    /// taking anything offline.
    deleted: Cell<bool>,
    /// Set during a compaction, which excludes truncation. The next field, `truncations`, counts
    /// the waiting or running truncations and final steps of moves between log directories.
    pub(super) compacting: Cell<bool>,
    pub(super) truncations: Cell<usize>,
    /// The number of running deletions of the oldest records, by retention or DeleteRecords.
    /// Deletion and truncation wait for each other.
    pub(super) deletes: Cell<usize>,
    /// The base offset of the first segment that was truncated or repaired since a move to another
    /// log directory last read this field. The move copies the log again from there.
    pub(super) rewritten_from: Cell<Option<Offset>>,
    /// Set while the files are being copied to another directory. Compaction stops, because its
    /// output would have to be copied again.
    pub(super) is_moving: Cell<bool>,
    /// Set during the last step of a move to another log directory. Meanwhile new appends are
    /// neither flushed nor counted as written, and access to the small files next to the segments
    /// waits.
    pub(super) is_leaving: Cell<bool>,
    /// The number of reads and writes in progress on the small files next to the segments, such as
    /// the producer snapshot.
    pub(super) side_file_users: Cell<usize>,
    /// The error that took the log offline, until `take_failure` returns it.
    pub(super) failure: RefCell<Option<Box<StorageError>>>,
}

pub(super) struct LogState {
    /// The segments in ascending order. The last is the active segment.
    pub(super) segments: Vec<LogSegment>,
    pub(super) log_start: Offset,
    pub(super) log_end: Offset,
    pub(super) positions: WritePositions,
    /// The time from which the deadline for writing shared-memory bytes to the segment
    /// (`WRITTEN_AFTER`) counts: when bytes first were only in shared memory, or the last segment
    /// write since then.
    pub(super) kept_since: Nanos,
    /// The position at which the journaled bytes are next written to their segment.
    pub(super) write_behind_at: u32,
    /// Set if appends since the last flush have tried shared memory, which takes only records whose
    /// disk space is allocated.
    pub(super) needs_room: bool,
    /// Whether the log has found the disk full, and no allocation has succeeded after the backoff.
    pub(super) has_found_disk_full: bool,
    pub(super) epochs: LeaderEpochs,
    pub(super) epochs_stored: bool,
    /// Whether the directory entries of all segment files are durable. Creating a file clears it.
    pub(super) names_synced: bool,
    pub(super) offline: bool,
    pub(super) flushing: bool,
    /// The flush lock is a ticket lock: `flush_next` is the next ticket, and `flush_serving` the
    /// one whose turn it is.
    pub(super) flush_next: u64,
    pub(super) flush_serving: u64,
    /// The number of disk reads in progress. Segments are removed only while it is 0.
    pub(super) readers: usize,
    /// The number of operations that are removing segments or waiting to. New disk reads wait until
    /// it is 0.
    pub(super) removing: usize,
    /// When to retry writing bytes from the journal or shared memory to their segment, after a
    /// transient error such as a full disk.
    pub(super) lag_retry_at: Nanos,
    /// When to retry making written bytes durable, after a transient error.
    pub(super) sync_retry_at: Nanos,
    /// A version number of the log's content. It differs from that of every other log and changes
    /// with each truncation, so the scrubber can detect that its saved position is stale.
    pub(super) history: u64,
    /// This log's share of the directory's preallocated disk space. Each flush updates it.
    pub(super) preallocated: Charge,
    /// A measure of the bytes recently written to the segments, which sizes preallocation.
    /// `age_preallocation` halves it periodically.
    pub(super) recent_bytes: u64,
}

pub(super) fn new_history() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// A point within `period` for each number. Any run of consecutive numbers is spread evenly.
pub(super) fn phase_of(number: u32, period: u64) -> u64 {
    (u64::from(number.reverse_bits()) * period) >> u32::BITS
}

pub(crate) fn block_floor(position: u32) -> u32 {
    position / DISK_BLOCK_BYTES as u32 * DISK_BLOCK_BYTES as u32
}

pub(crate) fn open_file(path: &Path, direct: bool, create: bool) -> Result<File, StorageError> {
    let options = OpenOptions { create, write: true, direct };
    File::open(path, options).map_err(|error| StorageError::of(path, "open", &error))
}

/// Creates or opens a file without blocking the shard.
pub(crate) async fn create_file(path: &Path, direct: bool) -> Result<File, StorageError> {
    File::create(path, direct).await.map_err(|error| StorageError::of(path, "open", &error))
}

impl Log {
    /// Creates the log of a new partition. Its directory is durable after `LogDir::sync_names`.
    ///
    /// # Errors
    /// An I/O error, or the directory is not empty: a new log never replaces an existing one.
    pub fn create(
        home: &Rc<LogDir>,
        id: TopicPartition,
        settings: LogSettings,
    ) -> Result<Rc<Self>, StorageError> {
        let dir = home.partition_path(id);
        fs::create_dir_all(&dir).map_err(|error| StorageError::of(&dir, "mkdir", &error))?;
        let names = fs::list(&dir).map_err(|error| StorageError::of(&dir, "list", &error))?;
        if !names.is_empty() {
            return Err(StorageError::Unusable(format!(
                "{}: the directory of a new partition already contains files; move them away, or \
                 restore the catalog that lists the partition",
                dir.display()
            )));
        }
        let segments = vec![LogSegment::new(Offset::ZERO)];
        let epochs = LeaderEpochs::default();
        Ok(Self::new(home, id, settings, segments, Offset::ZERO, Offset::ZERO, epochs))
    }

    /// Builds a log from segments that are completely fsynced.
    ///
    /// Long: one line for each field.
    pub(crate) fn new(
        home: &Rc<LogDir>,
        id: TopicPartition,
        settings: LogSettings,
        segments: Vec<LogSegment>,
        log_start: Offset,
        log_end: Offset,
        epochs: LeaderEpochs,
    ) -> Rc<Self> {
        let active = segments.last().expect("a log has a segment");
        let reached =
            Reached { segment: segments.len() - 1, position: active.end, offset: log_end };
        assert!(log_start <= log_end, "the log start offset is at most the log end offset");
        assert!(active.base <= log_end, "the active segment begins in the log");
        assert!(segments.windows(2).all(|pair| pair[0].base < pair[1].base), "segments ascend");
        let ends_above = epochs.starts().last().is_none_or(|(_, start)| *start < log_end);
        assert!(ends_above || log_end == Offset::ZERO, "every cached epoch has a record");
        let log = Rc::new_cyclic(|me| Self {
            id,
            home: RefCell::new(Rc::clone(home)),
            settings: Cell::new(settings),
            number: home.logs_opened.replace(home.logs_opened.get().wrapping_add(1)),
            me: Weak::clone(me),
            state: RefCell::new(LogState {
                segments,
                log_start,
                log_end,
                positions: WritePositions::at(reached),
                kept_since: Nanos::default(),
                write_behind_at: 0,
                needs_room: false,
                has_found_disk_full: false,
                epochs,
                epochs_stored: true,
                names_synced: true,
                offline: false,
                flushing: false,
                flush_next: 0,
                flush_serving: 0,
                readers: 0,
                removing: 0,
                lag_retry_at: Nanos::default(),
                sync_retry_at: Nanos::default(),
                preallocated: Charge::new(home.reserve().preallocation()),
                recent_bytes: 0,
                history: new_history(),
            }),
            idle: Notify::default(),
            marks: TenantMarks::default(),
            writes_behind: Cell::new(false),
            background_sync: Cell::default(),
            holds_slabs: Cell::new(false),
            counted_in: CountedIn::default(),
            empty_below: Cell::new(None),
            cleaned_to: Cell::new(None),
            stored_start: Cell::new(Offset::ZERO),
            deleted: Cell::new(false),
            compacting: Cell::new(false),
            truncations: Cell::new(0),
            deletes: Cell::new(0),
            rewritten_from: Cell::new(None),
            is_moving: Cell::new(false),
            is_leaving: Cell::new(false),
            side_file_users: Cell::new(0),
            failure: RefCell::new(None),
        });
        log.state.borrow_mut().charge_preallocated();
        if let Some(journal) = &home.journal {
            journal.register(&log);
        }
        log
    }

    /// The partition of this log.
    #[must_use]
    pub fn id(&self) -> TopicPartition {
        self.id
    }

    /// Marks the log as deleted and drops it from the journal. Operations that are still running
    /// may fail.
    pub fn forget(&self) {
        self.deleted.set(true);
        self.drop_from_journal();
    }

    /// After `forget`, waits until no operation uses the log's files, except a compaction, which
    /// aborts. The directory may then be removed.
    pub async fn until_unused(&self) {
        self.idle.until(|| (self.side_file_users.get() == 0).then_some(())).await;
        self.begin_removing().await;
        self.state.borrow_mut().removing -= 1;
        let _ = self.end_flush(Ok(()));
    }

    /// Removes the log from the journal, so that later journal files no longer record its state.
    pub(crate) fn drop_from_journal(&self) {
        if let Some(journal) = &self.home().journal {
            journal.forget(self.id);
        }
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.state.borrow().offline
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.deleted.get()
    }

    /// The log directory, with the resources that this log shares with others there.
    #[must_use]
    pub fn home(&self) -> Rc<LogDir> {
        Rc::clone(&self.home.borrow())
    }

    /// The path of the partition's directory.
    pub(super) fn dir(&self) -> PathBuf {
        self.home().partition_path(self.id)
    }

    /// The log's current settings.
    #[must_use]
    pub fn settings(&self) -> LogSettings {
        self.settings.get()
    }

    /// Changes the settings, from the next append on.
    pub fn set_settings(&self, settings: LogSettings) {
        assert!(
            settings.segment_bytes > 0 && settings.segment_ms > 0,
            "segment.bytes and segment.ms are positive"
        );
        self.settings.set(settings);
    }

    pub(crate) fn weak(&self) -> Weak<Self> {
        Weak::clone(&self.me)
    }

    /// The log start offset.
    #[must_use]
    #[inline]
    pub fn log_start(&self) -> Offset {
        self.state.borrow().log_start
    }

    /// The log end offset, which the next record gets.
    #[must_use]
    pub fn log_end(&self) -> Offset {
        self.state.borrow().log_end
    }

    /// Whether a flush has work: new appends to write, bytes to sync if `durable` is set, or enough
    /// journaled or shared-memory bytes to move to their segment.
    #[must_use]
    pub fn is_dirty(&self, durable: bool) -> bool {
        let state = self.state.borrow();
        if state.positions.safe().offset < state.log_end {
            return !state.offline;
        }
        // A sync that a full disk prevented waits for its backoff. New appends are flushed, and
        // rejected, without delay.
        let needs_sync = durable
            && state.positions.durable().offset < state.log_end
            && clock::now() >= state.sync_retry_at;
        let factor = self.write_factor(&state);
        !state.offline && (needs_sync || state.lags() || state.is_memory_write_due(factor))
    }

    /// The factor, from 1 to `WRITE_FACTOR_MAX`, that scales how many shared-memory
    /// bytes accumulate before they are written to the segment. Within that range, it keeps one
    /// write to an eighth of the log's share of the tail cache, and of the segment's allocated
    /// space.
    fn write_factor(&self, state: &LogState) -> u32 {
        let allocated = state.segments[state.positions.written().segment].allocated;
        let bytes = (self.home.borrow().cache.share_bytes() as u64).min(allocated) / 8;
        (bytes / u64::from(WRITTEN_BYTES)).clamp(1, WRITE_FACTOR_MAX) as u32
    }

    /// When the log next tries to make its records durable, if a full disk has made the last
    /// attempt fail.
    #[must_use]
    pub fn sync_retry_at(&self) -> Option<Nanos> {
        let state = self.state.borrow();
        let waits =
            state.positions.durable().offset < state.log_end && clock::now() < state.sync_retry_at;
        (waits && !state.offline).then_some(state.sync_retry_at)
    }

    /// The deadline for writing the bytes that are only in shared memory, if there are any.
    #[must_use]
    pub fn write_due(&self) -> Option<Nanos> {
        if self.is_offline() {
            return None;
        }
        let state = self.state.borrow();
        let Nanos(latest) = state.kept_since + WRITTEN_AFTER;
        let phase = phase_of(self.number / LOGS_PER_TICK, WRITE_TICK_NS);
        let due = Nanos(latest - (latest + phase) % WRITE_TICK_NS).max(state.lag_retry_at);
        assert!(
            state.positions.kept().offset <= state.log_end,
            "the shared-memory offset is at most the log end offset"
        );
        state.positions.has_memory_only_bytes().then_some(due)
    }

    /// Counts all appends as written if shared memory holds them, so that they survive a process
    /// crash. They reach the segment by `write_due`. Use it for batches that need no fsync. Returns
    /// false if a flush must write them instead.
    pub fn mark_written_in_shared_memory(&self) -> bool {
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        let (index, safe) = (state.segments.len() - 1, state.positions.safe());
        let active = &mut state.segments[index];
        // The segment must already have space for the bytes, so that a full disk cannot lose them
        // and recovery looks for them there.
        let end = u64::from(active.end).next_multiple_of(DISK_BLOCK_BYTES as u64);
        let has_place = state.positions.written().segment == index && end <= active.allocated;
        let is_held = active.lasting_from.is_some_and(|from| from <= safe.position);
        let may_keep = self.home().cache.lasts() && !self.is_leaving.get();
        // A partition's first batch does not create its segment, because thousands may come at once.
        state.needs_room = may_keep && safe.position > 0;
        if !has_place || safe.segment != index || !is_held || !may_keep {
            return false;
        }
        let (base, end) = (active.base, active.end);
        active.publish(safe.position, |position| label(self.home().id(), self.id, base, position));
        if !state.positions.has_memory_only_bytes() {
            state.kept_since = clock::now();
        }
        let kept = Reached { segment: index, position: end, offset: state.log_end };
        state.positions.on_kept(kept);
        assert!(safe.offset <= state.positions.kept().offset, "the safe offset never decreases");
        true
    }

    /// The offsets up to which the records survive a process crash and a power loss.
    #[must_use]
    pub fn flushed(&self) -> Flushed {
        let state = self.state.borrow();
        Flushed {
            written: state.positions.safe().offset,
            durable: state.positions.durable().offset,
        }
    }

    /// Whether the log rejects appends, because it is deleted or a disk error took it or its
    /// directory offline.
    #[must_use]
    #[inline]
    pub fn is_offline(&self) -> bool {
        self.state.borrow().offline || self.is_deleted() || self.home.borrow().health.is_offline()
    }

    /// The leader epoch of the newest records, if there are any.
    #[must_use]
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.state.borrow().epochs.latest()
    }

    /// Each leader epoch with the offset of its first record.
    #[must_use]
    pub fn epoch_starts(&self) -> Vec<(LeaderEpoch, Offset)> {
        self.state.borrow().epochs.starts().to_vec()
    }

    /// The leader epoch that appended `offset`.
    #[must_use]
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.state.borrow().epochs.epoch_of(offset)
    }

    /// The largest epoch at or below `requested` that still has records, and its end offset. An
    /// older epoch ends where the remaining records start.
    #[must_use]
    pub fn end_of_epoch(&self, requested: LeaderEpoch) -> (LeaderEpoch, Offset) {
        let state = self.state.borrow();
        state.epochs.end_of(requested, state.log_start, state.log_end)
    }

    /// Makes a move in progress copy the log again from the segment with this base offset.
    pub(super) fn note_rewritten(&self, base: Offset) {
        self.rewritten_from.set(self.rewritten_from.get().into_iter().chain([base]).min());
    }

    /// The total size of all segments.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.state.borrow().segments.iter().map(|s| u64::from(s.end)).sum()
    }

    /// The number of offsets that are appended but not yet durable.
    #[must_use]
    pub fn unsynced_records(&self) -> i64 {
        let state = self.state.borrow();
        assert!(
            state.positions.durable().offset <= state.log_end,
            "the durable offset is at most the log end offset"
        );
        state.log_end.since(state.positions.durable().offset)
    }

    /// The bytes that are written to the current segment but not fsynced.
    pub(crate) fn unsynced_bytes(&self) -> u32 {
        let positions = &self.state.borrow().positions;
        let (written, synced) = (positions.written(), positions.synced());
        assert!(synced.offset <= written.offset, "the synced offset is at most the written offset");
        let from = if synced.segment == written.segment { synced.position } else { 0 };
        written.position - from
    }

    /// The `Synced` journal entry with the position up to which the segments are fsynced.
    pub(crate) fn synced_entry(&self) -> Entry {
        let state = self.state.borrow();
        let Reached { segment, position, offset } = state.positions.synced();
        let at = LogPosition { segment: state.segments[segment].base, position, offset };
        Entry::note(EntryKind::Synced, self.id, at)
    }

    pub(crate) fn log_start_entry(&self, offset: Offset) -> Entry {
        let at = LogPosition { offset, ..LogPosition::default() };
        Entry::note(EntryKind::LogStart, self.id, at)
    }

    /// Appends the log's entries for a journal snapshot to `out`.
    pub(crate) fn describe(&self, out: &mut Vec<Entry>) {
        out.push(self.synced_entry());
        let log_start = self.log_start();
        if log_start > Offset::ZERO {
            out.push(self.log_start_entry(log_start));
        }
    }

    /// Appends a validated batch in memory, and sets its base offset and leader epoch.
    ///
    /// # Errors
    /// `Offline`.
    ///
    /// # Panics
    /// If `base` is not the log end offset, because offsets have no gaps.
    pub fn append(
        &self,
        batch: RecordBatch<'_>,
        base: Offset,
        epoch: LeaderEpoch,
    ) -> Result<(), StorageError> {
        if self.is_offline() {
            return Err(StorageError::Offline);
        }
        let bytes = batch.bytes();
        let settings = self.settings.get();
        let now_ms = clock::unix_ms();
        // Take the slabs before borrowing the state. Taking one may evict a slab of this log, which
        // changes how many are needed.
        let mut fresh = FreshSlabs::default();
        loop {
            let needed = self.state.borrow().bytes_needed(batch, settings, now_ms);
            let Some(missing) = needed.checked_sub(fresh.bytes()).filter(|bytes| *bytes > 0) else {
                break;
            };
            fresh.push(self.home().cache.take(self.weak_tenant(), missing));
        }
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        assert_eq!(base, state.log_end, "appends continue the log");
        assert!(batch.last_offset_delta() >= 0, "a batch takes an offset");
        if state.rolls_for(batch, settings, now_ms) {
            state.segments.push(LogSegment::new(base));
        }
        if state.epochs.on_append(epoch, base) {
            state.epochs_stored = false;
        }
        let prefix = stored_prefix(batch, base, epoch);
        let active = state.segments.last_mut().expect("a log has a segment");
        active.begin_batch(batch.max_timestamp(), now_ms);
        active.append(&prefix, || fresh.pop());
        active.append(&bytes[prefix.len()..], || fresh.pop());
        assert_eq!(fresh.bytes(), 0, "as many slabs as needed were taken");
        state.log_end = base.plus(i64::from(batch.last_offset_delta()) + 1);
        let empty_end = (batch.record_count() == 0).then_some(state.log_end);
        self.empty_below.set(empty_end.or(self.empty_below.get()).or(Some(base)));
        assert!(active.base <= base, "a batch lies in its segment");
        assert!(
            state.positions.written().offset <= base,
            "nothing is written before it is appended"
        );
        if let Some(journal) = &self.home.borrow().journal {
            journal.group.on_appended(bytes.len());
        }
        self.home.borrow().cache.active_logs.on_append(&self.counted_in);
        if !self.holds_slabs.replace(true) {
            self.home().cache.on_holder(true);
        }
        Ok(())
    }

    /// Notifies the tail cache if the log no longer holds any slab.
    pub(super) fn count_slabs(&self, state: &LogState) {
        let holds = state.segments.iter().any(|segment| !segment.slabs.is_empty());
        if !holds && self.holds_slabs.replace(false) {
            self.home().cache.on_holder(false);
        }
    }

    /// Discards all appends that would not survive a process crash: those that are in neither a
    /// segment file, the journal nor shared memory.
    pub(super) fn drop_unwritten(&self, state: &mut LogState) {
        let Reached { segment, position, offset } = state.positions.safe();
        assert!(segment < state.segments.len(), "the safe position is in an existing segment");
        assert!(offset <= state.log_end, "the safe offset is at most the log end offset");
        assert!(state.log_start <= offset, "the log start offset is at most the safe offset");
        for dropped in state.segments.drain(segment + 1..) {
            dropped.retire_slabs(&self.home().cache);
        }
        let active = &mut state.segments[segment];
        // Readers may share the bytes that stay, so the slab in which those end is copied instead
        // of truncated in place.
        while active.slabs.back().is_some_and(|slab| slab.end() > position) {
            let slab = active.slabs.pop_back().expect("the segment has a slab");
            let (at, kept) = (slab.position, position.saturating_sub(slab.position) as usize);
            let mut gone: Vec<ChunkWriter> = slab.writers().collect();
            if kept > 0 {
                let mut writer = self.home().cache.take_as(&gone[0]);
                writer.append(&gone[0].bytes()[..kept]);
                assert_eq!(writer.filled(), kept, "the copy holds all retained bytes");
                // Bytes that are only in shared memory must stay marked as recoverable there until
                // their segment has them.
                let mut original = gone.extract_if(.., |old| old.published_bytes() > 0).next();
                if writer.is_in_shared_memory()
                    && let Some(old) = original.take()
                {
                    writer.set_label(&label(self.home().id(), self.id, active.base, at));
                    writer.publish(kept.min(old.published_bytes()));
                    gone.push(old);
                }
                if !writer.is_in_shared_memory() {
                    active.lasting_from = None;
                }
                active.slabs.push_back(Slab { position: at, writer, original });
            }
            gone.into_iter().for_each(|writer| self.home().cache.retire(writer));
        }
        if active.slabs.is_empty() && position > block_floor(position) {
            assert!(!active.last_block.is_empty(), "the last block is kept when no slab holds it");
        }
        active.end = position;
        active.boundary = active.boundary.min(position);
        state.log_end = offset;
        state.epochs.truncate(offset);
        state.epochs_stored = false;
        state.check();
        state.segments[segment].check();
        self.count_slabs(state);
    }

    /// Evicts the oldest slab if all of it is written to its segment.
    pub(crate) fn evict_oldest_slab(&self) -> Option<ChunkWriter> {
        let mut state = self.state.borrow_mut();
        let written = state.positions.written();
        let LogState { segments, flushing, .. } = &mut *state;
        let index = segments.iter().position(|segment| !segment.slabs.is_empty())?;
        let is_active = index + 1 == segments.len();
        let segment = &mut segments[index];
        let slab = segment.slabs.front()?;
        assert!(slab.end() <= segment.end, "no slab goes beyond its segment");
        let is_last = segment.slabs.len() == 1;
        let safe = if index < written.segment {
            true
        } else if index > written.segment {
            false
        } else if is_last && is_active {
            !*flushing && written.position == segment.end
        } else {
            slab.end() <= block_floor(written.position)
        };
        if !safe {
            return None;
        }
        if is_last && is_active {
            let from = (block_floor(segment.end) - slab.position) as usize;
            segment.last_block = slab.writer.bytes()[from..].to_vec();
            segment.boundary = segment.end;
        } else {
            let end = slab.end();
            segment.move_boundary(end);
        }
        let Slab { writer, original, .. } = segment.slabs.pop_front()?;
        self.count_slabs(&state);
        original.into_iter().for_each(|original| self.home().cache.retire(original));
        Some(writer)
    }

    /// Whether the segment file lacks bytes that the journal or shared memory already holds.
    pub(crate) fn is_behind(&self) -> bool {
        let state = self.state.borrow();
        state.positions.safe().offset > state.positions.written().offset
    }

    pub(crate) fn caches_slabs(&self) -> bool {
        self.state.borrow().segments.iter().any(|segment| !segment.slabs.is_empty())
    }
}

impl Drop for Log {
    /// Returns the slabs to the tail cache, whose budget outlives its logs.
    fn drop(&mut self) {
        let keeps = self.state.get_mut().positions.has_memory_only_bytes() && !self.is_deleted();
        for segment in std::mem::take(&mut self.state.get_mut().segments) {
            if keeps {
                // The log was not closed, so the bytes that are only in shared memory must stay
                // there for the next process.
                let writers = segment.slabs.into_iter().flat_map(Slab::writers);
                writers.for_each(|writer| self.home().cache.leave(&writer));
            } else {
                segment.retire_slabs(&self.home().cache);
            }
        }
        if self.holds_slabs.get() {
            self.home().cache.on_holder(false);
            if self.is_deleted() {
                self.home().cache.on_deleted_holder();
            }
        }
    }
}

impl LogState {
    /// Asserts the invariants that hold between changes of the state.
    pub(super) fn check(&self) {
        let active = self.segments.last().expect("a log has a segment");
        assert!(
            self.log_start <= self.log_end,
            "the log start offset is at most the log end offset"
        );
        assert!(active.base <= self.log_end, "the active segment begins in the log");
        self.positions.check();
        assert!(
            self.positions.written().offset <= self.log_end,
            "the written offset is at most the log end offset"
        );
        assert!(
            self.positions.written().segment < self.segments.len(),
            "the written position is in an existing segment"
        );
        let written = &self.segments[self.positions.written().segment];
        assert!(
            self.positions.written().position <= written.end,
            "the written position is within its segment"
        );
        assert!(
            written.base <= self.positions.written().offset,
            "the written offset is at least its segment's base offset"
        );
        assert!(self.flush_serving <= self.flush_next, "the flush lock serves only issued tickets");
        assert!(
            self.positions.safe().offset <= self.log_end,
            "the safe offset is at most the log end offset"
        );
    }

    /// Whether enough bytes are only in shared memory to be worth a write.
    fn is_memory_write_due(&self, factor: u32) -> bool {
        self.positions.has_memory_only_bytes()
            && self.positions.kept().position
                >= self.positions.on_disk().position + factor * WRITTEN_BYTES
            && clock::now() >= self.lag_retry_at
    }

    /// Whether enough journaled bytes are missing from their segment to be worth a write.
    pub(crate) fn lags(&self) -> bool {
        let durable = self.positions.durable();
        durable.segment == self.positions.written().segment
            && durable.position > self.positions.written().position.max(self.write_behind_at)
            && clock::now() >= self.lag_retry_at
    }

    /// Whether the log must roll a new segment before it appends this batch.
    fn rolls_for(&self, batch: RecordBatch<'_>, settings: LogSettings, now_ms: i64) -> bool {
        let active = self.segments.last().expect("a log has a segment");
        let end = u64::from(active.end) + batch.bytes().len() as u64;
        // A new replica receives old records at once. Their timestamps must still separate them,
        // or retention keeps all of them as long as the newest.
        let span_ms = active.first_timestamp.map(|at| batch.max_timestamp().saturating_sub(at));
        let old = now_ms.saturating_sub(active.began_ms) >= settings.segment_ms
            || span_ms.is_some_and(|span| span > settings.segment_ms);
        // As in Kafka, offsets relative to the segment's base must fit into 31 bits.
        let last = self.log_end.plus(i64::from(batch.last_offset_delta()));
        let far = last.since(active.base) > i64::from(i32::MAX);
        let was_sent = active.end < active.page_cache_end;
        active.end > 0 && (old || far || was_sent || end > u64::from(settings.segment_bytes))
    }

    /// The bytes of new slabs that appending this batch needs.
    fn bytes_needed(&self, batch: RecordBatch<'_>, settings: LogSettings, now_ms: i64) -> usize {
        let active = self.segments.last().expect("a log has a segment");
        let bytes = batch.bytes().len();
        let (room, head) = match active.slabs.back() {
            _ if self.rolls_for(batch, settings, now_ms) => (0, 0),
            Some(slab) => (slab.writer.remaining(), 0),
            None => (0, active.last_block.len()),
        };
        (bytes + head).saturating_sub(room)
    }

    pub(crate) fn segment_of(&self, offset: Offset) -> usize {
        assert!(!self.segments.is_empty(), "a log has a segment");
        self.segments.partition_point(|segment| segment.base <= offset).saturating_sub(1)
    }
}

/// The slabs that are taken before an append, in order of use. There is almost always none or one.
#[derive(Default)]
struct FreshSlabs {
    one: Option<ChunkWriter>,
    more: VecDeque<ChunkWriter>,
}

impl FreshSlabs {
    fn bytes(&self) -> usize {
        self.one.iter().chain(&self.more).map(ChunkWriter::capacity).sum()
    }

    fn push(&mut self, slab: ChunkWriter) {
        assert_eq!(slab.filled(), 0, "a fresh slab is empty");
        match self.one {
            None => self.one = Some(slab),
            Some(_) => self.more.push_back(slab),
        }
    }

    fn pop(&mut self) -> ChunkWriter {
        let first = self.one.take().or_else(|| self.more.pop_front());
        first.expect("as many slabs as needed were taken")
    }
}

impl Tenant for Log {
    fn partition(&self) -> TopicPartition {
        self.id()
    }

    fn marks(&self) -> &TenantMarks {
        &self.marks
    }

    fn weak_tenant(&self) -> Weak<dyn Tenant> {
        self.weak()
    }

    fn evict_oldest_slab(&self) -> Option<ChunkWriter> {
        self.evict_oldest_slab()
    }

    fn caches_slabs(&self) -> bool {
        self.caches_slabs()
    }

    fn zero_unused_memory(&self) {
        let mut state = self.state.borrow_mut();
        for slab in state.segments.iter_mut().flat_map(|segment| &mut segment.slabs) {
            slab.original.iter_mut().chain([&mut slab.writer]).for_each(ChunkWriter::zero_rest);
        }
    }

    fn is_behind(&self) -> bool {
        self.is_behind()
    }

    fn write_behind(self: Rc<Self>) {
        Self::write_behind(self);
    }

    fn write_paced(self: Rc<Self>) -> Pin<Box<dyn Future<Output = Result<(), StorageError>>>> {
        Box::pin(
            async move { self.home().paced(WRITE_BEHIND_BYTES.1, self.write_safe_bytes()).await },
        )
    }

    fn synced_entry(&self) -> Entry {
        self.synced_entry()
    }

    fn describe(&self, out: &mut Vec<Entry>) {
        self.describe(out);
    }

    fn unsynced_bytes(&self) -> u32 {
        self.unsynced_bytes()
    }

    fn journaled(&self) -> (Offset, u32) {
        let state = self.state.borrow();
        let Reached { offset, position, .. } = state.positions.on_disk();
        let is_behind = offset > state.positions.written().offset;
        (offset, if is_behind { state.write_behind_at.saturating_sub(position) } else { 0 })
    }

    fn prepare_sync(self: Rc<Self>, end: Offset) -> Pin<Box<dyn Future<Output = ()>>> {
        Box::pin(async move {
            self.begin_flush().await;
            let _ = self.end_flush(self.write_for_sync(end).await);
        })
    }

    fn sync_segments(
        self: Rc<Self>,
        end: Offset,
    ) -> Pin<Box<dyn Future<Output = Result<(), StorageError>>>> {
        Box::pin(async move { self.sync_in_background(end).await })
    }

    fn close_files(&self) {
        self.close_files();
    }
}
