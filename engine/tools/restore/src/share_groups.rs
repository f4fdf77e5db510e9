//! Finds the share groups in a snapshot of offsets.

use remote_storage::snapshot_format::{OffsetsEntry, TimedOffset};
use std::collections::BTreeMap;

/// The share groups in a snapshot, each with the topic ID and the history of its entries.
pub(super) fn share_groups(
    entries: &[OffsetsEntry],
) -> BTreeMap<&str, Vec<(&str, &[TimedOffset])>> {
    let mut groups: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for entry in entries {
        match entry {
            OffsetsEntry::ShareGroup(name) => _ = groups.insert(name, Vec::new()),
            OffsetsEntry::Committed { group, topic_id, history, .. } => {
                if let Some(all) = groups.get_mut(&**group) {
                    all.push((&**topic_id, &history[..]));
                }
            }
        }
    }
    groups
}
