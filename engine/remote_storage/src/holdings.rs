//! The offset ranges that the bucket records for each partition outside its head object (the
//! partition's manifest), for the case that the head object is lost.
//!
//! Leaders publish the offset range of each head object with their upload progress, and a restore
//! records where it has ended each partition. Without those end offsets, a repair could not tell
//! the objects that a restore has dropped from those that it has kept.

use crate::Entry;
use crate::Layout;
use crate::cut::Evidence;
use crate::failure::Failure;
use crate::objects::Archive;
use crate::snapshot_slot::read_entries;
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

/// The offset range of each partition in the bucket, as restores and leaders have recorded it
/// outside the partition's manifest. The manifest may have changed since.
#[derive(Default)]
pub struct Holdings {
    /// The last known offset range of each partition in the bucket.
    pub ranges: Ranges,
    /// The offset range of each partition after each restore, with the number of that restore.
    restores: Vec<(u32, Ranges)>,
}

impl Holdings {
    /// Reads the partitions' offset ranges that restores and leaders have recorded in the bucket,
    /// and skips corrupt objects.
    pub async fn read(archive: &Archive) -> Result<Self, Failure> {
        let mut holdings = Self::default();
        for generation in 1..=archive.generation {
            let key = restore_key(&archive.layout, generation);
            let lines = match read_entries(&archive.bucket, &key).await {
                Ok(None) | Err(Failure::Corrupt(_)) => continue,
                read => read?.map(|(_, lines, _)| lines).unwrap_or_default(),
            };
            let range = |(id, start, end): RestoredRange| {
                Some((TopicPartition::parse(&id)?, Offset(start)..Offset(end)))
            };
            holdings.ranges = lines.into_iter().filter_map(range).collect();
            holdings.restores.push((generation, holdings.ranges.clone()));
        }
        for (id, progress) in Evidence::of_progress(archive, archive.generation).await?.progress {
            holdings
                .ranges
                .extend(progress.head.map(|(start, end)| (id, Offset(start)..Offset(end))));
        }
        Ok(holdings)
    }

    /// The last recorded offset range of a partition in the bucket, unless it is empty. A partition
    /// with such a range must have a head object (its manifest).
    #[must_use]
    pub fn expected(&self, id: TopicPartition) -> Option<Range<Offset>> {
        self.ranges.get(&id).filter(|range| !range.is_empty()).cloned()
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
