//! Scans ("walks") a segment to find where its valid batches end, which decides what recovery
//! trusts.

use crate::StorageError;
use crate::log::index::{SegmentIndex, header_of};
use crate::log::leader_epochs::LeaderEpochs;
use crate::log::verifier::Head;
use model::limits::{
    BATCH_HEADER_BYTES, DISK_BLOCK_BYTES, REQUEST_BYTES_MAX_DEFAULT, SEGMENT_BYTES_MAX,
};
use model::{LeaderEpoch, Offset, RecordBatch};
use runtime::buffer::{ChunkPool, ChunkWriter};
use runtime::file::File;
use std::path::Path;

/// The size of the first read. Reads start small, because often nothing follows, and then grow.
const READ_BYTES_FIRST: usize = 8 * 1024;
const READ_BYTES_MAX: usize = 1024 * 1024;

/// The range and the checks of a scan.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Walk {
    /// The position of the first batch.
    pub(crate) from: u32,
    /// The expected base offset of the first batch of the scan.
    pub(crate) offset: Offset,
    /// The scan stops at this position.
    pub(crate) to: u64,
    /// Whether to check each batch's CRC in addition to its header.
    pub(crate) check_crc: bool,
    /// The leader epoch of the preceding batch. Stale bytes after the log end may have a lower one,
    /// which ends the scan.
    pub(crate) epoch: LeaderEpoch,
    /// Whether offsets may be skipped between batches, as in a compacted segment.
    pub(crate) gaps: bool,
}

/// The end of a scan.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Walked {
    /// The position after the last valid batch.
    pub(crate) end: u32,
    /// The offset after the last valid batch.
    pub(crate) log_end: Offset,
    /// Whether only zeroes, or nothing, follow within one block, so that no write was torn there.
    pub(crate) rest_is_empty: bool,
}

/// Scans the batches of a segment, and calls `visit` with each and its position. It stops at the
/// first position that does not hold the next batch.
pub(crate) async fn walk(
    path: &Path,
    file: &File,
    walk: Walk,
    mut visit: impl FnMut(RecordBatch<'_>, u32),
) -> Result<Walked, StorageError> {
    let length = file.len().map_err(|error| StorageError::of(path, "stat", &error))?.min(walk.to);
    let (mut end, mut next) = (walk.from, walk.offset);
    // A direct read starts at a block boundary, so the bytes before `from` are skipped.
    let mut read_at = u64::from(end) / DISK_BLOCK_BYTES as u64 * DISK_BLOCK_BYTES as u64;
    let mut pending: Vec<u8> = Vec::new();
    let mut skip = (u64::from(end) - read_at) as usize;
    let mut last_epoch = walk.epoch;
    let mut used = 0;
    let mut read_bytes = READ_BYTES_FIRST;
    // Reuse the buffer, because mapping fresh memory costs more than reading into it.
    let mut memory = ChunkPool::new(READ_BYTES_MAX, 1, 0);
    'read: while read_at < length {
        let into = match read_bytes {
            READ_BYTES_MAX => memory.take_or_grow(),
            less => ChunkWriter::with_capacity(less),
        };
        let (result, writer) = file.read_at(into, read_at, read_bytes).await;
        read_bytes = (read_bytes * 8).min(READ_BYTES_MAX);
        let read = result.map_err(|error| StorageError::of(path, "read", &error))?;
        if read == 0 {
            break;
        }
        let within = read.min((length - read_at) as usize);
        read_at += read as u64;
        let fresh = &writer.bytes()[skip.min(within)..within];
        skip = 0;
        pending.extend_from_slice(fresh);
        memory.retire(writer);
        used = 0;
        loop {
            let rest = &pending[used..];
            match RecordBatch::total_bytes(rest) {
                None if rest.len() >= 12 => break 'read,
                Some(total) if !is_plausible(total, rest) => break 'read,
                Some(total) if total <= rest.len() => {}
                _ => break,
            }
            let Ok((batch, _)) = RecordBatch::split_first(rest) else { break 'read };
            let head = Head(*rest.first_chunk().expect("a batch has a header"));
            let good = head.fits(&(next..Offset(i64::MAX)), walk.gaps, u32::MAX)
                && last_epoch <= batch.leader_epoch()
                && (!walk.check_crc || batch.crc_matches());
            if !good {
                break 'read;
            }
            visit(batch, end);
            last_epoch = batch.leader_epoch();
            end += batch.bytes().len() as u32;
            next = batch.last_offset().plus(1);
            used += batch.bytes().len();
        }
        pending.drain(..std::mem::take(&mut used));
    }
    assert!(walk.from <= end && walk.offset <= next, "a scan never moves backwards");
    let rest = &pending[used..];
    let rest_is_empty = rest.iter().take(DISK_BLOCK_BYTES).all(|byte| *byte == 0);
    Ok(Walked { end, log_end: next, rest_is_empty })
}

/// Scans the batches of a segment with `walk`, and adds each to the offset index `index` and the
/// leader epoch cache `epochs`. `base` is the segment's base offset.
pub(crate) async fn walk_into(
    path: &Path,
    file: &File,
    base: Offset,
    plan: Walk,
    index: &mut SegmentIndex,
    epochs: &mut LeaderEpochs,
) -> Result<Walked, StorageError> {
    walk(path, file, plan, |batch, position| {
        let offset = batch.base_offset();
        index.on_batch(base, offset, position, header_of(batch), batch.max_timestamp());
        epochs.on_append(batch.leader_epoch(), offset);
    })
    .await
}

/// Whether a batch of `total` bytes may start here. A very large batch must show its magic byte
/// first, so that garbage does not make recovery buffer the rest of the segment.
fn is_plausible(total: usize, start: &[u8]) -> bool {
    const MAGIC_AT: usize = 16;
    assert!(start.len() >= 12, "the length was read from these bytes");
    let has_magic = start.get(MAGIC_AT).is_none_or(|magic| *magic == 2);
    let bytes_max = if has_magic { SEGMENT_BYTES_MAX } else { REQUEST_BYTES_MAX_DEFAULT };
    (BATCH_HEADER_BYTES..=bytes_max as usize).contains(&total)
}
