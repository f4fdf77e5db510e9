//! A shard's table of the requests that wait for results from partitions on this shard or on
//! others.
//!
//! The table's slots are reused, so a warm shard allocates nothing per request. A token identifies
//! one use of a slot, so a result that arrives after its request has ended is dropped.

use crate::fetch::shard_part::ShardPart;
use runtime::clock::Nanos;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Poll, Waker};
use wire::produce::ProduceResult;

/// Identifies a pending request: its shard, its slot in that shard's table of pending requests, and
/// how often that slot has been reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Token {
    pub(crate) shard: u16,
    slot: u32,
    generation: u32,
}

#[derive(Default)]
struct Slot {
    generation: u32,
    waker: Option<Waker>,
    /// The number of outstanding produce results.
    missing: usize,
    /// The result of each partition of a Produce request, or `None` while it is outstanding.
    produced: Vec<Option<ProduceResult>>,
    /// Other shards' results for a fetch, in arrival order, because a shard's newer result must
    /// replace its older one.
    parts: VecDeque<Box<ShardPart>>,
    /// The time at which an awaited partition first advanced.
    moved: Option<Nanos>,
    /// Which shards' partitions the fetch must read again. It is not set when another shard has
    /// already read its partitions again and sent the new result.
    stale: Stale,
}

/// Which partitions of a waiting fetch must be read again: those of this shard, those of other
/// shards, or both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stale {
    /// The partitions of the connection's shard.
    pub(crate) own: bool,
    /// The partitions of other shards.
    pub(crate) others: bool,
}

impl Stale {
    pub(crate) const ALL: Self = Self { own: true, others: true };
}

impl Token {
    /// A number that identifies the request within the broker, until the reuse counter of its slot
    /// in the table of pending requests wraps.
    pub(crate) fn number(self) -> u64 {
        u64::from(self.shard) << 56
            | u64::from(self.slot & 0xff_ffff) << 32
            | u64::from(self.generation)
    }

    pub(crate) fn slot_number(self) -> u32 {
        self.slot
    }

    /// Adds this request's token to `waiters`, which keep only the latest request for each slot in
    /// a shard's table of pending requests. An older token can arrive last, because a disk read can
    /// outlive its request.
    pub(crate) fn wait_among(self, waiters: &mut Vec<Self>) {
        match waiters.iter_mut().find(|one| (one.shard, one.slot) == (self.shard, self.slot)) {
            Some(one) if one.generation.wrapping_sub(self.generation) < 1 << 16 => {}
            Some(one) => *one = self,
            None => waiters.push(self),
        }
    }
}

/// A shard's table of pending Produce and Fetch requests, whose slots are reused.
pub(crate) struct Requests {
    shard: u16,
    slots: RefCell<Vec<Slot>>,
    free: RefCell<Vec<u32>>,
}

impl Requests {
    pub(crate) fn new(shard: usize) -> Self {
        Self { shard: shard as u16, slots: RefCell::default(), free: RefCell::default() }
    }

    /// Registers a pending request that expects this number of produce results, which is 0 for a
    /// fetch.
    pub(crate) fn open(&self, partitions: usize) -> OpenRequest<'_> {
        let mut slots = self.slots.borrow_mut();
        let index = self.free.borrow_mut().pop().unwrap_or_else(|| {
            slots.push(Slot::default());
            slots.len() as u32 - 1
        });
        let slot = &mut slots[index as usize];
        slot.produced.clear();
        slot.produced.resize(partitions, None);
        slot.missing = partitions;
        (slot.moved, slot.stale) = (None, Stale::default());
        let token = Token { shard: self.shard, slot: index, generation: slot.generation };
        OpenRequest { requests: self, token }
    }

    fn with<T>(&self, token: Token, f: impl FnOnce(&mut Slot) -> T) -> Option<T> {
        assert_eq!(token.shard, self.shard, "a response returns to the requesting shard");
        let mut slots = self.slots.borrow_mut();
        let slot = &mut slots[token.slot as usize];
        (slot.generation == token.generation).then(|| f(slot))
    }

    fn wake(slot: &mut Slot) {
        if let Some(waker) = slot.waker.take() {
            waker.wake();
        }
    }

    /// Stores the result of partition number `index` of a Produce request.
    pub(crate) fn on_produced(&self, token: Token, index: u32, result: ProduceResult) {
        self.with(token, |slot| {
            slot.produced[index as usize] = Some(result);
            slot.missing -= 1;
            if slot.missing == 0 {
                Self::wake(slot);
            }
        });
    }

    /// Delivers another shard's results to a pending fetch. Returns them, for the reuse of their
    /// memory, if the fetch has ended.
    pub(crate) fn on_part(&self, token: Token, part: Box<ShardPart>) -> Option<Box<ShardPart>> {
        let mut part = Some(part);
        self.with(token, |slot| {
            slot.parts.extend(part.take());
            Self::wake(slot);
        });
        part
    }

    /// Delivers the results that another shard has read again for a pending fetch, because a
    /// partition advanced at the time `at`. Returns them, for the reuse of their memory, if the
    /// fetch has ended.
    pub(crate) fn on_refreshed(
        &self,
        token: Token,
        part: Box<ShardPart>,
        at: Nanos,
    ) -> Option<Box<ShardPart>> {
        self.with(token, |slot| *slot.moved.get_or_insert(at));
        self.on_part(token, part)
    }

    /// Wakes a fetch because an awaited partition has advanced, on another shard (`elsewhere`) or
    /// on this one.
    pub(crate) fn on_moved(&self, token: Token, at: Nanos, elsewhere: bool) {
        self.with(token, |slot| {
            slot.moved.get_or_insert(at);
            slot.stale.own |= !elsewhere;
            slot.stale.others |= elsewhere;
            Self::wake(slot);
        });
    }
}

