//! Applies a new metadata image on a shard. Only the partitions that it changes are visited.

use crate::partitions::hosted_partition::Host;
use crate::partitions::producer_state::ProducerState;
use crate::partitions::remote_log::Recorded;
use crate::shard::shard::{ChangedTopics, Shard};
use metadata::image::MetadataImage;
use model::TopicPartition;
use runtime::Slice;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use storage::StorageError;
use storage::directory::topic_changes::{PartitionChanges, TopicStep};

impl Shard {
    /// Makes the replicas leaders or followers, as the controller has decided. No partition may
    /// move between shards meanwhile.
    pub(crate) async fn apply_roles(self: &Rc<Self>, image: Arc<MetadataImage>) {
        self.set_image(&image);
        let before = Arc::clone(&self.membership.applied.borrow());
        let changed = image.changed_partitions(&before);
        let is_elected = |id: &TopicPartition| {
            let [old, new] = [&before, &image]
                .map(|image| image.placed(*id).map(|one| (one.leader, one.leader_epoch)));
            old != new && new.is_some_and(|(leader, _)| leader == self.node.id())
        };
        let has_new_leaderships = changed.iter().any(is_elected);
        let mut ids = if image.brokers == before.brokers { changed } else { self.hosted_ids() };
        ids.extend(self.membership.not_leading.take());
        let mut slice = Slice::begin();
        for id in ids {
            if let Some(hosted) = self.replica(id) {
                self.take_role(&hosted);
            }
            slice.yield_if_over().await;
        }
        self.membership.applied.replace(image);
        self.membership.changed.notify();
        if has_new_leaderships {
            for token in self.fetches.replica_sessions.on_new_leaderships(runtime::clock::now()) {
                self.wake_fetch(token);
            }
        }
    }

    /// Replaces the image, and applies what it changes for the logs and the coordinators.
    fn set_image(self: &Rc<Self>, image: &Arc<MetadataImage>) {
        self.apply_dynamic_settings(image);
        let before = self.image.replace(Arc::clone(image));
        let mut changed = ChangedTopics { names: Vec::new(), has_deleted: false };
        for (old, new) in image.changed_topics(&before) {
            if old.map(|old| old.count()) != new.map(|new| new.count()) {
                changed.names.extend(new.or(old).map(|topic| &*topic.name));
                changed.has_deleted |= new.is_none();
            }
            let Some((old, new)) = old.zip(new) else { continue };
            if (old.log, old.flushing) != (new.log, new.flushing) {
                for hosted in
                    (0..new.count()).filter_map(|index| self.replica(new.partition(index)?))
                {
                    hosted.log.set_settings(new.log);
                    hosted.set_flushing(new.flushing);
                }
            }
        }
        if !changed.names.is_empty() {
            changed.names.sort_unstable();
            changed.names.dedup();
            let coordinators: Vec<_> = self.coordinators.borrow().values().cloned().collect();
            coordinators.into_iter().for_each(|coordinator| coordinator.on_topics(self, &changed));
        }
    }

    /// Performs this shard's part of one step of a catalog change that creates or deletes
    /// partitions.
    ///
    /// # Errors
    /// A disk operation fails. After a failed `Prepare`, nothing was created.
    pub(crate) async fn change_topics(
        self: &Rc<Self>,
        step: TopicStep,
        PartitionChanges { new, gone }: &PartitionChanges,
        image: Arc<MetadataImage>,
    ) -> Result<(), StorageError> {
        let is_here = |id: &TopicPartition| {
            image.by_id.get(&id.topic_id).is_some_and(|topic| self.has(topic, *id))
        };
        let of_others = new.iter().copied().filter(|id| !is_here(id));
        let new: Vec<TopicPartition> = new.iter().copied().filter(is_here).collect();
        match step {
            TopicStep::Prepare => {
                let before = self.image();
                let were_here = |id: TopicPartition| before.by_id.contains_key(&id.topic_id);
                // This shard may have owned a returning partition when it left the broker.
                self.logs.void_journal_entries(of_others.filter(|id| were_here(*id))).await?;
                self.logs.prepare(&new, were_here).await
            }
            TopicStep::RollBack => {
                self.logs.roll_back(&new);
                Ok(())
            }
            TopicStep::Adopt => self.adopt(image, &new, gone).await,
        }
    }

    /// Creates and serves the new partitions, installs the new metadata image, and removes the
    /// partitions that are gone. If steps fail, the others still run, and the last failure is
    /// returned.
    async fn adopt(
        self: &Rc<Self>,
        image: Arc<MetadataImage>,
        new: &[TopicPartition],
        gone: &BTreeSet<TopicPartition>,
    ) -> Result<(), StorageError> {
        let (mut result, mut slice) = (Ok(()), Slice::begin());
        for &id in new {
            let topic = &image.by_id[&id.topic_id];
            match self.logs.create(id, topic.log) {
                Ok(log) => {
                    self.serve(id, topic, log, ProducerState::default(), Recorded::default())
                }
                Err(error) => result = Err(error),
            }
            slice.yield_if_over().await;
        }
        self.fetches.parked.forget_all();
        self.set_image(&image);
        for &id in gone {
            if let Some(hosted) = self.replica(id) {
                self.change_hosted(id).remove(&id);
                result = self.remove_gone(&hosted).await.and(result);
            }
            slice.yield_if_over().await;
        }
        if !gone.is_empty() {
            result = self.logs.remove_refused(|id| gone.contains(&id)).await.and(result);
            result = self.logs.sync_removed().await.and(result);
        }
        result
    }
}
