//! Share partitions on their owning shard: delivery state, its persistence and waiting fetches.

use crate::fetch::pending_requests::Token;
use model::{ErrorCode, TopicPartition};
use runtime::clock::Nanos;
use runtime::notify::Notify;
use share_partition::SharePartition;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Whether a share partition's state has been loaded from the share coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loading {
    Unloaded { retry_at: Nanos },
    Runs,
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
    pub(crate) loading: Cell<Loading>,
    /// Raised when somebody sets where the group begins.
    pub(crate) state_epoch: Cell<i32>,
    /// Where the group is, as the share coordinator has it.
    pub(crate) kept_start: Cell<i64>,
    /// Changes of the state so far, how many of them are kept, and how often that failed.
    changes: Cell<u64>,
    kept: Cell<u64>,
    failures: Cell<u64>,
    /// Something is being kept.
    pub(crate) writer_runs: Cell<bool>,
    /// Somebody looks after locks that run out.
    pub(crate) keeper_runs: Cell<bool>,
    /// Dead letters are being written.
    pub(crate) burier_runs: Cell<bool>,
    pub(crate) changed: Notify,
    waiters: RefCell<Vec<Token>>,
}

impl SharedPartition {
    fn new(id: TopicPartition, group: &str) -> Rc<Self> {
        Rc::new(Self {
            id,
            group: group.into(),
            window: RefCell::default(),
            loading: Cell::new(Loading::Unloaded { retry_at: Nanos::default() }),
            state_epoch: Cell::new(0),
            kept_start: Cell::new(-1),
            changes: Cell::new(0),
            kept: Cell::new(0),
            failures: Cell::new(0),
            writer_runs: Cell::new(false),
            keeper_runs: Cell::new(false),
            burier_runs: Cell::new(false),
            changed: Notify::default(),
            waiters: RefCell::default(),
        })
    }

    /// The state has changed.
    pub(crate) fn change(&self) -> Changed {
        self.changes.set(self.changes.get() + 1);
        self.last_change()
    }

    /// All that has changed so far.
    pub(crate) fn last_change(&self) -> Changed {
        Changed { number: self.changes.get(), failures: self.failures.get() }
    }

    /// How many changes there are, if some are not kept yet.
    pub(crate) fn to_keep(&self) -> Option<u64> {
        let is_owed = self.changes.get() > self.kept.get();
        (is_owed && self.loading.get() == Loading::Loaded).then_some(self.changes.get())
    }

    /// So many changes are kept.
    pub(crate) fn on_kept(&self, changes: u64) {
        self.kept.set(self.kept.get().max(changes));
        self.changed.notify();
    }

    /// The state could not be kept, or is another by now: it is read again. Whoever works on records may find that
    /// others have them as well.
    pub(crate) fn forget(&self, retry_at: Nanos) {
        self.failures.set(self.failures.get() + 1);
        self.kept.set(self.changes.get());
        self.loading.set(Loading::Unloaded { retry_at });
        self.changed.notify();
    }

    pub(crate) fn is_forgotten_since(&self, change: Changed) -> bool {
        self.failures.get() != change.failures
    }

    /// Waits until a change is kept.
    pub(crate) async fn until_kept(&self, change: Changed) -> Result<(), ErrorCode> {
        let over = || {
            if self.is_forgotten_since(change) {
                return Some(Err(ErrorCode::CoordinatorNotAvailable));
            }
            (self.kept.get() >= change.number).then_some(Ok(()))
        };
        self.changed.until(over).await
    }

    /// Tells `token` once when there may be records for somebody. One entry a request slot at most.
    pub(crate) fn wait(&self, token: Token) {
        token.wait_among(&mut self.waiters.borrow_mut());
    }

    /// Whoever waits.
    pub(crate) fn take_waiters(&self) -> Vec<Token> {
        std::mem::take(&mut *self.waiters.borrow_mut())
    }
}

/// The delivery state of a share partition between two shards, including its acquisition locks.
pub(crate) struct ShareHandover {
    group: String,
    window: SharePartition,
    state_epoch: i32,
    kept_start: i64,
}

/// All share partitions that a shard owns.
#[derive(Default)]
pub(crate) struct SharedPartitions {
    all: RefCell<BTreeMap<TopicPartition, BTreeMap<Rc<str>, Rc<SharedPartition>>>>,
}

impl SharedPartitions {
    /// A partition as a group has it.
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

    /// The same, if it is known here.
    pub(crate) fn find(&self, id: TopicPartition, group: &str) -> Option<Rc<SharedPartition>> {
        self.all.borrow().get(&id)?.get(group).cloned()
    }

    /// All whose state is known.
    pub(crate) fn loaded(&self) -> Vec<Rc<SharedPartition>> {
        let all = self.all.borrow();
        let all = all.values().flat_map(BTreeMap::values);
        all.filter(|shared| shared.loading.get() == Loading::Loaded).cloned().collect()
    }

    /// The group has nothing to do with the partition any more, or begins anew.
    pub(crate) fn remove(&self, id: TopicPartition, group: &str) {
        let mut all = self.all.borrow_mut();
        if let Some(groups) = all.get_mut(&id) {
            if let Some(gone) = groups.remove(group) {
                gone.forget(Nanos::default());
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

    /// Takes the state of all groups on a partition, and the fetches that wait for it. Returns `None`,
    /// and changes nothing, while any state is being loaded or is not persisted.
    pub(crate) fn hand_over(&self, id: TopicPartition) -> Option<(Vec<ShareHandover>, Vec<Token>)> {
        let all = self.of_partition(id);
        if all.iter().any(|one| one.loading.get() == Loading::Runs || one.to_keep().is_some()) {
            return None;
        }
        let waiters = all.iter().flat_map(|one| one.take_waiters()).collect();
        let loaded = all.iter().filter(|one| one.loading.get() == Loading::Loaded);
        let states = loaded.map(|one| ShareHandover {
            group: one.group.to_string(),
            window: one.window.take(),
            state_epoch: one.state_epoch.get(),
            kept_start: one.kept_start.get(),
        });
        let states = states.collect();
        self.on_gone(id);
        Some((states, waiters))
    }

    pub(crate) fn take_over(&self, id: TopicPartition, states: Vec<ShareHandover>) {
        for ShareHandover { group, window, state_epoch, kept_start } in states {
            let shared = self.of(id, &group);
            shared.window.replace(window);
            shared.state_epoch.set(state_epoch);
            shared.kept_start.set(kept_start);
            shared.loading.set(Loading::Loaded);
        }
    }

    /// A partition is not here any more.
    pub(crate) fn on_gone(&self, id: TopicPartition) {
        let gone = self.all.borrow_mut().remove(&id);
        gone.into_iter().flatten().for_each(|(_, shared)| shared.forget(Nanos::default()));
    }
}
