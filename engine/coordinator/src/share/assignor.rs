//! The `simple` assignor of share groups. Every subscribed partition gets at least one member,
//! every member with a subscribed topic gets at least one partition, and the assignment is sticky.

use crate::consumer::partitions::{Partitions, has};
use model::TopicId;
use std::collections::{BTreeMap, BTreeSet};

/// The assignor's view of a member.
#[derive(Clone, Debug)]
pub(super) struct Worker<'a> {
    /// The subscribed topics.
    pub(super) subscribed: BTreeSet<TopicId>,
    /// The member's previous target assignment.
    pub(super) before: &'a Partitions,
}

/// The assignment under construction.
struct AssignmentBuilder<'a> {
    workers: &'a [Worker<'a>],
    assigned: Vec<Partitions>,
    /// Pairs of partition count and member index, with the least loaded member first.
    by_load: BTreeSet<(usize, usize)>,
    loads: Vec<usize>,
    /// The number of members assigned to each partition.
    shared: BTreeMap<(TopicId, i32), usize>,
}

impl AssignmentBuilder<'_> {
    fn give(&mut self, worker: usize, place: (TopicId, i32)) {
        let load = self.loads[worker];
        self.assigned[worker].entry(place.0).or_default().insert(place.1);
        self.by_load.remove(&(load, worker));
        self.by_load.insert((load + 1, worker));
        self.loads[worker] = load + 1;
        *self.shared.entry(place).or_default() += 1;
    }

    fn members_of(&self, place: (TopicId, i32)) -> usize {
        self.shared.get(&place).copied().unwrap_or(0)
    }

    /// Lets each member keep its previous partitions, up to its quota and up to `sharing` members
    /// per partition.
    fn keep(&mut self, topics: &BTreeMap<TopicId, i32>, sharing: usize, working: usize) {
        let total = topics.values().map(|count| *count as usize).sum::<usize>() * sharing;
        let (each, mut more) = (total / working, total % working);
        let load = |worker: &Worker<'_>| worker.before.values().map(BTreeSet::len).sum::<usize>();
        let mut order: Vec<usize> = (0..self.workers.len()).collect();
        order.sort_by_key(|at| std::cmp::Reverse(load(&self.workers[*at])));
        for worker in order {
            let Worker { subscribed: wants, before } = &self.workers[worker];
            let is_larger = more > 0 && load(&self.workers[worker]) > each;
            more -= usize::from(is_larger);
            let part = each + usize::from(is_larger);
            let all = before.iter().flat_map(|(t, of_topic)| of_topic.iter().map(|p| (*t, *p)));
            for place in all.filter(|(topic, _)| wants.contains(topic)).collect::<Vec<_>>() {
                let is_there = topics.get(&place.0).is_some_and(|count| place.1 < *count);
                if is_there && self.loads[worker] < part && self.members_of(place) < sharing {
                    self.give(worker, place);
                }
            }
        }
    }
}

