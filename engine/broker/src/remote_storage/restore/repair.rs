//! `weir remote repair`: writes the store id to a location in the bucket, rebuilds the partitions'
//! head objects (their manifests), and skips lost offsets.
//!
//! It changes head objects by compare-and-swap, so a running leader reads them again. It deletes
//! nothing.

use crate::remote_storage::restore::check::check_object;
use crate::remote_storage::restore::report::{RepairReport, RepairStep};
use crate::remote_storage::restore::source::{Snapshot, Source, for_each, open_bucket};
use config::Config;
use model::{TopicId, TopicPartition};
use object_store::{Bucket, ErrorKind, Listed, Version};
use remote_storage::cut::StoredCut;
use remote_storage::failure::Failure;
use remote_storage::holdings::Holdings;
use remote_storage::objects::Archive;
use remote_storage::snapshot_format::MetadataEntry;
use remote_storage::snapshot_slot::metadata_key;
use remote_storage::{Entry, Head, Identity, Layout, PartitionKey, rebuild};
use runtime::clock;
use std::collections::BTreeMap;
use std::rc::Rc;

const CONCURRENCY: usize = 4;
/// How often a partition's repair is planned while its leader keeps replacing the head object.
const ATTEMPTS: usize = 5;

/// The choices of `weir remote repair`.
#[derive(Clone, Debug, Default)]
pub struct RepairOptions {
    /// The id of the cluster. It may be omitted if it is configured, or the bucket has only one.
    pub source_cluster: Option<String>,
    /// The store id to write to the location in the bucket, which marks it as the cluster's store.
    /// If it is set, nothing else is repaired.
    pub store_id: Option<TopicId>,
    /// The names or ids of the topics to repair. If there are none, all are repaired.
    pub topics: Vec<String>,
    /// Whether to download every object, and so find corrupt chunks.
    pub deep: bool,
    /// Whether offsets that no intact object has may be skipped.
    pub skip_lost: bool,
    /// Whether to apply the repairs, instead of only reporting them.
    pub execute: bool,
}

/// Finds the repairs that a cluster's directory needs, and carries them out if asked to.
///
/// # Errors
/// One line with the cause. Each partition is repaired completely or not at all.
pub async fn repair(config: &Config, options: &RepairOptions) -> Result<RepairReport, String> {
    let (bucket, store) = open_bucket(config)?;
    let cluster_id = options.source_cluster.as_deref().or(config.cluster_id.as_deref());
    if options.execute {
        bucket.probe("probe/").await.map_err(|error| error.to_string())?;
    }
    let steps = match (options.store_id, cluster_id) {
        (Some(_), None) => {
            return Err("--store-id needs --source-cluster with the cluster's id".to_owned());
        }
        (Some(id), Some(cluster_id)) => {
            write_identity(bucket, cluster_id, id, options.execute).await
        }
        (None, _) => Box::pin(repair_heads(bucket, cluster_id, options)).await,
    };
    Ok(RepairReport {
        executed: options.execute,
        store,
        steps: steps.map_err(|failure| failure.to_string())?,
    })
}

async fn write_identity(
    bucket: Rc<Bucket>,
    cluster_id: &str,
    id: TopicId,
    execute: bool,
) -> Result<Vec<RepairStep>, Failure> {
    let (mut key, mut version) = (Layout::of(cluster_id).identity(), None);
    match Archive::open(Rc::clone(&bucket), cluster_id).await {
        Ok(Some(archive)) => {
            key = archive.layout.identity();
            let stored = bucket.get(&key).await?;
            match stored.as_ref().and_then(|(bytes, _)| Identity::decode(bytes)) {
                Some(identity) if identity.id == id => return Ok(Vec::new()),
                Some(_) => {
                    return Err(Failure::Mismatch(format!(
                        "{key} belongs to another cluster with this id; choose another prefix in \
                         weir.remote.storage.url"
                    )));
                }
                None => version = stored.map(|(_, version)| version),
            }
        }
        Err(Failure::Store(error)) if error.is_location_missing && !execute => {}
        other => drop(other?),
    }
    if execute {
        StoredCut::create(&Archive::create(Rc::clone(&bucket), cluster_id).await?).await?;
        let identity = Identity { id, created_ms: clock::unix_ms() };
        bucket.swap(&key, &identity.encode(), version.as_ref()).await?;
    }
    let action = format!(
        "make this location the store of cluster {cluster_id}; evicted records that it lacks stay unreadable"
    );
    Ok(vec![RepairStep { kind: "write_identity", key, action, refused: false }])
}

