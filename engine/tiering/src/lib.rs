//! The formats and rules of tiered storage.
//!
//! In: bytes from the object store, and facts about a log. Out: keys, bytes and decisions.
//! Never: I/O, a clock, or an assertion on bytes from the store.
#![forbid(unsafe_code)]

mod compaction;
mod encoding;
mod head;
mod layout;
mod object;
mod owner;
#[cfg(test)]
mod tests;

pub use compaction::CompactionPolicy;
pub use encoding::{Decoder, Encoder};
pub use head::{Entry, Fenced, Head, Writer};
pub use layout::{Layout, ObjectName, PartitionKey};
pub use object::{Chunk, Footer};
pub use owner::Owner;
