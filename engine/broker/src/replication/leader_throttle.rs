//! The leader side of replication throttling (KIP-73): delays records for throttled followers.

use crate::fetch::shard_part::ShardPart;
use crate::fetch::throttle::{self, At};
use crate::partitions::hosted_partition::HostedPartition;
use crate::shard::shard::Shard;
use model::Offset;
use runtime::clock;
use wire::fetch::FetchRequest;

/// Whether the follower that asks for the records from an offset on is to wait. Who has all that is committed never is:
/// the next HighWatermark may wait for it.
pub(crate) fn is_held_back(shard: &Shard, hosted: &HostedPartition, from: Offset) -> bool {
    shard.node.throttles.sent.is_spent(clock::now())
        && from < hosted.leader.borrow().high_watermark()
        && throttle::is_listed(&shard.image(), hosted.id, shard.node.id(), At::Leader)
}

/// Counts what an answer gives to a follower that may be held back.
pub(crate) fn count(shard: &Shard, fetch: &FetchRequest<'_>, share: &ShardPart) {
    let throttle = &shard.node.throttles.sent;
    if fetch.replica_id < 0 || !throttle.is_on() {
        return;
    }
    let (image, asked) = (shard.image(), fetch.partitions().collect::<Vec<_>>());
    let all = share.entries.iter().chain(share.others.iter().flat_map(|other| &other.entries));
    let counts = all.filter(|entry| {
        let asked = &asked[entry.index as usize];
        let id = image.resolve(asked.topic, asked.partition).map(|(_, id)| id);
        asked.fetch_offset < entry.result.high_watermark
            && id.is_ok_and(|id| throttle::is_listed(&image, id, shard.node.id(), At::Leader))
    });
    throttle.on_copied(counts.map(|entry| entry.result.records_bytes).sum(), clock::now());
}
