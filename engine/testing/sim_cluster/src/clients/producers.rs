//! Simulated producers: idempotent ones, transactional ones in both of Kafka's protocols, and
//! consume-transform-produce workers that commit their offsets in the transaction.

use crate::clients::peer::{Peer, one_record};
use crate::clients::readers::seen;
use crate::protocol::Protocol;
use crate::shared::{
    IN, OUT, PLAIN, Phase, Shared, TOPICS, WORKERS, is_transient_error, name_of, tick,
};
use model::{BatchBuilder, Compression, ErrorCode, Producer, ProducerId};
use runtime::timer;
use sim::history::{Operation, Outcome as Ended, Send, Step};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use wire::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, AddPartitionsToTxnTopic, EndTxnRequest, EndTxnResponse,
    InitProducerIdRequest, InitProducerIdResponse, TxnOffsetCommitPartition,
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitTopic,
};

const TIMEOUT_MS: i32 = 120;
/// The fetch size of a consume-transform-produce worker. It is small, so that each transaction
/// processes only a few batches.
const WORK_BYTES: i32 = 700;

/// The reason why a producer stops.
enum StopReason {
    /// Another producer took its transactional ID, or its transaction timed out. It must
    /// reinitialize.
    Fenced,
    /// The producer's process has crashed.
    Crashed,
}

type ProducerResult<T> = Result<T, StopReason>;

/// The state of one simulated producer.
pub(crate) struct Client {
    shared: Rc<Shared>,
    peer: Peer,
    process: u64,
    /// The transactional ID, or `None` for a producer that is only idempotent.
    transactional_id: Option<String>,
    protocol: Protocol,
    producer: Producer,
    sequences: BTreeMap<(String, i32), i32>,
    step: Step,
    /// Set while a commit was requested and its outcome is unknown.
    in_doubt: bool,
}

/// Classifies an error code as success, a reason to stop, or `None` for a retry.
fn classify_error(error: ErrorCode) -> Option<ProducerResult<()>> {
    match error {
        ErrorCode::None => Some(Ok(())),
        ErrorCode::ProducerFenced
        | ErrorCode::InvalidProducerEpoch
        | ErrorCode::InvalidTxnState
        | ErrorCode::InvalidProducerIdMapping => Some(Err(StopReason::Fenced)),
        ErrorCode::ConcurrentTransactions | ErrorCode::UnstableOffsetCommit => None,
        error if is_transient_error(error) => None,
        error => panic!("a correct client got {error:?}"),
    }
}

impl Client {
    pub(crate) fn new(
        shared: &Rc<Shared>,
        process: u64,
        transactional_id: Option<String>,
        protocol: Protocol,
    ) -> Self {
        Self {
            shared: Rc::clone(shared),
            peer: Peer::new(shared),
            process,
            transactional_id,
            protocol,
            producer: Producer { id: ProducerId(-1), epoch: -1 },
            sequences: BTreeMap::new(),
            step: Step::default(),
            in_doubt: false,
        }
    }

    fn id(&self) -> &str {
        self.transactional_id.as_deref().expect("the client is transactional")
    }

    fn is_v2(&self) -> bool {
        self.protocol == Protocol::V2
    }

    /// Retries a request, with a backoff, until it succeeds or the producer must stop.
    async fn retry<T>(
        &mut self,
        what: &str,
        send: impl AsyncFn(&mut Self) -> Option<(ErrorCode, T)>,
    ) -> ProducerResult<T> {
        loop {
            self.shared.set_activity(self.process, what);
            // The process may crash between any two requests.
            if self.shared.in_fault_phase() && self.shared.one_in(400) {
                return Err(StopReason::Crashed);
            }
            let response = send(self).await;
            if let Some((error, value)) = response {
                match classify_error(error) {
                    Some(Ok(())) => return Ok(value),
                    Some(Err(StopReason::Fenced)) => {
                        self.shared.count(|outcome| outcome.fenced += 1);
                        return Err(StopReason::Fenced);
                    }
                    Some(Err(ends)) => return Err(ends),
                    None => self.shared.count(|outcome| outcome.refused_for_now += 1),
                }
            }
            self.shared.sleep_up_to(8).await;
        }
    }

