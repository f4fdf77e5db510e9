//! Repairs corrupt batches in place with data from other replicas.
//!
//! The rest of the partition stays available, unless its producer state depends on those batches
//! (`in_doubt`). Such a replica neither leads nor follows. If no repair succeeds in time, it is
//! replicated from scratch, or it serves with what it has and rereads aborted transactions after the
//! repair.
//!
//! If no replica's batches fit (after compaction, or if a file is unreadable), the replica is
//! reported as lost and stops fetching. With a large enough ISR it is later replicated from
//! scratch; otherwise it returns as soon as another replica leads.

use crate::cluster::{directories, peers};
use crate::error::BrokerError;
use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::replication::resync;
use crate::shard::shard::Shard;
use config::logging::{error, warning};
use model::{BrokerId, ErrorCode, Offset, RecordBatch, TopicPartition};
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage::Refilled;
use wire::metadata_records::LOST;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The time for which the repair of a corrupt replica is retried at every check. After that the
/// broker may replicate it from scratch or let it lead as it is, and tries the repair once per this
/// interval.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(10);
/// The backoff after a resync was cancelled because the replica is needed. Without it, two corrupt
/// replicas would keep handing the leadership to each other.
const RESYNC_BACKOFF: Duration = Duration::from_secs(60);
/// The maximum size of one corrupt range that is repaired.
const BYTES_MAX: usize = 32 * 1024 * 1024;

/// Periodically repairs the corruption that reads have detected.
pub(crate) async fn run(shard: Rc<Shard>) {
    // For each corrupt replica, the time of detection and the time of the next attempt.
    let mut known: BTreeMap<TopicPartition, (Nanos, Nanos)> = BTreeMap::new();
    loop {
        timer::sleep(CHECK_INTERVAL).await;
        let mut ids: BTreeSet<_> =
            shard.log_dirs().iter().flat_map(|home| home.corrupt_partitions()).collect();
        // A replica that was truncated during its repair may no longer be corrupt, but can still
        // have incomplete producer state.
        ids.extend(known.keys());
        ids.extend(shard.membership.awaiting_repair.take());
        let needs_repair = |hosted: Rc<HostedPartition>| {
            hosted.log.is_corrupt() || hosted.awaits_repair() || hosted.needs_resync.get()
        };
        ids.retain(|id| shard.replica(*id).is_some_and(needs_repair) && !shard.is_stopping());
        known.retain(|id, _| ids.contains(id));
        for id in ids {
            let now = clock::now();
            let (since, due) = known.entry(id).or_insert((now, now));
            let Some(hosted) = shard.replica(id) else { continue };
            if hosted.needs_resync.get() && !may_report_lost(&shard, &hosted) {
                set_needs_resync(&shard, &hosted, false);
                *due = now + RESYNC_BACKOFF;
            }
            if now < *due {
                continue;
            }
            let is_late = now >= *since + REPAIR_TIMEOUT;
            if is_late {
                *due = now + REPAIR_TIMEOUT;
            }
            let awaited_repair = hosted.awaits_repair();
            repair_or_fall_back(&shard, &hosted, is_late).await;
            if awaited_repair && !hosted.awaits_repair() {
                // The repair timeout starts again. Once this replica leads, the followers learn the
                // high watermark and can serve the committed batches for the repair.
                known.remove(&id);
            }
        }
    }
}

async fn repair_or_fall_back(shard: &Rc<Shard>, hosted: &Rc<HostedPartition>, is_late: bool) {
    let (id, me) = (hosted.id, shard.node.id());
    let placed = || shard.image().by_id.get(&id.topic_id)?.placed(id.partition.0).cloned();
    let mut others = placed().map_or(Vec::new(), |placed| placed.replicas.to_vec());
    others.retain(|other| *other != me);
    let repaired = repair_in_place(shard, hosted, &others).await;
    if hosted.is_closing() || shard.is_stopping() {
        return;
    }
    if hosted.needs_resync.get() {
        // The replica has not fetched since the last check, so no leader is about to add it to the
        // ISR.
        let lost = placed().filter(|placed| placed.directory_on(me) == Some(LOST));
        if let (Err(why), Some(placed)) = (&repaired, lost)
            && is_served_by(shard, hosted, placed.leader).await
            && resync::check_leader(shard, id).await.is_ok()
            && !hosted.is_closing()
            && directories::is_redundant(&shard.image(), id, me)
        {
            resync::recreate_if_safe(shard, id, &format!("the repair failed: {why}")).await;
        }
        return set_needs_resync(shard, hosted, false);
    }
    match repaired {
        // This truncation removes nothing. It reopens the partition, which rebuilds the producer
        // state.
        Ok(()) if hosted.awaits_repair() => {
            drop(shard.truncate(hosted, hosted.log.log_end()).await)
        }
        Ok(()) => hosted.rebuild_aborted_transactions().await,
        Err(_) if !is_late && !others.is_empty() => {}
        Err(why) if !hosted.awaits_repair() => {
            error!(
                "The replica is corrupt and cannot be repaired in place. It will be replicated \
                 from scratch once two other in-sync replicas have the affected records. To rely \
                 on only one, stop this broker and remove the partition's directory.",
                partition = hosted.name,
                directory = id,
                error = why
            );
            for other in placed().map_or(Vec::new(), |placed| placed.in_sync.to_vec()) {
                if may_report_lost(shard, hosted) && is_served_by(shard, hosted, other).await {
                    return set_needs_resync(shard, hosted, true);
                }
            }
        }
        Err(_) if placed().is_some_and(|placed| placed.leader == me) => {
            serve_as_it_is(shard, hosted)
        }
        Err(why) => {
            // The replica is discarded only if the leader can serve the offset or reports it as out
            // of range. Otherwise the leader may need this replica's records.
            let from = hosted.log.corrupt_from().await.ok().flatten();
            let leader = placed().map_or(me, |placed| placed.leader);
            let checked = match peers::fetch(shard, leader, id, from.unwrap_or_default()).await {
                Ok(_) | Err(ErrorCode::OffsetOutOfRange) => resync::check_leader(shard, id).await,
                Err(error) => Err(error),
            };
            match checked {
                _ if hosted.is_closing() => {}
                Ok(()) => {
                    resync::recreate_if_safe(shard, id, &format!("the log is corrupt: {why}")).await
                }
                // The leader is corrupt too, and new records still need their replicas.
                Err(ErrorCode::KafkaStorageError) => serve_as_it_is(shard, hosted),
                Err(_) => {}
            }
        }
    }
}

