//! A change of who is in sync with a partition, on its way to the controller.

use model::{LeaderEpoch, TopicPartition};
use partition::Proposal;

/// See the file's first line.
#[derive(Clone, Debug)]
pub(crate) struct IsrProposal {
    pub(crate) id: TopicPartition,
    /// Of the leadership that proposes it.
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) proposal: Proposal,
}
