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
    /// The node.
    pub id: NodeId,
    /// The disk's id; 0: not known.
    pub directory_id: u128,
}

impl ReplicaKey {
    /// Whether both mean the same, as far as is known.
    #[must_use]
    pub fn is(&self, other: &Self) -> bool {
        let is_known = self.directory_id != 0 && other.directory_id != 0;
        self.id == other.id && (!is_known || self.directory_id == other.directory_id)
    }
}

/// The last epoch and end offset of a log. The greater of two values belongs to the more up-to-date
/// log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    /// In which the last record was written.
    pub epoch: i32,
    /// Behind it.
    pub offset: i64,
}

/// A voter's persistent Raft state. It must be durable before any message that depends on it is
/// sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ElectionState {
    /// The latest epoch that it has heard of.
    pub epoch: i32,
    /// For whom it has voted in it.
    pub voted_for: Option<ReplicaKey>,
}

/// A node's identity and Raft timeouts.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This node.
    pub me: ReplicaKey,
    /// An election that has no end by then begins anew.
    pub election_timeout_ms: u64,
    /// A leader that has not answered for so long is taken for gone.
    pub fetch_timeout_ms: u64,
}

/// A candidate's request for a vote or pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteRequest {
    /// Who wants to lead.
    pub candidate: ReplicaKey,
    /// In which epoch; before it is sure of a majority, the one that it is in.
    pub epoch: i32,
    /// Where its log ends.
    pub log: LogEnd,
    /// Whether it only asks if it would get the vote (KIP-996): nobody's epoch rises for that.
    pub is_pre_vote: bool,
}

/// A voter's response to a `VoteRequest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteResult {
    /// The candidate has the vote.
    pub is_granted: bool,
    /// The epoch in which the voter is.
    pub epoch: i32,
    /// Who leads in it, as far as the voter knows.
    pub leader: Option<NodeId>,
}

/// A request that is due to another voter. The caller repeats it until that voter responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ask {
    /// For its vote.
    Vote(VoteRequest),
    /// That this node leads in this epoch.
    Follow(i32),
}
