//! Keeps the records that DeleteRecords removes in the bucket until the restore point (the time as
//! of which a restore keeps transactions) is later than their deletion.
//!
//! An exactly-once application, such as Kafka Streams, purges its input once it has committed it. A
//! restore resets the application's offsets to the restore point, so it needs that input again.
//! DeleteRecords therefore waits for the upload, and the start offset of the partition's manifest
//! in the bucket follows the log start offset as of the restore point.

use crate::remote_storage::leader::Leadership;
use crate::shard::shard::Shard;
use metadata::topic_settings::TRANSACTIONS_TOPIC;
use model::{Offset, Retention, TopicPartition};
use remote_storage::cut::CLOCK_SKEW_MS_MAX;
use remote_storage::failure::Failure;
use runtime::clock;
use std::sync::atomic::Ordering::Relaxed;

/// Whether a restore may need this partition's records as the input of a transaction.
pub(crate) fn is_kept(shard: &Shard, id: TopicPartition) -> bool {
    let image = shard.image();
    let rules = image.by_id.get(&id.topic_id).map(|topic| &topic.tiering);
    shard.node.tiers()
        && image.topic(TRANSACTIONS_TOPIC).is_some()
        && rules.is_some_and(|rules| rules.is_enabled && rules.copies && rules.copy_lag.is_none())
}

/// The offset below which records may be removed from the partition's manifest in the bucket.
/// Records that DeleteRecords removed stay until the restore point (the time as of which a restore
/// keeps transactions) has passed their deletion. Retention does not wait for that time.
pub(super) async fn head_start(
    leader: &mut Leadership<'_>,
    retention: Retention,
) -> Result<Offset, Failure> {
    let (shard, hosted, head) = (leader.shard, leader.hosted, leader.head());
    let (start, starts, now_ms) = (hosted.log_start(), &mut leader.state.starts, clock::unix_ms());
    starts.retain(|(_, start)| *start > head.start);
    if start <= head.start || head.entries.is_empty() || !is_kept(shard, hosted.id) {
        return Ok(start);
    }
    if starts.back().is_none_or(|(_, last)| *last < start) {
        starts
            .push_back((now_ms + CLOCK_SKEW_MS_MAX * i64::from(shard.node.is_in_cluster()), start));
    }
    let cut_ms = shard.node.remote.cut_ms.load(Relaxed);
    let passed = starts.iter().take_while(|(ms, _)| *ms <= cut_ms).last();
    let passed = passed.map_or(head.start, |(_, start)| *start);
    let unuploaded_bytes = hosted.log.bytes_from(head.end).await?;
    let is_expired = |newest_ms, written_ms| {
        hosted.log.is_object_expired(retention, newest_ms, written_ms, now_ms)
    };
    Ok(head.retained(passed, retention.bytes, unuploaded_bytes, is_expired).min(start))
}
