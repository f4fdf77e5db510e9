//! The state of fetches that span partitions: sessions, waiting requests and throttles.
//!
//! This module decides which partitions to read and when. It does not read logs.

pub(crate) mod allowance;
pub(crate) mod empty_batches;
pub(crate) mod fetch_sessions;
pub(crate) mod linger;
pub(crate) mod parked_fetches;
pub(crate) mod pending_requests;
pub(crate) mod replica_sessions;
pub(crate) mod shard_part;
pub(crate) mod throttle;
