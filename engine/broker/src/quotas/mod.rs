//! Measures what clients use, and computes the throttle times that their quotas imply (KIP-13, 124,
//! 612).
//!
//! In: bytes, request time and connections. Out: throttle times. Never: sockets or waiting.

pub(crate) mod client;
pub(crate) mod meters;
pub(crate) mod rate;
