//! Connects the transaction coordinator to `__transaction_state`, writes transaction markers, and
//! verifies transactional writes (KIP-890).

use crate::cluster::peers;
use crate::coordinators::groups::GroupLog;
use crate::coordinators::state_log::{self, CommitPoint, Machine, Records, StateLog, StepContext};
use crate::partitions::hosted_partition::{HostedPartition, MarkerOrigin};
use crate::shard::lists::{CONCURRENT_COMMITS, overlap};
use crate::shard::shard::Shard;
use crate::shard::verification::Verifications;
use config::logging::{event, warning};
use coordinator::{ClientVersion, Now, PendingMarkers, TransactionCoordinator, TransactionEffects};
use metadata::topic_settings::TRANSACTIONS_TOPIC;
use model::{
    BrokerId, ErrorCode, LeaderEpoch, Marker, Offset, Producer, ProducerId, TopicPartition,
};
use partition::VerificationGuard;
use runtime::notify::Notify;
use runtime::turns::Turns;
use runtime::{Slice, clock, timer};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use wire::WireError;
use wire::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction, WritableTxnMarker, WritableTxnMarkerTopic,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

/// The transaction coordinator of one partition of `__transaction_state`.
pub(crate) type TransactionLog = StateLog<TransactionCoordinator>;

/// The backoff after a failed marker write.
const RETRY: Duration = Duration::from_millis(200);
/// The highest versions of WriteTxnMarkers and AddPartitionsToTxn that are sent to other brokers.
const MARKERS_VERSION: i16 = 2;
const VERIFICATION_VERSION: i16 = 5;
/// The time within which a replicated marker must commit before it is retried. It is shorter than
/// the timeout of `peers::send`.
const MARKER_COMMIT_TIMEOUT: Duration = Duration::from_millis(2_500);
/// The time for which EndTxn waits for the markers, so that the client's next request finds them.
/// The outcome is already durable, whether or not they arrive in time.
const END_TXN_WAIT: Duration = Duration::from_secs(2);
/// The time for which a completion record waits to share the fsync of the next record.
const COMPLETION_LINGER: Duration = Duration::from_millis(50);
/// The time for which a producer's write or marker waits while its transaction is doubted. It then
/// gets a retriable error.
const DOUBT_WAIT: Duration = Duration::from_millis(500);
/// The interval at which idle transactional IDs and producer IDs are expired.
const EXPIRATION_INTERVAL: Duration = Duration::from_secs(600);
/// The number of transaction coordinator epochs that each start of a standalone broker reserves.
/// Every load of a coordinator's state uses one.
const EPOCHS_PER_START: i32 = 4096;

/// A standalone broker's coordinator epoch for the `loads`th load since its start. It exceeds all
/// earlier epochs. After too many loads the last epoch repeats, so that it stays below those of the
/// next start.
fn coordinator_epoch(start: LeaderEpoch, loads: i32) -> i32 {
    start.0.min(i32::MAX / EPOCHS_PER_START - 1) * EPOCHS_PER_START
        + loads.min(EPOCHS_PER_START - 1)
}

/// The highest coordinator epoch that a standalone broker can use during this start.
pub(crate) fn last_coordinator_epoch(start: LeaderEpoch) -> i32 {
    coordinator_epoch(start, EPOCHS_PER_START)
}

/// The state that the tasks which write markers share with the requests that wait for them.
#[derive(Default)]
pub(crate) struct MarkerWrites {
    completed: Notify,
    /// The number of completed transactions.
    completions: Cell<u64>,
    /// Serializes marker writes by transactional ID, because a write from before a reload may still
    /// be in progress.
    turns: Rc<Turns<String>>,
}

impl Machine for TransactionCoordinator {
    const TOPIC: &'static str = TRANSACTIONS_TOPIC;
    const NAME: &'static str = "transactions";
    type Effects = Vec<PendingMarkers>;
    type Transient = MarkerWrites;

