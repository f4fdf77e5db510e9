//! Accumulates scheduled records into batches.
//!
//! A batch is sealed when it is full or its linger time has passed. When the buffers are full, the
//! producer falls behind its schedule. Latency counts from the scheduled time and so includes that
//! delay.

use crate::histogram::Run;
use crate::load::envelope::Envelope;
use crate::load::keys::partition_of;
use crate::load::schedule::Schedule;
use crate::options::args::Partitioner;
use crate::workers::contents::Contents;
use crate::workers::producer::{Producer, ProducerOutcome};
use crate::workers::progress::Window;
use crate::workers::sender::{BatchSender, SealedBatch};
use crate::workers::verifier::Span;
use model::limits;
use model::record_batch::BatchBuilder;
use runtime::clock::{self, Nanos};
use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Records made before others get a turn.
pub(super) const BURST_RECORDS: u64 = 2_000;
/// Records made between two looks at the clock.
const CLOCK_RECORDS: u64 = 64;
/// Who is so far behind the plan when the window opens has a backlog.
const BACKLOG: Duration = Duration::from_millis(500);
/// What a record takes beyond key, value and headers, at most.
const RECORD_OVERHEAD: usize = 40;
/// What was planned and could not be handed over has a tenth of the measured time for it, and this long at least.
const GRACE_MIN: Duration = Duration::from_secs(2);

/// A batch being filled.
struct Filling {
    builder: BatchBuilder,
    planned: Vec<Nanos>,
    first_sequence: u64,
    /// From here on numbers are those of this transaction.
    ended: u64,
    opened: Nanos,
    number: u64,
}

impl Filling {
    fn open() -> Self {
        let mut builder = BatchBuilder::default();
        builder.begin(clock::unix_ms());
        let planned = Vec::new();
        Self { builder, planned, first_sequence: 0, ended: 0, opened: Nanos(0), number: 0 }
    }

    fn seal(&mut self, slot: usize, outbox: &BatchSender, outcome: &mut ProducerOutcome) {
        let args = &outbox.producer.args;
        let (mut bytes, planned) = outbox.spare.borrow_mut().pop().unwrap_or_default();
        if let Some(known) = &*outbox.identity.borrow() {
            // Sequence numbers wrap as Kafka's do: after the largest comes 0.
            let sequence = (self.first_sequence - known.sequences_from[slot]) & i32::MAX as u64;
            self.builder.set_producer(known.producer, sequence as i32, args.is_transactional());
        }
        bytes.extend_from_slice(self.builder.finish(args.compression_type));
        let records = self.planned.len() as u64;
        outcome.batches += 1;
        outcome.batch_records += records;
        outcome.batch_bytes += bytes.len() as u64;
        outbox.buffered_bytes.set(outbox.buffered_bytes.get() + bytes.len() as u64);
        let sealed = SealedBatch {
            slot,
            bytes,
            planned: std::mem::replace(&mut self.planned, planned),
            first_sequence: self.first_sequence,
            opened: self.opened,
            attempts: 0,
        };
        self.first_sequence += records;
        self.builder.begin(0);
        outbox.enqueue(sealed);
    }
}

/// Generates the records that are due and collects them into batches.
pub(super) struct Accumulator {
    linger: Duration,
    partitioner: Partitioner,
    batch_size: usize,
    /// Producers of this run: asked once, since it asks the kernel for the cores.
    producers: u64,
    /// What is measured, as far as it is known: a warm-up may end early.
    window: Window,
    schedule: Schedule,
    contents: Contents,
    filling: Vec<Filling>,
    /// When which batch is due, by its slot and number.
    pub(super) lingering: VecDeque<(Nanos, usize, u64)>,
    slot: usize,
    made: u64,
    batch_number: u64,
    /// Records wait for the cluster, or the time so lost is being made up for.
    pub(super) held_back: bool,
    late_run: Run,
}

