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
    /// The first number that was seen after the partition's last absent offset.
    #[serde(skip)]
    pub(crate) intact_from: Option<u64>,
}

/// The offsets of a partition that a reader passed without receiving anything.
#[derive(Clone, Copy, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Absent {
    /// The offsets that it skipped after OFFSET_OUT_OF_RANGE.
    pub(crate) skipped: u64,
    /// The offsets that were missing within and between batches.
    pub(crate) gaps: u64,
}

impl Absent {
    pub(crate) fn count(self) -> u64 {
        self.skipped + self.gaps
    }
}

/// Some records of one partition, as sorted and disjoint spans by producer.
#[derive(Clone)]
pub(crate) struct Records(BTreeMap<u32, Vec<Span>>);

impl Records {
    pub(crate) fn of(spans: impl Iterator<Item = (u32, Vec<Span>)>) -> Self {
        Self(spans.filter(|(_, spans)| !spans.is_empty()).collect())
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.values().map(|spans| length(spans)).sum()
    }

    pub(crate) fn spans(&self) -> impl Iterator<Item = (u32, Span)> {
        self.0.iter().flat_map(|(producer, spans)| spans.iter().map(|span| (*producer, *span)))
    }

    pub(crate) fn without(&self, other: &Self) -> Self {
        let others = |producer| other.0.get(producer).map_or(&[][..], Vec::as_slice);
        Self::of(self.0.iter().map(|(producer, spans)| (*producer, minus(spans, others(producer)))))
    }

    pub(crate) fn within(&self, other: &Self) -> Self {
        self.without(&self.without(other))
    }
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

/// The numbers of `spans` that are not in `others`. Both are sorted and disjoint.
pub(crate) fn minus(spans: &[Span], others: &[Span]) -> Vec<Span> {
    let mut rest = Vec::new();
    for &(mut first, end) in spans {
        let later = &others[others.partition_point(|other| other.1 <= first)..];
        for other in later.iter().take_while(|other| other.0 < end) {
            rest.extend((first < other.0).then_some((first, other.0)));
            first = other.1;
        }
        rest.extend((first < end).then_some((first, end)));
    }
    rest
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

    /// The number after the highest one that was seen.
    pub(crate) fn end(&self) -> u64 {
        self.next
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

    /// The numbers below `sent` that were not seen and are not `excused`.
    pub(crate) fn missing<'e>(
        &self,
        sent: u64,
        excused: impl IntoIterator<Item = &'e Span>,
    ) -> Vec<Span> {
        let unseen = minus(&[(0, sent)], &self.ranges());
        minus(&unseen, &joined(excused.into_iter().copied().collect()))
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
        assert_eq!(length(&seen.missing(12, &[])), 7);
        assert_eq!(seen.missing(12, &[(5, 7), (11, 12)]), [(3, 4), (7, 9), (10, 11)]);
        assert_eq!((seen.repeated.len(), length(&seen.late)), (2, 1));
        assert_eq!(shared(&seen.repeated, &[(0, 2)]), 1);
        assert_eq!(Seen::default().missing(3, &[]), [(0, 3)]);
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
        assert_eq!(length(&seen.missing(10, &[])), 3);
        assert_eq!(seen.join(&see(&[6, 7, 8, 9])), 1);
        assert_eq!(seen.missing(10, &[]), []);
        assert_eq!(seen.see(9), Verdict::Duplicate);
        assert_eq!(seen.see(10), Verdict::InOrder);
    }
}
