//! What a share group has done with the records of one partition (KIP-932): a queue on a log.
//!
//! In: records that were found, acknowledgements, the time. Out: who may work on what, and the state to keep. Never:
//! disk, sockets, clock, requests.
#![forbid(unsafe_code)]

mod acknowledgement;
mod kept_state;
mod share_partition;

pub use acknowledgement::{AcknowledgeType, AcknowledgedRecords};
pub use kept_state::{DeliveryState, KeptState, StateBatch};
pub use share_partition::{
    AcquiredRecords, DeadRecords, FoundBatch, GivenUp, MemberId, Refused, ShareCounts, ShareLimits,
    SharePartition, Wanted,
};
