//! Sends batches to partition leaders.
//!
//! Each request carries one batch per partition. Retriable failures are retried until the
//! delivery timeout. If an earlier attempt may have been stored, its records are marked as
//! uncertain, so that duplicates are not blamed on the broker.

mod completion;
mod connections;
mod producer_id;

use crate::workers::batch_sizing::BatchSizer;
use crate::workers::batch_writer::BatchBytes;
use crate::workers::batches::{PartitionQueue, SealedBatch};
use crate::workers::in_flight::InFlightWindow;
use crate::workers::leaders::KnownLeaders;
use crate::workers::producer::{Producer, ProducerOutcome, SlotNumbers};
use crate::workers::progress::{Interval, Kind};
use crate::workers::sequences::Sequences;
use crate::workers::stalls::StallTracker;
use crate::workers::transaction::Transactions;
use client::Connection;
use model::RecordBatch;
use runtime::buffer::ChunkPool;
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::{race, spawn, timer};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

const REQUEST_CHUNK_BYTES: usize = 2 * 1024 * 1024;
/// The maximum batch bytes in one request, unless a single batch is larger.
const REQUEST_BYTES: usize = 1024 * 1024;
/// The delay before a reconnect, and the minimum interval between metadata refreshes.
pub(super) const RETRY: Duration = Duration::from_millis(100);
/// The backoff of a partition after an error. It is also the resolution of a measured outage.
const PARTITION_BACKOFF: Duration = Duration::from_millis(10);
/// The interval at which a task that waits for responses checks whether the run has stopped.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The errors of the records that are in flight, and of those still queued, at the drain timeout.
pub(crate) const UNANSWERED: &str = "no answer in time";
pub(crate) const UNSENT: &str = "not sent in time";
const NEVER: Nanos = Nanos(u64::MAX);

struct InFlight {
    sent_at: Nanos,
    batches: Vec<SealedBatch>,
}

/// The connection to one leader and the batches queued for it.
struct Lane {
    address: String,
    link: RefCell<Option<Link>>,
    /// The partitions with unsent batches for this leader. A partition moves to the back once a
    /// request has taken a batch from it.
    slots: RefCell<VecDeque<usize>>,
    /// The earliest time at which a batch for this leader can be ready to send.
    ready_at: Cell<Nanos>,
    throttled_until: Cell<Nanos>,
    last_request_at: Cell<Nanos>,
    in_flight: RefCell<VecDeque<InFlight>>,
    /// The nanoseconds of the measurement during which `--max-in-flight` held a ready batch back.
    window_full_ns: Cell<u64>,
    sending: Cell<bool>,
    /// Wakes the sending task if it waits because its ready batches are in backoff.
    has_new_batch: Notify,
}

struct Link {
    connection: Connection,
    version: i16,
}

/// A producer's queued and in-flight batches, with its connections to the leaders.
pub(super) struct BatchSender {
    pub(super) producer: Producer,
    /// `None` unless the producer is idempotent.
    sequences: Option<RefCell<Sequences>>,
    pub(super) transactions: Option<Transactions>,
    /// A batch has failed, so the current transaction must abort.
    pub(super) must_abort: Cell<bool>,
    lanes: RefCell<Vec<Rc<Lane>>>,
    lane_of: RefCell<Vec<usize>>,
    pub(super) outcome: RefCell<ProducerOutcome>,
    pub(super) buffered_bytes: Cell<u64>,
    /// For each partition, the tracker of periods without acknowledgements. Empty unless the run
    /// has faults.
    stall_trackers: RefCell<Vec<StallTracker>>,
    /// The unsent batches of each partition.
    pub(super) queues: RefCell<Vec<PartitionQueue>>,
    pub(super) linger: Duration,
    pub(super) sizer: BatchSizer,
    leaders: KnownLeaders,
    /// For each partition, the sent batches from the oldest unacknowledged one on. Empty unless the
    /// producer is idempotent.
    in_flight_windows: RefCell<Vec<InFlightWindow>>,
    refreshing: Cell<bool>,
    changed: Notify,
    /// The end of the latest wait in `until_room_or`.
    idle_until: Cell<Nanos>,
    spare: RefCell<Vec<(BatchBytes, Vec<Nanos>)>>,
    chunks: RefCell<ChunkPool>,
    scratch: RefCell<Vec<u8>>,
    /// The byte offsets in the encoded request in `scratch` at which the record batches must be
    /// inserted.
    batch_positions: RefCell<Vec<usize>>,
}

