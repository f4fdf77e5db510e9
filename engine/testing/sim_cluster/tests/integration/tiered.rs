//! A few clusters with tiered storage; `cargo xtask sim --simulation tiered` runs more.

use sim_cluster::{Outcome, run_tiered};
use testkit::seeds::run_seeds;

#[test]
#[ignore = "many seeds: cargo xtask check --long --parts simulations"]
fn tiered_guarantees_hold() {
    let (total, enough) = run_seeds("tiered", 4, run_tiered, Outcome::add);
    if enough {
        assert!(total.acknowledged > 500 && total.polled_again > 300, "{total:?}");
        assert!(total.uploaded > 100 && total.evicted > 50 && total.expired > 20, "{total:?}");
        assert!(total.store_faults > 50 && total.disks_lost > 0, "{total:?}");
        assert!(total.kills + total.power_cuts > 4 && total.aborted > 5, "{total:?}");
    }
}
