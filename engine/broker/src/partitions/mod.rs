//! A partition on the shard that owns it: validation, appends, acknowledgements, producer state and
//! retention.
//!
//! Only the owning shard touches a partition, so no locks are needed. This module knows no
//! connections.

mod appends;
pub(crate) mod batch_check;
mod checkpointed_state;
mod deletion;
pub(crate) mod doubts;
mod flusher;
pub(crate) mod handover;
pub(crate) mod hosted_partition;
mod idle_producers;
pub(crate) mod isr_proposal;
pub(crate) mod log_walk;
pub(crate) mod producer_state;
pub(crate) mod rejected_batches;
pub(crate) mod remote_log;
pub(crate) mod replicated;
mod restored_state;
mod waiters;
