//! Divides the partitions of a replica fetcher between itself and a second fetcher, which has its own
//! connection.
//!
//! A partition belongs to exactly one of them, and only its owner hands it over, between two
//! responses. It starts with the first fetcher.

use model::TopicPartition;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

#[derive(Default)]
struct Shared {
    /// The partitions of the second fetcher.
    partitions: RefCell<BTreeSet<TopicPartition>>,
    /// The partitions that the first and the second fetcher must add to their sessions.
    arrivals: [RefCell<Vec<TopicPartition>>; 2],
    has_second: Cell<bool>,
}

/// One fetcher's view of the division.
#[derive(Clone, Default)]
pub(crate) struct Division {
    shared: Rc<Shared>,
    is_second: bool,
}

impl Division {
    pub(crate) fn is_second(&self) -> bool {
        self.is_second
    }

    /// Whether the second fetcher is running.
    pub(crate) fn has_second(&self) -> bool {
        self.shared.has_second.get()
    }

    /// Whether the partition belongs to the other fetcher.
    pub(crate) fn excludes(&self, id: TopicPartition) -> bool {
        self.shared.partitions.borrow().contains(&id) != self.is_second
    }

    pub(crate) fn take_arrivals(&self) -> Vec<TopicPartition> {
        self.shared.arrivals[usize::from(self.is_second)].take()
    }

    pub(crate) fn has_arrivals(&self) -> bool {
        !self.shared.arrivals[usize::from(self.is_second)].borrow().is_empty()
    }

    /// Gives a partition to the other fetcher. Returns the second fetcher's view if it must be
    /// started.
    pub(crate) fn hand_over(&self, id: TopicPartition) -> Option<Self> {
        let mut partitions = self.shared.partitions.borrow_mut();
        let has_moved = if self.is_second { partitions.remove(&id) } else { partitions.insert(id) };
        self.shared.arrivals[usize::from(!self.is_second)]
            .borrow_mut()
            .extend(has_moved.then_some(id));
        let must_start = !self.is_second && !self.shared.has_second.replace(true);
        must_start.then(|| Self { shared: Rc::clone(&self.shared), is_second: true })
    }

    /// The partitions of the second fetcher for which `may_stay` says no.
    pub(crate) fn leaving(&self, may_stay: impl Fn(TopicPartition) -> bool) -> Vec<TopicPartition> {
        self.shared.partitions.borrow().iter().copied().filter(|id| !may_stay(*id)).collect()
    }

    /// Whether this is a second fetcher without partitions.
    pub(crate) fn is_finished(&self) -> bool {
        self.is_second && self.shared.partitions.borrow().is_empty()
    }

    /// Gives all partitions to the first fetcher, because one of the two has ended, and returns
    /// whether any has moved. If the first has ended, its successor has a new division, and the second
    /// must not go on beside it.
    pub(crate) fn on_end(&self) -> bool {
        let partitions = self.shared.partitions.take();
        self.shared.arrivals[0].borrow_mut().extend(&partitions);
        self.shared.has_second.set(false);
        !partitions.is_empty()
    }
}
