//! A shard's copy of the assignment of partitions to shards, and the mechanism that pauses requests
//! so that a partition can move to another shard.
//!
//! Work that goes to a partition's owning shard holds a [`Route`] guard until that shard has
//! responded. To move partitions, shard 0 pauses new work for them on every shard, and waits until
//! no guard covers them. Requests are parsed for their partitions only while such a move runs.

use crate::network::request::Request;
use crate::shard::placement::Placement;
use model::{PartitionIndex, TopicId, TopicName, TopicPartition, TopicRef};
use runtime::buffer::SharedBytes;
use runtime::clock::Nanos;
use runtime::notify::Notify;
use runtime::timer;
use rustc_hash::FxHashMap;
use std::cell::{Cell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wire::fetch::{self, FetchRequest};
use wire::primitives::Reader;
use wire::produce::ProduceRequest;

/// The kinds of work that go to a partition's owning shard, in the order in which they are paused
/// before the partition moves to another shard. Work of one kind may need that of a later kind to
/// finish: a produce waits for transaction markers and for followers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Traffic {
    Produce,
    Call,
    Fetch,
}

/// The partitions that must not move to another shard while a piece of work runs. For a Kafka
/// request or response, they are given by its encoded body and its API version.
pub(crate) enum Scope {
    Partition(TopicPartition),
    Partitions(Vec<TopicPartition>),
    Produce(SharedBytes, i16),
    Fetch(SharedBytes, i16),
    FetchResponse(SharedBytes, i16),
    All,
}

impl Scope {
    pub(crate) fn of_produce(request: &Request) -> Self {
        Self::Produce(request.shared_body(), request.version)
    }

    pub(crate) fn of_fetch(request: &Request) -> Self {
        Self::Fetch(request.shared_body(), request.version)
    }
}

/// The partitions whose requests are paused, because they are about to move to another shard.
#[derive(Default)]
struct Paused {
    /// For each paused partition, the last kind of work that must wait. Every earlier kind in the
    /// order of `Traffic` waits too.
    partitions: FxHashMap<TopicPartition, Traffic>,
    topics: BTreeMap<TopicName, TopicId>,
}

impl Paused {
    /// Calls `visit` for each partition in `scope` that is paused for this kind of work, because it
    /// is about to move to another shard.
    fn visit(&self, traffic: Traffic, scope: &Scope, mut visit: impl FnMut(TopicPartition)) {
        let mut one = |id: TopicPartition| {
            if self.partitions.get(&id).is_some_and(|paused| *paused >= traffic) {
                visit(id);
            }
        };
        let mut named = |topic: TopicRef<'_>, index: i32| {
            let topic_id = match topic {
                TopicRef::Id(id) => Some(id),
                TopicRef::Name(name) => self.topics.get(name).copied(),
            };
            topic_id.into_iter().for_each(|topic_id| {
                one(TopicPartition { topic_id, partition: PartitionIndex(index) })
            });
        };
        // A malformed message reaches no partition.
        match scope {
            Scope::Partition(id) => one(*id),
            Scope::Partitions(ids) => ids.iter().copied().for_each(one),
            Scope::All => self.partitions.keys().copied().for_each(one),
            Scope::Produce(body, version) => {
                if let Ok(request) = ProduceRequest::read(Reader::new(body), *version) {
                    request
                        .partitions()
                        .for_each(|requested| named(requested.topic, requested.partition));
                }
            }
            Scope::Fetch(body, version) => {
                if let Ok(request) = FetchRequest::read(Reader::new(body), *version) {
                    request
                        .partitions()
                        .for_each(|requested| named(requested.topic, requested.partition));
                }
            }
            Scope::FetchResponse(body, version) => {
                _ = fetch::read_response(Reader::new(body), *version, |part| {
                    named(part.topic, part.partition)
                });
            }
        }
    }

    fn blocks(&self, traffic: Traffic, scope: &Scope) -> bool {
        let mut is_blocked = false;
        self.visit(traffic, scope, |_| is_blocked = true);
        is_blocked
    }
}

