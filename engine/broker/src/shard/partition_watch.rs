//! Lets a background task find out which of a shard's partitions have changed since it last looked
//! at them.

use crate::shard::shard::Shard;
use metadata::image::MetadataImage;
use model::TopicPartition;
use std::sync::Arc;

/// The metadata image, and the shard's count of partition changes, that a background task has last
/// seen.
#[derive(Default)]
pub(crate) struct PartitionWatch(Option<(Arc<MetadataImage>, u64)>);

impl PartitionWatch {
    /// The partitions that have changed in the metadata or on the shard since the last call.
    /// Returns `None` if any may have.
    pub(crate) fn advance(
        &mut self,
        shard: &Shard,
        image: &Arc<MetadataImage>,
    ) -> Option<Vec<TopicPartition>> {
        let (before, count) = self.0.replace((Arc::clone(image), shard.hosted_changes.count()))?;
        let is_same_cluster =
            before.brokers == image.brokers && before.features.0 == image.features.0;
        let mut ids = shard.hosted_changes.since(count).filter(|_| is_same_cluster)?;
        ids.extend(image.changed_partitions(&before));
        Some(ids)
    }

    /// Whether nothing has changed since the last call of `advance`.
    pub(crate) fn is_current(&self, shard: &Shard, image: &Arc<MetadataImage>) -> bool {
        self.0.as_ref().is_some_and(|(seen, count)| {
            Arc::ptr_eq(seen, image) && *count == shard.hosted_changes.count()
        })
    }
}
