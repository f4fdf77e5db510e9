//! The messages of the KRaft quorum: elections, voter changes and DescribeQuorum (KIP-595, KIP-853,
//! KIP-996).

use crate::message::{Message, TaggedFields};
use crate::primitives::{Field, Reader, Version};
use crate::{ApiKey, WireError};
use model::{DirectoryId, TopicId};

message! {
    /// The endpoint of a controller.
    ControllerEndpoint {
        node_id: i32 = 0, _,
        host: String = String::new(), _,
        port: u16 = 0, _,
    }
}
message! {
    /// A named listener of a controller.
    ControllerListener {
        name: String = String::new(), _,
        host: String = String::new(), _,
        port: u16 = 0, _,
    }
}

message! {
    /// The candidate, its epoch, and the end of its log.
    VotePartition {
        partition_index: i32 = 0, _,
        replica_epoch: i32 = 0, _,
        replica_id: i32 = 0, _,
        replica_directory_id: DirectoryId = DirectoryId::ZERO, 1..,
        voter_directory_id: DirectoryId = DirectoryId::ZERO, 1..,
        last_offset_epoch: i32 = 0, _,
        last_offset: i64 = 0, _,
        pre_vote: bool = false, 2..,
    }
}
message! {
    /// The vote requests for a topic. The only partition is `__cluster_metadata`-0.
    VoteTopic {
        topic_name: String = String::new(), _,
        partitions: Vec<VotePartition> = Vec::new(), _,
    }
}
message! {
    /// Requests a vote. v1 adds the voter's id, and v2 pre-votes (KIP-996).
    VoteRequest of Vote {
        cluster_id: Option<String> = None, _,
        voter_id: i32 = -1, 1..,
        topics: Vec<VoteTopic> = Vec::new(), _,
        // An extension of Weir, with which the addressee can call the candidate back.
        candidate_endpoints: Vec<ControllerListener> = Vec::new(), 0.. in 10_000,
    }
}
message! {
    /// Whether the vote is granted, and the leader and epoch that the voter knows.
    VotedPartition {
        partition_index: i32 = 0, _,
        error_code: i16 = 0, _,
        leader_id: i32 = 0, _,
        leader_epoch: i32 = 0, _,
        vote_granted: bool = false, _,
    }
}
message! {
    /// The results for a topic's partitions.
    VotedTopic {
        topic_name: String = String::new(), _,
        partitions: Vec<VotedPartition> = Vec::new(), _,
    }
}
message! {
    /// The votes by topic. v1 adds the leader's endpoint.
    VoteResponse of Vote {
        error_code: i16 = 0, _,
        topics: Vec<VotedTopic> = Vec::new(), _,
        node_endpoints: Vec<ControllerEndpoint> = Vec::new(), 1.. in 0,
    }
}

message! {
    /// The new leader and its epoch.
    BeginQuorumEpochPartition {
        partition_index: i32 = 0, _,
        voter_directory_id: DirectoryId = DirectoryId::ZERO, 1..,
        leader_id: i32 = 0, _,
        leader_epoch: i32 = 0, _,
    }
}
message! {
    /// The new leaders of a topic's partitions.
    BeginQuorumEpochTopic {
        topic_name: String = String::new(), _,
        partitions: Vec<BeginQuorumEpochPartition> = Vec::new(), _,
    }
}
message! {
    /// A newly elected leader announces itself to the other voters.
    BeginQuorumEpochRequest of BeginQuorumEpoch {
        cluster_id: Option<String> = None, _,
        voter_id: i32 = -1, 1..,
        topics: Vec<BeginQuorumEpochTopic> = Vec::new(), _,
        leader_endpoints: Vec<ControllerListener> = Vec::new(), 1..,
    }
}
message! {
    /// The leader and epoch that the responding voter knows.
    QuorumEpochPartition {
        partition_index: i32 = 0, _,
        error_code: i16 = 0, _,
        leader_id: i32 = 0, _,
        leader_epoch: i32 = 0, _,
    }
}
message! {
    /// The results for a topic's partitions.
    QuorumEpochTopic {
        topic_name: String = String::new(), _,
        partitions: Vec<QuorumEpochPartition> = Vec::new(), _,
    }
}
message! {
    /// The results by topic. v1 adds the leader's endpoint.
    BeginQuorumEpochResponse of BeginQuorumEpoch {
        error_code: i16 = 0, _,
        topics: Vec<QuorumEpochTopic> = Vec::new(), _,
        node_endpoints: Vec<ControllerEndpoint> = Vec::new(), 1.. in 0,
    }
}

