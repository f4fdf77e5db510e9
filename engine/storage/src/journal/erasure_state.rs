//! The progress of a journal's erasures, which its writer and `erasure` share.

use crate::directory::erasure::{ErasureTimer, Removals};
use crate::journal::known::JOURNAL_FILES;
use runtime::budget::{Budget, Held};
use std::cell::{Cell, OnceCell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

/// The size of a `Budget` that serves as a lock. It grants a request once half of it is free.
const LOCK_UNITS: usize = 2;

/// The state of a journal's erasures, of which one runs at a time.
pub(super) struct Erasure {
    pub(super) removals: OnceCell<Arc<Removals>>,
    pub(super) timer: ErasureTimer,
    pub(super) round: RefCell<Option<Round>>,
    /// The number of removals that the completed erasures cover.
    pub(super) erased: Cell<u64>,
    pub(super) has_task: Cell<bool>,
    /// Held during a step of an erasure and during a switch, which both write the next file.
    next_file: Rc<Budget>,
}

/// An erasure in progress.
pub(super) struct Round {
    /// The number of removals that it covers.
    pub(super) count: u64,
    /// The file that was current at its start. Later files get no records of those partitions.
    pub(super) sequence: u64,
    /// The part of each file that may still have such records.
    pub(super) stale: [Range<u64>; JOURNAL_FILES as usize],
}

pub(super) fn slot(sequence: u64) -> usize {
    (sequence % JOURNAL_FILES) as usize
}

impl Erasure {
    pub(super) fn new() -> Self {
        Self {
            removals: OnceCell::new(),
            timer: ErasureTimer::default(),
            round: RefCell::default(),
            erased: Cell::new(0),
            has_task: Cell::new(false),
            next_file: Budget::new(LOCK_UNITS),
        }
    }

    /// Waits for the step in progress, and prevents further ones until the result is dropped.
    pub(super) async fn pause(&self) -> Held {
        self.next_file.take(LOCK_UNITS).await
    }

    /// Records that the frames of file `sequence` durably reach up to `end`.
    pub(super) fn on_frame(&self, sequence: u64, end: u64) {
        if let Some(round) = self.round.borrow_mut().as_mut().filter(|one| one.sequence < sequence)
        {
            let stale = &mut round.stale[slot(sequence)];
            stale.start = stale.start.max(end);
        }
    }

    pub(super) fn stale_in(&self, sequence: u64) -> Range<u64> {
        self.round.borrow().as_ref().map_or(0..0, |round| round.stale[slot(sequence)].clone())
    }
}
