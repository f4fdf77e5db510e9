//! The messages of idempotent producers and transactions (KIP-98, KIP-360, KIP-447, KIP-890).

use crate::message::{Message, TaggedFields};
use crate::primitives::{Field, Reader, Version};
use crate::{ApiKey, WireError};
use model::{ErrorCode, LeaderEpoch, TopicId};

message! {
    /// Requests a producer id and epoch. From v3, a producer can send its current ones to get an
    /// epoch bump (KIP-360). v4 adds `PRODUCER_FENCED`.
    InitProducerIdRequest of InitProducerId {
        transactional_id: Option<String> = None, _,
        transaction_timeout_ms: i32 = 0, _,
        producer_id: Option<i64> = None, 3..,
        producer_epoch: Option<i16> = None, 3..,
    }
}
message! {
    /// The producer id and epoch that the client must use.
    InitProducerIdResponse of InitProducerId {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        producer_id: i64 = -1, _,
        producer_epoch: i16 = -1, _,
    }
}
message! {
    /// The partitions of a topic to add to a transaction.
    AddPartitionsToTxnTopic {
        name: String = String::new(), _,
        partitions: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// One transaction in a partition leader's request to add partitions, or only to verify that
    /// they were added (KIP-890).
    AddPartitionsToTxnTransaction {
        transactional_id: String = String::new(), _,
        producer_id: i64 = 0, _,
        producer_epoch: i16 = 0, _,
        verify_only: bool = false, _,
        topics: Vec<AddPartitionsToTxnTopic> = Vec::new(), _,
    }
}
message! {
    /// Adds partitions to a transaction. v2 adds `PRODUCER_FENCED`. From v4, only brokers send it,
    /// and it can batch several transactions.
    AddPartitionsToTxnRequest of AddPartitionsToTxn {
        transactions: Vec<AddPartitionsToTxnTransaction> = Vec::new(), 4..,
        transactional_id: String = String::new(), 0..=3,
        producer_id: i64 = 0, 0..=3,
        producer_epoch: i16 = 0, 0..=3,
        topics: Vec<AddPartitionsToTxnTopic> = Vec::new(), 0..=3,
    }
}
message! {
    /// The error code of one partition.
    PartitionError {
        partition_index: i32 = 0, _,
        error_code: i16 = 0, _,
    }
}
message! {
    /// The error codes of a topic's partitions.
    TopicErrors {
        name: String = String::new(), 0..=5,
        // Of the APIs that use this struct, only TxnOffsetCommit has a version 6 (KIP-1319).
        topic_id: TopicId = TopicId::ZERO, 6..,
        partitions: Vec<PartitionError> = Vec::new(), _,
    }
}
impl TopicErrors {
    /// Builds the entry from pairs of partition index and error code.
    #[must_use]
    pub fn new(name: &str, errors: impl Iterator<Item = (i32, ErrorCode)>) -> Self {
        let error = |(partition_index, error): (i32, ErrorCode)| PartitionError {
            partition_index,
            error_code: error.code(),
        };
        Self {
            name: name.to_owned(),
            topic_id: TopicId::ZERO,
            partitions: errors.map(error).collect(),
        }
    }
}

message! {
    /// The results for the partitions of one transaction.
    AddPartitionsToTxnResult {
        transactional_id: String = String::new(), _,
        topics: Vec<TopicErrors> = Vec::new(), _,
    }
}
message! {
    /// The error code of each partition, grouped by transaction from v4.
    AddPartitionsToTxnResponse of AddPartitionsToTxn {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, 4..,
        transactions: Vec<AddPartitionsToTxnResult> = Vec::new(), 4..,
        results: Vec<TopicErrors> = Vec::new(), 0..=3,
    }
}
message! {
    /// Adds a group's partition of `__consumer_offsets` to a transaction.
    AddOffsetsToTxnRequest of AddOffsetsToTxn {
        transactional_id: String = String::new(), _,
        producer_id: i64 = 0, _,
        producer_epoch: i16 = 0, _,
        group_id: String = String::new(), _,
    }
}
message! {
    /// The result of adding the offsets partition.
    AddOffsetsToTxnResponse of AddOffsetsToTxn {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
    }
}
message! {
    /// Commits or aborts a transaction. From v5, each transaction bumps the producer epoch
    /// (KIP-890).
    EndTxnRequest of EndTxn {
        transactional_id: String = String::new(), _,
        producer_id: i64 = 0, _,
        producer_epoch: i16 = 0, _,
        committed: bool = false, _,
    }
}
message! {
    /// The result and, from v5, the producer id and epoch that the client must use next.
    EndTxnResponse of EndTxn {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        producer_id: i64 = -1, 5..,
        producer_epoch: i16 = -1, 5..,
    }
}
message! {
    /// A marker to write. `decided_ms` is Weir's own tagged field, which other brokers ignore: the
    /// time at which the coordinator decided the transaction.
    WritableTxnMarker {
        producer_id: i64 = 0, _,
        producer_epoch: i16 = 0, _,
        transaction_result: bool = false, _,
        topics: Vec<WritableTxnMarkerTopic> = Vec::new(), _,
        coordinator_epoch: i32 = 0, _,
        transaction_version: i8 = 0, 2..,
        decided_ms: i64 = -1, 2.. in 10000,
    }
}
message! {
    /// The partitions of a topic that get the marker.
    WritableTxnMarkerTopic {
        name: String = String::new(), _,
        partition_indexes: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// Writes transaction markers. Coordinators send it, and so do operators who abort a hanging
    /// transaction (KIP-664).
    WriteTxnMarkersRequest of WriteTxnMarkers {
        markers: Vec<WritableTxnMarker> = Vec::new(), _,
    }
}
message! {
    /// The results for one producer's marker.
    WritableTxnMarkerResult {
        producer_id: i64 = 0, _,
        topics: Vec<TopicErrors> = Vec::new(), _,
    }
}
message! {
    /// The error code of each partition, by producer.
    WriteTxnMarkersResponse of WriteTxnMarkers {
        markers: Vec<WritableTxnMarkerResult> = Vec::new(), _,
    }
}
message! {
    /// An offset to commit in a transaction.
    TxnOffsetCommitPartition {
        partition_index: i32 = 0, _,
        committed_offset: i64 = 0, _,
        committed_leader_epoch: Option<LeaderEpoch> = None, 2..,
        committed_metadata: Option<String> = None, _,
    }
}
message! {
    /// A topic's offsets.
    TxnOffsetCommitTopic {
        name: String = String::new(), 0..=5,
        topic_id: TopicId = TopicId::ZERO, 6..,
        partitions: Vec<TxnOffsetCommitPartition> = Vec::new(), _,
    }
}
message! {
    /// Commits offsets in a transaction. v2 adds leader epochs, and v3 the group member's identity
    /// (KIP-447). From v5, it implicitly adds the offsets partition to the transaction (KIP-890).
    TxnOffsetCommitRequest of TxnOffsetCommit {
        transactional_id: String = String::new(), _,
        group_id: String = String::new(), _,
        producer_id: i64 = 0, _,
        producer_epoch: i16 = 0, _,
        generation_id: i32 = -1, 3..,
        member_id: String = String::new(), 3..,
        group_instance_id: Option<String> = None, 3..,
        topics: Vec<TxnOffsetCommitTopic> = Vec::new(), _,
    }
}
message! {
    /// The error code of each partition, by topic.
    TxnOffsetCommitResponse of TxnOffsetCommit {
        throttle_time_ms: i32 = 0, _,
        topics: Vec<TopicErrors> = Vec::new(), _,
    }
}
