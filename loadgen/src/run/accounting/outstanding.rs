//! The acknowledged records of one stream that a group has not yet processed or committed.

use crate::workers::events::Stream;
use crate::workers::verifier::{Span, joined, length, shared};
use runtime::clock::Nanos;
use std::collections::{BTreeMap, VecDeque};

/// Batches merge once there are this many more than after the last merge.
const MERGE_AFTER: usize = 1024;
/// A merged batch covers at most this fraction of its age, which is the precision of a histogram.
const AGE_PER_MERGED_SPAN: u64 = 1000;

pub(super) type Streams = BTreeMap<Stream, Outstanding>;

/// The steps that a group reports. They index `Outstanding::passed`.
#[derive(Clone, Copy)]
pub(super) enum Stage {
    Processed,
    Committed,
}

/// Consecutive acknowledged records.
#[derive(Clone, Copy)]
pub(super) struct Batch {
    pub(super) span: Span,
    /// The scheduled times of the first and the last record. Those between count as evenly spaced.
    pub(super) scheduled: (u64, u64),
    pub(super) acknowledged: u64,
}

/// The records that a group has not passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pending {
    pub(super) records: u64,
    /// The earliest scheduled time and the earliest acknowledgement among them.
    pub(super) scheduled: Nanos,
    pub(super) acknowledged: Nanos,
}

impl Pending {
    pub(super) const NONE: Self =
        Self { records: 0, scheduled: Nanos(u64::MAX), acknowledged: Nanos(u64::MAX) };

    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            records: self.records + other.records,
            scheduled: self.scheduled.min(other.scheduled),
            acknowledged: self.acknowledged.min(other.acknowledged),
        }
    }
}

/// The numbers that a group has passed: all below `below`, and the spans in `ahead`.
#[derive(Clone, Default)]
struct Passed {
    below: u64,
    ahead: Vec<Span>,
}

impl Passed {
    fn add(&mut self, span: Span) {
        if span.0 <= self.below && self.ahead.is_empty() {
            self.below = self.below.max(span.1);
            return;
        }
        self.ahead.extend([(0, self.below), span]);
        self.ahead = joined(std::mem::take(&mut self.ahead));
        self.below = self.ahead.remove(0).1;
    }

    fn end(&self) -> u64 {
        self.ahead.last().map_or(self.below, |span| span.1)
    }

    /// The pending records of a batch that lie in `within`.
    fn pending_of(&self, batch: &Batch, within: Span) -> Pending {
        let (from, to) = (batch.span.0, batch.span.1.min(within.1));
        let skip =
            |first: u64, span: &Span| if span.0 <= first { first.max(span.1) } else { first };
        let first = self.ahead.iter().fold(from.max(within.0).max(self.below), skip);
        if first >= to {
            return Pending::NONE;
        }
        let share = (first - from) as f64 / (batch.span.1 - 1 - from).max(1) as f64;
        let later = batch.scheduled.1.saturating_sub(batch.scheduled.0) as f64 * share;
        Pending {
            records: to - first - shared(&[(first, to)], &self.ahead),
            scheduled: Nanos(batch.scheduled.0 + later as u64),
            acknowledged: Nanos(batch.acknowledged),
        }
    }
}

/// The batches of a stream, from their acknowledgement until every group has committed them.
pub(super) struct Outstanding {
    /// The batches in the order of their numbers.
    batches: VecDeque<Batch>,
    /// The most by which the ends of the batches are out of order. It is 0 unless a truncated log
    /// has reused offsets.
    overlap: u64,
    merge_at: usize,
    /// The number after the highest acknowledged record.
    pub(super) end: u64,
    /// By `Stage` and group.
    passed: [Vec<Passed>; 2],
}

impl Outstanding {
    /// A stream whose numbers below `start` do not belong to the run.
    pub(super) fn new(groups: usize, start: u64) -> Self {
        let passed = vec![Passed { below: start, ahead: Vec::new() }; groups];
        let (batches, passed) = (VecDeque::new(), [passed.clone(), passed]);
        Self { batches, overlap: 0, merge_at: MERGE_AFTER, end: start, passed }
    }

    pub(super) fn acknowledge(&mut self, batch: Batch) {
        self.end = self.end.max(batch.span.1);
        let later = self.batches.iter().rev().take_while(|other| other.span > batch.span).count();
        let at = self.batches.len() - later;
        let neighbours = self.batches.range(at.saturating_sub(1)..).take(2);
        for other in neighbours.filter(|one| shared(&[one.span], &[batch.span]) > 0) {
            self.overlap = self.overlap.max(length(&[other.span, batch.span]));
        }
        self.batches.insert(at, batch);
    }

    /// The records of a batch that a group has not passed, by `Stage`.
    pub(super) fn pending_in(&self, batch: &Batch, group: usize) -> [i64; 2] {
        self.passed
            .each_ref()
            .map(|passed| passed[group].pending_of(batch, batch.span).records as i64)
    }

    /// Returns the acknowledged records of `span` that the group had not passed before.
    pub(super) fn pass(&mut self, stage: Stage, group: usize, span: Span) -> Pending {
        let Some(passed) = self.passed[stage as usize].get_mut(group) else { return Pending::NONE };
        let from = span.0.max(passed.below).saturating_sub(self.overlap);
        let first = self.batches.partition_point(|batch| batch.span.1 <= from);
        let batches = self.batches.range(first..).take_while(|batch| batch.span.0 < span.1);
        let newly =
            batches.fold(Pending::NONE, |sum, batch| sum.plus(passed.pending_of(batch, span)));
        passed.add(span);
        newly
    }

