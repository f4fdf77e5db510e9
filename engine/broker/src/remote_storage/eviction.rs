//! Deletes the local segments that local retention does not keep and that the bucket has.
//!
//! Records that were compacted in the bucket are evicted at once. The local log still has their old
//! values, and a consumer that read one there could miss its tombstone in the bucket.

use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::remote_storage::{agreement, reads};
use crate::replication::resync;
use crate::shard::shard::Shard;
use config::logging::info;
use metadata::image::TopicImage;
use model::{LeaderEpoch, Offset, Retention};
use remote_storage::Head;
use remote_storage::failure::{Failure, unless_lost};
use remote_storage::objects::Archive;
use runtime::clock;
use std::rc::Rc;
use std::time::Duration;

async fn expired(
    hosted: &HostedPartition,
    retention: Retention,
    below: Offset,
) -> Result<Option<Offset>, Failure> {
    let below = below.min(hosted.last_stable_offset());
    Ok(hosted.log.retained(retention, clock::unix_ms(), below).await?)
}

/// The offset below which the bucket is compacted, if the local log starts before it.
fn compacted(hosted: &HostedPartition, head: &Head) -> Option<Offset> {
    Some(head.cleaned_to.min(head.end)).filter(|end| *end > hosted.log.log_start())
}

/// The leader epoch in which a full disk keeps this follower out of the ISR and the ELR.
fn blocked_in(shard: &Shard, hosted: &HostedPartition, topic: &TopicImage) -> Option<LeaderEpoch> {
    let epoch = topic.placed(hosted.id.partition.0)?.leader_epoch;
    let is_full = hosted.log.home().reserve().is_disk_full();
    (is_full && shard.is_spare_replica(hosted.id, epoch)).then_some(epoch)
}

/// What `local.retention.bytes` leaves for a follower's log after the uploaded records that it lacks.
fn after_catching_up(hosted: &HostedPartition, retention: Retention, head: &Head) -> Retention {
    let lacked_bytes = head.bytes_from(hosted.log.log_end());
    Retention {
        bytes: retention.bytes.map(|bytes| bytes.saturating_sub(lacked_bytes)),
        ..retention
    }
}

/// Checks that the objects for the local records below `end` exist, by reading their footers,
/// before those records are deleted locally. The head object (the partition's manifest) does not
/// prove that they exist: some stores let a compare-and-swap recreate it after the bucket was
/// emptied.
async fn check_objects(
    archive: &Archive,
    hosted: &HostedPartition,
    head: &Head,
    end: Offset,
) -> Result<(), Failure> {
    let local_start = hosted.log.log_start();
    for entry in head.entries_from(local_start).iter().take_while(|entry| entry.base() < end) {
        let hides_records = entry.name.is_filler() && hosted.role() == Role::Leader;
        let is_local = hides_records || entry.base().max(hosted.log_start()) >= local_start;
        if !hides_records && unless_lost(archive.footer(hosted.id, entry).await)?.is_some() {
            continue;
        }
        hosted.tier.lost_object.set(is_local.then_some(entry.base()));
        let remedy =
            if is_local { "the leader uploads it again" } else { "run `weir remote repair`" };
        let key = archive.layout.object(hosted.id, entry.name);
        return Err(Failure::Mismatch(format!("the object {key} is missing or corrupt; {remedy}")));
    }
    Ok(())
}

/// Replaces a replica that has records with an empty one, unless its log grows beyond `log_end_max`
/// meanwhile. The next round of tiered storage maintenance handles the empty replica.
pub(super) async fn discard(
    shard: &Rc<Shard>,
    hosted: &HostedPartition,
    epoch: LeaderEpoch,
    log_end_max: Offset,
) -> Result<(), Failure> {
    let precondition = resync::Precondition { epoch: Some(epoch), log_end_max };
    resync::recreate(shard, hosted.id, Some(precondition))
        .await
        .map_err(|why| Failure::Local(why.into()))?;
    shard.membership.changed.notify();
    Ok(())
}

