//! Seeded property tests of the planner, and the cases that show each goal.

mod disks;
mod obstacles;
mod settling;

use crate::*;
use runtime::random::{Random, for_fuzzing};
use std::collections::BTreeSet;

const MB: i64 = 1_000_000;

fn brokers(racks: &[&str]) -> Vec<Broker> {
    let rack = |name: &str| (!name.is_empty()).then(|| name.to_owned());
    (1..)
        .zip(racks)
        .map(|(id, name)| Broker { id, rack: rack(name), ..Broker::default() })
        .collect()
}

/// One topic, with each partition's replicas and megabytes.
fn cluster(racks: &[&str], partitions: &[(&[i32], i64)]) -> Cluster {
    let partition = |(index, (replicas, size)): (i32, &(&[i32], i64))| Partition {
        index,
        replicas: replicas.to_vec(),
        replication_factor: replicas.len(),
        bytes: size * MB,
        ..Partition::default()
    };
    Cluster {
        brokers: brokers(racks),
        partitions: (0..).zip(partitions).map(partition).collect(),
        ..Cluster::default()
    }
}

fn with_free(cluster: &mut Cluster, megabytes: &[i64]) {
    for (broker, free) in cluster.brokers.iter_mut().zip(megabytes) {
        broker.space = Some(Space { free: free * MB, intake_max: i64::MAX });
    }
}

fn balanced(cluster: &Cluster) -> Cluster {
    plan(cluster, None).applied_to(cluster)
}

fn each<T>(cluster: &Cluster, of: impl Fn(Usage) -> T) -> Vec<T> {
    usage(cluster).into_values().map(of).collect()
}

fn copied(cluster: &Cluster, plan: &Plan) -> i64 {
    let bytes = |change: &Change| {
        let one = &cluster.partitions[change.partition];
        one.bytes * change.replicas.iter().filter(|id| !one.replicas.contains(id)).count() as i64
    };
    plan.changes.iter().map(bytes).sum()
}

/// Partitions on the first `used` brokers, with sizes over three orders of magnitude.
fn loaded(
    random: &mut Random,
    brokers: Vec<Broker>,
    used: u64,
    count: u64,
    factor: u64,
) -> Cluster {
    let per_topic = 1 + random.below(60);
    let partition = |at: u64| {
        let mut replicas = Vec::new();
        while replicas.len() < factor as usize {
            let id = 1 + random.below(used) as i32;
            replicas.extend((!replicas.contains(&id)).then_some(id));
        }
        let mut skewed =
            |unit: i64| (random.below(10) * 10_u64.pow(random.below(3) as u32)) as i64 * unit;
        Partition {
            topic: format!("t{}", at / per_topic),
            index: (at % per_topic) as i32,
            replication_factor: replicas.len(),
            replicas,
            bytes: skewed(MB),
            rate: skewed(2_000),
            ..Partition::default()
        }
    };
    Cluster { brokers, partitions: (0..count).map(partition).collect(), ..Cluster::default() }
}

fn racked(count: u64, racks: u64) -> Vec<Broker> {
    let names: Vec<String> = (0..count)
        .map(|at| if racks == 0 { String::new() } else { (at % racks).to_string() })
        .collect();
    brokers(&names.iter().map(String::as_str).collect::<Vec<_>>())
}

fn untidy(random: &mut Random) -> Cluster {
    let count = 1 + random.below(8);
    let (all, used) = (racked(count, random.below(5)), 1 + random.below(count));
    let (partitions, factor) = (random.below(70), 1 + random.below(used.min(4)));
    let mut cluster = loaded(random, all, used, partitions, factor);
    let mean = each(&cluster, |one| one.bytes).iter().sum::<i64>() / count as i64;
    let (has_limits, new_factor) =
        (random.one_in(2), random.one_in(5).then(|| 1 + random.below(4)));
    for broker in &mut cluster.brokers {
        let roles = [Role::Closed, Role::Draining, Role::Gone];
        broker.role = roles.get(random.below(20) as usize).copied().unwrap_or_default();
        let free = mean * random.below(30) as i64 / 10;
        broker.space = has_limits.then_some(Space { free, intake_max: free });
    }
    for one in &mut cluster.partitions {
        let limited = [Mobility::RepairOnly, Mobility::Pinned];
        one.mobility = limited.get(random.below(25) as usize).copied().unwrap_or_default();
        one.replication_factor = new_factor.map_or(one.replication_factor, |new| new as usize);
    }
    cluster
}

