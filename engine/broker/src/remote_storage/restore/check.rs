//! Verifies a cluster's objects without writing to the bucket.
//!
//! A running cluster deletes objects after removing them from their partition's head object (its
//! manifest in the bucket). An object therefore counts as faulty only if the head object still
//! lists it after the failed read.

use crate::remote_storage::restore::report::{CheckReport, Finding, Severity};
use crate::remote_storage::restore::source::{Snapshot, Source, for_each, open_bucket};
use config::Config;
use metadata::topic_settings::OFFSETS_TOPIC;
use model::{Topic, TopicId, TopicPartition};
use object_store::ErrorKind;
use remote_storage::cut::Evidence;
use remote_storage::failure::Failure;
use remote_storage::objects::{Archive, read_owner};
use remote_storage::snapshot_format::{Header, MetadataEntry, OffsetsEntry};
use remote_storage::snapshot_slot::{metadata_key, offsets_key};
use remote_storage::{Chunk, Entry, Head, Layout, PartitionKey};
use runtime::clock;
use serde::de::DeserializeOwned;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

const PARTITIONS_AT_ONCE: usize = 4;
const OBJECTS_AT_ONCE: usize = 4;
const CHUNKS_PER_REQUEST: usize = 8;

/// The choices of `weir remote check`.
#[derive(Clone, Debug, Default)]
pub struct CheckOptions {
    /// The id of the cluster. It may be omitted if it is configured, or the bucket has only one.
    pub source_cluster: Option<String>,
    /// Whether to download every object, and verify each chunk and batch.
    pub deep: bool,
}

struct Checker<'a> {
    source: &'a Source,
    deep: bool,
    report: RefCell<CheckReport>,
}

/// Checks a cluster's objects in the bucket: the `owner` object, the snapshots, each partition's
/// head object (its manifest), and every data object that a manifest lists.
///
/// # Errors
/// The check is incomplete, because the store failed or the cluster was not found.
pub async fn check(config: &Config, options: &CheckOptions) -> Result<CheckReport, String> {
    let (bucket, store) = open_bucket(config)?;
    let mut report = CheckReport { store, deep: options.deep, ..CheckReport::default() };
    let id = options.source_cluster.as_deref().or(config.cluster_id.as_deref());
    let source = match Source::find(bucket, id).await {
        Ok(source) => source,
        Err(Failure::Corrupt(key)) => {
            let problem = "the owner is missing or corrupt, so nothing else was checked".to_owned();
            report.findings.push(Finding { severity: Severity::Fault, key, problem });
            return Ok(report);
        }
        Err(failure) => return Err(failure.to_string()),
    };
    report.cluster_id = Some(source.owner.cluster_id.clone());
    report.generation = source.owner.generation;
    let checker = Checker { source: &source, deep: options.deep, report: RefCell::new(report) };
    Box::pin(checker.check_all()).await.map_err(|failure| failure.to_string())?;
    let mut report = checker.report.into_inner();
    report.findings.sort();
    Ok(report)
}

