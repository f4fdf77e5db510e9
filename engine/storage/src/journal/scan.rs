//! Finds the frames of one journal file. It does no I/O.

use crate::journal::frame::{Entry, EntryKind, FRAME_BYTES_MAX, Frame, FrameId};
use crate::journal::summary::Summary;
use model::limits::DISK_BLOCK_BYTES;
use std::ops::Range;

/// This byte fills an unreadable block, which must not pass for an unused one.
pub(super) const UNREADABLE: u8 = 0xff;

/// The frames of one journal file.
#[derive(Default)]
pub struct Scan {
    /// The journal id.
    pub journal: u64,
    /// The sequence number of the journal file, which increases with each new file.
    pub sequence: u64,
    /// The frames with a valid header, each with its byte position in the journal file.
    pub frames: Vec<(usize, Frame)>,
    /// The positions of corrupt frames: unreadable ones that a valid frame follows.
    pub corrupt: Vec<usize>,
    /// The position after the last valid frame.
    pub end: usize,
    /// The last frame, if it is invalid in whole or in part.
    pub doubtful: Option<Range<usize>>,
    /// The length of the file when its first valid frame was written, or 0 if unknown.
    pub file_bytes: u64,
    /// The position after the last frame of this or an earlier use of the file.
    pub(super) written: usize,
    /// The position of the first frame after the valid ones, which is left from an earlier use.
    older: Option<usize>,
    /// Set if any shard wrote a `PreviousDone` entry during the broker start that began this
    /// journal file, which makes the older files obsolete.
    pub(super) is_committed: bool,
}

impl Scan {
    /// Adds a frame, and forgets its predecessor unless that decides which files and entries count.
    /// The memory of a scan then does not grow with the appends in the file.
    pub(super) fn summarize(&mut self, next: (usize, Frame)) {
        let decides = |frame: &Frame| {
            frame.entries.iter().any(|(entry, _)| entry.kind.is_of_journal() || entry.is_reset())
        };
        if self.frames.len() > 1 && !decides(&next.1) {
            self.frames.pop_if(|(_, last)| !decides(last));
        }
        self.frames.push(next);
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.frames.iter().flat_map(|(_, frame)| &frame.entries).map(|(entry, _)| entry)
    }

    pub(super) fn has_done_mark(&self) -> bool {
        self.is_committed || self.entries().any(|entry| entry.kind == EntryKind::PreviousDone)
    }

    /// Whether the file is intact and makes the older files obsolete.
    pub(super) fn replaces_older(&self) -> bool {
        self.has_done_mark() && self.corrupt.is_empty()
    }

    /// The summary in the file's last `PreviousDone` entry.
    pub(super) fn summary(&self) -> Option<Summary> {
        self.entries().filter_map(Summary::of).last()
    }

    /// The highest broker start number that this journal file's entries of `kind` record, or 0 if
    /// there is no such entry.
    pub(super) fn latest_start_of(&self, kind: EntryKind) -> i64 {
        let starts = self.entries().filter(|entry| entry.kind == kind);
        starts.map(|entry| entry.at.offset.0).max().unwrap_or(0)
    }

    pub(super) fn is_continued(&self) -> bool {
        self.entries().any(|entry| entry.kind == EntryKind::Continued)
    }

    /// The checksum that the first frame of the next journal file must name as its predecessor. It
    /// is that of this file's last frame, not counting a frame with a `Continued` entry.
    pub(super) fn last_crc(&self) -> Option<u32> {
        let is_mark = |frame: &Frame| {
            frame.entries.iter().any(|(entry, _)| entry.kind == EntryKind::Continued)
        };
        let frames = self.frames.iter().rev().map(|(_, frame)| frame);
        frames.into_iter().find(|frame| !is_mark(frame)).map(|frame| frame.crc)
    }

    /// Whether this is the first journal file written after a broker start, whose first frame names
    /// no predecessor.
    pub(super) fn is_first_of_start(&self) -> bool {
        self.frames.first().is_some_and(|(_, frame)| frame.id.number == 0 && frame.id.previous == 0)
    }
}

