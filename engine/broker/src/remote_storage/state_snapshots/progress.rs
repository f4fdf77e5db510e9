//! Publishes up to which time the bucket has the transactions of this broker's partitions.
//!
//! The same task responds to a restore that checks through the bucket whether the cluster still
//! runs. On the broker with the lowest id it also advances the stored restore point (the cut),
//! which is the time as of which a restore keeps transactions.

use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::partitions::log_walk::walk;
use crate::partitions::remote_log::{PendingCommits, Stall};
use crate::remote_storage::state_snapshots::upload_times::{Sample, UploadTimes};
use crate::shard::shard::Shard;
use config::logging::warning_of;
use metadata::image::TopicImage;
use metadata::topic_settings::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use model::{Marker, Offset, RecordBatch, TopicPartition};
use remote_storage::Head;
use remote_storage::cut::{
    CLOCK_SKEW_MS_MAX, Evidence, Progress, ProgressEntry, StoredCut, progress_key, question_key,
};
use remote_storage::failure::Failure;
use remote_storage::objects::Archive;
use remote_storage::snapshot_format::{Stamp, content_of};
use remote_storage::snapshot_slot::{Slot, read_entries};
use runtime::clock::{self, Nanos};
use runtime::{Slice, timer};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// After this many task intervals, the broker looks in the bucket for the challenge text with which
/// a restore checks whether the cluster still runs.
const QUESTION_INTERVALS: u32 = 2;

type Partitions = BTreeMap<TopicPartition, Progress>;
/// A leader's progress, if it can determine that, and the sample of its log.
type Sampled = BTreeMap<TopicPartition, (Option<Progress>, Sample)>;
type StoredCommits = BTreeMap<TopicPartition, (Offset, i64)>;

#[derive(Default)]
struct Publisher {
    slot: Slot,
    /// The upload progress of each partition that this broker has published in the bucket. A
    /// partition that it no longer leads stays until the restore point (the time as of which a
    /// restore keeps transactions) has passed that partition's published time.
    published: Option<Partitions>,
    times: UploadTimes,
    answer: String,
    ask_at: Nanos,
    publish_at: Nanos,
    cut_at: Nanos,
}

pub(super) async fn publish_periodically(shard: Rc<Shard>) {
    let mut publisher = Publisher::default();
    while !shard.is_stopping() {
        match Box::pin(publisher.round(&shard)).await {
            Ok(()) | Err(Failure::Foreign(_) | Failure::Ended) => {}
            Err(failure) => warning_of!(
                None,
                "Failed to advance the cut, so a restore would keep fewer transactions; retrying.",
                error = failure
            ),
        }
        timer::sleep(shard.node.config.remote.task_interval).await;
    }
}

impl Publisher {
    async fn round(&mut self, shard: &Rc<Shard>) -> Result<(), Failure> {
        let config = &shard.node.config.remote;
        self.times.on_topics(&shard.image());
        let (archive, is_paused) = match shard.remote.exclusive().await {
            Err(Failure::Foreign(_)) => (shard.remote.despite_pause().await?, true),
            archive => (archive?, false),
        };
        let (poll, now) = (config.task_interval * QUESTION_INTERVALS, clock::now());
        if now >= self.ask_at {
            let question = archive.bucket.get(&question_key(&archive.layout)).await?;
            let question =
                String::from_utf8_lossy(&question.map(|(bytes, _)| bytes).unwrap_or_default())
                    .into_owned();
            if question != self.answer {
                // A paused broker still runs, but it must not change the published progress.
                if is_paused {
                    let key = progress_key(&archive.layout, shard.node.id());
                    let stored = read_own(&archive, &key).await?;
                    self.write(shard, &archive, &stored, question.clone()).await?;
                }
                (self.answer, self.publish_at) = (question, now);
            }
            self.ask_at = now + poll;
        }
        if is_paused {
            return Ok(());
        }
        let is_due = now >= self.publish_at;
        if is_due || deletes_early(shard) || shard.image().topic(TRANSACTIONS_TOPIC).is_some() {
            self.publish(shard, &archive, is_due).await?;
        }
        if now >= self.cut_at {
            advance_cut(shard, &archive).await?;
            self.cut_at = now + config.cut_interval();
        }
        Ok(())
    }

