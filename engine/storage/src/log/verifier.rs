//! The rules for a valid batch of a segment, and a check of streamed bytes by them. It does no I/O.
//!
//! A batch's CRC covers all but its offset, length, leader epoch and magic byte. Those are checked
//! against the preceding batch and the known leader epochs.

use model::limits::BATCH_HEADER_BYTES;
use model::record_batch::CRC_COVERS_FROM;
use model::{LeaderEpoch, Offset, crc32c};
use std::ops::Range;

pub(crate) const MAGIC_AT: usize = 16;

/// The bytes at which a batch header is expected. They may be anything.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Head(pub(crate) [u8; BATCH_HEADER_BYTES]);

impl Head {
    fn number<const N: usize>(&self, at: usize) -> [u8; N] {
        self.0[at..at + N].try_into().expect("the field is in the header")
    }

    pub(crate) fn base(&self) -> Offset {
        Offset(i64::from_be_bytes(self.number(0)))
    }

    /// The offset after the batch.
    pub(crate) fn end(&self) -> Offset {
        Offset(self.base().0.saturating_add(i64::from(i32::from_be_bytes(self.number(23))) + 1))
    }

    pub(crate) fn bytes(&self) -> u32 {
        u32::from_be_bytes(self.number(8)).saturating_add(12)
    }

    pub(crate) fn epoch(&self) -> LeaderEpoch {
        LeaderEpoch(i32::from_be_bytes(self.number(12)))
    }

    pub(crate) fn crc(&self) -> u32 {
        u32::from_be_bytes(self.number(17))
    }

    pub(crate) fn max_timestamp(&self) -> i64 {
        i64::from_be_bytes(self.number(35))
    }

    /// Whether a batch with this header can be the first of `offsets`, and fits into `room` bytes.
    /// With `has_gaps`, as in a compacted segment, it may start later.
    pub(crate) fn fits(&self, offsets: &Range<Offset>, has_gaps: bool, room: u32) -> bool {
        let (base, end) = (self.base(), self.end());
        self.0[MAGIC_AT] == 2
            && (BATCH_HEADER_BYTES as u32..=room).contains(&self.bytes())
            && (base == offsets.start || has_gaps && base > offsets.start)
            && (base < end && end <= offsets.end)
    }

    /// This header with other values in the fields that the CRC does not cover.
    pub(crate) fn with(mut self, base: Offset, bytes: u32, epoch: LeaderEpoch) -> Self {
        self.0[..8].copy_from_slice(&base.0.to_be_bytes());
        self.0[8..12].copy_from_slice(&bytes.saturating_sub(12).to_be_bytes());
        self.0[12..MAGIC_AT].copy_from_slice(&epoch.0.to_be_bytes());
        self.0[MAGIC_AT] = 2;
        self
    }

    /// The headers from which one flipped bit of the base offset leads to this one.
    pub(crate) fn before_flip(self) -> impl Iterator<Item = Self> {
        (0..64)
            .map(move |bit| self.with(Offset(self.base().0 ^ 1 << bit), self.bytes(), self.epoch()))
    }
}

/// Checks that bytes, fed in pieces of any size, are consecutive batches of one leader epoch.
pub(crate) struct Verifier {
    /// The offsets and the bytes that must still come, from the current batch on.
    offsets: Range<Offset>,
    room: u32,
    epoch: LeaderEpoch,
    /// The number of bytes of the current batch that were fed so far.
    fed: usize,
    head: Head,
    crc: crc32c::Digest,
}

impl Verifier {
    pub(crate) fn new(offsets: Range<Offset>, room: u32, epoch: LeaderEpoch) -> Self {
        assert!(!offsets.is_empty() && room > 0, "there is a batch to verify");
        let (head, crc) = (Head([0; BATCH_HEADER_BYTES]), crc32c::Digest::default());
        Self { offsets, room, epoch, fed: 0, head, crc }
    }

    /// Verifies the next bytes.
    pub(crate) fn feed(&mut self, mut bytes: &[u8]) -> bool {
        assert!(self.fed + bytes.len() <= self.room as usize, "only the expected bytes are fed");
        while !bytes.is_empty() {
            if self.fed < BATCH_HEADER_BYTES {
                let (piece, rest) = bytes.split_at(bytes.len().min(BATCH_HEADER_BYTES - self.fed));
                self.head.0[self.fed..][..piece.len()].copy_from_slice(piece);
                (self.fed, bytes) = (self.fed + piece.len(), rest);
                if self.fed < BATCH_HEADER_BYTES {
                    return self.room as usize >= BATCH_HEADER_BYTES;
                }
                self.crc = crc32c::Digest::default();
                self.crc.update(&self.head.0[CRC_COVERS_FROM..]);
            }
            if !self.head.fits(&self.offsets, false, self.room) || self.head.epoch() != self.epoch {
                return false;
            }
            let total = self.head.bytes();
            let (piece, rest) = bytes.split_at(bytes.len().min(total as usize - self.fed));
            self.crc.update(piece);
            (self.fed, bytes) = (self.fed + piece.len(), rest);
            if self.fed == total as usize {
                if self.crc.finish() != self.head.crc() {
                    return false;
                }
                (self.offsets.start, self.room, self.fed) = (self.head.end(), self.room - total, 0);
            }
        }
        self.room > 0 || self.offsets.is_empty()
    }
}
