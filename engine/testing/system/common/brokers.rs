//! The settings with which the process-level tests start `testkit`'s brokers.

use super::Client;
use std::path::Path;
use std::time::Duration;
use testkit::Broker;

pub(crate) const WEIR: &str = env!("CARGO_BIN_EXE_weir");

/// A stopped broker with only these arguments.
pub(crate) fn default_broker(args: &[&str]) -> Broker {
    // All tests can be threads of one process, and some open hundreds of connections.
    let _ = runtime::process::raise_open_files();
    Broker::new(WEIR).args(args)
}

/// A stopped broker with a small tail cache.
pub(crate) fn small_broker(args: &[&str]) -> Broker {
    default_broker(&with_small_cache(args))
}

fn with_small_cache<'a>(args: &[&'a str]) -> Vec<&'a str> {
    let mut all = args.to_vec();
    if !args.iter().any(|arg| arg.starts_with("--weir.tail.cache.bytes")) {
        all.extend(["--weir.tail.cache.bytes", "4194304"]);
    }
    // If a test sets the shard count, keep all shards active, even under its light load.
    if args.contains(&"--weir.shards") && !args.contains(&"--weir.shards.active.min") {
        all.extend(["--weir.shards.active.min", "256"]);
    }
    all
}

/// Whether [`single_node`] is a KRaft cluster instead of a standalone broker. Clients must see the
/// same behavior in both modes.
pub(crate) fn is_single_node_cluster() -> bool {
    std::env::var_os("WEIR_CLUSTER_OF_ONE").is_some()
}

fn single_node_args<'a>(args: &[&'a str]) -> Vec<&'a str> {
    let mut all = with_small_cache(args);
    if is_single_node_cluster() && !args.iter().any(|arg| arg.starts_with("--process.roles")) {
        all.push("--process.roles=broker,controller");
    }
    all
}

/// A [`small_broker`] in the mode that [`is_single_node_cluster`] selects.
pub(crate) fn single_node(args: &[&str]) -> Broker {
    default_broker(&single_node_args(args))
}

/// Starts a [`single_node`].
#[track_caller]
pub(crate) fn start_broker(args: &[&str]) -> Broker {
    single_node(args).start()
}

/// A stopped broker with `data` as its log directory, a metrics endpoint and no shared memory.
pub(crate) fn serve(data: &Path, args: &[&str]) -> Broker {
    let flags = ["--weir.metrics.listen", "127.0.0.1:0", "--weir.tail.shared", "none"];
    default_broker(&flags).log_dirs(data).args(args)
}

/// Asserts that the broker refuses to start: it exits with code 1, logs one line, and neither
/// creates `data` nor changes its list of files. Returns the logged line.
#[track_caller]
pub(crate) fn refusal(broker: Broker, data: &Path) -> String {
    let before = runtime::fs::list(data).ok();
    let testkit::StartError { code, log } = broker.try_start().unwrap_err();
    assert_eq!((code, log.lines().count()), (Some(1), 1), "{log}");
    assert_eq!(runtime::fs::list(data).ok(), before, "{log}");
    log
}

/// Runs a broker that must exit with a failure, possibly after it listens. Returns its log.
#[track_caller]
pub(crate) fn failure_log(mut broker: Broker) -> String {
    broker.spawn().unwrap();
    assert!(!broker.process().exit_status().unwrap().success(), "the start must fail");
    broker.log()
}

/// The methods of a broker that need the protocol client or the mode of the test run.
pub(crate) trait BrokerExt {
    /// Connects to the first listener.
    fn client(&self) -> Client;

    /// Kills a [`single_node`] and starts it on the same data directory.
    fn kill_and_restart(&mut self);

    /// Like `kill_and_restart`, with new arguments.
    fn kill_and_restart_with(&mut self, args: &[&str]);

    /// The resident bytes without the pages of the executable, which the kernel evicts and reloads
    /// at any time.
    fn allocated_bytes(&self) -> u64;
}

impl BrokerExt for Broker {
    fn client(&self) -> Client {
        Client::connect(&self.address)
    }

    fn kill_and_restart(&mut self) {
        self.restart();
        if is_single_node_cluster() {
            // In a cluster, coordinators return COORDINATOR_LOAD_IN_PROGRESS while they load their
            // logs. This client does not retry, so wait.
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    fn kill_and_restart_with(&mut self, args: &[&str]) {
        self.args = single_node_args(args).into_iter().map(str::to_owned).collect();
        self.kill_and_restart();
    }

    fn allocated_bytes(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let kib = |field: &str| -> u64 {
            let value = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
            value.trim().trim_end_matches(" kB").parse().unwrap()
        };
        (kib("RssAnon:") + kib("RssShmem:")) * 1024
    }
}
