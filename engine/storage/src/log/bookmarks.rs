//! Lets recovery continue at a remembered place in a log, without the segment's index.
//!
//! The stored index of the active segment lags by up to 64 MiB, all of which a read by offset would
//! have to scan first.

use crate::directory::producer_checkpoint::Bookmark;
use crate::journal::frame::LogPosition;
use crate::log::log::{Log, open_file};
use crate::log::read::Reading;
use crate::log::recovery::{Walk, walk};
use crate::log::segment::Header;
use model::limits::BATCH_HEADER_BYTES;
use model::{LeaderEpoch, Offset, RecordBatch};

impl Log {
    /// A bookmark at the log end, unless the log has no batch.
    #[must_use]
    pub fn bookmark(&self) -> Option<Bookmark> {
        let state = self.state.borrow();
        let (active, offset) = (state.segments.last()?, state.log_end);
        let at = LogPosition { segment: active.base, position: active.end, offset };
        Some(Bookmark { at, epoch: state.epochs.epoch_of(offset.plus(-1))? })
    }

    /// The index of a bookmark's segment, unless that was deleted or compacted.
    fn segment_at(&self, at: LogPosition) -> Option<usize> {
        let state = self.state.borrow();
        let index = state.segments.binary_search_by_key(&at.segment, |it| it.base).ok()?;
        let is_there = state.segments[index].compacted.is_none();
        (is_there && at.position <= state.written_end(index)).then_some(index)
    }

    /// Whether the log still has the batch that ended at a bookmark. After a truncation, other
    /// batches may have taken its offsets, but only in another leader epoch.
    pub async fn has_bookmark(&self, Bookmark { at, epoch }: Bookmark) -> bool {
        let _reading = Reading::begin(self).await;
        let has_epoch = self.epoch_of(at.offset.plus(-1)) == Some(epoch);
        let Some(index) = self.segment_at(at).filter(|_| has_epoch) else { return false };
        let next_offset = if at.position < self.state.borrow().written_end(index) {
            let header = self.read_window(index, at.position, BATCH_HEADER_BYTES).await;
            header.ok().and_then(|bytes| Header::of(&bytes)).map(|header| header.base_offset)
        } else {
            let state = self.state.borrow();
            Some(state.segments.get(index + 1).map_or(state.log_end, |next| next.base))
        };
        next_offset == Some(at.offset)
    }

    /// Calls `show` for each intact batch from the offset `from` on, which must not precede the
    /// bookmark. Returns the offset after those batches. The caller continues there with
    /// `read_disk`, which also reports any error.
    pub async fn visit_after(
        &self,
        Bookmark { at, .. }: Bookmark,
        from: Offset,
        mut show: impl FnMut(RecordBatch<'_>),
    ) -> Offset {
        let _reading = Reading::begin(self).await;
        let (mut at, mut next) = (at, from);
        while next < self.log_end()
            && let Some(index) = self.segment_at(at)
        {
            let (path, end) = {
                let state = self.state.borrow();
                (state.segments[index].log_path(&self.dir()), state.written_end(index))
            };
            let _permit = self.home().acquire_file_permit(self).await;
            let Ok(file) = open_file(&path, self.home().direct, false) else { break };
            let plan = Walk {
                from: at.position,
                offset: at.offset,
                to: u64::from(end),
                check_crc: true,
                epoch: LeaderEpoch(i32::MIN),
                gaps: false,
            };
            let visit = |batch: RecordBatch<'_>, _| {
                if self.belongs_at(batch, next, false) {
                    next = batch.last_offset().plus(1);
                    show(batch);
                }
            };
            let Ok(walked) = walk(&path, &file, plan, visit).await else { break };
            if walked.end != end || walked.log_end == at.segment {
                break;
            }
            at = LogPosition { segment: walked.log_end, position: 0, offset: walked.log_end };
        }
        next
    }
}
