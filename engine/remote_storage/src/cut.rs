//! The restore point, called the cut: a restore from the bucket keeps only the transactions that
//! were committed up to this time.
//!
//! All markers of a transaction carry the time of its decision. Each leader publishes the time up
//! to which the bucket has its partition's transactions, and the earliest of those times is the
//! restore point. The cluster stores the restore point periodically, and neither compacts nor
//! discards anything that a restore to a later time needs.

use crate::commit_history::CommitHistory;
use crate::failure::Failure;
use crate::objects::Archive;
use crate::snapshot_format::{self as format, Header, Stamp};
use crate::snapshot_slot::read_entries;
use crate::{Fenced, Identity, Layout};
use metadata::topic_settings::OFFSETS_TOPIC;
use model::{BrokerId, PartitionIndex, TopicId, TopicPartition};
use object_store::Version;
use runtime::clock;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The brokers' clocks must differ by less than this, or a restore from the bucket may keep a
/// transaction in some partitions and drop it in others.
pub const CLOCK_SKEW_MS_MAX: i64 = 1000;
/// The number of objects that are read at the same time.
const CONCURRENCY: usize = 16;

/// The upload progress of one partition: up to which time and offset the bucket has its records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Progress {
    /// The bucket has every transaction of the partition that was committed up to this time.
    pub complete_ms: i64,
    /// The end of the records in the bucket, or -1 if the cut does not wait for the partition.
    pub end: i64,
    /// The log end offset.
    pub log_end: i64,
    /// The start and the end of the head, once the partition has one.
    pub head: Option<(i64, i64)>,
    /// Whether the bucket has a `CommitHistory` of the partition.
    pub has_history: bool,
    /// The bucket has every record that was appended up to this time, if the leader knows one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uploaded_ms: Option<i64>,
}

/// The `uploaded_ms` of a partition that lacks records from before its tiering was enabled.
pub const NEVER_UPLOADED: i64 = i64::MIN;

/// One line of the object in the bucket in which a broker publishes the upload progress of its
/// partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProgressEntry {
    /// The broker itself.
    Broker {
        /// The interval at which it looks for a question.
        poll_ms: u64,
        /// The last question that it has seen, by which a restore learns that it runs.
        answer: String,
    },
    /// A partition that it leads or has led.
    Partition(String, Progress),
}

/// The key of the object in which a broker publishes the upload progress of its partitions.
pub fn progress_key(layout: &Layout, broker: BrokerId) -> String {
    format!("{}broker-{}", layout.cut_prefix(), broker.0)
}

/// The key of the `CommitHistory` of a partition of `__consumer_offsets`.
pub fn history_key(layout: &Layout, id: TopicPartition) -> String {
    format!("{}offsets-{id}", layout.cut_prefix())
}

/// The key of the object to which a restore writes a random text to detect whether the cluster is
/// still running. Running brokers copy the text to their upload progress objects.
pub fn question_key(layout: &Layout) -> String {
    format!("{}question", layout.cut_prefix())
}

/// The key of the object to which a broker process writes its random token, so that two processes
/// with the same broker id detect each other.
pub fn process_key(layout: &Layout, broker: BrokerId) -> String {
    format!("{}process-{}", layout.cut_prefix(), broker.0)
}

/// The key of the object that holds the stored restore point (`StoredCut`).
pub fn cut_key(layout: &Layout) -> String {
    format!("{}time", layout.cut_prefix())
}

/// The restore point that the cluster has stored in the bucket: a restore keeps at least the
/// transactions that were committed up to this time.
pub struct StoredCut {
    /// The restore point, in milliseconds since the Unix epoch. `read` returns it as `None` only if
    /// the cluster's directory in the bucket has no identity object yet.
    pub ms: Option<i64>,
    /// The settled time (`offset_history`), which `replace` stores too. Brokers of 0.4.0 store none.
    pub settled_ms: Option<i64>,
    /// Whether a broker has advanced the restore point, which it does only after it has published
    /// its upload progress.
    is_advanced: bool,
    generation: u32,
    version: Option<Version>,
}

impl StoredCut {
    /// Reads the stored restore point, and fails if it is corrupt or lost. It is created before the
    /// bucket's identity object, so it counts as lost if only the identity object exists.
    pub async fn read(archive: &Archive) -> Result<Self, Failure> {
        let has_identity = archive.identity().await?.is_some();
        let stored = Self::read_to_replace(archive).await?;
        match stored.ms.is_none() && (has_identity || stored.version.is_some()) {
            true => Err(Failure::Corrupt(cut_key(&archive.layout))),
            false => Ok(stored),
        }
    }

