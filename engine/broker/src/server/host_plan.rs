//! Predicts how a start would size a node on this machine, for `weir doctor`.

use crate::network::open_files::LIMIT_IS_LOW;
use crate::server::host_limits::{explain, host_with, memory_dir_of, reserve_threads, volumes_of};
use crate::server::sizing::{self, Fitted};
use config::Config;
use runtime::{RuntimeError, process};
use std::path::PathBuf;

/// The limits of this machine, and what a node derives from them.
#[derive(Clone, Debug)]
pub struct HostPlan {
    /// The CPUs that the process may run on.
    pub cpus: usize,
    /// The cgroup's CPU quota, rounded up to whole CPUs.
    pub cpu_quota: Option<usize>,
    /// The number of shards.
    pub shards: usize,
    /// Whether each shard is pinned to a CPU.
    pub pins_threads: bool,
    /// The cgroup's memory limit or the machine's memory, whichever is less.
    pub memory_bytes: usize,
    /// The memory in use when all caches and budgets are full at once.
    pub worst_case_bytes: usize,
    /// The tail caches of all shards.
    pub tail_cache_bytes: usize,
    /// The directory of the shared-memory tail cache, if the node uses one.
    pub memory_dir: Option<PathBuf>,
    /// The total size of the journals in one log directory.
    pub journal_bytes: u64,
    /// The open file limit after the node has raised it.
    pub open_files: u64,
    /// Explicit settings that do not fit, one sentence each.
    pub warnings: Vec<String>,
}

impl HostPlan {
    /// Sizes a node as its start would, but starts no thread and changes no file.
    ///
    /// # Errors
    /// The memory limit is too low.
    pub fn of(config: &Config) -> Result<Self, String> {
        let mut config = config.clone();
        if !config.is_broker() {
            config.shards = 1;
        }
        // Errors are ignored here, because the caller checks each directory itself.
        let host = host_with(volumes_of(&config).unwrap_or_default());
        let Fitted { shards, pins_threads, warnings } = sizing::fit(&mut config, &host)?;
        Ok(Self {
            cpus: host.cpus,
            cpu_quota: host.cpu_quota,
            shards,
            pins_threads: pins_threads && config.is_broker(),
            memory_bytes: host.memory_bytes,
            worst_case_bytes: sizing::worst_case_bytes(&config, shards),
            tail_cache_bytes: shards * config.tail_cache_bytes,
            memory_dir: memory_dir_of(&config.tail_shared),
            journal_bytes: config.journal_bytes,
            open_files: process::raise_open_files(),
            warnings,
        })
    }

    /// Starts the node's threads as its start would, and ends them. The calling thread must have no
    /// runtime. A denial of io_uring is not an error here, because it does not depend on a limit.
    ///
    /// # Errors
    /// A limit on threads, open files or locked memory is too low.
    pub fn try_threads(&self, config: &Config) -> Result<(), String> {
        match reserve_threads(config, self.shards, |_| None) {
            Ok(_) | Err(RuntimeError::UringDenied(_)) => Ok(()),
            Err(error) => Err(explain(&error, config.io, self.shards)),
        }
    }

    /// Whether a start would warn about the open file limit.
    #[must_use]
    pub fn has_few_open_files(&self) -> bool {
        self.open_files < LIMIT_IS_LOW
    }
}
