//! Reads everything that a restore depends on, so that it can refuse before it has fenced anything.

use crate::descriptions::add_topic;
use crate::examination::text_of;
use crate::source::Source;
use broker::offline;
use metadata::topic_settings::{OFFSETS_TOPIC, SHARE_STATES_TOPIC, is_internal};
use model::limits::PARTITIONS_PER_TOPIC_MAX;
use model::{Offset, Topic, TopicId, TopicName, TopicPartition};
use object_store::ErrorKind;
use partition::Producers;
use remote_storage::Head;
use remote_storage::concurrent::for_each;
use remote_storage::failure::Failure;
use remote_storage::objects::Archive;
use remote_storage::snapshot_format::{
    ClusterEntry, Header, MetadataEntry, OffsetsEntry, TopicEntry, Unreadable,
};
use remote_storage::snapshot_slot::{metadata_key, offsets_key};
use remote_storage::topics::Snapshot;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The maximum number of concurrent requests that a restore sends to the object store.
pub(super) const CONCURRENCY: usize = 16;

/// A summary of one partition's records in the bucket: their offset range, leader epoch and
/// producers.
#[derive(Clone, Debug, Default)]
pub(super) struct Extent {
    pub(super) start: Offset,
    /// The end of the records in the bucket.
    pub(super) end: Offset,
    pub(super) open_transactions: usize,
    pub(super) has_objects: bool,
    pub(super) is_closed: bool,
    /// The highest leader epoch among the partition's records in the bucket and the last writer of
    /// its manifest.
    pub(super) leader_epoch: i32,
    /// The producer ids in the producer state of the partition's last object in the bucket.
    pub(super) producer_ids: Vec<i64>,
    /// The key of the partition's last object in the bucket, if the producer state in it is
    /// unreadable.
    pub(super) unreadable: Option<String>,
    /// The number of uploaded offsets that were removed from `end`, because they follow the restore
    /// point (the time as of which transactions are restored).
    pub(super) after_cut: i64,
    /// The partition's name and the head that its objects imply, if the stored head is outdated.
    pub(super) rebuilt: Option<(String, Head)>,
    /// Names the offsets after `end` that were uploaded, and that no object has.
    pub(super) lost_tail: Option<String>,
    /// Names the offsets before `end` whose objects are missing or have another size.
    pub(super) unreadable_offsets: Vec<String>,
}

/// A topic of the metadata snapshot that is to be restored.
pub(super) struct SurveyedTopic {
    pub(super) topic: Topic,
    pub(super) is_tiered: bool,
}

/// The state of the source cluster in the bucket.
#[derive(Default)]
pub(super) struct Survey {
    /// The entries of the metadata snapshot, except `cluster`.
    pub(super) entries: Vec<MetadataEntry>,
    pub(super) cluster: ClusterEntry,
    pub(super) taken_ms: i64,
    pub(super) topics: Vec<SurveyedTopic>,
    /// The offset range in the bucket of each partition of `topics` that has a key prefix there.
    pub(super) extents: BTreeMap<TopicPartition, Extent>,
    pub(super) offsets_topic: Option<Topic>,
    pub(super) share_states_topic: Option<Topic>,
    /// The snapshot of the committed offsets for each partition of `__consumer_offsets`.
    pub(super) offsets: Vec<(TopicPartition, Snapshot<OffsetsEntry>)>,
    /// The names of the topics that were deleted after the snapshot.
    pub(super) deleted: Vec<String>,
    /// The names of the deleted topics that `--undelete-topic` could restore.
    pub(super) restorable: Vec<String>,
    /// The deleted topics that are restored, with the names that they get.
    pub(super) undeleted: BTreeMap<TopicId, String>,
    /// The key prefixes in the bucket that hold records of topics that the metadata snapshot does
    /// not list.
    pub(super) unknown_prefixes: Vec<String>,
}

impl Extent {
    /// Summarizes a partition's head object (its manifest in the bucket), and returns the producer
    /// state at its end offset. If that state is unreadable, the partition starts without one: its
    /// uploaded transactions were all decided, and the objects' footers list the aborted ones.
    pub(super) async fn read(
        archive: &Archive,
        id: TopicPartition,
        head: &Head,
    ) -> Result<(Self, Producers), Failure> {
        let (mut producers, mut unreadable) = (Producers::default(), None);
        if let Some(last) = head.entries.last() {
            let key = archive.layout.object(id, last.name);
            match archive.producers(id, last).await {
                Ok(read) => producers = read,
                Err(Failure::Store(error)) if error.kind != ErrorKind::NotFound => {
                    // The store also fails a range that a truncated object does not have.
                    let listed = archive.bucket.list(&archive.layout.partition_prefix(id)).await?;
                    if !listed.iter().any(|one| one.key == key && one.bytes < last.object_bytes()) {
                        return Err(error.into());
                    }
                    unreadable = Some(key);
                }
                Err(_) => unreadable = Some(key),
            }
        }
        let extent = Self {
            start: head.start,
            end: head.end,
            open_transactions: offline::open_transactions(&producers, head.end).len(),
            has_objects: !head.entries.is_empty(),
            is_closed: head.is_closed,
            leader_epoch: head.last_epoch().map_or(0, |epoch| epoch.0).max(head.writer.epoch.0),
            producer_ids: producers.iter().map(|one| one.producer.id.0).collect(),
            unreadable,
            ..Self::default()
        };
        Ok((extent, producers))
    }

