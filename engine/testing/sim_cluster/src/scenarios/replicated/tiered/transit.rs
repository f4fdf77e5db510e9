//! The `bucket` simulation: the clients and faults of `replicated`, `quorum` and `tiered`, while
//! followers in other racks fetch through an object store that fails, and that loses, corrupts and
//! confuses objects.

use crate::scenarios::replicated::tiered::cluster::Cluster;
use crate::scenarios::replicated::tiered::simulation::run_on;
use crate::scenarios::replicated::{FAULT_ROUNDS, Run};
use crate::shared::Outcome;
use object_store::fake::FakeStore;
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
