//! Flushes a log to disk. The directory's write policy chooses between the journal and a direct
//! write to the segment.

use crate::error::{ErrorScope, StorageError};
use crate::journal::frame::{Entry, EntryKind, LogPosition, checksum_of_batches};
use crate::journal::journal::{Journal, Journaled};
use crate::log::log::{Flushed, Log, LogState, phase_of};
use crate::log::positions::Reached;
use model::io_sizes::MANY_LOGS;
use model::write_rule::{Flush, MEDIUM_FLUSH_BYTES, Need};
use runtime::buffer::SharedBytes;
use runtime::clock;
use runtime::notify::Notify;
use std::rc::Rc;
use std::time::Duration;

/// The backoff after a full disk has prevented an fsync, or a write of bytes from the journal or
/// shared memory to their segment.
const LAG_RETRY: Duration = Duration::from_secs(1);

/// With this number of segment writes in progress, one journal write is faster than further ones.
const CONCURRENT_WRITES: usize = 4;
/// The most logs whose write-behinds may coincide.
const BURST_LOGS: usize = 24;

/// The part of a log that one flush sends to the journal.
struct JournalAppend {
    entry: Entry,
    bytes: Vec<SharedBytes>,
    /// The position after the entry.
    to: Reached,
}

impl LogState {
    /// Postpones the write-behind after a transient error. On a full disk, this also limits the
    /// journaled bytes that have no space in the segment, because the next start must write them
    /// into the reserved disk space.
    fn back_off(&mut self, error: &StorageError) {
        self.lag_retry_at = clock::now() + LAG_RETRY;
        self.has_found_disk_full |= error.is_full();
    }
}

impl Log {
    /// Makes everything appended so far survive a process crash or, with `durable`, a power loss.
    /// It may stop at the end of a segment, so call it again while `is_dirty`.
    ///
    /// # Errors
    /// After a transient error such as `Full`, the log discards the appends that would not survive
    /// a process crash yet, and stays online. After any other error, the log or its whole directory
    /// is offline.
    pub async fn flush(&self, durable: bool) -> Result<Flushed, StorageError> {
        let home = self.home();
        let _writing = (!durable).then(|| Rc::clone(&home.writing));
        // One of many logs rarely gets a second append within a frame.
        if let Some(journal) = &home.journal
            && journal.group.is_held(&home.policy)
            && home.cache.holders() < MANY_LOGS
        {
            // The disk is idle while the group is open, so the write-behind starts now.
            if let Some(log) = self.weak().upgrade().filter(|_| self.state.borrow().lags()) {
                log.write_behind();
                runtime::yield_now().await;
            }
            if durable {
                journal.until_group_closes().await;
            } else if self.writes_behind.get() && self.unsynced_records() == 0 {
                // This flush was due only for the write-behind. Later appends join the group.
                self.begin_flush().await;
                return self.end_flush(Ok(())).map(|()| self.flushed());
            }
        }
        self.begin_flush().await;
        let mut result = self.flush_group(durable).await;
        if result.as_ref().is_err_and(StorageError::is_full) {
            Box::pin(self.reclaim_space()).await;
            result = Box::pin(self.flush_group(durable)).await;
        }
        self.state.borrow_mut().needs_room = false;
        if let Some(error) = result.as_ref().err().filter(|error| error.is_transient()) {
            let mut state = self.state.borrow_mut();
            let reached = if durable { state.positions.durable() } else { state.positions.safe() };
            if reached.offset == state.log_end {
                // All records are already as durable as requested. Only copying them to the segment
                // failed, and no request waits for that.
                state.back_off(error);
                result = Ok(());
            } else {
                self.drop_unwritten(&mut state);
                if durable {
                    state.sync_retry_at = clock::now() + LAG_RETRY;
                }
            }
        }
        self.end_flush(result).map(|()| self.flushed())
    }

