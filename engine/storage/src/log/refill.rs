//! Batches that have rotted, written over with those of another replica.
//!
//! Nothing is given up for it, and nothing moves. What another replica has is taken only where it fits: its offsets are the
//! ones that are due, its epochs those that are known here, and it ends where a batch that follows it begins.

use crate::StorageError;
use crate::log::log::{Log, block_floor, open_file};
use crate::log::read::Reading;
use crate::log::recovery::{Walk, walk};
use model::{LeaderEpoch, Offset, RecordBatch};
use runtime::buffer::ChunkWriter;
use runtime::fs;

/// What came of another replica's batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refilled {
    /// So many bytes are as they were again, durably.
    Bytes(usize),
    /// The damage goes on behind them: those from this offset on are needed, too.
    Lacks(Offset),
    /// They are not the ones that were here: the logs part there, were compacted differently, or there is no room for them.
    Unfit,
    /// The block is being written just now.
    Later,
}

/// The first batch that is not as it was.
#[derive(Clone, Copy)]
struct Rot {
    segment: usize,
    position: u32,
    /// Behind the last whole batch.
    offset: Offset,
}

impl Log {
    /// Whether a read has met damage that nobody has mended since.
    #[must_use]
    pub fn is_rotten(&self) -> bool {
        self.home().rot.borrow().contains_key(&self.id)
    }

    /// From which offset on `refill` needs batches. `None`: the place is whole by now, or deleted.
    ///
    /// # Errors
    /// The disk's.
    pub async fn rotten_from(&self) -> Result<Option<Offset>, StorageError> {
        let _reading = Reading::begin(self).await;
        let rot = self.find_rot().await?;
        if rot.is_none() {
            self.home().rot.borrow_mut().remove(&self.id);
        }
        Ok(rot.map(|rot| rot.offset))
    }

    /// Writes batches, from `rotten_from` on, over what has rotted, as many as that takes. Any bytes are allowed.
    ///
    /// # Errors
    /// The disk's.
    pub async fn refill(&self, batches: &[u8]) -> Result<Refilled, StorageError> {
        let _reading = Reading::begin(self).await;
        let Some(rot) = self.find_rot().await? else { return Ok(Refilled::Bytes(0)) };
        let fitted = self.fit(rot, batches).await?;
        let Refilled::Bytes(len) = fitted else { return Ok(fitted) };
        assert!(0 < len && len <= batches.len(), "what fits is some of them");
        // Memory lets go only of what its segment has.
        self.sync_segments().await?;
        if !self.refill_memory(rot, &batches[..len]) {
            return Ok(Refilled::Later);
        }
        self.begin_flush().await;
        let written = self.refill_file(rot, &batches[..len]).await;
        // A move copies it again.
        let base = self.state.borrow().segments[rot.segment].base;
        self.cut_from.set(self.cut_from.get().into_iter().chain([base]).min());
        self.end_flush(written).map(|()| fitted)
    }

    async fn find_rot(&self) -> Result<Option<Rot>, StorageError> {
        let Some((base, met)) = self.home().rot.borrow().get(&self.id).cloned() else {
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
            // A length that has rotted is noticed only at the batch behind it.
            let start = known.damaged_at.map_or(*met.start(), |at| at.min(*met.start()));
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
        let mut rot = Rot { segment, position: plan.from, offset: plan.offset };
        let ends_at = self.state.borrow().segments.get(segment + 1).map(|next| next.base);
        let pass = |batch: RecordBatch<'_>, position| {
            // No checksum covers an offset, and behind a gap any larger one belongs.
            let is_inside = ends_at.is_none_or(|end| batch.last_offset() < end);
            if position == rot.position
                && is_inside
                && self.belongs_at(batch, rot.offset, plan.gaps)
            {
                rot.position += batch.bytes().len() as u32;
                rot.offset = batch.last_offset().plus(1);
            }
        };
        walk(&path, &open_file(&path, self.home().direct, false)?, plan, pass).await?;
        assert!(plan.from <= rot.position, "a walk goes forward");
        if u64::from(rot.position) < plan.to {
            return Ok(Some(rot));
        }
        let mut state = self.state.borrow_mut();
        let lacks_end = state.segments.get(segment + 1).is_some_and(|next| rot.offset != next.base);
        let known = &mut state.segments[segment];
        if lacks_end && rot.position == known.end {
            return Ok(Some(rot));
        }
        if known.damaged_at.take().is_some() {
            // Its index ended at the damage: it is made anew.
            (known.index, known.index_length) = (None, None);
            let _ = fs::remove_file(&known.index_path(&self.dir()));
        }
        Ok(None)
    }