    /// The number below which a group has passed everything.
    pub(super) fn position(&self, stage: Stage, group: usize) -> u64 {
        self.passed[stage as usize][group].below
    }

    /// Visits each group that has pending records, in time proportional to the batches plus the
    /// groups.
    pub(super) fn visit_pending(&self, stage: Stage, mut visit: impl FnMut(usize, Pending)) {
        let passed = &self.passed[stage as usize];
        let first_after =
            |number: u64| self.batches.partition_point(|batch| batch.span.1 <= number);
        let lowest = first_after(passed.iter().map(|one| one.below).min().unwrap_or(u64::MAX));
        if lowest == self.batches.len() {
            return;
        }
        // `last[n]` sums up the last n batches.
        let (mut last, nothing) = (vec![Pending::NONE], Passed::default());
        for batch in self.batches.range(lowest..).rev() {
            last.push(last[last.len() - 1].plus(nothing.pending_of(batch, batch.span)));
        }
        for (group, passed) in passed.iter().enumerate().filter(|(_, one)| one.below < self.end) {
            let (mut at, mut pending) = (first_after(passed.below).max(lowest), Pending::NONE);
            while let Some(batch) = self.batches.get(at).filter(|one| one.span.0 < passed.end()) {
                (at, pending) = (at + 1, pending.plus(passed.pending_of(batch, batch.span)));
            }
            visit(group, pending.plus(last[self.batches.len() - at]));
        }
    }

    /// Forgets the batches that every group has committed, and merges old ones, so that a backlog
    /// takes memory in proportion to the logarithm of its age.
    pub(super) fn shrink(&mut self, now: Nanos) {
        if self.batches.is_empty() {
            return;
        }
        let done = self.passed.iter().flatten().map(|one| one.below).min().unwrap_or(u64::MAX);
        while self.batches.front().is_some_and(|batch| batch.span.1 <= done) {
            self.batches.pop_front();
        }
        if self.batches.len() < self.merge_at {
            return;
        }
        let mut batches = Vec::from(std::mem::take(&mut self.batches));
        batches.dedup_by(|next, kept| {
            let first = kept.scheduled.0.min(next.scheduled.0);
            let last = kept.scheduled.1.max(next.scheduled.1);
            let acknowledged = kept.acknowledged.min(next.acknowledged);
            let is_brief =
                last.saturating_sub(first) <= now.since(Nanos(last)) / AGE_PER_MERGED_SPAN;
            let merges = kept.span.1 == next.span.0 && is_brief;
            if merges {
                *kept = Batch {
                    span: (kept.span.0, next.span.1),
                    scheduled: (first, last),
                    acknowledged,
                };
            }
            merges
        });
        self.merge_at = batches.len() + batches.len() / 2 + MERGE_AFTER;
        self.batches = batches.into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::random::Random;

    fn pending(stream: &Outstanding) -> Pending {
        let mut found = Pending::NONE;
        stream.visit_pending(Stage::Processed, |_, pending| found = pending);
        found
    }

    #[test]
    fn records_that_are_acknowledged_and_processed_in_any_order_are_counted_exactly() {
        let mut random = Random::new(1);
        for _ in 0..50 {
            let (mut stream, mut is_acknowledged, mut is_processed) =
                (Outstanding::new(1, 0), [false; 100], [false; 100]);
            for _ in 0..60 {
                // Each batch has four records and is followed by a transaction marker.
                let (first, from) = (random.below(20) * 5, random.below(90));
                if !is_acknowledged[first as usize] {
                    let (span, scheduled) = ((first, first + 4), (first * 30, first * 30 + 90));
                    stream.acknowledge(Batch { span, scheduled, acknowledged: 0 });
                    is_acknowledged[first as usize..][..4].fill(true);
                }
                let span = (if random.one_in(30) { 0 } else { from }, from + 1 + random.below(9));
                let before = pending(&stream).records;
                let passed = stream.pass(Stage::Processed, 0, span).records;
                assert_eq!(pending(&stream).records, before - passed);
                is_processed[span.0 as usize..span.1 as usize].fill(true);
                let mut left = (0..100).filter(|at| is_acknowledged[*at] && !is_processed[*at]);
                assert_eq!(pending(&stream).records, left.clone().count() as u64);
                assert_eq!(
                    pending(&stream).scheduled.0,
                    left.next().map_or(u64::MAX, |at| at as u64 * 30)
                );
            }
        }
    }

    #[test]
    fn a_long_backlog_keeps_few_batches_and_its_count_and_age() {
        let mut stream = Outstanding::new(1, 0);
        let time = |number: u64| number * number;
        for number in 0..100_000 {
            let (span, at) = ((number, number + 1), time(number));
            stream.acknowledge(Batch { span, scheduled: (at, at), acknowledged: at });
            stream.shrink(Nanos(at));
        }
        assert!(stream.batches.len() < 15_000, "{}", stream.batches.len());
        stream.pass(Stage::Processed, 0, (0, 12_345));
        let Pending { records, scheduled, .. } = pending(&stream);
        assert_eq!(records, 100_000 - 12_345);
        assert!(scheduled.0.abs_diff(time(12_345)) <= time(100_000) / 1000);
    }
}
