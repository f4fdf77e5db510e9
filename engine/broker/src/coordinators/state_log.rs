//! Runs a coordinator's state machine: loads it from an internal topic, appends its records, holds
//! each response until they are committed, and fires its timers.
//!
//! Each partition of the topic has one `StateLog`, on the owning shard. If an append fails or is
//! lost, the state is discarded and reloaded from the log. Clients get an error that makes them
//! find the coordinator again.

use crate::metadata::topics;
use crate::observe::partition_log::with_remedy;
use crate::partitions::hosted_partition::{Host, HostedPartition, MarkerOrigin};
use crate::partitions::log_walk::walk;
use crate::shard::calls::{BoxedFuture, Erased};
use crate::shard::lists::{CONCURRENT_COMMITS, in_groups, unless_failed};
use crate::shard::shard::{ChangedTopics, CoordinatorState, Shard};
use config::logging::{error, event, info, warning, warning_of};
use coordinator::{LogRecord, Now, SharePartitionKey, legacy_partition_of_name, partition_of_name};
use metadata::changes::NewTopic;
use metadata::image::{MetadataImage, TopicImage};
use metadata::topic_settings::SHARE_STATES_TOPIC;
use model::{
    BatchBuilder, Compression, ErrorCode, LeaderEpoch, Marker, Offset, Producer, ProducerId,
    RecordBatch, TopicName, TopicPartition,
};
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::{Slice, timer};
use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::StorageError;
use wire::WireError;

/// A batch of coordinator records is closed once it reaches this size.
const BATCH_BYTES: usize = 256 * 1024;
/// The backoff after a failed load.
const RETRY: Duration = Duration::from_secs(5);
/// The time for which a request in a cluster waits for a loading coordinator. It is short because
/// later requests on the connection may address loaded coordinators.
const LOAD_WAIT: Duration = Duration::from_millis(200);
/// Kafka's `offsets.commit.timeout.ms`.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The records that one operation of a coordinator's state machine appends to its internal topic.
#[derive(Default)]
pub(crate) struct Records {
    pub(crate) plain: Vec<LogRecord>,
    /// Records in a producer's transaction, which the caller has verified.
    pub(crate) transactional: Vec<(Producer, LogRecord)>,
}

/// A coordinator state machine, whose state derives from the records of an internal topic.
pub(crate) trait Machine: Sized + 'static {
    /// The name of the internal topic.
    const TOPIC: &'static str;
    /// The name of the state in log lines.
    const NAME: &'static str;
    /// The effects of one operation on the state machine, such as delayed responses, other than its
    /// records. They must not become visible before the records are committed.
    type Effects;
    /// In-memory state that is not derived from the log, and that survives a reload.
    type Transient: Default;

    /// Creates an empty state machine for the `loads`th load of a log that this broker leads in
    /// `epoch`.
    fn empty(shard: &Shard, epoch: LeaderEpoch, loads: i32) -> Self;
    /// The number of partitions with which the internal topic is created.
    fn partitions(shard: &Shard) -> i32;
    /// Applies a record from the log. `in_transaction` is its producer, if the record is
    /// transactional.
    fn replay(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        in_transaction: Option<ProducerId>,
    ) -> Result<(), WireError>;
    /// Applies a transaction marker.
    fn on_marker(&mut self, marker: Marker);
    /// Called during a load for a gap that `weir repair` has left in place of records.
    fn on_lost_records(&mut self) {}
    fn on_loaded(&mut self, here: StepContext<'_>, now: Now);
    /// The number of entries in the state.
    fn count(&self) -> usize;
    fn next_deadline(&self) -> Option<u64>;
    fn on_time(&mut self, here: StepContext<'_>, now: Now);
    fn take_effects(&mut self) -> (Records, Self::Effects);
    /// Starts the effects of one operation on the state machine, such as delayed responses or
    /// marker writes. They must wait until the log is committed up to `at`.
    fn apply_effects(
        log: &Rc<StateLog<Self>>,
        shard: &Rc<Shard>,
        effects: Self::Effects,
        at: CommitPoint,
    );
    /// Called after each successful load.
    fn on_reloaded(log: &Rc<StateLog<Self>>, shard: &Rc<Shard>);
    /// Called when topics are created, deleted or given more partitions.
    fn on_topics(_: &Rc<StateLog<Self>>, _: &Rc<Shard>, _: &ChangedTopics<'_>) {}
    /// Called when the state is discarded.
    fn on_unloaded(log: &StateLog<Self>);
}

/// Gives an operation on a coordinator's state machine access to its shard's metadata and producer
/// IDs.
#[derive(Clone, Copy)]
pub(crate) struct StepContext<'a>(&'a Shard);

impl StepContext<'_> {
    /// This shard's current metadata image.
    pub(crate) fn image(self) -> Arc<MetadataImage> {
        self.0.image()
    }

    /// Allocates an unused producer ID.
    ///
    /// # Errors
    /// No ID is available.
    pub(crate) fn take_producer_id(self) -> Result<ProducerId, ErrorCode> {
        self.0.take_producer_id()
    }
}

