//! A shard's write-ahead journal, which makes appends to all of its logs durable before their
//! segments are fsynced.
//!
//! In: log bytes. Out: durability notifications, and the bytes to replay during recovery.
//! Never: the meaning of the bytes.

mod checkpoint;
mod erasure;
mod erasure_state;
mod files;
pub mod frame;
mod group;
// The module has the name of its main type.
#[allow(clippy::module_inception)]
pub mod journal;
pub mod known;
mod notes;
mod reader;
pub mod replay;
mod rotation;
pub mod scan;
mod summary;
mod writer;