    async fn init(&mut self) -> ProducerResult<()> {
        let request = InitProducerIdRequest {
            transactional_id: self.transactional_id.clone(),
            transaction_timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        let send = async |client: &mut Self| {
            let response: InitProducerIdResponse = client.peer.request(&request, 4).await?;
            let id = ProducerId(response.producer_id);
            let producer = Producer { id, epoch: response.producer_epoch };
            Some((ErrorCode::from_code(response.error_code), producer))
        };
        self.producer = self.retry("asks for its producer id", send).await?;
        self.sequences.clear();
        Ok(())
    }

    /// Sends one record, retrying until it is acknowledged.
    async fn send(
        &mut self,
        topic: &str,
        partition: i32,
        input: Option<(String, i64)>,
    ) -> ProducerResult<()> {
        let value = self.shared.next_value();
        let sequence = self.sequences.entry((topic.to_owned(), partition)).or_default();
        let mut builder = BatchBuilder::default();
        builder.begin(0);
        builder.set_producer(self.producer, *sequence, self.transactional_id.is_some());
        *sequence += 1;
        let mut bytes = value.to_be_bytes().to_vec();
        bytes.resize(8 + self.shared.below(300) as usize, value as u8);
        builder.push(0, None, Some(&bytes), &[]);
        let codec = [Compression::None, Compression::Lz4][self.shared.below(2) as usize];
        let batch = builder.finish(codec).to_vec();
        self.shared.count(|outcome| {
            outcome.sent += 1;
            outcome.outputs += u64::from(input.is_some());
        });
        let name = name_of(topic, partition);
        let send = Send { partition: name, value, offset: None, acknowledged: false, input };
        self.step.operations.push(Operation::Send(send));
        let version = if self.is_v2() { 12 } else { 11 };
        let id = self.transactional_id.clone();
        let ask = async |client: &mut Self| {
            client.peer.produce(version, id.as_deref(), -1, (topic, partition), &batch).await
        };
        let base = self.retry("sends", ask).await?;
        let Some(Operation::Send(send)) = self.step.operations.last_mut() else {
            unreachable!("pushed above");
        };
        (send.offset, send.acknowledged) = (Some(base), true);
        self.shared.count(|outcome| outcome.acknowledged += 1);
        Ok(())
    }

    /// Adds a partition to the transaction, if the protocol version requires that.
    async fn add_partition(&mut self, topic: &str, partition: i32) -> ProducerResult<()> {
        if self.is_v2() || self.transactional_id.is_none() {
            return Ok(());
        }
        let joins = AddPartitionsToTxnTopic { name: topic.to_owned(), partitions: vec![partition] };
        let request = AddPartitionsToTxnRequest {
            transactional_id: self.id().to_owned(),
            producer_id: self.producer.id.0,
            producer_epoch: self.producer.epoch,
            topics: vec![joins],
            ..Default::default()
        };
        let send = async |client: &mut Self| {
            let response: AddPartitionsToTxnResponse = client.peer.request(&request, 3).await?;
            Some((ErrorCode::from_code(response.results[0].partitions[0].error_code), ()))
        };
        self.retry("announces a partition", send).await
    }

    async fn end(&mut self, commit: bool) -> ProducerResult<()> {
        self.step.commit = commit.then(tick);
        self.in_doubt = commit;
        let request = EndTxnRequest {
            transactional_id: self.id().to_owned(),
            producer_id: self.producer.id.0,
            producer_epoch: self.producer.epoch,
            committed: commit,
        };
        let version = if self.is_v2() { 5 } else { 3 };
        let send = async |client: &mut Self| {
            let response: EndTxnResponse = client.peer.request(&request, version).await?;
            let id = ProducerId(response.producer_id);
            let next = Producer { id, epoch: response.producer_epoch };
            Some((ErrorCode::from_code(response.error_code), next))
        };
        let next = self.retry("ends its transaction", send).await?;
        if self.is_v2() {
            self.producer = next;
            self.sequences.clear();
        }
        self.finish_step(Some(if commit { Ended::Committed } else { Ended::Aborted }));
        Ok(())
    }

    /// Ends the current `Step` (the sends and polls since the last call, usually one transaction),
    /// and records it with its outcome for the final checker.
    fn finish_step(&mut self, outcome: Option<Ended>) {
        let step = std::mem::take(&mut self.step);
        let in_doubt = std::mem::take(&mut self.in_doubt);
        if step.operations.is_empty() {
            return;
        }
        let transactional = self.transactional_id.is_some();
        let outcome = match outcome {
            _ if !transactional => Ended::Unknown,
            Some(outcome) => outcome,
            None if in_doubt => Ended::Unknown,
            None => Ended::Aborted,
        };
        self.shared.count(|counts| match outcome {
            Ended::Committed => counts.committed += 1,
            Ended::Aborted => counts.aborted += 1,
            Ended::Unknown => counts.unknown += 1,
        });
        let end = Some(tick());
        self.shared.record_step(Step {
            process: self.process,
            transactional,
            outcome,
            end,
            ..step
        });
    }

    /// Produces until the fault phase ends.
    pub(crate) async fn produce_on(mut self) {
        while self.shared.in_fault_phase() {
            let ended = self.produce_until_fenced().await;
            self.finish_step(None);
            match ended {
                Ok(()) => break,
                Err(StopReason::Crashed) => self.peer.close(),
                // Without a pause, two producers with the same transactional ID would only fence
                // each other.
                Err(StopReason::Fenced) => self.shared.sleep_up_to(100).await,
            }
        }
        self.finish_step(None);
    }

    async fn produce_until_fenced(&mut self) -> ProducerResult<()> {
        self.init().await?;
        while self.shared.in_fault_phase() {
            self.step.start = Some(tick());
            let mut announced = Vec::new();
            for _ in 0..=self.shared.below(4) {
                let (topic, partitions) = match &self.transactional_id {
                    Some(_) => TOPICS[self.shared.below(2) as usize],
                    None => TOPICS[2],
                };
                // Every record in the topic `OUT` must derive from a consumed input record, so this
                // producer writes to the topic `IN` or `PLAIN`.
                let topic = if topic == OUT { PLAIN } else { topic };
                let partition = self.shared.below(partitions.min(2) as u64) as i32;
                if !announced.contains(&(topic, partition)) {
                    announced.push((topic, partition));
                    self.add_partition(topic, partition).await?;
                }
                self.send(topic, partition, None).await?;
            }
            if self.transactional_id.is_some() {
                let commit = !self.shared.one_in(5);
                self.end(commit).await?;
            } else {
                self.finish_step(None);
            }
            self.shared.sleep_up_to(6).await;
        }
        Ok(())
    }

    /// Runs a consume-transform-produce worker until each record of partition `input` has an output
    /// record. If `backoffs` is set, the worker stops earlier, when the simulation stops injecting
    /// faults.
    pub(crate) async fn work_on(mut self, input: i32, backoffs: bool) {
        loop {
            let ended = self.work_until_fenced(input, backoffs).await;
            self.finish_step(None);
            match ended {
                Ok(()) => return,
                Err(StopReason::Crashed) => self.peer.close(),
                Err(StopReason::Fenced) => self.shared.sleep_up_to(100).await,
            }
        }
    }

    async fn work_until_fenced(&mut self, input: i32, backoffs: bool) -> ProducerResult<()> {
        let is_over = |shared: &Shared| backoffs && !shared.in_fault_phase();
        if is_over(&self.shared) {
            return Ok(());
        }
        self.init().await?;
        while !is_over(&self.shared) {
            let from = self.committed(input).await?;
            self.shared.set_activity(self.process, format!("looks for work from {from}"));
            let drains = self.shared.phase.get() == Phase::Draining;
            let Some(mut got) = self.peer.fetch(IN, &[(input, from)], true, WORK_BYTES).await
            else {
                self.shared.sleep_up_to(10).await;
                continue;
            };
            let got = got.remove(0);
            if got.error != ErrorCode::None {
                assert!(is_transient_error(got.error), "{:?}", got.error);
                self.shared.sleep_up_to(10).await;
                continue;
            }
            if got.next == from {
                if drains && from == got.high_watermark {
                    return Ok(());
                }
                self.shared.sleep_up_to(10).await;
                continue;
            }
            self.step.start = Some(tick());
            self.step.operations.push(Operation::Assign(vec![(name_of(IN, input), None)]));
            let records = seen(IN, &got);
            let at = Some(tick());
            self.step.operations.push(Operation::Poll { records, uncommitted: false, at });
            let mut announced = Vec::new();
            for (offset, _) in &got.records {
                let partition = (offset % i64::from(TOPICS[1].1)) as i32;
                if !announced.contains(&partition) {
                    announced.push(partition);
                    self.add_partition(OUT, partition).await?;
                }
                self.send(OUT, partition, Some((name_of(IN, input), *offset))).await?;
            }
            self.commit_offset(input, got.next).await?;
            let commit = !(self.shared.in_fault_phase() && self.shared.one_in(8));
            self.end(commit).await?;
            self.shared.sleep_up_to(6).await;
        }
        Ok(())
    }

    /// The group's committed offset for an input partition.
    async fn committed(&mut self, input: i32) -> ProducerResult<i64> {
        let send = async |client: &mut Self| client.peer.committed(WORKERS, IN, input).await;
        self.retry("asks where its group is", send).await
    }

    async fn commit_offset(&mut self, input: i32, offset: i64) -> ProducerResult<()> {
        let (producer_id, producer_epoch) = (self.producer.id.0, self.producer.epoch);
        if !self.is_v2() {
            let request = AddOffsetsToTxnRequest {
                transactional_id: self.id().to_owned(),
                producer_id,
                producer_epoch,
                group_id: WORKERS.to_owned(),
            };
            let send = async |client: &mut Self| {
                let response: AddOffsetsToTxnResponse = client.peer.request(&request, 3).await?;
                Some((ErrorCode::from_code(response.error_code), ()))
            };
            self.retry("announces offsets", send).await?;
        }
        let partition = TxnOffsetCommitPartition {
            partition_index: input,
            committed_offset: offset,
            ..Default::default()
        };
        let request = TxnOffsetCommitRequest {
            transactional_id: self.id().to_owned(),
            group_id: WORKERS.to_owned(),
            producer_id,
            producer_epoch,
            topics: vec![TxnOffsetCommitTopic {
                name: IN.to_owned(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let version = if self.is_v2() { 5 } else { 3 };
        let send = async |client: &mut Self| {
            let response: TxnOffsetCommitResponse = client.peer.request(&request, version).await?;
            Some((ErrorCode::from_code(response.topics[0].partitions[0].error_code), ()))
        };
        self.retry("commits offsets", send).await
    }
}

/// Produces without a producer ID and without retries. Every acknowledged record must survive.
pub(crate) async fn send_plainly(shared: Rc<Shared>, process: u64, acks: i16) {
    let mut peer = Peer::new(&shared);
    while shared.in_fault_phase() {
        let value = shared.next_value();
        let partition = shared.below(TOPICS[2].1 as u64) as i32;
        let batch = one_record(value);
        shared.set_activity(process, "sends plainly");
        let response = peer.produce(9, None, acks, (PLAIN, partition), &batch).await;
        let acknowledged = response.filter(|(error, _)| *error == ErrorCode::None);
        shared.count(|outcome| {
            outcome.sent += 1;
            outcome.acknowledged += u64::from(acknowledged.is_some());
        });
        let send = Send {
            partition: name_of(PLAIN, partition),
            value,
            offset: acknowledged.map(|(_, base)| base),
            acknowledged: acknowledged.is_some(),
            input: None,
        };
        let operations = vec![Operation::Send(send)];
        shared.record_step(Step { process, operations, end: Some(tick()), ..Step::default() });
        timer::sleep(Duration::from_micros(shared.below(8_000))).await;
    }
}
