//! The replica fetcher: fetches from one leader and carries out the decisions of
//! `partition::Follower`.
//!
//! Records count as replicated once they are durable here. If the leader lost the end of its log
//! (unclean election, power failure), the replica truncates to match. A shadow limits such
//! truncation, because it may hold the only remaining data.

mod lagging;
mod requests;
mod responses;
mod through_bucket;
mod tombstones;
mod truncation;

use crate::cluster::peers;
use crate::partitions::hosted_partition::HostedPartition;
use crate::partitions::replicated::now_ms;
use crate::replication::bucket::downloads::Downloads;
use crate::replication::bucket::lane::BucketLane;
use crate::replication::bucket::limits::Limits;
use crate::replication::division::Division;
use crate::replication::remote_ranges::Lane;
use crate::replication::session::{FetchTarget, Session};
use crate::replication::source::FetcherId;
use crate::replication::source_view::{self, View};
use crate::shard::routes::{Scope, Traffic};
use crate::shard::shard::Shard;
use client::{ClientError, ErrorKind};
use client::{Connection, Settings};
use config::logging::{event, info, warning_of};
use model::{ErrorCode, Offset, TopicName, TopicPartition};
use partition::{FetchMode, Follower};
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::time::Duration;
use wire::ApiKey;
use wire::fetch::{self, BY_ID};
use wire::header::read_response_header;

/// The interval at which an unreachable broker is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Fetched records that were appended but are not yet known to be durable.
pub(super) struct UnsyncedAppend {
    id: TopicPartition,
    hosted: Weak<HostedPartition>,
    end: Offset,
    failures: u64,
    /// The leader's log start offset. It is applied again after the fsync, because only committed
    /// records can be deleted and the leader may not repeat the value.
    start: Offset,
}

impl UnsyncedAppend {
    /// If the replica's log has records that are not durable, requests an fsync and returns the
    /// pending append up to the log end offset. Returns `None` if the whole log is durable.
    pub(super) fn unsynced(FetchTarget { id, hosted, .. }: &FetchTarget) -> Option<Self> {
        let (end, failures) = (hosted.log.log_end(), hosted.failures());
        (hosted.log.flushed().durable < end).then(|| {
            hosted.sync_soon(end);
            Self { id: *id, hosted: Rc::downgrade(hosted), end, failures, start: Offset::ZERO }
        })
    }
}

/// The outcome of one fetch request.
pub(super) enum FetchOutcome {
    Response(SharedBytes),
    /// The fetch was cancelled, because the source broker has become the leader of partitions that
    /// the request does not include.
    Cancelled,
}

/// One fetcher's view of the division between the main fetcher and the catch-up fetcher.
#[derive(Clone, Default)]
struct CatchUp {
    division: Division,
    /// The partitions that have recently caught up, each with the time until which it stays.
    staying: Rc<RefCell<BTreeMap<TopicPartition, Nanos>>>,
}

/// A fetcher's part in each of the three divisions of its partitions. The default is the main fetcher,
/// and any other is the second fetcher of exactly one division.
#[derive(Default)]
struct Lanes {
    lane: Lane,
    bucket: BucketLane,
    catch_up: CatchUp,
}

/// Replicates some of this shard's partitions from one source broker over one connection.
pub(crate) struct ReplicaFetcher {
    shard: Rc<Shard>,
    view: Rc<View>,
    id: FetcherId,
    mode: FetchMode,
    lane: Lane,
    bucket: BucketLane,
    downloads: Downloads,
    catch_up: CatchUp,
    connection: Connection,
    /// The source broker's address, and the settings for connections to it.
    address: String,
    settings: Settings,
    session: Session,
    /// The number of consecutive responses without records.
    quiet: u32,
    cancelled_at: Nanos,
    follower: Follower,
    /// The appends whose fsync is pending. Only for a lagging replica or a shadow may it overlap
    /// the next fetch.
    unsynced: Vec<UnsyncedAppend>,
    /// The partition that last received records.
    last: Option<TopicPartition>,
}

impl ReplicaFetcher {
    /// Replicates from a broker until it leaves the source's metadata or this broker stops.
    pub(crate) async fn run(
        shard: Rc<Shard>,
        view: Rc<View>,
        settings: Settings,
        id: FetcherId,
        mode: FetchMode,
    ) {
        Self::run_lane(shard, Rc::clone(&view), settings, id, mode, Lanes::default()).await;
        view.fetchers.borrow_mut().remove(&id);
    }

    /// Starts a second fetcher beside this one.
    fn spawn(&self, lanes: Lanes) {
        let (shard, view) = (Rc::clone(&self.shard), Rc::clone(&self.view));
        let settings = self.settings.clone();
        runtime::spawn(Self::run_lane(shard, view, settings, self.id, self.mode, lanes));
    }

    fn is_main(&self) -> bool {
        !self.lane.is_consumer() && !self.bucket.is_bucket() && !self.catch_up.division.is_second()
    }

