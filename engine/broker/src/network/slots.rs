//! A limit on a number of sessions or connections that holds for the whole broker, however the
//! kernel spreads connections over the shards.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A broker-wide limit on a number of sessions or connections, as a fixed number of permits that
/// any shard can take.
#[derive(Debug)]
pub(crate) struct Slots {
    free: AtomicUsize,
}

/// A permit for one session or connection under a broker-wide limit. It is released on drop.
#[derive(Debug)]
pub(crate) struct Slot(Arc<Slots>);

impl Slots {
    pub(crate) fn new(count: usize) -> Arc<Self> {
        Arc::new(Self { free: AtomicUsize::new(count) })
    }

    pub(crate) fn take(self: &Arc<Self>) -> Option<Slot> {
        let taken = self.free.try_update(Relaxed, Relaxed, |free| free.checked_sub(1));
        taken.ok().map(|_| Slot(Arc::clone(self)))
    }

    pub(crate) fn free(&self) -> usize {
        self.free.load(Relaxed)
    }

    pub(crate) fn are_all_taken(&self) -> bool {
        self.free() == 0
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.free.fetch_add(1, Relaxed);
    }
}
