//! The transaction coordinator's response to a leader that may have lost a marker.

use crate::coordinators::transactions::TransactionLog;
use crate::partitions::hosted_partition::Host;
use crate::partitions::log_walk::walk_while;
use crate::shard::shard::Shard;
use coordinator::read_state_record;
use model::decision::{DecisionSearch, OpenTransaction};
use model::{Producer, ProducerId};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use wire::messages::{DoubtedTransaction, ListTransactionsResponse, TransactionOutcome};

pub(super) const PENDING: i8 = 0;
pub(super) const COMMIT: i8 = 1;
pub(super) const ABORT: i8 = 2;
pub(super) const LOST: i8 = 3;
/// The number of transactions that one request can name.
pub(super) const DOUBTED_MAX: usize = 1000;

pub(super) fn producer_of(one: &DoubtedTransaction) -> Producer {
    Producer { id: ProducerId(one.producer_id), epoch: one.producer_epoch }
}

/// Returns the outcomes that this broker's coordinators know, and the partitions that they have
/// searched. The leader repeats its request for the others, so a coordinator that fails is skipped.
pub(crate) async fn find(
    shard: &Rc<Shard>,
    doubted: Vec<DoubtedTransaction>,
) -> ListTransactionsResponse {
    let doubted = Arc::<[_]>::from_iter(doubted.into_iter().take(DOUBTED_MAX));
    let (mut outcomes, mut searched) = (Vec::new(), Vec::new());
    for to in 0..shard.mailbox.shards() {
        let doubted = Arc::clone(&doubted);
        let on_shard = async move |owner: Rc<Shard>| {
            let mut found = Vec::new();
            for log in owner.coordinators::<TransactionLog>() {
                let outcomes = find_in(&owner, &log, &doubted).await;
                found.extend(outcomes.map(|them| (log.hosted().id.partition.0, them)));
            }
            found
        };
        for (partition, found) in shard.call(to, on_shard).await {
            searched.push(partition);
            outcomes.extend(found);
        }
    }
    ListTransactionsResponse { outcomes, searched: Some(searched), ..Default::default() }
}

async fn find_in(
    shard: &Rc<Shard>,
    log: &Rc<TransactionLog>,
    doubted: &[DoubtedTransaction],
) -> Option<Vec<TransactionOutcome>> {
    let wanted = BTreeSet::from_iter(doubted.iter().map(|one| one.producer_id));
    // The search must see every record that the coordinator's state reflects.
    let listed = log.run(shard, |_, coordinator, now| coordinator.list(now, &[], &wanted, -1));
    let listed = listed.await.ok()?;
    // A coordinator that was replaced does not know the newest producers and decisions.
    shard.check_leads(log.hosted().id).ok().filter(|_| !shard.node.is_session_expired())?;
    let ids = BTreeMap::from_iter(listed.iter().map(|it| (it.producer_id, &it.transactional_id)));
    let own =
        Vec::from_iter((0..).zip(doubted).filter(|(_, it)| ids.contains_key(&it.producer_id)));
    let partition_of = |one: &DoubtedTransaction| (one.topic.clone(), one.partition_index);
    let mut searches = Vec::from_iter(own.iter().map(|(_, one)| {
        let DoubtedTransaction { previous_marker_ms, last_batch_ms, .. } = **one;
        let open =
            OpenTransaction { producer: producer_of(one), previous_marker_ms, last_batch_ms };
        DecisionSearch::new(open, partition_of(one))
    }));
    let hosted = log.hosted();
    let is_needed = own.iter().any(|(_, one)| !one.must_fence);
    let read = walk_while(
        &hosted.log,
        hosted.log_start(),
        hosted.visible_end(false),
        || is_needed && !hosted.is_closing(),
        |batch| {
            DecisionSearch::on_batch(&mut searches, Some(batch), read_state_record);
            Ok(())
        },
    );
    read.await.ok().filter(|_| !hosted.is_closing())?;
    let decided = log.run(shard, |here, coordinator, now| {
        let outcomes = own.iter().zip(&searches).map(|(&(index, one), search)| {
            let (id, producer) = (ids[&one.producer_id], producer_of(one));
            if one.must_fence
                && let Ok(fresh) = here.take_producer_id()
            {
                coordinator.retire(now, id, producer, fresh);
            }
            // The lost records may include a marker that the coordinator counts as written.
            let found = search.decision(one.is_likely && search.is_ending());
            let is_owed = coordinator.owes_marker(id, producer, &partition_of(one));
            let outcome = match found {
                _ if one.must_fence => LOST,
                Some(decision) if decision.commit => COMMIT,
                Some(_) => ABORT,
                None if search.is_ongoing() || is_owed && !one.is_likely => PENDING,
                None => LOST,
            };
            let decided_ms =
                found.map(|it| it.decided_ms).filter(|ms| *ms >= 0).unwrap_or(now.unix_ms);
            TransactionOutcome { index, outcome, decided_ms }
        });
        outcomes.collect()
    });
    decided.await.ok()
}
