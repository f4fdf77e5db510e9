//! Handlers that describe and administer topics and partitions.

pub(crate) mod describe_topic_partitions;
pub(crate) mod metadata;
