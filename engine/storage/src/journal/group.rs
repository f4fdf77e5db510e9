//! Keeps the group of a journal's next frame open for as long as the write policy asks.
//!
//! A log fixes the range of its entry only when the group closes. The entry then includes the
//! appends that arrived meanwhile, which would otherwise wait for one more frame.

use crate::write_policy::PolicyLink;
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

impl Group {
    /// Waits until the group closes.
    pub(super) async fn join(&self) {
        let number = self.number.get();
        self.has_members.set(true);
        self.closed.until(|| (self.number.get() > number).then_some(())).await;
    }

    /// Waits until the group is complete, and lets its members submit their entries.
    pub(super) async fn close(&self, policy: &PolicyLink) {
        while let Some(at) = policy.group_open_until(self.has_members.get()) {
            timer::sleep_until(at).await;
        }
        if self.has_members.take() {
            self.number.update(|number| number + 1);
            self.closed.notify();
        }
        // All tasks that are ready in this turn join the same frame.
        runtime::yield_now().await;
    }
}