    /// Whether the partition belongs to the other fetcher of one of the divisions.
    fn excludes(&self, id: TopicPartition) -> bool {
        self.lane.excludes(id)
            || self.bucket.division.excludes(id)
            || self.catch_up.division.excludes(id)
    }

    async fn run_lane(
        shard: Rc<Shard>,
        view: Rc<View>,
        settings: Settings,
        id: FetcherId,
        mode: FetchMode,
        Lanes { lane, bucket, catch_up }: Lanes,
    ) {
        let mut log_at = Nanos(0);
        loop {
            timer::next_turn().await;
            let address = view.source.borrow().address_for(id).cloned();
            let Some(address) = address.filter(|_| !shard.is_stopping()) else { break };
            // The lag is unknown until the first response.
            forget_lags(&shard, &view, id);
            let opened = Connection::open(&address, &settings).await;
            let was_connected = opened.is_ok();
            let why = match opened {
                Ok(connection) => {
                    let mut fetcher = Self {
                        downloads: Downloads::new(&shard),
                        shard: Rc::clone(&shard),
                        view: Rc::clone(&view),
                        id,
                        mode,
                        lane: lane.clone(),
                        bucket: bucket.clone(),
                        catch_up: catch_up.clone(),
                        connection,
                        address,
                        settings: settings.clone(),
                        session: Session::default(),
                        quiet: 0,
                        cancelled_at: Nanos(0),
                        follower: Follower::new(mode),
                        unsynced: Vec::new(),
                        last: None,
                    };
                    fetcher.fetch_until_error().await
                }
                Err(why) => why,
            };
            // After any failure of these fetchers, the main one takes their partitions.
            let is_second = bucket.is_bucket() || catch_up.division.is_second();
            if is_second || is_finished(&lane, &shard, &view, id) {
                break;
            }
            view.request_refresh();
            // A broker that is no longer a source, for example after a leader change, needs no
            // warning.
            let is_over = view.source.borrow().address_for(id).is_none();
            // An unreachable broker is logged only once per `LOG_INTERVAL`.
            if !is_over && !shard.is_stopping() && (was_connected || clock::now() >= log_at) {
                log_at = clock::now() + LOG_INTERVAL;
                warning_of!(
                    None,
                    "The replica fetcher is reconnecting.",
                    source_broker = id.broker,
                    reason = why
                );
            }
            timer::sleep(Duration::from_millis(mode.backoff_ms())).await;
        }
        lane.on_end();
        catch_up.division.on_end();
        bucket.on_end(clock::now(), Limits::of(&shard.node));
        if bucket.is_bucket() {
            view.changed.notify();
        }
    }

    /// Fetches until the connection fails or is no longer needed, and returns the reason.
    async fn fetch_until_error(&mut self) -> ClientError {
        // The cluster ID is checked first. Older sources are fetched by topic name, and a shadow at
        // a leader's former address has the same topic IDs.
        if let Err(why) = self.verify_source(&[]).await {
            return why;
        }
        let (shard, view, id) = (Rc::clone(&self.shard), Rc::clone(&self.view), self.id);
        loop {
            let is_there = self.view.source.borrow().address_for(self.id) == Some(&self.address);
            if !is_there || self.shard.is_stopping() {
                return ErrorKind::Unavailable
                    .with("the source's address changed, or this broker is stopping");
            }
            self.review_partitions();
            self.review_lagging();
            if self.bucket.division.is_finished()
                || self.catch_up.division.is_finished()
                || is_finished(&self.lane, &shard, &view, id)
            {
                return ErrorKind::Unavailable.with("this fetcher has no partitions left");
            }
            if let Some(renewal) = self.connection.renew_session()
                && let Err(why) = renewal.await
            {
                return why;
            }
            let on_silence = || forget_lags(&shard, &view, id);
            if let Err(why) =
                source_view::await_source(&shard, pin!(self.fetch()), on_silence).await
            {
                return why;
            }
        }
    }

