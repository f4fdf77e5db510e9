//! Fixed requests that precede the random ones: an ordinary request for every API, and a request
//! for every exception of differences.toml.

use super::group_requests::{
    PAYERS, record_member, record_producer, resolve_leave, resolve_member, resolve_producer,
    resolve_sync,
};
use super::newer_groups::{ONE_PARTITION, drop_idle};
use super::notation::{List, Literal, push_default};
use super::requests::{Generator, ProduceRequest, TestRequest, placeholder};
use crate::common::batch;
use model::{BatchBuilder, Compression, LeaderEpoch, TopicId};
use wire::messages::*;

fn orders() -> TopicId {
    placeholder("orders")
}

pub(crate) fn topology(source: &str) -> Topology {
    message!(Topology, { subtopologies: [{ subtopology_id: "0", source_topics: [source] }] })
}

impl Generator {
    /// Requests as well-behaved clients send them, at least one for each API that brokers serve.
    pub(crate) fn ordinary(&mut self) -> Vec<TestRequest> {
        let parts = [Self::of_topics, Self::of_groups, Self::of_newer_groups, Self::of_cluster];
        parts.iter().flat_map(|part| part(self)).collect()
    }

    fn of_topics(&mut self) -> Vec<TestRequest> {
        let mut all = requests! { self;
            7 CreateTopicsRequest CreateTopicsResponse { topics: [{ name: "orders", num_partitions: 1 }], timeout_ms: 10_000 };
            3 CreatePartitionsRequest CreatePartitionsResponse { topics: [{ name: "orders", count: 2 }], timeout_ms: 10_000 };
        };
        let produce = message!(ProduceRequest, { acks: 1, topic: "orders", partitions: [{ records: (batch(3, 10)) }] });
        all.push(produce.at(9));
        all.extend(requests! { self;
            17 LogFetchRequest LogFetchResponse { topics: [{ topic_id: (orders()), partitions: [{ partition_max_bytes: 1000 }] }] };
            12 MetadataRequest MetadataResponse { topics: [{ name: "orders" }] };
            0 DescribeTopicPartitionsRequest DescribeTopicPartitionsResponse { topics: [{ name: "orders" }] };
            9 ListOffsetsRequest ListOffsetsResponse { topics: [{ name: "orders", partitions: [{ timestamp: 1001 }] }] };
            4 OffsetForLeaderEpochRequest OffsetForLeaderEpochResponse { topics: [{ topic: "orders", partitions: [{}] }] }
                |r, side| r.topics[0].partitions[0].leader_epoch = Some(LeaderEpoch(side.first_epoch));
            2 DeleteRecordsRequest DeleteRecordsResponse { topics: [{ name: "orders", partitions: [{ offset: 1 }] }], timeout_ms: 10_000 };
            2 AlterConfigsRequest AlterConfigsResponse
                { resources: [{ resource_type: 2, resource_name: "orders", configs: [{ name: "retention.ms", value: "-1" }] }] };
            1 IncrementalAlterConfigsRequest IncrementalAlterConfigsResponse
                { resources: [{ resource_type: 2, resource_name: "orders", configs: [{ name: "flush.ms", value: "5" }] }] };
            4 DescribeConfigsRequest DescribeConfigsResponse { include_synonyms: true,
                resources: [{ resource_type: 2, resource_name: "orders", configuration_keys: ["retention.ms", "segment.ms"] }] };
            1 ListConfigResourcesRequest ListConfigResourcesResponse { resource_types: [2] };
            4 DescribeLogDirsRequest DescribeLogDirsResponse { topics: [{ topic: "orders", partitions: [0] }] };
            2 AlterReplicaLogDirsRequest AlterReplicaLogDirsResponse { dirs: [{ path: "/missing", topics: [{ topic: "orders", partitions: [0] }] }] };
            2 ElectLeadersRequest ElectLeadersResponse { topic_partitions: [{ topic: "orders", partitions: [0] }] };
            0 AlterPartitionReassignmentsRequest AlterPartitionReassignmentsResponse { topics: [{ name: "orders", partitions: [{ replicas: [1] }] }] };
            0 ListPartitionReassignmentsRequest ListPartitionReassignmentsResponse { topics: [{ name: "orders", partition_indexes: [0] }] };
            4 InitProducerIdRequest InitProducerIdResponse { transactional_id: "payer", transaction_timeout_ms: 900_000 } |_, _| {}, record_producer;
            3 AddPartitionsToTxnRequest AddPartitionsToTxnResponse
                { transactional_id: "payer", producer_id: (-7), producer_epoch: (-7), topics: [{ name: "orders", partitions: [1] }] }
                |r, side| resolve_producer("payer", &mut r.producer_id, &mut r.producer_epoch, side);
        });
        let produce = message!(ProduceRequest, { transactional_id: "payer", acks: (-1), topic: "orders", partitions: [{ partition: 1 }] });
        all.push(produce.at(9));
        all.extend(requests! { self;
            3 AddOffsetsToTxnRequest AddOffsetsToTxnResponse { transactional_id: "payer", producer_id: (-7), producer_epoch: (-7), group_id: PAYERS }
                |r, side| resolve_producer("payer", &mut r.producer_id, &mut r.producer_epoch, side);
            3 TxnOffsetCommitRequest TxnOffsetCommitResponse { transactional_id: "payer", group_id: PAYERS, producer_id: (-7),
                producer_epoch: (-7), topics: [{ name: "fixed-a", partitions: [{ committed_offset: 2 }] }] }
                |r, side| resolve_producer("payer", &mut r.producer_id, &mut r.producer_epoch, side);
            0 DescribeProducersRequest DescribeProducersResponse { topics: [{ name: "orders", partition_indexes: [1] }] };
            0 DescribeTransactionsRequest DescribeTransactionsResponse { transactional_ids: ["payer"] };
            1 ListTransactionsRequest ListTransactionsResponse {};
            3 EndTxnRequest EndTxnResponse { transactional_id: "payer", producer_id: (-7), producer_epoch: (-7), committed: true }
                |r, side| resolve_producer("payer", &mut r.producer_id, &mut r.producer_epoch, side);
            1 WriteTxnMarkersRequest WriteTxnMarkersResponse { markers: [{ producer_id: 5_000_000, topics: [{ name: "orders", partition_indexes: [0] }] }] };
        });
        all
    }

