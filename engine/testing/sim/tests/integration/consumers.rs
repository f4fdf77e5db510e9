//! Runs the simulation of consumer groups whose members use the classic and the consumer (KIP-848)
//! protocols, under faults.

use sim::consumer_simulation::{Outcome, run};
use testkit::seeds::run_seeds;

#[test]
fn consumers_guarantees_hold() {
    let (total, enough) = run_seeds("consumers", 300, run, Outcome::add);
    if enough {
        let Outcome { begun, commits, fenced, crashes, upgrades, downgrades, .. } = total;
        let met = [begun, commits, fenced, crashes, upgrades, downgrades, total.rewrites];
        assert!(met.iter().all(|count| *count > 100), "{total:?}");
        assert!(total.grown > 0 && total.lost_responses > 0, "{total:?}");
    }
}

#[test]
fn crash_during_the_removal_of_an_expired_member_gives_no_partition_two_owners() {
    assert!(run(4_273_543_009).crashes > 0);
}
