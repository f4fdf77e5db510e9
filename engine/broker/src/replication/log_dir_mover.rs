//! Moves replicas between this broker's log directories (KIP-113), one at a time per shard.

use crate::observe::partition_log::partition_name;
use crate::shard::moves::MoveRequest;
use crate::shard::shard::Shard;
use config::logging::{error, info};
use metadata::broker_settings::MOVE_RATE;
use metadata::image::NO_LEADER;
use model::{ErrorCode, TopicPartition};
use runtime::{clock, timer};
use std::rc::Rc;
use std::time::Duration;
use storage::{Copied, Log};

/// The polling interval of a move that waits for the throttle or the controller.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Queues a move of this shard's replica to the directory with number `to`. This cancels any move
/// of the replica to another directory.
///
/// # Errors
/// The replica is not here, or the source or target directory is offline.
pub(crate) fn request_move(
    shard: &Rc<Shard>,
    id: TopicPartition,
    to: usize,
) -> Result<(), ErrorCode> {
    let hosted = shard.replica(id).ok_or_else(|| match shard.logs.refusal(id) {
        Some(_) => ErrorCode::KafkaStorageError,
        None => ErrorCode::ReplicaNotAvailable,
    })?;
    if hosted.log.is_offline() || shard.node.dirs[to].health.is_offline() {
        return Err(ErrorCode::KafkaStorageError);
    }
    if shard.node.dirs[to].health.is_cordoned() && shard.logs.dir_index_of(&hosted.log) != to {
        return Err(ErrorCode::InvalidReplicaAssignment);
    }
    // The replica's current log directory is a valid target too. If an earlier move is too advanced
    // to cancel, this request moves the replica back.
    let wanted = MoveRequest { log: Rc::downgrade(&hosted.log), to, copied: Copied::default() };
    if !is_wanted(shard, id, &wanted) {
        shard.moves.wanted.borrow_mut().insert(id, wanted);
    }
    if !shard.moves.runs.replace(true) {
        runtime::spawn(move_all(Rc::clone(shard)));
    }
    Ok(())
}

fn is_wanted(shard: &Shard, id: TopicPartition, wanted: &MoveRequest) -> bool {
    let all = shard.moves.wanted.borrow();
    all.get(&id).is_some_and(|now| now.to == wanted.to && now.log.ptr_eq(&wanted.log))
}

async fn move_all(shard: Rc<Shard>) {
    let first =
        || shard.moves.wanted.borrow().first_key_value().map(|(id, one)| (*id, one.clone()));
    while let Some((id, wanted)) = first().filter(|_| !shard.is_stopping()) {
        if let Some(log) =
            wanted.log.upgrade().filter(|log| shard.logs.dir_index_of(log) != wanted.to)
        {
            move_one(&shard, &log, &wanted).await;
        }
        if is_wanted(&shard, id, &wanted) {
            shard.moves.wanted.borrow_mut().remove(&id);
        }
    }
    shard.moves.runs.set(false);
}

async fn move_one(shard: &Shard, log: &Rc<Log>, wanted: &MoveRequest) {
    let (id, throttle) = (log.id(), &shard.node.throttles.log_dir);
    let should_continue = || !shard.is_stopping() && is_wanted(shard, id, wanted);
    let is_throttled = || {
        let set = shard.image().dynamic.get(MOVE_RATE).and_then(|set| set.value.parse().ok());
        throttle.set(set.or(Some(shard.node.config.move_bytes_per_s)));
        throttle.is_spent(clock::now()) && !log.is_offline()
    };
    let pace = async |bytes, copied| {
        if should_continue() {
            shard.moves.wanted.borrow_mut().entry(id).and_modify(|one| one.copied = copied);
        }
        while is_throttled() && should_continue() {
            timer::sleep(POLL_INTERVAL).await;
        }
        throttle.charge(bytes, clock::now());
    };
    let (from, to) = (shard.logs.dir_index_of(log), shard.node.dirs[wanted.to].path.display());
    match shard.logs.move_log(log, wanted.to, &should_continue, pace).await {
        Ok(true) => {
            info!(
                "Moved a replica to another log directory.",
                partition = partition_name(&shard.image(), id),
                dir = to
            );
            shard.moves.done.set(shard.moves.done.get() + 1);
            shard.membership.changed.notify();
            shard.moves.unconfirmed.set(Some((id, from)));
            while is_assigned_to(shard, id, from) && should_continue() {
                timer::sleep(POLL_INTERVAL).await;
            }
            shard.moves.unconfirmed.set(None);
        }
        Ok(false) => info!(
            "Cancelled a move to another log directory.",
            partition = partition_name(&shard.image(), id),
            dir = to
        ),
        Err(why) => error!(
            "Failed to move a replica to another log directory.",
            partition = partition_name(&shard.image(), id),
            dir = to,
            error = why
        ),
    }
}

/// Whether the partition has a leader and the metadata assigns this replica to `dir`. Partitions
/// without a leader are excluded, because their directory is not reported.
fn is_assigned_to(shard: &Shard, id: TopicPartition, dir: usize) -> bool {
    let image = shard.image();
    let placed = image.by_id.get(&id.topic_id).and_then(|topic| topic.placed(id.partition.0));
    let led = placed.filter(|placed| placed.leader != NO_LEADER);
    led.and_then(|placed| placed.directory_on(shard.node.id())) == Some(shard.node.dirs[dir].id)
}
