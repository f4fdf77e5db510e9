//! Verifies the checksums of all records of a batch at once, without reading their payloads again.

use crate::load::crc::{KnownPayload, derive_batch_crc};
use crate::load::envelope::Enveloped;
use model::record::Records;
use model::record_batch::CRC_COVERS_FROM;
use model::{Compression, RecordBatch};

/// Whether every record of a batch with a valid CRC matches the checksum in its envelope. After
/// `false`, the caller must check each record, because one may be corrupt, or the batch may be
/// compressed or otherwise unsuited to this method.
///
/// Each envelope states the CRC of its payload, and the batch's CRC follows from those and from the
/// bytes between the payloads. If one record differs from its envelope, the derived CRC differs
/// from the actual one. Several corrupt records cancel out with a probability of about 2^-32, with
/// which a record's own checksum also misses random corruption.
pub(super) fn all_records_are_intact(batch: RecordBatch<'_>) -> bool {
    let count = usize::try_from(batch.record_count());
    let (Some(Compression::None), Ok(count)) = (batch.compression(), count) else { return false };
    let bytes = batch.bytes();
    let payloads = Records::new(batch.body(), count).map(|record| {
        let (payload, crc) = Enveloped::of(record.ok()?)?.stated_payload();
        let position = payload.as_ptr().addr().checked_sub(bytes.as_ptr().addr())?;
        Some(KnownPayload { position, bytes: payload.len(), crc })
    });
    let derived = derive_batch_crc(bytes, payloads);
    derived.is_some_and(|crc| bytes[..CRC_COVERS_FROM].ends_with(&crc.to_be_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::envelope::{ENVELOPE_BYTES, Envelope, HEADER, scramble};
    use model::{BatchBuilder, crc32c};
    use runtime::clock::Nanos;
    use runtime::random::Random;

    const VALUE_BYTES: usize = 300;

    fn envelope(sequence: u64) -> Envelope {
        Envelope { run: 7, producer: 3, sequence, planned: Nanos(99) }
    }

    fn value(sequence: u64) -> Vec<u8> {
        let mut value = vec![0; VALUE_BYTES];
        Random::new(sequence).fill(&mut value);
        let payload_crc = crc32c::checksum(&value[ENVELOPE_BYTES..]);
        envelope(sequence).write(&mut value, payload_crc);
        value
    }

    /// Builds a batch with a valid CRC, as a broker does that rewrites a batch, and verifies it.
    fn is_intact(values: &[Vec<u8>], header: Option<&[u8]>) -> bool {
        let mut builder = BatchBuilder::default();
        builder.begin(0);
        let headers = header.map(|header| (HEADER, Some(header)));
        values.iter().for_each(|v| builder.push(0, Some(b"key"), Some(v), headers.as_slice()));
        let (batch, _) = RecordBatch::split_first(builder.finish(Compression::None)).unwrap();
        assert!(batch.crc_matches());
        all_records_are_intact(batch)
    }

    #[test]
    fn every_changed_byte_of_a_value_is_detected_under_a_valid_batch_crc() {
        let mut values = [0, 1, 2].map(value);
        scramble(&mut values[1]);
        assert!(is_intact(&values, None));
        for at in 0..values.len() * VALUE_BYTES {
            let mut corrupt = values.clone();
            corrupt[at / VALUE_BYTES][at % VALUE_BYTES] ^= 1 << (at % 8);
            assert!(!is_intact(&corrupt, None), "byte {at}");
        }
    }

    #[test]
    fn equal_changes_in_two_records_do_not_cancel_out() {
        let [mut first, mut second] = [0, 1].map(value);
        first[ENVELOPE_BYTES..].swap_with_slice(&mut second[ENVELOPE_BYTES..]);
        assert!(!is_intact(&[first, second], None));
    }

    #[test]
    fn envelope_in_a_header_covers_the_whole_value() {
        let mut values = [vec![b'x'; VALUE_BYTES]];
        let header = envelope(0).header_for(Some(&values[0]));
        assert!(is_intact(&values, Some(&header)));
        values[0][0] = b'y';
        assert!(!is_intact(&values, Some(&header)));
    }
}
