//! Finds batch boundaries in log data that may span several buffers.

use model::{Offset, ProducerId, RecordBatch};
use remote_storage::pieces::slices;
use runtime::buffer::SharedBytes;
use share_partition::{AcquiredRecords, FoundBatch};
use std::ops::Range;

/// The length of a batch header up to and including the producer ID.
const HEAD_BYTES: usize = 51;
const ATTRIBUTES_AT: usize = 21;
const LAST_OFFSET_DELTA_AT: usize = 23;
const PRODUCER_ID_AT: usize = 43;
const TRANSACTIONAL: u8 = 0x10;
const CONTROL: u8 = 0x20;

/// The whole batches of consecutive reads.
#[derive(Default)]
pub(crate) struct Scanned {
    pub(crate) batches: Vec<FoundBatch>,
    /// The position in `pieces` at which each batch ends.
    ends: Vec<usize>,
    pieces: Vec<SharedBytes>,
}

impl Scanned {
    /// The size of the batches.
    pub(crate) fn bytes(&self) -> usize {
        self.position_of(self.batches.len())
    }

    fn position_of(&self, batch: usize) -> usize {
        self.ends[..batch].last().map_or(0, |end| *end)
    }

    /// Adds the whole batches in `pieces`, up to the first for which `wants_more` returns false.
    /// Returns whether it added any, and more are wanted. Control batches are not deliverable, nor
    /// are transactional batches for which `is_aborted` returns true.
    pub(crate) fn extend(
        &mut self,
        pieces: &[SharedBytes],
        is_aborted: impl Fn(ProducerId, Range<Offset>) -> bool,
        mut wants_more: impl FnMut(&FoundBatch) -> bool,
    ) -> bool {
        let total: usize = pieces.iter().map(|piece| piece.len()).sum();
        let (mut rest, mut passed, mut at, mut continues) = (pieces, 0, 0, true);
        while continues && at + HEAD_BYTES <= total {
            while passed + rest[0].len() <= at {
                (passed, rest) = (passed + rest[0].len(), &rest[1..]);
            }
            let head = head_at(rest, at - passed);
            // A read ends at its byte limit, which can be inside a batch.
            let is_whole = |bytes: &usize| at + bytes <= total;
            let Some(bytes) = RecordBatch::total_bytes(&head).filter(is_whole) else { break };
            let long = |from: usize| i64::from_be_bytes(head[from..][..8].try_into().expect("8"));
            let delta = head[LAST_OFFSET_DELTA_AT..][..4].try_into().expect("4 bytes");
            let first = Offset(long(0));
            let last = first.plus(i64::from(i32::from_be_bytes(delta)));
            let producer = ProducerId(long(PRODUCER_ID_AT));
            let attributes = head[ATTRIBUTES_AT + 1];
            let is_deliverable = attributes & CONTROL == 0
                && !(attributes & TRANSACTIONAL != 0 && is_aborted(producer, first..last.plus(1)));
            let batch = FoundBatch { first, last, is_deliverable };
            self.ends.push(self.bytes() + bytes);
            self.batches.push(batch);
            (at, continues) = (at + bytes, wants_more(&batch));
        }
        self.pieces.extend(slices(pieces, 0..at));
        continues && at > 0
    }

    /// The bytes from the first to the last batch that has acquired records.
    pub(crate) fn slice_acquired(&self, acquired: &[AcquiredRecords]) -> Vec<SharedBytes> {
        let Some((first, last)) = acquired.first().zip(acquired.last()) else { return Vec::new() };
        let from = self.batches.partition_point(|batch| batch.last < first.first);
        let to = self.batches.partition_point(|batch| batch.first <= last.last);
        slices(&self.pieces, self.position_of(from)..self.position_of(to)).collect()
    }
}

/// The batch header at position `at` of the first piece. It may continue in the others.
fn head_at(pieces: &[SharedBytes], at: usize) -> [u8; HEAD_BYTES] {
    pieces[0][at..].first_chunk().copied().unwrap_or_else(|| {
        let mut bytes = pieces[0][at..].iter().chain(pieces[1..].iter().flat_map(|one| one.iter()));
        std::array::from_fn(|_| *bytes.next().expect("the caller has checked the length"))
    })
}
