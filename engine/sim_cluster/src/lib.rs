//! Deterministic simulations of whole brokers. The real server handles real requests during process
//! kills, power failures, network faults and restarts with another shard count.
//!
//! `history` checks what the clients observed. In addition, committed offsets never decrease,
//! created topics exist, deleted topics never return, and every client finishes once the faults
//! stop.
//!
//! In: a seed. Out: what was checked, or a panic that names the seed. Never: real files, sockets or
//! time.
#![forbid(unsafe_code)]

mod administrator;
mod assigned;
mod controller;
mod controller_node;
mod follower;
mod kafka_follower;
mod leaders;
mod linearizable;
mod members;
mod movers;
mod operators;
mod patient;
mod peer;
mod pipelining;
mod producers;
mod protocol;
mod readers;
mod replicated;
mod sessions;
mod shape;
mod shared;
mod sharers;
mod short_logs;
mod topics;
mod visitors;
mod wake_ups;
mod world;

pub use replicated::{run_quorum, run_replicated};
pub use shape::USUAL_SEEDS;
pub use shared::Outcome;
pub use world::run;
