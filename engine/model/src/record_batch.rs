//! The v2 record batch: a view of its header, the validation of produced batches, the base offset
//! and leader epoch that a broker sets, and a builder.

use crate::limits::{
    BATCH_HEADER_BYTES, BATCH_LENGTH_PREFIX_BYTES, DECOMPRESSED_BYTES_MAX, RECORD_BYTES_MIN,
};
use crate::record::Records;
use crate::rest::at_once;
use crate::{BatchError, Compression, LeaderEpoch, Offset, Producer, ProducerId, crc32c};

/// The position of the first byte that the CRC covers, which is the attributes field.
pub const CRC_COVERS_FROM: usize = 21;
pub(crate) const TIMESTAMP_TYPE_BIT: u16 = 1 << 3;
pub(crate) const TRANSACTIONAL_BIT: u16 = 1 << 4;
const CONTROL_BIT: u16 = 1 << 5;
pub(crate) const DELETE_HORIZON_BIT: u16 = 1 << 6;

/// A view of one complete batch. Invariant: it has a full header, and its size matches its length
/// field.
#[derive(Clone, Copy)]
pub struct RecordBatch<'a> {
    bytes: &'a [u8],
}

impl<'a> RecordBatch<'a> {
    /// Splits `bytes` into the first batch and the remainder. It checks only the length and the
    /// magic.
    ///
    /// # Errors
    /// The length or the magic is invalid. `Length` also covers an incomplete batch, which may end
    /// a fetch response.
    pub fn split_first(bytes: &'a [u8]) -> Result<(Self, &'a [u8]), BatchError> {
        let total = Self::total_bytes(bytes).ok_or(BatchError::Length)?;
        if bytes.len() < total || total < BATCH_HEADER_BYTES {
            return Err(BatchError::Length);
        }
        let (batch, rest) = bytes.split_at(total);
        if batch[16] != 2 {
            return Err(if batch[16] < 2 { BatchError::OldMagic } else { BatchError::Magic });
        }
        Ok((Self { bytes: batch }, rest))
    }

    /// Whether the bytes start with a message set from before Kafka 0.11. Its magic is at the same
    /// position, but it can be shorter than a batch header.
    #[must_use]
    pub fn is_of_old_format(bytes: &[u8]) -> bool {
        bytes.get(16).is_some_and(|&magic| magic < 2)
    }

    /// The total size of a batch according to the length field in its first 12 bytes. Returns
    /// `None` if `prefix` is shorter or the length is negative.
    #[must_use]
    pub fn total_bytes(prefix: &[u8]) -> Option<usize> {
        // Every scan of batches needs their lengths, so it passes through here.
        crate::visits::record();
        let length = i32::from_be_bytes(prefix.get(8..12)?.try_into().expect("4 bytes"));
        usize::try_from(length).ok()?.checked_add(BATCH_LENGTH_PREFIX_BYTES)
    }

    /// Validates a partition's single batch in a produce request, using only its header and CRC. It
    /// does not decode records, because this is the broker's hot path.
    ///
    /// # Errors
    /// The first check that fails.
    pub fn validate_produced(bytes: &'a [u8], bytes_max: usize) -> Result<Self, BatchError> {
        if bytes.is_empty() {
            return Err(BatchError::NotOne);
        }
        if bytes.len() < BATCH_HEADER_BYTES {
            let old = Self::is_of_old_format(bytes);
            return Err(if old { BatchError::OldMagic } else { BatchError::Length });
        }
        if bytes[16] < 2 {
            return Err(BatchError::OldMagic);
        }
        if Self::total_bytes(bytes).is_some_and(|total| total > bytes.len()) {
            // The batch is incomplete.
            return Err(BatchError::NotOne);
        }
        let (batch, rest) = Self::split_first(bytes)?;
        if !rest.is_empty() {
            let is_another = Self::split_first(rest).is_ok();
            return Err(if is_another { BatchError::NotOne } else { BatchError::Length });
        }
        if bytes.len() > bytes_max {
            return Err(BatchError::TooLarge);
        }
        if !batch.crc_matches() {
            return Err(BatchError::Crc);
        }
        batch.check_header()?;
        Ok(batch)
    }

