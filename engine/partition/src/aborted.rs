//! The aborted transactions of a partition, indexed so that a read finds those that overlap it
//! without scanning the later ones.

use model::{Offset, ProducerId};
use std::collections::VecDeque;
use std::num::NonZeroUsize;

/// An aborted transaction, as reported to `read_committed` consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aborted {
    /// The producer that owned the transaction.
    pub producer: ProducerId,
    /// The offset of the transaction's first record.
    pub first: Offset,
    /// The offset of the abort marker.
    pub last: Offset,
}

#[derive(Debug, PartialEq, Eq)]
struct Entry {
    aborted: Aborted,
    /// The distance to the next entry that starts earlier, and so encloses this transaction.
    enclosing: Option<NonZeroUsize>,
}

/// Aborted transactions in ascending order of marker offset.
///
/// After a transaction that starts beyond a read, only those that enclose it can overlap the read.
/// A search therefore follows the `enclosing` links. A chain of them is no longer than the number
/// of transactions that were open at the same time.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct AbortedIndex(VecDeque<Entry>);

impl AbortedIndex {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Aborted> + '_ {
        self.0.iter().map(|entry| entry.aborted)
    }

    /// Adds the transaction with the newest marker.
    pub(crate) fn push(&mut self, aborted: Aborted) {
        let enclosed = self.0.iter_mut().rev().take_while(|e| e.aborted.first > aborted.first);
        for (entry, distance) in enclosed.zip(1..) {
            entry.enclosing = entry.enclosing.or(NonZeroUsize::new(distance));
        }
        self.0.push_back(Entry { aborted, enclosing: None });
    }

    /// The transactions that have records or their marker in `from..to`.
    pub(crate) fn overlapping(&self, from: Offset, to: Offset) -> impl Iterator<Item = Aborted> {
        let mut at = self.count_below(from);
        std::iter::from_fn(move || {
            loop {
                let entry = self.0.get(at)?;
                model::visits::record();
                if entry.aborted.first < to {
                    at += 1;
                    return Some(entry.aborted);
                }
                at += entry.enclosing?.get();
            }
        })
    }

    /// Removes the transactions whose marker is below `start`, and returns their number.
    pub(crate) fn remove_below(&mut self, start: Offset) -> usize {
        self.0.drain(..self.count_below(start)).len()
    }

    /// Removes the transactions whose marker is at or after `end`.
    pub(crate) fn truncate(&mut self, end: Offset) {
        let kept = self.count_below(end);
        if kept < self.len() {
            *self = self.iter().take(kept).collect();
        }
    }

    fn count_below(&self, offset: Offset) -> usize {
        self.0.partition_point(|entry| entry.aborted.last < offset)
    }
}

impl FromIterator<Aborted> for AbortedIndex {
    fn from_iter<I: IntoIterator<Item = Aborted>>(all: I) -> Self {
        let mut index = Self::default();
        all.into_iter().for_each(|aborted| index.push(aborted));
        index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_agrees_with_a_scan_for_every_interleaving_of_five_transactions() {
        for code in 0..6i64.pow(5) {
            // Each digit of `code` chooses the start of one transaction.
            let aborted = |number: i64| Aborted {
                producer: ProducerId(number),
                first: Offset(code / 6i64.pow(number as u32) % 6),
                last: Offset(5 + number),
            };
            let mut index: AbortedIndex = (0..5).map(aborted).collect();
            if code % 7 < 3 {
                index.truncate(Offset(8));
                index.push(aborted(4));
                assert_eq!(index.remove_below(Offset(6)), 1);
            }
            for (from, to) in [(0, 1), (0, 2), (1, 3), (2, 4), (4, 5), (7, 9)] {
                let scanned = index.iter().filter(|one| one.last.0 >= from && one.first.0 < to);
                assert!(index.overlapping(Offset(from), Offset(to)).eq(scanned), "{index:?}");
            }
        }
    }
}
