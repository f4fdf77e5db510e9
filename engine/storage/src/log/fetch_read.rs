//! Reads a log for a fetch: as many bytes as the client asks for, and no batch that does not fit.
//!
//! The index gives most boundaries of batches without I/O, and a header gives the rest. Such a plan is
//! never trusted, because the copy or the send verifies every batch.

use crate::StorageError;
use crate::directory::log_dir::DISK_READ_BYTES;
use crate::log::index::{IndexEntry, SegmentIndex};
use crate::log::log::Log;
use crate::log::read::{ReadOnce, Reading, SearchFrom, Via};
use crate::log::verifier::Head;
use crate::log::zero_copy::{Boundary, Delivery};
use model::Offset;
use model::limits::{BATCH_HEADER_BYTES, INDEX_INTERVAL_BYTES};
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::page_cache::FileRange;
use std::sync::Arc;

/// A read ends once less than this fraction of its limit is left, which would cost further I/O.
const LEFT_DIVISOR: usize = 16;

/// The limits of a read for a fetch.
#[derive(Clone, Copy)]
pub struct FetchBounds {
    /// The read returns only records below this offset.
    pub below: Offset,
    /// The most bytes to return.
    pub bytes_max: usize,
    /// The most bytes to return in memory. With `None`, only ranges of the segment are returned.
    pub memory_bytes_max: Option<usize>,
    /// Whether the first batch with records may exceed both sizes (KIP-74).
    pub is_first: bool,
    /// Whether no producer waits for the read, so that it yields the disk to them.
    pub is_background: bool,
    /// Whether a read that has found records continues in the next segment.
    pub spans_segments: bool,
    /// From this time on, the read ends as soon as it has records.
    pub until: Nanos,
}

/// What a read for a fetch has found, besides the buffers that it has appended to the caller's list.
pub struct FetchRead {
    /// Ranges of a segment, each with the index in that list of the buffer that follows it.
    pub files: Vec<(usize, FileRange)>,
    /// The read has returned all requested records below this offset. Unless this is the requested
    /// end, the log has more.
    pub end: Offset,
}

/// The next batches of a read.
enum Step {
    File(FileRange, Offset),
    Copied(ReadOnce),
    /// These batches end the read, and the last one may be partial.
    Last(ReadOnce),
    /// The next batch does not fit.
    Full,
}

impl Log {
    /// Reads batches from disk as `read_disk` does, but through the page cache, so that other
    /// consumers of the same records need not read the disk.
    ///
    /// # Errors
    /// An I/O error, or a corrupt batch.
    pub async fn read_shared(
        &self,
        offset: Offset,
        bytes_max: usize,
        below: Offset,
        out: &mut Vec<SharedBytes>,
    ) -> Result<usize, StorageError> {
        Ok(self.read_via(Via::PageCache, offset, bytes_max, below, out).await?.bytes)
    }

    /// Reads batches for a fetch through the page cache. As in Kafka, it stops at the end of a
    /// segment in which it has found records, unless it `spans_segments`.
    ///
    /// # Errors
    /// An I/O error or a corrupt batch before the first record.
    pub async fn read_for_fetch(
        &self,
        offset: Offset,
        mut left: FetchBounds,
        mut delivery: Delivery,
        out: &mut Vec<SharedBytes>,
    ) -> Result<FetchRead, StorageError> {
        let _reading = Reading::begin(self).await;
        // The log may have been truncated since the caller chose `below`.
        left.below = left.below.min(self.state.borrow().positions.safe().offset);
        let (mut found, first_piece) = (FetchRead { files: Vec::new(), end: offset }, out.len());
        let (mut has_records, least, mut segment) = (false, left.bytes_max / LEFT_DIVISOR, None);
        while found.end >= self.log_start() && found.end < left.below {
            let index = self.state.borrow().segment_of(found.end);
            let is_next = *segment.get_or_insert(index) != index;
            let is_awaited = self.state.borrow().removing > 0 || clock::now() >= left.until;
            let is_segment_over = is_next && !left.spans_segments;
            if has_records && (is_segment_over || is_awaited || left.bytes_max <= least) {
                break;
            }
            if is_next {
                // The empty batches so far may have to be omitted together with later ones.
                (delivery, segment) = (Delivery::InMemory, Some(index));
            }
            let step = self.read_step(index, found.end, left, delivery, out).await;
            let step = match step.inspect_err(|error| self.on_unreadable(found.end, error)) {
                // The intact batches are returned, and the next read fails.
                Err(_) if has_records => break,
                step => step?,
            };
            let is_last = matches!(step, Step::Last(_));
            let read = match step {
                Step::File(range, next) => {
                    let pacer = left.is_background.then(|| Arc::clone(&self.home().pacer()));
                    let bytes = range.len();
                    found.files.push((out.len(), range.paced_by(pacer)));
                    ReadOnce { bytes, has_records: true, next }
                }
                Step::Copied(read) | Step::Last(read) => {
                    left.memory_bytes_max =
                        left.memory_bytes_max.map(|memory| memory.saturating_sub(read.bytes));
                    read
                }
                Step::Full if has_records => break,
                Step::Full => {
                    // Some clients do not get past a response that has only empty batches.
                    out.truncate(first_piece);
                    return Ok(FetchRead { end: offset, ..found });
                }
            };
            (found.end, has_records) = (read.next, has_records || read.has_records);
            left.bytes_max = left.bytes_max.saturating_sub(read.bytes);
            left.is_first &= !has_records;
            if is_last && has_records || read.bytes == 0 {
                break;
            }
        }
        Ok(found)
    }

