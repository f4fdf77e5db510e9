//! The transaction coordinator for one partition of `__transaction_state`: producer fencing, the
//! partitions of each transaction, and commit and abort (KIP-98, KIP-360, KIP-588, KIP-664,
//! KIP-890).
//!
//! A transaction ends in two phases. The outcome is decided once the `PrepareCommit` or
//! `PrepareAbort` record is durable. The client then gets its response, and every partition gets a
//! marker. Finally, `complete` records the completion. A coordinator that loads a prepared
//! transaction sends its markers again.

use crate::log_record::LogRecord;
use crate::step::Now;
use crate::transaction::{EPOCH_LAST, Transaction, TransactionState};
use crate::transaction_records::{read_transaction, transaction_record};
use model::{ErrorCode, Marker, Producer, ProducerId};
use std::collections::{BTreeMap, BTreeSet};
use wire::WireError;
use wire::messages::{DescribedTransaction, ListedTransaction, TransactionTopic};

/// The limits that apply to all transactions.
#[derive(Clone, Debug)]
pub struct TransactionConfig {
    /// The longest transaction timeout that a client may request (`transaction.max.timeout.ms`).
    pub timeout_ms_max: i32,
    /// An idle transactional id is deleted after this time (`transactional.id.expiration.ms`).
    pub id_expiration_ms: i64,
    /// The maximum number of transactional ids in one partition of `__transaction_state`.
    pub ids_max: usize,
}

/// A transaction whose outcome is decided, and whose marker must be written to each of its
/// partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingMarkers {
    /// The transactional id.
    pub transactional_id: String,
    /// The marker to write.
    pub marker: Marker,
    /// When the outcome was decided, in milliseconds since the Unix epoch. Every marker gets this
    /// timestamp, so that a restore can keep or drop the transaction as a whole.
    pub decided_ms: i64,
    /// The topic name and index of each partition that needs the marker.
    pub partitions: Vec<(String, i32)>,
    /// 2 if the marker carries a bumped epoch, in which the transaction wrote no records
    /// (KIP-1228).
    pub transaction_version: i8,
    /// The load generation of the coordinator that created this value.
    load_generation: i32,
}

/// The side effects of coordinator calls. The caller must not send any response or marker before
/// these records are durable.
#[derive(Debug, Default)]
pub struct TransactionEffects {
    /// The records to append, in this order.
    pub records: Vec<LogRecord>,
    /// The transactions whose markers must be written.
    pub pending_markers: Vec<PendingMarkers>,
}

/// The transaction protocol version that a request uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientVersion {
    /// The producer keeps its epoch across transactions.
    V1,
    /// Each transaction bumps the producer epoch, and partitions are added implicitly on the first
    /// write (KIP-890).
    V2,
}

/// The state machine for the transactional ids of one partition of `__transaction_state`. It does
/// no I/O: the caller collects the records and markers with `take_effects`.
pub struct TransactionCoordinator {
    config: TransactionConfig,
    transactions: BTreeMap<String, Transaction>,
    deadlines: BTreeSet<(u64, String)>,
    /// The transactional ids whose latest record may be lost.
    outdated: BTreeSet<String>,
    effects: TransactionEffects,
    /// The coordinator epoch that markers carry. It increases with each change of coordinator.
    epoch: i32,
    load_generation: i32,
}

impl TransactionCoordinator {
    /// Creates a coordinator without transactional ids. `epoch` must be higher than that of any
    /// earlier coordinator of the partition, unless this is a reload (see `with_load_generation`).
    #[must_use]
    pub fn new(config: TransactionConfig, epoch: i32) -> Self {
        Self {
            config,
            transactions: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            outdated: BTreeSet::new(),
            effects: TransactionEffects::default(),
            epoch,
            load_generation: 0,
        }
    }

    /// Sets the load generation, which distinguishes reloads of the log within one coordinator
    /// epoch. Markers from another generation are not current.
    #[must_use]
    pub fn with_load_generation(self, load_generation: i32) -> Self {
        Self { load_generation, ..self }
    }

