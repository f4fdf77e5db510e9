//! Chooses which of a partition's data objects form its log. It does no I/O.
//!
//! Failed uploads, compaction, restores and repairs leave several objects with the same offsets, and
//! their boundaries can differ.

use crate::{Entry, Head};
use model::{LeaderEpoch, Offset};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

/// Consecutive offsets of the log, and the object that has them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The offsets, which may be only a part of the source's.
    pub offsets: Range<Offset>,
    /// `None` if no object covers the offsets.
    pub source: Option<Entry>,
}

impl Piece {
    /// The source, if a head can list it as it is.
    #[must_use]
    pub fn whole(&self) -> Option<Entry> {
        self.source.filter(|source| source.offsets() == self.offsets)
    }
}

pub(crate) fn writer_of(entry: &Entry) -> (u32, LeaderEpoch) {
    (entry.name.generation, entry.name.epoch)
}

/// Removes the orphans inside which a later writer has ended an object, and the orphans that
/// continue only those. After a restore or an unclean election, they may have other records than the
/// log.
fn without_forks(head: &Head, mut all: Vec<Entry>) -> Vec<Entry> {
    all.sort_by_key(|entry| (entry.base(), Reverse(writer_of(entry))));
    let (mut open, mut fork_ends) = (Vec::<Entry>::new(), BTreeSet::new());
    all.retain(|entry| {
        open.retain(|other| other.end >= entry.base());
        let is_cut = open.iter().any(|other| {
            writer_of(other) > writer_of(entry) && entry.base() < other.end && other.end < entry.end
        });
        let continues_fork = fork_ends.contains(&(entry.base(), writer_of(entry)))
            && open.iter().all(|other| other.end != entry.base());
        let is_kept = head.names(entry.name) || !is_cut && !continues_fork;
        match is_kept {
            true => open.push(*entry),
            false => _ = fork_ends.insert((entry.end, writer_of(entry))),
        }
        is_kept
    });
    all
}

/// Covers the `needed` offsets, and all later ones that an object has. The `substitutes`, which are
/// fillers and missing objects, are used only where no `intact` object is. `head` is the stored head.
#[must_use]
pub fn chain(
    head: &Head,
    intact: Vec<Entry>,
    substitutes: &[Entry],
    needed: Range<Offset>,
) -> Vec<Piece> {
    let intact = without_forks(head, intact);
    let all = || intact.iter().chain(substitutes);
    let end = all().map(|entry| entry.end).fold(needed.end, Offset::max);
    let bases: BTreeSet<Offset> = all().map(Entry::base).chain([end]).collect();
    let (mut pieces, mut at) = (Vec::new(), needed.start);
    let (mut later, mut open) = (intact.iter().copied().peekable(), Vec::<Entry>::new());
    while at < end {
        open.extend(std::iter::from_fn(|| later.next_if(|entry| entry.base() <= at)));
        open.retain(|entry| entry.end > at);
        // Only the first object of a head may begin before its offset.
        let start_of = |entry: &Entry| if at == needed.start { entry.base() } else { at };
        let best = open.iter().copied().max_by_key(|entry| {
            let (name, fits) = (entry.name, start_of(entry) == entry.base());
            let compacted = (name.epoch, entry.end, Reverse(entry.data_bytes));
            (name.generation, fits, bases.contains(&entry.end), compacted, head.names(name))
        });
        let substitute = || {
            let covering = substitutes.iter().copied().filter(|one| one.offsets().contains(&at));
            covering.max_by_key(|one| (one.name.is_filler(), head.names(one.name)))
        };
        let source = best.or_else(substitute);
        let to = match source {
            Some(entry) if best.is_some() => entry.end,
            Some(entry) => entry.end.min(later.peek().map_or(end, Entry::base)),
            None => bases.range(at.plus(1)..).next().copied().unwrap_or(end),
        };
        pieces.push(Piece { offsets: source.as_ref().map_or(at, start_of)..to, source });
        at = to;
    }
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ObjectName;

    /// An object as (number of restores, base offset, end offset, size).
    type Object = (u32, i64, i64, u64);

    fn entry(&(generation, base, end, data_bytes): &Object) -> Entry {
        Entry {
            name: ObjectName { generation, epoch: LeaderEpoch(1), base: Offset(base), random: 0 },
            end: Offset(end),
            data_bytes,
            snapshot_bytes: 0,
            footer_bytes: 0,
            max_timestamp: 0,
            written_ms: 0,
        }
    }

    /// The offsets of each piece, and the size of its source.
    fn chained_with(intact: &[Object], substitutes: &[Object], end: i64) -> Vec<(i64, i64, u64)> {
        let [intact, substitutes] =
            [intact, substitutes].map(|all| Vec::from_iter(all.iter().map(entry)));
        let pieces = chain(&Head::absent(), intact, &substitutes, Offset::ZERO..Offset(end));
        let size = |one: &Piece| one.source.map_or(0, |source| source.data_bytes);
        pieces.iter().map(|one| (one.offsets.start.0, one.offsets.end.0, size(one))).collect()
    }

    fn chained(intact: &[Object]) -> Vec<(i64, i64, u64)> {
        chained_with(intact, &[], 0)
    }

    #[test]
    fn manifest_rebuild_prefers_overlapping_objects_that_are_contiguous_compacted_or_restored() {
        let failed_upload = [(0, 0, 12, 9), (0, 0, 10, 9), (0, 10, 20, 9)];
        assert_eq!(chained(&failed_upload), [(0, 10, 9), (10, 20, 9)]);
        let compacted =
            [(0, 0, 10, 9), (0, 10, 20, 9), (0, 0, 20, 3), (0, 20, 30, 9), (0, 20, 30, 2)];
        assert_eq!(chained(&compacted), [(0, 20, 3), (20, 30, 2)]);
        assert_eq!(chained(&[(0, 0, 10, 9), (0, 10, 20, 9), (1, 0, 7, 6)]), [(0, 7, 6)]);
        assert_eq!(
            chained(&[(0, 0, 10, 9), (0, 20, 30, 9)]),
            [(0, 10, 9), (10, 20, 0), (20, 30, 9)]
        );
    }

    #[test]
    fn needed_offsets_before_and_after_the_objects_are_gaps() {
        assert_eq!(
            chained_with(&[(0, 10, 20, 9)], &[], 25),
            [(0, 10, 0), (10, 20, 9), (20, 25, 0)]
        );
    }

    #[test]
    fn recovered_object_replaces_its_part_of_a_filler_although_the_boundaries_differ() {
        let pieces = chained_with(&[(0, 5, 12, 9), (0, 10, 20, 8)], &[(0, 0, 10, 1)], 0);
        assert_eq!(pieces, [(0, 5, 1), (5, 12, 9), (12, 20, 8)]);
    }
}
