//! The ISR change that a partition leader sends to the controller.

use model::{LeaderEpoch, TopicPartition};
use partition::Proposal;

/// A proposed ISR for one partition. It is not final until the controller accepts it.
#[derive(Clone, Debug)]
pub(crate) struct IsrProposal {
    pub(crate) id: TopicPartition,
    /// The leader epoch in which the change was proposed.
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) proposal: Proposal,
}