    /// Returns and clears the effects accumulated since the last call.
    pub fn take_effects(&mut self) -> TransactionEffects {
        std::mem::take(&mut self.effects)
    }

    /// Applies a record read from the log. A record with an unknown key version is skipped.
    ///
    /// # Errors
    /// The key or value is malformed, or the value has an unsupported version.
    pub fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), WireError> {
        let Some((id, transaction)) = read_transaction(key, value)? else { return Ok(()) };
        // The other states can follow from an outdated record without a request of the producer.
        let confirmed = [TransactionState::Empty, TransactionState::Ongoing];
        if transaction.as_ref().is_none_or(|one| confirmed.contains(&one.state)) {
            self.outdated.remove(&id);
        }
        match transaction {
            Some(transaction) => self.transactions.insert(id, transaction),
            None => self.transactions.remove(&id),
        };
        Ok(())
    }

    /// Records that the log has lost records at this point of the replay. Partitions may have seen
    /// later epochs and would fence the next producers, so those get new producer ids.
    pub fn on_lost_records(&mut self) {
        if self.outdated.len() < self.transactions.len() {
            self.outdated = self.transactions.keys().cloned().collect();
        }
    }

    /// Completes loading after replay. Restarts the timeouts of ongoing transactions, and resends
    /// the markers of prepared transactions.
    pub fn on_loaded(&mut self, now: Now) {
        let ids: Vec<String> = self.transactions.keys().cloned().collect();
        for id in ids {
            let transaction = &self.transactions[&id];
            if transaction.state == TransactionState::Ongoing {
                // Clamp the remaining time between zero and the full timeout, because the wall
                // clock may have jumped.
                let timeout = i64::from(transaction.timeout_ms.max(0));
                let left = (transaction.started_ms.unwrap_or(-1).saturating_add(timeout))
                    .saturating_sub(now.unix_ms)
                    .clamp(0, timeout);
                self.set_deadline(&id, Some(now.ms + left as u64));
            } else if transaction.state.is_ending() {
                self.queue_markers(&id);
            }
        }
    }

    /// The number of transactional ids.
    #[must_use]
    pub fn count(&self) -> usize {
        self.transactions.len()
    }

    /// The time at which `on_time` must next be called, in monotonic milliseconds.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Aborts the transactions that have timed out, and fences their producers. `fresh` allocates a
    /// producer id for a producer whose epochs are exhausted. If it returns `None`, the abort is
    /// retried a second later.
    pub fn on_time(&mut self, now: Now, mut fresh: impl FnMut() -> Option<ProducerId>) {
        const RETRY_MS: u64 = 1000;
        while let Some((at, id)) = self.deadlines.first().cloned() {
            if at > now.ms {
                break;
            }
            let producer = self.transactions[&id].producer;
            match if producer.epoch >= EPOCH_LAST { fresh() } else { Some(producer.id) } {
                Some(next) => self.prepare(now, &id, false, true, false, next),
                None => self.set_deadline(&id, Some(now.ms + RETRY_MS)),
            }
        }
    }

    /// Deletes the transactional ids that have no open transaction and have not been updated for
    /// `id_expiration_ms`.
    pub fn expire(&mut self, now: Now) {
        let limit = now.unix_ms.saturating_sub(self.config.id_expiration_ms);
        let is_old = |(id, t): (&String, &Transaction)| {
            let idle = t.state != TransactionState::Ongoing && !t.state.is_ending();
            (idle && t.updated_ms <= limit).then(|| id.clone())
        };
        let old: Vec<String> = self.transactions.iter().filter_map(is_old).collect();
        for id in old {
            self.transactions.remove(&id);
            self.effects.records.push(transaction_record(&id, None));
        }
    }

    fn set_deadline(&mut self, id: &str, deadline: Option<u64>) {
        let transaction =
            self.transactions.get_mut(id).expect("the caller has checked that it exists");
        if let Some(before) = std::mem::replace(&mut transaction.deadline, deadline) {
            self.deadlines.remove(&(before, id.to_owned()));
        }
        if let Some(at) = deadline {
            self.deadlines.insert((at, id.to_owned()));
        }
    }

    fn store(&mut self, id: &str) {
        self.effects.records.push(transaction_record(id, self.transactions.get(id)));
    }

    fn queue_markers(&mut self, id: &str) {
        let transaction = &self.transactions[id];
        self.effects.pending_markers.push(PendingMarkers {
            transactional_id: id.to_owned(),
            marker: Marker {
                producer: transaction.producer,
                commit: transaction.state == TransactionState::PrepareCommit,
                coordinator_epoch: self.epoch,
            },
            decided_ms: transaction.updated_ms,
            partitions: transaction.partitions.iter().cloned().collect(),
            transaction_version: transaction.client_version.clamp(0, 2) as i8,
            load_generation: self.load_generation,
        });
    }

    fn prepare(
        &mut self,
        now: Now,
        id: &str,
        commit: bool,
        bump_epoch: bool,
        keeps_holder: bool,
        fresh: ProducerId,
    ) {
        self.set_deadline(id, None);
        let transaction =
            self.transactions.get_mut(id).expect("the caller has checked that it exists");
        transaction.prepare(commit, bump_epoch, keeps_holder, fresh, now.unix_ms);
        self.store(id);
        self.queue_markers(id);
    }

    /// Handles InitProducerId: a new producer takes over the transactional id, or the current one
    /// requests an epoch bump by passing its id and epoch as `expected` (KIP-360). `fresh` is an
    /// unused producer id.
    ///
    /// # Errors
    /// Kafka's error codes. `ConcurrentTransactions` means that the previous transaction is still
    /// being aborted or completed, and the client must retry.
    pub fn init_producer_id(
        &mut self,
        now: Now,
        id: &str,
        timeout_ms: i32,
        expected: Option<Producer>,
        fresh: ProducerId,
    ) -> Result<Producer, ErrorCode> {
        if id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        if timeout_ms <= 0 || timeout_ms > self.config.timeout_ms_max {
            return Err(ErrorCode::InvalidTransactionTimeout);
        }
        let Some(transaction) = self.transactions.get_mut(id) else {
            return self.register_id(now, id, timeout_ms, fresh);
        };
        let is_exhausted = |epoch: i16| epoch >= EPOCH_LAST;
        let expected = expected.filter(|stated| is_real_producer(*stated, transaction.producer));
        if let Some(expected) = expected {
            let is_retry_after_rotation = Some(expected.id) == transaction.previous_id
                && is_exhausted(expected.epoch)
                && transaction.producer.epoch == 0;
            if expected.id != transaction.producer.id && !is_retry_after_rotation {
                return Err(ErrorCode::ProducerFenced);
            }
        }
        match transaction.state {
            state if state.is_ending() => return Err(ErrorCode::ConcurrentTransactions),
            TransactionState::Ongoing => {
                if expected.is_some_and(|expected| expected != transaction.producer) {
                    return Err(ErrorCode::ProducerFenced);
                }
                // A producer that sent the current epoch will retry with that same epoch, so the
                // abort must not fence it.
                self.prepare(now, id, false, true, expected.is_some(), fresh);
                return Err(ErrorCode::ConcurrentTransactions);
            }
            _ => {}
        }
        let current = transaction.producer;
        let is_outdated = expected.is_none() && self.outdated.remove(id);
        match expected {
            // A retry whose response was lost gets the current producer without another bump.
            Some(expected)
                if expected != current
                    && (expected.id == current.id
                        && Some(expected.epoch) == transaction.last_epoch
                        || Some(expected.id) == transaction.previous_id) => {}
            Some(expected) if expected.epoch != current.epoch => {
                return Err(ErrorCode::ProducerFenced);
            }
            _ if is_exhausted(current.epoch) || is_outdated => {
                transaction.previous_id = Some(current.id);
                transaction.producer = Producer { id: fresh, epoch: 0 };
                transaction.last_epoch = None;
            }
            _ => {
                transaction.producer.epoch += 1;
                transaction.last_epoch = expected.map(|expected| expected.epoch);
            }
        }
        transaction.state = TransactionState::Empty;
        transaction.started_ms = None;
        transaction.timeout_ms = timeout_ms;
        transaction.updated_ms = now.unix_ms;
        let producer = transaction.producer;
        self.store(id);
        Ok(producer)
    }

    /// Registers a transactional id on its first use.
    fn register_id(
        &mut self,
        now: Now,
        id: &str,
        timeout_ms: i32,
        fresh: ProducerId,
    ) -> Result<Producer, ErrorCode> {
        if self.transactions.len() >= self.config.ids_max {
            // The limit is needed because clients can create transactional ids at no cost.
            return Err(ErrorCode::PolicyViolation);
        }
        let producer = Producer { id: fresh, epoch: 0 };
        let transaction = Transaction::new(producer, timeout_ms, now.unix_ms);
        self.transactions.insert(id.to_owned(), transaction);
        self.store(id);
        Ok(producer)
    }

    /// Adds partitions to the producer's transaction, and starts the transaction if none is open.
    ///
    /// # Errors
    /// Kafka's AddPartitionsToTxn error codes.
    pub fn add_partitions(
        &mut self,
        now: Now,
        id: &str,
        producer: Producer,
        partitions: &[(String, i32)],
        version: ClientVersion,
    ) -> Result<(), ErrorCode> {
        if id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        let transaction =
            self.transactions.get_mut(id).ok_or(ErrorCode::InvalidProducerIdMapping)?;
        transaction.check(producer)?;
        if transaction.state.is_ending() {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        let is_new = |partition: &(String, i32)| !transaction.partitions.contains(partition);
        let begins = transaction.state != TransactionState::Ongoing;
        if !begins && !partitions.iter().any(is_new) {
            return Ok(());
        }
        transaction.partitions.extend(partitions.iter().cloned());
        transaction.updated_ms = now.unix_ms;
        transaction.client_version = if version == ClientVersion::V2 { 2 } else { 0 };
        if begins {
            transaction.state = TransactionState::Ongoing;
            transaction.started_ms = Some(now.unix_ms);
            // The producer has used its current epoch, so a retry of the earlier bump is no longer
            // valid.
            transaction.last_epoch = None;
            let deadline = now.ms + transaction.timeout_ms.max(0) as u64;
            self.set_deadline(id, Some(deadline));
        }
        self.store(id);
        Ok(())
    }

    /// Verifies that the partition belongs to the producer's open transaction (KIP-890).
    ///
    /// # Errors
    /// Kafka's error codes: the producer is not the current one, the transaction is ending, or it
    /// does not include the partition.
    pub fn verify(
        &self,
        id: &str,
        producer: Producer,
        partition: &(String, i32),
    ) -> Result<(), ErrorCode> {
        let transaction = self.transactions.get(id).ok_or(ErrorCode::InvalidProducerIdMapping)?;
        transaction.check(producer)?;
        if transaction.state.is_ending() {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        let is_in = transaction.state == TransactionState::Ongoing
            && transaction.partitions.contains(partition);
        if is_in { Ok(()) } else { Err(ErrorCode::InvalidTxnState) }
    }

    /// Handles EndTxn. Returns the producer id and epoch that the client must use next.
    ///
    /// # Errors
    /// Kafka's EndTxn error codes.
    pub fn end(
        &mut self,
        now: Now,
        id: &str,
        producer: Producer,
        commit: bool,
        version: ClientVersion,
        fresh: ProducerId,
    ) -> Result<Producer, ErrorCode> {
        if id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        let transaction =
            self.transactions.get_mut(id).ok_or(ErrorCode::InvalidProducerIdMapping)?;
        let (state, current) = (transaction.state, transaction.producer);
        let matching = match state {
            TransactionState::PrepareCommit | TransactionState::CompleteCommit => commit,
            TransactionState::PrepareAbort | TransactionState::CompleteAbort => !commit,
            _ => true,
        };
        // In transaction version 2, a retry carries the epoch from before the bump. A request with
        // the current epoch is a new one.
        let has_ended = !matches!(state, TransactionState::Empty | TransactionState::Ongoing);
        let is_retry = version == ClientVersion::V2
            && has_ended
            && (producer.id == current.id && producer.epoch.checked_add(1) == Some(current.epoch)
                || Some(producer.id) == transaction.previous_id
                    && producer.epoch >= EPOCH_LAST
                    && current.epoch == 0);
        if !is_retry {
            transaction.check(producer)?;
        }
        // Without `last_epoch`, the abort came from a timeout or a new producer. Kafka Streams
        // recovers from being fenced, but stops on Kafka 4.4's `InvalidTxnState` (KAFKA-20785).
        if is_retry && commit && !matching && transaction.last_epoch.is_none() {
            return Err(ErrorCode::ProducerFenced);
        }
        let invalid = Err(ErrorCode::InvalidTxnState);
        match state {
            TransactionState::Ongoing => {
                let bump_epoch = version == ClientVersion::V2;
                self.prepare(now, id, commit, bump_epoch, true, fresh);
                Ok(self.transactions[id].next_producer())
            }
            _ if state.is_ending() => {
                // Only the client that ended this transaction knows the new epoch, so this request
                // is about the next transaction and must be retried.
                let is_next = version == ClientVersion::V2 && !is_retry;
                if matching || is_next { Err(ErrorCode::ConcurrentTransactions) } else { invalid }
            }
            TransactionState::CompleteCommit | TransactionState::CompleteAbort
                if version == ClientVersion::V1 || is_retry =>
            {
                if matching {
                    Ok(current)
                } else {
                    invalid
                }
            }
            // No transaction is open. A version 2 client cannot know whether a partition was added,
            // so it may abort anyway.
            _ if version == ClientVersion::V2 && !commit => {
                self.prepare(now, id, false, true, true, fresh);
                Ok(self.transactions[id].next_producer())
            }
            _ => invalid,
        }
    }

    /// Records that all markers of this transaction are written. Does nothing if they are no longer
    /// current.
    pub fn complete(&mut self, now: Now, ending: &PendingMarkers) {
        if self.is_current(ending) {
            let transaction = self.transactions.get_mut(&ending.transactional_id);
            transaction
                .expect("current markers imply a known transactional id")
                .complete(now.unix_ms);
            self.store(&ending.transactional_id);
        }
    }

    /// Whether these markers belong to this coordinator epoch and load generation, and their
    /// transaction is still prepared. The writer of stale markers must stop, because they could end
    /// a later transaction.
    #[must_use]
    pub fn is_current(&self, ending: &PendingMarkers) -> bool {
        let known = self.transactions.get(&ending.transactional_id);
        ending.marker.coordinator_epoch == self.epoch
            && ending.load_generation == self.load_generation
            && known.is_some_and(|transaction| {
                transaction.state.is_ending() && transaction.producer == ending.marker.producer
            })
    }

    /// Whether the outcome of this id's transaction is decided and its markers are being written.
    #[must_use]
    pub fn is_ending(&self, id: &str) -> bool {
        self.transactions.get(id).is_some_and(|transaction| transaction.state.is_ending())
    }

    /// Whether the coordinator has yet to send a marker for this producer epoch to the partition.
    #[must_use]
    pub fn owes_marker(&self, id: &str, producer: Producer, partition: &(String, i32)) -> bool {
        self.transactions.get(id).is_some_and(|one| {
            let bumps = i32::from(one.producer.epoch) - i32::from(producer.epoch);
            (0..=one.state.is_ending().into()).contains(&bumps)
                && one.partitions.contains(partition)
        })
    }

    /// Fences a producer whose decision is lost, and gives its transactional ID the producer ID
    /// `fresh`. No later marker can then end the undecided transaction. An ongoing transaction is
    /// aborted, and one that is ending must complete before another call.
    pub fn retire(&mut self, now: Now, id: &str, producer: Producer, fresh: ProducerId) {
        let held = self.transactions.get_mut(id).filter(|one| one.producer.id == producer.id);
        let Some(transaction) = held.filter(|one| !one.state.is_ending()) else { return };
        if transaction.state == TransactionState::Ongoing {
            // The state log may have lost epochs that the partitions know.
            transaction.producer = transaction.producer.max(producer);
            transaction.next_id = Some(fresh);
            return self.prepare(now, id, false, true, false, fresh);
        }
        let renewed = Producer { id: fresh, epoch: 0 };
        *transaction = Transaction::new(renewed, transaction.timeout_ms, now.unix_ms);
        transaction.previous_id = Some(producer.id);
        self.store(id);
    }

    /// Lists the transactional ids that match all filters: state, producer id, and more than
    /// `running_ms` since the start. An empty or negative filter matches everything.
    #[must_use]
    pub fn list(
        &self,
        now: Now,
        states: &[TransactionState],
        producers: &BTreeSet<i64>,
        running_ms: i64,
    ) -> Vec<ListedTransaction> {
        let wanted = |t: &Transaction| {
            // As in Kafka, an id without a transaction has start time -1, so it passes the duration
            // filter.
            let never_ran = t.state == TransactionState::Empty;
            let started_ms = t.started_ms.filter(|_| !never_ran);
            let lasted_ms = now.unix_ms.saturating_sub(started_ms.unwrap_or(-1));
            (states.is_empty() || states.contains(&t.state))
                && (producers.is_empty() || producers.contains(&t.producer.id.0))
                && (running_ms < 0 || lasted_ms > running_ms)
        };
        let shown = |(id, t): (&String, &Transaction)| ListedTransaction {
            transactional_id: id.clone(),
            producer_id: t.producer.id.0,
            transaction_state: t.state.name().into(),
        };
        self.transactions.iter().filter(|(_, t)| wanted(t)).map(shown).collect()
    }

    /// The start of the oldest transaction that has not completed, in ms since the Unix epoch.
    #[must_use]
    pub fn oldest_start_ms(&self) -> Option<i64> {
        use TransactionState::{Ongoing, PrepareAbort, PrepareCommit};
        let is_open = |t: &&Transaction| matches!(t.state, Ongoing | PrepareCommit | PrepareAbort);
        self.transactions.values().filter(is_open).filter_map(|t| t.started_ms).min()
    }

    /// Describes a transactional id for DescribeTransactions.
    #[must_use]
    pub fn describe(&self, id: &str) -> DescribedTransaction {
        let Some(transaction) = self.transactions.get(id) else {
            let error = if id.is_empty() {
                ErrorCode::InvalidRequest
            } else {
                ErrorCode::TransactionalIdNotFound
            };
            return DescribedTransaction {
                error_code: error.code(),
                transactional_id: id.to_owned(),
                ..Default::default()
            };
        };
        let topic = |(topic, partitions): (&str, Vec<i32>)| TransactionTopic {
            topic: topic.to_owned(),
            partitions,
        };
        DescribedTransaction {
            error_code: 0,
            transactional_id: id.to_owned(),
            transaction_state: transaction.state.name().into(),
            transaction_timeout_ms: transaction.timeout_ms,
            transaction_start_time_ms: transaction.started_ms,
            producer_id: transaction.producer.id.0,
            producer_epoch: transaction.producer.epoch,
            topics: transaction.by_topic().into_iter().map(topic).collect(),
        }
    }

    /// The coordinator epoch that markers carry.
    #[must_use]
    pub fn epoch(&self) -> i32 {
        self.epoch
    }
}

/// Whether the producer in an InitProducerId request is real. Some clients send id 0 and epoch 0 to
/// mean none, but Apache Kafka's brokers also allocate id 0. That pair therefore counts only if the
/// holder has id 0.
fn is_real_producer(stated: Producer, holder: Producer) -> bool {
    stated.id.0 > 0 || stated.epoch > 0 || stated.id == holder.id
}

#[cfg(test)]
mod tests;
