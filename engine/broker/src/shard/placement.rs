//! Assigns partitions to shards.

use metadata::image::{MetadataImage, TopicImage};
use metadata::shared_map::SharedMap;
use model::{ErrorCode, PartitionIndex, TopicPartition, TopicRef};
use std::sync::Arc;

/// A partition's shard among the first `shards`. Consecutive partitions go to consecutive shards,
/// from a start that depends on the topic ID, so that every topic spreads evenly.
pub(crate) fn shard_of(partition: TopicPartition, shards: usize) -> usize {
    let start = partition.topic_id.0[0] as usize + partition.topic_id.0[15] as usize;
    (start + partition.partition.0 as usize) % shards
}

/// The assignment of all partitions to shards. The first `active` shards own the partitions of
/// users' topics. The partitions of internal topics are spread over all shards and never move,
/// because a coordinator's state cannot.
#[derive(Clone, Debug)]
pub(crate) struct Placement {
    pub(crate) shards: usize,
    pub(crate) active: usize,
    /// The partitions that still have to move to another shard, each with the shard that owns it
    /// until then.
    pub(crate) pending: SharedMap<TopicPartition, usize>,
}

impl Placement {
    pub(crate) fn new(shards: usize, active: usize) -> Self {
        assert!((1..=shards).contains(&active), "at least one shard is active");
        Self { shards, active, pending: SharedMap::default() }
    }

    pub(crate) fn owner(&self, id: TopicPartition, is_internal: bool) -> usize {
        if is_internal {
            return shard_of(id, self.shards);
        }
        self.pending.get(&id).copied().unwrap_or_else(|| shard_of(id, self.active))
    }

    /// The part of `total` that `shard` gets. An inactive shard gets a quarter of an equal part,
    /// for its internal partitions, and the active shards divide the rest. No part is below `min`.
    pub(crate) fn part_of(&self, total: u64, min: u64, shard: usize) -> u64 {
        let (shards, active) = (self.shards as u64, self.active as u64);
        let inactive = (total / 4 / shards).max(min);
        match shard < self.active {
            true => (total.saturating_sub(inactive * (shards - active)) / active).max(min),
            false => inactive,
        }
    }
}

/// The metadata image and the assignment of partitions to shards, as one request sees them. It
/// travels with the request, so that all shards agree on which of them responds for each partition,
/// even for one that is not on this broker.
#[derive(Clone)]
pub(crate) struct RoutedImage {
    image: Arc<MetadataImage>,
    placement: Arc<Placement>,
}

impl RoutedImage {
    pub(crate) fn new(image: Arc<MetadataImage>, placement: Arc<Placement>) -> Self {
        Self { image, placement }
    }

    pub(crate) fn owner(&self, topic: &TopicImage, id: TopicPartition) -> usize {
        self.placement.owner(id, topic.is_internal())
    }

    pub(crate) fn router(&self) -> Router<'_> {
        Router { image: self, last: None, is_on_first: false }
    }
}

/// Finds the owners of a request's partitions. Consecutive partitions of a topic share its lookup.
pub(crate) struct Router<'a> {
    image: &'a RoutedImage,
    /// The last topic, as the request names it, with its number of partitions.
    last: Option<(TopicRef<'a>, &'a TopicImage, usize)>,
    /// Whether shard 0 owns all partitions of that topic.
    is_on_first: bool,
}

impl<'a> Router<'a> {
    /// The ID of a partition, and the shard that owns it.
    #[inline(always)]
    pub(crate) fn route(
        &mut self,
        named: TopicRef<'a>,
        partition: i32,
    ) -> Result<(TopicPartition, usize), ErrorCode> {
        let is_named = |last| match (last, named) {
            (TopicRef::Name(last), TopicRef::Name(name)) => std::ptr::eq(last, name),
            (TopicRef::Id(last), TopicRef::Id(id)) => last == id,
            _ => false,
        };
        let topic = match self.last {
            Some((last, topic, count)) if is_named(last) && (partition as usize) < count => topic,
            _ => self.look_up(named, partition)?,
        };
        let id = TopicPartition { topic_id: topic.id, partition: PartitionIndex(partition) };
        Ok((id, if self.is_on_first { 0 } else { self.image.owner(topic, id) }))
    }

    fn look_up(
        &mut self,
        named: TopicRef<'a>,
        partition: i32,
    ) -> Result<&'a TopicImage, ErrorCode> {
        let (topic, _) = self.image.resolve(named, partition)?;
        let Placement { active, pending, .. } = &*self.image.placement;
        self.is_on_first = *active == 1 && pending.is_empty() && !topic.is_internal();
        self.last = Some((named, topic, topic.partitions.len()));
        Ok(topic)
    }
}

impl std::ops::Deref for RoutedImage {
    type Target = MetadataImage;

    fn deref(&self) -> &MetadataImage {
        &self.image
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_shares_of_a_resource_add_up_to_the_total_and_active_shards_get_most_of_it() {
        let total = 192 << 20;
        for (shards, active) in [(1, 1), (2, 1), (2, 2), (7, 4), (32, 1), (32, 32), (256, 8)] {
            let placement = Placement::new(shards, active);
            let part = |shard| placement.part_of(total, 192 << 10, shard);
            let sum: u64 = (0..shards).map(part).sum();
            assert!((total - 256..=total).contains(&sum), "{shards} shards, {active} active");
            assert!(part(0) >= total * 7 / 10 / active as u64, "{shards} shards, {active} active");
        }
    }
}
