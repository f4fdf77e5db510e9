//! What a `PreviousDone` entry says about the journal, so that recovery can skip the obsolete files.

use crate::journal::frame::{Entry, EntryKind};
use crate::journal::known::JOURNAL_FILES;
use model::Offset;
use model::limits::DISK_BLOCK_BYTES;

/// The flags in the entry's position. A release that writes no summary leaves them zero.
const IS_PRESENT: u32 = 1;
const IS_CLOSED: u32 = 2;
/// The bits for each file's number of blocks in the entry's end.
const BLOCKS_BITS: u32 = 21;

/// The state of a journal's files when a `PreviousDone` entry was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Summary {
    /// For each file, the position up to which it needs no zeroing.
    pub(super) written: [u64; JOURNAL_FILES as usize],
    /// Whether the journal was closed, so that at most a `Continued` entry follows in this file.
    pub(super) is_closed: bool,
}

impl Summary {
    /// Adds the summary to a `PreviousDone` entry.
    pub(super) fn put(self, entry: &mut Entry) {
        entry.at.position = IS_PRESENT | if self.is_closed { IS_CLOSED } else { 0 };
        let blocks = self.written.map(|it| it.min(u32::MAX.into()) / DISK_BLOCK_BYTES as u64);
        entry.end = Offset(blocks.iter().rfold(0, |all, it| all << BLOCKS_BITS | *it as i64));
    }

    /// The summary in an entry, if it has one.
    pub(super) fn of(entry: &Entry) -> Option<Self> {
        let flags = entry.at.position;
        let blocks =
            |file| entry.end.0 as u64 >> (file as u32 * BLOCKS_BITS) & !(!0 << BLOCKS_BITS);
        (entry.kind == EntryKind::PreviousDone && flags & IS_PRESENT != 0).then(|| Self {
            written: std::array::from_fn(|file| blocks(file) * DISK_BLOCK_BYTES as u64),
            is_closed: flags & IS_CLOSED != 0,
        })
    }
}