    /// Stores the current time as the first restore point, unless the bucket already has one.
    pub async fn create(archive: &Archive) -> Result<(), Failure> {
        let stored = Self::read_to_replace(archive).await?;
        let stored = Self { settled_ms: Some(clock::unix_ms()), ..stored };
        if stored.version.is_none()
            && let Err(failure) = stored.replace(archive, clock::unix_ms(), false).await
        {
            // Another broker may have stored the first restore point meanwhile.
            Self::read_to_replace(archive).await?.version.ok_or(failure)?;
        }
        Ok(())
    }

    /// Reads the stored restore point for a later `replace`. If its object is missing or corrupt,
    /// the result has no time.
    pub async fn read_to_replace(archive: &Archive) -> Result<Self, Failure> {
        let stored = archive.bucket.get(&cut_key(&archive.layout)).await?;
        let decoded = stored.as_ref().and_then(|(bytes, _)| format::decode(bytes).ok());
        let times = decoded.and_then(|(_, content)| format::entries(content).ok());
        let mut times: Vec<i64> = times.unwrap_or_default();
        let (ms, settled_ms) = (times.pop(), times.pop());
        let generation = decoded.map_or(0, |(header, _)| header.stamp.generation);
        let is_advanced = decoded.is_some_and(|(header, _)| header.sequence > 0);
        Ok(Self {
            ms,
            settled_ms,
            is_advanced,
            generation,
            version: stored.map(|(_, version)| version),
        })
    }

    /// Stores `ms` as the new restore point. Fails if the stored one has changed since it was read.
    pub async fn replace(
        &self,
        archive: &Archive,
        ms: i64,
        is_advanced: bool,
    ) -> Result<(), Failure> {
        if self.generation > archive.generation {
            return Err(Failure::Fenced(Fenced::Restored));
        }
        let stamp = Stamp { generation: archive.generation, ..Stamp::default() };
        let header = Header { stamp, sequence: is_advanced.into(), taken_ms: clock::unix_ms() };
        let bytes =
            format::encode(header, &format::content_of(self.settled_ms.into_iter().chain([ms])));
        archive.bucket.swap(&cut_key(&archive.layout), &bytes, self.version.as_ref()).await?;
        Ok(())
    }
}

impl Archive {
    /// Stores the first restore point and an identity object with this `id` in the cluster's
    /// directory in the bucket. Returns the stored identity, which is another one if the directory
    /// already had one.
    pub async fn create_identity(&self, id: TopicId) -> Result<Identity, Failure> {
        StoredCut::create(self).await?;
        let identity = Identity { id, created_ms: clock::unix_ms() };
        match self.bucket.swap(&self.layout.identity(), &identity.encode(), None).await {
            Ok(_) => Ok(identity),
            Err(error) => Ok(self.identity().await?.ok_or(error)?),
        }
    }
}

/// The topics that a restore point must cover, by name: the tiered ones and `__consumer_offsets`,
/// with their ids and partition counts.
pub type CutTopics = BTreeMap<String, (TopicId, i32)>;

/// The data in the bucket from which the restore point is computed: each partition's upload
/// progress, and the histories of transactional offset commits.
#[derive(Default)]
pub struct Evidence {
    /// The furthest upload progress that any broker has published for each partition.
    pub progress: BTreeMap<TopicPartition, Progress>,
    /// The history of offset commits of each partition of `__consumer_offsets` that has had
    /// transactions.
    pub histories: BTreeMap<TopicPartition, CommitHistory>,
    /// The keys of the needed objects, such as histories of offset commits, that are missing or
    /// corrupt. While there are any, the restore point does not advance.
    pub corrupt: Vec<String>,
    /// Whether any broker has published its upload progress in the bucket.
    has_brokers: bool,
}

/// Reads the lines of all intact objects in which brokers publish their upload progress. Only
/// objects with this `generation` (the cluster's number of restores) count.
pub async fn read_progress(
    archive: &Archive,
    generation: u32,
) -> Result<Vec<ProgressEntry>, Failure> {
    let (prefix, mut lines) = (archive.layout.cut_prefix() + "broker-", Vec::new());
    for object in archive.bucket.list(&archive.layout.cut_prefix()).await? {
        if object.key.starts_with(&prefix) {
            match read_entries(&archive.bucket, &object.key).await {
                Ok(Some((header, more, _))) if header.stamp.generation == generation => {
                    lines.extend(more)
                }
                // Skips an outdated or corrupt progress object. The restore point then stays put.
                Ok(_) | Err(Failure::Corrupt(_)) => {}
                Err(failure) => return Err(failure),
            }
        }
    }
    Ok(lines)
}

