//! Deterministic simulations of whole brokers. The real server handles real requests during process
//! kills, power failures, network faults and restarts with another shard count.
//!
//! The module `sim::history` checks what the clients observed for lost, duplicated or reordered
//! records. In addition, committed offsets never decrease, created topics exist, deleted topics
//! never return, and every client finishes once the faults stop.
//!
//! In: a seed. Out: what was checked, or a panic that names the seed. Never: real files, sockets or
//! time.
#![forbid(unsafe_code)]

mod clients;
mod load;
mod models;
mod protocol;
mod scenarios;
mod shape;
mod shared;

pub use load::alternating;
pub use scenarios::damage::properties::run_damage;
pub use scenarios::replicated::tiered::simulation::run_tiered;
pub use scenarios::replicated::tiered::transit::run_bucket;
pub use scenarios::replicated::{run_quorum, run_replicated};
pub use scenarios::world::run;
pub use shape::USUAL_SEEDS;
pub use shared::Outcome;
