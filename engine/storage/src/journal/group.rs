//! Keeps the group of a journal's next frame open for as long as the write policy asks.
//!
//! A log fixes the range of its entry only when the group closes. The entry then includes the
//! appends that arrived meanwhile, which would otherwise wait for one more frame.

use crate::journal::journal::Journal;
use runtime::notify::Notify;
use runtime::timer;
use std::cell::Cell;

/// The logs that wait to submit their entries for the next frame.
#[derive(Default)]
pub(super) struct Group {
    pub(super) has_members: Cell<bool>,
    number: Cell<u64>,
    closed: Notify,
}

impl Journal {
    /// Waits until the writer task is about to build its next frame.
    pub(crate) async fn until_group_closes(&self) {
        let (group, number) = (&self.group, self.group.number.get());
        if self.is_running.get() {
            group.has_members.set(true);
            self.work.notify();
            group.closed.until(|| (group.number.get() > number).then_some(())).await;
        }
    }

    /// Waits until the group is complete, and lets its members submit their entries.
    pub(super) async fn close_group(&self) {
        while let Some(at) = self.policy.group_open_until(self.group.has_members.get()) {
            timer::sleep_until(at).await;
        }
        if self.group.has_members.take() {
            self.group.number.update(|number| number + 1);
            self.group.closed.notify();
        }
        // All tasks that are ready in this turn join the same frame.
        runtime::yield_now().await;
    }
}
