//! Divides a segment into intact batches and corrupt ranges. Recovery, the scrubber, the health
//! check, repairs and `weir inspect` all locate corruption with it.

use crate::StorageError;
use crate::log::index::SegmentIndex;
use crate::log::leader_epochs::LeaderEpochs;
use crate::log::segment::LogSegment;
use crate::log::source::Source;
use crate::log::verifier::{Head, MAGIC_AT};
use model::limits::BATCH_HEADER_BYTES;
use model::record_batch::CRC_COVERS_FROM;
use model::{LeaderEpoch, Offset, crc32c};
use std::ops::Range;

/// The end offset of a segment whose end is not known.
pub(crate) const OPEN_END: Offset = Offset(i64::MAX);
/// Consecutive batches of more bytes than this are not suspected to be the value of a record.
const EMBEDDED_BYTES_MAX: u32 = 1024 * 1024;

/// Consecutive batches of one segment that are not as they were written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Corruption {
    /// The offsets that may be unreadable. The range is never empty.
    pub offsets: Range<Offset>,
    /// The base offset of the segment.
    pub(crate) segment: Offset,
    /// The corrupt bytes. The range is empty if the file ends too early.
    pub(crate) positions: Range<u32>,
}

/// A part of a segment.
pub(crate) enum Piece {
    /// The positions of an intact batch.
    Intact(Range<u32>),
    /// Corrupt bytes. If they are one batch whose records are intact, its correct header follows.
    Corrupt(Corruption, Option<Head>),
}

/// A position in a segment, and what is known of the batches that must follow.
pub(crate) struct Scanner {
    base: Offset,
    /// The segment was compacted, so a batch may start above the end of its predecessor.
    has_gaps: bool,
    pub(crate) position: u32,
    /// The offsets that the rest of the segment must cover.
    pub(crate) offsets: Range<Offset>,
    /// The leader epochs, which are complete below `epochs_below`. Later epochs must only ascend.
    pub(crate) epochs: LeaderEpochs,
    pub(crate) epochs_below: Offset,
    pub(crate) last_epoch: LeaderEpoch,
    /// The segment's index, or an empty one.
    pub(crate) index: SegmentIndex,
    /// An index of the batches so far, if the scan started at position 0 and all were intact.
    pub(crate) rebuilt: Option<SegmentIndex>,
    /// In a compacted segment, the index has vouched for the base offsets below this position.
    chained_to: u32,
    /// The positions of batches with an unreliable base offset, and the right one if it is known.
    shifted: (Range<u32>, Option<Offset>),
}

pub(crate) async fn head_at(source: &mut Source, position: u32) -> Result<Head, StorageError> {
    let (mut head, mut filled) = (Head([0; BATCH_HEADER_BYTES]), 0);
    let mut rest = position..position.saturating_add(BATCH_HEADER_BYTES as u32);
    while let Some(piece) = source.next(&mut rest).await? {
        head.0[filled..][..piece.len()].copy_from_slice(&piece);
        filled += piece.len();
    }
    Ok(head)
}

/// Whether the bytes at `position` have the CRC in `head`, if they have its length.
async fn has_crc(source: &mut Source, position: u32, head: &Head) -> Result<bool, StorageError> {
    if !(BATCH_HEADER_BYTES as u32..=source.end.saturating_sub(position)).contains(&head.bytes()) {
        return Ok(false);
    }
    let mut crc = crc32c::Digest::default();
    crc.update(&head.0[CRC_COVERS_FROM..]);
    let mut rest = position + BATCH_HEADER_BYTES as u32..position + head.bytes();
    while let Some(piece) = source.next(&mut rest).await? {
        crc.update(&piece);
    }
    Ok(crc.finish() == head.crc())
}

impl Scanner {
    pub(crate) fn new(segment: &LogSegment, index: Option<SegmentIndex>) -> Self {
        Self {
            base: segment.base,
            has_gaps: segment.compacted.is_some(),
            position: 0,
            offsets: segment.base..OPEN_END,
            epochs: LeaderEpochs::default(),
            epochs_below: OPEN_END,
            last_epoch: LeaderEpoch(i32::MIN),
            index: index.unwrap_or_default(),
            rebuilt: Some(SegmentIndex::new()),
            chained_to: 0,
            shifted: (0..0, None),
        }
    }

    /// Continues at the batch with this position and offset.
    pub(crate) fn seek(&mut self, position: u32, offset: Offset) {
        assert!(self.position <= position && self.base <= offset, "a scan only goes forward");
        (self.position, self.offsets.start, self.rebuilt) = (position, offset, None);
    }

