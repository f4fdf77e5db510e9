//! Share groups on the shards that own their partitions: records for members, and what became of them.
//!
//! In: share fetches, acknowledgements. Out: records and who may work on them. Never: who is in a group, or which records
//! are done (`coordinator` and `share_partition` know).

pub(crate) mod acquisition;
pub(crate) mod batch_scan;
pub(crate) mod dead_letters;
pub(crate) mod maintenance;
