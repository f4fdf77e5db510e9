//! The bytes of a connection, plain or within TLS, and who is at its other end.
//!
//! In: sockets, Kafka's `ssl.*` and `sasl.*` properties. Out: streams, and who has come. Never: what a request of somebody who has come means.
#![forbid(unsafe_code)]

mod cipher_suites;
pub mod door;
mod identity;
pub mod login;
mod mapping_rules;
pub mod names;
mod protocol;
mod renewed;
mod ssl_settings;
mod stores;
mod stream;
#[cfg(test)]
mod tests;
pub mod tls;
mod trust;

pub use protocol::Protocol;
pub use renewed::Renewed;
pub use stream::{PackedStream, Stream};