struct InProgress {
    /// The sequence number of this piece of work: how many had begun on the shard before it.
    number: u64,
    traffic: Traffic,
    scope: Scope,
}

/// The work that is still in progress on one shard, after a wait for the requests of partitions
/// that are about to move to another shard.
pub(crate) struct Drained {
    /// The paused partitions that work in progress still uses, so that they cannot move to another
    /// shard yet.
    pub(crate) busy: BTreeSet<TopicPartition>,
    /// The number of requests and calls that began before the partitions were paused and have not
    /// ended. The work for the busy partitions may be queued behind them.
    pub(crate) older: usize,
}

pub(crate) struct Routes {
    placement: RefCell<Arc<Placement>>,
    /// Increases with each new assignment of partitions to shards.
    version: Cell<u64>,
    paused: RefCell<Paused>,
    opened: Notify,
    slots: RefCell<Vec<Option<InProgress>>>,
    free_slots: RefCell<Vec<usize>>,
    begun: Cell<u64>,
    /// The number of requests and calls that had begun (`begun`) when produces were paused for a
    /// move between shards.
    paused_after: Cell<u64>,
    ended: Notify,
}

/// A guard for work in progress. While it exists, no partition that the work uses moves to another
/// shard.
pub(crate) struct Route<'a> {
    routes: &'a Routes,
    slot: usize,
}

