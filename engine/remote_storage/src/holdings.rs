//! What the bucket says about its partitions apart from their heads, for the case that a head is
//! lost.
//!
//! Leaders publish the range of each head with their progress, and a restore records where it has
//! ended each partition. Without those ends, a repair could not tell the objects that a restore has
//! dropped from those that it has kept.

use crate::Entry;
use crate::Layout;
use crate::cut::Evidence;
use crate::failure::Failure;
use crate::objects::Archive;
use crate::snapshot_slot::read_entries;
use model::{Offset, TopicPartition};
use std::collections::BTreeMap;
use std::ops::Range;

/// One line of a restore's record: a partition, and the start and the end of its head.
pub type RestoredRange = (String, i64, i64);
type Ranges = BTreeMap<TopicPartition, Range<Offset>>;

/// The key of the record of the restore that began a generation.
#[must_use]
pub fn restore_key(layout: &Layout, generation: u32) -> String {
    format!("{}restore-{generation}", layout.cut_prefix())
}

/// The recorded ranges. A head may have moved on since.
#[derive(Default)]
pub struct Holdings {
    /// The last known range of each head.
    pub ranges: Ranges,
    /// The ranges that each restore has left, by its generation.
    restores: Vec<(u32, Ranges)>,
}

impl Holdings {
    /// Reads the records that are intact.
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

    /// The offsets that a partition must have a head for, if any.
    #[must_use]
    pub fn expected(&self, id: TopicPartition) -> Option<Range<Offset>> {
        self.ranges.get(&id).filter(|range| !range.is_empty()).cloned()
    }

    /// Whether a later restore has ended the partition before this object's end.
    #[must_use]
    pub fn is_dropped(&self, id: TopicPartition, entry: &Entry) -> bool {
        let later =
            self.restores.iter().filter(|(generation, _)| *generation > entry.name.generation);
        later.filter_map(|(_, ranges)| ranges.get(&id)).any(|range| range.end < entry.end)
    }
}
