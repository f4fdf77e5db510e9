//! Fits the committed offsets of the snapshots to the restored partitions. It does no I/O.

use crate::cut::Cut;
use crate::report::{Loss, RestoreReport};
use crate::share_groups::share_groups;
use crate::survey::{Extent, Survey};
use coordinator::{
    LogRecord, OffsetCommitValue, SharePartitionKey, offset_record, partition_of_name,
    share_group_records, share_start_record,
};
use metadata::topic_settings::SHARE_STATES_TOPIC;
use model::{LeaderEpoch, PartitionIndex, Topic, TopicId, TopicPartition};
use remote_storage::Layout;
use remote_storage::offset_history::{self, ALWAYS_SETTLED};
use remote_storage::snapshot_format::{CommittedOffset, OffsetsEntry, TimedOffset};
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

/// The records of the restored internal topics.
#[derive(Default)]
pub(super) struct Restored {
    pub(super) coordinators: Vec<Coordinator>,
    /// The logs of the partitions of `__share_group_state`.
    pub(super) share_states: BTreeMap<TopicPartition, Vec<LogRecord>>,
}

/// Chooses the groups' offsets, and collects what the report says about them.
struct Fitter<'a> {
    topics: BTreeMap<TopicId, &'a Topic>,
    extents: &'a BTreeMap<TopicPartition, Extent>,
    settled_ms: Option<i64>,
    /// The offsets that were moved back to the settled time, clamped, and clamped forwards.
    returned: Vec<String>,
    moved: Vec<String>,
    skipped: Vec<String>,
}

impl Fitter<'_> {
    /// The offset from which a group continues in each partition of a topic.
    fn fit(
        &mut self,
        (group, topic): (&str, &Topic),
        mut latest: Vec<CommittedOffset>,
        history: &[TimedOffset],
    ) -> Vec<CommittedOffset> {
        let histories = history.chunk_by(|one, next| one.1.partition == next.1.partition);
        let histories = BTreeMap::from_iter(histories.map(|own| (own[0].1.partition, own)));
        if latest.is_empty() {
            latest.extend(histories.values().map(|own| own[own.len() - 1].1.clone()));
        }
        latest.retain(|one| (0..topic.partitions).contains(&one.partition));
        for one in &mut latest {
            let (index, committed) = (one.partition, one.offset);
            let id = TopicPartition { topic_id: topic.id, partition: PartitionIndex(index) };
            let text = |to| format!("{group} in {}-{index}: {committed} to {to}", topic.name);
            let extent = self.extents.get(&id);
            let start = extent.map_or(0, |extent| extent.start.0);
            if let Some((own, ms)) = histories.get(&index).zip(self.settled_ms) {
                let (offset, metadata) = (start.min(committed), String::new());
                let first =
                    CommittedOffset { partition: index, offset, leader_epoch: None, metadata };
                let earlier = offset_history::settled(own, ms).filter(|it| it.offset >= offset);
                *one = earlier.cloned().unwrap_or(first);
            }
            if clamp(one, extent) {
                self.skipped.extend((committed < one.offset).then(|| text(one.offset)));
                self.moved.push(text(one.offset));
            } else if one.offset < committed {
                self.returned.push(text(one.offset));
            }
        }
        latest
    }

    fn describe(self, report: &mut RestoreReport) {
        let message = "These groups read records again, because the bucket may lack what they wrote \
                       after the new offset.";
        report.changed.extend(Loss::of("earlier_offsets", message, self.returned));
        let message = "These committed offsets were outside the restored records, and were moved.";
        report.changed.extend(Loss::of("moved_offsets", message, self.moved));
        let message = "The bucket lacks deleted records that these groups had not committed yet, so \
                       the groups skip them.";
        report.not_restored.extend(Loss::of("skipped_input", message, self.skipped));
    }
}

