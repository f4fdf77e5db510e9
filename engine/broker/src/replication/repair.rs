//! Repairs corrupt batches in place with data from other replicas.
//!
//! The rest of the partition stays available, unless its producer state depends on those batches
//! (`in_doubt`). Such a replica neither leads nor follows. If no repair succeeds in time, it is
//! replicated from scratch, or it leads with what it has and rereads aborted transactions after the
//! repair.
//!
//! If no replica's batches fit (after compaction, or if a file lost its end), the replica is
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

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// So long a partition that is in doubt waits for the others. From then on they are asked once in that time.
const PATIENCE: Duration = Duration::from_secs(10);
/// A replica that was needed is not given up again for so long: two that are damaged would hand the lead to each other all the time.
const RESTS: Duration = Duration::from_secs(60);
/// Of damage in one piece.
const BYTES_MAX: usize = 32 * 1024 * 1024;

/// Mends what reads have met, for ever.
pub(crate) async fn look_for_ever(shard: Rc<Shard>) {
    // Since when each is known, and when it is tried next.
    let mut known: BTreeMap<TopicPartition, (Nanos, Nanos)> = BTreeMap::new();
    loop {
        timer::sleep(LOOK_EVERY).await;
        let mut ids: BTreeSet<_> = shard.homes().iter().flat_map(|home| home.rotten()).collect();
        // One that was cut while it was mended is in doubt still.
        ids.extend(known.keys());
        let is_hurt = |hosted: Rc<HostedPartition>| {
            hosted.log.is_rotten() || hosted.is_in_doubt() || hosted.is_given_up.get()
        };
        ids.retain(|id| shard.replica(*id).is_some_and(is_hurt) && !shard.stopping.get());
        known.retain(|id, _| ids.contains(id));
        for id in ids {
            let now = clock::now();
            let (since, due) = known.entry(id).or_insert((now, now));
            let Some(hosted) = shard.replica(id) else { continue };
            if hosted.is_given_up.get() && !may_go(&shard, &hosted) {
                give_up(&shard, &hosted, false);
                *due = now + RESTS;
            }
            if now < *due {
                continue;
            }
            let is_late = now >= *since + PATIENCE;
            if is_late {
                *due = now + PATIENCE;
            }
            let was_in_doubt = hosted.is_in_doubt();
            look_after(&shard, &hosted, is_late).await;
            if was_in_doubt && !hosted.is_in_doubt() {
                // Once it leads the others learn what is committed, and can give that.
                known.remove(&id);
            }
        }
    }
}

async fn look_after(shard: &Rc<Shard>, hosted: &Rc<HostedPartition>, is_late: bool) {
    let (id, me) = (hosted.id, shard.node.id());
    let placed = || shard.image().by_id.get(&id.topic_id)?.placed(id.partition.0).cloned();
    let mut others = placed().map_or(Vec::new(), |placed| placed.replicas.to_vec());
    others.retain(|other| *other != me);
    let mended = mend(shard, hosted, &others).await;
    if hosted.is_closing() || shard.stopping.get() {
        return;
    }
    if hosted.is_given_up.get() {
        // It has not fetched since the last look, so no leader is about to take it for in sync.
        let lost = placed().filter(|placed| placed.directory_on(me) == Some(LOST));
        if let (Err(why), Some(placed)) = (&mended, lost)
            && is_had_by(shard, hosted, placed.leader).await
            && directories::is_spare(&shard.image(), id, me)
        {
            resync::renew_if_spared(shard, id, &format!("the repair failed: {why}")).await;
        }
        return give_up(shard, hosted, false);
    }
    match mended {
        // Nothing is cut: its producers are read again.
        Ok(()) if hosted.is_in_doubt() => drop(shard.cut(hosted, hosted.log.log_end()).await),
        Ok(()) => hosted.make_sure().await,
        Err(_) if !is_late && !others.is_empty() => {}
        Err(why) if !hosted.is_in_doubt() => {
            error!(
                "The replica is corrupt and cannot be repaired in place. It will be replicated \
                 from scratch once two other in-sync replicas have the affected records. To rely \
                 on only one, stop this broker and remove the partition's directory.",
                partition = hosted.name,
                directory = id,
                error = why
            );
            for other in placed().map_or(Vec::new(), |placed| placed.in_sync.to_vec()) {
                if may_go(shard, hosted) && is_had_by(shard, hosted, other).await {
                    return give_up(shard, hosted, true);
                }
            }
        }
        Err(_) if placed().is_some_and(|placed| placed.leader == me) => {
            hosted.producers.in_doubt.set(false);
            retake_role(shard, hosted);
        }
        Err(why) => {
            // A leader that cannot give it may need what is here.
            let from = hosted.log.rotten_from().await.ok().flatten();
            let leader = placed().map_or(me, |placed| placed.leader);
            let given = peers::fetch(shard, leader, id, from.unwrap_or_default()).await;
            if matches!(given, Ok(_) | Err(ErrorCode::OffsetOutOfRange)) && !hosted.is_closing() {
                resync::renew_if_spared(shard, id, &format!("the log is corrupt: {why}")).await;
            }
        }
    }
}

