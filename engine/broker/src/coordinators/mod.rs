//! Runs the group, share and transaction coordinators on the shards that own their partitions.
//!
//! Each state is rebuilt by replaying its log. The `coordinator` crate makes the decisions; this
//! module does the I/O.

pub(crate) mod groups;
mod lost_markers;
pub(crate) mod migration;
pub(crate) mod outcomes;
pub(crate) mod registry;
pub(crate) mod rewinds;
pub(crate) mod share_coordinator;
pub(crate) mod share_states;
pub(crate) mod state_log;
mod stranded_offsets;
pub(crate) mod transactions;
