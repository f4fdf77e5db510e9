//! The messages of streams groups (KIP-1071), which distribute the tasks of a Kafka Streams
//! application among its members.

use crate::message::{Message, TaggedFields};
use crate::primitives::{Field, Keyword, Reader, Version};
use crate::{ApiKey, WireError};

message! {
    /// A topic config or a client tag.
    KeyValue {
        key: String = String::new(), _,
        value: String = String::new(), _,
    }
}
message! {
    /// A changelog or repartition topic. A partition count of 0, or a replication factor of 0 or
    /// -1, leaves the choice to the broker.
    InternalTopic {
        name: String = String::new(), _,
        partitions: i32 = 0, _,
        replication_factor: i16 = 0, _,
        topic_configs: Vec<KeyValue> = Vec::new(), _,
    }
}
message! {
    /// Topics that must have the same partition count, given as indexes into the subtopology's
    /// lists.
    CopartitionGroup {
        source_topics: Vec<i16> = Vec::new(), _,
        source_topic_regex: Vec<i16> = Vec::new(), _,
        repartition_source_topics: Vec<i16> = Vec::new(), _,
    }
}
message! {
    /// An independent part of a topology, with its source, changelog and repartition topics.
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
    /// The topology of an application. A higher epoch marks a newer topology.
    Topology {
        epoch: i32 = 0, _,
        subtopologies: Vec<Subtopology> = Vec::new(), _,
    }
}
nullable!(Topology);
message! {
    /// Tasks of one subtopology, identified by partition.
    TaskIds {
        subtopology_id: String = String::new(), _,
        partitions: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// The endpoint at which a client serves interactive queries.
    UserEndpoint {
        host: String = String::new(), _,
        port: u16 = 0, _,
    }
}
nullable!(UserEndpoint);
message! {
    /// The progress of a task's state: the sum of its changelog offsets.
    TaskOffset {
        subtopology_id: String = String::new(), _,
        partition: i32 = 0, _,
        offset: i64 = 0, _,
    }
}
message! {
    /// A member's heartbeat. A null field is unchanged since the last heartbeat. Epoch 0 joins, and
    /// -1 leaves. v1 differs only in its response.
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
    /// A condition that the coordinator reports to a member, such as missing topics.
    StreamsGroupStatus {
        status_code: i8 = 0, _,
        status_detail: String = String::new(), _,
    }
}
message! {
    /// A topic name and some of its partitions.
    TopicNamePartitions {
        topic: String = String::new(), _,
        partitions: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// The partitions whose state can be queried at an endpoint.
    EndpointToPartitions {
        user_endpoint: UserEndpoint = UserEndpoint::default(), _,
        active_partitions: Vec<TopicNamePartitions> = Vec::new(), _,
        standby_partitions: Vec<TopicNamePartitions> = Vec::new(), _,
    }
}
message! {
    /// The member's epoch, its heartbeat interval, and its tasks if they must be sent. v1 widens
    /// the acceptable recovery lag to 64 bits.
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
    /// Requests the descriptions of streams groups.
    StreamsGroupDescribeRequest of StreamsGroupDescribe {
        group_ids: Vec<String> = Vec::new(), _,
        include_authorized_operations: bool = false, _,
        include_topology_description: bool = false, 1..,
    }
}
message! {
    /// A subtopology of a described group.
    DescribedSubtopology {
        subtopology_id: String = String::new(), _,
        source_topics: Vec<String> = Vec::new(), _,
        repartition_sink_topics: Vec<String> = Vec::new(), _,
        state_changelog_topics: Vec<InternalTopic> = Vec::new(), _,
        repartition_source_topics: Vec<InternalTopic> = Vec::new(), _,
    }
}
message! {
    /// The topology of a described group.
    DescribedTopology {
        epoch: i32 = 0, _,
        subtopologies: Option<Vec<DescribedSubtopology>> = None, _,
    }
}
nullable!(DescribedTopology);
message! {
    /// A member's tasks, by role.
    DescribedTasks {
        active_tasks: Vec<TaskIds> = Vec::new(), _,
        standby_tasks: Vec<TaskIds> = Vec::new(), _,
        warmup_tasks: Vec<TaskIds> = Vec::new(), _,
    }
}
message! {
    /// A member of a streams group, with its metadata and its current and target assignments.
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
    /// A streams group with its state, epochs, topology and members.
    DescribedStreamsGroup {
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        group_id: String = String::new(), _,
        group_state: Keyword = Keyword::default(), _,
        group_epoch: i32 = 0, _,
        assignment_epoch: i32 = 0, _,
        topology: Option<DescribedTopology> = None, _,
        members: Vec<DescribedStreamsMember> = Vec::new(), _,
        authorized_operations: i32 = i32::MIN, _,
        topology_description: Option<TopologyDescription> = None, 1..,
        // 0 means that the description was not requested, and 1 that none is stored.
        topology_description_status: i8 = 0, 1..,
        assignor_name: Option<String> = None, 1..,
    }
}
message! {
    /// The described groups, in request order.
    StreamsGroupDescribeResponse of StreamsGroupDescribe {
        throttle_time_ms: i32 = 0, _,
        groups: Vec<DescribedStreamsGroup> = Vec::new(), _,
    }
}

macro_rules! with_topics {
    ($($part:ty),*) => {$(
        impl $part {
            /// The names of all source, changelog and repartition topics of the subtopology.
            pub fn topics(&self) -> impl Iterator<Item = &String> {
                let own = self.state_changelog_topics.iter().chain(&self.repartition_source_topics);
                let named = self.source_topics.iter().chain(&self.repartition_sink_topics);
                named.chain(own.map(|topic| &topic.name))
            }
        }
    )*};
}
with_topics!(Subtopology, DescribedSubtopology);

message! {
    /// A source, processor or sink of a topology.
    TopologyNode {
        name: String = String::new(), _,
        node_type: i8 = 0, _,
        source_topics: Vec<String> = Vec::new(), _,
        sink_topic: Option<String> = None, _,
        stores: Vec<String> = Vec::new(), _,
        successors: Vec<String> = Vec::new(), _,
    }
}
message! {
    /// The nodes of one subtopology.
    SubtopologyDescription {
        subtopology_id: String = String::new(), _,
        nodes: Vec<TopologyNode> = Vec::new(), _,
    }
}
message! {
    /// The two nodes that fill a global state store.
    GlobalStoreDescription {
        source: TopologyNode = TopologyNode::default(), _,
        processor: TopologyNode = TopologyNode::default(), _,
    }
}
message! {
    /// The processing graph of a Kafka Streams application (KIP-1331).
    TopologyDescription {
        subtopologies: Vec<SubtopologyDescription> = Vec::new(), _,
        global_stores: Vec<GlobalStoreDescription> = Vec::new(), _,
    }
}
nullable!(TopologyDescription);
message! {
    /// Sends a group's topology description to the plug-in that stores it.
    StreamsGroupTopologyDescriptionUpdateRequest of StreamsGroupTopologyDescriptionUpdate {
        group_id: String = String::new(), _,
        member_id: String = String::new(), _,
        topology_epoch: i32 = 0, _,
        topology_description: TopologyDescription = TopologyDescription::default(), _,
    }
}
message! {
    /// The result of storing a topology description.
    StreamsGroupTopologyDescriptionUpdateResponse of StreamsGroupTopologyDescriptionUpdate {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
