//! Sends sealed batches to partition leaders.
//!
//! Each request carries one ready batch per partition. Retriable failures are retried until the
//! delivery timeout. If an earlier attempt may have been stored, its records are marked as
//! uncertain, so that duplicates are not blamed on the broker.

use crate::histogram::Run;
use crate::workers::in_flight::InFlightWindow;
use crate::workers::producer::{Producer, ProducerOutcome, SlotNumbers};
use crate::workers::progress::{Interval, Kind};
use crate::workers::stalls::Owed;
use crate::workers::transaction::Transactions;
use crate::workers::verifier::Span;
use client::{Connection, Stream, leaders_of, receive_frame};
use model::{ErrorCode, TopicRef};
use runtime::buffer::{ChunkPool, ChunkWriter, SharedBytes};
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::{race, spawn, timer};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use wire::header::{finish_frame, read_response_header};
use wire::{ApiKey, produce};

const REQUEST_CHUNK_BYTES: usize = 2 * 1024 * 1024;
/// Bytes of batches in a request, unless one batch alone is larger.
const REQUEST_BYTES: usize = 1024 * 1024;
/// A lane without its broker tries again after so long; leaders are asked for no more often.
pub(super) const RETRY: Duration = Duration::from_millis(100);
/// A partition that was refused is not sent to for so long: an outage is measured as finely, and costs the broker little.
const REST: Duration = Duration::from_millis(10);
/// How often who waits for answers looks whether to go on waiting.
const LOOK: Duration = Duration::from_millis(20);
/// Errors that a leader also gives for a batch that it has appended, and that the next leader may have.
const MAY_BE_STORED: [ErrorCode; 4] = [
    ErrorCode::RequestTimedOut,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::NotEnoughReplicasAfterAppend,
    ErrorCode::KafkaStorageError,
];

/// A complete batch that is queued or in flight.
pub(super) struct SealedBatch {
    pub(super) slot: usize,
    pub(super) bytes: Vec<u8>,
    pub(super) planned: Vec<Nanos>,
    pub(super) first_sequence: u64,
    pub(super) opened: Nanos,
    pub(super) attempts: u32,
}

impl SealedBatch {
    fn span(&self) -> Span {
        (self.first_sequence, self.first_sequence + self.planned.len() as u64)
    }
}

struct InFlight {
    sent_at: Nanos,
    batches: Vec<SealedBatch>,
}

/// The connection to one leader and the batches queued for it.
struct Lane {
    address: String,
    link: RefCell<Option<Link>>,
    ready: RefCell<VecDeque<SealedBatch>>,
    in_flight: RefCell<VecDeque<InFlight>>,
    sending: Cell<bool>,
}

impl Lane {
    /// Batches that were taken and not sent, one of a partition at most, are ahead of later ones again.
    fn put_back(&self, batches: Vec<SealedBatch>) {
        let mut ready = self.ready.borrow_mut();
        batches.into_iter().for_each(|batch| ready.push_front(batch));
    }
}

struct Link {
    connection: Connection,
    version: i16,
}

/// The identity of an idempotent producer.
pub(super) struct Known {
    pub(super) producer: model::Producer,
    /// Per slot, the number with which this epoch began.
    pub(super) sequences_from: Vec<u64>,
}

/// A producer's queued and in-flight batches, with its connections to the leaders.
pub(super) struct BatchSender {
    pub(super) producer: Producer,
    /// What the cluster knows this producer by, if it is idempotent.
    pub(super) identity: RefCell<Option<Known>>,
    pub(super) transactions: Option<Transactions>,
    /// A batch failed: what belongs together with it cannot be committed.
    pub(super) is_doomed: Cell<bool>,
    lanes: RefCell<Vec<Rc<Lane>>>,
    lane_of: RefCell<Vec<usize>>,
    pub(super) outcome: RefCell<ProducerOutcome>,
    pub(super) buffered_bytes: Cell<u64>,
    /// Per slot, in a run with faults.
    owed: RefCell<Vec<Owed>>,
    /// Per slot, when it may be sent to again.
    rests_until: Vec<Cell<Nanos>>,
    /// Per slot, if the producer is idempotent.
    unanswered: RefCell<Vec<InFlightWindow>>,
    refreshing: Cell<bool>,
    changed: Notify,
    pub(super) spare: RefCell<Vec<(Vec<u8>, Vec<Nanos>)>>,
    chunks: RefCell<ChunkPool>,
    scratch: RefCell<Vec<u8>>,
}