message! {
    /// A preferred successor of the resigning leader. The list is in order of preference.
    PreferredCandidate {
        candidate_id: i32 = 0, _,
        candidate_directory_id: DirectoryId = DirectoryId::ZERO, _,
    }
}
message! {
    /// The resigning leader, its epoch and its preferred successors.
    EndQuorumEpochPartition {
        partition_index: i32 = 0, _,
        leader_id: i32 = 0, _,
        leader_epoch: i32 = 0, _,
        preferred_successors: Vec<i32> = Vec::new(), 0,
        preferred_candidates: Vec<PreferredCandidate> = Vec::new(), 1..,
    }
}
message! {
    /// The resigning leaders of a topic's partitions.
    EndQuorumEpochTopic {
        topic_name: String = String::new(), _,
        partitions: Vec<EndQuorumEpochPartition> = Vec::new(), _,
    }
}
message! {
    /// A leader announces its resignation, so that the other voters need not wait for a timeout.
    EndQuorumEpochRequest of EndQuorumEpoch {
        cluster_id: Option<String> = None, _,
        topics: Vec<EndQuorumEpochTopic> = Vec::new(), _,
        leader_endpoints: Vec<ControllerListener> = Vec::new(), 1..,
    }
}
message! {
    /// The results by topic. v1 adds the leader's endpoint.
    EndQuorumEpochResponse of EndQuorumEpoch {
        error_code: i16 = 0, _,
        topics: Vec<QuorumEpochTopic> = Vec::new(), _,
        node_endpoints: Vec<ControllerEndpoint> = Vec::new(), 1.. in 0,
    }
}

