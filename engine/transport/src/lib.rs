//! The bytes of a connection, plain or within TLS, and who is at its other end.
//!
//! In: sockets, Kafka's `ssl.*` and `sasl.*` properties. Out: streams, and who has come. Never: what a request of somebody who has come means.
#![forbid(unsafe_code)]

pub mod authenticator;
mod cipher_suites;
mod identity;
pub mod listener_security;
mod mapping_rules;
pub mod names;
mod protocol;
mod reload;
mod ssl_settings;
mod stores;
mod stream;
#[cfg(test)]
mod tests;
pub mod tls;
mod trust;

pub use protocol::Protocol;
pub use reload::Reloadable;
pub use stream::{PackedStream, Stream};
