//! The client messages of share groups (KIP-932): membership, fetching, acknowledgement and offset
//! administration.

use super::consumer_groups::{DescribedAssignment, TopicIdPartitions};
use crate::message::{Message, TaggedFields};
use crate::primitives::{Field, Keyword, Reader, Version};
use crate::{ApiKey, WireError};
use model::TopicId;

message! {
    /// A member's heartbeat. A null field is unchanged since the last heartbeat. Epoch 0 joins, and
    /// -1 leaves.
    ShareGroupHeartbeatRequest of ShareGroupHeartbeat {
        group_id: String = String::new(), _,
        member_id: String = String::new(), _,
        member_epoch: i32 = 0, _,
        rack_id: Option<String> = None, _,
        subscribed_topic_names: Option<Vec<String>> = None, _,
    }
}
message! {
    /// The partitions assigned to a member. Other members may be assigned the same partitions.
    ShareGroupAssignment {
        topic_partitions: Vec<TopicIdPartitions> = Vec::new(), _,
    }
}
nullable!(ShareGroupAssignment);
message! {
    /// The member's epoch, its heartbeat interval, and its assignment if that must be sent.
    ShareGroupHeartbeatResponse of ShareGroupHeartbeat {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        member_id: Option<String> = None, _,
        member_epoch: i32 = 0, _,
        heartbeat_interval_ms: i32 = 0, _,
        assignment: Option<ShareGroupAssignment> = None, _,
    }
}

message! {
    /// Requests the descriptions of share groups.
    ShareGroupDescribeRequest of ShareGroupDescribe {
        group_ids: Vec<String> = Vec::new(), _,
        include_authorized_operations: bool = false, _,
    }
}
message! {
    /// A member of a share group and its assignment.
    DescribedShareMember {
        member_id: String = String::new(), _,
        rack_id: Option<String> = None, _,
        member_epoch: i32 = 0, _,
        client_id: String = String::new(), _,
        client_host: String = String::new(), _,
        subscribed_topic_names: Vec<String> = Vec::new(), _,
        assignment: DescribedAssignment = DescribedAssignment::default(), _,
    }
}
message! {
    /// A share group with its state, epochs and members.
    DescribedShareGroup {
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        group_id: String = String::new(), _,
        group_state: Keyword = Keyword::default(), _,
        group_epoch: i32 = 0, _,
        assignment_epoch: i32 = 0, _,
        assignor_name: String = String::new(), _,
        members: Vec<DescribedShareMember> = Vec::new(), _,
        authorized_operations: i32 = i32::MIN, _,
    }
}
message! {
    /// The described groups, in request order.
    ShareGroupDescribeResponse of ShareGroupDescribe {
        throttle_time_ms: i32 = 0, _,
        groups: Vec<DescribedShareGroup> = Vec::new(), _,
    }
}

message! {
    /// The acknowledgements for a range of offsets, with one type for the whole range or one per
    /// offset. Type 0 is a gap, 1 accept, 2 release, 3 reject, and 4 renew.
    AcknowledgementBatch {
        first_offset: i64 = 0, _,
        last_offset: i64 = 0, _,
        acknowledge_types: Vec<i8> = Vec::new(), _,
    }
}
message! {
    /// A partition to fetch from, and the acknowledgements for its records.
    ShareFetchPartition {
        partition_index: i32 = 0, _,
        acknowledgement_batches: Vec<AcknowledgementBatch> = Vec::new(), _,
    }
}
message! {
    /// The requested partitions of a topic.
    ShareFetchTopic {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<ShareFetchPartition> = Vec::new(), _,
    }
}
message! {
    /// Acquires and acknowledges records. Session epoch 0 opens a share session, and -1 closes it.
    /// v2 adds the acquire mode, in which 1 makes `max_records` a strict limit, and lock renewal
    /// (KIP-1206, KIP-1222).
    ShareFetchRequest of ShareFetch {
        group_id: Option<String> = None, _,
        member_id: Option<String> = None, _,
        share_session_epoch: i32 = 0, _,
        max_wait_ms: i32 = 0, _,
        min_bytes: i32 = 0, _,
        max_bytes: i32 = i32::MAX, _,
        max_records: i32 = 0, _,
        batch_size: i32 = 0, _,
        share_acquire_mode: i8 = 0, 2..,
        is_renew_ack: bool = false, 2..,
        topics: Vec<ShareFetchTopic> = Vec::new(), _,
        forgotten_topics_data: Vec<TopicIdPartitions> = Vec::new(), _,
    }
}
message! {
    /// The partition's current leader, if the client must switch to it.
    ShareLeader {
        leader_id: i32 = 0, _,
        leader_epoch: i32 = 0, _,
    }
}
message! {
    /// A range of records that the member has acquired, with their delivery count.
    AcquiredRecords {
        first_offset: i64 = 0, _,
        last_offset: i64 = 0, _,
        delivery_count: i16 = 0, _,
    }
}
message! {
    /// One partition's acknowledgement result and acquired records.
    ShareFetchPartitionResponse {
        partition_index: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        acknowledge_error_code: i16 = 0, _,
        acknowledge_error_message: Option<String> = None, _,
        current_leader: ShareLeader = ShareLeader::default(), _,
        records: Vec<u8> = Vec::new(), _,
        acquired_records: Vec<AcquiredRecords> = Vec::new(), _,
    }
}
message! {
    /// The results for a topic's partitions.
    ShareFetchTopicResponse {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<ShareFetchPartitionResponse> = Vec::new(), _,
    }
}
message! {
    /// The endpoint of a leader that the response names.
    ShareNodeEndpoint {
        node_id: i32 = 0, _,
        host: String = String::new(), _,
        port: i32 = 0, _,
        rack: Option<String> = None, _,
    }
}
message! {
    /// The acquired records by topic, and the duration of their acquisition locks.
    ShareFetchResponse of ShareFetch {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        acquisition_lock_timeout_ms: i32 = 0, _,
        responses: Vec<ShareFetchTopicResponse> = Vec::new(), _,
        node_endpoints: Vec<ShareNodeEndpoint> = Vec::new(), _,
    }
}

