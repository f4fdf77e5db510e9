//! Share partitions on their owning shard: delivery state, its persistence and waiting fetches.

use crate::fetch::pending_requests::Token;
use crate::partitions::hosted_partition::HostedPartition;
use model::{ErrorCode, TopicPartition};
use runtime::clock::Nanos;
use runtime::notify::Notify;
use share_partition::SharePartition;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Whether a share partition's state has been loaded from the share coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoadState {
    Unloaded { retry_at: Nanos },
    Loading,
    Loaded,
}

/// A handle for waiting until a change of share partition state is persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Changed {
    number: u64,
    failures: u64,
}

/// The delivery state of one partition for one share group.
pub(crate) struct SharedPartition {
    pub(crate) id: TopicPartition,
    pub(crate) group: Rc<str>,
    pub(crate) window: RefCell<SharePartition>,
    pub(crate) loading: Cell<LoadState>,
    /// The state epoch as of the last load. The share coordinator raises it when the start offset
    /// is reset.
    pub(crate) state_epoch: Cell<i32>,
    /// The start offset that the share coordinator has persisted, or -1 before the first load.
    pub(crate) persisted_start: Cell<i64>,
    /// The number of changes of the share partition's state. The next two fields count the changes
    /// that are persisted or discarded, and the times that the state was discarded.
    changes: Cell<u64>,
    persisted: Cell<u64>,
    failures: Cell<u64>,
    /// Whether a write of the state is queued or running.
    pub(crate) writer_runs: Cell<bool>,
    /// Whether a task is expiring acquisition locks.
    pub(crate) lock_timer_runs: Cell<bool>,
    /// Whether a task is writing dead letters.
    pub(crate) dead_letter_writer_runs: Cell<bool>,
    pub(crate) changed: Notify,
    waiters: RefCell<Vec<Token>>,
}

impl SharedPartition {
    fn new(id: TopicPartition, group: &str) -> Rc<Self> {
        Rc::new(Self {
            id,
            group: group.into(),
            window: RefCell::default(),
            loading: Cell::new(LoadState::Unloaded { retry_at: Nanos::default() }),
            state_epoch: Cell::new(0),
            persisted_start: Cell::new(-1),
            changes: Cell::new(0),
            persisted: Cell::new(0),
            failures: Cell::new(0),
            writer_runs: Cell::new(false),
            lock_timer_runs: Cell::new(false),
            dead_letter_writer_runs: Cell::new(false),
            changed: Notify::default(),
            waiters: RefCell::default(),
        })
    }

    /// Counts a state change, and returns a handle to wait for its persistence.
    pub(crate) fn change(&self) -> Changed {
        self.changes.set(self.changes.get() + 1);
        self.last_change()
    }

    /// A handle that covers all changes so far.
    pub(crate) fn last_change(&self) -> Changed {
        Changed { number: self.changes.get(), failures: self.failures.get() }
    }

    /// The current change count, if the state is loaded and some changes are not persisted.
    pub(crate) fn unpersisted_changes(&self) -> Option<u64> {
        let is_dirty = self.changes.get() > self.persisted.get();
        (is_dirty && self.loading.get() == LoadState::Loaded).then_some(self.changes.get())
    }

    /// Records that the first `changes` changes are persisted.
    pub(crate) fn on_persisted(&self, changes: u64) {
        self.persisted.set(self.persisted.get().max(changes));
        self.changed.notify();
    }

    /// Discards the state after a failed read or write, or because it is obsolete. The next request
    /// from `retry_at` on reloads it. Acquired records may then be delivered to other members too.
    pub(crate) fn unload(&self, retry_at: Nanos) {
        self.failures.set(self.failures.get() + 1);
        self.persisted.set(self.changes.get());
        self.loading.set(LoadState::Unloaded { retry_at });
        self.changed.notify();
    }

    pub(crate) fn is_unloaded_since(&self, change: Changed) -> bool {
        self.failures.get() != change.failures
    }

    /// Waits until a change is persisted. Fails if the state is discarded first.
    pub(crate) async fn until_persisted(&self, change: Changed) -> Result<(), ErrorCode> {
        let over = || {
            if self.is_unloaded_since(change) {
                return Some(Err(ErrorCode::CoordinatorNotAvailable));
            }
            (self.persisted.get() >= change.number).then_some(Ok(()))
        };
        self.changed.until(over).await
    }

