//! Simulated producers, consumers, operators and followers, which send real requests.
//!
//! In: broker addresses, seeded randomness. Out: observations for the checkers.
//! Never: fault injection.

pub(crate) mod administrator;
#[cfg(test)]
pub(crate) mod applications;
pub(crate) mod assigned;
pub(crate) mod bystanders;
pub(crate) mod cold_readers;
pub(crate) mod kafka_follower;
pub(crate) mod leaders;
pub(crate) mod members;
pub(crate) mod movers;
pub(crate) mod operators;
pub(crate) mod patient;
pub(crate) mod peer;
pub(crate) mod pipelining;
pub(crate) mod producers;
pub(crate) mod readers;
pub(crate) mod replica_bytes;
pub(crate) mod sessions;
pub(crate) mod sharers;
pub(crate) mod short_logs;
pub(crate) mod topics;
pub(crate) mod visitors;
pub(crate) mod wake_ups;
