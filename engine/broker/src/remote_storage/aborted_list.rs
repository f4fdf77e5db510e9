//! Joins the aborted transactions of the chunks in one Fetch response.
//!
//! After a repair or the loss of a producer snapshot, two footers can disagree about where a
//! transaction starts and ends. Each footer decides about its own records, and the markers in the
//! response separate the transactions. Each is listed once, because librdkafka applies a second
//! entry to the producer's later transactions.

use model::{Offset, ProducerId};
use partition::Aborted;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

#[derive(Default)]
pub(super) struct AbortedList {
    markers: BTreeSet<(ProducerId, Offset)>,
    /// The transactions, keyed by their producer and the offset after its preceding marker.
    listed: BTreeMap<(ProducerId, Offset), Aborted>,
}

impl AbortedList {
    pub(super) fn on_marker(&mut self, producer: ProducerId, at: Offset) {
        self.markers.insert((producer, at));
    }

    /// Adds the transactions of a chunk that overlap its `sent` offsets, after the markers in them.
    pub(super) fn add(&mut self, of_chunk: &[Aborted], sent: Range<Offset>) {
        for one in of_chunk.iter().filter(|one| one.first < sent.end && one.last >= sent.start) {
            let preceding =
                self.markers.range(..(one.producer, one.first.max(sent.start))).next_back();
            let start =
                preceding.filter(|it| it.0 == one.producer).map_or(Offset::ZERO, |it| it.1.plus(1));
            self.listed
                .entry((one.producer, start))
                .or_insert(Aborted { first: one.first.max(start), ..*one });
        }
    }

    pub(super) fn finish(self) -> Vec<Aborted> {
        let mut all = Vec::from_iter(self.listed.into_values());
        all.sort_by_key(|one| one.first);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The listed first offsets for two chunks of 10 offsets.
    fn firsts(markers: &[i64], footers: [&[(i64, i64)]; 2]) -> Vec<i64> {
        let (mut list, producer) = (AbortedList::default(), ProducerId(1));
        markers.iter().for_each(|at| list.on_marker(producer, Offset(*at)));
        for (base, footer) in [0, 10].into_iter().zip(footers) {
            let span =
                |&(first, last)| Aborted { producer, first: Offset(first), last: Offset(last) };
            list.add(&Vec::from_iter(footer.iter().map(span)), Offset(base)..Offset(base + 10));
        }
        list.finish().iter().map(|one| one.first.0).collect()
    }

    #[test]
    fn footers_that_disagree_give_one_entry_for_each_abort_marker() {
        assert_eq!(firsts(&[15], [&[(2, 15)], &[(2, 15)]]), [2]);
        assert_eq!(firsts(&[15], [&[(2, 15)], &[(11, 15)]]), [2], "the snapshot was lost");
        assert_eq!(firsts(&[13], [&[(2, 15)], &[(2, 13)]]), [2], "a repair moved the marker");
        assert_eq!(firsts(&[11, 15], [&[(2, 15)], &[(2, 11), (13, 15)]]), [2, 13], "it added one");
        assert_eq!(firsts(&[5, 15], [&[(2, 5)], &[(2, 15)]]), [2, 6], "it omitted an abort");
        assert_eq!(firsts(&[5, 15], [&[], &[(2, 15)]]), [6], "it omitted a commit");
    }
}
