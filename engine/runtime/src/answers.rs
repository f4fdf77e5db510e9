//! Reusable one-shot slots in which the tasks of one thread wait for responses.

use std::cell::RefCell;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

/// Identifies one wait for a response: the index of the reusable slot that will hold the response,
/// and how often that slot was used before. A later use of the same slot has a different ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AnswerId(pub u64);

impl AnswerId {
    fn of(index: usize, generation: u32) -> Self {
        Self(u64::from(generation) << 32 | index as u64)
    }

    fn index(self) -> usize {
        self.0 as u32 as usize
    }

    fn generation(self) -> u32 {
        (self.0 >> 32) as u32
    }
}

/// The responses that the tasks of one thread wait for. Slots are reused, so waiting allocates
/// nothing.
pub struct Answers<T> {
    slots: RefCell<Vec<Slot<T>>>,
    free: RefCell<Vec<usize>>,
}

struct Slot<T> {
    generation: u32,
    is_open: bool,
    answer: Option<T>,
    waker: Option<Waker>,
}

/// A future that resolves to the response. Dropping it frees the slot, and a later response is
/// discarded.
pub struct Awaited<'a, T> {
    answers: &'a Answers<T>,
    id: AnswerId,
}

impl<T> Default for Answers<T> {
    fn default() -> Self {
        Self { slots: RefCell::default(), free: RefCell::default() }
    }
}

impl<T> Answers<T> {
    /// Starts to wait for a response, which must be delivered to `Awaited::id`.
    pub fn open(&self) -> Awaited<'_, T> {
        let mut slots = self.slots.borrow_mut();
        let index = self.free.borrow_mut().pop().unwrap_or_else(|| {
            slots.push(Slot { generation: 0, is_open: false, answer: None, waker: None });
            slots.len() - 1
        });
        let slot = &mut slots[index];
        assert!(!slot.is_open && slot.answer.is_none(), "a free slot is empty");
        slot.is_open = true;
        Awaited { answers: self, id: AnswerId::of(index, slot.generation) }
    }

    /// Delivers a response. Returns false if the waiter was dropped or its slot already holds a
    /// response.
    pub fn deliver(&self, id: AnswerId, response: T) -> bool {
        let mut slots = self.slots.borrow_mut();
        let Some(slot) = slots.get_mut(id.index()) else { return false };
        if !slot.is_open || slot.generation != id.generation() || slot.answer.is_some() {
            return false;
        }
        slot.answer = Some(response);
        if let Some(waker) = slot.waker.take() {
            waker.wake();
        }
        true
    }

    /// The IDs of all waits whose response has not been delivered yet.
    #[must_use]
    pub fn open_ids(&self) -> Vec<AnswerId> {
        let slots = self.slots.borrow();
        let open = slots.iter().enumerate().filter(|(_, p)| p.is_open && p.answer.is_none());
        open.map(|(index, place)| AnswerId::of(index, place.generation)).collect()
    }
}

impl<T> Awaited<'_, T> {
    /// The ID to which the response must be delivered.
    #[must_use]
    pub fn id(&self) -> AnswerId {
        self.id
    }
}

impl<T> Future for Awaited<'_, T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let mut slots = self.answers.slots.borrow_mut();
        let slot = &mut slots[self.id.index()];
        assert_eq!(
            slot.generation,
            self.id.generation(),
            "the slot is reserved until the future is dropped"
        );
        match slot.answer.take() {
            Some(response) => Poll::Ready(response),
            None => {
                if !slot.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
                    slot.waker = Some(cx.waker().clone());
                }
                Poll::Pending
            }
        }
    }
}

impl<T> Drop for Awaited<'_, T> {
    fn drop(&mut self) {
        let mut slots = self.answers.slots.borrow_mut();
        let slot = &mut slots[self.id.index()];
        slot.generation = slot.generation.wrapping_add(1);
        (slot.is_open, slot.waker) = (false, None);
        let response = slot.answer.take();
        drop(slots);
        self.answers.free.borrow_mut().push(self.id.index());
        // The response is dropped after the borrows end, because its destructor may open another
        // slot.
        drop(response);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;

    fn poll<T>(awaited: Pin<&mut Awaited<'_, T>>) -> Poll<T> {
        awaited.poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn each_response_is_delivered_to_its_waiter() {
        let responses = Answers::default();
        let (mut a, mut b) = (pin!(responses.open()), pin!(responses.open()));
        assert!(poll(a.as_mut()).is_pending());
        assert_eq!(responses.open_ids(), [a.id(), b.id()]);
        assert!(responses.deliver(b.id(), "b") && responses.deliver(a.id(), "a"));
        assert!(!responses.deliver(a.id(), "again"), "a response is delivered only once");
        assert!(responses.open_ids().is_empty());
        assert_eq!((poll(a.as_mut()), poll(b.as_mut())), (Poll::Ready("a"), Poll::Ready("b")));
    }

    #[test]
    fn response_for_dropped_waiter_does_not_reach_next_user_of_slot() {
        let responses = Answers::default();
        let gone = responses.open().id();
        assert!(!responses.deliver(gone, 1));
        let mut next = pin!(responses.open());
        assert_eq!(next.id().index(), gone.index(), "the slot is reused");
        assert!(!responses.deliver(gone, 2), "a late response is discarded");
        assert!(poll(next.as_mut()).is_pending());
        assert!(responses.deliver(next.id(), 3));
        assert_eq!(poll(next.as_mut()), Poll::Ready(3));
    }
}
