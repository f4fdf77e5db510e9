//! Finds the coordinator's decision for a transaction whose marker a partition may have lost.
//!
//! With transaction version 2, the producer epoch identifies a transaction. Otherwise its
//! predecessor in the partition does: a marker has the time of its decision, so the next decision in
//! `__transaction_state` that includes the partition is the wanted one. Without a predecessor, the
//! outcome is known only if every transaction of the epoch in that partition had the same one.

use crate::{Offset, Producer, ProducerId, RecordBatch};
use std::collections::BTreeMap;
use std::ops::Range;

/// The value of `previous_marker_ms` for a producer's first transaction in a partition.
const NO_MARKER: i64 = i64::MIN;

/// What a partition's log shows of a producer's records since its last marker and the last gap.
#[derive(Clone, Copy, Debug)]
pub struct OpenTransaction {
    /// The producer of the records.
    pub producer: Producer,
    /// The timestamp of that producer's previous marker in the partition, or -1 if it is unknown.
    pub previous_marker_ms: i64,
    /// The timestamp of the last batch, or -1. It can rule a decision out, but never selects one.
    pub last_batch_ms: i64,
}

#[derive(Default)]
struct History {
    /// The offset and the timestamp of the last marker.
    marker: Option<(Offset, i64)>,
    open: Option<(Offset, OpenTransaction)>,
}

/// Follows the transactions of a log that may have gaps.
#[derive(Default)]
pub struct OpenTransactions {
    /// The offsets since the last gap.
    whole: Range<Offset>,
    producers: BTreeMap<ProducerId, History>,
}

