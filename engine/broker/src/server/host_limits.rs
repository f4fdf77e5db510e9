//! Takes what the broker needs from the machine or container: an I/O back end, threads and memory.
//!
//! Everything that can refuse a start is checked here, before any log directory is changed.

use crate::network::open_files::LIMIT_IS_LOW;
use crate::server::access::{self, EXAMINED_FILES_MAX, Unwritable};
use crate::server::reachability;
use crate::server::scaling::Utilization;
use crate::server::sizing::{self, Fitted, Host};
use crate::server::startup_checks::locate_metadata_log;
use config::logging::{self, info, warning};
use config::{Config, TailShared};
use runtime::io_backend::{self, IoChoice};
use runtime::threads::Threads;
use runtime::{Runtime, RuntimeError, process, thread, topology};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use storage::directory::data_dir::DataDir;

/// The default directory of the shared-memory tail cache.
const MEMORY_DIR: &str = "/dev/shm";
/// If the host's memory is below this size, the broker spends some CPU time to return freed memory
/// to the system at once.
const SCARCE_MEMORY_BYTES: usize = 512 * 1024 * 1024;
pub(crate) const CONTROLLER_THREAD: &str = "weir-controller";
pub(crate) const METRICS_THREAD: &str = "weir-metrics";
pub(crate) const OAUTH_THREAD: &str = "weir-oauth";

/// The name of the thread of a shard. Shard 0 runs on the main thread.
pub(crate) fn shard_thread(shard: usize) -> String {
    format!("weir-shard-{shard}")
}

/// The resources that the host, real or simulated, provides to a broker.
pub struct HostResources {
    /// The number of shards.
    pub shards: usize,
    /// The open file limit.
    pub open_files: u64,
    /// The source from which the broker learns how many shards the load needs.
    pub utilization: Utilization,
    /// The threads of the other shards and of the controller, if they were started in advance.
    pub threads: Threads,
    /// The directory of the shared-memory tail cache, if there is one.
    pub memory_dir: Option<PathBuf>,
    /// Called on any thread when the last log directory goes offline. It must stop the broker
    /// immediately.
    pub on_no_directory: Arc<dyn Fn() + Send + Sync>,
}

impl HostResources {
    /// Fits `config` to this machine, starts all threads, and returns the main thread's runtime.
    ///
    /// # Errors
    /// One line with the cause and the remedy. Nothing has been logged or changed on disk.
    pub fn of_this_machine(config: &mut Config) -> Result<(Self, Runtime), String> {
        let open_files = process::raise_open_files();
        let is_broker = config.is_broker();
        if !is_broker {
            config.shards = 1;
        }
        locate_metadata_log(config);
        let host = host_with(volumes_of(config)?);
        let Fitted { shards, pins_threads, warnings } = sizing::fit(config, &host)?;
        if host.memory_bytes < SCARCE_MEMORY_BYTES {
            process::return_freed_memory();
        }
        let cpus = if pins_threads && is_broker { cpus_for(shards) } else { Vec::new() };
        let cpu_of = |shard: usize| cpus.get(shard % cpus.len().max(1)).copied();
        cpu_of(0).into_iter().for_each(thread::pin_current);
        let reserved = reserve_threads(config, shards, cpu_of);
        let (runtime, threads) = reserved.map_err(|error| explain(&error, config.io, shards))?;
        let checked = runtime.block_on(check_directories(config));
        checked.expect("only a simulated runtime stops")?;
        logging::start()?;
        if let Some(destination) = &config.audit_log {
            config::audit_log::start(destination, config.node_id.0)?;
        }
        thread::on_shortage(warn_of_thread_limit);
        if let Some(denial) = io_backend::fallback() {
            info!(
                "Using the epoll I/O back end, because {denial}. To use io_uring, {}.",
                denial.remedy()
            );
        }
        config.warnings.iter().for_each(|text| warning!("{text}"));
        warn_of_files_and_listeners(config);
        if open_files < LIMIT_IS_LOW {
            warning!(
                "The open file limit is low. Logs may use half of it, and additional partitions \
                 reopen their files for each write; raise it with `ulimit -n 65536` (systemd: \
                 LimitNOFILE).",
                limit = open_files
            );
        }
        if is_broker {
            log_sizes(config, &host, &warnings);
        }
        let end = || {
            config::audit_log::flush();
            logging::flush();
            std::process::exit(1);
        };
        let (memory_dir, on_no_directory) = (memory_dir(&config.tail_shared), Arc::new(end));
        let utilization = Utilization::Measured;
        Ok((
            Self { shards, open_files, utilization, threads, memory_dir, on_no_directory },
            runtime,
        ))
    }
}

/// Starts the threads of a node, and the calling thread's runtime.
pub(super) fn reserve_threads(
    config: &Config,
    shards: usize,
    cpu_of: impl Fn(usize) -> Option<usize>,
) -> Result<(Runtime, Threads), RuntimeError> {
    let mut names: Vec<_> = (1..shards).map(|one| (shard_thread(one), cpu_of(one))).collect();
    names.extend(config.controller.as_ref().map(|_| (CONTROLLER_THREAD.to_owned(), None)));
    names.extend(config.metrics_listen.map(|_| (METRICS_THREAD.to_owned(), None)));
    names.extend(config.uses_oauth().then(|| (OAUTH_THREAD.to_owned(), None)));
    io_backend::choose(config.io);
    Threads::reserve(&names)
}

