//! The replica fetcher: fetches from one leader and carries out the decisions of
//! `partition::Follower`.
//!
//! Records count as replicated once they are durable here. If the leader lost the end of its log
//! (unclean election, power failure), the replica truncates to match. A shadow limits such
//! truncation, because it may hold the only remaining data.

mod requests;
mod responses;
mod truncation;

use crate::cluster::peers;
use crate::partitions::hosted_partition::HostedPartition;
use crate::partitions::replicated::now_ms;
use crate::replication::remote_ranges::Lane;
use crate::replication::session::{Session, Wanted};
use crate::replication::source_view::{self, View};
use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::Shard;
use client::{ClientError, ErrorKind};
use client::{Connection, Settings};
use config::logging::{event, info, warning_of};
use model::{ErrorCode, Offset, TopicName, TopicPartition};
use partition::{Follower, Manner};
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::time::Duration;
use wire::ApiKey;
use wire::fetch::{self, BY_ID};
use wire::header::read_response_header;

/// That a broker cannot be reached is told so often.
const TELL_EVERY: Duration = Duration::from_secs(10);

/// Fetched records that were appended but are not yet known to be durable.
pub(super) struct Taken {
    id: TopicPartition,
    hosted: Weak<HostedPartition>,
    end: Offset,
    failures: u64,
    /// Where the source begins. It may not tell that again, and only what is committed here can be deleted.
    start: Offset,
}

impl Taken {
    /// The end of a copy, if it is not durable: it is synced soon.
    pub(super) fn unsynced(Wanted { id, hosted, .. }: &Wanted) -> Option<Self> {
        let (end, failures) = (hosted.log.log_end(), hosted.failures());
        (hosted.log.flushed().durable < end).then(|| {
            hosted.sync_soon(end);
            Self { id: *id, hosted: Rc::downgrade(hosted), end, failures, start: Offset::ZERO }
        })
    }
}

/// The outcome of one fetch request.
pub(super) enum Answer {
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
    pub(super) async fn still_there<'w>(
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

    pub(super) fn rest(&mut self, id: TopicPartition) {
        self.view.on_lag_unknown(&self.shard, id);
        self.follower.rest(id, now_ms());
    }

    pub(super) fn on_error(&mut self, one: &Wanted, error: ErrorCode) {
        self.rest(one.id);
        self.view.look_again();
        if !error.is_retriable() {
            one.hosted
                .complain(&event!("The leader rejected a replica fetch.", error = error.name()));
        }
    }

    pub(super) async fn fetch(&mut self) -> Result<(), ClientError> {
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

    pub(super) fn has_sessions(&self, version: i16) -> bool {
        self.manner == Manner::Replica && !self.lane.is_consumer() && version >= BY_ID
    }

    /// Hands a partition to the fetcher that reads the leader's remote storage as a consumer.
    pub(super) fn on_moved(&mut self, one: &Wanted) {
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
}

fn is_finished(lane: &Lane, shard: &Shard, view: &View, broker: i32) -> bool {
    lane.is_finished(|id| Wanted::of(shard, &view.source.borrow(), broker, id).is_some())
}

/// How much is lacked of what a broker leads is not known.
pub(super) fn forget_lags(shard: &Rc<Shard>, view: &View, broker: i32) {
    led_by(shard, view, broker).for_each(|one| view.on_lag_unknown(shard, one.id));
}

/// What a broker leads, as far as this shard has it.
pub(super) fn led_by(shard: &Rc<Shard>, view: &View, broker: i32) -> impl Iterator<Item = Wanted> {
    let source = Rc::clone(&view.source.borrow());
    let ids = source.partitions.keys();
    Vec::from_iter(ids.filter_map(|id| Wanted::of(shard, &source, broker, *id))).into_iter()
}