impl OpenTransactions {
    /// Applies the next batch. Returns its transaction if it has transactional records.
    pub fn on_batch(&mut self, batch: RecordBatch<'_>) -> Option<OpenTransaction> {
        let (at, ms) = (batch.base_offset(), batch.max_timestamp());
        let gap_end = if batch.is_filler() { batch.last_offset().plus(1) } else { at };
        let start = if gap_end == self.whole.end { self.whole.start } else { gap_end };
        self.whole = start..batch.last_offset().plus(1);
        let producer = batch.producer().filter(|_| batch.is_transactional())?;
        let History { marker, open } = self.producers.entry(producer.id).or_default();
        if batch.is_control() {
            (*marker, *open) = (Some((at, ms)), None);
            return None;
        }
        let previous_marker_ms = match *marker {
            Some((at, marker_ms)) if at >= start => marker_ms,
            None if start == Offset::ZERO && batch.base_sequence() == 0 => NO_MARKER,
            _ => -1,
        };
        open.take_if(|(first, it)| *first < start || it.producer != producer);
        let started = OpenTransaction { producer, previous_marker_ms, last_batch_ms: ms };
        let (_, open) = open.get_or_insert((at, started));
        open.last_batch_ms = ms;
        Some(*open)
    }
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision {
    /// True for a commit and false for an abort.
    pub commit: bool,
    /// The timestamp of its markers, or -1 if it is one of several with this outcome.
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

/// All decisions of the producer's epoch that include the partition.
#[derive(Default)]
struct Candidates {
    /// Whether the state log is whole since the start of the epoch.
    is_covered: bool,
    is_ambiguous: bool,
    common: Option<Decision>,
}

impl Candidates {
    fn add(&mut self, decision: Decision) {
        self.is_ambiguous |= !self.is_covered;
        self.is_ambiguous |= self.common.is_some_and(|it| it.commit != decision.commit);
        self.common = Some(self.common.map_or(decision, |it| Decision { decided_ms: -1, ..it }));
    }
}

/// The search for one transaction in the records of `__transaction_state`.
pub struct DecisionSearch {
    open: OpenTransaction,
    partition: (String, i32),
    progress: Progress,
}

#[derive(Default)]
struct Progress {
    /// The number of decisions that may be the predecessor.
    predecessors: u32,
    is_after_predecessor: bool,
    found: Option<Decision>,
    candidates: Candidates,
    /// Whether the producer's last record awaits a marker in the partition, in the same epoch.
    is_pending: bool,
    /// Whether the producer's last record has transaction version 2.
    bumps_epoch: bool,
    /// Whether the found transaction has completed.
    is_complete: bool,
}

impl DecisionSearch {
    /// Starts the search for a transaction in the partition with this topic name and index.
    #[must_use]
    pub fn new(open: OpenTransaction, partition: (String, i32)) -> Self {
        Self { open, partition, progress: Progress::default() }
    }

    /// Gives the searches the next batch of a state log, or `None` in place of corrupt ones.
    pub fn on_batch(all: &mut [Self], batch: Option<RecordBatch<'_>>, read: ReadStateRecord) {
        let mut scratch = Vec::new();
        let batch = batch.filter(|batch| !batch.is_filler());
        let Some(records) = batch.and_then(|batch| batch.records(&mut scratch).ok()) else {
            for Self { progress: search, .. } in all {
                search.is_after_predecessor = false;
                search.candidates.is_covered = false;
            }
            return;
        };
        for record in records.map_while(Result::ok).filter_map(|it| read(it.key?, it.value?)) {
            all.iter_mut().for_each(|search| search.on_record(&record));
        }
    }

    /// Applies the next record of a state log.
    pub fn on_record(&mut self, record: &StateRecord) {
        let (open, search) = (&self.open, &mut self.progress);
        if record.producer.id != open.producer.id {
            return;
        }
        let bumps = i32::from(record.producer.epoch) - i32::from(open.producer.epoch);
        let (is_included, is_idle) =
            (record.partitions.contains(&self.partition), record.partitions.is_empty());
        let starts_epoch = is_idle && bumps == 0 && record.decision.is_none();
        let is_predecessor = match record.decision {
            Some(decision) => is_included && decision.decided_ms == open.previous_marker_ms,
            None => starts_epoch && open.previous_marker_ms == NO_MARKER,
        };
        // In version 1, only an abort that fences the producer bumps the epoch.
        let in_epoch =
            |it: &Decision| !record.bumps_epoch && (bumps == 0 || bumps == 1 && !it.commit);
        if record.decision.is_some() && record.bumps_epoch && bumps == 1 {
            search.found = search.found.or(record.decision);
        } else if is_predecessor {
            search.predecessors += u32::from(is_included);
            search.is_after_predecessor = search.predecessors <= 1;
            search.candidates.is_ambiguous |= search.predecessors > 1;
        } else if let Some(decision) = record.decision.filter(|it| is_included && in_epoch(it)) {
            let is_next = std::mem::take(&mut search.is_after_predecessor);
            search.found = search.found.or(is_next.then_some(decision));
            search.candidates.add(decision);
        }
        search.candidates.is_covered |= starts_epoch;
        search.is_after_predecessor &= bumps <= 0;
        (search.is_pending, search.bumps_epoch) = (is_included && bumps == 0, record.bumps_epoch);
        search.is_complete |= search.found.is_some() && is_idle;
    }

    /// Whether the records show that the transaction is the one which is ongoing.
    #[must_use]
    pub fn is_ongoing(&self) -> bool {
        let Progress { found, is_pending, bumps_epoch, is_after_predecessor, .. } = self.progress;
        let Candidates { is_covered, common, .. } = self.progress.candidates;
        // A client can add partitions with version 2, and still end transactions with version 1.
        let is_first = (is_covered || bumps_epoch) && common.is_none();
        found.is_none() && is_pending && (is_after_predecessor || is_first)
    }

    /// Whether the transaction is decided, and the coordinator is still writing its markers.
    #[must_use]
    pub fn is_ending(&self) -> bool {
        self.progress.found.is_some() && !self.progress.is_complete
    }

    /// The decision, if the records show it. Unless the partition shows that the transaction
    /// `has_ended`, it must not be one for which the coordinator has yet to send a marker.
    #[must_use]
    pub fn decision(&self, has_ended: bool) -> Option<Decision> {
        let Progress { found, candidates, is_pending, is_complete, .. } = &self.progress;
        let Some(found) = *found else {
            let has_all = candidates.is_covered && (has_ended || !is_pending);
            return candidates.common.filter(|_| has_all && !candidates.is_ambiguous);
        };
        // A whole transaction can be missing from the partition, as after its topic was created
        // again. Its decision must not end the producer's current one.
        let may_be_earlier = *is_pending && found.decided_ms < self.open.last_batch_ms;
        (has_ended || *is_complete && !may_be_earlier).then_some(found)
    }
}