async fn repair_heads(
    bucket: Rc<Bucket>,
    cluster_id: Option<&str>,
    options: &RepairOptions,
) -> Result<Vec<RepairStep>, Failure> {
    let source = Source::find(bucket, cluster_id).await?;
    let mut names: BTreeMap<TopicId, String> =
        source.topics().await?.into_iter().map(|id| (id, id.to_string())).collect();
    if let Snapshot::Intact(_, entries) =
        source.snapshot(&metadata_key(&source.archive.layout)).await?
    {
        for entry in entries {
            if let MetadataEntry::Topic(topic) = entry {
                names.extend(TopicId::parse(&topic.id).map(|id| (id, topic.name)));
            }
        }
    }
    let is_named =
        |wanted: &String, id: &TopicId, name: &String| wanted == name || *wanted == id.to_string();
    if let Some(unknown) =
        options.topics.iter().find(|one| !names.iter().any(|(id, name)| is_named(one, id, name)))
    {
        return Err(Failure::Mismatch(format!(
            "--topic {unknown}: the bucket has no such topic; check the name"
        )));
    }
    let (stored, purged, mut ids) =
        (source.topics().await?, source.deleted_topics().await?, Vec::new());
    for (id, name) in names.iter().filter(|(id, _)| stored.contains(id) && !purged.contains(id)) {
        if options.topics.is_empty() || options.topics.iter().any(|one| is_named(one, id, name)) {
            ids.extend(source.partitions(*id).await?);
        }
    }
    let repair = async |id: TopicPartition| {
        let name = format!("{}-{}", names[&id.topic_id], id.partition);
        Partition { archive: &source.archive, holdings: &source.holdings, id, name, options }
            .repair()
            .await
    };
    Ok(for_each(ids, CONCURRENCY, repair).await?.into_iter().flatten().collect())
}

struct Partition<'a> {
    archive: &'a Archive,
    holdings: &'a Holdings,
    id: TopicPartition,
    name: String,
    options: &'a RepairOptions,
}

