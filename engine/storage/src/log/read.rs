//! Reads a log from disk by offset, and loads the segment index that a read needs.

use crate::StorageError;
use crate::directory::log_dir::{DISK_READ_BYTES, LARGE_READ_BYTES, WINDOW_BYTES};
use crate::directory::open_file::OpenFile;
use crate::log::index::{SegmentIndex, header_of};
use crate::log::log::{Log, LogState, ReadEnd, block_floor, open_file};
use crate::log::recovery::{Walk, walk};
use crate::log::verifier::Head;
use model::limits::{BATCH_HEADER_BYTES, DISK_BLOCK_BYTES, INDEX_INTERVAL_BYTES};
use model::{LeaderEpoch, Offset, RecordBatch};
use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::fs;
use runtime::page_cache::{CachedFile, page_bytes};
use std::cmp::Ordering;
use std::io;
use std::ops::Range;
use std::rc::Rc;

/// How a read reaches the disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Via {
    /// A read with direct I/O, where that is enabled. The broker's internal reads use it, to leave
    /// the page cache to fetches.
    Direct,
    PageCache,
}

/// A batch at or before an offset, from which a read scans, and the bounds of that scan.
#[derive(Clone, Copy)]
pub(super) struct SearchFrom {
    pub(super) start: u32,
    /// The base offset of the batch at which the scan starts.
    pub(super) due: Offset,
    /// Whether the segment is compacted, so that offsets may be skipped.
    pub(super) has_gaps: bool,
    /// The position up to which the segment is written.
    pub(super) end: u32,
    /// The base offset of the next segment. In a compacted segment, where offsets may be skipped,
    /// nothing else bounds a batch's offset.
    pub(super) ends_at: Offset,
}

/// The result of one read of a segment.
pub(super) struct ReadOnce {
    pub(super) bytes: usize,
    /// Whether any of the batches has a record.
    pub(super) has_records: bool,
    /// The offset at which the next read continues.
    pub(super) next: Offset,
}

impl ReadOnce {
    /// An empty result, because compaction has removed all requested records below `next`.
    fn all_compacted(next: Offset) -> Self {
        Self { bytes: 0, has_records: false, next }
    }
}

/// A guard for a disk read. No segment is removed while it exists.
pub(crate) struct Reading<'a>(&'a Log);

impl<'a> Reading<'a> {
    pub(crate) async fn begin(log: &'a Log) -> Self {
        log.idle.until(|| (log.state.borrow().removing == 0).then_some(())).await;
        let mut state = log.state.borrow_mut();
        state.readers += 1;
        drop(state);
        Self(log)
    }
}

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.borrow_mut();
        assert!(state.readers > 0, "the count of readers is positive");
        state.readers -= 1;
        if state.readers == 0 {
            drop(state);
            self.0.idle.notify();
        }
    }
}

impl Log {
    /// Reads from disk the batch that holds `offset` and those after it, below offset `below` and
    /// up to `bytes_max`. Use it when `read_cached` does not find them in the tail cache. It
    /// returns at most 1 MiB, unless the first batch is larger.
    ///
    /// # Errors
    /// An I/O error, or a corrupt batch.
    pub async fn read_disk(
        &self,
        offset: Offset,
        bytes_max: usize,
        below: Offset,
        out: &mut Vec<SharedBytes>,
    ) -> Result<usize, StorageError> {
        Ok(self.read_via(Via::Direct, offset, bytes_max, below, out).await?.bytes)
    }

    pub(super) async fn read_via(
        &self,
        via: Via,
        offset: Offset,
        bytes_max: usize,
        below: Offset,
        out: &mut Vec<SharedBytes>,
    ) -> Result<ReadEnd, StorageError> {
        let _reading = Reading::begin(self).await;
        // The log may have been truncated since the caller chose `below`.
        let below = below.min(self.state.borrow().positions.safe().offset);
        let (mut offset, mut total) = (offset, 0);
        while offset >= self.log_start() && offset < below {
            let left = bytes_max.saturating_sub(total);
            let read = self.read_disk_once(via, offset, left, below, out).await;
            let read = read.inspect_err(|error| self.on_unreadable(offset, error))?;
            (total, offset) = (total + read.bytes, read.next);
            // Compaction leaves empty batches, and some clients do not get past a response that has
            // only those.
            if read.has_records || read.bytes == 0 {
                break;
            }
        }
        Ok(ReadEnd { bytes: total, end: offset })
    }

