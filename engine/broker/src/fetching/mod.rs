//! Fetches across partitions: sessions, and those that wait for records.
//!
//! In: fetches. Out: which partitions to read, when. Never: bytes of records.

pub(crate) mod fetch_sessions;
pub(crate) mod held_back;
pub(crate) mod linger;
pub(crate) mod nearest;
pub(crate) mod parked_fetches;
pub(crate) mod replica_sessions;
pub(crate) mod share;