impl Routes {
    pub(crate) fn new(placement: Placement) -> Self {
        Self {
            placement: RefCell::new(Arc::new(placement)),
            version: Cell::default(),
            paused: RefCell::default(),
            opened: Notify::default(),
            slots: RefCell::default(),
            free_slots: RefCell::default(),
            begun: Cell::default(),
            paused_after: Cell::default(),
            ended: Notify::default(),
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

    fn has_paused(&self) -> bool {
        !self.paused.borrow().partitions.is_empty()
    }

    async fn until_unblocked(&self, traffic: Traffic, scope: &Scope) {
        self.opened.until(|| (!self.paused.borrow().blocks(traffic, scope)).then_some(())).await;
    }

    /// Waits until no partition in `scope` is paused for this kind of work by a move between
    /// shards. Unlike `enter`, it returns no guard.
    pub(crate) async fn until_open(&self, traffic: Traffic, scope: impl FnOnce() -> Scope) {
        if self.has_paused() {
            self.until_unblocked(traffic, &scope()).await;
        }
    }

    /// Waits while a partition in `scope` is paused for a move between shards. Returns a guard that
    /// keeps these partitions on their shards.
    pub(crate) async fn enter(&self, traffic: Traffic, scope: Scope) -> Route<'_> {
        if self.has_paused() {
            self.until_unblocked(traffic, &scope).await;
        }
        let (number, mut slots) =
            (self.begun.replace(self.begun.get() + 1), self.slots.borrow_mut());
        let slot = self.free_slots.borrow_mut().pop().unwrap_or_else(|| {
            slots.push(None);
            slots.len() - 1
        });
        slots[slot] = Some(InProgress { number, traffic, scope });
        Route { routes: self, slot }
    }

    /// Makes new work of this kind, and of the earlier kinds in `Traffic`, wait if it uses one of
    /// these partitions, which are about to move to another shard.
    pub(crate) fn pause(&self, traffic: Traffic, partitions: &[(TopicPartition, TopicName)]) {
        let mut paused = self.paused.borrow_mut();
        if paused.partitions.is_empty() {
            self.paused_after.set(self.begun.get());
        }
        for (id, topic) in partitions {
            paused.partitions.insert(*id, traffic);
            paused.topics.insert(topic.clone(), id.topic_id);
        }
    }

    /// Waits until no work in progress of this kind uses a partition that is paused for a move
    /// between shards, or until the deadline.
    pub(crate) async fn drain(&self, traffic: Traffic, deadline: Nanos) -> Drained {
        let mut awaited = Vec::new();
        for (slot, route) in self.slots.borrow().iter().enumerate() {
            if let Some(route) = route.as_ref().filter(|route| route.traffic == traffic) {
                self.paused
                    .borrow()
                    .visit(traffic, &route.scope, |id| awaited.push((slot, route.number, id)));
            }
        }
        let have_ended = self.ended.until(|| {
            let slots = self.slots.borrow();
            awaited.retain(|(slot, number, _)| {
                slots[*slot].as_ref().is_some_and(|route| route.number == *number)
            });
            awaited.is_empty().then_some(())
        });
        timer::before(Some(deadline), have_ended).await;
        let slots = self.slots.borrow();
        let older = slots.iter().flatten().filter(|route| route.number < self.paused_after.get());
        Drained { busy: awaited.into_iter().map(|(.., id)| id).collect(), older: older.count() }
    }

    /// Installs a new assignment of partitions to shards. Among this broker's partitions, only the
    /// `moved` ones may have another shard than before.
    pub(crate) fn replace(&self, placement: Arc<Placement>, moved: &[TopicPartition]) {
        let paused = self.paused.borrow();
        for InProgress { scope, .. } in self.slots.borrow().iter().flatten() {
            paused.visit(Traffic::Fetch, scope, |id| {
                assert!(!moved.contains(&id), "no route names a partition that moves")
            });
        }
        *self.placement.borrow_mut() = placement;
        self.version.update(|version| version + 1);
    }

    /// Lets the work that waits for these partitions continue, after their move between shards has
    /// finished or was postponed.
    pub(crate) fn open(&self, partitions: &[TopicPartition]) {
        let mut paused = self.paused.borrow_mut();
        partitions.iter().for_each(|id| _ = paused.partitions.remove(id));
        if paused.partitions.is_empty() {
            paused.topics.clear();
        }
        self.opened.notify();
    }
}

impl Drop for Route<'_> {
    fn drop(&mut self) {
        self.routes.slots.borrow_mut()[self.slot] = None;
        self.routes.free_slots.borrow_mut().push(self.slot);
        if self.routes.has_paused() {
            self.routes.ended.notify();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::try_at_once;
    use runtime::{Io, Runtime, clock};

    #[test]
    fn move_between_shards_pauses_and_awaits_only_requests_for_the_moving_partitions() {
        let id =
            |index| TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(index) };
        let produce = |topic, index| {
            let mut body = Vec::new();
            wire::produce::put_request(
                &mut body,
                9,
                1,
                0,
                TopicRef::Name(topic),
                [(index, &[][..])].into_iter(),
            );
            Scope::Produce(SharedBytes::copy_of(&body), 9)
        };
        let body = async {
            let routes = Routes::new(Placement::new(2, 1));
            let (moving, _staying) = (
                routes.enter(Traffic::Produce, produce("t", 1)).await,
                routes.enter(Traffic::Produce, produce("t", 0)).await,
            );
            routes.pause(
                Traffic::Produce,
                &[1, 3].map(|index| (id(index), TopicName::new("t").unwrap())),
            );
            let waits = |traffic, scope| try_at_once(routes.enter(traffic, scope)).is_pending();
            assert!(
                waits(Traffic::Produce, produce("t", 3))
                    && !waits(Traffic::Call, Scope::Partition(id(3)))
            );
            assert!(
                !waits(Traffic::Produce, produce("t", 2))
                    && !waits(Traffic::Produce, produce("u", 3))
            );
            let drained = routes.drain(Traffic::Produce, clock::now()).await;
            assert_eq!((Vec::from_iter(drained.busy), drained.older), (vec![id(1)], 2));
            routes.open(&[id(3)]);
            assert!(
                !waits(Traffic::Produce, produce("t", 3))
                    && waits(Traffic::Produce, produce("t", 1))
            );
            drop(moving);
            assert!(routes.drain(Traffic::Produce, clock::now()).await.busy.is_empty());
        };
        Runtime::new(Io::Epoll).unwrap().block_on(body).unwrap();
    }
}