impl BatchSender {
    pub(super) fn new(producer: Producer) -> Rc<Self> {
        let transactions = producer.args.is_transactional().then(|| {
            let Producer { args, bootstrap, run, seed, number, .. } = &producer;
            Transactions::new(args, bootstrap, *run, *seed, *number)
        });
        let sender = Rc::new(Self {
            sequences: producer.args.is_idempotent().then(|| {
                RefCell::new(Sequences::new(producer.layout.slots(), transactions.is_some()))
            }),
            in_flight_windows: RefCell::new(match producer.args.is_idempotent() {
                true => vec![InFlightWindow::default(); producer.layout.slots()],
                false => Vec::new(),
            }),
            transactions,
            must_abort: Cell::new(false),
            lanes: RefCell::default(),
            lane_of: RefCell::default(),
            outcome: RefCell::new(ProducerOutcome {
                number: producer.number,
                sequences: vec![SlotNumbers::default(); producer.layout.slots()],
                ..ProducerOutcome::default()
            }),
            buffered_bytes: Cell::new(0),
            stall_trackers: RefCell::new(match producer.args.fault.is_empty() {
                true => Vec::new(),
                false => vec![StallTracker::default(); producer.layout.slots()],
            }),
            queues: RefCell::new(
                producer.layout.leaders.iter().map(|_| Default::default()).collect(),
            ),
            linger: Duration::from_secs_f64(producer.args.linger_ms / 1000.0),
            sizer: BatchSizer::new(
                &producer.args,
                producer.layout.message_limit,
                producer.layout.slots(),
            ),
            leaders: KnownLeaders::new(
                &producer.bootstrap,
                producer.args.client(),
                &producer.layout,
            ),
            refreshing: Cell::new(false),
            changed: Notify::default(),
            idle_until: Cell::default(),
            spare: RefCell::default(),
            chunks: RefCell::new(ChunkPool::new(REQUEST_CHUNK_BYTES, 64, 0)),
            scratch: RefCell::default(),
            batch_positions: RefCell::default(),
            producer,
        });
        sender.assign_lanes();
        sender
    }

    /// Closes all connections and returns the measurements.
    pub(super) fn close(&self) -> ProducerOutcome {
        for lane in self.lanes.borrow().iter() {
            if let Some(link) = lane.link.borrow_mut().take() {
                link.connection.socket.shutdown();
            }
        }
        let mut outcome = self.outcome.take();
        outcome.sequences.splice(..0, vec![SlotNumbers::default(); self.producer.first_slot]);
        outcome
            .stalls
            .extend(self.stall_trackers.borrow().iter().filter_map(|pending| pending.open_stall()));
        outcome
    }

    /// Adds the latencies since the last call to the totals, and sends them to the main thread.
    pub(super) fn send_interval(&self, second: u64) {
        let mut outcome = self.outcome.borrow_mut();
        let interval = Interval {
            kind: Kind::Produce,
            second,
            latency: std::mem::take(&mut outcome.ack_interval),
            warmup: std::mem::take(&mut outcome.warmup_interval),
            errors: std::mem::take(&mut outcome.errors_interval),
        };
        outcome.ack.add(&interval.latency);
        outcome.warmup_ack.add(&interval.warmup);
        let mut latency = std::mem::take(&mut outcome.lateness_interval);
        let held_back = std::mem::take(&mut outcome.held_back_interval);
        outcome.lateness.add(&latency);
        outcome.held_back.add(&held_back);
        latency.add(&held_back);
        let (warmup, errors) = Default::default();
        let delay = Interval { kind: Kind::PublishDelay, second, latency, warmup, errors };
        for interval in [interval, delay].into_iter().filter(|one| !one.is_empty()) {
            let _ = self.producer.intervals.send(interval);
        }
    }

    /// Adds a partition to its leader's list of partitions with unsent batches, and notes that a
    /// batch is ready at `ready_at`.
    pub(super) fn list(&self, slot: usize, queue: &mut PartitionQueue, ready_at: Nanos) {
        let lane = &self.lanes.borrow()[self.lane_of.borrow()[slot]];
        lane.ready_at.set(lane.ready_at.get().min(ready_at));
        if !std::mem::replace(&mut queue.is_listed, true) {
            lane.slots.borrow_mut().push_back(slot);
        }
    }