    fn check_header(self) -> Result<(), BatchError> {
        let attributes = self.attributes();
        if self.base_offset() != Offset::ZERO
            || attributes & (CONTROL_BIT | DELETE_HORIZON_BIT) != 0
        {
            return Err(BatchError::ReservedField);
        }
        if attributes & TIMESTAMP_TYPE_BIT != 0 {
            return Err(BatchError::TimestampType);
        }
        let Some(codec) = Compression::from_bits(attributes & 7) else {
            return Err(BatchError::Codec);
        };
        let count = self.record_count();
        if count < 1 || self.last_offset_delta() != count - 1 {
            return Err(BatchError::Count);
        }
        let body = self.bytes.len() - BATCH_HEADER_BYTES;
        // For a compressed batch, the decompression limit bounds the record count.
        let room = if codec == Compression::None { body } else { DECOMPRESSED_BYTES_MAX };
        if (count as usize).saturating_mul(RECORD_BYTES_MIN) > room {
            return Err(BatchError::Count);
        }
        let idempotent = self.producer_id() >= 0;
        let sequenced = self.producer_epoch() >= 0 && self.base_sequence() >= 0;
        // Without a producer id, the epoch and sequence are ignored, because kafkajs sends zeroes.
        if idempotent && !sequenced || attributes & TRANSACTIONAL_BIT != 0 && !idempotent {
            return Err(BatchError::Producer);
        }
        Ok(())
    }

