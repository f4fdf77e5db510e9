//! Transactions on their shard: the state of `__transaction_state`, the markers that end them, and
//! the coordinator's word on what a producer may write.

use crate::cluster::peers;
use crate::coordinators::groups::GroupLog;
use crate::coordinators::state_log::{self, Here, Machine, Records, StateLog, Written};
use crate::partitions::hosted_partition::Writer;
use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::Shard;
use crate::shard::verification::Verifications;
use config::logging::{event, warning};
use coordinator::{ClientVersion, Ending, Now, TransactionCoordinator, TransactionEffects};
use metadata::topic_settings::TRANSACTIONS_TOPIC;
use model::{BrokerId, ErrorCode, LeaderEpoch, Marker, Producer, ProducerId, TopicPartition};
use partition::VerificationGuard;
use runtime::notify::Notify;
use runtime::turns::Turns;
use runtime::{clock, timer};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use wire::WireError;
use wire::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction, WritableTxnMarker, WritableTxnMarkerTopic,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

/// The transactional ids of one partition of `__transaction_state`.
pub(crate) type TransactionLog = StateLog<TransactionCoordinator>;

/// Markers that could not be written are tried again after so long.
const RETRY: Duration = Duration::from_millis(200);
/// The versions that are spoken with other brokers.
const MARKERS_VERSION: i16 = 2;
const PROOFS_VERSION: i16 = 5;
/// A marker that other replicas are to have is committed within so long, or tried again: sooner than `peers::ask` gives up.
const COMMITTED_WITHIN: Duration = Duration::from_millis(2_500);
/// So long a client that ends its transaction is kept waiting for the markers; what it does next
/// finds them there then. Its outcome is decided before, whatever happens.
const MARKERS_WITHIN: Duration = Duration::from_secs(2);
/// Ids that were not used for long are looked for so often.
const EXPIRE_EVERY: Duration = Duration::from_secs(600);
/// Coordinator epochs per start and log: one each time the log is read.
const EPOCHS_PER_START: i32 = 4096;

/// The epoch of the coordinator that takes a log over for the `loads`th time in this start: larger than
/// that of any before it. A log that is read too often has the same epoch again, rather than one of the
/// next start.
fn coordinator_epoch(start: LeaderEpoch, loads: i32) -> i32 {
    start.0.min(i32::MAX / EPOCHS_PER_START - 1) * EPOCHS_PER_START
        + loads.min(EPOCHS_PER_START - 1)
}

/// The largest epoch of a coordinator in this start of a node that is alone.
pub(crate) fn last_coordinator_epoch(start: LeaderEpoch) -> i32 {
    coordinator_epoch(start, EPOCHS_PER_START)
}

/// Whoever ended a transaction and waits for its markers.
#[derive(Default)]
pub(crate) struct Ended {
    completed: Notify,
    /// By transactional id: markers from before the state was read anew may be under way still.
    telling: Rc<Turns<String>>,
}

impl Machine for TransactionCoordinator {
    const TOPIC: &'static str = TRANSACTIONS_TOPIC;
    const WHAT: &'static str = "transactions";
    type Effects = Vec<Ending>;
    type EmbeddedController = Ended;

    fn begin(shard: &Shard, epoch: LeaderEpoch, loads: i32) -> Self {
        // In a cluster it is the leader's, as other brokers have it.
        let is_member = shard.node.is_member();
        let epoch = if is_member { epoch.0 } else { coordinator_epoch(epoch, loads) };
        Self::new(shard.node.config.transactions.clone(), epoch).read_again(loads)
    }

    fn partitions(shard: &Shard) -> i32 {
        shard.node.config.transactions_partitions
    }

    fn replay(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        _: Option<ProducerId>,
    ) -> Result<(), WireError> {
        Self::replay(self, key, value)
    }

    fn on_marker(&mut self, _: Marker) {}

    fn on_loaded(&mut self, _: Here<'_>, now: Now) {
        Self::on_loaded(self, now);
    }

    fn count(&self) -> usize {
        Self::count(self)
    }

    fn next_deadline(&self) -> Option<u64> {
        Self::next_deadline(self)
    }

    fn on_time(&mut self, here: Here<'_>, now: Now) {
        Self::on_time(self, now, || here.take_producer_id().ok());
    }

    fn take_effects(&mut self) -> (Records, Self::Effects) {
        let TransactionEffects { records, endings } = Self::take_effects(self);
        (Records { plain: records, ..Records::default() }, endings)
    }

