//! Replica placement: spreads the replicas and preferred leaders of new partitions over brokers and
//! racks.

use crate::controller::Controller;
use metadata::changes::Refusal;
use model::ErrorCode;
use std::collections::BTreeMap;

impl Controller {
    /// Assigns replicas to this number of new partitions. Active brokers are used first, and the
    /// preferred leader is always active.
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
        let alive = self.interleaved_by_rack(true);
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
            let others: Vec<i32> = next.chain(away.iter().copied()).collect();
            self.spread(leader, &others, copies)
        };
        Ok((0..partitions as usize).map(place).collect())
    }

    /// Selects the replicas: `leader`, then each time the first of `others` in the least used rack.
    /// Active brokers take precedence.
    fn spread(&self, leader: i32, others: &[i32], replication_factor: usize) -> Vec<i32> {
        let rack_of = |id: &i32| self.state.brokers[id].rack.as_deref();
        let mut chosen = vec![leader];
        while chosen.len() < replication_factor {
            let in_rack = |id: &&i32| {
                let rack = rack_of(id);
                let there = chosen.iter().filter(|other| rack.is_some() && rack_of(other) == rack);
                (!self.is_active(**id), there.count())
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
            if self.is_active(broker.broker_id) == active {
                racks.entry(broker.rack.as_deref()).or_default().push(broker.broker_id);
            }
        }
        let longest = racks.values().map(Vec::len).max().unwrap_or(0);
        let turn = |turn: usize| racks.values().filter_map(move |rack| rack.get(turn).copied());
        (0..longest).flat_map(turn).collect()
    }

    /// Checks that a manual assignment lists distinct, registered brokers and is not empty.
    pub(crate) fn check_assignment(&self, replicas: &[i32]) -> Result<(), Refusal> {
        let invalid = |why: String| Err((ErrorCode::InvalidReplicaAssignment, why));
        if replicas.is_empty() {
            return invalid("a partition needs at least one replica".to_owned());
        }
        if let Some(id) = metadata::alterations::first_repeated(replicas) {
            return invalid(format!("broker {id} is named twice for one partition"));
        }
        match replicas.iter().find(|id| !self.state.brokers.contains_key(id)) {
            Some(id) => invalid(format!("broker {id} is not registered")),
            None => Ok(()),
        }
    }
}