    /// Whether a flush that needs no fsync should be durable anyway, because it is so small that
    /// its part of a journal write costs less than a write of its own.
    #[must_use]
    pub fn prefers_journal(&self) -> bool {
        let (state, home) = (self.state.borrow(), self.home());
        let is_awaited = state.positions.safe().offset < state.log_end;
        let is_one_of_many = home.cache.holders() >= MANY_LOGS;
        let is_crowded = Rc::strong_count(&home.writing) > CONCURRENT_WRITES;
        if !(is_crowded || is_one_of_many && home.cache.lasts()) {
            return false;
        }
        let need = if is_one_of_many { Need::OneOfManyWrites } else { Need::QueuedWrite };
        let active = state.segments.len() - 1;
        let is_within = |from: Reached, bytes: u32| {
            from.segment == active
                && (1..=bytes).contains(&(state.segments[active].end - from.position))
        };
        // On a full disk a write can succeed where an fsync has failed.
        let was_full =
            || state.sync_retry_at.0 > 0 && clock::now() < state.sync_retry_at + 5 * LAG_RETRY;
        // The journal continues only from a durable position. If that is far behind, the segment
        // needs one fsync first, for which no producer must wait, and not all logs at once.
        let is_cached = state.positions.durable().position >= state.segments[active].cached_from();
        let may_sync = match is_cached && is_within(state.positions.durable(), MEDIUM_FLUSH_BYTES) {
            true => !is_awaited || is_one_of_many || !home.cache.lasts(),
            false => !is_awaited && Rc::strong_count(&home.syncing) <= 2 * CONCURRENT_WRITES,
        };
        let on_disk = state.positions.on_disk();
        let bytes = state.segments[active].end.saturating_sub(on_disk.position);
        home.journal.is_some()
            && is_within(on_disk, u32::MAX)
            && home.policy.share_of(Flush { bytes, need }) == 1.0
            && may_sync
            && !was_full()
    }

    /// Notified after each flush or failure of this log. The owner of the log also notifies it
    /// after appends.
    #[must_use]
    pub fn changed(&self) -> &Notify {
        &self.idle
    }

    pub(crate) async fn begin_flush(&self) {
        let number = {
            let mut state = self.state.borrow_mut();
            state.flush_next += 1;
            state.flush_next - 1
        };
        self.idle.until(|| (self.state.borrow().flush_serving == number).then_some(())).await;
        let mut state = self.state.borrow_mut();
        assert!(!state.flushing, "one flush at a time");
        state.flushing = true;
    }

    pub(crate) fn end_flush(&self, result: Result<(), StorageError>) -> Result<(), StorageError> {
        let mut state = self.state.borrow_mut();
        assert!(state.flushing, "end_flush follows begin_flush");
        state.flushing = false;
        state.flush_serving += 1;
        state.check();
        let mut failed = None;
        if let Err(error) = &result
            && !self.is_deleted()
        {
            let scope = error.scope();
            match scope {
                ErrorScope::Transient => state.back_off(error),
                ErrorScope::Partition | ErrorScope::Directory => {
                    state.offline = true;
                    if !matches!(error, StorageError::Offline) {
                        self.failure.borrow_mut().get_or_insert_with(|| Box::new(error.clone()));
                    }
                    failed = (scope == ErrorScope::Directory).then_some(error);
                }
            }
        }
        state.charge_preallocated();
        drop(state);
        if let Some(error) = failed {
            self.home().health.set_offline(error);
        }
        self.idle.notify();
        result
    }

    /// Returns the error that took this log offline, once.
    pub fn take_failure(&self) -> Option<StorageError> {
        self.failure.borrow_mut().take().map(|error| *error)
    }

    async fn flush_group(&self, durable: bool) -> Result<(), StorageError> {
        loop {
            if self.is_offline() {
                return Err(StorageError::Offline);
            }
            let Some(journal) = self.home().journal.clone().filter(|_| durable) else { break };
            // Appends continue during the awaits below, so the range to flush is fixed now, by its
            // end position and offset.
            let Some(append) = self.journal_step() else { break };
            if self.flush_to_journal(&journal, append).await? {
                return Ok(());
            }
            if !journal.is_full() {
                break;
            }
            // An fsync for each flush would delay the checkpoint further, so the producers wait.
            let _ = self.end_flush(Ok(()));
            journal.until_not_full().await;
            self.begin_flush().await;
        }
        // A write-behind of records that the journal has made durable needs no fsync.
        let durable = durable && self.unsynced_records() > 0;
        let _syncing = durable.then(|| Rc::clone(&self.home().syncing));
        self.flush_segment(durable).await
    }

