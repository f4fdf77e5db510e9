//! Connects the share coordinator to its partition of `__share_group_state`.

use crate::coordinators::state_log::{CommitPoint, Machine, Records, StateLog, StepContext};
use crate::shard::shard::{ChangedTopics, Shard};
use coordinator::{Now, ShareStateRecord, ShareStates, read_share_state_record};
use metadata::topic_settings::SHARE_STATES_TOPIC;
use model::{LeaderEpoch, Marker, ProducerId};
use runtime::timer;
use std::rc::Rc;
use std::time::Duration;
use wire::WireError;

/// The share coordinator of one partition of `__share_group_state`.
pub(crate) type ShareStateLog = StateLog<ShareStates>;

impl Machine for ShareStates {
    const TOPIC: &'static str = SHARE_STATES_TOPIC;
    const NAME: &'static str = "share-groups";
    type Effects = ();
    type Transient = ();

    fn empty(_: &Shard, _: LeaderEpoch, _: i32) -> Self {
        Self::default()
    }

    fn partitions(shard: &Shard) -> i32 {
        shard.node.config.share_states_partitions
    }

    fn replay(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        _: Option<ProducerId>,
    ) -> Result<(), WireError> {
        let (record, read) = match read_share_state_record(key, value) {
            Ok(record) => (record, Ok(())),
            Err(error) => (ShareStateRecord::Unknown, Err(error)),
        };
        Self::replay(self, record);
        read
    }

    fn on_marker(&mut self, _: Marker) {}

    fn on_loaded(&mut self, _: StepContext<'_>, _: Now) {}

    fn count(&self) -> usize {
        Self::count(self)
    }

    fn next_deadline(&self) -> Option<u64> {
        None
    }

    fn on_time(&mut self, _: StepContext<'_>, _: Now) {}

    fn take_effects(&mut self) -> (Records, ()) {
        (Records { plain: self.take_records(), transactional: Vec::new() }, ())
    }

    fn apply_effects(_: &Rc<ShareStateLog>, _: &Rc<Shard>, (): (), _: CommitPoint) {}

    /// After a load, deletes the share state of topics that were deleted while the state was not
    /// loaded.
    fn on_reloaded(log: &Rc<ShareStateLog>, shard: &Rc<Shard>) {
        <Self as Machine>::on_topics(
            log,
            shard,
            &ChangedTopics { names: Vec::new(), has_deleted: true },
        );
    }

    /// Deletes the state of deleted topics.
    fn on_topics(log: &Rc<ShareStateLog>, shard: &Rc<Shard>, changed: &ChangedTopics<'_>) {
        if log.is_loaded() && changed.has_deleted {
            let _ = log.step(shard, |here, states, _| states.on_topics(&here.topics()));
        }
    }

    fn on_unloaded(_: &ShareStateLog) {}
}

/// Prunes `__share_group_state` if it is not compacted, as in a cluster. The task periodically
/// rewrites all states and deletes the older records.
pub(crate) async fn run_maintenance(shard: Rc<Shard>) {
    let every = Duration::from_millis(shard.node.config.share_states_prune_ms);
    loop {
        timer::sleep(every).await;
        for log in shard.coordinators::<ShareStateLog>() {
            let hosted = log.hosted();
            let topic = shard.image().by_id.get(&hosted.id.topic_id).cloned();
            if topic.is_none_or(|topic| topic.compaction.is_some()) {
                continue;
            }
            let restated = log.run(&shard, |_, states, now| {
                let (start, end) = (hosted.log.log_start(), hosted.log.log_end());
                let is_long = end.since(start) > 2 * states.count() as i64;
                (is_long && states.snapshot_all(now)).then_some(end)
            });
            // The old records are deleted only after the rewritten states are committed. A failure
            // is retried in the next round.
            if let Ok(Some(end)) = restated.await
                && log.is_loaded()
                && hosted.delete_records(Some(end)).await.is_ok()
            {
                hosted.wake_followers(&*shard);
            }
        }
    }
}
