//! Builds the batches that take the place of lost ones: empty batches, and transaction markers.
//!
//! Without its marker, a transaction would stay open, or share the outcome of its producer's next
//! one. The outcome comes from the remains of the marker, the producer snapshot or the coordinator's
//! log. Without any of them, a transaction that may still commit gets no marker. One that has ended
//! is reported as undecided, and the repair aborts it only if the operator says so.

use crate::log::aborted_spans::AbortedSpan;
use crate::log::scanner::Scanner;
use model::decision::{DecisionSearch, OpenTransaction, OpenTransactions};
use model::record_batch::stored_prefix;
use model::{BatchBuilder, LeaderEpoch, Marker, Offset, Producer, ProducerId, RecordBatch};
use std::collections::BTreeMap;
use std::ops::Range;

/// The size of a transaction marker.
pub(super) const MARKER_BYTES: usize = 78;

/// What is left of the batches of a corrupt range.
pub(super) enum Remains {
    /// The range is one batch of records.
    Records,
    /// The range is one batch of the size of a marker.
    Bytes(Vec<u8>),
    Unknown,
}

/// What a producer snapshot knows about transactions. All that it does not list have committed.
pub struct KnownTransactions {
    /// The snapshot covers the offsets below this one.
    pub end: Offset,
    /// The aborted transactions.
    pub aborted: Vec<AbortedSpan>,
    /// The first offset of each transaction that is open at `end`.
    pub open: BTreeMap<ProducerId, Offset>,
}

/// Decodes a producer snapshot, unless it is corrupt or lacks the outcome of a transaction.
pub type ReadSnapshot = fn(&[u8]) -> Option<KnownTransactions>;

/// A producer's records before a gap that may have had their marker.
pub(super) struct Fragment {
    pub(super) open: OpenTransaction,
    /// The offsets from the first record to the gap.
    offsets: Range<Offset>,
    /// Whether the producer snapshot shows a commit.
    has_committed: bool,
    /// The offset and the epoch of the producer's next batch.
    next_batch: Option<(Offset, i16)>,
    /// The offset of the producer's next known marker, and whether it commits.
    next_marker: Option<(Offset, bool)>,
}

/// The transactions of a log up to the batch that was last passed. A first pass over the log
/// collects the fragments, and a second one writes their markers.
#[derive(Default)]
pub(super) struct Transactions {
    /// The latest epoch of each transactional producer, and the start of its open transaction.
    producers: BTreeMap<ProducerId, (i16, Option<(Offset, OpenTransaction)>)>,
    open: OpenTransactions,
    pub(super) fragments: Vec<Fragment>,
    /// The gaps that may have had markers.
    gaps: Vec<Range<Offset>>,
    /// The markers for those gaps.
    markers: BTreeMap<Offset, Marker>,
    pub(super) snapshot: Option<KnownTransactions>,
    /// The offsets of the transactions whose outcome is lost, and whether they are aborted. The
    /// others end with their producer's next marker.
    pub(super) undecided: Vec<(Range<Offset>, bool)>,
}

/// The marker that one flipped bit has turned into these bytes.
fn marker_before_flip(bytes: &[u8]) -> Option<Marker> {
    assert_eq!(bytes.len(), MARKER_BYTES, "the bytes have the size of a marker");
    (0..8 * MARKER_BYTES).find_map(|bit| {
        let mut bytes = bytes.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let (batch, _) = RecordBatch::split_first(&bytes).ok()?;
        batch.crc_matches().then(|| Marker::read(batch))?
    })
}

impl Transactions {
    pub(super) fn on_batch(&mut self, batch: RecordBatch<'_>) {
        let (at, current) = (batch.base_offset(), self.open.on_batch(batch));
        let Some(producer) = batch.producer().filter(|_| batch.is_transactional()) else { return };
        let (epoch, open) = self.producers.entry(producer.id).or_default();
        *epoch = producer.epoch;
        *open = current.map(|it| open.unwrap_or((at, it)));
        let own = self.fragments.iter_mut().filter(|one| one.open.producer.id == producer.id);
        for one in own.filter(|one| one.next_marker.is_none()) {
            one.next_batch.get_or_insert((at, producer.epoch));
            one.next_marker = Marker::read(batch).map(|marker| (at, marker.commit));
        }
    }

