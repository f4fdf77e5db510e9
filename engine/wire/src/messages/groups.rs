//! The messages of the classic group protocol, group administration and committed offsets.

use crate::message::{Message, TaggedFields};
use crate::primitives::{Field, Keyword, Reader, Version};
use crate::{ApiKey, WireError};
use model::{LeaderEpoch, TopicId};

message! {
    /// A protocol that a member supports, with the member's metadata for it.
    JoinGroupProtocol {
        name: String = String::new(), _,
        metadata: Vec<u8> = Vec::new(), _,
    }
}
message! {
    /// Joins a group. v1 adds the rebalance timeout, v4 two-step member ids (KIP-394), v5 static
    /// members (KIP-345), and v8 a reason.
    JoinGroupRequest of JoinGroup {
        group_id: String = String::new(), _,
        session_timeout_ms: i32 = 0, _,
        rebalance_timeout_ms: i32 = -1, 1..,
        member_id: String = String::new(), _,
        group_instance_id: Option<String> = None, 5..,
        protocol_type: String = String::new(), _,
        protocols: Vec<JoinGroupProtocol> = Vec::new(), _,
        reason: Option<String> = None, 8..,
    }
}
message! {
    /// A member and its metadata, as sent to the group leader.
    JoinGroupMember {
        member_id: String = String::new(), _,
        group_instance_id: Option<String> = None, 5..,
        metadata: Vec<u8> = Vec::new(), _,
    }
}
message! {
    /// The new generation and leader. v7 adds the protocol type and makes the protocol nullable. v9
    /// can make the leader skip the assignment.
    JoinGroupResponse of JoinGroup {
        throttle_time_ms: i32 = 0, 2..,
        error_code: i16 = 0, _,
        generation_id: i32 = -1, _,
        protocol_type: Option<String> = None, 7..,
        protocol_name: Option<String> = None, _,
        leader: String = String::new(), _,
        skip_assignment: bool = false, 9..,
        member_id: String = String::new(), _,
        members: Vec<JoinGroupMember> = Vec::new(), _,
    }
}

message! {
    /// The assignment that the leader computed for one member.
    SyncGroupAssignment {
        member_id: String = String::new(), _,
        assignment: Vec<u8> = Vec::new(), _,
    }
}
message! {
    /// Requests the member's assignment. v3 adds static members, and v5 the protocol type and name
    /// for validation (KIP-559).
    SyncGroupRequest of SyncGroup {
        group_id: String = String::new(), _,
        generation_id: i32 = 0, _,
        member_id: String = String::new(), _,
        group_instance_id: Option<String> = None, 3..,
        protocol_type: Option<String> = None, 5..,
        protocol_name: Option<String> = None, 5..,
        assignments: Vec<SyncGroupAssignment> = Vec::new(), _,
    }
}
message! {
    /// The member's assignment.
    SyncGroupResponse of SyncGroup {
        throttle_time_ms: i32 = 0, 1..,
        error_code: i16 = 0, _,
        protocol_type: Option<String> = None, 5..,
        protocol_name: Option<String> = None, 5..,
        assignment: Vec<u8> = Vec::new(), _,
    }
}

message! {
    /// Keeps a member's session alive. v3 adds static members.
    HeartbeatRequest of Heartbeat {
        group_id: String = String::new(), _,
        generation_id: i32 = 0, _,
        member_id: String = String::new(), _,
        group_instance_id: Option<String> = None, 3..,
    }
}
message! {
    /// The error code says whether the member must rejoin.
    HeartbeatResponse of Heartbeat {
        throttle_time_ms: i32 = 0, 1..,
        error_code: i16 = 0, _,
    }
}

message! {
    /// A member that leaves, or that an administrator removes by its instance id.
    LeavingMember {
        member_id: String = String::new(), _,
        group_instance_id: Option<String> = None, _,
        reason: Option<String> = None, 5..,
    }
}
message! {
    /// Removes one member up to v2, or several from v3.
    LeaveGroupRequest of LeaveGroup {
        group_id: String = String::new(), _,
        member_id: String = String::new(), 0..=2,
        members: Vec<LeavingMember> = Vec::new(), 3..,
    }
}
message! {
    /// The result for one leaving member.
    LeftMember {
        member_id: String = String::new(), _,
        group_instance_id: Option<String> = None, _,
        error_code: i16 = 0, _,
    }
}
message! {
    /// The overall result and, from v3, the result for each member.
    LeaveGroupResponse of LeaveGroup {
        throttle_time_ms: i32 = 0, 1..,
        error_code: i16 = 0, _,
        members: Vec<LeftMember> = Vec::new(), 3..,
    }
}

