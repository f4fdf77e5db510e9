//! Reading a log from disk: by offset, by time, and loading the index that both need.

use crate::StorageError;
use crate::directory::log_dir::{DISK_READ_BYTES, LARGE_READ_BYTES, WINDOW_BYTES};
use crate::directory::open_file::OpenFile;
use crate::log::index::{SegmentIndex, header_of};
use crate::log::log::{Log, LogState, Read, TimestampOffset, block_floor, open_file};
use crate::log::recovery::{Walk, walk};
use model::limits::{
    BATCH_HEADER_BYTES, DECOMPRESSED_BYTES_MAX, DISK_BLOCK_BYTES, INDEX_INTERVAL_BYTES,
};
use model::{Compression, LeaderEpoch, Offset, RecordBatch};
use runtime::budget::Budget;
use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::page_cache::{CachedFile, page_bytes};
use runtime::{Slice, fs};
use std::cmp::Ordering;
use std::io;
use std::rc::Rc;

/// How a read reaches the disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Via {
    /// The broker's own reads leave the page cache to the fetches.
    Direct,
    PageCache,
}

/// The nearest batch before an offset that an index knows.
struct SearchFrom {
    start: u32,
    /// Its base offset.
    due: Offset,
    /// Compaction left out offsets.
    has_gaps: bool,
    /// How far the segment is written.
    end: u32,
    /// Where the next segment begins: behind a gap nothing else bounds a batch's offset.
    ends_at: Offset,
}

/// What one read of a segment brought.
struct ReadOnce {
    bytes: usize,
    /// Not only empty batches.
    has_records: bool,
    /// What follows.
    next: Offset,
}

impl ReadOnce {
    /// Compaction has left nothing of what is asked for, up to this offset.
    fn all_compacted(next: Offset) -> Self {
        Self { bytes: 0, has_records: false, next }
    }
}

/// Segments are removed only while nobody reads them from disk.
pub(crate) struct Reading<'a>(&'a Log);

impl<'a> Reading<'a> {
    pub(crate) async fn begin(log: &'a Log) -> Self {
        log.idle.until(|| (log.state.borrow().removing == 0).then_some(())).await;
        let mut state = log.state.borrow_mut();
        assert_eq!(state.removing, 0, "nobody reads while segments go");
        state.readers += 1;
        drop(state);
        Self(log)
    }
}

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.borrow_mut();
        assert!(state.readers > 0, "a read ends that was begun");
        state.readers -= 1;
        if state.readers == 0 {
            drop(state);
            self.0.idle.notify();
        }
    }
}

impl Log {
    /// Reads from disk what `read_cached` missed; same arguments, at most 1 MiB at once unless
    /// the first batch is larger.
    ///
    /// # Errors
    /// The disk's, or bytes that are not the batches they should be.
    pub async fn read_disk(
        &self,
        offset: Offset,
        bytes_max: usize,
        below: Offset,
        out: &mut Vec<SharedBytes>,
    ) -> Result<usize, StorageError> {
        self.read_via(Via::Direct, offset, bytes_max, below, out).await
    }

    pub(super) async fn read_via(
        &self,
        via: Via,
        offset: Offset,
        bytes_max: usize,
        below: Offset,
        out: &mut Vec<SharedBytes>,
    ) -> Result<usize, StorageError> {
        let _reading = Reading::begin(self).await;
        // It may have been cut since whoever asks has looked.
        let below = below.min(self.state.borrow().safe().offset);
        let (mut offset, mut total) = (offset, 0);
        while offset >= self.log_start() && offset < below {
            let left = bytes_max.saturating_sub(total);
            let read = self.read_disk_once(via, offset, left, below, out).await?;
            total += read.bytes;
            // Compaction leaves empty batches: some clients do not get past an answer of such alone.
            if read.has_records || read.bytes == 0 {
                break;
            }
            offset = read.next;
        }
        Ok(total)
    }

