//! `cargo xtask bench tiered`: the speed targets of tiered storage, against a store on loopback.

mod raw_consumer;
pub(crate) mod scenario;
mod store;