message! {
    /// The offset to commit for one partition.
    OffsetCommitPartition {
        partition_index: i32 = 0, _,
        committed_offset: i64 = 0, _,
        committed_leader_epoch: Option<LeaderEpoch> = None, 6..,
        committed_metadata: Option<String> = None, _,
    }
}
message! {
    /// The offsets to commit for a topic.
    OffsetCommitTopic {
        name: String = String::new(), 0..=9,
        topic_id: TopicId = TopicId::ZERO, 10..,
        partitions: Vec<OffsetCommitPartition> = Vec::new(), _,
    }
}
message! {
    /// Commits offsets. v6 adds leader epochs, v7 static members, and v10 topic ids.
    OffsetCommitRequest of OffsetCommit {
        group_id: String = String::new(), _,
        generation_id: i32 = -1, _,
        member_id: String = String::new(), _,
        group_instance_id: Option<String> = None, 7..,
        retention_time_ms: Option<i64> = None, 2..=4,
        topics: Vec<OffsetCommitTopic> = Vec::new(), _,
    }
}
message! {
    /// The result for one partition.
    OffsetCommitPartitionResponse {
        partition_index: i32 = 0, _,
        error_code: i16 = 0, _,
    }
}
message! {
    /// The results for a topic's partitions.
    OffsetCommitTopicResponse {
        name: String = String::new(), 0..=9,
        topic_id: TopicId = TopicId::ZERO, 10..,
        partitions: Vec<OffsetCommitPartitionResponse> = Vec::new(), _,
    }
}
message! {
    /// The results by topic.
    OffsetCommitResponse of OffsetCommit {
        throttle_time_ms: i32 = 0, 3..,
        topics: Vec<OffsetCommitTopicResponse> = Vec::new(), _,
    }
}