    pub(super) async fn read_disk_once(
        &self,
        via: Via,
        offset: Offset,
        bytes_max: usize,
        below: Offset,
        out: &mut Vec<SharedBytes>,
    ) -> Result<ReadOnce, StorageError> {
        let index = self.state.borrow().segment_of(offset);
        self.load_index(index).await?;
        // With the index loaded, the cache may have the batch. Otherwise the file has all of it.
        if let Some(ReadEnd { bytes, end }) = self.read_tail(offset, bytes_max, below, out) {
            return Ok(ReadOnce { bytes, has_records: true, next: end });
        }
        let from = self.search_from(index, offset);
        let window = self.window_from(index, from.start, bytes_max);
        self.copy_batches(via, (index, from, window), offset..below, bytes_max, out).await
    }

    /// Reads `window` bytes of a segment, or more if the first requested batch needs that. Appends
    /// the whole, verified batches of `offsets` that fit into `bytes_max`, and at least one.
    pub(super) async fn copy_batches(
        &self,
        via: Via,
        (index, from, mut window): (usize, SearchFrom, usize),
        Range { start: offset, end: below }: Range<Offset>,
        bytes_max: usize,
        out: &mut Vec<SharedBytes>,
    ) -> Result<ReadOnce, StorageError> {
        let SearchFrom { start, due, has_gaps, end, ends_at } = from;
        let corrupt_at = |at: usize| self.corrupt_in_window(index, u64::from(start) + at as u64);
        let size = (end - start) as usize;
        loop {
            window = self.to_whole_intervals(index, start, window.min(size));
            let bytes = self.read_window_via(via, index, start, window).await?;
            let bytes = bytes.slice(0..self.bytes_with_intact_offsets(index, start, &bytes));
            let (mut at, mut first, mut whole) = (0, None, 0);
            let (mut has_records, mut next, mut due) = (false, offset, due);
            while let Some(total) = RecordBatch::total_bytes(&bytes[at..]) {
                let Ok((batch, _)) = RecordBatch::split_first(&bytes[at..]) else {
                    if first.is_some() || total > bytes.len() - at && total <= size - at {
                        break;
                    }
                    return Err(corrupt_at(at));
                };
                let base = batch.base_offset();
                let follows = self.belongs_at(batch, due, has_gaps) && base < ends_at;
                if !follows || base >= below {
                    match first {
                        Some(_) => break,
                        None if follows => return Ok(ReadOnce::all_compacted(below)),
                        None => return Err(corrupt_at(at)),
                    }
                }
                due = batch.last_offset().plus(1);
                if batch.last_offset() >= offset {
                    match batch.crc_matches() {
                        true => {}
                        // The intact batches are returned, and the next read fails.
                        false if first.is_some() => break,
                        false => return Err(corrupt_at(at)),
                    }
                    let (first_at, first_total) = *first.get_or_insert((at, total));
                    // Do not count batches that the size limit excludes below.
                    if at + total - first_at <= bytes_max.max(first_total) {
                        has_records |= batch.record_count() > 0;
                        (next, whole) = (batch.last_offset().plus(1), at + total);
                    }
                }
                at += total;
                if first.is_some_and(|(first_at, _)| at - first_at >= bytes_max) {
                    break;
                }
            }
            let Some((first_at, _)) = first else {
                if bytes.len() >= size || bytes.len() < window {
                    return Err(corrupt_at(at));
                }
                // The batch is larger than the window, or the window ended before it.
                let total = RecordBatch::total_bytes(&bytes[at..]).unwrap_or(0);
                window = (window * 2).max(at + total + BATCH_HEADER_BYTES);
                continue;
            };
            let segment = &mut self.state.borrow_mut().segments[index];
            segment.index.iter_mut().for_each(|known| known.on_read(next, start + whole as u32));
            out.push(bytes.slice(first_at..whole));
            return Ok(ReadOnce { bytes: whole - first_at, has_records, next });
        }
    }

