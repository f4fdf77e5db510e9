//! Removes the objects of deleted topics, after a time in which the topics can be restored.
//!
//! Only a deletion that a broker has seen counts. A topic that is merely missing from the metadata
//! keeps its objects, because after a recovery of the quorum the metadata may be what is wrong. For
//! the same reason, and because of clones, a broker that still has the topic cancels its removal.

use crate::remote_storage::identity::directories;
use crate::shard::shard::Shard;
use config::logging::{info, warning, warning_of};
use model::{LeaderEpoch, TopicId, TopicPartition};
use remote_storage::cut::CLOCK_SKEW_MS_MAX;
use remote_storage::failure::Failure;
use remote_storage::objects::Archive;
use remote_storage::snapshot_format::{self as format, Header, Stamp, TopicEntry};
use remote_storage::snapshot_slot::read_entries;
use remote_storage::{Head, PartitionKey, Writer};
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage::directory::notes;

/// The name of the file in each log directory that lists the deleted topics that are not yet marked
/// as deleted in the bucket.
const NOTE: &str = "remote-deletions";
const HOUR: Duration = Duration::from_secs(60 * 60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// A deleted topic is purged daily for this many days, in case a stalled leader uploads late.
const PURGE_DAYS: i64 = 7;

type Deleted = BTreeMap<TopicId, Option<TopicEntry>>;

fn today() -> i64 {
    clock::unix_ms() / DAY.as_millis() as i64
}

/// Adds the deleted topics that each log directory's `remote-deletions` file lists to those in
/// memory. A line of that file is a topic's description in JSON, or only its id.
async fn load(shard: &Shard) {
    for dir in directories(shard) {
        let text = notes::noted(&[dir], NOTE).await.ok().flatten().unwrap_or_default();
        for line in text.lines() {
            let entry: Option<TopicEntry> = serde_json::from_str(line).ok();
            if let Some(id) = TopicId::parse(entry.as_ref().map_or(line, |entry| &entry.id)) {
                shard.remote.deleted_topics.borrow_mut().entry(id).or_insert(entry);
            }
        }
    }
}

/// Changes the list of deleted topics, and writes it to the log directories. A failed write is only
/// logged, so that a full disk does not prevent the deletion of a topic.
async fn change(shard: &Shard, change: impl FnOnce(&mut Deleted)) {
    let turn = shard.remote.noting_deletions.take(());
    turn.wait().await;
    load(shard).await;
    change(&mut shard.remote.deleted_topics.borrow_mut());
    let line = |(id, entry): (&TopicId, &Option<TopicEntry>)| {
        entry
            .as_ref()
            .and_then(|entry| serde_json::to_string(entry).ok())
            .unwrap_or_else(|| id.to_string())
    };
    let lines: Vec<String> = shard.remote.deleted_topics.borrow().iter().map(line).collect();
    if let Err(error) = notes::put(&directories(shard), NOTE, &lines.join("\n")).await {
        warning!(
            "Failed to record deleted topics; a restart may leave their objects.",
            error = error
        );
    }
}

/// Records in the log directories, on shard 0, that topics are being deleted. They are marked as
/// deleted in the bucket once the metadata image no longer has them.
pub(crate) async fn note(shard: &Shard, mut topics: Vec<TopicId>) {
    if !shard.node.tiers() || topics.is_empty() {
        return;
    }
    for id in shard
        .node
        .remote
        .disputed()
        .extract_if(.., |id| topics.contains(&id.topic_id))
        .collect::<Vec<_>>()
    {
        if topics.contains(&id.topic_id) {
            topics.retain(|topic| *topic != id.topic_id);
            warning!(
                "This broker leaves the objects of a deleted topic, because they do not match its log.",
                topic_id = id.topic_id
            );
        }
    }
    let image = shard.image();
    let entry = |id: &TopicId| (*id, image.by_id.get(id).map(|topic| TopicEntry::of(topic)));
    Box::pin(change(shard, |deleted| deleted.extend(topics.iter().map(entry)))).await;
}

/// Periodically marks deleted topics in the bucket, and removes the objects of those whose
/// retention after deletion has expired.
pub(super) async fn purge_periodically(shard: Rc<Shard>) {
    load(&shard).await;
    let image = shard.image();
    if shard.remote.deleted_topics.borrow().keys().any(|id| image.by_id.contains_key(id)) {
        // The broker stopped after it recorded a topic's deletion and before it deleted the topic.
        change(&shard, |deleted| deleted.retain(|id, _| !image.by_id.contains_key(id))).await;
    }
    drop(image);
    let config = &shard.node.config.remote;
    let (mut daily_at, mut review_at) = (clock::now() + config.delete_delay, Nanos(0));
    while !shard.is_stopping() {
        timer::sleep(config.task_interval).await;
        let round = async {
            let is_sole = shard.node.remote.is_sole.load(Relaxed);
            if is_sole {
                mark_noted(&shard).await?;
            }
            if clock::now() >= review_at && shard.node.metadata_as_of_ms().is_some() {
                review(&shard).await?;
                review_at = clock::now() + HOUR.min(config.deleted_topic_retention / 4);
            }
            if is_sole && clock::now() >= daily_at {
                daily_at = clock::now() + config.delete_delay;
                if shard.is_first_broker() {
                    purge_marked(&shard).await?;
                }
                daily_at = clock::now() + DAY;
            }
            Ok(())
        };
        match Box::pin(round).await {
            Ok(()) | Err(Failure::Foreign(_) | Failure::Ended) => {}
            Err(failure) => warning_of!(
                None,
                "Failed to find or remove the objects of deleted topics; retrying.",
                error = failure
            ),
        }
    }
}

/// The keys of a topic's data objects, for each partition that has a manifest or any data object in
/// the bucket.
async fn objects_of(
    archive: &Archive,
    topic: TopicId,
) -> Result<BTreeMap<TopicPartition, Vec<String>>, Failure> {
    let mut partitions: BTreeMap<TopicPartition, Vec<String>> = BTreeMap::new();
    for object in archive.bucket.list(&archive.layout.topic_prefix(topic)).await? {
        if let Some((id, key)) = archive.layout.parse(&object.key) {
            let objects = partitions.entry(id).or_default();
            objects.extend(matches!(key, PartitionKey::Object(_)).then_some(object.key));
        }
    }
    Ok(partitions)
}

/// Writes a description below `trash/` in the bucket for each locally recorded deleted topic that
/// may have objects there.
async fn mark_noted(shard: &Shard) -> Result<(), Failure> {
    let mut noted = shard.remote.deleted_topics.borrow().clone();
    noted.retain(|id, _| !shard.image().by_id.contains_key(id));
    if noted.is_empty() {
        return Ok(());
    }
    // A cluster that a restore has fenced must not mark a topic of its successor.
    let archive = shard.remote.writable(clock::now()).await?;
    for (id, entry) in &noted {
        // The first upload of a tiered topic may still be in flight.
        let is_tiered = entry.as_ref().is_some_and(|entry| entry.is_tiered);
        if !is_tiered && objects_of(&archive, *id).await?.values().all(Vec::is_empty) {
            continue;
        }
        let header = Header { stamp: Stamp::default(), sequence: 0, taken_ms: clock::unix_ms() };
        let (key, bytes) =
            (archive.layout.trash(*id), format::encode(header, &format::content_of(entry)));
        // Another broker that has seen the deletion may have written this object first.
        if let Err(error) = archive.bucket.swap(&key, &bytes, None).await {
            archive.bucket.get(&key).await?.ok_or(error)?;
        }
    }
    change(shard, |deleted| deleted.retain(|id, _| !noted.contains_key(id))).await;
    Ok(())
}

/// Goes through the topics that the bucket marks as deleted. Removes the mark if this broker still
/// has the topic, and otherwise purges the topic's objects once their retention has expired.
async fn review(shard: &Shard) -> Result<(), Failure> {
    let config = &shard.node.config.remote;
    let archive = shard.remote.owned(clock::now()).await?;
    // A broker from a backup still has the topics that were deleted later.
    shard.node.remote.pause.check()?;
    // An object that keeps failing holds back only its own topic.
    let (prefix, mut result) = (archive.layout.trash_prefix(), Ok(()));
    for object in archive.bucket.list(&prefix).await? {
        let Some(id) = object.key.strip_prefix(&prefix).and_then(TopicId::parse) else { continue };
        let deleted_ms = match read_entries::<TopicEntry>(&archive.bucket, &object.key).await {
            Ok(Some((header, ..))) => header.taken_ms,
            // Without the time of the deletion, the objects stay.
            Ok(None) | Err(Failure::Corrupt(_)) => continue,
            Err(failure) => {
                result = Err(failure);
                continue;
            }
        };
        let Some(as_of_ms) = shard.node.metadata_as_of_ms() else { continue };
        let age = Duration::from_millis(as_of_ms.saturating_sub(deleted_ms).max(0).unsigned_abs());
        if let Some(topic) = shard.image().by_id.get(&id) {
            if !shard.node.is_in_cluster() || age.as_millis() as i64 > CLOCK_SKEW_MS_MAX {
                archive.bucket.delete(&[object.key]).await?;
                warning!(
                    "The bucket marked a topic as deleted that this cluster has, so its objects stay.",
                    topic = topic.name
                );
            }
        } else if shard.is_first_broker() && age >= config.deleted_topic_retention {
            match purge(shard, id, true).await {
                Ok(false) if age >= config.deleted_topic_retention + config.delete_delay => {
                    archive.bucket.delete(&[object.key]).await?;
                }
                purged => result = result.and(purged.map(drop)),
            }
        }
    }
    result
}

async fn purge_marked(shard: &Shard) -> Result<(), Failure> {
    let archive = shard.remote.archive().await?;
    for marker in archive.bucket.list(&archive.layout.deleted_prefix()).await? {
        if let Some((id, day)) = archive.layout.parse_deleted(&marker.key)
            && today().saturating_sub(day) <= PURGE_DAYS
            && !shard.image().by_id.contains_key(&id)
        {
            purge(shard, id, false).await?;
        }
    }
    Ok(())
}

/// Deletes the data objects of a deleted topic, after closing each partition's manifest to further
/// writes. Returns whether the topic had any data objects.
async fn purge(shard: &Shard, topic: TopicId, marks: bool) -> Result<bool, Failure> {
    shard.remote.exclusive().await?;
    let archive = shard.remote.writable(clock::now()).await?;
    let partitions = objects_of(&archive, topic).await?;
    let marker = archive.layout.deleted(topic, today());
    if marks && archive.bucket.get(&marker).await?.is_none() {
        archive.bucket.put(&marker, &[runtime::buffer::SharedBytes::copy_of(b"deleted\n")]).await?;
    }
    let count: usize = partitions.values().map(Vec::len).sum();
    for (id, objects) in partitions {
        close(shard, &archive, id).await?;
        if !objects.is_empty() {
            archive.bucket.delete(&objects).await?;
        }
    }
    if marks {
        archive.bucket.delete(&[archive.layout.description(topic)]).await?;
    }
    if count > 0 {
        info!("Removed the objects of a deleted topic.", topic_id = topic, objects = count);
    }
    Ok(count > 0)
}

/// Replaces a partition's head object (its manifest in the bucket) with one that lists no data
/// objects and accepts no writer.
async fn close(shard: &Shard, archive: &Archive, id: TopicPartition) -> Result<(), Failure> {
    let stored = archive.head(id).await?;
    if stored.head.is_closed {
        return Ok(());
    }
    let (generation, token) = (archive.generation, shard.node.remote.token());
    let writer = Writer { generation, epoch: LeaderEpoch(i32::MAX), token };
    match archive.swap(id, &stored, writer, Head { is_closed: true, ..Head::absent() }).await {
        // Another broker that has seen the deletion may have closed the manifest first.
        Err(failure) if !archive.head(id).await?.head.is_closed => Err(failure),
        _ => Ok(()),
    }
}
