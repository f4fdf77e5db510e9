//! A member of a share group, and the list of partitions for which a group has share-partition
//! state.

use crate::consumer::partitions::Partitions;
use model::TopicId;
use std::collections::{BTreeMap, BTreeSet};

/// The topic name and a set of partitions, by topic id.
pub(crate) type NamedPartitions = BTreeMap<TopicId, (String, BTreeSet<i32>)>;

/// The partitions for which the group has share-partition state (Kafka's
/// ShareGroupStatePartitionMetadata).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StatePartitions {
    pub(crate) all: NamedPartitions,
    /// The subset of `all` that the log lists as initializing: partitions that were added to a
    /// topic that the group already knew. They start at their first record even if the group starts
    /// at the latest offset, because records produced before the first fetch would otherwise be
    /// skipped.
    pub(crate) added: NamedPartitions,
}

impl StatePartitions {
    /// Adds a partition and returns true if it is new. With `is_added`, a new partition also goes
    /// into `added`.
    pub(crate) fn note(&mut self, topic: TopicId, name: &str, index: i32, is_added: bool) -> bool {
        let put = |all: &mut NamedPartitions| {
            let known = all.entry(topic).or_insert_with(|| (name.to_owned(), BTreeSet::new()));
            known.1.insert(index)
        };
        let is_new = put(&mut self.all);
        if is_new && is_added {
            put(&mut self.added);
        }
        is_new
    }

    /// Keeps only the topics for which `is_kept` returns true.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(&TopicId) -> bool) {
        self.all.retain(|topic, _| is_kept(topic));
        self.added.retain(|topic, _| is_kept(topic));
    }
}

/// A member's identity and subscription, as its heartbeats state them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShareMemberMetadata {
    pub(crate) rack_id: Option<String>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    pub(crate) topics: BTreeSet<String>,
}

/// A member of a share group.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShareMember {
    pub(crate) metadata: ShareMemberMetadata,
    pub(crate) epoch: i32,
    /// The previous member epoch. It remains valid because the response with the current epoch may
    /// have been lost.
    pub(crate) previous_epoch: i32,
    pub(crate) assigned: Partitions,
    /// The monotonic time at which the session expires. Each heartbeat extends it.
    pub(crate) expires_at: u64,
}
