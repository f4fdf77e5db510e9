//! The epoll back end of one thread: it gives operations the semantics that they have on io_uring.
#![allow(unsafe_code)]

use crate::counters::IoCounters;
use crate::descriptor::Descriptor;
use crate::epoll::poller::{Poller, Readiness};
use crate::epoll::socket_call::{Attempt, attempt};
use crate::epoll::sockets::Sockets;
use crate::epoll::wake_event::WakeEvent;
use crate::epoll::workers::Workers;
use crate::file_call::FileCall;
use crate::nanos::{Deadline, Nanos};
use crate::op::{Op, Slot, Slots, advance_writer};
use std::ffi::{CStr, OsStr};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::task::Waker;

/// The epoll I/O back end of one thread. An I/O operation starts at the end of the event loop
/// iteration that submitted it, and completes in a later iteration.
pub(crate) struct Epoll {
    poller: Poller,
    sockets: Sockets,
    workers: Workers,
    /// The slot indexes of the I/O operations that were submitted and have not started.
    queued: Vec<u32>,
    /// Other event loops to wake at the end of this turn.
    to_wake: Vec<Arc<WakeEvent>>,
    changed: Vec<Readiness>,
    finished: Vec<(u32, i32)>,
    /// Whether the last event loop iteration called `epoll_wait`. `turn` may skip that call, but
    /// never twice in a row.
    has_polled: bool,
    pub(crate) counters: Arc<IoCounters>,
}

impl Epoll {
    pub(crate) fn new() -> io::Result<Self> {
        let poller = Poller::new()?;
        Ok(Self {
            workers: Workers::new(Arc::clone(&poller.event)),
            poller,
            sockets: Sockets::new(),
            queued: Vec::new(),
            to_wake: Vec::new(),
            changed: Vec::new(),
            finished: Vec::new(),
            has_polled: false,
            counters: IoCounters::registered(),
        })
    }

    /// The event through which other threads wake this one.
    pub(crate) fn wake_event(&self) -> Arc<WakeEvent> {
        Arc::clone(&self.poller.event)
    }

    /// Arranges to wake another thread's event loop at the end of this loop's current iteration,
    /// when all messages for that thread are queued.
    pub(crate) fn wake(&mut self, event: &Arc<WakeEvent>) {
        self.to_wake.push(Arc::clone(event));
    }

    /// Wakes the event loops that `wake` has named since the last call.
    pub(crate) fn send_wake_ups(&mut self) {
        self.to_wake.drain(..).for_each(|event| event.signal());
    }

    /// Queues the I/O operation that `slot` holds. The slot keeps `descriptor` open until the
    /// operation has completed.
    pub(crate) fn push(
        &mut self,
        index: u32,
        slot: &mut Slot,
        descriptor: Option<&Arc<Descriptor>>,
    ) {
        self.counters.count(&slot.op);
        (slot.descriptor, slot.sent_bytes) = (descriptor.cloned(), 0);
        self.queued.push(index);
    }

    /// Removes a queued or blocked socket operation from the event loop. Returns false for file
    /// operations and for operations that have finished.
    fn withdraw(&mut self, index: u32, slot: &Slot) -> bool {
        slot.op.is_on_socket()
            && (self.sockets.unblock(index, slot) || {
                let at = self.queued.iter().rposition(|queued| *queued == index);
                at.map(|at| self.queued.remove(at)).is_some()
            })
    }

    /// Ends a socket operation with ECANCELED, unless it can complete now.
    pub(crate) fn cancel(&mut self, index: u32, slot: &mut Slot) {
        if self.withdraw(index, slot) {
            let result = match attempt(slot) {
                Attempt::Done(result) | Attempt::Drained(result) => result,
                Attempt::Blocked => -libc::ECANCELED,
            };
            self.finished.push((index, result));
        }
    }