impl BatchSender {
    /// Connects to every leader, as far as they answer.
    pub(super) async fn open(producer: Producer) -> Rc<Self> {
        let transactions = producer.args.is_transactional().then(|| {
            let Producer { args, bootstrap, run, seed, number, .. } = &producer;
            Transactions::new(args, bootstrap, *run, *seed, *number)
        });
        let outbox = Rc::new(Self {
            identity: RefCell::default(),
            unanswered: RefCell::new(match producer.args.is_idempotent() {
                true => vec![InFlightWindow::default(); producer.layout.slots()],
                false => Vec::new(),
            }),
            transactions,
            is_doomed: Cell::new(false),
            lanes: RefCell::default(),
            lane_of: RefCell::default(),
            outcome: RefCell::new(ProducerOutcome {
                number: producer.number,
                sequences: vec![SlotNumbers::default(); producer.layout.slots()],
                ..ProducerOutcome::default()
            }),
            buffered_bytes: Cell::new(0),
            owed: RefCell::new(match producer.args.fault.is_empty() {
                true => Vec::new(),
                false => vec![Owed::default(); producer.layout.slots()],
            }),
            rests_until: vec![Cell::default(); producer.layout.slots()],
            refreshing: Cell::new(false),
            changed: Notify::default(),
            spare: RefCell::default(),
            chunks: RefCell::new(ChunkPool::new(REQUEST_CHUNK_BYTES, 64, 0)),
            scratch: RefCell::default(),
            producer,
        });
        outbox.lead(&outbox.producer.layout.leaders);
        let lanes = outbox.lanes.borrow().clone();
        for lane in &lanes {
            // Who does not answer now is asked again when there is something to send.
            let _ = outbox.connect(lane).await;
        }
        outbox
    }

    /// Ends all connections; what was found.
    pub(super) fn close(&self) -> ProducerOutcome {
        for lane in self.lanes.borrow().iter() {
            if let Some(link) = lane.link.borrow_mut().take() {
                link.connection.socket.shutdown();
            }
        }
        let mut outcome = self.outcome.take();
        outcome.stalls.extend(self.owed.borrow().iter().filter_map(|owed| owed.left()));
        outcome
    }

    /// Gives every partition the lane of its leader.
    fn lead(&self, leaders: &[String]) {
        let mut lanes = self.lanes.borrow_mut();
        let mut lane_of = Vec::with_capacity(leaders.len());
        for leader in leaders {
            let known = lanes.iter().position(|lane| lane.address == *leader);
            lane_of.push(known.unwrap_or_else(|| {
                lanes.push(Rc::new(Lane {
                    address: leader.clone(),
                    link: RefCell::default(),
                    ready: RefCell::default(),
                    in_flight: RefCell::default(),
                    sending: Cell::new(false),
                }));
                lanes.len() - 1
            }));
        }
        *self.lane_of.borrow_mut() = lane_of;
    }

    /// Adds what was timed since the last call to the whole, and shows it to the main thread.
    pub(super) fn send_interval(&self) {
        let mut outcome = self.outcome.borrow_mut();
        let interval = Interval {
            kind: Kind::Produce,
            latency: std::mem::take(&mut outcome.ack_interval),
            warmup: std::mem::take(&mut outcome.warmup_interval),
            errors: std::mem::take(&mut outcome.errors_interval),
        };
        outcome.ack.add(&interval.latency);
        outcome.warmup_ack.add(&interval.warmup);
        if !interval.is_empty() {
            let _ = self.producer.intervals.send(interval);
        }
    }

