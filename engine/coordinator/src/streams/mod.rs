//! Streams groups (KIP-1071), which distribute the tasks of a Kafka Streams application.
//!
//! In: heartbeats, time, topic metadata. Out: responses, missing internal topics, and the group's
//! records in Kafka's format. Never: a task active on two members, or assigned to two threads of
//! one process, which share a state directory.
//!
//! A task is one *subtopology* on one input partition. It is *active* on one member, and others may
//! replicate its state: a *standby* can take over immediately, and a *warm-up* becomes active when
//! it has caught up. Members reconcile as in a consumer group.

mod assignor;
pub(crate) mod config;
mod flow;
pub(crate) mod group;
mod group_shown;
mod heartbeat;
pub(crate) mod member;
pub(crate) mod records;
pub(crate) mod status;
pub(crate) mod tasks;
pub(crate) mod topology;
