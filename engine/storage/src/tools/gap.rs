//! Builds the batches that take the place of lost ones: empty batches, and transaction markers.
//!
//! Without its marker, a transaction would stay open, or share the outcome of its producer's next
//! one. The outcome comes from the remains of the marker, the producer snapshot or the coordinator's
//! log. Without any of them, a transaction that may still commit gets no marker. One that has ended
//! is aborted, so that no consumer gets an aborted record.

use crate::log::aborted_spans::AbortedSpan;
use crate::log::scanner::Scanner;
use model::decision::{Decision, DecisionSearch, LastMarkers, OpenTransaction};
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

/// A transaction that is open before a gap, and whose outcome the producer snapshot lacks.
pub(super) struct Unknown {
    pub(super) open: OpenTransaction,
    /// The offsets from its first record to the gap.
    offsets: Range<Offset>,
    /// Whether a marker or a higher epoch of its producer follows.
    has_ended: bool,
    /// The producer's next intact marker, with its timestamp.
    next_marker: Option<(Marker, i64)>,
}

/// The transactions of a log up to the batch that was last passed.
#[derive(Default)]
pub(super) struct Transactions {
    /// The latest epoch of each transactional producer, and the start of its open transaction.
    producers: BTreeMap<ProducerId, (i16, Option<(Offset, OpenTransaction)>)>,
    last_markers: LastMarkers,
    pub(super) unknown: Vec<Unknown>,
    /// Whether the producer's transaction before the gap at this offset commits. Only a second pass
    /// over the log has these outcomes.
    outcomes: BTreeMap<(ProducerId, Offset), bool>,
    pub(super) snapshot: Option<KnownTransactions>,
    /// The offsets of the transactions that were aborted because their outcome is lost.
    pub(super) guessed: Vec<Range<Offset>>,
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
        let started = self.last_markers.on_batch(batch).map(|it| (batch.base_offset(), it));
        let Some(producer) = batch.producer().filter(|_| batch.is_transactional()) else { return };
        let (epoch, open) = self.producers.entry(producer.id).or_default();
        *epoch = producer.epoch;
        *open = open.or(started).filter(|_| !batch.is_control());
        for one in self.unknown.iter_mut().filter(|one| one.open.producer.id == producer.id) {
            one.has_ended |= batch.is_control() || producer.epoch > one.open.producer.epoch;
            one.next_marker =
                one.next_marker.or_else(|| Some((Marker::read(batch)?, batch.max_timestamp())));
        }
    }

    /// The state for a second pass over the log, given a finished search for each of `unknown`.
    pub(super) fn decided(&self, searches: &[DecisionSearch]) -> Self {
        assert_eq!(searches.len(), self.unknown.len(), "each transaction was searched for");
        let (mut next, mut intact) = (Self::default(), Vec::new());
        for (one, search) in self.unknown.iter().zip(searches) {
            let (producer, decision) = (one.open.producer, search.decision(one.has_ended));
            // A transaction whose own marker is intact needs none in any gap.
            let is_own = |&(marker, decided_ms): &(Marker, i64)| {
                decision == Some(Decision { commit: marker.commit, decided_ms })
            };
            intact.extend(one.next_marker.filter(is_own));
            let is_intact = one.next_marker.is_some_and(|marker| intact.contains(&marker));
            if !is_intact && (decision.is_some() || one.has_ended) {
                next.guessed.extend(decision.is_none().then(|| one.offsets.clone()));
                next.outcomes
                    .insert((producer.id, one.offsets.end), decision.is_some_and(|it| it.commit));
            }
        }
        next
    }

    /// The markers that the lost offsets may have had.
    fn markers(&mut self, lost: &Range<Offset>, remains: &Remains) -> BTreeMap<Offset, Marker> {
        let mut markers = BTreeMap::new();
        match remains {
            Remains::Records => return markers,
            Remains::Bytes(bytes) => {
                markers.extend(marker_before_flip(bytes).map(|it| (lost.start, it)))
            }
            Remains::Unknown => {}
        }
        let marker = |id: ProducerId, commit| {
            let epoch = self.producers.get(&id).map_or(0, |(epoch, _)| *epoch);
            Marker { producer: Producer { id, epoch }, commit, coordinator_epoch: 0 }
        };
        let aborted = self.snapshot.iter().flat_map(|known| &known.aborted);
        let aborted =
            Vec::from_iter(aborted.filter(|one| one.first < lost.end && one.last >= lost.start));
        for one in aborted.iter().filter(|one| lost.contains(&one.last)) {
            markers.entry(one.last).or_insert(marker(one.producer, false));
        }
        let known_before = self.unknown.len();
        for (first, started) in self.producers.values().filter_map(|(_, open)| *open) {
            let id = started.producer.id;
            let known = self.snapshot.as_ref().filter(|known| first < known.end);
            let open =
                known.filter(|known| known.open.get(&id).is_some_and(|since| *since <= first));
            let open_until = open.map(|known| known.end);
            let is_settled = aborted.iter().any(|one| one.producer == id && one.first <= first)
                || open_until.is_some_and(|end| end >= lost.end);
            // The marker must precede the producer's later transactions, whose places are known.
            let free = (lost.start.0..lost.end.0).map(Offset).find(|at| !markers.contains_key(at));
            if let Some(at) = free.filter(|_| !is_settled) {
                let has_committed = (known.is_some() && open_until.is_none()).then_some(true);
                match has_committed.or(self.outcomes.get(&(id, lost.start)).copied()) {
                    Some(commit) => _ = markers.insert(at, marker(id, commit)),
                    None => self.unknown.push(Unknown {
                        open: started,
                        offsets: first..lost.start,
                        has_ended: false,
                        next_marker: None,
                    }),
                }
            }
        }
        // The records after the gap may belong to another transaction.
        for one in &self.unknown[known_before..] {
            self.producers.entry(one.open.producer.id).or_default().1 = None;
        }
        markers
    }

    /// The batches for the lost offsets. None spans two leader epochs.
    pub(super) fn fill(
        &mut self,
        lost: &Range<Offset>,
        remains: &Remains,
        scanner: &Scanner,
    ) -> Vec<u8> {
        assert!(!lost.is_empty(), "offsets are lost");
        let (markers, mut builder) = (self.markers(lost, remains), BatchBuilder::default());
        let (mut bytes, mut at) = (Vec::new(), lost.start);
        while at < lost.end {
            let epochs = scanner.epochs.starts().iter().map(|(_, start)| start);
            let end = epochs
                .chain(markers.keys())
                .filter(|end| **end > at)
                .fold(lost.end, |a, b| a.min(*b));
            let batch = match markers.get(&at) {
                Some(marker) => marker.put(&mut builder, -1),
                None => {
                    let gap = builder.gap(end.since(at).min(i32::MAX.into()) as i32);
                    RecordBatch::split_first(gap).expect("the builder's batch is whole").0
                }
            };
            let prefix = stored_prefix(batch, at, scanner.epoch_at(at, LeaderEpoch(0)));
            bytes.extend([&prefix[..], &batch.bytes()[prefix.len()..]].concat());
            self.on_batch(batch);
            at = at.plus(i64::from(batch.last_offset_delta()) + 1);
        }
        bytes
    }
}
