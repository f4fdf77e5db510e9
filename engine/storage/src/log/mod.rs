//! One partition's log: its segments, tail cache, retention and compaction.
//!
//! In: batches. Out: offsets, bytes, the written and durable positions. Never: other partitions.

pub(crate) mod aborted_spans;
pub(crate) mod active_logs;
mod background_sync;
mod background_write;
mod bookmarks;
pub mod cache_budget;
pub(crate) mod compact;
mod compacted_offsets;
mod extents;
pub mod fetch_read;
pub(crate) mod flush;
pub mod handover;
pub mod index;
pub(crate) mod key_map;
pub mod leader_epochs;
pub mod left_tails;
pub mod retention;
// The module has the name of its main type.
pub(crate) mod examination;
#[allow(clippy::module_inception)]
pub mod log;
pub mod moving;
pub mod open;
mod positions;
mod preallocate;
pub(crate) mod read;
pub(crate) mod recovery;
pub mod refill;
pub(crate) mod scanner;
pub mod scrub;
pub(crate) mod segment;
mod segment_end;
pub(crate) mod segment_files;
mod segment_write;
mod side_file_io;
pub mod side_files;
pub(crate) mod source;
pub mod tail_cache;
mod tail_read;
pub(crate) mod timestamps;
pub(crate) mod truncate;
pub(crate) mod verifier;
pub(crate) mod zero_copy;
