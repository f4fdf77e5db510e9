//! Takes the state of an idle partition out of one shard, and resumes it on another.

use crate::partitions::hosted_partition::{Host, HostedPartition, Role};
use crate::partitions::producer_state::ProducerState;
use crate::partitions::rejected_batches::Rejections;
use crate::partitions::remote_log::{Recorded, Tier};
use metadata::effective_config::Flushing;
use partition::{InSyncReplicas, Leader};
use remote_storage::upload_buffer::UploadBuffer;
use std::rc::Rc;
use storage::Log;

/// The state of a partition while it moves from one shard to another, apart from its log.
pub(crate) struct PartitionHandover {
    name: Box<str>,
    leader: Leader,
    producers: ProducerState,
    /// The tiered storage state, as the arguments of `Tier::new`. The new shard reads the head
    /// object (the partition's manifest in the bucket) again.
    tier: (bool, Recorded),
    upload_buffer: Option<UploadBuffer>,
    refusals: Rejections,
    role: Role,
    in_sync: Option<InSyncReplicas>,
    flushing: Flushing,
}

impl HostedPartition {
    /// Whether the partition must stay on this shard because of a fault, a long operation or a
    /// pending ISR change. The controller's decision on an ISR change returns to the shard that
    /// proposed it.
    pub(crate) fn is_tied_to_shard(&self) -> bool {
        let has_proposal = self.in_sync.borrow().as_ref().is_some_and(InSyncReplicas::has_proposal);
        let is_faulty = self.producers.in_doubt.get() || self.needs_resync.get();
        has_proposal
            || is_faulty
            || self.is_rebuilding.get()
            || self.awaits_rewind.get()
            || self.tier.is_working.get()
            || self.is_closing()
            || self.log.is_tied_to_shard()
    }

    /// Whether the partition can move to another shard now: its log is fsynced, no Produce request
    /// waits for it, and no task but its flush task holds it. `references` is the number of `Rc`
    /// references that the caller accounts for.
    pub(crate) fn can_be_handed_over(self: &Rc<Self>, references: usize) -> bool {
        let is_unused = Rc::strong_count(self) == references + usize::from(self.flusher_runs.get());
        let is_settled = self.leader.borrow().durable() == self.log.log_end()
            && self.written_waiters.borrow().is_empty()
            && self.committed_waiters.borrow().is_empty();
        is_unused && is_settled && self.log.can_be_handed_over()
    }

    /// Takes the partition's state for a move to another shard, and leaves this `HostedPartition`
    /// closed.
    pub(crate) fn hand_over(&self, host: &impl Host) -> PartitionHandover {
        self.closing.set(true);
        self.log.changed().notify();
        self.wake_all(host);
        // The log's slabs stay with this shard.
        while self.tier.buffer_next(&self.log, &mut Vec::new()) {}
        PartitionHandover {
            name: self.name.clone(),
            leader: self.leader.borrow().clone(),
            producers: self.producers.hand_over(),
            tier: (self.tier.has_store, self.tier.recorded.get()),
            upload_buffer: self.tier.upload_buffer.take(),
            refusals: self.rejections.hand_over(),
            role: self.role(),
            in_sync: self.in_sync.take(),
            flushing: self.flushing.get(),
        }
    }
}

impl PartitionHandover {
    pub(crate) fn resume(self, log: Rc<Log>) -> Rc<HostedPartition> {
        let Self { name, leader, producers, tier, refusals, role, in_sync, flushing, .. } = self;
        let tier = Tier::new(tier.0, tier.1);
        tier.upload_buffer.replace(self.upload_buffer);
        let mut hosted = HostedPartition::new(name, leader, log, producers, tier, flushing, role);
        (hosted.rejections, hosted.in_sync) = (refusals, in_sync.into());
        Rc::new(hosted)
    }
}
