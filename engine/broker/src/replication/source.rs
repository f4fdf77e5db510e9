//! The metadata of a replication source: its brokers, topics and partition leaders.

use metadata::shared_map::SharedMap;
use model::{LeaderEpoch, TopicId, TopicName, TopicPartition};
use std::collections::BTreeMap;

/// A partition's metadata in the source cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SourcePartition {
    pub(crate) topic: TopicName,
    /// The broker ID of the partition's leader, or -1 while it has none.
    pub(crate) leader: i32,
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    /// Which of the leader's `num.replica.fetchers` fetchers replicates the partition.
    pub(crate) fetcher_number: u8,
}

/// Identifies one of a shard's replica fetchers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FetcherId {
    pub(crate) broker: i32,
    pub(crate) number: u8,
}

impl SourcePartition {
    pub(crate) fn fetcher(&self) -> FetcherId {
        FetcherId { broker: self.leader, number: self.fetcher_number }
    }
}

/// A topic's metadata in the source cluster.
#[derive(Clone, Debug)]
pub(crate) struct SourceTopic {
    pub(crate) name: TopicName,
    pub(crate) partitions: i32,
}

/// The latest known metadata of the source cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Source {
    pub(crate) cluster_id: String,
    /// The `HOST:PORT` of each broker, by ID.
    pub(crate) brokers: BTreeMap<i32, String>,
    /// The number of partitions of each replica fetcher that has any. It is empty on a shadow broker.
    pub(crate) fetchers: BTreeMap<FetcherId, usize>,
    /// The source cluster's topics, by ID. The map is filled only on a shadow broker.
    pub(crate) topics: BTreeMap<TopicId, SourceTopic>,
    pub(crate) partitions: SharedMap<TopicPartition, SourcePartition>,
}

impl Source {
    /// The address of a fetcher's broker, unless the fetcher is no longer needed.
    pub(crate) fn address_for(&self, id: FetcherId) -> Option<&String> {
        self.brokers.get(&id.broker).filter(|_| id.number == 0 || self.fetchers.contains_key(&id))
    }

    /// The partitions whose leadership differs from that in `before`, with the new one.
    pub(crate) fn changes<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (TopicPartition, Option<&'a SourcePartition>)> {
        let differences = self.partitions.differences(&before.partitions, PartialEq::eq);
        differences.into_iter().map(|(id, _, new)| (*id, new))
    }
}
