//! Finds the frames of one journal file. It does no I/O.

use crate::journal::frame::{Entry, EntryKind, FRAME_BYTES_MAX, Frame};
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
    /// Set if any shard wrote a `PreviousDone` entry during the broker start that began this
    /// journal file, which makes the older files obsolete.
    pub(super) is_committed: bool,
}

impl Scan {
    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.frames.iter().flat_map(|(_, frame)| &frame.entries).map(|(entry, _)| entry)
    }

    pub(super) fn has_done_mark(&self) -> bool {
        self.is_committed || self.entries().any(|entry| entry.kind == EntryKind::PreviousDone)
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

/// Finds the frames of a journal file. Accepts arbitrary bytes.
#[must_use]
pub fn scan(bytes: &[u8]) -> Scan {
    let later = |from: usize| {
        let blocks = (from..bytes.len()).step_by(DISK_BLOCK_BYTES);
        blocks.filter_map(|at| Frame::decode(&bytes[at..]).map(|frame| (at, frame)))
    };
    // The first frame gives the file's journal id and sequence number. If that frame is corrupt,
    // the frame with the highest sequence number gives them.
    let newest = || later(0).map(|(_, frame)| frame.id).max_by_key(|id| id.sequence);
    let Some(file) = Frame::decode(bytes).map(|frame| frame.id).or_else(newest) else {
        return Scan::default();
    };
    let mut scan = Scan {
        journal: file.journal,
        sequence: file.sequence,
        file_bytes: file.file_bytes,
        ..Scan::default()
    };
    let mut number = 0;
    let mut at = 0;
    while at < bytes.len() {
        let follows = |frame: &Frame| {
            (frame.id.journal, frame.id.sequence, frame.id.number)
                == (file.journal, file.sequence, number)
        };
        let (found, frame) = match Frame::decode(&bytes[at..]).filter(follows) {
            Some(frame) => (at, frame),
            None => {
                let same = |frame: &Frame| {
                    (frame.id.journal, frame.id.sequence) == (file.journal, file.sequence)
                        && frame.id.number > number
                };
                let Some(next) = later(at + DISK_BLOCK_BYTES).find(|(_, frame)| same(frame)) else {
                    break;
                };
                scan.corrupt.push(at);
                next
            }
        };
        number = frame.id.number + 1;
        at = found + frame.bytes;
        scan.frames.push((found, frame));
    }
    scan.end = at;
    scan.doubtful = doubtful_frame(&scan, bytes, later(at).next().map(|(older, _)| older));
    assert!(scan.corrupt.len() <= scan.frames.len(), "a valid frame follows each corrupt one");
    scan
}

/// Finds an invalid last frame. `older` is the position of the first frame after the valid ones,
/// which is left from an earlier use of the file. The bytes before it can be from that use too, so
/// they count only if they resemble the head of a frame.
fn doubtful_frame(scan: &Scan, bytes: &[u8], older: Option<usize>) -> Option<Range<usize>> {
    let (start, last) = scan.frames.last()?;
    if !(0..last.entries.len()).all(|index| last.is_intact(index, &bytes[*start..])) {
        return Some(*start..scan.end);
    }
    let rest = &bytes[scan.end..older.unwrap_or(bytes.len()).min(scan.end + FRAME_BYTES_MAX)];
    let used = rest.iter().rposition(|byte| *byte != 0)? + 1;
    let has_field = |at: usize| rest.get(at..at + 8) == bytes.get(start + at..start + at + 8);
    let end = scan.end + used.next_multiple_of(DISK_BLOCK_BYTES).min(rest.len());
    let is_unreadable = rest.starts_with(&[UNREADABLE; DISK_BLOCK_BYTES]);
    (older.is_none() || is_unreadable || has_field(0) || has_field(8)).then_some(scan.end..end)
}