/// Whether the coordinator's state has been loaded from its log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LoadState {
    Unloaded { retry_at: Nanos },
    Loading,
    Loaded,
}

/// The log end offset after a coordinator's operation, and the partition's count of failed flushes
/// and ended leaderships at that time. The operation's responses wait until this offset is
/// committed, and fail if the count changes first.
#[derive(Clone, Copy)]
pub(crate) struct CommitPoint {
    end: Offset,
    failures: u64,
}

/// One partition of an internal topic with its coordinator state, for one period of leadership. The
/// state includes uncommitted records, so responses must wait for the commit.
pub(crate) struct StateLog<M: Machine> {
    hosted: Rc<HostedPartition>,
    state: Cell<LoadState>,
    machine: RefCell<M>,
    pub(crate) transient: M::Transient,
    /// Notified when the load state or the next deadline changes.
    changed: Notify,
    /// The number of loads that have started.
    loads: Cell<i32>,
    /// The partition's count of failed flushes and ended leaderships (`hosted.failures()`) at the
    /// start of the last load. If the count has changed since, the log may have lost records that
    /// the state includes.
    failures: Cell<u64>,
    /// The deadline for which the timer task is waiting.
    armed_for: Cell<Option<u64>>,
    timer_runs: Cell<bool>,
    /// Whether the last load met corruption, whose repair ends the backoff.
    awaits_repair: Cell<bool>,
    /// The partition's local leadership counter (`hosted.term()`) when this `StateLog` was created.
    /// If the counter has changed since, this leadership has ended.
    term: u64,
    builder: RefCell<BatchBuilder>,
}

pub(crate) fn now() -> Now {
    Now { ms: clock::now().0 / 1_000_000, unix_ms: clock::unix_ms() }
}

/// The segment size of internal topics. Loading a partition reads at most a few segments that are
/// not yet compacted. It must not be 16777216: a broker of data format 5 in the same cluster takes
/// that size as a sign that keys map to partitions by the older rule, which differs from Kafka's.
const SEGMENT_BYTES: &str = "16781312";

/// The partition of the machine's internal topic for a key. Creates the topic if necessary.
pub(crate) async fn partition_for<M: Machine>(
    shard: &Rc<Shard>,
    name: &str,
) -> Result<TopicPartition, ErrorCode> {
    ensure_topic::<M>(shard).await?;
    known_partition_for::<M>(shard, name).ok_or(ErrorCode::CoordinatorNotAvailable)
}

