//! Runs a few seeds of the simulation of a replicated cluster under a model of Kafka's controller;
//! `cargo xtask sim --simulation replicated` runs more.

use sim_cluster::{Outcome, USUAL_SEEDS, run_replicated};
use testkit::seeds::run_seeds;

#[test]
#[ignore = "many seeds: cargo xtask check --long --parts simulations"]
fn replicated_guarantees_hold() {
    let (total, enough) = run_seeds("replicated", 40, run_replicated, Outcome::add);
    if enough {
        assert!(total.out_of_range > 0, "{total:?}");
        assert!(total.acknowledged > 3_000 && total.polled > 6_000, "{total:?}");
        assert!(total.kills > 60 && total.power_cuts > 40 && total.stops > 20, "{total:?}");
        assert!(total.disks_lost > 10, "{total:?}");
        assert!(total.pauses > 20 && total.cut_links > 40, "{total:?}");
        assert!(total.committed > 200 && total.aborted > 100 && total.commits > 500, "{total:?}");
        assert!(total.refused_for_now > 500 && total.lost_answers > 1_000, "{total:?}");
    }
}

#[test]
#[ignore = "slow: cargo xtask check --long --parts simulations"]
fn replicated_simulation_with_varied_workloads_compacts_and_deletes_records() {
    let mut total = Outcome::default();
    for seed in USUAL_SEEDS..USUAL_SEEDS + 12 {
        println!("seed {seed}");
        total.add(&run_replicated(seed));
    }
    assert!(total.compacted > 20 && total.expired > 20, "{total:?}");
}
