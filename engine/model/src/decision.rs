//! Finds the coordinator's decision for a transaction whose marker a partition may have lost.
//!
//! With transaction version 2, the producer epoch identifies a transaction. Otherwise its
//! predecessor in the partition does: a marker has the time of its decision, so the next decision in
//! `__transaction_state` that includes the partition is the wanted one.

use crate::{Offset, Producer, ProducerId, RecordBatch};
use std::collections::BTreeMap;

/// The value of `previous_marker_ms` for a producer's first transaction in a partition.
const NO_MARKER: i64 = i64::MIN;

/// What a partition's log shows of a transaction without a marker.
#[derive(Clone, Copy, Debug)]
pub struct OpenTransaction {
    /// The producer of its records.
    pub producer: Producer,
    /// The timestamp of that producer's previous marker in the partition, or -1 if it is unknown.
    pub previous_marker_ms: i64,
    /// The largest timestamp of its first batch.
    pub first_batch_ms: i64,
}

/// The timestamp of each producer's last marker since the last gap in a log.
#[derive(Default)]
pub struct LastMarkers {
    next: Offset,
    has_gap: bool,
    timestamps: BTreeMap<ProducerId, i64>,
}

impl LastMarkers {
    /// Applies the next batch. Returns the transaction that it starts if its producer has none open.
    pub fn on_batch(&mut self, batch: RecordBatch<'_>) -> Option<OpenTransaction> {
        if batch.base_offset() != self.next || batch.is_filler() {
            *self = Self { has_gap: true, ..Self::default() };
        }
        self.next = batch.last_offset().plus(1);
        let producer = batch.producer().filter(|_| batch.is_transactional())?;
        if batch.is_control() {
            self.timestamps.insert(producer.id, batch.max_timestamp());
            return None;
        }
        let absent = if self.has_gap || batch.base_sequence() > 0 { -1 } else { NO_MARKER };
        let previous_marker_ms = self.timestamps.get(&producer.id).copied().unwrap_or(absent);
        Some(OpenTransaction {
            producer,
            previous_marker_ms,
            first_batch_ms: batch.max_timestamp(),
        })
    }
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision {
    /// True for a commit and false for an abort.
    pub commit: bool,
    /// The timestamp of its markers.
    pub decided_ms: i64,
}

/// A record of `__transaction_state`.
pub struct StateRecord {
    /// The producer, with the epoch of the markers once the transaction is decided.
    pub producer: Producer,
    /// The decision of a prepared or completed transaction.
    pub decision: Option<Decision>,
    /// Whether the transaction has version 2, so that its decision bumps the epoch.
    pub bumps_epoch: bool,
    /// The partitions of an ongoing or prepared transaction.
    pub partitions: Vec<(String, i32)>,
}

/// Decodes the key and the value of a record of `__transaction_state`.
pub type ReadStateRecord = fn(&[u8], &[u8]) -> Option<StateRecord>;

/// The search for one transaction in the records of `__transaction_state`.
pub struct DecisionSearch {
    open: OpenTransaction,
    partition: (String, i32),
    /// The number of decisions that may be the predecessor.
    predecessors: u32,
    is_after_predecessor: bool,
    found: Option<Decision>,
    /// Whether the producer's last record awaits a marker in the partition, in the same epoch.
    is_pending: bool,
    /// Whether the found transaction has completed.
    is_complete: bool,
}

impl DecisionSearch {
    /// Starts the search for a transaction in the partition with this topic name and index.
    #[must_use]
    pub fn new(open: OpenTransaction, partition: (String, i32)) -> Self {
        let (is_after_predecessor, is_pending, is_complete) = (false, false, false);
        Self {
            open,
            partition,
            predecessors: 0,
            is_after_predecessor,
            found: None,
            is_pending,
            is_complete,
        }
    }

    /// Gives the searches the next batch of a state log, or `None` in place of corrupt ones.
    pub fn on_batch(all: &mut [Self], batch: Option<RecordBatch<'_>>, read: ReadStateRecord) {
        let mut scratch = Vec::new();
        let batch = batch.filter(|batch| !batch.is_filler());
        let Some(records) = batch.and_then(|batch| batch.records(&mut scratch).ok()) else {
            return all.iter_mut().for_each(|search| search.is_after_predecessor = false);
        };
        for record in records.map_while(Result::ok).filter_map(|it| read(it.key?, it.value?)) {
            let own = all.iter_mut().filter(|it| it.open.producer.id == record.producer.id);
            own.for_each(|search| search.on_record(&record));
        }
    }

    fn on_record(&mut self, record: &StateRecord) {
        let bumps = i32::from(record.producer.epoch) - i32::from(self.open.producer.epoch);
        let (is_included, is_idle) =
            (record.partitions.contains(&self.partition), record.partitions.is_empty());
        self.is_pending = is_included && bumps == 0;
        let is_predecessor = match record.decision {
            Some(decision) => is_included && decision.decided_ms == self.open.previous_marker_ms,
            None => is_idle && bumps == 0 && self.open.previous_marker_ms == NO_MARKER,
        };
        if record.decision.is_some() && record.bumps_epoch && bumps == 1 {
            self.found = self.found.or(record.decision);
        } else if is_predecessor {
            self.predecessors += u32::from(is_included);
            self.is_after_predecessor = self.predecessors <= 1;
        } else if is_included && record.decision.is_some() {
            let is_next = std::mem::take(&mut self.is_after_predecessor) && matches!(bumps, 0 | 1);
            self.found = self.found.or(record.decision.filter(|_| is_next));
        }
        self.is_complete |= self.found.is_some() && is_idle;
    }

    /// The decision, if the records prove it. Unless the partition shows that the transaction
    /// `has_ended`, the coordinator must also have completed it, and so sends no further marker.
    #[must_use]
    pub fn decision(&self, has_ended: bool) -> Option<Decision> {
        // A whole transaction can be missing from the partition, as after its topic was created
        // again. Its decision must not end the producer's current one.
        let may_be_earlier =
            |it: &Decision| self.is_pending && it.decided_ms < self.open.first_batch_ms;
        self.found.filter(|it| has_ended || self.is_complete && !may_be_earlier(it))
    }
}
