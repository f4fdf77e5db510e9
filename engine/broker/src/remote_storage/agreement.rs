//! Checks that a head object (the partition's manifest in the bucket) describes the same records as
//! a replica's local log.

use crate::partitions::hosted_partition::HostedPartition;
use crate::shard::shard::Shard;
use model::{Offset, RecordBatch};
use remote_storage::Head;
use remote_storage::builder::header_crc;
use remote_storage::failure::Failure;

/// Checks that the records in the bucket, as `head` (the partition's manifest) lists them, end
/// within the local log, and with the batch that the log has there. A manifest whose records are
/// all deleted matches the batches of any log.
pub(super) async fn check(
    shard: &Shard,
    hosted: &HostedPartition,
    head: &Head,
) -> Result<(), Failure> {
    let (log, end) = (&hosted.log, head.end);
    let (start, local_start) = (hosted.log_start(), log.log_start());
    let mismatch = |what: String| {
        Err(Failure::Mismatch(format!(
            "{what}; run `weir remote repair`, or else discard the older records by deleting those \
             below offset {}",
            end.max(local_start)
        )))
    };
    let has_gap = end.max(start) < local_start;
    hosted.tier.lost_below.set(if has_gap { local_start } else { Offset::ZERO });
    if has_gap {
        let from = end.max(start);
        return mismatch(format!("neither tier has the offsets from {from} to {local_start}"));
    }
    if head.entries.is_empty() || end <= start {
        return Ok(());
    }
    if end > log.log_end() {
        return mismatch(format!(
            "the bucket ends at offset {end}, but the log at {}",
            log.log_end()
        ));
    }
    let last = end.plus(-1);
    let mut is_same = log.epoch_of(last).is_none_or(|epoch| Some(epoch) == head.last_epoch());
    // Only the batch's CRC exposes a cloned log directory, which has other records in the same
    // epochs. It is not compared for a compacted topic in a cluster, whose replicas may differ.
    let image = shard.image();
    let topic = image.by_id.get(&hosted.id.topic_id);
    let may_differ =
        shard.node.is_in_cluster() && topic.is_none_or(|topic| topic.compaction.is_some());
    if is_same && last >= local_start && !may_differ {
        let mut pieces = Vec::new();
        log.read_disk(last, 1, end, &mut pieces).await?;
        let bytes = pieces.iter().map(|piece| &piece[..]).collect::<Vec<_>>().concat();
        let batch = RecordBatch::split_first(&bytes).ok();
        is_same = batch.is_some_and(|(batch, _)| header_crc(batch) == head.last_header_crc);
    }
    if is_same {
        return Ok(());
    }
    mismatch(format!("the bucket and the log have different records at offset {last}"))
}
