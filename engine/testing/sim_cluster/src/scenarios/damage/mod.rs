//! The damage matrix: one fault in one file of a standalone broker or of a three-node cluster.
//! Further cells have an object store, and check the partitions that the fault does not touch.
//!
//! In: a seed. Out: what was checked, or a panic. Never: real files, sockets or time.

mod case;
mod nodes;
pub(crate) mod properties;
#[cfg(test)]
mod recoveries;
#[cfg(test)]
mod recovery_site;
#[cfg(test)]
mod second_cluster;
mod tiered_cells;
mod torn;
mod workload;
