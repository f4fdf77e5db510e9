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

/// Segments synced at a time when a file is to be reused.
const CLEANERS: usize = 16;

impl Journal {
    /// Sets the size that each file gets when it is next overwritten.
    ///
    /// # Panics
    /// As `new`.
    pub fn resize(&self, file_bytes: u64) {
        self.files.set_wanted_bytes(file_bytes);
    }

    /// Starts one rotation if any file is too large. Repeated calls shrink an idle journal, too.
    pub fn shrink(&self) {
        if self.files.largest_bytes() > self.files.wanted_bytes()
            && self.files.largest_bytes() > self.next_file_bytes()
        {
            let mut state = self.state.borrow_mut();
            state.knows_less();
            state.is_rotation_due = true;
            self.work.notify();
        }
    }

    /// The size of the next file. A running journal does not shrink below four times its snapshot.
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

    /// Begins the next file, if nothing before the current one is needed any more.
    pub(super) async fn turn_over(&self) -> Result<(), Journaled> {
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
            assert!(!state.previous_cleaned, "the file before is done with");
            state.previous_busy = true;
            // The group waits: the snapshot goes first.
            let state = &mut *state;
            let entries = std::mem::take(&mut state.entries);
            let pieces = std::mem::take(&mut state.pieces);
            (entries, pieces, std::mem::take(&mut state.users))
        };
        let left = self.state.borrow().current.as_ref().map(Current::again);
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
            // Also after a failure half-way: what the file before this one holds is then freed all the same,
            // and the rest of the snapshot written first.
            runtime::spawn(self.me.upgrade().expect("alive while used").clean_previous(users));
        }
        begun.map_err(|error| self.outcome_of(error))
    }

    /// Notes in the file that was left that the next one was begun, before anything counts on that one: if it is
    /// gone at a start, something is missing.
    pub(super) async fn mark_continued(&self, left: Option<Current>) -> Result<(), StorageError> {
        let Some(left) = left else { return Ok(()) };
        let next = self.state.borrow_mut().current.replace(left);
        let frames = self.state.borrow().frames;
        let written = self.write_mark(EntryKind::Continued, 0).await;
        let mut state = self.state.borrow_mut();
        (state.current, state.frames) = (next, frames);
        written
    }

    /// Syncs the segments of every log with bytes in the previous file, then frees that file.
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
                            Err(error) if error.is_passing() => timer::sleep(RETRY_DELAY).await,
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
        assert!(self.state.borrow().previous_busy, "only what is busy is cleaned");
        if failed.get() {
            return;
        }
        self.state.borrow_mut().previous_cleaned = true;
        self.work.notify();
    }
}