/// A request's registration in its shard's table of pending requests. Dropping it frees the table's
/// slot.
pub(crate) struct OpenRequest<'a> {
    requests: &'a Requests,
    pub(crate) token: Token,
}

impl OpenRequest<'_> {
    fn with<T>(&self, f: impl FnOnce(&mut Slot) -> T) -> T {
        self.requests.with(self.token, f).expect("the slot is ours until dropped")
    }

    async fn until<T>(&self, mut ready: impl FnMut(&mut Slot) -> Option<T>) -> T {
        poll_fn(|cx| {
            self.with(|slot| match ready(slot) {
                Some(value) => Poll::Ready(value),
                None => {
                    if !slot.waker.as_ref().is_some_and(|w| w.will_wake(cx.waker())) {
                        slot.waker = Some(cx.waker().clone());
                    }
                    Poll::Pending
                }
            })
        })
        .await
    }

    /// Waits for every produce result.
    pub(crate) async fn until_produced(&self) {
        self.until(|slot| (slot.missing == 0).then_some(())).await;
    }

    /// The produce results in request order, with `None` for those that are outstanding.
    pub(crate) fn take_produced(&self) -> Vec<Option<ProduceResult>> {
        self.with(|slot| std::mem::take(&mut slot.produced))
    }

    /// Returns the vector of produce results to the table of pending requests, so that a later
    /// request reuses its memory.
    pub(crate) fn give_back(&self, produced: Vec<Option<ProduceResult>>) {
        self.with(|slot| slot.produced = produced);
    }

    /// Waits for the next fetch results from another shard.
    pub(crate) async fn next_part(&self) -> Box<ShardPart> {
        self.until(|slot| slot.parts.pop_front()).await
    }

    /// Takes the next fetch results from another shard, if any have already arrived.
    pub(crate) fn take_part(&self) -> Option<Box<ShardPart>> {
        self.with(|slot| slot.parts.pop_front())
    }

    /// Waits until one of the fetch's partitions advances. Returns the time, and whether this
    /// shard's or other shards' partitions must be read again.
    pub(crate) async fn until_moved(&self) -> (Nanos, Stale) {
        self.until(|slot| Some((slot.moved.take()?, std::mem::take(&mut slot.stale)))).await
    }
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        self.with(|slot| {
            slot.generation = slot.generation.wrapping_add(1);
            slot.waker = None;
            slot.parts.clear();
        });
        self.requests.free.borrow_mut().push(self.token.slot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    /// A shard's newer fetch result must replace its older one. In the opposite order the new
    /// records would be missed, because their shard sends no further update.
    #[test]
    fn fetch_results_from_another_shard_are_taken_in_arrival_order() {
        let requests = Requests::new(0);
        let open = requests.open(0);
        let part =
            |is_refreshed| Box::new(ShardPart { from: 1, is_refreshed, ..Default::default() });
        assert!(requests.on_part(open.token, part(false)).is_none());
        assert!(requests.on_refreshed(open.token, part(true), Nanos(1)).is_none());
        let first = pin!(open.next_part()).poll(&mut Context::from_waker(Waker::noop()));
        assert!(matches!(first, Poll::Ready(part) if !part.is_refreshed));
        assert!(open.take_part().is_some_and(|newer| newer.is_refreshed));
        let token = open.token;
        drop(open);
        assert!(requests.on_part(token, part(true)).is_some(), "the part is returned for reuse");
    }

    #[test]
    fn ended_request_does_not_replace_a_newer_one_in_a_list_of_waiters() {
        let requests = Requests::new(0);
        let [gone, waits] = [0, 1].map(|_| requests.open(0).token);
        let mut waiters = Vec::new();
        [gone, waits, gone].into_iter().for_each(|token| token.wait_among(&mut waiters));
        assert_eq!(waiters, [waits]);
    }
}
