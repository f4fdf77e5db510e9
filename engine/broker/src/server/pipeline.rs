//! The requests of one connection that are in flight, and the task that sends their responses.
//!
//! Responses leave in request order. The pipeline counts their unsent bytes against the
//! budgets of the shard, and tells the read half when it must not start another request.

use crate::network::fetch_memory::HeldFetch;
use crate::network::memory::HeldResponse;
use crate::network::shared_budget::HeldBytes;
use crate::observe::stages::Stage;
use crate::server::close_reason::CloseReason;
use crate::server::throttling::{Charge, Throttling};
use crate::shard::response::Outcome;
use crate::shard::shard::Shard;
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::page_cache::FileRange;
use runtime::timer;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;
use transport::Stream;
use wire::ApiKey;

const IN_FLIGHT_MAX: usize = 32;

/// A connection starts no request while this number of response bytes is unsent.
const UNSENT_BYTES_MAX: usize = 1024 * 1024;

/// The approximate maximum number of buffers in one send.
const SEND_PIECES_MAX: usize = 256;

/// A response may keep a deleted segment on the disk for one to two of these intervals.
const DELETED_CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// A request in progress. Its allocation is reused for later requests.
pub(super) struct InFlight<F> {
    pub(super) future: Pin<Box<Option<F>>>,
    pub(super) outcome: Option<Outcome>,
    /// The memory of the response, once it is encoded.
    pub(super) bytes: usize,
    pub(super) key: ApiKey,
    pub(super) request: Option<HeldBytes>,
    pub(super) charge: Option<Charge>,
}

/// The memory of a connection's responses that are encoded and not yet sent. The acceptor also
/// reads it.
pub(crate) struct Unsent {
    pub(super) fetches: HeldFetch,
    pub(super) others: HeldResponse,
    /// The bytes of a fetch response that are in a tail cache's slabs.
    pub(super) shared: Cell<usize>,
}

pub(super) struct Pipeline<F> {
    pub(super) waiting: RefCell<VecDeque<InFlight<F>>>,
    spare: RefCell<Vec<Pin<Box<Option<F>>>>>,
    pub(super) changed: Notify,
    pub(super) unsent: Rc<Unsent>,
    /// The number of fetches whose responses are not yet sent. The limit is one, because a client
    /// might never read the records of many.
    fetches: Cell<usize>,
    /// The number of JoinGroup and SyncGroup requests whose responses are not yet sent. They wait
    /// for other group members.
    joins: Cell<usize>,
    /// The number of requests whose responses are not yet sent, except produces, fetches, JoinGroup
    /// and SyncGroup. The limit is one while the shard's budgets are contended.
    others: Cell<usize>,
    /// Set during a send, which lasts as long as the client does not read.
    pub(super) is_sending: Cell<bool>,
    /// Set after each send, and cleared by the idle check.
    pub(super) has_sent: Cell<bool>,
    pub(super) throttling: Throttling,
}

/// Whether a request may wait for records.
pub(super) fn is_fetch(key: ApiKey) -> bool {
    matches!(key, ApiKey::Fetch | ApiKey::ShareFetch)
}

/// Polls a request once, which fixes its order, and queues it.
pub(super) async fn begin<F: Future<Output = Outcome>>(
    pipeline: &Pipeline<F>,
    mut in_flight: InFlight<F>,
    to_wait: Option<HeldBytes>,
) {
    let key = in_flight.key;
    pipeline.count(key, 1);
    poll_fn(|cx| {
        in_flight.poll(pipeline, cx);
        Poll::Ready(())
    })
    .await;
    if in_flight.outcome.is_none() {
        // A request whose wait the client controls must not hold the request budget.
        match key {
            ApiKey::Fetch | ApiKey::ShareFetch if to_wait.is_some() => in_flight.request = to_wait,
            ApiKey::JoinGroup | ApiKey::SyncGroup => in_flight.request = None,
            _ => {}
        }
    }
    pipeline.waiting.borrow_mut().push_back(in_flight);
    pipeline.changed.notify();
}

impl<F: Future<Output = Outcome>> Pipeline<F> {
    /// Polls every request, including those behind a response that the client does not read. Such a
    /// request may hold, or be next in line for, memory or a permit that other connections need.
    pub(super) fn poll_all(&self, cx: &mut std::task::Context<'_>) {
        for in_flight in &mut *self.waiting.borrow_mut() {
            in_flight.poll(self, cx);
        }
    }