    /// The log end offset, after one abort marker for each open transaction.
    pub(super) fn log_end(&self) -> Offset {
        Offset(self.end.0.saturating_add(self.open_transactions as i64))
    }
}

impl Survey {
    /// Reads the source cluster's snapshots and each partition's manifest from the bucket. The
    /// topics named in `skipped` are left out.
    pub(super) async fn take(
        source: &Source,
        skipped: &[String],
        undeleted: &[String],
    ) -> Result<Self, Failure> {
        let (header, mut entries) = (snapshot_header(source)?, source.metadata.entries.clone());
        let (prefixes, mut deleted) =
            (source.topics().await?, source.archive.deleted_topics().await?);
        let mut trash = source.archive.trash().await?;
        trash.retain(|(id, _)| !deleted.contains(id));
        let known = BTreeSet::from_iter(source.metadata.topics().map(|(id, _)| id));
        let unknown =
            prefixes.difference(&known).filter(|id| !source.metadata.deleted.contains(id));
        let kept = Vec::from_iter(unknown.map(|id| (*id, None)).chain(trash.iter().cloned()));
        let undeleted = undelete(&mut entries, &kept, undeleted)?;
        let (mut survey, named) = Self::of_metadata(source, (header, entries), skipped)?;
        for (id, entry) in trash.into_iter().filter(|(id, _)| !undeleted.contains_key(id)) {
            deleted.insert(id);
            let name =
                entry.map_or_else(|| id.to_string(), |entry| format!("{} ({id})", entry.name));
            survey.restorable.extend(source.archive.has_records(id).await?.then_some(name));
        }
        survey.undeleted = undeleted;
        let stored = survey.topics.iter().map(|one| &one.topic);
        let stored = stored.filter(|one| prefixes.contains(&one.id) && !deleted.contains(&one.id));
        let listed = for_each(stored, CONCURRENCY, async |topic: &Topic| {
            let ids = source.partitions(topic.id).await?;
            Ok(Vec::from_iter(ids.into_iter().map(|id| (id, topic.name.clone()))))
        });
        let partitions = listed.await?.into_iter().flatten();
        let read = async |(id, name): (TopicPartition, TopicName)| {
            Ok((id, read_partition(source, id, &name).await?))
        };
        survey.extents.extend(for_each(partitions, CONCURRENCY, read).await?);
        let closed = survey.extents.iter().filter(|(_, extent)| extent.is_closed);
        deleted.extend(closed.map(|(id, _)| id.topic_id));
        let gone = survey.topics.extract_if(.., |one| deleted.contains(&one.topic.id));
        survey.deleted = gone.map(|one| one.topic.name.to_string()).collect();
        survey.extents.retain(|id, _| !deleted.contains(&id.topic_id));
        for id in prefixes.iter().filter(|id| !named.contains(id) && !deleted.contains(id)) {
            if source.archive.has_records(*id).await? {
                survey.unknown_prefixes.push(source.archive.layout.topic_prefix(*id));
            }
        }
        let ids = Vec::from_iter(survey.offsets_topic.iter().flat_map(Topic::ids));
        let read = async |id: TopicPartition| {
            let key = offsets_key(&source.archive.layout, id);
            match source.archive.snapshot(&key).await? {
                Snapshot::Unreadable(newer @ Unreadable::Newer(_)) => {
                    Err(Failure::Mismatch(format!("{key}: {newer}")))
                }
                snapshot => Ok((id, snapshot)),
            }
        };
        survey.offsets = for_each(ids, CONCURRENCY, read).await?;
        Ok(survey)
    }