    /// The leader epoch that a batch at `offset` must have. `own` is the one that it claims.
    pub(crate) fn epoch_at(&self, offset: Offset, own: LeaderEpoch) -> LeaderEpoch {
        let known = self.epochs.epoch_of(offset).filter(|_| offset < self.epochs_below);
        known.unwrap_or(own.max(self.last_epoch))
    }

    /// Whether `head` is valid at `position`, after the offsets below `due`.
    fn fits(&self, source: &Source, (position, due): (u32, Offset), head: &Head) -> bool {
        head.fits(&(due..self.offsets.end), self.has_gaps, source.end.saturating_sub(position))
    }

    /// Passes the next part of the segment. Returns `None` once all its offsets are covered.
    pub(crate) async fn next(
        &mut self,
        source: &mut Source,
    ) -> Result<Option<Piece>, StorageError> {
        if self.offsets.is_empty() {
            return Ok(None);
        }
        match self.accept(source).await? {
            None => Box::pin(self.skip(source)).await.map(Some),
            intact => Ok(intact),
        }
    }

    /// Passes the next batch if it is intact.
    pub(crate) async fn accept(
        &mut self,
        source: &mut Source,
    ) -> Result<Option<Piece>, StorageError> {
        if self.has_gaps && self.position >= self.chained_to {
            Box::pin(self.check_offsets(source)).await?;
        }
        let (start, head) = (self.position, head_at(source, self.position).await?);
        let is_intact = self.fits(source, (start, self.offsets.start), &head)
            && head.epoch() == self.epoch_at(head.base(), head.epoch())
            && !self.shifted.0.contains(&start)
            && has_crc(source, start, &head).await?;
        if !is_intact {
            return Ok(None);
        }
        if let Some(index) = &mut self.rebuilt {
            index.on_batch(self.base, head.base(), start, &head.0, head.max_timestamp());
        }
        (self.position, self.offsets.start) = (start + head.bytes(), head.end());
        self.last_epoch = head.epoch();
        Ok(Some(Piece::Intact(start..self.position)))
    }

    /// Passes what `accept` has rejected, up to the next batch whose records are intact.
    pub(crate) async fn skip(&mut self, source: &mut Source) -> Result<Piece, StorageError> {
        assert!(!self.offsets.is_empty(), "a batch is missing");
        let (start, due) = (self.position, self.offsets.start);
        let head = head_at(source, start).await?;
        let shifted = Some(self.shifted.clone()).filter(|(range, _)| range.contains(&start));
        let claimed_end = start.saturating_add(head.bytes());
        let has_length = has_crc(source, start, &head).await?
            || head_at(source, claimed_end).await?.base() == head.end();
        let known_end = shifted.as_ref().map(|(range, _)| range.end);
        let found = self.resume(source, known_end.or(has_length.then_some(claimed_end))).await?;
        let (mut end, mut end_offset) = found.unwrap_or((source.end.max(start), self.offsets.end));
        let base = match shifted {
            Some((_, base)) => base,
            None if self.has_gaps => Some(head.base()),
            // A misdirected write also leaves batches with a valid CRC and another offset.
            None => ((head.base().0 ^ due.0).count_ones() <= 1).then_some(due),
        };
        let mut corrected = None;
        for (base, bytes) in base.into_iter().flat_map(|at| [(at, head.bytes()), (at, end - start)])
        {
            let own = head.with(base, bytes, self.epoch_at(base, head.epoch()));
            let may_be = own.fits(&(due..end_offset), self.has_gaps, end - start)
                && (base == head.base() || bytes == end - start);
            if may_be && has_crc(source, start, &own).await? {
                (corrected, end, end_offset) = (Some(own), start + bytes, own.end());
                self.last_epoch = own.epoch();
                break;
            }
        }
        self.seek(end, end_offset);
        let (offsets, positions) = (due..end_offset, start..end);
        Ok(Piece::Corrupt(Corruption { offsets, segment: self.base, positions }, corrected))
    }

