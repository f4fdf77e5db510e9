//! The share coordinator on its shard: the states of `__share_group_state`.

use crate::coordinators::state_log::{Here, Machine, Records, StateLog, Written};
use crate::shard::shard::Shard;
use coordinator::{Now, ShareStates, read_share_state_record};
use metadata::topic_settings::SHARE_STATES_TOPIC;
use model::{LeaderEpoch, Marker, ProducerId};
use std::rc::Rc;
use wire::WireError;

/// The states of one partition of `__share_group_state`.
pub(crate) type ShareStateLog = StateLog<ShareStates>;

impl Machine for ShareStates {
    const TOPIC: &'static str = SHARE_STATES_TOPIC;
    const WHAT: &'static str = "states of share groups";
    type Effects = ();
    type Beside = ();

    fn begin(_: &Shard, _: LeaderEpoch, _: i32) -> Self {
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
        Self::replay(self, read_share_state_record(key, value)?);
        Ok(())
    }

    fn on_marker(&mut self, _: Marker) {}

    fn on_loaded(&mut self, _: Here<'_>, _: Now) {}

    fn count(&self) -> usize {
        Self::count(self)
    }

    fn next_deadline(&self) -> Option<u64> {
        None
    }

    fn on_time(&mut self, _: Here<'_>, _: Now) {}

    fn take_effects(&mut self) -> (Records, ()) {
        (Records { plain: self.take_records(), transactional: Vec::new() }, ())
    }

    fn settle(_: &Rc<ShareStateLog>, _: &Rc<Shard>, (): (), _: Written) {}

    /// Topics may have gone while this was not there to see it.
    fn on_reloaded(log: &Rc<ShareStateLog>, shard: &Rc<Shard>) {
        <Self as Machine>::on_topics(log, shard);
    }

    /// Forgets states of topics that are gone.
    fn on_topics(log: &Rc<ShareStateLog>, shard: &Rc<Shard>) {
        if log.is_loaded() {
            let _ = log.step(shard, |here, states, _| states.on_topics(&here.topics()));
        }
    }

    fn on_unloaded(_: &ShareStateLog) {}
}