    /// Prepares the journal append for this flush. Returns `None` if the flush goes directly to the
    /// segment.
    fn journal_step(&self) -> Option<JournalAppend> {
        let (state, home) = (self.state.borrow(), self.home.borrow());
        let (index, from) = (state.segments.len() - 1, state.positions.durable());
        let segment = &state.segments[index];
        assert!(from.offset <= state.log_end, "the durable offset is at most the log end offset");
        let len = segment.end.checked_sub(from.position)?;
        let fits = from.segment == index && state.positions.written().segment == index;
        let unallocated = u64::from(segment.end).saturating_sub(segment.allocated);
        let is_recoverable = unallocated == 0
            || !(state.has_found_disk_full || home.reserve().is_spent())
            || unallocated <= home.reserve().bytes_per_log().into();
        let fits = fits && is_recoverable;
        if !fits || len == 0 || from.position < segment.cached_from() {
            return None;
        }
        let bytes = segment.end - state.positions.on_disk().position;
        // No request waits for the periodic writes of many logs, and a probe would multiply them.
        if state.positions.kept().offset < state.log_end || home.cache.holders() < MANY_LOGS {
            home.policy.on_awaited_flush(bytes);
        }
        let need = Need::Fsync { unsynced_bytes: len - bytes };
        if !home.policy.journals(Flush { bytes, need }) {
            return None;
        }
        let at =
            LogPosition { segment: segment.base, position: from.position, offset: from.offset };
        let to = Reached { segment: index, position: segment.end, offset: state.log_end };
        let (kind, partition, end) = (EntryKind::Append, self.id, state.log_end);
        let mut bytes = home.shared_lists.borrow_mut().pop().unwrap_or_default();
        segment.share_cached(from.position, segment.end, &mut bytes);
        let entry = Entry { kind, partition, at, end, len, crc: checksum_of_batches(&bytes) };
        assert!(to.offset > from.offset, "bytes that are journaled hold records");
        let bytes_are_all = || bytes.iter().map(|piece| piece.len()).sum::<usize>() == len as usize;
        assert!(bytes.len() > 8 || bytes_are_all(), "an entry's pieces are its bytes");
        Some(JournalAppend { entry, bytes, to })
    }

    /// The position of the first write-behind after `written`. Logs that grow alike write at the same
    /// time, which delays the fewest requests. If that burst would be long, each has its own grid.
    fn next_write_behind(&self, written: u32) -> u32 {
        let home = self.home.borrow();
        let step = home.cache.write_behind_bytes();
        let is_held = home.journal.as_ref().is_some_and(|one| one.group.is_held(&home.policy));
        let is_spread = home.cache.holders() > BURST_LOGS || is_held;
        let phase = if is_spread { phase_of(self.number, step.into()) as u32 } else { 0 };
        (written + step / 8 + phase).next_multiple_of(step) - phase
    }

    /// Appends to the journal. Returns true once the bytes are durable, and false if the journal has
    /// no room. Concurrently does the segment's write-behind and preallocation, if they are due.
    async fn flush_to_journal(
        &self,
        journal: &Journal,
        JournalAppend { entry, mut bytes, to }: JournalAppend,
    ) -> Result<bool, StorageError> {
        let (on_disk, lags, is_short) = {
            let mut state = self.state.borrow_mut();
            let (on_disk, lags) = (state.positions.on_disk(), state.lags());
            if lags || on_disk.position == state.positions.written().position {
                state.write_behind_at = self.next_write_behind(on_disk.position);
            }
            let is_short = state.is_short_of_room(to.segment, to.position);
            (on_disk, lags, is_short && clock::now() >= state.lag_retry_at)
        };
        let handed = async {
            let journaled = journal.append(entry, &mut bytes).await;
            bytes.clear();
            self.home().shared_lists.borrow_mut().push(bytes);
            match journaled {
                Journaled::Durable => {
                    let mut state = self.state.borrow_mut();
                    assert!(
                        state.positions.durable().offset <= to.offset,
                        "the journaled offset never decreases"
                    );
                    assert_eq!(
                        to.segment,
                        state.positions.written().segment,
                        "journaled bytes belong to the segment being written"
                    );
                    assert!(
                        to.offset <= state.log_end,
                        "the journaled offset is at most the log end offset"
                    );
                    state.positions.on_journaled(to);
                    if state.positions.has_memory_only_bytes() {
                        state.kept_since = clock::now();
                    }
                    Ok(true)
                }
                Journaled::NoRoom => Ok(false),
                Journaled::Failed(error) => {
                    // All partitions of the directory depend on the journal.
                    self.home().health.set_offline(&error);
                    Err(error)
                }
            }
        };
        if !lags && !is_short {
            return handed.await;
        }
        // This is rare. It is boxed to keep the flush future small, because every log has one.
        let moved_on = Box::pin(async {
            if lags {
                return self.write_up_to(on_disk).await;
            }
            let file = self.file_for_writing(to.segment).await?;
            self.make_room(to.segment, &file, to.position).await
        });
        let (handed, moved_on) = runtime::both(handed, moved_on).await;
        match moved_on {
            Err(error) if error.is_transient() => {
                self.state.borrow_mut().back_off(&error);
            }
            other => other?,
        }
        handed
    }