    async fn read_disk_once(
        &self,
        via: Via,
        offset: Offset,
        bytes_max: usize,
        below: Offset,
        out: &mut Vec<SharedBytes>,
    ) -> Result<ReadOnce, StorageError> {
        let index = self.state.borrow().segment_of(offset);
        self.load_index(index).await?;
        // With the index it may be found in memory after all; else all of it is in the segment.
        if let Read::Bytes(bytes) = self.read_cached(offset, bytes_max, below, out) {
            return Ok(ReadOnce { bytes, has_records: true, next: below });
        }
        let SearchFrom { start, due, has_gaps, end, ends_at } = self.search_from(index, offset);
        let damaged = |at: usize| self.corrupt_in_window(index, u64::from(start) + at as u64);
        let (mut window, size) =
            (self.window_from(index, start, bytes_max), (end - start) as usize);
        loop {
            let bytes = self.read_window_via(via, index, start, window.min(size)).await?;
            let (mut at, mut first, mut stop) = (0, None, 0);
            let (mut has_records, mut next, mut due) = (false, offset, due);
            while let Some(total) = RecordBatch::total_bytes(&bytes[at..]) {
                let Ok((batch, _)) = RecordBatch::split_first(&bytes[at..]) else {
                    if total > bytes.len() - at && total <= size - at {
                        break;
                    }
                    return Err(damaged(at));
                };
                let base = batch.base_offset();
                let follows = self.belongs_at(batch, due, has_gaps) && base < ends_at;
                if !follows || base >= below {
                    match first {
                        Some(_) => break,
                        None if follows => return Ok(ReadOnce::all_compacted(below)),
                        None => return Err(damaged(at)),
                    }
                }
                due = batch.last_offset().plus(1);
                if batch.last_offset() >= offset {
                    match batch.crc_matches() {
                        true => {}
                        // What is whole in front of it is served; the next read comes here again.
                        false if first.is_some() => break,
                        false => return Err(damaged(at)),
                    }
                    let (first_at, first_total) = *first.get_or_insert((at, total));
                    // What is cut off below is not counted.
                    if at + total - first_at <= bytes_max.max(first_total) {
                        has_records |= batch.record_count() > 0;
                        next = batch.last_offset().plus(1);
                    }
                }
                at += total;
                stop = at;
            }
            let Some((first_at, first_total)) = first else {
                if bytes.len() >= size {
                    return Err(damaged(at));
                }
                // The batch is larger than the window, or the window ended before it.
                let total = RecordBatch::total_bytes(&bytes[at..]).unwrap_or(0);
                window = (window * 2).max(at + total + BATCH_HEADER_BYTES);
                continue;
            };
            let len = (stop - first_at).min(bytes_max.max(first_total));
            out.push(bytes.slice(first_at..first_at + len));
            return Ok(ReadOnce { bytes: len, has_records, next });
        }
    }

    /// Whether a batch says the offset that is due, and the epoch that is known to have appended there. No checksum covers
    /// these: with a wrong one records would be hidden, or taken for those of another leader.
    pub(super) fn belongs_at(&self, batch: RecordBatch<'_>, due: Offset, has_gaps: bool) -> bool {
        let base = batch.base_offset();
        if base != due && !(has_gaps && base > due) {
            return false;
        }
        let known = self.state.borrow().epochs.epoch_of(base);
        known.is_none_or(|epoch| epoch == batch.leader_epoch())
    }

