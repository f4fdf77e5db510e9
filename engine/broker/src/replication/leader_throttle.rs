//! The leader side of replication throttling (KIP-73): delays records for throttled followers.

use crate::fetch::shard_part::ShardPart;
use crate::fetch::throttle::{self, ThrottleSide};
use crate::partitions::hosted_partition::HostedPartition;
use crate::shard::shard::Shard;
use model::Offset;
use runtime::clock;
use wire::fetch::FetchRequest;

/// Whether a follower that fetches from this offset is throttled now. A follower that has all
/// committed records never is, because the high watermark may wait for it.
pub(crate) fn is_throttled(shard: &Shard, hosted: &HostedPartition, from: Offset) -> bool {
    shard.node.throttles.leader.is_spent(clock::now())
        && from < hosted.leader.borrow().high_watermark()
        && throttle::is_listed(&shard.image(), hosted.id, shard.node.id(), ThrottleSide::Leader)
}

/// Charges the response's records for throttled, lagging replicas to the leader throttle.
pub(crate) fn count(shard: &Shard, fetch: &FetchRequest<'_>, part: &ShardPart) {
    let throttle = &shard.node.throttles.leader;
    if fetch.replica_id < 0 || !throttle.is_on() {
        return;
    }
    let (image, requested) = (shard.image(), fetch.partitions().collect::<Vec<_>>());
    let all = part.entries.iter().chain(part.others.iter().flat_map(|other| &other.entries));
    let counts = all.filter(|entry| {
        let requested = &requested[entry.index as usize];
        let id = image.resolve(requested.topic, requested.partition).map(|(_, id)| id);
        requested.fetch_offset < entry.result.high_watermark
            && id.is_ok_and(|id| {
                throttle::is_listed(&image, id, shard.node.id(), ThrottleSide::Leader)
            })
    });
    throttle.charge(counts.map(|entry| entry.result.records_bytes).sum(), clock::now());
}
