//! Verifies a cluster's objects without writing to the bucket.
//!
//! A running cluster deletes objects after removing them from their partition's head object (its
//! manifest in the bucket). An object therefore counts as faulty only if the head object still
//! lists it after the failed read.

use crate::examination::{Examination, text_of};
use crate::report::{CheckReport, Finding, Severity};
use crate::source::{Source, open_bucket};
use config::Config;
use metadata::topic_settings::OFFSETS_TOPIC;
use model::{Topic, TopicId, TopicPartition};
use object_store::ErrorKind;
use remote_storage::checkpoint::{Checkpoint, checkpoint_key};
use remote_storage::concurrent::for_each;
use remote_storage::cut::Evidence;
use remote_storage::failure::{Failure, unless_lost};
use remote_storage::objects::{Archive, read_owner};
use remote_storage::snapshot_format::{Header, MetadataEntry, OffsetsEntry};
use remote_storage::snapshot_slot::{metadata_key, offsets_key};
use remote_storage::topics::Snapshot;
use remote_storage::{Chunk, Entry, Layout};
use runtime::clock;
use serde::de::DeserializeOwned;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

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
        self.check_descriptions();
        let prefixes = self.source.topics().await?;
        let topics = self.check_snapshots().await?;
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
        for id in unknown.difference(&self.source.metadata.deleted).filter(|_| topics.is_some()) {
            let problem = "neither the metadata snapshot nor a description names this topic, so a \
                           restore needs --undelete-topic with its id";
            self.add(Severity::Warning, &self.source.archive.layout.topic_prefix(*id), problem);
        }
        Ok(())
    }

    fn check_descriptions(&self) {
        let Source { archive, metadata, .. } = self.source;
        for key in &metadata.corrupt {
            self.add(Severity::Fault, key, "the topic's description is corrupt");
        }
        for (id, name) in metadata.attached.iter().filter(|_| metadata.header.is_some()) {
            let problem = format!(
                "the metadata snapshot lacks the topic {name}; a restore takes it from this description"
            );
            self.add(Severity::Warning, &archive.layout.description(*id), problem);
        }
    }

    async fn check_cut(&self) -> Result<(), Failure> {
        let archive = &self.source.archive;
        let (checkpoint, key) =
            (Checkpoint::read(archive).await?.0, checkpoint_key(&archive.layout));
        if checkpoint.expected.is_some() {
            let problem = "the store is older than the one that the cluster has used; correct the \
                           URL, or add the missing objects and run `weir remote repair`";
            self.add(Severity::Fault, &key, problem);
        }
        for broker in checkpoint.stale_brokers {
            let problem = format!(
                "broker {broker} has started with log directories that are older than the store"
            );
            self.add(Severity::Warning, &key, problem);
        }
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
        if *owner != self.source.stored_owner {
            let problem = "the owner is from before the last restore; run `weir remote repair`";
            self.add(Severity::Fault, &archive.layout.owner(), problem);
        }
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
        match self.source.archive.snapshot(key).await? {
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
        let Some((header, _)) = self.snapshot::<MetadataEntry>(&key, Severity::Fault).await? else {
            return Ok(None);
        };
        let age_ms = clock::unix_ms().saturating_sub(header.taken_ms).max(0);
        self.report.borrow_mut().metadata_age_ms = Some(age_ms);
        let topics =
            Vec::from_iter(self.source.metadata.topics().filter_map(|(_, one)| one.topic()));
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

    /// Reports how a partition's head differs from its objects.
    fn check_head(&self, id: TopicPartition, name: &str, found: &Examination) {
        const REPAIR: &str = "`weir remote repair`";
        let layout = &self.source.archive.layout;
        let fault = |problem: String| self.add(Severity::Fault, &layout.head(id), problem);
        if let Some(loss) = found.loss {
            return fault(format!("the head of {name} is {loss}; run {REPAIR}"));
        }
        let unwritten = found.rebuilt.iter().flat_map(|rebuilt| &rebuilt.unwritten);
        let gaps = unwritten.filter(|one| one.source.is_none()).map(|one| one.offsets.clone());
        for offsets in gaps.chain(self.source.holdings.lost_tail(id, found.head())) {
            fault(format!("no object has the offsets {} of {name}", text_of(&offsets)));
        }
        let Some(rebuilt) = &found.rebuilt else { return };
        if rebuilt.is_certain && rebuilt.attached.is_empty() && rebuilt.unwritten.is_empty() {
            fault(format!("the head of {name} lists deleted records; run {REPAIR}"));
        }
        let (severity, condition) = match rebuilt.is_certain {
            true => (Severity::Fault, ""),
            false => (Severity::Warning, "unless it is being uploaded, "),
        };
        for entry in &rebuilt.attached {
            let offsets = text_of(&entry.offsets());
            let problem = format!(
                "the head of {name} lacks this object with the offsets {offsets}; {condition}attach it with {REPAIR}"
            );
            self.add(severity, &layout.object(id, entry.name), problem);
        }
    }

    /// Checks a partition's head object (its manifest in the bucket) and its data objects. Returns
    /// whether it has any.
    async fn check_partition(&self, id: TopicPartition, name: &str) -> Result<bool, Failure> {
        let archive @ Archive { bucket, layout, .. } = &self.source.archive;
        let found = self.source.examine(id, Duration::ZERO).await?;
        self.check_head(id, name, &found);
        if found.loss.is_some() || found.version.is_none() {
            return Ok(false);
        }
        let (head, stored) = (found.head(), &found.stored);
        let verify = async |entry: &Entry| {
            let size = found.listing.0.get(&entry.name).copied();
            let depth = (entry.end == head.end, self.deep);
            Ok(check_object(archive, id, entry, size, depth).await?.map(|why| (*entry, why)))
        };
        let written = head.entries.iter().filter(|entry| entry.data_bytes > 0);
        let faulty = for_each(written, OBJECTS_AT_ONCE, verify).await?;
        let latest = unless_lost(archive.head(id).await)?;
        let latest = latest.as_ref().map_or(stored, |latest| &*latest.head);
        for (entry, problem) in faulty.into_iter().flatten() {
            if latest.names(entry.name) || latest == stored {
                let problem =
                    format!("{problem} (offsets {} of {name})", text_of(&entry.offsets()));
                self.add(Severity::Fault, &layout.object(id, entry.name), problem);
            }
        }
        for (orphan, _) in found.listing.orphans(head).filter(|(one, _)| !latest.names(*one)) {
            let problem = match self.source.holdings.ended_before(id, orphan) {
                Some(number) => format!(
                    "restore {number} ended {name} before this object; if it was missing then, it \
                     stays, and `weir remote restore --latest` attaches it unless its offsets are reused"
                ),
                None => "the head does not name this object; it is being uploaded, or awaits its \
                         deletion"
                    .to_owned(),
            };
            self.add(Severity::Warning, &layout.object(id, orphan), problem);
        }
        for object in bucket.list(&layout.partition_prefix(id)).await? {
            if layout.parse(&object.key).is_none() {
                self.add(Severity::Warning, &object.key, "the object is not Weir's");
            }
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