message! {
    /// Adds a controller to the voter set (KIP-853).
    AddRaftVoterRequest of AddRaftVoter {
        cluster_id: Option<String> = None, _,
        timeout_ms: i32 = 0, _,
        voter_id: i32 = 0, _,
        voter_directory_id: DirectoryId = DirectoryId::ZERO, _,
        listeners: Vec<ControllerListener> = Vec::new(), _,
        // If false, the leader responds as soon as it has appended the new voter set.
        ack_when_committed: bool = true, 1..,
    }
}
message! {
    /// The result of adding the voter.
    AddRaftVoterResponse of AddRaftVoter {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
message! {
    /// Removes a controller from the voter set (KIP-853).
    RemoveRaftVoterRequest of RemoveRaftVoter {
        cluster_id: Option<String> = None, _,
        voter_id: i32 = 0, _,
        voter_directory_id: DirectoryId = DirectoryId::ZERO, _,
    }
}
message! {
    /// The result of removing the voter.
    RemoveRaftVoterResponse of RemoveRaftVoter {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, _,
    }
}
message! {
    /// The range of `kraft.version` levels that a controller supports.
    KRaftLevels {
        min_supported_version: i16 = 0, _,
        max_supported_version: i16 = 0, _,
    }
}
message! {
    /// Updates a voter's listeners and supported `kraft.version` range (KIP-853).
    UpdateRaftVoterRequest of UpdateRaftVoter {
        cluster_id: Option<String> = None, _,
        current_leader_epoch: i32 = 0, _,
        voter_id: i32 = 0, _,
        voter_directory_id: DirectoryId = DirectoryId::ZERO, _,
        listeners: Vec<ControllerListener> = Vec::new(), _,
        k_raft_version_feature: KRaftLevels = KRaftLevels::default(), _,
    }
}
message! {
    /// The current leader, for a request that was sent to another node.
    QuorumLeader {
        leader_id: i32 = -1, _,
        leader_epoch: i32 = -1, _,
        host: String = String::new(), _,
        port: i32 = 0, _,
    }
}
message! {
    /// The result of updating the voter.
    UpdateRaftVoterResponse of UpdateRaftVoter {
        throttle_time_ms: i32 = 0, _,
        error_code: i16 = 0, _,
        current_leader: QuorumLeader = QuorumLeader::default(), _ in 0,
    }
}

message! {
    /// A partition whose quorum is requested.
    QuorumPartition {
        partition_index: i32 = 0, _,
    }
}
message! {
    /// The requested partitions of a topic. The only partition with a quorum is
    /// `__cluster_metadata`-0.
    QuorumTopic {
        topic_name: String = String::new(), _,
        partitions: Vec<QuorumPartition> = Vec::new(), _,
    }
}
message! {
    /// Requests the state of the metadata quorum (KIP-595).
    DescribeQuorumRequest of DescribeQuorum {
        topics: Vec<QuorumTopic> = Vec::new(), _,
    }
}
message! {
    /// The replication progress of a voter or observer. The timestamps are known only for replicas
    /// other than the leader. v2 adds the directory id.
    QuorumReplica {
        replica_id: i32 = 0, _,
        replica_directory_id: DirectoryId = DirectoryId::ZERO, 2..,
        log_end_offset: i64 = 0, _,
        last_fetch_timestamp: i64 = -1, 1..,
        last_caught_up_timestamp: i64 = -1, 1..,
    }
}
message! {
    /// A partition's leader, high watermark, voters and observers.
    DescribedQuorumPartition {
        partition_index: i32 = 0, _,
        error_code: i16 = 0, _,
        error_message: Option<String> = None, 2..,
        leader_id: i32 = 0, _,
        leader_epoch: i32 = 0, _,
        high_watermark: i64 = 0, _,
        current_voters: Vec<QuorumReplica> = Vec::new(), _,
        observers: Vec<QuorumReplica> = Vec::new(), _,
    }
}
message! {
    /// The quorums of a topic's partitions.
    DescribedQuorumTopic {
        topic_name: String = String::new(), _,
        partitions: Vec<DescribedQuorumPartition> = Vec::new(), _,
    }
}
message! {
    /// The listeners of a voter.
    QuorumNode {
        node_id: i32 = 0, _,
        listeners: Vec<ControllerListener> = Vec::new(), _,
    }
}
message! {
    /// The state of the requested quorums.
    DescribeQuorumResponse of DescribeQuorum {
        error_code: i16 = 0, _,
        error_message: Option<String> = None, 2..,
        topics: Vec<DescribedQuorumTopic> = Vec::new(), _,
        nodes: Vec<QuorumNode> = Vec::new(), 2..,
    }
}

impl DescribeQuorumRequest {
    /// A request for the metadata partition.
    #[must_use]
    pub fn of_metadata() -> Self {
        let partitions = vec![QuorumPartition { partition_index: 0 }];
        Self { topics: vec![QuorumTopic { topic_name: METADATA_TOPIC.to_owned(), partitions }] }
    }
}

impl DescribeQuorumResponse {
    /// The first partition of the response, which is the metadata partition.
    #[must_use]
    pub fn metadata(&self) -> Option<&DescribedQuorumPartition> {
        self.topics.iter().flat_map(|topic| &topic.partitions).next()
    }
}

/// The name of the metadata topic, whose single partition the controllers replicate.
pub const METADATA_TOPIC: &str = "__cluster_metadata";
/// The id of the metadata topic.
pub const METADATA_TOPIC_ID: TopicId = TopicId([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
