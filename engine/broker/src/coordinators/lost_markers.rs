//! Restores the transaction markers that a leader has lost, from the coordinator's decisions.
//!
//! A new leader doubts its open transactions (`partitions::doubts`) and asks the coordinators. If
//! they know no decision, the transaction stays open for an operator, and its producer is fenced.

use crate::cluster::peers;
use crate::coordinators::outcomes::{self, ABORT, COMMIT, DOUBTED_MAX, PENDING, producer_of};
use crate::coordinators::transactions::{MarkerWrite, write_markers};
use crate::partitions::doubts::DoubtLevel;
use crate::partitions::hosted_partition::MarkerOrigin;
use crate::partitions::log_walk::walk_while;
use crate::shard::shard::Shard;
use config::logging::{error, warning};
use metadata::topic_settings::TRANSACTIONS_TOPIC;
use model::decision::OpenTransactions;
use model::{Marker, Offset, TopicPartition};
use runtime::{clock, timer};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use wire::messages::{DoubtedTransaction, ListTransactionsRequest, ListTransactionsResponse};

const RETRY: Duration = Duration::from_millis(200);
/// The leader looks for a producer's previous marker in this number of offsets before the start of
/// its transaction. Unless a loss is likely, it counts them from the last batch.
const SEARCHED_OFFSETS: i64 = 100_000;

/// The coordinators' response for one transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// The coordinator that may know the producer has not responded.
    Unanswered,
    /// The coordinator will send the marker.
    Pending,
    /// Whether the transaction has committed, and the time of that decision.
    Decided(bool, i64),
    /// The producer's coordinator knows no decision.
    Lost,
    /// No coordinator knows the producer.
    Unknown,
    /// Only a coordinator that cannot respond, such as Kafka's, may know the producer.
    Unsupported,
}

struct Question {
    id: TopicPartition,
    first: Offset,
    /// The leadership in which the doubt arose.
    term: u64,
    request: DoubtedTransaction,
}

/// Runs on each shard.
pub(super) async fn restore(shard: Rc<Shard>) {
    let (queue, mut questions) = (&shard.membership.doubting, Vec::<Question>::new());
    let next_due = || queue.borrow().values().min().copied();
    while !shard.is_stopping() {
        let (known, retry) = (next_due(), questions.first().map(|_| clock::now() + RETRY));
        let has_changed = shard.membership.changed.until(|| (next_due() != known).then_some(()));
        timer::before(known.into_iter().chain(retry).min(), has_changed).await;
        let due = Vec::from_iter(queue.borrow_mut().extract_if(.., |_, at| *at <= clock::now()));
        for (id, _) in due {
            questions.retain(|question| question.id != id);
            let described = shard.call_owner(id, move |owner| describe(owner, id)).await;
            questions.extend(described.into_iter().flatten());
        }
        let mut verdicts = Vec::new();
        for some in questions.chunks(DOUBTED_MAX) {
            let doubted = some.iter().map(|question| question.request.clone()).collect();
            verdicts.extend(Box::pin(ask_coordinators(&shard, doubted)).await);
        }
        for (question, verdict) in std::mem::take(&mut questions).into_iter().zip(verdicts) {
            questions.extend(Box::pin(settle(&shard, question, verdict)).await);
        }
    }
}

/// Describes the doubted transactions of a partition that this shard leads.
async fn describe(shard: Rc<Shard>, id: TopicPartition) -> Option<Vec<Question>> {
    let (hosted, topic) =
        (shard.hosted(id)?, shard.image().by_id.get(&id.topic_id)?.name.to_string());
    let last_batches = BTreeMap::from_iter(hosted.producers.borrow().last_batches());
    let mut questions = BTreeMap::from_iter(hosted.producers.doubts.all().into_iter().map(|it| {
        let request = DoubtedTransaction {
            topic: topic.clone(),
            partition_index: id.partition.0,
            producer_id: it.producer.id.0,
            producer_epoch: it.producer.epoch,
            is_likely: it.level == DoubtLevel::Likely,
            ..Default::default()
        };
        let last = last_batches.get(&it.producer.id).map_or(it.first, |last| it.first.max(*last));
        (last, Question { id, first: it.first, term: hosted.term(), request })
    }));
    // After an error, the coordinator responds without the previous marker.
    let _ = hosted.until_written().await;
    let (mut transactions, next) = (OpenTransactions::default(), Cell::new(hosted.log.log_start()));
    let first = questions.values().filter(|it| it.request.is_likely).map(|it| it.first).min();
    for last in Vec::from_iter(questions.keys().copied()) {
        let from = next.get().max(first.unwrap_or(last).plus(-SEARCHED_OFFSETS));
        let continues = || next.get() <= last && !hosted.is_closing();
        let end = hosted.leader.borrow().written();
        let read = walk_while(&hosted.log, from, end, continues, |batch| {
            next.set(batch.last_offset().plus(1));
            let question =
                questions.range_mut(batch.base_offset()..).next().filter(|it| *it.0 < next.get());
            if let Some((open, (_, Question { request, .. }))) =
                transactions.on_batch(batch).zip(question)
            {
                (request.previous_marker_ms, request.last_batch_ms) =
                    (open.previous_marker_ms, open.last_batch_ms);
            }
            Ok(())
        });
        let _ = read.await;
    }
    Some(questions.into_values().collect())
}