    /// All bytes, header included.
    #[must_use]
    pub fn bytes(self) -> &'a [u8] {
        self.bytes
    }

    /// Whether the CRC field equals the CRC-32C from the attributes to the end.
    #[must_use]
    pub fn crc_matches(self) -> bool {
        self.u32_at(17) == crc32c::checksum(&self.bytes[CRC_COVERS_FROM..])
    }

    /// Offset of the first record.
    #[must_use]
    pub fn base_offset(self) -> Offset {
        Offset(self.i64_at(0))
    }

    /// The last offset of the batch. Compaction preserves it even if it removes the last record.
    #[must_use]
    pub fn last_offset(self) -> Offset {
        Offset(self.base_offset().0.saturating_add(i64::from(self.last_offset_delta())))
    }

    /// The epoch of the leader that appended the batch (KIP-101).
    #[must_use]
    pub fn leader_epoch(self) -> LeaderEpoch {
        LeaderEpoch(self.i32_at(12))
    }

    /// Bits 0-2 codec, 3 log-append time, 4 transactional, 5 control, 6 delete horizon.
    #[must_use]
    pub fn attributes(self) -> u16 {
        u16::from_be_bytes([self.bytes[21], self.bytes[22]])
    }

    /// The codec; `None` if the number is unknown.
    #[must_use]
    pub fn compression(self) -> Option<Compression> {
        Compression::from_bits(self.attributes() & 7)
    }

    /// Whether the timestamp type is `LogAppendTime` (attribute bit 3).
    #[must_use]
    pub fn is_log_append_time(self) -> bool {
        self.attributes() & TIMESTAMP_TYPE_BIT != 0
    }

    /// Whether its records are part of a transaction (attribute bit 4).
    #[must_use]
    pub fn is_transactional(self) -> bool {
        self.attributes() & TRANSACTIONAL_BIT != 0
    }

    /// Whether this is a control batch (attribute bit 5).
    #[must_use]
    pub fn is_control(self) -> bool {
        self.attributes() & CONTROL_BIT != 0
    }

    /// The time until which compaction retains the batch's tombstones or marker, in milliseconds
    /// since the Unix epoch, if it has been set (attribute bit 6).
    #[must_use]
    pub fn delete_horizon(self) -> Option<i64> {
        (self.attributes() & DELETE_HORIZON_BIT != 0).then(|| self.base_timestamp())
    }

    /// The batch's producer id and epoch, if the producer is idempotent.
    #[must_use]
    pub fn producer(self) -> Option<Producer> {
        let id = ProducerId(self.producer_id());
        (id.0 >= 0).then(|| Producer { id, epoch: self.producer_epoch() })
    }

    /// The sequence number of the last record, which wraps to 0 after `i32::MAX`.
    #[must_use]
    pub fn last_sequence(self) -> i32 {
        crate::ids::sequence_after(self.base_sequence(), self.last_offset_delta())
    }

    /// The last offset minus the base offset.
    #[must_use]
    pub fn last_offset_delta(self) -> i32 {
        self.i32_at(23)
    }

    /// The timestamp to which record deltas are added, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn base_timestamp(self) -> i64 {
        self.i64_at(27)
    }

    /// Largest timestamp of its records, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn max_timestamp(self) -> i64 {
        self.i64_at(35)
    }

    /// The producer id (KIP-98), or -1 for none.
    #[must_use]
    pub fn producer_id(self) -> i64 {
        self.i64_at(43)
    }

    /// The producer epoch, or -1 for none.
    #[must_use]
    pub fn producer_epoch(self) -> i16 {
        i16::from_be_bytes([self.bytes[51], self.bytes[52]])
    }

    /// Sequence number of the first record, -1 for none.
    #[must_use]
    pub fn base_sequence(self) -> i32 {
        self.i32_at(53)
    }

    /// The number of records in the batch.
    #[must_use]
    pub fn record_count(self) -> i32 {
        self.i32_at(57)
    }

    /// Whether the batch is *filler*: it only covers an offset gap, as `BatchBuilder::gap` does.
    #[must_use]
    pub fn is_filler(self) -> bool {
        self.record_count() == 0 && self.producer_id() < 0 && self.max_timestamp() < 0
    }

    /// The encoded records, which may be compressed.
    #[must_use]
    pub fn body(self) -> &'a [u8] {
        &self.bytes[BATCH_HEADER_BYTES..]
    }

    /// Iterates the records, decompressing them into `scratch` if necessary.
    ///
    /// # Errors
    /// `Count` for a negative record count, `Codec` for an unknown codec, `Records` for malformed
    /// compressed data, and `Unpacked` if the output exceeds the limit.
    pub fn records<'s>(self, scratch: &'s mut Vec<u8>) -> Result<Records<'s>, BatchError>
    where
        'a: 's,
    {
        at_once(self.records_yielding(scratch, &mut async || ()))
    }

    /// Like `records`, but calls `yield_now` during decompression.
    ///
    /// # Errors
    /// As for `records`.
    pub async fn records_yielding<'s>(
        self,
        scratch: &'s mut Vec<u8>,
        yield_now: &mut impl AsyncFnMut(),
    ) -> Result<Records<'s>, BatchError>
    where
        'a: 's,
    {
        let count = usize::try_from(self.record_count()).map_err(|_| BatchError::Count)?;
        match self.compression().ok_or(BatchError::Codec)? {
            Compression::None => Ok(Records::new(self.body(), count)),
            codec => {
                scratch.clear();
                codec.decompress_yielding(self.body(), scratch, yield_now).await?;
                Ok(Records::new(scratch, count))
            }
        }
    }

    /// Whether all its records can be read; `scratch` is used to decompress.
    pub fn is_readable(self, scratch: &mut Vec<u8>) -> bool {
        at_once(self.readable_yielding(scratch, &mut async || ())).is_some()
    }

    /// Returns the records if all of them decode and lie within the batch's offsets.
    pub async fn readable_yielding<'s>(
        self,
        scratch: &'s mut Vec<u8>,
        yield_now: &mut impl AsyncFnMut(),
    ) -> Option<Records<'s>>
    where
        'a: 's,
    {
        let last = self.last_offset_delta();
        let records = self.records_yielding(scratch, yield_now).await.ok()?;
        for (number, record) in records.clone().enumerate() {
            if !(0..=last).contains(&record.ok()?.offset_delta) {
                return None;
            }
            if number % RECORDS_PER_YIELD == 0 {
                yield_now().await;
            }
        }
        Some(records)
    }

    fn i64_at(self, at: usize) -> i64 {
        i64::from_be_bytes(self.bytes[at..at + 8].try_into().expect("8 bytes"))
    }

    fn i32_at(self, at: usize) -> i32 {
        i32::from_be_bytes(self.bytes[at..at + 4].try_into().expect("4 bytes"))
    }

    fn u32_at(self, at: usize) -> u32 {
        self.i32_at(at) as u32
    }
}