/// Evicts the local log up to the end of the gaps that `weir repair` has left, as far as the bucket
/// has those offsets, so that consumers get the records from there.
pub(super) async fn evict_gaps(
    archive: &Archive,
    hosted: &HostedPartition,
    head: &Head,
) -> Result<(), Failure> {
    let Some(gaps_below) = hosted.tier.recorded.get().gaps_below else { return Ok(()) };
    let (log, end) = (&hosted.log, gaps_below.min(head.end));
    let has_records = !head.entries.is_empty() && !head.is_closed && head.start <= log.log_start();
    let agrees = head.end <= log.log_end() && log.epoch_of(head.end.plus(-1)) == head.last_epoch();
    if !has_records || !agrees || end <= log.log_start() {
        return Ok(());
    }
    match check_objects(archive, hosted, head, end).await {
        Ok(()) => Ok(hosted.evict(end).await?),
        // The local log has the only copy of some records.
        Err(Failure::Mismatch(_)) => Ok(()),
        Err(failure) => Err(failure),
    }
}

/// Deletes the local segments of a leader or a follower that the bucket has and that are due for
/// eviction. It always reads the head object (the partition's manifest) first, so nothing is
/// deleted while the store is unavailable. Returns false if segments are due that the bucket does
/// not have yet.
pub(super) async fn evict(
    shard: &Shard,
    hosted: &HostedPartition,
    topic: &TopicImage,
) -> Result<bool, Failure> {
    let (retention, tier, now) = (topic.tiering.local_retention, &hosted.tier, clock::now());
    let polls = topic.compaction.is_some()
        && hosted.role() != Role::Leader
        && now >= tier.next_head_read.get();
    let is_compacted = tier.head().is_some_and(|head| compacted(hosted, &head).is_some());
    // A leader knows the bucket's end offset, whereas a follower must read the manifest.
    let known = hosted.tier.head().filter(|_| hosted.role() == Role::Leader);
    let is_expired = expired(hosted, retention, known.map_or(Offset(i64::MAX), |head| head.end))
        .await?
        .is_some();
    if !is_expired && !is_compacted && !polls && blocked_in(shard, hosted, topic).is_none() {
        return Ok(true);
    }
    let archive = shard.remote.archive().await?;
    let head = archive.head(hosted.id).await?.head;
    reads::see(shard, hosted, &head);
    tier.next_head_read.set(now + Duration::from_millis(shard.node.config.retention_check_ms));
    // A follower outside the ISR may need the space to catch up with the bucket.
    let stable = hosted.last_stable_offset();
    let is_behind = head.end > stable;
    let placed = topic.placed(hosted.id.partition.0);
    let is_lagging = placed.is_some_and(|placed| !placed.in_sync.contains(&shard.node.id()));
    if head.entries.is_empty() || head.is_closed || is_behind && !is_lagging {
        return Ok(false);
    }
    let log_end = hosted.log.log_end();
    let blocked = blocked_in(shard, hosted, topic).filter(|_| head.end > log_end);
    let retention = blocked.map_or(retention, |_| after_catching_up(hosted, retention, &head));
    // Eviction ends at the last stable offset, which such a follower cannot advance. If its whole
    // log has expired, it starts from the bucket instead.
    let is_discarded = blocked.is_some()
        && hosted.log.retained(retention, clock::unix_ms(), log_end).await? == Some(log_end);
    let end = expired(hosted, retention, head.end).await?.max(compacted(hosted, &head));
    let end = if is_discarded { Some(log_end) } else { end.map(|end| end.min(stable)) };
    let Some(end) = end.filter(|end| *end > hosted.log.log_start()) else {
        return Ok(!is_expired);
    };
    if !is_behind {
        agreement::check(shard, hosted, &head).await?;
    } else if hosted.log.epoch_of(end.plus(-1)) != head.epoch_of(end.plus(-1)) {
        return Ok(false);
    }
    if head.start > hosted.log_start() {
        // This replica has not heard of a deletion yet.
        return Ok(false);
    }
    check_objects(&archive, hosted, &head, end).await.inspect_err(|_| shard.remote.doubt())?;
    shard.check_cleanup_settings(topic)?;
    shard.node.remote.pause.check()?;
    match blocked.filter(|_| is_discarded) {
        Some(epoch) => discard(&shard.rc(), hosted, epoch, end).await?,
        None => hosted.evict(end).await?,
    }
    info!("Evicted tiered segments.", partition = hosted.name, local_log_start_offset = end);
    Ok(true)
}