    fn of_groups(&mut self) -> Vec<TestRequest> {
        requests! { self;
            4 FindCoordinatorRequest FindCoordinatorResponse { coordinator_keys: ["billing"] };
            0 JoinGroupRequest JoinGroupResponse
                { group_id: "billing", session_timeout_ms: 1_800_000, protocol_type: "connect", protocols: [{ name: "range", metadata: [1] }] }
                |_, _| {}, record_member;
            4 SyncGroupRequest SyncGroupResponse
                { group_id: "billing", generation_id: 1, member_id: "own", assignments: [{ member_id: "own", assignment: [2] }] } resolve_sync;
            4 HeartbeatRequest HeartbeatResponse { group_id: "billing", generation_id: 1, member_id: "own" }
                |r, side| resolve_member("billing", &mut r.member_id, &mut r.generation_id, side);
            8 OffsetCommitRequest OffsetCommitResponse
                { group_id: "billing", generation_id: 1, member_id: "own", topics: [{ name: "orders", partitions: [{ committed_offset: 2 }] }] }
                |r, side| resolve_member("billing", &mut r.member_id, &mut r.generation_id, side);
            8 OffsetFetchRequest OffsetFetchResponse { groups: [{ group_id: "billing", topics: [{ name: "orders", partition_indexes: [0] }] }] };
            5 DescribeGroupsRequest DescribeGroupsResponse { groups: ["billing"] };
            4 ListGroupsRequest ListGroupsResponse {};
            5 LeaveGroupRequest LeaveGroupResponse { group_id: "billing", members: [{ member_id: "own" }] } resolve_leave;
            0 OffsetDeleteRequest OffsetDeleteResponse { group_id: "billing", topics: [{ name: "orders", partitions: [{}] }] };
            2 DeleteGroupsRequest DeleteGroupsResponse { groups_names: ["billing"] };
        }
    }

