//! The socket operations of one event loop: attempted first, and again when readiness changes.

use crate::descriptor::Descriptor;
use crate::epoll::poller::{Poller, Readiness};
use crate::epoll::socket_call::{Attempt, attempt};
use crate::op::{Op, Slot, Slots};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// What the event loop knows about one descriptor number.
#[derive(Default)]
struct Watched {
    /// The socket that had this descriptor number when it was registered with epoll. The kernel
    /// reuses descriptor numbers.
    descriptor: Weak<Descriptor>,
    /// Whether a receive on the socket would block. Edge-triggered epoll will report the next
    /// bytes.
    is_empty: bool,
    /// The stream has ended or is broken, so `is_empty` cannot be inferred from a short receive.
    is_interrupted: bool,
    /// The slot indexes of the I/O operations that wait for this socket to become ready.
    blocked: Vec<u32>,
}

/// The sockets that an event loop has registered, indexed by descriptor number.
pub(super) struct Sockets {
    /// The unique ID of this event loop's epoll instance. A socket that is registered here has the
    /// ID in `Descriptor::poller`.
    id: u64,
    watched: Vec<Watched>,
    retried: Vec<u32>,
}

fn descriptor_of(slot: &Slot) -> &Arc<Descriptor> {
    slot.descriptor.as_ref().expect("a socket operation is submitted with its descriptor")
}

impl Sockets {
    pub(super) fn new() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Self { id: NEXT.fetch_add(1, Relaxed), watched: Vec::new(), retried: Vec::new() }
    }

    /// Tries the socket operation that `slot` holds, and returns its result. If the operation would
    /// block, it is recorded for a retry when epoll reports the socket, and `None` is returned.
    pub(super) fn advance(&mut self, poller: &Poller, index: u32, slot: &mut Slot) -> Option<i32> {
        let descriptor = descriptor_of(slot);
        let fd = descriptor.raw();
        if self.watched.len() <= fd as usize {
            self.watched.resize_with(fd as usize + 1, Watched::default);
        }
        let watched = &mut self.watched[fd as usize];
        let is_registered = descriptor.poller.load(Relaxed) == self.id;
        let is_receive = matches!(slot.op, Op::Receive { .. });
        if !(is_receive && is_registered && watched.is_empty) {
            match attempt(slot) {
                Attempt::Done(result) => return Some(result),
                Attempt::Drained(result) => {
                    watched.is_empty = is_registered && !watched.is_interrupted;
                    return Some(result);
                }
                Attempt::Blocked => {}
            }
        }
        if !is_registered {
            if let Err(errno) = poller.add(fd) {
                return Some(errno);
            }
            let descriptor = descriptor_of(slot);
            descriptor.poller.store(self.id, Relaxed);
            watched.descriptor = Arc::downgrade(descriptor);
            (watched.is_empty, watched.is_interrupted) = (false, false);
        }
        watched.is_empty |= is_receive;
        watched.blocked.push(index);
        None
    }

    /// Retries the blocked operations of a socket, and appends the results to `finished`.
    pub(super) fn on_readiness(
        &mut self,
        poller: &Poller,
        readiness: Readiness,
        slots: &mut Slots,
        finished: &mut Vec<(u32, i32)>,
    ) {
        let Some(watched) = self.watched.get_mut(readiness.fd as usize) else { return };
        watched.is_interrupted |= readiness.is_interrupted;
        watched.is_empty &= !readiness.is_readable && !watched.is_interrupted;
        // Unregister a socket that moved to another shard, or each packet would wake this thread.
        if watched.blocked.is_empty()
            && let Some(descriptor) = watched.descriptor.upgrade()
            && descriptor.poller.load(Relaxed) != self.id
        {
            poller.remove(readiness.fd);
        }
        self.retried.append(&mut watched.blocked);
        while let Some(index) = self.retried.pop() {
            let result = self.advance(poller, index, slots.get(index));
            finished.extend(result.map(|result| (index, result)));
        }
    }

    /// Removes the operation with this slot index from those that wait for its socket to become
    /// ready. Returns whether the operation was waiting.
    pub(super) fn unblock(&mut self, index: u32, slot: &Slot) -> bool {
        let watched = self.watched.get_mut(descriptor_of(slot).raw() as usize);
        watched.is_some_and(|watched| {
            let at = watched.blocked.iter().position(|blocked| *blocked == index);
            at.map(|at| watched.blocked.swap_remove(at)).is_some()
        })
    }

    /// Removes all operations that wait for a socket to become ready, and returns their slot
    /// indexes.
    pub(super) fn unblock_all(&mut self) -> impl Iterator<Item = u32> {
        self.watched.iter_mut().flat_map(|watched| watched.blocked.drain(..))
    }
}