    fn empty(shard: &Shard, epoch: LeaderEpoch, loads: i32) -> Self {
        // In a cluster the coordinator epoch is the leader epoch, as on the other brokers.
        let is_member = shard.node.is_in_cluster();
        let epoch = if is_member { epoch.0 } else { coordinator_epoch(epoch, loads) };
        Self::new(shard.node.config.transactions.clone(), epoch).with_load_generation(loads)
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

    fn on_lost_records(&mut self) {
        Self::on_lost_records(self);
    }

    fn on_loaded(&mut self, _: StepContext<'_>, now: Now) {
        Self::on_loaded(self, now);
    }

    fn count(&self) -> usize {
        Self::count(self)
    }

    fn next_deadline(&self) -> Option<u64> {
        Self::next_deadline(self)
    }

    fn on_time(&mut self, here: StepContext<'_>, now: Now) {
        Self::on_time(self, now, || here.take_producer_id().ok());
    }

    fn take_effects(&mut self) -> (Records, Self::Effects) {
        let TransactionEffects { records, pending_markers: endings } = Self::take_effects(self);
        (Records { plain: records, ..Records::default() }, endings)
    }

    fn apply_effects(
        log: &Rc<TransactionLog>,
        shard: &Rc<Shard>,
        endings: Vec<PendingMarkers>,
        at: CommitPoint,
    ) {
        for ending in endings {
            runtime::spawn(complete_transaction(Rc::clone(log), Rc::clone(shard), ending, at));
        }
    }

    /// After a load, resumes the marker writes of transactions that are decided but not complete.
    /// It runs an empty operation on the coordinator, which starts the pending effects.
    fn on_reloaded(log: &Rc<TransactionLog>, shard: &Rc<Shard>) {
        let _ = log.step(shard, |_, _, _| ());
    }

    fn on_unloaded(log: &TransactionLog) {
        log.transient.completed.notify();
    }
}

/// Writes a transaction's markers once its outcome is committed, and then appends the completion
/// record. If the state is discarded meanwhile, the reload sends the markers again.
async fn complete_transaction(
    log: Rc<TransactionLog>,
    shard: Rc<Shard>,
    ending: PendingMarkers,
    decided: CommitPoint,
) {
    if log.until_committed(decided).await.is_err() {
        return;
    }
    let turn = log.transient.turns.take(ending.transactional_id.clone());
    turn.wait().await;
    let mut left = ending.partitions.clone();
    loop {
        // After a reload, a new task takes over the markers.
        let is_current = log.is_loaded() && log.peek(|c| c.is_current(&ending));
        if !is_current || log.hosted().is_closing() || shard.is_stopping() {
            return;
        }
        left = write_all_markers(&shard, &ending, left).await;
        if left.is_empty() {
            break;
        }
        log.hosted().warn_limited(&event!(
            "Failed to write transaction markers; retrying.",
            transactional_id = ending.transactional_id,
            remaining_partitions = left.len()
        ));
        timer::sleep(RETRY).await;
    }
    // No later record can be durable without the completion record. If it is lost, the state is
    // reloaded and the markers are sent again.
    if log.is_loaded() {
        log.defer(|coordinator, now| coordinator.complete(now, &ending));
        append_completion_later(&log, shard);
    }
    log.transient.completed.notify();
}

/// Appends the deferred completion records after `COMPLETION_LINGER`, if no other step has. A later
/// completion takes over this duty.
fn append_completion_later(log: &Rc<TransactionLog>, shard: Rc<Shard>) {
    let number = log.transient.completions.get() + 1;
    log.transient.completions.set(number);
    // A strong reference would delay a move of the partition to another shard.
    let log = Rc::downgrade(log);
    runtime::spawn(async move {
        timer::sleep(COMPLETION_LINGER).await;
        if let Some(log) = log.upgrade()
            && log.transient.completions.get() == number
            && log.is_loaded()
        {
            let _ = log.step(&shard, |_, _, _| ());
        }
    });
}

/// Writes the marker to local and remote partitions, and returns those that need a retry.
async fn write_all_markers(
    shard: &Rc<Shard>,
    ending: &PendingMarkers,
    partitions: Vec<(String, i32)>,
) -> Vec<(String, i32)> {
    // A deleted topic needs no marker. Shard 0 learns of a new topic before the other shards, so
    // only its image can show that a topic is deleted.
    let image = shard.call(0, |first| async move { first.image() }).await;
    let named = |(topic, index): &(String, i32)| {
        image.topic(topic).and_then(|topic| topic.partition(*index))
    };
    let known: Vec<_> = partitions.iter().filter_map(|p| Some((named(p)?, p.clone()))).collect();
    let mut elsewhere: BTreeMap<BrokerId, Vec<(String, i32)>> = BTreeMap::new();
    let mut here = Vec::new();
    for (id, partition) in known {
        match peers::remote_leader(shard, id) {
            Some(leader) => elsewhere.entry(leader).or_default().push(partition),
            None => here.push((id, partition)),
        }
    }
    let known = here;
    // Another broker may have taken over as coordinator, and may already have written this marker
    // here.
    let writer = match image.has_peers() && ending.transaction_version >= 2 {
        true => MarkerOrigin::CoordinatorWithNewEpoch,
        false => MarkerOrigin::Coordinator,
    };
    let write = MarkerWrite { marker: ending.marker, decided_ms: ending.decided_ms, writer };
    let writes = known.iter().map(|(id, _)| (*id, write)).collect();
    let mut left = Vec::new();
    for ((_, partition), result) in known.into_iter().zip(write_markers(shard, writes).await) {
        match result {
            Ok(()) => {}
            Err(error) if is_marker_done(error) => {}
            Err(_) => left.push(partition),
        }
    }
    for (leader, partitions) in elsewhere {
        left.extend(send_markers(shard, leader, ending, partitions).await);
    }
    left
}

/// Sends WriteTxnMarkers to another broker, and returns the partitions that need a retry.
async fn send_markers(
    shard: &Rc<Shard>,
    leader: BrokerId,
    ending: &PendingMarkers,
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
    let response: Result<WriteTxnMarkersResponse, _> =
        peers::send(shard, leader, &request, MARKERS_VERSION).await;
    let Ok(response) = response else { return partitions };
    let results = response.markers.iter().flat_map(|marker| &marker.topics);
    let done: BTreeSet<(&str, i32)> = results
        .flat_map(|topic| topic.partitions.iter().map(|one| (topic.name.as_str(), one)))
        .filter(|(_, one)| is_marker_done(ErrorCode::from_code(one.error_code)))
        .map(|(topic, one)| (topic, one.partition_index))
        .collect();
    let is_left = |(topic, index): &(String, i32)| !done.contains(&(topic.as_str(), *index));
    partitions.iter().filter(|partition| is_left(partition)).cloned().collect()
}

/// Whether a marker needs no retry: it is written, or a newer producer or coordinator epoch has
/// superseded it.
fn is_marker_done(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::None | ErrorCode::InvalidProducerEpoch | ErrorCode::TransactionCoordinatorFenced
    )
}

