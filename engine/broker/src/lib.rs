//! The Kafka broker: connections, API handlers, shards, replication and configuration.
//!
//! This crate does the I/O for decisions that lower crates make. A module imports only those before
//! it in this order: `observe`, `quotas`, `network`, `fetch`, `archive`, `partitions`,
//! `shard`, `cluster`, `replication`, `remote`, `metadata`, `coordinators`, `share_groups`, `shadow`,
//! `state_snapshots`, `restore`, `api`, `server`.
#![forbid(unsafe_code)]

mod api;
mod archive;
mod cluster;
mod coordinators;
mod fetch;
mod metadata;
mod network;
pub mod observe;
mod partitions;
mod quotas;
mod remote;
mod replication;
pub mod restore;
pub mod server;
mod shadow;
mod shard;
mod share_groups;
mod state_snapshots;
