//! Sizes, times and boundaries within a log, from which tiered storage decides what to upload.

use crate::StorageError;
use crate::log::index::SegmentIndex;
use crate::log::log::Log;
use crate::log::read::Reading;
use model::{LeaderEpoch, Offset};
use runtime::fs;

impl Log {
    /// The first offset of the segment that takes appends.
    #[must_use]
    pub fn active_segment_base(&self) -> Offset {
        self.state.borrow().segments.last().map_or(Offset::ZERO, |active| active.base)
    }

    /// The size of the batches from an offset on. The result is never too high, and too low by at
    /// most one index interval.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn bytes_from(&self, offset: Offset) -> Result<u64, StorageError> {
        let _reading = Reading::begin(self).await;
        if offset >= self.log_end() {
            return Ok(0);
        }
        let index = self.state.borrow().segment_of(offset);
        if offset > self.state.borrow().segments[index].base {
            self.load_index(index).await?;
        }
        let state = self.state.borrow();
        // A full disk may have dropped the segment meanwhile.
        let Some((segment, later)) = state.segments.get(index..).and_then(<[_]>::split_first)
        else {
            return Ok(0);
        };
        let relative = offset.since(segment.base);
        let entries = segment.index.as_ref().map_or(&[][..], SegmentIndex::entries);
        let next =
            entries.get(entries.partition_point(|one| i64::from(one.relative_offset) < relative));
        let skipped = if relative <= 0 { 0 } else { next.map_or(segment.end, |one| one.position) };
        let later: u64 = later.iter().map(|segment| u64::from(segment.end)).sum();
        Ok(u64::from(segment.end.saturating_sub(skipped)) + later)
    }

    /// When the segment of an offset was last written, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn last_write_at(&self, offset: Offset) -> i64 {
        let index = self.state.borrow().segment_of(offset);
        self.last_write_ms(index)
    }

    /// Returns the largest leader epoch at or below `requested` that has records from offset
    /// `start` on, and its end offset. Unlike in `end_of_epoch`, `start` may be below the local
    /// log, because tiered storage holds the older records.
    #[must_use]
    pub fn end_of_epoch_from(
        &self,
        requested: LeaderEpoch,
        start: Offset,
    ) -> (LeaderEpoch, Offset) {
        let state = self.state.borrow();
        state.epochs.end_of(requested, start.min(state.log_end), state.log_end)
    }

    /// Whether each of the named files exists in the partition's directory. If the directory cannot
    /// be listed, all count as present.
    #[must_use]
    pub fn has_side_files<const N: usize>(&self, wanted: [&str; N]) -> [bool; N] {
        let names = fs::list(&self.dir()).ok();
        wanted.map(|name| names.as_ref().is_none_or(|names| names.iter().any(|one| one == name)))
    }

    /// Takes the log offline until the next start, because its content cannot be trusted.
    pub fn set_offline(&self) {
        self.state.borrow_mut().offline = true;
    }
}
