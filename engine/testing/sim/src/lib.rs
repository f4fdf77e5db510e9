//! Deterministic simulations of the engine's components, with seeded disk faults.
//!
//! In: a seed. Out: counts of what was checked, or a panic that names the seed. Never: real files
//! or time.
#![forbid(unsafe_code)]

pub mod compaction_simulation;
pub mod consumer_simulation;
mod coordinator_host;
pub mod disk_simulation;
pub mod group_simulation;
pub mod history;
pub mod node_simulation;
pub mod storage_simulation;
