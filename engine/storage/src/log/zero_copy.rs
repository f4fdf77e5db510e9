//! Reads for fetches: through the page cache, verified once, and sent without a copy.
//!
//! The unit is a span, which is the batches between two index entries. The index alone gives its
//! positions and offsets, so a span that was verified is sent without looking at its bytes. A
//! response ends with a span, and the next fetch therefore begins with one.

use crate::StorageError;
use crate::directory::log_dir::DISK_READ_BYTES;
use crate::log::index::SegmentIndex;
use crate::log::log::Log;
use crate::log::read::{Reading, Via};
use model::{LeaderEpoch, Offset, RecordBatch};
use runtime::buffer::SharedBytes;
use runtime::page_cache::{Check, FileRange};
use std::ops::Range;
use std::sync::Arc;

/// The smallest range that a fetch sends without a copy. Fewer bytes are cheaper to copy than to
/// hand to a worker thread.
const SPAN_BYTES_MIN: u32 = 64 * 1024;

/// Whole batches that a socket can send from the page cache.
#[derive(Clone)]
pub struct FileRecords {
    /// The byte range of the batches in their segment file.
    pub range: FileRange,
    /// The offset range of the batches.
    pub offsets: Range<Offset>,
}

/// What a read for a fetch has found.
#[derive(Default)]
pub struct FetchRead {
    /// The records as a range of a segment file, for a zero-copy send. It is `None` if they were
    /// instead appended to the caller's list of buffers.
    pub file: Option<FileRecords>,
    /// Whether the read stopped at an index entry or the end of a segment, although more records
    /// may have fitted.
    pub is_cut_short: bool,
}

/// Consecutive batches of one leader epoch in a segment without gaps.
#[derive(Clone)]
struct Span {
    positions: Range<u32>,
    offsets: Range<Offset>,
    epoch: LeaderEpoch,
}

impl Span {
    /// Whether `bytes` are exactly this span's batches, with valid CRCs and at least one record. It
    /// also checks their offsets and leader epoch, which the CRC does not cover.
    fn matches(&self, mut bytes: &[u8]) -> bool {
        assert_eq!(bytes.len(), self.positions.len(), "the caller has read the whole span");
        let (mut next, mut has_records) = (self.offsets.start, false);
        while let Ok((batch, rest)) = RecordBatch::split_first(bytes) {
            let belongs = batch.base_offset() == next && batch.leader_epoch() == self.epoch;
            if !belongs || !batch.crc_matches() {
                return false;
            }
            (bytes, next) = (rest, batch.last_offset().plus(1));
            has_records |= batch.record_count() > 0;
        }
        // Some clients do not get past a response of empty batches.
        bytes.is_empty() && next == self.offsets.end && has_records
    }
}

impl Log {
    /// Reads batches from disk as `read_disk` does, but through the page cache, so that other
    /// consumers of the same records need not read the disk.
    ///
    /// # Errors
    /// An I/O error, or a corrupt batch.
    pub async fn read_shared(
        &self,
        offset: Offset,
        bytes_max: usize,
        below: Offset,
        out: &mut Vec<SharedBytes>,
    ) -> Result<usize, StorageError> {
        self.read_via(Via::PageCache, offset, bytes_max, below, out).await
    }

    /// Reads batches for a fetch through the page cache. Where that saves a copy, it returns a
    /// range of the segment file instead of appending the bytes to `out`.
    ///
    /// # Errors
    /// An I/O error, or a corrupt batch.
    pub async fn read_zero_copy(
        &self,
        offset: Offset,
        bytes_max: usize,
        mut below: Offset,
        out: &mut Vec<SharedBytes>,
    ) -> Result<FetchRead, StorageError> {
        let reading = Reading::begin(self).await;
        let index = self.state.borrow().segment_of(offset);
        self.load_index(index).await?;
        let mut read = FetchRead::default();
        if let Some(span) = self.span_at(index, offset, bytes_max, below) {
            assert!(
                span.offsets.contains(&offset) && span.offsets.end <= below,
                "it was asked for"
            );
            (read.is_cut_short, below) = (span.offsets.end < below, span.offsets.end);
            if span.offsets.start == offset && self.read_span(index, span, &mut read, out).await {
                return Ok(read);
            }
        }
        // Drop the read guard: taking a second one could deadlock with a waiting segment removal.
        drop(reading);
        self.read_shared(offset, bytes_max, below, out).await.map(|_| read)
    }

