//! Restores the transaction markers that a leader has lost, from the coordinator's decisions.
//!
//! A replica that starts to lead without another one in the ISR *doubts* its open transactions,
//! because no coordinator sends the marker of a completed transaction again. The doubt ends with the
//! coordinator's response, or with the producer's next batch or marker.

use crate::cluster::peers;
use crate::coordinators::outcomes::{self, ABORT, COMMIT, DOUBTED_MAX, LOST, producer_of};
use crate::coordinators::transactions::write_markers;
use crate::partitions::hosted_partition::MarkerOrigin;
use crate::partitions::log_walk::walk_while;
use crate::shard::shard::Shard;
use config::logging::warning;
use metadata::topic_settings::TRANSACTIONS_TOPIC;
use model::decision::OpenTransactions;
use model::{Marker, Offset, TopicPartition};
use runtime::timer;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use wire::messages::{
    DoubtedTransaction, ListTransactionsRequest, ListTransactionsResponse, TransactionOutcome,
};

const RETRY: Duration = Duration::from_millis(200);
/// The leader looks for a producer's previous marker in this number of offsets before its last batch.
const SEARCHED_OFFSETS: i64 = 100_000;

struct Doubt {
    id: TopicPartition,
    first: Offset,
    request: DoubtedTransaction,
    outcome: Option<TransactionOutcome>,
}

/// Runs on each shard.
pub(super) async fn restore(shard: Rc<Shard>) {
    let (queue, mut doubts) = (&shard.membership.doubting, Vec::new());
    while !shard.is_stopping() {
        match doubts.is_empty() {
            true => {
                shard.membership.changed.until(|| queue.borrow().first_key_value().map(drop)).await
            }
            false => timer::sleep(RETRY).await,
        }
        for (id, has_lost_records) in queue.take() {
            doubts.extend(
                shard
                    .call_owner(id, move |owner| describe(owner, id, has_lost_records))
                    .await
                    .into_iter()
                    .flatten(),
            );
        }
        let mut unanswered =
            Vec::from_iter(doubts.iter_mut().filter(|it: &&mut Doubt| it.outcome.is_none()));
        for some in unanswered.chunks_mut(DOUBTED_MAX) {
            let doubted = some.iter().map(|doubt| doubt.request.clone()).collect();
            for outcome in Box::pin(request_outcomes(&shard, doubted)).await {
                if let Some(doubt) = some.get_mut(outcome.index as usize) {
                    doubt.outcome = Some(outcome);
                }
            }
        }
        for doubt in std::mem::take(&mut doubts) {
            doubts.extend(Box::pin(settle(&shard, doubt)).await);
        }
    }
}

/// Describes the doubted transactions of a partition that this shard leads.
async fn describe(
    shard: Rc<Shard>,
    id: TopicPartition,
    has_lost_records: bool,
) -> Option<Vec<Doubt>> {
    let (hosted, topic) =
        (shard.hosted(id)?, shard.image().by_id.get(&id.topic_id)?.name.to_string());
    let last_batches = BTreeMap::from_iter(hosted.producers.borrow().last_batches());
    let mut doubts = BTreeMap::from_iter(hosted.producers.borrow().iter().filter_map(|one| {
        let first = hosted.producers.doubted_from(one.producer.id)?;
        let request = DoubtedTransaction {
            topic: topic.clone(),
            partition_index: id.partition.0,
            producer_id: one.producer.id.0,
            producer_epoch: one.producer.epoch,
            ..Default::default()
        };
        let last = last_batches.get(&one.producer.id).map_or(first, |last| first.max(*last));
        Some((last, Doubt { id, first, request, outcome: None }))
    }));
    hosted.until_written().await.ok()?;
    let (mut transactions, next) = (OpenTransactions::default(), Cell::new(hosted.log.log_start()));
    for last in Vec::from_iter(doubts.keys().copied()) {
        let (from, end) =
            (next.get().max(last.plus(-SEARCHED_OFFSETS)), hosted.leader.borrow().written());
        let continues = || next.get() <= last && !hosted.is_closing();
        let read = walk_while(&hosted.log, from, end, continues, |batch| {
            next.set(batch.last_offset().plus(1));
            let doubt =
                doubts.range_mut(batch.base_offset()..).next().filter(|it| *it.0 < next.get());
            if let Some((open, (_, Doubt { request, .. }))) =
                transactions.on_batch(batch).zip(doubt)
            {
                request.previous_marker_ms = open.previous_marker_ms;
                // After an ordinary restart, an event time must not end an ongoing transaction.
                request.latest_ms = if has_lost_records { open.latest_ms } else { i64::MAX };
                (request.earliest_ms, request.last_batch_ms) =
                    (open.earliest_ms, open.last_batch_ms);
            }
            Ok(())
        });
        // After a read error, the coordinator decides without the timestamps.
        let _ = read.await;
    }
    Some(doubts.into_values().collect())
}

