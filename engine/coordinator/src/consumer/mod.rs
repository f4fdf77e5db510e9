//! Groups of the consumer protocol (KIP-848): the coordinator assigns, and each member comes to its assignment by itself.
//!
//! In: heartbeats, the time, which topics there are. Out: answers, and the group's records, in Kafka's format. Never: a
//! partition to a member while another may still use it.
//!
//! A change of members or topics raises the group's *epoch*; the next heartbeat makes a *target assignment* for it; every
//! member is led there from heartbeat to heartbeat: it gives up what is not in its target, then gets what others have
//! given up. Members of the classic protocol may be among them, and the group may come from that protocol and go back.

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