fn serve_as_it_is(shard: &Rc<Shard>, hosted: &HostedPartition) {
    hosted.producers.in_doubt.set(false);
    retake_role(shard, hosted);
}

/// Whether another broker serves records from the first corrupt offset of this replica.
async fn is_served_by(shard: &Shard, hosted: &HostedPartition, other: BrokerId) -> bool {
    let from = hosted.log.corrupt_from().await.ok().flatten();
    let Some(from) = from.filter(|_| other != shard.node.id()) else { return false };
    let fetched = peers::fetch(shard, other, hosted.id, from).await;
    fetched.is_ok_and(|batches| !batches.is_empty()) && !hosted.is_closing()
}

/// Whether a corrupt replica may be reported to the controller as lost. The controller must be
/// reachable and support directory assignments. The replica must be redundant, or be the leader,
/// because its consumers then benefit from a new leader.
fn may_report_lost(shard: &Shard, hosted: &HostedPartition) -> bool {
    let image = shard.image();
    let is_spare = directories::is_redundant(&image, hosted.id, shard.node.id());
    directories::are_supported(&image)
        && !shard.node.is_session_expired()
        && (is_spare || hosted.role() == Role::Leader)
}

/// Sets or clears `needs_resync`, and triggers the report to the controller that the replica is
/// lost or back.
fn set_needs_resync(shard: &Rc<Shard>, hosted: &HostedPartition, needs_resync: bool) {
    hosted.needs_resync.set(needs_resync);
    shard.membership.needs_directory_scan.set(true);
    retake_role(shard, hosted);
}

/// Applies the replica's role as leader or follower again after its repair state has changed. The
/// replica may have been elected meanwhile, and its fetcher must add or remove it.
fn retake_role(shard: &Rc<Shard>, hosted: &HostedPartition) {
    shard.hosted_changes.note(hosted.id);
    shard.replica(hosted.id).iter().for_each(|hosted| shard.take_role(hosted));
    shard.membership.changed.notify();
}

async fn repair_in_place(
    shard: &Shard,
    hosted: &HostedPartition,
    others: &[BrokerId],
) -> Result<(), BrokerError> {
    let mut before = None;
    while let Some(from) = hosted.log.corrupt_from().await? {
        if before.replace(from) == Some(from) {
            return Err(BrokerError::Corrupt(format!(
                "the data at offset {from} is still corrupt after it was rewritten"
            )));
        }
        let mut taken = Err(BrokerError::Corrupt("there is no other replica".to_owned()));
        for &other in others {
            if taken.is_err() {
                taken = repair_range(shard, hosted, other, from).await;
                taken = taken.map_err(|why| {
                    why.context(format!("cannot repair offset {from} from broker {other}"))
                });
            }
        }
        taken?;
    }
    Ok(())
}

/// Repairs the corrupt range at `from` with batches from another broker.
async fn repair_range(
    shard: &Shard,
    hosted: &HostedPartition,
    other: BrokerId,
    from: Offset,
) -> Result<(), BrokerError> {
    let (mut batches, mut next) = (Vec::new(), from);
    while batches.len() < BYTES_MAX {
        let more = peers::fetch(shard, other, hosted.id, next).await?;
        let mut rest = &more[..];
        while let Ok((batch, behind)) = RecordBatch::split_first(rest) {
            batches.extend_from_slice(batch.bytes());
            rest = behind;
        }
        match hosted.log.refill(&batches).await? {
            Refilled::Bytes(bytes) => {
                shard.node.cluster.refilled_bytes.fetch_add(bytes, Ordering::Relaxed);
                warning!(
                    "Repaired corrupt data from another replica; check this disk.",
                    partition = hosted.name,
                    offset = from,
                    bytes = bytes,
                    source_broker = other
                );
                return Ok(());
            }
            Refilled::NeedsMore(lacked) if lacked > next => next = lacked,
            Refilled::NeedsMore(_) => {
                return Err(BrokerError::Unavailable(
                    "the offset is not committed on that replica".to_owned(),
                ));
            }
            Refilled::Mismatch => {
                return Err(BrokerError::Corrupt(
                    "that replica's batches do not match the corrupt range".to_owned(),
                ));
            }
            Refilled::Later => {
                return Err(BrokerError::Unavailable(
                    "a write to the corrupt range is in progress".to_owned(),
                ));
            }
        }
    }
    Err(BrokerError::Corrupt(format!("more than {BYTES_MAX} consecutive bytes are corrupt")))
}
