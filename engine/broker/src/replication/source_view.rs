//! The state that a shard's replica fetchers share about their source cluster.

use crate::replication::session::Wanted;
use crate::replication::source::Source;
use crate::shard::shard::Shard;
use model::TopicPartition;
use runtime::notify::Notify;
use runtime::{clock, timer};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// A shadow that has heard nothing for so long does not know any more what it lacks.
const SILENCE: Duration = Duration::from_secs(2);

/// A shard's view of the source cluster. All its fetchers share it, so one refresh serves them all.
#[derive(Default)]
pub(crate) struct View {
    pub(crate) source: RefCell<Rc<Source>>,
    /// Somebody found that it is not so any more.
    pub(crate) is_stale: Cell<bool>,
    pub(crate) changed: Notify,
    /// Brokers that somebody copies from.
    pub(crate) copied: RefCell<BTreeSet<i32>>,
    /// How many records a partition of this shard lacks.
    lacks: RefCell<BTreeMap<TopicPartition, i64>>,
    /// This shard's part in the count of partitions that nobody asks for.
    left_out: Cell<i64>,
}

impl View {
    /// What the source is now.
    pub(crate) fn see(&self, shard: &Shard, source: Source) {
        if shard.node.is_shadow() {
            self.count_lags(shard, &source);
        }
        *self.source.borrow_mut() = Rc::new(source);
        self.changed.notify();
    }

    /// Only an answer shows that a partition has all: not if it is new, has moved, cannot be asked for, or is on no shard.
    fn count_lags(&self, shard: &Shard, source: &Source) {
        let known: Vec<TopicPartition> = self.lacks.borrow().keys().copied().collect();
        for id in known.into_iter().filter(|id| !source.topics.contains_key(&id.topic_id)) {
            // Of what is gone there the copy has all that it will ever have.
            self.on_lag(shard, id, 0);
            self.lacks.borrow_mut().remove(&id);
        }
        let (mut left_out, before) = (0, Rc::clone(&self.source.borrow()));
        for (&id, one) in source.partitions.iter() {
            let is_asked_for = source.brokers.contains_key(&one.leader)
                && Wanted::of(shard, source, one.leader, id).is_some();
            // The first shard counts all, and each takes its own off.
            left_out += i64::from(shard.id() == 0) - i64::from(is_asked_for);
            let has_moved = before.partitions.get(&id).is_none_or(|was| was.leader != one.leader);
            if is_asked_for && (has_moved || !self.lacks.borrow().contains_key(&id)) {
                self.on_lag_unknown(shard, id);
            }
        }
        shard.node.shadow.leaves_out(left_out - self.left_out.replace(left_out));
    }

    /// A partition lacks so many records.
    pub(crate) fn on_lag(&self, shard: &Shard, id: TopicPartition, records: i64) {
        if !shard.node.is_shadow() {
            // Of replicas their leaders tell.
            return;
        }
        let before = self.lacks.borrow_mut().insert(id, records).unwrap_or(0);
        shard.node.shadow.lags_by(records - before);
    }

    /// How many a partition lacks is not known: one, at least.
    pub(crate) fn on_lag_unknown(&self, shard: &Shard, id: TopicPartition) {
        let known = self.lacks.borrow().get(&id).copied().unwrap_or(0);
        self.on_lag(shard, id, known.max(1));
    }

    pub(crate) fn look_again(&self) {
        self.is_stale.set(true);
        self.changed.notify();
    }
}

/// Waits for what was asked of the source. A shadow calls `on_silence` if that takes long: a link may lose all without a word.
pub(crate) async fn or_silence<T>(
    shard: &Shard,
    mut asked: Pin<&mut impl Future<Output = T>>,
    on_silence: impl FnOnce(),
) -> T {
    if shard.node.is_shadow() {
        if let Some(answer) = timer::before(Some(clock::now() + SILENCE), asked.as_mut()).await {
            return answer;
        }
        on_silence();
    }
    asked.await
}
