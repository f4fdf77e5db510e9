//! The Raft roles and the state that belongs to each.

use crate::types::{NodeId, ReplicaKey};
use std::collections::BTreeMap;

/// A node's current Raft role. Times are in milliseconds.
#[derive(Clone, Debug)]
pub(crate) enum Role {
    /// The node follows no leader. At `until_ms` it starts a pre-vote, if it may be a candidate.
    Unattached { until_ms: u64 },
    /// The node is requesting votes, with a pre-vote first (KIP-996). `votes` records whether each
    /// voter that has responded granted its vote.
    Candidate { is_pre_vote: bool, until_ms: u64, votes: BTreeMap<NodeId, bool> },
    /// The node follows `leader`. Each fetch response extends the timeout `until_ms`.
    Follower { leader: NodeId, until_ms: u64 },
    /// The node is the leader of its epoch.
    Leader(LeaderState),
}

/// The state that a leader keeps for the duration of its epoch.
#[derive(Clone, Debug)]
pub(crate) struct LeaderState {
    /// The log end offset at the election. The high watermark does not advance until a majority has
    /// a record at or after this offset, which is a record of the leader's own epoch.
    pub(crate) epoch_start_offset: i64,
    /// The replication progress of every other voter.
    pub(crate) followers: BTreeMap<NodeId, Follower>,
}

/// The leader's record of another voter's progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Follower {
    pub(crate) key: ReplicaKey,
    /// The follower's fsynced log end offset, or `None` until it fetches in this epoch.
    pub(crate) end: Option<i64>,
    pub(crate) last_fetch_ms: u64,
    /// Whether the follower has acknowledged this leader's epoch, by a response or a fetch.
    pub(crate) has_acknowledged: bool,
}

impl Follower {
    /// Creates the record of a follower that has not fetched yet. Its timeout starts at `now_ms`.
    pub(crate) fn new(key: ReplicaKey, now_ms: u64) -> Self {
        Self { key, end: None, last_fetch_ms: now_ms, has_acknowledged: false }
    }
}
