//! Computes balanced replica assignments. It evens out replicas and preferred leaders per broker,
//! both per topic and overall, spreads replicas across racks, and moves few replicas.

use std::collections::{BTreeMap, BTreeSet};

/// The replica assignment of a partition. The first replica is the preferred leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PartitionAssignment {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) replicas: Vec<i32>,
}

/// The brokers that may hold replicas, each with its rack.
pub(super) type Brokers = BTreeMap<i32, Option<String>>;

/// The number of replicas, or of preferred leaders, on each broker.
type Load = BTreeMap<i32, usize>;

/// The load of all topics together and of each topic. Equal totals are not enough, because a broker
/// might hold only the replicas of an idle topic.
struct Loads {
    all: Load,
    by_topic: BTreeMap<String, Load>,
}

impl Loads {
    fn of(
        placed: &[PartitionAssignment],
        brokers: &Brokers,
        counted: fn(&[i32]) -> &[i32],
    ) -> Self {
        let all: Load = brokers.keys().map(|id| (*id, 0)).collect();
        let by_topic = placed.iter().map(|one| (one.topic.clone(), all.clone())).collect();
        let mut loads = Self { all, by_topic };
        for one in placed {
            counted(&one.replicas).iter().for_each(|id| loads.shift(&one.topic, None, *id));
        }
        loads
    }

    fn shift(&mut self, topic: &str, from: Option<i32>, to: i32) {
        for load in [&mut self.all, self.by_topic.get_mut(topic).expect("a topic")] {
            from.into_iter().for_each(|from| *load.get_mut(&from).expect("a broker") -= 1);
            *load.get_mut(&to).expect("a broker") += 1;
        }
    }

    /// Whether moving one unit of load from `from` to `to` leaves the topic at least as balanced.
    fn may_shift(&self, topic: &str, from: i32, to: i32) -> bool {
        self.by_topic[topic][&from] > self.by_topic[topic][&to]
    }

    /// Returns (load, broker ID) pairs for one topic or for all, least loaded first.
    fn ranked(&self, topic: Option<&str>) -> Vec<(usize, i32)> {
        let load = topic.map_or(&self.all, |topic| &self.by_topic[topic]);
        let mut ranked: Vec<(usize, i32)> = load.iter().map(|(id, load)| (*load, *id)).collect();
        ranked.sort_unstable_by_key(|(load, id)| (*load, self.all[id], *id));
        ranked
    }
}

/// Returns the target assignments, in the order of `placed`, using only `brokers`. Each partition
/// gets `replication_factor` replicas, or keeps its count if that is `None`. The caller must supply
/// enough brokers.
pub(super) fn spread(
    placed: &[PartitionAssignment],
    brokers: &Brokers,
    replication_factor: Option<usize>,
) -> Vec<PartitionAssignment> {
    let mut wanted = placed.to_vec();
    for one in &mut wanted {
        let copies = replication_factor.unwrap_or(one.replicas.len());
        assert!((1..=brokers.len()).contains(&copies), "there are enough brokers");
        one.replicas.retain(|id| brokers.contains_key(id));
        while one.replicas.len() > copies {
            // Remove the last replica that shares a rack with another, or else the last replica.
            let shares = one.replicas.iter().rposition(|id| shares_rack(one, *id, None, brokers));
            one.replicas.remove(shares.unwrap_or(one.replicas.len() - 1));
        }
    }
    let mut loads = Loads::of(&wanted, brokers, |replicas| replicas);
    for (one, before) in wanted.iter_mut().zip(placed) {
        while one.replicas.len() < replication_factor.unwrap_or(before.replicas.len()) {
            let ranked = loads.ranked(Some(&one.topic)).into_iter().map(|(_, id)| id);
            let others = ranked.filter(|id| !one.replicas.contains(id));
            let next = others.min_by_key(|id| shares_rack(one, *id, None, brokers));
            let next = next.expect("there are enough brokers");
            one.replicas.push(next);
            loads.shift(&one.topic, None, next);
        }
    }
    even_out(&mut wanted, |some, topic| move_one_replica(some, topic, brokers, &mut loads));
    let mut leads = Loads::of(&wanted, brokers, |replicas| &replicas[..1]);
    even_out(&mut wanted, |some, topic| move_one_leader(some, topic, &mut leads));
    wanted
}

/// Applies `step` to each topic and then to all topics, until it changes nothing. This terminates
/// because no step makes a topic less balanced.
fn even_out(
    wanted: &mut [PartitionAssignment],
    mut step: impl FnMut(&mut [PartitionAssignment], Option<&str>) -> bool,
) {
    loop {
        for of_topic in wanted.chunk_by_mut(|one, next| one.topic == next.topic) {
            let topic = of_topic[0].topic.clone();
            while step(of_topic, Some(&topic)) {}
        }
        if !step(wanted, None) {
            return;
        }
        while step(wanted, None) {}
    }
}

