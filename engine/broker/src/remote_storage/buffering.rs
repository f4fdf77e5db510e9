//! Copies the records that await their upload from the tail cache to the upload buffers, before the
//! cache evicts them.
//!
//! An object refers to the buffer's memory, so this is the one copy that every upload needs. It
//! happens in the background, and an append never waits for it.

use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::shard::shard::Shard;
use model::{Offset, TopicPartition};
use remote_storage::upload_buffer::UploadBuffer;
use runtime::buffer::SharedBytes;
use runtime::{Slice, clock, thread, timer};
use std::rc::Rc;
use std::time::Duration;

/// The longest time between two rounds. It is shorter than the time after which the tail cache evicts
/// the records of idle partitions.
const INTERVAL_MAX: Duration = Duration::from_secs(5);

/// Updates all upload buffers of a shard whenever its tail cache has advanced, and returns unused
/// memory to the system.
pub(super) async fn follow_tail_cache(shard: Rc<Shard>) {
    let (memory, config) = (&shard.node.remote.upload_memory, &shard.node.config.remote);
    let mut pieces = Vec::new();
    while config.upload_buffer_bytes > 0 && !shard.is_stopping() {
        timer::before(Some(clock::now() + INTERVAL_MAX), shard.cache.until_advanced()).await;
        if let Some((available, total)) = thread::available_memory() {
            memory.fit_machine(available, total);
        }
        let mut slice = Slice::begin();
        for id in shard.hosted_ids() {
            update(&shard, id, &mut pieces, &mut slice).await;
        }
        while memory.release_unneeded(clock::now()) {
            slice.yield_if_over().await;
        }
    }
}

/// Drops the uploaded records from a partition's upload buffer, and adds the new ones. It holds no
/// reference to the partition while it yields, so that the partition can move to another shard.
pub(super) async fn update(
    shard: &Shard,
    id: TopicPartition,
    pieces: &mut Vec<SharedBytes>,
    slice: &mut Slice,
) {
    let step = |hosted: Rc<HostedPartition>, pieces: &mut _| {
        drop_unneeded(shard, &hosted);
        hosted.tier.buffer_next(&hosted.log, pieces)
    };
    loop {
        let has_more = shard.replica(id).is_some_and(|hosted| step(hosted, pieces));
        slice.yield_if_over().await;
        if !has_more {
            return;
        }
    }
}

/// Gives a partition an upload buffer while it uploads, with only the records that it still needs.
fn drop_unneeded(shard: &Shard, hosted: &HostedPartition) {
    let (memory, mut buffer) =
        (&shard.node.remote.upload_memory, hosted.tier.upload_buffer.borrow_mut());
    if !uploads_log_as_it_is(shard, hosted) {
        *buffer = None;
        return;
    }
    let buffer = buffer.get_or_insert_with(|| UploadBuffer::new(memory));
    let uploaded = hosted.tier.head().map_or(Offset::ZERO, |head| head.end);
    buffer.drop_below(uploaded.max(hosted.log.log_start()));
    if memory.is_over_limit() {
        buffer.clear();
    }
}

/// Whether this replica will upload its records, and they do not change before that.
fn uploads_log_as_it_is(shard: &Shard, hosted: &HostedPartition) -> bool {
    if hosted.role() != Role::Leader || hosted.is_closing() || hosted.log.is_offline() {
        return false;
    }
    // A compacted log may be cleaned until its first upload. An object must not combine old values
    // from the buffer with a log that has lost their tombstones.
    let has_objects = || hosted.tier.head().is_some_and(|head| !head.entries.is_empty());
    let image = shard.image();
    let topic = image.by_id.get(&hosted.id.topic_id);
    topic.is_some_and(|topic| topic.tiering.copies && (topic.compaction.is_none() || has_objects()))
}
