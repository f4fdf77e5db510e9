//! Runs a few seeds of the group simulation; `cargo xtask sim --simulation groups` runs more.

use sim::group_simulation::{Outcome, run};
use testkit::seeds::run_seeds;

#[test]
fn groups_guarantees_hold() {
    let (total, enough) = run_seeds("groups", 300, run, Outcome::add);
    if enough {
        assert!(total.assignments > 5_000 && total.commits > 20_000, "{total:?}");
        assert!(total.crashes > 200 && total.fenced > 500 && total.rewrites > 100, "{total:?}");
        assert!(total.vanished > 500 && total.lost_connections > 500, "{total:?}");
        assert!(total.moved > 10, "{total:?}");
        assert!(total.replaced > 10 && total.fetches > 5_000, "{total:?}");
    }
}

#[test]
fn group_simulation_gives_the_same_outcome_for_the_same_seed() {
    for seed in [1, 2, 3] {
        assert_eq!(run(seed), run(seed));
    }
}
