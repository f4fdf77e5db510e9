//! Allocates the space of a segment before it is written, and releases what is not needed.
//!
//! A direct write that grows its file is slow, and can run out of space halfway. A log therefore
//! allocates ahead, in proportion to its recent writes and within the budget of its directory.

use crate::StorageError;
use crate::log::log::{Log, LogState};
use model::limits::DISK_BLOCK_BYTES;
use runtime::clock;
use runtime::file::File;

const AHEAD_BYTES_MIN: u64 = 16 * 1024;
const AHEAD_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// A write that spans two extents takes two operations. So a log that has recently written the first
/// of these sizes allocates extents of up to the second, while space is plentiful.
const BUSY_BYTES: u64 = 64 * 1024;
const EXTENT_BYTES: u64 = 2 * 1024 * 1024;

fn whole_blocks(bytes: u32) -> u64 {
    u64::from(bytes).next_multiple_of(DISK_BLOCK_BYTES as u64)
}

impl LogState {
    /// The allocated bytes beyond the last appended batch of the segment that is being written.
    fn preallocated_bytes(&self) -> u64 {
        let segment = &self.segments[self.positions.written().segment];
        segment.allocated.saturating_sub(whole_blocks(segment.end))
    }

    /// Updates this log's share of the directory's preallocation budget. An offline log counts as
    /// zero, because it cannot release its space.
    pub(super) fn charge_preallocated(&mut self) {
        let bytes = if self.offline { 0 } else { self.preallocated_bytes() };
        self.preallocated.set(bytes);
    }

    fn ahead_bytes(&self) -> u64 {
        const { assert!(AHEAD_BYTES_MIN.is_multiple_of(DISK_BLOCK_BYTES as u64)) };
        let unwritten =
            self.positions.safe().position.saturating_sub(self.positions.written().position);
        (self.recent_bytes / 2)
            .max(2 * u64::from(unwritten))
            .clamp(AHEAD_BYTES_MIN, AHEAD_BYTES_MAX)
    }

    fn extent_bytes(&self) -> u64 {
        if self.recent_bytes < BUSY_BYTES { 0 } else { EXTENT_BYTES.min(8 * self.recent_bytes) }
    }

    /// Whether shared memory would soon refuse appends beyond `end`, for lack of allocated space.
    pub(super) fn is_short_of_room(&self, index: usize, end: u32) -> bool {
        (self.needs_room || self.positions.has_memory_only_bytes())
            && self.segments[index].allocated < whole_blocks(end) + self.ahead_bytes() / 2
    }
}

impl Log {
    /// Allocates disk space for a segment file up to byte position `end`, and preallocates more if
    /// the directory's budget allows.
    pub(super) async fn make_room(
        &self,
        index: usize,
        file: &File,
        end: u32,
    ) -> Result<(), StorageError> {
        let (allocated, needed, is_short) = {
            let state = self.state.borrow();
            assert!(state.flushing, "only the flush changes the length of a segment");
            (state.segments[index].allocated, whole_blocks(end), state.is_short_of_room(index, end))
        };
        if needed > allocated || is_short {
            Box::pin(self.allocate(index, file, needed.max(allocated), needed)).await?;
        }
        Ok(())
    }

    /// Extends a segment to `least` bytes, and as far beyond `needed` as the budget allows.
    async fn allocate(
        &self,
        index: usize,
        file: &File,
        least: u64,
        needed: u64,
    ) -> Result<(), StorageError> {
        assert!(needed <= least, "the segment gets at least what the write needs");
        assert_eq!(needed % DISK_BLOCK_BYTES as u64, 0, "direct writes are whole blocks");
        let (allocated, written, target) = {
            let mut state = self.state.borrow_mut();
            let segment_bytes = whole_blocks(self.settings().segment_bytes);
            let extent = if state.preallocated.is_plentiful() { state.extent_bytes() } else { 0 };
            let ahead = state.ahead_bytes().max(extent);
            let wanted = (needed + ahead).min(segment_bytes).saturating_sub(least);
            let target = least + state.preallocated.grow(wanted);
            (state.segments[index].allocated, u64::from(state.written_end(index)), target)
        };
        assert!(allocated <= least, "a segment only grows here");
        let mut result = Ok(());
        for length in [Some(target), (least < target).then_some(least)].into_iter().flatten() {
            if length == allocated {
                return Ok(());
            }
            result = file.allocate(allocated, length - allocated).await;
            if result.is_ok() {
                let mut state = self.state.borrow_mut();
                state.segments[index].allocated = length;
                // During a backoff, no write-behind would notice that the disk is full again.
                if clock::now() >= state.lag_retry_at {
                    state.has_found_disk_full = false;
                }
                break;
            }
            // A failed call keeps the blocks that it got, and they may be the last of the disk.
            let _ = file.truncate(allocated.max(written)).await;
        }
        let path = || self.state.borrow().segments[index].log_path(&self.dir());
        result.map_err(|error| StorageError::of(&path(), "fallocate", &error))
    }

    /// Makes all logs of the directory release their preallocated disk space, after a flush has
    /// found the disk full.
    pub(super) async fn reclaim_space(&self) {
        let home = self.home();
        home.reserve().preallocation().suspend();
        let Some(reclaim) = home.space_reclaimer() else { return };
        // Drop the flush lock: releasing takes each log's lock, and other logs may be here too.
        let _ = self.end_flush(Ok(()));
        reclaim().await;
        self.begin_flush().await;
    }

    /// Halves the count of recently written bytes, which sizes preallocation. Returns whether the
    /// preallocated disk space exceeds what those writes justify, and should be released.
    pub fn age_preallocation(&self) -> bool {
        let mut state = self.state.borrow_mut();
        let justified = state.recent_bytes.max(AHEAD_BYTES_MIN).max(state.extent_bytes());
        let is_excessive = state.preallocated_bytes() > justified;
        state.recent_bytes /= 2;
        is_excessive
    }

    /// Returns the space beyond the last appended batch to the file system.
    pub async fn release_preallocated(&self) {
        if self.state.borrow().preallocated.is_empty() {
            return;
        }
        self.begin_flush().await;
        let index = self.state.borrow().positions.written().segment;
        let has_space = self.state.borrow().preallocated_bytes() > 0;
        if has_space
            && !self.is_offline()
            && let Ok(file) = self.file_for_writing(index).await
        {
            // Appends continued meanwhile, and shared memory accepted them up to `allocated`.
            let length = {
                let segment = &mut self.state.borrow_mut().segments[index];
                segment.allocated = segment.allocated.min(whole_blocks(segment.end));
                segment.allocated
            };
            let written = self.state.borrow().positions.written().position;
            assert!(u64::from(written) <= length, "no written byte is released");
            // After a failure the space stays with the file until its segment is closed.
            let _ = file.truncate(length).await;
        }
        let _ = self.end_flush(Ok(()));
    }
}
