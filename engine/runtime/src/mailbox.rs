//! Bounded queues between the shards of a process: one per receiver, batched per event loop turn.
//!
//! A sender checks `has_room` before it accepts more work, so a full queue causes back-pressure and
//! never grows. Responses may overflow the queue, because each was already admitted as a request.
//! They wait at the sender and are bounded by the requests in flight. Unless a queue is full, the
//! cost of a turn does not depend on the number of shards.

use crate::doorbell::Doorbell;
use crate::epoll::WakeEvent;
use crate::thread_core::{Backend, MeshEnd, with_core};
use crossbeam::queue::ArrayQueue;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};

/// The number of messages that the queue of one shard holds.
pub const QUEUE_CAPACITY: usize = 2048;

struct Inbox<M> {
    /// Set while the receiving shard sleeps in its event loop.
    bell: Doorbell,
    /// The descriptor of the receiver's io_uring, or its thread ID under simulation.
    wake_target: AtomicU64,
    /// The eventfd that wakes the receiving shard on the epoll back end. All shards of a process
    /// use the same back end.
    event: OnceLock<Arc<WakeEvent>>,
    /// The queue of messages for the receiving shard. That shard normally allocates it, so that it
    /// is on the shard's NUMA node.
    queue: OnceLock<ArrayQueue<M>>,
    /// For each sending shard, a flag that is set while it sleeps until this inbox's queue has
    /// room. `any_sender_waits` is set while any sender does.
    sender_waits: Vec<Doorbell>,
    any_sender_waits: Doorbell,
}

impl<M> Inbox<M> {
    fn queue(&self) -> &ArrayQueue<M> {
        self.queue.get_or_init(|| ArrayQueue::new(QUEUE_CAPACITY))
    }
}

struct Mesh<M> {
    /// The inboxes of the shards, followed by the inbox of the one thread that is not a shard, if
    /// `mesh_with_guest` added it.
    inboxes: Vec<Inbox<M>>,
    shards: usize,
}

/// One shard's endpoint of the message queues between shards, before the shard's thread has turned
/// it into a `Mailbox` with `attach`.
pub struct MeshSeat<M> {
    mesh: Arc<Mesh<M>>,
    shard: usize,
}

/// Creates the message queues between `shards` shards, and returns one endpoint for each shard.
#[must_use]
pub fn mesh<M: Send + 'static>(shards: usize) -> Vec<MeshSeat<M>> {
    seats(shards, shards)
}

/// Creates the message queues between `shards` shards and one more thread that is not a shard.
/// Returns the shards' endpoints and that thread's endpoint. The extra thread's index is `shards`,
/// and `Mailbox::shards` does not count it.
#[must_use]
pub fn mesh_with_guest<M: Send + 'static>(shards: usize) -> (Vec<MeshSeat<M>>, MeshSeat<M>) {
    let mut seats = seats(shards, shards + 1);
    let guest = seats.pop().expect("the guest has the last seat");
    (seats, guest)
}

fn seats<M: Send + 'static>(shards: usize, seats: usize) -> Vec<MeshSeat<M>> {
    let inbox = |_| Inbox {
        bell: Doorbell::new(),
        wake_target: AtomicU64::new(0),
        event: OnceLock::new(),
        queue: OnceLock::new(),
        sender_waits: (0..seats).map(|_| Doorbell::new()).collect(),
        any_sender_waits: Doorbell::new(),
    };
    let mesh = Arc::new(Mesh { inboxes: (0..seats).map(inbox).collect(), shards });
    (0..seats).map(|shard| MeshSeat { mesh: Arc::clone(&mesh), shard }).collect()
}

/// A shard's mailbox, which exchanges messages with every other shard.
pub struct Mailbox<M> {
    mesh: Arc<Mesh<M>>,
    shard: usize,
    spilled: RefCell<Vec<VecDeque<M>>>,
    receiver: RefCell<Option<Waker>>,
    room: crate::notify::Notify,
    /// The number of outgoing messages that wait in `spilled` because their receiver's queue was
    /// full.
    spilled_count: Cell<usize>,
}

impl<M: Send + 'static> MeshSeat<M> {
    /// Attaches the mailbox to the current runtime. This must be called on the shard's own thread.
    #[must_use]
    pub fn attach(self) -> Rc<Mailbox<M>> {
        let shards = self.mesh.inboxes.len();
        self.mesh.inboxes[self.shard].queue();
        let mailbox = Rc::new(Mailbox {
            shard: self.shard,
            spilled: RefCell::new((0..shards).map(|_| VecDeque::new()).collect()),
            receiver: RefCell::new(None),
            room: crate::notify::Notify::default(),
            spilled_count: Cell::new(0),
            mesh: self.mesh,
        });
        with_core(|core| {
            let number = match &*core.backend.borrow() {
                Backend::Ring(ring) => ring.raw_fd() as u64,
                Backend::Epoll(epoll) => {
                    let _ = mailbox.mesh.inboxes[mailbox.shard].event.set(epoll.wake_event());
                    0
                }
                Backend::Simulated(simulation) => simulation.place().map_or(0, |place| place.core),
            };
            mailbox.mesh.inboxes[mailbox.shard].wake_target.store(number, Ordering::SeqCst);
            *core.mesh.borrow_mut() = Some(Rc::<Mailbox<M>>::clone(&mailbox));
        });
        mailbox
    }
}

