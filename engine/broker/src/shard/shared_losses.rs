//! The content of the file `losses`, as all shards see it.
// A producer's request takes the lock only until its topic is announced.
#![allow(clippy::disallowed_types)]

use model::{TopicId, TopicPartition};
use std::collections::BTreeSet;
use std::sync::Mutex;
use storage::directory::losses::{Loss, Losses};

#[derive(Default)]
pub(super) struct State {
    pub(super) current: Losses,
    /// The content of the file, if it is known.
    pub(super) stored: Option<Losses>,
    /// The unsynced topics that this run has stored.
    pub(super) announced: BTreeSet<TopicId>,
}

/// The broker's view of the file `losses`.
#[derive(Default)]
pub(crate) struct SharedLosses(Mutex<State>);

impl SharedLosses {
    pub(crate) fn new(current: Losses, stored: Option<Losses>) -> Self {
        Self(Mutex::new(State { current, stored, announced: BTreeSet::new() }))
    }

    pub(super) fn lock<T>(&self, access: impl FnOnce(&mut State) -> T) -> T {
        access(&mut self.0.lock().expect("no holder panics"))
    }

    /// Reads or changes the state in memory.
    pub(crate) fn with<T>(&self, access: impl FnOnce(&mut Losses) -> T) -> T {
        self.lock(|state| access(&mut state.current))
    }

    pub(crate) fn suspect(&self, id: TopicPartition, loss: Loss) {
        self.with(|losses| losses.suspect(id, loss));
    }
}
