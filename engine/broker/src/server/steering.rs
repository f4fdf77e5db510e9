//! Chooses the shard that serves a connection. The kernel assigns connections arbitrarily, and each
//! request for another shard's partition wakes two threads twice.
//!
//! Coordinator connections and a Weir follower's per-shard connections move to the owning shard.
//! Producers and consumers are dealt out evenly to the active shards, because all network and TLS
//! work for a busy partition would otherwise land on one core.

use crate::coordinators::state_log::known_partition_for;
use crate::network::handoff::ShardPreference;
use crate::network::request::Request;
use crate::shard::shard::Shard;
use coordinator::GroupCoordinator;
use std::sync::atomic::Ordering::Relaxed;
use wire::ApiKey;
use wire::fetch::FetchRequest;

/// The state of one connection's choice of a shard.
pub(crate) struct Steering {
    /// The connection's sequence number among the broker's producer and consumer connections, once
    /// it has one. Modulo the number of active shards, it selects the connection's shard.
    pub(crate) number: Option<usize>,
    /// The number of active shards at the time when the connection was found to be on the right
    /// shard. It does not move again until that number changes.
    settled_for: Option<usize>,
    /// Set when the connection has just arrived from another shard. The request that moved it must
    /// not move it again, because shards can briefly disagree on which of them owns a partition.
    has_just_moved: bool,
    /// Whether the connection has used a share session. It then stays on its shard, because a move
    /// to another shard would end the session.
    has_share_session: bool,
}

impl Steering {
    pub(crate) fn new(number: Option<usize>, has_just_moved: bool) -> Self {
        Self { number, settled_for: None, has_just_moved, has_share_session: false }
    }

    /// The shard to which the connection should move before this request and all later ones start,
    /// if that is another shard.
    pub(crate) fn better_shard(
        &mut self,
        shard: &Shard,
        key: ApiKey,
        request: &Request,
    ) -> Option<usize> {
        let active = shard.routes.active_shards();
        self.has_share_session |= matches!(key, ApiKey::ShareFetch | ApiKey::ShareAcknowledge);
        let has_just_moved = std::mem::take(&mut self.has_just_moved);
        if self.has_share_session || self.settled_for == Some(active) {
            return None;
        }
        let mut dealt = || {
            let next = || shard.node.data_connections.fetch_add(1, Relaxed);
            *self.number.get_or_insert_with(next) % active
        };
        let to = match preference_of(shard, key, request) {
            ShardPreference::Anywhere => return None,
            ShardPreference::ActiveForNow => {
                return (shard.id() >= active && !has_just_moved).then(dealt);
            }
            ShardPreference::Here => shard.id(),
            ShardPreference::At(to) => to,
            ShardPreference::Active => dealt(),
        };
        if to == shard.id() || has_just_moved {
            self.settled_for = Some(active);
            return None;
        }
        Some(to)
    }
}

/// Determines which shard should serve a request that has not started. A malformed request needs no
/// particular shard, because any shard rejects it.
fn preference_of(shard: &Shard, key: ApiKey, request: &Request) -> ShardPreference {
    match key {
        ApiKey::Heartbeat
        | ApiKey::ConsumerGroupHeartbeat
        | ApiKey::ShareGroupHeartbeat
        | ApiKey::StreamsGroupHeartbeat
        | ApiKey::OffsetCommit => {
            of_group(shard, key, request).map_or(ShardPreference::Anywhere, ShardPreference::At)
        }
        // The client has chosen the shard by its port.
        ApiKey::Produce | ApiKey::Fetch if shard.node.config.shards_as_brokers => {
            ShardPreference::Here
        }
        ApiKey::Produce => ShardPreference::Active,
        ApiKey::Fetch => of_follower(shard, request).unwrap_or(ShardPreference::Active),
        _ => ShardPreference::Anywhere,
    }
}

/// The shard that runs the coordinator of the request's group. The group ID is the first field of
/// every heartbeat request and of OffsetCommit.
fn of_group(shard: &Shard, key: ApiKey, request: &Request) -> Option<usize> {
    let group = request.body().string(key.is_flexible(request.version)).ok()??;
    known_partition_for::<GroupCoordinator>(shard, group).map(|id| shard.owner_of(id))
}

/// For a follower's fetch that opens a session, the shard that owns all its partitions, if one
/// does. A fetch that continues a session may stay on any active shard.
fn of_follower(shard: &Shard, request: &Request) -> Option<ShardPreference> {
    let fetch = FetchRequest::read(request.body(), request.version).ok()?;
    if fetch.replica_id < 0 || !shard.node.is_inter_broker_listener(request.listener) {
        return None;
    }
    if fetch.session_epoch > 0 {
        return Some(ShardPreference::ActiveForNow);
    }
    let image = shard.image();
    let known = fetch.partitions().filter_map(|one| image.resolve(one.topic, one.partition).ok());
    let mut owners = known.map(|(topic, id)| shard.owner_in(topic, id));
    owners.next().filter(|first| owners.all(|owner| owner == *first)).map(ShardPreference::At)
}

/// The consumer fetch session that a request continues, or 0.
pub(crate) fn fetch_session_of(key: ApiKey, request: &Request) -> i32 {
    let fetch = (key == ApiKey::Fetch).then(|| FetchRequest::read(request.body(), request.version));
    fetch.and_then(Result::ok).filter(|fetch| fetch.replica_id < 0).map_or(0, |one| one.session_id)
}