    fn of_newer_groups(&mut self) -> Vec<TestRequest> {
        let fixed = placeholder("fixed-a");
        requests! { self;
            1 ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse { group_id: "readers", member_id: "m",
                rebalance_timeout_ms: 1_800_000, subscribed_topic_names: ["fixed-a"], topic_partitions: [] };
            1 ConsumerGroupDescribeRequest ConsumerGroupDescribeResponse { group_ids: ["readers"] };
            1 StreamsGroupHeartbeatRequest StreamsGroupHeartbeatResponse { group_id: "counters", member_id: "m", rebalance_timeout_ms: 1_800_000,
                topology: (topology(ONE_PARTITION)), active_tasks: [], standby_tasks: [], warmup_tasks: [], process_id: "p", client_tags: [] };
            1 StreamsGroupDescribeRequest StreamsGroupDescribeResponse { group_ids: ["counters"] };
            0 StreamsGroupTopologyDescriptionUpdateRequest StreamsGroupTopologyDescriptionUpdateResponse { group_id: "counters", member_id: "m" };
            0 AlterShareGroupOffsetsRequest AlterShareGroupOffsetsResponse
                { group_id: "sharers", topics: [{ topic_name: "orders", partitions: [{ start_offset: 1 }] }] };
            1 DescribeShareGroupOffsetsRequest DescribeShareGroupOffsetsResponse
                { groups: [{ group_id: "sharers", topics: [{ topic_name: "orders", partitions: [0] }] }] };
            0 DeleteShareGroupOffsetsRequest DeleteShareGroupOffsetsResponse { group_id: "sharers", topics: [{ topic_name: "orders" }] };
            1 ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse { group_id: "sharers", member_id: "m", subscribed_topic_names: ["fixed-a"] };
            1 ShareGroupDescribeRequest ShareGroupDescribeResponse { group_ids: ["sharers"] };
            1 ShareFetchRequest ShareFetchResponse
                { group_id: "sharers", member_id: "m", max_records: 1, batch_size: 1, topics: [{ topic_id: fixed, partitions: [{}] }] } |_, _| {}, drop_idle;
            1 ShareFetchRequest ShareFetchResponse { group_id: "sharers", member_id: "m", share_session_epoch: 1, max_records: 1, batch_size: 1 } |_, _| {}, drop_idle;
            1 ShareAcknowledgeRequest ShareAcknowledgeResponse { group_id: "sharers", member_id: "m", share_session_epoch: (-1) };
            1 ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse { group_id: "sharers", member_id: "m", member_epoch: (-1) };
            0 InitializeShareGroupStateRequest InitializeShareGroupStateResponse
                { group_id: "stored", topics: [{ topic_id: fixed, partitions: [{ state_epoch: 1, start_offset: 0 }] }] };
            0 ReadShareGroupStateRequest ReadShareGroupStateResponse { group_id: "stored", topics: [{ topic_id: fixed, partitions: [{}] }] }
                |r, side| r.topics[0].partitions[0].leader_epoch = side.first_epoch;
            1 WriteShareGroupStateRequest WriteShareGroupStateResponse
                { group_id: "stored", topics: [{ topic_id: fixed, partitions: [{ state_epoch: 1, start_offset: 2, delivery_complete_count: 0 }] }] }
                |r, side| r.topics[0].partitions[0].leader_epoch = side.first_epoch;
            1 ReadShareGroupStateSummaryRequest ReadShareGroupStateSummaryResponse { group_id: "stored", topics: [{ topic_id: fixed, partitions: [{}] }] };
            0 DeleteShareGroupStateRequest DeleteShareGroupStateResponse { group_id: "stored", topics: [{ topic_id: fixed, partitions: [{}] }] };
        }
    }

