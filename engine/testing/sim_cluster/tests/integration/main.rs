//! A few seeds of each simulation of whole brokers; `cargo xtask sim` runs more.

mod bucket;
mod cluster;
mod damage;
mod quorum;
mod replicated;
mod tiered;
mod upgrade;

/// `cargo test-all` runs only these seeds, because a simulation's own test takes up to a minute.
mod first_seeds {
    macro_rules! first_seeds {
        ($($run:ident: $seeds:literal),*) => {$(
            #[test]
            fn $run() {
                for seed in 0..$seeds {
                    println!("seed {seed}");
                    assert!(sim_cluster::$run(seed).acknowledged > 0);
                }
            }
        )*};
    }

    first_seeds!(run: 2, run_replicated: 2, run_quorum: 1, run_tiered: 1, run_bucket: 1, run_damage: 4);
}