/// Whether another broker gives the place that is damaged here.
async fn is_had_by(shard: &Shard, hosted: &HostedPartition, other: BrokerId) -> bool {
    let from = hosted.log.rotten_from().await.ok().flatten();
    let Some(from) = from.filter(|_| other != shard.node.id()) else { return false };
    let given = peers::fetch(shard, other, hosted.id, from).await;
    given.is_ok_and(|batches| !batches.is_empty()) && !hosted.is_closing()
}

/// Whether controllers would hear that it is lost, and readers gain by that or nobody needs it.
fn may_go(shard: &Shard, hosted: &HostedPartition) -> bool {
    let image = shard.image();
    let is_spare = directories::is_spare(&image, hosted.id, shard.node.id());
    directories::are_known(&image)
        && !shard.node.is_cut_off()
        && (is_spare || hosted.role() == Role::Leads)
}

/// Has the controllers told that it is lost, or that it is back.
fn give_up(shard: &Rc<Shard>, hosted: &HostedPartition, is_given_up: bool) {
    hosted.is_given_up.set(is_given_up);
    shard.membership.has_failed.set(true);
    retake_role(shard, hosted);
}

/// The replica may have been elected meanwhile, and its fetcher must add or remove it.
fn retake_role(shard: &Rc<Shard>, hosted: &HostedPartition) {
    shard.hosted_changes.note(hosted.id);
    shard.replica(hosted.id).iter().for_each(|hosted| shard.take_role(hosted));
    shard.membership.changed.notify();
}

async fn mend(
    shard: &Shard,
    hosted: &HostedPartition,
    others: &[BrokerId],
) -> Result<(), BrokerError> {
    let mut before = None;
    while let Some(from) = hosted.log.rotten_from().await? {
        if before.replace(from) == Some(from) {
            return Err(BrokerError::Corrupt(format!(
                "the data at offset {from} is still corrupt after it was rewritten"
            )));
        }
        let mut taken = Err(BrokerError::Corrupt("there is no other replica".to_owned()));
        for &other in others {
            if taken.is_err() {
                taken = take(shard, hosted, other, from).await;
                taken = taken.map_err(|why| {
                    why.context(format!("cannot repair offset {from} from broker {other}"))
                });
            }
        }
        taken?;
    }
    Ok(())
}

/// Mends one place with what a broker has.
async fn take(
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
            Refilled::Lacks(lacked) if lacked > next => next = lacked,
            Refilled::Lacks(_) => {
                return Err(BrokerError::Unavailable(
                    "the offset is not committed on that replica".to_owned(),
                ));
            }
            Refilled::Unfit => {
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
