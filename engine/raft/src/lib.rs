//! Raft leader election and commitment, in Kafka's pull-based variant with pre-vote (KIP-595,
//! KIP-996).
//!
//! In: votes, fetches, the local log end, time. Out: requests, responses, and the state to persist
//! before sending them. Never: disk, sockets, clock, the content of the log.

mod doubt;
mod role;
mod types;
mod voter;

pub use types::{
    ElectionState, LogEnd, NodeId, OutboundRequest, ReplicaKey, Settings, VoteRequest, VoteResult,
};
pub use voter::Voter;
