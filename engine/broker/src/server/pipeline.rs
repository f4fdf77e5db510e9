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
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use transport::Stream;
use wire::ApiKey;

const IN_FLIGHT_MAX: usize = 32;

/// While answers of so many bytes are not sent, nothing more of a connection begins.
const UNSENT_BYTES_MAX: usize = 1024 * 1024;

/// Responses sent together hold at most about this many pieces.
const SEND_PIECES_MAX: usize = 256;

/// A request in progress. Its allocation is reused for later requests.
pub(super) struct InFlight<F> {
    pub(super) future: Pin<Box<Option<F>>>,
    pub(super) outcome: Option<Outcome>,
    /// Of its answer.
    pub(super) bytes: usize,
    pub(super) key: ApiKey,
    pub(super) request: Option<HeldBytes>,
    pub(super) charge: Option<Charge>,
}

pub(super) struct Pipeline<F> {
    pub(super) waiting: RefCell<VecDeque<InFlight<F>>>,
    spare: RefCell<Vec<Pin<Box<Option<F>>>>>,
    pub(super) changed: Notify,
    /// Bytes of answers to fetches that are made and not sent.
    unsent_fetched: HeldFetch,
    /// The same of all other answers; whoever looks after connections knows it as well.
    unsent: Rc<HeldResponse>,
    /// Fetches begun whose answers are not sent. One at a time: what many would read at once nobody may
    /// ever take.
    fetches: Cell<usize>,
    /// The same of joins and syncs of groups, which wait for other members.
    joins: Cell<usize>,
    /// The same of all others but produces. Another one begins beside them only while nothing large is made.
    others: Cell<usize>,
    /// Answers are on their way. A client that does not read them keeps them there.
    pub(super) is_sending: Cell<bool>,
    /// An answer was sent since it was last asked.
    pub(super) has_sent: Cell<bool>,
    pub(super) throttling: Throttling,
}

/// Whether a request may wait for records.
pub(super) fn is_fetch(key: ApiKey) -> bool {
    matches!(key, ApiKey::Fetch | ApiKey::ShareFetch)
}

/// Runs a request up to its first wait, which fixes its order, and queues it.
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
        // What waits as long as its client likes keeps nothing from others.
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
    /// Goes on with every request, also behind an answer that its client does not read: it may hold memory or a place
    /// that others of the shard wait for, or be the next to get one.
    pub(super) fn go_on(&self, cx: &mut std::task::Context<'_>) {
        for in_flight in &mut *self.waiting.borrow_mut() {
            in_flight.poll(self, cx);
        }
    }

    /// Goes on with produces alone, until what they sent is appended: whoever sends without waiting for answers may have
    /// gone by then, and their bytes stay counted as long as they are here.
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
    pub(super) fn new(
        shard: &Rc<Shard>,
        unsent: Rc<HeldResponse>,
        muted_until: Option<Nanos>,
    ) -> Self {
        Self {
            waiting: RefCell::default(),
            spare: RefCell::default(),
            changed: Notify::default(),
            unsent_fetched: shard.node.fetch_memory.hold(),
            unsent,
            fetches: Cell::new(0),
            joins: Cell::new(0),
            others: Cell::new(0),
            has_sent: Cell::new(false),
            is_sending: Cell::new(false),
            throttling: Throttling::new(shard, muted_until),
        }
    }

    /// Whether every request is answered, and the kernel has all of that.
    pub(super) fn is_idle(&self) -> bool {
        self.waiting.borrow().is_empty() && !self.is_sending.get()
    }

    /// Memory for a request's future: that of one before, if there is any.
    pub(super) fn take_place(&self) -> Pin<Box<Option<F>>> {
        self.spare.borrow_mut().pop().unwrap_or_else(|| Box::pin(None))
    }

    /// Answers part of a login.
    pub(super) fn answer(&self, frame: Vec<u8>) {
        if !frame.is_empty() {
            self.push(Outcome::Respond(vec![SharedBytes::copy_of(&frame)]));
        }
    }

    /// Queues what was done at once.
    pub(super) fn push(&self, outcome: Outcome) {
        let (key, bytes) = (ApiKey::SaslAuthenticate, outcome.bytes());
        self.change_unsent(key, |unsent| unsent + bytes);
        self.count(key, 1);
        let (future, outcome) = (self.take_place(), Some(outcome));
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
            true => self.unsent_fetched.set(change(self.unsent_fetched.bytes())),
            false => self.unsent.set(change(self.unsent.bytes())),
        }
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.unsent_fetched.bytes() + self.unsent.bytes()
    }

    /// Whether a request of this kind must wait until answers before it are sent.
    pub(super) fn is_full(&self, shard: &Shard, key: ApiKey) -> bool {
        // Behind what waits as long as its client likes nothing begins, as in Kafka: what it took, and its answer,
        // would be held as long.
        let is_waiting = self.fetches.get() + self.joins.get() > 0;
        is_waiting
            || self.waiting.borrow().len() >= IN_FLIGHT_MAX
            || self.unsent_bytes() >= UNSENT_BYTES_MAX
            || self.has_its_one(key, shard)
    }

    /// Of requests of a kind that are counted.
    fn counter(&self, key: ApiKey) -> Option<&Cell<usize>> {
        match key {
            ApiKey::Fetch | ApiKey::ShareFetch => Some(&self.fetches),
            ApiKey::JoinGroup | ApiKey::SyncGroup => Some(&self.joins),
            ApiKey::Produce => None,
            _ => Some(&self.others),
        }
    }

    /// Whether a connection has a request of this kind already, and is to have one at a time.
    fn has_its_one(&self, key: ApiKey, shard: &Shard) -> bool {
        let Some(counter) = self.counter(key) else { return false };
        let one_at_a_time = !std::ptr::eq(counter, &self.others) || shard.places_are_taken();
        counter.get() > 0 && one_at_a_time
    }

    fn count(&self, key: ApiKey, by: isize) {
        if let Some(counter) = self.counter(key) {
            counter.set(counter.get().wrapping_add_signed(by));
        }
    }
}

