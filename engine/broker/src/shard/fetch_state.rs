//! The state that outlasts one Fetch request on a shard.

use crate::fetch::fetch_sessions::FetchSessions;
use crate::fetch::linger::Lingers;
use crate::fetch::parked_fetches::ParkedFetches;
use crate::fetch::replica_sessions::ReplicaSessions;
use crate::shard::node::Node;
use crate::shard::placement::RoutedImage;
use std::sync::Arc;

/// The fetch sessions of one shard's connections, and their requests that wait.
pub(crate) struct FetchState {
    pub(crate) parked: ParkedFetches<RoutedImage>,
    pub(crate) lingers: Lingers,
    pub(crate) sessions: FetchSessions,
    pub(crate) replica_sessions: ReplicaSessions,
}

impl FetchState {
    pub(super) fn new(node: &Node, shard: usize) -> Self {
        Self {
            parked: ParkedFetches::new(),
            lingers: Lingers::new(node.config.fetch_linger),
            sessions: FetchSessions::new(shard, Arc::clone(&node.fetch_session_slots)),
            replica_sessions: ReplicaSessions::new(node.lag_ms_max()),
        }
    }
}