/// Logs the problems with which a node can start, but perhaps not serve.
fn warn_of_files_and_listeners(config: &Config) {
    for dir in access::directories(config) {
        if let Err(why) = access::check_files(config, dir, EXAMINED_FILES_MAX) {
            warning!("The node cannot use some of its files: {why}.");
        }
    }
    if let Err(why) = access::check_file_size(config) {
        warning!("The broker cannot write large files: {why}.");
    }
    for (listener, _) in config.served_listeners() {
        if let Some(problem) = reachability::check_loopback(config, listener) {
            warning!("The {}.", problem.message);
        }
    }
}

/// Refuses the data of another program or cluster before anything is logged, so that the cause is
/// the only line of output.
pub(super) async fn check_directories(config: &Config) -> Result<(), String> {
    access::check_distinct(config)?;
    access::check_no_pipes(config)?;
    for dir in config.data_dirs.iter().filter(|_| config.is_broker()) {
        DataDir::check_not_foreign(dir).map_err(|error| error.to_string())?;
    }
    super::cluster_id::check_unopened(config).await
}

/// The CPUs of the shards, in their order. The CPUs that are left for interrupts are the first
/// ones, on which the kernel also does its own work.
fn cpus_for(shards: usize) -> Vec<usize> {
    let mut cpus = thread::cpus();
    cpus.drain(..sizing::spare_cpus(cpus.len()).min(cpus.len().saturating_sub(shards)));
    topology::sort_by_preference(&mut cpus);
    cpus
}

/// The limits of this machine or container, whose log directories are on `volumes`.
pub(super) fn host_with(volumes: Vec<(u64, usize)>) -> Host {
    let cpus = thread::cpus().len();
    let limits = [thread::memory_limit(), thread::machine_memory()];
    Host {
        cpus,
        cpu_quota: thread::cpu_quota(),
        shares_all_cpus: process::is_contained()
            && thread::online_cpus().is_none_or(|all| all == cpus),
        memory_bytes: limits.into_iter().flatten().min().unwrap_or(usize::MAX),
        volumes,
    }
}

/// The size of each volume and the number of log directories on it.
///
/// # Errors
/// This user may not write to one of the directories, or all of them are read-only. One read-only
/// directory among others is a failed disk, which the broker takes offline.
pub(super) fn volumes_of(config: &Config) -> Result<Vec<(u64, usize)>, String> {
    let is_broker = config.is_broker();
    let log_dirs = config.data_dirs.iter().filter(|_| is_broker).map(|dir| (dir, true));
    let metadata_dir = config.controller.as_ref().map(|here| (&here.dir, false));
    let (mut volumes, mut read_only) = (BTreeMap::new(), 0);
    for (dir, is_log_dir) in log_dirs.chain(metadata_dir) {
        match access::check_directory(config, dir) {
            Err(Unwritable::Refused(why)) => return Err(why),
            Err(Unwritable::ReadOnly(why)) if is_log_dir => {
                read_only += 1;
                if read_only == config.data_dirs.len() {
                    return Err(why);
                }
            }
            Ok(Some(volume)) if is_log_dir => {
                volumes.entry(volume.device).or_insert((volume.total_bytes, 0)).1 += 1;
            }
            _ => {}
        }
    }
    Ok(volumes.into_values().collect())
}

pub(super) fn explain(error: &RuntimeError, choice: IoChoice, shards: usize) -> String {
    match error {
        RuntimeError::UringDenied(_) => {
            format!("weir.io={}, but {error}, or set weir.io=auto to use epoll", choice.name())
        }
        _ if shards > 1 => format!("{error}, or lower weir.shards from {shards}"),
        _ => error.to_string(),
    }
}

fn warn_of_thread_limit() {
    warning!(
        "A worker thread for file I/O could not be started. No data is at risk, but a slow disk \
         now delays other requests; {}.",
        thread::THREAD_LIMIT_REMEDY
    );
}

fn log_sizes(config: &Config, host: &Host, warnings: &[String]) {
    let derived: Vec<String> =
        config.derived.iter().map(|(name, value)| format!("{name}={value}")).collect();
    if !derived.is_empty() {
        let (memory_mib, derived) = (host.memory_bytes >> 20, derived.join(" "));
        info!("Sized the broker for its volumes and {memory_mib} MiB of memory. {derived}");
    }
    warnings.iter().for_each(|text| warning!("{text}"));
}

/// The directory of the shared-memory tail cache, if there is to be one.
pub(super) fn memory_dir_of(setting: &TailShared) -> Option<PathBuf> {
    match setting {
        TailShared::In(dir) => Some(dir.clone()),
        // A container's shared memory may vanish with its first process, which may be this broker.
        TailShared::Auto if !process::is_contained() => Some(PathBuf::from(MEMORY_DIR)),
        TailShared::Auto | TailShared::Nowhere => None,
    }
}

fn memory_dir(setting: &TailShared) -> Option<PathBuf> {
    let dir = memory_dir_of(setting);
    if dir.is_none() && *setting == TailShared::Auto {
        info!(
            "Writes with acks=1 wait for the disk: a container's {MEMORY_DIR} may not outlive the \
             broker. To avoid the wait, set weir.tail.shared to a tmpfs that does."
        );
    }
    dir
}