    fn of_cluster(&mut self) -> Vec<TestRequest> {
        requests! { self;
            0 ApiVersionsRequest ApiVersionsResponse {};
            2 DescribeClusterRequest DescribeClusterResponse {};
            0 DescribeQuorumRequest DescribeQuorumResponse { topics: [{ topic_name: METADATA_TOPIC, partitions: [{}] }] };
            1 UpdateFeaturesRequest UpdateFeaturesResponse
                { timeout_ms: 10_000, feature_updates: [{ feature: "transaction.version", max_version_level: 2 }], validate_only: true };
            3 CreateAclsRequest CreateAclsResponse { creations: [{ resource_type: 2, resource_name: "orders", resource_pattern_type: 3,
                principal: "User:ann", host: "*", operation: 3, permission_type: 3 }] };
            3 DescribeAclsRequest DescribeAclsResponse { resource_type_filter: 1, pattern_type_filter: 1, operation: 1, permission_type: 1 };
            3 DeleteAclsRequest DeleteAclsResponse { filters: [{ resource_type_filter: 1, pattern_type_filter: 1, operation: 1, permission_type: 1 }] };
            1 AlterClientQuotasRequest AlterClientQuotasResponse { entries: [{ entity: [{ entity_type: "user", entity_name: "ann" }], ops: [{ key: "producer_byte_rate" }] }] }
                |r, _| r.entries[0].ops[0].value_bits = 1000.0_f64.to_bits() as i64;
            0 AlterUserScramCredentialsRequest AlterUserScramCredentialsResponse
                { upsertions: [{ name: "ann", mechanism: 1, iterations: 4096, salt: [1], salted_password: (vec![2_u8; 32]) }] };
            1 DescribeClientQuotasRequest DescribeClientQuotasResponse {};
            0 DescribeUserScramCredentialsRequest DescribeUserScramCredentialsResponse { users: [{ name: "ann" }] };
            6 DeleteTopicsRequest DeleteTopicsResponse { topics: [{ name: "orders" }], timeout_ms: 10_000 };
            // A single node on a plaintext listener refuses the remaining requests.
            1 SaslHandshakeRequest SaslHandshakeResponse { mechanism: "PLAIN" };
            2 SaslAuthenticateRequest SaslAuthenticateResponse {};
            3 CreateDelegationTokenRequest CreateDelegationTokenResponse {};
            2 RenewDelegationTokenRequest RenewDelegationTokenResponse {};
            2 ExpireDelegationTokenRequest ExpireDelegationTokenResponse {};
            3 DescribeDelegationTokenRequest DescribeDelegationTokenResponse {};
            0 UnregisterBrokerRequest UnregisterBrokerResponse { broker_id: 9 };
            0 UnregisterControllerRequest UnregisterControllerResponse { controller_id: 9 };
            0 AddRaftVoterRequest AddRaftVoterResponse { voter_id: 9, voter_directory_id: (model::DirectoryId([7; 16])), timeout_ms: 1000,
                listeners: [{ name: "CONTROLLER", host: "127.0.0.1" }] };
            0 RemoveRaftVoterRequest RemoveRaftVoterResponse { voter_id: 9, voter_directory_id: (model::DirectoryId([7; 16])) };
        }
    }

    /// One request for each exception that needs no ACLs, unless an ordinary request shows it.
    pub(crate) fn exceptional(&mut self) -> Vec<TestRequest> {
        let parts = [
            Self::exceptional_for_topics,
            Self::exceptional_for_groups,
            Self::exceptional_for_shares,
        ];
        parts.iter().flat_map(|part| part(self)).collect()
    }

