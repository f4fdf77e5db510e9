//! The declarations of the request and response messages. Each lists its fields in wire order, with
//! the versions that have them.
//!
//! `field: Type = default, FIRST..=LAST` is on the wire in those versions, and has its default in
//! all others. `_` means every version. The encoder and decoder are both generated from the
//! declaration.

pub use crate::message::Message;
use crate::message::TaggedFields;
use crate::primitives::{Field, Reader, Version};
use crate::{ApiKey, WireError};
use model::{LeaderEpoch, TopicId};

mod admin;
mod consumer_groups;
mod controller;
mod delegation_tokens;
mod features;
mod groups;
mod quorum;
mod security;
mod share_groups;
mod share_states;
mod streams_groups;
mod transactions;

pub use admin::*;
pub use consumer_groups::*;
pub use controller::*;
pub use delegation_tokens::*;
pub use features::*;
pub use groups::*;
pub use quorum::*;
pub use security::*;
pub use share_groups::*;
pub use share_states::*;
pub use streams_groups::*;
pub use transactions::*;

message! {
    /// Requests the supported API versions (KIP-35). v3 adds the client's software name and version
    /// (KIP-511).
    ApiVersionsRequest of ApiVersions {
        client_software_name: String = String::new(), 3..,
        client_software_version: String = String::new(), 3..,
        // The cluster and the node that the client expects to have reached (KIP-1242).
        cluster_id: Option<String> = None, 5..,
        node_id: i32 = -1, 5..,
    }
}

message! {
    /// A requested topic, by name or, from v10, by id (KIP-516).
    MetadataRequestTopic {
        topic_id: TopicId = TopicId::ZERO, 10..,
        name: Option<String> = None, _,
    }
}
message! {
    /// Requests broker and topic metadata. An empty list means all topics in v0, and null means all
    /// from v1. v4 adds the auto-creation flag.
    MetadataRequest of Metadata {
        topics: Option<Vec<MetadataRequestTopic>> = None, _,
        allow_auto_topic_creation: bool = true, 4..,
        include_cluster_authorized_operations: bool = false, 8..=10,
        include_topic_authorized_operations: bool = false, 8..,
    }
}
message! {
    /// A broker and its advertised endpoint.
    MetadataBroker {
        node_id: i32 = 0, _,
        host: String = String::new(), _,
        port: i32 = 0, _,
        rack: Option<String> = None, 1..,
    }
}
message! {
    /// One partition's leader and replicas; v7 adds the leader epoch (KIP-320).
    MetadataPartition {
        error_code: i16 = 0, _,
        partition_index: i32 = 0, _,
        leader_id: i32 = 0, _,
        leader_epoch: Option<LeaderEpoch> = None, 7..,
        replica_nodes: Vec<i32> = Vec::new(), _,
        isr_nodes: Vec<i32> = Vec::new(), _,
        offline_replicas: Vec<i32> = Vec::new(), 5..,
    }
}
message! {
    /// A topic's metadata. From v12, the name is null if the topic was requested by an unknown id.
    MetadataTopic {
        error_code: i16 = 0, _,
        name: Option<String> = None, _,
        topic_id: TopicId = TopicId::ZERO, 10..,
        is_internal: bool = false, 1..,
        partitions: Vec<MetadataPartition> = Vec::new(), _,
        topic_authorized_operations: i32 = i32::MIN, 8..,
    }
}
message! {
    /// The brokers and the requested topics. v13 adds a top-level error code.
    MetadataResponse of Metadata {
        throttle_time_ms: i32 = 0, 3..,
        brokers: Vec<MetadataBroker> = Vec::new(), _,
        cluster_id: Option<String> = None, 2..,
        controller_id: i32 = -1, 1..,
        topics: Vec<MetadataTopic> = Vec::new(), _,
        cluster_authorized_operations: i32 = i32::MIN, 8..=10,
        error_code: i16 = 0, 13..,
    }
}

message! {
    /// A partition and the timestamp to look up: -1 is the latest offset, -2 the earliest, and -3
    /// the largest timestamp.
    ListOffsetsPartition {
        partition_index: i32 = 0, _,
        current_leader_epoch: Option<LeaderEpoch> = None, 4..,
        timestamp: i64 = 0, _,
    }
}
message! {
    /// The requested partitions of a topic.
    ListOffsetsTopic {
        name: String = String::new(), _,
        partitions: Vec<ListOffsetsPartition> = Vec::new(), _,
    }
}
message! {
    /// Looks up offsets by timestamp. v2 adds the isolation level, v4 leader epochs, v7 to v9
    /// special timestamps, and v10 a timeout.
    ListOffsetsRequest of ListOffsets {
        replica_id: i32 = -1, _,
        isolation_level: i8 = 0, 2..,
        topics: Vec<ListOffsetsTopic> = Vec::new(), _,
        timeout_ms: i32 = 0, 10..,
    }
}
message! {
    /// The offset found for a partition, or -1 if there is none.
    ListOffsetsPartitionResponse {
        partition_index: i32 = 0, _,
        error_code: i16 = 0, _,
        timestamp: Option<i64> = None, _,
        offset: i64 = -1, _,
        leader_epoch: Option<LeaderEpoch> = None, 4..,
    }
}
message! {
    /// The results for a topic's partitions.
    ListOffsetsTopicResponse {
        name: String = String::new(), _,
        partitions: Vec<ListOffsetsPartitionResponse> = Vec::new(), _,
    }
}
message! {
    /// The results by topic.
    ListOffsetsResponse of ListOffsets {
        throttle_time_ms: i32 = 0, 2..,
        topics: Vec<ListOffsetsTopicResponse> = Vec::new(), _,
    }
}

