//! The transaction coordinator's response to a leader that may have lost a marker.

use crate::coordinators::transactions::TransactionLog;
use crate::partitions::log_walk::walk_while;
use crate::shard::shard::Shard;
use coordinator::{EPOCH_LAST, read_state_record};
use model::decision::{DecisionSearch, OpenTransaction};
use model::{Producer, ProducerId};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use wire::messages::{DoubtedTransaction, TransactionOutcome};

pub(super) const PENDING: i8 = 0;
pub(super) const COMMIT: i8 = 1;
pub(super) const ABORT: i8 = 2;
pub(super) const LOST: i8 = 3;
/// The number of transactions that one request can name.
pub(super) const DOUBTED_MAX: usize = 1000;

pub(super) fn producer_of(one: &DoubtedTransaction) -> Producer {
    Producer { id: ProducerId(one.producer_id), epoch: one.producer_epoch }
}

/// Returns the outcomes that this broker's coordinators know. The leader repeats its request for
/// the others, so a coordinator that fails is skipped.
pub(crate) async fn find(
    shard: &Rc<Shard>,
    doubted: Vec<DoubtedTransaction>,
) -> Vec<TransactionOutcome> {
    let (doubted, mut all) =
        (Arc::<[_]>::from_iter(doubted.into_iter().take(DOUBTED_MAX)), Vec::new());
    for to in 0..shard.mailbox.shards() {
        let doubted = Arc::clone(&doubted);
        let on_shard = async move |owner: Rc<Shard>| {
            let mut found = Vec::new();
            for log in owner.coordinators::<TransactionLog>() {
                found.extend(find_in(&owner, &log, &doubted).await.unwrap_or_default());
            }
            found
        };
        all.extend(shard.call(to, on_shard).await);
    }
    all
}

async fn find_in(
    shard: &Rc<Shard>,
    log: &Rc<TransactionLog>,
    doubted: &[DoubtedTransaction],
) -> Option<Vec<TransactionOutcome>> {
    log.until_loaded(shard).await.ok()?;
    let wanted = BTreeSet::from_iter(doubted.iter().map(|one| one.producer_id));
    let listed =
        log.peek(|coordinator| coordinator.list(super::state_log::now(), &[], &wanted, -1));
    let ids = BTreeMap::from_iter(listed.iter().map(|it| (it.producer_id, &it.transactional_id)));
    let own =
        Vec::from_iter((0..).zip(doubted).filter(|(_, it)| ids.contains_key(&it.producer_id)));
    own.first()?;
    let partition_of = |one: &DoubtedTransaction| (one.topic.clone(), one.partition_index);
    let mut searches = Vec::from_iter(own.iter().map(|(_, one)| {
        let open = OpenTransaction {
            producer: producer_of(one),
            previous_marker_ms: one.previous_marker_ms,
            earliest_ms: one.earliest_ms,
            latest_ms: one.latest_ms,
            last_batch_ms: one.last_batch_ms,
        };
        DecisionSearch::new(open, partition_of(one))
    }));
    // The search must see every record that the coordinator's state reflects.
    log.run(shard, |_, _, _| ()).await.ok()?;
    let hosted = log.hosted();
    let read = walk_while(
        &hosted.log,
        hosted.log_start(),
        hosted.visible_end(false),
        || !hosted.is_closing(),
        |batch| {
            DecisionSearch::on_batch(&mut searches, Some(batch), read_state_record);
            Ok(())
        },
    );
    read.await.ok().filter(|_| !hosted.is_closing())?;
    let decided = log.run(shard, |here, coordinator, now| {
        let outcomes = own.iter().zip(&searches).filter_map(|(&(index, one), search)| {
            let (id, producer, found) =
                (ids[&one.producer_id], producer_of(one), search.decision(false));
            let is_owed = coordinator.owes_marker(id, producer, &partition_of(one));
            let outcome = match found {
                Some(decision) if decision.commit => COMMIT,
                // Otherwise the records may be part of the ongoing transaction, which must then fail.
                Some(_) if search.is_exact() || !is_owed => ABORT,
                None if is_owed => PENDING,
                _ if !one.may_fence => LOST,
                _ => {
                    let is_last = producer.epoch >= EPOCH_LAST;
                    let fresh = if is_last { here.take_producer_id().ok()? } else { producer.id };
                    coordinator.fence(now, id, producer, fresh).ok()?;
                    ABORT
                }
            };
            let decided_ms =
                found.map(|it| it.decided_ms).filter(|ms| *ms >= 0).unwrap_or(now.unix_ms);
            Some(TransactionOutcome { index, outcome, decided_ms })
        });
        outcomes.collect()
    });
    decided.await.ok()
}