impl Evidence {
    /// Reads only the partitions' upload progress, without the histories of offset commits.
    pub(crate) async fn of_progress(archive: &Archive, generation: u32) -> Result<Self, Failure> {
        let mut evidence = Self::default();
        for entry in read_progress(archive, generation).await? {
            evidence.has_brokers = true;
            if let ProgressEntry::Partition(id, progress) = entry
                && let Some(id) = TopicPartition::parse(&id)
            {
                let known = evidence.progress.entry(id).or_insert(progress);
                let uploaded_ms = progress.uploaded_ms.max(known.uploaded_ms);
                *known = Progress { uploaded_ms, ..progress.max(*known) };
            }
        }
        Ok(evidence)
    }

    /// Reads the progress of the last cluster that has run. An interrupted restore raises the
    /// generation, and publishes none.
    pub async fn of_last_cluster(archive: &Archive) -> Result<Self, Failure> {
        for generation in (0..=archive.generation).rev() {
            let evidence = Self::of_progress(archive, generation).await?;
            if evidence.has_brokers {
                return Ok(evidence);
            }
        }
        Ok(Self::default())
    }

    /// Reads the upload progress, the histories of offset commits and the time of the stored
    /// restore point. The keys of objects that are lost or corrupt are added to `corrupt`.
    pub async fn read_with_cut(archive: &Archive) -> Result<(Self, Option<i64>), Failure> {
        let before = StoredCut::read_to_replace(archive).await?;
        let was_advanced = before.is_advanced && before.generation == archive.generation;
        let mut evidence = Self::read(archive, archive.generation).await?;
        if was_advanced && !evidence.has_brokers {
            evidence.corrupt.push(archive.layout.cut_prefix() + "broker-*");
        }
        match StoredCut::read(archive).await {
            Err(Failure::Corrupt(key)) => {
                evidence.corrupt.push(key);
                Ok((evidence, None))
            }
            stored => Ok((evidence, stored?.ms)),
        }
    }

    /// Reads the partitions' upload progress and then the histories of offset commits, so that the
    /// histories are at least as recent. The caller reads the stored restore point (`StoredCut`)
    /// afterwards, because the histories are pruned up to it.
    pub async fn read(archive: &Archive, generation: u32) -> Result<Self, Failure> {
        let mut evidence = Self::of_progress(archive, generation).await?;
        let prefix = archive.layout.cut_prefix() + "offsets-";
        let listed = archive.bucket.list(&archive.layout.cut_prefix()).await?;
        let ids =
            listed.iter().filter_map(|one| TopicPartition::parse(one.key.strip_prefix(&prefix)?));
        for ids in Vec::from_iter(ids).chunks(CONCURRENCY) {
            let results = std::cell::RefCell::new(Vec::new());
            let read = async |id: &TopicPartition| {
                let read = read_entries(&archive.bucket, &history_key(&archive.layout, *id)).await;
                results.borrow_mut().push((*id, read));
            };
            runtime::all(ids.iter().map(&read).collect()).await;
            for (id, read) in results.take() {
                match read {
                    Ok(None) => {}
                    Ok(Some((_, lines, _))) => {
                        _ = evidence.histories.insert(id, CommitHistory::of(lines))
                    }
                    Err(Failure::Corrupt(key)) => evidence.corrupt.push(key),
                    Err(failure) => return Err(failure),
                }
            }
        }
        for (id, _) in evidence.progress.iter().filter(|(_, one)| one.has_history) {
            let key = history_key(&archive.layout, *id);
            if !evidence.histories.contains_key(id) && !evidence.corrupt.contains(&key) {
                evidence.corrupt.push(key);
            }
        }
        Ok(evidence)
    }

    /// The latest time from `stored_ms` to `now_ms` that can serve as the restore point, up to
    /// which a restore keeps committed transactions.
    #[must_use]
    pub fn latest_cut(&self, topics: &CutTopics, stored_ms: i64, now_ms: i64) -> i64 {
        let complete = |id| self.progress.get(&id).map_or(stored_ms, |one| one.complete_ms);
        let mut cut = partitions(topics).map(|(_, id)| complete(id)).fold(now_ms, i64::min);
        let is_current =
            |id: &TopicPartition| topics.values().any(|(topic, _)| *topic == id.topic_id);
        let histories = self.histories.iter().filter(|(id, _)| is_current(id)).map(|(_, one)| one);
        // A transaction must not be restored unless the input that it consumed is uploaded too.
        for ((_, topic, index), at_ms, commit) in histories.clone().flat_map(CommitHistory::commits)
        {
            let input = topics.get(topic).and_then(|&(topic_id, _)| {
                self.progress.get(&TopicPartition { topic_id, partition: PartitionIndex(*index) })
            });
            let offset = commit.offset.offset;
            if at_ms > stored_ms
                && input.is_some_and(|one| one.end < offset && offset <= one.log_end)
            {
                cut = cut.min(at_ms - 1);
            }
        }
        let mut unknown = Vec::from_iter(histories.flat_map(CommitHistory::unknown));
        unknown.sort_by_key(|times| std::cmp::Reverse(times.start));
        while let Some(times) = unknown.iter().rfind(|times| times.contains(&cut)) {
            cut = times.start.saturating_sub(1);
            if cut <= stored_ms {
                break;
            }
        }
        if self.corrupt.is_empty() { cut.max(stored_ms) } else { stored_ms }
    }

