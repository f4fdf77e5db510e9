//! Limits on the number and memory of a controller's inbound connections.
//!
//! Controllers and brokers send complete requests every few seconds. At the connection limit, a
//! connection that never sent a request is therefore closed first, then the one idle for longest.
//! At the memory limit, the oldest incomplete large request is dropped.

use runtime::clock::Nanos;
use runtime::socket::Socket;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Smaller requests count for nothing: each connection has room for one.
const SMALL_BYTES: usize = 64 * 1024;
/// Of all larger requests together, while they come.
const LARGE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The open inbound connections of a controller, tracked to enforce the limits.
pub(crate) struct Connections {
    max: usize,
    count: Cell<u64>,
    all: RefCell<BTreeMap<u64, Rc<InboundConnection>>>,
}

/// One inbound connection that counts towards the controller's limits.
pub(crate) struct InboundConnection {
    pub(crate) socket: Rc<Socket>,
    number: u64,
    /// When its last request was whole, or it came.
    heard: Cell<Nanos>,
    has_spoken: Cell<bool>,
    /// The bytes of a large request that comes, and since when.
    large: Cell<Option<(Nanos, usize)>>,
}

impl Connections {
    pub(crate) fn new(max: usize) -> Self {
        Self { max, count: Cell::default(), all: RefCell::default() }
    }

    /// Takes one in; another one goes if there are too many.
    pub(crate) fn admit(&self, socket: Rc<Socket>, now: Nanos) -> Rc<InboundConnection> {
        if self.all.borrow().len() >= self.max {
            self.close_first(|one| Some((one.has_spoken.get(), one.heard.get())));
        }
        let number = self.count.replace(self.count.get() + 1);
        let (heard, has_spoken, large) = (Cell::new(now), Cell::default(), Cell::default());
        let visitor = Rc::new(InboundConnection { socket, number, heard, has_spoken, large });
        self.all.borrow_mut().insert(number, Rc::clone(&visitor));
        visitor
    }

    /// It is gone.
    pub(crate) fn forget(&self, visitor: &InboundConnection) {
        self.all.borrow_mut().remove(&visitor.number);
    }

    /// A request of so many bytes comes; it is not whole yet.
    pub(crate) fn receives(&self, visitor: &InboundConnection, request_bytes: usize, now: Nanos) {
        if request_bytes <= SMALL_BYTES || visitor.large.get().is_some() {
            return;
        }
        let coming = |one: &Rc<InboundConnection>| one.large.get().map_or(0, |(_, bytes)| bytes);
        while self.all.borrow().values().map(coming).sum::<usize>() + request_bytes
            > LARGE_BYTES_MAX
        {
            self.close_first(|one| one.large.get().map(|(since, _)| since));
        }
        visitor.large.set(Some((now, request_bytes)));
    }

    /// Closes the one for which that was longest ago.
    fn close_first<T: Ord>(&self, since: impl Fn(&InboundConnection) -> Option<T>) {
        let mut all = self.all.borrow_mut();
        let first = all.values().filter_map(|one| Some((since(one)?, one.number))).min();
        if let Some(gone) = first.and_then(|(_, number)| all.remove(&number)) {
            gone.socket.shutdown();
        }
    }
}

impl InboundConnection {
    /// A request is whole.
    pub(crate) fn spoke(&self, now: Nanos) {
        self.heard.set(now);
        self.has_spoken.set(true);
        self.large.set(None);
    }
}
