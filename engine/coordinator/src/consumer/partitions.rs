//! Sets of partitions by topic. The key is generic, so that streams groups can use the same sets
//! for tasks by subtopology.

use model::TopicId;
use std::collections::{BTreeMap, BTreeSet};
use wire::messages::TopicIdPartitions;

/// Partitions by topic.
pub(crate) type Partitions<K = TopicId> = BTreeMap<K, BTreeSet<i32>>;

/// A member's partitions, each with the epoch in which it was assigned to the member (KIP-1251).
pub(crate) type Held<K = TopicId> = BTreeMap<K, BTreeMap<i32, i32>>;

/// Iterates over all (topic, partition) pairs.
pub(crate) fn each<K: Clone>(held: &Held<K>) -> impl Iterator<Item = (K, i32)> {
    held.iter().flat_map(|(topic, held)| held.keys().map(|partition| (topic.clone(), *partition)))
}

/// Whether any partition of `held` is in `others`.
pub(crate) fn intersects<K: Ord>(held: &Held<K>, others: &Partitions<K>) -> bool {
    held.iter().any(|(topic, held)| held.keys().any(|partition| has(others, topic, *partition)))
}

/// Whether `held` and `others` contain the same partitions.
pub(crate) fn same_partitions<K: Ord>(held: &Held<K>, others: &Partitions<K>) -> bool {
    held.len() == others.len()
        && held.iter().all(|(topic, held)| {
            others.get(topic).is_some_and(|others| held.keys().eq(others.iter()))
        })
}

/// Whether the set contains this partition.
pub(crate) fn has<K: Ord>(partitions: &Partitions<K>, topic: &K, partition: i32) -> bool {
    partitions.get(topic).is_some_and(|of_topic| of_topic.contains(&partition))
}

/// Converts the partition list of a request to a set.
pub(crate) fn read(topics: &[TopicIdPartitions]) -> Partitions {
    let mut read = Partitions::new();
    for topic in topics.iter().filter(|topic| !topic.partitions.is_empty()) {
        read.entry(topic.topic_id).or_default().extend(&topic.partitions);
    }
    read
}

/// Converts a member's partitions to the list in a response.
pub(crate) fn to_wire(held: &Held) -> Vec<TopicIdPartitions> {
    let reported = |(topic_id, held): (&TopicId, &BTreeMap<i32, i32>)| TopicIdPartitions {
        topic_id: *topic_id,
        partitions: held.keys().copied().collect(),
    };
    held.iter().map(reported).collect()
}
