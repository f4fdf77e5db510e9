//! Reads a partition of `__consumer_offsets` that this broker leads, and uploads the history of its
//! transactional offset commits.

use crate::partitions::log_walk::walk;
use crate::shard::shard::Shard;
use coordinator::{OffsetCommitValue, StoredRecord, read_record};
use metadata::topic_settings::TRANSACTIONS_TOPIC;
use model::{LeaderEpoch, Marker, Offset, RecordBatch, TopicPartition};
use remote_storage::commit_history::{Commit, CommitHistory};
use remote_storage::cut::history_key;
use remote_storage::failure::Failure;
use remote_storage::snapshot_format::{CommittedOffset, Stamp, content_of};
use remote_storage::snapshot_slot::{Slot, read_entries};
use runtime::clock::{self, Nanos};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

/// The commit history keeps about this many versions of a group's offset per upload interval. If
/// the restore point (the time as of which a restore keeps transactions) is older than that
/// interval, they are spread over its age instead.
const VERSIONS: u64 = 64;

/// The state of uploading the history of transactional offset commits for one partition of
/// `__consumer_offsets`.
#[derive(Default)]
pub(super) struct Commits {
    /// The history of transactional offset commits, and the leader epoch in which it was read from
    /// the bucket.
    known: Option<(CommitHistory, LeaderEpoch)>,
    slot: Slot,
    read_at: Nanos,
    store_at: Nanos,
    /// The number of versions of the commit history object that this broker has read or uploaded.
    /// It is zero while the bucket has no such object.
    uploads: i64,
}

impl Commits {
    /// Reads new transactional offset commits from the log, and uploads their history. Each of the
    /// two steps runs only if it is due or `is_forced`. Returns false if it finds that this broker
    /// does not lead the partition.
    pub(super) async fn upload(
        &mut self,
        shard: &Rc<Shard>,
        id: TopicPartition,
        is_forced: bool,
    ) -> Result<bool, Failure> {
        let (image, config, now) = (shard.image(), &shard.node.config.remote, clock::now());
        if image.topic(TRANSACTIONS_TOPIC).is_none() || !is_forced && now < self.read_at {
            return Ok(true);
        }
        let placed = image.by_id.get(&id.topic_id).and_then(|topic| topic.placed(id.partition.0));
        let Some(epoch) = placed.map(|placed| placed.leader_epoch) else { return Ok(false) };
        self.read_at = now + config.task_interval;
        let archive = shard.remote.exclusive().await?;
        let key = history_key(&archive.layout, id);
        let history = match self.known.take().filter(|(_, read_in)| *read_in == epoch) {
            Some((history, _)) => history,
            None => match read_entries(&archive.bucket, &key).await {
                Ok(stored) => {
                    self.uploads = if stored.is_some() { self.uploads + 1 } else { 0 };
                    CommitHistory::of(stored.map(|(_, lines, _)| lines).unwrap_or_default())
                }
                // Rebuild a corrupt history from the log, which has the uncompacted commits.
                Err(Failure::Corrupt(_)) => CommitHistory::replacement(),
                Err(failure) => return Err(failure),
            },
        };
        let cut_ms = shard.node.remote.cut_ms.load(Relaxed);
        let age_ms = if cut_ms == i64::MIN { 0 } else { clock::unix_ms().abs_diff(cut_ms) };
        // Powers of two give all coordinators common times at which their offsets are known.
        let period_ms = (age_ms.max(config.upload_interval.as_millis() as u64) / VERSIONS)
            .next_power_of_two() as i64;
        let read =
            shard.call(shard.owner_of(id), move |owner| read_log(owner, id, history, period_ms));
        let (history, result) = read.await;
        let (history, _) = self.known.insert((history, epoch));
        if !result.map_err(Failure::Local)? {
            return Ok(false);
        }
        history.prune(cut_ms);
        // A forced write also recreates a history object that was lost meanwhile.
        if (history.is_dirty || is_forced && self.uploads > 0)
            && (is_forced || now >= self.store_at)
        {
            let (generation, is_cluster) = (archive.generation, shard.node.is_in_cluster());
            let stamp = Stamp { generation, is_cluster, epoch: epoch.0, offset: history.next };
            let content = content_of(history.entries_to_store());
            self.slot.write(&archive.bucket, &key, (stamp, clock::unix_ms()), &content).await?;
            history.is_dirty = false;
            (self.store_at, self.uploads) = (now + config.cut_interval(), self.uploads + 1);
        }
        if !history.is_dirty {
            shard
                .remote
                .stored_commits
                .borrow_mut()
                .insert(id, (Offset(history.next), self.uploads));
        }
        Ok(true)
    }
}