    /// Verifies the batches of `span` unless that was done before, and returns them as a file range
    /// in `read`, or else as bytes in `out`. Returns false if they are corrupt or unreadable. The
    /// caller then falls back to an ordinary read, which serves the batches before the corruption
    /// and reports it.
    async fn read_span(
        &self,
        index: usize,
        span: Span,
        read: &mut FetchRead,
        out: &mut Vec<SharedBytes>,
    ) -> bool {
        assert!(span.positions.len() <= DISK_READ_BYTES, "a sender may have to read all of it");
        assert!(read.file.is_none(), "a read returns one range");
        let Ok(file) = self.cached_file(index).await else { return false };
        let (Span { positions, offsets, .. }, loan) = (span.clone(), self.home().loan());
        let may_lend = loan.is_some();
        let check: Check = Arc::new(move |bytes| {
            let _counted = &loan;
            span.matches(bytes)
        });
        let in_file = u64::from(positions.start)..u64::from(positions.end);
        let lend = || {
            let range = may_lend.then(|| file.lend(in_file.clone(), &check))??;
            Some(FileRecords { range, offsets: offsets.clone() })
        };
        read.file = lend();
        if read.file.is_none() {
            let bytes = self.read_cached_file(index, &file, positions.start, positions.len()).await;
            let Some(bytes) = bytes.ok().filter(|bytes| check(bytes)) else { return false };
            file.mark_verified(in_file.clone());
            read.file = lend();
            out.extend(Some(bytes).filter(|_| read.file.is_none()));
        }
        true
    }

    /// Finds the longest range of batches for a zero-copy send. It starts at the last index entry
    /// at or before `offset`, ends at a later index entry or the segment's end, has one leader
    /// epoch, and stays within `bytes_max` and below offset `below`.
    fn span_at(
        &self,
        index: usize,
        offset: Offset,
        bytes_max: usize,
        below: Offset,
    ) -> Option<Span> {
        let state = self.state.borrow();
        let segment = &state.segments[index];
        if offset < state.log_start || segment.compacted.is_some() || segment.corrupt_at.is_some() {
            return None;
        }
        assert!(segment.base <= offset, "the segment contains the offset");
        let entries = segment.index.as_ref().map(SegmentIndex::entries)?;
        let relative = offset.since(segment.base);
        let first = entries.partition_point(|entry| i64::from(entry.relative_offset) <= relative);
        let sealed_end = state.segments.get(index + 1).map(|next| (segment.end, next.base));
        let mut boundaries = (entries[first.checked_sub(1)?..].iter())
            .map(|entry| (entry.position, segment.base.plus(entry.relative_offset.into())))
            .chain(sealed_end);
        let (position, start) = boundaries.next()?;
        let (epoch, stable_end) = (state.epochs.epoch_of(start)?, state.stable_end(index));
        let fits = |(end, next): &(u32, Offset)| {
            (position..=stable_end).contains(end)
                && (end - position) as usize <= bytes_max.min(DISK_READ_BYTES)
                && (offset.plus(1)..=below).contains(next)
                && state.epochs.epoch_of(next.plus(-1)) == Some(epoch)
        };
        let (end, next) = boundaries.take_while(fits).last()?;
        let span = Span { positions: position..end, offsets: start..next, epoch };
        (end - position >= SPAN_BYTES_MIN).then_some(span)
    }
}