    /// Whether a batch has the expected base offset, and the leader epoch that the epoch cache has
    /// for it. The CRC covers neither field. A wrong value would hide records, or attribute them to
    /// another leader.
    pub(super) fn belongs_at(&self, batch: RecordBatch<'_>, due: Offset, has_gaps: bool) -> bool {
        let base = batch.base_offset();
        if base != due && !(has_gaps && base > due) {
            return false;
        }
        let known = self.state.borrow().epochs.epoch_of(base);
        known.is_none_or(|epoch| epoch == batch.leader_epoch())
    }

    /// Finds where to start scanning a segment for the batch that holds `offset`.
    pub(super) fn search_from(&self, index: usize, offset: Offset) -> SearchFrom {
        let state = self.state.borrow();
        let segment = &state.segments[index];
        assert!(segment.base <= offset, "the offset is at least the segment's base offset");
        let relative = offset.since(segment.base);
        let entry = segment.index.as_ref().and_then(|index| index.entry_before(relative));
        let (start, begins_at) = entry.map_or((0, 0), |e| (e.position, e.relative_offset));
        SearchFrom {
            start,
            due: segment.base.plus(i64::from(begins_at)),
            has_gaps: segment.compacted.is_some(),
            end: state.written_end(index),
            ends_at: state.segments.get(index + 1).map_or(Offset(i64::MAX), |next| next.base),
        }
    }

    /// The number of bytes to read from an index entry. A large read ends at another entry, because
    /// a partial batch would be read twice.
    fn window_from(&self, index: usize, start: u32, bytes_max: usize) -> usize {
        let window = bytes_max.min(DISK_READ_BYTES) + INDEX_INTERVAL_BYTES as usize;
        let state = self.state.borrow();
        assert!(start <= state.segments[index].end, "a read begins in its segment");
        let entries = state.segments[index].index.as_ref().map_or(&[][..], SegmentIndex::entries);
        let behind = &entries[entries.partition_point(|entry| entry.position <= start)..];
        let within = behind.partition_point(|entry| (entry.position - start) as usize <= window);
        match (1..behind.len()).contains(&within) && window >= LARGE_READ_BYTES {
            true => (behind[within - 1].position - start) as usize,
            false => window,
        }
    }

    /// The offset at which reading can continue after an unreadable batch at or after `offset`: the
    /// next intact batch, index entry or segment. It is always above `offset`, and skips at most one
    /// index interval too much.
    pub async fn offset_after_corruption(&self, offset: Offset) -> Offset {
        if let Ok(Some(corrupt)) = self.corrupt_offsets().await
            && corrupt.contains(&offset)
        {
            return corrupt.end;
        }
        let _reading = Reading::begin(self).await;
        let index = self.state.borrow().segment_of(offset);
        let is_loaded = self.load_index(index).await.is_ok();
        let state = self.state.borrow();
        let segment = &state.segments[index];
        let next = state.segments.get(index + 1).map_or(state.log_end, |next| next.base);
        let entries =
            segment.index.as_ref().filter(|_| is_loaded).map_or(&[][..], SegmentIndex::entries);
        let offsets = entries.iter().map(|e| segment.base.plus(i64::from(e.relative_offset)));
        offsets.into_iter().find(|at| *at > offset).unwrap_or(next).max(offset.plus(1))
    }

    /// Records a missing or unreadable file as corruption, so that it is reported and repaired.
    pub(super) fn on_unreadable(&self, offset: Offset, error: &StorageError) {
        if matches!(error, StorageError::Io { .. }) && !error.is_transient() && !self.is_offline() {
            let state = self.state.borrow();
            let segment = &state.segments[state.segment_of(offset)];
            let from = segment.index.as_ref().map_or(0, |at| at.floor(offset.since(segment.base)));
            self.home().corruptions.borrow_mut().insert(self.id, (segment.base, from..=u32::MAX));
        }
    }

