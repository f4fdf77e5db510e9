//! The writer task of a journal, which builds frames from the queued entries and writes them.

use crate::StorageError;
use crate::journal::checkpoint::RETRY_DELAY;
use crate::journal::frame::{
    ENTRY_BYTES, Entry, EntryKind, FrameId, HEAD_BYTES, encode_head, frame_bytes,
};
use crate::journal::journal::{Current, Journal, Journaled, MARK_BYTES};
use crate::journal::known::{JOURNAL_FILES, journal_path};
use crate::write_policy::WriteKind;
use model::io_sizes::IDLE_FRAME_DELAY;
use model::limits::DISK_BLOCK_BYTES;
use model::write_rule::{Flush, MEDIUM_FLUSH_BYTES, Need};
use runtime::buffer::ChunkWriter;
use runtime::file::File;
use runtime::{clock, timer};
use std::rc::{Rc, Weak};

/// The size of the buffer from which new space is zeroed.
const ZERO_BYTES: u64 = 1024 * 1024;
/// Where a cache flush is slow, new space is zeroed for this many frames, up to this size.
const ZEROED_AHEAD: (u64, u64) = (8, 4 * ZERO_BYTES);
/// For a larger frame, zeroing takes longer than the commit that it saves.
const ZEROED_FRAME_BYTES_MAX: u64 = 256 * 1024;

impl Journal {
    /// The writer task, which writes frames until the journal is closed.
    pub(super) async fn run(self: Rc<Self>) {
        loop {
            let lazy = {
                let state = self.state.borrow();
                let has_notes = !state.newly_synced.is_empty() || state.unconfirmed;
                (has_notes && state.failed.is_none() && state.is_started)
                    .then(|| state.last_frame_at + IDLE_FRAME_DELAY)
            };
            let work = self.work.until(|| {
                let state = self.state.borrow();
                let notes = lazy.is_none()
                    && state.failed.is_none()
                    && state.is_started
                    && !state.newly_synced.is_empty();
                let wakes = notes || state.needs_frame() || self.group.has_members.get();
                (wakes || state.is_rotation_due || state.closing).then_some(())
            });
            let due = timer::before(lazy, work).await.is_none();
            let closing = self.state.borrow().closing;
            let needs_frame = || self.state.borrow().needs_frame() || due && !closing;
            if needs_frame() || self.group.has_members.get() {
                self.group.close(&self.policy).await;
                // The members may have written to their segments instead.
                if needs_frame() {
                    self.commit().await;
                }
            } else if closing {
                self.is_running.set(false);
                self.work.notify();
                return;
            }
            if std::mem::take(&mut self.state.borrow_mut().is_rotation_due) && self.may_rotate() {
                // A failure is recorded, and the next frame reports it.
                let _ = self.rotate().await;
            }
        }
    }

    pub(super) fn may_rotate(&self) -> bool {
        let state = self.state.borrow();
        state.is_started && !state.closing && state.failed.is_none() && !state.is_snapshot_pending
    }

    /// Writes one frame of queued entries, and reports the outcome to their waiters.
    async fn commit(&self) {
        let failed = self.state.borrow().failed.clone();
        if let Some(error) = failed {
            // A failed write is never retried, because the state of the file is unknown.
            self.state.borrow_mut().previous_cleaned = false;
            self.fail_all(&error);
            return;
        }
        if !self.state.borrow().is_started {
            self.fail_all(&StorageError::Full { path: self.data_dir.clone() });
            return;
        }
        if std::mem::take(&mut self.state.borrow_mut().previous_cleaned) {
            if let Err(error) = self.release_previous().await {
                self.fail_all(&error);
                // The previous file is not yet marked obsolete (`PreviousDone`), so retry later.
                let me = self.me.upgrade().expect("alive while used");
                runtime::spawn(async move {
                    timer::sleep(RETRY_DELAY).await;
                    me.state.borrow_mut().previous_cleaned = true;
                    me.work.notify();
                });
                return;
            }
            self.state.borrow_mut().previous_busy = false;
            self.checkpoint.end();
        }
        let data = self.take_group();
        self.group.on_taken();
        self.state.borrow_mut().last_frame_at = clock::now();
        let is_empty = self.state.borrow().entries.is_empty() && !self.state.borrow().unconfirmed;
        if is_empty {
            // There is nothing more to write. (An empty frame is written only to prove to recovery
            // that the preceding frame was complete.)
            return;
        }
        let turned = if self.has_room(data) { Ok(()) } else { self.rotate().await };
        // The snapshot of partition state may leave no room in the new file either.
        let outcome = match turned
            .and_then(|()| self.has_room(data).then_some(()).ok_or(Journaled::NoRoom))
        {
            Ok(()) => match self.write_frame(data).await {
                Ok(()) => Journaled::Durable,
                Err(error) => self.outcome_of(error),
            },
            Err(Journaled::NoRoom) if self.retain_priority_entries() => {
                match self.write_frame(0).await {
                    Ok(()) => Journaled::Durable,
                    Err(error) => self.outcome_of(error),
                }
            }
            Err(outcome) => outcome,
        };
        self.complete_frame(&outcome);
    }

