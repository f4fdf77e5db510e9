//! A shard's copy of the placement, and the gate that lets it change while no request depends on it.
//!
//! Work that goes to a partition's owner holds a [`Route`] until the owner has responded. To hand
//! partitions over, shard 0 closes every shard's gate and waits until no route is left.

use crate::shard::placement::Placement;
use runtime::notify::Notify;
use std::cell::{Cell, Ref, RefCell};
use std::sync::Arc;

/// The kinds of routed work, in the order in which the gate closes for them. Work of one kind may
/// need that of a later kind to finish: a produce waits for transaction markers and for followers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Traffic {
    Produce,
    Call,
    Fetch,
}

impl Traffic {
    pub(crate) const ALL: [Self; 3] = [Self::Produce, Self::Call, Self::Fetch];
}

pub(crate) struct Routes {
    placement: RefCell<Arc<Placement>>,
    /// Increases with each new placement.
    version: Cell<u64>,
    /// This kind of traffic, and every earlier kind, waits.
    closed_through: Cell<Option<Traffic>>,
    in_progress: [Cell<usize>; Traffic::ALL.len()],
    changed: Notify,
}

/// While it exists, no partition changes its owner.
pub(crate) struct Route<'a> {
    routes: &'a Routes,
    traffic: Traffic,
}

impl Routes {
    pub(crate) fn new(placement: Placement) -> Self {
        Self {
            placement: RefCell::new(Arc::new(placement)),
            version: Cell::default(),
            closed_through: Cell::default(),
            in_progress: Default::default(),
            changed: Notify::default(),
        }
    }

    pub(crate) fn placement(&self) -> Ref<'_, Arc<Placement>> {
        self.placement.borrow()
    }

    pub(crate) fn active_shards(&self) -> usize {
        self.placement().active
    }

    pub(crate) fn version(&self) -> u64 {
        self.version.get()
    }

    pub(crate) async fn until_open(&self, traffic: Traffic) {
        self.changed.until(|| (self.closed_through.get() < Some(traffic)).then_some(())).await;
    }

    /// Waits for the end of a handover, if one is in progress.
    pub(crate) async fn enter(&self, traffic: Traffic) -> Route<'_> {
        self.until_open(traffic).await;
        self.in_progress[traffic as usize].update(|count| count + 1);
        Route { routes: self, traffic }
    }

    /// Closes the gate for `traffic`, and waits until its routes have ended.
    pub(crate) async fn drain(&self, traffic: Traffic) {
        self.closed_through.set(Some(traffic));
        self.changed.until(|| (self.in_progress[traffic as usize].get() == 0).then_some(())).await;
    }

    pub(crate) fn replace(&self, placement: Arc<Placement>) {
        let is_drained = self.in_progress.iter().all(|count| count.get() == 0);
        assert!(is_drained, "owners change only while nothing is routed");
        *self.placement.borrow_mut() = placement;
        self.version.update(|version| version + 1);
    }

    pub(crate) fn open(&self) {
        self.closed_through.set(None);
        self.changed.notify();
    }
}

impl Drop for Route<'_> {
    fn drop(&mut self) {
        let count = &self.routes.in_progress[self.traffic as usize];
        count.update(|count| count - 1);
        if count.get() == 0 && self.routes.closed_through.get() == Some(self.traffic) {
            self.routes.changed.notify();
        }
    }
}
