//! Lookups and reads over both tiers, for callers that may wait for the store.

use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::remote_storage::reads;
use crate::shard::shard::Shard;
use model::Offset;
use model::limits::DECOMPRESSED_BYTES_MAX;
use remote_storage::failure::Failure;
use remote_storage::{Chunk, Head};
use runtime::Slice;
use runtime::buffer::SharedBytes;
use std::rc::Rc;
use storage::{Read, TimestampOffset, find_in_batch};

/// Returns the head object (the partition's manifest in the bucket), if the bucket has records that
/// the local log no longer has.
async fn remote_part(shard: &Shard, hosted: &HostedPartition) -> Result<Option<Rc<Head>>, Failure> {
    let local_start = hosted.log.log_start();
    if hosted.log_start() >= local_start {
        return Ok(None);
    }
    let head = reads::head(shard, hosted.id, |head| head.end >= local_start).await?;
    if head.end < local_start {
        return Err(Failure::Mismatch(format!("the bucket ends at offset {}", head.end)));
    }
    Ok(Some(head))
}

/// The offset after the last record in the bucket, if it has any.
pub(crate) async fn tiered_end(
    shard: &Shard,
    hosted: &HostedPartition,
) -> Result<Option<Offset>, Failure> {
    if !shard.is_tiered(hosted.id) {
        return Ok(None);
    }
    let epoch = hosted.leader.borrow().epoch();
    let is_current = |head: &Head| head.writer.epoch == epoch;
    let head = reads::head(shard, hosted.id, is_current).await?;
    Ok(Some(head.end).filter(|end| !head.entries.is_empty() && *end > hosted.log_start()))
}

/// The bytes in the bucket and the bytes not uploaded yet, if this broker leads the partition and
/// knows both without a request to the bucket.
pub(crate) async fn tiered_sizes(shard: &Shard, id: model::TopicPartition) -> Option<(u64, u64)> {
    let hosted =
        shard.replica(id).filter(|one| shard.is_tiered(id) && one.role() == Role::Leader)?;
    let from = hosted.tier.head()?.end.max(hosted.log.log_start());
    let pending = hosted.log.bytes_from(from).await.ok()?;
    Some((hosted.tier.status.get().stored_bytes, pending))
}

/// The largest timestamp of the partition, or -1.
pub(crate) async fn max_timestamp(shard: &Shard, hosted: &HostedPartition) -> Result<i64, Failure> {
    // The local log is read before the bucket, so that an eviction in between hides no record.
    let local = hosted.log.max_timestamp().await?;
    let head = remote_part(shard, hosted).await?;
    let entries = head.iter().flat_map(|head| head.entries_from(hosted.log_start()));
    Ok(entries.map(|entry| entry.max_timestamp).fold(local, i64::max))
}

/// The first record below `below` whose timestamp is at least `timestamp`.
pub(crate) async fn find_timestamp(
    shard: &Rc<Shard>,
    hosted: &HostedPartition,
    timestamp: i64,
    below: Offset,
) -> Result<Option<TimestampOffset>, Failure> {
    let mut from = hosted.log_start();
    loop {
        let local_start = hosted.log.log_start();
        if from < local_start {
            let found = Box::pin(find_remote(shard, hosted, timestamp, from..local_start)).await;
            let found = found.inspect_err(|failure| shard.node.remote.count(failure))?;
            if found.is_some() {
                return Ok(found.filter(|found| found.offset < below));
            }
        }
        let found =
            hosted.log.find_timestamp(timestamp, below, &shard.budgets.decompression).await?;
        // An eviction may have taken segments before the search reached them.
        from = local_start.max(hosted.log_start());
        if from >= hosted.log.log_start() {
            return Ok(found);
        }
    }
}

async fn find_remote(
    shard: &Rc<Shard>,
    hosted: &HostedPartition,
    timestamp: i64,
    offsets: std::ops::Range<Offset>,
) -> Result<Option<TimestampOffset>, Failure> {
    let Some(mut head) = remote_part(shard, hosted).await? else { return Ok(None) };
    let (id, mut from, mut slice) = (hosted.id, offsets.start, Slice::begin());
    loop {
        let mut entries = head.entries_from(from).iter();
        let entry = entries.find(|entry| entry.max_timestamp >= timestamp).copied();
        let Some(entry) = entry.filter(|entry| entry.base() < offsets.end) else { return Ok(None) };
        let footer = match reads::footer(shard, id, &entry).await {
            Ok(footer) => footer,
            // Compaction may have replaced the object.
            Err(failure) => {
                let newer = reads::head(shard, id, |newer| newer.sequence > head.sequence).await?;
                if newer.sequence <= head.sequence {
                    return Err(failure);
                }
                head = newer;
                continue;
            }
        };
        let mut chunks = footer.chunks[footer.chunk_index(from)..].iter();
        let Some(chunk) = chunks.find(|chunk| chunk.max_timestamp >= timestamp) else {
            from = entry.end;
            continue;
        };
        let cached = reads::load(shard, id, chunk.base.max(from)).await?;
        let _memory = shard.budgets.decompression.take(DECOMPRESSED_BYTES_MAX).await;
        let mut scratch = Vec::new();
        for batch in Chunk::batches(&cached.bytes) {
            if batch.max_timestamp() >= timestamp
                && batch.last_offset() >= from
                && let Some(found) =
                    find_in_batch(batch, timestamp, from, &mut scratch, &mut slice).await
            {
                return Ok(Some(found));
            }
        }
        from = cached.end;
    }
}

/// Appends the batches from the one that holds `offset`, from whichever tier has it.
pub(crate) async fn read(
    shard: &Rc<Shard>,
    hosted: &HostedPartition,
    (offset, below): (Offset, Offset),
    bytes_max: usize,
    out: &mut Vec<SharedBytes>,
) -> Result<(), Failure> {
    if hosted.is_remote(offset) {
        // The chunk is not evicted while this task holds it.
        let _chunk = Box::pin(reads::load(shard, hosted.id, offset)).await?;
        reads::read_cached(shard, hosted, None, (offset, below), bytes_max, out);
    } else if hosted.log.read_cached(offset, bytes_max, below, out) == Read::Miss {
        hosted.log.read_disk(offset, bytes_max, below, out).await?;
    }
    Ok(())
}
