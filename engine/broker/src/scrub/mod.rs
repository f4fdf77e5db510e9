//! The scrubber verifies all replicas of a broker once per interval, and has corrupt ones repaired.
//!
//! One task on shard 0 visits the partitions in the order of their ids, so a partition and an
//! offset describe its progress. Each step runs on the shard that owns the partition at that time.

mod reader;
mod repair;
mod scrubber;
mod small_files;

pub(crate) use scrubber::start;