impl Accumulator {
    pub(super) fn begin(outbox: &BatchSender) -> Self {
        let producer = &outbox.producer;
        let args = &producer.args;
        let slots = producer.layout.slots();
        Self {
            linger: Duration::from_secs_f64(args.linger_ms / 1000.0),
            partitioner: args.partitioner(),
            batch_size: (args.batch_size as usize).max(limits::BATCH_HEADER_BYTES),
            producers: args.producer_count() as u64,
            window: producer.progress.window(),
            schedule: producer.schedule.clone(),
            contents: Contents::new(producer),
            filling: (0..slots).map(|_| Filling::open()).collect(),
            lingering: VecDeque::new(),
            slot: producer.number * slots / args.producer_count().max(1) % slots,
            made: 0,
            batch_number: 0,
            held_back: false,
            late_run: Run::default(),
        }
    }

    /// Makes the records that are due, up to a number, and seals the batches that are. Returns the time then, when the
    /// next record is due (`None`: there is none any more), and how many were made.
    pub(super) fn burst(&mut self, outbox: &BatchSender) -> (Nanos, Option<Nanos>, u64) {
        let producer = &outbox.producer;
        let (mut now, mut unix_ms) = (clock::now(), clock::unix_ms());
        let (mut burst, mut bytes_made, mut next_due) = (0, 0u64, None);
        let mut outcome = outbox.outcome.borrow_mut();
        self.window = producer.progress.window();
        if now >= self.window.start() {
            self.give_up_warmup(now, &mut outcome);
        }
        while !producer.progress.stopping() {
            if burst % CLOCK_RECORDS == CLOCK_RECORDS - 1 {
                (now, unix_ms) = (clock::now(), clock::unix_ms());
            }
            let planned = self.schedule.due(now);
            if self.is_over(producer, planned, now) {
                break;
            }
            next_due = Some(planned);
            if planned > now {
                self.held_back = false;
                break;
            }
            if outbox.buffered_bytes.get() >= producer.args.buffer_memory {
                self.held_back = true;
                break;
            }
            if burst >= BURST_RECORDS {
                break;
            }
            bytes_made += self.make(outbox, planned, (now, unix_ms), &mut outcome);
            self.schedule.advance();
            self.made += 1;
            burst += 1;
        }
        outcome.lateness.record_run(&mut self.late_run);
        outcome.raw_bytes += bytes_made;
        producer.progress.sent.fetch_add(burst, Relaxed);
        let now = clock::now();
        self.seal_due(outbox, now, next_due.is_some(), &mut outcome);
        (now, next_due, burst)
    }

    /// The window is open: a backlog of the warm-up is not carried into it, or an overloaded cluster would be measured by
    /// records of another time.
    fn give_up_warmup(&mut self, now: Nanos, outcome: &mut ProducerOutcome) {
        let start = self.window.start();
        let due = self.schedule.due(now);
        if self.schedule.is_open_loop() && due < start && due + BACKLOG <= now {
            let skipped = self.schedule.skip_to(start);
            outcome.skipped += skipped.iter().map(|(_, records)| records).sum::<u64>();
        }
    }

    fn is_over(&self, producer: &Producer, planned: Nanos, now: Nanos) -> bool {
        let number = self.made * self.producers + producer.number as u64;
        !self.window.is_before_end(planned)
            // What could not be handed over by now is counted as never sent.
            || !self.window.is_before_end(now) && now >= self.over_at(producer)
            || producer.progress.records_max.is_some_and(|max| number >= max)
    }

    fn over_at(&self, producer: &Producer) -> Nanos {
        let tenth = Duration::from_secs_f64(self.window.seconds() / 10.0);
        self.window.end() + tenth.max(GRACE_MIN).min(producer.args.drain_timeout)
    }

