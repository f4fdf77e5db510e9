//! Per-key FIFO locks, for operations that must run one at a time and in arrival order.

use crate::notify::Notify;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

/// A queue of waiters for each key.
pub struct Turns<K> {
    queues: RefCell<BTreeMap<K, VecDeque<u64>>>,
    next: Cell<u64>,
    moved: Notify,
}

impl<K> Default for Turns<K> {
    fn default() -> Self {
        Self { queues: RefCell::default(), next: Cell::default(), moved: Notify::default() }
    }
}

/// A position in the queue of a key. Dropping it leaves the queue.
pub struct Turn<K: Ord> {
    turns: Rc<Turns<K>>,
    name: K,
    ticket: u64,
}

impl<K: Ord + Clone> Turns<K> {
    /// Joins the queue of `name`. The caller has exclusive access once `Turn::wait` returns.
    #[must_use]
    pub fn take(self: &Rc<Self>, name: K) -> Turn<K> {
        let ticket = self.next.get();
        self.next.set(ticket + 1);
        self.queues.borrow_mut().entry(name.clone()).or_default().push_back(ticket);
        Turn { turns: Rc::clone(self), name, ticket }
    }

    /// Whether any task holds or waits for the lock of the key `name`.
    #[must_use]
    pub fn has_queue(&self, name: &K) -> bool {
        let queues = self.queues.borrow();
        !queues.is_empty() && queues.contains_key(name)
    }
}

impl<K: Ord> Turn<K> {
    /// Waits until this task holds the key's lock, which is when all tasks that queued for the key
    /// earlier have dropped their `Turn`.
    pub async fn wait(&self) {
        let first = || {
            let queues = self.turns.queues.borrow();
            (queues[&self.name].front() == Some(&self.ticket)).then_some(())
        };
        self.turns.moved.until(first).await;
    }
}

impl<K: Ord> Drop for Turn<K> {
    fn drop(&mut self) {
        let mut queues = self.turns.queues.borrow_mut();
        let queue = queues.get_mut(&self.name).expect("a key's queue exists while it has a turn");
        queue.retain(|ticket| *ticket != self.ticket);
        if queue.is_empty() {
            queues.remove(&self.name);
        }
        drop(queues);
        self.turns.moved.notify();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    #[test]
    fn per_key_lock_is_granted_in_arrival_order_and_skips_dropped_waiters() {
        let turns: Rc<Turns<u8>> = Rc::default();
        let cx = &mut Context::from_waker(Waker::noop());
        let (first, gone, last) = (turns.take(1), turns.take(1), turns.take(1));
        let other = turns.take(2);
        assert!(pin!(first.wait()).poll(cx).is_ready() && pin!(other.wait()).poll(cx).is_ready());
        assert!(pin!(last.wait()).poll(cx).is_pending());
        drop(gone);
        assert!(pin!(last.wait()).poll(cx).is_pending() && turns.has_queue(&1));
        drop(first);
        assert_eq!(pin!(last.wait()).poll(cx), Poll::Ready(()));
        drop((last, other));
        assert!(!turns.has_queue(&1) && !turns.has_queue(&2));
    }
}
