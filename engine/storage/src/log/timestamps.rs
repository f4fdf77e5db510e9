//! Looks up offsets by timestamp, and the largest timestamp of a log or a segment.

use crate::StorageError;
use crate::log::index::SegmentIndex;
use crate::log::log::{Log, LogState, TimestampOffset};
use crate::log::read::Reading;
use crate::log::segment::LogSegment;
use model::limits::{DECOMPRESSED_BYTES_MAX, INDEX_INTERVAL_BYTES};
use model::{Compression, Offset, RecordBatch};
use runtime::Slice;
use runtime::budget::Budget;
use std::cmp::Ordering;
use std::ops::Range;
use std::rc::Rc;

/// The position of a lookup in one segment.
struct Scan {
    position: u32,
    /// The position at which the batches that are visible to readers end.
    end: u32,
    /// The base offset of the next batch. With `has_gaps`, it is a lower bound.
    due: Offset,
    has_gaps: bool,
    /// The base offset of the next segment.
    ends_at: Offset,
}

impl Scan {
    fn pass(&mut self, bytes: u32, last: Offset) {
        (self.position, self.due) = (self.position + bytes, last.plus(1));
    }

    /// Skips the cached batches before `timestamp`, and returns the number of bytes to read next:
    /// one cached batch, or the rest of an index interval. Returns `None` at the end.
    fn next_window(&mut self, segment: &LogSegment, timestamp: i64) -> Option<usize> {
        while self.position < self.end {
            let Some(header) = segment.header_at(self.position) else {
                let entries = segment.index.as_ref().map_or(&[][..], SegmentIndex::entries);
                let next = entries.get(entries.partition_point(|e| e.position <= self.position));
                let end = next.map_or(self.end, |entry| entry.position.min(self.end));
                // An interval can end with a large batch, which the lookup may not need.
                return Some((end - self.position).min(2 * INDEX_INTERVAL_BYTES) as usize);
            };
            // The first cached block may have come from the disk, so its batches are verified.
            if header.max_timestamp >= timestamp || self.position < segment.boundary {
                return Some(header.bytes.min(self.end - self.position) as usize);
            }
            self.pass(header.bytes, header.last_offset);
        }
        None
    }
}

impl Log {
    /// Finds the first record below offset `below` with a timestamp of at least `timestamp` (ms).
    /// The result is exact, unless the batch's records cannot be decoded. Decompression is charged
    /// to `unpacked`.
    ///
    /// # Errors
    /// An I/O error, or a corrupt batch.
    pub async fn find_timestamp(
        &self,
        timestamp: i64,
        below: Offset,
        unpacked: &Rc<Budget>,
    ) -> Result<Option<TimestampOffset>, StorageError> {
        let _reading = Reading::begin(self).await;
        let (log_start, mut slice) = (self.log_start(), Slice::begin());
        let mut index = self.state.borrow().segment_of(log_start);
        // A full disk may discard unwritten segments meanwhile.
        while self.state.borrow().segments.get(index).is_some_and(|next| next.base < below) {
            let offsets = log_start..below;
            let found = self.find_in_segment(index, timestamp, offsets, unpacked, &mut slice);
            if let Some(found) = found.await? {
                return Ok((found.offset < below).then_some(found));
            }
            index += 1;
        }
        Ok(None)
    }

