//! The futures of I/O operations. Dropping such a future does not free the operation's buffers: its
//! slot keeps them until the operation completes; see `op`.

use crate::descriptor::Descriptor;
use crate::op::{Op, SlotState};
use crate::thread_core::{Backend, try_with_core, with_core};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// A submitted operation. It resolves to the kernel's result and the operation with its buffers.
pub(crate) struct Submitted {
    index: Option<u32>,
}

/// Submits an operation on a path.
pub(crate) fn submit(op: Op) -> Submitted {
    submit_on(None, op)
}

/// Submits an I/O operation on a file or a socket. `descriptor` is `None` for a simulated file or
/// socket.
pub(crate) fn submit_on(descriptor: Option<&Arc<Descriptor>>, op: Op) -> Submitted {
    Submitted { index: Some(with_core(|core| core.submit(descriptor, op))) }
}

impl Submitted {
    /// The index of the operation in the thread's table of I/O operations, or `None` after the
    /// future has resolved.
    pub(crate) fn index(&self) -> Option<u32> {
        self.index
    }
}

/// Requests cancellation of an operation in flight. The operation still completes, either with
/// ECANCELED or with its normal result.
pub(crate) fn cancel(index: u32) {
    with_core(|core| {
        let mut slots = core.slots.borrow_mut();
        let slot = slots.get(index);
        if slot.state == SlotState::InFlight {
            match &mut *core.backend.borrow_mut() {
                Backend::Ring(ring) => ring.cancel(index),
                Backend::Epoll(epoll) => epoll.cancel(index, slot),
                Backend::Simulated(simulation) => simulation.cancel(index, &slot.op),
            }
        }
    });
}

impl Future for Submitted {
    type Output = (i32, Op);

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<(i32, Op)> {
        let index = self.index.expect("polled after completion");
        let done = with_core(|core| {
            let mut slots = core.slots.borrow_mut();
            let slot = slots.get(index);
            if let SlotState::Done(result) = slot.state {
                return Some((result, slots.release(index)));
            }
            if !slot.waker.as_ref().is_some_and(|w| w.will_wake(cx.waker())) {
                slot.waker = Some(cx.waker().clone());
            }
            None
        });
        match done {
            Some(done) => {
                self.index = None;
                Poll::Ready(done)
            }
            None => Poll::Pending,
        }
    }
}

impl Drop for Submitted {
    fn drop(&mut self) {
        let Some(index) = self.index else { return };
        try_with_core(|core| {
            let mut slots = core.slots.borrow_mut();
            let slot = slots.get(index);
            match slot.state {
                SlotState::InFlight => {
                    slot.state = SlotState::Orphaned;
                    slot.waker = None;
                    match &mut *core.backend.borrow_mut() {
                        // Submit now. A queued entry holds only the descriptor's number, and the
                        // owner may close the descriptor next. An accept on another thread could
                        // then reuse the number.
                        Backend::Ring(ring) => ring.submit_all(),
                        Backend::Epoll(epoll) => epoll.on_orphaned(index, &mut slots),
                        Backend::Simulated(_) => {}
                    }
                }
                SlotState::Done(_) => drop(slots.release(index)),
                SlotState::Free | SlotState::Orphaned => unreachable!("one future per slot"),
            }
        });
    }
}