    /// Gives up connections whose oldest request waits too long.
    pub(super) fn give_up_silent(&self) {
        let limit = Duration::from_millis(self.producer.args.request_timeout_ms);
        let lanes = self.lanes.borrow().clone();
        for lane in &lanes {
            let oldest = lane.in_flight.borrow().front().map(|request| request.sent_at);
            if oldest.is_some_and(|sent_at| clock::now() >= sent_at + limit) {
                self.lose(lane, "no answer within the request time-out");
            }
        }
    }

    async fn connect(self: &Rc<Self>, lane: &Rc<Lane>) -> Result<(), String> {
        let mut connection = Connection::open(&lane.address, &self.producer.args.client()).await?;
        let version = connection.version(ApiKey::Produce, 11)?;
        let (socket, mut buffer, mut pool) = connection.take_receiver();
        let mine = Rc::as_ptr(&socket);
        *lane.link.borrow_mut() = Some(Link { connection, version });
        let (state, lane) = (Rc::clone(self), Rc::clone(lane));
        spawn(async move {
            let why = loop {
                let received = receive_frame(&socket, &mut buffer, &mut pool).await;
                match received.and_then(|frame| state.on_response(&lane, &frame, version)) {
                    Ok(()) => {}
                    Err(why) => break why,
                }
            };
            // Another connection may have taken the place of a lost one.
            let still = lane.link.borrow().as_ref().map(|link| Rc::as_ptr(&link.connection.socket));
            if still == Some(mine) {
                state.lose(&lane, &why);
                state.refresh().await;
            }
        });
        Ok(())
    }

    /// The connection is gone: whether what was in flight was stored is unknown.
    fn lose(&self, lane: &Lane, why: &str) {
        if let Some(link) = lane.link.borrow_mut().take() {
            link.connection.socket.shutdown();
        }
        let lost: Vec<InFlight> = lane.in_flight.borrow_mut().drain(..).collect();
        for batch in lost.into_iter().flat_map(|request| request.batches) {
            self.retry_or_fail(batch, why, true);
        }
        self.changed.notify();
    }

    /// Asks who leads now, until someone tells, and moves what waits.
    async fn refresh(self: &Rc<Self>) {
        if self.refreshing.replace(true) {
            return;
        }
        timer::sleep(RETRY).await;
        let layout = &self.producer.layout;
        let known: Vec<String> =
            self.lanes.borrow().iter().map(|lane| lane.address.clone()).collect();
        let servers = format!("{},{}", self.producer.bootstrap, known.join(","));
        let asked = leaders_of(&servers, &self.producer.args.client(), &layout.topics).await;
        if let Some(leaders) = asked.ok().filter(|leaders| leaders.len() == layout.slots()) {
            self.lead(&leaders);
            let lanes = self.lanes.borrow().clone();
            let waiting: Vec<SealedBatch> = lanes
                .iter()
                .flat_map(|lane| std::mem::take(&mut *lane.ready.borrow_mut()))
                .collect();
            waiting.into_iter().for_each(|batch| self.enqueue(batch));
        }
        self.refreshing.set(false);
        self.send_ready();
        self.changed.notify();
    }

    /// Puts a batch where it belongs: before later ones of its partition.
    pub(super) fn enqueue(&self, batch: SealedBatch) {
        let lane = Rc::clone(&self.lanes.borrow()[self.lane_of.borrow()[batch.slot]]);
        let mut ready = lane.ready.borrow_mut();
        let later = if batch.attempts == 0 {
            None
        } else {
            ready.iter().position(|other| {
                other.slot == batch.slot && other.first_sequence > batch.first_sequence
            })
        };
        match later {
            Some(at) => ready.insert(at, batch),
            None => ready.push_back(batch),
        }
    }

