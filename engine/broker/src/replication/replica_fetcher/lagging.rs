//! Gives lagging partitions to a second fetcher, so that the in-sync ones never wait for their
//! responses or their fsyncs. A partition returns once it has all committed records.

use super::responses::partition_of;
use super::{CatchUp, Lanes, ReplicaFetcher};
use crate::replication::session::FetchTarget;
use model::{TopicId, TopicPartition};
use runtime::clock;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use wire::fetch::Fetched;

/// A partition that has caught up stays with the main fetcher for at least this time. A busy one falls
/// behind during the handover, and would otherwise be handed back and forth.
const STAY_MIN: Duration = Duration::from_secs(2);

impl ReplicaFetcher {
    /// After an append, makes the writes of a lagging partition background I/O, and gives the partition
    /// to the catch-up fetcher.
    pub(super) fn set_aside_if_lagging(&mut self, one: &FetchTarget) {
        let (id, staying) = (one.id, &self.catch_up.staying);
        let is_behind = self.follower.is_behind(id);
        let must_move = is_behind
            && self.is_main()
            && !self.follower.is_backing_off(id)
            && !self.copies_through_bucket(id.topic_id)
            && staying.borrow().get(&id).is_none_or(|until| clock::now() >= *until);
        let is_aside = self.catch_up.division.is_second() || self.lane.is_consumer();
        one.hosted.is_lagging.set(must_move || is_behind && is_aside);
        if must_move {
            self.unsynced.retain(|append| append.id != id);
            self.hand_over_lagging(id);
        }
    }

    /// Gives the main fetcher the partitions of a response that have caught up or failed. It first
    /// waits for their fsyncs, which the main fetcher would otherwise have to do.
    pub(super) async fn return_caught_up(
        &mut self,
        got: &[Fetched<'_>],
        names: &BTreeMap<&str, TopicId>,
    ) {
        if !self.catch_up.division.is_second() {
            return;
        }
        let ids = got.iter().filter_map(|part| partition_of(part, names));
        let must_return = |id: &TopicPartition| {
            !self.excludes(*id)
                && (!self.follower.is_behind(*id) || self.follower.is_backing_off(*id))
        };
        let ids: BTreeSet<_> = ids.filter(must_return).collect();
        let appends = self.unsynced.extract_if(.., |append| ids.contains(&append.id)).collect();
        self.until_all_durable(appends).await;
        let now = clock::now();
        self.catch_up.staying.borrow_mut().retain(|_, until| *until > now);
        for id in ids {
            if !self.follower.is_backing_off(id) {
                self.catch_up.staying.borrow_mut().insert(id, now + STAY_MIN);
            }
            self.hand_over_lagging(id);
        }
    }

    /// Gives the main fetcher the partitions that the catch-up fetcher cannot fetch any more.
    pub(super) fn review_lagging(&mut self) {
        if self.catch_up.division.is_second() {
            let source = Rc::clone(&self.view.source.borrow());
            let may_stay = |id| FetchTarget::of(&self.shard, &source, self.id, id).is_some();
            for id in self.catch_up.division.leaving(may_stay) {
                self.hand_over_lagging(id);
            }
        }
    }

    fn hand_over_lagging(&mut self, id: TopicPartition) {
        self.follower.release(id);
        self.session.touched.insert(id);
        if let Some(division) = self.catch_up.division.hand_over(id) {
            let catch_up = CatchUp { division, ..self.catch_up.clone() };
            self.spawn(Lanes { catch_up, ..Lanes::default() });
        }
    }
}
