//! Verifies the bytes of one segment as they are read, in pieces of any size. It does no I/O.
//!
//! A batch's CRC covers all but its offset, length, leader epoch and magic byte. The verifier
//! checks those against the preceding batch, the known leader epochs, and the index's checksums of
//! batch headers.

use crate::log::index::{IndexEntry, SegmentIndex};
use crate::log::segment::Header;
use model::limits::BATCH_HEADER_BYTES;
use model::{LeaderEpoch, Offset, crc32c};
use std::ops::Range;

const EPOCH_AT: usize = 12;
const MAGIC_AT: usize = 16;
const CRC_AT: usize = 17;
const CRC_COVERS_FROM: usize = 21;
const RECORD_COUNT_AT: usize = 57;

/// Consecutive batches of one segment that are not as they were written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Corruption {
    /// The offsets that may be unreadable. The range is never empty.
    pub offsets: Range<Offset>,
    /// The base offset of the segment.
    pub(crate) segment: Offset,
    /// The byte position of the first corrupt batch in the segment.
    pub(crate) position: u32,
}

/// The current end and leader epochs of the segment that is being verified. The segment can grow
/// between two calls to the verifier.
pub(crate) struct Bounds<'a> {
    /// The number of bytes that the file must have.
    pub(crate) end: u32,
    /// The offset after the last record that the segment file must have.
    pub(crate) end_offset: Offset,
    pub(crate) epoch_of: &'a dyn Fn(Offset) -> Option<LeaderEpoch>,
}

/// A batch boundary: its position, and the lowest offset that the batch there may have.
#[derive(Clone, Copy)]
struct Boundary {
    position: u32,
    offset: Offset,
}

/// The state of a check of one segment's batches for corruption.
pub(crate) struct Verifier {
    base: Offset,
    /// The segment was compacted, so a batch may start above the end of its predecessor.
    has_gaps: bool,
    /// The stored index. After an invalid header, only its entries show where a batch starts.
    entries: Vec<IndexEntry>,
    /// The start of the batch that is being read, and of the one before it.
    batch: Boundary,
    previous: Boundary,
    /// The number of bytes of the current batch that were fed so far. The next field, `header`,
    /// collects the batch's header.
    fed: u32,
    header: [u8; BATCH_HEADER_BYTES],
    crc: crc32c::Digest,
    /// The index entry from which `chain`, the running checksum of batch headers, started. It is
    /// `None` if a batch since then was corrupt.
    chain_start: Option<usize>,
    chain: crc32c::Digest,
    next_entry: usize,
    /// The start of a corrupt range whose end is still to be found.
    corrupt_from: Option<Boundary>,
    /// An offset index rebuilt from the batches so far, if the check started at position 0 and all
    /// batches were intact.
    pub(crate) rebuilt: Option<SegmentIndex>,
    /// The corrupt ranges that were found and that the caller has not taken yet.
    pub(crate) found: Vec<Corruption>,
    /// Whether any intact batch has a record.
    pub(crate) has_records: bool,
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(bytes[at..at + 4].try_into().expect("4 bytes"))
}

impl Verifier {
    /// Starts at the last index entry at or before offset `from`.
    pub(crate) fn new(
        base: Offset,
        has_gaps: bool,
        entries: Vec<IndexEntry>,
        from: Offset,
    ) -> Self {
        assert!(base <= from, "the segment holds the offset");
        let start = Boundary { position: 0, offset: base };
        let mut verifier = Self {
            base,
            has_gaps,
            entries,
            batch: start,
            previous: start,
            fed: 0,
            header: [0; BATCH_HEADER_BYTES],
            crc: crc32c::Digest::default(),
            chain_start: None,
            chain: crc32c::Digest::default(),
            next_entry: 0,
            corrupt_from: None,
            rebuilt: Some(SegmentIndex::new()),
            found: Vec::new(),
            has_records: false,
        };
        let is_before = |entry: &IndexEntry| i64::from(entry.relative_offset) <= from.since(base);
        if let before @ 2.. = verifier.entries.partition_point(is_before) {
            verifier.restart_at(verifier.boundary_of(before - 1));
        }
        verifier
    }

    /// The position of the next byte to feed.
    pub(crate) fn position(&self) -> u32 {
        self.batch.position + self.fed
    }

    /// Every record below this offset was verified, or is in a corrupt range that was already
    /// reported.
    pub(crate) fn verified_to(&self) -> Offset {
        let unchained = self.chain_start.filter(|_| self.has_gaps).map(|at| self.boundary_of(at));
        self.corrupt_from.or(unchained).unwrap_or(self.batch).offset
    }

    /// Whether all batches so far were intact.
    pub(crate) fn is_intact(&self) -> bool {
        self.corrupt_from.is_none() && self.found.is_empty()
    }

    fn boundary_of(&self, entry: usize) -> Boundary {
        let IndexEntry { position, relative_offset, .. } = self.entries[entry];
        Boundary { position, offset: self.base.plus(relative_offset.into()) }
    }

    fn restart_at(&mut self, boundary: Boundary) {
        assert!(boundary.position > self.batch.position, "a pass only goes forward");
        (self.batch, self.previous, self.fed) = (boundary, boundary, 0);
        (self.chain_start, self.rebuilt) = (None, None);
    }

