//! Tiered storage of a shard's partitions: uploads, eviction, retention in the bucket, and cold
//! reads.
//!
//! `maintenance` runs one task at a time for each partition. No network wait holds up a fetch or a
//! produce. `state_snapshots` uploads the metadata and the group offsets.

mod aborted_list;
mod agreement;
mod awaited_upload;
mod bootstrap;
mod buffering;
mod compaction;
mod compaction_pass;
mod disabling;
mod eviction;
mod garbage;
mod identity;
mod leader;
pub(crate) mod lookup;
pub(crate) mod maintenance;
pub(crate) mod metrics;
pub(crate) mod purged_input;
mod reader;
pub(crate) mod reads;
pub(crate) mod record_deletion;
mod rollback;
mod sole_process;
pub(crate) mod state_snapshots;
pub(crate) mod topic_deletion;
mod upload;