/// The first 16 bytes of a stored batch: the assigned base offset, the original length and the
/// leader epoch. The CRC covers none of them.
#[must_use]
pub fn stored_prefix(batch: RecordBatch<'_>, base: Offset, epoch: LeaderEpoch) -> [u8; 16] {
    let mut prefix = [0; 16];
    prefix[..8].copy_from_slice(&base.0.to_be_bytes());
    prefix[8..12].copy_from_slice(&batch.bytes[8..12]);
    prefix[12..].copy_from_slice(&epoch.0.to_be_bytes());
    prefix
}

/// The number of records processed between yields.
pub(crate) const RECORDS_PER_YIELD: usize = 1024;
/// The buffer capacity that the builder retains between batches.
const BYTES_KEPT: usize = 2 * 1024 * 1024;

/// Writes batches, one after another, into a buffer that is reused: no allocation per record.
///
/// Use: `begin`, `push` each record, `finish`; the batch is then `bytes()`.
#[derive(Default)]
pub struct BatchBuilder {
    bytes: Vec<u8>,
    packed: Vec<u8>,
    base_timestamp: i64,
    max_timestamp: i64,
    count: i32,
    stamp: ProducerFields,
}

/// The producer fields and attribute bits of the batch being built.
#[derive(Clone, Copy, Debug)]
struct ProducerFields {
    producer: Producer,
    base_sequence: i32,
    bits: u16,
}

impl Default for ProducerFields {
    fn default() -> Self {
        let no_producer = Producer { id: ProducerId(-1), epoch: -1 };
        Self { producer: no_producer, base_sequence: -1, bits: 0 }
    }
}

impl BatchBuilder {
    /// Starts an empty batch whose first timestamp is `base_timestamp` (ms since the Unix epoch).
    pub fn begin(&mut self, base_timestamp: i64) {
        self.bytes.clear();
        // Release the memory of an unusually large batch.
        self.bytes.shrink_to(BYTES_KEPT);
        self.packed.shrink_to(BYTES_KEPT);
        self.bytes.resize(BATCH_HEADER_BYTES, 0);
        self.base_timestamp = base_timestamp;
        self.max_timestamp = base_timestamp;
        self.count = 0;
        self.stamp = ProducerFields::default();
    }

    /// Sets the producer of the current batch. `base_sequence` is -1 for the broker's own
    /// transactional records.
    pub fn set_producer(&mut self, producer: Producer, base_sequence: i32, transactional: bool) {
        let bits = if transactional { TRANSACTIONAL_BIT } else { 0 };
        self.stamp = ProducerFields { producer, base_sequence, bits };
    }

    /// Marks the current batch as a control batch.
    pub fn set_control(&mut self) {
        self.stamp.bits |= CONTROL_BIT;
    }

    /// Adds a record; `headers` are (key, value) pairs.
    pub fn push(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[(&str, Option<&[u8]>)],
    ) {
        let delta = timestamp - self.base_timestamp;
        self.max_timestamp = self.max_timestamp.max(timestamp);
        crate::record::put_record(&mut self.bytes, delta, self.count, key, value, headers);
        self.count += 1;
    }