    fn settle(log: &Rc<TransactionLog>, shard: &Rc<Shard>, endings: Vec<Ending>, at: Written) {
        for ending in endings {
            runtime::spawn(tell(Rc::clone(log), Rc::clone(shard), ending, at));
        }
    }

    /// What was decided before and not told everywhere is told now.
    fn on_reloaded(log: &Rc<TransactionLog>, shard: &Rc<Shard>) {
        let _ = log.step(shard, |_, _, _| ());
    }

    fn on_unloaded(log: &TransactionLog) {
        log.beside.completed.notify();
    }
}

/// Tells every partition how a transaction ended, once that is durable, and records that it is done.
/// If the state is thrown away meanwhile, it is told again when the state has been read.
async fn tell(log: Rc<TransactionLog>, shard: Rc<Shard>, ending: Ending, decided: Written) {
    if log.until_durable(decided).await.is_err() {
        return;
    }
    let turn = log.beside.telling.take(ending.transactional_id.clone());
    turn.come().await;
    let mut left = ending.partitions.clone();
    loop {
        // Whoever read the state anew tells it from then on.
        let is_current = log.is_loaded() && log.peek(|c| c.is_current(&ending));
        if !is_current || log.hosted().is_closing() || shard.stopping.get() {
            return;
        }
        left = mark_all(&shard, &ending, left).await;
        if left.is_empty() {
            break;
        }
        log.hosted().complain(&event!(
            "Failed to write transaction markers; retrying.",
            transactional_id = ending.transactional_id,
            remaining_partitions = left.len()
        ));
        timer::sleep(RETRY).await;
    }
    // Nobody waits for this record: what comes after it in the log is durable only with it, and a stop
    // before that tells the ending once more. An error throws the state away, which does so too.
    if log.is_loaded() {
        let _ = log.step(&shard, |_, coordinator, now| coordinator.complete(now, &ending));
    }
    log.beside.completed.notify();
}

/// Writes a marker to partitions; returns those where it is to be tried again.
async fn mark_all(
    shard: &Rc<Shard>,
    ending: &Ending,
    partitions: Vec<(String, i32)>,
) -> Vec<(String, i32)> {
    // A topic that is gone has nothing to end. Shards learn of a new one one after another, the first
    // before all others: only what it does not know is gone.
    let image = shard.call(0, |first| async move { first.image() }).await;
    let named = |(topic, index): &(String, i32)| {
        image.topic(topic).and_then(|topic| topic.partition(*index))
    };
    let known: Vec<_> = partitions.iter().filter_map(|p| Some((named(p)?, p.clone()))).collect();
    let mut elsewhere: BTreeMap<BrokerId, Vec<(String, i32)>> = BTreeMap::new();
    let mut here = Vec::new();
    for (id, partition) in known {
        match peers::leader_elsewhere(shard, id) {
            Some(leader) => elsewhere.entry(leader).or_default().push(partition),
            None => here.push((id, partition)),
        }
    }
    let known = here;
    let ids: Vec<TopicPartition> = known.iter().map(|(id, _)| *id).collect();
    // Another broker may have taken this coordinator's place, and have ended the transaction here already.
    let writer = match image.has_peers() && ending.transaction_version >= 2 {
        true => Writer::CoordinatorWithNewEpoch,
        false => Writer::Coordinator,
    };
    let mut left = Vec::new();
    for ((_, partition), result) in
        known.into_iter().zip(mark(shard, (ending.marker, ending.decided_ms), ids, writer).await)
    {
        match result {
            Ok(()) => {}
            Err(error) if is_marked(error) => {}
            Err(_) => left.push(partition),
        }
    }
    for (leader, partitions) in elsewhere {
        left.extend(mark_at(shard, leader, ending, partitions).await);
    }
    left
}