    /// The number of a partition's unsent batches as adaptive partitioning sees it, or `None` if
    /// they wait for a leader that has exceeded the availability timeout.
    pub(super) fn queued(&self, slot: usize, queue: &PartitionQueue, now: Nanos) -> Option<usize> {
        let args = &self.producer.args;
        let batches = queue.sealed.len() + usize::from(!queue.open.is_empty());
        if batches == 0 || args.without_adaptive_partitioning {
            return Some(0);
        }
        let waited_ms = || {
            let lane = &self.lanes.borrow()[self.lane_of.borrow()[slot]];
            now.since(lane.ready_at.get().max(lane.last_request_at.get())) / 1_000_000
        };
        let timeout_ms = args.partitioner_availability_timeout_ms;
        (timeout_ms == 0 || waited_ms() <= timeout_ms).then_some(batches)
    }

    /// Completes a partition's open batch, which makes it ready to be sent.
    pub(super) fn seal(
        &self,
        slot: usize,
        queue: &mut PartitionQueue,
        outcome: &mut ProducerOutcome,
    ) {
        let args = &self.producer.args;
        let idempotence = self.sequences.as_ref().and_then(|all| all.borrow().next(slot));
        let (spare, planned) = self.spare.borrow_mut().pop().unwrap_or_default();
        let uncompressed_bytes = queue.open.writer.len();
        let bytes = queue.open.writer.finish(args.compression_type, idempotence, spare);
        self.sizer.observe(uncompressed_bytes, bytes.len());
        if bytes.len() > self.sizer.sealed_bytes_max && queue.open.planned.len() > 1 {
            return self.seal_in_halves(&bytes, slot, queue, outcome);
        }
        // A closed loop fills the buffer. With more batches than it holds without compression, a
        // healthy cluster could not drain it in time.
        let buffered = match self.producer.schedule.is_open_loop() {
            true => bytes.len(),
            false => bytes.len().max(uncompressed_bytes.min(self.sizer.full_bytes)),
        };
        self.update_sequences(|sequences| sequences.advance(slot, queue.open.planned.len()));
        let batch = queue.seal(slot, bytes, planned, buffered as u64);
        let (bytes, opened) = (batch.bytes.len() as u64, batch.opened);
        outcome.batches += 1;
        outcome.batch_records += batch.planned.len() as u64;
        outcome.batch_bytes += bytes;
        self.buffered_bytes.set(self.buffered_bytes.get() + batch.buffered_bytes);
        self.list(slot, queue, opened);
    }

    /// Splits an open batch whose finished `bytes` are larger than the topic accepts.
    #[cold]
    fn seal_in_halves(
        &self,
        bytes: &[u8],
        slot: usize,
        queue: &mut PartitionQueue,
        outcome: &mut ProducerOutcome,
    ) {
        const VALID: &str = "the producer's own batch is valid";
        let (batch, _) = RecordBatch::split_first(bytes).expect(VALID);
        let (planned, mut scratch) = (std::mem::take(&mut queue.open.planned), Vec::new());
        let mut records = batch.records(&mut scratch).expect(VALID);
        for half in planned.chunks(planned.len().div_ceil(2)) {
            for record in records.by_ref().take(half.len()) {
                queue.open.writer.push_again(batch.base_timestamp(), record.expect(VALID));
            }
            queue.open.planned.extend(half);
            self.seal(slot, queue, outcome);
        }
    }

    /// Completes all open batches, at the end of a transaction or of the schedule.
    pub(super) fn flush(&self) {
        let mut outcome = self.outcome.borrow_mut();
        for (slot, queue) in self.queues.borrow_mut().iter_mut().enumerate() {
            if !queue.open.is_empty() {
                self.seal(slot, queue, &mut outcome);
            }
        }
    }

    /// The next sequence number of each partition.
    pub(super) fn next_sequences(&self) -> Vec<u64> {
        self.queues.borrow().iter().map(|queue| queue.open.next_sequence()).collect()
    }

    pub(super) async fn until_changed_or(&self, at: Nanos) {
        let mut changed = false;
        let notified = self.changed.until(|| std::mem::replace(&mut changed, true).then_some(()));
        race(notified, timer::sleep_until(at)).await;
    }

    /// The number of further requests that `--max-in-flight` allows to one leader.
    fn room_in(&self, lane: &Lane) -> usize {
        (self.producer.args.max_in_flight as usize).saturating_sub(lane.in_flight.borrow().len())
    }

