//! The server-side assignors of consumer groups. Each is a pure function of the members, the topics
//! and the previous target assignment.

use super::partitions::Partitions;
use super::racks::{self, Placement};
use model::TopicId;
use std::collections::{BTreeMap, BTreeSet};

/// An assignor's view of a member.
#[derive(Clone, Debug)]
pub(crate) struct Subscriber<'a> {
    pub(crate) member_id: &'a str,
    pub(crate) instance_id: Option<&'a str>,
    pub(crate) rack: Option<&'a str>,
    /// The index of the member's subscription in the list of distinct subscriptions.
    pub(crate) subscription: usize,
    /// The member's previous target assignment.
    pub(crate) before: &'a Partitions,
}

/// A server-side assignor (KIP-848).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Balances partitions as evenly as the subscriptions allow. Its second priority is rack
    /// locality, and its third is stickiness.
    Uniform,
    /// Splits each topic into ranges in member order, so that a member gets the same partition
    /// numbers of co-partitioned topics.
    Range,
}

impl Assignor {
    /// All assignors, with the default first.
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    /// The name by which a member selects this assignor.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Looks up an assignor by name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// Assigns every partition of every subscribed topic. `subscriptions` lists the distinct sets
    /// of subscribed topics, and `counts` has the partition count of each topic. Returns one
    /// assignment per member, in the order of `members`.
    pub(crate) fn assign<'a>(
        self,
        members: &[Subscriber<'a>],
        subscriptions: &[BTreeSet<TopicId>],
        counts: &BTreeMap<TopicId, i32>,
        racks_of: &dyn Fn(TopicId, i32) -> Vec<&'a str>,
    ) -> Vec<Partitions> {
        match self {
            Self::Uniform => uniform(members, subscriptions, counts, racks_of),
            Self::Range => range(members, subscriptions, counts),
        }
    }
}