    async fn read_step(
        &self,
        index: usize,
        offset: Offset,
        left: FetchBounds,
        delivery: Delivery,
        out: &mut Vec<SharedBytes>,
    ) -> Result<Step, StorageError> {
        self.load_index(index).await?;
        let (room, pieces) = (left.memory_bytes_max.map(|it| it.min(left.bytes_max)), out.len());
        let fits = |bytes: usize| room.is_some_and(|room| bytes <= room || left.is_first);
        let mut unplanned = room
            .and_then(|room| self.read_tail(offset, room, left.below, out))
            .map(|read| ReadOnce { bytes: read.bytes, has_records: true, next: read.end });
        // A read of the tail that leaves room has ended with a whole batch.
        let may_continue = |read: &mut ReadOnce| left.spans_segments && Some(read.bytes) < room;
        if let Some(read) = unplanned.take_if(may_continue) {
            return Ok(Step::Copied(read));
        }
        if unplanned.is_none() {
            if let Some(step) = self.read_planned(index, offset, left, delivery, out).await? {
                return Ok(step);
            }
            // A header is unreadable. A scan from the index entry finds the cause.
            let Some(room) = room else { return Ok(Step::Full) };
            let read = self.read_disk_once(Via::PageCache, offset, room, left.below, out);
            unplanned = Some(read.await?);
        }
        let read = unplanned.filter(|read| fits(read.bytes));
        if read.is_none() {
            out.truncate(pieces);
        }
        Ok(read.map_or(Step::Full, Step::Last))
    }

    /// Takes the next batches from the segment's file. Returns `None` if it cannot locate them.
    async fn read_planned(
        &self,
        index: usize,
        offset: Offset,
        left: FetchBounds,
        delivery: Delivery,
        out: &mut Vec<SharedBytes>,
    ) -> Result<Option<Step>, StorageError> {
        let (mut scan, mut from) = self.known_start(index, offset);
        let mut head = None;
        if from.offset != offset {
            let Some(located) = self.locate(index, scan, from, offset).await else {
                return Ok(None);
            };
            (from, head) = (located.0, Some(located.1));
        }
        let reach = |bytes, is_span: bool| {
            let allows = |to: Boundary| !is_span || self.is_span(index, from, to);
            self.furthest(index, from, bytes, |to| to.offset <= left.below && allows(to))
        };
        if let Some(to) = reach(left.bytes_max, true)
            && let Some(range) = self.lend(index, (from, to), delivery).await
        {
            return Ok(Some(Step::File(range, to.offset)));
        }
        let room = left.memory_bytes_max.map(|memory| memory.min(left.bytes_max));
        let bytes = match reach(room.unwrap_or(0).min(DISK_READ_BYTES), false) {
            Some(to) => (to.position - from.position) as usize,
            None => {
                if head.is_none() {
                    head = self.locate(index, scan, from, offset).await.map(|(_, head)| head);
                }
                let Some(head) = head else { return Ok(None) };
                let size = head.bytes() as usize;
                let to = Boundary { position: from.position + head.bytes(), offset: head.end() };
                if (size <= left.bytes_max || left.is_first)
                    && to.offset <= left.below
                    && let Some(range) = self.lend(index, (from, to), delivery).await
                {
                    return Ok(Some(Step::File(range, to.offset)));
                }
                let Some(room) = room.filter(|room| size <= *room || left.is_first) else {
                    return Ok(Some(Step::Full));
                };
                // The batches up to the next index entry do not all fit. They are probably alike.
                size * (room.min(INDEX_INTERVAL_BYTES as usize) / size).max(1)
            }
        };
        if !scan.has_gaps {
            (scan.start, scan.due) = (from.position, from.offset);
        }
        let window = (from.position - scan.start) as usize + bytes;
        let copy = self.copy_batches(
            Via::PageCache,
            (index, scan, window),
            offset..left.below,
            bytes,
            out,
        );
        let read = match left.is_background {
            true => self.home().paced(window, copy).await?,
            false => copy.await?,
        };
        Ok(Some(Step::Copied(read)))
    }

