//! Switches a journal to its next file, and frees the previous one once its segments are fsynced.

use crate::StorageError;
use crate::directory::tenant::Tenant;
use crate::journal::frame::{ENTRY_BYTES, EntryKind};
use crate::journal::journal::{Current, Journal, Journaled, RETRY_DELAY};
use model::limits::DISK_BLOCK_BYTES;
use runtime::notify::Notify;
use runtime::{clock, timer};
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

/// The number of logs that are fsynced concurrently to free a journal file.
const CLEANERS: usize = 16;

impl Journal {
    /// Sets the size that each file gets when it is next overwritten.
    ///
    /// # Panics
    /// As `new`.
    pub fn resize(&self, file_bytes: u64) {
        self.files.set_wanted_bytes(file_bytes);
    }

    /// Makes the journal switch to its next file if any of its files is larger than configured. A
    /// file shrinks when it is reused, so repeated calls shrink an idle journal too.
    pub fn shrink(&self) {
        if self.files.largest_bytes() > self.files.wanted_bytes()
            && self.files.largest_bytes() > self.next_file_bytes()
        {
            let mut state = self.state.borrow_mut();
            state.on_snapshot_shrunk();
            state.is_rotation_due = true;
            self.work.notify();
        }
    }

    /// The size of the next journal file. A running journal does not shrink below four times the
    /// size of the snapshot of partition state that begins each file.
    pub(super) fn next_file_bytes(&self) -> u64 {
        let state = self.state.borrow();
        let carried = state.carried.values().flatten();
        let carried: usize = carried.map(|one| ENTRY_BYTES + one.entry.len as usize).sum();
        let snapshot = carried + 2 * ENTRY_BYTES * state.logs.len();
        let needed = (4 * snapshot).next_multiple_of(DISK_BLOCK_BYTES) as u64;
        let current = state.current.as_ref().map_or(0, |current| current.file_bytes);
        assert!(current.is_multiple_of(DISK_BLOCK_BYTES as u64), "files consist of whole blocks");
        self.files.wanted_bytes().max(needed.min(current))
    }

    /// Switches to the next journal file. Returns `NoRoom` if the previous file is still needed,
    /// while `hold_snapshots` blocks the switch, during a backoff, or if the switch would gain no
    /// space.
    pub(super) async fn rotate(&self) -> Result<(), Journaled> {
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
        let begun = match self.begin_file().await {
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
        let queue = Rc::new(RefCell::new(users));
        let (running, done) = (Rc::new(Cell::new(0)), Rc::new(Notify::default()));
        let failed = Rc::new(Cell::new(false));
        for _ in 0..CLEANERS.min(queue.borrow().len()) {
            running.set(running.get() + 1);
            let (queue, running, done, failed) =
                (Rc::clone(&queue), Rc::clone(&running), Rc::clone(&done), Rc::clone(&failed));
            runtime::spawn(async move {
                loop {
                    let next = queue.borrow_mut().pop();
                    let Some(log) = next else { break };
                    while let Some(log) = log.upgrade() {
                        match log.sync_segments().await {
                            Ok(()) => break,
                            Err(error) if error.is_transient() => timer::sleep(RETRY_DELAY).await,
                            Err(_) => {
                                failed.set(true);
                                break;
                            }
                        }
                    }
                }
                running.set(running.get() - 1);
                done.notify();
            });
        }
        done.until(|| (running.get() == 0).then_some(())).await;
        assert!(self.state.borrow().previous_busy, "the previous file is busy while it is cleaned");
        if failed.get() {
            return;
        }
        self.state.borrow_mut().previous_cleaned = true;
        self.work.notify();
    }
}
