//! Removes the empty batches that Kafka would not have from a consumer's response.
//!
//! A log has no offset gaps outside its compacted segments, so followers, shadows and repairs cover
//! them with filler. Compaction also ends each segment and object with a batch, which may be empty.
//! kafka-go fails at two adjacent empty batches.

use crate::fetch::shard_part::heads;
use model::RecordBatch;
use model::limits::BATCH_HEADER_BYTES;
use partition::Producers;
use remote_storage::Chunk;
use runtime::buffer::SharedBytes;

/// Older versions of Fetch get no response of only empty batches, at which kafka-go rewinds.
const ONLY_EMPTY_SINCE: i16 = 11;

/// Removes the filler from the batches in `pieces[first..]`. Of adjacent empty batches, it keeps only
/// those that are the last of their producers. If nothing would remain, the last batch stays, so that
/// the consumer's position reaches the end of the log. Returns whether it has replaced the buffers.
pub(crate) fn omit(
    pieces: &mut Vec<SharedBytes>,
    first: usize,
    producers: &Producers,
    version: i16,
) -> bool {
    let mut sizes = heads(&pieces[first..]).map(|(_, head)| RecordBatch::total_bytes(&head));
    if !sizes.any(|bytes| bytes == Some(BATCH_HEADER_BYTES)) {
        return false;
    }
    drop(sizes);
    let bytes = Vec::from_iter(pieces[first..].iter().map(|piece| &piece[..])).concat();
    let stored = Vec::from_iter(Chunk::batches(&bytes).filter(|batch| !batch.is_filler()));
    let mut kept = Vec::new();
    for run in stored.chunk_by(|a, b| a.record_count() == 0 && b.record_count() == 0) {
        let needed = run.iter().filter(|batch| run.len() == 1 || producers.is_last_batch(**batch));
        kept.extend(needed.map(|batch| batch.bytes()));
    }
    if kept.is_empty() {
        kept.extend(Chunk::batches(&bytes).last().map(RecordBatch::bytes));
    }
    pieces.truncate(first);
    if version >= ONLY_EMPTY_SINCE || stored.iter().any(|batch| batch.record_count() > 0) {
        pieces.push(SharedBytes::copy_of(&kept.concat()));
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{BatchBuilder, BatchFilter, Compression, Offset, Producer, ProducerId};

    /// Filters batches with `r`ecords, `f`iller, `e`mptied ones and the emptied `l`ast of a producer.
    fn served(kinds: &str, version: i16) -> String {
        let (mut stored, mut producers) = (Vec::new(), Producers::default());
        for (offset, kind) in (0i64..).zip(kinds.chars()) {
            let mut builder = BatchBuilder::default();
            builder.begin(5);
            builder.set_producer(Producer { id: ProducerId(offset), epoch: 0 }, 0, false);
            builder.push(5, None, None, &[]);
            let (batch, _) = RecordBatch::split_first(builder.finish(Compression::None)).unwrap();
            if kind == 'l' {
                producers.on_batch(batch, Offset(offset), 0);
            }
            let bytes = match kind {
                'r' => batch.bytes().to_vec(),
                'f' => BatchBuilder::default().gap(1).to_vec(),
                _ => BatchFilter::default().emptied(batch).bytes().to_vec(),
            };
            stored.extend([&offset.to_be_bytes(), &bytes[8..]].concat());
        }
        let mut pieces = Vec::from_iter(stored.chunks(50).map(SharedBytes::copy_of));
        omit(&mut pieces, 0, &producers, version);
        let bytes = Vec::from_iter(pieces.iter().flat_map(|piece| piece.to_vec()));
        Chunk::batches(&bytes).map(|batch| batch.base_offset().to_string()).collect()
    }

    #[test]
    fn consumer_gets_only_the_empty_batches_that_kafka_keeps() {
        let stored = ["rr", "frffrf", "rflfr", "rfer", "eefer", "elelr", "fff", "ee"];
        assert_eq!(
            stored.map(|it| served(it, 11)),
            ["01", "14", "024", "023", "4", "134", "2", "1"]
        );
        assert_eq!(["ff", "l", "flr"].map(|it| served(it, 10)), ["", "", "12"]);
    }
}
