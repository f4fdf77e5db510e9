//! Copies of what others lead: a shadow's of another cluster, and those of the replicas of this one.
//!
//! In: who leads what, and where. Out: logs with the same batches at the same offsets, in the same epochs. Never: who is to
//! have a copy; anything that the leader does not have.

pub(crate) mod committed;
pub(crate) mod copier;
pub(crate) mod mover;
pub(crate) mod refill;
pub(crate) mod renewal;
mod session;
pub(crate) mod source;
pub(crate) mod throttle;
pub(crate) mod view;
