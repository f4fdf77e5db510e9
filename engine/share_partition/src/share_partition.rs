//! The in-flight records of a share-partition (KIP-932): acquisition locks that end by
//! acknowledgement or timeout, delivery counts, and a start offset that advances past completed
//! records.

use crate::acknowledgement::{AcknowledgeType, AcknowledgedRecords};
use crate::kept_state::{DeliveryState, PersistentState, StateBatch};
use model::Offset;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The id of a share group member.
pub type MemberId = Arc<str>;

/// The effective `share.*` settings of the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareLimits {
    /// The duration of an acquisition lock.
    pub lock_ms: u64,
    /// The maximum number of delivery attempts for a record.
    pub deliveries_max: i16,
    /// The maximum number of offsets between the start offset and the end offset. The batch that
    /// reaches the limit may exceed it.
    pub in_flight_max: i64,
    /// Whether discarded records go to a dead letter queue before they are archived.
    pub has_dead_letters: bool,
}

impl ShareLimits {
    /// Whether records with this delivery count are redelivered in smaller sets. As in Kafka, that
    /// starts at half of the limit. Kafka exempts a limit of 2, and archives whole batches then.
    fn narrows(&self, deliveries: i16) -> bool {
        deliveries >= self.deliveries_max - self.deliveries_max / 2
    }
}

/// The offset range of a batch that was read from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundBatch {
    /// The first offset.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// Whether the records may be delivered: the batch is neither a control batch nor part of an
    /// aborted transaction.
    pub is_deliverable: bool,
}

/// The limits of one member's fetch.
#[derive(Clone, Copy, Debug)]
pub struct AcquireLimits {
    /// The maximum number of records to acquire.
    pub records_max: i64,
    /// Whether `records_max` is exact, even if only part of a batch is then acquired.
    pub is_strict: bool,
    /// Adjacent batches are reported as one range of up to this number of records.
    pub batch_records: i64,
    /// Whether the fetch has already acquired records of another partition.
    pub has_records: bool,
}

/// A range of records that a member has acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquiredRecords {
    /// The first offset.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// The delivery count, including this delivery.
    pub deliveries: i16,
}

impl AcquiredRecords {
    /// Appends this range, or extends the last one up to `records_max` records.
    fn add_to(self, acquired: &mut Vec<Self>, records_max: i64) {
        let joins = |before: &&mut Self| {
            before.last.plus(1) == self.first
                && before.deliveries == self.deliveries
                && self.last.since(before.first) < records_max
        };
        match acquired.last_mut().filter(joins) {
            Some(before) => before.last = self.last,
            None => acquired.push(self),
        }
    }
}

/// The reason why a record is no longer delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiscardReason {
    /// A member rejected the record.
    Rejected,
    /// The record reached the delivery count limit.
    TriedOften,
}

/// A range of discarded records that must be written to the dead letter queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadRecords {
    /// The first offset.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// The delivery count.
    pub deliveries: i16,
    /// The reason why the records were discarded.
    pub why: DiscardReason,
}

/// The reason why a set of acknowledgements is rejected as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeError {
    /// The ranges are malformed, overlap or are out of order, or go beyond the end offset.
    Invalid,
    /// The member does not hold the lock on one of the records.
    NotAcquired,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    Available,
    Acquired { by: MemberId, until_ms: u64 },
    Acknowledged,
    Archiving(DiscardReason),
    Archived,
}

impl State {
    /// The state of a record that is no longer delivered.
    fn discarded(why: DiscardReason, limits: &ShareLimits) -> Self {
        if limits.has_dead_letters { Self::Archiving(why) } else { Self::Archived }
    }
}

/// A contiguous range of offsets with the same state and delivery count.
#[derive(Clone, Debug)]
struct Run {
    last: Offset,
    state: State,
    deliveries: i16,
}

impl Run {
    fn is_done(&self) -> bool {
        matches!(self.state, State::Acknowledged | State::Archived)
    }

    /// Ends the lock. The records become available again, or are discarded if they have reached the
    /// delivery count limit. Returns whether they were discarded.
    fn unlock(&mut self, limits: &ShareLimits) -> bool {
        let is_last = self.deliveries >= limits.deliveries_max;
        self.state = match is_last {
            true => State::discarded(DiscardReason::TriedOften, limits),
            false => State::Available,
        };
        is_last
    }
}