/// Has another broker write a marker; returns the partitions where it is to be tried again.
async fn mark_at(
    shard: &Rc<Shard>,
    leader: BrokerId,
    ending: &Ending,
    partitions: Vec<(String, i32)>,
) -> Vec<(String, i32)> {
    let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for (topic, index) in &partitions {
        topics.entry(topic.clone()).or_default().push(*index);
    }
    let topic = |(name, partition_indexes)| WritableTxnMarkerTopic { name, partition_indexes };
    let marker = ending.marker;
    let marker = WritableTxnMarker {
        producer_id: marker.producer.id.0,
        producer_epoch: marker.producer.epoch,
        transaction_result: marker.commit,
        topics: topics.into_iter().map(topic).collect(),
        coordinator_epoch: marker.coordinator_epoch,
        transaction_version: ending.transaction_version,
        decided_ms: ending.decided_ms,
    };
    let request = WriteTxnMarkersRequest { markers: vec![marker] };
    let answer: Result<WriteTxnMarkersResponse, _> =
        peers::ask(shard, leader, &request, MARKERS_VERSION).await;
    let Ok(answer) = answer else { return partitions };
    let told = answer.markers.iter().flat_map(|marker| &marker.topics);
    let done: BTreeSet<(&str, i32)> = told
        .flat_map(|topic| topic.partitions.iter().map(|one| (topic.name.as_str(), one)))
        .filter(|(_, one)| is_marked(ErrorCode::from_code(one.error_code)))
        .map(|(topic, one)| (topic, one.partition_index))
        .collect();
    let is_left = |(topic, index): &(String, i32)| !done.contains(&(topic.as_str(), *index));
    partitions.iter().filter(|partition| is_left(partition)).cloned().collect()
}

/// Whether there is nothing left to do: it is written, or whoever has a newer epoch has ended it already.
fn is_marked(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::None | ErrorCode::InvalidProducerEpoch | ErrorCode::TransactionCoordinatorFenced
    )
}

/// Writes a marker with the time of its decision to partitions on any shard. Returns the results in
/// the same order, once they are durable.
pub(crate) async fn mark(
    shard: &Rc<Shard>,
    marker: (Marker, i64),
    partitions: Vec<TopicPartition>,
    writer: Writer,
) -> Vec<Result<(), ErrorCode>> {
    let _route = shard.routes.enter(Traffic::Call, Scope::Partitions(partitions.clone())).await;
    let owners = shard.mailbox.shards();
    let theirs = |owner| -> Vec<TopicPartition> {
        partitions.iter().copied().filter(|id| shard.owner_of(*id) == owner).collect()
    };
    let results: RefCell<BTreeMap<TopicPartition, Result<(), ErrorCode>>> = RefCell::default();
    let tell = |owner| {
        let (ids, results) = (theirs(owner), &results);
        async move {
            if !ids.is_empty() {
                let found =
                    shard.call(owner, move |there| mark_here(there, marker, ids, writer)).await;
                results.borrow_mut().extend(found);
            }
        }
    };
    runtime::all((0..owners).map(tell).collect()).await;
    let results = results.into_inner();
    partitions.iter().map(|id| results[id]).collect()
}

async fn mark_here(
    shard: Rc<Shard>,
    marker: (Marker, i64),
    partitions: Vec<TopicPartition>,
    writer: Writer,
) -> Vec<(TopicPartition, Result<(), ErrorCode>)> {
    // All are appended before one is waited for: one sync for all.
    let (mut begun, mut groups, mut results) = (Vec::new(), Vec::new(), Vec::new());
    for id in partitions {
        if let Some(log) = shard.follower::<GroupLog>(id) {
            groups.push((id, log));
            continue;
        }
        let Some(hosted) = shard.hosted(id) else {
            results.push((id, Err(shard.why_absent(id))));
            continue;
        };
        match hosted.append_marker(&shard, (&marker.0, marker.1), writer) {
            Ok(end) => begun.push((id, hosted.failures(), hosted, end)),
            Err(error) => results.push((id, Err(error))),
        }
    }
    // Too few may be in sync from now on, for any time: the other partitions of a request are not to wait with this one.
    let deadline = shard.image().has_peers().then(|| clock::now() + COMMITTED_WITHIN);
    let in_time = |result: Option<_>| result.unwrap_or(Err(ErrorCode::RequestTimedOut));
    for (id, log) in groups {
        let marked = timer::before(deadline, log.mark(&shard, marker, writer));
        results.push((id, in_time(marked.await)));
    }
    for (id, failures, hosted, end) in begun {
        let committed = timer::before(deadline, hosted.until_committed(end, failures));
        results.push((id, in_time(committed.await)));
    }
    results
}

/// Waits until every partition has the markers of an ending, but not for ever.
pub(crate) async fn until_told(log: &TransactionLog, id: &str) {
    let deadline = clock::now() + MARKERS_WITHIN;
    let over = || (!log.is_loaded() || !log.peek(|c| c.is_ending(id))).then_some(());
    timer::before(Some(deadline), log.beside.completed.until(over)).await;
}