    /// Where to look in a segment for the batch that holds `offset`.
    fn search_from(&self, index: usize, offset: Offset) -> SearchFrom {
        let state = self.state.borrow();
        let segment = &state.segments[index];
        assert!(segment.base <= offset, "the segment that holds it");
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

    /// How much to read from an index entry on. What is read of a batch that is not whole is read again.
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

    /// Where reading may go on behind a batch at or after `offset` that cannot be read: never before `offset`, at most
    /// an index entry's interval further than it must be.
    pub async fn behind_damage(&self, offset: Offset) -> Offset {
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

    /// The disk may have returned wrong bytes only once, so the page cache must not keep them.
    fn corrupt_in_window(&self, index: usize, position: u64) -> StorageError {
        if let Some(file) = &self.state.borrow().segments[index].cached_file {
            file.evict(&(position..position + WINDOW_BYTES as u64));
        }
        self.damaged(index, position)
    }

    pub(super) fn damaged(&self, index: usize, position: u64) -> StorageError {
        let (base, at) = (self.state.borrow().segments[index].base, position as u32);
        self.home().rot.borrow_mut().insert(self.id, (base, at..=at));
        StorageError::Corrupt {
            path: self.state.borrow().segments[index].log_path(&self.dir()),
            position,
            what: "the batch is invalid or has an unexpected offset",
        }
    }

    async fn read_window_via(
        &self,
        via: Via,
        index: usize,
        position: u32,
        len: usize,
    ) -> Result<SharedBytes, StorageError> {
        let is_stable = position as usize + len <= self.state.borrow().stable_end(index) as usize;
        if via == Via::Direct || !is_stable {
            return self.read_window(index, position, len).await;
        }
        let file = self.cached_file(index).await?;
        self.read_cached_file(index, &file, position, len).await
    }

    pub(super) async fn cached_file(
        &self,
        index: usize,
    ) -> Result<Rc<OpenFile<CachedFile>>, StorageError> {
        let open = || self.state.borrow().segments[index].cached_file.clone();
        if let Some(file) = open() {
            return Ok(file);
        }
        let place = self.home().place_for_file(self).await;
        if let Some(file) = open() {
            return Ok(file);
        }
        let path = self.state.borrow().segments[index].log_path(&self.dir());
        let file = CachedFile::open(&path, self.home().direct);
        let file = file.map_err(|error| StorageError::of(&path, "open", &error));
        let file = OpenFile::new(file?, place);
        let kept = self.home().may_keep_open(self).then(|| Rc::clone(&file));
        self.state.borrow_mut().segments[index].cached_file = kept;
        Ok(file)
    }

    pub(super) async fn read_cached_file(
        &self,
        index: usize,
        file: &CachedFile,
        position: u32,
        len: usize,
    ) -> Result<SharedBytes, StorageError> {
        let end = position + len as u32;
        {
            let mut state = self.state.borrow_mut();
            assert!(end <= state.stable_end(index), "no write overlaps a buffered read");
            let segment = &mut state.segments[index];
            segment.page_cache_end = segment.page_cache_end.max(end);
        }
        let read = file.read_at(self.read_buffer(len), u64::from(position), len).await;
        self.finish_read(index, position, len, read)
    }

    /// At most `len` bytes of a segment from `position`, from memory if they are there, else from
    /// disk as far as they are written.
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
                let place = self.home().place_for_file(self).await;
                let path = self.state.borrow().segments[index].log_path(&self.dir());
                self.keep_open(index, open_file(&path, self.home().direct, false)?, place)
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
        // Counted by what comes back: a read may be given up half-way.
        if home.windows.borrow().spare() < home.windows_kept.get() {
            home.windows.borrow_mut().retire(writer);
        }
        let read = read.map_err(|error| {
            let path = self.state.borrow().segments[index].log_path(&self.dir());
            StorageError::of(&path, "read", &error)
        })?;
        if read < len {
            return Err(self.damaged(index, u64::from(position) + read as u64));
        }
        Ok(found.slice(0..len))
    }

    /// Loads a segment's index, or rebuilds it from the segment.
    pub(super) async fn load_index(&self, index: usize) -> Result<(), StorageError> {
        self.load_index_showing(index, Offset(i64::MAX), |_| ()).await
    }

    /// After a start: completes the index of the segment that holds `from`, and shows the batches from there on in the same
    /// pass, as long as they are whole. Returns the offset behind them. What follows, also any failure, is for `read_disk`.
    pub async fn show_while_indexing(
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
            let _ = self.load_index_showing(index, from, visit).await;
        }
        assert!(from <= next, "a walk goes forward");
        next
    }

