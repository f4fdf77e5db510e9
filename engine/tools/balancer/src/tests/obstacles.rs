//! The planner starts no move that cannot finish, and prices a move by what it copies.

use super::*;

/// Broker 1 is drained of three partitions that each get 1 MB/s.
fn drain(throttle: Throttle) -> Cluster {
    let mut all = cluster(&[""; 3], &[(&[1, 2][..], 10); 3]);
    all.brokers[0].role = Role::Draining;
    all.brokers.iter_mut().for_each(|one| one.throttle = throttle);
    all.partitions.iter_mut().for_each(|one| one.recent_rate = MB);
    all
}

#[test]
fn corrupt_partition_stays_and_is_named_while_the_others_move() {
    let mut before = drain(Throttle::default());
    before.partitions[1].obstacle = Some(Obstacle::Corrupt);
    assert_eq!(each(&balanced(&before), |one| one.replicas), [1, 3, 2]);
    assert!(
        plan(&before, None).shortfalls.contains(&Shortfall::Blocked(Obstacle::Corrupt, vec![1]))
    );
}

#[test]
fn batch_holds_only_the_moves_that_outrun_their_writes_together() {
    let batch = |leader: i64, follower: i64| {
        let mut before = drain(Throttle {
            leader: Some(leader * MB),
            follower: Some(follower * MB),
            directories: None,
        });
        before.scope = Scope::Repairs;
        History::default().next_batch(&mut before, 100 * MB)
    };
    // The leader also sends each write to the follower that is in sync.
    assert_eq!([2, 3, 5, 7].map(|leader| batch(leader, 100).changes.len()), [0, 1, 2, 3]);
    assert_eq!([1, 2, 3, 4].map(|follower| batch(100, follower).changes.len()), [0, 1, 2, 3]);
    assert_eq!(batch(1, 1).shortfalls, [Shortfall::Blocked(Obstacle::Throttle, vec![0, 1, 2])]);
}

#[test]
fn tiered_replica_needs_room_for_its_local_size_before_and_after_its_move() {
    let mut all = drain(Throttle::default());
    with_free(&mut all, &[100, 100, 15]);
    let tiered = Some(Tiered { remote_bytes: 9 * MB, pending_bytes: MB });
    all.partitions.iter_mut().for_each(|one| (one.is_tiered, one.tiered) = (true, tiered));
    all.scope = Scope::Repairs;
    assert_eq!(plan(&all, None).changes.len(), 1);
    // The new replica has copied only what was not uploaded, and has not read the store yet.
    (all.partitions[0].replicas, all.partitions[0].tiered) = (vec![3, 2], None);
    with_free(&mut all, &[100, 100, 14]);
    let (used, free, replicas) = (MB, 14 * MB, vec![(0, MB)]);
    all.brokers[2].directories = vec![Directory { used, free, replicas, ..Directory::default() }];
    assert_eq!(plan(&all, None).shortfalls, [Shortfall::NoRoom(vec![1, 2])]);
}

#[test]
fn leader_stays_if_its_move_would_only_reverse_the_imbalance() {
    let mut all = cluster(&[""; 2], &[(&[1, 2][..], 10), (&[1, 2], 10), (&[2, 1], 10)]);
    for (one, percent) in all.partitions.iter_mut().zip([100, 102, 100]) {
        one.rate = MB / 100 * percent;
    }
    assert_eq!(plan(&all, None).changes, []);
}
