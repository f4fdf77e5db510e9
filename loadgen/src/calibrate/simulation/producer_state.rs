//! The stub's check of an idempotent producer's sequence numbers. As in Kafka, a producer's state
//! follows from its batches in the log, so a truncation takes it back.

use model::{ErrorCode, Offset, RecordBatch};
use wire::produce::ProduceResult;

/// A leader recognizes a retry of this many of a producer's latest batches.
const KNOWN_BATCHES: usize = 5;

/// The response to a batch that must not be appended to `log`, which yields its newest batch first.
pub(super) fn check<'b>(
    batch: RecordBatch<'_>,
    log: impl Iterator<Item = RecordBatch<'b>>,
    gap_error: ErrorCode,
) -> Option<ProduceResult> {
    assert!(batch.crc_matches() && batch.producer_id() >= 0);
    let own =
        log.filter(|stored| stored.producer_id() == batch.producer_id() && !stored.is_control());
    let known: Vec<_> = own.take(KNOWN_BATCHES).collect();
    let place = |batch: &RecordBatch<'_>| (batch.producer_epoch(), batch.base_sequence());
    let last = known.first()?;
    if batch.producer_epoch() < last.producer_epoch() {
        return Some(ProduceResult::refused(ErrorCode::InvalidProducerEpoch, None));
    }
    if let Some(stored) = known.iter().find(|stored| place(stored) == place(&batch)) {
        return Some(ProduceResult::appended(stored.base_offset(), Offset(0), -1));
    }
    let is_new_epoch = batch.producer_epoch() > last.producer_epoch();
    let expected = if is_new_epoch { 0 } else { last.last_sequence() + 1 };
    (batch.base_sequence() != expected).then(|| ProduceResult::refused(gap_error, None))
}
