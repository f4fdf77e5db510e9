//! A few clusters that replicate through the bucket; `cargo xtask sim --simulation bucket` runs more.

use sim_cluster::{Outcome, run_bucket};
use testkit::seeds::run_seeds;

#[test]
#[ignore = "many seeds: cargo xtask check --long --parts simulations"]
fn bucket_guarantees_hold() {
    let (total, enough) = run_seeds("bucket", 5, run_bucket, Outcome::add);
    if enough {
        assert!(total.downloads > 200 && total.spoiled_objects > 20, "{total:?}");
        assert!(total.acknowledged > 300 && total.store_faults > 20, "{total:?}");
    }
}
