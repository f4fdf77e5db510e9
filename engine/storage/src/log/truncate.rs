//! Truncates the end of a log, for a replica that has diverged from its leader.
//!
//! Truncated records never reappear. The journal records the truncation before any file changes, so
//! that recovery can finish it. It records the completion before any append, so that recovery does
//! not repeat it (`docs/internals/storage-format.md`).

use crate::StorageError;
use crate::journal::frame::{Entry, EntryKind, LogPosition};
use crate::journal::journal::Journaled;
use crate::log::index::SegmentIndex;
use crate::log::log::{Log, block_floor, new_history, open_file};
use crate::log::positions::{Reached, WritePositions};
use crate::log::segment::LogSegment;
use crate::log::side_files::CLEANED_FILE;
use model::limits::{BATCH_HEADER_BYTES, DISK_BLOCK_BYTES};
use model::{Offset, RecordBatch};
use runtime::buffer::ChunkWriter;
use runtime::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The files in a partition's directory that are derived from its records: the producer snapshot
/// and the compaction checkpoint. A truncation removes them, because they may cover truncated
/// offsets.
pub(crate) const DERIVED_FILES: [&str; 2] = ["producers", CLEANED_FILE];

impl Log {
    /// Durably removes all records at or after `to`. It removes whole batches, and a compacted
    /// segment as a whole. Returns the new log end offset, which is at most `to`. The caller must
    /// not append meanwhile.
    ///
    /// # Errors
    /// `Full`: nothing was truncated. `Unusable`: the target is below the log start offset. If the
    /// batches at the target cannot be read, nothing was truncated either. After other permanent
    /// errors, the log is offline, and recovery finishes the truncation if the journal has recorded
    /// it.
    ///
    /// # Panics
    /// If a batch is appended meanwhile.
    pub async fn truncate(&self, to: Offset) -> Result<Offset, StorageError> {
        if to >= self.log_end() {
            return Ok(self.log_end());
        }
        let _others = self.block_cleanup().await;
        self.begin_removing().await;
        let mut refused = None;
        let result = match self.sync_all().await {
            Err(error) => Err(error),
            // A failed read is no reason to take the log offline.
            Ok(()) => match self.truncation_point(to).await {
                Err(why) => {
                    refused = Some(why);
                    Ok(false)
                }
                Ok((place, last_block)) => self.truncate_at(place, last_block).await,
            },
        };
        {
            let mut state = self.state.borrow_mut();
            assert!(state.removing > 0 && state.readers == 0, "truncation excludes reading");
            state.removing -= 1;
        }
        let is_begun = result.as_ref().is_ok_and(|is_begun| *is_begun);
        self.end_flush(result.map(drop))?;
        if is_begun {
            self.journal_truncated().await?;
        }
        refused.map_or_else(|| Ok(self.log_end()), Err)
    }

    /// Writes and fsyncs all appended records in the segments.
    async fn sync_all(&self) -> Result<(), StorageError> {
        if self.is_offline() {
            return Err(StorageError::Offline);
        }
        while self.state.borrow().positions.synced().offset < self.log_end() {
            self.flush_segment(true).await?;
        }
        let state = self.state.borrow();
        assert_eq!(
            state.positions.synced().offset,
            state.log_end,
            "a log is fully synced before it is truncated"
        );
        state.check();
        Ok(())
    }

    /// Truncates the log at `place`. Returns true if the journal must then record the completion.
    async fn truncate_at(
        &self,
        place: LogPosition,
        last_block: Vec<u8>,
    ) -> Result<bool, StorageError> {
        assert_eq!(self.deletes.get(), 0, "no deletion runs during a truncation");
        let before = self.log_end();
        let has_journal = self.journal_truncating(place).await?;
        assert_eq!(before, self.log_end(), "nothing is appended during a truncation");
        let gone = self.truncate_in_memory(place);
        let paths = gone.iter().map(|segment| segment.log_path(&self.dir())).collect::<Vec<_>>();
        for segment in gone {
            segment.retire_slabs(&self.home().cache);
        }
        let (path, was_sent) = {
            let state = self.state.borrow();
            let active = &state.segments[state.positions.written().segment];
            (active.log_path(&self.dir()), active.page_cache_end > place.position)
        };
        let last_block_if_sent = was_sent.then_some(last_block.as_slice());
        let kept = KeptSegment { path: &path, end: place.position, last_block_if_sent };
        let kept = (place.position > 0).then_some(kept);
        truncate_files(&self.dir(), self.home().direct, &paths, kept).await?;
        let mut state = self.state.borrow_mut();
        let index = state.positions.written().segment;
        let active = &mut state.segments[index];
        active.allocated = u64::from(block_floor(place.position));
        active.last_block = last_block;
        Ok(has_journal)
    }

