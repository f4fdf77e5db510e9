//! Records which of a shard's partitions came, went or changed their role.

use model::TopicPartition;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

/// The number of recent partition changes that a shard remembers. A task that has missed more must
/// look at all partitions.
const RECENT_MAX: usize = 4096;

/// The partitions that were most recently added to a shard, were removed from it, or changed their
/// role. Each task that reads them remembers how many changes it has seen.
#[derive(Default)]
pub(crate) struct HostedChanges {
    count: Cell<u64>,
    recent: RefCell<VecDeque<TopicPartition>>,
}

impl HostedChanges {
    /// The number of times so far that a partition of the shard was added, was removed or changed
    /// its role.
    pub(crate) fn count(&self) -> u64 {
        self.count.get()
    }

    pub(crate) fn note(&self, id: TopicPartition) {
        let mut recent = self.recent.borrow_mut();
        if recent.len() == RECENT_MAX {
            recent.pop_front();
        }
        recent.push_back(id);
        self.count.update(|count| count + 1);
    }

    pub(crate) fn note_all(&self) {
        self.recent.borrow_mut().clear();
        self.count.update(|count| count + 1);
    }

    /// The partitions that have changed after the first `count` changes, or `None` if any may have.
    pub(crate) fn since(&self, count: u64) -> Option<Vec<TopicPartition>> {
        let recent = self.recent.borrow();
        let first = recent.len().checked_sub((self.count() - count) as usize)?;
        Some(recent.range(first..).copied().collect())
    }
}