/// Counts of delivered and acknowledged offsets since the state was loaded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareCounts {
    /// The deliveries, including redeliveries.
    pub delivered: i64,
    /// The offsets that members accepted.
    pub accepted: i64,
    /// The offsets that members released for redelivery.
    pub released: i64,
    /// The offsets that members rejected.
    pub rejected: i64,
    /// The offsets that were discarded at the delivery count limit.
    pub archived: i64,
    /// The offsets that were deleted from the log while they awaited a delivery.
    pub deleted_unread: i64,
}

/// The delivery state of one partition for one share group.
///
/// Invariant: `runs` covers exactly the offsets in `start..end`.
#[derive(Clone, Debug, Default)]
pub struct SharePartition {
    start: Offset,
    /// The first offset that has never been acquired or tracked.
    end: Offset,
    /// The runs between `start` and `end`, keyed by first offset, without gaps.
    runs: BTreeMap<Offset, Run>,
    counts: ShareCounts,
    /// The last offset that reached the delivery count limit since `take_archived`.
    last_archived: Option<Offset>,
}

impl SharePartition {
    /// Creates a share-partition that starts at `start` and has no in-flight records.
    #[must_use]
    pub fn new(start: Offset) -> Self {
        Self { start, end: start, ..Self::default() }
    }

    /// Restores the persisted state, which another broker may have written. Invalid batches are
    /// skipped.
    #[must_use]
    pub fn restore(persisted: &PersistentState, limits: &ShareLimits) -> Self {
        let mut partition = Self::new(persisted.start);
        for batch in &persisted.batches {
            let is_known = batch.last < partition.end;
            if is_known || batch.last < batch.first || batch.last.0 == i64::MAX {
                continue;
            }
            // Offsets that no batch covers are not known to be complete, so they are available.
            partition.extend_to(batch.first, State::Available);
            let was_last = batch.deliveries >= limits.deliveries_max;
            let state = match batch.state {
                // A last attempt that the broker interrupted has not failed, so it is repeated.
                DeliveryState::Available => State::Available,
                DeliveryState::Acknowledged => State::Acknowledged,
                // The reason is not persisted. Below the delivery count limit, assume a rejection.
                DeliveryState::Archiving if !was_last => {
                    State::discarded(DiscardReason::Rejected, limits)
                }
                DeliveryState::Archiving => State::discarded(DiscardReason::TriedOften, limits),
                DeliveryState::Archived => State::Archived,
            };
            partition.push(batch.last, state, batch.deliveries);
        }
        partition.move_start();
        partition
    }

    /// The share-partition start offset. All records below it are complete.
    #[must_use]
    pub fn start(&self) -> Offset {
        self.start
    }