    /// Verifies the next bytes of the segment, which start at `position()`. After an invalid batch
    /// header it ignores the rest of `bytes`, and the caller continues at the new `position()`.
    pub(crate) fn feed(&mut self, mut bytes: &[u8], bounds: &Bounds<'_>) {
        assert!(self.position() as usize + bytes.len() <= bounds.end as usize, "written bytes");
        while !bytes.is_empty() {
            let fed = self.fed as usize;
            if fed < BATCH_HEADER_BYTES {
                let (piece, rest) = bytes.split_at(bytes.len().min(BATCH_HEADER_BYTES - fed));
                self.header[fed..fed + piece.len()].copy_from_slice(piece);
                (self.fed, bytes) = (self.fed + piece.len() as u32, rest);
                if fed + piece.len() < BATCH_HEADER_BYTES {
                    return;
                }
                self.crc = crc32c::Digest::default();
                self.crc.update(&self.header[CRC_COVERS_FROM..]);
            }
            let Some(header) = Header::of(&self.header).filter(|one| self.is_valid(one, bounds))
            else {
                return self.skip(bounds);
            };
            let (piece, rest) = bytes.split_at(bytes.len().min((header.bytes - self.fed) as usize));
            self.crc.update(piece);
            (self.fed, bytes) = (self.fed + piece.len() as u32, rest);
            if self.fed == header.bytes {
                self.end_batch(&header);
            }
        }
    }

    fn is_valid(&self, header: &Header, bounds: &Bounds<'_>) -> bool {
        let (base, due) = (header.base_offset, self.batch.offset);
        let epoch = LeaderEpoch(u32_at(&self.header, EPOCH_AT) as i32);
        self.header[MAGIC_AT] == 2
            && (BATCH_HEADER_BYTES as u32..=bounds.end - self.batch.position)
                .contains(&header.bytes)
            && (base == due || self.has_gaps && base > due)
            && (base..bounds.end_offset).contains(&header.last_offset)
            && (bounds.epoch_of)(base).is_none_or(|known| known == epoch)
    }

    fn end_batch(&mut self, header: &Header) {
        assert_eq!(self.fed, header.bytes, "the whole batch was fed");
        if self.crc.finish() == u32_at(&self.header, CRC_AT) {
            self.end_range(header.base_offset);
            self.has_records |= u32_at(&self.header, RECORD_COUNT_AT) > 0;
            self.check_chain();
            if let Some(index) = &mut self.rebuilt {
                let (offset, position) = (header.base_offset, self.batch.position);
                index.on_batch(self.base, offset, position, &self.header, header.max_timestamp);
            }
        } else {
            self.corrupt_from.get_or_insert(self.batch);
            (self.chain_start, self.rebuilt) = (None, None);
        }
        let position = self.batch.position + header.bytes;
        let next = Boundary { position, offset: header.last_offset.plus(1) };
        (self.previous, self.batch, self.fed) = (self.batch, next, 0);
    }

    /// Compares the running checksum of batch headers with the one in the index, at each index
    /// entry of a compacted segment. Offsets may be skipped there, so only this checksum reveals a
    /// corrupt base offset.
    fn check_chain(&mut self) {
        let position = self.batch.position;
        while self.entries.get(self.next_entry).is_some_and(|entry| entry.position < position) {
            self.next_entry += 1;
        }
        let at = self.next_entry;
        if self.has_gaps && self.entries.get(at).is_some_and(|entry| entry.position == position) {
            let start = self.chain_start.replace(at).filter(|start| start + 1 == at);
            let chain = std::mem::take(&mut self.chain).finish();
            if let Some(start) = start.filter(|_| chain != self.entries[at].header_chain) {
                (self.corrupt_from, self.rebuilt) = (Some(self.boundary_of(start)), None);
                self.end_range(self.boundary_of(at).offset);
            }
        }
        if self.has_gaps {
            self.chain.update(&self.header);
        }
    }

    fn end_range(&mut self, end: Offset) {
        if let Some(Boundary { position, offset }) = self.corrupt_from.take() {
            let offsets = offset..end.max(offset.plus(1));
            assert!(self.base <= offsets.start, "a range lies in its segment");
            self.found.push(Corruption { offsets, segment: self.base, position });
        }
    }

    /// Skips the current batch as corrupt, and continues at the next index entry or at the
    /// segment's end.
    pub(crate) fn skip(&mut self, bounds: &Bounds<'_>) {
        // In a compacted segment, the fault may be too high an offset in the previous batch.
        self.corrupt_from.get_or_insert(if self.has_gaps { self.previous } else { self.batch });
        let next = self.entries.partition_point(|entry| entry.position <= self.batch.position);
        let is_written = self.entries.get(next).is_some_and(|entry| entry.position < bounds.end);
        self.restart_at(match is_written {
            true => self.boundary_of(next),
            false => Boundary { position: bounds.end, offset: bounds.end_offset },
        });
    }

    /// Ends the check after the segment's last byte. If the file has lost its last batches, or part
    /// of one, that is recorded as corruption.
    pub(crate) fn finish(&mut self, bounds: &Bounds<'_>) {
        assert_eq!(self.position(), bounds.end, "all bytes were fed or skipped");
        if self.fed > 0 || self.batch.offset < bounds.end_offset {
            self.corrupt_from.get_or_insert(self.batch);
            self.rebuilt = None;
        }
        self.end_range(bounds.end_offset);
    }
}
