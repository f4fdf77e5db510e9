//! Decides from a produce response whether each batch is acknowledged, retried or failed.

use super::{BatchSender, Lane, Link, PARTITION_BACKOFF};
use crate::histogram::Run;
use crate::verdict::error_codes::RETRIED;
use crate::workers::batches::SealedBatch;
use crate::workers::events::{Step, Stream};
use crate::workers::throttle::PRODUCE_WAITS_FROM;
use model::{ErrorCode, TopicRef};
use runtime::clock::{self, Nanos};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use wire::header::read_response_header;
use wire::{ApiKey, produce};

/// Errors that a leader can return for a batch that it has already appended.
const MAY_BE_STORED: [ErrorCode; 4] = [
    ErrorCode::RequestTimedOut,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::NotEnoughReplicasAfterAppend,
    ErrorCode::KafkaStorageError,
];
/// Errors for a batch whose sequence number does not follow the last one that the leader knows.
const SEQUENCE_GAP: [ErrorCode; 2] =
    [ErrorCode::OutOfOrderSequenceNumber, ErrorCode::UnknownProducerId];

impl BatchSender {
    /// Queues a batch for a retry, or fails it if its delivery timeout has passed or the run is
    /// stopping. `unsure` means that the broker may have stored this attempt.
    pub(super) fn retry_or_fail(&self, batch: SealedBatch, why: &str, unsure: bool) {
        if !self.may_retry(&batch) {
            self.fail(batch, why);
            return;
        }
        self.outcome.borrow_mut().count(format!("{RETRIED}{why}"), batch.planned.len() as u64);
        self.retry(batch, unsure);
    }

    fn may_retry(&self, batch: &SealedBatch) -> bool {
        let limit = Duration::from_millis(self.producer.args.delivery_timeout_ms);
        clock::now() < batch.opened + limit && !self.producer.progress.stopping()
    }

    /// Queues a batch for a retry without counting an error.
    fn retry(&self, batch: SealedBatch, unsure: bool) {
        {
            let mut outcome = self.outcome.borrow_mut();
            outcome.retries += 1;
            outcome.sequences[batch.slot].retries += 1;
            if unsure {
                let span = batch.span();
                outcome.sequences[batch.slot].unsure.push(span);
            }
        }
        let (slot, opened) = (batch.slot, batch.opened);
        let queue = &mut self.queues.borrow_mut()[slot];
        queue.backoff_until = clock::now() + PARTITION_BACKOFF;
        queue.requeue(batch);
        self.list(slot, queue, opened);
    }

    /// Records how long a completed batch waited. An outage is the longest wait of any partition.
    fn note_stall(&self, batch: &SealedBatch, now: Nanos, is_acknowledged: bool) {
        let mut all = self.stall_trackers.borrow_mut();
        let Some(pending) = all.get_mut(batch.slot) else { return };
        let start = self.producer.progress.window().start();
        let seconds = |at: Nanos| (at.0 as f64 - start.0 as f64) / 1e9;
        // Measure from the scheduled send time, because a producer opens no batch while it waits
        // for its transaction coordinator.
        let first = batch.planned.first().copied().unwrap_or(batch.opened);
        let due_s = seconds(first) + self.producer.args.linger_ms / 1e3;
        match is_acknowledged {
            true => self
                .outcome
                .borrow_mut()
                .stalls
                .extend(pending.on_acknowledged(due_s, seconds(now))),
            false => pending.on_failed(due_s, seconds(now)),
        }
    }

    pub(super) fn fail(&self, batch: SealedBatch, why: &str) {
        let now = clock::now();
        self.note_stall(&batch, now, false);
        let records = batch.planned.len() as u64;
        let mut outcome = self.outcome.borrow_mut();
        outcome.count(why.to_owned(), records);
        self.must_abort.set(true);
        let window = self.producer.progress.window();
        for planned in batch.planned.iter().filter(|at| window.contains(**at)) {
            outcome.failed += 1;
            // The record was never acknowledged, so its latency is a lower bound.
            outcome.ack_interval.record_lower_bound(now.since(*planned), 1);
        }
        outcome.sequences[batch.slot].failed.push(batch.span());
        drop(outcome);
        self.producer.progress.report(now, Step::Failed(records));
        self.recycle(batch);
    }

    fn recycle(&self, mut batch: SealedBatch) {
        if let Some(sent) = self.in_flight_windows.borrow_mut().get_mut(batch.slot) {
            sent.end(batch.first_sequence);
        }
        self.buffered_bytes.set(self.buffered_bytes.get() - batch.buffered_bytes);
        batch.bytes.clear();
        batch.planned.clear();
        self.spare.borrow_mut().push((batch.bytes, batch.planned));
    }