/// Whether another replica of the partition, not counting `instead_of`, is in the rack of broker
/// `id`.
fn shares_rack(
    one: &PartitionAssignment,
    id: i32,
    instead_of: Option<i32>,
    brokers: &Brokers,
) -> bool {
    let others = one.replicas.iter().filter(|other| **other != id && Some(**other) != instead_of);
    let mut racks = others.filter_map(|other| brokers[other].as_deref());
    brokers[&id].as_deref().is_some_and(|rack| racks.any(|other| other == rack))
}

/// Moves one replica to a broker that has at least two fewer, within one topic or overall, without
/// reducing rack diversity. Returns whether a replica was moved.
fn move_one_replica(
    wanted: &mut [PartitionAssignment],
    topic: Option<&str>,
    brokers: &Brokers,
    loads: &mut Loads,
) -> bool {
    let ranked = loads.ranked(topic);
    for &(most, from) in ranked.iter().rev() {
        for &(_, to) in ranked.iter().take_while(|(least, _)| least + 1 < most) {
            let may_move = |one: &&mut PartitionAssignment| {
                one.replicas.contains(&from)
                    && !one.replicas.contains(&to)
                    && loads.may_shift(&one.topic, from, to)
                    && shares_rack(one, to, Some(from), brokers)
                        <= shares_rack(one, from, None, brokers)
            };
            let Some(one) = wanted.iter_mut().find(may_move) else { continue };
            one.replicas.iter_mut().filter(|id| **id == from).for_each(|id| *id = to);
            loads.shift(&one.topic, Some(from), to);
            return true;
        }
    }
    false
}

/// Moves one preferred leadership to a less loaded broker by reordering replicas, which moves no
/// data. Returns whether anything changed.
fn move_one_leader(
    wanted: &mut [PartitionAssignment],
    topic: Option<&str>,
    leads: &mut Loads,
) -> bool {
    let Some(path) = find_leader_chain(wanted, topic, leads) else { return false };
    for (at, next) in path {
        let one = &mut wanted[at];
        let place =
            one.replicas.iter().position(|id| *id == next).expect("the broker has a replica");
        leads.shift(&one.topic, Some(one.replicas[0]), next);
        one.replicas.swap(0, place);
    }
    true
}

