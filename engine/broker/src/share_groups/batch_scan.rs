//! Finds batch boundaries in log data that may span several buffers.

use model::{Offset, ProducerId, RecordBatch};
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

/// A batch and its position in the scanned buffers.
pub(crate) struct Found {
    pub(crate) batch: FoundBatch,
    bytes: Range<usize>,
}

/// Lists the whole batches in these bytes. Control batches are not deliverable, nor are
/// transactional batches for which `is_aborted` returns true.
pub(crate) fn find(
    pieces: &[SharedBytes],
    is_aborted: impl Fn(ProducerId, Range<Offset>) -> bool,
) -> Vec<Found> {
    let total: usize = pieces.iter().map(|piece| piece.len()).sum();
    let (mut found, mut at) = (Vec::new(), 0);
    while at + HEAD_BYTES <= total {
        let mut head = [0; HEAD_BYTES];
        copy(pieces, at, &mut head);
        // A read ends at its byte limit, which can be inside a batch.
        let is_whole = |bytes: &usize| at + bytes <= total;
        let Some(bytes) = RecordBatch::total_bytes(&head).filter(is_whole) else { break };
        let long = |from: usize| i64::from_be_bytes(head[from..from + 8].try_into().expect("8"));
        let delta = head[LAST_OFFSET_DELTA_AT..][..4].try_into().expect("4 bytes");
        let first = Offset(long(0));
        let last = first.plus(i64::from(i32::from_be_bytes(delta)));
        let producer = ProducerId(long(PRODUCER_ID_AT));
        let attributes = head[ATTRIBUTES_AT + 1];
        let is_aborted =
            attributes & TRANSACTIONAL != 0 && is_aborted(producer, first..last.plus(1));
        let is_given = attributes & CONTROL == 0 && !is_aborted;
        found.push(Found {
            batch: FoundBatch { first, last, is_deliverable: is_given },
            bytes: at..at + bytes,
        });
        at += bytes;
    }
    found
}

fn copy(pieces: &[SharedBytes], mut from: usize, out: &mut [u8]) {
    let mut filled = 0;
    for piece in pieces {
        if from >= piece.len() {
            from -= piece.len();
            continue;
        }
        let part = &piece[from..piece.len().min(from + out.len() - filled)];
        out[filled..filled + part.len()].copy_from_slice(part);
        (filled, from) = (filled + part.len(), 0);
        if filled == out.len() {
            return;
        }
    }
}

/// Slices the bytes from the first to the last batch that has acquired records.
pub(crate) fn slice_acquired(
    pieces: Vec<SharedBytes>,
    found: &[Found],
    acquired: &[AcquiredRecords],
) -> Vec<SharedBytes> {
    let (Some(first), Some(last)) = (acquired.first(), acquired.last()) else { return Vec::new() };
    let meets = |found: &&Found| found.batch.last >= first.first && found.batch.first <= last.last;
    let mut wanted = found.iter().filter(meets).map(|found| &found.bytes);
    let Some(begin) = wanted.next() else { return Vec::new() };
    let range = begin.start..wanted.next_back().unwrap_or(begin).end;
    let (mut at, mut cut) = (0, Vec::with_capacity(pieces.len()));
    for piece in pieces {
        let (from, to) = (range.start.max(at), range.end.min(at + piece.len()));
        if from < to {
            cut.push(piece.slice(from - at..to - at));
        }
        at += piece.len();
    }
    cut
}
