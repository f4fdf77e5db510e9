//! Detects lost, duplicated and reordered records by their sequence numbers.

use std::collections::BTreeMap;

/// A half-open range of sequence numbers, as (start, end).
pub(crate) type Span = (u64, u64);

/// The sequence numbers that were seen from one producer in one partition. They start at 0.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Seen {
    next: u64,
    /// The gaps below `next`, as a map from start to exclusive end.
    gaps: BTreeMap<u64, u64>,
    /// The numbers that were seen more than once.
    pub(crate) repeated: Vec<Span>,
    /// The numbers that were seen after a higher one.
    pub(crate) late: Vec<Span>,
}

/// Appends a number to `spans`, extending the last span if they are adjacent.
fn note(spans: &mut Vec<Span>, number: u64) {
    match spans.last_mut() {
        Some(last) if last.1 == number => last.1 += 1,
        _ => spans.push((number, number + 1)),
    }
}

/// Counts the numbers of `spans` that also lie in `others`, whose spans must not overlap.
pub(crate) fn shared(spans: &[Span], others: &[Span]) -> u64 {
    let of = |&(first, behind): &Span| -> u64 {
        others.iter().map(|&(f, b)| behind.min(b).saturating_sub(first.max(f))).sum()
    };
    spans.iter().map(of).sum()
}

/// Counts the numbers in `spans`.
pub(crate) fn length(spans: &[Span]) -> u64 {
    spans.iter().map(|(first, behind)| behind - first).sum()
}

/// Removes up to `budget` numbers from the front of `spans`, and deducts them from the budget. Each
/// offset that a consumer skipped explains at most one missing record.
pub(crate) fn excuse(spans: Vec<Span>, budget: &mut u64) -> Vec<Span> {
    let rest = |(first, behind): Span| {
        let excused = (behind - first).min(*budget);
        *budget -= excused;
        (first + excused < behind).then_some((first + excused, behind))
    };
    spans.into_iter().filter_map(rest).collect()
}

/// Sorts the spans and merges those that touch or overlap.
pub(crate) fn joined(mut spans: Vec<Span>) -> Vec<Span> {
    spans.sort_unstable();
    let mut all: Vec<Span> = Vec::with_capacity(spans.len());
    for (first, behind) in spans {
        match all.last_mut() {
            Some(last) if first <= last.1 => last.1 = last.1.max(behind),
            _ => all.push((first, behind)),
        }
    }
    all
}

/// The classification of a consumed record by its sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    InOrder,
    /// The record arrived after one with a higher sequence number.
    OutOfOrder,
    /// The record was seen before.
    Duplicate,
}

impl Seen {
    pub(crate) fn see(&mut self, sequence: u64) -> Verdict {
        if sequence >= self.next {
            if sequence > self.next {
                self.gaps.insert(self.next, sequence);
            }
            self.next = sequence + 1;
            return Verdict::InOrder;
        }
        let gap = self.gaps.range(..=sequence).next_back().map(|(first, behind)| (*first, *behind));
        let Some((first, behind)) = gap.filter(|(_, behind)| sequence < *behind) else {
            note(&mut self.repeated, sequence);
            return Verdict::Duplicate;
        };
        note(&mut self.late, sequence);
        self.gaps.remove(&first);
        if first < sequence {
            self.gaps.insert(first, sequence);
        }
        if sequence + 1 < behind {
            self.gaps.insert(sequence + 1, behind);
        }
        Verdict::OutOfOrder
    }

    /// The lowest sequence number that was seen.
    pub(crate) fn first(&self) -> Option<u64> {
        self.ranges().first().map(|(first, _)| *first)
    }

    /// The sequence numbers that were seen, as sorted spans.
    fn ranges(&self) -> Vec<Span> {
        let mut ranges = Vec::new();
        let mut from = 0;
        for (&first, &behind) in &self.gaps {
            if from < first {
                ranges.push((from, first));
            }
            from = behind;
        }
        if from < self.next {
            ranges.push((from, self.next));
        }
        ranges
    }

    /// Merges the numbers that another consumer of the same group saw. Returns how many numbers
    /// both saw.
    pub(crate) fn join(&mut self, other: &Self) -> u64 {
        let mut all = self.ranges();
        let mine = length(&all);
        let theirs = other.ranges();
        let sum = mine + length(&theirs);
        all.extend(theirs);
        let all = joined(all);
        self.next = all.last().map_or(0, |(_, behind)| *behind);
        self.gaps.clear();
        let mut from = 0;
        for &(first, behind) in &all {
            if from < first {
                self.gaps.insert(from, first);
            }
            from = behind;
        }
        self.repeated.extend_from_slice(&other.repeated);
        self.late.extend_from_slice(&other.late);
        sum - length(&all)
    }

    /// The numbers below `sent` that were not seen, excluding `failed`. `failed` holds the merged
    /// spans of unacknowledged records, which carry no guarantee.
    pub(crate) fn lost(&self, sent: u64, failed: &[Span]) -> Vec<Span> {
        let tail = (self.next < sent).then_some((self.next, sent));
        let missing = self.gaps.iter().map(|(&first, &behind)| (first, behind)).chain(tail);
        let mut lost = Vec::new();
        for (mut first, behind) in missing {
            for &(f, b) in failed {
                if b <= first || f >= behind {
                    continue;
                }
                if first < f {
                    lost.push((first, f));
                }
                first = first.max(b);
            }
            if first < behind {
                lost.push((first, behind));
            }
        }
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_duplication_and_reordering_are_distinguished() {
        let mut seen = Seen::default();
        let verdicts: Vec<_> = [0, 1, 4, 2, 2, 9, 1].iter().map(|n| seen.see(*n)).collect();
        use Verdict::{Duplicate, InOrder, OutOfOrder};
        assert_eq!(
            verdicts,
            [InOrder, InOrder, InOrder, OutOfOrder, Duplicate, InOrder, Duplicate]
        );
        // Missing: 3, 5 to 8, and 10, 11.
        assert_eq!(length(&seen.lost(12, &[])), 7);
        assert_eq!(seen.lost(12, &[(5, 7), (11, 12)]), [(3, 4), (7, 9), (10, 11)]);
        assert_eq!((seen.repeated.len(), length(&seen.late)), (2, 1));
        assert_eq!(shared(&seen.repeated, &[(0, 2)]), 1);
        assert_eq!(Seen::default().lost(3, &[]), [(0, 3)]);
    }

    #[test]
    fn each_skipped_offset_explains_at_most_one_missing_record() {
        let mut budget = 5;
        assert_eq!(excuse(vec![(0, 3), (7, 12), (20, 21)], &mut budget), [(9, 12), (20, 21)]);
        assert_eq!(budget, 0);
    }

    #[test]
    fn join_merges_the_sequences_of_two_consumers() {
        let see = |numbers: &[u64]| {
            let mut seen = Seen::default();
            for number in numbers {
                seen.see(*number);
            }
            seen
        };
        let mut seen = see(&[0, 1, 2, 3, 8]);
        assert_eq!(seen.join(&see(&[2, 3, 4, 5])), 2);
        assert_eq!(seen.join(&see(&[])), 0);
        assert_eq!(length(&seen.lost(10, &[])), 3);
        assert_eq!(seen.join(&see(&[6, 7, 8, 9])), 1);
        assert_eq!(seen.lost(10, &[]), []);
        assert_eq!(seen.see(9), Verdict::Duplicate);
        assert_eq!(seen.see(10), Verdict::InOrder);
    }
}
