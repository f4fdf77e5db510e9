//! Fetches from other shards that wait for records on this shard.
//!
//! When a partition advances, this shard repeats the read and sends the result. Notifying the
//! requesting shard instead would wake both threads again, and wake-ups dominate the cost of a hop
//! (`benches/mailbox.rs`).

use crate::fetch::pending_requests::Token;
use crate::network::request::Request;
use runtime::clock::Nanos;
use runtime::notify::Notify;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use wire::primitives::Reader;

/// A longer request is not kept: its client's shard asks again.
const BODY_BYTES_MAX: usize = 64 * 1024;
/// Nor is one beyond so many bytes of a shard's.
const ALL_BYTES_MAX: usize = 32 * 1024 * 1024;

/// A waiting fetch, with the parameters needed to repeat its read. `I` is its view of the metadata.
pub(crate) struct ParkedFetch<I> {
    pub(crate) token: Token,
    pub(crate) version: i16,
    pub(crate) bytes_max: usize,
    pub(crate) image: I,
    /// A copy: the request's own memory is its connection's, which may be gone before anything moves.
    body: Vec<u8>,
    state: ParkedState,
}

/// The state that determines how a parked fetch reacts when one of its partitions advances.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ParkedState {
    Waits,
    /// It will be, or was, sent: what moves later is seen when its client's shard asks again, or not wanted.
    Due,
    /// Its client's shard has asked again.
    Gone,
}

impl<I> ParkedFetch<I> {
    pub(crate) fn body(&self) -> Reader<'_> {
        Reader::new(&self.body)
    }
}

/// A shard's parked fetches, at most one per request slot of each other shard. An entry stays until
/// its slot is reused, even if the request has completed, so that its memory is reused too.
pub(crate) struct ParkedFetches<I> {
    /// By the client's shard, and there by request slot.
    fetches: RefCell<Vec<Vec<Option<ParkedFetch<I>>>>>,
    /// What the bodies take.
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

    /// Keeps a request for when one of its partitions moves.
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
        // Of a large request before this one.
        body.shrink_to(4 * bytes.len());
        self.bytes.set(others + body.capacity());
        let version = request.version;
        *place = Some(ParkedFetch { token, version, bytes_max, image, body, state });
    }

    /// A partition that this fetch waits for has moved; false if it is not kept here, so that its shard must
    /// be told to ask again.
    pub(crate) fn on_moved(&self, token: Token, at: Nanos) -> bool {
        self.with(token, |parked| {
            if parked.state == ParkedState::Waits {
                parked.state = ParkedState::Due;
                self.due.borrow_mut().push_back((token, at));
                self.changed.notify();
            }
        })
        .is_some()
    }

    /// Waits for a fetch that is due, and since when. What moves within the same turn of the loop is one
    /// movement.
    pub(crate) async fn next_due(&self) -> (Token, Nanos) {
        self.changed.until(|| self.due.borrow_mut().pop_front()).await
    }

    /// Its client's shard asks again: nothing of the last time counts.
    pub(crate) fn unpark(&self, token: Token) {
        let mut fetches = self.fetches.borrow_mut();
        let Some(parked) = in_slot(&mut fetches, token) else { return };
        if parked.token != token {
            // Another request has its slot by now: it was answered.
            if parked.state == ParkedState::Waits {
                parked.state = ParkedState::Due;
            }
            return;
        }
        parked.state = ParkedState::Gone;
        // Its memory is used again, unless there is much of it.
        if self.bytes.get() > ALL_BYTES_MAX / 2 {
            self.bytes.set(self.bytes.get() - parked.body.capacity());
            parked.body = Vec::new();
        }
    }

    /// Looks at a fetch, if it is still the one of this token.
    pub(crate) fn with<T>(
        &self,
        token: Token,
        look: impl FnOnce(&mut ParkedFetch<I>) -> T,
    ) -> Option<T> {
        let mut fetches = self.fetches.borrow_mut();
        let parked = in_slot(&mut fetches, token)?;
        (parked.token == token && parked.state != ParkedState::Gone).then(|| look(parked))
    }

    /// Partitions may have other owners now, or be gone.
    pub(crate) fn forget_all(&self) {
        self.fetches.borrow_mut().clear();
        self.bytes.set(0);
    }
}

/// The last fetch that was kept of this token's slot.
fn in_slot<I>(
    fetches: &mut [Vec<Option<ParkedFetch<I>>>],
    token: Token,
) -> Option<&mut ParkedFetch<I>> {
    fetches.get_mut(usize::from(token.shard))?.get_mut(token.slot_number() as usize)?.as_mut()
}
