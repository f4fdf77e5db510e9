//! Distinguishes corruption of the metadata log from a final write that a crash tore.
//!
//! A torn write was never acknowledged and can be truncated, whereas corrupt data may be committed.
//! Writes are appended and fsynced one at a time, so a torn write ends early or contains zeroed
//! sectors.

use model::record_batch::CRC_COVERS_FROM;
use model::{RecordBatch, crc32c};
use raft::LogEnd;

const SECTOR_BYTES: usize = 512;

/// Returns the number of bytes before the first batch with an invalid leader epoch, a field that
/// the checksum does not cover. The epoch may change only at a control batch (KIP-595).
pub(crate) fn valid_epoch_prefix_len(bytes: &[u8], begin: LogEnd) -> usize {
    let (mut rest, mut epoch) = (bytes, begin.epoch);
    while let Ok((batch, behind)) = RecordBatch::split_first(rest) {
        if batch.leader_epoch().0 != epoch && !batch.is_control() {
            return bytes.len() - rest.len();
        }
        (rest, epoch) = (behind, batch.leader_epoch().0);
    }
    bytes.len()
}

/// Whether a torn write explains the file's content after its `whole` valid bytes, whose records
/// end at `offset`.
pub(crate) fn is_torn(bytes: &[u8], whole: usize, offset: i64) -> bool {
    let rest = &bytes[whole..];
    let claimed = RecordBatch::total_bytes(rest).unwrap_or(0).max(CRC_COVERS_FROM);
    let first_sector = (SECTOR_BYTES - whole % SECTOR_BYTES).min(rest.len());
    let (first, others) = rest.split_at(first_sector);
    let is_zeroes = |piece: &[u8]| piece.iter().all(|byte| *byte == 0);
    let sectors = claimed.saturating_sub(first.len()).div_ceil(SECTOR_BYTES);
    // A base offset starts with zero bytes, so a short zeroed fragment may be intact.
    let lacks_first = is_zeroes(first) && !offset.to_be_bytes().starts_with(first);
    let lacks_sector = lacks_first || others.chunks(SECTOR_BYTES).take(sectors).any(is_zeroes);
    lacks_sector || claimed > rest.len() && !has_only_corrupt_length(rest)
}

/// Whether a batch that appears incomplete has only a corrupt length field: its checksum matches up
/// to the next batch or the end of the file.
fn has_only_corrupt_length(rest: &[u8]) -> bool {
    let number = |at: usize, bytes: usize| {
        Some(rest.get(at..at + bytes)?.iter().fold(0u64, |sum, byte| sum << 8 | u64::from(*byte)))
    };
    let (Some(base), Some(crc), Some(last)) = (number(0, 8), number(17, 4), number(23, 4)) else {
        return false;
    };
    let next = base.wrapping_add(last + 1);
    let ends = (CRC_COVERS_FROM..rest.len()).filter(|at| number(*at, 8) == Some(next));
    let has_crc = |end: usize| u64::from(crc32c::checksum(&rest[CRC_COVERS_FROM..end])) == crc;
    ends.chain([rest.len()]).any(has_crc)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::Log;
    use crate::{batches, voters};
    use wire::metadata_records::{FeatureLevelRecord, MetadataRecord};

    /// A control batch and three data batches, which span several sectors.
    fn file() -> Vec<u8> {
        let end = |offset| LogEnd { epoch: 6, offset };
        let level = FeatureLevelRecord { name: "x".repeat(500), feature_level: 1 };
        let record = [MetadataRecord::FeatureLevelRecord(level)];
        let others = (1..4).flat_map(|offset| batches::of_records(&record, end(offset)));
        batches::of_control(&[voters::version()], end(0)).into_iter().chain(others).collect()
    }

    /// Whether startup would classify these bytes as corrupt.
    fn is_corrupt(bytes: &[u8]) -> bool {
        let mut log = Log::default();
        let _ = log.append(&bytes[..valid_epoch_prefix_len(bytes, log.start())]);
        let whole = log.bytes().len();
        whole < bytes.len() && !is_torn(bytes, whole, log.end().offset)
    }

    #[test]
    fn every_bit_flip_is_detected_as_corruption() {
        let whole = file();
        assert!(!is_corrupt(&whole));
        for bit in 0..whole.len() * 8 {
            let mut bytes = whole.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(is_corrupt(&bytes), "byte {}, bit {}", bit / 8, bit % 8);
        }
    }

    #[test]
    fn torn_write_is_never_classified_as_corruption() {
        let whole = file();
        let write = RecordBatch::total_bytes(&whole).unwrap();
        for end in write..=whole.len() {
            for lost in 0..1 << whole.len().div_ceil(SECTOR_BYTES) {
                let mut bytes = whole[..end].to_vec();
                let is_lost = |at: &usize| lost & 1 << (at / SECTOR_BYTES) != 0;
                (write..end).filter(is_lost).for_each(|at| bytes[at] = 0);
                assert!(!is_corrupt(&bytes), "up to {end}, without the sectors {lost:b}");
            }
        }
    }
}