/// A transaction marker that is to be written, with the time of its decision.
#[derive(Clone, Copy)]
pub(crate) struct MarkerWrite {
    pub(crate) marker: Marker,
    pub(crate) decided_ms: i64,
    pub(crate) writer: MarkerOrigin,
}

/// Writes markers to partitions on any shard. Returns the results in the same order, once they are
/// durable.
pub(crate) async fn write_markers(
    shard: &Rc<Shard>,
    writes: Vec<(TopicPartition, MarkerWrite)>,
) -> Vec<Result<(), ErrorCode>> {
    shard.call_owners(writes, write_owned_markers).await
}

/// Waits while `admit` rejects something for one of the partitions because of a doubt, which
/// usually ends sooner than a retry would arrive.
async fn until_admitted<T: Copy>(
    shard: &Shard,
    targets: impl Iterator<Item = (TopicPartition, T)>,
    admit: impl Fn(&HostedPartition, T) -> Result<(), ErrorCode>,
) {
    let deadline = clock::now() + DOUBT_WAIT;
    for (id, what) in targets {
        while shard.hosted(id).is_some_and(|it| admit(&it, what).is_err_and(|e| e.is_retriable()))
            && clock::now() < deadline
        {
            timer::sleep(DOUBT_WAIT / 50).await;
        }
    }
}