    /// The highest number of further requests that `--max-in-flight` allows to any leader.
    pub(super) fn room(&self) -> usize {
        self.lanes.borrow().iter().map(|lane| self.room_in(lane)).max().unwrap_or(0)
    }

    pub(super) fn has_room_everywhere(&self) -> bool {
        self.lanes.borrow().iter().all(|lane| self.room_in(lane) > 0)
    }

    /// Waits until a request can be sent, or until `at`. Returns the time from which the caller
    /// should have run, so that it can measure how late it is.
    pub(super) async fn until_room_or(&self, at: Nanos) -> Nanos {
        self.idle_until.set(at);
        timer::before(Some(at), self.changed.until(|| (self.room() > 0).then_some(()))).await;
        self.end_idle_time();
        self.idle_until.get()
    }

    fn end_idle_time(&self) {
        self.idle_until.set(self.idle_until.get().min(clock::now()));
    }

    pub(super) fn send_ready(self: &Rc<Self>, now: Nanos) {
        for lane in self.lanes.borrow().iter().filter(|lane| lane.ready_at.get() <= now) {
            if !lane.sending.replace(true) {
                spawn(Rc::clone(self).send(Rc::clone(lane)));
            } else {
                lane.has_new_batch.notify();
            }
        }
    }

    /// Fails the unsent batches for one leader that were opened at or before `opened_by`.
    fn fail_unsent(&self, lane: &Lane, opened_by: Nanos, why: &str) {
        let mut expired = Vec::new();
        let slots = lane.slots.borrow().clone();
        for slot in slots {
            let queue = &mut self.queues.borrow_mut()[slot];
            if !queue.open.is_empty() && queue.open.opened <= opened_by {
                self.seal(slot, queue, &mut self.outcome.borrow_mut());
            }
            let count = queue.sealed.partition_point(|batch| batch.opened <= opened_by);
            expired.extend(queue.sealed.drain(..count));
        }
        self.tidy(lane);
        expired.into_iter().for_each(|batch| self.fail(batch, why));
    }

    /// Fails the unsent batches for one leader whose delivery timeout has passed.
    fn expire(&self, lane: &Lane, why: &str) {
        let timeout_ns = self.producer.args.delivery_timeout_ms.saturating_mul(1_000_000);
        let opened_by = match self.producer.progress.stopping() {
            true => NEVER,
            false => Nanos(clock::now().0.saturating_sub(timeout_ns)),
        };
        self.fail_unsent(lane, opened_by, why);
    }

    /// Removes the partitions without unsent batches from a leader's list, and recomputes when the
    /// next batch for that leader is ready.
    fn tidy(&self, lane: &Lane) {
        let (mut queues, mut ready_at) = (self.queues.borrow_mut(), NEVER);
        lane.slots.borrow_mut().retain(|slot| {
            let own = queues[*slot].ready_at(self.linger);
            ready_at = ready_at.min(own.unwrap_or(NEVER));
            queues[*slot].is_listed = own.is_some();
            own.is_some()
        });
        lane.ready_at.set(ready_at);
    }

    /// Starts every partition at sequence number 0 of this producer ID and epoch.
    pub(super) fn start_sequences(&self, producer: model::Producer) {
        self.update_sequences(|sequences| sequences.start_all(producer));
    }

    fn update_sequences(&self, update: impl FnOnce(&mut Sequences)) {
        if let Some(sequences) = &self.sequences {
            update(&mut sequences.borrow_mut());
        }
    }

    /// Whether the sequence numbers of a partition allow it to send a batch now.
    fn sequences_allow(&self, slot: usize) -> bool {
        let is_in_flight = || {
            let lanes = self.lanes.borrow();
            let mut requests = lanes.iter().map(|lane| lane.in_flight.borrow());
            requests.any(|requests| {
                requests.iter().any(|one| one.batches.iter().any(|batch| batch.slot == slot))
            })
        };
        self.sequences.as_ref().is_none_or(|all| all.borrow().may_send(slot, is_in_flight))
    }