    /// Writes the upload progress of this broker's partitions to the bucket if that is due, or if
    /// the broker leads a new partition or has made a new upload.
    async fn publish(
        &mut self,
        shard: &Rc<Shard>,
        archive: &Archive,
        is_due: bool,
    ) -> Result<(), Failure> {
        let (key, config) =
            (progress_key(&archive.layout, shard.node.id()), &shard.node.config.remote);
        if self.published.is_none() {
            self.published = Some(read_own(archive, &key).await?);
        }
        let (mut next, mut is_new) = (self.published.clone().unwrap_or_default(), is_due);
        let (sampled, cut_ms) = (sample(shard).await, shard.node.remote.cut_ms.load(Relaxed));
        // A repair needs the last range of a partition whose head has become unusable.
        let image = shard.image();
        let leads = |id: &TopicPartition| {
            let topic = image.by_id.get(&id.topic_id).filter(|topic| is_in_cut(topic));
            topic
                .and_then(|it| it.placed(id.partition.0))
                .is_some_and(|it| it.leader == shard.node.id())
        };
        next.retain(|id, known| known.complete_ms > cut_ms || leads(id));
        let uploaded = sampled.iter().map(|(id, (_, sample))| (*id, self.times.add(*id, *sample)));
        let uploaded = BTreeMap::from_iter(uploaded);
        self.times.end_round(&image, leads);
        for (id, (progress, _)) in sampled {
            let Some(progress) = progress else { continue };
            let start = |one: &Progress| one.head.map_or(0, |(start, _)| start);
            is_new |= next.get(&id).is_none_or(|known| {
                known.end != progress.end || deletes_early(shard) && start(known) < start(&progress)
            });
            let known = next.entry(id).or_insert(progress);
            let complete_ms = progress.complete_ms.max(known.complete_ms);
            let (head, uploaded_ms) =
                (progress.head.or(known.head), uploaded[&id].max(known.uploaded_ms));
            *known = Progress { complete_ms, head, uploaded_ms, ..progress };
        }
        // The times that a round without a write has found must reach the next write.
        let published = self.published.get_or_insert_default();
        for (id, known) in published.iter_mut() {
            known.uploaded_ms = known.uploaded_ms.max(uploaded.get(id).copied().flatten());
        }
        if !is_new {
            return Ok(());
        }
        self.write(shard, archive, &next, self.answer.clone()).await?;
        self.published = Some(next);
        if is_due {
            self.publish_at = clock::now() + config.cut_interval();
        }
        Ok(())
    }

    async fn write(
        &mut self,
        shard: &Shard,
        archive: &Archive,
        partitions: &Partitions,
        answer: String,
    ) -> Result<(), Failure> {
        let poll = shard.node.config.remote.task_interval * QUESTION_INTERVALS;
        let broker = ProgressEntry::Broker { poll_ms: poll.as_millis() as u64, answer };
        let partitions =
            partitions.iter().map(|(id, one)| ProgressEntry::Partition(id.to_string(), *one));
        let content = content_of([broker].into_iter().chain(partitions));
        let stamp = Stamp { generation: archive.generation, ..Stamp::default() };
        let key = progress_key(&archive.layout, shard.node.id());
        self.slot.write(&archive.bucket, &key, (stamp, clock::unix_ms()), &content).await
    }
}

/// Whether objects can be deleted before the periodic progress has their partition's new start
/// offset. A repair needs that offset to tell deleted records from lost ones.
fn deletes_early(shard: &Shard) -> bool {
    shard.node.config.remote.delete_delay <= shard.node.config.remote.cut_interval()
}

/// Reads the upload progress of the partitions that this broker published in the bucket before its
/// restart.
async fn read_own(archive: &Archive, key: &str) -> Result<Partitions, Failure> {
    let lines = match read_entries(&archive.bucket, key).await {
        Ok(Some((header, lines, _))) if header.stamp.generation == archive.generation => lines,
        Ok(_) | Err(Failure::Corrupt(_)) => Vec::new(),
        Err(failure) => return Err(failure),
    };
    let partition = |line| match line {
        ProgressEntry::Partition(id, progress) => Some((TopicPartition::parse(&id)?, progress)),
        ProgressEntry::Broker { .. } => None,
    };
    Ok(lines.into_iter().filter_map(partition).collect())
}

