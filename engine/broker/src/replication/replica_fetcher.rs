//! The replica fetcher: fetches from one leader and carries out the decisions of
//! `partition::Follower`.
//!
//! Records count as replicated once they are durable here. If the leader lost the end of its log
//! (unclean election, power failure), the replica truncates to match. A shadow limits such
//! truncation, because it may hold the only remaining data.

use crate::cluster::peers;
use crate::error::BrokerError;
use crate::fetch::throttle::{self, At};
use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::partitions::replicated::now_ms;
use crate::replication::checkpoint;
use crate::replication::remote_ranges::{CONSUMER_LIMITS, Lane};
use crate::replication::resync;
use crate::replication::session::{Asked, Changes, Session, Wanted};
use crate::replication::source::Source;
use crate::replication::source_view::{self, View};
use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::Shard;
use client::{ClientError, ErrorKind};
use client::{Connection, Settings, end_offsets, start_offsets};
use config::logging::{error, event, info, warning, warning_of};
use model::{
    BatchBuilder, ErrorCode, LeaderEpoch, Offset, PartitionIndex, RecordBatch, TopicId, TopicName,
    TopicPartition, TopicRef,
};
use partition::{Follower, GAP_MAX, Jump, Manner, Mend, Position, Take};
use runtime::Slice;
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::atomic::Ordering;
use std::time::Duration;
use wire::ApiKey;
use wire::fetch::{
    self, BY_ID, EpochEnd, FINAL_EPOCH, FetchLimits, FetchPartition, Fetched, Replica,
};
use wire::header::{finish_frame, read_response_header};
use wire::messages::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};

/// A fetch waits a little for more, so that a trickle costs neither side much.
const LIMITS: FetchLimits = FetchLimits {
    max_wait_ms: 100,
    min_bytes: 64 * 1024,
    max_bytes: 4 * 1024 * 1024,
    partition_max_bytes: 1024 * 1024,
    read_committed: false,
};
/// The default of `replica.fetch.wait.max.ms`.
const REPLICA_WAIT_MS: i32 = 500;
/// After so many answers without records a replica's fetch waits longer.
const QUIET_AFTER: u32 = 10;
const QUIET_WAIT_MS: i32 = 2500;
/// A fetch that waits is given up for partitions that it does not name, but not sooner than so after the last one.
const GIVEN_UP_EVERY: Duration = Duration::from_millis(20);
/// A new session lists all its partitions again, so a large one first waits for the leader's response.
/// A Weir leader responds at once when it gains partitions.
const GRACE_PER_PARTITION: Duration = Duration::from_micros(200);
const GRACE_MAX: Duration = Duration::from_millis(550);
const PATIENCE: Duration = Duration::from_secs(30);
/// A leader answers a replica sooner: as long as it does not the replica is not in sync.
const REPLICA_PATIENCE: Duration = Duration::from_secs(5);
/// That a broker cannot be reached is told so often.
const TELL_EVERY: Duration = Duration::from_secs(10);

/// Fetched records that were appended but are not yet known to be durable.
struct Taken {
    id: TopicPartition,
    hosted: Weak<HostedPartition>,
    end: Offset,
    failures: u64,
    /// Where the source begins. It may not tell that again, and only what is committed here can be deleted.
    start: Offset,
}

impl Taken {
    /// The end of a copy, if it is not durable: it is synced soon.
    fn unsynced(Wanted { id, hosted, .. }: &Wanted) -> Option<Self> {
        let (end, failures) = (hosted.log.log_end(), hosted.failures());
        (hosted.log.flushed().durable < end).then(|| {
            hosted.sync_soon(end);
            Self { id: *id, hosted: Rc::downgrade(hosted), end, failures, start: Offset::ZERO }
        })
    }
}

/// The outcome of one fetch request.
enum Answer {
    Came(SharedBytes),
    /// There are partitions to copy that it did not name.
    GivenUp,
}

/// Replicates this shard's partitions from one source broker over one connection.
pub(crate) struct ReplicaFetcher {
    shard: Rc<Shard>,
    view: Rc<View>,
    broker: i32,
    manner: Manner,
    lane: Lane,
    connection: Connection,
    /// Where the broker is, and how it is reached.
    address: String,
    settings: Settings,
    session: Session,
    /// Answers without records since the last one with some.
    quiet: u32,
    given_up_at: Nanos,
    follower: Follower,
    /// Synced while the next answer comes.
    taken: Vec<Taken>,
    /// The partition that got records last.
    last: Option<TopicPartition>,
}

