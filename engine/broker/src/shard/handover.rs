//! The two steps of moving a partition between shards: the old shard releases it, and the new shard
//! takes it over.

use crate::partitions::handover::PartitionHandover;
use crate::partitions::hosted_partition::{Host, HostedPartition};
use crate::shard::shard::Shard;
use crate::shard::shared_partition::ShareHandover;
use model::TopicPartition;
use std::rc::Rc;
use storage::LogHandover;

/// All state of a partition that one shard passes to another: its log, its replication and producer
/// state, and its share groups.
pub(crate) struct Handover {
    pub(crate) id: TopicPartition,
    pub(crate) log: LogHandover,
    partition: PartitionHandover,
    share_groups: Vec<ShareHandover>,
}

impl Shard {
    /// The partitions of users' topics that belong to this shard, whether they are online or not.
    pub(crate) fn user_partitions(&self) -> Vec<TopicPartition> {
        let image = self.image();
        let assigned = image.by_id.values().flat_map(|topic| self.own(topic));
        let hosted = self.all_hosted().into_iter().map(|hosted| hosted.id);
        let offline = self.logs.refusals().into_iter().map(|refusal| refusal.id);
        assigned.chain(hosted).chain(offline).filter(|id| !self.is_internal(*id)).collect()
    }

    /// Returns the partition if it can move to another shard. Returns `None` if something keeps it
    /// on this shard for longer than a request takes, such as a move between log directories.
    pub(crate) fn movable(&self, id: TopicPartition) -> Option<Rc<HostedPartition>> {
        let is_wanted_elsewhere = self.moves.wanted.borrow().contains_key(&id);
        self.replica(id).filter(|hosted| !is_wanted_elsewhere && !hosted.is_tied_to_shard())
    }

    /// Stops serving a partition, if it is idle and fsynced. Its waiting fetches are woken.
    pub(crate) fn release(&self, id: TopicPartition) -> Option<Handover> {
        let hosted = self.movable(id)?;
        // The two expected references to the partition are `hosted` and the shard's own.
        if !hosted.can_be_handed_over(2) {
            return None;
        }
        let (share_groups, waiters) = self.share_partitions.hand_over(id)?;
        self.change_hosted(id).remove(&id);
        waiters.into_iter().for_each(|token| self.wake_fetch(token));
        let partition = hosted.hand_over(self);
        Some(Handover { id, log: self.logs.hand_over(&hosted.log), partition, share_groups })
    }

    /// Starts to serve a partition that a shard has released.
    pub(crate) fn take_over(&self, handover: Handover) -> Rc<HostedPartition> {
        let Handover { id, log, partition, share_groups } = handover;
        let hosted = partition.resume(self.logs.resume(log));
        let committed =
            (self.logs.dir_index_of(&hosted.log), hosted.leader.borrow().high_watermark());
        if self.node.is_in_cluster() {
            self.membership.committed.borrow_mut().insert(id, committed);
            self.watch_followers(id);
        }
        self.share_partitions.take_over(id, share_groups);
        self.change_hosted(id).insert(id, Rc::clone(&hosted));
        hosted
    }
}
