//! Records which segments an older release wrote, so that an upgrade shortens no retention.
//!
//! Version 0.1.0 counted `retention.ms` from a segment's last write if that was later than its
//! timestamps. The directories of 0.2.0 look the same, so they get that longer deadline too.
//! Retention asks only `Upgrade::retained_since`.

use crate::directory::high_watermarks::{decode, encode};
use crate::log::segment_files::SegmentFiles;
use model::{Offset, TopicPartition};
use runtime::{clock, fs};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// The state of a node's logs at the first start after an older release had used them.
#[derive(Debug)]
pub struct Upgrade {
    /// The time of that start, in milliseconds since the Unix epoch.
    at_ms: i64,
    /// For each partition, an offset above the base offsets of the segments that it had.
    ends: BTreeMap<TopicPartition, Offset>,
}

/// When a segment or a tiered object was last written, in milliseconds since the Unix epoch.
pub(crate) enum Written {
    /// The time of the last append.
    Appended(i64),
    /// The time at which compaction or an upload copied the records.
    Copied(i64),
}

impl Upgrade {
    /// The `upgraded_ms` for the superblocks of this start, given those that are stored.
    pub(crate) fn time_ms(stored: &[i64]) -> i64 {
        let latest_ms = stored.iter().copied().max().unwrap_or(-1);
        if stored.contains(&0) {
            clock::unix_ms().max(latest_ms.saturating_add(1))
        } else {
            latest_ms
        }
    }

    /// Reads the file of each directory, which is given with its partitions' durable offsets.
    /// Without a valid file, all current segments count as old, so a fault only delays deletion.
    /// It must run before recovery or an append changes a segment.
    pub(crate) async fn load(
        at_ms: i64,
        dirs: impl Iterator<Item = (&Path, Vec<(TopicPartition, Offset)>)>,
    ) -> Option<Arc<Self>> {
        (at_ms > 0).then_some(())?;
        let (mut ends, mut files) = (BTreeMap::new(), Vec::new());
        for (dir, partitions) in dirs {
            // The time in the name invalidates the file after a rollback and another upgrade.
            let path = dir.join(format!("upgrade-{at_ms}"));
            let stored = fs::read(&path).await.ok().and_then(|bytes| decode(&bytes));
            let current = partitions.iter().map(|(id, end)| (*id, files_end(dir, *id).max(*end)));
            for (id, end) in stored.clone().unwrap_or_else(|| current.collect()) {
                let known = ends.entry(id).or_insert(end);
                *known = end.max(*known);
            }
            files.push((path, stored));
        }
        // Each directory lists all partitions, because they can move between directories.
        for (path, _) in files.iter().filter(|(_, stored)| stored.as_ref() != Some(&ends)) {
            // A full disk must not stop the broker. The next start writes the file again.
            if fs::replace(path, encode(&ends).as_bytes()).await.is_err() {
                let _ = fs::remove_file(path);
            }
        }
        Some(Arc::new(Self { at_ms, ends }))
    }

    /// The time from which `retention.ms` must have passed too, if the segment at `base` existed at
    /// the upgrade.
    pub(crate) fn retained_since(
        &self,
        id: TopicPartition,
        base: Offset,
        written: Written,
    ) -> Option<i64> {
        let (written_ms, since_ms) = match written {
            Written::Appended(ms) => (ms, ms),
            // Each copy is a new file, which must not postpone the deadline indefinitely.
            Written::Copied(ms) => (ms, ms.min(self.at_ms)),
        };
        self.covers(id, base, written_ms).then_some(since_ms)
    }

    /// Whether the segment at `base`, last written at `written_ms`, existed at the upgrade. The
    /// time alone cannot show that, because appends and recovery write to old segments too.
    fn covers(&self, id: TopicPartition, base: Offset, written_ms: i64) -> bool {
        assert!(base >= Offset::ZERO, "a base offset is not negative");
        written_ms <= self.at_ms || self.ends.get(&id).is_some_and(|end| base < *end)
    }
}

/// An offset above the base offsets of a partition's segment files.
fn files_end(dir: &Path, id: TopicPartition) -> Offset {
    let Ok(names) = fs::list(&dir.join("partitions").join(id.to_string())) else {
        return Offset(i64::MAX);
    };
    Offset(SegmentFiles::of(&names).bases.last().map_or(0, |base| base.0.saturating_add(1)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{PartitionIndex, TopicId};

    #[test]
    fn copy_of_old_records_is_retained_from_its_write_but_at_most_from_the_upgrade() {
        let id = |n| TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(n) };
        let upgrade = Upgrade { at_ms: 100, ends: BTreeMap::from([(id(0), Offset(5))]) };
        let since = |n, base, written| upgrade.retained_since(id(n), Offset(base), written);
        assert_eq!(since(0, 0, Written::Copied(70)), Some(70));
        assert_eq!(since(0, 0, Written::Copied(900)), Some(100));
        assert_eq!(since(0, 4, Written::Appended(900)), Some(900));
        assert_eq!(
            [since(0, 5, Written::Appended(900)), since(1, 0, Written::Copied(900))],
            [None; 2]
        );
    }
}