    /// Renumbers the queued batches of a partition that has a gap. None of its batches is in flight.
    fn start_epoch_if_needed(&self, slot: usize, queue: &mut PartitionQueue) {
        let Some(sequences) = self.sequences.as_ref().filter(|all| all.borrow().needs_epoch(slot))
        else {
            return;
        };
        let mut sequences = sequences.borrow_mut();
        sequences.start_epoch(slot);
        for batch in &mut queue.sealed {
            batch.bytes.set_sequence(sequences.next(slot).expect("the epoch has started"));
            sequences.advance(slot, batch.planned.len());
        }
    }

    /// Whether the oldest unsent batch of a partition may go into a request now, whether or not its
    /// linger time has passed.
    fn may_send(&self, slot: usize, queue: &PartitionQueue, now: Nanos) -> bool {
        let has_room = |window: &InFlightWindow| window.has_room(queue.first_sequence());
        now >= queue.backoff_until
            && self.in_flight_windows.borrow().get(slot).is_none_or(has_room)
            && self.sequences_allow(slot)
    }

    /// The batches of the next request. As in the Java client, one ready batch is enough, and the
    /// request then takes the first batch of every partition of that leader.
    fn take_request(&self, lane: &Lane) -> Vec<SealedBatch> {
        let (mut queues, now) = (self.queues.borrow_mut(), clock::now());
        let is_ready = |slot: &usize| {
            queues[*slot].ready_at(self.linger).is_some_and(|at| at <= now)
                && self.may_send(*slot, &queues[*slot], now)
        };
        let (mut batches, mut bytes) = (Vec::new(), 0);
        if !lane.slots.borrow().iter().any(is_ready) {
            return batches;
        }
        let listed = lane.slots.borrow().len();
        for _ in 0..listed {
            let slot = lane.slots.borrow()[0];
            let queue = &mut queues[slot];
            if self.may_send(slot, queue, now) {
                if bytes + queue.first_bytes(&self.sizer) > REQUEST_BYTES && !batches.is_empty() {
                    break;
                }
                self.start_epoch_if_needed(slot, queue);
                if queue.sealed.is_empty() {
                    self.seal(slot, queue, &mut self.outcome.borrow_mut());
                }
                let mut batch = queue.sealed.pop_front().expect("a listed slot has a batch");
                if let Some(window) = self.in_flight_windows.borrow_mut().get_mut(slot) {
                    window.admit(batch.first_sequence);
                    batch.was_oldest = window.is_oldest(batch.first_sequence);
                }
                bytes += batch.bytes.len();
                batches.push(batch);
            }
            lane.slots.borrow_mut().rotate_left(1);
        }
        drop(queues);
        self.tidy(lane);
        // Adjacent batches of one topic share its entry in the request.
        if self.producer.layout.topics.len() > 1 {
            batches.sort_by_key(|batch| batch.slot);
        }
        batches
    }

    /// Whether no batch is queued or in flight.
    fn is_idle(&self) -> bool {
        let idle = |lane: &Rc<Lane>| {
            lane.slots.borrow().is_empty()
                && lane.in_flight.borrow().is_empty()
                && !lane.sending.get()
        };
        self.lanes.borrow().iter().all(idle)
    }

    /// Waits until every batch was acknowledged or has failed, or the run is stopped.
    pub(super) async fn settle(self: &Rc<Self>) {
        while !self.is_idle() && !self.producer.progress.stopping() {
            self.send_ready(clock::now());
            self.until_changed_or(clock::now() + POLL_INTERVAL).await;
        }
    }

    /// Waits until every batch has a response, and fails the rest at the drain timeout.
    pub(super) async fn drain(self: &Rc<Self>) {
        let args = &self.producer.args;
        let now = clock::now();
        let last = self.producer.progress.window().end() + args.drain_timeout;
        let deadline =
            last.max(now + RETRY * 10).min(now + Duration::from_millis(args.request_timeout_ms));
        loop {
            if self.is_idle() {
                return;
            }
            let now = clock::now();
            if now >= deadline || self.producer.progress.stopping() {
                break;
            }
            self.send_ready(now);
            self.until_changed_or(now + POLL_INTERVAL).await;
        }
        let lanes = self.lanes.borrow().clone();
        for lane in &lanes {
            if let Some(link) = lane.link.borrow_mut().take() {
                link.connection.socket.shutdown();
            }
            let requests: Vec<InFlight> = lane.in_flight.borrow_mut().drain(..).collect();
            for batch in requests.into_iter().flat_map(|request| request.batches) {
                self.fail(batch, UNANSWERED);
            }
            self.fail_unsent(lane, NEVER, UNSENT);
        }
    }
}