/// Creates the machine's internal topic unless it exists.
pub(crate) async fn ensure_topic<M: Machine>(shard: &Rc<Shard>) -> Result<(), ErrorCode> {
    if shard.node.is_shadow() {
        // A shadow only mirrors the internal topics, and runs no coordinators.
        return Err(ErrorCode::PolicyViolation);
    }
    if shard.image().topic(M::TOPIC).is_none() {
        let kept: &[_] = match M::TOPIC == SHARE_STATES_TOPIC && shard.node.is_in_cluster() {
            // Kafka's share coordinators write deltas under one key, which compaction would lose.
            true => {
                &[("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")]
            }
            false => &[("cleanup.policy", "compact")],
        };
        let settings = kept
            .iter()
            .chain(&[("compression.type", "producer"), ("segment.bytes", SEGMENT_BYTES)]);
        let topic = NewTopic {
            name: TopicName::new(M::TOPIC).expect("a valid name"),
            partitions: M::partitions(shard),
            settings: settings.map(|&(name, value)| (name.to_owned(), value.to_owned())).collect(),
        };
        // Another task may create the topic concurrently, so an error matters only if the topic is
        // still missing.
        let created = topics::create(shard, vec![topic]).await;
        if let Some(Err((error, why))) = created.into_iter().next()
            && shard.image().topic(M::TOPIC).is_none()
        {
            warning_of!(
                None,
                "Failed to create an internal topic, so its coordinator is unavailable.",
                topic = M::TOPIC,
                code = error.name(),
                error = why
            );
        }
    }
    shard.image().topic(M::TOPIC).map(drop).ok_or(ErrorCode::CoordinatorNotAvailable)
}

/// The partition of the coordinator's internal topic for a key. Returns `None` if the topic does
/// not exist, or if an incomplete migration may have left the key in another partition.
pub(crate) fn known_partition_for<M: Machine>(shard: &Shard, name: &str) -> Option<TopicPartition> {
    partition_in(shard, shard.image().topic(M::TOPIC)?, name)
}

fn partition_in(shard: &Shard, topic: &TopicImage, name: &str) -> Option<TopicPartition> {
    if let Some(unmigrated) = shard.node.unmigrated.get()
        && let Some(legacy) = legacy_partition_of_name(name, topic.count())
        && unmigrated.contains(&topic.partition(legacy)?)
    {
        return None;
    }
    topic.partition(partition_of_name(name, topic.count()))
}

/// Runs `body` with the key's `StateLog`, on the shard that owns it.
pub(crate) async fn with_coordinator<M: Machine, T: Send + 'static, F>(
    shard: &Rc<Shard>,
    name: &str,
    body: impl FnOnce(Rc<Shard>, Rc<StateLog<M>>) -> F + Send + 'static,
) -> Result<T, ErrorCode>
where
    F: Future<Output = Result<T, ErrorCode>> + 'static,
{
    let body: Body<M> = Box::new(|shard, log| {
        let output = body(shard, log);
        Box::pin(async { Ok(Box::new(output.await?) as Erased) })
    });
    let output = with_coordinator_erased(shard, name, body).await?;
    Ok(*output.downcast().expect("the output has the body's return type"))
}

type Body<M> =
    Box<dyn FnOnce(Rc<Shard>, Rc<StateLog<M>>) -> BoxedFuture<Result<Erased, ErrorCode>> + Send>;

async fn with_coordinator_erased<M: Machine>(
    shard: &Rc<Shard>,
    name: &str,
    body: Body<M>,
) -> Result<Erased, ErrorCode> {
    let id = partition_for::<M>(shard, name).await?;
    let on_owner = async move |owner: Rc<Shard>| {
        while_leading(&owner, id, async |log| body(Rc::clone(&owner), Rc::clone(log)).await).await
    };
    shard.call(shard.owner_of(id), on_owner).await
}

/// Runs `body` with the `StateLog` of a partition that this shard owns.
///
/// A broker whose session has expired may have been replaced as coordinator, so its state may be
/// stale. It returns a result or a non-retriable error only after a new commit has proved that it
/// still leads.
async fn while_leading<M: Machine, T>(
    owner: &Rc<Shard>,
    id: TopicPartition,
    body: impl AsyncFnOnce(&Rc<StateLog<M>>) -> Result<T, ErrorCode>,
) -> Result<T, ErrorCode> {
    let log =
        owner.coordinator::<StateLog<M>>(id).ok_or_else(|| match owner.node.is_in_cluster() {
            true => ErrorCode::NotCoordinator,
            false => ErrorCode::CoordinatorNotAvailable,
        })?;
    owner.check_leads(id).map_err(|_| ErrorCode::NotCoordinator)?;
    if owner.node.is_in_cluster() && !log.is_loaded() {
        let late_at = Some(clock::now() + LOAD_WAIT);
        let loaded = timer::before(late_at, log.until_loaded(owner)).await;
        loaded.unwrap_or(Err(ErrorCode::CoordinatorLoadInProgress))?;
    }
    let may_be_replaced = owner.node.is_session_expired() && log.hosted.has_followers();
    let before = log.commit_point();
    let result = body(&log).await;
    if may_be_replaced && !result.as_ref().is_err_and(|error| error.is_retriable()) {
        log.confirm_leadership(owner, before).await?;
    }
    result
}