message! {
    /// Looks up the coordinator of a key or, from v4, of several keys (KIP-699).
    FindCoordinatorRequest of FindCoordinator {
        key: String = String::new(), 0..=3,
        key_type: i8 = 0, 1..,
        coordinator_keys: Vec<String> = Vec::new(), 4..,
    }
}
message! {
    /// One key's coordinator.
    Coordinator {
        key: String = String::new(), _,
        node_id: i32 = -1, _,
        host: String = String::new(), _,
        port: i32 = -1, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
message! {
    /// One coordinator up to v3, a list from v4.
    FindCoordinatorResponse of FindCoordinator {
        throttle_time_ms: i32 = 0, 1..,
        error_code: i16 = 0, 0..=3,
        error_message: Option<String> = None, 1..=3,
        node_id: i32 = -1, 0..=3,
        host: String = String::new(), 0..=3,
        port: i32 = -1, 0..=3,
        coordinators: Vec<Coordinator> = Vec::new(), 4..,
    }
}

message! {
    /// A manual replica assignment for one partition.
    CreatableReplicaAssignment {
        partition_index: i32 = 0, _,
        broker_ids: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// A config of the new topic.
    CreatableTopicConfig {
        name: String = String::new(), _,
        value: Option<String> = None, _,
    }
}
message! {
    /// A topic to create. Without a partition count or replication factor, the broker's default
    /// applies (KIP-464).
    CreatableTopic {
        name: String = String::new(), _,
        num_partitions: Option<i32> = None, _,
        replication_factor: Option<i16> = None, _,
        assignments: Vec<CreatableReplicaAssignment> = Vec::new(), _,
        configs: Vec<CreatableTopicConfig> = Vec::new(), _,
    }
}
message! {
    /// Creates topics. With `validate_only`, the request is only checked.
    CreateTopicsRequest of CreateTopics {
        topics: Vec<CreatableTopic> = Vec::new(), _,
        timeout_ms: i32 = 0, _,
        validate_only: bool = false, _,
    }
}
message! {
    /// An effective config of the new topic (KIP-525).
    CreatableTopicConfigResult {
        name: String = String::new(), _,
        value: Option<String> = None, _,
        read_only: bool = false, _,
        config_source: i8 = -1, _,
        is_sensitive: bool = false, _,
    }
}
message! {
    /// The result for one topic. v5 adds its partition count, replication factor and configs, and
    /// v7 its id.
    CreatableTopicResult {
        name: String = String::new(), _,
        topic_id: TopicId = TopicId::ZERO, 7..,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        num_partitions: i32 = -1, 5..,
        replication_factor: i16 = -1, 5..,
        configs: Option<Vec<CreatableTopicConfigResult>> = None, 5..,
        topic_config_error_code: i16 = 0, 5.. in 0,
    }
}
message! {
    /// The results by topic.
    CreateTopicsResponse of CreateTopics {
        throttle_time_ms: i32 = 0, _,
        topics: Vec<CreatableTopicResult> = Vec::new(), _,
    }
}

message! {
    /// A topic to delete, by name or from v6 by id.
    DeleteTopicState {
        name: Option<String> = None, _,
        topic_id: TopicId = TopicId::ZERO, _,
    }
}
message! {
    /// Deletes topics, by name up to v5, and by name or id from v6.
    DeleteTopicsRequest of DeleteTopics {
        topics: Vec<DeleteTopicState> = Vec::new(), 6..,
        topic_names: Vec<String> = Vec::new(), 0..=5,
        timeout_ms: i32 = 0, _,
    }
}
message! {
    /// The result for one topic.
    DeletableTopicResult {
        name: Option<String> = None, _,
        topic_id: TopicId = TopicId::ZERO, 6..,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, 5..,
    }
}
message! {
    /// The results by topic.
    DeleteTopicsResponse of DeleteTopics {
        throttle_time_ms: i32 = 0, 1..,
        responses: Vec<DeletableTopicResult> = Vec::new(), _,
    }
}

message! {
    /// A partition, and the offset below which its records are deleted. -1 means the high
    /// watermark.
    DeleteRecordsPartition {
        partition_index: i32 = 0, _,
        offset: i64 = 0, _,
    }
}
message! {
    /// The requested partitions of a topic.
    DeleteRecordsTopic {
        name: String = String::new(), _,
        partitions: Vec<DeleteRecordsPartition> = Vec::new(), _,
    }
}
message! {
    /// Deletes the records below the given offsets (KIP-107).
    DeleteRecordsRequest of DeleteRecords {
        topics: Vec<DeleteRecordsTopic> = Vec::new(), _,
        timeout_ms: i32 = 0, _,
    }
}
message! {
    /// A partition's log start offset after the deletion.
    DeleteRecordsPartitionResult {
        partition_index: i32 = 0, _,
        low_watermark: i64 = 0, _,
        error_code: i16 = 0, _,
    }
}
message! {
    /// The results for a topic's partitions.
    DeleteRecordsTopicResult {
        name: String = String::new(), _,
        partitions: Vec<DeleteRecordsPartitionResult> = Vec::new(), _,
    }
}
message! {
    /// The results by topic.
    DeleteRecordsResponse of DeleteRecords {
        throttle_time_ms: i32 = 0, _,
        topics: Vec<DeleteRecordsTopicResult> = Vec::new(), _,
    }
}

message! {
    /// A partition and the leader epoch whose end offset is requested.
    OffsetForLeaderPartition {
        partition: i32 = 0, _,
        current_leader_epoch: Option<LeaderEpoch> = None, _,
        leader_epoch: Option<LeaderEpoch> = None, _,
    }
}
message! {
    /// The requested partitions of a topic.
    OffsetForLeaderTopic {
        topic: String = String::new(), _,
        partitions: Vec<OffsetForLeaderPartition> = Vec::new(), _,
    }
}
message! {
    /// Requests the end offsets of leader epochs (KIP-101, KIP-320). v3 adds the replica id.
    OffsetForLeaderEpochRequest of OffsetForLeaderEpoch {
        replica_id: i32 = -2, 3..,
        topics: Vec<OffsetForLeaderTopic> = Vec::new(), _,
    }
}
message! {
    /// The end offset of the requested leader epoch.
    EpochEndOffset {
        error_code: i16 = 0, _,
        partition: i32 = 0, _,
        leader_epoch: Option<LeaderEpoch> = None, _,
        end_offset: i64 = -1, _,
    }
}
message! {
    /// The results for a topic's partitions.
    OffsetForLeaderTopicResult {
        topic: String = String::new(), _,
        partitions: Vec<EpochEndOffset> = Vec::new(), _,
    }
}
message! {
    /// The results by topic.
    OffsetForLeaderEpochResponse of OffsetForLeaderEpoch {
        throttle_time_ms: i32 = 0, _,
        topics: Vec<OffsetForLeaderTopicResult> = Vec::new(), _,
    }
}

message! {
    /// A resource to describe: type 2 is a topic, and 4 is a broker. Null keys mean all configs.
    DescribeConfigsResource {
        resource_type: i8 = 0, _,
        resource_name: String = String::new(), _,
        configuration_keys: Option<Vec<String>> = None, _,
    }
}
message! {
    /// Requests the configs of resources. v3 adds documentation.
    DescribeConfigsRequest of DescribeConfigs {
        resources: Vec<DescribeConfigsResource> = Vec::new(), _,
        include_synonyms: bool = false, _,
        include_documentation: bool = false, 3..,
    }
}
message! {
    /// Another source of a config's value.
    DescribeConfigsSynonym {
        name: String = String::new(), _,
        value: Option<String> = None, _,
        source: i8 = 0, _,
    }
}
message! {
    /// One config. Source 1 is a topic config, 4 a static broker config, and 5 the default.
    DescribeConfigsEntry {
        name: String = String::new(), _,
        value: Option<String> = None, _,
        read_only: bool = false, _,
        config_source: i8 = -1, _,
        is_sensitive: bool = false, _,
        synonyms: Vec<DescribeConfigsSynonym> = Vec::new(), _,
        config_type: i8 = 0, 3..,
        documentation: Option<String> = None, 3..,
    }
}
message! {
    /// The configs of one resource.
    DescribeConfigsResult {
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        resource_type: i8 = 0, _,
        resource_name: String = String::new(), _,
        configs: Vec<DescribeConfigsEntry> = Vec::new(), _,
    }
}
message! {
    /// The results by resource.
    DescribeConfigsResponse of DescribeConfigs {
        throttle_time_ms: i32 = 0, _,
        results: Vec<DescribeConfigsResult> = Vec::new(), _,
    }
}

message! {
    /// The replicas of one new partition.
    CreatePartitionsAssignment {
        broker_ids: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// A topic and its new total partition count.
    CreatePartitionsTopic {
        name: String = String::new(), _,
        count: i32 = 0, _,
        assignments: Option<Vec<CreatePartitionsAssignment>> = None, _,
    }
}
message! {
    /// Adds partitions to topics (KIP-195).
    CreatePartitionsRequest of CreatePartitions {
        topics: Vec<CreatePartitionsTopic> = Vec::new(), _,
        timeout_ms: i32 = 0, _,
        validate_only: bool = false, _,
    }
}
message! {
    /// The result for one topic.
    CreatePartitionsTopicResult {
        name: String = String::new(), _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
message! {
    /// The results by topic.
    CreatePartitionsResponse of CreatePartitions {
        throttle_time_ms: i32 = 0, _,
        results: Vec<CreatePartitionsTopicResult> = Vec::new(), _,
    }
}

message! {
    /// Requests the cluster's description (KIP-700). v1 adds the endpoint type, and v2 fenced
    /// brokers.
    DescribeClusterRequest of DescribeCluster {
        include_cluster_authorized_operations: bool = false, _,
        endpoint_type: i8 = 1, 1..,
        include_fenced_brokers: bool = false, 2..,
        // Extensions of Weir. A node asks how it is authorized, and with a timeout also asks a
        // controller to test its own connections.
        from_node: bool = false, 0.. in 10_000,
        probe_ms: i32 = 0, 0.. in 10_001,
        // A client that may change the ACLs asks whether they apply to this principal.
        principal: String = String::new(), 0.. in 10_002,
    }
}
message! {
    /// A broker and its advertised endpoint.
    DescribeClusterBroker {
        broker_id: i32 = 0, _,
        host: String = String::new(), _,
        port: i32 = 0, _,
        rack: Option<String> = None, _,
        is_fenced: bool = false, 2..,
    }
}
message! {
    /// The cluster's id, controller and brokers.
    DescribeClusterResponse of DescribeCluster {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        endpoint_type: i8 = 1, 1..,
        cluster_id: String = String::new(), _,
        controller_id: i32 = -1, _,
        brokers: Vec<DescribeClusterBroker> = Vec::new(), _,
        cluster_authorized_operations: i32 = i32::MIN, _,
        // Only with `from_node`. The principal is empty unless its access depends on the ACLs.
        acl_principal: String = String::new(), 0.. in 10_000,
        acl_host: String = String::new(), 0.. in 10_001,
        connections: Vec<NodeConnection> = Vec::new(), 0.. in 10_002,
        // Only with `principal`.
        is_super_user: bool = false, 0.. in 10_003,
        // Only with `from_node`: a broker's id, and why a controller refuses a changed TLS file.
        node_id: i32 = -1, 0.. in 10_004,
        tls_failure: String = String::new(), 0.. in 10_005,
        // Whether the responder is one of several voters, but its configuration names no other.
        names_no_controller: bool = false, 0.. in 10_006,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::{RequestKind, ResponseKind};
    use std::ops::RangeInclusive;

    fn random(mut state: u64) -> impl FnMut() -> u64 {
        move || {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            state >> 29
        }
    }

    #[global_allocator]
    static ALLOCATOR: runtime::allocations::Counting = runtime::allocations::Counting;

    /// A prefix of `bytes`, followed by a large array count and filler that may parse as that
    /// number of elements.
    fn grown(bytes: &[u8], elements_max: u64, random: &mut impl FnMut() -> u64) -> Vec<u8> {
        let mut grown = bytes[..random() as usize % (bytes.len() + 1)].to_vec();
        let count = (random() % elements_max) as usize;
        crate::primitives::put_count(&mut grown, Some(count), random().is_multiple_of(2));
        let (element, fill) = (random() as usize % 12, random() as usize % 4);
        for number in 0..count {
            let first = if random().is_multiple_of(64) { random() as u8 } else { fill as u8 };
            grown.push(first);
            let rest = element.min(number);
            grown.extend(std::iter::repeat_n(u8::from(random().is_multiple_of(8)), rest));
        }
        grown
    }

    /// The functions of one message type. The checks are not generic, because the compiler would
    /// optimize them again for each type.
    struct Codec {
        name: &'static str,
        key: ApiKey,
        /// Encodes a random message, and asserts that it decodes to the same.
        sample: fn(&mut dyn FnMut() -> u64, i16) -> Vec<u8>,
        decode_untrusted: fn(&[u8], i16),
    }

    fn agrees<Ours: Message + PartialEq>(versions: RangeInclusive<i16>) {
        let codec = Codec {
            name: std::any::type_name::<Ours>(),
            key: Ours::KEY,
            sample: |random, number| {
                let flexible = Ours::KEY.is_flexible(number);
                let (ours, mut bytes) =
                    (Ours::sample(random, Version { number, flexible }), vec![]);
                ours.encode(&mut bytes, number);
                let back = Ours::decode(&mut Reader::new(&bytes), number);
                assert!(back == Ok(ours), "{:?} v{number}: {bytes:?}", Ours::KEY);
                bytes
            },
            decode_untrusted: |bytes, version| {
                drop(Ours::decode_untrusted(&mut Reader::new(bytes), version));
            },
        };
        versions.for_each(|version| codec.check(version));
    }

    impl Codec {
        /// Checks a version against an independent codec, which must decode Weir's bytes and encode
        /// them identically. Also checks that truncated or corrupt bytes never panic.
        fn check(&self, version: i16) {
            for seed in 0..30 {
                let mut random = random(seed);
                let bytes = (self.sample)(&mut random, version);
                let theirs = self.through_independent_codec(&bytes, version);
                assert_eq!(theirs.as_ref(), Ok(&bytes), "{} v{version} seed {seed}", self.name);
                for _ in 0..20 {
                    let mut corrupt = bytes.clone();
                    corrupt.truncate(random() as usize % (bytes.len() + 1));
                    if !corrupt.is_empty() {
                        let at = random() as usize % corrupt.len();
                        corrupt[at] = random() as u8;
                    }
                    self.assert_memory_is_bounded(&corrupt, version);
                }
                // A few inputs are large enough that the fixed memory allowance is negligible.
                let elements_max = if seed < 3 { 400_000 } else { 2_000 };
                self.assert_memory_is_bounded(&grown(&bytes, elements_max, &mut random), version);
            }
        }

        fn through_independent_codec(&self, bytes: &[u8], version: i16) -> Result<Vec<u8>, String> {
            let key = (self.key as i16).try_into().unwrap();
            let (mut input, mut output) = (bytes.to_vec().into(), Default::default());
            let encoded = if self.name.ends_with("Request") {
                RequestKind::decode(key, &mut input, version)
                    .and_then(|request| request.encode(&mut output, version))
            } else {
                ResponseKind::decode(key, &mut input, version)
                    .and_then(|response| response.encode(&mut output, version))
            };
            encoded.map_err(|error| error.to_string())?;
            input.is_empty().then(|| output.to_vec()).ok_or_else(|| "bytes are left".to_owned())
        }

        /// Asserts that decoding untrusted bytes stays within the memory bound, whatever counts
        /// they declare.
        fn assert_memory_is_bounded(&self, bytes: &[u8], version: i16) {
            let ((), peak) =
                runtime::allocations::peak_bytes_of(|| (self.decode_untrusted)(bytes, version));
            let allowed = 4 * bytes.len() + model::limits::DECODE_BYTES_FREE;
            assert!(peak <= allowed, "{} v{version}: {peak} for {} bytes", self.name, bytes.len());
        }
    }

    #[test]
    fn every_message_agrees_with_an_independent_codec() {
        agrees::<ApiVersionsRequest>(0..=4);
        agrees::<ApiVersionsResponse>(0..=4);
        agrees::<MetadataRequest>(0..=13);
        agrees::<MetadataResponse>(0..=13);
        agrees::<ListOffsetsRequest>(1..=10);
        agrees::<ListOffsetsResponse>(1..=10);
        agrees::<FindCoordinatorRequest>(0..=6);
        agrees::<FindCoordinatorResponse>(0..=6);
        agrees::<CreateTopicsRequest>(2..=7);
        agrees::<CreateTopicsResponse>(2..=7);
        agrees::<DeleteTopicsRequest>(1..=6);
        agrees::<DeleteTopicsResponse>(1..=6);
        agrees::<DeleteRecordsRequest>(0..=2);
        agrees::<DeleteRecordsResponse>(0..=2);
        agrees::<OffsetForLeaderEpochRequest>(2..=4);
        agrees::<OffsetForLeaderEpochResponse>(2..=4);
        agrees::<DescribeConfigsRequest>(1..=4);
        agrees::<DescribeConfigsResponse>(1..=4);
        agrees::<CreatePartitionsRequest>(0..=3);
        agrees::<CreatePartitionsResponse>(0..=3);
        agrees::<DescribeClusterRequest>(0..=2);
        agrees::<DescribeClusterResponse>(0..=2);
    }

    #[test]
    fn group_messages_agree_with_an_independent_codec() {
        agrees::<JoinGroupRequest>(0..=9);
        agrees::<JoinGroupResponse>(0..=9);
        agrees::<SyncGroupRequest>(0..=5);
        agrees::<SyncGroupResponse>(0..=5);
        agrees::<HeartbeatRequest>(0..=4);
        agrees::<HeartbeatResponse>(0..=4);
        agrees::<LeaveGroupRequest>(0..=5);
        agrees::<LeaveGroupResponse>(0..=5);
        agrees::<OffsetCommitRequest>(2..=9);
        agrees::<OffsetCommitResponse>(2..=9);
        agrees::<OffsetFetchRequest>(1..=9);
        agrees::<OffsetFetchResponse>(1..=9);
        agrees::<DescribeGroupsRequest>(0..=6);
        agrees::<DescribeGroupsResponse>(0..=6);
        agrees::<ListGroupsRequest>(0..=5);
        agrees::<ListGroupsResponse>(0..=5);
        agrees::<DeleteGroupsRequest>(0..=2);
        agrees::<DeleteGroupsResponse>(0..=2);
        agrees::<OffsetDeleteRequest>(0..=0);
        agrees::<OffsetDeleteResponse>(0..=0);
        agrees::<ConsumerGroupHeartbeatRequest>(0..=1);
        agrees::<ConsumerGroupHeartbeatResponse>(0..=1);
        agrees::<ConsumerGroupDescribeRequest>(0..=1);
        agrees::<ConsumerGroupDescribeResponse>(0..=1);
    }

    /// The independent codec supports the versions of Kafka 4.1. `share_messages_of_later_versions`
    /// covers the newer ones.
    #[test]
    fn share_messages_agree_with_an_independent_codec() {
        agrees::<ShareGroupHeartbeatRequest>(1..=1);
        agrees::<ShareGroupHeartbeatResponse>(1..=1);
        agrees::<ShareGroupDescribeRequest>(1..=1);
        agrees::<ShareGroupDescribeResponse>(1..=1);
        agrees::<ShareFetchRequest>(1..=1);
        agrees::<ShareFetchResponse>(1..=1);
        agrees::<ShareAcknowledgeRequest>(1..=1);
        agrees::<ShareAcknowledgeResponse>(1..=1);
        agrees::<DescribeShareGroupOffsetsRequest>(0..=0);
        agrees::<DescribeShareGroupOffsetsResponse>(0..=0);
        agrees::<AlterShareGroupOffsetsRequest>(0..=0);
        agrees::<AlterShareGroupOffsetsResponse>(0..=0);
        agrees::<DeleteShareGroupOffsetsRequest>(0..=0);
        agrees::<DeleteShareGroupOffsetsResponse>(0..=0);
        agrees::<InitializeShareGroupStateRequest>(0..=0);
        agrees::<InitializeShareGroupStateResponse>(0..=0);
        agrees::<ReadShareGroupStateRequest>(0..=0);
        agrees::<ReadShareGroupStateResponse>(0..=0);
        agrees::<WriteShareGroupStateRequest>(0..=0);
        agrees::<WriteShareGroupStateResponse>(0..=0);
        agrees::<DeleteShareGroupStateRequest>(0..=0);
        agrees::<DeleteShareGroupStateResponse>(0..=0);
        agrees::<ReadShareGroupStateSummaryRequest>(0..=0);
        agrees::<ReadShareGroupStateSummaryResponse>(0..=0);
    }

    /// The independent codec lacks these versions, so this test checks the bytes of their new
    /// fields directly.
    #[test]
    fn share_messages_of_later_versions() {
        fn bytes_of(message: &impl Message, version: i16) -> Vec<u8> {
            let mut bytes = Vec::new();
            message.encode(&mut bytes, version);
            bytes
        }
        let fetch = ShareFetchRequest {
            batch_size: 7,
            share_acquire_mode: 1,
            is_renew_ack: true,
            ..Default::default()
        };
        let head = bytes_of(&fetch, 1).len() - 3;
        assert_eq!(bytes_of(&fetch, 2)[head - 4..], *b"\0\0\0\x07\x01\x01\x01\x01\0");
        let reported = ShareAcknowledgeRequest { is_renew_ack: true, ..Default::default() };
        assert_eq!(bytes_of(&reported, 2), *b"\0\0\0\0\0\0\x01\x01\0");
        let response =
            ShareAcknowledgeResponse { acquisition_lock_timeout_ms: 5, ..Default::default() };
        assert_eq!(bytes_of(&response, 2), *b"\0\0\0\0\0\0\0\0\0\0\x05\x01\x01\0");
        let partition = ShareOffsetsPartition { start_offset: 2, lag: 3, ..Default::default() };
        let version = |number| Version { number, flexible: true };
        let mut bytes = Vec::new();
        partition.write(&mut bytes, version(1));
        assert_eq!(bytes[12..24], *b"\0\0\0\0\0\0\0\0\0\0\0\x03");
        let partition = WriteStatePartition { delivery_complete_count: 9, ..Default::default() };
        let mut bytes = Vec::new();
        partition.write(&mut bytes, version(1));
        assert_eq!(bytes[20..], *b"\0\0\0\x09\x01\0");
        let partition = StateSummaryPartition { delivery_complete_count: 9, ..Default::default() };
        let mut bytes = Vec::new();
        partition.write(&mut bytes, version(1));
        assert_eq!(bytes[bytes.len() - 5..], *b"\0\0\0\x09\0");
    }

    /// The independent codec lacks these messages, so the expected bytes are those that Kafka 4.4
    /// writes.
    #[test]
    fn streams_messages_are_as_kafka_writes_them() {
        fn check<T: Message + std::fmt::Debug + PartialEq>(
            version: i16,
            hex: &str,
            has: &dyn Fn(&T),
        ) {
            let hex = hex.replace(' ', "");
            let digits = (0..hex.len()).step_by(2);
            let bytes: Vec<u8> =
                digits.map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect();
            let mut reader = Reader::new(&bytes);
            let message = T::decode(&mut reader, version).unwrap();
            assert!(reader.rest().is_empty());
            has(&message);
            let mut again = Vec::new();
            message.encode(&mut again, version);
            assert_eq!(again, bytes);
        }
        let request = "0267 026d 00000007 00000002 0269 0272 0000012c 01 00000005 02 0230 02 03696e 01 \
            02 046c6f67 00000000 ffff 02 026b 0276 00 00 02 046f7574 02 04726570 00000003 0001 01 00 \
            02 02 0000 01 02 0000 00 00 00 02 0230 03 00000001 00000002 00 01 00 0270 01 0268 fde8 00 \
            02 026b 0276 00 02 0230 00000001 0000000000000009 00 01 01 00";
        check(1, request, &|request: &StreamsGroupHeartbeatRequest| {
            let topology = request.topology.as_ref().unwrap();
            assert_eq!(
                (topology.epoch, topology.subtopologies[0].copartition_groups.len()),
                (5, 1)
            );
            assert!(request.warmup_tasks.is_none() && request.standby_tasks == Some(Vec::new()));
            assert_eq!(request.user_endpoint.as_ref().unwrap().port, 65_000);
            assert!(request.shutdown_application);
        });
        let response = "00000000 0003 0265 026d 00000007 00001388 00000008 0000ea60 02 03 0264 00 \
            02 0230 02 00000001 00 00 00 00000004 02 0268 fde8 00 02 03696e 02 00000001 00 01 00 00";
        check(0, response, &|response: &StreamsGroupHeartbeatResponse| {
            assert_eq!(response.acceptable_recovery_lag_of_v0, 8);
        });
        let response = "00000000 0003 0265 026d 00000007 00001388 0000ea60 0000000000000008 02 03 0264 00 \
            02 0230 02 00000001 00 00 00 01 00000004 02 0268 fde8 00 02 03696e 02 00000001 00 01 00 00";
        check(1, response, &|response: &StreamsGroupHeartbeatResponse| {
            assert_eq!(response.acceptable_recovery_lag, 8);
            assert!(response.topology_description_required);
        });
        let groups = "00000000 02 0000 00 0267 07537461626c65 00000008 00000007 01 00000005 02 0230 02 03696e \
            02 046f7574 02 046c6f67 00000002 0001 02 026b 0276 00 00 01 00 00 02 026d 00000007 00 0272 0263 \
            032f68 00000005 0270 01 0268 fde8 00 02 026b 0276 00 02 0230 00000001 0000000000000009 00 01 \
            02 0230 02 00000001 00 01 01 00 01 01 01 00 00 00 80000000 00 00";
        check(0, groups, &|response: &StreamsGroupDescribeResponse| {
            let group = &response.groups[0];
            assert_eq!((&*group.group_state, group.assignment_epoch), ("Stable", 7));
            assert_eq!(group.members[0].assignment.active_tasks[0].partitions, [1]);
        });
    }

    #[test]
    fn offsets_name_topics_by_id_since_version_10() {
        // The independent codec supports only versions up to 9.
        let partition =
            OffsetCommitPartition { partition_index: 1, committed_offset: 2, ..Default::default() };
        let topic = OffsetCommitTopic {
            name: "t".to_owned(),
            topic_id: TopicId([7; 16]),
            partitions: vec![partition],
        };
        let request = OffsetCommitRequest { topics: vec![topic], ..Default::default() };
        let of = |version| {
            let mut bytes = Vec::new();
            request.encode(&mut bytes, version);
            bytes
        };
        let (by_name, by_id) = (of(9), of(10));
        let head = b"\x01\xff\xff\xff\xff\x01\0\x02";
        assert_eq!(by_name.strip_prefix(head).unwrap()[..2], *b"\x02t");
        assert_eq!(by_id.strip_prefix(head).unwrap()[..16], [7; 16]);
        assert_eq!(by_name[head.len() + 2..], by_id[head.len() + 16..]);
    }

    #[test]
    fn transaction_messages_agree_with_an_independent_codec() {
        agrees::<InitProducerIdRequest>(0..=5);
        agrees::<InitProducerIdResponse>(0..=5);
        agrees::<AddPartitionsToTxnRequest>(0..=5);
        agrees::<AddPartitionsToTxnResponse>(0..=5);
        agrees::<AddOffsetsToTxnRequest>(0..=4);
        agrees::<AddOffsetsToTxnResponse>(0..=4);
        agrees::<EndTxnRequest>(0..=5);
        agrees::<EndTxnResponse>(0..=5);
        agrees::<WriteTxnMarkersRequest>(1..=1);
        agrees::<WriteTxnMarkersResponse>(1..=1);
        agrees::<TxnOffsetCommitRequest>(0..=5);
        agrees::<TxnOffsetCommitResponse>(0..=5);
    }

    #[test]
    fn admin_messages_agree_with_an_independent_codec() {
        agrees::<AlterConfigsRequest>(0..=2);
        agrees::<AlterConfigsResponse>(0..=2);
        agrees::<IncrementalAlterConfigsRequest>(0..=1);
        agrees::<IncrementalAlterConfigsResponse>(0..=1);
        agrees::<AlterReplicaLogDirsRequest>(1..=2);
        agrees::<AlterReplicaLogDirsResponse>(1..=2);
        agrees::<DescribeLogDirsRequest>(1..=4);
        agrees::<DescribeLogDirsResponse>(1..=4);
        agrees::<ElectLeadersRequest>(0..=2);
        agrees::<ElectLeadersResponse>(0..=2);
        agrees::<AlterPartitionReassignmentsRequest>(0..=1);
        agrees::<AlterPartitionReassignmentsResponse>(0..=1);
        agrees::<ListPartitionReassignmentsRequest>(0..=0);
        agrees::<ListPartitionReassignmentsResponse>(0..=0);
        agrees::<DescribeProducersRequest>(0..=0);
        agrees::<DescribeProducersResponse>(0..=0);
        agrees::<DescribeTransactionsRequest>(0..=0);
        agrees::<DescribeTransactionsResponse>(0..=0);
        agrees::<ListTransactionsRequest>(0..=2);
        agrees::<ListTransactionsResponse>(0..=2);
        agrees::<DescribeAclsRequest>(1..=3);
        agrees::<DescribeAclsResponse>(1..=3);
        agrees::<CreateAclsRequest>(1..=3);
        agrees::<CreateAclsResponse>(1..=3);
        agrees::<DeleteAclsRequest>(1..=3);
        agrees::<DeleteAclsResponse>(1..=3);
        agrees::<DescribeClientQuotasRequest>(0..=1);
        agrees::<DescribeClientQuotasResponse>(0..=1);
        agrees::<AlterClientQuotasRequest>(0..=1);
        agrees::<AlterClientQuotasResponse>(0..=1);
        agrees::<DescribeUserScramCredentialsRequest>(0..=0);
        agrees::<DescribeUserScramCredentialsResponse>(0..=0);
        agrees::<SaslHandshakeRequest>(0..=1);
        agrees::<SaslHandshakeResponse>(0..=1);
        agrees::<SaslAuthenticateRequest>(0..=2);
        agrees::<SaslAuthenticateResponse>(0..=2);
        agrees::<DescribeQuorumRequest>(0..=2);
        agrees::<DescribeQuorumResponse>(0..=2);
        agrees::<UnregisterBrokerRequest>(0..=0);
        agrees::<UnregisterBrokerResponse>(0..=0);
        agrees::<UpdateFeaturesRequest>(0..=2);
        agrees::<UpdateFeaturesResponse>(0..=2);
        agrees::<ListConfigResourcesRequest>(0..=1);
        agrees::<ListConfigResourcesResponse>(0..=1);
        agrees::<DescribeTopicPartitionsRequest>(0..=0);
        agrees::<DescribeTopicPartitionsResponse>(0..=0);
    }

    #[test]
    fn messages_of_controllers_agree_with_an_independent_codec() {
        agrees::<BrokerRegistrationRequest>(0..=4);
        agrees::<BrokerRegistrationResponse>(0..=4);
        agrees::<BrokerHeartbeatRequest>(0..=1);
        agrees::<BrokerHeartbeatResponse>(0..=1);
        agrees::<AlterPartitionRequest>(2..=3);
        agrees::<AlterPartitionResponse>(2..=3);
        agrees::<AllocateProducerIdsRequest>(0..=0);
        agrees::<AllocateProducerIdsResponse>(0..=0);
        agrees::<AssignReplicasToDirsRequest>(0..=0);
        agrees::<AssignReplicasToDirsResponse>(0..=0);
        agrees::<EnvelopeRequest>(0..=0);
        agrees::<EnvelopeResponse>(0..=0);
        agrees::<FetchSnapshotRequest>(0..=1);
        agrees::<FetchSnapshotResponse>(0..=1);
        agrees::<VoteRequest>(0..=2);
        agrees::<VoteResponse>(0..=2);
        agrees::<BeginQuorumEpochRequest>(0..=1);
        agrees::<BeginQuorumEpochResponse>(0..=1);
        agrees::<EndQuorumEpochRequest>(0..=1);
        agrees::<EndQuorumEpochResponse>(0..=1);
        agrees::<ControllerRegistrationRequest>(0..=0);
        agrees::<ControllerRegistrationResponse>(0..=0);
        agrees::<AddRaftVoterRequest>(0..=0);
        agrees::<AddRaftVoterResponse>(0..=0);
        agrees::<RemoveRaftVoterRequest>(0..=0);
        agrees::<RemoveRaftVoterResponse>(0..=0);
        agrees::<UpdateRaftVoterRequest>(0..=0);
        agrees::<UpdateRaftVoterResponse>(0..=0);
        agrees::<LogFetchRequest>(15..=17);
        agrees::<LogFetchResponse>(15..=17);
    }

    #[test]
    fn huge_array_count_is_rejected_before_allocation() {
        let bytes = [0x7f, 0xff, 0xff, 0xff];
        assert_eq!(MetadataRequest::decode(&mut Reader::new(&bytes), 1), Err(WireError::Count));
        let bytes = [0xff, 0xff, 0xff, 0xff, 0x0f];
        assert_eq!(MetadataRequest::decode(&mut Reader::new(&bytes), 9), Err(WireError::Count));
    }

    #[test]
    fn tiny_elements_cannot_exceed_the_decode_memory_bound() {
        let groups = |names: &[&str]| {
            let groups = names.iter().map(|name| (*name).to_owned()).collect();
            let mut bytes = Vec::new();
            DescribeGroupsRequest { groups, ..Default::default() }.encode(&mut bytes, 5);
            bytes
        };
        let read =
            |bytes: &[u8]| DescribeGroupsRequest::decode_untrusted(&mut Reader::new(bytes), 5);
        let empty = groups(&vec![""; 1 << 20]);
        assert_eq!(read(&empty), Err(WireError::Memory));
        let many = groups(&vec!["a-group-of-a-service"; 100_000]);
        assert_eq!(read(&many).unwrap().groups.len(), 100_000);
        assert_eq!(read(&groups(&["a"; 20_000])).unwrap().groups.len(), 20_000);
    }
}