    /// Records corruption at `position` of a segment and returns the error. It first evicts the
    /// bytes from the page cache, because the disk may have returned wrong bytes only once.
    fn corrupt_in_window(&self, index: usize, position: u64) -> StorageError {
        if let Some(file) = &self.state.borrow().segments[index].cached_file {
            file.evict(&(position..position + WINDOW_BYTES as u64));
        }
        self.report_corruption(index, position)
    }

    pub(super) fn report_corruption(&self, index: usize, position: u64) -> StorageError {
        let (base, at) = (self.state.borrow().segments[index].base, position as u32);
        self.state.borrow().segments[index].sends.revoke();
        self.home().corruptions.borrow_mut().insert(self.id, (base, at..=at));
        StorageError::Corrupt {
            path: self.state.borrow().segments[index].log_path(&self.dir()),
            position,
            what: "the batch is invalid or has an unexpected offset",
        }
    }

    pub(super) async fn read_window_via(
        &self,
        via: Via,
        index: usize,
        position: u32,
        len: usize,
    ) -> Result<SharedBytes, StorageError> {
        let stable_end = self.state.borrow().stable_end(index);
        let stable = len.min(stable_end.saturating_sub(position) as usize);
        if via == Via::Direct || stable == 0 {
            return self.read_window(index, position, len).await;
        }
        // The last page comes first. Readers that each held one file while they waited for the permit
        // of a second could use up all permits.
        let last_page = match len - stable {
            0 => None,
            rest => Some(self.read_window(index, stable_end, rest).await?),
        };
        let file = self.cached_file(index).await?;
        let (mut read, mut writer) =
            file.file().read_at(self.read_buffer(len), u64::from(position), stable).await;
        // A file that has lost its end still has the batches before that.
        if let (Ok(bytes), Some(last_page)) = (&mut read, last_page)
            && *bytes == stable
        {
            *bytes += writer.append(&last_page);
        }
        self.finish_read(index, position, *read.as_ref().unwrap_or(&len), (read, writer))
    }

    pub(super) async fn cached_file(
        &self,
        index: usize,
    ) -> Result<Rc<OpenFile<CachedFile>>, StorageError> {
        let open = || self.state.borrow().segments[index].cached_file.clone();
        if let Some(file) = open() {
            return Ok(file);
        }
        let permit = self.home().acquire_file_permit(self).await;
        if let Some(file) = open() {
            return Ok(file);
        }
        let path = self.state.borrow().segments[index].log_path(&self.dir());
        let file = CachedFile::open(&path, self.home().direct);
        let file = file.map_err(|error| StorageError::of(&path, "open", &error));
        let file = OpenFile::new(file?, permit);
        let kept = self.home().may_keep_open(self).then(|| Rc::clone(&file));
        self.state.borrow_mut().segments[index].cached_file = kept;
        Ok(file)
    }

    /// Reads at most `len` bytes of a segment from `position`: from the tail cache if it has them,
    /// else from the written part of the file.
    pub(crate) async fn read_window(
        &self,
        index: usize,
        position: u32,
        len: usize,
    ) -> Result<SharedBytes, StorageError> {
        let (file, len) = {
            let state = self.state.borrow();
            let segment = &state.segments[index];
            let mut copy = vec![0; if segment.cached_from() <= position { len } else { 0 }];
            if !copy.is_empty() && segment.copy_cached(position, &mut copy) {
                return Ok(SharedBytes::copy_of(&copy));
            }
            (segment.file.clone(), len.min((state.written_end(index) - position) as usize))
        };
        let file = match file {
            Some(file) => file,
            None => {
                let permit = self.home().acquire_file_permit(self).await;
                let path = self.state.borrow().segments[index].log_path(&self.dir());
                self.keep_open(index, open_file(&path, self.home().direct, false)?, permit)
            }
        };
        let from = block_floor(position);
        let skip = (position - from) as usize;
        let bytes = (skip + len).next_multiple_of(DISK_BLOCK_BYTES);
        let read = file.read_at(self.read_buffer(bytes), u64::from(from), bytes).await;
        Ok(self.finish_read(index, from, skip + len, read)?.slice(skip..skip + len))
    }

