//! What the compaction of local logs and the compaction in the bucket have in common.

use crate::partitions::hosted_partition::HostedPartition;
use crate::shard::shard::Shard;
use std::cell::Cell;
use std::time::Duration;

/// While there are requests, a shard rests for this time after each slice of compaction, so that
/// neither they nor other processes on the core wait for it.
const RESTS: Duration = Duration::from_micros(300);

/// Returns a function that gives the rest after a slice.
pub(crate) fn rests(shard: &Shard) -> impl Fn() -> Duration {
    let served = Cell::new(shard.requests_begun.get());
    move || {
        let begun = shard.requests_begun.get();
        let idle = served.replace(begun) == begun;
        if idle { Duration::ZERO } else { RESTS }
    }
}

/// The time that tombstones and markers stay after their horizon. A replica that returns after
/// their removal keeps the key, or the transaction open. The wait is limited because a shadow is
/// never in the ISR.
pub(crate) fn grace_ms(shard: &Shard, hosted: &HostedPartition) -> i64 {
    const WEEK_MS: i64 = 7 * 24 * 3600 * 1000;
    let image = shard.image();
    let topic = image.by_id.get(&hosted.id.topic_id);
    let placed = topic.and_then(|topic| topic.placed(hosted.id.partition.0));
    let is_whole = placed.is_none_or(|placed| placed.in_sync.len() == placed.replicas.len());
    if is_whole { 0 } else { WEEK_MS }
}
