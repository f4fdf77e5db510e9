//! Writes the records of a replica that is catching up, at the pace that producers leave for it.

use crate::log::log::{Log, LogState};
use crate::log::positions::Reached;
use std::sync::Arc;

impl Log {
    /// Writes the appended records in slices, without an fsync, while `is_lagging` holds and
    /// producers use the disk. The caller then flushes the log, which reports any failure.
    pub async fn write_in_background(&self, is_lagging: impl Fn() -> bool) {
        let (home, end) = (self.home(), self.log_end());
        let pacer = Arc::clone(&home.pacer());
        if pacer.write_bytes().is_none() {
            return;
        }
        let turn = home.background_writes.take(());
        runtime::race(turn.wait(), self.idle.until(|| (!is_lagging()).then_some(()))).await;
        while let Some(bytes) = pacer.write_bytes().filter(|_| is_lagging()) {
            self.begin_flush().await;
            let from = self.state.borrow().positions.written();
            let to = self.state.borrow().slice_end(bytes);
            let Some(to) = to.filter(|_| from.offset < end && !self.is_offline()) else {
                let _ = self.end_flush(Ok(()));
                return;
            };
            let write = async { self.end_flush(self.write_up_to(to).await) };
            if pacer.paced((to.position - from.position) as usize, write).await.is_err() {
                return;
            }
        }
    }
}

impl LogState {
    /// The end of the next unwritten batches of the segment being written that fit into `bytes`, or
    /// of the first one. It is `None` if there are none.
    fn slice_end(&self, bytes: u64) -> Option<Reached> {
        let (from, mut to) = (self.positions.written(), self.positions.written());
        let segment = &self.segments[from.segment];
        while let Some(batch) = (to.position < segment.end).then(|| segment.header_at(to.position))
            && let Some(batch) = batch
            && (to == from || u64::from(to.position + batch.bytes - from.position) <= bytes)
        {
            (to.position, to.offset) = (to.position + batch.bytes, batch.last_offset.plus(1));
        }
        (to != from).then_some(to)
    }
}
