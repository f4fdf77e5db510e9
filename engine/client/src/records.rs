//! Decodes the batches of a fetch response into the records that an application sees.

use model::{BatchError, Marker, RecordBatch};
use std::collections::BTreeSet;
use std::ops::Range;
use wire::fetch::AbortedTransaction;

/// Decoding stops after the record that takes one response beyond this memory, which bounds it for
/// highly compressed data. The next fetch continues behind that record.
pub(crate) const DECODED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// A decoded header takes many times the memory of an empty one in a batch.
const HEADERS_MAX: usize = 1 << 20;

/// A record header. The protocol defines its key as UTF-8; invalid bytes are replaced.
pub type Header = (String, Option<Vec<u8>>);

/// A record that was read from a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumedRecord {
    /// The record's offset in its partition.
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

impl ConsumedRecord {
    /// The memory that the record takes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let bytes = |field: &Option<Vec<u8>>| field.as_ref().map_or(0, Vec::len);
        let of_headers = self.headers.iter().map(|(key, value)| key.len() + bytes(value));
        let fixed = size_of::<Self>() + size_of_val(&*self.headers);
        fixed + bytes(&self.key) + bytes(&self.value) + of_headers.sum::<usize>()
    }
}

/// What a batch says about the transaction of a producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionEvent {
    /// The records at these offsets belong to the producer's current transaction.
    Records {
        /// The producer.
        producer_id: i64,
        /// The offsets of the batch.
        offsets: Range<i64>,
    },
    /// A marker ends the producer's current transaction.
    End {
        /// The producer.
        producer_id: i64,
        /// Whether the transaction was committed or aborted.
        is_committed: bool,
    },
}

/// The records from `offset` on, without control batches and `aborted` transactions, and the offset
/// to fetch next. A corrupt batch is an error only when no progress precedes it. `budget` is the
/// memory that the response has left. `events` receives those of the batches that were passed.
pub(crate) fn decode(
    mut bytes: &[u8],
    offset: i64,
    mut aborted: Vec<AbortedTransaction>,
    budget: &mut usize,
    events: &mut Vec<TransactionEvent>,
) -> Result<(Vec<ConsumedRecord>, i64), BatchError> {
    aborted.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
    let (mut records, mut next) = (Vec::new(), offset);
    let (mut aborting, mut scratch) = (BTreeSet::new(), Vec::new());
    // The broker may truncate the last batch at the size limit of the fetch.
    while *budget > 0 && !is_partial(bytes) {
        let (batch, rest) = match split_checked(bytes) {
            Ok(split) => split,
            Err(_) if next > offset => break,
            Err(error) => return Err(error),
        };
        bytes = rest;
        let mut last = batch.last_offset().0;
        while let Some(started) = aborted.pop_if(|transaction| transaction.first_offset <= last) {
            aborting.insert(started.producer_id);
        }
        let producer_id = batch.producer_id();
        if batch.is_control() {
            let outcome = Marker::read(batch).map(|marker| marker.commit);
            if outcome == Some(false) {
                aborting.remove(&producer_id);
            }
            events.extend(
                outcome.map(|is_committed| TransactionEvent::End { producer_id, is_committed }),
            );
        } else if !(batch.is_transactional() && aborting.contains(&producer_id)) {
            let complete = records.len();
            match add_records(&mut records, batch, next, &mut scratch, budget) {
                Ok(first_left_out) => {
                    last = first_left_out.map_or(last, |offset| offset.saturating_sub(1));
                }
                Err(_) if next > offset => {
                    records.truncate(complete);
                    break;
                }
                Err(error) => return Err(error),
            }
            if batch.is_transactional() {
                let offsets = batch.base_offset().0..last.saturating_add(1);
                events.push(TransactionEvent::Records { producer_id, offsets });
            }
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

/// Adds the records from `offset` on. Returns the offset of the first one for which no budget was left.
fn add_records(
    records: &mut Vec<ConsumedRecord>,
    batch: RecordBatch<'_>,
    offset: i64,
    scratch: &mut Vec<u8>,
    budget: &mut usize,
) -> Result<Option<i64>, BatchError> {
    scratch.clear();
    if batch.record_count() == 0 {
        return Ok(None);
    }
    let (base_offset, is_log_append_time) = (batch.base_offset().0, batch.is_log_append_time());
    let (base_timestamp, max_timestamp) = (batch.base_timestamp(), batch.max_timestamp());
    for record in batch.records(scratch)? {
        let record = record?;
        let own_offset = base_offset.saturating_add(i64::from(record.offset_delta));
        if own_offset < offset {
            continue;
        }
        if *budget == 0 {
            return Ok(Some(own_offset));
        }
        let mut headers = Vec::new();
        for header in record.headers() {
            if headers.len() == HEADERS_MAX {
                return Err(BatchError::Unpacked);
            }
            let (key, value) = header?;
            headers.push((String::from_utf8_lossy(key).into_owned(), value.map(<[u8]>::to_vec)));
        }
        let record = ConsumedRecord {
            offset: own_offset,
            timestamp_ms: match is_log_append_time {
                true => max_timestamp,
                false => base_timestamp.saturating_add(record.timestamp_delta),
            },
            is_log_append_time,
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            headers,
        };
        *budget = budget.saturating_sub(record.memory_bytes());
        records.push(record);
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{BatchBuilder, Compression, Producer, ProducerId};

    fn decode(
        bytes: &[u8],
        offset: i64,
        aborted: Vec<AbortedTransaction>,
    ) -> Result<(Vec<ConsumedRecord>, i64), BatchError> {
        super::decode(bytes, offset, aborted, &mut { DECODED_BYTES_MAX }, &mut Vec::new())
    }

    #[test]
    fn an_exhausted_budget_stops_inside_a_batch_and_skips_nothing() {
        let (log, mut budget) = (two_records(10, None, Compression::Gzip), 1);
        let mut offsets_from = |offset| {
            let (records, next) =
                super::decode(&log, offset, Vec::new(), &mut budget, &mut Vec::new()).unwrap();
            (Vec::from_iter(records.iter().map(|record| record.offset)), next)
        };
        assert_eq!(offsets_from(10), (vec![10], 11));
        assert_eq!(offsets_from(11), (vec![], 11));
    }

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