fn range(
    members: &[Subscriber<'_>],
    subscriptions: &[BTreeSet<TopicId>],
    counts: &BTreeMap<TopicId, i32>,
) -> Vec<Partitions> {
    let mut order: Vec<usize> = (0..members.len()).collect();
    // Static members come first, sorted by instance id, which is stable across restarts.
    order.sort_by_key(|&m| {
        let member = &members[m];
        (member.instance_id.is_none(), member.instance_id, member.member_id)
    });
    let mut assigned = vec![Partitions::new(); members.len()];
    for (topic, count) in counts {
        let wanting: Vec<usize> = order
            .iter()
            .copied()
            .filter(|&m| subscriptions[members[m].subscription].contains(topic))
            .collect();
        let mut next = 0;
        for (place, &member) in wanting.iter().enumerate() {
            let (each, more) = (*count as usize / wanting.len(), *count as usize % wanting.len());
            let end = next + each + usize::from(place < more);
            if next < end {
                assigned[member].insert(*topic, (next as i32..end as i32).collect());
            }
            next = end;
        }
    }
    assigned
}

/// A set of topics that have the same subscribers.
struct Class {
    members: Vec<usize>,
    topics: BTreeSet<TopicId>,
}

fn classes(
    members: &[Subscriber<'_>],
    subscriptions: &[BTreeSet<TopicId>],
    counts: &BTreeMap<TopicId, i32>,
) -> Vec<Class> {
    // In most groups all members have the same subscription, so process each distinct subscription
    // once.
    let mut alike: Vec<Vec<usize>> = vec![Vec::new(); subscriptions.len()];
    for (number, member) in members.iter().enumerate() {
        alike[member.subscription].push(number);
    }
    let mut by_wanting: BTreeMap<Vec<usize>, BTreeSet<TopicId>> = BTreeMap::new();
    for topic in counts.keys() {
        let wanting = (0..subscriptions.len()).filter(|&wish| subscriptions[wish].contains(topic));
        let wanting: Vec<usize> = wanting.filter(|&wish| !alike[wish].is_empty()).collect();
        if !wanting.is_empty() {
            by_wanting.entry(wanting).or_default().insert(*topic);
        }
    }
    let class = |(wanting, topics): (Vec<usize>, BTreeSet<TopicId>)| Class {
        members: wanting.iter().flat_map(|&wish| alike[wish].iter().copied()).collect(),
        topics,
    };
    let mut classes: Vec<Class> = by_wanting.into_iter().map(class).collect();
    // Assign the topics with the fewest subscribers first.
    classes.sort_by_key(|class| class.members.len());
    classes
}

fn uniform<'a>(
    members: &[Subscriber<'a>],
    subscriptions: &[BTreeSet<TopicId>],
    counts: &BTreeMap<TopicId, i32>,
    racks_of: &dyn Fn(TopicId, i32) -> Vec<&'a str>,
) -> Vec<Partitions> {
    let mut assigned = vec![Partitions::new(); members.len()];
    let mut loads = vec![0usize; members.len()];
    let mut free: BTreeMap<TopicId, BTreeSet<i32>> =
        counts.iter().map(|(topic, count)| (*topic, (0..*count).collect())).collect();
    for (number, member) in members.iter().enumerate() {
        for (topic, partitions) in member.before {
            let is_wanted = subscriptions[member.subscription].contains(topic);
            let Some(free) = free.get_mut(topic).filter(|_| is_wanted) else { continue };
            let kept: BTreeSet<i32> =
                partitions.iter().copied().filter(|partition| free.remove(partition)).collect();
            loads[number] += kept.len();
            if !kept.is_empty() {
                assigned[number].insert(*topic, kept);
            }
        }
    }
    let classes = classes(members, subscriptions, counts);
    for class in &classes {
        let mut by_load: BTreeSet<(usize, usize)> =
            class.members.iter().map(|&member| (loads[member], member)).collect();
        for topic in &class.topics {
            for partition in std::mem::take(free.get_mut(topic).expect("every topic has an entry"))
            {
                let (load, member) = by_load.pop_first().expect("every class has a subscriber");
                assigned[member].entry(*topic).or_default().insert(partition);
                loads[member] = load + 1;
                by_load.insert((load + 1, member));
            }
        }
    }
    // The loop terminates because each move reduces the sum of the squared loads.
    while classes
        .iter()
        .fold(false, |moved, class| balance(class, &mut assigned, &mut loads) | moved)
    {}
    if members.iter().any(|member| member.rack.is_some()) {
        classes
            .iter()
            .for_each(|class| improve_rack_locality(class, members, &mut assigned, racks_of));
    }
    assigned
}

fn each(all: &Partitions) -> impl Iterator<Item = (TopicId, i32)> {
    all.iter().flat_map(|(topic, indexes)| indexes.iter().map(|index| (*topic, *index)))
}

/// Swaps partitions between the members of a class to improve rack locality. Each member keeps its
/// number of partitions.
fn improve_rack_locality<'a>(
    class: &Class,
    members: &[Subscriber<'a>],
    assigned: &mut [Partitions],
    racks_of: &dyn Fn(TopicId, i32) -> Vec<&'a str>,
) {
    let (mut partitions, mut given) = (Vec::new(), Vec::new());
    for &member in &class.members {
        let Subscriber { rack, before, .. } = members[member];
        let of_class = assigned[member].extract_if(.., |topic, _| class.topics.contains(topic));
        for (topic, partition) in each(&of_class.collect::<Partitions>()) {
            let stays = before.get(&topic).is_some_and(|had| had.contains(&partition));
            given.push(Placement { member, rack, replicas: racks_of(topic, partition), stays });
            partitions.push((topic, partition));
        }
    }
    racks::trade(&mut given);
    for ((topic, partition), one) in partitions.into_iter().zip(given) {
        assigned[one.member].entry(topic).or_default().insert(partition);
    }
}

/// Moves partitions of a class from the most loaded member to the least loaded, while their loads
/// differ by at least two. Returns true if a partition moved.
fn balance(class: &Class, assigned: &mut [Partitions], loads: &mut [usize]) -> bool {
    let one_of = |assigned: &Partitions| {
        let mut topics = assigned.iter().rev().filter(|(topic, _)| class.topics.contains(topic));
        topics.next().and_then(|(topic, of_topic)| Some((*topic, *of_topic.last()?)))
    };
    let mut takers: BTreeSet<(usize, usize)> =
        class.members.iter().map(|&member| (loads[member], member)).collect();
    let mut givers: BTreeSet<(usize, usize)> =
        takers.iter().copied().filter(|(_, member)| one_of(&assigned[*member]).is_some()).collect();
    let mut moved = false;
    while let (Some(&(most, from)), Some(&(least, to))) = (givers.last(), takers.first()) {
        if most < least + 2 {
            break;
        }
        let (topic, partition) =
            one_of(&assigned[from]).expect("a giver owns a partition of the class");
        let of_topic = assigned[from].get_mut(&topic).expect("found just now");
        of_topic.remove(&partition);
        if of_topic.is_empty() {
            assigned[from].remove(&topic);
        }
        assigned[to].entry(topic).or_default().insert(partition);
        for (member, before, after) in [(from, most, most - 1), (to, least, least + 1)] {
            loads[member] = after;
            takers.remove(&(before, member));
            givers.remove(&(before, member));
            takers.insert((after, member));
            if one_of(&assigned[member]).is_some() {
                givers.insert((after, member));
            }
        }
        moved = true;
    }
    moved
}

#[cfg(test)]
mod tests {
    use super::*;

    fn random(state: &mut u64, below: u64) -> u64 {
        *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963);
        (*state >> 33) % below
    }

    fn topic(number: u64) -> TopicId {
        TopicId([number as u8; 16])
    }

    /// Random subscriptions and partition counts. With `alike`, all members subscribe to all
    /// topics.
    fn random_group(seed: u64, alike: bool) -> (Vec<BTreeSet<TopicId>>, BTreeMap<TopicId, i32>) {
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let topics = 1 + random(&mut state, 6);
        let counts: BTreeMap<TopicId, i32> =
            (1..=topics).map(|t| (topic(t), 1 + random(&mut state, 12) as i32)).collect();
        let members = 1 + random(&mut state, 9);
        let wishes = (0..members).map(|_| {
            let wanted = counts.keys().filter(|_| alike || random(&mut state, 2) == 0);
            wanted.copied().collect()
        });
        (wishes.collect(), counts)
    }

    fn assign(
        how: Assignor,
        wishes: &[BTreeSet<TopicId>],
        counts: &BTreeMap<TopicId, i32>,
        before: &[Partitions],
    ) -> Vec<Partitions> {
        assign_in_racks(how, wishes, counts, before, &|_, _| Vec::new())
    }

    const RACKS: [&str; 3] = ["a", "b", "c"];

    /// Every fourth member has no rack.
    fn rack_of(member: usize) -> Option<&'static str> {
        RACKS.get(member % 4).copied()
    }

    fn assign_in_racks(
        how: Assignor,
        wishes: &[BTreeSet<TopicId>],
        counts: &BTreeMap<TopicId, i32>,
        before: &[Partitions],
        racks_of: &dyn Fn(TopicId, i32) -> Vec<&'static str>,
    ) -> Vec<Partitions> {
        let ids: Vec<String> = (0..wishes.len()).map(|m| format!("m{m:03}")).collect();
        let none = Partitions::new();
        let member = |number: usize| Subscriber {
            member_id: &ids[number],
            instance_id: None,
            rack: rack_of(number),
            subscription: number,
            before: before.get(number).unwrap_or(&none),
        };
        let members: Vec<_> = (0..wishes.len()).map(member).collect();
        let assigned = how.assign(&members, wishes, counts, &|topic, index| racks_of(topic, index));
        for (topic, count) in counts {
            let mut given: Vec<i32> =
                assigned.iter().filter_map(|one| one.get(topic)).flatten().copied().collect();
            given.sort_unstable();
            let wanted = wishes.iter().any(|topics| topics.contains(topic));
            let all = if wanted { (0..*count).collect() } else { Vec::new() };
            assert_eq!(given, all, "every partition is assigned exactly once");
        }
        for (one, topics) in assigned.iter().zip(wishes) {
            assert!(
                one.keys().all(|topic| topics.contains(topic)),
                "only subscribed topics are assigned"
            );
            assert!(one.values().all(|partitions| !partitions.is_empty()));
        }
        assigned
    }

    fn load(assigned: &Partitions) -> usize {
        assigned.values().map(BTreeSet::len).sum()
    }

    #[test]
    fn uniform_assignor_is_balanced_and_moves_the_fewest_partitions() {
        for seed in 0..2_000 {
            let (mut wishes, counts) = random_group(seed, true);
            let before = assign(Assignor::Uniform, &wishes, &counts, &[]);
            let spread = |assigned: &[Partitions]| {
                let loads: Vec<usize> = assigned.iter().map(load).collect();
                loads.iter().max().unwrap() - loads.iter().min().unwrap()
            };
            assert!(spread(&before) <= 1, "seed {seed}");
            assert_eq!(assign(Assignor::Uniform, &wishes, &counts, &before), before, "seed {seed}");
            // Remove the last member, or add members.
            if seed % 3 == 0 && wishes.len() > 1 {
                wishes.pop();
            } else {
                wishes.extend(vec![wishes[0].clone(); 1 + seed as usize % 3]);
            }
            let after = assign(Assignor::Uniform, &wishes, &counts, &before);
            assert!(spread(&after) <= 1, "seed {seed}");
            let lost: usize = before
                .iter()
                .zip(&after)
                .map(|(before, after)| {
                    let kept = |(topic, of_topic): (&TopicId, &BTreeSet<i32>)| {
                        after.get(topic).map_or(0, |now| of_topic.intersection(now).count())
                    };
                    load(before) - before.iter().map(kept).sum::<usize>()
                })
                .sum();
            // The optimum: each member keeps up to its quota, and the most loaded members get the
            // remainder, one partition each.
            let total: usize = counts.values().map(|count| *count as usize).sum();
            let (each, mut more) = (total / wishes.len(), total % wishes.len());
            let mut loads: Vec<usize> = before.iter().take(wishes.len()).map(load).collect();
            loads.sort_unstable_by(|a, b| b.cmp(a));
            let must = loads.iter().map(|load| {
                let allowed = each + usize::from(more > 0);
                more = more.saturating_sub(1);
                load.saturating_sub(allowed)
            });
            assert_eq!(lost, must.sum::<usize>(), "seed {seed}");
        }
    }

    #[test]
    fn uniform_assignor_with_mixed_subscriptions_leaves_no_balancing_move() {
        for seed in 0..2_000 {
            let (wishes, counts) = random_group(seed, false);
            let mut assigned = assign(Assignor::Uniform, &wishes, &counts, &[]);
            for round in 0..2 {
                for (from, has) in assigned.iter().enumerate() {
                    for (to, topics) in wishes.iter().enumerate() {
                        let could_move = has.keys().any(|topic| topics.contains(topic));
                        let evens_out = load(has) >= load(&assigned[to]) + 2;
                        assert!(
                            !(could_move && evens_out),
                            "seed {seed} round {round}: {from} {to}"
                        );
                    }
                }
                // The assignment is stable if nothing changes.
                let again = assign(Assignor::Uniform, &wishes, &counts, &assigned);
                assert_eq!(again, assigned, "seed {seed}");
                let (other, _) = random_group(seed + 10_000, false);
                let mut changed = wishes.clone();
                for (mine, theirs) in changed.iter_mut().zip(other) {
                    if theirs.len() % 2 == 0 {
                        *mine = counts.keys().copied().collect();
                    }
                }
                assigned = assign(Assignor::Uniform, &changed, &counts, &assigned);
                assigned = assign(Assignor::Uniform, &wishes, &counts, &assigned);
            }
        }
    }

    #[test]
    fn uniform_assignor_leaves_no_swap_that_improves_rack_locality() {
        for seed in 0..500 {
            let is_alike = seed % 3 > 0;
            let (wishes, counts) = random_group(seed, is_alike);
            let racks_of = |topic: TopicId, partition: i32| -> Vec<&str> {
                let mut state = seed << 16 | u64::from(topic.0[0]) << 8 | partition as u64;
                (0..=seed % 2).map(|_| RACKS[random(&mut state, 3) as usize]).collect()
            };
            let blind = assign(Assignor::Uniform, &wishes, &counts, &[]);
            let near = assign_in_racks(Assignor::Uniform, &wishes, &counts, &[], &racks_of);
            assert!(
                near.iter().map(load).eq(blind.iter().map(load)),
                "seed {seed}: racks do not change the loads"
            );
            let again = assign_in_racks(Assignor::Uniform, &wishes, &counts, &near, &racks_of);
            assert_eq!(again, near, "seed {seed}: the assignment is stable");
            let is_near = |member, (topic, index)| {
                u8::from(rack_of(member).is_some_and(|rack| racks_of(topic, index).contains(&rack)))
            };
            let all =
                || near.iter().enumerate().flat_map(|(m, has)| each(has).map(move |p| (m, p)));
            for (a, of_a) in all().filter(|_| is_alike) {
                let gains = |(b, of_b)| {
                    is_near(a, of_b) + is_near(b, of_a) > is_near(a, of_a) + is_near(b, of_b)
                };
                assert!(!all().any(gains), "seed {seed}: {of_a:?} of {a}");
            }
        }
    }

    #[test]
    fn range_assignor_colocates_partitions_of_copartitioned_topics() {
        let counts = BTreeMap::from([(topic(1), 5), (topic(2), 5), (topic(3), 1)]);
        let all: BTreeSet<TopicId> = counts.keys().copied().collect();
        let assigned = assign(Assignor::Range, &[all.clone(), all], &counts, &[]);
        let of = |member: usize, number| assigned[member].get(&topic(number)).cloned();
        assert_eq!(of(0, 1), Some(BTreeSet::from([0, 1, 2])));
        assert_eq!((of(0, 1), of(1, 1)), (of(0, 2), of(1, 2)));
        assert_eq!((of(0, 3), of(1, 3)), (Some(BTreeSet::from([0])), None));
        for seed in 0..500 {
            let (wishes, counts) = random_group(seed, seed % 2 == 0);
            assign(Assignor::Range, &wishes, &counts, &[]);
        }
    }

    #[test]
    fn static_members_come_first_in_ranges() {
        let counts = BTreeMap::from([(topic(1), 2)]);
        let none = Partitions::new();
        let member = |member_id, instance_id| Subscriber {
            member_id,
            instance_id,
            rack: None,
            subscription: 0,
            before: &none,
        };
        let members = [member("a", None), member("z", Some("i"))];
        let all = counts.keys().copied().collect();
        let assigned = Assignor::Range.assign(&members, &[all], &counts, &|_, _| Vec::new());
        assert_eq!(assigned[1][&topic(1)], BTreeSet::from([0]));
    }
}
