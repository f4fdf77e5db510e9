//! Prevents a lost wake-up between a thread that is about to sleep and a thread that has work for
//! it.
//!
//! The sleeper announces that it will sleep and then checks for work again. The sender publishes
//! the work and then calls `ring`. With a fence between the two steps on both sides, at least one
//! thread sees the other's store. Without the fences both could miss it, because a store may become
//! visible after a later load. `tests/doorbell.rs` checks every ordering.

use super::atomics::{AtomicBool, Ordering, fence};

/// A flag that is set while a thread sleeps or is about to sleep.
pub(crate) struct Doorbell {
    sleeps: AtomicBool,
}

impl Doorbell {
    pub(crate) fn new() -> Self {
        Self { sleeps: AtomicBool::new(false) }
    }

    /// Announces that this thread will sleep unless its check after `fence_before_recheck` finds
    /// work. `false` withdraws the announcement.
    pub(crate) fn announce(&self, sleeps: bool) {
        self.sleeps.store(sleeps, Ordering::SeqCst);
    }

    /// A memory fence that orders a thread's announcement that it will sleep before its final check
    /// for work.
    pub(crate) fn fence_before_recheck() {
        fence(Ordering::SeqCst);
    }

    /// Called after publishing work. Returns true if the caller must wake the sleeper; only one
    /// caller gets true for each announcement.
    pub(crate) fn ring(&self) -> bool {
        fence(Ordering::SeqCst);
        self.sleeps.load(Ordering::Relaxed) && self.sleeps.swap(false, Ordering::SeqCst)
    }
}
