//! The state of a voter that has discarded an invalid last write, which may have been committed.
//!
//! Its log no longer protects that record in an election. The voter therefore supports only the
//! longest log of all voters, which it learns from their pre-votes. If a voter stays away, the longest
//! of the others wins after a timeout, because the write was most likely torn.

use crate::types::{LogEnd, NodeId, ReplicaKey};
use std::collections::BTreeMap;

#[derive(Clone, Debug)]
pub(crate) struct Doubt {
    /// The end of each other voter's log, from its last request for a vote.
    pub(crate) logs: BTreeMap<NodeId, LogEnd>,
    /// From this time on, the voter no longer waits for absent voters.
    pub(crate) until_ms: u64,
}

impl Doubt {
    /// Whether a candidate with this log may lead.
    pub(crate) fn allows(&self, log: LogEnd, others: &[ReplicaKey], now_ms: u64) -> bool {
        let is_covered =
            |other: &ReplicaKey| self.logs.get(&other.id).is_some_and(|its| *its <= log);
        now_ms >= self.until_ms || others.iter().all(is_covered)
    }
}
