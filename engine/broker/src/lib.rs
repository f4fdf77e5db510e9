//! The Kafka broker: connections, API handlers, shards, replication and configuration.
//!
//! This crate does the I/O for decisions that lower crates make. A module imports only those before
//! it in this order: `observe`, `quotas`, `network`, `fetch`, `partitions`, `shard`, `cluster`,
//! `replication`, `remote_storage`, `scrub`, `metadata`, `coordinators`, `share_groups`, `shadow`,
//! `api`, `server`. The state snapshots in `remote_storage` come just before `api`.
#![forbid(unsafe_code)]

mod api;
mod cluster;
mod coordinators;
mod error;
mod fetch;
mod metadata;
mod network;
pub mod observe;
mod partitions;
mod quotas;
mod remote_storage;
mod replication;
mod scrub;
pub mod server;
mod shadow;
mod shard;
mod share_groups;

pub use coordinator::read_state_record;
pub use error::BrokerError;
pub use partitions::producer_state::read_snapshot;

/// What a tool needs to write a log directory that a broker opens.
pub mod offline {
    pub use crate::partitions::remote_log::{install, open_transactions};
    pub use crate::shard::producer_ids::first_of as first_producer_id;
    pub use crate::shard::remote_storage::REHEARSAL;
    pub use crate::shard::store_identity::{Claim, NOTE};
}
