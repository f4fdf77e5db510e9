//! A memory budget that all shards draw on.
//!
//! Requests wait in order. The first waiter of each shard reserves its amount, so that smaller
//! requests on other shards cannot starve it. It polls, because only its own shard can wake it.

use runtime::clock;
use runtime::notify::Notify;
use runtime::timer;
use runtime::turns::Turns;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A memory budget that all shards of the broker share. No request waits for more than half of it
/// to be free, so a larger request may exceed the budget.
pub(crate) struct SharedBudget {
    bytes_max: usize,
    held: AtomicUsize,
    waiting_shards: AtomicUsize,
    next_ticket: AtomicUsize,
    /// For each shard, the arrival number and the needed bytes of its first waiting request. The
    /// bytes are 0 if none waits.
    reservations: Vec<(AtomicUsize, AtomicUsize)>,
}

/// One shard's access to a budget.
pub(crate) struct ShardBudget {
    shared: Arc<SharedBudget>,
    shard: usize,
    queue: Rc<Turns<()>>,
    released: Notify,
}

/// A part of a budget, which is released on drop.
pub(crate) struct HeldBytes {
    budget: Rc<ShardBudget>,
    bytes: usize,
}

/// The reservation of a shard's first waiter, which is withdrawn on drop.
struct Reservation<'a>(&'a ShardBudget);

impl SharedBudget {
    pub(crate) fn new(bytes_max: usize, shards: usize) -> Arc<Self> {
        let (held, waiting_shards, next_ticket) = Default::default();
        let reservations = (0..shards).map(|_| Default::default()).collect();
        Arc::new(Self { bytes_max, held, waiting_shards, next_ticket, reservations })
    }

    pub(crate) fn for_shard(self: &Arc<Self>, shard: usize) -> Rc<ShardBudget> {
        let (queue, released) = Default::default();
        Rc::new(ShardBudget { shared: Arc::clone(self), shard, queue, released })
    }
}

impl ShardBudget {
    pub(crate) fn held(&self) -> usize {
        self.shared.held.load(SeqCst)
    }

    /// Whether a request waits on any shard.
    pub(crate) fn has_waiters(&self) -> bool {
        self.shared.waiting_shards.load(SeqCst) > 0
    }

    /// Takes `bytes` if all of them are free.
    pub(crate) fn try_take(self: &Rc<Self>, bytes: usize) -> Option<HeldBytes> {
        self.take_if_free(bytes, bytes)
    }

    /// Takes `bytes` if `take` would not wait.
    pub(crate) fn take_at_once(self: &Rc<Self>, bytes: usize) -> Option<HeldBytes> {
        let may_pass = !self.queue.has_queue(&()) && !self.has_waiters();
        may_pass.then(|| self.take_if_free(bytes, self.needed(bytes)))?
    }

    pub(crate) async fn take(self: &Rc<Self>, bytes: usize) -> HeldBytes {
        if let Some(held) = self.take_at_once(bytes) {
            return held;
        }
        let turn = self.queue.take(());
        turn.wait().await;
        let reservation = Reservation::new(self, self.needed(bytes));
        loop {
            let take = || self.take_if_free(bytes, reservation.bytes_up_to_here());
            let poll_at = Some(clock::now() + POLL_INTERVAL);
            if let Some(held) = timer::before(poll_at, self.released.until(take)).await {
                return held;
            }
        }
    }

    fn needed(&self, bytes: usize) -> usize {
        bytes.min(self.shared.bytes_max / 2)
    }

    fn take_if_free(self: &Rc<Self>, bytes: usize, free: usize) -> Option<HeldBytes> {
        let more = |held: usize| (held + free <= self.shared.bytes_max).then_some(held + bytes);
        let taken = self.shared.held.try_update(SeqCst, SeqCst, more);
        taken.ok().map(|_| HeldBytes { budget: Rc::clone(self), bytes })
    }
}

impl<'a> Reservation<'a> {
    fn new(budget: &'a ShardBudget, bytes: usize) -> Self {
        let (ticket, amount) = &budget.shared.reservations[budget.shard];
        ticket.store(budget.shared.next_ticket.fetch_add(1, SeqCst), SeqCst);
        amount.store(bytes, SeqCst);
        budget.shared.waiting_shards.fetch_add(1, SeqCst);
        Self(budget)
    }

    /// The sum of this reservation and all earlier ones.
    fn bytes_up_to_here(&self) -> usize {
        let all = &self.0.shared.reservations;
        let own = all[self.0.shard].0.load(SeqCst);
        let earlier = all.iter().filter(|(ticket, _)| ticket.load(SeqCst) <= own);
        earlier.map(|(_, amount)| amount.load(SeqCst)).sum()
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.0.shared.reservations[self.0.shard].1.store(0, SeqCst);
        self.0.shared.waiting_shards.fetch_sub(1, SeqCst);
    }
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        self.budget.shared.held.fetch_sub(self.bytes, SeqCst);
        self.budget.released.notify();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::simulated::{Disk, Simulation};
    use runtime::{Io, Runtime};
    use std::pin::pin;

    async fn soon<T>(future: impl Future<Output = T>) -> Option<T> {
        timer::before(Some(clock::now() + 5 * POLL_INTERVAL), future).await
    }

    #[test]
    fn one_shard_may_use_the_whole_budget_and_other_shards_cannot_starve_a_large_request() {
        let simulation = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        let body = async {
            let shared = SharedBudget::new(100, 64);
            let [first, second, third] = [0, 1, 2].map(|shard| shared.for_shard(shard));
            let (most, rest) = (first.take(45).await, first.take(45).await);
            let mut large = pin!(second.take(500));
            assert!(soon(large.as_mut()).await.is_none());
            assert!(soon(third.take(10)).await.is_none(), "it would fit, but came later");
            drop(most);
            let small = soon(third.take(5)).await.expect("there is room for both");
            let large = soon(large).await.expect("half of the budget is free");
            assert!(first.try_take(1).is_none() && !first.has_waiters());
            drop((large, small, rest));
            assert_eq!(first.held(), 0);
        };
        simulation.block_on(body).unwrap();
    }
}
