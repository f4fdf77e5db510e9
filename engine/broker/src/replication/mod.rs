//! Copies of what others lead: a shadow's of another cluster, and those of the replicas of this one.
//!
//! In: who leads what, and where. Out: logs with the same batches at the same offsets, in the same epochs. Never: who is to
//! have a copy; anything that the leader does not have.

pub(crate) mod alter_isr;
pub(crate) mod checkpoint;
pub(crate) mod fetcher_manager;
pub(crate) mod leader_throttle;
pub(crate) mod log_dir_mover;
pub(crate) mod repair;
pub(crate) mod replica_fetcher;
pub(crate) mod replica_selector;
pub(crate) mod resync;
pub(crate) mod session;
pub(crate) mod source;
pub(crate) mod source_view;
