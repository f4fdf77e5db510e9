//! The restore point (the cut), which is the time as of which a restore keeps transactions, and its
//! effect on the partitions and the group offsets.

use crate::plan::Plan;
use crate::report::{Loss, RestoreReport};
use crate::source::Source;
use crate::survey::Extent;
use metadata::topic_settings::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use model::{Topic, TopicPartition};
use remote_storage::Head;
use remote_storage::cut::{CutTopics, Evidence, StoredCut};
use remote_storage::cut_point::CutPoint;
use remote_storage::failure::Failure;
use remote_storage::objects::Archive;
use remote_storage::offset_history::ALWAYS_SETTLED;
use remote_storage::snapshot_format::OffsetsEntry;
use std::collections::{BTreeMap, BTreeSet};

const WITHOUT_CUT: &str =
    "pass --latest to restore every uploaded record, without a consistent cut";

/// The time as of which transactions are restored, and the upload progress and offset histories in
/// the bucket from which that time is computed.
#[derive(Default)]
pub(super) struct Cut {
    /// The time as of which transactions are restored, in ms since the Unix epoch. `None` with
    /// `--latest`, or for a bucket that only brokers with data format 6 have written.
    pub(super) ms: Option<i64>,
    /// The time up to which the restored partitions have all their records, if it is known.
    pub(super) settled_ms: Option<i64>,
    evidence: Evidence,
    /// The partitions that may lack transactions from before `ms`.
    behind: Vec<String>,
}

impl Cut {
    /// Finds the latest time as of which the bucket can restore transactions consistently. The
    /// snapshots of the group offsets must have been read before.
    pub(super) async fn read(source: &Source, plan: &Plan) -> Result<Self, Failure> {
        let is_in_cut =
            |topic: &&Topic| plan.tiered.contains(&topic.id) || topic.name == OFFSETS_TOPIC;
        let topics = plan.catalog.topics.iter().filter(is_in_cut);
        let topics: CutTopics =
            topics.map(|one| (one.name.to_string(), (one.id, one.partitions))).collect();
        let (evidence, stored_ms) = Evidence::read_with_cut(&source.archive).await?;
        if let Some(key) = evidence.corrupt.first() {
            return Err(Failure::Mismatch(format!("{key} is missing or corrupt; {WITHOUT_CUT}")));
        }
        let latest = |stored_ms| evidence.latest_cut(&topics, stored_ms, runtime::clock::unix_ms());
        let (ms, last) = (stored_ms.map(latest), Evidence::of_last_cluster(&source.archive).await?);
        let has_transactions =
            source.metadata.topics().any(|(_, one)| one.name == TRANSACTIONS_TOPIC);
        let behind = ms.map_or(Vec::new(), |ms| last.incomplete(&topics, ms, has_transactions));
        let stored_ms = StoredCut::read_to_replace(&source.archive).await?.settled_ms;
        // The cut also drops the other records that follow a later transaction.
        let settled_ms = ms.and_then(|ms| evidence.settled_ms(&topics, stored_ms, ms));
        Ok(Self { ms, settled_ms, evidence, behind })
    }

    /// Returns where a partition must end to match the restore point, if that is before the end of
    /// its records in the bucket. It also shortens `extent`, the range of offsets to restore.
    pub(super) async fn point(
        &self,
        archive: &Archive,
        (id, head): (TopicPartition, &Head),
        extent: &mut Extent,
    ) -> Result<Option<CutPoint>, Failure> {
        let Some(ms) = self.ms.filter(|_| extent.unreadable.is_none()) else { return Ok(None) };
        let key = archive.layout.head(id);
        let point = match archive.cut_point(id, head, ms).await {
            Err(failure) if failure.is_lost_object() => {
                return Err(Failure::Mismatch(format!(
                    "{failure}; run `weir remote repair`, or {WITHOUT_CUT}"
                )));
            }
            point => point?,
        };
        let Some(point) = point else { return Ok(None) };
        if point.settled_end < head.cleaned_to {
            return Err(Failure::Mismatch(format!(
                "{key}: compaction has passed the cut; {WITHOUT_CUT}"
            )));
        }
        extent.end = point.end.max(head.start);
        extent.after_cut = head.end.since(extent.end);
        extent.open_transactions = if point.end > head.start { point.open } else { 0 };
        Ok(Some(point))
    }

    /// Replaces the group offsets that transactions have committed with their values at the restore
    /// point (the time as of which transactions are restored).
    pub(super) fn offsets(
        &self,
        id: TopicPartition,
        mut entries: Vec<OffsetsEntry>,
        topics: &[Topic],
    ) -> Vec<OffsetsEntry> {
        let Some((ms, history)) = self.ms.zip(self.evidence.histories.get(&id)) else {
            return entries;
        };
        let ids: BTreeMap<&str, String> =
            topics.iter().map(|one| (&*one.name, one.id.to_string())).collect();
        let (mut replaced, mut added) = (BTreeSet::new(), Vec::new());
        for ((group, topic, partition), commit) in history.as_of(ms) {
            let Some(topic_id) = ids.get(topic.as_str()) else { continue };
            replaced.insert((group, topic_id, *partition));
            // The commit may belong to an earlier topic with this name.
            let commit = commit.filter(|one| one.topic_id.as_ref().is_none_or(|id| id == topic_id));
            added.extend(commit.map(|one| OffsetsEntry::Committed {
                group: group.clone(),
                topic_id: topic_id.clone(),
                partitions: vec![one.offset.clone()],
                history: vec![(ALWAYS_SETTLED, one.offset.clone())],
            }));
        }
        entries.retain_mut(|entry| {
            let OffsetsEntry::Committed { group, topic_id, partitions, history } = entry else {
                return true;
            };
            let is_kept = |partition| !replaced.contains(&(&*group, &*topic_id, partition));
            partitions.retain(|one| is_kept(one.partition));
            history.retain(|(_, one)| is_kept(one.partition));
            !partitions.is_empty() || !history.is_empty()
        });
        entries.extend(added);
        entries
    }

    /// Adds the time as of which transactions are restored to the report, with a list of what is
    /// therefore not restored.
    pub(super) fn describe(&self, report: &mut RestoreReport) {
        report.cut_ms = self.ms;
        if self.ms.is_none() {
            let message = "There is no consistent cut. A transaction may be restored in only some of \
                           its partitions, and a group's offsets may be ahead of its output. \
                           Transactional ids are not restored.";
            return report.not_restored.push(Loss::general("transactions", message));
        }
        let message = "Transactions that were committed after the cut are dropped, with their \
                       offsets. Transactional ids are not restored.";
        report.not_restored.push(Loss::general("transactions", message));
        let message = "The uploads of these partitions were off, delayed or behind the cut, so they \
                       may lack their part of earlier transactions.";
        report.not_restored.extend(Loss::of("behind_cut", message, self.behind.clone()));
    }
}