/// One step of a transactional id's coordinator; returns once all it rests on is durable.
async fn step_at<T: Send + 'static>(
    shard: &Rc<Shard>,
    id: &str,
    step: impl FnOnce(Here<'_>, &mut TransactionCoordinator, Now) -> T + Send + 'static,
) -> Result<T, ErrorCode> {
    state_log::step_at(shard, id, step).await
}

/// PRODUCER_FENCED, to clients that know it; the others know an older word for it.
pub(crate) fn fenced_since(since: i16, version: i16, error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced if version < since => ErrorCode::InvalidProducerEpoch,
        other => other,
    }
}

/// A partition that a producer writes to in its transaction.
#[derive(Clone)]
pub(crate) struct Target {
    /// Its place in the request.
    pub(crate) index: u32,
    pub(crate) id: TopicPartition,
    pub(crate) producer: Producer,
}

/// Asks the coordinator about those partitions in which the producer has no transaction open: with
/// `V2` they join it, with `V1` they must have joined it before (KIP-890).
pub(crate) async fn prove(
    shard: &Rc<Shard>,
    transactional_id: &str,
    written: Vec<Target>,
    version: ClientVersion,
) -> Verifications {
    let mut proofs = BTreeMap::new();
    let mut unknown = Vec::new();
    for owner in 0..shard.mailbox.shards() {
        let theirs: Vec<_> =
            written.iter().filter(|w| shard.owner_of(w.id) == owner).cloned().collect();
        if theirs.is_empty() {
            continue;
        }
        let begun = if owner == shard.id() {
            begin_proofs(shard, &theirs)
        } else {
            shard.call(owner, move |there| async move { begin_proofs(&there, &theirs) }).await
        };
        for (w, proof) in begun {
            match proof {
                Ok(proof) => unknown.push((w, proof)),
                Err(error) => drop(proofs.insert(w.index, Err(error))),
            }
        }
    }
    if unknown.is_empty() {
        return Verifications::new(proofs);
    }
    // The coordinator knows topics by their names.
    let image = shard.image();
    let named = |(w, _): &(Target, VerificationGuard)| {
        let topic = image.by_id.get(&w.id.topic_id).map(|topic| topic.name.to_string());
        (w.producer, (topic.unwrap_or_default(), w.id.partition.0))
    };
    let asked: Vec<(Producer, (String, i32))> = unknown.iter().map(named).collect();
    let answered = match coordinator_elsewhere(shard, transactional_id).await {
        Ok(Some(broker)) => {
            prove_at(shard, broker, transactional_id, &asked, version == ClientVersion::V1).await
        }
        Ok(None) => prove_here(shard, transactional_id, asked, version).await,
        Err(error) => Err(error),
    };
    let results = answered.unwrap_or_else(|error| vec![Err(error); unknown.len()]);
    for ((w, proof), result) in unknown.into_iter().zip(results) {
        proofs.insert(w.index, result.map(|()| proof).map_err(|error| for_writer(error, version)));
    }
    Verifications::new(proofs)
}

/// The broker that has the coordinator of a transactional id, if that is another one.
async fn coordinator_elsewhere(
    shard: &Rc<Shard>,
    transactional_id: &str,
) -> Result<Option<BrokerId>, ErrorCode> {
    if !shard.node.is_member() {
        return Ok(None);
    }
    let home = state_log::partition_for::<TransactionCoordinator>(shard, transactional_id).await?;
    Ok(peers::leader_elsewhere(shard, home))
}

type Asked = (Producer, (String, i32));