    /// Registers the share fetch with `token` to be woken once, when records may have become
    /// available. Of the tokens for one index in a shard's table of requests, only the newest is
    /// kept.
    pub(crate) fn wait(&self, token: Token) {
        token.wait_among(&mut self.waiters.borrow_mut());
    }

    /// Takes the tokens of all waiting fetches.
    pub(crate) fn take_waiters(&self) -> Vec<Token> {
        std::mem::take(&mut *self.waiters.borrow_mut())
    }
}

/// The delivery state of a share partition, including its acquisition locks, while its partition
/// moves to another shard.
pub(crate) struct ShareHandover {
    group: String,
    window: SharePartition,
    state_epoch: i32,
    persisted_start: i64,
}

/// All share partitions that a shard owns.
#[derive(Default)]
pub(crate) struct SharedPartitions {
    all: RefCell<BTreeMap<TopicPartition, BTreeMap<Rc<str>, Rc<SharedPartition>>>>,
    /// For each group, the share partitions whose states the next write includes.
    pub(crate) unwritten:
        RefCell<BTreeMap<Rc<str>, Vec<(Rc<HostedPartition>, Rc<SharedPartition>)>>>,
}

impl SharedPartitions {
    /// The group's share partition, which is created unloaded if it does not exist.
    pub(crate) fn of(&self, id: TopicPartition, group: &str) -> Rc<SharedPartition> {
        let mut all = self.all.borrow_mut();
        let groups = all.entry(id).or_default();
        if let Some(known) = groups.get(group) {
            return Rc::clone(known);
        }
        let new = SharedPartition::new(id, group);
        groups.insert(Rc::clone(&new.group), Rc::clone(&new));
        new
    }

    /// The group's share partition, if it exists on this shard.
    pub(crate) fn find(&self, id: TopicPartition, group: &str) -> Option<Rc<SharedPartition>> {
        self.all.borrow().get(&id)?.get(group).cloned()
    }

    /// All share partitions whose state is loaded.
    pub(crate) fn loaded(&self) -> Vec<Rc<SharedPartition>> {
        let all = self.all.borrow();
        let all = all.values().flat_map(BTreeMap::values);
        all.filter(|shared| shared.loading.get() == LoadState::Loaded).cloned().collect()
    }

    /// Discards a share partition, because its state was deleted or reset.
    pub(crate) fn remove(&self, id: TopicPartition, group: &str) {
        let mut all = self.all.borrow_mut();
        if let Some(groups) = all.get_mut(&id) {
            if let Some(gone) = groups.remove(group) {
                gone.unload(Nanos::default());
            }
            if groups.is_empty() {
                all.remove(&id);
            }
        }
    }

    /// The share partitions of one partition.
    pub(crate) fn of_partition(&self, id: TopicPartition) -> Vec<Rc<SharedPartition>> {
        self.all.borrow().get(&id).into_iter().flat_map(BTreeMap::values).cloned().collect()
    }

    /// Removes the state of all share groups on a partition that moves to another shard, and
    /// returns it with the fetches that wait for it. Returns `None`, and changes nothing, while any
    /// state is being loaded or is not persisted.
    pub(crate) fn hand_over(&self, id: TopicPartition) -> Option<(Vec<ShareHandover>, Vec<Token>)> {
        let all = self.of_partition(id);
        if all.iter().any(|one| {
            one.loading.get() == LoadState::Loading || one.unpersisted_changes().is_some()
        }) {
            return None;
        }
        let waiters = all.iter().flat_map(|one| one.take_waiters()).collect();
        let loaded = all.iter().filter(|one| one.loading.get() == LoadState::Loaded);
        let states = loaded.map(|one| ShareHandover {
            group: one.group.to_string(),
            window: one.window.take(),
            state_epoch: one.state_epoch.get(),
            persisted_start: one.persisted_start.get(),
        });
        let states = states.collect();
        self.on_gone(id);
        Some((states, waiters))
    }

    pub(crate) fn take_over(&self, id: TopicPartition, states: Vec<ShareHandover>) {
        for ShareHandover { group, window, state_epoch, persisted_start: kept_start } in states {
            let shared = self.of(id, &group);
            shared.window.replace(window);
            shared.state_epoch.set(state_epoch);
            shared.persisted_start.set(kept_start);
            shared.loading.set(LoadState::Loaded);
        }
    }

    /// Discards all share partitions of a partition that this shard no longer leads.
    pub(crate) fn on_gone(&self, id: TopicPartition) {
        let gone = self.all.borrow_mut().remove(&id);
        gone.into_iter().flatten().for_each(|(_, shared)| shared.unload(Nanos::default()));
    }
}