    /// Finds the start of the batch that holds offset `to`, and returns it with the bytes that
    /// precede it in the same disk block. The next append rewrites those bytes, so their batches
    /// are verified first.
    async fn truncation_point(&self, to: Offset) -> Result<(LogPosition, Vec<u8>), StorageError> {
        let (index, segment, is_compacted) = {
            let state = self.state.borrow();
            let index = state.segment_of(to);
            (index, state.segments[index].base, state.segments[index].compacted.is_some())
        };
        if to <= segment || is_compacted {
            let place = LogPosition { segment, position: 0, offset: segment };
            return Ok((self.checked(place)?, Vec::new()));
        }
        self.load_index(index).await?;
        let (mut position, mut offset, end) = {
            let state = self.state.borrow();
            let found = &state.segments[index];
            let relative = to.since(found.base);
            let entries = found.index.as_ref().map_or(&[][..], SegmentIndex::entries);
            let after = entries.partition_point(|e| i64::from(e.relative_offset) <= relative);
            // Start one index entry earlier, which is more than a block before the target.
            let from = after.checked_sub(2).map(|at| entries[at]);
            let at = from.map_or((0, 0), |e| (e.position, i64::from(e.relative_offset)));
            (at.0, found.base.plus(at.1), found.end)
        };
        let mut before = Vec::new();
        while position < end {
            let head = self.read_window(index, position, BATCH_HEADER_BYTES).await?;
            let total = RecordBatch::total_bytes(&head).unwrap_or(usize::MAX);
            let corrupt = || self.report_corruption(index, u64::from(position));
            if total > (end - position) as usize {
                return Err(corrupt());
            }
            let bytes = self.read_window(index, position, total).await?;
            let whole = RecordBatch::split_first(&bytes).ok();
            let whole = whole.filter(|(b, _)| b.base_offset() == offset && b.crc_matches());
            let (batch, _) = whole.ok_or_else(corrupt)?;
            let next = batch.last_offset().plus(1);
            if next > to {
                let in_block = (position - block_floor(position)) as usize;
                before.drain(..before.len() - in_block);
                let place = LogPosition { segment, position, offset };
                return Ok((self.checked(place)?, before));
            }
            before.extend_from_slice(&bytes);
            let kept = before.len().min(DISK_BLOCK_BYTES);
            before.drain(..before.len() - kept);
            (position, offset) = (position + total as u32, next);
        }
        Err(self.report_corruption(index, u64::from(end)))
    }

    fn checked(&self, place: LogPosition) -> Result<LogPosition, StorageError> {
        assert!(place.segment <= place.offset, "the offset is at least its segment's base offset");
        if place.offset >= self.log_start() {
            return Ok(place);
        }
        Err(StorageError::Unusable(format!(
            "{}: the log starts at offset {}, so it cannot be truncated to {}",
            self.dir().display(),
            self.log_start(),
            place.offset
        )))
    }

    /// Durably writes `Truncating` to the journal. Returns false if the journal is disabled.
    async fn journal_truncating(&self, place: LogPosition) -> Result<bool, StorageError> {
        let Some(journal) = &self.home().journal else { return Ok(false) };
        let entry = Entry::note(EntryKind::Truncating, self.id, place);
        match journal.append(entry, &mut Vec::new()).await {
            Journaled::Durable => Ok(true),
            Journaled::NoRoom => Err(StorageError::Full { path: self.home().path().to_owned() }),
            Journaled::Failed(error) => Err(error),
        }
    }

    /// Durably writes `Truncated` to the journal.
    async fn journal_truncated(&self) -> Result<(), StorageError> {
        let Some(journal) = &self.home().journal else { return Ok(()) };
        let entry = Entry { kind: EntryKind::Truncated, ..self.synced_entry() };
        match journal.append_with_retries(entry).await {
            Journaled::Durable => Ok(()),
            Journaled::NoRoom => {
                // Go offline, because recovery would repeat the truncation and remove any later
                // appends.
                self.state.borrow_mut().offline = true;
                Err(StorageError::Offline)
            }
            Journaled::Failed(error) => {
                self.home().health.set_offline(&error);
                Err(error)
            }
        }
    }

