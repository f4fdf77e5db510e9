//! Runs a few seeds of the node simulation; `cargo xtask sim --simulation node` runs more.

use sim::node_simulation::{Outcome, run};
use testkit::seeds::run_seeds;

#[test]
fn node_guarantees_hold() {
    let (total, enough) = run_seeds("node", 150, run, Outcome::add);
    if enough {
        assert!(
            total.starts > 300 && total.stopped_starts > 30 && total.verified > 1_000,
            "{total:?}"
        );
        assert!(total.changes > 500 && total.unchanged > 5 && total.missing > 20, "{total:?}");
        assert!(total.refused > 20 && total.faults > 20 && total.full > 10, "{total:?}");
        assert!(total.corrupted > 50 && total.reported > 10 && total.moved > 100, "{total:?}");
    }
}