fn check_invariants(cluster: &Cluster, plan: &Plan, run: u64) {
    let broker = |id: &i32| &cluster.brokers[*id as usize - 1];
    let racks = |ids: &[i32]| ids.iter().map(|id| &broker(id).rack).collect::<BTreeSet<_>>().len();
    let mut intake = vec![None; cluster.brokers.len()];
    for Change { partition, replicas, .. } in &plan.changes {
        let one = &cluster.partitions[*partition];
        let (old, wanted) = (one.replicas.len(), one.replication_factor);
        let needs_repair = old != wanted
            || one.replicas.iter().any(|id| matches!(broker(id).role, Role::Draining | Role::Gone));
        assert_eq!(replicas.iter().collect::<BTreeSet<_>>().len(), replicas.len(), "run {run}");
        assert!((old.min(wanted)..=wanted).contains(&replicas.len()), "run {run}");
        assert!(one.mobility != Mobility::Pinned, "run {run}");
        assert!(needs_repair || one.mobility == Mobility::Free, "run {run}");
        assert!(needs_repair || racks(replicas) >= racks(&one.replicas), "run {run}");
        for id in replicas.iter().filter(|id| !one.replicas.contains(id)) {
            assert_eq!(broker(id).role, Role::Open, "run {run}");
            *intake[*id as usize - 1].get_or_insert(0) += one.bytes;
        }
        for id in one.replicas.iter().filter(|id| !replicas.contains(id)) {
            assert!(old > wanted || broker(id).role != Role::Closed, "run {run}");
        }
    }
    for ((broker, intake), held) in cluster.brokers.iter().zip(intake).zip(usage(cluster).values())
    {
        if let Some((space, intake)) = broker.space.zip(intake) {
            let is_safe = (held.bytes + intake) * 100 <= (held.bytes + space.free) * FULL_PERCENT;
            assert!(is_safe && intake <= space.intake_max, "run {run}: broker {}", broker.id);
        }
    }
}

#[test]
fn fuzz_plans_keep_the_invariants_and_converge_without_a_repeated_assignment() {
    let (mut random, runs) = for_fuzzing();
    for run in 0..runs / 10 {
        let mut cluster = untidy(&mut random);
        let batch = Batch { moves: 1 + random.below(20) as usize, bytes_per_broker: 500 * MB };
        let batch = random.one_in(2).then_some(batch);
        let is_unlimited = batch.is_none() && cluster.brokers.iter().all(|one| one.space.is_none());
        let mut seen = BTreeSet::new();
        loop {
            let next = plan(&cluster, batch);
            check_invariants(&cluster, &next, run);
            if next.changes.is_empty() {
                break;
            }
            assert!(!is_unlimited || seen.is_empty(), "run {run}: one whole plan is enough");
            cluster = next.applied_to(&cluster);
            let assignment: Vec<_> =
                cluster.partitions.iter().map(|one| one.replicas.clone()).collect();
            assert!(seen.insert(assignment) && seen.len() < 1_000, "run {run} oscillates");
        }
        assert_eq!(plan(&cluster, None).changes, [], "run {run}: batches reach the end");
    }
}

#[test]
fn fuzz_brokers_end_within_the_tolerance_and_noise_moves_no_large_replica() {
    let (mut random, runs) = for_fuzzing();
    for run in 0..runs / 50 {
        let (count, factor) = (3 * (2 + random.below(3)), 1 + random.below(3));
        let (all, used) = (racked(count, 3 * random.below(2)), 3 + random.below(count - 2));
        let mut cluster = balanced(&loaded(&mut random, all, used, 30 * count, factor));
        assert_eq!(rack_violations(&cluster), [], "run {run}");
        let bytes = each(&cluster, |one| one.bytes);
        let mean = bytes.iter().sum::<i64>() / count as i64;
        assert!(
            bytes.iter().all(|one| (one - mean).abs() * 100 <= mean * 15),
            "run {run}: {bytes:?}"
        );
        for _ in 0..2 {
            for one in &mut cluster.partitions {
                one.bytes += one.bytes * random.below(10) as i64 / 1000;
                one.rate += one.rate * random.below(10) as i64 / 1000;
            }
            let next = plan(&cluster, None);
            assert!(copied(&cluster, &next) < mean / 4, "run {run}: {next:?}");
            cluster = next.applied_to(&cluster);
        }
    }
}

#[test]
fn partitions_in_one_rack_are_spread_over_both() {
    let before =
        cluster(&["a", "a", "b", "b"], &[(&[1, 2], 0), (&[2, 1], 0), (&[3, 4], 0), (&[4, 3], 0)]);
    assert_eq!(rack_violations(&before).len(), 4);
    assert_eq!(rack_violations(&balanced(&before)), []);
    assert_eq!(each(&balanced(&before), |one| one.replicas), [2; 4]);
}

#[test]
fn too_few_or_missing_racks_are_reported_and_move_nothing() {
    let partitions: &[(&[i32], i64)] = &[(&[1, 2, 3], 5), (&[2, 3, 1], 5), (&[3, 1, 2], 5)];
    for (racks, shortfall) in [
        (["a", "a", "b"], Shortfall::TooFewRacks { racks: 2, replication_factor: 3 }),
        (["a", "", "b"], Shortfall::MissingRacks(vec![2])),
    ] {
        let plan = plan(&cluster(&racks, partitions), None);
        assert_eq!((plan.changes, plan.shortfalls), (vec![], vec![shortfall]));
    }
}