impl ReplicaFetcher {
    /// Copies from a broker until the source has no such broker any more.
    pub(crate) async fn run(
        shard: Rc<Shard>,
        view: Rc<View>,
        settings: Settings,
        broker: i32,
        manner: Manner,
    ) {
        Self::run_lane(shard, Rc::clone(&view), settings, broker, manner, Lane::default()).await;
        view.copied.borrow_mut().remove(&broker);
    }

    async fn run_lane(
        shard: Rc<Shard>,
        view: Rc<View>,
        settings: Settings,
        broker: i32,
        manner: Manner,
        lane: Lane,
    ) {
        let mut tell_at = Nanos(0);
        loop {
            timer::next_turn().await;
            let address = view.source.borrow().brokers.get(&broker).cloned();
            let Some(address) = address.filter(|_| !shard.stopping.get()) else { break };
            // How much it lacks is not known before it has asked.
            forget_lags(&shard, &view, broker);
            let opened = Connection::open(&address, &settings).await;
            let was_there = opened.is_ok();
            let why = match opened {
                Ok(connection) => {
                    let (shard, view) = (Rc::clone(&shard), Rc::clone(&view));
                    let mut copier = Self {
                        shard,
                        view,
                        broker,
                        manner,
                        lane: lane.clone(),
                        connection,
                        address,
                        settings: settings.clone(),
                        session: Session::default(),
                        quiet: 0,
                        given_up_at: Nanos(0),
                        follower: Follower::new(manner),
                        taken: Vec::new(),
                        last: None,
                    };
                    copier.copy().await
                }
                Err(why) => why,
            };
            if is_finished(&lane, &shard, &view, broker) {
                break;
            }
            view.look_again();
            // Who leads may have changed: that is nothing to tell.
            let is_over = !view.source.borrow().brokers.contains_key(&broker);
            // A broker that is away is told of now and then.
            if !is_over && !shard.stopping.get() && (was_there || clock::now() >= tell_at) {
                tell_at = clock::now() + TELL_EVERY;
                warning_of!(
                    None,
                    "The replica fetcher is reconnecting.",
                    source_broker = broker,
                    reason = why
                );
            }
            timer::sleep(Duration::from_millis(manner.rests_ms())).await;
        }
        lane.on_end();
    }

    /// Copies until something is wrong with the connection, and says what.
    async fn copy(&mut self) -> ClientError {
        // Older sources are fetched from by name, and a shadow that has taken a leader's address has the same topic ids.
        if let Err(why) = self.still_there(&[]).await {
            return why;
        }
        let (shard, view, broker) = (Rc::clone(&self.shard), Rc::clone(&self.view), self.broker);
        loop {
            let is_there =
                self.view.source.borrow().brokers.get(&self.broker) == Some(&self.address);
            if !is_there || self.shard.stopping.get() {
                return ErrorKind::Unavailable
                    .with("the source's address changed, or this broker is stopping");
            }
            if is_finished(&self.lane, &shard, &view, broker) {
                return ErrorKind::Unavailable
                    .with("no partition has records in remote storage left to fetch");
            }
            if let Some(renewal) = self.connection.renew_session()
                && let Err(why) = renewal.await
            {
                return why;
            }
            let on_silence = || forget_lags(&shard, &view, broker);
            if let Err(why) = source_view::or_silence(&shard, pin!(self.fetch()), on_silence).await
            {
                return why;
            }
        }
    }