/// Returns the target assignment of each member, in the order of `workers`. `counts` has the
/// partition count of each topic.
pub(super) fn assign(workers: &[Worker<'_>], counts: &BTreeMap<TopicId, i32>) -> Vec<Partitions> {
    let wanted: BTreeSet<TopicId> =
        workers.iter().flat_map(|one| &one.subscribed).copied().collect();
    let topics: BTreeMap<TopicId, i32> = counts
        .iter()
        .filter(|(topic, count)| **count > 0 && wanted.contains(topic))
        .map(|(topic, count)| (*topic, *count))
        .collect();
    let is_working =
        |one: &&Worker<'_>| one.subscribed.iter().any(|topic| topics.contains_key(topic));
    let working = workers.iter().filter(is_working).count();
    let mut given = AssignmentBuilder {
        workers,
        assigned: vec![Partitions::new(); workers.len()],
        by_load: (0..workers.len()).map(|worker| (0, worker)).collect(),
        loads: vec![0; workers.len()],
        shared: BTreeMap::new(),
    };
    if working == 0 {
        return given.assigned;
    }
    let all = || topics.iter().flat_map(|(topic, count)| (0..*count).map(|index| (*topic, index)));
    // If there are more members than partitions, several members share each partition.
    let sharing = working.div_ceil(all().count());
    given.keep(&topics, sharing, working);
    for place in all() {
        for _ in given.members_of(place)..sharing {
            let can = |(_, worker): &&(usize, usize)| {
                let has_it = has(&given.assigned[*worker], &place.0, place.1);
                workers[*worker].subscribed.contains(&place.0) && !has_it
            };
            let Some(&(_, worker)) = given.by_load.iter().find(can) else { break };
            given.give(worker, place);
        }
    }
    // A member whose subscription differs from the others may still have no partition.
    for (worker, one) in workers.iter().enumerate() {
        let fewest = all().filter(|(topic, _)| one.subscribed.contains(topic));
        let fewest = fewest.min_by_key(|place| given.members_of(*place));
        if let Some(place) = fewest.filter(|_| given.loads[worker] == 0) {
            given.give(worker, place);
        }
    }
    given.assigned
}

#[cfg(test)]
mod tests {
    use super::*;

    fn random(state: &mut u64, below: u64) -> u64 {
        *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963);
        (*state >> 33) % below
    }

    fn load(assigned: &Partitions) -> usize {
        assigned.values().map(BTreeSet::len).sum()
    }

    #[test]
    fn every_partition_gets_a_member_and_every_member_a_partition() {
        for seed in 0..3_000u64 {
            let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
            let topics = 1 + random(&mut state, 4);
            let counts: BTreeMap<TopicId, i32> = (0..topics)
                .map(|topic| (TopicId([topic as u8; 16]), 1 + random(&mut state, 7) as i32))
                .collect();
            let all_alike = seed % 2 == 0;
            let mut wishes: Vec<BTreeSet<TopicId>> = (0..1 + random(&mut state, 12))
                .map(|_| {
                    let wanted = counts.keys().filter(|_| all_alike || random(&mut state, 2) == 0);
                    wanted.copied().collect()
                })
                .collect();
            let mut before = vec![Partitions::new(); wishes.len()];
            for round in 0..4 {
                let worker = |(wants, before): (&BTreeSet<TopicId>, _)| Worker {
                    subscribed: wants.clone(),
                    before,
                };
                let workers: Vec<_> = wishes.iter().zip(&before).map(worker).collect();
                let assigned = assign(&workers, &counts);
                let at = format!("seed {seed} round {round}");
                for (topic, count) in &counts {
                    for partition in 0..*count {
                        let members = assigned.iter().filter(|a| has(a, topic, partition)).count();
                        let is_wanted = wishes.iter().any(|wants| wants.contains(topic));
                        assert_eq!(members > 0, is_wanted, "{at}");
                    }
                }
                for (wants, has) in wishes.iter().zip(&assigned) {
                    assert!(has.keys().all(|topic| wants.contains(topic)), "{at}");
                    assert_eq!(load(has) > 0, !wants.is_empty(), "{at}");
                }
                if all_alike {
                    let loads: Vec<usize> = assigned.iter().map(load).collect();
                    let spread = loads.iter().max().unwrap() - loads.iter().min().unwrap();
                    assert!(spread <= 1, "{at}: {loads:?}");
                    let workers: Vec<_> = wishes.iter().zip(&assigned).map(worker).collect();
                    assert_eq!(
                        assign(&workers, &counts),
                        assigned,
                        "{at}: the assignment is stable"
                    );
                }
                before = assigned;
                if round % 2 == 0 {
                    wishes.push(wishes[0].clone());
                    before.push(Partitions::new());
                } else if wishes.len() > 1 {
                    wishes.remove(0);
                    before.remove(0);
                }
            }
        }
    }
}
