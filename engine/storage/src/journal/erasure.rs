//! Overwrites a journal's old frames with zeroes after a partition was removed.
//!
//! Only the file that the journal switches to next is erased, because recovery needs nothing of it.
//! Two switches therefore bring all three files into that place. A switch may interrupt the erasure
//! of a file: new frames then overwrite its front, and the rest waits for its next turn.

use crate::StorageError;
use crate::directory::erasure::Removals;
use crate::journal::erasure_state::{Round, slot};
use crate::journal::journal::Journal;
use crate::journal::known::journal_path;
use model::limits::DISK_BLOCK_BYTES;
use runtime::buffer::ChunkWriter;
use runtime::file::File;
use runtime::pacer::Pacer;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

/// The most bytes that one step erases. A switch to the next file waits for at most one step.
const PIECE_BYTES: u64 = 1024 * 1024;

impl Journal {
    /// Makes the journal erase the records of the partitions that any shard removes.
    pub(crate) fn follow(&self, removals: &Arc<Removals>) {
        removals.join();
        let before = self.erasure.removals.set(Arc::clone(removals));
        assert!(before.is_ok(), "a journal is in one log directory");
    }

    /// Starts or continues an erasure in the background, if one is due.
    pub(crate) fn erase_if_due(self: &Rc<Self>, pacer: &Arc<Pacer>) {
        let Some(removals) = self.erasure.removals.get().cloned() else { return };
        let is_due = self.erasure.timer.is_due(removals.count());
        let has_work = is_due || self.erasure.round.borrow().is_some() || removals.lacks_marker();
        if !has_work || self.erasure.has_task.replace(true) {
            return;
        }
        let (me, pacer) = (Rc::clone(self), Arc::clone(pacer));
        runtime::spawn(async move {
            if removals.lacks_marker() {
                removals.mark().await;
            }
            while pacer.paced(PIECE_BYTES as usize, me.erase_step(&removals)).await {}
            me.erasure.has_task.set(false);
        });
    }

    /// Erases one piece of the next file, or requests the switch to it. Returns whether another
    /// step can follow at once.
    async fn erase_step(&self, removals: &Removals) -> bool {
        let _next_file = self.erasure.pause().await;
        if !self.may_rotate() {
            return false;
        }
        if self.erasure.round.borrow().is_none() && self.erasure.timer.is_due(removals.count()) {
            self.begin_round(removals);
        }
        match self.erase_piece().await {
            Ok(true) => return true,
            Ok(false) if self.end_round(removals) => {}
            Ok(false) => self.rotate_soon(),
            // The next call of `erase_if_due` retries.
            Err(error) if error.is_transient() => {}
            Err(error) => self.fail(&error),
        }
        false
    }

    /// Completes the erasures that are due, in a journal whose writer task has ended. Returns
    /// whether that has switched files. Without space, it leaves the rest to the next start.
    pub(super) async fn erase_at_close(&self) -> Result<bool, StorageError> {
        let Some(removals) = self.erasure.removals.get() else { return Ok(false) };
        if self.erasure.timer.is_behind(removals.count()) {
            self.begin_round(removals);
        }
        let mut has_switched = false;
        loop {
            match self.erase_piece().await {
                Ok(true) => {}
                Ok(false) if self.end_round(removals) => return Ok(has_switched),
                Ok(false) => {
                    self.begin_last_file().await?;
                    has_switched = true;
                }
                Err(error) if error.is_transient() => {
                    removals.mark().await;
                    return Ok(has_switched);
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn sequence(&self) -> u64 {
        self.state.borrow().current.as_ref().expect("begun").sequence
    }

    fn begin_round(&self, removals: &Removals) {
        let (count, sequence) = (removals.count(), self.sequence());
        let mut stale = self.files.used.each_ref().map(|used| 0..used.get());
        // The current file may get more frames before the switch.
        stale[slot(sequence)].end = u64::MAX;
        self.erasure.timer.on_started(count);
        self.erasure.round.replace(Some(Round { count, sequence, stale }));
    }

    /// Ends the erasure if nothing is left of it. Returns whether none is in progress now.
    fn end_round(&self, removals: &Removals) -> bool {
        let mut round = self.erasure.round.borrow_mut();
        if let Some(ended) = round.take_if(|round| round.stale.iter().all(Range::is_empty)) {
            removals.on_erased(ended.count - self.erasure.erased.replace(ended.count));
        }
        round.is_none()
    }

    /// Durably erases the last stale piece of the next file. Returns false if it has none.
    async fn erase_piece(&self) -> Result<bool, StorageError> {
        let next = self.sequence() + 1;
        let stale = self.erasure.stale_in(next);
        if stale.is_empty() {
            return Ok(false);
        }
        let (file, used) = (self.files.open_as_it_is(next)?, &self.files.used[slot(next)]);
        let end = stale.end.min(used.get()).max(stale.start);
        let start = end.saturating_sub(PIECE_BYTES).max(stale.start);
        let path = || journal_path(&self.data_dir, self.shard, next);
        let zeroed = zero(&file, start..end).await;
        zeroed.map_err(|error| StorageError::of(&path(), "write", &error))?;
        assert_eq!(self.sequence() + 1, next, "no switch happens during a step");
        if used.get() == end {
            used.set(start);
        }
        let mut round = self.erasure.round.borrow_mut();
        round.as_mut().expect("a step belongs to a round").stale[slot(next)].end = start;
        Ok(true)
    }
}

/// Durably zeroes a range of whole blocks. It reads them first, because most of a lightly used file
/// needs no write.
async fn zero(file: &File, range: Range<u64>) -> std::io::Result<()> {
    const ZEROES: [u8; DISK_BLOCK_BYTES] = [0; DISK_BLOCK_BYTES];
    let len = (range.end - range.start) as usize;
    if len == 0 {
        return Ok(());
    }
    let (read, found) = file.read_at(ChunkWriter::with_capacity(len), range.start, len).await;
    let is_used = |block: &[u8]| *block != ZEROES[..block.len()];
    let blocks = || found.bytes().chunks(DISK_BLOCK_BYTES);
    let used = match (read, blocks().position(is_used).zip(blocks().rposition(is_used))) {
        (Err(_), _) => 0..len,
        (Ok(_), Some((first, last))) => first * DISK_BLOCK_BYTES..(last + 1) * DISK_BLOCK_BYTES,
        (Ok(_), None) => return Ok(()),
    };
    let mut pieces = vec![ChunkWriter::with_capacity(used.len()).disk_range(0..used.len())];
    file.write_at(&mut pieces, range.start + used.start as u64, true).await
}
