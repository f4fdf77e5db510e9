//! The command line of `cargo xtask`.

use crate::bench::regressions::proof;
use crate::bench::results::publish;
use crate::bench::{profile, scenarios};
use crate::check::{self, mutants};
use crate::compat::operations::LAST_RELEASE;
use crate::compat::suites;
use clap::{Parser, Subcommand};
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Parser)]
#[command(name = "xtask", about = "Development tasks for Weir")]
pub(crate) struct Xtask {
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

#[derive(Subcommand)]
pub(crate) enum Verb {
    /// The gate that CI runs: lints, tests, simulations, real clients and work counts
    Check(check::Options),
    /// Run a command under a seccomp filter that denies io_uring, as Docker's default profile does
    DenyIoUring {
        /// The command and its arguments
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<OsString>,
    },
    /// Build the release archive, the container image and the Debian package in target/dist
    Dist {
        /// Package the weir and loadgen of this directory instead of a release build
        #[arg(long, value_name = "DIR", value_parser = existing_path)]
        programs: Option<PathBuf>,
    },
    /// Print the third-party licences that the container image includes
    ImageLicences,
    /// Run the Helm chart, its runbooks and its upgrades on a single-node Kubernetes (needs root)
    Kubernetes {
        /// Only the scenarios whose names contain this
        #[arg(default_value = "")]
        only: String,
    },
    /// Build the container image, push it to a local registry, and run it on Docker and Podman, with Compose and Testcontainers (needs root and kcat)
    ImageTest {
        /// Only the scenarios whose names contain this
        #[arg(default_value = "")]
        only: String,
        /// Use the weir and loadgen of this directory instead of building them
        #[arg(long, value_name = "DIR", value_parser = existing_path)]
        programs: Option<PathBuf>,
        /// Instead of testing, report the time to ready and the idle memory of a release build
        #[arg(long, conflicts_with = "only")]
        bench: bool,
    },
    /// Build the Debian package, and run it under systemd in a disposable copy of this machine (needs root)
    DebTest {
        /// Only the scenarios whose names contain this
        #[arg(default_value = "")]
        only: String,
        /// Package the weir and loadgen of this directory instead of a release build
        #[arg(long, value_name = "DIR", value_parser = existing_path)]
        programs: Option<PathBuf>,
    },
    /// Install with cargo, from the archive and from the Debian package, and run the main job with and without io_uring
    InstallTest,
    /// Cross-build for arm64, and run the tests of model, wire and storage and a verified load under QEMU
    Arm64,
    /// Run a command as tests run: with a cleared environment, in a network that has only loopback
    Isolated {
        /// The command and its arguments
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<OsString>,
    },
    /// Check dependency directions, file headers, sizes, links and vocabulary
    Tidy,
    /// Run real clients through produce, consume, restart and kill -9, or run a third-party suite
    Compat {
        /// The third-party suite to download and run
        #[arg(value_parser = suites::SUITES)]
        suite: Option<String>,
        /// Only the tests whose names contain this
        #[arg(default_value = "")]
        only: String,
    },
    /// Run the examples of the README and the manual, and each cluster procedure followed by the loss of a disk
    Procedures {
        /// Only the scenarios whose names contain this
        #[arg(default_value = "")]
        only: String,
        /// Run the program of docs/clients.md in this language instead
        #[arg(long, value_parser = ["java", "go"], conflicts_with = "only")]
        client: Option<String>,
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
    /// Run the balancer on real brokers: growth and a lost broker under load, racks and throttles
    Balancing {
        /// Only the scenarios whose names contain this
        #[arg(default_value = "")]
        only: String,
        /// Balance Apache Kafka instead of Weir (needs Java and Maven)
        #[arg(long)]
        kafka: bool,
    },
    /// Fire and clear the alerts of deploy/ on real nodes, and run the dashboard's queries (needs Prometheus)
    Alerts {
        /// Only the scenarios whose names contain this
        #[arg(default_value = "")]
        only: String,
    },
    /// Compare loadgen's producer with librdkafka's behind added network delay
    Fidelity {
        /// Also compare with Kafka's Java client (needs Java and Maven)
        #[arg(long)]
        java: bool,
    },
    /// Run loadgen against Apache Kafka 3.9 with ZooKeeper (needs Java and Maven)
    Zookeeper {
        /// Use the loadgen of this directory instead of building it
        #[arg(long, value_name = "DIR", value_parser = existing_path)]
        programs: Option<PathBuf>,
    },
    /// Compare the rates that real clients reach under quotas on Weir and Apache Kafka (needs Java and Maven)
    Quotas {
        /// Use the weir of this directory instead of building it
        #[arg(long, value_name = "DIR", value_parser = existing_path)]
        programs: Option<PathBuf>,
    },
    /// Run tiered storage on SeaweedFS through crashes and a restore (needs weed or micromamba)
    Tiered {
        /// Use the weir of this directory instead of building it
        #[arg(long, value_name = "DIR", value_parser = existing_path)]
        programs: Option<PathBuf>,
    },
    /// Coverage-guided fuzzing of the parsers of tokens, stores, certificates, HTTP and requests
    Fuzz {
        /// Only these targets
        #[arg(value_parser = crate::check::fuzz::TARGETS)]
        only: Vec<String>,
        /// The time for each target
        #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u32).range(1..))]
        seconds: u32,
    },
    /// Check the licences of shipped dependencies, and Cargo.lock against security advisories
    Audit,
    /// Open the data of every release, and run the commands in the manual of the last one
    Releases {
        /// Only the scenarios whose names contain this
        #[arg(default_value = "")]
        only: String,
    },
    /// Compare the responses of Weir and Apache Kafka to valid and invalid requests (needs Java and Maven)
    Differential {
        /// The seed of the requests
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// The number of requests
        #[arg(long, default_value_t = 3000)]
        runs: u64,
        /// Report only the differences of this API
        #[arg(long, default_value = "")]
        only: String,
        /// Send the requests as a user with random ACLs
        #[arg(long)]
        acls: bool,
    },
    /// Run the hostile-input tests on a release build, and report the longest delay of other clients
    Attack,
    /// Run a deterministic simulation with one seed or many
    Sim {
        /// The simulation to run
        #[arg(long, default_value = "storage", value_parser = mutants::SIMULATIONS)]
        simulation: String,
        /// The seed to repeat
        seed: Option<u64>,
        /// The number of seeds, starting at 0
        #[arg(long, default_value_t = 1000)]
        runs: u64,
    },
    /// Kill the broker repeatedly under load, and verify its data
    Kill {
        /// The number of kills
        #[arg(long, default_value_t = 200)]
        cycles: u64,
        /// The seed of the load
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Inject kills, power cuts, network partitions and disk failures into three nodes (needs root)
    Chaos {
        /// The number of faults; about 600 take an hour
        #[arg(long, default_value_t = 100)]
        faults: u64,
        /// The seed of the faults
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Kill, pause, wipe and (as root) partition the brokers of a mixed cluster under load (needs Java and Maven)
    Mixed {
        /// The number of kills; about 300 take an hour
        #[arg(long, default_value_t = 500)]
        kills: u32,
    },
    /// Kill the workers and the broker of a transactional job, and check its history
    ExactlyOnce {
        /// Seconds of kills
        #[arg(long, default_value_t = 60)]
        seconds: u64,
        /// The seed of the kills
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Simulate power cuts under ext4, XFS and btrfs, with and without a volatile write cache, on io_uring and epoll (needs root)
    PowerCut {
        /// Crash images to build, mount and check for each of the 12 combinations
        #[arg(long, default_value_t = 50)]
        images: u64,
        /// The seed of the load and the images
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Check that stalled clients neither exhaust memory nor block other clients
    Overload {
        /// The number of stalled connections
        #[arg(long, default_value_t = 1000)]
        connections: u64,
    },
    /// Remove each safety rule in turn, and require a simulation or test to fail
    Mutants {
        /// Only the mutants of this simulation, or those whose names contain this (A|B for several)
        #[arg(default_value = "")]
        only: String,
        /// The most seeds to try for each mutant
        #[arg(long, default_value_t = mutants::RUNS)]
        runs: u64,
        /// Write the seeds that caught them into the list
        #[arg(long)]
        update: bool,
        /// Start no mutant after this time, such as 10m; without a name, run a random sample
        #[arg(long, value_parser = check::parse_budget)]
        budget: Option<Duration>,
    },
    /// Run a benchmark; docs/internals/benchmarks.md describes the scenarios
    Bench {
        /// The scenario to measure
        #[arg(value_parser = scenarios::NAMES)]
        #[arg(required_unless_present_any = ["instructions", "counts", "update", "compare", "prove"])]
        scenario: Option<String>,
        /// Compare the instructions of produce and fetch requests with the last release (needs valgrind)
        #[arg(long)]
        instructions: bool,
        /// Compare allocation, I/O and fsync counts with the committed baseline
        #[arg(long)]
        counts: bool,
        /// Write the current counts as the new baseline
        #[arg(long)]
        update: bool,
        /// Compare the times of the hot paths with the last release or this commit, and fail if one is clearly slower
        #[arg(long, value_name = "COMMIT", num_args = 0..=1, default_missing_value = LAST_RELEASE)]
        compare: Option<String>,
        /// Verify that these checks pass unchanged code and detect benches/slow_downs.toml [default: all]
        #[arg(long, value_name = "CHECK", num_args = 0.., value_parser = proof::CHECKS)]
        prove: Option<Vec<String>>,
        /// Rounds, interleaved; medians are shown
        #[arg(long, default_value_t = 5)]
        rounds: usize,
        #[command(flatten)]
        options: scenarios::Options,
    },
    /// Check that memory and open files stay constant under a long mixed load
    Soak {
        /// The duration; caches fill during the first ten minutes
        #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(10..))]
        minutes: u64,
    },
    /// Write a flame graph of the broker under load (needs perf)
    Profile {
        /// The load to profile
        #[arg(value_parser = profile::NAMES)]
        scenario: String,
        /// Seconds to sample
        #[arg(long, default_value_t = 8)]
        seconds: u64,
    },
    /// Measure published scenarios, store them in results/, and update the README
    Results(publish::Options),
}

/// Makes a path absolute, because commands run at the top of the checkout.
fn existing_path(text: &str) -> std::io::Result<PathBuf> {
    std::fs::canonicalize(text)
}
