//! Runs every cell of the damage matrix once; `cargo xtask sim --simulation damage` runs more seeds.

use sim_cluster::{Outcome, run_damage};
use testkit::seeds::run_seeds;

#[test]
#[ignore = "many seeds: cargo xtask check --long --parts simulations"]
fn damage_guarantees_hold() {
    let (total, _) = run_seeds("damage", 440, run_damage, Outcome::add);
    assert!(total.acknowledged > 0, "{total:?}");
}