    /// Completes the Produce requests and drops all others. An `acks=0` client may disconnect
    /// before its batches are appended, and their memory must stay accounted for until then.
    pub(super) async fn until_appended(&self) {
        poll_fn(|cx| {
            let mut waiting = self.waiting.borrow_mut();
            waiting.retain_mut(|in_flight| {
                in_flight.key == ApiKey::Produce && !in_flight.poll(self, cx)
            });
            if waiting.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl<F> Pipeline<F> {
    pub(super) fn new(shard: &Rc<Shard>, unsent: Rc<Unsent>, muted_until: Option<Nanos>) -> Self {
        Self {
            waiting: RefCell::default(),
            spare: RefCell::default(),
            changed: Notify::default(),
            unsent,
            fetches: Cell::new(0),
            joins: Cell::new(0),
            others: Cell::new(0),
            has_sent: Cell::new(false),
            is_sending: Cell::new(false),
            throttling: Throttling::new(shard, muted_until),
        }
    }

    /// Whether every request has its response, and the kernel has accepted all of them.
    pub(super) fn is_idle(&self) -> bool {
        self.waiting.borrow().is_empty() && !self.is_sending.get()
    }

    /// Returns an allocation for a request's future, and reuses an earlier one if possible.
    pub(super) fn take_future_box(&self) -> Pin<Box<Option<F>>> {
        self.spare.borrow_mut().pop().unwrap_or_else(|| Box::pin(None))
    }

    /// Queues a response of the SASL exchange.
    pub(super) fn push_sasl_response(&self, frame: Vec<u8>) {
        if !frame.is_empty() {
            self.push(Outcome::Respond(vec![SharedBytes::copy_of(&frame)]));
        }
    }

    /// Queues an outcome that is already complete.
    pub(super) fn push(&self, outcome: Outcome) {
        let (key, bytes) = (ApiKey::SaslAuthenticate, outcome.memory_bytes());
        self.change_unsent(key, |unsent| unsent + bytes);
        self.count(key, 1);
        let (future, outcome) = (self.take_future_box(), Some(outcome));
        self.waiting.borrow_mut().push_back(InFlight {
            future,
            outcome,
            bytes,
            key,
            request: None,
            charge: None,
        });
        self.changed.notify();
    }

    /// Changes the number of unsent bytes in the budget that responses of this API count against.
    fn change_unsent(&self, key: ApiKey, change: impl FnOnce(usize) -> usize) {
        match is_fetch(key) {
            true => self.unsent.fetches.set(change(self.unsent.fetches.bytes())),
            false => self.unsent.others.set(change(self.unsent.others.bytes())),
        }
    }

    fn on_sent(&self, key: ApiKey, bytes: usize) {
        // The acceptor releases the memory of a connection that it closes.
        self.change_unsent(key, |unsent| unsent.saturating_sub(bytes));
        if key == ApiKey::Fetch {
            self.unsent.shared.set(0);
        }
        self.count(key, -1);
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.unsent.fetches.bytes() + self.unsent.others.bytes()
    }

    /// Whether a request of this API must wait until earlier responses are sent.
    pub(super) fn is_full(&self, shard: &Shard, key: ApiKey) -> bool {
        // As in Kafka, nothing starts behind a request whose wait the client controls. The later
        // request and its response would hold their memory for just as long.
        let is_waiting = self.fetches.get() + self.joins.get() > 0;
        is_waiting
            || self.waiting.borrow().len() >= IN_FLIGHT_MAX
            || self.unsent_bytes() >= UNSENT_BYTES_MAX
            || self.is_at_kind_limit(key, shard)
    }

    /// The counter for requests of this API. Produce has none.
    fn counter(&self, key: ApiKey) -> Option<&Cell<usize>> {
        match key {
            ApiKey::Fetch | ApiKey::ShareFetch => Some(&self.fetches),
            ApiKey::JoinGroup | ApiKey::SyncGroup => Some(&self.joins),
            ApiKey::Produce => None,
            _ => Some(&self.others),
        }
    }

    /// Whether the connection already has a request of this kind, and is limited to one.
    fn is_at_kind_limit(&self, key: ApiKey, shard: &Shard) -> bool {
        let Some(counter) = self.counter(key) else { return false };
        let one_at_a_time = !std::ptr::eq(counter, &self.others) || shard.budgets.is_contended();
        counter.get() > 0 && one_at_a_time
    }

    fn count(&self, key: ApiKey, by: isize) {
        if let Some(counter) = self.counter(key) {
            counter.set(counter.get().wrapping_add_signed(by));
        }
    }
}

impl<F: Future<Output = Outcome>> InFlight<F> {
    /// Polls the request, and returns true once it is complete. Its response then counts as unsent.
    pub(super) fn poll(&mut self, pipeline: &Pipeline<F>, cx: &mut std::task::Context<'_>) -> bool {
        if self.outcome.is_none()
            && let Some(future) = self.future.as_mut().as_pin_mut()
            && let Poll::Ready(mut outcome) = match &self.charge {
                Some(charge) => charge.run(|| future.poll(cx)),
                None => future.poll(cx),
            }
        {
            if let Some(charge) = self.charge.take() {
                pipeline.throttling.end(&charge, &mut outcome);
            }
            self.future.as_mut().set(None);
            self.request = None;
            self.bytes = outcome.memory_bytes();
            if let Outcome::Records { shared_bytes, .. } = outcome {
                self.bytes -= shared_bytes;
                pipeline.unsent.shared.set(shared_bytes);
            }
            pipeline.change_unsent(self.key, |unsent| unsent + self.bytes);
            self.outcome = Some(outcome);
        }
        self.outcome.is_some()
    }
}

/// Sends the buffers and file ranges of completed responses. Returns false if the peer is gone.
async fn send(
    stream: &Stream,
    pieces: &mut Vec<SharedBytes>,
    files: &[(usize, FileRange)],
) -> Result<bool, CloseReason> {
    if files.is_empty() {
        return Ok(stream.send(pieces).await.is_ok());
    }
    let (mut sending, mut had_deleted) = (Box::pin(stream.send_with_files(pieces, files)), false);
    loop {
        match timer::within(DELETED_CHECK_INTERVAL, sending.as_mut()).await {
            Some(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                return Err(CloseReason::SegmentChanged);
            }
            Some(sent) => return Ok(sent.is_ok()),
            None if had_deleted => return Err(CloseReason::SegmentDeleted),
            None => had_deleted = files.iter().any(|(_, range)| range.is_deleted()),
        }
    }
}

pub(super) async fn respond<F: Future<Output = Outcome>>(
    shard: &Rc<Shard>,
    stream: &Stream,
    pipeline: &Pipeline<F>,
) -> Result<(), CloseReason> {
    let mut pieces: Vec<SharedBytes> = Vec::new();
    let mut files: Vec<(usize, FileRange)> = Vec::new();
    let mut completed: Vec<(ApiKey, usize)> = Vec::new();
    loop {
        // The loop waits for the oldest request, and then also sends the completed responses that
        // directly follow it.
        let there = || !pipeline.waiting.borrow().is_empty();
        pipeline.changed.until(|| there().then_some(())).await;
        poll_fn(|cx| {
            let mut waiting = pipeline.waiting.borrow_mut();
            let done = waiting.front_mut().is_none_or(|oldest| oldest.poll(pipeline, cx));
            if done { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        let mut close = None;
        poll_fn(|cx| {
            let mut waiting = pipeline.waiting.borrow_mut();
            while pieces.len() < SEND_PIECES_MAX
                && close.is_none()
                && waiting.front_mut().is_some_and(|oldest| oldest.poll(pipeline, cx))
            {
                let done = waiting.pop_front().expect("the queue has a first request");
                pipeline.spare.borrow_mut().push(done.future);
                completed.push((done.key, done.bytes));
                match done.outcome.expect("a completed request has an outcome") {
                    Outcome::Respond(mut response) => {
                        pieces.append(&mut response);
                        shard.buffers.give_back_pieces(response);
                    }
                    Outcome::Records { pieces: mut response, files: ranges, .. } => {
                        files.extend(ranges.into_iter().map(|(at, one)| (pieces.len() + at, one)));
                        pieces.append(&mut response);
                        shard.buffers.give_back_pieces(response);
                    }
                    Outcome::NoResponse => {}
                    Outcome::Close(why) => close = Some(why),
                }
            }
            Poll::Ready(())
        })
        .await;
        pipeline.changed.notify();
        if !pieces.is_empty() {
            let began = clock::now();
            pipeline.is_sending.set(true);
            let is_sent = send(stream, &mut pieces, &files).await;
            files.clear();
            pipeline.is_sending.set(false);
            if !is_sent? {
                return Ok(());
            }
            pipeline.has_sent.set(true);
            shard.stages().ended(Stage::Send, began);
        }
        completed.drain(..).for_each(|(key, bytes)| pipeline.on_sent(key, bytes));
        pipeline.changed.notify();
        if let Some(why) = close {
            return Err(CloseReason::Requested(why));
        }
    }
}