    /// `unsure`: this try may have been stored.
    fn retry_or_fail(&self, mut batch: SealedBatch, why: &str, unsure: bool) {
        let limit = Duration::from_millis(self.producer.args.delivery_timeout_ms);
        if clock::now() >= batch.opened + limit || self.producer.progress.stopping() {
            self.fail(batch, why);
            return;
        }
        {
            let mut outcome = self.outcome.borrow_mut();
            outcome.count(format!("retried: {why}"), batch.planned.len() as u64);
            outcome.retries += 1;
            outcome.sequences[batch.slot].retries += 1;
            if unsure {
                let span = batch.span();
                outcome.sequences[batch.slot].unsure.push(span);
            }
        }
        batch.attempts += 1;
        self.rests_until[batch.slot].set(clock::now() + REST);
        self.enqueue(batch);
    }

    /// A batch waits no more. Other partitions may have gone on meanwhile: an outage is that of the one that stood longest.
    fn note_stall(&self, batch: &SealedBatch, now: Nanos, is_acknowledged: bool) {
        let mut all = self.owed.borrow_mut();
        let Some(owed) = all.get_mut(batch.slot) else { return };
        let start = self.producer.progress.window().start();
        let seconds = |at: Nanos| (at.0 as f64 - start.0 as f64) / 1e9;
        // From the plan: a producer that waits for its coordinator opens no batch.
        let first = batch.planned.first().copied().unwrap_or(batch.opened);
        let due_s = seconds(first) + self.producer.args.linger_ms / 1e3;
        match is_acknowledged {
            true => {
                self.outcome.borrow_mut().stalls.extend(owed.on_acknowledged(due_s, seconds(now)))
            }
            false => owed.on_failed(due_s, seconds(now)),
        }
    }

    fn fail(&self, batch: SealedBatch, why: &str) {
        let now = clock::now();
        self.note_stall(&batch, now, false);
        let records = batch.planned.len() as u64;
        let mut outcome = self.outcome.borrow_mut();
        outcome.count(why.to_owned(), records);
        self.is_doomed.set(true);
        let window = self.producer.progress.window();
        for planned in batch.planned.iter().filter(|at| window.contains(**at)) {
            outcome.failed += 1;
            // It was never acknowledged: its latency has no end.
            outcome.ack_interval.record_open(now.since(*planned), 1);
        }
        outcome.sequences[batch.slot].failed.push(batch.span());
        drop(outcome);
        self.producer.progress.failed.fetch_add(records, Relaxed);
        self.recycle(batch);
    }

    fn recycle(&self, mut batch: SealedBatch) {
        if let Some(sent) = self.unanswered.borrow_mut().get_mut(batch.slot) {
            sent.end(batch.first_sequence);
        }
        self.buffered_bytes.set(self.buffered_bytes.get() - batch.bytes.len() as u64);
        batch.bytes.clear();
        batch.planned.clear();
        self.spare.borrow_mut().push((batch.bytes, batch.planned));
    }

