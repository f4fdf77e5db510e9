//! Delivers records to share groups and applies acknowledgements, on the shards that own the
//! partitions.
//!
//! The `coordinator` crate decides membership, and the `share_partition` crate decides record
//! states.

pub(crate) mod acquisition;
pub(crate) mod batch_scan;
pub(crate) mod dead_letters;
mod loading;
pub(crate) mod maintenance;
