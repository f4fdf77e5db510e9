//! Decides about a cluster: which brokers live, who leads, who is in sync, which topics there are and where.
//!
//! In: requests of brokers and of clients, time. Out: records for the metadata log, responses that count once those are
//! committed. Never: disk, sockets, clock, who of several controllers is active.
#![forbid(unsafe_code)]

mod brokers;
mod configs;
mod controller;
mod directories;
mod election;
mod features;
mod isr;
mod partition_change;
mod placement;
mod reassignments;
mod registration;
mod security;
pub mod state;
#[cfg(test)]
mod tests;
mod topics;

pub use controller::{Controller, Defaults};