    fn on_response(self: &Rc<Self>, lane: &Lane, frame: &[u8], version: i16) -> Result<(), String> {
        let now = clock::now();
        let malformed = |error| format!("malformed produce response: {error}");
        let (_, body) = read_response_header(frame, ApiKey::Produce, version).map_err(malformed)?;
        let request = lane.in_flight.borrow_mut().pop_front();
        let request = request.ok_or("unexpected response")?;
        let mut batches: VecDeque<SealedBatch> = request.batches.into();
        let layout = &self.producer.layout;
        let mut moved = false;
        let read = produce::read_response(body, version, |topic, partition, error, _| {
            let TopicRef::Name(topic) = topic else { return };
            let is_it = |batch: &SealedBatch| layout.is(batch.slot, topic, partition);
            // Answers come in the order of the request, where a broker is not odd.
            let at = if batches.front().is_some_and(is_it) {
                Some(0)
            } else {
                batches.iter().position(is_it)
            };
            let Some(batch) = at.and_then(|at| batches.remove(at)) else { return };
            if error == ErrorCode::None {
                self.acknowledge(batch, request.sent_at, now);
            } else if error == ErrorCode::OutOfOrderSequenceNumber
                && self.identity.borrow().is_some()
            {
                // One before it is being sent again.
                self.retry_or_fail(batch, &error.name(), false);
            } else if error.is_retriable() {
                moved = true;
                self.retry_or_fail(batch, &error.name(), MAY_BE_STORED.contains(&error));
            } else {
                let link = lane.link.borrow();
                let why = |link: &Link| {
                    link.connection.refusal("Write", &format!("topic {topic}"), error)
                };
                self.producer.progress.refuse(|| link.as_ref().map_or_else(|| error.name(), why));
                self.fail(batch, &error.name());
            }
        });
        for forgotten in batches {
            self.fail(forgotten, "the response left it out");
        }
        read.map_err(malformed)?;
        if moved {
            spawn({
                let state = Rc::clone(self);
                async move { state.refresh().await }
            });
        }
        self.changed.notify();
        Ok(())
    }

    fn acknowledge(&self, batch: SealedBatch, sent_at: Nanos, now: Nanos) {
        self.note_stall(&batch, now, true);
        let window = self.producer.progress.window();
        let timed = !self.producer.args.without_timing;
        let mut outcome = self.outcome.borrow_mut();
        let outcome = &mut *outcome;
        let mut in_window = 0;
        let mut run = Run::default();
        for planned in &batch.planned {
            if window.contains(*planned) {
                in_window += 1;
                if timed {
                    outcome.ack_interval.record_next(&mut run, now.since(*planned));
                }
            } else if timed {
                outcome.warmup_interval.record(now.since(*planned), 1);
            }
        }
        outcome.ack_interval.record_run(&mut run);
        if in_window > 0 && timed {
            outcome.service.record(now.since(sent_at), in_window);
            outcome.queue.record(sent_at.since(batch.opened), in_window);
        }
        outcome.acked += in_window;
        outcome.sequences[batch.slot].acked += batch.planned.len() as u64;
        if window.contains(now) {
            outcome.acked_in_window += batch.planned.len() as u64;
            // They stand in order: mostly the first one tells that there is none.
            let of_warmup = batch.planned.iter().take_while(|at| **at < window.start());
            outcome.acked_of_warmup += of_warmup.count() as u64;
        }
        self.producer.progress.acked.fetch_add(batch.planned.len() as u64, Relaxed);
        self.recycle(batch);
    }

    pub(super) async fn until_changed_or(&self, at: Nanos) {
        let mut changed = false;
        let notified = self.changed.until(|| std::mem::replace(&mut changed, true).then_some(()));
        race(notified, timer::sleep_until(at)).await;
    }

    pub(super) fn send_ready(self: &Rc<Self>) {
        for lane in self.lanes.borrow().iter() {
            if !lane.sending.get() && !lane.ready.borrow().is_empty() {
                lane.sending.set(true);
                spawn(Rc::clone(self).send(Rc::clone(lane)));
            }
        }
    }

    /// Fails what waits on a lane longer than it may.
    fn expire(&self, lane: &Lane, why: &str) {
        let limit = Duration::from_millis(self.producer.args.delivery_timeout_ms);
        let now = clock::now();
        let all = std::mem::take(&mut *lane.ready.borrow_mut());
        for batch in all {
            if now >= batch.opened + limit || self.producer.progress.stopping() {
                self.fail(batch, why);
            } else {
                lane.ready.borrow_mut().push_back(batch);
            }
        }
    }

