//! Replicated clusters with tiered storage, whose object store is one more simulated machine.
//!
//! In: a seed. Out: what was checked, or a panic. Never: real files, sockets or time.

#[cfg(test)]
mod buffer_scenes;
pub(crate) mod cluster;
#[cfg(test)]
mod deletion_scenes;
#[cfg(test)]
mod fencing_scenes;
#[cfg(test)]
mod marker_scenes;
#[cfg(test)]
mod older_states;
#[cfg(test)]
mod operator;
#[cfg(test)]
mod operator_scenes;
#[cfg(test)]
mod reading_scenes;
#[cfg(test)]
mod replica_scenes;
#[cfg(test)]
mod restored;
#[cfg(test)]
mod restored_groups;
#[cfg(test)]
mod rollback_scenes;
pub(crate) mod simulation;
#[cfg(test)]
mod stage;
#[cfg(test)]
mod standalone;
#[cfg(test)]
mod tools;
pub(crate) mod transit;
#[cfg(test)]
mod transit_scenes;
#[cfg(test)]
mod wide_reads;