    fn exceptional_for_topics(&mut self) -> Vec<TestRequest> {
        let mut all = requests! { self;
            4 CreateTopicsRequest CreateTopicsResponse { topics: [{ name: "x.y" }, { name: "x_y" }], timeout_ms: 10_000 };
            7 CreateTopicsRequest CreateTopicsResponse { topics: [{ name: "tiny" }], timeout_ms: 10_000, validate_only: true };
            7 CreateTopicsRequest CreateTopicsResponse { timeout_ms: 10_000,
                topics: [{ name: "tiny", configs: [{ name: "retention.ms", value: " 5 " }, { name: "max.message.bytes", value: "1" },
                    { name: "min.cleanable.dirty.ratio", value: "1" }, { name: "preallocate", value: "TRUE" }] }] };
            2 AlterConfigsRequest AlterConfigsResponse
                { resources: [{ resource_type: 2, resource_name: "tiny" }, { resource_type: 2, resource_name: "tiny" }] };
            4 AddPartitionsToTxnRequest AddPartitionsToTxnResponse { transactions: [{ transactional_id: "payer", topics: [{ name: "tiny", partitions: [0, 9] }] }] };
            4 DescribeConfigsRequest DescribeConfigsResponse { resources: [{ resource_type: 2, resource_name: "__consumer_offsets" }], include_synonyms: true };
            4 DescribeConfigsRequest DescribeConfigsResponse
                { resources: [{ resource_type: 2, resource_name: "tiny" }, { resource_type: 2, resource_name: "tiny" }] };
            4 DescribeConfigsRequest DescribeConfigsResponse
                { resources: [{ resource_type: 2, resource_name: "missing" }, { resource_type: 3, resource_name: "tiny" }] };
            1 IncrementalAlterConfigsRequest IncrementalAlterConfigsResponse
                { resources: [{ resource_type: 2, resource_name: "tiny" }, { resource_type: 2, resource_name: "tiny" }] };
            1 IncrementalAlterConfigsRequest IncrementalAlterConfigsResponse { validate_only: true,
                resources: [{ resource_type: 2, resource_name: "tiny", configs: [{ name: "flush.ms", config_operation: 4, value: "5" }] }] };
            6 DeleteTopicsRequest DeleteTopicsResponse { topics: [{}, {}], timeout_ms: 10_000 };
            0 DescribeTopicPartitionsRequest DescribeTopicPartitionsResponse { topics: [{ name: "" }] };
            10 MetadataRequest MetadataResponse { topics: [{ topic_id: (orders()), name: "" }], include_cluster_authorized_operations: true };
            17 LogFetchRequest LogFetchResponse { topics: [{ topic_id: (orders()), partitions: [{}] }] };
            0 DescribeTransactionsRequest DescribeTransactionsResponse { transactional_ids: ["payer", "payer"] };
        };
        let mut builder = BatchBuilder::default();
        builder.begin(1_000);
        builder.push(1_000, None, Some(&[0; 1_000]), &[]);
        let zstd = builder.finish(Compression::Zstd).to_vec();
        for topic in ["tiny", "__consumer_offsets"] {
            all.push(message!(ProduceRequest, { acks: 1, topic: topic, partitions: [{ is_zstd: true, records: (zstd.clone()) }] }).at(6));
        }
        let mut misplaced = batch(1, 1);
        misplaced[7] = 1;
        all.push(message!(ProduceRequest, { acks: 2, topic: "fixed-a", partitions: [{ records: misplaced }] }).at(9));
        all
    }

