//! Chooses the shard that serves a connection. The kernel assigns connections arbitrarily, and each
//! request for another shard's partition wakes two threads twice.
//!
//! Coordinator connections and a Weir follower's per-shard connections move once. Producers and
//! consumers stay, because all network and TLS work for a busy partition would otherwise land on
//! one core.

use crate::coordinators::state_log::known_partition_for;
use crate::network::handoff::Wanted;
use crate::network::request::Request;
use crate::shard::shard::Shard;
use coordinator::GroupCoordinator;
use wire::ApiKey;
use wire::fetch::FetchRequest;

/// What a request says of that, before it begins. One that cannot be read is refused wherever it is.
pub(crate) fn wanted_by(shard: &Shard, key: ApiKey, request: &Request) -> Wanted {
    match key {
        ApiKey::Heartbeat
        | ApiKey::ConsumerGroupHeartbeat
        | ApiKey::ShareGroupHeartbeat
        | ApiKey::StreamsGroupHeartbeat
        | ApiKey::OffsetCommit => {
            of_group(shard, key, request).map_or(Wanted::Anywhere, Wanted::At)
        }
        ApiKey::Fetch => of_follower(shard, request).map_or(Wanted::Here, Wanted::At),
        // Also because a session is its shard's.
        ApiKey::Produce | ApiKey::ShareFetch | ApiKey::ShareAcknowledge => Wanted::Here,
        _ => Wanted::Anywhere,
    }
}

/// Each of these requests begins with its group.
fn of_group(shard: &Shard, key: ApiKey, request: &Request) -> Option<usize> {
    let group = request.body().string(key.is_flexible(request.version)).ok()??;
    known_partition_for::<GroupCoordinator>(shard, group).map(|id| shard.owner_of(id))
}

/// The shard that has all that a follower begins to copy, if one has.
fn of_follower(shard: &Shard, request: &Request) -> Option<usize> {
    let fetch = FetchRequest::read(request.body(), request.version).ok()?;
    if fetch.replica_id < 0
        || fetch.session_epoch > 0
        || !shard.node.is_for_brokers(request.listener)
    {
        return None;
    }
    let image = shard.image();
    let known = fetch.partitions().filter_map(|one| image.resolve(one.topic, one.partition).ok());
    let mut owners = known.map(|(_, id)| shard.owner_of(id));
    owners.next().filter(|first| owners.all(|owner| owner == *first))
}
