//! Reads bytes that are split into pieces without regard to the bounds of their batches.

use model::RecordBatch;
use model::limits::BATCH_HEADER_BYTES;
use runtime::buffer::SharedBytes;
use std::ops::Range;

/// The parts of `pieces` that hold this range of their bytes.
pub fn slices(pieces: &[SharedBytes], range: Range<usize>) -> impl Iterator<Item = SharedBytes> {
    let mut end = 0;
    pieces.iter().filter_map(move |piece| {
        let start = end;
        end += piece.len();
        let (from, to) = (range.start.max(start), range.end.min(end));
        (from < to).then(|| piece.slice(from - start..to - start))
    })
}

/// A reader of the batches in pieces. It copies only the batches that span several pieces.
pub struct Batches<'a> {
    /// The unread bytes of the current piece, and the pieces after it.
    current: &'a [u8],
    later: &'a [SharedBytes],
    joined: &'a mut Vec<u8>,
}

impl<'a> Batches<'a> {
    /// Starts at the first byte of `pieces`. `joined` is scratch space.
    pub fn new(pieces: &'a [SharedBytes], joined: &'a mut Vec<u8>) -> Self {
        Self { current: &[], later: pieces, joined }
    }

    /// The next batch, or `None` if the remaining bytes do not begin with a whole one.
    pub fn next_batch(&mut self) -> Option<RecordBatch<'_>> {
        self.skip_finished_pieces()?;
        if let Ok((batch, rest)) = RecordBatch::split_first(self.current) {
            self.current = rest;
            return Some(batch);
        }
        self.joined.clear();
        self.join_up_to(BATCH_HEADER_BYTES)?;
        self.join_up_to(RecordBatch::total_bytes(self.joined)?)?;
        RecordBatch::split_first(self.joined).ok().map(|(batch, _)| batch)
    }

    fn skip_finished_pieces(&mut self) -> Option<()> {
        while self.current.is_empty() {
            let (next, later) = self.later.split_first()?;
            (self.current, self.later) = (next, later);
        }
        Some(())
    }

    fn join_up_to(&mut self, bytes: usize) -> Option<()> {
        while self.joined.len() < bytes {
            self.skip_finished_pieces()?;
            let count = self.current.len().min(bytes - self.joined.len());
            self.joined.extend_from_slice(&self.current[..count]);
            self.current = &self.current[count..];
        }
        Some(())
    }
}