    /// Whether the frame being built, with `data` bytes after its table, fits into the file.
    fn has_room(&self, data: usize) -> bool {
        let state = self.state.borrow();
        state.current.as_ref().expect("begun").has_room(frame_bytes(state.entries.len(), data))
    }

    /// Writes the `PreviousDone` entry, which marks the previous journal file as obsolete. If the
    /// current file's snapshot of partition state is incomplete, it is written again first.
    async fn release_previous(&self) -> Result<(), StorageError> {
        if self.state.borrow().is_snapshot_pending {
            self.write_snapshot().await?;
        }
        self.write_mark(EntryKind::PreviousDone, 0).await
    }

    /// Reduces the frame being built to its `LogStart` and `Truncated` entries, which may use the
    /// blocks reserved at the end of a full journal file. The submitters of the other entries get
    /// `NoRoom`. Returns false, without any change, if there is no such entry or no room for them.
    fn retain_priority_entries(&self) -> bool {
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        let kinds: Vec<EntryKind> = state.entries.iter().map(|entry| entry.kind).collect();
        let keeps =
            |index: usize| matches!(kinds[index], EntryKind::LogStart | EntryKind::Truncated);
        let kept = (0..state.frame_waiters.len()).filter(|index| keeps(*index)).count();
        let bytes = frame_bytes(2 * kept, 0) as u64;
        let Current { position, file_bytes, .. } = *state.current.as_ref().expect("begun");
        if kept == 0 || position + bytes > file_bytes - MARK_BYTES {
            return false;
        }
        let (mut entries, mut settles) = (Vec::new(), Vec::new());
        for (index, entry) in state.entries.drain(..).enumerate() {
            match state.frame_waiters.get(index).copied() {
                Some(id) if keeps(index) => {
                    entries.push(entry);
                    settles.push(id);
                }
                Some(id) => drop(self.waiters.deliver(id, Journaled::NoRoom)),
                // A `Synced` entry without a waiter: queue it again.
                None => {
                    if let Some(log) = state.logs.get(&entry.partition)
                        && log
                            .upgrade()
                            .is_some_and(|log| !log.marks().is_synced_entry_queued.replace(true))
                    {
                        state.newly_synced.push(Weak::clone(log));
                    }
                }
            }
        }
        state.pieces.clear();
        // Add each log's synced position, so that recovery does not look for segments that are
        // deleted.
        let synced =
            |entry: &Entry| Some(state.logs.get(&entry.partition)?.upgrade()?.synced_entry());
        let synced: Vec<Entry> = entries.iter().filter_map(synced).collect();
        entries.extend(synced);
        assert_eq!(settles.len(), kept, "each retained entry has a waiter");
        (state.entries, state.frame_waiters) = (entries, settles);
        true
    }

    pub(super) fn outcome_of(&self, error: StorageError) -> Journaled {
        self.fail(&error);
        if error.is_transient() { Journaled::NoRoom } else { Journaled::Failed(error) }
    }