/// Adds the offset commits that `history` lacks to it, from the committed batches of the log. Runs
/// on the shard that owns the partition. The result says whether this broker leads the partition.
async fn read_log(
    shard: Rc<Shard>,
    id: TopicPartition,
    mut history: CommitHistory,
    period_ms: i64,
) -> (CommitHistory, Result<bool, String>) {
    let Some(hosted) = shard.hosted(id).filter(|hosted| !hosted.is_catching_up()) else {
        return (history, Ok(false));
    };
    let (log, end) = (&hosted.log, hosted.visible_end(false));
    // An unclean election can move the log's end below the history's next offset.
    history.next = history.next.clamp(log.log_start().0.min(end.0), end.0);
    let (from, mut scratch, mut commits) = (Offset(history.next), Vec::new(), Vec::new());
    let visit = |batch: RecordBatch<'_>| {
        commits.extend(apply(&mut history, batch, period_ms, &mut scratch));
        history.next = batch.last_offset().0 + 1;
        Ok(())
    };
    let walked = walk(log, from, end, visit).await;
    // Compaction may have removed records of the transactions that began below this offset.
    let compacted_end = log.compacted_end().await;
    let is_compacted =
        |first: i64| compacted_end.as_ref().map_or(true, |end| first < end.0 && from < *end);
    let times = commits.iter().filter(|(first, _)| is_compacted(*first)).map(|(_, ms)| *ms);
    if let Some((first, last)) = times.clone().min().zip(times.max()) {
        history.lose(first..last);
    }
    (history, walked.map(|_| true).map_err(|error| error.to_string()))
}

/// Applies one batch of `__consumer_offsets` to the history of offset commits. If the batch is a
/// commit marker, returns the first offset and the commit time of its transaction.
fn apply(
    history: &mut CommitHistory,
    batch: RecordBatch<'_>,
    period_ms: i64,
    scratch: &mut Vec<u8>,
) -> Option<(i64, i64)> {
    let (at, ms) = (batch.base_offset().0, batch.max_timestamp());
    if batch.is_control() {
        let marker = Marker::read(batch)?;
        let first = history.on_marker(marker.producer.id.0, marker.commit.then_some(ms), period_ms);
        return marker.commit.then_some((first.unwrap_or(at), ms));
    }
    let producer = batch.producer().filter(|_| batch.is_transactional());
    for record in batch.records(scratch).ok()?.map_while(Result::ok) {
        let Some(Ok(StoredRecord::Offset { group, topic, partition, value })) =
            record.key.map(|key| read_record(key, record.value))
        else {
            continue;
        };
        let (key, commit) =
            ((group, topic, partition), value.map(|value| commit_of(partition, value)));
        match (producer, commit) {
            (Some(producer), Some(commit)) => {
                history.on_transactional(producer.id.0, at, key, commit)
            }
            (_, commit) => history.on_plain(key, commit, ms, period_ms),
        }
    }
    None
}

fn commit_of(partition: i32, value: OffsetCommitValue) -> Commit {
    let OffsetCommitValue { offset, leader_epoch, metadata, topic_id, .. } = value;
    let leader_epoch = leader_epoch.map(|epoch| epoch.0);
    let offset = CommittedOffset { partition, offset, leader_epoch, metadata };
    Commit { topic_id: topic_id.map(|id| id.to_string()), offset }
}
