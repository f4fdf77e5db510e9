//! Raft's messages, persistent state and settings.

/// The `node.id` of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub i32);

impl std::fmt::Display for NodeId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// A replica's node id and directory id. A node with a new disk is a different replica, because it
/// has lost the record of its votes (KIP-853).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaKey {
    /// The node id.
    pub id: NodeId,
    /// The id of the metadata log directory, or 0 if unknown.
    pub directory_id: u128,
}

impl ReplicaKey {
    /// Whether both keys identify the same replica. An unknown directory id matches any other.
    #[must_use]
    pub fn matches(&self, other: &Self) -> bool {
        let is_known = self.directory_id != 0 && other.directory_id != 0;
        self.id == other.id && (!is_known || self.directory_id == other.directory_id)
    }
}

/// The last epoch and end offset of a log. The greater of two values belongs to the more up-to-date
/// log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    /// The leader epoch of the last record.
    pub epoch: i32,
    /// The offset after the last record.
    pub offset: i64,
}

/// A voter's persistent Raft state. It must be durable before any message that depends on it is
/// sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ElectionState {
    /// The highest epoch that the voter has seen.
    pub epoch: i32,
    /// The candidate that received this voter's vote in `epoch`.
    pub voted_for: Option<ReplicaKey>,
}

/// A node's identity and Raft timeouts.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This node's replica key.
    pub me: ReplicaKey,
    /// The base timeout after which an undecided election is abandoned and retried.
    pub election_timeout_ms: u64,
    /// A follower considers the leader lost if no fetch response arrives within this timeout.
    pub fetch_timeout_ms: u64,
}

/// A candidate's request for a vote or pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteRequest {
    /// The replica that requests the vote.
    pub candidate: ReplicaKey,
    /// The epoch that the candidate wants to lead. In a pre-vote, the candidate's current epoch.
    pub epoch: i32,
    /// The last epoch and end offset of the candidate's log.
    pub log: LogEnd,
    /// Whether this is a pre-vote (KIP-996), which changes neither the voter's epoch nor its vote.
    pub is_pre_vote: bool,
}

/// A voter's response to a `VoteRequest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteResult {
    /// Whether the voter granted its vote.
    pub is_granted: bool,
    /// The voter's current epoch.
    pub epoch: i32,
    /// The leader of the voter's current epoch, if the voter knows it.
    pub leader: Option<NodeId>,
}

/// A request that is due to another voter. The caller repeats it until that voter responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutboundRequest {
    /// A Vote request.
    Vote(VoteRequest),
    /// A BeginQuorumEpoch request, which announces that this node leads the given epoch.
    BeginQuorumEpoch(i32),
}
