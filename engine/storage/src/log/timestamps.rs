//! Looks up offsets by timestamp, and the largest timestamp of a log or a segment.

use crate::StorageError;
use crate::directory::log_dir::DISK_READ_BYTES;
use crate::log::index::SegmentIndex;
use crate::log::log::{Log, LogState, TimestampOffset};
use crate::log::read::Reading;
use model::limits::DECOMPRESSED_BYTES_MAX;
use model::{Compression, Offset, RecordBatch};
use runtime::Slice;
use runtime::budget::Budget;
use std::cmp::Ordering;
use std::rc::Rc;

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
        let segments = self.state.borrow().segments.len();
        let log_start = self.log_start();
        let (mut scratch, mut slice) = (Vec::new(), Slice::begin());
        for index in 0..segments {
            // A full disk may have discarded unwritten segments meanwhile.
            if index >= self.state.borrow().segments.len() {
                break;
            }
            self.load_index(index).await?;
            let (mut position, end) = {
                let state = self.state.borrow();
                let Some(loaded) = &state.segments[index].index else { continue };
                // The index covers only written bytes, so the batches after those are always
                // scanned.
                let (written, end) = (state.written_end(index), state.safe_end(index));
                if loaded.max_timestamp() < timestamp {
                    (written, end)
                } else {
                    (loaded.floor_timestamp(timestamp), end)
                }
            };
            let mut window = DISK_READ_BYTES;
            while position < end {
                let bytes = self
                    .read_window(index, position, window.min((end - position) as usize))
                    .await?;
                slice.yield_if_over().await;
                let mut rest = &bytes[..];
                while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
                    if batch.base_offset() >= below {
                        return Ok(None);
                    }
                    if batch.max_timestamp() >= timestamp && batch.last_offset() >= log_start {
                        let is_packed = batch.compression() != Some(Compression::None);
                        let held = match is_packed {
                            true => Some(unpacked.take(DECOMPRESSED_BYTES_MAX).await),
                            false => None,
                        };
                        let found =
                            find_in_batch(batch, timestamp, log_start, &mut scratch, &mut slice);
                        let found = found.await;
                        if held.is_some() {
                            scratch = Vec::new();
                        }
                        if let Some(found) = found {
                            return Ok((found.offset < below).then_some(found));
                        }
                    }
                    rest = tail;
                }
                let used = bytes.len() - rest.len();
                if used == 0 {
                    if window >= (end - position) as usize {
                        return Err(self.report_corruption(index, u64::from(position)));
                    }
                    window *= 2;
                }
                position += used as u32;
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
        let is_sealed = index < state.written.segment;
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
    /// The position up to which a segment's bytes survive a process crash, and so are visible to
    /// readers.
    fn safe_end(&self, index: usize) -> u32 {
        let safe = self.safe();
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
