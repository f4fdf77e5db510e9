//! Fetches from other shards that wait for records on this shard.
//!
//! When a partition advances, this shard repeats the read and sends the result. Notifying the
//! requesting shard instead would wake both threads again, and wake-ups dominate the cost of a hop
//! (`benches/components/mailbox.rs`).

use crate::fetch::pending_requests::Token;
use crate::network::request::Request;
use runtime::clock::Nanos;
use runtime::notify::Notify;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use wire::primitives::Reader;

/// The maximum size of another shard's fetch request that this shard stores while it waits for
/// records. For a larger one, this shard only notifies the connection's shard, which sends the
/// fetch again.
const BODY_BYTES_MAX: usize = 64 * 1024;
/// The maximum total size of the requests that are parked on a shard.
const ALL_BYTES_MAX: usize = 32 * 1024 * 1024;

/// A waiting fetch, with the parameters needed to repeat its read. `I` is its view of the metadata.
pub(crate) struct ParkedFetch<I> {
    pub(crate) token: Token,
    pub(crate) version: i16,
    pub(crate) bytes_max: usize,
    pub(crate) image: I,
    /// A copy of the request body. The original belongs to the connection, which may close while
    /// the fetch is parked.
    body: Vec<u8>,
    state: ParkedState,
}

/// The state that determines how a parked fetch reacts when one of its partitions advances.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ParkedState {
    Waiting,
    /// A result is queued or was sent, so further advances are ignored. The connection's shard
    /// sends the fetch again if it needs more.
    Due,
    /// The connection's shard has sent the fetch again, so this entry is obsolete.
    Gone,
}

impl<I> ParkedFetch<I> {
    pub(crate) fn body(&self) -> Reader<'_> {
        Reader::new(&self.body)
    }
}

/// The fetches from other shards that wait for records on this shard, at most one for each slot in
/// the sending shard's table of pending requests. A fetch stays here until that slot is reused,
/// even if it has completed, so that its memory is reused too.
pub(crate) struct ParkedFetches<I> {
    /// The waiting fetches, indexed by the connection's shard and then by the request's index in
    /// that shard's table of pending requests.
    fetches: RefCell<Vec<Vec<Option<ParkedFetch<I>>>>>,
    /// The total capacity of the stored request bodies.
    bytes: Cell<usize>,
    due: RefCell<VecDeque<(Token, Nanos)>>,
    changed: Notify,
}

impl<I> ParkedFetches<I> {
    pub(crate) fn new() -> Self {
        Self {
            fetches: RefCell::default(),
            bytes: Cell::new(0),
            due: RefCell::default(),
            changed: Notify::default(),
        }
    }

    /// Stores a request, so that it can be read again when one of its partitions advances.
    pub(crate) fn park(
        &self,
        request: &Request,
        image: I,
        token: Token,
        bytes_max: usize,
        state: ParkedState,
    ) {
        let mut fetches = self.fetches.borrow_mut();
        let (shard, slot) = (usize::from(token.shard), token.slot_number() as usize);
        if fetches.len() <= shard {
            fetches.resize_with(shard + 1, Vec::new);
        }
        if fetches[shard].len() <= slot {
            fetches[shard].resize_with(slot + 1, || None);
        }
        let place = &mut fetches[shard][slot];
        let bytes = request.body_bytes();
        let mut body = place.take().map_or_else(Vec::new, |before| before.body);
        let others = self.bytes.get() - body.capacity();
        if bytes.len() > BODY_BYTES_MAX || others + bytes.len() > ALL_BYTES_MAX {
            self.bytes.set(others);
            return;
        }
        body.clear();
        body.extend_from_slice(bytes);
        // The buffer may come from a much larger request.
        body.shrink_to(4 * bytes.len());
        self.bytes.set(others + body.capacity());
        let version = request.version;
        *place = Some(ParkedFetch { token, version, bytes_max, image, body, state });
    }

    /// Queues a parked fetch because one of its partitions has advanced. Returns false if it is not
    /// parked here; the caller must then notify the connection's shard.
    pub(crate) fn on_moved(&self, token: Token, at: Nanos) -> bool {
        self.with(token, |parked| {
            if parked.state == ParkedState::Waiting {
                parked.state = ParkedState::Due;
                self.due.borrow_mut().push_back((token, at));
                self.changed.notify();
            }
        })
        .is_some()
    }

    /// Waits for the next parked fetch whose partition has advanced, and returns its token with the
    /// time of the advance. Advances within one iteration of the event loop cause a single read.
    pub(crate) async fn next_due(&self) -> (Token, Nanos) {
        self.changed.until(|| self.due.borrow_mut().pop_front()).await
    }

    /// Invalidates the parked fetch that has the same index as `token` in its shard's table of
    /// pending requests, because the connection's shard has sent a new read.
    pub(crate) fn unpark(&self, token: Token) {
        let mut fetches = self.fetches.borrow_mut();
        let Some(parked) = in_slot(&mut fetches, token) else { return };
        if parked.token != token {
            // A new request has reused the token's index, so the parked fetch has completed.
            if parked.state == ParkedState::Waiting {
                parked.state = ParkedState::Due;
            }
            return;
        }
        parked.state = ParkedState::Gone;
        // The buffer is kept for reuse, unless the total is over half of the limit.
        if self.bytes.get() > ALL_BYTES_MAX / 2 {
            self.bytes.set(self.bytes.get() - parked.body.capacity());
            parked.body = Vec::new();
        }
    }

    /// Runs `look` on the fetch with this token, if it is still parked.
    pub(crate) fn with<T>(
        &self,
        token: Token,
        look: impl FnOnce(&mut ParkedFetch<I>) -> T,
    ) -> Option<T> {
        let mut fetches = self.fetches.borrow_mut();
        let parked = in_slot(&mut fetches, token)?;
        (parked.token == token && parked.state != ParkedState::Gone).then(|| look(parked))
    }

    /// Drops all parked fetches, because their partitions may have moved or been deleted.
    pub(crate) fn forget_all(&self) {
        self.fetches.borrow_mut().clear();
        self.bytes.set(0);
    }
}

/// The fetch that was last parked under this token's shard and request index. It may belong to an
/// earlier request.
fn in_slot<I>(
    fetches: &mut [Vec<Option<ParkedFetch<I>>>],
    token: Token,
) -> Option<&mut ParkedFetch<I>> {
    fetches.get_mut(usize::from(token.shard))?.get_mut(token.slot_number() as usize)?.as_mut()
}
