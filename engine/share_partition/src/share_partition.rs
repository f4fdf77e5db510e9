//! Who works on which record: locks that end by acknowledgement or time, tries that are counted, and a start that moves
//! on behind what is done.

use crate::acknowledgement::{AcknowledgeType, AcknowledgedRecords};
use crate::kept_state::{DeliveryState, KeptState, StateBatch};
use model::Offset;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A member of the group.
pub type MemberId = Arc<str>;

/// What holds for the group (`share.*`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareLimits {
    /// How long a member has for records that it is given.
    pub lock_ms: u64,
    /// How often a record is given to somebody.
    pub deliveries_max: i16,
    /// From the start on so many offsets are in work at most, and the rest of the batch that reaches this.
    pub in_flight_max: i64,
    /// What is given up goes to a dead letter queue first.
    pub has_dead_letters: bool,
}

/// A batch of the log, from where it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundBatch {
    /// Its first offset.
    pub first: Offset,
    /// Its last one.
    pub last: Offset,
    /// Whether it has records for members: no marker, and not of an aborted transaction.
    pub is_given: bool,
}

/// How many records a member wants.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    /// So many at most.
    pub records_max: i64,
    /// Not more, even if a batch must be cut for that.
    pub is_strict: bool,
    /// Batches are told together up to so many records.
    pub batch_records: i64,
}

/// Records that a member may work on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquiredRecords {
    /// The first offset.
    pub first: Offset,
    /// The last one.
    pub last: Offset,
    /// How often they were given to a member, this time included.
    pub deliveries: i16,
}

/// Why nobody is given a record any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GivenUp {
    /// A member said so.
    Rejected,
    /// It was tried as often as may be.
    TriedOften,
}

/// Records that nobody is given any more, and whose way to the dead letter queue is to be made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadRecords {
    /// The first offset.
    pub first: Offset,
    /// The last one.
    pub last: Offset,
    /// How often they were given to a member.
    pub deliveries: i16,
    /// Why they are given to nobody any more.
    pub why: GivenUp,
}

/// Why acknowledgements are refused, all of them together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// They contradict themselves, or speak of what nobody was given yet.
    Invalid,
    /// The member does not have one of the records, or not any more.
    NotAcquired,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    Available,
    Acquired { by: MemberId, until_ms: u64 },
    Acknowledged,
    Archiving(GivenUp),
    Archived,
}

impl State {
    /// Of what nobody is given any more.
    fn given_up(why: GivenUp, limits: &ShareLimits) -> Self {
        if limits.has_dead_letters { Self::Archiving(why) } else { Self::Archived }
    }
}

/// Offsets that follow on each other and are equally far.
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

    /// Nobody works on it any more: it is given to somebody again, unless that was tried often enough.
    fn give_up(&mut self, limits: &ShareLimits) {
        let is_last = self.deliveries >= limits.deliveries_max;
        self.state = match is_last {
            true => State::given_up(GivenUp::TriedOften, limits),
            false => State::Available,
        };
    }
}

/// Offsets that were given to members, and what these said, since the state was read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareCounts {
    /// Each as often as it was given.
    pub delivered: i64,
    /// Done.
    pub accepted: i64,
    /// Given back, for another try.
    pub released: i64,
    /// Given back for good.
    pub rejected: i64,
}

/// What a share group has done with one partition.
#[derive(Clone, Debug, Default)]
pub struct SharePartition {
    start: Offset,
    /// The first offset that nobody was given yet.
    end: Offset,
    /// What lies between them, by first offsets, without gaps.
    runs: BTreeMap<Offset, Run>,
    counts: ShareCounts,
}

impl SharePartition {
    /// Nothing was given to anybody; it begins here.
    #[must_use]
    pub fn new(start: Offset) -> Self {
        Self { start, end: start, ..Self::default() }
    }

    /// Goes on with what was kept, whoever wrote it.
    #[must_use]
    pub fn restore(kept: &KeptState, limits: &ShareLimits) -> Self {
        let mut partition = Self::new(kept.start);
        for batch in &kept.batches {
            let is_known = batch.last < partition.end;
            if is_known || batch.last < batch.first || batch.last.0 == i64::MAX {
                continue;
            }
            // Of what is not spoken of nothing is known to be done.
            partition.extend_to(batch.first, State::Available);
            let was_last = batch.deliveries >= limits.deliveries_max;
            let state = match batch.state {
                DeliveryState::Available if !was_last => State::Available,
                DeliveryState::Available => State::given_up(GivenUp::TriedOften, limits),
                DeliveryState::Acknowledged => State::Acknowledged,
                // Why is not kept: who rejects a record seldom waits for its last try.
                DeliveryState::Archiving if !was_last => State::given_up(GivenUp::Rejected, limits),
                DeliveryState::Archiving => State::given_up(GivenUp::TriedOften, limits),
                DeliveryState::Archived => State::Archived,
            };
            partition.push(batch.last, state, batch.deliveries);
        }
        partition.move_start();
        partition
    }