    /// Moves as many queued entries as fit into the next frame. Returns the number of their data
    /// bytes.
    fn take_group(&self) -> usize {
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        let mut data = 0;
        while let Some((entry, _)) = state.queued.front() {
            let len = entry.len as usize;
            // The first entry may have been accepted for a larger file.
            let bytes = frame_bytes(state.entries.len() + 1, data + len);
            if bytes > self.frame_bytes_max.get() && !state.entries.is_empty() {
                break;
            }
            let (entry, id) = state.queued.pop_front().expect("the queue is not empty");
            state.entries.push(entry);
            state.frame_waiters.push(id);
            let until = data + len;
            while data < until {
                let piece = state.queued_pieces.pop_front().expect("an entry has its bytes");
                data += piece.len();
                state.pieces.push(piece);
            }
            assert_eq!(data, until, "an entry's pieces are its bytes");
        }
        assert_eq!(
            state.entries.len(),
            state.frame_waiters.len(),
            "each submitted entry has a waiter"
        );
        let used = HEAD_BYTES + state.entries.len() * ENTRY_BYTES + data;
        let room = self.frame_bytes_max.get().saturating_sub(used) / ENTRY_BYTES;
        for noted in state.newly_synced.drain(..room.min(state.newly_synced.len())) {
            let Some(log) = noted.upgrade() else { continue };
            log.marks().is_synced_entry_queued.set(false);
            // Skip a log that is no longer registered: its partition may have been created again
            // with another log.
            if state.logs.get(&log.partition()).is_some_and(|known| known.ptr_eq(&noted)) {
                state.entries.push(log.synced_entry());
            }
        }
        data
    }

    /// Reports the outcome to all waiters of the frame, and clears the frame.
    fn complete_frame(&self, outcome: &Journaled) {
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        for entry in state.entries.drain(..).filter(|entry| entry.kind == EntryKind::Synced) {
            // This `Synced` entry was not written, so queue it again.
            if let Some(log) = state.logs.get(&entry.partition)
                && log
                    .upgrade()
                    .is_some_and(|log| !log.marks().is_synced_entry_queued.replace(true))
            {
                state.newly_synced.push(Weak::clone(log));
            }
        }
        state.pieces.clear();
        for id in state.frame_waiters.drain(..) {
            // The waiter may have been dropped meanwhile.
            self.waiters.deliver(id, outcome.clone());
        }
    }

    fn fail_all(&self, error: &StorageError) {
        let outcome = self.outcome_of(error.clone());
        self.complete_frame(&outcome);
        while !self.state.borrow().queued.is_empty() {
            self.take_group();
            self.complete_frame(&outcome);
        }
        let state = self.state.borrow();
        assert!(state.queued_pieces.is_empty(), "bytes go with their entries");
    }

    /// Durably writes the frame being built, which has `data` bytes after its table.
    pub(super) async fn write_frame(&self, data: usize) -> Result<(), StorageError> {
        let (file, position, bytes) = {
            let state = self.state.borrow();
            let current = state.current.as_ref().expect("begun");
            let bytes = frame_bytes(state.entries.len(), data) as u64;
            assert!(current.position + bytes <= current.file_bytes, "a frame fits its file");
            let used = &self.files.used[(current.sequence % JOURNAL_FILES) as usize];
            used.set(used.get().max(current.position + bytes));
            (Rc::clone(&current.file), current.position, bytes)
        };
        assert!(position.is_multiple_of(DISK_BLOCK_BYTES as u64), "frames begin at blocks");
        self.zero_ahead(&file, bytes).await?;
        let (writer, crc) = self.encode_frame(bytes);
        let mut pieces = std::mem::take(&mut self.state.borrow_mut().write);
        let started = clock::now();
        let written = file.write_at(&mut pieces, position, true).await;
        self.policy.on_write(WriteKind::Frame, started, bytes, data as u64);
        self.group.on_frame(started, bytes);
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        state.write = pieces;
        state.pool.retire(writer);
        let current = state.current.as_mut().expect("begun");
        written.map_err(|error| {
            let path = journal_path(&self.data_dir, self.shard, current.sequence);
            StorageError::of(&path, "write", &error)
        })?;
        assert_eq!(current.position, position, "nothing else was written meanwhile");
        (current.previous, current.number) = (crc, current.number + 1);
        current.position += bytes;
        self.erasure.on_frame(current.sequence, current.position);
        if data > 0 {
            self.checkpoint.on_filled(current.position as f64 / current.file_bytes as f64);
        }
        state.frames += 1;
        state.last_frame_at = clock::now();
        // Only the journal records these acknowledged appends and deletions. Another frame must
        // follow, so that recovery can tell corruption in this one from a torn write.
        let needs_confirmation =
            |entry: &Entry| matches!(entry.kind, EntryKind::Append | EntryKind::LogStart);
        state.unconfirmed = state.entries.iter().any(needs_confirmation);
        let sequence = current.sequence;
        for entry in state.entries.drain(..).filter(|entry| entry.kind == EntryKind::Append) {
            let Some(log) = state.logs.get(&entry.partition) else { continue };
            if log
                .upgrade()
                .is_some_and(|log| log.marks().journaled_in.replace(sequence) != sequence)
            {
                state.users.push(Weak::clone(log));
            }
        }
        Ok(())
    }

