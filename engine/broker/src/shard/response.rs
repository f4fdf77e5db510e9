//! Encodes responses. Their size is charged to a memory budget before the memory is allocated.

use crate::network::memory::HeldResponse;
use crate::network::request::{Request, ResponseTo};
use crate::shard::shard::Shard;
use model::ErrorCode;
use model::limits::ANSWER_BYTES_MAX;
use runtime::Slice;
use runtime::budget::{Budget, Held};
use runtime::buffer::SharedBytes;
use runtime::page_cache::FileRange;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use wire::messages::Message;
use wire::{WireError, header};

/// A response above this size needs one of the shard's limited permits for building large
/// responses.
const LARGE_RESPONSE_BYTES: usize = 64 * 1024;

/// The result of handling a request, which tells the connection what to do next.
pub(crate) enum Outcome {
    /// Send these bytes.
    Respond(Vec<SharedBytes>),
    /// Send these pieces, and each range of a file before the piece with its index. `shared_bytes` of
    /// the pieces are in a tail cache.
    Records { pieces: Vec<SharedBytes>, files: Vec<(usize, FileRange)>, shared_bytes: usize },
    /// Send nothing (`acks=0`).
    NoResponse,
    /// Close the connection, for this reason.
    Close(String),
}

impl Outcome {
    /// The bytes of the response that are in memory.
    pub(crate) fn memory_bytes(&self) -> usize {
        match self {
            Self::Respond(pieces) | Self::Records { pieces, .. } => {
                pieces.iter().map(|piece| piece.len()).sum()
            }
            Self::NoResponse | Self::Close(_) => 0,
        }
    }
}

/// The memory accounting of a response under construction. Only a few large responses are built at
/// a time, in time slices, and none while responses that clients have not read exhaust the budget.
pub(crate) struct ResponseSize {
    held: HeldResponse,
    lane: Rc<Budget>,
    place: Option<Held>,
    slice: Slice,
}

impl ResponseSize {
    pub(crate) fn new(shard: &Shard) -> Self {
        Self {
            held: shard.budgets.responses.hold(),
            lane: Rc::clone(&shard.budgets.large_responses),
            place: None,
            slice: Slice::begin(),
        }
    }

    /// Adds `bytes` to the response's estimated size. It may wait for memory or yield.
    ///
    /// # Errors
    /// The response exceeds the maximum size, or the budget stays exhausted.
    pub(crate) async fn add(&mut self, bytes: usize) -> Result<(), WireError> {
        let bytes = self.held.bytes() + bytes;
        if bytes > ANSWER_BYTES_MAX {
            return Err(WireError::AnswerTooLarge);
        }
        if bytes > self.limit() {
            self.acquire_permit().await?;
        }
        self.held.set(bytes);
        self.slice.yield_if_over().await;
        Ok(())
    }

    /// The size to which the response can grow without waiting for a permit.
    fn limit(&self) -> usize {
        if self.place.is_some() { ANSWER_BYTES_MAX } else { LARGE_RESPONSE_BYTES }
    }

    async fn acquire_permit(&mut self) -> Result<(), WireError> {
        self.place = Some(self.held.acquire_slot(&self.lane).await.ok_or(WireError::NoMemory)?);
        Ok(())
    }

    /// Runs `build`, in which other shards create parts of the response within an `Allowance`, and
    /// adds their size. If the response turns out to be large, `build` stops early, and runs once
    /// more after the response has a permit. It must therefore be idempotent.
    ///
    /// # Errors
    /// As for `add`.
    pub(crate) async fn add_built<T>(
        &mut self,
        build: impl AsyncFn(Allowance) -> T,
    ) -> Result<T, WireError> {
        loop {
            let bytes = self.limit().saturating_sub(self.held.bytes());
            let allowance = Allowance { bytes, spent: Arc::default() };
            let built = build(allowance.clone()).await;
            if !allowance.is_exceeded() {
                self.add(allowance.spent.load(Ordering::Relaxed)).await?;
                return Ok(built);
            }
            drop(built);
            if self.place.is_some() {
                return Err(WireError::AnswerTooLarge);
            }
            self.acquire_permit().await?;
        }
    }
}

/// The memory that all shards together may use for the parts of one response.
#[derive(Clone)]
pub(crate) struct Allowance {
    bytes: usize,
    spent: Arc<AtomicUsize>,
}

impl Allowance {
    fn is_exceeded(&self) -> bool {
        self.spent.load(Ordering::Relaxed) > self.bytes
    }

    /// Creates a part, and counts its size. Once the allowance is exceeded, it returns an error
    /// instead, which no client sees: `ResponseSize::add_built` discards all parts.
    pub(crate) fn spend<T>(
        &self,
        create: impl FnOnce() -> T,
        bytes_of: impl FnOnce(&T) -> usize,
    ) -> Result<T, ErrorCode> {
        if self.is_exceeded() {
            return Err(ErrorCode::UnknownServerError);
        }
        let part = create();
        self.spent.fetch_add(bytes_of(&part), Ordering::Relaxed);
        Ok(part)
    }
}

/// Decodes the body of a request outside the hot path.
pub(crate) fn read<M: Message>(request: &Request) -> Result<M, WireError> {
    M::decode_untrusted(&mut request.body(), request.version)
}

/// Encodes a response outside the hot path.
pub(crate) fn respond<M: Message>(shard: &Shard, to: ResponseTo, message: &M) -> Outcome {
    let ResponseTo { version, correlation_id } = to;
    let mut is_too_large = false;
    let head = shard.buffers.encode_head(|out| {
        header::begin_response(out, M::KEY, version, correlation_id);
        message.encode(out, version);
        is_too_large = out.len() > ANSWER_BYTES_MAX;
        if is_too_large {
            out.clear();
        } else {
            header::finish_frame(out, 0, 0);
        }
    });
    if is_too_large {
        return Outcome::Close(format!(
            "{} v{version}: {}",
            M::KEY.api().name,
            WireError::AnswerTooLarge
        ));
    }
    shard.node.apis.on_response(message);
    let mut pieces = shard.buffers.take_pieces();
    pieces.push(head);
    Outcome::Respond(pieces)
}
