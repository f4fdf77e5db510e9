//! The broker: its shards and connections, dispatch, one file per API, settings.
//!
//! In: sockets. Out: sockets. Never: policy (it asks the rooms).
#![forbid(unsafe_code)]

mod api;
mod cluster;
pub mod config;
mod coordinators;
mod fetch;
mod metadata;
mod network;
pub mod observe;
mod partitions;
mod replication;
pub mod server;
mod shadow;
mod shard;
mod share_groups;
