//! Which node of a quorum leads, and what of its log is committed for good (KIP-595, KIP-996).
//!
//! In: votes, fetches, ends of the own log, time. Out: what to ask of whom, answers, what to keep before any of them
//! leaves. Never: disk, sockets, clock, what the log says.

mod role;
mod types;
mod voter;

pub use types::{
    Ask, ElectionState, LogEnd, NodeId, ReplicaKey, Settings, VoteRequest, VoteResult,
};
pub use voter::Voter;
