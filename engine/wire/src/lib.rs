//! Encodes and decodes the requests and responses of the Kafka protocol.
//!
//! In: byte slices. Out: frames, requests, encoded responses. Never: sockets, state.
#![forbid(unsafe_code)]

pub mod api_key;
pub mod consumer_protocol;
pub mod error;
pub mod fetch;
pub mod fetch_reference;
pub mod frame;
pub mod header;
pub mod leaders;
pub mod list_offsets;
#[macro_use]
mod message;
pub mod control_records;
pub mod messages;
pub mod metadata_records;
pub mod primitives;
pub mod produce;
pub mod share_fetch;
pub mod throttle;

pub use api_key::ApiKey;
pub use error::WireError;