    /// Those of these partitions whose names still mean their topics at a shadow's source. To be asked after an answer that
    /// goes by name, and before anything is given up for it: the topic may have been made anew, or the whole cluster.
    /// With no partitions it checks a new connection, also a replica's.
    ///
    /// # Errors
    /// Another cluster is there, or nobody.
    async fn still_there<'w>(
        &mut self,
        all: &[&'w Wanted],
    ) -> Result<Vec<&'w Wanted>, ClientError> {
        let cluster_id = match self.manner {
            Manner::Replica if !all.is_empty() => return Ok(all.to_vec()),
            Manner::Replica => self.shard.node.cluster_id().to_owned(),
            Manner::Client => self.view.source.borrow().cluster_id.clone(),
        };
        let names: BTreeSet<&TopicName> = all.iter().map(|one| &one.topic).collect();
        let ids =
            peers::topic_ids(&mut self.connection, &cluster_id, &Vec::from_iter(names)).await?;
        let (there, gone): (Vec<_>, Vec<_>) =
            all.iter().copied().partition(|one| ids.contains(&one.id.topic_id));
        gone.into_iter().for_each(|one| self.on_error(one, ErrorCode::UnknownTopicId));
        Ok(there)
    }

    /// What the next request is to name.
    async fn changes(&mut self) -> Result<Changes, ClientError> {
        let is_replica = self.manner == Manner::Replica;
        let (now, source) = (clock::now(), Rc::clone(&self.view.source.borrow()));
        let mut changes = Changes::default();
        self.session.touched.extend(self.follower.on_time(now_ms()));
        self.session.touched.extend(self.lane.take_returned());
        let mut wanted = Vec::new();
        if let Some(changed) = self.session.advance(&self.shard, &source) {
            if !changed.is_empty() {
                // They may have caught up with another leader meanwhile.
                self.follower.doubt_behind(|id, _| !changed.contains(&id));
                self.session.touched.extend(changed);
            }
            for id in std::mem::take(&mut self.session.touched) {
                match Wanted::of(&self.shard, &source, self.broker, id) {
                    Some(one) if !self.is_let_be(id, now) => wanted.push(one),
                    _ => self.session.forget(id, &mut changes),
                }
            }
        } else {
            // It may have made up with another leader meanwhile.
            self.follower.doubt_behind(|id, epoch| {
                let now = Wanted::of(&self.shard, &source, self.broker, id);
                now.is_some_and(|now| now.leader_epoch == epoch)
            });
            wanted = self.wanted(now);
            let ids: BTreeSet<TopicPartition> = wanted.iter().map(|one| one.id).collect();
            self.follower.doubt_behind(|id, _| !ids.contains(&id));
        }
        if self.lane.is_consumer() {
            self.lane.find_ends(&mut self.connection, &wanted).await?;
        }
        if !is_replica {
            self.agree(&wanted).await?;
            wanted.retain(|one| self.follower.agrees(one.id));
        }
        for one in wanted {
            if one.hosted.log.sync_retry_at().is_some() {
                // Its disk is full: the others do not wait for that.
                self.rest(one.id);
                self.session.forget(one.id, &mut changes);
                continue;
            }
            if self.follower.syncs_first(one.id) {
                // It was copied from the leader before, or appended while this one led.
                self.taken.extend(Taken::unsynced(&one));
            }
            let from = self.follower.from(one.position());
            self.session.ask(one, from, &mut changes);
        }
        Ok(changes)
    }

    /// Whether a partition rests, is throttled, or belongs to the other lane.
    fn is_let_be(&self, id: TopicPartition, now: Nanos) -> bool {
        self.follower.rests(id)
            || self.lane.excludes(id)
            || self.shard.node.throttles.taken.is_spent(now) && self.is_making_up(id)
    }

    /// What this broker leads and this shard has, but for what is let be.
    fn wanted(&self, now: Nanos) -> Vec<Wanted> {
        let led = led_by(&self.shard, &self.view, self.broker);
        let mut wanted: Vec<Wanted> = led.filter(|one| !self.is_let_be(one.id, now)).collect();
        // An answer has room for some only: it begins behind the one that was last.
        let first = wanted.partition_point(|one| Some(one.id) <= self.last);
        let count = wanted.len().max(1);
        wanted.rotate_left(first % count);
        wanted
    }

    fn rest(&mut self, id: TopicPartition) {
        self.view.on_lag_unknown(&self.shard, id);
        self.follower.rest(id, now_ms());
    }

    /// Makes sure that the source has what the copy has (KIP-101): where it does not, the copy's end goes.
    async fn agree(&mut self, wanted: &[Wanted]) -> Result<(), ClientError> {
        let mut by_topic: BTreeMap<&TopicName, Vec<OffsetForLeaderPartition>> = BTreeMap::new();
        let mut asked = Vec::new();
        for one in wanted {
            if let Some(latest) = self.follower.epoch_to_compare(one.position()) {
                asked.push(one);
                by_topic.entry(&one.topic).or_default().push(OffsetForLeaderPartition {
                    partition: one.id.partition.0,
                    current_leader_epoch: one.leader_epoch,
                    leader_epoch: Some(latest),
                });
            }
        }
        if by_topic.is_empty() {
            return Ok(());
        }
        let topic = |(topic, partitions): (&TopicName, _)| OffsetForLeaderTopic {
            topic: topic.to_string(),
            partitions,
        };
        let topics = by_topic.into_iter().map(topic).collect();
        // -1: a consumer; -2 would be a broker that tests.
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };
        let answer: OffsetForLeaderEpochResponse = self.connection.ask(&request).await?;
        let asked = self.still_there(&asked).await?;
        let by_name: BTreeMap<(&str, i32), &Wanted> =
            asked.into_iter().map(|one| ((&*one.topic, one.id.partition.0), one)).collect();
        let mut slice = Slice::begin();
        for topic in answer.topics {
            for told in topic.partitions {
                if let Some(one) = by_name.get(&(&*topic.topic, told.partition)) {
                    self.compare(one, &told).await;
                }
                slice.rest().await;
            }
        }
        Ok(())
    }

    /// What the source says of the copy's last epoch.
    async fn compare(&mut self, one: &Wanted, told: &EpochEndOffset) {
        let error = ErrorCode::from_code(told.error_code);
        if error != ErrorCode::None {
            self.on_error(one, error);
            return;
        }
        let told = (told.leader_epoch, Offset(told.end_offset));
        if let Some(mend) = self.follower.on_epoch_end(one.position(), told, |of| one.end_of(of)) {
            self.mend(one, mend).await;
        }
    }

    async fn mend(&mut self, one: &Wanted, mend: Mend) {
        let (name, Position { start, end, .. }) = (one.name(), one.position());
        self.view.on_lag_unknown(&self.shard, one.id);
        let done = match mend {
            Mend::Cut(common) => self.cut(one, common).await,
            Mend::Keep(common) => Err(BrokerError::Corrupt(format!(
                "the source has no records from offset {common} on, but the shadow has records up \
                 to {end} and keeps them; to replicate from scratch, give the broker an empty \
                 directory"
            ))),
            Mend::BeginAnew => {
                warning!(
                    "The leader has none of this replica's records; replicating from scratch.",
                    partition = name,
                    log_start_offset = start,
                    log_end_offset = end
                );
                let precondition =
                    resync::Precondition { epoch: one.leader_epoch, log_end_max: end };
                let renewed = resync::renew(&self.shard, one.id, Some(precondition)).await;
                renewed.map_err(|why| why.context("the replica cannot be recreated"))
            }
            Mend::Rest => Ok(()),
        };
        if let Err(why) = &done {
            error!("Replication of the partition is paused.", partition = name, error = why);
        }
        self.follower.on_mended(one.id, mend, done.is_err(), now_ms());
    }

    /// Gives up what the source does not have.
    async fn cut(&self, one: &Wanted, common: Offset) -> Result<(), BrokerError> {
        let (name, committed) = (one.name(), one.hosted.leader.borrow().high_watermark());
        if self.manner == Manner::Client {
            let lost = one.hosted.log.log_end().since(common);
            warning!(
                "The source's leader lost records; truncating the shadow to match.",
                partition = name,
                offset = common,
                records = lost
            );
        } else if common < committed {
            let lost = committed.since(common);
            error!(
                "Truncating committed records that the leader does not have. This is expected \
                 only after an unclean leader election.",
                partition = name,
                offset = common,
                records = lost
            );
            self.shard.node.cluster.given_up_records.fetch_add(lost as usize, Ordering::Relaxed);
        }
        let cut = self.shard.cut(&one.hosted, common).await;
        if cut.is_err() {
            // What has rotted there no other replica may have.
            let hosted = self.shard.replica(one.id).filter(|now| now.role() == Role::Follows);
            hosted.inspect(|hosted| hosted.producers.in_doubt.set(hosted.log.is_rotten()));
        }
        if self.manner == Manner::Replica && common < committed {
            let noted = self.shard.call(0, async |shard| checkpoint::note(&shard).await).await;
            noted.unwrap_or_else(|why| {
                error!("Failed to checkpoint high watermarks.", partition = name, error = why)
            });
        }
        cut.map(drop).map_err(|why| BrokerError::from(why).context("the log cannot be truncated"))
    }

    fn on_error(&mut self, one: &Wanted, error: ErrorCode) {
        self.rest(one.id);
        self.view.look_again();
        if !error.is_retriable() {
            one.hosted
                .complain(&event!("The leader rejected a replica fetch.", error = error.name()));
        }
    }

    async fn fetch(&mut self) -> Result<(), ClientError> {
        let version = self.connection.version(ApiKey::Fetch, ApiKey::Fetch.api().version_max)?;
        if self.is_awaited() {
            self.until_durable().await;
        }
        let changes = self.changes().await?;
        if self.is_awaited() {
            self.session.begin_anew();
            return Ok(());
        }
        if self.session.asked.is_empty() {
            self.session.begin_anew();
            timer::sleep(Duration::from_millis(100)).await;
            return Ok(());
        }
        let Answer::Came(frame) = self.ask_for(&changes, version).await? else {
            self.session.begin_anew();
            // What is on its way would come first.
            self.connection = Connection::open(&self.address, &self.settings).await?;
            return self.still_there(&[]).await.map(drop);
        };
        let malformed = |error: wire::WireError| {
            ErrorKind::Malformed.with(format!("malformed Fetch response: {error}"))
        };
        let (_, body) = read_response_header(&frame, ApiKey::Fetch, version).map_err(malformed)?;
        let (mut got, body_bytes) = (Vec::new(), body.rest().len());
        let error =
            fetch::read_response(body, version, |part| got.push(part)).map_err(malformed)?;
        match error {
            ErrorCode::None => {}
            // A leader may throw a session out.
            ErrorCode::FetchSessionIdNotFound if self.session.epoch > 0 => {
                self.session.begin_anew();
                return Ok(());
            }
            error => return Err(error.into()),
        }
        if self.has_sessions(version) {
            self.session.on_answer(fetch::read_session_id(body, version).map_err(malformed)?);
        }
        let by_name = changes.asked.iter().filter(|_| version < BY_ID);
        let names = by_name.map(|asked| (&*asked.topic, asked.at.id.topic_id)).collect();
        let shard = Rc::clone(&self.shard);
        let body = frame.slice(frame.len() - body_bytes..frame.len());
        let _route = shard.routes.enter(Traffic::Fetch, Scope::FetchResponse(body, version)).await;
        self.take_all(&got, &names).await
    }

    /// Whether a sync must come before the next fetch.
    fn is_awaited(&self) -> bool {
        self.taken.iter().any(|one| self.follower.syncs_first(one.id))
    }

    fn has_sessions(&self, version: i16) -> bool {
        self.manner == Manner::Replica && !self.lane.is_consumer() && version >= BY_ID
    }

    /// Does what an answer says of each partition.
    async fn take_all(
        &mut self,
        got: &[Fetched<'_>],
        names: &BTreeMap<&str, TopicId>,
    ) -> Result<(), ClientError> {
        let is_replica = self.manner == Manner::Replica;
        let has_records = got.iter().any(|part| !part.records.is_empty());
        self.quiet = if has_records { 0 } else { self.quiet.saturating_add(1) };
        if !is_replica && got.is_empty() {
            // So Apache Kafka answers a client that is over its quota.
            forget_lags(&self.shard, &self.view, self.broker);
        }
        self.until_durable().await;
        let (mut slice, long_at) = (Slice::begin(), clock::now() + Duration::from_millis(100));
        for part in got {
            let topic_id = match part.topic {
                TopicRef::Id(id) => Some(id),
                TopicRef::Name(name) => names.get(name).copied(),
            };
            let id = topic_id.map(|topic_id| TopicPartition {
                topic_id,
                partition: PartitionIndex(part.partition),
            });
            let asked = id.and_then(|id| self.session.asked.get(&id)).cloned();
            let Some(asked @ Asked { at, .. }) = asked.as_deref() else { continue };
            self.session.touched.insert(at.id);
            let Some(one) = &asked.wanted() else { continue };
            let is_copy = one.hosted.role() != Role::Leads && !one.hosted.is_closing();
            let now = one.position();
            if !is_copy || !self.follower.is_answer_for(*at, now, self.is_still_led(one)) {
                continue;
            }
            let parts = part.diverging.filter(|_| is_replica && part.error == ErrorCode::None);
            if let Some(EpochEnd { epoch, end_offset }) = parts {
                let told = (LeaderEpoch(epoch), Offset(end_offset));
                self.mend(one, self.follower.on_diverging(now, told, |of| one.end_of(of))).await;
                slice.rest().await;
                continue;
            }
            match part.error {
                ErrorCode::None if RecordBatch::is_of_old_format(part.records) => {
                    self.on_error(one, ErrorCode::UnsupportedForMessageFormat);
                }
                ErrorCode::None => {
                    let taken = self.take(one, part).await;
                    self.on_copied(one, part);
                    self.taken.extend(taken);
                }
                // To begin anew takes syncs: partitions that are in sync do not wait for many.
                ErrorCode::OffsetOutOfRange if is_replica && clock::now() >= long_at => {
                    self.rest(one.id)
                }
                ErrorCode::OffsetOutOfRange => self.go_where_it_begins(one).await?,
                ErrorCode::OffsetMovedToTieredStorage if is_replica && !self.lane.is_consumer() => {
                    self.on_moved(one);
                }
                error => self.on_error(one, error),
            }
            slice.rest().await;
        }
        Ok(())
    }

    /// Hands a partition to the fetcher that reads the leader's remote storage as a consumer.
    fn on_moved(&mut self, one: &Wanted) {
        info!(
            "The leader has the next records only in remote storage; fetching them as a consumer.",
            partition = one.name(),
            offset = self.follower.from(one.position())
        );
        // When the partition returns, it continues at its log end, and is synced before the next fetch.
        self.follower.on_records(one.id);
        self.follower.doubt_behind(|id, _| id != one.id);
        self.rest(one.id);
        if let Some(lane) = self.lane.on_moved(one.id) {
            let (shard, view) = (Rc::clone(&self.shard), Rc::clone(&self.view));
            let settings = self.settings.clone();
            runtime::spawn(Self::run_lane(shard, view, settings, self.broker, self.manner, lane));
        }
    }

    fn is_still_led(&self, one: &Wanted) -> bool {
        let source = self.view.source.borrow();
        let led = source.partitions.get(&one.id);
        led.is_some_and(|led| led.leader == self.broker && led.leader_epoch == one.leader_epoch)
    }

    /// Notes whether it is still behind what is committed, and what it cost to get here.
    fn on_copied(&mut self, one: &Wanted, part: &Fetched<'_>) {
        self.follower.on_copied(one.position(), Offset(part.high_watermark));
        if self.lane.is_consumer() {
            self.lane.on_copied(one.id, one.hosted.log.log_end(), Offset(part.high_watermark));
            if part.records.is_empty() {
                // The leader's read from remote storage has timed out, or has to wait for a quota.
                self.rest(one.id);
            }
        }
        let throttle = &self.shard.node.throttles.taken;
        if throttle.is_on() && self.is_making_up(one.id) {
            throttle.on_copied(part.records.len(), clock::now());
        }
    }

    /// Whether a replica may have to wait, so that a large move leaves room for clients: nobody waits for it.
    fn is_making_up(&self, id: TopicPartition) -> bool {
        let (image, me) = (self.shard.image(), self.shard.node.id());
        self.follower.is_behind(id) && throttle::is_listed(&image, id, me, At::Follower)
    }

    /// Asks the leader for what follows; its answer as it came.
    async fn ask_for(&mut self, changes: &Changes, version: i16) -> Result<Answer, ClientError> {
        let source = Rc::clone(&self.view.source.borrow());
        let is_replica = self.manner == Manner::Replica && !self.lane.is_consumer();
        let (limits, partition_max_bytes) = self.limits();
        let parts = changes.asked.iter().map(Rc::as_ref).map(
            |Asked { topic, from, at, log_start, .. }| FetchPartition {
                topic: match version >= BY_ID {
                    true => TopicRef::Id(at.id.topic_id),
                    false => TopicRef::Name(topic),
                },
                partition: at.id.partition.0,
                current_leader_epoch: at.leader_epoch,
                fetch_offset: from.0,
                last_fetched_epoch: at.latest_epoch.filter(|_| self.manner == Manner::Replica),
                log_start_offset: if is_replica { log_start.0 } else { -1 },
                partition_max_bytes,
            },
        );
        let mut out = Vec::new();
        self.connection.begin(&mut out, ApiKey::Fetch, version);
        let node = &self.shard.node;
        let replica = is_replica.then(|| Replica {
            id: node.id().0,
            epoch: node.broker_epoch(),
            session_id: self.session.id,
            session_epoch: if self.has_sessions(version) {
                self.session.epoch
            } else {
                FINAL_EPOCH
            },
            forgotten: &changes.forgotten,
        });
        fetch::put_partitions_request(&mut out, version, limits, replica, parts);
        finish_frame(&mut out, 0, 0);
        let sent = self.connection.socket.send(&mut vec![SharedBytes::copy_of(&out)]).await;
        sent.map_err(|error| ErrorKind::Network.with(format!("sending a fetch failed: {error}")))?;
        let patience = if is_replica { REPLICA_PATIENCE } else { PATIENCE };
        let (view, broker, may_at) = (Rc::clone(&self.view), self.broker, self.given_up_at);
        let grace = (GRACE_PER_PARTITION * self.session.asked.len() as u32).min(GRACE_MAX);
        let more = async {
            if !is_replica {
                std::future::pending::<()>().await;
            }
            let has_more = || leads_more(&view.source.borrow(), &source, broker).then_some(());
            view.changed.until(has_more).await;
            timer::sleep_until((may_at + GIVEN_UP_EVERY).max(clock::now() + grace)).await;
            Ok(Answer::GivenUp)
        };
        let answer = async {
            let socket = Rc::clone(self.connection.socket.socket());
            let mut received = pin!(self.connection.receive());
            // A large answer over a slow link takes any time: only silence ends it.
            loop {
                let before = socket.receives();
                match timer::before(Some(clock::now() + patience), &mut received).await {
                    Some(answer) => return answer.map(Answer::Came),
                    None if socket.receives() != before => {}
                    None => {
                        return Err(
                            ErrorKind::TimedOut.with(format!("no response within {patience:?}"))
                        );
                    }
                }
            }
        };
        let answer = runtime::race(answer, more).await;
        if matches!(answer, Ok(Answer::GivenUp)) {
            (self.given_up_at, self.quiet) = (clock::now(), 0);
        }
        answer
    }

    /// The limits of the next fetch, and the bytes that it requests for each partition.
    fn limits(&self) -> (FetchLimits, i32) {
        let configured = self.shard.node.config.fetch.replica_partition_bytes_max;
        match self.manner {
            _ if self.lane.is_consumer() => (CONSUMER_LIMITS, CONSUMER_LIMITS.partition_max_bytes),
            Manner::Replica => (self.replica_limits(), configured),
            Manner::Client => (LIMITS, configured),
        }
    }

    /// How long a leader may wait for records.
    fn replica_wait_ms(&self) -> i32 {
        match self.quiet {
            // What rests is to be asked for soon.
            _ if self.follower.has_rests() => self.manner.rests_ms() as i32,
            QUIET_AFTER.. => quiet_wait_ms(self.shard.node.lag_ms_max()),
            _ => REPLICA_WAIT_MS,
        }
    }

    fn replica_limits(&self) -> FetchLimits {
        let configured = &self.shard.node.config.fetch;
        let wait_ms = configured.replica_wait_ms.filter(|_| !self.follower.has_rests());
        let wait_ms = wait_ms.map(|ms| ms.min(quiet_wait_ms(self.shard.node.lag_ms_max())));
        FetchLimits {
            max_wait_ms: wait_ms.unwrap_or_else(|| self.replica_wait_ms()),
            min_bytes: configured.replica_bytes_min,
            max_bytes: configured.replica_response_bytes_max,
            ..LIMITS
        }
    }

    /// Waits for what was taken last: no more than that is ever not durable.
    async fn until_durable(&mut self) {
        for Taken { id, hosted, end, failures, start } in std::mem::take(&mut self.taken) {
            // A partition that was handed over or truncated was fsynced first.
            let Some(hosted) = hosted.upgrade() else { continue };
            if hosted.until_durable(end, failures).await.is_err() {
                // The disk is full or failed: the log tells.
                self.rest(id);
            } else if start > hosted.log_start() {
                // Whoever flushes moves the HighWatermark.
                timer::next_turn().await;
                begin_at(&hosted, start).await;
            }
        }
    }

    /// Appends what came.
    async fn take(&mut self, one: &Wanted, part: &Fetched<'_>) -> Option<Taken> {
        let hosted = &one.hosted;
        let (before, failures) = (hosted.log.log_end(), hosted.failures());
        let is_replica = self.manner == Manner::Replica;
        let mut rest = part.records;
        // The first batch that is left may begin before the first record that is: only if there is none, the copy goes on
        // right there.
        if let Some(begins) = self.follower.on_records(one.id)
            && rest.is_empty()
        {
            let latest = hosted.log.latest_epoch().unwrap_or(LeaderEpoch(0));
            if begins.0 < part.high_watermark || self.fill(hosted, begins, latest).is_err() {
                self.rest(one.id);
                return None;
            }
        }
        while let Ok((batch, behind)) = RecordBatch::split_first(rest) {
            rest = behind;
            let (base, epoch) = (batch.base_offset(), batch.leader_epoch());
            let taken =
                match self.follower.on_batch(one.position(), batch, Offset(part.high_watermark)) {
                    Take::Known => Ok(()),
                    Take::Damaged => {
                        hosted.complain(&event!("Fetched a corrupt batch.", offset = base));
                        Err(ErrorCode::CorruptMessage)
                    }
                    Take::Later => Err(ErrorCode::FencedLeaderEpoch),
                    Take::Fill(to) => self.fill(hosted, to, epoch),
                    Take::After(mend) => {
                        self.mend(one, mend).await;
                        return None;
                    }
                    Take::Append => {
                        let filled = self.fill(hosted, base, epoch);
                        filled.and_then(|()| hosted.append_copied(&self.shard, batch, epoch))
                    }
                };
            if taken.is_err() {
                self.rest(one.id);
                break;
            }
        }
        let end = hosted.log.log_end();
        if end > before {
            self.last = Some(one.id);
        }
        if is_replica {
            hosted.on_leaders_high_watermark(&*self.shard, Offset(part.high_watermark));
        } else {
            self.shard.node.shadow.copied(end.since(before), part.records.len() - rest.len());
        }
        // What has just come is not durable yet: the next answer says that nothing is lacking.
        let lacks = (part.high_watermark - end.0).max(i64::from(end > before));
        self.view.on_lag(&self.shard, one.id, lacks);
        let start = Offset(part.log_start_offset);
        begin_at(hosted, start).await;
        (end > before).then(|| Taken {
            id: one.id,
            hosted: Rc::downgrade(hosted),
            end,
            failures,
            start,
        })
    }

    /// Brings the copy's end to an offset where nothing is left before it at the source.
    fn fill(
        &self,
        hosted: &Rc<HostedPartition>,
        to: Offset,
        epoch: LeaderEpoch,
    ) -> Result<(), ErrorCode> {
        let mut builder = BatchBuilder::default();
        loop {
            let missing = to.since(hosted.log.log_end());
            if missing <= 0 {
                return Ok(());
            }
            let bytes = builder.gap(missing.min(GAP_MAX) as i32);
            let (batch, _) = RecordBatch::split_first(bytes).expect("a whole batch");
            hosted.append_copied(&self.shard, batch, epoch)?;
        }
    }

    /// The copy's end is not in the source's log: it was deleted there meanwhile, or was never there.
    async fn go_where_it_begins(&mut self, one: &Wanted) -> Result<(), ClientError> {
        let index = one.id.partition.0;
        let start = start_offsets(&mut self.connection, &one.topic, &[index]).await?;
        let start = start.get(&index).copied().map(Offset);
        // Before the end is asked for: a new leader tells none until its followers have made up.
        match self.follower.on_source_start(one.position(), start).zip(start) {
            Some((Jump::BeginAnew, _)) => self.mend(one, Mend::BeginAnew).await,
            Some((Jump::AfterDeleting, _)) if !forget_all(&one.hosted).await => self.rest(one.id),
            Some((Jump::AtOnce | Jump::AfterDeleting, start)) => {
                self.follower.jump_to(one.id, start)
            }
            None => {
                let end = end_offsets(&mut self.connection, &one.topic, &[index]).await?;
                let end = end.get(&index).copied().map(Offset);
                if !self.still_there(&[one]).await?.is_empty() {
                    self.mend(one, self.follower.on_source_end(one.position(), end)).await;
                }
            }
        }
        Ok(())
    }
}