/// Finds a chain of leader changes, as (partition index, new leader), that moves one leadership
/// from a broker to one that leads at least two fewer partitions. The brokers in between keep their
/// counts.
fn find_leader_chain(
    wanted: &[PartitionAssignment],
    topic: Option<&str>,
    leads: &Loads,
) -> Option<Vec<(usize, i32)>> {
    let ranked = leads.ranked(topic);
    for &(most, from) in ranked.iter().rev() {
        let mut came: BTreeMap<i32, (usize, i32)> = BTreeMap::new();
        let (mut seen, mut next) = (BTreeSet::from([from]), vec![from]);
        while let Some(broker) = next.pop() {
            if ranked.iter().any(|(least, id)| *id == broker && least + 1 < most) {
                let (mut path, mut at) = (Vec::new(), broker);
                while at != from {
                    let (partition, before) = came[&at];
                    path.push((partition, at));
                    at = before;
                }
                return Some(path);
            }
            let led = wanted.iter().enumerate().filter(|(_, one)| one.replicas[0] == broker);
            for (partition, one) in led {
                let may = |to: i32| topic.is_some() || leads.may_shift(&one.topic, broker, to);
                for &other in one.replicas[1..].iter().filter(|to| may(**to) && seen.insert(**to)) {
                    came.insert(other, (partition, broker));
                    next.push(other);
                }
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn random(mut state: u64) -> impl FnMut(u64) -> usize {
        move |below| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            ((state >> 33) % below) as usize
        }
    }

    fn counts(
        placed: &[PartitionAssignment],
        brokers: &Brokers,
        of: impl Fn(&PartitionAssignment) -> Vec<i32>,
    ) -> Vec<usize> {
        let all: Vec<i32> = placed.iter().flat_map(of).collect();
        brokers.keys().map(|id| all.iter().filter(|other| *other == id).count()).collect()
    }

    fn spans(counts: &[usize]) -> usize {
        counts.iter().max().unwrap() - counts.iter().min().unwrap()
    }

    #[test]
    fn spread_is_balanced_valid_and_idempotent() {
        for seed in 0..400 {
            let mut random = random(seed);
            let racks = random(4) + 1;
            let count = 1 + random(8);
            let rack = |id: usize| (racks > 1).then(|| (id % racks).to_string());
            let brokers: Brokers = (0..count).map(|id| (10 + id as i32, rack(id))).collect();
            let copies = 1 + random(count as u64);
            let per_topic = 1 + random(60);
            let placed: Vec<PartitionAssignment> = (0..random(60))
                .map(|partition| {
                    let mut replicas: Vec<i32> = (0..20).collect();
                    (0..20).for_each(|at| replicas.swap(at, random(20)));
                    replicas.truncate(copies);
                    let topic = format!("t{}", partition / per_topic);
                    PartitionAssignment { topic, partition: partition as i32, replicas }
                })
                .collect();
            let wanted = spread(&placed, &brokers, None);
            for one in &wanted {
                let different: BTreeSet<_> = one.replicas.iter().collect();
                assert_eq!((one.replicas.len(), different.len()), (copies, copies), "seed {seed}");
                assert!(one.replicas.iter().all(|id| brokers.contains_key(id)), "seed {seed}");
            }
            assert!(
                spans(&counts(&wanted, &brokers, |one| one.replicas.clone())) <= 1 || racks > 1
            );
            for some in wanted.chunks(per_topic).chain([&wanted[..]]).filter(|_| copies == count) {
                assert!(spans(&counts(some, &brokers, |one| vec![one.replicas[0]])) <= 1);
            }
            for some in wanted.chunks(per_topic).filter(|_| racks == 1) {
                assert!(spans(&counts(some, &brokers, |one| one.replicas.clone())) <= 1);
            }
            assert_eq!(spread(&wanted, &brokers, None), wanted, "seed {seed}: not idempotent");
        }
    }

    #[test]
    fn spread_maximizes_rack_diversity_and_fills_new_broker() {
        let rack = |name: &str| Some(name.to_owned());
        let three = Brokers::from([(1, rack("a")), (2, rack("b")), (3, rack("b"))]);
        let alone =
            |partition| PartitionAssignment { topic: "t".to_owned(), partition, replicas: vec![1] };
        let placed: Vec<PartitionAssignment> = (0..12).map(alone).collect();
        let wanted = spread(&placed, &three, Some(2));
        assert!(wanted.iter().all(|one| one.replicas.contains(&1)), "the only one in its rack");
        assert_eq!(counts(&wanted, &three, |one| one.replicas.clone()), [12, 6, 6]);
        assert_eq!(counts(&wanted, &three, |one| vec![one.replicas[0]]), [4, 4, 4]);
        let four = Brokers::from([(1, None), (2, None), (3, None), (4, None)]);
        let grown = spread(&wanted, &four, None);
        assert_eq!(counts(&grown, &four, |one| one.replicas.clone()), [6, 6, 6, 6]);
        let kept = |(before, after): (&PartitionAssignment, &PartitionAssignment)| {
            after.replicas.iter().filter(|id| before.replicas.contains(id)).count()
        };
        assert_eq!(wanted.iter().zip(&grown).map(kept).sum::<usize>(), 18, "six replicas move");
    }

    #[test]
    fn lowering_replication_factor_keeps_rack_diversity() {
        let four: Brokers = (1..=4).map(|id| (id, Some((id > 2).to_string()))).collect();
        let of = |partition, replicas| PartitionAssignment {
            topic: "t".to_owned(),
            partition,
            replicas,
        };
        for one in spread(&[of(0, vec![1, 2, 3]), of(1, vec![3, 4, 1])], &four, Some(2)) {
            assert_ne!(four[&one.replicas[0]], four[&one.replicas[1]]);
        }
    }

    #[test]
    fn new_broker_gets_its_share_of_every_topic() {
        let of = |topic: &'static str, partitions| {
            (0..partitions).map(move |partition| {
                let replicas = (0..3).map(|place| 1 + (partition + place) % 3).collect();
                PartitionAssignment { topic: topic.to_owned(), partition, replicas }
            })
        };
        let placed: Vec<PartitionAssignment> =
            of("__consumer_offsets", 50).chain(of("orders", 12)).collect();
        let four: Brokers = (1..=4).map(|id| (id, None)).collect();
        let wanted = spread(&placed, &four, None);
        assert_eq!(counts(&wanted[50..], &four, |one| one.replicas.clone()), [9; 4]);
        assert_eq!(counts(&wanted[50..], &four, |one| vec![one.replicas[0]]), [3; 4]);
        assert_eq!(counts(&wanted, &four, |one| one.replicas.clone())[3], 46);
    }
}
