//! Groups and transactions on the shards that own their partitions: each state is a log that is replayed.
//!
//! In: requests of groups and transactional producers. Out: answers, records. Never: policy (`coordinator` decides).

pub(crate) mod groups;
pub(crate) mod migration;
pub(crate) mod registry;
pub(crate) mod share_coordinator;
pub(crate) mod share_states;
pub(crate) mod state_log;
mod stranded_offsets;
pub(crate) mod transactions;