    /// Truncates the in-memory state, and returns the segments whose files must be removed. The new
    /// active segment keeps no slabs, so it is read from its file.
    fn truncate_in_memory(&self, place: LogPosition) -> Vec<LogSegment> {
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        let index = state.segments.partition_point(|segment| segment.base < place.segment);
        assert_eq!(
            state.segments[index].base, place.segment,
            "the truncation point is in an existing segment"
        );
        let mut gone: Vec<LogSegment> = state.segments.drain(index + 1..).collect();
        let mut active = LogSegment::new(place.segment);
        active.began_ms = state.segments[index].began_ms;
        active.first_timestamp = state.segments[index].first_timestamp;
        active.appended_ms = state.segments[index].appended_ms;
        if place.position > 0 {
            (active.end, active.boundary, active.index) = (place.position, place.position, None);
            active.page_cache_end = state.segments[index].page_cache_end;
            state.segments[index].sends.revoke();
        }
        assert!(
            place.position <= state.segments[index].end,
            "the truncation point is within its segment"
        );
        assert!(place.offset <= state.log_end, "a truncation never extends the log");
        assert!(
            state.log_start <= place.offset,
            "the truncation point is at least the log start offset"
        );
        let before = std::mem::replace(&mut state.segments[index], active);
        // The slabs of the segment that holds the truncation point are released in any case. Its
        // file is removed only if the truncation leaves nothing of it.
        gone.insert(0, before);
        let reached = Reached { segment: index, position: place.position, offset: place.offset };
        state.positions = WritePositions::at(reached);
        (state.log_end, state.history) = (place.offset, new_history());
        state.epochs.truncate(place.offset);
        state.epochs_stored = false;
        state.check();
        state.segments[index].check();
        self.cleaned_to.set(None);
        self.note_rewritten(place.segment);
        self.count_slabs(state);
        if place.position > 0 {
            let kept = gone.remove(0);
            kept.retire_slabs(&self.home().cache);
        }
        gone
    }
}

/// The segment in which a truncated log ends.
pub(crate) struct KeptSegment<'a> {
    pub(crate) path: &'a Path,
    pub(crate) end: u32,
    /// The bytes of the segment's last block, if a zero-copy fetch response may still reference
    /// that page in the page cache.
    pub(crate) last_block_if_sent: Option<&'a [u8]>,
}

/// Durably removes the segments in `gone`, the last one first, and truncates `kept`. A power loss
/// at any step leaves a valid, possibly longer log, and no index, producer snapshot or compaction
/// checkpoint that covers more than that log. This matters without a journal, where recovery would
/// not finish the truncation.
pub(crate) async fn truncate_files(
    dir: &Path,
    direct: bool,
    gone: &[PathBuf],
    kept: Option<KeptSegment<'_>>,
) -> Result<(), StorageError> {
    for name in DERIVED_FILES {
        remove(&dir.join(name))?;
    }
    if let Some(KeptSegment { path, .. }) = &kept {
        remove(&path.with_extension("idx"))?;
    }
    sync_names(dir).await?;
    for path in gone.iter().rev() {
        remove(&path.with_extension("idx"))?;
        remove(path)?;
        // Sync each removal, or this segment could reappear while an earlier one stays removed.
        sync_names(dir).await?;
    }
    if let Some(KeptSegment { path, end, last_block_if_sent }) = kept {
        let file = open_file(path, direct, false)?;
        if let Some(bytes) = last_block_if_sent {
            // ftruncate(2) zeroes the rest of the page in place, which could alter a base offset in
            // a response being sent. No CRC covers that. A direct write evicts the page first.
            assert_eq!(bytes.len(), (end - block_floor(end)) as usize, "the block is unchanged");
            let mut block = ChunkWriter::with_capacity(DISK_BLOCK_BYTES);
            block.append(bytes);
            let mut pieces = vec![block.disk_range(0..DISK_BLOCK_BYTES)];
            let written = file.write_at(&mut pieces, block_floor(end).into(), false).await;
            written.map_err(|error| StorageError::of(path, "write", &error))?;
        }
        let cut = file.set_len(u64::from(end));
        cut.map_err(|error| StorageError::of(path, "truncate", &error))?;
        let synced = file.sync(false).await;
        synced.map_err(|error| StorageError::of(path, "fsync", &error))?;
    }
    Ok(())
}

async fn sync_names(dir: &Path) -> Result<(), StorageError> {
    fs::sync_dir(dir).await.map_err(|error| StorageError::of(dir, "sync", &error))
}

fn remove(path: &Path) -> Result<(), StorageError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StorageError::of(path, "unlink", &error))
        }
        _ => Ok(()),
    }
}
