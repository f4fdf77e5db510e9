//! The highest lag at any instant. It follows every event, because samples miss a short peak.
//!
//! The run is divided into periods, which end at each second, at each lag sample and at both ends of
//! the measurement. The peaks of the summary, the timeline and `lag.csv` are all maxima over these
//! periods, so they agree.

use super::outstanding::{Pending, Stage};
use runtime::clock::Nanos;

/// The lag of one group at one time, or the maximum of each figure over time.
#[derive(Clone, Copy, Default)]
pub(crate) struct GroupSample {
    pub(crate) records: i64,
    pub(crate) uncommitted: i64,
    pub(super) max_partition: i64,
    pub(crate) age_ms: f64,
}

impl GroupSample {
    fn max(self, other: Self) -> Self {
        Self {
            records: self.records.max(other.records),
            uncommitted: self.uncommitted.max(other.uncommitted),
            max_partition: self.max_partition.max(other.max_partition),
            age_ms: self.age_ms.max(other.age_ms),
        }
    }
}

/// The unprocessed records of one group in one partition.
#[derive(Clone, Copy, Default)]
struct Partition {
    records: i64,
    /// The most since the last call of `take_partition_peaks`.
    peak: i64,
}

#[derive(Clone, Default)]
struct Group {
    records: i64,
    uncommitted: i64,
    partitions: Vec<Partition>,
    /// The peak of the open period.
    peak: GroupSample,
}

pub(super) struct Peaks {
    groups: Vec<Group>,
    /// The end of each closed period, in ascending order, and the peak of each group in it.
    periods: Vec<(Nanos, Vec<GroupSample>)>,
    /// The highest lag of each partition in any group, including the warm-up and the drain.
    pub(super) by_partition: Vec<i64>,
}

fn age_ms(at: Nanos, pending: Pending) -> f64 {
    at.since(pending.scheduled) as f64 / 1e6
}

impl Peaks {
    pub(super) fn new(groups: usize, slots: usize) -> Self {
        let group = Group { partitions: vec![Partition::default(); slots], ..Group::default() };
        Self { groups: vec![group; groups], periods: Vec::new(), by_partition: vec![0; slots] }
    }

    /// Adds the records of an acknowledged batch that a group has not processed and not committed.
    pub(super) fn add(&mut self, (group, slot): (usize, usize), added: [i64; 2]) {
        let Group { records, uncommitted, partitions, peak } = &mut self.groups[group];
        let partition = &mut partitions[slot];
        *records += added[0];
        *uncommitted += added[1];
        partition.records += added[0];
        partition.peak = partition.peak.max(partition.records);
        self.by_partition[slot] = self.by_partition[slot].max(partition.records);
        *peak = peak.max(GroupSample {
            records: *records,
            uncommitted: *uncommitted,
            max_partition: partition.records,
            age_ms: 0.0,
        });
    }

    /// Removes the records that a group has processed or committed at `at`.
    pub(super) fn remove(
        &mut self,
        (group, slot): (usize, usize),
        (stage, passed): (Stage, Pending),
        at: Nanos,
    ) {
        let Some(group) = self.groups.get_mut(group) else { return };
        let records = passed.records as i64;
        if matches!(stage, Stage::Committed) {
            group.uncommitted -= records;
            return;
        }
        group.records -= records;
        group.partitions[slot].records -= records;
        group.peak.age_ms = group.peak.age_ms.max(age_ms(at, passed));
    }

    /// Closes the open period at `at`. The lag at that instant belongs to the next period too.
    pub(super) fn close_period(&mut self, at: Nanos, unprocessed: Vec<Pending>) {
        let close = |(group, pending): (&mut Group, Pending)| {
            let current = GroupSample {
                records: group.records,
                uncommitted: group.uncommitted,
                max_partition: group.partitions.iter().map(|one| one.records).max().unwrap_or(0),
                age_ms: age_ms(at, pending),
            };
            std::mem::replace(&mut group.peak, current).max(current)
        };
        let peaks = self.groups.iter_mut().zip(unprocessed).map(close).collect();
        // The end of an automatic warm-up moves the samples, possibly to before the last second.
        self.periods.push((at.max(self.closed_until()), peaks));
    }

    pub(super) fn closed_until(&self) -> Nanos {
        self.periods.last().map_or(Nanos(0), |(end, _)| *end)
    }

    /// The peak of each group in the periods that end after `from` and no later than `to`, or an
    /// empty list without such a period.
    pub(super) fn between(&self, from: Nanos, to: Nanos) -> Vec<GroupSample> {
        let first = self.periods.partition_point(|(end, _)| *end <= from);
        let periods = self.periods[first..].iter().take_while(|(end, _)| *end <= to);
        let mut highest = Vec::new();
        for (_, peaks) in periods {
            highest.resize(peaks.len(), GroupSample::default());
            highest.iter_mut().zip(peaks).for_each(|(high, peak)| *high = high.max(*peak));
        }
        highest
    }

    /// The highest lag of each pair of group and partition since the last call.
    pub(super) fn take_partition_peaks(&mut self) -> Vec<i64> {
        let partitions = self.groups.iter_mut().flat_map(|group| &mut group.partitions);
        partitions.map(|one| std::mem::replace(&mut one.peak, one.records)).collect()
    }
}
