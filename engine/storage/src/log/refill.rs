//! Repairs corrupt batches by overwriting them with those of another replica.
//!
//! No record is discarded, and no batch moves. The other replica's batches are accepted only if
//! they fit: they have the expected offsets and the locally known leader epochs, and they end where
//! the next local batch starts. A sealed segment grows to take the batches of its lost end, or of a
//! lost successor.

use crate::StorageError;
use crate::log::log::{Log, block_floor, open_file};
use crate::log::read::Reading;
use crate::log::scanner::Piece;
use crate::log::source::write_next;
use model::{Offset, RecordBatch};
use runtime::fs;
use std::ops::Range;

/// The outcome of a repair with another replica's batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refilled {
    /// This many bytes were durably restored.
    Bytes(usize),
    /// The corrupt range extends past the batches from the other replica. The repair also needs the
    /// batches from this offset on.
    NeedsMore(Offset),
    /// The batches do not match the lost ones: the logs diverge, were compacted differently, or the
    /// batches do not fit.
    Mismatch,
    /// The affected block is being written, so retry later.
    Later,
}

/// The location of the first corrupt batch.
#[derive(Clone, Copy)]
struct CorruptBatch {
    segment: usize,
    position: u32,
    /// The offset after the last intact batch.
    offset: Offset,
    /// The offset of the next intact batch.
    end: Offset,
}

impl Log {
    /// Whether a read has hit corruption that is not repaired yet.
    #[must_use]
    pub fn is_corrupt(&self) -> bool {
        self.home().corruptions.borrow().contains_key(&self.id)
    }

