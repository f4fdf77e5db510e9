//! A limit on a resource, such as memory or open files, that the tasks of one thread share.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// A counting semaphore whose waiters are served in FIFO order. A request for more than half of the
/// budget is granted as soon as half is free, so the total held can exceed the limit.
pub struct Budget {
    max: Cell<usize>,
    held: Cell<usize>,
    waiting: RefCell<VecDeque<Waiter>>,
    next: Cell<u64>,
}

struct Waiter {
    number: u64,
    waker: Option<Waker>,
}

/// An amount taken from a `Budget`. Dropping it returns the amount.
pub struct Held {
    budget: Rc<Budget>,
    amount: usize,
}

/// Removes a waiter from the queue on drop, also if the wait is cancelled.
struct WaiterGuard<'a> {
    budget: &'a Budget,
    number: u64,
}

impl Budget {
    /// Creates a budget with the limit `max`.
    #[must_use]
    pub fn new(max: usize) -> Rc<Self> {
        Rc::new(Self {
            max: Cell::new(max),
            held: Cell::default(),
            waiting: RefCell::default(),
            next: Cell::default(),
        })
    }

    /// Changes the limit.
    pub fn set_max(&self, max: usize) {
        self.max.set(max);
        self.wake_next();
    }

    /// Whether `take(amount)` would return without waiting.
    #[must_use]
    pub fn has_room(&self, amount: usize) -> bool {
        !self.has_waiters() && self.fits(amount)
    }

    /// Whether any task is waiting.
    #[must_use]
    pub fn has_waiters(&self) -> bool {
        !self.waiting.borrow().is_empty()
    }

    fn fits(&self, amount: usize) -> bool {
        self.held.get() + amount.min(self.max.get() / 2) <= self.max.get()
    }

    /// Takes `amount`, waiting until the earlier waiters are served and enough is free.
    pub async fn take(self: &Rc<Self>, amount: usize) -> Held {
        if !self.has_room(amount) {
            let number = self.next.replace(self.next.get() + 1);
            self.waiting.borrow_mut().push_back(Waiter { number, waker: None });
            let place = WaiterGuard { budget: self, number };
            poll_fn(|cx| {
                let mut waiting = self.waiting.borrow_mut();
                let is_next = waiting.front().is_some_and(|first| first.number == number);
                if is_next && self.fits(amount) {
                    return Poll::Ready(());
                }
                let mine = waiting.iter_mut().find(|waiting| waiting.number == number);
                mine.expect("a waiter stays queued until its guard is dropped").waker =
                    Some(cx.waker().clone());
                Poll::Pending
            })
            .await;
            self.held.set(self.held.get() + amount);
            drop(place);
        } else {
            self.held.set(self.held.get() + amount);
        }
        Held { budget: Rc::clone(self), amount }
    }

    /// Takes `amount` if all of it is free. This never waits, and ignores the queue.
    #[must_use]
    pub fn try_take(self: &Rc<Self>, amount: usize) -> Option<Held> {
        if self.held.get() + amount > self.max.get() {
            return None;
        }
        self.held.set(self.held.get() + amount);
        Some(Held { budget: Rc::clone(self), amount })
    }

    /// The total amount currently held.
    #[must_use]
    pub fn held(&self) -> usize {
        self.held.get()
    }

    /// Whether any task holds or waits for a part of the budget.
    #[must_use]
    pub fn is_used(&self) -> bool {
        self.held.get() > 0 || self.has_waiters()
    }

    fn wake_next(&self) {
        let mut waiting = self.waiting.borrow_mut();
        if let Some(waker) = waiting.front_mut().and_then(|first| first.waker.take()) {
            waker.wake();
        }
    }
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.budget.waiting.borrow_mut().retain(|waiting| waiting.number != self.number);
        self.budget.wake_next();
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.budget.held.set(self.budget.held.get() - self.amount);
        self.budget.wake_next();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::{Pin, pin};
    use std::task::Context;

    fn is_ready<T>(future: Pin<&mut impl Future<Output = T>>) -> Option<T> {
        match future.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(value) => Some(value),
            Poll::Pending => None,
        }
    }

    #[test]
    fn waiters_are_served_in_order_and_oversized_request_is_granted() {
        let budget = Budget::new(100);
        let first = is_ready(pin!(budget.take(60))).unwrap();
        let mut large = pin!(budget.take(500));
        assert!(is_ready(large.as_mut()).is_none());
        let mut small = pin!(budget.take(1));
        assert!(is_ready(small.as_mut()).is_none(), "a small request waits behind an earlier one");
        {
            let mut gone = pin!(budget.take(7));
            assert!(is_ready(gone.as_mut()).is_none());
        }
        drop(first);
        assert!(is_ready(small.as_mut()).is_none());
        let large = is_ready(large.as_mut()).unwrap();
        assert!(is_ready(small.as_mut()).is_none());
        drop(large);
        let small = is_ready(small.as_mut()).unwrap();
        assert!(is_ready(pin!(budget.take(99))).is_some(), "a cancelled waiter is removed");
        assert!(budget.try_take(100).is_none());
        let rest = budget.try_take(99).unwrap();
        assert_eq!(budget.held(), 100);
        drop((small, rest));
        assert_eq!((budget.held.get(), budget.waiting.borrow().len()), (0, 0));
    }
}