    /// Where a scan for `offset` starts, and the last boundary up to `offset` that is known without
    /// I/O. In a compacted segment, only a scan from an index entry can verify the offsets.
    fn known_start(&self, index: usize, offset: Offset) -> (SearchFrom, Boundary) {
        let (mut scan, state) = (self.search_from(index, offset), self.state.borrow());
        let known = state.segments[index].index.as_ref();
        let Some(position) =
            known.and_then(|it| it.read_end_at(offset)).filter(|at| *at < scan.end)
        else {
            return (scan, Boundary { position: scan.start, offset: scan.due });
        };
        let entries = known.map_or(&[][..], SegmentIndex::entries);
        if entries.binary_search_by_key(&position, |entry| entry.position).is_ok() {
            (scan.start, scan.due) = (position, offset);
        }
        (scan, Boundary { position, offset })
    }

    /// Finds the first batch from `from` on that ends after `offset`, by the headers alone. Returns
    /// `None` if one of them is invalid or unreadable.
    async fn locate(
        &self,
        index: usize,
        scan: SearchFrom,
        mut from: Boundary,
        offset: Offset,
    ) -> Option<(Boundary, Head)> {
        let mut wanted = BATCH_HEADER_BYTES as u32;
        loop {
            let (start, len) = (from.position, wanted.min(scan.end.checked_sub(from.position)?));
            let len = Some(len as usize).filter(|len| *len >= BATCH_HEADER_BYTES)?;
            let bytes = self.read_window_via(Via::PageCache, index, start, len).await.ok()?;
            bytes.first_chunk::<BATCH_HEADER_BYTES>()?;
            while let Some(head) = bytes.get((from.position - start) as usize..)
                && let Some(head) = head.first_chunk().copied().map(Head)
            {
                let room = scan.end - from.position;
                head.fits(&(from.offset..scan.ends_at), scan.has_gaps, room).then_some(())?;
                if offset < head.end() {
                    return Some((from, head));
                }
                from = Boundary { position: from.position + head.bytes(), offset: head.end() };
                // Every batch starts within an index interval of the last entry.
                let is_small = head.bytes() < INDEX_INTERVAL_BYTES / 8;
                wanted = if is_small { INDEX_INTERVAL_BYTES } else { BATCH_HEADER_BYTES as u32 };
            }
        }
    }

    /// The last boundary within `bytes` after `from` that is known without I/O. `is_allowed` must hold
    /// for it and for all before it.
    fn furthest(
        &self,
        index: usize,
        from: Boundary,
        bytes: usize,
        is_allowed: impl Fn(Boundary) -> bool,
    ) -> Option<Boundary> {
        let state = self.state.borrow();
        let segment = &state.segments[index];
        let entries = segment.index.as_ref()?.entries();
        let at = |entry: &IndexEntry| Boundary {
            position: entry.position,
            offset: segment.base.plus(entry.relative_offset.into()),
        };
        let fits = |to: &Boundary| {
            to.position > from.position
                && to.offset > from.offset
                && (to.position - from.position) as usize <= bytes
                && is_allowed(*to)
        };
        let offset = match index < state.positions.written().segment {
            true => state.segments[index + 1].base,
            false => state.positions.written().offset,
        };
        let end = Boundary { position: state.written_end(index), offset };
        let later = &entries[entries.partition_point(|entry| entry.position <= from.position)..];
        let entry = later[..later.partition_point(|entry| fits(&at(entry)))].last().map(at);
        Some(end).filter(|end| segment.corrupt_at.is_none() && fits(end)).or(entry.filter(fits))
    }
}
