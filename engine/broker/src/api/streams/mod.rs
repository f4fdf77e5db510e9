//! Handlers for streams groups (KIP-1071): Kafka Streams members and their internal topics.

pub(crate) mod streams_group_describe;
pub(crate) mod streams_group_heartbeat;
pub(crate) mod topology_description_update;
