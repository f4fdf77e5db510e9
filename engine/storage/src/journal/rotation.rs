//! Switches a journal to its next file, and frees the previous one once its segments are fsynced.

use crate::StorageError;
use crate::directory::tenant::Tenant;
use crate::journal::frame::{ENTRY_BYTES, EntryKind};
use crate::journal::journal::{Current, Journal, Journaled};
use crate::journal::known::JOURNAL_FILES;
use model::io_sizes::JOURNAL_BYTES_PER_LOG;
use model::limits::DISK_BLOCK_BYTES;
use runtime::{clock, fs};
use std::rc::{Rc, Weak};

/// A file grows to at most this fraction of the volume's free space.
const FREE_SPACE_DIVISOR: u64 = 16;

impl Journal {
    /// Sets the size that each file gets when it is next overwritten, and the size to which it may
    /// grow with the active logs.
    ///
    /// # Panics
    /// As `new`.
    pub fn resize(&self, file_bytes: u64, file_bytes_max: u64) {
        self.files.set_wanted_bytes(file_bytes);
        self.files.bytes_max.set(file_bytes_max);
    }

    /// Makes the journal switch to its next file if any of its files is larger than it may be with
    /// at most `active_logs_max` active logs. A file shrinks when it is reused, so repeated calls
    /// shrink an idle journal too.
    pub fn shrink(&self, active_logs_max: usize) {
        self.files.active_logs_max.set(active_logs_max);
        let is_too_large = |file| {
            let bytes = self.files.bytes_of(file);
            bytes > self.files.wanted_bytes() && bytes > self.next_file_bytes(file, 0)
        };
        if (0..JOURNAL_FILES).any(is_too_large) {
            // The switch waits for the checkpoint, which no appends advance in an idle journal.
            self.checkpoint.hurry();
            self.rotate_soon();
        }
    }

    /// Makes the writer task try once to switch to the next file, although the current one has room.
    pub(super) fn rotate_soon(&self) {
        let mut state = self.state.borrow_mut();
        state.on_snapshot_shrunk();
        state.is_rotation_due = true;
        self.work.notify();
    }

    /// The size that a file gets when it is overwritten. It grows with those of the current file's
    /// `users` that are still active, and stays while half as many logs are active. It does not
    /// shrink below four times the size of the snapshot of partition state that begins each file.
    pub(super) fn next_file_bytes(&self, sequence: u64, users: usize) -> u64 {
        let state = self.state.borrow();
        let active = state.logs.len().min(self.files.active_logs_max.get());
        let users = users.min(active);
        let carried = state.carried.values().flatten();
        let carried: usize = carried.map(|one| ENTRY_BYTES + one.entry.len as usize).sum();
        let snapshot = carried + 2 * ENTRY_BYTES * state.logs.len();
        let needed = (4 * snapshot).next_multiple_of(DISK_BLOCK_BYTES) as u64;
        let least = self.files.wanted_bytes().max(needed.min(self.files.largest_bytes()));
        let room_for =
            |logs: usize| (logs as u64 * JOURNAL_BYTES_PER_LOG).min(self.files.bytes_max.get());
        let own = self.files.bytes_of(sequence);
        let mut bytes = least;
        if own.max(room_for(users)) > least {
            let free = fs::space(&self.data_dir).map_or(0, |(_, free)| free.max(0) as u64);
            // A volume that is filling up gets the space back.
            let is_kept = own <= room_for(2 * active).min(free / 4);
            let grown = room_for(users).min(free / FREE_SPACE_DIVISOR);
            bytes = least.max(grown).max(if is_kept { own } else { 0 });
        }
        bytes - bytes % DISK_BLOCK_BYTES as u64
    }

    /// Whether the journal has no room only because its checkpoint is still running.
    pub(crate) fn is_full(&self) -> bool {
        self.checkpoint.is_awaited()
    }

    /// Waits while `is_full`. The caller must hold no log's flush lock, which the checkpoint needs.
    pub(crate) async fn until_not_full(&self) {
        self.checkpoint.until_not_awaited().await;
    }

    /// Switches to the next journal file. Returns `NoRoom` if the previous file is still needed,
    /// while `hold_snapshots` blocks the switch, during a backoff, or if the switch would gain no
    /// space.
    pub(super) async fn rotate(&self) -> Result<(), Journaled> {
        // A switch that must fail does not wait for an erasure.
        let is_busy = self.state.borrow().previous_busy;
        let _next_file = if is_busy { None } else { Some(self.erasure.pause().await) };
        let (entries, pieces, users) = {
            let mut state = self.state.borrow_mut();
            let is_full_of_snapshot = state
                .current
                .as_ref()
                .is_some_and(|current| current.position <= current.snapshot_end);
            if state.previous_busy
                || clock::now() < state.retry_at
                || self.holds.get() > 0
                || is_full_of_snapshot
            {
                if !state.entries.is_empty() {
                    self.checkpoint.on_filled(1.0);
                }
                return Err(Journaled::NoRoom);
            }
            assert!(!state.previous_cleaned, "no PreviousDone is pending");
            state.previous_busy = true;
            // Set the frame being built aside: the new file begins with a snapshot of all logs.
            let state = &mut *state;
            let entries = std::mem::take(&mut state.entries);
            let pieces = std::mem::take(&mut state.pieces);
            (entries, pieces, std::mem::take(&mut state.users))
        };
        let left = self.state.borrow().current.as_ref().map(Current::duplicate);
        let sequence = left.as_ref().map(|left| left.sequence);
        let begun = match self.begin_file(users.len()).await {
            Ok(()) => self.mark_continued(left).await,
            failed => failed,
        };
        let moved = {
            let mut state = self.state.borrow_mut();
            (state.entries, state.pieces) = (entries, pieces);
            let moved = state.current.as_ref().map(|current| current.sequence) != sequence;
            if !moved {
                (state.users, state.previous_busy) = (users.clone(), false);
            }
            moved
        };
        if moved {
            // Free the previous file even if writing the new file's snapshot failed part-way. The
            // snapshot is then written again before the previous file is marked obsolete.
            self.checkpoint.begin();
            runtime::spawn(self.me.upgrade().expect("alive while used").clean_previous(users));
        }
        begun.map_err(|error| self.outcome_of(error))
    }

    /// Writes a `Continued` entry to `left`, the journal file that was just left, before any
    /// acknowledged entry goes into the next file. Recovery can then detect that the next file is
    /// missing.
    pub(super) async fn mark_continued(&self, left: Option<Current>) -> Result<(), StorageError> {
        let Some(left) = left else { return Ok(()) };
        let next = self.state.borrow_mut().current.replace(left);
        let frames = self.state.borrow().frames;
        let written = self.write_mark(EntryKind::Continued, 0).await;
        let mut state = self.state.borrow_mut();
        (state.current, state.frames) = (next, frames);
        written
    }

    /// Fsyncs the segments of every log with appends in the previous file, and then has the writer
    /// task free that file. After a permanent failure, the file is never freed.
    async fn clean_previous(self: Rc<Self>, users: Vec<Weak<dyn Tenant>>) {
        let is_synced = self.checkpoint.run(users, self.policy.slow_flush_ns().is_some()).await;
        assert!(self.state.borrow().previous_busy, "the previous file is busy while it is cleaned");
        if !is_synced {
            return;
        }
        self.state.borrow_mut().previous_cleaned = true;
        self.work.notify();
    }
}
