//! The group coordinator: groups and their committed offsets, as a state machine.
//!
//! In: requests, time, replayed records. Out: responses, and records for `__consumer_offsets`.
//! Never: disk, sockets, clock, random source.
//!
//! State changes immediately. The caller appends the records and delays every response, even to a
//! read, until all earlier records are durable. If an append fails, the caller discards the state
//! and replays the log.
#![forbid(unsafe_code)]

mod classic;
mod consumer;
mod group;
mod group_coordinator;
mod groups_shown;
mod log_record;
mod offset_commits;
mod offsets;
mod pending_offsets;
mod placement;
mod rebalance_event;
mod records;
mod relocation;
mod rewind;
mod share;
mod step;
mod streams;
mod topic_index;
mod transaction;
mod transaction_coordinator;
mod transaction_records;
mod transactional_offsets;
mod typed_records;

pub use classic::group::GroupState;
pub use consumer::assignors::Assignor;
pub use consumer::config::{ConsumerGroupConfig, MigrationPolicy};
pub use consumer::records::ConsumerRecord;
pub use group_coordinator::{CoordinatorConfig, DelayedResponse, Effects, GroupCoordinator};
pub use groups_shown::GroupStats;
pub use log_record::LogRecord;
pub use placement::{legacy_partition_of_name, partition_of_name};
pub use rebalance_event::RebalanceEvent;
pub use records::{OffsetCommitValue, StoredRecord, offset_record, read_record};
pub use relocation::{
    CollectedNames, NameRecords, PlannedBatch, PlannedMove, StateTopic, TimedRecord, plan_move,
};
pub use rewind::MovedBack;
pub use share::config::ShareGroupConfig;
pub use share::records::ShareGroupRecord;
pub use share::restored::{share_group_records, share_start_record};
pub use share::state::{DeliveryBatch, SharePartitionKey, ShareState};
pub use share::state_records::{ShareStateRecord, read as read_share_state_record};
pub use share::states::{ShareStateUpdate, ShareStates};
pub use step::{Client, Now, Ticket, Topics};
pub use streams::config::StreamsGroupConfig;
pub use streams::records::StreamsGroupRecord;
pub use transaction::{EPOCH_LAST, TransactionState};
pub use transaction_coordinator::{
    ClientVersion, PendingMarkers, TransactionConfig, TransactionCoordinator, TransactionEffects,
};
pub use transaction_records::read_state_record;
