//! A coordinator's hands: reads its state from an internal topic, appends its records there, holds
//! every answer until they are durable, and tells it the time.
//!
//! One `StateLog` per partition of that topic, on the shard that owns it. A record that could not be
//! made durable throws the state away: it is read again from the log, and clients find out by an
//! error that makes them look for their coordinator anew.

use crate::metadata::topics;
use crate::observe::partition_log::with_remedy;
use crate::partitions::hosted_partition::{Host, HostedPartition, Writer};
use crate::partitions::log_walk::walk;
use crate::shard::shard::{ChangedTopics, CoordinatorState, Shard};
use config::logging::{error, event, info, warning, warning_of};
use coordinator::{LogRecord, Now, legacy_partition_of_name, partition_of_name};
use metadata::changes::NewTopic;
use metadata::image::MetadataImage;
use metadata::topic_settings::SHARE_STATES_TOPIC;
use model::{
    BatchBuilder, Compression, ErrorCode, LeaderEpoch, Marker, Offset, Producer, ProducerId,
    RecordBatch, TopicName, TopicPartition,
};
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::timer;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use storage::StorageError;
use wire::WireError;

/// One batch of the coordinator's records holds about so many bytes at most, if it holds several.
const BATCH_BYTES: usize = 256 * 1024;
/// A log that could not be read is tried again after so long.
const RETRY: Duration = Duration::from_secs(5);
/// In a cluster a request waits so long for a log that is being read: others behind it may be for coordinators that are there.
const LOADS_WITHIN: Duration = Duration::from_millis(200);
/// Kafka's `offsets.commit.timeout.ms`.
const COMMITS_WITHIN: Duration = Duration::from_secs(5);

/// What a step wants appended.
#[derive(Default)]
pub(crate) struct Records {
    pub(crate) plain: Vec<LogRecord>,
    /// Parts of that producer's transaction, which the caller has made sure of.
    pub(crate) transactional: Vec<(Producer, LogRecord)>,
}

/// State that follows from the records of an internal topic.
pub(crate) trait Machine: Sized + 'static {
    /// Where its records are.
    const TOPIC: &'static str;
    /// What it holds, in one word.
    const WHAT: &'static str;
    /// What a step brings about besides records, once those are durable.
    type Effects;
    /// What belongs to the log here and is not read from it.
    type EmbeddedController: Default;

    /// A machine that knows nothing yet; its log, led in this epoch, is about to be read for the `loads`th time.
    fn begin(shard: &Shard, epoch: LeaderEpoch, loads: i32) -> Self;
    /// How many partitions its topic is made with.
    fn partitions(shard: &Shard) -> i32;
    /// Takes in a record; `in_transaction` is its producer, if it was written with a transaction.
    fn replay(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        in_transaction: Option<ProducerId>,
    ) -> Result<(), WireError>;
    /// Takes in a marker.
    fn on_marker(&mut self, marker: Marker);
    fn on_loaded(&mut self, here: Here<'_>, now: Now);
    /// How many it holds.
    fn count(&self) -> usize;
    fn next_deadline(&self) -> Option<u64>;
    fn on_time(&mut self, here: Here<'_>, now: Now);
    fn take_effects(&mut self) -> (Records, Self::Effects);
    /// Brings about what a step does besides its records.
    fn settle(log: &Rc<StateLog<Self>>, shard: &Rc<Shard>, effects: Self::Effects, at: Written);
    /// The state is read anew from the log.
    fn on_reloaded(log: &Rc<StateLog<Self>>, shard: &Rc<Shard>);
    /// Topics came, went or grew.
    fn on_topics(_: &Rc<StateLog<Self>>, _: &Rc<Shard>, _: &ChangedTopics<'_>) {}
    /// The state was thrown away.
    fn on_unloaded(log: &StateLog<Self>);
}

/// What a step may ask of the shard that it runs on.
#[derive(Clone, Copy)]
pub(crate) struct Here<'a>(&'a Shard);

impl Here<'_> {
    /// Which topics there are.
    pub(crate) fn image(self) -> Arc<MetadataImage> {
        self.0.image()
    }

    /// A producer id that nobody has yet.
    ///
    /// # Errors
    /// There are none left.
    pub(crate) fn take_producer_id(self) -> Result<ProducerId, ErrorCode> {
        self.0.take_producer_id()
    }
}

