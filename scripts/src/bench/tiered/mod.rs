//! `cargo xtask bench tiered` and `bucket`: the speed of the features that use an object store,
//! against a store on loopback.

mod raw_consumer;
pub(crate) mod replication;
pub(crate) mod scenario;
pub(crate) mod small_topics;
mod store;
