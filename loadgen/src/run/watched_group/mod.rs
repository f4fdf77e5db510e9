//! Watches the lag of the user's own consumer group (`--watch-group`).
//!
//! In: the group's committed offsets, and the log end offsets of the run's partitions.
//! Out: a `WatchedGroup`.
//! Never: a request that joins the group or changes its offsets.

mod history;

use crate::exit::Failure;
use crate::options::args::Args;
use crate::run::clean_up::Created;
use crate::run::log_ends::LogEnds;
use crate::run::target::Target;
use crate::run::topics::{bootstrap, topics_of};
use crate::session::Session;
use crate::terminal::status;
use crate::verdict::watched_group::WatchedGroup;
use crate::workers::layout::Layout;
use crate::workers::progress::Window;
use client::{ClientError, Cluster, Connection, Settings, committed_offsets, within};
use history::{History, Offsets};
use model::ErrorCode;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use wire::messages::OffsetFetchTopic;

/// The time between samples, for every 1,000 partitions.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// This timeout exceeds the client's retries for a coordinator, whose error names the cause.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(7);
/// A wait for commits lasts at least this long, because Kafka's clients commit every 5 s.
const IDLE_MIN: Duration = Duration::from_secs(6);

/// Requests the offsets from which the lag follows.
struct Sampler {
    group: String,
    servers: String,
    settings: Settings,
    layout: Arc<Layout>,
    /// The idle connection. A failed or cancelled request takes it along.
    coordinator: Option<Connection>,
    log_ends: LogEnds,
}

impl Sampler {
    async fn committed(&mut self) -> Result<Vec<Option<i64>>, ClientError> {
        let mut coordinator = match self.coordinator.take() {
            Some(connection) if !connection.is_due_for_renewal() => connection,
            _ => {
                let mut cluster = Cluster::open(&self.servers, &self.settings).await?;
                Connection::open(&cluster.coordinator_of(&self.group).await?, &self.settings)
                    .await?
            }
        };
        let layout = &self.layout;
        let topics = layout.topics.iter().enumerate().map(|(number, name)| OffsetFetchTopic {
            name: name.clone(),
            partition_indexes: (0..layout.span_of(number).1 as i32).collect(),
            ..Default::default()
        });
        let mut committed = vec![None; layout.slots()];
        for topic in
            committed_offsets(&mut coordinator, &self.group, Some(topics.collect())).await??
        {
            for partition in topic.partitions {
                if partition.error_code != 0 {
                    return Err(ErrorCode::from_code(partition.error_code).into());
                }
                if let Some(slot) = layout.slot_of(&topic.name, partition.partition_index) {
                    committed[slot] = partition.committed_offset.filter(|offset| *offset >= 0);
                }
            }
        }
        self.coordinator = Some(coordinator);
        Ok(committed)
    }

    /// Reads the log end offsets last, so that the lag is never underestimated.
    async fn sample(&mut self) -> Result<Offsets, String> {
        let explain = |error: ClientError| match error.code() {
            Some(code) if code.is_authorization_failure() => {
                format!("{}; allow Describe on the group and the topic", code.name())
            }
            _ => format!("the request for its offsets failed: {error}"),
        };
        let request = async {
            let committed = self.committed().await.map_err(explain)?;
            Ok(Offsets { committed, ends: self.log_ends.high_watermarks().await? })
        };
        within(SAMPLE_TIMEOUT, request).await.ok_or("the request for its offsets timed out")?
    }
}

/// Samples the group until the value is dropped.
pub(super) struct GroupWatcher {
    group: String,
    history: Rc<RefCell<History>>,
}

impl GroupWatcher {
    /// Takes the first sample, if the run has a group to watch.
    pub(super) async fn start(args: &Args, layout: &Arc<Layout>, servers: &str) -> Option<Self> {
        let group = args.watch_group.clone()?;
        let mut sampler = Box::new(Sampler {
            group: group.clone(),
            servers: servers.to_owned(),
            settings: args.client(),
            layout: Arc::clone(layout),
            coordinator: None,
            log_ends: LogEnds::new(args, layout, servers),
        });
        let history = Rc::new(RefCell::new(History::new(Arc::clone(layout))));
        let first = Box::pin(sampler.sample()).await;
        history.borrow_mut().push(clock::now(), first);
        let interval = POLL_INTERVAL * layout.slots().div_ceil(1000) as u32;
        let shared = Rc::downgrade(&history);
        runtime::spawn(async move {
            loop {
                // A failed request costs new connections, so the next one waits longer.
                timer::sleep(interval * if sampler.coordinator.is_some() { 1 } else { 10 }).await;
                let Some(history) = shared.upgrade() else { return };
                let offsets = sampler.sample().await;
                history.borrow_mut().push(clock::now(), offsets);
            }
        });
        Some(Self { group, history })
    }

    /// Waits until the group has committed the current log end offsets, has ceased to approach them,
    /// or `deadline` has passed. Returns the number of offsets that remain.
    async fn catch_up(&self, args: &Args, deadline: Nanos, session: &Session) -> Option<i64> {
        // The sample in progress may have read its log end offsets before the last record.
        let fresh = self.history.borrow().sample_count() + 2;
        while self.history.borrow().sample_count() < fresh && !session.is_interrupted() {
            timer::sleep(POLL_INTERVAL).await;
        }
        let target = self.history.borrow().ends()?;
        let (mut least, mut advanced) = (i64::MAX, clock::now());
        loop {
            let (remaining, is_known) = self.history.borrow().remaining(&target);
            let (interval, now) = (self.history.borrow().commit_interval(), clock::now());
            if remaining < least {
                (least, advanced) = (remaining, now);
            }
            let idle_max = interval.map_or(args.drain_timeout, |one| one * 3).max(IDLE_MIN);
            if remaining == 0
                || now >= deadline.min(advanced + idle_max)
                || session.is_interrupted()
            {
                return is_known.then_some(remaining);
            }
            timer::sleep(POLL_INTERVAL).await;
        }
    }

    /// Gives the group until `deadline` to commit the load, and evaluates its lag.
    pub(super) async fn finish(
        self,
        args: &Args,
        window: Window,
        deadline: Nanos,
        session: &Session,
    ) -> WatchedGroup {
        let end_records = self.catch_up(args, deadline, session).await;
        let burst_s = (args.linger_ms + args.transaction_duration_ms as f64) / 1e3;
        let found = self.history.borrow().evaluate(window, burst_s, end_records);
        WatchedGroup { name: self.group, ..found }
    }
}

/// Waits while the watched group reads a backlog, so that a run of an experiment does not inherit
/// the lag of the previous one.
pub(super) async fn await_backlog(
    args: &Args,
    target: &Target,
    session: &Session,
) -> Result<(), Failure> {
    let Some(group) = &args.watch_group else { return Ok(()) };
    let (mut connection, servers) = bootstrap(target.servers(), &args.client()).await?;
    let topics = topics_of(&mut connection, args, &mut Created::nothing(), session).await?;
    let layout = Arc::new(Layout::new(topics));
    let watcher = GroupWatcher::start(args, &layout, &servers).await.expect("there is a group");
    // A consumer need not commit the transaction markers at the end of a partition.
    let markers = if args.is_transactional() { args.producer_count() } else { 1 };
    if watcher.history.borrow().lags_by_more_than(markers as i64) {
        status!("loadgen: waiting while group {group} reads its backlog");
        watcher.catch_up(args, Nanos(u64::MAX), session).await;
    }
    Ok(())
}