    /// The first offset after the tracked records.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.end
    }

    /// The delivery and acknowledgement counts.
    #[must_use]
    pub fn counts(&self) -> ShareCounts {
        self.counts
    }

    /// The last offset that has reached the delivery count limit since the previous call.
    pub fn take_archived(&mut self) -> Option<Offset> {
        self.last_archived.take()
    }

    /// The number of offsets that members currently hold locks on.
    #[must_use]
    pub fn in_flight(&self) -> i64 {
        let locked =
            self.runs.iter().filter(|(_, run)| matches!(run.state, State::Acquired { .. }));
        locked.map(|(first, run)| run.last.since(*first) + 1).sum()
    }

    /// The offset from which to fetch deliverable records, or `None` if none is available and the
    /// in-flight limit is reached.
    #[must_use]
    pub fn next_offset(&self, limits: &ShareLimits) -> Option<Offset> {
        let available = self.runs.iter().find(|(_, run)| run.state == State::Available);
        let is_full = self.end.since(self.start) >= limits.in_flight_max;
        available.map(|(first, _)| *first).or((!is_full).then_some(self.end))
    }

    /// The offset after the last one at which a batch that can be acquired now may start.
    #[must_use]
    pub fn acquirable_end(&self, limits: &ShareLimits) -> Offset {
        if self.end.since(self.start) < limits.in_flight_max {
            return Offset(self.start.0.saturating_add(limits.in_flight_max));
        }
        let available = self.runs.values().rfind(|run| run.state == State::Available);
        available.map_or(self.start, |run| run.last.plus(1))
    }

    /// The number of a batch's records that are available for delivery.
    #[must_use]
    pub fn available_in(&self, batch: &FoundBatch) -> i64 {
        if !batch.is_deliverable {
            return 0;
        }
        let overlap = |first: Offset, last: Offset| {
            (last.min(batch.last).0 - first.max(batch.first).0 + 1).max(0)
        };
        let runs = self.runs.range(..=batch.last).rev();
        let runs = runs.take_while(|(_, run)| run.last >= batch.first);
        let available = runs.filter(|(_, run)| run.state == State::Available);
        let tracked: i64 = available.map(|(first, run)| overlap(*first, run.last)).sum();
        tracked + overlap(self.end, batch.last)
    }

    /// The most records that the next delivery may have, so that a record that fails its consumers
    /// does not use up the attempts of the others.
    #[must_use]
    pub fn delivery_records_max(&self, limits: &ShareLimits) -> i64 {
        let next = self.runs.values().find(|run| run.state == State::Available);
        let narrowed = next.filter(|run| limits.narrows(run.deliveries));
        narrowed.map_or(i64::MAX, |run| self.narrowed_records(run.deliveries, limits))
    }

    /// Half of the available records with this delivery count, or one for the last attempt.
    fn narrowed_records(&self, deliveries: i16, limits: &ShareLimits) -> i64 {
        if deliveries >= limits.deliveries_max - 1 {
            return 1;
        }
        let is_alike = |run: &Run| run.state == State::Available && run.deliveries == deliveries;
        let alike = self.runs.iter().filter(|(_, run)| is_alike(run));
        (alike.map(|(first, run)| run.last.since(*first) + 1).sum::<i64>() / 2).max(1)
    }

    /// Handles the batches that a read at `from` returned. Available offsets before or between them
    /// were compacted, so they are archived.
    pub fn on_found(&mut self, mut from: Offset, found: &[FoundBatch]) {
        for batch in found {
            let (first, last) = (from.max(self.start), batch.first.min(self.end).plus(-1));
            if first <= last {
                self.set(first, last, |run| {
                    if run.state == State::Available {
                        run.state = State::Archived;
                    }
                });
            }
            from = batch.last.plus(1);
        }
        self.move_start();
    }

    /// Acquires records for a member from the batches that were read at `next_offset`. A narrowed
    /// delivery has only records with the same delivery count.
    pub fn acquire(
        &mut self,
        now_ms: u64,
        limits: &ShareLimits,
        member: &MemberId,
        found: &[FoundBatch],
        wanted: AcquireLimits,
    ) -> Vec<AcquiredRecords> {
        let mut acquired: Vec<AcquiredRecords> = Vec::new();
        let (mut left, mut narrowed) = (wanted.records_max, None);
        let lock = State::Acquired { by: Arc::clone(member), until_ms: now_ms + limits.lock_ms };
        'batches: for batch in found {
            let mut at = batch.first.max(self.start);
            if left <= 0 || at > batch.last {
                continue;
            }
            let is_full = self.end.since(self.start) >= limits.in_flight_max;
            if batch.last >= self.end && !is_full {
                // The offsets before this batch were removed by compaction.
                self.extend_to(batch.first, State::Archived);
                let is_cut = wanted.is_strict && batch.is_deliverable;
                let new_from = at.max(self.end);
                let last =
                    if is_cut { batch.last.min(new_from.plus(left - 1)) } else { batch.last };
                self.push(last, State::Available, 0);
            }
            while at <= batch.last.min(self.end.plus(-1)) && left > 0 {
                let (_, run) = self.run_at(at);
                let mut last = run.last.min(batch.last);
                if run.state != State::Available {
                    at = last.plus(1);
                    continue;
                }
                if !batch.is_deliverable {
                    self.set(at, last, |run| run.state = State::Archived);
                    at = last.plus(1);
                    continue;
                }
                let count = limits.narrows(run.deliveries).then_some(run.deliveries);
                if count != narrowed {
                    if wanted.has_records || !acquired.is_empty() {
                        break 'batches;
                    }
                    narrowed = count;
                    left = left.min(self.narrowed_records(run.deliveries, limits));
                }
                if wanted.is_strict || narrowed.is_some() {
                    last = last.min(at.plus(left - 1));
                }
                let deliveries = run.deliveries + i16::from(run.deliveries < limits.deliveries_max);
                self.set(at, last, |run| {
                    (run.state, run.deliveries) = (lock.clone(), deliveries);
                });
                left -= last.since(at) + 1;
                self.counts.delivered += last.since(at) + 1;
                let records = AcquiredRecords { first: at, last, deliveries };
                records.add_to(&mut acquired, wanted.batch_records);
                at = last.plus(1);
            }
        }
        self.move_start();
        acquired
    }

    /// Applies a member's acknowledgements atomically. Returns whether the start offset or the next
    /// fetch offset changed, so that more records may be deliverable.
    ///
    /// # Errors
    /// An acknowledgement is invalid, or the member does not hold the record. Nothing is applied.
    pub fn acknowledge(
        &mut self,
        now_ms: u64,
        limits: &ShareLimits,
        member: &str,
        acknowledged: &[AcknowledgedRecords],
    ) -> Result<bool, AcknowledgeError> {
        let mut next = Offset(i64::MIN);
        for records in acknowledged {
            if !records.is_well_formed() || records.first < next {
                return Err(AcknowledgeError::Invalid);
            }
            next = records.last.plus(1);
            // Log deletion may have moved the start offset past records that members still hold.
            if records.last < self.start {
                continue;
            }
            if records.last >= self.end {
                return Err(AcknowledgeError::Invalid);
            }
            let first = records.first.max(self.start);
            let (from, _) = self.run_at(first);
            let has =
                |run: &Run| matches!(&run.state, State::Acquired { by, .. } if **by == *member);
            if !self.runs.range(from..=records.last).all(|(_, run)| has(run)) {
                return Err(AcknowledgeError::NotAcquired);
            }
        }
        let before = (self.start, self.next_offset(limits));
        for (first, last, ack_type) in acknowledged.iter().flat_map(AcknowledgedRecords::pieces) {
            if last < self.start {
                continue;
            }
            let offsets = last.since(first.max(self.start)) + 1;
            match ack_type {
                AcknowledgeType::Accept => self.counts.accepted += offsets,
                AcknowledgeType::Release => self.counts.released += offsets,
                AcknowledgeType::Reject => self.counts.rejected += offsets,
                AcknowledgeType::Gap | AcknowledgeType::Renew => {}
            }
            let (mut from, mut archived, mut last_archived) = (first.max(self.start), 0, None);
            self.set(from, last, |run| match ack_type {
                AcknowledgeType::Accept => run.state = State::Acknowledged,
                AcknowledgeType::Reject => {
                    run.state = State::discarded(DiscardReason::Rejected, limits)
                }
                AcknowledgeType::Gap => run.state = State::Archived,
                AcknowledgeType::Release => {
                    if run.unlock(limits) {
                        archived += run.last.since(from) + 1;
                        last_archived = Some(run.last);
                    }
                    from = run.last.plus(1);
                }
                AcknowledgeType::Renew => {
                    if let State::Acquired { until_ms, .. } = &mut run.state {
                        *until_ms = now_ms + limits.lock_ms;
                    }
                }
            });
            self.counts.archived += archived;
            self.last_archived = last_archived.or(self.last_archived);
        }
        self.move_start();
        Ok(before != (self.start, self.next_offset(limits)))
    }

    /// Releases the locks of a member that has left. Returns whether it held any.
    pub fn release(&mut self, limits: &ShareLimits, member: &str) -> bool {
        self.unlock_where(limits, |by, _| **by == *member)
    }

    /// Releases expired locks. Returns whether any had expired.
    pub fn on_time(&mut self, now_ms: u64, limits: &ShareLimits) -> bool {
        self.unlock_where(limits, |_, until_ms| until_ms <= now_ms)
    }

    fn unlock_where(
        &mut self,
        limits: &ShareLimits,
        ends: impl Fn(&MemberId, u64) -> bool,
    ) -> bool {
        let mut any = false;
        for (first, run) in &mut self.runs {
            if matches!(&run.state, State::Acquired { by, until_ms } if ends(by, *until_ms)) {
                if run.unlock(limits) {
                    self.counts.archived += run.last.since(*first) + 1;
                    self.last_archived = Some(run.last);
                }
                any = true;
            }
        }
        self.move_start();
        any
    }

    /// The records that wait for the dead letter queue, in ascending order. It stops after the run
    /// that reaches `records` offsets.
    #[must_use]
    pub fn dead(&self, records: i64) -> Vec<DeadRecords> {
        let (mut dead, mut left): (Vec<DeadRecords>, _) = (Vec::new(), records);
        for (&first, run) in &self.runs {
            let State::Archiving(why) = run.state else { continue };
            let (last, deliveries) = (run.last, run.deliveries);
            let joins = |before: &&mut DeadRecords| {
                before.last.plus(1) == first && (before.why, before.deliveries) == (why, deliveries)
            };
            match dead.last_mut().filter(joins) {
                Some(before) => before.last = last,
                None => dead.push(DeadRecords { first, last, deliveries, why }),
            }
            left -= last.since(first) + 1;
            if left <= 0 {
                break;
            }
        }
        dead
    }

    /// Archives records that were written to the dead letter queue, or that cannot be.
    pub fn archive(&mut self, dead: &[DeadRecords]) {
        for records in dead {
            // Log deletion may have moved the start offset past these records.
            let (first, last) = (records.first.max(self.start), records.last);
            if first > last || last >= self.end {
                continue;
            }
            self.set(first, last, |run| {
                if matches!(run.state, State::Archiving(_)) {
                    run.state = State::Archived;
                }
            });
        }
        self.move_start();
    }

    /// The time at which the next lock expires, in monotonic milliseconds.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        let locks = self.runs.values().filter_map(|run| match &run.state {
            State::Acquired { until_ms, .. } => Some(*until_ms),
            _ => None,
        });
        locks.min()
    }

    /// Advances the start offset to a higher log start offset. Returns whether the state changed.
    pub fn on_log_start(&mut self, log_start: Offset) -> bool {
        if log_start <= self.start {
            return false;
        }
        let (first, last) = (self.start, log_start.plus(-1));
        self.counts.deleted_unread +=
            self.available_in(&FoundBatch { first, last, is_deliverable: true });
        self.extend_to(log_start, State::Archived);
        self.split_at(log_start);
        self.runs = self.runs.split_off(&log_start);
        self.start = log_start;
        self.move_start();
        true
    }

    /// The state to persist.
    #[must_use]
    pub fn persistent_state(&self) -> PersistentState {
        let mut batches: Vec<StateBatch> = Vec::new();
        for (&first, run) in &self.runs {
            let state = match run.state {
                State::Available | State::Acquired { .. } => DeliveryState::Available,
                State::Acknowledged => DeliveryState::Acknowledged,
                State::Archiving(_) => DeliveryState::Archiving,
                State::Archived => DeliveryState::Archived,
            };
            let (last, deliveries) = (run.last, run.deliveries);
            let is_alike =
                |before: &&mut StateBatch| (before.state, before.deliveries) == (state, deliveries);
            match batches.last_mut().filter(is_alike) {
                Some(before) => before.last = last,
                None => batches.push(StateBatch { first, last, state, deliveries }),
            }
        }
        PersistentState { start: self.start, batches }
    }

    /// The run that contains an offset, with the run's first offset.
    fn run_at(&self, at: Offset) -> (Offset, &Run) {
        assert!(self.start <= at && at < self.end, "the offset is tracked");
        let (first, run) = self.runs.range(..=at).next_back().expect("runs have no gaps");
        (*first, run)
    }

    /// Splits the run that contains `at`, so that a run starts there.
    fn split_at(&mut self, at: Offset) {
        if at >= self.end {
            return;
        }
        let (&first, run) = self.runs.range_mut(..=at).next_back().expect("runs have no gaps");
        if first < at {
            let rest = run.clone();
            run.last = at.plus(-1);
            self.runs.insert(at, rest);
        }
    }

    /// Applies `change` to exactly the offsets in `first..=last`.
    fn set(&mut self, first: Offset, last: Offset, mut change: impl FnMut(&mut Run)) {
        self.split_at(first);
        self.split_at(last.plus(1));
        self.runs.range_mut(first..=last).for_each(|(_, run)| change(run));
    }

    /// Appends a run that extends from the end offset to `last`.
    fn push(&mut self, last: Offset, state: State, deliveries: i16) {
        assert!(last >= self.end, "a run has offsets");
        self.runs.insert(self.end, Run { last, state, deliveries });
        self.end = last.plus(1);
    }

    /// Fills any gap between the end offset and `to` with a run in the given state.
    fn extend_to(&mut self, to: Offset, state: State) {
        if to > self.end {
            self.push(to.plus(-1), state, 0);
        }
    }

    /// Advances the start offset past the leading completed runs, and drops them.
    fn move_start(&mut self) {
        while let Some(first) = self.runs.first_entry().filter(|first| first.get().is_done()) {
            self.start = first.remove().last.plus(1);
        }
        assert!(self.start <= self.end, "the start does not pass the end");
    }
}