impl<F: Future<Output = Outcome>> InFlight<F> {
    /// True once it is done; its answer is then among the unsent.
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
            self.bytes = outcome.bytes();
            pipeline.change_unsent(self.key, |unsent| unsent + self.bytes);
            self.outcome = Some(outcome);
        }
        self.outcome.is_some()
    }
}

/// Returns false if the peer is gone.
async fn send(
    stream: &Stream,
    pieces: &mut Vec<SharedBytes>,
    files: &mut Vec<(usize, FileRange)>,
) -> Result<bool, CloseReason> {
    if files.is_empty() {
        return Ok(stream.send(pieces).await.is_ok());
    }
    match Box::pin(stream.send_with_files(pieces, files)).await {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            Err(CloseReason::SegmentChanged)
        }
        sent => Ok(sent.is_ok()),
    }
}

pub(super) async fn respond<F: Future<Output = Outcome>>(
    shard: &Rc<Shard>,
    stream: &Stream,
    pipeline: &Pipeline<F>,
) -> Result<(), CloseReason> {
    let mut pieces: Vec<SharedBytes> = Vec::new();
    let mut files: Vec<(usize, FileRange)> = Vec::new();
    let mut answered: Vec<(ApiKey, usize)> = Vec::new();
    loop {
        // Wait for the oldest request, then take along whatever else is done behind it.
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
                let done = waiting.pop_front().expect("looked at above");
                pipeline.spare.borrow_mut().push(done.future);
                answered.push((done.key, done.bytes));
                match done.outcome.expect("polled to its end") {
                    Outcome::Respond(mut response) => {
                        pieces.append(&mut response);
                        shard.give_back_pieces(response);
                    }
                    Outcome::RespondWithFiles(mut response, ranges) => {
                        files.extend(ranges.into_iter().map(|(at, one)| (pieces.len() + at, one)));
                        pieces.append(&mut response);
                        shard.give_back_pieces(response);
                    }
                    Outcome::Silence => {}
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
            let is_sent = send(stream, &mut pieces, &mut files).await;
            pipeline.is_sending.set(false);
            if !is_sent? {
                return Ok(());
            }
            pipeline.has_sent.set(true);
            shard.stages().ended(Stage::Send, began);
        }
        for (key, bytes) in answered.drain(..) {
            pipeline.change_unsent(key, |unsent| unsent - bytes);
            pipeline.count(key, -1);
        }
        pipeline.changed.notify();
        if let Some(why) = close {
            return Err(CloseReason::Requested(why));
        }
    }
}