    /// Unless the index is loaded already, `visit` sees the batches from `shown` on, and some before.
    async fn load_index_showing(
        &self,
        index: usize,
        shown: Offset,
        mut visit: impl FnMut(RecordBatch<'_>),
    ) -> Result<(), StorageError> {
        let (path, index_path, base, gaps) = {
            let state = self.state.borrow();
            let segment = &state.segments[index];
            if segment.index.is_some() {
                return Ok(());
            }
            let paths = (segment.log_path(&self.dir()), segment.index_path(&self.dir()));
            (paths.0, paths.1, segment.base, segment.compacted.is_some())
        };
        let stored = fs::read(&index_path).await.ok();
        let end = self.state.borrow().written_end(index);
        let loaded = stored.and_then(|bytes| SegmentIndex::decode(&bytes, u64::from(end)));
        let mut loaded = loaded.unwrap_or_else(SegmentIndex::new);
        let mut from = loaded
            .last()
            .map_or((0, base), |e| (e.position, base.plus(i64::from(e.relative_offset))));
        let _place = self.home().place_for_file(self).await;
        let file = open_file(&path, self.home().direct, false)?;
        // Payloads are checked when they are read: rot in one does not hide the others.
        let plan = |(from, offset), to| Walk {
            from,
            offset,
            to: u64::from(to),
            check_crc: false,
            epoch: LeaderEpoch(i32::MIN),
            gaps,
        };
        if let Some(entry) = loaded.entry_before(shown.0 - base.0).filter(|e| e.position < from.0) {
            let known = plan((entry.position, base.plus(i64::from(entry.relative_offset))), from.0);
            walk(&path, &file, known, |batch, _| visit(batch)).await?;
        }
        loop {
            // Writes of the active segment go on meanwhile.
            let wanted = self.state.borrow().written_end(index);
            if from.0 == wanted {
                self.state.borrow_mut().segments[index].index.get_or_insert(loaded);
                return Ok(());
            }
            let count_in = |batch: RecordBatch<'_>, position| {
                let (offset, timestamp) = (batch.base_offset(), batch.max_timestamp());
                loaded.on_batch(base, offset, position, header_of(batch), timestamp);
                visit(batch);
            };
            let walked = walk(&path, &file, plan(from, wanted), count_in).await?;
            if walked.end != wanted {
                let mut state = self.state.borrow_mut();
                let segment = &mut state.segments[index];
                segment.damaged_at = Some(walked.end);
                segment.index.get_or_insert(loaded);
                return Ok(());
            }
            from = (walked.end, walked.log_end);
        }
    }

    /// The first record at or after `timestamp` (ms) below offset `below`: exact, looking inside
    /// the batch, unless its records cannot be read. What is decompressed is charged to `unpacked`.
    ///
    /// # Errors
    /// The disk's.
    pub async fn find_timestamp(
        &self,
        timestamp: i64,
        below: Offset,
        unpacked: &Rc<Budget>,
    ) -> Result<Option<TimestampOffset>, StorageError> {
        let _reading = Reading::begin(self).await;
        let segments = self.state.borrow().segments.len();
        let log_start = self.log_start();
        let (mut scratch, mut slice) = (Vec::new(), Slice::begin());
        for index in 0..segments {
            // A full disk may have taken back what was not written meanwhile.
            if index >= self.state.borrow().segments.len() {
                break;
            }
            self.load_index(index).await?;
            let (mut position, end) = {
                let state = self.state.borrow();
                let Some(loaded) = &state.segments[index].index else { continue };
                // The index knows what is written; behind that everything is looked at.
                let (written, end) = (state.written_end(index), state.safe_end(index));
                if loaded.max_timestamp() < timestamp {
                    (written, end)
                } else {
                    (loaded.floor_timestamp(timestamp), end)
                }
            };
            let mut window = DISK_READ_BYTES;
            while position < end {
                let bytes = self
                    .read_window(index, position, window.min((end - position) as usize))
                    .await?;
                slice.rest().await;
                let mut rest = &bytes[..];
                while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
                    if batch.base_offset() >= below {
                        return Ok(None);
                    }
                    if batch.max_timestamp() >= timestamp && batch.last_offset() >= log_start {
                        let is_packed = batch.compression() != Some(Compression::None);
                        let held = match is_packed {
                            true => Some(unpacked.take(DECOMPRESSED_BYTES_MAX).await),
                            false => None,
                        };
                        let found =
                            find_in_batch(batch, timestamp, log_start, &mut scratch, &mut slice);
                        let found = found.await;
                        if held.is_some() {
                            scratch = Vec::new();
                        }
                        if let Some(found) = found {
                            return Ok((found.offset < below).then_some(found));
                        }
                    }
                    rest = tail;
                }
                let used = bytes.len() - rest.len();
                if used == 0 {
                    if window >= (end - position) as usize {
                        return Err(self.damaged(index, u64::from(position)));
                    }
                    window *= 2;
                }
                position += used as u32;
            }
        }
        Ok(None)
    }

    /// The largest timestamp of the log; -1 when empty.
    ///
    /// # Errors
    /// The disk's.
    pub async fn max_timestamp(&self) -> Result<i64, StorageError> {
        let _reading = Reading::begin(self).await;
        let segments = self.state.borrow().segments.len();
        let mut max = -1;
        for index in 0..segments {
            if index >= self.state.borrow().segments.len() {
                break;
            }
            max = max.max(self.segment_max_timestamp(index).await?);
        }
        Ok(max)
    }

    /// The largest timestamp of a segment, as far as it is safe; -1 when empty.
    pub(crate) async fn segment_max_timestamp(&self, index: usize) -> Result<i64, StorageError> {
        if let Some(known) = self.state.borrow().segments[index].max_timestamp {
            return Ok(known);
        }
        self.load_index(index).await?;
        if let Some(position) = self.state.borrow().segments[index].damaged_at {
            return Err(self.damaged(index, u64::from(position)));
        }
        let mut state = self.state.borrow_mut();
        let (mut position, end) = (state.written_end(index), state.safe_end(index));
        let is_sealed = index < state.written.segment;
        let segment = &mut state.segments[index];
        let mut max = segment.index.as_ref().map_or(-1, SegmentIndex::max_timestamp);
        while position < end
            && let Some(header) = segment.header_at(position)
        {
            max = max.max(header.max_timestamp);
            position += header.bytes;
        }
        if is_sealed {
            segment.max_timestamp = Some(max);
        }
        Ok(max)
    }
}