    /// The offset from which `refill` needs another replica's batches to repair this log. Returns
    /// `None`, and forgets the recorded corruption, if the range is intact or deleted by now.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn corrupt_from(&self) -> Result<Option<Offset>, StorageError> {
        let _reading = Reading::begin(self).await;
        let corrupt = self.find_corrupt_batch().await?;
        if corrupt.is_none() {
            self.home().corruptions.borrow_mut().remove(&self.id);
        }
        Ok(corrupt.map(|found| found.offset))
    }

    /// The corrupt offsets that a read has met, unless they are intact or deleted by now.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn corrupt_offsets(&self) -> Result<Option<Range<Offset>>, StorageError> {
        let offsets = {
            let _reading = Reading::begin(self).await;
            self.find_corrupt_batch().await?.map(|found| found.offset..found.end)
        };
        // A corrupt header of a deleted batch can still hide the first records.
        let start = self.log_start();
        let is_harmless = offsets.as_ref().is_some_and(|offsets| offsets.end <= start)
            && self.read_disk(start, 1, start.plus(1), &mut Vec::new()).await.is_ok();
        Ok(offsets.filter(|_| !is_harmless))
    }

    /// Overwrites the log's corrupt range with as many of `batches`, which come from another
    /// replica, as it needs. They must start at the offset that `corrupt_from` returned. Arbitrary
    /// input is safe.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn refill(&self, batches: &[u8]) -> Result<Refilled, StorageError> {
        let _reading = Reading::begin(self).await;
        let Some(corrupt) = self.find_corrupt_batch().await? else { return Ok(Refilled::Bytes(0)) };
        let fitted = self.fit(corrupt, batches).await?;
        let Refilled::Bytes(len) = fitted else { return Ok(fitted) };
        assert!(
            0 < len && len <= batches.len(),
            "the matching bytes are a non-empty prefix of the batches"
        );
        // Slabs can be evicted only after they are written to their segment.
        self.sync_segments().await?;
        if !self.refill_memory(corrupt, &batches[..len]) {
            return Ok(Refilled::Later);
        }
        self.begin_flush().await;
        let written = self.refill_file(corrupt, &batches[..len]).await;
        self.note_rewritten(self.state.borrow().segments[corrupt.segment].base);
        self.end_flush(written).map(|()| fitted)
    }

    async fn find_corrupt_batch(&self) -> Result<Option<CorruptBatch>, StorageError> {
        let Some((base, met)) = self.home().corruptions.borrow().get(&self.id).cloned() else {
            return Ok(None);
        };
        let segment = self.state.borrow().segment_of(base);
        let start = {
            let state = self.state.borrow();
            let known = &state.segments[segment];
            if known.base != base || segment > state.positions.written().segment {
                return Ok(None);
            }
            known.corrupt_at.map_or(*met.start(), |at| at.min(*met.start()))
        };
        let mut scanner = self.scanner(segment, base).await;
        let entries = scanner.index.entries();
        // A corrupt length shows only at the next batch, so start at an earlier index entry.
        let before = entries.iter().rfind(|entry| entry.position < start).copied();
        let behind = entries.iter().find(|entry| entry.position > *met.end());
        let to = behind.map_or(u32::MAX, |entry| entry.position);
        if let Some(entry) = before.filter(|entry| entry.position > 0) {
            scanner.seek(entry.position, base.plus(entry.relative_offset.into()));
        }
        let mut source = self.source(segment, &mut scanner)?;
        while scanner.position < to
            && let Some(piece) = scanner.next(&mut source).await?
        {
            if let Piece::Corrupt(found, _) = piece {
                let (position, Range { start: offset, end }) =
                    (found.positions.start, found.offsets);
                return Ok(Some(CorruptBatch { segment, position, offset, end }));
            }
        }
        let known = &mut self.state.borrow_mut().segments[segment];
        if known.corrupt_at.take().is_some() {
            // The index ended at the corruption, so it must be rebuilt.
            (known.index, known.index_length) = (None, None);
            let _ = fs::remove_file(&known.index_path(&self.dir()));
        }
        Ok(None)
    }

    /// Determines how many bytes of these batches reach from the corruption to the next local
    /// batch, or to the end of the segment.
    async fn fit(&self, corrupt: CorruptBatch, batches: &[u8]) -> Result<Refilled, StorageError> {
        let (room, ends_at, has_gaps) = {
            let state = self.state.borrow();
            assert!(
                corrupt.position <= state.written_end(corrupt.segment),
                "the corrupt position is within the written bytes"
            );
            let next =
                state.segments.get(corrupt.segment + 1).map_or(state.log_end, |next| next.base);
            let room = (state.written_end(corrupt.segment) - corrupt.position) as usize;
            (
                room,
                next.min(state.positions.written().offset),
                state.segments[corrupt.segment].compacted.is_some(),
            )
        };
        let mut scanner = self.scanner(corrupt.segment, corrupt.offset).await;
        let mut source = self.source(corrupt.segment, &mut scanner)?;
        let is_sealed = corrupt.segment < self.state.borrow().positions.written().segment;
        let may_grow = is_sealed && !has_gaps && corrupt.end == ends_at && source.file.is_some();
        if !may_grow && (room == 0 || (source.end as usize) < corrupt.position as usize + room) {
            // The file is missing, or its end.
            return Ok(Refilled::Mismatch);
        }
        let len_max = if may_grow { (i32::MAX as u32 - corrupt.position) as usize } else { room };
        let here = corrupt.position..corrupt.position + room.min(batches.len() + 8) as u32;
        let here = source.read(here).await?;
        if source.has_failed {
            // A write to a part of an unreadable block would fail, and take the directory offline.
            return Ok(Refilled::Mismatch);
        }
        let here_from = |len: usize| here.get(len..).unwrap_or_default();
        let (mut len, mut due) = (0, corrupt.offset);
        while let Ok((batch, rest)) = RecordBatch::split_first(&batches[len..]) {
            let is_whole =
                RecordBatch::split_first(here_from(len)).is_ok_and(|(own, _)| own.crc_matches());
            if has_gaps && len > 0 && is_whole {
                // The local batch here is intact, so the replicas were compacted differently.
                return Ok(Refilled::Mismatch);
            }
            len += batch.bytes().len();
            let belongs = self.belongs_at(batch, due, has_gaps) && batch.crc_matches();
            if !belongs || len > len_max || !(due..ends_at).contains(&batch.last_offset()) {
                return Ok(Refilled::Mismatch);
            }
            due = batch.last_offset().plus(1);
            let next = due.0.to_be_bytes();
            let goes_on =
                here_from(len).starts_with(rest.get(..8).filter(|_| has_gaps).unwrap_or(&next));
            if goes_on || len >= room && due == ends_at {
                return Ok(Refilled::Bytes(len));
            }
        }
        Ok(Refilled::NeedsMore(due))
    }

    /// Brings memory in line with a repair: evicts the cached bytes of the repaired range, and
    /// patches the segment's copy of its last block. That copy may hold corrupt bytes that recovery
    /// read, which the next append would write again. Returns false if a slab cannot be evicted
    /// yet.
    fn refill_memory(&self, corrupt: CorruptBatch, bytes: &[u8]) -> bool {
        let end = self.state.borrow().segments[corrupt.segment].end;
        let end = end.min(corrupt.position + bytes.len() as u32);
        while self.state.borrow().segments[corrupt.segment].cached_from() < end {
            let Some(slab) = self.evict_oldest_slab() else { return false };
            self.home().cache.retire(slab);
        }
        let segment = &mut self.state.borrow_mut().segments[corrupt.segment];
        assert!(end <= segment.end, "the repaired range is within the segment");
        for (position, byte) in (block_floor(segment.end)..end).zip(&mut segment.last_block) {
            if let Some(at) = position.checked_sub(corrupt.position) {
                *byte = bytes[at as usize];
            }
        }
        true
    }

    async fn refill_file(&self, corrupt: CorruptBatch, bytes: &[u8]) -> Result<(), StorageError> {
        if self.is_offline() || self.is_deleted() {
            // A new log of the same partition may own the directory by now.
            return Err(StorageError::Offline);
        }
        // The write changes pages in place. It ends the sends so far, and allows new ones.
        std::mem::take(&mut self.state.borrow_mut().segments[corrupt.segment].sends).revoke();
        let path = self.state.borrow().segments[corrupt.segment].log_path(&self.dir());
        // Write through the page cache, because whole blocks would make a sealed segment longer
        // than its batches.
        let file = open_file(&path, false, false)?;
        write_next((&file, &path), &mut corrupt.position.into(), bytes).await?;
        file.sync(true).await.map_err(|error| StorageError::of(&path, "fdatasync", &error))?;
        let end = corrupt.position + bytes.len() as u32;
        let segment = &mut self.state.borrow_mut().segments[corrupt.segment];
        if end > segment.end {
            (segment.end, segment.boundary, segment.allocated) = (end, end, end.into());
            (segment.index, segment.corrupt_at, segment.max_timestamp) = (None, None, None);
            segment.close_files();
        }
        Ok(())
    }
}