message! {
    /// Acknowledges records without fetching more.
    ShareAcknowledgeRequest of ShareAcknowledge {
        group_id: Option<String> = None, _,
        member_id: Option<String> = None, _,
        share_session_epoch: i32 = 0, _,
        is_renew_ack: bool = false, 2..,
        topics: Vec<ShareFetchTopic> = Vec::new(), _,
    }
}
message! {
    /// The result of the acknowledgements for one partition.
    ShareAcknowledgePartitionResponse {
        partition_index: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        current_leader: ShareLeader = ShareLeader::default(), _,
    }
}
message! {
    /// The results for a topic's partitions.
    ShareAcknowledgeTopicResponse {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<ShareAcknowledgePartitionResponse> = Vec::new(), _,
    }
}
message! {
    /// The results by topic. v2 adds the duration of renewed locks.
    ShareAcknowledgeResponse of ShareAcknowledge {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        acquisition_lock_timeout_ms: i32 = 0, 2..,
        responses: Vec<ShareAcknowledgeTopicResponse> = Vec::new(), _,
        node_endpoints: Vec<ShareNodeEndpoint> = Vec::new(), _,
    }
}

message! {
    /// The requested partitions of a topic.
    ShareOffsetsTopic {
        topic_name: String = String::new(), _,
        partitions: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// A group and its requested topics. Null means all topics.
    ShareOffsetsGroup {
        group_id: String = String::new(), _,
        topics: Option<Vec<ShareOffsetsTopic>> = None, _,
    }
}
message! {
    /// Requests the start offsets of share groups.
    DescribeShareGroupOffsetsRequest of DescribeShareGroupOffsets {
        groups: Vec<ShareOffsetsGroup> = Vec::new(), _,
        // An extension of Weir, which other brokers ignore.
        with_counts: bool = false, 1.. in 10_000,
    }
}
message! {
    /// A share-partition's start offset, below which all records are complete. v1 adds the lag,
    /// which is the number of incomplete records (KIP-1226).
    ShareOffsetsPartition {
        partition_index: i32 = 0, _,
        start_offset: i64 = -1, _,
        leader_epoch: i32 = 0, _,
        lag: i64 = -1, 1..,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        // Weir's own fields, set only with `with_counts`. They are -1 if another broker leads the
        // partition.
        in_flight: i64 = -1, 1.. in 10_000,
        delivered: i64 = -1, 1.. in 10_001,
        rejected: i64 = -1, 1.. in 10_002,
    }
}
message! {
    /// The results for a topic's partitions.
    ShareOffsetsTopicResponse {
        topic_name: String = String::new(), _,
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<ShareOffsetsPartition> = Vec::new(), _,
    }
}
message! {
    /// The results for one group.
    ShareOffsetsGroupResponse {
        group_id: String = String::new(), _,
        topics: Vec<ShareOffsetsTopicResponse> = Vec::new(), _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
message! {
    /// The results by group, in request order.
    DescribeShareGroupOffsetsResponse of DescribeShareGroupOffsets {
        throttle_time_ms: i32 = 0, _,
        groups: Vec<ShareOffsetsGroupResponse> = Vec::new(), _,
    }
}

message! {
    /// A partition and its new start offset.
    AlterShareOffsetsPartition {
        partition_index: i32 = 0, _,
        start_offset: i64 = 0, _,
    }
}
message! {
    /// The new start offsets of a topic's partitions.
    AlterShareOffsetsTopic {
        topic_name: String = String::new(), _,
        partitions: Vec<AlterShareOffsetsPartition> = Vec::new(), _,
    }
}
message! {
    /// Resets the start offsets of an empty share group.
    AlterShareGroupOffsetsRequest of AlterShareGroupOffsets {
        group_id: String = String::new(), _,
        topics: Vec<AlterShareOffsetsTopic> = Vec::new(), _,
    }
}
message! {
    /// The result for one partition.
    AlterShareOffsetsPartitionResponse {
        partition_index: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
message! {
    /// The results for a topic's partitions.
    AlterShareOffsetsTopicResponse {
        topic_name: String = String::new(), _,
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<AlterShareOffsetsPartitionResponse> = Vec::new(), _,
    }
}
message! {
    /// The results by topic, or a top-level error.
    AlterShareGroupOffsetsResponse of AlterShareGroupOffsets {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        responses: Vec<AlterShareOffsetsTopicResponse> = Vec::new(), _,
    }
}

message! {
    /// A topic whose share-partition state is to be deleted.
    DeleteShareOffsetsTopic {
        topic_name: String = String::new(), _,
    }
}
message! {
    /// Deletes an empty share group's state for these topics.
    DeleteShareGroupOffsetsRequest of DeleteShareGroupOffsets {
        group_id: String = String::new(), _,
        topics: Vec<DeleteShareOffsetsTopic> = Vec::new(), _,
    }
}
message! {
    /// The result for one topic.
    DeleteShareOffsetsTopicResponse {
        topic_name: String = String::new(), _,
        topic_id: TopicId = TopicId::ZERO, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
message! {
    /// The results by topic, or a top-level error.
    DeleteShareGroupOffsetsResponse of DeleteShareGroupOffsets {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        responses: Vec<DeleteShareOffsetsTopicResponse> = Vec::new(), _,
    }
}