    /// Puts a record into its batch; returns its bytes.
    fn make(
        &mut self,
        outbox: &BatchSender,
        planned: Nanos,
        (now, unix_ms): (Nanos, i64),
        outcome: &mut ProducerOutcome,
    ) -> u64 {
        let producer = &outbox.producer;
        let layout = &producer.layout;
        self.contents.draw(producer, self.made, self.schedule.number(), unix_ms);
        if self.partitioner == Partitioner::Murmur2 {
            let (first, partitions) = layout.span_of(self.made as usize % layout.topics.len());
            // Those without a key take turns.
            let by_turns = self.made as usize / layout.topics.len() % partitions;
            let key = self.contents.key();
            self.slot = first + key.map_or(by_turns, |key| partition_of(key, partitions));
        }
        let record_bytes = self.contents.bytes();
        let batch = &mut self.filling[self.slot];
        let bytes =
            batch.builder.len() + record_bytes + self.contents.header_bytes() + RECORD_OVERHEAD;
        if !batch.builder.is_empty() && bytes > self.batch_size {
            batch.seal(self.slot, outbox, outcome);
            if self.partitioner == Partitioner::Sticky {
                self.slot = (self.slot + 1) % layout.slots();
            }
        }
        let batch = &mut self.filling[self.slot];
        if batch.builder.is_empty() {
            self.batch_number += 1;
            (batch.opened, batch.number) = (now, self.batch_number);
            batch.builder.begin(unix_ms);
            self.lingering.push_back((now + self.linger, self.slot, self.batch_number));
        }
        let envelope = Envelope {
            run: producer.run,
            producer: producer.number as u32,
            sequence: batch.first_sequence + batch.planned.len() as u64,
            planned: Nanos(planned.0.wrapping_add_signed(producer.clock_offset)),
        };
        self.contents.put(producer, &envelope, &mut batch.builder, unix_ms);
        batch.planned.push(planned);
        if self.window.contains(planned) {
            if !producer.args.without_timing {
                let late = now.since(planned);
                if self.held_back {
                    outcome.held_back.record(late, 1);
                } else {
                    outcome.lateness.record_next(&mut self.late_run, late);
                }
            }
            outcome.sent += 1;
            outcome.sent_bytes += record_bytes as u64;
        }
        if self.partitioner == Partitioner::RoundRobin {
            self.slot = (self.slot + 1) % layout.slots();
        }
        record_bytes as u64
    }

    /// Seals the batches that waited for as long as they may, or all once nothing more is planned.
    fn seal_due(
        &mut self,
        outbox: &BatchSender,
        now: Nanos,
        goes_on: bool,
        outcome: &mut ProducerOutcome,
    ) {
        while let Some(&(due, at, number)) = self.lingering.front() {
            let batch = &mut self.filling[at];
            let gone = batch.number != number || batch.builder.is_empty();
            if !gone && due > now && goes_on {
                break;
            }
            self.lingering.pop_front();
            if !gone {
                batch.seal(at, outbox, outcome);
                if self.partitioner == Partitioner::Sticky && at == self.slot {
                    self.slot = (self.slot + 1) % self.filling.len();
                }
            }
        }
    }

    /// Seals every batch: a transaction ends.
    pub(super) fn seal_all(&mut self, outbox: &BatchSender) {
        self.seal_due(outbox, clock::now(), false, &mut outbox.outcome.borrow_mut());
    }

    /// Numbers that were sealed since the last call, by slot: what a transaction holds.
    pub(super) fn take_transaction(&mut self) -> Vec<(usize, Span)> {
        let mut held = Vec::new();
        for (slot, batch) in self.filling.iter_mut().enumerate() {
            let from = std::mem::replace(&mut batch.ended, batch.first_sequence);
            if from < batch.first_sequence {
                held.push((slot, (from, batch.first_sequence)));
            }
        }
        held
    }

    /// The next number of each slot; nothing may be filled.
    pub(super) fn next_sequences(&self) -> Vec<u64> {
        self.filling.iter().map(|batch| batch.first_sequence).collect()
    }

    /// Planned, but its time never came: its latency has no end either.
    pub(super) fn count_unsent(&mut self, outbox: &BatchSender) {
        let producer = &outbox.producer;
        let mut outcome = outbox.outcome.borrow_mut();
        for (slot, batch) in self.filling.iter().enumerate() {
            outcome.sequences[slot].sent = batch.first_sequence + batch.planned.len() as u64;
        }
        let now = clock::now();
        let limited = producer.progress.records_max.is_some() || producer.progress.stopping();
        if !self.schedule.is_open_loop() || limited {
            return;
        }
        self.schedule.skip_to(self.window.start());
        for (due, records) in self.schedule.skip_to(self.window.end()) {
            outcome.unsent += records;
            outcome.ack_interval.record_open(now.since(due), records);
            // Whose fault that was shows as for those that were handed over.
            let late = match self.held_back {
                true => &mut outcome.held_back,
                false => &mut outcome.lateness,
            };
            late.record_open(now.since(due), records);
        }
    }
}