/// Runs `step` on the key's coordinator. Returns once its records and all earlier ones are
/// committed.
pub(crate) async fn step_at<M: Machine, T: Send + 'static>(
    shard: &Rc<Shard>,
    name: &str,
    step: impl FnOnce(StepContext<'_>, &mut M, Now) -> T + Send + 'static,
) -> Result<T, ErrorCode> {
    with_coordinator(shard, name, move |shard, log: Rc<StateLog<M>>| async move {
        log.run(&shard, step).await
    })
    .await
}

/// A key whose name determines its coordinator.
pub(crate) trait CoordinatorKey: Send + 'static {
    fn name(&self) -> Cow<'_, str>;
}

impl CoordinatorKey for String {
    fn name(&self) -> Cow<'_, str> {
        self.into()
    }
}

impl CoordinatorKey for SharePartitionKey {
    fn name(&self) -> Cow<'_, str> {
        self.to_string().into()
    }
}

/// Like `step_at` for each key, with one call per shard. The coordinators commit at the same time.
pub(crate) async fn step_each<
    M: Machine,
    K: CoordinatorKey,
    I: Send + 'static,
    T: Send + 'static,
>(
    shard: &Rc<Shard>,
    elements: Vec<(K, I)>,
    step: impl Fn(StepContext<'_>, &mut M, Now, K, I) -> T + Clone + Send + 'static,
) -> Vec<Result<T, ErrorCode>> {
    let created = if elements.is_empty() { Ok(()) } else { ensure_topic::<M>(shard).await };
    let (image, mut slice) = (shard.image(), Slice::begin());
    let (topic, mut placed) = (image.topic(M::TOPIC), Vec::with_capacity(elements.len()));
    for element in elements {
        let id = topic.and_then(|topic| partition_in(shard, topic, &element.0.name()));
        let id = created.and(id.ok_or(ErrorCode::CoordinatorNotAvailable));
        placed.push(id.map(|id| (id, element)));
        slice.after_brief_step().await;
    }
    let on_owner = async move |owner: Rc<Shard>, theirs: Vec<(TopicPartition, (K, I))>| {
        let on_log = async |_, elements: Vec<(TopicPartition, (K, I))>| {
            let (id, count) = (elements[0].0, elements.len());
            let run = async |log: &Rc<StateLog<M>>| {
                let stepped =
                    log.run_each(&owner, elements, |here, machine, now, (_, (key, it))| {
                        Ok(step(here, machine, now, key, it))
                    });
                stepped.await
            };
            let results = while_leading(&owner, id, run).await;
            results.unwrap_or_else(|error| (0..count).map(|_| Err(error)).collect())
        };
        in_groups(theirs, CONCURRENT_COMMITS, |(id, _)| id.partition.0, on_log).await
    };
    unless_failed(placed, async |placed| shard.call_owners(placed, on_owner).await).await
}

/// Runs `step` on every coordinator of type `M` on this broker, or only on those of this shard if
/// each shard is advertised as a broker of its own.
pub(crate) async fn step_at_all<M: Machine, T: Send + 'static>(
    shard: &Rc<Shard>,
    step: impl Fn(StepContext<'_>, &mut M, Now) -> T + Send + Clone + 'static,
) -> Vec<Result<T, ErrorCode>> {
    let mut all = Vec::new();
    for to in shard.node.represented_shards(shard.id()) {
        let step = step.clone();
        let theirs = shard.call(to, move |owner| async move {
            let mut results = Vec::new();
            for log in owner.coordinators::<StateLog<M>>() {
                results.push(log.run(&owner, step.clone()).await);
            }
            results
        });
        all.extend(theirs.await);
    }
    all
}

impl<M: Machine> CoordinatorState for StateLog<M> {
    fn on_topics(self: Rc<Self>, shard: &Rc<Shard>, changed: &ChangedTopics<'_>) {
        M::on_topics(&self, shard, changed);
    }

    fn reload(self: Rc<Self>, shard: &Rc<Shard>) {
        let shard = Rc::clone(shard);
        runtime::spawn(async move {
            // The state loads even without a request, because transactions that await their markers
            // block `read_committed` consumers until then.
            while self.until_loaded(&shard).await.is_err()
                && !self.has_resigned()
                && !self.hosted.log.is_offline()
            {
                timer::sleep(RETRY).await;
            }
        });
    }
}

impl<M: Machine> StateLog<M> {
    pub(crate) fn new(shard: &Shard, hosted: Rc<HostedPartition>) -> Rc<Self> {
        let machine = M::empty(shard, hosted.leader.borrow().epoch(), 0);
        Rc::new(Self {
            state: Cell::new(LoadState::Unloaded { retry_at: Nanos::default() }),
            machine: RefCell::new(machine),
            transient: M::Transient::default(),
            changed: Notify::default(),
            loads: Cell::new(0),
            failures: Cell::new(hosted.failures()),
            armed_for: Cell::new(None),
            timer_runs: Cell::new(false),
            awaits_repair: Cell::new(false),
            term: hosted.term(),
            builder: RefCell::default(),
            hosted,
        })
    }

    /// The partition that holds the records.
    pub(crate) fn hosted(&self) -> &Rc<HostedPartition> {
        &self.hosted
    }

    /// Loads the coordinator's state if necessary, and runs `step` on it. Returns the result of
    /// `step` once its records and all earlier ones are committed.
    pub(crate) async fn run<T>(
        self: &Rc<Self>,
        shard: &Rc<Shard>,
        step: impl FnOnce(StepContext<'_>, &mut M, Now) -> T,
    ) -> Result<T, ErrorCode> {
        self.until_loaded(shard).await?;
        let (value, written) = self.step(shard, step)?;
        self.until_committed_or_timeout(shard, written).await?;
        Ok(value)
    }

    /// Like `run`, with one step for each element. The steps of a time slice share a batch.
    async fn run_each<I, T>(
        self: &Rc<Self>,
        shard: &Rc<Shard>,
        elements: Vec<I>,
        step: impl Fn(StepContext<'_>, &mut M, Now, I) -> T,
    ) -> Result<Vec<T>, ErrorCode> {
        let (mut results, mut commits) = (Vec::with_capacity(elements.len()), Vec::new());
        let mut elements = elements.into_iter();
        loop {
            self.until_loaded(shard).await?;
            let slice = Slice::begin();
            let ((), written) = self.step(shard, |here, machine, now| {
                for element in elements.by_ref() {
                    results.push(step(here, machine, now, element));
                    if slice.is_over() {
                        break;
                    }
                }
            })?;
            commits.push(written);
            if elements.len() == 0 {
                break;
            }
            timer::next_turn().await;
        }
        // The state may have been reloaded in between, so the last commit does not imply the others.
        for written in commits {
            self.until_committed_or_timeout(shard, written).await?;
        }
        Ok(results)
    }

    /// Waits until the log is committed up to `written`. With other brokers in the cluster it fails
    /// after `COMMIT_TIMEOUT`, because a client is waiting and nothing commits while the ISR is too
    /// small.
    pub(crate) async fn until_committed_or_timeout(
        &self,
        shard: &Shard,
        written: CommitPoint,
    ) -> Result<(), ErrorCode> {
        let late_at = shard.image().has_peers().then(|| clock::now() + COMMIT_TIMEOUT);
        let durable = timer::before(late_at, self.until_committed(written)).await;
        durable.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))
    }

    /// Proves that this broker still leads, by waiting until a record after `before` is committed.
    /// Appends an empty batch if there is no such record.
    async fn confirm_leadership(
        &self,
        shard: &Rc<Shard>,
        before: CommitPoint,
    ) -> Result<(), ErrorCode> {
        let confirmed = async {
            // Waiting for the earlier records first limits an isolated broker to one empty batch,
            // however many requests arrive.
            self.until_committed(before).await?;
            if self.commit_point().end == before.end {
                let mut builder = BatchBuilder::default();
                let (batch, _) =
                    RecordBatch::split_first(builder.gap(1)).expect("the builder's batch is whole");
                self.hosted.append_own(shard, batch)?;
            }
            self.until_committed(CommitPoint { end: before.end.plus(1), ..before }).await
        };
        let confirmed = timer::before(Some(clock::now() + COMMIT_TIMEOUT), confirmed).await;
        confirmed.and_then(Result::ok).ok_or(ErrorCode::NotCoordinator)
    }

    /// The current log end offset, with the partition's count of failed flushes and ended
    /// leaderships.
    fn commit_point(&self) -> CommitPoint {
        CommitPoint { end: self.hosted.leader.borrow().log_end(), failures: self.hosted.failures() }
    }

    pub(crate) async fn until_committed(&self, written: CommitPoint) -> Result<(), ErrorCode> {
        let durable = self.hosted.until_committed(written.end, written.failures).await;
        durable.map_err(|_| ErrorCode::CoordinatorNotAvailable)
    }

    /// Runs `step` on the coordinator's state, appends the resulting records and starts its other
    /// effects, without waiting for the commit. A failed append unloads the state, which is then
    /// ahead of the log.
    pub(crate) fn step<T>(
        self: &Rc<Self>,
        shard: &Rc<Shard>,
        step: impl FnOnce(StepContext<'_>, &mut M, Now) -> T,
    ) -> Result<(T, CommitPoint), ErrorCode> {
        let value = step(StepContext(shard), &mut self.machine.borrow_mut(), now());
        Ok((value, self.finish_step(shard)?))
    }

    fn finish_step(self: &Rc<Self>, shard: &Rc<Shard>) -> Result<CommitPoint, ErrorCode> {
        let ((records, effects), deadline) = {
            let mut machine = self.machine.borrow_mut();
            (machine.take_effects(), machine.next_deadline())
        };
        let end = match self.append(shard, &records) {
            Ok(end) => end,
            Err(why) => {
                self.unload(&format!("the append failed with {}", why.name()));
                return Err(ErrorCode::CoordinatorNotAvailable);
            }
        };
        let written = CommitPoint { end, failures: self.failures.get() };
        M::apply_effects(self, shard, effects, written);
        if deadline != self.armed_for.get() {
            self.changed.notify();
        }
        Ok(written)
    }

    /// Changes the state, and leaves the resulting records for the next `step` to append ahead of
    /// its own. No response of a step can therefore depend on the change before it is committed.
    /// The change must be one that a load repeats if its records are lost.
    pub(crate) fn defer(&self, change: impl FnOnce(&mut M, Now)) {
        change(&mut self.machine.borrow_mut(), now());
    }

    /// Appends the records, and returns the new log end offset.
    fn append(self: &Rc<Self>, shard: &Rc<Shard>, records: &Records) -> Result<Offset, ErrorCode> {
        let mut end = self.hosted.leader.borrow().log_end();
        let plain = records.plain.iter().map(|record| (None, record));
        let transactional = records.transactional.iter().map(|(who, record)| (Some(*who), record));
        let mut rest = plain.chain(transactional).peekable();
        let unix_ms = clock::unix_ms();
        let mut builder = self.builder.borrow_mut();
        while let Some(&(producer, _)) = rest.peek() {
            builder.begin(unix_ms);
            if let Some(producer) = producer {
                builder.set_producer(producer, -1, true);
            }
            while builder.is_empty() || builder.len() < BATCH_BYTES {
                let Some((_, record)) = rest.next_if(|(who, _)| *who == producer) else { break };
                builder.push(unix_ms, Some(&record.key), record.value.as_deref(), &[]);
            }
            let bytes = builder.finish(Compression::None);
            let (batch, _) = RecordBatch::split_first(bytes).expect("the builder's batch is whole");
            end = self.hosted.append_own(shard, batch)?;
        }
        Ok(end)
    }

    /// Appends a transaction marker and applies it to the state. Returns once the marker is
    /// committed.
    pub(crate) async fn write_marker(
        self: &Rc<Self>,
        shard: &Rc<Shard>,
        (marker, decided_ms): (Marker, i64),
        writer: MarkerOrigin,
    ) -> Result<(), ErrorCode> {
        // If the state cannot be loaded now, a later load finds the marker in the log.
        let loaded = self.until_loaded(shard).await.is_ok();
        if self.has_resigned() {
            // A later leadership may already have loaded its own state, which would miss this
            // marker.
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let (end, failures) = (
            self.hosted.append_marker(shard, (&marker, decided_ms), writer)?,
            self.hosted.failures(),
        );
        if loaded {
            self.step(shard, |_, machine, _| machine.on_marker(marker))?;
        }
        self.hosted.until_committed(end, failures).await
    }

    /// Discards the state. The next request reloads it.
    fn unload(&self, why: &str) {
        if self.state.get() != LoadState::Loaded {
            return;
        }
        self.hosted.warn_limited(&event!(
            "Unloaded the coordinator state; it will be reloaded from the log.",
            state = M::NAME,
            error = why
        ));
        self.state.set(LoadState::Unloaded { retry_at: Nanos::default() });
        M::on_unloaded(self);
        self.changed.notify();
    }

    /// Inspects the current state, which may include uncommitted records.
    pub(crate) fn peek<T>(&self, look: impl FnOnce(&M) -> T) -> T {
        look(&self.machine.borrow())
    }

    /// Whether the partition is closing, or this leadership has ended.
    fn has_resigned(&self) -> bool {
        self.hosted.is_closing() || self.hosted.term() != self.term
    }

    /// Whether the state is loaded and this leadership continues.
    pub(crate) fn is_loaded(&self) -> bool {
        self.state.get() == LoadState::Loaded && !self.has_resigned()
    }

    /// Waits until the state is loaded, and starts the load if necessary. It first discards a state
    /// whose records the log has lost.
    pub(crate) async fn until_loaded(self: &Rc<Self>, shard: &Rc<Shard>) -> Result<(), ErrorCode> {
        loop {
            if self.has_resigned() {
                self.state.set(LoadState::Unloaded { retry_at: Nanos(u64::MAX) });
                M::on_unloaded(self);
                self.changed.notify();
                return Err(ErrorCode::NotCoordinator);
            }
            if self.hosted.failures() != self.failures.get() {
                self.unload("records were lost to a full or failed disk");
            }
            let is_repaired = self.awaits_repair.get() && !self.hosted.log.is_corrupt();
            match self.state.get() {
                LoadState::Loaded => return Ok(()),
                LoadState::Loading => {
                    let over = || (self.state.get() != LoadState::Loading).then_some(());
                    self.changed.until(over).await;
                }
                LoadState::Unloaded { retry_at } if clock::now() < retry_at && !is_repaired => {
                    return Err(ErrorCode::CoordinatorNotAvailable);
                }
                LoadState::Unloaded { .. } => {
                    // The load has its own task, because the caller may be cancelled.
                    self.state.set(LoadState::Loading);
                    let (me, shard) = (Rc::clone(self), Rc::clone(shard));
                    runtime::spawn(async move { me.load(&shard).await });
                }
            }
        }
    }

    async fn load(self: &Rc<Self>, shard: &Rc<Shard>) {
        self.failures.set(self.hosted.failures());
        self.loads.set(self.loads.get().saturating_add(1));
        let mut machine = M::empty(shard, self.hosted.leader.borrow().epoch(), self.loads.get());
        let began = clock::now();
        let replayed = self.replay(&mut machine).await;
        self.awaits_repair.set(replayed.is_err() && self.hosted.log.is_corrupt());
        if self.has_resigned() {
            // The leadership ended during the load, so the result is discarded.
            self.state.set(LoadState::Unloaded { retry_at: Nanos::default() });
            self.changed.notify();
            return;
        }
        match replayed {
            Ok(bytes) => {
                // Only the first load is logged, because a full disk causes a reload after every
                // failed step.
                if machine.count() > 0 && !self.timer_runs.get() {
                    info!(
                        "Loaded the coordinator state.",
                        partition = self.hosted.name,
                        state = M::NAME,
                        entries = machine.count(),
                        bytes = bytes,
                        elapsed_ms = clock::now().since(began) / 1_000_000
                    );
                }
                machine.on_loaded(StepContext(shard), now());
                *self.machine.borrow_mut() = machine;
                self.state.set(LoadState::Loaded);
                self.changed.notify();
                M::on_reloaded(self, shard);
                if !self.timer_runs.replace(true) {
                    runtime::spawn(Rc::clone(self).run_timer(Rc::clone(shard)));
                }
            }
            Err(why) => {
                error!(
                    "Failed to load the coordinator state.",
                    partition = self.hosted.name,
                    error = with_remedy(&why)
                );
                self.state.set(LoadState::Unloaded { retry_at: clock::now() + RETRY });
                self.changed.notify();
            }
        }
    }

    /// Replays the whole log into `machine`, and returns the number of bytes read.
    async fn replay(&self, machine: &mut M) -> Result<u64, StorageError> {
        // Appended records become readable only once they are written.
        self.hosted.until_written().await?;
        let (start, end) = {
            let leader = self.hosted.leader.borrow();
            (leader.log_start(), leader.log_end())
        };
        let (mut unknown, mut scratch) = (0u64, Vec::new());
        let corrupt = |base: Offset| {
            StorageError::Unusable(format!("the batch at offset {base} cannot be read"))
        };
        let total = walk(&self.hosted.log, start, end, |batch| {
            let base = batch.base_offset();
            if batch.is_control() {
                Marker::read(batch).into_iter().for_each(|marker| machine.on_marker(marker));
                return Ok(());
            }
            // Replication writes empty batches too.
            if batch.record_count() == 0
                && batch.max_timestamp() < 0
                && !self.hosted.has_followers()
            {
                machine.on_lost_records();
            }
            let producer = batch.producer().filter(|_| batch.is_transactional());
            let in_transaction = producer.map(|producer| producer.id);
            for record in batch.records(&mut scratch).map_err(|_| corrupt(base))? {
                let record = record.map_err(|_| corrupt(base))?;
                if base.plus(i64::from(record.offset_delta)) < start {
                    continue;
                }
                let key = record.key.unwrap_or_default();
                let read = machine.replay(key, record.value, in_transaction);
                unknown += u64::from(read.is_err());
            }
            Ok(())
        })
        .await?;
        if unknown > 0 {
            warning!(
                "Skipped coordinator records of an unknown format.",
                partition = self.hosted.name,
                records = unknown
            );
        }
        Ok(total)
    }

    async fn run_timer(self: Rc<Self>, shard: Rc<Shard>) {
        loop {
            let deadline = match self.state.get() {
                LoadState::Loaded => self.machine.borrow().next_deadline(),
                _ => None,
            };
            self.armed_for.set(deadline);
            let moved = || {
                let state = self.state.get();
                let next = self.machine.try_borrow().ok().and_then(|c| c.next_deadline());
                let is_other = state == LoadState::Loaded && next != deadline;
                (self.has_resigned() || is_other).then_some(())
            };
            let at = deadline.map(|ms| Nanos(ms * 1_000_000));
            let woken = timer::before(at, self.changed.until(moved)).await;
            if self.has_resigned() {
                return;
            }
            if woken.is_none() && self.until_loaded(&shard).await.is_ok() {
                let _ = self.step(&shard, |here, machine, now| machine.on_time(here, now));
            }
        }
    }
}
