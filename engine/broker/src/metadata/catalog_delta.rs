//! Derives a change of the catalog from two metadata images, and applies it on all shards.

use crate::shard::shard::Shard;
use metadata::image::{MetadataImage, TopicImage};
use metadata::partition_list::PartitionList;
use model::{PartitionIndex, TopicPartition};
use runtime::Slice;
use std::rc::Rc;
use std::sync::Arc;
use storage::StorageError;
use storage::directory::catalog_change::{CatalogChange, Placed};
use storage::directory::topic_changes::{PartitionChanges, TopicStep};

/// The change of this broker's catalog between two metadata images, and the local replicas that it
/// adds and removes. In a cluster, the catalog has no group settings and lists the local
/// partitions.
pub(super) async fn between(
    shard: &Shard,
    before: &MetadataImage,
    after: &MetadataImage,
) -> (CatalogChange, PartitionChanges) {
    let (mut change, mut partitions) = (CatalogChange::default(), PartitionChanges::default());
    let (me, none, mut slice) = (shard.node.id(), PartitionList::default(), Slice::begin());
    for (old, new) in after.changed_topics(before) {
        let Some(topic_id) = new.or(old).map(|topic| topic.id) else { continue };
        let lists = [old, new].map(|topic| topic.map_or(&none, |topic| &topic.partitions));
        let mut placed = Placed { topic_id, added: Vec::new(), removed: Vec::new() };
        for index in lists[1].differences(lists[0]) {
            match lists.map(|list| list.get(index).is_some_and(|one| one.replicas.contains(&me))) {
                [false, true] => placed.added.push(index),
                [true, false] => placed.removed.push(index),
                _ => {}
            }
        }
        let id = |index: &i32| TopicPartition { topic_id, partition: PartitionIndex(*index) };
        partitions.new.extend(placed.added.iter().map(id));
        partitions.gone.extend(placed.removed.iter().map(id));
        let is_same = |old: &TopicImage, new: &TopicImage| {
            old.count() == new.count() && old.settings == new.settings
        };
        match new {
            None => change.deleted.push(topic_id),
            Some(new) if old.is_some_and(|old| is_same(old, new)) => {}
            Some(new) => change.topics.push(new.stored()),
        }
        let has_moved = old.is_none() || !placed.added.is_empty() || !placed.removed.is_empty();
        if shard.node.is_in_cluster() && new.is_some() && has_moved {
            change.placed.push(placed);
        }
        slice.yield_if_over().await;
    }
    if !shard.node.is_in_cluster() {
        let groups = after.groups.differences(&before.groups, PartialEq::eq).into_iter();
        change
            .groups
            .extend(groups.map(|(id, _, set)| (id.clone(), set.cloned().unwrap_or_default())));
    }
    (change, partitions)
}

/// Has the shard `to` perform one step of a change of topics: it prepares the directories of new
/// partitions, rolls that back, or adopts the change.
pub(super) async fn on_shard(
    shard: &Rc<Shard>,
    (to, step): (usize, TopicStep),
    partitions: &Arc<PartitionChanges>,
    image: &Arc<MetadataImage>,
) -> Result<(), StorageError> {
    let (partitions, image) = (Arc::clone(partitions), Arc::clone(image));
    shard.call(to, async move |shard| shard.change_topics(step, &partitions, image).await).await
}

/// Stores a change of the catalog, and gives every shard the new metadata image. The outer error
/// means that nothing was changed. The inner error means that the change is durable, but that a
/// shard could not apply all of it.
pub(super) async fn apply(
    shard: &Rc<Shard>,
    (change, partitions): (CatalogChange, PartitionChanges),
    image: &Arc<MetadataImage>,
) -> Result<Result<(), StorageError>, StorageError> {
    if change == CatalogChange::default() {
        return Ok(Ok(()));
    }
    let (catalogue, partitions) = (shard.catalogue(), Arc::new(partitions));
    let on_shard = async |to, step| on_shard(shard, (to, step), &partitions, image).await;
    catalogue
        .store
        .apply((change, &partitions), shard.log_dirs(), shard.mailbox.shards(), on_shard)
        .await
}