/// Whether the coordinator knows what its log says.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loading {
    Unloaded { retry_at: Nanos },
    Runs,
    Loaded,
}

/// Where the log ended after a step, and how often it had failed by then: what the step's answers
/// wait for.
#[derive(Clone, Copy)]
pub(crate) struct Written {
    end: Offset,
    failures: u64,
}

/// One partition of an internal topic, and the state that it holds.
pub(crate) struct StateLog<M: Machine> {
    hosted: Rc<HostedPartition>,
    state: Cell<Loading>,
    machine: RefCell<M>,
    pub(crate) beside: M::EmbeddedController,
    /// The state or the next deadline changed.
    changed: Notify,
    /// How often the state was read.
    loads: Cell<i32>,
    /// What `hosted.failures()` was when the state was read.
    failures: Cell<u64>,
    /// What the keeper of time waits for.
    armed_for: Cell<Option<u64>>,
    keeper_runs: Cell<bool>,
    /// Which of the partition's leaderships here it belongs to.
    term: u64,
    builder: RefCell<BatchBuilder>,
}

pub(crate) fn now() -> Now {
    Now { ms: clock::now().0 / 1_000_000, unix_ms: clock::unix_ms() }
}

/// The segment size of internal topics. Loading a partition reads at most a few segments that are not yet compacted.
/// It must not be 16777216: a broker of data format 5 in the same cluster takes that size as a sign of the legacy placement.
const SEGMENT_BYTES: &str = "16781312";

