//! Where copies come from: brokers, topics with their ids, who leads each partition.

use model::{LeaderEpoch, TopicId, TopicName};
use std::collections::BTreeMap;

/// A partition at the source.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SourcePartition {
    /// -1: nobody at the moment.
    pub(crate) leader: i32,
    pub(crate) leader_epoch: Option<LeaderEpoch>,
}

/// A topic at the source.
#[derive(Debug)]
pub(crate) struct SourceTopic {
    pub(crate) name: TopicName,
    /// By index.
    pub(crate) partitions: BTreeMap<i32, SourcePartition>,
}

/// What was seen of the source last.
#[derive(Debug, Default)]
pub(crate) struct Source {
    pub(crate) cluster_id: String,
    /// HOST:PORT by id.
    pub(crate) brokers: BTreeMap<i32, String>,
    pub(crate) topics: BTreeMap<TopicId, SourceTopic>,
}