    fn read_buffer(&self, bytes: usize) -> ChunkWriter {
        let is_window = (LARGE_READ_BYTES..=WINDOW_BYTES).contains(&bytes);
        let kept = is_window.then(|| self.home().windows.borrow_mut().take()).flatten();
        let writer = kept.unwrap_or_else(|| {
            ChunkWriter::with_capacity(if is_window { WINDOW_BYTES } else { bytes.max(1) })
        });
        assert!(writer.filled() == 0 && bytes <= writer.capacity(), "the buffer has room");
        writer
    }

    /// Returns the first `len` bytes of a read at `position`, and its buffer to the pool.
    fn finish_read(
        &self,
        index: usize,
        position: u32,
        len: usize,
        (read, writer): (io::Result<usize>, ChunkWriter),
    ) -> Result<SharedBytes, StorageError> {
        let (home, found) = (self.home(), writer.share(0..writer.filled()));
        // Limit the pool when buffers return, not when they are taken, because a read may be
        // cancelled part-way.
        if home.windows.borrow().spare() < home.windows_kept.get() {
            home.windows.borrow_mut().retire(writer);
        }
        let read = read.map_err(|error| {
            let path = self.state.borrow().segments[index].log_path(&self.dir());
            StorageError::of(&path, "read", &error)
        })?;
        if read < len {
            return Err(self.report_corruption(index, u64::from(position) + read as u64));
        }
        Ok(found.slice(0..len))
    }

    /// Loads a segment's index, or rebuilds it from the segment.
    pub(super) async fn load_index(&self, index: usize) -> Result<(), StorageError> {
        self.load_index_visiting(index, Offset(i64::MAX), |_| ()).await
    }

    /// For recovery: completes the index of the segment that holds `from`, and in the same pass
    /// calls `show` for each intact batch from there on. Returns the offset after those batches.
    /// The caller continues there with `read_disk`, which also reports any error.
    pub async fn visit_while_indexing(
        &self,
        from: Offset,
        mut show: impl FnMut(RecordBatch<'_>),
    ) -> Offset {
        let _reading = Reading::begin(self).await;
        let (index, mut next) = (self.state.borrow().segment_of(from), from);
        let visit = |batch: RecordBatch<'_>| {
            if self.belongs_at(batch, next, false) && batch.crc_matches() {
                next = batch.last_offset().plus(1);
                show(batch);
            }
        };
        if from < self.log_end() {
            let _ = self.load_index_visiting(index, from, visit).await;
        }
        assert!(from <= next, "a scan never moves backwards");
        next
    }

    /// The content of a segment's index file, or an empty index if that is missing or corrupt.
    async fn stored_index(&self, index: usize) -> SegmentIndex {
        let path = self.state.borrow().segments[index].index_path(&self.dir());
        let stored = fs::read(&path).await.ok();
        let end = self.state.borrow().written_end(index);
        let loaded = stored.and_then(|bytes| SegmentIndex::decode(&bytes, u64::from(end)));
        loaded.unwrap_or_else(SegmentIndex::new)
    }

    /// If one large batch fills a segment from `position` on, adds it to `loaded` by its header alone,
    /// and returns the position and the offset after it.
    async fn index_large_last_batch(
        &self,
        index: usize,
        (position, due): (u32, Offset),
        loaded: &mut SegmentIndex,
    ) -> Option<(u32, Offset)> {
        let base = self.state.borrow().segments[index].base;
        let SearchFrom { has_gaps, end, ends_at, .. } = self.search_from(index, base);
        let room = end.checked_sub(position).filter(|room| *room > INDEX_INTERVAL_BYTES)?;
        let bytes = self.read_window(index, position, BATCH_HEADER_BYTES).await.ok()?;
        let head = Head(*bytes.first_chunk()?);
        (head.fits(&(due..ends_at), has_gaps, room) && head.bytes() == room).then(|| {
            loaded.on_batch(base, head.base(), position, &head.0, head.max_timestamp());
            (end, head.end())
        })
    }