impl Checker<'_> {
    fn add(&self, severity: Severity, key: &str, problem: impl Into<String>) {
        let finding = Finding { severity, key: key.to_owned(), problem: problem.into() };
        self.report.borrow_mut().findings.push(finding);
    }

    async fn check_all(&self) -> Result<(), Failure> {
        self.check_alias().await?;
        self.check_cut().await?;
        // List the topic prefixes first, so that the snapshot is more likely to have a new topic.
        let prefixes = self.source.topics().await?;
        let topics = self.check_snapshots().await?;
        let mut deleted = self.source.deleted_topics().await?;
        deleted.extend(self.source.trash().await?.into_iter().map(|(id, _)| id));
        let list = async |topic: TopicId| self.source.partitions(topic).await;
        let ids = for_each(prefixes, PARTITIONS_AT_ONCE * OBJECTS_AT_ONCE, list).await?;
        let check = async |id: TopicPartition| {
            let topic = topics.as_ref().and_then(|topics| topics.get(&id.topic_id));
            let name =
                topic.map_or_else(|| id.to_string(), |one| format!("{one}-{}", id.partition));
            let has_objects = self.check_partition(id, &name).await?;
            Ok((has_objects && topic.is_none()).then_some(id.topic_id))
        };
        let unknown = for_each(ids.into_iter().flatten(), PARTITIONS_AT_ONCE, check).await?;
        let unknown: BTreeSet<TopicId> = unknown.into_iter().flatten().collect();
        for id in unknown.difference(&deleted).filter(|_| topics.is_some()) {
            let problem = "the metadata snapshot names no topic with this id, so a restore would \
                           leave it out";
            self.add(Severity::Warning, &self.source.archive.layout.topic_prefix(*id), problem);
        }
        Ok(())
    }

    async fn check_cut(&self) -> Result<(), Failure> {
        let archive = &self.source.archive;
        let (evidence, stored_ms) = Evidence::read_with_cut(archive).await?;
        for key in &evidence.corrupt {
            self.add(Severity::Fault, key, "the object is missing or corrupt");
        }
        if stored_ms.is_some() && archive.identity().await?.is_none() {
            self.add(Severity::Fault, &archive.layout.identity(), "the object is missing");
        }
        Ok(())
    }

    /// Checks the `owner` object under the owning cluster's own id, through which a restored
    /// cluster finds its directory in the bucket.
    async fn check_alias(&self) -> Result<(), Failure> {
        let Source { archive, owner, .. } = self.source;
        let key = Layout::of(&owner.cluster_id).owner();
        match read_owner(&archive.bucket, &owner.cluster_id).await {
            Ok(Some((alias, _))) if alias.home == owner.home => {}
            Ok(_) => {
                let problem = "the last restore has not written this object; unless it is still \
                               running, run it again";
                self.add(Severity::Warning, &key, problem);
            }
            Err(Failure::Corrupt(_)) => self.add(Severity::Fault, &key, "the owner is corrupt"),
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    async fn snapshot<T: DeserializeOwned>(
        &self,
        key: &str,
        if_missing: Severity,
    ) -> Result<Option<(Header, Vec<T>)>, Failure> {
        match self.source.snapshot(key).await? {
            Snapshot::Intact(header, entries) => {
                self.report.borrow_mut().snapshots += 1;
                return Ok(Some((header, entries)));
            }
            Snapshot::Missing => self.add(if_missing, key, "the snapshot is missing"),
            Snapshot::Unreadable(why) => self.add(Severity::Fault, key, why.to_string()),
        }
        Ok(None)
    }

    /// Checks the snapshots of the metadata and of the group offsets. Returns the names of the
    /// topics, if the metadata snapshot is intact.
    async fn check_snapshots(&self) -> Result<Option<BTreeMap<TopicId, String>>, Failure> {
        let Archive { bucket, layout, .. } = &self.source.archive;
        let (listed, key) = (bucket.list(&layout.state_prefix()).await?, metadata_key(layout));
        let Some((header, entries)) = self.snapshot(&key, Severity::Fault).await? else {
            return Ok(None);
        };
        let age_ms = clock::unix_ms().saturating_sub(header.taken_ms).max(0);
        self.report.borrow_mut().metadata_age_ms = Some(age_ms);
        let topic = |entry: MetadataEntry| match entry {
            MetadataEntry::Topic(entry) => entry.topic(),
            _ => None,
        };
        let topics: Vec<Topic> = entries.into_iter().filter_map(topic).collect();
        let offsets =
            topics.iter().filter(|topic| topic.name == OFFSETS_TOPIC).flat_map(Topic::ids);
        let keys: BTreeSet<String> = offsets.map(|id| offsets_key(layout, id)).collect();
        let read = async |key: &String| {
            self.snapshot::<OffsetsEntry>(key, Severity::Warning).await.map(drop)
        };
        for_each(&keys, PARTITIONS_AT_ONCE, read).await?;
        for object in listed.iter().filter(|one| one.key != key && !keys.contains(&one.key)) {
            let problem = "the metadata snapshot does not refer to this object";
            self.add(Severity::Warning, &object.key, problem);
        }
        Ok(Some(topics.iter().map(|topic| (topic.id, topic.name.to_string())).collect()))
    }

    async fn head(&self, id: TopicPartition, name: &str) -> Result<Option<Head>, Failure> {
        let problem = match self.source.head(id).await {
            Ok(Some(stored)) => return Ok(stored.version.map(|_| Head::clone(&stored.head))),
            Ok(None) => "is missing, although records were uploaded",
            Err(Failure::Corrupt(_)) => "is corrupt, or its objects leave a gap",
            Err(failure) => return Err(failure),
        };
        let key = self.source.archive.layout.head(id);
        self.add(Severity::Fault, &key, format!("the head of {name} {problem}"));
        Ok(None)
    }

    /// Checks a partition's head object (its manifest in the bucket) and the data objects that it
    /// lists. Returns whether it lists any.
    async fn check_partition(&self, id: TopicPartition, name: &str) -> Result<bool, Failure> {
        let Archive { bucket, layout, .. } = &self.source.archive;
        let Some(head) = self.head(id, name).await? else { return Ok(false) };
        let listed = bucket.list(&layout.partition_prefix(id)).await?;
        let sizes: BTreeMap<&str, u64> = listed.iter().map(|one| (&*one.key, one.bytes)).collect();
        let verify = async |entry: &Entry| {
            let size = sizes.get(&*layout.object(id, entry.name)).copied();
            let problem = check_object(
                &self.source.archive,
                id,
                entry,
                size,
                (entry.end == head.end, self.deep),
            )
            .await?;
            Ok(problem.map(|problem| (*entry, problem)))
        };
        let faulty = for_each(&head.entries, OBJECTS_AT_ONCE, verify).await?;
        let latest = self.head(id, name).await?.unwrap_or_else(|| head.clone());
        let names = |head: &Head, object: remote_storage::ObjectName| {
            head.entry_at(object.base).is_some_and(|entry| entry.name == object)
        };
        for (entry, problem) in faulty.into_iter().flatten() {
            if names(&latest, entry.name) {
                let (first, last) = (entry.base(), entry.end.0 - 1);
                let problem = format!("{problem} (offsets {first} to {last} of {name})");
                self.add(Severity::Fault, &layout.object(id, entry.name), problem);
            }
        }
        for object in &listed {
            let problem = match layout.parse(&object.key) {
                Some((_, PartitionKey::Object(one)))
                    if !names(&head, one) && !names(&latest, one) =>
                {
                    "the head does not name this object; it is being uploaded, or awaits its deletion"
                }
                Some(_) => continue,
                None => "the object is not Weir's",
            };
            self.add(Severity::Warning, &object.key, problem);
        }
        let has_objects = !head.entries.is_empty();
        if has_objects && head.local_start > head.end {
            let (from, to) = (head.end, head.local_start.0 - 1);
            let problem = format!("neither tier has the offsets {from} to {to} of {name}");
            self.add(Severity::Fault, &layout.head(id), problem);
        }
        let mut report = self.report.borrow_mut();
        report.partitions += usize::from(!head.is_closed);
        report.objects += head.entries.len();
        report.bytes += head.entries.iter().map(Entry::object_bytes).sum::<u64>();
        Ok(has_objects)
    }
}

/// Verifies a data object, and returns its first problem. The producer state is verified in a deep
/// check, and always for a partition's last object, because a restore needs it.
pub(super) async fn check_object(
    archive: &Archive,
    id: TopicPartition,
    entry: &Entry,
    size: Option<u64>,
    (is_last, deep): (bool, bool),
) -> Result<Option<String>, Failure> {
    const MISSING: &str = "the object is missing";
    let expected = entry.object_bytes();
    match size {
        None => return Ok(Some(MISSING.to_owned())),
        Some(size) if size != expected => {
            return Ok(Some(format!("the object has {size} bytes instead of {expected}")));
        }
        Some(_) => {}
    }
    let mut part = "the footer".to_owned();
    let verified = async {
        let footer = archive.footer(id, entry).await?;
        if deep || is_last {
            part = "the producer state".to_owned();
            archive.producers(id, entry).await?;
        }
        for chunks in footer.chunks.chunks(CHUNKS_PER_REQUEST).filter(|_| deep) {
            for (chunk, bytes) in chunks.iter().zip(archive.chunks(id, entry, chunks).await?) {
                if !bytes.is_ok_and(|bytes| has_valid_batches(chunk, &bytes)) {
                    part = format!("the chunk at offset {}", chunk.base);
                    return Err(Failure::Corrupt(String::new()));
                }
            }
        }
        Ok(())
    };
    let verified = verified.await;
    match verified {
        Ok(()) => Ok(None),
        Err(Failure::Corrupt(_)) => Ok(Some(format!("{part} is corrupt"))),
        Err(Failure::Store(error)) if error.kind == ErrorKind::NotFound => {
            Ok(Some(MISSING.to_owned()))
        }
        Err(failure) => Err(failure),
    }
}

/// Whether the bytes are whole batches with valid CRCs, whose offsets ascend within the chunk.
fn has_valid_batches(chunk: &Chunk, bytes: &[u8]) -> bool {
    let (mut next, mut parsed_bytes) = (chunk.base.0, 0);
    for batch in Chunk::batches(bytes) {
        let last = batch.base_offset().0.saturating_add(batch.last_offset_delta().into());
        if !batch.crc_matches() || !(next..chunk.end.0).contains(&last) {
            return false;
        }
        (next, parsed_bytes) = (last + 1, parsed_bytes + batch.bytes().len());
    }
    parsed_bytes == bytes.len()
}
