//! A few seeds of each simulation of whole brokers; `cargo xtask sim` runs more.

mod bucket;
mod cluster;
mod quorum;
mod replicated;
mod tiered;
mod upgrade;

/// `cargo test` runs only these seeds, because a simulation's own test takes up to a minute.
#[test]
fn first_seeds_of_each_simulation_pass() {
    let simulations: [(&str, fn(u64) -> sim_cluster::Outcome, u64); 5] = [
        ("cluster", sim_cluster::run, 4),
        ("replicated", sim_cluster::run_replicated, 3),
        ("quorum", sim_cluster::run_quorum, 2),
        ("tiered", sim_cluster::run_tiered, 1),
        ("bucket", sim_cluster::run_bucket, 1),
    ];
    for (name, run, seeds) in simulations {
        for seed in 0..seeds {
            println!("{name}, seed {seed}");
            assert!(run(seed).acknowledged > 0);
        }
    }
}