    /// Loads or rebuilds a segment's index. Unless the index is already in memory, it also calls
    /// `visit` with the segment's batches from offset `shown` on, and with some before it.
    async fn load_index_visiting(
        &self,
        index: usize,
        shown: Offset,
        mut visit: impl FnMut(RecordBatch<'_>),
    ) -> Result<(), StorageError> {
        let (path, base, gaps) = {
            let state = self.state.borrow();
            let segment = &state.segments[index];
            if segment.index.is_some() {
                return Ok(());
            }
            (segment.log_path(&self.dir()), segment.base, segment.compacted.is_some())
        };
        let mut loaded = self.stored_index(index).await;
        let mut from = loaded
            .last()
            .map_or((0, base), |e| (e.position, base.plus(i64::from(e.relative_offset))));
        let first = loaded.entry_before(shown.0 - base.0).filter(|e| e.position < from.0).copied();
        if shown == Offset(i64::MAX) && loaded.last().is_some() {
            from = self.index_large_last_batch(index, from, &mut loaded).await.unwrap_or(from);
        }
        let _permit = self.home().acquire_file_permit(self).await;
        let file = open_file(&path, self.home().direct, false)?;
        // CRCs are checked when batches are read, so that one corrupt payload does not hide the
        // other batches.
        let plan = |(from, offset), to| Walk {
            from,
            offset,
            to: u64::from(to),
            check_crc: false,
            epoch: LeaderEpoch(i32::MIN),
            gaps,
        };
        if let Some(entry) = first {
            let known = plan((entry.position, base.plus(i64::from(entry.relative_offset))), from.0);
            walk(&path, &file, known, |batch, _| visit(batch)).await?;
        }
        loop {
            // The active segment may grow during the scan.
            let wanted = self.state.borrow().written_end(index);
            if from.0 == wanted {
                self.state.borrow_mut().segments[index].index.get_or_insert(loaded);
                return Ok(());
            }
            let next_base = self.state.borrow().segments.get(index + 1).map(|next| next.base);
            let mut has_last_offset = false;
            let count_in = |batch: RecordBatch<'_>, position| {
                has_last_offset =
                    !gaps && Some(batch.last_offset().plus(1)) == next_base && batch.crc_matches();
                let (offset, timestamp) = (batch.base_offset(), batch.max_timestamp());
                loaded.on_batch(base, offset, position, header_of(batch), timestamp);
                visit(batch);
            };
            let walked = walk(&path, &file, plan(from, wanted), count_in).await?;
            if walked.end != wanted {
                let segment = &mut self.state.borrow_mut().segments[index];
                if has_last_offset {
                    // As for the scanner, a sealed segment ends with its last offset.
                    segment.end = walked.end;
                    self.note_rewritten(base);
                } else {
                    segment.corrupt_at = Some(walked.end);
                }
                segment.index.get_or_insert(loaded);
                return Ok(());
            }
            from = (walked.end, walked.log_end);
        }
    }
}

impl LogState {
    /// The position up to which a segment is written to its file.
    pub(super) fn written_end(&self, index: usize) -> u32 {
        assert!(index < self.segments.len(), "the segment index is in range");
        match index.cmp(&self.positions.written().segment) {
            Ordering::Less => self.segments[index].end,
            Ordering::Equal => self.positions.written().position,
            Ordering::Greater => 0,
        }
    }

    /// The position below which no append rewrites a page of the segment. Reads through the page
    /// cache must stay below it. The kernel may read ahead beyond it, and drops those pages only when
    /// a direct write to them completes.
    pub(super) fn stable_end(&self, index: usize) -> u32 {
        let (end, page) = (self.written_end(index), page_bytes() as u32);
        if index < self.positions.written().segment { end } else { end / page * page }
    }
}
