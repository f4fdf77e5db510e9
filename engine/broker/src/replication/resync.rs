//! Discards an unusable replica and replicates it from scratch.
//!
//! This is needed after a disk replacement, after irreparable corruption, or when the leader has
//! lost more than the follower can truncate.

use crate::cluster::peers;
use crate::error::BrokerError;
use crate::observe::partition_log::partition_name;
use crate::replication::checkpoint;
use crate::shard::shard::Shard;
use config::logging::{error, warning};
use metadata::image::MetadataImage;
use model::{BrokerId, ErrorCode, LeaderEpoch, Offset, TopicPartition};
use runtime::{clock, timer};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::StorageError;
use wire::metadata_records::MIGRATING;

/// The interval at which failed replicas are checked again.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Recreates the replicas whose logs cannot be opened, where that is safe, and retries interrupted
/// recreations.
pub(crate) async fn run(shard: Rc<Shard>) {
    loop {
        let image = shard.image();
        // Nothing is recreated while a directory is offline, because a missing replica may return
        // with that disk.
        if shard.node.dirs.iter().all(|dir| !dir.health.is_offline()) {
            for refusal in shard.logs.refusals() {
                let id = refusal.id;
                if refusal.is_missing() && is_to_lead_empty(&image, id, shard.node.id()) {
                    warning!(
                        "The partition restarts empty after a lost disk and an unclean leader \
                         election.",
                        partition = partition_name(&shard.image(), id)
                    );
                    try_to_recreate(&shard, id).await;
                } else if is_lost(&refusal.error)
                    && (refusal.is_missing() || check_leader(&shard, id).await.is_ok())
                {
                    recreate_if_safe(&shard, id, "the log could not be opened").await;
                }
            }
            shard
                .membership
                .pending_recreation
                .borrow_mut()
                .retain(|id| shard.replica(*id).is_none());
            let pending = shard.membership.pending_recreation.borrow().clone();
            for id in pending {
                try_to_recreate(&shard, id).await;
            }
        }
        let is_new = || (!Arc::ptr_eq(&image, &shard.image())).then_some(());
        let again_at = clock::now() + RETRY_INTERVAL;
        timer::before(Some(again_at), shard.membership.changed.until(is_new)).await;
    }
}

/// Reads the leader's whole log before a corrupt replica is discarded, because that replica may
/// have the last intact copy of other records.
///
/// # Errors
/// The partition has no other leader, or the leader cannot serve a record.
pub(crate) async fn check_leader(shard: &Shard, id: TopicPartition) -> Result<(), ErrorCode> {
    let leader =
        independent_leader(shard, &shard.image(), id).ok_or(ErrorCode::LeaderNotAvailable)?;
    let failures = &shard.membership.unreadable_on_leader;
    let failed = failures.borrow_mut().remove(&id).filter(|(broker, _)| *broker == leader);
    let mut next = failed.map_or(Offset::ZERO, |(_, offset)| offset);
    match peers::read_all(shard, leader, id, &mut next).await {
        _ if peers::remote_leader(shard, id) != Some(leader) => Err(ErrorCode::LeaderNotAvailable),
        // Replication itself needs no ACL on the topic.
        Ok(()) | Err(ErrorCode::TopicAuthorizationFailed) => Ok(()),
        Err(error) => {
            failures.borrow_mut().insert(id, (leader, next));
            if failed != Some((leader, next)) {
                warning!(
                    "Kept a corrupt replica, because the leader cannot serve all records either.",
                    partition = partition_name(&shard.image(), id),
                    leader = leader,
                    offset = next,
                    error = error.name()
                );
            }
            Err(error)
        }
    }
}

/// Replicates a replica from scratch if the leader does not rely on it. The replica must not be
/// fetching, because it might be about to join the ISR.
pub(crate) async fn recreate_if_safe(shard: &Rc<Shard>, id: TopicPartition, which: &str) {
    let Some(leader) = independent_leader(shard, &shard.image(), id) else { return };
    warning!(
        "Discarding the replica and replicating from scratch.",
        partition = partition_name(&shard.image(), id),
        leader = leader,
        reason = which
    );
    try_to_recreate(shard, id).await;
}

