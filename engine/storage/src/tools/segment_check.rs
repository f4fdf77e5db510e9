//! Finds the first corrupt batch of a stopped broker's segment, by the same rules as the scrubber.

use crate::StorageError;
use crate::log::index::SegmentIndex;
use crate::log::leader_epochs::LeaderEpochs;
use crate::log::recovery::{Walk, Walked, walk};
use crate::log::segment::LogSegment;
use model::{LeaderEpoch, Offset, RecordBatch};
use runtime::file::{File, OpenOptions};
use runtime::fs;
use std::path::Path;

/// The state of a check over the segments of one partition, in their order.
pub(super) struct SegmentCheck {
    /// The log start offset. Corruption below it affects only deleted records, and must not cause
    /// later records to be discarded.
    log_start: Offset,
    /// The leader epochs from the partition's checkpoint, which are complete below `synced_below`.
    /// Batches are compared with them, because no CRC covers a batch's leader epoch.
    epochs: LeaderEpochs,
    synced_below: Offset,
    last_epoch: LeaderEpoch,
    /// The first intact batch whose records cannot be decoded, and the number of such batches.
    pub(super) unreadable: Option<(Offset, u64)>,
    scratch: Vec<u8>,
}

impl SegmentCheck {
    pub(super) async fn new(dir: &Path, log_start: Offset, synced_below: Offset) -> Self {
        let stored = fs::read(&dir.join("epochs")).await.unwrap_or_default();
        Self {
            log_start,
            epochs: LeaderEpochs::decode(&stored).unwrap_or_default(),
            synced_below,
            last_epoch: LeaderEpoch(i32::MIN),
            unreadable: None,
            scratch: Vec::new(),
        }
    }

    /// The position and offset at which a read of the log start offset begins.
    async fn start_in(&self, dir: &Path, segment: &LogSegment) -> (u32, Offset) {
        let stored = fs::read(&segment.index_path(dir)).await.unwrap_or_default();
        let index = SegmentIndex::decode(&stored, u64::MAX);
        let entries = index.iter().flat_map(|index| index.entries());
        let starts =
            entries.map(|one| (one.position, segment.base.plus(one.relative_offset.into())));
        let deleted = starts.take_while(|(_, offset)| *offset <= self.log_start);
        let start = deleted.filter(|(position, _)| *position > 0).last();
        start.unwrap_or((0, segment.base))
    }

    fn is_intact(&self, batch: RecordBatch<'_>) -> bool {
        let base = batch.base_offset();
        let known = self.epochs.epoch_of(base).filter(|_| base < self.synced_below);
        batch.last_offset() < self.log_start
            || batch.crc_matches() && known.is_none_or(|known| known == batch.leader_epoch())
    }

    /// Walks a segment up to its end or its first corrupt batch.
    pub(super) async fn walk(
        &mut self,
        dir: &Path,
        segment: &LogSegment,
    ) -> Result<Walked, StorageError> {
        let path = segment.log_path(dir);
        let file = File::open(&path, OpenOptions::default());
        let file = file.map_err(|error| StorageError::of(&path, "open", &error))?;
        let (from, offset) = self.start_in(dir, segment).await;
        let (epoch, gaps) = (self.last_epoch, segment.compacted.is_some());
        let plan = Walk { from, offset, to: u64::MAX, check_crc: false, epoch, gaps };
        let (mut corrupt, mut next) = (None, offset);
        let walked = walk(&path, &file, plan, |batch, end| {
            if corrupt.is_some() || !self.is_intact(batch) {
                corrupt.get_or_insert(Walked { end, log_end: next, rest_is_empty: false });
                return;
            }
            next = batch.last_offset().plus(1);
            if next > self.log_start {
                self.last_epoch = batch.leader_epoch();
                if !batch.is_readable(&mut self.scratch) {
                    self.unreadable.get_or_insert((batch.base_offset(), 0)).1 += 1;
                }
            }
        });
        let walked = walked.await?;
        assert!(corrupt.is_none_or(|first| first.end <= walked.end), "the walk has passed it");
        Ok(corrupt.unwrap_or(walked))
    }
}
