//! The part of tiered storage that does not depend on the broker: the formats in the bucket, their
//! rules, and verified access.
//!
//! In: bytes from the object store, and facts about a log. Out: keys, bytes, decisions, and
//! verified partition manifests (`Head`), footers and chunks. Never: a local log, or an assertion
//! on bytes from the store.
//!
//! `cut`, `cut_point` and `commit_history` decide which transactions a restore keeps. `chain`,
//! `rebuild` and `salvage` recover a head from its objects, and `checkpoint` detects rollbacks.
#![forbid(unsafe_code)]

pub mod admission;
#[cfg(test)]
mod admission_tests;
pub mod builder;
pub mod cache;
pub mod chain;
pub mod checkpoint;
pub mod commit_history;
mod compaction;
pub mod concurrent;
pub mod cut;
pub mod cut_point;
pub mod downloads;
mod encoding;
pub mod failure;
mod footer_cache;
mod head;
pub mod holdings;
mod layout;
mod object;
pub mod objects;
pub mod offset_history;
mod owner;
pub mod pieces;
pub mod rebuild;
mod salvage;
pub mod snapshot_format;
pub mod snapshot_slot;
#[cfg(test)]
mod tests;
pub mod topics;
pub mod upload_buffer;
pub mod upload_memory;

pub use compaction::CompactionPolicy;
pub use encoding::{Decoder, Encoder};
pub use head::{Entry, Fenced, Head, Writer};
pub use layout::{Layout, ObjectName, PartitionKey};
pub use object::{Chunk, Footer};
pub use owner::{Identity, Owner};
