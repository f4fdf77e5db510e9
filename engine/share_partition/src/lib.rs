//! The delivery state of one partition's records for one share group (KIP-932).
//!
//! In: fetched records, acknowledgements, time. Out: acquired records, and the state to persist.
//! Never: disk, sockets, clock, requests.
#![forbid(unsafe_code)]

mod acknowledgement;
mod kept_state;
mod share_partition;

pub use acknowledgement::{AcknowledgeType, AcknowledgedRecords};
pub use kept_state::{DeliveryState, PersistentState, StateBatch};
pub use share_partition::{
    AcknowledgeError, AcquireLimits, AcquiredRecords, DeadRecords, DiscardReason, FoundBatch,
    MemberId, ShareCounts, ShareLimits, SharePartition,
};
