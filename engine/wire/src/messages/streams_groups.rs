//! The messages of streams groups (KIP-1071): instances of an application of Kafka Streams, and the tasks that they share.

use crate::message::{Message, TaggedFields};
use crate::primitives::{Field, Reader, Version};
use crate::{ApiKey, WireError};

message! {
    /// A setting of a topic, or a tag of a client.
    KeyValue {
        key: String = String::new(), _,
        value: String = String::new(), _,
    }
}
message! {
    /// A topic that the application has for itself. 0 partitions, or 0 or -1 replicas: as many as the broker finds right.
    InternalTopic {
        name: String = String::new(), _,
        partitions: i32 = 0, _,
        replication_factor: i16 = 0, _,
        topic_configs: Vec<KeyValue> = Vec::new(), _,
    }
}
message! {
    /// Topics of a subtopology, by their places in its lists, that are to have equally many partitions.
    CopartitionGroup {
        source_topics: Vec<i16> = Vec::new(), _,
        source_topic_regex: Vec<i16> = Vec::new(), _,
        repartition_source_topics: Vec<i16> = Vec::new(), _,
    }
}
message! {
    /// A part of the application that works by itself: what it reads, what it writes to be read by others, its state.
    Subtopology {
        subtopology_id: String = String::new(), _,
        source_topics: Vec<String> = Vec::new(), _,
        source_topic_regex: Vec<String> = Vec::new(), _,
        state_changelog_topics: Vec<InternalTopic> = Vec::new(), _,
        repartition_sink_topics: Vec<String> = Vec::new(), _,
        repartition_source_topics: Vec<InternalTopic> = Vec::new(), _,
        copartition_groups: Vec<CopartitionGroup> = Vec::new(), _,
    }
}
message! {
    /// All of the application, with the epoch that says which of two is newer.
    Topology {
        epoch: i32 = 0, _,
        subtopologies: Vec<Subtopology> = Vec::new(), _,
    }
}
nullable!(Topology);
message! {
    /// Tasks of a subtopology: the partitions that they read.
    TaskIds {
        subtopology_id: String = String::new(), _,
        partitions: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// Where a client answers questions about its state.
    UserEndpoint {
        host: String = String::new(), _,
        port: u16 = 0, _,
    }
}
nullable!(UserEndpoint);
message! {
    /// How far the state of a task is: the sum of the offsets of its changelogs.
    TaskOffset {
        subtopology_id: String = String::new(), _,
        partition: i32 = 0, _,
        offset: i64 = 0, _,
    }
}
message! {
    /// What a member says of itself; null where nothing changed. Epoch 0 joins, -1 leaves. v1 knows more answers.
    StreamsGroupHeartbeatRequest of StreamsGroupHeartbeat {
        group_id: String = String::new(), _,
        member_id: String = String::new(), _,
        member_epoch: i32 = 0, _,
        endpoint_information_epoch: i32 = 0, _,
        instance_id: Option<String> = None, _,
        rack_id: Option<String> = None, _,
        rebalance_timeout_ms: Option<i32> = None, _,
        topology: Option<Topology> = None, _,
        active_tasks: Option<Vec<TaskIds>> = None, _,
        standby_tasks: Option<Vec<TaskIds>> = None, _,
        warmup_tasks: Option<Vec<TaskIds>> = None, _,
        process_id: Option<String> = None, _,
        user_endpoint: Option<UserEndpoint> = None, _,
        client_tags: Option<Vec<KeyValue>> = None, _,
        task_offsets: Option<Vec<TaskOffset>> = None, _,
        task_end_offsets: Option<Vec<TaskOffset>> = None, _,
        shutdown_application: bool = false, _,
    }
}
message! {
    /// Something that keeps the group from its work, or a member is to know.
    StreamsGroupStatus {
        status_code: i8 = 0, _,
        status_detail: String = String::new(), _,
    }
}
message! {
    /// A topic's partitions.
    TopicNamePartitions {
        topic: String = String::new(), _,
        partitions: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// Which partitions' state a client can be asked about.
    EndpointToPartitions {
        user_endpoint: UserEndpoint = UserEndpoint::default(), _,
        active_partitions: Vec<TopicNamePartitions> = Vec::new(), _,
        standby_partitions: Vec<TopicNamePartitions> = Vec::new(), _,
    }
}
message! {
    /// The member's epoch, when to come again, and its tasks if they changed. v1 tells the acceptable lag in 64 bits.
    StreamsGroupHeartbeatResponse of StreamsGroupHeartbeat {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        member_id: String = String::new(), _,
        member_epoch: i32 = 0, _,
        heartbeat_interval_ms: i32 = 0, _,
        acceptable_recovery_lag_of_v0: i32 = 0, 0,
        task_offset_interval_ms: i32 = 0, _,
        acceptable_recovery_lag: i64 = -1, 1..,
        status: Option<Vec<StreamsGroupStatus>> = None, _,
        active_tasks: Option<Vec<TaskIds>> = None, _,
        standby_tasks: Option<Vec<TaskIds>> = None, _,
        warmup_tasks: Option<Vec<TaskIds>> = None, _,
        topology_description_required: bool = false, 1..,
        endpoint_information_epoch: i32 = 0, _,
        partitions_by_user_endpoint: Option<Vec<EndpointToPartitions>> = None, _,
    }
}

message! {
    /// Streams groups to show.
    StreamsGroupDescribeRequest of StreamsGroupDescribe {
        group_ids: Vec<String> = Vec::new(), _,
        include_authorized_operations: bool = false, _,
    }
}
message! {
    /// A part of the application, as tools show it.
    DescribedSubtopology {
        subtopology_id: String = String::new(), _,
        source_topics: Vec<String> = Vec::new(), _,
        repartition_sink_topics: Vec<String> = Vec::new(), _,
        state_changelog_topics: Vec<InternalTopic> = Vec::new(), _,
        repartition_source_topics: Vec<InternalTopic> = Vec::new(), _,
    }
}
message! {
    /// All of the application, as tools show it.
    DescribedTopology {
        epoch: i32 = 0, _,
        subtopologies: Option<Vec<DescribedSubtopology>> = None, _,
    }
}
nullable!(DescribedTopology);
message! {
    /// The tasks of a member.
    DescribedTasks {
        active_tasks: Vec<TaskIds> = Vec::new(), _,
        standby_tasks: Vec<TaskIds> = Vec::new(), _,
        warmup_tasks: Vec<TaskIds> = Vec::new(), _,
    }
}
message! {
    /// A member: what it said of itself, what it has, and what it is to have.
    DescribedStreamsMember {
        member_id: String = String::new(), _,
        member_epoch: i32 = 0, _,
        instance_id: Option<String> = None, _,
        rack_id: Option<String> = None, _,
        client_id: String = String::new(), _,
        client_host: String = String::new(), _,
        topology_epoch: i32 = 0, _,
        process_id: String = String::new(), _,
        user_endpoint: Option<UserEndpoint> = None, _,
        client_tags: Vec<KeyValue> = Vec::new(), _,
        task_offsets: Vec<TaskOffset> = Vec::new(), _,
        task_end_offsets: Vec<TaskOffset> = Vec::new(), _,
        assignment: DescribedTasks = DescribedTasks::default(), _,
        target_assignment: DescribedTasks = DescribedTasks::default(), _,
        is_classic: bool = false, _,
    }
}
message! {
    /// A group: how far it is, its application and its members.
    DescribedStreamsGroup {
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        group_id: String = String::new(), _,
        group_state: String = String::new(), _,
        group_epoch: i32 = 0, _,
        assignment_epoch: i32 = 0, _,
        topology: Option<DescribedTopology> = None, _,
        members: Vec<DescribedStreamsMember> = Vec::new(), _,
        authorized_operations: i32 = i32::MIN, _,
    }
}
message! {
    /// Groups, in the order asked for.
    StreamsGroupDescribeResponse of StreamsGroupDescribe {
        throttle_time_ms: i32 = 0, _,
        groups: Vec<DescribedStreamsGroup> = Vec::new(), _,
    }
}

macro_rules! with_topics {
    ($($part:ty),*) => {$(
        impl $part {
            /// All that it reads and writes, by name.
            pub fn topics(&self) -> impl Iterator<Item = &String> {
                let own = self.state_changelog_topics.iter().chain(&self.repartition_source_topics);
                let named = self.source_topics.iter().chain(&self.repartition_sink_topics);
                named.chain(own.map(|topic| &topic.name))
            }
        }
    )*};
}
with_topics!(Subtopology, DescribedSubtopology);
