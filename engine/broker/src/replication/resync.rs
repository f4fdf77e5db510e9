//! Discards an unusable replica and replicates it from scratch.
//!
//! This is needed after a disk replacement, after irreparable corruption, or when the leader has
//! lost more than the follower can truncate.

use crate::error::BrokerError;
use crate::observe::partition_log::partition_name;
use crate::replication::checkpoint;
use crate::shard::shard::Shard;
use config::logging::{error, warning};
use metadata::image::MetadataImage;
use model::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use runtime::{clock, timer};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::StorageError;
use wire::metadata_records::MIGRATING;

/// What could not be begun anew is tried again after this long.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

/// Looks for partitions that cannot be opened, and has those copied that others have, for ever.
pub(crate) async fn look_for_ever(shard: Rc<Shard>) {
    loop {
        let image = shard.image();
        // What is on a disk that is away may come back with it.
        if shard.node.dirs.iter().all(|dir| !dir.health.is_offline()) {
            for refusal in shard.logs.refusals() {
                let id = refusal.id;
                if refusal.is_nowhere() && is_to_lead_empty(&image, id, shard.node.id()) {
                    warning!(
                        "The partition restarts empty after a lost disk and an unclean leader \
                         election.",
                        partition = partition_name(&shard.image(), id)
                    );
                    try_to_renew(&shard, id).await;
                } else if is_lost(&refusal.error) {
                    renew_if_spared(&shard, id, "the log could not be opened").await;
                }
            }
            shard.membership.given_up.borrow_mut().retain(|id| shard.replica(*id).is_none());
            let given_up = shard.membership.given_up.borrow().clone();
            for id in given_up {
                try_to_renew(&shard, id).await;
            }
        }
        let is_new = || (!Arc::ptr_eq(&image, &shard.image())).then_some(());
        let again_at = clock::now() + AGAIN_AFTER;
        timer::before(Some(again_at), shard.membership.changed.until(is_new)).await;
    }
}

/// Has a replica copied anew if its leader does not count on it. It must not be fetching: it might be about to be in sync.
pub(crate) async fn renew_if_spared(shard: &Rc<Shard>, id: TopicPartition, which: &str) {
    let Some(leader) = leader_with_all(shard, &shard.image(), id) else { return };
    warning!(
        "Discarding the replica and replicating from scratch.",
        partition = partition_name(&shard.image(), id),
        leader = leader,
        reason = which
    );
    try_to_renew(shard, id).await;
}

async fn try_to_renew(shard: &Rc<Shard>, id: TopicPartition) {
    if let Err(why) = renew(shard, id, None).await {
        error!(
            "Failed to recreate the replica; retrying.",
            partition = partition_name(&shard.image(), id),
            error = why
        );
    }
}

/// Whether nothing but a copy brings a partition back.
fn is_lost(error: &StorageError) -> bool {
    !error.is_passing() && !matches!(error, StorageError::Offline)
}

/// Whether somebody has had this broker elected for a partition that is in none of its directories.
fn is_to_lead_empty(image: &MetadataImage, id: TopicPartition, me: BrokerId) -> bool {
    let placed = image.by_id.get(&id.topic_id).and_then(|topic| topic.placed(id.partition.0));
    placed.is_some_and(|one| {
        one.leader == me && one.is_recovering && one.directory_on(me) == Some(MIGRATING)
    })
}

/// Who leads a partition without counting on what this broker has of it.
fn leader_with_all(shard: &Shard, image: &MetadataImage, id: TopicPartition) -> Option<BrokerId> {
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

/// The state that justified discarding a replica. `renew` may wait, and checks it again afterwards.
#[derive(Clone, Copy)]
pub(crate) struct Precondition {
    /// The leader of a later epoch may count on the replica.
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
/// The disk's.
pub(crate) async fn renew(
    shard: &Rc<Shard>,
    id: TopicPartition,
    precondition: Option<Precondition>,
) -> Result<(), BrokerError> {
    let owner = shard.id();
    let body = move |first: Rc<Shard>| async move {
        // Nobody else makes or removes partitions meanwhile.
        let turn = first.catalogue().turns.take(());
        turn.come().await;
        let dropped = first.call(owner, move |shard| async move {
            let holds = precondition.is_none_or(|precondition| precondition.holds(&shard, id));
            if holds { shard.drop_replica(id).await } else { Ok(false) }
        });
        if !dropped.await? {
            return Ok(());
        }
        // What was committed of the old records says nothing of those that come.
        if let Err(why) = checkpoint::note(&first).await {
            // It is neither served nor refused now: nobody else would think of it.
            let keep = move |shard: Rc<Shard>| async move {
                shard.membership.given_up.borrow_mut().insert(id)
            };
            first.call(owner, keep).await;
            return Err(why);
        }
        let made = first.call(owner, move |shard| async move { shard.make_replica(id).await });
        made.await.map_err(BrokerError::from)
    };
    shard.call(0, body).await
}
