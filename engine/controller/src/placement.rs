//! Replica placement: spreads the replicas and preferred leaders of new partitions over brokers and
//! racks.

use crate::controller::Controller;
use metadata::alterations::RESOURCE_BROKER;
use metadata::broker_settings::CORDONED_DIRS;
use metadata::changes::Refusal;
use metadata::effective_config::SettingValues;
use metadata::topic_settings::THROUGH_BUCKET;
use model::ErrorCode;
use std::collections::BTreeMap;

impl Controller {
    /// Records whether all log directories of a broker are cordoned.
    pub fn set_cordoned(&mut self, id: i32, is_cordoned: bool) {
        self.sessions.entry(id).or_default().is_cordoned = is_cordoned;
    }

    /// Whether a broker takes no new replicas. A dynamic `*` counts before the broker reports it.
    fn is_cordoned(&self, id: i32) -> bool {
        let dynamic = self.state.settings.get(&(RESOURCE_BROKER, id.to_string()));
        self.sessions.get(&id).is_some_and(|session| session.is_cordoned)
            || dynamic.and_then(|set| set.get(CORDONED_DIRS)).is_some_and(|dirs| dirs == "*")
    }

    /// Rejects a change that turns replication through the bucket on while it could have no effect.
    pub(crate) fn check_racks(
        &self,
        before: &SettingValues,
        after: &SettingValues,
    ) -> Result<(), Refusal> {
        let is_on =
            |set: &SettingValues| set.get(THROUGH_BUCKET).is_some_and(|value| value == "true");
        let racks = || self.state.brokers.values().filter_map(|broker| broker.rack.as_deref());
        if is_on(after) && !is_on(before) && racks().min() == racks().max() {
            let why = format!(
                "{THROUGH_BUCKET}=true needs brokers in at least two racks; set broker.rack on each broker"
            );
            return Err((ErrorCode::InvalidConfig, why));
        }
        Ok(())
    }

    fn is_full(&self, id: i32) -> bool {
        self.sessions.get(&id).is_some_and(|session| session.is_full)
    }

    /// Assigns replicas to this number of new partitions. Active brokers with free space are used
    /// first, and the preferred leader is always active.
    pub(crate) fn place(
        &mut self,
        partitions: i32,
        copies: usize,
    ) -> Result<Vec<Vec<i32>>, Refusal> {
        let there = self.state.brokers.len();
        let invalid = |why: String| Err((ErrorCode::InvalidReplicationFactor, why));
        if copies > there {
            return invalid(format!(
                "replication factor {copies} exceeds the number of registered brokers, {there}"
            ));
        }
        let usable = self.state.brokers.keys().filter(|id| !self.is_cordoned(**id)).count();
        if copies > usable {
            return invalid(format!(
                "replication factor {copies} exceeds the number of brokers that are not cordoned, {usable}; see {CORDONED_DIRS}"
            ));
        }
        let (mut full, mut alive): (Vec<i32>, Vec<i32>) =
            self.interleaved_by_rack(true).into_iter().partition(|id| self.is_full(*id));
        if alive.is_empty() {
            std::mem::swap(&mut alive, &mut full);
        }
        if alive.is_empty() {
            return invalid("all brokers are fenced".to_owned());
        }
        let away = self.interleaved_by_rack(false);
        let first = self.random_below(alive.len());
        let place = |partition: usize| {
            let (round, turn) = (partition / alive.len(), (first + partition) % alive.len());
            let leader = alive[turn];
            // Shift the follower order in each round, so that a leader does not always have the
            // same followers.
            let next = (1..alive.len()).map(|step| {
                alive[(turn + 1 + (step - 1 + round) % (alive.len() - 1)) % alive.len()]
            });
            let others: Vec<i32> = next.chain(full.iter().chain(&away).copied()).collect();
            self.spread(leader, &others, copies)
        };
        Ok((0..partitions as usize).map(place).collect())
    }

    /// Selects the replicas: `leader`, then each time the first of `others` in the least used rack.
    /// Active brokers take precedence, and then those with free space.
    fn spread(&self, leader: i32, others: &[i32], replication_factor: usize) -> Vec<i32> {
        let rack_of = |id: &i32| self.state.brokers[id].rack.as_deref();
        let mut chosen = vec![leader];
        while chosen.len() < replication_factor {
            let in_rack = |id: &&i32| {
                let rack = rack_of(id);
                let there = chosen.iter().filter(|other| rack.is_some() && rack_of(other) == rack);
                (!self.is_active(**id), self.is_full(**id), there.count())
            };
            let left = others.iter().filter(|id| !chosen.contains(id));
            chosen.push(*left.min_by_key(in_rack).expect("enough brokers are registered"));
        }
        chosen
    }

    /// The active brokers, or the inactive ones, interleaved by rack.
    fn interleaved_by_rack(&self, active: bool) -> Vec<i32> {
        let mut racks: BTreeMap<Option<&str>, Vec<i32>> = BTreeMap::new();
        for broker in self.state.brokers.values() {
            if self.is_active(broker.broker_id) == active && !self.is_cordoned(broker.broker_id) {
                racks.entry(broker.rack.as_deref()).or_default().push(broker.broker_id);
            }
        }
        let longest = racks.values().map(Vec::len).max().unwrap_or(0);
        let turn = |turn: usize| racks.values().filter_map(move |rack| rack.get(turn).copied());
        (0..longest).flat_map(turn).collect()
    }

    /// Checks that a manual assignment lists distinct, registered brokers and is not empty.
    /// Only the brokers in `current`, which already have a replica, may be cordoned.
    pub(crate) fn check_assignment(
        &self,
        replicas: &[i32],
        current: &[i32],
    ) -> Result<(), Refusal> {
        let invalid = |why: String| Err((ErrorCode::InvalidReplicaAssignment, why));
        if replicas.is_empty() {
            return invalid("a partition needs at least one replica".to_owned());
        }
        if let Some(id) = metadata::alterations::first_repeated(replicas) {
            return invalid(format!("broker {id} is named twice for one partition"));
        }
        if let Some(id) = replicas.iter().find(|id| !current.contains(id) && self.is_cordoned(**id))
        {
            return invalid(format!(
                "all log directories of broker {id} are cordoned; see {CORDONED_DIRS}"
            ));
        }
        match replicas.iter().find(|id| !self.state.brokers.contains_key(id)) {
            Some(id) => invalid(format!("broker {id} is not registered")),
            None => Ok(()),
        }
    }
}