    /// How many bytes of these batches reach to the next batch here, or to the end of the segment.
    async fn fit(&self, rot: Rot, batches: &[u8]) -> Result<Refilled, StorageError> {
        let (room, ends_at, has_gaps) = {
            let state = self.state.borrow();
            assert!(rot.position <= state.written_end(rot.segment), "what has rotted was written");
            let next = state.segments.get(rot.segment + 1).map_or(state.log_end, |next| next.base);
            let room = (state.written_end(rot.segment) - rot.position) as usize;
            (room, next.min(state.written.offset), state.segments[rot.segment].compacted.is_some())
        };
        if room == 0 {
            // The file has lost its end.
            return Ok(Refilled::Unfit);
        }
        let here = self.read_window(rot.segment, rot.position, room.min(batches.len() + 8)).await?;
        let (mut len, mut due) = (0, rot.offset);
        while let Ok((batch, rest)) = RecordBatch::split_first(&batches[len..]) {
            let is_whole =
                RecordBatch::split_first(&here[len..]).is_ok_and(|(own, _)| own.crc_matches());
            if has_gaps && len > 0 && is_whole {
                // Compaction has left other batches there.
                return Ok(Refilled::Unfit);
            }
            len += batch.bytes().len();
            let belongs = self.belongs_at(batch, due, has_gaps) && batch.crc_matches();
            if !belongs || len > room || !(due..ends_at).contains(&batch.last_offset()) {
                return Ok(Refilled::Unfit);
            }
            due = batch.last_offset().plus(1);
            let next = due.0.to_be_bytes();
            let goes_on =
                here[len..].starts_with(rest.get(..8).filter(|_| has_gaps).unwrap_or(&next));
            if goes_on || len == room && due == ends_at {
                return Ok(Refilled::Bytes(len));
            }
        }
        Ok(Refilled::Lacks(due))
    }

    /// The block in which a segment ends is in memory as a start has read it, and is written again as it fills.
    fn refill_memory(&self, rot: Rot, bytes: &[u8]) -> bool {
        let end = rot.position + bytes.len() as u32;
        while self.state.borrow().segments[rot.segment].cached_from() < end {
            let Some(slab) = self.evict_oldest_slab() else { return false };
            self.home().cache.retire(slab);
        }
        let segment = &mut self.state.borrow_mut().segments[rot.segment];
        assert!(end <= segment.end, "what fits is in its segment");
        for (position, byte) in (block_floor(segment.end)..end).zip(&mut segment.last_block) {
            if let Some(at) = position.checked_sub(rot.position) {
                *byte = bytes[at as usize];
            }
        }
        true
    }

    async fn refill_file(&self, rot: Rot, bytes: &[u8]) -> Result<(), StorageError> {
        if self.is_offline() || self.is_deleted() {
            // Another log may have its directory's name by now.
            return Err(StorageError::Offline);
        }
        // The write loads the rest of its first and last page, which nobody has verified.
        self.state.borrow_mut().segments[rot.segment].cached_file = None;
        let path = self.state.borrow().segments[rot.segment].log_path(&self.dir());
        // Through the page cache: whole blocks would make a closed segment longer than its batches.
        let file = open_file(&path, false, false)?;
        let mut writer = ChunkWriter::with_capacity(bytes.len());
        assert_eq!(writer.append(bytes), bytes.len(), "there is room for all");
        let mut pieces = vec![writer.disk_range(0..bytes.len())];
        let written = file.write_at(&mut pieces, rot.position.into(), false).await;
        written.map_err(|error| StorageError::of(&path, "write", &error))?;
        file.sync(true).await.map_err(|error| StorageError::of(&path, "fdatasync", &error))
    }
}
