//! Whole brokers in a simulated world: the real server with its shards and handlers, under real client bytes, while
//! processes are killed, machines lose power, networks fail and brokers stop and start with another number of shards.
//!
//! Nothing of the broker is written here once more. What clients saw goes to `history`, which must find nothing; what
//! was committed in a group never goes back; topics that were made are there, deleted ones never come back; and once
//! nothing goes wrong any more, everybody comes to an end.
//!
//! In: a seed. Out: what was checked, or a panic that names the seed. Never: real files, sockets or time.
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