message! {
    /// The partitions of a topic whose offsets are requested.
    OffsetFetchTopic {
        name: String = String::new(), 0..=9,
        topic_id: TopicId = TopicId::ZERO, 10..,
        partition_indexes: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// A group and its requested topics. Null means all topics.
    OffsetFetchGroup {
        group_id: String = String::new(), _,
        member_id: Option<String> = None, 9..,
        member_epoch: i32 = -1, 9..,
        topics: Option<Vec<OffsetFetchTopic>> = None, _,
    }
}
message! {
    /// Fetches committed offsets. v2 allows null for all topics, v7 adds `require_stable`, v8
    /// several groups (KIP-709), and v10 topic ids.
    OffsetFetchRequest of OffsetFetch {
        group_id: String = String::new(), 0..=7,
        topics: Option<Vec<OffsetFetchTopic>> = None, 0..=7,
        groups: Vec<OffsetFetchGroup> = Vec::new(), 8..,
        require_stable: bool = false, 7..,
    }
}
message! {
    /// The committed offset, -1 if there is none.
    OffsetFetchPartitionResponse {
        partition_index: i32 = 0, _,
        committed_offset: Option<i64> = None, _,
        committed_leader_epoch: Option<LeaderEpoch> = None, 5..,
        metadata: Option<String> = None, _,
        error_code: i16 = 0, _,
    }
}
message! {
    /// A topic's offsets.
    OffsetFetchTopicResponse {
        name: String = String::new(), 0..=9,
        topic_id: TopicId = TopicId::ZERO, 10..,
        partitions: Vec<OffsetFetchPartitionResponse> = Vec::new(), _,
    }
}
message! {
    /// A group's offsets.
    OffsetFetchGroupResponse {
        group_id: String = String::new(), _,
        topics: Vec<OffsetFetchTopicResponse> = Vec::new(), _,
        error_code: i16 = 0, _,
    }
}
message! {
    /// The offsets of one group up to v7, or of several groups from v8.
    OffsetFetchResponse of OffsetFetch {
        throttle_time_ms: i32 = 0, 3..,
        topics: Vec<OffsetFetchTopicResponse> = Vec::new(), 0..=7,
        error_code: i16 = 0, 2..=7,
        groups: Vec<OffsetFetchGroupResponse> = Vec::new(), 8..,
    }
}

message! {
    /// Requests the descriptions of classic groups. v3 can also request the authorized operations.
    DescribeGroupsRequest of DescribeGroups {
        groups: Vec<String> = Vec::new(), _,
        include_authorized_operations: bool = false, 3..,
    }
}
message! {
    /// A member of a described group.
    DescribedGroupMember {
        member_id: String = String::new(), _,
        group_instance_id: Option<String> = None, 4..,
        client_id: String = String::new(), _,
        client_host: String = String::new(), _,
        member_metadata: Vec<u8> = Vec::new(), _,
        member_assignment: Vec<u8> = Vec::new(), _,
    }
}
message! {
    /// A classic group with its state, protocol and members.
    DescribedGroup {
        error_code: i16 = 0, _,
        error_message: Option<String> = None, 6..,
        group_id: String = String::new(), _,
        group_state: Keyword = Keyword::default(), _,
        protocol_type: String = String::new(), _,
        protocol_data: String = String::new(), _,
        members: Vec<DescribedGroupMember> = Vec::new(), _,
        authorized_operations: i32 = i32::MIN, 3..,
    }
}
message! {
    /// The described groups, in request order.
    DescribeGroupsResponse of DescribeGroups {
        throttle_time_ms: i32 = 0, 1..,
        groups: Vec<DescribedGroup> = Vec::new(), _,
    }
}

message! {
    /// Lists groups. v4 adds a state filter, and v5 a type filter. An empty filter matches all.
    ListGroupsRequest of ListGroups {
        states_filter: Vec<String> = Vec::new(), 4..,
        types_filter: Vec<String> = Vec::new(), 5..,
        // An extension of Weir, which other coordinators ignore.
        rewinds: Vec<Rewind> = Vec::new(), 3.. in 10_000,
    }
}
message! {
    /// Asks the coordinator of one partition of `__consumer_offsets` or `__share_group_state` to move
    /// its groups back to the ends of logs that may have lost records.
    Rewind {
        is_of_share_groups: bool = false, _,
        coordinator_partition: i32 = 0, _,
        logs: Vec<ShortenedLog> = Vec::new(), _,
    }
}
message! {
    /// The offsets that a log had when it began to reuse later ones.
    ShortenedLog {
        topic: String = String::new(), _,
        topic_id: TopicId = TopicId::ZERO, _,
        partition_index: i32 = 0, _,
        start_offset: i64 = 0, _,
        end_offset: i64 = 0, _,
    }
}
message! {
    /// A group.
    ListedGroup {
        group_id: String = String::new(), _,
        protocol_type: String = String::new(), _,
        group_state: Keyword = Keyword::default(), 4..,
        group_type: Keyword = Keyword::default(), 5..,
    }
}
message! {
    /// The groups that this broker coordinates.
    ListGroupsResponse of ListGroups {
        throttle_time_ms: i32 = 0, 1..,
        error_code: i16 = 0, _,
        groups: Vec<ListedGroup> = Vec::new(), _,
        // The error code of each of the `rewinds`.
        rewound: Vec<i16> = Vec::new(), 3.. in 10_000,
    }
}

message! {
    /// Groups to delete; they must have no members.
    DeleteGroupsRequest of DeleteGroups {
        groups_names: Vec<String> = Vec::new(), _,
    }
}
message! {
    /// The result for one group.
    DeletableGroupResult {
        group_id: String = String::new(), _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, 3..,
    }
}
message! {
    /// The results by group.
    DeleteGroupsResponse of DeleteGroups {
        throttle_time_ms: i32 = 0, _,
        results: Vec<DeletableGroupResult> = Vec::new(), _,
    }
}

message! {
    /// A partition whose committed offset is to be deleted.
    OffsetDeletePartition {
        partition_index: i32 = 0, _,
    }
}
message! {
    /// The requested partitions of a topic.
    OffsetDeleteTopic {
        name: String = String::new(), _,
        partitions: Vec<OffsetDeletePartition> = Vec::new(), _,
    }
}
message! {
    /// Deletes committed offsets of a group (KIP-496).
    OffsetDeleteRequest of OffsetDelete {
        group_id: String = String::new(), _,
        topics: Vec<OffsetDeleteTopic> = Vec::new(), _,
    }
}
message! {
    /// The result for one partition.
    OffsetDeletePartitionResponse {
        partition_index: i32 = 0, _,
        error_code: i16 = 0, _,
    }
}
message! {
    /// The results for a topic's partitions.
    OffsetDeleteTopicResponse {
        name: String = String::new(), _,
        partitions: Vec<OffsetDeletePartitionResponse> = Vec::new(), _,
    }
}
message! {
    /// The results by topic, or a top-level error.
    OffsetDeleteResponse of OffsetDelete {
        error_code: i16 = 0, _,
        throttle_time_ms: i32 = 0, _,
        topics: Vec<OffsetDeleteTopicResponse> = Vec::new(), _,
    }
}
