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

/// Requests up to this size do not count towards the memory limit, because each connection has a
/// buffer for one.
const SMALL_BYTES: usize = 64 * 1024;
/// The maximum total size of the larger requests that are still being received.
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
    /// The time of the last complete request, or of the accept if there was none.
    last_request_at: Cell<Nanos>,
    has_sent_request: Cell<bool>,
    /// The start time and size of the large request that is being received.
    large: Cell<Option<(Nanos, usize)>>,
}

impl Connections {
    pub(crate) fn new(max: usize) -> Self {
        Self { max, count: Cell::default(), all: RefCell::default() }
    }

    /// Registers a new connection. At the limit, it first closes another one.
    pub(crate) fn admit(&self, socket: Rc<Socket>, now: Nanos) -> Rc<InboundConnection> {
        if self.all.borrow().len() >= self.max {
            self.close_first(|one| Some((one.has_sent_request.get(), one.last_request_at.get())));
        }
        let number = self.count.replace(self.count.get() + 1);
        let (received, has_spoken, large) = (Cell::new(now), Cell::default(), Cell::default());
        let connection = Rc::new(InboundConnection {
            socket,
            number,
            last_request_at: received,
            has_sent_request: has_spoken,
            large,
        });
        self.all.borrow_mut().insert(number, Rc::clone(&connection));
        connection
    }

    /// Removes a closed connection.
    pub(crate) fn forget(&self, connection: &InboundConnection) {
        self.all.borrow_mut().remove(&connection.number);
    }

    /// Accounts for an incomplete request of this size. At the memory limit, it closes the
    /// connections with the oldest large requests.
    pub(crate) fn on_partial_request(
        &self,
        connection: &InboundConnection,
        request_bytes: usize,
        now: Nanos,
    ) {
        if request_bytes <= SMALL_BYTES || connection.large.get().is_some() {
            return;
        }
        let coming = |one: &Rc<InboundConnection>| one.large.get().map_or(0, |(_, bytes)| bytes);
        while self.all.borrow().values().map(coming).sum::<usize>() + request_bytes
            > LARGE_BYTES_MAX
        {
            self.close_first(|one| one.large.get().map(|(since, _)| since));
        }
        connection.large.set(Some((now, request_bytes)));
    }

    /// Closes the connection for which `since` returns the lowest value. Connections for which it
    /// returns `None` are never closed.
    fn close_first<T: Ord>(&self, since: impl Fn(&InboundConnection) -> Option<T>) {
        let mut all = self.all.borrow_mut();
        let first = all.values().filter_map(|one| Some((since(one)?, one.number))).min();
        if let Some(gone) = first.and_then(|(_, number)| all.remove(&number)) {
            gone.socket.shutdown();
        }
    }
}

impl InboundConnection {
    /// Records that a complete request has arrived.
    pub(crate) fn on_request(&self, now: Nanos) {
        self.last_request_at.set(now);
        self.has_sent_request.set(true);
        self.large.set(None);
    }
}