/// The progress of a marker before its commit.
enum BegunMarker {
    Done(Result<(), ErrorCode>),
    /// The group coordinator appends this marker once its state is loaded.
    ForGroups(Rc<GroupLog>, MarkerWrite),
    Appended {
        hosted: Rc<HostedPartition>,
        end: Offset,
        failures: u64,
    },
}

async fn write_owned_markers(
    shard: Rc<Shard>,
    writes: Vec<(TopicPartition, MarkerWrite)>,
) -> Vec<Result<(), ErrorCode>> {
    let admit = |hosted: &HostedPartition, MarkerWrite { marker, writer, .. }| match writer {
        MarkerOrigin::Operator | MarkerOrigin::Recovery(_) => Ok(()),
        _ => hosted.admit_marker(&marker, writer),
    };
    until_admitted(&shard, writes.iter().copied(), admit).await;
    let begin = |id, write: MarkerWrite| {
        let hosted = shard.hosted(id);
        if hosted
            .as_ref()
            .is_some_and(|it| admit(it, write) == Err(ErrorCode::InvalidProducerEpoch))
        {
            // The marker is not for the undecided transaction, and the coordinator must get past it.
            return Ok(BegunMarker::Done(Ok(())));
        }
        if let Some(log) = shard.coordinator::<GroupLog>(id) {
            return Ok(BegunMarker::ForGroups(log, write));
        }
        let hosted = hosted.ok_or_else(|| shard.unavailable_error(id))?;
        let end = hosted.append_marker(&shard, (&write.marker, write.decided_ms), write.writer)?;
        Ok(BegunMarker::Appended { failures: hosted.failures(), hosted, end })
    };
    // The markers of data partitions are all appended before the first wait, so that they share one
    // fsync.
    let (mut begun, mut slice) = (Vec::new(), Slice::begin());
    for (id, write) in writes {
        begun.push(begin(id, write).unwrap_or_else(|error| BegunMarker::Done(Err(error))));
        slice.yield_if_over().await;
    }
    // A partition's ISR can stay too small indefinitely, and must not block the results of the
    // other partitions.
    let deadline = shard.image().has_peers().then(|| clock::now() + MARKER_COMMIT_TIMEOUT);
    let commit = async |begun| match begun {
        BegunMarker::Done(result) => result,
        BegunMarker::ForGroups(log, MarkerWrite { marker, decided_ms, writer }) => {
            log.write_marker(&shard, (marker, decided_ms), writer).await
        }
        BegunMarker::Appended { hosted, end, failures } => {
            hosted.until_committed(end, failures).await
        }
    };
    let in_time = async |begun| {
        timer::before(deadline, commit(begun)).await.unwrap_or(Err(ErrorCode::RequestTimedOut))
    };
    overlap(begun, CONCURRENT_COMMITS, in_time).await
}

/// Waits until the transaction's markers are written, for at most `END_TXN_WAIT`.
pub(crate) async fn until_markers_written(log: &TransactionLog, id: &str) {
    let deadline = clock::now() + END_TXN_WAIT;
    let over = || (!log.is_loaded() || !log.peek(|c| c.is_ending(id))).then_some(());
    timer::before(Some(deadline), log.transient.completed.until(over)).await;
}

/// Runs `step` on the transactional ID's coordinator. Returns once its records and all earlier ones
/// are committed.
async fn step_at<T: Send + 'static>(
    shard: &Rc<Shard>,
    id: &str,
    step: impl FnOnce(StepContext<'_>, &mut TransactionCoordinator, Now) -> T + Send + 'static,
) -> Result<T, ErrorCode> {
    state_log::step_at(shard, id, step).await
}

