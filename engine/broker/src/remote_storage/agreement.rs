//! Checks that a head object (the partition's manifest in the bucket) describes the same records as
//! a replica's local log.

use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::shard::shard::Shard;
use crate::shard::tiering_pause::Conflict;
use model::{Offset, RecordBatch};
use remote_storage::Head;
use remote_storage::builder::header_crc;
use remote_storage::failure::Failure;

/// Checks that the records in the bucket, as `head` (the partition's manifest) lists them, end
/// within the local log, and with the batch that the log has there. A manifest whose records are
/// all deleted matches the batches of any log. A mismatch on a leader pauses all tiering.
pub(super) async fn check(
    shard: &Shard,
    hosted: &HostedPartition,
    head: &Head,
) -> Result<(), Failure> {
    let conflict = conflict_with(shard, hosted, head).await?;
    let (mut findings, leads) = (shard.node.remote.pause.findings(), hosted.role() == Role::Leader);
    match conflict.clone().filter(|_| leads) {
        Some(conflict) => findings.conflicts.insert(hosted.id, conflict),
        None => findings.conflicts.remove(&hosted.id),
    };
    match Some(hosted.log_start()).filter(|start| leads && *start > head.start) {
        Some(start) => findings.starts.insert(hosted.id, start),
        None => findings.starts.remove(&hosted.id),
    };
    conflict.map_or(Ok(()), |conflict| Err(Failure::Mismatch(conflict.message)))
}

async fn conflict_with(
    shard: &Shard,
    hosted: &HostedPartition,
    head: &Head,
) -> Result<Option<Conflict>, Failure> {
    let (log, end, name) = (&hosted.log, head.end, &hosted.name);
    let (start, local_start) = (hosted.log_start(), log.log_start());
    let has_gap = end.max(start) < local_start;
    hosted.tier.lost_below.set(if has_gap { local_start } else { Offset::ZERO });
    if has_gap {
        let message = format!(
            "neither tier has the offsets from {} to {local_start} of {name}, so its head is lost or \
             outdated; check weir.remote.storage.url, and run `weir remote repair`",
            end.max(start)
        );
        return Ok(Some(Conflict { message, evicted: Some(start..local_start) }));
    }
    let mismatch = |what: String| {
        let remedy = match shard.node.is_in_cluster() {
            true => "elect another replica, or stop the cluster",
            false => "stop the broker",
        };
        let message = format!(
            "{what}; if `weir remote repair` finds nothing, the log of {name} has gone back in time, \
             so {remedy} and run `weir remote restore`"
        );
        Ok(Some(Conflict { message, evicted: None }))
    };
    let Some(newest) = head.entries.last().filter(|_| end > start) else { return Ok(None) };
    if end > log.log_end() {
        return mismatch(format!(
            "the bucket ends at offset {end}, but the log at {}",
            log.log_end()
        ));
    }
    if newest.name.is_filler() {
        return Ok(None);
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
        return Ok(None);
    }
    mismatch(format!("the bucket and the log have different records at offset {last}"))
}