/// Makes the machine's topic if it is not there. Returns its id for a name's partition.
pub(crate) async fn partition_for<M: Machine>(
    shard: &Rc<Shard>,
    name: &str,
) -> Result<TopicPartition, ErrorCode> {
    if shard.node.is_shadow() {
        // What it would know follows from a log that is only copied.
        return Err(ErrorCode::PolicyViolation);
    }
    if shard.image().topic(M::TOPIC).is_none() {
        let kept: &[_] = match M::TOPIC == SHARE_STATES_TOPIC && shard.node.is_member() {
            // Apache Kafka's coordinators write only what changed, under one key: compaction would lose it.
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
        // Someone else may have made it meanwhile: only what is there then counts.
        let made = topics::create(shard, vec![topic]).await;
        if let Some(Err((error, why))) = made.into_iter().next()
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
    known_partition_for::<M>(shard, name).ok_or(ErrorCode::CoordinatorNotAvailable)
}

/// The same, if the topic exists and an incomplete migration cannot have left the name in another partition.
pub(crate) fn known_partition_for<M: Machine>(shard: &Shard, name: &str) -> Option<TopicPartition> {
    let image = shard.image();
    let topic = image.topic(M::TOPIC)?;
    if let Some(unmigrated) = shard.node.unmigrated.get()
        && let Some(legacy) = legacy_partition_of_name(name, topic.count())
        && unmigrated.contains(&topic.partition(legacy)?)
    {
        return None;
    }
    topic.partition(partition_of_name(name, topic.count()))
}

/// Runs `body` with the partition that a name lives in, on the shard that owns it.
///
/// A broker that hears no controller may have been replaced, and its state be old. Its answer, a refusal too, leaves only once
/// its followers have shown that it still leads.
pub(crate) async fn at_home<M: Machine, T: Send + 'static, F>(
    shard: &Rc<Shard>,
    name: &str,
    body: impl FnOnce(Rc<Shard>, Rc<StateLog<M>>) -> F + Send + 'static,
) -> Result<T, ErrorCode>
where
    F: Future<Output = Result<T, ErrorCode>> + 'static,
{
    let id = partition_for::<M>(shard, name).await?;
    shard
        .call(shard.owner_of(id), move |owner| async move {
            let log =
                owner.follower::<StateLog<M>>(id).ok_or_else(|| match owner.node.is_member() {
                    true => ErrorCode::NotCoordinator,
                    false => ErrorCode::CoordinatorNotAvailable,
                })?;
            owner.check_leads(id).map_err(|_| ErrorCode::NotCoordinator)?;
            if owner.node.is_member() && !log.is_loaded() {
                let late_at = Some(clock::now() + LOADS_WITHIN);
                let loaded = timer::before(late_at, log.until_loaded(&owner)).await;
                loaded.unwrap_or(Err(ErrorCode::CoordinatorLoadInProgress))?;
            }
            let may_be_replaced = owner.node.is_cut_off() && log.hosted.has_others();
            let before = log.written();
            let answer = body(Rc::clone(&owner), Rc::clone(&log)).await;
            if may_be_replaced && !answer.as_ref().is_err_and(|error| error.is_retriable()) {
                log.confirm(&owner, before).await?;
            }
            answer
        })
        .await
}

/// One step where a name lives; returns once all it rests on is durable.
pub(crate) async fn step_at<M: Machine, T: Send + 'static>(
    shard: &Rc<Shard>,
    name: &str,
    step: impl FnOnce(Here<'_>, &mut M, Now) -> T + Send + 'static,
) -> Result<T, ErrorCode> {
    at_home(
        shard,
        name,
        move |shard, log: Rc<StateLog<M>>| async move { log.run(&shard, step).await },
    )
    .await
}

/// Runs `step` on every partition, on all shards that this broker speaks for.
pub(crate) async fn step_at_all<M: Machine, T: Send + 'static>(
    shard: &Rc<Shard>,
    step: impl Fn(Here<'_>, &mut M, Now) -> T + Send + Clone + 'static,
) -> Vec<Result<T, ErrorCode>> {
    let mut all = Vec::new();
    for to in shard.node.spoken_for(shard.id()) {
        let step = step.clone();
        let theirs = shard.call(to, move |owner| async move {
            let mut results = Vec::new();
            for log in owner.followers::<StateLog<M>>() {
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

    fn on_lost(self: Rc<Self>, shard: &Rc<Shard>) {
        let shard = Rc::clone(shard);
        runtime::spawn(async move {
            // Also if nobody asks: transactions that are over hold up readers until it is read.
            while self.until_loaded(&shard).await.is_err()
                && !self.is_over()
                && !self.hosted.log.is_offline()
            {
                timer::sleep(RETRY).await;
            }
        });
    }
}

impl<M: Machine> StateLog<M> {
    pub(crate) fn new(shard: &Shard, hosted: Rc<HostedPartition>) -> Rc<Self> {
        let machine = M::begin(shard, hosted.leader.borrow().epoch(), 0);
        Rc::new(Self {
            state: Cell::new(Loading::Unloaded { retry_at: Nanos::default() }),
            machine: RefCell::new(machine),
            beside: M::EmbeddedController::default(),
            changed: Notify::default(),
            loads: Cell::new(0),
            failures: Cell::new(hosted.failures()),
            armed_for: Cell::new(None),
            keeper_runs: Cell::new(false),
            term: hosted.term(),
            builder: RefCell::default(),
            hosted,
        })
    }

    /// The partition that the records are in.
    pub(crate) fn hosted(&self) -> &Rc<HostedPartition> {
        &self.hosted
    }

    /// One step; its value is given once what it wrote, and all that was written before, is
    /// durable.
    pub(crate) async fn run<T>(
        self: &Rc<Self>,
        shard: &Rc<Shard>,
        step: impl FnOnce(Here<'_>, &mut M, Now) -> T,
    ) -> Result<T, ErrorCode> {
        self.until_loaded(shard).await?;
        let (value, written) = self.step(shard, step)?;
        self.until_answerable(shard, written).await?;
        Ok(value)
    }

    /// As `until_durable`, for whom a client waits: with too few replicas in sync nothing is committed.
    pub(crate) async fn until_answerable(
        &self,
        shard: &Shard,
        written: Written,
    ) -> Result<(), ErrorCode> {
        let late_at = shard.image().has_peers().then(|| clock::now() + COMMITS_WITHIN);
        let durable = timer::before(late_at, self.until_durable(written)).await;
        durable.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))
    }

    /// Waits until something behind `before` is committed; if nothing else is appended, an empty batch is.
    async fn confirm(&self, shard: &Rc<Shard>, before: Written) -> Result<(), ErrorCode> {
        let confirmed = async {
            // So who is cut off for long has one such batch, however often it is asked.
            self.until_durable(before).await?;
            if self.written().end == before.end {
                let mut builder = BatchBuilder::default();
                let (batch, _) = RecordBatch::split_first(builder.gap(1)).expect("built just now");
                self.hosted.append_own(shard, batch)?;
            }
            self.until_durable(Written { end: before.end.plus(1), ..before }).await
        };
        let confirmed = timer::before(Some(clock::now() + COMMITS_WITHIN), confirmed).await;
        confirmed.and_then(Result::ok).ok_or(ErrorCode::NotCoordinator)
    }

    /// Where the log ends now.
    fn written(&self) -> Written {
        Written { end: self.hosted.leader.borrow().log_end(), failures: self.hosted.failures() }
    }

    pub(crate) async fn until_durable(&self, written: Written) -> Result<(), ErrorCode> {
        let durable = self.hosted.until_committed(written.end, written.failures).await;
        durable.map_err(|_| ErrorCode::CoordinatorNotAvailable)
    }

    /// One step, and what it brings about; returns where the log ends then.
    pub(crate) fn step<T>(
        self: &Rc<Self>,
        shard: &Rc<Shard>,
        step: impl FnOnce(Here<'_>, &mut M, Now) -> T,
    ) -> Result<(T, Written), ErrorCode> {
        let (value, (records, effects), deadline) = {
            let mut machine = self.machine.borrow_mut();
            let value = step(Here(shard), &mut machine, now());
            (value, machine.take_effects(), machine.next_deadline())
        };
        let end = match self.append(shard, &records) {
            Ok(end) => end,
            Err(why) => {
                self.unload(&format!("the append failed with {}", why.name()));
                return Err(ErrorCode::CoordinatorNotAvailable);
            }
        };
        let written = Written { end, failures: self.failures.get() };
        M::settle(self, shard, effects, written);
        if deadline != self.armed_for.get() {
            self.changed.notify();
        }
        Ok((value, written))
    }

    /// Appends records; returns where the log ends.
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
            let (batch, _) = RecordBatch::split_first(bytes).expect("built just now");
            end = self.hosted.append_own(shard, batch)?;
        }
        Ok(end)
    }

    /// Writes a marker, and lets the state know of it; returns once it is durable.
    pub(crate) async fn mark(
        self: &Rc<Self>,
        shard: &Rc<Shard>,
        (marker, decided_ms): (Marker, i64),
        writer: Writer,
    ) -> Result<(), ErrorCode> {
        // A state that cannot be read now will find the marker in the log.
        let loaded = self.until_loaded(shard).await.is_ok();
        if self.is_over() {
            // Another state may follow from the log by now, and would not hear of it.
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

    /// Throws the state away; it is read again when it is asked for.
    fn unload(&self, why: &str) {
        if self.state.get() != Loading::Loaded {
            return;
        }
        self.hosted.complain(&event!(
            "Unloaded the coordinator state; it will be reloaded from the log.",
            state = M::WHAT,
            error = why
        ));
        self.state.set(Loading::Unloaded { retry_at: Nanos::default() });
        M::on_unloaded(self);
        self.changed.notify();
    }

    /// Looks at the state, as it is just now.
    pub(crate) fn peek<T>(&self, look: impl FnOnce(&M) -> T) -> T {
        look(&self.machine.borrow())
    }

    /// Whether the partition is closed, or led elsewhere since.
    fn is_over(&self) -> bool {
        self.hosted.is_closing() || self.hosted.term() != self.term
    }

    /// Whether the state is what the log says.
    pub(crate) fn is_loaded(&self) -> bool {
        self.state.get() == Loading::Loaded && !self.is_over()
    }

    /// Waits until the state is what the log says.
    pub(crate) async fn until_loaded(self: &Rc<Self>, shard: &Rc<Shard>) -> Result<(), ErrorCode> {
        loop {
            if self.is_over() {
                self.state.set(Loading::Unloaded { retry_at: Nanos(u64::MAX) });
                M::on_unloaded(self);
                self.changed.notify();
                return Err(ErrorCode::NotCoordinator);
            }
            if self.hosted.failures() != self.failures.get() {
                self.unload("records were lost to a full or failed disk");
            }
            match self.state.get() {
                Loading::Loaded => return Ok(()),
                Loading::Runs => {
                    let over = || (self.state.get() != Loading::Runs).then_some(());
                    self.changed.until(over).await;
                }
                Loading::Unloaded { retry_at } if clock::now() < retry_at => {
                    return Err(ErrorCode::CoordinatorNotAvailable);
                }
                Loading::Unloaded { .. } => {
                    // In a task of its own: who asked may go away.
                    self.state.set(Loading::Runs);
                    let (me, shard) = (Rc::clone(self), Rc::clone(shard));
                    runtime::spawn(async move { me.load(&shard).await });
                }
            }
        }
    }

    async fn load(self: &Rc<Self>, shard: &Rc<Shard>) {
        self.failures.set(self.hosted.failures());
        self.loads.set(self.loads.get().saturating_add(1));
        let mut machine = M::begin(shard, self.hosted.leader.borrow().epoch(), self.loads.get());
        let began = clock::now();
        let replayed = self.replay(&mut machine).await;
        if self.is_over() {
            // It is led elsewhere by now: what was read counts for nothing.
            self.state.set(Loading::Unloaded { retry_at: Nanos::default() });
            self.changed.notify();
            return;
        }
        match replayed {
            Ok(bytes) => {
                // Told once: on a full disk it is read again for each step that fails.
                if machine.count() > 0 && !self.keeper_runs.get() {
                    info!(
                        "Loaded the coordinator state.",
                        partition = self.hosted.name,
                        state = M::WHAT,
                        entries = machine.count(),
                        bytes = bytes,
                        elapsed_ms = clock::now().since(began) / 1_000_000
                    );
                }
                machine.on_loaded(Here(shard), now());
                *self.machine.borrow_mut() = machine;
                self.state.set(Loading::Loaded);
                self.changed.notify();
                M::on_reloaded(self, shard);
                if !self.keeper_runs.replace(true) {
                    runtime::spawn(Rc::clone(self).keep_time(Rc::clone(shard)));
                }
            }
            Err(why) => {
                error!(
                    "Failed to load the coordinator state.",
                    partition = self.hosted.name,
                    error = with_remedy(&why)
                );
                self.state.set(Loading::Unloaded { retry_at: clock::now() + RETRY });
                self.changed.notify();
            }
        }
    }

    /// Reads the whole log; returns its bytes.
    async fn replay(&self, machine: &mut M) -> Result<u64, StorageError> {
        // What was appended and is not written yet cannot be read yet.
        self.hosted.until_written().await?;
        let (start, end) = {
            let leader = self.hosted.leader.borrow();
            (leader.log_start(), leader.log_end())
        };
        let (mut unknown, mut scratch) = (0u64, Vec::new());
        let damaged = |base: Offset| {
            StorageError::Unusable(format!("the batch at offset {base} cannot be read"))
        };
        let total = walk(&self.hosted.log, start, end, |batch| {
            let base = batch.base_offset();
            if batch.is_control() {
                Marker::read(batch).into_iter().for_each(|marker| machine.on_marker(marker));
                return Ok(());
            }
            let producer = batch.producer().filter(|_| batch.is_transactional());
            let in_transaction = producer.map(|producer| producer.id);
            for record in batch.records(&mut scratch).map_err(|_| damaged(base))? {
                let record = record.map_err(|_| damaged(base))?;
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

    async fn keep_time(self: Rc<Self>, shard: Rc<Shard>) {
        loop {
            let deadline = match self.state.get() {
                Loading::Loaded => self.machine.borrow().next_deadline(),
                _ => None,
            };
            self.armed_for.set(deadline);
            let moved = || {
                let state = self.state.get();
                let next = self.machine.try_borrow().ok().and_then(|c| c.next_deadline());
                let is_other = state == Loading::Loaded && next != deadline;
                (self.is_over() || is_other).then_some(())
            };
            let at = deadline.map(|ms| Nanos(ms * 1_000_000));
            let woken = timer::before(at, self.changed.until(moved)).await;
            if self.is_over() {
                return;
            }
            if woken.is_none() && self.until_loaded(&shard).await.is_ok() {
                let _ = self.step(&shard, |here, machine, now| machine.on_time(here, now));
            }
        }
    }
}
