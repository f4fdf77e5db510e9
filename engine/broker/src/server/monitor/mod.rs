//! The metrics port: Prometheus pages and health checks, served by a dedicated thread.
//!
//! In: HTTP requests, shared counters, and snapshots from the shards. Out: text. Never: records, or
//! a wait for a shard, a disk or another node without a time limit.

mod broker_page;
mod directory_page;
mod group_page;
mod group_snapshot;
mod kafka_names;
mod lag_history;
mod node_page;
mod remote_offsets;
mod routes;
mod shard_link;
pub(crate) mod status;
pub(crate) mod thread;