impl<M: Send + 'static> Mailbox<M> {
    /// The index of this shard.
    #[must_use]
    pub fn shard(&self) -> usize {
        self.shard
    }

    /// The number of shards.
    #[must_use]
    pub fn shards(&self) -> usize {
        self.mesh.shards
    }

    /// Whether every message that this shard has sent is in its receiver's queue.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.spilled_count.get() == 0
    }

    /// Waits until every message that this shard has sent is in its receiver's queue.
    pub async fn until_room(&self) {
        self.room.until(|| self.has_room().then_some(())).await;
    }

    /// Sends `message` to another shard. If that shard's queue is full, the message is buffered
    /// here, in order, and sent in a later turn.
    pub fn send(&self, to: usize, message: M) {
        assert_ne!(to, self.shard, "a shard does not write to itself");
        let mut spilled = self.spilled.borrow_mut();
        let sent = match spilled[to].is_empty() {
            true => self.mesh.inboxes[to].queue().push(message),
            false => Err(message),
        };
        if let Err(message) = sent {
            spilled[to].push_back(message);
            self.spilled_count.set(self.spilled_count.get() + 1);
        }
        self.wake(to);
    }

    fn wake(&self, to: usize) {
        let inbox = &self.mesh.inboxes[to];
        if inbox.bell.ring() {
            let number = inbox.wake_target.load(Ordering::SeqCst);
            with_core(|core| match &mut *core.backend.borrow_mut() {
                Backend::Ring(ring) => ring.wake_ring(number as i32),
                Backend::Epoll(epoll) => {
                    epoll.wake(inbox.event.get().expect("all shards use epoll"))
                }
                Backend::Simulated(simulation) => {
                    if let Some(place) = simulation.place() {
                        place.shared.woken.borrow_mut().push(number);
                    }
                }
            });
        }
    }

    fn is_empty(&self) -> bool {
        self.mesh.inboxes[self.shard].queue().is_empty()
    }

    /// The next message. The messages of one sender arrive in the order in which it sent them.
    pub async fn receive(&self) -> M {
        poll_fn(|cx| {
            let inbox = &self.mesh.inboxes[self.shard];
            let Some(message) = inbox.queue().pop() else {
                *self.receiver.borrow_mut() = Some(cx.waker().clone());
                return Poll::Pending;
            };
            // The queue has room again, so wake any blocked senders.
            if inbox.any_sender_waits.ring() {
                let seats = 0..self.mesh.inboxes.len();
                let senders = seats.filter(|from| inbox.sender_waits[*from].ring());
                senders.for_each(|from| self.wake(from));
            }
            Poll::Ready(message)
        })
        .await
    }

    fn send_spilled(&self) {
        for (to, spilled) in self.spilled.borrow_mut().iter_mut().enumerate() {
            let before = spilled.len();
            while let Some(message) = spilled.pop_front() {
                if let Err(message) = self.mesh.inboxes[to].queue().push(message) {
                    spilled.push_front(message);
                    break;
                }
            }
            if spilled.len() < before {
                self.spilled_count.set(self.spilled_count.get() - (before - spilled.len()));
                self.wake(to);
            }
        }
        if self.has_room() {
            self.room.notify();
        }
    }
}

impl<M: Send + 'static> MeshEnd for Mailbox<M> {
    fn deliver(&self) {
        if !self.has_room() {
            self.send_spilled();
        }
        if !self.is_empty()
            && let Some(waker) = self.receiver.borrow_mut().take()
        {
            waker.wake();
        }
    }

    fn park(&self) -> bool {
        let inbox = &self.mesh.inboxes[self.shard];
        inbox.bell.announce(true);
        let spilled = self.spilled.borrow();
        let receivers = if self.has_room() { &[][..] } else { &self.mesh.inboxes };
        let full = receivers.iter().zip(&*spilled).filter(|(_, waiting)| !waiting.is_empty());
        for (receiver, _) in full.clone() {
            receiver.sender_waits[self.shard].announce(true);
            receiver.any_sender_waits.announce(true);
        }
        Doorbell::fence_before_recheck();
        if self.is_empty() && full.clone().all(|(receiver, _)| receiver.queue().is_full()) {
            return true;
        }
        inbox.bell.announce(false);
        false
    }

    fn unpark(&self) {
        self.mesh.inboxes[self.shard].bell.announce(false);
        self.deliver();
    }
}

/// Buffers that travel in messages and that any shard can reuse, so that they do not accumulate on
/// the shards that receive more than they send.
pub struct Spares<T>(ArrayQueue<T>);

impl<T: Default> Spares<T> {
    /// A pool that keeps at most `capacity` buffers.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self(ArrayQueue::new(capacity))
    }

    /// A spare buffer, or a new one.
    #[must_use]
    pub fn take(&self) -> T {
        self.0.pop().unwrap_or_default()
    }

    /// Keeps an empty buffer for reuse, unless the pool is full.
    pub fn give_back(&self, buffer: T) {
        let _ = self.0.push(buffer);
    }
}