fn is_in_cut(topic: &TopicImage) -> bool {
    topic.tiering.is_enabled || topic.name == OFFSETS_TOPIC
}

async fn advance_cut(shard: &Shard, archive: &Archive) -> Result<(), Failure> {
    // A topic that the metadata image lacks has no transaction before `as_of_ms`.
    let (as_of_ms, image) =
        (decided_after_ms(shard).filter(|_| shard.is_first_broker()), shard.image());
    let evidence = match as_of_ms {
        Some(_) => Evidence::read(archive, archive.generation).await?,
        None => Evidence::default(),
    };
    let mut stored = StoredCut::read_to_replace(archive).await?;
    // A lost restore point is recomputed once the published progress covers every partition.
    let mut cut_ms = stored.ms.unwrap_or_else(|| shard.node.remote.cut_ms.load(Relaxed));
    if let Some(as_of_ms) = as_of_ms {
        let topics = image.by_name.values().filter(|topic| is_in_cut(topic));
        let topics =
            topics.map(|topic| (topic.name.to_string(), (topic.id, topic.count()))).collect();
        let latest_ms = evidence.latest_cut(&topics, cut_ms, as_of_ms);
        let settled_ms = evidence.settled_ms(&topics, stored.settled_ms, as_of_ms);
        if latest_ms > cut_ms || settled_ms > stored.settled_ms {
            stored.settled_ms = settled_ms.max(stored.settled_ms);
            stored.replace(archive, latest_ms, true).await?;
            cut_ms = latest_ms;
        }
    }
    shard.node.remote.cut_ms.fetch_max(cut_ms, Relaxed);
    shard.node.remote.settled_ms.store(stored.settled_ms.unwrap_or(0).min(cut_ms), Relaxed);
    Ok(())
}

fn skew_ms(shard: &Shard) -> i64 {
    if shard.node.is_in_cluster() { CLOCK_SKEW_MS_MAX } else { 0 }
}

/// Returns a time such that every transaction whose records this leader has not appended yet is
/// decided after it. On a deposed leader the time stops advancing, because the new leader may
/// accept transactions.
fn decided_after_ms(shard: &Shard) -> Option<i64> {
    Some(shard.node.metadata_as_of_ms()? - skew_ms(shard) - 1)
}

async fn sample(shard: &Rc<Shard>) -> Sampled {
    let (stored, mut all) =
        (Arc::new(shard.remote.stored_commits.borrow().clone()), Sampled::new());
    for to in 0..shard.mailbox.shards() {
        let stored = Arc::clone(&stored);
        all.extend(shard.call(to, move |owner| sample_shard(owner, stored)).await);
    }
    all
}

async fn sample_shard(shard: Rc<Shard>, stored: Arc<StoredCommits>) -> Sampled {
    let (mut all, mut slice) = (Sampled::new(), Slice::begin());
    let Some(until_ms) = decided_after_ms(&shard) else { return all };
    let image = shard.image();
    let has_transactions = image.topic(TRANSACTIONS_TOPIC).is_some();
    for hosted in shard.all_hosted().iter().map(Rc::downgrade).collect::<Vec<_>>() {
        slice.yield_if_over().await;
        let Some(hosted) = hosted.upgrade().filter(|hosted| hosted.role() == Role::Leader) else {
            continue;
        };
        let Some(topic) = image.by_id.get(&hosted.id.topic_id).filter(|topic| is_in_cut(topic))
        else {
            continue;
        };
        let (rules, is_offsets) = (&topic.tiering, topic.name == OFFSETS_TOPIC);
        let head = trusted_head(&hosted).filter(|head| head.sequence > 0);
        let head = head.map(|head| (head.start.0, head.end.0));
        let log_end = hosted.log.log_end();
        // No restore can wait for a topic whose uploads are off.
        let end = if rules.copies { uploaded_end(&hosted) } else { Some(log_end) };
        let sample =
            Sample { ms: until_ms, log_end, uploaded_end: end.unwrap_or(hosted.log_start()) };
        let progress =
            Progress { complete_ms: until_ms, end: -1, log_end: -1, head, ..Progress::default() };
        // A topic whose uploads are off or delayed must not hold back the others' restore point.
        if !has_transactions || !is_offsets && (!rules.copies || rules.copy_lag.is_some()) {
            all.insert(hosted.id, (Some(progress), sample));
            continue;
        }
        all.insert(hosted.id, (None, sample));
        let uploaded = match is_offsets {
            true => stored.get(&hosted.id).copied(),
            false => end.map(|end| (end, end.0)),
        };
        let Some((from, end)) = uploaded else { continue };
        if let Some(earliest_ms) = earliest_decision(&shard, &hosted, from).await {
            let complete_ms = until_ms.min(earliest_ms.saturating_sub(1));
            let log_end = if is_offsets { end } else { hosted.log.log_end().0 };
            let has_history = is_offsets && end > 0;
            let progress = Progress { complete_ms, end, log_end, has_history, ..progress };
            all.insert(hosted.id, (Some(progress), sample));
        }
    }
    all
}

