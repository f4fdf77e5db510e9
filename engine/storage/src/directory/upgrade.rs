//! Records which segments an older release wrote, so that an upgrade shortens no retention.
//!
//! Version 0.1.0 counted `retention.ms` from a segment's last write if that was later than its
//! timestamps. The directories of 0.2.0 look the same, so they get that longer deadline too.

use crate::directory::high_watermarks::{decode, encode};
use crate::log::segment_files::SegmentFiles;
use model::{Offset, TopicPartition};
use runtime::fs;
use std::collections::BTreeMap;
use std::path::Path;

/// The state of a node's logs at the first start after an older release had used them.
#[derive(Debug)]
pub struct Upgrade {
    /// The time of that start, in milliseconds since the Unix epoch.
    pub(crate) at_ms: i64,
    /// For each partition, an offset above the base offsets of the segments that it had.
    ends: BTreeMap<TopicPartition, Offset>,
}

impl Upgrade {
    /// Reads the file of each directory, which is given with its partitions' durable offsets.
    /// Without a valid file, all current segments count as old, so a fault only delays deletion.
    pub(crate) async fn load(at_ms: i64, dirs: &[(&Path, Vec<(TopicPartition, Offset)>)]) -> Self {
        assert!(at_ms > 0, "an older release has used a directory");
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
        Self { at_ms, ends }
    }

    /// Whether the segment at `base`, last written at `written_ms`, existed at the upgrade. The
    /// time alone cannot show that, because appends and recovery write to old segments too.
    pub(crate) fn covers(&self, id: TopicPartition, base: Offset, written_ms: i64) -> bool {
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
