//! The messages of share groups (KIP-932): members, their records, and the offsets that tools ask for.

use super::consumer_groups::{DescribedAssignment, TopicIdPartitions};
use crate::message::{Message, TaggedFields};
use crate::primitives::{Field, Reader, Version};
use crate::{ApiKey, WireError};
use model::TopicId;

message! {
    /// What a member says of itself; null where nothing changed. Epoch 0 joins, -1 leaves.
    ShareGroupHeartbeatRequest of ShareGroupHeartbeat {
        group_id: String = String::new(), _,
        member_id: String = String::new(), _,
        member_epoch: i32 = 0, _,
        rack_id: Option<String> = None, _,
        subscribed_topic_names: Option<Vec<String>> = None, _,
    }
}
message! {
    /// The partitions that a member is to fetch from; others may fetch from them as well.
    ShareGroupAssignment {
        topic_partitions: Vec<TopicIdPartitions> = Vec::new(), _,
    }
}
nullable!(ShareGroupAssignment);
message! {
    /// The member's epoch, when to come again, and its assignment if that changed.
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
    /// Share groups to show.
    ShareGroupDescribeRequest of ShareGroupDescribe {
        group_ids: Vec<String> = Vec::new(), _,
        include_authorized_operations: bool = false, _,
    }
}
message! {
    /// A member, and what it is to fetch from.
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
    /// A group: how far it is, and its members.
    DescribedShareGroup {
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        group_id: String = String::new(), _,
        group_state: String = String::new(), _,
        group_epoch: i32 = 0, _,
        assignment_epoch: i32 = 0, _,
        assignor_name: String = String::new(), _,
        members: Vec<DescribedShareMember> = Vec::new(), _,
        authorized_operations: i32 = i32::MIN, _,
    }
}
message! {
    /// Groups, in the order asked for.
    ShareGroupDescribeResponse of ShareGroupDescribe {
        throttle_time_ms: i32 = 0, _,
        groups: Vec<DescribedShareGroup> = Vec::new(), _,
    }
}

