//! Replication: replica fetchers, ISR changes, repair and moves between log directories.
//!
//! A replica has the same batches as its leader, at the same offsets and in the same epochs. Shadow
//! brokers use the same fetcher. Replica placement belongs to the controller.

pub(crate) mod alter_isr;
pub(crate) mod bucket;
pub(crate) mod checkpoint;
mod division;
pub(crate) mod fetcher_manager;
pub(crate) mod leader_throttle;
pub(crate) mod log_dir_mover;
mod rebuild;
mod remote_ranges;
pub(crate) mod repair;
pub(crate) mod replica_fetcher;
pub(crate) mod replica_selector;
pub(crate) mod resync;
pub(crate) mod session;
pub(crate) mod source;
pub(crate) mod source_view;
