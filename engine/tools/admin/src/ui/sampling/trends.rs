//! Derives lag, consumers and rates from a new sample and a few earlier ones, without I/O.

use crate::ui::snapshot::{Group, PartitionId, Snapshot, Topic};
use client::lag::{Lag, Offsets};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// Rates are averages over about this time, which spans several commits of a consumer.
const WINDOW: Duration = Duration::from_secs(30);
const SPACING: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct Trends {
    /// Oldest first, and at least `SPACING` apart.
    earlier: VecDeque<Rc<Snapshot>>,
}

impl Trends {
    pub(super) fn remember(&mut self, snapshot: &Rc<Snapshot>) {
        self.earlier.retain(|old| old.taken_at + WINDOW > snapshot.taken_at);
        if self.earlier.back().is_none_or(|last| last.taken_at + SPACING <= snapshot.taken_at) {
            self.earlier.push_back(Rc::clone(snapshot));
        }
    }

    pub(super) fn derive(&self, snapshot: &mut Snapshot) {
        let now = snapshot.taken_at;
        let seconds_ago = |old: &Snapshot| now.since(old.taken_at) as f64 / 1e9;
        // An offset that moved backwards was reset, so the samples before that give no rate.
        let rate = |offset: Option<i64>, offset_in: &dyn Fn(&Snapshot) -> Option<i64>| {
            self.earlier.iter().find_map(|old| {
                let growth = offset? - offset_in(old)?;
                (growth >= 0).then(|| growth as f64 / seconds_ago(old))
            })
        };
        for (name, topic) in &mut snapshot.topics {
            for (index, partition) in &mut topic.partitions {
                partition.rate =
                    rate(partition.end, &|old| old.topics.get(name)?.partitions.get(index)?.end);
            }
        }
        for (name, group) in &mut snapshot.groups {
            add_consumers(group, &snapshot.topics);
            for (id, position) in &mut group.partitions {
                position.rate = rate(position.committed, &|old| {
                    old.groups.get(name)?.partitions.get(id)?.committed
                });
                let log = &snapshot.topics[&id.0].partitions[&id.1];
                let (committed, reported_lag) = (position.committed, position.reported_lag);
                position.lag =
                    Lag::of(Offsets { committed, start: log.start, end: log.end, reported_lag });
                let (Some(committed), Some(end)) = (committed, log.end) else { continue };
                // The age is that of the oldest record that can still be read.
                let next = committed + position.lag.deleted.unwrap_or(0);
                position.lag_seconds = match position.lag.records == Some(0) || next >= end {
                    true => Some(0.0),
                    false => self.age(id, next, end, &seconds_ago),
                };
            }
        }
    }

    /// The time since the end offset passed `offset`, if that happened within the window.
    fn age(
        &self,
        id: &PartitionId,
        offset: i64,
        end: i64,
        seconds_ago: &dyn Fn(&Snapshot) -> f64,
    ) -> Option<f64> {
        let (mut later_end, mut later_age) = (end, 0.0);
        for old in self.earlier.iter().rev() {
            let (old_end, old_age) = (old.partition(id)?.end?, seconds_ago(old));
            if old_end <= offset {
                let share = (later_end - offset) as f64 / (later_end - old_end).max(1) as f64;
                return Some(later_age + share.clamp(0.0, 1.0) * (old_age - later_age));
            }
            (later_end, later_age) = (old_end, old_age);
        }
        None
    }
}

/// Gives the group exactly the partitions of the existing topics that it reads, with their
/// consumers.
fn add_consumers(group: &mut Group, topics: &BTreeMap<String, Topic>) {
    let members = group.members.as_deref().unwrap_or_default();
    let is_known = group.members.is_some() && members.iter().all(|one| one.assigned.is_some());
    let mut consumers: BTreeMap<(&str, i32), Vec<String>> = BTreeMap::new();
    for member in members {
        for (topic, indexes) in member.assigned.iter().flatten() {
            for index in indexes {
                consumers.entry((topic, *index)).or_default().push(member.client_id.clone());
            }
        }
    }
    let mut committed = std::mem::take(&mut group.partitions);
    let assigned = consumers.keys().map(|id| id.0);
    let names: BTreeSet<&str> = committed.keys().map(|id| &*id.0).chain(assigned).collect();
    let read: Vec<_> = names.into_iter().filter_map(|name| topics.get_key_value(name)).collect();
    for (name, topic) in read {
        for index in topic.partitions.keys() {
            let id = (name.clone(), *index);
            let mut position = committed.remove(&id).unwrap_or_default();
            let own = consumers.remove(&(name.as_str(), *index));
            position.consumers = is_known.then(|| own.unwrap_or_default());
            group.partitions.insert(id, position);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ui::snapshot::{Partition, Position};
    use runtime::clock::Nanos;

    /// Samples one partition with one group. Returns the rates in and out, the lag and its age.
    fn sample(
        trends: &mut Trends,
        second: u64,
        [start, committed, end]: [i64; 3],
    ) -> [Option<f64>; 4] {
        let id = ("t".to_owned(), 0);
        let log = Partition { start: Some(start), end: Some(end), ..Partition::default() };
        let position = || Position { committed: Some(committed), ..Position::default() };
        let partitions = [(id.clone(), position()), (("deleted".to_owned(), 0), position())].into();
        let mut snapshot = Snapshot {
            taken_at: Nanos(second * 1_000_000_000),
            topics: [(id.0.clone(), Topic { partitions: [(0, log)].into(), ..Topic::default() })]
                .into(),
            groups: [("g".to_owned(), Group { partitions, ..Group::default() })].into(),
            ..Snapshot::default()
        };
        trends.derive(&mut snapshot);
        let snapshot = Rc::new(snapshot);
        trends.remember(&snapshot);
        assert_eq!(snapshot.groups["g"].partitions.len(), 1);
        let position = &snapshot.groups["g"].partitions[&id];
        let lag = position.lag.records.map(|lag| lag as f64);
        [snapshot.topics["t"].rate(), position.rate, lag, position.lag_seconds]
    }

    #[test]
    fn rates_and_ages_follow_from_earlier_samples() {
        let trends = &mut Trends::default();
        assert_eq!(sample(trends, 0, [0, 50, 100]), [None, None, Some(50.0), None]);
        assert_eq!(sample(trends, 10, [0, 150, 200]), [10.0, 10.0, 50.0, 5.0].map(Some));
        assert_eq!(sample(trends, 20, [0, 150, 400]), [15.0, 5.0, 250.0, 15.0].map(Some));
        // The group was reset to before the start of the log.
        assert_eq!(sample(trends, 25, [40, 0, 400]), [Some(12.0), None, Some(400.0), None]);
        (30..99).for_each(|second| _ = sample(trends, second, [40, 400, 400]));
        assert_eq!(sample(trends, 99, [40, 400, 400]), [Some(0.0); 4]);
        assert!(trends.earlier.len() <= 8);
    }
}
