//! Checkpoints high watermarks, so that committed records are readable after a restart without
//! waiting for other replicas.

use crate::error::BrokerError;
use crate::partitions::hosted_partition::HostedPartition;
use crate::shard::shard::Shard;
use config::logging::warning;
use model::{Offset, TopicPartition};
use runtime::timer;
use rustc_hash::FxBuildHasher;
use std::hash::BuildHasher;
use std::rc::Rc;
use storage::directory::high_watermarks::{self, HighWatermarks};

/// Writes the checkpoint periodically if a high watermark has changed. It runs on shard 0.
pub(crate) async fn write_periodically(shard: Rc<Shard>) {
    let every =
        shard.node.config.member.as_ref().map(|member| member.high_watermark_checkpoint_interval);
    let every = every.expect("only a broker in a cluster checkpoints high watermarks");
    let (mut fails, mut before) = (false, Vec::new());
    while !shard.is_stopping() {
        timer::sleep(every).await;
        let mut now = Vec::new();
        for to in 0..shard.mailbox.shards() {
            now.push(shard.call(to, async |shard| progress(&shard)).await);
        }
        if now == before && !fails {
            continue;
        }
        before = now;
        let noted = write(&shard).await;
        if let Err(why) = &noted
            && !fails
        {
            warning!(
                "Failed to checkpoint high watermarks; after a restart, recent records stay \
                 invisible until enough replicas are in the ISR.",
                error = why
            );
        }
        fails = noted.is_err();
    }
}

/// A fingerprint of the shard's high watermarks and directory moves. It changes with any progress,
/// because a high watermark only grows while its partition is open.
fn progress(shard: &Shard) -> impl PartialEq + Send + use<> {
    let weighted = |hosted: &Rc<HostedPartition>| {
        let weight = FxBuildHasher.hash_one(hosted.id) | 1;
        weight.wrapping_mul(hosted.leader.borrow().high_watermark().0 as u64)
    };
    (shard.all_hosted().iter().map(weighted).fold(0, u64::wrapping_add), shard.moves.done.get())
}

/// Writes the checkpoint of each log directory. It must run on shard 0.
///
/// If an entry was lowered or removed, the write is fsynced. Otherwise a crash could restore the
/// old value, and new records at those offsets would count as committed.
///
/// # Errors
/// A write fails.
pub(crate) async fn write(shard: &Rc<Shard>) -> Result<(), BrokerError> {
    assert!(shard.id() == 0, "only shard 0 writes the checkpoint");
    let turn = shard.membership.checkpoint_turns.take(());
    turn.wait().await;
    let mut dirs = vec![HighWatermarks::new(); shard.node.dirs.len()];
    for to in 0..shard.mailbox.shards() {
        for (id, (number, offset)) in
            shard.call(to, async |shard| collect_high_watermarks(&shard)).await
        {
            // A high watermark of zero is written only to override an older checkpointed value.
            let is_noted =
                || shard.membership.checkpointed.borrow().iter().any(|dir| dir.contains_key(&id));
            if offset > Offset::ZERO || is_noted() {
                dirs[number].insert(id, offset);
            }
        }
    }
    for (number, known) in dirs.into_iter().enumerate() {
        let dir = &shard.node.dirs[number];
        let all = &shard.membership.checkpointed;
        let is_same = all.borrow().get(number).map_or(known.is_empty(), |before| *before == known);
        if is_same || dir.health.is_offline() {
            continue;
        }
        let is_less =
            |(id, noted): (&TopicPartition, &Offset)| known.get(id).is_none_or(|now| now < noted);
        let durably = all.borrow().get(number).is_some_and(|before| before.iter().any(is_less));
        let written = high_watermarks::write(&dir.path, &known, durably).await;
        written?;
        shard.membership.checkpointed.borrow_mut()[number] = known;
    }
    Ok(())
}

/// The directory number and high watermark of each partition of the shard. A partition that is not
/// open, temporarily or during the shutdown, keeps its last known value.
fn collect_high_watermarks(shard: &Shard) -> Vec<(TopicPartition, (usize, Offset))> {
    let mut committed = shard.membership.committed.borrow_mut();
    let image = shard.image();
    committed
        .retain(|id, _| image.by_id.get(&id.topic_id).is_some_and(|topic| shard.has(topic, *id)));
    for hosted in shard.all_hosted() {
        let number = shard.logs.dir_index_of(&hosted.log);
        committed.insert(hosted.id, (number, hosted.leader.borrow().high_watermark()));
    }
    committed.iter().map(|(id, known)| (*id, *known)).collect()
}
