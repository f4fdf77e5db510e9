//! The offset ranges that the bucket records for each partition outside its head object (the
//! partition's manifest), for the case that the head object is lost.
//!
//! Leaders publish the offset range of each head object with their upload progress, and a restore
//! records where it has ended each partition. Without those end offsets, a repair could not tell
//! the objects that a restore has dropped from those that it has kept.

use crate::checkpoint::Checkpoint;
use crate::cut::Evidence;
use crate::failure::{Failure, unless_lost};
use crate::objects::Archive;
use crate::snapshot_slot::read_entries;
use crate::{Entry, Head, Layout, ObjectName};
use model::{Offset, TopicPartition};
use std::collections::BTreeMap;
use std::ops::Range;

/// One line of the object in which a restore records its result: a partition, and its start and end
/// offsets in the bucket after the restore.
pub type RestoredRange = (String, i64, i64);
type Ranges = BTreeMap<TopicPartition, Range<Offset>>;

/// The key of the object in which restore number `generation` has recorded each partition's offset
/// range.
#[must_use]
pub fn restore_key(layout: &Layout, generation: u32) -> String {
    format!("{}restore-{generation}", layout.cut_prefix())
}

/// Reads the record of a restore. One that is missing or corrupt has no ranges.
async fn read_ranges(archive: &Archive, key: &str) -> Result<Option<Ranges>, Failure> {
    let range = |(id, start, end): RestoredRange| {
        Some((TopicPartition::parse(&id)?, Offset(start)..Offset(end)))
    };
    let read = unless_lost(read_entries(&archive.bucket, key).await)?.flatten();
    Ok(read.map(|(_, lines, _)| lines.into_iter().filter_map(range).collect()))
}

/// The offset range of each partition in the bucket, as restores and leaders have recorded it
/// outside the partition's manifest. The manifest may have changed since.
#[derive(Default)]
pub struct Holdings {
    /// The last known offset range of each partition in the bucket.
    pub ranges: Ranges,
    /// The offsets that a leader has evicted, for each partition whose head lacks some of them.
    pub evicted: Ranges,
    /// Whether a broker has found that the store is an older copy.
    pub is_behind: bool,
    /// The log start offsets that leaders have added to such a store.
    pub(crate) starts: BTreeMap<String, i64>,
    /// The offset range of each partition after each restore, with the number of that restore.
    restores: Vec<(u32, Ranges)>,
}

impl Holdings {
    /// Reads only the offset ranges that restores have recorded.
    pub async fn of_restores(archive: &Archive) -> Result<Self, Failure> {
        let mut holdings = Self::default();
        for generation in 1..=archive.generation {
            let kept = restore_key(&archive.layout, generation);
            if let Some(ranges) = read_ranges(archive, &kept).await? {
                holdings.ranges.clone_from(&ranges);
                holdings.restores.push((generation, ranges));
            }
        }
        Ok(holdings)
    }

    /// Reads the partitions' offset ranges that restores and leaders have recorded in the bucket,
    /// and skips corrupt objects.
    pub async fn read(archive: &Archive) -> Result<Self, Failure> {
        let mut holdings = Self::of_restores(archive).await?;
        for (id, progress) in Evidence::of_progress(archive, archive.generation).await?.progress {
            holdings
                .ranges
                .extend(progress.head.map(|(start, end)| (id, Offset(start)..Offset(end))));
        }
        let (checkpoint, _) = Checkpoint::read(archive).await?;
        (holdings.is_behind, holdings.starts) = (checkpoint.expected.is_some(), checkpoint.starts);
        for (id, (start, end)) in checkpoint.gaps {
            let evicted = Offset(start.max(0))..Offset(end);
            holdings.evicted.extend(TopicPartition::parse(&id).map(|id| (id, evicted)));
        }
        Ok(holdings)
    }

    /// The last recorded offset range of a partition in the bucket, unless it is empty. A partition
    /// with such a range must have a head object (its manifest).
    #[must_use]
    pub fn expected(&self, id: TopicPartition) -> Option<Range<Offset>> {
        let published = self.ranges.get(&id).filter(|range| !range.is_empty());
        self.evicted.get(&id).or(published).cloned()
    }

    /// The partitions that must have a head.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        let ids = self.ranges.keys().chain(self.evicted.keys()).copied();
        ids.filter(|id| self.expected(*id).is_some())
    }

    /// The offsets after a head's end that were recorded as uploaded.
    #[must_use]
    pub fn lost_tail(&self, id: TopicPartition, head: &Head) -> Option<Range<Offset>> {
        let recorded = self.expected(id).filter(|range| range.end > head.end && !head.is_closed)?;
        Some(head.end.max(recorded.start)..recorded.end)
    }

    /// The records of earlier restores that must change, because these heads list objects that they
    /// count as dropped.
    #[must_use]
    pub fn amended(
        &self,
        heads: &BTreeMap<TopicPartition, &Head>,
    ) -> Vec<(u32, Vec<RestoredRange>)> {
        let amend = |(generation, ranges): &(u32, Ranges)| {
            let end_of = |id: &TopicPartition, range: &Range<Offset>| {
                let entries = heads.get(id).into_iter().flat_map(|head| &head.entries);
                let earlier = entries.filter(|entry| entry.name.generation < *generation);
                earlier.map(|entry| entry.end).fold(range.end, Offset::max)
            };
            let lines =
                ranges.iter().map(|(id, one)| (id.to_string(), one.start.0, end_of(id, one).0));
            let has_changed = ranges.iter().any(|(id, one)| end_of(id, one) > one.end);
            has_changed.then(|| (*generation, lines.collect()))
        };
        self.restores.iter().filter_map(amend).collect()
    }

    /// The restore that has ended a partition at or before the start of this object, if there is one.
    #[must_use]
    pub fn ended_before(&self, id: TopicPartition, name: ObjectName) -> Option<u32> {
        let mut later =
            self.restores.iter().filter(|(generation, _)| *generation > name.generation);
        let found = later.find(|(_, all)| all.get(&id).is_some_and(|range| range.end <= name.base));
        found.map(|(generation, _)| *generation)
    }

    /// Whether a restore after this data object's upload has dropped it, by ending the partition
    /// before the object's end offset.
    #[must_use]
    pub fn is_dropped(&self, id: TopicPartition, entry: &Entry) -> bool {
        let later =
            self.restores.iter().filter(|(generation, _)| *generation > entry.name.generation);
        later.filter_map(|(_, ranges)| ranges.get(&id)).any(|range| range.end < entry.end)
    }
}