    fn exceptional_for_groups(&mut self) -> Vec<TestRequest> {
        requests! { self;
            5 DescribeGroupsRequest DescribeGroupsResponse { groups: [PAYERS, PAYERS] };
            8 OffsetFetchRequest OffsetFetchResponse { groups: [{ group_id: PAYERS }, { group_id: PAYERS }] };
            1 ConsumerGroupDescribeRequest ConsumerGroupDescribeResponse { group_ids: ["readers", "readers"] };
            1 ShareGroupDescribeRequest ShareGroupDescribeResponse { group_ids: ["sharers", "sharers"] };
            1 StreamsGroupDescribeRequest StreamsGroupDescribeResponse { group_ids: ["counters", "counters"] };
            5 JoinGroupRequest JoinGroupResponse { group_id: "refused", session_timeout_ms: 1_800_000 };
            8 OffsetCommitRequest OffsetCommitResponse { group_id: "refused",
                topics: [{ name: "fixed-a", partitions: [{ committed_metadata: ("m".repeat(4097).as_str()) }] }] };
            // A pending member leaves a stable group.
            5 JoinGroupRequest JoinGroupResponse { group_id: "left", session_timeout_ms: 1_800_000, rebalance_timeout_ms: 1_800_000,
                group_instance_id: "i", protocol_type: "connect", protocols: [{ name: "range" }] }
                |_, _| {}, record_member;
            4 SyncGroupRequest SyncGroupResponse { group_id: "left", generation_id: 1, member_id: "own" } resolve_sync;
            5 JoinGroupRequest JoinGroupResponse { group_id: "left", session_timeout_ms: 1_800_000, protocol_type: "connect", protocols: [{ name: "range" }] }
                |_, _| {}, record_member;
            5 LeaveGroupRequest LeaveGroupResponse { group_id: "left", members: [{ member_id: "own" }] } resolve_leave;
            5 LeaveGroupRequest LeaveGroupResponse { group_id: "left", members: [{ group_instance_id: "i" }] };
            // A second member raises the epoch of the first, whose partitions stay the same.
            1 ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse { group_id: "readers", member_id: "n",
                rebalance_timeout_ms: 1_800_000, subscribed_topic_names: ["missing"], topic_partitions: [] };
            1 ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse { group_id: "readers", member_id: "m" }
                |r, side| r.member_epoch = side.first_group_epoch;
            1 ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse
                { group_id: "readers", member_id: "n", rebalance_timeout_ms: 1_800_000, subscribed_topic_names: ["missing"] };
            1 StreamsGroupHeartbeatRequest StreamsGroupHeartbeatResponse { group_id: "counters", member_id: "o", rebalance_timeout_ms: 1_800_000,
                topology: (topology(ONE_PARTITION)), active_tasks: [], standby_tasks: [], warmup_tasks: [], process_id: "p", client_tags: [] };
            0 StreamsGroupHeartbeatRequest StreamsGroupHeartbeatResponse { group_id: "counters", member_id: "m", member_epoch: 2 };
            1 StreamsGroupHeartbeatRequest StreamsGroupHeartbeatResponse { group_id: "counters", member_id: "n", rebalance_timeout_ms: 1_800_000,
                topology: (Topology { epoch: -1, ..topology(ONE_PARTITION) }), active_tasks: [], standby_tasks: [], warmup_tasks: [], process_id: "p", client_tags: [] };
        }
    }

