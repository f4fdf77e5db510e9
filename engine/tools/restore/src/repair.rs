//! `weir remote repair`: writes the store id to a location in the bucket, repairs the partitions,
//! rebuilds a lost metadata snapshot, and resumes tiering in a store that has gone back.
//!
//! It changes objects by compare-and-swap, and deletes nothing.

use crate::repair_partition::Partition;
use crate::report::{RepairReport, RepairStep};
use crate::source::{Source, open_bucket};
use config::Config;
use model::{TopicId, TopicPartition};
use object_store::{Bucket, ErrorKind};
use remote_storage::checkpoint::{Checkpoint, checkpoint_key};
use remote_storage::concurrent::for_each;
use remote_storage::cut::StoredCut;
use remote_storage::failure::Failure;
use remote_storage::objects::Archive;
use remote_storage::snapshot_format::{Stamp, Unreadable, content_of};
use remote_storage::snapshot_slot::{Slot, metadata_key};
use remote_storage::{Identity, Layout};
use runtime::clock;
use std::collections::BTreeMap;
use std::rc::Rc;

const CONCURRENCY: usize = 4;
/// How often a step is planned while a broker keeps replacing its object.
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
    /// Whether offsets and metadata that no intact object has may be skipped.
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
        bucket.swap_patiently(&key, &identity.encode(), version.as_ref()).await?;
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
    names.extend(source.metadata.topics().map(|(id, topic)| (id, topic.name.clone())));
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
        (source.topics().await?, source.archive.deleted_topics().await?, Vec::new());
    for (id, name) in names.iter().filter(|(id, _)| stored.contains(id) && !purged.contains(id)) {
        if options.topics.is_empty() || options.topics.iter().any(|one| is_named(one, id, name)) {
            ids.extend(source.partitions(*id).await?);
        }
    }
    let repair = async |id: TopicPartition| {
        let name = format!("{}-{}", names[&id.topic_id], id.partition);
        let RepairOptions { deep, skip_lost, execute, .. } = *options;
        let partition = Partition { source: &source, id, name, deep, skip_lost, execute };
        despite_conflicts(async || partition.repair().await).await
    };
    let mut steps = Vec::from_iter(for_each(ids, CONCURRENCY, repair).await?.into_iter().flatten());
    if options.topics.is_empty() {
        steps.extend(update_owner(&source, options.execute).await?);
        steps.extend(rebuild_snapshot(&source, options).await?);
    }
    let refused = steps.iter().any(|step| step.refused);
    steps
        .extend(despite_conflicts(async || resume(&source.archive, options, refused).await).await?);
    Ok(steps)
}

/// A running broker can replace an object at any time, so a conflict restarts the step.
async fn despite_conflicts<T>(attempt: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    let mut attempts = 1;
    loop {
        match attempt().await {
            Err(Failure::Store(error))
                if error.kind == ErrorKind::Conflict && attempts < ATTEMPTS =>
            {
                attempts += 1;
            }
            Err(Failure::Store(error)) => {
                return Err(Failure::Mismatch(format!("{error}; run the repair again")));
            }
            result => return result,
        }
    }
}

/// Replaces an `owner` object from before the last restore, which fences the earlier cluster again.
async fn update_owner(source: &Source, execute: bool) -> Result<Option<RepairStep>, Failure> {
    let Source { archive, owner, version, .. } = source;
    let (key, is_outdated) = (archive.layout.owner(), *owner != source.stored_owner);
    if execute && is_outdated {
        archive.bucket.swap_patiently(&key, &owner.encode(), Some(version)).await?;
    }
    let action = format!("return the directory to the restored cluster {}", owner.cluster_id);
    Ok(is_outdated.then_some(RepairStep { kind: "update_owner", key, action, refused: false }))
}

/// Replaces a missing or corrupt metadata snapshot with one that any broker's snapshot supersedes.
async fn rebuild_snapshot(
    source: &Source,
    options: &RepairOptions,
) -> Result<Option<RepairStep>, Failure> {
    let Source { archive, metadata, .. } = source;
    let is_newer = matches!(metadata.unreadable, Some(Unreadable::Newer(_)));
    if metadata.header.is_some() || is_newer || metadata.entries.is_empty() {
        return Ok(None);
    }
    let (key, count) = (metadata_key(&archive.layout), metadata.entries.len());
    let refused = !options.skip_lost;
    if options.execute && !refused {
        let stamp = Stamp { generation: archive.generation, ..Stamp::default() };
        let content = content_of(&metadata.entries);
        Slot::default().write(&archive.bucket, &key, (stamp, clock::unix_ms()), &content).await?;
    }
    let action = format!(
        "rebuild the metadata snapshot from the descriptions of {count} topics, without ACLs, \
         quotas, users and the topics that are not tiered"
    );
    Ok(Some(RepairStep { kind: "rebuild_snapshot", key, action, refused }))
}

/// Makes the brokers read their heads again, also if only an interrupted repair has changed them.
/// Accepts a store that has gone back, once all topics are repaired.
async fn resume(
    archive: &Archive,
    options: &RepairOptions,
    refused: bool,
) -> Result<Option<RepairStep>, Failure> {
    let (mut checkpoint, version) = Checkpoint::read(archive).await?;
    let is_behind = checkpoint.expected.is_some() && options.topics.is_empty();
    if is_behind && !refused {
        checkpoint.accept();
    }
    if options.execute && version.is_some() {
        checkpoint.repairs = checkpoint.repairs.wrapping_add(1);
        checkpoint.write(archive, version.as_ref()).await?;
    }
    let action = "resume tiering in this store, although the cluster has used a newer one".into();
    let key = checkpoint_key(&archive.layout);
    Ok(is_behind.then_some(RepairStep { kind: "resume_tiering", key, action, refused }))
}
