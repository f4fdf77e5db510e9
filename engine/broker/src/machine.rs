//! What the machine gives a broker: cores, files and memory, within the limits of its container.

use crate::config::{Config, TailShared};
use crate::network::open_files::LIMIT_IS_LOW;
use crate::observe::logging::{self, info, warning};
use runtime::{process, thread};
use std::path::PathBuf;
use std::sync::Arc;

/// Where a machine has memory that outlives processes.
const MEMORY_DIR: &str = "/dev/shm";
const MIB: usize = 1024 * 1024;

/// What a broker has of the machine it runs on, and of whoever runs it.
pub struct Means {
    /// Threads that serve.
    pub shards: usize,
    /// Files that may be open.
    pub open_files: u64,
    /// The processors that threads are pinned to; none: they are not pinned.
    pub cpus: Vec<usize>,
    /// A directory in memory that outlives the process.
    pub memory_dir: Option<PathBuf>,
    /// Called, on any thread, when no data directory is left: the broker is to end at once.
    pub on_no_directory: Arc<dyn Fn() + Send + Sync>,
}

impl Means {
    /// Those of this process. The tail cache is made to fit them.
    pub(crate) fn of_this_machine(config: &mut Config) -> Self {
        let open_files = process::raise_open_files();
        if open_files < LIMIT_IS_LOW {
            warning!(
                "only {open_files} files may be open, half of them logs: with more partitions than that files are \
             opened and closed for each write; raise the limit with `ulimit -n 65536` (systemd: LimitNOFILE)"
            );
        }
        let cpus = thread::cpus();
        // In a container the quota may be far below the processors that are seen.
        let per_quota = || thread::cpu_quota().unwrap_or(usize::MAX).min(cpus.len());
        let shards = if config.shards == 0 { per_quota() } else { config.shards };
        let end = || {
            logging::flush();
            std::process::exit(1);
        };
        let memory_dir = match &config.tail_shared {
            TailShared::In(dir) => Some(dir.clone()),
            // A container's memory may end with its first process, which we may be.
            TailShared::Auto if !process::is_contained() => Some(PathBuf::from(MEMORY_DIR)),
            TailShared::Auto => {
                info!(
                    "acks=1 waits for the disk's writes: in a container {MEMORY_DIR} may end with the broker; name a tmpfs that \
                 outlives it in weir.tail.shared"
                );
                None
            }
            TailShared::Nowhere => None,
        };
        let fitting = tail_cache_within(config.tail_cache_bytes, shards, thread::memory_limit());
        if fitting < std::mem::replace(&mut config.tail_cache_bytes, fitting) {
            warning!(
                "weir.tail.cache.bytes is {fitting} for each of {shards} shards: more would take over half of what the \
                 control group allows (memory.max)"
            );
        }
        Self { shards, open_files, cpus, memory_dir, on_no_directory: Arc::new(end) }
    }
}

/// The cache is touched at the start: beyond the limit the kernel would end the process there.
fn tail_cache_within(wanted: usize, shards: usize, limit: Option<usize>) -> usize {
    limit.map_or(wanted, |limit| wanted.min((limit / 2 / shards / MIB).max(1) * MIB))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_caches_of_all_shards_take_half_of_a_limit_at_most() {
        let within =
            |limit: Option<usize>| tail_cache_within(64 * MIB, 4, limit.map(|mib| mib * MIB)) / MIB;
        assert_eq!([None, Some(512), Some(100), Some(1)].map(within), [64, 64, 12, 1]);
    }
}