    /// The number of records added so far.
    #[must_use]
    pub fn record_count(&self) -> i32 {
        self.count
    }

    /// The current uncompressed size, including the header.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether no record was added.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Builds an empty batch that covers this number of offsets, to fill a gap that compaction
    /// left.
    pub fn gap(&mut self, offsets: i32) -> &[u8] {
        assert!(offsets > 0, "a gap has offsets");
        const NO_TIMESTAMP: i64 = -1;
        self.begin(NO_TIMESTAMP);
        self.seal(Compression::None, offsets - 1)
    }

    /// Compresses the records and fills in the header; the batch is what `bytes` then returns.
    pub fn finish(&mut self, codec: Compression) -> &[u8] {
        assert!(self.count > 0, "a batch has at least one record");
        if codec != Compression::None {
            self.packed.clear();
            codec.compress(&self.bytes[BATCH_HEADER_BYTES..], &mut self.packed);
            self.bytes.truncate(BATCH_HEADER_BYTES);
            self.bytes.extend_from_slice(&self.packed);
        }
        self.seal(codec, self.count - 1)
    }

    fn seal(&mut self, codec: Compression, last_offset_delta: i32) -> &[u8] {
        let length = (self.bytes.len() - BATCH_LENGTH_PREFIX_BYTES) as i32;
        let header = &mut self.bytes[..BATCH_HEADER_BYTES];
        header[8..12].copy_from_slice(&length.to_be_bytes());
        header[12..16].copy_from_slice(&(-1i32).to_be_bytes());
        header[16] = 2;
        let ProducerFields { producer, base_sequence, bits } = self.stamp;
        header[21..23].copy_from_slice(&(codec as u16 | bits).to_be_bytes());
        header[23..27].copy_from_slice(&last_offset_delta.to_be_bytes());
        header[27..35].copy_from_slice(&self.base_timestamp.to_be_bytes());
        header[35..43].copy_from_slice(&self.max_timestamp.to_be_bytes());
        header[43..51].copy_from_slice(&producer.id.0.to_be_bytes());
        header[51..53].copy_from_slice(&producer.epoch.to_be_bytes());
        header[53..57].copy_from_slice(&base_sequence.to_be_bytes());
        header[57..61].copy_from_slice(&self.count.to_be_bytes());
        let crc = crc32c::checksum(&self.bytes[CRC_COVERS_FROM..]);
        self.bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        &self.bytes
    }