message! {
    /// Offsets that follow on each other, and what a member says of them: 0 there is none, 1 accept, 2 release, 3 reject,
    /// 4 renew; once for all, or for each.
    AcknowledgementBatch {
        first_offset: i64 = 0, _,
        last_offset: i64 = 0, _,
        acknowledge_types: Vec<i8> = Vec::new(), _,
    }
}
message! {
    /// A partition to fetch from, and what is said of its records.
    ShareFetchPartition {
        partition_index: i32 = 0, _,
        acknowledgement_batches: Vec<AcknowledgementBatch> = Vec::new(), _,
    }
}
message! {
    /// A topic's partitions.
    ShareFetchTopic {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<ShareFetchPartition> = Vec::new(), _,
    }
}
message! {
    /// Epoch 0 opens a session, -1 ends it. v2: how strictly `max_records` is meant (1: never more), and whether locks
    /// are renewed (KIP-1206, KIP-1222).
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
    /// Who leads a partition, where that is news.
    ShareLeader {
        leader_id: i32 = 0, _,
        leader_epoch: i32 = 0, _,
    }
}
message! {
    /// Records that the member may work on now.
    AcquiredRecords {
        first_offset: i64 = 0, _,
        last_offset: i64 = 0, _,
        delivery_count: i16 = 0, _,
    }
}
message! {
    /// A partition: what became of the acknowledgements, and records.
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
    /// A topic's partitions.
    ShareFetchTopicResponse {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<ShareFetchPartitionResponse> = Vec::new(), _,
    }
}
message! {
    /// A broker that leads one of them.
    ShareNodeEndpoint {
        node_id: i32 = 0, _,
        host: String = String::new(), _,
        port: i32 = 0, _,
        rack: Option<String> = None, _,
    }
}
message! {
    /// How long the records are the member's, and what it gets.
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
    /// As `ShareFetchRequest`, without records to come.
    ShareAcknowledgeRequest of ShareAcknowledge {
        group_id: Option<String> = None, _,
        member_id: Option<String> = None, _,
        share_session_epoch: i32 = 0, _,
        is_renew_ack: bool = false, 2..,
        topics: Vec<ShareFetchTopic> = Vec::new(), _,
    }
}
message! {
    /// What became of the acknowledgements.
    ShareAcknowledgePartitionResponse {
        partition_index: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        current_leader: ShareLeader = ShareLeader::default(), _,
    }
}
message! {
    /// A topic's partitions.
    ShareAcknowledgeTopicResponse {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<ShareAcknowledgePartitionResponse> = Vec::new(), _,
    }
}
message! {
    /// v2: how long renewed locks last.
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
    /// A topic's partitions.
    ShareOffsetsTopic {
        topic_name: String = String::new(), _,
        partitions: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// A group, and which of its partitions; null: all.
    ShareOffsetsGroup {
        group_id: String = String::new(), _,
        topics: Option<Vec<ShareOffsetsTopic>> = None, _,
    }
}
message! {
    /// Where share groups are.
    DescribeShareGroupOffsetsRequest of DescribeShareGroupOffsets {
        groups: Vec<ShareOffsetsGroup> = Vec::new(), _,
        // Weir's own; other brokers pass over it.
        with_counts: bool = false, 1.. in 10_000,
    }
}
message! {
    /// Everything below the start offset is done with; v1 adds how many records are not (KIP-1226).
    ShareOffsetsPartition {
        partition_index: i32 = 0, _,
        start_offset: i64 = -1, _,
        leader_epoch: i32 = 0, _,
        lag: i64 = -1, 1..,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        // Weir's own, to who asks `with_counts`: -1 where another broker leads the partition.
        in_flight: i64 = -1, 1.. in 10_000,
        delivered: i64 = -1, 1.. in 10_001,
        rejected: i64 = -1, 1.. in 10_002,
    }
}
message! {
    /// A topic's partitions.
    ShareOffsetsTopicResponse {
        topic_name: String = String::new(), _,
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<ShareOffsetsPartition> = Vec::new(), _,
    }
}
message! {
    /// A group's topics.
    ShareOffsetsGroupResponse {
        group_id: String = String::new(), _,
        topics: Vec<ShareOffsetsTopicResponse> = Vec::new(), _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
message! {
    /// Groups, in the order asked for.
    DescribeShareGroupOffsetsResponse of DescribeShareGroupOffsets {
        throttle_time_ms: i32 = 0, _,
        groups: Vec<ShareOffsetsGroupResponse> = Vec::new(), _,
    }
}

message! {
    /// A partition, and where its group is to begin.
    AlterShareOffsetsPartition {
        partition_index: i32 = 0, _,
        start_offset: i64 = 0, _,
    }
}
message! {
    /// A topic's partitions.
    AlterShareOffsetsTopic {
        topic_name: String = String::new(), _,
        partitions: Vec<AlterShareOffsetsPartition> = Vec::new(), _,
    }
}
message! {
    /// Lets a group without members begin elsewhere.
    AlterShareGroupOffsetsRequest of AlterShareGroupOffsets {
        group_id: String = String::new(), _,
        topics: Vec<AlterShareOffsetsTopic> = Vec::new(), _,
    }
}
message! {
    /// One partition's outcome.
    AlterShareOffsetsPartitionResponse {
        partition_index: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
message! {
    /// A topic's outcomes.
    AlterShareOffsetsTopicResponse {
        topic_name: String = String::new(), _,
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<AlterShareOffsetsPartitionResponse> = Vec::new(), _,
    }
}
message! {
    /// Outcomes.
    AlterShareGroupOffsetsResponse of AlterShareGroupOffsets {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        responses: Vec<AlterShareOffsetsTopicResponse> = Vec::new(), _,
    }
}

message! {
    /// A topic that the group is to forget.
    DeleteShareOffsetsTopic {
        topic_name: String = String::new(), _,
    }
}
message! {
    /// Lets a group without members forget topics.
    DeleteShareGroupOffsetsRequest of DeleteShareGroupOffsets {
        group_id: String = String::new(), _,
        topics: Vec<DeleteShareOffsetsTopic> = Vec::new(), _,
    }
}
message! {
    /// One topic's outcome.
    DeleteShareOffsetsTopicResponse {
        topic_name: String = String::new(), _,
        topic_id: TopicId = TopicId::ZERO, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
message! {
    /// Outcomes.
    DeleteShareGroupOffsetsResponse of DeleteShareGroupOffsets {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        responses: Vec<DeleteShareOffsetsTopicResponse> = Vec::new(), _,
    }
}
