//! Checks that a head object (the partition's manifest in the bucket) describes the same records as
//! a replica's local log.

use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::shard::shard::Shard;
use crate::shard::tiering_pause::Conflict;
use model::{Offset, RecordBatch};
use remote_storage::builder::header_crc;
use remote_storage::failure::{Failure, unless_lost};
use remote_storage::{Chunk, Entry, Head};
use storage::StorageError;

/// Checks that the records in the bucket, as `head` (the partition's manifest) lists them, end
/// within the local log, and with the batch that the log has there. A manifest whose records are
/// all deleted matches the batches of any log. A mismatch stops the tiering of the partition.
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
    if newest.name.is_filler() || has_last_batch(shard, hosted, head, newest).await? {
        return Ok(None);
    }
    mismatch(format!("the bucket and the log have different records at offset {}", end.plus(-1)))
}

/// Whether compaction has changed or removed the batch that ended at `last`.
fn is_compacted(batch: RecordBatch<'_>, last: Offset) -> bool {
    batch.record_count() <= batch.last_offset_delta()
        || batch.delete_horizon().is_some()
        || batch.base_offset() > last
}

/// Whether the log has the bucket's last batch. Only its CRC exposes a cloned log directory, which
/// has other records in the same epochs. Each replica compacts its own log, so the CRC does not count
/// if either batch shows that.
async fn has_last_batch(
    shard: &Shard,
    hosted: &HostedPartition,
    head: &Head,
    newest: &Entry,
) -> Result<bool, Failure> {
    let (log, last) = (&hosted.log, head.end.plus(-1));
    let epoch_order = log.epoch_of(last).or(head.last_epoch()).cmp(&head.last_epoch());
    if last < log.log_start() {
        return Ok(epoch_order.is_eq());
    }
    let mut pieces = Vec::new();
    match log.read_disk(last, 1, log.log_end(), &mut pieces).await {
        // A leader must not wait for the repair of one batch.
        Err(StorageError::Corrupt { .. }) => return Ok(epoch_order.is_eq()),
        read => _ = read?,
    }
    let bytes = pieces.iter().map(|piece| &piece[..]).collect::<Vec<_>>().concat();
    let Ok((local, _)) = RecordBatch::split_first(&bytes) else { return Ok(false) };
    let is_same = epoch_order.is_eq() && header_crc(local) == head.last_header_crc;
    if is_same || !shard.node.is_in_cluster() {
        return Ok(is_same);
    }
    // Filler has the epoch of the batch that follows it.
    if epoch_order.is_gt() || epoch_order.is_eq() && is_compacted(local, last) {
        return Ok(epoch_order.is_eq() || local.is_filler());
    }
    let archive = shard.remote.readable().await?;
    let download = async {
        let footer = archive.footer(hosted.id, newest).await?;
        archive.covering_chunks(hosted.id, newest, &footer.chunks[footer.chunk_index(last)..]).await
    };
    let chunks = unless_lost(download.await)?.unwrap_or_default();
    let stored = chunks.iter().flat_map(|chunk| Chunk::batches(chunk)).last();
    Ok(stored.is_some_and(|it| it.is_filler() || epoch_order.is_eq() && is_compacted(it, last)))
}
