//! Repairs corrupt batches by overwriting them with those of another replica.
//!
//! No record is discarded, and no batch moves. The other replica's batches are accepted only if
//! they fit: they have the expected offsets and the locally known leader epochs, and they end where
//! the next local batch starts.

use crate::StorageError;
use crate::log::log::{Log, block_floor, open_file};
use crate::log::read::Reading;
use crate::log::recovery::{Walk, walk};
use model::{LeaderEpoch, Offset, RecordBatch};
use runtime::buffer::ChunkWriter;
use runtime::fs;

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
        Ok(corrupt.map(|rot| rot.offset))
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
        // A move in progress must copy this segment again.
        let base = self.state.borrow().segments[corrupt.segment].base;
        self.rewritten_from.set(self.rewritten_from.get().into_iter().chain([base]).min());
        self.end_flush(written).map(|()| fitted)
    }

    async fn find_corrupt_batch(&self) -> Result<Option<CorruptBatch>, StorageError> {
        let Some((base, met)) = self.home().corruptions.borrow().get(&self.id).cloned() else {
            return Ok(None);
        };
        let segment = self.state.borrow().segment_of(base);
        self.load_index(segment).await?;
        let (path, plan) = {
            let state = self.state.borrow();
            let known = &state.segments[segment];
            if known.base != base {
                return Ok(None);
            }
            let entries = known.index.as_ref().map_or(&[][..], |index| index.entries());
            // A corrupt length shows only at the next batch, so start at an earlier index entry.
            let start = known.corrupt_at.map_or(*met.start(), |at| at.min(*met.start()));
            let before = entries.iter().rfind(|entry| entry.position < start);
            let behind = entries.iter().find(|entry| entry.position > *met.end());
            let plan = Walk {
                from: before.map_or(0, |entry| entry.position),
                offset: base.plus(before.map_or(0, |entry| entry.relative_offset.into())),
                to: behind.map_or(state.written_end(segment), |entry| entry.position).into(),
                check_crc: true,
                epoch: LeaderEpoch(i32::MIN),
                gaps: known.compacted.is_some(),
            };
            (known.log_path(&self.dir()), plan)
        };
        let mut corrupt = CorruptBatch { segment, position: plan.from, offset: plan.offset };
        let ends_at = self.state.borrow().segments.get(segment + 1).map(|next| next.base);
        let pass = |batch: RecordBatch<'_>, position| {
            // The CRC does not cover the offset, and after a gap any larger offset is in sequence.
            let is_inside = ends_at.is_none_or(|end| batch.last_offset() < end);
            if position == corrupt.position
                && is_inside
                && self.belongs_at(batch, corrupt.offset, plan.gaps)
            {
                corrupt.position += batch.bytes().len() as u32;
                corrupt.offset = batch.last_offset().plus(1);
            }
        };
        walk(&path, &open_file(&path, self.home().direct, false)?, plan, pass).await?;
        if u64::from(corrupt.position) < plan.to {
            return Ok(Some(corrupt));
        }
        let mut state = self.state.borrow_mut();
        let lacks_end =
            state.segments.get(segment + 1).is_some_and(|next| corrupt.offset != next.base);
        let known = &mut state.segments[segment];
        if lacks_end && corrupt.position == known.end {
            return Ok(Some(corrupt));
        }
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
                next.min(state.written.offset),
                state.segments[corrupt.segment].compacted.is_some(),
            )
        };
        if room == 0 {
            // The end of the file is missing.
            return Ok(Refilled::Mismatch);
        }
        let here = self
            .read_window(corrupt.segment, corrupt.position, room.min(batches.len() + 8))
            .await?;
        let (mut len, mut due) = (0, corrupt.offset);
        while let Ok((batch, rest)) = RecordBatch::split_first(&batches[len..]) {
            let is_whole =
                RecordBatch::split_first(&here[len..]).is_ok_and(|(own, _)| own.crc_matches());
            if has_gaps && len > 0 && is_whole {
                // The local batch here is intact, so the replicas were compacted differently.
                return Ok(Refilled::Mismatch);
            }
            len += batch.bytes().len();
            let belongs = self.belongs_at(batch, due, has_gaps) && batch.crc_matches();
            if !belongs || len > room || !(due..ends_at).contains(&batch.last_offset()) {
                return Ok(Refilled::Mismatch);
            }
            due = batch.last_offset().plus(1);
            let next = due.0.to_be_bytes();
            let goes_on =
                here[len..].starts_with(rest.get(..8).filter(|_| has_gaps).unwrap_or(&next));
            if goes_on || len == room && due == ends_at {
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
        let end = corrupt.position + bytes.len() as u32;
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
        let mut writer = ChunkWriter::with_capacity(bytes.len());
        assert_eq!(writer.append(bytes), bytes.len(), "there is room for all");
        let mut pieces = vec![writer.disk_range(0..bytes.len())];
        let written = file.write_at(&mut pieces, corrupt.position.into(), false).await;
        written.map_err(|error| StorageError::of(&path, "write", &error))?;
        file.sync(true).await.map_err(|error| StorageError::of(&path, "fdatasync", &error))
    }
}
