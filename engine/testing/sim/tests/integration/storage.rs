//! Runs a few seeds of the storage simulation. `cargo xtask sim` runs more.

use sim::storage_simulation::{Outcome, run};
use testkit::seeds::run_seeds;

#[test]
fn storage_guarantees_hold() {
    let (total, enough) = run_seeds("storage", 150, run, Outcome::add);
    if enough {
        assert!(total.verified > 1_000 && total.power_cuts > 50 && total.kills > 20, "{total:?}");
        assert!(total.flips > 5 && total.reported > 0 && total.frames > 100, "{total:?}");
        assert!(total.lies > 5 && total.failures > 5 && total.deleted > 50, "{total:?}");
        assert!(total.idle_shrinks > 5, "{total:?}");
    }
}

#[test]
fn storage_simulation_performs_the_same_disk_operations_for_the_same_seed() {
    for seed in [3, 4, 5] {
        assert_eq!(run(seed), run(seed));
    }
}