    /// Writes and fsyncs all records in the segments and stores the index, so that the next start
    /// need not scan the log.
    ///
    /// # Errors
    /// As `flush`.
    pub async fn close(&self) -> Result<(), StorageError> {
        loop {
            if self.is_offline() {
                return Err(StorageError::Offline);
            }
            self.begin_flush().await;
            let is_done = {
                let state = self.state.borrow();
                state.positions.synced().offset == state.log_end && state.is_segment_caught_up()
            };
            if is_done {
                break;
            }
            let result = self.flush_segment(true).await;
            self.end_flush(result)?;
        }
        let index = {
            let state = self.state.borrow();
            assert_eq!(
                state.positions.synced().offset,
                state.log_end,
                "all of a closed log is synced"
            );
            state.check();
            state.segments.len() - 1
        };
        let changed = {
            let state = self.state.borrow();
            let segment = &state.segments[index];
            segment.end > 0 && segment.index_length != Some(segment.end)
        };
        let result = if changed { self.store_index(index).await } else { Ok(()) };
        self.end_flush(result)
    }
}

impl LogState {
    pub(super) fn is_segment_caught_up(&self) -> bool {
        assert!(
            self.positions.written().segment < self.segments.len(),
            "the written position is in an existing segment"
        );
        self.positions.synced().offset >= self.positions.journaled().offset
            && self.positions.written().segment + 1 == self.segments.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::index::SegmentIndex;
    use crate::{LogDir, Replay, TailCache};
    use model::record_batch::BatchBuilder;
    use model::{
        Compression, LeaderEpoch, LogSettings, Offset, PartitionIndex, RecordBatch, TopicId,
        TopicPartition,
    };
    use runtime::simulated::{Disk, Simulation};
    use runtime::{Io, Runtime, fs};
    use std::path::Path;
    use std::sync::Arc;

    #[test]
    fn segment_sync_of_an_offline_log_fails_so_that_the_journal_keeps_its_bytes() {
        let disk = Disk::default();
        let machine = Runtime::new(Io::Simulated(Simulation::new(disk.clone(), 1))).unwrap();
        let body = async {
            let data = Path::new("/d");
            fs::create_dir_all(&data.join("partitions")).unwrap();
            let start = Replay::default().start_of(0);
            let journal = Journal::new(data, 0, 1 << 20, true, start);
            let cache = TailCache::new(0);
            let home = LogDir::new(data, true, &cache, Some(Rc::clone(&journal)), Arc::default());
            let partition =
                TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
            let log = Log::create(&home, partition, LogSettings::default()).unwrap();
            journal.begin().await.unwrap();
            let mut builder = BatchBuilder::default();
            builder.begin(0);
            builder.push(0, None, Some(b"journaled"), &[]);
            let bytes = builder.finish(Compression::None).to_vec();
            let batch = RecordBatch::validate_produced(&bytes, 1 << 20).unwrap();
            log.append(batch, log.log_end(), LeaderEpoch(1)).unwrap();
            assert_eq!(log.flush(true).await.unwrap().durable, Offset(1));
            disk.set_failing(Some(5));
            log.append(batch, log.log_end(), LeaderEpoch(1)).unwrap();
            assert!(log.flush(true).await.is_err());
            // The disk works again, but the segment still lacks the journaled bytes.
            disk.set_failing(None);
            assert!(matches!(log.sync_segments().await, Err(StorageError::Offline)));
            assert_eq!(log.state.borrow().positions.synced().offset, Offset(0));
        };
        machine.block_on(body).unwrap();
    }

    #[test]
    fn sync_on_a_full_disk_is_retried_after_a_backoff() {
        let disk = Disk::default();
        let machine = Runtime::new(Io::Simulated(Simulation::new(disk.clone(), 1))).unwrap();
        let body = async {
            let data = Path::new("/d");
            fs::create_dir_all(&data.join("partitions")).unwrap();
            let home = LogDir::new(data, true, &TailCache::new(8 << 20), None, Arc::default());
            let partition =
                TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
            let log = Log::create(&home, partition, LogSettings::default()).unwrap();
            let mut builder = BatchBuilder::default();
            builder.begin(0);
            builder.push(0, None, Some(b"written"), &[]);
            let bytes = builder.finish(Compression::None).to_vec();
            let batch = RecordBatch::validate_produced(&bytes, 1 << 20).unwrap();
            log.append(batch, log.log_end(), LeaderEpoch(1)).unwrap();
            log.flush(false).await.unwrap();
            // There is no space for the leader epoch checkpoint.
            disk.set_capacity(Some(0));
            assert!(log.is_dirty(true));
            assert!(log.flush(true).await.is_err_and(|error| error.is_full()));
            assert_eq!(log.flushed().written, Offset(1), "the record stays written");
            assert!(!log.is_dirty(true), "the sync backs off");
            let retry_at = log.sync_retry_at().expect("a retry is scheduled");
            log.append(batch, log.log_end(), LeaderEpoch(1)).unwrap();
            assert!(log.is_dirty(true), "a new append is flushed without backoff");
            assert!(log.flush(true).await.is_err());
            disk.set_capacity(None);
            runtime::timer::sleep(Duration::from_millis(1_500)).await;
            assert!(retry_at < clock::now() && log.is_dirty(true));
            assert_eq!(log.flush(true).await.unwrap().durable, Offset(1));
        };
        machine.block_on(body).unwrap();
    }

    #[test]
    fn active_segment_index_is_stored_as_the_segment_grows() {
        let machine = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        let body = async {
            let data = Path::new("/d");
            fs::create_dir_all(&data.join("partitions")).unwrap();
            let home = LogDir::new(data, true, &TailCache::new(8 << 20), None, Arc::default());
            home.set_unsynced_bytes_max(200_000);
            let partition =
                TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
            let log = Log::create(&home, partition, LogSettings::default()).unwrap();
            let mut builder = BatchBuilder::default();
            builder.begin(0);
            builder.push(0, None, Some(&[7; 20_000]), &[]);
            let bytes = builder.finish(Compression::None).to_vec();
            let batch = RecordBatch::validate_produced(&bytes, 1 << 20).unwrap();
            let path = log.state.borrow().segments[0].index_path(&log.dir());
            for number in 1..100_u64 {
                log.append(batch, log.log_end(), LeaderEpoch(1)).unwrap();
                log.flush(true).await.unwrap();
                let written = number * bytes.len() as u64;
                let stored = fs::read(&path).await.unwrap_or_default();
                let known = SegmentIndex::decode(&stored, written).and_then(|index| index.last());
                let known = known.map_or(0, |entry| u64::from(entry.position));
                assert!(written - known <= 260_000, "{} bytes are in no index", written - known);
            }
        };
        machine.block_on(body).unwrap();
    }

    #[test]
    fn fsync_that_fails_with_enospc_is_never_retried() {
        let disk = Disk::default();
        let machine = Runtime::new(Io::Simulated(Simulation::new(disk.clone(), 1))).unwrap();
        let body = async {
            let data = Path::new("/d");
            fs::create_dir_all(&data.join("partitions")).unwrap();
            let start = Replay::default().start_of(0);
            let journal = Journal::new(data, 0, 1 << 20, true, start);
            let cache = TailCache::new(8 << 20);
            let home = LogDir::new(data, true, &cache, Some(Rc::clone(&journal)), Arc::default());
            let partition =
                TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
            let log = Log::create(&home, partition, LogSettings::default()).unwrap();
            journal.begin().await.unwrap();
            let mut builder = BatchBuilder::default();
            builder.begin(0);
            builder.push(0, None, Some(b"journaled"), &[]);
            let bytes = builder.finish(Compression::None).to_vec();
            let batch = RecordBatch::validate_produced(&bytes, 1 << 20).unwrap();
            for _ in 0..2 {
                log.append(batch, log.log_end(), LeaderEpoch(1)).unwrap();
                log.flush(true).await.unwrap();
                // Make the directory entry and the epochs durable before the disk reports that it
                // is full.
                if log.log_end() == Offset(1) {
                    log.sync_segments().await.unwrap();
                }
            }
            Rc::clone(&log).write_behind();
            runtime::timer::sleep(Duration::from_millis(5)).await;
            let (written, synced) = {
                let state = log.state.borrow();
                (state.positions.written().offset, state.positions.synced().offset)
            };
            assert_eq!((written, synced), (Offset(2), Offset(1)));
            const ENOSPC: i32 = 28;
            disk.set_failing(Some(ENOSPC));
            assert!(log.sync_segments().await.is_err());
            disk.set_failing(None);
            // Retry as the journal does before it reuses a file. The journal must not discard bytes
            // that the kernel has dropped.
            assert!(log.sync_segments().await.is_err());
            assert_eq!(log.state.borrow().positions.synced().offset, Offset(1));
            assert!(home.health().failure().is_some());
        };
        machine.block_on(body).unwrap();
    }
}