impl LogState {
    /// Where the bytes of a segment end that are in its file.
    pub(super) fn written_end(&self, index: usize) -> u32 {
        assert!(index < self.segments.len(), "a segment of this log");
        match index.cmp(&self.written.segment) {
            Ordering::Less => self.segments[index].end,
            Ordering::Equal => self.written.position,
            Ordering::Greater => 0,
        }
    }

    /// The end of the pages of a segment that no append writes again. A direct write and a buffered
    /// read of one page must never overlap, or the page cache could keep its old bytes.
    pub(super) fn stable_end(&self, index: usize) -> u32 {
        let (end, page) = (self.written_end(index), page_bytes() as u32);
        if index < self.written.segment { end } else { end / page * page }
    }

    /// Where the bytes of a segment end that readers may see.
    fn safe_end(&self, index: usize) -> u32 {
        let safe = self.safe();
        assert!(safe.segment < self.segments.len(), "what is safe is in a segment");
        match index.cmp(&safe.segment) {
            Ordering::Less => self.segments[index].end,
            Ordering::Equal => safe.position,
            Ordering::Greater => 0,
        }
    }
}

/// The first record of a batch at or after `timestamp`. Of a batch whose records cannot be read, as its client sent
/// it, the header says what there is to say.
pub async fn find_in_batch(
    batch: RecordBatch<'_>,
    timestamp: i64,
    log_start: Offset,
    scratch: &mut Vec<u8>,
    slice: &mut Slice,
) -> Option<TimestampOffset> {
    let base = batch.base_offset();
    let unreadable =
        Some(TimestampOffset { offset: base.max(log_start), timestamp: batch.max_timestamp() });
    let stamped = batch.is_log_append_time().then(|| batch.max_timestamp());
    let records = batch.records_resting(scratch, &mut async || slice.rest().await).await;
    let Ok(records) = records else { return unreadable };
    for (number, record) in records.enumerate() {
        if number % RECORDS_A_LOOK == RECORDS_A_LOOK - 1 {
            slice.rest().await;
        }
        let Ok(record) = record else { return unreadable };
        let at = batch.base_timestamp().saturating_add(record.timestamp_delta);
        let at = stamped.unwrap_or(at);
        let offset = base.plus(i64::from(record.offset_delta));
        if at >= timestamp && offset >= log_start {
            return Some(TimestampOffset { offset, timestamp: at });
        }
    }
    None
}

/// Records between two looks at the clock.
pub(crate) const RECORDS_A_LOOK: usize = 1024;
