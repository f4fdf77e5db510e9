//! Fetches across partitions: sessions, and those that wait for records.
//!
//! In: fetches. Out: which partitions to read, when. Never: bytes of records.

pub(crate) mod fetch_sessions;
pub(crate) mod linger;
pub(crate) mod parked_fetches;
pub(crate) mod pending_requests;
pub(crate) mod replica_sessions;
pub(crate) mod shard_part;
pub(crate) mod throttle;
