//! Checks under every memory ordering that no thread sleeps while work is pending for it.

#[path = "../src/doorbell.rs"]
mod doorbell;

/// Loom's atomics, which try every value that a load may return.
mod atomics {
    pub(crate) use loom::sync::atomic::{AtomicBool, Ordering, fence};
}

use doorbell::Doorbell;
use loom::sync::atomic::{AtomicUsize, Ordering};
use loom::sync::{Arc, Notify};
use loom::thread;

/// A model of one of two shards that exchange messages. Its queue has weaker ordering guarantees
/// than the real mailbox queue.
struct Shard {
    /// Models the io_uring: a wake-up stays pending until it is consumed.
    ring: Notify,
    bell: Doorbell,
    /// The number of queued messages, with a capacity of one.
    queue: AtomicUsize,
    /// Set while the sender sleeps until `queue` has room.
    sender_waits: Doorbell,
}

impl Shard {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            ring: Notify::new(),
            bell: Doorbell::new(),
            queue: AtomicUsize::new(0),
            sender_waits: Doorbell::new(),
        })
    }

    fn wake(&self) {
        if self.bell.ring() {
            self.ring.notify();
        }
    }
}

/// Sends `messages` messages, as the mailbox's `send`, `deliver` and `park` do.
fn send_all(own: &Shard, to: &Shard, messages: usize) {
    let has_room = || to.queue.load(Ordering::Acquire) == 0;
    for _ in 0..messages {
        while !has_room() {
            own.bell.announce(true);
            to.sender_waits.announce(true);
            Doorbell::fence_before_recheck();
            if !has_room() {
                own.ring.wait();
            }
            own.bell.announce(false);
        }
        to.queue.store(1, Ordering::Release);
        to.wake();
    }
}

/// Receives `messages` messages, as the mailbox's `receive` and `park` do.
fn receive_all(own: &Shard, from: &Shard, messages: usize) {
    let is_empty = || own.queue.load(Ordering::Acquire) == 0;
    for _ in 0..messages {
        while is_empty() {
            own.bell.announce(true);
            Doorbell::fence_before_recheck();
            if is_empty() {
                own.ring.wait();
            }
            own.bell.announce(false);
        }
        own.queue.store(0, Ordering::Release);
        if own.sender_waits.ring() {
            from.wake();
        }
    }
}

#[test]
fn receiver_never_misses_wake_up_for_message() {
    loom::model(|| {
        let (a, b) = (Shard::new(), Shard::new());
        let (from, to) = (Arc::clone(&a), Arc::clone(&b));
        let sender = thread::spawn(move || send_all(&from, &to, 1));
        receive_all(&b, &a, 1);
        sender.join().unwrap();
    });
}

/// The queue starts full, so that the sender has to wait for room. With two messages to send, Loom
/// reports a deadlock that real memory cannot produce: it orders a swap only against the stores
/// that its own thread has seen, and lets a thread read its old swap when only the later store is
/// still visible.
#[test]
fn sender_never_misses_wake_up_for_free_space() {
    loom::model(|| {
        let (a, b) = (Shard::new(), Shard::new());
        b.queue.store(1, Ordering::Release);
        let (from, to) = (Arc::clone(&a), Arc::clone(&b));
        let sender = thread::spawn(move || send_all(&from, &to, 1));
        receive_all(&b, &a, 2);
        sender.join().unwrap();
    });
}

#[test]
fn exactly_one_of_two_senders_wakes_the_sleeper() {
    loom::model(|| {
        let bell = Arc::new(Doorbell::new());
        bell.announce(true);
        let other = Arc::clone(&bell);
        let rings = thread::spawn(move || usize::from(other.ring()));
        let woken = usize::from(bell.ring()) + rings.join().unwrap();
        assert_eq!(woken, 1);
    });
}
