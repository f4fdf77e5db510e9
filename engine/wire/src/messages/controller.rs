//! The messages between a broker and the KRaft controllers (KIP-500, KIP-631).

use crate::message::{Message, TaggedFields};
use crate::primitives::{Field, Reader, Version};
use crate::{ApiKey, WireError};
use model::{DirectoryId, LeaderEpoch, TopicId};

message! {
    /// A listener of a node. Security protocol 0 is PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, and 3
    /// SASL_SSL.
    RegisteredListener {
        name: String = String::new(), _,
        host: String = String::new(), _,
        port: u16 = 0, _,
        security_protocol: i16 = 0, _,
    }
}
message! {
    /// The range of levels of a feature that a node supports.
    RegisteredFeature {
        name: String = String::new(), _,
        min_supported_version: i16 = 0, _,
        max_supported_version: i16 = 0, _,
    }
}
message! {
    /// Replicas that may have lost their last write, or with `is_lost` any records. The defaults
    /// mean all topics and all partitions.
    ReplicaDoubt {
        topic_id: TopicId = TopicId::ZERO, _,
        partition_index: i32 = -1, _,
        is_lost: bool = false, _,
    }
}
message! {
    /// Registers a broker. v2 adds its log directories (KIP-858), and v3 its previous broker epoch
    /// if it shut down cleanly (KIP-966).
    BrokerRegistrationRequest of BrokerRegistration {
        broker_id: i32 = 0, _,
        cluster_id: String = String::new(), _,
        incarnation_id: TopicId = TopicId::ZERO, _,
        listeners: Vec<RegisteredListener> = Vec::new(), _,
        features: Vec<RegisteredFeature> = Vec::new(), _,
        rack: Option<String> = None, _,
        is_migrating_zk_broker: bool = false, 1..,
        log_dirs: Vec<DirectoryId> = Vec::new(), 2..,
        previous_broker_epoch: i64 = -1, 3..,
        // An extension of Weir, which other controllers ignore: the previous broker epoch, if the
        // broker has lost nothing but possibly the last write of a log.
        unsure_broker_epoch: i64 = -1, 3.. in 10_000,
        // The previous broker epoch, if all replicas but the listed ones have lost nothing.
        doubts_broker_epoch: i64 = -1, 3.. in 10_001,
        doubts: Vec<ReplicaDoubt> = Vec::new(), 3.. in 10_002,
    }
}
message! {
    /// The broker epoch assigned to this registration.
    BrokerRegistrationResponse of BrokerRegistration {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        broker_epoch: i64 = -1, _,
    }
}