    /// Everything below is done with.
    #[must_use]
    pub fn start(&self) -> Offset {
        self.start
    }

    /// The first offset that nobody was given yet.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.end
    }

    /// What has happened so far.
    #[must_use]
    pub fn counts(&self) -> ShareCounts {
        self.counts
    }

    /// How many offsets members work on just now.
    #[must_use]
    pub fn in_flight(&self) -> i64 {
        let locked =
            self.runs.iter().filter(|(_, run)| matches!(run.state, State::Acquired { .. }));
        locked.map(|(first, run)| run.last.since(*first) + 1).sum()
    }

    /// Where to look for records that can be given to somebody; `None` while too many are in work.
    #[must_use]
    pub fn next_offset(&self, limits: &ShareLimits) -> Option<Offset> {
        let available = self.runs.iter().find(|(_, run)| run.state == State::Available);
        let is_full = self.end.since(self.start) >= limits.in_flight_max;
        available.map(|(first, _)| *first).or((!is_full).then_some(self.end))
    }

    /// These batches were found from `from` on. Records before and between them are compacted away: nobody waits for them.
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

    /// Gives a member what it may work on, of batches that were found from `next_offset` on.
    pub fn acquire(
        &mut self,
        now_ms: u64,
        limits: &ShareLimits,
        member: &MemberId,
        found: &[FoundBatch],
        wanted: Wanted,
    ) -> Vec<AcquiredRecords> {
        let mut acquired: Vec<AcquiredRecords> = Vec::new();
        let mut left = wanted.records_max;
        let lock = State::Acquired { by: Arc::clone(member), until_ms: now_ms + limits.lock_ms };
        for batch in found {
            let mut at = batch.first.max(self.start);
            if left <= 0 || at > batch.last {
                continue;
            }
            let is_full = self.end.since(self.start) >= limits.in_flight_max;
            if batch.last >= self.end && !is_full {
                // What lies between is no record any more: it was compacted away.
                self.extend_to(batch.first, State::Archived);
                let is_cut = wanted.is_strict && batch.is_given;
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
                if !batch.is_given {
                    self.set(at, last, |run| run.state = State::Archived);
                    at = last.plus(1);
                    continue;
                }
                if wanted.is_strict {
                    last = last.min(at.plus(left - 1));
                }
                let deliveries = run.deliveries.saturating_add(1);
                self.set(at, last, |run| {
                    (run.state, run.deliveries) = (lock.clone(), deliveries);
                });
                left -= last.since(at) + 1;
                let joins = |before: &&mut AcquiredRecords| {
                    before.last.plus(1) == at
                        && before.deliveries == deliveries
                        && last.since(before.first) < wanted.batch_records
                };
                match acquired.last_mut().filter(joins) {
                    Some(before) => before.last = last,
                    None => acquired.push(AcquiredRecords { first: at, last, deliveries }),
                }
                at = last.plus(1);
            }
        }
        self.counts.delivered += wanted.records_max - left;
        self.move_start();
        acquired
    }

    /// Takes in what a member says of its records: all of it, or nothing. Returns whether somebody may be given more
    /// now.
    ///
    /// # Errors
    /// One of them cannot be said by this member.
    pub fn acknowledge(
        &mut self,
        now_ms: u64,
        limits: &ShareLimits,
        member: &str,
        acknowledged: &[AcknowledgedRecords],
    ) -> Result<bool, Refused> {
        let mut next = Offset(i64::MIN);
        for records in acknowledged {
            if !records.is_well_formed() || records.first < next {
                return Err(Refused::Invalid);
            }
            next = records.last.plus(1);
            // Deleted records may have taken the start past what members still have.
            if records.last < self.start {
                continue;
            }
            if records.last >= self.end {
                return Err(Refused::Invalid);
            }
            let first = records.first.max(self.start);
            let (from, _) = self.run_at(first);
            let has =
                |run: &Run| matches!(&run.state, State::Acquired { by, .. } if **by == *member);
            if !self.runs.range(from..=records.last).all(|(_, run)| has(run)) {
                return Err(Refused::NotAcquired);
            }
        }
        let before = (self.start, self.next_offset(limits));
        for (first, last, said) in acknowledged.iter().flat_map(AcknowledgedRecords::pieces) {
            if last < self.start {
                continue;
            }
            let offsets = last.since(first.max(self.start)) + 1;
            match said {
                AcknowledgeType::Accept => self.counts.accepted += offsets,
                AcknowledgeType::Release => self.counts.released += offsets,
                AcknowledgeType::Reject => self.counts.rejected += offsets,
                AcknowledgeType::Gap | AcknowledgeType::Renew => {}
            }
            self.set(first.max(self.start), last, |run| match said {
                AcknowledgeType::Accept => run.state = State::Acknowledged,
                AcknowledgeType::Reject => run.state = State::given_up(GivenUp::Rejected, limits),
                AcknowledgeType::Gap => run.state = State::Archived,
                AcknowledgeType::Release => run.give_up(limits),
                AcknowledgeType::Renew => {
                    if let State::Acquired { until_ms, .. } = &mut run.state {
                        *until_ms = now_ms + limits.lock_ms;
                    }
                }
            });
        }
        self.move_start();
        Ok(before != (self.start, self.next_offset(limits)))
    }

    /// A member is gone: others may have its records. Returns whether it had any.
    pub fn release(&mut self, limits: &ShareLimits, member: &str) -> bool {
        self.give_up(limits, |by, _| **by == *member)
    }

    /// Locks that have run out end. Returns whether any has.
    pub fn on_time(&mut self, now_ms: u64, limits: &ShareLimits) -> bool {
        self.give_up(limits, |_, until_ms| until_ms <= now_ms)
    }

    fn give_up(&mut self, limits: &ShareLimits, ends: impl Fn(&MemberId, u64) -> bool) -> bool {
        let mut any = false;
        for run in self.runs.values_mut() {
            if matches!(&run.state, State::Acquired { by, until_ms } if ends(by, *until_ms)) {
                run.give_up(limits);
                any = true;
            }
        }
        self.move_start();
        any
    }

    /// What is on its way to the dead letter queue, ascending; about so many records.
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

    /// They are in the dead letter queue, or cannot come there: nothing more is done with them.
    pub fn archive(&mut self, dead: &[DeadRecords]) {
        for records in dead {
            // Deleted records may have taken the start past them.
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

    /// When the next lock runs out, if there is one (monotonic milliseconds).
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        let locks = self.runs.values().filter_map(|run| match &run.state {
            State::Acquired { until_ms, .. } => Some(*until_ms),
            _ => None,
        });
        locks.min()
    }

    /// Records below are deleted. Returns whether that changes anything here.
    pub fn on_log_start(&mut self, log_start: Offset) -> bool {
        if log_start <= self.start {
            return false;
        }
        if log_start >= self.end {
            *self = Self::new(log_start);
            return true;
        }
        self.cut(log_start);
        self.runs = self.runs.split_off(&log_start);
        self.start = log_start;
        self.move_start();
        true
    }

    /// What is to be kept.
    #[must_use]
    pub fn kept(&self) -> KeptState {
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
        KeptState { start: self.start, batches }
    }

    /// The run that an offset is in, and where it begins.
    fn run_at(&self, at: Offset) -> (Offset, &Run) {
        assert!(self.start <= at && at < self.end, "asked of what is known");
        let (first, run) = self.runs.range(..=at).next_back().expect("runs have no gaps");
        (*first, run)
    }

    /// Makes a run begin at an offset.
    fn cut(&mut self, at: Offset) {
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

    /// Changes what is known of these offsets.
    fn set(&mut self, first: Offset, last: Offset, mut change: impl FnMut(&mut Run)) {
        self.cut(first);
        self.cut(last.plus(1));
        self.runs.range_mut(first..=last).for_each(|(_, run)| change(run));
    }

    /// Adds offsets at the end.
    fn push(&mut self, last: Offset, state: State, deliveries: i16) {
        assert!(last >= self.end, "a run has offsets");
        self.runs.insert(self.end, Run { last, state, deliveries });
        self.end = last.plus(1);
    }

    /// Fills up to `to`, if there is anything between.
    fn extend_to(&mut self, to: Offset, state: State) {
        if to > self.end {
            self.push(to.plus(-1), state, 0);
        }
    }

    /// What is done at the start need not be known any more.
    fn move_start(&mut self) {
        while let Some(first) = self.runs.first_entry().filter(|first| first.get().is_done()) {
            self.start = first.remove().last.plus(1);
        }
        assert!(self.start <= self.end, "the start does not pass the end");
    }
}