    /// Handles an operation whose future was dropped. A send starts now, because its owner may shut
    /// the socket down next. Other socket operations end, so that they do not keep the socket open.
    pub(crate) fn on_orphaned(&mut self, index: u32, slots: &mut Slots) {
        let slot = slots.get(index);
        if self.withdraw(index, slot) {
            let is_send = matches!(slot.op, Op::Send { .. });
            if !is_send || self.sockets.advance(&self.poller, index, slot).is_some() {
                slots.complete(index, -libc::ECANCELED);
            }
        }
    }

    /// Starts the queued operations, polls, and completes the operations that have finished. With
    /// `wait`, it blocks until something happens or `until` has come.
    pub(crate) fn turn(
        &mut self,
        wait: bool,
        until: Option<Deadline>,
        slots: &mut Slots,
        wake: &mut Vec<Waker>,
    ) -> io::Result<()> {
        self.send_wake_ups();
        self.start_queued(slots);
        // If an operation has just completed, this iteration skips epoll_wait, which saves a syscall
        // per response. Two iterations in a row never skip it, so no socket starves.
        let is_idle = wait && until.is_none_or(|until| until.left_ns > 0);
        self.has_polled = !(is_idle && self.has_polled && !self.finished.is_empty());
        if self.has_polled {
            self.counters.enters.add(1);
            let wait = wait && self.finished.is_empty();
            if self.poller.poll(wait, until, &mut self.changed)? {
                self.workers.collect(&mut self.finished);
            }
            for readiness in self.changed.drain(..) {
                self.sockets.on_readiness(&self.poller, readiness, slots, &mut self.finished);
            }
        }
        for (index, result) in self.finished.drain(..) {
            advance_writer(slots.get(index), result);
            wake.extend(slots.complete(index, result));
        }
        Ok(())
    }

    fn start_queued(&mut self, slots: &mut Slots) {
        for index in self.queued.drain(..) {
            let slot = slots.get(index);
            match FileCall::of(slot) {
                // SAFETY: a slot in flight is neither changed nor released before its result is
                // collected, and it holds its descriptor. `drain` leaks the slots that never
                // finish.
                Some(call) => unsafe { self.workers.submit(index, device_of(slot), call) },
                None => {
                    let result = self.sockets.advance(&self.poller, index, slot);
                    self.finished.extend(result.map(|result| (index, result)));
                }
            }
        }
    }

    /// Cancels socket operations and waits for file operations, so that no memory is written later.
    pub(crate) fn drain(&mut self, slots: &mut Slots) {
        for _ in 0..200 {
            self.finished.extend(self.sockets.unblock_all().map(|index| (index, -libc::ECANCELED)));
            let wait = slots.in_flight() > 0;
            let until = Deadline { at: Nanos(0), left_ns: 10_000_000 };
            let _ = self.turn(wait, Some(until), slots, &mut Vec::new());
            if slots.in_flight() == 0 {
                return;
            }
        }
        slots.leak();
    }
}

/// The device that a file operation will wait for, or 0 if that is not known.
fn device_of(slot: &Slot) -> u64 {
    let of_parent = |path: &CStr| {
        let parent = Path::new(OsStr::from_bytes(path.to_bytes())).parent()?;
        std::fs::metadata(parent).ok().map(|parent| parent.dev())
    };
    match (&slot.descriptor, &slot.op) {
        (Some(descriptor), _) => *descriptor.device.get_or_init(|| {
            // SAFETY: `stat` is a plain C structure, for which all zeroes is a valid value.
            let mut stat: libc::stat = unsafe { std::mem::zeroed() };
            // SAFETY: the slot keeps the descriptor open, and `stat` is valid for the call to
            // write.
            unsafe { libc::fstat(descriptor.raw(), &raw mut stat) };
            stat.st_dev
        }),
        (None, Op::Open { path, .. } | Op::Unlink { path } | Op::Rename { to: path, .. }) => {
            of_parent(path).unwrap_or(0)
        }
        _ => 0,
    }
}
