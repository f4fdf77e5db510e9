//! Runs a few seeds of the simulation of a cluster whose nodes are both broker and controller;
//! `cargo xtask sim --simulation quorum` runs more.

use sim_cluster::{Outcome, run_quorum};
use testkit::seeds::run_seeds;

#[test]
#[ignore = "many seeds: cargo xtask check --long --parts simulations"]
fn quorum_guarantees_hold() {
    let (total, enough) = run_seeds("quorum", 20, run_quorum, Outcome::add);
    if enough {
        assert!(
            total.acknowledged > 1_000 && total.polled > 2_000 && total.moved > 20,
            "{total:?}"
        );
        assert!(
            total.bits_flipped > 0 && total.disks_full > 0 && total.disks_failed > 0,
            "{total:?}"
        );
        assert!(total.topics_made > 10 && total.topics_deleted > 5, "{total:?}");
        assert!(total.kills > 30 && total.power_cuts > 20 && total.stops > 10, "{total:?}");
    }
}