    /// Retries or fails a refused batch. Returns whether its partition may have a new leader.
    fn on_error(&self, lane: &Lane, batch: SealedBatch, topic: &str, error: ErrorCode) -> bool {
        if self.transactions.as_ref().is_some_and(|all| all.must_wait_after(error))
            && self.may_retry(&batch)
        {
            self.retry(batch, false);
        } else if self.sequences.is_some()
            && self.transactions.is_none()
            && SEQUENCE_GAP.contains(&error)
        {
            // The retry of an earlier batch may still close the gap. Without one, nothing can.
            self.update_sequences(|sequences| sequences.on_out_of_order(batch.slot));
            if batch.was_oldest {
                self.update_sequences(|sequences| sequences.on_gap(batch.slot));
                self.outcome.borrow_mut().sequences[batch.slot].has_new_epoch = true;
            }
            self.retry_or_fail(batch, &error.name(), false);
        } else if self.transactions.is_some() && SEQUENCE_GAP.contains(&error) {
            // Only the coordinator gives this producer a new epoch, after the transaction aborts.
            match batch.was_oldest || self.must_abort.get() {
                true => self.fail(batch, &error.name()),
                false => self.retry_or_fail(batch, &error.name(), false),
            }
        } else if error.is_retriable() {
            self.retry_or_fail(batch, &error.name(), MAY_BE_STORED.contains(&error));
            return true;
        } else {
            let link = lane.link.borrow();
            let why = |link: &Link| {
                link.connection.refusal("Write", &format!("topic {topic}"), error).into()
            };
            self.producer.progress.refuse(|| link.as_ref().map_or_else(|| error.name(), why));
            self.fail(batch, &error.name());
        }
        false
    }

    pub(super) fn on_response(
        self: &Rc<Self>,
        lane: &Lane,
        frame: &[u8],
        version: i16,
    ) -> Result<(), String> {
        if self.producer.args.acks.code() == 0 {
            // Only the request of `request_confirmations` has a response.
            let confirmed = lane.in_flight.borrow_mut().drain(..).count() as u64;
            let unconfirmed = &mut self.outcome.borrow_mut().unconfirmed;
            *unconfirmed = unconfirmed.saturating_sub(confirmed);
            self.changed.notify();
            return Ok(());
        }
        let now = clock::now();
        let malformed = |error| format!("malformed produce response: {error}");
        let (_, body) = read_response_header(frame, ApiKey::Produce, version).map_err(malformed)?;
        let args = &self.producer.args;
        let is_at_limit = lane.in_flight.borrow().len() >= args.max_in_flight as usize
            || self.buffered_bytes.get() >= args.buffer_memory;
        let request = lane.in_flight.borrow_mut().pop_front();
        let request = request.ok_or("unexpected response")?;
        let window = self.producer.progress.window();
        let is_measured = now >= window.start() && window.is_before_end(request.sent_at);
        self.outcome.borrow_mut().pace.on_response(
            request.sent_at,
            now,
            is_at_limit && is_measured,
        );
        let mut batches: VecDeque<SealedBatch> = request.batches.into();
        let layout = &self.producer.layout;
        let mut moved = false;
        let read = produce::read_response(body, version, |topic, partition, error, offset| {
            let TopicRef::Name(topic) = topic else { return };
            let is_it = |batch: &SealedBatch| layout.is(batch.slot, topic, partition);
            // Brokers normally return partitions in the order of the request.
            let at = if batches.front().is_some_and(is_it) {
                Some(0)
            } else {
                batches.iter().position(is_it)
            };
            let Some(batch) = at.and_then(|at| batches.remove(at)) else { return };
            if error == ErrorCode::None {
                self.acknowledge(batch, offset, request.sent_at, now);
            } else {
                moved |= self.on_error(lane, batch, topic, error);
            }
        });
        for forgotten in batches {
            self.fail(forgotten, "the response left it out");
        }
        let throttle_time_ms = read.map_err(malformed)?;
        let until = lane.throttled_until.get();
        let until = self.outcome.borrow_mut().throttle.record(throttle_time_ms, now, until, window);
        if version >= PRODUCE_WAITS_FROM {
            lane.throttled_until.set(until);
        }
        if moved {
            self.spawn_refresh();
        }
        self.changed.notify();
        Ok(())
    }

    /// Counts and times a batch that the cluster stored at `offset`, which is -1 with `acks=0`.
    pub(super) fn acknowledge(&self, batch: SealedBatch, offset: i64, sent_at: Nanos, now: Nanos) {
        self.note_stall(&batch, now, true);
        self.update_sequences(|sequences| sequences.on_stored(batch.slot));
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
        let numbers = &mut outcome.sequences[batch.slot];
        numbers.acked += batch.planned.len() as u64;
        if offset >= 0 {
            let end = offset.saturating_add(batch.planned.len() as i64);
            numbers.end_offset = numbers.end_offset.max(end);
        }
        if window.contains(now) {
            outcome.acked_in_window += batch.planned.len() as u64;
            // The times are sorted, so this usually stops at the first record.
            let of_warmup = batch.planned.iter().take_while(|at| **at < window.start());
            outcome.acked_of_warmup += of_warmup.count() as u64;
        }
        let (producer, records) = (&self.producer, batch.planned.len() as u64);
        let origin = (producer.number as u32, batch.first_sequence);
        let (stream, first) =
            Stream::of(&producer.args, (producer.first_slot + batch.slot, offset), origin);
        let scheduled = (batch.planned[0].0, batch.planned[batch.planned.len() - 1].0);
        producer
            .progress
            .report(now, Step::Acknowledged(stream, (first, first + records), scheduled));
        producer.progress.acked.fetch_add(records, Relaxed);
        self.recycle(batch);
    }
}