/// Restores the offsets of groups and share groups for `topics`. A partition that is missing from
/// `extents` counts as empty. The commits get the time `now_ms`, so that the outage does not count
/// towards `offsets.retention.minutes`.
pub(super) fn restore(
    (survey, layout, cut): (&Survey, &Layout, &Cut),
    (topics, extents): (&[Topic], &BTreeMap<TopicPartition, Extent>),
    now_ms: i64,
    report: &mut RestoreReport,
) -> Restored {
    let mut fitter = Fitter {
        topics: topics.iter().map(|one| (one.id, one)).collect(),
        extents,
        settled_ms: cut.settled_ms,
        returned: Vec::new(),
        moved: Vec::new(),
        skipped: Vec::new(),
    };
    let (mut restored, mut lost, mut undated) = (Restored::default(), Vec::new(), BTreeSet::new());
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
        for mut entry in cut.offsets(*id, entries, topics) {
            if let OffsetsEntry::Committed { group, topic_id, partitions, history } = &mut entry {
                let topic = TopicId::parse(topic_id).and_then(|id| fitter.topics.get(&id)).copied();
                // Clients look for a group only in the offsets partition of its name's hash.
                let home = partition_of_name(group, survey.offsets.len() as i32);
                let Some(topic) = topic.filter(|_| home == id.partition.0) else { continue };
                undated
                    .extend((history.is_empty() && !partitions.is_empty()).then(|| group.clone()));
                let fitted = fitter.fit((group, topic), partitions.clone(), history);
                *history = fitted.iter().map(|one| (ALWAYS_SETTLED, one.clone())).collect();
                if !partitions.is_empty() {
                    coordinator
                        .records
                        .extend(fitted.iter().map(|it| record(group, topic, it, now_ms)));
                    *partitions = fitted;
                }
            }
            coordinator.entries.push(entry);
        }
        add_share_groups(&mut coordinator, &mut restored, &fitter.topics, now_ms);
        report.groups += BTreeSet::from_iter(coordinator.entries.iter().filter_map(group_of)).len();
        restored.coordinators.push(coordinator);
    }
    fitter.describe(report);
    let message = "These snapshots are missing or corrupt, so the groups in them have no offsets.";
    report.not_restored.extend(Loss::of("offsets_snapshots", message, lost));
    let message = "An earlier release saved only the latest offsets of these groups, which may be \
                   ahead of their restored output. Use `weir group reset-offsets` before they start.";
    report.not_restored.extend(Loss::of("undated_offsets", message, Vec::from_iter(undated)));
    restored
}

/// The group of an entry that has committed offsets.
fn group_of(entry: &OffsetsEntry) -> Option<&String> {
    match entry {
        OffsetsEntry::Committed { group, partitions, .. } if !partitions.is_empty() => Some(group),
        _ => None,
    }
}

/// Adds the records of the share groups among a coordinator's fitted entries.
fn add_share_groups(
    coordinator: &mut Coordinator,
    restored: &mut Restored,
    topics: &BTreeMap<TopicId, &Topic>,
    now_ms: i64,
) {
    let Some(states) = topics.values().find(|it| it.name == SHARE_STATES_TOPIC) else { return };
    for (group, entries) in share_groups(&coordinator.entries) {
        let mut partitions = Vec::new();
        for (topic_id, starts) in entries {
            let Some(topic) = TopicId::parse(topic_id).and_then(|id| topics.get(&id)) else {
                continue;
            };
            for (_, CommittedOffset { partition, offset, .. }) in starts {
                let key = SharePartitionKey {
                    group: group.into(),
                    topic: topic.id,
                    partition: *partition,
                };
                let home = PartitionIndex(partition_of_name(&key.to_string(), states.partitions));
                let log = restored
                    .share_states
                    .entry(TopicPartition { topic_id: states.id, partition: home });
                log.or_default().push(share_start_record(&key, *offset, now_ms));
                partitions.push((topic.id, &*topic.name, *partition));
            }
        }
        if !partitions.is_empty() {
            coordinator.records.extend(share_group_records(group, &partitions));
        }
    }
}

fn record(group: &str, topic: &Topic, committed: &CommittedOffset, now_ms: i64) -> LogRecord {
    let value = OffsetCommitValue {
        offset: committed.offset,
        leader_epoch: committed.leader_epoch.map(LeaderEpoch),
        metadata: committed.metadata.clone(),
        commit_timestamp: now_ms,
        expire_timestamp: None,
        is_transactional: false,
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
