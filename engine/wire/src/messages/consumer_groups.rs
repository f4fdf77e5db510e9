//! The messages of the consumer group protocol (KIP-848), in which the coordinator computes
//! assignments and members report the partitions that they own.

use crate::message::{Message, TaggedFields};
use crate::primitives::{Field, Keyword, Reader, Version};
use crate::{ApiKey, WireError};
use model::TopicId;

message! {
    /// A topic id and some of its partitions.
    TopicIdPartitions {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// A member's heartbeat. A null field is unchanged since the last heartbeat. Epoch 0 joins, -1
    /// leaves, and -2 is the temporary leave of a static member. v1 adds regular expressions and
    /// client-generated member ids (KIP-1082).
    ConsumerGroupHeartbeatRequest of ConsumerGroupHeartbeat {
        group_id: String = String::new(), _,
        member_id: String = String::new(), _,
        member_epoch: i32 = 0, _,
        instance_id: Option<String> = None, _,
        rack_id: Option<String> = None, _,
        rebalance_timeout_ms: Option<i32> = None, _,
        subscribed_topic_names: Option<Vec<String>> = None, _,
        subscribed_topic_regex: Option<String> = None, 1..,
        server_assignor: Option<String> = None, _,
        topic_partitions: Option<Vec<TopicIdPartitions>> = None, _,
    }
}
message! {
    /// The partitions assigned to a member.
    ConsumerGroupAssignment {
        topic_partitions: Vec<TopicIdPartitions> = Vec::new(), _,
    }
}
nullable!(ConsumerGroupAssignment);
message! {
    /// The member's epoch, its heartbeat interval, and its assignment if that must be sent.
    ConsumerGroupHeartbeatResponse of ConsumerGroupHeartbeat {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        member_id: Option<String> = None, _,
        member_epoch: i32 = 0, _,
        heartbeat_interval_ms: i32 = 0, _,
        assignment: Option<ConsumerGroupAssignment> = None, _,
    }
}

message! {
    /// Requests the descriptions of consumer groups.
    ConsumerGroupDescribeRequest of ConsumerGroupDescribe {
        group_ids: Vec<String> = Vec::new(), _,
        include_authorized_operations: bool = false, _,
    }
}
message! {
    /// A topic's id and name, and some of its partitions.
    DescribedTopicPartitions {
        topic_id: TopicId = TopicId::ZERO, _,
        topic_name: String = String::new(), _,
        partitions: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// A member's current or target assignment.
    DescribedAssignment {
        topic_partitions: Vec<DescribedTopicPartitions> = Vec::new(), _,
    }
}
message! {
    /// A member of a consumer group. v1 adds its protocol: 0 is classic, and 1 is consumer
    /// (KIP-1099).
    DescribedConsumer {
        member_id: String = String::new(), _,
        instance_id: Option<String> = None, _,
        rack_id: Option<String> = None, _,
        member_epoch: i32 = 0, _,
        client_id: String = String::new(), _,
        client_host: String = String::new(), _,
        subscribed_topic_names: Vec<String> = Vec::new(), _,
        subscribed_topic_regex: Option<String> = None, _,
        assignment: DescribedAssignment = DescribedAssignment::default(), _,
        target_assignment: DescribedAssignment = DescribedAssignment::default(), _,
        member_type: i8 = -1, 1..,
    }
}
message! {
    /// A consumer group with its state, epochs and members.
    DescribedConsumerGroup {
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        group_id: String = String::new(), _,
        group_state: Keyword = Keyword::default(), _,
        group_epoch: i32 = 0, _,
        assignment_epoch: i32 = 0, _,
        assignor_name: String = String::new(), _,
        members: Vec<DescribedConsumer> = Vec::new(), _,
        authorized_operations: i32 = i32::MIN, _,
    }
}
message! {
    /// The described groups, in request order.
    ConsumerGroupDescribeResponse of ConsumerGroupDescribe {
        throttle_time_ms: i32 = 0, _,
        groups: Vec<DescribedConsumerGroup> = Vec::new(), _,
    }
}