    /// Searches the batches of one segment that overlap `offsets`.
    async fn find_in_segment(
        &self,
        index: usize,
        timestamp: i64,
        offsets: Range<Offset>,
        unpacked: &Rc<Budget>,
        slice: &mut Slice,
    ) -> Result<Option<TimestampOffset>, StorageError> {
        if self.state.borrow().segments[index].max_timestamp.is_some_and(|max| max < timestamp) {
            return Ok(None);
        }
        self.load_index(index).await?;
        let mut scan = self.state.borrow().start_scan(index, timestamp, offsets.start);
        let mut bytes_min = 0;
        while scan.position < scan.end && scan.due < offsets.end {
            let window = scan.next_window(&self.state.borrow().segments[index], timestamp);
            let Some(window) = window else { break };
            let bytes = self.read_window(index, scan.position, window.max(bytes_min)).await?;
            slice.yield_if_over().await;
            let mut rest = &bytes[..];
            while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
                // Skipped batches are verified too, because a corrupt timestamp could hide the
                // result. Only deleted ones do not matter.
                let is_deleted = batch.last_offset() < offsets.start;
                let is_in_place = self.belongs_at(batch, scan.due, scan.has_gaps)
                    && batch.last_offset() < scan.ends_at;
                if !is_in_place || !(is_deleted || batch.crc_matches()) {
                    return Err(self.report_corruption(index, u64::from(scan.position)));
                }
                if batch.max_timestamp() >= timestamp && !is_deleted {
                    let _memory = match batch.compression() {
                        Some(Compression::None) => None,
                        _ => Some(unpacked.take(DECOMPRESSED_BYTES_MAX).await),
                    };
                    let scratch = &mut Vec::new();
                    let found =
                        find_in_batch(batch, timestamp, offsets.start, scratch, slice).await;
                    if found.is_some() {
                        return Ok(found);
                    }
                }
                scan.pass(batch.bytes().len() as u32, batch.last_offset());
                if scan.due >= offsets.end {
                    return Ok(None);
                }
                (rest, bytes_min) = (tail, 0);
            }
            if rest.len() == bytes.len() {
                // The batch is larger than the window, or its header is corrupt.
                let possible = bytes.len().max(bytes_min) + 1..=(scan.end - scan.position) as usize;
                let total = RecordBatch::total_bytes(rest).filter(|total| possible.contains(total));
                let corrupt = || self.report_corruption(index, u64::from(scan.position));
                bytes_min = total.ok_or_else(corrupt)?;
            }
        }
        Ok(None)
    }

    /// The largest timestamp in the log, or -1 if it is empty.
    ///
    /// # Errors
    /// An I/O error, or a corrupt batch header.
    pub async fn max_timestamp(&self) -> Result<i64, StorageError> {
        let _reading = Reading::begin(self).await;
        let segments = self.state.borrow().segments.len();
        let mut max = -1;
        for index in 0..segments {
            if index >= self.state.borrow().segments.len() {
                break;
            }
            max = max.max(self.segment_max_timestamp(index).await?);
        }
        Ok(max)
    }

    /// The largest timestamp among a segment's batches that are visible to readers, or -1 if it has
    /// none.
    pub(crate) async fn segment_max_timestamp(&self, index: usize) -> Result<i64, StorageError> {
        if let Some(known) = self.state.borrow().segments[index].max_timestamp {
            return Ok(known);
        }
        self.load_index(index).await?;
        if let Some(position) = self.state.borrow().segments[index].corrupt_at {
            return Err(self.report_corruption(index, u64::from(position)));
        }
        let mut state = self.state.borrow_mut();
        let (mut position, end) = (state.written_end(index), state.safe_end(index));
        let is_sealed = index < state.positions.written().segment;
        let segment = &mut state.segments[index];
        let mut max = segment.index.as_ref().map_or(-1, SegmentIndex::max_timestamp);
        while position < end
            && let Some(header) = segment.header_at(position)
        {
            max = max.max(header.max_timestamp);
            position += header.bytes;
        }
        if is_sealed {
            segment.max_timestamp = Some(max);
        }
        Ok(max)
    }
}

impl LogState {
    /// Starts a scan at the last index entry that precedes `timestamp` or `log_start`.
    fn start_scan(&self, index: usize, timestamp: i64, log_start: Offset) -> Scan {
        let segment = &self.segments[index];
        let (position, due) = match &segment.index {
            Some(loaded) if loaded.max_timestamp() >= timestamp => {
                let by_offset = loaded.entry_before(log_start.0 - segment.base.0);
                let entries = loaded.entry_before_timestamp(timestamp).into_iter().chain(by_offset);
                let last = entries.map(|entry| (entry.position, entry.relative_offset)).max();
                let (position, relative) = last.unwrap_or_default();
                (position, segment.base.plus(i64::from(relative)))
            }
            // The index covers only written bytes, so the batches after those are always scanned.
            _ => (self.written_end(index), self.positions.written().offset.max(segment.base)),
        };
        Scan {
            position,
            end: self.safe_end(index),
            due,
            has_gaps: segment.compacted.is_some(),
            ends_at: self.segments.get(index + 1).map_or(Offset(i64::MAX), |next| next.base),
        }
    }

    /// The position up to which a segment's bytes survive a process crash, and so are visible to
    /// readers.
    fn safe_end(&self, index: usize) -> u32 {
        let safe = self.positions.safe();
        assert!(safe.segment < self.segments.len(), "the safe position is in an existing segment");
        match index.cmp(&safe.segment) {
            Ordering::Less => self.segments[index].end,
            Ordering::Equal => safe.position,
            Ordering::Greater => 0,
        }
    }
}

/// Finds the first record of a batch at or after `timestamp` and `log_start`. If the records cannot
/// be decoded, as the client sent them, the result comes from the batch header.
pub async fn find_in_batch(
    batch: RecordBatch<'_>,
    timestamp: i64,
    log_start: Offset,
    scratch: &mut Vec<u8>,
    slice: &mut Slice,
) -> Option<TimestampOffset> {
    let base = batch.base_offset();
    let unreadable =
        Some(TimestampOffset { offset: base.max(log_start), timestamp: batch.max_timestamp() });
    let stamped = batch.is_log_append_time().then(|| batch.max_timestamp());
    let records = batch.records_yielding(scratch, &mut async || slice.yield_if_over().await).await;
    let Ok(records) = records else { return unreadable };
    for (number, record) in records.enumerate() {
        if number % CLOCK_CHECK_RECORDS == CLOCK_CHECK_RECORDS - 1 {
            slice.yield_if_over().await;
        }
        let Ok(record) = record else { return unreadable };
        let at = batch.base_timestamp().saturating_add(record.timestamp_delta);
        let at = stamped.unwrap_or(at);
        let offset = base.plus(i64::from(record.offset_delta));
        if at >= timestamp && offset >= log_start {
            return Some(TimestampOffset { offset, timestamp: at });
        }
    }
    None
}

/// A scan of a batch checks whether it must yield to the event loop after this number of records.
pub(crate) const CLOCK_CHECK_RECORDS: usize = 1024;
