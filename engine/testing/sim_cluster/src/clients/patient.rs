//! A transactional producer with its own transactional ID and the maximum timeout. No broker fault
//! may cause it a non-retriable error, which would abort an application's transaction or stop the
//! application.

use crate::clients::leaders::{Leaders, TRANSACTION_KEY};
use crate::clients::peer::batch_of;
use crate::clients::visitors::any_partition;
use crate::protocol::Protocol;
use crate::shared::{Shared, name_of, tick};
use model::{ErrorCode, Producer, ProducerId};
use sim::history::{Operation, Outcome as Ended, Send, Step};
use std::collections::BTreeMap;
use std::rc::Rc;
use wire::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic, EndTxnRequest,
    EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse,
};

const PROCESS: u64 = 12;
/// The largest transaction timeout that brokers allow.
const TIMEOUT_MS: i32 = 900_000;
/// The largest offset that the simulation gives a broker's clock while this transactional producer
/// runs. Larger differences would expire the transactions, because a coordinator reads their start
/// times from its log.
pub(crate) const CLOCK_OFFSET_MS_MAX: i64 = TIMEOUT_MS as i64 / 4;

type PartitionKey = (&'static str, i32);

pub(crate) struct Patient {
    shared: Rc<Shared>,
    pub(crate) leaders: Leaders,
    protocol: Protocol,
    id: String,
    producer: Producer,
    sequences: BTreeMap<PartitionKey, i32>,
    /// Set when a request got no response. Without KIP-890, that request could arrive late and
    /// become part of the next transaction of the same producer epoch.
    may_come_late: bool,
}

/// Writes transactions until the fault phase ends.
pub(crate) async fn write_patiently(shared: Rc<Shared>, protocol: Protocol) {
    let mut patient = Patient::new(&shared, protocol, "patient").await;
    while shared.in_fault_phase() {
        patient.transact().await;
        shared.keep_pace(10).await;
    }
    shared.senders.set(shared.senders.get() - 1);
}

impl Patient {
    /// Initializes a producer whose transactional ID starts with `name`.
    pub(crate) async fn new(shared: &Rc<Shared>, protocol: Protocol, name: &str) -> Self {
        let mut patient = Self {
            leaders: Leaders::new(shared),
            shared: Rc::clone(shared),
            protocol,
            id: String::new(),
            producer: Producer { id: ProducerId(-1), epoch: -1 },
            sequences: BTreeMap::new(),
            may_come_late: false,
        };
        // Each attempt uses a new transactional ID, because a delayed initial InitProducerId would
        // fence the producer.
        for number in 0.. {
            patient.id = format!("{name}-{number}");
            if let Some((ErrorCode::None, producer)) = patient.init_producer_id().await {
                patient.producer = producer;
                break;
            }
            shared.sleep_up_to(20).await;
        }
        patient
    }

    async fn transact(&mut self) {
        let mut step =
            Step { process: PROCESS, transactional: true, start: Some(tick()), ..Step::default() };
        for _ in 0..=self.shared.below(3) {
            let place = any_partition(&self.shared);
            self.add_partition(place).await;
            step.operations.push(Operation::Send(self.send(place).await));
        }
        // Clients also abort a transaction by bumping the epoch (KIP-360).
        let is_dropped = self.shared.one_in(8);
        let commits = !is_dropped && !self.shared.one_in(5);
        step.commit = commits.then(tick);
        if !is_dropped {
            self.end(commits).await.expect("EndTxn gets no fatal error");
        }
        if is_dropped || self.may_come_late {
            self.producer = self.retry("asks for an epoch", Self::init_producer_id).await;
            self.sequences.clear();
            self.may_come_late = false;
        }
        step.outcome = if commits { Ended::Committed } else { Ended::Aborted };
        step.end = Some(tick());
        self.shared.count(|outcome| {
            outcome.committed += u64::from(commits);
            outcome.aborted += u64::from(!commits);
        });
        self.shared.record_step(step);
    }

    /// Retries a request until it succeeds. Panics on a non-retriable error.
    async fn retry<T>(
        &mut self,
        what: &str,
        send: impl AsyncFn(&mut Self) -> Option<(ErrorCode, T)>,
    ) -> T {
        self.try_retry(what, send).await.unwrap_or_else(|error| {
            panic!("{:?} of {} {what}, and gets a fatal error: {error:?}", self.producer, self.id)
        })
    }

    /// Retries a request until it succeeds or gets a non-retriable error.
    async fn try_retry<T>(
        &mut self,
        what: &str,
        send: impl AsyncFn(&mut Self) -> Option<(ErrorCode, T)>,
    ) -> Result<T, ErrorCode> {
        loop {
            self.shared.set_activity(PROCESS, what);
            match send(self).await {
                Some((ErrorCode::None, granted)) => return Ok(granted),
                Some((ErrorCode::ConcurrentTransactions, _)) => {}
                Some((error, _)) if error.is_retriable() => {}
                Some((error, _)) => return Err(error),
                None => self.may_come_late = true,
            }
            self.shared.sleep_up_to(15).await;
        }
    }

    async fn init_producer_id(&mut self) -> Option<(ErrorCode, Producer)> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: TIMEOUT_MS,
            producer_id: Some(self.producer.id.0),
            producer_epoch: Some(self.producer.epoch),
        };
        let peer = self.leaders.coordinator_of(TRANSACTION_KEY, &self.id).await?;
        let response: InitProducerIdResponse = peer.request(&request, 4).await?;
        let producer =
            Producer { id: ProducerId(response.producer_id), epoch: response.producer_epoch };
        Some((ErrorCode::from_code(response.error_code), producer))
    }

    /// Adds a partition to the transaction, unless Produce does so.
    pub(crate) async fn add_partition(&mut self, (topic, partition): PartitionKey) {
        if self.protocol == Protocol::V2 {
            return;
        }
        let joins = AddPartitionsToTxnTopic { name: topic.to_owned(), partitions: vec![partition] };
        let request = AddPartitionsToTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer.id.0,
            producer_epoch: self.producer.epoch,
            topics: vec![joins],
            ..Default::default()
        };
        let send = async |me: &mut Self| {
            let peer = me.leaders.coordinator_of(TRANSACTION_KEY, &me.id).await?;
            let response: AddPartitionsToTxnResponse = peer.request(&request, 3).await?;
            Some((ErrorCode::from_code(response.results[0].partitions[0].error_code), ()))
        };
        self.retry(&format!("announces {topic}-{partition}"), send).await;
    }

    async fn send(&mut self, place: PartitionKey) -> Send {
        let value = self.shared.next_value();
        let (bytes, partition) = (self.shared.bytes_of(value), name_of(place.0, place.1));
        let build = |(producer, sequence)| batch_of(&bytes, Some((producer, sequence, true)));
        let offset = self.send_batch(place, build).await;
        self.shared.count(|outcome| {
            outcome.sent += 1;
            outcome.acknowledged += 1;
        });
        Send { partition, value, offset: Some(offset), acknowledged: true, input: None }
    }

    /// Sends a batch of one record, built from the producer and its sequence. Returns the offset.
    pub(crate) async fn send_batch(
        &mut self,
        place: PartitionKey,
        build: impl FnOnce((Producer, i32)) -> Vec<u8>,
    ) -> i64 {
        let sequence = self.sequences.entry(place).or_default();
        let batch = build((self.producer, *sequence));
        *sequence += 1;
        let version = if self.protocol == Protocol::V2 { 12 } else { 11 };
        let send = async |me: &mut Self| {
            let reported = match me.leaders.of(place.0, place.1).await {
                Some(peer) => peer.produce(version, Some(&me.id), -1, place, &batch).await,
                None => None,
            };
            if reported.is_none_or(|(error, _)| error != ErrorCode::None) {
                me.leaders.forget(place.0, place.1);
            }
            reported
        };
        self.retry(&format!("sends to {}", name_of(place.0, place.1)), send).await
    }

    pub(crate) async fn end(&mut self, committed: bool) -> Result<(), ErrorCode> {
        let request = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer.id.0,
            producer_epoch: self.producer.epoch,
            committed,
        };
        let version = if self.protocol == Protocol::V2 { 5 } else { 3 };
        let send = async |me: &mut Self| {
            let peer = me.leaders.coordinator_of(TRANSACTION_KEY, &me.id).await?;
            let response: EndTxnResponse = peer.request(&request, version).await?;
            let next =
                Producer { id: ProducerId(response.producer_id), epoch: response.producer_epoch };
            Some((ErrorCode::from_code(response.error_code), next))
        };
        let next = self.try_retry(if committed { "commits" } else { "aborts" }, send).await?;
        if self.protocol == Protocol::V2 {
            self.producer = next;
            self.sequences.clear();
        }
        Ok(())
    }
}
