//! Tests when a leader resigns because its disk completes no fsync.

use model::{BrokerId, LeaderEpoch, Offset};
use partition::{CHECKS_UNTIL_SLOW, InSyncReplicas, Leader, Level, Placement};

/// Returns the number of `check_local_disk` calls after which a leader whose disk completes no
/// fsync resigns, if it does. One record arrives per call, and the followers lag by `lacking`
/// records.
fn resigns_at(lacking: i64) -> Option<i64> {
    let all = [1, 2, 3].map(BrokerId);
    let placement = Placement {
        partition_epoch: 1,
        replicas: &all,
        in_sync: &all,
        in_sync_min: 2,
        is_recovering: false,
    };
    let mut replicas = InSyncReplicas::new((all[0], 7), &placement, |_| Some(7), Offset::ZERO, 0);
    let mut own = Leader::new(LeaderEpoch(0), Offset::ZERO, Offset::ZERO);
    (1..100).find(|look| {
        own.on_appended(1, Level::Durable);
        own.on_flushed(Offset(*look), Offset::ZERO);
        for follower in &all[1..] {
            let has = Offset::ZERO..Offset((look - lacking).max(0));
            replicas.on_fetch((*follower, 7), *look as u64, has, own.written(), 0).unwrap();
        }
        replicas.check_local_disk(&own);
        replicas.should_resign(&own)
    })
}

#[test]
fn slow_leader_resigns_only_if_its_followers_keep_up() {
    assert_eq!(resigns_at(0), Some(i64::from(CHECKS_UNTIL_SLOW) + 1));
    assert_eq!(resigns_at(2), None);
}
