//! The state that a shard's replica fetchers share about their source cluster.

use crate::replication::session::FetchTarget;
use crate::replication::source::{FetcherId, Source};
use crate::shard::shard::Shard;
use model::TopicPartition;
use runtime::notify::Notify;
use runtime::turns::Turns;
use runtime::{clock, timer};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// After this time without a response, a shadow treats its lag as unknown.
const LAG_UNKNOWN_AFTER: Duration = Duration::from_secs(2);

/// A shard's view of the source cluster. All its fetchers share it, so one refresh serves them all.
#[derive(Default)]
pub(crate) struct View {
    pub(crate) source: RefCell<Rc<Source>>,
    /// Set when a fetcher gets an error that calls for a metadata refresh.
    pub(crate) is_stale: Cell<bool>,
    pub(crate) changed: Notify,
    /// The running fetchers.
    pub(crate) fetchers: RefCell<BTreeSet<FetcherId>>,
    /// The queue of the replicas that are rebuilt, which run one at a time.
    pub(crate) rebuilds: Rc<Turns<()>>,
    /// A shadow's lag in records, for each partition of this shard.
    lags: RefCell<BTreeMap<TopicPartition, i64>>,
    /// This shard's contribution to the count of partitions that no shard fetches.
    left_out: Cell<i64>,
}

impl View {
    /// Publishes new source metadata to the fetchers.
    pub(crate) fn update(&self, shard: &Shard, source: Source) {
        if shard.node.is_shadow() {
            self.count_lags(shard, &source);
        }
        *self.source.borrow_mut() = Rc::new(source);
        self.changed.notify();
    }

    /// Updates the lag for new metadata. Only a fetch response proves a lag of zero, so a partition
    /// counts as lagging if it is new, has a new leader, or is not fetched by any shard.
    fn count_lags(&self, shard: &Shard, source: &Source) {
        let known: Vec<TopicPartition> = self.lags.borrow().keys().copied().collect();
        for id in known.into_iter().filter(|id| !source.topics.contains_key(&id.topic_id)) {
            // A topic that was deleted at the source has no more records to fetch.
            self.on_lag(shard, id, 0);
            self.lags.borrow_mut().remove(&id);
        }
        let (mut left_out, before) = (0, Rc::clone(&self.source.borrow()));
        for (&id, one) in source.partitions.iter() {
            let is_fetched = source.brokers.contains_key(&one.leader)
                && FetchTarget::of(shard, source, one.fetcher(), id).is_some();
            // Shard 0 adds every partition, and each shard subtracts those that it fetches.
            left_out += i64::from(shard.id() == 0) - i64::from(is_fetched);
            let has_moved = before.partitions.get(&id).is_none_or(|was| was.leader != one.leader);
            if is_fetched && (has_moved || !self.lags.borrow().contains_key(&id)) {
                self.on_lag_unknown(shard, id);
            }
        }
        shard.node.shadow.leaves_out(left_out - self.left_out.replace(left_out));
    }

    /// Records a partition's lag.
    pub(crate) fn on_lag(&self, shard: &Shard, id: TopicPartition, records: i64) {
        if !shard.node.is_shadow() {
            // In a cluster, the leader reports the lag of its followers.
            return;
        }
        let before = self.lags.borrow_mut().insert(id, records).unwrap_or(0);
        shard.node.shadow.lags_by(records - before);
    }

    /// Records that a partition's lag is unknown, which counts as at least one record.
    pub(crate) fn on_lag_unknown(&self, shard: &Shard, id: TopicPartition) {
        let known = self.lags.borrow().get(&id).copied().unwrap_or(0);
        self.on_lag(shard, id, known.max(1));
    }

    pub(crate) fn request_refresh(&self) {
        self.is_stale.set(true);
        self.changed.notify();
    }
}

/// Awaits a request to the source. On a shadow it calls `on_timeout` after `LAG_UNKNOWN_AFTER` and
/// keeps waiting, because a link can drop all packets without an error.
pub(crate) async fn await_source<T>(
    shard: &Shard,
    mut request: Pin<&mut impl Future<Output = T>>,
    on_timeout: impl FnOnce(),
) -> T {
    if shard.node.is_shadow() {
        if let Some(response) =
            timer::before(Some(clock::now() + LAG_UNKNOWN_AFTER), request.as_mut()).await
        {
            return response;
        }
        on_timeout();
    }
    request.await
}
