//! Scenarios in which the number of active shards changes at a chosen moment.

use super::scenes::calm;
use crate::clients::peer::one_record;
use broker::server::Utilization;
use model::BrokerId;
use std::cell::Cell;
use std::time::Duration;

thread_local! {
    static LOAD: Cell<f64> = const { Cell::new(1.0) };
}

#[test]
fn replica_reassigned_away_and_back_onto_another_shard_does_not_count_as_data_loss() {
    let mut run = calm();
    run.scaling = Some((2, Utilization::Scripted(|_| LOAD.get(), Duration::from_millis(2))));
    assert!(run.model().create("back", 2, 3, 1));
    run.wait_until_stable(Duration::from_millis(100));
    run.run_client(async |mut leaders| {
        for index in 0..2 {
            leaders.produce("back", index, -1, &one_record(7)).await.unwrap();
        }
    });
    // At this restart, one of the two partitions moves to shard 1, whose journal records its end.
    run.restart_with(1, |_| ());
    (0..2).for_each(|index| run.model().begin_move("back", index, &[BrokerId(2)]));
    run.wait_until_stable(Duration::from_millis(100));
    LOAD.set(0.0);
    run.world.run_for(Duration::from_millis(120));
    run.world.set_partitioned(run.members[0].machine, run.members[1].machine, true);
    (0..2).for_each(|index| run.model().begin_move("back", index, &[BrokerId(2), BrokerId(1)]));
    run.world.run_for(Duration::from_millis(100));
    assert!(run.has_all_after_a_crash(|_| ()));
}