/// What the coordinator on another broker says: a result for each partition.
async fn prove_at(
    shard: &Rc<Shard>,
    broker: BrokerId,
    transactional_id: &str,
    asked: &[Asked],
    verify_only: bool,
) -> Result<Vec<Result<(), ErrorCode>>, ErrorCode> {
    let mut results: BTreeMap<(Producer, String, i32), ErrorCode> = BTreeMap::new();
    let producers: BTreeSet<Producer> = asked.iter().map(|(producer, _)| *producer).collect();
    for producer in producers {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (_, (topic, index)) in asked.iter().filter(|(other, _)| *other == producer) {
            topics.entry(topic).or_default().push(*index);
        }
        let topic = |(name, partitions): (&str, _)| AddPartitionsToTxnTopic {
            name: name.to_owned(),
            partitions,
        };
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: transactional_id.to_owned(),
            producer_id: producer.id.0,
            producer_epoch: producer.epoch,
            verify_only,
            topics: topics.into_iter().map(topic).collect(),
        };
        let request =
            AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() };
        let answer: Result<AddPartitionsToTxnResponse, _> =
            peers::ask(shard, broker, &request, PROOFS_VERSION).await;
        let answer = answer.map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
        if answer.error_code != 0 {
            return Err(ErrorCode::from_code(answer.error_code));
        }
        for topic in answer.transactions.iter().flat_map(|transaction| &transaction.topics) {
            for one in &topic.partitions {
                let key = (producer, topic.name.clone(), one.partition_index);
                results.insert(key, ErrorCode::from_code(one.error_code));
            }
        }
    }
    let result =
        |(producer, (topic, index)): &Asked| match results.get(&(*producer, topic.clone(), *index))
        {
            Some(ErrorCode::None) => Ok(()),
            Some(error) => Err(*error),
            None => Err(ErrorCode::CoordinatorNotAvailable),
        };
    Ok(asked.iter().map(result).collect())
}

async fn prove_here(
    shard: &Rc<Shard>,
    transactional_id: &str,
    asked: Vec<Asked>,
    version: ClientVersion,
) -> Result<Vec<Result<(), ErrorCode>>, ErrorCode> {
    let name = transactional_id.to_owned();
    step_at(shard, transactional_id, move |_, coordinator, now| {
        if version == ClientVersion::V1 {
            let verify = |(who, partition): &_| coordinator.verify(&name, *who, partition);
            return asked.iter().map(verify).collect::<Vec<_>>();
        }
        // One record for all partitions of a producer: and a request has only one.
        let mut joined: BTreeMap<Producer, Result<(), ErrorCode>> = BTreeMap::new();
        for (producer, _) in &asked {
            joined.entry(*producer).or_insert_with(|| {
                let own = asked.iter().filter(|(other, _)| other == producer);
                let partitions: Vec<_> = own.map(|(_, partition)| partition.clone()).collect();
                coordinator.add_partitions(now, &name, *producer, &partitions, version)
            });
        }
        asked.iter().map(|(producer, _)| joined[producer]).collect()
    })
    .await
}

/// The partitions in which the producer has no transaction open.
fn begin_proofs(
    shard: &Shard,
    written: &[Target],
) -> Vec<(Target, Result<VerificationGuard, ErrorCode>)> {
    let now_ms = clock::unix_ms();
    let begin = |w: &Target| {
        // Refused now: by the time of the append it may be led here, and would have no proof.
        let Some(hosted) = shard.hosted(w.id) else {
            return Some((w.clone(), Err(shard.why_absent(w.id))));
        };
        let mut producers = hosted.producers.borrow_mut();
        let is_open = producers.is_open(w.producer);
        (!is_open).then(|| (w.clone(), Ok(producers.begin_proof(w.producer.id, now_ms))))
    };
    written.iter().filter_map(begin).collect()
}

/// What a coordinator's refusal is to who writes: these clients know few errors here.
fn for_writer(error: ErrorCode, version: ClientVersion) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        // Who knows that word is told it by the handler.
        ErrorCode::TransactionAbortable => ErrorCode::InvalidTxnState,
        ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress => {
            ErrorCode::NotEnoughReplicas
        }
        ErrorCode::ConcurrentTransactions | ErrorCode::CoordinatorNotAvailable
            if version == ClientVersion::V1 =>
        {
            ErrorCode::NotEnoughReplicas
        }
        other => other,
    }
}

/// Reads every partition's transactions, and forgets what is old from time to time, for ever.
pub(crate) async fn look_after(shard: Rc<Shard>) {
    loop {
        for log in shard.followers::<TransactionLog>() {
            if let Err(error) = log.run(&shard, |_, coordinator, now| coordinator.expire(now)).await
            {
                warning!(
                    "Failed to expire transactional IDs.",
                    partition = log.hosted().name,
                    error = error.name()
                );
            }
        }
        // Not at a start: that is when producers send again, and when a clock is most likely wrong.
        timer::sleep(EXPIRE_EVERY).await;
        let before = clock::unix_ms().saturating_sub(shard.node.config.producer_id_expiration_ms);
        for hosted in shard.all_hosted() {
            hosted.producers.borrow_mut().expire(before);
        }
    }
}