    /// The finished batch.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the finished batch without copying it, and begins an empty one in `buffer`.
    pub fn take_bytes(&mut self, buffer: Vec<u8>) -> Vec<u8> {
        let finished = std::mem::replace(&mut self.bytes, buffer);
        self.begin(0);
        finished
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(codec: Compression, records: i32) -> Vec<u8> {
        let mut builder = BatchBuilder::default();
        builder.begin(1_000);
        for index in 0..records {
            let value = vec![index as u8; 100];
            let headers = [("h", Some(&b"v"[..])), ("none", None)];
            builder.push(1_000 + i64::from(index), Some(b"key"), Some(&value), &headers);
        }
        builder.finish(codec).to_vec()
    }

    fn sealed(mut bytes: Vec<u8>, edit: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
        edit(&mut bytes);
        let crc = crc32c::checksum(&bytes[CRC_COVERS_FROM..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    #[test]
    fn built_batches_validate_and_read_back() {
        for codec in Compression::ALL {
            let bytes = batch(codec, 10);
            let view = RecordBatch::validate_produced(&bytes, 1 << 20).unwrap();
            assert_eq!(view.record_count(), 10);
            assert_eq!(view.max_timestamp(), 1_009);
            let mut scratch = Vec::new();
            let records: Vec<_> = view.records(&mut scratch).unwrap().map(|r| r.unwrap()).collect();
            assert_eq!(records.len(), 10);
            assert_eq!(records[3].key, Some(&b"key"[..]));
            assert_eq!(records[3].value, Some(&[3u8; 100][..]));
            assert_eq!((records[3].offset_delta, records[3].timestamp_delta), (3, 3));
            let headers: Vec<_> = records[3].headers().map(|h| h.unwrap()).collect();
            assert_eq!(headers, [(&b"h"[..], Some(&b"v"[..])), (&b"none"[..], None)]);
        }
    }

    #[test]
    fn each_invalid_batch_field_has_its_error() {
        let good = batch(Compression::None, 3);
        let verdict = |bytes: Vec<u8>| RecordBatch::validate_produced(&bytes, 4096).err();
        assert_eq!(verdict(good.clone()), None);
        let mut flipped = good.clone();
        *flipped.last_mut().unwrap() ^= 1;
        assert_eq!(verdict(flipped), Some(BatchError::Crc));
        assert_eq!(verdict(good[..good.len() - 1].to_vec()), Some(BatchError::NotOne));
        assert_eq!(verdict([&good[..], b"x"].concat()), Some(BatchError::Length));
        assert_eq!(verdict(good[..30].to_vec()), Some(BatchError::Length));
        let edits: [(&str, usize, u8, BatchError); 9] = [
            ("base offset", 7, 1, BatchError::ReservedField),
            ("magic 1", 16, 1, BatchError::OldMagic),
            ("magic 3", 16, 3, BatchError::Magic),
            ("control bit", 22, 1 << 5, BatchError::ReservedField),
            ("log append time", 22, 1 << 3, BatchError::TimestampType),
            ("codec 5", 22, 5, BatchError::Codec),
            ("last offset delta", 26, 7, BatchError::Count),
            ("count", 60, 200, BatchError::Count),
            ("producer id without sequence", 43, 0, BatchError::Producer),
        ];
        for (what, at, byte, expected) in edits {
            let edited = sealed(good.clone(), |b| b[at] = byte);
            assert_eq!(verdict(edited), Some(expected), "{what}");
        }
        // Both counts agree, but claim more records than the bytes could hold.
        let lie = sealed(good.clone(), |b| {
            b[23..27].copy_from_slice(&999_999i32.to_be_bytes());
            b[57..61].copy_from_slice(&1_000_000i32.to_be_bytes());
        });
        assert_eq!(verdict(lie), Some(BatchError::Count));
        assert_eq!(
            RecordBatch::validate_produced(&good, good.len() - 1).err(),
            Some(BatchError::TooLarge)
        );
    }

    #[test]
    fn setting_the_base_offset_and_leader_epoch_keeps_the_batch_crc_valid() {
        let mut bytes = batch(Compression::Lz4, 5);
        let prefix =
            stored_prefix(RecordBatch::split_first(&bytes).unwrap().0, Offset(77), LeaderEpoch(4));
        bytes[..16].copy_from_slice(&prefix);
        let (stored, _) = RecordBatch::split_first(&bytes).unwrap();
        assert!(stored.crc_matches());
        assert_eq!((stored.base_offset(), stored.last_offset()), (Offset(77), Offset(81)));
        assert_eq!(stored.leader_epoch(), LeaderEpoch(4));
    }

    #[test]
    fn mutated_batches_never_cause_a_panic() {
        let mut state = 0x9e37_79b9_7f4a_7c15u64;
        let good = batch(Compression::None, 3);
        for _ in 0..20_000 {
            let mut bytes = good.clone();
            for _ in 0..3 {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                let at = (state >> 33) as usize % bytes.len();
                bytes[at] = (state >> 20) as u8;
            }
            bytes.truncate((state >> 40) as usize % (bytes.len() + 1));
            let _ = RecordBatch::validate_produced(&bytes, 1 << 20);
            if let Ok((view, _)) = RecordBatch::split_first(&bytes) {
                let mut scratch = Vec::new();
                if let Ok(records) = view.records(&mut scratch) {
                    for record in records {
                        let Ok(record) = record else { break };
                        record.headers().for_each(drop);
                    }
                }
            }
        }
    }
}
