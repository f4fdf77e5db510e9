//! The highest lag at any instant. It follows every event, because samples miss a short peak.

use super::outstanding::{Pending, Stage};
use crate::workers::progress::Window;
use runtime::clock::Nanos;

/// The lag of one group at one time, or the maximum of each figure over time.
#[derive(Clone, Copy, Default)]
pub(crate) struct GroupSample {
    pub(crate) records: i64,
    pub(crate) uncommitted: i64,
    pub(super) max_partition: i64,
    pub(crate) age_ms: f64,
}

#[derive(Clone, Default)]
struct Group {
    records: i64,
    uncommitted: i64,
    /// The unprocessed records of each partition.
    partitions: Vec<i64>,
    peak: GroupSample,
    /// The peak age at the last acknowledgement, which ends the measurement of some runs.
    age_at_last_acknowledgement_ms: f64,
}

pub(super) struct Peaks {
    groups: Vec<Group>,
    /// The highest lag of each partition in any group, including the warm-up and the drain.
    pub(super) by_partition: Vec<i64>,
}

impl Peaks {
    pub(super) fn new(groups: usize, slots: usize) -> Self {
        let group = Group { partitions: vec![0; slots], ..Group::default() };
        Self { groups: vec![group; groups], by_partition: vec![0; slots] }
    }

    /// Adds the records of an acknowledged batch that a group has not processed and not committed.
    pub(super) fn add(
        &mut self,
        (group, slot): (usize, usize),
        added: [i64; 2],
        is_measured: bool,
    ) {
        let group = &mut self.groups[group];
        group.records += added[0];
        group.partitions[slot] += added[0];
        group.uncommitted += added[1];
        self.by_partition[slot] = self.by_partition[slot].max(group.partitions[slot]);
        if is_measured {
            group.raise_peak(slot);
            group.age_at_last_acknowledgement_ms = group.peak.age_ms;
        }
    }

    /// Removes the records that a group has processed or committed at `at`.
    pub(super) fn remove(
        &mut self,
        (group, slot): (usize, usize),
        (stage, passed): (Stage, Pending),
        at: Nanos,
        window: Window,
    ) {
        let Some(group) = self.groups.get_mut(group) else { return };
        let records = passed.records as i64;
        if matches!(stage, Stage::Committed) {
            group.uncommitted -= records;
            return;
        }
        group.records -= records;
        group.partitions[slot] -= records;
        if window.contains(at) {
            group.raise_age(at, passed);
        }
    }

    /// Includes the lag at the start or the end of the measurement.
    pub(super) fn include(&mut self, at: Nanos, unprocessed: Vec<Pending>) {
        for (group, pending) in self.groups.iter_mut().zip(unprocessed) {
            group.raise_age(at, pending);
            (0..group.partitions.len()).for_each(|slot| group.raise_peak(slot));
        }
    }

    pub(super) fn of(&self, group: usize, has_ended_early: bool) -> GroupSample {
        let Group { peak, age_at_last_acknowledgement_ms: age_ms, .. } = self.groups[group];
        if has_ended_early { GroupSample { age_ms, ..peak } } else { peak }
    }
}

impl Group {
    fn raise_peak(&mut self, slot: usize) {
        self.peak.records = self.peak.records.max(self.records);
        self.peak.uncommitted = self.peak.uncommitted.max(self.uncommitted);
        self.peak.max_partition = self.peak.max_partition.max(self.partitions[slot]);
    }

    fn raise_age(&mut self, at: Nanos, pending: Pending) {
        self.peak.age_ms = self.peak.age_ms.max(at.since(pending.scheduled) as f64 / 1e6);
    }
}
