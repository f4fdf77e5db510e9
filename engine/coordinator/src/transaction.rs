//! The state of one transactional id (its producer, transaction state and partitions), and the
//! transitions that depend only on that state.

use model::{ErrorCode, Producer, ProducerId};
use std::collections::{BTreeMap, BTreeSet};

/// The highest producer epoch in which a client may write. `i16::MAX` is reserved for the marker
/// that fences this epoch.
pub const EPOCH_LAST: i16 = i16::MAX - 1;

macro_rules! transaction_states {
    ($($(#[$doc:meta])* $name:ident = $code:literal;)*) => {
        /// The state of a transaction, with Kafka's names and codes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum TransactionState { $($(#[$doc])* $name = $code,)* }

        impl TransactionState {
            /// All states.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The name of the state in ListTransactions and DescribeTransactions responses.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)* }
            }
        }
    };
}

transaction_states! {
    /// No transaction has started since InitProducerId.
    Empty = 0;
    /// The transaction is open, and partitions can be added.
    Ongoing = 1;
    /// The commit is decided, but some partitions may not have the marker yet.
    PrepareCommit = 2;
    /// The abort is decided, but some partitions may not have the marker yet.
    PrepareAbort = 3;
    /// The last transaction committed, and all its markers are written.
    CompleteCommit = 4;
    /// The last transaction aborted, and all its markers are written.
    CompleteAbort = 5;
    /// The transactional id expired. Weir never writes this state; it writes a tombstone instead.
    Dead = 6;
    /// An intermediate state of Kafka's fencing. Weir never enters it, but tools may use it as a
    /// filter.
    PrepareEpochFence = 7;
}

impl TransactionState {
    pub(crate) fn code(self) -> i8 {
        self as i8
    }

    pub(crate) fn from_code(code: i8) -> Option<Self> {
        Self::ALL.iter().copied().find(|state| state.code() == code)
    }

    /// Whether the outcome is decided and the markers are being written.
    pub(crate) fn is_ending(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

/// The coordinator's metadata for one transactional id. All fields except `deadline` are persisted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Transaction {
    /// The current producer id and epoch.
    pub(crate) producer: Producer,
    /// The producer id that was replaced, as when its epochs were exhausted. It is kept to fence
    /// that producer and to recognize its retries.
    pub(crate) previous_id: Option<ProducerId>,
    /// The producer id that takes effect when the current transaction completes. It is set if the
    /// epochs are exhausted, or the producer ID is being retired.
    pub(crate) next_id: Option<ProducerId>,
    /// The epoch before a bump that the producer itself requested. InitProducerId with this epoch
    /// is a retry and is not fenced (KIP-360). It is cleared when a transaction starts or the
    /// producer is fenced.
    pub(crate) last_epoch: Option<i16>,
    pub(crate) timeout_ms: i32,
    pub(crate) state: TransactionState,
    pub(crate) partitions: BTreeSet<(String, i32)>,
    /// When the latest transaction started, in milliseconds since the Unix epoch. InitProducerId
    /// clears it.
    pub(crate) started_ms: Option<i64>,
    pub(crate) updated_ms: i64,
    /// The transaction version: 2 if the epoch is bumped with each transaction (KIP-890), and
    /// otherwise 0.
    pub(crate) client_version: i16,
    /// The monotonic time at which an ongoing transaction times out and is aborted. It is
    /// recomputed on loading.
    pub(crate) deadline: Option<u64>,
}

impl Transaction {
    pub(crate) fn new(producer: Producer, timeout_ms: i32, unix_ms: i64) -> Self {
        Self {
            producer,
            previous_id: None,
            next_id: None,
            last_epoch: None,
            timeout_ms,
            state: TransactionState::Empty,
            partitions: BTreeSet::new(),
            started_ms: None,
            updated_ms: unix_ms,
            client_version: 0,
            deadline: None,
        }
    }

    /// The transaction's partitions, grouped by topic.
    pub(crate) fn by_topic(&self) -> BTreeMap<&str, Vec<i32>> {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in &self.partitions {
            topics.entry(topic).or_default().push(*partition);
        }
        topics
    }

    /// Checks that the request's producer id and epoch are the current ones.
    pub(crate) fn check(&self, producer: Producer) -> Result<(), ErrorCode> {
        if Some(producer.id) == self.previous_id {
            // This producer id held the transactional id until it was replaced.
            return Err(ErrorCode::ProducerFenced);
        }
        if producer.id != self.producer.id {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }
        if producer.epoch != self.producer.epoch {
            return Err(ErrorCode::ProducerFenced);
        }
        Ok(())
    }

    /// Decides the outcome, by moving to `PrepareCommit` or `PrepareAbort`.
    ///
    /// With `bump_epoch`, the markers carry the next epoch, so that partitions reject late batches
    /// of this transaction. With `keeps_holder`, the same client continues in the new epoch;
    /// otherwise it is fenced. `fresh` is the producer id to switch to if the epochs are exhausted.
    pub(crate) fn prepare(
        &mut self,
        commit: bool,
        bump_epoch: bool,
        keeps_holder: bool,
        fresh: ProducerId,
        unix_ms: i64,
    ) {
        if self.state != TransactionState::Ongoing {
            // No transaction is open. Set a start time anyway, because Apache Kafka's coordinator
            // does not complete a transaction without one.
            self.started_ms = Some(unix_ms);
        }
        self.state =
            if commit { TransactionState::PrepareCommit } else { TransactionState::PrepareAbort };
        (self.deadline, self.updated_ms) = (None, unix_ms);
        if !bump_epoch {
            // A version 2 marker must carry a new epoch. Otherwise partitions would treat it as a
            // duplicate.
            self.client_version = 0;
        }
        if bump_epoch {
            if self.producer.epoch >= EPOCH_LAST {
                self.next_id = Some(fresh);
            }
            self.last_epoch = keeps_holder.then_some(self.producer.epoch);
            self.producer.epoch = self.producer.epoch.saturating_add(1);
        }
    }

    /// Completes the transaction after all markers are written, and switches to `next_id` if that
    /// is set.
    pub(crate) fn complete(&mut self, unix_ms: i64) {
        self.state = match self.state {
            TransactionState::PrepareCommit => TransactionState::CompleteCommit,
            _ => TransactionState::CompleteAbort,
        };
        if let Some(next) = self.next_id.take() {
            self.previous_id = Some(self.producer.id);
            self.producer = Producer { id: next, epoch: 0 };
        }
        self.partitions.clear();
        self.updated_ms = unix_ms;
    }

    /// The producer id and epoch that the client must use after this transaction.
    pub(crate) fn next_producer(&self) -> Producer {
        self.next_id.map_or(self.producer, |id| Producer { id, epoch: 0 })
    }
}