fn is_finished(lane: &Lane, shard: &Shard, view: &View, broker: i32) -> bool {
    lane.is_finished(|id| Wanted::of(shard, &view.source.borrow(), broker, id).is_some())
}

/// How much is lacked of what a broker leads is not known.
fn forget_lags(shard: &Rc<Shard>, view: &View, broker: i32) {
    led_by(shard, view, broker).for_each(|one| view.on_lag_unknown(shard, one.id));
}

/// What the source does not keep the copy does not, either.
async fn begin_at(hosted: &HostedPartition, start: Offset) {
    let start = start.min(hosted.leader.borrow().high_watermark());
    if start > hosted.log_start() {
        let _ = hosted.delete_records(Some(start)).await;
    }
}

/// Deletes a shadow's records, and what it knows of their producers. False: the disk refuses.
async fn forget_all(hosted: &HostedPartition) -> bool {
    if hosted.delete_records(None).await.is_err() {
        return false;
    }
    hosted.producers.borrow_mut().on_unread();
    hosted.save_producers_now().await.is_ok()
}

/// How long a fetch may wait where nothing comes: well within `replica.lag.time.max.ms`, or the next record would find a
/// replica that was not heard of for too long, and put it out of sync.
fn quiet_wait_ms(lag_ms_max: u64) -> i32 {
    let within_lag = i32::try_from(lag_ms_max / 4).unwrap_or(i32::MAX);
    QUIET_WAIT_MS.min(within_lag).max(REPLICA_WAIT_MS)
}

/// Whether a broker leads partitions now that it did not lead before, or in another epoch.
fn leads_more(now: &Rc<Source>, before: &Rc<Source>, broker: i32) -> bool {
    now.changes(before).any(|(_, new)| new.is_some_and(|new| new.leader == broker))
}

/// What a broker leads, as far as this shard has it.
fn led_by(shard: &Rc<Shard>, view: &View, broker: i32) -> impl Iterator<Item = Wanted> {
    let source = Rc::clone(&view.source.borrow());
    let ids = source.partitions.keys();
    Vec::from_iter(ids.filter_map(|id| Wanted::of(shard, &source, broker, *id))).into_iter()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quiet_replica_asks_well_before_it_would_be_out_of_sync() {
        for (lag_ms_max, wait_ms) in [(30_000, 2500), (5000, 1250), (1, 500), (u64::MAX, 2500)] {
            assert_eq!(quiet_wait_ms(lag_ms_max), wait_ms);
        }
    }
}