impl Partition<'_> {
    /// A running leader can replace the head object at any time, so a conflict restarts the plan.
    async fn repair(&self) -> Result<Vec<RepairStep>, Failure> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            match self.attempt().await {
                Err(Failure::Store(error)) if error.kind == ErrorKind::Conflict => {
                    if attempts == ATTEMPTS {
                        return Err(Failure::Mismatch(format!("{error}; run the repair again")));
                    }
                }
                result => return result,
            }
        }
    }

    async fn attempt(&self) -> Result<Vec<RepairStep>, Failure> {
        let Self { archive, id, options, .. } = self;
        let key = archive.layout.head(*id);
        let (bytes, version) = archive.bucket.get(&key).await?.unzip();
        let listed = archive.bucket.list(&archive.layout.partition_prefix(*id)).await?;
        let (mut head, mut steps) = match bytes.and_then(|bytes| Head::decode(&bytes)) {
            Some(head) => (head, Vec::new()),
            None => match self.rebuild(&listed, version.is_some()).await? {
                Some((head, step)) => (head, vec![step]),
                None => return Ok(Vec::new()),
            },
        };
        let sizes: BTreeMap<&str, u64> = listed.iter().map(|one| (&*one.key, one.bytes)).collect();
        for entry in head.entries.clone() {
            let size = sizes.get(&*archive.layout.object(*id, entry.name)).copied();
            if let Some(problem) =
                check_object(archive, *id, &entry, size, (entry.end == head.end, options.deep))
                    .await?
            {
                steps.push(self.replace(&mut head, &entry, &problem).await?);
            }
        }
        if steps.iter().any(|step| step.refused) {
            steps.iter_mut().for_each(|step| step.refused = true);
        } else if options.execute && !steps.is_empty() {
            self.store(&key, head, version).await?;
        }
        Ok(steps)
    }

    /// Builds the replacement for a missing or corrupt head object (the partition's manifest in the
    /// bucket). Returns `None` if the partition has never had records.
    async fn rebuild(
        &self,
        listed: &[Listed],
        is_corrupt: bool,
    ) -> Result<Option<(Head, RepairStep)>, Failure> {
        let Self { archive, holdings, id, name, options } = self;
        let (key, mut entries) = (archive.layout.head(*id), self.entries(listed).await?);
        entries.retain(|entry| !holdings.is_dropped(*id, entry));
        let mut head = archive.head_of(*id, &rebuild::chain(entries)).await?;
        if let Some(range) = holdings.ranges.get(id) {
            head.start_at(range.start);
        }
        if let Some(lost) = holdings.expected(*id).filter(|_| head.entries.is_empty()) {
            head.start_at(lost.end);
            let (first, last) = (lost.start, lost.end.0 - 1);
            let action = format!(
                "skip the offsets {first} to {last} of {name}, because its head and all its objects are missing"
            );
            return Ok(Some((
                head,
                RepairStep { kind: "skip_offsets", key, action, refused: !options.skip_lost },
            )));
        }
        let count = head.entries.iter().filter(|entry| entry.data_bytes > 0).count();
        let (start, end) = (head.start, head.end);
        let action = format!(
            "rebuild the head of {name} from {count} objects, from offset {start} to the end offset {end}"
        );
        let is_needed =
            count > 0 || is_corrupt || listed.iter().any(|one| one.key.ends_with(".data"));
        Ok(is_needed
            .then_some((head, RepairStep { kind: "rebuild_head", key, action, refused: false })))
    }

    /// Builds a manifest entry for each listed data object of the partition that has an intact
    /// footer.
    async fn entries(&self, listed: &[Listed]) -> Result<Vec<Entry>, Failure> {
        let entry = async |object: &Listed| match self.archive.layout.parse(&object.key) {
            Some((_, PartitionKey::Object(name))) => {
                self.archive.entry_of(self.id, name, object.bytes).await
            }
            _ => Ok(None),
        };
        Ok(for_each(listed, CONCURRENCY, entry).await?.into_iter().flatten().collect())
    }

    /// Replaces a faulty data object in `head`, the partition's manifest, with one that holds its
    /// intact records. Uploads the replacement only if the repair is executed and not refused.
    async fn replace(
        &self,
        head: &mut Head,
        entry: &Entry,
        problem: &str,
    ) -> Result<RepairStep, Failure> {
        let Self { archive, id, name, options, .. } = self;
        let (object, skipped) = archive.salvage(*id, head, entry).await?;
        let refused = !skipped.is_empty() && !options.skip_lost;
        if options.execute && !refused {
            archive
                .bucket
                .put(&archive.layout.object(*id, object.entry.name), &object.body)
                .await?;
        }
        head.replace(object.entry);
        let ranges = Vec::from_iter(
            skipped.iter().map(|range| format!("{} to {}", range.start, range.end.0 - 1)),
        );
        let action = match ranges.is_empty() {
            true => format!("rewrite an object of {name} with all its records, because {problem}"),
            false => {
                format!("skip the offsets {} of {name}, because {problem}", ranges.join(", "))
            }
        };
        let key = archive.layout.object(*id, entry.name);
        Ok(RepairStep { kind: "skip_offsets", key, action, refused })
    }

    async fn store(
        &self,
        key: &str,
        mut head: Head,
        version: Option<Version>,
    ) -> Result<(), Failure> {
        head.sequence = (head.sequence + 1).max(clock::unix_ms().unsigned_abs());
        if !head.is_consistent() {
            return Err(Failure::Mismatch(format!(
                "{key}: the objects do not form a log; recover an earlier version of the head"
            )));
        }
        let swapped = self.archive.bucket.swap(key, &head.encode(), version.as_ref()).await;
        swapped.map(drop).map_err(|error| match error.kind {
            ErrorKind::Conflict => Failure::Store(error),
            _ => Failure::Mismatch(format!("{error}; run the repair again")),
        })
    }
}