    /// Returns the partitions whose topic names still have the same IDs at a shadow's source. It
    /// must run between a name-based response and any truncation, because the topic or the whole
    /// cluster may have been recreated.
    ///
    /// With no partitions it checks only the cluster ID, which a replica also does on each new
    /// connection.
    ///
    /// # Errors
    /// The source belongs to another cluster, or does not respond.
    pub(super) async fn verify_source<'w>(
        &mut self,
        all: &[&'w FetchTarget],
    ) -> Result<Vec<&'w FetchTarget>, ClientError> {
        let cluster_id = match self.mode {
            FetchMode::Replica if !all.is_empty() => return Ok(all.to_vec()),
            FetchMode::Replica => self.shard.node.cluster_id().to_owned(),
            FetchMode::Client => self.view.source.borrow().cluster_id.clone(),
        };
        let names: BTreeSet<&TopicName> = all.iter().map(|one| &one.topic).collect();
        let ids =
            peers::topic_ids(&mut self.connection, &cluster_id, &Vec::from_iter(names)).await?;
        let (there, gone): (Vec<_>, Vec<_>) =
            all.iter().copied().partition(|one| ids.contains(&one.id.topic_id));
        gone.into_iter().for_each(|one| self.on_error(one, ErrorCode::UnknownTopicId));
        Ok(there)
    }

    pub(super) fn back_off(&mut self, id: TopicPartition) {
        self.view.on_lag_unknown(&self.shard, id);
        self.follower.back_off(id, now_ms());
    }

    pub(super) fn on_error(&mut self, one: &FetchTarget, error: ErrorCode) {
        self.back_off(one.id);
        self.view.request_refresh();
        if !error.is_retriable() {
            one.hosted.warn_limited(&event!(
                "The leader rejected a replica fetch.",
                error = error.name()
            ));
        }
    }

    pub(super) async fn fetch(&mut self) -> Result<(), ClientError> {
        let version = self.connection.version(ApiKey::Fetch, ApiKey::Fetch.api().version_max)?;
        if self.must_sync_first() {
            self.until_durable().await;
        }
        let changes = self.changes().await?;
        if self.must_sync_first() {
            self.session.reset();
            return Ok(());
        }
        if self.session.partitions.is_empty() {
            self.session.reset();
            timer::sleep(Duration::from_millis(100)).await;
            return Ok(());
        }
        let FetchOutcome::Response(frame) = self.send_fetch(&changes, version).await? else {
            self.session.reset();
            // The cancelled fetch's response would arrive first, so a new connection is needed.
            self.connection = Connection::open(&self.address, &self.settings).await?;
            return self.verify_source(&[]).await.map(drop);
        };
        let malformed = |error: wire::WireError| {
            ErrorKind::Malformed.with(format!("malformed Fetch response: {error}"))
        };
        let Some((frame, path)) = self.resolve(frame, version).await.map_err(malformed)? else {
            // The leader's session counts the lost response as delivered.
            self.session.reset();
            return Ok(());
        };
        let (_, body) = read_response_header(&frame, ApiKey::Fetch, version).map_err(malformed)?;
        let (mut got, body_bytes) = (Vec::new(), body.rest().len());
        let error =
            fetch::read_response(body, version, |part| got.push(part)).map_err(malformed)?;
        match error {
            ErrorCode::None => {}
            // The leader may evict a session.
            ErrorCode::FetchSessionIdNotFound if self.session.epoch > 0 => {
                self.session.reset();
                return Ok(());
            }
            error => return Err(error.into()),
        }
        if self.has_sessions(version) {
            self.session.on_response(fetch::read_session_id(body, version).map_err(malformed)?);
        }
        let by_name = changes.updated.iter().filter(|_| version < BY_ID);
        let names =
            by_name.map(|requested| (&*requested.topic, requested.at.id.topic_id)).collect();
        let shard = Rc::clone(&self.shard);
        let body = frame.slice(frame.len() - body_bytes..frame.len());
        // The wait can be long, so it holds no route.
        self.until_durable().await;
        let route = shard.routes.enter(Traffic::Fetch, Scope::FetchResponse(body, version)).await;
        self.process_response(&got, &names).await?;
        self.adjust_window(&got, path);
        self.divide_partitions(&got, path);
        drop(route);
        self.return_caught_up(&got, &names).await;
        Ok(())
    }

    /// Whether a pending fsync must finish before the next fetch, because the leader takes the
    /// fetch offset to mean that all earlier records are durable on this replica.
    fn must_sync_first(&self) -> bool {
        self.unsynced.iter().any(|one| self.follower.syncs_first(one.id))
    }

    pub(super) fn has_sessions(&self, version: i16) -> bool {
        self.mode == FetchMode::Replica && !self.lane.is_consumer() && version >= BY_ID
    }

    /// Hands a partition to the fetcher that reads the leader's remote storage as a consumer.
    pub(super) fn on_moved(&mut self, one: &FetchTarget) {
        info!(
            "The leader has the next records only in remote storage; fetching them as a consumer.",
            partition = one.name(),
            offset = self.follower.fetch_offset(one.position())
        );
        self.follower.release(one.id);
        self.back_off(one.id);
        if let Some(lane) = self.lane.on_moved(one.id) {
            self.spawn(Lanes { lane, ..Lanes::default() });
        }
    }
}

fn is_finished(lane: &Lane, shard: &Shard, view: &View, fetcher: FetcherId) -> bool {
    lane.is_finished(|id| FetchTarget::of(shard, &view.source.borrow(), fetcher, id).is_some())
}

/// Marks the lag of all partitions of this fetcher as unknown.
pub(super) fn forget_lags(shard: &Rc<Shard>, view: &View, fetcher: FetcherId) {
    led_by(shard, view, fetcher).for_each(|one| view.on_lag_unknown(shard, one.id));
}

/// This shard's fetchable partitions that belong to a fetcher.
pub(super) fn led_by(
    shard: &Rc<Shard>,
    view: &View,
    fetcher: FetcherId,
) -> impl Iterator<Item = FetchTarget> {
    let source = Rc::clone(&view.source.borrow());
    let ids = source.partitions.keys();
    Vec::from_iter(ids.filter_map(|id| FetchTarget::of(shard, &source, fetcher, *id))).into_iter()
}
