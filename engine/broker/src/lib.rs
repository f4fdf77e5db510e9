//! The broker: its shards and connections, dispatch, one file per API, settings.
//!
//! In: sockets. Out: sockets. Never: policy (it asks the rooms).
#![forbid(unsafe_code)]

mod acceptor;
mod api;
mod cluster;
pub mod config;
mod coordinators;
mod copying;
mod fetching;
mod found;
mod lost_tail;
mod machine;
mod metadata;
mod network;
pub mod observe;
mod partitions;
pub mod server;
mod shadow;
mod shard;
mod sharing;
mod sizing;
mod steering;