message! {
    /// Registers a controller and its listeners (KIP-919). The controller need not be a voter.
    ControllerRegistrationRequest of ControllerRegistration {
        controller_id: i32 = 0, _,
        incarnation_id: TopicId = TopicId::ZERO, _,
        zk_migration_ready: bool = false, _,
        listeners: Vec<RegisteredListener> = Vec::new(), _,
        features: Vec<RegisteredFeature> = Vec::new(), _,
    }
}
message! {
    /// The result of the registration.
    ControllerRegistrationResponse of ControllerRegistration {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}

message! {
    /// The offset of the first record that a leader epoch appended.
    EpochStart {
        epoch: i32 = 0, _,
        offset: i64 = 0, _,
    }
}
message! {
    /// The log of a replica whose partition has no leader in `leader_epoch`, with the latest epochs
    /// of its records. The end offset is -1 if it is unknown.
    ReplicaLog {
        topic_id: TopicId = TopicId::ZERO, _,
        partition_index: i32 = 0, _,
        leader_epoch: i32 = 0, _,
        end_offset: i64 = -1, _,
        epochs: Vec<EpochStart> = Vec::new(), _,
        is_online: bool = false, _,
        is_corrupt: bool = false, _,
    }
}
message! {
    /// A broker's heartbeat, with the metadata offset that it has applied and whether it wants to
    /// be fenced or to shut down.
    BrokerHeartbeatRequest of BrokerHeartbeat {
        broker_id: i32 = 0, _,
        broker_epoch: i64 = -1, _,
        current_metadata_offset: i64 = 0, _,
        want_fence: bool = false, _,
        want_shut_down: bool = false, _,
        offline_log_dirs: Vec<DirectoryId> = Vec::new(), 1.. in 0,
        cordoned_log_dirs: Option<Vec<DirectoryId>> = None, 2.. in 1,
        // An extension of Weir, which other controllers ignore: every usable log directory is full.
        is_full: bool = false, 0.. in 10_000,
        // These extensions let the controller elect the longest log. A broker has crashed until
        // all its replicas are in the ISR again, and is unsure if it registered so.
        reports_logs: bool = false, 0.. in 10_001,
        has_crashed: bool = false, 0.. in 10_002,
        is_unsure: bool = false, 0.. in 10_003,
        logs: Vec<ReplicaLog> = Vec::new(), 0.. in 10_004,
    }
}
message! {
    /// Whether the broker is caught up, is fenced, and may shut down.
    BrokerHeartbeatResponse of BrokerHeartbeat {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        is_caught_up: bool = false, _,
        is_fenced: bool = true, _,
        should_shut_down: bool = false, _,
    }
}

message! {
    /// A proposed ISR member, with the broker epoch in which the leader saw it.
    InSyncBroker {
        broker_id: i32 = 0, _,
        broker_epoch: i64 = -1, _,
    }
}
message! {
    /// The proposed ISR of a partition: broker ids in v2, and with broker epochs from v3 (KIP-903).
    /// Leader recovery state 1 means that an uncleanly elected leader is still recovering.
    AlterPartitionData {
        partition_index: i32 = 0, _,
        leader_epoch: i32 = 0, _,
        new_isr: Vec<i32> = Vec::new(), 0..=2,
        new_isr_with_epochs: Vec<InSyncBroker> = Vec::new(), 3..,
        leader_recovery_state: i8 = 0, _,
        partition_epoch: i32 = 0, _,
    }
}
message! {
    /// The proposed changes for a topic's partitions.
    AlterPartitionTopic {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<AlterPartitionData> = Vec::new(), _,
    }
}
message! {
    /// A leader's proposal to change the ISR of partitions (KIP-497).
    AlterPartitionRequest of AlterPartition {
        broker_id: i32 = 0, _,
        broker_epoch: i64 = -1, _,
        topics: Vec<AlterPartitionTopic> = Vec::new(), _,
    }
}
message! {
    /// The partition's state after the change, or the error that prevented it.
    AlteredPartition {
        partition_index: i32 = 0, _,
        error_code: i16 = 0, _,
        leader_id: i32 = 0, _,
        leader_epoch: i32 = 0, _,
        isr: Vec<i32> = Vec::new(), _,
        leader_recovery_state: i8 = 0, _,
        partition_epoch: i32 = 0, _,
    }
}
message! {
    /// The results for a topic's partitions.
    AlteredTopic {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<AlteredPartition> = Vec::new(), _,
    }
}
message! {
    /// The results by topic.
    AlterPartitionResponse of AlterPartition {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        topics: Vec<AlteredTopic> = Vec::new(), _,
    }
}

message! {
    /// Requests a block of producer ids for a broker (KIP-730).
    AllocateProducerIdsRequest of AllocateProducerIds {
        broker_id: i32 = 0, _,
        broker_epoch: i64 = -1, _,
    }
}
message! {
    /// The first id and the length of the allocated block.
    AllocateProducerIdsResponse of AllocateProducerIds {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        producer_id_start: i64 = 0, _,
        producer_id_len: i32 = 0, _,
    }
}

message! {
    /// A partition in a log directory.
    AssignedPartition {
        partition_index: i32 = 0, _,
    }
}
message! {
    /// A topic's partitions in a log directory.
    AssignedTopic {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<AssignedPartition> = Vec::new(), _,
    }
}
message! {
    /// A log directory and the replicas assigned to it.
    AssignedDirectory {
        id: DirectoryId = DirectoryId::ZERO, _,
        topics: Vec<AssignedTopic> = Vec::new(), _,
    }
}
message! {
    /// Reports the log directories of a broker's replicas (KIP-858).
    AssignReplicasToDirsRequest of AssignReplicasToDirs {
        broker_id: i32 = 0, _,
        broker_epoch: i64 = -1, _,
        directories: Vec<AssignedDirectory> = Vec::new(), _,
    }
}
message! {
    /// The result for one partition.
    AssignedPartitionResult {
        partition_index: i32 = 0, _,
        error_code: i16 = 0, _,
    }
}
message! {
    /// The results for a topic's partitions.
    AssignedTopicResult {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<AssignedPartitionResult> = Vec::new(), _,
    }
}
message! {
    /// The results for one log directory.
    AssignedDirectoryResult {
        id: DirectoryId = DirectoryId::ZERO, _,
        topics: Vec<AssignedTopicResult> = Vec::new(), _,
    }
}
message! {
    /// The results by log directory.
    AssignReplicasToDirsResponse of AssignReplicasToDirs {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        directories: Vec<AssignedDirectoryResult> = Vec::new(), _,
    }
}

message! {
    /// A client request, including its header, that a broker forwards to the controller (KIP-590).
    EnvelopeRequest of Envelope {
        request_data: Vec<u8> = Vec::new(), _,
        request_principal: Option<Vec<u8>> = None, _,
        client_host_address: Vec<u8> = Vec::new(), _,
    }
}
message! {
    /// The response for the client, including its header.
    EnvelopeResponse of Envelope {
        response_data: Option<Vec<u8>> = None, _,
        error_code: i16 = 0, _,
    }
}

message! {
    /// Identifies a snapshot by its exclusive end offset and the epoch of its last record.
    SnapshotId {
        end_offset: i64 = -1, _,
        epoch: i32 = -1, _,
    }
}
message! {
    /// The current leader of the metadata partition.
    CurrentLeader {
        leader_id: i32 = -1, _,
        leader_epoch: i32 = -1, _,
    }
}
message! {
    /// The point at which a replica's log diverges: the largest epoch that both logs may share, and
    /// its end offset on the leader.
    DivergingEpoch {
        epoch: i32 = -1, _,
        end_offset: i64 = -1, _,
    }
}
message! {
    /// The snapshot to fetch and the byte position to start from.
    FetchSnapshotPartition {
        partition: i32 = 0, _,
        current_leader_epoch: i32 = 0, _,
        snapshot_id: SnapshotId = SnapshotId::default(), _,
        position: i64 = 0, _,
        replica_directory_id: DirectoryId = DirectoryId::ZERO, 1.. in 0,
    }
}
message! {
    /// The requested partitions of a topic.
    FetchSnapshotTopic {
        name: String = String::new(), _,
        partitions: Vec<FetchSnapshotPartition> = Vec::new(), _,
    }
}
message! {
    /// Fetches a chunk of a metadata snapshot (KIP-630).
    FetchSnapshotRequest of FetchSnapshot {
        replica_id: i32 = -1, _,
        max_bytes: i32 = i32::MAX, _,
        topics: Vec<FetchSnapshotTopic> = Vec::new(), _,
        cluster_id: Option<String> = None, _ in 0,
    }
}
message! {
    /// A chunk of a snapshot file. It need not end on a batch boundary.
    FetchedSnapshotPartition {
        index: i32 = 0, _,
        error_code: i16 = 0, _,
        snapshot_id: SnapshotId = SnapshotId::default(), _,
        size: i64 = 0, _,
        position: i64 = 0, _,
        unaligned_records: Vec<u8> = Vec::new(), _,
        current_leader: CurrentLeader = CurrentLeader::default(), _ in 0,
    }
}
message! {
    /// The results for a topic's partitions.
    FetchedSnapshotTopic {
        name: String = String::new(), _,
        partitions: Vec<FetchedSnapshotPartition> = Vec::new(), _,
    }
}
message! {
    /// The requested snapshot chunks, by topic.
    FetchSnapshotResponse of FetchSnapshot {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        topics: Vec<FetchedSnapshotTopic> = Vec::new(), _,
    }
}

message! {
    /// The id of the fetching replica, and its broker epoch or -1.
    ReplicaState {
        replica_id: i32 = -1, _,
        replica_epoch: i64 = -1, _,
    }
}
message! {
    /// A partition to fetch, with the fetch offset and the epoch of the last fetched record.
    LogFetchPartition {
        partition: i32 = 0, _,
        current_leader_epoch: Option<LeaderEpoch> = None, _,
        fetch_offset: i64 = 0, _,
        last_fetched_epoch: i32 = -1, _,
        log_start_offset: i64 = -1, _,
        partition_max_bytes: i32 = 0, _,
        replica_directory_id: DirectoryId = DirectoryId::ZERO, 17.. in 0,
    }
}
message! {
    /// The requested partitions of a topic.
    LogFetchTopic {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<LogFetchPartition> = Vec::new(), _,
    }
}
message! {
    /// A topic's partitions to remove from the fetch session.
    LogForgottenTopic {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<i32> = Vec::new(), _,
    }
}
message! {
    /// A fully decoded Fetch request (v15 to v17), used for the small metadata log. Hot paths use
    /// the `fetch` module.
    LogFetchRequest of Fetch {
        max_wait_ms: i32 = 0, _,
        min_bytes: i32 = 0, _,
        max_bytes: i32 = i32::MAX, _,
        isolation_level: i8 = 0, _,
        session_id: i32 = 0, _,
        session_epoch: i32 = -1, _,
        topics: Vec<LogFetchTopic> = Vec::new(), _,
        forgotten: Vec<LogForgottenTopic> = Vec::new(), _,
        rack_id: String = String::new(), _,
        cluster_id: Option<String> = None, _ in 0,
        replica_state: ReplicaState = ReplicaState::default(), _ in 1,
    }
}
message! {
    /// An aborted transaction.
    LogAborted {
        producer_id: i64 = 0, _,
        first_offset: i64 = 0, _,
    }
}
message! {
    /// One partition's records, or else the diverging epoch, the current leader, or the snapshot
    /// that replaces deleted records.
    LogFetchedPartition {
        partition_index: i32 = 0, _,
        error_code: i16 = 0, _,
        high_watermark: i64 = 0, _,
        last_stable_offset: i64 = -1, _,
        log_start_offset: i64 = -1, _,
        aborted_transactions: Option<Vec<LogAborted>> = None, _,
        preferred_read_replica: i32 = -1, _,
        records: Option<Vec<u8>> = None, _,
        diverging_epoch: DivergingEpoch = DivergingEpoch::default(), _ in 0,
        current_leader: CurrentLeader = CurrentLeader::default(), _ in 1,
        snapshot_id: SnapshotId = SnapshotId::default(), _ in 2,
    }
}
message! {
    /// The results for a topic's partitions.
    LogFetchedTopic {
        topic_id: TopicId = TopicId::ZERO, _,
        partitions: Vec<LogFetchedPartition> = Vec::new(), _,
    }
}
message! {
    /// The endpoint of a node.
    NodeEndpoint {
        node_id: i32 = 0, _,
        host: String = String::new(), _,
        port: i32 = 0, _,
        rack: Option<String> = None, _,
    }
}
message! {
    /// The fully decoded response to a `LogFetchRequest`.
    LogFetchResponse of Fetch {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        session_id: i32 = 0, _,
        responses: Vec<LogFetchedTopic> = Vec::new(), _,
        node_endpoints: Vec<NodeEndpoint> = Vec::new(), 16.. in 0,
    }
}