async fn try_to_recreate(shard: &Rc<Shard>, id: TopicPartition) {
    if let Err(why) = recreate(shard, id, None).await {
        error!(
            "Failed to recreate the replica; retrying.",
            partition = partition_name(&shard.image(), id),
            error = why
        );
    }
}

/// Whether the error is permanent, so that only replication can restore the replica.
fn is_lost(error: &StorageError) -> bool {
    !error.is_transient() && !matches!(error, StorageError::Offline)
}

/// Whether an operator's unclean election has made this broker the leader although it lost the
/// replica's disk.
fn is_to_lead_empty(image: &MetadataImage, id: TopicPartition, me: BrokerId) -> bool {
    let placed = image.by_id.get(&id.topic_id).and_then(|topic| topic.placed(id.partition.0));
    placed.is_some_and(|one| {
        one.leader == me && one.is_recovering && one.directory_on(me) == Some(MIGRATING)
    })
}

/// The partition's leader, if it is another unfenced broker and this replica is in neither the ISR
/// nor the ELR.
fn independent_leader(
    shard: &Shard,
    image: &MetadataImage,
    id: TopicPartition,
) -> Option<BrokerId> {
    let placed = image.by_id.get(&id.topic_id)?.placed(id.partition.0)?;
    let is_there = image.brokers.get(&placed.leader).is_some_and(|leader| !leader.is_fenced);
    let me = shard.node.id();
    if placed.eligible.contains(&me) {
        warning!(
            "The replica is corrupt but is an eligible leader replica. It will be replicated from \
             scratch once the ISR is large enough, or after this broker restarts.",
            partition = partition_name(image, id)
        );
        return None;
    }
    (is_there && placed.leader != me && !placed.in_sync.contains(&me)).then_some(placed.leader)
}

/// The leader epoch and log end offset with which it was safe to discard a replica. `recreate` may
/// have to wait, and checks them again afterwards.
#[derive(Clone, Copy)]
pub(crate) struct Precondition {
    /// The leader epoch in which the replica may be discarded. The leader of a later epoch may rely
    /// on the replica.
    pub(crate) epoch: Option<LeaderEpoch>,
    /// A replica that has grown beyond this log end offset may be about to join the ISR.
    pub(crate) log_end_max: Offset,
}

impl Precondition {
    fn holds(self, shard: &Shard, id: TopicPartition) -> bool {
        let image = shard.image();
        let placed = image.by_id.get(&id.topic_id).and_then(|topic| topic.placed(id.partition.0));
        placed.zip(self.epoch).is_none_or(|(now, then)| now.leader_epoch == then)
            && shard.replica(id).is_none_or(|hosted| hosted.log.log_end() <= self.log_end_max)
    }
}

/// Replaces one of the shard's replicas with an empty one, unless the precondition no longer holds.
///
/// # Errors
/// A disk operation fails.
pub(crate) async fn recreate(
    shard: &Rc<Shard>,
    id: TopicPartition,
    precondition: Option<Precondition>,
) -> Result<(), BrokerError> {
    let owner = shard.id();
    let body = move |first: Rc<Shard>| async move {
        // Lock the catalog, so that no other task creates or removes partitions meanwhile.
        let turn = first.catalogue().turns.take(());
        turn.wait().await;
        let dropped = first.call(owner, move |shard| async move {
            let holds = precondition.is_none_or(|precondition| precondition.holds(&shard, id));
            if holds { shard.drop_replica(id).await } else { Ok(false) }
        });
        if !dropped.await? {
            return Ok(());
        }
        // The old high watermark must leave the checkpoint first, because it does not apply to the
        // new records.
        if let Err(why) = checkpoint::write(&first).await {
            // The replica is now neither open nor listed as failed, so it is retried only if it is
            // added to `pending_recreation`.
            let keep = move |shard: Rc<Shard>| async move {
                shard.membership.pending_recreation.borrow_mut().insert(id)
            };
            first.call(owner, keep).await;
            return Err(why);
        }
        let created = first.call(owner, move |shard| async move { shard.make_replica(id).await });
        created.await.map_err(BrokerError::from)
    };
    shard.call(0, body).await
}