/// Replaces PRODUCER_FENCED with INVALID_PRODUCER_EPOCH for request versions below `since`.
pub(crate) fn fenced_since(since: i16, version: i16, error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced if version < since => ErrorCode::InvalidProducerEpoch,
        other => other,
    }
}

/// A partition that a producer writes to in its transaction.
#[derive(Clone)]
pub(crate) struct Target {
    /// The partition's index in the request.
    pub(crate) index: u32,
    pub(crate) id: TopicPartition,
    pub(crate) producer: Producer,
}

/// Verifies with the coordinator each partition in which the producer has no open transaction
/// (KIP-890). With `V2` the coordinator adds the partition to the transaction; with `V1` the client
/// must have added it.
pub(crate) async fn verify(
    shard: &Rc<Shard>,
    transactional_id: &str,
    written: Vec<Target>,
    version: ClientVersion,
) -> Verifications {
    let mut verifications = BTreeMap::new();
    let mut unverified = Vec::new();
    for owner in 0..shard.mailbox.shards() {
        let theirs: Vec<_> =
            written.iter().filter(|w| shard.owner_of(w.id) == owner).cloned().collect();
        if theirs.is_empty() {
            continue;
        }
        let begun = if owner == shard.id() {
            take_guards(shard, &theirs).await
        } else {
            shard.call(owner, move |there| async move { take_guards(&there, &theirs).await }).await
        };
        for (w, guard) in begun {
            match guard {
                Ok(guard) => unverified.push((w, guard)),
                Err(error) => drop(verifications.insert(w.index, Err(error))),
            }
        }
    }
    if unverified.is_empty() {
        return Verifications::new(verifications);
    }
    // The coordinator identifies topics by name.
    let image = shard.image();
    let named = |(w, _): &(Target, VerificationGuard)| {
        let topic = image.by_id.get(&w.id.topic_id).map(|topic| topic.name.to_string());
        (w.producer, (topic.unwrap_or_default(), w.id.partition.0))
    };
    let partitions: Vec<(Producer, (String, i32))> = unverified.iter().map(named).collect();
    let answered = match remote_coordinator(shard, transactional_id).await {
        Ok(Some(broker)) => {
            verify_remotely(
                shard,
                broker,
                transactional_id,
                &partitions,
                version == ClientVersion::V1,
            )
            .await
        }
        Ok(None) => verify_locally(shard, transactional_id, partitions, version).await,
        Err(error) => Err(error),
    };
    let results = answered.unwrap_or_else(|error| vec![Err(error); unverified.len()]);
    for ((w, guard), result) in unverified.into_iter().zip(results) {
        verifications.insert(
            w.index,
            result.map(|()| guard).map_err(|error| error_for_writer(error, version)),
        );
    }
    Verifications::new(verifications)
}

/// The broker that coordinates a transactional ID, unless it is this broker.
async fn remote_coordinator(
    shard: &Rc<Shard>,
    transactional_id: &str,
) -> Result<Option<BrokerId>, ErrorCode> {
    if !shard.node.is_in_cluster() {
        return Ok(None);
    }
    let home = state_log::partition_for::<TransactionCoordinator>(shard, transactional_id).await?;
    Ok(peers::remote_leader(shard, home))
}

type ProducerPartition = (Producer, (String, i32));

