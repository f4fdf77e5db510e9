//! Requests that wait for results from partitions on this shard or on others.
//!
//! Slots are reused, so a warm shard allocates nothing per request. A token identifies one use of a
//! slot, so a result that arrives after its request has ended is dropped.

use crate::fetch::shard_part::ShardPart;
use runtime::clock::Nanos;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Poll, Waker};
use wire::produce::ProduceResult;

/// The identifier of one use of a shard's request slot.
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
    produced: Vec<ProduceResult>,
    /// Fetch parts from other shards, in arrival order, because a shard's newer part must replace
    /// its older one.
    parts: VecDeque<Box<ShardPart>>,
    /// The time at which an awaited partition first advanced.
    moved: Option<Nanos>,
    /// The parts that must be read again. A refreshed part does not set this.
    stale: Stale,
}

/// The parts of a waiting fetch that are out of date and must be read again.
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
    /// A number that identifies the request within the broker, until the slot's generation wraps.
    pub(crate) fn number(self) -> u64 {
        u64::from(self.shard) << 56
            | u64::from(self.slot & 0xff_ffff) << 32
            | u64::from(self.generation)
    }

    pub(crate) fn slot_number(self) -> u32 {
        self.slot
    }

    /// Adds this token to `waiters`, which keep only the latest generation of each slot. An older
    /// token can arrive last, because a disk read can outlive its request.
    pub(crate) fn wait_among(self, waiters: &mut Vec<Self>) {
        match waiters.iter_mut().find(|one| (one.shard, one.slot) == (self.shard, self.slot)) {
            Some(one) if one.generation.wrapping_sub(self.generation) < 1 << 16 => {}
            Some(one) => *one = self,
            None => waiters.push(self),
        }
    }
}

/// The request slots of a shard.
pub(crate) struct Requests {
    shard: u16,
    slots: RefCell<Vec<Slot>>,
    free: RefCell<Vec<u32>>,
}

impl Requests {
    pub(crate) fn new(shard: usize) -> Self {
        Self { shard: shard as u16, slots: RefCell::default(), free: RefCell::default() }
    }

    /// Takes a slot that expects this number of produce results.
    pub(crate) fn open(&self, partitions: usize) -> OpenRequest<'_> {
        let mut slots = self.slots.borrow_mut();
        let index = self.free.borrow_mut().pop().unwrap_or_else(|| {
            slots.push(Slot::default());
            slots.len() as u32 - 1
        });
        let slot = &mut slots[index as usize];
        slot.produced.clear();
        let waiting = ProduceResult::refused(model::ErrorCode::UnknownServerError, None);
        slot.produced.resize(partitions, waiting);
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
            slot.produced[index as usize] = result;
            slot.missing -= 1;
            if slot.missing == 0 {
                Self::wake(slot);
            }
        });
    }

    /// Delivers another shard's part of a fetch. Returns the part for reuse if the fetch has ended.
    pub(crate) fn on_part(&self, token: Token, share: Box<ShardPart>) -> Option<Box<ShardPart>> {
        let mut share = Some(share);
        self.with(token, |slot| {
            slot.parts.extend(share.take());
            Self::wake(slot);
        });
        share
    }

    /// Like `on_part`, for a part that was read again because a partition advanced.
    pub(crate) fn on_refreshed(
        &self,
        token: Token,
        share: Box<ShardPart>,
        at: Nanos,
    ) -> Option<Box<ShardPart>> {
        self.with(token, |slot| *slot.moved.get_or_insert(at));
        self.on_part(token, share)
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

/// One request's use of a slot; dropping it frees the slot.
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

    /// The produce results, in request order.
    pub(crate) fn take_produced(&self) -> Vec<ProduceResult> {
        self.with(|slot| std::mem::take(&mut slot.produced))
    }

    /// Returns the vector to the slot, for the next request.
    pub(crate) fn give_back(&self, produced: Vec<ProduceResult>) {
        self.with(|slot| slot.produced = produced);
    }

    /// Waits for the next part from another shard.
    pub(crate) async fn next_part(&self) -> Box<ShardPart> {
        self.until(|slot| slot.parts.pop_front()).await
    }

    /// Takes a part that has already arrived.
    pub(crate) fn take_part(&self) -> Option<Box<ShardPart>> {
        self.with(|slot| slot.parts.pop_front())
    }

    /// Waits until a partition advances. Returns the time, and the parts that must be read again.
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

    /// A shard's newer part must replace its older one. In the opposite order the new records would
    /// be missed, because their shard sends no further update.
    #[test]
    fn fetch_parts_are_taken_in_arrival_order() {
        let requests = Requests::new(0);
        let open = requests.open(0);
        let share =
            |is_refreshed| Box::new(ShardPart { from: 1, is_refreshed, ..Default::default() });
        assert!(requests.on_part(open.token, share(false)).is_none());
        assert!(requests.on_refreshed(open.token, share(true), Nanos(1)).is_none());
        let first = pin!(open.next_part()).poll(&mut Context::from_waker(Waker::noop()));
        assert!(matches!(first, Poll::Ready(share) if !share.is_refreshed));
        assert!(open.take_part().is_some_and(|newer| newer.is_refreshed));
        let token = open.token;
        drop(open);
        assert!(requests.on_part(token, share(true)).is_some(), "the part is returned for reuse");
    }

    #[test]
    fn stale_token_does_not_replace_a_waiting_one() {
        let requests = Requests::new(0);
        let [gone, waits] = [0, 1].map(|_| requests.open(0).token);
        let mut waiters = Vec::new();
        [gone, waits, gone].into_iter().for_each(|token| token.wait_among(&mut waiters));
        assert_eq!(waiters, [waits]);
    }
}
