//! The resources of connections: request frames, memory budgets, limits and handoff between shards.
//!
//! This module bounds what a peer can make the process hold. It does not interpret requests.

pub(crate) mod connection_limits;
pub(crate) mod fetch_memory;
pub(crate) mod handoff;
pub(crate) mod memory;
pub(crate) mod open_files;
pub(crate) mod request;
pub(crate) mod shared_budget;
pub(crate) mod slots;
