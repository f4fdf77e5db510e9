//! To whom a leader gives way whose disk syncs nothing.

use model::{BrokerId, LeaderEpoch, Offset};
use partition::{InSyncReplicas, LOOKS_UNTIL_SLOW, Leader, Level, Placement};

/// The look at which it does, if a record comes with each and its followers lack so many.
fn gives_way_at(lacking: i64) -> Option<i64> {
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
        replicas.look_at_own_disk(&own);
        replicas.gives_way(&own)
    })
}

#[test]
fn only_followers_that_are_quick_are_given_the_lead() {
    assert_eq!(gives_way_at(0), Some(i64::from(LOOKS_UNTIL_SLOW) + 1));
    assert_eq!(gives_way_at(2), None);
}