    /// The latest time up to which the bucket has every record of these topics. It is at most
    /// `now_ms`, and unknown if only brokers of 0.4.0 have written the bucket.
    #[must_use]
    pub fn settled_ms(
        &self,
        topics: &CutTopics,
        stored_ms: Option<i64>,
        now_ms: i64,
    ) -> Option<i64> {
        let is_known = self.progress.values().any(|one| one.uploaded_ms.is_some());
        let stored_ms = stored_ms.or(is_known.then_some(NEVER_UPLOADED))?;
        let uploaded = |id| match self.progress.get(&id).and_then(|one| one.uploaded_ms) {
            Some(NEVER_UPLOADED) => NEVER_UPLOADED,
            ms => ms.map_or(stored_ms, |ms| ms.max(stored_ms)),
        };
        let tiered = partitions(topics).filter(|(name, _)| *name != OFFSETS_TOPIC);
        Some(tiered.map(|(_, id)| uploaded(id)).fold(now_ms, i64::min))
    }

    /// The names of the partitions for which the bucket may lack transactions that were committed
    /// up to the time `cut_ms`. In a cluster with transactions, that includes the partitions whose
    /// uploads are off or delayed, because the cut does not wait for them.
    #[must_use]
    pub fn incomplete(
        &self,
        topics: &CutTopics,
        cut_ms: i64,
        has_transactions: bool,
    ) -> Vec<String> {
        let is_behind =
            |one: &Progress| one.complete_ms < cut_ms || has_transactions && one.end < 0;
        let lags = |id: &TopicPartition| self.progress.get(id).is_some_and(is_behind);
        let lagging = partitions(topics).filter(|(_, id)| lags(id));
        lagging.map(|(name, id)| format!("{name}-{}", id.partition)).collect()
    }
}

fn partitions(topics: &CutTopics) -> impl Iterator<Item = (&str, TopicPartition)> {
    topics.iter().flat_map(|(name, &(topic_id, count))| {
        let id = move |index| TopicPartition { topic_id, partition: PartitionIndex(index) };
        (0..count).map(move |index| (name.as_str(), id(index)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commit_history::tests::{commit, key};

    fn id(topic: u8) -> TopicPartition {
        TopicPartition { topic_id: TopicId([topic; 16]), partition: PartitionIndex(0) }
    }

    #[test]
    fn slowest_upload_unuploaded_input_and_lost_offset_history_each_limit_the_restore_point() {
        let names = ["in", "out", "__consumer_offsets"].into_iter().zip(1..);
        let topics = names.map(|(name, n)| (name.to_owned(), (id(n).topic_id, 1))).collect();
        let mut evidence = Evidence::default();
        for (topic, complete_ms) in [(1, 900), (2, 700)] {
            evidence.progress.insert(
                id(topic),
                Progress { complete_ms, end: 20, log_end: 50, ..Progress::default() },
            );
        }
        assert_eq!(evidence.latest_cut(&topics, 100, 1000), 100, "a partition has no progress");
        evidence.progress.insert(
            id(3),
            Progress { complete_ms: 800, end: 0, log_end: 0, ..Progress::default() },
        );
        assert_eq!(evidence.latest_cut(&topics, 100, 1000), 700);
        assert_eq!(evidence.incomplete(&topics, 750, false), ["out-0"]);
        let cut_with = |commits: &[(i64, i64)], evidence: &mut Evidence| {
            let mut history = CommitHistory::default();
            for &(ms, offset) in commits {
                history.on_transactional(1, 0, key(0), commit(offset));
                history.on_marker(1, Some(ms), 100);
            }
            evidence.histories.insert(id(3), history);
            evidence.latest_cut(&topics, 100, 1000)
        };
        assert_eq!(cut_with(&[(300, 20), (600, 21)], &mut evidence), 599);
        assert_eq!(cut_with(&[(510, 5), (530, 20), (560, 21)], &mut evidence), 509);
        assert_eq!(cut_with(&[(300, 51)], &mut evidence), 700, "the input never had this offset");
        evidence.progress.get_mut(&id(1)).unwrap().end = -1;
        assert_eq!(evidence.incomplete(&topics, 700, true), ["in-0"], "its uploads are delayed");
        assert_eq!(evidence.incomplete(&topics, 700, false), [""; 0]);
    }
}
