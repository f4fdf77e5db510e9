//! Admin messages other than topic management: configs, log directories, leader elections,
//! reassignments, producers, transactions and features.

use super::transactions::TopicErrors;
use crate::message::{Message, TaggedFields};
use crate::primitives::{Field, Keyword, Reader, Version};
use crate::{ApiKey, WireError};
use model::{LeaderEpoch, TopicId};

message! {
    /// A config and its value. Null resets it to the default.
    AlterableConfig {
        name: String = String::new(), _,
        value: Option<String> = None, _,
    }
}
message! {
    /// A resource and its complete new set of configs. Type 2 is a topic, and 4 is a broker.
    AlterConfigsResource {
        resource_type: i8 = 0, _,
        resource_name: String = String::new(), _,
        configs: Vec<AlterableConfig> = Vec::new(), _,
    }
}
message! {
    /// Replaces all configs of each resource.
    AlterConfigsRequest of AlterConfigs {
        resources: Vec<AlterConfigsResource> = Vec::new(), _,
        validate_only: bool = false, _,
    }
}
message! {
    /// The result for one resource.
    AlterConfigsResourceResponse {
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        resource_type: i8 = 0, _,
        resource_name: String = String::new(), _,
    }
}
message! {
    /// The results by resource.
    AlterConfigsResponse of AlterConfigs {
        throttle_time_ms: i32 = 0, _,
        responses: Vec<AlterConfigsResourceResponse> = Vec::new(), _,
    }
}

message! {
    /// A change to one config. Operation 0 is set, 1 delete, 2 append, and 3 subtract (KIP-339).
    IncrementalConfig {
        name: String = String::new(), _,
        config_operation: i8 = 0, _,
        value: Option<String> = None, _,
    }
}
message! {
    /// A resource and the changes to its configs.
    IncrementalConfigsResource {
        resource_type: i8 = 0, _,
        resource_name: String = String::new(), _,
        configs: Vec<IncrementalConfig> = Vec::new(), _,
    }
}
message! {
    /// Changes the listed configs and leaves all others unchanged (KIP-339).
    IncrementalAlterConfigsRequest of IncrementalAlterConfigs {
        resources: Vec<IncrementalConfigsResource> = Vec::new(), _,
        validate_only: bool = false, _,
    }
}
message! {
    /// The results by resource.
    IncrementalAlterConfigsResponse of IncrementalAlterConfigs {
        throttle_time_ms: i32 = 0, _,
        responses: Vec<AlterConfigsResourceResponse> = Vec::new(), _,
    }
}

