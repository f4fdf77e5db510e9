//! Complete runs, which start brokers and clients and inject faults.
//!
//! In: a seed. Out: what was checked, or a panic. Never: real files, sockets or time.

pub(crate) mod damage;
pub(crate) mod follower;
pub(crate) mod replicated;
mod scrubbing;
pub(crate) mod world;