    /// Encodes the frame being built, of `bytes` on disk. Returns its buffer and its checksum.
    fn encode_frame(&self, bytes: u64) -> (ChunkWriter, u32) {
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        let current = state.current.as_ref().expect("begun");
        let id = FrameId {
            journal: state.start.id,
            sequence: current.sequence,
            number: current.number,
            previous: current.previous,
            file_bytes: current.file_bytes,
        };
        let crc = encode_head(id, &state.entries, &mut state.head);
        let mut writer = state.pool.take_or_grow();
        writer.append(&state.head);
        state.pieces.drain(..).for_each(|piece| {
            writer.append(&piece);
        });
        assert!(writer.filled() as u64 <= bytes, "a frame fits its computed size");
        assert!(state.write.is_empty(), "one frame is written at a time");
        state.write.push(writer.disk_range(0..bytes as usize));
        (writer, crc)
    }

    /// The step in which new space is zeroed before a frame of this size, if at all. The first frame
    /// of each step must also make the file's extent map durable.
    fn zeroing_step(&self, frame_bytes: u64) -> Option<u64> {
        let frame_bytes = frame_bytes.max(self.group.mean_frame_bytes.get());
        if self.policy.slow_flush_ns().is_some() {
            let (frames, most) = ZEROED_AHEAD;
            return Some((frames * frame_bytes).next_multiple_of(ZERO_BYTES).min(most));
        }
        // Like the journal itself, zeroing writes bytes twice to save a commit. So it ends when the
        // threshold falls below the size of the frames.
        let bytes = frame_bytes.min(MEDIUM_FLUSH_BYTES.into()) as u32;
        let share = self.policy.share_of(Flush { bytes, need: Need::Fsync { unsynced_bytes: 0 } });
        (frame_bytes <= ZEROED_FRAME_BYTES_MAX && share == 1.0).then_some(ZERO_BYTES)
    }

    /// Zeroes the new space for a frame of `bytes`, and for those after it. Overwriting is several
    /// times cheaper than a first write, which must also make the file's extent map durable.
    async fn zero_ahead(&self, file: &File, bytes: u64) -> Result<(), StorageError> {
        let Current { position, zeroed, file_bytes, .. } =
            *self.state.borrow().current.as_ref().expect("begun");
        assert!(position <= zeroed, "no frame is zeroed");
        let end = position + bytes;
        if end <= zeroed {
            return Ok(());
        }
        let (zeroed, target) = match self.zeroing_step(bytes) {
            Some(step) => (zeroed, (zeroed + step).min(file_bytes).max(end)),
            None => (end, end),
        };
        assert!(target <= file_bytes, "no file grows");
        let (mut pieces, mut at) = (std::mem::take(&mut self.state.borrow_mut().write), zeroed);
        let mut written = Ok(());
        while at < target && written.is_ok() {
            let step = (target - at).min(ZERO_BYTES);
            let mut zeroes = self
                .state
                .borrow_mut()
                .zeroes
                .take()
                .unwrap_or_else(|| ChunkWriter::with_capacity(ZERO_BYTES as usize));
            // Padding is zeroed again for each write, whereas appended zeroes stay.
            while zeroes.filled() < step as usize {
                zeroes.append(&[0; DISK_BLOCK_BYTES]);
            }
            pieces.push(zeroes.disk_range(0..step as usize));
            let started = clock::now();
            written = file.write_at(&mut pieces, at, false).await;
            self.policy.on_write(WriteKind::Unsynced, started, step, 0);
            self.state.borrow_mut().zeroes = Some(zeroes);
            at += step;
        }
        self.state.borrow_mut().write = pieces;
        written
            .map_err(|error| StorageError::of(&self.data_dir.join("journal"), "write", &error))?;
        let mut state = self.state.borrow_mut();
        let current = state.current.as_mut().expect("begun");
        current.zeroed = target;
        self.files.zeroed[(current.sequence % JOURNAL_FILES) as usize].set(target);
        Ok(())
    }
}