    /// The position and offset of the first batch after the corrupt one, which may be known to end
    /// at `boundary`. A batch inside a record's value is recognized by a later one that overlaps it.
    pub(crate) async fn resume(
        &self,
        source: &mut Source,
        boundary: Option<u32>,
    ) -> Result<Option<(u32, Offset)>, StorageError> {
        let mut found = self.search(source, boundary.unwrap_or(self.position + 1)).await?;
        while let Some(first) = found.filter(|(at, _)| Some(*at) != boundary) {
            let (mut end, mut head) = (first, head_at(source, first.0).await?);
            while self.fits(source, end, &head) && end.0 - first.0 < EMBEDDED_BYTES_MAX {
                end = (end.0 + head.bytes(), head.end());
                head = head_at(source, end.0).await?;
            }
            match self.search(source, end.0).await? {
                Some(later) if later.0 > end.0 && later.1 < end.1 => found = Some(later),
                _ => break,
            }
        }
        Ok(found)
    }

    /// The first batch from position `from` on with a valid CRC and a later offset than is due.
    async fn search(
        &self,
        source: &mut Source,
        from: u32,
    ) -> Result<Option<(u32, Offset)>, StorageError> {
        assert!(from > self.position, "the search starts after the corrupt position");
        let later = self.offsets.start.plus(1)..self.offsets.end;
        let mut rest = from.saturating_add(MAGIC_AT as u32)..source.end;
        while let Some(piece) = source.next(&mut rest).await? {
            let first = rest.start - (piece.len() + MAGIC_AT) as u32;
            for (at, _) in (first..).zip(piece.iter()).filter(|(_, magic)| **magic == 2) {
                let head = head_at(source, at).await?;
                // The offsets of one segment fit into 32 bits, which rules out most random bytes.
                let is_near = || later.end < OPEN_END || head.base().since(later.start) < 1 << 32;
                if head.fits(&later, true, source.end - at)
                    && is_near()
                    && has_crc(source, at, &head).await?
                {
                    return Ok(Some((at, head.base())));
                }
            }
        }
        Ok(None)
    }

    /// Looks for a corrupt base offset at or after the current batch of a compacted segment, where
    /// a wrong one can lie in a gap. The index has a checksum of the headers of each interval.
    async fn check_offsets(&mut self, source: &mut Source) -> Result<(), StorageError> {
        assert!(self.has_gaps, "other segments have consecutive offsets");
        let (start, interval) = (self.position, self.index.interval_at(self.position));
        if let Some((end, chain)) = interval {
            let (mut heads, mut at, mut are_intact) = (Vec::new(), start, true);
            while at < end && are_intact {
                let head = head_at(source, at).await?;
                are_intact = has_crc(source, at, &head).await?;
                heads.push((at, head));
                at = at.saturating_add(head.bytes());
            }
            if are_intact && at == end {
                (self.chained_to, self.shifted) = (end, self.find_shifted(&heads, end, chain));
                return Ok(());
            }
        }
        // Without a checksum, either of two batches that overlap may be the corrupt one.
        let head = head_at(source, start).await?;
        if self.fits(source, (start, self.offsets.start), &head) {
            let next_at = start + head.bytes();
            let next = head_at(source, next_at).await?;
            let room = self.offsets.start..next.base();
            if next.base() < head.end()
                && head.before_flip().any(|own| own.fits(&room, true, u32::MAX))
                && has_crc(source, start, &head).await?
                && has_crc(source, next_at, &next).await?
            {
                self.shifted = (start..next_at + next.bytes(), None);
            }
        }
        Ok(())
    }

    /// The batches whose base offsets make `heads` differ from their checksum.
    fn find_shifted(
        &self,
        heads: &[(u32, Head)],
        end: u32,
        chain: u32,
    ) -> (Range<u32>, Option<Offset>) {
        assert!(!heads.is_empty(), "an index interval has a batch");
        let matches = |change: &dyn Fn(u32, Head) -> Head| {
            let mut digest = crc32c::Digest::default();
            heads.iter().for_each(|(at, head)| digest.update(&change(*at, *head).0));
            digest.finish() == chain
        };
        let with_epoch = |_, own: Head| {
            own.with(own.base(), own.bytes(), self.epoch_at(own.base(), own.epoch()))
        };
        if matches(&|_, own| own) || matches(&with_epoch) {
            return (0..0, None);
        }
        let mut due = self.offsets.start;
        for (number, (at, head)) in heads.iter().enumerate() {
            let room = due..heads.get(number + 1).map_or(self.offsets.end, |(_, next)| next.base());
            for other in head.before_flip().filter(|other| other.fits(&room, true, u32::MAX)) {
                if matches(&|place, own| if place == *at { other } else { own }) {
                    return (*at..at + head.bytes(), Some(other.base()));
                }
            }
            due = head.end();
        }
        (self.position..end, None)
    }
}
