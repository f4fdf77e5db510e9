//! Deterministic simulations of the engine's components, with seeded disk faults.
//!
//! In: a seed. Out: counts of what was checked, or a panic that names the seed. Never: real files
//! or time.
#![forbid(unsafe_code)]

pub mod compaction_rig;
pub mod consumer_rig;
mod coordinator_host;
pub mod group_rig;
pub mod history;
pub mod node_rig;
pub mod seeds;
pub mod storage_rig;
