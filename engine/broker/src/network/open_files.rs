//! Divides the process's open file limit between logs and connections.
//!
//! A log that cannot open a file rejects writes, whereas a client that cannot connect only waits.
//! Connections therefore never use the logs' share.

use crate::network::slots::{Slot, Slots};
use config::Config;
use model::io_sizes::TRANSIT_RANGE_BYTES_MAX;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The descriptors reserved for signals, metrics, the catalog and briefly opened files.
const RESERVED: usize = 64;
/// The descriptors reserved per shard for its io_uring and its mailbox, and again per log directory
/// for its journal and the small files beside its segments.
const RESERVED_OF_SHARD: usize = 16;
/// The descriptors reserved for each shard's connections to the object store.
const STORE_CONNECTIONS_OF_SHARD: u64 = 32;
/// The reads of the object store that any one shard may send at a time. They suffice to fill the
/// default download cache.
pub(crate) const STORE_READS: usize = 64;
/// The minimum number of file descriptors for the connections, and for each log directory.
pub(crate) const SHARE_MIN: usize = 16;
/// The maximum share for a controller's connections. Each broker opens about three, and one more
/// per shard.
const OF_CONTROLLER_MAX: u64 = 2_000;
/// Startup warns about a limit below this value.
pub(crate) const LIMIT_IS_LOW: u64 = 4096;

/// The shares of the open file limit, and the count of open connections.
pub(crate) struct OpenFiles {
    /// The number of files that the logs of all shards may open in one directory.
    pub(crate) of_log_dir: usize,
    /// The number of connections that the open file limit allows.
    pub(crate) connection_files: usize,
    /// The value of `max.connections` that is in force.
    connections_limit: AtomicUsize,
    connections: Arc<Slots>,
}

/// The connection limit of a controller in this process. Even a single combined node may later be
/// joined by many brokers.
pub(crate) fn of_controller(limit: u64) -> usize {
    (limit / 8).clamp(SHARE_MIN as u64, OF_CONTROLLER_MAX) as usize
}

/// The connections to the object store, which take at most a quarter of `limit`.
pub(crate) fn of_store(limit: u64, shards: usize, config: &Config) -> u64 {
    let of_broker = STORE_READS + config.remote.uploads_max + 2 * of_transit(limit, config);
    (STORE_CONNECTIONS_OF_SHARD * shards as u64 + of_broker as u64).min(limit / 4)
}

/// The connections for the uploads of replication through the bucket, and again for its downloads.
/// They suffice to transfer all responses that fit into memory at once.
pub(crate) fn of_transit(limit: u64, config: &Config) -> usize {
    let wanted = (config.queued_response_bytes_max / TRANSIT_RANGE_BYTES_MAX) as u64;
    if config.may_replicate_through_bucket() { wanted.min(limit / 16) as usize } else { 0 }
}

/// The descriptors that neither logs nor connections may use.
fn reserved(log_dirs: usize, shards: usize) -> usize {
    RESERVED + RESERVED_OF_SHARD * shards * (1 + log_dirs)
}

impl OpenFiles {
    /// Gives half of `limit` to the logs, and most of the rest to at most `connections_max`
    /// connections.
    pub(crate) fn divide(
        limit: u64,
        log_dirs: usize,
        shards: usize,
        connections_max: usize,
    ) -> Self {
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let available = limit.saturating_sub(reserved(log_dirs, shards));
        // With many shards, the reserve must not come out of the connections' share alone.
        let of_logs = (limit / 2).min(available / 3 * 2);
        let connection_files = (available - of_logs).max(SHARE_MIN);
        Self {
            of_log_dir: (of_logs / log_dirs).max(SHARE_MIN),
            connection_files,
            connections_limit: AtomicUsize::new(connections_max),
            connections: Slots::new(connection_files),
        }
    }

    /// The number of open connections.
    pub(crate) fn connections(&self) -> usize {
        self.connection_files - self.connections.free()
    }

    /// The number of connections from which on new ones wait.
    pub(crate) fn connections_max(&self) -> usize {
        self.connections_limit.load(Relaxed).min(self.connection_files)
    }

    /// Applies a new `max.connections`. Open connections above it stay open.
    pub(crate) fn limit_connections(&self, limit: usize) {
        self.connections_limit.store(limit, Relaxed);
    }

    /// Counts a new connection, unless `max.connections` or the open file limit is reached.
    pub(crate) fn connect(&self) -> Option<Slot> {
        // The check follows the increment, so that two shards cannot together exceed the limit.
        self.connections.take().filter(|_| self.connections() <= self.connections_max())
    }

    /// Counts a new connection that is exempt from `max.connections`, unless the open file limit is
    /// reached.
    pub(crate) fn connect_exempt(&self) -> Option<Slot> {
        self.connections.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_and_connection_shares_fit_in_the_open_file_limit() {
        for (limit, log_dirs, shards) in
            [(1024, 1, 2), (20_000, 3, 8), (1 << 20, 1, 1), (4096, 1, 64)]
        {
            let files = OpenFiles::divide(limit, log_dirs, shards, usize::MAX);
            assert!(
                files.connections_max() as u64 > limit / 8,
                "{shards} shards leave few connections"
            );
            let wanted = files.of_log_dir * log_dirs + files.connections_max();
            let wanted = wanted + reserved(log_dirs, shards);
            assert!(wanted as u64 <= limit, "{wanted} of {limit}");
            assert!(wanted as u64 > limit * 9 / 10, "{wanted} of {limit}: some are never used");
        }
        assert_eq!(OpenFiles::divide(u64::MAX, 1, 1, 50).connections_max(), 50);
        assert_eq!(OpenFiles::divide(10, 1, 4, 50).of_log_dir, SHARE_MIN);
    }

    #[test]
    fn closing_a_connection_makes_room_for_another_under_max_connections() {
        let files = OpenFiles::divide(1 << 20, 1, 1, 2);
        let (one, two) = (files.connect(), files.connect());
        assert!(one.is_some() && two.is_some() && files.connect().is_none());
        drop(one);
        let three = files.connect();
        assert!(three.is_some() && files.connect().is_none());
        assert!(files.connect_exempt().is_some());
        files.limit_connections(3);
        assert!(files.connect().is_some());
        files.limit_connections(1);
        drop(two);
        assert!(files.connect().is_none() && files.connections() == 1);
    }
}
