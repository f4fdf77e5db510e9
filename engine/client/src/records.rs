//! Decodes the batches of a fetch response into the records that an application sees.

use model::{BatchError, Marker, RecordBatch};
use std::collections::BTreeSet;
use wire::fetch::AbortedTransaction;

/// Decoding stops after the batch that exceeds this size, which bounds the memory for highly
/// compressed data. The next fetch continues behind that batch.
const DECODED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A record header. The protocol defines its key as UTF-8; invalid bytes are replaced.
pub type Header = (String, Option<Vec<u8>>);

/// A record that was read from a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumedRecord {
    /// Its offset.
    pub offset: i64,
    /// Milliseconds since the Unix epoch, or -1 if the record has no timestamp.
    pub timestamp_ms: i64,
    /// Whether the broker set the timestamp (`LogAppendTime`).
    pub is_log_append_time: bool,
    /// The key, or null.
    pub key: Option<Vec<u8>>,
    /// The value, or null for a tombstone.
    pub value: Option<Vec<u8>>,
    /// The headers in their order. A key may occur more than once.
    pub headers: Vec<Header>,
}

/// The records from `offset` on, without control batches and `aborted` transactions, and the offset
/// to fetch next. A corrupt batch is an error only when no progress precedes it.
pub(crate) fn decode(
    mut bytes: &[u8],
    offset: i64,
    mut aborted: Vec<AbortedTransaction>,
) -> Result<(Vec<ConsumedRecord>, i64), BatchError> {
    aborted.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
    let (mut records, mut next, mut decoded_bytes) = (Vec::new(), offset, 0);
    let (mut aborting, mut scratch) = (BTreeSet::new(), Vec::new());
    // The broker may truncate the last batch at the size limit of the fetch.
    while decoded_bytes < DECODED_BYTES_MAX && !is_partial(bytes) {
        let (batch, rest) = match split_checked(bytes) {
            Ok(split) => split,
            Err(_) if next > offset => break,
            Err(error) => return Err(error),
        };
        bytes = rest;
        let last = batch.last_offset().0;
        while let Some(started) = aborted.pop_if(|transaction| transaction.first_offset <= last) {
            aborting.insert(started.producer_id);
        }
        if batch.is_control() {
            if Marker::read(batch).is_some_and(|marker| !marker.commit) {
                aborting.remove(&batch.producer_id());
            }
        } else if !(batch.is_transactional() && aborting.contains(&batch.producer_id())) {
            match records_of(batch, &mut scratch) {
                Ok(all) => records.extend(all.into_iter().filter(|record| record.offset >= next)),
                Err(_) if next > offset => break,
                Err(error) => return Err(error),
            }
            decoded_bytes += scratch.len().max(batch.bytes().len());
        }
        next = next.max(last.saturating_add(1));
    }
    Ok((records, next))
}

fn is_partial(bytes: &[u8]) -> bool {
    bytes.len() < model::limits::BATCH_LENGTH_PREFIX_BYTES
        || RecordBatch::total_bytes(bytes).is_some_and(|total| total > bytes.len())
}

fn split_checked(bytes: &[u8]) -> Result<(RecordBatch<'_>, &[u8]), BatchError> {
    if RecordBatch::is_of_old_format(bytes) {
        return Err(BatchError::OldMagic);
    }
    let (batch, rest) = RecordBatch::split_first(bytes)?;
    if batch.crc_matches() { Ok((batch, rest)) } else { Err(BatchError::Crc) }
}

fn records_of(
    batch: RecordBatch<'_>,
    scratch: &mut Vec<u8>,
) -> Result<Vec<ConsumedRecord>, BatchError> {
    scratch.clear();
    if batch.record_count() == 0 {
        return Ok(Vec::new());
    }
    let owned = |record: Result<model::Record<'_>, BatchError>| {
        let record = record?;
        let mut headers = Vec::new();
        for header in record.headers() {
            let (key, value) = header?;
            headers.push((String::from_utf8_lossy(key).into_owned(), value.map(<[u8]>::to_vec)));
        }
        Ok(ConsumedRecord {
            offset: batch.base_offset().0.saturating_add(i64::from(record.offset_delta)),
            timestamp_ms: match batch.is_log_append_time() {
                true => batch.max_timestamp(),
                false => batch.base_timestamp().saturating_add(record.timestamp_delta),
            },
            is_log_append_time: batch.is_log_append_time(),
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            headers,
        })
    };
    batch.records(scratch)?.map(owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{BatchBuilder, Compression, Producer, ProducerId};

    fn producer(id: i64) -> Producer {
        Producer { id: ProducerId(id), epoch: 0 }
    }

    fn placed(batch: &[u8], offset: i64) -> Vec<u8> {
        [&offset.to_be_bytes()[..], &batch[8..]].concat()
    }

    fn two_records(offset: i64, transaction: Option<i64>, codec: Compression) -> Vec<u8> {
        let mut builder = BatchBuilder::default();
        builder.begin(100);
        if let Some(id) = transaction {
            builder.set_producer(producer(id), 0, true);
        }
        builder.push(100, None, Some(b"a"), &[]);
        builder.push(107, Some(b"k"), None, &[("h", Some(&b"1"[..])), ("h", None)]);
        placed(builder.finish(codec), offset)
    }

    fn marker(offset: i64, id: i64, commit: bool) -> Vec<u8> {
        let marker = Marker { producer: producer(id), commit, coordinator_epoch: 0 };
        placed(marker.put(&mut BatchBuilder::default(), 100).bytes(), offset)
    }

    #[test]
    fn every_codec_is_read_from_the_middle_of_a_batch_up_to_a_partial_one() {
        for codec in Compression::ALL {
            let log = [two_records(10, None, codec), two_records(12, None, codec)].concat();
            let expected = ConsumedRecord {
                offset: 11,
                timestamp_ms: 107,
                is_log_append_time: false,
                key: Some(b"k".to_vec()),
                value: None,
                headers: vec![("h".to_owned(), Some(b"1".to_vec())), ("h".to_owned(), None)],
            };
            assert_eq!(decode(&log[..log.len() - 1], 11, Vec::new()), Ok((vec![expected], 12)));
        }
    }

    #[test]
    fn only_the_aborted_transaction_of_a_producer_is_skipped() {
        let batch = |offset, id| two_records(offset, Some(id), Compression::None);
        let log = [batch(0, 1), batch(2, 2), marker(4, 1, false), batch(5, 1), marker(7, 1, true)]
            .concat();
        let aborted = vec![AbortedTransaction { producer_id: 1, first_offset: 0 }];
        let (records, next) = decode(&log, 0, aborted).unwrap();
        assert_eq!(records.iter().map(|record| record.offset).collect::<Vec<_>>(), [2, 3, 5, 6]);
        assert_eq!(next, 8);
    }

    #[test]
    fn the_records_before_a_corrupt_batch_are_returned_first() {
        let mut corrupt = two_records(2, None, Compression::None);
        *corrupt.last_mut().unwrap() ^= 1;
        let log = [two_records(0, None, Compression::None), corrupt.clone()].concat();
        assert_eq!(decode(&log, 0, Vec::new()).unwrap().1, 2);
        assert_eq!(decode(&corrupt, 2, Vec::new()), Err(BatchError::Crc));
    }
}