message! {
    /// A topic and some of its partitions.
    DescribableLogDirTopic {
        topic: String = String::new(), _,
        partitions: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// A log directory and the partitions to move into it.
    AlterReplicaLogDir {
        path: String = String::new(), _,
        topics: Vec<DescribableLogDirTopic> = Vec::new(), _,
    }
}
message! {
    /// Moves replicas between the log directories of the receiving broker (KIP-113).
    AlterReplicaLogDirsRequest of AlterReplicaLogDirs {
        dirs: Vec<AlterReplicaLogDir> = Vec::new(), _,
    }
}
message! {
    /// An error code for each partition, which says whether its move has started.
    AlterReplicaLogDirsResponse of AlterReplicaLogDirs {
        throttle_time_ms: i32 = 0, _,
        results: Vec<TopicErrors> = Vec::new(), _,
    }
}
message! {
    /// Requests the log directories and their replicas. Null topics mean all partitions.
    DescribeLogDirsRequest of DescribeLogDirs {
        topics: Option<Vec<DescribableLogDirTopic>> = None, _,
        // An extension of Weir, which other brokers ignore.
        with_health: bool = false, 2.. in 10_000,
        // With a timeout, the broker tests new connections to the other nodes. It may return the
        // outcomes of an earlier test of at most the given age.
        probe_ms: i32 = 0, 2.. in 10_001,
        probe_age_ms: i32 = 0, 2.. in 10_002,
    }
}
message! {
    /// The disk usage and lag of one replica.
    DescribeLogDirsPartition {
        partition_index: i32 = 0, _,
        partition_size: i64 = 0, _,
        offset_lag: i64 = 0, _,
        is_future_key: bool = false, _,
        // Only with `with_health`, from the leader of a tiered partition: the bytes in the object
        // store, and those that are not there yet, which are all that a new replica copies.
        remote_bytes: i64 = -1, 2.. in 10_000,
        pending_upload_bytes: i64 = -1, 2.. in 10_001,
    }
}
message! {
    /// A topic's partitions in one log directory.
    DescribeLogDirsTopic {
        name: String = String::new(), _,
        partitions: Vec<DescribeLogDirsPartition> = Vec::new(), _,
    }
}
message! {
    /// One directory of `log.dirs`. v4 adds the total and usable size of its file system (KIP-827).
    DescribeLogDirsResult {
        error_code: i16 = 0, _,
        log_dir: String = String::new(), _,
        topics: Vec<DescribeLogDirsTopic> = Vec::new(), _,
        total_bytes: i64 = -1, 4..,
        usable_bytes: i64 = -1, 4..,
        is_cordoned: bool = false, 5..,
        // Only with `with_health`: a write has failed for lack of space.
        is_full: bool = false, 2.. in 10_000,
    }
}
message! {
    /// Corrupt offsets that Weir's scrubber has found in a replica.
    CorruptOffsets {
        topic: String = String::new(), _,
        partition_index: i32 = 0, _,
        first_offset: i64 = 0, _,
        last_offset: i64 = 0, _,
    }
}
message! {
    /// The broker's log directories.
    DescribeLogDirsResponse of DescribeLogDirs {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, 3..,
        results: Vec<DescribeLogDirsResult> = Vec::new(), _,
        // Only with `with_health`, from a broker that scrubs.
        scrub_age_ms: i64 = -1, 2.. in 10_000,
        scrub_interval_ms: i64 = -1, 2.. in 10_001,
        corrupt: Vec<CorruptOffsets> = Vec::new(), 2.. in 10_002,
        // Only with `with_health`: the replicas that the broker cannot serve.
        offline: Vec<DescribableLogDirTopic> = Vec::new(), 2.. in 10_003,
        // Only with `with_health`: whether the broker has an object store, and why tiering is paused.
        has_store: bool = false, 2.. in 10_004,
        tiering_pause: String = String::new(), 2.. in 10_005,
        // Only with `with_health`: the topics of the whole cluster that the client may not describe.
        reports_hidden: bool = false, 2.. in 10_006,
        hidden: Vec<HiddenTopic> = Vec::new(), 2.. in 10_007,
        // Only with `probe_ms`: the outcomes, and why the node keeps the earlier content of a TLS file.
        connections: Vec<NodeConnection> = Vec::new(), 2.. in 10_008,
        tls_failure: String = String::new(), 2.. in 10_009,
        // Only with `with_health`: the SCRAM user with which this broker connects to other brokers.
        scram_user: String = String::new(), 2.. in 10_010,
        scram_mechanism: i8 = 0, 2.. in 10_011,
        // Only with `with_health`, from a broker in a cluster.
        broker_id: i32 = -1, 2.. in 10_012,
        // Only with `with_health`: one text for each finding.
        undecided_transactions: Vec<String> = Vec::<String>::new(), 2.. in 10_013,
        conflicting_defaults: Vec<String> = Vec::<String>::new(), 2.. in 10_014,
    }
}
message! {
    /// The outcome of a new connection from one node of a cluster to another.
    NodeConnection {
        from_id: i32 = -1, _,
        from_controller: bool = false, _,
        to_id: i32 = -1, _,
        to_controller: bool = false, _,
        address: String = String::new(), _,
        // Empty if the connection succeeded.
        error: String = String::new(), _,
        // Whether the peer responded, but TLS, SASL or authorization failed.
        is_rejected: bool = false, _,
        // How the peer's authorizer sees the connecting node, unless that is a super user.
        acl_principal: String = String::new(), _,
        acl_host: String = String::new(), _,
        // Why the peer, if it is only a controller, refuses a changed TLS file.
        tls_failure: String = String::new(), _,
        // Whether the peer is one of several voters, but its configuration names no other.
        names_no_controller: bool = false, 0.. in 10_000,
    }
}
message! {
    /// A topic that the ACLs remove from a client's metadata, and the brokers with its replicas.
    HiddenTopic {
        name: String = String::new(), _,
        brokers: Vec<i32> = Vec::new(), _,
    }
}

message! {
    /// A topic's partitions that need a leader election.
    ElectLeadersTopic {
        topic: String = String::new(), _,
        partitions: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// Triggers leader elections. From v1, election type 0 is preferred and 1 is unclean (KIP-460).
    /// Null means all partitions.
    ElectLeadersRequest of ElectLeaders {
        election_type: i8 = 0, 1..,
        topic_partitions: Option<Vec<ElectLeadersTopic>> = None, _,
        timeout_ms: i32 = 60_000, _,
    }
}
message! {
    /// The result for one partition.
    ElectLeadersPartitionResult {
        partition_id: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
message! {
    /// The results for a topic's partitions.
    ElectLeadersTopicResult {
        topic: String = String::new(), _,
        partition_result: Vec<ElectLeadersPartitionResult> = Vec::new(), _,
    }
}
message! {
    /// The results by topic.
    ElectLeadersResponse of ElectLeaders {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, 1..,
        replica_election_results: Vec<ElectLeadersTopicResult> = Vec::new(), _,
    }
}
impl ElectLeadersResponse {
    /// A response that fails the whole request. It also sets the error on each partition, because
    /// v0 has no top-level error code.
    #[must_use]
    pub fn refusing(request: &ElectLeadersRequest, error_code: i16) -> Self {
        let partition = |partition_id: &i32| ElectLeadersPartitionResult {
            partition_id: *partition_id,
            error_code,
            error_message: None,
        };
        let topic = |topic: &ElectLeadersTopic| ElectLeadersTopicResult {
            topic: topic.topic.clone(),
            partition_result: topic.partitions.iter().map(partition).collect(),
        };
        let replica_election_results =
            request.topic_partitions.iter().flatten().map(topic).collect();
        Self { error_code, replica_election_results, ..Default::default() }
    }
}

message! {
    /// A partition and its target replicas. Null cancels the reassignment.
    ReassignablePartition {
        partition_index: i32 = 0, _,
        replicas: Option<Vec<i32>> = None, _,
    }
}
message! {
    /// The requested partitions of a topic.
    ReassignableTopic {
        name: String = String::new(), _,
        partitions: Vec<ReassignablePartition> = Vec::new(), _,
    }
}
message! {
    /// Starts or cancels partition reassignments (KIP-455). v1 adds whether the replication factor
    /// may change (KIP-860).
    AlterPartitionReassignmentsRequest of AlterPartitionReassignments {
        timeout_ms: i32 = 60_000, _,
        allow_replication_factor_change: bool = true, 1..,
        topics: Vec<ReassignableTopic> = Vec::new(), _,
    }
}
message! {
    /// The result for one partition.
    ReassignablePartitionResponse {
        partition_index: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
message! {
    /// The results for a topic's partitions.
    ReassignableTopicResponse {
        name: String = String::new(), _,
        partitions: Vec<ReassignablePartitionResponse> = Vec::new(), _,
    }
}
message! {
    /// The results by topic.
    AlterPartitionReassignmentsResponse of AlterPartitionReassignments {
        throttle_time_ms: i32 = 0, _,
        allow_replication_factor_change: bool = true, 1..,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        responses: Vec<ReassignableTopicResponse> = Vec::new(), _,
    }
}
impl AlterPartitionReassignmentsResponse {
    /// A response that fails the whole request and each of its partitions.
    #[must_use]
    pub fn refusing(request: &AlterPartitionReassignmentsRequest, error_code: i16) -> Self {
        let partition = |one: &ReassignablePartition| ReassignablePartitionResponse {
            partition_index: one.partition_index,
            error_code,
            error_message: None,
        };
        let topic = |topic: &ReassignableTopic| ReassignableTopicResponse {
            name: topic.name.clone(),
            partitions: topic.partitions.iter().map(partition).collect(),
        };
        let responses = request.topics.iter().map(topic).collect();
        Self { error_code, responses, ..Default::default() }
    }
}

message! {
    /// The requested partitions of a topic.
    ReassignmentsTopic {
        name: String = String::new(), _,
        partition_indexes: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// Lists the reassignments in progress (KIP-455). Null topics mean all.
    ListPartitionReassignmentsRequest of ListPartitionReassignments {
        timeout_ms: i32 = 60_000, _,
        topics: Option<Vec<ReassignmentsTopic>> = None, _,
    }
}
message! {
    /// A partition whose reassignment is in progress.
    OngoingPartitionReassignment {
        partition_index: i32 = 0, _,
        replicas: Vec<i32> = Vec::new(), _,
        adding_replicas: Vec<i32> = Vec::new(), _,
        removing_replicas: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// A topic's reassignments in progress.
    OngoingTopicReassignment {
        name: String = String::new(), _,
        partitions: Vec<OngoingPartitionReassignment> = Vec::new(), _,
    }
}
message! {
    /// The reassignments in progress.
    ListPartitionReassignmentsResponse of ListPartitionReassignments {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        topics: Vec<OngoingTopicReassignment> = Vec::new(), _,
    }
}

message! {
    /// The partitions of a topic whose producers are requested.
    DescribeProducersTopic {
        name: String = String::new(), _,
        partition_indexes: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// Requests the active producers of partitions (KIP-664).
    DescribeProducersRequest of DescribeProducers {
        topics: Vec<DescribeProducersTopic> = Vec::new(), _,
    }
}
message! {
    /// The state of an idempotent or transactional producer in one partition.
    ProducerState {
        producer_id: i64 = 0, _,
        producer_epoch: i32 = 0, _,
        last_sequence: Option<i32> = None, _,
        last_timestamp: i64 = -1, _,
        coordinator_epoch: i32 = 0, _,
        current_txn_start_offset: Option<i64> = None, _,
    }
}
message! {
    /// A partition's producers.
    DescribeProducersPartition {
        partition_index: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        active_producers: Vec<ProducerState> = Vec::new(), _,
    }
}
message! {
    /// The results for a topic's partitions.
    DescribeProducersTopicResponse {
        name: String = String::new(), _,
        partitions: Vec<DescribeProducersPartition> = Vec::new(), _,
    }
}
message! {
    /// The results by topic.
    DescribeProducersResponse of DescribeProducers {
        throttle_time_ms: i32 = 0, _,
        topics: Vec<DescribeProducersTopicResponse> = Vec::new(), _,
    }
}

message! {
    /// Requests the state of transactional ids (KIP-664).
    DescribeTransactionsRequest of DescribeTransactions {
        transactional_ids: Vec<String> = Vec::new(), _,
    }
}
message! {
    /// A topic's partitions in a transaction.
    TransactionTopic {
        topic: String = String::new(), _,
        partitions: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// A transactional id's state.
    DescribedTransaction {
        error_code: i16 = 0, _,
        transactional_id: String = String::new(), _,
        transaction_state: Keyword = Keyword::default(), _,
        transaction_timeout_ms: i32 = 0, _,
        transaction_start_time_ms: Option<i64> = Some(0), _,
        producer_id: i64 = 0, _,
        producer_epoch: i16 = 0, _,
        topics: Vec<TransactionTopic> = Vec::new(), _,
    }
}
message! {
    /// The state of each requested transactional id.
    DescribeTransactionsResponse of DescribeTransactions {
        throttle_time_ms: i32 = 0, _,
        transaction_states: Vec<DescribedTransaction> = Vec::new(), _,
    }
}
message! {
    /// A transaction whose marker a partition's leader may have lost. With `is_likely`, the
    /// leader knows that its log has lost records. With `must_fence`, it has found no decision, and
    /// the coordinator retires the producer ID.
    DoubtedTransaction {
        topic: String = String::new(), _,
        partition_index: i32 = 0, _,
        producer_id: i64 = -1, _,
        producer_epoch: i16 = -1, _,
        previous_marker_ms: i64 = -1, _,
        last_batch_ms: i64 = -1, _,
        is_likely: bool = false, _,
        must_fence: bool = false, _,
    }
}
message! {
    /// The outcome of the doubted transaction at `index`: 0 if the coordinator will send the marker,
    /// 1 for a commit, 2 for an abort, and 3 if the decision is lost.
    TransactionOutcome {
        index: i32 = 0, _,
        outcome: i8 = 0, _,
        decided_ms: i64 = -1, _,
    }
}
message! {
    /// Lists transactional ids. An empty filter matches all. v1 adds a minimum duration (KIP-994),
    /// and v2 an id pattern (KIP-1152).
    ListTransactionsRequest of ListTransactions {
        state_filters: Vec<String> = Vec::new(), _,
        producer_id_filters: Vec<i64> = Vec::new(), _,
        duration_filter: i64 = -1, 1..,
        transactional_id_pattern: Option<String> = None, 2..,
        // An extension of Weir, which other coordinators ignore.
        doubted: Vec<DoubtedTransaction> = Vec::new(), 0.. in 10_001,
    }
}
message! {
    /// A transactional id with its producer id and state.
    ListedTransaction {
        transactional_id: String = String::new(), _,
        producer_id: i64 = 0, _,
        transaction_state: Keyword = Keyword::default(), _,
    }
}
message! {
    /// The transactional ids this broker coordinates.
    ListTransactionsResponse of ListTransactions {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        unknown_state_filters: Vec<String> = Vec::new(), _,
        transaction_states: Vec<ListedTransaction> = Vec::new(), _,
        // Only for `doubted`. `searched` lists partitions of `__transaction_state`.
        outcomes: Vec<TransactionOutcome> = Vec::new(), 0.. in 10_001,
        searched: Option<Vec<i32>> = None, 0.. in 10_002,
    }
}

message! {
    /// Lists the resources that have configs (KIP-1142). v0 lists client metrics resources. v1
    /// lists the given types, or all if the list is empty.
    ListConfigResourcesRequest of ListConfigResources {
        resource_types: Vec<i8> = Vec::new(), 1..,
    }
}
message! {
    /// A resource that has configs. Type 2 is a topic, 4 a broker, and 16 client metrics.
    ConfigResource {
        resource_name: String = String::new(), _,
        resource_type: i8 = 16, 1..,
    }
}
message! {
    /// The matching resources.
    ListConfigResourcesResponse of ListConfigResources {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        config_resources: Vec<ConfigResource> = Vec::new(), _,
    }
}

message! {
    /// The requested level of a feature. v1 replaces the downgrade flag with an upgrade type.
    FeatureUpdate {
        feature: String = String::new(), _,
        max_version_level: i16 = 0, _,
        allow_downgrade: bool = false, 0,
        upgrade_type: i8 = 1, 1..,
    }
}
message! {
    /// Changes finalized feature levels (KIP-584).
    UpdateFeaturesRequest of UpdateFeatures {
        timeout_ms: i32 = 60_000, _,
        feature_updates: Vec<FeatureUpdate> = Vec::new(), _,
        validate_only: bool = false, 1..,
    }
}
message! {
    /// The result for one feature.
    UpdatedFeature {
        feature: String = String::new(), _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
message! {
    /// The overall result. Only v0 and v1 have per-feature results.
    UpdateFeaturesResponse of UpdateFeatures {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
        results: Vec<UpdatedFeature> = Vec::new(), 0..=1,
    }
}

message! {
    /// A requested topic.
    TopicPartitionsTopic {
        name: String = String::new(), _,
    }
}
message! {
    /// The topic and partition at which a page starts.
    TopicPartitionsCursor {
        topic_name: String = String::new(), _,
        partition_index: i32 = 0, _,
    }
}
message! {
    /// Describes topics one page at a time (KIP-966). An empty list means all topics.
    DescribeTopicPartitionsRequest of DescribeTopicPartitions {
        topics: Vec<TopicPartitionsTopic> = Vec::new(), _,
        response_partition_limit: i32 = 2000, _,
        cursor: Option<TopicPartitionsCursor> = None, _,
    }
}
message! {
    /// A partition's leader and replicas.
    TopicPartitionsPartition {
        error_code: i16 = 0, _,
        partition_index: i32 = 0, _,
        leader_id: i32 = 0, _,
        leader_epoch: Option<LeaderEpoch> = None, _,
        replica_nodes: Vec<i32> = Vec::new(), _,
        isr_nodes: Vec<i32> = Vec::new(), _,
        eligible_leader_replicas: Option<Vec<i32>> = None, _,
        last_known_elr: Option<Vec<i32>> = None, _,
        offline_replicas: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// A topic with those of its partitions that are on this page.
    TopicPartitionsTopicResponse {
        error_code: i16 = 0, _,
        name: Option<String> = None, _,
        topic_id: TopicId = TopicId::ZERO, _,
        is_internal: bool = false, _,
        partitions: Vec<TopicPartitionsPartition> = Vec::new(), _,
        topic_authorized_operations: i32 = i32::MIN, _,
    }
}
message! {
    /// One page of topics, and the cursor of the next page.
    DescribeTopicPartitionsResponse of DescribeTopicPartitions {
        throttle_time_ms: i32 = 0, _,
        topics: Vec<TopicPartitionsTopicResponse> = Vec::new(), _,
        next_cursor: Option<TopicPartitionsCursor> = None, _,
    }
}

nullable!(TopicPartitionsCursor);

message! {
    /// Permanently removes a broker's registration (KIP-631).
    UnregisterBrokerRequest of UnregisterBroker {
        broker_id: i32 = 0, _,
    }
}
message! {
    /// The result of the removal.
    UnregisterBrokerResponse of UnregisterBroker {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
message! {
    /// Removes the registration of a controller that has left the cluster.
    UnregisterControllerRequest of UnregisterController {
        controller_id: i32 = 0, _,
    }
}
message! {
    /// The result of unregistering a controller.
    UnregisterControllerResponse of UnregisterController {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
