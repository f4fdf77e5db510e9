//! The controller's decisions: broker liveness, leader election, ISR changes, topics and placement.
//!
//! In: requests from brokers and clients, time. Out: metadata records, and responses that are valid
//! once the records are committed. Never: disk, sockets, clock, the election of the active
//! controller.
#![forbid(unsafe_code)]

mod brokers;
mod client_quotas;
mod configs;
mod controller;
mod directories;
mod doubts;
mod election;
mod events;
mod features;
mod isr;
mod longest_log;
mod mutation_quota;
mod partition_change;
mod placement;
#[cfg(test)]
mod quota_tests;
mod reassignments;
mod registration;
pub mod requests;
mod security;
#[cfg(test)]
mod standalone_tests;
pub mod state;
#[cfg(test)]
mod tests;
mod topics;

pub use controller::{Controller, Defaults};
pub use events::{Event, EventKind};
pub use mutation_quota::{MutationBuckets, Requester};
