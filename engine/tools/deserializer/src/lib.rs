//! Deserializes keys and values to JSON text, for `weir consume` and the console.
//!
//! In: the bytes of a key or value, and schemas from a registry with Confluent's API. Out: JSON, or
//! the reason why there is none. Never: a write to the registry, or unbounded memory or time.
//!
//! The caller's process fetches schemas. A child process (`worker`) parses them and decodes the data.
#![forbid(unsafe_code)]

mod avro;
mod batch;
mod branches;
mod deserializers;
mod json;
mod pool;
mod protobuf;
mod protobuf_built_in;
mod protobuf_reserved;
mod protocol;
mod registry;
mod schema;
mod source;
#[cfg(test)]
mod tests;
mod worker;

pub use batch::TopicDecoder;
pub use deserializers::{Decoded, Deserializer, Outcome, guess_integer, split_schema_id};
pub use registry::Registry;
pub use worker::{WORKER_ARGUMENT, run_worker};
