//! A producer's main loop: batches the records that are due, sends them and times the responses.

use crate::workers::accumulator::{Accumulator, BURST_RECORDS};
use crate::workers::producer::{Producer, ProducerOutcome};
use crate::workers::progress::Progress;
use crate::workers::sender::{BatchSender, Known, RETRY};
use crate::workers::transaction::Transactions;
use client::{Connection, Settings};
use model::ErrorCode;
use runtime::clock::{self, Nanos};
use runtime::{race, spawn, timer};
use std::rc::Rc;
use std::time::Duration;
use wire::messages::{InitProducerIdRequest, InitProducerIdResponse};

/// The clock is looked at this often at most: a producer sends everything that became due since.
const TICK: Duration = Duration::from_micros(250);
/// How often it is looked whether the run was stopped, and what a coordinator may take then.
const LOOK: Duration = Duration::from_millis(20);
const STOPPED_WITHIN: Duration = Duration::from_secs(1);
/// A cluster that has just started gives out no producer ids for a while.
const IDENTITY_WITHIN: Duration = Duration::from_secs(30);

impl Producer {
    /// Runs the schedule to its end and waits for the answers.
    pub(crate) async fn run(self) -> Result<ProducerOutcome, String> {
        let outbox = BatchSender::open(self).await;
        let known = vec![0; outbox.producer.layout.slots()];
        if outbox.producer.args.is_idempotent() {
            identify(&outbox, known).await;
        }
        let ticking = Rc::clone(&outbox);
        spawn(async move {
            loop {
                let second = ticking.producer.progress.until_second_ends().await;
                ticking.send_interval(second);
                ticking.give_up_silent();
            }
        });
        let mut making = Accumulator::begin(&outbox);
        produce(&outbox, &mut making).await;
        outbox.flush();
        making.count_unsent(&outbox);
        outbox.drain().await;
        end_transaction(&outbox, &mut making).await;
        outbox.send_interval(outbox.producer.progress.second_at(clock::now()));
        Ok(outbox.close())
    }
}

/// Has the cluster know this producer: by an id that nobody has, or by its transactional id, in a new epoch. Its sequence
/// numbers begin with these.
async fn identify(outbox: &BatchSender, sequences_from: Vec<u64>) {
    let producer = &outbox.producer;
    let known = match &outbox.transactions {
        Some(transactions) => transactions.begin().await,
        None => identity_at(&producer.layout.leaders[0], &producer.args.client()).await,
    };
    match known {
        Ok(producer) => *outbox.identity.borrow_mut() = Some(Known { producer, sequences_from }),
        Err(why) => producer.progress.refuse(|| why),
    }
}

/// Resolves some time after the run was stopped: nobody waits for a coordinator that is gone.
async fn stopped(progress: &Progress) -> Result<(), String> {
    while !progress.stopping() {
        timer::sleep(LOOK).await;
    }
    timer::sleep(STOPPED_WITHIN).await;
    Err("the run was stopped before its transaction had ended".to_owned())
}

/// Ends the transaction that is open, if there is one: with all its records acknowledged it is committed, or aborted as
/// often as was asked for. Whatever else happened to it, its records are promised to nobody.
async fn end_transaction(outbox: &Rc<BatchSender>, making: &mut Accumulator) {
    let Some(transactions) = &outbox.transactions else { return };
    outbox.flush();
    outbox.settle().await;
    let held = making.take_transaction(outbox);
    let is_whole = !outbox.is_doomed.replace(false) && !outbox.producer.progress.stopping();
    let is_committed = is_whole && transactions.is_to_be_committed();
    let asked_at = clock::now();
    let ended = race(transactions.end(is_committed), stopped(&outbox.producer.progress)).await;
    let is_known = ended.is_ok();
    if (!is_known || !is_whole) && !outbox.producer.progress.stopping() {
        // An epoch of its own for what comes now: numbers that failed leave a gap behind.
        identify(outbox, outbox.next_sequences()).await;
    }
    if held.is_empty() {
        return;
    }
    let mut outcome = outbox.outcome.borrow_mut();
    if let Err(why) = ended {
        outcome.count(why, held.iter().map(|(_, (from, behind))| behind - from).sum());
    }
    for (slot, span) in held {
        let numbers = &mut outcome.sequences[slot];
        match (is_known, is_committed) {
            (true, true) => {}
            (true, false) => numbers.aborted.push(span),
            (false, _) => numbers.failed.push(span),
        }
    }
    let ended = &mut outcome.transactions;
    ended.end.record(clock::now().since(asked_at), 1);
    *match (is_known && is_whole, is_committed) {
        (true, true) => &mut ended.committed,
        (true, false) => &mut ended.aborted,
        (false, _) => &mut ended.failed,
    } += 1;
    // What became due meanwhile waited for the cluster.
    making.held_back = true;
}

/// Asks for a producer id that nobody has.
async fn identity_at(address: &str, settings: &Settings) -> Result<model::Producer, String> {
    let until = clock::now() + IDENTITY_WITHIN;
    let mut connection = Connection::open(address, settings).await?;
    let (error, answer) = loop {
        let answer: InitProducerIdResponse =
            connection.ask(&InitProducerIdRequest::default()).await?;
        let error = ErrorCode::from_code(answer.error_code);
        if !error.is_retriable() || clock::now() > until {
            break (error, answer);
        }
        timer::sleep(RETRY).await;
    };
    match error {
        ErrorCode::None => Ok(model::Producer {
            id: model::ProducerId(answer.producer_id),
            epoch: answer.producer_epoch,
        }),
        error => Err(connection.refusal("IdempotentWrite", "to the cluster", error).into()),
    }
}

/// Ticks are multiples of `TICK`, so that all producers of a thread share one wake-up.
fn next_tick(now: Nanos) -> Nanos {
    Nanos((now.0 + 1).next_multiple_of(TICK.as_nanos() as u64))
}

/// Makes and sends what is due until nothing more is planned.
async fn produce(outbox: &Rc<BatchSender>, making: &mut Accumulator) {
    let args = &outbox.producer.args;
    loop {
        let (now, next_due, burst) = making.burst(outbox);
        let Some(next_due) = next_due else { break };
        outbox.send_ready(now);
        let linger_end = making.next_linger_end(outbox, now);
        let transaction_ends = outbox.transactions.as_ref().map(Transactions::ends_at);
        if transaction_ends.is_some_and(|at| now >= at) {
            end_transaction(outbox, making).await;
            continue;
        }
        let full = outbox.buffered_bytes.get() >= args.buffer_memory;
        if burst >= BURST_RECORDS && !full {
            runtime::yield_now().await;
            continue;
        }
        let mut wake_at = if full { now + RETRY } else { next_due.max(next_tick(now)) };
        if let Some(due) = linger_end {
            wake_at = wake_at.min(due.max(next_tick(now)));
        }
        wake_at = transaction_ends.map_or(wake_at, |at| wake_at.min(at));
        if full {
            outbox.until_changed_or(wake_at).await;
        } else {
            timer::sleep_until(wake_at).await;
        }
    }
}
