//! Moves replicas between this broker's log directories (KIP-113), one at a time per shard.

use crate::observe::partition_log::partition_name;
use crate::shard::moves::Wanted;
use crate::shard::shard::Shard;
use config::logging::{error, info};
use metadata::alterations::MOVE_RATE;
use metadata::image::NOBODY;
use model::{ErrorCode, TopicPartition};
use runtime::{clock, timer};
use std::rc::Rc;
use std::time::Duration;
use storage::{Copied, Log};

/// A move that is held back looks again so often.
const LOOK: Duration = Duration::from_millis(20);

/// A partition of this shard is to be in the directory of this number. A move elsewhere is given up.
///
/// # Errors
/// It is not here, or one of the disks has failed.
pub(crate) fn want(shard: &Rc<Shard>, id: TopicPartition, to: usize) -> Result<(), ErrorCode> {
    let hosted = shard.replica(id).ok_or_else(|| match shard.logs.refusal(id) {
        Some(_) => ErrorCode::KafkaStorageError,
        None => ErrorCode::ReplicaNotAvailable,
    })?;
    if hosted.log.is_offline() || shard.node.dirs[to].health.is_offline() {
        return Err(ErrorCode::KafkaStorageError);
    }
    // Also where it is now: a move that has come too far is taken back by another one.
    let wanted = Wanted { log: Rc::downgrade(&hosted.log), to, copied: Copied::default() };
    if !is_wanted(shard, id, &wanted) {
        shard.moves.wanted.borrow_mut().insert(id, wanted);
    }
    if !shard.moves.runs.replace(true) {
        runtime::spawn(move_all(Rc::clone(shard)));
    }
    Ok(())
}

fn is_wanted(shard: &Shard, id: TopicPartition, wanted: &Wanted) -> bool {
    let all = shard.moves.wanted.borrow();
    all.get(&id).is_some_and(|now| now.to == wanted.to && now.log.ptr_eq(&wanted.log))
}

async fn move_all(shard: Rc<Shard>) {
    let first =
        || shard.moves.wanted.borrow().first_key_value().map(|(id, one)| (*id, one.clone()));
    while let Some((id, wanted)) = first().filter(|_| !shard.stopping.get()) {
        if let Some(log) = wanted.log.upgrade().filter(|log| shard.logs.number_of(log) != wanted.to)
        {
            move_one(&shard, &log, &wanted).await;
        }
        if is_wanted(&shard, id, &wanted) {
            shard.moves.wanted.borrow_mut().remove(&id);
        }
    }
    shard.moves.runs.set(false);
}

async fn move_one(shard: &Shard, log: &Rc<Log>, wanted: &Wanted) {
    let (id, throttle) = (log.id(), &shard.node.throttles.moved);
    let goes_on = || !shard.stopping.get() && is_wanted(shard, id, wanted);
    let is_held_back = || {
        let set = shard.image().dynamic.get(MOVE_RATE).and_then(|set| set.value.parse().ok());
        throttle.set(set.or(Some(shard.node.config.move_bytes_per_s)));
        throttle.is_spent(clock::now()) && !log.is_offline()
    };
    let pace = async |bytes, copied| {
        if goes_on() {
            shard.moves.wanted.borrow_mut().entry(id).and_modify(|one| one.copied = copied);
        }
        while is_held_back() && goes_on() {
            timer::sleep(LOOK).await;
        }
        throttle.on_copied(bytes, clock::now());
    };
    let (from, to) = (shard.logs.number_of(log), shard.node.dirs[wanted.to].path.display());
    match shard.logs.move_log(log, wanted.to, &goes_on, pace).await {
        Ok(true) => {
            info!(
                "Moved a replica to another log directory.",
                partition = partition_name(&shard.image(), id),
                dir = to
            );
            shard.moves.done.set(shard.moves.done.get() + 1);
            shard.membership.changed.notify();
            shard.moves.untold.set(Some((id, from)));
            while is_known_in(shard, id, from) && goes_on() {
                timer::sleep(LOOK).await;
            }
            shard.moves.untold.set(None);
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

/// Whether controllers take a partition that is led to be in this directory: without that they would not let it lead here.
fn is_known_in(shard: &Shard, id: TopicPartition, dir: usize) -> bool {
    let image = shard.image();
    let placed = image.by_id.get(&id.topic_id).and_then(|topic| topic.placed(id.partition.0));
    let led = placed.filter(|placed| placed.leader != NOBODY);
    led.and_then(|placed| placed.directory_on(shard.node.id())) == Some(shard.node.dirs[dir].id)
}
