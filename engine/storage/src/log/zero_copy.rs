//! Reads for fetches, as ranges of a segment that the socket sends from the page cache.
//!
//! The unit is a span, which is the batches between two index entries. The index alone gives its
//! positions and offsets, so its bytes are read and verified only when they are sent. A response
//! ends with a span, and the next fetch therefore begins with one.

use crate::StorageError;
use crate::directory::log_dir::DISK_READ_BYTES;
use crate::log::log::Log;
use crate::log::read::{Reading, Via};
use crate::log::verifier::Verifier;
use model::{LeaderEpoch, Offset};
use runtime::buffer::SharedBytes;
use runtime::page_cache::{Check, FileRange, NewCheck};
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

/// The form in which a fetch can take records that are not in the tail cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Delivery {
    /// Verified bytes in memory.
    InMemory,
    /// A range of the segment where possible, which the send verifies.
    ZeroCopy,
    /// A range of the segment where possible, which nothing verifies.
    ZeroCopyUnverified,
}

/// The limits of a read for a fetch. The first batch may exceed both sizes.
#[derive(Clone, Copy)]
pub struct FetchBounds {
    /// The read returns only records below this offset.
    pub below: Offset,
    /// The most bytes to return.
    pub bytes_max: usize,
    /// The most bytes to return in memory. With `None`, only a range of the segment is returned.
    pub memory_bytes_max: Option<usize>,
}

/// What a read for a fetch has found.
pub struct FetchRead {
    /// The records as a range of a segment file, for a zero-copy send. It is `None` if they were
    /// instead appended to the caller's list of buffers.
    pub file: Option<FileRecords>,
    /// The read has returned all requested records below this offset. Unless this is the requested
    /// end, the log has more.
    pub end: Offset,
}

/// Consecutive batches of one leader epoch in a segment without gaps.
struct Span {
    positions: Range<u32>,
    offsets: Range<Offset>,
    epoch: LeaderEpoch,
}

impl Span {
    /// Checks that bytes are exactly this span's batches, with their CRCs, offsets and leader epoch.
    fn check(&self) -> Check {
        let bytes = self.positions.len() as u32;
        let mut verifier = Verifier::new(self.offsets.clone(), bytes, self.epoch);
        Box::new(move |bytes| verifier.feed(bytes))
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
        Ok(self.read_via(Via::PageCache, offset, bytes_max, below, out).await?.bytes)
    }

    /// Reads batches for a fetch through the page cache. Where that saves a copy, it returns a
    /// range of the segment file instead of appending the bytes to `out`.
    ///
    /// # Errors
    /// An I/O error, or a corrupt batch.
    pub async fn read_for_fetch(
        &self,
        offset: Offset,
        FetchBounds { mut below, bytes_max, memory_bytes_max }: FetchBounds,
        delivery: Delivery,
        out: &mut Vec<SharedBytes>,
    ) -> Result<FetchRead, StorageError> {
        if delivery != Delivery::InMemory {
            // The guard ends with this block: a second one could deadlock with a segment removal.
            let _reading = Reading::begin(self).await;
            let index = self.state.borrow().segment_of(offset);
            self.load_index(index).await.inspect_err(|error| self.on_unreadable(offset, error))?;
            if let Some(span) = self.span_at(index, offset, bytes_max, below) {
                assert!(span.offsets.contains(&offset), "the span has the requested offset");
                below = span.offsets.end;
                if span.offsets.start == offset
                    && let Some(range) = self.lend(index, span, delivery).await
                {
                    let file = Some(FileRecords { range, offsets: offset..below });
                    return Ok(FetchRead { file, end: below });
                }
            }
        }
        let end = match memory_bytes_max.map(|memory| memory.min(bytes_max)) {
            Some(bytes) => self.read_via(Via::PageCache, offset, bytes, below, out).await?.end,
            None => offset,
        };
        Ok(FetchRead { file: None, end })
    }

    /// Returns `span` as a range of its file, unless it must be copied. That is so after a failed
    /// send, because only a copy can serve the batches before a corruption and report it.
    async fn lend(&self, index: usize, span: Span, delivery: Delivery) -> Option<FileRange> {
        let file = self.cached_file(index).await.ok()?;
        let Range { start, end } = span.positions;
        let new_check = (delivery != Delivery::ZeroCopyUnverified)
            .then(|| -> NewCheck { Arc::new(move || span.check()) });
        let segment = &mut self.state.borrow_mut().segments[index];
        segment.page_cache_end = segment.page_cache_end.max(end);
        file.lend(start.into()..end.into(), new_check, &segment.sends, || self.home().loan())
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
        // A response may have to omit empty batches, which only a copy can do.
        let entries = segment.index.as_ref().filter(|it| !it.may_have_empty_batch)?.entries();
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
