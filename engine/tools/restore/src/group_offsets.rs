//! Fits the committed offsets of the snapshots to the restored partitions. It does no I/O.

use crate::cut::Cut;
use crate::report::{Loss, RestoreReport};
use crate::survey::{Extent, Survey};
use coordinator::{LogRecord, OffsetCommitValue, offset_record, partition_of_name};
use model::{LeaderEpoch, PartitionIndex, Topic, TopicId, TopicPartition};
use remote_storage::Layout;
use remote_storage::snapshot_format::{CommittedOffset, OffsetsEntry};
use remote_storage::snapshot_slot::offsets_key;
use remote_storage::topics::Snapshot;
use std::collections::{BTreeMap, BTreeSet};

/// The restored state of one partition of `__consumer_offsets`.
pub(super) struct Coordinator {
    pub(super) id: TopicPartition,
    /// The records of its log.
    pub(super) records: Vec<LogRecord>,
    /// The committed offsets in `records`, as entries for this partition's snapshot in the bucket.
    /// `taken_ms` is the time of the snapshot that they were restored from.
    pub(super) entries: Vec<OffsetsEntry>,
    pub(super) taken_ms: i64,
}

/// Clamps a committed offset to the partition's restored range. Returns whether it was outside.
fn clamp(committed: &mut CommittedOffset, extent: Option<&Extent>) -> bool {
    let (start, end) = extent.map(|extent| (extent.start, extent.end)).unwrap_or_default();
    let (before, log_end) = (committed.offset, extent.map_or(0, |extent| extent.log_end().0));
    // Kafka stores a negative offset as it is, and clients take it as no offset.
    if before >= 0 {
        committed.offset = before.max(start.0).min(log_end);
    }
    // A consumer checks that the record before its offset has this epoch.
    if before <= start.0 || before > end.0 {
        committed.leader_epoch = None;
    }
    committed.offset != before
}

/// Restores the groups' committed offsets for `topics`. A partition that is missing from `extents`
/// counts as empty. The commits get the time `now_ms`, so that the outage does not count towards
/// `offsets.retention.minutes`.
pub(super) fn restore(
    (survey, layout, cut): (&Survey, &Layout, &Cut),
    (topics, extents): (&[Topic], &BTreeMap<TopicPartition, Extent>),
    now_ms: i64,
    report: &mut RestoreReport,
) -> Vec<Coordinator> {
    let at_cut = |id, entries| cut.offsets(id, entries, topics);
    let topics: BTreeMap<TopicId, &Topic> = topics.iter().map(|one| (one.id, one)).collect();
    let (mut groups, mut share_groups) = (BTreeSet::new(), Vec::new());
    let (mut coordinators, mut moved, mut lost) = (Vec::new(), Vec::new(), Vec::new());
    let mut skipped = Vec::new();
    for (id, snapshot) in &survey.offsets {
        let mut coordinator =
            Coordinator { id: *id, records: Vec::new(), entries: Vec::new(), taken_ms: 0 };
        let mut entries = Vec::new();
        if let Snapshot::Intact(header, stored) = snapshot {
            (coordinator.taken_ms, entries) = (header.taken_ms, stored.clone());
            let age_ms = now_ms.saturating_sub(header.taken_ms).max(0);
            report.offsets_age_ms = Some(report.offsets_age_ms.map_or(age_ms, |ms| ms.min(age_ms)));
        } else {
            lost.push(offsets_key(layout, *id));
        }
        for mut entry in at_cut(*id, entries) {
            match &mut entry {
                OffsetsEntry::ShareGroup(name) => share_groups.push(name.clone()),
                OffsetsEntry::Committed { group, topic_id, partitions } => {
                    let topic = TopicId::parse(topic_id).and_then(|id| topics.get(&id));
                    // Clients look for a group only in the offsets partition of its name's hash.
                    let home = partition_of_name(group, survey.offsets.len() as i32);
                    let Some(topic) = topic.filter(|_| home == id.partition.0) else { continue };
                    partitions.retain(|one| (0..topic.partitions).contains(&one.partition));
                    for one in partitions {
                        let (index, before) = (one.partition, one.offset);
                        let partition = PartitionIndex(index);
                        if clamp(
                            one,
                            extents.get(&TopicPartition { topic_id: topic.id, partition }),
                        ) {
                            let (name, after) = (&topic.name, one.offset);
                            let text = format!("{group} in {name}-{index}: {before} to {after}");
                            skipped.extend((before < after).then(|| text.clone()));
                            moved.push(text);
                        }
                        coordinator.records.push(record(group, topic, one, now_ms));
                    }
                    groups.insert(group.clone());
                }
            }
            coordinator.entries.push(entry);
        }
        coordinators.push(coordinator);
    }
    report.groups = groups.len();
    let message = "These committed offsets were outside the restored records, and were moved.";
    report.changed.extend(Loss::of("moved_offsets", message, moved));
    let message = "The bucket lacks deleted records that these groups had not committed yet, so the \
                   groups skip them.";
    report.not_restored.extend(Loss::of("skipped_input", message, skipped));
    let message = "These snapshots are missing or corrupt, so the groups in them have no offsets.";
    report.not_restored.extend(Loss::of("offsets_snapshots", message, lost));
    let message = "These share groups start again at their share.auto.offset.reset.";
    report.not_restored.extend(Loss::of("share_groups", message, share_groups));
    coordinators
}

fn record(group: &str, topic: &Topic, committed: &CommittedOffset, now_ms: i64) -> LogRecord {
    let value = OffsetCommitValue {
        offset: committed.offset,
        leader_epoch: committed.leader_epoch.map(LeaderEpoch),
        metadata: committed.metadata.clone(),
        commit_timestamp: now_ms,
        expire_timestamp: None,
        topic_id: Some(topic.id),
    };
    offset_record(group, &topic.name, committed.partition, Some(&value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Offset;

    #[test]
    fn an_offset_keeps_its_leader_epoch_only_within_the_restored_records() {
        let (start, end) = (Offset(10), Offset(20));
        let extent = Extent { start, end, open_transactions: 1, ..Extent::default() };
        let clamped = |offset, extent| {
            let (leader_epoch, metadata) = (Some(3), String::new());
            let mut committed = CommittedOffset { partition: 0, offset, leader_epoch, metadata };
            (clamp(&mut committed, extent), committed.offset, committed.leader_epoch)
        };
        assert_eq!(clamped(4, Some(&extent)), (true, 10, None));
        assert_eq!(clamped(20, Some(&extent)), (false, 20, Some(3)));
        assert_eq!(clamped(21, Some(&extent)), (false, 21, None));
        assert_eq!(clamped(90, Some(&extent)), (true, 21, None));
        assert_eq!(clamped(-1, Some(&extent)), (false, -1, None));
        assert_eq!(clamped(90, None), (true, 0, None));
    }
}
