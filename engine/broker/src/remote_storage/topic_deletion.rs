//! Removes the objects of deleted topics.
//!
//! Only a deletion that this broker has seen counts. A topic that is merely missing from the metadata
//! keeps its objects, because after a recovery of the quorum the metadata may be what is wrong.

use crate::shard::shard::Shard;
use config::logging::{info, warning, warning_of};
use model::{LeaderEpoch, TopicId, TopicPartition};
use remote_storage::failure::Failure;
use remote_storage::objects::Archive;
use remote_storage::{Head, PartitionKey, Writer};
use runtime::{clock, timer};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use storage::directory::notes;

/// The note in the log directories that lists the deleted topics whose objects may remain.
const NOTE: &str = "remote-deletions";
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// A deleted topic is purged daily for this many days, in case a stalled leader uploads late.
const PURGE_DAYS: i64 = 7;

fn today() -> i64 {
    clock::unix_ms() / DAY.as_millis() as i64
}

fn directories(shard: &Shard) -> Vec<&Path> {
    shard.node.dirs.iter().filter(|dir| !dir.health.is_offline()).map(|dir| &*dir.path).collect()
}

/// Adds the noted topics of all directories to those in memory.
async fn load(shard: &Shard) {
    for dir in directories(shard) {
        let text = notes::noted(&[dir], NOTE).await.ok().flatten().unwrap_or_default();
        let mut deleted = shard.remote.deleted_topics.borrow_mut();
        text.lines().filter_map(TopicId::parse).for_each(|id| _ = deleted.entry(id).or_default());
    }
}

/// Changes the list of deleted topics durably. A failure must not prevent a deletion on a full disk.
async fn change(shard: &Shard, change: impl FnOnce(&mut BTreeMap<TopicId, Option<clock::Nanos>>)) {
    let turn = shard.remote.noting_deletions.take(());
    turn.come().await;
    load(shard).await;
    change(&mut shard.remote.deleted_topics.borrow_mut());
    let ids: Vec<_> = shard.remote.deleted_topics.borrow().keys().map(TopicId::to_string).collect();
    if let Err(error) = notes::put(&directories(shard), NOTE, &ids.join("\n")).await {
        warning!(
            "Failed to record deleted topics; a restart may leave their objects.",
            error = error
        );
    }
}

/// Notes on shard 0 that topics are being deleted. Their objects go once the image lacks them.
pub(crate) async fn note(shard: &Shard, topics: Vec<TopicId>) {
    if shard.node.tiers() && !topics.is_empty() {
        let add =
            |deleted: &mut BTreeMap<_, _>| deleted.extend(topics.iter().map(|id| (*id, None)));
        Box::pin(change(shard, add)).await;
    }
}

/// Purges the noted topics twice, and then daily by their markers.
pub(super) async fn purge_periodically(shard: Rc<Shard>) {
    load(&shard).await;
    let image = shard.image();
    if shard.remote.deleted_topics.borrow().keys().any(|id| image.by_id.contains_key(id)) {
        // The broker stopped between the note and the deletion.
        change(&shard, |deleted| deleted.retain(|id, _| !image.by_id.contains_key(id))).await;
    }
    drop(image);
    let config = &shard.node.config.remote;
    let mut daily_at = clock::now() + config.delete_delay;
    while !shard.stopping.get() {
        timer::sleep(config.task_interval).await;
        let mut result = purge_noted(&shard).await;
        if result.is_ok() && clock::now() >= daily_at {
            result = purge_marked(&shard).await;
            daily_at = clock::now() + if result.is_ok() { DAY } else { config.delete_delay };
        }
        if let Err(failure) = result {
            warning_of!(
                None,
                "Failed to find or remove the objects of deleted topics; retrying.",
                error = failure
            );
        }
    }
}

async fn purge_noted(shard: &Shard) -> Result<(), Failure> {
    let (delay, now) = (shard.node.config.remote.delete_delay, clock::now());
    let noted = shard.remote.deleted_topics.borrow().clone();
    let (mut finished, mut result) = (Vec::new(), Ok(()));
    for (id, purged_at) in noted {
        if purged_at.is_some_and(|at| now < at + delay) || shard.image().by_id.contains_key(&id) {
            continue;
        }
        match (purge(shard, id, true).await, purged_at) {
            (Ok(()), Some(_)) => finished.push(id),
            (Ok(()), None) => _ = shard.remote.deleted_topics.borrow_mut().insert(id, Some(now)),
            (Err(failure @ Failure::Corrupt(_)), _) => result = Err(failure),
            (Err(failure), _) => {
                result = Err(failure);
                break;
            }
        }
    }
    if !finished.is_empty() {
        change(shard, |deleted| finished.iter().for_each(|id| _ = deleted.remove(id))).await;
    }
    result
}

async fn purge_marked(shard: &Shard) -> Result<(), Failure> {
    let image = shard.image();
    let first = image.brokers.iter().find(|(_, broker)| !broker.is_fenced).map(|(id, _)| *id);
    if shard.node.is_member() && first != Some(shard.node.id()) {
        return Ok(());
    }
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

/// Closes the heads of a deleted topic, and deletes its objects.
async fn purge(shard: &Shard, topic: TopicId, marks: bool) -> Result<(), Failure> {
    let archive = shard.remote.archive().await?;
    let mut partitions: BTreeMap<TopicPartition, Vec<String>> = BTreeMap::new();
    for object in archive.bucket.list(&archive.layout.topic_prefix(topic)).await? {
        if let Some((id, key)) = archive.layout.parse(&object.key) {
            let objects = partitions.entry(id).or_default();
            objects.extend(matches!(key, PartitionKey::Object(_)).then_some(object.key));
        }
    }
    if partitions.is_empty() {
        return Ok(());
    }
    // A cluster that a restore has fenced must not mark a topic of its successor.
    let archive = shard.remote.writable(clock::now()).await?;
    if marks {
        let marker = archive.layout.deleted(topic, today());
        if archive.bucket.get(&marker).await?.is_none() {
            archive
                .bucket
                .put(&marker, &[runtime::buffer::SharedBytes::copy_of(b"deleted\n")])
                .await?;
        }
    }
    let count: usize = partitions.values().map(Vec::len).sum();
    for (id, objects) in partitions {
        close(shard, &archive, id).await?;
        if !objects.is_empty() {
            archive.bucket.delete(&objects).await?;
        }
    }
    if count > 0 {
        info!("Removed the objects of a deleted topic.", topic_id = topic, objects = count);
    }
    Ok(())
}

/// Replaces a head with one that names nothing and admits no writer.
async fn close(shard: &Shard, archive: &Archive, id: TopicPartition) -> Result<(), Failure> {
    let stored = archive.head(id).await?;
    if stored.head.is_closed {
        return Ok(());
    }
    let (generation, token) = (archive.generation, shard.node.remote.token());
    let writer = Writer { generation, epoch: LeaderEpoch(i32::MAX), token };
    match archive.swap(id, &stored, writer, Head { is_closed: true, ..Head::absent() }).await {
        // Every broker that has seen the deletion does the same.
        Err(failure) if !archive.head(id).await?.head.is_closed => Err(failure),
        _ => Ok(()),
    }
}