    /// The state for the second pass, given a finished search for each fragment.
    pub(super) fn decided(&self, searches: &[DecisionSearch]) -> Self {
        assert_eq!(searches.len(), self.fragments.len(), "each fragment was searched for");
        let mut next = Self { markers: self.markers.clone(), ..Self::default() };
        let (mut needed, mut later, mut outcomes) = (Vec::new(), BTreeMap::new(), Vec::new());
        for (one, search) in self.fragments.iter().zip(searches).rev() {
            let producer = one.open.producer;
            let (end, epoch) = one.next_batch.unwrap_or((Offset(i64::MAX), producer.epoch));
            // This is the outcome that the fragment would get without a marker of its own.
            let shared = one.next_marker.into_iter().chain(later.get(&producer.id).copied()).min();
            let has_ended = shared.is_some() || epoch > producer.epoch;
            let known = one.has_committed.then_some(true);
            let known = known.or(search.decision(has_ended).map(|it| it.commit));
            outcomes.push((one, known));
            let Some(commit) = known.or(has_ended.then_some(false)) else { continue };
            later.insert(producer.id, (one.offsets.start, commit));
            let joins_later_epoch =
                epoch > producer.epoch && one.next_marker.is_none_or(|it| it.0 > end);
            if joins_later_epoch || shared.is_none_or(|(_, it)| it != commit) {
                let marker = Marker { producer, commit, coordinator_epoch: 0 };
                needed.push((known.is_none(), end, one.offsets.end, marker));
            }
        }
        // If all outcomes are known, the log had each needed marker, and all find an offset in this order.
        needed.sort_by_key(|(is_guess, end, ..)| (*is_guess, *end));
        for (_, end, start, marker) in needed {
            let gaps = self.gaps.iter().filter(|gap| gap.start >= start);
            let mut places = gaps.flat_map(|gap| gap.start.0..gap.end.min(end).0).map(Offset);
            let free = places.find(|at| !next.markers.contains_key(at));
            next.markers.extend(free.map(|at| (at, marker)));
        }
        for (one, known) in outcomes.into_iter().rev() {
            let mut after = next.markers.range(one.offsets.end..);
            let own = after.find(|(_, it)| it.producer.id == one.open.producer.id);
            let got = own.map(|(at, it)| (*at, it.commit)).into_iter().chain(one.next_marker).min();
            let got = got.map(|(_, commit)| commit);
            if one.next_batch.is_some() && (known.is_none() || got != known) {
                next.undecided.push((one.offsets.clone(), got == Some(false)));
            }
        }
        next
    }

    /// Notes the markers that the lost offsets are known to have had, and the fragments before them.
    fn on_gap(&mut self, lost: &Range<Offset>, remains: &Remains) {
        match remains {
            Remains::Records => return,
            Remains::Bytes(bytes) => {
                self.markers.extend(marker_before_flip(bytes).map(|it| (lost.start, it)))
            }
            Remains::Unknown => {}
        }
        let aborted = self.snapshot.iter().flat_map(|known| &known.aborted);
        let aborted =
            Vec::from_iter(aborted.filter(|one| one.first < lost.end && one.last >= lost.start));
        for one in aborted.iter().filter(|one| lost.contains(&one.last)) {
            let epoch = self.producers.get(&one.producer).map_or(0, |(epoch, _)| *epoch);
            let producer = Producer { id: one.producer, epoch };
            self.markers.entry(one.last).or_insert(Marker {
                producer,
                commit: false,
                coordinator_epoch: 0,
            });
        }
        if (lost.start.0..lost.end.0).all(|at| self.markers.contains_key(&Offset(at))) {
            return;
        }
        self.gaps.push(lost.clone());
        for (id, (_, started)) in &mut self.producers {
            let Some((first, open)) = *started else { continue };
            let known = self.snapshot.as_ref().filter(|known| first < known.end);
            let open_until = known
                .filter(|known| known.open.get(id).is_some_and(|since| *since <= first))
                .map(|known| known.end);
            let is_settled = aborted.iter().any(|one| one.producer == *id && one.first <= first)
                || self.markers.get(&lost.start).is_some_and(|it| it.producer.id == *id)
                || open_until.is_some_and(|end| end >= lost.end);
            if !is_settled {
                // The records after the gap may belong to another transaction.
                *started = None;
                self.fragments.push(Fragment {
                    open,
                    offsets: first..lost.start,
                    has_committed: known.is_some() && open_until.is_none(),
                    next_batch: None,
                    next_marker: None,
                });
            }
        }
    }

    /// The batches for the lost offsets. None spans two leader epochs, or the last stable offset.
    pub(super) fn fill(
        &mut self,
        lost: &Range<Offset>,
        remains: &Remains,
        scanner: &Scanner,
    ) -> Vec<u8> {
        assert!(!lost.is_empty(), "offsets are lost");
        self.on_gap(lost, remains);
        let (mut bytes, mut at, mut builder) = (Vec::new(), lost.start, BatchBuilder::default());
        while at < lost.end {
            let epochs = scanner.epochs.starts().iter().map(|(_, start)| start);
            let end = epochs
                .chain(self.snapshot.iter().flat_map(|known| known.open.values()))
                .chain(self.markers.range(lost.clone()).map(|(at, _)| at))
                .filter(|end| **end > at)
                .fold(lost.end, |a, b| a.min(*b));
            let batch = match self.markers.get(&at) {
                Some(marker) => marker.put(&mut builder, -1),
                None => {
                    let gap = builder.gap(end.since(at).min(i32::MAX.into()) as i32);
                    RecordBatch::split_first(gap).expect("the builder's batch is whole").0
                }
            };
            let prefix = stored_prefix(batch, at, scanner.epoch_at(at, LeaderEpoch(0)));
            let stored = [&prefix[..], &batch.bytes()[prefix.len()..]].concat();
            self.on_batch(RecordBatch::split_first(&stored).expect("the stored batch is whole").0);
            bytes.extend(stored);
            at = at.plus(i64::from(batch.last_offset_delta()) + 1);
        }
        bytes
    }
}

#[cfg(test)]
mod tests;
