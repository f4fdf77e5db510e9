//! Full brokers, full log directories, and the moves between the directories of a broker.

use super::*;
use std::time::Duration;

/// A directory on its own file system of this size in megabytes, with these partitions.
fn directory(cluster: &Cluster, path: &str, size: i64, partitions: &[usize]) -> Directory {
    let replicas = Vec::from_iter(partitions.iter().map(|at| (*at, cluster.partitions[*at].bytes)));
    let (total, used) = (size * MB, replicas.iter().map(|(_, bytes)| bytes).sum());
    Directory {
        path: path.to_owned(),
        total,
        used,
        free: total - used,
        replicas,
        ..Directory::default()
    }
}

/// Broker 1 has four replicas of 10 MB in its first directory, and broker 2 has as many bytes.
fn two_directories(first: i64, second: i64) -> Cluster {
    let mut all = cluster(&[""; 2], &[[(&[1][..], 10); 4], [(&[2][..], 10); 4]].concat());
    with_free(&mut all, &[first + second - 40, 1000]);
    all.brokers[0].space.as_mut().unwrap().intake_max = 0;
    all.brokers[0].directories =
        vec![directory(&all, "a", first, &[0, 1, 2, 3]), directory(&all, "b", second, &[])];
    all
}

/// The numbers of moves within and between brokers.
fn counts(cluster: &Cluster) -> (usize, usize) {
    let plan = plan(cluster, None);
    (plan.directory_moves.len(), plan.changes.len())
}

#[test]
fn full_broker_sheds_its_lagging_replicas_unless_the_move_is_unsafe_or_cannot_complete() {
    let relief = |out_of_sync: &[i32], min_isr| {
        let mut full = cluster(&[""; 4], &[(&[1, 2, 3][..], 10); 5]);
        with_free(&mut full, &[1000, 1000, 0, 1000]);
        full.scope = Scope::FreeSpace;
        for one in &mut full.partitions {
            (one.mobility, one.out_of_sync, one.min_isr) =
                (Mobility::RepairOnly, out_of_sync.to_vec(), min_isr);
        }
        each(&balanced(&full), |one| one.replicas)
    };
    assert_eq!(relief(&[3], 3), [5, 5, 4, 1]);
    assert_eq!(relief(&[2], 1), [5, 5, 5, 0], "its replica is one of the last in the ISR");
    assert_eq!(relief(&[2, 3], 3), [5, 5, 5, 0], "the ISR would stay too small");
}

#[test]
fn full_directory_sheds_to_a_sibling_with_room_and_otherwise_to_another_broker() {
    assert_eq!(counts(&two_directories(40, 500)), (1, 0));
    assert_eq!(counts(&two_directories(40, 11)), (0, 1));
    let mut cordoned = two_directories(40, 500);
    cordoned.brokers[0].directories[1].is_cordoned = true;
    assert_eq!(counts(&cordoned), (0, 1));
    cordoned.brokers[1].role = Role::Closed;
    assert_eq!(
        plan(&cordoned, None).shortfalls,
        [Shortfall::OverfullDirectories(vec![(1, "a".to_owned())])]
    );
}

#[test]
fn directories_are_leveled_by_capacity_unless_they_share_a_file_system() {
    assert_eq!(counts(&two_directories(100, 300)), (3, 0));
    let mut equal = two_directories(100, 100);
    assert_eq!(counts(&equal), (2, 0));
    equal.brokers[0].directories[1].free = 60 * MB;
    assert_eq!(counts(&equal), (0, 0));
}

#[test]
fn failed_directory_move_is_not_repeated_at_once() {
    let mut history = History::default();
    let mut moved_at = |seconds| {
        let mut cluster = two_directories(40, 500);
        history.observe(Duration::from_secs(seconds), &mut cluster);
        let plan = history.next_batch(&mut cluster, MB);
        history.record_started(&cluster, &plan);
        plan.directory_moves[0].partition
    };
    assert_eq!([0, 1, 1000].map(&mut moved_at), [0, 1, 0]);
}

#[test]
fn directory_sheds_no_more_while_a_removed_replica_awaits_deletion() {
    let mut history = History::default();
    history.observe(Duration::ZERO, &mut two_directories(40, 500));
    let is_overfull_at = |seconds| {
        let mut cluster = two_directories(40, 500);
        cluster.brokers[0].directories[0] = directory(&cluster, "a", 30, &[1, 2, 3]);
        history.observe(Duration::from_secs(seconds), &mut cluster);
        cluster.brokers[0].directories[0].is_overfull()
    };
    assert_eq!([1, 60, 120].map(is_overfull_at), [false, false, true]);
}

#[test]
fn fuzz_directory_moves_overfill_no_target_and_come_to_an_end() {
    let (mut random, runs) = for_fuzzing();
    for run in 0..runs / 10 {
        let mut cluster = loaded(&mut random, racked(1, 0), 1, 30, 1);
        let count = 2 + random.below(3) as usize;
        let mut homes = Vec::from_iter((0..30).map(|_| random.below(count as u64) as usize));
        let dir = |cluster: &Cluster, homes: &[usize], number: usize, size| {
            let held = Vec::from_iter((0..30).filter(|at| homes[*at] == number));
            directory(cluster, &number.to_string(), size, &held)
        };
        let size = |number| {
            dir(&cluster, &homes, number, 0).used / MB
                + (random.below(4) * random.below(1000)) as i64
        };
        let (sizes, mut seen) = (Vec::from_iter((0..count).map(size)), BTreeSet::new());
        loop {
            let mut all = Vec::from_iter((0..count).map(|at| dir(&cluster, &homes, at, sizes[at])));
            cluster.brokers[0].directories.clone_from(&all);
            let moves = plan(&cluster, None).directory_moves;
            for one in &moves {
                homes[one.partition] = one.to.parse().unwrap();
                let target = &mut all[homes[one.partition]];
                target.used += one.bytes;
                assert!(target.used * 100 <= target.total * FULL_PERCENT, "run {run}");
            }
            if moves.is_empty() {
                break;
            }
            assert!(seen.insert(homes.clone()), "run {run} oscillates");
        }
    }
}