/// Sends AddPartitionsToTxn to the coordinator on another broker, and returns a result for each
/// partition.
async fn verify_remotely(
    shard: &Rc<Shard>,
    broker: BrokerId,
    transactional_id: &str,
    requested: &[ProducerPartition],
    verify_only: bool,
) -> Result<Vec<Result<(), ErrorCode>>, ErrorCode> {
    let mut results: BTreeMap<(Producer, String, i32), ErrorCode> = BTreeMap::new();
    let producers: BTreeSet<Producer> = requested.iter().map(|(producer, _)| *producer).collect();
    for producer in producers {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (_, (topic, index)) in requested.iter().filter(|(other, _)| *other == producer) {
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
        let response: Result<AddPartitionsToTxnResponse, _> =
            peers::send(shard, broker, &request, VERIFICATION_VERSION).await;
        let response = response.map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
        if response.error_code != 0 {
            return Err(ErrorCode::from_code(response.error_code));
        }
        for topic in response.transactions.iter().flat_map(|transaction| &transaction.topics) {
            for one in &topic.partitions {
                let key = (producer, topic.name.clone(), one.partition_index);
                results.insert(key, ErrorCode::from_code(one.error_code));
            }
        }
    }
    let result = |(producer, (topic, index)): &ProducerPartition| match results.get(&(
        *producer,
        topic.clone(),
        *index,
    )) {
        Some(ErrorCode::None) => Ok(()),
        Some(error) => Err(*error),
        None => Err(ErrorCode::CoordinatorNotAvailable),
    };
    Ok(requested.iter().map(result).collect())
}

async fn verify_locally(
    shard: &Rc<Shard>,
    transactional_id: &str,
    requested: Vec<ProducerPartition>,
    version: ClientVersion,
) -> Result<Vec<Result<(), ErrorCode>>, ErrorCode> {
    let name = transactional_id.to_owned();
    step_at(shard, transactional_id, move |_, coordinator, now| {
        if version == ClientVersion::V1 {
            let verify = |(who, partition): &_| coordinator.verify(&name, *who, partition);
            return requested.iter().map(verify).collect::<Vec<_>>();
        }
        // One record adds all partitions of a producer. A request normally has a single producer.
        let mut joined: BTreeMap<Producer, Result<(), ErrorCode>> = BTreeMap::new();
        for (producer, _) in &requested {
            joined.entry(*producer).or_insert_with(|| {
                let own = requested.iter().filter(|(other, _)| other == producer);
                let partitions: Vec<_> = own.map(|(_, partition)| partition.clone()).collect();
                coordinator.add_partitions(now, &name, *producer, &partitions, version)
            });
        }
        requested.iter().map(|(producer, _)| joined[producer]).collect()
    })
    .await
}

/// Takes a verification guard for each partition in which the producer has no open transaction.
async fn take_guards(
    shard: &Shard,
    written: &[Target],
) -> Vec<(Target, Result<VerificationGuard, ErrorCode>)> {
    let admit = |hosted: &HostedPartition, id| hosted.producers.doubts.admit(id);
    until_admitted(shard, written.iter().map(|w| (w.id, w.producer.id)), admit).await;
    let now_ms = clock::unix_ms();
    let begin = |w: &Target| {
        // The partition is rejected now. This broker may lead it by the time of the append, which
        // would then be unverified.
        let Some(hosted) = shard.hosted(w.id) else {
            return Some((w.clone(), Err(shard.unavailable_error(w.id))));
        };
        if let Err(error) = admit(&hosted, w.producer.id) {
            hosted.rejections.note(Some(w.producer.id), error);
            return Some((w.clone(), Err(error)));
        }
        let mut producers = hosted.producers.borrow_mut();
        let is_open = producers.is_open(w.producer);
        (!is_open).then(|| (w.clone(), Ok(producers.begin_verification(w.producer.id, now_ms))))
    };
    written.iter().filter_map(begin).collect()
}

/// Maps a coordinator error to one that clients understand in the response to a write.
fn error_for_writer(error: ErrorCode, version: ClientVersion) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        // The handler restores TRANSACTION_ABORTABLE for clients that understand it.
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

/// Loads this shard's transaction coordinators, and periodically expires transactional IDs and
/// producer IDs.
pub(crate) async fn run_maintenance(shard: Rc<Shard>) {
    loop {
        for log in shard.coordinators::<TransactionLog>() {
            if let Err(error) = log.run(&shard, |_, coordinator, now| coordinator.expire(now)).await
            {
                warning!(
                    "Failed to expire transactional IDs.",
                    partition = log.hosted().name,
                    error = error.name()
                );
            }
        }
        timer::sleep(EXPIRATION_INTERVAL).await;
        for hosted in shard.all_hosted() {
            hosted.producers.expire(shard.producer_expiration_ms());
        }
    }
}
