//! How the process divides the files it may have open between logs and connections.
//!
//! A log that cannot open its file has a disk that failed; a client that cannot connect waits. So the logs' share
//! is kept from the connections, however many come.

use crate::network::slots::{Slot, Slots};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// For signals, metrics, the catalog, and what is only open for a moment.
const RESERVED: usize = 64;
/// For each shard's ring and mailbox, and for each of its journals and what is open beside the logs.
const RESERVED_OF_SHARD: usize = 16;
/// For each shard's connections to the object store.
const STORE_CONNECTIONS_OF_SHARD: u64 = 32;
/// With fewer there is no point in serving.
pub(crate) const SHARE_MIN: usize = 16;
/// A broker has some three connections to the active controller, and one more for each of its shards.
const OF_CONTROLLER_MAX: u64 = 2_000;
/// Below this a start says that the limit is low.
pub(crate) const LIMIT_IS_LOW: u64 = 4096;

/// What may be open, and the connections that are.
pub(crate) struct OpenFiles {
    /// By the logs of all shards in one directory.
    pub(crate) of_log_dir: usize,
    /// The number of connections that the open file limit allows.
    pub(crate) connection_files: usize,
    /// The value of `max.connections` that is in force.
    connections_limit: AtomicUsize,
    connections: Arc<Slots>,
}

/// Connections of a controller in this process, of so many files. Also one that begins alone may get many brokers.
pub(crate) fn of_controller(limit: u64) -> usize {
    (limit / 8).clamp(SHARE_MIN as u64, OF_CONTROLLER_MAX) as usize
}

/// The connections to the object store, which take at most a quarter of `limit`.
pub(crate) fn of_store(limit: u64, shards: usize) -> u64 {
    (STORE_CONNECTIONS_OF_SHARD * shards as u64).min(limit / 4)
}

/// Neither logs nor connections.
fn reserved(log_dirs: usize, shards: usize) -> usize {
    RESERVED + RESERVED_OF_SHARD * shards * (1 + log_dirs)
}

impl OpenFiles {
    /// Half of `limit` is for the logs, most of the rest for at most `connections_max` connections.
    pub(crate) fn divide(
        limit: u64,
        log_dirs: usize,
        shards: usize,
        connections_max: usize,
    ) -> Self {
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let rest = (limit - limit / 2).saturating_sub(reserved(log_dirs, shards));
        let connection_files = rest.max(SHARE_MIN);
        Self {
            of_log_dir: (limit / 2 / log_dirs).max(SHARE_MIN),
            connection_files,
            connections_limit: AtomicUsize::new(connections_max),
            connections: Slots::new(connection_files),
        }
    }

    /// The connections there are.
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

    /// A place for one more connection, if there is one.
    pub(crate) fn connect(&self) -> Option<Slot> {
        // The check follows the count, so that two shards cannot both take the last slot.
        self.connections.take().filter(|_| self.connections() <= self.connections_max())
    }

    /// As `connect`, for a connection to which only the open file limit applies.
    pub(crate) fn connect_exempt(&self) -> Option<Slot> {
        self.connections.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_and_connections_never_want_more_than_the_limit() {
        for (limit, log_dirs, shards) in [(1024, 1, 2), (20_000, 3, 8), (1 << 20, 1, 1)] {
            let files = OpenFiles::divide(limit, log_dirs, shards, usize::MAX);
            let wanted = files.of_log_dir * log_dirs + files.connections_max();
            let wanted = wanted + reserved(log_dirs, shards);
            assert!(wanted as u64 <= limit, "{wanted} of {limit}");
            assert!(wanted as u64 > limit * 9 / 10, "{wanted} of {limit}: some are never used");
        }
        assert_eq!(OpenFiles::divide(u64::MAX, 1, 1, 50).connections_max(), 50);
        assert_eq!(OpenFiles::divide(10, 1, 4, 50).of_log_dir, SHARE_MIN);
    }

    #[test]
    fn a_place_is_free_again_once_its_connection_is_gone() {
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
