//! Handlers that write, read and delete records, and look up offsets by timestamp or epoch.

pub(crate) mod delete_records;
pub(crate) mod fetch;
mod fetch_reads;
pub(crate) mod list_offsets;
pub(crate) mod offset_for_leader_epoch;
pub(crate) mod produce;
