//! The persisted delivery state of a share-partition, and the key that identifies it.

use model::TopicId;
use std::sync::Arc;

/// Identifies a share-partition: one topic partition as consumed by one share group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SharePartitionKey {
    /// The share group id. It can be long, so the keys of a request share it.
    pub group: Arc<str>,
    /// The topic id.
    pub topic: TopicId,
    /// The partition index.
    pub partition: i32,
}

/// Kafka's form of the key, `group:topicId:partition`. It determines the partition of
/// `__share_group_state`.
impl std::fmt::Display for SharePartitionKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}:{}", self.group, self.topic, self.partition)
    }
}

/// An inclusive range of offsets with the same delivery count and state: 0 is available, 2 is
/// acknowledged, and 4 is archived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct DeliveryBatch {
    pub first_offset: i64,
    pub last_offset: i64,
    pub delivery_state: i8,
    pub delivery_count: i16,
}

/// The persisted delivery state of a share-partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct ShareState {
    pub snapshot_epoch: i32,
    /// Increases when the start offset is reset. Writes with a lower state epoch are fenced.
    pub state_epoch: i32,
    pub leader_epoch: i32,
    /// The share-partition start offset. All lower offsets are acknowledged or archived. It is -1
    /// until it has been determined.
    pub start_offset: i64,
    /// The number of acknowledged or archived offsets at or above the start offset, or -1 if
    /// unknown.
    pub completed: i32,
    /// The time at which the state was initialized, in milliseconds since the Unix epoch.
    pub created_ms: i64,
    pub batches: Vec<DeliveryBatch>,
}
