//! The `bucket` simulation: the clients and faults of `replicated`, `quorum` and `tiered`, while
//! followers in other racks fetch through an object store that fails, and that loses, corrupts and
//! confuses objects.

use crate::scenarios::replicated::tiered::cluster::Cluster;
use crate::scenarios::replicated::tiered::simulation::run_on;
use crate::scenarios::replicated::{FAULT_ROUNDS, Run};
use crate::shared::Outcome;
use fake_store::FakeStore;
use sim::history;
use std::time::Duration;

/// Runs one cluster that replicates through the bucket to its end.
///
/// # Panics
/// An invariant is violated.
#[must_use]
pub fn run_bucket(seed: u64) -> Outcome {
    let mut run = Run::new(seed, seed % 3 == 2);
    // In the second layout, one follower of most partitions fetches directly.
    run.racks = if run.random.one_in(2) { &["a", "b", "c"] } else { &["a", "a", "b"] };
    if seed % 5 == 4 {
        return run_on(run, seed);
    }
    run.scrub_often();
    run.settings.splice(..0, [("log.segment.bytes", "1048576".to_owned())]);
    let mut cluster = Cluster::around(run, FakeStore::new());
    cluster.run.set_up();
    cluster.run.start_clients(false);
    for _ in 0..FAULT_ROUNDS {
        let ms = 100 + cluster.run.random.below(400);
        cluster.run.world.run_for(Duration::from_millis(ms));
        cluster.repair_store();
        cluster.run.inject_extra_fault();
        cluster.disturb_store();
        cluster.run.inject_fault();
    }
    // The store may stay broken, because it is never needed.
    cluster.run.compares_replicas = true;
    cluster.run.finish();
    let anomalies = history::check(&cluster.run.shared.history.borrow());
    assert!(anomalies.is_empty(), "seed {seed}: {} anomalies: {}", anomalies.len(), anomalies[0]);
    cluster.repair_store();
    let store = cluster.store.clone();
    let is_clean = |_: &Run| !store.keys().iter().any(|key| key.contains("/transit/"));
    cluster.run.wait("the objects in transit are deleted", is_clean);
    let mut outcome = cluster.run.shared.outcome.borrow().clone();
    outcome.trace = cluster.run.world.trace();
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenarios::replicated::tiered::stage::{Stage, produce};
    use fake_store::{Fault, Operation, Request};
    use model::{BatchBuilder, Compression};

    fn is_download(request: &Request) -> bool {
        request.operation == Operation::Get && request.key.contains("/transit/")
    }

    #[test]
    fn late_download_from_a_deposed_leader_truncates_no_committed_record() {
        let settings =
            [("replica.lag.time.max.ms", "4000"), ("weir.remote.upload.interval.ms", "1000000")];
        let mut stage = Stage::new(0, 3, FakeStore::new(), &settings);
        stage.run.racks = &["a", "b", "c"];
        for broker in 1..=3 {
            stage.kill(broker);
            stage.rejoin(broker);
        }
        // Broker 1 also leads the last partition, so its followers keep their fetchers.
        stage.create_topic(4, 3);
        let store = stage.store.clone();
        store.clear_faults();
        let contested = stage.run.run_client(async move |mut leaders| {
            let mut builder = BatchBuilder::default();
            builder.begin(0);
            (0..2).for_each(|_| builder.push(0, None, Some(&[0; 8]), &[]));
            let batch = builder.finish(Compression::None);
            while !store.take_requests().iter().any(is_download) {
                produce(&mut leaders, 0, -1, batch).await;
            }
            let delay = Fault::Delay(Duration::from_millis(900));
            store.set_faults(move |request| is_download(request).then_some(delay));
            produce(&mut leaders, 0, 1, batch).await
        });
        stage.pass(50);
        stage.store.clear_faults();
        stage.elect(3);
        stage.write(1);
        assert_eq!(stage.written[0].0, contested, "no follower had the last batch");
        let successor = stage.machine(3);
        // Broker 2 cannot fetch the committed record again before it becomes the leader.
        stage.separate(2, successor, true);
        stage.pass(1_000);
        stage.elect(2);
        stage.separate(2, successor, false);
        stage.pass(5_000);
        assert_eq!(stage.read_from(contested), stage.written);
    }
}
