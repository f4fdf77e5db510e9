//! A producer's main loop: batches the records that are due, sends them and times the responses.

use crate::load::emulation::Emulation;
use crate::workers::accumulator::{Accumulator, BURST_RECORDS};
use crate::workers::producer::{Producer, ProducerOutcome};
use crate::workers::progress::Progress;
use crate::workers::sender::{BatchSender, RETRY};
use crate::workers::transaction::Transactions;
use runtime::clock::{self, Nanos};
use runtime::{race, spawn, timer};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The minimum interval between wake-ups. A producer then sends all records that became due in
/// between.
const TICK: Duration = Duration::from_micros(250);
/// The maximum interval between wake-ups while records are due but no request is. It bounds the
/// work that precedes the next request, and the part of a pause of this thread that goes unnoticed.
const IDLE_MAX: Duration = Duration::from_millis(1);
/// The interval at which a task checks whether the run was stopped. The transaction coordinator
/// then has `STOP_GRACE` to respond.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const STOP_GRACE: Duration = Duration::from_secs(1);

impl Producer {
    /// Runs the schedule to its end and waits for the outstanding responses.
    pub(crate) async fn run(self) -> Result<ProducerOutcome, String> {
        let sender = BatchSender::new(self);
        let connect = async {
            if sender.producer.args.is_idempotent() {
                init_producer(&sender).await;
            }
            sender.connect_all().await;
        };
        // A broker that limits new connections can keep a producer waiting.
        race(connect, until_stopping(&sender.producer.progress)).await;
        let ticking = Rc::clone(&sender);
        spawn(async move {
            loop {
                let second = ticking.producer.progress.until_second_ends().await;
                ticking.send_interval(second);
                ticking.close_timed_out_connections();
            }
        });
        let mut accumulator = Accumulator::begin(&sender);
        // Nothing is sent before the schedule starts, even with `--rate max`. If it has started, the
        // cluster's responses have delayed the first records.
        let start = sender.producer.progress.starts_at();
        accumulator.held_back = clock::now() > start;
        timer::sleep_until(start).await;
        match sender.producer.args.emulation {
            Some(Emulation::EndToEnd) => produce_one_by_one(&sender, &mut accumulator).await,
            _ => produce(&sender, &mut accumulator).await,
        }
        sender.flush();
        accumulator.count_unsent(&sender);
        sender.drain().await;
        sender.confirm().await;
        end_transaction(&sender, &mut accumulator).await;
        sender.send_interval(sender.producer.progress.second_at(clock::now()));
        Ok(sender.close())
    }
}

/// Gets a producer ID, or a new epoch for the transactional ID.
async fn init_producer(sender: &Rc<BatchSender>) {
    let known = match &sender.transactions {
        Some(transactions) => transactions.begin().await,
        None => sender.first_producer_id().await,
    };
    match known {
        Ok(producer) => sender.start_sequences(producer),
        Err(why) => sender.producer.progress.refuse(|| why),
    }
}

async fn until_stopping(progress: &Progress) {
    while !progress.stopping() {
        timer::sleep(POLL_INTERVAL).await;
    }
}

/// Returns an error shortly after the run is stopped, so that a producer does not wait for an
/// unreachable coordinator.
async fn stopped<T>(progress: &Progress) -> Result<T, String> {
    until_stopping(progress).await;
    timer::sleep(STOP_GRACE).await;
    Err("the run was stopped before its transaction had ended".to_owned())
}