/// Sends the request to every coordinator, because a partition does not know transactional IDs.
async fn request_outcomes(
    shard: &Rc<Shard>,
    doubted: Vec<DoubtedTransaction>,
) -> Vec<TransactionOutcome> {
    let found = RefCell::new(outcomes::find(shard, doubted.clone()).await);
    let image = shard.image();
    let topic = image.topic(TRANSACTIONS_TOPIC).filter(|_| found.borrow().len() < doubted.len());
    let leaders = topic.into_iter().flat_map(|topic| {
        (0..topic.count()).filter_map(|index| peers::remote_leader(shard, topic.partition(index)?))
    });
    // The filter keeps the response of a coordinator without the extension small.
    let producer_id_filters = doubted.iter().map(|one| one.producer_id).collect();
    let request = ListTransactionsRequest { producer_id_filters, doubted, ..Default::default() };
    let send = async |leader| {
        let response = peers::send::<_, ListTransactionsResponse>(shard, leader, &request, 0).await;
        found.borrow_mut().extend(response.into_iter().flat_map(|response| response.outcomes));
    };
    runtime::all(BTreeSet::from_iter(leaders).into_iter().map(&send).collect()).await;
    found.take()
}

/// Applies the coordinator's response. Returns the doubt if it remains.
async fn settle(shard: &Rc<Shard>, mut doubt: Doubt) -> Option<Doubt> {
    let (id, first, producer) = (doubt.id, doubt.first, producer_of(&doubt.request));
    let is_pending =
        doubt.outcome.as_ref().is_some_and(|it| ![COMMIT, ABORT, LOST].contains(&it.outcome));
    let check = async move |owner: Rc<Shard>| {
        let (replica, leads) = (owner.replica(id)?, owner.hosted(id).is_some());
        replica.producers.doubted_from(producer.id).filter(|from| *from == first)?;
        if is_pending || !leads {
            replica.producers.end_doubt(producer.id);
            return None;
        }
        Some(replica.name.to_string())
    };
    let name = shard.call_owner(id, check).await?;
    // Only a doubt that outlasts this response proves that the marker was not just in flight.
    doubt.request.may_fence |= doubt.outcome.take_if(|it| it.outcome == LOST).is_some();
    let Some(TransactionOutcome { outcome, decided_ms, .. }) = doubt.outcome else {
        return Some(doubt);
    };
    let marker = Marker { producer, commit: outcome == COMMIT, coordinator_epoch: i32::MAX };
    if write_markers(shard, (marker, decided_ms), vec![id], MarkerOrigin::Recovery(first)).await
        != [Ok(())]
    {
        return Some(doubt);
    }
    let what = match doubt.request.may_fence && !marker.commit {
        true => {
            "Fenced a producer and aborted its transaction in this partition, because the marker is lost and the coordinator cannot identify its decision."
        }
        false => "Restored a lost transaction marker from the coordinator's decision.",
    };
    warning!(
        "{what}",
        partition = name,
        producer_id = producer.id.0,
        first_offset = first,
        committed = marker.commit
    );
    None
}