#[test]
fn equal_counts_with_unequal_sizes_move_one_large_replica() {
    let before =
        cluster(&[""; 3], &[(&[1], 50), (&[2], 0), (&[3], 0), (&[1], 50), (&[2], 0), (&[3], 0)]);
    assert_eq!(imbalanced_brokers(&before), [(1, 200), (2, -100), (3, -100)]);
    assert_eq!(copied(&before, &plan(&before, None)), 50 * MB);
    assert_eq!(imbalanced_brokers(&balanced(&before)), [], "no move can help any more");
}

#[test]
fn replicas_that_are_too_large_to_move_alone_are_swapped() {
    let before = cluster(&[""; 2], &[(&[1], 60), (&[1], 60), (&[2], 40), (&[2], 40)]);
    assert_eq!(each(&balanced(&before), |one| one.bytes), [100 * MB; 2]);
}

#[test]
fn hot_leaders_are_spread_without_copying() {
    let mut before = cluster(&[""; 3], &[(&[1, 2, 3][..], 10); 6]);
    before.partitions.iter_mut().take(3).for_each(|one| one.rate = MB);
    assert_eq!(copied(&before, &plan(&before, None)), 0);
    assert_eq!(each(&balanced(&before), |one| (one.traffic, one.leaders)), [(6 * MB, 2); 3]);
}

#[test]
fn hot_partitions_without_followers_are_swapped_with_cold_ones() {
    let mut before = cluster(&[""; 2], &[(&[1], 10), (&[1], 10), (&[2], 10), (&[2], 10)]);
    before.partitions.iter_mut().take(2).for_each(|one| one.rate = MB);
    assert_eq!(each(&balanced(&before), |one| (one.traffic, one.bytes)), [(2 * MB, 20 * MB); 2]);
}

#[test]
fn full_cluster_moves_nothing_and_a_drain_keeps_what_does_not_fit() {
    let mut full = cluster(&[""; 2], &[(&[1], 60), (&[1], 60), (&[2], 50)]);
    with_free(&mut full, &[5, 57]);
    let stuck = plan(&full, None);
    assert!(stuck.changes.is_empty() && stuck.shortfalls.contains(&Shortfall::Overfull(vec![1])));
    full.brokers[0].role = Role::Draining;
    with_free(&mut full, &[5, 100]);
    let partial = plan(&full, None);
    assert_eq!((partial.changes.len(), partial.shortfalls), (1, vec![Shortfall::NoRoom(vec![1])]));
}

#[test]
fn small_disk_sheds_replicas_although_the_bytes_are_level() {
    let mut before = cluster(&[""; 2], &[[(&[1][..], 10); 10], [(&[2][..], 10); 10]].concat());
    with_free(&mut before, &[5, 1000]);
    assert_eq!(each(&balanced(&before), |one| one.bytes), [80 * MB, 120 * MB]);
}

#[test]
fn lower_replication_factor_keeps_in_sync_replicas_and_racks() {
    let mut before = cluster(&["a", "a", "b", "b"], &[(&[1, 2, 3], 0), (&[3, 4, 1], 0)]);
    before.partitions.iter_mut().for_each(|one| one.replication_factor = 2);
    before.partitions[0].out_of_sync = vec![1];
    before.partitions[0].mobility = Mobility::RepairOnly;
    let after = balanced(&before);
    assert_eq!((&after.partitions[0].replicas, rack_violations(&after)), (&vec![2, 3], vec![]));
}

#[test]
fn new_broker_gets_its_share_of_every_empty_topic() {
    let orders: [&[i32]; 3] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];
    let mut before = cluster(&[""; 4], &(0..62).map(|at| (orders[at % 3], 0)).collect::<Vec<_>>());
    before.partitions[50..].iter_mut().for_each(|one| one.topic = "orders".to_owned());
    let mut after = balanced(&before);
    after.partitions.drain(..50);
    assert_eq!(each(&after, |one| (one.replicas, one.leaders)), [(9, 3); 4]);
}

#[test]
fn growth_copies_little_more_than_the_new_brokers_get() {
    let mut random = Random::new(1);
    let mut cluster = balanced(&loaded(&mut random, racked(6, 3), 6, 600, 3));
    cluster.brokers = racked(9, 3);
    let gained: i64 = each(&balanced(&cluster), |one| one.bytes)[6..].iter().sum();
    assert!(copied(&cluster, &plan(&cluster, None)) * 100 <= gained * 105);
}

#[test]
fn work_per_partition_is_bounded_in_a_large_cluster() {
    let cluster = loaded(&mut Random::new(1), racked(60, 3), 30, 10_000, 3);
    let examined = plan(&cluster, None).examined;
    assert!(examined <= 200 * 10_000, "{examined} candidates");
}