/// Ends the open transaction, if any. If all its records were acknowledged, the transaction is
/// committed, or aborted at the rate of `--abort-ratio`. In any other case, its records carry no
/// guarantee.
async fn end_transaction(sender: &Rc<BatchSender>, accumulator: &mut Accumulator) {
    let Some(transactions) = &sender.transactions else { return };
    sender.flush();
    sender.settle().await;
    let held = accumulator.take_transaction(sender);
    let is_whole = !sender.must_abort.replace(false) && !sender.producer.progress.stopping();
    let is_committed = is_whole && transactions.is_to_be_committed();
    let requested_at = clock::now();
    let ended = race(transactions.end(is_committed), stopped(&sender.producer.progress)).await;
    let is_known = ended.is_ok();
    if let Ok(Some(producer)) = ended {
        sender.start_sequences(producer);
    }
    if (!is_known || !is_whole) && !sender.producer.progress.stopping() {
        // Start a new epoch, because failed batches leave a gap in the sequence numbers.
        init_producer(sender).await;
    }
    if held.is_empty() {
        return;
    }
    let mut outcome = sender.outcome.borrow_mut();
    if let Err(why) = ended {
        outcome.count(why, held.iter().map(|(_, (from, behind))| behind - from).sum());
    }
    for (slot, span) in held {
        let numbers = &mut outcome.sequences[slot];
        match (is_known, is_committed) {
            (true, true) => numbers.committed_end_offset = numbers.end_offset,
            (true, false) => numbers.aborted.push(span),
            (false, _) => numbers.failed.push(span),
        }
    }
    let ended = &mut outcome.transactions;
    ended.end.record(clock::now().since(requested_at), 1);
    *match (is_known && is_whole, is_committed) {
        (true, true) => &mut ended.committed,
        (true, false) => &mut ended.aborted,
        (false, _) => &mut ended.failed,
    } += 1;
    // Records that became due in the meantime were delayed by the cluster.
    accumulator.held_back = true;
}

/// The producer's next wake-up time after `now`. It is a multiple of `TICK`, so that all producers
/// of a thread share one wake-up.
fn next_tick(now: Nanos) -> Nanos {
    Nanos((now.0 + 1).next_multiple_of(TICK.as_nanos() as u64))
}

/// Sends each record when the previous one is acknowledged and consumed. It stops early if a record
/// has not returned within `--drain-timeout`.
async fn produce_one_by_one(sender: &Rc<BatchSender>, accumulator: &mut Accumulator) {
    let Producer { args, progress, .. } = &sender.producer;
    for sent in 1.. {
        let (now, _, 1) = accumulator.burst(sender, 1) else { return };
        sender.send_ready(now);
        accumulator.next_linger_end(sender, now);
        while progress.acked.load(Relaxed).min(progress.consumed.load(Relaxed)) < sent {
            if progress.stopping() || clock::now() > now + args.drain_timeout {
                return;
            }
            sender.until_changed_or(next_tick(clock::now())).await;
            sender.send_ready(clock::now());
        }
    }
}

/// Generates and sends the due records until the schedule ends.
async fn produce(sender: &Rc<BatchSender>, accumulator: &mut Accumulator) {
    let args = &sender.producer.args;
    loop {
        let (now, next_due, _) = accumulator.burst(sender, BURST_RECORDS);
        let Some(next_due) = next_due else { break };
        sender.send_ready(now);
        let linger_end = accumulator.next_linger_end(sender, now);
        let transaction_ends = sender.transactions.as_ref().map(Transactions::ends_at);
        if transaction_ends.is_some_and(|at| now >= at) {
            end_transaction(sender, accumulator).await;
            continue;
        }
        let full = sender.buffered_bytes.get() >= args.buffer_memory;
        if accumulator.was_cut_short && !full {
            timer::next_turn().await;
            continue;
        }
        let mut wake_at = if full { now + RETRY } else { next_due.max(next_tick(now)) };
        if let Some(due) = linger_end {
            wake_at = wake_at.min(due.max(next_tick(now)));
        }
        let lingered_at = linger_end.unwrap_or(next_due + sender.linger).min(next_due + IDLE_MAX);
        let ready_at = accumulator.next_full_batch(sender).map_or(now, |at| at.min(lingered_at));
        let [wake_at, idle_end, ready_at] = [wake_at, now + IDLE_MAX, ready_at]
            .map(|at| transaction_ends.map_or(at, |end| at.min(end)));
        if full {
            accumulator.held_back = true;
            sender.until_changed_or(wake_at).await;
            continue;
        }
        if sender.room() == 1 {
            // A request that is ready goes first, because it takes the remaining room.
            runtime::yield_now().await;
        }
        if wake_at < idle_end && sender.room() == 0 {
            accumulator.idle = now..sender.until_room_or(idle_end).await;
        } else if wake_at < ready_at && sender.has_room_everywhere() {
            accumulator.idle = now..ready_at;
            timer::sleep_until(ready_at).await;
        } else {
            timer::sleep_until(wake_at).await;
        }
    }
}
