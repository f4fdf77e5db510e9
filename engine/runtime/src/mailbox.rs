//! Bounded queues between the shards of a process: one per receiver, batched per loop turn.
//!
//! A sender asks `has_room` before it takes on work; a full queue is back-pressure, never growth.
//! Answers may exceed the queue, because each was admitted as a request before: they wait with
//! their sender and are bounded by the requests in flight. Unless a queue is full, the cost of a
//! turn does not depend on the number of shards.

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

struct Door<M> {
    /// Its shard waits for its ring.
    bell: Doorbell,
    /// The descriptor of its ring; in the twin the number of its thread.
    number: AtomicU64,
    /// What wakes its shard on the epoll back end. All shards of a mesh use the same back end.
    event: OnceLock<Arc<WakeEvent>>,
    /// The receiver normally allocates it, so that it is on the receiver's NUMA node.
    queue: OnceLock<ArrayQueue<M>>,
    /// Which senders sleep until the queue has room, and whether any does.
    sender_waits: Vec<Doorbell>,
    any_sender_waits: Doorbell,
}

impl<M> Door<M> {
    fn queue(&self) -> &ArrayQueue<M> {
        self.queue.get_or_init(|| ArrayQueue::new(QUEUE_CAPACITY))
    }
}

struct Mesh<M> {
    /// Those of the shards, and then that of the guest, if there is one.
    doors: Vec<Door<M>>,
    shards: usize,
}

/// One shard's place in the mesh, before its thread runs.
pub struct MeshSeat<M> {
    mesh: Arc<Mesh<M>>,
    shard: usize,
}

/// Makes the mesh of `shards` shards.
#[must_use]
pub fn mesh<M: Send + 'static>(shards: usize) -> Vec<MeshSeat<M>> {
    seats(shards, shards)
}

/// Creates a mesh with one more seat, for a thread that is not a shard. The guest's number is
/// `shards`, and `Mailbox::shards` does not count it.
#[must_use]
pub fn mesh_with_guest<M: Send + 'static>(shards: usize) -> (Vec<MeshSeat<M>>, MeshSeat<M>) {
    let mut seats = seats(shards, shards + 1);
    let guest = seats.pop().expect("the guest has the last seat");
    (seats, guest)
}

fn seats<M: Send + 'static>(shards: usize, seats: usize) -> Vec<MeshSeat<M>> {
    let door = |_| Door {
        bell: Doorbell::new(),
        number: AtomicU64::new(0),
        event: OnceLock::new(),
        queue: OnceLock::new(),
        sender_waits: (0..seats).map(|_| Doorbell::new()).collect(),
        any_sender_waits: Doorbell::new(),
    };
    let mesh = Arc::new(Mesh { doors: (0..seats).map(door).collect(), shards });
    (0..seats).map(|shard| MeshSeat { mesh: Arc::clone(&mesh), shard }).collect()
}

/// A shard's mailbox: sends to every other shard, receives from all.
pub struct Mailbox<M> {
    mesh: Arc<Mesh<M>>,
    shard: usize,
    spilled: RefCell<Vec<VecDeque<M>>>,
    receiver: RefCell<Option<Waker>>,
    room: crate::notify::Notify,
    /// The number of messages in `spilled`.
    spilled_count: Cell<usize>,
}

impl<M: Send + 'static> MeshSeat<M> {
    /// Takes the seat on the shard's own thread, within its runtime.
    #[must_use]
    pub fn sit(self) -> Rc<Mailbox<M>> {
        let shards = self.mesh.doors.len();
        self.mesh.doors[self.shard].queue();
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
                    let _ = mailbox.mesh.doors[mailbox.shard].event.set(epoll.wake_event());
                    0
                }
                Backend::Simulated(twin) => twin.place().map_or(0, |place| place.core),
            };
            mailbox.mesh.doors[mailbox.shard].number.store(number, Ordering::SeqCst);
            *core.mesh.borrow_mut() = Some(Rc::<Mailbox<M>>::clone(&mailbox));
        });
        mailbox
    }
}

impl<M: Send + 'static> Mailbox<M> {
    /// Which shard this is.
    #[must_use]
    pub fn shard(&self) -> usize {
        self.shard
    }

    /// How many shards there are.
    #[must_use]
    pub fn shards(&self) -> usize {
        self.mesh.shards
    }

    /// Whether every message that this shard has sent is in its receiver's queue.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.spilled_count.get() == 0
    }

    /// Waits until `has_room`.
    pub async fn until_room(&self) {
        self.room.until(|| self.has_room().then_some(())).await;
    }

    /// Sends `message` to shard `to` (not this one). Beyond the queue it waits here, in order, and
    /// goes out with a later turn.
    pub fn send(&self, to: usize, message: M) {
        assert_ne!(to, self.shard, "a shard does not write to itself");
        let mut spilled = self.spilled.borrow_mut();
        let sent = match spilled[to].is_empty() {
            true => self.mesh.doors[to].queue().push(message),
            false => Err(message),
        };
        if let Err(message) = sent {
            spilled[to].push_back(message);
            self.spilled_count.set(self.spilled_count.get() + 1);
        }
        self.wake(to);
    }

    fn wake(&self, to: usize) {
        let door = &self.mesh.doors[to];
        if door.bell.ring() {
            let number = door.number.load(Ordering::SeqCst);
            with_core(|core| match &mut *core.backend.borrow_mut() {
                Backend::Ring(ring) => ring.wake_ring(number as i32),
                Backend::Epoll(epoll) => epoll.wake(door.event.get().expect("it uses epoll, too")),
                Backend::Simulated(twin) => {
                    if let Some(place) = twin.place() {
                        place.shared.woken.borrow_mut().push(number);
                    }
                }
            });
        }
    }

    fn is_empty(&self) -> bool {
        self.mesh.doors[self.shard].queue().is_empty()
    }

    /// The next message. The messages of one sender arrive in the order in which it sent them.
    pub async fn receive(&self) -> M {
        poll_fn(|cx| {
            let door = &self.mesh.doors[self.shard];
            let Some(message) = door.queue().pop() else {
                *self.receiver.borrow_mut() = Some(cx.waker().clone());
                return Poll::Pending;
            };
            // There is room now.
            if door.any_sender_waits.ring() {
                let seats = 0..self.mesh.doors.len();
                let senders = seats.filter(|from| door.sender_waits[*from].ring());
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
                if let Err(message) = self.mesh.doors[to].queue().push(message) {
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
        let door = &self.mesh.doors[self.shard];
        door.bell.announce(true);
        let spilled = self.spilled.borrow();
        let receivers = if self.has_room() { &[][..] } else { &self.mesh.doors };
        let full = receivers.iter().zip(&*spilled).filter(|(_, waiting)| !waiting.is_empty());
        for (receiver, _) in full.clone() {
            receiver.sender_waits[self.shard].announce(true);
            receiver.any_sender_waits.announce(true);
        }
        Doorbell::look_again();
        if self.is_empty() && full.clone().all(|(receiver, _)| receiver.queue().is_full()) {
            return true;
        }
        door.bell.announce(false);
        false
    }

    fn unpark(&self) {
        self.mesh.doors[self.shard].bell.announce(false);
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