    /// Whether a partition is to hear of one batch first: a leader that does not know an idempotent producer takes any
    /// number for its first, and then never one before it.
    fn goes_alone(&self, slot: usize) -> bool {
        let is_first = || self.outcome.borrow().sequences[slot].acked == 0;
        let is_under_way = || {
            let lanes = self.lanes.borrow();
            let mut requests = lanes.iter().map(|lane| lane.in_flight.borrow());
            requests.any(|requests| {
                requests.iter().any(|one| one.batches.iter().any(|batch| batch.slot == slot))
            })
        };
        self.identity.borrow().is_some() && is_first() && is_under_way()
    }

    /// One batch per partition, in order: later batches of a partition wait.
    fn take_ready(&self, lane: &Lane) -> Vec<SealedBatch> {
        let mut ready = lane.ready.borrow_mut();
        let (mut batches, mut kept): (Vec<SealedBatch>, VecDeque<SealedBatch>) = Default::default();
        let mut slots = Vec::with_capacity(16);
        let (mut bytes, now) = (0, clock::now());
        while let Some(batch) = ready.pop_front() {
            if bytes >= REQUEST_BYTES {
                kept.push_back(batch);
                kept.append(&mut ready);
                break;
            }
            let fits = bytes + batch.bytes.len() <= REQUEST_BYTES || batches.is_empty();
            let is_near = || {
                let mut all = self.unanswered.borrow_mut();
                all.get_mut(batch.slot).is_none_or(|sent| sent.admit(batch.first_sequence))
            };
            let is_due = fits && now >= self.rests_until[batch.slot].get();
            if is_due && !slots.contains(&batch.slot) && !self.goes_alone(batch.slot) && is_near() {
                bytes += batch.bytes.len();
                slots.push(batch.slot);
                batches.push(batch);
            } else {
                slots.push(batch.slot);
                kept.push_back(batch);
            }
        }
        *ready = kept;
        // Neighbours of one topic share its head in the request.
        if self.producer.layout.topics.len() > 1 {
            batches.sort_by_key(|batch| batch.slot);
        }
        batches
    }

    /// A login ends: a new connection goes on once nothing is under way on this one.
    async fn renew_if_due(&self, lane: &Lane) {
        let is_due = |link: &Link| link.connection.is_due_for_renewal();
        if !lane.link.borrow().as_ref().is_some_and(is_due) {
            return;
        }
        self.changed.until(|| lane.in_flight.borrow().is_empty().then_some(())).await;
        if let Some(link) = lane.link.borrow_mut().take() {
            link.connection.socket.shutdown();
        }
    }

    /// Sends what is ready on a lane while requests may be in flight.
    async fn send(self: Rc<Self>, lane: Rc<Lane>) {
        let args = &self.producer.args;
        let layout = &self.producer.layout;
        let mut pieces: Vec<SharedBytes> = Vec::new();
        while !lane.ready.borrow().is_empty() {
            let in_flight = || lane.in_flight.borrow().len() < args.max_in_flight as usize;
            self.changed.until(|| in_flight().then_some(())).await;
            self.renew_if_due(&lane).await;
            if lane.link.borrow().is_none()
                && let Err(why) = self.connect(&lane).await
            {
                self.expire(&lane, &why);
                timer::sleep(RETRY).await;
                self.refresh().await;
                continue;
            }
            if !self.join_transaction(&lane).await {
                continue;
            }
            let batches = self.take_ready(&lane);
            if batches.is_empty() {
                self.until_changed_or(clock::now() + REST).await;
                continue;
            }
            let socket: Rc<Stream> = {
                let mut link = lane.link.borrow_mut();
                let Some(link) = link.as_mut() else {
                    drop(link);
                    lane.put_back(batches);
                    continue;
                };
                let mut out = self.scratch.borrow_mut();
                out.clear();
                link.connection.begin(&mut out, ApiKey::Produce, link.version);
                let parts = batches.iter().map(|batch| {
                    let (topic, partition) = layout.place(batch.slot);
                    (TopicRef::Name(topic), partition, &batch.bytes[..])
                });
                produce::put_topics_request(
                    &mut out,
                    link.version,
                    self.transactions.as_ref().map(Transactions::id),
                    args.acks.code(),
                    args.request_timeout_ms as i32,
                    parts,
                );
                finish_frame(&mut out, 0, 0);
                pieces.push(self.keep(&out));
                Rc::clone(&link.connection.socket)
            };
            self.outcome.borrow_mut().requests += 1;
            let sent_at = clock::now();
            if args.acks.code() == 0 {
                let sent = socket.send(&mut pieces).await.is_ok();
                for batch in batches {
                    if sent {
                        self.acknowledge(batch, sent_at, clock::now());
                    } else {
                        self.fail(batch, "send failed");
                    }
                }
            } else {
                lane.in_flight.borrow_mut().push_back(InFlight { sent_at, batches });
                if socket.send(&mut pieces).await.is_err() {
                    socket.shutdown();
                }
            }
        }
        lane.sending.set(false);
    }

