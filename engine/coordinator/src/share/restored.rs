//! The records with which a restore from a bucket creates share groups.

use super::group::ShareGroup;
use super::state::{SharePartitionKey, ShareState};
use super::state_records::snapshot;
use crate::log_record::LogRecord;
use model::TopicId;

/// The records in `__consumer_offsets` of an empty share group that has state for these partitions,
/// each with its topic's ID and name.
#[must_use]
pub fn share_group_records(id: &str, partitions: &[(TopicId, &str, i32)]) -> Vec<LogRecord> {
    let mut group = ShareGroup::default();
    (group.epoch, group.assignment_epoch) = (1, 1);
    for (topic, name, index) in partitions {
        group.state_partitions.note(*topic, name, *index, false);
    }
    group.records(id)
}

/// The record in `__share_group_state` of a share partition that starts at this offset.
#[must_use]
pub fn share_start_record(key: &SharePartitionKey, start_offset: i64, unix_ms: i64) -> LogRecord {
    let state = ShareState { start_offset, created_ms: unix_ms, ..ShareState::default() };
    snapshot(key, &state, unix_ms)
}
