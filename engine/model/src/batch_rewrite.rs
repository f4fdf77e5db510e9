//! Rewrites produced batches with another codec (`compression.type`) or the broker's timestamp
//! (`LogAppendTime`). The other fields are preserved, and the CRC is recomputed.

use crate::limits::{BATCH_HEADER_BYTES, DECOMPRESSED_BYTES_MAX};
use crate::record_batch::{CRC_COVERS_FROM, RecordBatch, TIMESTAMP_TYPE_BIT};
use crate::{BatchError, Compression, crc32c};

/// A request may expand by this factor, and by `DECOMPRESSED_BYTES_MAX` in addition.
const ORDINARY_EXPANSION: usize = 100;

/// The changes to apply to a batch.
#[derive(Clone, Copy, Debug, Default)]
pub struct BatchChanges {
    /// The codec in which the records are stored.
    pub codec: Option<Compression>,
    /// The log append time for all records, in milliseconds since the Unix epoch.
    pub append_time: Option<i64>,
    /// The actual maximum timestamp of the records, if the header's differs.
    pub max_timestamp: Option<i64>,
    /// Whether the last call to `BatchRewriter::decompress` was for this batch, so that its output
    /// can be reused.
    pub is_decompressed: bool,
}

impl BatchChanges {
    /// Whether the batch needs no rewrite.
    #[must_use]
    pub fn are_none(self) -> bool {
        self.codec.is_none() && self.append_time.is_none() && self.max_timestamp.is_none()
    }
}

/// Rewrites batches, reusing its buffers between calls.
#[derive(Default)]
pub struct BatchRewriter {
    plain: Vec<u8>,
    out: Vec<u8>,
    /// The bytes that were decompressed since `begin_request`, without those that are within
    /// `ORDINARY_EXPANSION` of their batch's size.
    excess_bytes: usize,
}

impl BatchRewriter {
    /// Resets the decompression budget for a new request.
    pub fn begin_request(&mut self) {
        self.excess_bytes = 0;
    }

    /// The size of the retained buffers in bytes.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.plain.capacity() + self.out.capacity()
    }

    /// Decompresses a batch's records. `rewrite` can reuse the result.
    ///
    /// # Errors
    /// As for `RecordBatch::records`, and `Unpacked` once the request's total exceeds the limit,
    /// because a small input can expand enormously.
    pub async fn decompress(
        &mut self,
        batch: RecordBatch<'_>,
        yield_now: &mut impl AsyncFnMut(),
    ) -> Result<&[u8], BatchError> {
        self.plain.clear();
        if self.excess_bytes > DECOMPRESSED_BYTES_MAX {
            return Err(BatchError::Unpacked);
        }
        let codec = batch.compression().ok_or(BatchError::Codec)?;
        codec.decompress_yielding(batch.body(), &mut self.plain, yield_now).await?;
        let ordinary = batch.body().len() * ORDINARY_EXPANSION;
        self.excess_bytes += self.plain.len().saturating_sub(ordinary);
        if self.excess_bytes > DECOMPRESSED_BYTES_MAX {
            Err(BatchError::Unpacked)
        } else {
            Ok(&self.plain)
        }
    }

    /// Returns `batch` with the changes applied.
    ///
    /// # Errors
    /// As for `decompress`.
    pub async fn rewrite(
        &mut self,
        batch: RecordBatch<'_>,
        changes: BatchChanges,
        yield_now: &mut impl AsyncFnMut(),
    ) -> Result<RecordBatch<'_>, BatchError> {
        let from = batch.compression().ok_or(BatchError::Codec)?;
        let to = changes.codec.unwrap_or(from);
        if to != from && from != Compression::None && !changes.is_decompressed {
            self.decompress(batch, yield_now).await?;
        }
        self.out.clear();
        self.out.extend_from_slice(&batch.bytes()[..BATCH_HEADER_BYTES]);
        let plain = if from == Compression::None { batch.body() } else { &self.plain };
        if to == from {
            self.out.extend_from_slice(batch.body());
        } else if to == Compression::None {
            self.out.extend_from_slice(plain);
        } else {
            to.compress_yielding(plain, &mut self.out, yield_now).await;
        }
        let length = (self.out.len() - crate::limits::BATCH_LENGTH_PREFIX_BYTES) as i32;
        let mut attributes = batch.attributes() & !7 | to as u16;
        if changes.append_time.is_some() {
            attributes |= TIMESTAMP_TYPE_BIT;
        }
        if let Some(time) = changes.append_time.or(changes.max_timestamp) {
            self.out[35..43].copy_from_slice(&time.to_be_bytes());
        }
        self.out[8..12].copy_from_slice(&length.to_be_bytes());
        self.out[21..23].copy_from_slice(&attributes.to_be_bytes());
        let crc = crc32c::checksum(&self.out[CRC_COVERS_FROM..]);
        self.out[17..21].copy_from_slice(&crc.to_be_bytes());
        RecordBatch::split_first(&self.out).map(|(batch, _)| batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, at_once};

    #[test]
    fn records_survive_every_change_of_codec() {
        let mut rewriter = BatchRewriter::default();
        for from in Compression::ALL {
            for to in Compression::ALL {
                let mut builder = BatchBuilder::default();
                builder.begin(1_000);
                for n in 0..50i64 {
                    let value = [n as u8; 300];
                    builder.push(1_000 + n, Some(b"key"), Some(&value), &[("h", None)]);
                }
                builder.finish(from);
                let (before, _) = RecordBatch::split_first(builder.bytes()).unwrap();
                let changes = BatchChanges { codec: Some(to), ..BatchChanges::default() };
                let after = at_once(rewriter.rewrite(before, changes, &mut async || ())).unwrap();
                assert!(after.crc_matches());
                assert_eq!(after.compression(), Some(to));
                assert_eq!((after.base_timestamp(), after.max_timestamp()), (1_000, 1_049));
                let (mut one, mut two) = (Vec::new(), Vec::new());
                let records = |b: RecordBatch<'_>, scratch: &mut Vec<u8>| {
                    let of = |r: crate::Record<'_>| (r.offset_delta, r.value.map(<[u8]>::to_vec));
                    b.records(scratch).unwrap().map(|r| of(r.unwrap())).collect::<Vec<_>>()
                };
                assert_eq!(records(before, &mut one), records(after, &mut two));
                let stamped = {
                    let changes = BatchChanges { append_time: Some(77), ..BatchChanges::default() };
                    at_once(rewriter.rewrite(before, changes, &mut async || ())).unwrap()
                };
                assert!(stamped.crc_matches() && stamped.is_log_append_time());
                assert_eq!((stamped.max_timestamp(), stamped.record_count()), (77, 50));
                assert_eq!(stamped.compression(), Some(from));
            }
        }
    }
}