/// The partition's head, unless it contradicts the log or has another writer.
fn trusted_head(hosted: &HostedPartition) -> Option<Rc<Head>> {
    let is_trusted =
        !matches!(hosted.tier.status.get().stall, Some(Stall::Fenced | Stall::Mismatch));
    let has_gap = |head: &Head| head.end.max(hosted.log_start()) < hosted.log.log_start();
    hosted.tier.head().filter(|head| is_trusted && !has_gap(head))
}

/// The first offset that the bucket still lacks, if that is known.
fn uploaded_end(hosted: &HostedPartition) -> Option<Offset> {
    let head = trusted_head(hosted)?;
    Some(head.end.max(hosted.log.log_start()).min(hosted.log.log_end()))
}

/// Returns the earliest possible commit time among the partition's transactions that are open, or
/// whose commit marker is at or above `from`. Returns `None` if this leader cannot determine it.
async fn earliest_decision(shard: &Shard, hosted: &HostedPartition, from: Offset) -> Option<i64> {
    let (tier, epoch, log_end) =
        (&hosted.tier, hosted.leader.borrow().epoch(), hosted.log.log_end());
    let known = tier.pending_commits.take().filter(|known| known.epoch == epoch);
    let new_ms = tier.new_commits_ms.take();
    let earliest = |first: Option<i64>, second: Option<i64>| first.into_iter().chain(second).min();
    let pending_ms = match known.map(|known| (known.earliest.0, earliest(known.earliest.1, new_ms)))
    {
        Some((known_from, ms)) if known_from == from || known_from < from && ms.is_none() => ms,
        _ => {
            let mut found = None;
            let visit = |batch: RecordBatch<'_>| {
                let is_commit = Marker::read(batch).is_some_and(|marker| marker.commit);
                found = earliest(found, is_commit.then(|| batch.max_timestamp()));
                Ok(())
            };
            // The markers that are still being written can be read only afterwards.
            hosted.sync_soon(log_end);
            hosted.until_durable(log_end, hosted.failures()).await.ok()?;
            walk(&hosted.log, from, log_end, visit).await.ok()?;
            found
        }
    };
    let own_from = known.map_or(log_end, |known| known.own_from);
    tier.pending_commits.set(Some(PendingCommits {
        epoch,
        own_from,
        earliest: (from, pending_ms),
    }));
    let mut ms = earliest(pending_ms, tier.new_commits_ms.get()).unwrap_or(i64::MAX);
    let has_open = hosted.last_stable_offset() < hosted.log.log_end();
    let producers = hosted.producers.borrow();
    for producer in producers.iter().take_while(|_| has_open).filter(|one| one.open_since.is_some())
    {
        // A transaction is decided after its last append. Only the appending leader knows when.
        producer.open_since.filter(|first| *first >= own_from)?;
        ms = ms.min(producer.last_ms - skew_ms(shard));
    }
    (hosted.role() == Role::Leader && hosted.leader.borrow().epoch() == epoch).then_some(ms)
}
