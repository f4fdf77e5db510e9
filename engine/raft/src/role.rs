//! The Raft roles and the state that belongs to each.

use crate::types::{NodeId, ReplicaKey};
use std::collections::BTreeMap;

/// A node's current Raft role. Times are in milliseconds.
#[derive(Clone, Debug)]
pub(crate) enum Role {
    /// It knows of no leader; then it wants to be one.
    Unattached { until_ms: u64 },
    /// It asks for votes, on trial first; who has answered, and how.
    Candidate { is_pre_vote: bool, until_ms: u64, answers: BTreeMap<NodeId, bool> },
    /// Another one leads, and was heard of not long ago.
    Follower { leader: NodeId, until_ms: u64 },
    /// It leads.
    Leader(LeaderState),
}

/// The state that a leader keeps for the duration of its epoch.
#[derive(Clone, Debug)]
pub(crate) struct LeaderState {
    /// Where its log ended when it was elected: nothing is committed before something behind that is.
    pub(crate) began_at: i64,
    /// The other voters.
    pub(crate) followers: BTreeMap<NodeId, Follower>,
}

/// The leader's record of another voter's progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Follower {
    pub(crate) key: ReplicaKey,
    /// What it has for good, once it has fetched in this epoch.
    pub(crate) end: Option<i64>,
    pub(crate) heard_ms: u64,
    /// It knows who leads.
    pub(crate) is_told: bool,
}

impl Follower {
    /// One that is yet to be heard of.
    pub(crate) fn new(key: ReplicaKey, now_ms: u64) -> Self {
        Self { key, end: None, heard_ms: now_ms, is_told: false }
    }
}
