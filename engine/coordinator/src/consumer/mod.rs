//! Groups of the consumer protocol (KIP-848), in which the coordinator computes the assignment.
//!
//! In: heartbeats, time, topic metadata. Out: responses, and the group's records in Kafka's format.
//! Never: a partition assigned to one member while another may still own it.
//!
//! A change of members or topics raises the *group epoch*, and the next heartbeat computes a
//! *target assignment*. Each member reconciles independently: it revokes the partitions outside its
//! target, then receives those that others have revoked. A group may include classic members, and
//! may migrate from and to the classic protocol.

pub(crate) mod admission;
pub(crate) mod assignors;
mod classic_members;
pub(crate) mod config;
pub(crate) mod group;
mod group_shown;
mod heartbeat;
pub(crate) mod member;
pub(crate) mod migration;
pub(crate) mod partitions;
pub(crate) mod patterns;
mod racks;
pub(crate) mod records;
pub(crate) mod refused;
mod unseen;
