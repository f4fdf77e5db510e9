//! What the compaction of local logs and the compaction in the bucket have in common.

use crate::partitions::hosted_partition::HostedPartition;
use crate::shard::shard::Shard;
use std::cell::Cell;
use std::time::Duration;

/// While a shard receives requests, compaction pauses for this time after each time slice, so that
/// neither the requests nor other processes on the core wait for it.
const RESTS: Duration = Duration::from_micros(300);

/// See `grace_ms`.
pub(crate) const GRACE_MS: i64 = 7 * 24 * 3600 * 1000;

/// Returns a function that says how long compaction pauses after a time slice. The pause is zero if
/// the shard has begun no request since the previous call.
pub(crate) fn rests(shard: &Shard) -> impl Fn() -> Duration {
    let served = Cell::new(shard.requests_begun.get());
    move || {
        let begun = shard.requests_begun.get();
        let idle = served.replace(begun) == begun;
        if idle { Duration::ZERO } else { RESTS }
    }
}

/// The extra time for which compaction keeps tombstones and transaction markers after their delete
/// horizon: a week while a replica is outside the ISR, and otherwise none. A replica that returns
/// after their removal must be rebuilt (`replication::rebuild`). The wait is limited
/// because a shadow is never in the ISR.
pub(crate) fn grace_ms(shard: &Shard, hosted: &HostedPartition) -> i64 {
    let image = shard.image();
    let topic = image.by_id.get(&hosted.id.topic_id);
    let placed = topic.and_then(|topic| topic.placed(hosted.id.partition.0));
    let is_whole = placed.is_none_or(|placed| placed.in_sync.len() == placed.replicas.len());
    if is_whole { 0 } else { GRACE_MS }
}
