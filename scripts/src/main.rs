//! `cargo xtask`: one verb per job. Run from anywhere in the checkout.
#![forbid(unsafe_code)]
#![allow(clippy::disallowed_methods)]

mod bench;
mod check;
mod compat;
mod release;
mod support;

use crate::bench::{profile, regressions, results, scenarios};
use crate::check::{mutants, simulations, soak, tidy};
use crate::compat::{clients, differential, exactly_once, mixed_cluster, operations, suites};
use crate::release::{audit, dist, install_test};
use crate::support::seccomp;
use clap::{Parser, Subcommand};
use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

#[derive(Parser)]
#[command(name = "xtask", about = "What developers of Weir run")]
struct Xtask {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// The gate that CI runs: lints, tests, simulations, real clients and work counts
    Check(check::Options),
    /// Run a command under a seccomp filter that denies io_uring, as Docker's default profile does
    DenyIoUring {
        /// The command and its arguments
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<OsString>,
    },
    /// Build an archive with both programs, stripped, their completions and the licences
    Dist,
    /// Install with cargo and from the archive, and run the main job with and without io_uring
    InstallTest,
    /// The house's own rules: dependency directions, first lines, sizes, leftovers
    Tidy,
    /// Real clients against a real broker: produce, consume, restart, kill -9; or a client's own suite
    Compat {
        /// A suite that a client's authors wrote, fetched from its registry
        #[arg(value_parser = suites::SUITES)]
        suite: Option<String>,
        /// Only its tests whose name holds this
        #[arg(default_value = "")]
        only: String,
    },
    /// The procedures of docs/operations on real processes, each followed by the loss of a disk
    Procedures {
        /// Only the scenarios whose names contain this
        #[arg(default_value = "")]
        only: String,
    },
    /// Start Weir from configuration files in the forms that real deployments use
    Configurations {
        /// Only the scenarios whose names contain this
        #[arg(default_value = "")]
        only: String,
        /// Also start Apache Kafka from the same files (needs Java and Maven)
        #[arg(long)]
        kafka: bool,
    },
    /// Check the licences of shipped dependencies, and Cargo.lock against security advisories
    Audit,
    /// Upgrades from every release: its data opens whole, and its flags, fields, metrics and API versions remain
    Releases {
        /// Only the scenarios whose names contain this
        #[arg(default_value = "")]
        only: String,
    },
    /// Thousands of requests, valid and not, to Weir and to Apache Kafka: the same answers and effects (needs Java
    /// and Maven)
    Differential {
        /// Of the requests
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// How many
        #[arg(long, default_value_t = 3000)]
        runs: u64,
        /// Tell only differences of this API
        #[arg(long, default_value = "")]
        only: String,
        /// Of a user who may do some things, by ACLs made at random
        #[arg(long)]
        rights: bool,
    },
    /// Every attack that is a test, on the program as it is released: what each did, and the longest wait beside it
    Attack,
    /// A simulated rig with one seed, or with many
    Sim {
        /// The simulation to run
        #[arg(long, default_value = "storage", value_parser = mutants::RIGS)]
        rig: String,
        /// The seed to repeat
        seed: Option<u64>,
        /// How many seeds, from 0 on
        #[arg(long, default_value_t = 1000)]
        runs: u64,
    },
    /// kill -9 of the real program under load, again and again
    Kill {
        /// How often
        #[arg(long, default_value_t = 200)]
        cycles: u64,
        /// Of the load
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Three nodes with a network and disks of their own, and one trouble after the other: kills, power cuts, cut links, full disks
    /// and lost ones (needs root)
    Chaos {
        /// How many troubles; some 600 an hour
        #[arg(long, default_value_t = 100)]
        troubles: u64,
        /// Of which ones
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// A cluster of Apache Kafka and Weir, whose brokers are killed, paused, wiped and (as root) cut off under load (needs Java and Maven)
    Mixed {
        /// How many kills; some 300 an hour
        #[arg(long, default_value_t = 500)]
        kills: u32,
    },
    /// A job in transactions while its workers and the broker are killed; its history is checked
    ExactlyOnce {
        /// Seconds of kills
        #[arg(long, default_value_t = 60)]
        seconds: u64,
        /// Of the kills
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Power cuts under ext4, XFS and btrfs, on a device that remembers every write (needs root)
    PowerCut {
        /// Crash images to build, mount and check
        #[arg(long, default_value_t = 200)]
        images: u64,
        /// Of the load and the images
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Clients that ask and do not read, or send and do not end: memory is bounded, others are served
    Overload {
        /// How many of them
        #[arg(long, default_value_t = 1000)]
        connections: u64,
    },
    /// Removes each rule of storage and coordinator in turn: their rig must notice every time
    Mutants {
        /// Only those of this rig, or whose name holds this; several with | between
        #[arg(default_value = "")]
        only: String,
        /// Seeds that each may survive
        #[arg(long, default_value_t = 1000)]
        runs: u64,
        /// Write the seeds that caught them into the list
        #[arg(long)]
        update: bool,
        /// Start no mutant after this time, such as 10m; without a name, run a random sample
        #[arg(long, value_parser = check::parse_budget)]
        budget: Option<Duration>,
    },
    /// Whole-system measurements, as ratios in one run: the bare-ring floor; epoll beside io_uring; small batches beside it; a disk that stalls; readers beside bare sends; two shards beside one; loadgen against a server
    /// that only answers; groups; their protocols; idle replicas; what copies cost; failover; a start after kill -9; producers beside compaction; many partitions and connections; loadgen
    /// beside librdkafka's performance tool; Weir beside Apache Kafka, three of each with three replicas, and beside tansu
    Bench {
        /// Which
        #[arg(value_parser = ["floor", "backends", "small", "stall", "tail", "cores", "sink", "groups", "protocols", "idle", "copies", "failover", "restart", "compaction", "many", "librdkafka", "kafka", "replicas", "tansu"])]
        #[arg(required_unless_present_any = ["check", "counts", "update", "compare", "prove"])]
        scenario: Option<String>,
        /// Instead: counts (instructions, allocations, operations, syncs) beside those committed
        #[arg(long)]
        check: bool,
        /// Instead: only the broker's counts, from a debug build, as the gate compares them
        #[arg(long)]
        counts: bool,
        /// Instead: commit these counts, shown beside those of before
        #[arg(long)]
        update: bool,
        /// Instead: time of the hot steps beside those of another commit, interleaved; advice
        #[arg(long, value_name = "COMMIT")]
        compare: Option<String>,
        /// Instead: try the guard: ten checks of what is unchanged find nothing, and each deliberate slow-down of
        /// benches/slow_downs.toml is noticed
        #[arg(long)]
        prove: bool,
        /// Rounds, interleaved; medians are shown
        #[arg(long, default_value_t = 5)]
        rounds: usize,
    },
    /// A broker under a steady mix for long: its memory and open files must stay as they are
    Soak {
        /// How long; in less than ten, caches and tables still fill
        #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(10..))]
        minutes: u64,
    },
    /// Where the broker's time goes: a flame graph and its top, under one of some loads (needs perf)
    Profile {
        /// Which
        #[arg(value_parser = profile::NAMES)]
        scenario: String,
        /// Seconds to sample
        #[arg(long, default_value_t = 8)]
        seconds: u64,
    },
    /// Runs what results/ keeps, and puts it there: README, reports, raw data, a line in the ledger
    Results {
        /// Which
        #[arg(required = true, value_parser = results::NAMES)]
        names: Vec<String>,
        /// Rounds of benches, and of comparisons with other brokers
        #[arg(long, default_value_t = 3)]
        rounds: usize,
    },
}

fn main() -> ExitCode {
    let done = match Xtask::parse().verb {
        Verb::Check(options) => check::run(options),
        Verb::DenyIoUring { command } => seccomp::run(&command),
        Verb::Dist => dist::run().map(drop),
        Verb::InstallTest => install_test::run(),
        Verb::Tidy => tidy::run(),
        Verb::Compat { suite: None, .. } => clients::run(),
        Verb::Compat { suite: Some(suite), only } => suites::run(&suite, &only),
        Verb::Procedures { only } => operations::procedures(&only),
        Verb::Configurations { only, kafka } => operations::configurations(&only, kafka),
        Verb::Audit => audit::run(),
        Verb::Releases { only } => operations::releases(&only),
        Verb::Attack => simulations::attack(),
        Verb::Differential { seed, runs, only, rights } => {
            differential::run(seed, runs, &only, rights)
        }
        Verb::Sim { rig, seed, runs } => simulations::sim(&rig, seed, runs),
        Verb::Kill { cycles, seed } => {
            simulations::rig("storage::kill_9", "WEIR_KILLS", cycles, seed)
        }
        Verb::Mixed { kills } => mixed_cluster::run_apart(kills),
        Verb::Chaos { troubles, seed } => suites::franz_go()
            .and_then(|franz_go| mixed_cluster::run_chaos(troubles, seed, &franz_go)),
        Verb::ExactlyOnce { seconds, seed } => exactly_once::run(seconds, seed),
        Verb::Overload { connections } => {
            simulations::rig("bounded", "WEIR_CONNECTIONS", connections, 1)
        }
        Verb::PowerCut { images, seed } => {
            simulations::rig("survives_a_power_cut", "WEIR_IMAGES", images, seed)
        }
        Verb::Mutants { only, runs, update, budget } => mutants::run(&only, runs, update, budget),
        Verb::Bench { counts: true, .. } => regressions::check_counts(),
        Verb::Bench { check: true, .. } => regressions::check(),
        Verb::Bench { update: true, .. } => regressions::update(),
        Verb::Bench { prove: true, .. } => regressions::prove(),
        Verb::Bench { compare: Some(commit), rounds, .. } => {
            regressions::compare_with(&commit, rounds)
        }
        Verb::Bench { scenario, rounds, .. } => {
            scenarios::run(&scenario.expect("clap demands it"), rounds)
        }
        Verb::Soak { minutes } => soak::run(minutes).map(drop),
        Verb::Profile { scenario, seconds } => profile::run(&scenario, seconds),
        Verb::Results { names, rounds } => {
            names.iter().try_for_each(|name| results::run(name, rounds))
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("xtask: {why}");
            ExitCode::FAILURE
        }
    }
}
