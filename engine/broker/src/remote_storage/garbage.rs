//! Applies retention to the bucket, and deletes the objects that their partition's head object (its
//! manifest in the bucket) supersedes.
//!
//! The order is: raise the log start offset, wait until the ISR has it, replace the head object,
//! and delete later. A deposed leader cannot pass the second step, because its followers no longer
//! fetch from it.

use crate::remote_storage::leader::Leadership;
use crate::remote_storage::purged_input;
use config::logging::info;
use remote_storage::failure::Failure;
use remote_storage::holdings::Holdings;
use remote_storage::{Head, ObjectName};
use runtime::clock;
use std::collections::BTreeSet;
use std::time::Duration;

const SWEEP_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// Raises the log start offset past the objects that retention does not keep.
pub(super) async fn apply_retention(leader: &Leadership<'_>) -> Result<(), Failure> {
    let (hosted, head) = (leader.hosted, leader.head());
    if head.entries.is_empty() {
        return Ok(());
    }
    let unuploaded_bytes = hosted.log.bytes_from(head.end).await?;
    let start = hosted.log_start();
    let (retention, now_ms) = (leader.shard.deletion_rules(leader.topic).0, clock::unix_ms());
    let is_expired = |newest_ms, written_ms| {
        hosted.log.is_object_expired(retention, newest_ms, written_ms, now_ms)
    };
    let retained =
        head.retained(start.max(head.start), retention.bytes, unuploaded_bytes, is_expired);
    let retained = retained.min(hosted.last_stable_offset());
    leader.check()?;
    if retained > start {
        leader.shard.check_cleanup_settings(leader.topic)?;
        hosted.delete_records(Some(retained)).await.map_err(|_| Failure::Ended)?;
        hosted.wake_followers(&**leader.shard);
        info!("Retention deleted records.", partition = hosted.name, log_start_offset = retained);
    }
    Ok(())
}

/// Removes the records below the log start offset from the head object (the partition's manifest in
/// the bucket), once every replica in the ISR has that log start offset.
pub(super) async fn trim(leader: &mut Leadership<'_>) -> Result<(), Failure> {
    let (retention, _) = leader.shard.deletion_rules(leader.topic);
    let (hosted, start) = (leader.hosted, purged_input::head_start(leader, retention).await?);
    let is_behind = |head: &Head| !head.entries.is_empty() && head.start < start;
    leader.check()?;
    if !is_behind(&leader.head()) || !hosted.isr_has_deleted_below(start) {
        return Ok(());
    }
    leader.claim().await?;
    let mut head = Head::clone(&leader.head());
    if is_behind(&head) {
        head.start_at(start);
        leader.commit(head).await?;
    }
    Ok(())
}

/// Removes all objects from the head object (the partition's manifest in the bucket), because
/// tiering was disabled with `remote.log.delete.on.disable`. The manifest then starts at its former
/// end offset, which tells each replica that the bucket has no earlier records.
pub(super) async fn clear(leader: &mut Leadership<'_>) -> Result<(), Failure> {
    if leader.head().entries.is_empty()
        || !leader.hosted.isr_has_deleted_below(leader.hosted.log_start())
    {
        return Ok(());
    }
    leader.claim().await?;
    let mut head = Head::clone(&leader.head());
    head.start_at(head.end);
    leader.shard.check_cleanup_settings(leader.topic)?;
    leader.sweep_soon();
    leader.commit(head).await
}

async fn delete(
    leader: &Leadership<'_>,
    names: impl Iterator<Item = ObjectName>,
) -> Result<(), Failure> {
    let (archive, id) = (&leader.archive, leader.hosted.id);
    let keys: Vec<String> = names.map(|name| archive.layout.object(id, name)).collect();
    leader.check()?;
    if !keys.is_empty() {
        archive.bucket.delete(&keys).await?;
    }
    Ok(())
}

/// Deletes the objects that were removed from the partition's manifest in the bucket, once their
/// deletion delay has passed. If a sweep is due, it also finds and deletes orphaned objects.
/// `is_disabled` says that the user has turned tiering off, and has asked to delete the objects.
pub(super) async fn collect(leader: &mut Leadership<'_>, is_disabled: bool) -> Result<(), Failure> {
    let now = clock::now();
    let count = leader.state.retired.partition_point(|(due, _)| *due <= now);
    delete(leader, leader.state.retired.iter().take(count).map(|(_, name)| *name)).await?;
    leader.state.retired.drain(..count);
    if now >= leader.state.sweep_at {
        Box::pin(sweep(leader, is_disabled)).await?;
        leader.state.sweep_at = now + SWEEP_INTERVAL;
    }
    Ok(())
}

/// Deletes the orphans that failed uploads and earlier leaders have left behind. The head may be
/// outdated, so an orphan stays if it continues the log or has records that no listed object has.
async fn sweep(leader: &mut Leadership<'_>, is_disabled: bool) -> Result<(), Failure> {
    let (archive, id) = (std::rc::Rc::clone(&leader.archive), leader.hosted.id);
    let listing = archive.listing(id).await?;
    leader.refresh().await?;
    let (head, retired) = (leader.head(), &leader.state.retired);
    let retired: BTreeSet<_> = retired.iter().map(|(_, name)| *name).collect();
    let orphans =
        Vec::from_iter(listing.orphans(&head).filter(|(name, _)| !retired.contains(name)));
    if orphans.is_empty() {
        return Ok(());
    }
    // Objects without a manifest mean that it was lost, and they may be the only records left.
    if head.sequence == 0 {
        let key = archive.layout.head(id);
        return Err(Failure::Mismatch(format!(
            "the partition has objects, but {key} is missing; run `weir remote repair`"
        )));
    }
    let restores = match orphans.iter().any(|(name, _)| name.generation < archive.generation) {
        true => Holdings::of_restores(&archive).await?,
        false => Holdings::default(),
    };
    let mut garbage = Vec::new();
    for (name, size) in orphans {
        let entry = archive.entry_of(id, name, size).await?;
        let offsets = entry.map_or(name.base..name.base.plus(1), |entry| entry.offsets());
        let is_discarded = is_disabled && head.entries.is_empty();
        // A restore has reused the offsets of such an object, so the log has other records there.
        let is_unique =
            entry.is_some_and(|one| restores.is_dropped(id, &one) && one.end > head.start);
        if is_discarded || head.supersedes(&offsets, |entry| listing.has(entry)) && !is_unique {
            garbage.push(name);
        } else if offsets.end > head.end {
            leader.state.orphans_end = leader.state.orphans_end.max(Some(offsets.end));
        }
    }
    if garbage.is_empty() {
        return Ok(());
    }
    // Until this leader has written the manifest, a write in flight may still list these objects.
    leader.claim().await?;
    let claimed = leader.head();
    if claimed.entries != head.entries {
        return Err(Failure::Ended);
    }
    delete(leader, garbage.into_iter().filter(|name| claimed.is_garbage(*name))).await
}
