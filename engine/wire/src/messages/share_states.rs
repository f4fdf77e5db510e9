//! The inter-broker messages with which partition leaders and group coordinators read and write
//! share-partition state at the share coordinator (KIP-932).

use crate::message::{Message, TaggedFields};
use crate::primitives::{Field, Reader, Version};
use crate::{ApiKey, WireError};
use model::TopicId;

message! {
    /// A partition with its state epoch and start offset. An offset of -1 means that it is not
    /// determined yet.
    InitializeStatePartition {
        partition: i32 = 0, _,
        state_epoch: i32 = 0, _,
        start_offset: i64 = 0, _,
    }
}
message! {
    /// The partitions of a topic to initialize.
    InitializeStateTopic {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<InitializeStatePartition> = Vec::new(), _,
    }
}
message! {
    /// Creates or resets share-partition states.
    InitializeShareGroupStateRequest of InitializeShareGroupState {
        group_id: String = String::new(), _,
        topics: Vec<InitializeStateTopic> = Vec::new(), _,
    }
}
message! {
    /// The result for one partition.
    ShareStatePartitionResult {
        partition: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
message! {
    /// The results for a topic's partitions.
    ShareStateTopicResult {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<ShareStatePartitionResult> = Vec::new(), _,
    }
}
message! {
    /// The results by topic.
    InitializeShareGroupStateResponse of InitializeShareGroupState {
        results: Vec<ShareStateTopicResult> = Vec::new(), _,
    }
}

message! {
    /// A partition and its current leader epoch.
    ReadStatePartition {
        partition: i32 = 0, _,
        leader_epoch: i32 = 0, _,
    }
}
message! {
    /// The requested partitions of a topic.
    ReadStateTopic {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<ReadStatePartition> = Vec::new(), _,
    }
}
message! {
    /// Reads share-partition states.
    ReadShareGroupStateRequest of ReadShareGroupState {
        group_id: String = String::new(), _,
        topics: Vec<ReadStateTopic> = Vec::new(), _,
    }
}
message! {
    /// An inclusive range of offsets with the same delivery count and state: 0 is available, 2 is
    /// acknowledged, and 4 is archived.
    ShareStateBatch {
        first_offset: i64 = 0, _,
        last_offset: i64 = 0, _,
        delivery_state: i8 = 0, _,
        delivery_count: i16 = 0, _,
    }
}
message! {
    /// The state of one share-partition.
    ReadStatePartitionResult {
        partition: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        state_epoch: i32 = 0, _,
        start_offset: i64 = 0, _,
        state_batches: Vec<ShareStateBatch> = Vec::new(), _,
    }
}
message! {
    /// The states of a topic's partitions.
    ReadStateTopicResult {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<ReadStatePartitionResult> = Vec::new(), _,
    }
}
message! {
    /// The states by topic.
    ReadShareGroupStateResponse of ReadShareGroupState {
        results: Vec<ReadStateTopicResult> = Vec::new(), _,
    }
}

message! {
    /// An update of one share-partition. A start offset of -1 leaves it unchanged. v1 adds the
    /// number of completed offsets (KIP-1226).
    WriteStatePartition {
        partition: i32 = 0, _,
        state_epoch: i32 = 0, _,
        leader_epoch: i32 = 0, _,
        start_offset: i64 = 0, _,
        delivery_complete_count: i32 = -1, 1..,
        state_batches: Vec<ShareStateBatch> = Vec::new(), _,
    }
}
message! {
    /// The updates for a topic's partitions.
    WriteStateTopic {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<WriteStatePartition> = Vec::new(), _,
    }
}
message! {
    /// Persists updates of share-partition states.
    WriteShareGroupStateRequest of WriteShareGroupState {
        group_id: String = String::new(), _,
        topics: Vec<WriteStateTopic> = Vec::new(), _,
    }
}
message! {
    /// The results by topic.
    WriteShareGroupStateResponse of WriteShareGroupState {
        results: Vec<ShareStateTopicResult> = Vec::new(), _,
    }
}

message! {
    /// A partition whose state is to be deleted.
    DeleteStatePartition {
        partition: i32 = 0, _,
    }
}
message! {
    /// The requested partitions of a topic.
    DeleteStateTopic {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<DeleteStatePartition> = Vec::new(), _,
    }
}
message! {
    /// Deletes share-partition states.
    DeleteShareGroupStateRequest of DeleteShareGroupState {
        group_id: String = String::new(), _,
        topics: Vec<DeleteStateTopic> = Vec::new(), _,
    }
}
message! {
    /// The results by topic.
    DeleteShareGroupStateResponse of DeleteShareGroupState {
        results: Vec<ShareStateTopicResult> = Vec::new(), _,
    }
}

message! {
    /// Reads the start offsets and epochs of share-partitions, without their batches.
    ReadShareGroupStateSummaryRequest of ReadShareGroupStateSummary {
        group_id: String = String::new(), _,
        topics: Vec<ReadStateTopic> = Vec::new(), _,
    }
}
message! {
    /// The start offset and epochs of one share-partition. v1 adds the number of completed offsets
    /// at or above the start offset.
    StateSummaryPartition {
        partition: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        state_epoch: i32 = 0, _,
        leader_epoch: i32 = 0, _,
        start_offset: i64 = 0, _,
        delivery_complete_count: i32 = -1, 1..,
    }
}
message! {
    /// The summaries of a topic's partitions.
    StateSummaryTopic {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<StateSummaryPartition> = Vec::new(), _,
    }
}
message! {
    /// The summaries by topic.
    ReadShareGroupStateSummaryResponse of ReadShareGroupStateSummary {
        results: Vec<StateSummaryTopic> = Vec::new(), _,
    }
}