    /// Builds a survey of the source cluster from its metadata snapshot, and also returns the ids
    /// of all topics in the snapshot.
    fn of_metadata(
        source: &Source,
        (header, entries): (Header, Vec<MetadataEntry>),
        skipped: &[String],
    ) -> Result<(Self, BTreeSet<TopicId>), Failure> {
        let cluster = source.metadata.cluster.clone();
        let mut survey = Self { cluster, taken_ms: header.taken_ms, ..Self::default() };
        let (mut ids, mut names) = (BTreeSet::new(), BTreeSet::new());
        for entry in entries {
            if let MetadataEntry::Topic(one) = &entry {
                let topic = one.topic().filter(|topic| {
                    (1..=PARTITIONS_PER_TOPIC_MAX).contains(&topic.partitions)
                        && ids.insert(topic.id)
                        && names.insert(one.name.clone())
                });
                let topic = topic.ok_or_else(|| unusable_snapshot(source, "corrupt"))?;
                let is_wanted = !skipped.contains(&one.name);
                if is_wanted && one.name == OFFSETS_TOPIC {
                    survey.offsets_topic = Some(topic);
                } else if is_wanted && one.name == SHARE_STATES_TOPIC {
                    survey.share_states_topic = Some(topic);
                } else if is_wanted && !is_internal(&one.name) {
                    survey.topics.push(SurveyedTopic { topic, is_tiered: one.is_tiered });
                }
            }
            survey.entries.push(entry);
        }
        match skipped.iter().find(|name| !names.contains(*name)) {
            Some(name) => Err(Failure::Mismatch(format!(
                "--skip-topic {name}: the snapshot has no such topic; remove the flag"
            ))),
            None => Ok((survey, ids)),
        }
    }
}

fn unusable_snapshot(source: &Source, why: &str) -> Failure {
    let key = metadata_key(&source.archive.layout);
    let remedy = "a restore needs it, so recover an earlier version of the object, or rebuild it \
                  from the topics' descriptions with `weir remote repair --skip-lost`";
    Failure::Mismatch(format!("{key}: the snapshot is {why}; {remedy}"))
}

fn snapshot_header(source: &Source) -> Result<Header, Failure> {
    source.metadata.header.ok_or_else(|| match source.metadata.unreadable {
        None => unusable_snapshot(source, "missing"),
        Some(Unreadable::Corrupt) => unusable_snapshot(source, "corrupt"),
        Some(newer) => {
            Failure::Mismatch(format!("{}: {newer}", metadata_key(&source.archive.layout)))
        }
    })
}

/// Adds the `wanted` deleted topics, by name or id, to the metadata snapshot's entries. A topic
/// whose name is in use gets its id appended to the name. Returns the names of the added topics.
fn undelete(
    entries: &mut Vec<MetadataEntry>,
    trash: &[(TopicId, Option<TopicEntry>)],
    wanted: &[String],
) -> Result<BTreeMap<TopicId, String>, Failure> {
    let mut names = BTreeMap::new();
    for wanted in wanted {
        let is_wanted = |(id, entry): &&(TopicId, Option<TopicEntry>)| {
            id.to_string() == *wanted || entry.as_ref().is_some_and(|entry| entry.name == *wanted)
        };
        let (id, entry) = trash.iter().rfind(is_wanted).ok_or_else(|| {
            Failure::Mismatch(format!(
                "--undelete-topic {wanted}: the bucket keeps no deleted topic with this name or id; \
                 --dry-run lists those that it keeps"
            ))
        })?;
        // The retention of a topic without a description is unknown, so it must delete nothing.
        let settings = ["retention.ms", "retention.bytes"].map(|name| (name.into(), "-1".into()));
        let (text, settings) = (id.to_string(), settings.into());
        let unknown =
            TopicEntry { id: text.clone(), name: text, partitions: 1, is_tiered: true, settings };
        names.insert(*id, add_topic(entries, entry.clone().unwrap_or(unknown)));
    }
    Ok(names)
}

async fn read_partition(
    source: &Source,
    id: TopicPartition,
    topic: &TopicName,
) -> Result<Extent, Failure> {
    // Fail on a lost manifest: an empty replacement would get the partition's objects deleted.
    let unusable = |why: &str| {
        Failure::Mismatch(format!(
            "{}: the head of partition {topic}-{} is {why}; run `weir remote repair`, \
             or restore without the topic by --skip-topic {topic}",
            source.archive.layout.head(id),
            id.partition
        ))
    };
    let found = source.examine(id, Duration::ZERO).await?;
    if let Some(loss) = found.loss {
        return Err(unusable(loss));
    }
    if let Some(offsets) = found.rebuilt.as_ref().and_then(|rebuilt| rebuilt.needs_repair()) {
        return Err(unusable(&format!("without the offsets {}", text_of(offsets))));
    }
    let (extent, _) = Extent::read(&source.archive, id, found.head()).await?;
    let name = format!("{topic}-{}", id.partition);
    let lost_tail = source.holdings.lost_tail(id, found.head());
    let lost_tail = lost_tail.map(|offsets| format!("{name}: {}", text_of(&offsets)));
    let entries = found.head().entries.iter();
    let absent = entries.filter(|entry| entry.data_bytes > 0 && !found.listing.has(entry));
    let unreadable_offsets =
        absent.map(|entry| format!("{name}: {}", text_of(&entry.offsets()))).collect();
    let rebuilt = found.rebuilt.map(|rebuilt| (name, rebuilt.head));
    Ok(Extent { lost_tail, unreadable_offsets, rebuilt, ..extent })
}
