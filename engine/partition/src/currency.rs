//! Decides whether a copy of a compacted log may have missed a tombstone.
//!
//! A source keeps a tombstone for `delete.retention.ms` at least. A copy that had every committed
//! record more recently than that will still get all later tombstones. An older one has missed none
//! either, as long as it finds no offset missing.

use model::{BrokerId, Offset, RecordBatch};

/// When a copy last had all committed records of its source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Currency {
    /// That time in milliseconds since the Unix epoch, if it was during this run.
    current_ms: Option<i64>,
    /// An earlier high watermark that the copy has yet to reach, and its time.
    target: Option<(Offset, i64)>,
    /// The source of a copy that began empty and has not caught up yet, and when it last responded.
    first_source: Option<(BrokerId, i64)>,
}

impl Currency {
    /// The state of a copy that has all committed records at this time.
    #[must_use]
    pub fn at(current_ms: i64) -> Self {
        Self { current_ms: Some(current_ms), ..Self::default() }
    }

    /// The time since which `source` may have got tombstones that the copy lacks, if it is known.
    ///
    /// Compaction removes a key's values before its tombstone. A first copy from one source therefore
    /// has no value whose tombstone was already about to go.
    #[must_use]
    pub fn since_ms(&self, source: BrokerId) -> Option<i64> {
        let first = self.first_source.filter(|(first, _)| *first == source);
        self.current_ms.or(first.map(|(_, ms)| ms))
    }

    /// Applies a response that has extended the log over `appended`.
    pub fn on_response(
        &mut self,
        source: BrokerId,
        appended: std::ops::Range<Offset>,
        high_watermark: Offset,
        now_ms: i64,
    ) {
        if appended.start == Offset::ZERO || self.first_source.is_some_and(|(it, _)| it == source) {
            self.first_source = Some((source, now_ms));
        }
        if appended.end >= high_watermark {
            *self = Self::at(now_ms);
        } else if let Some((_, ms)) = self.target.take_if(|(target, _)| appended.end >= *target) {
            let first_ms = self.first_source.take().map(|(_, ms)| ms);
            self.current_ms = Some(ms).max(first_ms);
        } else {
            self.target.get_or_insert((high_watermark, now_ms));
        }
    }
}

/// Whether fetched batches lack a committed offset from `end` on, as they do after compaction.
#[must_use]
pub fn has_gap(mut records: &[u8], mut end: Offset, high_watermark: Offset) -> bool {
    while let Ok((batch, rest)) = RecordBatch::split_first(records)
        && end < high_watermark
    {
        let is_whole = batch.record_count() > batch.last_offset_delta();
        if batch.last_offset() >= end && (batch.base_offset() > end || !is_whole) {
            return true;
        }
        (records, end) = (rest, end.max(batch.last_offset().plus(1)));
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_always_lags_is_current_as_of_the_high_watermark_that_it_has_reached() {
        let (source, mut currency) = (BrokerId(1), Currency::default());
        currency.on_response(source, Offset(5)..Offset(10), Offset(30), 100);
        currency.on_response(source, Offset(10)..Offset(20), Offset(40), 200);
        assert_eq!(currency.since_ms(source), None);
        currency.on_response(source, Offset(20)..Offset(30), Offset(50), 300);
        assert_eq!(currency.since_ms(source), Some(100));
        currency.on_response(source, Offset(30)..Offset(50), Offset(50), 400);
        assert_eq!(currency.since_ms(BrokerId(2)), Some(400));
    }

    #[test]
    fn a_first_copy_is_current_only_for_its_own_source() {
        let mut currency = Currency::default();
        currency.on_response(BrokerId(1), Offset(0)..Offset(10), Offset(90), 100);
        currency.on_response(BrokerId(1), Offset(10)..Offset(20), Offset(90), 200);
        assert_eq!([1, 2].map(|id| currency.since_ms(BrokerId(id))), [Some(200), None]);
    }
}
