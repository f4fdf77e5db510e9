//! The damage matrix: one fault in one file of a standalone broker or of a three-node cluster.
//!
//! In: a seed. Out: what was checked, or a panic. Never: real files, sockets or time.

mod case;
mod nodes;
pub(crate) mod properties;
mod workload;
