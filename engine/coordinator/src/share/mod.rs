//! Share groups (KIP-932), whose members consume the same partitions as a queue.
//!
//! In: heartbeats, time, topic metadata. Out: responses, and the group's records in Kafka's format.
//! Never: record locks, which the partition leader tracks.
//!
//! Assignments are not exclusive and need no revocation, so a member receives its new assignment
//! with its next heartbeat.

mod assignor;
pub(crate) mod config;
pub(crate) mod group;
mod group_shown;
mod heartbeat;
pub(crate) mod member;
pub(crate) mod records;
pub(crate) mod restored;
pub(crate) mod state;
pub(crate) mod state_records;
pub(crate) mod states;