/// Visits the blocks of a journal file, of which the caller needs to hold only a part at a time.
#[derive(Default)]
pub(super) struct Scanner {
    pub(super) scan: Scan,
    /// The position that `step` examines next.
    pub(super) position: usize,
    is_identified: bool,
    newest: Option<FrameId>,
    /// The number of the frame that is expected at `scan.end`.
    number: u32,
}

impl Scanner {
    /// Examines `bytes`, which start at `position` and hold `FRAME_BYTES_MAX` or the rest of the
    /// file. Returns the file's next frame with its position, if it starts there.
    pub(super) fn step(&mut self, bytes: &[u8]) -> Option<(usize, Frame)> {
        let (at, frame) = (self.position, Frame::decode(bytes));
        self.position += DISK_BLOCK_BYTES;
        if !self.is_identified {
            // The first frame identifies the file. If it is corrupt, the newest frame does.
            let ids = self.newest.into_iter().chain(frame.map(|frame| frame.id));
            self.newest = ids.max_by_key(|id| id.sequence);
            let FrameId { journal, sequence, file_bytes, .. } =
                self.newest.filter(|_| at == 0 || bytes.len() <= DISK_BLOCK_BYTES)?;
            self.scan = Scan { journal, sequence, file_bytes, ..Scan::default() };
            (self.is_identified, self.position) = (true, 0);
            return None;
        }
        let (frame, scan) = (frame?, &mut self.scan);
        scan.written = scan.written.max(at + frame.bytes);
        let is_own = (frame.id.journal, frame.id.sequence) == (scan.journal, scan.sequence);
        if !is_own || frame.id.number.cmp(&self.number) != at.cmp(&scan.end) {
            scan.older.get_or_insert(at);
            return None;
        }
        if at > scan.end {
            scan.corrupt.push(scan.end);
        }
        (self.number, self.position) = (frame.id.number.wrapping_add(1), at + frame.bytes);
        (scan.end, scan.older) = (self.position, None);
        Some((at, frame))
    }
}

/// Finds the frames of a journal file. Accepts arbitrary bytes.
#[must_use]
pub fn scan(bytes: &[u8]) -> Scan {
    let mut scanner = Scanner::default();
    while scanner.position < bytes.len() {
        let frame = scanner.step(&bytes[scanner.position..]);
        scanner.scan.frames.extend(frame);
    }
    let start = scanner.scan.frames.last().map_or(0, |(at, _)| *at);
    Scan { doubtful: doubtful_frame(&scanner.scan, &bytes[start..]), ..scanner.scan }
}

/// Finds an invalid last frame. `bytes` start at the last valid frame, and include the
/// `FRAME_BYTES_MAX` after it. If the file has been used before, those can be from that use, so
/// they count only if they resemble the head of a frame.
pub(super) fn doubtful_frame(scan: &Scan, bytes: &[u8]) -> Option<Range<usize>> {
    let (start, last) = scan.frames.last()?;
    if !(0..last.entries.len()).all(|index| last.is_intact(index, bytes)) {
        return Some(*start..scan.end);
    }
    let rest = bytes.get(last.bytes..)?;
    let unclaimed = scan.older.map_or(usize::MAX, |older| older - scan.end);
    let rest = &rest[..rest.len().min(unclaimed).min(FRAME_BYTES_MAX)];
    let used = rest.iter().rposition(|byte| *byte != 0)? + 1;
    let has_field = |at: usize| rest.get(at..at + 8) == bytes.get(at..at + 8);
    let end = scan.end + used.next_multiple_of(DISK_BLOCK_BYTES).min(rest.len());
    let is_unreadable = rest.starts_with(&[UNREADABLE; DISK_BLOCK_BYTES]);
    (scan.older.is_none() || is_unreadable || has_field(0) || has_field(8)).then_some(scan.end..end)
}
