//! Which brokers are to have which partitions: as many each, of each topic, in several racks, and as little moved as that takes.

use std::collections::{BTreeMap, BTreeSet};

/// A partition and who has it; the first is to lead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Placed {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) replicas: Vec<i32>,
}

/// The brokers that may have partitions, each with its rack.
pub(super) type Brokers = BTreeMap<i32, Option<String>>;

/// How many replicas each broker has, or leads.
type Load = BTreeMap<i32, usize>;

/// That of all topics, and of each: brokers with as many replicas are not as busy if one has only those of an idle topic.
struct Loads {
    all: Load,
    by_topic: BTreeMap<String, Load>,
}

impl Loads {
    fn of(placed: &[Placed], brokers: &Brokers, counted: fn(&[i32]) -> &[i32]) -> Self {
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

    /// Whether a topic is no less even after that.
    fn may_shift(&self, topic: &str, from: i32, to: i32) -> bool {
        self.by_topic[topic][&from] > self.by_topic[topic][&to]
    }

    /// How much each broker has of a topic, or of all, and its id; who has least comes first.
    fn ranked(&self, topic: Option<&str>) -> Vec<(usize, i32)> {
        let load = topic.map_or(&self.all, |topic| &self.by_topic[topic]);
        let mut ranked: Vec<(usize, i32)> = load.iter().map(|(id, load)| (*load, *id)).collect();
        ranked.sort_unstable_by_key(|(load, id)| (*load, self.all[id], *id));
        ranked
    }
}

/// Where the partitions are to be, in the same order: on these brokers alone, with `copies` replicas each, or as many as they
/// have if none are given. There are brokers enough.
pub(super) fn spread(placed: &[Placed], brokers: &Brokers, copies: Option<usize>) -> Vec<Placed> {
    let mut wanted = placed.to_vec();
    for one in &mut wanted {
        let copies = copies.unwrap_or(one.replicas.len());
        assert!((1..=brokers.len()).contains(&copies), "as many brokers as copies");
        one.replicas.retain(|id| brokers.contains_key(id));
        while one.replicas.len() > copies {
            // The last one goes, of those that share a rack if there are any.
            let shares = one.replicas.iter().rposition(|id| shares_rack(one, *id, None, brokers));
            one.replicas.remove(shares.unwrap_or(one.replicas.len() - 1));
        }
    }
    let mut loads = Loads::of(&wanted, brokers, |replicas| replicas);
    for (one, before) in wanted.iter_mut().zip(placed) {
        while one.replicas.len() < copies.unwrap_or(before.replicas.len()) {
            let ranked = loads.ranked(Some(&one.topic)).into_iter().map(|(_, id)| id);
            let others = ranked.filter(|id| !one.replicas.contains(id));
            let next = others.min_by_key(|id| shares_rack(one, *id, None, brokers));
            let next = next.expect("there are enough");
            one.replicas.push(next);
            loads.shift(&one.topic, None, next);
        }
    }
    even_out(&mut wanted, |some, topic| level(some, topic, brokers, &mut loads));
    let mut leads = Loads::of(&wanted, brokers, |replicas| &replicas[..1]);
    even_out(&mut wanted, |some, topic| share_leaders(some, topic, &mut leads));
    wanted
}

/// Takes steps for each topic, and for all together, while there are any. That ends: none makes a topic less even.
fn even_out(wanted: &mut [Placed], mut step: impl FnMut(&mut [Placed], Option<&str>) -> bool) {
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

/// Whether a partition's other replicas, without `instead_of`, have one in this broker's rack.
fn shares_rack(one: &Placed, id: i32, instead_of: Option<i32>, brokers: &Brokers) -> bool {
    let others = one.replicas.iter().filter(|other| **other != id && Some(**other) != instead_of);
    let mut racks = others.filter_map(|other| brokers[other].as_deref());
    brokers[&id].as_deref().is_some_and(|rack| racks.any(|other| other == rack))
}

/// Moves one replica from a broker that has two more than another one, of a topic or of all, if there is any that may move.
fn level(wanted: &mut [Placed], topic: Option<&str>, brokers: &Brokers, loads: &mut Loads) -> bool {
    let ranked = loads.ranked(topic);
    for &(most, from) in ranked.iter().rev() {
        for &(_, to) in ranked.iter().take_while(|(least, _)| least + 1 < most) {
            let may_move = |one: &&mut Placed| {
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

/// Puts another replica first where its broker is to lead less than the one that is first: nothing is copied for that.
fn share_leaders(wanted: &mut [Placed], topic: Option<&str>, leads: &mut Loads) -> bool {
    let Some(path) = to_fewer(wanted, topic, leads) else { return false };
    for (at, next) in path {
        let one = &mut wanted[at];
        let place = one.replicas.iter().position(|id| *id == next).expect("it has a replica");
        leads.shift(&one.topic, Some(one.replicas[0]), next);
        one.replicas.swap(0, place);
    }
    true
}

/// Who is to lead which partitions instead, so that a broker that leads much leads one less, and one that leads at least two
/// less leads one more; those between lead as many as before.
fn to_fewer(wanted: &[Placed], topic: Option<&str>, leads: &Loads) -> Option<Vec<(usize, i32)>> {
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
        placed: &[Placed],
        brokers: &Brokers,
        of: impl Fn(&Placed) -> Vec<i32>,
    ) -> Vec<usize> {
        let all: Vec<i32> = placed.iter().flat_map(of).collect();
        brokers.keys().map(|id| all.iter().filter(|other| *other == id).count()).collect()
    }

    fn spans(counts: &[usize]) -> usize {
        counts.iter().max().unwrap() - counts.iter().min().unwrap()
    }

    #[test]
    fn each_broker_has_as_much_each_partition_is_whole_and_what_is_even_stays() {
        for seed in 0..400 {
            let mut random = random(seed);
            let racks = random(4) + 1;
            let count = 1 + random(8);
            let rack = |id: usize| (racks > 1).then(|| (id % racks).to_string());
            let brokers: Brokers = (0..count).map(|id| (10 + id as i32, rack(id))).collect();
            let copies = 1 + random(count as u64);
            let per_topic = 1 + random(60);
            let placed: Vec<Placed> = (0..random(60))
                .map(|partition| {
                    let mut replicas: Vec<i32> = (0..20).collect();
                    (0..20).for_each(|at| replicas.swap(at, random(20)));
                    replicas.truncate(copies);
                    let topic = format!("t{}", partition / per_topic);
                    Placed { topic, partition: partition as i32, replicas }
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
            assert_eq!(spread(&wanted, &brokers, None), wanted, "seed {seed}: it rests");
        }
    }

    #[test]
    fn racks_are_shared_as_little_as_can_be_and_a_new_broker_gets_its_part() {
        let rack = |name: &str| Some(name.to_owned());
        let three = Brokers::from([(1, rack("a")), (2, rack("b")), (3, rack("b"))]);
        let alone = |partition| Placed { topic: "t".to_owned(), partition, replicas: vec![1] };
        let placed: Vec<Placed> = (0..12).map(alone).collect();
        let wanted = spread(&placed, &three, Some(2));
        assert!(wanted.iter().all(|one| one.replicas.contains(&1)), "the only one in its rack");
        assert_eq!(counts(&wanted, &three, |one| one.replicas.clone()), [12, 6, 6]);
        assert_eq!(counts(&wanted, &three, |one| vec![one.replicas[0]]), [4, 4, 4]);
        let four = Brokers::from([(1, None), (2, None), (3, None), (4, None)]);
        let grown = spread(&wanted, &four, None);
        assert_eq!(counts(&grown, &four, |one| one.replicas.clone()), [6, 6, 6, 6]);
        let kept = |(before, after): (&Placed, &Placed)| {
            after.replicas.iter().filter(|id| before.replicas.contains(id)).count()
        };
        assert_eq!(wanted.iter().zip(&grown).map(kept).sum::<usize>(), 18, "six are copied");
    }

    #[test]
    fn fewer_copies_stay_in_several_racks() {
        let four: Brokers = (1..=4).map(|id| (id, Some((id > 2).to_string()))).collect();
        let of = |partition, replicas| Placed { topic: "t".to_owned(), partition, replicas };
        for one in spread(&[of(0, vec![1, 2, 3]), of(1, vec![3, 4, 1])], &four, Some(2)) {
            assert_ne!(four[&one.replicas[0]], four[&one.replicas[1]]);
        }
    }

    #[test]
    fn a_new_broker_gets_its_part_of_every_topic() {
        let of = |topic: &'static str, partitions| {
            (0..partitions).map(move |partition| {
                let replicas = (0..3).map(|place| 1 + (partition + place) % 3).collect();
                Placed { topic: topic.to_owned(), partition, replicas }
            })
        };
        let placed: Vec<Placed> = of("__consumer_offsets", 50).chain(of("orders", 12)).collect();
        let four: Brokers = (1..=4).map(|id| (id, None)).collect();
        let wanted = spread(&placed, &four, None);
        assert_eq!(counts(&wanted[50..], &four, |one| one.replicas.clone()), [9; 4]);
        assert_eq!(counts(&wanted[50..], &four, |one| vec![one.replicas[0]]), [3; 4]);
        assert_eq!(counts(&wanted, &four, |one| one.replicas.clone())[3], 46);
    }
}