    fn exceptional_for_shares(&mut self) -> Vec<TestRequest> {
        let [fixed, unread, missing] = ["fixed-a", "fixed-b", "missing"].map(placeholder);
        requests! { self;
            1 ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse { group_id: "idle", member_id: "m", subscribed_topic_names: ["missing"] };
            1 ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse { group_id: "idle", member_id: "n", subscribed_topic_names: ["missing"] };
            1 ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse { group_id: "idle", member_id: "m" } |r, side| r.member_epoch = side.first_group_epoch;
            1 ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse { group_id: "new", member_id: "m", subscribed_topic_names: ["fixed-a"] };
            1 DescribeShareGroupOffsetsRequest DescribeShareGroupOffsetsResponse
                { groups: [{ group_id: "missing", topics: [{ topic_name: "fixed-a", partitions: [0] }] }] };
            1 DescribeShareGroupOffsetsRequest DescribeShareGroupOffsetsResponse
                { groups: [{ group_id: "sharers", topics: [{ topic_name: "fixed-a", partitions: [(-1)] }] }] };
            0 DeleteShareGroupOffsetsRequest DeleteShareGroupOffsetsResponse { group_id: "sharers", topics: [{ topic_name: "tiny" }] };
            1 ShareFetchRequest ShareFetchResponse { group_id: "", member_id: "m", share_session_epoch: 1, max_records: 1, batch_size: 1 };
            1 ShareFetchRequest ShareFetchResponse { group_id: "sharers", member_id: "m", max_records: 1, batch_size: 1,
                topics: [{ topic_id: missing, partitions: [{}] }, { topic_id: fixed, partitions: [{ partition_index: 99 }] }] } |_, _| {}, drop_idle;
            1 ShareFetchRequest ShareFetchResponse { group_id: "sharers", member_id: "m", share_session_epoch: 1, max_records: 1, batch_size: 1,
                topics: [{ topic_id: missing, partitions: [{ partition_index: 1 }] }] } |_, _| {}, drop_idle;
            1 ShareAcknowledgeRequest ShareAcknowledgeResponse
                { group_id: "sharers", member_id: "m", share_session_epoch: 2, topics: [{ topic_id: missing, partitions: [{}] }] };
            1 ShareAcknowledgeRequest ShareAcknowledgeResponse { group_id: "sharers", member_id: "m", share_session_epoch: 3,
                topics: [{ topic_id: unread, partitions: [{ acknowledgement_batches: [{ acknowledge_types: [1] }] }] }] };
            1 ShareFetchRequest ShareFetchResponse { group_id: "sharers", member_id: "m", share_session_epoch: 4, max_records: 1, batch_size: 1,
                topics: [{ topic_id: unread, partitions: [{ acknowledgement_batches: [{ acknowledge_types: [1] }] }] }] } |_, _| {}, drop_idle;
            1 ShareFetchRequest ShareFetchResponse { group_id: "sharers", member_id: "m", share_session_epoch: (-1),
                topics: [{ topic_id: missing, partitions: [{}] }] } |_, _| {}, drop_idle;
            1 ShareFetchRequest ShareFetchResponse { group_id: "sharers", member_id: "m", max_records: 1, batch_size: 1 };
            1 ShareFetchRequest ShareFetchResponse { group_id: "sharers", member_id: "m", share_session_epoch: (-1),
                topics: [{ topic_id: missing, partitions: [{ acknowledgement_batches: [{ acknowledge_types: [1] }] }] }] } |_, _| {}, drop_idle;
        }
    }

    /// One request for each exception of the pass with ACLs, from a user who has none.
    pub(crate) fn unauthorized(&mut self) -> Vec<TestRequest> {
        requests! { self;
            2 AlterConfigsRequest AlterConfigsResponse { resources: [{ resource_type: 2, resource_name: "a", configs: [{ name: "flush.ms" }] }] };
            1 IncrementalAlterConfigsRequest IncrementalAlterConfigsResponse { resources: [{ resource_type: 2, resource_name: "a", configs: [{ name: "flush.ms" }] }] };
            0 DescribeUserScramCredentialsRequest DescribeUserScramCredentialsResponse { users: [{ name: "ann" }] };
            0 DescribeUserScramCredentialsRequest DescribeUserScramCredentialsResponse {};
            2 AlterConfigsRequest AlterConfigsResponse
                { resources: [{ resource_type: 2, resource_name: "a", configs: [{ name: "flush.ms", value: "1" }, { name: "flush.ms", value: "1" }] }] };
            1 IncrementalAlterConfigsRequest IncrementalAlterConfigsResponse
                { resources: [{ resource_type: 2, resource_name: "a", configs: [{ name: "flush.ms", value: "1" }, { name: "flush.ms", value: "1" }] }] };
            6 DeleteTopicsRequest DeleteTopicsResponse { topics: [{ name: "a", topic_id: (orders()) }], timeout_ms: 10_000 };
            0 ListPartitionReassignmentsRequest ListPartitionReassignmentsResponse { topics: [{ name: "a", partition_indexes: [0] }] };
        }
    }
}