    /// What is ready goes into the transaction, if there is one; false: look again, for that took a while.
    async fn join_transaction(&self, lane: &Lane) -> bool {
        let Some(transactions) = &self.transactions else { return true };
        let slots: Vec<usize> = lane.ready.borrow().iter().map(|batch| batch.slot).collect();
        match transactions.join(&self.producer.layout, &slots).await {
            Ok(all_were_in) => all_were_in,
            Err(why) => {
                self.producer.progress.refuse(|| why.clone());
                let all = std::mem::take(&mut *lane.ready.borrow_mut());
                all.into_iter().for_each(|batch| self.fail(batch, &why));
                false
            }
        }
    }

    /// Whether nothing is under way.
    fn is_idle(&self) -> bool {
        let idle = |lane: &Rc<Lane>| {
            lane.ready.borrow().is_empty()
                && lane.in_flight.borrow().is_empty()
                && !lane.sending.get()
        };
        self.lanes.borrow().iter().all(idle)
    }

    /// Waits until every batch was acknowledged or has failed, or the run is stopped.
    pub(super) async fn settle(self: &Rc<Self>) {
        while !self.is_idle() && !self.producer.progress.stopping() {
            self.send_ready();
            self.until_changed_or(clock::now() + LOOK).await;
        }
    }

    fn keep(&self, bytes: &[u8]) -> SharedBytes {
        let mut chunks = self.chunks.borrow_mut();
        if bytes.len() > REQUEST_CHUNK_BYTES {
            return SharedBytes::copy_of(bytes);
        }
        let mut chunk: ChunkWriter = chunks.take_or_grow();
        chunk.append(bytes);
        let kept = chunk.share(0..bytes.len());
        chunks.retire(chunk);
        kept
    }

    /// Waits until every batch was answered or has waited too long.
    pub(super) async fn drain(self: &Rc<Self>) {
        let args = &self.producer.args;
        let now = clock::now();
        let last = self.producer.progress.window().end() + args.drain_timeout;
        let give_up =
            last.max(now + RETRY * 10).min(now + Duration::from_millis(args.request_timeout_ms));
        loop {
            if self.is_idle() {
                return;
            }
            let now = clock::now();
            if now >= give_up || self.producer.progress.stopping() {
                break;
            }
            self.send_ready();
            self.until_changed_or(now + LOOK).await;
        }
        let lanes = self.lanes.borrow().clone();
        for lane in &lanes {
            if let Some(link) = lane.link.borrow_mut().take() {
                link.connection.socket.shutdown();
            }
            let requests: Vec<InFlight> = lane.in_flight.borrow_mut().drain(..).collect();
            for batch in requests.into_iter().flat_map(|request| request.batches) {
                self.fail(batch, "no answer in time");
            }
            let due: Vec<SealedBatch> = lane.ready.borrow_mut().drain(..).collect();
            due.into_iter().for_each(|batch| self.fail(batch, "not sent in time"));
        }
    }
}
