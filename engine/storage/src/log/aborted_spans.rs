//! The aborted transactions that a compaction run looks up for each transactional batch.

use model::{Offset, ProducerId, RecordBatch};
use std::collections::BTreeMap;

/// The offsets of an aborted transaction.
#[derive(Clone, Copy, Debug)]
pub struct AbortedSpan {
    /// The producer of the transaction.
    pub producer: ProducerId,
    /// The offset of its first record.
    pub first: Offset,
    /// The offset of its abort marker.
    pub last: Offset,
}

/// The first offsets of aborted transactions, keyed by producer and marker offset.
#[derive(Default)]
pub struct AbortedSpans(BTreeMap<(ProducerId, Offset), Offset>);

impl AbortedSpans {
    /// The aborted transaction that a batch belongs to.
    #[must_use]
    pub fn span_of(&self, batch: RecordBatch<'_>) -> Option<AbortedSpan> {
        let id = batch.producer().filter(|_| batch.is_transactional())?.id;
        let base = batch.base_offset();
        // Only this producer's first marker after the batch can end its transaction.
        let (&(producer, last), &first) = self.0.range((id, base)..).next()?;
        (producer == id && first <= base).then_some(AbortedSpan { producer, first, last })
    }
}

impl FromIterator<AbortedSpan> for AbortedSpans {
    fn from_iter<I: IntoIterator<Item = AbortedSpan>>(spans: I) -> Self {
        let mut firsts = BTreeMap::new();
        for AbortedSpan { producer, first, last } in spans {
            firsts.entry((producer, last)).or_insert(first);
        }
        Self(firsts)
    }
}
