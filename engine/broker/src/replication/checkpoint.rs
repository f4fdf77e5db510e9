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

/// Notes it from time to time, for ever; on the first shard.
pub(crate) async fn note_for_ever(shard: Rc<Shard>) {
    let every = shard.node.config.member.as_ref().map(|member| member.note_committed_every);
    let every = every.expect("only members have others to wait for");
    let (mut fails, mut before) = (false, Vec::new());
    while !shard.stopping.get() {
        timer::sleep(every).await;
        let mut now = Vec::new();
        for to in 0..shard.mailbox.shards() {
            now.push(shard.call(to, async |shard| progress(&shard)).await);
        }
        if now == before && !fails {
            continue;
        }
        before = now;
        let noted = note(&shard).await;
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

/// Differs whenever there is something new to note: a HighWatermark only grows while its partition is served.
fn progress(shard: &Shard) -> impl PartialEq + Send + use<> {
    let weighted = |hosted: &Rc<HostedPartition>| {
        let weight = FxBuildHasher.hash_one(hosted.id) | 1;
        weight.wrapping_mul(hosted.leader.borrow().high_watermark().0 as u64)
    };
    (shard.all_hosted().iter().map(weighted).fold(0, u64::wrapping_add), shard.moves.done.get())
}

/// Notes it, on the first shard. What is less than was noted before is durable once this returns: other records may come
/// in its place.
///
/// # Errors
/// The disk's.
pub(crate) async fn note(shard: &Rc<Shard>) -> Result<(), BrokerError> {
    assert!(shard.id() == 0, "one shard writes");
    let turn = shard.membership.noting.take(());
    turn.come().await;
    let mut dirs = vec![HighWatermarks::new(); shard.node.dirs.len()];
    for to in 0..shard.mailbox.shards() {
        for (id, (number, offset)) in shard.call(to, async |shard| known(&shard)).await {
            // A zero is needed only to override an older entry.
            let is_noted =
                || shard.membership.noted.borrow().iter().any(|dir| dir.contains_key(&id));
            if offset > Offset::ZERO || is_noted() {
                dirs[number].insert(id, offset);
            }
        }
    }
    for (number, known) in dirs.into_iter().enumerate() {
        let dir = &shard.node.dirs[number];
        let all = &shard.membership.noted;
        let is_same = all.borrow().get(number).map_or(known.is_empty(), |before| *before == known);
        if is_same || dir.health.is_offline() {
            continue;
        }
        let is_less =
            |(id, noted): (&TopicPartition, &Offset)| known.get(id).is_none_or(|now| now < noted);
        let durably = all.borrow().get(number).is_some_and(|before| before.iter().any(is_less));
        let written = high_watermarks::write(&dir.path, &known, durably).await;
        written?;
        shard.membership.noted.borrow_mut()[number] = known;
    }
    Ok(())
}

/// What a shard knows of its partitions. Of one that is not open, for now or because the broker stops, that is what was
/// known before.
fn known(shard: &Shard) -> Vec<(TopicPartition, (usize, Offset))> {
    let mut committed = shard.membership.committed.borrow_mut();
    let image = shard.image();
    committed
        .retain(|id, _| image.by_id.get(&id.topic_id).is_some_and(|topic| shard.has(topic, *id)));
    for hosted in shard.all_hosted() {
        let number = shard.logs.number_of(&hosted.log);
        committed.insert(hosted.id, (number, hosted.leader.borrow().high_watermark()));
    }
    committed.iter().map(|(id, known)| (*id, *known)).collect()
}