/// Sends the request to every coordinator, because a partition does not know transactional IDs.
async fn ask_coordinators(shard: &Rc<Shard>, doubted: Vec<DoubtedTransaction>) -> Vec<Verdict> {
    let (count, image) = (doubted.len(), shard.image());
    let partitions = image.topic(TRANSACTIONS_TOPIC).into_iter();
    let partitions = partitions.flat_map(|it| (0..it.count()).filter_map(|at| it.partition(at)));
    let mut unsearched =
        BTreeMap::from_iter(partitions.map(|id| (id.partition.0, peers::remote_leader(shard, id))));
    let local = outcomes::find(shard, doubted.clone()).await;
    let leaders = unsearched.values().flatten().filter(|_| local.outcomes.len() < count);
    // The filter keeps the response of a coordinator without the extension small.
    let producer_id_filters = doubted.iter().map(|one| one.producer_id).collect();
    let request = ListTransactionsRequest { producer_id_filters, doubted, ..Default::default() };
    let leaders = BTreeSet::from_iter(leaders.copied());
    let responses = RefCell::new(vec![(None, local)]);
    let send = async |leader| {
        let response = peers::send::<_, ListTransactionsResponse>(shard, leader, &request, 0).await;
        responses.borrow_mut().extend(response.ok().map(|response| (Some(leader), response)));
    };
    runtime::all(leaders.into_iter().map(&send).collect()).await;
    let (mut verdicts, mut otherwise) = (vec![None; count], Verdict::Unknown);
    for (leader, response) in responses.take() {
        if response.searched.is_none() {
            unsearched.retain(|_, led_by| *led_by != leader);
            otherwise = Verdict::Unsupported;
        }
        response.searched.iter().flatten().for_each(|index| _ = unsearched.remove(index));
        for one in response.outcomes {
            let Some(verdict) = verdicts.get_mut(one.index as usize) else { continue };
            *verdict = Some(match one.outcome {
                PENDING => Verdict::Pending,
                COMMIT | ABORT => Verdict::Decided(one.outcome == COMMIT, one.decided_ms),
                _ => Verdict::Lost,
            });
        }
    }
    let otherwise = if unsearched.is_empty() { otherwise } else { Verdict::Unanswered };
    verdicts.into_iter().map(|verdict| verdict.unwrap_or(otherwise)).collect()
}

/// Applies a verdict to the doubt. Returns the doubt's level and the partition's name, unless the
/// doubt has ended.
fn apply(shard: &Shard, question: &Question, verdict: Verdict) -> Option<(DoubtLevel, String)> {
    let hosted = shard.hosted(question.id).filter(|hosted| hosted.term() == question.term)?;
    let (doubts, id) = (&hosted.producers.doubts, producer_of(&question.request).id);
    let doubt = doubts.of(id).filter(|doubt| doubt.first == question.first)?;
    let is_unlikely = matches!(doubt.level, DoubtLevel::Inherited | DoubtLevel::Possible);
    match verdict {
        Verdict::Unanswered | Verdict::Decided(..) => {}
        Verdict::Pending => doubts.end(id),
        Verdict::Unsupported if is_unlikely => doubts.end(id),
        Verdict::Lost => doubts.set_level(id, DoubtLevel::Fencing),
        Verdict::Unknown | Verdict::Unsupported => doubts.set_level(id, DoubtLevel::Undecided),
    }
    hosted.update_high_watermark_and_isr(shard);
    let now = doubts.of(id)?;
    if now.is_undecided() && !doubt.is_undecided() {
        error!(
            "A transaction has lost its marker, and no coordinator knows its outcome. It stays \
             open and blocks read_committed consumers, and its producer is fenced. Use `weir \
             transaction abort` to end it.",
            partition = hosted.name,
            producer_id = id.0,
            first_offset = doubt.first
        );
    }
    Some((now.level, hosted.name.to_string()))
}

/// Acts on the coordinators' response. Returns the question if it must be asked again.
async fn settle(shard: &Rc<Shard>, question: Question, verdict: Verdict) -> Option<Question> {
    let (id, first, producer) = (question.id, question.first, producer_of(&question.request));
    let on_owner =
        async move |owner: Rc<Shard>| Some((apply(&owner, &question, verdict)?, question));
    let ((level, name), mut question) = shard.call_owner(id, on_owner).await?;
    let Verdict::Decided(commit, decided_ms) = verdict else {
        question.request.must_fence = level == DoubtLevel::Fencing;
        return (level != DoubtLevel::Undecided).then_some(question);
    };
    let marker = Marker { producer, commit, coordinator_epoch: i32::MAX };
    let write = MarkerWrite { marker, decided_ms, writer: MarkerOrigin::Recovery(first) };
    if write_markers(shard, vec![(id, write)]).await != [Ok(())] {
        return Some(question);
    }
    warning!(
        "Restored a lost transaction marker from the coordinator's decision.",
        partition = name,
        producer_id = producer.id.0,
        first_offset = first,
        committed = commit
    );
    None
}
