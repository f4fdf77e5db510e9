//! The metadata of a replication source: its brokers, topics and partition leaders.

use model::{LeaderEpoch, TopicId, TopicName};
use std::collections::BTreeMap;

/// A partition's metadata in the source cluster.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SourcePartition {
    /// -1: nobody at the moment.
    pub(crate) leader: i32,
    pub(crate) leader_epoch: Option<LeaderEpoch>,
}

/// A topic's metadata in the source cluster.
#[derive(Debug)]
pub(crate) struct SourceTopic {
    pub(crate) name: TopicName,
    /// By index.
    pub(crate) partitions: BTreeMap<i32, SourcePartition>,
}

/// The latest known metadata of the source cluster.
#[derive(Debug, Default)]
pub(crate) struct Source {
    pub(crate) cluster_id: String,
    /// HOST:PORT by id.
    pub(crate) brokers: BTreeMap<i32, String>,
    pub(crate) topics: BTreeMap<TopicId, SourceTopic>,
}
